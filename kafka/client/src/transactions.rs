// SPDX-License-Identifier: Apache-2.0
//! Administration of transactions (KIP-664): lists, describes and aborts them, including hanging transactions that no
//! coordinator will end.

use std::collections::{BTreeMap, BTreeSet};

use odradek_model::{NO_PRODUCER_EPOCH, NO_PRODUCER_ID, TopicName, TopicPartition};
use odradek_wire::ErrorCode;
use odradek_wire::messages::{
    DescribeProducersRequest, DescribeProducersTopic, DescribeTransactionsRequest, DescribedTransaction,
    InitProducerIdRequest, ListTransactionsRequest, ListedTransaction, ProducerState, WritableTxnMarker,
    WritableTxnMarkerTopic, WriteTxnMarkersRequest,
};

use crate::cluster::{Client, Coordinated, REQUEST_TIMEOUT};
use crate::error::{Error, Subject, check};
use crate::retry::Retry;

/// The states of transactional ids with a transaction that has not ended in all of its partitions.
pub const OPEN_STATES: [&str; 3] = ["Ongoing", "PrepareCommit", "PrepareAbort"];

/// A transaction that is open in a partition. Consumers with `read_committed` wait there for its end.
#[derive(Clone, Debug)]
pub struct OpenTransaction {
    pub partition: TopicPartition,
    /// The producer, with the first offset of the transaction.
    pub producer: ProducerState,
    /// The transactional id whose coordinator ends the transaction here; `None` if there is none.
    pub transactional_id: Option<String>,
}

impl Client {
    /// All transactional ids in one of these states with the ids of their coordinators, ordered by name. Without states,
    /// all transactional ids.
    ///
    /// # Errors
    /// Fails if any broker cannot be reached or returns an error, for example because a coordinator is still loading.
    pub async fn transactions(&mut self, states: &[&str]) -> Result<Vec<(ListedTransaction, i32)>, Error> {
        let state_filters = states.iter().map(|state| (*state).into()).collect();
        self.list_transactions(&ListTransactionsRequest { state_filters, ..ListTransactionsRequest::default() }).await
    }

    async fn list_transactions(
        &mut self,
        request: &ListTransactionsRequest,
    ) -> Result<Vec<(ListedTransaction, i32)>, Error> {
        let mut retry = Retry::within(REQUEST_TIMEOUT);
        loop {
            match self.try_list_transactions(request).await {
                Err(error)
                    if (error.is_failover() || error.code().is_some_and(ErrorCode::is_retriable))
                        && retry.pause().await => {}
                outcome => return outcome,
            }
        }
    }

    async fn try_list_transactions(
        &mut self,
        request: &ListTransactionsRequest,
    ) -> Result<Vec<(ListedTransaction, i32)>, Error> {
        self.metadata(Some(&[])).await?;
        let requests = self.brokers().map(|broker| (broker, request.clone())).collect();
        let mut transactions = Vec::new();
        // Each broker lists the ids that it coordinates. Without one of the responses the list would be incomplete.
        for (broker, response) in self.call_brokers(requests).await {
            let response = response?;
            check(|| Subject::Cluster, response.error_code, None)?;
            transactions.extend(response.transaction_states.into_iter().map(|listed| (listed, broker)));
        }
        transactions.sort_by(|(one, _), (other, _)| one.transactional_id.cmp(&other.transactional_id));
        Ok(transactions)
    }

    /// State and partitions of a transactional id, and the id of its coordinator.
    ///
    /// # Errors
    /// Fails if the id does not exist, the account may not describe it, or its coordinator is unavailable.
    pub async fn describe_transaction(&mut self, id: &str) -> Result<(DescribedTransaction, i32), Error> {
        let key = Coordinated::Transaction(id.to_owned());
        let request = DescribeTransactionsRequest { transactional_ids: vec![id.into()] };
        let code = |response: &<DescribeTransactionsRequest as odradek_wire::Request>::Response| {
            response.transaction_states.first().map_or(0, |described| described.error_code)
        };
        let response = self.call_coordinator_of(&key, REQUEST_TIMEOUT, |_| request.clone(), code).await?;
        let subject = || Subject::Transaction(id.to_owned());
        let described = response.transaction_states.into_iter().next();
        let described = described.ok_or_else(|| Error::refused(subject(), ErrorCode::TransactionalIdNotFound))?;
        check(subject, described.error_code, None)?;
        Ok((described, self.coordinator_of(&key).await?))
    }

    /// The open transactions in the partitions of a topic, ordered by partition and offset.
    ///
    /// # Errors
    /// Fails if the topic does not exist, or if a leader or a transaction coordinator is unavailable or rejects a
    /// request.
    pub async fn open_transactions(&mut self, topic: &TopicName) -> Result<Vec<OpenTransaction>, Error> {
        let open = self.open_producers(topic).await?;
        let producer_ids: BTreeSet<i64> = open.iter().map(|(_, producer)| producer.producer_id).collect();
        if producer_ids.is_empty() {
            return Ok(Vec::new());
        }
        let producer_id_filters = producer_ids.into_iter().collect();
        let request = ListTransactionsRequest { producer_id_filters, ..ListTransactionsRequest::default() };
        let mut coordinated: BTreeMap<(i64, i32), String> = BTreeMap::new();
        for (listed, _) in self.list_transactions(&request).await? {
            let described = match self.describe_transaction(&listed.transactional_id).await {
                Ok((described, _)) => described,
                Err(error) if error.code() == Some(ErrorCode::TransactionalIdNotFound) => continue,
                Err(error) => return Err(error),
            };
            let partitions = described.topics.iter().filter(|found| found.topic == topic.as_str());
            for partition in partitions.flat_map(|found| &found.partitions) {
                coordinated.insert((listed.producer_id, *partition), listed.transactional_id.to_string());
            }
        }
        let mut transactions: Vec<OpenTransaction> = open
            .into_iter()
            .map(|(partition, producer)| OpenTransaction {
                transactional_id: coordinated.get(&(producer.producer_id, partition.partition)).cloned(),
                partition,
                producer,
            })
            .collect();
        if transactions.iter().any(|transaction| transaction.transactional_id.is_none()) {
            // A transaction without a coordinator may have ended since the first request.
            let still_open = self.open_producers(topic).await?;
            let is_open = |transaction: &OpenTransaction| {
                still_open.iter().any(|(partition, producer)| {
                    *partition == transaction.partition
                        && producer.current_txn_start_offset == transaction.producer.current_txn_start_offset
                })
            };
            transactions.retain(|transaction| transaction.transactional_id.is_some() || is_open(transaction));
        }
        Ok(transactions)
    }

    /// The producers with an open transaction in the partitions of a topic.
    async fn open_producers(&mut self, topic: &TopicName) -> Result<Vec<(TopicPartition, ProducerState)>, Error> {
        let mut retry = Retry::within(REQUEST_TIMEOUT);
        loop {
            match self.try_open_producers(topic).await {
                Err(error) if error.is_failover() && retry.pause().await => {}
                outcome => return outcome,
            }
        }
    }

    async fn try_open_producers(&mut self, topic: &TopicName) -> Result<Vec<(TopicPartition, ProducerState)>, Error> {
        let mut requests: BTreeMap<i32, DescribeProducersRequest> = BTreeMap::new();
        for (partition, leader) in self.leaders(std::slice::from_ref(topic)).await? {
            let request = requests.entry(leader).or_insert_with(|| {
                let described = DescribeProducersTopic { name: topic.as_str().into(), partition_indexes: Vec::new() };
                DescribeProducersRequest { topics: vec![described] }
            });
            request.topics.iter_mut().for_each(|topic| topic.partition_indexes.push(partition.partition));
        }
        let mut open = Vec::new();
        for response in self.call_brokers(requests).await.into_values() {
            for described in response?.topics.into_iter().flat_map(|topic| topic.partitions) {
                let partition = TopicPartition { topic: topic.clone(), partition: described.partition_index };
                let subject = || Subject::Partition(partition.clone());
                check(subject, described.error_code, described.error_message.as_deref())?;
                let producers = described.active_producers.into_iter();
                let producers = producers.filter(|producer| producer.current_txn_start_offset >= 0);
                open.extend(producers.map(|producer| (partition.clone(), producer)));
            }
        }
        open.sort_by_key(|(partition, producer)| (partition.partition, producer.current_txn_start_offset));
        Ok(open)
    }

    /// Aborts the open transaction of a transactional id, and fences its producer. Returns when all partitions know it.
    /// `timeout_ms` is the transaction timeout that the id has from now on.
    ///
    /// # Errors
    /// Fails if the coordinator is unavailable or rejects the request, for example for lack of permission, or if the
    /// open transaction does not end in time.
    pub async fn abort_transaction(&mut self, id: &str, timeout_ms: i32) -> Result<(), Error> {
        self.init_producer(id, timeout_ms, None).await.map(drop)
    }

    /// Returns the producer id of a transactional id with its next epoch, after aborting an open transaction. With
    /// `current`, the coordinator refuses if another producer has got a later epoch than that (KIP-360).
    ///
    /// # Errors
    /// Fails if the coordinator is unavailable or rejects the request, for example for lack of permission, or if the
    /// open transaction does not end in time.
    pub async fn init_producer(
        &mut self,
        id: &str,
        timeout_ms: i32,
        current: Option<(i64, i16)>,
    ) -> Result<(i64, i16), Error> {
        let (producer_id, producer_epoch) = current.unwrap_or((NO_PRODUCER_ID, NO_PRODUCER_EPOCH));
        let key = Coordinated::Transaction(id.to_owned());
        let request = InitProducerIdRequest {
            transactional_id: Some(id.into()),
            transaction_timeout_ms: timeout_ms,
            producer_id,
            producer_epoch,
        };
        let mut retry = Retry::within(REQUEST_TIMEOUT);
        loop {
            let response =
                self.call_coordinator_of(&key, REQUEST_TIMEOUT, |_| request.clone(), |r| r.error_code).await?;
            match check(|| Subject::Transaction(id.to_owned()), response.error_code, None) {
                // The transaction is being aborted.
                Err(error) if error.code() == Some(ErrorCode::ConcurrentTransactions) && retry.pause().await => {}
                outcome => return outcome.map(|()| (response.producer_id, response.producer_epoch)),
            }
        }
    }

    /// Aborts a transaction in one partition only, for a transaction that no coordinator ends.
    ///
    /// # Errors
    /// Fails if the partition does not exist, or if its leader is unavailable or rejects the marker, for example
    /// because the producer's epoch has changed.
    pub async fn abort_in_partition(&mut self, transaction: &OpenTransaction) -> Result<(), Error> {
        let OpenTransaction { partition, producer, .. } = transaction;
        let subject = || Subject::Partition(partition.clone());
        let leaders = self.leaders(std::slice::from_ref(&partition.topic)).await?;
        let leader =
            *leaders.get(partition).ok_or_else(|| Error::refused(subject(), ErrorCode::UnknownTopicOrPartition))?;
        let topic = WritableTxnMarkerTopic {
            name: partition.topic.as_str().into(),
            partition_indexes: vec![partition.partition],
        };
        let marker = WritableTxnMarker {
            producer_id: producer.producer_id,
            // The field is wider than all epochs.
            producer_epoch: i16::try_from(producer.producer_epoch).unwrap_or(i16::MAX),
            transaction_result: false,
            topics: vec![topic],
            // Without an earlier marker it is unknown. No coordinator has a lower one.
            coordinator_epoch: producer.coordinator_epoch.max(0),
            ..WritableTxnMarker::default()
        };
        let request = WriteTxnMarkersRequest { markers: vec![marker] };
        let response = self.call_broker(leader, REQUEST_TIMEOUT, |_| request.clone()).await?;
        let topics = response.markers.iter().flat_map(|marker| &marker.topics);
        let mut codes = topics.flat_map(|topic| &topic.partitions).map(|written| written.error_code);
        check(subject, codes.find(|code| *code != 0).unwrap_or(0), None)
    }
}
