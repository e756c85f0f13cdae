// SPDX-License-Identifier: Apache-2.0
//! A member of a share group that sends raw requests for one partition.
use std::sync::Arc;

use odradek_harness::TIMEOUT;
use odradek_model::Offset;
use odradek_net::{ConnectionContext, StartedRequest};
use odradek_server::broker::Broker;
use odradek_share_state::ShareKey;
use odradek_wire::ErrorCode;
use odradek_wire::messages::{
    AcknowledgePartition, AcknowledgeTopic, AcknowledgeType, AcknowledgementBatch, ShareAcknowledgeRequest,
    ShareFetchPartition, ShareFetchRequest, ShareFetchResponse, ShareFetchTopic,
};

use super::replicated_cluster::answered;
use super::{connection_from, start_from};

/// A wait that ends only if the broker has missed a wake-up.
pub(crate) const LONG_WAIT_MS: i32 = TIMEOUT.as_millis() as i32 * 2;

/// First offset, last offset and delivery count.
pub(crate) type Acquired = (Offset, Offset, i16);

pub(crate) struct Worker {
    broker: Arc<Broker>,
    key: ShareKey,
    member: String,
    pub(crate) connection: ConnectionContext,
    /// The session epoch of the next request.
    pub(crate) epoch: i32,
}

impl Worker {
    pub(crate) fn new(broker: &Arc<Broker>, key: &ShareKey, member: &str) -> Self {
        let connection = connection_from("127.0.0.1:1");
        Self { broker: Arc::clone(broker), key: key.clone(), member: member.to_owned(), connection, epoch: 0 }
    }

    /// The next request of the session, for up to 500 records.
    pub(crate) fn request(&mut self, max_wait_ms: i32) -> ShareFetchRequest {
        self.epoch += 1;
        let partition =
            ShareFetchPartition { partition_index: self.key.partition.partition, ..ShareFetchPartition::default() };
        ShareFetchRequest {
            group_id: Some((*self.key.group).into()),
            member_id: Some(self.member.as_str().into()),
            share_session_epoch: self.epoch - 1,
            max_wait_ms,
            min_bytes: 1,
            max_records: 500,
            batch_size: 500,
            topics: vec![ShareFetchTopic { topic_id: self.key.partition.topic.0, partitions: vec![partition] }],
            ..ShareFetchRequest::default()
        }
    }

    pub(crate) fn start(&self, request: &ShareFetchRequest) -> StartedRequest {
        start_from(&self.broker, request, 2, &self.connection)
    }

    pub(crate) async fn send(&self, request: &ShareFetchRequest) -> ShareFetchResponse {
        answered::<ShareFetchRequest>(self.start(request)).await
    }

    pub(crate) async fn fetch(&mut self, max_wait_ms: i32) -> ShareFetchResponse {
        let request = self.request(max_wait_ms);
        self.send(&request).await
    }

    /// Waits for records.
    pub(crate) async fn take(&mut self) -> Vec<Acquired> {
        acquired(&self.fetch(LONG_WAIT_MS).await)
    }

    /// Returns the error of the request, else that of the partition.
    pub(crate) async fn acknowledge(&mut self, first: Offset, last: Offset, kind: AcknowledgeType) -> ErrorCode {
        let ShareFetchRequest { group_id, member_id, share_session_epoch, .. } = self.request(0);
        let partition = AcknowledgePartition {
            partition_index: self.key.partition.partition,
            acknowledgement_batches: acknowledgement(first, last, kind),
        };
        let topics = vec![AcknowledgeTopic { topic_id: self.key.partition.topic.0, partitions: vec![partition] }];
        let is_renew_ack = kind == AcknowledgeType::Renew;
        let request = ShareAcknowledgeRequest { group_id, member_id, share_session_epoch, is_renew_ack, topics };
        let started = start_from(&self.broker, &request, 2, &self.connection);
        let response = answered::<ShareAcknowledgeRequest>(started).await;
        let code = match response.error_code {
            0 => response.responses[0].partitions[0].error_code,
            code => code,
        };
        ErrorCode::from_code(code).unwrap()
    }
}

pub(crate) fn acknowledgement(first: Offset, last: Offset, kind: AcknowledgeType) -> Vec<AcknowledgementBatch> {
    vec![AcknowledgementBatch { first_offset: first, last_offset: last, acknowledge_types: vec![kind as i8] }]
}

/// The error of the request, else that of its first partition.
pub(crate) fn fetch_error(response: &ShareFetchResponse) -> ErrorCode {
    let code = response.responses.first().map_or(response.error_code, |topic| topic.partitions[0].error_code);
    ErrorCode::from_code(code).unwrap()
}

/// The records of a response without errors.
pub(crate) fn acquired(response: &ShareFetchResponse) -> Vec<Acquired> {
    assert_eq!(fetch_error(response), ErrorCode::None);
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    let ranges = partitions.flat_map(|partition| &partition.acquired_records);
    ranges.map(|range| (range.first_offset, range.last_offset, range.delivery_count)).collect()
}
