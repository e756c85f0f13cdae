// SPDX-License-Identifier: Apache-2.0
//! What has happened since the last commit. It is stored with the next commit, and counts in the status only from then on, so
//! that records which are read twice are not counted twice.

use std::ops::Range;

use odradek_model::Offset;

use crate::sink::Summary;
use crate::status::{Progress, TableStatus};

#[derive(Debug, Default)]
pub(super) struct Events {
    pub(super) files: usize,
    pub(super) rows: u64,
    pub(super) bad_records: u64,
    pub(super) last_bad_record: Option<String>,
    /// The offsets of a partition that were deleted before they were read.
    pub(super) gaps: Vec<(i32, Range<Offset>)>,
    pub(super) divergences: Vec<String>,
    /// See [`Start::replacement`](crate::resume::Start::replacement).
    pub(super) replacement: Option<String>,
}

impl Events {
    /// The length of the longest list that the commit has to store.
    pub(super) fn entries(&self) -> usize {
        self.files.max(self.gaps.len()).max(self.divergences.len())
    }

    pub(super) fn summary(&self) -> Summary {
        let gaps: Vec<String> = self.gaps.iter().map(describe_gap).collect();
        let entries = [
            ("odradek.bad-records", if self.bad_records == 0 { String::new() } else { self.bad_records.to_string() }),
            ("odradek.gaps", gaps.join("; ")),
            ("odradek.divergences", self.divergences.join("; ")),
            ("odradek.topic-id", self.replacement.clone().unwrap_or_default()),
        ];
        entries.into_iter().filter(|(_, text)| !text.is_empty()).map(|(key, text)| (key.to_owned(), text)).collect()
    }

    /// Lets alerts fire before the commit, which may be hours away, or be the last act of the process.
    pub(super) fn show_findings(&self, progress: &mut Progress, now_ms: i64) {
        for (is_found, time_ms) in [
            (self.bad_records > 0, &mut progress.bad_record_ms),
            (!self.gaps.is_empty(), &mut progress.gap_ms),
            (!self.divergences.is_empty(), &mut progress.divergence_ms),
        ] {
            if is_found {
                *time_ms = Some(now_ms);
            }
        }
    }

    pub(super) fn count_commit(mut self, status: &mut TableStatus, now_ms: i64) {
        self.show_findings(&mut status.progress, now_ms);
        status.progress.commit_due_ms = None;
        status.last_commit_ms = Some(now_ms);
        status.commits += 1;
        status.rows += self.rows;
        status.bad_records += self.bad_records;
        status.last_bad_record = self.last_bad_record.or(status.last_bad_record.take());
        status.gaps += self.gaps.len() as u64;
        status.missed_offsets += self.gaps.iter().map(|(_, gap)| gap.end.abs_diff(gap.start)).sum::<u64>();
        status.last_gap = self.gaps.last().map(describe_gap).or(status.last_gap.take());
        status.divergences += self.divergences.len() as u64;
        status.last_divergence = self.divergences.pop().or(status.last_divergence.take());
    }
}

fn describe_gap((partition, gap): &(i32, Range<Offset>)) -> String {
    format!("partition {partition}, offsets {} to {}", gap.start, gap.end - 1)
}
