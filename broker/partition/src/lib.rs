// SPDX-License-Identifier: Apache-2.0
//! One replica of one partition: its log, its role as leader or follower, its high watermark, and the requests that are
//! waiting for it.
//!
//! [`Partition`] is a state machine. The caller passes in the current time, and gets back [`PartitionEffect`]s that it
//! has to carry out: waking requests, flushing the log, writing checkpoints and sending ISR changes to the controller.
//! In a broker, that caller is `odradek-replication-tasks`. Start reading at `partition.rs`.
//!
//! The caller holds a lock on the partition during each call. So that the lock is not held during I/O, writes to the
//! log are handed to the caller as *jobs*, which run one at a time without the lock, and reads use a [`PartitionView`].
//!
//! # How to drive it
//! 1. **Metadata.** Call [`Partition::change_role`] for each change to the partition's metadata, in the order of those
//!    changes. Call [`Partition::close`] when the replica is deleted.
//! 2. **Leader.** Call [`Partition::enqueue`] for produce requests, and run the job that [`Partition::next_write`]
//!    returns. Call [`Partition::follower_fetch`] when a follower's fetch arrives, [`Partition::tick`] at intervals of
//!    half of `replica.lag.time.max.ms`, and [`Partition::handle_broker_changes`] when the status of a broker has
//!    changed. Send [`PartitionEffect::ProposeIsr`] to the controller, and pass the response to
//!    [`Partition::handle_isr_outcome`]. A committed ISR change arrives with the metadata. Only one ISR change is in
//!    flight at a time. After [`PartitionEffect::HandOverBegan`], call [`Partition::tick`] every 100 ms.
//! 3. **Follower.** In a loop, send the request that [`Partition::next_step`] returns, pass the response to
//!    [`Partition::start_fetch_response`] or [`Partition::start_offsets_response`], and run the resulting job. After an
//!    error, or if no response arrives, back off before the next step. Only these jobs truncate a follower's log and
//!    append to it.
//! 4. **Any role.** Carry out [`PartitionEffect::Flush`] and [`PartitionEffect::Checkpoint`] without the lock, then
//!    call [`Partition::complete_flush`] and [`Partition::finish_checkpoint`] respectively.
//! 5. **Tiered storage.** Call [`Partition::set_bucket_state`] before the role change of the same metadata. Take the steps of
//!    [`Partition::next_restore_step`] while the replica [waits to lead](Partition::waits_to_lead) or
//!    [needs the head](Partition::needs_head). A follower whose records have moved to the bucket continues with
//!    [`Partition::start_tiered_restart`].
//! 6. **Restore of a backup.** While the replica has a [`Partition::download_position`], take the steps of
//!    [`Partition::next_download_step`] with the object at that offset.
//! 7. **Mirror.** A leader with [`LeaderInput::Mirror`] refuses all local batches. Call [`Partition::enqueue_mirrored`] with the
//!    batches of the source, and run the job as in step 2. The first leader after the mirror's end appends markers by itself,
//!    so call [`Partition::set_time_of_day`] before each role change and each step of a restore.
//!
//! # Differences from Kafka, all for safety
//! - A leader resets its followers' progress with each new leader epoch, even if it remains the leader. The metadata
//!   may have skipped an epoch in which a follower truncated its log.
//! - Receiving the same metadata again does not cancel a pending ISR change.
//! - An ISR change counts as committed only when it appears in the metadata, and the attempts to make it are numbered
//!   ([`IsrChange::attempt`]).
//! - A follower lowers its high watermark only when it truncates its log, not because a new leader has yet to learn the
//!   current high watermark.
//! - With `flush.messages=1`, a follower flushes its log before it fetches again, so its fetch offset covers only
//!   flushed records.
//!
//! The protocol is described in docs/protocol/replication.md. Kafka implements it in `Partition.scala`, `Replica`,
//! `AbstractFetcherThread`, `ReplicaFetcherThread`, `ReplicaManager.scala`, `DelayedProduce` and `DelayedFetch`.
//!
//! This crate must not depend on the wire protocol, clocks, tasks, other partitions, or how metadata is replicated.

mod brokers;
mod committed_epochs;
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
pub use committed_epochs::CommittedEpochs;
pub use error::{
    AppendError, DeleteRecordsError, FollowError, FollowerFetchError, LeadershipError, ListOffsetsError, ReadError,
    TransactionRefusal,
};
pub use follower::{
    FetchPlan, FollowerStep, Followership, LeaderFetchResponse, LeaderOffsets, OffsetsPlan, RefusedTruncation,
    RequestNumber, TieredRestart,
};
pub use isolation::Isolation;
pub use leader::{
    HandOverEnd, HandOverOutcome, HandOverProposal, HandOverRequest, IsrChange, IsrChangeOutcome, IsrMember,
    LeaderInput, Leadership,
};
pub use partition::{
    Acks, AppendOutcome, CheckVerdict, CheckpointTicket, CompletedCheck, CompletedDownload, CompletedResponse,
    CompletedRestore, CompletedWrite, DeleteOutcome, DownloadJob, DownloadStep, DownloadedObject,
    ENDING_COORDINATOR_EPOCH, FetchedState, FollowerFetch, FollowerFetchOutcome, FollowerJob, HeadState, HeldProducer,
    MaintenanceJob, MirrorPosition, Partition, PartitionEffect, PartitionSettings, ProduceOutcome, ProduceWait,
    ReadQuorum, RestoreError, RestoreJob, RestoreStep, RoleChange, TransactionCheck, WriteJob,
};
pub use planted::PlantedBug;
pub use read_replica::{ReadReplica, preferred_read_replica};
pub use refusals::{BatchSequence, EarlyRefusal, EarlyRefusals, ProducerSoftware};
pub use view::{Fetched, ListedOffset, Located, OffsetSpec, PartitionView, ReadOutcome, RemoteRange};
pub use waits::{MAX_WAITS, WaitError, WaitToken, Waiting};
