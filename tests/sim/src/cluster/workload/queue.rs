// SPDX-License-Identifier: Apache-2.0
//! The clients of a queue: its workers, a producer of jobs, and an administrator. The checker reads their requests at the
//! brokers, so they report almost nothing themselves.

mod administrator;
mod producer;
mod worker;

use odradek_model::{OFFSETS_TOPIC, SHARE_STATE_TOPIC, TopicIdPartition};

pub(in crate::cluster) use self::administrator::QueueAdministrator;
pub(in crate::cluster) use self::producer::JobProducer;
pub(in crate::cluster) use self::worker::Worker;
use super::administrator::Settings;
use super::{ClientMetadata, ClientOutput, TRANSACTIONAL};
use crate::cluster::message::{CallId, QueueRequest, Request, Response};
use crate::cluster::profile::{DELETE_RETENTION, Emphasis, Profile, QueueProfile, RETENTION};

pub(in crate::cluster) const GROUP: &str = "workers";
pub(in crate::cluster) const JOBS: &str = "jobs";
pub(in crate::cluster) const DEAD_LETTERS: &str = "dlq.jobs";
/// The cluster's administrator creates and deletes this topic.
const TEMPORARY: &str = "temporary-1";
pub(in crate::cluster) const SUBSCRIPTION: [&str; 3] = [JOBS, TEMPORARY, TRANSACTIONAL];
const POLL_MS: u64 = 50;

/// The names, replication factors and settings of the topics that a queue needs.
pub(in crate::cluster) fn topics(profile: &Profile, queue: QueueProfile) -> [(String, i16, Settings); 3] {
    let topic = |name: &str, replicas, settings: &[(&str, &str)]| {
        let settings = settings.iter().map(|&(name, value)| (name.to_owned(), Some(value.to_owned())));
        (name.to_owned(), replicas, settings.collect())
    };
    let mut jobs = vec![("min.insync.replicas", "1")];
    jobs.extend(queue.diverges.then_some(("unclean.leader.election.enable", "true")));
    jobs.extend(profile.retention.then_some((RETENTION, "4096")));
    // Damage to records that are not fsynced yet looks like a failed write.
    jobs.extend(queue.damages_jobs.then_some(("flush.messages", "1")));
    if queue.is_compacted {
        jobs.extend([("cleanup.policy", "compact,delete"), (DELETE_RETENTION, "86400000")]);
    }
    // With an fsync for each write, a loss of power excuses no check.
    let min_in_sync = profile.min_in_sync.to_string();
    let durable = |setting| [("min.insync.replicas", min_in_sync.as_str()), ("flush.messages", "1"), setting];
    [
        topic(JOBS, 2, &jobs),
        topic(DEAD_LETTERS, 3, &durable((odradek_metadata::ACCEPTS_DEAD_LETTERS, "true"))),
        topic(SHARE_STATE_TOPIC, 3, &durable(("cleanup.policy", "compact"))),
    ]
}

/// The run tells all clients of the queue what to do.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::cluster) enum Phase {
    /// The administrator configures the group.
    Configuring,
    /// The first workers join.
    Joining,
    Working,
    /// The workers are scaled to zero, so the group can be reset.
    Paused,
    /// After the faults, there are neither workers nor new jobs, and the backlog is counted.
    Counting,
    /// The workers finish the backlog.
    Draining,
}

#[derive(Debug)]
pub(in crate::cluster) enum Role {
    Worker(Worker),
    Producer(JobProducer),
    Administrator(QueueAdministrator),
}

/// The state that all roles need.
#[derive(Debug)]
struct Context {
    id: usize,
    queue: QueueProfile,
    has_faults: bool,
    brokers: usize,
    phase: Phase,
    now: u64,
    metadata: ClientMetadata,
    outputs: Vec<ClientOutput>,
}

impl Context {
    fn call(&mut self, to: usize, request: Request) -> CallId {
        self.metadata.call(to, request, &mut self.outputs)
    }

    fn call_coordinator(&mut self, request: QueueRequest) -> Option<CallId> {
        let coordinator = self.metadata.journal(OFFSETS_TOPIC, GROUP).and_then(|key| self.metadata.coordinator(key));
        self.metadata.is_stale |= coordinator.is_none();
        Some(self.call(coordinator?, Request::Queue(request)))
    }

    fn partitions(&self, topics: &[&str]) -> Vec<TopicIdPartition> {
        let partitions = self.metadata.partitions.values();
        partitions
            .filter(|partition| topics.contains(&partition.topic.as_str()))
            .map(|partition| partition.key)
            .collect()
    }

    fn pick_partition(&mut self, topics: &[&str]) -> Option<TopicIdPartition> {
        let keys = self.partitions(topics);
        (!keys.is_empty()).then(|| self.metadata.random.pick(&keys))
    }
}

#[derive(Debug)]
pub(in crate::cluster) struct QueueClient {
    pub(in crate::cluster) role: Role,
    context: Context,
}

impl QueueClient {
    pub(in crate::cluster) fn new(id: usize, role: Role, profile: &Profile, seed: u64) -> Self {
        let context = Context {
            id,
            queue: profile.queue.expect("a run with a queue"),
            has_faults: profile.emphasis != Emphasis::Faultless,
            brokers: profile.brokers,
            phase: Phase::Configuring,
            now: 0,
            metadata: ClientMetadata::with_journals(id, seed),
            outputs: Vec::new(),
        };
        Self { role, context }
    }

    pub(in crate::cluster) fn enter(&mut self, phase: Phase) {
        self.context.phase = phase;
    }

    pub(super) fn wake(&mut self, now: u64, brokers: usize) -> Vec<ClientOutput> {
        let context = &mut self.context;
        context.now = now;
        context.metadata.refresh(now, brokers, &mut context.outputs);
        match &mut self.role {
            Role::Worker(worker) => worker.poll(context),
            Role::Producer(producer) => producer.poll(context),
            Role::Administrator(administrator) => administrator.poll(context),
        }
        // Clients that wake up at the same moments let the simulated clock take larger steps.
        context.outputs.push(ClientOutput::Wake(POLL_MS - now % POLL_MS));
        std::mem::take(&mut context.outputs)
    }

    /// Handles the response to a call, or its failure.
    pub(super) fn complete(&mut self, now: u64, call: CallId, response: Option<Response>) -> Vec<ClientOutput> {
        let context = &mut self.context;
        context.now = now;
        match (response, &mut self.role) {
            (Some(Response::Metadata(partitions)), _) => context.metadata.handle_response(call, partitions),
            (None, _) if context.metadata.handle_failure(call) => {}
            (response, Role::Worker(worker)) => worker.complete(context, call, response),
            (response, Role::Producer(producer)) => producer.complete(context, call, response),
            (response, Role::Administrator(_)) => context.metadata.is_stale |= response.is_none(),
        }
        std::mem::take(&mut context.outputs)
    }
}
