// SPDX-License-Identifier: Apache-2.0
//! Copies the state of the topics, partitions and groups that this broker owns. Each series has one owner in the cluster:
//! a partition's leader, a group's coordinator, or the active controller.
use std::collections::BTreeSet;
use std::sync::Arc;

use odradek_metadata::{BrokerImage, Image, PartitionImage, TopicImage};
use odradek_model::{Account, BrokerId, MonotonicTime, OFFSETS_TOPIC, Offset, TopicName};
use odradek_peers::PRIVATE_LISTENER;
use odradek_replication_tasks::ReplicaStatus;
use odradek_replication_tasks::metrics::TopicTraffic;

use super::MetricSources;
use crate::consumer_lag::{GroupLag, LagReport};
use crate::report_limits::accounts_beyond;

/// The topics whose replicas are counted. Their four series are 20,000 at this number.
pub(super) const MAX_DESCRIBED_TOPICS: usize = 5_000;

#[derive(Debug)]
pub(super) struct Snapshot {
    pub(super) now: MonotonicTime,
    pub(super) traffic: TopicTraffic,
    /// The topics with replicas on this broker, ordered by name.
    pub(super) topics: Vec<LocalTopic>,
    pub(super) offline_replicas: usize,
    pub(super) replicas_refusing_truncation: usize,
    pub(super) producer_ids: usize,
    pub(super) late_transactions: usize,
    /// `None` unless this broker is the active controller.
    pub(super) cluster: Option<ClusterFacts>,
    /// May have groups whose coordinator has moved since.
    pub(super) lag: Arc<LagReport>,
}

#[derive(Debug)]
pub(super) struct LocalTopic {
    pub(super) name: TopicName,
    pub(super) account: Account,
    /// Ordered by index.
    pub(super) replicas: Vec<LocalReplica>,
}

#[derive(Debug)]
pub(super) struct LocalReplica {
    pub(super) index: i32,
    pub(super) size_bytes: u64,
    /// `None` unless it leads.
    pub(super) led: Option<LedPartition>,
}

#[derive(Debug)]
pub(super) struct LedPartition {
    pub(super) log_start_offset: Offset,
    pub(super) high_watermark: Offset,
    /// Number of in-sync replicas.
    pub(super) in_sync: usize,
    /// The effective `min.insync.replicas`.
    pub(super) min_in_sync: usize,
    /// Number of replicas, without those that a reassignment adds.
    pub(super) replicas: usize,
    pub(super) is_under_replicated: bool,
    pub(super) is_preferred: bool,
}

#[derive(Debug, Default)]
pub(super) struct ClusterFacts {
    /// The brokers that are not fenced, with their addresses.
    pub(super) brokers: Vec<(BrokerId, String)>,
    pub(super) fenced_brokers: usize,
    pub(super) leaderless_partitions: usize,
    pub(super) unbalanced_partitions: usize,
    pub(super) reassigning_partitions: usize,
    pub(super) topics: Vec<TopicFacts>,
}

#[derive(Debug)]
pub(super) struct TopicFacts {
    pub(super) name: TopicName,
    pub(super) partitions: usize,
    /// All replicas, and those in sync; `None` beyond [`MAX_DESCRIBED_TOPICS`].
    pub(super) replicas: Option<(usize, usize)>,
}

impl Snapshot {
    pub(super) fn of(sources: &MetricSources, is_controller: bool, lag: Arc<LagReport>) -> Self {
        let image = sources.replicas.image();
        let mut snapshot = Self {
            now: sources.replicas.clock.monotonic(),
            traffic: sources.metrics.replicas.traffic(),
            topics: Vec::new(),
            offline_replicas: 0,
            replicas_refusing_truncation: 0,
            producer_ids: 0,
            late_transactions: 0,
            cluster: is_controller.then(|| ClusterFacts::of(&image)),
            lag,
        };
        let late = sources.replicas.clock.now_ms() - sources.transactions.late_after_ms;
        let mut topics = sources.replicas.topics();
        // While a topic is created again, both may be there, and their series would have the same labels.
        topics.retain(|topic| image.topic(&topic.name).is_none_or(|named| named.id == topic.id));
        topics.sort_unstable_by(|one, other| one.name.cmp(&other.name));
        topics.dedup_by(|one, other| one.name == other.name);
        for topic in topics {
            let partitions = image.topic_by_id(topic.id).map(|topic| &topic.partitions);
            let mut replicas = Vec::new();
            for replica in topic.partitions.iter().flatten() {
                let status = replica.status();
                snapshot.offline_replicas += usize::from(status.is_offline);
                snapshot.replicas_refusing_truncation += usize::from(status.refuses_truncation);
                snapshot.producer_ids += status.producer_count;
                snapshot.late_transactions +=
                    usize::from(status.oldest_transaction_timestamp.is_some_and(|at| at < late));
                let partition = partitions.filter(|_| status.is_leader).and_then(|all| all.get(replica.index as usize));
                let led = partition.and_then(|partition| LedPartition::of(sources.replicas.id, partition, &status));
                replicas.push(LocalReplica { index: replica.index, size_bytes: status.size_bytes, led });
            }
            snapshot.offline_replicas += topic.offline.len();
            if !replicas.is_empty() {
                let account = image.topic_by_id(topic.id).map_or_default(|topic| topic.account.clone());
                snapshot.topics.push(LocalTopic { name: topic.name.clone(), account, replicas });
            }
        }
        snapshot
    }

    /// The replicas of this broker.
    pub(super) fn replicas(&self) -> impl Iterator<Item = (&LocalTopic, &LocalReplica)> {
        self.topics.iter().flat_map(|topic| topic.replicas.iter().map(move |replica| (topic, replica)))
    }

    /// The partitions that this broker leads, with their indexes.
    pub(super) fn led(&self) -> impl Iterator<Item = (&LocalTopic, i32, &LedPartition)> {
        self.replicas().filter_map(|(topic, replica)| Some((topic, replica.index, replica.led.as_ref()?)))
    }

    /// Whether this broker leads a partition of `__consumer_offsets`.
    pub(super) fn leads_journal(&self, journal: i32) -> bool {
        let Ok(at) = self.topics.binary_search_by(|topic| topic.name.as_str().cmp(OFFSETS_TOPIC)) else { return false };
        let replicas = &self.topics[at].replicas;
        replicas.binary_search_by_key(&journal, |replica| replica.index).is_ok_and(|at| replicas[at].led.is_some())
    }

    /// The groups that this broker still coordinates.
    pub(super) fn groups(&self) -> impl Iterator<Item = &GroupLag> {
        self.lag.groups.iter().filter(|group| self.leads_journal(group.journal))
    }

    /// The number of series that each topic and each group needs with the label `partition`.
    pub(super) fn partition_series(&self) -> impl Iterator<Item = (&Account, usize)> {
        let series = |replica: &LocalReplica| if replica.led.is_some() { 3 } else { 1 };
        let topics =
            self.topics.iter().map(move |topic| (&topic.account, topic.replicas.iter().map(series).sum::<usize>()));
        topics.chain(self.groups().map(|group| (&group.account, 2 * group.offset_count())))
    }
}

impl LedPartition {
    /// `None` until the image with the leadership is published, which follows the replica's change of role.
    fn of(this: BrokerId, partition: &PartitionImage, status: &ReplicaStatus) -> Option<Self> {
        (partition.leader == Some(this)).then(|| Self {
            log_start_offset: status.log_start_offset,
            high_watermark: status.high_watermark,
            in_sync: partition.isr.len(),
            min_in_sync: status.min_insync_replicas as usize,
            replicas: partition.original_replicas().count(),
            is_under_replicated: partition.original_replicas().any(|replica| !partition.isr.contains(&replica)),
            is_preferred: partition.has_preferred_leader(),
        })
    }

    /// Whether the ISR has shrunk to its minimum. A partition that has no more replicas is never above it.
    pub(super) fn is_at_min_in_sync(&self) -> bool {
        self.in_sync == self.min_in_sync && self.replicas > self.min_in_sync
    }

    pub(super) fn is_under_min_in_sync(&self) -> bool {
        self.in_sync < self.min_in_sync
    }
}

impl ClusterFacts {
    pub(super) fn of(image: &Image) -> Self {
        let costs = image.topics().map(|topic| (&topic.account, 1));
        let uncounted = accounts_beyond(costs, MAX_DESCRIBED_TOPICS, &BTreeSet::new());
        let topic_facts = |topic: &Arc<TopicImage>| {
            let add = |(all, in_sync), partition: &Arc<PartitionImage>| {
                (all + partition.replicas.len(), in_sync + partition.isr.len())
            };
            let replicas = (!uncounted.contains(&topic.account)).then(|| topic.partitions.iter().fold((0, 0), add));
            TopicFacts { name: topic.name.clone(), partitions: topic.partitions.len(), replicas }
        };
        Self {
            brokers: image
                .brokers()
                .filter(|broker| !broker.fenced)
                .map(|broker| (broker.id, address(broker)))
                .collect(),
            fenced_brokers: image.brokers().filter(|broker| broker.fenced).count(),
            leaderless_partitions: image.leaderless_count(),
            unbalanced_partitions: image.unbalanced_partitions().count(),
            reassigning_partitions: image.reassigning_partitions().count(),
            topics: image.topics().map(topic_facts).collect(),
        }
    }
}

/// The advertised address of the first listener for clients; empty without one.
fn address(broker: &BrokerImage) -> String {
    match broker.endpoints.iter().find(|endpoint| endpoint.listener != PRIVATE_LISTENER) {
        Some(endpoint) if endpoint.host.contains(':') => format!("[{}]:{}", endpoint.host, endpoint.port),
        Some(endpoint) => format!("{}:{}", endpoint.host, endpoint.port),
        None => String::new(),
    }
}
