// SPDX-License-Identifier: Apache-2.0
//! Answers brokers that ask a coordinator to verify that a producer's transaction includes their partitions, or to add
//! those partitions to the transaction.
use std::sync::Arc;

use odradek_coordinator::journal_partition;
use odradek_model::{ProducerIdAndEpoch, TRANSACTIONS_TOPIC};
use odradek_transactions::{AddPartitions, TopicPartitions, TransactionRequest, TransactionResponse, VerifyPartitions};
use odradek_wire::ErrorCode;
use odradek_wire::messages::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, AddPartitionsToTxnResult,
    AddPartitionsToTxnTopic, AddPartitionsToTxnTopicResult, AddPartitionsToTxnTransaction,
};

use super::Transactions;
use crate::error_table::transaction_code;

/// Handles a request of a broker, or of this one. Transactions whose journal takes too long get an error after which their
/// producers retry.
pub(crate) async fn answer_brokers(
    transactions: &Arc<Transactions>,
    request: AddPartitionsToTxnRequest,
) -> AddPartitionsToTxnResponse {
    let count = transactions.replicas.image().topic(TRANSACTIONS_TOPIC).map_or(0, |topic| topic.partitions.len());
    let (topic, count) = (Arc::<str>::from(TRANSACTIONS_TOPIC), i32::try_from(count).unwrap_or(i32::MAX).max(1));
    let ids = request.transactions.iter().map(|transaction| &transaction.transactional_id);
    let journals = ids.map(|id| (Arc::clone(&topic), journal_partition(id, count))).collect();
    let start = |index: usize| answer_one(Arc::clone(transactions), request.transactions[index].clone());
    let answers = transactions.answers.run(journals, start).await;
    let results = answers.into_iter().zip(&request.transactions).map(|(answer, transaction)| {
        answer.unwrap_or_else(|| AddPartitionsToTxnResult {
            transactional_id: transaction.transactional_id.detached(),
            topic_results: results(&transaction.topics, |_, _| ErrorCode::CoordinatorNotAvailable),
        })
    });
    AddPartitionsToTxnResponse { results_by_transaction: results.collect(), ..AddPartitionsToTxnResponse::default() }
}

/// The result, and whether the coordinator has reached the replicas of its journal.
async fn answer_one(
    transactions: Arc<Transactions>,
    transaction: AddPartitionsToTxnTransaction,
) -> (AddPartitionsToTxnResult, bool) {
    let AddPartitionsToTxnTransaction { transactional_id, producer_id, producer_epoch, verify_only, topics } =
        transaction;
    let id: Arc<str> = (*transactional_id).into();
    let producer = ProducerIdAndEpoch { id: producer_id, epoch: producer_epoch };
    let partitions = partitions(&topics);
    let request = if verify_only {
        TransactionRequest::VerifyPartitions(VerifyPartitions { transactional_id: id, producer, partitions })
    } else if let Some(topic_results) = refuse_unknown(&transactions, &topics) {
        return (AddPartitionsToTxnResult { transactional_id, topic_results }, false);
    } else {
        TransactionRequest::AddPartitions(AddPartitions { transactional_id: id, producer, partitions })
    };
    let response = transactions.coordinators.execute(request).await;
    let is_success = response.is_decided();
    let (missing, error) = match response {
        TransactionResponse::Verified(Ok(missing)) => (missing, None),
        TransactionResponse::Verified(Err(error)) => (TopicPartitions::new(), Some(error)),
        TransactionResponse::Added(added) => (TopicPartitions::new(), added.err()),
        _ => unreachable!("the response has the kind of its request"),
    };
    let topic_results = results(&topics, |topic, partition| {
        let is_missing = missing.get(topic).is_some_and(|partitions| partitions.contains(&partition));
        if is_missing { ErrorCode::TransactionAbortable } else { transaction_code(error, true) }
    });
    (AddPartitionsToTxnResult { transactional_id, topic_results }, is_success)
}

/// The results if this broker's metadata lacks one of the partitions, and so none may be added: its marker would be dropped
/// like that of a deleted partition.
pub(crate) fn refuse_unknown(
    transactions: &Transactions,
    topics: &[AddPartitionsToTxnTopic],
) -> Option<Vec<AddPartitionsToTxnTopicResult>> {
    let image = transactions.replicas.image();
    let exists = |topic: &str, partition: i32| {
        let partitions = image.topic(topic).map_or(0, |topic| topic.partitions.len());
        usize::try_from(partition).is_ok_and(|partition| partition < partitions)
    };
    let has_unknown = topics.iter().any(|topic| topic.partitions.iter().any(|at| !exists(&topic.name, *at)));
    has_unknown.then(|| {
        results(topics, |topic, partition| {
            let exists = exists(topic, partition);
            if exists { ErrorCode::OperationNotAttempted } else { ErrorCode::UnknownTopicOrPartition }
        })
    })
}

pub(crate) fn partitions(topics: &[AddPartitionsToTxnTopic]) -> TopicPartitions {
    let mut partitions = TopicPartitions::new();
    for topic in topics {
        partitions.entry((*topic.name).into()).or_default().extend(&topic.partitions);
    }
    partitions
}

pub(crate) fn results(
    topics: &[AddPartitionsToTxnTopic],
    code: impl Fn(&str, i32) -> ErrorCode,
) -> Vec<AddPartitionsToTxnTopicResult> {
    let result = |topic: &AddPartitionsToTxnTopic| {
        let partitions = topic.partitions.iter().map(|partition| AddPartitionsToTxnPartitionResult {
            partition_index: *partition,
            partition_error_code: code(&topic.name, *partition).code(),
        });
        AddPartitionsToTxnTopicResult { name: topic.name.detached(), results_by_partition: partitions.collect() }
    };
    topics.iter().map(result).collect()
}
