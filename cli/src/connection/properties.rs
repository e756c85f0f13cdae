// SPDX-License-Identifier: Apache-2.0
//! Parses Java's properties files (`java.util.Properties.load`). Error messages never quote values, which may be
//! secret.
use std::collections::BTreeMap;

use anyhow::{Context as _, Result};

/// What Java counts as white space in these files.
const BLANKS: [char; 3] = [' ', '\t', '\x0c'];

/// Settings by name. Has no `Debug`, since some are passwords.
#[derive(Default)]
pub(super) struct Properties(BTreeMap<String, String>);

impl FromIterator<(String, String)> for Properties {
    /// The last of several values of a name counts.
    fn from_iter<T: IntoIterator<Item = (String, String)>>(settings: T) -> Self {
        Self(settings.into_iter().collect())
    }
}

impl Properties {
    /// Parses a file in UTF-8, or else in ISO 8859-1. Values are trimmed, as by Kafka's `ConfigDef`.
    pub(super) fn parse(bytes: &[u8]) -> Result<Self> {
        let latin = |_| bytes.iter().copied().map(char::from).collect();
        let text: String = String::from_utf8(bytes.to_vec()).unwrap_or_else(latin);
        let text = text.trim_start_matches('\u{feff}').replace("\r\n", "\n");
        let mut lines = text.split(['\n', '\r']).map(|line| line.trim_start_matches(BLANKS)).zip(1..);
        let mut settings = BTreeMap::new();
        while let Some((first, number)) = lines.next() {
            if first.is_empty() || first.starts_with(['#', '!']) {
                continue;
            }
            let mut line = first.to_owned();
            // An odd number of backslashes continues the line.
            while line.bytes().rev().take_while(|byte| *byte == b'\\').count() % 2 == 1 {
                line.pop();
                line.push_str(lines.next().map_or("", |(next, _)| next));
            }
            let (name, value) = split(&line);
            let decode =
                |text| unescape(text).with_context(|| format!("line {number}: \\u needs four hexadecimal digits"));
            settings.insert(decode(name)?, decode(value)?.trim_ascii().to_owned());
        }
        Ok(Self(settings))
    }

    /// The value, unless it is missing or empty.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.get_even_empty(name).filter(|value| !value.is_empty())
    }

    pub(super) fn get_even_empty(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }
}

/// Name and value, which `=`, `:` or white space separate.
fn split(line: &str) -> (&str, &str) {
    let mut is_escaped = false;
    let end = line.find(|character: char| {
        let ends_name = !is_escaped && (character == '=' || character == ':' || BLANKS.contains(&character));
        is_escaped = !is_escaped && character == '\\';
        ends_name
    });
    let (name, rest) = line.split_at(end.unwrap_or(line.len()));
    let rest = rest.trim_start_matches(BLANKS);
    (name, rest.strip_prefix(['=', ':']).unwrap_or(rest))
}

fn unescape(text: &str) -> Option<String> {
    // Escapes are UTF-16 code units.
    let mut units = Vec::new();
    let mut characters = text.chars();
    while let Some(mut character) = characters.next() {
        if character == '\\' {
            character = match characters.next() {
                Some('u') => {
                    let mut digit = || characters.next()?.to_digit(16);
                    units.push((digit()? << 12 | digit()? << 8 | digit()? << 4 | digit()?) as u16);
                    continue;
                }
                Some('n') => '\n',
                Some('r') => '\r',
                Some('t') => '\t',
                Some('f') => '\x0c',
                Some(other) => other,
                None => break,
            };
        }
        units.extend_from_slice(character.encode_utf16(&mut [0; 2]));
    }
    Some(String::from_utf16_lossy(&units))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(bytes: &[u8]) -> Vec<String> {
        Properties::parse(bytes).unwrap().iter().map(|(name, value)| format!("{name}|{value}")).collect()
    }

    #[test]
    fn files_have_the_syntax_of_java() {
        let text = "\u{feff}# comment \\\n  a = 1 \r\n! comment\nb:x=y\nc  3\nd\ne=one \\\n    two\\\n#three\n\
                    f=c:\\\\\ng\\ h\\==\\n\\u00e4\\ud83d\\ude00\\q\na=ä\rz=end\\";
        assert_eq!(
            parse(text.as_bytes()),
            ["a|ä", "b|x=y", "c|3", "d|", "e|one two#three", "f|c:\\", "g h=|ä😀q", "z|end"]
        );
        assert_eq!(parse(b"a=\xe4"), ["a|ä"]);
    }

    #[test]
    fn an_error_has_the_line_and_no_value() {
        let error = Properties::parse(b"a=1\nb=secret\\u12").err().unwrap().to_string();
        assert_eq!(error, "line 2: \\u needs four hexadecimal digits");
    }
}
