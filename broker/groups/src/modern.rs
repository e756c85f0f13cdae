// SPDX-License-Identifier: Apache-2.0
//! The code that consumer, streams and share groups have in common. Kafka calls these groups *modern*: their members
//! have epochs, and the broker computes the assignment.
//!
//! A [`Snapshot`] is the state that results from a group's records. Requests write new records into a [`Draft`], which
//! is a copy of the committed snapshot. The draft replaces that snapshot once its records are committed to the
//! coordinator's log. A [`ModernGroup`] holds the committed snapshot together with the state that exists only in
//! memory. Each type of group implements the traits [`Format`], [`Schema`] and [`GroupKind`].

mod assignment;
mod batching;
mod context;
mod counts;
mod draft;
mod group;
mod kind;
mod membership;
mod offsets;
mod record;
mod snapshot;

pub(crate) use assignment::{
    ComputedTarget, ExceededLimit, JobId, MAX_INLINE_WORK, RETRY_BACKOFF_MS, TargetAssignment, hash_topics,
};
pub(crate) use batching::empty_classic_group;
pub(crate) use context::Context;
pub(crate) use counts::Counts;
pub(crate) use draft::Draft;
pub(crate) use group::{ModernGroup, QueuedRequest, Successor};
pub(crate) use kind::GroupKind;
pub(crate) use membership::{Admission, MAX_ID_BYTES};
pub(crate) use record::{CurrentAssignment, Format, GroupEpoch, Member, MemberState, Record, TargetEpoch};
pub(crate) use snapshot::{BYTES_PER_ENTRY, ByName, Schema, Snapshot};
