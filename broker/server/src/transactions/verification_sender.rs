// SPDX-License-Identifier: Apache-2.0
//! Sends the verification requests of this broker's partitions to transaction coordinators, and returns the answers to
//! the partitions.
//!
//! [`VerificationSender`] decides which lane a request takes, how requests are batched, and what a response means.
use std::sync::Arc;
use std::time::{Duration, Instant};

use odradek_coordinator_tasks::leader_of;
use odradek_model::CoordinatorKind;
use odradek_peers::PeerLane;
use odradek_replication_tasks::PendingVerification;
use odradek_transactions::{
    AddPartitions, Answer, TopicPartitions, TransactionError, TransactionRequest, TransactionResponse,
    VERIFICATION_TIMEOUT_MS, VerificationLane, VerificationRequest, VerificationSender, VerifyPartitions,
};
use odradek_wire::ErrorCode;
use odradek_wire::messages::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResult, AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::{Transactions, answer_brokers};

const TIMEOUT: Duration = Duration::from_millis(VERIFICATION_TIMEOUT_MS as u64);
/// Maximum number of verifications that are taken before the next requests are sent.
const MAX_RECEIVED: usize = 1_000;

/// Answers the verifications of all partitions until `stopping`.
pub(super) async fn run(
    transactions: Arc<Transactions>,
    runtime: Handle,
    mut verifications: mpsc::UnboundedReceiver<PendingVerification>,
    stopping: CancellationToken,
) {
    let mut sender = VerificationSender::<PendingVerification>::default();
    // One response at most for each lane.
    let (respond, mut responses) = mpsc::unbounded_channel::<(VerificationLane, Option<Vec<Answer>>)>();
    let mut received = Vec::new();
    loop {
        tokio::select! {
            biased;
            () = stopping.cancelled() => return,
            Some((lane, answers)) = responses.recv() => sender.responded(lane, answers.as_deref()),
            1.. = verifications.recv_many(&mut received, MAX_RECEIVED) => {}
        }
        for verification in received.drain(..) {
            let (check, replica) = (verification.check().clone(), verification.replica());
            let partition = (replica.topic.as_str().into(), replica.index);
            let coordinator =
                leader_of(&transactions.replicas.image(), CoordinatorKind::Transaction, &check.transactional_id);
            sender.add(verification, check, partition, coordinator);
        }
        for request in sender.take_requests() {
            let (asking, respond) = (Arc::clone(&transactions), respond.clone());
            transactions.failure.spawn(&runtime, "a request with transaction checks", async move {
                // Fails only if the broker stops.
                let _ = respond.send((request.lane, ask(&asking, &request).await));
            });
        }
        let answers = sender.take_answers();
        if !answers.is_empty() {
            let failures = answers.iter().filter(|(_, answer)| answer.is_err()).count();
            transactions.metrics.transactions.check_failures.inc_by(failures as u64);
            // An answer appends the batches that waited for it, which must not delay the other lanes.
            transactions.failure.spawn(&runtime, "answers to transaction checks", async move {
                for (verification, answer) in answers {
                    verification.answer(answer);
                }
            });
        }
    }
}

/// `None` without a response.
async fn ask(transactions: &Arc<Transactions>, request: &VerificationRequest) -> Option<Vec<Answer>> {
    let (coordinator, lane) = request.lane;
    let asked = request.transactions.iter().filter_map(to_wire).collect();
    let request = AddPartitionsToTxnRequest { transactions: asked, ..AddPartitionsToTxnRequest::default() };
    let begun = Instant::now();
    let response = if coordinator == transactions.replicas.id {
        Ok(answer_brokers(transactions, request).await)
    } else {
        transactions.peers.call(coordinator, PeerLane::Transactions(lane), &request, TIMEOUT).await
    };
    transactions.metrics.transactions.check_time.observe(begun.elapsed());
    match response {
        Ok(response) => Some(response.results_by_transaction.iter().map(from_wire).collect()),
        Err(error) => {
            tracing::info!(coordinator = coordinator.0, %error, "transaction coordinator did not respond; producers retry");
            None
        }
    }
}

fn to_wire(request: &TransactionRequest) -> Option<AddPartitionsToTxnTransaction> {
    let (TransactionRequest::AddPartitions(AddPartitions { transactional_id, producer, partitions })
    | TransactionRequest::VerifyPartitions(VerifyPartitions { transactional_id, producer, partitions })) = request
    else {
        return None;
    };
    let topics = partitions.iter().map(|(name, indexes)| AddPartitionsToTxnTopic {
        name: (&**name).into(),
        partitions: indexes.iter().copied().collect(),
    });
    Some(AddPartitionsToTxnTransaction {
        transactional_id: (&**transactional_id).into(),
        producer_id: producer.id,
        producer_epoch: producer.epoch,
        verify_only: matches!(request, TransactionRequest::VerifyPartitions(_)),
        topics: topics.collect(),
    })
}

/// The wire has a code for each partition of the request. All but `TRANSACTION_ABORTABLE` are about the whole transaction.
fn from_wire(result: &AddPartitionsToTxnResult) -> Answer {
    let id = (*result.transactional_id).into();
    let mut missing = TopicPartitions::new();
    for topic in &result.topic_results {
        for partition in &topic.results_by_partition {
            let error = match ErrorCode::from_code(partition.partition_error_code) {
                Some(ErrorCode::None) => continue,
                Some(ErrorCode::TransactionAbortable) => {
                    missing.entry((*topic.name).into()).or_default().insert(partition.partition_index);
                    continue;
                }
                Some(ErrorCode::ProducerFenced | ErrorCode::InvalidProducerEpoch) => TransactionError::ProducerFenced,
                Some(ErrorCode::InvalidTxnState) => TransactionError::InvalidTransactionState,
                Some(ErrorCode::InvalidProducerIdMapping) => TransactionError::InvalidProducerIdMapping,
                Some(ErrorCode::ConcurrentTransactions) => TransactionError::ConcurrentTransactions,
                _ => TransactionError::CoordinatorNotAvailable,
            };
            return (id, TransactionResponse::Verified(Err(error)));
        }
    }
    (id, TransactionResponse::Verified(Ok(missing)))
}
