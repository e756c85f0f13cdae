// SPDX-License-Identifier: Apache-2.0
//! Remembers batches of Produce requests that were rejected before they reached their partition, so that later batches
//! of the same producer do not overtake them ([`EarlyRefusals`]).
use std::hash::{BuildHasher as _, RandomState};
use std::sync::atomic::{AtomicBool, Ordering};

use odradek_model::{MAX_TOPIC_NAME_LENGTH, MonotonicTime};
use odradek_net::ConnectionContext;
use odradek_partition::{BatchSequence, EarlyRefusal, EarlyRefusals};
use odradek_records::BatchHeader;
use odradek_wire::messages::{PartitionProduceData, TopicProduceData};
use parking_lot::Mutex;

/// The refusals of a broker.
#[derive(Debug, Default)]
pub(crate) struct RefusedBatches {
    refusals: Mutex<EarlyRefusals>,
    /// Saves valid batches the lock while there is no refusal.
    has_refusals: AtomicBool,
    hasher: RandomState,
}

/// A batch in a request.
#[derive(Clone, Copy)]
pub(crate) struct SentBatch<'a> {
    pub(crate) connection: &'a ConnectionContext,
    pub(crate) topic: &'a TopicProduceData,
    pub(crate) data: &'a PartitionProduceData,
}

impl RefusedBatches {
    /// Remembers a refused batch, unless its header is unreadable.
    pub(crate) fn record(&self, batch: SentBatch<'_>, now: MonotonicTime) {
        let is_remembered =
            self.with(batch, |refusals, destination, sequence| refusals.record(destination, sequence, now));
        if is_remembered == Some(false) {
            batch.connection.missed_refusal_ms.fetch_max(now.0, Ordering::AcqRel);
        }
    }

    /// The refusal that the partition has to know before it gets the batch.
    pub(crate) fn take(&self, batch: SentBatch<'_>, now: impl FnOnce() -> MonotonicTime) -> Option<EarlyRefusal> {
        let missed_ms = batch.connection.missed_refusal_ms.load(Ordering::Acquire);
        let missed_at = (missed_ms != i64::MIN).then_some(MonotonicTime(missed_ms));
        if missed_at.is_none() && !self.has_refusals.load(Ordering::Acquire) {
            return None;
        }
        self.with(batch, |refusals, destination, sequence| refusals.take(destination, sequence, missed_at, now()))?
    }

    fn with<T>(
        &self,
        batch: SentBatch<'_>,
        work: impl FnOnce(&mut EarlyRefusals, u64, BatchSequence) -> T,
    ) -> Option<T> {
        let SentBatch { connection, topic, data } = batch;
        let sequence = BatchSequence::of(&BatchHeader::parse(data.records.as_ref()?).ok()?)?;
        // No topic has a longer name, and a request may name thousands of its partitions.
        let name = Some(&*topic.name).filter(|name| name.len() <= MAX_TOPIC_NAME_LENGTH)?;
        let destination = self.hasher.hash_one((connection.principal(), name, topic.topic_id, data.index));
        let mut refusals = self.refusals.lock();
        let result = work(&mut refusals, destination, sequence);
        self.has_refusals.store(!refusals.is_empty(), Ordering::Release);
        Some(result)
    }
}
