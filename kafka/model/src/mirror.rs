// SPDX-License-Identifier: Apache-2.0
//! What an administrator specifies for a mirror, which copies topics and their groups' offsets from another cluster, the *source*
//! (docs/protocol/mirrors.md). The credentials are no part of it, since no response may contain them.

use std::fmt;
use std::str::FromStr;

use thiserror::Error;
use uuid::Uuid;

use crate::{Account, TopicId, TopicName};

/// The read-only topic setting that contains the source's cluster id, as long as the topic is mirrored.
pub const MIRROR_SOURCE_SETTING: &str = "mirror.source.cluster.id";

/// The most mirrors of one cluster. Each of them needs a connection from every broker to every broker of its source.
pub const MAX_MIRRORS: usize = 16;

/// The most entries of each list in a [`MirrorSpec`]. Every few seconds, each pattern is compared with each name at the source.
pub const MAX_MIRROR_NAMES: usize = 1_000;

/// The longest name of a mirror, which is also the longest label of Kubernetes.
const MAX_MIRROR_NAME_LENGTH: usize = 63;

/// The longest address or pattern: a host name has at most 253 characters, and a port adds six.
const MAX_ENTRY_LENGTH: usize = 259;

/// The id of a mirror. A mirror that is deleted and created again has a new id, so that an old command cannot end it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct MirrorId(pub Uuid);

impl fmt::Display for MirrorId {
    /// The same form as for a topic id.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        TopicId(self.0).fmt(f)
    }
}

impl FromStr for MirrorId {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        text.parse::<TopicId>().map(|id| Self(id.0))
    }
}

/// Selects names. In a pattern, `*` stands for any text, and each other character for itself.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct NamePatterns {
    /// A name has to match one of these patterns.
    pub include: Vec<String>,
    /// It must match none of these.
    pub exclude: Vec<String>,
}

impl NamePatterns {
    /// Whether a group is selected.
    pub fn matches(&self, name: &str) -> bool {
        let matches = |pattern: &String| matches_pattern(pattern, name);
        self.include.iter().any(matches) && !self.exclude.iter().any(matches)
    }

    /// Whether a topic is selected. Names that begin with two underscores belong to the brokers, and are never selected.
    /// `_schemas` is selected only by its exact name, since mirroring it makes the schema registry read-only.
    pub fn matches_topic(&self, name: &str) -> bool {
        let needs_exact_name = name == "_schemas";
        !name.starts_with("__")
            && self.matches(name)
            && (!needs_exact_name || self.include.iter().any(|pattern| pattern == name))
    }
}

/// Takes the leftmost occurrence of each part between two stars, so the work is linear.
fn matches_pattern(pattern: &str, name: &str) -> bool {
    let Some((prefix, rest)) = pattern.split_once('*') else { return pattern == name };
    let (middle, suffix) = rest.rsplit_once('*').unwrap_or(("", rest));
    let between = name.strip_prefix(prefix).and_then(|name| name.strip_suffix(suffix));
    let skip = |name: &'_ str, part: &str| name.find(part).map(|at| at + part.len());
    between.and_then(|name| middle.split('*').try_fold(name, |name, part| Some(&name[skip(name, part)?..]))).is_some()
}

/// How the brokers log in to the source.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum SourceAuthentication {
    /// No login.
    #[default]
    None,
    /// SASL PLAIN.
    Plain,
    /// SASL SCRAM-SHA-256.
    ScramSha256,
    /// SASL SCRAM-SHA-512.
    ScramSha512,
    /// A client certificate.
    Tls,
}

impl SourceAuthentication {
    /// All kinds.
    pub const ALL: [Self; 5] = [Self::None, Self::Plain, Self::ScramSha256, Self::ScramSha512, Self::Tls];

    /// The name in requests, records and resources.
    pub const fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Plain => "plain",
            Self::ScramSha256 => "scram-sha-256",
            Self::ScramSha512 => "scram-sha-512",
            Self::Tls => "tls",
        }
    }

    /// The reverse of [`Self::name`].
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name() == name)
    }
}

/// How to reach the source. Stored credentials are valid only for these values, so that they cannot be sent elsewhere.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct MirrorSource {
    /// Addresses of the source's brokers, as `HOST:PORT`.
    pub bootstrap: Vec<String>,
    /// Whether the connections use TLS.
    pub tls: bool,
    pub authentication: SourceAuthentication,
}

/// The settings of a mirror.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct MirrorSpec {
    pub source: MirrorSource,
    /// The topics to copy.
    pub topics: NamePatterns,
    /// The groups whose offsets are copied. No group is copied if `include` is empty.
    pub groups: NamePatterns,
    /// The limit for each broker of this cluster. `None` stands for no limit.
    pub bytes_per_second: Option<u64>,
    /// A paused mirror does not contact its source. Its topics stay read-only.
    pub is_paused: bool,
    /// Existing topics that the mirror may continue, if their last batches equal those of the source.
    pub reuse: Vec<String>,
}

/// Why a mirror's name or settings are rejected.
#[derive(Debug, Error, PartialEq, Eq, Clone)]
#[error("{0}")]
pub struct InvalidMirror(String);

impl MirrorSpec {
    /// Checks the settings without contacting the source.
    ///
    /// # Errors
    /// Names the first invalid value.
    pub fn validate(&self) -> Result<(), InvalidMirror> {
        let invalid = |reason: String| Err(InvalidMirror(reason));
        let lists = [
            ("bootstrap addresses", &self.source.bootstrap),
            ("included topics", &self.topics.include),
            ("excluded topics", &self.topics.exclude),
            ("included groups", &self.groups.include),
            ("excluded groups", &self.groups.exclude),
            ("reused topics", &self.reuse),
        ];
        for (what, list) in lists {
            if list.len() > MAX_MIRROR_NAMES {
                return invalid(format!("the list of {what} has more than {MAX_MIRROR_NAMES} entries; use patterns"));
            }
            let is_valid = |entry: &String| {
                (1..=MAX_ENTRY_LENGTH).contains(&entry.len()) && !entry.contains(|c: char| c == ',' || c.is_control())
            };
            if !list.iter().all(is_valid) {
                let rule = format!("1 to {MAX_ENTRY_LENGTH} bytes, without commas and control characters");
                return invalid(format!("each of the {what} must have {rule}"));
            }
        }
        if self.source.bootstrap.is_empty() {
            return invalid("the source needs at least one address".to_owned());
        }
        // The address is not quoted, because a mistaken one may contain a password.
        if let Some(position) = self.source.bootstrap.iter().position(|address| !is_address(address)) {
            return invalid(format!("address {} of the source must have the form HOST:PORT", position + 1));
        }
        if self.source.authentication == SourceAuthentication::Tls && !self.source.tls {
            return invalid("a client certificate needs TLS".to_owned());
        }
        if self.topics.include.is_empty() {
            return invalid("the mirror needs at least one topic or pattern".to_owned());
        }
        let mut patterns = self.topics.include.iter().chain(&self.topics.exclude);
        if let Some(pattern) = patterns.find(|pattern| TopicName::new(&pattern.replace('*', "x")).is_err()) {
            return invalid(format!("{pattern:?} can match no topic; the only wildcard is *"));
        }
        if let Some(name) = self.reuse.iter().find(|name| TopicName::new(name).is_err()) {
            return invalid(format!("the reused topic {name:?} must be a name, and no pattern"));
        }
        if self.bytes_per_second == Some(0) {
            return invalid("the limit must be at least one byte per second; pause the mirror to stop it".to_owned());
        }
        Ok(())
    }
}

fn is_address(address: &str) -> bool {
    let is_host = |host: &str| host.chars().all(|c| c.is_ascii_alphanumeric() || "-_.:[]".contains(c));
    let parts = address.rsplit_once(':');
    parts
        .is_some_and(|(host, port)| !host.is_empty() && is_host(host) && port.parse::<u16>().is_ok_and(|port| port > 0))
}

/// Checks the name of a mirror.
///
/// # Errors
/// Fails unless the name has 1 to 63 ASCII letters, digits, dots, underscores and hyphens.
pub fn check_mirror_name(name: &str) -> Result<(), InvalidMirror> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    if (1..=MAX_MIRROR_NAME_LENGTH).contains(&name.len()) && name.chars().all(is_allowed) {
        return Ok(());
    }
    let rule = format!("1 to {MAX_MIRROR_NAME_LENGTH} letters, digits, dots, underscores and hyphens");
    Err(InvalidMirror(format!("the name of a mirror must have {rule}")))
}

/// The account that pays for the topics and groups that a mirror creates (decision 33).
pub fn mirror_account(name: &str) -> Account {
    Account::user(&format!("mirror/{name}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn patterns(include: &[&str], exclude: &[&str]) -> NamePatterns {
        let owned = |names: &[&str]| names.iter().map(ToString::to_string).collect();
        NamePatterns { include: owned(include), exclude: owned(exclude) }
    }

    #[test]
    fn a_star_stands_for_any_text() {
        for (pattern, name) in [("*", ""), ("a*", "a"), ("*a", "ba"), ("a*b*c", "abbc"), ("a**b", "ab"), ("a.b", "a.b")]
        {
            assert!(matches_pattern(pattern, name), "{pattern} {name}");
        }
        for (pattern, name) in [("a*a", "a"), ("a*b*c", "ac"), ("a.b", "axb"), ("*b*a*", "ab"), ("a", "ab")] {
            assert!(!matches_pattern(pattern, name), "{pattern} {name}");
        }
    }

    #[test]
    fn patterns_select_no_internal_topic() {
        let all = patterns(&["*", "__consumer_offsets"], &["shop.tmp*"]);
        assert!(all.matches_topic("shop.orders") && all.matches_topic("_private"));
        assert!(!["shop.tmp1", "_schemas", "__consumer_offsets"].iter().any(|name| all.matches_topic(name)));
        assert!(patterns(&["_schemas"], &[]).matches_topic("_schemas"));
    }

    #[test]
    fn invalid_settings_are_named_without_the_address() {
        let source = MirrorSource { bootstrap: vec!["[::1]:9092".to_owned()], ..MirrorSource::default() };
        let valid = MirrorSpec { source, topics: patterns(&["shop.*"], &[]), ..MirrorSpec::default() };
        assert_eq!(valid.validate(), Ok(()));
        let error = |change: fn(&mut MirrorSpec)| {
            let mut spec = valid.clone();
            change(&mut spec);
            spec.validate().unwrap_err().to_string()
        };
        let with_password = error(|spec| spec.source.bootstrap = vec!["me:secret@kafka:9092".to_owned()]);
        assert!(with_password.contains("HOST:PORT") && !with_password.contains("secret"));
        assert!(error(|spec| spec.topics = patterns(&["shop.+"], &[])).contains("the only wildcard"));
        assert!(error(|spec| spec.reuse = vec!["a*".to_owned()]).contains("no pattern"));
        assert!(error(|spec| spec.source.authentication = SourceAuthentication::Tls).contains("needs TLS"));
    }
}
