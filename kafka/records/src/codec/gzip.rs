// SPDX-License-Identifier: Apache-2.0
//! The gzip codec. The input consists of one or more gzip members. Unlike Java's reader, this one rejects trailing bytes,
//! so that the records confirm the length of their batch (docs/protocol/log.md, "Batches inside a value").
//!
//! The module parses the header and the trailer of each member itself (RFC 1952), because flate2 in its gzip mode
//! allocates and clears a new context at each reset.

use std::io::Write as _;

use flate2::{Crc, Decompress, FlushDecompress, Status};

use super::{DecompressError, OutputBuffer};

/// Output buffer size per step. 64 KiB fit into the L2 cache; Kafka's reader uses 16 KiB.
const STEP_BYTES: usize = 64 * 1024;
const MEMBER_MAGIC: [u8; 2] = [0x1f, 0x8b];
const METHOD_DEFLATE: u8 = 8;

const FLAG_HEADER_CHECKSUM: u8 = 0x02;
const FLAG_EXTRA: u8 = 0x04;
const FLAG_NAME: u8 = 0x08;
const FLAG_COMMENT: u8 = 0x10;
const FLAG_RESERVED: u8 = 0xe0;

const TRUNCATED: DecompressError = corrupt("truncated data");

pub(super) struct Gzip<'s, 'i> {
    context: &'s mut Decompress,
    input: &'i [u8],
    /// Checksum of the current member's output.
    checksum: Crc,
    ended: bool,
}

const fn corrupt(cause: &'static str) -> DecompressError {
    DecompressError::Corrupt { codec: "gzip", cause }
}

impl<'s, 'i> Gzip<'s, 'i> {
    pub(super) fn new(context: &'s mut Option<Decompress>, input: &'i [u8]) -> Result<Self, DecompressError> {
        let context = context.get_or_insert_with(|| Decompress::new(false));
        let mut gzip = Self { context, input, checksum: Crc::new(), ended: false };
        gzip.start_member()?;
        Ok(gzip)
    }

    pub(super) fn fill(&mut self, buffer: &mut OutputBuffer) -> Result<bool, DecompressError> {
        while !self.ended {
            let spare = &mut buffer.spare(STEP_BYTES)[..STEP_BYTES];
            let (read_before, written_before) = (self.context.total_in(), self.context.total_out());
            let status = self
                .context
                .decompress(self.input, spare, FlushDecompress::None)
                .map_err(|_| corrupt("invalid data"))?;
            let read = (self.context.total_in() - read_before) as usize;
            let written = (self.context.total_out() - written_before) as usize;
            self.input = &self.input[read..];
            self.checksum.update(&spare[..written]);
            match status {
                Status::StreamEnd => self.finish_member()?,
                Status::Ok | Status::BufError if read == 0 && written == 0 => return Err(TRUNCATED),
                Status::Ok | Status::BufError => {}
            }
            buffer.advance(written);
            if written > 0 {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn start_member(&mut self) -> Result<(), DecompressError> {
        let member = self.input;
        let [magic @ .., method, flags] = self.take::<4>()?;
        if magic != MEMBER_MAGIC || method != METHOD_DEFLATE || flags & FLAG_RESERVED != 0 {
            return Err(corrupt("invalid header"));
        }
        let _time_level_and_system = self.take::<6>()?;
        if flags & FLAG_EXTRA != 0 {
            let length = usize::from(u16::from_le_bytes(self.take()?));
            self.input = self.input.get(length..).ok_or(TRUNCATED)?;
        }
        for text in [FLAG_NAME, FLAG_COMMENT] {
            if flags & text != 0 {
                while self.take()? != [0] {}
            }
        }
        if flags & FLAG_HEADER_CHECKSUM != 0 {
            let mut checksum = Crc::new();
            checksum.update(&member[..member.len() - self.input.len()]);
            if u16::from_le_bytes(self.take()?) != checksum.sum() as u16 {
                return Err(corrupt("wrong header checksum"));
            }
        }
        // `false` selects deflate without a zlib header.
        self.context.reset(false);
        self.checksum.reset();
        Ok(())
    }

    /// Verifies the trailer, and starts the next member if there is one.
    fn finish_member(&mut self) -> Result<(), DecompressError> {
        let (checksum, size) = (u32::from_le_bytes(self.take()?), u32::from_le_bytes(self.take()?));
        if checksum != self.checksum.sum() || size != self.context.total_out() as u32 {
            return Err(corrupt("wrong checksum or size"));
        }
        self.ended = self.input.is_empty();
        if self.ended { Ok(()) } else { self.start_member() }
    }

    fn take<const N: usize>(&mut self) -> Result<[u8; N], DecompressError> {
        let (taken, rest) = self.input.split_first_chunk().ok_or(TRUNCATED)?;
        self.input = rest;
        Ok(*taken)
    }
}

pub(super) fn compress_into(input: &[u8], out: &mut Vec<u8>) {
    let mut encoder = flate2::write::GzEncoder::new(out, flate2::Compression::default());
    encoder.write_all(input).and_then(|()| encoder.finish()).expect("writing to memory does not fail");
}
