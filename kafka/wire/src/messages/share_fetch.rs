// SPDX-License-Identifier: Apache-2.0
//! ShareFetch (key 78): a member of a share group acknowledges records and acquires others (KIP-932).

use odradek_wire_derive::Wire;
use uuid::Uuid;

use super::endpoints::NodeEndpoint;
use super::protocol_enum::protocol_enum;
use super::share_acknowledge::{AcknowledgementBatch, ShareLeaderIdAndEpoch};
use crate::records::Records;
use crate::text::Text;

/// Changes a share session, and fetches from all its partitions.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "1-2", flexible = "0+")]
pub struct ShareFetchRequest {
    #[wire(nullable = "0+", default = None)]
    pub group_id: Option<Text>,
    #[wire(nullable = "0+")]
    pub member_id: Option<Text>,
    /// 0 opens the session, -1 closes it; otherwise its next epoch.
    pub share_session_epoch: i32,
    /// Longest wait for `min_bytes`.
    pub max_wait_ms: i32,
    pub min_bytes: i32,
    /// The first batch may be larger.
    #[wire(default = i32::MAX)]
    pub max_bytes: i32,
    /// Strict only with [`ShareAcquireMode::RecordLimit`].
    pub max_records: i32,
    /// Preferred number of records in an acquired range.
    pub batch_size: i32,
    /// [`ShareAcquireMode`].
    #[wire(versions = "2+", ignorable)]
    pub share_acquire_mode: i8,
    /// Whether locks are renewed. Then no records are fetched (KIP-1222).
    #[wire(versions = "2+")]
    pub is_renew_ack: bool,
    /// Partitions to add to the session, and those with acknowledgements.
    pub topics: Vec<ShareFetchTopic>,
    /// Partitions to remove from the session.
    pub forgotten_topics_data: Vec<ShareForgottenTopic>,
}

/// The partitions of one topic.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(kafka_name = "FetchTopic")]
pub struct ShareFetchTopic {
    pub topic_id: Uuid,
    pub partitions: Vec<ShareFetchPartition>,
}

/// One partition.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(kafka_name = "FetchPartition")]
pub struct ShareFetchPartition {
    pub partition_index: i32,
    /// Only in the early access version of Kafka 4.0.
    #[wire(versions = "0")]
    pub partition_max_bytes: i32,
    /// Ascending, without overlaps.
    pub acknowledgement_batches: Vec<AcknowledgementBatch>,
}

/// Partitions of one topic that leave the session.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(kafka_name = "ForgottenTopic")]
pub struct ShareForgottenTopic {
    pub topic_id: Uuid,
    pub partitions: Vec<i32>,
}

/// Acquired records, and the results of the acknowledgements.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "1-2", flexible = "0+")]
pub struct ShareFetchResponse {
    /// Time in milliseconds for which the client is throttled.
    pub throttle_time_ms: i32,
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
    /// Error message, or null.
    #[wire(nullable = "0+", default = None)]
    pub error_message: Option<Text>,
    /// Duration of the locks on the acquired records.
    pub acquisition_lock_timeout_ms: i32,
    pub responses: Vec<ShareFetchableTopicResponse>,
    /// Endpoints of the leaders in `current_leader`.
    pub node_endpoints: Vec<NodeEndpoint>,
}

/// The results of one topic.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct ShareFetchableTopicResponse {
    pub topic_id: Uuid,
    pub partitions: Vec<ShareFetchPartitionData>,
}

/// The results of one partition.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(kafka_name = "PartitionData")]
pub struct ShareFetchPartitionData {
    pub partition_index: i32,
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
    /// Error message, or null.
    #[wire(nullable = "0+", default = None)]
    pub error_message: Option<Text>,
    /// Error code of the acknowledgements, or 0.
    pub acknowledge_error_code: i16,
    #[wire(nullable = "0+", default = None)]
    pub acknowledge_error_message: Option<Text>,
    pub current_leader: ShareLeaderIdAndEpoch,
    /// Whole batches; never null. Clients skip the records that are not in `acquired_records`.
    #[wire(nullable = "0", records, default = Some(Records::Bytes(bytes::Bytes::new())))]
    pub records: Option<Records>,
    pub acquired_records: Vec<AcquiredRecords>,
}

/// Consecutive offsets that are locked for the member.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct AcquiredRecords {
    pub first_offset: i64,
    /// Inclusive.
    pub last_offset: i64,
    /// 1 at the first delivery.
    pub delivery_count: i16,
}

protocol_enum! {
    /// How `max_records` is applied (KIP-1206).
    ShareAcquireMode {
        /// It is rounded up to the end of a batch.
        BatchOptimized = 0,
        RecordLimit = 1,
    }
}
