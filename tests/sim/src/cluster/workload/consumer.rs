// SPDX-License-Identifier: Apache-2.0
//! A consumer that reads all partitions from the start. Sometimes it rereads them, or lists their end offsets. With
//! `read_committed` it reads only the topic that contains transactions.

use std::collections::BTreeMap;

use odradek_model::{LeaderEpoch, MANAGED_TOPICS, Offset, TopicIdPartition};
use odradek_partition::Isolation;
use odradek_records::Batches;

use super::producer::TIMESTAMP_MS;
use super::queue::DEAD_LETTERS;
use super::read_committed::visible_records;
use super::{ClientMetadata, ClientOutput, Observation, TRANSACTIONAL};
use crate::cluster::message::{CallId, ClientError, ConsumerFetch, Request, Response};
use crate::cluster::profile::MirrorProfile;

/// How long it fetches from a preferred read replica before it returns to the leader (`metadata.max.age.ms`).
const PREFERRED_REPLICA_MS: u64 = 2_000;

/// Chance per mille that it reads a partition again from the start.
const RESETS: u64 = 2;
/// Chance per mille that a replaying consumer seeks back, and by how many offsets at most.
const SEEKS: u64 = 70;
const MAX_SEEK_OFFSETS: u64 = 150;
/// Chance per mille that a replaying consumer searches by time.
const SEARCHES: u64 = 100;

#[derive(Clone, Copy, Debug)]
enum Pending {
    Records(TopicIdPartition),
    End(TopicIdPartition),
    Search,
}

#[derive(Debug)]
pub(in crate::cluster) struct Consumer {
    metadata: ClientMetadata,
    positions: BTreeMap<TopicIdPartition, Offset>,
    pending: BTreeMap<CallId, Pending>,
    rack: Option<u8>,
    isolation: Isolation,
    /// The preferred read replicas, and until when they are used.
    preferred: BTreeMap<TopicIdPartition, (usize, u64)>,
    /// See [`Self::replaying`].
    replays: bool,
    /// Whether it reads partitions again.
    pub(in crate::cluster) is_active: bool,
}

impl Consumer {
    pub(in crate::cluster) fn new(client: usize, rack: Option<u8>, isolation: Isolation, seed: u64) -> Self {
        Self {
            metadata: ClientMetadata::new(client, seed),
            positions: BTreeMap::new(),
            pending: BTreeMap::new(),
            rack,
            isolation,
            preferred: BTreeMap::new(),
            replays: false,
            is_active: true,
        }
    }

    /// A consumer for tiered topics. It often seeks back to records that have left the volumes, and catches up without pauses.
    pub(in crate::cluster) fn replaying(client: usize, rack: Option<u8>, isolation: Isolation, seed: u64) -> Self {
        Self { replays: true, ..Self::new(client, rack, isolation, seed) }
    }

    /// Whether it reads this topic.
    pub(in crate::cluster) fn reads(&self, topic: &str) -> bool {
        !MANAGED_TOPICS.contains(&topic)
            && topic != DEAD_LETTERS
            && !topic.starts_with(MirrorProfile::PREFIX)
            && (self.isolation == Isolation::ReadUncommitted || topic == TRANSACTIONAL)
    }

    pub(in crate::cluster) fn isolation(&self) -> Isolation {
        self.isolation
    }

    /// The next offset that it reads.
    pub(in crate::cluster) fn position(&self, key: TopicIdPartition) -> Offset {
        self.positions.get(&key).copied().unwrap_or(0)
    }

    pub(super) fn wake(&mut self, now: u64, brokers: usize) -> Vec<ClientOutput> {
        let mut outputs = Vec::new();
        self.metadata.refresh(now, brokers, &mut outputs);
        let is_fetch = |pending: &Pending, key| matches!(pending, Pending::Records(other) if *other == key);
        let read = self.metadata.partitions.values().filter(|partition| self.reads(&partition.topic));
        for key in read.map(|partition| partition.key).collect::<Vec<_>>() {
            if self.pending.values().any(|pending| is_fetch(pending, key)) {
                continue;
            }
            let Some((leader, leader_epoch)) = self.metadata.leader(key) else {
                self.metadata.is_stale = true;
                continue;
            };
            if self.is_active && self.metadata.random.per_mille(RESETS) {
                self.positions.remove(&key);
            }
            if self.replays && self.is_active && self.metadata.random.per_mille(SEEKS) {
                let earlier = self.position(key) - self.metadata.random.between(1, MAX_SEEK_OFFSETS) as Offset;
                self.positions.insert(key, earlier.max(0));
            }
            self.fetch(now, key, (leader, leader_epoch), &mut outputs);
            if self.replays && self.is_active && self.metadata.random.per_mille(SEARCHES) {
                let timestamp = TIMESTAMP_MS + self.metadata.random.between(0, now) as i64;
                let request = Request::OffsetByTime { key, leader_epoch, timestamp };
                let call = self.metadata.call(leader, request, &mut outputs);
                self.pending.insert(call, Pending::Search);
            }
            let lists_end = self.pending.values().any(|pending| matches!(pending, Pending::End(_)));
            if !lists_end && self.metadata.random.per_mille(100) {
                let request = Request::LatestOffset { key, leader_epoch, isolation: self.isolation };
                let call = self.metadata.call(leader, request, &mut outputs);
                self.pending.insert(call, Pending::End(key));
            }
        }
        let pause = self.metadata.random.between(20, 200);
        outputs.push(ClientOutput::Wake(pause));
        outputs
    }

    fn fetch(
        &mut self,
        now: u64,
        key: TopicIdPartition,
        (leader, leader_epoch): (usize, LeaderEpoch),
        outputs: &mut Vec<ClientOutput>,
    ) {
        let (isolation, rack) = (self.isolation, self.rack);
        let fetch = ConsumerFetch { key, leader_epoch, offset: self.position(key), isolation, rack };
        let preferred = self.preferred.get(&key).filter(|(_, until)| now < *until).map(|(broker, _)| *broker);
        let call = self.metadata.call(preferred.unwrap_or(leader), Request::ConsumerFetch(fetch), outputs);
        self.pending.insert(call, Pending::Records(key));
    }

    pub(super) fn handle_response(
        &mut self,
        now: u64,
        from: usize,
        call: CallId,
        response: Response,
    ) -> Vec<ClientOutput> {
        let mut outputs = Vec::new();
        match (response, self.pending.remove(&call)) {
            (Response::Metadata(partitions), _) => self.metadata.handle_response(call, partitions),
            (Response::ConsumerFetch(Ok(fetched)), Some(Pending::Records(key))) => {
                if let Some(preferred) = fetched.preferred_read_replica {
                    self.preferred.insert(key, (preferred.0 as usize, now + PREFERRED_REPLICA_MS));
                    return outputs;
                }
                // As real consumers do. A later fetch gets the batch from a repaired log.
                if Batches::new(&fetched.records).map_while(Result::ok).any(|batch| batch.verify().is_err()) {
                    return outputs;
                }
                let position = self.positions.entry(key).or_default();
                let start = *position;
                for batch in Batches::new(&fetched.records).map_while(Result::ok) {
                    *position = (*position).max(batch.header.next_offset());
                }
                if self.isolation == Isolation::ReadCommitted {
                    let to = *position;
                    let records = visible_records(&fetched.records, fetched.aborted, start);
                    let read = Observation::ReadCommitted { key, from: start, to, records };
                    outputs.push(ClientOutput::Observed(read));
                }
                outputs.push(ClientOutput::Observed(Observation::Read {
                    key,
                    from,
                    is_leader: self.preferred.get(&key).is_none_or(|(preferred, _)| *preferred != from),
                    leader_epoch: fetched.leader_epoch,
                    high_watermark: fetched.high_watermark,
                    records: fetched.records,
                }));
                if self.replays
                    && (start + 1..fetched.high_watermark).contains(&self.position(key))
                    && let Some(leader) = self.metadata.leader(key)
                {
                    self.fetch(now, key, leader, &mut outputs);
                }
            }
            (Response::ConsumerFetch(Err(error)), Some(Pending::Records(key))) => {
                self.metadata.is_stale = true;
                if self.preferred.remove(&key).is_some_and(|(preferred, _)| preferred == from) {
                    // A follower may lag, so the leader is asked next.
                    return outputs;
                }
                if let ClientError::OffsetOutOfRange { start, end } = error {
                    let offset = self.position(key);
                    outputs.push(ClientOutput::Observed(Observation::OutOfRange { key, offset, start, end }));
                    // auto.offset.reset=earliest
                    self.positions.insert(key, start);
                }
            }
            (Response::LatestOffset(Ok(offset)), Some(Pending::End(key))) => {
                outputs.push(ClientOutput::Observed(Observation::EndOffset { key, offset }));
            }
            (Response::LatestOffset(Err(_)), Some(Pending::End(_)))
            | (Response::OffsetByTime(_), Some(Pending::Search)) => {}
            (other, _) => unreachable!("{other:?}"),
        }
        outputs
    }

    pub(super) fn handle_failure(&mut self, _now: u64, call: CallId) -> Vec<ClientOutput> {
        if !self.metadata.handle_failure(call) {
            if let Some(Pending::Records(key)) = self.pending.remove(&call) {
                self.preferred.remove(&key);
            }
            self.metadata.is_stale = true;
        }
        Vec::new()
    }
}
