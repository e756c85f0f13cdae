// SPDX-License-Identifier: Apache-2.0
//! Finds the position of a redrive again after its dead letter topic was deleted and restored.
//!
//! The brokers drop the position together with the topic, and a restored topic has a new id, just like one that was created
//! again. Only the letters tell the two apart. A redrive therefore keeps a *trail* for each partition: the offsets and
//! fingerprints of some letters that its position has passed. If a new topic contains these very letters, it is a restored
//! one, and the position continues after the last of them. The backup may lack the latest letters, so one is not enough.

use std::fmt::Write as _;
use std::ops::{ControlFlow, Range};

use odradek_client::{Client, ConsumedRecord};
use odradek_model::{Offset, TopicName};

use crate::error::Error;
use crate::records::{Cursor, TopicMask};

/// A trail contains each letter this close to its end. If a backup lacks more letters, the next redrive can repeat up to a
/// quarter as many as the backup lacks beyond these.
const DENSE_OFFSETS: i64 = 64;
/// Beyond the dense part, the distance from the end grows by a quarter with every second letter, so no offset is large enough
/// for a longer trail. It takes 8 KiB.
const MAX_LETTERS: usize = 512;

/// A hash of a letter's timestamp and content. The broker's headers name the job, and the timestamp is the time of the write.
pub(crate) type Fingerprint = u64;

/// Uses FNV-1a, because the result is stored and must be the same in each version.
pub(crate) fn fingerprint(letter: &ConsumedRecord<'_>) -> Fingerprint {
    let mut hash = 0xcbf2_9ce4_8422_2325_u64;
    let mut add = |part: &[u8]| {
        let length = (part.len() as u64).to_be_bytes();
        for byte in length.iter().chain(part) {
            hash = (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
        }
    };
    add(&letter.timestamp.to_be_bytes());
    add(letter.key.unwrap_or_default());
    add(letter.value.unwrap_or_default());
    letter.headers.iter().flat_map(|header| [header.key, header.value.unwrap_or_default()]).for_each(add);
    hash
}

/// Some of the letters of one partition that the position has passed.
#[derive(Debug, Default)]
pub(super) struct Trail {
    /// In ascending order.
    letters: Vec<(Offset, Fingerprint)>,
    /// Whether the letters come from an earlier topic with the same name, and have not been compared with this one yet.
    is_inherited: bool,
    /// Whether the trail has changed since it was read or written.
    pub(super) is_unstored: bool,
}

impl Trail {
    /// Reads the result of [`Self::encode`]. `topic_id` identifies the present dead letter topic.
    pub(super) fn decode(value: &str, topic_id: &str) -> Option<Self> {
        let (stored_id, letters) = value.split_once(' ')?;
        let letters = letters.split(' ').take(MAX_LETTERS).map(decode_letter).collect::<Option<Vec<_>>>()?;
        Some(Self { letters, is_inherited: stored_id != topic_id, is_unstored: false })
    }

    /// Returns `TOPIC_ID OFFSET:FINGERPRINT ...`, or `None` if the trail is empty.
    pub(super) fn encode(&self, topic_id: &str) -> Option<String> {
        let mut value = topic_id.to_owned();
        for (offset, fingerprint) in &self.letters {
            let _ = write!(value, " {offset}:{fingerprint:x}");
        }
        (!self.letters.is_empty()).then_some(value)
    }

    /// Adds a letter above all others, and thins out the older ones.
    pub(super) fn push(&mut self, offset: Offset, fingerprint: Fingerprint) {
        self.letters.push((offset, fingerprint));
        self.is_unstored = true;
        for index in (1..self.letters.len() - 1).rev() {
            let (older, newer) = (self.letters[index - 1].0, self.letters[index + 1].0);
            if newer - older <= (offset - newer).saturating_sub(DENSE_OFFSETS) / 4 {
                self.letters.remove(index);
            }
        }
    }

    /// Forgets the letters from `position` on, which a reset has asked to send again.
    pub(super) fn truncate(&mut self, position: Offset) {
        let before = self.letters.len();
        self.letters.retain(|(offset, _)| *offset < position);
        self.is_unstored |= self.letters.len() < before;
    }

    /// Reduces an inherited trail to the letters that the partition contains, and returns the offset after them. Returns `None`
    /// if there are none, or if the trail already belongs to this topic. `stored` are the partition's present offsets.
    pub(super) async fn adopt(
        &mut self,
        client: &Client,
        topic: &TopicName,
        partition: i32,
        stored: Range<Offset>,
    ) -> Result<Option<Offset>, Error> {
        if !self.is_inherited {
            return Ok(None);
        }
        self.letters.retain(|(offset, _)| stored.contains(offset));
        // A restored partition equals the deleted one up to some offset, for which a binary search looks. The search begins
        // with the first letter, which decides at once about a topic that was created again.
        let (mut equal, mut different) = (0, self.letters.len());
        while equal < different {
            let index = if equal == 0 { 0 } else { usize::midpoint(equal, different) };
            let (offset, expected) = self.letters[index];
            if read_fingerprint(client, topic, partition, offset).await? == Some(expected) {
                equal = index + 1;
            } else {
                different = index;
            }
        }
        self.letters.truncate(equal);
        (self.is_inherited, self.is_unstored) = (false, true);
        Ok(self.letters.last().map(|(offset, _)| offset + 1))
    }
}

fn decode_letter(text: &str) -> Option<(Offset, Fingerprint)> {
    let (offset, fingerprint) = text.split_once(':')?;
    let offset = offset.parse::<Offset>().ok().filter(|offset| *offset >= 0)?;
    Some((offset, Fingerprint::from_str_radix(fingerprint, 16).ok()?))
}

/// Returns `None` if the offset has no record.
async fn read_fingerprint(
    client: &Client,
    topic: &TopicName,
    partition: i32,
    offset: Offset,
) -> Result<Option<Fingerprint>, Error> {
    let (end, mask, mut found) = (offset + 1, TopicMask::default(), None);
    let mut cursor = Cursor::open(client, topic, std::iter::once((partition, offset..end)).collect()).await?;
    while !cursor.unread().is_empty() {
        let step = cursor.step(&mask, |_, record| {
            if record.offset == offset {
                found = Some(fingerprint(&record));
            }
            ControlFlow::Continue(())
        });
        step.await?;
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_trail_stays_short_and_its_gaps_grow_with_the_distance_from_its_end() {
        let mut trail = Trail::default();
        for offset in 0..10_000 {
            trail.push(offset, 0xab);
        }
        assert!(trail.letters.len() < 200 && trail.letters[0].0 == 0, "{trail:?}");
        for (older, newer) in trail.letters.iter().zip(&trail.letters[1..]) {
            assert!(newer.0 - older.0 <= ((9_999 - newer.0 - DENSE_OFFSETS) / 4).max(1), "{trail:?}");
        }
        let stored = trail.encode("old").unwrap();
        for (topic_id, is_inherited) in [("old", false), ("new", true)] {
            let read = Trail::decode(&stored, topic_id).unwrap();
            assert_eq!((&read.letters, read.is_inherited), (&trail.letters, is_inherited));
        }
        trail.truncate(0);
        assert_eq!(trail.encode("old"), None);
    }
}
