// SPDX-License-Identifier: Apache-2.0
//! Shows the checkers of a queue each request at the moment when a broker reads it, and each response when it is sent.

use std::collections::BTreeMap;

use odradek_model::{Offset, TopicId, TopicIdPartition};
use odradek_net::CloseReason;
use odradek_server::queues::events::StateEvent;
use odradek_share_state::StateEpoch;
use odradek_wire::ErrorCode;
use odradek_wire::messages::{
    AcknowledgeType, AcknowledgementBatch, DescribeShareGroupOffsetsResponse, ShareFetchPartitionData,
};
use uuid::Uuid;

use crate::cluster::message::{CallId, QueueRequest, QueueResponse, Request, WorkerId};
use crate::cluster::oracle::queue::{Acknowledgement, Exchange};
use crate::cluster::process::Input;
use crate::cluster::record;
use crate::cluster::workload::queue::JOBS;
use crate::cluster::workload::{Observation, TRANSACTIONAL};
use crate::cluster::world::World;
use crate::{Happening, ViolationKind};

type Acknowledgements = BTreeMap<TopicIdPartition, Vec<Acknowledgement>>;

/// A request that a broker has read and not answered.
#[derive(Debug)]
pub(super) enum OpenRequest {
    Session(WorkerId, Acknowledgements),
    /// A reset to an offset or a deletion, with the stored state epochs of its partitions.
    Change(Option<Offset>, Vec<(TopicIdPartition, StateEpoch)>),
    Describe {
        since: u64,
    },
}

fn key_of(topic: Uuid, partition: i32) -> TopicIdPartition {
    TopicIdPartition { topic: TopicId(topic), partition }
}

impl World {
    fn exchange(&self, broker: usize, worker: WorkerId) -> Exchange {
        let now = self.sim.now;
        let wall_ms = self.machines[broker].process.as_ref().map_or(0, |process| process.wall_ms(now));
        Exchange {
            process: self.sim.process(broker),
            worker,
            now,
            wall_ms,
            ended_pause_ms: self.sim.ended_pause_ms(broker),
        }
    }

    pub(in crate::cluster::world) fn note_queue_request(&mut self, broker: usize, input: &Input) {
        let Input::Requested(_, call, Request::Queue(request)) = input else { return };
        let open = match request {
            QueueRequest::Fetch(connection, request) => {
                let batches = request.topics.iter().flat_map(|topic| {
                    topic
                        .partitions
                        .iter()
                        .map(|one| (key_of(topic.topic_id, one.partition_index), &one.acknowledgement_batches))
                });
                self.note_acknowledgements(self.exchange(broker, connection.worker), batches)
            }
            QueueRequest::Acknowledge(connection, request) => {
                let batches = request.topics.iter().flat_map(|topic| {
                    topic
                        .partitions
                        .iter()
                        .map(|one| (key_of(topic.topic_id, one.partition_index), &one.acknowledgement_batches))
                });
                let open = self.note_acknowledgements(self.exchange(broker, connection.worker), batches);
                if request.share_session_epoch == -1 {
                    self.note_session_end(broker, connection.worker);
                }
                open
            }
            QueueRequest::Close(connection, CloseReason::Client) => {
                return self.note_session_end(broker, connection.worker);
            }
            QueueRequest::Close(..) => return self.sim.tally.note(Happening::WorkerDisconnected),
            QueueRequest::Heartbeat(_) => return,
            QueueRequest::Reset(request) => {
                let reset = &request.topics[0].partitions[0];
                self.note_change(Some(reset.start_offset), |partition| partition == reset.partition_index)
            }
            QueueRequest::Delete(_) => {
                self.queue.may_be_deleted = true;
                self.note_change(None, |_| true)
            }
            QueueRequest::Describe(_) => OpenRequest::Describe { since: self.sim.now },
        };
        self.queue.requests.insert(*call, open);
    }

    fn note_session_end(&mut self, broker: usize, worker: WorkerId) {
        self.sim.trace(|| format!("{broker} loses worker {worker}"));
        let at = self.exchange(broker, worker);
        self.queue.checkers.values_mut().for_each(|checker| checker.session_ended(at));
    }

    fn note_change(&mut self, offset: Option<Offset>, includes: impl Fn(i32) -> bool) -> OpenRequest {
        let keys = self.partitions_of(&[JOBS]);
        let changed = self.queue.checkers.iter_mut().filter(|(key, _)| keys.contains(key) && includes(key.partition));
        let epochs = changed.map(|(key, checker)| {
            checker.epochs.requested(offset);
            (*key, checker.epochs.stored())
        });
        OpenRequest::Change(offset, epochs.collect())
    }

    fn note_acknowledgements<'a>(
        &mut self,
        read: Exchange,
        partitions: impl Iterator<Item = (TopicIdPartition, &'a Vec<AcknowledgementBatch>)>,
    ) -> OpenRequest {
        let mut all = Acknowledgements::new();
        for (key, batches) in partitions {
            let Some(checker) = self.queue.checkers.get_mut(&key) else { continue };
            for (offset, code) in batches.iter().flat_map(|batch| (batch.first_offset..).zip(&batch.acknowledge_types))
            {
                let verdict = AcknowledgeType::try_from(*code).expect("a valid type");
                self.sim.trace(|| {
                    format!("{} reads {verdict:?} of job {offset} in {key:?} from {}", read.process.broker, read.worker)
                });
                all.entry(key).or_default().push(checker.received(offset, verdict, read));
            }
        }
        OpenRequest::Session(read.worker, all)
    }

    pub(in crate::cluster::world) fn check_queue_response(
        &mut self,
        broker: usize,
        call: CallId,
        response: &QueueResponse,
    ) {
        match (self.queue.requests.remove(&call), response) {
            (Some(OpenRequest::Session(worker, acknowledgements)), QueueResponse::Fetch(response)) => {
                let partitions = response.responses.iter().flat_map(|topic| {
                    topic.partitions.iter().map(|data| (key_of(topic.topic_id, data.partition_index), data))
                });
                let codes = partitions.clone().map(|(key, data)| (key, data.acknowledge_error_code)).collect();
                self.check_acknowledgements(broker, acknowledgements, &codes);
                for (key, data) in partitions.filter(|(_, data)| !data.acquired_records.is_empty()) {
                    self.note_remote_job(broker, key, data.acquired_records[0].first_offset);
                    self.check_delivery(key, self.exchange(broker, worker), data);
                }
            }
            (Some(OpenRequest::Session(_, acknowledgements)), QueueResponse::Acknowledge(response)) => {
                let codes = response.responses.iter().flat_map(|topic| {
                    topic.partitions.iter().map(|data| (key_of(topic.topic_id, data.partition_index), data.error_code))
                });
                self.check_acknowledgements(broker, acknowledgements, &codes.collect());
            }
            (Some(OpenRequest::Change(offset, epochs)), response) => {
                self.sim.tally.note(match response {
                    QueueResponse::Reset(reset)
                        if reset.error_code == 0 && reset.responses[0].partitions[0].error_code == 0 =>
                    {
                        Happening::QueueReset
                    }
                    QueueResponse::Delete(deletion)
                        if deletion.error_code == 0 && deletion.responses[0].error_code == 0 =>
                    {
                        Happening::QueueDeleted
                    }
                    _ => return,
                });
                for (key, before) in epochs {
                    self.sim.trace(|| format!("{broker} confirms the start {offset:?} of {key:?}"));
                    self.check_queue(key, |checker| checker.epochs.confirmed(offset, before));
                }
            }
            (Some(OpenRequest::Describe { since }), QueueResponse::Describe(response)) => {
                self.check_description(since, response);
            }
            _ => {}
        }
    }

    /// `codes` is empty if the broker has rejected the whole request.
    fn check_acknowledgements(
        &mut self,
        broker: usize,
        all: Acknowledgements,
        codes: &BTreeMap<TopicIdPartition, i16>,
    ) {
        for (key, acknowledgements) in all {
            let code = codes.get(&key).and_then(|code| ErrorCode::from_code(*code));
            self.sim
                .trace(|| format!("{broker} answers {} acknowledgements in {key:?}: {code:?}", acknowledgements.len()));
            match code {
                Some(ErrorCode::None) => {
                    let epoch = self.machines[broker].process.as_ref().and_then(|process| process.leader_epoch(key));
                    self.check_queue(key, |checker| {
                        acknowledgements.iter().try_for_each(|one| checker.confirmed(*one, epoch))
                    });
                }
                Some(ErrorCode::InvalidRecordState) => {
                    let log = self.job_log(key);
                    self.check_queue(key, |checker| checker.rejected(&acknowledgements, log.as_ref()));
                }
                Some(_) => self.sim.tally.note(Happening::AcknowledgementInDoubt),
                None => _ = self.queue.checkers.entry(key).and_modify(|checker| checker.discard(&acknowledgements)),
            }
        }
    }

    fn check_delivery(&mut self, key: TopicIdPartition, given: Exchange, data: &ShareFetchPartitionData) {
        let (broker, jobs) = (given.process.broker, record::acquired_jobs(data));
        let writer_of = |id: usize| self.machines[id].process.as_ref()?.share_writer(key);
        let writer = writer_of(broker).expect("a broker responds in the step in which it locks the jobs");
        let others: Vec<_> = (0..self.machines.len()).filter(|id| *id != broker && writer_of(*id).is_some()).collect();
        let ranges = &data.acquired_records;
        if let Some((job, _)) = jobs.iter().find(|(job, _)| job.content.is_none()) {
            return self.sim.violate(ViolationKind::JobWithoutRecord, format!("{key:?}: {broker} delivers {job:?}"));
        }
        let has_gaps = record::sent_jobs(data).iter().any(|job| job.content.is_none());
        self.sim.tally.add(Happening::CompactedBatchDelivered, has_gaps.into());
        if ranges.iter().map(|range| range.last_offset - range.first_offset + 1).sum::<i64>() != jobs.len() as i64 {
            self.sim.violate(ViolationKind::ForeignJobDelivered, format!("{key:?}: {ranges:?} come with {jobs:?}"));
        }
        if self.topic_name(key) == TRANSACTIONAL {
            let records = jobs.iter().filter_map(|(job, _)| Some((job.offset, job.content?.0))).collect();
            self.sim.check(self.oracle.observe_client(0, &Observation::ReadCommitted { key, from: 0, to: 0, records }));
        }
        for (job, count) in jobs {
            self.sim.trace(|| {
                format!(
                    "{broker} delivers job {} in {key:?} to {}: attempt {count}, {writer:?}",
                    job.offset, given.worker
                )
            });
            self.check_queue(key, |checker| checker.delivered((job, count), writer, given, &others));
        }
    }

    fn check_description(&mut self, since: u64, response: &DescribeShareGroupOffsetsResponse) {
        self.queue.described.clear();
        for topic in response.groups.iter().flat_map(|group| &group.topics) {
            for described in &topic.partitions {
                let (key, during) = (key_of(topic.topic_id, described.partition_index), since..self.sim.now);
                self.queue.described.insert(key, described.clone());
                if let Some(leader) = self.newest_image.partition(key).and_then(|partition| partition.leader) {
                    let leader = self.sim.process(leader.0 as usize);
                    self.check_queue(key, |checker| checker.check_locked(described, leader, during));
                }
            }
        }
    }

    pub(in crate::cluster::world) fn check_state_event(
        &mut self,
        StateEvent { partition: key, state_epoch, step }: StateEvent,
    ) {
        let (is_jobs, may_delete) = (self.topic_name(key) == JOBS, self.queue.may_be_deleted);
        // The job topic had two partitions when the group first used it. Later ones start with their first record.
        let is_added = is_jobs && key.partition > 1 && !may_delete;
        let may_skip = self.profile.queue.is_some_and(|queue| queue.starts_at_latest) && !is_added;
        self.check_queue(key, |checker| checker.epochs.observe(state_epoch, step, may_skip, is_jobs && may_delete));
    }
}
