// SPDX-License-Identifier: Apache-2.0
//! The encoding of a batch: the records of one append to the metadata log.
//!
//! ```text
//!  0 magic "ODM1"        4 bytes
//!  4 length of the body  u32, big endian as all numbers
//!  8 CRC32C              u32, of the length and the body
//! 12 body: epoch i64, first offset i64, durable end i64, number of records u32, then the records
//! ```
//! The durable end is the offset below which all records were fsynced when the batch was written. At most one write
//! is not yet fsynced, so the durable end is the first offset of the write: the batch's own first offset, or that of
//! the first batch if several replicated batches were written together. If a valid batch has a durable end above a
//! damaged batch, the damaged one had been fsynced, so the damage is corruption and not a torn write.

use odradek_model::{ControllerEpoch, Offset};

use crate::Record;
use crate::records::RecordError;

/// Maximum size of a batch. A request that creates 10,000 partitions needs about 1 MB; the rest is room for long
/// names and settings. The limit also bounds the bytes that recovery examines after a damaged length.
pub const MAX_BATCH_BYTES: usize = 16 << 20;

const MAGIC: [u8; 4] = *b"ODM1";
const HEADER: usize = 12;
const FIXED_BODY: usize = 28;
/// Maximum size of a batch with its header.
pub(super) const MAX_WRITE_BYTES: usize = MAX_BATCH_BYTES + HEADER;

/// A batch with a valid checksum.
#[derive(Debug)]
pub(super) struct Batch<'a> {
    pub(super) epoch: ControllerEpoch,
    pub(super) base_offset: Offset,
    pub(super) durable_end: Offset,
    pub(super) count: u32,
    records: &'a [u8],
}

/// Encodes a batch.
pub(super) fn encode(epoch: ControllerEpoch, base_offset: Offset, records: &[Record]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(HEADER + FIXED_BODY + 64 * records.len());
    bytes.extend_from_slice(&MAGIC);
    bytes.extend_from_slice(&[0; 8]);
    bytes.extend_from_slice(&epoch.to_be_bytes());
    bytes.extend_from_slice(&base_offset.to_be_bytes());
    bytes.extend_from_slice(&base_offset.to_be_bytes());
    bytes.extend_from_slice(&(records.len() as u32).to_be_bytes());
    for record in records {
        record.encode(&mut bytes);
    }
    let body_len = (bytes.len() - HEADER) as u32;
    bytes[4..8].copy_from_slice(&body_len.to_be_bytes());
    let crc = checksum(&bytes[4..8], &bytes[HEADER..]);
    bytes[8..12].copy_from_slice(&crc.to_be_bytes());
    bytes
}

/// Copies a valid batch with another durable end.
pub(super) fn with_durable_end(batch: &[u8], durable_end: Offset) -> Vec<u8> {
    let mut bytes = batch.to_vec();
    bytes[HEADER + 16..HEADER + 24].copy_from_slice(&durable_end.to_be_bytes());
    let crc = checksum(&bytes[4..8], &bytes[HEADER..]);
    bytes[8..12].copy_from_slice(&crc.to_be_bytes());
    bytes
}

pub(super) fn checksum(length: &[u8], body: &[u8]) -> u32 {
    let mut digest = crc_fast::Digest::new(crc_fast::CrcAlgorithm::Crc32Iscsi);
    digest.update(length);
    digest.update(body);
    digest.finalize() as u32
}

impl<'a> Batch<'a> {
    /// Parses the batch at the front of `bytes`, or returns the reason why there is none.
    pub(super) fn parse(bytes: &'a [u8]) -> Result<Self, &'static str> {
        if bytes.len() < HEADER + FIXED_BODY {
            return Err("the header is incomplete");
        }
        if bytes[..4] != MAGIC {
            return Err("the magic number is wrong");
        }
        let body_len = u32::from_be_bytes(take(bytes, 4)) as usize;
        if !(FIXED_BODY..=MAX_BATCH_BYTES).contains(&body_len) {
            return Err("the length is invalid");
        }
        let Some(body) = bytes[HEADER..].get(..body_len) else {
            return Err("the batch is incomplete");
        };
        if checksum(&bytes[4..8], body) != u32::from_be_bytes(take(bytes, 8)) {
            return Err("the checksum is wrong");
        }
        Ok(Self {
            epoch: i64::from_be_bytes(take(body, 0)),
            base_offset: i64::from_be_bytes(take(body, 8)),
            durable_end: i64::from_be_bytes(take(body, 16)),
            count: u32::from_be_bytes(take(body, 24)),
            records: &body[FIXED_BODY..],
        })
    }

    /// Size of the whole batch in bytes.
    pub(super) fn len(&self) -> usize {
        HEADER + FIXED_BODY + self.records.len()
    }

    /// The offset after the last record.
    pub(super) fn end_offset(&self) -> Offset {
        self.base_offset + i64::from(self.count)
    }

    /// Decodes the records. An error ends the iteration.
    pub(super) fn records(&self) -> impl Iterator<Item = Result<Record, RecordError>> {
        let mut rest = self.records;
        let mut left = self.count;
        std::iter::from_fn(move || {
            if left == 0 {
                let trailing = !std::mem::take(&mut rest).is_empty();
                return trailing.then(|| Err(RecordError::Malformed("bytes after the last record".to_owned())));
            }
            left -= 1;
            let record = Record::decode(&mut rest);
            if record.is_err() {
                left = 0;
                rest = &[];
            }
            Some(record)
        })
    }
}

/// Whether a valid batch after the damage at byte 0 proves that the batch at offset `damaged` had been fsynced.
pub(super) fn proves_durable(bytes: &[u8], damaged: Offset) -> bool {
    (damaged_len(bytes)..bytes.len().saturating_sub(HEADER)).any(|at| {
        bytes[at..at + 4] == MAGIC && Batch::parse(&bytes[at..]).is_ok_and(|batch| batch.durable_end > damaged)
    })
}

/// How many bytes belong to the damaged batch at the front of `bytes`, at least. Clients choose the content of some records,
/// so a batch within these bytes proves nothing. The length field and the framing of the records both say where the batch
/// ends. The earlier end counts, since one of them may be the damage.
fn damaged_len(bytes: &[u8]) -> usize {
    let Some(mut records) = bytes.get(HEADER + FIXED_BODY..).filter(|_| bytes[..4] == MAGIC) else { return 1 };
    let claimed = HEADER + u32::from_be_bytes(take(bytes, 4)) as usize;
    if claimed > MAX_WRITE_BYTES {
        return 1;
    }
    let count = u32::from_be_bytes(take(bytes, HEADER + 24));
    let has_all_records = (0..count).all(|_| Record::decode(&mut records).is_ok());
    if has_all_records { claimed.min(bytes.len() - records.len()) } else { claimed }
}

fn take<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    bytes[at..at + N].try_into().expect("the caller checked the length")
}
