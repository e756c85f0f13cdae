// SPDX-License-Identifier: Apache-2.0
//! LZ4 frames, with the restrictions of Kafka's `Lz4BlockInputStream`: blocks must be independent; block checksums
//! are verified if present; content size and content checksum are ignored. Unlike Kafka's reader, this one rejects bytes
//! after the frame, so that the records confirm the length of their batch (docs/protocol/log.md, "Batches inside a value").

use std::io::Write;

use lz4_flex::block::DecompressError::OutputTooSmall;
use lz4_flex::frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo};
use twox_hash::XxHash32;

use super::{DecompressError, OutputBuffer};

const MAGIC: u32 = 0x184d_2204;
const BLOCK_STORED: u32 = 0x8000_0000;

const FLAG_VERSION: u8 = 0xc0;
const FLAG_VERSION_1: u8 = 0x40;
const FLAG_INDEPENDENT: u8 = 0x20;
const FLAG_BLOCK_CHECKSUM: u8 = 0x10;
const FLAG_CONTENT_SIZE: u8 = 0x08;
const FLAG_CONTENT_CHECKSUM: u8 = 0x04;
const FLAG_RESERVED: u8 = 0x02;
const FLAG_DICTIONARY: u8 = 0x01;

/// Maximum compression ratio: each further byte of a match length adds 255 bytes.
const MAX_RATIO: usize = 255;
/// The space for the first attempt to decompress a block. The buffer keeps this much between batches.
const FIRST_ATTEMPT_BYTES: usize = OutputBuffer::MAX_RETAINED_BYTES / 8;

pub(super) struct Lz4<'i> {
    input: &'i [u8],
    block_checksums: bool,
    /// Size of the content checksum after the end mark; 0 if there is none.
    trailer_bytes: usize,
    block_bytes_max: usize,
    ended: bool,
}

fn corrupt(cause: &'static str) -> DecompressError {
    DecompressError::Corrupt { codec: "lz4", cause }
}

fn take<'i>(input: &mut &'i [u8], count: usize) -> Result<&'i [u8], DecompressError> {
    let (taken, rest) = input.split_at_checked(count).ok_or_else(|| corrupt("truncated data"))?;
    *input = rest;
    Ok(taken)
}

fn take_u32(input: &mut &[u8]) -> Result<u32, DecompressError> {
    let bytes = take(input, 4)?;
    Ok(u32::from_le_bytes([bytes[0], bytes[1], bytes[2], bytes[3]]))
}

impl<'i> Lz4<'i> {
    pub(super) fn new(mut input: &'i [u8], verifies_header: bool) -> Result<Self, DecompressError> {
        if take_u32(&mut input)? != MAGIC {
            return Err(corrupt("missing frame header"));
        }
        let start = input;
        let descriptor = take(&mut input, 2)?;
        let (flags, block_descriptor) = (descriptor[0], descriptor[1]);
        if flags & FLAG_VERSION != FLAG_VERSION_1 || flags & (FLAG_RESERVED | FLAG_DICTIONARY) != 0 {
            return Err(corrupt("unsupported frame flags"));
        }
        if flags & FLAG_INDEPENDENT == 0 {
            return Err(corrupt("linked blocks are not supported"));
        }
        let block_bytes_max = match block_descriptor {
            0x40 => 64 * 1024,
            0x50 => 256 * 1024,
            0x60 => 1024 * 1024,
            0x70 => 4 * 1024 * 1024,
            _ => return Err(corrupt("unknown block size")),
        };
        if flags & FLAG_CONTENT_SIZE != 0 {
            take(&mut input, 8)?;
        }
        let hashed = &start[..start.len() - input.len()];
        let checksum = take(&mut input, 1)?[0];
        if verifies_header && checksum != (XxHash32::oneshot(0, hashed) >> 8) as u8 {
            return Err(corrupt("wrong frame header checksum"));
        }
        let trailer_bytes = if flags & FLAG_CONTENT_CHECKSUM == 0 { 0 } else { size_of::<u32>() };
        Ok(Self {
            input,
            block_checksums: flags & FLAG_BLOCK_CHECKSUM != 0,
            trailer_bytes,
            block_bytes_max,
            ended: false,
        })
    }

    pub(super) fn fill(&mut self, buffer: &mut OutputBuffer) -> Result<bool, DecompressError> {
        while !self.ended {
            let head = take_u32(&mut self.input)?;
            if head == 0 {
                if self.input.len() != self.trailer_bytes {
                    return Err(corrupt("the data does not end with the frame"));
                }
                self.ended = true;
                break;
            }
            let length = (head & !BLOCK_STORED) as usize;
            if length > self.block_bytes_max {
                return Err(corrupt("block is larger than the declared maximum"));
            }
            let block = take(&mut self.input, length)?;
            if self.block_checksums && take_u32(&mut self.input)? != XxHash32::oneshot(0, block) {
                return Err(corrupt("wrong block checksum"));
            }
            let written = if head & BLOCK_STORED == 0 {
                decompress_block(block, self.block_bytes_max.min(length.saturating_mul(MAX_RATIO)), buffer)?
            } else {
                buffer.spare(length)[..length].copy_from_slice(block);
                length
            };
            buffer.advance(written);
            if written > 0 {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Writes a block of at most `size_max` bytes to the spare space, and returns its size.
///
/// A block does not declare its size, and allocating the maximum of 4 MiB takes a hundred times as long as decompressing a small
/// block. So the space grows only if the block needs it.
fn decompress_block(block: &[u8], size_max: usize, buffer: &mut OutputBuffer) -> Result<usize, DecompressError> {
    let mut size = size_max.min(FIRST_ATTEMPT_BYTES);
    loop {
        match lz4_flex::block::decompress_into(block, &mut buffer.spare(size)[..size]) {
            Err(OutputTooSmall { .. }) if size < size_max => size = size_max.min(size * 4),
            result => return result.map_err(|_| corrupt("invalid block")),
        }
    }
}

/// An encoder of one frame, with blocks as Java's clients write them.
pub(super) fn encoder<W: Write>(out: W) -> FrameEncoder<W> {
    let info = FrameInfo::new().block_mode(BlockMode::Independent).block_size(BlockSize::Max64KB);
    FrameEncoder::with_frame_info(info, out)
}

pub(super) fn compress_into(input: &[u8], out: &mut Vec<u8>) {
    let mut encoder = encoder(out);
    encoder.write_all(input).expect("writing to memory does not fail");
    encoder.finish().expect("writing to memory does not fail");
}
