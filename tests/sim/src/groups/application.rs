// SPDX-License-Identifier: Apache-2.0
//! The Kafka Streams applications that members run. The expected partition counts of their topics are spelled out here,
//! so that they do not depend on the coordinator's rules.

use odradek_coordinator::ClusterMetadata;
use odradek_groups::{CopartitionGroup, InternalTopic, StatusCode, Subtopology, Task, TaskRole, Topology};
use odradek_model::TopicIdPartition;

use super::subscription::{PERMANENT, TEMPORARY};
use super::topics::Topics;

pub(super) const REPARTITION: &str = "repartition";
pub(super) const CHANGELOG: &str = "changelog";
/// The id of the subtopology that writes the repartition topic. It has no state.
const WRITER: &str = "0";
/// The id of the subtopology that reads it, and writes the changelog.
pub(super) const READER: &str = "1";
const GIVEN_SIZE: i32 = 3;

/// Two subtopologies with a repartition topic between them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Application {
    /// The repartition topic has the size of the larger of two source topics.
    Count,
    /// It has a given size, and its reader also reads a source topic of any size.
    Merge,
    /// It is copartitioned with a source topic.
    Join,
    /// It has a given size, and its writer reads two copartitioned source topics.
    JoinOfSources,
}

impl Application {
    pub(super) const ALL: [Self; 4] = [Self::Count, Self::Merge, Self::Join, Self::JoinOfSources];

    pub(crate) fn sources(self) -> [&'static str; 2] {
        match self {
            Self::Count | Self::Merge => [PERMANENT[0], PERMANENT[1]],
            Self::Join | Self::JoinOfSources => [TEMPORARY[0], PERMANENT[0]],
        }
    }

    fn sources_of(self, subtopology: &str) -> impl Iterator<Item = &'static str> {
        let readers = [WRITER, if matches!(self, Self::Merge | Self::Join) { READER } else { WRITER }];
        self.sources().into_iter().zip(readers).filter(move |(_, id)| *id == subtopology).map(|(name, _)| name)
    }

    pub(super) fn topology(self) -> Topology {
        let internal =
            |name: &str, partitions| vec![InternalTopic { name: name.into(), partitions, ..InternalTopic::default() }];
        let [mut writer, mut reader] = [WRITER, READER].map(|id| Subtopology {
            id: id.into(),
            source_topics: self.sources_of(id).map(Into::into).collect(),
            ..Subtopology::default()
        });
        let size = if matches!(self, Self::Merge | Self::JoinOfSources) { GIVEN_SIZE } else { 0 };
        writer.repartition_sink_topics = vec![REPARTITION.into()];
        (reader.repartition_source_topics, reader.changelog_topics) =
            (internal(REPARTITION, size), internal(CHANGELOG, 0));
        let group = |source_topics, repartition_source_topics| {
            vec![CopartitionGroup { source_topics, repartition_source_topics }]
        };
        match self {
            Self::Join => reader.copartition_groups = group(vec![0], vec![0]),
            Self::JoinOfSources => writer.copartition_groups = group(vec![0, 1], vec![]),
            Self::Count | Self::Merge => {}
        }
        Topology::new(0, vec![writer, reader]).expect("a valid topology")
    }

    /// The active tasks, or why the group is not ready.
    pub(super) fn tasks(self, topics: &Topics) -> Result<Vec<Task>, StatusCode> {
        let size = |name| topics.topic(name).map(|(_, size)| size);
        let [Some(first), Some(second)] = self.sources().map(size) else { return Err(StatusCode::MissingSourceTopics) };
        let [writers, repartition, readers] = match self {
            Self::Count => [first.max(second); 3],
            Self::Merge => [first, GIVEN_SIZE, second.max(GIVEN_SIZE)],
            Self::Join => [first, second, second],
            Self::JoinOfSources if first == second => [first, GIVEN_SIZE, GIVEN_SIZE],
            Self::JoinOfSources => return Err(StatusCode::IncorrectlyPartitionedTopics),
        };
        let fits = [(REPARTITION, repartition), (CHANGELOG, readers)].map(|(name, needed)| Some(size(name)? == needed));
        if fits.contains(&Some(false)) {
            return Err(StatusCode::IncorrectlyPartitionedTopics);
        } else if fits.contains(&None) {
            return Err(StatusCode::MissingInternalTopics);
        }
        let all = |id: &'static str, count| {
            (0..count).map(move |partition| Task { role: TaskRole::Active, subtopology: id.into(), partition })
        };
        Ok(all(WRITER, writers).chain(all(READER, readers)).collect())
    }

    /// The existing partitions that the task reads, with the names of their topics.
    pub(super) fn inputs(self, task: &Task, topics: &Topics) -> impl Iterator<Item = (&'static str, TopicIdPartition)> {
        let names = self.sources_of(&task.subtopology).chain((*task.subtopology == *READER).then_some(REPARTITION));
        names.filter_map(|name| {
            let (topic, size) = topics.topic(name)?;
            (task.partition < size).then_some((name, TopicIdPartition { topic, partition: task.partition }))
        })
    }
}
