// SPDX-License-Identifier: Apache-2.0
//! Judges how a group is doing, and explains the reason in sentences. This module does no I/O and reads no clock.

use odradek_model::Timestamp;
use schemars::JsonSchema;
use serde::Serialize;

use super::grouped_digits;
use super::health::{PartitionName, Since};
use super::jobs::{Jobs, REDRIVE_SUFFIX};
use super::lag::{LAGGING_MS, LagSource, PartitionLag, TotalLag};
use super::transactions::BlockingTransaction;
use crate::command::Command;
use crate::duration::format_duration;

/// A statement about a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Verdict {
    /// Its kind.
    pub kind: VerdictKind,
    /// The severity of that kind.
    pub severity: Severity,
    /// The statement, without a period.
    pub summary: String,
    /// What it means, and what to do. Commands are in backticks.
    pub explanation: String,
    /// The first partition that it is about; null if it is about the whole group.
    pub partition: Option<PartitionName>,
}

/// A kind of verdict. The worst is the first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum VerdictKind {
    /// A committed offset is below the log start offset.
    DeletedUnread,
    /// A committed offset is above the high watermark.
    BeyondEnd,
    /// Topics of a streams group are missing, or have the wrong number of partitions.
    NotReady,
    /// A limit of the coordinator prevents a new target assignment.
    AssignmentBlocked,
    /// The brokers have not written all dead letters of a queue.
    PendingDeadLetters,
    /// The group waits at an open transaction.
    OpenTransaction,
    /// One partition lags, while the others keep up.
    LaggingPartition,
    /// The group is at least a minute behind, or has unread records and no members.
    Lagging,
    /// Dead letters of a queue wait for a redrive.
    DeadLetters,
    /// A partition with records, or the whole group, has no committed offset.
    NoOffset,
    /// A leader or the coordinator has not reported offsets, or the account may not describe the group.
    LagUnknown,
    /// The group has members and unread records of an unknown age.
    AgeUnknown,
    /// Jobs of a queue have failed, and its dead letters could not be counted.
    DeadLettersUnknown,
    /// The unread records are younger than a minute.
    KeepingUp,
    /// The group has read all records.
    UpToDate,
}

/// How bad a verdict is. The worst is the first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Severity {
    /// The group misses records.
    Error,
    /// The group gets records late.
    Warning,
    /// The figures are incomplete.
    Unknown,
    /// The figures are complete, and show no problem.
    Good,
}

impl Verdict {
    fn new(kind: VerdictKind, summary: impl Into<String>, explanation: impl Into<String>) -> Self {
        let severity = match kind {
            VerdictKind::DeletedUnread | VerdictKind::BeyondEnd => Severity::Error,
            VerdictKind::NotReady
            | VerdictKind::AssignmentBlocked
            | VerdictKind::PendingDeadLetters
            | VerdictKind::OpenTransaction
            | VerdictKind::LaggingPartition
            | VerdictKind::Lagging
            | VerdictKind::DeadLetters => Severity::Warning,
            VerdictKind::NoOffset
            | VerdictKind::LagUnknown
            | VerdictKind::AgeUnknown
            | VerdictKind::DeadLettersUnknown => Severity::Unknown,
            VerdictKind::KeepingUp | VerdictKind::UpToDate => Severity::Good,
        };
        Self { kind, severity, summary: summary.into(), explanation: explanation.into(), partition: None }
    }

    fn about(self, one: &PartitionLag) -> Self {
        Self { partition: Some(PartitionName { topic: one.topic.clone(), partition: one.partition }), ..self }
    }

    pub(super) fn without_offsets(is_denied: bool) -> Self {
        let (summary, explanation) = if is_denied {
            ("This account may not describe it", "That needs the Describe permission on the group.")
        } else {
            ("Lag unknown", "The coordinator has not reported the committed offsets.")
        };
        Self::new(VerdictKind::LagUnknown, summary, explanation)
    }

    /// `None` if no letter waits, or if the letters were not counted. `error` is the reason why a count has failed.
    pub(super) fn of_dead_letters(queue: &str, letters: Option<i64>, error: Option<&str>) -> Option<Self> {
        if let Some(error) = error {
            let explanation =
                format!("Jobs have failed, but it is unknown whether their dead letters still wait: {error}.");
            return Some(Self::new(VerdictKind::DeadLettersUnknown, "Dead letters unknown", explanation));
        }
        let summary = counted(letters.filter(|letters| *letters > 0)?, "dead letter", "dead letters");
        let purge = Command::new("queue purge").argument(queue).flag("--dead");
        let explanation = format!(
            "These jobs were rejected or ran out of attempts. Fix the cause and redrive them, or give them up with `{purge}`."
        );
        Some(Self::new(VerdictKind::DeadLetters, summary, explanation))
    }
}

impl Since {
    /// The summary for a group that has lagged since then.
    pub fn lag_summary(self, now: Timestamp) -> String {
        let at_least = if self.or_earlier { "at least " } else { "" };
        format!("Lagging for {at_least}{}", format_duration(now - self.timestamp))
    }
}

/// What is known about a group.
pub(super) struct Evidence<'a> {
    pub(super) state: &'a str,
    pub(super) blocked_by: Option<&'a str>,
    pub(super) partitions: &'a [PartitionLag],
    pub(super) lags_since: Option<Since>,
    pub(super) transactions: &'a [BlockingTransaction],
    pub(super) now: Timestamp,
}

impl Evidence<'_> {
    /// At least one verdict, the worst first. A good one is always the only one.
    pub(super) fn verdicts(&self) -> Vec<Verdict> {
        let cause = self.open_transaction().or_else(|| self.lagging_partition());
        let blocked = self.blocked();
        let lagging = self.lagging(cause.is_some() || blocked.is_some());
        let beyond_end = self.of_partitions(
            VerdictKind::BeyondEnd,
            PartitionLag::is_beyond_end,
            "a committed offset beyond the end",
            "A consumer continues where its `auto.offset.reset` says, or skips the records up to that offset once they \
             exist. Reset the offsets.",
        );
        let no_offset = self.of_partitions(
            VerdictKind::NoOffset,
            |one| one.committed.is_none() && !one.is_unused(),
            "no committed offset",
            "The lag there is unknown. A consumer starts where its `auto.offset.reset` says. If this lasts, check that \
             the consumers commit.",
        );
        let unknown = self.partitions.iter().find(|one| one.end.is_none()).map(|one| {
            let explanation = "A partition has no leader, or its leader does not respond.";
            Verdict::new(VerdictKind::LagUnknown, "Lag unknown", explanation).about(one)
        });
        let problems = [self.deleted_unread(), beyond_end, blocked, cause, lagging, no_offset, unknown];
        let problems: Vec<_> = problems.into_iter().flatten().collect();
        if problems.is_empty() { vec![self.progress()] } else { problems }
    }

    /// As [`Self::verdicts`], for the share group `name`.
    pub(super) fn queue_verdicts(&self, name: &str, jobs: Option<Jobs>) -> Vec<Verdict> {
        if let Some(queue) = name.strip_suffix(REDRIVE_SUFFIX).filter(|_| self.state == "Empty") {
            let explanation =
                format!("The next redrive of group {queue} starts at these offsets. It needs no workers.");
            return vec![Verdict::new(VerdictKind::UpToDate, "Position of a redrive", explanation)];
        }
        let pending = jobs.map(|jobs| jobs.pending_dead_letters).filter(|letters| *letters > 0).map(|letters| {
            let summary = format!("{} not written yet", counted(letters, "dead letter is", "dead letters are"));
            let explanation = "The brokers keep these jobs and retry. If this lasts, check that the dead letter topic \
                               exists, has leaders, and has `errors.deadletterqueue.group.enable=true`.";
            Verdict::new(VerdictKind::PendingDeadLetters, summary, explanation)
        });
        let mut verdicts: Vec<_> = self.blocked().into_iter().chain(pending).collect();
        let progress = self.queue_progress(jobs);
        if verdicts.is_empty() || progress.severity != Severity::Good {
            verdicts.push(progress);
        }
        verdicts
    }

    fn queue_progress(&self, jobs: Option<Jobs>) -> Verdict {
        if self.partitions.iter().all(PartitionLag::is_unused) {
            let explanation = "The group has not started in a topic that this account may describe.";
            return Verdict::new(VerdictKind::NoOffset, "No start offsets", explanation);
        }
        let Some(due) = jobs.map(Jobs::due).or(TotalLag::of(self.partitions).records()) else {
            let explanation = "A partition has no start offset yet, or a broker does not respond.";
            return Verdict::new(VerdictKind::LagUnknown, "Lag unknown", explanation);
        };
        let subject = counted(due, "job is", "jobs are");
        if due == 0 {
            Verdict::new(VerdictKind::UpToDate, "Up to date", "No job is due.")
        } else if self.state == "Empty" {
            Verdict::new(VerdictKind::Lagging, "No workers", format!("{subject} due. Start a worker."))
        } else if self.partitions.iter().any(PartitionLag::is_lagging) {
            let summary = self.lags_since.map_or("Lagging".into(), |since| since.lag_summary(self.now));
            let advice = "If most are waiting, add workers; otherwise look for a job that is slow or fails.";
            Verdict::new(VerdictKind::Lagging, summary, format!("{subject} due. {advice}"))
        } else if self.partitions.iter().all(|one| one.is_unused() || keeps_up(one)) {
            Verdict::new(VerdictKind::KeepingUp, "Keeping up", format!("{subject} due, for less than a minute."))
        } else {
            Verdict::new(VerdictKind::AgeUnknown, "Lag in time unknown", format!("{subject} unfinished."))
        }
    }

    fn blocked(&self) -> Option<Verdict> {
        if self.state == "NotReady" {
            let unnamed =
                "Topics are missing, or have the wrong number of partitions. The application's log names them.";
            let explanation = self.blocked_by.unwrap_or(unnamed);
            return Some(Verdict::new(VerdictKind::NotReady, "The topics do not fit the topology", explanation));
        }
        Some(Verdict::new(VerdictKind::AssignmentBlocked, "A limit prevents a new assignment", self.blocked_by?))
    }

    /// `what` completes "2 partitions have".
    fn of_partitions(
        &self,
        kind: VerdictKind,
        applies: fn(&PartitionLag) -> bool,
        what: &str,
        explanation: &str,
    ) -> Option<Verdict> {
        let mut affected = self.partitions.iter().filter(|one| applies(one));
        let first = affected.next()?;
        let subject = counted(affected.count() as i64 + 1, "partition has", "partitions have");
        Some(Verdict::new(kind, format!("{subject} {what}"), explanation).about(first))
    }

    fn deleted_unread(&self) -> Option<Verdict> {
        let deleted = |one: &PartitionLag| Some(one.start? - one.committed?).filter(|offsets| *offsets > 0);
        let first = self.partitions.iter().find(|one| deleted(one).is_some())?;
        let offsets = self.partitions.iter().filter_map(deleted).fold(0, i64::saturating_add);
        let summary = format!("Up to {} deleted unread", counted(offsets, "record was", "records were"));
        let explanation = "Retention or a client deleted these offsets before the group read them; some may have been \
                           transaction markers. A consumer continues where its `auto.offset.reset` says: with `latest` \
                           it also skips the remaining records.";
        Some(Verdict::new(VerdictKind::DeletedUnread, summary, explanation).about(first))
    }

    /// A group that keeps up with a transactional producer nearly always waits for a short time.
    fn open_transaction(&self) -> Option<Verdict> {
        self.partitions.iter().find_map(|one| {
            let (offset, partition) = (one.blocked_at()?, one.partition);
            let is_here = |known: &&BlockingTransaction| {
                (known.offset, known.partition, &known.topic) == (offset, partition, &one.topic)
            };
            let unnamed = BlockingTransaction { topic: one.topic.clone(), partition, offset, ..Default::default() };
            let blocking = self.transactions.iter().find(is_here).unwrap_or(&unnamed);
            (one.is_lagging() || blocking.is_long(self.now)).then(|| {
                Verdict::new(VerdictKind::OpenTransaction, blocking.summary(self.now), blocking.next_step()).about(one)
            })
        })
    }

    fn lagging_partition(&self) -> Option<Verdict> {
        let committed = || self.partitions.iter().filter(|one| one.committed.is_some());
        let mut behind = committed().filter(|one| !keeps_up(one));
        let one = behind.next().filter(|one| one.is_lagging())?;
        if behind.next().is_some() || committed().count() < 2 || self.state != "Stable" {
            return None;
        }
        let (name, offset) = (format!("{}-{}", one.topic, one.partition), one.position()?);
        let summary = match one.stalled_ms {
            Some(LAGGING_MS..) => format!("Partition {name} is stuck at offset {offset}"),
            _ => format!("Only partition {name} is lagging"),
        };
        let explanation = format!(
            "The other partitions keep up, so more consumers would not help. Look at the member that reads it, and at the \
             record at offset {offset}."
        );
        Some(Verdict::new(VerdictKind::LaggingPartition, summary, explanation).about(one))
    }

    fn lagging(&self, has_cause: bool) -> Option<Verdict> {
        let unread = self.unread()?;
        let explanation = if self.state == "Empty" {
            format!("{unread}, and the group has no members. Start its consumers.")
        } else if !self.partitions.iter().any(PartitionLag::is_lagging) {
            return None;
        } else if matches!(self.state, "PreparingRebalance" | "CompletingRebalance" | "Assigning" | "Reconciling") {
            format!("{unread}, and the group rebalances. If that lasts, look for members that restart or time out.")
        } else if has_cause {
            format!("{unread}.")
        } else {
            format!(
                "{unread}. If a few partitions have most of the lag, look at their members; otherwise add consumers."
            )
        };
        let summary = self.lags_since.map_or("Lagging".into(), |since| since.lag_summary(self.now));
        Some(Verdict::new(VerdictKind::Lagging, summary, explanation))
    }

    /// The verdict of a group without a known problem.
    fn progress(&self) -> Verdict {
        match self.unread() {
            None if self.partitions.iter().all(PartitionLag::is_unused) => Verdict::new(
                VerdictKind::NoOffset,
                "No committed offsets",
                "The group has committed no offset in a topic that this account may describe.",
            ),
            None => Verdict::new(VerdictKind::UpToDate, "Up to date", "The group has read all records."),
            Some(unread) if self.partitions.iter().all(|one| one.is_unused() || keeps_up(one)) => {
                Verdict::new(VerdictKind::KeepingUp, "Keeping up", format!("{unread}, written less than a minute ago."))
            }
            Some(unread) => {
                Verdict::new(VerdictKind::AgeUnknown, "Lag in time unknown", format!("{unread}, of an unknown age."))
            }
        }
    }

    /// The start of a sentence about the lag, if there is one.
    fn unread(&self) -> Option<String> {
        let total = TotalLag::of(self.partitions);
        let records = counted(total.records().filter(|records| *records > 0)?, "record is", "records are");
        let mut text = format!("{}{records} unread", total.accuracy().prefix());
        text[..1].make_ascii_uppercase();
        Some(text)
    }
}

fn keeps_up(partition: &PartitionLag) -> bool {
    partition.lag_time.is_some_and(|time| time.ms < LAGGING_MS && time.source != LagSource::LowerBound)
}

fn counted(number: i64, singular: &str, plural: &str) -> String {
    format!("{} {}", grouped_digits(number), if number == 1 { singular } else { plural })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::overview::lag::LagTime;

    fn partition(committed: Option<i64>, end: Option<i64>) -> PartitionLag {
        let mut partition = PartitionLag { topic: "t".to_owned(), committed, stable: end, ..PartitionLag::default() };
        partition.set_range(end.and(Some(0)), end);
        partition
    }

    fn aged(ms: i64, source: LagSource) -> PartitionLag {
        PartitionLag { lag_time: Some(LagTime { ms, source }), ..partition(Some(5), Some(10)) }
    }

    fn evidence<'a>(state: &'a str, partitions: &'a [PartitionLag]) -> Evidence<'a> {
        Evidence { state, blocked_by: None, partitions, lags_since: None, transactions: &[], now: 0 }
    }

    fn summaries(state: &str, partitions: &[PartitionLag]) -> String {
        let verdicts = evidence(state, partitions).verdicts();
        assert!(verdicts.is_sorted_by_key(|verdict| verdict.kind));
        verdicts.into_iter().map(|verdict| verdict.summary).collect::<Vec<_>>().join("; ")
    }

    #[test]
    fn a_running_group_lags_from_a_minute_on_and_a_stopped_one_at_once() {
        assert_eq!(summaries("Stable", &[aged(59_000, LagSource::Record)]), "Keeping up");
        assert_eq!(summaries("Stable", &[aged(60_000, LagSource::Record)]), "Lagging");
        assert_eq!(summaries("Empty", &[aged(0, LagSource::Record)]), "Lagging");
    }

    #[test]
    fn a_group_is_not_called_healthy_on_incomplete_figures() {
        let with = |other| summaries("Stable", &[partition(Some(100), Some(100)), other]);
        assert_eq!(with(partition(Some(1), None)), "Lag unknown");
        assert_eq!(with(partition(None, Some(100))), "1 partition has no committed offset");
        assert_eq!(with(partition(Some(5000), Some(100))), "1 partition has a committed offset beyond the end");
        assert_eq!(with(partition(Some(5), Some(100))), "Lag in time unknown");
        assert_eq!(with(aged(1000, LagSource::LowerBound)), "Lag in time unknown");
        assert_eq!(with(partition(None, Some(0))), "Up to date");
        assert_eq!(summaries("Stable", &[]), "No committed offsets");
    }

    #[test]
    fn rebalances_of_both_protocols_explain_a_lag() {
        let lagging = [aged(60_000, LagSource::Record)];
        let explains = |state| evidence(state, &lagging).verdicts()[0].explanation.contains("rebalances");
        assert_eq!(
            ["PreparingRebalance", "Assigning", "Reconciling", "Stable"].map(explains),
            [true, true, true, false]
        );
    }

    #[test]
    fn a_blocked_assignment_is_a_warning_without_any_lag() {
        let current = [partition(Some(100), Some(100))];
        let verdicts = Evidence { blocked_by: Some("Too large."), ..evidence("Assigning", &current) }.verdicts();
        assert_eq!(
            (verdicts.len(), verdicts[0].severity, &*verdicts[0].explanation),
            (1, Severity::Warning, "Too large.")
        );
        // Kafka reports no cause.
        assert_eq!(summaries("NotReady", &current), "The topics do not fit the topology");
    }

    #[test]
    fn the_cause_of_a_lag_comes_first() {
        let (young, old) = (|| aged(1000, LagSource::Record), || aged(90_000, LagSource::Record));
        let with = |other| summaries("Stable", &[young(), other]);
        assert_eq!(with(old()), "Only partition t-0 is lagging; Lagging");
        assert_eq!(
            with(PartitionLag { stalled_ms: Some(60_000), ..old() }),
            "Partition t-0 is stuck at offset 5; Lagging"
        );
        assert_eq!(
            with(PartitionLag { stable: Some(5), ..old() }),
            "An open transaction holds up offset 5 of t-0; Lagging"
        );
        assert_eq!(with(PartitionLag { stable: Some(5), ..young() }), "Keeping up");
        // One consumer reads uncommitted records, and the other has not reached the transaction.
        assert_eq!(
            summaries("Stable", &[3, 7].map(|offset| PartitionLag { stable: Some(offset), ..old() })),
            "Lagging"
        );
    }
}
