// SPDX-License-Identifier: Apache-2.0
//! Merges the small objects at the end of a chain into the next upload (docs/decisions/0043-small-objects-are-merged.md).
//!
//! Suppose that a chain ends with the objects 0-10, 10-20 and 20-30, and that the offsets 30 to 39 are due. The leader can
//! upload 10-40 instead of 30-40. That object continues 0-10, and contains the unchanged batches of its two *inputs*, 10-20
//! and 20-30. Its commit takes the inputs out of the chain, and the bucket manager deletes them later as duplicates.
//!
//! [`MergeRules`] selects the inputs, and [`merge_objects`] builds the object. A merge is always optional.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use odradek_log::AbortedTransaction;
use odradek_model::{LogStart, ObjectEntry, ObjectName, Timestamp, TopicIdPartition, TopicSettings};

use crate::blocks::Blocks;
use crate::error::FormatError;
use crate::footer::{FOOTER_READ_BYTES, Footer, FooterHeader, FooterState};
use crate::list::ObjectList;
use crate::object::ObjectBuilder;
use crate::uploader::Uploader;

/// The most bytes of records in a merged object. A footer is then below one per cent, and a merge needs little memory.
pub const MAX_MERGED_BYTES: u64 = 1 << 20;
/// The longest time whose uploads one object combines. It also limits what the loss of a single object costs.
const MAX_SPAN_MS: i64 = 86_400_000;
/// An object expires only as a whole, so it may cover at most this fraction of `retention.ms` and `retention.bytes`.
const RETENTION_DIVISOR: u64 = 8;
/// Inputs of this age are merged even if they are few, or a partition with a record every few hours would never merge. It is
/// the time in which a steady tiered partition collects the default number of inputs.
const MAX_WAIT_MS: i64 = 2 * 3_600_000;

/// When the objects of a partition are merged, and how large the result may be.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MergeRules {
    min_inputs: usize,
    max_bytes: u64,
    max_span_ms: i64,
    uploader: Option<Uploader>,
}

impl MergeRules {
    /// The rules for a topic. `min_inputs` is `remote.log.merge.min.objects`, and 0 switches merging off. Retention never
    /// becomes coarser than with the segments of an ordinary topic.
    pub fn new(min_inputs: usize, object_bytes: u64, settings: &TopicSettings) -> Self {
        let (retention_bytes, retention_ms) =
            if settings.cleanup.delete { (settings.retention_bytes, settings.retention_ms) } else { (None, None) };
        let max_bytes = MAX_MERGED_BYTES.min(object_bytes).min(settings.segment_bytes.into());
        let max_bytes = retention_bytes.map_or(max_bytes, |bytes| max_bytes.min(bytes / RETENTION_DIVISOR));
        let max_span_ms = MAX_SPAN_MS.min(settings.segment_ms);
        let max_span_ms = retention_ms.map_or(max_span_ms, |ms| max_span_ms.min(ms / RETENTION_DIVISOR as i64));
        Self { min_inputs, max_bytes: if min_inputs == 0 { 0 } else { max_bytes }, max_span_ms, uploader: None }
    }

    /// Takes only the objects of the uploader that merges them. The name of the result then proves its inputs and their
    /// substitutes, even if the result itself is lost.
    #[must_use]
    pub fn only_from(self, uploader: Uploader) -> Self {
        Self { uploader: Some(uploader), ..self }
    }

    /// The most bytes of records that a merged object may have.
    pub fn max_bytes(&self) -> u64 {
        self.max_bytes
    }

    /// The inputs for an upload of `new_bytes` that continues `list`, oldest first. Empty if no merge is due.
    ///
    /// An object is taken only if it is at most twice as large as the later ones together. So each merge enlarges it by
    /// half, which bounds how often a record is uploaded, and the objects that remain shrink geometrically towards the head.
    pub fn select(&self, list: &ObjectList, start: LogStart, new_bytes: u64, now_ms: Timestamp) -> Vec<ObjectEntry> {
        let (mut inputs, mut bytes) = (Vec::new(), new_bytes);
        for entry in list.single_objects().rev() {
            // A gap has to stay visible, and deleted records must not be uploaded again.
            let is_small = (1..=bytes.saturating_mul(2)).contains(&entry.record_bytes) && entry.name.base >= start.0;
            bytes = bytes.saturating_add(entry.record_bytes);
            let span_ms = now_ms.saturating_sub(entry.first_created_ms());
            let is_own = self.uploader.is_none_or(|uploader| uploader == Uploader::of(entry.name.id));
            if !is_small || !is_own || bytes > self.max_bytes || span_ms > self.max_span_ms {
                break;
            }
            inputs.push(*entry);
        }
        inputs.reverse();
        let has_waited = inputs.first().is_some_and(|oldest| now_ms.saturating_sub(oldest.created_ms) >= MAX_WAIT_MS);
        if inputs.len() >= self.min_inputs || has_waited { inputs } else { Vec::new() }
    }
}

/// The verified parts of an object that a merge needs.
#[derive(Debug)]
pub struct MergeInput {
    entry: ObjectEntry,
    batches: Bytes,
    aborted: Vec<AbortedTransaction>,
    list: ObjectList,
}

impl MergeInput {
    /// The bytes to read. They may omit the producers, which can be much larger than the records.
    pub fn range(entry: &ObjectEntry) -> Range<u64> {
        0..entry.size.min(entry.record_bytes.saturating_add(FOOTER_READ_BYTES))
    }

    /// Decodes the bytes of [`Self::range`]. Returns `None` if the index and the list do not fit into them.
    ///
    /// # Errors
    /// Fails if the object is damaged.
    pub fn decode(key: TopicIdPartition, entry: &ObjectEntry, bytes: &Bytes) -> Result<Option<Self>, FormatError> {
        let footer = bytes.get(entry.record_bytes as usize..).unwrap_or_default();
        let header = FooterHeader::from_start(key, entry, footer)?;
        if header.list_range().end > bytes.len() as u64 {
            return Ok(None);
        }
        let slice = |range: Range<u64>| bytes.slice(range.start as usize..range.end as usize);
        let index = header.decode_index(&slice(header.index_range()))?;
        let list = header.decode_list(&slice(header.list_range()))?;
        let (aborted, numbers, batches) = (index.aborted.clone(), 0..index.blocks.len(), slice(0..entry.record_bytes));
        Blocks::verify(Arc::new(index), numbers, batches.clone())?;
        Ok(Some(Self { entry: *entry, batches, aborted, list }))
    }

    /// Whether readers and retention treat the records the same if this object and the next one become one.
    ///
    /// The two must agree about the aborted transactions that cross their boundary. After a loss of power, the next leader
    /// writes a marker at another offset, and the old entry would then cover a later, committed transaction of that producer.
    fn can_join(&self, next: &ObjectEntry, next_aborted: &[AbortedTransaction]) -> bool {
        let crossing = |aborted: &[AbortedTransaction]| -> Vec<_> {
            let offsets = aborted.iter().map(|one| (one.producer_id, one.first_offset, one.last_offset));
            offsets.filter(|(_, first, last)| *first < next.name.base && *last >= next.name.base).collect()
        };
        (self.entry.name.id, self.entry.name.end) == (next.name.previous, next.name.base)
            && (self.entry.max_timestamp < 0) == (next.max_timestamp < 0)
            && crossing(&self.aborted) == crossing(next_aborted)
    }
}

/// Builds an object that replaces the newest of the `inputs`, and also contains the new `object` that continues them. Returns
/// `None` if not even the last input can be joined with it.
///
/// # Errors
/// Fails if a reader would reject the result.
pub fn merge_objects(
    key: TopicIdPartition,
    inputs: &[MergeInput],
    (object, footer): (&Bytes, &Footer),
    block_bytes: usize,
) -> Result<Option<(Bytes, Footer)>, FormatError> {
    let new = &footer.entry;
    let (mut next, mut from) = ((new, footer.state.aborted.as_slice()), inputs.len());
    while let Some(input) = inputs[..from].last().filter(|input| input.can_join(next.0, next.1)) {
        (next, from) = ((&input.entry, input.aborted.as_slice()), from - 1);
    }
    let inputs = &inputs[from..];
    let Some(first) = inputs.first() else { return Ok(None) };

    let bytes = inputs.iter().map(|input| input.batches.len()).sum::<usize>() + new.record_bytes as usize;
    let mut builder = ObjectBuilder::new(block_bytes, bytes).for_backup(footer.is_backup);
    let mut aborted = Vec::new();
    for input in inputs {
        builder.push(&input.batches)?;
        // The next object lists the others again.
        aborted.extend(input.aborted.iter().copied().filter(|one| one.last_offset < input.entry.name.end));
    }
    builder.push(&object[..new.record_bytes as usize])?;
    aborted.extend(footer.state.aborted.iter().copied());

    let span_ms = new.created_ms.saturating_sub(first.entry.first_created_ms()).clamp(0, u32::MAX.into()) as u32;
    let name = ObjectName { base: first.entry.name.base, previous: first.entry.name.previous, ..new.name };
    let state = FooterState { aborted, ..footer.state.clone() };
    let builder = builder.merging(new.merges.saturating_add(1), span_ms);
    builder.finish(key, name, &first.list.without_last(), state, new.created_ms).map(Some)
}

#[cfg(test)]
mod tests {
    use odradek_model::Offset;

    use super::*;
    use crate::decode_object;
    use crate::tests::{KEY, batch, footer_state};

    const HOUR_MS: i64 = 3_600_000;

    /// A chain with an object of ten offsets for each hour. Each object lists these aborted transactions of one producer.
    fn chain(aborted: &[&[(Offset, Offset)]]) -> Vec<(Bytes, Footer)> {
        let (mut objects, mut list) = (Vec::new(), ObjectList::new(16));
        for (previous, aborted) in (0..).zip(aborted) {
            let base = previous as Offset * 10;
            let name = ObjectName { generation: 1, base, end: base + 10, leader_epoch: 2, id: previous + 1, previous };
            let mut builder = ObjectBuilder::new(200, 0);
            builder.push(&batch(base..name.end, 1)).unwrap();
            let abort = |&(first_offset, last_offset): &(Offset, Offset)| AbortedTransaction {
                producer_id: 1,
                first_offset,
                last_offset,
                last_stable_offset: 0,
            };
            let state = FooterState { aborted: aborted.iter().map(abort).collect(), ..footer_state() };
            let object = builder.finish(KEY, name, &list, state, previous as i64 * HOUR_MS).unwrap();
            list = object.1.list.clone();
            objects.push(object);
        }
        objects
    }

    /// Merges all objects, and returns the result as a reader decodes it.
    fn merge(objects: &[(Bytes, Footer)]) -> Option<(Bytes, Footer)> {
        let ((object, footer), earlier) = objects.split_last().unwrap();
        let decode = |(bytes, footer): &(Bytes, Footer)| MergeInput::decode(KEY, &footer.entry, bytes).unwrap();
        let inputs: Vec<_> = earlier.iter().filter_map(decode).collect();
        let (merged, footer) = merge_objects(KEY, &inputs, (object, footer), 200).unwrap()?;
        Some(decode_object(KEY, &footer.entry.name, &merged).unwrap())
    }

    fn offsets(aborted: &[AbortedTransaction]) -> Vec<(Offset, Offset)> {
        aborted.iter().map(|one| (one.first_offset, one.last_offset)).collect()
    }

    #[test]
    fn a_merged_object_has_each_batch_and_each_aborted_transaction_once() {
        let (batches, Footer { entry, list, state, .. }) =
            merge(&chain(&[&[(1, 2), (5, 25)], &[(5, 25)], &[(5, 25), (27, 99)]])).unwrap();
        assert_eq!(batches, [0, 10, 20].map(|base| batch(base..base + 10, 1)).concat());
        assert_eq!(offsets(&state.aborted), [(1, 2), (5, 25), (27, 99)]);
        assert_eq!((entry.name.base, entry.name.end, entry.merges, entry.first_created_ms()), (0, 30, 1, 0));
        assert_eq!(list.entries_from(0), [entry]);
    }

    #[test]
    fn objects_that_disagree_about_a_transaction_stay_apart() {
        for disagreeing in [[&[(5, 25)][..], &[(5, 10)], &[]], [&[(5, 15)], &[], &[]], [&[], &[(5, 10)], &[]]] {
            let objects = chain(&disagreeing);
            let (_, Footer { entry, list, state, .. }) = merge(&objects).unwrap();
            assert_eq!(list.entries_from(0), [objects[0].1.entry, entry]);
            assert_eq!(offsets(&state.aborted), disagreeing[1]);
            assert!(merge(&objects[..2]).is_none());
        }
    }

    #[test]
    fn a_merge_stays_within_an_eighth_of_the_retention_and_within_a_segment() {
        let (_, head) = chain(&[&[][..]; 10]).pop().unwrap();
        let bytes = head.entry.record_bytes;
        let count = |min_inputs: usize, start: Offset, settings: &TopicSettings| {
            let rules = MergeRules::new(min_inputs, 16 << 20, settings);
            rules.select(&head.list, LogStart(start), bytes, 10 * HOUR_MS).len()
        };
        let usual = TopicSettings::default;
        assert_eq!([count(8, 0, &usual()), count(0, 0, &usual()), count(8, 41, &usual())], [10, 0, 5]);
        assert_eq!([count(1, 90, &usual()), count(8, 90, &usual())], [1, 0], "a few young objects wait");
        let select = |id| {
            let rules = MergeRules::new(1, 16 << 20, &usual()).only_from(Uploader::of(id));
            rules.select(&head.list, LogStart(0), bytes, 10 * HOUR_MS).len()
        };
        assert_eq!([select(11), select(1 << 32)], [10, 0], "the objects of another leader stay");
        for limited in [
            TopicSettings { retention_ms: Some(8 * 3 * HOUR_MS), ..usual() },
            TopicSettings { segment_ms: 3 * HOUR_MS, ..usual() },
            TopicSettings { retention_bytes: Some(8 * 4 * bytes), ..usual() },
            TopicSettings { segment_bytes: 4 * bytes as u32, ..usual() },
        ] {
            assert_eq!(count(8, 0, &limited), 3, "{limited:?}");
        }
    }
}
