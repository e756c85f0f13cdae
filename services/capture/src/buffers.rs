// SPDX-License-Identifier: Apache-2.0
//! The rows of a table that are not in a file yet, with one buffer for each day or hour.

use std::collections::BTreeMap;

use odradek_capture_columns::{Columns, Rows, stored_timestamp_ms};

use crate::memory::Share;

/// A day or an hour, counted from the beginning of 1970 in UTC.
pub(crate) type Period = i64;

pub(crate) struct Buffers {
    /// `None` puts all rows into one buffer.
    period_ms: Option<i64>,
    /// Each with the bytes that have been charged for it.
    rows: BTreeMap<Period, (Rows, usize)>,
    share: Share,
}

impl Buffers {
    pub(crate) fn new(period_ms: Option<i64>, share: Share) -> Self {
        Self { period_ms, rows: BTreeMap::new(), share }
    }

    pub(crate) fn period_of(&self, timestamp_ms: i64) -> Period {
        self.period_ms.map_or(0, |period_ms| stored_timestamp_ms(timestamp_ms).div_euclid(period_ms))
    }

    /// Whether a row of this period would need more than `max_open` buffers.
    pub(crate) fn lacks_buffer(&self, period: Period, max_open: usize) -> bool {
        self.rows.len() >= max_open && !self.rows.contains_key(&period)
    }

    /// Whether a buffer has to be written before the next row.
    pub(crate) fn is_full(&self, max_bytes: usize) -> bool {
        self.share.bytes() > max_bytes || self.share.is_exceeded()
    }

    /// Lets `append` add a row, and charges what it has allocated.
    pub(crate) fn append<T>(&mut self, period: Period, columns: &Columns, append: impl FnOnce(&mut Rows) -> T) -> T {
        let (rows, charged) = self.rows.entry(period).or_insert_with(|| (Rows::new(columns), 0));
        let outcome = append(rows);
        let added = rows.memory().saturating_sub(*charged);
        *charged += added;
        self.share.grow(added);
        outcome
    }

    /// Removes the largest buffer, which may have no rows. Its bytes stay charged until [`Self::release`].
    pub(crate) fn take_largest(&mut self) -> Option<(Period, Rows, usize)> {
        let (&period, _) = self.rows.iter().max_by_key(|(_, (_, charged))| *charged)?;
        self.rows.remove(&period).map(|(rows, charged)| (period, rows, charged))
    }

    pub(crate) fn release(&mut self, bytes: usize) {
        self.share.shrink(bytes);
    }
}
