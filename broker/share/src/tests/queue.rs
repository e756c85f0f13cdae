// SPDX-License-Identifier: Apache-2.0
//! Drives a leader with one share partition.

use std::collections::BTreeMap;
use std::sync::Arc;

use odradek_model::{MonotonicTime, Offset, ShareGroupConfig, TopicId, TopicIdPartition};
use odradek_share_state::{Loaded, Operation, Outcome, ShareKey, ShareState, StateError, StateResult, Summary, Writer};

use super::log::Log;
use crate::{
    Acknowledgement, Budget, Counts, Demand, Effect, Letter, LetterProgress, Limits, LogView, Now, ReadPlan, SessionId,
    SessionRequest, ShareError, ShareLeader,
};

pub(super) const ACCEPT: i8 = 1;
pub(super) const RELEASE: i8 = 2;
pub(super) const REJECT: i8 = 3;
pub(super) const RENEW: i8 = 4;
pub(super) const POSTPONE: i8 = 100;
/// The wall clock at the start of a test.
pub(super) const START: i64 = 1_000_000;

pub(super) fn default_config() -> ShareGroupConfig {
    ShareGroupConfig { dead_letter_topic: Some("dlq.jobs".into()), ..ShareGroupConfig::new(None, &BTreeMap::new()) }
}

pub(super) fn partition(partition: i32) -> TopicIdPartition {
    TopicIdPartition { topic: TopicId(uuid::Uuid::from_u128(7)), partition }
}

pub(super) fn request(member: &str, epoch: i32) -> SessionRequest<'_> {
    SessionRequest { group: "g", member, epoch, account: Some("team"), client_id: member, connection: 1 }
}

pub(super) struct Queue {
    pub(super) leader: ShareLeader<()>,
    pub(super) budget: Arc<Budget>,
    pub(super) key: ShareKey,
    pub(super) config: ShareGroupConfig,
    pub(super) now: Now,
    pub(super) log: Log,
    pub(super) log_start: Offset,
    pub(super) writer: Writer,
    pub(super) stored: ShareState,
    pub(super) store_error: Option<StateError>,
    /// Dead letters below this offset are postponed.
    pub(super) letters_start: Offset,
    /// Dead letters from this offset on fail.
    pub(super) letters_end: Offset,
    pub(super) letter_attempts: Vec<Vec<Letter>>,
    pub(super) answers: Vec<Result<(), ShareError>>,
    pub(super) writes: usize,
    pub(super) wakes: usize,
}

impl Queue {
    /// With one batch of due jobs, and a first worker.
    pub(super) fn new(jobs: usize) -> (Self, SessionId) {
        Self::with_budget(jobs, Arc::new(Budget::new(Limits::default())))
    }

    pub(super) fn with_budget(jobs: usize, budget: Arc<Budget>) -> (Self, SessionId) {
        let mut queue = Self {
            leader: ShareLeader::new(budget.clone(), 1),
            budget,
            key: ShareKey { group: "g".into(), partition: partition(0) },
            config: default_config(),
            now: Now { monotonic: MonotonicTime(0), wall: START },
            log: Log::default(),
            log_start: 0,
            writer: Writer::default(),
            stored: ShareState::default(),
            store_error: None,
            letters_start: 0,
            letters_end: Offset::MAX,
            letter_attempts: Vec::new(),
            answers: Vec::new(),
            writes: 0,
            wakes: 0,
        };
        if jobs > 0 {
            queue.log.append(&vec![START; jobs]);
        }
        let worker = queue.join("a");
        (queue, worker)
    }

    pub(super) fn join(&mut self, member: &str) -> SessionId {
        let id = self.leader.session(&request(member, 0)).unwrap();
        self.leader.update_session(id, &[self.key.partition], &[]).unwrap();
        id
    }

    /// Carries out all effects.
    pub(super) fn settle(&mut self) {
        while let Some(effects) = Some(self.leader.take_effects()).filter(|effects| !effects.is_empty()) {
            for effect in effects {
                match effect {
                    Effect::Load { key, ticket, leader_epoch } => {
                        self.writer.leader_epoch = self.writer.leader_epoch.max(leader_epoch);
                        let loaded =
                            Loaded { writer: Writer { leader_epoch, ..self.writer }, state: self.stored.clone() };
                        self.leader.loaded(&key, ticket, self.store_error.map_or(Ok(loaded), Err), self.now);
                    }
                    Effect::Execute { key, ticket, operation } => {
                        let result = self.store_error.map_or_else(|| self.execute(operation), Err);
                        self.leader.executed(&key, ticket, result, self.now);
                    }
                    Effect::WriteDeadLetters { key, ticket, letters } => {
                        self.letter_attempts.push(letters);
                        let progress =
                            LetterProgress { postponed_below: self.letters_start, done_below: self.letters_end };
                        self.leader.dead_letters_written(&key, ticket, Some(progress), self.now);
                    }
                    Effect::Acknowledged { result, .. } => self.answers.push(result),
                    Effect::Wake(_) => self.wakes += 1,
                }
            }
        }
    }

    pub(super) fn execute(&mut self, operation: Operation) -> StateResult {
        let Operation::Write { writer, change, .. } = operation else {
            let Writer { state_epoch, leader_epoch, .. } = self.writer;
            let summary =
                Summary { state_epoch, leader_epoch, start_offset: 0, finished: 0, dead: 0, pending_dead_letters: 0 };
            return Ok(Outcome::Summary(summary));
        };
        if writer != self.writer {
            return Err(StateError::FencedWriter);
        }
        assert!(change.is_valid(), "{change:?}");
        self.writes += 1;
        self.stored = self.stored.changed(&change);
        Ok(Outcome::Done)
    }

    /// Lets time pass, and ticks only at the leader's deadlines.
    pub(super) fn sleep(&mut self, millis: i64) {
        let end = self.now.after(millis);
        while self.now.monotonic < end {
            let monotonic = self.leader.next_deadline().map_or(end, |deadline| deadline.min(end));
            self.now = Now { monotonic, wall: START + monotonic.0 };
            self.leader.tick(self.now);
            self.settle();
        }
    }

    pub(super) fn view(&self) -> LogView {
        LogView { leader_epoch: self.writer.leader_epoch, start: self.log_start, end: self.log.end }
    }

    /// Plans again only after a wake.
    pub(super) fn plan(&mut self, id: SessionId) -> Result<Option<ReadPlan>, ShareError> {
        for _ in 0..10 {
            let wakes = self.wakes;
            let plan = self.leader.plan_read(id, &self.key, self.view(), &Arc::new(self.config.clone()), self.now)?;
            self.settle();
            if plan.is_some() || self.wakes == wakes {
                return Ok(plan);
            }
        }
        panic!("the fetch is woken in a loop");
    }

    pub(super) fn fetch_for(&mut self, id: SessionId, demand: &mut Demand) -> Vec<(Offset, Offset, i16)> {
        for _ in 0..1000 {
            let Some(plan) = self.plan(id).unwrap() else { return Vec::new() };
            let acquired = self.leader.acquire(id, &self.key, &self.log.read(plan, demand), demand, self.now);
            self.settle();
            if demand.has_records {
                return acquired.iter().map(|range| (range.first, range.last, range.delivery_count)).collect();
            }
        }
        panic!("the fetch reads in a loop");
    }

    pub(super) fn fetch(&mut self, id: SessionId, records: i32) -> Vec<(Offset, Offset, i16)> {
        self.fetch_for(id, &mut Demand::new(records, true))
    }

    pub(super) fn send(&mut self, id: SessionId, first: Offset, last: Offset, types: &[i8]) {
        self.leader.acknowledge(id, &self.key, &[Acknowledgement { first, last, types }], true, (), self.now);
    }

    pub(super) fn acknowledge(
        &mut self,
        id: SessionId,
        first: Offset,
        last: Offset,
        types: &[i8],
    ) -> Result<(), ShareError> {
        self.send(id, first, last, types);
        self.settle();
        self.answers.pop().unwrap()
    }

    /// Accepts all that is available now, and returns its offsets.
    pub(super) fn drain(&mut self, id: SessionId) -> Vec<Offset> {
        let mut offsets = Vec::new();
        while let Some(ranges) = Some(self.fetch(id, 500)).filter(|ranges| !ranges.is_empty()) {
            let batches: Vec<_> =
                ranges.iter().map(|&(first, last, _)| Acknowledgement { first, last, types: &[ACCEPT] }).collect();
            self.leader.acknowledge(id, &self.key, &batches, false, (), self.now);
            self.settle();
            assert_eq!(self.answers.pop(), Some(Ok(())));
            offsets.extend(ranges.iter().flat_map(|range| range.0..=range.1));
        }
        offsets
    }

    pub(super) fn counts(&mut self) -> Counts {
        let config = Arc::new(self.config.clone());
        self.leader.counts(&self.key, self.view(), &config, self.now).unwrap();
        self.settle();
        self.leader.counts(&self.key, self.view(), &config, self.now).unwrap().unwrap()
    }
}
