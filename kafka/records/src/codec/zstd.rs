// SPDX-License-Identifier: Apache-2.0
//! Zstandard: one or more frames, decompressed with a reused context.

use std::cell::RefCell;
use std::io::{self, Write};

use zstd::stream::write::Encoder;
use zstd::zstd_safe::{CCtx, DCtx, InBuffer, OutBuffer, ResetDirective};

use super::{DecompressError, OutputBuffer};

/// Output buffer size per step: half a zstd block.
const STEP_BYTES: usize = 64 * 1024;
/// Largest context that is reused. A context grows to the window size of its frame: 2 MiB at the default level,
/// 128 MiB at the highest. Untouched pages of a large window use no memory.
pub(super) const MAX_RETAINED_BYTES: usize = 4 * 1024 * 1024;

pub(super) struct Zstd<'s, 'i> {
    context: &'s mut DCtx<'static>,
    input: &'i [u8],
    /// Whether the previous frame is complete and no other has started.
    between_frames: bool,
}

fn corrupt(cause: &'static str) -> DecompressError {
    DecompressError::Corrupt { codec: "zstd", cause }
}

impl<'s, 'i> Zstd<'s, 'i> {
    pub(super) fn new(context: &'s mut Option<DCtx<'static>>, input: &'i [u8]) -> Result<Self, DecompressError> {
        let context = context.get_or_insert_with(DCtx::create);
        context.reset(ResetDirective::SessionOnly).map_err(|_| corrupt("cannot reset the context"))?;
        Ok(Self { context, input, between_frames: true })
    }

    pub(super) fn fill(&mut self, buffer: &mut OutputBuffer) -> Result<bool, DecompressError> {
        loop {
            if self.input.is_empty() && self.between_frames {
                return Ok(false);
            }
            let spare = &mut buffer.spare(STEP_BYTES)[..STEP_BYTES];
            let mut output = OutBuffer::around(spare);
            let mut input = InBuffer::around(self.input);
            let left = self.context.decompress_stream(&mut output, &mut input).map_err(|_| corrupt("invalid data"))?;
            let (read, written) = (input.pos(), output.pos());
            self.input = &self.input[read..];
            self.between_frames = left == 0;
            buffer.advance(written);
            if written > 0 {
                return Ok(true);
            }
            if read == 0 && !self.between_frames {
                return Err(corrupt("truncated data"));
            }
        }
    }
}

/// Window of [`encoder`]: 2 MiB, that of the default level. It limits the memory of the highest level to some 50 MiB.
const WINDOW_LOG: u32 = 21;

/// An encoder of one frame with `size` bytes.
pub(super) fn encoder<W: Write>(level: i32, size: u64, out: W) -> io::Result<Encoder<'static, W>> {
    let mut encoder = Encoder::new(out, level)?;
    encoder.window_log(WINDOW_LOG)?;
    encoder.set_pledged_src_size(Some(size))?;
    Ok(encoder)
}

thread_local! {
    static COMPRESSOR: RefCell<CCtx<'static>> = RefCell::new(CCtx::create());
}

pub(super) fn compress_into(input: &[u8], out: &mut Vec<u8>) {
    let start = out.len();
    out.resize(start + zstd::zstd_safe::compress_bound(input.len()), 0);
    let written = COMPRESSOR
        .with_borrow_mut(|context| context.compress(&mut out[start..], input, zstd::DEFAULT_COMPRESSION_LEVEL))
        .expect("the buffer has the maximum compressed size");
    out.truncate(start + written);
}
