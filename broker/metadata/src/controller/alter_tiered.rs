// SPDX-License-Identifier: Apache-2.0
//! Handles the changes that leaders propose for their tiered partitions.
//!
//! Any former leader can still write to the bucket, so this decision is the fence: an object counts only once it is
//! committed here, by the current leader and on top of the current state. All other proposals are ignored, which makes
//! late and repeated requests harmless. Leaders learn the outcomes from the metadata.

use std::collections::BTreeSet;

use odradek_model::{
    BackupPhase, BrokerEpoch, BrokerId, BucketPhase, BucketState, LeaderEpoch, PartitionEpoch, TieredPhase,
    TopicIdPartition,
};
use tracing::warn;

use super::partition_change::{Election, PartitionChange};
use super::partition_updates::is_active;
use super::{ControllerSettings, Decision, PlantedBug};
use crate::image::switched_state;
use crate::records::{RecordBody, TieredPartitionRecord};
use crate::{BucketConflict, ConflictReason, Image, Record};

/// Maximum number of proposals in one command; further ones are ignored. Each results in at most one record of a few
/// hundred bytes, so the batch stays well below a mebibyte.
pub const MAX_TIERED_PROPOSALS: usize = 1_000;

/// The proposals of one broker. At most one proposal takes effect for each partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AlterTiered {
    /// The leader.
    pub broker_id: BrokerId,
    /// The epoch of its registration.
    pub broker_epoch: BrokerEpoch,
    /// At most [`MAX_TIERED_PROPOSALS`] proposals.
    pub proposals: Vec<TieredProposal>,
}

/// A proposed change of one tiered partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TieredProposal {
    /// The partition.
    pub key: TopicIdPartition,
    /// The epoch in which the sender leads the partition.
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch that the sender knows. Only the steps of switching off depend on it.
    pub partition_epoch: PartitionEpoch,
    /// The version of the state on which the proposal is based.
    pub version: i64,
    /// What the leader asks for.
    pub change: TieredChange,
}

/// What a leader can ask for.
#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(clippy::large_enum_variant, reason = "almost every change is a commit")]
pub enum TieredChange {
    /// Commits this state, which has the next version. If it has a new head or generation during a bucket conflict
    /// or a pause of the uploads, only its log start counts.
    Commit(BucketState),
    /// Moves the leadership to this in-sync replica, which stores records that the leader lacks.
    HandOver(BrokerId),
    /// Begins a bucket conflict with [`ConflictReason::BucketAhead`], unless there is one already.
    Conflict {
        /// The id from [`BucketConflict::proposed_id`]. An id from before the last conflict is ignored, since its approval is
        /// used up.
        id: i64,
    },
}

pub(super) fn decide(image: &Image, settings: &ControllerSettings, command: &AlterTiered) -> Decision<()> {
    let mut records = Vec::new();
    let mut changed = BTreeSet::new();
    let mut has_conflict = image.bucket_conflict().is_some();
    for proposal in command.proposals.iter().take(MAX_TIERED_PROPOSALS) {
        let key = proposal.key;
        let Some(old) = state_if_current(image, settings, command, proposal).filter(|_| !changed.contains(&key)) else {
            continue;
        };
        let record = match &proposal.change {
            TieredChange::Commit(new) => match check_commit(settings, proposal, old, new) {
                Ok(()) if new.phase == BucketPhase::Disabled => {
                    records.extend(complete_reassignment(image, settings, key));
                    Some(complete_switch_off(image, key, new))
                }
                Ok(()) => commit(key, old, new, has_conflict || image.are_uploads_paused()),
                Err(reason) => {
                    let (topic_id, partition, leader) = (key.topic, key.partition, command.broker_id);
                    warn!(%topic_id, partition, %leader, reason, "leader proposed an invalid tiered state; ignoring it");
                    None
                }
            },
            // The log is final for a backup, so a leader never lacks records that it has to upload.
            TieredChange::HandOver(_) | TieredChange::Conflict { .. } if old.phase.is_backup() => None,
            TieredChange::HandOver(to) => hand_over(image, settings, key, *to),
            TieredChange::Conflict { id } if *id == BucketConflict::proposed_id(*id as u64, image) && !has_conflict => {
                has_conflict = true;
                records.push(image.skip_lost_producer_ids());
                let mut bucket = image.bucket().clone();
                bucket.conflict = Some(BucketConflict { id: *id, reason: ConflictReason::BucketAhead });
                Some(bucket.record())
            }
            TieredChange::Conflict { .. } => None,
        };
        if let Some(record) = record {
            changed.insert(key);
            records.push(record);
        }
    }
    Decision { records, reply: () }
}

/// The partition's state, if the proposal is based on it and comes from the current leader.
fn state_if_current<'a>(
    image: &'a Image,
    settings: &ControllerSettings,
    command: &AlterTiered,
    proposal: &TieredProposal,
) -> Option<&'a BucketState> {
    let (partition, state) = (image.partition(proposal.key)?, image.bucket_state(proposal.key)?);
    let is_leader = image.broker(command.broker_id).is_some_and(|broker| broker.epoch == command.broker_epoch)
        && partition.leader == Some(command.broker_id)
        && partition.leader_epoch == proposal.leader_epoch;
    let is_leader = is_leader || settings.planted.has(PlantedBug::TieredEpochUnchecked);
    let is_current = state.version == proposal.version || settings.planted.has(PlantedBug::TieredVersionUnchecked);
    // The leader's survey says nothing about a replica that has joined, restarted, or is no longer being removed since.
    let ends_phase = matches!(&proposal.change, TieredChange::Commit(new) if new.phase != state.phase);
    let is_outdated =
        state.phase.is_switching_off() && ends_phase && partition.partition_epoch != proposal.partition_epoch;
    let is_outdated = is_outdated && !settings.planted.has(PlantedBug::OutdatedSurveyAccepted);
    (is_leader && is_current && !is_outdated && state.phase != BackupPhase::Restoring).then_some(&**state)
}

/// A correct leader passes these checks. They keep a leader's bug from making the bucket manager delete live objects.
fn check_commit(
    settings: &ControllerSettings,
    proposal: &TieredProposal,
    old: &BucketState,
    new: &BucketState,
) -> Result<(), &'static str> {
    use BackupPhase::Uploading;
    use BucketPhase::{Backup, Disabled, Tiered};
    use TieredPhase::{Active, Backfilling, Starting, Stopping};
    let require = |holds: bool, broken: &'static str| if holds { Ok(()) } else { Err(broken) };
    new.check()?;
    if settings.planted.has(PlantedBug::TieredVersionUnchecked) {
        return Ok(());
    }
    require(new.version == old.version + 1, "the version does not rise by one")?;
    require(
        matches!(
            (old.phase, new.phase),
            (Tiered(Starting | Active), Tiered(Active))
                | (Tiered(Stopping | Backfilling), Tiered(Backfilling))
                | (Tiered(Backfilling), Disabled)
                | (Backup(Uploading), Backup(Uploading))
        ),
        "the phase is wrong",
    )?;
    require(new.log_start >= old.log_start, "the log start falls")?;
    // A backup follows its log, which may have become shorter or empty in an unclean election.
    let is_next_generation = old.generation.checked_add(1) == Some(new.generation);
    let replaces_backup = old.phase == Backup(Uploading) && is_next_generation;
    require(replaces_backup || new.tiered_end() >= old.tiered_end(), "the tiered end falls")?;
    let Some(objects) = new.objects.filter(|_| has_new_head(old, new)) else {
        let keeps_head = old
            .objects
            .zip(new.objects)
            .is_none_or(|(old, new)| (old.end_epoch, old.is_adopted) == (new.end_epoch, new.is_adopted));
        require(keeps_head, "the description of the head changes")?;
        return require(
            replaces_backup || new.generation == old.generation,
            "the generation changes without a new head",
        );
    };
    let head = objects.head.name;
    require(
        matches!(old.phase, Tiered(Active) | Backup(Uploading)),
        "the head comes before the log start is committed",
    )?;
    require(head.leader_epoch == proposal.leader_epoch && !objects.is_adopted, "the leader has not uploaded the head")?;
    if new.generation != old.generation {
        return require(is_next_generation, "the generation does not rise by one");
    }
    // One proposal may add several objects, and the controller sees only the last one. The first may be a merge.
    let continues = old.starting_at(new.log_start).objects.is_none_or(|old| {
        head.base > old.head.name.end
            || (head.base, head.previous) == (old.head.name.end, old.head.name.id)
            || objects.head.replaces(&old.head)
    });
    require(continues, "the head does not continue the chain")
}

fn has_new_head(old: &BucketState, new: &BucketState) -> bool {
    new.objects.is_some_and(|new| old.objects.is_none_or(|old| old.head != new.head))
}

fn commit(key: TopicIdPartition, old: &BucketState, new: &BucketState, are_uploads_stopped: bool) -> Option<Record> {
    let changes_chain = has_new_head(old, new) || new.generation != old.generation;
    let next = if are_uploads_stopped && changes_chain { old.starting_at(new.log_start) } else { *new };
    (next != *old).then(|| TieredPartitionRecord::new(key, &BucketState { version: old.version + 1, ..next }).into())
}

/// The record of a partition whose replicas are all complete. The topic may have been switched on again meanwhile.
fn complete_switch_off(image: &Image, key: TopicIdPartition, disabled: &BucketState) -> Record {
    let is_enabled = image.topic_by_id(key.topic).is_some_and(|topic| topic.is_tiering_enabled());
    let starting = BucketState {
        version: disabled.version,
        ..switched_state(Some(disabled), BucketPhase::Tiered(TieredPhase::Starting))
    };
    TieredPartitionRecord::new(key, if is_enabled { &starting } else { disabled }).into()
}

/// Completes a reassignment that has waited only for the end of the switch.
fn complete_reassignment(image: &Image, settings: &ControllerSettings, key: TopicIdPartition) -> Option<Record> {
    let partition = image.partition(key).filter(|partition| partition.is_reassigning())?;
    let mut change = PartitionChange::new(settings, image.topic_by_id(key.topic)?, key, partition);
    change.may_remove_replicas = true;
    change.build(|broker| is_active(image, broker))
}

fn hand_over(image: &Image, settings: &ControllerSettings, key: TopicIdPartition, to: BrokerId) -> Option<Record> {
    let mut change = PartitionChange::new(settings, image.topic_by_id(key.topic)?, key, image.partition(key)?);
    // The election is clean, even if the topic allows unclean ones.
    change.election = Election::Online;
    let record = change.build(|broker| broker == to && is_active(image, broker))?;
    matches!(&record.body, RecordBody::Partition(next) if next.leader >= 0).then_some(record)
}
