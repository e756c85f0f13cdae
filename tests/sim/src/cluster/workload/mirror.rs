// SPDX-License-Identifier: Apache-2.0
//! The client of a run with a mirror. It sends the administrator's commands, reads the offsets that were copied for the
//! application's group and for the share group, and tries to write to the mirrored topics all the time.
//!
//! Its producer begins with id 0 and sequence 0 in each partition, so it collides with the source's idempotent producer.

use std::collections::{BTreeMap, BTreeSet};

use odradek_groups::{GroupRequest, GroupResponse, OffsetFetch};
use odradek_metadata::{AlterMirror, ControllerCommand};
use odradek_model::{OFFSETS_TOPIC, Offset, ProducerId, TopicId, TopicIdPartition};
use odradek_partition::Acks;
use odradek_records::{BatchBuilder, BatchOptions};
use odradek_wire::messages::{DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup};

use super::{ClientMetadata, ClientOutput};
use crate::cluster::message::{CallId, ClientError, QueueRequest, QueueResponse, Request, Response};
use crate::cluster::profile::{MirrorProfile, WALL_MS};
use crate::cluster::record;

const INTERVAL_MS: u64 = 50;
/// The lowest key of its records, which is above the source's keys.
const FIRST_KEY: u64 = 64;

#[derive(Debug)]
pub(in crate::cluster) enum MirrorEvent {
    Acknowledged {
        key: TopicIdPartition,
        offset: Offset,
        number: u64,
    },
    /// The first batch in a partition was rejected for its sequence number.
    FirstBatchRejected(TopicIdPartition),
    /// A group, and its offset for each partition of the input.
    Offsets(&'static str, BTreeMap<i32, Offset>),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Call {
    Command,
    Offsets,
    Starts,
    Produce(TopicIdPartition),
}

#[derive(Debug, Default)]
struct Writer {
    producer_id: ProducerId,
    sequence: i32,
    /// The record that it repeats until it is acknowledged.
    number: Option<u64>,
}

#[derive(Debug)]
pub(in crate::cluster) struct MirrorClient {
    id: u64,
    metadata: ClientMetadata,
    calls: BTreeMap<CallId, Call>,
    writers: BTreeMap<TopicIdPartition, Writer>,
    records: u64,
    has_share_group: bool,
    /// The topics to which it writes.
    pub(in crate::cluster) targets: BTreeSet<TopicId>,
    /// The command that it sends next.
    pub(in crate::cluster) command: Option<AlterMirror>,
    pub(in crate::cluster) events: Vec<MirrorEvent>,
}

impl MirrorClient {
    pub(in crate::cluster) fn new(client: usize, mirror: &MirrorProfile, seed: u64) -> Self {
        Self {
            id: client as u64,
            metadata: ClientMetadata::with_journals(client, seed),
            calls: BTreeMap::new(),
            writers: BTreeMap::new(),
            records: 0,
            has_share_group: mirror.has_share_group,
            targets: BTreeSet::new(),
            command: None,
            events: Vec::new(),
        }
    }

    /// Whether a batch may still be appended.
    pub(in crate::cluster) fn is_writing(&self) -> bool {
        self.calls.values().any(|call| matches!(call, Call::Produce(_)))
    }

    pub(super) fn wake(&mut self, now: u64, brokers: usize) -> Vec<ClientOutput> {
        let mut outputs = vec![ClientOutput::Wake(INTERVAL_MS)];
        self.metadata.refresh(now, brokers, &mut outputs);
        if let Some(command) = self.command.take().filter(|_| self.may_send(Call::Command)) {
            let to = self.metadata.random.between(0, brokers as u64 - 1) as usize;
            let call = self.metadata.call(to, Request::Admin(ControllerCommand::from(command)), &mut outputs);
            self.calls.insert(call, Call::Command);
        }
        if let Some(log) = self.metadata.journal(OFFSETS_TOPIC, MirrorProfile::GROUP)
            && self.may_send(Call::Offsets)
            && self.metadata.random.per_mille(500)
        {
            let fetch = OffsetFetch {
                group_id: MirrorProfile::GROUP.into(),
                member: None,
                topics: None,
                require_stable: false,
            };
            let request = Request::Group(MirrorProfile::GROUP.to_owned(), GroupRequest::Fetch(fetch));
            self.send(log, Call::Offsets, request, &mut outputs);
        }
        if let Some(log) = self.metadata.journal(OFFSETS_TOPIC, MirrorProfile::SHARE_GROUP)
            && self.has_share_group
            && self.may_send(Call::Starts)
            && self.metadata.random.per_mille(250)
        {
            let group =
                DescribeShareGroupOffsetsRequestGroup { group_id: MirrorProfile::SHARE_GROUP.into(), topics: None };
            let request = QueueRequest::Describe(DescribeShareGroupOffsetsRequest { groups: vec![group] });
            self.send(log, Call::Starts, Request::Queue(request), &mut outputs);
        }
        let is_free = |key: &TopicIdPartition| self.targets.contains(&key.topic) && self.may_send(Call::Produce(*key));
        let keys: Vec<_> = self.metadata.partitions.keys().copied().filter(is_free).collect();
        if !keys.is_empty() {
            let key = self.metadata.random.pick(&keys);
            let request = self.next_batch(key, now);
            self.send(key, Call::Produce(key), request, &mut outputs);
        }
        outputs
    }

    fn may_send(&self, call: Call) -> bool {
        self.calls.values().all(|open| *open != call)
    }

    fn send(&mut self, key: TopicIdPartition, kind: Call, request: Request, outputs: &mut Vec<ClientOutput>) {
        match self.metadata.leader(key) {
            Some((leader, _)) => {
                self.calls.insert(self.metadata.call(leader, request, outputs), kind);
            }
            None => self.metadata.is_stale = true,
        }
    }

    fn next_batch(&mut self, key: TopicIdPartition, now: u64) -> Request {
        let writer = self.writers.entry(key).or_default();
        let number = *writer.number.get_or_insert_with(|| {
            self.records += 1;
            record::number(self.id, self.records, FIRST_KEY + self.records % (record::KEYS - FIRST_KEY), false)
        });
        let mut batch = BatchBuilder::new(BatchOptions::idempotent(writer.producer_id, 0, writer.sequence));
        record::append(&mut batch, WALL_MS + now as i64, number, 0);
        Request::Produce { key, records: batch.build(), acks: Acks::All, transaction: None }
    }

    /// Takes the response to a call, or `None` if the call has failed.
    pub(super) fn complete(&mut self, call: CallId, response: Option<Response>) -> Vec<ClientOutput> {
        match (self.calls.remove(&call), response) {
            (None, Some(Response::Metadata(partitions))) => self.metadata.handle_response(call, partitions),
            (None, _) => self.metadata.is_stale |= self.metadata.handle_failure(call),
            (Some(Call::Offsets), Some(Response::Group(Ok(GroupResponse::Fetch(response)))))
                if response.error.is_none() =>
            {
                let input = response.topics.iter().filter(|topic| &*topic.topic == MirrorProfile::INPUT);
                let offsets = input.flat_map(|topic| &topic.partitions).filter(|fetched| fetched.offset >= 0);
                self.events.push(MirrorEvent::Offsets(
                    MirrorProfile::GROUP,
                    offsets.map(|fetched| (fetched.partition, fetched.offset)).collect(),
                ));
            }
            (Some(Call::Starts), Some(Response::Queue(QueueResponse::Describe(response))))
                if response.groups[0].error_code == 0 =>
            {
                let partitions = || response.groups[0].topics.iter().flat_map(|topic| &topic.partitions);
                if partitions().all(|described| described.error_code == 0) {
                    let starts = partitions().filter(|described| described.start_offset >= 0);
                    let starts = starts.map(|described| (described.partition_index, described.start_offset));
                    self.events.push(MirrorEvent::Offsets(MirrorProfile::SHARE_GROUP, starts.collect()));
                }
            }
            (Some(Call::Produce(key)), Some(Response::Produce(Ok(batch)))) => {
                let writer = self.writers.entry(key).or_default();
                writer.sequence += 1;
                let number = writer.number.take().expect("the record was sent");
                self.events.push(MirrorEvent::Acknowledged { key, offset: batch.base_offset, number });
            }
            (
                Some(Call::Produce(key)),
                Some(Response::Produce(Err(ClientError::OutOfOrderSequence { .. } | ClientError::TransactionRefused))),
            ) => {
                // Later batches get this error from a leader that lacks the earlier ones.
                let writer = self.writers.entry(key).or_default();
                self.events.extend((writer.sequence == 0).then_some(MirrorEvent::FirstBatchRejected(key)));
                *writer = Writer { producer_id: writer.producer_id + 1_000, ..Writer::default() };
            }
            // A read-only topic rejects each batch, which is no reason to ask for metadata.
            (Some(Call::Command), _) | (_, Some(Response::Produce(Err(ClientError::Retriable)))) => {}
            (Some(_), _) => self.metadata.is_stale = true,
        }
        Vec::new()
    }
}
