// SPDX-License-Identifier: Apache-2.0
//! The trait that all messages implement.

use bytes::Bytes;

use crate::decode::{DecodeError, Decoder};
use crate::encode::{EncodeError, Encoder};
use crate::field::Field;

/// The body of a request or response, without its header.
pub trait Message: Field + Default + Clone + std::fmt::Debug + PartialEq + Send + Sync + 'static {
    /// Name of the struct.
    const NAME: &'static str;
    /// Lowest supported version.
    const MIN_VERSION: i16;
    /// Highest supported version.
    const MAX_VERSION: i16;
    /// First flexible version (KIP-482).
    const FLEXIBLE_FROM: Option<i16>;

    /// Whether `version` is flexible.
    fn is_flexible(version: i16) -> bool {
        Self::FLEXIBLE_FROM.is_some_and(|from| version >= from)
    }

    /// Whether `version` is supported.
    fn has_version(version: i16) -> bool {
        (Self::MIN_VERSION..=Self::MAX_VERSION).contains(&version)
    }

    /// Decodes the body. More bytes may follow, see [`Decoder::finish`].
    ///
    /// # Errors
    /// Fails if `version` is not supported, or if the body is truncated, malformed or beyond the decoder's limits.
    fn decode(decoder: &mut Decoder, version: i16) -> Result<Self, DecodeError> {
        if !Self::has_version(version) {
            return Err(DecodeError::UnsupportedVersion { message: Self::NAME, version });
        }
        decoder.set_flexible(Self::is_flexible(version));
        Self::read(decoder, version)
    }

    /// Encodes the body.
    ///
    /// # Errors
    /// Fails if `version` is not supported, a field is too long, or the body contains a field or a null that `version`
    /// does not allow.
    fn encode(&self, encoder: &mut Encoder, version: i16) -> Result<(), EncodeError> {
        if !Self::has_version(version) {
            return Err(EncodeError::UnsupportedVersion { message: Self::NAME, version });
        }
        encoder.set_flexible(Self::is_flexible(version));
        self.write(encoder, version)
    }

    /// Decodes a body that fills `bytes`.
    ///
    /// # Errors
    /// Fails in the same cases as [`Self::decode`], and if bytes remain after the body.
    fn decode_whole(bytes: Bytes, version: i16) -> Result<Self, DecodeError> {
        let mut decoder = Decoder::new(bytes);
        let message = Self::decode(&mut decoder, version)?;
        decoder.finish()?;
        Ok(message)
    }

    /// Encodes only the body, as one buffer. For tests and files.
    ///
    /// # Errors
    /// Fails in the same cases as [`Self::encode`], and if the body contains external records.
    fn to_bytes(&self, version: i16) -> Result<Bytes, EncodeError> {
        let mut encoder = Encoder::new();
        self.encode(&mut encoder, version)?;
        encoder.finish_contiguous()
    }
}
