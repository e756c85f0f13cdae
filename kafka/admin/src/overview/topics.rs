// SPDX-License-Identifier: Apache-2.0
//! Returns one page of the list of topics, or of the partitions of a topic. Offsets and sizes are requested only for
//! that page.

use std::collections::{BTreeMap, BTreeSet};

use odradek_client::Subject;
use odradek_model::{Offset, TopicName};
use odradek_wire::ErrorCode;
use odradek_wire::messages::{EARLIEST_TIMESTAMP, LATEST_TIMESTAMP, MetadataResponsePartition, MetadataResponseTopic};
use schemars::JsonSchema;
use serde::Serialize;

use super::health::lagging_replicas;
use super::layout::{Sizes, name_of};
use super::moves::{MovingPartition, find_move};
use super::tiering::TieredSizes;
use super::{Rows, Survey, matches, refused, search_words};
use crate::Error;
use crate::rights::Rights;

/// A part of the list of topics.
#[derive(Clone, Debug, PartialEq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TopicList {
    /// Number of topics that match the search.
    pub total: usize,
    /// The requested ones: a topic with exactly the searched name first, internal topics last, otherwise by name.
    pub topics: Vec<TopicSummary>,
    /// What this result lacks, and why.
    pub missing: Vec<String>,
}

/// A topic in the list.
#[derive(Clone, Debug, Default, PartialEq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TopicSummary {
    /// Its name.
    pub name: String,
    /// Whether the brokers manage it.
    pub internal: bool,
    /// Number of partitions.
    pub partitions: usize,
    /// The smallest number of replicas of a partition. A partition has more while it moves.
    pub replicas: usize,
    /// Number of partitions without a leader.
    pub offline: usize,
    /// Number of the other partitions with a replica that is not in sync.
    pub under_replicated: usize,
    /// End minus start offsets; null if one is unknown. Compacted and transactional topics have fewer records.
    pub records: Option<i64>,
    /// Local size of one replica of each partition; null if one is unknown.
    pub bytes: Option<i64>,
    /// Records a second that are written. Only the console measures it.
    pub records_per_second: Option<f64>,
    /// Groups with committed offsets. Only the console collects them.
    pub groups: Option<Vec<String>>,
    /// The sizes in tiered storage; null unless a broker reports the topic as tiered.
    pub tiered: Option<TieredSizes>,
    /// The end of each partition.
    #[serde(skip)]
    pub ends: Vec<Option<Offset>>,
}

/// A part of the partitions of a topic.
#[derive(Clone, Debug, Default, PartialEq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TopicPartitions {
    /// Name of the topic.
    pub name: String,
    /// Number of its partitions.
    pub total: usize,
    /// Number of those without a leader, or with a replica that is not in sync.
    pub with_problems: usize,
    /// The requested partitions.
    pub partitions: Vec<PartitionReplicas>,
    /// Ids and zones of the live brokers.
    #[serde(skip)]
    pub brokers: Vec<(i32, Option<String>)>,
    /// Partitions whose replicas move.
    pub moves: Vec<MovingPartition>,
    /// What this result lacks, and why.
    pub missing: Vec<String>,
}

/// A partition and its replicas.
#[derive(Clone, Debug, Default, PartialEq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PartitionReplicas {
    /// Its index.
    pub partition: i32,
    /// Its replicas; the preferred leader is the first.
    pub replicas: Vec<Replica>,
    /// Offset of the first record; null if no leader has reported it.
    pub start_offset: Option<Offset>,
    /// The high watermark; null if no leader has reported it.
    pub end_offset: Option<Offset>,
    /// Local size of the leader's replica, or of the largest one that is known.
    pub bytes: Option<i64>,
    /// Records a second that are written. Only the console measures it.
    pub records_per_second: Option<f64>,
    /// The sizes in tiered storage; null unless a broker reports the partition as tiered.
    pub tiered: Option<TieredSizes>,
}

/// A replica of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Replica {
    /// Id of its broker.
    pub broker: i32,
    /// Its state.
    pub state: ReplicaState,
}

/// The state of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum ReplicaState {
    /// The leader.
    Leader,
    /// An in-sync follower.
    InSync,
    /// A new replica of a reassignment that has not caught up yet.
    Copying,
    /// Its broker is live, but the replica is not in sync.
    OutOfSync,
    /// Its broker is down, or its log directory has failed.
    Offline,
}

impl Survey<'_> {
    /// Lists the topics whose names have all words of `search`.
    ///
    /// # Errors
    /// Fails if no broker returns the cluster's metadata. Other requests that fail only leave the result incomplete.
    pub async fn topics(&mut self, search: &str, rows: Rows) -> Result<TopicList, Error> {
        let mut topics = self.layout(None).await?.topics;
        let words = search_words(search);
        topics.retain(|topic| matches(name_of(topic), &words));
        topics.sort_by_key(|topic| (name_of(topic) != search.trim(), topic.is_internal));
        let total = topics.len();
        let topics: Vec<_> = topics.into_iter().skip(rows.skip).take(rows.limit).collect();
        Ok(TopicList { total, topics: self.summarize(&topics).await, missing: self.missing.clone() })
    }

    /// One topic as in the list.
    ///
    /// # Errors
    /// Fails if no broker can be reached, the topic does not exist, or the account may not describe it.
    pub async fn topic(&mut self, name: &TopicName) -> Result<TopicSummary, Error> {
        let topics = self.layout(Some(vec![name.as_str()])).await?.topics;
        check_found(name, &topics)?;
        Ok(self.summarize(&topics).await.pop().unwrap_or_default())
    }

    /// For each topic, the sizes of its partitions on their leaders.
    pub(super) async fn leader_sizes(
        &mut self,
        topics: &[MetadataResponseTopic],
    ) -> BTreeMap<String, Vec<Option<i64>>> {
        let sizes = self.sizes(topics).await;
        let of_topic = |topic: &MetadataResponseTopic| {
            let on_leader = |one: &MetadataResponsePartition| {
                sizes.get(&(topic.name.clone()?, one.partition_index, one.leader_id)).map(|size| size.bytes)
            };
            (name_of(topic).to_owned(), topic.partitions.iter().map(on_leader).collect())
        };
        topics.iter().map(of_topic).collect()
    }

    async fn summarize(&mut self, topics: &[MetadataResponseTopic]) -> Vec<TopicSummary> {
        let starts = self.offsets(topics, EARLIEST_TIMESTAMP).await;
        let ends = self.offsets(topics, LATEST_TIMESTAMP).await;
        let sizes = self.sizes(topics).await;
        let summaries = topics.iter().zip(starts).zip(ends).map(|((topic, starts), ends)| {
            let led = || topic.partitions.iter().filter(|partition| partition.leader_id >= 0);
            let tiered: Vec<_> = topic.partitions.iter().map(|one| tiered_sizes(&sizes, topic, one)).collect();
            TopicSummary {
                name: name_of(topic).to_owned(),
                internal: topic.is_internal,
                partitions: topic.partitions.len(),
                replicas: topic.partitions.iter().map(|one| one.replica_nodes.len()).min().unwrap_or(0),
                offline: topic.partitions.len() - led().count(),
                under_replicated: led().filter(|one| one.isr_nodes.len() < one.replica_nodes.len()).count(),
                records: starts.iter().zip(&ends).map(|(start, end)| Some(((*end)? - (*start)?).max(0))).sum(),
                bytes: topic.partitions.iter().map(|partition| size(&sizes, topic, partition)).sum(),
                records_per_second: None,
                groups: None,
                tiered: TieredSizes::total(&tiered),
                ends,
            }
        });
        summaries.collect()
    }

    /// Those of these topics that exist and that the account may describe.
    ///
    /// # Errors
    /// Fails if no broker returns the cluster's metadata.
    pub async fn visible_topics(&mut self, names: &BTreeSet<String>) -> Result<BTreeSet<String>, Error> {
        let names = names.iter().map(String::as_str).collect();
        let topics = self.layout(Some(names)).await?.topics;
        Ok(topics.iter().filter(|topic| topic.error_code == 0).map(|topic| name_of(topic).to_owned()).collect())
    }

    /// What the account may do with a topic.
    ///
    /// # Errors
    /// Fails if no broker can be reached, the topic does not exist, or the account may not describe it.
    pub async fn topic_rights(&mut self, name: &TopicName) -> Result<Rights, Error> {
        let layout = self.layout_with_rights(vec![name.as_str()]).await?;
        check_found(name, &layout.topics)?;
        Ok(layout.topics.first().map_or_default(|topic| Rights::from_bits(topic.topic_authorized_operations)))
    }

    /// Describes partitions of a topic: of all, or of those with problems.
    ///
    /// # Errors
    /// Fails if no broker can be reached, the topic does not exist, or the account may not describe it.
    pub async fn partitions(
        &mut self,
        name: &TopicName,
        only_problems: bool,
        rows: Rows,
    ) -> Result<TopicPartitions, Error> {
        let layout = self.layout(Some(vec![name.as_str()])).await?;
        check_found(name, &layout.topics)?;
        let moves = self.moves(&layout).await;
        let live: BTreeSet<i32> = layout.brokers.iter().map(|broker| broker.node_id).collect();
        let mut topic = layout.topics.into_iter().next().unwrap_or_default();
        let moving = |one: &MetadataResponsePartition| find_move(&moves, name.as_str(), one.partition_index);
        let has_problem =
            |one: &MetadataResponsePartition| one.leader_id < 0 || lagging_replicas(one, moving(one)).next().is_some();
        let (total, with_problems) =
            (topic.partitions.len(), topic.partitions.iter().filter(|one| has_problem(one)).count());
        let selected = topic.partitions.into_iter().filter(|one| !only_problems || has_problem(one));
        topic.partitions = selected.skip(rows.skip).take(rows.limit).collect();
        let shown = std::slice::from_ref(&topic);
        let starts = self.offsets(shown, EARLIEST_TIMESTAMP).await.concat();
        let ends = self.offsets(shown, LATEST_TIMESTAMP).await.concat();
        let sizes = self.sizes(shown).await;
        let partitions =
            topic.partitions.iter().zip(starts).zip(ends).map(|((one, start_offset), end_offset)| PartitionReplicas {
                partition: one.partition_index,
                replicas: replicas(one, moving(one), &live),
                start_offset,
                end_offset,
                bytes: size(&sizes, &topic, one),
                records_per_second: None,
                tiered: tiered_sizes(&sizes, &topic, one),
            });
        let partitions = partitions.collect();
        let brokers = layout.brokers.iter().map(|one| (one.node_id, one.rack.as_ref().map(String::from))).collect();
        let (name, missing) = (name.to_string(), self.missing.clone());
        Ok(TopicPartitions { name, total, with_problems, partitions, brokers, moves, missing })
    }
}

fn check_found(name: &TopicName, found: &[MetadataResponseTopic]) -> Result<(), Error> {
    match found.first().map_or(ErrorCode::UnknownTopicOrPartition.code(), |topic| topic.error_code) {
        0 => Ok(()),
        code => Err(refused(Subject::Topic(name.clone()), code)),
    }
}

fn size(sizes: &Sizes, topic: &MetadataResponseTopic, partition: &MetadataResponsePartition) -> Option<i64> {
    let on =
        |broker: &i32| sizes.get(&(topic.name.clone()?, partition.partition_index, *broker)).map(|size| size.bytes);
    on(&partition.leader_id).or_else(|| partition.replica_nodes.iter().filter_map(on).max())
}

/// Only the leader knows what remains to be uploaded. Without its report, the other replicas show whether the partition
/// is tiered.
fn tiered_sizes(
    sizes: &Sizes,
    topic: &MetadataResponseTopic,
    partition: &MetadataResponsePartition,
) -> Option<TieredSizes> {
    let on = |broker: &i32| sizes.get(&(topic.name.clone()?, partition.partition_index, *broker));
    match on(&partition.leader_id) {
        Some(leader) => leader.tiered.as_deref().copied(),
        None => {
            partition.replica_nodes.iter().filter_map(on).any(|size| size.tiered.is_some()).then(TieredSizes::default)
        }
    }
}

fn replicas(
    partition: &MetadataResponsePartition,
    moving: Option<&MovingPartition>,
    live: &BTreeSet<i32>,
) -> Vec<Replica> {
    let state = |broker: i32| {
        // The last in-sync replica stays in the list of a partition without a leader.
        if !live.contains(&broker) || partition.offline_replicas.contains(&broker) {
            ReplicaState::Offline
        } else if broker == partition.leader_id {
            ReplicaState::Leader
        } else if partition.isr_nodes.contains(&broker) {
            ReplicaState::InSync
        } else if lagging_replicas(partition, moving).any(|id| id == broker) {
            ReplicaState::OutOfSync
        } else {
            ReplicaState::Copying
        }
    };
    partition.replica_nodes.iter().map(|&broker| Replica { broker, state: state(broker) }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::overview::NewReplica;
    use crate::overview::layout::ReplicaSize;
    use crate::overview::layout::examples::topic;

    #[test]
    fn each_replica_has_one_state() {
        use ReplicaState::{Copying, InSync, Leader, Offline, OutOfSync};
        let topic = topic("orders", &[(1, &[0, 1, 2, 3, 4], &[0, 1]), (-1, &[4], &[4])]);
        let adding = vec![NewReplica { broker: 3, bytes_left: None }];
        let moving = MovingPartition { adding, ..MovingPartition::default() };
        let states = |index: usize| {
            let found = replicas(&topic.partitions[index], Some(&moving), &BTreeSet::from([0, 1, 2, 3]));
            found.iter().map(|replica| replica.state).collect::<Vec<_>>()
        };
        assert_eq!(states(0), [InSync, Leader, OutOfSync, Copying, Offline]);
        assert_eq!(states(1), [Offline]);
    }

    #[test]
    fn tiered_sizes_come_only_from_the_leader() {
        let topic = topic("orders", &[(1, &[0, 1], &[0, 1])]);
        let pending = |bytes| TieredSizes { pending_bytes: Some(bytes), ..TieredSizes::default() };
        let mut sizes = Sizes::new();
        assert_eq!(tiered_sizes(&sizes, &topic, &topic.partitions[0]), None);
        for (broker, bytes, expected) in [(0, 3, TieredSizes::default()), (1, 5, pending(5))] {
            let size = ReplicaSize { bytes: 100, tiered: Some(Box::new(pending(bytes))) };
            sizes.insert(("orders".into(), 0, broker), size);
            assert_eq!(tiered_sizes(&sizes, &topic, &topic.partitions[0]), Some(expected));
        }
    }
}
