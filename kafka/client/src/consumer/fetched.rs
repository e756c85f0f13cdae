// SPDX-License-Identifier: Apache-2.0
//! Extracts the records from the batches of a response.

use std::ops::ControlFlow;
use std::thread;

use bytes::Bytes;
use odradek_model::{LeaderEpoch, Offset, Timestamp, TopicPartition};
use odradek_records::{
    Batch, BatchError, BatchHeader, Batches, Compression, DecompressError, HEADER_BYTES, MAX_DECOMPRESSED_BYTES,
    RecordHeaders, decompress,
};
use odradek_wire::Records;
use odradek_wire::messages::{AbortedTransaction, PartitionData};
use tokio::time::Instant;

use crate::error::{Error, Subject};
use crate::isolation::AbortedBatches;
use crate::memory::{RecordMemory, Reservation};

/// The bits of a batch's attributes that name its codec.
const CODEC_BITS: i16 = 0b111;
/// The next guess for the size of a compressed batch is this many times the last one. The failed attempts together
/// then take at most a third more than the last of them.
const GROWTH: usize = 4;

/// Batches of one partition.
#[derive(Clone, Debug)]
pub struct Fetched {
    pub partition: TopicPartition,
    /// Offset of the first wanted record. The first batch may start before it.
    pub offset: Offset,
    pub(crate) batches: Bytes,
    /// The transactions whose records must not be read, by their first offset.
    pub(crate) aborted: Vec<AbortedTransaction>,
    pub(crate) received: Instant,
}

/// A record and its position. Its slices refer to the decompressed batch.
#[derive(Clone, Copy, Debug)]
pub struct ConsumedRecord<'a> {
    /// Offset of the record.
    pub offset: Offset,
    /// Epoch of the leader that has appended it, or -1.
    pub leader_epoch: LeaderEpoch,
    /// Its timestamp in milliseconds, or -1.
    pub timestamp: Timestamp,
    /// The key, or null.
    pub key: Option<&'a [u8]>,
    /// The value, or null.
    pub value: Option<&'a [u8]>,
    pub headers: RecordHeaders<'a>,
    /// When the response arrived. The record was written before that, whatever its timestamp says.
    pub received: Instant,
}

/// A batch that needs a larger [`Reservation`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LargeBatch {
    /// The size to reserve next. For a compressed batch it is a guess.
    pub bytes: usize,
    /// The offset behind the batch.
    pub end: Offset,
}

impl Fetched {
    /// The batches in the response to a fetch at `offset`. `None` if it has none.
    pub fn new(partition: TopicPartition, offset: Offset, data: PartitionData) -> Option<Self> {
        let batches = data.records.and_then(Records::into_bytes).filter(|batches| !batches.is_empty())?;
        let mut aborted = data.aborted_transactions.unwrap_or_default();
        aborted.sort_unstable_by_key(|transaction| transaction.first_offset);
        Some(Self { partition, offset, batches, aborted, received: Instant::now() })
    }

    /// Whether the first wanted record belongs to an aborted transaction. Only a response for `read_committed` shows that.
    /// `None` if the log no longer contains any record of its batch, or if `is_expected` rejects the batch at that offset.
    pub fn starts_with_aborted(&self, is_expected: impl FnOnce(&BatchHeader) -> bool) -> Option<bool> {
        let header = Batch::parse(&self.batches).ok()?.header;
        let is_present = (header.base_offset..header.next_offset()).contains(&self.offset) && header.record_count > 0;
        (is_present && is_expected(&header)).then(|| AbortedBatches::new(&self.aborted).includes(&header))
    }

    /// The leader epoch of the last batch that begins before `offset`, which may be a marker or an aborted batch. A fetch at
    /// `offset` sends it as `last_fetched_epoch`, so that the leader reports a divergence (KIP-595).
    pub fn leader_epoch_before(&self, offset: Offset) -> Option<LeaderEpoch> {
        let headers = Batches::new(&self.batches).map_while(|batch| Some(batch.ok()?.header));
        headers.take_while(|header| header.base_offset < offset).last().map(|header| header.partition_leader_epoch)
    }

    /// Calls `read` with each record until it breaks or fails. Returns the offset behind the last record that was read,
    /// for [`Consumer::advance`](super::Consumer::advance).
    ///
    /// # Errors
    /// Returns [`Error::Unreadable`] if a batch is corrupt or cannot be decompressed, and passes on the first error
    /// from `read`.
    pub fn for_each<E: From<Error>>(
        &self,
        read: impl FnMut(ConsumedRecord<'_>) -> Result<ControlFlow<()>, E>,
    ) -> Result<Offset, E> {
        self.visit(None, read).map(|(next, _)| next)
    }

    /// Like [`Self::for_each`], but stops before a batch that does not fit into the reservation, and returns it too.
    ///
    /// # Errors
    /// Returns [`Error::Unreadable`] if a batch is corrupt or cannot be decompressed, and passes on the first error
    /// from `read`.
    pub fn for_each_within<E: From<Error>>(
        &self,
        reservation: &Reservation,
        read: impl FnMut(ConsumedRecord<'_>) -> Result<ControlFlow<()>, E>,
    ) -> Result<(Offset, Option<LargeBatch>), E> {
        self.visit(Some(reservation.batch_bytes), read)
    }

    fn visit<E: From<Error>>(
        &self,
        limit: Option<usize>,
        mut read: impl FnMut(ConsumedRecord<'_>) -> Result<ControlFlow<()>, E>,
    ) -> Result<(Offset, Option<LargeBatch>), E> {
        let unreadable = |error: BatchError| Error::Unreadable {
            subject: Subject::Partition(self.partition.clone()),
            reason: error.to_string(),
        };
        let mut next = self.offset;
        let mut aborted = AbortedBatches::new(&self.aborted);
        for (index, batch) in Batches::new(&self.batches).enumerate() {
            let batch = match batch {
                Ok(batch) => batch,
                // A response may end within a batch, but not within the first one.
                Err(BatchError::Incomplete { .. }) if index > 0 => break,
                Err(error) => return Err(unreadable(error).into()),
            };
            batch.verify().map_err(unreadable)?;
            let header = batch.header;
            // Control batches have the markers of transactions.
            if !aborted.includes(&header) && !header.is_control() && header.next_offset() > next {
                let decompressed;
                let batch = match limit.map_or(Ok(Content::Stored), |limit| content(&batch, limit)) {
                    Ok(Content::Stored) => batch,
                    Ok(Content::Decompressed(bytes)) => {
                        decompressed = bytes;
                        let header = BatchHeader { attributes: header.attributes & !CODEC_BITS, ..header };
                        Batch { header, bytes: &decompressed }
                    }
                    Ok(Content::Large { bytes }) => {
                        return Ok((
                            next.max(header.base_offset),
                            Some(LargeBatch { bytes, end: header.next_offset() }),
                        ));
                    }
                    Err(error) => return Err(unreadable(error).into()),
                };
                let records = batch.records().map_err(unreadable)?;
                for record in records.iter() {
                    let record = record.map_err(|error| unreadable(error.into()))?;
                    let offset = header.base_offset.saturating_add(i64::from(record.offset_delta));
                    if offset < next {
                        continue;
                    }
                    let timestamp = header.record_timestamp(record.timestamp_delta);
                    let (key, value, headers) = (record.key, record.value, record.headers);
                    let (leader_epoch, received) = (header.partition_leader_epoch, self.received);
                    let flow = read(ConsumedRecord { offset, leader_epoch, timestamp, key, value, headers, received })?;
                    next = offset + 1;
                    if flow.is_break() {
                        return Ok((next, None));
                    }
                }
            }
            next = next.max(header.next_offset());
        }
        Ok((next, None))
    }
}

/// The records of a batch, within a limit.
enum Content {
    /// They can be read from the batch as it is.
    Stored,
    /// The bytes of the header, then the records.
    Decompressed(Vec<u8>),
    /// See [`LargeBatch::bytes`].
    Large { bytes: usize },
}

fn content(batch: &Batch<'_>, limit: usize) -> Result<Content, BatchError> {
    let (codec, (header, payload)) = (batch.header.compression()?, batch.bytes.split_at(HEADER_BYTES));
    if codec == Compression::None || batch.header.record_count == 0 {
        return Ok(if payload.len() > limit { Content::Large { bytes: payload.len() } } else { Content::Stored });
    }
    let run = || decompress(codec, payload, limit.min(MAX_DECOMPRESSED_BYTES));
    // A thread keeps up to 4 MiB of zstd's window for its next batch, which no reservation would count.
    let outcome = if codec == Compression::Zstd && limit > RecordMemory::SMALL_BATCH_BYTES {
        thread::scope(|scope| scope.spawn(run).join()).unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    } else {
        run()
    };
    match outcome {
        Ok(mut records) => {
            records.reserve_exact(HEADER_BYTES);
            records.extend_from_slice(header);
            records.rotate_right(HEADER_BYTES);
            records.shrink_to_fit();
            Ok(Content::Decompressed(records))
        }
        Err(DecompressError::TooLarge { .. }) => Ok(Content::Large { bytes: GROWTH * limit }),
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use odradek_model::TopicName;
    use odradek_records::{BatchBuilder, BatchOptions};

    use super::*;

    #[tokio::test]
    async fn a_batch_is_read_only_within_its_reservation() {
        const LARGE: usize = 600 << 10;
        let memory = RecordMemory::new(1 << 20);
        for compression in Compression::ALL {
            let mut batches = Vec::new();
            for (offset, size) in [(0, 10), (1, LARGE), (2, 20)] {
                let mut builder = BatchBuilder::new(BatchOptions { compression, ..BatchOptions::default() });
                builder.append(7, None, Some(&vec![1; size]), &[]);
                let mut batch = builder.build().to_vec();
                odradek_records::assign(&mut batch, offset, 0, None);
                batches.extend(batch);
            }
            let partition = TopicPartition { topic: TopicName::new("t").unwrap(), partition: 0 };
            let mut fetched = Fetched {
                partition,
                offset: 0,
                batches: batches.into(),
                aborted: Vec::new(),
                received: Instant::now(),
            };
            let read = |fetched: &Fetched, reservation| {
                let mut sizes = Vec::new();
                let outcome = fetched.for_each_within(&reservation, |record| {
                    sizes.push(record.value.unwrap().len());
                    Ok::<_, Error>(ControlFlow::Continue(()))
                });
                (sizes, outcome.unwrap())
            };
            let (sizes, (next, large)) = read(&fetched, memory.reserve(RecordMemory::SMALL_BATCH_BYTES).await);
            assert_eq!((sizes, next, large.unwrap().end), (vec![10], 1, 2), "{compression:?}");
            fetched.offset = next;
            assert_eq!(read(&fetched, memory.reserve(large.unwrap().bytes).await), (vec![LARGE, 20], (3, None)));
            fetched.offset = 2;
            assert_eq!(read(&fetched, memory.reserve(100).await), (vec![20], (3, None)), "{compression:?}");
        }
    }
}
