// SPDX-License-Identifier: Apache-2.0
//! Lets a worker that decodes jobs survive a failure of the schema registry. The worker waits only briefly for a schema,
//! and postpones the jobs that it then cannot decode (docs/protocol/share-partitions.md, "Postponed records").

use std::collections::BTreeMap;
use std::time::Duration;

use odradek_client::{AcknowledgeError, ConsumedRecord, Job, Jobs, Receipt, ShareConsumer};
use odradek_model::Offset;
use odradek_wire::messages::AcknowledgeType;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::error::Error;
use crate::records::{Lookup, OPTIONAL_LOOKUP_TIMEOUT, OptionalLookups};

/// Postponed jobs that are remembered: those of two of the largest responses, in about 10 KB.
const MAX_REMEMBERED_JOBS: usize = 200;
/// Enough for two of the slowest lookups, of 15 s each, and for the deliveries that follow them.
const REMEMBERED_TIME: Duration = Duration::from_mins(1);

/// The schema lookups of one share consumer.
#[derive(Debug, Default)]
pub struct JobSchemas {
    lookups: OptionalLookups,
    /// When jobs were first postponed, by partition and offset.
    postponed: Mutex<BTreeMap<(i32, Offset), Instant>>,
}

impl JobSchemas {
    /// The record as a decoder must see it. A decoder believes that an id is unknown only if it has asked after the record
    /// was received. With a slow registry, each new delivery of such a job would otherwise be postponed again.
    pub fn backdate<'a>(&self, job: &Job, record: ConsumedRecord<'a>) -> ConsumedRecord<'a> {
        let first = self.postponed.lock().get(&(job.receipt.partition, job.receipt.offset)).copied();
        ConsumedRecord { received: first.unwrap_or(record.received), ..record }
    }

    /// Runs the lookups for these jobs. Returns while the jobs still have most of their lock time, even if schemas are missing.
    pub async fn load(&self, jobs: &Jobs, lookups: Vec<Lookup>) {
        if lookups.is_empty() {
            return;
        }
        let wait = jobs.as_slice().iter().map(|job| job.lock_time() / 3).fold(OPTIONAL_LOOKUP_TIMEOUT, Duration::min);
        let all = async move {
            for lookup in lookups {
                lookup.await;
            }
        };
        self.lookups.run(wait, Box::pin(all)).await;
    }

    /// Removes these jobs from `jobs`, and returns them to the queue without using up an attempt.
    ///
    /// # Errors
    /// Fails if the brokers refuse that, as Apache Kafka does. The jobs then stay locked until their locks expire.
    pub async fn postpone(&self, consumer: &ShareConsumer, jobs: &mut Jobs, receipts: &[Receipt]) -> Result<(), Error> {
        if receipts.is_empty() {
            return Ok(());
        }
        jobs.remove(receipts);
        self.remember(receipts);
        let outcomes: Vec<_> = receipts.iter().map(|receipt| (*receipt, AcknowledgeType::Postpone)).collect();
        consumer.acknowledge(&outcomes).await.into_iter().try_for_each(|result| match result {
            Err(AcknowledgeError::Failed(error)) if !error.is_retriable() => Err(Error::Conflict(format!(
                "the brokers cannot postpone the job, so it has used up an attempt: {error}"
            ))),
            _ => Ok(()),
        })
    }

    fn remember(&self, receipts: &[Receipt]) {
        let (now, mut postponed) = (Instant::now(), self.postponed.lock());
        postponed.retain(|_, since| now < *since + REMEMBERED_TIME);
        for receipt in receipts {
            if postponed.len() < MAX_REMEMBERED_JOBS {
                postponed.entry((receipt.partition, receipt.offset)).or_insert(now);
            }
        }
    }
}
