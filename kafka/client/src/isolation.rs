// SPDX-License-Identifier: Apache-2.0
//! Which records of transactions a consumer gets (KIP-98).

use std::collections::BTreeSet;

use odradek_records::BatchHeader;
use odradek_wire::messages::AbortedTransaction;

/// Kafka's `isolation.level`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Isolation {
    /// Also records of open and of aborted transactions.
    #[default]
    ReadUncommitted,
    /// No records of aborted transactions. Reading waits for the end of each open transaction.
    ReadCommitted,
}

impl Isolation {
    /// The value in requests.
    pub fn level(self) -> i8 {
        match self {
            Self::ReadUncommitted => 0,
            Self::ReadCommitted => 1,
        }
    }
}

/// Finds the batches of aborted transactions in a response. They have to be passed in their order.
#[derive(Debug)]
pub(crate) struct AbortedBatches<'a> {
    /// Transactions that begin later, by their first offset.
    later: &'a [AbortedTransaction],
    /// Producers with an aborted transaction here.
    producers: BTreeSet<i64>,
}

impl<'a> AbortedBatches<'a> {
    /// `aborted` is ordered by the first offset.
    pub(crate) fn new(aborted: &'a [AbortedTransaction]) -> Self {
        Self { later: aborted, producers: BTreeSet::new() }
    }

    /// Whether the next batch belongs to an aborted transaction.
    pub(crate) fn includes(&mut self, batch: &BatchHeader) -> bool {
        while let Some((first, later)) = self.later.split_first()
            && first.first_offset <= batch.last_offset()
        {
            self.producers.insert(first.producer_id);
            self.later = later;
        }
        if batch.is_control() {
            // The marker ends the transaction.
            self.producers.remove(&batch.producer_id);
            return false;
        }
        batch.is_transactional() && self.producers.contains(&batch.producer_id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TRANSACTIONAL: i16 = 1 << 4;
    const CONTROL: i16 = 1 << 5;

    #[test]
    fn only_batches_between_the_first_offset_and_the_marker_are_aborted() {
        let transaction = |producer_id, first_offset| AbortedTransaction { producer_id, first_offset };
        let aborted = [transaction(7, 2), transaction(8, 3), transaction(7, 9)];
        let mut batches = AbortedBatches::new(&aborted);
        let log = [
            // An earlier transaction of the same producer was committed.
            (0, 7, TRANSACTIONAL, false),
            (1, 7, TRANSACTIONAL | CONTROL, false),
            (2, 7, TRANSACTIONAL, true),
            (3, 8, TRANSACTIONAL, true),
            (4, 9, TRANSACTIONAL, false),
            (5, -1, 0, false),
            (6, 7, TRANSACTIONAL | CONTROL, false),
            (7, 7, TRANSACTIONAL, false),
            (8, 8, TRANSACTIONAL, true),
            (9, 7, TRANSACTIONAL, true),
        ];
        for (base_offset, producer_id, attributes, is_aborted) in log {
            let batch = BatchHeader {
                base_offset,
                batch_length: 49,
                partition_leader_epoch: 0,
                crc: 0,
                attributes,
                last_offset_delta: 0,
                base_timestamp: 0,
                max_timestamp: 0,
                producer_id,
                producer_epoch: 0,
                base_sequence: 0,
                record_count: 1,
            };
            assert_eq!(batches.includes(&batch), is_aborted, "offset {base_offset}");
        }
    }
}
