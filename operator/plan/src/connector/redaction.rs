// SPDX-License-Identifier: Apache-2.0
//! Turns the workers' messages into single lines and removes the values of Secrets from them, because plugins quote
//! their settings in exceptions.
//!
//! This only prevents accidental leaks. The author of a Connector can still make a plugin encode a value or send it
//! elsewhere.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering};

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube_core::ResourceExt;
use odradek_crds::Connect;

use crate::connect::build::own_secrets;

const HIDDEN: &str = "[hidden]";
const WITHHELD: &str = "(the message could quote a Secret; see the log of the worker)";
/// A shorter value is hidden only as a whole word: otherwise the gaps in known words would reveal it.
const MIN_EMBEDDED_BYTES: usize = 4;
/// Maximum number of different lines in all Secrets. A bundle of all public CAs has some 3,500.
const MAX_LINES: usize = 8192;
/// Maximum size of a message: four times what a condition shows. A longer one is not cut, which could split a value.
const MAX_MESSAGE_BYTES: usize = 8192;
/// Maximum number of bytes that one redactor searches, since a tenant chooses both the lines and the messages, and all
/// Connectors wait meanwhile. It is enough for 100 lines and 1,000 messages of 300 bytes. Further messages are withheld.
const MAX_SEARCHED_BYTES: usize = 32 << 20;

/// Hides the values of Secrets. The default does not know them, and withholds each message.
#[derive(Default)]
pub struct Redactor {
    /// The lines of all values, since a message can have a part of a value, or other line ends.
    lines: Option<BTreeSet<String>>,
    searched_bytes: AtomicUsize,
}

impl Redactor {
    /// For workers that have exactly these Secrets. In those of the operator, only passwords and keys are secret.
    pub fn new(connect: &Connect, secrets: &[Secret]) -> Self {
        Self::of_values(secrets.iter().flat_map(|secret| {
            let is_listed = !own_secrets(connect).contains(&secret.name_any());
            let is_secret = move |key: &str| is_listed || matches!(key.rsplit('.').next(), Some("password" | "key"));
            secret.data.iter().flatten().filter(move |(key, _)| is_secret(key)).map(|(_, value)| value)
        }))
    }

    /// Hides exactly these values.
    pub(crate) fn of_values<'a>(values: impl Iterator<Item = &'a ByteString>) -> Self {
        let mut lines = BTreeSet::new();
        // Kafka's `DirectoryConfigProvider` reads only UTF-8.
        let texts = values.filter_map(|value| str::from_utf8(&value.0).ok());
        for line in texts.flat_map(str::lines).map(str::trim).filter(|line| !line.is_empty()) {
            lines.insert(line.to_owned());
            if lines.len() > MAX_LINES {
                return Self::default();
            }
        }
        Self { lines: Some(lines), ..Self::default() }
    }

    /// Estimates the memory that the redactor occupies.
    pub fn size(&self) -> usize {
        self.lines.iter().flatten().map(|line| 3 * size_of::<String>() + line.len()).sum()
    }

    /// A message in one line.
    pub fn message(&self, text: &str) -> String {
        self.redact(text).unwrap_or_else(|| WITHHELD.to_owned())
    }

    /// The innermost exception of a Java stack trace that has a message, or else the outermost one.
    pub fn cause(&self, trace: &str) -> String {
        let mut causes = trace.lines().rev().filter_map(|line| line.strip_prefix("Caused by: "));
        let line = causes.find(|cause| cause.contains(": ")).or_else(|| trace.lines().next()).unwrap_or_default();
        let (class, message) = line.split_once(": ").unwrap_or((line, ""));
        // Without the package, which often has the name of the database's user, such as `debezium`.
        let class = class.rsplit('.').next().filter(|name| name.ends_with("Exception") || name.ends_with("Error"));
        match class.filter(|name| name.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '$')) {
            Some(class) if message.is_empty() => class.to_owned(),
            Some(class) => format!("{class}: {}", self.message(message)),
            None => self.message(line),
        }
    }

    /// `None` if the text has to be withheld.
    pub(crate) fn redact(&self, text: &str) -> Option<String> {
        let lines = self.lines.as_ref().filter(|_| text.len() <= MAX_MESSAGE_BYTES)?;
        let cost = lines.len() * (text.len() + 1);
        if self.searched_bytes.load(Ordering::Relaxed) + cost > MAX_SEARCHED_BYTES {
            return None;
        }
        self.searched_bytes.fetch_add(cost, Ordering::Relaxed);
        // A search also takes time for each byte of its pattern.
        let lines = lines.iter().filter(|line| line.len() <= text.len());
        // Marks first and replaces afterwards, since values can overlap.
        let mut is_hidden = vec![false; text.len()];
        for (start, found) in lines.flat_map(|line| text.match_indices(line.as_str())) {
            let end = start + found.len();
            let is_embedded =
                text[..start].ends_with(char::is_alphanumeric) || text[end..].starts_with(char::is_alphanumeric);
            if found.len() >= MIN_EMBEDDED_BYTES || !is_embedded {
                is_hidden[start..end].fill(true);
            }
        }
        let mut redacted = String::new();
        for (at, letter) in text.char_indices() {
            if !is_hidden[at] {
                redacted.push(if letter.is_control() { ' ' } else { letter });
            } else if !redacted.ends_with(HIDDEN) {
                redacted.push_str(HIDDEN);
            }
        }
        Some(redacted.split_whitespace().collect::<Vec<_>>().join(" "))
    }
}
