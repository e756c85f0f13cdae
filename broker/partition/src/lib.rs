// SPDX-License-Identifier: Apache-2.0
//! One replica of one partition: its log, role, high watermark and waiting requests.
//!
//! [`Partition`] is a state machine: each call brings the time and returns [`PartitionEffect`]s. The caller carries
//! them out: it wakes requests, flushes, writes checkpoints and sends ISR changes to the controller. The caller holds a
//! lock around the partition for each call. Jobs write to the log without it, one at a time; reads use a
//! [`PartitionView`].
//!
//! # How to drive it
//! 1. **Metadata.** Call [`Partition::change_role`] for each change of the partition, in the metadata's order, and
//!    [`Partition::close`] when the replica is deleted.
//! 2. **Leader.** Call [`Partition::enqueue`] for produces and run the job of [`Partition::next_write`]. Call
//!    [`Partition::follower_fetch`] when a follower's fetch arrives, [`Partition::tick`] every half of
//!    `replica.lag.time.max.ms`, and [`Partition::handle_broker_changes`] when broker statuses have changed. Send
//!    [`PartitionEffect::ProposeIsr`] to the controller and pass the response to [`Partition::handle_isr_outcome`]; a
//!    committed change arrives with the metadata. One is in flight at a time.
//! 3. **Follower.** In a loop, send the request of [`Partition::next_step`], pass the response to
//!    [`Partition::start_fetch_response`] or [`Partition::start_offsets_response`], and run the job. After an error or
//!    without a response, back off before the next step. The log is truncated and filled by these jobs alone.
//! 4. **Any role.** Carry out [`PartitionEffect::Flush`] and [`PartitionEffect::Checkpoint`] without the lock, then
//!    call [`Partition::complete_flush`] and [`Partition::finish_checkpoint`].
//!
//! # Differences from Kafka, all for safety
//! - A leader resets its followers' progress with each leader epoch, also if it stays leader: the metadata may have
//!   skipped an epoch in which a follower truncated its log.
//! - Repeated metadata does not cancel a pending ISR change.
//! - An ISR change is committed only by the metadata, and attempts are numbered ([`IsrChange::attempt`]).
//! - A follower's high watermark falls only by truncation, not with a new leader that does not know it yet.
//! - With `flush.messages=1` a follower fetches only from what it has flushed.
//!
//! The protocol is described in docs/protocol/replication.md. In Kafka it is in `Partition.scala`, `Replica`,
//! `AbstractFetcherThread`, `ReplicaFetcherThread`, `ReplicaManager.scala`, `DelayedProduce` and `DelayedFetch`.
//!
//! Invariant: must not depend on the wire protocol, clocks, tasks, other partitions or how metadata is replicated.

mod brokers;
mod error;
mod follower;
mod isolation;
mod leader;
mod log_slot;
mod partition;
mod planted;
mod progress;
mod read_replica;
mod refusals;
#[cfg(test)]
mod tests;
mod view;
mod waits;

#[cfg(not(test))]
use odradek_log::{Log, LogReader};
// The unit tests search millions of histories and copy the replicas with their logs at each step. So they use a log
// in memory with the same methods; `tests/agreement.rs` checks that it behaves like the real one.
#[cfg(test)]
use tests::memory_log::{MemoryLog as Log, MemoryLog as LogReader};

pub use brokers::{BrokerStatus, Brokers, LocalBroker};
pub use error::{
    AppendError, DeleteRecordsError, FollowError, FollowerFetchError, LeadershipError, ListOffsetsError, ReadError,
    TransactionRefusal,
};
pub use follower::{
    FetchPlan, FollowerStep, Followership, LeaderFetchResponse, LeaderOffsets, OffsetsPlan, RefusedTruncation,
    RequestNumber,
};
pub use isolation::Isolation;
pub use leader::{IsrChange, IsrChangeOutcome, IsrMember, Leadership};
pub use partition::{
    Acks, AppendOutcome, CheckVerdict, CheckpointTicket, CompletedCheck, CompletedResponse, CompletedWrite,
    DeleteOutcome, FetchedState, FollowerFetch, FollowerFetchOutcome, FollowerJob, HeldProducer, MaintenanceJob,
    Partition, PartitionEffect, PartitionSettings, ProduceOutcome, ProduceWait, ReadQuorum, RoleChange,
    TransactionCheck, WriteJob,
};
#[cfg(any(test, feature = "planted-bugs"))]
pub use planted::PlantedBug;
pub use read_replica::{ReadReplica, preferred_read_replica};
pub use refusals::{BatchSequence, EarlyRefusal, EarlyRefusals};
pub use view::{Fetched, ListedOffset, Located, OffsetSpec, PartitionView};
pub use waits::{MAX_WAITS, WaitError, WaitToken, Waiting};
