// SPDX-License-Identifier: Apache-2.0
//! Checks tombstones and transaction markers in compacted partitions, including the coordinators' logs.
//!
//! The checker sees the log before each compaction pass, so it knows every record that any replica has removed. Below
//! its high watermark, each replica must hold
//!
//! - the newest value of each key,
//! - the tombstone of each deleted key for which it still holds a value, and
//! - the marker of each transaction from which it still holds a batch.
//!
//! At the end of the run, all replicas must give consumers the same result, and no replica may keep a tombstone or
//! marker that its last pass found to be expired.

use std::collections::{BTreeMap, BTreeSet};

use odradek_model::{Offset, ProducerId, Timestamp, TopicIdPartition};
use odradek_records::{Batches, ControlRecord};

use super::{Violation, ViolationKind, name};
use crate::cluster::record;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Kind {
    Value,
    Tombstone,
    Marker {
        is_commit: bool,
    },
    /// A batch of a transaction that has lost its records. It still opens the transaction.
    Header,
}

/// A record, or a batch without one.
#[derive(Clone, Debug)]
struct Item {
    kind: Kind,
    key: Vec<u8>,
    /// The producer, if the item is part of a transaction.
    producer: Option<ProducerId>,
    delete_horizon_ms: Option<Timestamp>,
    /// The number of a producer's record. The records of journals have none.
    number: Option<u64>,
}

/// The committed part of a replica's log.
#[derive(Debug)]
pub(in crate::cluster) struct CommittedLog {
    broker: usize,
    start: Offset,
    high_watermark: Offset,
    /// The first offset in the active segment, which no pass cleans. A truncation can make a compacted segment active.
    active_start: Offset,
    items: BTreeMap<Offset, Item>,
    /// The producers whose first marker above the high watermark is a commit. Their coordinators have stored that decision.
    committing: BTreeSet<ProducerId>,
}

impl CommittedLog {
    /// The part of these segments from `start` up to the high watermark.
    pub(in crate::cluster) fn new(broker: usize, segments: &[Vec<u8>], start: Offset, high_watermark: Offset) -> Self {
        let mut items = BTreeMap::new();
        for batch in segments.iter().flat_map(|segment| Batches::new(segment).map_while(Result::ok)) {
            let header = batch.header;
            let producer = header.is_transactional().then_some(header.producer_id);
            let delete_horizon_ms = header.delete_horizon_ms();
            let item = |kind, key, number| Item { kind, key, producer, delete_horizon_ms, number };
            if header.record_count == 0 && producer.is_some() && !header.is_control() {
                items.insert(header.base_offset, item(Kind::Header, Vec::new(), None));
            }
            for record in batch.records().expect("uncompressed records").iter().map_while(Result::ok) {
                let kind = if header.is_control() {
                    let control = ControlRecord::parse(record.key, record.value).expect("a transaction marker");
                    Kind::Marker { is_commit: matches!(control, ControlRecord::Commit { .. }) }
                } else if record.value.is_some() {
                    Kind::Value
                } else {
                    Kind::Tombstone
                };
                let number = record.headers.iter().next().map(|_| record::parse(&record));
                let offset = header.base_offset + i64::from(record.offset_delta);
                items.insert(offset, item(kind, record.key.unwrap_or_default().to_vec(), number));
            }
        }
        let mut first_markers = BTreeMap::new();
        for (_, item) in items.range(high_watermark..) {
            if let (Kind::Marker { is_commit }, Some(producer)) = (item.kind, item.producer) {
                first_markers.entry(producer).or_insert(is_commit);
            }
        }
        first_markers.retain(|_, is_commit| *is_commit);
        items.retain(|offset, _| (start..high_watermark).contains(offset));
        let first_active = segments.last().and_then(|segment| Batches::new(segment).next()?.ok());
        let active_start = first_active.map_or(Offset::MAX, |batch| batch.header.base_offset);
        Self { broker, start, high_watermark, active_start, items, committing: first_markers.into_keys().collect() }
    }

    /// The tombstones, and the markers without batches, that an earlier pass has covered and that have expired.
    fn expired(&self, first_dirty: Offset, now_ms: Timestamp) -> BTreeSet<Offset> {
        let (mut open, mut expired) = (BTreeSet::new(), BTreeSet::new());
        for (offset, item) in self.items.range(..first_dirty.min(self.active_start)) {
            let is_unneeded = match item.kind {
                Kind::Marker { .. } => !open.remove(&item.producer),
                Kind::Tombstone | Kind::Value | Kind::Header => {
                    open.insert(item.producer);
                    item.kind == Kind::Tombstone
                }
            };
            if is_unneeded && item.delete_horizon_ms.is_some_and(|horizon_ms| horizon_ms <= now_ms) {
                expired.insert(*offset);
            }
        }
        expired
    }
}

/// All committed records of a partition that a replica has shown.
#[derive(Debug, Default)]
struct History {
    /// The highest log start of any replica.
    start: Offset,
    records: BTreeMap<Offset, Item>,
    /// Whether each marker commits.
    markers: BTreeMap<(ProducerId, Offset), bool>,
    /// The records whose commit marker was seen above a high watermark. After a restart, a replica treats them as stable.
    decided: BTreeSet<Offset>,
}

impl History {
    fn add(&mut self, log: &CommittedLog) {
        self.start = self.start.max(log.start);
        for (offset, item) in &log.items {
            match (item.kind, item.producer) {
                (Kind::Marker { is_commit }, Some(producer)) => {
                    self.markers.insert((producer, *offset), is_commit);
                }
                (Kind::Value | Kind::Tombstone, _) => {
                    self.records.entry(*offset).or_insert_with(|| item.clone());
                }
                (Kind::Marker { .. } | Kind::Header, _) => {}
            }
        }
        for (offset, item) in &log.items {
            if item.producer.is_some_and(|id| log.committing.contains(&id) && self.marker_after(id, *offset).is_none())
            {
                self.decided.insert(*offset);
            }
        }
    }

    /// The offset of the marker that ends a producer's transaction at this offset, and whether it commits.
    fn marker_after(&self, producer: ProducerId, offset: Offset) -> Option<(Offset, bool)> {
        let mut later = self.markers.range((producer, offset)..=(producer, Offset::MAX));
        later.next().map(|((_, marker), is_commit)| (*marker, *is_commit))
    }

    /// The records that consumers with `read_committed` get.
    fn visible(&self) -> impl Iterator<Item = (Offset, &Item)> {
        let records = self.records.range(self.start..).map(|(offset, item)| (*offset, item));
        records.filter(|(offset, item)| {
            item.producer.is_none_or(|producer| {
                self.marker_after(producer, *offset).map_or(self.decided.contains(offset), |(_, commits)| commits)
            })
        })
    }

    /// The newest of them with each key.
    fn newest(&self) -> BTreeMap<&[u8], (Offset, &Item)> {
        self.visible().map(|(offset, item)| (&item.key[..], (offset, item))).collect()
    }

    /// What the log lacks.
    fn check(&self, log: &CommittedLog) -> Result<(), (ViolationKind, String)> {
        let lacks = |offset: Offset| offset < log.high_watermark && !log.items.contains_key(&offset);
        let newest = self.newest();
        if let Some((offset, _)) = newest.values().find(|(offset, item)| item.kind == Kind::Value && lacks(*offset)) {
            return Err((
                ViolationKind::NewestRecordRemoved,
                format!("lacks the record at {offset}, the newest value of its key"),
            ));
        }
        for (offset, item) in log.items.range(self.start..) {
            if matches!(item.kind, Kind::Marker { .. }) {
                continue;
            }
            let marker = item.producer.and_then(|producer| self.marker_after(producer, *offset));
            if let Some((marker, is_commit)) = marker.filter(|(marker, _)| lacks(*marker)) {
                let outcome = if is_commit { "a committed" } else { "an aborted" };
                let reason =
                    format!("has a batch of {outcome} transaction at {offset}, but not its marker at {marker}");
                return Err((ViolationKind::MarkerMissing, reason));
            }
            if let Some((tombstone, _)) = newest.get(&item.key[..])
                && item.kind == Kind::Value
                && offset < tombstone
                && lacks(*tombstone)
            {
                let reason = format!("has a deleted key at {offset}, but not its tombstone at {tombstone}");
                return Err((ViolationKind::TombstoneMissing, reason));
            }
        }
        Ok(())
    }
}

/// What a pass has done with the expired tombstones and markers.
#[derive(Clone, Copy, Default, Debug)]
pub(in crate::cluster) struct Removed {
    pub(in crate::cluster) tombstones: u64,
    pub(in crate::cluster) markers: u64,
    pub(in crate::cluster) kept: u64,
}

/// Replicas are known by a number, which is another after each start of their broker.
#[derive(Debug, Default)]
pub(in crate::cluster) struct Removals {
    partitions: BTreeMap<TopicIdPartition, History>,
    /// The expired tombstones and markers at the start of each replica's last pass.
    expired: BTreeMap<u64, BTreeSet<Offset>>,
    /// The first of them that the last complete pass has kept.
    kept: BTreeMap<u64, Offset>,
}

impl Removals {
    /// Checks the log of a replica, and learns its records.
    pub(in crate::cluster) fn check_log(&mut self, key: TopicIdPartition, log: &CommittedLog) -> Result<(), Violation> {
        let history = self.partitions.entry(key).or_default();
        history.add(log);
        history
            .check(log)
            .map_err(|(kind, reason)| Violation::new(kind, format!("{}: broker {} {reason}", name(key), log.broker)))
    }

    /// A replica starts a pass at this time of its broker's clock.
    pub(in crate::cluster) fn pass_started(
        &mut self,
        replica: u64,
        log: &CommittedLog,
        first_dirty: Offset,
        now_ms: Timestamp,
    ) {
        self.expired.insert(replica, log.expired(first_dirty, now_ms));
    }

    /// The pass is complete.
    pub(in crate::cluster) fn pass_completed(
        &mut self,
        key: TopicIdPartition,
        replica: u64,
        log: &CommittedLog,
    ) -> Removed {
        let mut removed = Removed::default();
        self.kept.remove(&replica);
        for offset in self.expired.remove(&replica).unwrap_or_default() {
            // The header of a transaction's batch may remain at the offset of its tombstone.
            if log.items.get(&offset).is_some_and(|item| item.kind != Kind::Header) {
                removed.kept += 1;
                self.kept.entry(replica).or_insert(offset);
            } else if self.partitions.get(&key).is_some_and(|history| history.records.contains_key(&offset)) {
                removed.tombstones += 1;
            } else {
                removed.markers += 1;
            }
        }
        removed
    }

    /// An expired tombstone or marker that the replica has to remove once all replicas are in sync.
    pub(in crate::cluster) fn kept(&self, replica: u64) -> Option<Offset> {
        self.kept.get(&replica).copied()
    }

    /// Checks that a consumer that reads these records from a replica ends with the newest value of each key, and with
    /// no other key. Requires that the logs of all replicas were checked, and that no transaction is open.
    pub(in crate::cluster) fn check_consumed(
        &self,
        key: TopicIdPartition,
        broker: usize,
        consumed: &[(Offset, u64)],
    ) -> Result<(), Violation> {
        let Some(history) = self.partitions.get(&key) else { return Ok(()) };
        let consumed = consumed.iter().filter(|(offset, _)| *offset >= history.start);
        let table: BTreeMap<_, _> =
            consumed.map(|(offset, number)| (record::key_of(*number), (*offset, *number))).collect();
        let found: BTreeSet<_> = table.into_values().filter(|(_, number)| !record::is_tombstone(*number)).collect();
        let values = history.newest().into_values().filter(|(_, item)| item.kind == Kind::Value);
        let expected: BTreeSet<_> = values.filter_map(|(offset, item)| Some((offset, item.number?))).collect();
        match found.symmetric_difference(&expected).next() {
            Some(other @ (offset, number)) => {
                let (kind, how) = if found.contains(other) {
                    (ViolationKind::TombstoneMissing, "end with")
                } else {
                    (ViolationKind::NewestRecordRemoved, "do not get")
                };
                Err(Violation::new(
                    kind,
                    format!("{}: consumers of broker {broker} {how} {number:x} at {offset}", name(key)),
                ))
            }
            None => Ok(()),
        }
    }

    /// The records that a consumer with `read_committed` would get without compaction.
    pub(in crate::cluster) fn visible(&self, key: TopicIdPartition) -> Vec<(Offset, u64)> {
        let visible = self.partitions.get(&key).into_iter().flat_map(History::visible);
        visible.filter_map(|(offset, item)| Some((offset, item.number?))).collect()
    }
}

#[cfg(test)]
mod tests {
    use odradek_model::TopicId;

    use super::*;

    const KEY: TopicIdPartition = TopicIdPartition { topic: TopicId::ZERO, partition: 0 };

    /// Key 1 is written and deleted. An aborted transaction writes it again, and a committed one writes key 2.
    fn log(offsets: &[Offset], high_watermark: Offset) -> CommittedLog {
        let all = [
            (Kind::Value, 1, None),
            (Kind::Tombstone, 1, None),
            (Kind::Value, 1, Some(7)),
            (Kind::Marker { is_commit: false }, 0, Some(7)),
            (Kind::Value, 2, Some(7)),
            (Kind::Marker { is_commit: true }, 0, Some(7)),
        ];
        let items = (0..).zip(all).filter(|(offset, _)| offsets.contains(offset));
        let items = items.map(|(offset, (kind, key, producer))| {
            let number = Some(record::number(1, offset as u64, u64::from(key), kind == Kind::Tombstone));
            (offset, Item { kind, key: vec![key], producer, delete_horizon_ms: Some(100), number })
        });
        CommittedLog {
            broker: 0,
            start: 0,
            high_watermark,
            active_start: 6,
            items: items.collect(),
            committing: BTreeSet::new(),
        }
    }

    fn with_all_records() -> Removals {
        let mut removals = Removals::default();
        removals.check_log(KEY, &log(&[0, 1, 2, 3, 4, 5], 6)).expect("nothing is removed");
        removals
    }

    #[test]
    fn a_replica_with_a_record_has_what_cancels_it() {
        let mut removals = with_all_records();
        let mut check = |offsets: &[Offset], high_watermark| removals.check_log(KEY, &log(offsets, high_watermark));
        check(&[4, 5], 6).expect("it is fully compacted");
        check(&[0], 1).expect("it lags");
        check(&[0, 4, 5], 6).expect_err("the deleted key is back");
        check(&[2, 4, 5], 6).expect_err("the aborted record is committed");
        check(&[4], 6).expect_err("the transaction stays open");
        check(&[5], 6).expect_err("key 2 is missing");
    }

    #[test]
    fn a_record_replaces_older_ones_once_its_commit_marker_is_in_the_log() {
        for committing in [BTreeSet::new(), BTreeSet::from([7])] {
            let (mut removals, is_allowed) = (Removals::default(), !committing.is_empty());
            removals.check_log(KEY, &log(&[0], 1)).expect("nothing is removed");
            assert_eq!(removals.check_log(KEY, &CommittedLog { committing, ..log(&[2], 3) }).is_ok(), is_allowed);
            removals.check_log(KEY, &log(&[2, 3], 4)).expect_err("the transaction was aborted after all");
        }
    }

    #[test]
    fn consumers_end_with_the_newest_committed_values() {
        let removals = with_all_records();
        let visible = removals.visible(KEY);
        assert_eq!(visible.iter().map(|(offset, _)| *offset).collect::<Vec<_>>(), [0, 1, 4]);
        removals.check_consumed(KEY, 0, &visible).expect("nothing is removed");
        removals.check_consumed(KEY, 0, &visible[2..]).expect("it is fully compacted");
        removals.check_consumed(KEY, 0, &[visible[0], visible[2]]).expect_err("the deleted key is back");
        removals.check_consumed(KEY, 0, &visible[..2]).expect_err("key 2 is missing");
    }

    #[test]
    fn a_replica_owes_the_expired_records_that_its_last_pass_has_kept() {
        let mut removals = with_all_records();
        let mut pass = |now_ms, left: &[Offset]| {
            removals.pass_started(9, &log(&[1, 3, 4, 5], 6), 6, now_ms);
            removals.pass_completed(KEY, 9, &log(left, 6));
            removals.kept(9)
        };
        assert_eq!(pass(99, &[1, 3, 4, 5]), None);
        assert_eq!(pass(100, &[1, 3, 4, 5]), Some(1));
        assert_eq!(pass(100, &[3, 4, 5]), Some(3));
        assert_eq!(pass(100, &[4, 5]), None);
    }

    #[test]
    fn no_pass_has_to_remove_a_tombstone_from_the_active_segment() {
        let expired = |active_start| CommittedLog { active_start, ..log(&[1, 3, 4, 5], 6) }.expired(6, 100);
        assert_eq!(expired(6), BTreeSet::from([1, 3]));
        assert_eq!(expired(1), BTreeSet::new(), "a truncation has made the compacted segment active again");
    }
}
