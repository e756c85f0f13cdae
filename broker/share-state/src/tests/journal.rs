// SPDX-License-Identifier: Apache-2.0
//! A test fixture: a coordinator with one share partition, whose log is kept in memory.

use std::sync::Arc;

use odradek_coordinator::{
    AppendError, AppendToken, ClusterMetadata, CoordinatorMachine, Effect, JournalRecord, RequestToken,
};
use odradek_model::{Account, MonotonicTime, TopicId, TopicIdPartition};

use crate::*;

pub(super) fn key() -> ShareKey {
    ShareKey { group: "g".into(), partition: TopicIdPartition { topic: TopicId::ZERO, partition: 3 } }
}

pub(super) struct Journal {
    pub(super) machine: ShareCoordinator,
    pub(super) records: Vec<JournalRecord>,
    pub(super) responses: Vec<StateResult>,
    append: Option<(AppendToken, Vec<JournalRecord>)>,
    settings: ShareStateSettings,
    now: MonotonicTime,
}

impl Journal {
    pub(super) fn loaded(settings: ShareStateSettings) -> (Self, Writer) {
        let (machine, now) = (ShareCoordinator::new(settings.clone()), MonotonicTime(0));
        let mut journal = Self { machine, records: Vec::new(), responses: Vec::new(), append: None, settings, now };
        journal.fail_over();
        journal
            .ask(Operation::Initialize { state_epoch: 1, start: EpochOffset::EARLIEST, log: LogEpochs::default() })
            .unwrap();
        let writer = journal.load(0, 0).writer;
        (journal, writer)
    }

    fn carry_out(&mut self, call: impl FnOnce(&mut ShareCoordinator, MonotonicTime) -> Vec<Effect<StateResult>>) {
        for effect in call(&mut self.machine, self.now) {
            match effect {
                Effect::Reply { response, .. } => self.responses.push(response),
                Effect::Append { token, records, .. } => assert_eq!(self.append.replace((token, records)), None),
                Effect::AppendMarker { .. } => panic!("the journal has no transactions"),
            }
        }
    }

    pub(super) fn send(&mut self, operation: Operation) {
        self.carry_out(|machine, now| machine.handle(RequestToken(0), (key(), operation), now, 0));
    }

    /// Ends the append in flight. One that has timed out is in the journal.
    pub(super) fn complete(&mut self, outcome: Result<(), AppendError>) {
        let Some((token, records)) = self.append.take() else { return };
        if matches!(outcome, Ok(()) | Err(AppendError::TimedOut)) {
            self.records.extend(records);
        }
        self.carry_out(|machine, now| machine.appended(token, outcome, now, 0));
    }

    pub(super) fn ask(&mut self, operation: Operation) -> StateResult {
        self.send(operation);
        self.complete(Ok(()));
        self.responses.pop().unwrap()
    }

    pub(super) fn ask_for(&mut self, account: &Account, group: &str, operation: Operation) -> StateResult {
        let request = (ShareKey { group: group.into(), ..key() }, operation);
        self.carry_out(|machine, now| machine.handle_for(account, RequestToken(0), request, now, 0));
        self.complete(Ok(()));
        self.responses.pop().unwrap()
    }

    /// Loads as a leader in whose log all earlier epochs end at `offset`.
    pub(super) fn load(&mut self, leader_epoch: i32, offset: i64) -> Loaded {
        let mut result = self.ask(Operation::Load { leader_epoch, epoch_end: None, log: LogEpochs::default() });
        if let Err(StateError::EpochEndNeeded { leader_epoch: stored }) = result {
            let epoch_end = Some(EpochOffset { leader_epoch: stored, offset });
            result = self.ask(Operation::Load { leader_epoch, epoch_end, log: LogEpochs::default() });
        }
        let Ok(Outcome::Loaded(loaded)) = result else { panic!("{result:?}") };
        loaded
    }

    pub(super) fn state(&self) -> ShareState {
        self.machine.states().next().unwrap().1.into_owned()
    }

    pub(super) fn pass(&mut self, ms: i64) {
        self.now.0 += ms;
        self.carry_out(|machine, now| machine.tick(now, 0));
        self.complete(Ok(()));
    }

    pub(super) fn delete_topic(&mut self) {
        self.carry_out(|machine, _| machine.set_metadata(Arc::new(NoTopics), None));
        self.complete(Ok(()));
    }

    /// Compacts the journal and starts a new coordinator, whose state must not depend on the compaction.
    pub(super) fn fail_over(&mut self) {
        let before = self.replay();
        for record in std::mem::take(&mut self.records) {
            self.records.retain(|earlier| earlier.key != record.key);
            self.records.extend(record.value.is_some().then_some(record));
        }
        self.machine = self.replay();
        assert!(self.machine.states().eq(before.states()));
    }

    fn replay(&self) -> ShareCoordinator {
        let mut machine = ShareCoordinator::new(self.settings.clone());
        for record in &self.records {
            machine.replay(None, &record.key, record.value.as_deref()).unwrap();
        }
        assert_eq!(machine.loaded(self.now, 0), []);
        machine
    }
}

#[derive(Debug)]
struct NoTopics;

impl ClusterMetadata for NoTopics {
    fn topic(&self, _: &str) -> Option<(TopicId, i32)> {
        None
    }

    fn topic_name(&self, _: TopicId) -> Option<&str> {
        None
    }

    fn topic_names<'a>(&'a self, _: &'a str) -> Box<dyn Iterator<Item = &'a str> + 'a> {
        Box::new(std::iter::empty())
    }

    fn group_config(&self, _: &str, _: &str) -> Option<&str> {
        None
    }
}
