// SPDX-License-Identifier: Apache-2.0
//! The id of a server-sent event, which contains everything that another replica needs to continue the stream.
//!
//! The text is `TOPIC-OFFSET.OFFSET…`, followed by `-PARTITION` unless the offsets begin with partition 0. Offsets are
//! written in base 36, because load balancers limit a header to about 8 KB. An id grants no access, since the brokers
//! authorise each fetch.

use std::collections::BTreeMap;
use std::fmt;

use odradek_model::{Offset, TopicId, TopicName, TopicPartition};

/// Partitions of a stream. With offsets below 2.8 × 10¹² its id has 18 KB, and fits into the head of a request.
pub(super) const MAX_PARTITIONS: usize = 2048;
const RADIX: u32 = 36;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct EventId {
    /// See [`fingerprint`].
    pub(super) topic: u64,
    /// The partition of the first offset.
    pub(super) first: i32,
    /// The next offset in each of consecutive partitions. Not empty, and not negative.
    pub(super) offsets: Vec<Offset>,
}

/// Tells a recreated topic from the deleted one.
pub(super) fn fingerprint(id: TopicId) -> u64 {
    let (high, low) = id.0.as_u64_pair();
    high ^ low
}

impl EventId {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let mut parts = text.split('-');
        let topic = u64::from_str_radix(parts.next().filter(|topic| topic.len() == 16)?, 16).ok()?;
        let offsets = parts.next()?.split('.').take(MAX_PARTITIONS + 1);
        let offsets: Vec<Offset> = offsets.map(|one| Offset::from_str_radix(one, RADIX).ok()).collect::<Option<_>>()?;
        let first: i32 = parts.next().map_or(Some(0), |first| first.parse().ok())?;
        first.checked_add(offsets.len() as i32)?;
        (offsets.len() <= MAX_PARTITIONS && parts.next().is_none()).then_some(Self { topic, first, offsets })
    }

    pub(super) fn positions(&self, topic: &TopicName) -> BTreeMap<TopicPartition, Offset> {
        let position =
            |(offset, partition): (&Offset, i32)| (TopicPartition { topic: topic.clone(), partition }, *offset);
        self.offsets.iter().zip(self.first..).map(position).collect()
    }

    /// `partition` is one of [`Self::positions`].
    pub(super) fn set(&mut self, partition: &TopicPartition, offset: Offset) {
        self.offsets[(partition.partition - self.first) as usize] = offset;
    }
}

impl fmt::Display for EventId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:016x}", self.topic)?;
        for (index, offset) in self.offsets.iter().enumerate() {
            formatter.write_str(if index == 0 { "-" } else { "." })?;
            write_digits(formatter, offset.unsigned_abs())?;
        }
        if self.first == 0 { Ok(()) } else { write!(formatter, "-{}", self.first) }
    }
}

fn write_digits(out: &mut dyn fmt::Write, number: u64) -> fmt::Result {
    let radix = u64::from(RADIX);
    if number >= radix {
        write_digits(out, number / radix)?;
    }
    out.write_char(char::from_digit((number % radix) as u32, RADIX).ok_or(fmt::Error)?)
}

/// For the fuzzer: an accepted id has only valid positions, and its text is parsed to the same id.
pub fn fuzz_event_id(bytes: &[u8]) {
    let Some(id) = str::from_utf8(bytes).ok().and_then(EventId::parse) else { return };
    let positions = id.positions(&TopicName::new("t").expect("the name is valid"));
    assert!(positions.iter().all(|(one, offset)| one.partition >= 0 && *offset >= 0));
    assert_eq!(EventId::parse(&id.to_string()), Some(id));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_of_an_id_is_stable_and_checked() {
        let id = EventId { topic: 255, first: 7, offsets: vec![0, 35, 36, Offset::MAX] };
        let text = "00000000000000ff-0.z.10.1y2p0ij32e8e7-7";
        assert_eq!((id.to_string().as_str(), EventId::parse(text)), (text, Some(id)));
        let many = format!("0{}", ".0".repeat(MAX_PARTITIONS));
        for wrong in ["", "1..2", "-1", "1y2p0ij32e8e8", "1-2147483647", "1-2-3", "1\n", &many] {
            assert_eq!(EventId::parse(&format!("00000000000000ff-{wrong}")), None, "{wrong}");
        }
    }
}
