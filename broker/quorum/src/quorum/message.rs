// SPDX-License-Identifier: Apache-2.0
//! The messages between quorum members.
//!
//! Any message may be lost, delayed, repeated or reordered. The receiver therefore checks the epoch, the process and
//! the request that a message names before accepting it.

use bytes::Bytes;
use odradek_model::{BrokerId, BrokerIncarnation, ControllerEpoch, DirectoryId, LogPosition, Offset, Promise, Voter};

use super::storage::{LogBatch, VoterSets};
use crate::LeaseView;

/// Identifies a request; its response has the same id. Each process begins at a random id.
pub type RequestId = u64;

/// A message. The connection has authenticated the sender.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Message {
    /// The sending process.
    pub sender: BrokerIncarnation,
    /// The sender's data folder; with the broker id it identifies the voter.
    pub directory_id: DirectoryId,
    /// The id of the request, also in the response.
    pub request: RequestId,
    /// The content.
    pub body: MessageBody,
}

impl Message {
    /// The sender as voter.
    pub fn voter(&self) -> Voter {
        Voter { broker_id: self.sender.broker_id, directory_id: self.directory_id }
    }
}

/// The content of a message.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum MessageBody {
    /// Requests the records after the sender's log end, and acknowledges those before it (coordination.md, "Commit").
    FetchRequest(FetchRequest),
    /// The response, also to a request for a snapshot that no longer exists.
    FetchResponse(FetchResponse),
    /// Requests a part of the snapshot.
    SnapshotRequest(SnapshotRequest),
    /// The response.
    SnapshotResponse(SnapshotResponse),
    /// A candidate requests a promise of this epoch (coordination.md, "Promises").
    PromiseRequest(ControllerEpoch),
    /// The response.
    PromiseResponse(PromiseResponse),
    /// Requests the state of a member, for a pre-vote, a recovery, or to find the controller. The response binds
    /// nothing.
    StatusRequest,
    /// The response.
    StatusResponse(Box<StatusResponse>),
    /// The controller asks whether the broker responds.
    ProbeRequest(BrokerId),
    /// The response.
    ProbeResponse {
        broker: BrokerId,
        /// Whether it responds to the sender.
        is_alive: bool,
    },
    /// The sender is the controller of this epoch (Kafka's `BeginQuorumEpoch`).
    BeginQuorumEpoch(ControllerEpoch),
    /// The sender has released the Lease, as this view shows (Kafka's `EndQuorumEpoch`). The voters need not wait for
    /// their watch.
    EndQuorumEpoch(LeaseView),
}

/// The purpose of a fetch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FetchPurpose {
    /// A voter or observer follows the controller.
    Follow,
    /// A candidate catches up from a voter that promised its epoch.
    CatchUp,
}

/// How the link from the source of a fetch behaves, as the fetching broker sees it (coordination.md, "Slow links").
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FlowControl {
    /// Bytes that the sender wants in the response; at least 1.
    pub max_bytes: usize,
    /// Whether the sender's previous request got no response.
    pub is_retry: bool,
}

/// A fetch, and an acknowledgement of all records below its position.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FetchRequest {
    pub purpose: FetchPurpose,
    /// The sender's promise; for a candidate its own epoch. The acknowledgement counts only for this epoch and holder,
    /// however late it arrives.
    pub accepted: Promise,
    /// The fsynced end of the sender's log.
    pub position: LogPosition,
    /// The end of the records that the sender knows to be committed.
    pub commit_end: Offset,
    /// Bytes of the next batch that the sender has.
    pub at: u64,
    /// The size of the response.
    pub flow: FlowControl,
}

/// The response to a fetch.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FetchResponse {
    /// The newest controller that the responder knows, itself unless the outcome is [`FetchOutcome::NotController`].
    pub controller: Promise,
    /// The end of the records that the responder knows to be committed.
    pub commit_end: Offset,
    pub outcome: FetchOutcome,
}

/// The outcome of a fetch.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum FetchOutcome {
    /// The logs match up to the position. The batches that follow, perhaps none.
    Batches(Vec<LogBatch>),
    /// The logs match up to the position, and the next batch is larger than [`FlowControl::max_bytes`].
    BatchPart {
        /// The batch, with a part of its bytes.
        part: LogBatch,
        /// The position of the part in the batch.
        at: u64,
        /// The length of the whole batch.
        batch_bytes: u64,
    },
    /// The logs diverge. The end of the requested epoch, or of the highest one below it, in the responder's log.
    Diverging(LogPosition),
    /// The position is below the log start: fetch the snapshot.
    SnapshotRequired {
        /// The end of the snapshot.
        position: LogPosition,
        /// Its length.
        bytes: u64,
    },
    /// The follower has to promise this controller's epoch first.
    PromiseRequired,
    /// The responder is a candidate.
    NotYetController,
    /// The responder is no controller, or has not promised the epoch of the candidate that fetches.
    NotController,
}

impl FetchOutcome {
    /// Whether the responder's log has the position of the fetch.
    pub(super) fn is_match(&self) -> bool {
        matches!(self, Self::Batches(_) | Self::BatchPart { .. })
    }

    /// The bytes of records in it.
    pub fn record_bytes(&self) -> usize {
        match self {
            Self::Batches(batches) => batches.iter().map(|batch| batch.bytes.len()).sum(),
            Self::BatchPart { part, .. } => part.bytes.len(),
            _ => 0,
        }
    }
}

/// A request for a part of a snapshot.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SnapshotRequest {
    pub purpose: FetchPurpose,
    /// As in [`FetchRequest`].
    pub accepted: Promise,
    /// The end of the snapshot, which identifies it.
    pub position: LogPosition,
    /// The first byte to send.
    pub at: u64,
    /// As in [`FetchRequest`].
    pub flow: FlowControl,
}

/// A part of a snapshot.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SnapshotResponse {
    /// The newest controller that the responder knows.
    pub controller: Promise,
    /// The end of the snapshot, which identifies it.
    pub position: LogPosition,
    /// The position of the part in the snapshot.
    pub at: u64,
    /// The part.
    pub bytes: Bytes,
}

/// The response to a request for a promise.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PromiseResponse {
    /// The requested epoch.
    pub epoch: ControllerEpoch,
    /// Whether it is promised to the candidate.
    pub granted: bool,
    /// The voter's promise now.
    pub promised: Promise,
    /// The end of the voter's log. It does not change before the voter promises a higher epoch.
    pub position: LogPosition,
}

/// The state of a member.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StatusResponse {
    /// The controller that it is in contact with, or is.
    pub controller: Option<Promise>,
    /// Its promise.
    pub promised: Promise,
    /// The end of its log.
    pub position: LogPosition,
    /// Its stored voter sets.
    pub voter_sets: VoterSets,
}
