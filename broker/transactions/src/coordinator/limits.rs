// SPDX-License-Identifier: Apache-2.0
//! Limits how much requests can make the coordinator store and write. The record of a transaction lists all of its
//! partitions, so even a small AddPartitionsToTxn can cause a write of up to 1 MiB.

use std::collections::BTreeMap;
use std::sync::Arc;

use odradek_coordinator::{BytesInFlight, RewriteLimit};
use odradek_model::MonotonicTime;

use super::TransactionCoordinator;
use crate::messages::TransactionRequest;
use crate::metadata::TransactionMetadata;
use crate::records::partitions_bytes;

/// What each AddPartitionsToTxn may repeat at any rate: 8,000 partitions, or 700 topics with usual names.
const FREE_REWRITE_BYTES: usize = 32 << 10;

#[derive(Debug, Default)]
pub(super) struct Limits {
    pub(super) bytes_in_flight: BytesInFlight,
    rewrites: RewriteLimit,
    /// The earliest time for the next AddPartitionsToTxn of large transactions. Past times are removed with each new one.
    next_add: BTreeMap<Arc<str>, MonotonicTime>,
}

impl TransactionCoordinator {
    /// Whether the client has to repeat the request later.
    pub(super) fn exceeds_limits(&self, request: &TransactionRequest) -> bool {
        let id = request.transactional_id();
        let added = match request {
            TransactionRequest::VerifyPartitions(_) => return false,
            TransactionRequest::AddPartitions(_) if self.limits.next_add.get(id).is_some_and(|at| *at > self.now) => {
                return true;
            }
            TransactionRequest::AddPartitions(add) => partitions_bytes(&add.partitions),
            TransactionRequest::InitProducerId(_) | TransactionRequest::EndTransaction(_) => 0,
        };
        let present = || self.committed(id).map_or(0, |metadata| partitions_bytes(&metadata.partitions));
        let in_flight = &self.limits.bytes_in_flight;
        !in_flight.admits_any() && !in_flight.admits(id.len() + present() + added)
    }

    /// Counts the partitions that the record for a request repeats.
    pub(super) fn charge_rewrite(&mut self, request: &TransactionRequest, written: &TransactionMetadata) {
        let TransactionRequest::AddPartitions(add) = request else { return };
        let free = partitions_bytes(&add.partitions) + FREE_REWRITE_BYTES;
        let repeated = partitions_bytes(&written.partitions).saturating_sub(free);
        if repeated > 0 {
            let next = self.limits.rewrites.charge(repeated, self.now);
            self.limits.next_add.insert(Arc::clone(&add.transactional_id), next);
            self.limits.next_add.retain(|_, at| *at > self.now);
        }
    }
}
