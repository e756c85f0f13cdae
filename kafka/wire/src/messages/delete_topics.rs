// SPDX-License-Identifier: Apache-2.0
//! DeleteTopics (key 20): deletes topics by name, since v6 also by id.

use odradek_wire_derive::Wire;
use uuid::Uuid;

use crate::text::Text;

/// Topics to delete: `topic_names` up to v5, `topics` since v6.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "1-6", flexible = "4+")]
pub struct DeleteTopicsRequest {
    /// Topics by name or id, since v6.
    #[wire(versions = "6+")]
    pub topics: Vec<DeleteTopicState>,
    /// Topic names, up to v5.
    #[wire(versions = "0-5", ignorable)]
    pub topic_names: Vec<Text>,
    /// Request timeout in milliseconds.
    pub timeout_ms: i32,
}

/// A topic, either by name or by id.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DeleteTopicState {
    /// Name of the topic, or null.
    #[wire(versions = "6+", nullable = "0+", default = None)]
    pub name: Option<Text>,
    /// Topic id, or zero.
    #[wire(versions = "6+")]
    pub topic_id: Uuid,
}

/// Results by topic.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "1-6", flexible = "4+")]
pub struct DeleteTopicsResponse {
    /// Time in milliseconds for which the client is throttled.
    pub throttle_time_ms: i32,
    /// Results by topic.
    pub responses: Vec<DeletableTopicResult>,
}

/// Result for one topic.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DeletableTopicResult {
    /// Topic name; null if the topic id is unknown or the client is not authorized.
    #[wire(nullable = "6+")]
    pub name: Option<Text>,
    /// Topic id, or zero.
    #[wire(versions = "6+", ignorable)]
    pub topic_id: Uuid,
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
    /// Error message, or null.
    #[wire(versions = "5+", nullable = "0+", default = None, ignorable)]
    pub error_message: Option<Text>,
}
