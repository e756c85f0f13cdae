// SPDX-License-Identifier: Apache-2.0
//! The text format of a receipt. A receipt is neither secret nor signed, which is safe because it is looked up only in
//! the queues of the caller's own account.

use std::fmt;

use odradek_client::Receipt;

use crate::replicas::ReplicaId;

/// Names one delivery of a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct QueueReceipt {
    pub(super) replica: ReplicaId,
    /// The id of the share consumer in that replica.
    pub(super) queue: u64,
    pub(super) job: Receipt,
}

impl QueueReceipt {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let mut parts = text.split('.');
        let (replica, queue) = (parts.next()?.parse().ok()?, parts.next()?.parse().ok()?);
        let job = Receipt {
            partition: parts.next()?.parse().ok()?,
            offset: parts.next()?.parse().ok()?,
            fetch: parts.next()?.parse().ok()?,
        };
        parts.next().is_none().then_some(Self { replica, queue, job })
    }
}

impl fmt::Display for QueueReceipt {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { replica, queue, job: Receipt { partition, offset, fetch } } = self;
        write!(formatter, "{replica}.{queue}.{partition}.{offset}.{fetch}")
    }
}

/// Asserts that an accepted receipt survives printing and parsing.
pub fn fuzz_receipt(bytes: &[u8]) {
    if let Some(receipt) = str::from_utf8(bytes).ok().and_then(QueueReceipt::parse) {
        assert_eq!(QueueReceipt::parse(&receipt.to_string()), Some(receipt));
    }
}
