// SPDX-License-Identifier: Apache-2.0
//! Builds batches, for the coordinators' logs, control records, tests and our own clients.
//!
//! Records are collected uncompressed and compressed at the end. A batch starts at offset 0 until the log assigns
//! its offsets.

use bytes::Bytes;
use odradek_model::{
    LeaderEpoch, NO_PRODUCER_EPOCH, NO_PRODUCER_ID, NO_SEQUENCE, Offset, ProducerEpoch, ProducerId, Timestamp,
    TimestampType, TransactionVersion,
};

use crate::codec::{Compression, compress_into};
use crate::control::{ControlRecord, TransactionMarker};
use crate::header::{BatchHeader, HEADER_BYTES, LENGTH_PREFIX_BYTES, attributes_of, checksum_of};
use crate::record::{RecordHeader, write_record};
use crate::validate::{BatchOrigin, ValidatedBatch};

/// Header fields of a batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BatchOptions {
    /// Codec of the records.
    pub compression: Compression,
    pub timestamp_type: TimestampType,
    /// Offset of the first record; 0 in batches from clients.
    pub base_offset: Offset,
    /// Leader epoch; -1 in batches from clients.
    pub partition_leader_epoch: i32,
    /// -1 without idempotence.
    pub producer_id: ProducerId,
    /// -1 without idempotence.
    pub producer_epoch: ProducerEpoch,
    /// -1 without idempotence.
    pub base_sequence: i32,
    /// Whether the batch is part of a transaction.
    pub transactional: bool,
    /// Whether the batch has control records.
    pub control: bool,
}

impl BatchOptions {
    /// The header of a batch from an idempotent producer.
    pub fn idempotent(producer_id: ProducerId, producer_epoch: ProducerEpoch, base_sequence: i32) -> Self {
        Self { producer_id, producer_epoch, base_sequence, ..Self::default() }
    }

    /// The header of a batch that is part of a transaction.
    pub fn transactional(producer_id: ProducerId, producer_epoch: ProducerEpoch, base_sequence: i32) -> Self {
        Self { transactional: true, ..Self::idempotent(producer_id, producer_epoch, base_sequence) }
    }
}

impl Default for BatchOptions {
    fn default() -> Self {
        Self {
            compression: Compression::None,
            timestamp_type: TimestampType::CreateTime,
            base_offset: 0,
            partition_leader_epoch: -1,
            producer_id: NO_PRODUCER_ID,
            producer_epoch: NO_PRODUCER_EPOCH,
            base_sequence: NO_SEQUENCE,
            transactional: false,
            control: false,
        }
    }
}

/// Builds a batch. The caller limits its size, see [`BatchBuilder::size_bytes`].
#[derive(Clone, Debug)]
pub struct BatchBuilder {
    options: BatchOptions,
    base_timestamp: Timestamp,
    max_timestamp: Timestamp,
    count: i32,
    last_offset_delta: i32,
    /// Space for the header, and the uncompressed records.
    bytes: Vec<u8>,
}

impl BatchBuilder {
    /// An empty batch.
    pub fn new(options: BatchOptions) -> Self {
        Self {
            options,
            base_timestamp: -1,
            max_timestamp: -1,
            count: 0,
            last_offset_delta: -1,
            bytes: vec![0; HEADER_BYTES],
        }
    }

    /// Appends a record at the next offset. The first timestamp becomes the base timestamp.
    pub fn append(
        &mut self,
        timestamp_ms: Timestamp,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: &[RecordHeader<'_>],
    ) -> &mut Self {
        self.append_at(self.last_offset_delta + 1, timestamp_ms, key, value, headers)
    }

    /// Appends a record with an offset delta, which may leave a gap, as compaction does.
    ///
    /// # Panics
    /// If `offset_delta` is not greater than the previous one.
    pub fn append_at(
        &mut self,
        offset_delta: i32,
        timestamp_ms: Timestamp,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: &[RecordHeader<'_>],
    ) -> &mut Self {
        assert!(offset_delta > self.last_offset_delta, "offsets must increase");
        if self.count == 0 {
            self.base_timestamp = timestamp_ms;
        }
        let timestamp_delta = timestamp_ms.wrapping_sub(self.base_timestamp);
        write_record(&mut self.bytes, timestamp_delta, offset_delta, key, value, headers);
        self.max_timestamp = self.max_timestamp.max(timestamp_ms);
        self.count += 1;
        self.last_offset_delta = offset_delta;
        self
    }

    /// Number of records.
    pub fn len(&self) -> usize {
        self.count as usize
    }

    /// Whether there are no records yet.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Uncompressed size of the batch.
    pub fn size_bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Finishes the batch, with its checksum.
    ///
    /// # Panics
    /// If there are no records, or the batch is larger than 2 GiB.
    pub fn build(self) -> Bytes {
        Bytes::from(self.build_vec())
    }

    /// Finishes the batch for an append to the log. Needs no validation, as the broker created it. With sequence numbers it
    /// counts as the batch of a client, as in tests.
    ///
    /// # Panics
    /// Like [`BatchBuilder::build`].
    pub fn build_validated(self) -> ValidatedBatch {
        let has_sequence = self.options.base_sequence != NO_SEQUENCE;
        let client = BatchOrigin::Client(TransactionVersion::V1);
        self.build_with_origin(if has_sequence { client } else { BatchOrigin::Coordinator })
    }

    fn build_with_origin(self, origin: BatchOrigin) -> ValidatedBatch {
        ValidatedBatch::from_broker(&self.build(), origin)
    }

    /// The control batch of a transaction marker.
    pub fn marker(marker: TransactionMarker, now_ms: Timestamp) -> ValidatedBatch {
        let (key, value) = marker.record().to_key_value().expect("it is a transaction marker");
        let mut batch = Self::new(BatchOptions {
            producer_id: marker.producer.id,
            producer_epoch: marker.producer.epoch,
            transactional: true,
            control: true,
            ..BatchOptions::default()
        });
        batch.append(now_ms, Some(&key), Some(&value), &[]);
        batch.build_with_origin(BatchOrigin::Marker(marker))
    }

    /// The batch of a [clearing record](ControlRecord::ClearProducers) at this offset. It has no timestamp, since the present time
    /// among a mirror's older records would mislead searches by time, and retention.
    pub fn clearing_record(offset: Offset, leader_epoch: LeaderEpoch) -> Bytes {
        let (key, value) = ControlRecord::ClearProducers.to_key_value().expect("it has a key and a value");
        let mut batch = Self::new(BatchOptions {
            base_offset: offset,
            partition_leader_epoch: leader_epoch,
            control: true,
            ..BatchOptions::default()
        });
        batch.append(-1, Some(&key), Some(&value), &[]);
        batch.build()
    }

    fn build_vec(self) -> Vec<u8> {
        assert!(self.count > 0, "a batch needs at least one record");
        let mut batch = if self.options.compression == Compression::None {
            self.bytes
        } else {
            let mut batch = vec![0; HEADER_BYTES];
            compress_into(self.options.compression, &self.bytes[HEADER_BYTES..], &mut batch);
            batch
        };
        let mut header = BatchHeader {
            base_offset: self.options.base_offset,
            batch_length: i32::try_from(batch.len() - LENGTH_PREFIX_BYTES).expect("a batch is smaller than 2 GiB"),
            partition_leader_epoch: self.options.partition_leader_epoch,
            crc: 0,
            attributes: attributes_of(
                self.options.compression,
                self.options.timestamp_type,
                self.options.transactional,
                self.options.control,
            ),
            last_offset_delta: self.last_offset_delta,
            base_timestamp: self.base_timestamp,
            max_timestamp: self.max_timestamp,
            producer_id: self.options.producer_id,
            producer_epoch: self.options.producer_epoch,
            base_sequence: self.options.base_sequence,
            record_count: self.count,
        };
        batch[..HEADER_BYTES].copy_from_slice(&header.to_prefix());
        header.crc = checksum_of(&batch);
        batch[..HEADER_BYTES].copy_from_slice(&header.to_prefix());
        batch
    }
}
