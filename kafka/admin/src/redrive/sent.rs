// SPDX-License-Identifier: Apache-2.0
//! Remembers the dead letters that a redrive has sent ahead of its position.
//!
//! Suppose that a filter selects offset 7, but not 5 and 6. The position must stay at 5, and the next redrive must not send
//! 7 again. The redrive therefore writes the key `0:7 GROUP` to the compacted topic `DEAD_LETTER_TOPIC.redriven`, and deletes
//! that key once the position has passed 7. The value is the letter's fingerprint and the id of its topic. The entry thus
//! applies to the same letter in a restored topic, but not to another letter that gets the same offset after a truncation or in
//! a recreated topic.
//!
//! The same topic stores the [`Trail`] of each partition, with keys such as `trail:0 GROUP`.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{ControlFlow, Range};

use bytes::Bytes;
use odradek_client::{Acks, Client, NewRecord, TopicWriter};
use odradek_model::{Offset, TopicName};

use super::trail::{Fingerprint, Trail};
use crate::error::{Error, topic_name};
use crate::position::now_ms;
use crate::records::{Cursor, RecordId, TopicMask, stored_ranges};
use crate::settings::{topic_settings, value_of};
use crate::topic::{self, NewTopic};

/// Follows the name of the dead letter topic in the name of the topic with the entries.
pub(crate) const SENT_LETTERS_SUFFIX: &str = ".redriven";
/// Entries of one group. They take about 6 MB, and their ids take another 3 MB while they are being deleted.
const MAX_ENTRIES: usize = 100_000;
/// Trails of one group that are read, in at most 1 MiB. A dead letter topic usually has a single partition.
const MAX_TRAILS: usize = 128;
const TRAIL_PREFIX: &str = "trail:";
/// Entries in one write, which stays below 1 MiB even with the longest group id.
const WRITE_ENTRIES: usize = 1000;
/// Each redrive reads the whole topic, and compaction leaves the active segment alone, so segments are small.
const TOPIC_SETTINGS: [(&str, &str); 2] = [("cleanup.policy", "compact"), ("segment.bytes", "4194304")];

#[derive(Clone, Copy, Debug)]
struct Entry {
    fingerprint: Fingerprint,
    /// Whether the letter was in an earlier topic with the same name. This topic may have another letter at its offset.
    is_inherited: bool,
}

#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent flags")]
pub(crate) struct SentLetters {
    topic: String,
    group: String,
    /// The id of the dead letter topic.
    source_id: String,
    entries: BTreeMap<RecordId, Entry>,
    /// The entries that were added or removed since the last write.
    unstored: BTreeSet<RecordId>,
    /// The trail of each partition.
    trails: BTreeMap<i32, Trail>,
    /// Whether a write of trails has failed, so that this redrive attempts no more.
    skips_trails: bool,
    /// Whether the account may not even find out if the topic exists.
    is_hidden: bool,
    /// Whether the topic exists, but the account may not read it.
    is_unreadable: bool,
    /// Whether the topic contains records that no redrive has written.
    is_foreign: bool,
    writer: Option<TopicWriter>,
}

impl SentLetters {
    pub(super) async fn load(client: &mut Client, group: &str, source: &TopicName) -> Result<Self, Error> {
        let mut sent =
            Self { topic: format!("{source}{SENT_LETTERS_SUFFIX}"), group: group.to_owned(), ..Self::default() };
        let described = client.topics(Some(std::slice::from_ref(source))).await?;
        sent.source_id = described.first().map_or_default(|topic| topic.topic_id.to_string());
        // A topic whose name would be too long cannot exist.
        let Ok(topic) = TopicName::new(&sent.topic) else { return Ok(sent) };
        if let Err(error) = client.topics(Some(std::slice::from_ref(&topic))).await.map_err(Error::from) {
            sent.is_hidden = error.is_denied();
            return if sent.is_hidden || error.is_not_found() { Ok(sent) } else { Err(error) };
        }
        match Box::pin(sent.read(client, &topic)).await {
            Err(error) if error.is_denied() => sent.is_unreadable = true,
            outcome => outcome?,
        }
        Ok(sent)
    }

    async fn read(&mut self, client: &Client, topic: &TopicName) -> Result<(), Error> {
        let (ranges, mask) = (stored_ranges(client, topic).await?, TopicMask::default());
        let mut cursor = Cursor::open(client, topic, ranges.into_iter().collect()).await?;
        while !cursor.unread().is_empty() {
            let step = cursor.step(&mask, |_, record| {
                self.replay(record.key.unwrap_or_default(), record.value.unwrap_or_default());
                ControlFlow::Continue(())
            });
            step.await?;
        }
        Ok(())
    }

    /// Fails if there may be entries that this account cannot read. It can still count and show letters, but would
    /// send some twice.
    pub(super) fn check_is_readable(&self) -> Result<(), Error> {
        if self.is_unreadable {
            return Err(Error::Conflict(format!(
                "this account needs the Read permission on topic {}, which records the dead letters that were sent",
                self.topic
            )));
        }
        Ok(())
    }

    fn replay(&mut self, key: &[u8], value: &[u8]) {
        let [key, value] = [key, value].map(|bytes| str::from_utf8(bytes).unwrap_or_default());
        if let Some((partition, group)) = key.strip_prefix(TRAIL_PREFIX).and_then(|rest| rest.split_once(' '))
            && let Ok(partition) = partition.parse::<i32>()
        {
            if group == self.group {
                self.trails.remove(&partition);
                let trail = Trail::decode(value, &self.source_id).filter(|_| self.trails.len() < MAX_TRAILS);
                self.trails.extend(trail.map(|trail| (partition, trail)));
            }
            return;
        }
        let entry = key.split_once(' ').and_then(|(id, group)| Some((id.parse::<RecordId>().ok()?, group)));
        self.is_foreign |= entry.is_none() && !value.is_empty();
        let Some((id, _)) = entry.filter(|(_, group)| *group == self.group) else { return };
        self.entries.remove(&id);
        if let Some((fingerprint, source_id)) = value.split_once(' ')
            && let Ok(fingerprint) = Fingerprint::from_str_radix(fingerprint, 16)
            && self.entries.len() < MAX_ENTRIES
        {
            self.entries.insert(id, Entry { fingerprint, is_inherited: source_id != self.source_id });
        }
    }

    /// Compares what is known about an earlier topic with a partition of `source`, which contains the offsets `stored`. If the
    /// partition was restored, returns the offset after the letters that the position had passed.
    pub(super) async fn adopt(
        &mut self,
        client: &Client,
        source: &TopicName,
        partition: i32,
        stored: Range<Offset>,
    ) -> Result<Option<Offset>, Error> {
        let beyond_end = RecordId { partition, offset: stored.end }..=RecordId { partition, offset: Offset::MAX };
        let obsolete: Vec<_> =
            self.entries.range(beyond_end).filter(|(_, entry)| entry.is_inherited).map(|(id, _)| *id).collect();
        for id in obsolete {
            self.entries.remove(&id);
            self.unstored.insert(id);
        }
        match self.trails.get_mut(&partition) {
            Some(trail) => trail.adopt(client, source, partition, stored).await,
            None => Ok(None),
        }
    }

    /// The trail of a partition, which is empty at first.
    pub(super) fn trail(&mut self, partition: i32) -> &mut Trail {
        self.trails.entry(partition).or_default()
    }

    /// Writes the trails that have changed. Only a restore needs them, so a failure does not end the redrive, and is returned
    /// once as a warning. Can be cancelled and repeated.
    pub(super) async fn store_trails(&mut self, client: &mut Client) -> Option<String> {
        if self.is_hidden || self.skips_trails {
            return None;
        }
        let error = self.write_trails(client).await.err()?;
        self.skips_trails = true;
        Some(format!(
            "If the dead letter topic is ever restored from a backup, the next redrive repeats these letters: {error}."
        ))
    }

    async fn write_trails(&mut self, client: &mut Client) -> Result<(), Error> {
        let changed: Vec<_> =
            self.trails.iter().filter(|(_, trail)| trail.is_unstored).map(|(partition, _)| *partition).collect();
        for partition in changed {
            self.connect(client).await?;
            let key = Some(Bytes::from(format!("{TRAIL_PREFIX}{partition} {}", self.group)));
            let value = self.trails[&partition].encode(&self.source_id).map(Bytes::from);
            let record = NewRecord { key, value, headers: Vec::new(), timestamp: now_ms() };
            self.writer.as_mut().expect("the writer is connected").write(vec![record]).await?;
            self.trail(partition).is_unstored = false;
        }
        Ok(())
    }

    /// A warning if the entries are unknown.
    pub(super) fn missing(&self) -> Option<String> {
        (self.is_hidden || self.is_unreadable).then(|| {
            format!(
                "This account may not read topic {}. If an earlier redrive kept some dead letters, the letters that it \
                 sent count as not sent.",
                self.topic
            )
        })
    }

    /// The letters that are known to be sent without reading them.
    pub(super) fn ids(&self) -> impl Iterator<Item = RecordId> {
        self.entries.iter().filter(|(_, entry)| !entry.is_inherited).map(|(id, _)| *id)
    }

    pub(crate) fn contains(&self, id: RecordId, fingerprint: Fingerprint) -> bool {
        self.entries.get(&id).is_some_and(|entry| entry.fingerprint == fingerprint)
    }

    /// Fails unless one more entry can be stored. The redrive calls this before it sends the letter.
    pub(super) async fn prepare_insert(&mut self, client: &mut Client) -> Result<(), Error> {
        if self.entries.len() >= MAX_ENTRIES {
            return Err(Error::Conflict(format!(
                "at most {MAX_ENTRIES} dead letters can be sent ahead of older ones; redrive the older letters first"
            )));
        }
        self.connect(client).await
    }

    pub(super) fn insert(&mut self, id: RecordId, fingerprint: Fingerprint) {
        self.entries.insert(id, Entry { fingerprint, is_inherited: false });
        self.unstored.insert(id);
    }

    /// Removes the entries that are no longer needed, and writes all changes. Can be cancelled and repeated.
    pub(super) async fn store(
        &mut self,
        client: &mut Client,
        is_needed: impl Fn(RecordId) -> bool,
    ) -> Result<(), Error> {
        self.entries.retain(|id, _| {
            let is_kept = is_needed(*id);
            self.unstored.extend((!is_kept).then_some(*id));
            is_kept
        });
        while !self.unstored.is_empty() {
            self.connect(client).await?;
            let records: Vec<_> = self.unstored.iter().take(WRITE_ENTRIES).map(|id| self.record(*id)).collect();
            self.writer.as_mut().expect("the writer is connected").write(records).await?;
            for _ in 0..WRITE_ENTRIES {
                self.unstored.pop_first();
            }
        }
        Ok(())
    }

    /// The record for an entry, or a tombstone if there is no such entry.
    fn record(&self, id: RecordId) -> NewRecord {
        let key = Some(Bytes::from(format!("{id} {}", self.group)));
        let value =
            self.entries.get(&id).map(|entry| Bytes::from(format!("{:x} {}", entry.fingerprint, self.source_id)));
        NewRecord { key, value, headers: Vec::new(), timestamp: now_ms() }
    }

    async fn connect(&mut self, client: &mut Client) -> Result<(), Error> {
        if self.writer.is_none() {
            let writer = Box::pin(self.open_writer(client))
                .await
                .map_err(|error| Error::Conflict(format!("cannot record which dead letters were sent: {error}")))?;
            self.writer = Some(writer);
        }
        Ok(())
    }

    async fn open_writer(&self, client: &mut Client) -> Result<TopicWriter, Error> {
        let settings = BTreeMap::from(TOPIC_SETTINGS.map(|(name, value)| (name.to_owned(), value.to_owned())));
        let new = NewTopic { name: self.topic.clone(), partitions: Some(1), replicas: None, settings };
        topic::create_if_missing(client, &new).await?;
        let settings = topic_settings(client, &topic_name(&self.topic)?).await.unwrap_or_default();
        let is_compacted = value_of(&settings, "cleanup.policy").is_none_or(|policy| policy.contains("compact"));
        let has_own_entries = !self.entries.is_empty() || !self.unstored.is_empty();
        if !has_own_entries && (self.is_foreign || !is_compacted) {
            return Err(Error::Conflict(format!(
                "topic {} has other records or is not compacted, so it seems to belong to an application",
                self.topic
            )));
        }
        let mut writer = TopicWriter::new(client, topic_name(&self.topic)?, Some(0), Acks::All).await?;
        // A tombstone for an offset that no letter has reveals a missing Write permission.
        writer.write(vec![self.record(RecordId { partition: 0, offset: -1 })]).await?;
        Ok(writer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_applies_to_one_letter_of_one_group_until_it_is_deleted() {
        let mut sent = SentLetters { group: "a b".to_owned(), source_id: "new".to_owned(), ..SentLetters::default() };
        for (key, value) in [("0:1 a b", "50"), ("0:2 a", "50"), ("0:3 a b", "50"), ("0:3 a b", ""), ("0:4 a b", "49")]
        {
            sent.replay(key.as_bytes(), format!("{value} new").as_bytes());
        }
        // An entry from an earlier topic applies only to the same letter, which a restore has brought back.
        sent.replay(b"0:5 a b", b"49 old");
        sent.replay(b"0:6 a b", b"50 old");
        let found = [1, 2, 3, 4, 5, 6].map(|offset| sent.contains(RecordId { partition: 0, offset }, 0x50));
        assert_eq!(found, [true, false, false, false, false, true]);
        assert_eq!(sent.ids().map(|id| id.offset).collect::<Vec<_>>(), [1, 4]);
    }
}
