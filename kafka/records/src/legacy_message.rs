// SPDX-License-Identifier: Apache-2.0
//! Writes messages in format 0 and 1, as clients from before Kafka 0.11 do. Tests, the fuzzer and the attacks use it to
//! stand in for such a client. Brokers never write these formats.

use flate2::Crc;
use odradek_model::Timestamp;

use crate::codec::{Compression, compress};

/// One message of a message set.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LegacyMessage<'a> {
    /// `None` selects format 0, and a timestamp format 1.
    pub timestamp: Option<Timestamp>,
    /// With a codec, the value has to be a compressed message set.
    pub codec: Compression,
    /// `None` is a null key.
    pub key: Option<&'a [u8]>,
    /// `None` is a null value.
    pub value: Option<&'a [u8]>,
}

impl<'a> LegacyMessage<'a> {
    /// An uncompressed message.
    pub fn new(timestamp: Option<Timestamp>, key: Option<&'a [u8]>, value: Option<&'a [u8]>) -> Self {
        Self { timestamp, codec: Compression::None, key, value }
    }

    /// The message with offset 0. A message set is a concatenation of such messages.
    pub fn encode(&self) -> Vec<u8> {
        let mut body = vec![u8::from(self.timestamp.is_some()), self.codec.id()];
        body.extend(self.timestamp.iter().flat_map(|timestamp| timestamp.to_be_bytes()));
        for field in [self.key, self.value] {
            body.extend(field.map_or(-1, |bytes| bytes.len() as i32).to_be_bytes());
            body.extend_from_slice(field.unwrap_or_default());
        }
        let mut checksum = Crc::new();
        checksum.update(&body);
        let size = (size_of::<u32>() + body.len()) as u32;
        [&[0; 8][..], &size.to_be_bytes(), &checksum.sum().to_be_bytes(), &body].concat()
    }

    /// The message set with these messages. With a codec, it consists of one wrapper in the format of the first message.
    pub fn encode_set(messages: &[Self], codec: Compression) -> Vec<u8> {
        let set = messages.iter().map(Self::encode).collect::<Vec<_>>().concat();
        if codec == Compression::None {
            return set;
        }
        let timestamp = messages.first().and_then(|message| message.timestamp);
        LegacyMessage { timestamp, codec, key: None, value: Some(&compress(codec, &set)) }.encode()
    }
}
