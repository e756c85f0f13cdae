// SPDX-License-Identifier: Apache-2.0
//! ConsumerGroupDescribe (key 69): state, epochs and members of groups with the protocol of KIP-848.

use odradek_wire_derive::Wire;
use uuid::Uuid;

use super::protocol_enum::protocol_enum;
use crate::text::Text;

/// Requests groups.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-1", flexible = "0+")]
pub struct ConsumerGroupDescribeRequest {
    pub group_ids: Vec<Text>,
    /// Whether to include the client's authorized operations on each group.
    pub include_authorized_operations: bool,
}

/// The groups.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-1", flexible = "0+")]
pub struct ConsumerGroupDescribeResponse {
    /// Time in milliseconds for which the client is throttled.
    pub throttle_time_ms: i32,
    pub groups: Vec<DescribedConsumerGroup>,
}

/// One group.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(kafka_name = "DescribedGroup")]
pub struct DescribedConsumerGroup {
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
    /// Error message, or null. Without an error, Odradek names here the limit that prevents a new target assignment.
    #[wire(nullable = "0+", default = None)]
    pub error_message: Option<Text>,
    pub group_id: Text,
    /// Empty after an error.
    pub group_state: Text,
    pub group_epoch: i32,
    /// The group epoch for which the target assignment was computed.
    pub assignment_epoch: i32,
    pub assignor_name: Text,
    pub members: Vec<DescribedConsumerMember>,
    /// Authorized operations on the group as bits; `i32::MIN` if not requested.
    #[wire(default = i32::MIN)]
    pub authorized_operations: i32,
}

/// One member.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(kafka_name = "Member")]
pub struct DescribedConsumerMember {
    pub member_id: Text,
    /// Id of a static member, or null.
    #[wire(nullable = "0+", default = None)]
    pub instance_id: Option<Text>,
    #[wire(nullable = "0+", default = None)]
    pub rack_id: Option<Text>,
    pub member_epoch: i32,
    pub client_id: Text,
    pub client_host: Text,
    pub subscribed_topic_names: Vec<Text>,
    #[wire(nullable = "0+", default = None)]
    pub subscribed_topic_regex: Option<Text>,
    /// The partitions that the member owns, including those that it must revoke.
    pub assignment: DescribedAssignment,
    pub target_assignment: DescribedAssignment,
    /// [`MemberType`], or -1.
    #[wire(versions = "1+", default = -1, ignorable)]
    pub member_type: i8,
}

/// Partitions by topic.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(kafka_name = "Assignment")]
pub struct DescribedAssignment {
    pub topic_partitions: Vec<DescribedPartitions>,
}

/// Partitions of one topic.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(kafka_name = "TopicPartitions")]
pub struct DescribedPartitions {
    pub topic_id: Uuid,
    pub topic_name: Text,
    pub partitions: Vec<i32>,
}

protocol_enum! {
    /// The protocol that a member of a consumer group uses (KIP-1099).
    MemberType {
        Classic = 0,
        Consumer = 1,
    }
}
