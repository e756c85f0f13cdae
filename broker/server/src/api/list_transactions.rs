// SPDX-License-Identifier: Apache-2.0
//! ListTransactions (66): the transactional ids that this broker coordinates. Tools send it to all brokers.
use std::sync::Arc;

use odradek_security::acl::{Operation, ResourceType};
use odradek_transactions::{IdPattern, TransactionFilter, TransactionState};
use odradek_wire::messages::{ListTransactionsRequest, ListTransactionsResponse, ListedTransaction};
use odradek_wire::{ErrorCode, Text};

use crate::authorization::{Access, Authorization, Authorize, RefusedItems};
use crate::broker::Broker;
use crate::error_table::transaction_code;
use crate::report_limits::in_turns;
use crate::request::{HandlerOutcome, RequestContext};

/// States that Kafka's transactional ids have for a moment. They are known, but no id is in one of them.
const NEVER_SEEN: [&str; 2] = ["Dead", "PrepareEpochFence"];

impl Authorize for ListTransactionsRequest {
    fn authorize(&mut self, access: &Access, _version: i16) -> Authorization<ListTransactionsResponse> {
        let access = access.clone();
        let show = move |transaction: &mut ListedTransaction| {
            access.is_visible(Operation::Describe, ResourceType::TransactionalId, &transaction.transactional_id)
        };
        Authorization::visible(|response| &mut response.transaction_states, show, RefusedItems::none())
    }
}

pub(crate) fn handle(
    broker: &Arc<Broker>,
    _context: &RequestContext<'_>,
    request: ListTransactionsRequest,
) -> HandlerOutcome<ListTransactionsResponse> {
    let id_pattern = match request.transactional_id_pattern.as_deref().filter(|pattern| !pattern.is_empty()) {
        None => None,
        Some(pattern) => match IdPattern::new(pattern) {
            Ok(pattern) => Some(pattern),
            Err(_) => return failed(ErrorCode::InvalidRegularExpression),
        },
    };
    let states = request.state_filters.iter().filter_map(|name| TransactionState::from_name(name)).collect();
    let filter = TransactionFilter {
        producer_ids: request.producer_id_filters.into_iter().collect(),
        states: (!request.state_filters.is_empty()).then_some(states),
        min_duration_ms: Some(request.duration_filter).filter(|duration| *duration >= 0),
    };
    let mut transactions = match broker.transactions.coordinators.list(&filter) {
        Ok(transactions) => transactions,
        Err(error) => return failed(transaction_code(Some(error), true)),
    };
    if let Some(pattern) = id_pattern {
        transactions = match pattern.select(transactions, || broker.platform.clock.monotonic()) {
            Ok(selected) => selected,
            Err(_) => return failed(ErrorCode::InvalidRegularExpression),
        };
    }
    // A client that describes only the first transactions then gets some of each account.
    let transactions = in_turns(transactions, |transaction| (transaction.account.clone(), 1));
    let listed = transactions.iter().map(|transaction| ListedTransaction {
        transactional_id: (&*transaction.transactional_id).into(),
        producer_id: transaction.producer_id,
        transaction_state: transaction.state.name().into(),
    });
    HandlerOutcome::ready(ListTransactionsResponse {
        transaction_states: listed.collect(),
        unknown_state_filters: unknown_states(&request.state_filters),
        ..ListTransactionsResponse::default()
    })
}

fn unknown_states(names: &[Text]) -> Vec<Text> {
    let is_unknown = |name: &&Text| TransactionState::from_name(name).is_none() && !NEVER_SEEN.contains(&&***name);
    let mut unknown: Vec<Text> = names.iter().filter(is_unknown).cloned().collect();
    unknown.sort_unstable();
    unknown.dedup();
    unknown
}

fn failed(code: ErrorCode) -> HandlerOutcome<ListTransactionsResponse> {
    HandlerOutcome::ready(ListTransactionsResponse { error_code: code.code(), ..ListTransactionsResponse::default() })
}
