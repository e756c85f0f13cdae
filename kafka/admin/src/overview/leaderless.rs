// SPDX-License-Identifier: Apache-2.0
//! Finds the partitions without a leader, and the records that the bucket would keep for each after an unclean election.

use std::collections::{BTreeMap, BTreeSet};

use odradek_client::Subject;
use odradek_model::{Offset, Timestamp};
use odradek_wire::messages::{DescribableLogDirTopic, DescribeLogDirsRequest, MetadataResponseTopic, TieredReplica};
use serde::Serialize;

use super::layout::{find_topic, name_of};
use super::{Backup, Survey, refused};
use crate::position::now_ms;
use crate::{Error, topic_name};

/// The name of a topic, and some of its partitions. An empty set stands for all.
type Selection<'a> = (&'a str, &'a BTreeSet<i32>);

/// The partitions that an unclean election would affect.
#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Leaderless {
    /// The partitions, ordered by topic and index.
    pub partitions: Vec<LeaderlessPartition>,
    /// The bucket has all records that its partitions among these acknowledged before this time. Null if that is unknown.
    pub recovery_point_ms: Option<Timestamp>,
    /// What this result lacks, and why.
    pub missing: Vec<String>,
}

/// A partition without a leader.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct LeaderlessPartition {
    /// Name of the topic.
    pub topic: String,
    /// Index of the partition.
    pub partition: i32,
    /// The records in the bucket. Null if the partition would keep only the records of the elected replica.
    pub bucket: Option<BucketCopy>,
    /// The groups whose committed offsets lie above the end in the bucket. They may skip new records.
    pub groups_ahead: Vec<String>,
}

/// The records of a partition that survive the loss of all its replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct BucketCopy {
    /// Whether the partition is tiered. Otherwise it is refilled from its backup.
    pub tiered: bool,
    /// The first offset that is lost, unless the elected replica has it.
    pub end: Offset,
    /// When the backup got its last records. Null for a tiered partition.
    pub last_upload_ms: Option<Timestamp>,
}

impl BucketCopy {
    fn new(reported: &TieredReplica) -> Option<Self> {
        let last_upload_ms = (!reported.is_tiered).then(|| now_ms().saturating_sub(reported.pending_age_ms));
        (reported.tiered_end > 0).then_some(Self {
            tiered: reported.is_tiered,
            end: reported.tiered_end,
            last_upload_ms,
        })
    }
}

impl Survey<'_> {
    /// Describes the selected partitions that have no leader, or all of them if nothing is selected. Needs Describe on the cluster.
    ///
    /// # Errors
    /// Fails if a selected partition does not exist. Returns [`Error::Conflict`] if no replica of a partition has answered, since
    /// the loss is unknown then.
    pub async fn leaderless(&mut self, selections: &[Selection<'_>]) -> Result<Leaderless, Error> {
        let names = selections.iter().map(|(name, _)| *name).collect();
        let layout = self.layout((!selections.is_empty()).then_some(names)).await?;
        for selection in selections {
            check_selection(find_topic(&layout, selection.0), *selection)?;
        }
        let asked = layout.topics.iter().map(|topic| select_leaderless(topic, selections));
        let asked: Vec<_> = asked.filter(|topic| !topic.partitions.is_empty()).collect();
        if asked.is_empty() {
            return Ok(Leaderless::default());
        }
        let request = DescribeLogDirsRequest { topics: Some(asked.clone()), load_detail: 0 };
        let requests = layout.brokers.iter().map(|broker| (broker.node_id, request.clone())).collect();
        let directories: Vec<_> = self.log_directories(requests).await.into_values().flatten().collect();
        let mut copies = BTreeMap::<(&str, i32), Option<BucketCopy>>::new();
        for topic in directories.iter().flat_map(|directory| &directory.topics) {
            for replica in &topic.partitions {
                let known = copies.entry((&*topic.name, replica.partition_index)).or_default();
                *known = known.iter().copied().chain(BucketCopy::new(&replica.tiered)).max_by_key(|copy| copy.end);
            }
        }
        let mut partitions = Vec::new();
        for topic in &asked {
            for &partition in &topic.partitions {
                let (topic, groups_ahead) = (topic.topic.to_string(), Vec::new());
                let Some(&bucket) = copies.get(&(topic.as_str(), partition)) else {
                    return Err(self.unanswered(&topic, partition));
                };
                partitions.push(LeaderlessPartition { topic, partition, bucket, groups_ahead });
            }
        }
        self.add_groups_ahead(&mut partitions).await;
        let reports = directories.iter().map(|directory| &directory.backup).filter(|report| report.is_reported);
        let backup = reports.min_by_key(|report| report.recovery_point_ms).map(Backup::new);
        let covers_all = |backup: &Backup| {
            partitions.iter().all(|one| one.bucket.is_none() || backup.protects(&one.topic) == Some(true))
        };
        let recovery_point_ms = backup.filter(covers_all).and_then(|backup| backup.recovery_point_ms);
        Ok(Leaderless { partitions, recovery_point_ms, missing: self.missing.clone() })
    }

    fn unanswered(&self, topic: &str, partition: i32) -> Error {
        let advice = format!(
            "no replica of partition {topic}-{partition} has answered; start one of its brokers, with an empty volume if \
             necessary, or add a running broker with `odradek topic move start {topic}-{partition} --to BROKER`."
        );
        Error::Conflict([&[advice], self.missing()].concat().join(" "))
    }

    /// A queue is never ahead, because it continues where the logs diverge.
    async fn add_groups_ahead(&mut self, partitions: &mut [LeaderlessPartition]) {
        let mut groups = self.list_groups("").await.groups;
        groups.retain(|group| !group.is_queue());
        self.read_offsets(&mut groups).await;
        for group in &groups {
            for offset in &group.partitions {
                let key = (&offset.topic, offset.partition);
                if let Ok(index) = partitions.binary_search_by(|one| (&one.topic, one.partition).cmp(&key))
                    && offset.committed > Some(partitions[index].bucket.map_or(0, |copy| copy.end))
                {
                    partitions[index].groups_ahead.push(group.name.clone());
                }
            }
        }
    }
}

fn check_selection(topic: Option<&MetadataResponseTopic>, (name, indexes): Selection<'_>) -> Result<(), Error> {
    let name = topic_name(name)?;
    if let Some(failed) = topic.filter(|topic| topic.error_code != 0) {
        return Err(refused(Subject::Topic(name), failed.error_code));
    }
    let count = topic.map_or(0, |topic| topic.partitions.len());
    match indexes.iter().find(|index| **index as usize >= count) {
        Some(index) => Err(Error::invalid("partitions", format!("topic {name} has no partition {index}"))),
        None => Ok(()),
    }
}

fn select_leaderless(topic: &MetadataResponseTopic, selections: &[Selection<'_>]) -> DescribableLogDirTopic {
    let is_selected = |index: &i32| {
        let mut of_topic = selections.iter().filter(|(name, _)| *name == name_of(topic));
        selections.is_empty() || of_topic.any(|(_, indexes)| indexes.is_empty() || indexes.contains(index))
    };
    let leaderless = topic.partitions.iter().filter(|partition| partition.leader_id < 0);
    let partitions = leaderless.map(|partition| partition.partition_index).filter(is_selected).collect();
    DescribableLogDirTopic { topic: name_of(topic).into(), partitions }
}
