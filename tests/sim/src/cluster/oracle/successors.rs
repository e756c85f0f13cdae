// SPDX-License-Identifier: Apache-2.0
//! Checks that a transaction coordinator stops deciding requests once its successor has acknowledged a change.
//!
//! For a request that arrives after that point, the old coordinator must not confirm or change a transaction, or fence
//! a producer. Such a response is wrong even if no consumer notices it in the rest of the history.

use std::collections::BTreeMap;
use std::sync::Arc;

use odradek_model::{LeaderEpoch, TopicIdPartition, TransactionVersion};
use odradek_transactions::{TransactionRequest, TransactionResponse};

use super::{Violation, ViolationKind};
use crate::cluster::message::{CallId, Response};

/// A leader epoch of a journal, and the broker that leads in it.
type Term = (LeaderEpoch, usize);

#[derive(Debug)]
struct Received {
    transactional_id: Arc<str>,
    journal: TopicIdPartition,
    term: Term,
    /// The successor that had acknowledged a change when the request arrived.
    successor: Option<Term>,
}

#[derive(Debug, Default)]
pub(in crate::cluster) struct Successors {
    /// The latest coordinator of each journal that has acknowledged a change.
    latest: BTreeMap<TopicIdPartition, Term>,
    requests: BTreeMap<CallId, Vec<Received>>,
}

impl Successors {
    /// Whether another broker has acknowledged a change in a later leader epoch.
    pub(in crate::cluster) fn has_successor(&self, journal: TopicIdPartition, term: Term) -> bool {
        self.successor(journal, term).is_some()
    }

    fn successor(&self, journal: TopicIdPartition, term: Term) -> Option<Term> {
        self.latest.get(&journal).copied().filter(|latest| latest.0 > term.0 && latest.1 != term.1)
    }

    /// A request reaches the coordinator of this journal.
    pub(in crate::cluster) fn received(
        &mut self,
        call: CallId,
        request: &TransactionRequest,
        journal: TopicIdPartition,
        term: Term,
    ) {
        // The epoch of the producer tells which transaction it is, so a predecessor may repeat its response.
        if matches!(request, TransactionRequest::EndTransaction(end) if end.version == TransactionVersion::V2) {
            return;
        }
        let successor = self.successor(journal, term);
        let transactional_id = Arc::clone(request.transactional_id());
        self.requests.entry(call).or_default().push(Received { transactional_id, journal, term, successor });
    }

    pub(in crate::cluster) fn responded(&mut self, call: CallId, response: &Response) -> Result<(), Violation> {
        for Received { transactional_id, journal, term, successor } in self.requests.remove(&call).unwrap_or_default() {
            let response = match response {
                Response::Transaction(response) => Some(response),
                Response::Answers(_, answers) => answers.iter().find(|(id, _)| *id == transactional_id).map(|(_, r)| r),
                _ => None,
            };
            let is_change = match response {
                Some(TransactionResponse::Producer(Ok(_)) | TransactionResponse::Added(Ok(()))) => true,
                Some(response) if response.is_decided() => false,
                _ => continue,
            };
            if let Some(successor) = successor {
                return Err(Violation::new(
                    ViolationKind::ReplacedCoordinatorAnswered,
                    format!(
                        "coordinator {term:?} of {transactional_id} responds {response:?} after its successor {successor:?}"
                    ),
                ));
            }
            if is_change {
                let latest = self.latest.entry(journal).or_insert(term);
                *latest = term.max(*latest);
            }
        }
        Ok(())
    }
}
