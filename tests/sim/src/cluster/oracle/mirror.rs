// SPDX-License-Identifier: Apache-2.0
//! Compares the log of a mirrored partition with what the source has written.
//!
//! - Each copied record was the source's at that offset, and all of them belong to one history of the source.
//! - No record is missing between them, unless the topic is compacted.
//! - A consumer with `read_committed` gets exactly the records that the source has committed.
//! - Records are deleted only below a log start of the source, and only after the delay.
//! - The leader epochs of a read-only topic contain only the source's records, and those of a writable one contain none.
//! - No acknowledged record of a local producer is lost.
//!
//! A compacted topic may keep records that the source has lost, but only if the source's cleaner has removed all values that it had
//! at those offsets instead. No consumer can tell that from ordinary compaction, so the metadata must have a warning by then.

use std::collections::{BTreeMap, BTreeSet};

use odradek_model::{LeaderEpoch, Offset, TopicIdPartition};
use odradek_records::{Batches, ControlRecord};

use crate::cluster::profile::MirrorProfile;
use crate::cluster::record;
use crate::cluster::source::{BatchId, Content, History, Outcomes, Source, WrittenBatch};
use crate::{Violation, ViolationKind};

/// What consumers can read from a replica.
#[derive(Debug)]
pub(in crate::cluster) struct LocalLog {
    pub(in crate::cluster) start: Offset,
    pub(in crate::cluster) last_stable_offset: Offset,
    pub(in crate::cluster) high_watermark: Offset,
    pub(in crate::cluster) end: Offset,
    pub(in crate::cluster) batches: Vec<u8>,
    /// The offsets and numbers of the records for `read_committed`.
    pub(in crate::cluster) visible: Vec<(Offset, u64)>,
    /// Whether faults beyond the budget may have cost this cluster records, or its log start.
    pub(in crate::cluster) may_have_lost: bool,
    pub(in crate::cluster) is_tiered: bool,
}

/// A record or a transaction marker.
#[derive(Clone, Copy, Debug)]
struct Item {
    offset: Offset,
    leader_epoch: LeaderEpoch,
    /// `None` for a marker.
    number: Option<u64>,
    /// `None` if this cluster has written it.
    origin: Option<BatchId>,
}

impl LocalLog {
    fn items(&self, history: &History) -> Vec<Item> {
        let mut items = Vec::new();
        for batch in Batches::new(&self.batches).map_while(Result::ok) {
            let header = batch.header;
            for record in batch.records().expect("uncompressed records").iter().map_while(Result::ok) {
                let offset = header.base_offset + i64::from(record.offset_delta);
                let find_marker = |epoch: i32, is_commit| {
                    let is_same = |written: &WrittenBatch| {
                        (written.offsets.start, written.transaction_of) == (offset, Some(header.producer_id))
                            && written.content == Content::Marker { is_commit }
                    };
                    usize::try_from(epoch).ok().filter(|id| history.batches().get(*id).is_some_and(is_same))
                };
                let number = (!header.is_control()).then(|| record::parse(&record));
                let origin = match number.ok_or_else(|| ControlRecord::parse(record.key, record.value)) {
                    Ok(number) => history.batch_of(number),
                    Err(Ok(ControlRecord::Commit { coordinator_epoch })) => find_marker(coordinator_epoch, true),
                    Err(Ok(ControlRecord::Abort { coordinator_epoch })) => find_marker(coordinator_epoch, false),
                    Err(_) => continue,
                };
                items.push(Item { offset, leader_epoch: header.partition_leader_epoch, number, origin });
            }
        }
        items.retain(|item| (self.start..self.high_watermark).contains(&item.offset));
        items
    }
}

/// The checker of one partition of this cluster.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub(in crate::cluster) struct CopyChecker {
    /// The partition that the metadata names as its origin.
    pub(in crate::cluster) source_key: TopicIdPartition,
    read_only_epochs: BTreeSet<LeaderEpoch>,
    writable_epochs: BTreeSet<LeaderEpoch>,
    /// A promotion follows the source's log start without the delay.
    pub(in crate::cluster) was_promoting: bool,
    /// Whether the metadata has said that the partition may keep keys that the source no longer has.
    pub(in crate::cluster) was_warned: bool,
    /// Whether the log has had a record of a local producer that the source lacks.
    pub(in crate::cluster) has_local_record: bool,
    /// The offsets of the copied records in the last check, from the highest log start so far on.
    copied: Vec<Offset>,
    highest_start: Offset,
    pub(in crate::cluster) acknowledged: BTreeMap<Offset, u64>,
    /// The keys of the records that the source has lost, and after which the mirror has continued.
    lost_keys: Option<BTreeSet<u64>>,
    /// A restore ends open transactions with markers of its own, after which nothing may be copied.
    is_restored: bool,
}

fn fail(kind: ViolationKind, reason: String) -> Result<(), Violation> {
    Err(Violation::new(kind, reason))
}

impl CopyChecker {
    pub(in crate::cluster) fn new(source_key: TopicIdPartition) -> Self {
        Self {
            source_key,
            read_only_epochs: BTreeSet::new(),
            writable_epochs: BTreeSet::new(),
            was_promoting: false,
            was_warned: false,
            has_local_record: false,
            copied: Vec::new(),
            highest_start: 0,
            acknowledged: BTreeMap::new(),
            lost_keys: None,
            is_restored: false,
        }
    }

    pub(in crate::cluster) fn note_epoch(&mut self, leader_epoch: LeaderEpoch, is_read_only: bool) {
        if is_read_only { &mut self.read_only_epochs } else { &mut self.writable_epochs }.insert(leader_epoch);
    }

    /// The log returns to an earlier state. If the backup lacks the partition, the mirror adds it again with the same leader epochs.
    pub(in crate::cluster) fn restore(&mut self) {
        let (lost_keys, was_warned) = (self.lost_keys.take(), self.was_warned);
        *self = Self { is_restored: true, lost_keys, was_warned, ..Self::new(self.source_key) };
    }

    /// Whether the log has held records of two histories.
    pub(in crate::cluster) fn is_mixed(&self) -> bool {
        self.lost_keys.is_some()
    }

    /// Checks the properties that hold at all times.
    pub(in crate::cluster) fn check(&mut self, log: &LocalLog, source: &Source, now: u64) -> Result<(), Violation> {
        let items = log.items(&source.history);
        self.check_origins(&items, &source.history)?;
        self.has_local_record |= items.iter().any(|item| item.number.is_some() && item.origin.is_none());
        let copied: Vec<_> = items.iter().filter_map(|item| Some((item.offset, item.origin?))).collect();
        let path = source.history.path_to(copied.last().map(|(_, id)| *id));
        let outcomes = self.check_histories(&items, &path, source)?;
        if !self.awaits_lost_marker(log, source) {
            check_stable_offset(log, &source.history, &path, &outcomes)?;
        }
        check_read_committed(log, &items, &source.history, &outcomes)?;
        self.check_deletions(log, source, now)?;
        self.copied = copied.iter().map(|(offset, _)| *offset).filter(|offset| *offset >= self.highest_start).collect();
        if log.may_have_lost {
            return Ok(());
        }
        if !source.is_compacted(self.source_key) {
            self.check_gaps(log, &copied, source)?;
        }
        self.check_acknowledged(log, &items)
    }

    /// Checks that the records belong to the history of the last one, which is `path`. Returns the outcomes of their transactions.
    fn check_histories(&mut self, items: &[Item], path: &[BatchId], source: &Source) -> Result<Outcomes, Violation> {
        let (history, log_start) = (&source.history, source.disturbances[&self.source_key].highest_start());
        let (mut outcomes, mut later) = (history.outcomes(path), path.to_vec());
        for item in items.iter().rev() {
            if item.origin.is_some_and(|id| later.binary_search(&id).is_err()) {
                let earlier = history.path_to(item.origin);
                let is_evidence = |batch: &WrittenBatch| {
                    batch.has_value && batch.offsets.end > log_start && batch.offsets.start <= item.offset
                };
                let mut replacements = later.iter().filter(|id| earlier.binary_search(id).is_err());
                let may_be_mixed = source.is_compacted(self.source_key) && self.was_warned;
                if !may_be_mixed || replacements.any(|id| is_evidence(&history[*id])) {
                    let reason =
                        format!("the records after offset {} come from another history of the source", item.offset);
                    return Err(Violation::new(ViolationKind::HistoriesMixed, reason));
                }
                outcomes.extend(history.outcomes(&earlier));
                self.lost_keys.get_or_insert_default();
                later = earlier;
            }
            if item.origin.is_some_and(|id| path.binary_search(&id).is_err()) {
                self.lost_keys.get_or_insert_default().extend(item.number.map(record::key_of));
            }
        }
        Ok(outcomes)
    }

    /// Whether a transaction is open whose records the source has lost, and which the log has deleted since.
    pub(in crate::cluster) fn awaits_lost_marker(&self, log: &LocalLog, source: &Source) -> bool {
        let is_lost = |batch: &WrittenBatch| {
            batch.was_lost
                && batch.key == self.source_key
                && batch.transaction_of.is_some()
                && batch.offsets.start < log.start
        };
        log.last_stable_offset <= log.start
            && log.last_stable_offset < log.high_watermark
            && source.history.batches().iter().any(is_lost)
    }

    fn check_origins(&self, items: &[Item], history: &History) -> Result<(), Violation> {
        let mut first_local = None;
        for item in items {
            let Some(written) = item.origin.map(|id| &history[id]) else {
                if self.read_only_epochs.contains(&item.leader_epoch) && (item.number.is_some() || !self.is_restored) {
                    return fail(
                        ViolationKind::MirrorWritable,
                        format!("{item:x?} was written while the topic was read-only"),
                    );
                }
                first_local = first_local.or(Some(item.offset));
                continue;
            };
            let is_in_place = match (&written.content, item.number) {
                (Content::Records(numbers), Some(number)) => {
                    written.offsets.clone().zip(numbers).any(|at| at == (item.offset, &number))
                }
                _ => true,
            };
            if written.key != self.source_key || !is_in_place {
                return fail(ViolationKind::ForeignRecordCopied, format!("{item:x?} belongs to {written:x?}"));
            }
            if first_local.is_some() || (self.writable_epochs.contains(&item.leader_epoch) && !written.is_from_cluster)
            {
                let reason =
                    format!("{item:x?} was copied into a writable topic, whose own records begin at {first_local:?}");
                return fail(ViolationKind::CopiedIntoWritableTopic, reason);
            }
        }
        Ok(())
    }

    /// A log may begin with the offsets that the mirror has skipped. It may have no other gap.
    fn check_gaps(&self, log: &LocalLog, copied: &[(Offset, BatchId)], source: &Source) -> Result<(), Violation> {
        let Some((first, _)) = copied.first() else { return Ok(()) };
        if *first > log.start.max(source.disturbances[&self.source_key].highest_start()) {
            return fail(
                ViolationKind::CopyHasGap,
                format!("the log starts at {}, but its first record is at {first}", log.start),
            );
        }
        match copied.array_windows().find(|[before, after]| before.0 + 1 != after.0) {
            Some([before, after]) => {
                fail(ViolationKind::CopyHasGap, format!("offset {} follows {}", after.0, before.0))
            }
            None => Ok(()),
        }
    }

    fn check_deletions(&mut self, log: &LocalLog, source: &Source, now: u64) -> Result<(), Violation> {
        let starts = &source.disturbances[&self.source_key].starts;
        let deleted_at = |offset: Offset| starts.iter().find(|(start, _)| *start > offset).map(|(_, at)| *at);
        if log.start > 0 && deleted_at(log.start - 1).is_none() {
            return fail(
                ViolationKind::CopyDeletedEarly,
                format!("the source has deleted nothing up to {}", log.start),
            );
        }
        self.highest_start = self.highest_start.max(log.start);
        // A leader whose next offset is deleted at the source has to delete all its records at once. After a loss, these may be fewer
        // than in the last check.
        let is_partial = self.copied.last().is_some_and(|last| *last >= log.start) && !log.may_have_lost;
        let deleted =
            self.copied.iter().rfind(|offset| **offset < log.start).filter(|_| is_partial && !self.was_promoting);
        match deleted.and_then(|offset| deleted_at(*offset)) {
            Some(at) if now < at + MirrorProfile::DELETION_DELAY_MS => fail(
                ViolationKind::CopyDeletedEarly,
                format!("the log starts at {} only {} ms after the source's", log.start, now - at),
            ),
            _ => Ok(()),
        }
    }

    fn check_acknowledged(&self, log: &LocalLog, items: &[Item]) -> Result<(), Violation> {
        let numbers: BTreeMap<_, _> = items.iter().map(|item| (item.offset, item.number)).collect();
        for (offset, number) in self.acknowledged.range(..log.high_watermark) {
            let has_key =
                |later: &Option<u64>| later.is_some_and(|later| record::key_of(later) == record::key_of(*number));
            let is_replaced = || numbers.range(offset..).any(|(_, later)| has_key(later));
            if numbers.get(offset).map_or_else(|| !is_replaced(), |found| *found != Some(*number)) {
                let reason =
                    format!("{number:x} was acknowledged at {offset}, where the log has {:x?}", numbers.get(offset));
                return fail(ViolationKind::CommittedRecordLost, reason);
            }
        }
        Ok(())
    }

    /// Checks that the log has everything that a consumer of the source can still get. The source has to be at rest.
    pub(in crate::cluster) fn check_complete(&self, log: &LocalLog, source: &Source) -> Result<(), String> {
        let (original, history) = (&source.logs[&self.source_key], &source.history);
        let items = log.items(history);
        let last = items.iter().rev().find_map(|item| item.origin);
        let path = history.path_to(original.last);
        if log.last_stable_offset < original.end {
            return Err(format!(
                "its last stable offset is {}, but the source ends at {}",
                log.last_stable_offset, original.end
            ));
        }
        if let Some(last) = last.filter(|last| path.binary_search(last).is_err()) {
            return Err(format!("the source has lost {:x?}", history[last]));
        }
        let outcomes = history.outcomes(&path);
        let is_compacted = source.is_compacted(self.source_key);
        let committed = original.records().filter(|(.., id)| outcomes.get(id).is_none_or(|(_, is_commit)| *is_commit));
        // In a compacted topic, only the newest record of each key counts.
        let needed: BTreeMap<_, _> = committed
            .map(|(offset, number, _)| (if is_compacted { record::key_of(number) } else { number }, (offset, number)))
            .collect();
        let is_missing = |(offset, number): &(Offset, u64)| {
            let may_be_removed = *offset < log.start || (is_compacted && record::is_tombstone(*number));
            let may_be_replaced = self.lost_keys.as_ref().is_some_and(|keys| keys.contains(&record::key_of(*number)));
            !may_be_removed && !may_be_replaced && !log.visible.contains(&(*offset, *number))
        };
        match needed.into_values().find(is_missing) {
            Some((offset, number)) => Err(format!("it lacks {number:x} at offset {offset}")),
            None => Ok(()),
        }
    }
}

/// Checks that only an open transaction of the source holds back the last stable offset.
fn check_stable_offset(
    log: &LocalLog,
    history: &History,
    path: &[BatchId],
    outcomes: &Outcomes,
) -> Result<(), Violation> {
    let is_open = |id: &BatchId| {
        let batch = &history[*id];
        let is_data = batch.transaction_of.is_some() && matches!(batch.content, Content::Records(_));
        is_data && batch.offsets.start <= log.last_stable_offset && !outcomes.contains_key(id)
    };
    let is_passed = |last: &BatchId| log.last_stable_offset < history[*last].offsets.start;
    if path.last().is_some_and(is_passed) && !path.iter().any(is_open) {
        let reason = format!(
            "the last stable offset is {}, but the source has ended all transactions up to there",
            log.last_stable_offset
        );
        return fail(ViolationKind::HangingTransaction, reason);
    }
    Ok(())
}

/// Whether the source has committed the transaction of this batch in any of its histories.
fn was_ever_committed(id: BatchId, history: &History) -> bool {
    let is_commit = |marker: &BatchId| {
        history[*marker].key == history[id].key && history[*marker].content == Content::Marker { is_commit: true }
    };
    let commits = |marker| history.outcomes(&history.path_to(Some(marker))).get(&id) == Some(&(marker, true));
    (id..history.batches().len()).filter(is_commit).any(commits)
}

/// A transaction whose marker was not copied counts as aborted, since a failover aborts it. If this cluster has lost a copied marker
/// and the bucket has kept its outcome, the transaction may be committed once more.
fn check_read_committed(
    log: &LocalLog,
    items: &[Item],
    history: &History,
    outcomes: &Outcomes,
) -> Result<(), Violation> {
    let visible: BTreeSet<_> = log.visible.iter().copied().collect();
    for item in items.iter().take_while(|item| item.offset < log.last_stable_offset) {
        let Some(number) = item.number else { continue };
        let transaction = item.origin.filter(|id| history[*id].transaction_of.is_some());
        // After a restart, a replica also follows the markers above its high watermark.
        if log.end > log.high_watermark && transaction.is_some_and(|id| !outcomes.contains_key(&id)) {
            continue;
        }
        let is_committed = transaction.is_none_or(|id| outcomes.get(&id).is_some_and(|(_, is_commit)| *is_commit));
        let is_visible = visible.contains(&(item.offset, number));
        let is_committed_again =
            |id| log.is_tiered && log.may_have_lost && !outcomes.contains_key(&id) && was_ever_committed(id, history);
        if is_visible != is_committed && !(is_visible && transaction.is_some_and(is_committed_again)) {
            let (what, marker) =
                (if is_committed { "hides" } else { "shows" }, transaction.and_then(|id| outcomes.get(&id)));
            let marker = marker.map(|(id, _)| &history[*id]);
            let reason = format!(
                "read_committed {what} the record at {}, whose marker at the source is {marker:?}",
                item.offset
            );
            return fail(ViolationKind::WrongOutcomeCopied, reason);
        }
    }
    Ok(())
}

/// Whether a sync point after its acknowledgement promises this batch. It does not if the source has deleted or lost it.
pub(in crate::cluster) fn is_promised(batch: &WrittenBatch, source: &Source) -> bool {
    !batch.was_lost && batch.offsets.start >= source.disturbances[&batch.key].highest_start()
}
