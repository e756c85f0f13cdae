// SPDX-License-Identifier: Apache-2.0
//! Parses the value of `sasl.jaas.config`, which has the form `MODULE FLAG NAME="VALUE" ...;` (`JaasConfig` in Kafka).
//! Error messages never quote any part of the value.
use std::iter::Peekable;
use std::str::Chars;

use anyhow::{Context as _, Result};

use super::properties::Properties;

enum Token {
    /// A word, or a text in quotes.
    Text(String),
    Equals,
    Semicolon,
}

/// The options of the login module. Its class is ignored, since `sasl.mechanism` decides.
pub(super) fn options(text: &str) -> Result<Properties> {
    parse(text).context("sasl.jaas.config must have the form MODULE required NAME=\"VALUE\" ...; with the semicolon")
}

fn parse(text: &str) -> Option<Properties> {
    let tokens = tokens(text)?;
    let [Token::Text(_), Token::Text(flag), options @ .., Token::Semicolon] = tokens.as_slice() else { return None };
    if !["required", "requisite", "sufficient", "optional"].contains(&flag.to_ascii_lowercase().as_str()) {
        return None;
    }
    let option = |tokens: &[Token]| match tokens {
        [Token::Text(name), Token::Equals, Token::Text(value)] => Some((name.clone(), value.clone())),
        _ => None,
    };
    options.chunks(3).map(option).collect()
}

fn tokens(text: &str) -> Option<Vec<Token>> {
    let (mut tokens, mut characters) = (Vec::new(), text.chars().peekable());
    while let Some(character) = characters.next() {
        match character {
            '=' => tokens.push(Token::Equals),
            ';' => tokens.push(Token::Semicolon),
            '"' | '\'' => tokens.push(Token::Text(quoted(&mut characters, character)?)),
            '/' if characters.next_if_eq(&'*').is_some() => {
                while characters.next()? != '*' || characters.next_if_eq(&'/').is_none() {}
            }
            '/' => while characters.next_if(|next| *next != '\n').is_some() {},
            _ if character.is_whitespace() => {}
            _ => {
                let is_letter = |next: &char| !next.is_whitespace() && !"=;\"'".contains(*next);
                let rest = std::iter::from_fn(|| characters.next_if(is_letter));
                tokens.push(Token::Text(std::iter::once(character).chain(rest).collect()));
            }
        }
    }
    Some(tokens)
}

/// The text until the closing quote, with the escapes of `java.io.StreamTokenizer`.
fn quoted(characters: &mut Peekable<Chars<'_>>, quote: char) -> Option<String> {
    let mut text = String::new();
    loop {
        text.push(match characters.next()? {
            end if end == quote => return Some(text),
            '\\' => match characters.next()? {
                'a' => '\x07',
                'b' => '\x08',
                'f' => '\x0c',
                'n' => '\n',
                'r' => '\r',
                't' => '\t',
                'v' => '\x0b',
                first @ '0'..='7' => {
                    let more = std::iter::from_fn(|| characters.next_if(|next| next.is_digit(8)));
                    let digits: String =
                        std::iter::once(first).chain(more.take(if first < '4' { 2 } else { 1 })).collect();
                    char::from(u8::from_str_radix(&digits, 8).ok()?)
                }
                other => other,
            },
            other => other,
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_words_or_quoted() {
        let text =
            r#"a.b.Module REQUIRED /* x="1" */ username=alice password = "a\"b\\c; /\101" scope='x "y"'; // end"#;
        let options = options(text).unwrap();
        let all: Vec<_> = options.iter().collect();
        assert_eq!(all, [("password", "a\"b\\c; /A"), ("scope", "x \"y\""), ("username", "alice")]);
    }

    #[test]
    fn errors_have_no_part_of_the_value() {
        for wrong in [
            "m required password=\"hunter2\"",
            "m required password=\"hunter2;",
            "m password=\"hunter2\";",
            "m required password \"hunter2\";",
            "m required; m required password=hunter2;",
            "m required /* hunter2;",
        ] {
            let error = format!("{:#}", options(wrong).err().expect(wrong));
            assert!(error.contains("sasl.jaas.config") && !error.contains("hunter2"), "{error}");
        }
    }
}
