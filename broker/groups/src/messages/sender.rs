// SPDX-License-Identifier: Apache-2.0
//! Identifies the member that sends a heartbeat to a consumer, streams or share group.

use std::sync::Arc;

/// The fields that the heartbeats of all types have.
pub(crate) struct Sender<'a> {
    pub(crate) group_id: &'a Arc<str>,
    pub(crate) member_id: &'a Arc<str>,
    pub(crate) member_epoch: i32,
    pub(crate) instance_id: Option<&'a Arc<str>>,
    pub(crate) rack_id: Option<&'a Arc<str>>,
    pub(crate) rebalance_timeout_ms: Option<i32>,
}
