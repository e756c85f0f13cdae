// SPDX-License-Identifier: Apache-2.0
//! Filters select records: `key:alice header.trace:abc value.customer.id=42 value.total>100 -test "two words"`.
//!
//! All terms must match. Each term reads a record once, so the time is linear in its size. A filter cannot run code.

use std::cmp::Ordering;
use std::str::FromStr;

use memchr::memmem::Finder;
use odradek_records::RecordPart;
use regex::bytes::{Regex, RegexBuilder};
use regex_syntax::ast::{self, Ast, RepetitionKind, RepetitionRange};
use thiserror::Error;

use super::columns::Columns;
use super::decimal;
use super::field::{Field, OPERATOR_CHARACTERS, split_quoted};
use super::json::{self, Found};
use super::mask::Masked;

/// Maximum length of a filter. It fits into a URL of 8 KB also if each byte is percent-encoded.
const MAX_FILTER_BYTES: usize = 2000;
/// Maximum number of terms, each of which reads the record once.
const MAX_TERMS: usize = 16;
/// Maximum size of a compiled regular expression, and of its cache. Its time for each byte is at most proportional to
/// this size. `\w` for all of Unicode takes 50 KB.
const MAX_REGEX_BYTES: usize = 512 << 10;
/// Work on one record, which cannot be interrupted: its bytes times the states of the regular expressions. A step takes
/// about 10 ns in the worst case, so this is 0.7 s. It allows 64 states for the brokers' default limit of 1 MiB.
const MAX_REGEX_STEPS: usize = 64 << 20;

/// Terms that all must match. The default has none, and matches each record.
#[derive(Clone, Debug, Default)]
pub struct Filter {
    terms: Vec<Term>,
}

/// The result of a filter for one record. It is not a boolean, so that no reader can take a failed lookup for a mismatch.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub enum Verdict {
    /// All terms match.
    Match,
    /// A term does not match, whatever the undecoded parts of the record contain.
    Mismatch,
    /// A schema is unavailable for the given reason. The reader must wait or fail, and must not move past the record.
    Retry(String),
    /// The record cannot be decoded for the given reason. A reader that moves past it must report it.
    Undecodable(String),
}

/// A key or a value that a term needs, but cannot read.
#[derive(Clone, Copy, Debug)]
struct Unreadable<'a> {
    part: RecordPart,
    reason: &'a str,
    is_retriable: bool,
}

impl Unreadable<'_> {
    /// Prefers a retriable failure, because the retry may decide the record.
    fn merge(self, earlier: Option<Self>) -> Self {
        earlier.filter(|earlier| earlier.is_retriable).unwrap_or(self)
    }
}

/// Why a text is not a [`Filter`]. Names the term and the correction.
#[derive(Debug, Error, PartialEq, Eq)]
#[error("{0}")]
pub struct FilterError(String);

#[derive(Clone, Debug)]
struct Term {
    negated: bool,
    /// `None` for the key, the value and the values of all headers.
    field: Option<Field>,
    test: Test,
}

#[derive(Clone, Debug)]
enum Test {
    Contains(Box<Finder<'static>>),
    /// With the result of [`states`].
    Matches(Regex, usize),
    Null,
    Equals(Operand),
    /// The field is in this order to the operand, or also equal if the flag is set.
    Ordered(Ordering, bool, Operand),
}

#[derive(Clone, Debug)]
struct Operand {
    text: Vec<u8>,
    /// Whether the text is a number without quotation marks.
    is_number: bool,
}

impl FromStr for Filter {
    type Err = FilterError;

    fn from_str(text: &str) -> Result<Self, FilterError> {
        if text.len() > MAX_FILTER_BYTES {
            return Err(FilterError(format!("a filter has at most {MAX_FILTER_BYTES} bytes; shorten it")));
        }
        let (mut terms, mut rest) = (Vec::new(), text.trim());
        while !rest.is_empty() {
            let in_term = |reason| FilterError(format!("{}: {reason}", split_word(rest).0));
            let (term, after) = Term::parse(rest).map_err(in_term)?;
            if !after.is_empty() && !after.starts_with(char::is_whitespace) {
                return Err(in_term("a space is missing after the closing quotation mark".to_owned()));
            }
            terms.push(term);
            rest = after.trim_start();
        }
        if terms.len() > MAX_TERMS {
            return Err(FilterError(format!("a filter has at most {MAX_TERMS} terms; remove some")));
        }
        Ok(Self { terms })
    }
}

impl Filter {
    /// Whether the filter has no terms.
    pub fn is_empty(&self) -> bool {
        self.terms.is_empty()
    }

    /// Whether [`Self::evaluate`] could take too long for a process that others use.
    pub fn exceeds_budget(&self, record: &Masked<'_>) -> bool {
        let steps = self.terms.iter().map(|term| {
            let (Test::Matches(_, states), Some(field)) = (&term.test, &term.field) else { return 0 };
            let size = |bytes: Option<&[u8]>| bytes.map_or(0, <[u8]>::len);
            states.saturating_mul(match field {
                Field::Key(_) => size(record.key.as_deref()),
                Field::Value(_) => size(record.value.as_deref()),
                Field::Header(_) => record.headers().map(|header| size(header.value)).sum(),
            })
        });
        steps.fold(0, usize::saturating_add) > MAX_REGEX_STEPS
    }

    /// Decides whether all terms match.
    pub fn evaluate(&self, record: &Masked<'_>) -> Verdict {
        let mut unreadable = None;
        for term in &self.terms {
            match term.matches(record) {
                Ok(is_true) if is_true == term.negated => return Verdict::Mismatch,
                Ok(_) => {}
                Err(failure) => unreadable = Some(failure.merge(unreadable)),
            }
        }
        let Some(Unreadable { part, reason, is_retriable }) = unreadable else { return Verdict::Match };
        let reason = format!("the filter cannot read the {}: {reason}", part.name());
        if is_retriable { Verdict::Retry(reason) } else { Verdict::Undecodable(reason) }
    }

    pub fn columns(&self) -> Columns {
        let mut columns = Columns::default();
        for term in &self.terms {
            let text = match &term.test {
                Test::Contains(finder) => Some(finder.needle()),
                Test::Equals(operand) => Some(&operand.text[..]),
                _ => None,
            };
            columns.add_term(term.field.as_ref(), text.filter(|_| !term.negated));
        }
        columns
    }

    /// The key that all matching records have, if a term such as `key=alice` says so.
    pub fn exact_key(&self) -> Option<&[u8]> {
        self.terms.iter().find_map(|term| match term {
            Term { negated: false, field: Some(Field::Key(path)), test: Test::Equals(key) } if path.is_empty() => {
                Some(&key.text[..])
            }
            _ => None,
        })
    }
}

fn split_word(text: &str) -> (&str, &str) {
    text.split_at(text.find(char::is_whitespace).unwrap_or(text.len()))
}

fn contains(text: &str) -> Test {
    Test::Contains(Box::new(Finder::new(text).into_owned()))
}

impl Term {
    /// Parses the term at the start of `text`, and returns the rest.
    fn parse(text: &str) -> Result<(Self, &str), String> {
        let (negated, text) = text.strip_prefix('-').map_or((false, text), |rest| (true, rest));
        if text.starts_with('"') {
            let (words, rest) = split_quoted(text)?;
            return Ok((Self { negated, field: None, test: contains(&words) }, rest));
        }
        let (word, rest) = split_word(text);
        match word {
            "" => return Err("a term is missing after the minus sign, as in -test".to_owned()),
            "AND" | "OR" | "NOT" | "&&" | "||" => {
                return Err("all terms must match; -TERM excludes, and key~alice|bob has alternatives".to_owned());
            }
            _ if word.starts_with(OPERATOR_CHARACTERS) => {
                return Err("write field, operator and value without spaces, as in value.total>100".to_owned());
            }
            _ if !word.contains(OPERATOR_CHARACTERS) && !word.contains(".\"") => {
                return Ok((Self { negated, field: None, test: contains(word) }, rest));
            }
            _ => {}
        }
        let or_text = |reason| format!("{reason}; to search for this text, put it in quotation marks");
        let (field, rest) = Field::parse(text).map_err(or_text)?;
        let operators = ["!=", "<=", ">=", ":", "=", "<", ">", "~"];
        let Some(operator) = operators.into_iter().find(|operator| rest.starts_with(operator)) else {
            return Err(or_text("an operator is one of : = != < <= > >= ~".to_owned()));
        };
        let (test, rest) = Test::parse(operator, &rest[operator.len()..])?;
        Ok((Self { negated: negated != (operator == "!="), field: Some(field), test }, rest))
    }

    /// Whether the test is true for any part of the record that the field names.
    fn matches<'a>(&self, record: &'a Masked<'_>) -> Result<bool, Unreadable<'a>> {
        match &self.field {
            None => self.matches_anywhere(record),
            Some(Field::Key(path)) => self.test.accepts_part(record, RecordPart::Key, path),
            Some(Field::Value(path)) => self.test.accepts_part(record, RecordPart::Value, path),
            Some(Field::Header(name)) => {
                Ok(record.headers().any(|header| header.key == name.as_bytes() && self.test.accepts(header.value)))
            }
        }
    }

    fn matches_anywhere<'a>(&self, record: &'a Masked<'_>) -> Result<bool, Unreadable<'a>> {
        let mut unreadable = None;
        for part in RecordPart::ALL {
            match self.test.accepts_part(record, part, &[]) {
                Ok(true) => return Ok(true),
                Ok(false) => {}
                // Binary keys, such as large integers, often resemble a schema id. `-test` must not leave out all of
                // their records, and a cluster without a registry must not get a report about each of them.
                Err(Unreadable { part: RecordPart::Key, is_retriable: false, .. })
                    if self.negated || record.key_decoding.is_none() => {}
                Err(failure) => unreadable = Some(failure.merge(unreadable)),
            }
        }
        if record.headers().any(|header| self.test.accepts(header.value)) {
            return Ok(true);
        }
        unreadable.map_or(Ok(false), Err)
    }
}

impl Test {
    /// Parses the operand at the start of `text`, and returns the rest.
    fn parse<'a>(operator: &str, text: &'a str) -> Result<(Self, &'a str), String> {
        let is_quoted = text.starts_with('"');
        let (operand, rest) = match split_word(text) {
            _ if is_quoted => split_quoted(text)?,
            ("", _) => return Err(format!("a value is missing directly after {operator}; \"\" is the empty text")),
            (word, _) if word.starts_with(['=', '~', '\'']) => {
                return Err("an operator is one of : = != < <= > >= ~, and text is quoted with \"".to_owned());
            }
            (word, rest) => (word.to_owned(), rest),
        };
        let is_number = !is_quoted && decimal::is_number(operand.as_bytes());
        let compared = || Operand { text: operand.clone().into_bytes(), is_number };
        let test = match operator {
            ":" => contains(&operand),
            "~" => {
                let parsed = ast::parse::Parser::new().parse(&operand);
                Self::Matches(compile(&operand)?, parsed.map_or(usize::MAX, |parsed| states(&parsed)))
            }
            "<" | "<=" => Self::Ordered(Ordering::Less, operator == "<=", compared()),
            ">" | ">=" => Self::Ordered(Ordering::Greater, operator == ">=", compared()),
            _ if operand == "null" && !is_quoted => Self::Null,
            _ => Self::Equals(compared()),
        };
        Ok((test, rest))
    }

    /// As [`Self::accepts_at`], for a key or a value that may not be decoded.
    fn accepts_part<'a>(
        &self,
        record: &'a Masked<'_>,
        part: RecordPart,
        path: &[String],
    ) -> Result<bool, Unreadable<'a>> {
        let (bytes, decoding) = record.part(part);
        let (reason, is_retriable) = match decoding {
            Some(Err(error)) => (error.reason.as_str(), error.is_retriable),
            None if bytes.is_some() && record.lacks_lookup(part, !path.is_empty()) => {
                ("it names a schema, but no schema registry is in use", false)
            }
            _ => return Ok(self.accepts_at(bytes, path)),
        };
        match (self, path) {
            (Self::Null, []) => Ok(false),
            // The reader gets these bytes, so a text that they contain is found. A text that they lack may be encoded.
            (Self::Contains(_) | Self::Matches(..) | Self::Equals(_), []) if !is_retriable && self.accepts(bytes) => {
                Ok(true)
            }
            _ => Err(Unreadable { part, reason, is_retriable }),
        }
    }

    fn accepts(&self, bytes: Option<&[u8]>) -> bool {
        let Some(bytes) = bytes else { return matches!(self, Self::Null) };
        match self {
            Self::Contains(finder) => finder.find(bytes).is_some(),
            Self::Matches(regex, _) => regex.is_match(bytes),
            Self::Null => false,
            Self::Equals(operand) => bytes == operand.text,
            Self::Ordered(order, or_equal, Operand { text, is_number }) => {
                let found = if *is_number { decimal::compare(bytes, text) } else { Some(bytes.cmp(text)) };
                found.is_some_and(|found| found == *order || (*or_equal && found.is_eq()))
            }
        }
    }

    /// Whether the bytes, or with a path any of their members at this path, pass the test.
    fn accepts_at(&self, bytes: Option<&[u8]>, path: &[String]) -> bool {
        if path.is_empty() {
            return self.accepts(bytes);
        }
        let (text, mut accepted) = (bytes.unwrap_or_default(), false);
        let is_json = json::find(text, path, |role, place| {
            accepted = accepted || (role != Found::Scalar && self.accepts_member(&text[place]));
        });
        is_json && accepted
    }

    /// Whether a JSON value passes the test.
    fn accepts_member(&self, member: &[u8]) -> bool {
        match (self, member) {
            (_, b"null") => self.accepts(None),
            (Self::Ordered(..), [b'{' | b'[', ..]) => false,
            (Self::Equals(Operand { text, is_number: true }), [b'-' | b'0'..=b'9', ..]) => {
                decimal::compare(member, text) == Some(Ordering::Equal)
            }
            _ => self.accepts(Some(&json::unquote(member))),
        }
    }
}

/// The characters, classes and groups of an expression with its repetitions written out. A search can be in that many
/// states at once. The parser limits the depth to 250.
fn states(expression: &Ast) -> usize {
    let sum = |parts: &[Ast]| parts.iter().map(states).fold(0, usize::saturating_add);
    match expression {
        Ast::Concat(parts) => sum(&parts.asts),
        Ast::Alternation(parts) => sum(&parts.asts),
        Ast::Group(group) => states(&group.ast).saturating_add(1),
        Ast::Repetition(repetition) => match repetition.op.kind {
            RepetitionKind::Range(
                RepetitionRange::Exactly(times) | RepetitionRange::AtLeast(times) | RepetitionRange::Bounded(_, times),
            ) => states(&repetition.ast).saturating_mul(times.max(1) as usize),
            _ => states(&repetition.ast).saturating_add(1),
        },
        _ => 1,
    }
}

fn compile(pattern: &str) -> Result<Regex, String> {
    let built = RegexBuilder::new(pattern).size_limit(MAX_REGEX_BYTES).dfa_size_limit(MAX_REGEX_BYTES).build();
    built.map_err(|error| match error {
        // The lines before the last one repeat the pattern.
        regex::Error::Syntax(text) => {
            let reason = text.lines().last().unwrap_or_default().trim_start_matches("error: ");
            format!("invalid regular expression: {reason}")
        }
        _ => "the regular expression is too large; use fewer repetitions, or [a-z0-9] instead of \\w".to_owned(),
    })
}
