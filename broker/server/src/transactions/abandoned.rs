// SPDX-License-Identifier: Apache-2.0
//! Aborts transactions that no coordinator will end.
//!
//! After the election of a replica that was not in sync, a partition may lack the marker of a transaction that its
//! coordinator considers complete. Consumers with `read_committed` would wait at that transaction for ever. Kafka
//! leaves this problem to administrators (`kafka-transactions find-hanging` and `abort`).
//!
//! The partition's leader holds back new batches of the producer while it asks all transaction coordinators about the
//! transaction. Each coordinator must also confirm that no other broker has replaced it. So a transaction that turns
//! out to be open is never aborted. The leader of a mirror reports no open transaction, since only its source can end them.
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use odradek_log::ProducerDescription;
use odradek_metadata::BrokerSettings;
use odradek_model::{
    BrokerId, MonotonicTime, Offset, ProducerId, TRANSACTIONS_TOPIC, TopicIdPartition, TransactionVersion,
};
use odradek_peers::PeerLane;
use odradek_platform::threads::on_blocking_thread;
use odradek_records::TransactionMarker;
use odradek_replication_tasks::{ProducerHold, Replica};
use odradek_transactions::TopicPartitions;
use odradek_wire::ErrorCode;
use odradek_wire::private::{FindTransactionsRequest, FindTransactionsResponse};
use tokio_util::sync::CancellationToken;

use super::{Transactions, write_markers};

/// Time between two checks. Short beside the hour after which a transaction is late.
const CHECK_INTERVAL: Duration = Duration::from_mins(1);
/// How long after its timeout a transaction is late. The coordinator needs some of this time to end it. As in Kafka.
const LATE_MS: i64 = 5 * 60_000;
/// Time for a response. The coordinators ask other replicas of their journals.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of transactions of a partition that are checked together. The next check finds the others.
const MAX_TRANSACTIONS: usize = 1_000;

/// After which time a transaction is late, in milliseconds: no coordinator leaves one open for that long.
pub(super) fn late_after_ms(settings: &BrokerSettings) -> i64 {
    settings.number("transaction.max.timeout.ms") + LATE_MS
}

/// Finds late transactions in the partitions that this broker leads.
#[derive(Debug, Default)]
pub struct LateTransactions {
    /// The last stable offset that an open transaction holds back, and since when. Measured here, since the timestamps of
    /// batches come from clients.
    held_back: HashMap<TopicIdPartition, (Offset, MonotonicTime)>,
}

/// Checks until `stopping`.
pub(super) async fn run(transactions: Arc<Transactions>, stopping: CancellationToken) {
    let mut late = LateTransactions::default();
    while stopping.run_until_cancelled(tokio::time::sleep(CHECK_INTERVAL)).await.is_some() {
        if stopping.run_until_cancelled(late.check(&transactions)).await.is_none() {
            return;
        }
    }
}

impl LateTransactions {
    /// Aborts the transactions that no coordinator knows, in partitions where one is late.
    pub async fn check(&mut self, transactions: &Arc<Transactions>) {
        for replica in self.find(transactions) {
            abort_unknown(transactions, &replica).await;
        }
    }

    fn find(&mut self, transactions: &Transactions) -> Vec<Arc<Replica>> {
        let (now, late_after_ms) = (transactions.replicas.clock.monotonic(), transactions.late_after_ms);
        let before = std::mem::take(&mut self.held_back);
        let mut late = Vec::new();
        for (replica, offset) in transactions.replicas.open_transactions() {
            let since = before.get(&replica.key()).filter(|(before, _)| *before == offset).map_or(now, |(_, at)| *at);
            self.held_back.insert(replica.key(), (offset, since));
            if now.millis_since(since) >= late_after_ms {
                late.push(replica);
            }
        }
        late
    }
}

async fn abort_unknown(transactions: &Arc<Transactions>, replica: &Arc<Replica>) {
    let (topic, partition) = (&replica.topic, replica.index);
    let read = Arc::clone(replica);
    // An append may have the log.
    let Ok(producers) = on_blocking_thread(move || read.producers()).await else { return };
    let open = producers.into_iter().filter(|producer| producer.transaction_start.is_some());
    let held = |producer: ProducerDescription| Some((replica.hold_producer(producer.producer)?, producer));
    let held: Vec<(ProducerHold, ProducerDescription)> = open.filter_map(held).take(MAX_TRANSACTIONS).collect();
    let producer_ids = held.iter().map(|(hold, _)| hold.producer().id).collect();
    let Some(known) = find_everywhere(transactions, replica, producer_ids).await else {
        tracing::warn!(%topic, partition, "a transaction is late, but not all transaction coordinators respond");
        return;
    };
    let is_unknown = |(hold, _): &(ProducerHold, _)| !known.contains(&hold.producer().id);
    let (unknown, known): (Vec<_>, Vec<_>) = held.into_iter().partition(is_unknown);
    drop(known);
    let marker = |(hold, described): &(ProducerHold, ProducerDescription)| {
        // Without an earlier marker, the epoch of the coordinator is unknown. None has a lower one.
        let coordinator_epoch = described.coordinator_epoch.max(0);
        let version = TransactionVersion::V1;
        let marker = TransactionMarker { producer: hold.producer(), coordinator_epoch, is_commit: false, version };
        (marker, TopicPartitions::from([(topic.as_str().into(), [partition].into())]))
    };
    for written in write_markers(transactions, unknown.iter().map(marker).collect()).await {
        let producer = written.marker.producer;
        if written.code == ErrorCode::None {
            tracing::warn!(%topic, partition, %producer, "aborted a transaction that no coordinator knows");
        } else {
            let error = written.code.name();
            tracing::warn!(%topic, partition, %producer, error, "cannot abort a transaction that no coordinator knows");
        }
    }
}

/// Those of the producers whose transaction includes the partition. `None` unless all coordinators have answered.
async fn find_everywhere(
    transactions: &Arc<Transactions>,
    replica: &Replica,
    producer_ids: Vec<ProducerId>,
) -> Option<HashSet<ProducerId>> {
    let mut journals: BTreeMap<BrokerId, Vec<i32>> = BTreeMap::new();
    let image = transactions.replicas.image();
    let topic = image.topic(TRANSACTIONS_TOPIC);
    for (journal, partition) in (0..).zip(topic.iter().flat_map(|topic| &topic.partitions)) {
        journals.entry(partition.leader?).or_default().push(journal);
    }
    let mut known = HashSet::new();
    for (coordinator, journals) in journals {
        let (topic, partition) = (replica.topic.as_str().into(), replica.index);
        let request = FindTransactionsRequest { journals, topic, partition, producer_ids: producer_ids.clone() };
        let response = if coordinator == transactions.replicas.id {
            find(transactions, &request).await
        } else {
            transactions.peers.call(coordinator, PeerLane::Admin, &request, TIMEOUT).await.ok()?
        };
        if response.journals != request.journals {
            return None;
        }
        known.extend(response.producer_ids);
    }
    Some(known)
}

/// Answers for the coordinators of this broker.
pub(crate) async fn find(transactions: &Transactions, request: &FindTransactionsRequest) -> FindTransactionsResponse {
    let requested: HashSet<ProducerId> = request.producer_ids.iter().copied().collect();
    let mut response = FindTransactionsResponse::default();
    for journal in &request.journals {
        let coordinators = &transactions.coordinators;
        let Some(producers) = coordinators.producers_in(*journal, &request.topic, request.partition).await else {
            // The sender needs all journals, and each further read barrier could take its full timeout.
            break;
        };
        response.journals.push(*journal);
        response.producer_ids.extend(producers.iter().filter(|id| requested.contains(id)));
    }
    response
}
