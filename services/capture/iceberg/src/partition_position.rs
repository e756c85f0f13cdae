// SPDX-License-Identifier: Apache-2.0
//! How far a table has read one partition, and what it remembers in order to recognise that partition's log.
//!
//! See "Divergences" in `docs/protocol/tables.md`.

use serde::{Deserialize, Serialize};

/// Each sample is about 16 times as far behind the position as the next one, so a billion offsets need eight samples.
const SAMPLE_BITS: u32 = 4;

/// The records of one partition that have been read.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(from = "Compact", into = "Compact")]
pub struct PartitionPosition {
    /// The first offset that has not been read.
    pub next_offset: i64,
    /// The leader epoch of the batch before `next_offset`, by which the leader detects a divergence.
    pub leader_epoch: Option<i32>,
    /// The last record that was read, unless the log has lost it. Markers and aborted records may lie between it and
    /// `next_offset`.
    pub last_record: Option<Fingerprint>,
    /// The newest leader epochs in which records were read, oldest first. They show where a log has diverged.
    pub epochs: Vec<EpochRange>,
    /// The offset at which reading began, as long as `epochs` is complete from there on.
    pub start: Option<i64>,
    /// How often the log has lost records that had been read. A position that goes back therefore differs from the one that
    /// the table had at that offset before, from which a paused writer could otherwise commit.
    pub divergences: u32,
    /// Some earlier records, oldest first. They identify the log after the last record or an epoch's first one is deleted.
    pub samples: Vec<Fingerprint>,
    /// The records that were read and then lost by the log.
    pub lost: LostRecords,
}

/// Recognises a record in its log, and in a copy of that log.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(from = "(i64, u32)", into = "(i64, u32)")]
pub struct Fingerprint {
    /// Its offset.
    pub offset: i64,
    /// A hash of its content.
    pub hash: u32,
}

/// What a position learns from a record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SeenRecord {
    /// Its offset and hash.
    pub fingerprint: Fingerprint,
    /// Its leader epoch, or -1 if the brokers report none.
    pub epoch: i32,
    /// Its timestamp.
    pub timestamp_ms: i64,
}

/// The records that were read in one leader epoch.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(from = "CompactRange", into = "CompactRange")]
pub struct EpochRange {
    /// The epoch, or -1 if the brokers report none.
    pub epoch: i32,
    /// The first of these records.
    pub first: Fingerprint,
    /// The offset behind the last one.
    pub end: i64,
    /// None of them has a later timestamp.
    pub latest_ms: i64,
}

impl EpochRange {
    /// Whether the epoch, the offset and the timestamp of a record allow that it is one of these records.
    pub fn may_contain(&self, record: SeenRecord) -> bool {
        record.epoch == self.epoch
            && (self.first.offset..self.end).contains(&record.fingerprint.offset)
            && record.timestamp_ms <= self.latest_ms
    }

    /// A restored cluster uses the numbers of epochs again, so an epoch is identified together with its first record.
    fn begins_with(&self, epoch: i32, first: Fingerprint) -> bool {
        (self.epoch, self.first) == (epoch, first)
    }
}

/// The records that a log has lost after they were read. Another election or restore can bring them back.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
pub struct LostRecords {
    /// The epochs that were lost in whole or in part, as they were read. The most recent loss comes last.
    epochs: Vec<EpochRange>,
    /// The highest epoch and the highest end of the lost records that `epochs` does not list.
    forgotten: Option<(i32, i64)>,
    /// Whether the next record may be a lost one. A log that has shown a new record has left all lost branches.
    pub may_follow: bool,
    /// The offsets from and to which a user has moved the position. Each of these decisions applies only once.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub resumes: Vec<(i64, i64)>,
}

impl LostRecords {
    fn add(&mut self, mut range: EpochRange) {
        for earlier in self.epochs.extract_if(.., |earlier| earlier.begins_with(range.epoch, range.first)) {
            (range.end, range.latest_ms) = (range.end.max(earlier.end), range.latest_ms.max(earlier.latest_ms));
        }
        self.epochs.push(range);
    }

    fn add_forgotten(&mut self, epoch: i32, end: i64) {
        let (highest_epoch, highest_end) = self.forgotten.unwrap_or((epoch, end));
        self.forgotten = Some((highest_epoch.max(epoch), highest_end.max(end)));
    }

    /// Keeps only the bounds of all but the `count` epochs that were lost last.
    pub fn keep_epochs(&mut self, count: usize) {
        while self.epochs.len() > count {
            let oldest = self.epochs.remove(0);
            self.add_forgotten(oldest.epoch, oldest.end);
        }
    }

    /// The offset behind all lost records.
    pub fn end(&self) -> i64 {
        self.epochs.iter().map(|range| range.end).chain(self.forgotten.map(|(_, end)| end)).max().unwrap_or(0)
    }
}

/// Whether the record behind a position has been read before.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Recognition {
    /// It has not.
    New,
    /// The log had lost it, and contains it again. Its own hash proves that.
    Returned,
    /// It may have returned, or may only have the epoch and the offset of a lost record.
    Uncertain,
}

impl PartitionPosition {
    /// A position from which nothing has been read yet.
    pub fn at(offset: i64) -> Self {
        Self::from((offset, None, None, Vec::new(), Some(offset), 0, Vec::new(), None))
    }

    /// Compares the next record with the lost ones.
    pub fn recognise(&self, record: SeenRecord) -> Recognition {
        let SeenRecord { fingerprint, epoch, .. } = record;
        let is_forgotten = |(highest_epoch, end)| epoch <= highest_epoch && fingerprint.offset < end;
        let mut is_uncertain = self.lost.forgotten.is_some_and(is_forgotten);
        for lost in self.lost.epochs.iter().filter(|lost| lost.may_contain(record)) {
            if fingerprint == lost.first {
                return Recognition::Returned;
            }
            // The first record proves nothing about the later ones. After a restore, a producer may have sent it again, followed
            // by other records.
            if self.epochs.last().is_some_and(|own| own.begins_with(epoch, lost.first)) {
                return Recognition::Uncertain;
            }
            is_uncertain |= fingerprint.offset > lost.first.offset;
        }
        if is_uncertain && self.lost.may_follow { Recognition::Uncertain } else { Recognition::New }
    }

    /// Moves behind a record.
    pub fn advance(&mut self, record: SeenRecord) {
        let SeenRecord { fingerprint, epoch, timestamp_ms } = record;
        if let Some(previous) = self.last_record.replace(fingerprint).filter(|previous| *previous != fingerprint) {
            self.add_sample(previous, fingerprint.offset);
        }
        self.next_offset = fingerprint.offset + 1;
        self.leader_epoch = Some(epoch).filter(|epoch| *epoch >= 0);
        // Another replica may still have earlier records of a lost epoch. `recognise` still needs the same first record.
        let begins_lost = self.lost.epochs.iter().any(|lost| lost.begins_with(epoch, fingerprint));
        let is_continued =
            |newest: &&mut EpochRange| newest.epoch == epoch && (!begins_lost || newest.first == fingerprint);
        let end = self.next_offset;
        match self.epochs.last_mut().filter(is_continued) {
            Some(newest) => *newest = EpochRange { end, latest_ms: newest.latest_ms.max(timestamp_ms), ..*newest },
            None => self.epochs.push(EpochRange { epoch, first: fingerprint, end, latest_ms: timestamp_ms }),
        }
    }

    /// Of the samples whose offsets first differ from `newest` in the same hexadecimal digit, only the last one is kept.
    fn add_sample(&mut self, sample: Fingerprint, newest: i64) {
        let digit = |sample: &Fingerprint| (sample.offset ^ newest).checked_ilog2().map(|bit| bit / SAMPLE_BITS);
        self.samples.push(sample);
        self.samples.dedup_by(|later, earlier| {
            let is_replaced = digit(later) == digit(earlier);
            if is_replaced {
                *earlier = *later;
            }
            is_replaced
        });
    }

    /// The records whose hashes are stored, newest first.
    pub fn fingerprints(&self) -> Vec<Fingerprint> {
        let firsts = self.epochs.iter().map(|range| range.first);
        let mut all: Vec<_> = firsts.chain(self.samples.iter().copied()).chain(self.last_record).collect();
        all.sort_by_key(|record| -record.offset);
        all.dedup();
        all
    }

    /// Forgets all but the newest `count` epochs.
    pub fn keep_epochs(&mut self, count: usize) {
        if self.epochs.len() > count || count == 0 {
            self.epochs.drain(..self.epochs.len() - count);
            self.start = None;
        }
    }

    /// The position in a log that equals the records that were read only up to `offset`, where it has this epoch.
    #[must_use]
    pub fn truncated(&self, offset: i64, leader_epoch: Option<i32>) -> Self {
        let has_lost_records = self.epochs.last().is_some_and(|newest| newest.end > offset);
        let kept = self.epochs.iter().filter(|range| range.first.offset < offset);
        let mut lost = LostRecords { may_follow: true, ..self.lost.clone() };
        self.epochs.iter().filter(|range| range.end > offset).for_each(|range| lost.add(*range));
        let oldest = self.epochs.first().map(|oldest| (oldest.epoch, oldest.first.offset));
        let (forgotten_epoch, forgotten_end) = oldest.unwrap_or((i32::MAX, self.next_offset));
        if self.start.is_none() && offset < forgotten_end {
            lost.add_forgotten(forgotten_epoch, forgotten_end);
        }
        Self {
            next_offset: offset,
            leader_epoch: leader_epoch.filter(|epoch| *epoch >= 0),
            last_record: self.last_record.filter(|_| !has_lost_records),
            epochs: kept.map(|range| EpochRange { end: range.end.min(offset), ..*range }).collect(),
            start: self.start.map(|start| start.min(offset)),
            divergences: self.divergences.saturating_add(has_lost_records.into()),
            samples: self.samples.iter().copied().filter(|sample| sample.offset < offset).collect(),
            lost,
        }
    }
}

/// Each snapshot repeats all partitions, so they are stored without the names of their fields.
type Compact =
    (i64, Option<i32>, Option<Fingerprint>, Vec<EpochRange>, Option<i64>, u32, Vec<Fingerprint>, Option<LostRecords>);
type CompactRange = (i32, Fingerprint, i64, i64);

impl From<Compact> for PartitionPosition {
    fn from((next_offset, leader_epoch, last_record, epochs, start, divergences, samples, lost): Compact) -> Self {
        let lost = lost.unwrap_or_default();
        Self { next_offset, leader_epoch, last_record, epochs, start, divergences, samples, lost }
    }
}

impl From<PartitionPosition> for Compact {
    fn from(at: PartitionPosition) -> Self {
        let lost = Some(at.lost).filter(|lost| *lost != LostRecords::default());
        (at.next_offset, at.leader_epoch, at.last_record, at.epochs, at.start, at.divergences, at.samples, lost)
    }
}

impl From<CompactRange> for EpochRange {
    fn from((epoch, first, end, latest_ms): CompactRange) -> Self {
        Self { epoch, first, end, latest_ms }
    }
}

impl From<EpochRange> for CompactRange {
    fn from(range: EpochRange) -> Self {
        (range.epoch, range.first, range.end, range.latest_ms)
    }
}

impl From<(i64, u32)> for Fingerprint {
    fn from((offset, hash): (i64, u32)) -> Self {
        Self { offset, hash }
    }
}

impl From<Fingerprint> for (i64, u32) {
    fn from(record: Fingerprint) -> Self {
        (record.offset, record.hash)
    }
}
