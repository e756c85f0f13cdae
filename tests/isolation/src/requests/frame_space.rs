// SPDX-License-Identifier: Apache-2.0
//! Lists that use everything that a broker accepts in a frame: its bytes, and the memory of its decoded elements.

use super::MEDIUM_FRAME;
use bytes::Bytes;
use odradek_wire::decode::allocation_limit;
use odradek_wire::field::Field;
use odradek_wire::{ApiKey, Decoder, Encoder, Text};

/// Length of the shortest names, which are hexadecimal numbers: a million of them differ.
const SHORTEST_NAME: usize = 5;
/// Kafka's longest topic name. Longer ones would only make lists shorter.
const LONGEST_NAME: usize = 249;
/// What the lists of a request may need in a broker with the memory limit of this check: an eighth of the memory for
/// reads, which is an eighth of the limit.
const MEMORY_FOR_LISTS: usize = 8 << 20;
/// Bytes and memory for everything outside of the list.
const OTHER_FIELDS: usize = 1024;

/// The space that a request can fill.
#[derive(Clone, Copy, Debug)]
pub(super) struct FrameSpace {
    bytes: usize,
    version: i16,
    is_flexible: bool,
}

/// An element of a list.
#[derive(Clone, Copy, Debug)]
pub(super) struct Element {
    /// Its position.
    pub(super) number: usize,
    name_length: usize,
}

impl Element {
    /// A name that no other element of the list has.
    pub(super) fn name(self) -> Text {
        format!("{:0length$x}", self.number, length = self.name_length).into()
    }
}

impl FrameSpace {
    /// The space in a frame of `size` bytes.
    pub(super) fn new(key: ApiKey, version: i16, size: usize) -> Self {
        Self { bytes: size - OTHER_FIELDS, version, is_flexible: key.is_flexible(version) }
    }

    /// The longest list that a broker accepts. Its names are as long as the frame allows, since a broker allows more
    /// memory for a larger frame.
    pub(super) fn list<T: Field>(&self, element: impl Fn(Element) -> T) -> Vec<T> {
        let sample = |name_length| element(Element { number: 0, name_length });
        let one = self.encode(&vec![sample(SHORTEST_NAME)]);
        // Without the length of the list.
        let size_with = |name_length| self.encode(&vec![sample(SHORTEST_NAME), sample(name_length)]).len() - one.len();
        let (shortest, memory) = (size_with(SHORTEST_NAME), self.decoded_memory::<T>(&one));
        let has_name = size_with(SHORTEST_NAME + 1) > shortest;
        let size = |count: usize| {
            let longer = if has_name { (self.bytes / count).saturating_sub(shortest) } else { 0 };
            shortest + longer.min(LONGEST_NAME - SHORTEST_NAME)
        };
        let count = last(self.bytes / shortest, |count| {
            let bytes = count * size(count);
            bytes <= self.bytes && count * memory + OTHER_FIELDS <= self.memory_for_lists(bytes)
        });
        let name_length = SHORTEST_NAME + size(count) - shortest;
        (0..count).map(|number| element(Element { number, name_length })).collect()
    }

    /// The memory that lists may need. Larger frames have as many elements as the decoder allows at all: brokers refuse
    /// them, which must not cost much either.
    fn memory_for_lists(&self, frame_bytes: usize) -> usize {
        let limit = allocation_limit(frame_bytes);
        if self.bytes <= MEDIUM_FRAME { limit.min(MEMORY_FOR_LISTS) } else { limit }
    }

    /// Bytes that fill the frame.
    pub(super) fn bytes(&self) -> Bytes {
        vec![b'x'; self.bytes].into()
    }

    fn encode<T: Field>(&self, list: &Vec<T>) -> Bytes {
        let mut encoder = Encoder::new();
        encoder.set_flexible(self.is_flexible);
        let encoded = list.write(&mut encoder, self.version).and_then(|()| encoder.finish_contiguous());
        encoded.expect("the version of the request has these fields")
    }

    /// The memory that a broker charges for an encoded list.
    fn decoded_memory<T: Field>(&self, encoded: &Bytes) -> usize {
        let mut decoder = Decoder::for_request(encoded.clone(), usize::MAX);
        decoder.set_flexible(self.is_flexible);
        Vec::<T>::read(&mut decoder, self.version).expect("a list of one element is decoded");
        decoder.allocated()
    }
}

/// The last number up to `most` for which `is_valid` holds, which does for all before it.
fn last(most: usize, is_valid: impl Fn(usize) -> bool) -> usize {
    let (mut valid, mut invalid) = (0, most + 1);
    while valid + 1 < invalid {
        let middle = usize::midpoint(valid, invalid);
        if is_valid(middle) {
            valid = middle;
        } else {
            invalid = middle;
        }
    }
    valid
}
