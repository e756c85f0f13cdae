// SPDX-License-Identifier: Apache-2.0
//! DeleteShareGroupOffsets (key 92): deletes the state of topics in a share group without members (KIP-932).

use odradek_wire_derive::Wire;
use uuid::Uuid;

use crate::text::Text;

/// The topics.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0", flexible = "0+")]
pub struct DeleteShareGroupOffsetsRequest {
    pub group_id: Text,
    pub topics: Vec<DeleteShareGroupOffsetsRequestTopic>,
}

/// One topic, with all its partitions.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DeleteShareGroupOffsetsRequestTopic {
    pub topic_name: Text,
}

/// The results by topic.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0", flexible = "0+")]
pub struct DeleteShareGroupOffsetsResponse {
    /// Time in milliseconds for which the client is throttled.
    pub throttle_time_ms: i32,
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
    /// Error message, or null.
    #[wire(nullable = "0+", default = None)]
    pub error_message: Option<Text>,
    pub responses: Vec<DeleteShareGroupOffsetsResponseTopic>,
}

/// The result of one topic.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DeleteShareGroupOffsetsResponseTopic {
    pub topic_name: Text,
    pub topic_id: Uuid,
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
    /// Error message, or null.
    #[wire(nullable = "0+", default = None)]
    pub error_message: Option<Text>,
}
