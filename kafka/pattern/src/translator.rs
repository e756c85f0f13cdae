// SPDX-License-Identifier: Apache-2.0
//! Reads a pattern from left to right, and writes each element in a form that has only one meaning. All literal
//! punctuation becomes a hexadecimal escape, so no part of the input can turn into an operator of `regex`.

use std::collections::BTreeSet;

use regex_syntax::hir::{Class, HirKind};
use thiserror::Error;

/// RE2's limit for the numbers in `x{n,m}`.
const MAX_REPETITIONS: u32 = 1_000;
/// Each lookup copies a table of up to 800 ranges, so all of them together copy less than 1 MiB.
const MAX_UNICODE_CLASSES: usize = 128;
/// The names in `[[:alpha:]]`.
const POSIX_CLASSES: &str = "alnum alpha ascii blank cntrl digit graph lower print punct space upper word xdigit";
/// Stands for all characters that a text of [`Alphabet::Ascii`] cannot contain.
const NOT_ASCII: char = '\u{80}';

const INVALID_ESCAPE: InvalidPattern = InvalidPattern("invalid escape sequence");
const UNKNOWN_CLASS: InvalidPattern = InvalidPattern("unknown name of a character class");
const UNSUPPORTED_GROUP: InvalidPattern = InvalidPattern("invalid flags, or an unsupported group such as look-around");
const DIFFERS_IN_JAVA: InvalidPattern = InvalidPattern("unsupported part of Java's syntax");

/// The characters in the texts that a pattern is matched against.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Alphabet {
    /// For topic names. The result must be compiled for bytes and without Unicode, which is much cheaper.
    Ascii,
    /// For any text.
    Unicode,
}

/// Why a pattern is rejected.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[error("{0}")]
pub struct InvalidPattern(&'static str);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Syntax {
    Re2,
    /// The elements that mean the same as in RE2, and classes such as `\p{Alnum}`.
    Java,
}

struct Translator<'a> {
    /// The input that has not been read yet.
    rest: &'a str,
    syntax: Syntax,
    alphabet: Alphabet,
    open_groups: usize,
    group_names: BTreeSet<&'a str>,
    unicode_classes: usize,
}

pub(crate) fn translate(pattern: &str, syntax: Syntax, alphabet: Alphabet) -> Result<String, InvalidPattern> {
    let group_names = BTreeSet::new();
    Translator { rest: pattern, syntax, alphabet, open_groups: 0, group_names, unicode_classes: 0 }.run()
}

impl<'a> Translator<'a> {
    fn run(mut self) -> Result<String, InvalidPattern> {
        let (mut output, mut can_repeat) = (String::new(), false);
        while !self.rest.is_empty() {
            let (element, is_repeatable) = if let Some(operator) = self.repetition()? {
                if !can_repeat {
                    return Err(InvalidPattern("a repetition operator must follow a character, a class or a group"));
                }
                (operator.to_owned(), false)
            } else if self.skip(r"\Q") {
                let quoted = self.take_until(r"\E").unwrap_or_else(|| std::mem::take(&mut self.rest));
                let escaped: String = quoted.chars().map(|character| self.literal(character)).collect();
                (escaped, can_repeat || !quoted.is_empty())
            } else if self.skip("(") {
                (self.group_start()?, false)
            } else if self.skip("|") {
                ("|".to_owned(), false)
            } else {
                (self.operand()?, true)
            };
            output.push_str(&element);
            can_repeat = is_repeatable;
        }
        if self.open_groups == 0 { Ok(output) } else { Err(InvalidPattern("missing closing )")) }
    }

    /// Reads `*`, `+`, `?` or `{n,m}` if one follows. Braces with any other content are plain text.
    fn repetition(&mut self) -> Result<Option<&'a str>, InvalidPattern> {
        let start = self.rest;
        if self.skip("{") {
            let min = self.number();
            let max = if self.skip(",") && !self.rest.starts_with('}') { self.number() } else { min };
            let (Some(min), Some(max), true) = (min, max, self.skip("}")) else {
                self.rest = start;
                return self.require_re2().map(|()| None);
            };
            if min > max || max > MAX_REPETITIONS {
                return Err(InvalidPattern("invalid repeat count"));
            }
        } else if self.take_while(1, |character| "*+?".contains(character)).is_empty() {
            return Ok(None);
        }
        self.skip("?");
        Ok(Some(&start[..start.len() - self.rest.len()]))
    }

    /// Reads a decimal number without leading zeros.
    fn number(&mut self) -> Option<u32> {
        let digits = self.take_while(usize::MAX, |character| character.is_ascii_digit());
        matches!(digits.as_bytes(), [b'0'] | [b'1'..=b'9', ..]).then(|| digits.parse().unwrap_or(u32::MAX))
    }

    /// Reads what follows `(`. The name of a group is dropped, since `regex` has other rules for names.
    fn group_start(&mut self) -> Result<String, InvalidPattern> {
        if self.skip("?P<") || self.skip("?<") {
            let name = self.take_while(usize::MAX, is_word_character);
            if name.is_empty() || !self.skip(">") {
                return Err(UNSUPPORTED_GROUP);
            }
            if !self.group_names.insert(name) {
                return Err(InvalidPattern("two groups have the same name"));
            }
        } else if self.skip("?") {
            return self.flags();
        }
        self.open_groups += 1;
        Ok("(".to_owned())
    }

    /// Reads the rest of `(?i-s)` or `(?i-s:`. Unlike RE2, `regex` allows each flag only once.
    fn flags(&mut self) -> Result<String, InvalidPattern> {
        let known = if self.syntax == Syntax::Re2 { "imsU" } else { "ims" };
        let set = self.take_while(usize::MAX, |flag| known.contains(flag));
        let has_minus = self.skip("-");
        let cleared = self.take_while(usize::MAX, |flag| known.contains(flag));
        let mut flags: String = known.chars().filter(|&flag| set.contains(flag) && !cleared.contains(flag)).collect();
        flags.extend(has_minus.then_some('-'));
        flags.extend(known.chars().filter(|&flag| cleared.contains(flag)));
        if has_minus && cleared.is_empty() {
            return Err(UNSUPPORTED_GROUP);
        }
        match self.take_character() {
            Some(':') => {
                self.open_groups += 1;
                Ok(format!("(?{flags}:"))
            }
            Some(')') if flags.is_empty() => Ok(String::new()),
            Some(')') => Ok(format!("(?{flags})")),
            _ => Err(UNSUPPORTED_GROUP),
        }
    }

    /// Reads an element that a repetition operator may follow.
    fn operand(&mut self) -> Result<String, InvalidPattern> {
        if let Some(same) = [".", "^", "$", r"\A", r"\z"].into_iter().find(|text| self.skip(text)) {
            Ok(same.to_owned())
        } else if let Some(boundary) = [r"\b", r"\B"].into_iter().find(|text| self.skip(text)) {
            Ok(format!("(?-u:{boundary})"))
        } else if self.skip(")") {
            self.open_groups = self.open_groups.checked_sub(1).ok_or(InvalidPattern("unexpected )"))?;
            Ok(")".to_owned())
        } else if self.skip("[") {
            self.bracketed_class()
        } else if let Some(class) = self.escaped_class()? {
            Ok(class)
        } else {
            let character = self.character()?;
            Ok(self.literal(character))
        }
    }

    /// Reads what follows `[`. A class is never empty, so a `]` in the first place is a member.
    fn bracketed_class(&mut self) -> Result<String, InvalidPattern> {
        let is_negated = self.skip("^");
        let mut members = self.class_member()?;
        while !self.skip("]") {
            members.push_str(&self.class_member()?);
        }
        Ok(bracket(is_negated, &members))
    }

    fn class_member(&mut self) -> Result<String, InvalidPattern> {
        if self.rest.starts_with('[') || self.rest.starts_with("&&") {
            self.require_re2()?;
        }
        if let Some((name, rest)) = self.rest.strip_prefix("[:").and_then(|rest| rest.split_once(":]")) {
            self.rest = rest;
            let is_known = is_posix_class(name.strip_prefix('^').unwrap_or(name));
            return if is_known { Ok(format!("[:{name}:]")) } else { Err(UNKNOWN_CLASS) };
        }
        if let Some(class) = self.escaped_class()? {
            return Ok(class);
        }
        let first = self.character()?;
        if self.rest.starts_with("-]") || !self.skip("-") {
            return Ok(self.literal(first));
        }
        if self.rest.starts_with('[') {
            self.require_re2()?;
        }
        let last = self.character()?;
        if first <= last { Ok(self.range(first, last)) } else { Err(InvalidPattern("invalid character class range")) }
    }

    /// Reads a class such as `\d` or `\pL` if one follows. Unlike in `regex`, `\d`, `\s` and `\w` contain only ASCII.
    fn escaped_class(&mut self) -> Result<Option<String>, InvalidPattern> {
        let &[b'\\', letter, ..] = self.rest.as_bytes() else { return Ok(None) };
        let is_negated = letter.is_ascii_uppercase();
        let members = match letter.to_ascii_lowercase() {
            b'd' => "[:digit:]",
            b'w' => "[:word:]",
            b's' if self.syntax == Syntax::Java => "[:space:]",
            b's' => r"\t\n\f\r\x20",
            b'p' => {
                self.rest = &self.rest[2..];
                return self.unicode_class(is_negated).map(Some);
            }
            _ => return Ok(None),
        };
        self.rest = &self.rest[2..];
        Ok(Some(bracket(is_negated, members)))
    }

    /// Reads what follows `\p`: a general category such as `Lu`, or a script such as `Greek`.
    fn unicode_class(&mut self, mut is_negated: bool) -> Result<String, InvalidPattern> {
        let name = if self.skip("{") {
            is_negated ^= self.skip("^");
            self.take_until("}").ok_or(UNKNOWN_CLASS)?
        } else {
            self.take_while(1, is_word_character)
        };
        if !name.starts_with(char::is_uppercase) || !name.chars().all(is_word_character) {
            return Err(UNKNOWN_CLASS);
        }
        let lowercase = name.to_ascii_lowercase();
        if self.syntax == Syntax::Java && is_posix_class(&lowercase) {
            return Ok(bracket(is_negated, &format!("[:{lowercase}:]")));
        }
        self.unicode_classes += 1;
        if self.unicode_classes > MAX_UNICODE_CLASSES {
            return Err(InvalidPattern("too many Unicode classes"));
        }
        let property = if name.len() <= 2 || name == "Any" { "" } else { "sc=" };
        let class = format!(r"\p{{{property}{name}}}");
        let parsed = regex_syntax::parse(&class).map_err(|_| UNKNOWN_CLASS)?;
        if self.alphabet == Alphabet::Unicode {
            return Ok(bracket(is_negated, &class));
        }
        // The class needs at least one member.
        let mut members = self.literal(NOT_ASCII);
        if let HirKind::Class(Class::Unicode(ranges)) = parsed.kind() {
            let ascii = ranges.iter().take_while(|range| range.start().is_ascii());
            members.extend(ascii.map(|range| self.range(range.start(), range.end())));
        }
        Ok(bracket(is_negated, &members))
    }

    /// Reads one character, which may be escaped. Only within a class can the input end here.
    fn character(&mut self) -> Result<char, InvalidPattern> {
        if !self.skip(r"\") {
            return self.take_character().ok_or(InvalidPattern("missing closing ]"));
        }
        let octal = self.take_while(3, |digit| digit.is_digit(8));
        if !octal.is_empty() {
            self.require_re2()?;
            let is_back_reference = octal.len() == 1 && octal != "0";
            return if is_back_reference { Err(INVALID_ESCAPE) } else { code_point(octal, 8) };
        }
        match self.take_character().ok_or(INVALID_ESCAPE)? {
            'x' => {
                let has_braces = self.skip("{");
                let digits =
                    self.take_while(if has_braces { usize::MAX } else { 2 }, |digit| digit.is_ascii_hexdigit());
                let is_complete = if has_braces { self.skip("}") } else { digits.len() == 2 };
                if is_complete { code_point(digits, 16) } else { Err(INVALID_ESCAPE) }
            }
            'a' => Ok('\x07'),
            'f' => Ok('\x0C'),
            'n' => Ok('\n'),
            'r' => Ok('\r'),
            't' => Ok('\t'),
            'v' => self.require_re2().map(|()| '\x0B'),
            other if other.is_ascii_alphanumeric() => Err(INVALID_ESCAPE),
            other => Ok(other),
        }
    }

    fn literal(&self, character: char) -> String {
        let character = if self.alphabet == Alphabet::Ascii { character.min(NOT_ASCII) } else { character };
        if character.is_ascii_alphanumeric() || character > NOT_ASCII {
            character.to_string()
        } else {
            format!(r"\x{:02X}", u32::from(character))
        }
    }

    fn range(&self, first: char, last: char) -> String {
        format!("{}-{}", self.literal(first), self.literal(last))
    }

    /// Rejects an element that Java would read differently.
    fn require_re2(&self) -> Result<(), InvalidPattern> {
        if self.syntax == Syntax::Re2 { Ok(()) } else { Err(DIFFERS_IN_JAVA) }
    }

    fn skip(&mut self, prefix: &str) -> bool {
        let Some(rest) = self.rest.strip_prefix(prefix) else { return false };
        self.rest = rest;
        true
    }

    fn take_character(&mut self) -> Option<char> {
        self.take_while(1, |_| true).chars().next()
    }

    fn take_while(&mut self, max_characters: usize, is_wanted: impl Fn(char) -> bool) -> &'a str {
        let wanted = self.rest.chars().take(max_characters).take_while(|&character| is_wanted(character));
        let (taken, rest) = self.rest.split_at(wanted.map(char::len_utf8).sum());
        self.rest = rest;
        taken
    }

    /// Also skips `end`.
    fn take_until(&mut self, end: &str) -> Option<&'a str> {
        let (taken, rest) = self.rest.split_once(end)?;
        self.rest = rest;
        Some(taken)
    }
}

fn bracket(is_negated: bool, members: &str) -> String {
    format!("[{}{members}]", if is_negated { "^" } else { "" })
}

fn code_point(digits: &str, radix: u32) -> Result<char, InvalidPattern> {
    u32::from_str_radix(digits, radix).ok().and_then(char::from_u32).ok_or(INVALID_ESCAPE)
}

fn is_word_character(character: char) -> bool {
    character.is_ascii_alphanumeric() || character == '_'
}

fn is_posix_class(name: &str) -> bool {
    POSIX_CLASSES.split(' ').any(|known| known == name)
}
