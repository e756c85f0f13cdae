// SPDX-License-Identifier: Apache-2.0
//! Finds values in JSON text (RFC 8259) and indents it, in one pass and without building a tree. Numbers and the order
//! of members stay as they are in the text.

use std::borrow::Cow;
use std::ops::Range;

use crate::json_scanner::JsonScanner;

/// Maximum nesting of objects and arrays, as in `serde_json`. Bounds the recursion; deeper text counts as not JSON.
const MAX_DEPTH: usize = 128;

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
    let Ok(text) = str::from_utf8(text) else { return false };
    let mut search = Search { scanner: JsonScanner::new(text), visit: &mut visit };
    search.value(Some(path), Found::Value, 0).is_some() && search.scanner.peek().is_none()
}

/// Enters all objects and arrays, even outside the path, so that [`MAX_DEPTH`] bounds the memory for any record.
struct Search<'a> {
    scanner: JsonScanner<'a>,
    visit: &'a mut dyn FnMut(Found, Range<usize>),
}

impl Search<'_> {
    /// Reads a value. `path` is the rest of the path, or `None` outside of it.
    fn value(&mut self, path: Option<&[String]>, role: Found, depth: usize) -> Option<()> {
        let first = self.scanner.peek()?;
        let start = self.scanner.position();
        match first {
            b'{' | b'[' if depth == MAX_DEPTH => return None,
            b'{' => self.object(path, depth + 1)?,
            b'[' => self.array(path, depth + 1)?,
            _ => self.scanner.value().map(drop).ok()?,
        }
        let place = start..self.scanner.position();
        match path {
            // An array in an array is not reported: the reported bytes stay linear in the size of the text.
            Some([]) if role == Found::Element && first == b'[' => {}
            Some([]) => (self.visit)(role, place),
            Some(_) if matches!(first, b'"' | b'-' | b'0'..=b'9') => (self.visit)(Found::Scalar, place),
            _ => {}
        }
        Some(())
    }

    fn object(&mut self, path: Option<&[String]>, depth: usize) -> Option<()> {
        let mut member = self.scanner.first_member().ok()?;
        while let Some(quoted) = member {
            let rest = match path {
                Some([name, rest @ ..]) if *unquote(quoted.as_bytes()) == *name.as_bytes() => Some(rest),
                _ => None,
            };
            self.value(rest, Found::Value, depth)?;
            member = self.scanner.next_member().ok()?;
        }
        Some(())
    }

    fn array(&mut self, path: Option<&[String]>, depth: usize) -> Option<()> {
        let mut has_element = self.scanner.first_element().ok()?;
        while has_element {
            self.value(path, Found::Element, depth)?;
            has_element = self.scanner.next_element().ok()?;
        }
        Some(())
    }
}

/// The position behind the string whose opening quotation mark is at `start`.
fn string_end(text: &str, start: usize) -> Option<usize> {
    JsonScanner::new(&text[start..]).value().ok().map(|string| start + string.len())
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
        let end = if byte == b'"' { string_end(text, at)? } else { at + 1 };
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
                let end = string_end(text, 0);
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
    use proptest::prelude::*;
    use proptest::sample::{Index, select};
    use serde::de::IgnoredAny;
    use serde_json::{Value, json};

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
    fn strings_and_numbers_follow_the_grammar_of_rfc_8259() {
        let is_json = |text: &[u8]| find(text, &[], |_, _| {});
        for wrong in [&b"[01]"[..], b"[-01]", br#"["\x"]"#, br#"["\u12"]"#, b"[\"\n\"]", b"[\"\xff\"]", b"{1:2}"] {
            assert!(!is_json(wrong), "{}", wrong.escape_ascii());
        }
        // The grammar limits neither the size of a number nor the code points that escapes name.
        for value in ["1e999", "-0.10", "123456789012345678901234567890", r#""\ud800""#] {
            assert_eq!(found(&format!(r#"{{"a": {value} }}"#), "a").unwrap(), [value]);
        }
        let nested = |depth| "[".repeat(depth) + &"]".repeat(depth);
        assert!(is_json(nested(MAX_DEPTH).as_bytes()) && !is_json(nested(MAX_DEPTH + 1).as_bytes()));
    }

    /// Small documents, with few names so that a path often leads somewhere.
    fn documents() -> impl Strategy<Value = Value> {
        let scalars = prop_oneof![
            select(vec![json!(null), json!(true), json!(false), json!(0), json!(-0.5), json!(1e30), json!(u64::MAX)]),
            "[a\"\\\\\n\u{1}é😀{,: ]{0,4}".prop_map(Value::from),
        ];
        scalars.prop_recursive(4, 24, 3, |inner| {
            prop_oneof![
                prop::collection::vec(inner.clone(), 0..4).prop_map(Value::from),
                prop::collection::vec(("[a\"]", inner), 0..4).prop_map(Value::from_iter),
            ]
        })
    }

    /// The reference for [`find`]: the values of a parsed tree that a path leads to.
    fn find_in_tree(value: &Value, path: &[String]) -> Vec<Value> {
        match (value, path) {
            (_, []) => vec![value.clone()],
            (Value::Array(elements), _) => elements.iter().flat_map(|element| find_in_tree(element, path)).collect(),
            (_, [name, rest @ ..]) => value.get(name).map_or_default(|member| find_in_tree(member, rest)),
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(2000))]

        #[test]
        fn an_edited_document_is_json_exactly_if_serde_json_accepts_it(
            document in documents(),
            edits in prop::collection::vec(
                (any::<Index>(), 0..2_usize, prop::option::of(select(&b"{}[],:\"\\01-+.eu \n\x0c\xff"[..]))),
                0..3,
            ),
        ) {
            let mut text = document.to_string().into_bytes();
            for (index, removed, inserted) in edits {
                let start = index.index(text.len() + 1);
                text.splice(start..text.len().min(start + removed), inserted);
            }
            let expected = str::from_utf8(&text).is_ok_and(|text| serde_json::from_str::<IgnoredAny>(text).is_ok());
            prop_assert_eq!(find(&text, &[], |_, _| {}), expected, "{}", text.escape_ascii());
        }

        #[test]
        fn paths_and_indentation_agree_with_serde_json(
            document in documents(),
            path in prop::collection::vec("[a\"]", 0..3),
        ) {
            let pretty = format!("{document:#}");
            for text in [&document.to_string(), &pretty] {
                let mut values: Vec<Value> = Vec::new();
                let is_json = find(text.as_bytes(), &path, |role, place| {
                    values.extend((role == Found::Value).then(|| text[place].parse::<Value>().unwrap()));
                });
                prop_assert!(is_json);
                prop_assert_eq!(values, find_in_tree(&text.parse().unwrap(), &path));
                prop_assert_eq!(indent(text, usize::MAX), pretty.starts_with(['{', '[']).then(|| pretty.clone()));
            }
        }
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
