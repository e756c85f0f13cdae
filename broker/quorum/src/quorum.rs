// SPDX-License-Identifier: Apache-2.0
//! The metadata quorum: elects the controller and commits the metadata log. A state machine without I/O.
//!
//! [`QuorumMember`] is one broker's member: a follower, a candidate or the controller. It implements
//! `docs/protocol/coordination.md`:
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
//!    metadata image is loaded. Calls of the storage block, so the member needs a thread that may block.
//! 2. Pass each event to [`QuorumMember::handle`], one at a time, and [`QuorumInput::Tick`] at the latest at
//!    [`QuorumMember::wake_at`]. Carry out the effects in order. Each [`QuorumEffect::ReadLease`] and
//!    [`QuorumEffect::WriteLease`] needs an outcome within a second or two. It is an error only if the write was
//!    certainly not made, else [`crate::WriteOutcome::Unknown`]. Pass the views of a watch as
//!    [`QuorumInput::LeaseObserved`]. Without a watch, lower [`QuorumSettings::lease_poll_interval_ms`].
//! 3. On [`QuorumEffect::Committed`], read the batches up to that offset from the storage and apply them to the image.
//!    Later records must not be visible to readers. On [`QuorumEffect::ReloadImage`], start again from the snapshot.
//! 4. Between [`QuorumEffect::BecameActiveController`] and [`QuorumEffect::SteppedDown`], decide on an image that
//!    includes the uncommitted records, and [`QuorumMember::append`] the decisions. Send each response, errors
//!    included, once all records that it depends on are committed. On `SteppedDown` discard that image, and
//!    respond to pending requests with "not the controller".
//! 5. For a clean stop pass [`QuorumInput::Resign`], and wait a limited time for [`QuorumEffect::Resigned`]. On
//!    [`QuorumEffect::Stop`] end the process. The next start continues from the state on disk.
//!
//! Time is the caller's monotonic clock, and safety does not depend on it. Jitter comes from the seed: members
//! with equal inputs behave equally. Must not depend on the content of records, Kubernetes, sockets, tasks or clocks.
//!
//! # Bounds
//!
//! A member has one fetch in flight. The controller delays one fetch for each broker. A response has
//! [`QuorumSettings::max_response_bytes`] or, for an older broker, one batch. A member assembles one batch from its
//! parts, and keeps a few whose parts it sends. Pre-votes, promises and contacts are bounded by the known brokers,
//! recovery responses by the voters. There are no queues.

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
#[cfg(feature = "planted-bugs")]
pub use planted::PlantedBug;
pub use replica_state::FollowerProgress;
pub use settings::QuorumSettings;
pub use sizes::{MAX_VOTERS, VoterSet, commit_quorum, promise_quorum};
pub use storage::{LeaseRevision, LogBatch, QuorumStorage, StorageError, StoredVoterSet, VoterSets};
pub use voter_sets::VoterSetsError;

#[cfg(test)]
mod tests;
