// SPDX-License-Identifier: Apache-2.0
//! Runs a coordinator in the real coordinator runtime, with its log in memory.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use odradek_coordinator::{AppendError, AppendToken, ClusterMetadata, Coordinator, CoordinatorMachine, JournalRecord};
use odradek_model::{MonotonicTime, Timestamp};
use odradek_records::{Batch, ValidatedBatch};

use crate::Random;
use crate::journal::Journal;

/// The monotonic time and the time of day.
pub(super) type Times = (MonotonicTime, Timestamp);

/// `C` identifies a request.
pub(super) struct Host<M: CoordinatorMachine, C> {
    pub(super) coordinator: Coordinator<M, C>,
    pub(super) journal: Journal,
    settings: M::Settings,
    appends: VecDeque<(AppendToken, Vec<JournalRecord>)>,
}

impl<M: CoordinatorMachine, C> Host<M, C> {
    pub(super) fn new(settings: M::Settings) -> Self {
        let coordinator = Coordinator::new(settings.clone(), 0);
        Self { coordinator, journal: Journal::default(), settings, appends: VecDeque::new() }
    }

    /// Starts the coordinator of the next leader epoch, whose journal has some of the appends in flight.
    pub(super) fn load(&mut self, random: &mut Random, metadata: Arc<dyn ClusterMetadata>, (now, wall_ms): Times) {
        let replicated = random.between(0, self.appends.len() as u64) as usize;
        self.appends.drain(..).take(replicated).for_each(|(_, records)| self.journal.append(records));
        self.coordinator = Coordinator::new(self.settings.clone(), self.coordinator.leader_epoch() + 1);
        self.coordinator.start(self.journal.replay(M::new(self.settings.clone())), now, wall_ms);
        self.set_metadata(metadata, (now, wall_ms));
    }

    pub(super) fn set_metadata(&mut self, metadata: Arc<dyn ClusterMetadata>, (now, wall_ms): Times) {
        self.coordinator.change(now, wall_ms, |machine| machine.set_metadata(metadata, None));
    }

    pub(super) fn tick_if_due(&mut self, (now, wall_ms): Times) {
        if self.coordinator.next_deadline().is_some_and(|deadline| deadline <= now) {
            self.coordinator.tick(now, wall_ms);
        }
    }

    pub(super) fn begin_append(&mut self, token: AppendToken, batch: &ValidatedBatch) {
        let bytes = batch.to_vec();
        let records = Batch::parse(&bytes).and_then(|batch| batch.records()).expect("the runtime built the batch");
        let records = records.iter().flatten().map(|record| JournalRecord {
            key: Bytes::copy_from_slice(record.key.unwrap_or_default()),
            value: record.value.map(Bytes::copy_from_slice),
        });
        self.appends.push_back((token, records.collect()));
    }

    /// Ends the oldest append. One that has timed out is committed nevertheless.
    pub(super) fn end_append(&mut self, outcome: Result<(), AppendError>, (now, wall_ms): Times) {
        let (token, records) = self.appends.pop_front().expect("each append has one event");
        if matches!(outcome, Ok(()) | Err(AppendError::TimedOut)) {
            self.journal.append(records);
        }
        self.coordinator.appended(token, outcome, now, wall_ms);
    }
}
