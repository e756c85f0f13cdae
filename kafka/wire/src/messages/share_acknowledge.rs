// SPDX-License-Identifier: Apache-2.0
//! ShareAcknowledge (key 79): a member of a share group reports the outcome of acquired records (KIP-932).

use odradek_wire_derive::Wire;
use uuid::Uuid;

use super::endpoints::NodeEndpoint;
use super::protocol_enum::protocol_enum;
use crate::text::Text;

/// Acknowledgements within a share session.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "1-2", flexible = "0+")]
pub struct ShareAcknowledgeRequest {
    #[wire(nullable = "0+", default = None)]
    pub group_id: Option<Text>,
    #[wire(nullable = "0+")]
    pub member_id: Option<Text>,
    /// The next epoch of the session, or -1 to close it.
    pub share_session_epoch: i32,
    /// Whether [`AcknowledgeType::Renew`] occurs (KIP-1222).
    #[wire(versions = "2+")]
    pub is_renew_ack: bool,
    pub topics: Vec<AcknowledgeTopic>,
}

/// The partitions of one topic.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct AcknowledgeTopic {
    pub topic_id: Uuid,
    pub partitions: Vec<AcknowledgePartition>,
}

/// The acknowledgements for one partition.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct AcknowledgePartition {
    pub partition_index: i32,
    /// Ascending, without overlaps.
    pub acknowledgement_batches: Vec<AcknowledgementBatch>,
}

/// The outcome of consecutive offsets.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct AcknowledgementBatch {
    pub first_offset: i64,
    /// Inclusive.
    pub last_offset: i64,
    /// One [`AcknowledgeType`] for all offsets, or one for each.
    pub acknowledge_types: Vec<i8>,
}

/// The results by partition.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "1-2", flexible = "0+")]
pub struct ShareAcknowledgeResponse {
    /// Time in milliseconds for which the client is throttled.
    pub throttle_time_ms: i32,
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
    /// Error message, or null.
    #[wire(nullable = "0+", default = None)]
    pub error_message: Option<Text>,
    /// Duration of renewed locks.
    #[wire(versions = "2+", ignorable)]
    pub acquisition_lock_timeout_ms: i32,
    pub responses: Vec<ShareAcknowledgeTopicResponse>,
    /// Endpoints of the leaders in `current_leader`.
    pub node_endpoints: Vec<NodeEndpoint>,
}

/// The results of one topic.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct ShareAcknowledgeTopicResponse {
    pub topic_id: Uuid,
    pub partitions: Vec<ShareAcknowledgePartitionData>,
}

/// The result of all acknowledgements for one partition.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(kafka_name = "PartitionData")]
pub struct ShareAcknowledgePartitionData {
    pub partition_index: i32,
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
    /// Error message, or null.
    #[wire(nullable = "0+", default = None)]
    pub error_message: Option<Text>,
    pub current_leader: ShareLeaderIdAndEpoch,
}

/// The current leader, after an error that names another one. The defaults are 0, but -1 means unknown.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(kafka_name = "LeaderIdAndEpoch")]
pub struct ShareLeaderIdAndEpoch {
    pub leader_id: i32,
    pub leader_epoch: i32,
}

protocol_enum! {
    /// The outcome of a delivery.
    AcknowledgeType {
        /// The offset has no record for consumers.
        Gap = 0,
        Accept = 1,
        /// The record is to be delivered again.
        Release = 2,
        /// The record cannot be processed.
        Reject = 3,
        /// The member needs more time.
        Renew = 4,
        /// The member cannot attempt the record at present. It is delivered again after a pause, and this delivery does
        /// not count. Not in Kafka.
        Postpone = 100,
    }
}
