// SPDX-License-Identifier: Apache-2.0
//! A model of a small cluster: its state at one moment, and all events that can happen next.
//!
//! The replicas are real [`Partition`]s. The controller, the network and time are modelled as simply as possible while
//! still producing every order of events.

mod fingerprint;
mod hand_over;
mod mirroring;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::{Arc, Mutex};

use odradek_model::{BrokerEpoch, BrokerId, MonotonicTime, NamedPartition, Offset, TopicId, TopicName, TopicPartition};
use odradek_records::MirroredBatches;

use self::hand_over::Producers;
use super::controller::{BROKERS, Controller, Metadata, all_brokers};
use super::memory_log::{Contents, MemoryLog, produced_batch};
use super::properties::Committed;
use crate::{
    Acks, BrokerStatus, Brokers, FetchPlan, FollowerFetch, FollowerFetchError, FollowerFetchOutcome, FollowerJob,
    FollowerStep, Followership, IsrChange, IsrChangeOutcome, LeaderFetchResponse, LeaderInput, Leadership,
    LeadershipError, LocalBroker, Partition, PartitionEffect, PartitionSettings, PlantedBug, RoleChange, WaitToken,
    WriteJob,
};

const LAG_TIME_MAX_MS: i64 = 10;

/// How often each costly event may happen in one history.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Budget {
    pub(super) appends: u8,
    pub(super) kills: u8,
    /// Restarts that lose the last record of the log.
    pub(super) power_losses: u8,
    /// Live brokers that are fenced.
    pub(super) fences: u8,
    pub(super) moves: u8,
    /// How often `replica.lag.time.max.ms` passes.
    pub(super) lags: u8,
    /// Messages that are lost, late or reordered.
    pub(super) faults: u8,
    /// Writes to a log during which other events happen, or that fail.
    pub(super) slow_writes: u8,
    /// Requests of the controller for a hand-over.
    pub(super) hand_overs: u8,
    /// How often a timeout of a hand-over passes.
    pub(super) timeouts: u8,
    /// Fetches from the source. If there are any, the partition begins as a mirror.
    pub(super) copies: u8,
    /// Records that compaction removes on one replica.
    pub(super) compactions: u8,
    /// Whether the mirror may end.
    pub(super) endings: u8,
}

/// Initial state of a history, and the events that may happen in it.
#[derive(Clone, Debug)]
pub(super) struct Setup {
    pub(super) in_sync: Vec<i32>,
    pub(super) min_in_sync: i32,
    pub(super) acks: Acks,
    pub(super) budget: Budget,
    pub(super) bug: Option<PlantedBug>,
    pub(super) controller_remembers_refusals: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) enum Action {
    /// Appends a record, or queues it while another write runs.
    Append(BrokerId),
    /// As `Append`, but the write takes time.
    AppendSlowly(BrokerId),
    /// As `DeliverResponse`, but the write takes time.
    DeliverResponseSlowly(BrokerId),
    /// The running write ends, and the next one starts.
    CompleteWrite(BrokerId),
    FailWrite(BrokerId),
    /// The process is killed after the running write, but before it knows.
    KillAfterWrite(BrokerId),
    /// A broker applies the next metadata.
    ApplyMetadata(BrokerId),
    /// A broker applies the newest metadata and skips what was between.
    ApplyNewestMetadata(BrokerId),
    /// A broker applies the same metadata again.
    RepeatMetadata(BrokerId),
    SendFetch(BrokerId),
    ServeFetch(BrokerId),
    /// A fetch from before the broker's restart arrives.
    ServeOldFetch(BrokerId),
    DeliverResponse(BrokerId),
    LoseResponse(BrokerId),
    /// A response arrives only after the follower's next request.
    DelayResponse(BrokerId),
    DeliverLateResponse(BrokerId),
    Tick(BrokerId),
    LagTimePasses,
    ServeIsrChange(usize),
    /// The leader times out. The change may still arrive.
    TimeOutIsrChange(usize),
    DeliverIsrOutcome(usize),
    LoseIsrOutcome(usize),
    Kill(BrokerId),
    Restart(BrokerId),
    RestartAfterPowerLoss(BrokerId),
    Fence(BrokerId),
    Unfence(BrokerId),
    /// The controller elects this broker without a hand-over.
    MoveLeader(BrokerId),
    /// The controller asks the leader to hand over to this broker.
    RequestHandOver(BrokerId),
    /// The controller asks the leader to hand over to any follower, as before a stop.
    RequireHandOver,
    WithdrawHandOver,
    HandOverTimePasses,
    /// The source responds with one record. With a gap, it lacks the record that the leader asked for.
    FetchFromSource {
        leader: BrokerId,
        has_gap: bool,
    },
    /// The leader queues that response, and starts to write it.
    DeliverSourceResponse(BrokerId),
    Compact(BrokerId),
    EndMirror,
}

/// The metadata that one broker has applied.
#[derive(Debug, Default)]
struct AppliedMetadata(Mutex<Option<Arc<Metadata>>>);

impl Brokers for AppliedMetadata {
    fn status(&self, broker: BrokerId) -> Option<BrokerStatus> {
        self.0.lock().expect("no test panics while it holds the lock").as_ref()?.status(broker)
    }
}

/// A write to a log that has not ended.
#[derive(Debug)]
enum RunningWrite {
    Leader(WriteJob),
    Follower(FollowerJob),
}

#[derive(Debug)]
pub(super) struct Broker {
    id: BrokerId,
    pub(super) epoch: BrokerEpoch,
    pub(super) log: MemoryLog,
    pub(super) partition: Option<Partition>,
    running: Option<RunningWrite>,
    metadata: Arc<AppliedMetadata>,
    /// Index of the last applied metadata.
    seen: usize,
}

impl Clone for Broker {
    fn clone(&self) -> Self {
        let log = MemoryLog::new(self.log.contents().clone());
        let metadata = Arc::new(AppliedMetadata(Mutex::new(
            self.metadata.0.lock().expect("no test panics while it holds the lock").clone(),
        )));
        let local = local_broker(self.id, &metadata);
        let partition = self.partition.as_ref().map(|partition| partition.fork(local, log.clone()));
        let running = self.running.as_ref().map(|running| match running {
            RunningWrite::Leader(job) => RunningWrite::Leader(job.fork(log.clone())),
            RunningWrite::Follower(job) => RunningWrite::Follower(job.fork(log.clone())),
        });
        Self { id: self.id, epoch: self.epoch, log, partition, running, metadata, seen: self.seen }
    }
}

fn local_broker(id: BrokerId, metadata: &Arc<AppliedMetadata>) -> LocalBroker {
    let brokers: Arc<dyn Brokers> = Arc::clone(metadata) as Arc<dyn Brokers>;
    LocalBroker { id, replica_lag_time_max_ms: LAG_TIME_MAX_MS, brokers }
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Fetch {
    plan: FetchPlan,
    request: FollowerFetch,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Response {
    plan: FetchPlan,
    response: LeaderFetchResponse,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct IsrMessage {
    sender: BrokerId,
    sender_epoch: BrokerEpoch,
    change: IsrChange,
}

/// Most ISR changes or outcomes in flight; beyond that, leaders wait.
const MAX_ISR_MESSAGES: usize = 3;

/// State of the cluster.
#[derive(Clone, Debug)]
pub(super) struct Cluster {
    pub(super) brokers: [Rc<Broker>; BROKERS],
    pub(super) controller: Controller,
    history: Vec<Arc<Metadata>>,
    requests: BTreeMap<BrokerId, Fetch>,
    old_requests: BTreeMap<BrokerId, Fetch>,
    responses: BTreeMap<BrokerId, Response>,
    late_responses: BTreeMap<BrokerId, Response>,
    source_responses: BTreeMap<BrokerId, MirroredBatches>,
    isr_changes: Vec<IsrMessage>,
    isr_outcomes: Vec<(IsrMessage, IsrChangeOutcome)>,
    now: MonotonicTime,
    budget: Budget,
    bug: Option<PlantedBug>,
    min_in_sync: i32,
    acks: Acks,
    producers: Producers,
    pub(super) committed: Committed,
}

fn partition(broker: BrokerId, log: &MemoryLog, metadata: &Arc<AppliedMetadata>, min_in_sync: i32) -> Partition {
    thread_local! {
        static ID: NamedPartition = {
            let topic = TopicName::new("orders").expect("a name");
            NamedPartition { id: TopicId::ZERO, topic_partition: TopicPartition { topic, partition: 0 } }
        };
    }
    let settings =
        PartitionSettings { min_insync_replicas: min_in_sync, flush_messages: None, unclean_leader_election: false };
    Partition::new(ID.with(Clone::clone), local_broker(broker, metadata), settings, log.clone(), 0)
}

impl Cluster {
    pub(super) fn new(setup: &Setup) -> Self {
        let in_sync = setup.in_sync.iter().copied().map(BrokerId).collect();
        let mut controller = Controller::new(in_sync, setup.min_in_sync as usize);
        controller.remembers_refusals = setup.controller_remembers_refusals;
        controller.now.input = if setup.budget.copies > 0 { LeaderInput::Mirror } else { LeaderInput::Producers };
        let first = Arc::new(controller.now.clone());
        let broker = |id: i32| {
            let (log, metadata) = (MemoryLog::new(Contents::default()), Arc::new(AppliedMetadata::default()));
            let partition = Some(partition(BrokerId(id), &log, &metadata, setup.min_in_sync));
            let running = None;
            Rc::new(Broker { id: BrokerId(id), epoch: i64::from(id), log, partition, running, metadata, seen: 0 })
        };
        let mut cluster = Self {
            brokers: [broker(0), broker(1), broker(2)],
            controller,
            history: vec![first],
            requests: BTreeMap::new(),
            old_requests: BTreeMap::new(),
            responses: BTreeMap::new(),
            late_responses: BTreeMap::new(),
            source_responses: BTreeMap::new(),
            isr_changes: Vec::new(),
            isr_outcomes: Vec::new(),
            now: MonotonicTime(0),
            budget: setup.budget,
            bug: setup.bug,
            min_in_sync: setup.min_in_sync,
            acks: setup.acks,
            producers: Producers::default(),
            committed: Committed::default(),
        };
        for id in all_brokers() {
            if let Some(bug) = cluster.bug {
                cluster.on(id, |partition| {
                    partition.plant(bug);
                    Vec::new()
                });
            }
            cluster.take_metadata(id);
        }
        cluster
    }

    pub(super) fn broker(&self, id: BrokerId) -> &Broker {
        &self.brokers[id.0 as usize]
    }

    pub(super) fn replica(&self, id: BrokerId) -> Option<&Partition> {
        self.broker(id).partition.as_ref()
    }

    fn broker_mut(&mut self, id: BrokerId) -> &mut Broker {
        Rc::make_mut(&mut self.brokers[id.0 as usize])
    }

    /// Calls a live replica and carries out its effects.
    fn on(&mut self, id: BrokerId, call: impl FnOnce(&mut Partition) -> Vec<PartitionEffect>) {
        let sender_epoch = self.broker(id).epoch;
        let Some(partition) = Rc::make_mut(&mut self.brokers[id.0 as usize]).partition.as_mut() else { return };
        for effect in call(partition) {
            match effect {
                PartitionEffect::Checkpoint => partition.complete_checkpoint(),
                PartitionEffect::ProposeIsr(change) => {
                    self.isr_changes.push(IsrMessage { sender: id, sender_epoch, change });
                }
                PartitionEffect::WakeProduce { token, .. } => {
                    self.producers.waiting.retain(|known| *known != (id, token));
                }
                PartitionEffect::HandOverEnded(_) => self.producers.resumed.push(id),
                PartitionEffect::Flush | PartitionEffect::HandOverBegan => {}
                other => unreachable!("no other request waits: {other:?}"),
            }
        }
    }

    fn metadata_changed(&mut self) {
        self.history.push(Arc::new(self.controller.now.clone()));
    }

    /// A broker applies the metadata at its index.
    fn take_metadata(&mut self, id: BrokerId) {
        let seen = self.broker(id).seen;
        let metadata = Arc::clone(&self.history[seen]);
        let before = self
            .broker(id)
            .metadata
            .0
            .lock()
            .expect("no test panics while it holds the lock")
            .replace(Arc::clone(&metadata));
        let now = self.now;
        let leadership = Leadership {
            leader_epoch: metadata.leader_epoch,
            partition_epoch: metadata.partition_epoch,
            unclean_epoch: metadata.leader_epoch,
            input: metadata.input,
            ended_epoch: None,
            replicas: all_brokers().collect(),
            in_sync: metadata.in_sync.clone(),
            hand_over: metadata.hand_over.clone().map(Box::new),
        };
        let change = RoleChange::Leader(leadership.clone());
        let starts_epoch = |replica: &Partition| replica.epoch_to_store(&change).is_some() && replica.is_log_taken();
        if metadata.leader == Some(id) && self.replica(id).is_some_and(starts_epoch) {
            // The role change waits for the running write.
            self.end_write(id);
        }
        self.on(id, |partition| match metadata.leader {
            Some(leader) if leader == id => partition.become_leader(leadership, now).expect("the epoch is stored"),
            Some(leader) => {
                let (leader_epoch, partition_epoch) = (metadata.leader_epoch, metadata.partition_epoch);
                partition.become_follower(
                    Followership {
                        leader,
                        leader_epoch,
                        partition_epoch,
                        is_fully_replicated: false,
                        unclean_epoch: leader_epoch,
                        input: metadata.input,
                    },
                    now,
                )
            }
            None => partition.become_leaderless(),
        });
        let brokers_changed = before.is_some_and(|before| before.brokers != metadata.brokers);
        if brokers_changed && self.isr_changes.len() < MAX_ISR_MESSAGES {
            self.on(id, |partition| partition.handle_broker_changes(now));
        }
    }

    /// All events that can happen now.
    pub(super) fn actions(&self) -> Vec<Action> {
        let mut actions = self.hand_over_actions();
        actions.extend(self.mirror_actions());
        let budget = &self.budget;
        for id in all_brokers() {
            let broker = self.broker(id);
            let status = self.controller.now.brokers[id.0 as usize];
            if let Some(partition) = &broker.partition {
                if broker.seen + 1 < self.history.len() {
                    actions.push(Action::ApplyMetadata(id));
                }
                if broker.seen + 2 < self.history.len() {
                    actions.push(Action::ApplyNewestMetadata(id));
                }
                if broker.running.is_some() {
                    actions.push(Action::CompleteWrite(id));
                    if budget.kills > 0 {
                        actions.push(Action::KillAfterWrite(id));
                    }
                    if budget.slow_writes > 0 && matches!(broker.running, Some(RunningWrite::Leader(_))) {
                        actions.push(Action::FailWrite(id));
                    }
                }
                let may_write_slowly = broker.running.is_none() && budget.slow_writes > 0;
                if partition.leadership().is_some() {
                    if budget.appends > 0 {
                        actions.push(Action::Append(id));
                        if may_write_slowly {
                            actions.push(Action::AppendSlowly(id));
                        }
                    }
                    if partition.pending_isr_change().is_some() && budget.faults > 0 {
                        actions.push(Action::RepeatMetadata(id));
                    }
                    let has_timers = partition.pending_isr_change().is_none() || partition.is_handing_over();
                    if has_timers && self.isr_changes.len() < MAX_ISR_MESSAGES {
                        actions.push(Action::Tick(id));
                    }
                }
                let has_request = self.requests.contains_key(&id) || self.responses.contains_key(&id);
                if partition.following().is_some() && !has_request {
                    actions.push(Action::SendFetch(id));
                }
                // A response waits for the running write.
                if self.responses.contains_key(&id) && broker.running.is_none() {
                    actions.push(Action::DeliverResponse(id));
                    if may_write_slowly {
                        actions.push(Action::DeliverResponseSlowly(id));
                    }
                    if budget.faults > 0 {
                        actions.push(Action::LoseResponse(id));
                        actions.push(Action::DelayResponse(id));
                    }
                }
                if self.late_responses.contains_key(&id) && broker.running.is_none() {
                    actions.push(Action::DeliverLateResponse(id));
                }
                if budget.kills > 0 {
                    actions.push(Action::Kill(id));
                }
                if !status.fenced && budget.fences > 0 {
                    actions.push(Action::Fence(id));
                }
                if status.fenced && status.epoch == broker.epoch {
                    actions.push(Action::Unfence(id));
                }
                if budget.moves > 0 && !status.fenced && self.controller.now.leader != Some(id) {
                    actions.push(Action::MoveLeader(id));
                }
            } else {
                if !status.fenced {
                    actions.push(Action::Fence(id));
                }
                actions.push(Action::Restart(id));
                if budget.power_losses > 0 && !broker.log.contents().records.is_empty() {
                    actions.push(Action::RestartAfterPowerLoss(id));
                }
            }
            let alive = |id| self.replica(id).is_some();
            if self.requests.get(&id).is_some_and(|fetch| alive(fetch.plan.leader)) {
                actions.push(Action::ServeFetch(id));
            }
            if self.old_requests.get(&id).is_some_and(|fetch| alive(fetch.plan.leader)) {
                actions.push(Action::ServeOldFetch(id));
            }
        }
        if budget.lags > 0 {
            actions.push(Action::LagTimePasses);
        }
        for (at, message) in self.isr_changes.iter().enumerate() {
            actions.push(Action::ServeIsrChange(at));
            let waits = self.replica(message.sender).and_then(Partition::pending_isr_change) == Some(&message.change);
            if budget.faults > 0 && waits && self.isr_changes.len() < MAX_ISR_MESSAGES {
                actions.push(Action::TimeOutIsrChange(at));
            }
        }
        for at in 0..self.isr_outcomes.len() {
            actions.push(Action::DeliverIsrOutcome(at));
            if budget.faults > 0 {
                actions.push(Action::LoseIsrOutcome(at));
            }
        }
        actions
    }

    /// Lets an event happen.
    pub(super) fn apply(&mut self, action: Action) {
        match action {
            Action::Append(id) => {
                self.budget.appends -= 1;
                let is_running = self.broker(id).running.is_some();
                self.start_append(id);
                if !is_running {
                    self.complete_write(id);
                }
            }
            Action::AppendSlowly(id) => {
                self.budget.appends -= 1;
                self.budget.slow_writes -= 1;
                self.start_append(id);
            }
            Action::DeliverResponseSlowly(id) => {
                self.budget.slow_writes -= 1;
                let has_bug = self.bug.is_some();
                let delivered = self.responses.remove(&id).expect("the message is in flight");
                let broker = self.broker_mut(id);
                let partition = broker.partition.as_mut().expect("a live follower");
                let job = partition.start_fetch_response(&delivered.plan, delivered.response);
                assert!(job.is_ok() || has_bug, "a valid response cannot be applied: {job:?}");
                broker.running = job.ok().flatten().map(RunningWrite::Follower);
            }
            Action::CompleteWrite(id) => self.complete_write(id),
            Action::FailWrite(id) => {
                self.budget.slow_writes -= 1;
                self.broker_mut(id).log.contents().next_write_fails = true;
                self.complete_write(id);
                // A mirror's job may have failed before it reached the log.
                self.broker(id).log.contents().next_write_fails = false;
            }
            Action::KillAfterWrite(id) => {
                match self.broker_mut(id).running.take() {
                    Some(RunningWrite::Leader(job)) => drop(job.run()),
                    Some(RunningWrite::Follower(job)) => drop(job.run(0)),
                    None => unreachable!("a write runs"),
                }
                self.apply(Action::Kill(id));
            }
            Action::ApplyMetadata(id) => {
                self.broker_mut(id).seen += 1;
                self.take_metadata(id);
            }
            Action::ApplyNewestMetadata(id) => {
                self.broker_mut(id).seen = self.history.len() - 1;
                self.take_metadata(id);
            }
            Action::RepeatMetadata(id) => {
                self.budget.faults -= 1;
                self.take_metadata(id);
            }
            Action::SendFetch(id) => self.send_fetch(id),
            Action::ServeFetch(id) => {
                let fetch = self.requests.remove(&id).expect("the message is in flight");
                if let Some(response) = self.serve(&fetch) {
                    self.responses.insert(id, Response { plan: fetch.plan, response });
                }
            }
            Action::ServeOldFetch(id) => {
                let fetch = self.old_requests.remove(&id).expect("the message is in flight");
                self.serve(&fetch);
            }
            Action::DeliverResponse(id) => {
                let response = self.responses.remove(&id).expect("the message is in flight");
                self.deliver_response(id, response);
            }
            Action::LoseResponse(id) => {
                self.budget.faults -= 1;
                self.responses.remove(&id);
            }
            Action::DelayResponse(id) => {
                self.budget.faults -= 1;
                let late = self.responses.remove(&id).expect("the message is in flight");
                self.late_responses.insert(id, late);
            }
            Action::DeliverLateResponse(id) => {
                let response = self.late_responses.remove(&id).expect("the message is in flight");
                self.deliver_response(id, response);
            }
            Action::Tick(id) => {
                let now = self.now;
                self.on(id, |partition| partition.tick(now));
            }
            Action::LagTimePasses => {
                self.budget.lags -= 1;
                self.now.0 += LAG_TIME_MAX_MS + 1;
            }
            Action::ServeIsrChange(at) => {
                let message = self.isr_changes.remove(at);
                let before = self.controller.now.clone();
                let outcome = self.controller.alter(message.sender, message.sender_epoch, &message.change);
                if self.controller.now != before {
                    self.note_hand_over(&before);
                    self.metadata_changed();
                }
                self.isr_outcomes.push((message, outcome));
            }
            Action::TimeOutIsrChange(at) => {
                self.budget.faults -= 1;
                let IsrMessage { sender, change, .. } = self.isr_changes[at].clone();
                self.on(sender, |partition| partition.handle_isr_outcome(&change, IsrChangeOutcome::Retry));
            }
            Action::DeliverIsrOutcome(at) => {
                let (IsrMessage { sender, change, .. }, outcome) = self.isr_outcomes.remove(at);
                self.on(sender, |partition| partition.handle_isr_outcome(&change, outcome));
            }
            Action::LoseIsrOutcome(at) => {
                self.budget.faults -= 1;
                let (IsrMessage { sender, change, .. }, _) = self.isr_outcomes.remove(at);
                self.on(sender, |partition| partition.handle_isr_outcome(&change, IsrChangeOutcome::Retry));
            }
            Action::Kill(id) => {
                self.budget.kills -= 1;
                let broker = self.broker_mut(id);
                (broker.partition, broker.running) = (None, None);
                if let Some(fetch) = self.requests.remove(&id) {
                    self.old_requests.insert(id, fetch);
                }
                self.responses.remove(&id);
                self.late_responses.remove(&id);
                self.source_responses.remove(&id);
                self.isr_outcomes.retain(|(message, _)| message.sender != id);
                self.producers.waiting.retain(|(broker, _)| *broker != id);
            }
            Action::Restart(id) => self.restart(id, false),
            Action::RestartAfterPowerLoss(id) => {
                self.budget.power_losses -= 1;
                let mut contents = self.broker(id).log.contents().clone();
                let end = contents.records.len() as Offset;
                contents.truncate(end - 1);
                self.broker_mut(id).log = MemoryLog::new(contents);
                self.restart(id, true);
            }
            Action::Fence(id) => {
                if self.replica(id).is_some() {
                    self.budget.fences -= 1;
                }
                self.controller.fence(id);
                self.metadata_changed();
            }
            Action::Unfence(id) => {
                self.controller.unfence(id);
                self.metadata_changed();
            }
            Action::MoveLeader(id) => {
                self.budget.moves -= 1;
                if self.controller.move_leader(id) {
                    self.metadata_changed();
                }
            }
            Action::RequestHandOver(id) => self.request_hand_over(vec![id], false),
            Action::RequireHandOver => self.request_hand_over(self.possible_successors(), true),
            Action::WithdrawHandOver => self.withdraw_hand_over(),
            Action::HandOverTimePasses => self.pass_hand_over_time(),
            Action::FetchFromSource { leader, has_gap } => self.fetch_from_source(leader, has_gap),
            Action::DeliverSourceResponse(id) => self.deliver_source_response(id),
            Action::Compact(id) => self.compact(id),
            Action::EndMirror => self.end_mirror(),
        }
        while let Some(id) = self.producers.resumed.pop() {
            self.start_write(id);
        }
    }

    /// A process starts: its high watermark was never checkpointed, and it registers again.
    fn restart(&mut self, id: BrokerId, unclean: bool) {
        self.controller.register(id, unclean);
        self.metadata_changed();
        let (seen, epoch) = (self.history.len() - 1, self.controller.now.brokers[id.0 as usize].epoch);
        let (bug, min_in_sync) = (self.bug, self.min_in_sync);
        let broker = self.broker_mut(id);
        broker.metadata = Arc::new(AppliedMetadata::default());
        let mut new = partition(id, &broker.log, &broker.metadata, min_in_sync);
        if let Some(bug) = bug {
            new.plant(bug);
        }
        broker.partition = Some(new);
        broker.epoch = epoch;
        broker.seen = seen;
        self.take_metadata(id);
    }

    /// Queues a record, and starts to write unless a write runs already.
    fn start_append(&mut self, id: BrokerId) {
        self.producers.sent += 1;
        let (token, acks) = (WaitToken(self.producers.sent), self.acks);
        let partition = self.broker_mut(id).partition.as_mut().expect("a live leader");
        // The append is refused if the replica waits for a checkpoint.
        let _ = partition.enqueue(token, produced_batch(), acks, None, 0);
        self.start_write(id);
    }

    fn start_write(&mut self, id: BrokerId) {
        let broker = self.broker_mut(id);
        if let Some(job) = broker.partition.as_mut().and_then(Partition::next_write) {
            broker.running = Some(RunningWrite::Leader(job));
        }
    }

    /// The running write ends. What was queued meanwhile is written next.
    fn complete_write(&mut self, id: BrokerId) {
        self.end_write(id);
        self.start_write(id);
    }

    fn end_write(&mut self, id: BrokerId) {
        let Some(running) = self.broker_mut(id).running.take() else { return };
        let has_bug = self.bug.is_some();
        let mut outcomes = Vec::new();
        self.on(id, |partition| match running {
            RunningWrite::Leader(job) => {
                let (appended, effects) = partition.complete_write(job.run());
                outcomes = appended.into_vec();
                effects
            }
            RunningWrite::Follower(job) => {
                let (effects, result) = partition.complete_response(job.run(0));
                assert!(result.is_ok() || has_bug, "a valid response cannot be applied: {result:?}");
                effects
            }
        });
        for outcome in outcomes {
            if let Ok((appended, response)) = outcome.result {
                self.producers.waiting.extend(response.is_none().then_some((id, outcome.token)));
                let written = self.broker(id).log.contents().records.len() as Offset;
                assert!(appended.next_offset() <= written, "an acknowledged record is in the log");
            }
        }
    }

    fn send_fetch(&mut self, id: BrokerId) {
        let broker_epoch = self.broker(id).epoch;
        let partition = self.broker_mut(id).partition.as_mut().expect("a live follower");
        if let FollowerStep::Fetch(plan) = partition.next_step() {
            let request = FollowerFetch {
                replica: id,
                broker_epoch,
                leader_epoch: plan.leader_epoch,
                fetch_offset: plan.fetch_offset,
                last_fetched_epoch: plan.last_fetched_epoch,
                log_start_offset: plan.log_start_offset,
            };
            self.requests.insert(id, Fetch { plan, request });
        }
    }

    /// The leader validates a fetch and reads records; `None` if the follower has to retry.
    fn serve(&mut self, fetch: &Fetch) -> Option<LeaderFetchResponse> {
        let (now, leader) = (self.now, fetch.plan.leader);
        let mut served = None;
        self.on(leader, |partition| match partition.follower_fetch(&fetch.request, now) {
            Ok((fetched, effects)) => {
                served = Some(Ok(fetched));
                effects
            }
            Err(error) => {
                served = Some(Err(error));
                Vec::new()
            }
        });
        match served? {
            Ok(FollowerFetchOutcome::Read(view)) => {
                let fetched = view.read_for_follower(fetch.request.fetch_offset, 1 << 20, true).expect("readable");
                let (records, high_watermark) = (fetched.records, fetched.high_watermark);
                Some(LeaderFetchResponse::Records { records, high_watermark, log_start_offset: 0 })
            }
            Ok(FollowerFetchOutcome::Diverging { epoch, end_offset }) => {
                Some(LeaderFetchResponse::Diverging { epoch, end_offset })
            }
            Err(error @ FollowerFetchError::OffsetOutOfRange { .. }) => {
                assert!(self.bug.is_some(), "all logs start at 0, and a leader has the highest epoch: {error}");
                None
            }
            Err(FollowerFetchError::Leadership(LeadershipError::Fenced { .. })) => Some(LeaderFetchResponse::Fenced),
            Err(_) => None,
        }
    }

    fn deliver_response(&mut self, id: BrokerId, delivered: Response) {
        let has_bug = self.bug.is_some();
        self.on(id, |partition| {
            let (effects, result) = partition.handle_fetch_response(&delivered.plan, delivered.response, 0);
            assert!(result.is_ok() || has_bug, "a valid response cannot be applied: {result:?}");
            effects
        });
    }

    /// Ends all faults and delivers everything in flight.
    pub(super) fn heal(&mut self) {
        self.budget = Budget { appends: 1, ..Budget::default() };
        for round in 0..60 {
            // One more record, so that there is something to commit.
            let leader = self.controller.now.leader.filter(|_| round == 30);
            match (leader, self.controller.now.input) {
                (Some(leader), LeaderInput::Producers) => self.apply(Action::Append(leader)),
                (Some(leader), LeaderInput::Mirror) => {
                    self.budget.copies = 1;
                    self.apply(Action::FetchFromSource { leader, has_gap: true });
                }
                (None, _) => {}
            }
            if round == 20 {
                self.budget.lags = 1;
                self.apply(Action::LagTimePasses);
            }
            if round % 10 == 5 && self.controller.now.hand_over.is_some() {
                self.budget.timeouts = 1;
                self.apply(Action::HandOverTimePasses);
            }
            for action in self.actions() {
                let heals = !matches!(action, Action::Append(_) | Action::Fence(_)) && self.actions().contains(&action);
                if heals {
                    self.apply(action);
                }
            }
        }
    }
}
