// SPDX-License-Identifier: Apache-2.0
//! The tokens of a `.proto` file, and the escapes of its strings.

use std::fmt::Write;

use crate::budget::Budget;
use crate::error::Error;

pub(super) struct Lexer<'a, 'b> {
    text: &'a str,
    /// The offset of `token` in `text`.
    offset: usize,
    /// The next token: an identifier, a number, a string with its quotes, or a symbol. Empty at the end.
    pub(super) token: &'a str,
    pub(super) budget: &'b mut Budget,
}

impl<'a, 'b> Lexer<'a, 'b> {
    pub(super) fn new(text: &'a str, budget: &'b mut Budget) -> Result<Self, Error> {
        budget.spend_bytes(text.len())?;
        let mut lexer = Self { text: text.trim_start_matches('\u{feff}'), offset: 0, token: "", budget };
        lexer.advance()?;
        Ok(lexer)
    }

    /// An error at the next token.
    pub(super) fn error(&self, message: &str) -> Error {
        let before = &self.text[..self.offset];
        let column = before.chars().rev().take_while(|character| *character != '\n').count() + 1;
        Error::invalid(format!("line {}, column {column}: {message}", before.split('\n').count()))
    }

    pub(super) fn expected(&self, what: &str) -> Error {
        match self.token {
            "" => self.error(&format!("expected {what}, but the file ends")),
            token => self.error(&format!("expected {what}, but found '{token}'")),
        }
    }

    /// Takes the next token.
    pub(super) fn advance(&mut self) -> Result<&'a str, Error> {
        self.budget.spend(2)?;
        self.offset += self.token.len();
        loop {
            let rest = self.text[self.offset..].trim_ascii_start();
            self.offset = self.text.len() - rest.len();
            self.offset += match rest.as_bytes() {
                [b'/', b'/', ..] => rest.find('\n').unwrap_or(rest.len()),
                [b'/', b'*', ..] => 4 + rest[2..].find("*/").ok_or_else(|| self.error("the comment has no end"))?,
                _ => {
                    let length = token_length(rest).ok_or_else(|| self.error("the string has no end"))?;
                    return Ok(std::mem::replace(&mut self.token, &rest[..length]));
                }
            };
        }
    }

    /// Takes the next token if it is `token`.
    pub(super) fn accept(&mut self, token: &str) -> Result<bool, Error> {
        if self.token == token { self.advance().map(|_| true) } else { Ok(false) }
    }

    pub(super) fn require(&mut self, token: &str) -> Result<(), Error> {
        if self.accept(token)? { Ok(()) } else { Err(self.expected(&format!("'{token}'"))) }
    }

    /// Returns the token that follows the next one, and takes neither.
    pub(super) fn peek(&mut self) -> Result<&'a str, Error> {
        let offset = self.offset;
        let token = self.advance()?;
        self.offset = offset;
        Ok(std::mem::replace(&mut self.token, token))
    }

    pub(super) fn is_at_identifier(&self) -> bool {
        matches!(self.token.as_bytes(), [b'a'..=b'z' | b'A'..=b'Z' | b'_', ..])
    }

    pub(super) fn is_at_number(&self) -> bool {
        starts_with_number(self.token)
    }

    pub(super) fn is_at_string(&self) -> bool {
        self.token.starts_with(['"', '\''])
    }

    pub(super) fn identifier(&mut self) -> Result<String, Error> {
        if self.is_at_identifier() { self.advance().map(str::to_owned) } else { Err(self.expected("a name")) }
    }

    /// Identifiers with dots between them, and possibly before them.
    pub(super) fn dotted_name(&mut self) -> Result<String, Error> {
        let mut name = if self.token == "." { String::new() } else { self.identifier()? };
        while self.accept(".")? {
            name.push('.');
            name.push_str(&self.identifier()?);
        }
        Ok(name)
    }

    /// The content of one or more adjacent strings.
    pub(super) fn bytes(&mut self) -> Result<Vec<u8>, Error> {
        if !self.is_at_string() {
            return Err(self.expected("a string"));
        }
        let mut bytes = Vec::new();
        while self.is_at_string() {
            let content = unescape(&self.token.as_bytes()[1..self.token.len() - 1]);
            bytes.extend(content.ok_or_else(|| self.error("the string has an invalid escape"))?);
            self.advance()?;
        }
        Ok(bytes)
    }

    pub(super) fn string(&mut self) -> Result<String, Error> {
        String::from_utf8(self.bytes()?).map_err(|_| self.error("the string before is not UTF-8"))
    }
}

fn starts_with_number(text: &str) -> bool {
    matches!(text.as_bytes(), [b'0'..=b'9', ..] | [b'.', b'0'..=b'9', ..])
}

/// The bytes of the first token; `None` for a string without an end.
fn token_length(text: &str) -> Option<usize> {
    let bytes = text.as_bytes();
    if let [quote @ (b'"' | b'\''), ..] = bytes {
        let mut length = 1;
        while bytes.get(length)? != quote {
            length += if bytes[length] == b'\\' { 2 } else { 1 };
        }
        return Some(length + 1);
    }
    let is_number = starts_with_number(text);
    let continues = |index: &usize| match bytes[*index] {
        b'.' => is_number,
        b'+' | b'-' => is_number && matches!(bytes[index - 1], b'e' | b'E'),
        byte => byte.is_ascii_alphanumeric() || byte == b'_',
    };
    Some((0..bytes.len()).take_while(continues).count().max(text.chars().next().map_or(0, char::len_utf8)))
}

/// The letters of escapes, and their bytes.
const ESCAPES: [(u8, u8); 10] = [
    (b'a', 7),
    (b'b', 8),
    (b't', 9),
    (b'n', 10),
    (b'v', 11),
    (b'f', 12),
    (b'r', 13),
    (b'"', b'"'),
    (b'\'', b'\''),
    (b'\\', b'\\'),
];

/// Replaces the escapes of C. An unknown one stands for its letter, as Confluent's registry accepts it.
pub(super) fn unescape(mut input: &[u8]) -> Option<Vec<u8>> {
    let mut bytes = Vec::with_capacity(input.len());
    while let Some(&byte) = input.split_off_first() {
        if byte != b'\\' {
            bytes.push(byte);
        } else if let Some(octal) = take_digits(&mut input, 8, 3) {
            bytes.push(octal as u8);
        } else {
            match *input.split_off_first()? {
                b'x' | b'X' => bytes.push(take_digits(&mut input, 16, 2)? as u8),
                letter @ (b'u' | b'U') => {
                    let code = take_digits(&mut input, 16, if letter == b'u' { 4 } else { 8 })?;
                    bytes.extend(char::from_u32(code)?.encode_utf8(&mut [0; 4]).bytes());
                }
                letter => {
                    bytes.push(ESCAPES.iter().find(|escape| escape.0 == letter).map_or(letter, |escape| escape.1));
                }
            }
        }
    }
    Some(bytes)
}

fn take_digits(input: &mut &[u8], radix: u32, max: usize) -> Option<u32> {
    let count = input.iter().take(max).take_while(|byte| char::from(**byte).is_digit(radix)).count();
    u32::from_str_radix(str::from_utf8(input.split_off(..count)?).ok()?, radix).ok()
}

/// The reverse of [`unescape`]. UTF-8 stays readable, except for the ASCII characters that `needs_octal` selects.
pub(super) fn escape(bytes: &[u8], needs_octal: fn(&char) -> bool) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            match ESCAPES.iter().find(|escape| char::from(escape.1) == character) {
                Some((letter, _)) => text.extend(['\\', char::from(*letter)]),
                None if needs_octal(&character) => _ = write!(text, "\\{:03o}", character as u8),
                None => text.push(character),
            }
        }
        for byte in chunk.invalid() {
            _ = write!(text, "\\{byte:03o}");
        }
    }
    text
}
