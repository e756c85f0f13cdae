// SPDX-License-Identifier: Apache-2.0
//! Compares the batches of an orphan with the batches of the chain.

use odradek_model::Offset;
use odradek_records::Batches;

/// The offset up to which each batch in `orphan` is also in `live`, byte for byte; `None` if not even the first one is.
/// `live` may contain further batches, which compaction had removed from the log of the orphan's leader.
pub fn duplicated_until(orphan: &[u8], live: &[u8]) -> Option<Offset> {
    let mut live = Batches::new(live).map_while(Result::ok);
    let duplicates =
        Batches::new(orphan).map_while(Result::ok).take_while(|batch| live.any(|other| other.bytes == batch.bytes));
    duplicates.last().map(|batch| batch.header.next_offset())
}

/// Whether each of the verified batches in `orphan` is also in `live`, byte for byte.
pub fn is_duplicate(orphan: &[u8], live: &[u8]) -> bool {
    let last = Batches::new(orphan).map_while(Result::ok).last();
    duplicated_until(orphan, live) == last.map(|batch| batch.header.next_offset())
}
