// SPDX-License-Identifier: Apache-2.0
//! The state that a streams group keeps only in memory. A new coordinator either derives it again or works without it.

use std::sync::Arc;

use super::configured::ConfiguredTopology;
use super::reported_offsets::ReportedOffsets;

#[derive(Default, Debug)]
pub(crate) struct Memory {
    /// For the metadata at the group's last request or batch, like `standby_replicas`.
    pub(super) configured: Arc<ConfiguredTopology>,
    pub(super) standby_replicas: i32,
    pub(super) offsets: ReportedOffsets,
    /// The member that has asked all to stop.
    pub(super) shutdown_by: Option<Arc<str>>,
}

impl Memory {
    /// A hash of the topics and configs that an assignment depends on.
    pub(super) fn metadata_hash(&self) -> i64 {
        self.configured.topics_hash.wrapping_add(self.standby_replicas.into())
    }
}
