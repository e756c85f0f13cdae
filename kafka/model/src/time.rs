// SPDX-License-Identifier: Apache-2.0
//! A point in monotonic time, for measuring durations. This module must not read a clock.

/// Milliseconds of a monotonic clock, with any origin that is the same for all calls to one object. A type of its own,
/// so that wall-clock time cannot be passed: a step of the system's clock must not remove followers from the ISR, nor
/// members from their groups.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct MonotonicTime(pub i64);

impl MonotonicTime {
    /// Milliseconds since `earlier`; 0 if `earlier` is later.
    pub fn millis_since(self, earlier: Self) -> i64 {
        self.0.saturating_sub(earlier.0).max(0)
    }
}
