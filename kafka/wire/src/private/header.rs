// SPDX-License-Identifier: Apache-2.0
//! Header of private messages: Kafka's flexible request header, with private API keys.

use bytes::Bytes;

use super::PrivateApiKey;
use crate::decode::{DecodeError, Decoder};
use crate::encode::{EncodeError, Encoder};
use crate::message::Message;

/// Header of a private message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PrivateHeader {
    /// API key.
    pub key: PrivateApiKey,
    /// Version of the body. May be unsupported.
    pub version: i16,
    /// Returned in the response. Unused in messages without response.
    pub correlation_id: i32,
}

impl PrivateHeader {
    /// Whether a frame (without its size prefix) starts with a private API key.
    pub fn is_private(frame: &[u8]) -> bool {
        matches!(frame, [high, low, ..] if i16::from_be_bytes([*high, *low]) >= super::FIRST_PRIVATE_KEY)
    }

    /// Decodes the header.
    ///
    /// # Errors
    /// Fails if the header is truncated or malformed, or if the API key is unknown.
    pub fn decode(decoder: &mut Decoder) -> Result<Self, DecodeError> {
        let key = decoder.read_i16()?;
        let version = decoder.read_i16()?;
        let correlation_id = decoder.read_i32()?;
        let key = PrivateApiKey::try_from(key)?;
        // The client id, which is null here, has a 16-bit length in all versions of Kafka's header.
        decoder.set_flexible(false);
        if let Some(length) = decoder.read_string_length()? {
            decoder.read_slice(length)?;
        }
        decoder.skip_tagged_fields()?;
        Ok(Self { key, version, correlation_id })
    }

    /// Encodes the header.
    ///
    /// # Errors
    /// Never fails: the only field of variable length is the client id, which is always null.
    pub fn encode(&self, encoder: &mut Encoder) -> Result<(), EncodeError> {
        encoder.put_i16(self.key.code());
        encoder.put_i16(self.version);
        encoder.put_i32(self.correlation_id);
        encoder.set_flexible(false);
        encoder.put_string_length(None)?;
        encoder.put_unsigned_varint(0);
        Ok(())
    }

    /// Encodes a frame as segments for a vectored write.
    ///
    /// # Errors
    /// Fails if the body cannot be encoded in this version or contains external records, or if a field or the frame is
    /// too long.
    pub fn encode_frame<M: Message>(&self, body: &M) -> Result<Vec<Bytes>, EncodeError> {
        let mut encoder = Encoder::framed();
        self.encode(&mut encoder)?;
        body.encode(&mut encoder, self.version)?;
        encoder.finish()
    }

    /// Encodes the response to a request with this header as a frame.
    ///
    /// # Errors
    /// Fails if the body cannot be encoded in this version or contains external records, or if a field or the frame is
    /// too long.
    pub fn encode_response<M: Message>(&self, body: &M) -> Result<Vec<Bytes>, EncodeError> {
        let mut encoder = Encoder::framed();
        encoder.put_i32(self.correlation_id);
        encoder.put_unsigned_varint(0);
        body.encode(&mut encoder, self.version)?;
        encoder.finish()
    }

    /// Decodes correlation id and body of a response that fills `frame` (without its size prefix).
    ///
    /// # Errors
    /// Fails if the version is not supported, or if the response is malformed, exceeds the decoder's limits or does not
    /// fill the frame exactly.
    pub fn decode_response<M: Message>(frame: Bytes, version: i16) -> Result<(i32, M), DecodeError> {
        let mut decoder = Decoder::new(frame);
        let correlation_id = decoder.read_i32()?;
        decoder.skip_tagged_fields()?;
        let body = M::decode(&mut decoder, version)?;
        decoder.finish()?;
        Ok((correlation_id, body))
    }
}
