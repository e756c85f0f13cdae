// SPDX-License-Identifier: Apache-2.0
//! The parts of a record that filters and masks name: `key`, `value.customer.id`, `header.trace`.

/// A part of a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Field {
    /// The key, or with a path a member of the JSON in it.
    Key(Vec<String>),
    /// The value, or with a path a member of the JSON in it.
    Value(Vec<String>),
    /// The values of the headers with this name.
    Header(String),
}

/// Characters that begin an operator of a filter. Names with one of them need quotation marks.
pub(super) const OPERATOR_CHARACTERS: [char; 6] = [':', '=', '!', '<', '>', '~'];

impl Field {
    /// Parses the field at the start of `text`, and returns the rest. The error says what is wrong.
    pub(super) fn parse(text: &str) -> Result<(Self, &str), String> {
        let (root, mut rest) = split_name(text);
        let mut path = Vec::new();
        while let Some(after_dot) = rest.strip_prefix('.') {
            let name;
            (name, rest) = if after_dot.starts_with('"') {
                split_quoted(after_dot)?
            } else {
                let (name, rest) = split_name(after_dot);
                if name.is_empty() {
                    return Err("a name is missing after the dot".to_owned());
                }
                if name.contains(['[', '*']) {
                    return Err(format!(
                        "a path has no indexes or wildcards, it applies to each element of an array; if {name} is the \
                         name of a member, put it in quotation marks"
                    ));
                }
                (name.to_owned(), rest)
            };
            path.push(name);
        }
        let field = match root {
            "key" => Self::Key(path),
            "value" => Self::Value(path),
            "header" if path.is_empty() => return Err("the header needs a name, as in header.trace".to_owned()),
            "header" => Self::Header(path.join(".")),
            _ => return Err("a field is key, value, key.PATH, value.PATH or header.NAME".to_owned()),
        };
        Ok((field, rest))
    }
}

fn split_name(text: &str) -> (&str, &str) {
    let ends_name = |c: char| c.is_whitespace() || matches!(c, '.' | ',' | '"') || OPERATOR_CHARACTERS.contains(&c);
    text.split_at(text.find(ends_name).unwrap_or(text.len()))
}

/// The text between the quotation mark at the start of `text` and the closing one, and the rest. `\"` is a quotation
/// mark and `\\` a backslash. Other backslashes stay, for regular expressions.
pub(super) fn split_quoted(text: &str) -> Result<(String, &str), String> {
    let mut content = String::new();
    let mut characters = text.char_indices().skip(1).peekable();
    while let Some((at, character)) = characters.next() {
        match character {
            '"' => return Ok((content, &text[at + 1..])),
            '\\' => content.push(characters.next_if(|(_, next)| matches!(next, '"' | '\\')).map_or('\\', |(_, c)| c)),
            other => content.push(other),
        }
    }
    Err("the closing quotation mark is missing".to_owned())
}
