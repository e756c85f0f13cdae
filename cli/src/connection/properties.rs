// SPDX-License-Identifier: Apache-2.0
//! Reads and writes Java's properties files (`java.util.Properties.load`). Error messages never quote values, which may be
//! secret.
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;

use anyhow::{Context as _, Result};

/// What Java counts as white space in these files.
const BLANKS: [char; 3] = [' ', '\t', '\x0c'];

/// Settings by name. Has no `Debug`, since some are passwords.
#[derive(Default)]
pub(crate) struct Properties(BTreeMap<String, String>);

impl FromIterator<(String, String)> for Properties {
    /// The last of several values of a name counts.
    fn from_iter<T: IntoIterator<Item = (String, String)>>(settings: T) -> Self {
        Self(settings.into_iter().collect())
    }
}

impl Properties {
    /// Parses a file in UTF-8, or else in ISO 8859-1. Values are trimmed, as by Kafka's `ConfigDef`.
    pub(crate) fn parse(bytes: &[u8]) -> Result<Self> {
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

    /// Reads and parses a file.
    pub(crate) fn read(path: &Path) -> Result<Self> {
        Self::parse(&super::files::read(path)?).with_context(|| path.display().to_string())
    }

    /// The content of a file with these settings. It is ASCII, so that Kafka's tools read the same values.
    pub(crate) fn text(&self) -> String {
        self.iter().fold(String::new(), |text, (name, value)| {
            text + &escape(name, "\\=: #!") + "=" + &escape(value, "\\") + "\n"
        })
    }

    /// The value, unless it is missing or empty.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.get_even_empty(name).filter(|value| !value.is_empty())
    }

    pub(crate) fn get_even_empty(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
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

/// Puts a backslash before each of the `special` characters, and escapes all that are not printable ASCII.
fn escape(text: &str, special: &str) -> String {
    let mut escaped = String::new();
    for character in text.chars() {
        if special.contains(character) {
            escaped.extend(['\\', character]);
        } else if character == '\n' {
            escaped.push_str("\\n");
        } else if (' '..='~').contains(&character) {
            escaped.push(character);
        } else {
            for unit in character.encode_utf16(&mut [0; 2]) {
                let _ = write!(escaped, "\\u{unit:04x}");
            }
        }
    }
    escaped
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
    fn written_settings_are_read_back_unchanged() {
        let settings: Properties = [("#a b=:".to_owned(), "=x\\\ny=\r\t😀ä\\".to_owned())].into_iter().collect();
        assert!(settings.text().is_ascii());
        assert_eq!(parse(settings.text().as_bytes()), ["#a b=:|=x\\\ny=\r\t😀ä\\"]);
    }

    #[test]
    fn an_error_has_the_line_and_no_value() {
        let error = Properties::parse(b"a=1\nb=secret\\u12").err().unwrap().to_string();
        assert_eq!(error, "line 2: \\u needs four hexadecimal digits");
    }
}
