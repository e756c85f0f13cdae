// SPDX-License-Identifier: Apache-2.0
//! Reads where all replicas are, and moves them, with the requests that Kafka's own tools use.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, stream};
use odradek_wire::client::Connection;
use odradek_wire::messages::{
    AlterPartitionReassignmentsRequest, ConfigResourceType, DescribableLogDirTopic, DescribeClusterRequest,
    DescribeLogDirsRequest, DescribeLogDirsResponse, ListPartitionReassignmentsRequest, MetadataRequest,
    OngoingPartitionReassignment, ReassignablePartition, ReassignableTopic, UnregisterBrokerRequest,
};
use odradek_wire::{ErrorCode, Text};

use super::wire::{WireKafka, check_error};
use super::{BrokerFindings, ClusterKey, KafkaError};
use crate::placement::{Layout, LayoutBroker, LayoutPartition, Move, Space};

/// Maximum number of brokers that are asked for the sizes of their replicas at the same time.
const CONCURRENT_BROKERS: usize = 16;
/// Timeout for that answer. Without it, sizes come from other replicas.
const SIZES_TIMEOUT: Duration = Duration::from_secs(5);
/// Keeps new replicas off a broker (KIP-1066).
const CORDONED: &str = "cordoned.log.dirs";
/// Limits the bytes per second that a broker copies for reassignments.
const COPY_RATE: &str = "follower.replication.throttled.rate";

type Ongoing = HashMap<(Text, i32), OngoingPartitionReassignment>;

/// The sizes that one broker reports.
#[derive(Default)]
struct Sizes {
    space: Option<Space>,
    is_cordoned: bool,
    /// `None` if the broker has not described its log directory.
    findings: Option<BrokerFindings>,
    /// Sizes by topic and partition.
    replicas: HashMap<(Text, i32), ReplicaSize>,
}

#[derive(Clone, Copy, Default)]
struct ReplicaSize {
    /// Bytes on the volume.
    local: u64,
    /// The part of these bytes that is not in the bucket, and that a new replica therefore copies.
    pending: u64,
}

impl WireKafka {
    /// Reads brokers, partitions and reassignments from one broker, whose metadata only advances, and the sizes from
    /// all.
    pub(super) async fn read_layout(&self, cluster: &ClusterKey) -> Result<Layout, KafkaError> {
        let mut connection = self.connect_for_all_topics(cluster).await?;
        let request = DescribeClusterRequest { include_fenced_brokers: true, ..DescribeClusterRequest::default() };
        let described = self.call_once(&mut connection, cluster, request).await?;
        check_error(described.error_code, described.error_message.as_deref())?;
        // A reassignment that begins or ends between these requests is in one of the two lists, so its partition does
        // not seem to have more replicas than it has.
        let before = self.ongoing(&mut connection, cluster).await?;
        let request = MetadataRequest { topics: None, allow_auto_topic_creation: false, ..MetadataRequest::default() };
        let metadata = self.call_once(&mut connection, cluster, request).await?;
        check_error(metadata.error_code, None)?;
        let after = self.ongoing(&mut connection, cluster).await?;

        let alive = described.brokers.iter().filter(|broker| !broker.is_fenced).map(|broker| broker.broker_id);
        let sizes = self.all_sizes(cluster, alive, None).await;

        let mut brokers: Vec<LayoutBroker> = described
            .brokers
            .iter()
            .map(|broker| LayoutBroker {
                id: broker.broker_id,
                rack: broker.rack.as_ref().map(|rack| rack.as_str().to_owned()),
                is_alive: !broker.is_fenced,
                is_cordoned: sizes.get(&broker.broker_id).is_some_and(|sizes| sizes.is_cordoned),
                space: sizes.get(&broker.broker_id).and_then(|sizes| sizes.space),
                ..LayoutBroker::default()
            })
            .collect();
        brokers.sort_by_key(|broker| broker.id);
        let mut partitions = Vec::new();
        for topic in metadata.topics {
            let Some(name) = topic.name else { continue };
            let shared: Arc<str> = Arc::from(name.as_str());
            for partition in topic.partitions {
                let key = (name.clone(), partition.partition_index);
                let reassignment = after.get(&key).or_else(|| before.get(&key));
                let has_leader = partition.leader_id >= 0;
                let replicas = match after.get(&key) {
                    Some(ongoing) => ongoing.replicas.clone(),
                    None => partition.replica_nodes,
                };
                let placed = layout_partition(&shared, &key, replicas, has_leader, reassignment, &sizes);
                partitions.push(with_isr(placed, partition.leader_id, &partition.isr_nodes));
            }
        }
        partitions.sort_by(|one, other| (&one.topic, one.index).cmp(&(&other.topic, other.index)));
        Ok(Layout { brokers, partitions, measurement: None })
    }

    async fn ongoing(&self, connection: &mut Connection, cluster: &ClusterKey) -> Result<Ongoing, KafkaError> {
        let response = self.call_once(connection, cluster, ListPartitionReassignmentsRequest::default()).await?;
        check_error(response.error_code, response.error_message.as_deref())?;
        let of_topic = response.topics.into_iter().flat_map(|topic| {
            let name = topic.name;
            topic.partitions.into_iter().map(move |partition| ((name.clone(), partition.partition_index), partition))
        });
        Ok(of_topic.collect())
    }

    /// The space on the volumes of these brokers.
    pub(super) async fn read_space(&self, cluster: &ClusterKey, brokers: &[i32]) -> BTreeMap<i32, Space> {
        let sizes = self.all_sizes(cluster, brokers.iter().copied(), Some(Vec::new())).await;
        sizes.into_iter().filter_map(|(id, sizes)| Some((id, sizes.space?))).collect()
    }

    /// What these brokers have found on their volumes and in the bucket.
    pub(super) async fn read_findings(&self, cluster: &ClusterKey, brokers: &[i32]) -> BTreeMap<i32, BrokerFindings> {
        let sizes = self.all_sizes(cluster, brokers.iter().copied(), Some(Vec::new())).await;
        sizes.into_iter().filter_map(|(id, sizes)| Some((id, sizes.findings?))).collect()
    }

    async fn all_sizes(
        &self,
        cluster: &ClusterKey,
        brokers: impl Iterator<Item = i32>,
        topics: Option<Vec<DescribableLogDirTopic>>,
    ) -> BTreeMap<i32, Sizes> {
        let topics = &topics;
        let reads: Vec<_> =
            brokers.map(|id| async move { (id, self.sizes(cluster, id, topics.clone()).await) }).collect();
        stream::iter(reads).buffer_unordered(CONCURRENT_BROKERS).collect().await
    }

    /// The sizes that a broker reports; none if it does not answer in time.
    async fn sizes(&self, cluster: &ClusterKey, broker: i32, topics: Option<Vec<DescribableLogDirTopic>>) -> Sizes {
        let answer = async {
            let mut connection = self.connect_to(cluster, broker).await.ok()?;
            connection.call(DescribeLogDirsRequest { topics, load_detail: 0 }).await.ok()
        };
        let answer = tokio::time::timeout(SIZES_TIMEOUT, answer).await.ok().flatten();
        answer.map_or_default(sizes_of)
    }

    /// Starts reassignments. Returns those that the controller refused, each with the reason.
    /// `expected` returns the replicas that a partition must still have, or an empty list for an unconditional move.
    pub(super) async fn start_moves(
        &self,
        cluster: &ClusterKey,
        moves: &[Move],
        changes_replication: bool,
        expected: fn(&Move) -> Vec<i32>,
    ) -> Result<Vec<String>, KafkaError> {
        let mut topics: BTreeMap<&str, Vec<ReassignablePartition>> = BTreeMap::new();
        for next in moves {
            let partition = ReassignablePartition {
                partition_index: next.index,
                replicas: Some(next.replicas.clone()),
                expected_replicas: expected(next),
            };
            topics.entry(&next.topic).or_default().push(partition);
        }
        let request = AlterPartitionReassignmentsRequest {
            // The number of replicas may have changed since the layout was read.
            allow_replication_factor_change: changes_replication,
            topics: topics
                .into_iter()
                .map(|(name, partitions)| ReassignableTopic { name: Text::from(name), partitions })
                .collect(),
            ..AlterPartitionReassignmentsRequest::default()
        };
        let response = self.call(cluster, request).await?;
        check_error(response.error_code, response.error_message.as_deref())?;
        let mut refused = Vec::new();
        for topic in response.responses {
            for partition in topic.partitions {
                if let Err(error) = check_error(partition.error_code, partition.error_message.as_deref()) {
                    refused.push(format!("{}-{}: {error}", topic.name.as_str(), partition.partition_index));
                }
            }
        }
        Ok(refused)
    }

    /// Changes a dynamic setting of one broker, or of all (`None`).
    async fn alter_broker(
        &self,
        cluster: &ClusterKey,
        broker: Option<i32>,
        name: &str,
        value: Option<String>,
    ) -> Result<(), KafkaError> {
        let resource = broker.map_or_default(|id| id.to_string());
        let changes = BTreeMap::from([(name.to_owned(), value)]);
        self.alter_configs(cluster, ConfigResourceType::Broker, &resource, &changes).await
    }

    pub(super) async fn set_cordoned(
        &self,
        cluster: &ClusterKey,
        broker: i32,
        cordoned: bool,
    ) -> Result<(), KafkaError> {
        self.alter_broker(cluster, Some(broker), CORDONED, cordoned.then(|| "*".to_owned())).await
    }

    pub(super) async fn set_copy_rate(&self, cluster: &ClusterKey, rate: Option<i64>) -> Result<(), KafkaError> {
        self.alter_broker(cluster, None, COPY_RATE, rate.map(|rate| rate.to_string())).await
    }

    pub(super) async fn remove_registration(&self, cluster: &ClusterKey, broker: i32) -> Result<(), KafkaError> {
        let response = self.call(cluster, UnregisterBrokerRequest { broker_id: broker }).await?;
        if response.error_code == ErrorCode::BrokerIdNotRegistered as i16 {
            return Ok(());
        }
        check_error(response.error_code, response.error_message.as_deref())
    }
}

fn sizes_of(response: DescribeLogDirsResponse) -> Sizes {
    let mut sizes = Sizes::default();
    for folder in response.results.into_iter().filter(|folder| folder.error_code == 0) {
        if let (Ok(total), Ok(free)) = (u64::try_from(folder.total_bytes), u64::try_from(folder.usable_bytes)) {
            sizes.space = Some(Space { total, free });
        }
        sizes.is_cordoned |= folder.is_cordoned;
        sizes.findings =
            Some(BrokerFindings { volume: folder.findings, bucket: folder.tiered_storage, backup: folder.backup });
        for topic in folder.topics {
            for partition in topic.partitions {
                let local = u64::try_from(partition.partition_size).unwrap_or(0);
                let pending = match u64::try_from(partition.tiered.pending_bytes) {
                    Ok(pending) if partition.tiered.is_tiered => pending.min(local),
                    _ => local,
                };
                sizes.replicas.insert((topic.name.clone(), partition.partition_index), ReplicaSize { local, pending });
            }
        }
    }
    sizes
}

/// Fills in the fields that depend on the partition's leader and in-sync replicas.
fn with_isr(mut partition: LayoutPartition, leader: i32, isr: &[i32]) -> LayoutPartition {
    let is_behind = |broker: &i32| !partition.adding.contains(broker) && !isr.contains(broker);
    partition.is_out_of_sync = partition.replicas.iter().chain(&partition.removing).any(is_behind);
    partition.awaits_election = partition.replicas.first().is_some_and(|first| *first != leader && isr.contains(first));
    partition
}

fn layout_partition(
    topic: &Arc<str>,
    key: &(Text, i32),
    mut replicas: Vec<i32>,
    has_leader: bool,
    reassignment: Option<&OngoingPartitionReassignment>,
    sizes: &BTreeMap<i32, Sizes>,
) -> LayoutPartition {
    let (adding, removing) =
        reassignment.map_or_default(|ongoing| (ongoing.adding_replicas.clone(), ongoing.removing_replicas.clone()));
    let size_on =
        |broker: &i32| sizes.get(broker).and_then(|sizes| sizes.replicas.get(key)).copied().unwrap_or_default();
    let bytes = replicas.iter().map(|broker| size_on(broker).local).max().unwrap_or(0);
    let pending = replicas.iter().map(|broker| size_on(broker).pending).max().unwrap_or(0);
    replicas.retain(|broker| !removing.contains(broker));
    LayoutPartition {
        topic: Arc::clone(topic),
        index: key.1,
        replicas,
        bytes_to_copy: adding.iter().map(|broker| pending.saturating_sub(size_on(broker).pending)).sum(),
        adding,
        removing,
        has_leader,
        bytes,
        uploaded_bytes: bytes - pending,
        ..LayoutPartition::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_that_is_being_added_is_neither_out_of_sync_nor_electable() {
        let moving =
            LayoutPartition { replicas: vec![2, 1], adding: vec![2], removing: vec![0], ..LayoutPartition::default() };
        let state = |leader: i32, isr: &[i32]| {
            let partition = with_isr(moving.clone(), leader, isr);
            (partition.is_out_of_sync, partition.awaits_election)
        };
        assert_eq!(state(0, &[0, 1]), (false, false));
        assert_eq!(state(1, &[1]), (true, false));
        assert_eq!(state(0, &[0, 1, 2]), (false, true));
        assert_eq!(state(2, &[0, 1, 2]), (false, false));
    }

    #[test]
    fn a_partition_that_moves_counts_as_where_it_goes() {
        let key = (Text::from("t"), 0);
        let on = |local: u64, pending: u64| Sizes {
            replicas: [(key.clone(), ReplicaSize { local, pending })].into(),
            ..Sizes::default()
        };
        let sizes = [(0, on(100, 100)), (2, on(40, 40))].into();
        let ongoing = OngoingPartitionReassignment {
            partition_index: 0,
            replicas: vec![2, 1, 0],
            adding_replicas: vec![2],
            removing_replicas: vec![0],
        };
        let topic = Arc::from("t");
        let moving = layout_partition(&topic, &key, vec![2, 1, 0], true, Some(&ongoing), &sizes);
        assert_eq!((moving.replicas.clone(), moving.bytes, moving.bytes_to_copy), (vec![2, 1], 100, 60));
        assert!(moving.is_moving());
        // It has ended since the list was read.
        let done = layout_partition(&topic, &key, vec![2, 1], true, Some(&ongoing), &sizes);
        assert_eq!(done.replicas, [2, 1]);

        let sizes = [(0, on(100, 10)), (2, on(4, 4))].into();
        let tiered = layout_partition(&topic, &key, vec![2, 1, 0], true, Some(&ongoing), &sizes);
        assert_eq!((tiered.bytes, tiered.uploaded_bytes, tiered.bytes_to_copy), (100, 90, 6));
    }
}
