// SPDX-License-Identifier: Apache-2.0
//! EndTxn (26): commits or aborts a producer's transaction.
//!
//! The response is sent once the decision is committed, and the partitions get their markers afterwards. From version 5
//! on, the response contains the producer id and epoch for the next transaction (KIP-890).
use std::sync::Arc;

use odradek_model::{ProducerIdAndEpoch, TransactionVersion};
use odradek_security::acl::{Operation, ResourceType};
use odradek_transactions::{EndTransaction, TransactionRequest};
use odradek_wire::ErrorCode;
use odradek_wire::messages::{EndTxnRequest, EndTxnResponse};

use super::execute_with_producer_id;
use crate::authorization::{Access, Authorization, Authorize};
use crate::broker::Broker;
use crate::error_table::transaction_code;
use crate::request::{HandlerOutcome, RequestContext};

/// First version of clients whose transactions have an epoch each.
const EPOCH_PER_TRANSACTION: i16 = 5;
/// First version with the code `PRODUCER_FENCED`.
const KNOWS_FENCED: i16 = 2;

impl Authorize for EndTxnRequest {
    fn authorize(&mut self, access: &Access, _version: i16) -> Authorization<EndTxnResponse> {
        let is_allowed = access.allows(Operation::Write, ResourceType::TransactionalId, &self.transactional_id);
        Authorization::all_or(is_allowed, || failed(ErrorCode::TransactionalIdAuthorizationFailed))
    }
}

pub(crate) fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext<'_>,
    request: EndTxnRequest,
) -> HandlerOutcome<EndTxnResponse> {
    let (broker, request_version) = (Arc::clone(broker), context.version);
    let is_v2 = request_version >= EPOCH_PER_TRANSACTION;
    let end = EndTransaction {
        transactional_id: (*request.transactional_id).into(),
        producer: ProducerIdAndEpoch { id: request.producer_id, epoch: request.producer_epoch },
        is_commit: request.committed,
        version: if is_v2 { TransactionVersion::V2 } else { TransactionVersion::V1 },
        spare_producer_id: None,
    };
    let account = context.connection.account();
    HandlerOutcome::pending(async move {
        let ended = execute_with_producer_id(&broker, &account, |spare_producer_id| {
            TransactionRequest::EndTransaction(EndTransaction { spare_producer_id, ..end.clone() })
        });
        match ended.await {
            Ok(next) if is_v2 => {
                let response = EndTxnResponse::default();
                EndTxnResponse { producer_id: next.id, producer_epoch: next.epoch, ..response }.into()
            }
            Ok(_) => EndTxnResponse::default().into(),
            Err(error) => failed(transaction_code(Some(error), request_version >= KNOWS_FENCED)).into(),
        }
    })
}

fn failed(code: ErrorCode) -> EndTxnResponse {
    EndTxnResponse { error_code: code.code(), ..EndTxnResponse::default() }
}
