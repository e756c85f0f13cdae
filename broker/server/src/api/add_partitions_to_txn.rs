// SPDX-License-Identifier: Apache-2.0
//! AddPartitionsToTxn (24): adds partitions to a producer's transaction.
//!
//! Clients send versions up to 3, for one transaction. Brokers send versions 4 and 5, to add or verify the partitions
//! of several transactions at once (KIP-890).
use std::collections::HashSet;
use std::sync::Arc;

use odradek_model::ProducerIdAndEpoch;
use odradek_security::acl::{Operation, ResourceType};
use odradek_transactions::{AddPartitions, TransactionRequest, TransactionResponse};
use odradek_wire::ErrorCode;
use odradek_wire::messages::{AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, AddPartitionsToTxnTopicResult};

use crate::authorization::{Access, Authorization, Authorize};
use crate::broker::Broker;
use crate::error_table::transaction_code;
use crate::request::{HandlerOutcome, RequestContext};
use crate::transactions::{answer_brokers, partitions, refuse_unknown, results};

/// First version for brokers.
const FOR_BROKERS: i16 = 4;
/// First version with the code `PRODUCER_FENCED`.
const KNOWS_FENCED: i16 = 2;

impl Authorize for AddPartitionsToTxnRequest {
    fn authorize(&mut self, access: &Access, version: i16) -> Authorization<AddPartitionsToTxnResponse> {
        if version >= FOR_BROKERS {
            return Authorization::all_or(access.cluster(Operation::ClusterAction), || AddPartitionsToTxnResponse {
                error_code: ErrorCode::ClusterAuthorizationFailed.code(),
                ..AddPartitionsToTxnResponse::default()
            });
        }
        let topics = std::mem::take(&mut self.v3_and_below_topics);
        if !access.allows(Operation::Write, ResourceType::TransactionalId, &self.v3_and_below_transactional_id) {
            let code = ErrorCode::TransactionalIdAuthorizationFailed;
            return Authorization::Refused(to_client(results(&topics, |_, _| code)));
        }
        let refused: HashSet<_> = topics
            .iter()
            .filter(|topic| !access.topic(Operation::Write, &topic.name))
            .map(|topic| topic.name.clone())
            .collect();
        if refused.is_empty() {
            self.v3_and_below_topics = topics;
            return Authorization::Granted;
        }
        // All partitions are added, or none.
        Authorization::Refused(to_client(results(&topics, |topic, _| {
            let is_refused = refused.contains(topic);
            if is_refused { ErrorCode::TopicAuthorizationFailed } else { ErrorCode::OperationNotAttempted }
        })))
    }
}

pub(crate) fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext<'_>,
    request: AddPartitionsToTxnRequest,
) -> HandlerOutcome<AddPartitionsToTxnResponse> {
    let (broker, version) = (Arc::clone(broker), context.version);
    if version >= FOR_BROKERS {
        return HandlerOutcome::pending(async move { answer_brokers(&broker.transactions, request).await.into() });
    }
    let topics = request.v3_and_below_topics;
    if let Some(refused) = refuse_unknown(&broker.transactions, &topics) {
        return HandlerOutcome::ready(to_client(refused));
    }
    let id = (*request.v3_and_below_transactional_id).into();
    let producer =
        ProducerIdAndEpoch { id: request.v3_and_below_producer_id, epoch: request.v3_and_below_producer_epoch };
    let add = AddPartitions { transactional_id: id, producer, partitions: partitions(&topics) };
    HandlerOutcome::pending(async move {
        let added = broker.transactions.coordinators.execute(TransactionRequest::AddPartitions(add)).await;
        let TransactionResponse::Added(added) = added else { unreachable!("the response has the kind of its request") };
        let code = transaction_code(added.err(), version >= KNOWS_FENCED);
        to_client(results(&topics, |_, _| code)).into()
    })
}

fn to_client(results: Vec<AddPartitionsToTxnTopicResult>) -> AddPartitionsToTxnResponse {
    AddPartitionsToTxnResponse { results_by_topic_v3_and_below: results, ..AddPartitionsToTxnResponse::default() }
}
