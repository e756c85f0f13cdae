// SPDX-License-Identifier: Apache-2.0
//! Compression codecs, compatible with Kafka's clients: gzip, snappy (Xerial framing, or one raw block), LZ4
//! (frames with independent blocks), zstd.
//!
//! Decompression appends block by block to an [`OutputBuffer`] and stops at a limit, so neither the declared nor
//! the actual size can cause large allocations.

mod gzip;
mod lz4;
mod output_buffer;
mod recompress;
mod snappy;
mod zstd;

pub(crate) use self::output_buffer::OutputBuffer;
pub(crate) use self::recompress::{Encoder, RecompressError, recompress};

use std::cell::Cell;

use thiserror::Error;

/// Limit of the decompressed records of a batch: 100 MiB, Kafka's `socket.request.max.bytes`, the limit for
/// uncompressed records. With the default `max.message.bytes` it allows a compression ratio of 100.
pub const MAX_DECOMPRESSED_BYTES: usize = 100 * 1024 * 1024;

/// Compression codec. The discriminants are part of the batch format.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Compression {
    /// No compression.
    None,
    /// Gzip (RFC 1952).
    Gzip,
    /// Snappy in Xerial framing.
    Snappy,
    /// LZ4 frames.
    Lz4,
    /// Zstandard (RFC 8878, KIP-110).
    Zstd,
}

impl Compression {
    /// All codecs, ordered by id.
    pub const ALL: [Self; 5] = [Self::None, Self::Gzip, Self::Snappy, Self::Lz4, Self::Zstd];

    /// The codec with this id.
    pub fn from_id(id: u8) -> Option<Self> {
        Self::ALL.get(usize::from(id)).copied()
    }

    /// Id in the attributes of a batch.
    pub fn id(self) -> u8 {
        self as u8
    }

    /// Name in configuration values.
    pub fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Gzip => "gzip",
            Self::Snappy => "snappy",
            Self::Lz4 => "lz4",
            Self::Zstd => "zstd",
        }
    }
}

/// Why decompression failed.
#[derive(Debug, Error, PartialEq, Eq, Clone, Copy)]
pub enum DecompressError {
    /// The data is corrupt.
    #[error("corrupt {codec} data: {cause}")]
    Corrupt {
        /// Name of the codec.
        codec: &'static str,
        /// What is wrong.
        cause: &'static str,
    },
    /// The output exceeds the limit.
    #[error("decompressed size exceeds {limit} bytes")]
    TooLarge {
        /// Limit in bytes.
        limit: usize,
    },
}

/// Codec contexts that are reused between batches.
pub(crate) struct DecompressorState {
    gzip: Option<flate2::Decompress>,
    snappy: snap::raw::Decoder,
    zstd: Option<::zstd::zstd_safe::DCtx<'static>>,
}

impl DecompressorState {
    fn new() -> Self {
        Self { gzip: None, snappy: snap::raw::Decoder::new(), zstd: None }
    }

    /// Starts decompressing a batch.
    pub(crate) fn start<'s, 'i>(
        &'s mut self,
        codec: Compression,
        input: &'i [u8],
        limit: usize,
    ) -> Result<Decompressor<'s, 'i>, DecompressError> {
        let kind = match codec {
            Compression::None => CodecState::Stored { input },
            Compression::Gzip => CodecState::Gzip(gzip::Gzip::new(&mut self.gzip, input)?),
            Compression::Snappy => CodecState::Snappy(snappy::Snappy::new(&mut self.snappy, input)),
            Compression::Lz4 => CodecState::Lz4(lz4::Lz4::new(input, true)?),
            Compression::Zstd => CodecState::Zstd(zstd::Zstd::new(&mut self.zstd, input)?),
        };
        Ok(Decompressor { kind, produced: 0, limit })
    }

    /// Frees a context that has become large.
    fn shrink(&mut self) {
        if self.zstd.as_ref().is_some_and(|context| context.sizeof() > zstd::MAX_RETAINED_BYTES) {
            self.zstd = None;
        }
    }
}

/// Decompression of one batch.
pub(crate) struct Decompressor<'s, 'i> {
    kind: CodecState<'s, 'i>,
    produced: usize,
    limit: usize,
}

enum CodecState<'s, 'i> {
    Stored { input: &'i [u8] },
    Gzip(gzip::Gzip<'s, 'i>),
    Snappy(snappy::Snappy<'s, 'i>),
    Lz4(lz4::Lz4<'i>),
    Zstd(zstd::Zstd<'s, 'i>),
}

impl<'i> Decompressor<'_, 'i> {
    /// Starts decompressing LZ4 in a message of format 0. Kafka's clients computed the checksum of its frame header over the wrong
    /// bytes, and other clients computed it correctly, so it is ignored (KIP-57).
    pub(crate) fn lz4_of_format_0(input: &'i [u8], limit: usize) -> Result<Self, DecompressError> {
        Ok(Self { kind: CodecState::Lz4(lz4::Lz4::new(input, false)?), produced: 0, limit })
    }

    /// Appends some output to the buffer; returns false at the end. Codecs get the remaining limit, so that they
    /// can reject a block by its declared size. The total is checked here.
    pub(crate) fn fill(&mut self, buffer: &mut OutputBuffer) -> Result<bool, DecompressError> {
        let too_large = DecompressError::TooLarge { limit: self.limit };
        let remaining = self.limit - self.produced;
        let before = buffer.available();
        let more = match &mut self.kind {
            CodecState::Stored { input } => {
                let taken = std::mem::take(input);
                if taken.len() > remaining {
                    return Err(too_large);
                }
                buffer.append(taken);
                !taken.is_empty()
            }
            CodecState::Gzip(gzip) => gzip.fill(buffer)?,
            CodecState::Snappy(snappy) => snappy.fill(buffer, remaining).map_err(|error| error.unwrap_or(too_large))?,
            CodecState::Lz4(lz4) => lz4.fill(buffer)?,
            CodecState::Zstd(zstd) => zstd.fill(buffer)?,
        };
        let appended = buffer.available() - before;
        if appended > remaining {
            return Err(too_large);
        }
        self.produced += appended;
        Ok(more)
    }
}

thread_local! {
    static STATE: Cell<Option<Box<(DecompressorState, OutputBuffer)>>> = const { Cell::new(None) };
}

/// Runs `work` with the codec contexts of this thread and an empty buffer. Keeps both for the next batch unless they have
/// become large, also after an error. A panic drops them.
pub(crate) fn with_state<T>(work: impl FnOnce(&mut DecompressorState, &mut OutputBuffer) -> T) -> T {
    let mut kept = STATE.take().unwrap_or_else(|| Box::new((DecompressorState::new(), OutputBuffer::new())));
    let (state, buffer) = &mut *kept;
    let result = work(state, buffer);
    state.shrink();
    buffer.clear();
    buffer.shrink();
    STATE.set(Some(kept));
    result
}

/// Decompresses `input`, to at most `limit` bytes. Allocates at most twice that, while the buffer grows.
///
/// # Errors
/// Returns [`DecompressError::Corrupt`] if `input` is not valid for the codec, and [`DecompressError::TooLarge`] if the
/// output exceeds `limit`.
pub fn decompress(codec: Compression, input: &[u8], limit: usize) -> Result<Vec<u8>, DecompressError> {
    with_state(|state, _| {
        let mut output = OutputBuffer::new();
        let mut decompressor = state.start(codec, input, limit)?;
        while decompressor.fill(&mut output)? {}
        Ok(output.into_vec())
    })
}

/// Compresses `input` at the codec's default level, in the format of Kafka's clients.
pub fn compress(codec: Compression, input: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    compress_into(codec, input, &mut out);
    out
}

/// Like [`compress`], appending to `out`.
pub(crate) fn compress_into(codec: Compression, input: &[u8], out: &mut Vec<u8>) {
    match codec {
        Compression::None => out.extend_from_slice(input),
        Compression::Gzip => gzip::compress_into(input, out),
        Compression::Snappy => snappy::compress_into(input, out),
        Compression::Lz4 => lz4::compress_into(input, out),
        Compression::Zstd => zstd::compress_into(input, out),
    }
}
