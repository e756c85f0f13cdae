// SPDX-License-Identifier: Apache-2.0
//! A segment's index of aborted transactions (`TransactionIndex` in Kafka), which tells consumers which records to
//! skip.
//!
//! The index file exists only for segments in which an aborted transaction ends.

use odradek_model::{Offset, ProducerId};

/// Size of an entry: version, producer id and three offsets.
pub(crate) const ABORTED_ENTRY_BYTES: usize = 34;
const VERSION: i16 = 0;

/// An aborted transaction (`AbortedTxn` in Kafka).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AbortedTransaction {
    /// The producer.
    pub producer_id: ProducerId,
    /// Offset of its first record.
    pub first_offset: Offset,
    /// Offset of the marker.
    pub last_offset: Offset,
    /// The last stable offset after the marker: all transactions that end later start there or above.
    pub last_stable_offset: Offset,
}

/// Content of the index file.
pub(crate) fn encode(aborted: &[AbortedTransaction]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(aborted.len() * ABORTED_ENTRY_BYTES);
    for entry in aborted {
        bytes.extend_from_slice(&VERSION.to_be_bytes());
        for value in [entry.producer_id, entry.first_offset, entry.last_offset, entry.last_stable_offset] {
            bytes.extend_from_slice(&value.to_be_bytes());
        }
    }
    bytes
}

/// Decodes the index file of a segment. `None` if it is corrupt: incomplete entries, another version, or offsets out of
/// order.
pub(crate) fn decode(base_offset: Offset, bytes: &[u8]) -> Option<Vec<AbortedTransaction>> {
    let (entries, rest) = bytes.as_chunks::<ABORTED_ENTRY_BYTES>();
    let decoded: Vec<_> = entries
        .iter()
        .map(|entry| {
            let long = |at: usize| i64::from_be_bytes(entry[at..at + 8].try_into().expect("8 bytes"));
            let [producer_id, first_offset, last_offset, last_stable_offset] = [2, 10, 18, 26].map(long);
            AbortedTransaction { producer_id, first_offset, last_offset, last_stable_offset }
        })
        .collect();
    let is_valid = |entry: &AbortedTransaction| {
        entry.first_offset >= 0 && entry.first_offset < entry.last_offset && entry.last_offset >= base_offset
    };
    let is_rising = decoded.windows(2).all(|pair| pair[0].last_offset < pair[1].last_offset);
    let has_version = entries.iter().all(|entry| entry[..2] == VERSION.to_be_bytes());
    (rest.is_empty() && has_version && is_rising && decoded.iter().all(is_valid)).then_some(decoded)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn index_files_have_kafkas_format_and_corrupt_ones_are_rejected() {
        let aborted = [
            AbortedTransaction { producer_id: 9, first_offset: 90, last_offset: 101, last_stable_offset: 95 },
            AbortedTransaction { producer_id: 8, first_offset: 95, last_offset: 120, last_stable_offset: 121 },
        ];
        let bytes = encode(&aborted);
        assert_eq!(bytes[..18], [0, 0, 0, 0, 0, 0, 0, 0, 0, 9, 0, 0, 0, 0, 0, 0, 0, 90]);
        assert_eq!(decode(100, &bytes), Some(aborted.to_vec()));
        for cut in 0..bytes.len() {
            assert_eq!(decode(100, &bytes[..cut]).is_some(), cut % ABORTED_ENTRY_BYTES == 0);
        }
        assert_eq!(decode(102, &bytes), None, "the first marker is below the segment");
        assert_eq!(decode(100, &encode(&[aborted[1], aborted[0]])), None);
        assert_eq!(decode(100, &[&[0, 1], &bytes[2..]].concat()), None, "another version");
    }
}
