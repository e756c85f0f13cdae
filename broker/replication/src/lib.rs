// SPDX-License-Identifier: Apache-2.0
//! The decisions that one broker makes about replication across all its partitions, above all which partition to fetch
//! from which leader, when, and in which request.
//!
//! The types in this crate are state machines that do no I/O and take the time as a parameter. `odradek-replication-tasks`
//! drives them. The state machine of a single replica is in
//! another crate: [`odradek_partition::Partition`]. Start reading at `fetcher.rs`.
//!
//! - [`MetadataDelta`] works out what a new metadata image changes for this broker's replicas.
//! - [`FetcherManager`] starts and stops fetchers, and assigns the followed partitions to them.
//! - [`Fetcher`] builds the Fetch requests to one leader on one [`Lane`], which is one of the separate connections to
//!   that leader.
//! - [`FetchSessions`] is the leader's side of fetch sessions: it selects the partitions that a request reads, and
//!   the partitions that its response includes.
//! - [`Watchers`] tells the followers' sessions which replicas have changed, so that idle replicas are not read.
//! - [`Throttle`] limits the bytes per second that are fetched for replicas that a reassignment adds.
//! - [`LeadershipConfirmations`] asks other replicas whether this broker is still the leader, before a read that must
//!   be up to date.
//! - [`AlterPartitionManager`] collects the ISR changes of this broker's leaders into batches for the controller.
//! - [`Scrubber`] schedules the verification of all logs.
//! - [`ReplicaRepair`] decides the steps that repair a damaged log.
//! - [`jobs`] contains the background jobs, such as the log cleaner, which reach the replicas through a port.
//!
//! # How to drive a fetcher
//! 1. Call [`Fetcher::next_request`] and send the requests that it returns, ListOffsets before Fetch. If there is
//!    nothing to send, wait until the time that it returns, or until [`Fetcher::add`] or [`Fetcher::resume`] is called.
//! 2. Find the request for each partition in the response with [`FetcherRequest::requests_of`], and pass the data to the
//!    replica.
//! 3. Report the outcomes to [`Fetcher::complete_fetch`]. Call [`Fetcher::reject_fetch`] instead if the response contains
//!    an error of the session, and [`Fetcher::fail_fetch`] if no response arrived. The outcomes of ListOffsets go to
//!    [`Fetcher::complete_request`].
//!
//! A partition may be added or resumed while a request is in flight. To fetch such partitions without delay, run a
//! second loop with the same steps, using [`Fetcher::next_supplementary_request`].
//!
//! This crate must not depend on the wire protocol, tasks, or how metadata is replicated. Only [`jobs`] uses logs.

mod alter_partition_batch;
mod alter_partition_manager;
#[cfg(test)]
mod cost_tests;
mod fetch_sessions;
mod fetcher;
mod fetcher_manager;
#[cfg(test)]
mod fetcher_tests;
mod follower_watch;
pub mod jobs;
mod lane;
mod leadership_confirmations;
mod metadata_delta;
mod planted;
mod repair;
mod replica_log;
mod scrubber;
mod session;
mod stalls;
mod throttle;

pub use alter_partition_manager::{
    AlterPartitionBatch, AlterPartitionItem, AlterPartitionManager, MAX_BATCH_ITEMS, RETRY_BACKOFF_MS,
};
pub use fetch_sessions::{
    FetchContext, FetchPosition, FetchSessions, IncludedPartitions, PartitionWatch, ReadStatus, ReadSummary,
    RequestedPartition, Revisit, SessionCounts, SessionHost, SessionOutcome, SessionRequest, StartedFetch,
};
pub use fetcher::{FetchSettings, Fetcher, FetcherRequest, FetcherStep, PartitionFetchOutcome, PartitionRequest};
pub use fetcher_manager::{FetcherChange, FetcherManager, ResponseLoad};
pub use follower_watch::{ChangeList, Watcher, Watchers};
pub use lane::{FetcherId, Lane, default_lanes, fetcher_of};
pub use leadership_confirmations::{
    ConfirmationActions, ConfirmationRequest, LeadershipCheck, LeadershipConfirmations, READ_WAIT_MS, ReadToken,
};
pub use metadata_delta::{
    CheckpointReason, LocalReplica, MetadataApplier, MetadataDelta, PartitionDelta, ReplicaAction, TieredDelta,
    first_local_epoch, role_change,
};
pub use planted::{Planted, PlantedBug};
pub use repair::{LogCondition, RepairFacts, RepairObstacle, RepairOutcome, RepairState, RepairStep, ReplicaRepair};
pub use replica_log::replica_log;
pub use scrubber::{ScrubPosition, ScrubProgress, ScrubStep, Scrubber, ScrubberSettings};
pub use session::{FetchMetadata, SessionError};
pub use stalls::{FollowerLag, ReplicaTask, Stall, Stalls};
pub use throttle::Throttle;
