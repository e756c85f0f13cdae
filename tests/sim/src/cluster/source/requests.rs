// SPDX-License-Identifier: Apache-2.0
//! Answers a mirror's requests for metadata, settings and offsets, with the errors that Apache Kafka gives.

use bytes::Bytes;
use odradek_model::{LeaderEpoch, Offset, TopicIdPartition};
use odradek_wire::messages::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResourceResult, DescribeConfigsResponse,
    DescribeConfigsResult, DescribeShareGroupOffsetsRequest, EARLIEST_TIMESTAMP, EpochEndOffset, FetchRequest,
    LATEST_TIMESTAMP, ListGroupsRequest, ListOffsetsPartition, ListOffsetsPartitionResponse, ListOffsetsRequest,
    ListOffsetsResponse, ListOffsetsTopicResponse, MetadataRequest, MetadataResponse, MetadataResponseBroker,
    MetadataResponsePartition, MetadataResponseTopic, OffsetFetchRequest, OffsetForLeaderEpochRequest,
    OffsetForLeaderEpochResponse, OffsetForLeaderTopicResult,
};
use odradek_wire::{ApiKey, Decoder, ErrorCode, Message, RequestHeader};

use super::fetches::{Reply, encode};
use super::view::View;
use super::{Source, SourceLog};
use crate::Happening;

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
            ApiKey::OffsetForLeaderEpoch => (4, OffsetForLeaderEpochRequest::MAX_VERSION),
            ApiKey::DescribeShareGroupOffsets if self.profile.has_share_group => {
                (0, DescribeShareGroupOffsetsRequest::MAX_VERSION)
            }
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
        self.tally.add(Happening::CutOffBrokerAsked, self.is_cut_off(broker).into());
        let view = self.view(broker);
        match header.key {
            ApiKey::Fetch => self.begin_fetch(broker, &body(decoder, &header), header),
            ApiKey::Metadata => encode(&header, &view.metadata(&body(decoder, &header))),
            ApiKey::ListOffsets => {
                let response = view.list_offsets(&body(decoder, &header));
                let mut partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
                let lags = partitions.any(|partition| partition.error_code == ErrorCode::OffsetNotAvailable.code());
                self.tally.add(Happening::SourceEndNotAvailable, lags.into());
                encode(&header, &response)
            }
            ApiKey::OffsetForLeaderEpoch => encode(&header, &view.find_epoch_ends(&body(decoder, &header))),
            ApiKey::DescribeConfigs => {
                let request: DescribeConfigsRequest = body(decoder, &header);
                let results = request.resources.iter().map(|resource| view.describe_settings(resource)).collect();
                encode(&header, &DescribeConfigsResponse { throttle_time_ms: 0, results })
            }
            ApiKey::ListGroups => encode(&header, &view.list_groups()),
            ApiKey::DescribeShareGroupOffsets => encode(&header, &view.describe_starts(&body(decoder, &header))),
            _ => {
                let response = view.fetch_offsets(&body(decoder, &header));
                let topics = response.groups.iter().flat_map(|group| &group.topics);
                let mut partitions = topics.flat_map(|topic| &topic.partitions);
                let is_unstable = partitions.any(|one| one.error_code == ErrorCode::UnstableOffsetCommit.code());
                self.tally.add(Happening::SourceOffsetUnstable, is_unstable.into());
                encode(&header, &response)
            }
        }
    }

    /// By how much a Metadata response is late. The fetches go on meanwhile, so the mirror acts on outdated leaders or partitions.
    pub(super) fn slow_ms(&mut self, request: Bytes) -> Option<u64> {
        let mut decoder = Decoder::new(request);
        let header = RequestHeader::decode(&mut decoder).ok().filter(|header| header.key == ApiKey::Metadata)?;
        let topics = MetadataRequest::decode(&mut decoder, header.version).ok()?.topics;
        let chance = if topics.is_some() { self.profile.slow_lookups } else { self.profile.slow_listings };
        (self.now < self.faults_end && self.random.per_mille(chance)).then(|| self.random.between(500, 4_000))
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
}

impl View<'_> {
    fn metadata(&self, request: &MetadataRequest) -> MetadataResponse {
        let topics = if let Some(named) = &request.topics {
            assert!(!request.allow_auto_topic_creation, "a mirror must not create topics at its source");
            named.iter().map(|topic| self.describe_topic(topic.name.as_deref().expect("a topic's name"))).collect()
        } else {
            self.topics.keys().map(|name| self.describe_topic(name)).filter(|topic| topic.error_code == 0).collect()
        };
        let broker =
            |id| MetadataResponseBroker { node_id: id as i32, host: host_of(id).into(), port: PORT, rack: None };
        let brokers = self.listed_brokers().map(broker).collect();
        MetadataResponse { brokers, cluster_id: Some("source".into()), topics, ..MetadataResponse::default() }
    }

    fn describe_topic(&self, name: &str) -> MetadataResponseTopic {
        let described = MetadataResponseTopic { name: Some(name.into()), ..MetadataResponseTopic::default() };
        let partition = |key: TopicIdPartition| MetadataResponsePartition {
            partition_index: key.partition,
            leader_id: self.logs[&key].leader as i32,
            leader_epoch: if self.source.profile.hides_leader_epochs { -1 } else { self.logs[&key].leader_epoch() },
            replica_nodes: (0..self.source.brokers.len() as i32).collect(),
            isr_nodes: self.listed_brokers().map(|id| id as i32).collect(),
            ..MetadataResponsePartition::default()
        };
        match self.find_topic(name) {
            Ok(topic) => {
                // Kafka lists the partitions in no particular order.
                let keys = (0..topic.partitions).map(|partition| TopicIdPartition { topic: topic.id, partition });
                let partitions = keys.rev().map(partition).collect();
                MetadataResponseTopic { topic_id: topic.id.0, partitions, ..described }
            }
            Err(error) => MetadataResponseTopic { error_code: error.code(), ..described },
        }
    }

    fn describe_settings(&self, resource: &DescribeConfigsResource) -> DescribeConfigsResult {
        let name = &resource.resource_name;
        let is_compacted = self.find_topic(name).is_ok_and(|topic| self.compacted.contains(&topic.id));
        let settings = self.source.settings(is_compacted);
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

    fn find_named_log(&self, name: &str, partition: i32, epoch: LeaderEpoch) -> Result<&SourceLog, ErrorCode> {
        self.find_log(TopicIdPartition { topic: self.find_topic(name)?.id, partition }, epoch)
    }

    /// The offset, and its leader epoch.
    fn find_offset(&self, name: &str, partition: &ListOffsetsPartition) -> Result<(Offset, LeaderEpoch), ErrorCode> {
        let log = self.find_named_log(name, partition.partition_index, partition.current_leader_epoch)?;
        match partition.timestamp {
            EARLIEST_TIMESTAMP => Ok((log.start, log.first_epoch())),
            LATEST_TIMESTAMP => log
                .latest_offset(self.source.now)
                .map(|end| (end, log.leader_epoch()))
                .ok_or(ErrorCode::OffsetNotAvailable),
            other => unreachable!("a mirror does not search for the time {other}"),
        }
    }

    fn list_offsets(&self, request: &ListOffsetsRequest) -> ListOffsetsResponse {
        assert_eq!(request.isolation_level, 0, "a mirror reads uncommitted records");
        let topics = request.topics.iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|partition| {
                let found = self.find_offset(&topic.name, partition);
                let (offset, leader_epoch) = found.unwrap_or((-1, -1));
                ListOffsetsPartitionResponse {
                    partition_index: partition.partition_index,
                    error_code: found.map_or_else(ErrorCode::code, |_| 0),
                    timestamp: -1,
                    offset,
                    leader_epoch,
                }
            });
            ListOffsetsTopicResponse { name: topic.name.clone(), partitions: partitions.collect() }
        });
        ListOffsetsResponse { throttle_time_ms: 0, topics: topics.collect() }
    }

    fn find_epoch_ends(&self, request: &OffsetForLeaderEpochRequest) -> OffsetForLeaderEpochResponse {
        let topics = request.topics.iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|asked| {
                let log = self.find_named_log(&topic.topic, asked.partition, asked.current_leader_epoch);
                let found = log.ok().and_then(|log| log.end_of_epoch(asked.leader_epoch));
                let (leader_epoch, end_offset) = found.unwrap_or((-1, -1));
                let error_code = log.map_or_else(ErrorCode::code, |_| 0);
                EpochEndOffset { error_code, partition: asked.partition, leader_epoch, end_offset }
            });
            OffsetForLeaderTopicResult { topic: topic.topic.clone(), partitions: partitions.collect() }
        });
        OffsetForLeaderEpochResponse { throttle_time_ms: 0, topics: topics.collect() }
    }
}
