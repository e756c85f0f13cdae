// SPDX-License-Identifier: Apache-2.0
//! The committed offset of one partition, and the offsets that open transactions will commit.
//!
//! When a transaction commits, its offset replaces the current offset only if its record comes later in the
//! coordinator's log. The order of the transaction markers must not matter. Compaction removes the earlier of the two
//! records, so a coordinator that loads the log would otherwise arrive at a different offset (KAFKA-14505).

use std::collections::BTreeMap;

use odradek_coordinator::{AppendToken, JournalValue};
use odradek_model::ProducerId;

use crate::records::CommittedOffset;

/// An offset with the position of its record in the journal.
#[derive(Clone, Debug)]
struct AppendedOffset {
    /// Records of the loaded journal are counted by the same counter as later appends.
    position: AppendToken,
    offset: CommittedOffset,
}

/// All offsets that a partition has or may get.
#[derive(Default, Debug)]
pub(super) struct OffsetValue {
    value: JournalValue<AppendedOffset>,
    /// The offsets of open transactions: `committed` here means that the record is committed, not the transaction. Boxed,
    /// since a map allocates space for eleven entries, and almost every partition has at most one.
    transactional: BTreeMap<ProducerId, Box<JournalValue<AppendedOffset>>>,
}

impl OffsetValue {
    /// The committed offset.
    pub(super) fn committed(&self) -> Option<&CommittedOffset> {
        self.value.committed().map(|appended| &appended.offset)
    }

    /// The newest offset outside of open transactions, committed or not.
    pub(super) fn latest(&self) -> Option<&CommittedOffset> {
        self.value.latest().map(|appended| &appended.offset)
    }

    /// The newest offset of each open transaction, with records in flight.
    pub(super) fn transactional(&self) -> impl Iterator<Item = &CommittedOffset> {
        self.transactional.values().filter_map(|value| value.latest()).map(|appended| &appended.offset)
    }

    /// The newest offsets, in open transactions or not.
    pub(super) fn offsets(&self) -> impl Iterator<Item = &CommittedOffset> {
        self.latest().into_iter().chain(self.transactional())
    }

    /// Whether a record is in flight.
    pub(super) fn is_changing(&self) -> bool {
        self.value.is_changing() || self.transactional.values().any(|value| value.is_changing())
    }

    /// Whether a tombstone is in flight.
    pub(super) fn is_being_deleted(&self) -> bool {
        self.value.is_being_deleted()
    }

    /// Whether an open transaction may change the offset (`UNSTABLE_OFFSET_COMMIT`). Ignores records in flight.
    pub(super) fn is_unstable(&self) -> bool {
        self.transactional.values().any(|value| value.committed().is_some())
    }

    /// Applies a record of the journal while it is loaded.
    pub(super) fn replay(
        &mut self,
        position: AppendToken,
        transaction: Option<ProducerId>,
        offset: Option<CommittedOffset>,
    ) {
        match (transaction, offset) {
            (Some(producer), Some(offset)) => {
                self.transactional.entry(producer).or_default().replay(Some(AppendedOffset { position, offset }));
            }
            (None, Some(offset)) => self.value.replay(Some(AppendedOffset { position, offset })),
            // As in Kafka, tombstones do not wait for the end of a transaction. No coordinator writes one in a transaction.
            (_, None) => {
                self.value.replay(None);
                self.delete_transactional();
            }
        }
    }

    /// Adds the offset of an append; `None` is a tombstone, which is never part of a transaction.
    pub(super) fn write(
        &mut self,
        token: AppendToken,
        transaction: Option<ProducerId>,
        offset: Option<CommittedOffset>,
    ) {
        let offset = offset.map(|offset| AppendedOffset { position: token, offset });
        match transaction {
            Some(producer) => self.transactional.entry(producer).or_default().write(token, offset),
            None => self.value.write(token, offset),
        }
    }

    /// Marks the record of an append as committed.
    pub(super) fn commit(&mut self, token: AppendToken, transaction: Option<ProducerId>) {
        if let Some(producer) = transaction {
            if let Some(value) = self.transactional.get_mut(&producer) {
                value.commit(token);
            }
            return;
        }
        self.value.commit(token);
        if self.value.committed().is_none() {
            self.delete_transactional();
        }
    }

    /// Discards the offset of a failed append.
    pub(super) fn revert(&mut self, token: AppendToken, transaction: Option<ProducerId>) {
        let Some(producer) = transaction else { return self.value.revert(token) };
        if let Some(value) = self.transactional.get_mut(&producer) {
            value.revert(token);
        }
        self.remove_absent();
    }

    /// Commits or drops the offset of the producer's transaction. Records in flight belong to its next transaction.
    pub(super) fn end_transaction(&mut self, producer: ProducerId, is_commit: bool) {
        let Some(value) = self.transactional.get_mut(&producer) else { return };
        let ended = value.committed().cloned();
        value.replay(None);
        self.remove_absent();
        let is_later =
            |ended: &AppendedOffset| self.value.committed().is_none_or(|present| ended.position > present.position);
        if let Some(ended) = ended.filter(|ended| is_commit && is_later(ended)) {
            self.value.replay(Some(ended));
        }
    }

    /// Whether there is no offset, committed, in flight or in a transaction.
    pub(super) fn is_absent(&self) -> bool {
        self.value.is_absent() && self.transactional.is_empty()
    }

    /// Deletes the offsets of transactions before a tombstone. Records in flight follow the tombstone.
    fn delete_transactional(&mut self) {
        for value in self.transactional.values_mut() {
            value.replay(None);
        }
        self.remove_absent();
    }

    fn remove_absent(&mut self) {
        self.transactional.retain(|_, value| !value.is_absent());
    }
}
