// SPDX-License-Identifier: Apache-2.0
//! Damages one region of an object or a snapshot. The layouts are repeated here, so that no code is shared with the broker.

use anyhow::{Context, Result, bail, ensure};
use odradek_harness::Random;
use odradek_harness::codec::FrameReader;
use std::ops::Range;

/// The size of the header of an object's footer. The trailer is a copy of that header.
const TRAILER_BYTES: usize = 164;
/// The trailer ends with the size and the checksum of the index, the list and the state, and with its own checksum.
const PART_FIELDS_BYTES: usize = 28;
const SNAPSHOT_HEADER_BYTES: usize = 80;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Region {
    Whole,
    /// The batches of an object, or the metadata records of a snapshot.
    Records,
    Header,
    Index,
    List,
    State,
    Trailer,
}

impl Region {
    pub(super) const OF_OBJECTS: [Self; 7] =
        [Self::Whole, Self::Records, Self::Header, Self::Index, Self::List, Self::State, Self::Trailer];
    pub(super) const OF_SNAPSHOTS: [Self; 3] = [Self::Whole, Self::Header, Self::Records];

    /// The position of the region in an intact object or snapshot.
    pub(super) fn locate(self, bytes: &[u8]) -> Result<Range<usize>> {
        match (self, bytes.starts_with(b"ODTS")) {
            (Self::Whole, _) => Ok(0..bytes.len()),
            (Self::Header, true) => Ok(0..SNAPSHOT_HEADER_BYTES),
            (Self::Records, true) => Ok(SNAPSHOT_HEADER_BYTES..bytes.len()),
            (_, true) => bail!("a snapshot has no region {self:?}"),
            (_, false) => {
                let bounds = object_bounds(bytes)?;
                Ok(bounds[self as usize - 1]..bounds[self as usize])
            }
        }
    }
}

/// The starts of the regions from `Records` to `Trailer`, and the end of the object.
fn object_bounds(bytes: &[u8]) -> Result<[usize; 7]> {
    const UNKNOWN_LAYOUT: &str = "the layout of objects has changed; adapt the sweep";
    let trailer = bytes.len().checked_sub(TRAILER_BYTES).context(UNKNOWN_LAYOUT)?;
    let mut fields = FrameReader(&bytes[bytes.len() - PART_FIELDS_BYTES..]);
    let mut next_size = || fields.int64().map(|size_and_checksum| (size_and_checksum as u64 >> 32) as usize);
    let (index, list, state) = (next_size()?, next_size()?, next_size()?);
    let header = trailer.checked_sub(TRAILER_BYTES + index + list + state).context(UNKNOWN_LAYOUT)?;
    ensure!(bytes[header..].starts_with(&bytes[trailer..]), "{UNKNOWN_LAYOUT}");
    Ok([0, header, header + TRAILER_BYTES, trailer - state - list, trailer - state, trailer, bytes.len()])
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    /// Cuts the region out, or deletes the whole object.
    Remove,
    /// Ends the object at a random byte of the region, or empties the whole object.
    Truncate,
    /// Replaces the region with the same region of another object.
    Swap,
    FlipBit,
}

impl Change {
    pub(super) const ALL: [Self; 4] = [Self::Remove, Self::Truncate, Self::Swap, Self::FlipBit];

    /// Returns the damaged content, or `None` for a deleted object. The content stays the same if the region is empty, or
    /// if it is swapped for an equal one.
    pub(super) fn apply(
        self,
        region: Region,
        intact: &[u8],
        other: &[u8],
        random: &mut Random,
    ) -> Result<Option<Vec<u8>>> {
        let (mut bytes, range) = (intact.to_vec(), region.locate(intact)?);
        if range.is_empty() {
            return Ok(Some(bytes));
        }
        let position = random.between(range.start as u64, range.end as u64) as usize;
        let replace_with = |new: &[u8]| [&intact[..range.start], new, &intact[range.end..]].concat();
        match (self, region) {
            (Self::Remove, Region::Whole) => return Ok(None),
            (Self::Remove, _) => bytes = replace_with(&[]),
            (Self::Truncate, Region::Whole) => bytes.clear(),
            (Self::Truncate, _) => bytes.truncate(position),
            (Self::Swap, _) => bytes = replace_with(&other[region.locate(other)?]),
            (Self::FlipBit, _) => bytes[position] ^= 1 << random.between(0, 8),
        }
        Ok(Some(bytes))
    }
}
