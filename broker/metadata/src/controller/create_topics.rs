// SPDX-License-Identifier: Apache-2.0
//! Creates topics (`ReplicationControlManager.createTopics` in Kafka).

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use odradek_model::{
    AUDIT_TOPIC, AUDIT_TOPIC_SETTINGS, Account, BrokerId, METADATA_TOPIC, SettingError, TopicId, TopicName,
    TopicNameError, TopicOverrides, TopicSettings,
};
use thiserror::Error;

use super::capacity::{CapacityError, Headroom};
use super::create_partitions::{first_record, placement_message};
use super::internal_topics::{self, CLEANUP_POLICY, COMPACT};
use super::min_isr::default_min_isr_for_replicas;
use super::placement::{self, Placer};
use super::topic_settings::stored_value;
use super::{
    ControllerSettings, Decision, MAX_PARTITIONS_PER_REQUEST, MAX_RECORDS_BYTES, PlantedBug, manual_assignment,
    tiering_switch,
};
use crate::image::{FLUSH_EACH, FLUSH_MESSAGES, leader_rack};
use crate::records::{TopicRecord, TopicSettingRecord};
use crate::{Image, Record};

/// Maximum number of settings per topic. More than exist; bounds the batch.
const MAX_SETTINGS: usize = 200;

/// A topic to create.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NewTopic {
    /// The name; not validated yet.
    pub name: String,
    /// A new random id.
    pub id: TopicId,
    /// Number of partitions; -1 for the default.
    pub partitions: i32,
    /// Number of replicas; -1 for the default.
    pub replication_factor: i16,
    /// Partition index and broker ids. If any are given, both numbers above must be -1.
    pub assignments: Vec<(i32, Vec<i32>)>,
    /// Names and values; not validated yet.
    pub settings: Vec<(String, Option<String>)>,
}

/// Creates topics.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CreateTopics {
    pub topics: Vec<NewTopic>,
    /// Only validate the request.
    pub validate_only: bool,
    /// Random seed of replica placement.
    pub placement_seed: u64,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CreatedTopic {
    pub name: TopicName,
    /// The id; meaningless if the request was only validated.
    pub id: TopicId,
    /// Number of partitions.
    pub partitions: i32,
    /// Number of replicas of the first partition.
    pub replication_factor: i16,
    /// The settings in the request.
    pub overrides: TopicOverrides,
    /// All settings, with defaults.
    pub settings: TopicSettings,
}

/// Why a topic was not created.
#[derive(PartialEq, Eq, Debug, Error)]
pub enum CreateTopicError {
    /// `TOPIC_ALREADY_EXISTS`.
    #[error("Topic '{0}' already exists.")]
    AlreadyExists(String),
    /// `INVALID_TOPIC_EXCEPTION`.
    #[error("{0}")]
    InvalidName(#[from] TopicNameError),
    /// `INVALID_TOPIC_EXCEPTION`.
    #[error("topic {name:?} collides with the existing topic {existing:?}: metric names cannot tell '.' from '_'")]
    Collides {
        /// The new topic.
        name: String,
        /// The existing topic, or an earlier one in the request.
        existing: String,
    },
    /// `INVALID_TOPIC_EXCEPTION`.
    #[error("topic {name:?} collides with the internal topic {internal:?}: metric names cannot tell '.' from '_'")]
    Reserved {
        /// The new topic.
        name: String,
        /// The internal topic, which need not exist yet.
        internal: String,
    },
    /// A duplicate or contradictory entry (`INVALID_REQUEST`).
    #[error("{0}")]
    InvalidRequest(String),
    /// `INVALID_PARTITIONS`.
    #[error("{0}")]
    InvalidPartitions(String),
    /// `INVALID_REPLICATION_FACTOR`.
    #[error("{0}")]
    InvalidReplicationFactor(String),
    /// `INVALID_REPLICA_ASSIGNMENT`.
    #[error("{0}")]
    InvalidAssignment(String),
    /// `INVALID_CONFIG`; the text names the setting.
    #[error("{0}")]
    InvalidSetting(#[from] SettingError),
    /// `INVALID_CONFIG`.
    #[error("topic setting {0:?} has no value")]
    NullSetting(String),
    /// More than [`MAX_PARTITIONS_PER_REQUEST`] (`POLICY_VIOLATION`).
    #[error("the request asks for more than {MAX_PARTITIONS_PER_REQUEST} partitions")]
    TooManyPartitions,
    /// `POLICY_VIOLATION`.
    #[error(transparent)]
    Capacity(#[from] CapacityError),
}

type Outcome = Result<CreatedTopic, CreateTopicError>;

pub(super) fn decide(
    image: &Image,
    settings: &ControllerSettings,
    account: &Account,
    command: &CreateTopics,
) -> Decision<Vec<(String, Outcome)>> {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for topic in &command.topics {
        *counts.entry(&topic.name).or_default() += 1;
    }
    let too_many = total_partitions(&command.topics, settings) > MAX_PARTITIONS_PER_REQUEST;
    let headroom = Headroom::new(image, settings).for_account(account);
    let placer = Placer::new(placement::placeable(image), command.placement_seed)
        .with_capacity(|broker| headroom.free_replicas(broker));
    let (placement_seed, forms) = (command.placement_seed, BTreeMap::new());
    let mut request =
        Request { image, settings, placer, placement_seed, headroom, forms, bytes_left: MAX_RECORDS_BYTES };
    let mut records = Vec::new();
    let mut reply: Vec<(String, Outcome)> = Vec::new();
    let mut answered = BTreeSet::new();
    for topic in &command.topics {
        if !answered.insert(&topic.name) {
            continue;
        }
        let outcome = if counts[topic.name.as_str()] > 1 {
            Err(CreateTopicError::InvalidRequest("Duplicate topic name.".to_owned()))
        } else if too_many {
            Err(CreateTopicError::TooManyPartitions)
        } else {
            request.create(topic).map(|(created, new_records)| {
                records.extend(new_records);
                created
            })
        };
        reply.push((topic.name.clone(), outcome));
    }
    if command.validate_only {
        records.clear();
    }
    Decision { records, reply }
}

fn total_partitions(topics: &[NewTopic], settings: &ControllerSettings) -> usize {
    let of = |topic: &NewTopic| {
        if !topic.assignments.is_empty() {
            topic.assignments.len()
        } else if topic.partitions == -1 {
            usize::try_from(settings.default_partitions).unwrap_or(0)
        } else {
            usize::try_from(topic.partitions).unwrap_or(0)
        }
    };
    topics.iter().map(of).fold(0, usize::saturating_add)
}

/// State while one request is decided.
struct Request<'a> {
    image: &'a Image,
    settings: &'a ControllerSettings,
    placer: Placer<'a>,
    placement_seed: u64,
    headroom: Headroom<'a>,
    /// Topics of this request, by [`TopicName::collision_form`].
    forms: BTreeMap<String, TopicName>,
    /// Length of the records that the request may still append.
    bytes_left: usize,
}

/// The audit topic is always the same, so a client gains nothing by creating it before the brokers do.
fn audit_topic(id: TopicId) -> NewTopic {
    let settings = AUDIT_TOPIC_SETTINGS.map(|(name, value)| (name.to_owned(), Some(value.to_owned()))).into();
    NewTopic {
        name: AUDIT_TOPIC.to_owned(),
        id,
        partitions: 1,
        replication_factor: -1,
        assignments: Vec::new(),
        settings,
    }
}

impl Request<'_> {
    fn create(&mut self, topic: &NewTopic) -> Result<(CreatedTopic, Vec<Record>), CreateTopicError> {
        if topic.name == METADATA_TOPIC {
            let reason = format!("Creation of internal topic {METADATA_TOPIC} is prohibited.");
            return Err(CreateTopicError::InvalidRequest(reason));
        }
        let name = TopicName::new(&topic.name)?;
        if self.image.topic(&name).is_some() {
            return Err(CreateTopicError::AlreadyExists(topic.name.clone()));
        }
        let form = name.collision_form();
        self.check_collisions(&name, &form)?;
        let fixed = (topic.name == AUDIT_TOPIC).then(|| audit_topic(topic.id));
        let topic = fixed.as_ref().unwrap_or(topic);
        let (overrides, mut settings) = self.overrides(&name, topic)?;
        let replicas = if topic.assignments.is_empty() {
            self.place(&name, topic, leader_rack(&overrides))?
        } else {
            self.check_assignments(topic)?
        };
        let id = Bytes::copy_from_slice(topic.id.0.as_bytes());
        let mut records: Vec<Record> = Vec::with_capacity(1 + overrides.len() + replicas.len());
        let always_flushed = overrides.get(FLUSH_MESSAGES).is_some_and(|value| value == FLUSH_EACH);
        let is_managed = name.belongs_to_brokers();
        let account = self.headroom.account().name().filter(|_| !is_managed).map(str::to_owned);
        records.push(TopicRecord { id: id.clone(), name: topic.name.clone(), always_flushed, account }.into());
        for (name, value) in &overrides {
            let (name, value) = (name.clone(), Some(value.clone()));
            records.push(TopicSettingRecord { topic_id: id.clone(), name, value }.into());
        }
        for (partition, replicas) in replicas.iter().enumerate() {
            let record = first_record(self.image, self.settings, &id, partition as i32, replicas).ok_or_else(|| {
                // Automatic placement puts each leader on an unfenced broker, so this is a manual assignment.
                let reason = format!("all brokers of partition {partition} are fenced or shutting down");
                CreateTopicError::InvalidAssignment(reason)
            })?;
            records.push(record);
        }
        if settings.tiering.is_enabled {
            tiering_switch::check_allowed(self.settings, &name)?;
            records.extend(tiering_switch::first_states(topic.id, 0..replicas.len()));
        }
        let bytes = records.iter().map(Record::encoded_len).sum();
        let bytes_left = self.bytes_left.checked_sub(bytes).ok_or_else(|| {
            let reason = format!("the records of the request's topics would have more than {MAX_RECORDS_BYTES} bytes");
            CreateTopicError::InvalidRequest(reason)
        })?;
        if is_managed {
            self.headroom.take_for_internal_topic(&records)?;
        } else {
            self.headroom.take_for_topics(&records)?;
        }
        self.bytes_left = bytes_left;
        if !has_min_isr(&overrides, self.settings) {
            settings.min_insync_replicas = default_min_isr_for_replicas(replicas[0].len()) as i32;
        }
        let created = CreatedTopic {
            name: name.clone(),
            id: topic.id,
            partitions: replicas.len() as i32,
            replication_factor: replicas[0].len() as i16,
            overrides,
            settings,
        };
        self.forms.insert(form, name);
        Ok((created, records))
    }

    /// `form` is the [`TopicName::collision_form`] of the name. The names of internal topics have no `.`, so each is its own
    /// form.
    fn check_collisions(&self, name: &TopicName, form: &str) -> Result<(), CreateTopicError> {
        let is_reserved = TopicName::new(form).is_ok_and(|form| form.belongs_to_brokers());
        let is_reserved = is_reserved && !self.settings.planted.has(PlantedBug::InternalNamesNotReserved);
        if is_reserved && !name.belongs_to_brokers() {
            return Err(CreateTopicError::Reserved { name: name.to_string(), internal: form.to_owned() });
        }
        match self.image.colliding_topic(name).or_else(|| self.forms.get(form)) {
            Some(other) => Err(CreateTopicError::Collides { name: name.to_string(), existing: other.to_string() }),
            None => Ok(()),
        }
    }

    fn overrides(
        &self,
        topic_name: &TopicName,
        topic: &NewTopic,
    ) -> Result<(TopicOverrides, TopicSettings), CreateTopicError> {
        if topic.settings.len() > MAX_SETTINGS {
            let reason = format!("{} settings given, at most {MAX_SETTINGS} are allowed", topic.settings.len());
            return Err(CreateTopicError::InvalidRequest(reason));
        }
        let mut overrides = TopicOverrides::new();
        for (name, value) in &topic.settings {
            let Some(value) = value else {
                return Err(CreateTopicError::NullSetting(name.chars().take(100).collect()));
            };
            overrides.insert(name.clone(), stored_value(name, value)?.to_owned());
        }
        if topic_name.is_internal() {
            let policy = overrides.entry(CLEANUP_POLICY.to_owned()).or_insert_with(|| COMPACT.to_owned());
            internal_topics::check_cleanup_policy(topic_name, Some(policy))?;
        }
        let settings = TopicSettings::validate(&overrides, &self.settings.topic_defaults)?;
        Ok((overrides, settings))
    }

    fn place(
        &mut self,
        name: &TopicName,
        topic: &NewTopic,
        rack: Option<&str>,
    ) -> Result<Vec<Vec<BrokerId>>, CreateTopicError> {
        if topic.replication_factor < -1 || topic.replication_factor == 0 {
            let reason = "replication factor must be larger than 0, or -1 to use the default value";
            return Err(CreateTopicError::InvalidReplicationFactor(reason.to_owned()));
        }
        if topic.partitions < -1 || topic.partitions == 0 {
            let reason = "number of partitions must be larger than 0, or -1 to use the default value";
            return Err(CreateTopicError::InvalidPartitions(reason.to_owned()));
        }
        let partitions =
            if topic.partitions == -1 { self.settings.default_partitions.max(1) } else { topic.partitions };
        if name.belongs_to_brokers() && topic.replication_factor == -1 {
            // `default.replication.factor` is for the topics of clients.
            let (brokers, factor) = internal_topics::first_replicas(self.image);
            return Placer::new(brokers, self.placement_seed)
                .with_capacity(|broker| self.headroom.free_replicas(broker))
                .place(partitions as usize, factor)
                .map_err(|error| {
                    CreateTopicError::InvalidReplicationFactor(placement_message(self.image, factor, error))
                });
        }
        let factor = match (topic.replication_factor, self.settings.default_replication_factor) {
            (-1, Some(default)) => default,
            (-1, None) => default_replication_factor(self.image),
            (given, _) => given,
        };
        let placed = if name.is_internal() {
            self.placer.place(partitions as usize, factor as usize)
        } else {
            self.placer.place_by_load(partitions as usize, factor as usize, &self.settings.loads, rack)
        };
        placed.map_err(|error| {
            CreateTopicError::InvalidReplicationFactor(placement_message(self.image, factor as usize, error))
        })
    }

    fn check_assignments(&self, topic: &NewTopic) -> Result<Vec<Vec<BrokerId>>, CreateTopicError> {
        let invalid = CreateTopicError::InvalidAssignment;
        let refuse = |reason: String| Err(invalid(reason));
        if topic.replication_factor != -1 || topic.partitions != -1 {
            let reason = "a manual assignment was given, but replication factor or partitions are not -1";
            return Err(CreateTopicError::InvalidRequest(reason.to_owned()));
        }
        let mut assigned: BTreeMap<i32, Vec<BrokerId>> = BTreeMap::new();
        for (partition, replicas) in &topic.assignments {
            let checked = manual_assignment::check(self.image, replicas, &[])
                .map_err(|reason| invalid(format!("invalid assignment of partition {partition}: {reason}")))?;
            if replicas.len() != topic.assignments[0].1.len() {
                return refuse(format!("partition {partition} has a different number of replicas than the first one"));
            }
            if manual_assignment::first_isr(self.image, &checked).is_empty() {
                return refuse(format!("all brokers of partition {partition} are fenced or shutting down"));
            }
            if assigned.insert(*partition, checked).is_some() {
                return refuse(format!("partition {partition} is assigned twice"));
            }
        }
        if !assigned.keys().copied().eq(0..assigned.len() as i32) {
            return refuse("partitions should be a consecutive 0-based integer sequence".to_owned());
        }
        Ok(assigned.into_values().collect())
    }
}

/// Whether the topic or the configuration sets `min.insync.replicas`.
fn has_min_isr(overrides: &TopicOverrides, settings: &ControllerSettings) -> bool {
    let name = "min.insync.replicas";
    overrides.contains_key(name) || settings.topic_defaults.overrides.contains_key(name)
}

/// The replicas of a topic that is created without a number, unless `default.replication.factor` is configured: 3, or the
/// number of active brokers if there are fewer.
pub fn default_replication_factor(image: &Image) -> i16 {
    image.brokers().filter(|broker| broker.is_active()).count().clamp(1, 3) as i16
}
