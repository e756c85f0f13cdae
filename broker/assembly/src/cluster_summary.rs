// SPDX-License-Identifier: Apache-2.0
//! One broker's view of its cluster, for programs that run several brokers.
use std::collections::BTreeMap;

use odradek_metadata::Image;
use odradek_peers::controller::ControllerStatus;

/// The cluster according to one broker's newest metadata image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterSummary {
    /// End offset of the image. The summary with the highest one is the newest.
    pub end: i64,
    pub controller_epoch: i64,
    /// Whether this broker considers itself the active controller. If several do, the highest epoch is right.
    pub is_controller: bool,
    /// Number of voters of the metadata log.
    pub voters: usize,
    /// Number of brokers that are unfenced, and so are listed in Metadata responses.
    pub active_brokers: usize,
    /// Number of partitions that each registered broker leads.
    pub leaders: BTreeMap<i32, usize>,
}

impl ClusterSummary {
    pub(crate) fn new(image: &Image, status: &ControllerStatus) -> Self {
        let leaders = image.brokers().map(|broker| (broker.id.0, image.leadership_count(broker.id)));
        Self {
            end: image.end_offset(),
            controller_epoch: status.epoch,
            is_controller: status.is_controller,
            voters: status.voters.len(),
            active_brokers: image.brokers().filter(|broker| broker.is_active()).count(),
            leaders: leaders.collect(),
        }
    }
}
