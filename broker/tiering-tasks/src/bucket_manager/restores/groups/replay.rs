// SPDX-License-Identifier: Apache-2.0
//! Replays one partition of `__consumer_offsets`, and keeps the committed offsets for one topic.
//!
//! The offsets of a transaction count once its commit marker follows. As in the coordinator, the later record then wins, whatever
//! the order of the markers is.
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use odradek_model::{Offset, ProducerId, TopicId, TopicName};
use odradek_records::{Batch, Batches, ControlRecord};

use super::DecodeOffset;

/// The memory of one replay, which is enough for 15,000 offsets of one coordinator. At most 32 replays run at a time.
const MAX_BYTES: usize = 2 << 20;
/// The memory of an entry, besides the id of its group.
const ENTRY_BYTES: usize = 112;

/// For each group and partition, the position of the latest record, and its offset unless it is a tombstone.
type Entries = BTreeMap<(Arc<str>, i32), (Offset, Option<Offset>)>;

pub(super) struct Replay {
    decode: DecodeOffset,
    name: TopicName,
    id: TopicId,
    partitions: usize,
    committed: Entries,
    transactions: BTreeMap<ProducerId, Entries>,
    bytes: usize,
}

impl Replay {
    /// Only the first `partitions` partitions of the topic count.
    pub(super) fn new(decode: DecodeOffset, name: TopicName, id: TopicId, partitions: usize) -> Self {
        Self { decode, name, id, partitions, committed: Entries::new(), transactions: BTreeMap::new(), bytes: 0 }
    }

    /// Applies the batches whose last offset lies within `offsets`.
    pub(super) fn apply(&mut self, batches: &[u8], offsets: &Range<Offset>) -> Result<(), String> {
        for batch in Batches::new(batches) {
            let batch = batch.map_err(|error| error.to_string())?;
            if offsets.contains(&batch.header.last_offset()) {
                self.apply_batch(&batch)?;
            }
            if self.bytes > MAX_BYTES {
                return Err("it contains too many offsets for the topic".to_owned());
            }
        }
        Ok(())
    }

    fn apply_batch(&mut self, batch: &Batch<'_>) -> Result<(), String> {
        let (header, records) = (&batch.header, batch.records().map_err(|error| error.to_string())?);
        for record in records.iter() {
            let record = record.map_err(|error| error.to_string())?;
            if header.is_control() {
                match ControlRecord::parse(record.key, record.value).map_err(|error| error.to_string())? {
                    ControlRecord::Commit { .. } => self.end_transaction(header.producer_id, true),
                    ControlRecord::Abort { .. } => self.end_transaction(header.producer_id, false),
                    ControlRecord::ClearProducers | ControlRecord::Other { .. } => {}
                }
                continue;
            }
            let Some(key) = record.key else { continue };
            let Some(stored) = (self.decode)(key, record.value)? else { continue };
            if *stored.topic != *self.name.as_str() || !(0..self.partitions as i32).contains(&stored.partition) {
                continue;
            }
            // An offset with another id belongs to an earlier topic with this name.
            let offset = stored.value.filter(|(offset, id)| *offset >= 0 && (id.is_zero() || *id == self.id));
            let position = header.base_offset + Offset::from(record.offset_delta);
            let (key, entry) = ((stored.group, stored.partition), (position, offset.map(|(offset, _)| offset)));
            if header.is_transactional() {
                let bytes = entry_bytes(&key.0);
                if self.transactions.entry(header.producer_id).or_default().insert(key, entry).is_none() {
                    self.bytes += bytes;
                }
            } else {
                self.commit(key, entry);
            }
        }
        Ok(())
    }

    fn end_transaction(&mut self, producer: ProducerId, is_commit: bool) {
        for (key, entry) in self.transactions.remove(&producer).unwrap_or_default() {
            self.bytes -= entry_bytes(&key.0);
            if is_commit {
                self.commit(key, entry);
            }
        }
    }

    fn commit(&mut self, key: (Arc<str>, i32), entry: (Offset, Option<Offset>)) {
        let (bytes, old) = (entry_bytes(&key.0), self.committed.remove(&key));
        self.bytes -= old.map_or(0, |_| bytes);
        let latest = old.map_or(entry, |old| old.max(entry));
        // A tombstone is only needed to override the earlier record of an open transaction.
        if latest.1.is_some() || !self.transactions.is_empty() {
            self.bytes += bytes;
            self.committed.insert(key, latest);
        }
    }

    /// The offsets of each group by partition. Transactions that are still open do not count.
    pub(super) fn into_groups(self) -> BTreeMap<Arc<str>, BTreeMap<i32, Offset>> {
        let mut groups = BTreeMap::<_, BTreeMap<_, _>>::new();
        for ((group, partition), (_, offset)) in self.committed {
            if let Some(offset) = offset {
                groups.entry(group).or_default().insert(partition, offset);
            }
        }
        groups
    }
}

fn entry_bytes(group: &str) -> usize {
    ENTRY_BYTES + group.len()
}

#[cfg(test)]
mod tests {
    use odradek_model::{ProducerIdAndEpoch, TransactionVersion};
    use odradek_records::{BatchBuilder, BatchOptions, TransactionMarker};

    use super::*;
    use crate::OffsetRecord;

    /// A record of the group `g` for the first partition of the topic, or the marker of a transaction.
    #[derive(Clone, Copy, Debug)]
    enum Entry {
        Plain(u8),
        Tombstone,
        /// An offset for an earlier topic with the same name.
        Foreign(u8),
        Pending(u8),
        Marker(bool),
    }

    fn id(last: u8) -> TopicId {
        TopicId(format!("{last:032x}").parse().unwrap())
    }

    /// A value consists of the offset and the last byte of the topic's id.
    const DECODE: DecodeOffset = |_, value| {
        let value = value.map(|value| (value[0].into(), id(value[1])));
        Ok(Some(OffsetRecord { group: "g".into(), topic: "t".into(), partition: 0, value }))
    };

    fn batch(base_offset: Offset, entry: Entry) -> Vec<u8> {
        let (options, value) = match entry {
            Entry::Plain(offset) => (BatchOptions::default(), Some([offset, 1])),
            Entry::Tombstone => (BatchOptions::default(), None),
            Entry::Foreign(offset) => (BatchOptions::default(), Some([offset, 2])),
            Entry::Pending(offset) => (BatchOptions::transactional(7, 0, 0), Some([offset, 0])),
            Entry::Marker(is_commit) => {
                let producer = ProducerIdAndEpoch { id: 7, epoch: 0 };
                let marker =
                    TransactionMarker { producer, coordinator_epoch: 0, is_commit, version: TransactionVersion::V1 };
                let (mut batch, mut bytes) = (BatchBuilder::marker(marker, 0), Vec::new());
                batch.assign(base_offset, 0, None);
                batch.write_to(&mut bytes);
                return bytes;
            }
        };
        let mut builder = BatchBuilder::new(BatchOptions { base_offset, ..options });
        builder.append(0, Some(b"key".as_slice()), value.as_ref().map(<[u8; 2]>::as_slice), &[]);
        builder.build().to_vec()
    }

    #[test]
    fn only_offsets_that_were_committed_below_the_end_count() {
        use Entry::{Foreign, Marker, Pending, Plain, Tombstone};
        for (entries, end, expected) in [
            (&[Plain(1), Plain(2)][..], 1, Some(1)),
            (&[Plain(1), Pending(2), Marker(true)], 3, Some(2)),
            (&[Plain(1), Pending(2), Marker(true)], 2, Some(1)),
            (&[Plain(1), Pending(2), Marker(false), Marker(true)], 4, Some(1)),
            (&[Pending(2), Plain(1), Marker(true)], 3, Some(1)),
            (&[Pending(2), Tombstone, Marker(true)], 3, None),
            (&[Plain(1), Tombstone], 2, None),
            (&[Foreign(1)], 1, None),
        ] {
            let batches: Vec<u8> = (0..).zip(entries).flat_map(|(offset, entry)| batch(offset, *entry)).collect();
            let mut replay = Replay::new(DECODE, TopicName::new("t").unwrap(), id(1), 1);
            replay.apply(&batches, &(0..end)).unwrap();
            assert_eq!(replay.into_groups().get("g").map(|offsets| offsets[&0]), expected, "{entries:?} up to {end}");
        }
    }
}
