// SPDX-License-Identifier: Apache-2.0
//! Holds the replica's log, and lends it to a job that writes to it without the partition's lock.
//!
//! Until the job returns the log, the partition sees the state from before the job began. So nothing becomes visible
//! before it is completely written.

use odradek_log::{LogState, UnstableTransactions};
use odradek_model::{LeaderEpoch, LocalStart, Offset, Timestamp};

use crate::Log;

#[derive(Debug)]
pub(crate) struct LogSlot {
    /// `None` while a job has it. Boxed, so that taking it moves a pointer.
    log: Option<Box<Log>>,
    /// The state when the log was taken.
    taken: LogState,
    /// Whether a job has panicked, so that the log does not come back.
    is_lost: bool,
}

impl LogSlot {
    pub(crate) fn new(log: Log) -> Self {
        Self { log: Some(Box::new(log)), taken: LogState::default(), is_lost: false }
    }

    /// Whether a job has the log.
    pub(crate) fn is_taken(&self) -> bool {
        self.log.is_none() && !self.is_lost
    }

    pub(crate) fn lose(&mut self) {
        self.is_lost = self.log.is_none();
    }

    /// The log, unless it is taken or lost.
    pub(crate) fn present(&mut self) -> Option<&mut Log> {
        self.log.as_deref_mut()
    }

    /// Takes the log for a job, unless another one has it.
    pub(crate) fn take(&mut self) -> Option<Box<Log>> {
        self.taken = self.log.as_ref()?.state();
        self.log.take()
    }

    pub(crate) fn put_back(&mut self, log: Box<Log>) {
        assert!(self.is_taken(), "there is one log");
        self.log = Some(log);
    }

    /// The log, for calls that change it or its settings.
    ///
    /// # Panics
    /// If a job has it. Callers wait for the job first ([`crate::Partition::is_log_taken`]).
    pub(crate) fn get(&mut self) -> &mut Log {
        self.log.as_mut().expect("the caller waits for the running job")
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.log.as_ref().is_some_and(|log| log.has_failed())
    }

    pub(crate) fn local_start(&self) -> LocalStart {
        self.log.as_ref().map_or(self.taken.start, |log| log.local_start())
    }

    pub(crate) fn log_end_offset(&self) -> Offset {
        self.log.as_ref().map_or(self.taken.end, |log| log.log_end_offset())
    }

    pub(crate) fn recovery_point(&self) -> Offset {
        self.log.as_ref().map_or(self.taken.recovery_point, |log| log.recovery_point())
    }

    pub(crate) fn first_dirty_offset(&self) -> Offset {
        self.log.as_ref().map_or(self.taken.first_dirty_offset, |log| log.first_dirty_offset())
    }

    #[cfg(not(test))]
    pub(crate) fn may_have_gaps(&self) -> bool {
        self.log.as_ref().map_or(self.taken.may_have_gaps, |log| log.may_have_gaps())
    }

    pub(crate) fn has_unflushed_segments(&self) -> bool {
        self.log.as_ref().map_or(self.taken.has_unflushed_segments, |log| log.has_unflushed_segments())
    }

    pub(crate) fn unstable_transactions(&self) -> &UnstableTransactions {
        self.log.as_ref().map_or(&self.taken.unstable, |log| log.unstable_transactions())
    }

    pub(crate) fn producer_count(&self) -> usize {
        self.log.as_ref().map_or(self.taken.producer_count, |log| log.producer_count())
    }

    pub(crate) fn open_transaction_count(&self) -> usize {
        self.log.as_ref().map_or(self.taken.open_transaction_count, |log| log.open_transaction_count())
    }

    pub(crate) fn producers_known_from(&self) -> Offset {
        self.log.as_ref().map_or(self.taken.producers_known_from, |log| log.producers_known_from())
    }

    pub(crate) fn oldest_transaction_timestamp(&self) -> Option<Timestamp> {
        let taken = self.taken.oldest_transaction_timestamp;
        self.log.as_ref().map_or(taken, |log| log.oldest_transaction_timestamp())
    }

    pub(crate) fn epoch_end_offset(&self, epoch: LeaderEpoch) -> Option<(LeaderEpoch, Offset)> {
        let taken = || self.taken.epochs.end_offset(epoch, self.taken.end);
        self.log.as_ref().map_or_else(taken, |log| log.epoch_end_offset(epoch))
    }

    #[cfg(not(test))]
    pub(crate) fn epochs(&self) -> odradek_log::LeaderEpochs {
        self.log.as_ref().map_or_else(|| self.taken.epochs.clone(), |log| log.state().epochs)
    }

    pub(crate) fn latest_epoch(&self) -> Option<LeaderEpoch> {
        self.log.as_ref().map_or_else(|| self.taken.epochs.latest(), |log| log.latest_epoch())
    }

    pub(crate) fn epoch_at(&self, offset: Offset) -> Option<LeaderEpoch> {
        self.log.as_ref().map_or_else(|| self.taken.epochs.epoch_at(offset), |log| log.epoch_at(offset))
    }

    pub(crate) fn confirmed_in(&self) -> Option<LeaderEpoch> {
        self.log.as_ref().map_or(self.taken.confirmed_in, |log| log.confirmed_in())
    }

    /// A copy with another log, for the exhaustive search in unit tests.
    #[cfg(test)]
    pub(crate) fn fork(&self, log: Log) -> Self {
        Self { log: (!self.is_taken()).then(|| Box::new(log)), taken: self.taken.clone(), is_lost: false }
    }
}
