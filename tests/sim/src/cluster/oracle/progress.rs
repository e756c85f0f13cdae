// SPDX-License-Identifier: Apache-2.0
//! Checks that transactions make progress in a run without faults.
//!
//! A transaction may fail only if it has exceeded its timeout, and may stop making progress only while a partition that
//! it needs is stalled. Each producer in such a run uses its own transactional id.

use std::collections::BTreeMap;

use odradek_model::TopicIdPartition;

use super::{Violation, ViolationKind};
use crate::cluster::workload::{TRANSACTION_TIMEOUT_MS, TransactionEvent};

/// Maximum duration of a transaction on healthy partitions. Its batches take up to a second, and a stall of another
/// partition may delay a verification and the previous markers by up to a second each.
const MAX_TRANSACTION_MS: u64 = 4_000;
/// How long a stall may have effects after its end: followers back off, catch up and join the ISR.
const AFTER_STALL_MS: u64 = 4_000;
/// How long a request that its client has given up may have effects: longer than any stall.
const LATE_REQUEST_MS: u64 = 15_000;

#[derive(Debug, Default)]
struct Producer {
    /// When the coordinator last acknowledged that it has no open transaction.
    settled_at: u64,
    /// When it last gave a request up.
    gave_up_at: Option<u64>,
    /// When its transaction began, and the partitions that this and the previous one may need.
    open: Option<(u64, Vec<TopicIdPartition>)>,
}

#[derive(Debug, Default)]
pub(in crate::cluster) struct Progress {
    /// By client.
    producers: BTreeMap<usize, Producer>,
    /// The end of the last stall of each partition.
    stalls: BTreeMap<TopicIdPartition, u64>,
}

impl Progress {
    pub(in crate::cluster) fn stalled(&mut self, key: TopicIdPartition, until: u64) {
        self.stalls.insert(key, until);
    }

    pub(in crate::cluster) fn gave_up(&mut self, client: usize, now: u64) {
        self.producers.entry(client).or_default().gave_up_at = Some(now);
    }

    /// Checks that no transaction stands still. Does not hold while leaders move.
    pub(in crate::cluster) fn check_durations(&self, now: u64) -> Result<(), Violation> {
        for (client, producer) in &self.producers {
            let Some((begun, needs)) = &producer.open else { continue };
            let stalls = needs.iter().filter_map(|key| self.stalls.get(key));
            let since = stalls.map(|until| until + AFTER_STALL_MS).fold(*begun, u64::max);
            if now > since + MAX_TRANSACTION_MS {
                let reason =
                    format!("the transaction of client {client} stands still since {since} on healthy partitions");
                return Err(Violation::new(ViolationKind::TransactionStuck, reason));
            }
        }
        Ok(())
    }

    pub(in crate::cluster) fn observe(
        &mut self,
        client: usize,
        event: &TransactionEvent,
        now: u64,
    ) -> Result<(), Violation> {
        let producer = self.producers.entry(client).or_default();
        match event {
            TransactionEvent::Begun(needs) => producer.open = Some((now, needs.clone())),
            TransactionEvent::Settled => (producer.settled_at, producer.open) = (now, None),
            TransactionEvent::Failed { error, may_be_timeout } => {
                producer.open = None;
                let has_timed_out = *may_be_timeout && now - producer.settled_at > TRANSACTION_TIMEOUT_MS as u64;
                if !has_timed_out && producer.gave_up_at.is_none_or(|at| now > at + LATE_REQUEST_MS) {
                    return Err(Violation::new(
                        ViolationKind::TransactionFailedWithoutFault,
                        format!("the transaction of client {client} fails without a fault: {error}"),
                    ));
                }
            }
        }
        Ok(())
    }
}
