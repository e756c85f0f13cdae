// SPDX-License-Identifier: Apache-2.0
//! Frames of Kafka's protocol and of the brokers' private one. Decoding returns a message or an error. The encoding of a
//! decoded message decodes to a message with the same encoding.

use arbitrary::{Result, Unstructured};
use bytes::Bytes;
use odradek_wire::consumer_protocol::{self, Assignment, Subscription};
use odradek_wire::generate::Source;
use odradek_wire::private::PrivateApiKey;
use odradek_wire::{AnyRequest, AnyResponse, ApiKey, Decoder, EncodeError, Encoder, RequestHeader};

use crate::api_keys::{choose_api, choose_version};
use crate::edits::edit;

/// The target.
pub fn check(input: &mut Unstructured<'_>) -> Result<()> {
    let kind = input.int_in_range(0..=5)?;
    let key = choose_api(input)?;
    let version = choose_version(input, key)?;
    let mut source = Source::new(input.arbitrary::<u16>()?.into());
    match kind {
        0 => request(rest(input)?),
        1 => {
            let header = RequestHeader { key, version, correlation_id: 1, client_id: Some("client".into()), via: None };
            let body = AnyRequest::generate(&mut source, key, version);
            let frame = encode(|encoder| header.encode(encoder).and_then(|()| body.encode(encoder, version)));
            request(edited(input, &frame.expect("a generated request fits its version"))?);
        }
        2 => response(rest(input)?, key, version),
        3 => {
            let body = encode(|encoder| AnyResponse::generate(&mut source, key, version).encode(encoder, version));
            response(edited(input, &body.expect("a generated response fits its version"))?, key, version);
        }
        4 => {
            let key = input.choose(PrivateApiKey::ALL)?;
            let messages = key.generate_both(&mut source);
            let message = input.choose(&messages)?;
            drop(key.decode_both(&edited(input, message)?));
        }
        _ => {
            let bytes = rest(input)?;
            drop(consumer_protocol::decode::<Subscription>(bytes.clone()));
            drop(consumer_protocol::decode::<Assignment>(bytes));
        }
    }
    Ok(())
}

fn rest(input: &mut Unstructured<'_>) -> Result<Bytes> {
    input.bytes(input.len()).map(Bytes::copy_from_slice)
}

fn edited(input: &mut Unstructured<'_>, valid: &[u8]) -> Result<Bytes> {
    let mut bytes = valid.to_vec();
    edit(input, &mut bytes)?;
    Ok(bytes.into())
}

/// `None` if the message does not fit its version: replacing invalid UTF-8 can make a string too long.
fn encode(write: impl FnOnce(&mut Encoder) -> Result<(), EncodeError>) -> Option<Bytes> {
    let mut encoder = Encoder::new();
    write(&mut encoder).ok()?;
    encoder.finish_contiguous().ok()
}

fn request(frame: Bytes) {
    let mut decoder = Decoder::new(frame);
    let Ok(RequestHeader { key, version, .. }) = RequestHeader::decode(&mut decoder) else { return };
    let Ok(request) = AnyRequest::decode(&mut decoder, key, version) else { return };
    let Some(bytes) = encode(|encoder| request.encode(encoder, version)) else { return };
    let again = AnyRequest::decode(&mut Decoder::new(bytes.clone()), key, version).expect("an encoded request decodes");
    // Bytes are compared, since a quota can be NaN.
    assert_eq!(encode(|encoder| again.encode(encoder, version)), Some(bytes), "{request:?}");
}

fn response(body: Bytes, key: ApiKey, version: i16) {
    let Ok(response) = AnyResponse::decode(&mut Decoder::new(body), key, version) else { return };
    let Some(bytes) = encode(|encoder| response.encode(encoder, version)) else { return };
    let again =
        AnyResponse::decode(&mut Decoder::new(bytes.clone()), key, version).expect("an encoded response decodes");
    assert_eq!(encode(|encoder| again.encode(encoder, version)), Some(bytes), "{response:?}");
}
