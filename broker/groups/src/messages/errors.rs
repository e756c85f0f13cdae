// SPDX-License-Identifier: Apache-2.0
//! Builds the responses that report an error for a whole request.

use std::sync::Arc;

use super::{
    GroupRequest, GroupResponse, JoinGroupResponse, LeaveGroupResponse, OffsetCommitResponse, OffsetDeleteResponse,
    OffsetFetchResponse, SyncGroupResponse, TopicCommit, TopicCommitResult,
};
use crate::error::{GroupError, Refusal};

/// The response to a refused commit, with the error on each partition.
pub(crate) fn refused_commit(topics: &[TopicCommit], error: GroupError) -> OffsetCommitResponse {
    let topics = topics
        .iter()
        .map(|topic| TopicCommitResult {
            topic: Arc::clone(&topic.topic),
            topic_id: topic.topic_id,
            partitions: topic.partitions.iter().map(|p| (p.partition, Some(error))).collect(),
        })
        .collect();
    OffsetCommitResponse { topics }
}

pub(crate) fn join_error(error: GroupError, member_id: &Arc<str>) -> JoinGroupResponse {
    JoinGroupResponse {
        error: Some(error),
        generation_id: -1,
        protocol_type: None,
        protocol_name: None,
        leader: Arc::from(""),
        skip_assignment: false,
        member_id: Arc::clone(member_id),
        members: Vec::new(),
    }
}

pub(crate) fn sync_error(error: GroupError) -> SyncGroupResponse {
    SyncGroupResponse { error: Some(error), protocol_type: None, protocol_name: None, assignment: bytes::Bytes::new() }
}

fn commit_error(mut response: OffsetCommitResponse, error: GroupError) -> OffsetCommitResponse {
    for topic in &mut response.topics {
        for partition in &mut topic.partitions {
            partition.1 = Some(error);
        }
    }
    response
}

pub(crate) fn fetch_error(error: GroupError) -> OffsetFetchResponse {
    OffsetFetchResponse { error: Some(error), topics: Vec::new() }
}

pub(crate) fn offset_delete_error(error: GroupError) -> OffsetDeleteResponse {
    OffsetDeleteResponse { error: Some(error), topics: Vec::new() }
}

impl GroupRequest {
    /// The response with this error for the whole request.
    pub fn error_response(&self, error: GroupError) -> GroupResponse {
        match self {
            Self::Join(request) => GroupResponse::Join(join_error(error, &request.member_id)),
            Self::Sync(_) => GroupResponse::Sync(sync_error(error)),
            Self::Heartbeat(_) => GroupResponse::Heartbeat(Some(error)),
            Self::Leave(_) => GroupResponse::Leave(LeaveGroupResponse { error: Some(error), members: Vec::new() }),
            Self::ConsumerHeartbeat(_) => GroupResponse::ConsumerHeartbeat(Err(error.into())),
            Self::StreamsHeartbeat(_) => GroupResponse::StreamsHeartbeat(Err(error.into())),
            Self::ShareHeartbeat(_) => GroupResponse::ShareHeartbeat(Err(error.into())),
            Self::ShareOffsets(_) => GroupResponse::ShareOffsets(Err(error.into())),
            Self::Commit(request) => GroupResponse::Commit(refused_commit(&request.topics, error)),
            Self::CommitInTransaction(request) => {
                GroupResponse::CommitInTransaction(refused_commit(&request.topics, error))
            }
            Self::EndTransaction(_) => GroupResponse::EndTransaction(Some(error)),
            Self::Fetch(_) => GroupResponse::Fetch(fetch_error(error)),
            Self::DeleteGroup(_) => GroupResponse::DeleteGroup(Some(error)),
            Self::DeleteOffsets(_) => GroupResponse::DeleteOffsets(offset_delete_error(error)),
            Self::CopyOffsets(_) => GroupResponse::CopyOffsets(Err(error.into())),
            Self::LowerOffsets(_) => GroupResponse::LowerOffsets(Some(error)),
        }
    }

    /// Like [`Self::error_response`], with the message if the response can have one.
    pub(crate) fn refusal_response(&self, refusal: Refusal) -> GroupResponse {
        match self {
            Self::ConsumerHeartbeat(_) => GroupResponse::ConsumerHeartbeat(Err(refusal)),
            Self::StreamsHeartbeat(_) => GroupResponse::StreamsHeartbeat(Err(refusal)),
            Self::ShareHeartbeat(_) => GroupResponse::ShareHeartbeat(Err(refusal)),
            Self::ShareOffsets(_) => GroupResponse::ShareOffsets(Err(refusal)),
            _ => self.error_response(refusal.error),
        }
    }
}

impl GroupResponse {
    /// `None` unless the request was a heartbeat for a modern group.
    pub(crate) fn heartbeat_outcome(&self) -> Option<Result<(), GroupError>> {
        match self {
            Self::ConsumerHeartbeat(Ok(_)) | Self::StreamsHeartbeat(Ok(_)) | Self::ShareHeartbeat(Ok(_)) => {
                Some(Ok(()))
            }
            Self::ConsumerHeartbeat(Err(refusal))
            | Self::StreamsHeartbeat(Err(refusal))
            | Self::ShareHeartbeat(Err(refusal)) => Some(Err(refusal.error)),
            _ => None,
        }
    }
}

/// Replaces a prepared response after its append failed.
pub(crate) fn with_error(response: GroupResponse, error: GroupError) -> GroupResponse {
    match response {
        GroupResponse::Join(response) => GroupResponse::Join(join_error(error, &response.member_id)),
        GroupResponse::Sync(_) => GroupResponse::Sync(sync_error(error)),
        GroupResponse::Heartbeat(_) => GroupResponse::Heartbeat(Some(error)),
        GroupResponse::Leave(_) => GroupResponse::Leave(LeaveGroupResponse { error: Some(error), members: Vec::new() }),
        GroupResponse::ConsumerHeartbeat(_) => GroupResponse::ConsumerHeartbeat(Err(error.into())),
        GroupResponse::StreamsHeartbeat(_) => GroupResponse::StreamsHeartbeat(Err(error.into())),
        GroupResponse::ShareHeartbeat(_) => GroupResponse::ShareHeartbeat(Err(error.into())),
        GroupResponse::ShareOffsets(_) => GroupResponse::ShareOffsets(Err(error.into())),
        GroupResponse::Commit(response) => GroupResponse::Commit(commit_error(response, error)),
        GroupResponse::CommitInTransaction(response) => {
            GroupResponse::CommitInTransaction(commit_error(response, error))
        }
        GroupResponse::EndTransaction(_) => GroupResponse::EndTransaction(Some(error)),
        GroupResponse::Fetch(_) => GroupResponse::Fetch(fetch_error(error)),
        GroupResponse::DeleteGroup(_) => GroupResponse::DeleteGroup(Some(error)),
        GroupResponse::DeleteOffsets(_) => GroupResponse::DeleteOffsets(offset_delete_error(error)),
        GroupResponse::CopyOffsets(_) => GroupResponse::CopyOffsets(Err(error.into())),
        GroupResponse::LowerOffsets(_) => GroupResponse::LowerOffsets(Some(error)),
    }
}
