// SPDX-License-Identifier: Apache-2.0
//! The ids of all subjects, and the aliases that a topic's subjects may have, from the records of `_schemas`.
//! The fuzz target `schema_records` compares this replay with the registry's.
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, RandomState};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use odradek_model::Offset;
use odradek_records::{RecordPart, SchemaId};
use serde::Deserialize;

/// A version takes up to 270 bytes in half-full trees: 27 MB, and twice that while the index is rebuilt. An alias is
/// smaller, and counts as a version.
const MAX_VERSIONS: usize = 100_000;
/// In place of the hash of a context.
const DEFAULT_CONTEXT: u64 = 0;

/// The fields of a key or value in `_schemas` that a broker needs.
#[derive(Deserialize)]
struct Fields {
    keytype: Option<String>,
    subject: Option<String>,
    version: Option<i32>,
    id: Option<i32>,
    /// The GUID in base64.
    md5: Option<String>,
    deleted: Option<bool>,
    alias: Option<String>,
    /// The offset that a writer of Redpanda has expected.
    seq: Option<Offset>,
}

/// A record of `_schemas`.
pub struct SchemaRecord {
    offset: Offset,
    key: Fields,
    value: Option<Fields>,
}

impl SchemaRecord {
    /// `None` for a malformed record, which registries skip too.
    pub fn parse(offset: Offset, key: Option<&[u8]>, value: Option<&[u8]>) -> Option<Self> {
        Some(Self {
            offset,
            key: serde_json::from_slice(key?).ok()?,
            // As in the registry: a copy through a text file turns tombstones into empty values.
            value: value.filter(|value| !value.is_empty()).map(serde_json::from_slice).transpose().ok()?,
        })
    }
}

#[derive(Debug)]
struct Version {
    ids: [Option<SchemaId>; 2],
    is_soft_deleted: bool,
}

/// A subject is kept as hashes with a random key, so that the length of its name takes no memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Subject {
    context: u64,
    name: u64,
}

/// Answers whether a topic accepts a schema id.
#[derive(Debug, Default)]
pub struct SchemaIndex {
    hasher: RandomState,
    versions: BTreeMap<(Subject, i32), Version>,
    /// Name, id, context and version: several versions of a subject can have one id.
    ids: BTreeSet<(u64, SchemaId, u64, i32)>,
    /// The targets of the aliases in the default context, by name.
    aliases: BTreeMap<u64, Subject>,
    has_dropped_versions: bool,
    /// The highest `seq` so far.
    redpanda_sequence: Option<Offset>,
}

impl SchemaIndex {
    /// Whether the schema is a version, even a soft-deleted one, of the topic's subject or of the target of its alias. As
    /// in the registry, a target without a context also stands for the subjects of that name in other contexts.
    pub fn contains(&self, topic: &str, part: RecordPart, id: SchemaId) -> bool {
        let has_id = |name: u64, first_context: u64, last_context: u64| {
            self.ids.range((name, id, first_context, i32::MIN)..=(name, id, last_context, i32::MAX)).next().is_some()
        };
        let own = self.hasher.hash_one((topic, part.name()));
        let Some(&Subject { context, name }) = self.aliases.get(&own) else { return has_id(own, 0, u64::MAX) };
        has_id(name, context, if context == DEFAULT_CONTEXT { u64::MAX } else { context })
            || has_id(own, DEFAULT_CONTEXT, DEFAULT_CONTEXT)
    }

    pub(super) fn version_count(&self) -> usize {
        self.versions.len() + self.aliases.len()
    }

    /// Fails if an unknown id may be registered nevertheless.
    pub(crate) fn check_complete(&self) -> Result<(), String> {
        if self.has_dropped_versions { Err(format!("_schemas has more than {MAX_VERSIONS} versions")) } else { Ok(()) }
    }

    /// Records must come in the order of the log.
    pub fn apply(&mut self, SchemaRecord { offset, key, value }: SchemaRecord) {
        if key.seq.is_some() && value.is_some() {
            // Of two writers of Redpanda that expect the same offset, the second one has written a void record.
            if key.seq != Some(offset) && key.seq <= self.redpanda_sequence {
                return;
            }
            self.redpanda_sequence = self.redpanda_sequence.max(key.seq);
        }
        let (subject, is_context) = self.parse_subject(key.subject.as_deref().unwrap_or_default());
        match (key.keytype.as_deref(), key.version, value) {
            (Some("SCHEMA"), Some(version), None) => self.remove(subject, version),
            (Some("SCHEMA"), Some(version), Some(value)) if value.id.is_some() => {
                self.remove(subject, version);
                self.insert(subject, version, value);
            }
            (Some("DELETE_SUBJECT"), _, Some(Fields { version: Some(last), .. })) => {
                for (_, version) in self.versions.range_mut((subject, i32::MIN)..=(subject, last)) {
                    version.is_soft_deleted = true;
                }
            }
            // Precedes an import, which may give the ids of soft-deleted versions to other schemas.
            (Some("CLEAR_SUBJECT"), _, Some(_)) => {
                let names = if is_context { [0, u64::MAX] } else { [subject.name; 2] };
                let [first, last] = names.map(|name| Subject { name, ..subject });
                let all = self.versions.range((first, i32::MIN)..=(last, i32::MAX));
                let cleared: Vec<_> = all.filter(|(_, version)| version.is_soft_deleted).map(|(key, _)| *key).collect();
                for (subject, version) in cleared {
                    self.remove(subject, version);
                }
            }
            (Some("CONFIG"), _, value) if subject.context == DEFAULT_CONTEXT => {
                self.set_alias(subject.name, value.and_then(|value| value.alias));
            }
            _ => {}
        }
    }

    /// Parses `NAME` or `:.CONTEXT:NAME`. Also returns whether the name is empty, which stands for the whole context.
    fn parse_subject(&self, text: &str) -> (Subject, bool) {
        let (context, name) =
            text.strip_prefix(":.").map_or(("", text), |rest| rest.split_once(':').unwrap_or((rest, "")));
        let subject = Subject {
            context: if context.is_empty() { DEFAULT_CONTEXT } else { self.hasher.hash_one(context) },
            // In two parts, so that a Produce request need not build the name.
            name: name.rsplit_once('-').map_or_else(|| self.hasher.hash_one(name), |parts| self.hasher.hash_one(parts)),
        };
        (subject, name.is_empty())
    }

    fn set_alias(&mut self, name: u64, target: Option<String>) {
        self.aliases.remove(&name);
        let Some(target) = target.filter(|target| !target.is_empty()) else { return };
        if self.version_count() >= MAX_VERSIONS {
            self.has_dropped_versions = true;
            return;
        }
        let (target, _) = self.parse_subject(&target);
        self.aliases.insert(name, target);
    }

    fn insert(&mut self, subject: Subject, version: i32, value: Fields) {
        if self.version_count() >= MAX_VERSIONS {
            self.has_dropped_versions = true;
            return;
        }
        let guid = value.md5.and_then(|md5| BASE64_STANDARD.decode(md5).ok()?.try_into().ok());
        let ids = [value.id.map(SchemaId::Number), guid.map(SchemaId::Guid)];
        self.ids.extend(ids.into_iter().flatten().map(|id| (subject.name, id, subject.context, version)));
        self.versions.insert((subject, version), Version { ids, is_soft_deleted: value.deleted == Some(true) });
    }

    fn remove(&mut self, subject: Subject, version: i32) {
        for id in self.versions.remove(&(subject, version)).into_iter().flat_map(|removed| removed.ids).flatten() {
            self.ids.remove(&(subject.name, id, subject.context, version));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn apply(index: &mut SchemaIndex, keytype: &str, version: usize, value: Option<&str>) {
        let key = format!(r#"{{"keytype":"{keytype}","subject":"a-b-value","version":{version},"magic":1}}"#);
        index.apply(SchemaRecord::parse(0, Some(key.as_bytes()), value.map(str::as_bytes)).unwrap());
    }

    fn has(index: &SchemaIndex, id: i32) -> bool {
        index.contains("a-b", RecordPart::Value, SchemaId::Number(id))
    }

    #[test]
    fn an_id_is_valid_until_its_last_version_is_gone() {
        let mut index = SchemaIndex::default();
        for (version, value) in [(1, r#"{"id":7}"#), (2, r#"{"id":7}"#), (3, r#"{"id":8}"#)] {
            apply(&mut index, "SCHEMA", version, Some(value));
        }
        apply(&mut index, "SCHEMA", 1, None);
        apply(&mut index, "DELETE_SUBJECT", 0, Some(r#"{"version":2}"#));
        assert!(has(&index, 7));
        apply(&mut index, "CLEAR_SUBJECT", 0, Some("{}"));
        assert!(!has(&index, 7) && has(&index, 8));
        apply(&mut index, "SCHEMA", 3, Some(""));
        assert!(!has(&index, 8));
    }

    #[test]
    fn a_topic_accepts_the_ids_that_its_readers_find_through_contexts_and_aliases() {
        let mut index = SchemaIndex::default();
        for (subject, id) in ["a-b-value", ":.east:a-b-value", "shop", ":.east:shop"].into_iter().zip(1..) {
            let key = format!(r#"{{"keytype":"SCHEMA","subject":"{subject}","version":1}}"#);
            let value = format!(r#"{{"id":{id}}}"#);
            index.apply(SchemaRecord::parse(0, Some(key.as_bytes()), Some(value.as_bytes())).unwrap());
        }
        for (config, expected) in [
            (Some(r#"{"alias":":.east:shop"}"#), [true, false, false, true]),
            (Some(r#"{"alias":""}"#), [true, true, false, false]),
            (Some(r#"{"alias":"shop"}"#), [true, false, true, true]),
            (None, [true, true, false, false]),
        ] {
            apply(&mut index, "CONFIG", 0, config);
            assert_eq!([1, 2, 3, 4].map(|id| has(&index, id)), expected, "{config:?}");
        }
    }

    #[test]
    fn a_full_index_keeps_its_ids_and_reports_the_loss() {
        let mut index = SchemaIndex::default();
        (0..MAX_VERSIONS).for_each(|version| apply(&mut index, "SCHEMA", version, Some(r#"{"id":1}"#)));
        assert_eq!(index.check_complete(), Ok(()));
        apply(&mut index, "SCHEMA", MAX_VERSIONS, Some(r#"{"id":2}"#));
        assert!(has(&index, 1) && !has(&index, 2) && index.check_complete().is_err());
    }
}
