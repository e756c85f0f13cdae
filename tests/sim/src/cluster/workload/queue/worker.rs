// SPDX-License-Identifier: Apache-2.0
//! A member of the share group. It accepts, releases, rejects, postpones and renews jobs, outlasts their locks, and crashes.
//!
//! It keeps a session with each leader, with one request in flight. Unlike most clients, it still acknowledges its jobs after
//! it has lost a connection, so the broker has to decide whether they are its own.

use std::collections::{BTreeMap, BTreeSet};

use odradek_model::{Offset, TopicId, TopicIdPartition};
use odradek_net::CloseReason;
use odradek_wire::ErrorCode;
use odradek_wire::messages::{
    AcknowledgePartition, AcknowledgeTopic, AcknowledgeType, AcknowledgementBatch, ShareAcknowledgeRequest,
    ShareFetchPartition, ShareFetchRequest, ShareFetchResponse, ShareFetchTopic, ShareForgottenTopic,
    ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
};

use super::{Context, GROUP, Phase, SUBSCRIPTION};
use crate::cluster::message::{CallId, QueueRequest, QueueResponse, Request, Response, WorkerConnection, WorkerId};
use crate::cluster::record;

const HEARTBEAT_MS: u64 = 700;
const FETCH_WAIT_MS: i32 = 400;

type Acknowledgements = BTreeMap<TopicIdPartition, Vec<AcknowledgementBatch>>;

#[derive(Debug)]
struct RunningJob {
    ends_at: u64,
    verdict: AcknowledgeType,
    renews_at: u64,
}

#[derive(Debug, Default)]
struct Session {
    connection: u64,
    epoch: i32,
    call: Option<CallId>,
    partitions: BTreeSet<TopicIdPartition>,
    jobs: BTreeMap<(TopicIdPartition, Offset), RunningJob>,
}

#[derive(Debug, Default)]
pub(in crate::cluster) struct Worker {
    /// `None` while it does not run.
    id: Option<WorkerId>,
    /// It fetches while it has fewer jobs than this.
    capacity: usize,
    member_epoch: i32,
    heartbeat: Option<CallId>,
    next_heartbeat: u64,
    assignment: BTreeSet<TopicIdPartition>,
    sessions: BTreeMap<usize, Session>,
    /// When it last had a job, or had not joined yet.
    busy_at: u64,
}

impl Worker {
    /// Whether it has been waiting for jobs for longer than a fetch and a poll take.
    pub(in crate::cluster) fn is_idle(&self, now: u64) -> bool {
        self.id.is_some() && now > self.busy_at + 100
    }

    pub(super) fn poll(&mut self, context: &mut Context) {
        let is_wanted = matches!(context.phase, Phase::Joining | Phase::Working | Phase::Draining);
        let crashes = context.phase == Phase::Working && context.metadata.random.per_mille(3);
        if !is_wanted || crashes {
            return self.stop(context, crashes);
        }
        if self.id.is_none() {
            self.capacity = context.metadata.random.pick(&[1, 4, 12]);
        }
        let worker = *self.id.get_or_insert(context.now * 100 + context.id as u64);
        if self.heartbeat.is_none() && context.now >= self.next_heartbeat {
            self.heartbeat = send_heartbeat(context, worker, self.member_epoch);
        }
        let jobs: usize = self.sessions.values().map(|session| session.jobs.len()).sum();
        if jobs > 0 || self.member_epoch == 0 {
            self.busy_at = context.now;
        }
        let wanted = if context.phase == Phase::Draining { 50 } else { self.capacity.saturating_sub(jobs) };
        context.metadata.is_stale |= self.assignment.iter().any(|key| context.metadata.leader(*key).is_none());
        for broker in 0..context.brokers {
            let session = self.sessions.entry(broker).or_default();
            if context.phase == Phase::Working && session.epoch > 0 && context.metadata.random.per_mille(3) {
                session.close(context, worker, broker, CloseReason::BrokerSilent);
            } else if session.call.is_none() {
                let is_led = |key: &TopicIdPartition| context.metadata.leader(*key).is_some_and(|(id, _)| id == broker);
                let partitions = self.assignment.iter().copied().filter(is_led).collect();
                let request = session.next_request(context, worker, partitions, wanted as i32);
                session.call = request.map(|request| context.call(broker, Request::Queue(request)));
            }
        }
    }

    fn stop(&mut self, context: &mut Context, crashes: bool) {
        let Self { id: Some(worker), sessions, .. } = std::mem::take(self) else { return };
        for (broker, mut session) in
            sessions.into_iter().filter(|(_, session)| session.epoch > 0 || session.call.is_some())
        {
            if crashes || session.call.is_some() {
                session.close(context, worker, broker, CloseReason::Client);
            } else {
                session.epoch = -1;
                let (acknowledgements, renews) = session.take_acknowledgements(context);
                context.call(broker, Request::Queue(session.acknowledge(worker, acknowledgements, renews)));
            }
        }
        if !crashes {
            send_heartbeat(context, worker, -1);
        }
    }

    pub(super) fn complete(&mut self, context: &mut Context, call: CallId, response: Option<Response>) {
        if self.heartbeat.take_if(|own| *own == call).is_some() {
            match response {
                Some(Response::Queue(QueueResponse::Heartbeat(response))) => self.handle_heartbeat(context, response),
                _ => context.metadata.is_stale = true,
            }
            return;
        }
        let session = self.sessions.iter_mut().find(|(_, session)| session.call == Some(call));
        let Some((worker, (&broker, session))) = self.id.zip(session) else { return };
        let error_code = match response {
            Some(Response::Queue(QueueResponse::Fetch(response))) => {
                session.start_jobs(context, &response);
                response.error_code
            }
            Some(Response::Queue(QueueResponse::Acknowledge(response))) => response.error_code,
            _ => return session.close(context, worker, broker, CloseReason::Client),
        };
        (session.call, session.epoch) = (None, if error_code == 0 { session.epoch + 1 } else { 0 });
    }

    fn handle_heartbeat(&mut self, context: &mut Context, response: ShareGroupHeartbeatResponse) {
        self.next_heartbeat = context.now + (response.heartbeat_interval_ms as u64).clamp(100, HEARTBEAT_MS);
        match ErrorCode::from_code(response.error_code) {
            Some(ErrorCode::None) => self.member_epoch = response.member_epoch,
            Some(ErrorCode::UnknownMemberId | ErrorCode::FencedMemberEpoch) => {
                (self.member_epoch, self.assignment) = (0, BTreeSet::new());
            }
            _ => context.metadata.is_stale = true,
        }
        if let Some(assignment) = response.assignment {
            self.assignment.clear();
            for assigned in assignment.topic_partitions {
                let topic = TopicId(assigned.topic_id);
                self.assignment
                    .extend(assigned.partitions.iter().map(|&partition| TopicIdPartition { topic, partition }));
            }
        }
    }
}

fn send_heartbeat(context: &mut Context, worker: WorkerId, member_epoch: i32) -> Option<CallId> {
    context.call_coordinator(QueueRequest::Heartbeat(ShareGroupHeartbeatRequest {
        group_id: GROUP.into(),
        member_id: worker.to_string().into(),
        member_epoch,
        rack_id: None,
        subscribed_topic_names: (member_epoch == 0).then(|| SUBSCRIPTION.map(Into::into).into()),
    }))
}

impl Session {
    /// Ends the connection. A reason other than `Client` stands for a broker that closes it.
    fn close(&mut self, context: &mut Context, worker: WorkerId, broker: usize, reason: CloseReason) {
        let connection = WorkerConnection { worker, number: self.connection };
        context.call(broker, Request::Queue(QueueRequest::Close(connection, reason)));
        context.metadata.is_stale = true;
        (self.connection, self.epoch, self.call) = (self.connection + 1, 0, None);
    }

    fn next_request(
        &mut self,
        context: &mut Context,
        worker: WorkerId,
        partitions: BTreeSet<TopicIdPartition>,
        max_records: i32,
    ) -> Option<QueueRequest> {
        let fetches = max_records > 0 && !partitions.is_empty();
        if self.epoch == 0 {
            self.partitions.clear();
            self.jobs.retain(|_, job| context.now < job.ends_at + 1_000);
        }
        let (mut named, renews) =
            if self.epoch == 0 { (BTreeMap::new(), false) } else { self.take_acknowledgements(context) };
        if !named.is_empty() && (renews || !fetches || context.metadata.random.per_mille(500)) {
            return Some(self.acknowledge(worker, named, renews));
        }
        if !fetches && (self.epoch > 0 || self.jobs.is_empty()) {
            return None;
        }
        for added in partitions.difference(&self.partitions) {
            named.entry(*added).or_default();
        }
        self.partitions.extend(named.keys());
        let forgotten = self.partitions.difference(&partitions);
        let forgotten =
            forgotten.map(|key| ShareForgottenTopic { topic_id: key.topic.0, partitions: vec![key.partition] });
        let topics = named.into_iter().map(|(key, acknowledgement_batches)| {
            let partition =
                ShareFetchPartition { partition_index: key.partition, partition_max_bytes: 0, acknowledgement_batches };
            ShareFetchTopic { topic_id: key.topic.0, partitions: vec![partition] }
        });
        let request = ShareFetchRequest {
            group_id: Some(GROUP.into()),
            member_id: Some(worker.to_string().into()),
            share_session_epoch: self.epoch,
            max_wait_ms: FETCH_WAIT_MS,
            min_bytes: 1,
            max_records,
            batch_size: 3,
            share_acquire_mode: context.metadata.random.per_mille(300).into(),
            topics: topics.collect(),
            forgotten_topics_data: forgotten.collect(),
            ..ShareFetchRequest::default()
        };
        self.partitions = partitions;
        Some(QueueRequest::Fetch(WorkerConnection { worker, number: self.connection }, request))
    }

    /// Returns the acknowledgements that are due, and whether one of them is a renewal.
    fn take_acknowledgements(&mut self, context: &Context) -> (Acknowledgements, bool) {
        let (mut all, mut renews) = (Acknowledgements::new(), false);
        self.jobs.retain(|&(key, offset), job| {
            let is_running = context.now < job.ends_at;
            if context.now >= job.ends_at.min(job.renews_at) {
                let verdict = if is_running { AcknowledgeType::Renew } else { job.verdict } as i8;
                job.renews_at = context.now + context.queue.lock_ms / 2;
                renews |= is_running;
                let batches = all.entry(key).or_default();
                if let Some(batch) = batches.last_mut().filter(|batch| batch.last_offset + 1 == offset) {
                    batch.last_offset = offset;
                    batch.acknowledge_types.push(verdict);
                } else {
                    batches.push(AcknowledgementBatch {
                        first_offset: offset,
                        last_offset: offset,
                        acknowledge_types: vec![verdict],
                    });
                }
            }
            is_running
        });
        (all, renews)
    }

    fn acknowledge(&self, worker: WorkerId, acknowledgements: Acknowledgements, is_renew_ack: bool) -> QueueRequest {
        let topics = acknowledgements.into_iter().map(|(key, acknowledgement_batches)| AcknowledgeTopic {
            topic_id: key.topic.0,
            partitions: vec![AcknowledgePartition { partition_index: key.partition, acknowledgement_batches }],
        });
        let request = ShareAcknowledgeRequest {
            group_id: Some(GROUP.into()),
            member_id: Some(worker.to_string().into()),
            share_session_epoch: self.epoch,
            is_renew_ack,
            topics: topics.collect(),
        };
        QueueRequest::Acknowledge(WorkerConnection { worker, number: self.connection }, request)
    }

    fn start_jobs(&mut self, context: &mut Context, response: &ShareFetchResponse) {
        let (now, lock_ms, is_draining) = (context.now, context.queue.lock_ms, context.phase == Phase::Draining);
        let may_postpone = context.queue.postpones && !is_draining;
        for topic in &response.responses {
            for data in &topic.partitions {
                context.metadata.is_stale |= data.error_code != 0;
                let key = TopicIdPartition { topic: TopicId(topic.topic_id), partition: data.partition_index };
                let random = &mut context.metadata.random;
                for (job, _) in record::acquired_jobs(data) {
                    let verdict = match job.content.map(|(number, _)| record::key_of(number)) {
                        None => AcknowledgeType::Gap,
                        Some(_) if may_postpone && random.per_mille(100) => AcknowledgeType::Postpone,
                        // Jobs with these keys always fail. In the end they are rejected, which needs no back-off.
                        Some(0..3) if !is_draining => AcknowledgeType::Release,
                        Some(0..6) => AcknowledgeType::Reject,
                        Some(_) if !is_draining && random.per_mille(150) => AcknowledgeType::Release,
                        Some(_) => AcknowledgeType::Accept,
                    };
                    let longest_ms = if is_draining {
                        0
                    } else if random.per_mille(120) {
                        2 * lock_ms
                    } else {
                        100
                    };
                    let renews_at = if random.per_mille(300) { now + lock_ms / 2 } else { u64::MAX };
                    let ends_at = now + random.between(0, longest_ms);
                    self.jobs.insert((key, job.offset), RunningJob { ends_at, verdict, renews_at });
                }
            }
        }
    }
}
