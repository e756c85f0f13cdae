// SPDX-License-Identifier: Apache-2.0
//! Connects the coordinators to their logs, for the partitions that this broker leads. Code that only one kind of
//! coordinator needs is in `groups` and `transactions`.

use std::collections::BTreeMap;
use std::sync::Arc;

use odradek_coordinator::{
    AppendError as JournalError, AppendToken, Coordinator, CoordinatorMachine, Effect, LoadError, Output,
    append_outcome, journal_partition, load,
};
use odradek_coordinator_tasks::MetadataChange;
use odradek_groups::GroupCoordinator;
use odradek_metadata::Image;
use odradek_model::{CoordinatorKind, LeaderEpoch, TopicIdPartition};
use odradek_partition::{Acks, AppendError, LeadershipError, ProduceOutcome, ProduceWait};
use odradek_records::ValidatedBatch;
use odradek_transactions::{Part, TransactionCoordinator};

use super::Process;
use super::markers::MarkerWrite;
use super::serving::DelayedOperation;
use crate::cluster::message::CallId;
use crate::cluster::profile::Planted;
use crate::network::Endpoint;

/// Calls a generic method of the process for each kind of coordinator.
macro_rules! for_each_kind {
    ($process:ident.$method:ident($($argument:expr),*)) => {
        for kind in CoordinatorKind::ALL {
            match kind {
                CoordinatorKind::Group => $process.$method::<GroupCoordinator>($($argument),*),
                CoordinatorKind::Transaction => $process.$method::<TransactionCoordinator>($($argument),*),
                // Share groups have their own simulation, `crate::queues`.
                CoordinatorKind::Share => {}
            }
        }
    };
}

/// What waits for a response of a coordinator.
#[derive(Debug)]
pub(super) enum Waiting {
    Call(Endpoint, CallId),
    /// A marker for a journal.
    Marker(MarkerWrite),
    /// The verification of a transactional id, for a partition.
    Verification(Part, Arc<str>),
}

/// A kind of coordinator.
pub(super) trait Hosted: CoordinatorMachine {
    /// Those of the process.
    fn coordinators(process: &mut Process) -> &mut Coordinators<Self>;

    fn settings(process: &Process) -> Self::Settings;

    /// Switches a bug on.
    fn plant(&mut self, _planted: Planted) {}

    /// Carries out what only this kind asks for.
    fn act(process: &mut Process, action: Self::Action, leader_epoch: LeaderEpoch);

    /// Responds. `journal` is that of the coordinator, with its leader epoch.
    fn respond(process: &mut Process, to: Waiting, response: Self::Response, journal: (TopicIdPartition, LeaderEpoch));
}

#[derive(Debug)]
struct RunningCoordinator<M: CoordinatorMachine> {
    /// Distinguishes it from other coordinators of the journal.
    number: u64,
    coordinator: Coordinator<M, Waiting>,
}

/// The coordinators of one kind.
#[derive(Debug)]
pub(super) struct Coordinators<M: CoordinatorMachine> {
    by_journal: BTreeMap<TopicIdPartition, RunningCoordinator<M>>,
}

impl<M: CoordinatorMachine> Default for Coordinators<M> {
    fn default() -> Self {
        Self { by_journal: BTreeMap::new() }
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) enum JournalWait {
    /// Records of earlier leader epochs must be committed before they are loaded.
    Load,
    Append(AppendToken),
}

impl<M: CoordinatorMachine> Coordinators<M> {
    fn wake_at(&self) -> Option<u64> {
        let deadlines = self.by_journal.values().filter_map(|running| running.coordinator.next_deadline());
        deadlines.min().map(|deadline| deadline.0 as u64)
    }

    pub(super) fn get(&self, key: TopicIdPartition) -> Option<&Coordinator<M, Waiting>> {
        self.by_journal.get(&key).map(|running| &running.coordinator)
    }

    pub(super) fn get_mut(&mut self, key: TopicIdPartition) -> Option<&mut Coordinator<M, Waiting>> {
        self.by_journal.get_mut(&key).map(|running| &mut running.coordinator)
    }

    fn numbered(&mut self, key: TopicIdPartition, number: u64) -> Option<&mut Coordinator<M, Waiting>> {
        let running = self.by_journal.get_mut(&key).filter(|running| running.number == number);
        running.map(|running| &mut running.coordinator)
    }
}

/// The journal of a group or a transactional id.
pub(super) fn journal_of<M: CoordinatorMachine>(image: &Image, id: &str) -> Option<TopicIdPartition> {
    let topic = image.topic(M::TOPIC)?;
    Some(TopicIdPartition { topic: topic.id, partition: journal_partition(id, topic.partitions.len() as i32) })
}

impl Process {
    pub(super) fn coordinators_wake_at(&self) -> Option<u64> {
        let wake_at = |kind| match kind {
            CoordinatorKind::Group => self.groups.wake_at(),
            CoordinatorKind::Transaction => self.transactions.wake_at(),
            CoordinatorKind::Share => None,
        };
        CoordinatorKind::ALL.into_iter().filter_map(wake_at).min()
    }

    /// Passes an image that is not published yet to the coordinators, and keeps it for those that load later.
    pub(super) fn set_coordinator_metadata(&mut self, image: &Arc<Image>) {
        if let Some(MetadataChange { metadata, topics }) = MetadataChange::between(&self.applied, image) {
            self.coordinator_metadata = Some(Arc::clone(&metadata));
            for_each_kind!(self.change_all(|machine| machine.set_metadata(Arc::clone(&metadata), Some(&topics))));
        }
    }

    /// Changes each coordinator of one kind.
    pub(super) fn change_all<M: Hosted>(&mut self, change: impl Fn(&mut M) -> Vec<Effect<M::Response, M::Action>>) {
        let (now, wall_ms) = (self.monotonic(), self.wall_ms());
        for key in M::coordinators(self).by_journal.keys().copied().collect::<Vec<_>>() {
            if let Some(coordinator) = M::coordinators(self).get_mut(key) {
                coordinator.change(now, wall_ms, &change);
                self.run_coordinator::<M>(key);
            }
        }
    }

    /// Starts coordinators for the journals that this broker leads now, and ends the others.
    pub(super) fn update_coordinators(&mut self) {
        for_each_kind!(self.update_kind());
    }

    fn update_kind<M: Hosted>(&mut self) {
        let led = self.replicas.iter().filter(|(_, replica)| replica.topic.as_str() == M::TOPIC);
        let led = led.filter_map(|(key, replica)| Some((*key, replica.partition.view(None).ok()?.leader_epoch())));
        let led: BTreeMap<_, _> = led.collect();
        let running = M::coordinators(self).by_journal.iter_mut();
        let ended = running.filter_map(|(key, running)| {
            let stays = running.coordinator.follow(led.get(key).copied());
            (!stays).then_some(*key)
        });
        for key in ended.collect::<Vec<_>>() {
            self.end_coordinator::<M>(key);
        }
        for (key, leader_epoch) in led {
            if M::coordinators(self).by_journal.contains_key(&key) {
                continue;
            }
            let mut coordinator = Coordinator::<M, Waiting>::new(M::settings(self), leader_epoch);
            if let Some(Planted::Coordinator(bug)) = self.planted {
                coordinator.plant(bug);
            }
            let number = self.number();
            M::coordinators(self).by_journal.insert(key, RunningCoordinator { number, coordinator });
            let end = self.replicas.get(&key).map_or(0, |replica| replica.partition.log_end_offset());
            if let Some(outcome) = self.wait_for_journal(key, number, end, JournalWait::Load) {
                self.complete_wait::<M>(key, number, JournalWait::Load, outcome);
            }
        }
    }

    /// Runs the expired timers of the coordinators.
    pub(super) fn tick_coordinators(&mut self) {
        for_each_kind!(self.tick_kind());
    }

    fn tick_kind<M: Hosted>(&mut self) {
        let (now, wall_ms) = (self.monotonic(), self.wall_ms());
        for key in M::coordinators(self).by_journal.keys().copied().collect::<Vec<_>>() {
            if let Some(coordinator) = M::coordinators(self).get_mut(key)
                && coordinator.next_deadline().is_some_and(|deadline| deadline <= now)
            {
                coordinator.tick(now, wall_ms);
                self.run_coordinator::<M>(key);
            }
        }
    }

    fn end_coordinator<M: Hosted>(&mut self, key: TopicIdPartition) {
        if let Some(RunningCoordinator { mut coordinator, .. }) = M::coordinators(self).by_journal.remove(&key) {
            coordinator.unload();
            while let Some(output) = coordinator.next_output() {
                if let Output::Reply(waiting, response) = output {
                    M::respond(self, waiting, response, (key, coordinator.leader_epoch()));
                }
            }
        }
    }

    /// Waits until the journal is committed up to the offset. Returns the outcome if that is known at once.
    fn wait_for_journal(
        &mut self,
        key: TopicIdPartition,
        coordinator: u64,
        end: i64,
        wait: JournalWait,
    ) -> Option<Result<(), JournalError>> {
        let operation = self.number();
        let token = self.new_token(operation);
        let replica = self.replicas.get_mut(&key)?;
        match replica.partition.wait_produce(token, end) {
            Ok(ProduceWait::Registered) => {
                self.operations.insert(operation, DelayedOperation::Journal { key, coordinator, wait });
                None
            }
            Ok(ProduceWait::Done(outcome)) => {
                self.tokens.remove(&token);
                Some(append_outcome(outcome))
            }
            Err(_) => {
                self.tokens.remove(&token);
                Some(Err(JournalError::TimedOut))
            }
        }
    }

    pub(super) fn handle_journal_outcome(
        &mut self,
        key: TopicIdPartition,
        coordinator: u64,
        wait: JournalWait,
        outcome: &Result<ProduceOutcome, AppendError>,
    ) {
        let outcome = match outcome {
            Ok(outcome) => append_outcome(*outcome),
            Err(error) => Err(error.into()),
        };
        // Only one kind has this coordinator.
        for_each_kind!(self.complete_wait(key, coordinator, wait, outcome));
    }

    fn complete_wait<M: Hosted>(
        &mut self,
        key: TopicIdPartition,
        number: u64,
        wait: JournalWait,
        outcome: Result<(), JournalError>,
    ) {
        let (now, wall_ms) = (self.monotonic(), self.wall_ms());
        let Some(coordinator) = M::coordinators(self).numbered(key, number) else { return };
        match wait {
            JournalWait::Load if outcome.is_ok() => self.load_journal::<M>(key),
            JournalWait::Load => self.end_coordinator::<M>(key),
            JournalWait::Append(append) => {
                coordinator.appended(append, outcome, now, wall_ms);
                self.run_coordinator::<M>(key);
            }
        }
    }

    /// Loads a journal that is committed to its end.
    fn load_journal<M: Hosted>(&mut self, key: TopicIdPartition) {
        let (now, wall_ms, settings) = (self.monotonic(), self.wall_ms(), M::settings(self));
        let Some(leader_epoch) = M::coordinators(self).get(key).map(Coordinator::leader_epoch) else { return };
        let view = self.replicas.get(&key).map(|replica| replica.partition.view(Some(leader_epoch)));
        match view.map(|view| view.map(|view| load::<M>(&view, settings))) {
            Some(Ok(Ok(mut loaded))) => {
                if let Some(planted) = self.planted {
                    loaded.plant(planted);
                }
                let metadata = self.coordinator_metadata.clone().expect("the creation of the journal was a change");
                if let Some(coordinator) = M::coordinators(self).get_mut(key) {
                    coordinator.start(loaded, now, wall_ms);
                    coordinator.change(now, wall_ms, |machine| machine.set_metadata(metadata, None));
                }
                self.run_coordinator::<M>(key);
            }
            // The disk has failed, or a batch is corrupt. The scrubber finds that batch, and another replica takes over.
            Some(Ok(Err(LoadError::Read { .. } | LoadError::Batch { .. })) | Err(_)) | None => {
                self.end_coordinator::<M>(key);
            }
            Some(Ok(Err(error))) => panic!("a journal that coordinators wrote cannot be loaded: {error}"),
        }
    }

    /// Hands a request to the coordinator of the journal; returns what waits for its response if there is none here.
    pub(super) fn request_coordinator<M: Hosted>(
        &mut self,
        key: Option<TopicIdPartition>,
        request: M::Request,
        waiting: Waiting,
    ) -> Result<(), Waiting> {
        let (now, wall_ms) = (self.monotonic(), self.wall_ms());
        let Some(key) = key.filter(|_| self.is_serving) else { return Err(waiting) };
        let Some(coordinator) = M::coordinators(self).get_mut(key) else { return Err(waiting) };
        coordinator.handle(request, waiting, now, wall_ms);
        self.run_coordinator::<M>(key);
        Ok(())
    }

    /// Carries out what a coordinator wants.
    pub(super) fn run_coordinator<M: Hosted>(&mut self, key: TopicIdPartition) {
        while let Some(RunningCoordinator { number, coordinator }) = M::coordinators(self).by_journal.get_mut(&key) {
            let (number, leader_epoch) = (*number, coordinator.leader_epoch());
            assert!(!coordinator.has_panicked(), "a coordinator panicked");
            match coordinator.next_output() {
                Some(Output::Reply(waiting, response)) => M::respond(self, waiting, response, (key, leader_epoch)),
                Some(Output::Append { token, batch, leader_epoch }) => {
                    self.append_to_journal(key, number, (batch, leader_epoch), JournalWait::Append(token));
                }
                Some(Output::Act(action, leader_epoch)) => M::act(self, action, leader_epoch),
                None => break,
            }
        }
        self.write_queued(key);
    }

    /// Queues a batch for the journal.
    fn append_to_journal(
        &mut self,
        key: TopicIdPartition,
        coordinator: u64,
        (batch, leader_epoch): (ValidatedBatch, LeaderEpoch),
        wait: JournalWait,
    ) {
        let (wall_ms, operation) = (self.wall_ms(), self.number());
        let token = self.new_token(operation);
        self.operations.insert(operation, DelayedOperation::Journal { key, coordinator, wait });
        let replica = self.replicas.get_mut(&key).ok_or(AppendError::from(LeadershipError::NotLeader));
        let enqueued =
            replica.and_then(|replica| replica.partition.enqueue(token, batch, Acks::All, Some(leader_epoch), wall_ms));
        if let Err(error) = enqueued {
            self.tokens.remove(&token);
            self.complete_append(operation, Err(error));
        }
    }
}
