// SPDX-License-Identifier: Apache-2.0
//! Bounds a pass over the records of a response that does not decode them. A megabyte of batches can contain gigabytes of records.

use std::ops::ControlFlow;

use odradek_client::ConsumedRecord;

/// Decompressing this much takes about 50 ms.
const MAX_BYTES: usize = 64 << 20;
/// What a record or a header counts for besides its content, which may be empty.
const ENTRY_BYTES: usize = 64;

#[derive(Default)]
pub(crate) struct ReadQuota(usize);

impl ReadQuota {
    /// Counts a record that has been read, and breaks if the pass has to end behind it.
    pub(crate) fn spend(&mut self, record: &ConsumedRecord<'_>) -> ControlFlow<()> {
        let headers = record.headers.iter().map(|header| (Some(header.key), header.value));
        for (key, value) in headers.chain([(record.key, record.value)]) {
            self.0 += ENTRY_BYTES + key.map_or(0, <[u8]>::len) + value.map_or(0, <[u8]>::len);
        }
        if self.0 < MAX_BYTES { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    }
}
