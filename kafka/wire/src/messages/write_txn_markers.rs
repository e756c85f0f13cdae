// SPDX-License-Identifier: Apache-2.0
//! WriteTxnMarkers (key 27): a transaction coordinator, or an administrator, ends transactions in partitions (KIP-98;
//! v2: transaction version, KIP-1228).

use odradek_wire_derive::Wire;

use super::protocol_enum::protocol_enum;
use crate::text::Text;

/// Markers to append.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "1-2", flexible = "1+")]
pub struct WriteTxnMarkersRequest {
    pub markers: Vec<WritableTxnMarker>,
}

/// The end of one transaction.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct WritableTxnMarker {
    pub producer_id: i64,
    pub producer_epoch: i16,
    /// Whether the transaction is committed, not aborted.
    pub transaction_result: bool,
    /// Partitions that get the marker.
    pub topics: Vec<WritableTxnMarkerTopic>,
    /// Leader epoch of the coordinator's partition of `__transaction_state`.
    pub coordinator_epoch: i32,
    /// [`TransactionVersion`]
    #[wire(versions = "2+", ignorable)]
    pub transaction_version: i8,
}

protocol_enum! {
    /// Protocol of a transaction (`TransactionVersion`, KIP-890).
    TransactionVersion {
        /// The producer keeps its epoch.
        Tv0 = 0,
        /// Like [`Self::Tv0`]; only the format of the coordinator's records differs.
        Tv1 = 1,
        /// Each transaction has its own producer epoch.
        Tv2 = 2,
    }
}

/// Partitions of one topic.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct WritableTxnMarkerTopic {
    /// Name of the topic.
    pub name: Text,
    pub partition_indexes: Vec<i32>,
}

/// Results by marker.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "1-2", flexible = "1+")]
pub struct WriteTxnMarkersResponse {
    /// Results by marker.
    pub markers: Vec<WritableTxnMarkerResult>,
}

/// Results for one marker.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct WritableTxnMarkerResult {
    pub producer_id: i64,
    /// Results by topic.
    pub topics: Vec<WritableTxnMarkerTopicResult>,
}

/// Results for one topic.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct WritableTxnMarkerTopicResult {
    /// Name of the topic.
    pub name: Text,
    /// Results by partition.
    pub partitions: Vec<WritableTxnMarkerPartitionResult>,
}

/// Result for one partition.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct WritableTxnMarkerPartitionResult {
    pub partition_index: i32,
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
}
