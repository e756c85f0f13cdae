// SPDX-License-Identifier: Apache-2.0
//! Decides which records of a tiered partition have expired, and which segments may leave a volume.
//!
//! `retention.ms` and `retention.bytes` apply to the whole log. Only the leader evaluates them, with [`Retention`], and the
//! result takes effect once the controller has committed the new log start. `local.retention.*` and a filling volume only
//! remove local copies of uploaded records, so each replica decides about those itself. This module deletes nothing.

use std::collections::BTreeMap;
use std::ops::Range;

use odradek_log::SegmentSpan;
use odradek_model::{
    BucketState, ObjectEntry, ObjectName, Offset, Planted, TieredObjects, Timestamp, TopicIdPartition, TopicSettings,
};

use crate::PlantedBug;

/// The number of list entries that a leader keeps beyond the log start. They take less than 1 KiB for each partition, and
/// steady retention reads the list only for every eighth object.
const MAX_KEPT_ENTRIES: usize = 8;

/// The time from which an object's age counts.
pub(crate) fn retention_timestamp(entry: &ObjectEntry) -> Timestamp {
    if entry.max_timestamp < 0 { entry.created_ms } else { entry.max_timestamp }
}

/// The bytes of a chain's records up to and including this object.
fn bytes_through(entry: &ObjectEntry) -> u64 {
    entry.bytes_before.saturating_add(entry.record_bytes)
}

/// A limit on age and a limit on size. `None` is unlimited.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Limits {
    pub(crate) age_ms: Option<i64>,
    pub(crate) bytes: Option<u64>,
}

/// How many of the oldest segments exceed a pair of limits.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Expiry {
    /// The end of the last such segment, or 0 if there is none.
    pub end: Offset,
    /// When the next segment will be too old.
    pub due_ms: Option<Timestamp>,
}

impl Limits {
    /// `retention.ms` and `retention.bytes`, if the topic's policy applies them.
    pub(crate) fn of_whole_log(settings: &TopicSettings) -> Self {
        if settings.cleanup.delete {
            Self { age_ms: settings.retention_ms, bytes: settings.retention_bytes }
        } else {
            Self::default()
        }
    }

    fn due_ms(self, timestamp: Timestamp) -> Option<Timestamp> {
        self.age_ms.map(|age_ms| timestamp.saturating_add(age_ms).saturating_add(1))
    }

    /// As in Kafka, records exceed the size only if the records after them still reach it.
    fn are_exceeded(self, timestamp: Timestamp, later_bytes: u64, now_ms: Timestamp) -> bool {
        self.due_ms(timestamp).is_some_and(|due_ms| due_ms <= now_ms)
            || self.bytes.is_some_and(|limit| later_bytes >= limit)
    }

    /// Evaluates the segments that end at or below `up_to`. `segments` must reach the log end.
    pub(crate) fn expiry(
        self,
        segments: &[SegmentSpan],
        up_to: Offset,
        timestamp: impl Fn(&SegmentSpan) -> Timestamp,
        now_ms: Timestamp,
    ) -> Expiry {
        let mut later_bytes: u64 = segments.iter().map(|segment| segment.bytes).sum();
        let mut end = 0;
        for segment in segments.iter().take_while(|segment| segment.base < segment.end && segment.end <= up_to) {
            later_bytes -= segment.bytes;
            if !self.are_exceeded(timestamp(segment), later_bytes, now_ms) {
                return Expiry { end, due_ms: self.due_ms(timestamp(segment)) };
            }
            end = segment.end;
        }
        Expiry { end, due_ms: None }
    }
}

/// The segments that end above `offset`.
pub fn segments_from(segments: &[SegmentSpan], offset: Offset) -> &[SegmentSpan] {
    &segments[segments.partition_point(|segment| segment.end <= offset)..]
}

/// Applies `local.retention.*` to the segments that end at or below `up_to`. Ages count from the append, because the
/// timestamps of delayed jobs lie in the future.
pub fn local_expiry(segments: &[SegmentSpan], up_to: Offset, settings: &TopicSettings, now_ms: Timestamp) -> Expiry {
    if settings.tiering.is_copy_disabled {
        return Expiry::default();
    }
    let limits = Limits { age_ms: settings.local_retention_ms(), bytes: settings.local_retention_bytes() };
    limits.expiry(segments, up_to, |segment| segment.last_append_ms, now_ms)
}

/// Chooses the broker's oldest segments until they add up to `excess_bytes`, and returns the new local starts. `uploaded`
/// lists the segments that each replica may delete, oldest first.
pub fn early_deletions(
    uploaded: impl IntoIterator<Item = (TopicIdPartition, Vec<SegmentSpan>)>,
    mut excess_bytes: u64,
) -> BTreeMap<TopicIdPartition, Offset> {
    let mut candidates = Vec::new();
    for (key, segments) in uploaded {
        // A segment cannot go before an earlier segment of its log, even if the clock went back between them.
        let mut appended_ms = Timestamp::MIN;
        for segment in segments {
            appended_ms = appended_ms.max(segment.last_append_ms);
            candidates.push((appended_ms, key, segment.end, segment.bytes));
        }
    }
    candidates.sort_unstable();
    let mut starts = BTreeMap::new();
    for (_, key, end, bytes) in candidates {
        if excess_bytes == 0 {
            break;
        }
        starts.insert(key, end);
        excess_bytes = excess_bytes.saturating_sub(bytes);
    }
    starts
}

/// Whether a filling volume needs the active segment rolled. While producers write, the uploads never reach that segment's end,
/// so it would keep up to `segment.bytes` of uploaded records. `min_bytes` prevents a roll for every few batches.
pub fn needs_early_roll(segments: &[SegmentSpan], uploaded_end: Offset, min_bytes: u64) -> bool {
    matches!(segments, [active] if active.base < uploaded_end && uploaded_end < active.end && active.bytes >= min_bytes)
}

/// The parts of a leader's log that retention depends on.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RetainedLog<'a> {
    pub(crate) state: &'a BucketState,
    pub(crate) segments: &'a [SegmentSpan],
    pub(crate) high_watermark: Offset,
    /// The log's estimate of the local bytes above the tiered end.
    pub(crate) pending_bytes: u64,
}

impl RetainedLog<'_> {
    /// If the log cannot find the tiered end within a segment, it counts the whole segment. Retention would then count the
    /// uploaded part twice and delete records that are within the limit, so such a segment is left out.
    fn certain_pending_bytes(&self) -> u64 {
        let tiered_end = self.state.tiered_end();
        let Some((first, later)) = segments_from(self.segments, tiered_end).split_first() else { return 0 };
        let later_bytes: u64 = later.iter().map(|segment| segment.bytes).sum();
        let estimate = self.pending_bytes.saturating_sub(later_bytes);
        if first.base >= tiered_end {
            later_bytes + first.bytes
        } else if estimate < first.bytes {
            later_bytes + estimate
        } else {
            later_bytes
        }
    }
}

/// The result of one evaluation of a leader's retention.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct RetentionOutcome {
    /// The new log start, if this evaluation has raised it.
    pub expired_below: Option<Offset>,
    /// Retention cannot continue without the list entry of the object that contains this offset.
    pub needs_entries_from: Option<Offset>,
    /// When the next object or segment will be too old.
    pub due_ms: Option<Timestamp>,
}

/// The log start that a leader wants to commit, because of retention or DeleteRecords.
#[derive(Debug, Default)]
pub struct Retention {
    start: Offset,
    /// Committed objects from `start` on.
    entries: Vec<ObjectEntry>,
    /// The merges of the head from which the entries were read. A further merge may have replaced their objects.
    merges: u32,
    /// The generation and the offsets of objects that were given up and have no entries.
    given_up: (u32, Range<Offset>),
    /// Objects that no readable list describes, as if they were one.
    unlisted: Option<Box<ObjectEntry>>,
}

impl Retention {
    /// Asks for a log start of at least `offset`, which must not be above the high watermark.
    pub fn raise_start(&mut self, offset: Offset) {
        self.start = self.start.max(offset);
    }

    /// Supplies the entries that were read from the list of `state`. Returns whether a valid one contains `offset`.
    pub fn add_entries(&mut self, state: &BucketState, offset: Offset, mut entries: Vec<ObjectEntry>) -> bool {
        let Some(objects) = &state.objects else { return false };
        // They come from the bucket, and the controller would reject each proposal with an entry that contradicts the head.
        let head = &objects.head;
        entries.retain(|entry| {
            entry == head || (entry.name.end <= head.name.base && bytes_through(entry) <= head.bytes_before)
        });
        (self.entries, self.merges) = (entries, head.merges);
        self.entry_at(objects, offset).is_some()
    }

    /// Reports objects that were given up and that no list names. Their ages are unknown, so they expire with the next object.
    pub fn mark_given_up(&mut self, generation: u32, offsets: Range<Offset>) {
        self.given_up = (generation, offsets);
    }

    /// Reports that no readable list leads to `offset`. `group` is the last object of its group, with the largest timestamp of the
    /// whole group. These objects expire together.
    pub fn mark_unlisted(&mut self, offset: Offset, group: ObjectEntry) {
        if !Planted::<PlantedBug>::default().has(PlantedBug::RetentionAwaitsLostList) {
            self.unlisted = Some(Box::new(ObjectEntry { name: ObjectName { base: offset, ..group.name }, ..group }));
        }
    }

    pub(crate) fn start(&self) -> Offset {
        self.start
    }

    /// The committed object that contains `offset`, if it is known without a request.
    pub(crate) fn entry_at(&self, objects: &TieredObjects, offset: Offset) -> Option<ObjectEntry> {
        let entries = self.entries.iter().filter(|_| self.merges == objects.head.merges);
        [&objects.oldest, &objects.head].into_iter().chain(entries).copied().find(|entry| {
            entry.name.generation == objects.head.name.generation && (entry.name.base..entry.name.end).contains(&offset)
        })
    }

    /// Raises the wanted log start past all expired objects, and then past the expired segments that were not uploaded.
    pub(crate) fn apply(&mut self, log: &RetainedLog<'_>, limits: Limits, now_ms: Timestamp) -> RetentionOutcome {
        self.raise_start(log.state.log_start.0);
        let before = self.start;
        let mut outcome = RetentionOutcome::default();
        if let Some(objects) = &log.state.objects {
            let pending_bytes = log.certain_pending_bytes();
            if limits.are_exceeded(objects.max_timestamp, pending_bytes, now_ms) {
                self.raise_start(objects.head.name.end);
            }
            while self.start < objects.head.name.end {
                let (generation, given_up) = &self.given_up;
                let is_given_up = *generation == log.state.generation && given_up.contains(&self.start);
                let offset = if is_given_up { given_up.end } else { self.start };
                let has_expired = |entry: &ObjectEntry| {
                    let later_bytes = bytes_through(&objects.head).saturating_sub(bytes_through(entry));
                    limits.are_exceeded(retention_timestamp(entry), later_bytes.saturating_add(pending_bytes), now_ms)
                };
                let expired_group = self.unlisted.as_deref().copied().filter(|group| {
                    let ObjectName { generation, base, end, .. } = group.name;
                    generation == log.state.generation && (base..end).contains(&self.start) && has_expired(group)
                });
                let Some(entry) = self.entry_at(objects, offset).or(expired_group) else {
                    outcome.needs_entries_from = Some(self.start);
                    outcome.due_ms = limits.due_ms(objects.max_timestamp);
                    break;
                };
                if !has_expired(&entry) {
                    outcome.due_ms = limits.due_ms(retention_timestamp(&entry));
                    break;
                }
                self.start = entry.name.end;
            }
        }
        if self.start >= log.state.tiered_end() {
            let segments = segments_from(log.segments, self.start);
            let expiry = limits.expiry(segments, log.high_watermark, |segment| segment.newest_timestamp, now_ms);
            self.raise_start(expiry.end);
            outcome.due_ms = expiry.due_ms;
        }
        self.trim_entries();
        outcome.expired_below = (self.start > before).then_some(self.start);
        outcome
    }

    /// Lets the wanted log start of a backup follow the log, which applies its own retention.
    pub(crate) fn follow_log(&mut self, state: &BucketState, local_start: Offset) -> RetentionOutcome {
        // This also forgets a higher start that the leader wanted while the partition was still tiered.
        self.start = local_start.max(state.log_start.0);
        self.trim_entries();
        let start = self.start;
        let lacks_entry = state
            .objects
            .is_some_and(|objects| start < objects.head.name.end && self.entry_at(&objects, start).is_none());
        RetentionOutcome { needs_entries_from: lacks_entry.then_some(start), ..RetentionOutcome::default() }
    }

    fn trim_entries(&mut self) {
        self.entries.retain(|entry| entry.name.end > self.start);
        self.entries.truncate(MAX_KEPT_ENTRIES);
        self.entries.shrink_to_fit();
    }
}

#[cfg(test)]
mod tests {
    use odradek_model::{BucketPhase, LogStart, TieredPhase, TopicId};

    use super::*;

    /// Objects and segments have 10 offsets and 1,000 bytes each. Their timestamp is their end offset.
    fn entry(index: i64) -> ObjectEntry {
        let name = ObjectName { generation: 1, base: index * 10, end: index * 10 + 10, ..ObjectName::default() };
        let bytes_before = index as u64 * 1_000;
        let sizes = ObjectEntry { size: 1_100, record_bytes: 1_000, bytes_before, ..ObjectEntry::default() };
        ObjectEntry { name, max_timestamp: name.end, created_ms: 500, ..sizes }
    }

    fn segment(base: Offset) -> SegmentSpan {
        SegmentSpan { base, end: base + 10, bytes: 1_000, newest_timestamp: base + 10, last_append_ms: base + 10 }
    }

    fn ten_objects() -> BucketState {
        let objects =
            TieredObjects { head: entry(9), oldest: entry(0), max_timestamp: 100, ..TieredObjects::default() };
        BucketState {
            phase: BucketPhase::Tiered(TieredPhase::Active),
            generation: 1,
            version: 1,
            log_start: LogStart(0),
            objects: Some(objects),
        }
    }

    fn settings(retention_ms: Option<i64>, retention_bytes: Option<u64>) -> TopicSettings {
        TopicSettings { retention_ms, retention_bytes, ..TopicSettings::default() }
    }

    /// Two of the four local segments are also in the bucket, so the whole log has 12,000 bytes.
    fn apply(retention: &mut Retention, settings: &TopicSettings, now_ms: Timestamp) -> RetentionOutcome {
        let (state, segments) = (ten_objects(), [80, 90, 100, 110].map(segment));
        let log = RetainedLog { state: &state, segments: &segments, high_watermark: 115, pending_bytes: 2_000 };
        retention.apply(&log, Limits::of_whole_log(settings), now_ms)
    }

    #[test]
    fn objects_that_were_given_up_expire_with_the_next_object() {
        let (mut retention, settings) = (Retention::default(), settings(Some(100), None));
        assert!(retention.add_entries(&ten_objects(), 30, (3..10).map(entry).collect()));
        retention.mark_given_up(0, 10..30);
        assert_eq!(apply(&mut retention, &settings, 141).needs_entries_from, Some(10));
        retention.mark_given_up(1, 10..30);
        let waiting = RetentionOutcome { due_ms: Some(141), ..RetentionOutcome::default() };
        assert_eq!(apply(&mut retention, &settings, 140), waiting);
        assert_eq!(apply(&mut retention, &settings, 141).expired_below, Some(40));
    }

    #[test]
    fn uploaded_bytes_count_once_and_the_size_stays_at_the_limit() {
        let mut retention = Retention::default();
        assert_eq!(apply(&mut retention, &settings(None, Some(11_001)), 0), RetentionOutcome::default());
        let lower = settings(None, Some(8_500));
        assert_eq!(apply(&mut retention, &lower, 0).needs_entries_from, Some(10));
        assert!(retention.add_entries(&ten_objects(), 10, (1..10).map(entry).collect()));
        let outcome = apply(&mut retention, &lower, 0);
        assert_eq!((outcome.expired_below, outcome.needs_entries_from), (Some(30), None));
    }

    #[test]
    fn all_objects_and_committed_segments_expire_without_the_list() {
        for settings in [settings(Some(5), None), settings(None, Some(0))] {
            let outcome = apply(&mut Retention::default(), &settings, 1_000);
            assert_eq!((outcome.expired_below, outcome.needs_entries_from), (Some(110), None));
        }
    }

    #[test]
    fn nothing_expires_early() {
        let outcome = apply(&mut Retention::default(), &settings(Some(50), None), 60);
        assert_eq!((outcome.expired_below, outcome.due_ms), (None, Some(61)));
        assert_eq!(apply(&mut Retention::default(), &settings(Some(i64::MAX), None), 1 << 60).expired_below, None);
        let mut kept = settings(Some(0), Some(0));
        kept.cleanup.delete = false;
        assert_eq!(apply(&mut Retention::default(), &kept, 1_000).expired_below, None);
        assert_eq!(retention_timestamp(&ObjectEntry { max_timestamp: -1, ..entry(0) }), 500);
    }

    #[test]
    fn a_size_estimate_after_an_error_deletes_nothing() {
        let (state, segments) = (ten_objects(), [SegmentSpan { end: 101, bytes: 10_100, ..segment(0) }]);
        let log = RetainedLog { state: &state, segments: &segments, high_watermark: 101, pending_bytes: 10_100 };
        let limits = Limits { age_ms: None, bytes: Some(10_000) };
        assert_eq!(Retention::default().apply(&log, limits, 0).expired_below, None);
    }

    #[test]
    fn entries_that_contradict_the_head_are_rejected() {
        let too_large = ObjectEntry { bytes_before: u64::MAX, ..entry(1) };
        let too_long = ObjectEntry { name: ObjectName { end: 500, ..entry(1).name }, ..entry(1) };
        let older = ObjectEntry { name: ObjectName { generation: 0, ..entry(1).name }, ..entry(1) };
        assert!(!Retention::default().add_entries(&ten_objects(), 10, vec![too_large, too_long, older]));
    }

    #[test]
    fn local_retention_counts_from_the_append_and_keeps_what_is_not_uploaded() {
        let segments = [0, 10, 20].map(|base| SegmentSpan { newest_timestamp: Timestamp::MAX, ..segment(base) });
        let mut settings = settings(None, None);
        settings.tiering.local_retention_ms = 100;
        assert_eq!(local_expiry(&segments, 30, &settings, 115), Expiry { end: 10, due_ms: Some(121) });
        assert_eq!(local_expiry(&segments, 25, &settings, 999), Expiry { end: 20, due_ms: None });
        settings.tiering.local_retention_bytes = 1_001;
        assert_eq!(local_expiry(&segments, 30, &settings, 0).end, 10);
        settings.tiering.is_copy_disabled = true;
        assert_eq!(local_expiry(&segments, 30, &settings, 999), Expiry::default());
    }

    #[test]
    fn a_filling_volume_rolls_a_large_and_partly_uploaded_segment_once_no_other_is_left() {
        assert_eq!([10, 15, 20].map(|end| needs_early_roll(&[segment(10)], end, 1_000)), [false, true, false]);
        assert!(!needs_early_roll(&[segment(10)], 15, 1_001));
        assert!(!needs_early_roll(&[0, 10].map(segment), 15, 1_000));
    }

    #[test]
    fn a_filling_volume_loses_the_oldest_segments_of_all_replicas() {
        let key = |partition| TopicIdPartition { topic: TopicId::ZERO, partition };
        let uploaded =
            [(0, [0, 10]), (1, [5, 15]), (2, [50, 60])].map(|(index, bases)| (key(index), bases.map(segment).to_vec()));
        assert_eq!(early_deletions(uploaded, 2_001), BTreeMap::from([(key(0), 20), (key(1), 15)]));
    }
}
