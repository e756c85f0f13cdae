// SPDX-License-Identifier: Apache-2.0
//! Defines the log of a tiered replica for the checkers: the records in the bucket, followed by the local records from the tiered
//! end on. For a partition that was never tiered, that is just its local log.

use odradek_model::{Offset, Timestamp, TopicIdPartition};
use odradek_records::Batches;

use crate::cluster::folder::log_folder;
use crate::cluster::oracle::tiered::TieredPartition;
use crate::cluster::oracle::{Entry, entries, segments_on_disk};
use crate::cluster::profile::{RETENTION, TieredProfile, TieredWorkload};
use crate::cluster::world::World;
use crate::{Happening, Violation, ViolationKind};

impl World {
    /// The newest committed tiered end, or 0. The objects of a backup do not count, since no replica reads them.
    pub(in crate::cluster::world) fn tiered_end(&self, key: TopicIdPartition) -> Offset {
        self.newest_image
            .bucket_state(key)
            .map_or(0, |state| if state.phase.is_backup() { state.log_start.0 } else { state.tiered_end() })
    }

    /// The offset from which the bucket and any in-sync replica together must have all records, or 0 for a partition that was
    /// never tiered. That is the log start, unless replicas have deleted more while the partition was an ordinary one.
    pub(in crate::cluster) fn complete_from(&self, key: TopicIdPartition) -> Offset {
        match self.newest_image.bucket_state(key) {
            Some(state) if self.has_workload(TieredWorkload::Switches) => self.start_after_switches(key, state),
            Some(state) if !state.phase.is_backup() => state.log_start.0,
            _ => 0,
        }
    }

    /// The offset from which each offset of a tiered partition must have a record.
    pub(super) fn gapless_from(&self, key: TopicIdPartition) -> Offset {
        if self.oracle.records.is_compacted(key) {
            return Offset::MAX;
        }
        // A mirror skips the offsets that its source has deleted, and only then raises its log start.
        let skipped = if self.is_of_mirror(key) { self.oracle.records.highest_log_start(key) } else { 0 };
        self.complete_from(key).max(skipped)
    }

    pub(super) fn uploaded_batches(&self, key: TopicIdPartition) -> Vec<u8> {
        let batches = self.oracle.tiered.partitions.get(&key).into_iter().flat_map(TieredPartition::batches);
        batches.map(|batch| batch.bytes).collect::<Vec<&[u8]>>().concat()
    }

    /// All batches of a replica below its high watermark.
    pub(in crate::cluster) fn read_whole_log(&self, id: usize, key: TopicIdPartition) -> Option<Vec<u8>> {
        let mut batches = self.uploaded_batches(key);
        batches.extend(self.machines[id].process.as_ref()?.read_log_from(key, self.tiered_end(key))?);
        Some(batches)
    }

    /// The records of a replica that a consumer with `read_committed` has to get.
    pub(in crate::cluster::world) fn read_committed(
        &self,
        id: usize,
        key: TopicIdPartition,
    ) -> Option<Vec<(Offset, u64)>> {
        let local = self.machines[id].process.as_ref()?.read_committed_from(key, self.tiered_end(key))?;
        let uploaded = self.oracle.tiered.partitions.get(&key).into_iter().flat_map(TieredPartition::visible_records);
        Some(uploaded.chain(local).collect())
    }

    fn local_segments(&self, id: usize, key: TopicIdPartition) -> Vec<Vec<u8>> {
        let Some(topic) = self.newest_image.topic_by_id(key.topic) else { return Vec::new() };
        segments_on_disk(&self.machines[id].disk, &log_folder(&topic.name, key.partition))
    }

    /// Checks that the uploaded records which an in-sync replica keeps on its volume are intact, and the same as in the bucket.
    pub(in crate::cluster) fn check_local_copies(&self, id: usize, key: TopicIdPartition) -> Result<(), Violation> {
        let (Some(facts), Some(partition)) = (self.tiered_facts(id, key), self.oracle.tiered.partitions.get(&key))
        else {
            return Ok(());
        };
        let (from, segments) = (facts.local_start.0.max(self.complete_from(key)), self.local_segments(id, key));
        let mut local: Vec<Entry> = segments.iter().flat_map(|segment| entries(segment)).collect();
        local.retain(|entry| entry.offset >= from);
        partition.check_records(&local, None).map_err(|violation| self.with_replica(id, key, violation))?;
        // Damage below the log start is not repaired, and it hides the rest of its segment from the checker.
        let may_be_hidden = from > 0 && from == self.complete_from(key) && self.has_corrupt_batch(id, key);
        let is_missing = |uploaded: &Entry| local.binary_search_by_key(&uploaded.offset, |entry| entry.offset).is_err();
        match partition.entries_from(from.max(self.gapless_from(key))).find(is_missing) {
            Some(missing) if !may_be_hidden => {
                let reason = format!("lacks {missing:?}, although its local log starts at {}", facts.local_start.0);
                Err(self.with_replica(id, key, Violation::new(ViolationKind::ReplicasDiffer, reason)))
            }
            _ => Ok(()),
        }
    }

    /// Whether the broker applies the rules of tiered storage to its replica.
    pub(in crate::cluster::world) fn is_tiered_on(&self, id: usize, key: TopicIdPartition) -> bool {
        self.tiered_facts(id, key).is_some_and(|facts| facts.state.phase.is_tiered())
    }

    /// Checks the log start that a leader is about to propose because of retention.
    pub(in crate::cluster::world) fn check_tiered_retention(
        &mut self,
        id: usize,
        key: TopicIdPartition,
        start: Offset,
    ) {
        if let Some(reason) = self.find_retention_problem(id, key, start) {
            self.sim.check(Err(self.with_replica(
                id,
                key,
                Violation::new(ViolationKind::RetentionDeletedTooMuch, reason),
            )));
        }
        self.sim.tally.note(Happening::TieredRetentionApplied);
        self.request_log_start(key, start);
        self.sim.check(self.oracle.records.log_start_raised(key, start, (None, None)));
    }

    fn find_retention_problem(&self, id: usize, key: TopicIdPartition, start: Offset) -> Option<String> {
        let (machine, facts, newest) =
            (&self.machines[id], self.tiered_facts(id, key)?, self.newest_image.bucket_state(key)?);
        let may_commit = self.is_current_leader(key, &facts) && facts.state.generation == newest.generation;
        if !may_commit || start <= newest.log_start.0 || machine.disk.is_crashed() || self.has_corrupt_batch(id, key) {
            return None;
        }
        let (partition, segments) = (&self.oracle.tiered.partitions[&key], self.local_segments(id, key));
        let local = segments.iter().flat_map(|segment| Batches::new(segment).map_while(Result::ok));
        let (mut left_bytes, mut newest_deleted_ms): (i64, Timestamp) = (0, 0);
        for batch in partition.batches().chain(local.filter(|batch| batch.header.next_offset() > newest.tiered_end())) {
            if batch.header.next_offset() > start {
                left_bytes += batch.bytes.len() as i64;
            } else if batch.header.next_offset() > partition.requested_start {
                newest_deleted_ms = newest_deleted_ms.max(batch.header.max_timestamp);
            }
        }
        let age_ms = machine.process.as_ref()?.wall_ms(self.sim.now) - newest_deleted_ms;
        let overrides = &self.newest_image.topic_by_id(key.topic)?.overrides;
        let reaches = |name: &str, value: i64| {
            overrides.get(name).and_then(|limit| limit.parse::<i64>().ok()).is_some_and(|limit| value >= limit)
        };
        let is_allowed = reaches(RETENTION, left_bytes) || reaches(TieredProfile::RETENTION_TIME, age_ms);
        (!is_allowed)
            .then(|| format!("deletes the records below {start} after {age_ms} ms, and leaves {left_bytes} bytes"))
    }
}
