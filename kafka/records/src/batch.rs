// SPDX-License-Identifier: Apache-2.0
//! Iterates over the batches in a byte slice, and over the records of a batch.

use std::borrow::Cow;

use crate::codec::{Compression, MAX_DECOMPRESSED_BYTES, decompress};
use crate::header::{BatchError, BatchHeader, HEADER_BYTES, checksum_of};
use crate::record::{MalformedRecord, Record};

/// A complete batch.
#[derive(Clone, Copy, Debug)]
pub struct Batch<'a> {
    /// The parsed header.
    pub header: BatchHeader,
    /// The whole batch, `header.size_bytes()` bytes.
    pub bytes: &'a [u8],
}

impl<'a> Batch<'a> {
    /// Parses the batch at the start of `bytes`. More bytes may follow.
    ///
    /// # Errors
    /// Returns [`BatchError::Incomplete`] if `bytes` ends before the batch does. Also fails if [`BatchHeader::parse`]
    /// rejects the header.
    pub fn parse(bytes: &'a [u8]) -> Result<Self, BatchError> {
        let header = BatchHeader::parse(bytes)?;
        let needed = header.size_bytes();
        match bytes.get(..needed) {
            Some(bytes) => Ok(Self { header, bytes }),
            None => Err(BatchError::Incomplete { needed, available: bytes.len() }),
        }
    }

    /// Verifies the checksum.
    ///
    /// # Errors
    /// Returns [`BatchError::Checksum`] if the computed checksum differs from the one in the header.
    pub fn verify(&self) -> Result<(), BatchError> {
        let computed = checksum_of(self.bytes);
        if computed == self.header.crc {
            Ok(())
        } else {
            Err(BatchError::Checksum { stored: self.header.crc, computed })
        }
    }

    /// The records, decompressed to at most [`MAX_DECOMPRESSED_BYTES`]. Does not verify the checksum.
    ///
    /// # Errors
    /// Fails if the codec is unknown, or if the compressed data is corrupt or expands beyond the limit.
    pub fn records(&self) -> Result<Records<'a>, BatchError> {
        self.records_within(MAX_DECOMPRESSED_BYTES)
    }

    /// Like [`Self::records`], but gives up after decompressing `limit` bytes if that is less.
    ///
    /// # Errors
    /// Fails if the codec is unknown, or if the compressed data is corrupt or expands beyond the limit.
    pub fn records_within(&self, limit: usize) -> Result<Records<'a>, BatchError> {
        let payload = &self.bytes[HEADER_BYTES..];
        let bytes = match self.header.compression()? {
            Compression::None => Cow::Borrowed(payload),
            // Compaction can leave a batch without records; its codec bits do not matter then.
            _ if self.header.record_count == 0 => Cow::Borrowed(&[][..]),
            codec => Cow::Owned(decompress(codec, payload, limit.min(MAX_DECOMPRESSED_BYTES))?),
        };
        Ok(Records { count: self.header.record_count as u32, bytes })
    }
}

/// Iterates over concatenated batches. Stops after an error; [`Batches::position`] is then the start of the
/// invalid batch.
#[derive(Clone, Debug)]
pub struct Batches<'a> {
    bytes: &'a [u8],
    position: usize,
    failed: bool,
}

impl<'a> Batches<'a> {
    /// Iterates from the start of `bytes`.
    pub fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, position: 0, failed: false }
    }

    /// Position of the next batch.
    pub fn position(&self) -> usize {
        self.position
    }
}

impl<'a> Iterator for Batches<'a> {
    type Item = Result<Batch<'a>, BatchError>;

    fn next(&mut self) -> Option<Self::Item> {
        let rest = &self.bytes[self.position..];
        if rest.is_empty() || self.failed {
            return None;
        }
        let batch = Batch::parse(rest);
        match &batch {
            Ok(batch) => self.position += batch.bytes.len(),
            Err(_) => self.failed = true,
        }
        Some(batch)
    }
}

/// The decompressed records of a batch.
#[derive(Clone, Debug)]
pub struct Records<'a> {
    count: u32,
    bytes: Cow<'a, [u8]>,
}

impl Records<'_> {
    /// Number of records according to the header.
    pub fn len(&self) -> usize {
        self.count as usize
    }

    /// Whether the header declares no records.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Uncompressed size of the records.
    pub fn size_bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Detaches the records from their batch, and frees spare capacity. Copies them only if they were not compressed.
    #[must_use]
    pub fn into_owned(self) -> Records<'static> {
        let mut bytes = self.bytes.into_owned();
        bytes.shrink_to_fit();
        Records { count: self.count, bytes: Cow::Owned(bytes) }
    }

    /// The uncompressed records.
    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Iterates over the records. Stops after the first malformed one.
    ///
    /// # Errors
    /// Yields an error if a record is malformed or missing, or if bytes follow the last record.
    pub fn iter(&self) -> impl Iterator<Item = Result<Record<'_>, MalformedRecord>> {
        let mut rest: &[u8] = &self.bytes;
        let mut left = self.count;
        let mut done = false;
        std::iter::from_fn(move || {
            if done {
                return None;
            }
            if left == 0 {
                done = true;
                return if rest.is_empty() { None } else { Some(Err(MalformedRecord::Count)) };
            }
            left -= 1;
            match Record::parse(rest) {
                Ok((record, after)) => {
                    rest = after;
                    Some(Ok(record))
                }
                Err(error) => {
                    done = true;
                    Some(Err(error))
                }
            }
        })
    }
}
