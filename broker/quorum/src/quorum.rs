// SPDX-License-Identifier: Apache-2.0
//! The metadata quorum, which elects the controller and commits the metadata log. It is a state machine without I/O of
//! its own.
//!
//! Each broker runs one [`QuorumMember`], which is a follower, a candidate or the controller. The member implements
//! `docs/protocol/coordination.md`, and this table shows where to find the code for each heading of that page:
//!
//! | heading | module |
//! |---|---|
//! | Quorum sizes | `sizes` |
//! | Acquiring the Lease | `acquire_policy` decides, `follower` sends pre-votes and acquires |
//! | Promises | `promises`; stored by [`QuorumStorage::promise`] |
//! | Catching up, Starting an epoch | `candidate`, `fetcher` |
//! | Commit | `controller`, `fetch_handler` |
//! | Slow links | `fetcher`, `batch_parts`; `replica_state` tracks the progress |
//! | Changing voters | `controller`; `voter_policy` selects them |
//! | Cordoned brokers | `cordoned`, `voter_policy` |
//! | Silent brokers | `silence` |
//! | Unknown outcomes, Stepping down | `lease_tracker` |
//! | Directory identity | the caller: after a loss, a data folder returns with another directory id |
//! | Lease recovery | `lease_tracker` detects a lost Lease; `controller` repairs it, without a controller `recovery` |
//! | Committed reads | [`QuorumEffect::Committed`], `fetcher` |
//!
//! # How to drive it
//!
//! 1. Open the storage, create a member, and pass [`QuorumInput::Brokers`]. Pass [`QuorumInput::ImageLoaded`] once the
//!    metadata image is loaded. Calls to the storage block, so run the member on a thread that may block.
//! 2. Pass each event to [`QuorumMember::handle`], one at a time, and pass [`QuorumInput::Tick`] no later than
//!    [`QuorumMember::wake_at`]. Carry out the effects in order. Report the outcome of each [`QuorumEffect::ReadLease`]
//!    and [`QuorumEffect::WriteLease`] within a second or two. Report a failed write as an error only if it certainly
//!    did not take effect, and otherwise as [`crate::WriteOutcome::Unknown`]. If you watch the Lease, pass each view
//!    that the watch delivers as [`QuorumInput::LeaseObserved`]. Without a watch, lower
//!    [`QuorumSettings::lease_poll_interval_ms`].
//! 3. On [`QuorumEffect::Committed`], read the batches up to that offset from the storage and apply them to the image.
//!    Later records must not be visible to readers. On [`QuorumEffect::ReloadImage`], rebuild the image from the
//!    snapshot.
//! 4. Between [`QuorumEffect::BecameActiveController`] and [`QuorumEffect::SteppedDown`], base decisions on an image
//!    that includes the uncommitted records, and pass the resulting records to [`QuorumMember::append`]. Send a
//!    response, even an error, only once all records that it depends on are committed. On `SteppedDown`, discard that
//!    image and respond to pending requests with "not the controller".
//! 5. For a clean stop, pass [`QuorumInput::Resign`] and wait for [`QuorumEffect::Resigned`] with a timeout. On
//!    [`QuorumEffect::Stop`], end the process. The next start continues from the state on disk.
//!
//! All times come from the caller's monotonic clock, and safety does not depend on them. Jitter is derived from the
//! seed, so members that get the same inputs behave the same way. This module must not depend on the content of
//! records, Kubernetes, sockets, tasks or clocks.
//!
//! # Bounds
//!
//! A member keeps at most one fetch in flight, and the controller delays at most one fetch for each broker. A response
//! carries at most [`QuorumSettings::max_response_bytes`].
//! A member assembles one batch at a time from its parts, and caches a few batches that it is sending in parts.
//! The number of known brokers bounds the pre-votes, promises and contacts that a member tracks, and the number of
//! voters bounds the recovery responses. There are no queues.

mod acquire_policy;
mod batch_parts;
mod candidate;
mod controller;
mod cordoned;
mod effect;
mod fetch_handler;
mod fetcher;
mod follower;
mod lease_tracker;
mod member;
mod message;
mod planted;
mod promises;
mod random;
mod rebuild;
mod recovery;
mod replica_state;
mod settings;
mod silence;
mod sizes;
mod storage;
mod voter_policy;
mod voter_sets;

pub use effect::{KnownBroker, LeaseCallId, QuorumEffect, QuorumInput};
pub use member::{AppendError, MemberRole, MemberStatus, QuorumMember};
pub use message::{
    FetchOutcome, FetchPurpose, FetchRequest, FetchResponse, FlowControl, Message, MessageBody, PromiseResponse,
    RequestId, SnapshotRequest, SnapshotResponse, StatusResponse,
};
pub use planted::PlantedBug;
pub use replica_state::{FollowerProgress, ReplicaDescription};
pub use settings::QuorumSettings;
pub use sizes::{MAX_VOTERS, VoterSet, commit_quorum, promise_quorum};
pub use storage::{LeaseRevision, LogBatch, QuorumStorage, StorageError, StoredVoterSet, VoterSets};
pub use voter_sets::VoterSetsError;

#[cfg(test)]
mod tests;
