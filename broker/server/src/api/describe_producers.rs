// SPDX-License-Identifier: Apache-2.0
//! DescribeProducers (61): lists the producers of partitions, and where their open transactions begin. Tools use it to
//! find transactions that no coordinator will end.
use std::collections::HashSet;
use std::sync::Arc;

use odradek_log::ProducerDescription;
use odradek_model::TopicName;
use odradek_platform::threads::on_blocking_thread;
use odradek_security::acl::Operation;
use odradek_wire::messages::{
    DescribeProducersPartitionResponse, DescribeProducersRequest, DescribeProducersResponse, DescribeProducersTopic,
    DescribeProducersTopicResponse, ProducerState,
};
use odradek_wire::{ErrorCode, Text};

use crate::authorization::{Access, Authorization, Authorize, refuse};
use crate::broker::Broker;
use crate::error_table::{leadership_code, replica_of};
use crate::request::{HandlerOutcome, RequestContext};
use crate::request_memory::{ASK_FOR_FEWER, ResponseSpace};

impl Authorize for DescribeProducersRequest {
    fn authorize(&mut self, access: &Access, _version: i16) -> Authorization<DescribeProducersResponse> {
        let is_allowed = |topic: &DescribeProducersTopic| access.topic(Operation::Read, &topic.name);
        let refused = refuse(&mut self.topics, is_allowed, |topic| {
            let refused = |index: &i32| failed(*index, ErrorCode::TopicAuthorizationFailed);
            let partitions = topic.partition_indexes.iter().map(refused).collect();
            DescribeProducersTopicResponse { name: topic.name.detached(), partitions }
        });
        Authorization::without(refused, |response| &mut response.topics)
    }
}

pub(crate) fn handle(
    broker: &Arc<Broker>,
    _context: &RequestContext<'_>,
    request: DescribeProducersRequest,
) -> HandlerOutcome<DescribeProducersResponse> {
    let broker = Arc::clone(broker);
    HandlerOutcome::PendingOutcome(Box::pin(async move {
        // An append may have the log.
        let topics = on_blocking_thread(move || describe(&broker, &request)).await;
        let response = DescribeProducersResponse { topics, ..DescribeProducersResponse::default() };
        HandlerOutcome::Expensive(Box::new(|| HandlerOutcome::ready(response)))
    }))
}

/// Each partition once. Blocks.
fn describe(broker: &Broker, request: &DescribeProducersRequest) -> Vec<DescribeProducersTopicResponse> {
    let mut space = broker.limits.memory.response();
    let mut distinct = HashSet::new();
    let topics = request.topics.iter().map(|topic| {
        let indexes = topic.partition_indexes.iter().filter(|index| distinct.insert((&*topic.name, **index)));
        let partitions = indexes.map(|index| describe_partition(broker, &topic.name, *index, &mut space)).collect();
        DescribeProducersTopicResponse { name: topic.name.clone(), partitions }
    });
    topics.collect()
}

fn describe_partition(
    broker: &Broker,
    topic: &str,
    index: i32,
    space: &mut ResponseSpace,
) -> DescribeProducersPartitionResponse {
    if space.is_full() {
        let error_message = Some(Text::from_static(ASK_FOR_FEWER));
        return DescribeProducersPartitionResponse { error_message, ..failed(index, ErrorCode::InvalidRequest) };
    }
    let topic_replicas = broker.replicas.topic(topic);
    let replica = match replica_of(topic_replicas.as_deref(), index) {
        Ok(replica) => replica,
        Err(_) if TopicName::new(topic).is_err() => return failed(index, ErrorCode::InvalidTopicException),
        Err(code) => return failed(index, code),
    };
    let producers = match replica.producers() {
        Ok(producers) => producers,
        Err(error) => return failed(index, leadership_code(&error)),
    };
    let described = DescribeProducersPartitionResponse {
        partition_index: index,
        active_producers: producers.iter().map(state).collect(),
        ..DescribeProducersPartitionResponse::default()
    };
    space.take(&described);
    described
}

fn state(described: &ProducerDescription) -> ProducerState {
    ProducerState {
        producer_id: described.producer.id,
        producer_epoch: described.producer.epoch.into(),
        last_sequence: described.last_sequence,
        last_timestamp: described.last_timestamp,
        coordinator_epoch: described.coordinator_epoch,
        current_txn_start_offset: described.transaction_start.unwrap_or(-1),
    }
}

fn failed(partition_index: i32, code: ErrorCode) -> DescribeProducersPartitionResponse {
    let error_code = code.code();
    DescribeProducersPartitionResponse { partition_index, error_code, ..DescribeProducersPartitionResponse::default() }
}
