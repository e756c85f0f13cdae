// SPDX-License-Identifier: Apache-2.0
//! Checks the position of a partition whose leader has rejected it or may have another log, and moves it if necessary.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use odradek_capture_iceberg::{Error, PartitionPosition};
use odradek_model::Offset;

use super::scanning::Stage;
use super::{Round, Session};
use crate::divergence::{LAST_RECORD_WINDOW, Located, is_same_log, locate};
use crate::errors::stopped;
use crate::options::TableOptions;
use crate::planted::PlantedBug;
use crate::probe::{Probe, bounds};

/// After this long, the remaining partitions wait for the next round, so that the other partitions are read and committed meanwhile.
const ROUND_DURATION: Duration = Duration::from_secs(1);

/// Why a partition cannot be read at its position yet.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Doubt {
    OutOfRange,
    Diverged,
    /// The next record may be a lost one that the table already contains.
    MayHaveReturned,
    /// The leader accepts the position, but may have been restored from an older copy since the last check.
    NewConnection {
        is_idle: bool,
        connection: u64,
    },
}

impl Session<'_> {
    /// May be cancelled at any point.
    pub(super) async fn resolve_doubts(&mut self, round: &mut Round) {
        let mut doubts = std::mem::take(&mut round.doubts);
        let rejected = doubts.iter().filter(|(doubt, _)| *doubt == Doubt::OutOfRange).map(|(_, partition)| *partition);
        let (rejected, mut logs) = (Vec::from_iter(rejected), BTreeMap::new());
        if !rejected.is_empty() {
            match bounds(&mut *self.context.ports.source, self.position.topic_id, &rejected).await {
                Ok(found) => logs = found,
                Err(error) => {
                    round.note(error);
                    doubts.retain(|(doubt, _)| *doubt != Doubt::OutOfRange);
                }
            }
        }
        doubts.retain(|(_, partition)| !logs.get(partition).is_some_and(|log| self.skip_gap(*partition, log)));
        // A partition whose check always fails slowly must not keep the others from their turn.
        let first = self.context.ports.environment.random() as usize % doubts.len().max(1);
        doubts.rotate_left(first);
        doubts.sort_by_key(|(doubt, _)| matches!(doubt, Doubt::NewConnection { is_idle: true, .. }));
        let started_ms = self.context.ports.environment.now_ms();
        for (doubt, partition) in doubts {
            match self.resolve(doubt, partition).await {
                Ok(has_progress) => round.has_progress |= has_progress,
                Err(error) => round.note(error),
            }
            if self.has_elapsed(started_ms, ROUND_DURATION) {
                break;
            }
        }
    }

    /// Continues at the log start, and returns true, if the position is before it.
    fn skip_gap(&mut self, partition: i32, log: &Range<Offset>) -> bool {
        let position = self.partition(partition);
        let gap = position.next_offset..log.start;
        if gap.is_empty() {
            return false;
        }
        (position.next_offset, position.leader_epoch) = (log.start, None);
        // No leader has compared the logs across the gap.
        position.lost.may_follow = true;
        tracing::warn!(
            topic = %self.context.options.topic, partition, from = gap.start, to = gap.end,
            "records were deleted before the capture had read them; continuing at the log start"
        );
        self.events.gaps.push((partition, gap));
        true
    }

    /// Returns whether the position has been confirmed. Otherwise the next fetch comes after a pause, since the leader may
    /// reject the new position too.
    async fn resolve(&mut self, doubt: Doubt, partition: i32) -> Result<bool, Error> {
        let (position, planted) = (&self.position.partitions[&partition], self.context.planted);
        let probe = &mut Probe { ports: &mut self.context.ports, topic_id: self.position.topic_id, partition };
        if let Doubt::NewConnection { connection, .. } = doubt
            && (planted.has(PlantedBug::NewConnectionNotChecked) || is_same_log(probe, position, planted).await?)
        {
            self.checked.insert(partition, connection);
            // The registry may have been restored together with the broker, even if this partition has lost nothing.
            self.decoder.forget_schemas();
            return Ok(true);
        }
        let located = match doubt {
            Doubt::MayHaveReturned => Located::Unknown,
            Doubt::OutOfRange | Doubt::Diverged | Doubt::NewConnection { .. } => {
                locate(probe, position, planted).await?
            }
        };
        // The user names the first record that the table lacks, so any earlier row may come from the lost log. If only
        // the records behind the position are in doubt, the rows before it are not.
        let (first_lost, mut located) = match located {
            Located::At(located) => (located.next_offset, located),
            Located::Unknown => {
                let chosen = ask_user(probe, position, doubt, &self.context.options).await?;
                (if doubt == Doubt::MayHaveReturned { chosen.next_offset.min(position.next_offset) } else { 0 }, chosen)
            }
        };
        located.lost.keep_epochs(self.context.options.limits.kept_epochs);
        let (from, to) = (position.next_offset, located.next_offset);
        if located.divergences != position.divergences {
            tracing::warn!(
                topic = %self.context.options.topic, partition, from, to,
                "the log has lost records that the capture had read; keeping their rows, and continuing at the divergence"
            );
            let direction = if to < from { "back to" } else { "to" };
            self.events.divergences.push(format!("partition {partition}, from offset {from} {direction} {to}"));
            if self.context.options.mode.is_latest() {
                self.position.scan.exempt(partition, first_lost..from);
                self.require_scan();
            }
        }
        // A scan may have read another log than the one from which the rows come.
        self.scan = Stage::Idle;
        *self.partition(partition) = located;
        self.ends.remove(&partition);
        self.decoder.forget_schemas();
        Ok(false)
    }
}

/// The position that the user has chosen for a divergence whose offset is unknown.
async fn ask_user(
    probe: &mut Probe<'_>,
    position: &PartitionPosition,
    doubt: Doubt,
    options: &TableOptions,
) -> Result<PartitionPosition, Error> {
    let (topic, partition, from) = (&options.topic, probe.partition, position.next_offset);
    // The offsets above the log end may get new records before the user has acted, so no decision may skip them.
    let log = probe.bounds().await?;
    let highest = position.lost.end().max(from).min(log.end);
    let mut resumes = options.resumes.clone();
    resumes.retain(|resume| (resume.partition, resume.from) == (partition, from) && resume.to <= highest);
    // Lost records return where they were lost, so a table can stop at one offset twice and need another decision.
    let mut reminder = "";
    for (_, to) in position.lost.resumes.iter().filter(|(used_from, _)| *used_from == from) {
        reminder = "; add it even if an earlier decision has the same offsets, and keep that one";
        if let Some(index) = resumes.iter().position(|resume| resume.to == *to) {
            resumes.remove(index);
        }
    }
    let resume = resumes.first().ok_or_else(|| {
        let option = format!("--resume={topic}:{partition}:{from}");
        let question = if doubt == Doubt::MayHaveReturned {
            format!(
                "whether they have returned; compare the records from offset {from} on with the table's rows; if these records \
                 are new, pass {option}={from}; if the table contains all of them before offset {highest}, pass \
                 {option}={highest}; if it contains only some,"
            )
        } else {
            format!("where the new records begin; compare the records before offset {highest} with the table's rows, and")
        };
        stopped(format!(
            "partition {partition} of topic {topic} has lost records that the table contains, and the capture cannot tell \
             {question} pass {option}=OFFSET with the first offset that the table lacks, at most {highest}{reminder}"
        ))
    })?;
    // Any of the stored epochs may have been lost. The user has spoken only about the records that the log contains now.
    let oldest = position.epochs.first().map_or(from, |oldest| oldest.first.offset);
    let mut lost = position.truncated(oldest.min(resume.to), None).lost;
    lost.may_follow = log.end == resume.to;
    lost.resumes.push((from, resume.to));
    // Without a last record, the writer would not notice another loss before it has read the next record.
    let end = resume.to;
    let last_record =
        probe.last_record(log.start.max(end - LAST_RECORD_WINDOW)..end).await?.map(|last| last.fingerprint);
    let divergences = position.divergences.saturating_add(1);
    Ok(PartitionPosition { last_record, start: None, divergences, lost, ..PartitionPosition::at(resume.to) })
}
