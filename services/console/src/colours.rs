// SPDX-License-Identifier: Apache-2.0
//! Colours the syntax of records and schemas. The text stays exactly as it is, so copying it gives the original.
use maud::{Html, html};
use odradek_admin::records::{self, Token};

/// Larger texts have no colours: this size can already have 13,000 elements.
const MAX_BYTES: usize = 64 << 10;

/// The words of Protobuf that begin a declaration or modify a field.
const KEYWORDS: [&str; 18] = [
    "syntax",
    "edition",
    "package",
    "import",
    "option",
    "message",
    "enum",
    "service",
    "rpc",
    "returns",
    "oneof",
    "map",
    "repeated",
    "optional",
    "required",
    "reserved",
    "extend",
    "extensions",
];

/// The class of the piece with which a text begins, and the length of that piece. It is never empty.
type Piece = (Option<&'static str>, usize);

/// JSON that [`records::indent`] has written.
pub(crate) fn json(text: &str) -> Html {
    if text.len() > MAX_BYTES {
        return html! { (text) };
    }
    html! {
        @for (token, piece) in records::tokens(text) {
            @match token {
                Token::Name => span.json-name { (piece) },
                Token::String => span.json-string { (piece) },
                Token::Literal => span.json-literal { (piece) },
                Token::Punctuation => (piece),
            }
        }
    }
}

/// A schema in any format. Those in JSON must be indented.
pub(crate) fn schema(text: &str) -> Html {
    match text.trim_start().chars().next() {
        Some('{' | '[' | '"') => json(text),
        _ if text.len() > MAX_BYTES => html! { (text) },
        Some('<') => colour(text, xml_piece),
        _ => colour(text, protobuf_piece),
    }
}

fn colour(mut text: &str, first_piece: fn(&str) -> Piece) -> Html {
    let pieces = std::iter::from_fn(|| {
        let (class, length) = (!text.is_empty()).then(|| first_piece(text))?;
        let piece;
        (piece, text) = text.split_at(length);
        Some((class, piece))
    });
    let pieces: Vec<_> = pieces.collect();
    html! { @for (class, piece) in pieces { @if let Some(class) = class { span class=(class) { (piece) } } @else { (piece) } } }
}

fn protobuf_piece(text: &str) -> Piece {
    let word =
        text.find(|character: char| !character.is_ascii_alphanumeric() && character != '_').unwrap_or(text.len());
    match text.as_bytes() {
        [b'/', b'/', ..] => (Some("muted"), length_through(text, 2, "\n")),
        [b'/', b'*', ..] => (Some("muted"), length_through(text, 2, "*/")),
        [b'"', ..] => (Some("json-string"), length_through(text, 1, "\"")),
        [b'0'..=b'9', ..] => (Some("json-literal"), word),
        _ if word > 0 => (KEYWORDS.contains(&&text[..word]).then_some("json-name"), word),
        _ => (None, text.ceil_char_boundary(1)),
    }
}

fn xml_piece(text: &str) -> Piece {
    match text.as_bytes() {
        [b'<', b'!', b'-', b'-', ..] => (Some("muted"), length_through(text, 4, "-->")),
        [b'<', ..] => (Some("json-name"), text.find([' ', '\t', '\r', '\n', '>']).unwrap_or(text.len())),
        [b'>', ..] => (Some("json-name"), 1),
        [b'=', b'"', ..] => (Some("json-string"), length_through(text, 2, "\"")),
        _ => (None, text.ceil_char_boundary(1)),
    }
}

/// The length of `text` up to and including the first `end` after `start`, or else its whole length.
fn length_through(text: &str, start: usize, end: &str) -> usize {
    text[start..].find(end).map_or(text.len(), |found| start + found + end.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_format_has_colours() {
        for (text, expected) in [
            ("{\n  \"type\": 1\n}", r#"<span class="json-name">&quot;type&quot;</span>"#),
            (
                "message messages { int32 a = 1; }",
                r#"<span class="json-name">message</span> messages { int32 a = <span"#,
            ),
            ("// message\nenum", "<span class=\"muted\">// message\n</span><span class=\"json-name\">enum</span>"),
            ("<a b=\"c\">", r#"<span class="json-name">&lt;a</span> b<span class="json-string">=&quot;c&quot;</span>"#),
        ] {
            assert!(schema(text).into_string().contains(expected), "{}", schema(text).into_string());
        }
    }

    #[test]
    fn colours_change_no_character_of_an_incomplete_text() {
        for whole in ["/* é */ option ü = \"<b>\"; // 1é", "<!-- é --><é a=\"ü\">ö</é>", "{\"é\\\"\": [1é, \"<\"]}"]
        {
            for text in whole.char_indices().map(|(end, _)| &whole[..end]) {
                let coloured = schema(text).into_string();
                let plain: String = coloured.split('<').filter_map(|part| part.rsplit('>').next()).collect();
                assert_eq!(plain, html! { (text) }.into_string());
            }
        }
    }
}
