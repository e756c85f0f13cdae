// SPDX-License-Identifier: Apache-2.0
//! The leader of a tiered partition, as a state machine: what it uploads, and what it proposes to the controller.
//!
//! A [`TieredLeader`] lives for one leader epoch. Its caller shows it the replica with [`TieredLeader::visit`], carries out
//! the returned steps, and reports their results. An object is built, stored and committed, in that order. Each visit
//! derives its steps from the committed state again, so a step that was lost or could not start is simply returned again.
mod backup;
mod draft;
mod missing;
mod places;
mod renewal;
mod renewal_schedule;
mod schedule;
mod switch;
#[cfg(test)]
mod tests;
mod uncommitted;

use std::ops::Range;

use odradek_log::{LeaderEpochs, SegmentSpan};
use odradek_metadata::TieredChange;
use odradek_model::{
    BackupPhase, BrokerId, BucketPhase, BucketState, LeaderEpoch, LocalStart, LogStart, MonotonicTime, ObjectEntry,
    ObjectName, Offset, PartitionEpoch, Planted, TieredPhase, Timestamp, TopicSettings,
};

use self::backup::Backup;
pub use self::backup::backup_diverges;
pub use self::draft::{DraftError, DraftParts, ObjectDraft};
pub use self::missing::{Inquiry, MissingReason, MissingRecords, ReplicaAnswer, Verdict};
pub use self::places::{UploadLane, UploadPlace, UploadPlaces};
use self::schedule::{Ages, Due};
pub use self::switch::Survey;
use self::switch::Switch;
use self::uncommitted::Uncommitted;
use crate::PlantedBug;
use crate::retention::{Limits, RetainedLog, Retention, RetentionOutcome};

/// How long a leader waits for the metadata to show a proposal before it sends the proposal again. A commit takes milliseconds.
const PROPOSAL_BACK_OFF_MS: i64 = 500;

/// Uploads pause at this number of uncommitted objects, which is 1 GiB by default. They become orphans if the leader changes.
const MAX_UNCOMMITTED_OBJECTS: usize = 64;

/// The settings and conditions that apply to all uploads of a broker.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct UploadRules {
    /// The size of the records in a full object.
    pub object_bytes: u64,
    /// The longest time that a stable record waits for its upload.
    pub interval_ms: i64,
    /// The time between two snapshots, each of which begins with a flush.
    pub flush_interval_ms: i64,
    /// The shortest time between two objects of a partition that are not full. Without it, a topic with a local retention
    /// of 0 would cause a PUT and a commit for each batch.
    pub pause_ms: i64,
    /// How long a leader waits for a replica that may have records which the leader lacks.
    pub gap_delay_ms: i64,
    /// The time between two checks of `retention.ms` and `retention.bytes`.
    pub retention_interval_ms: i64,
    /// The monotonic time from which those intervals count. All partitions share it, so that elections do not restart them.
    pub started_ms: i64,
    /// Whether the cluster has a bucket conflict, or has paused its uploads.
    pub are_uploads_stopped: bool,
    /// Whether the volume is above the percentage for early deletion.
    pub is_volume_filling: bool,
}

impl UploadRules {
    /// The first check of retention at or after `time`.
    fn retention_check_from(&self, time: MonotonicTime) -> MonotonicTime {
        let elapsed_ms = time.millis_since(MonotonicTime(self.started_ms)).max(self.retention_interval_ms);
        let wait_ms = (-elapsed_ms).rem_euclid(self.retention_interval_ms.max(1));
        MonotonicTime(self.started_ms.saturating_add(elapsed_ms).saturating_add(wait_ms))
    }
}

/// A leading replica at one moment.
#[derive(Clone, Copy, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct LeaderFacts<'a> {
    /// The committed state.
    pub state: &'a BucketState,
    /// The partition epoch in the published metadata.
    pub partition_epoch: PartitionEpoch,
    /// Whether a reassignment is still adding this replica.
    pub is_being_added: bool,
    /// The settings of the topic.
    pub settings: &'a TopicSettings,
    /// The rules of the broker.
    pub rules: &'a UploadRules,
    /// The first offset on the volume.
    pub local_start: LocalStart,
    /// The offset from which the volume has all records, even after a restart.
    pub intact_start: Offset,
    /// The offset below which records are committed.
    pub high_watermark: Offset,
    /// The offset below which all transactions are decided.
    pub last_stable_offset: Offset,
    /// The offset below which compaction may have removed tombstones or markers.
    pub removal_offset: Offset,
    /// The offset below which passes of compaction have changed this log; `None` if no records were ever compacted away.
    pub compacted_end: Option<Offset>,
    /// The offset after the last record.
    pub log_end: Offset,
    /// The leader epochs of the log.
    pub epochs: &'a LeaderEpochs,
    /// Whether even full objects of a backup wait for a flush, so that it does not get ahead of other topics.
    pub waits_for_flush: bool,
    /// The local segments, oldest first. The last one is the active segment.
    pub segments: &'a [SegmentSpan],
    /// The local bytes above the tiered end.
    pub pending_bytes: u64,
    /// The damaged offsets of the local log, in order.
    pub damage: &'a [Range<Offset>],
    /// Whether the replica still waits for the footer of the head.
    pub needs_head: bool,
    /// Whether the last attempt to build an object failed because of the local log.
    pub has_failed_build: bool,
    /// The monotonic clock.
    pub now: MonotonicTime,
    /// The wall clock.
    pub now_ms: Timestamp,
}

/// The place of the next object in a chain.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ChainPosition {
    /// The generation of the chain.
    pub generation: u32,
    /// The end that the object continues. It may lie inside a batch, or before offsets that compaction has removed.
    pub base: Offset,
    /// The object that it continues, which need not be committed yet. `None` begins a chain.
    pub previous: Option<ObjectEntry>,
}

impl ChainPosition {
    fn first(generation: u32, log_start: LogStart) -> Self {
        Self { generation, base: log_start.0, previous: None }
    }

    fn after(entry: ObjectEntry) -> Self {
        Self { generation: entry.name.generation, base: entry.name.end, previous: Some(entry) }
    }
}

/// The content of a planned object.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum UploadKind {
    /// Enough records wait to fill the object.
    Full,
    /// Fewer records are due.
    Partial,
    /// The records are lost, and the object only covers their offsets.
    Gap,
}

/// An object that is due.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct UploadPlan {
    /// Where the object begins.
    pub position: ChainPosition,
    /// Where the object ends, unless it is full before.
    pub up_to: Offset,
    /// What the object contains.
    pub kind: UploadKind,
    /// The log start that the leader will commit with the object. A merge must not upload the records below it again.
    pub log_start: LogStart,
}

/// What a leader has to do after a visit.
#[derive(Clone, Debug, Default)]
pub struct LeaderSteps {
    /// A change to send to the controller now, for the version of the visited state.
    pub proposal: Option<TieredChange>,
    /// The next object to build. [`TieredLeader::add_object`] takes the result.
    pub upload: Option<UploadPlan>,
    /// Records whose absence blocks the uploads.
    pub missing: Option<MissingRecords>,
    /// The id with which a person can approve an adoption, if uncommitted objects contain missing records.
    pub adoption_id: Option<i64>,
    /// A question for the other replicas. [`TieredLeader::conclude`] takes the result.
    pub inquiry: Option<Inquiry>,
    /// A question for the other replicas during a switch. [`TieredLeader::conclude_survey`] takes the answers.
    pub survey: Option<Survey>,
    /// A replica that has kept the partition from leaving tiered storage for minutes.
    pub switch_waits_for: Option<BrokerId>,
    /// Whether the leader's own backfill has made no progress for minutes.
    pub is_backfill_late: bool,
    /// The result of retention.
    pub retention: RetentionOutcome,
    /// Whether an upload is due and not committed.
    pub is_overdue: bool,
    /// Whether compaction has to keep tombstones and markers. The hold must begin before the upload's build, and must not end
    /// during a build.
    pub holds_removals: bool,
    /// Since when the oldest stable record above the tiered end has been waiting.
    pub pending_since_ms: Option<Timestamp>,
    /// When the leader needs its next visit if nothing changes, on the wall clock.
    pub next_visit_ms: Option<Timestamp>,
}

impl LeaderSteps {
    fn visit_by(&mut self, due_ms: Option<Timestamp>) {
        self.next_visit_ms = self.next_visit_ms.into_iter().chain(due_ms).min();
    }
}

#[derive(Clone, Copy, Debug)]
struct Blocked {
    missing: MissingRecords,
    since: MonotonicTime,
    verdict: Verdict,
}

#[derive(Debug)]
struct SentProposal {
    version: i64,
    change: TieredChange,
    at: MonotonicTime,
}

/// The uploads, the retention and the proposals of one partition during one leader epoch.
#[derive(Debug)]
pub struct TieredLeader {
    /// The wanted log start.
    pub retention: Retention,
    /// The next check at which records may have expired.
    retention_check_at: Option<MonotonicTime>,
    epoch: LeaderEpoch,
    uncommitted: Uncommitted,
    ages: Ages,
    /// Where the next object has to begin, as of the last visit.
    position: Option<ChainPosition>,
    last_partial_at: Option<MonotonicTime>,
    blocked: Option<Blocked>,
    /// The generation that is continued although it ends below the removal offset, because no replica can replace it.
    kept_generation: Option<u32>,
    /// All stable records are due until the chain reaches this offset.
    flush_end: Offset,
    backup: Backup,
    switch: Option<Box<Switch>>,
    sent: Option<Box<SentProposal>>,
    planted: Planted<PlantedBug>,
}

impl TieredLeader {
    /// Creates a leader that has uploaded nothing yet.
    pub fn new(epoch: LeaderEpoch) -> Self {
        Self {
            retention: Retention::default(),
            retention_check_at: None,
            epoch,
            uncommitted: Uncommitted::default(),
            ages: Ages::default(),
            position: None,
            last_partial_at: None,
            blocked: None,
            kept_generation: None,
            flush_end: 0,
            backup: Backup::default(),
            switch: None,
            sent: None,
            planted: Planted::default(),
        }
    }

    /// The leader epoch.
    pub fn epoch(&self) -> LeaderEpoch {
        self.epoch
    }

    /// Asks for the upload of all records below `end`. A backup also commits its log start.
    pub fn request_flush(&mut self, local_start: LocalStart, end: Offset) {
        self.flush_end = self.flush_end.max(end);
        self.backup.flush_start = local_start.0;
    }

    /// Decides the next steps. `bytes_from` estimates the bytes between an offset and the log end.
    pub fn visit(&mut self, facts: &LeaderFacts<'_>, bytes_from: &dyn Fn(Offset) -> u64) -> LeaderSteps {
        let mut facts = *facts;
        if self.planted.has(PlantedBug::UploadAboveStableOffset) {
            facts.last_stable_offset = facts.high_watermark;
        }
        if self.planted.has(PlantedBug::ChainContinuedBelowRemovalOffset) {
            facts.removal_offset = 0;
        }
        let state = facts.state;
        self.position = None;
        if !matches!(
            state.phase,
            BucketPhase::Tiered(TieredPhase::Active) | BucketPhase::Backup(BackupPhase::Uploading)
        ) || facts.rules.are_uploads_stopped
        {
            // The controller accepts no new head now.
            self.drop_uploads();
            self.blocked = None;
        }
        let mut steps = LeaderSteps::default();
        let change = match state.phase {
            BucketPhase::Tiered(TieredPhase::Starting | TieredPhase::Stopping) => {
                self.visit_switch(&facts, &mut steps).map(TieredChange::Commit)
            }
            // This phase lasts for as long as a broker is down, so retention and DeleteRecords have to work in it.
            BucketPhase::Tiered(TieredPhase::Backfilling) => {
                self.apply_retention(&facts, &mut steps);
                let trimmed = self.uncommitted.next_state(state, &self.retention, 0);
                trimmed.or_else(|| self.visit_switch(&facts, &mut steps)).map(TieredChange::Commit)
            }
            BucketPhase::Disabled | BucketPhase::Backup(BackupPhase::Restoring) => None,
            BucketPhase::Backup(BackupPhase::Uploading) => {
                self.visit_backup(&facts, bytes_from, &mut steps).map(TieredChange::Commit)
            }
            BucketPhase::Tiered(TieredPhase::Active) => self.visit_active(&facts, bytes_from, &mut steps),
        };
        self.propose(change, &facts, &mut steps);
        steps
    }

    /// Takes an object that was built for `plan`. Returns whether it still continues the chain, and so has to be stored.
    pub fn add_object(
        &mut self,
        plan: &UploadPlan,
        entry: ObjectEntry,
        end_epoch: LeaderEpoch,
        now: MonotonicTime,
    ) -> bool {
        let is_merged = plan.position.previous.is_some_and(|previous| entry.replaces(&previous));
        if (entry.name.base != plan.position.base && !is_merged) || entry.name.leader_epoch != self.epoch {
            return false;
        }
        let is_next = |position: &mut Option<ChainPosition>| position.take_if(|next| *next == plan.position).is_some();
        if is_next(&mut self.position) {
            self.uncommitted.push(entry, &plan.position, end_epoch);
        } else if let Some(chain) = self.background_chain_mut()
            && is_next(&mut chain.position)
        {
            chain.objects.push(entry, &plan.position, end_epoch);
        } else {
            return false;
        }
        if plan.kind == UploadKind::Partial {
            self.last_partial_at = Some(now);
        }
        if self.planted.has(PlantedBug::CommitBeforePut) {
            self.mark_stored(&entry.name);
        }
        true
    }

    /// Reports that the PUT of an object has succeeded.
    pub fn mark_stored(&mut self, name: &ObjectName) {
        self.uncommitted.mark_stored(name);
        if let Some(chain) = self.background_chain_mut() {
            chain.objects.mark_stored(name);
        }
    }

    /// The objects that this leader still intends to commit, oldest first. During the renewal of a backup, they belong to two
    /// generations. The PUT of any other object can be cancelled.
    pub fn uncommitted(&self) -> impl DoubleEndedIterator<Item = &ObjectName> {
        self.uncommitted.names().chain(self.background_chain().into_iter().flat_map(|chain| chain.objects.names()))
    }

    /// Forgets all uncommitted objects, so that their records are uploaded again.
    pub fn drop_uploads(&mut self) {
        self.uncommitted = Uncommitted::default();
        self.backup.renewal = None;
        self.position = None;
    }

    /// Forgets an object whose PUT has failed, and the objects that continue it.
    pub fn drop_uploads_from(&mut self, name: &ObjectName) {
        if let Some(chain) = self.background_chain_mut()
            && chain.objects.names().any(|known| known == name)
        {
            chain.objects.drop_from(name);
            chain.position = None;
        } else {
            self.uncommitted.drop_from(name);
            self.position = None;
        }
    }

    /// Whether the leader has sent a proposal that the metadata does not show yet.
    pub fn awaits_commit(&self) -> bool {
        self.sent.is_some()
    }

    /// Takes the verdict of an inquiry. Returns whether the leader now gives up these records.
    pub fn conclude(&mut self, missing: MissingRecords, verdict: Verdict) -> bool {
        let Some(blocked) = self.blocked.as_mut().filter(|blocked| blocked.missing == missing) else { return false };
        blocked.verdict = verdict;
        if verdict == Verdict::GiveUp && missing.reason == MissingReason::NeededForNewChain {
            self.kept_generation = Some(missing.generation);
            self.drop_uploads();
        }
        verdict == Verdict::GiveUp
    }

    fn visit_active(
        &mut self,
        facts: &LeaderFacts<'_>,
        bytes_from: &dyn Fn(Offset) -> u64,
        steps: &mut LeaderSteps,
    ) -> Option<TieredChange> {
        let LeaderFacts { state, segments, .. } = *facts;
        self.uncommitted.follow(state);
        self.ages.observe(state.tiered_end(), facts.last_stable_offset, facts.now_ms);
        steps.pending_since_ms = self.ages.waiting_since(state.tiered_end(), segments);
        self.apply_retention(facts, steps);
        if !facts.settings.tiering.is_copy_disabled {
            self.plan_upload(facts, bytes_from, steps);
        } else if facts.local_start.0 > state.tiered_end() {
            // Consumers wait at the tiered end until another replica leads or a gap is committed. A gap copies no records.
            self.plan_upload(facts, bytes_from, steps);
            steps.upload = steps.upload.filter(|plan| plan.kind == UploadKind::Gap);
        } else {
            self.blocked = None;
        }
        if let Some(next) = self.uncommitted.next_state(state, &self.retention, facts.removal_offset) {
            return Some(TieredChange::Commit(next));
        }
        match self.blocked?.verdict {
            Verdict::HandOver(broker) => Some(TieredChange::HandOver(broker)),
            Verdict::Conflict { id } => Some(TieredChange::Conflict { id }),
            Verdict::Wait | Verdict::AwaitApproval { .. } | Verdict::GiveUp => None,
        }
    }

    /// Lets records expire only at the periodic checks, like the records of an ordinary topic. Otherwise a backfill with old
    /// timestamps would expire before any consumer could read it.
    fn apply_retention(&mut self, facts: &LeaderFacts<'_>, steps: &mut LeaderSteps) {
        let LeaderFacts { state, settings, rules, segments, high_watermark, pending_bytes, now, now_ms, .. } = *facts;
        // Whatever has caused this visit may have made records expire by the next check.
        let next_check_at = rules.retention_check_from(now);
        let check_at = self.retention_check_at.map_or(next_check_at, |planned| planned.min(next_check_at));
        let is_due = check_at <= now;
        let limits = if is_due { Limits::of_whole_log(settings) } else { Limits::default() };
        let log = RetainedLog { state, segments, high_watermark, pending_bytes };
        steps.retention = self.retention.apply(&log, limits, now_ms);
        let RetentionOutcome { needs_entries_from, due_ms, .. } = steps.retention;
        // A check that has to read a list continues with the following visits.
        self.retention_check_at = if is_due && needs_entries_from.is_none() {
            let expires_at = due_ms.map(|due_ms| MonotonicTime(now.0.saturating_add(due_ms.saturating_sub(now_ms))));
            expires_at.map(|time| rules.retention_check_from(time))
        } else {
            Some(check_at)
        };
        let later_check_at = self.retention_check_at.filter(|time| *time > now);
        steps.visit_by(later_check_at.map(|time| now_ms.saturating_add(time.millis_since(now))).or(due_ms));
    }

    fn next_position(&self, facts: &LeaderFacts<'_>) -> ChainPosition {
        let BucketState { generation, log_start, objects, .. } = *facts.state;
        if let Some(last) = self.uncommitted.last() {
            return ChainPosition::after(last);
        }
        let Some(objects) = objects else { return ChainPosition::first(generation, log_start) };
        if facts.removal_offset > objects.head.name.end && self.kept_generation != Some(generation) {
            // The chain may hold a value whose tombstone this log has removed, so a new chain has to replace it.
            return ChainPosition::first(generation.saturating_add(1), log_start);
        }
        ChainPosition::after(objects.head)
    }

    fn plan_upload(&mut self, facts: &LeaderFacts<'_>, bytes_from: &dyn Fn(Offset) -> u64, steps: &mut LeaderSteps) {
        let position = self.next_position(facts);
        let missing = MissingRecords::at(position.base, facts);
        let waiting_since_ms = self.ages.waiting_since(position.base, facts.segments);
        let due = schedule::due(position.base, self.flush_end, waiting_since_ms, facts, bytes_from);
        let uncommitted = self.uncommitted.count();
        steps.is_overdue = uncommitted > 0 || missing.is_some() || matches!(due, Due::Now(..));
        if let Due::Later(due_ms) = due {
            steps.visit_by(due_ms);
        }
        if facts.rules.are_uploads_stopped || facts.needs_head {
            self.blocked = None;
            return;
        }
        self.position = Some(position);
        // Below the removal offset no commit is possible, so there is no point in waiting for one.
        let awaits_commit = uncommitted > 0 && position.base >= facts.removal_offset;
        self.set_missing(missing.filter(|_| !awaits_commit), facts.now);
        if let Some(Blocked { missing, since, verdict }) = self.blocked {
            steps.missing = Some(missing);
            if let Verdict::AwaitApproval { id } = verdict {
                steps.adoption_id = Some(id);
            }
            if verdict == Verdict::GiveUp {
                let up_to = missing.gap_end().filter(|end| *end <= facts.last_stable_offset);
                steps.upload = up_to.map(|up_to| self.plan(position, up_to, UploadKind::Gap));
            } else {
                let has_waited = facts.now.millis_since(since) >= facts.rules.gap_delay_ms;
                steps.inquiry = Some(Inquiry { missing, has_waited });
            }
        }
        // Only another attempt shows whether an unreadable log has become readable.
        let can_read = missing.is_none_or(|missing| missing.reason == MissingReason::Unreadable);
        if can_read && let Due::Now(up_to, kind) = due {
            self.pace_upload(self.plan(position, up_to, kind), awaits_commit, facts, steps);
        }
    }

    fn plan(&self, position: ChainPosition, up_to: Offset, kind: UploadKind) -> UploadPlan {
        UploadPlan { position, up_to, kind, log_start: LogStart(self.retention.start()) }
    }

    /// Adds a due upload to the steps, unless it has to wait for a commit or a pause. The upload ends before any damage.
    fn pace_upload(&self, plan: UploadPlan, awaits_commit: bool, facts: &LeaderFacts<'_>, steps: &mut LeaderSteps) {
        let UploadPlan { position, up_to, kind, .. } = plan;
        if awaits_commit && self.uncommitted.count() >= MAX_UNCOMMITTED_OBJECTS {
            return;
        }
        let pause_ms = self.last_partial_at.map_or(0, |at| facts.rules.pause_ms - facts.now.millis_since(at));
        if kind == UploadKind::Partial && (awaits_commit || pause_ms > 0) {
            steps.visit_by((pause_ms > 0).then(|| facts.now_ms.saturating_add(pause_ms)));
            return;
        }
        let damage = facts.damage.iter().map(|range| range.start).filter(|start| *start > position.base);
        steps.upload = Some(UploadPlan { up_to: damage.fold(up_to, Offset::min), ..plan });
    }

    fn set_missing(&mut self, missing: Option<MissingRecords>, now: MonotonicTime) {
        let known = self.blocked;
        self.blocked = missing.map(|missing| match known {
            Some(known) if known.missing == missing => known,
            // The log start has risen. That calls for a new inquiry, but the leader has already waited for these records.
            Some(known) if (known.missing.generation, known.missing.reason) == (missing.generation, missing.reason) => {
                Blocked { missing, since: known.since, verdict: Verdict::Wait }
            }
            _ => Blocked { missing, since: now, verdict: Verdict::Wait },
        });
    }

    /// Sends a new change at once, and repeats it until the metadata makes it unnecessary.
    fn propose(&mut self, change: Option<TieredChange>, facts: &LeaderFacts<'_>, steps: &mut LeaderSteps) {
        let Some(change) = change else {
            self.sent = None;
            return;
        };
        let version = facts.state.version;
        let sent = self.sent.as_ref().filter(|sent| sent.version == version);
        if sent.is_some() && self.planted.has(PlantedBug::ProposalNotRepeated) {
            return;
        }
        let same = sent.filter(|sent| sent.change == change);
        let mut wait_ms = same.map_or(0, |sent| PROPOSAL_BACK_OFF_MS - facts.now.millis_since(sent.at));
        if wait_ms <= 0 {
            steps.proposal = Some(change.clone());
            self.sent = Some(Box::new(SentProposal { version, change, at: facts.now }));
            wait_ms = PROPOSAL_BACK_OFF_MS;
        }
        steps.visit_by(Some(facts.now_ms.saturating_add(wait_ms)));
    }
}
