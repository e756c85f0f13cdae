// SPDX-License-Identifier: Apache-2.0
//! Implements `ssl.principal.mapping.rules`, which derives the user name from the distinguished name of a client
//! certificate (`SslPrincipalMapper`, KIP-371).

use odradek_pattern::{Alphabet, compile_java};
use regex::{Captures, Regex};
use thiserror::Error;

/// The first matching rule gives the user's name.
///
/// Rules are separated by commas: `RULE:pattern/replacement/`, optionally followed by `L` or `U` for lower or upper
/// case, or `DEFAULT` for the whole distinguished name. A pattern must match the whole distinguished name. `$1` in the
/// replacement is the first group of the pattern.
#[derive(Clone, Debug)]
pub struct PrincipalMapping {
    rules: Vec<Rule>,
}

/// Why the rules are refused.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum InvalidMapping {
    /// The text does not start with a rule.
    #[error("expected DEFAULT or RULE:pattern/replacement/[LU] at {0:?}")]
    Rule(String),
    /// The pattern is invalid. Look-around and back-references are not supported, since their time is not bounded.
    #[error("invalid pattern {0:?}")]
    Pattern(String),
    /// The replacement names a missing group, or ends with `\` or `$`.
    #[error("invalid replacement {0:?}")]
    Replacement(String),
}

#[derive(Clone, Debug)]
enum Rule {
    /// The whole distinguished name.
    Default,
    Replace {
        pattern: Regex,
        replacement: Vec<Part>,
        case: Case,
    },
}

/// A part of a replacement.
#[derive(Clone, PartialEq, Eq, Debug)]
enum Part {
    Literal(char),
    Group(usize),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Case {
    Unchanged,
    Lower,
    Upper,
}

impl PrincipalMapping {
    /// Parses the rules.
    ///
    /// # Errors
    /// Fails if a rule is neither `DEFAULT` nor a valid `RULE:pattern/replacement/`, or if the rules are not separated
    /// by commas.
    pub fn parse(rules: &str) -> Result<Self, InvalidMapping> {
        let mut parsed = Vec::new();
        let mut rest = rules.trim();
        while !rest.is_empty() {
            let invalid = || InvalidMapping::Rule(rest.to_owned());
            let after = if let Some(after) = rest.strip_prefix("DEFAULT") {
                parsed.push(Rule::Default);
                after
            } else if let Some(after) = rest.strip_prefix("RULE:") {
                let (pattern, after) = split_at_slash(after).ok_or_else(invalid)?;
                let (replacement, after) = split_at_slash(after).ok_or_else(invalid)?;
                let (case, after) = match after.as_bytes().first() {
                    Some(b'L') => (Case::Lower, &after[1..]),
                    Some(b'U') => (Case::Upper, &after[1..]),
                    _ => (Case::Unchanged, after),
                };
                parsed.push(Rule::replace(pattern, replacement, case)?);
                after
            } else {
                // An empty rule, which is ignored.
                rest
            };
            let after = after.trim_start();
            rest = match after.strip_prefix(',') {
                Some(after) => after.trim_start(),
                None if after.is_empty() => after,
                None => return Err(invalid()),
            };
        }
        Ok(Self { rules: parsed })
    }

    /// The user's name; `None` if no rule matches.
    pub fn user(&self, distinguished_name: &str) -> Option<String> {
        self.rules.iter().find_map(|rule| rule.apply(distinguished_name))
    }
}

/// The default of Kafka: the whole distinguished name.
impl Default for PrincipalMapping {
    fn default() -> Self {
        Self { rules: vec![Rule::Default] }
    }
}

/// Splits at the first slash without a backslash before it.
fn split_at_slash(text: &str) -> Option<(&str, &str)> {
    let mut characters = text.char_indices();
    while let Some((index, character)) = characters.next() {
        match character {
            '\\' => {
                characters.next();
            }
            '/' => return Some((&text[..index], &text[index + 1..])),
            _ => {}
        }
    }
    None
}

impl Rule {
    fn replace(pattern: &str, replacement: &str, case: Case) -> Result<Self, InvalidMapping> {
        // The pattern by itself must be valid too: `a)(b` is not.
        let compile_whole = |text: &str| Regex::new(text).and_then(|_| Regex::new(&format!(r"\A(?:{text})\z")));
        let whole = compile_java(pattern, Alphabet::Unicode, compile_whole);
        let pattern = whole.map_err(|_| InvalidMapping::Pattern(pattern.to_owned()))?;
        let parts = parse_replacement(replacement, pattern.captures_len() - 1);
        let replacement = parts.ok_or_else(|| InvalidMapping::Replacement(replacement.to_owned()))?;
        Ok(Self::Replace { pattern, replacement, case })
    }

    fn apply(&self, distinguished_name: &str) -> Option<String> {
        let Self::Replace { pattern, replacement, case } = self else {
            return Some(distinguished_name.to_owned());
        };
        let user = expand(replacement, &pattern.captures(distinguished_name)?);
        Some(match case {
            Case::Unchanged => user,
            Case::Lower => user.to_lowercase(),
            Case::Upper => user.to_uppercase(),
        })
    }
}

fn expand(replacement: &[Part], groups: &Captures<'_>) -> String {
    let mut user = String::new();
    for part in replacement {
        match part {
            Part::Literal(character) => user.push(*character),
            Part::Group(group) => user.push_str(groups.get(*group).map_or("", |group| group.as_str())),
        }
    }
    user
}

/// Parses a replacement like `Matcher.appendReplacement` in Java: as many digits as give an existing group. As in
/// Kafka, `$` and the number of a missing group are literal, unless the pattern has no groups.
fn parse_replacement(replacement: &str, groups: usize) -> Option<Vec<Part>> {
    let mut parts = Vec::new();
    let mut characters = replacement.chars().peekable();
    while let Some(character) = characters.next() {
        match character {
            '\\' => parts.push(Part::Literal(characters.next()?)),
            '$' => {
                let mut group = characters.peek()?.to_digit(10)? as usize;
                if group > groups {
                    if groups == 0 {
                        return None;
                    }
                    parts.push(Part::Literal('$'));
                    continue;
                }
                characters.next();
                while let Some(digit) = characters.peek().and_then(|next| next.to_digit(10)) {
                    let longer = group * 10 + digit as usize;
                    if longer > groups {
                        break;
                    }
                    group = longer;
                    characters.next();
                }
                parts.push(Part::Group(group));
            }
            other => parts.push(Part::Literal(other)),
        }
    }
    Some(parts)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn user(rules: &str, distinguished_name: &str) -> Option<String> {
        PrincipalMapping::parse(rules).expect("rules are valid").user(distinguished_name)
    }

    #[test]
    fn the_first_matching_rule_gives_the_name() {
        let rules = "RULE:^CN=(.*?),OU=apps,.*$/$1/L, RULE:^CN=(.*?),OU=(.*?),O=(.*?)$/$2.$1/L, \
                     RULE:^uid=(\\w+),.*$/$1/U, DEFAULT";
        for (name, expected) in [
            ("CN=Orders,OU=apps,O=Shop", "orders"),
            ("CN=Alice,OU=Billing,O=Shop", "billing.alice"),
            ("uid=bob,dc=shop", "BOB"),
            ("O=Shop,C=DE", "O=Shop,C=DE"),
        ] {
            assert_eq!(user(rules, name).as_deref(), Some(expected));
        }
        assert_eq!(user(r"RULE:\QCN=\E([\w-.]+),O=\p{Alnum}+/$1/", "CN=a-b.c,O=Shop").as_deref(), Some("a-b.c"));
        // A name with an escaped comma.
        let rules = r"RULE:^CN=((\\, *|\w)+)(,.*|$)/$1/,DEFAULT";
        assert_eq!(user(rules, r"CN=Moser\, Eva,O=Shop").as_deref(), Some(r"Moser\, Eva"));
    }

    #[test]
    fn a_pattern_must_match_the_whole_name() {
        assert_eq!(user("RULE:CN=(a)/$1/", "CN=ab"), None);
        assert_eq!(user("RULE:CN=a|CN=b/x/", "CN=b").as_deref(), Some("x"));
        assert_eq!(user("", "CN=a"), None);
        assert_eq!(PrincipalMapping::default().user("CN=a").as_deref(), Some("CN=a"));
    }

    #[test]
    fn replacements_are_those_of_java() {
        assert_eq!(user("RULE:CN=(.)(.)/$2$12$3$0/", "CN=xy").as_deref(), Some("yx2$3CN=xy"));
        assert_eq!(user(r"RULE:CN=(.)(b)?/\$1\/$1-$2/", "CN=a").as_deref(), Some("$1/a-"));
        for invalid in ["RULE:a/$1/", "RULE:(a)/$/", "RULE:(a)/$x/", "RULE:(/a/", "RULE:a)(b/x/", r"RULE:(?=a)a/x/"] {
            assert!(PrincipalMapping::parse(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn invalid_rules_are_refused_and_empty_ones_ignored() {
        for invalid in [
            "default",
            "DEFAULTS",
            "DEFAULT/L",
            "RULE:CN=(.*?),OU=apps.*/$1",
            "rule:^CN=(.*?),OU=apps.*$/$1/",
            "RULE:^CN=(.*?),OU=apps.*$/$1/L/U",
            "RULE:^CN=(.*?),OU=apps.*$/L",
            "RULE:^CN=(.*?),OU=apps.*$/LU",
        ] {
            assert!(matches!(PrincipalMapping::parse(invalid), Err(InvalidMapping::Rule(_))), "{invalid}");
        }
        for (rules, count) in [(" , ,", 0), (",DEFAULT,,", 1), ("RULE:CN=(.*)/$1/, DEFAULT", 2)] {
            assert_eq!(PrincipalMapping::parse(rules).map(|mapping| mapping.rules.len()), Ok(count), "{rules}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn arbitrary_rules_and_names_do_not_panic(rules in r"(RULE:|DEFAULT|[A-Z$\\/,.*()\[\]0-9LU ]|\PC){0,40}", name in r"\PC{0,40}") {
            if let Ok(mapping) = PrincipalMapping::parse(&rules) {
                mapping.user(&name);
            }
        }
    }
}
