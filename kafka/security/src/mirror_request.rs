// SPDX-License-Identifier: Apache-2.0
//! A change of a mirror as the entries of an IncrementalAlterConfigs request (docs/protocol/mirrors.md). The resource has the
//! type `Mirror` and the mirror's name, and each entry has the operation `Set`.
//!
//! The entry `action` says what to do. A list is sent as one entry for each item, because a string of the protocol is too short
//! for a long list. The module is part of this crate since a request can contain credentials.

use std::collections::BTreeMap;

use odradek_model::{MirrorId, MirrorSource, MirrorSpec, NamePatterns, SourceAuthentication, TopicName};
use thiserror::Error;

use crate::source_credentials::SourceCredentials;

const ACTION: &str = "action";
const EXPECTED_ID: &str = "id";
const BOOTSTRAP: &str = "source.bootstrap";
const TLS: &str = "source.tls";
const AUTHENTICATION: &str = "source.authentication";
const TOPICS_INCLUDE: &str = "topics.include";
const TOPICS_EXCLUDE: &str = "topics.exclude";
const GROUPS_INCLUDE: &str = "groups.include";
const GROUPS_EXCLUDE: &str = "groups.exclude";
const REUSE: &str = "reuse";
const BYTES_PER_SECOND: &str = "bytes.per.second";
const PAUSED: &str = "paused";
const TOPIC: &str = "topic";
const FORCE: &str = "force";
/// Whether an update replaces the stored credentials, even if the request contains none.
const REPLACE_CREDENTIALS: &str = "replace.credentials";
/// In the order of the fields of [`SourceCredentials`].
const CREDENTIALS: [&str; 5] =
    ["credentials.username", "credentials.password", "credentials.ca", "credentials.certificate", "credentials.key"];

/// A change of one mirror.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MirrorRequest {
    /// If it is given, the change fails unless the mirror has this id.
    pub expected_id: Option<MirrorId>,
    pub action: MirrorAction,
}

/// What to do with a mirror. An empty list of topics stands for all of its read-only topics.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum MirrorAction {
    /// Creates the mirror. With `validate_only`, the response describes what it would copy.
    Create { spec: MirrorSpec, credentials: SourceCredentials },
    /// Replaces all settings. `None` keeps the stored credentials, which is possible only for the same source.
    Update { spec: MirrorSpec, credentials: Option<SourceCredentials> },
    /// Pauses or resumes the copying.
    SetPaused(bool),
    /// Deletes the mirror. Its topics stay read-only.
    Delete,
    /// Makes the topics writable once they are complete.
    Promote { topics: Vec<String> },
    /// Returns topics that are being promoted to mirroring.
    CancelPromotion { topics: Vec<String> },
    /// Makes the topics writable at once. Compacted topics in their first copy need `is_forced`.
    Failover { topics: Vec<String>, is_forced: bool },
}

/// Why entries are not a valid change. The text contains no credential.
#[derive(Debug, Error, PartialEq, Eq, Clone)]
#[error("{0}")]
pub struct InvalidMirrorRequest(String);

fn invalid(reason: impl std::fmt::Display) -> InvalidMirrorRequest {
    InvalidMirrorRequest(reason.to_string())
}

impl MirrorAction {
    /// The value of the entry `action`.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Create { .. } => "create",
            Self::Update { .. } => "update",
            Self::SetPaused(true) => "pause",
            Self::SetPaused(false) => "resume",
            Self::Delete => "delete",
            Self::Promote { .. } => "promote",
            Self::CancelPromotion { .. } => "cancel-promotion",
            Self::Failover { .. } => "failover",
        }
    }

    /// Checks everything that does not depend on the state of the cluster.
    ///
    /// # Errors
    /// Names the first invalid setting, credential or topic.
    pub fn validate(&self) -> Result<(), InvalidMirrorRequest> {
        match self {
            Self::Create { spec, credentials } | Self::Update { spec, credentials: Some(credentials) } => {
                spec.validate().map_err(invalid)?;
                credentials.check(&spec.source).map_err(invalid)
            }
            Self::Update { spec, credentials: None } => spec.validate().map_err(invalid),
            Self::SetPaused(_) | Self::Delete => Ok(()),
            Self::Promote { topics } | Self::CancelPromotion { topics } | Self::Failover { topics, .. } => {
                topics.iter().try_for_each(|topic| TopicName::new(topic).map(drop).map_err(invalid))
            }
        }
    }
}

impl MirrorRequest {
    /// The names and values of the request's entries, including the credentials.
    pub fn entries(&self) -> Vec<(&'static str, String)> {
        let mut entries = self.public_entries();
        if let MirrorAction::Create { credentials, .. } | MirrorAction::Update { credentials: Some(credentials), .. } =
            &self.action
        {
            let values = CREDENTIALS.into_iter().zip(credentials.values());
            entries.extend(values.filter_map(|(name, value)| Some((name, value?.to_owned()))));
        }
        entries
    }

    /// The entries without the credentials, as they may be logged.
    pub fn public_entries(&self) -> Vec<(&'static str, String)> {
        let mut entries = vec![(ACTION, self.action.name().to_owned())];
        entries.extend(self.expected_id.map(|id| (EXPECTED_ID, id.to_string())));
        match &self.action {
            MirrorAction::Create { spec, .. } => add_spec(&mut entries, spec),
            MirrorAction::Update { spec, credentials } => {
                add_flag(&mut entries, REPLACE_CREDENTIALS, credentials.is_some());
                add_spec(&mut entries, spec);
            }
            MirrorAction::SetPaused(_) | MirrorAction::Delete => {}
            MirrorAction::Promote { topics } | MirrorAction::CancelPromotion { topics } => {
                add_list(&mut entries, TOPIC, topics);
            }
            MirrorAction::Failover { topics, is_forced } => {
                add_flag(&mut entries, FORCE, *is_forced);
                add_list(&mut entries, TOPIC, topics);
            }
        }
        entries
    }

    /// The reverse of [`Self::entries`]. The result has passed [`MirrorAction::validate`].
    ///
    /// # Errors
    /// Fails if an entry is missing, repeated, malformed, or does not belong to the action.
    pub fn from_entries<'a>(
        entries: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Result<Self, InvalidMirrorRequest> {
        let mut unread = Unread::default();
        for (name, value) in entries {
            unread.0.entry(name).or_default().push(value);
        }
        let expected_id = unread.parse(EXPECTED_ID, "the id of a mirror", |text| text.parse().ok())?;
        let action = match unread.text(ACTION)?.unwrap_or_default() {
            "create" if expected_id.is_some() => return Err(invalid("the brokers choose the id of a new mirror")),
            "create" => MirrorAction::Create { spec: unread.spec()?, credentials: unread.credentials()? },
            "update" => MirrorAction::Update {
                spec: unread.spec()?,
                credentials: unread.flag(REPLACE_CREDENTIALS)?.then(|| unread.credentials()).transpose()?,
            },
            "pause" => MirrorAction::SetPaused(true),
            "resume" => MirrorAction::SetPaused(false),
            "delete" => MirrorAction::Delete,
            "promote" => MirrorAction::Promote { topics: unread.list(TOPIC) },
            "cancel-promotion" => MirrorAction::CancelPromotion { topics: unread.list(TOPIC) },
            "failover" => MirrorAction::Failover { topics: unread.list(TOPIC), is_forced: unread.flag(FORCE)? },
            _ => {
                return Err(invalid(
                    "the entry action must be create, update, pause, resume, delete, promote, cancel-promotion or failover",
                ));
            }
        };
        // A misspelled `topic` must not turn the failover of one topic into the failover of all.
        if let Some(name) = unread.0.keys().next() {
            let name: String = name.chars().take(40).collect();
            return Err(invalid(format!("the action {} has no entry {name:?}", action.name())));
        }
        action.validate()?;
        Ok(Self { expected_id, action })
    }
}

fn add_flag(entries: &mut Vec<(&'static str, String)>, name: &'static str, is_set: bool) {
    entries.extend(is_set.then(|| (name, true.to_string())));
}

fn add_list(entries: &mut Vec<(&'static str, String)>, name: &'static str, items: &[String]) {
    entries.extend(items.iter().map(|item| (name, item.clone())));
}

fn add_spec(entries: &mut Vec<(&'static str, String)>, spec: &MirrorSpec) {
    let MirrorSpec { source, topics, groups, bytes_per_second, is_paused, reuse } = spec;
    add_list(entries, BOOTSTRAP, &source.bootstrap);
    add_flag(entries, TLS, source.tls);
    entries.push((AUTHENTICATION, source.authentication.name().to_owned()));
    entries.extend(bytes_per_second.map(|limit| (BYTES_PER_SECOND, limit.to_string())));
    add_flag(entries, PAUSED, *is_paused);
    add_list(entries, TOPICS_INCLUDE, &topics.include);
    add_list(entries, TOPICS_EXCLUDE, &topics.exclude);
    add_list(entries, GROUPS_INCLUDE, &groups.include);
    add_list(entries, GROUPS_EXCLUDE, &groups.exclude);
    add_list(entries, REUSE, reuse);
}

/// The values of the entries that have not been read yet, by name.
#[derive(Default)]
struct Unread<'a>(BTreeMap<&'a str, Vec<&'a str>>);

impl<'a> Unread<'a> {
    fn list(&mut self, name: &str) -> Vec<String> {
        self.0.remove(name).into_iter().flatten().map(str::to_owned).collect()
    }

    fn text(&mut self, name: &str) -> Result<Option<&'a str>, InvalidMirrorRequest> {
        match self.0.remove(name).as_deref() {
            None => Ok(None),
            Some([value]) => Ok(Some(value)),
            Some(_) => Err(invalid(format!("the entry {name} may appear only once"))),
        }
    }

    fn parse<T>(
        &mut self,
        name: &str,
        expected: &str,
        parse: impl Fn(&str) -> Option<T>,
    ) -> Result<Option<T>, InvalidMirrorRequest> {
        let parse = |text| parse(text).ok_or_else(|| invalid(format!("the entry {name} must be {expected}")));
        self.text(name)?.map(parse).transpose()
    }

    fn flag(&mut self, name: &str) -> Result<bool, InvalidMirrorRequest> {
        Ok(self.parse(name, "true or false", |text| text.parse().ok())?.unwrap_or(false))
    }

    fn spec(&mut self) -> Result<MirrorSpec, InvalidMirrorRequest> {
        let kinds = "none, plain, scram-sha-256, scram-sha-512 or tls";
        let authentication = self.parse(AUTHENTICATION, kinds, SourceAuthentication::from_name)?.unwrap_or_default();
        // Descriptions report the limit as a signed number.
        let limit = |text: &str| u64::try_from(text.parse::<i64>().ok()?).ok();
        Ok(MirrorSpec {
            source: MirrorSource { bootstrap: self.list(BOOTSTRAP), tls: self.flag(TLS)?, authentication },
            topics: NamePatterns { include: self.list(TOPICS_INCLUDE), exclude: self.list(TOPICS_EXCLUDE) },
            groups: NamePatterns { include: self.list(GROUPS_INCLUDE), exclude: self.list(GROUPS_EXCLUDE) },
            bytes_per_second: self.parse(BYTES_PER_SECOND, "a positive number", limit)?,
            is_paused: self.flag(PAUSED)?,
            reuse: self.list(REUSE),
        })
    }

    fn credentials(&mut self) -> Result<SourceCredentials, InvalidMirrorRequest> {
        let mut values = [const { None }; 5];
        for (value, name) in values.iter_mut().zip(CREDENTIALS) {
            *value = self.text(name)?.map(str::to_owned);
        }
        Ok(SourceCredentials::from_values(values))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_action_survives_its_encoding_and_the_public_entries_have_no_credential() {
        let list = |items: &[&str]| items.iter().map(ToString::to_string).collect::<Vec<_>>();
        let authentication = SourceAuthentication::ScramSha512;
        let spec = MirrorSpec {
            source: MirrorSource { bootstrap: list(&["b:1", "a:2"]), tls: true, authentication },
            topics: NamePatterns { include: list(&["shop.*", "orders"]), exclude: list(&["shop.tmp"]) },
            groups: NamePatterns { include: list(&["*"]), exclude: list(&["test *"]) },
            bytes_per_second: Some(5),
            is_paused: true,
            reuse: list(&["orders"]),
        };
        let credentials =
            SourceCredentials::from_values([Some("hunter1".into()), Some("hunter2".into()), None, None, None]);
        let id = Some("AAAAAAAAAAAAAAAAAAAABw".parse().unwrap());
        for (expected_id, action) in [
            (None, MirrorAction::Create { spec: spec.clone(), credentials: credentials.clone() }),
            (id, MirrorAction::Update { spec: spec.clone(), credentials: Some(credentials) }),
            (None, MirrorAction::Update { spec, credentials: None }),
            (None, MirrorAction::SetPaused(true)),
            (id, MirrorAction::SetPaused(false)),
            (id, MirrorAction::Delete),
            (None, MirrorAction::Promote { topics: Vec::new() }),
            (id, MirrorAction::CancelPromotion { topics: list(&["a", "b"]) }),
            (id, MirrorAction::Failover { topics: list(&["a"]), is_forced: true }),
        ] {
            let request = MirrorRequest { expected_id, action };
            let entries = request.entries();
            let decoded = MirrorRequest::from_entries(entries.iter().map(|(name, value)| (*name, value.as_str())));
            assert_eq!(decoded.as_ref(), Ok(&request));
            assert!(!format!("{request:?} {:?}", request.public_entries()).contains("hunter"));
        }
    }

    #[test]
    fn entries_that_do_not_belong_to_the_action_are_rejected() {
        let error = |entries: &[(&str, &str)]| MirrorRequest::from_entries(entries.iter().copied()).unwrap_err().0;
        assert!(error(&[]).contains("must be create"));
        assert!(error(&[(ACTION, "failover"), ("topics", "orders")]).contains(r#"no entry "topics""#));
        assert!(error(&[(ACTION, "pause"), (ACTION, "delete")]).contains("only once"));
        assert!(error(&[(ACTION, "failover"), (FORCE, "yes")]).contains("true or false"));
        assert!(error(&[(ACTION, "delete"), (EXPECTED_ID, "7")]).contains("the id of a mirror"));
        assert!(error(&[(ACTION, "update"), (CREDENTIALS[1], "hunter2")]).ends_with(r#""credentials.password""#));
        assert!(error(&[(ACTION, "create"), (TOPICS_INCLUDE, "*")]).contains("at least one address"));
    }
}
