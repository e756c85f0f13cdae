// SPDX-License-Identifier: Apache-2.0
//! Lists, describes and aborts transactions.

use odradek_client::{Client, OPEN_STATES};
use odradek_model::{Offset, Timestamp, TopicName, TopicPartition};
use schemars::JsonSchema;
use serde::Serialize;

use crate::error::Error;

/// A transactional id in the list.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ListedTransaction {
    /// Id of the broker that coordinates the transactional id.
    pub coordinator: i32,
    /// Id of its producer.
    pub producer_id: i64,
    /// Kafka's name of the state, such as `Ongoing`.
    pub state: String,
    /// The transactional id.
    pub transactional_id: String,
}

/// The transactional ids, ordered by name; with `only_open` those with a transaction that has not ended.
///
/// # Errors
/// Fails if any broker cannot be reached or returns an error, for example because a coordinator is still loading.
pub async fn list(client: &mut Client, only_open: bool) -> Result<Vec<ListedTransaction>, Error> {
    let transactions = client.transactions(if only_open { &OPEN_STATES } else { &[] }).await?;
    let listed = transactions.into_iter().map(|(transaction, coordinator)| ListedTransaction {
        coordinator,
        producer_id: transaction.producer_id,
        state: transaction.transaction_state.into(),
        transactional_id: transaction.transactional_id.into(),
    });
    Ok(listed.collect())
}

/// A transaction that is open in a partition. Consumers with `read_committed` wait there for its end.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct OpenTransaction {
    /// First offset of the transaction in the partition.
    pub first_offset: Offset,
    /// Timestamp of the producer's last write, in milliseconds.
    pub last_timestamp: Timestamp,
    /// Index of the partition.
    pub partition: i32,
    /// Epoch of the producer.
    pub producer_epoch: i32,
    /// Id of the producer.
    pub producer_id: i64,
    /// Name of the topic.
    pub topic: String,
    /// Null if no coordinator ends the transaction.
    pub transactional_id: Option<String>,
}

/// The open transactions in a topic, ordered by partition and offset.
///
/// # Errors
/// Fails if the topic does not exist, or if a leader or a transaction coordinator is unavailable or rejects a request.
pub async fn list_in_topic(client: &mut Client, topic: &TopicName) -> Result<Vec<OpenTransaction>, Error> {
    let open = client.open_transactions(topic).await?.into_iter().map(|open| OpenTransaction {
        first_offset: open.producer.current_txn_start_offset,
        last_timestamp: open.producer.last_timestamp,
        partition: open.partition.partition,
        producer_epoch: open.producer.producer_epoch,
        producer_id: open.producer.producer_id,
        topic: topic.to_string(),
        transactional_id: open.transactional_id,
    });
    Ok(open.collect())
}

/// A transactional id with its last transaction.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DescribedTransaction {
    /// Id of the broker that coordinates the transactional id.
    pub coordinator: i32,
    /// The partitions in which the transaction has not ended.
    pub partitions: Vec<TransactionPartition>,
    /// Epoch of the producer.
    pub producer_epoch: i16,
    /// Id of the producer.
    pub producer_id: i64,
    /// When the transaction began, in milliseconds; null before the first one.
    pub start_timestamp: Option<Timestamp>,
    /// Kafka's name of the state, such as `Ongoing`.
    pub state: String,
    /// The coordinator aborts a transaction that takes longer.
    pub timeout_ms: i32,
    /// The transactional id.
    pub transactional_id: String,
}

impl DescribedTransaction {
    /// Whether the transaction has not ended in all of its partitions.
    pub fn is_open(&self) -> bool {
        OPEN_STATES.contains(&self.state.as_str())
    }
}

/// A partition of a transaction.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct TransactionPartition {
    /// Index of the partition.
    pub partition: i32,
    /// Name of the topic.
    pub topic: String,
}

/// Describes a transactional id.
///
/// # Errors
/// Fails if the id does not exist, the account may not describe it, or its coordinator is unavailable.
pub async fn describe(client: &mut Client, id: &str) -> Result<DescribedTransaction, Error> {
    let (described, coordinator) = client.describe_transaction(id).await?;
    let partitions = described.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|index| TransactionPartition { partition: *index, topic: topic.topic.to_string() })
    });
    Ok(DescribedTransaction {
        coordinator,
        partitions: partitions.collect(),
        producer_epoch: described.producer_epoch,
        producer_id: described.producer_id,
        start_timestamp: Some(described.transaction_start_time_ms).filter(|start| *start >= 0),
        state: described.transaction_state.to_string(),
        timeout_ms: described.transaction_timeout_ms,
        transactional_id: id.to_owned(),
    })
}

/// A transaction that can be aborted.
#[derive(Clone, Debug)]
pub struct AbortPlan(Abort);

#[derive(Clone, Debug)]
enum Abort {
    ByCoordinator(DescribedTransaction),
    InPartition(odradek_client::OpenTransaction),
}

/// Checks that a transactional id has a transaction that can be aborted. Changes nothing.
///
/// # Errors
/// Returns [`Error::Conflict`] if the id has no open transaction, or if its transaction is already committed. Also
/// fails if the id cannot be described.
pub async fn plan_abort(client: &mut Client, id: &str) -> Result<AbortPlan, Error> {
    let described = describe(client, id).await?;
    match described.state.as_str() {
        "Ongoing" | "PrepareAbort" => Ok(AbortPlan(Abort::ByCoordinator(described))),
        "PrepareCommit" => Err(Error::Conflict(format!(
            "the transaction of {id} is committed already, and cannot be aborted; its partitions learn that as soon as \
             they have leaders and enough in-sync replicas"
        ))),
        state => Err(Error::Conflict(format!(
            "transactional id {id} has no open transaction (its state is {state}); `odradek transaction list --open` \
             lists the open ones"
        ))),
    }
}

/// Checks that a transaction which no coordinator ends begins at this offset. Changes nothing.
///
/// # Errors
/// Returns [`Error::Conflict`] if no open transaction begins at the offset, or if a coordinator still manages it. Also
/// fails if the topic's open transactions cannot be listed.
pub async fn plan_abort_in_partition(
    client: &mut Client,
    partition: &TopicPartition,
    offset: Offset,
) -> Result<AbortPlan, Error> {
    let topic = &partition.topic;
    let mut open = client.open_transactions(topic).await?.into_iter();
    let Some(transaction) =
        open.find(|open| open.partition == *partition && open.producer.current_txn_start_offset == offset)
    else {
        return Err(Error::Conflict(format!(
            "no open transaction begins at offset {offset} of partition {partition}; `odradek transaction list --topic \
             {topic}` lists them"
        )));
    };
    if let Some(id) = &transaction.transactional_id {
        return Err(Error::Conflict(format!(
            "transactional id {id} still has this transaction; `odradek transaction abort {id}` aborts it everywhere"
        )));
    }
    Ok(AbortPlan(Abort::InPartition(transaction)))
}

/// Aborts a transaction. The producer of a transactional id can no longer write until it starts again.
///
/// # Errors
/// Fails if the coordinator or the partition's leader is unavailable or rejects the abort, for example for lack of
/// permission.
pub async fn abort(client: &mut Client, plan: &AbortPlan) -> Result<(), Error> {
    match &plan.0 {
        Abort::ByCoordinator(found) => client.abort_transaction(&found.transactional_id, found.timeout_ms).await?,
        Abort::InPartition(transaction) => client.abort_in_partition(transaction).await?,
    }
    Ok(())
}
