// SPDX-License-Identifier: Apache-2.0
//! The topics that a Kafka Streams application reads and writes (`StreamsTopology`).

use std::collections::{BTreeMap, BinaryHeap};
use std::sync::Arc;

use crate::error::{GroupError, Refusal};
use crate::task::{MAX_SUBTOPOLOGY_ID_BYTES, MAX_TASKS};

/// Memory of a topology: some 2,000 internal topics with their configs. Its record is smaller.
const MAX_TOPOLOGY_BYTES: usize = 2 << 20;
/// Mentions of topics in a topology. Looking all of them up after a change takes about 2 ms.
pub const MAX_TOPOLOGY_TOPICS: usize = 4_000;

/// A topology that is within the limits, and whose repartition topics form no cycle of unknown sizes.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Topology {
    epoch: i32,
    subtopologies: Vec<Subtopology>,
    /// Each source or repartition topic, with the index of the subtopology that reads it.
    readers: BTreeMap<Arc<str>, usize>,
    /// Each changelog, with the indexes of the subtopologies that write it.
    pub(crate) changelogs: BTreeMap<Arc<str>, Vec<usize>>,
    /// For each subtopology, those that read its repartition topics without a given size.
    successors: Vec<Vec<usize>>,
    /// For each subtopology, whether it is in or behind a cycle of such topics. A foreign-key join is one.
    pub(crate) follows_cycle: Vec<bool>,
    bytes: usize,
}

/// A part of a topology that is connected to the others only by topics.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Subtopology {
    pub id: Arc<str>,
    /// Topics that the user creates.
    pub source_topics: Vec<Arc<str>>,
    /// One for each state store. A source topic can be its own changelog.
    pub changelog_topics: Vec<InternalTopic>,
    pub repartition_sink_topics: Vec<Arc<str>>,
    pub repartition_source_topics: Vec<InternalTopic>,
    pub copartition_groups: Vec<CopartitionGroup>,
}

/// A topic that the broker creates for the application.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct InternalTopic {
    pub name: Arc<str>,
    /// 0 if the number follows from other topics.
    pub partitions: i32,
    /// 0 or -1 for the broker's default.
    pub replication_factor: i16,
    /// Names and values.
    pub configs: Arc<[(Arc<str>, Arc<str>)]>,
}

/// Inputs of a subtopology that need the same number of partitions, as indexes into its lists of the same names.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct CopartitionGroup {
    pub source_topics: Vec<i16>,
    pub repartition_source_topics: Vec<i16>,
}

impl Topology {
    /// Takes up to a few milliseconds. The caller has checked the names of the topics.
    ///
    /// # Errors
    /// Returns [`GroupError::StreamsInvalidTopology`], with the reason, if the topology is too large, a subtopology is
    /// invalid, or the subtopologies do not fit together.
    pub fn new(epoch: i32, mut subtopologies: Vec<Subtopology>) -> Result<Self, Refusal> {
        let invalid = |message| Refusal::new(GroupError::StreamsInvalidTopology, message);
        let bytes = subtopologies.iter().map(Subtopology::bytes).sum();
        if bytes > MAX_TOPOLOGY_BYTES
            || subtopologies.iter().map(Subtopology::copartitioned_topics).sum::<usize>() > MAX_TOPOLOGY_TOPICS
            || subtopologies.iter().flat_map(Subtopology::topics).count() > MAX_TOPOLOGY_TOPICS
        {
            return Err(invalid(format!(
                "A topology can have at most {MAX_TOPOLOGY_TOPICS} topics and {MAX_TOPOLOGY_BYTES} bytes."
            )));
        }
        subtopologies.iter().try_for_each(Subtopology::validate).map_err(invalid)?;
        subtopologies.sort_by(|one, other| one.id.cmp(&other.id));
        let mut topology = Self { epoch, subtopologies, bytes, ..Self::default() };
        topology.index().and_then(|()| topology.link_subtopologies()).map_err(invalid)?;
        Ok(topology)
    }

    /// The version of the topology, which the application chooses.
    pub fn epoch(&self) -> i32 {
        self.epoch
    }

    /// Ordered by id.
    pub fn subtopologies(&self) -> &[Subtopology] {
        &self.subtopologies
    }

    pub(crate) fn position(&self, id: &str) -> Option<usize> {
        self.subtopologies.binary_search_by(|subtopology| (*subtopology.id).cmp(id)).ok()
    }

    /// The subtopology that has the topic as an input.
    pub(crate) fn reader(&self, topic: &str) -> Option<&Subtopology> {
        self.readers.get(topic).map(|index| &self.subtopologies[*index])
    }

    /// Its memory.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    fn index(&mut self) -> Result<(), String> {
        if let Some(pair) = self.subtopologies.windows(2).find(|pair| pair[0].id == pair[1].id) {
            return Err(format!("Two subtopologies have the id {}.", pair[0].id));
        }
        for (index, subtopology) in self.subtopologies.iter().enumerate() {
            for topic in subtopology.inputs() {
                if self.readers.insert(Arc::clone(topic), index).is_some() {
                    return Err(format!("The topology reads topic {topic} twice."));
                }
            }
            for topic in &subtopology.changelog_topics {
                self.changelogs.entry(Arc::clone(&topic.name)).or_default().push(index);
            }
        }
        Ok(())
    }

    fn link_subtopologies(&mut self) -> Result<(), String> {
        let all = &self.subtopologies;
        let flexible = all.iter().flat_map(|one| &one.repartition_source_topics).filter(|topic| topic.partitions == 0);
        let mut is_written: BTreeMap<_, _> = flexible.map(|topic| (&topic.name, false)).collect();
        let (mut successors, mut predecessors) = (vec![Vec::new(); all.len()], vec![0_usize; all.len()]);
        for (writer, subtopology) in all.iter().enumerate() {
            for topic in &subtopology.repartition_sink_topics {
                if let Some(is_written) = is_written.get_mut(topic) {
                    *is_written = true;
                    successors[writer].push(self.readers[topic]);
                    predecessors[self.readers[topic]] += 1;
                }
            }
        }
        if let Some((topic, _)) = is_written.iter().find(|(_, is_written)| !**is_written) {
            return Err(format!("No subtopology writes to repartition topic {topic}."));
        }
        // Kahn's algorithm.
        let mut free: Vec<_> = (0..all.len()).filter(|index| predecessors[*index] == 0).collect();
        while let Some(index) = free.pop() {
            for &next in &successors[index] {
                predecessors[next] -= 1;
                free.extend((predecessors[next] == 0).then_some(next));
            }
        }
        (self.successors, self.follows_cycle) = (successors, predecessors.iter().map(|count| *count > 0).collect());
        match self.largest_inputs(|topic| i32::from(!is_written.contains_key(topic))).iter().position(|size| *size == 0)
        {
            Some(index) => Err(format!("Subtopology {} reads only from a cycle of repartition topics.", all[index].id)),
            None => Ok(()),
        }
    }

    /// For each subtopology the largest size among its inputs. An input of size 0 takes that of its writers.
    pub(crate) fn largest_inputs(&self, size: impl Fn(&Arc<str>) -> i32) -> Vec<i32> {
        let own = self.subtopologies.iter().map(|one| one.inputs().map(&size).max().unwrap_or(0));
        let (mut queue, mut largest): (BinaryHeap<_>, _) =
            (own.zip(0_usize..).collect(), vec![0; self.subtopologies.len()]);
        while let Some((size, index)) = queue.pop() {
            if largest[index] < size {
                largest[index] = size;
                queue.extend(self.successors[index].iter().map(|next: &usize| (size, *next)));
            }
        }
        largest
    }
}

impl Subtopology {
    /// The source topics, then the repartition topics that it reads.
    pub fn inputs(&self) -> impl Iterator<Item = &Arc<str>> {
        self.source_topics.iter().chain(self.repartition_source_topics.iter().map(|topic| &topic.name))
    }

    /// The topics of all four lists.
    pub fn topics(&self) -> impl Iterator<Item = &Arc<str>> {
        self.inputs().chain(&self.repartition_sink_topics).chain(self.changelog_topics.iter().map(|topic| &topic.name))
    }

    pub(crate) fn internal_topics(&self) -> impl Iterator<Item = &InternalTopic> {
        self.repartition_source_topics.iter().chain(&self.changelog_topics)
    }

    /// An empty group counts as one topic.
    fn copartitioned_topics(&self) -> usize {
        self.copartition_groups
            .iter()
            .map(|group| (group.source_topics.len() + group.repartition_source_topics.len()).max(1))
            .sum()
    }

    fn validate(&self) -> Result<(), String> {
        let id = &self.id;
        let fits = |indexes: &[i16], len| {
            indexes.len() <= len && indexes.iter().all(|index| usize::try_from(*index).is_ok_and(|index| index < len))
        };
        let is_valid = |group: &CopartitionGroup| {
            fits(&group.source_topics, self.source_topics.len())
                && fits(&group.repartition_source_topics, self.repartition_source_topics.len())
        };
        let is_out_of_range =
            |topic: &&InternalTopic| !usize::try_from(topic.partitions).is_ok_and(|count| count <= MAX_TASKS);
        if id.len() > MAX_SUBTOPOLOGY_ID_BYTES {
            Err(format!("The id of a subtopology can have at most {MAX_SUBTOPOLOGY_ID_BYTES} bytes."))
        } else if let Some(topic) = self.changelog_topics.iter().find(|topic| topic.partitions != 0) {
            Err(format!("Changelog topic {} must not have a number of partitions.", topic.name))
        } else if self.inputs().next().is_none() {
            Err(format!("Subtopology {id} reads no topic."))
        } else if let Some(topic) = self.repartition_source_topics.iter().find(is_out_of_range) {
            Err(format!("Repartition topic {} must have between 0 and {MAX_TASKS} partitions.", topic.name))
        } else if !self.copartition_groups.iter().all(is_valid) {
            Err(format!(
                "A copartition group of subtopology {id} refers to a topic that the subtopology does not read."
            ))
        } else {
            Ok(())
        }
    }

    /// A topic also has entries in indexes.
    fn bytes(&self) -> usize {
        const BYTES_PER_TOPIC: usize = 192;
        const BYTES_PER_CONFIG: usize = 64;
        let topics = self.topics().map(|name| BYTES_PER_TOPIC + name.len());
        let configs = self.internal_topics().flat_map(|topic| topic.configs.iter());
        let configs = configs.map(|(name, value)| BYTES_PER_CONFIG + name.len() + value.len());
        let groups = [
            size_of::<CopartitionGroup>() * self.copartition_groups.len(),
            size_of::<i16>() * self.copartitioned_topics(),
        ];
        size_of::<Self>() + self.id.len() + topics.chain(configs).chain(groups).sum::<usize>()
    }
}
