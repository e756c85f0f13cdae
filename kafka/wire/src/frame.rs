// SPDX-License-Identifier: Apache-2.0
//! Framing: each request and each response is preceded by its size, as a four-byte integer.

use bytes::Bytes;
use thiserror::Error;

use crate::decode::{DecodeError, Decoder};
use crate::encode::{EncodeError, Encoder};
use crate::header::{RequestHeader, ResponseHeader};
use crate::message::Message;
use crate::messages::ApiKey;

/// Size of the size prefix.
pub const SIZE_LENGTH: usize = 4;

/// Default limit of a request: 100 MiB, Kafka's `socket.request.max.bytes`.
pub const MAX_REQUEST_SIZE: usize = 100 << 20;

/// An invalid frame size. The connection must be closed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum FrameError {
    /// The size is negative, so the peer does not speak the Kafka protocol.
    #[error("invalid frame size {0}")]
    Negative(i32),
    /// The frame exceeds the limit.
    #[error("frame of {size} bytes exceeds the limit of {max}")]
    TooLarge {
        /// Announced size.
        size: usize,
        /// Limit.
        max: usize,
    },
}

/// Decodes and checks the size prefix of a frame. Do not allocate the returned size at once: the peer has
/// announced it, but has not sent the data yet.
///
/// # Errors
/// Returns [`FrameError::Negative`] if the size is negative, and [`FrameError::TooLarge`] if it exceeds `max`.
pub fn check_size(prefix: [u8; SIZE_LENGTH], max: usize) -> Result<usize, FrameError> {
    let size = i32::from_be_bytes(prefix);
    let size = usize::try_from(size).map_err(|_| FrameError::Negative(size))?;
    if size > max { Err(FrameError::TooLarge { size, max }) } else { Ok(size) }
}

/// Encodes a request frame as segments for a vectored write.
///
/// # Errors
/// Fails if the body cannot be encoded in this version or contains external records, or if a field or the frame is too
/// long.
pub fn encode_request<M: Message>(header: &RequestHeader, body: &M) -> Result<Vec<Bytes>, EncodeError> {
    let mut encoder = Encoder::framed();
    header.encode(&mut encoder)?;
    body.encode(&mut encoder, header.version)?;
    encoder.finish()
}

/// Joins the segments of an encoded frame into the bytes that its receiver decodes, which lack the size.
pub fn join(mut segments: Vec<Bytes>) -> Bytes {
    let frame = if segments.len() == 1 { segments.remove(0) } else { segments.concat().into() };
    frame.slice(SIZE_LENGTH..)
}

/// Encodes a response frame as segments for a vectored write.
///
/// Use `version` 0 for the response to an ApiVersions request of an unsupported version.
///
/// # Errors
/// Fails if the body cannot be encoded in this version or contains external records, or if a field or the frame is too
/// long.
pub fn encode_response<M: Message>(
    correlation_id: i32,
    key: ApiKey,
    version: i16,
    body: &M,
) -> Result<Vec<Bytes>, EncodeError> {
    let mut encoder = Encoder::framed();
    ResponseHeader { correlation_id }.encode(&mut encoder, key, version);
    body.encode(&mut encoder, version)?;
    encoder.finish()
}

/// Decodes header and body of a response that fills `frame` (without its size).
///
/// # Errors
/// Fails if the version is not supported, or if the response is malformed, exceeds the decoder's limits or does not
/// fill the frame exactly.
pub fn decode_response<M: Message>(
    frame: Bytes,
    key: ApiKey,
    version: i16,
) -> Result<(ResponseHeader, M), DecodeError> {
    let mut decoder = Decoder::new(frame);
    let header = ResponseHeader::decode(&mut decoder, key, version)?;
    let body = M::decode(&mut decoder, version)?;
    decoder.finish()?;
    Ok((header, body))
}
