// SPDX-License-Identifier: Apache-2.0
//! Copies one partition during one leader epoch of this cluster (docs/protocol/mirrors.md, "Copying a partition").
//!
//! The copier first compares the log's last batch with the source's. Only then does it append, delete, or vouch for the sync
//! point. Whatever may hide a change of the source, such as a lost connection, makes it start over with the comparison.
//!
//! The caller passes each event, and then calls [`PartitionCopier::next_action`] and [`PartitionCopier::fetch_plan`].

mod comparison;

use odradek_metadata::{MirrorCheck, MirrorState};
use odradek_model::{LeaderEpoch, MonotonicTime, Offset, Timestamp};
use odradek_records::{BatchHeader, MirroredBatches, SourceBatchError};

use self::comparison::Search;
use crate::fetch_plan::{FetchPlan, Fetched, Purpose, SourceResponse, lacks_records};
use crate::planted::{Planted, PlantedBug};
use crate::problem::{Problem, Reason};
use crate::source_leader::SourceLeader;
use crate::source_offsets::{HighWatermarks, LogStarts};

/// The pause after the first error. It doubles with each further one, up to [`MAX_BACKOFF_MS`].
const MIN_BACKOFF_MS: i64 = 100;
const MAX_BACKOFF_MS: i64 = 3_200;
/// The pause before invalid records are fetched again, which helps only if they were damaged on the way.
const INVALID_RECORDS_BACKOFF_MS: i64 = 30_000;
/// How often a partition that cannot take records asks for the source's log start. Following it may free the volume.
const BLOCKED_POLL_MS: i64 = 2_000;
/// After this time, responses without records below the source's high watermark are reported.
const EMPTY_RESPONSES_TIMEOUT_MS: i64 = 30_000;
/// Each open transaction needs memory on all replicas, and none of them ever expires here.
const MAX_OPEN_TRANSACTIONS: usize = 10_000;
/// A producer needs about 300 bytes, so these take 30 MB. The copying waits until idle ones have expired.
const MAX_PRODUCERS: usize = 100_000;

/// The state of the leader's log.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LocalLog {
    pub log_start: Offset,
    pub log_end: Offset,
    pub high_watermark: Offset,
    pub last_stable_offset: Offset,
    pub open_transactions: usize,
    pub producers: usize,
    /// Whether the ISR has its minimum size.
    pub has_enough_replicas: bool,
    /// Whether the volume is too full for copied records.
    pub is_volume_full: bool,
}

/// What the metadata says about the partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CopyRules {
    pub state: MirrorState,
    /// The source's `delete.retention.ms`. It applies to each gap, since the copied cleanup policy may be minutes old.
    pub tombstone_retention_ms: i64,
    /// When the first copy began.
    pub started_ms: Timestamp,
    /// The topic's stored sync point.
    pub synced_ms: Option<Timestamp>,
    /// How long records stay after the source has deleted them.
    pub deletion_delay_ms: i64,
    /// The failure that an earlier leader has found.
    pub failure: Option<Reason>,
    /// Whether the metadata says that the partition may have keys that the source no longer has.
    pub is_warning_stored: bool,
}

/// Work for the caller. Each kind names the method that takes its outcome.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum CopierAction {
    /// Read the header of the last batch below this offset that is no filler, for [`PartitionCopier::on_last_batch`].
    ReadLastBatch(Offset),
    /// Ask the source for its log start, for [`PartitionCopier::on_log_start`] or [`PartitionCopier::on_error`].
    AskForLogStart,
    /// Ask the source for its latest offset, for [`PartitionCopier::on_high_watermark`]. The fetching goes on meanwhile.
    AskForHighWatermark,
    /// Append the batches and wait for their commit, for [`PartitionCopier::on_written`].
    Append(MirroredBatches),
    /// Delete all records, append the batches, and delete these too, for [`PartitionCopier::on_written`].
    Skip(MirroredBatches),
    /// Raise the log start, for [`PartitionCopier::on_deleted`]. The fetching goes on meanwhile.
    DeleteBelow(Offset),
}

/// What a leader tells the planner. `PartitionProgress` in `kafka/wire` explains the fields.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct PartitionReport {
    pub leader_epoch: LeaderEpoch,
    pub high_watermark: Offset,
    pub source_high_watermark: Option<Offset>,
    pub sync_age_ms: Option<i64>,
    pub complete_for_ms: Option<i64>,
    pub has_open_transaction: bool,
    pub has_passed_check: bool,
    /// The reason for which the partition has stopped, if it has.
    pub failure: Option<Reason>,
    /// Whether this leader has found that the partition may have keys that the source no longer has.
    pub may_miss_deletions: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum Phase {
    /// Nothing is known about how the log relates to the source.
    Unverified,
    /// Our last batch below this offset is needed for the comparison.
    Reading {
        below: Offset,
        is_asked: bool,
    },
    Comparing(BatchHeader),
    Searching(Search),
    /// The source's log start is needed, because this offset may lie outside of its log.
    Locating {
        offset: Offset,
        is_asked: bool,
    },
    /// The check of an existing log has passed, and the planner has yet to end it.
    Checked,
    Fetching,
    /// The action is not handed out yet.
    Ready(CopierAction),
    Writing,
    /// The log cannot take records. `is_asked` says whether the source's log start is being requested.
    Blocked {
        is_asked: bool,
    },
    Failed,
}

/// The state machine of one mirrored partition on its leader.
#[derive(Debug)]
pub struct PartitionCopier {
    leader_epoch: LeaderEpoch,
    rules: CopyRules,
    phase: Phase,
    attempt: u64,
    /// The log end that the comparison and the appends since then account for.
    end: Offset,
    /// The end of the batch that was last compared or received, and its leader epoch at the source.
    source_epoch: Option<(Offset, LeaderEpoch)>,
    /// Whether that epoch is only the one of an earlier batch, because the source has compacted the last one away.
    is_epoch_inferred: bool,
    source_leader: SourceLeader,
    /// The maximum timestamp of the batch that was last in the log when this copier first read it.
    first_timestamp: Option<Timestamp>,
    /// The end of the last batch that this attempt has found in the log.
    last_batch_end: Option<Offset>,
    /// The source has deleted all records below this offset, so they could not be compared. Nothing is appended behind them.
    unproven_end: Offset,
    /// From when those records may be deleted to make way for new ones.
    unproven_due: Option<MonotonicTime>,
    high_watermarks: HighWatermarks,
    /// The high watermark in the last response of this attempt.
    reported: Option<Offset>,
    log_starts: LogStarts,
    is_deleting: bool,
    deletion_not_before: Option<MonotonicTime>,
    not_before: Option<MonotonicTime>,
    backoff_ms: i64,
    empty_since: Option<MonotonicTime>,
    problem: Option<Problem>,
    warning: Option<Problem>,
    planted: Planted,
}

impl PartitionCopier {
    /// A copier that has not compared anything yet.
    pub fn new(leader_epoch: LeaderEpoch, rules: CopyRules, planted: Planted) -> Self {
        let mut copier = Self {
            leader_epoch,
            rules: rules.clone(),
            phase: Phase::Unverified,
            attempt: 0,
            end: 0,
            source_epoch: None,
            is_epoch_inferred: false,
            source_leader: SourceLeader::default(),
            first_timestamp: None,
            last_batch_end: None,
            unproven_end: 0,
            unproven_due: None,
            high_watermarks: HighWatermarks::default(),
            reported: None,
            log_starts: LogStarts::default(),
            is_deleting: false,
            deletion_not_before: None,
            not_before: None,
            backoff_ms: MIN_BACKOFF_MS,
            empty_since: None,
            problem: None,
            warning: None,
            planted,
        };
        copier.set_rules(rules);
        copier
    }

    /// Applies new metadata of the same leader epoch.
    pub fn set_rules(&mut self, rules: CopyRules) {
        let previous_check = self.check();
        self.rules = rules;
        if previous_check != self.check() {
            self.start_over();
        }
        if let Some(reason) = self.rules.failure.filter(|_| self.phase != Phase::Failed) {
            let cause = match reason {
                Reason::MissingMarker => "compaction at the source may have removed the marker of a copied transaction",
                _ => "the source has other records than those that were copied",
            };
            self.fail(reason, cause);
        }
    }

    /// The leader epoch of this cluster for which the copier was created.
    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.leader_epoch
    }

    /// Identifies the current attempt. The outcome of an action of an earlier attempt has to be dropped, except for
    /// [`CopierAction::DeleteBelow`].
    pub fn attempt(&self) -> u64 {
        self.attempt
    }

    /// Whether the copier has yet to read a batch of the log.
    pub fn needs_read(&self) -> bool {
        matches!(self.phase, Phase::Unverified | Phase::Reading { is_asked: false, .. })
    }

    /// What stops the copying, and a warning.
    pub fn problems(&self) -> impl Iterator<Item = &Problem> {
        self.problem.iter().chain(&self.warning)
    }

    /// What the source should be asked for at the moment.
    pub fn fetch_plan(&self) -> Option<FetchPlan> {
        let (offset, purpose) = match &self.phase {
            Phase::Comparing(ours) => (ours.last_offset(), Purpose::Compare(*ours)),
            Phase::Searching(search) => (search.offset, Purpose::SearchBelow(search.end)),
            Phase::Fetching => (self.end, Purpose::Copy),
            _ => return None,
        };
        let sends_epoch = purpose == Purpose::Copy && !self.planted.has(PlantedBug::DivergingEpochIgnored);
        let last_fetched_epoch =
            self.source_epoch.filter(|(end, _)| sends_epoch && *end == self.end).map_or(-1, |(_, epoch)| epoch);
        Some(FetchPlan { offset, last_fetched_epoch, purpose, leader_epoch: self.leader_epoch, attempt: self.attempt })
    }

    /// The next work, if there is any. Call it until it returns `None`. `may_read` says whether a batch may be read from the log
    /// now, which is of use only if the source's leader is known.
    pub fn next_action(&mut self, log: &LocalLog, may_read: bool, now: MonotonicTime) -> Option<CopierAction> {
        self.advance(log);
        if let Some(offset) = self.due_deletion(log, now) {
            self.is_deleting = true;
            return Some(CopierAction::DeleteBelow(offset));
        }
        if self.fetch_plan().is_some() && self.source_leader.take_question(now) {
            return Some(CopierAction::AskForHighWatermark);
        }
        if self.not_before.is_some_and(|time| now < time) {
            return None;
        }
        self.not_before = None;
        if self.phase == Phase::Unverified {
            self.begin(log, may_read, now);
        }
        match self.phase.clone() {
            Phase::Reading { below, is_asked: false } if may_read => {
                self.phase = Phase::Reading { below, is_asked: true };
                return Some(CopierAction::ReadLastBatch(below));
            }
            Phase::Locating { offset, is_asked: false } => {
                self.phase = Phase::Locating { offset, is_asked: true };
                return Some(CopierAction::AskForLogStart);
            }
            Phase::Ready(action) => {
                self.phase = Phase::Writing;
                return Some(action);
            }
            Phase::Blocked { is_asked: false } if self.obstacle(log).is_none() => self.phase = Phase::Fetching,
            Phase::Blocked { is_asked: false } => {
                self.phase = Phase::Blocked { is_asked: true };
                return Some(CopierAction::AskForLogStart);
            }
            _ => {}
        }
        None
    }

    /// When [`Self::next_action`] has to be called again without an event.
    pub fn next_wake_up(&self) -> Option<MonotonicTime> {
        let deletion = self.log_starts.next_due().filter(|_| self.may_delete());
        deletion
            .map(|due| self.deletion_not_before.map_or(due, |time| time.max(due)))
            .into_iter()
            .chain(self.not_before)
            .chain(self.source_leader.next_question().filter(|_| self.fetch_plan().is_some()))
            .min()
    }

    /// Forgets the comparison.
    pub fn start_over(&mut self) {
        if self.phase != Phase::Failed {
            (self.phase, self.reported, self.empty_since) = (Phase::Unverified, None, None);
            (self.last_batch_end, self.unproven_end) = (None, 0);
            if std::mem::take(&mut self.is_epoch_inferred) {
                self.source_epoch = None;
            }
            self.source_leader.forget_high_watermark();
            self.attempt += 1;
        }
    }

    /// Notes that the partition has another leader or leader epoch at the source, or none.
    pub fn on_leader_changed(&mut self) {
        self.source_leader = SourceLeader::default();
        self.start_over();
    }

    /// Notes that two of the source's brokers, which were asked from this moment on, know of no later leader. Returns whether there
    /// may be new work because of that.
    pub fn on_leader_confirmed(&mut self, asked: MonotonicTime) -> bool {
        let is_first = !self.source_leader.is_confirmed();
        self.source_leader.confirm(asked);
        is_first
    }

    /// Takes the outcome of [`CopierAction::AskForHighWatermark`]. Unlike the value in a fetch, this one is never too low.
    pub fn on_high_watermark(&mut self, outcome: Result<Offset, Problem>, now: MonotonicTime) {
        match outcome {
            Ok(offset) if offset < self.end => {
                return self
                    .diverged(&format!("the source's log ends at {offset}, below the log end {} here", self.end));
            }
            Ok(offset) => self.high_watermarks.forget_above(offset),
            Err(_) => {}
        }
        self.source_leader.on_answer(outcome, now);
    }

    /// Takes an error that may pass, such as a lost connection. The copier backs off, and starts over.
    pub fn on_error(&mut self, problem: Problem, now: MonotonicTime) {
        if self.phase == Phase::Failed {
            return;
        }
        let is_invalid = problem.reason == Reason::InvalidRecords;
        self.pause(if is_invalid { INVALID_RECORDS_BACKOFF_MS } else { self.backoff_ms }, now);
        self.backoff_ms = (self.backoff_ms * 2).min(MAX_BACKOFF_MS);
        self.problem = Some(problem);
        self.start_over();
    }

    /// Takes the source's response to the current [`Self::fetch_plan`], whose request was sent at `asked`.
    pub fn on_response(
        &mut self,
        response: SourceResponse,
        log: &LocalLog,
        asked: MonotonicTime,
        (now, now_ms): (MonotonicTime, Timestamp),
    ) {
        let SourceResponse { high_watermark, log_start, fetched } = response;
        self.source_leader.on_fetched();
        if self.phase == Phase::Fetching && !matches!(fetched, Fetched::Invalid(_)) {
            // The log start lies above the requested offset only if it has risen during the fetch.
            self.observe_log_start(log_start.min(self.end), now);
            self.reported = Some(high_watermark);
        }
        match fetched {
            Fetched::Nothing => self.on_nothing(high_watermark, now),
            Fetched::Compared(comparison, source_epoch) => {
                let Phase::Comparing(ours) = self.phase else { return };
                self.on_comparison(&ours, (comparison, source_epoch), log_start, log);
            }
            Fetched::Remaining(remaining) => {
                let Phase::Searching(search) = self.phase else { return };
                self.on_remaining(search, remaining, log_start, log);
            }
            // Only the batch that contains the log start may begin below the log end.
            Fetched::Batches { trimmed_from: Some(base_offset), .. }
                if base_offset >= log.log_start.max(self.unproven_end) =>
            {
                self.diverged(&format!("the source's batch at offset {base_offset} overlaps with the copied records"));
            }
            Fetched::Batches { batches, source_epoch, .. } => {
                self.on_batches(batches, source_epoch, log, (now, now_ms));
            }
            Fetched::Invalid(error @ SourceBatchError::Overlap { .. }) => self.diverged(&error.to_string()),
            Fetched::Invalid(error) => self.invalid(&error.to_string(), now),
        }
        self.on_unchanged(asked, now);
    }

    /// Notes that the source had nothing new to report when it got a request that was sent at `asked`.
    pub fn on_unchanged(&mut self, asked: MonotonicTime, now: MonotonicTime) {
        if let Some(high_watermark) = self.reported.filter(|reported| *reported >= self.end)
            && let Some(moment) = self.source_leader.complete_at(high_watermark, asked, self.planted)
        {
            self.high_watermarks.observe(high_watermark, moment, now);
        }
    }

    /// Takes OFFSET_OUT_OF_RANGE for the current plan. The offset lies below the source's log, or the source has lost records.
    pub fn on_out_of_range(&mut self) {
        if let Some(plan) = self.fetch_plan() {
            self.phase = Phase::Locating { offset: plan.offset, is_asked: false };
        }
    }

    /// Takes the outcome of [`CopierAction::AskForLogStart`].
    pub fn on_log_start(&mut self, log_start: Offset, now: MonotonicTime) {
        match self.phase {
            Phase::Locating { offset, .. } => self.on_located(offset, log_start, now),
            Phase::Blocked { .. } => {
                self.observe_log_start(log_start.min(self.end), now);
                self.phase = Phase::Blocked { is_asked: false };
                self.pause(BLOCKED_POLL_MS, now);
            }
            _ => {}
        }
    }

    /// Takes the outcome of [`CopierAction::Append`] or [`CopierAction::Skip`].
    pub fn on_written(&mut self, outcome: Result<Offset, String>, now: MonotonicTime) {
        match outcome {
            Ok(end) => {
                (self.end, self.phase) = (end, Phase::Fetching);
                self.succeeded();
            }
            Err(reason) => self.on_error(Problem::new(Reason::Blocked, reason), now),
        }
    }

    /// Takes the outcome of [`CopierAction::DeleteBelow`]. A deletion that has failed is repeated.
    pub fn on_deleted(&mut self, has_succeeded: bool, now: MonotonicTime) {
        self.is_deleting = false;
        self.deletion_not_before = Some(MonotonicTime(now.0 + if has_succeeded { 0 } else { MAX_BACKOFF_MS }));
    }

    /// The report for the planner.
    pub fn report(&mut self, log: &LocalLog, now: MonotonicTime) -> PartitionReport {
        self.advance(log);
        let is_complete = self.phase == Phase::Fetching
            && [self.reported, self.high_watermarks.highest()] == [Some(log.log_end); 2]
            && log.last_stable_offset == log.log_end
            && log.log_start >= self.log_starts.highest();
        PartitionReport {
            leader_epoch: self.leader_epoch,
            high_watermark: log.high_watermark,
            source_high_watermark: self.high_watermarks.highest(),
            sync_age_ms: self.high_watermarks.reached().map(|reached| now.millis_since(reached)),
            complete_for_ms: is_complete.then(|| self.high_watermarks.unchanged_for_ms()),
            has_open_transaction: log.last_stable_offset < log.high_watermark,
            has_passed_check: self.phase == Phase::Checked,
            failure: self
                .problem
                .as_ref()
                .map(|problem| problem.reason)
                .filter(|reason| Reason::FAILURES.contains(reason)),
            may_miss_deletions: self.warning.is_some(),
        }
    }

    fn check(&self) -> Option<MirrorCheck> {
        if let MirrorState::Checking(check) = self.rules.state { Some(check) } else { None }
    }

    fn advance(&mut self, log: &LocalLog) {
        let ignores_transactions = self.planted.has(PlantedBug::SyncPointIgnoresTransactions);
        self.high_watermarks.advance(if ignores_transactions { log.high_watermark } else { log.last_stable_offset });
        // A write of an abandoned attempt has arrived late, so the compared batch is no longer the last one.
        if (self.fetch_plan().is_some() || self.phase == Phase::Checked) && log.log_end != self.end {
            self.start_over();
        }
    }

    fn begin(&mut self, log: &LocalLog, may_read: bool, now: MonotonicTime) {
        self.end = log.log_end;
        if self.check().is_some() && self.planted.has(PlantedBug::CheckAlwaysPasses) {
            self.verified();
        } else if self.check() == Some(MirrorCheck::Empty) {
            if log.log_end == 0 { self.verified() } else { self.diverged("the topic has had records here") }
        } else if log.high_watermark < log.log_end {
            self.problem = self.obstacle(log).or(self.problem.take());
            self.pause(MIN_BACKOFF_MS, now);
        } else if may_read {
            self.phase = Phase::Reading { below: self.end, is_asked: false };
        }
    }

    fn on_nothing(&mut self, high_watermark: Offset, now: MonotonicTime) {
        let is_comparing = self.phase != Phase::Fetching;
        if high_watermark < self.end {
            let cause =
                format!("the source's high watermark {high_watermark} lies below the log end {} here", self.end);
            if self.check() == Some(MirrorCheck::Reuse) {
                // Waiting would keep the topic from its own producers.
                return self.diverged(&cause);
            }
            self.problem = Some(Problem::new(Reason::SourceUnavailable, format!("{cause}; waiting for it to rise")));
        } else if high_watermark == self.end && !is_comparing {
            self.succeeded();
        } else {
            self.empty_since.get_or_insert(now);
        }
    }

    /// A problem that no event announces, since the source's session leaves out a partition that has not changed.
    pub fn silent_problem(&self, now: MonotonicTime) -> Option<Problem> {
        if let Some(problem) = self.source_leader.problem(now) {
            return Some(problem);
        }
        // Kafka's high watermark falls only with a new leader, whose answer to ListOffsets then settles the matter.
        if let Some((reported, highest)) = self.reported.zip(self.high_watermarks.highest())
            && reported < highest
            && self.problem.is_none()
        {
            let cause = format!(
                "the source's high watermark has fallen from {highest} to {reported}, and holds back the sync point"
            );
            let advice = "If the source has lost those records, pause and resume the mirror";
            return Some(Problem::new(Reason::SourceUnavailable, format!("{cause}. {advice}")));
        }
        let since = self.empty_since.filter(|since| now.millis_since(*since) >= EMPTY_RESPONSES_TIMEOUT_MS)?;
        let (offset, seconds) = (self.fetch_plan()?.offset, now.millis_since(since) / 1000);
        let message =
            format!("the source has returned no records from offset {offset} for {seconds} s; check its storage");
        self.problem.is_none().then(|| Problem::new(Reason::SourceUnavailable, message))
    }

    fn on_batches(
        &mut self,
        batches: MirroredBatches,
        source_epoch: LeaderEpoch,
        log: &LocalLog,
        (now, now_ms): (MonotonicTime, Timestamp),
    ) {
        if log.open_transactions > MAX_OPEN_TRANSACTIONS {
            return self.invalid(&format!("more than {MAX_OPEN_TRANSACTIONS} transactions are open"), now);
        }
        let has_gap = || batches.headers().any(|batch| lacks_records(&batch));
        if self.obstacle(log).is_none() && self.may_have_missed_removals(now, now_ms) && has_gap() {
            let cause = "the mirror has fallen behind by more than delete.retention.ms, so compaction at the source may have removed";
            if log.open_transactions > 0 && !self.planted.has(PlantedBug::MissingMarkerIgnored) {
                return self.fail(Reason::MissingMarker, &format!("{cause} the marker of a copied transaction"));
            }
            if log.log_start < log.log_end {
                let advice = "Keys that the source has deleted may remain here; delete the topic here to copy it again";
                self.warning = Some(Problem::new(Reason::MayMissDeletions, format!("{cause} tombstones. {advice}")));
            }
        }
        if let Some(problem) = self.obstacle(log) {
            (self.phase, self.problem) = (Phase::Blocked { is_asked: false }, Some(problem));
            return self.pause(MIN_BACKOFF_MS, now);
        }
        (self.source_epoch, self.is_epoch_inferred) = (Some((batches.offsets().end, source_epoch)), false);
        self.unproven_due = None;
        self.phase = Phase::Ready(CopierAction::Append(batches));
    }

    /// Whether a tombstone or a marker can have been written and removed again since the log was last known to be complete.
    fn may_have_missed_removals(&self, now: MonotonicTime, now_ms: Timestamp) -> bool {
        // An election may have lost records since the sync point was stored. The last batch then shows an earlier time.
        let stored = self.rules.synced_ms.zip(self.first_timestamp).map(|(synced, last)| synced.min(last));
        let complete_at = stored.map_or(self.rules.started_ms, |stored| stored.max(self.rules.started_ms));
        // If that time lies far in the future, one of the clocks is wrong, and the age is unknown.
        let stored_age_ms = now_ms.saturating_sub(complete_at).saturating_abs();
        let age_ms = self.high_watermarks.reached().map_or(stored_age_ms, |at| now.millis_since(at));
        age_ms > self.rules.tombstone_retention_ms
    }

    fn skip_to(&mut self, log_start: Offset, now: MonotonicTime) {
        self.source_epoch = None;
        match MirroredBatches::skipping(self.end, log_start, self.leader_epoch) {
            Ok(batches) if self.planted.has(PlantedBug::GapWithoutDeletion) => {
                self.phase = Phase::Ready(CopierAction::Append(batches));
            }
            Ok(_) if self.planted.has(PlantedBug::GapWithoutClearing) => {
                // A gap that is one offset longer, whose clearing record is cut off.
                let longer = MirroredBatches::skipping(self.end, log_start + 1, self.leader_epoch).ok();
                let fillers = longer.and_then(|longer| {
                    let bytes = &longer.bytes()[..longer.bytes().len() - 1];
                    MirroredBatches::from_response(bytes, log_start, self.end, self.leader_epoch).ok()?
                });
                self.phase = Phase::Ready(CopierAction::Skip(fillers.expect("there are fillers")));
            }
            Ok(batches) => self.phase = Phase::Ready(CopierAction::Skip(batches)),
            Err(error) => self.invalid(&error.to_string(), now),
        }
    }

    fn observe_log_start(&mut self, log_start: Offset, now: MonotonicTime) {
        let delay_ms = if self.planted.has(PlantedBug::DeletionNotDelayed) { 0 } else { self.rules.deletion_delay_ms };
        self.log_starts.observe(log_start, delay_ms, now);
    }

    fn may_delete(&self) -> bool {
        !self.is_deleting && matches!(self.phase, Phase::Fetching | Phase::Blocked { .. })
    }

    /// A promotion does not wait for the delay, since it copies the groups' final offsets.
    fn due_deletion(&mut self, log: &LocalLog, now: MonotonicTime) -> Option<Offset> {
        let delayed = self.log_starts.due(log.log_start, now);
        let due = if self.rules.state == MirrorState::Promoting { Some(self.log_starts.highest()) } else { delayed };
        let is_in_the_way =
            matches!(self.phase, Phase::Blocked { .. }) && self.unproven_due.is_some_and(|time| now >= time);
        let due = due.max(is_in_the_way.then_some(self.unproven_end));
        let may_delete = self.may_delete() && self.deletion_not_before.is_none_or(|time| now >= time);
        due.filter(|offset| may_delete && *offset > log.log_start)
    }

    fn succeeded(&mut self) {
        (self.problem, self.empty_since, self.backoff_ms) = (None, None, MIN_BACKOFF_MS);
    }

    fn pause(&mut self, duration_ms: i64, now: MonotonicTime) {
        self.not_before = Some(MonotonicTime(now.0 + duration_ms));
    }

    fn invalid(&mut self, cause: &str, now: MonotonicTime) {
        let cause = format!("the source's records from offset {} cannot be copied: {cause}", self.end);
        self.on_error(Problem::failure(Reason::InvalidRecords, &cause), now);
    }

    fn diverged(&mut self, cause: &str) {
        self.fail(Reason::Diverged, cause);
    }

    fn fail(&mut self, reason: Reason, cause: &str) {
        self.start_over();
        (self.phase, self.problem, self.not_before) = (Phase::Failed, Some(Problem::failure(reason, cause)), None);
    }

    /// Why the log cannot take records at the moment.
    fn obstacle(&self, log: &LocalLog) -> Option<Problem> {
        let message = if !log.has_enough_replicas {
            "the partition has fewer in-sync replicas than min.insync.replicas; bring the missing brokers back"
        } else if log.is_volume_full {
            "the leader's volume is more than 90 % full; enlarge it, or delete other records"
        } else if log.producers > MAX_PRODUCERS {
            "the source's partition has too many producers; waiting until idle ones have expired here"
        } else if log.log_start < self.unproven_end {
            "the source has deleted all records that are here, so none can be compared; the copy goes on once they are \
             deleted here too, in about ten seconds"
        } else if self.warning.is_some()
            && !self.rules.is_warning_stored
            && !self.planted.has(PlantedBug::WarningNotAwaited)
        {
            // Once a batch follows, no later leader could find the reason for the warning again.
            "the copy goes on once the controller has stored the warning MayMissDeletions, which takes a few seconds"
        } else {
            return None;
        };
        Some(Problem::new(Reason::Blocked, message))
    }
}

#[cfg(test)]
mod tests;
