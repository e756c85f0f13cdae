// SPDX-License-Identifier: Apache-2.0
//! Snappy in Xerial framing, as written by Kafka's Java client: a header, then blocks with length prefixes. Like
//! Java's reader, accepts repeated headers, and treats input without a header as one raw block. Unlike that reader, it
//! rejects blocks without content, so that the records confirm the length of their batch (docs/protocol/log.md, "Batches
//! inside a value").

use std::io::{self, Write};

use snap::raw::{Decoder, decompress_len};

use super::{DecompressError, OutputBuffer};

const MAGIC: [u8; 8] = [0x82, b'S', b'N', b'A', b'P', b'P', b'Y', 0];
/// Magic, version, and minimum compatible version.
const HEADER_BYTES: usize = 16;
/// First four bytes of the magic: another header instead of a block length.
const MAGIC_HEAD: u32 = 0x8253_4e41;
/// Block size of Xerial's writer.
const BLOCK_BYTES: usize = 32 * 1024;
/// Maximum compression ratio: a copy writes at most 64 bytes for 3, or 11 for 2.
const MAX_RATIO: usize = 22;

pub(super) struct Snappy<'s, 'i> {
    decoder: &'s mut Decoder,
    input: &'i [u8],
    framed: bool,
}

impl<'s, 'i> Snappy<'s, 'i> {
    pub(super) fn new(decoder: &'s mut Decoder, input: &'i [u8]) -> Self {
        match input.split_at_checked(HEADER_BYTES) {
            Some((header, blocks)) if header.starts_with(&MAGIC) => Self { decoder, input: blocks, framed: true },
            _ => Self { decoder, input, framed: false },
        }
    }

    /// Returns `Err(None)` if the next block is larger than `remaining`.
    pub(super) fn fill(
        &mut self,
        buffer: &mut OutputBuffer,
        remaining: usize,
    ) -> Result<bool, Option<DecompressError>> {
        let corrupt = |cause| Some(DecompressError::Corrupt { codec: "snappy", cause });
        loop {
            let block = if self.framed {
                let Some((head, rest)) = self.input.split_first_chunk::<4>() else {
                    return if self.input.is_empty() { Ok(false) } else { Err(corrupt("truncated data")) };
                };
                let length = u32::from_be_bytes(*head);
                if length == MAGIC_HEAD {
                    self.input = rest.get(HEADER_BYTES - 4..).ok_or_else(|| corrupt("truncated data"))?;
                    continue;
                }
                let (block, rest) = rest.split_at_checked(length as usize).ok_or_else(|| corrupt("truncated data"))?;
                self.input = rest;
                block
            } else {
                std::mem::take(&mut self.input)
            };
            if block.is_empty() && !self.framed {
                return Ok(false);
            }
            let size = decompress_len(block).map_err(|_| corrupt("invalid data"))?;
            if size > block.len().saturating_mul(MAX_RATIO) {
                return Err(corrupt("the declared size of a block is too large"));
            }
            if size > remaining {
                return Err(None);
            }
            let spare = buffer.spare(size);
            let written = self.decoder.decompress(block, spare).map_err(|_| corrupt("invalid data"))?;
            buffer.advance(written);
            return if written == 0 && self.framed { Err(corrupt("empty block")) } else { Ok(written > 0) };
        }
    }
}

/// Writes blocks in Xerial framing.
pub(crate) struct Encoder<W> {
    compressor: snap::raw::Encoder,
    /// The next block, below [`BLOCK_BYTES`].
    block: Vec<u8>,
    out: W,
}

impl<W: Write> Encoder<W> {
    pub(super) fn new(mut out: W) -> io::Result<Self> {
        out.write_all(&MAGIC)?;
        out.write_all(&1u32.to_be_bytes())?;
        out.write_all(&1u32.to_be_bytes())?;
        Ok(Self { compressor: snap::raw::Encoder::new(), block: Vec::new(), out })
    }

    pub(super) fn write(&mut self, mut input: &[u8]) -> io::Result<()> {
        while !input.is_empty() {
            let (taken, rest) = input.split_at(input.len().min(BLOCK_BYTES - self.block.len()));
            self.block.extend_from_slice(taken);
            input = rest;
            if self.block.len() == BLOCK_BYTES {
                self.write_block()?;
            }
        }
        Ok(())
    }

    pub(super) fn finish(mut self) -> io::Result<W> {
        if !self.block.is_empty() {
            self.write_block()?;
        }
        Ok(self.out)
    }

    fn write_block(&mut self) -> io::Result<()> {
        let compressed = self.compressor.compress_vec(&self.block).expect("a block of 32 KiB can always be compressed");
        self.block.clear();
        self.out.write_all(&(compressed.len() as u32).to_be_bytes())?;
        self.out.write_all(&compressed)
    }
}

pub(super) fn compress_into(input: &[u8], out: &mut Vec<u8>) {
    let encoded = Encoder::new(out).and_then(|mut encoder| {
        encoder.write(input)?;
        encoder.finish()
    });
    encoded.expect("writing to memory does not fail");
}
