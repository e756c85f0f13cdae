// SPDX-License-Identifier: Apache-2.0
//! AddOffsetsToTxn (25): includes the offsets of a group in a producer's transaction, by adding the group's partition
//! of `__consumer_offsets` to the transaction.
use std::collections::BTreeSet;
use std::sync::Arc;

use odradek_coordinator::journal_partition;
use odradek_model::{OFFSETS_TOPIC, ProducerIdAndEpoch};
use odradek_security::acl::{Operation, ResourceType};
use odradek_transactions::{AddPartitions, TopicPartitions, TransactionRequest, TransactionResponse};
use odradek_wire::ErrorCode;
use odradek_wire::messages::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse};

use crate::authorization::{Access, Authorization, Authorize};
use crate::broker::Broker;
use crate::error_table::transaction_code;
use crate::request::{HandlerOutcome, RequestContext};

/// First version with the code `PRODUCER_FENCED`.
const KNOWS_FENCED: i16 = 2;

impl Authorize for AddOffsetsToTxnRequest {
    fn authorize(&mut self, access: &Access, _version: i16) -> Authorization<AddOffsetsToTxnResponse> {
        if !access.allows(Operation::Write, ResourceType::TransactionalId, &self.transactional_id) {
            return Authorization::Refused(respond(ErrorCode::TransactionalIdAuthorizationFailed));
        }
        let is_allowed = access.group(Operation::Read, &self.group_id);
        Authorization::all_or(is_allowed, || respond(ErrorCode::GroupAuthorizationFailed))
    }
}

pub(crate) fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext<'_>,
    request: AddOffsetsToTxnRequest,
) -> HandlerOutcome<AddOffsetsToTxnResponse> {
    let image = broker.image();
    let partitions = image.topic(OFFSETS_TOPIC).and_then(|topic| i32::try_from(topic.partitions.len()).ok());
    let Some(partitions) = partitions.filter(|partitions| *partitions > 0) else {
        // Clients look for the group's coordinator next, which creates the topic.
        return HandlerOutcome::ready(respond(ErrorCode::CoordinatorNotAvailable));
    };
    let partition = journal_partition(&request.group_id, partitions);
    let add = AddPartitions {
        transactional_id: (*request.transactional_id).into(),
        producer: ProducerIdAndEpoch { id: request.producer_id, epoch: request.producer_epoch },
        partitions: TopicPartitions::from([(OFFSETS_TOPIC.into(), BTreeSet::from([partition]))]),
    };
    let (broker, version) = (Arc::clone(broker), context.version);
    HandlerOutcome::pending(async move {
        let added = broker.transactions.coordinators.execute(TransactionRequest::AddPartitions(add)).await;
        let TransactionResponse::Added(added) = added else { unreachable!("the response has the kind of its request") };
        respond(transaction_code(added.err(), version >= KNOWS_FENCED)).into()
    })
}

fn respond(code: ErrorCode) -> AddOffsetsToTxnResponse {
    AddOffsetsToTxnResponse { error_code: code.code(), ..AddOffsetsToTxnResponse::default() }
}
