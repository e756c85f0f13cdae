// SPDX-License-Identifier: Apache-2.0
//! Checks when the state of a share partition may be replaced, and tracks the offset at which each of its state epochs
//! starts.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use odradek_share_state::{StartAt, StateEpoch};

use crate::ViolationKind::{StateEpochFell, WrongShareStart};
use crate::queues::log::JobId;
use crate::{Violation, ViolationKind};

/// The state epochs of one share partition.
#[derive(Debug, Default)]
pub(crate) struct Epochs {
    /// The initialisations that arrived before the first was confirmed. One of them counts.
    starts: BTreeMap<StateEpoch, Vec<(StartAt, JobId)>>,
    /// The last epoch that the share coordinator has confirmed; `None` after a deletion.
    current: Option<StateEpoch>,
    /// Lower epochs were replaced or deleted.
    lowest_stored: StateEpoch,
    /// `lowest_stored` when an administrator last got a confirmation.
    lowest_served: StateEpoch,
    /// The highest epoch for which a deletion has arrived.
    deleted: Option<StateEpoch>,
    /// Whether workers or an administrator rely on `current`.
    is_protected: bool,
    /// Whether the group must get all jobs: it starts at the earliest offset, or the partition was added later.
    owes_all: bool,
}

impl Epochs {
    pub(super) fn current(&self) -> Option<StateEpoch> {
        self.current
    }

    pub(super) fn was_deleted(&self, epoch: StateEpoch) -> bool {
        self.deleted >= Some(epoch)
    }

    /// The first job of the epoch is within this range.
    pub(super) fn start(&self, epoch: StateEpoch) -> RangeInclusive<JobId> {
        let starts = || self.starts.get(&epoch).into_iter().flatten().map(|(_, job)| *job);
        starts().min().unwrap_or(0)..=starts().max().unwrap_or(0)
    }

    pub(crate) fn is_protected(&self) -> bool {
        self.is_protected
    }

    pub(crate) fn expect_all_jobs(&mut self) {
        self.owes_all = true;
    }

    /// The share coordinator receives an initialisation, or a deletion if there is no start.
    pub(crate) fn received(&mut self, epoch: StateEpoch, start: Option<(StartAt, JobId)>) {
        match start {
            Some(_) if self.current == Some(epoch) || epoch < self.lowest_stored => {}
            Some(start) => self.starts.entry(epoch).or_default().push(start),
            None => self.deleted = self.deleted.max(Some(epoch)),
        }
    }

    /// The share coordinator confirms what it has received.
    pub(crate) fn stored(&mut self, epoch: StateEpoch, is_deletion: bool) -> Result<(), Violation> {
        let (current, lowest) = ((!is_deletion).then_some(epoch), epoch + i32::from(is_deletion));
        self.require(StateEpochFell, lowest >= self.lowest_stored, "a state epoch falls")?;
        self.require(
            WrongShareStart,
            !self.is_protected || current == self.current,
            "state is replaced without a request",
        )?;
        (self.current, self.lowest_stored) = (current, lowest);
        Ok(())
    }

    /// The group coordinator assigns the partition.
    pub(crate) fn assigned(&mut self) -> Result<(), Violation> {
        self.is_protected = true;
        self.require(WrongShareStart, self.current.is_some(), "a partition is assigned before its start is stored")?;
        let skips_jobs = self.current.is_some_and(|epoch| *self.start(epoch).end() > 0);
        self.require(WrongShareStart, !(self.owes_all && skips_jobs), "a partition does not start with its first job")
    }

    /// The group coordinator works on an administrator's request, which may take effect even if it fails.
    pub(crate) fn change_requested(&mut self) {
        (self.is_protected, self.owes_all) = (false, false);
    }

    /// The group coordinator confirms a reset, or a deletion if there is no start.
    pub(crate) fn change_confirmed(&mut self, start: Option<StartAt>) -> Result<(), Violation> {
        (self.is_protected, self.lowest_served) = (start.is_some(), self.lowest_stored);
        let is_done = match self.current {
            Some(epoch) => self.starts[&epoch].iter().all(|(at, _)| Some(*at) == start),
            None => start.is_none(),
        };
        self.require(WrongShareStart, is_done, "a reset or a deletion is confirmed but not stored")
    }

    /// The partition's current leader delivers jobs.
    pub(crate) fn served(&self, epoch: StateEpoch) -> Result<(), Violation> {
        self.require(WrongShareStart, epoch >= self.lowest_served, "jobs come from state that was reset or deleted")
    }

    fn require(&self, kind: ViolationKind, holds: bool, problem: &str) -> Result<(), Violation> {
        if holds { Ok(()) } else { Err(Violation::new(kind, format!("{problem}\n{self:?}"))) }
    }
}
