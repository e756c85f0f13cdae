// SPDX-License-Identifier: Apache-2.0
//! ShareGroupDescribe (key 77): state, epochs and members of share groups (KIP-932).

use odradek_wire_derive::Wire;

use super::consumer_group_describe::DescribedAssignment;
use crate::text::Text;

/// Requests groups.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "1", flexible = "0+")]
pub struct ShareGroupDescribeRequest {
    pub group_ids: Vec<Text>,
    /// Whether to include the client's authorized operations on each group.
    pub include_authorized_operations: bool,
}

/// The groups.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "1", flexible = "0+")]
pub struct ShareGroupDescribeResponse {
    /// Time in milliseconds for which the client is throttled.
    pub throttle_time_ms: i32,
    pub groups: Vec<DescribedShareGroup>,
}

/// One group.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(kafka_name = "DescribedGroup")]
pub struct DescribedShareGroup {
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
    /// Error message, or null.
    #[wire(nullable = "0+", default = None)]
    pub error_message: Option<Text>,
    pub group_id: Text,
    /// Empty after an error.
    pub group_state: Text,
    pub group_epoch: i32,
    /// The group epoch for which the target assignment was computed.
    pub assignment_epoch: i32,
    pub assignor_name: Text,
    pub members: Vec<DescribedShareMember>,
    /// Authorized operations on the group as bits; `i32::MIN` if not requested.
    #[wire(default = i32::MIN)]
    pub authorized_operations: i32,
}

/// One member.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(kafka_name = "Member")]
pub struct DescribedShareMember {
    pub member_id: Text,
    #[wire(nullable = "0+", default = None)]
    pub rack_id: Option<Text>,
    pub member_epoch: i32,
    pub client_id: Text,
    pub client_host: Text,
    pub subscribed_topic_names: Vec<Text>,
    /// Other members may have the same partitions.
    pub assignment: DescribedAssignment,
}
