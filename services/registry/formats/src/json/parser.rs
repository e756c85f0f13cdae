// SPDX-License-Identifier: Apache-2.0
//! Reads the text of JSON (RFC 8259).

use std::collections::BTreeMap;

use super::Json;
use crate::budget::{Budget, MAX_DEPTH};
use crate::error::Error;

/// The characters of a number: Jackson's limit (`StreamReadConstraints`).
const MAX_NUMBER_LENGTH: usize = 1000;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Comments {
    Refused,
    Skipped,
}

/// Also returns whether an object repeats a key.
pub(super) fn parse(text: &str, comments: Comments, budget: &mut Budget) -> Result<(Json, bool), Error> {
    budget.spend_bytes(text.len())?;
    let mut parser = Parser { text, position: 0, comments, repeats_key: false, budget };
    let value = parser.read_value(0)?;
    parser.skip_space();
    if parser.peek().is_some() { Err(parser.expected("the end of the text")) } else { Ok((value, parser.repeats_key)) }
}

struct Parser<'a> {
    text: &'a str,
    /// Invariant: at the boundary of a character.
    position: usize,
    comments: Comments,
    repeats_key: bool,
    budget: &'a mut Budget,
}

impl Parser<'_> {
    fn expected(&self, what: &str) -> Error {
        let read = &self.text[..self.position];
        let line = 1 + read.matches('\n').count();
        let column = 1 + read.chars().rev().take_while(|character| *character != '\n').count();
        Error::invalid(format!("invalid JSON at line {line}, column {column}: expected {what}"))
    }

    fn peek(&self) -> Option<u8> {
        self.text.as_bytes().get(self.position).copied()
    }

    fn accept(&mut self, token: &str) -> bool {
        let is_next = self.text.as_bytes()[self.position..].starts_with(token.as_bytes());
        self.position += if is_next { token.len() } else { 0 };
        is_next
    }

    fn accept_after_space(&mut self, token: &str) -> bool {
        self.skip_space();
        self.accept(token)
    }

    fn skip_space(&mut self) {
        loop {
            match self.peek() {
                Some(b' ' | b'\t' | b'\n' | b'\r') => self.position += 1,
                Some(b'/') if self.comments == Comments::Skipped => {
                    let rest = &self.text[self.position..];
                    if rest.starts_with("//") {
                        self.position += rest.find(['\n', '\r']).unwrap_or(rest.len());
                    } else if let Some(length) = rest.strip_prefix("/*").and_then(|comment| comment.find("*/")) {
                        self.position += length + "/**/".len();
                    } else {
                        return;
                    }
                }
                _ => return,
            }
        }
    }

    fn read_value(&mut self, depth: usize) -> Result<Json, Error> {
        self.budget.spend_bytes(2 * size_of::<Json>())?;
        self.skip_space();
        match self.peek() {
            Some(b'[' | b'{') if depth == MAX_DEPTH => Err(Error::TooDeep),
            Some(b'[') => self.read_array(depth),
            Some(b'{') => self.read_object(depth),
            Some(b'"') => self.read_string().map(Json::String),
            Some(b'-' | b'0'..=b'9') => self.read_number(),
            _ if self.accept("null") => Ok(Json::Null),
            _ if self.accept("true") => Ok(Json::Bool(true)),
            _ if self.accept("false") => Ok(Json::Bool(false)),
            _ => Err(self.expected("a value")),
        }
    }

    fn read_array(&mut self, depth: usize) -> Result<Json, Error> {
        self.position += 1;
        let mut items = Vec::new();
        while !self.accept_after_space("]") {
            if !items.is_empty() && !self.accept(",") {
                return Err(self.expected("',' or ']'"));
            }
            items.push(self.read_value(depth + 1)?);
        }
        items.shrink_to_fit();
        Ok(Json::Array(items))
    }

    fn read_object(&mut self, depth: usize) -> Result<Json, Error> {
        self.position += 1;
        let mut members: Vec<(String, Json)> = Vec::new();
        let mut places = BTreeMap::new();
        while !self.accept_after_space("}") {
            if !members.is_empty() && !self.accept(",") {
                return Err(self.expected("',' or '}'"));
            }
            self.budget.spend_bytes(2 * size_of::<String>())?;
            let key = self.read_string()?;
            if !self.accept_after_space(":") {
                return Err(self.expected("':'"));
            }
            let value = self.read_value(depth + 1)?;
            let place = *places.entry(key).or_insert(members.len());
            match members.get_mut(place) {
                Some(member) => (member.1, self.repeats_key) = (value, true),
                None => members.push((String::new(), value)),
            }
        }
        for (key, place) in places {
            members[place].0 = key;
        }
        members.shrink_to_fit();
        Ok(Json::Object(members))
    }

    fn read_string(&mut self) -> Result<String, Error> {
        self.skip_space();
        if self.peek() != Some(b'"') {
            return Err(self.expected("a string"));
        }
        let mut strings = serde_json::Deserializer::from_str(&self.text[self.position..]).into_iter::<String>();
        let Some(Ok(string)) = strings.next() else {
            return Err(self.expected("a complete string with valid escapes"));
        };
        self.position += strings.byte_offset();
        Ok(string)
    }

    fn read_number(&mut self) -> Result<Json, Error> {
        let start = self.position;
        self.accept("-");
        if !self.accept("0") {
            self.skip_digits()?;
        }
        if self.accept(".") {
            self.skip_digits()?;
        }
        if self.accept("e") || self.accept("E") {
            if !self.accept("+") {
                self.accept("-");
            }
            self.skip_digits()?;
        }
        if self.position - start > MAX_NUMBER_LENGTH {
            return Err(self.expected("a shorter number"));
        }
        Ok(Json::Number(self.text[start..self.position].to_owned()))
    }

    fn skip_digits(&mut self) -> Result<(), Error> {
        let digits = self.text[self.position..].bytes().take_while(u8::is_ascii_digit).count();
        self.position += digits;
        if digits == 0 { Err(self.expected("a digit")) } else { Ok(()) }
    }
}
