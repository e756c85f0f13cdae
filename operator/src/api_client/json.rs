// SPDX-License-Identifier: Apache-2.0
//! Finds the structure of the API server's JSON without building a tree, at any depth and in chunks of any size. The API server
//! writes valid JSON without spaces, so nothing is validated here; the real parser runs afterwards.

use std::ops::Range;

/// Memory of a parsed object with at least one member: a node of a `BTreeMap` has room for eleven keys and values.
const OBJECT_MEMORY: usize = 640;

/// Memory of any other value in a tree, including spare capacity and the allocator's overhead.
const VALUE_MEMORY: usize = 64;

#[derive(Default)]
struct Lexer {
    /// Number of open objects and arrays.
    depth: usize,
    is_in_string: bool,
    is_escaped: bool,
}

impl Lexer {
    /// Consumes a byte. Returns whether it is outside of all strings.
    fn consume(&mut self, byte: u8) -> bool {
        if self.is_in_string {
            self.is_in_string = self.is_escaped || byte != b'"';
            self.is_escaped = !self.is_escaped && byte == b'\\';
            return false;
        }
        match byte {
            b'"' => self.is_in_string = true,
            b'{' | b'[' => self.depth += 1,
            b'}' | b']' => self.depth = self.depth.saturating_sub(1),
            _ => {}
        }
        !self.is_in_string
    }
}

/// What it takes to parse a JSON text.
#[derive(Clone, Copy)]
pub(crate) struct Size {
    /// The deepest nesting of objects and arrays.
    pub(crate) depth: usize,
    /// An estimate of the bytes that the text needs as a tree.
    pub(crate) memory: usize,
    empty_objects: usize,
}

impl Size {
    /// An estimate of the bytes that the text needs as structs, which are as large for `{}` as for any other object.
    pub(crate) fn memory_as_structs(self) -> usize {
        self.memory + self.empty_objects * OBJECT_MEMORY
    }
}

/// Measures a JSON text from any source.
pub(crate) fn measure(json: &[u8]) -> Size {
    let (mut lexer, mut size) = (Lexer::default(), Size { depth: 0, memory: json.len(), empty_objects: 0 });
    for (at, byte) in json.iter().enumerate() {
        if lexer.consume(*byte) {
            size.depth = size.depth.max(lexer.depth);
            match byte {
                b'{' if json.get(at + 1) == Some(&b'}') => size.empty_objects += 1,
                b'{' => size.memory += OBJECT_MEMORY,
                b'[' => size.memory += 2 * VALUE_MEMORY,
                b',' => size.memory += VALUE_MEMORY,
                _ => {}
            }
        }
    }
    size
}

/// The position of a member's value. Only for objects whose keys Kubernetes defines, such as a resource or its metadata.
pub(super) fn member(object: &[u8], key: &str) -> Option<Range<usize>> {
    let (key, mut lexer, mut start) = (format!("\"{key}\""), Lexer::default(), None);
    for (at, byte) in object.iter().enumerate() {
        match (lexer.consume(*byte), byte, lexer.depth, start) {
            (true, b':', 1, None) if object[..at].ends_with(key.as_bytes()) => start = Some(at + 1),
            (true, b',', 1, Some(start)) | (true, b'}', 0, Some(start)) => return Some(start..at),
            _ => {}
        }
    }
    None
}

/// A part of a response.
#[derive(Debug, PartialEq)]
pub(super) enum ListPart {
    /// What comes before an item.
    Text(Vec<u8>),
    Item(Vec<u8>),
}

/// Cuts the `items` out of a list.
#[derive(Default)]
pub(super) struct ListSplitter {
    lexer: Lexer,
    is_in_items: bool,
    /// The text since the last part. That is the whole response if it has no items.
    pub(super) pending: Vec<u8>,
}

impl ListSplitter {
    /// Returns the parts that this chunk completes.
    pub(super) fn push(&mut self, chunk: &[u8]) -> Vec<ListPart> {
        let mut parts = Vec::new();
        for byte in chunk {
            self.pending.push(*byte);
            match (self.lexer.consume(*byte), byte, self.lexer.depth) {
                (true, b'[', 2) => self.is_in_items = self.pending.ends_with(b"\"items\":["),
                (true, b']', 1) => self.is_in_items = false,
                (true, b'{', 3) if self.is_in_items => {
                    self.pending.pop();
                    parts.push(ListPart::Text(std::mem::replace(&mut self.pending, vec![b'{'])));
                }
                (true, b'}', 2) if self.is_in_items => parts.push(ListPart::Item(std::mem::take(&mut self.pending))),
                _ => {}
            }
        }
        parts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_is_split_in_the_same_way_for_any_size_of_chunks() {
        let (head, first, second, tail) =
            (r#"{"other":[{}],"items":["#, r#"{"a":"}\"]\\","items":[{}]}"#, "{}", r#"],"metadata":{"b":{}}}"#);
        let list = format!("{head}{first},{second}{tail}");
        let expected = [
            ListPart::Text(head.into()),
            ListPart::Item(first.into()),
            ListPart::Text(",".into()),
            ListPart::Item(second.into()),
        ];
        for size in 1..=list.len() {
            let mut splitter = ListSplitter::default();
            let parts: Vec<_> = list.as_bytes().chunks(size).flat_map(|chunk| splitter.push(chunk)).collect();
            assert_eq!((&parts[..], &splitter.pending[..]), (&expected[..], tail.as_bytes()));
        }
    }

    #[test]
    fn small_values_count_unless_they_are_part_of_a_string() {
        let overhead = |json: &str| measure(json.as_bytes()).memory_as_structs() - json.len();
        assert_eq!(overhead(r#"["\\",{},{ }]"#), 4 * VALUE_MEMORY + 2 * OBJECT_MEMORY);
        assert_eq!(overhead(r#""\",{},[""#), 0);
    }

    #[test]
    fn only_members_of_the_object_itself_are_found() {
        let object = r#"{"spec":{"status":1,"x":2},"note":"\"status\":3,","status":[4,{}]}"#;
        let value = |key| member(object.as_bytes(), key).map(|range| &object[range]);
        assert_eq!([value("spec"), value("status"), value("x")], [Some(r#"{"status":1,"x":2}"#), Some("[4,{}]"), None]);
    }
}
