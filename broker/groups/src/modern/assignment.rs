// SPDX-License-Identifier: Apache-2.0
//! A computed target assignment, and the identity of the job that computes it.

use std::sync::Arc;

use odradek_model::TopicId;

use super::snapshot::{Schema, Snapshot};
use crate::partitions::SortedSet;

/// The work that a thread for clients does itself, in items and pairs of a member and a topic: under a millisecond.
pub(crate) const MAX_INLINE_WORK: usize = 2_000;
/// Pause after a limit was exceeded. Each attempt takes up to some 100 ms.
pub(crate) const RETRY_BACKOFF_MS: i32 = 10_000;

/// Why a group gets no new assignment, as a sentence for administrators.
pub(crate) type ExceededLimit = Arc<str>;

#[derive(Clone, Debug)]
pub(crate) struct TargetAssignment<S: Schema> {
    /// The group for which it was computed.
    pub(crate) input: Snapshot<S>,
    pub(crate) metadata_hash: i64,
    /// For each member of the input.
    pub(crate) targets: Vec<SortedSet<S::Item>>,
}

/// FNV-1a. The hash is stored, so another function would raise the epoch of each group once.
pub(crate) fn hash_topics(topics: impl Iterator<Item = (TopicId, i32)>) -> i64 {
    let bytes = topics.flat_map(|(id, partitions)| id.0.into_bytes().into_iter().chain(partitions.to_be_bytes()));
    bytes
        .fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3))
        .cast_signed()
}

pub(crate) type ComputedTarget<S> = Result<TargetAssignment<S>, ExceededLimit>;

/// Identifies a job among those of all coordinators, by its address.
#[derive(Clone, Debug, Default)]
pub(crate) struct JobId(Arc<()>);

impl PartialEq for JobId {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl JobId {
    /// Whether the group has dropped its copy.
    pub(crate) fn is_cancelled(&self) -> bool {
        Arc::strong_count(&self.0) == 1
    }
}
