// SPDX-License-Identifier: Apache-2.0
//! Steps through JSON text (RFC 8259) without building a tree. Values are returned as slices of the text, so numbers
//! keep all their digits, and members keep their order.
//!
//! Filters and masks read records with this scanner, and the REST proxy reads its requests with it, so they agree on
//! what JSON is. The scanner itself reads only the punctuation of objects and arrays. `serde_json` checks the rest.

use serde::de::IgnoredAny;
use thiserror::Error;

/// The text does not continue as the caller or the grammar requires. Contains what should have followed, such as
/// "an object". The position of the scanner is unspecified afterwards.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
#[error("expected {0}")]
pub struct Expected(&'static str);

/// A position in JSON text. Every method that reads first skips white space.
///
/// The scanner does not remember which objects and arrays it is in. After each member's name, and for each element,
/// the caller must read exactly one value. A caller that does so recursively must limit the depth itself.
#[derive(Debug)]
pub struct JsonScanner<'a> {
    text: &'a str,
    position: usize,
}

impl<'a> JsonScanner<'a> {
    /// Creates a scanner at the start of the text.
    pub fn new(text: &'a str) -> Self {
        Self { text, position: 0 }
    }

    /// The number of bytes read so far.
    pub fn position(&self) -> usize {
        self.position
    }

    /// Returns the next byte without reading it, or `None` at the end of the text.
    pub fn peek(&mut self) -> Option<u8> {
        loop {
            match self.text.as_bytes().get(self.position) {
                Some(b' ' | b'\t' | b'\n' | b'\r') => self.position += 1,
                next => return next.copied(),
            }
        }
    }

    /// Reads this ASCII character if it comes next, and returns whether it did.
    fn accept(&mut self, character: u8) -> bool {
        let is_next = self.peek() == Some(character);
        self.position += usize::from(is_next);
        is_next
    }

    fn require(&mut self, character: u8, description: &'static str) -> Result<(), Expected> {
        if self.accept(character) { Ok(()) } else { Err(Expected(description)) }
    }

    /// Reads a whole value of any type, and returns its text. This does not recurse, but allocates one byte for each
    /// level of nesting within the value.
    ///
    /// # Errors
    /// If no valid value follows.
    pub fn value(&mut self) -> Result<&'a str, Expected> {
        self.peek();
        let rest = &self.text[self.position..];
        let mut values = serde_json::Deserializer::from_str(rest).into_iter::<IgnoredAny>();
        values.next().and_then(Result::ok).ok_or(Expected("a value"))?;
        self.position += values.byte_offset();
        Ok(&rest[..values.byte_offset()])
    }

    /// Enters an object. Returns the name of its first member, still quoted and escaped, or `None` if it is empty.
    ///
    /// # Errors
    /// If no object follows, or its first member does not start with a name and a colon.
    pub fn first_member(&mut self) -> Result<Option<&'a str>, Expected> {
        self.require(b'{', "an object")?;
        if self.accept(b'}') { Ok(None) } else { self.name().map(Some) }
    }

    /// Continues after the value of a member. Returns the next name, or leaves the object and returns `None`.
    ///
    /// # Errors
    /// If neither another member nor the end of the object follows.
    pub fn next_member(&mut self) -> Result<Option<&'a str>, Expected> {
        if self.accept(b',') { self.name().map(Some) } else { self.require(b'}', "a comma").map(|()| None) }
    }

    fn name(&mut self) -> Result<&'a str, Expected> {
        if self.peek() != Some(b'"') {
            return Err(Expected("a name"));
        }
        let name = self.value()?;
        self.require(b':', "a colon").map(|()| name)
    }

    /// Enters an array, and returns whether an element follows. Leaves the array again if it is empty.
    ///
    /// # Errors
    /// If no array follows.
    pub fn first_element(&mut self) -> Result<bool, Expected> {
        self.require(b'[', "an array").map(|()| !self.accept(b']'))
    }

    /// Continues after an element, and returns whether another one follows. Otherwise it leaves the array.
    ///
    /// # Errors
    /// If neither a comma nor the end of the array follows.
    pub fn next_element(&mut self) -> Result<bool, Expected> {
        if self.accept(b',') { Ok(true) } else { self.require(b']', "a comma").map(|()| false) }
    }
}
