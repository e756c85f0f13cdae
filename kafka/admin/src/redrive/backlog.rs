// SPDX-License-Identifier: Apache-2.0
//! Finds the dead letters of a group that no redrive has sent yet.

use std::collections::BTreeMap;

use odradek_client::{Client, ConsumedRecord};
use odradek_model::{Offset, TopicName, TopicPartition};

use super::sent::SentLetters;
use crate::error::{Error, topic_name};
use crate::group;
use crate::overview::REDRIVE_SUFFIX;
use crate::records::{Ranges, RecordId, stored_ranges};
use crate::settings::{self, dead_letter_topic};

/// Name prefix of the headers that a broker adds to a dead letter.
pub(crate) const HEADER_PREFIX: &[u8] = b"__dlq.errors.";

/// The part of a dead letter topic that lies beyond the position of a group's redrives.
#[derive(Debug)]
pub struct Backlog {
    pub(crate) group: String,
    /// The dead letter topic.
    pub topic: TopicName,
    /// The position in each partition, including the partitions without unread letters.
    pub(super) starts: BTreeMap<TopicPartition, Offset>,
    pub(crate) ranges: Ranges,
    pub(crate) sent: SentLetters,
    /// Whether an earlier redrive has stored a position.
    has_position: bool,
    /// Whether the position comes from before a restore of the topic. No reset to the beginning takes effect until a redrive
    /// has stored that position.
    pub is_restored: bool,
}

impl Backlog {
    /// Reads the state of the group's redrives. Changes nothing.
    ///
    /// # Errors
    /// Fails if the group is not a share group or has no dead letter topic, or if its settings, the offsets or the state
    /// cannot be read.
    pub async fn find(client: &mut Client, group: &str) -> Result<Self, Error> {
        group::check_is_queue(client, group).await?;
        let settings = settings::group_settings(client, group).await?;
        let topic = topic_name(dead_letter_topic(&settings).ok_or_else(|| {
            Error::Conflict(format!("group {group} has no dead letter topic; `odradek queue create {group}` adds one"))
        })?)?;
        // Read before the position: a running redrive deletes entries after it has moved the position past them.
        let mut sent = Box::pin(SentLetters::load(client, group, &topic)).await?;
        let positions = client.share_start_offsets(&format!("{group}{REDRIVE_SUFFIX}")).await?;
        let (mut starts, mut ranges, mut is_restored) = (BTreeMap::new(), Vec::new(), false);
        for (index, stored) in stored_ranges(client, &topic).await? {
            let partition = TopicPartition { topic: topic.clone(), partition: index };
            let mut start = positions.get(&partition).copied().unwrap_or(0).max(stored.start).min(stored.end);
            let restored = Box::pin(sent.adopt(client, &topic, index, stored.clone())).await?;
            // The brokers start the group at the beginning of a new topic. Any other position was set after the restore.
            if let Some(position) = restored.filter(|_| start == stored.start) {
                (start, is_restored) = (position, true);
            }
            sent.trail(index).truncate(start);
            starts.insert(partition, start);
            ranges.push((index, start..stored.end));
        }
        Ok(Self {
            group: group.to_owned(),
            topic,
            starts,
            ranges: ranges.into_iter().collect(),
            sent,
            has_position: !positions.is_empty(),
            is_restored,
        })
    }

    /// A warning if an earlier redrive may have sent some of these letters, and the account cannot find out which.
    pub(crate) fn missing(&self) -> Option<String> {
        self.sent.missing().filter(|_| self.has_position && self.ranges.offsets() > 1)
    }

    /// An upper bound for the number of letters: the topic can also hold the letters of other groups.
    pub(crate) fn letters(&self) -> i64 {
        let is_unread = |id: &RecordId| self.ranges.get(id.partition).is_some_and(|range| range.contains(&id.offset));
        self.ranges.offsets() - self.sent.ids().filter(is_unread).count() as i64
    }
}

/// The value of a header that the broker has added. Those follow the job's own headers, which can have the same names.
pub(crate) fn letter_header<'a>(record: &ConsumedRecord<'a>, name: &[u8]) -> Option<&'a str> {
    let last = record.headers.iter().filter(|one| one.key.strip_prefix(HEADER_PREFIX) == Some(name)).last()?;
    str::from_utf8(last.value?).ok()
}

/// The topic that the job of a dead letter came from. `None` for other records.
pub fn source_topic(record: &ConsumedRecord<'_>) -> Option<TopicName> {
    TopicName::new(letter_header(record, b"topic")?).ok()
}
