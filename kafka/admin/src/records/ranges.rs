// SPDX-License-Identifier: Apache-2.0
//! The ranges of offsets that remain to be read. Their text form is part of the URL that continues a listing or a
//! search.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::str::FromStr;

use odradek_model::Offset;

/// A range of offsets for each partition, none of them empty. Written as `0:12-500,3:0-7`; the ends are exclusive.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ranges(BTreeMap<i32, Range<Offset>>);

impl Ranges {
    /// Whether nothing is left.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Number of offsets. There may be fewer records: compaction and transactions leave offsets without one.
    pub fn offsets(&self) -> i64 {
        self.0.values().fold(0, |sum, range| sum.saturating_add(range.end - range.start))
    }

    /// Number of partitions.
    pub fn partitions(&self) -> usize {
        self.0.len()
    }

    /// Extends the range of a partition to an offset.
    pub fn include(&mut self, partition: i32, offset: Offset) {
        let range = self.0.entry(partition).or_insert(offset..offset);
        *range = range.start.min(offset)..range.end.max(offset.saturating_add(1));
    }

    /// The range of a partition.
    pub fn get(&self, partition: i32) -> Option<Range<Offset>> {
        self.0.get(&partition).cloned()
    }

    /// Each partition with its range, in order.
    pub fn iter(&self) -> impl Iterator<Item = (i32, Range<Offset>)> {
        self.0.iter().map(|(partition, range)| (*partition, range.clone()))
    }

    /// Replaces the range of a partition. An empty one removes the partition.
    pub(super) fn set(&mut self, partition: i32, range: Range<Offset>) {
        if range.is_empty() {
            self.0.remove(&partition);
        } else {
            self.0.insert(partition, range);
        }
    }
}

impl FromIterator<(i32, Range<Offset>)> for Ranges {
    fn from_iter<T: IntoIterator<Item = (i32, Range<Offset>)>>(ranges: T) -> Self {
        Self(ranges.into_iter().filter(|(_, range)| !range.is_empty()).collect())
    }
}

impl FromStr for Ranges {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parse = |part: &str| {
            let (partition, range) = part.split_once(':')?;
            // The start has no minus sign, since that is the separator.
            let (start, end) = range.split_once('-')?;
            Some((partition.parse().ok()?, start.parse().ok()?..end.parse().ok()?))
        };
        let ranges: Option<Self> = text.split(',').map(parse).collect();
        ranges.ok_or_else(|| "expected ranges of offsets, such as 0:12-500,3:0-7".to_owned())
    }
}

impl fmt::Display for Ranges {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, (partition, range)) in self.iter().enumerate() {
            write!(formatter, "{}{partition}:{}-{}", if index == 0 { "" } else { "," }, range.start, range.end)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_survive_their_text() {
        let ranges: Ranges = "3:0-9223372036854775807,0:12-500,1:7-7".parse().unwrap();
        assert_eq!(ranges.to_string(), "0:12-500,3:0-9223372036854775807");
        assert_eq!((ranges.partitions(), ranges.offsets()), (2, i64::MAX));
        for wrong in ["", "0", "0:1", "0:-5-7", "0:1-2,", "a:1-2"] {
            assert!(wrong.parse::<Ranges>().is_err(), "{wrong}");
        }
    }
}
