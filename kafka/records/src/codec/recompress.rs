// SPDX-License-Identifier: Apache-2.0
//! Converts records from one compression codec to another (`compression.type`). It decompresses and compresses in
//! steps, so that memory use depends only on the compressed sizes.

use std::io::{self, Write};

use odradek_model::StoredCompression;

use super::{Compression, DecompressError, lz4, snappy, with_state, zstd};

/// Why records cannot be compressed again.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum RecompressError {
    /// The given records are corrupt.
    Decompress(DecompressError),
    /// The output exceeds the limit.
    TooLarge,
}

/// Decompresses `input`, which has `size` bytes then, and compresses it as `compression` says. The output has at most
/// `limit` bytes.
///
/// # Panics
/// If `compression` keeps the producer's codec.
pub(crate) fn recompress(
    from: Compression,
    input: &[u8],
    size: u64,
    compression: StoredCompression,
    limit: usize,
) -> Result<Vec<u8>, RecompressError> {
    // The only error of an encoder is that of its output.
    let too_large = |_: io::Error| RecompressError::TooLarge;
    let mut encoder = Encoder::new(compression, size, limit).map_err(too_large)?;
    with_state(|state, buffer| {
        let limit = usize::try_from(size).unwrap_or(usize::MAX);
        let mut decompressor = state.start(from, input, limit).map_err(RecompressError::Decompress)?;
        while decompressor.fill(buffer).map_err(RecompressError::Decompress)? {
            encoder.write(buffer.bytes()).map_err(too_large)?;
            buffer.clear();
        }
        Ok(())
    })?;
    encoder.finish().map_err(too_large)
}

/// Collects at most `limit` bytes, and fails then.
pub(crate) struct LimitedOutput {
    bytes: Vec<u8>,
    limit: usize,
}

impl Write for LimitedOutput {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if bytes.len() > self.limit - self.bytes.len() {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        self.bytes.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Compresses in steps. Its only error is that the output exceeds the limit.
#[expect(clippy::large_enum_variant, reason = "there is one at a time, on the stack")]
pub(crate) enum Encoder {
    Stored(LimitedOutput),
    Gzip(flate2::write::GzEncoder<LimitedOutput>),
    Snappy(snappy::Encoder<LimitedOutput>),
    Lz4(lz4_flex::frame::FrameEncoder<LimitedOutput>),
    Zstd(::zstd::stream::write::Encoder<'static, LimitedOutput>),
}

impl Encoder {
    /// An encoder for `size` bytes, whose output has at most `limit` bytes.
    pub(crate) fn new(compression: StoredCompression, size: u64, limit: usize) -> io::Result<Self> {
        let output = LimitedOutput { bytes: Vec::new(), limit };
        Ok(match compression {
            StoredCompression::Producer => unreachable!("the producer's codec is kept"),
            StoredCompression::Uncompressed => Self::Stored(output),
            StoredCompression::Gzip(level) => {
                let level =
                    u32::try_from(level).map_or_else(|_| flate2::Compression::default(), flate2::Compression::new);
                Self::Gzip(flate2::write::GzEncoder::new(output, level))
            }
            StoredCompression::Snappy => Self::Snappy(snappy::Encoder::new(output)?),
            StoredCompression::Lz4 => Self::Lz4(lz4::encoder(output)),
            StoredCompression::Zstd(level) => Self::Zstd(zstd::encoder(level, size, output)?),
        })
    }

    pub(crate) fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        match self {
            Self::Stored(output) => output.write_all(bytes),
            Self::Gzip(encoder) => encoder.write_all(bytes),
            Self::Snappy(encoder) => encoder.write(bytes),
            Self::Lz4(encoder) => encoder.write_all(bytes),
            Self::Zstd(encoder) => encoder.write_all(bytes),
        }
    }

    pub(crate) fn finish(self) -> io::Result<Vec<u8>> {
        let output = match self {
            Self::Stored(output) => Ok(output),
            Self::Gzip(encoder) => encoder.finish(),
            Self::Snappy(encoder) => encoder.finish(),
            Self::Lz4(encoder) => encoder.finish().map_err(io::Error::other),
            Self::Zstd(encoder) => encoder.finish(),
        };
        Ok(output?.bytes)
    }
}
