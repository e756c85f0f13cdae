// SPDX-License-Identifier: Apache-2.0
//! Requests from one broker to another, either Kafka's or private ones.

use bytes::Bytes;

use super::PrivateApiKey;
use crate::decode::DecodeError;
use crate::encode::EncodeError;
use crate::frame;
use crate::header::RequestHeader;
use crate::message::Message;
use crate::messages::{ApiKey, Request};
use crate::text::Text;

/// A request that brokers send to each other.
pub trait PeerRequest: Message {
    type Response: Message;

    /// Name of the API, for errors.
    const API: &'static str;

    /// API key of a Kafka request, whose version is negotiated. `None` for private requests, which use the newest
    /// version.
    const KAFKA_API: Option<ApiKey>;

    /// API key of a private request.
    const PRIVATE_API: Option<PrivateApiKey> = None;

    /// Encodes a frame as segments for a vectored write.
    ///
    /// # Errors
    /// Fails if the body cannot be encoded in this version or contains external records, or if a field or the frame is
    /// too long.
    fn encode_frame(&self, version: i16, correlation_id: i32, client_id: &Text) -> Result<Vec<Bytes>, EncodeError>;

    /// Decodes correlation id and body of a response that fills `frame` (without its size prefix), without
    /// copying.
    ///
    /// # Errors
    /// Fails if the version is not supported, or if the response is malformed, exceeds the decoder's limits or does not
    /// fill the frame exactly.
    fn decode_frame(frame: Bytes, version: i16) -> Result<(i32, Self::Response), DecodeError>;
}

impl<R: Request> PeerRequest for R {
    type Response = <R as Request>::Response;

    const API: &'static str = R::KEY.name();

    const KAFKA_API: Option<ApiKey> = Some(R::KEY);

    fn encode_frame(&self, version: i16, correlation_id: i32, client_id: &Text) -> Result<Vec<Bytes>, EncodeError> {
        let header = RequestHeader {
            key: R::KEY,
            version,
            correlation_id,
            client_id: Some(client_id.clone()),
            via: crate::via::current(),
        };
        frame::encode_request(&header, self)
    }

    fn decode_frame(frame: Bytes, version: i16) -> Result<(i32, Self::Response), DecodeError> {
        let (header, body) = frame::decode_response(frame, R::KEY, version)?;
        Ok((header.correlation_id, body))
    }
}

/// Implements `PeerRequest` for a private request.
macro_rules! private_request {
    ($request:ident, $key:ident, $response:ident) => {
        impl $crate::private::PeerRequest for $request {
            type Response = $response;

            const API: &'static str = stringify!($key);

            const KAFKA_API: Option<$crate::messages::ApiKey> = None;

            const PRIVATE_API: Option<PrivateApiKey> = Some(PrivateApiKey::$key);

            fn encode_frame(
                &self,
                version: i16,
                correlation_id: i32,
                _client_id: &$crate::text::Text,
            ) -> Result<Vec<bytes::Bytes>, $crate::encode::EncodeError> {
                let header = PrivateHeader { key: PrivateApiKey::$key, version, correlation_id };
                header.encode_frame(self)
            }

            fn decode_frame(
                frame: bytes::Bytes,
                version: i16,
            ) -> Result<(i32, Self::Response), $crate::decode::DecodeError> {
                PrivateHeader::decode_response(frame, version)
            }
        }
    };
}

pub(super) use private_request;
