// SPDX-License-Identifier: Apache-2.0
//! Chooses requests. Each is random, with names and numbers from a small vocabulary. Most are then made plausible: they get
//! valid batches and settings, and the ids that earlier responses have assigned.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::SystemTime;

use arbitrary::{Result, Unstructured};
use bytes::Bytes;
use odradek_model::{
    BROKER_SETTINGS, GROUP_SETTINGS, OFFSETS_TOPIC, TRANSACTIONS_TOPIC, TopicSettings, dynamic_broker_setting,
};
use odradek_records::{BatchBuilder, BatchOptions, Compression, LegacyMessage};
use odradek_wire::consumer_protocol::{self, AssignedPartitions, Assignment, Subscription};
use odradek_wire::generate::{Source, Vocabulary};
use odradek_wire::messages::{
    AddPartitionsToTxnTopic, AlterConfigsResource, AlterableConfig, ConsumerGroupHeartbeatRequest,
    CreatableTopicConfig, FIRST_MODERN_PRODUCE_VERSION, GroupPartitions, JoinGroupRequestProtocol,
    PartitionProduceData, ProduceRequest, ReplicaState, TopicProduceData,
};
use odradek_wire::{AnyRequest, AnyResponse, ApiKey, Message, RequestEffect, Text};
use uuid::Uuid;

use super::streams::StreamsMembers;
use crate::api_keys::{choose_api, choose_version};
use crate::edits::{BOUNDARIES, edit, short_bytes};

/// The first two exist at the start. The first is also the group and the transactional id of plausible requests.
pub(super) const TOPICS: [&str; 4] = ["a", "b", "c.d", "c_d"];
/// Other strings that have a meaning in some request.
const WORDS: [&str; 9] =
    ["", "0", "*", "consumer", "range", "user", "User:a", "producer_byte_rate", "metadata.version"];
const SETTING_VALUES: [&str; 16] = [
    "0",
    "1",
    "-1",
    "2",
    "0.5",
    "1048576",
    "2147483647",
    "9223372036854775807",
    "true",
    "",
    "*",
    "0:0",
    "compact",
    "compact,delete",
    "zstd",
    "LogAppendTime",
];
/// The requests that build up state. Half of all requests are among them.
const STATEFUL: [ApiKey; 19] = [
    ApiKey::Produce,
    ApiKey::Fetch,
    ApiKey::InitProducerId,
    ApiKey::AddPartitionsToTxn,
    ApiKey::AddOffsetsToTxn,
    ApiKey::TxnOffsetCommit,
    ApiKey::EndTxn,
    ApiKey::JoinGroup,
    ApiKey::SyncGroup,
    // Twice, since a rebalance takes several.
    ApiKey::ConsumerGroupHeartbeat,
    ApiKey::ConsumerGroupHeartbeat,
    ApiKey::ConsumerGroupDescribe,
    ApiKey::StreamsGroupHeartbeat,
    ApiKey::StreamsGroupHeartbeat,
    ApiKey::StreamsGroupDescribe,
    ApiKey::OffsetCommit,
    ApiKey::DeleteRecords,
    ApiKey::CreateTopics,
    ApiKey::IncrementalAlterConfigs,
];
/// Types of resources with settings.
const TOPIC_RESOURCE: i8 = 2;
const BROKER_RESOURCE: i8 = 4;
const LOGGER_RESOURCE: i8 = 8;
const GROUP_RESOURCE: i8 = 32;
const REGEXES: [&str; 4] = ["", ".*", "(^a)|(^c.d)", r"(?i)\Qc.\E[^a]{1,3}|(?P<n>[\w-[:digit:]]\p{Lu}\x{61})"];

/// What a client knows about the broker before the first request.
pub(super) struct Known {
    /// The ids of the topics.
    pub(super) ids: Vec<Uuid>,
    /// The names of all settings of topics.
    pub(super) topic_settings: Vec<Text>,
}

/// The state of a client.
pub(super) struct Session {
    known: Known,
    /// The member id and the generation of the last JoinGroup, or of the last heartbeat of a newer protocol.
    member: (Text, i32),
    /// The epoch and the partitions of each member with the consumer protocol.
    consumers: BTreeMap<Text, (i32, Vec<GroupPartitions>)>,
    streams: StreamsMembers,
    /// The id and the epoch of the last InitProducerId or EndTxn.
    producer: (i64, i16),
    /// The next sequence of that producer in the first two topics.
    sequences: [i32; 2],
    /// The topic of the last request, if it has a batch with the next sequence.
    sequenced_topic: Option<usize>,
    may_have_changed_journals: bool,
}

impl Session {
    pub(super) fn new(known: Known) -> Self {
        let (member, producer) = (("".into(), -1), (-1, -1));
        Self {
            known,
            member,
            consumers: BTreeMap::new(),
            streams: StreamsMembers::default(),
            producer,
            sequences: [0; 2],
            sequenced_topic: None,
            may_have_changed_journals: false,
        }
    }

    /// Whether a request may have deleted an internal topic, or changed its settings.
    pub(super) fn may_have_changed_journals(&self) -> bool {
        self.may_have_changed_journals
    }

    /// The next request, and its version.
    pub(super) fn next_request(&mut self, input: &mut Unstructured<'_>) -> Result<(AnyRequest, i16)> {
        self.sequenced_topic = None;
        let key = if input.arbitrary()? { choose_api(input)? } else { *input.choose(&STATEFUL)? };
        let version = choose_version(input, key)?;
        let vocabulary = self.vocabulary(input, key)?;
        let mut source = Source::with_vocabulary(input.arbitrary::<u16>()?.into(), Arc::new(vocabulary));
        let mut request = AnyRequest::generate(&mut source, key, version);
        if input.ratio(7, 8)? {
            self.make_plausible(input, &mut request, version)?;
        }
        // Waits and throttling are correct, but take the fuzzer's time.
        match &mut request {
            AnyRequest::Fetch(fetch) => fetch.max_wait_ms = fetch.max_wait_ms.min(2),
            AnyRequest::ShareFetch(fetch) => fetch.max_wait_ms = fetch.max_wait_ms.min(2),
            AnyRequest::AlterClientQuotas(alter) => {
                alter.entries.iter_mut().flat_map(|entry| &mut entry.ops).for_each(|change| change.value += 1e9);
            }
            _ => {}
        }
        Ok((request, version))
    }

    fn vocabulary(&mut self, input: &mut Unstructured<'_>, key: ApiKey) -> Result<Vocabulary> {
        let mut texts: Vec<Text> = vec![TOPICS[0].into(), TOPICS[1].into()];
        let mut numbers = vec![0, 0, 1, -1];
        let mut ids = self.known.ids.clone();
        match input.int_in_range(0..=7)? {
            0..=2 => {}
            3..=4 => {
                texts.extend(TOPICS.iter().chain(&WORDS).map(|text| Text::from(*text)));
                texts.push(self.member.0.clone());
                numbers.extend([2, 3, 4, -2, -3, self.producer.0]);
                ids.push(Uuid::nil());
            }
            5..=6 => numbers.extend(BOUNDARIES),
            _ => {
                texts.extend([OFFSETS_TOPIC.into(), TRANSACTIONS_TOPIC.into(), "x".repeat(32_767).into()]);
                numbers.push(TOPIC_RESOURCE.into());
                self.may_have_changed_journals |= key.effect() != RequestEffect::Reads;
            }
        }
        Ok(Vocabulary { texts, ids, numbers, longest_array: 3 })
    }

    fn make_plausible(&mut self, input: &mut Unstructured<'_>, request: &mut AnyRequest, version: i16) -> Result<()> {
        let (name, (member_id, generation), (id, epoch)) = (Text::from(TOPICS[0]), self.member.clone(), self.producer);
        match request {
            AnyRequest::Produce(produce) => *produce = self.produce(input, version)?,
            AnyRequest::Fetch(fetch) => (fetch.replica_id, fetch.replica_state) = (-1, ReplicaState::default()),
            AnyRequest::CreateTopics(create) => {
                for topic in &mut create.topics {
                    let (name, value) = (input.choose(&self.known.topic_settings)?.clone(), setting_value(input)?);
                    topic.configs = vec![CreatableTopicConfig { name, value }];
                    (topic.num_partitions, topic.replication_factor, topic.assignments) = (2, 1, Vec::new());
                }
            }
            AnyRequest::IncrementalAlterConfigs(alter) => {
                alter.resources = vec![self.setting_change(input)?];
                alter.resources.extend(log_level_change(input.len()));
            }
            AnyRequest::InitProducerId(init) => {
                init.transactional_id = input.ratio(3, 4)?.then_some(name);
                init.transaction_timeout_ms = *input.choose(&[60_000, 1])?;
                (init.producer_id, init.producer_epoch) = if version >= 3 { self.producer } else { (-1, -1) };
            }
            AnyRequest::AddPartitionsToTxn(add) if version <= 3 => {
                let topic = |name: &&str| AddPartitionsToTxnTopic { name: (*name).into(), partitions: vec![0] };
                add.v3_and_below_topics = TOPICS[..2].iter().map(topic).collect();
                add.v3_and_below_transactional_id = name;
                (add.v3_and_below_producer_id, add.v3_and_below_producer_epoch) = (id, epoch);
            }
            AnyRequest::AddOffsetsToTxn(add) => {
                (add.transactional_id, add.producer_id, add.producer_epoch) = (name, id, epoch);
            }
            AnyRequest::EndTxn(end) => (end.transactional_id, end.producer_id, end.producer_epoch) = (name, id, epoch),
            AnyRequest::TxnOffsetCommit(commit) => {
                (commit.transactional_id, commit.producer_id, commit.producer_epoch) = (name, id, epoch);
                (commit.member_id, commit.generation_id_or_member_epoch, commit.group_instance_id) =
                    ("".into(), -1, None);
            }
            AnyRequest::JoinGroup(join) => {
                (join.group_id, join.protocol_type) = (name, "consumer".into());
                join.member_id = if input.arbitrary()? { member_id } else { "".into() };
                (join.session_timeout_ms, join.rebalance_timeout_ms) = (*input.choose(&[60_000, 10])?, 5);
                let metadata = embedded(input, &Subscription { topics: vec![TOPICS[0].into()], user_data: None })?;
                join.protocols = vec![JoinGroupRequestProtocol { name: "range".into(), metadata }];
            }
            AnyRequest::SyncGroup(sync) => {
                let assigned_partitions = vec![AssignedPartitions { topic: name.clone(), partitions: vec![0, 1] }];
                let assignment = embedded(input, &Assignment { assigned_partitions, user_data: None })?;
                for one in &mut sync.assignments {
                    (one.member_id, one.assignment) = (member_id.clone(), assignment.clone());
                }
                (sync.protocol_type, sync.protocol_name, sync.group_instance_id) = (None, None, None);
                (sync.group_id, sync.member_id, sync.generation_id) = (name, member_id, generation);
            }
            AnyRequest::Heartbeat(heartbeat) => {
                (heartbeat.group_id, heartbeat.member_id, heartbeat.generation_id) = (name, member_id, generation);
            }
            AnyRequest::ConsumerGroupHeartbeat(heartbeat) => {
                self.make_heartbeat_plausible(input, heartbeat, version)?;
            }
            AnyRequest::StreamsGroupHeartbeat(heartbeat) => self.streams.make_plausible(input, heartbeat)?,
            AnyRequest::OffsetCommit(commit) => {
                (commit.member_id, commit.generation_id_or_member_epoch) = (member_id, generation);
                commit.group_instance_id = None;
            }
            _ => {}
        }
        Ok(())
    }

    fn make_heartbeat_plausible(
        &self,
        input: &mut Unstructured<'_>,
        request: &mut ConsumerGroupHeartbeatRequest,
        version: i16,
    ) -> Result<()> {
        // The last two replace each other.
        let (id, instance) = *input.choose(&[("a", None), ("b", None), ("c", Some("a")), ("d", Some("a"))])?;
        (request.group_id, request.member_id, request.instance_id) =
            (TOPICS[0].into(), id.into(), instance.map(Text::from));
        let (epoch, assigned) = self.consumers.get(&request.member_id).cloned().unwrap_or_default();
        request.member_epoch = *input.choose(&[epoch, epoch, epoch, epoch - 1, 0, -1, -2])?;
        request.rebalance_timeout_ms = *input.choose(&[60_000, 5])?;
        request.server_assignor = input.choose(&[None, Some("range"), Some("uniform")])?.map(Text::from);
        if request.member_epoch == 0 {
            request.topic_partitions = Some(Vec::new());
        } else if input.ratio(3, 4)? {
            request.topic_partitions = Some(assigned);
        }
        if version >= 1 && input.arbitrary()? {
            let regex = input.choose(&REGEXES)?.as_bytes().to_vec();
            request.subscribed_topic_regex = Some((*String::from_utf8_lossy(&sometimes_edited(input, regex)?)).into());
        }
        Ok(())
    }

    fn produce(&mut self, input: &mut Unstructured<'_>, version: i16) -> Result<ProduceRequest> {
        let topic = input.int_in_range(0..=1)?;
        let compression = Compression::from_id(input.int_in_range(0..=4)?).expect("Kafka has five codecs");
        let plain = BatchOptions { compression, ..BatchOptions::default() };
        let next = self.sequences[topic];
        let base_sequence = *input.choose(&[next, next, next, next - 1, next + 1, i32::MAX])?;
        let idempotent =
            BatchOptions { producer_id: self.producer.0, producer_epoch: self.producer.1, base_sequence, ..plain };
        let options = *input.choose(&[BatchOptions { transactional: true, ..idempotent }, idempotent, plain])?;
        let is_legacy = version < FIRST_MODERN_PRODUCE_VERSION;
        let options = if is_legacy { plain } else { options };
        self.sequenced_topic = (options.base_sequence == next).then_some(topic);
        let now_ms = SystemTime::UNIX_EPOCH.elapsed().map_or(0, |elapsed| elapsed.as_millis() as i64);
        let value = Some(short_bytes(input, 4)?).filter(|value| !value.is_empty());
        let (timestamp, key) = (*input.choose(&[now_ms, now_ms, 0, -1, i64::MAX])?, [input.int_in_range(0..=2)?]);
        let records = if is_legacy {
            let message = LegacyMessage::new((version == 2).then_some(timestamp), Some(&key), value);
            LegacyMessage::encode_set(&[message], compression).into()
        } else {
            let mut batch = BatchBuilder::new(options);
            batch.append(timestamp, Some(&key), value, &[]);
            batch.build()
        };
        let topic_data = TopicProduceData {
            name: TOPICS[topic].into(),
            topic_id: self.known.ids[topic],
            partition_data: vec![PartitionProduceData { index: 0, records: Some(records) }],
        };
        Ok(ProduceRequest {
            transactional_id: options.transactional.then(|| TOPICS[0].into()),
            acks: *input.choose(&[-1, -1, 1, 0])?,
            timeout_ms: 100,
            topic_data: vec![topic_data],
        })
    }

    fn setting_change(&mut self, input: &mut Unstructured<'_>) -> Result<AlterConfigsResource> {
        let (resource_type, resource_name, name) = if input.ratio(3, 4)? {
            (TOPIC_RESOURCE, *input.choose(&TOPICS)?, input.choose(&self.known.topic_settings)?.clone())
        } else if input.arbitrary()? {
            (GROUP_RESOURCE, TOPICS[0], Text::from(input.choose(GROUP_SETTINGS.as_slice())?.name))
        } else {
            self.may_have_changed_journals = true;
            // Limits of connections would lock the checks out, and a cordoned broker gets no new topic.
            let is_usable = |name: &&str| !name.contains("connection") && !name.contains("cordoned");
            let defaults = TopicSettings::descriptions().iter().filter_map(|topic| topic.broker_settings.first());
            let names = BROKER_SETTINGS.iter().map(|setting| setting.name).chain(defaults.map(|default| default.name));
            let names = names.filter(is_usable);
            let dynamic: Vec<&str> = names.filter(|name| dynamic_broker_setting(name).is_some()).collect();
            (BROKER_RESOURCE, *input.choose(&["", "0"])?, Text::from(*input.choose(&dynamic)?))
        };
        let config_operation = *input.choose(&[0, 0, 0, 1, 2, 3])?;
        let configs = vec![AlterableConfig { name, config_operation, value: setting_value(input)? }];
        Ok(AlterConfigsResource { resource_type, resource_name: resource_name.into(), configs })
    }

    /// Keeps the ids and the sequences that later requests need.
    pub(super) fn learn(&mut self, response: &AnyResponse) {
        let mut producer = self.producer;
        match response {
            AnyResponse::JoinGroup(joined) if !joined.member_id.is_empty() => {
                self.member = (joined.member_id.clone(), joined.generation_id);
            }
            AnyResponse::ConsumerGroupHeartbeat(heartbeat) if heartbeat.error_code == 0 => {
                self.member = (heartbeat.member_id.clone().unwrap_or_default(), heartbeat.member_epoch);
                let (epoch, assigned) = self.consumers.entry(self.member.0.clone()).or_default();
                *epoch = heartbeat.member_epoch.max(0);
                if let Some(assignment) = &heartbeat.assignment {
                    assigned.clone_from(&assignment.topic_partitions);
                }
            }
            AnyResponse::StreamsGroupHeartbeat(heartbeat) if heartbeat.error_code == 0 => {
                self.member = (heartbeat.member_id.clone(), heartbeat.member_epoch);
                self.streams.learn(heartbeat);
            }
            AnyResponse::InitProducerId(init) if init.error_code == 0 => {
                producer = (init.producer_id, init.producer_epoch);
            }
            AnyResponse::EndTxn(ended) if ended.producer_id >= 0 => {
                producer = (ended.producer_id, ended.producer_epoch);
            }
            AnyResponse::Produce(produced) => {
                if let Some(topic) = self.sequenced_topic {
                    self.sequences[topic] += i32::from(produced.responses[0].partition_responses[0].error_code == 0);
                }
            }
            _ => {}
        }
        if producer != self.producer {
            (self.producer, self.sequences) = (producer, [0; 2]);
        }
    }
}

/// A subscription or an assignment of a classic member. The coordinator reads them in a migration.
fn embedded(input: &mut Unstructured<'_>, message: &impl Message) -> Result<Bytes> {
    sometimes_edited(input, consumer_protocol::encode(message).expect("the names are short").to_vec())
}

fn sometimes_edited(input: &mut Unstructured<'_>, mut bytes: Vec<u8>) -> Result<Bytes> {
    if input.ratio(1, 4)? {
        edit(input, &mut bytes)?;
    }
    Ok(bytes.into())
}

fn setting_value(input: &mut Unstructured<'_>) -> Result<Option<Text>> {
    Ok(Some((*input.choose(&SETTING_VALUES)?).into()))
}

/// A change of a log level, for about half of all values of `choice`. Consumes no input, so that the corpus keeps its meaning.
fn log_level_change(choice: usize) -> Option<AlterConfigsResource> {
    const LOGGERS: [&str; 4] = ["root", "kafka", "odradek_log", ""];
    const LEVELS: [&str; 5] = ["WARN", "DEFAULT", "ERROR for 1ms", "FATAL for 99999999999d", "INFO for é"];
    let (name, level) = (LOGGERS[choice % LOGGERS.len()], *LEVELS.get(choice % 11)?);
    let configs = vec![AlterableConfig { name: name.into(), config_operation: 0, value: Some(level.into()) }];
    Some(AlterConfigsResource { resource_type: LOGGER_RESOURCE, resource_name: "0".into(), configs })
}
