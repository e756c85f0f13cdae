// SPDX-License-Identifier: Apache-2.0
//! Compares the rows of a table with the records of the topic, and excuses only what `docs/protocol/tables.md` allows.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use odradek_capture::{BadRecordPolicy, Maintenance};
use odradek_capture_columns::{Primitive, TableSchema, Type};
use serde_json::Value as Json;

use super::journal::{Journal, START_MS, Violation};
use super::profile::{Profile, RETENTION, Target};
use super::rows::Row;
use super::topic::{Record, Removal, Topic, generation_of};
use super::values::{Value, field_of};

/// The first and last millisecond of the years 1 to 9999.
const YEARS: (i64, i64) = (-62_135_596_800_000, 253_402_300_799_999);

/// The offsets of a partition in one generation of the topic.
pub(super) type Span = (u64, i32, Range<i64>);

/// What the commits that lead to one version of the table have stored.
#[derive(Clone, Debug, Default)]
pub(super) struct Content {
    /// The ids of the records with a row.
    pub(super) ids: BTreeSet<usize>,
    /// The offsets before the position.
    pub(super) read: Vec<Span>,
    /// Whether the position asks for a scan for missed tombstones.
    pub(super) is_scan_due: bool,
    /// The reported gaps, and the offsets that were deleted before the table began.
    gaps: Vec<Span>,
    /// The generations and partitions with a reported divergence.
    pub(super) divergences: BTreeSet<(u64, i32)>,
    /// The offsets whose loss the user has accepted.
    pub(super) accepted: Vec<Span>,
    /// The offsets that an accepted position had read before a divergence. Their records get no row if they return.
    accepted_lost: Vec<Span>,
    /// The rows that another program has deleted.
    pub(super) deleted: BTreeSet<usize>,
}

pub(super) fn contains(spans: &[Span], record: &Record) -> bool {
    spans.iter().any(|(generation, partition, offsets)| {
        (*generation, *partition) == (record.generation, record.partition) && offsets.contains(&record.offset)
    })
}

fn offsets_before(position: &Json) -> Vec<Span> {
    let Some(id) = position["topic-id"].as_str() else { return Vec::new() };
    let generation = generation_of(id.parse().expect("a UUID"));
    let partitions = position["partitions"].as_object().expect("partitions").iter();
    let span = |(index, at): (&String, &Json)| Some((generation, index.parse().ok()?, 0..at[0].as_i64()?));
    partitions.map(|entry| span(entry).expect("a partition and an offset")).collect()
}

/// The numbers in each entry of a report, such as `partition 1, offsets 5 to 9; partition 2, offsets 0 to 3`.
fn numbers(report: Option<&String>) -> impl Iterator<Item = Vec<i64>> {
    let entries = report.into_iter().flat_map(|text| text.split(';'));
    entries.map(|entry| entry.split([' ', ',']).filter_map(|word| word.parse().ok()).collect())
}

impl Content {
    pub(super) fn accept(&mut self, position: &Json) {
        let read = offsets_before(position);
        // The accepted position also counts the divergences that were reported on the way to it.
        let has_diverged = |partition: &i32| position["partitions"][partition.to_string()][5] != 0;
        let diverged = read.iter().filter(|(_, partition, _)| has_diverged(partition));
        self.divergences.extend(diverged.map(|(generation, partition, _)| (*generation, *partition)));
        for (generation, partition, _) in &read {
            let lost = position["partitions"][partition.to_string()][7]["epochs"].as_array().into_iter().flatten();
            let offsets = lost.filter_map(|range| Some(range[1][0].as_i64()?..range[2].as_i64()?));
            self.accepted_lost.extend(offsets.map(|offsets| (*generation, *partition, offsets)));
        }
        self.accepted.extend(read);
        self.is_scan_due = position["scan"]["is-due"] == true;
    }
}

pub(super) struct Checker<'a> {
    pub(super) profile: &'a Profile,
    pub(super) topic: &'a Topic,
    pub(super) journal: &'a mut Journal,
}

impl Checker<'_> {
    /// Moves `content` to the position of a commit, and notes the reports in its summary.
    pub(super) fn advance(&mut self, content: &mut Content, position: &Json, summary: &BTreeMap<String, String>) {
        let read = offsets_before(position);
        let generation = read[0].0;
        let is_current = generation == self.topic.generation;
        let log_start =
            |partition: i32| if is_current { self.topic.logs[partition as usize].offsets.start } else { i64::MAX };
        if content.read.first().is_none_or(|(before, ..)| *before != generation) {
            content
                .gaps
                .extend(read.iter().map(|(_, partition, _)| (generation, *partition, 0..log_start(*partition))));
        }
        for gap in numbers(summary.get("odradek.gaps")) {
            let (partition, offsets) = (gap[0] as i32, gap[1]..gap[2] + 1);
            self.journal.count("reported gap", format_args!("{partition}: {offsets:?}"));
            if offsets.end > log_start(partition) {
                self.journal.fail(Violation::WrongReport, format!("partition {partition} still has {offsets:?}"));
            }
            content.gaps.push((generation, partition, offsets));
        }
        for divergence in numbers(summary.get("odradek.divergences")) {
            self.journal.count("reported divergence", format_args!("{divergence:?}"));
            if !self.journal.has("truncation") {
                self.journal.fail(Violation::WrongReport, format!("the log has not diverged: {divergence:?}"));
            }
            content.divergences.insert((generation, divergence[0] as i32));
        }
        if let Some(change) = summary.get("odradek.topic-id") {
            self.journal.count("table continues with another topic", change);
        }
        content.read = read;
        content.is_scan_due = position["scan"]["is-due"] == true;
    }

    /// Checks the rows of a file for this period. Readers of a table find the columns by their ids in `schema`.
    pub(super) fn check_rows(&mut self, rows: &[Row], period_ms: &Range<i64>, schema: Option<&TableSchema>) {
        for row in rows {
            let record = &self.topic.records[row.id];
            let column = |(id, name, value): &(i32, String, Json)| {
                let Some(schema) = schema else { return Some(field_of(name).to_owned()) };
                let field = schema.fields.iter().find(|field| field.id == *id)?;
                let has_type = value.is_string() == (field.field_type == Type::Primitive(Primitive::String));
                has_type.then(|| field_of(&field.name).to_owned())
            };
            let is_bad = row.raw.is_some();
            let expected = if is_bad { BTreeMap::new() } else { record.value.columns(record.content_id) };
            let has_values = row.columns.len() == expected.len()
                && row.columns.iter().all(|one| column(one).and_then(|name| expected.get(&*name)) == Some(&one.2));
            let stored_ms = record.timestamp_ms.clamp(YEARS.0, YEARS.1);
            let is_right = has_values
                && (row.partition, row.offset, row.timestamp_ms) == (record.partition.into(), record.offset, stored_ms)
                && row.key == record.key
                && period_ms.contains(&stored_ms)
                && row.error.is_some() == (is_bad || stored_ms != record.timestamp_ms)
                && if is_bad { row.raw == record.value.encode(record.content_id) } else { !record.value.is_bad() }
                && (!is_bad || self.profile.on_bad_record == BadRecordPolicy::Keep);
            let violation = if !record.is_committed {
                Violation::Uncommitted
            } else if is_bad && matches!(record.value, Value::Valid(_) | Value::Tombstone) {
                Violation::WronglyBad
            } else if !is_right {
                Violation::WrongRow
            } else {
                continue;
            };
            let columns = schema.map(|schema| Vec::from_iter(schema.fields.iter().map(|one| (one.id, &one.name))));
            return self.journal.fail(violation, format!("{row:?} for {record:?}, with the columns {columns:?}"));
        }
    }

    pub(super) fn add_rows(&mut self, content: &mut Content, rows: &[Row]) {
        for row in rows {
            if !content.ids.insert(row.id) || content.deleted.contains(&row.id) {
                self.journal.fail(Violation::Repeated, format!("{row:?}"));
            }
        }
    }

    fn is_too_old(&self, record: &Record) -> bool {
        !matches!(self.profile.target, Target::Files(_))
            && self.profile.maintenance == Maintenance::Own { retention: Some(RETENTION) }
            && record.timestamp_ms != -1
            && record.timestamp_ms < START_MS - RETENTION.as_millis() as i64
    }

    /// A commit of the capture must keep the rows of its parent, even those whose records are gone.
    pub(super) fn check_kept(&mut self, parent: &Content, content: &Content) {
        for id in parent.ids.difference(&content.ids) {
            let record = &self.topic.records[*id];
            if self.is_too_old(record) {
                self.journal.count("row dropped by retention", id);
            } else if !self.is_superseded(content, *id) {
                self.journal.fail(Violation::Lost, format!("the row of {record:?} was removed"));
            }
        }
    }

    fn missing<'a>(&'a self, content: &'a Content) -> impl Iterator<Item = &'a Record> {
        let without_row = self.topic.records.iter().enumerate().filter(|(id, _)| !content.ids.contains(id));
        let due = without_row.filter(|(id, record)| {
            record.is_committed && !content.deleted.contains(id) && !self.is_superseded(content, *id)
        });
        due.map(|(_, record)| record).filter(|record| {
            let is_gone = match record.removal {
                None => false,
                Some(Removal::Compaction | Removal::GiveUp | Removal::Truncation) => true,
                // Once retention has passed the position, the leader no longer reports a divergence before it.
                Some(Removal::Retention) => record.reuses_offset || contains(&content.gaps, record),
            };
            let may_be_bad = record.value.is_bad() || matches!(record.value, Value::Early(_));
            let is_skipped = may_be_bad && self.profile.on_bad_record == BadRecordPolicy::Skip;
            let is_accepted = contains(&content.accepted, record)
                || (record.has_returned && contains(&content.accepted_lost, record));
            !(is_gone || is_skipped || self.is_too_old(record) || is_accepted)
        })
    }

    /// The first offset of a partition whose record a user would miss in the table, or else the end of the log.
    pub(super) fn first_lacking(&self, content: &Content, partition: i32) -> i64 {
        let is_readable = |record: &&Record| {
            (record.generation, record.partition, record.removal) == (self.topic.generation, partition, None)
        };
        let end = self.topic.logs.get(partition as usize).map_or(0, |log| log.offsets.end);
        let unapplied = self.unapplied(content).map(|(record, _)| record).filter(|record| record.reuses_offset);
        self.missing(content).chain(unapplied).filter(is_readable).map(|record| record.offset).min().unwrap_or(end)
    }

    /// Each record before the position must have a row. After a truncation, the position may still belong to the old log.
    pub(super) fn check_position(&mut self, content: &Content) {
        let lost = self.missing(content).find(|record| !record.reuses_offset && contains(&content.read, record));
        if let Some(details) = lost.map(|record| format!("{record:?} is before the position {:?}", content.read)) {
            self.journal.fail(Violation::Lost, details);
        }
    }

    /// A restored cluster and an earlier leader give no higher epoch to the offset of a lost record. If the record that they have
    /// put there is deleted too, the log looks as it would after the deletion of the lost record.
    fn is_loss_hidden(&self, lost: &Record) -> bool {
        let is_replacement = |record: &Record| {
            (record.generation, record.partition, record.offset) == (lost.generation, lost.partition, lost.offset)
                && record.removal == Some(Removal::Compaction)
        };
        let is_deleted = lost.offset < self.topic.logs[lost.partition as usize].offsets.start
            || self.topic.records.iter().any(is_replacement);
        is_deleted && (self.journal.has("restore") || self.journal.has("old leader elected"))
    }

    /// What is wrong with the table if no further commit follows.
    pub(super) fn find_shortfall(&self, content: &Content) -> Option<(Violation, String)> {
        let generation = self.topic.generation;
        let has_begun = content.read.first().is_some_and(|(read, ..)| *read == generation);
        let is_due = |record: &&Record| record.generation == generation && (has_begun || record.removal.is_none());
        if let Some(record) = self.missing(content).find(is_due) {
            let violation = if contains(&content.read, record) { Violation::Lost } else { Violation::Behind };
            return Some((violation, format!("{record:?} has no row at the position {:?}", content.read)));
        }
        let unreported = content.ids.iter().map(|id| &self.topic.records[*id]).find(|record| {
            let is_later_gap = |(gap_generation, partition, gap): &Span| {
                (*gap_generation, *partition) == (generation, record.partition) && gap.end > record.offset
            };
            (record.generation, record.removal) == (generation, Some(Removal::Truncation))
                && !content.divergences.contains(&(generation, record.partition))
                && !self.is_loss_hidden(record)
                && !content.gaps.iter().chain(&content.accepted).any(is_later_gap)
        });
        let unreported =
            unreported.map(|record| (Violation::WrongReport, format!("the loss of {record:?} was not reported")));
        unreported.or_else(|| self.find_stale_row(content))
    }
}
