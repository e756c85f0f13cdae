// SPDX-License-Identifier: Apache-2.0
//! Answers a mirror's requests for metadata, settings, offsets and groups, with the errors that Apache Kafka gives.

use bytes::Bytes;
use odradek_model::{LeaderEpoch, TopicIdPartition};
use odradek_wire::messages::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResourceResult, DescribeConfigsResponse,
    DescribeConfigsResult, EARLIEST_TIMESTAMP, FetchRequest, LATEST_TIMESTAMP, ListGroupsRequest, ListGroupsResponse,
    ListOffsetsPartition, ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse,
    ListOffsetsTopicResponse, ListedGroup, MetadataRequest, MetadataResponse, MetadataResponseBroker,
    MetadataResponsePartition, MetadataResponseTopic, OffsetFetchRequest, OffsetFetchResponse,
    OffsetFetchResponseGroup, OffsetFetchResponsePartitions, OffsetFetchResponseTopics,
};
use odradek_wire::{ApiKey, Decoder, ErrorCode, Message, RequestHeader};

use super::fetches::{Reply, encode};
use super::{BROKERS, Source, SourceLog, SourceTopic};
use crate::Happening;
use crate::cluster::profile::MirrorProfile;

pub(super) const PORT: i32 = 9092;

pub(super) fn host_of(broker: usize) -> String {
    format!("source-{broker}")
}

impl Source {
    /// The old versions are those of Kafka 3.1.
    pub(super) fn version_of(&self, key: ApiKey) -> Option<i16> {
        let (old, new) = match key {
            ApiKey::Fetch => (13, FetchRequest::MAX_VERSION),
            ApiKey::Metadata => (12, MetadataRequest::MAX_VERSION),
            ApiKey::ListOffsets => (7, ListOffsetsRequest::MAX_VERSION),
            ApiKey::DescribeConfigs => (4, DescribeConfigsRequest::MAX_VERSION),
            ApiKey::ListGroups => (4, ListGroupsRequest::MAX_VERSION),
            ApiKey::OffsetFetch => (8, OffsetFetchRequest::MAX_VERSION),
            _ => return None,
        };
        Some(if self.profile.has_old_versions { old } else { new })
    }

    pub(super) fn answer(&mut self, broker: usize, request: Bytes) -> Reply {
        fn body<M: Message>(mut decoder: Decoder, header: &RequestHeader) -> M {
            M::decode(&mut decoder, header.version).expect("a valid request")
        }
        let mut decoder = Decoder::new(request);
        let header = RequestHeader::decode(&mut decoder).expect("a valid header");
        assert!(Some(header.version) <= self.version_of(header.key), "the source does not support {header:?}");
        match header.key {
            ApiKey::Fetch => self.begin_fetch(broker, &body(decoder, &header), header),
            ApiKey::Metadata => encode(&header, &self.metadata(&body(decoder, &header))),
            ApiKey::ListOffsets => encode(&header, &self.list_offsets(broker, &body(decoder, &header))),
            ApiKey::DescribeConfigs => {
                let request: DescribeConfigsRequest = body(decoder, &header);
                let results = request.resources.iter().map(|resource| self.describe_settings(resource)).collect();
                encode(&header, &DescribeConfigsResponse { throttle_time_ms: 0, results })
            }
            ApiKey::ListGroups => encode(&header, &self.list_groups(broker)),
            _ => encode(&header, &self.fetch_offsets(broker, &body(decoder, &header))),
        }
    }

    pub(super) fn is_hostile(&mut self) -> bool {
        let is_hostile = self.now < self.faults_end && self.random.per_mille(self.profile.hostile_responses);
        self.tally.add(Happening::SourceResponseHostile, is_hostile.into());
        is_hostile
    }

    /// Sometimes replaces a response by a frame that cannot be decoded, or that belongs to another request.
    pub(super) fn garble(&mut self, frame: Bytes) -> Bytes {
        if !self.is_hostile() {
            return frame;
        }
        self.trace(|| "sends an invalid frame".to_owned());
        let mut bytes = frame.to_vec();
        match self.random.between(0, 2) {
            0 => bytes.truncate(self.random.between(0, frame.len() as u64 - 1) as usize),
            1 => bytes[0] ^= 0x40,
            _ => bytes[4..].fill(0xff),
        }
        bytes.into()
    }

    fn find_topic(&self, name: &str) -> Result<&SourceTopic, ErrorCode> {
        let topic = self.topics.get(name).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        if self.now < topic.hidden_until { Err(ErrorCode::TopicAuthorizationFailed) } else { Ok(topic) }
    }

    /// The log that a request for a leader refers to.
    pub(super) fn find_log(
        &self,
        broker: usize,
        key: TopicIdPartition,
        epoch: LeaderEpoch,
    ) -> Result<&SourceLog, ErrorCode> {
        let (name, _) = self.topics.iter().find(|(_, topic)| topic.id == key.topic).ok_or(ErrorCode::UnknownTopicId)?;
        self.find_topic(name)?;
        let log = self.logs.get(&key).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        if epoch > log.leader_epoch() {
            Err(ErrorCode::UnknownLeaderEpoch)
        } else if (0..log.leader_epoch()).contains(&epoch) {
            Err(ErrorCode::FencedLeaderEpoch)
        } else if log.leader == broker {
            Ok(log)
        } else {
            Err(ErrorCode::NotLeaderOrFollower)
        }
    }

    fn metadata(&self, request: &MetadataRequest) -> MetadataResponse {
        let topics = if let Some(named) = &request.topics {
            assert!(!request.allow_auto_topic_creation, "a mirror must not create topics at its source");
            named.iter().map(|topic| self.describe_topic(topic.name.as_deref().expect("a topic's name"))).collect()
        } else {
            self.topics.keys().map(|name| self.describe_topic(name)).filter(|topic| topic.error_code == 0).collect()
        };
        let broker =
            |id| MetadataResponseBroker { node_id: id as i32, host: host_of(id).into(), port: PORT, rack: None };
        let brokers = (0..BROKERS).map(broker).collect();
        MetadataResponse { brokers, cluster_id: Some("source".into()), topics, ..MetadataResponse::default() }
    }

    fn describe_topic(&self, name: &str) -> MetadataResponseTopic {
        let described = MetadataResponseTopic { name: Some(name.into()), ..MetadataResponseTopic::default() };
        let partition = |key: TopicIdPartition| MetadataResponsePartition {
            partition_index: key.partition,
            leader_id: self.logs[&key].leader as i32,
            leader_epoch: if self.profile.hides_leader_epochs { -1 } else { self.logs[&key].leader_epoch() },
            replica_nodes: (0..BROKERS as i32).collect(),
            isr_nodes: (0..BROKERS as i32).collect(),
            ..MetadataResponsePartition::default()
        };
        match self.find_topic(name) {
            Ok(topic) => {
                // Kafka lists the partitions in no particular order.
                let partitions = self.keys_of(name).into_iter().rev().map(partition).collect();
                MetadataResponseTopic { topic_id: topic.id.0, partitions, ..described }
            }
            Err(error) => MetadataResponseTopic { error_code: error.code(), ..described },
        }
    }

    fn describe_settings(&self, resource: &DescribeConfigsResource) -> DescribeConfigsResult {
        let (name, retention_ms) = (&resource.resource_name, self.tombstone_retention_ms.to_string());
        let settings = [
            ("cleanup.policy", if *name == MirrorProfile::TABLE { "compact" } else { "delete" }),
            ("delete.retention.ms", &retention_ms),
            ("retention.bytes", "-1"),
            ("retention.ms", "-1"),
        ];
        let error_code = self.find_topic(name).map_or_else(ErrorCode::code, |_| 0);
        let configs =
            settings.into_iter().filter(|_| error_code == 0).map(|(name, value)| DescribeConfigsResourceResult {
                name: name.into(),
                value: Some(value.into()),
                ..DescribeConfigsResourceResult::default()
            });
        DescribeConfigsResult {
            error_code,
            resource_type: resource.resource_type,
            resource_name: name.clone(),
            configs: configs.collect(),
            ..DescribeConfigsResult::default()
        }
    }

    fn list_offsets(&self, broker: usize, request: &ListOffsetsRequest) -> ListOffsetsResponse {
        let find = |name: &str, partition: &ListOffsetsPartition| {
            let key = TopicIdPartition { topic: self.find_topic(name)?.id, partition: partition.partition_index };
            let log = self.find_log(broker, key, partition.current_leader_epoch)?;
            match partition.timestamp {
                EARLIEST_TIMESTAMP => Ok(log.start),
                LATEST_TIMESTAMP if log.visible_end(self.now) < log.high_watermark => {
                    Err(ErrorCode::OffsetNotAvailable)
                }
                LATEST_TIMESTAMP => Ok(log.high_watermark),
                other => unreachable!("a mirror does not search for the time {other}"),
            }
        };
        let topics = request.topics.iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|partition| {
                let found = find(&topic.name, partition);
                ListOffsetsPartitionResponse {
                    partition_index: partition.partition_index,
                    error_code: found.map_or_else(ErrorCode::code, |_| 0),
                    offset: found.unwrap_or(-1),
                    ..ListOffsetsPartitionResponse::default()
                }
            });
            ListOffsetsTopicResponse { name: topic.name.clone(), partitions: partitions.collect() }
        });
        ListOffsetsResponse { throttle_time_ms: 0, topics: topics.collect() }
    }

    fn check_coordinator(&self, broker: usize) -> Result<(), ErrorCode> {
        match self.coordinator {
            (coordinator, _) if coordinator != broker => Err(ErrorCode::NotCoordinator),
            (_, loading_until) if self.now < loading_until => Err(ErrorCode::CoordinatorLoadInProgress),
            _ => Ok(()),
        }
    }

    fn list_groups(&self, broker: usize) -> ListGroupsResponse {
        let group = ListedGroup {
            group_id: MirrorProfile::GROUP.into(),
            protocol_type: "consumer".into(),
            group_state: "Stable".into(),
            group_type: "classic".into(),
        };
        match self.check_coordinator(broker) {
            Ok(()) => ListGroupsResponse { groups: vec![group], ..ListGroupsResponse::default() },
            Err(ErrorCode::NotCoordinator) => ListGroupsResponse::default(),
            Err(error) => ListGroupsResponse { error_code: error.code(), ..ListGroupsResponse::default() },
        }
    }

    /// A request for all topics leaves out those without a permission, and the partitions without a committed offset even if a
    /// transaction has one for them (`OffsetMetadataManager.fetchAllOffsets`).
    fn fetch_offsets(&mut self, broker: usize, request: &OffsetFetchRequest) -> OffsetFetchResponse {
        let unstable = self.producers.pending_partition().filter(|_| request.require_stable);
        self.tally.add(Happening::SourceOffsetUnstable, unstable.is_some().into());
        let partitions = self.offsets.iter().map(|(&partition_index, &offset)| {
            let is_unstable = unstable == Some(partition_index);
            OffsetFetchResponsePartitions {
                partition_index,
                committed_offset: if is_unstable { -1 } else { offset },
                committed_leader_epoch: if is_unstable { -1 } else { 40 },
                metadata: Some("".into()),
                error_code: if is_unstable { ErrorCode::UnstableOffsetCommit.code() } else { 0 },
            }
        });
        let input = self.find_topic(MirrorProfile::INPUT).ok().map(|topic| OffsetFetchResponseTopics {
            name: MirrorProfile::INPUT.into(),
            topic_id: topic.id.0,
            partitions: partitions.collect(),
        });
        let error_code = self.check_coordinator(broker).map_or_else(ErrorCode::code, |()| 0);
        let groups = request.groups.iter().map(|group| OffsetFetchResponseGroup {
            group_id: group.group_id.clone(),
            topics: input
                .iter()
                .filter(|_| error_code == 0 && group.group_id == MirrorProfile::GROUP)
                .cloned()
                .collect(),
            error_code,
        });
        OffsetFetchResponse { groups: groups.collect(), ..OffsetFetchResponse::default() }
    }
}
