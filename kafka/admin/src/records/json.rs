// SPDX-License-Identifier: Apache-2.0
//! Finds values in JSON text (RFC 8259) and indents it, in one pass and without building a tree. Numbers and the order
//! of members stay as they are in the text.

use std::borrow::Cow;
use std::ops::Range;

/// Maximum nesting of objects and arrays, as in `serde_json`. Bounds the recursion; deeper text counts as not JSON.
const MAX_DEPTH: usize = 128;
/// Most strings, such as the names of members, end within these bytes. For them a loop is faster than `memchr`.
const SHORT_STRING_BYTES: usize = 16;

/// What a path leads to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Found {
    /// The value at the end of the path.
    Value,
    /// An element of the array at the end of the path.
    Element,
    /// A string or a number where the path expects an object.
    Scalar,
}

/// Calls `visit` with the place of each value that `path` leads to. A path continues in each element of an array, and
/// in each of several members with the same name. Returns whether the whole text is JSON; if not, the calls mean
/// nothing.
pub(super) fn find(text: &[u8], path: &[String], mut visit: impl FnMut(Found, Range<usize>)) -> bool {
    let mut scanner = Scanner { text, at: 0, visit: &mut visit };
    scanner.value(Some(path), Found::Value, 0).is_some() && scanner.peek().is_none()
}

struct Scanner<'a, F> {
    text: &'a [u8],
    at: usize,
    visit: &'a mut F,
}

impl<F: FnMut(Found, Range<usize>)> Scanner<'_, F> {
    /// Skips white space, and returns the next byte.
    fn peek(&mut self) -> Option<u8> {
        while matches!(self.text.get(self.at), Some(b' ' | b'\t' | b'\n' | b'\r')) {
            self.at += 1;
        }
        self.text.get(self.at).copied()
    }

    /// Skips this byte if it is the next one after white space.
    fn skip(&mut self, byte: u8) -> bool {
        let is_next = self.peek() == Some(byte);
        self.at += usize::from(is_next);
        is_next
    }

    /// Reads a value. `path` is the rest of the path, or `None` outside of it.
    fn value(&mut self, path: Option<&[String]>, role: Found, depth: usize) -> Option<()> {
        let first = self.peek()?;
        let start = self.at;
        match first {
            b'{' | b'[' if depth == MAX_DEPTH => return None,
            b'{' => self.object(path, depth + 1)?,
            b'[' => self.array(path, depth + 1)?,
            b'"' => self.at = string_end(self.text, start)?,
            b'-' | b'0'..=b'9' => self.at = number_end(self.text, start)?,
            _ => {
                let words = [&b"null"[..], b"true", b"false"];
                self.at += words.iter().find(|word| self.text[start..].starts_with(word))?.len();
            }
        }
        match path {
            // An array in an array is not reported: the reported bytes stay linear in the size of the text.
            Some([]) if role == Found::Element && first == b'[' => {}
            Some([]) => (self.visit)(role, start..self.at),
            Some(_) if matches!(first, b'"' | b'-' | b'0'..=b'9') => (self.visit)(Found::Scalar, start..self.at),
            _ => {}
        }
        Some(())
    }

    fn object(&mut self, path: Option<&[String]>, depth: usize) -> Option<()> {
        self.at += 1;
        if self.skip(b'}') {
            return Some(());
        }
        loop {
            (self.peek()? == b'"').then_some(())?;
            let start = self.at;
            self.at = string_end(self.text, start)?;
            let rest = match path {
                Some([name, rest @ ..]) if *unquote(&self.text[start..self.at]) == *name.as_bytes() => Some(rest),
                _ => None,
            };
            self.skip(b':').then_some(())?;
            self.value(rest, Found::Value, depth)?;
            if !self.skip(b',') {
                return self.skip(b'}').then_some(());
            }
        }
    }

    fn array(&mut self, path: Option<&[String]>, depth: usize) -> Option<()> {
        self.at += 1;
        if self.skip(b']') {
            return Some(());
        }
        loop {
            self.value(path, Found::Element, depth)?;
            if !self.skip(b',') {
                return self.skip(b']').then_some(());
            }
        }
    }
}

/// The position behind the string whose opening quotation mark is at `start`.
fn string_end(text: &[u8], start: usize) -> Option<usize> {
    let mut at = start + 1;
    loop {
        let rest = text.get(at..)?;
        let near = rest.iter().take(SHORT_STRING_BYTES).position(|byte| matches!(byte, b'"' | b'\\'));
        at += near.or_else(|| memchr::memchr2(b'"', b'\\', rest))?;
        if text[at] == b'"' {
            return Some(at + 1);
        }
        at += 2;
    }
}

/// The position behind the number at `start`.
fn number_end(text: &[u8], start: usize) -> Option<usize> {
    let digits = |at: usize| {
        let count = text[at..].iter().take_while(|byte| byte.is_ascii_digit()).count();
        (count > 0).then_some(at + count)
    };
    let mut at = digits(start + usize::from(text[start] == b'-'))?;
    if text.get(at) == Some(&b'.') {
        at = digits(at + 1)?;
    }
    if matches!(text.get(at), Some(b'e' | b'E')) {
        at = digits(at + 1 + usize::from(matches!(text.get(at + 1), Some(b'+' | b'-'))))?;
    }
    Some(at)
}

/// The content of a string, with its escapes resolved. Any other value stays as it is.
pub(super) fn unquote(value: &[u8]) -> Cow<'_, [u8]> {
    match value {
        [b'"', content @ .., b'"'] if content.contains(&b'\\') => {
            serde_json::from_slice::<String>(value).map_or(Cow::Borrowed(content), |text| Cow::Owned(text.into_bytes()))
        }
        [b'"', content @ .., b'"'] => Cow::Borrowed(content),
        other => Cow::Borrowed(other),
    }
}

/// A JSON object or array with one member on each line. Only white space changes. `None` for any other text, and if
/// the result would be longer than `bytes_max`.
pub fn indent(text: &str, bytes_max: usize) -> Option<String> {
    let bytes = text.as_bytes();
    if !text.trim_start().starts_with(['{', '[']) || !find(bytes, &[], |_, _| {}) {
        return None;
    }
    let (mut out, mut at, mut depth, mut previous) = (String::new(), 0, 0, b' ');
    while let Some(&byte) = bytes.get(at) {
        let end = if byte == b'"' { string_end(bytes, at)? } else { at + 1 };
        if !byte.is_ascii_whitespace() {
            let (opened, closes) = (matches!(previous, b'{' | b'['), matches!(byte, b'}' | b']'));
            depth = depth + usize::from(opened) - usize::from(closes);
            if opened != closes || previous == b',' {
                out.push('\n');
                out.extend(std::iter::repeat_n("  ", depth));
            } else if previous == b':' {
                out.push(' ');
            }
            out.push_str(text.get(at..end)?);
            previous = byte;
        }
        if out.len() > bytes_max {
            return None;
        }
        at = end;
    }
    Some(out)
}

/// The kind of a piece of JSON text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Token {
    /// The name of a member.
    Name,
    String,
    /// A number, `true`, `false` or `null`.
    Literal,
    /// Also white space.
    Punctuation,
}

/// Splits a result of [`indent`]. The pieces together are the text.
pub fn tokens(mut text: &str) -> impl Iterator<Item = (Token, &str)> {
    let is_punctuation = |character: char| "{}[],: \n".contains(character);
    std::iter::from_fn(move || {
        let (token, end) = match text.chars().next()? {
            '"' => {
                let end = string_end(text.as_bytes(), 0);
                (if end.is_some_and(|end| text[end..].starts_with(':')) { Token::Name } else { Token::String }, end)
            }
            first if is_punctuation(first) => (Token::Punctuation, text.find(|next| !is_punctuation(next))),
            _ => (Token::Literal, text.find(is_punctuation)),
        };
        let piece;
        (piece, text) = text.split_at(end.unwrap_or(text.len()));
        Some((token, piece))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found<'a>(text: &'a str, path: &str) -> Option<Vec<&'a str>> {
        let path: Vec<String> = path.split('.').map(str::to_owned).collect();
        let mut values = Vec::new();
        let visit = |role, place: Range<usize>| values.extend((role != Found::Scalar).then(|| &text[place]));
        find(text.as_bytes(), &path, visit).then_some(values)
    }

    #[test]
    fn a_path_continues_in_arrays_and_in_repeated_members() {
        let text = r#" {"a": [{"b": 1}, {"c": {"b": 2}}, [{"b": "x\"}"}]], "\u0061": {"b": [3, [4]]}, "b": 5} "#;
        assert_eq!(found(text, "a.b").unwrap(), ["1", r#""x\"}""#, "3", "4", "[3, [4]]"]);
        assert_eq!(found(text, "b").unwrap(), ["5"]);
        assert!(found(text, "a.x").unwrap().is_empty());
    }

    #[test]
    fn text_that_is_not_json_is_reported() {
        let whole = r#"{"a":[1,-2.5e+3,true,null,"\\"],"b":{}}"#;
        assert!(found(whole, "a").is_some());
        for end in 0..whole.len() {
            assert_eq!(found(&whole[..end], "a"), None, "{}", &whole[..end]);
        }
        for wrong in ["{} {}", "{a:1}", "[1,]", r#"{"a":1,}"#, r#"{"a" 1}"#, "[1.]", "[-]", "[1e]", "nul", "[é]"] {
            assert_eq!(found(wrong, "a"), None, "{wrong}");
        }
        assert_eq!(found(&("[".repeat(100_000) + &"]".repeat(100_000)), "a"), None);
    }

    #[test]
    fn indenting_changes_only_white_space() {
        let text = r#"{"z":18446744073709551615,"a" : [1.0E2,{ },[]],"s":"é, {\":"}"#;
        let expected = "{\n  \"z\": 18446744073709551615,\n  \"a\": [\n    1.0E2,\n    {},\n    []\n  ],\n  \"s\": \"é, {\\\":\"\n}";
        assert_eq!(indent(text, 1000).as_deref(), Some(expected));
        assert_eq!(tokens(expected).map(|(_, piece)| piece).collect::<String>(), expected);
        let count = |kind| tokens(expected).filter(|(token, _)| *token == kind).count();
        assert_eq!([Token::Name, Token::String, Token::Literal].map(count), [3, 1, 2]);
        assert_eq!((indent(text, 20), indent("12", 1000), indent("{", 1000)), (None, None, None));
    }
}
