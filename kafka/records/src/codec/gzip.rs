// SPDX-License-Identifier: Apache-2.0
//! Gzip: one or more members. Like Java's reader, ignores trailing bytes that do not start another member.

use std::io::Write as _;

use flate2::{Decompress, FlushDecompress, Status};

use super::{DecompressError, OutputBuffer};

/// Output buffer size per step. 64 KiB fit into the L2 cache; Kafka's reader uses 16 KiB.
const STEP_BYTES: usize = 64 * 1024;
const MEMBER_MAGIC: [u8; 2] = [0x1f, 0x8b];
/// Maximum window size of deflate.
const WINDOW_BITS: u8 = 15;

pub(super) struct Gzip<'s, 'i> {
    context: &'s mut Decompress,
    input: &'i [u8],
    ended: bool,
}

impl<'s, 'i> Gzip<'s, 'i> {
    pub(super) fn new(context: &'s mut Option<Decompress>, input: &'i [u8]) -> Self {
        let context = context.get_or_insert_with(|| Decompress::new_gzip(WINDOW_BITS));
        // `true` keeps the gzip header mode of `new_gzip`.
        context.reset(true);
        Self { context, input, ended: false }
    }

    pub(super) fn fill(&mut self, buffer: &mut OutputBuffer) -> Result<bool, DecompressError> {
        let corrupt = |cause| DecompressError::Corrupt { codec: "gzip", cause };
        while !self.ended {
            let spare = buffer.spare(STEP_BYTES);
            let (read_before, written_before) = (self.context.total_in(), self.context.total_out());
            let status = self
                .context
                .decompress(self.input, &mut spare[..STEP_BYTES], FlushDecompress::None)
                .map_err(|_| corrupt("invalid data"))?;
            let read = (self.context.total_in() - read_before) as usize;
            let written = (self.context.total_out() - written_before) as usize;
            self.input = &self.input[read..];
            buffer.advance(written);
            match status {
                Status::StreamEnd if self.input.starts_with(&MEMBER_MAGIC) => self.context.reset(true),
                Status::StreamEnd => self.ended = true,
                Status::Ok | Status::BufError if read == 0 && written == 0 => return Err(corrupt("truncated data")),
                Status::Ok | Status::BufError => {}
            }
            if written > 0 {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

pub(super) fn compress_into(input: &[u8], out: &mut Vec<u8>) {
    let mut encoder = flate2::write::GzEncoder::new(out, flate2::Compression::default());
    encoder.write_all(input).and_then(|()| encoder.finish()).expect("writing to memory does not fail");
}
