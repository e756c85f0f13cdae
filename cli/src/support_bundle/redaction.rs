// SPDX-License-Identifier: Apache-2.0
//! Removes secrets from free text, such as logs and error messages, for which there can be no allow-list. It finds
//! secrets by their form, and by their value if the command has seen that value elsewhere.
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::LazyLock;

use anyhow::{Result, anyhow};
use base64::prelude::{BASE64_STANDARD_NO_PAD, Engine as _};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use regex::{Captures, Regex, RegexBuilder};
use serde_json::Value;

/// Stands in place of everything that was removed.
pub(super) const REMOVED: &str = "[removed]";

/// The words with which the name of a secret ends, as in `ssl.key.password` and `AWS_SECRET_ACCESS_KEY`.
const SECRET_WORDS: &str = "password|passwd|passphrase|secret|token|credentials?|signature|authorization|cookie|\
                            jaas[._]config|user[._]info|(?:api|access|account|private|secret|keystore)[._-]?key(?:[._-]?id)?";
/// Shorter values are not searched for: they occur by chance, and the gaps would reveal them.
const MIN_SECRET_BYTES: usize = 6;
/// Total size of the values that are searched for, enough for a thousand passwords or twenty private keys. Further
/// values are still removed where they were found.
const MAX_SECRET_BYTES: usize = 64 << 10;
/// Memory of the search: six encodings of [`MAX_SECRET_BYTES`], with ample space for each byte's state.
const MAX_SEARCH_BYTES: usize = 256 << 20;
/// The characters that URLs escape (RFC 3986).
const ESCAPED_IN_URLS: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

static SECRET_NAME: LazyLock<Regex> = LazyLock::new(|| pattern(&format!("(?i)(?:{SECRET_WORDS})$")));

/// The forms of secrets. The first group of each pattern stays, and the rest of the match is removed.
static FORMS: LazyLock<Vec<Regex>> = LazyLock::new(|| {
    // The rest of a line, or of the JSON string that the text is in.
    const REST: &str = r#"(?:[^"\\\n]|\\.)"#;
    let name = format!(r#"(?i:{SECRET_WORDS}|pwd)\\*["']?"#);
    [
        // A private key, also with the escaped line ends of JSON.
        r"(-----BEGIN [A-Z ]*PRIVATE KEY-----)(?:[A-Za-z0-9+/= \t\r\n]|\\+[nr])+".to_owned(),
        // The options of a JAAS module can have any name, such as `user_alice`.
        r"(LoginModule +(?i:required|requisite|sufficient|optional) )[^\n]+".to_owned(),
        // The account and the query of a URL.
        r#"(://)[^ \t\n"<>]*@"#.to_owned(),
        r#"(://[^ \t\n"<>?;]*[?;])[^ \t\n"\\<>]+"#.to_owned(),
        // A JSON Web Token, the credentials of HTTP, and the id of an access key of AWS.
        r"()eyJ[A-Za-z0-9_-]{8,}\.[A-Za-z0-9_.-]*".to_owned(),
        r"((?:Bearer|Basic) )[A-Za-z0-9_.~+/=-]{16,}".to_owned(),
        r"()A[KS]IA[A-Z0-9]{16}".to_owned(),
        // A name with a value: in quotes, after `=`, after `:`, as an option, and in the XML of an object store.
        format!(r#"({name} *[=:] *\\*"){REST}+"#),
        format!(r"({name} *[=:] *')[^'\n]+"),
        format!(r#"({name} *= *)[^ "'\\\n]{REST}*"#),
        format!(r#"({name}: *)(?:(?i:bearer|basic) +)?[^ "'\\\n{{:][^ "\\\n]*"#),
        format!(r#"(--[a-z-]*(?:{SECRET_WORDS}) +)[^ "\\\n-][^ "\\\n]*"#),
        format!(r"(<[A-Za-z]*(?i:{SECRET_WORDS})[A-Za-z0-9-]*>)[^<\n]+"),
    ]
    .iter()
    .map(|text| pattern(text))
    .collect()
});

/// A line of a PEM file, or a key of similar length. Digests and paths match too, but lack upper case or digits.
static LONG_BASE64: LazyLock<Regex> = LazyLock::new(|| pattern("[A-Za-z0-9+/]{60,}"));

fn pattern(text: &str) -> Regex {
    Regex::new(text).expect("the pattern is valid")
}

/// Whether a setting, variable or option with this name holds a secret.
pub(super) fn is_secret_name(name: &str) -> bool {
    SECRET_NAME.is_match(name)
}

/// The values of the secrets that the command has come across. It has no `Debug`.
#[derive(Default)]
pub(super) struct KnownSecrets {
    values: BTreeSet<String>,
    bytes: usize,
}

impl KnownSecrets {
    /// Remembers the value if the name belongs to a secret.
    pub(super) fn learn(&mut self, name: &str, value: &str) {
        if !is_secret_name(name) {
            return;
        }
        for line in value.lines().map(str::trim).filter(|line| line.len() >= MIN_SECRET_BYTES) {
            if self.bytes + line.len() <= MAX_SECRET_BYTES && self.values.insert(line.to_owned()) {
                self.bytes += line.len();
            }
        }
    }
}

/// The ways in which programs write a value: as it is, in a URL, in JSON, and in base64.
fn encodings(value: &str) -> Vec<String> {
    let json = Value::from(value).to_string();
    let in_url = utf8_percent_encode(value, ESCAPED_IN_URLS).to_string();
    let mut all = vec![value.to_owned(), in_url, json[1..json.len() - 1].to_owned()];
    // Within a longer text, such as `user:password`, the value can begin at any of three bytes of a group. The
    // characters at its ends also depend on the neighbouring bytes.
    for shift in 0..3_usize {
        let encoded = BASE64_STANDARD_NO_PAD.encode([&[0; 2][..shift], value.as_bytes()].concat());
        all.push(encoded[(shift * 4).div_ceil(3)..(shift + value.len()) * 4 / 3].to_owned());
    }
    all
}

/// Removes the known secrets, and everything that has the form of a secret.
pub(super) struct Redactor {
    known: Option<Regex>,
}

impl Redactor {
    pub(super) fn new(secrets: &KnownSecrets) -> Result<Self> {
        let mut all: Vec<String> = secrets.values.iter().flat_map(|value| encodings(value)).collect();
        // One secret may begin with another one.
        all.sort_by_key(|text| Reverse(text.len()));
        let alternatives: Vec<String> = all.iter().map(|text| regex::escape(text)).collect();
        let build = || RegexBuilder::new(&alternatives.join("|")).size_limit(MAX_SEARCH_BYTES).build();
        // The library's error would quote the secrets.
        let known = (!all.is_empty()).then(build).transpose();
        Ok(Self {
            known: known.map_err(|_| anyhow!("cannot prepare the search for secrets, so no bundle was written"))?,
        })
    }

    pub(super) fn text(&self, text: &str) -> String {
        // The values come first: a form could remove a part of one, and the rest would no longer be found.
        let mut text = self.known.as_ref().map_or(text.into(), |known| known.replace_all(text, REMOVED)).into_owned();
        for form in FORMS.iter() {
            if form.is_match(&text) {
                let replace = |found: &Captures<'_>| {
                    let end = if found[0].ends_with('@') { "@" } else { "" };
                    format!("{}{REMOVED}{end}", &found[1])
                };
                text = form.replace_all(&text, replace).into_owned();
            }
        }
        let replace = |found: &Captures<'_>| {
            let kinds = [char::is_ascii_uppercase, char::is_ascii_lowercase, char::is_ascii_digit];
            let is_random = kinds.iter().all(|is_kind| found[0].chars().any(|character| is_kind(&character)));
            if is_random { REMOVED.to_owned() } else { found[0].to_owned() }
        };
        LONG_BASE64.replace_all(&text, replace).into_owned()
    }

    /// Redacts all strings and keys.
    pub(super) fn json(&self, value: Value) -> Value {
        match value {
            Value::String(text) => self.text(&text).into(),
            Value::Array(items) => items.into_iter().map(|item| self.json(item)).collect(),
            Value::Object(fields) => {
                Value::Object(fields.into_iter().map(|(key, field)| (self.text(&key), self.json(field))).collect())
            }
            Value::Null | Value::Bool(_) | Value::Number(_) => value,
        }
    }
}

#[cfg(test)]
mod tests {
    use base64::prelude::BASE64_STANDARD;

    use super::*;

    #[test]
    fn secrets_are_found_by_their_form_in_plain_text_and_in_json() {
        let redactor = Redactor::new(&KnownSecrets::default()).unwrap();
        for text in [
            "-----BEGIN EC PRIVATE KEY-----\nAAAA\nhunter2\n-----END EC PRIVATE KEY-----",
            "a.PlainLoginModule required user_alice=\"hunter2\";",
            "cannot reach https://alice:a/b@hunter2@proxy:3128",
            "GET https://store/object?sv=1&sig=hunter2",
            "jdbc:sqlserver://db;user=a;pass=hunter2",
            "refused eyJhbGciOiJub25lIn0.hunter2.hunter2",
            "sent Bearer hunter2hunter2hunter2",
            "Authorization: Basic hunter2",
            "x-amz-security-token:hunter2",
            "{\"client_secret\": \"a \\\" hunter2\"}",
            "password = \"a hunter2\"",
            "clientSecret='a hunter2'",
            "ssl.key.password=a hunter2",
            "AWS_SECRET_ACCESS_KEY=hunter2",
            "Server=db;Pwd=hunter2;",
            "sidecar --api-key hunter2",
            "<AWSAccessKeyId>hunter2</AWSAccessKeyId>",
            "MIGHAgEAMBMGByqGSM49AgEGCCqGSM49AwEHBG0wawIBAQQg0000000hunter2AA",
        ] {
            for text in [text.to_owned(), serde_json::json!({"error": text}).to_string()] {
                let redacted = redactor.text(&text);
                assert!(!redacted.contains("hunter2") && redacted.contains(REMOVED), "{text} became {redacted}");
            }
        }
    }

    #[test]
    fn ordinary_lines_stay() {
        let redactor = Redactor::new(&KnownSecrets::default()).unwrap();
        for text in [
            r#"{"level":"WARN","message":"the token is refused","principal":"User:alice@example.com","broker":1}"#,
            "INFO odradek_operator::user::secret::write: Secret orders-app does not exist",
            r#"odradek_authentications_total{mechanism="OAUTHBEARER",reason="invalid_token"} 3"#,
            "image@sha256:6a1f0aaa98797b68273e74a96bf99bfdf427c01a02b1fb42a9edc3e8c337e321 from s3://backups/kafka",
        ] {
            assert_eq!(redactor.text(text), text);
        }
        assert_eq!(redactor.text("http://a:b@proxy/c?d"), "http://[removed]@proxy/c?[removed]");
    }

    #[test]
    fn a_known_secret_is_found_in_each_encoding() {
        let mut secrets = KnownSecrets::default();
        for (name, value) in [("database.password", "open \"sesame\""), ("topics", "orders"), ("token", "a")] {
            secrets.learn(name, value);
        }
        let redactor = Redactor::new(&secrets).unwrap();
        let text = r#"a topic orders: open "sesame", open%20%22sesame%22, open \"sesame\""#;
        assert_eq!(redactor.text(text), "a topic orders: [removed], [removed], [removed]");
        for user in ["a", "ab", "abc"] {
            let redacted = redactor.text(&BASE64_STANDARD.encode(format!("{user}:open \"sesame\"")));
            assert!(redacted.contains(REMOVED) && redacted.len() <= REMOVED.len() + 10, "{redacted}");
        }
    }
}
