// SPDX-License-Identifier: Apache-2.0
//! Headers of requests and responses.

use crate::decode::{DecodeError, Decoder};
use crate::encode::{EncodeError, Encoder};
use crate::messages::ApiKey;
use crate::text::Text;

/// The tag of [`RequestHeader::via`]. Kafka counts its own tags from 0, and skips unknown ones.
const VIA_TAG: u32 = 10_000;

/// Header of a request (RequestHeader.json, versions 1 and 2).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestHeader {
    /// API key.
    pub key: ApiKey,
    /// Version of the body. May be unsupported, see [`crate::api_versions::is_supported`].
    pub version: i16,
    /// Id chosen by the client, returned in the response.
    pub correlation_id: i32,
    pub client_id: Option<Text>,
    /// For whom the client says that it acts, for the audit log: the address of a browser, or a resource in Kubernetes. Only
    /// Odradek knows this field, and only the headers of flexible versions can carry it.
    pub via: Option<Text>,
}

impl RequestHeader {
    /// Decodes a header.
    ///
    /// # Errors
    /// Fails if the header is truncated or malformed, or if the API key is unknown. The connection must be closed then
    /// (`SocketServer`).
    pub fn decode(decoder: &mut Decoder) -> Result<Self, DecodeError> {
        let key = decoder.read_i16()?;
        let version = decoder.read_i16()?;
        let correlation_id = decoder.read_i32()?;
        let key = ApiKey::try_from(key)?;
        // The client id has a 16-bit length in both header versions.
        decoder.set_flexible(false);
        let client_id = match decoder.read_string_length()? {
            Some(length) => Some(decoder.read_text(length)?),
            None => None,
        };
        let mut via = None;
        if key.is_flexible(version) {
            // Each field has at least two bytes, so a malicious count fails at the end of the frame.
            for _ in 0..decoder.read_unsigned_varint()? {
                let field = decoder.begin_tagged_field()?;
                if field.tag == VIA_TAG {
                    via = Text::from_utf8(decoder.read_slice(decoder.left())?).ok();
                }
                decoder.end_tagged_field(&field, false)?;
            }
        }
        Ok(Self { key, version, correlation_id, client_id, via })
    }

    /// Encodes the header, in the version that belongs to the API key and version.
    ///
    /// # Errors
    /// Returns [`EncodeError::TooLong`] if the client id is longer than 32,767 bytes.
    pub fn encode(&self, encoder: &mut Encoder) -> Result<(), EncodeError> {
        encoder.put_i16(self.key.code());
        encoder.put_i16(self.version);
        encoder.put_i32(self.correlation_id);
        encoder.set_flexible(false);
        encoder.put_string_length(self.client_id.as_ref().map(|text| text.len()))?;
        if let Some(client_id) = &self.client_id {
            encoder.put_slice(client_id.as_bytes());
        }
        if self.key.is_flexible(self.version) {
            encoder.put_unsigned_varint(self.via.is_some().into());
            if let Some(via) = &self.via {
                encoder.put_tagged_field(VIA_TAG, |field| {
                    field.put_slice(via.as_bytes());
                    Ok(())
                })?;
            }
        }
        Ok(())
    }
}

/// Header of a response (ResponseHeader.json, versions 0 and 1).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ResponseHeader {
    /// Correlation id of the request.
    pub correlation_id: i32,
}

impl ResponseHeader {
    /// Whether the header has tagged fields. Never for ApiVersions, since the client does not know the supported
    /// versions yet (KIP-511).
    fn is_flexible(key: ApiKey, version: i16) -> bool {
        key != ApiKey::ApiVersions && key.is_flexible(version)
    }

    /// Decodes the header of a response to a request with this key and version.
    ///
    /// # Errors
    /// Fails if the header is truncated, or if its tagged fields are malformed.
    pub fn decode(decoder: &mut Decoder, key: ApiKey, version: i16) -> Result<Self, DecodeError> {
        let correlation_id = decoder.read_i32()?;
        if Self::is_flexible(key, version) {
            decoder.skip_tagged_fields()?;
        }
        Ok(Self { correlation_id })
    }

    /// Encodes the header of a response to a request with this key and version.
    pub fn encode(&self, encoder: &mut Encoder, key: ApiKey, version: i16) {
        encoder.put_i32(self.correlation_id);
        if Self::is_flexible(key, version) {
            encoder.put_unsigned_varint(0);
        }
    }
}
