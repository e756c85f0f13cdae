// SPDX-License-Identifier: Apache-2.0
//! Drives a coordinator whose log is kept in memory, and collects its effects.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use odradek_coordinator::{AppendError, AppendToken, CoordinatorMachine, JournalRecord, RequestToken};
use odradek_model::{Account, MonotonicTime};

use crate::TransactionSettings;
use crate::coordinator::TransactionCoordinator;
use crate::messages::{EndedTransaction, SendMarkers, TransactionEffect, TransactionRequest, TransactionResponse};
use crate::metadata::{TopicPartitions, TransactionMetadata};
use crate::records::{decode_key, decode_value};

/// What the coordinator has done.
pub(super) enum Event {
    Reply(u64, TransactionResponse),
    Append(Arc<str>, Option<TransactionMetadata>),
    Markers(SendMarkers),
}

pub(super) struct Driver {
    pub(super) coordinator: TransactionCoordinator,
    pub(super) settings: TransactionSettings,
    pub(super) now: i64,
    /// How far the time of day is ahead of `now`.
    pub(super) clock_offset: i64,
    pub(super) requests: u64,
    /// Appends are committed at once.
    pub(super) commits_at_once: bool,
    waiting: VecDeque<(AppendToken, Vec<JournalRecord>)>,
    pub(super) journal: Vec<JournalRecord>,
    pub(super) events: Vec<Event>,
}

pub(super) fn decode(record: &JournalRecord) -> (Arc<str>, Option<TransactionMetadata>) {
    let id = decode_key(&record.key).expect("a valid key").expect("of a transactional id");
    (Arc::from(id), record.value.as_ref().map(|value| decode_value(value).expect("a valid value")))
}

impl Driver {
    pub(super) fn new(settings: TransactionSettings, journal: Vec<JournalRecord>) -> Self {
        let mut driver = Self {
            coordinator: TransactionCoordinator::new(settings.clone()),
            settings,
            now: 0,
            clock_offset: 0,
            requests: 0,
            commits_at_once: true,
            waiting: VecDeque::new(),
            journal,
            events: Vec::new(),
        };
        driver.load();
        driver
    }

    pub(super) fn time(&self) -> (MonotonicTime, i64) {
        (MonotonicTime(self.now), self.now + self.clock_offset)
    }

    pub(super) fn request(&mut self, request: TransactionRequest) -> u64 {
        self.request_for(&Account::COMMON, request)
    }

    pub(super) fn request_for(&mut self, account: &Account, request: TransactionRequest) -> u64 {
        self.requests += 1;
        let (now, wall_ms) = self.time();
        let effects = self.coordinator.handle_for(account, RequestToken(self.requests), request, now, wall_ms);
        self.take(effects);
        self.requests
    }

    /// The journal commits or refuses its oldest append. Returns whether there was one.
    pub(super) fn answer(&mut self, outcome: Result<(), AppendError>) -> bool {
        let Some((token, records)) = self.waiting.pop_front() else { return false };
        if outcome.is_ok() {
            self.journal.extend(records);
        }
        let (now, wall_ms) = self.time();
        let effects = self.coordinator.appended(token, outcome, now, wall_ms);
        self.take(effects);
        true
    }

    pub(super) fn markers_written(&mut self, transaction: &EndedTransaction, partitions: &TopicPartitions) {
        let (now, wall_ms) = self.time();
        let effects = self.coordinator.markers_written(transaction, partitions, now, wall_ms);
        self.take(effects);
    }

    pub(super) fn hold_commits(&mut self, cut_id: i64) {
        let (now, wall_ms) = self.time();
        let effects = self.coordinator.hold_commits(cut_id, now, wall_ms);
        self.take(effects);
    }

    pub(super) fn release_commits(&mut self, cut_id: i64) {
        let (now, wall_ms) = self.time();
        let effects = self.coordinator.release_commits(cut_id, now, wall_ms);
        self.take(effects);
    }

    /// Lets time pass, and handles the timers at their deadlines.
    pub(super) fn pass_until(&mut self, time: i64) {
        while let Some(deadline) = self.coordinator.next_deadline().filter(|deadline| deadline.0 <= time) {
            self.now = self.now.max(deadline.0);
            let (now, wall_ms) = self.time();
            let effects = self.coordinator.tick(now, wall_ms);
            self.take(effects);
        }
        self.now = time;
    }

    /// Another coordinator loads the journal, with or without the appends whose outcome is unknown.
    pub(super) fn restart(&mut self, with_appends_in_flight: bool) {
        let effects = self.coordinator.unload();
        self.take(effects);
        for (_, records) in std::mem::take(&mut self.waiting) {
            if with_appends_in_flight {
                self.journal.extend(records);
            }
        }
        self.load();
    }

    fn load(&mut self) {
        self.coordinator = TransactionCoordinator::new(self.settings.clone());
        for record in &self.journal {
            self.coordinator.replay(None, &record.key, record.value.as_deref()).expect("readable");
        }
        let (now, wall_ms) = self.time();
        let effects = self.coordinator.loaded(now, wall_ms);
        self.take(effects);
    }

    fn take(&mut self, effects: Vec<TransactionEffect>) {
        for effect in effects {
            match effect {
                TransactionEffect::Reply { token, response } => {
                    self.events.push(Event::Reply(token.0, response.after_barrier(true)));
                }
                TransactionEffect::Append { token, records, .. } => {
                    self.events.extend(records.iter().map(decode).map(|(id, value)| Event::Append(id, value)));
                    self.waiting.push_back((token, records));
                }
                TransactionEffect::AppendMarker { .. } => panic!("the journal has no transactions"),
                TransactionEffect::Act(markers) => self.events.push(Event::Markers(markers)),
            }
        }
        while self.commits_at_once && self.answer(Ok(())) {}
    }

    /// The newest value of each transactional id in the journal.
    pub(super) fn journal_values(&self) -> BTreeMap<Arc<str>, TransactionMetadata> {
        let mut values = BTreeMap::new();
        for (id, value) in self.journal.iter().map(decode) {
            match value {
                Some(value) => values.insert(id, value),
                None => values.remove(&id),
            };
        }
        values
    }
}
