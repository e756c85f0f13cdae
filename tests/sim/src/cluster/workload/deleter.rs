// SPDX-License-Identifier: Apache-2.0
//! A client that deletes records, either up to the end of a partition or up to an offset shortly before the end, which
//! often lies inside a batch.

use std::collections::BTreeMap;

use odradek_model::{Offset, TopicIdPartition};
use odradek_partition::Isolation;

use super::{ClientMetadata, ClientOutput, Observation, TRANSACTIONAL};
use crate::cluster::message::{CallId, Request, Response};

/// Shortest and longest pause between two deletions.
const PAUSE_MS: (u64, u64) = (100, 1_500);
/// Records that a deletion keeps at most: about two segments.
const MAX_KEPT_RECORDS: u64 = 60;

#[derive(Clone, Copy, Debug)]
enum Pending {
    End(TopicIdPartition),
    Deletion(TopicIdPartition, Offset),
}

/// Deletes records of the topics that allow it.
#[derive(Debug)]
pub(in crate::cluster) struct Deleter {
    metadata: ClientMetadata,
    topics: Vec<String>,
    pending: BTreeMap<CallId, Pending>,
    due: u64,
    /// How far clients with `read_committed` have read. Later records of transactions stay: the checkers have to see them.
    read_committed: BTreeMap<TopicIdPartition, Offset>,
    /// Whether it starts further deletions.
    pub(in crate::cluster) is_active: bool,
}

impl Deleter {
    pub(in crate::cluster) fn new(client: usize, topics: Vec<String>, seed: u64) -> Self {
        let metadata = ClientMetadata::new(client, seed);
        Self { metadata, topics, pending: BTreeMap::new(), due: 0, read_committed: BTreeMap::new(), is_active: true }
    }

    /// A client with `read_committed` has read up to this offset.
    pub(in crate::cluster) fn note_read_committed(&mut self, key: TopicIdPartition, end: Offset) {
        let known = self.read_committed.entry(key).or_default();
        *known = end.max(*known);
    }

    pub(super) fn wake(&mut self, now: u64, brokers: usize) -> Vec<ClientOutput> {
        let mut outputs = Vec::new();
        self.metadata.refresh(now, brokers, &mut outputs);
        let partitions = self.metadata.partitions.values();
        let allowed = partitions.filter(|partition| self.topics.iter().any(|topic| topic == partition.topic.as_str()));
        let keys: Vec<_> = allowed.map(|partition| partition.key).collect();
        if self.is_active && now >= self.due && !keys.is_empty() {
            self.due = now + self.metadata.random.between(PAUSE_MS.0, PAUSE_MS.1);
            let key = self.metadata.random.pick(&keys);
            match self.metadata.leader(key) {
                Some((leader, leader_epoch)) => {
                    let request = Request::LatestOffset { key, leader_epoch, isolation: Isolation::ReadUncommitted };
                    self.pending.insert(self.metadata.call(leader, request, &mut outputs), Pending::End(key));
                }
                None => self.metadata.is_stale = true,
            }
        }
        outputs.push(ClientOutput::Wake(50));
        outputs
    }

    pub(super) fn handle_response(&mut self, from: usize, call: CallId, response: Response) -> Vec<ClientOutput> {
        let mut outputs = Vec::new();
        match (response, self.pending.remove(&call)) {
            (Response::Metadata(partitions), _) => self.metadata.handle_response(call, partitions),
            (Response::LatestOffset(Ok(end)), Some(Pending::End(key))) if self.is_active => {
                let offset = self.pick_offset(key, end);
                outputs.push(ClientOutput::Observed(Observation::DeleteRecordsSent { key, offset }));
                let call = self.metadata.call(from, Request::DeleteRecords { key, offset }, &mut outputs);
                self.pending.insert(call, Pending::Deletion(key, offset));
            }
            (Response::DeleteRecords(Ok(())), Some(Pending::Deletion(key, offset))) => {
                outputs.push(ClientOutput::Observed(Observation::RecordsDeleted { key, offset }));
            }
            (Response::LatestOffset(_) | Response::DeleteRecords(Err(_)), _) => self.metadata.is_stale = true,
            (other, _) => unreachable!("{other:?}"),
        }
        outputs
    }

    pub(super) fn handle_failure(&mut self, call: CallId) -> Vec<ClientOutput> {
        if !self.metadata.handle_failure(call) {
            self.pending.remove(&call);
            self.metadata.is_stale = true;
        }
        Vec::new()
    }

    fn pick_offset(&mut self, key: TopicIdPartition, end: Offset) -> Offset {
        let ClientMetadata { partitions, random, .. } = &mut self.metadata;
        let is_limited = partitions.get(&key).is_none_or(|partition| partition.topic.as_str() == TRANSACTIONAL);
        let end = if is_limited { end.min(self.read_committed.get(&key).copied().unwrap_or(0)) } else { end };
        let kept = if random.per_mille(300) { 0 } else { random.between(1, MAX_KEPT_RECORDS) };
        (end - kept as Offset).max(0)
    }
}
