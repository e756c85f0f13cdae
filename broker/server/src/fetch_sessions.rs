// SPDX-License-Identifier: Apache-2.0
//! Translates between the messages of Fetch and the fetch sessions (KIP-227).
//!
//! [`odradek_replication::FetchSessions`] makes all decisions about sessions. This module must not make any.
use std::sync::Arc;

use odradek_model::{Account, MonotonicTime};
use odradek_replication::{
    FetchMetadata, FetchPosition, ReadStatus, ReadSummary, SessionError, SessionHost, SessionRequest,
};
use odradek_replication_tasks::ReplicaWatch;
use odradek_wire::messages::{FetchPartition, FetchRequest, PartitionData};
use odradek_wire::{ErrorCode, Records, Text};
use tokio::sync::Notify;
use uuid::Uuid;

/// The first version with topic ids.
const BY_ID: i16 = 13;

/// The fetch sessions of a broker.
pub type FetchSessions = odradek_replication::FetchSessions<BrokerHost>;
pub(crate) type FetchContext = odradek_replication::FetchContext<BrokerHost>;
pub(crate) type RequestedPartition = odradek_replication::RequestedPartition<RequestedTopic>;

/// A topic in a request: by name, or by id with an empty name.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct RequestedTopic {
    pub(crate) name: Text,
    pub(crate) id: Uuid,
}

/// The types that the sessions of a real broker store.
#[derive(Debug)]
pub struct BrokerHost;

impl SessionHost for BrokerHost {
    type Topic = RequestedTopic;
    type Waiter = Arc<Notify>;
    type Watch = ReplicaWatch;

    fn detach(topic: &RequestedTopic) -> RequestedTopic {
        RequestedTopic { name: topic.name.detached(), id: topic.id }
    }

    fn name_bytes(topic: &RequestedTopic) -> usize {
        topic.name.len()
    }

    fn wake(waiter: Arc<Notify>) {
        waiter.notify_one();
    }
}

pub(crate) fn session_of(request: &FetchRequest) -> FetchMetadata {
    FetchMetadata { id: request.session_id, epoch: request.session_epoch }
}

/// Passes a request to [`FetchSessions::begin`].
pub(crate) fn begin_request(
    sessions: &FetchSessions,
    request: &FetchRequest,
    version: i16,
    is_follower: bool,
    account: Account,
    now: MonotonicTime,
) -> Result<(Vec<RequestedPartition>, FetchContext), SessionError> {
    let named = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| (partition.partition, position_of(partition)));
        (RequestedTopic { name: topic.topic.clone(), id: topic.topic_id }, partitions)
    });
    let forgotten = request.forgotten_topics_data.iter().flat_map(|topic| {
        let name = RequestedTopic { name: topic.topic.clone(), id: topic.topic_id };
        topic.partitions.iter().map(move |partition| (name.clone(), *partition))
    });
    let follower_epoch = is_follower.then_some(request.replica_state.replica_epoch);
    let request = SessionRequest { session: session_of(request), by_id: version >= BY_ID, follower_epoch, account };
    sessions.begin(request, named, forgotten, now)
}

fn position_of(partition: &FetchPartition) -> FetchPosition {
    FetchPosition {
        fetch_offset: partition.fetch_offset,
        max_bytes: partition.partition_max_bytes,
        leader_epoch: partition.current_leader_epoch,
        last_fetched_epoch: partition.last_fetched_epoch,
        log_start_offset: partition.log_start_offset,
    }
}

/// Summarises the response for one partition for [`FetchSessions::end`].
pub(crate) fn summary_of(data: &PartitionData) -> ReadSummary {
    let status = if data.error_code != ErrorCode::None.code() {
        ReadStatus::Failed
    } else if data.diverging_epoch.epoch >= 0 || data.diverging_epoch.end_offset >= 0 {
        ReadStatus::Diverging
    } else if data.preferred_read_replica >= 0 {
        ReadStatus::Redirected
    } else if data.records.as_ref().map_or(0, Records::len) > 0 {
        ReadStatus::Records
    } else {
        ReadStatus::Empty
    };
    ReadSummary { status, high_watermark: data.high_watermark, log_start_offset: data.log_start_offset }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use odradek_wire::messages::{FetchEpochEndOffset, FetchTopic, ForgottenTopic};

    use super::*;

    #[test]
    fn each_kind_of_response_has_its_status() {
        let empty = || PartitionData { records: Some(Bytes::new().into()), ..PartitionData::default() };
        let diverging_epoch = FetchEpochEndOffset { epoch: 1, end_offset: 5 };
        for (data, status) in [
            (empty(), ReadStatus::Empty),
            (PartitionData { records: Some(Bytes::from_static(b"records").into()), ..empty() }, ReadStatus::Records),
            (PartitionData { records: Some(Records::External(100)), ..empty() }, ReadStatus::Records),
            (PartitionData { preferred_read_replica: 2, ..empty() }, ReadStatus::Redirected),
            (PartitionData { diverging_epoch, ..empty() }, ReadStatus::Diverging),
            (PartitionData { error_code: ErrorCode::NotLeaderOrFollower.code(), ..empty() }, ReadStatus::Failed),
        ] {
            assert_eq!(summary_of(&data).status, status);
        }
    }

    #[test]
    fn a_session_receives_the_version_and_the_named_and_forgotten_partitions() {
        let (sessions, now) = (FetchSessions::new(1, 30_000), MonotonicTime(0));
        let partitions = [0, 1].map(|partition| FetchPartition { partition, ..FetchPartition::default() }).to_vec();
        let topics = vec![FetchTopic { topic: "t".into(), partitions, ..FetchTopic::default() }];
        let full = FetchRequest { session_epoch: 0, topics, ..FetchRequest::default() };
        let (requested, context) = begin_request(&sessions, &full, BY_ID - 1, false, Account::COMMON, now).unwrap();
        let read = requested.iter().map(|at| (at, summary_of(&PartitionData::default())));
        let session_id = sessions.end(&context, read, now, || 7).session_id;
        let forgotten_topics_data =
            vec![ForgottenTopic { topic: "t".into(), partitions: vec![0], ..ForgottenTopic::default() }];
        let next = FetchRequest { session_id, session_epoch: 1, forgotten_topics_data, ..FetchRequest::default() };
        let read = |version| {
            let (requested, _) = begin_request(&sessions, &next, version, false, Account::COMMON, now)?;
            Ok(requested.iter().map(|at| at.partition).collect::<Vec<_>>())
        };
        assert_eq!(read(BY_ID), Err(SessionError::TopicIdMismatch));
        assert_eq!(read(BY_ID - 1), Ok(vec![1]));
    }
}
