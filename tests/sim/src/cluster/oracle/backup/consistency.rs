// SPDX-License-Identifier: Apache-2.0
//! Checks that a cut is one consistent moment. Each cut is checked when its first snapshot is sent, since a run restores only one
//! or two of them.

use std::collections::BTreeSet;

use odradek_model::{Offset, Timestamp, TopicId, TopicIdPartition};

use super::cut::{CutContent, CutLog, dead_jobs};
use super::{CAUGHT_UP_GROUP, ClusterHistory, Numbers};
use crate::cluster::workload::queue::{DEAD_LETTERS, JOBS};
use crate::cluster::workload::{PROCESSORS, STREAM_TOPICS, TRANSACTIONAL, origin_of};
use crate::{Happening, Tally, Violation, ViolationKind};

/// A cut, together with what the checker knew when the cut was first sent.
#[derive(Debug)]
pub(in crate::cluster) struct Moment {
    pub(in crate::cluster) cut: CutContent,
    pub(in crate::cluster) sent_ms: Timestamp,
    /// The committed transactions. `None` if the cluster may have lost records of transactions before, or the cut admits that it
    /// lacks some.
    pub(in crate::cluster) transactions: Option<BTreeSet<u64>>,
}

/// Checks that these results of a stream come from the first `count` records of the input, each of them once and in order.
pub(in crate::cluster) fn check_results(results: impl Iterator<Item = u64>, count: Offset) -> Result<(), Violation> {
    let origins: Vec<Offset> = results.map(origin_of).collect();
    if origins.iter().copied().eq(0..count) {
        return Ok(());
    }
    let reason = format!("has processed {count} records of the stream, but their results come from {origins:?}");
    Err(Violation::new(ViolationKind::ResultsNotExact, reason))
}

impl ClusterHistory {
    /// Whether consumers with `read_committed` must get a record if this moment is restored.
    pub(in crate::cluster) fn is_visible_at(&self, moment: &Moment, number: u64) -> Option<bool> {
        self.transactions.is_visible(number, |transaction| Some(moment.transactions.as_ref()?.contains(&transaction)))
    }

    pub(super) fn check_cut(&self, cut: CutContent, now_ms: Timestamp, tally: &mut Tally) -> Result<Moment, Violation> {
        let is_incomplete =
            |topic: &&str| cut.first_partition(topic).is_some_and(|key| cut.incomplete.contains(&key.topic));
        let lacks_records = STREAM_TOPICS.iter().chain(&[TRANSACTIONAL]).any(is_incomplete);
        let is_excused = self.may_have_lost_transactions || lacks_records;
        let transactions = (!is_excused).then(|| self.transactions.check_cut(&cut)).transpose()?;
        let moment = Moment { cut, sent_ms: now_ms, transactions };
        self.check_logs(&moment)?;
        self.check_positions(&moment.cut, tally)?;
        if moment.transactions.is_some() && !self.may_have_inexact_results {
            check_stream(&moment.cut, tally)?;
        }
        tally.note(if moment.cut.incomplete.is_empty() { Happening::CutChecked } else { Happening::CutIncomplete });
        let has_transactions = moment.cut.first_partition(TRANSACTIONAL).is_some();
        tally.add(
            if is_excused { Happening::CutOutcomesExcused } else { Happening::CutOutcomesChecked },
            has_transactions.into(),
        );
        tally.add(Happening::CutTransactionChecked, moment.transactions.iter().flatten().count() as u64);
        Ok(moment)
    }

    fn check_logs(&self, moment: &Moment) -> Result<(), Violation> {
        let (cut, is_visible) = (&moment.cut, |number| self.is_visible_at(moment, number));
        for (key, history) in &self.partitions {
            let outcome = match cut.logs.get(key) {
                Some(log) if log.is_protected => history
                    .check_promised(cut.time_ms, log.end, &log.content.all, &is_visible)
                    .and_then(|()| history.check_prefix(&log.state, Some(log.end), &log.content, &is_visible)),
                _ if history.is_deleted || history.may_switch => Ok(()),
                _ if cut.incomplete.contains(&key.topic) && self.has_deleted_records(key.topic) => Ok(()),
                _ => history.check_promised(cut.time_ms, 0, &Numbers::new(), &is_visible),
            };
            outcome.map_err(|Violation { kind, reason }| {
                Violation::new(kind, format!("contains {key:?}, which {reason}"))
            })?;
        }
        Ok(())
    }

    fn has_deleted_records(&self, topic: TopicId) -> bool {
        self.partitions.iter().any(|(key, history)| key.topic == topic && history.highest_start > 0)
    }

    /// Checks that the positions of consumers without transactions are ahead of neither their input nor their output.
    fn check_positions(&self, cut: &CutContent, tally: &mut Tally) -> Result<(), Violation> {
        // After an unclean election, positions may refer to records that the cluster itself has lost.
        let intact_log = |key: &TopicIdPartition| {
            let history = self.partitions.get(key).filter(|history| history.unclean_epochs.is_empty())?;
            Some((cut.logs.get(key).filter(|log| log.is_protected)?, history))
        };
        for ((group, key), offset) in cut.offsets.iter().filter(|((group, _), _)| group == CAUGHT_UP_GROUP) {
            if let Some((log, _)) = intact_log(key) {
                tally.note(Happening::CutOffsetChecked);
                if *offset > log.end {
                    let reason = format!("has the offset {offset} of {group}, but {key:?} ends at {}", log.end);
                    return Err(Violation::new(ViolationKind::GroupSkipsRecords, reason));
                }
            }
        }
        // A restore may leave the stored state of a queue ahead of its log, since only the next load corrects it.
        for (key, start) in cut.queue_starts.iter().filter(|_| !self.is_restored) {
            let Some((log, history)) = intact_log(key) else { continue };
            tally.note(Happening::CutQueueChecked);
            let finished = history.highest_start..*start;
            let lacks_letter = |job: &(i32, Offset)| {
                job.0 == key.partition && finished.contains(&job.1) && !cut.dead_jobs.contains(job)
            };
            let problem = if *start > log.end {
                format!("the partition ends at {}", log.end)
            } else if cut.first_partition(JOBS).is_some_and(|jobs| jobs.topic == key.topic)
                && let Some((_, offset)) = self.uploaded_dead_jobs(cut).find(lacks_letter)
            {
                format!("lacks the dead letter of job {offset}")
            } else {
                continue;
            };
            let reason = format!("has finished the jobs of {key:?} below {start}, but {problem}");
            return Err(Violation::new(ViolationKind::JobLost, reason));
        }
        Ok(())
    }

    /// The jobs whose dead letters are in any object, even above the cut.
    fn uploaded_dead_jobs(&self, cut: &CutContent) -> impl Iterator<Item = (i32, Offset)> {
        let topic = cut.first_partition(DEAD_LETTERS).map(|key| key.topic);
        let objects = self.objects.iter().filter(move |((key, _), _)| Some(key.topic) == topic);
        objects.flat_map(|(_, (_, batches))| dead_jobs(batches))
    }
}

/// Checks that the processors could finish the stream exactly: each record that the first one has read has a single result, which
/// is either in the output or still ahead of the second one.
fn check_stream(cut: &CutContent, tally: &mut Tally) -> Result<(), Violation> {
    let find = |topic| cut.first_partition(topic).and_then(|key| Some((key, cut.logs.get(&key)?)));
    let [Some(input), Some(repartition), Some((_, output))] = STREAM_TOPICS.map(find) else { return Ok(()) };
    let position = |group: &str, (key, log): (TopicIdPartition, &CutLog)| {
        let (offset, offsets) = (cut.offset(group, key).max(0), log.state.log_start.0..=log.end);
        let reason = || format!("has the offset {offset} of {group}, but its partition has the offsets {offsets:?}");
        offsets
            .contains(&offset)
            .then_some(offset)
            .ok_or_else(|| Violation::new(ViolationKind::ResultsNotExact, reason()))
    };
    let (count, unread) = (position(PROCESSORS[0], input)?, position(PROCESSORS[1], repartition)?);
    let waiting = repartition.1.content.visible.range(unread..).map(|(_, number)| number);
    tally.note(Happening::CutStreamChecked);
    check_results(output.content.visible.values().chain(waiting).copied(), count)
}
