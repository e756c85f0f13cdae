// SPDX-License-Identifier: Apache-2.0
//! Where the partitions are, and what their brokers report about them: offsets and sizes.

use std::collections::{BTreeMap, HashMap};

use odradek_client::{Isolation, Subject};
use odradek_model::{Offset, Timestamp};
use odradek_wire::Text;
use odradek_wire::messages::{
    DescribableLogDirTopic, DescribeLogDirsRequest, DescribeLogDirsResult, LATEST_TIMESTAMP, ListOffsetsPartition,
    ListOffsetsRequest, ListOffsetsTopic, MetadataRequest, MetadataRequestTopic, MetadataResponse,
    MetadataResponseTopic,
};

use super::tiering::TieredSizes;
use super::{Survey, refused};
use crate::Error;

/// The end of a partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PartitionEnd {
    /// Id of the leader, if there is one.
    pub leader: Option<i32>,
    /// The high watermark; `None` if no leader has reported it.
    pub offset: Option<Offset>,
}

/// The sizes that a broker reports for one replica.
#[derive(Debug)]
pub(super) struct ReplicaSize {
    /// Bytes on the broker's volume.
    pub(super) bytes: i64,
    /// Boxed, so that the table of a cluster without tiered topics stays small.
    pub(super) tiered: Option<Box<TieredSizes>>,
}

impl ReplicaSize {
    /// The local bytes that are not in the bucket. A new replica copies only these.
    pub(super) fn bytes_to_copy(&self) -> i64 {
        self.tiered.as_ref().and_then(|tiered| tiered.pending_bytes).unwrap_or(self.bytes)
    }
}

/// Sizes of replicas by topic, partition and broker.
pub(super) type Sizes = HashMap<(Text, i32, i32), ReplicaSize>;

pub(super) fn name_of(topic: &MetadataResponseTopic) -> &str {
    topic.name.as_deref().unwrap_or_default()
}

/// A topic of a response of [`Survey::layout`].
pub(super) fn find_topic<'a>(layout: &'a MetadataResponse, name: &str) -> Option<&'a MetadataResponseTopic> {
    layout.topics.binary_search_by(|topic| name_of(topic).cmp(name)).ok().map(|index| &layout.topics[index])
}

impl Survey<'_> {
    /// The live brokers and these topics, or all that the account may describe. Topics are ordered by name, partitions
    /// by index. A topic that is unknown or denied has an error code and no partitions.
    pub(super) async fn layout(&mut self, names: Option<Vec<&str>>) -> Result<MetadataResponse, Error> {
        self.read_layout(names, false).await
    }

    /// As [`Self::layout`], with the account's permissions on each topic.
    pub(super) async fn layout_with_rights(&mut self, names: Vec<&str>) -> Result<MetadataResponse, Error> {
        self.read_layout(Some(names), true).await
    }

    async fn read_layout(&mut self, names: Option<Vec<&str>>, has_rights: bool) -> Result<MetadataResponse, Error> {
        let topic = |name: &str| MetadataRequestTopic { name: Some(name.into()), ..MetadataRequestTopic::default() };
        let request = MetadataRequest {
            topics: names.map(|names| names.into_iter().map(topic).collect()),
            allow_auto_topic_creation: false,
            include_topic_authorized_operations: has_rights,
            ..MetadataRequest::default()
        };
        let mut layout = self.ask_any(|_| request.clone()).await?;
        if layout.error_code != 0 {
            return Err(refused(Subject::Cluster, layout.error_code));
        }
        self.client.set_brokers(&layout);
        layout.topics.sort_unstable_by(|one, other| one.name.cmp(&other.name));
        for topic in &mut layout.topics {
            topic.partitions.sort_unstable_by_key(|partition| partition.partition_index);
        }
        Ok(layout)
    }

    /// The ends of these partitions, in the order in which each topic has them.
    pub(super) async fn ends(&mut self, topics: &[MetadataResponseTopic]) -> BTreeMap<String, Vec<PartitionEnd>> {
        let offsets = self.offsets(topics, LATEST_TIMESTAMP).await;
        let ends = |(topic, offsets): (&MetadataResponseTopic, Vec<Option<Offset>>)| {
            let leaders = topic.partitions.iter().map(|partition| Some(partition.leader_id).filter(|id| *id >= 0));
            let ends = leaders.zip(offsets).map(|(leader, offset)| PartitionEnd { leader, offset });
            (name_of(topic).to_owned(), ends.collect())
        };
        topics.iter().zip(offsets).map(ends).collect()
    }

    /// The offsets of a timestamp in these partitions, in the order of `topics` and of their partitions.
    pub(super) async fn offsets(
        &mut self,
        topics: &[MetadataResponseTopic],
        timestamp: Timestamp,
    ) -> Vec<Vec<Option<Offset>>> {
        self.list_offsets(topics, timestamp, Isolation::ReadUncommitted).await
    }

    /// The last stable offsets, in the order of [`Self::offsets`]. Read them after the ends: then a lower one means an
    /// open transaction.
    pub(super) async fn stable_offsets(&mut self, topics: &[MetadataResponseTopic]) -> Vec<Vec<Option<Offset>>> {
        self.list_offsets(topics, LATEST_TIMESTAMP, Isolation::ReadCommitted).await
    }

    async fn list_offsets(
        &mut self,
        topics: &[MetadataResponseTopic],
        timestamp: Timestamp,
        isolation: Isolation,
    ) -> Vec<Vec<Option<Offset>>> {
        let isolation_level = isolation.level();
        let mut requests: BTreeMap<i32, ListOffsetsRequest> = BTreeMap::new();
        for topic in topics {
            for partition in &topic.partitions {
                let new = || ListOffsetsRequest { replica_id: -1, isolation_level, ..ListOffsetsRequest::default() };
                let asked = &mut requests.entry(partition.leader_id).or_insert_with(new).topics;
                if asked.last().is_none_or(|last| last.name != name_of(topic)) {
                    asked.push(ListOffsetsTopic { name: topic.name.clone().unwrap_or_default(), partitions: vec![] });
                }
                if let Some(last) = asked.last_mut() {
                    let partition_index = partition.partition_index;
                    last.partitions.push(ListOffsetsPartition { partition_index, timestamp, current_leader_epoch: -1 });
                }
            }
        }
        let responses = self.ask(requests).await;
        let places: HashMap<&str, usize> = topics.iter().map(name_of).zip(0..).collect();
        let mut offsets: Vec<_> = topics.iter().map(|topic| vec![None; topic.partitions.len()]).collect();
        for answered in responses.values().flat_map(|response| &response.topics) {
            let Some(&place) = places.get(answered.name.as_str()) else { continue };
            let asked = &topics[place].partitions;
            for found in &answered.partitions {
                if found.error_code != 0 {
                    self.note_refusal("Some offsets", found.error_code);
                } else if let Ok(index) = asked.binary_search_by_key(&found.partition_index, |one| one.partition_index)
                {
                    offsets[place][index] = Some(found.offset).filter(|offset| *offset >= 0);
                }
            }
        }
        offsets
    }

    /// The sizes of all replicas of these partitions.
    pub(super) async fn sizes(&mut self, topics: &[MetadataResponseTopic]) -> Sizes {
        let mut wanted: BTreeMap<i32, Vec<DescribableLogDirTopic>> = BTreeMap::new();
        for topic in topics {
            for partition in &topic.partitions {
                for broker in &partition.replica_nodes {
                    let asked = wanted.entry(*broker).or_default();
                    if asked.last().is_none_or(|last| last.topic != name_of(topic)) {
                        let topic = topic.name.clone().unwrap_or_default();
                        asked.push(DescribableLogDirTopic { topic, partitions: vec![] });
                    }
                    if let Some(last) = asked.last_mut() {
                        last.partitions.push(partition.partition_index);
                    }
                }
            }
        }
        let requests = wanted
            .into_iter()
            .map(|(id, topics)| (id, DescribeLogDirsRequest { topics: Some(topics), load_detail: 0 }));
        let mut sizes = Sizes::new();
        for (broker, directories) in self.log_directories(requests.collect()).await {
            for topic in directories.iter().flat_map(|directory| &directory.topics) {
                for replica in topic.partitions.iter().filter(|replica| !replica.is_future_key) {
                    let tiered = TieredSizes::new(&replica.tiered).map(Box::new);
                    let size = ReplicaSize { bytes: replica.partition_size, tiered };
                    sizes.insert((topic.name.clone(), replica.partition_index, broker), size);
                }
            }
        }
        sizes
    }

    /// The log directories of the brokers that report them.
    pub(super) async fn log_directories(
        &mut self,
        requests: BTreeMap<i32, DescribeLogDirsRequest>,
    ) -> BTreeMap<i32, Vec<DescribeLogDirsResult>> {
        let mut directories = BTreeMap::new();
        for (broker, response) in self.ask(requests).await {
            if response.error_code == 0 {
                directories.insert(broker, response.results);
            } else {
                self.note_refusal("Sizes and volumes", response.error_code);
            }
        }
        directories
    }
}

/// Metadata for tests.
#[cfg(test)]
pub(super) mod examples {
    use odradek_wire::messages::{MetadataResponsePartition, MetadataResponseTopic};

    /// A topic with the leader, the replicas and the in-sync replicas of each partition.
    pub(in crate::overview) fn topic(name: &str, partitions: &[(i32, &[i32], &[i32])]) -> MetadataResponseTopic {
        let partitions =
            partitions.iter().zip(0..).map(|((leader, replicas, in_sync), index)| MetadataResponsePartition {
                partition_index: index,
                leader_id: *leader,
                replica_nodes: replicas.to_vec(),
                isr_nodes: in_sync.to_vec(),
                ..MetadataResponsePartition::default()
            });
        MetadataResponseTopic { name: Some(name.into()), partitions: partitions.collect(), ..Default::default() }
    }
}
