// SPDX-License-Identifier: Apache-2.0
//! InitProducerId (22): allocates the id of an idempotent producer from this broker's block of ids, or starts a producer
//! with a transactional id, which fences earlier ones.
use std::sync::Arc;

use odradek_model::{ProducerId, ProducerIdAndEpoch};
use odradek_security::acl::{CLUSTER_NAME, Operation, ResourceType};
use odradek_transactions::{InitProducerId, TransactionRequest};
use odradek_wire::ErrorCode;
use odradek_wire::messages::{InitProducerIdRequest, InitProducerIdResponse};

use super::execute_with_producer_id;
use crate::authorization::{Access, Authorization, Authorize};
use crate::broker::Broker;
use crate::error_table::transaction_code;
use crate::request::{HandlerOutcome, RequestContext};

/// First version with the code `PRODUCER_FENCED`.
const KNOWS_FENCED: i16 = 4;

impl Authorize for InitProducerIdRequest {
    /// A client that may write to any topic may also write idempotently (KIP-679).
    fn authorize(&mut self, access: &Access, _version: i16) -> Authorization<InitProducerIdResponse> {
        if let Some(id) = &self.transactional_id {
            let is_allowed = access.allows(Operation::Write, ResourceType::TransactionalId, id);
            return Authorization::all_or(is_allowed, || failed(ErrorCode::TransactionalIdAuthorizationFailed));
        }
        let is_allowed = access.is_visible(Operation::IdempotentWrite, ResourceType::Cluster, CLUSTER_NAME)
            || access.any_topic(Operation::Write);
        Authorization::all_or(is_allowed, || failed(ErrorCode::ClusterAuthorizationFailed))
    }
}

pub(crate) fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext<'_>,
    request: InitProducerIdRequest,
) -> HandlerOutcome<InitProducerIdResponse> {
    // KIP-360: a producer sends both its previous id and epoch, or neither.
    let is_incomplete = (request.producer_id == -1) != (request.producer_epoch == -1);
    if is_incomplete || request.transactional_id.as_ref().is_some_and(|id| id.is_empty()) {
        return HandlerOutcome::ready(failed(ErrorCode::InvalidRequest));
    }
    if let Some(id) = &request.transactional_id {
        let has_producer = request.producer_id != -1;
        let current = ProducerIdAndEpoch { id: request.producer_id, epoch: request.producer_epoch };
        let init = InitProducerId {
            transactional_id: (**id).into(),
            timeout_ms: request.transaction_timeout_ms,
            current: has_producer.then_some(current),
            spare_producer_id: None,
        };
        let (broker, knows_fenced) = (Arc::clone(broker), context.version >= KNOWS_FENCED);
        let account = context.connection.account();
        return HandlerOutcome::pending(async move {
            let started = execute_with_producer_id(&broker, &account, |spare_producer_id| {
                TransactionRequest::InitProducerId(InitProducerId { spare_producer_id, ..init.clone() })
            });
            let started = started.await.map_err(|error| failed(transaction_code(Some(error), knows_fenced)));
            started.map_or_else(|failed| failed, allocated).into()
        });
    }
    if let Some(id) = broker.transactions.producer_ids.next(&broker.image()) {
        return HandlerOutcome::ready(allocated(ProducerIdAndEpoch { id, epoch: 0 }));
    }
    let broker = Arc::clone(broker);
    HandlerOutcome::pending(async move {
        let id = allocate(&broker).await.map(|id| ProducerIdAndEpoch { id, epoch: 0 });
        id.map_or_else(|| failed(ErrorCode::CoordinatorLoadInProgress), allocated).into()
    })
}

/// A new producer id; `None` if the controller returns none.
pub(super) async fn allocate(broker: &Arc<Broker>) -> Option<ProducerId> {
    if let Some(id) = broker.transactions.producer_ids.next(&broker.image()) {
        return Some(id);
    }
    // Without a registration in the metadata the controller would refuse the request.
    let epoch = || broker.image().broker(broker.id).map(|own| own.epoch);
    broker.transactions.producer_ids.refill(&broker.cluster.controller_client, broker.id, epoch).await
}

fn allocated(producer: ProducerIdAndEpoch) -> InitProducerIdResponse {
    let response = InitProducerIdResponse::default();
    InitProducerIdResponse { producer_id: producer.id, producer_epoch: producer.epoch, ..response }
}

fn failed(code: ErrorCode) -> InitProducerIdResponse {
    InitProducerIdResponse {
        error_code: code.code(),
        producer_id: -1,
        producer_epoch: -1,
        ..InitProducerIdResponse::default()
    }
}
