// SPDX-License-Identifier: Apache-2.0
//! Forecasts the use of a volume while moves are planned.
//!
//! A volume has two figures, and each errs on the side of not moving. As a source, it counts only the bytes that moves
//! can take away. As a target, it counts everything, including the replicas that are about to leave.

use crate::placement::{LayoutPartition, Space};

/// The target of a copy stays below this percentage, so that it does not need relief itself.
pub(super) const MAX_TARGET_PERCENT: i128 = 75;

/// A volume in bytes.
#[derive(Clone, Copy, Default)]
pub(super) struct Volume {
    /// The size; 0 if it is unknown.
    pub(super) capacity: i128,
    /// The use as a source. It excludes segments that are in the bucket, since the broker deletes these by itself.
    pub(super) used: i128,
    /// The use as a target: the reported use, and the bytes that are still to arrive.
    pub(super) taken: i128,
    /// The growth of the planned replicas until the end of the forecast.
    pub(super) growth: i128,
}

impl Volume {
    /// The volume of a broker that holds, receives or gives up replicas of these partitions. The caller adds the growth.
    pub(super) fn new(broker: i32, space: Space, partitions: &[&LayoutPartition]) -> Self {
        let (mut present, mut arriving, mut disposable) = (0, 0, 0);
        for partition in partitions {
            let to_arrive = partition.bytes_to_arrive(broker);
            present += i128::from(partition.bytes.saturating_sub(to_arrive));
            arriving += i128::from(to_arrive);
            if partition.removing.contains(&broker) {
                disposable += i128::from(partition.bytes);
            } else if !partition.adding.contains(&broker) {
                disposable += i128::from(partition.uploaded_bytes);
            }
        }
        let (capacity, reported) = (i128::from(space.total), i128::from(space.used()));
        // Other programs' files on a shared file system must not drive all replicas away.
        let own = reported.min(present + capacity / 10);
        Self { capacity, used: (own - disposable).max(0), taken: reported + arriving, growth: 0 }
    }

    /// The use as a source at the end of the forecast.
    pub(super) fn forecast(&self) -> i128 {
        self.used + self.growth.max(0)
    }

    /// The use as a target at the end of the forecast, with a further replica of this size and growth.
    pub(super) fn forecast_with(&self, bytes: u64, growth: i128) -> i128 {
        self.taken + i128::from(bytes) + (self.growth + growth.max(0)).max(0)
    }

    /// Whether the volume can be the target for a replica of this size and growth.
    pub(super) fn can_take(&self, bytes: u64, growth: i128) -> bool {
        self.capacity == 0 || self.forecast_with(bytes, growth) * 100 < self.capacity * MAX_TARGET_PERCENT
    }
}
