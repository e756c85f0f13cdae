// SPDX-License-Identifier: Apache-2.0
//! The transactions that consumers with `read_committed` have to wait for.

use odradek_model::Offset;

/// Transactions that are open, or whose end may not be committed yet (`ProducerStateManager.firstUnstableOffset` in
/// Kafka). It determines the last stable offset for any high watermark.
///
/// After a restart, ended transactions are missing. That is harmless: their coordinator has stored the decision, and a
/// marker that is lost with a truncation is written again.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct UnstableTransactions {
    /// First offset of the oldest open transaction.
    pub(super) first_open: Option<Offset>,
    /// First offset and marker of each ended transaction, in the order of the markers. Bounded by the records that are not
    /// committed: [`Self::remove_committed`].
    pub(super) ended: Vec<(Offset, Offset)>,
}

impl UnstableTransactions {
    /// The last stable offset: no transaction below it is undecided. At most the high watermark.
    pub fn last_stable_offset(&self, high_watermark: Offset) -> Offset {
        let undecided = self.ended.iter().filter(|(_, marker)| *marker >= high_watermark).map(|(first, _)| *first);
        undecided.chain(self.first_open).fold(high_watermark, Offset::min)
    }

    /// The first offset of the oldest open transaction.
    pub fn first_open_offset(&self) -> Option<Offset> {
        self.first_open
    }

    /// Forgets the transactions whose marker is below the high watermark.
    pub(crate) fn remove_committed(&mut self, high_watermark: Offset) {
        self.ended.retain(|(_, marker)| *marker >= high_watermark);
    }
}
