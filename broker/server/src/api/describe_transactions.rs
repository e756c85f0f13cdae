// SPDX-License-Identifier: Apache-2.0
//! DescribeTransactions (65): the transactions of transactional ids that this broker coordinates.
use std::collections::HashSet;
use std::sync::Arc;

use odradek_security::acl::{Operation, ResourceType};
use odradek_transactions::{TransactionDescription, TransactionError};
use odradek_wire::ErrorCode;
use odradek_wire::messages::{
    DescribeTransactionsRequest, DescribeTransactionsResponse, DescribedTransaction, TransactionTopic,
};
use uuid::Uuid;

use crate::authorization::{Access, Authorization, Authorize, refuse};
use crate::broker::Broker;
use crate::error_table::transaction_code;
use crate::request::{HandlerOutcome, RequestContext};

impl Authorize for DescribeTransactionsRequest {
    /// Shows only the topics that the client may describe.
    fn authorize(&mut self, access: &Access, _version: i16) -> Authorization<DescribeTransactionsResponse> {
        let refused = refuse(
            &mut self.transactional_ids,
            |id| access.allows(Operation::Describe, ResourceType::TransactionalId, id),
            |id| DescribedTransaction {
                transactional_id: id.detached(),
                error_code: ErrorCode::TransactionalIdAuthorizationFailed.code(),
                ..DescribedTransaction::default()
            },
        );
        let access = access.clone();
        let show = move |transaction: &mut DescribedTransaction| {
            transaction.topics.retain(|topic| access.is_topic_visible(&topic.topic, Uuid::nil()));
            true
        };
        Authorization::visible(|response| &mut response.transaction_states, show, refused)
    }
}

pub(crate) fn handle(
    broker: &Arc<Broker>,
    _context: &RequestContext<'_>,
    request: DescribeTransactionsRequest,
) -> HandlerOutcome<DescribeTransactionsResponse> {
    let mut space = broker.limits.memory.response();
    let mut distinct = HashSet::new();
    let transactions = request.transactional_ids.iter().filter(|id| distinct.insert(&***id)).map(|id| {
        let described = if id.is_empty() {
            Err(TransactionError::InvalidTransactionalId)
        } else if space.is_full() {
            // The Java client requests it again, without those that were answered.
            Err(TransactionError::CoordinatorLoadInProgress)
        } else {
            broker.transactions.coordinators.describe(id)
        };
        let described = described.map_or_else(
            |error| DescribedTransaction {
                error_code: transaction_code(Some(error), true).code(),
                ..DescribedTransaction::default()
            },
            describe,
        );
        let described = DescribedTransaction { transactional_id: id.clone(), ..described };
        space.take(&described);
        described
    });
    let transaction_states = transactions.collect();
    HandlerOutcome::ready(DescribeTransactionsResponse {
        transaction_states,
        ..DescribeTransactionsResponse::default()
    })
}

fn describe(transaction: TransactionDescription) -> DescribedTransaction {
    let topics = transaction.partitions.into_iter().map(|(topic, partitions)| TransactionTopic {
        topic: (&*topic).into(),
        partitions: partitions.into_iter().collect(),
    });
    DescribedTransaction {
        transaction_state: transaction.state.name().into(),
        transaction_timeout_ms: transaction.timeout_ms,
        transaction_start_time_ms: transaction.started_ms,
        producer_id: transaction.producer.id,
        producer_epoch: transaction.producer.epoch,
        topics: topics.collect(),
        ..DescribedTransaction::default()
    }
}
