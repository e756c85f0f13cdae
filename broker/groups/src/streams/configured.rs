// SPDX-License-Identifier: Apache-2.0
//! Derives the tasks, and the partition counts of internal topics, from a topology and the existing topics
//! (`InternalTopicManager`).

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use odradek_coordinator::ClusterMetadata;

use crate::messages::{Status, StatusCode};
use crate::modern::hash_topics;
use crate::planted::{Planted, PlantedBug};
use crate::task::Task;
use crate::topology::{CopartitionGroup, InternalTopic, Subtopology, Topology};

/// Topics that a status names. Each response repeats it.
const MAX_NAMED_TOPICS: usize = 3;
/// A partition of an endpoint beside the name of its topic: its index, two lengths, and the tags.
const BYTES_PER_INPUT: usize = 8;

#[derive(Default, PartialEq, Eq, Debug)]
pub(super) struct ConfiguredTopology {
    pub(super) topology: Arc<Topology>,
    /// Of the ids and sizes of its existing topics.
    pub(super) topics_hash: i64,
    /// Why the group is not ready.
    pub(super) problem: Option<Status>,
    pub(super) missing_topics: Arc<[InternalTopic]>,
    /// The partitions that each topic has or needs.
    pub(super) sizes: BTreeMap<Arc<str>, i32>,
    /// For each subtopology its inputs with their sizes, the largest first. Empty if there is a problem.
    inputs: Vec<Vec<(Arc<str>, i32)>>,
    /// The size of all input partitions in a response, each with the name of its topic.
    pub(super) input_bytes: usize,
}

impl ConfiguredTopology {
    pub(super) fn new(topology: &Arc<Topology>, metadata: &dyn ClusterMetadata, planted: Planted) -> Self {
        let topics = topology.subtopologies().iter().flat_map(Subtopology::inputs).chain(topology.changelogs.keys());
        let topics_hash = hash_topics(topics.filter_map(|name| metadata.topic(name)));
        let mut this = Self { topology: Arc::clone(topology), topics_hash, ..Self::default() };
        this.problem =
            this.decide_sizes(topology, metadata, planted).and_then(|()| this.check_internal_topics(metadata)).err();
        let is_ready = this.problem.is_none();
        let is_ready = is_ready || (planted.has(PlantedBug::TasksWhileNotReady) && !this.missing_topics.is_empty());
        if is_ready {
            for subtopology in topology.subtopologies() {
                let mut inputs: Vec<_> =
                    subtopology.inputs().map(|name| (Arc::clone(name), this.sizes[name])).collect();
                inputs.sort_by_key(|(_, size)| Reverse(*size));
                if planted.has(PlantedBug::EndpointWithMissingPartitions) {
                    inputs = inputs.iter().map(|(name, _)| (Arc::clone(name), inputs[0].1)).collect();
                }
                this.input_bytes +=
                    inputs.iter().map(|(name, size)| (name.len() + BYTES_PER_INPUT) * *size as usize).sum::<usize>();
                this.inputs.push(inputs);
            }
        }
        this
    }

    /// Each subtopology with its number of tasks; none if the group is not ready.
    pub(super) fn task_counts(&self) -> impl Iterator<Item = (&Subtopology, i32)> {
        self.topology.subtopologies().iter().zip(self.inputs.iter().map(|inputs| inputs[0].1))
    }

    pub(super) fn total_tasks(&self) -> usize {
        self.task_counts().map(|(_, count)| count as usize).sum()
    }

    /// The topics that have the partition of the task.
    pub(super) fn inputs_of(&self, task: &Task) -> impl Iterator<Item = &str> + use<'_> {
        let (inputs, partition) =
            (self.topology.position(&task.subtopology).and_then(|index| self.inputs.get(index)), task.partition);
        inputs
            .into_iter()
            .flatten()
            .take_while(move |(_, size)| (0..*size).contains(&partition))
            .map(|(name, _)| &**name)
    }

    pub(super) fn has_task(&self, task: &Task) -> bool {
        self.inputs_of(task).next().is_some()
    }

    /// As with the classic protocol, copartitioning changes a repartition topic, but not the topics behind it.
    fn decide_sizes(
        &mut self,
        topology: &Topology,
        metadata: &dyn ClusterMetadata,
        planted: Planted,
    ) -> Result<(), Status> {
        let (all, mut missing) = (topology.subtopologies(), Vec::new());
        for name in all.iter().flat_map(|one| &one.source_topics) {
            match metadata.topic(name) {
                Some((_, size)) => _ = self.sizes.insert(Arc::clone(name), size),
                None => missing.push(&**name),
            }
        }
        if !missing.is_empty() {
            return Err(Status::new(
                StatusCode::MissingSourceTopics,
                format!("Source topics {} are missing.", summarize(&missing)),
            ));
        }
        let repartition_topics = all.iter().flat_map(|one| &one.repartition_source_topics);
        let given: BTreeMap<_, _> =
            repartition_topics.map(|topic| (Arc::clone(&topic.name), topic.partitions)).collect();
        self.sizes.extend(given.clone());
        for (index, tasks) in topology.largest_inputs(|name| self.sizes[name]).into_iter().enumerate() {
            for sink in all[index].repartition_sink_topics.iter().filter(|sink| given.get(*sink) == Some(&0)) {
                // Behind a cycle, Kafka and its clients choose a size that depends on the order of the subtopologies.
                let existing = topology.follows_cycle[index].then(|| metadata.topic(sink)).flatten();
                self.sizes.insert(Arc::clone(sink), existing.map_or(self.sizes[sink].max(tasks), |(_, size)| size));
            }
        }
        for subtopology in all {
            subtopology.copartition_groups.iter().try_for_each(|group| self.copartition(subtopology, group))?;
        }
        let count_tasks = |subtopology: &Subtopology| {
            let sizes = subtopology.inputs().map(|name| self.sizes[name]);
            if planted.has(PlantedBug::ChangelogOfWrongSize) {
                return sizes.min();
            }
            sizes.max()
        };
        let tasks: Vec<_> = all.iter().map(count_tasks).collect();
        for (name, writers) in &topology.changelogs {
            self.sizes
                .entry(Arc::clone(name))
                .or_insert(writers.iter().filter_map(|index| tasks[*index]).max().unwrap_or(0));
        }
        Ok(())
    }

    /// `CopartitionedTopicsEnforcer`.
    fn copartition(&mut self, subtopology: &Subtopology, group: &CopartitionGroup) -> Result<(), Status> {
        let internal =
            group.repartition_source_topics.iter().map(|index| &subtopology.repartition_source_topics[*index as usize]);
        let sources = group.source_topics.iter().map(|index| &subtopology.source_topics[*index as usize]);
        let fixed = sources.chain(internal.clone().filter(|topic| topic.partitions > 0).map(|topic| &topic.name));
        let mut fixed = fixed.map(|name| (name, self.sizes[name]));
        let first = fixed.next();
        if let Some((name, size)) = first
            && let Some((other, other_size)) = fixed.find(|(_, other)| *other != size)
        {
            let detail = if subtopology.source_topics.contains(name) && !subtopology.source_topics.contains(other) {
                // Kafka Streams reports this case with the same first sentence under the classic protocol.
                format!(
                    "Number of partitions [{other_size}] of repartition topic [{other}] doesn't match number of \
                     partitions [{size}] of the source topic. That source topic is {name}."
                )
            } else {
                format!(
                    "Topics {name} and {other} need the same number of partitions, but have {size} and {other_size}."
                )
            };
            return Err(Status::new(StatusCode::IncorrectlyPartitionedTopics, detail));
        }
        if let Some(size) = first.map(|(_, size)| size).or(internal.clone().map(|topic| self.sizes[&topic.name]).max())
        {
            self.sizes.extend(internal.map(|topic| (Arc::clone(&topic.name), size)));
        }
        Ok(())
    }

    fn check_internal_topics(&mut self, metadata: &dyn ClusterMetadata) -> Result<(), Status> {
        let mut missing = BTreeMap::new();
        for topic @ InternalTopic { name, .. } in
            self.topology.subtopologies().iter().flat_map(Subtopology::internal_topics)
        {
            let partitions = self.sizes[name];
            match metadata.topic(name) {
                None => _ = missing.insert(&**name, InternalTopic { partitions, ..topic.clone() }),
                Some((_, size)) if size != partitions => {
                    let detail = format!(
                        "Internal topic {name} has {size} partitions, but needs {partitions}. Reset the application."
                    );
                    return Err(Status::new(StatusCode::IncorrectlyPartitionedTopics, detail));
                }
                Some(_) => {}
            }
        }
        let names: Vec<_> = missing.keys().copied().collect();
        if names.is_empty() {
            return Ok(());
        }
        self.missing_topics = missing.into_values().collect();
        Err(Status::new(
            StatusCode::MissingInternalTopics,
            format!("Internal topics are missing: {}", summarize(&names)),
        ))
    }
}

fn summarize(names: &[&str]) -> String {
    match names.split_at(names.len().min(MAX_NAMED_TOPICS)) {
        (named, []) => named.join(", "),
        (named, others) => format!("{} and {} more", named.join(", "), others.len()),
    }
}

#[cfg(test)]
mod tests;
