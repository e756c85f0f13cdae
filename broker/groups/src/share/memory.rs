// SPDX-License-Identifier: Apache-2.0
//! The state that a share group keeps only in memory, mainly about its calls to share coordinators. A new coordinator
//! derives all necessary calls from the group's stored table of partitions.

use std::collections::BTreeMap;

use odradek_model::{Account, MonotonicTime, Offset, TopicIdPartition};
use odradek_share_state::{ShareKey, StartAt, StateEpoch, StateError};

use crate::modern::JobId;

/// Initialises, resets or deletes the state of a share partition. It has succeeded once the partition's leader knows of it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StateCall {
    pub key: ShareKey,
    pub state_epoch: StateEpoch,
    /// `None` deletes the state.
    pub start: Option<StartAt>,
    /// The group's account, which the state is charged to.
    pub account: Account,
}

pub(crate) type StateResults = Vec<(StateCall, Result<(), StateError>)>;

#[derive(Default, Debug)]
pub(crate) struct Memory {
    /// The calls that are running.
    pub(super) job: Option<JobId>,
    /// For the next batch.
    pub(super) results: StateResults,
    /// The error of the last calls, and the end of the back-off.
    pub(super) failure: Option<(StateError, MonotonicTime)>,
    /// The time until which a worker counts as waiting for the pending calls.
    pub(super) worker_waits_until: Option<MonotonicTime>,
    /// When the initialised partitions are checked for lost state; `None` for at once.
    pub(super) next_check: Option<MonotonicTime>,
    /// Whether the next batch compares the table with the topics.
    pub(super) is_table_stale: bool,
    /// Why new partitions are not in the table.
    pub(super) exceeded_limit: Option<String>,
    /// The number of requests that wait for calls.
    pub(super) awaiting_requests: usize,
    /// Whether DeleteGroups is among them.
    pub(super) is_being_deleted: bool,
    /// The latest start that a mirror has copied for each partition of the table, with the epoch of that reset. A new
    /// coordinator repeats these resets once.
    pub(super) copied_starts: BTreeMap<TopicIdPartition, (StateEpoch, Offset)>,
}

impl Memory {
    /// The nodes of a map are at least half full.
    pub(super) fn bytes(&self) -> usize {
        2 * self.copied_starts.len() * size_of::<(TopicIdPartition, (StateEpoch, Offset))>()
    }
}
