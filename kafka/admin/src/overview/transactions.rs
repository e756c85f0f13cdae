// SPDX-License-Identifier: Apache-2.0
//! Finds the open transactions that block `read_committed` consumers.

use std::collections::{BTreeMap, BTreeSet};

use odradek_client::OPEN_STATES;
use odradek_model::{Offset, Timestamp};
use odradek_wire::Request;
use odradek_wire::messages::{
    DescribeProducersRequest, DescribeProducersTopic, DescribeTransactionsRequest, DescribedTransaction,
    LATEST_TIMESTAMP, ListTransactionsRequest,
};
use schemars::JsonSchema;
use serde::Serialize;

use super::layout::name_of;
use super::{RESPONSE_TIMEOUT, Survey};
use crate::acl::Operation;
use crate::duration::format_duration;
use crate::rights::Rights;

/// A transaction is worth a notice from this age on: the timeout of Kafka Streams, which commits every 100 ms.
const LONG_MS: i64 = 10_000;
/// Partitions whose producers are requested, and transactions that each coordinator describes: about 1 MB with 30
/// producers or partitions each.
const MAX_DESCRIBED: usize = 1000;

/// The oldest open transaction of a partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BlockingTransaction {
    /// Name of the topic.
    pub topic: String,
    /// Index of the partition.
    pub partition: i32,
    /// The last stable offset.
    pub offset: Offset,
    /// Null if no coordinator has the transaction, or without Read on the topic and Describe on the transactional id.
    pub transactional_id: Option<String>,
    /// When the transaction began, in milliseconds since 1970; null like the id.
    pub start_timestamp: Option<Timestamp>,
}

impl BlockingTransaction {
    /// A sentence without its period.
    pub fn summary(&self, now: Timestamp) -> String {
        let Self { topic, partition, offset, transactional_id, start_timestamp } = self;
        let subject = transactional_id.as_ref().map_or("An open transaction".into(), |id| format!("Transaction {id}"));
        let age = start_timestamp.map_or_default(|start| format!(" for {}", format_duration(now - start)));
        format!("{subject} holds up offset {offset} of {topic}-{partition}{age}")
    }

    /// What follows from it, and what to do.
    pub fn next_step(&self) -> String {
        format!(
            "Consumers with read_committed wait there until the transaction ends. Check its producer; `odradek transaction \
             list --topic {}` shows it, and `odradek transaction abort` ends it.",
            self.topic
        )
    }

    pub(super) fn is_long(&self, now: Timestamp) -> bool {
        self.start_timestamp.is_some_and(|start| now - start >= LONG_MS)
    }
}

impl Survey<'_> {
    /// The transactions that have held up consumers of this topic, or of any, for 10 s. The oldest is the first, and each
    /// is there with only one of its partitions.
    pub async fn long_transactions(&mut self, topic: Option<&str>, now: Timestamp) -> Vec<BlockingTransaction> {
        let mut open = self.open_transactions(Vec::new()).await;
        open.retain(|one| now.saturating_sub(one.transaction_start_time_ms) >= LONG_MS);
        let topics = open.iter().flat_map(|one| &one.topics).map(|one| one.topic.as_str());
        let topics = topics.filter(|name| topic.is_none_or(|topic| topic == *name)).collect();
        let (mut found, mut ids) = (self.blocking_transactions(topics).await, BTreeSet::new());
        found.retain(|one| one.is_long(now) && ids.insert(one.transactional_id.clone()));
        found.sort_by_key(|one| one.start_timestamp);
        found
    }

    /// The blocking transactions in these topics whose ids the account can find out.
    pub(super) async fn blocking_transactions(&mut self, topics: BTreeSet<&str>) -> Vec<BlockingTransaction> {
        let mut found = self.blocking_producers(topics).await;
        if found.is_empty() {
            return Vec::new();
        }
        let open = self.open_transactions(found.iter().map(|(producer, _)| *producer).collect()).await;
        found.retain_mut(|(producer, blocking)| {
            let Some(described) = open.iter().find(|one| one.producer_id == *producer) else { return false };
            blocking.transactional_id = Some(described.transactional_id.to_string());
            blocking.start_timestamp = Some(described.transaction_start_time_ms).filter(|start| *start >= 0);
            // Otherwise the partition has a hanging transaction, and the coordinator a later one.
            described
                .topics
                .iter()
                .any(|one| one.topic == blocking.topic && one.partitions.contains(&blocking.partition))
        });
        found.into_iter().map(|(_, blocking)| blocking).collect()
    }

    /// Each transaction with the id of its producer.
    async fn blocking_producers(&mut self, topics: BTreeSet<&str>) -> Vec<(i64, BlockingTransaction)> {
        if topics.is_empty() {
            return Vec::new();
        }
        let Ok(mut layout) = self.layout_with_rights(Vec::from_iter(topics)).await else { return Vec::new() };
        layout.topics.retain(|topic| Rights::from_bits(topic.topic_authorized_operations).allows(Operation::Read));
        let ends = self.offsets(&layout.topics, LATEST_TIMESTAMP).await;
        let stable = self.stable_offsets(&layout.topics).await;
        let (mut requests, mut offsets) = (BTreeMap::<i32, DescribeProducersRequest>::new(), BTreeMap::new());
        for ((topic, ends), stable) in layout.topics.iter().zip(ends).zip(stable) {
            let mut by_leader: BTreeMap<i32, Vec<i32>> = BTreeMap::new();
            for ((partition, end), stable) in topic.partitions.iter().zip(ends).zip(stable) {
                if let Some(offset) = stable.filter(|_| stable < end && offsets.len() < MAX_DESCRIBED) {
                    offsets.insert((name_of(topic).to_owned(), partition.partition_index), offset);
                    by_leader.entry(partition.leader_id).or_default().push(partition.partition_index);
                }
            }
            for (leader, partition_indexes) in by_leader {
                let asked = DescribeProducersTopic { name: name_of(topic).into(), partition_indexes };
                requests.entry(leader).or_default().topics.push(asked);
            }
        }
        let mut found = Vec::new();
        for topic in self.ask_if_supported(requests).await.into_values().flat_map(|response| response.topics) {
            for described in topic.partitions {
                let place = (topic.name.to_string(), described.partition_index);
                let Some(((topic, partition), offset)) = offsets.remove_entry(&place) else { continue };
                // The start of the transaction may be deleted.
                let oldest =
                    described.active_producers.iter().find(|one| (0..=offset).contains(&one.current_txn_start_offset));
                let blocking = BlockingTransaction { topic, partition, offset, ..BlockingTransaction::default() };
                found.extend(oldest.map(|producer| (producer.producer_id, blocking)));
            }
        }
        found
    }

    /// The open transactions of these producers; of all if the list is empty.
    async fn open_transactions(&mut self, producer_id_filters: Vec<i64>) -> Vec<DescribedTransaction> {
        let state_filters = OPEN_STATES.map(Into::into).into();
        let request = ListTransactionsRequest { state_filters, producer_id_filters, ..Default::default() };
        let lists = self.client.brokers().map(|broker| (broker, request.clone())).collect();
        let mut requests: BTreeMap<i32, DescribeTransactionsRequest> = BTreeMap::new();
        for (coordinator, response) in self.ask_if_supported(lists).await {
            for listed in response.transaction_states.into_iter().take(MAX_DESCRIBED) {
                requests.entry(coordinator).or_default().transactional_ids.push(listed.transactional_id);
            }
        }
        let responses = self.ask_if_supported(requests).await.into_values();
        responses.flat_map(|response| response.transaction_states).filter(|one| one.error_code == 0).collect()
    }

    /// As [`Self::ask`], without a note for a broker that lacks the API.
    async fn ask_if_supported<R: Request>(&mut self, requests: BTreeMap<i32, R>) -> BTreeMap<i32, R::Response> {
        let requests = self.without_silent(requests);
        let mut outcomes = self.client.call_brokers_within(RESPONSE_TIMEOUT, requests).await;
        outcomes.retain(|_, outcome| !matches!(outcome, Err(odradek_client::Error::Unsupported { .. })));
        self.note_failures(outcomes)
    }
}
