// SPDX-License-Identifier: Apache-2.0
//! The ids of the subjects `TOPIC-key` and `TOPIC-value`, from the records of `_schemas`. The fuzz target
//! `schema_records` compares this replay with the registry's.
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, RandomState};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use odradek_model::Offset;
use odradek_records::{RecordPart, SchemaId};
use serde::Deserialize;

/// A version takes up to 220 bytes in half-full trees: 22 MB, and twice that while the index is rebuilt.
const MAX_VERSIONS: usize = 100_000;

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

/// A subject is kept as a hash with a random key, so that the length of its name takes no memory.
#[derive(Debug, Default)]
pub struct SchemaIndex {
    hasher: RandomState,
    versions: BTreeMap<(u64, i32), Version>,
    /// Subject, id and version: several versions of a subject can have one id.
    ids: BTreeSet<(u64, SchemaId, i32)>,
    has_dropped_versions: bool,
    /// The highest `seq` so far.
    redpanda_sequence: Option<Offset>,
}

impl SchemaIndex {
    /// Whether the schema is a version of the topic's subject, also a soft-deleted one.
    pub fn contains(&self, topic: &str, part: RecordPart, id: SchemaId) -> bool {
        let subject = self.hasher.hash_one((topic, part.name()));
        self.ids.range((subject, id, i32::MIN)..=(subject, id, i32::MAX)).next().is_some()
    }

    pub(super) fn version_count(&self) -> usize {
        self.versions.len()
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
        let subject = match key.subject.as_deref().map(|subject| subject.rsplit_once('-')) {
            None => None,
            // A subject of another context begins with a colon.
            Some(Some(name @ (topic, "key" | "value"))) if !topic.starts_with(':') => Some(self.hasher.hash_one(name)),
            Some(_) => return,
        };
        match (key.keytype.as_deref(), subject, key.version, value) {
            (Some("SCHEMA"), Some(subject), Some(version), None) => self.remove(subject, version),
            (Some("SCHEMA"), Some(subject), Some(version), Some(value)) if value.id.is_some() => {
                self.remove(subject, version);
                self.insert(subject, version, value);
            }
            (Some("DELETE_SUBJECT"), Some(subject), _, Some(Fields { version: Some(last), .. })) => {
                for (_, version) in self.versions.range_mut((subject, i32::MIN)..=(subject, last)) {
                    version.is_soft_deleted = true;
                }
            }
            // Precedes an import, which may give the ids of soft-deleted versions to other schemas.
            (Some("CLEAR_SUBJECT"), _, _, Some(_)) => {
                let all =
                    self.versions.range((subject.unwrap_or(0), i32::MIN)..=(subject.unwrap_or(u64::MAX), i32::MAX));
                let cleared: Vec<_> = all.filter(|(_, version)| version.is_soft_deleted).map(|(key, _)| *key).collect();
                for (subject, version) in cleared {
                    self.remove(subject, version);
                }
            }
            _ => {}
        }
    }

    fn insert(&mut self, subject: u64, version: i32, value: Fields) {
        if self.versions.len() >= MAX_VERSIONS {
            self.has_dropped_versions = true;
            return;
        }
        let guid = value.md5.and_then(|md5| BASE64_STANDARD.decode(md5).ok()?.try_into().ok());
        let ids = [value.id.map(SchemaId::Number), guid.map(SchemaId::Guid)];
        self.ids.extend(ids.into_iter().flatten().map(|id| (subject, id, version)));
        self.versions.insert((subject, version), Version { ids, is_soft_deleted: value.deleted == Some(true) });
    }

    fn remove(&mut self, subject: u64, version: i32) {
        for id in self.versions.remove(&(subject, version)).into_iter().flat_map(|removed| removed.ids).flatten() {
            self.ids.remove(&(subject, id, version));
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
    fn a_full_index_keeps_its_ids_and_reports_the_loss() {
        let mut index = SchemaIndex::default();
        (0..MAX_VERSIONS).for_each(|version| apply(&mut index, "SCHEMA", version, Some(r#"{"id":1}"#)));
        assert_eq!(index.check_complete(), Ok(()));
        apply(&mut index, "SCHEMA", MAX_VERSIONS, Some(r#"{"id":2}"#));
        assert!(has(&index, 1) && !has(&index, 2) && index.check_complete().is_err());
    }
}
