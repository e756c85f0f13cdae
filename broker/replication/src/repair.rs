// SPDX-License-Identifier: Apache-2.0
//! The state machine for the repair of one damaged replica (docs/protocol/replication.md, "Repair of a damaged
//! replica").
//!
//! It decides when the replica leaves the ISR, which other replica to ask for the damaged batches, and when the whole
//! log may be copied instead. It must not read or write logs.
//!
//! In a loop, the caller calls [`ReplicaRepair::next_step`], executes the step, and passes the result to
//! [`ReplicaRepair::complete`].

mod lost_end;
mod state;
#[cfg(test)]
mod tests;

use std::ops::Range;

use odradek_metadata::{Image, PartitionImage};
use odradek_model::{BrokerId, LeaderEpoch, MonotonicTime, Offset, PartitionEpoch};
use odradek_partition::CommittedEpochs;

pub use self::state::{RepairObstacle, RepairState};

/// How long a repair waits for the controller to remove the replica from the ISR. That takes one or two heartbeats, or a
/// failover of the controller.
const REPORT_TIMEOUT_MS: i64 = 10_000;
/// The pause after the first failed attempt. It doubles with each further one.
const MIN_BACKOFF_MS: i64 = 1_000;
/// The longest pause while a source or space is lacking. An attempt may copy most of a segment before it fails.
const MAX_BACKOFF_MS: i64 = 60_000;
/// The longest pause while no replica has the records. A restored broker ends the pause earlier, since it is unfenced.
const MAX_HOPELESS_BACKOFF_MS: i64 = 3_600_000;
/// How long the records must be unreadable on other replicas before they count as lost. A damaged range can include intact
/// batches, which its replica serves again after its own repair. That repair starts within two heartbeats.
const LOSS_CONFIRMATION_MS: i64 = 5_000;

/// The condition of a replica's log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LogCondition {
    /// It has no known damage, but may be behind its leader.
    Intact,
    /// It is open, and some of its offsets cannot be read.
    Damaged,
    /// It could not be opened, or has failed.
    Offline,
}

/// What the broker knows about the replica now.
#[derive(Clone, Copy, Debug)]
pub struct RepairFacts<'a> {
    /// This broker.
    pub local: BrokerId,
    /// The metadata that the broker has applied.
    pub image: &'a Image,
    /// The partition in that image.
    pub partition: &'a PartitionImage,
    /// The condition of the log.
    pub condition: LogCondition,
    /// The number of damaged ranges in the log.
    pub damaged_ranges: usize,
    /// Whether a start has cut the log at damage, and has kept the removed bytes.
    pub has_cut_files: bool,
    /// The first offset on this volume.
    pub log_start: Offset,
    /// The first damaged offset from the log start on.
    pub first_damaged: Offset,
    /// The last known high watermark of the replica.
    pub high_watermark: Offset,
    /// The leader epochs of the record below the high watermark. `None` if they are unknown.
    pub committed_epochs: Option<CommittedEpochs>,
    /// The highest leader epoch in which this process has fetched for the partition; -1 if there is none.
    pub last_fetch_epoch: LeaderEpoch,
    /// The offset at which the records in the bucket end; 0 if there are none.
    pub tiered_end: Offset,
    /// The committed log start, while tiered storage is being switched off. The replicas may have to copy the records from there on.
    pub backfill_start: Option<Offset>,
}

impl RepairFacts<'_> {
    fn is_in_sync(&self) -> bool {
        self.partition.isr.contains(&self.local)
    }

    fn is_lost(&self) -> bool {
        self.partition.lost_logs.contains(&self.local)
    }

    /// The leader epoch that every leader must have below this replica's high watermark. `None` if the replica need not
    /// keep that record.
    fn required_epoch(&self) -> Option<LeaderEpoch> {
        let kept = self.committed_epochs.filter(|epochs| epochs.must_be_kept(self.partition.unclean_epoch));
        kept.map(|epochs| epochs.written_in)
    }

    /// The offset that a leader's log must reach before it may replace this one. It may be shorter if the replica need not keep
    /// its committed records, since it cannot grow while `min.insync.replicas` needs this replica.
    fn required_end(&self) -> Offset {
        let PartitionImage { recovering, unclean_epoch, leader_since, .. } = *self.partition;
        let is_given_up = match self.committed_epochs {
            Some(epochs) => !epochs.must_be_kept(unclean_epoch),
            None => recovering && unclean_epoch == leader_since,
        };
        if is_given_up { 0 } else { self.high_watermark }
    }

    /// Whether a log that begins at this offset has yet to copy records from this one, which may be their only copy.
    fn is_needed_for_backfill(&self, other_start: Offset) -> bool {
        self.backfill_start.is_some_and(|start| start.max(self.log_start) < other_start)
    }

    fn other_leader(&self) -> Option<BrokerId> {
        self.partition.leader.filter(|leader| *leader != self.local)
    }

    /// Another replica whose broker is fenced.
    fn absent_replica(&self) -> Option<BrokerId> {
        let live = self.live_replicas();
        self.partition.replicas.iter().copied().find(|id| *id != self.local && !live.contains(id))
    }

    /// The offset to request if a segment lacks `offset`. Other replicas do not serve deleted records, and their loss is no harm.
    fn wanted(&self, offset: Offset) -> Offset {
        if offset < self.log_start { self.first_damaged } else { offset }
    }

    /// The other replicas whose brokers are unfenced, the leader last.
    fn live_replicas(&self) -> Vec<BrokerId> {
        let is_live = |id: &BrokerId| *id != self.local && self.image.broker(*id).is_some_and(|broker| !broker.fenced);
        let mut live: Vec<_> = self.partition.replicas.iter().copied().filter(is_live).collect();
        live.sort_by_key(|id| Some(*id) == self.partition.leader);
        live
    }
}

/// What the caller has to do next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RepairStep {
    /// Drop an unfinished segment, and ask again soon.
    Wait,
    /// Copy further intact batches of the first damaged segment that ends above `from`, and replace it once it is complete.
    Rewrite {
        /// Damage below this offset cannot be repaired now.
        from: Offset,
    },
    /// Read the batches at `offset` from another replica, and add them to the unfinished segment.
    Fetch {
        /// The broker of that replica.
        source: BrokerId,
        /// The first offset that the segment lacks.
        offset: Offset,
    },
    /// Read the batches at `offset` from the bucket, and add them to the unfinished segment.
    FetchRemote {
        /// The first offset that the segment lacks.
        offset: Offset,
    },
    /// Drop an unfinished segment, and let the leader verify the next part of its log.
    VerifyLeader {
        /// The leader.
        leader: BrokerId,
        /// Where the part starts.
        offset: Offset,
    },
    /// Append the batches that continue the log, from the cut files of this replica or from another replica.
    Extend,
    /// Keep the log's directory under another name, and follow the leader with an empty log.
    ReplaceLog,
    /// The replica is repaired. Delete the directories that [`Self::ReplaceLog`] has kept.
    Done,
}

/// The result of a step.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RepairOutcome {
    /// The step has added batches to the segment or to the log, or has replaced the log.
    Progress,
    /// A segment was replaced by its repaired copy.
    SegmentRepaired,
    /// The local copy of the batch at `offset` is damaged.
    NeedsBatch {
        /// The offset after the last intact batch.
        offset: Offset,
        /// The base offset of the next segment.
        segment_end: Offset,
    },
    /// The log has no damage above the offset of [`RepairStep::Rewrite`].
    NoMoreDamage,
    /// The other replica's log does not contain these offsets.
    SourceLacks,
    /// No replica has continued the log, and the replica on this broker has not answered.
    SourceSilent(BrokerId),
    /// The other replica is damaged there too, or is damaged and has deleted these offsets.
    SourceDamaged {
        /// The first offset that it may be able to supply.
        until: Offset,
    },
    /// The other replica is damaged elsewhere, and its batches cannot be proved to equal the lost ones.
    SourceUnusable,
    /// The other replica is intact, but has deleted these offsets, or its batches cannot be proved to equal the lost ones.
    SourceDiffers,
    /// The leader's log is intact below `next_offset`.
    Verified {
        /// Where the next part starts.
        next_offset: Offset,
        /// The first offset on the leader's volume.
        log_start: Offset,
        /// The leader's log end offset.
        log_end: Offset,
        /// The leader epoch of the leader's record at the requested offset; -1 if it has none.
        leader_epoch: LeaderEpoch,
    },
    /// The other broker did not respond, or the log has changed during the step.
    Failed,
    /// An operation on this broker's volume has failed.
    VolumeFailed {
        /// Whether only space or open files were lacking.
        is_shortage: bool,
    },
}

#[derive(Clone, Debug)]
enum Phase {
    /// Waits for the controller, at most until that time.
    Leaving(MonotonicTime),
    Rewriting,
    /// `sources` are the replicas that were not asked yet, the next one last.
    Fetching {
        offset: Offset,
        segment_end: Offset,
        sources: Vec<BrokerId>,
    },
    /// No replica has supplied the batch. The bucket comes last, so that a failing store delays no repair that can do without it.
    FetchingRemote {
        offset: Offset,
        segment_end: Offset,
    },
    /// Asks whether the leader has this replica's last committed record, which is at `offset` and has this leader epoch.
    Comparing {
        leader: BrokerId,
        offset: Offset,
        epoch: LeaderEpoch,
    },
    /// `end` is the leader's log end offset at the first response.
    Verifying {
        leader: BrokerId,
        offset: Offset,
        end: Option<Offset>,
    },
    /// The leader's log is intact. Waits for the controller, at most until that time.
    Replacing {
        leader: BrokerId,
        /// The first offset on the leader's volume.
        leader_start: Offset,
        until: MonotonicTime,
    },
    /// A change of the partition or of its live replicas ends the pause early.
    BackingOff {
        until: MonotonicTime,
        seen: Circumstances,
    },
    /// The log is intact, and the replica has not joined the ISR yet.
    CatchingUp,
    /// The partition has no leader, and the log recovers its end from the cut files and the other replicas.
    Extending,
}

/// One pass over all damage of the log.
#[derive(Clone, Debug, Default)]
struct Attempt {
    /// The damage below this offset was not repaired.
    from: Offset,
    /// The last offset that no other replica could supply.
    last_missing: Option<Offset>,
    /// The part of the current gap that each source so far has lacked. `None` if one of them has the records.
    gap: Option<Range<Offset>>,
    /// The first gap that remained after all sources were asked.
    lost: Option<Range<Offset>>,
    /// A replica that did not respond, preferably a member of the ISR.
    silent: Option<BrokerId>,
    /// An intact replica that has the records in another form, preferably a member of the ISR.
    intact: Option<BrokerId>,
    /// A damaged replica that has the records in another form.
    unusable: Option<BrokerId>,
    /// Whether the damaged directory cannot be written.
    has_volume_failed: bool,
    /// Whether a read from the bucket has failed. An attempt waits for at most one such timeout.
    has_remote_failed: bool,
}

impl Attempt {
    /// Notes why a replica has not supplied the batches of the current gap.
    fn note_refusal(&mut self, source: BrokerId, refusal: RepairOutcome, facts: &RepairFacts<'_>) {
        let preferred = |known: Option<BrokerId>| known.filter(|id| facts.partition.isr.contains(id)).or(Some(source));
        match refusal {
            RepairOutcome::SourceLacks => {}
            RepairOutcome::SourceDamaged { until } => {
                self.gap = self.gap.take().map(|gap| gap.start..gap.end.min(until));
            }
            RepairOutcome::SourceUnusable => (self.gap, self.unusable) = (None, Some(source)),
            RepairOutcome::SourceDiffers => (self.gap, self.intact) = (None, preferred(self.intact)),
            _ => self.silent = preferred(self.silent),
        }
    }

    /// Goes on with the next segment, since no source has supplied the batch at `offset`.
    fn skip_segment(&mut self, offset: Offset, segment_end: Offset) {
        (self.from, self.last_missing) = (segment_end, Some(offset));
        self.lost = self.lost.take().or(self.gap.take());
    }
}

/// The repair of one replica, from the discovery of its damage until it is complete.
#[derive(Clone, Debug)]
pub struct ReplicaRepair {
    phase: Phase,
    state: RepairState,
    obstacle: Option<RepairObstacle>,
    /// The first offsets that all other replicas have lacked, and since when.
    loss: Option<(Range<Offset>, MonotonicTime)>,
    /// Whether the last attempt found no member of the ISR that is better than this replica.
    may_rejoin: bool,
    attempt: Attempt,
    backoff_ms: i64,
    is_copying: bool,
    /// Since when a lost log has waited for an election without growing, and in which circumstances.
    awaits_election: Option<(MonotonicTime, Circumstances)>,
    /// The circumstances in which no replica could continue the log, unless the log has grown since.
    exhausted_in: Option<Circumstances>,
}

impl ReplicaRepair {
    /// The repair of a replica whose log was just found damaged or offline.
    pub fn new(now: MonotonicTime) -> Self {
        Self {
            phase: Phase::Leaving(MonotonicTime(now.0 + REPORT_TIMEOUT_MS)),
            state: RepairState::Repairing,
            obstacle: None,
            loss: None,
            may_rejoin: false,
            attempt: Attempt::default(),
            backoff_ms: MIN_BACKOFF_MS,
            is_copying: false,
            awaits_election: None,
            exhausted_in: None,
        }
    }

    /// The repair of a replica that lacks the end of its log, which ordinary replication brings back.
    pub fn copying(now: MonotonicTime) -> Self {
        Self { phase: Phase::CatchingUp, state: RepairState::Copying, is_copying: true, ..Self::new(now) }
    }

    /// The repair of a replica that lacks its oldest records because tiered storage was switched off. Most replicas of a partition
    /// may be in that state at once, so it stays in the ISR unless it has to copy the whole log.
    pub fn backfilling(now: MonotonicTime) -> Self {
        Self { may_rejoin: true, ..Self::new(now) }
    }

    /// The state for administrators.
    pub fn state(&self) -> RepairState {
        self.state
    }

    /// Why the repair waits, if it does.
    pub fn obstacle(&self) -> Option<RepairObstacle> {
        self.obstacle.filter(|_| self.state == RepairState::Waiting)
    }

    /// The first offsets that no other replica can supply, once that is certain. They may end after this replica's damage.
    pub fn lost_offsets(&self) -> Option<Range<Offset>> {
        self.loss.as_ref().filter(|_| self.state == RepairState::NoIntactCopy).map(|(offsets, _)| offsets.clone())
    }

    /// Whether the log was replaced, or has lost its end. Only the return to the ISR completes such a repair.
    pub fn is_copying(&self) -> bool {
        self.is_copying
    }

    /// Whether the replica has to stay out of the ISR. If all members are damaged, this one is as good as they are, and
    /// keeping it out would only stop the producers.
    fn is_excluded(&self, facts: &RepairFacts<'_>) -> bool {
        match facts.condition {
            LogCondition::Intact => false,
            LogCondition::Damaged => !self.may_rejoin,
            LogCondition::Offline => true,
        }
    }

    /// Whether the broker has to report the log to the controller as damaged. The last member of an ISR stays the leader,
    /// unless another replica can do better.
    pub fn needs_report(&self, facts: &RepairFacts<'_>) -> bool {
        let leaves_isr = facts.is_in_sync() && facts.partition.isr.len() > 1;
        let leaves_elr = matches!(self.phase, Phase::Replacing { .. }) && facts.other_leader().is_some();
        let resigns = facts.condition == LogCondition::Offline
            && facts.partition.isr == [facts.local]
            && facts.image.has_alternative_to_unclean_leader(facts.partition);
        let leaves = self.is_excluded(facts) && (leaves_isr || leaves_elr);
        !facts.is_lost() && (leaves || resigns || self.blocks_followers(facts))
    }

    /// Whether this replica leads alone, and no follower gets past records that are not committed and that only this log
    /// had. A member of the ELR has all committed records, so it can lead instead.
    fn blocks_followers(&self, facts: &RepairFacts<'_>) -> bool {
        facts.condition == LogCondition::Damaged
            && self.state == RepairState::NoIntactCopy
            && facts.partition.isr == [facts.local]
            && self.attempt.last_missing.is_some_and(|offset| offset >= facts.high_watermark)
            && facts.live_replicas().iter().any(|replica| facts.partition.elr.contains(replica))
    }

    /// The highest leader epoch in which the replica may fetch. A follower that does not fetch cannot rejoin the ISR. It
    /// goes on fetching while it is still a member, so that producers do not wait for it.
    pub fn max_fetch_epoch(&self, facts: &RepairFacts<'_>) -> LeaderEpoch {
        // The replacement needs a new leader epoch. A replica that is listed as lost gets one only by rejoining and leaving again.
        let needs_epoch = matches!(self.phase, Phase::Replacing { .. })
            && facts.is_lost()
            && facts.last_fetch_epoch >= facts.partition.leader_epoch;
        match (self.is_excluded(facts), facts.is_in_sync() || needs_epoch) {
            (false, _) => LeaderEpoch::MAX,
            (true, true) => facts.partition.leader_epoch,
            (true, false) => -1,
        }
    }

    /// The next step.
    pub fn next_step(&mut self, facts: &RepairFacts<'_>, now: MonotonicTime) -> RepairStep {
        if facts.condition == LogCondition::Intact {
            return self.catch_up(facts, now);
        }
        match &self.phase {
            Phase::CatchingUp | Phase::Extending => {
                *self = Self { is_copying: self.is_copying, backoff_ms: self.backoff_ms, ..Self::new(now) };
                return RepairStep::Wait;
            }
            Phase::Leaving(until) if now < *until && self.needs_report(facts) => return RepairStep::Wait,
            Phase::BackingOff { .. } if self.is_backing_off(facts, now) => return RepairStep::Wait,
            Phase::Leaving(_) | Phase::BackingOff { .. } => self.start_attempt(facts, now),
            // Tiered storage was switched off after the leader's log had been verified.
            Phase::Replacing { leader, leader_start, .. } if facts.is_needed_for_backfill(*leader_start) => {
                self.wait_for(RepairObstacle::LeaderBehind(*leader), facts, now);
            }
            Phase::Replacing { leader, until, .. } if now >= *until || facts.other_leader() != Some(*leader) => {
                self.wait_for(RepairObstacle::Controller, facts, now);
            }
            Phase::Rewriting
            | Phase::Fetching { .. }
            | Phase::FetchingRemote { .. }
            | Phase::Comparing { .. }
            | Phase::Verifying { .. }
            | Phase::Replacing { .. } => {}
        }
        match &self.phase {
            Phase::Rewriting => RepairStep::Rewrite { from: self.attempt.from },
            Phase::Fetching { offset, sources, .. } => sources.last().map_or(RepairStep::Wait, |source| {
                RepairStep::Fetch { source: *source, offset: facts.wanted(*offset) }
            }),
            Phase::FetchingRemote { offset, .. } => RepairStep::FetchRemote { offset: *offset },
            Phase::Comparing { leader, offset, .. } | Phase::Verifying { leader, offset, .. } => {
                RepairStep::VerifyLeader { leader: *leader, offset: *offset }
            }
            // Within its epoch, a leader assumes that a follower's log only grows. It would take the empty log for the old one.
            Phase::Replacing { .. } if facts.is_lost() && facts.partition.leader_epoch > facts.last_fetch_epoch => {
                RepairStep::ReplaceLog
            }
            Phase::Replacing { .. }
            | Phase::Leaving(_)
            | Phase::BackingOff { .. }
            | Phase::CatchingUp
            | Phase::Extending => RepairStep::Wait,
        }
    }

    fn is_backing_off(&self, facts: &RepairFacts<'_>, now: MonotonicTime) -> bool {
        matches!(&self.phase, Phase::BackingOff { until, seen } if now < *until && *seen == circumstances(facts))
    }

    fn start_attempt(&mut self, facts: &RepairFacts<'_>, now: MonotonicTime) {
        self.attempt = Attempt::default();
        if facts.condition == LogCondition::Damaged {
            self.phase = Phase::Rewriting;
        } else {
            self.try_copy(facts, now);
        }
    }

    /// Reports the result of the last step.
    pub fn complete(&mut self, outcome: RepairOutcome, facts: &RepairFacts<'_>, now: MonotonicTime) {
        match (std::mem::replace(&mut self.phase, Phase::Rewriting), outcome) {
            (Phase::Rewriting | Phase::Fetching { .. } | Phase::FetchingRemote { .. }, RepairOutcome::Progress) => {}
            (Phase::Rewriting, RepairOutcome::SegmentRepaired) => {
                self.backoff_ms = MIN_BACKOFF_MS;
                if self.state == RepairState::Waiting {
                    self.state = RepairState::Repairing;
                }
            }
            (Phase::Extending, RepairOutcome::Progress) => {
                (self.phase, self.state, self.backoff_ms) = (Phase::Extending, RepairState::Repairing, MIN_BACKOFF_MS);
                (self.awaits_election, self.exhausted_in) = (Some((now, circumstances(facts))), None);
            }
            (Phase::Extending, RepairOutcome::SourceLacks) => self.end_extension(facts.absent_replica(), facts, now),
            (Phase::Extending, RepairOutcome::SourceSilent(source)) => self.end_extension(Some(source), facts, now),
            (Phase::Extending, RepairOutcome::Failed) => self.wait_for(RepairObstacle::NoLeader, facts, now),
            (Phase::Extending, _)
            | (Phase::Replacing { .. }, RepairOutcome::VolumeFailed { .. })
            | (_, RepairOutcome::VolumeFailed { is_shortage: true }) => {
                self.wait_for(RepairObstacle::Volume, facts, now);
            }
            // A copy of the whole log gets a new directory.
            (_, RepairOutcome::VolumeFailed { .. }) => {
                self.attempt.has_volume_failed = true;
                self.try_copy(facts, now);
            }
            (Phase::Rewriting, RepairOutcome::NeedsBatch { offset, segment_end }) => {
                self.attempt.gap = Some(facts.wanted(offset)..Offset::MAX);
                self.attempt.silent = self.attempt.silent.or(facts.absent_replica());
                self.ask(offset, segment_end, facts.live_replicas(), facts);
            }
            (Phase::Rewriting, RepairOutcome::NoMoreDamage) if self.attempt.last_missing.is_some() => {
                // An intact leader may lack the offsets because this log diverges.
                let is_leader_silent = self.attempt.silent.is_some() && self.attempt.silent == facts.partition.leader;
                if is_leader_silent { self.give_up(facts, now) } else { self.try_copy(facts, now) }
            }
            (Phase::Fetching { offset, segment_end, mut sources }, refusal) => {
                if let Some(source) = sources.pop() {
                    self.attempt.note_refusal(source, refusal, facts);
                }
                self.ask(offset, segment_end, sources, facts);
            }
            (Phase::FetchingRemote { offset, segment_end }, refusal) => {
                self.attempt.has_remote_failed = refusal == RepairOutcome::Failed;
                self.attempt.skip_segment(offset, segment_end);
            }
            (Phase::Comparing { leader, offset, epoch }, RepairOutcome::Verified { log_start, leader_epoch, .. }) => {
                // A restored leader may have given the same offsets to other records. Then this log is their last copy.
                // The leader of a tiered partition also knows the epochs below its local start.
                if leader_epoch == epoch || (log_start > offset && leader_epoch < 0) {
                    self.phase = Phase::Verifying { leader, offset: 0, end: None };
                } else {
                    (self.may_rejoin, self.loss) = (true, None);
                    let silent = self.attempt.silent.or(facts.absent_replica());
                    match silent.filter(|_| self.state != RepairState::NoIntactCopy) {
                        Some(silent) => self.wait_for(RepairObstacle::Unreachable(silent), facts, now),
                        None => self.back_off(RepairState::NoIntactCopy, facts, now),
                    }
                }
            }
            (Phase::Comparing { leader, offset, .. }, outcome) => {
                self.continue_verification((leader, offset, None), outcome, facts, now);
            }
            (Phase::Verifying { leader, offset, end }, outcome) => {
                self.continue_verification((leader, offset, end), outcome, facts, now);
            }
            (Phase::Replacing { .. }, RepairOutcome::Progress) => {
                (self.phase, self.state, self.is_copying) = (Phase::CatchingUp, RepairState::Copying, true);
            }
            (Phase::Replacing { .. }, _) => self.wait_for(RepairObstacle::NoRoomForCopy, facts, now),
            // The log has changed during the attempt, or is not flushed yet.
            _ if self.backoff_ms < MAX_BACKOFF_MS => self.back_off(self.state, facts, now),
            _ => self.wait_for(RepairObstacle::Volume, facts, now),
        }
    }

    /// Asks the next source. Without one, the attempt goes on with the next damaged segment.
    fn ask(&mut self, offset: Offset, segment_end: Offset, sources: Vec<BrokerId>, facts: &RepairFacts<'_>) {
        if !sources.is_empty() {
            self.phase = Phase::Fetching { offset, segment_end, sources };
        } else if offset < facts.tiered_end && !self.attempt.has_remote_failed {
            self.phase = Phase::FetchingRemote { offset, segment_end };
        } else {
            self.attempt.skip_segment(offset, segment_end);
        }
    }

    /// Finds out whether the leader's whole log can be copied.
    fn try_copy(&mut self, facts: &RepairFacts<'_>, now: MonotonicTime) {
        let Some(leader) = facts.other_leader() else { return self.give_up(facts, now) };
        self.phase = match facts.required_epoch() {
            Some(epoch) => Phase::Comparing { leader, offset: facts.high_watermark - 1, epoch },
            None => Phase::Verifying { leader, offset: 0, end: None },
        };
    }

    fn continue_verification(
        &mut self,
        (leader, offset, end): (BrokerId, Offset, Option<Offset>),
        outcome: RepairOutcome,
        facts: &RepairFacts<'_>,
        now: MonotonicTime,
    ) {
        let state = if self.state == RepairState::NoIntactCopy { RepairState::Repairing } else { self.state };
        match outcome {
            // A leader that lacks committed records of this replica may be an older copy. Its own high watermark says
            // nothing, since it stands still while the ISR is too small.
            RepairOutcome::Verified { next_offset, log_start, log_end, .. }
                if log_end >= facts.required_end() && !facts.is_needed_for_backfill(log_start) =>
            {
                let end = end.unwrap_or(log_end);
                if next_offset >= end {
                    let until = MonotonicTime(now.0 + REPORT_TIMEOUT_MS);
                    self.phase = Phase::Replacing { leader, leader_start: log_start, until };
                    (self.state, self.may_rejoin) = (state, false);
                } else if next_offset > offset {
                    self.phase = Phase::Verifying { leader, offset: next_offset, end: Some(end) };
                } else {
                    self.wait_for(RepairObstacle::Unreachable(leader), facts, now);
                }
            }
            RepairOutcome::Verified { .. } => self.wait_for(RepairObstacle::LeaderBehind(leader), facts, now),
            RepairOutcome::SourceLacks | RepairOutcome::SourceDamaged { .. } => {
                // The leader has only now noticed its damage, and the next attempt gets other answers.
                if self.attempt.intact == Some(leader) {
                    return self.wait_for(RepairObstacle::LeaderDamaged(leader), facts, now);
                }
                self.give_up(facts, now);
            }
            _ => {
                self.attempt.silent = Some(leader);
                self.give_up(facts, now);
            }
        }
    }

    /// Ends an attempt that could neither patch the log nor copy the leader's.
    fn give_up(&mut self, facts: &RepairFacts<'_>, now: MonotonicTime) {
        let Attempt { lost, silent, intact, unusable, has_volume_failed, has_remote_failed, .. } = self.attempt.clone();
        let is_member = |id: Option<BrokerId>| id.is_some_and(|id| facts.partition.isr.contains(&id));
        // An intact member leads once the damaged ones have left. Silence changes nothing, or each restart would cause elections.
        if has_volume_failed || is_member(intact) {
            self.may_rejoin = false;
        } else if !is_member(silent) && facts.partition.leader.is_some() {
            self.may_rejoin = true;
        }
        let unknown = silent.map(RepairObstacle::Unreachable).or(has_remote_failed.then_some(RepairObstacle::Bucket));
        let earlier = self.loss.take().filter(|(known, _)| lost.as_ref().is_some_and(|lost| lost.start == known.start));
        let obstacle = match (lost, unknown) {
            (Some(lost), None) => return self.confirm_loss(lost, earlier.map_or(now, |(_, since)| since), facts, now),
            // The restart of a broker does not change what its replica has answered before.
            (Some(_), Some(_)) if earlier.is_some() && self.state == RepairState::NoIntactCopy => {
                self.loss = earlier;
                return self.back_off(RepairState::NoIntactCopy, facts, now);
            }
            _ if has_volume_failed => RepairObstacle::Volume,
            (_, Some(unknown)) => unknown,
            (None, None) => match (intact, unusable) {
                (Some(intact), _) => RepairObstacle::IntactFollower(intact),
                (None, Some(unusable)) => RepairObstacle::Unmergeable(unusable),
                _ if facts.partition.replicas.len() == 1 => {
                    return self.back_off(RepairState::NoIntactCopy, facts, now);
                }
                _ => facts.other_leader().map_or(RepairObstacle::NoLeader, RepairObstacle::LeaderDamaged),
            },
        };
        self.wait_for(obstacle, facts, now);
    }

    /// All other replicas have lacked these offsets since that time.
    fn confirm_loss(&mut self, lost: Range<Offset>, since: MonotonicTime, facts: &RepairFacts<'_>, now: MonotonicTime) {
        // Without an end, no source was damaged there.
        let is_certain = lost.end == Offset::MAX || now.millis_since(since) >= LOSS_CONFIRMATION_MS;
        self.loss = Some((lost, since));
        if is_certain {
            self.back_off(RepairState::NoIntactCopy, facts, now);
        } else {
            self.backoff_ms = MIN_BACKOFF_MS;
            self.back_off(RepairState::Repairing, facts, now);
        }
    }

    fn wait_for(&mut self, obstacle: RepairObstacle, facts: &RepairFacts<'_>, now: MonotonicTime) {
        self.obstacle = Some(obstacle);
        self.back_off(RepairState::Waiting, facts, now);
    }

    fn back_off(&mut self, state: RepairState, facts: &RepairFacts<'_>, now: MonotonicTime) {
        let longest_ms = if state == RepairState::NoIntactCopy { MAX_HOPELESS_BACKOFF_MS } else { MAX_BACKOFF_MS };
        let pause_ms = self.backoff_ms.min(longest_ms);
        self.phase = Phase::BackingOff { until: MonotonicTime(now.0 + pause_ms), seen: circumstances(facts) };
        (self.state, self.backoff_ms) = (state, pause_ms * 2);
    }
}

type Circumstances = (PartitionEpoch, usize, usize, Offset);

/// What may let an attempt succeed that has just failed. Other replicas may have the records of new damage.
fn circumstances(facts: &RepairFacts<'_>) -> Circumstances {
    (facts.partition.partition_epoch, facts.live_replicas().len(), facts.damaged_ranges, facts.first_damaged)
}
