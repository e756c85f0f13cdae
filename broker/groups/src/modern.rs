// SPDX-License-Identifier: Apache-2.0
//! Common to consumer, streams and share groups: members with epochs, whose assignment the broker computes. Kafka calls
//! such groups modern.
//!
//! A [`Snapshot`] is the result of a group's records. Requests write records into a [`Draft`], a copy of the committed snapshot,
//! which replaces it once the journal has them. A [`ModernGroup`] has that snapshot and what is only in memory. A type of groups
//! implements [`Format`], [`Schema`] and [`GroupKind`].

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
pub(crate) use draft::{Draft, MEMORY_LIMIT};
pub(crate) use group::{ModernGroup, QueuedRequest, Successor};
pub(crate) use kind::GroupKind;
pub(crate) use membership::{Admission, MAX_ID_BYTES};
pub(crate) use record::{CurrentAssignment, Format, GroupEpoch, Member, MemberState, Record, TargetEpoch};
pub(crate) use snapshot::{BYTES_PER_ENTRY, ByName, Schema, Snapshot};
