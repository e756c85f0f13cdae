// SPDX-License-Identifier: Apache-2.0
//! Times of a Lease.

use std::time::Duration;

/// The times of one Lease.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LeaseSettings {
    /// `spec.leaseDurationSeconds`, in whole seconds, at least one.
    pub duration: Duration,
    /// How often the holder renews the Lease.
    pub renew_interval: Duration,
    /// The deadline of each read and write. For the controller Lease not above 2 s: a candidate without progress
    /// steps down after that time.
    pub call_deadline: Duration,
    /// A watch without events for this long is restarted with a read. A held Lease changes with each renewal, so
    /// silence for its whole duration means that the holder or the connection is dead.
    pub watch_silence: Duration,
}

impl LeaseSettings {
    /// For `Lease/<cluster>-controller`.
    pub const CONTROLLER: Self = Self {
        duration: Duration::from_secs(6),
        renew_interval: Duration::from_secs(2),
        call_deadline: Duration::from_secs(2),
        watch_silence: Duration::from_secs(6),
    };

    /// For `Lease/<cluster>-broker-<id>`.
    pub const BROKER: Self = Self {
        duration: Duration::from_secs(40),
        renew_interval: Duration::from_secs(10),
        call_deadline: Duration::from_secs(5),
        watch_silence: Duration::from_secs(40),
    };

    pub(crate) fn duration_seconds(&self) -> i32 {
        i32::try_from(self.duration.as_secs()).unwrap_or(i32::MAX).max(1)
    }
}
