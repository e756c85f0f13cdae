// SPDX-License-Identifier: Apache-2.0
//! Record batches of format 2 (`DefaultRecordBatch.java`), and the least work that checks them.

use anyhow::{Context, Result, ensure};
use crc_fast::CrcAlgorithm;
use lz4_flex::frame::{BlockSize, FrameEncoder, FrameInfo};
use odradek_harness::Random;
use std::io::Write;
use std::time::{SystemTime, UNIX_EPOCH};

const HEADER_BYTES: usize = 61;
const CHECKSUM_AT: usize = 17;
/// The checksum covers all bytes from here.
const ATTRIBUTES_AT: usize = 21;
const PRODUCER_AT: usize = 43;
/// Twice the records of the largest batch of a workload.
const MAX_RECORDS_BYTES: usize = 128 << 10;

/// The compression of a batch, with its number in the attributes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Codec {
    None = 0,
    Gzip = 1,
    Lz4 = 3,
    Zstd = 4,
}

/// An encoded batch without a producer id, so that it can be sent repeatedly.
#[derive(Clone, Debug)]
pub(crate) struct Batch {
    pub(crate) bytes: Vec<u8>,
    pub(crate) records: usize,
}

impl Batch {
    /// The records have no key. Their values are words and numbers, which can be compressed.
    pub(crate) fn new(records: usize, value_bytes: usize, codec: Codec) -> Result<Self> {
        Self::from_encoded(records, encode_records(records, value_bytes, false), codec)
    }

    /// An uncompressed batch whose records have distinct keys of four bytes, so that compaction keeps them all.
    pub(crate) fn with_keys(records: usize, value_bytes: usize) -> Result<Self> {
        Self::from_encoded(records, encode_records(records, value_bytes, true), Codec::None)
    }

    fn from_encoded(records: usize, encoded: Vec<u8>, codec: Codec) -> Result<Self> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis() as i64;
        let mut checked = (codec as i16).to_be_bytes().to_vec();
        // The last offset delta, and the first and the highest timestamp.
        checked.extend((records as i32 - 1).to_be_bytes());
        checked.extend(now.to_be_bytes().repeat(2));
        // Producer id, epoch and sequence are -1.
        checked.extend([0xff; 14]);
        checked.extend((records as i32).to_be_bytes());
        checked.extend(compress(encoded, codec)?);
        // Base offset, length, no leader epoch, and the format.
        let mut bytes = vec![0; 8];
        bytes.extend((checked.len() as i32 + 9).to_be_bytes());
        bytes.extend([0xff, 0xff, 0xff, 0xff, 2]);
        bytes.extend(checksum(&checked));
        bytes.extend(checked);
        Ok(Self { bytes, records })
    }
}

/// Makes an encoded batch transactional. [`set_producer`] must follow, which also renews the checksum.
pub(crate) fn set_transactional(batch: &mut [u8]) {
    batch[ATTRIBUTES_AT + 1] |= 0x10;
}

/// Makes an encoded batch idempotent, with the producer epoch 0.
pub(crate) fn set_producer(batch: &mut [u8], producer_id: i64, sequence: i32) {
    let fields = [&producer_id.to_be_bytes()[..], &[0, 0], &sequence.to_be_bytes()].concat();
    batch[PRODUCER_AT..][..fields.len()].copy_from_slice(&fields);
    let checksum = checksum(&batch[ATTRIBUTES_AT..]);
    batch[CHECKSUM_AT..ATTRIBUTES_AT].copy_from_slice(&checksum);
}

fn checksum(bytes: &[u8]) -> [u8; 4] {
    (crc_fast::checksum(CrcAlgorithm::Crc32Iscsi, bytes) as u32).to_be_bytes()
}

/// Fails if the checksum of an encoded batch is wrong.
pub(crate) fn verify_checksum(batch: &[u8]) -> Result<()> {
    let (header, checked) = batch.split_at_checked(ATTRIBUTES_AT).context("the batch is truncated")?;
    ensure!(header[CHECKSUM_AT..] == checksum(checked), "the batch has a wrong checksum");
    Ok(())
}

fn encode_records(count: usize, value_bytes: usize, has_keys: bool) -> Vec<u8> {
    const WORDS: [&str; 7] = ["order", "customer", "amount", "status", "12.50", "paid", "berlin"];
    let mut random = Random::new(1);
    let mut word = || format!("{}{} ", WORDS[random.between(0, WORDS.len() as u64) as usize], random.between(0, 1_000));
    let mut records = Vec::new();
    for offset_delta in 0..count {
        // Attributes and timestamp delta.
        let mut record = vec![0, 0];
        put_varint(&mut record, offset_delta);
        if has_keys {
            put_varint(&mut record, 4);
            record.extend((offset_delta as u32).to_be_bytes());
        } else {
            // The length of the key is -1.
            record.push(1);
        }
        put_varint(&mut record, value_bytes);
        record.extend(std::iter::repeat_with(&mut word).flat_map(String::into_bytes).take(value_bytes));
        // No headers.
        record.push(0);
        put_varint(&mut records, record.len());
        records.extend(record);
    }
    records
}

fn put_varint(output: &mut Vec<u8>, value: usize) {
    let mut zigzag = value << 1;
    while zigzag >= 0x80 {
        output.push(zigzag as u8 | 0x80);
        zigzag >>= 7;
    }
    output.push(zigzag as u8);
}

/// With the default levels and the block size of the Java producer.
fn compress(records: Vec<u8>, codec: Codec) -> Result<Vec<u8>> {
    Ok(match codec {
        Codec::None => records,
        Codec::Gzip => {
            let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
            encoder.write_all(&records)?;
            encoder.finish()?
        }
        Codec::Lz4 => {
            let mut encoder =
                FrameEncoder::with_frame_info(FrameInfo::new().block_size(BlockSize::Max64KB), Vec::new());
            encoder.write_all(&records)?;
            // Without this, a frame with one block would state the size of its content, which Java's frames never do.
            encoder.flush()?;
            encoder.finish()?
        }
        // As a stream, so the frame does not state the size of its content.
        Codec::Zstd => zstd::encode_all(records.as_slice(), zstd::DEFAULT_COMPRESSION_LEVEL)?,
    })
}

/// Decompresses the batches of [`Batch::new`] without allocation, with the libraries that Odradek uses.
pub(crate) struct Decompressor {
    gzip: flate2::Decompress,
    zstd: zstd::bulk::Decompressor<'static>,
    output: Vec<u8>,
}

impl Decompressor {
    pub(crate) fn new() -> Result<Self> {
        let (gzip, zstd) = (flate2::Decompress::new(false), zstd::bulk::Decompressor::new()?);
        Ok(Self { gzip, zstd, output: vec![0; MAX_RECORDS_BYTES] })
    }

    /// The encoded records of a batch.
    pub(crate) fn decompress<'a>(&'a mut self, batch: &'a [u8], codec: Codec) -> Result<&'a [u8]> {
        let input = batch.get(HEADER_BYTES..).context("the batch is truncated")?;
        let length = match codec {
            Codec::None => return Ok(input),
            Codec::Gzip => self.decompress_gzip(input).context("invalid gzip")?,
            Codec::Lz4 => self.decompress_lz4(input).context("invalid lz4")?,
            Codec::Zstd => self.zstd.decompress_to_buffer(input, self.output.as_mut_slice())?,
        };
        Ok(&self.output[..length])
    }

    /// RFC 1952: a header of 10 bytes, the data, its checksum and its length.
    fn decompress_gzip(&mut self, input: &[u8]) -> Option<usize> {
        let (data, trailer) = input.get(10..)?.split_last_chunk::<8>()?;
        self.gzip.reset(false);
        self.gzip.decompress(data, &mut self.output, flate2::FlushDecompress::Finish).ok()?;
        let (length, mut checksum) = (self.gzip.total_out() as usize, flate2::Crc::new());
        checksum.update(&self.output[..length]);
        trailer.starts_with(&checksum.sum().to_le_bytes()).then_some(length)
    }

    /// The LZ4 frame format: a header of 7 bytes, then blocks with their sizes.
    fn decompress_lz4(&mut self, input: &[u8]) -> Option<usize> {
        const UNCOMPRESSED: u32 = 1 << 31;
        let (mut rest, mut length) = (input.get(7..)?, 0);
        loop {
            let size = u32::from_le_bytes(rest.split_off(..4)?.try_into().ok()?);
            let (block, mut output) = (rest.split_off(..(size & !UNCOMPRESSED) as usize)?, &mut self.output[length..]);
            length += match size {
                0 => return Some(length),
                UNCOMPRESSED.. => output.write(block).ok()?,
                _ => lz4_flex::block::decompress_into(block, output).ok()?,
            };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reused_decompressor_returns_all_records() {
        let mut decompressor = Decompressor::new().unwrap();
        for codec in [Codec::None, Codec::Gzip, Codec::Lz4, Codec::Zstd] {
            for records in [600, 1] {
                let batch = Batch::new(records, 100, codec).unwrap();
                assert_eq!(decompressor.decompress(&batch.bytes, codec).unwrap(), encode_records(records, 100, false));
            }
        }
    }
}
