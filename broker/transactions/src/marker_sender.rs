// SPDX-License-Identifier: Apache-2.0
//! Sends transaction markers to the partition leaders, for all transactions that this broker's coordinators have ended
//! (`TransactionMarkerChannelManager` in Kafka).
//!
//! Markers for the same broker are combined into one request, and at most one request to each broker is in flight. If a
//! marker cannot be written, the leader responds without waiting for it ([`SharedResponses`](crate::SharedResponses))
//! and that marker alone is retried later, so it does not hold up the others. If a request gets no response within
//! [`MARKER_TIMEOUT_MS`], the caller reports it in the same way as a disconnect.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use odradek_model::{BrokerId, LeaderEpoch, MonotonicTime, ProducerId};
use odradek_records::TransactionMarker;
use tracing::{info, warn};

use crate::messages::{EndedTransaction, SendMarkers};
use crate::metadata::TopicPartitions;

/// Time for the response to a request. The leader may have to wait for its followers.
pub const MARKER_TIMEOUT_MS: i64 = 10_000;

/// A request gets no more markers once it has this number of partitions. The markers of one transaction stay together, so
/// it can have more: those in one record of the journal, which has less than 1 MiB.
const PARTITIONS_PER_REQUEST: usize = 1_000;

/// Time before the first retry of a marker. It doubles with each further one.
const MIN_BACKOFF_MS: i64 = 20;

/// Maximum time before a retry. It also limits how long a marker waits after its partition has a leader again.
const MAX_BACKOFF_MS: i64 = 500;

/// The broker that leads a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PartitionLeader {
    /// This broker.
    Broker(BrokerId),
    /// There is no leader at present, or its address is unknown.
    Unknown,
    /// The partition does not exist any more.
    Deleted,
}

/// What the caller has to do.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum MarkerOutput {
    /// Send WriteTxnMarkers, and pass the outcome to [`MarkerSender::responded`].
    Send(MarkerRequest),
    /// Tell the coordinator ([`TransactionCoordinator::markers_written`](crate::TransactionCoordinator::markers_written))
    /// that these partitions need no marker any more: they have it, or are deleted.
    Written { transaction: EndedTransaction, partitions: TopicPartitions },
}

/// The markers for one broker. Each has another producer id.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MarkerRequest {
    pub broker: BrokerId,
    /// Markers with their partitions.
    pub markers: Vec<(TransactionMarker, TopicPartitions)>,
}

/// The outcome of one marker in one partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MarkerResponse {
    /// The producer id of the marker.
    pub producer_id: ProducerId,
    pub topic: Arc<str>,
    pub partition: i32,
    pub outcome: MarkerOutcome,
}

/// Whether a partition has its marker.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MarkerOutcome {
    /// It has.
    Written,
    /// It may be written later, perhaps by another leader: `UNKNOWN_TOPIC_OR_PARTITION`, `NOT_LEADER_OR_FOLLOWER`,
    /// `REQUEST_TIMED_OUT`, `NOT_ENOUGH_REPLICAS`, `NOT_ENOUGH_REPLICAS_AFTER_APPEND`, `KAFKA_STORAGE_ERROR`, and errors
    /// that are not expected.
    Failed,
    /// The partition has seen a later epoch of the producer, so it will never accept the marker: `INVALID_PRODUCER_EPOCH`.
    ///
    /// Kafka gives the transaction up here. But a client can invent such an epoch, and its unfinished commit would then prevent all
    /// cuts of a backup. So the transaction ends without this marker. A deposed coordinator cannot store that end.
    Obsolete,
    /// Another coordinator has taken over: `TRANSACTION_COORDINATOR_FENCED`.
    Fenced,
}

/// The markers that this broker's coordinators have to send.
#[derive(Debug, Default)]
pub struct MarkerSender {
    /// By transactional id. Bounded by the transactions in `PREPARE_*` of this broker's coordinators, like all that follows.
    transactions: BTreeMap<Arc<str>, Sending>,
    brokers: BTreeMap<BrokerId, BrokerQueue>,
    /// Markers whose leader is looked up at that time. The number keeps entries of the same time apart.
    unassigned: BTreeMap<(MonotonicTime, u64), QueuedMarker>,
    next_number: u64,
    written: Vec<MarkerOutput>,
}

#[derive(Debug)]
struct Sending {
    transaction: Arc<MarkedTransaction>,
    /// Number of partitions without the marker.
    remaining: usize,
}

/// Identity matters: after the coordinator has moved away and back, the same transaction is sent again, and responses
/// to the earlier attempt no longer count.
#[derive(Debug)]
struct MarkedTransaction {
    transaction: EndedTransaction,
    marker: TransactionMarker,
}

#[derive(Debug, Default)]
struct BrokerQueue {
    queued: VecDeque<QueuedMarker>,
    /// The markers of the request without a response.
    in_flight: Option<Vec<QueuedMarker>>,
}

/// A marker for some partitions of a transaction.
#[derive(Debug)]
struct QueuedMarker {
    transaction: Arc<MarkedTransaction>,
    partitions: TopicPartitions,
    /// Failed attempts, including lookups without a leader.
    attempts: u32,
}

impl MarkerSender {
    /// Adds the markers of a transaction. They replace those of the same transactional id: a coordinator ends the next
    /// transaction only after the previous one, or it was loaded again.
    pub fn add(&mut self, markers: SendMarkers, coordinator_epoch: LeaderEpoch, now: MonotonicTime) {
        let SendMarkers { transaction, is_commit, version, partitions } = markers;
        let marker = TransactionMarker { producer: transaction.producer, coordinator_epoch, is_commit, version };
        let id = Arc::clone(&transaction.transactional_id);
        let transaction = Arc::new(MarkedTransaction { transaction, marker });
        let remaining = count(&partitions);
        self.transactions.insert(id, Sending { transaction: Arc::clone(&transaction), remaining });
        self.assign_at(now, QueuedMarker { transaction, partitions, attempts: 0 });
    }

    /// Drops the markers of all other transactional ids: their coordinators are no longer on this broker.
    pub fn retain(&mut self, is_coordinated_here: impl Fn(&str) -> bool) {
        self.transactions.retain(|id, _| is_coordinated_here(id));
    }

    /// Number of markers that wait for a leader or a retry (`UnknownDestinationQueueSize` in Kafka's metrics).
    pub fn unassigned_count(&self) -> usize {
        self.unassigned.len()
    }

    /// The next time at which [`Self::poll`] must be called.
    pub fn next_deadline(&self) -> Option<MonotonicTime> {
        self.unassigned.keys().next().map(|(at, _)| *at)
    }

    /// Assigns markers to the current leaders of their partitions, and returns what the caller has to do. To be called
    /// after each other method, and at [`Self::next_deadline`].
    pub fn poll(&mut self, leader: impl Fn(&str, i32) -> PartitionLeader, now: MonotonicTime) -> Vec<MarkerOutput> {
        while let Some(entry) = self.unassigned.first_entry().filter(|entry| entry.key().0 <= now) {
            let queued = entry.remove();
            if self.is_current(&queued.transaction) {
                self.assign(queued, &leader, now);
            }
        }
        let mut outputs = std::mem::take(&mut self.written);
        for (broker, queue) in &mut self.brokers {
            if queue.in_flight.is_none() {
                let markers = next_markers(&mut queue.queued, &self.transactions);
                if !markers.is_empty() {
                    let request = markers.iter().map(|m| (m.transaction.marker, m.partitions.clone())).collect();
                    outputs.push(MarkerOutput::Send(MarkerRequest { broker: *broker, markers: request }));
                    queue.in_flight = Some(markers);
                }
            }
        }
        self.brokers.retain(|_, queue| queue.in_flight.is_some() || !queue.queued.is_empty());
        outputs
    }

    /// Handles the response to the broker's request; `None` if there was none because of a disconnect or a timeout.
    /// Partitions that it does not name are retried.
    pub fn responded(&mut self, broker: BrokerId, responses: Option<&[MarkerResponse]>, now: MonotonicTime) {
        let Some(markers) = self.brokers.get_mut(&broker).and_then(|queue| queue.in_flight.take()) else { return };
        let mut outcomes: BTreeMap<(ProducerId, &str, i32), MarkerOutcome> = BTreeMap::new();
        for response in responses.unwrap_or_default() {
            outcomes.insert((response.producer_id, &response.topic, response.partition), response.outcome);
        }
        for marker in markers {
            let id = marker.transaction.marker.producer.id;
            let outcome = |topic: &str, partition| outcomes.get(&(id, topic, partition)).copied();
            self.complete(marker, outcome, now);
        }
    }

    fn complete(
        &mut self,
        marker: QueuedMarker,
        outcome: impl Fn(&str, i32) -> Option<MarkerOutcome>,
        now: MonotonicTime,
    ) {
        if !self.is_current(&marker.transaction) {
            return;
        }
        let (mut written, mut failed) = (TopicPartitions::new(), TopicPartitions::new());
        for (topic, indexes) in &marker.partitions {
            for index in indexes {
                let partitions = match outcome(topic, *index) {
                    Some(MarkerOutcome::Written | MarkerOutcome::Obsolete) => &mut written,
                    Some(MarkerOutcome::Failed) | None => &mut failed,
                    Some(MarkerOutcome::Fenced) => {
                        let EndedTransaction { transactional_id, producer, .. } = &marker.transaction.transaction;
                        warn!(
                            %transactional_id, %producer, %topic, partition = index,
                            "transaction marker fenced; leaving the transaction to its new coordinator"
                        );
                        self.transactions.remove(transactional_id);
                        return;
                    }
                };
                partitions.entry(Arc::clone(topic)).or_default().insert(*index);
            }
        }
        self.report(&marker.transaction, written);
        self.retry(QueuedMarker { partitions: failed, ..marker }, now);
    }

    /// Whether the transaction has not been replaced, completed or dropped.
    fn is_current(&self, transaction: &Arc<MarkedTransaction>) -> bool {
        is_current(&self.transactions, transaction)
    }

    fn assign_at(&mut self, at: MonotonicTime, marker: QueuedMarker) {
        self.unassigned.insert((at, self.next_number), marker);
        self.next_number += 1;
    }

    fn retry(&mut self, marker: QueuedMarker, now: MonotonicTime) {
        if !marker.partitions.is_empty() {
            let backoff_ms = (MIN_BACKOFF_MS << marker.attempts.min(16)).min(MAX_BACKOFF_MS);
            let at = MonotonicTime(now.0.saturating_add(backoff_ms));
            self.assign_at(at, QueuedMarker { attempts: marker.attempts + 1, ..marker });
        }
    }

    fn assign(&mut self, marker: QueuedMarker, leader: &impl Fn(&str, i32) -> PartitionLeader, now: MonotonicTime) {
        let QueuedMarker { transaction, partitions, attempts } = marker;
        let (mut unknown, mut deleted) = (TopicPartitions::new(), TopicPartitions::new());
        let mut by_broker: BTreeMap<BrokerId, TopicPartitions> = BTreeMap::new();
        for (topic, indexes) in partitions {
            for index in indexes {
                let partitions = match leader(&topic, index) {
                    PartitionLeader::Broker(broker) => by_broker.entry(broker).or_default(),
                    PartitionLeader::Unknown => &mut unknown,
                    PartitionLeader::Deleted => &mut deleted,
                };
                partitions.entry(Arc::clone(&topic)).or_default().insert(index);
            }
        }
        for (broker, partitions) in by_broker {
            let marker = QueuedMarker { transaction: Arc::clone(&transaction), partitions, attempts };
            self.brokers.entry(broker).or_default().queued.push_back(marker);
        }
        if !deleted.is_empty() {
            let id = &transaction.transaction.transactional_id;
            info!(transactional_id = %id, partitions = count(&deleted), "dropping markers for deleted partitions");
            self.report(&transaction, deleted);
        }
        self.retry(QueuedMarker { transaction, partitions: unknown, attempts }, now);
    }

    /// Reports partitions of a current transaction that need no marker any more.
    fn report(&mut self, transaction: &MarkedTransaction, partitions: TopicPartitions) {
        if partitions.is_empty() {
            return;
        }
        let id = &transaction.transaction.transactional_id;
        let sending = self.transactions.get_mut(id).expect("the transaction is current");
        sending.remaining -= count(&partitions);
        if sending.remaining == 0 {
            self.transactions.remove(id);
        }
        self.written.push(MarkerOutput::Written { transaction: transaction.transaction.clone(), partitions });
    }
}

fn count(partitions: &TopicPartitions) -> usize {
    partitions.values().map(BTreeSet::len).sum()
}

fn is_current(transactions: &BTreeMap<Arc<str>, Sending>, transaction: &Arc<MarkedTransaction>) -> bool {
    let sending = transactions.get(&transaction.transaction.transactional_id);
    sending.is_some_and(|sending| Arc::ptr_eq(&sending.transaction, transaction))
}

/// Takes the markers of the next request from the queue. Retried partitions of a transaction join its other ones, since a
/// response has one entry for each producer id.
fn next_markers(queued: &mut VecDeque<QueuedMarker>, transactions: &BTreeMap<Arc<str>, Sending>) -> Vec<QueuedMarker> {
    let mut markers: BTreeMap<ProducerId, QueuedMarker> = BTreeMap::new();
    let mut partitions = 0;
    while partitions < PARTITIONS_PER_REQUEST {
        let Some(marker) = queued.pop_front() else { break };
        if !is_current(transactions, &marker.transaction) {
            continue;
        }
        partitions += count(&marker.partitions);
        match markers.get_mut(&marker.transaction.marker.producer.id) {
            None => {
                markers.insert(marker.transaction.marker.producer.id, marker);
            }
            Some(present) => {
                for (topic, indexes) in marker.partitions {
                    present.partitions.entry(topic).or_default().extend(indexes);
                }
            }
        }
    }
    markers.into_values().collect()
}

#[cfg(test)]
mod tests;
