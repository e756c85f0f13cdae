// SPDX-License-Identifier: Apache-2.0
//! The state of a registry, which changes only by the records of its log. Replay parses no schema.

mod accounts;
mod commands;
mod editing;
mod names;
mod queries;
mod references;
mod registration;
mod validation;

use odradek_model::Account;
use rpds::RedBlackTreeMapSync;
use serde_json::Value;

use self::accounts::Charges;
pub use self::commands::{Command, Registration, Reply};
pub use self::registration::Prepared;
use crate::bounds::{MAX_NAME_BYTES, MAX_STORED_BYTES};
use crate::config::{Config, Mode};
use crate::error::{Error, ErrorCode};
use crate::json::{self, Object};
use crate::jumps::Jumps;
use crate::record::{self, Key, Record, RecordError};
use crate::schema::Version;
use crate::subject::Subject;
use crate::usage::Usage;
use crate::versions::Versions;

/// The memory of a configuration or a mode without its settings: the longest name, and the nodes of two maps.
const SCOPE_BYTES: usize = MAX_NAME_BYTES + 1024;

#[derive(Clone, Debug, Default)]
struct Context {
    /// The highest id in any record that was read.
    max_id: i32,
    /// The id in the record that outlives permanent deletes.
    recorded_max_id: i32,
    /// The jumps of the cluster's producer ids that this context's ids have followed.
    jumps: Jumps,
    /// Whether the log contains a `CONTEXT` record, from which Confluent's server learns of the context.
    has_record: bool,
}

/// The log up to an offset. A clone takes constant time and never changes, so requests need no lock.
#[derive(Clone, Debug, Default)]
pub struct Store {
    next_offset: i64,
    versions: Versions,
    contexts: RedBlackTreeMapSync<String, Context>,
    configs: RedBlackTreeMapSync<Subject, Config>,
    config_bytes: usize,
    modes: RedBlackTreeMapSync<Subject, Mode>,
    /// Of configurations and modes.
    settings_usage: Usage,
    charges: Charges,
    /// The spellings of keys by other registries that have a value in the log. Each needs its own tombstone.
    foreign_keys: RedBlackTreeMapSync<Key, Vec<Vec<u8>>>,
    /// The highest `seq` in a key of Redpanda.
    redpanda_sequence: Option<i64>,
}

impl Store {
    /// The offset to read next.
    pub fn next_offset(&self) -> i64 {
        self.next_offset
    }

    /// Skips offsets without records: gaps of compaction, and transaction markers.
    pub fn advance_to(&mut self, next_offset: i64) {
        self.next_offset = self.next_offset.max(next_offset);
    }

    /// An estimate of the store's memory, which bounds its growth.
    pub fn stored_bytes(&self) -> usize {
        self.versions.memory_bytes() + self.config_bytes + (self.configs.size() + self.modes.size()) * SCOPE_BYTES
    }

    /// Whether a version of this subject would create a context beyond the account's allowance, as only
    /// administrators may.
    pub fn needs_reserved_context(&self, subject: &Subject, account: &Account) -> bool {
        !self.has_context_for(account)
            && !subject.is_in_default_context()
            && !self.context(subject.context()).has_record
    }

    /// Applies a record. One of an unknown type or below [`Self::next_offset`] is ignored.
    ///
    /// # Errors
    /// Fails if the key or the value is malformed, or if another schema already has the record's id
    /// ([`RecordError::IdConflict`]). The store advances past the record in both cases.
    pub fn apply(
        &mut self,
        offset: i64,
        timestamp_ms: i64,
        key: &[u8],
        value: Option<&[u8]>,
    ) -> Result<(), RecordError> {
        if !(self.next_offset..i64::MAX).contains(&offset) {
            return Ok(());
        }
        self.next_offset = offset + 1;
        let (spelling, fields) = (key, json::parse_stored(key)?);
        let Some(key) = Key::from_json(&fields)? else { return Ok(()) };
        self.charges.release(&key);
        // A copy through a text file turns tombstones into empty values.
        let value = value.filter(|value| !value.is_empty());
        self.note_spelling(&key, spelling, value.is_some());
        let Some(value) = value else {
            self.remove(&key);
            return Ok(());
        };
        if !matches!(key, Key::Context(_) | Key::Noop(_)) && !self.accept_sequence(&fields, offset) {
            return Ok(());
        }
        let value = json::parse_stored(value)?;
        match key {
            Key::Schema(subject, number) => {
                self.insert_version(record::read_version(&subject, number, &value, offset, timestamp_ms)?)?;
            }
            Key::Config(ref scope) => {
                let config = Config::from_json(&value)?;
                self.remove(&key);
                self.config_bytes += config.memory_bytes();
                self.settings_usage.add(scope, SCOPE_BYTES + config.memory_bytes());
                self.configs.insert_mut(scope.clone(), config);
            }
            Key::Mode(ref scope) => {
                let mode = Mode::from_json(&value)?;
                self.remove(&key);
                self.settings_usage.add(scope, SCOPE_BYTES);
                self.modes.insert_mut(scope.clone(), mode);
            }
            Key::DeleteSubject(subject) => {
                let last = json::required_number(&value, "version")?;
                for version in self.versions.clone().of_subject(&subject) {
                    if version.version <= last && !version.deleted {
                        self.versions.insert(Version { deleted: true, ..version.clone() });
                    }
                }
            }
            Key::ClearSubject(scope) => {
                for version in self.versions.clone().of_scope(&scope).filter(|version| version.deleted) {
                    self.versions.remove(&version.subject, version.version);
                    self.charges.release(&Key::Schema(version.subject.clone(), version.version));
                }
            }
            Key::Context(context) => {
                let new = Context { has_record: true, ..self.context(&context) };
                self.contexts.insert_mut(context, new);
            }
            Key::Noop(Some(context)) => {
                let id = json::required_number(&value, "maxId")?;
                let jumps = Jumps::new(json::number(&value, "jumps")?.unwrap_or(0), json::text(&value, "clusterId")?);
                self.raise_ids(&context, id, id);
                let new = Context { jumps, ..self.context(&context) };
                self.contexts.insert_mut(context, new);
            }
            Key::Noop(None) => {}
        }
        Ok(())
    }

    /// The timestamp that the brokers have stored with a new version.
    pub(crate) fn timestamp_ms(&self, new: &Version) -> i64 {
        self.versions.get(&new.subject, new.version).map_or(0, |stored| stored.timestamp_ms)
    }

    fn insert_version(&mut self, version: Version) -> Result<(), RecordError> {
        let (subject, id, schema) = (version.subject.clone(), version.id, version.schema.clone());
        self.raise_ids(subject.context(), id, 0);
        self.versions.insert(version);
        match self.versions.first_with_id(subject.context(), id) {
            Some(first) if first.schema != schema => Err(RecordError::IdConflict { subject, id }),
            _ => Ok(()),
        }
    }

    fn remove(&mut self, key: &Key) {
        match key {
            Key::Schema(subject, number) => self.versions.remove(subject, *number),
            Key::Config(scope) => {
                let Some(bytes) = self.configs.get(scope).map(Config::memory_bytes) else { return };
                self.config_bytes -= bytes;
                self.settings_usage.subtract(scope, SCOPE_BYTES + bytes);
                self.configs.remove_mut(scope);
            }
            Key::Mode(scope) => {
                if self.modes.remove_mut(scope) {
                    self.settings_usage.subtract(scope, SCOPE_BYTES);
                }
            }
            Key::Context(name) => {
                // The highest id stays, since records may still carry the ids of a deleted context.
                if let Some(context) = self.contexts.get_mut(name) {
                    context.has_record = false;
                }
            }
            Key::DeleteSubject(_) | Key::ClearSubject(_) | Key::Noop(_) => {}
        }
    }

    fn context(&self, name: &str) -> Context {
        self.contexts.get(name).cloned().unwrap_or_default()
    }

    fn raise_ids(&mut self, context: &str, max_id: i32, recorded_max_id: i32) {
        let old = self.context(context);
        let new = Context {
            max_id: old.max_id.max(max_id),
            recorded_max_id: old.recorded_max_id.max(recorded_max_id),
            ..old
        };
        self.contexts.insert_mut(context.to_owned(), new);
    }

    /// Redpanda's writers race for the offset `seq`, and the loser's record is void. A copied topic has other offsets, so
    /// the loser is recognised by a `seq` that is taken.
    fn accept_sequence(&mut self, key: &Object, offset: i64) -> bool {
        let sequence = key.get("seq").and_then(Value::as_i64);
        let is_accepted = sequence.is_none_or(|sequence| sequence == offset) || sequence > self.redpanda_sequence;
        self.redpanda_sequence = self.redpanda_sequence.max(sequence);
        is_accepted
    }

    fn note_spelling(&mut self, key: &Key, spelling: &[u8], has_value: bool) {
        if !matches!(key, Key::Schema(..) | Key::Config(_) | Key::Mode(_)) || key.encode() == spelling {
            return;
        }
        let mut spellings = self.foreign_keys.get_mut(key).map_or_default(std::mem::take);
        spellings.retain(|other| other != spelling);
        spellings.extend(has_value.then(|| spelling.to_vec()));
        if spellings.is_empty() {
            self.foreign_keys.remove_mut(key);
        } else {
            self.foreign_keys.insert_mut(key.clone(), spellings);
        }
    }

    /// The tombstones after which compaction leaves no value of the key.
    fn tombstones(&self, key: &Key) -> Vec<Record> {
        let foreign = self.foreign_keys.get(key).into_iter().flatten().cloned();
        foreign.chain([key.encode()]).map(|key| Record { key, value: None, account: Account::COMMON }).collect()
    }

    /// A topic grows only while it has less than is free. So one topic gets half of the store, the next one half of the
    /// rest, and small ones find room until the end.
    fn check_capacity(&self, scope: &Subject) -> Result<(), Error> {
        let topic = scope.topic();
        let used = self.versions.usage.get(&topic) + self.settings_usage.get(&topic);
        let free = MAX_STORED_BYTES.saturating_sub(self.stored_bytes());
        if used < free {
            return Ok(());
        }
        let [used, free] = [used, free].map(|bytes| bytes >> 10);
        Err(not_permitted(format!(
            "The registry is full for topic '{topic}': its subjects have {used} KiB, and {free} KiB are free. \
             Delete schemas permanently, or settings"
        )))
    }

    fn check_writable(&self, scope: &Subject) -> Result<(), Error> {
        match self.effective_mode(scope) {
            Mode::ReadWrite | Mode::Import | Mode::Forward => Ok(()),
            _ if *scope == Subject::default() => Err(not_permitted("The registry is in read-only mode".to_owned())),
            _ => Err(not_permitted(format!("Subject {scope} is in read-only mode"))),
        }
    }
}

fn not_permitted(message: String) -> Error {
    Error::new(ErrorCode::NotPermitted, message)
}
