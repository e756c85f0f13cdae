// SPDX-License-Identifier: Apache-2.0
//! Computes the current record of each instance from the log, without any I/O.
//!
//! Kafka offers no conditional write, so the readers decide which writes take effect. Each record states how far its
//! writer had read the log, and takes effect only if the writer had seen the record that it replaces. When creations or
//! takeovers race, the first one therefore wins, and a late write from a paused holder changes nothing.
//!
//! Compaction keeps the last record of a key even if that record did not take effect. A new reader may then disagree
//! with the other readers, but only until the next write for that key. Holders rewrite their records at intervals
//! shorter than `min.compaction.lag.ms`.

use std::collections::BTreeMap;
use std::sync::Arc;

use odradek_model::{Account, Allowances, Offset, Timestamp};

use super::record::{InstanceKey, InstanceRecord, MAX_RECORD_BYTES};
use crate::limits::INSTANCE_TABLE_BYTES;

/// A record does not count if its writer has missed more records. So a reader can forget older deletions. Each replica
/// writes one record at a time, and usually misses one of each other replica.
const MAX_MISSED_RECORDS: Offset = 1024;
/// Encoded size of the records of all replicas, of which an account has an allowance. Decoded they are about 4 times
/// as large.
const MAX_BYTES: usize = 6 << 20;
/// Writers do not see the records in flight of other replicas, so readers allow more.
const MAX_READ_BYTES: usize = MAX_BYTES + 4 * MAX_RECORD_BYTES;
const _: () = assert!(4 * MAX_READ_BYTES <= INSTANCE_TABLE_BYTES);
/// A smaller record counts as this size, which allows 3,072 instances.
const MIN_RECORD_BYTES: usize = 2 << 10;
/// A principal, a group and a name are far shorter. Bounds the remembered deletions to 4 MiB.
const MAX_KEY_BYTES: usize = 4 << 10;

/// The record that counts for an instance.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Stored {
    pub(super) offset: Offset,
    pub(super) record: Arc<InstanceRecord>,
    bytes: usize,
}

#[derive(Debug, Default)]
pub(super) struct InstanceTable {
    /// Offset of the next record to read.
    pub(super) position: Offset,
    instances: BTreeMap<InstanceKey, Stored>,
    deletions: BTreeMap<InstanceKey, Offset>,
    bytes: usize,
}

impl InstanceTable {
    /// Applies the next record of the log; `seen` is the position of its writer. Ignores an unreadable record.
    pub(super) fn apply(&mut self, offset: Offset, seen: Offset, key: &[u8], value: Option<&[u8]>) {
        self.position = offset.saturating_add(1);
        let bytes = (key.len() + value.map_or(0, <[u8]>::len)).max(MIN_RECORD_BYTES);
        let Some(key) = InstanceKey::decode(key).filter(|_| key.len() <= MAX_KEY_BYTES) else { return };
        let current = self.instances.get(&key);
        let replaced = current.map(|stored| stored.offset).or_else(|| self.deletions.get(&key).copied());
        let oldest = offset.saturating_sub(MAX_MISSED_RECORDS);
        if seen < oldest || replaced.is_some_and(|replaced| seen <= replaced) {
            return;
        }
        let others = self.bytes - current.map_or(0, |stored| stored.bytes);
        match value.map(InstanceRecord::decode) {
            Some(Some(record)) if others + bytes <= MAX_READ_BYTES => {
                self.bytes = others + bytes;
                self.instances.insert(key, Stored { offset, record: Arc::new(record), bytes });
            }
            Some(_) => {}
            None => {
                self.bytes = others;
                self.instances.remove(&key);
                self.deletions.retain(|_, deleted| *deleted >= oldest);
                self.deletions.insert(key, offset);
            }
        }
    }

    /// The record of an instance that has not expired.
    pub(super) fn get(&self, key: &InstanceKey, now: Timestamp) -> Option<&Stored> {
        self.instances.get(key).filter(|stored| now < stored.record.expires)
    }

    /// Includes expired records.
    pub(super) fn all(&self) -> &BTreeMap<InstanceKey, Stored> {
        &self.instances
    }

    /// Whether the record of an instance may have this size.
    pub(super) fn has_space(&self, key: &InstanceKey, bytes: usize) -> bool {
        let current = self.instances.get(key).map_or(0, |stored| stored.bytes);
        let growth = bytes.max(MIN_RECORD_BYTES).saturating_sub(current);
        let own = self.instances.iter().filter(|(other, _)| other.account == key.account).map(|(_, one)| one.bytes);
        let own: usize = own.sum();
        let account = if key.account.is_empty() { Account::COMMON } else { Account::user(&key.account) };
        let mut allowances = Allowances::new(MAX_BYTES);
        allowances.add(&account, own);
        allowances.add(&Account::COMMON, self.bytes - own);
        allowances.check(&account, growth).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

    use super::super::record::{Reset, Settings};
    use super::*;
    use crate::formats::Format;

    fn key(account: &str, name: usize) -> InstanceKey {
        InstanceKey { account: account.to_owned(), group: "g".to_owned(), name: name.to_string() }
    }

    fn value(holder: u64) -> Vec<u8> {
        let settings = Settings {
            format: Format::Json,
            is_strimzi: false,
            reset: Reset::Latest,
            commits_automatically: true,
            reads_committed: false,
            wait_ms: 0,
            max_wait_ms: None,
            min_bytes: 0,
        };
        InstanceRecord { holder, expires: 1, ..InstanceRecord::new(settings) }.encode()
    }

    /// The model is a register with compare-and-swap. Writers read, pause for any time, and write.
    #[test]
    fn writes_are_compare_and_swap_and_a_reader_of_the_compacted_log_agrees_after_a_renewal() {
        let (key, encoded) = (key("a", 0), key("a", 0).encode());
        for seed in 0..100 {
            let (mut table, mut late) = (InstanceTable::default(), InstanceTable::default());
            let (mut version, mut holder, mut reads) = (0, None, [None; 3]);
            for step in 0..110 {
                let random = BuildHasherDefault::<DefaultHasher>::new().hash_one((seed, step));
                let (writer, offset) = (random % 3, table.position);
                let Some((seen, expected)) = reads[writer as usize].take() else {
                    reads[writer as usize] = Some((offset, version));
                    continue;
                };
                let wanted = (random % 5 > 0).then_some(writer);
                if expected == version {
                    (version, holder) = (version + 1, wanted);
                }
                table.apply(offset, seen, &encoded, wanted.map(value).as_deref());
                assert_eq!(table.get(&key, 0).map(|stored| stored.record.holder), holder, "seed {seed}");
                if step >= seed {
                    late.apply(offset, seen, &encoded, wanted.map(value).as_deref());
                    assert!(seen < offset || late.all() == table.all(), "seed {seed}");
                }
            }
        }
    }

    #[test]
    fn a_late_write_does_not_restore_an_instance_whose_deletion_is_forgotten() {
        let mut table = InstanceTable::default();
        table.apply(1, 1, &key("a", 0).encode(), None);
        table.apply(5000, 5000, &key("a", 1).encode(), None);
        table.apply(5001, 1, &key("a", 0).encode(), Some(&value(1)));
        assert_eq!((table.all().len(), table.deletions.len()), (0, 1));
    }

    #[test]
    fn an_account_gets_half_of_the_space_and_can_still_renew() {
        let mut table = InstanceTable::default();
        for name in 0..MAX_BYTES / 2 / MIN_RECORD_BYTES {
            table.apply(table.position, table.position, &key("a", name).encode(), Some(&value(1)));
        }
        let keys = [key("a", usize::MAX), key("a", 0), key("b", 0)];
        assert_eq!(keys.map(|key| table.has_space(&key, 300)), [false, true, true]);
        assert_eq!([0, 1].map(|excess| table.has_space(&key("b", 0), MAX_BYTES / 4 + excess)), [true, false]);
    }
}
