// SPDX-License-Identifier: Apache-2.0
//! WriteTxnMarkers (27): ends transactions in the partitions that this broker leads. Sent by transaction coordinators, and
//! by `kafka-transactions abort` for a transaction that no coordinator knows.
use std::collections::BTreeMap;
use std::sync::Arc;

use odradek_model::{ProducerIdAndEpoch, TransactionVersion};
use odradek_records::TransactionMarker;
use odradek_security::acl::Operation;
use odradek_transactions::TopicPartitions;
use odradek_wire::ErrorCode;
use odradek_wire::messages::{
    TransactionVersion as WireVersion, WritableTxnMarker, WritableTxnMarkerPartitionResult, WritableTxnMarkerResult,
    WritableTxnMarkerTopicResult, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};

use crate::authorization::{Access, Authorization, Authorize};
use crate::broker::Broker;
use crate::request::{HandlerOutcome, RequestContext};
use crate::transactions::write_markers;

impl Authorize for WriteTxnMarkersRequest {
    fn authorize(&mut self, access: &Access, _version: i16) -> Authorization<WriteTxnMarkersResponse> {
        let is_allowed = access.cluster(Operation::Alter) || access.cluster(Operation::ClusterAction);
        Authorization::all_or(is_allowed, || {
            let refuse = |_: &WritableTxnMarker, _: &str, _| ErrorCode::ClusterAuthorizationFailed;
            respond(&self.markers, refuse)
        })
    }
}

pub(crate) fn handle(
    broker: &Arc<Broker>,
    _context: &RequestContext<'_>,
    request: WriteTxnMarkersRequest,
) -> HandlerOutcome<WriteTxnMarkersResponse> {
    let transactions = Arc::clone(&broker.transactions);
    HandlerOutcome::pending(async move {
        let written = write_markers(&transactions, request.markers.iter().map(from_wire).collect()).await;
        // The first result counts if the request has several markers for one producer and partition.
        let codes: BTreeMap<_, _> = written
            .iter()
            .rev()
            .map(|written| ((written.marker.producer.id, &*written.topic, written.partition), written.code))
            .collect();
        respond(&request.markers, |marker, topic, partition| {
            codes.get(&(marker.producer_id, topic, partition)).copied().unwrap_or(ErrorCode::UnknownServerError)
        })
        .into()
    })
}

fn from_wire(marker: &WritableTxnMarker) -> (TransactionMarker, TopicPartitions) {
    let mut partitions = TopicPartitions::new();
    for topic in &marker.topics {
        partitions.entry((*topic.name).into()).or_default().extend(&topic.partition_indexes);
    }
    let is_v2 = marker.transaction_version >= i8::from(WireVersion::Tv2);
    let marker = TransactionMarker {
        producer: ProducerIdAndEpoch { id: marker.producer_id, epoch: marker.producer_epoch },
        coordinator_epoch: marker.coordinator_epoch,
        is_commit: marker.transaction_result,
        version: if is_v2 { TransactionVersion::V2 } else { TransactionVersion::V1 },
    };
    (marker, partitions)
}

fn respond(
    markers: &[WritableTxnMarker],
    code: impl Fn(&WritableTxnMarker, &str, i32) -> ErrorCode,
) -> WriteTxnMarkersResponse {
    let result = |marker: &WritableTxnMarker| WritableTxnMarkerResult {
        producer_id: marker.producer_id,
        topics: marker
            .topics
            .iter()
            .map(|topic| WritableTxnMarkerTopicResult {
                name: topic.name.detached(),
                partitions: topic
                    .partition_indexes
                    .iter()
                    .map(|partition| WritableTxnMarkerPartitionResult {
                        partition_index: *partition,
                        error_code: code(marker, &topic.name, *partition).code(),
                    })
                    .collect(),
            })
            .collect(),
    };
    WriteTxnMarkersResponse { markers: markers.iter().map(result).collect() }
}
