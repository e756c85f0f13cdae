// SPDX-License-Identifier: Apache-2.0
//! Tracks where each state epoch of a share partition starts, and checks that only an administrator replaces the state.

use std::collections::{BTreeMap, BTreeSet};

use odradek_model::{LeaderEpoch, Offset};
use odradek_server::queues::events::StateStep;
use odradek_share_state::{EpochOffset, StartAt, StateEpoch};

use crate::cluster::record::Job;
use crate::{Violation, ViolationKind};

/// State epochs begin at 1, so 0 stands for none.
#[derive(Debug, Default)]
pub(in crate::cluster) struct Epochs {
    /// The attempts to initialise each epoch before the first was confirmed. One of them has taken effect.
    starts: BTreeMap<StateEpoch, Vec<(StartAt, EpochOffset)>>,
    /// The offsets of the administrator's resets, and `None` for a deletion.
    requests: BTreeSet<Option<Offset>>,
    initialized: StateEpoch,
    /// The highest epoch of a deletion that was attempted, and of one that the share coordinator has confirmed.
    pub(super) maybe_deleted: StateEpoch,
    pub(super) deleted: StateEpoch,
    /// Whether the last confirmed deletion had the epoch of the one before.
    is_deleted_again: bool,
    /// An administrator has been told that the epochs below this one are gone.
    lowest_served: StateEpoch,
}

impl Epochs {
    /// The epoch of the stored state, unless it is deleted or being replaced.
    pub(in crate::cluster) fn current(&self) -> Option<StateEpoch> {
        Some(self.initialized).filter(|epoch| self.is_newest(*epoch))
    }

    /// Whether no reset or deletion of this epoch has begun.
    pub(super) fn is_newest(&self, epoch: StateEpoch) -> bool {
        self.maybe_deleted < epoch && self.starts.keys().all(|other| *other <= epoch)
    }

    pub(super) fn is_replaced(&self, epoch: StateEpoch) -> bool {
        epoch < self.lowest_served
    }

    /// Whether an administrator has ever asked for a reset or a deletion.
    pub(super) fn has_requests(&self) -> bool {
        !self.requests.is_empty()
    }

    fn starts(&self, epoch: StateEpoch) -> impl Iterator<Item = (StartAt, EpochOffset)> {
        self.starts.get(&epoch).into_iter().flatten().copied()
    }

    /// No job below this offset may be delivered. An unclean election can lower a start.
    pub(super) fn lowest_start(&self, epoch: StateEpoch, unclean_epoch: LeaderEpoch) -> Offset {
        let lowest = |(requested, found): (_, EpochOffset)| {
            if found.leader_epoch < unclean_epoch { 0 } else { found.offset.min(upper_bound(requested)) }
        };
        self.starts(epoch).map(lowest).min().unwrap_or(0)
    }

    /// State that was created while the partition had no leader starts wherever the next leader's log does.
    pub(super) fn highest_start(&self, epoch: StateEpoch) -> Offset {
        self.starts(epoch)
            .map(|(_, found)| if found == EpochOffset::EARLIEST { Offset::MAX } else { found.offset })
            .max()
            .unwrap_or(0)
    }

    /// Whether the job is certainly at or above the start, or was written after the start was looked up.
    pub(super) fn includes(&self, epoch: StateEpoch, job: &Job) -> bool {
        self.starts(epoch).all(|(requested, found)| {
            job.offset >= found.offset.min(upper_bound(requested)) || job.leader_epoch > found.leader_epoch
        })
    }

    /// A group coordinator reads a reset, or a deletion if there is no offset.
    pub(in crate::cluster) fn requested(&mut self, offset: Option<Offset>) {
        self.requests.insert(offset);
    }

    /// The highest epoch that the share coordinator has confirmed.
    pub(in crate::cluster) fn stored(&self) -> StateEpoch {
        self.initialized.max(self.deleted)
    }

    /// A group coordinator confirms a request that it has read when [`Self::stored`] was `before`.
    pub(in crate::cluster) fn confirmed(
        &mut self,
        offset: Option<Offset>,
        before: StateEpoch,
    ) -> Result<(), Violation> {
        // A deletion finds nothing to do in a partition without state.
        if offset.is_some() || self.deleted > before {
            self.lowest_served = self.lowest_served.max(before + 1);
        }
        // A second deletion that overtakes a reset can use the epoch of the first deletion.
        let is_overtaken = self.is_deleted_again && self.deleted == before;
        self.require(offset.is_none() || self.stored() > before || is_overtaken, "a reset is confirmed but not stored")
    }

    /// `may_skip` says whether the group may start at the end of this partition, and `may_delete` whether an administrator
    /// has asked to delete the state of its topic.
    pub(in crate::cluster) fn observe(
        &mut self,
        epoch: StateEpoch,
        step: StateStep,
        may_skip: bool,
        may_delete: bool,
    ) -> Result<(), Violation> {
        match step {
            StateStep::Initializing(..) if epoch <= self.stored() => {}
            StateStep::Initializing(requested, found) => {
                self.starts.entry(epoch).or_default().push((requested, found));
                let is_allowed = match requested {
                    StartAt::Offset(offset) => self.requests.contains(&Some(offset)),
                    _ => (requested == StartAt::Earliest || may_skip) && (self.initialized == 0 || may_delete),
                };
                self.require(is_allowed, "the state gets a start that no client has asked for")?;
            }
            StateStep::Initialized => self.initialized = self.initialized.max(epoch),
            StateStep::Deleting => {
                self.maybe_deleted = self.maybe_deleted.max(epoch);
                self.require(may_delete, "the state is deleted without a request")?;
            }
            StateStep::Deleted => {
                (self.is_deleted_again, self.deleted) = (epoch == self.deleted, self.deleted.max(epoch));
            }
        }
        Ok(())
    }

    fn require(&self, holds: bool, problem: &str) -> Result<(), Violation> {
        if holds { Ok(()) } else { Err(Violation::new(ViolationKind::WrongShareStart, format!("{problem}\n{self:?}"))) }
    }
}

/// The highest start that a request allows, apart from records that the log has deleted.
fn upper_bound(requested: StartAt) -> Offset {
    match requested {
        StartAt::Earliest => 0,
        StartAt::Offset(offset) => offset,
        StartAt::Latest | StartAt::Time(_) => Offset::MAX,
    }
}
