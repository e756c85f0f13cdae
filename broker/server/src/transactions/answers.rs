// SPDX-License-Identifier: Apache-2.0
//! Answers brokers whose partitions ask whether a producer's transaction includes them, or which include them.
use std::sync::Arc;

use odradek_model::ProducerIdAndEpoch;
use odradek_transactions::{
    AddPartitions, TopicPartitions, TransactionError, TransactionRequest, TransactionResponse, VerifyPartitions,
};
use odradek_wire::ErrorCode;
use odradek_wire::messages::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, AddPartitionsToTxnResult,
    AddPartitionsToTxnTopic, AddPartitionsToTxnTopicResult, AddPartitionsToTxnTransaction,
};

use crate::broker::Broker;
use crate::error_table::transaction_code;

/// Handles a request of a broker, or of this one. Transactions that wait do not delay each other.
pub(crate) async fn answer_brokers(
    broker: &Arc<Broker>,
    request: AddPartitionsToTxnRequest,
) -> AddPartitionsToTxnResponse {
    let mut answers = Vec::with_capacity(request.transactions.len());
    for transaction in request.transactions {
        let broker = Arc::clone(broker);
        #[expect(clippy::disallowed_methods, reason = "a panic ends only this request, which is sent again")]
        answers.push(tokio::spawn(async move { answer_one(&broker, transaction).await }));
    }
    let mut response = AddPartitionsToTxnResponse::default();
    for answer in answers {
        // Without a result, the sender asks again.
        response.results_by_transaction.extend(answer.await);
    }
    response
}

async fn answer_one(broker: &Arc<Broker>, transaction: AddPartitionsToTxnTransaction) -> AddPartitionsToTxnResult {
    let AddPartitionsToTxnTransaction { transactional_id, producer_id, producer_epoch, verify_only, topics } =
        transaction;
    let id: Arc<str> = (*transactional_id).into();
    let producer = ProducerIdAndEpoch { id: producer_id, epoch: producer_epoch };
    let coordinators = &broker.transactions.coordinators;
    let (missing, error) = if verify_only {
        let verify = VerifyPartitions { transactional_id: Arc::clone(&id), producer, partitions: partitions(&topics) };
        let verified = coordinators.execute(TransactionRequest::VerifyPartitions(verify)).await;
        // Another coordinator may have ended the transaction.
        let verified = if coordinators.confirm(&id).await {
            verified
        } else {
            TransactionResponse::Verified(Err(TransactionError::NotCoordinator))
        };
        match verified {
            TransactionResponse::Verified(Ok(missing)) => (missing, None),
            TransactionResponse::Verified(Err(error)) => (TopicPartitions::new(), Some(error)),
            _ => unreachable!("the response has the kind of its request"),
        }
    } else if let Some(topic_results) = refuse_unknown(broker, &topics) {
        return AddPartitionsToTxnResult { transactional_id, topic_results };
    } else {
        let add = AddPartitions { transactional_id: id, producer, partitions: partitions(&topics) };
        match coordinators.execute(TransactionRequest::AddPartitions(add)).await {
            TransactionResponse::Added(added) => (TopicPartitions::new(), added.err()),
            _ => unreachable!("the response has the kind of its request"),
        }
    };
    let topic_results = results(&topics, |topic, partition| {
        let is_missing = missing.get(topic).is_some_and(|partitions| partitions.contains(&partition));
        if is_missing { ErrorCode::TransactionAbortable } else { transaction_code(error, true) }
    });
    AddPartitionsToTxnResult { transactional_id, topic_results }
}

/// The results if this broker's metadata lacks one of the partitions, and so none may be added: its marker would be dropped
/// like that of a deleted partition.
pub(crate) fn refuse_unknown(
    broker: &Broker,
    topics: &[AddPartitionsToTxnTopic],
) -> Option<Vec<AddPartitionsToTxnTopicResult>> {
    let image = broker.image();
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
