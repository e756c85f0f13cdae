// SPDX-License-Identifier: Apache-2.0
//! Reads the headers that a broker adds only to some dead letters (docs/protocol/share-state.md), and finds out
//! whether the job of a letter was committed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use odradek_client::{Client, ClientConfig, ConsumedRecord, Consumer, Isolation, Position};
use odradek_model::{Offset, ProducerEpoch, ProducerId, TopicPartition};
use odradek_records::BatchHeader;
use tokio::time::Instant;

use crate::error::Error;

/// Long enough for the election of a leader.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(30);

/// The value of such a header. The job's own headers can have the same names, but they precede the broker's header with
/// the name of the group.
fn mark<'a>(letter: &ConsumedRecord<'a>, name: &[u8]) -> Option<&'a [u8]> {
    let last = letter.headers.iter().filter(|one| one.key == name || one.key == b"__dlq.errors.group").last();
    last.filter(|one| one.key == name)?.value
}

/// The key of a letter's job. The broker generates a key for the letter if the dead letter topic is compacted.
pub(crate) fn key_of_job<'a>(letter: &ConsumedRecord<'a>) -> Option<&'a [u8]> {
    letter.key.filter(|_| mark(letter, b"__dlq.errors.key.generated").is_none())
}

/// Identifies the batch of a job. After a truncation or in a recreated topic, another batch can have its offsets.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BatchId(ProducerId, ProducerEpoch, i32);

impl BatchId {
    fn of(letter: &ConsumedRecord<'_>) -> Option<Self> {
        let mut parts = str::from_utf8(mark(letter, b"__dlq.errors.batch")?).ok()?.split(':');
        Some(Self(parts.next()?.parse().ok()?, parts.next()?.parse().ok()?, parts.next()?.parse().ok()?))
    }

    fn matches(self, header: &BatchHeader) -> bool {
        (self.0, self.1, self.2) == (header.producer_id, header.producer_epoch, header.base_sequence)
    }
}

/// The state of the transaction that wrote a job.
#[derive(Clone, Copy, Debug)]
pub(crate) enum JobTransaction {
    /// Also stands for a job that was written without a transaction.
    Committed,
    Aborted,
    /// Contains the offset and the batch of the job.
    Open(Offset, BatchId),
    /// The job is no longer in its topic, so the outcome can no longer be looked up.
    Unknown,
}

impl JobTransaction {
    /// The state at the time when the letter was written.
    pub(crate) fn of(letter: &ConsumedRecord<'_>) -> Self {
        let offset = || {
            let header = letter.headers.iter().filter(|one| one.key == b"__dlq.errors.offset").last()?;
            str::from_utf8(header.value?).ok()?.parse::<Offset>().ok()
        };
        match mark(letter, b"__dlq.errors.transaction") {
            Some(b"aborted") => Self::Aborted,
            Some(_) => offset().zip(BatchId::of(letter)).map_or(Self::Unknown, |(at, batch)| Self::Open(at, batch)),
            None => Self::Committed,
        }
    }
}

/// Looks up how open transactions have ended. It connects for its first lookup, and holds one batch at a time.
#[derive(Debug, Default)]
pub(crate) struct TransactionLookup(Option<(Client, Consumer)>);

impl TransactionLookup {
    /// The present state of a job's transaction.
    pub(crate) async fn update(
        &mut self,
        config: &ClientConfig,
        partition: &TopicPartition,
        earlier: JobTransaction,
    ) -> Result<JobTransaction, Error> {
        let JobTransaction::Open(offset, batch) = earlier else { return Ok(earlier) };
        let (reader, consumer) = self.0.get_or_insert_with(|| {
            let (reader, mut consumer) = (Client::unconnected(config.clone()), Consumer::new(BTreeMap::new()));
            consumer.limit_responses(1);
            (reader, consumer)
        });
        let only = BTreeSet::from([partition.clone()]);
        reader.set_isolation(Isolation::ReadCommitted);
        let stable = reader.offsets(&only, Position::End).await?;
        if stable.get(partition).is_none_or(|end| *end <= offset) {
            // A delivered job was below the high watermark. A shorter log was therefore truncated or recreated.
            reader.set_isolation(Isolation::ReadUncommitted);
            let ends = reader.offsets(&only, Position::End).await?;
            let is_lost = ends.get(partition).is_some_and(|end| *end <= offset);
            return Ok(if is_lost { JobTransaction::Unknown } else { earlier });
        }
        consumer.assign(BTreeMap::from([(partition.clone(), offset)]));
        let deadline = Instant::now() + LOOKUP_TIMEOUT;
        while Instant::now() < deadline {
            let fetched = consumer.next(reader).await?;
            if !consumer.take_skipped().is_empty() {
                return Ok(JobTransaction::Unknown);
            }
            if let Some(first) = fetched.first() {
                return Ok(match first.starts_with_aborted(|header| batch.matches(header)) {
                    Some(true) => JobTransaction::Aborted,
                    Some(false) => JobTransaction::Committed,
                    None => JobTransaction::Unknown,
                });
            }
        }
        Ok(earlier)
    }
}
