// SPDX-License-Identifier: Apache-2.0
//! StreamsGroupHeartbeat (key 88): a thread of Kafka Streams joins its group, stays or leaves (KIP-1071).

use odradek_wire_derive::Wire;

use super::protocol_enum::protocol_enum;
use crate::text::Text;

/// State of the member. Null fields have not changed since the previous request.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-1", flexible = "0+")]
pub struct StreamsGroupHeartbeatRequest {
    pub group_id: Text,
    pub member_id: Text,
    /// 0 to join, -1 to leave, -2 if a static member will return.
    pub member_epoch: i32,
    /// From the last response.
    pub endpoint_information_epoch: i32,
    /// Id of a static member, or null.
    #[wire(nullable = "0+", default = None)]
    pub instance_id: Option<Text>,
    #[wire(nullable = "0+", default = None)]
    pub rack_id: Option<Text>,
    /// Time in milliseconds in which the member revokes tasks; -1 if it has not changed.
    #[wire(default = -1)]
    pub rebalance_timeout_ms: i32,
    /// Only in a join.
    #[wire(nullable = "0+", default = None)]
    pub topology: Option<StreamsTopology>,
    /// The three lists of tasks are all null, or none is.
    #[wire(nullable = "0+", default = None)]
    pub active_tasks: Option<Vec<TaskIds>>,
    #[wire(nullable = "0+", default = None)]
    pub standby_tasks: Option<Vec<TaskIds>>,
    #[wire(nullable = "0+", default = None)]
    pub warmup_tasks: Option<Vec<TaskIds>>,
    /// The same for all threads of a process.
    #[wire(nullable = "0+", default = None)]
    pub process_id: Option<Text>,
    #[wire(nullable = "0+", default = None)]
    pub user_endpoint: Option<StreamsEndpoint>,
    #[wire(nullable = "0+", default = None)]
    pub client_tags: Option<Vec<KeyValue>>,
    /// Positions of the local state in the changelogs.
    #[wire(nullable = "0+", default = None)]
    pub task_offsets: Option<Vec<TaskOffset>>,
    #[wire(nullable = "0+", default = None)]
    pub task_end_offsets: Option<Vec<TaskOffset>>,
    /// Whether all members of the group have to stop.
    pub shutdown_application: bool,
}

/// The topics of an application.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(kafka_name = "Topology")]
pub struct StreamsTopology {
    pub epoch: i32,
    pub subtopologies: Vec<StreamsSubtopology>,
}

/// A part of a topology, with one task for each partition of its inputs.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(kafka_name = "Subtopology")]
pub struct StreamsSubtopology {
    pub subtopology_id: Text,
    pub source_topics: Vec<Text>,
    pub source_topic_regex: Vec<Text>,
    pub state_changelog_topics: Vec<StreamsTopicInfo>,
    pub repartition_sink_topics: Vec<Text>,
    pub repartition_source_topics: Vec<StreamsTopicInfo>,
    pub copartition_groups: Vec<StreamsCopartitionGroup>,
}

/// Inputs that need equal numbers of partitions, as indexes into the lists of the subtopology.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(kafka_name = "CopartitionGroup")]
pub struct StreamsCopartitionGroup {
    pub source_topics: Vec<i16>,
    pub source_topic_regex: Vec<i16>,
    pub repartition_source_topics: Vec<i16>,
}

/// A topic that the broker creates for the application.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(kafka_name = "TopicInfo")]
pub struct StreamsTopicInfo {
    pub name: Text,
    /// 0 if the broker derives the number.
    pub partitions: i32,
    /// 0 for the broker's default.
    pub replication_factor: i16,
    pub topic_configs: Vec<KeyValue>,
}

/// A setting of a topic, or a tag of a client.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct KeyValue {
    pub key: Text,
    pub value: Text,
}

/// Where a process answers interactive queries (`application.server`).
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(kafka_name = "Endpoint")]
pub struct StreamsEndpoint {
    pub host: Text,
    pub port: u16,
}

/// Tasks of one subtopology.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct TaskIds {
    pub subtopology_id: Text,
    pub partitions: Vec<i32>,
}

/// The sum of a task's offsets in its changelogs.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct TaskOffset {
    pub subtopology_id: Text,
    pub partition: i32,
    pub offset: i64,
}

/// Epoch and tasks of the member. Null lists have not changed since the previous response.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-1", flexible = "0+")]
pub struct StreamsGroupHeartbeatResponse {
    /// Time in milliseconds for which the client is throttled.
    pub throttle_time_ms: i32,
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
    #[wire(nullable = "0+", default = None)]
    pub error_message: Option<Text>,
    pub member_id: Text,
    pub member_epoch: i32,
    pub heartbeat_interval_ms: i32,
    #[wire(versions = "0")]
    pub acceptable_recovery_lag_legacy: i32,
    pub task_offset_interval_ms: i32,
    /// Lag in records up to which the state of a task counts as caught up.
    #[wire(versions = "1+", default = -1, ignorable)]
    pub acceptable_recovery_lag: i64,
    #[wire(nullable = "0+")]
    pub status: Option<Vec<StreamsStatus>>,
    #[wire(nullable = "0+", default = None)]
    pub active_tasks: Option<Vec<TaskIds>>,
    #[wire(nullable = "0+", default = None)]
    pub standby_tasks: Option<Vec<TaskIds>>,
    #[wire(nullable = "0+", default = None)]
    pub warmup_tasks: Option<Vec<TaskIds>>,
    /// KIP-1331. Odradek never sets it.
    #[wire(versions = "1+")]
    pub topology_description_required: bool,
    pub endpoint_information_epoch: i32,
    /// One entry for each member with an endpoint.
    #[wire(nullable = "0+", default = None)]
    pub partitions_by_user_endpoint: Option<Vec<EndpointToPartitions>>,
}

/// A condition of the group or the member.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(kafka_name = "Status")]
pub struct StreamsStatus {
    /// [`StreamsStatusCode`].
    pub status_code: i8,
    pub status_detail: Text,
}

/// The partitions that the tasks of one member read.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct EndpointToPartitions {
    pub user_endpoint: StreamsEndpoint,
    pub active_partitions: Vec<StreamsTopicPartitions>,
    pub standby_partitions: Vec<StreamsTopicPartitions>,
}

/// Partitions of one topic.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(kafka_name = "TopicPartition")]
pub struct StreamsTopicPartitions {
    pub topic: Text,
    pub partitions: Vec<i32>,
}

protocol_enum! {
    StreamsStatusCode {
        StaleTopology = 0,
        MissingSourceTopics = 1,
        IncorrectlyPartitionedTopics = 2,
        MissingInternalTopics = 3,
        ShutdownApplication = 4,
        AssignmentDelayed = 5,
        /// From version 1 on (KAFKA-20744).
        MissingClientTags = 6,
    }
}
