// SPDX-License-Identifier: Apache-2.0
//! Checks each response to a consumer of a tiered partition when the broker sends it.
//!
//! The checkers of ordinary partitions excuse followers from OFFSET_OUT_OF_RANGE, and all replicas after an unclean election.
//! The records in the bucket are final, so these checks make neither exception.

use std::collections::BTreeSet;

use odradek_model::{BucketState, Offset, Timestamp, TopicIdPartition};
use odradek_partition::Isolation;
use odradek_records::Batches;

use crate::cluster::message::{CallId, ClientError, ConsumerFetch, FetchedRecords, Request, Response};
use crate::cluster::oracle::entries;
use crate::cluster::process::Input;
use crate::cluster::store::describe_partition;
use crate::cluster::workload::visible_records;
use crate::cluster::world::World;
use crate::{Happening, Violation, ViolationKind};

/// A fetch, with what was true of its replica when the broker read it.
#[derive(Debug)]
pub(super) struct OpenFetch {
    fetch: ConsumerFetch,
    state: BucketState,
    is_remote: bool,
    is_leader: bool,
}

/// A search by time, with the state that its replica had when it began.
#[derive(Debug)]
pub(super) struct OpenSearch {
    key: TopicIdPartition,
    timestamp: Timestamp,
    state: BucketState,
}

impl World {
    pub(in crate::cluster::world) fn note_tiered_fetch(&mut self, id: usize, input: &Input) {
        if let Input::Requested(_, call, Request::OffsetByTime { key, timestamp, .. }) = *input
            && let Some(facts) = self.tiered_facts(id, key)
        {
            self.tiered.searches.insert(call, OpenSearch { key, timestamp, state: *facts.state });
        }
        if let Input::Requested(_, call, Request::ConsumerFetch(fetch)) = input
            && let Some(facts) = self.tiered_facts(id, fetch.key)
        {
            let (is_remote, is_leader) =
                (fetch.offset < facts.local_start.0, facts.leader_epoch == Some(fetch.leader_epoch));
            self.tiered.fetches.insert(*call, OpenFetch { fetch: *fetch, state: *facts.state, is_remote, is_leader });
        }
    }

    /// Counts a delivery if its first job is no longer on the broker's volume.
    pub(in crate::cluster::world) fn note_remote_job(&mut self, id: usize, key: TopicIdPartition, offset: Offset) {
        if self.tiered_facts(id, key).is_some_and(|facts| offset < facts.local_start.0) {
            self.sim.tally.note(Happening::RemoteJobDelivered);
        }
    }

    pub(in crate::cluster::world) fn check_tiered_response(&mut self, id: usize, call: CallId, response: &Response) {
        if let Response::OffsetByTime(result) = response
            && let Some(search) = self.tiered.searches.remove(&call)
            && let Ok(found) = result
            && let Some(reason) = self.find_search_problem(&search, *found)
        {
            let violation = Violation::new(ViolationKind::TieredRecordsDiffer, reason);
            self.sim.check(Err(self.with_replica(id, search.key, violation)));
        }
        if let Response::ConsumerFetches(results) = response {
            self.tiered.slow_response = Some(results.clone());
        }
        let Response::ConsumerFetch(result) = response else { return };
        let Some(open) = self.tiered.fetches.remove(&call) else { return };
        let ConsumerFetch { key, offset, .. } = open.fetch;
        if open.is_remote {
            let bytes = result.as_ref().map(|fetched| fetched.records.len());
            self.sim
                .trace(|| format!("{id} tiered: {}: the fetch at {offset} gets {bytes:?}", describe_partition(key)));
        }
        let Some(generation) = self.newest_image.bucket_state(key).map(|state| state.generation) else { return };
        let outcome = match result {
            Ok(fetched) if fetched.preferred_read_replica.is_none() => {
                let happening = match (fetched.records.is_empty(), open.is_leader) {
                    (true, _) => Happening::RemoteReadPending,
                    (false, true) => Happening::RemoteRead,
                    (false, false) => Happening::RemoteReadFromFollower,
                };
                self.sim.tally.add(happening, open.is_remote.into());
                self.check_fetched(id, &open, fetched)
            }
            Err(ClientError::OffsetOutOfRange { start, .. })
                if offset >= self.oracle.records.highest_log_start(key)
                    && (offset < *start
                        || (open.state.generation == generation && offset < open.state.tiered_end())) =>
            {
                let reason = format!("answers that {offset} is out of range, although that record was never deleted");
                Err(Violation::new(ViolationKind::FalseOutOfRange, reason))
            }
            Ok(_) | Err(_) => Ok(()),
        };
        if let Err(violation) = outcome {
            self.sim.check(Err(self.with_replica(id, key, violation)));
        }
    }

    /// A search must neither pass an uploaded batch that is new enough, nor end in one that is too old.
    fn find_search_problem(&self, search: &OpenSearch, found: Offset) -> Option<String> {
        let OpenSearch { key, timestamp, state } = *search;
        let partition = self.oracle.tiered.partitions.get(&key)?;
        if partition.state?.generation != state.generation {
            return None;
        }
        let certain = self.gapless_from(key).max(self.oracle.records.highest_log_start(key))..state.tiered_end();
        let headers = partition.batches().map(|batch| batch.header);
        let wrong =
            headers.filter(|header| certain.contains(&header.base_offset) && !header.is_control()).find(|header| {
                if header.max_timestamp >= timestamp {
                    !(0..header.next_offset()).contains(&found)
                } else {
                    (header.base_offset..header.next_offset()).contains(&found)
                }
            })?;
        let (base, newest) = (wrong.base_offset, wrong.max_timestamp);
        Some(format!("finds offset {found} for the time {timestamp}, but the batch at {base} has the time {newest}"))
    }

    fn check_fetched(&self, id: usize, open: &OpenFetch, fetched: &FetchedRecords) -> Result<(), Violation> {
        let ConsumerFetch { key, offset, leader_epoch, isolation, .. } = open.fetch;
        let (gapless_from, mut next) = (self.gapless_from(key), offset);
        for batch in Batches::new(&fetched.records).map_while(Result::ok) {
            let offsets = batch.header.base_offset..batch.header.next_offset();
            if batch.verify().is_err() {
                // As in Kafka, a local read leaves the checksum to the consumer.
                if !open.is_remote && self.was_ever_damaged(id, key) {
                    return Ok(());
                }
                return Err(Violation::new(ViolationKind::DamageMissed, format!("serves a corrupt batch at {next}")));
            }
            let is_repeated = offsets.end <= next || (next > offset && offsets.start < next);
            if is_repeated || offsets.start > next.max(gapless_from) {
                let reason = format!("serves {offsets:?} instead of {next}, for a fetch at {offset}");
                return Err(Violation::new(ViolationKind::RecordsOutOfOrder, reason));
            }
            next = offsets.end;
        }
        // The local log of a follower or of a deposed leader may still have records that an unclean election has replaced.
        let is_newest_epoch =
            self.newest_image.partition(key).is_some_and(|newest| newest.leader_epoch == leader_epoch);
        let has_final_records = (open.is_leader && is_newest_epoch) || !self.is_beyond_budget(key);
        if !has_final_records || offset >= self.tiered_end(key) {
            return Ok(());
        }
        let (from, mut found) = (offset.max(self.complete_from(key)), entries(&fetched.records));
        found.retain(|entry| entry.offset >= from);
        let visible: Option<BTreeSet<Offset>> = (isolation == Isolation::ReadCommitted).then(|| {
            visible_records(&fetched.records, fetched.aborted.clone(), from)
                .into_iter()
                .map(|(offset, _)| offset)
                .collect()
        });
        self.oracle.tiered.partitions[&key].check_records(&found, visible.as_ref())
    }
}
