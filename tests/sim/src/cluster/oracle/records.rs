// SPDX-License-Identifier: Apache-2.0
//! Checks the records that clients sent, had acknowledged and read, and the records that are on the disks at the end of
//! the run.

mod compaction;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use odradek_disk::{Disk, OpenMode, SimulatedDisk};
use odradek_metadata::PartitionImage;
use odradek_model::{BrokerId, LeaderEpoch, Offset, ProducerIdAndEpoch, TopicId, TopicIdPartition};
use odradek_records::{Batches, ControlRecord};

use self::compaction::Passes;
use super::{Violation, ViolationKind, name};
use crate::cluster::record;
use crate::cluster::workload::Observation;

/// A record of a log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::cluster) struct Entry {
    pub(in crate::cluster) offset: Offset,
    /// The number of the record or of the transaction marker.
    pub(in crate::cluster) value: u64,
    pub(in crate::cluster) leader_epoch: LeaderEpoch,
}

/// The records up to the first invalid batch.
pub(in crate::cluster) fn entries(bytes: &[u8]) -> Vec<Entry> {
    let mut entries = Vec::new();
    for batch in Batches::new(bytes).map_while(Result::ok) {
        if batch.verify().is_err() {
            break;
        }
        let records = batch.records().expect("uncompressed records");
        let producer = ProducerIdAndEpoch { id: batch.header.producer_id, epoch: batch.header.producer_epoch };
        for record in records.iter().map_while(Result::ok) {
            let value = if batch.header.is_control() {
                let control = ControlRecord::parse(record.key, record.value).expect("a transaction marker");
                record::marker(producer, matches!(control, ControlRecord::Commit { .. }))
            } else {
                record::parse(&record)
            };
            entries.push(Entry {
                offset: batch.header.base_offset + i64::from(record.offset_delta),
                value,
                leader_epoch: batch.header.partition_leader_epoch,
            });
        }
    }
    entries
}

/// The records in the segments of a log's folder.
pub(in crate::cluster) fn entries_on_disk(disk: &SimulatedDisk, folder: &Path) -> Vec<Entry> {
    segments_on_disk(disk, folder).iter().flat_map(|segment| entries(segment)).collect()
}

/// The contents of the segments in a log's folder.
pub(in crate::cluster) fn segments_on_disk(disk: &SimulatedDisk, folder: &Path) -> Vec<Vec<u8>> {
    let mut found = Vec::new();
    let Ok(listed) = disk.list(folder) else { return found };
    let is_segment = |name: &str| Path::new(name).extension().is_some_and(|extension| extension == "log");
    for entry in listed.into_iter().filter(|entry| is_segment(&entry.name)) {
        let file = disk.open(&folder.join(&entry.name), OpenMode::Read).expect("it is listed");
        let mut bytes = Vec::new();
        file.read_append(&mut bytes, entry.len as usize, 0).expect("it can be read");
        found.push(bytes);
    }
    found
}

#[derive(Debug, Default)]
struct PartitionHistory {
    sent: BTreeSet<u64>,
    /// Records that were acknowledged with acks=all, or read below the high watermark.
    committed: BTreeMap<Offset, u64>,
    /// Records that were acknowledged by a later batch of their producer, with the offset of that batch.
    preceding: BTreeMap<u64, Offset>,
    /// The leader epochs of records that were read.
    epochs: BTreeMap<Offset, LeaderEpoch>,
    /// The highest log start offset of any replica.
    start: Offset,
    /// If the topic is compacted.
    passes: Passes,
}

#[derive(Debug, Default)]
pub(in crate::cluster) struct Records {
    partitions: BTreeMap<TopicIdPartition, PartitionHistory>,
    /// The leader epoch and high watermark of a broker's last response to a client.
    high_watermarks: BTreeMap<(usize, usize, TopicIdPartition), (LeaderEpoch, Offset)>,
    /// The highest and the last leader epoch that acknowledged a client's records.
    acknowledged_epochs: BTreeMap<(usize, TopicIdPartition), (LeaderEpoch, LeaderEpoch)>,
    /// The last end offset that a client has listed.
    end_offsets: BTreeMap<(usize, TopicIdPartition), Offset>,
    deleted: BTreeSet<TopicId>,
    /// Compacted topics with their `delete.retention.ms`.
    compacted: BTreeMap<TopicId, i64>,
    /// Compacted topics with transactions. The newest record of a key may be aborted, so `removals` checks which remain.
    compacted_with_transactions: BTreeSet<TopicId>,
    /// From this epoch on, leaders may lack what was committed before, as no replica had all of it after a loss of
    /// power.
    recovered: BTreeMap<TopicIdPartition, LeaderEpoch>,
    pub(in crate::cluster) acknowledged: u64,
    pub(in crate::cluster) read: u64,
}

impl Records {
    /// After a loss of power the partition has elected a leader that may lack committed records. Those that it lacks
    /// are lost. None of the candidates may have one of them.
    pub(in crate::cluster) fn recover(
        &mut self,
        key: TopicIdPartition,
        (leader, leader_epoch): (BrokerId, LeaderEpoch),
        candidates: impl Iterator<Item = BrokerId>,
        log_of: impl Fn(BrokerId) -> Vec<Entry>,
    ) -> Result<(), Violation> {
        self.recovered.insert(key, leader_epoch);
        let Some(history) = self.partitions.get_mut(&key) else { return Ok(()) };
        let log = log_of(leader);
        let found: BTreeSet<_> = log.iter().map(|entry| (entry.offset, entry.value)).collect();
        let start = log.first().map_or(history.start, |entry| entry.offset.min(history.start));
        let committed = history.committed.range(start..).map(|(offset, value)| (*offset, *value));
        let lost: BTreeSet<_> = committed.filter(|record| !found.contains(record)).collect();
        for candidate in candidates {
            let found = log_of(candidate);
            let kept = match self.compacted.get(&key.topic) {
                Some(delete_retention_ms) => history.find_newer(&log, &found, *delete_retention_ms),
                // Whether a missing record was lost or compacted is known only beyond the leader's last one.
                None if self.compacted_with_transactions.contains(&key.topic) => found.iter().find(|entry| {
                    log.last().is_none_or(|last| last.offset < entry.offset)
                        && lost.contains(&(entry.offset, entry.value))
                }),
                None => found.iter().find(|entry| lost.contains(&(entry.offset, entry.value))),
            };
            if let Some(kept) = kept {
                let reason = format!("{}: {leader} was elected without {kept:?}, which {candidate} has", name(key));
                return Err(Violation::new(ViolationKind::ShorterLogElected, reason));
            }
        }
        history.passes.truncate(log.last().map_or(0, |entry| entry.offset + 1));
        // Below the start, records may have been deleted or lost.
        for (offset, _) in history.committed.extract_if(.., |offset, value| !found.contains(&(*offset, *value))) {
            history.epochs.remove(&offset);
        }
        Ok(())
    }

    /// A record has become part of a committed chain in the bucket. It now counts as committed, whichever replica leads.
    pub(in crate::cluster) fn uploaded(&mut self, key: TopicIdPartition, entry: Entry) -> Result<(), Violation> {
        self.commit(key, entry, "uploaded")
    }

    /// The records below this offset may be gone from the bucket and from all replicas, so that others can get their offsets.
    pub(in crate::cluster) fn forget_below(&mut self, key: TopicIdPartition, offset: Offset) {
        let history = self.partitions.entry(key).or_default();
        history.committed = history.committed.split_off(&offset);
        history.epochs = history.epochs.split_off(&offset);
    }

    /// Any leader of this partition may lack committed records.
    pub(in crate::cluster) fn allow_unclean_elections(&mut self, key: TopicIdPartition) {
        self.recovered.insert(key, LeaderEpoch::MAX);
    }

    /// Whether the partition had a leader that may have lacked committed records.
    pub(in crate::cluster) fn may_have_lost(&self, key: TopicIdPartition) -> bool {
        self.recovered.contains_key(&key)
    }

    /// The topics with such partitions.
    pub(super) fn recovered_topics(&self) -> impl Iterator<Item = TopicId> {
        self.recovered.keys().map(|key| key.topic)
    }

    /// Whether a later leader may lack what was committed in this epoch.
    fn is_superseded(&self, key: TopicIdPartition, leader_epoch: LeaderEpoch) -> bool {
        self.recovered.get(&key).is_some_and(|recovered| leader_epoch < *recovered)
    }

    /// Whether a client has requested the topic's deletion.
    pub(in crate::cluster) fn may_be_deleted(&self, topic: TopicId) -> bool {
        self.deleted.contains(&topic)
    }

    /// Checks that a replica that may be elected has all records that clients know to be committed.
    pub(in crate::cluster) fn check_eligible(
        &self,
        key: TopicIdPartition,
        broker: BrokerId,
        log_end: Offset,
        partition: &PartitionImage,
    ) -> Result<(), Violation> {
        let last = self.partitions.get(&key).and_then(|history| history.committed.keys().next_back());
        match last {
            Some(last) if *last >= log_end => Err(Violation::new(
                ViolationKind::IncompleteReplicaEligible,
                format!(
                    "{}: broker {broker} may be elected, but its log ends at {log_end}, and {last} was committed: {partition:?}",
                    name(key)
                ),
            )),
            _ => Ok(()),
        }
    }

    /// Partitions with records.
    pub(in crate::cluster) fn keys(&self) -> impl Iterator<Item = TopicIdPartition> {
        self.partitions.keys().copied()
    }

    pub(super) fn observe(&mut self, client: usize, observation: &Observation) -> Result<(), Violation> {
        match observation {
            Observation::Sent { key, values } => {
                self.partitions.entry(*key).or_default().sent.extend(values);
                Ok(())
            }
            Observation::Acknowledged { key, base_offset, leader_epoch, values } => {
                self.acknowledged += values.len() as u64;
                let epochs = self.acknowledged_epochs.entry((client, *key)).or_insert((-1, -1));
                *epochs = (epochs.0.max(*leader_epoch), *leader_epoch);
                if self.is_superseded(*key, *leader_epoch) {
                    return Ok(());
                }
                for (offset, value) in (*base_offset..).zip(values) {
                    let entry = Entry { offset, value: *value, leader_epoch: *leader_epoch };
                    self.commit(*key, entry, "acknowledged")?;
                }
                Ok(())
            }
            Observation::AcknowledgedImplicitly { key, below, values } => {
                self.partitions.entry(*key).or_default().preceding.extend(values.iter().map(|value| (*value, *below)));
                Ok(())
            }
            Observation::Read { key, from, is_leader, leader_epoch, high_watermark, records } => {
                // The high watermark of a follower may fall with a restart.
                if *is_leader {
                    self.check_high_watermark((client, *from), *key, *leader_epoch, *high_watermark)?;
                }
                for entry in entries(records) {
                    self.read += 1;
                    if entry.offset >= *high_watermark || self.is_superseded(*key, *leader_epoch) {
                        continue;
                    }
                    self.commit(*key, entry, "read")?;
                    self.check_epoch(*key, entry)?;
                }
                Ok(())
            }
            Observation::OutOfOrder { key, leader_epoch, has_later_batch } => {
                self.check_out_of_order(client, *key, *leader_epoch, *has_later_batch)
            }
            Observation::OutOfRange { key, .. } if self.may_have_lost(*key) => Ok(()),
            // Retention may have deleted the next records, but none that were not committed.
            Observation::OutOfRange { offset, start, end, .. } if offset < start && start <= end => Ok(()),
            Observation::OutOfRange { key, offset, .. } => Err(Violation::new(
                ViolationKind::CommittedRecordLost,
                format!("{}: client {client} had read up to {offset}, now out of range", name(*key)),
            )),
            Observation::EndOffset { key, offset } => {
                let before = self.end_offsets.insert((client, *key), *offset).unwrap_or(0);
                if *offset < before && !self.may_have_lost(*key) {
                    let reason = format!("{}: client {client} listed end {before}, then {offset}", name(*key));
                    return Err(Violation::new(ViolationKind::EndOffsetFell, reason));
                }
                Ok(())
            }
            Observation::DeleteRecordsSent { key, offset } => self.log_start_raised(*key, *offset, (None, None)),
            Observation::DeletionSent(topic) => {
                self.deleted.insert(*topic);
                Ok(())
            }
            Observation::SentInTransaction { .. }
            | Observation::OffsetInTransaction { .. }
            | Observation::ProcessedOffsetFetchSent { .. }
            | Observation::ProcessedOffsetFetched { .. }
            | Observation::Transaction(_)
            | Observation::CommitSent(_)
            | Observation::CommitAcknowledged(_)
            | Observation::CommitRefused(_)
            | Observation::ReadCommitted { .. }
            | Observation::RecordsDeleted { .. }
            | Observation::AdminCommand(_)
            | Observation::SecurityChangeSent(_)
            | Observation::MoveSent(_)
            | Observation::OffsetCommitSent { .. }
            | Observation::OffsetCommitted { .. }
            | Observation::OffsetFetched { .. } => Ok(()),
        }
    }

    /// Checks that a leader had a reason to refuse the oldest batch of a producer.
    fn check_out_of_order(
        &self,
        client: usize,
        key: TopicIdPartition,
        leader_epoch: LeaderEpoch,
        has_later_batch: bool,
    ) -> Result<(), Violation> {
        // An old leader that does not know its successor yet lacks the batches that the successor acknowledged,
        // as in Kafka. The client resets its producer epoch (KIP-360). So it does if its batches were lost.
        let acknowledged = self.acknowledged_epochs.get(&(client, key));
        let may_lack =
            acknowledged.is_some_and(|(highest, last)| leader_epoch < *highest || self.is_superseded(key, *last));
        // A replica that has copied only the later batch does not recognize the retry of a deleted one, as in Kafka.
        let may_be_deleted = has_later_batch && !self.has_all_records(key);
        if may_lack || may_be_deleted {
            return Ok(());
        }
        Err(Violation::new(
            ViolationKind::BatchOvertaken,
            format!(
                "{}: the leader of epoch {leader_epoch} refuses the oldest batch of client {client}: it lacks acknowledged batches, \
             or has appended a later one",
                name(key)
            ),
        ))
    }

    /// Whether neither compaction nor a raised log start has deleted records.
    fn has_all_records(&self, key: TopicIdPartition) -> bool {
        !self.is_compacted(key) && self.partitions.get(&key).is_none_or(|history| history.start == 0)
    }

    fn check_high_watermark(
        &mut self,
        (client, from): (usize, usize),
        key: TopicIdPartition,
        epoch: LeaderEpoch,
        high_watermark: Offset,
    ) -> Result<(), Violation> {
        let now = (epoch, high_watermark);
        let before = self.high_watermarks.insert((client, from, key), now).unwrap_or((-1, 0));
        if now < before {
            let partition = name(key);
            let reason =
                format!("{partition}: broker {from} had leader epoch and high watermark {before:?}, then {now:?}");
            return Err(Violation::new(ViolationKind::EndOffsetFell, reason));
        }
        Ok(())
    }

    fn commit(&mut self, key: TopicIdPartition, entry: Entry, how: &str) -> Result<(), Violation> {
        let history = self.partitions.entry(key).or_default();
        let Entry { offset, value, .. } = entry;
        if !history.sent.contains(&value) && !record::is_marker(value) {
            return Err(Violation::new(
                ViolationKind::UnsentRecordStored,
                format!("{}: {value:x} was {how} at {offset}, but never sent", name(key)),
            ));
        }
        match history.committed.insert(offset, value) {
            Some(other) if other != value => {
                let reason = format!("{}: {value:x} was {how} at {offset}, where {other:x} was committed", name(key));
                Err(Violation::new(ViolationKind::CommittedRecordLost, reason))
            }
            _ => Ok(()),
        }
    }

    /// Leader epochs rise with the offsets, and that of a record never changes.
    fn check_epoch(&mut self, key: TopicIdPartition, entry: Entry) -> Result<(), Violation> {
        let epochs = &mut self.partitions.entry(key).or_default().epochs;
        let Entry { offset, leader_epoch, .. } = entry;
        let below = epochs.range(..offset).next_back().is_none_or(|(_, epoch)| *epoch <= leader_epoch);
        let above = epochs.range(offset + 1..).next().is_none_or(|(_, epoch)| *epoch >= leader_epoch);
        let same = epochs.insert(offset, leader_epoch).is_none_or(|epoch| epoch == leader_epoch);
        if below && above && same {
            Ok(())
        } else {
            Err(Violation::new(
                ViolationKind::RecordsOutOfOrder,
                format!("{}: leader epoch {leader_epoch} at {offset} is out of order", name(key)),
            ))
        }
    }

    /// Retention or a client has raised the log start offset of a replica. `left` is the size of the remaining log, if it is known,
    /// and `kept` the topic's setting. Other replicas may begin there too from now on, as followers take over their
    /// leader's log start.
    pub(in crate::cluster) fn log_start_raised(
        &mut self,
        key: TopicIdPartition,
        start: Offset,
        (left, kept): (Option<u64>, Option<u64>),
    ) -> Result<(), Violation> {
        let history = self.partitions.entry(key).or_default();
        history.start = history.start.max(start);
        match left {
            Some(left) if kept.is_none_or(|kept| left < kept) => Err(Violation::new(
                ViolationKind::RetentionDeletedTooMuch,
                format!(
                    "{}: retention deleted records below {start}, and {left} bytes are left of {kept:?}",
                    name(key)
                ),
            )),
            _ => Ok(()),
        }
    }

    /// Checks a replica's log when no client writes any more. It must have all committed records above the log
    /// start, those of idempotent producers once and in order, and no records that were never sent.
    pub(in crate::cluster) fn check_log(
        &self,
        key: TopicIdPartition,
        broker: usize,
        log: &[Entry],
        is_idempotent: impl Fn(u64) -> bool,
    ) -> Result<(), Violation> {
        let Some(history) = self.partitions.get(&key) else { return Ok(()) };
        // The size of the log proves nothing: a leader may have deleted segments because of a tail that it truncated
        // later.
        let start = log.first().map_or(history.start, |entry| entry.offset.min(history.start));
        let by_offset: BTreeMap<Offset, u64> = log.iter().map(|entry| (entry.offset, entry.value)).collect();
        let is_compacted = self.is_compacted(key);
        if is_compacted && !self.may_have_lost(key) {
            self.check_newest(key, broker, log, Offset::MAX)?;
        }
        for (offset, value) in history.committed.range(start..).filter(|_| !is_compacted) {
            if by_offset.get(offset) != Some(value) {
                let found = by_offset.get(offset);
                let reason = format!(
                    "{}: broker {broker} has {found:x?} at {offset}, where {value:x} was committed; its log is {:?}, and may \
                     start at {}",
                    name(key),
                    log.first().zip(log.last()).map(|(first, last)| first.offset..last.offset + 1),
                    history.start
                );
                return Err(Violation::new(ViolationKind::CommittedRecordLost, reason));
            }
        }
        if self.has_all_records(key) && !self.may_have_lost(key) {
            let offsets: BTreeMap<u64, Offset> = log.iter().map(|entry| (entry.value, entry.offset)).collect();
            let is_missing = |(value, below): &(&u64, &Offset)| offsets.get(value).is_none_or(|offset| offset >= below);
            if let Some((value, below)) = history.preceding.iter().find(is_missing) {
                let reason = format!("{}: broker {broker} lacks {value:x}, whose successor is at {below}", name(key));
                return Err(Violation::new(ViolationKind::BatchOvertaken, reason));
            }
        }
        let mut last: BTreeMap<u64, u64> = BTreeMap::new();
        for (index, entry) in log.iter().enumerate() {
            let is_next = match log.get(index.wrapping_sub(1)) {
                Some(before) if is_compacted => entry.offset > before.offset,
                Some(before) => entry.offset == before.offset + 1,
                None => true,
            };
            if !is_next {
                return Err(Violation::new(
                    ViolationKind::RecordsOutOfOrder,
                    format!("{}: broker {broker} has a gap before {}", name(key), entry.offset),
                ));
            }
            if !history.sent.contains(&entry.value) && !record::is_marker(entry.value) {
                let reason = format!("{}: broker {broker} has {:x}, which was never sent", name(key), entry.value);
                return Err(Violation::new(ViolationKind::UnsentRecordStored, reason));
            }
            let producer = record::producer_of(entry.value);
            if is_idempotent(producer)
                && let Some(before) = last.insert(producer, entry.value)
                && before >= entry.value
            {
                let reason = format!("{}: broker {broker} has {:x} after {before:x}", name(key), entry.value);
                return Err(Violation::new(ViolationKind::RecordsOutOfOrder, reason));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_old_leader_may_lack_acknowledged_batches() {
        let key = TopicIdPartition { topic: TopicId::ZERO, partition: 0 };
        let out_of_order = |leader_epoch| Observation::OutOfOrder { key, leader_epoch, has_later_batch: false };
        let mut records = Records::default();
        records.observe(2, &out_of_order(7)).expect_err("nothing was acknowledged in a later epoch");
        let mut acknowledge = |client, base_offset, leader_epoch| {
            let values = vec![base_offset as u64];
            records.observe(client, &Observation::Sent { key, values: values.clone() }).expect("noted");
            records
                .observe(client, &Observation::Acknowledged { key, base_offset, leader_epoch, values })
                .expect("good");
        };
        acknowledge(2, 0, 8);
        acknowledge(2, 1, 7);
        acknowledge(3, 2, 9);
        records.observe(2, &out_of_order(7)).expect("it lacks the batch of epoch 8");
        records.observe(2, &out_of_order(8)).expect_err("it has appended that batch itself");
        records.observe(2, &out_of_order(9)).expect_err("it was elected with that batch");
        records.recover(key, (BrokerId(0), 9), [].into_iter(), |_| Vec::new()).expect("no other candidate");
        records.observe(2, &out_of_order(9)).expect("the batch of epoch 8 is lost");
        records.observe(3, &out_of_order(9)).expect_err("epoch 9 has appended that batch itself");
    }

    #[test]
    fn only_records_that_no_candidate_has_may_be_lost() {
        let key = TopicIdPartition { topic: TopicId::ZERO, partition: 0 };
        let acknowledged =
            |leader_epoch| Observation::Acknowledged { key, base_offset: 0, leader_epoch, values: vec![70, 71, 72] };
        let log = |end| (0..end).map(|offset| Entry { offset, value: 70 + offset as u64, leader_epoch: 1 }).collect();
        // Broker 2 has two records, broker 1 has one.
        let log_of = |broker: BrokerId| log(i64::from(broker.0));
        let recover = |leader, candidate| {
            let mut records = Records::default();
            records.observe(1, &Observation::Sent { key, values: vec![70, 71, 72] }).expect("noted");
            records.observe(1, &acknowledged(1)).expect("good");
            let outcome = records.recover(key, (BrokerId(leader), 2), [BrokerId(candidate)].into_iter(), log_of);
            outcome.map(|()| records)
        };
        recover(1, 2).expect_err("the other replica has one more");
        let mut records = recover(2, 1).expect("no replica has more");
        records.observe(1, &acknowledged(1)).expect("a late response");
        records.check_log(key, 2, &log_of(BrokerId(2)), |_| false).expect("it has everything that is left");
        records.check_log(key, 1, &log_of(BrokerId(1)), |_| false).expect_err("one record is missing");
        records.observe(1, &acknowledged(2)).expect("they were sent again");
        records.check_log(key, 2, &log_of(BrokerId(2)), |_| false).expect_err("the last record is missing");
    }

    #[test]
    fn only_retention_may_remove_the_beginning_of_a_log() {
        let key = TopicIdPartition { topic: TopicId::ZERO, partition: 0 };
        let mut records = Records::default();
        let values = vec![70, 71, 72];
        records.observe(1, &Observation::Sent { key, values: values.clone() }).expect("noted");
        records
            .observe(1, &Observation::Acknowledged { key, base_offset: 0, leader_epoch: 1, values: values.clone() })
            .expect("good");
        let log: Vec<_> =
            (0..).zip(&values).map(|(offset, value)| Entry { offset, value: *value, leader_epoch: 1 }).collect();
        let check = |records: &Records, log: &[Entry]| records.check_log(key, 1, log, |_| false);
        check(&records, &log).expect("complete");
        check(&records, &log[1..]).expect_err("nothing was deleted");
        records.log_start_raised(key, 1, (Some(99), Some(100))).expect_err("too little is left");
        records.log_start_raised(key, 1, (Some(100), None)).expect_err("the topic has no retention by bytes");
        records.log_start_raised(key, 1, (Some(100), Some(100))).expect("one record was deleted");
        check(&records, &log[1..]).expect("it starts at the raised log start");
        check(&records, &log).expect("another replica has deleted nothing yet");
        check(&records, &log[2..]).expect_err("one more is missing");
        check(&records, &[]).expect_err("two more are missing");
        records.log_start_raised(key, 3, (None, Some(100))).expect("the remaining size is unknown");
        check(&records, &[]).expect("all may be deleted");
    }

    #[test]
    fn a_record_below_a_requested_log_start_may_be_lost_with_the_power() {
        let key = TopicIdPartition { topic: TopicId::ZERO, partition: 0 };
        let acknowledged =
            |leader_epoch, value| Observation::Acknowledged { key, base_offset: 0, leader_epoch, values: vec![value] };
        let mut records = Records::default();
        records.observe(1, &Observation::Sent { key, values: vec![70, 71] }).expect("noted");
        records.observe(1, &acknowledged(1, 70)).expect("good");
        records.observe(1, &Observation::DeleteRecordsSent { key, offset: 1 }).expect("noted");
        records.recover(key, (BrokerId(0), 2), [].into_iter(), |_| Vec::new()).expect("no other candidate");
        records.observe(1, &acknowledged(2, 71)).expect("the new leader has an empty log, and uses offset 0 again");
    }
}
