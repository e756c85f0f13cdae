// SPDX-License-Identifier: Apache-2.0
//! Handles the commands of a mirror's planner, the task beside the active controller that compares the source's topics
//! with ours (docs/protocol/mirrors.md).
//!
//! The planner works with older metadata than the controller, and with values from an untrusted source. So each step is
//! checked again here, and a report counts only in the leader epochs in which the leaders have made it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use odradek_model::{
    Account, LeaderEpoch, MirrorId, Offset, Timestamp, TopicId, TopicName, TopicOverrides, TopicSettings,
    mirror_account,
};

use super::capacity::Headroom;
use super::create_partitions::{self, CreatePartitions, NewPartitions, Requester};
use super::create_topics::{self, CreateTopics, NewTopic};
use super::mirror_states::{self, FULL_BATCH_BYTES, MAX_MIRRORED_PARTITIONS, defaults_with};
use super::restored_partitions::try_batch;
use super::topic_settings::stored_value;
use super::{ControllerSettings, Decision, PlantedBug, kept_topics};
use crate::records::MirrorSyncPointRecord;
use crate::{Image, MirrorCheck, MirrorEnd, MirrorImage, MirrorState, MirroredTopic, Record, TopicImage};

/// The topic settings that a mirror copies from its source. The others depend on the cluster that stores the topic.
pub const COPIED_SETTINGS: [&str; 8] = [
    "cleanup.policy",
    "delete.retention.ms",
    "max.compaction.lag.ms",
    "max.message.bytes",
    "message.timestamp.type",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
];

/// Maximum length of a source's cluster id, which each of its topics stores. Kafka's ids have 22 characters.
const MAX_CLUSTER_ID_BYTES: usize = 255;

/// Takes steps for one mirror. The reply has the outcome of each step. A step that fails changes nothing, and does not stop
/// the others. The steps that do not fit into one batch fail too, and have to be sent again.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AdvanceMirror {
    pub mirror_id: MirrorId,
    /// The revision that the planner has seen. All steps fail if the mirror has changed since.
    pub revision: i64,
    pub steps: Vec<MirrorStep>,
}

/// A step of a mirror. All `settings` must be among the [`COPIED_SETTINGS`], and `leader_epochs` has one entry for each
/// partition of the topic.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum MirrorStep {
    /// Stores the source's cluster id, which is possible only once.
    SetSourceCluster(String),
    /// Creates a topic in the state `Copying`, with the default replication factor.
    Create {
        name: String,
        /// A new random id.
        id: TopicId,
        partitions: i32,
        source_topic_id: TopicId,
        settings: TopicOverrides,
        /// Random seed of replica placement.
        placement_seed: u64,
    },
    /// Begins the check of a writable topic, or continues a read-only topic of a deleted mirror that had the same source.
    Adopt { topic: TopicId, source_topic_id: TopicId, settings: TopicOverrides },
    /// Adds partitions until the topic has this many.
    Grow { topic: TopicId, partitions: i32, placement_seed: u64 },
    /// Replaces the copied settings.
    SetSettings { topic: TopicId, settings: TopicOverrides },
    /// Leads to `Copying` or to `Refused`. A restored topic is never refused, since it has the source's records.
    EndCheck { topic: TopicId, leader_epochs: Vec<LeaderEpoch>, has_passed: bool },
    /// Leads from `Copying` to `Mirroring`.
    CaughtUp { topic: TopicId, leader_epochs: Vec<LeaderEpoch> },
    /// Makes a topic writable whose partitions have reached these ends of the source.
    EndPromotion { topic: TopicId, leader_epochs: Vec<LeaderEpoch>, ends: Vec<Offset> },
    /// Adds to [`MirroredTopic::failures`]. No limit rejects it, since it has at most a short name for each partition.
    StoreFailures { topic: TopicId, leader_epochs: Vec<LeaderEpoch>, failures: BTreeMap<i32, String> },
    /// Adds to [`MirroredTopic::may_miss_deletions`]. No limit rejects it, and a former leader's warning counts too.
    StoreWarnings { topic: TopicId, partitions: BTreeSet<i32> },
    /// Stores the mirror's sync point, and that these topics have reached it.
    StoreSyncPoint { at_ms: Timestamp, topics: Vec<TopicId> },
}

impl AdvanceMirror {
    /// Whether a step places replicas.
    pub(super) fn creates_partitions(&self) -> bool {
        self.steps.iter().any(|step| matches!(step, MirrorStep::Create { .. } | MirrorStep::Grow { .. }))
    }
}

pub(super) fn decide(
    image: &Image,
    settings: &ControllerSettings,
    command: &AdvanceMirror,
    now_ms: Timestamp,
) -> Decision<Vec<Result<(), String>>> {
    // Each step sees the effects of the earlier ones, so that they share the capacity.
    let mut image = image.clone();
    let (mut records, mut bytes) = (Vec::new(), 0);
    let take_step = |step: &MirrorStep| {
        if bytes >= FULL_BATCH_BYTES {
            return Err("the batch of metadata records is full; the step will be sent again".to_owned());
        }
        if image.is_restoring() {
            return Err("the cluster is being restored".to_owned());
        }
        let mirror = image.mirror_by_id(command.mirror_id).filter(|mirror| mirror.revision == command.revision);
        let mirror = mirror.ok_or("the mirror was changed or deleted meanwhile")?;
        let new = StepContext { image: &image, settings, mirror, now_ms }.records(step)?;
        image = try_batch(&image, &new)?;
        bytes += new.iter().map(Record::encoded_len).sum::<usize>();
        records.extend(new);
        Ok(())
    };
    let reply = command.steps.iter().map(take_step).collect();
    Decision { records, reply }
}

type Outcome = Result<Vec<Record>, String>;

struct StepContext<'a> {
    image: &'a Image,
    settings: &'a ControllerSettings,
    mirror: &'a MirrorImage,
    now_ms: Timestamp,
}

impl StepContext<'_> {
    fn records(&self, step: &MirrorStep) -> Outcome {
        match step {
            MirrorStep::SetSourceCluster(id) => self.set_source_cluster(id),
            MirrorStep::Create { name, id, partitions, source_topic_id, settings, placement_seed } => {
                let (name, id, partitions) = (name.clone(), *id, *partitions);
                let (assignments, own) = (Vec::new(), Vec::new());
                let topic = NewTopic { name, id, partitions, replication_factor: -1, assignments, settings: own };
                self.create(topic, &self.first_state(*source_topic_id, settings)?, *placement_seed)
            }
            MirrorStep::Adopt { topic, source_topic_id, settings } => {
                self.adopt(self.topic(*topic)?, self.first_state(*source_topic_id, settings)?)
            }
            MirrorStep::Grow { topic, partitions, placement_seed } => self.grow(*topic, *partitions, *placement_seed),
            MirrorStep::SetSettings { topic, settings } => {
                let (topic, old) = self.own_topic(*topic)?;
                let new = MirroredTopic { settings: stored_settings(settings)?, ..old.clone() };
                self.check_settings(topic, &new.settings)?;
                if new == *old { Ok(Vec::new()) } else { self.within_capacity(vec![new.record(topic.id)]) }
            }
            MirrorStep::EndCheck { topic, leader_epochs, has_passed } => {
                let (topic, old) = self.reported_topic(*topic, leader_epochs)?;
                end_check(topic, old, *has_passed)
            }
            MirrorStep::CaughtUp { topic, leader_epochs } => match self.reported_topic(*topic, leader_epochs)? {
                (topic, old) if old.state == MirrorState::Copying => {
                    Ok(mirror_states::change_state(topic, old, MirrorState::Mirroring))
                }
                (_, old) if old.state == MirrorState::Mirroring => Ok(Vec::new()),
                (topic, _) => Err(format!("topic {} is being checked or promoted", topic.name)),
            },
            MirrorStep::EndPromotion { topic, leader_epochs, ends } => {
                let (topic, old) = self.reported_topic(*topic, leader_epochs)?;
                if old.state != MirrorState::Promoting {
                    return Err(format!("topic {} is not being promoted", topic.name));
                }
                if ends.len() != topic.partitions.len() {
                    return Err(format!("the promotion of topic {} needs the end of each partition", topic.name));
                }
                Ok(mirror_states::end(self.settings, topic, old, MirrorEnd::Promoted, ends.clone()))
            }
            MirrorStep::StoreFailures { topic, leader_epochs, failures } => {
                let (topic, old) = self.reported_topic(*topic, leader_epochs)?;
                if old.state.is_first_check() {
                    return Err(format!("topic {} has not passed its check yet", topic.name));
                }
                let mut new = old.clone();
                new.failures.extend(failures.clone());
                Ok(vec![new.record(topic.id)])
            }
            MirrorStep::StoreWarnings { topic, partitions } => {
                let (topic, old) = self.own_topic(*topic)?;
                let may_miss_deletions = &old.may_miss_deletions | partitions;
                Ok(vec![MirroredTopic { may_miss_deletions, ..old.clone() }.record(topic.id)])
            }
            MirrorStep::StoreSyncPoint { at_ms, topics } => {
                let mirror_id = Bytes::copy_from_slice(self.mirror.id.0.as_bytes());
                let topic_ids = topics.iter().flat_map(|id| id.0.into_bytes()).collect();
                Ok(vec![MirrorSyncPointRecord { mirror_id, at_ms: *at_ms, topic_ids }.into()])
            }
        }
    }

    fn set_source_cluster(&self, id: &str) -> Outcome {
        if !(1..=MAX_CLUSTER_ID_BYTES).contains(&id.len()) || id.contains(char::is_control) {
            let rule = format!("1 to {MAX_CLUSTER_ID_BYTES} bytes without control characters");
            return Err(format!("the source's cluster id must have {rule}"));
        }
        match &self.mirror.source_cluster_id {
            Some(known) if known == id => Ok(Vec::new()),
            Some(known) => Err(format!("the source has the cluster id {id}, but the mirror has begun with {known}")),
            None => Ok(vec![MirrorImage { source_cluster_id: Some(id.to_owned()), ..self.mirror.clone() }.record()]),
        }
    }

    /// The state of a topic that the mirror creates now.
    fn first_state(&self, source_topic_id: TopicId, settings: &TopicOverrides) -> Result<MirroredTopic, String> {
        if self.mirror.deleted_after_end.contains(&source_topic_id) {
            return Err("the mirror has ended the topic, and never copies it again".to_owned());
        }
        let source_cluster_id = self.mirror.source_cluster_id.clone();
        Ok(MirroredTopic {
            mirror_id: self.mirror.id,
            mirror_name: self.mirror.name.clone(),
            revision: self.mirror.revision,
            state: MirrorState::Copying,
            source_cluster_id: source_cluster_id.ok_or("the source's cluster id is not stored yet")?,
            source_topic_id,
            settings: stored_settings(settings)?,
            earlier_settings: TopicOverrides::new(),
            started_ms: self.now_ms,
            synced_ms: None,
            ends: Vec::new(),
            ended_epochs: Vec::new(),
            failures: BTreeMap::new(),
            may_miss_deletions: BTreeSet::new(),
        })
    }

    fn create(&self, topic: NewTopic, state: &MirroredTopic, placement_seed: u64) -> Outcome {
        let id = topic.id;
        let name = TopicName::new(&topic.name).map_err(|error| error.to_string())?;
        self.check_selected(&name, usize::try_from(topic.partitions).unwrap_or(0))?;
        if id.is_zero() || kept_topics::is_used(self.image, id) {
            return Err(format!("the topic id {id} is zero or was used before"));
        }
        let topic_defaults = defaults_with(&self.settings.topic_defaults, &state.settings);
        let settings = ControllerSettings { topic_defaults, ..self.settings.clone() };
        let command = CreateTopics { topics: vec![topic], validate_only: false, placement_seed };
        let has_account = !settings.planted.has(PlantedBug::MirrorWithoutAccount);
        let account = if has_account { mirror_account(&self.mirror.name) } else { Account::COMMON };
        let Decision { mut records, reply } = create_topics::decide(self.image, &settings, &account, &command);
        for (_, outcome) in reply {
            outcome.map_err(|error| error.to_string())?;
        }
        records.push(state.record(id));
        self.within_capacity(records)
    }

    /// `first` is the state that the topic would have if the mirror had created it.
    fn adopt(&self, topic: &TopicImage, first: MirroredTopic) -> Outcome {
        let name = &topic.name;
        self.check_selected(name, topic.partitions.len())?;
        self.check_settings(topic, &first.settings)?;
        let new = match topic.mirror.as_deref() {
            Some(old) if old.state.is_read_only() => {
                if (&old.source_cluster_id, old.source_topic_id) != (&first.source_cluster_id, first.source_topic_id) {
                    return Err(format!("topic {name} is a copy of another topic; delete it, or fail it over"));
                }
                match self.image.mirror_by_id(old.mirror_id) {
                    Some(owner) if owner.id == self.mirror.id => return Ok(Vec::new()),
                    Some(owner) => return Err(format!("mirror {} already copies topic {name}", owner.name)),
                    None => {}
                }
                let state = if old.state.is_copied() { MirrorState::Copying } else { old.state };
                let MirroredTopic { mirror_id, mirror_name, revision, settings, .. } = first;
                MirroredTopic { mirror_id, mirror_name, revision, state, settings, ..old.clone() }
            }
            old => MirroredTopic {
                state: MirrorState::Checking(self.first_check(topic)?),
                earlier_settings: old.map_or_default(|old| old.applied_settings().clone()),
                ended_epochs: old.map_or_default(|old| old.ended_epochs.clone()),
                may_miss_deletions: old.map_or_default(|old| old.may_miss_deletions.clone()),
                ..first
            },
        };
        self.within_capacity(mirror_states::with_new_epochs(topic, &new))
    }

    /// The check that a writable topic needs, if the mirror may block its writes for one.
    fn first_check(&self, topic: &TopicImage) -> Result<MirrorCheck, String> {
        let name = &topic.name;
        let is_reused = self.mirror.spec.reuse.iter().any(|reused| reused == name.as_str());
        if topic.restoring_count() > 0 {
            return Err(format!("topic {name} is being restored"));
        }
        if let Some(other) = self.image.other_refusing_mirror(self.mirror, topic) {
            return Err(format!("mirror {} has refused topic {name}; exclude it from one of the mirrors", other.name));
        }
        if let Some(old) = &topic.mirror {
            let is_own = old.mirror_id == self.mirror.id;
            if is_own && matches!(old.state, MirrorState::Ended(_)) {
                return Err(format!("the mirror has ended topic {name}, and never copies it again"));
            }
            if is_own && old.revision == self.mirror.revision {
                return Err(format!("topic {name} has failed its check; delete it, or name it under reuse"));
            }
            if !is_reused && !old.ended_epochs.is_empty() {
                return Err(format!("topic {name} was promoted or failed over; delete it, or name it under reuse"));
            }
        }
        Ok(if is_reused { MirrorCheck::Reuse } else { MirrorCheck::Empty })
    }

    fn grow(&self, id: TopicId, count: i32, placement_seed: u64) -> Outcome {
        let (topic, old) = self.own_topic(id)?;
        let wanted = usize::try_from(count).unwrap_or(0);
        if wanted <= topic.partitions.len() {
            return Ok(Vec::new());
        }
        if old.state.is_first_check() {
            return Err(format!("topic {} has not passed its check yet", topic.name));
        }
        self.check_selected(&topic.name, wanted)?;
        let topics = vec![NewPartitions { topic: topic.name.to_string(), count, assignments: None }];
        let command = CreatePartitions { topics, validate_only: false, placement_seed };
        let account = mirror_account(&self.mirror.name);
        let Decision { records, reply } =
            create_partitions::decide(self.image, self.settings, &account, Requester::Mirror, &command);
        reply.into_iter().try_for_each(|(_, outcome)| outcome).map_err(|error| error.to_string())?;
        Ok(records)
    }

    /// Checks that the mirror may copy a topic with this name and size.
    fn check_selected(&self, name: &TopicName, partitions: usize) -> Result<(), String> {
        if kept_topics::is_reserved(name) || !self.mirror.spec.topics.matches_topic(name) {
            return Err(format!("topic {name} is internal, or the mirror's patterns do not match it"));
        }
        if !(1..=MAX_MIRRORED_PARTITIONS).contains(&partitions) {
            let rule = format!("1 to {MAX_MIRRORED_PARTITIONS} partitions");
            return Err(format!("a mirrored topic needs {rule}, but topic {name} has {partitions}; exclude it"));
        }
        Ok(())
    }

    fn check_settings(&self, topic: &TopicImage, copied: &TopicOverrides) -> Result<(), String> {
        let defaults = defaults_with(&self.settings.topic_defaults, copied);
        TopicSettings::validate(topic.own_overrides(), &defaults).map(drop).map_err(|error| {
            format!("the source's settings do not suit those of topic {}; change the topic: {error}", topic.name)
        })
    }

    fn within_capacity(&self, records: Vec<Record>) -> Outcome {
        let mut headroom = Headroom::new(self.image, self.settings).for_account(&mirror_account(&self.mirror.name));
        headroom.take_for_topics(&records).map_err(|error| error.to_string())?;
        Ok(records)
    }

    fn topic(&self, id: TopicId) -> Result<&TopicImage, String> {
        self.image.topic_by_id(id).map(AsRef::as_ref).ok_or_else(|| format!("the topic with the id {id} was deleted"))
    }

    /// A read-only topic of this mirror.
    fn own_topic(&self, id: TopicId) -> Result<(&TopicImage, &MirroredTopic), String> {
        let topic = self.topic(id)?;
        match topic.mirror.as_deref() {
            Some(old) if old.mirror_id == self.mirror.id && old.state.is_read_only() => Ok((topic, old)),
            _ => Err(format!("the mirror no longer copies topic {}", topic.name)),
        }
    }

    /// A read-only topic of this mirror, if its leaders are still those that have reported.
    fn reported_topic(&self, id: TopicId, epochs: &[LeaderEpoch]) -> Result<(&TopicImage, &MirroredTopic), String> {
        let (topic, old) = self.own_topic(id)?;
        let is_current = topic.partitions.iter().map(|partition| &partition.leader_epoch).eq(epochs);
        if !is_current && !self.settings.planted.has(PlantedBug::OutdatedMirrorReportAccepted) {
            return Err(format!("the leaders of topic {} have changed since they reported", topic.name));
        }
        Ok((topic, old))
    }
}

fn end_check(topic: &TopicImage, old: &MirroredTopic, has_passed: bool) -> Outcome {
    match old.state {
        MirrorState::Checking(_) if has_passed => {
            let (state, earlier_settings) = (MirrorState::Copying, TopicOverrides::new());
            Ok(vec![MirroredTopic { state, earlier_settings, ..old.clone() }.record(topic.id)])
        }
        state if state.is_first_check() => Ok(mirror_states::refuse(topic, old)),
        MirrorState::Checking(_) => {
            Err(format!("the restored topic {} differs from its source; delete it, or fail it over", topic.name))
        }
        _ => Err(format!("topic {} is not being checked", topic.name)),
    }
}

/// The source's values as they are stored. Each of them is valid, even if one of the topic's own settings hides it now.
fn stored_settings(copied: &TopicOverrides) -> Result<TopicOverrides, String> {
    let stored = |(name, value): (&String, &String)| {
        if !COPIED_SETTINGS.contains(&name.as_str()) {
            return Err(format!("a mirror does not copy the setting {name:.100}"));
        }
        let checked = stored_value(name, value).and_then(|value| TopicSettings::normalize(name, value).map(|_| value));
        let value = checked.map_err(|error| format!("a setting of the source is not valid here: {error}"))?;
        Ok((name.clone(), value.to_owned()))
    };
    copied.iter().map(stored).collect()
}
