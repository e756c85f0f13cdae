// SPDX-License-Identifier: Apache-2.0
//! Checks compacted partitions: each replica must hold the newest committed record of every key.
//!
//! Only a tombstone may be missing, and only if a compaction pass on some replica was allowed to remove it. Such a pass
//! must have begun at least `delete.retention.ms` after the first pass that found the tombstone. A key whose tombstone
//! was removed must stay deleted. Replicas may differ in which older records they still hold.

use std::collections::BTreeMap;

use odradek_model::{Offset, Timestamp, TopicId, TopicIdPartition};

use super::{Entry, PartitionHistory, Records, Violation, ViolationKind, name};
use crate::cluster::record::{is_tombstone, key_of};

/// What the passes over the logs of one partition have found.
#[derive(Debug, Default)]
pub(super) struct Passes {
    /// When a pass first found the tombstone at an offset, by the clock of its broker.
    tombstones: BTreeMap<Offset, Timestamp>,
    /// The keys of those that were below the high watermark. After a loss of power, the history has only the committed
    /// records that a client knows of.
    deleted_keys: BTreeMap<Offset, u64>,
    /// The latest start of a pass.
    latest_ms: Timestamp,
    /// The start of the last pass of each broker, and the log at that time.
    last: BTreeMap<usize, (Timestamp, Vec<Entry>)>,
}

impl Passes {
    /// The log ends here after a loss of power. Others than the lost tombstones will have their offsets.
    pub(super) fn truncate(&mut self, end: Offset) {
        self.tombstones.split_off(&end);
        self.deleted_keys.split_off(&end);
    }

    fn is_expired(&self, offset: Offset, now_ms: Timestamp, delete_retention_ms: i64) -> bool {
        self.tombstones.get(&offset).is_some_and(|found_ms| found_ms + delete_retention_ms <= now_ms)
    }
}

/// The newest of some records with each key.
fn newest(records: impl Iterator<Item = (Offset, u64)>) -> BTreeMap<u64, (Offset, u64)> {
    records.map(|(offset, value)| (key_of(value), (offset, value))).collect()
}

impl PartitionHistory {
    /// The newest committed record of each key, without those that retention may have deleted and without tombstones
    /// that may be removed.
    fn newest_committed(&self, delete_retention_ms: i64) -> BTreeMap<u64, (Offset, u64)> {
        let committed = self.committed.range(self.start..);
        let mut newest = newest(committed.map(|(offset, value)| (*offset, *value)));
        let passes = &self.passes;
        newest.retain(|_, (offset, value)| {
            !(is_tombstone(*value) && passes.is_expired(*offset, passes.latest_ms, delete_retention_ms))
        });
        newest
    }

    /// A committed record of a candidate, if the elected leader has neither that nor a later one with the same key, and
    /// the key was not deleted. After a deletion there may have been another record, which no replica has any more.
    pub(super) fn find_newer<'a>(
        &self,
        leader: &[Entry],
        candidate: &'a [Entry],
        delete_retention_ms: i64,
    ) -> Option<&'a Entry> {
        let found = newest(leader.iter().map(|entry| (entry.offset, entry.value)));
        let is_deleted = |entry: &Entry| {
            self.passes.deleted_keys.range(entry.offset..).any(|(offset, key)| {
                *key == key_of(entry.value)
                    && self.passes.is_expired(*offset, self.passes.latest_ms, delete_retention_ms)
            })
        };
        candidate.iter().find(|entry| {
            entry.offset >= self.start
                && self.committed.get(&entry.offset) == Some(&entry.value)
                && found.get(&key_of(entry.value)).is_none_or(|(offset, _)| *offset < entry.offset)
                && !is_deleted(entry)
        })
    }
}

impl Records {
    /// Notes that the topic is compacted, and its `delete.retention.ms`.
    pub(in crate::cluster) fn add_compacted_topic(&mut self, topic: TopicId, delete_retention_ms: i64) {
        self.compacted.insert(topic, delete_retention_ms);
    }

    /// Notes that the topic with transactions is compacted.
    pub(in crate::cluster) fn add_compacted_topic_with_transactions(&mut self, topic: TopicId) {
        self.compacted_with_transactions.insert(topic);
    }

    pub(in crate::cluster) fn is_compacted(&self, key: TopicIdPartition) -> bool {
        self.compacted.contains_key(&key.topic) || self.compacted_with_transactions.contains(&key.topic)
    }

    /// The highest log start offset of any replica.
    pub(in crate::cluster) fn highest_log_start(&self, key: TopicIdPartition) -> Offset {
        self.partitions.get(&key).map_or(0, |history| history.start)
    }

    /// A broker begins to compact its log. All records below its high watermark are committed.
    pub(in crate::cluster) fn compaction_started(
        &mut self,
        key: TopicIdPartition,
        broker: usize,
        log: Vec<Entry>,
        (high_watermark, now_ms): (Offset, Timestamp),
    ) -> Result<(), Violation> {
        let Some(history) = self.partitions.get(&key) else { return Ok(()) };
        // Below the log start a follower may keep records that were never committed: no client can read them.
        let start = history.start;
        // A replica may not know yet that its last records are lost.
        if !self.may_have_lost(key) {
            for entry in log.iter().filter(|entry| (start..high_watermark).contains(&entry.offset)) {
                self.commit(key, *entry, "compacted")?;
                self.check_epoch(key, *entry)?;
            }
        }
        let passes = &mut self.partitions.entry(key).or_default().passes;
        for tombstone in log.iter().filter(|entry| is_tombstone(entry.value)) {
            let found_ms = passes.tombstones.entry(tombstone.offset).or_insert(now_ms);
            *found_ms = now_ms.min(*found_ms);
            if tombstone.offset < high_watermark {
                passes.deleted_keys.insert(tombstone.offset, key_of(tombstone.value));
            }
        }
        passes.latest_ms = passes.latest_ms.max(now_ms);
        passes.last.insert(broker, (now_ms, log));
        Ok(())
    }

    /// A broker compacts a log that cannot be read. If the pass drops the corrupt batch, its result must not be compared with the log
    /// before an earlier pass.
    pub(in crate::cluster) fn forget_compaction_start(&mut self, key: TopicIdPartition, broker: usize) {
        if let Some(history) = self.partitions.get_mut(&key) {
            history.passes.last.remove(&broker);
        }
    }

    /// A broker has compacted its log.
    pub(in crate::cluster) fn compaction_completed(
        &self,
        key: TopicIdPartition,
        broker: usize,
        log: &[Entry],
        high_watermark: Offset,
    ) -> Result<(), Violation> {
        let Some((history, delete_retention_ms)) = self.partitions.get(&key).zip(self.compacted.get(&key.topic)) else {
            return Ok(());
        };
        if self.may_have_lost(key) {
            return Ok(());
        }
        // Above it the log may be incomplete, or have other records than the leader.
        self.check_newest(key, broker, log, high_watermark)?;
        let Some((started_ms, before)) = history.passes.last.get(&broker) else { return Ok(()) };
        let left: BTreeMap<_, _> = log.iter().map(|entry| (entry.offset, entry.value)).collect();
        let last = newest(before.iter().map(|entry| (entry.offset, entry.value)));
        let removed = last.values().filter(|(offset, _)| *offset >= history.start && !left.contains_key(offset));
        for (offset, value) in removed {
            if !history.passes.is_expired(*offset, *started_ms, *delete_retention_ms) {
                let reason = format!("{}: broker {broker} removed {value:x} at {offset} too early", name(key));
                return Err(Violation::new(ViolationKind::NewestRecordRemoved, reason));
            }
            if let Some((earlier, _)) = left.range(..offset).find(|(_, other)| key_of(**other) == key_of(*value)) {
                let reason = format!(
                    "{}: broker {broker} removed the tombstone at {offset}, but not the record at {earlier}",
                    name(key)
                );
                return Err(Violation::new(ViolationKind::TombstoneMissing, reason));
            }
        }
        Ok(())
    }

    /// Checks that a log has the newest committed record of each key, if that is below an offset.
    pub(super) fn check_newest(
        &self,
        key: TopicIdPartition,
        broker: usize,
        log: &[Entry],
        below: Offset,
    ) -> Result<(), Violation> {
        let Some((history, delete_retention_ms)) = self.partitions.get(&key).zip(self.compacted.get(&key.topic)) else {
            return Ok(());
        };
        let found = newest(log.iter().map(|entry| (entry.offset, entry.value)));
        let committed = history.newest_committed(*delete_retention_ms).into_values();
        for (offset, value) in committed.filter(|(offset, _)| *offset < below) {
            if !log.iter().any(|entry| (entry.offset, entry.value) == (offset, value)) {
                let reason = format!(
                    "{}: broker {broker} lacks {value:x} at {offset}, the newest record of its key; it has {:?}",
                    name(key),
                    found.get(&key_of(value))
                );
                return Err(Violation::new(ViolationKind::NewestRecordRemoved, reason));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::record::number;
    use crate::cluster::workload::Observation;

    const KEY: TopicIdPartition = TopicIdPartition { topic: TopicId::ZERO, partition: 0 };

    /// A compacted partition with these acknowledged records, and its whole log.
    fn acknowledged(values: Vec<u64>) -> (Records, Vec<Entry>) {
        let mut records = Records::default();
        records.add_compacted_topic(TopicId::ZERO, 100);
        let log = (0..).zip(&values).map(|(offset, value)| Entry { offset, value: *value, leader_epoch: 1 }).collect();
        records.observe(1, &Observation::Sent { key: KEY, values: values.clone() }).expect("noted");
        let acknowledged = Observation::Acknowledged { key: KEY, base_offset: 0, leader_epoch: 1, values };
        records.observe(1, &acknowledged).expect("good");
        (records, log)
    }

    #[test]
    fn a_log_has_the_newest_record_of_each_key_at_its_offset() {
        let (records, log) = acknowledged(vec![number(1, 1, 5, false), number(1, 2, 6, false), number(1, 3, 5, false)]);
        let check = |log: &[Entry]| records.check_log(KEY, 1, log, |_| true);
        check(&log).expect("nothing is removed");
        check(&log[1..]).expect("the first record was replaced by the last one");
        check(&log[..2]).expect_err("the last record is missing");
        check(&log[2..]).expect_err("key 6 is missing");
        check(&[log[1], Entry { offset: 3, ..log[2] }]).expect_err("the last record has moved");
        check(&[log[2], log[1]]).expect_err("the order has changed");
    }

    #[test]
    fn a_tombstone_stays_for_the_delete_retention_and_longer_than_the_records_before_it() {
        let (mut records, log) =
            acknowledged(vec![number(1, 1, 5, false), number(1, 2, 6, false), number(1, 3, 5, true)]);
        let without = [log[1]];
        records.check_log(KEY, 1, &without, |_| true).expect_err("no pass has found the tombstone");
        let start = |records: &mut Records, broker, now_ms| {
            records.compaction_started(KEY, broker, log.clone(), (3, now_ms)).expect("good");
        };
        start(&mut records, 1, 1_000);
        records.compaction_completed(KEY, 1, &log[1..], 3).expect("the tombstone stays");
        start(&mut records, 1, 1_099);
        records.compaction_completed(KEY, 1, &without, 3).expect_err("it is removed too early");
        start(&mut records, 2, 1_100);
        records.compaction_completed(KEY, 2, &without, 3).expect("it may be removed now");
        records.compaction_completed(KEY, 2, &log[..2], 3).expect_err("the deleted record is back");
        records.compaction_completed(KEY, 1, &without, 3).expect_err("the pass of broker 1 began too early");
        records.check_log(KEY, 3, &without, |_| true).expect("it has copied the compacted log");
    }

    #[test]
    fn a_recovered_leader_has_the_newest_record_of_each_key_that_is_left() {
        let (records, log) = acknowledged(vec![number(1, 1, 5, false), number(1, 2, 6, false), number(1, 3, 5, false)]);
        let history = &records.partitions[&KEY];
        let find = |leader: &[Entry], candidate: &[Entry]| history.find_newer(leader, candidate, 100).copied();
        assert_eq!(find(&log[1..], &log), None, "a later record has replaced the first one");
        assert_eq!(
            find(&log[1..2], &log[..2]),
            Some(log[0]),
            "the later record is lost, and the candidate has the first"
        );
        assert_eq!(find(&log[..2], &log), Some(log[2]));
    }

    #[test]
    fn a_recovered_leader_may_lack_a_deleted_key_whose_next_record_is_lost() {
        let (mut records, log) =
            acknowledged(vec![number(1, 1, 5, false), number(1, 2, 5, true), number(1, 3, 5, false)]);
        let find = |records: &Records| records.partitions[&KEY].find_newer(&[], &log[..2], 100).copied();
        records.compaction_started(KEY, 1, log.clone(), (3, 1_000)).expect("good");
        assert_eq!(find(&records), Some(log[0]), "no replica can have removed the tombstone");
        records.compaction_started(KEY, 1, log.clone(), (3, 1_100)).expect("good");
        assert_eq!(find(&records), None);
    }

    #[test]
    fn a_committed_tombstone_deletes_its_key_even_if_no_client_has_seen_it() {
        let (mut records, mut log) = acknowledged(vec![number(1, 1, 5, false)]);
        // After a loss of power, compaction passes no longer add to the committed records.
        records
            .recover(KEY, (odradek_model::BrokerId(1), 2), [].into_iter(), |_| log.clone())
            .expect("nothing is lost");
        log.push(Entry { offset: 1, value: number(1, 2, 5, true), leader_epoch: 2 });
        let mut find_after_pass = |high_watermark, now_ms| {
            records.compaction_started(KEY, 1, log.clone(), (high_watermark, now_ms)).expect("good");
            records.partitions[&KEY].find_newer(&[], &log[..1], 100).copied()
        };
        assert_eq!(find_after_pass(1, 1_000), Some(log[0]));
        assert_eq!(find_after_pass(1, 1_100), Some(log[0]), "the tombstone is not committed");
        assert_eq!(find_after_pass(2, 1_100), None);
    }

    #[test]
    fn a_follower_may_keep_uncommitted_records_below_the_log_start() {
        let (mut records, mut log) = acknowledged(vec![number(1, 1, 5, false), number(1, 2, 6, false)]);
        log[0].value = number(2, 1, 5, false);
        records.compaction_started(KEY, 1, log.clone(), (2, 1_000)).expect_err("clients could read that record");
        records.log_start_raised(KEY, 1, (None, None)).expect("noted");
        records.compaction_started(KEY, 1, log, (2, 1_000)).expect("no client can read it");
    }
}
