// SPDX-License-Identifier: Apache-2.0
//! Reads the frames between brokers as an observer of the network would, for the faults and the checkers.
use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use odradek_model::{BrokerId, ProducerIdAndEpoch, TopicId, TopicIdPartition};
use odradek_partition::FollowerFetch;
use odradek_peers::{PeerLane, PeerRequest};
use odradek_transactions::{
    AddPartitions, TopicPartitions, TransactionError, TransactionRequest, TransactionResponse, VerifyPartitions,
};
use odradek_wire::messages::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResult, AddPartitionsToTxnTransaction, FetchRequest, PartitionData,
    TransactionVersion, WriteTxnMarkersRequest,
};
use odradek_wire::private::{PrivateApiKey, PrivateHeader};
use odradek_wire::{ApiKey, Decoder, ErrorCode, Message, Records, RequestHeader, frame};

use super::message::{FetchedPartitions, PeerContent, Response};

/// The partitions that a follower's requests have asked for, by leader and lane. A request within a fetch session names only
/// the changes.
#[derive(Default)]
pub(super) struct SentFetches(HashMap<(BrokerId, PeerLane), Arc<FetchedPartitions>>);

impl SentFetches {
    /// Reads the next request on a lane.
    pub(super) fn read_request(&mut self, lane: (BrokerId, PeerLane), frame: &Bytes) -> PeerContent {
        fn body<M: Message>(mut decoder: Decoder) -> M {
            M::decode(&mut decoder, M::MAX_VERSION).expect("a valid request")
        }
        if PrivateHeader::is_private(frame) {
            return match lane.1 {
                PeerLane::TieredCommits => PeerContent::TieredProposals,
                PeerLane::TieredState => PeerContent::TieredRestart,
                _ if frame.starts_with(&PrivateApiKey::BackupStep.code().to_be_bytes()) => PeerContent::BackupStep,
                _ => PeerContent::Other,
            };
        }
        let mut decoder = Decoder::new(frame.clone());
        match RequestHeader::decode(&mut decoder).expect("a valid header").key {
            ApiKey::Fetch => {
                let partitions = self.0.entry(lane).or_default();
                apply_fetch(Arc::make_mut(partitions), &body(decoder));
                PeerContent::Fetch(Arc::clone(partitions))
            }
            ApiKey::AddPartitionsToTxn => PeerContent::Verifications(
                body::<AddPartitionsToTxnRequest>(decoder).transactions.iter().map(read_verification).collect(),
            ),
            ApiKey::WriteTxnMarkers => {
                let markers = body::<WriteTxnMarkersRequest>(decoder).markers;
                let has_old_protocol =
                    markers.iter().any(|marker| marker.transaction_version != i8::from(TransactionVersion::Tv2));
                PeerContent::Markers { has_old_protocol }
            }
            _ => PeerContent::Other,
        }
    }
}

fn apply_fetch(partitions: &mut FetchedPartitions, request: &FetchRequest) {
    let (replica, broker_epoch) = (BrokerId(request.replica_state.replica_id), request.replica_state.replica_epoch);
    if request.session_epoch <= 0 {
        partitions.clear();
    }
    for topic in &request.forgotten_topics_data {
        partitions.retain(|key, _| key.topic.0 != topic.topic_id || !topic.partitions.contains(&key.partition));
    }
    for fetch in partitions.values_mut() {
        fetch.broker_epoch = broker_epoch;
    }
    for topic in &request.topics {
        for named in &topic.partitions {
            let fetch = FollowerFetch {
                replica,
                broker_epoch,
                leader_epoch: named.current_leader_epoch,
                fetch_offset: named.fetch_offset,
                last_fetched_epoch: Some(named.last_fetched_epoch).filter(|epoch| *epoch >= 0),
                log_start_offset: named.log_start_offset,
            };
            partitions.insert(TopicIdPartition { topic: TopicId(topic.topic_id), partition: named.partition }, fetch);
        }
    }
}

fn read_verification(transaction: &AddPartitionsToTxnTransaction) -> TransactionRequest {
    let transactional_id = (*transaction.transactional_id).into();
    let producer = ProducerIdAndEpoch { id: transaction.producer_id, epoch: transaction.producer_epoch };
    let topics = transaction.topics.iter();
    let partitions = topics.map(|topic| ((*topic.name).into(), topic.partitions.iter().copied().collect())).collect();
    if transaction.verify_only {
        TransactionRequest::VerifyPartitions(VerifyPartitions { transactional_id, producer, partitions })
    } else {
        TransactionRequest::AddPartitions(AddPartitions { transactional_id, producer, partitions })
    }
}

fn decode<R: PeerRequest>(frame: &Bytes) -> R::Response {
    R::decode_frame(frame.clone(), R::MAX_VERSION).expect("a valid response").1
}

/// Reads the response to a request with this content.
pub(super) fn read_response(request: &PeerContent, frame: Bytes) -> Response {
    match request {
        PeerContent::Fetch(_) => Response::ReplicaFetch(frame),
        PeerContent::Verifications(requests) => {
            let results = decode::<AddPartitionsToTxnRequest>(&frame).results_by_transaction;
            let answers = requests
                .iter()
                .zip(&results)
                .map(|(request, result)| (Arc::clone(request.transactional_id()), read_answer(request, result)));
            Response::Answers(frame, answers.collect())
        }
        PeerContent::Markers { .. }
        | PeerContent::TieredProposals
        | PeerContent::TieredRestart
        | PeerContent::BackupStep
        | PeerContent::Other => Response::Peer(frame),
    }
}

/// The checkers only distinguish a success, a rejection, and an answer that decides nothing.
fn read_answer(request: &TransactionRequest, result: &AddPartitionsToTxnResult) -> TransactionResponse {
    match ErrorCode::from_code(result.topic_results[0].results_by_partition[0].partition_error_code) {
        Some(ErrorCode::None) if matches!(request, TransactionRequest::AddPartitions(_)) => {
            TransactionResponse::Added(Ok(()))
        }
        Some(ErrorCode::None) => TransactionResponse::Verified(Ok(TopicPartitions::new())),
        Some(
            ErrorCode::ConcurrentTransactions
            | ErrorCode::CoordinatorLoadInProgress
            | ErrorCode::CoordinatorNotAvailable
            | ErrorCode::NotCoordinator
            | ErrorCode::OperationNotAttempted
            | ErrorCode::UnknownTopicOrPartition,
        ) => request.error_response(TransactionError::CoordinatorNotAvailable),
        _ => request.error_response(TransactionError::ProducerFenced),
    }
}

/// Whether a leader has rejected a whole fetch because of its session.
pub(super) fn is_session_rejected(response: &Response) -> bool {
    matches!(response, Response::ReplicaFetch(frame) if decode::<FetchRequest>(frame).error_code != 0)
}

/// The bytes of records in a response to a follower.
pub(super) fn replicated_bytes(frame: &Bytes) -> usize {
    let partitions = decode::<FetchRequest>(frame).responses.into_iter().flat_map(|topic| topic.partitions);
    partitions.map(|data| data.records.as_ref().map_or(0, Records::len)).sum()
}

/// Replaces the records of one partition in a response to a follower by an error.
pub(super) fn fail_partition(frame: &mut Bytes, key: TopicIdPartition) {
    let mut response = decode::<FetchRequest>(frame);
    let topics = response.responses.iter_mut().filter(|topic| topic.topic_id == key.topic.0);
    if let Some(data) =
        topics.flat_map(|topic| &mut topic.partitions).find(|data| data.partition_index == key.partition)
    {
        let error_code = ErrorCode::KafkaStorageError.code();
        *data = PartitionData { partition_index: key.partition, error_code, ..PartitionData::default() };
        let encoded = frame::encode_response(0, ApiKey::Fetch, FetchRequest::MAX_VERSION, &response);
        *frame = frame::join(encoded.expect("a valid response"));
    }
}
