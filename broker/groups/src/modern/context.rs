// SPDX-License-Identifier: Apache-2.0
//! What a group receives from its coordinator for the duration of one call: the time, the metadata and the settings.

use std::sync::Arc;

use odradek_coordinator::{ClusterMetadata, Growth, StateMemory};
use odradek_model::{Account, MonotonicTime, Timestamp};

use crate::planted::Planted;
use crate::settings::{GroupDefault, GroupSettings};
use crate::topic_changes::TopicChanges;

/// What a group needs of its coordinator during one call.
pub(crate) struct Context<'a> {
    pub(crate) group_id: Arc<str>,
    pub(crate) settings: &'a GroupSettings,
    pub(crate) metadata: &'a Arc<dyn ClusterMetadata>,
    pub(crate) topic_changes: &'a TopicChanges,
    pub(crate) memory: &'a mut StateMemory,
    /// The account that the group is charged to.
    pub(crate) account: &'a Account,
    pub(crate) now: MonotonicTime,
    pub(crate) wall_ms: Timestamp,
    pub(crate) planted: Planted,
}

impl Context<'_> {
    /// The value of a group config.
    pub(crate) fn config(&self, name: &str, default: GroupDefault) -> i32 {
        default.with(self.metadata.group_config(&self.group_id, name))
    }

    pub(crate) fn after(&self, delay_ms: impl Into<i64>) -> MonotonicTime {
        MonotonicTime(self.now.0.saturating_add(delay_ms.into()))
    }

    pub(crate) fn reserve(&mut self, bytes: usize) -> bool {
        self.memory.reserve(self.account, Growth::Transient(bytes), self.now)
    }
}
