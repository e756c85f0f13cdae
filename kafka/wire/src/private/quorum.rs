// SPDX-License-Identifier: Apache-2.0
//! Quorum: messages between the members of the metadata log's quorum (`broker/quorum`). A response is a separate
//! message, sent on the connection in the opposite direction.
//!
//! Each message sets exactly one body. The bodies are tagged fields, so an older broker skips the bodies that a newer
//! version has added. Records and snapshot parts are not copied.

use bytes::Bytes;
use odradek_wire_derive::Wire;
use uuid::Uuid;

use crate::text::Text;

#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0", flexible = "0+")]
pub struct QuorumMessage {
    /// The sending process.
    pub sender: QuorumIncarnation,
    /// Directory id of the sender.
    pub directory_id: Uuid,
    /// Request id, also in the response. A random 64-bit number plus a counter.
    pub request: i64,
    /// Fetches records.
    #[wire(nullable = "0+", tag = 0, tagged = "0+", default = None)]
    pub fetch_request: Option<QuorumFetchRequest>,
    /// Response to a fetch.
    #[wire(nullable = "0+", tag = 1, tagged = "0+", default = None)]
    pub fetch_response: Option<QuorumFetchResponse>,
    /// Fetches a part of a snapshot.
    #[wire(nullable = "0+", tag = 2, tagged = "0+", default = None)]
    pub snapshot_request: Option<QuorumSnapshotRequest>,
    /// Response with the part.
    #[wire(nullable = "0+", tag = 3, tagged = "0+", default = None)]
    pub snapshot_response: Option<QuorumSnapshotResponse>,
    /// Requests a promise of an epoch.
    #[wire(nullable = "0+", tag = 4, tagged = "0+", default = None)]
    pub promise_request: Option<QuorumEpoch>,
    /// Response to a request for a promise.
    #[wire(nullable = "0+", tag = 5, tagged = "0+", default = None)]
    pub promise_response: Option<QuorumPromiseResponse>,
    /// Requests the state of a member (pre-vote).
    #[wire(nullable = "0+", tag = 6, tagged = "0+", default = None)]
    pub status_request: Option<QuorumStatusRequest>,
    /// Response with the state.
    #[wire(nullable = "0+", tag = 7, tagged = "0+", default = None)]
    pub status_response: Option<QuorumStatusResponse>,
    /// Announces the controller of an epoch.
    #[wire(nullable = "0+", tag = 8, tagged = "0+", default = None)]
    pub begin_epoch: Option<QuorumEpoch>,
    /// Announces that the controller has released the Lease.
    #[wire(nullable = "0+", tag = 9, tagged = "0+", default = None)]
    pub end_epoch: Option<QuorumLease>,
    /// Asks whether a broker responds.
    #[wire(nullable = "0+", tag = 10, tagged = "0+", default = None)]
    pub probe_request: Option<QuorumProbeRequest>,
    /// Response with the outcome.
    #[wire(nullable = "0+", tag = 11, tagged = "0+", default = None)]
    pub probe_response: Option<QuorumProbeResponse>,
}

/// Asks whether a broker responds.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct QuorumProbeRequest {
    pub broker_id: i32,
}

/// Whether a broker responds to the sender.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct QuorumProbeResponse {
    pub broker_id: i32,
    /// Whether it responds.
    pub is_alive: bool,
}

/// A process of a broker.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct QuorumIncarnation {
    pub broker_id: i32,
    /// Incarnation of the process.
    pub incarnation: Text,
}

/// A controller epoch.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct QuorumEpoch {
    pub epoch: i64,
}

/// Requests the state of a member.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct QuorumStatusRequest {}

/// A promised epoch and its candidate.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct QuorumPromise {
    pub epoch: i64,
    /// The candidate, or null.
    #[wire(nullable = "0+", default = None)]
    pub holder: Option<QuorumIncarnation>,
}

/// End of a log.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct QuorumPosition {
    /// Epoch of the last record.
    pub epoch: i64,
    /// Log end offset.
    pub end_offset: i64,
}

/// A fetch. Acknowledges all records below its position.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct QuorumFetchRequest {
    /// 0 follow the controller, 1 catch up as candidate.
    pub purpose: i8,
    /// Promise of the sender.
    pub accepted: QuorumPromise,
    /// Fsynced end of the sender's log.
    pub position: QuorumPosition,
    /// End of the committed records that the sender knows.
    pub commit_end: i64,
    /// Bytes that the sender wants in the response; at least 1.
    #[wire(tag = 0, tagged = "0+")]
    pub max_bytes: i64,
    /// Whether the sender's previous request got no response.
    #[wire(tag = 1, tagged = "0+")]
    pub is_retry: bool,
    /// Bytes of the next batch that the sender has.
    #[wire(tag = 2, tagged = "0+")]
    pub at: i64,
}

/// Response to a fetch.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct QuorumFetchResponse {
    /// The newest known controller.
    pub controller: QuorumPromise,
    /// End of the committed records that the responder knows.
    pub commit_end: i64,
    /// 0 batches, 1 diverging, 2 snapshot required, 3 promise required, 4 not controller yet, 5 not controller,
    /// 6 a part of a batch.
    pub outcome: i8,
    /// With outcome 0 the batches after the position; with 6 the next batch, with a part of its bytes.
    pub batches: Vec<QuorumBatch>,
    /// With outcome 1 the end of the common epoch; with 2 the end of the snapshot.
    pub position: QuorumPosition,
    /// With outcome 2 the size of the snapshot.
    pub snapshot_bytes: i64,
    /// With outcome 6 the position of the part in the batch.
    #[wire(tag = 0, tagged = "0+")]
    pub at: i64,
    /// With outcome 6 the size of the whole batch.
    #[wire(tag = 1, tagged = "0+")]
    pub batch_bytes: i64,
}

/// A batch of metadata records, written by one append.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct QuorumBatch {
    /// Epoch of the controller.
    pub epoch: i64,
    /// Offset of the first record.
    pub base_offset: i64,
    /// Offset after the last record.
    pub end_offset: i64,
    /// The records, in the format of the metadata log.
    #[wire(nullable = "0+", records)]
    pub records: Option<Bytes>,
}

/// Fetches a part of a snapshot.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct QuorumSnapshotRequest {
    /// As in a fetch.
    pub purpose: i8,
    /// As in a fetch.
    pub accepted: QuorumPromise,
    /// End of the snapshot.
    pub position: QuorumPosition,
    /// Position of the part in the snapshot.
    pub at: i64,
    /// As in a fetch.
    #[wire(tag = 0, tagged = "0+")]
    pub max_bytes: i64,
    /// As in a fetch.
    #[wire(tag = 1, tagged = "0+")]
    pub is_retry: bool,
}

/// A part of a snapshot.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct QuorumSnapshotResponse {
    /// The newest known controller.
    pub controller: QuorumPromise,
    /// End of the snapshot.
    pub position: QuorumPosition,
    /// Position of the part in the snapshot.
    pub at: i64,
    #[wire(nullable = "0+", records)]
    pub part: Option<Bytes>,
}

/// Response to a request for a promise.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct QuorumPromiseResponse {
    /// The requested epoch.
    pub epoch: i64,
    /// Whether the epoch is promised to the requesting candidate.
    pub granted: bool,
    /// Current promise of the responder.
    pub promised: QuorumPromise,
    /// End of the responder's log.
    pub position: QuorumPosition,
}

/// State of a member.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct QuorumStatusResponse {
    /// The controller that the member is in contact with, or null.
    #[wire(nullable = "0+", default = None)]
    pub controller: Option<QuorumPromise>,
    /// Promise of the member.
    pub promised: QuorumPromise,
    /// End of the member's log.
    pub position: QuorumPosition,
    /// Newest known voter set, or null.
    #[wire(nullable = "0+", default = None)]
    pub newest: Option<QuorumVoterSet>,
    /// Voter sets that were sent to the Lease and whose outcome is unknown.
    pub pending: Vec<QuorumVoterSet>,
}

/// A voter set, and the revision of the Lease that it belongs to.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct QuorumVoterSet {
    /// Uid of the Lease.
    pub uid: Text,
    /// Controller epoch.
    pub epoch: i64,
    /// Sequence of the Lease.
    pub sequence: i64,
    pub voters: Vec<QuorumVoter>,
}

/// A voter.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct QuorumVoter {
    pub broker_id: i32,
    pub directory_id: Uuid,
}

/// An observed state of the Lease.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct QuorumLease {
    /// Uid of the Lease.
    pub uid: Text,
    /// Controller epoch.
    pub epoch: i64,
    /// Sequence of the Lease.
    pub sequence: i64,
    /// Holder, or null.
    #[wire(nullable = "0+", default = None)]
    pub holder: Option<QuorumIncarnation>,
    pub voters: Vec<QuorumVoter>,
    pub cluster_id: Text,
    /// Resource version, for compare-and-set.
    pub version: Text,
    /// Controller epoch of the recorded commit point.
    #[wire(tag = 0, tagged = "0+")]
    pub committed_epoch: i64,
    /// End offset of the recorded commit point; 0 if there is none.
    #[wire(tag = 1, tagged = "0+")]
    pub committed_end: i64,
}
