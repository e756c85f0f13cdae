// SPDX-License-Identifier: Apache-2.0
//! Detects that the log may have lost schemas whose ids are in use. See "Ids after a restore" in
//! `docs/protocol/schema-registry.md`.

use std::sync::Arc;

/// The ids that a context skips for each jump of the producer ids. Lost records must have assigned fewer.
const ID_JUMP: u32 = 100_000;

/// The most jumps that one registration follows, so that an implausible producer id takes only 0.5 % of the ids.
const MAX_JUMPS: u32 = 100;

/// How often the producer ids of a cluster have jumped.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Jumps {
    pub(crate) count: i32,
    /// `None` while the count is 0, since a cluster without jumps has lost nothing.
    pub(crate) cluster_id: Option<Arc<str>>,
}

impl Jumps {
    pub(crate) fn new(count: i32, cluster_id: Option<&str>) -> Self {
        Self { count, cluster_id: cluster_id.filter(|_| count != 0).map(Arc::from) }
    }

    /// The number of ids to skip in a context that has followed the jumps `known`. If the log is from another cluster, the
    /// count can fall, or be equal by coincidence.
    pub(crate) fn skipped_ids(&self, known: &Self) -> u32 {
        self.count.abs_diff(known.count).clamp(u32::from(self != known), MAX_JUMPS) * ID_JUMP
    }
}
