// SPDX-License-Identifier: Apache-2.0
//! The operations of the share coordinator, and their results. Every operation may be repeated, and may arrive late.

use std::sync::Arc;

use odradek_model::{LeaderEpoch, Offset, Timestamp, TopicIdPartition};
use thiserror::Error;

use crate::state::{ShareState, StateChange};

/// Rises with each initialisation and reset of a share partition, also across deletions. Not negative.
pub type StateEpoch = i32;

/// Stands for an offset that holds in every log, such as 0.
pub const NO_LEADER_EPOCH: LeaderEpoch = -1;

/// A share partition: a partition as one share group sees it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ShareKey {
    /// 1 to 32,767 bytes.
    pub group: Arc<str>,
    pub partition: TopicIdPartition,
}

impl ShareKey {
    /// The text whose hash selects the journal, as in Kafka.
    pub fn coordinator_key(&self) -> String {
        format!("{}:{}:{}", self.group, self.partition.topic, self.partition.partition)
    }
}

/// The right to write. It ends with the next load, reset or deletion.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct Writer {
    pub state_epoch: StateEpoch,
    pub leader_epoch: LeaderEpoch,
    /// Tells two loads in one leader epoch apart.
    pub load_id: i64,
}

/// An offset in the log as the leader of an epoch had it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct EpochOffset {
    pub leader_epoch: LeaderEpoch,
    pub offset: Offset,
}

impl EpochOffset {
    /// The start of every log. Leaders move it to their log start.
    pub const EARLIEST: Self = Self { leader_epoch: NO_LEADER_EPOCH, offset: 0 };
}

/// A leader's description of its log, from which the coordinator tells where the logs of two leaders diverge.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct LogEpochs {
    /// The log start offset.
    pub start: Offset,
    /// Epochs of the log with their end offsets, in ascending order. The last one is the leader's own epoch, which ends at
    /// `Offset::MAX`. Empty if the log is unknown.
    pub ends: Vec<EpochOffset>,
}

/// Where a share partition is to start. The partition's leader turns it into an [`EpochOffset`].
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum StartAt {
    /// The log start offset, or [`EpochOffset::EARLIEST`] if the partition has no leader.
    Earliest,
    /// The high watermark.
    Latest,
    /// The first record with this timestamp or a later one, else the high watermark.
    Time(Timestamp),
    /// This offset, but at least the log start offset and at most the high watermark.
    Offset(Offset),
}

/// A request for one share partition.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Operation {
    /// Creates the state, or resets it if it has a lower epoch. Changes nothing if it has this epoch.
    /// A reset keeps pending dead letters and the counts of dead and removed jobs. `log` is the log in which `start` was
    /// looked up. Answer: [`Outcome::Done`].
    Initialize { state_epoch: StateEpoch, start: EpochOffset, log: LogEpochs },
    /// Makes the caller the only writer. Answer: [`Outcome::Loaded`].
    ///
    /// The first load of a leader epoch cuts the state where the caller's `log` diverges from the previous leader's.
    /// If the epochs of either log are unknown, it cuts at `epoch_end`, the end of the stored leader epoch in the caller's
    /// log. [`StateError::EpochEndNeeded`] names that epoch.
    Load { leader_epoch: LeaderEpoch, epoch_end: Option<EpochOffset>, log: LogEpochs },
    /// Returns the state that [`Self::Load`] would return, but stores nothing and gives no right to write.
    Preview { leader_epoch: LeaderEpoch, epoch_end: Option<EpochOffset>, log: LogEpochs },
    /// `sequence` is positive and rises with each write of a writer; a retry may repeat it. A write that a later one has
    /// overtaken is refused. Answer: [`Outcome::Done`].
    Write { writer: Writer, sequence: i64, change: StateChange },
    /// Answer: [`Outcome::Summary`].
    Read,
    /// Deletes state of this epoch or a lower one, and fences these epochs. Answer: [`Outcome::Done`].
    Delete { state_epoch: StateEpoch },
}

/// The answer to an [`Operation`], given when all that it depends on is committed.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Outcome {
    Done,
    Loaded(Loaded),
    Summary(Summary),
}

/// The result of [`Operation::Load`].
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Loaded {
    pub writer: Writer,
    pub state: ShareState,
}

/// The result of [`Operation::Read`].
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Summary {
    pub state_epoch: StateEpoch,
    pub leader_epoch: LeaderEpoch,
    pub start_offset: Offset,
    /// Finished offsets above the start.
    pub finished: i64,
    /// See [`ShareState::dead`].
    pub dead: i64,
    /// Offsets whose dead letter is not written yet.
    pub pending_dead_letters: i64,
}

/// Why an [`Operation`] failed.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Error)]
pub enum StateError {
    /// The coordinator moves, loads, or did not answer in time. The operation may still take effect; repeat it.
    #[error("the share coordinator is not available")]
    Unavailable,
    #[error("the share partition has no state: it was never initialised, or was deleted")]
    NotInitialized,
    #[error("the share partition was reset or deleted, and has state epoch {current}")]
    FencedStateEpoch { current: StateEpoch },
    #[error("the partition has a newer leader")]
    FencedLeaderEpoch,
    /// Load again.
    #[error("a later load or write came first")]
    FencedWriter,
    /// A later load in the writer's own epochs has come first, and nothing was written since. The leader had given up that load
    /// before it arrived, so a writer that is still in use continues with this load id.
    #[error("a later load of the same leader came first")]
    UnusedLoad { load_id: i64 },
    /// Repeat the load with the end of this epoch, which is not negative and below the caller's.
    #[error("the load needs the end of leader epoch {leader_epoch}")]
    EpochEndNeeded { leader_epoch: LeaderEpoch },
    /// Also while the coordinator's metadata does not have a new topic yet.
    #[error("the partition does not exist")]
    UnknownPartition,
    #[error("the share coordinator has no room for more state of this partition or of its account")]
    Full,
    #[error("the operation has an invalid group, epoch or range")]
    Invalid,
}

/// The response of the coordinator.
pub type StateResult = Result<Outcome, StateError>;
