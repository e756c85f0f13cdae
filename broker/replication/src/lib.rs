// SPDX-License-Identifier: Apache-2.0
//! Replica fetching of one broker: which partition is fetched from which leader, when, and in which request. The
//! state machine of a single replica is [`odradek_partition::Partition`].
//!
//! - [`MetadataDelta`]: what a new metadata image changes for this broker's replicas.
//! - [`FetcherManager`]: starts and stops fetchers, and assigns followed partitions to them.
//! - [`Fetcher`]: builds the Fetch requests to one leader on one [`Lane`].
//! - [`Throttle`]: limits the bytes per second of partitions that a reassignment adds.
//! - [`LeadershipConfirmations`]: asks other replicas whether this broker still leads, before a read that must be
//!   current.
//! - [`AlterPartitionManager`]: sends the ISR changes of this broker's leaders to the controller in batches.
//! - [`Scrubber`]: schedules the verification of all logs. [`ReplicaRepair`]: the repair of a damaged one.
//!
//! # How to drive a fetcher
//! 1. Call [`Fetcher::next_request`] and send what it returns, ListOffsets before Fetch. If there is nothing to
//!    send, wait until the time it returns, or until [`Fetcher::add`] or [`Fetcher::resume`] was called.
//! 2. Pass the data of each partition to the replica whose request [`Fetcher::current_request`] returns, and the
//!    outcome to [`Fetcher::complete_request`]. If the request named all partitions, those missing in the response
//!    have [failed](PartitionFetchOutcome::Failed).
//! 3. Pass the session part of the response to [`Fetcher::handle_session_response`]. Without that call each request
//!    names all partitions. If there was no response at all, call [`Fetcher::fail_request`] instead.
//!
//! When a partition is added or resumed while a request is in flight, a second loop does the same with
//! [`Fetcher::next_supplementary_request`].
//!
//! Time is a parameter. Invariant: must not depend on the wire protocol, tasks, logs, or how metadata is replicated.

mod alter_partition_batch;
mod alter_partition_manager;
#[cfg(test)]
mod cost_tests;
mod fetcher;
mod fetcher_manager;
#[cfg(test)]
mod fetcher_tests;
mod lane;
mod leadership_confirmations;
mod metadata_delta;
mod planted;
mod repair;
mod replica_log;
mod scrubber;
mod session;
mod throttle;

pub use alter_partition_manager::{
    AlterPartitionBatch, AlterPartitionItem, AlterPartitionManager, MAX_BATCH_ITEMS, RETRY_BACKOFF_MS,
};
pub use fetcher::{FetchSettings, Fetcher, FetcherRequest, FetcherStep, PartitionFetchOutcome, PartitionRequest};
pub use fetcher_manager::{FetcherChange, FetcherManager, ResponseLoad};
pub use lane::{FetcherId, Lane, fetcher_of};
pub use leadership_confirmations::{
    ConfirmationActions, ConfirmationRequest, LeadershipCheck, LeadershipConfirmations, READ_WAIT_MS, ReadToken,
};
pub use metadata_delta::{
    CheckpointReason, LocalReplica, MetadataApplier, MetadataDelta, PartitionDelta, ReplicaAction, role_change,
};
pub use repair::{LogCondition, RepairFacts, RepairOutcome, RepairState, RepairStep, ReplicaRepair};
pub use replica_log::replica_log;
pub use scrubber::{ScrubPosition, ScrubProgress, ScrubStep, Scrubber, ScrubberSettings};
pub use session::{FetchMetadata, SessionResponse};
pub use throttle::Throttle;
