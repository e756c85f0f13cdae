// SPDX-License-Identifier: Apache-2.0
//! The form in which the coordinator keeps a state in memory. In a large state, a range takes 12 bytes instead of 32, or
//! 20 bytes if the state contains back-offs or delays.

use std::borrow::Cow;

use odradek_model::{Offset, Timestamp};

use crate::state::{RangeState, ShareState, StoredRange};

/// Smaller states stay unpacked, so that the writes of a usual queue need no conversion.
const MIN_PACKED_RANGES: usize = 256;

/// A range whose offsets are relative to the start offset.
#[derive(Clone, Copy, Debug)]
struct PackedRange {
    first: u32,
    last: u32,
    state: RangeState,
    delivery_count: i16,
}

#[derive(Debug)]
pub(crate) struct PackedState {
    /// Contains the ranges only if they are not packed.
    base: ShareState,
    ranges: Box<[PackedRange]>,
    /// One time for each packed range, or empty if all times are 0.
    not_before: Box<[Timestamp]>,
}

impl PackedState {
    pub(crate) fn new(mut base: ShareState) -> Self {
        let start = base.start_offset;
        if base.ranges.len() < MIN_PACKED_RANGES || base.end_offset - start > Offset::from(u32::MAX) {
            return Self { base, ranges: Box::default(), not_before: Box::default() };
        }
        let ranges = std::mem::take(&mut base.ranges);
        let pack = |range: &StoredRange| PackedRange {
            first: (range.first - start) as u32,
            last: (range.last - start) as u32,
            state: range.state,
            delivery_count: range.delivery_count,
        };
        let has_times = ranges.iter().any(|range| range.not_before != 0);
        let not_before: Box<[Timestamp]> =
            if has_times { ranges.iter().map(|range| range.not_before).collect() } else { Box::default() };
        Self { base, ranges: ranges.iter().map(pack).collect(), not_before }
    }

    pub(crate) fn unpack(&self) -> Cow<'_, ShareState> {
        if self.ranges.is_empty() {
            return Cow::Borrowed(&self.base);
        }
        let ranges = self.ranges.iter().enumerate().map(|(at, range)| StoredRange {
            first: self.base.start_offset + Offset::from(range.first),
            last: self.base.start_offset + Offset::from(range.last),
            state: range.state,
            delivery_count: range.delivery_count,
            not_before: self.not_before.get(at).copied().unwrap_or(0),
        });
        Cow::Owned(ShareState { ranges: ranges.collect(), ..self.base.clone() })
    }

    pub(crate) fn range_count(&self) -> usize {
        self.base.ranges.len() + self.ranges.len()
    }

    pub(crate) fn payer_bytes(&self) -> usize {
        self.base.payer.user().len() + self.base.payer.client_id.len()
    }

    /// See [`ShareState::finished`].
    pub(crate) fn finished(&self) -> i64 {
        self.base.finished() - self.ranges.iter().map(|range| i64::from(range.last - range.first) + 1).sum::<i64>()
    }

    pub(crate) fn has_pending_dead_letters(&self) -> bool {
        self.base.pending_dead_letters() > 0 || self.ranges.iter().any(|range| range.state == RangeState::Archiving)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_state_is_packed_without_loss_if_its_offsets_fit() {
        const START: Offset = 1 << 40;
        let cases: [(i64, i64, Timestamp, usize); 4] =
            [(10, 3, 0, 0), (300, 3, 0, 3_600), (300, 3, 77, 6_000), (300, 1 << 30, 0, 0)];
        for (count, step, not_before, packed_bytes) in cases {
            let mut ranges: Vec<_> =
                (0..count).map(|at| StoredRange::undelivered(START + at * step, START + at * step + 1)).collect();
            ranges[5] = StoredRange { state: RangeState::Archiving, delivery_count: 3, not_before, ..ranges[5] };
            let state = ShareState { ranges, end_offset: START + count * step, ..ShareState::starting_at(START) };
            let packed = PackedState::new(state.clone());
            assert_eq!(size_of_val(&*packed.ranges) + size_of_val(&*packed.not_before), packed_bytes);
            assert_eq!((packed.range_count(), packed.finished()), (state.ranges.len(), state.finished()));
            assert!(packed.has_pending_dead_letters());
            assert_eq!(*packed.unpack(), state);
        }
    }
}
