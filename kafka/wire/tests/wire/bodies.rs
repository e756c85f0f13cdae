// SPDX-License-Identifier: Apache-2.0
//! Any request or response as one type, and hexadecimal encoding, for tests of all messages.

use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;
use odradek_wire::generate::{Source, Vocabulary};
use odradek_wire::{AnyRequest, AnyResponse, ApiKey, DecodeError, Decoder, EncodeError, Encoder};

/// A request or a response.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Body {
    Request(AnyRequest),
    Response(AnyResponse),
}

pub(crate) const DIRECTIONS: [&str; 2] = ["request", "response"];

impl Body {
    pub(crate) fn generate(source: &mut Source, key: ApiKey, version: i16, direction: &str) -> Self {
        let is_deep = matches!(key, ApiKey::StreamsGroupHeartbeat | ApiKey::StreamsGroupDescribe);
        let source = if is_deep { &mut short_values(source) } else { source };
        match direction {
            "request" => Self::Request(AnyRequest::generate(source, key, version)),
            _ => Self::Response(AnyResponse::generate(source, key, version)),
        }
    }

    pub(crate) fn default_of(key: ApiKey, direction: &str) -> Self {
        match direction {
            "request" => Self::Request(AnyRequest::default_of(key)),
            _ => Self::Response(AnyResponse::default_of(key)),
        }
    }

    /// Decodes a body that fills `bytes`.
    pub(crate) fn decode(bytes: Bytes, key: ApiKey, version: i16, direction: &str) -> Result<Self, DecodeError> {
        let mut decoder = Decoder::new(bytes);
        let body = match direction {
            "request" => AnyRequest::decode(&mut decoder, key, version).map(Self::Request),
            _ => AnyResponse::decode(&mut decoder, key, version).map(Self::Response),
        }?;
        decoder.finish()?;
        Ok(body)
    }

    pub(crate) fn try_encode(&self, version: i16) -> Result<Bytes, EncodeError> {
        let mut encoder = Encoder::new();
        match self {
            Self::Request(request) => request.encode(&mut encoder, version),
            Self::Response(response) => response.encode(&mut encoder, version),
        }?;
        encoder.finish_contiguous()
    }

    pub(crate) fn encode(&self, version: i16) -> Bytes {
        self.try_encode(version).expect("a generated message fits its version")
    }

    pub(crate) fn print_like_kafka(&self) -> String {
        match self {
            Self::Request(request) => request.print_like_kafka(),
            Self::Response(response) => response.print_like_kafka(),
        }
    }
}

/// With the usual lengths, a message with four levels of arrays of strings has many megabytes.
fn short_values(source: &mut Source) -> Source {
    let vocabulary = Vocabulary {
        texts: (0..16).map(|length| "é".repeat(length).into()).collect(),
        ids: vec![uuid::Uuid::max()],
        numbers: (0..16).map(|_| source.bits().cast_signed()).chain([-1, 0]).collect(),
        longest_array: 2,
    };
    Source::with_vocabulary(source.bits(), Arc::new(vocabulary))
}

/// Supported versions of an API.
pub(crate) fn versions(key: ApiKey) -> RangeInclusive<i16> {
    key.min_version()..=key.max_version()
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]).map(|digit| char::from(DIGITS[usize::from(digit)])).collect()
}

pub(crate) fn from_hex(text: &str) -> Vec<u8> {
    let digit = |index: usize| char::from(text.as_bytes()[index]).to_digit(16).expect("hexadecimal") as u8;
    (0..text.len() / 2).map(|index| digit(2 * index) << 4 | digit(2 * index + 1)).collect()
}
