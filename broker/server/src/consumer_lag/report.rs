// SPDX-License-Identifier: Apache-2.0
//! The groups of this broker with their committed offsets and their last known lag, within the limits of the metrics.
//! Has no I/O and no clock.
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use odradek_coordinator_tasks::JournalGroups;
use odradek_groups::{CommittedTopic, GroupSize, GroupState};
use odradek_model::{Account, MonotonicTime, Offset, Timestamp, TopicId, TopicName};

use crate::report_limits::in_turns;

/// Maximum committed offsets in a report: two groups that each read 100,000 partitions. Each needs 96 bytes, and two reports
/// exist during a measurement.
pub(super) const MAX_OFFSETS: usize = 200_000;
/// Maximum pairs of a group and a topic; a group without offsets counts as one. Each has up to six series.
pub(crate) const MAX_GROUP_TOPICS: usize = 10_000;
/// Maximum length of a group's id, which is in each of its series. Clients may choose ids of 32 KiB.
pub(crate) const MAX_GROUP_ID_BYTES: usize = 255;

#[derive(Debug, Default)]
pub(crate) struct LagReport {
    /// By partition of `__consumer_offsets`.
    pub(crate) journals: BTreeMap<i32, JournalCounts>,
    /// Rebalances since the start of the broker. Lacks those after the last measurement of an unloaded coordinator.
    pub(crate) rebalances: u64,
    /// The accounts take turns. Within an account, groups with members come first, and of these the smaller ones.
    pub(crate) groups: Vec<GroupLag>,
}

/// The groups of one coordinator.
#[derive(Debug, Default)]
pub(crate) struct JournalCounts {
    /// In the order of [`GroupState::ALL`].
    pub(crate) states: [usize; GroupState::ALL.len()],
    /// Groups beyond the limits.
    pub(crate) omitted: usize,
    /// Rebalances since the coordinator was loaded.
    pub(crate) rebalances: u64,
}

#[derive(Debug)]
pub(crate) struct GroupLag {
    pub(crate) id: Arc<str>,
    pub(crate) account: Account,
    /// Its partition of `__consumer_offsets`.
    pub(crate) journal: i32,
    pub(crate) members: usize,
    /// Ordered by name; each has a partition.
    pub(crate) topics: Vec<TopicLag>,
}

#[derive(Debug)]
pub(crate) struct TopicLag {
    pub(crate) name: TopicName,
    pub(crate) id: TopicId,
    /// Ordered by index.
    pub(crate) partitions: Vec<PartitionLag>,
    /// Number of the topic's other partitions, which have no committed offset.
    pub(crate) uncommitted: usize,
    /// Whether one of those may have records.
    pub(crate) lacks_offset: bool,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct PartitionLag {
    pub(crate) index: i32,
    pub(crate) committed: Offset,
    /// The last known lag in records.
    pub(crate) records: Option<i64>,
    /// The last known lag in milliseconds.
    pub(crate) millis: Option<i64>,
    /// When both were last measured; before that, when the offset was first read.
    pub(crate) measured_at: MonotonicTime,
    /// The leader's last lookup for `committed`.
    pub(crate) lookup: Option<Lookup>,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Lookup {
    /// The offset at which it began: the committed one, or the log start offset if that is higher.
    pub(super) from: Offset,
    /// The high watermark at that time.
    pub(super) end: Offset,
    /// Both as in [`odradek_wire::private::ConsumerLagResponse`].
    pub(super) timestamp: Timestamp,
    pub(super) skipped: i64,
    /// Number of later measurements that have used it.
    pub(super) reuses: u8,
    /// Whether the log has grown since, possibly by markers, or may have been compacted.
    pub(super) is_outdated: bool,
}

impl PartitionLag {
    /// A partition that was not measured yet.
    pub(crate) fn new(index: i32, committed: Offset, now: MonotonicTime) -> Self {
        Self { index, committed, records: None, millis: None, measured_at: now, lookup: None }
    }
}

impl GroupLag {
    pub(crate) fn partitions(&self) -> impl Iterator<Item = &PartitionLag> {
        self.topics.iter().flat_map(|topic| &topic.partitions)
    }

    pub(crate) fn offset_count(&self) -> usize {
        self.topics.iter().map(|topic| topic.partitions.len()).sum()
    }

    /// The partitions of a topic, unless that was deleted and created again.
    fn partitions_of(&self, name: &TopicName, id: TopicId) -> Option<&[PartitionLag]> {
        let topic = &self.topics[self.topics.binary_search_by(|topic| topic.name.cmp(name)).ok()?];
        (topic.id == id).then_some(&topic.partitions)
    }
}

impl LagReport {
    /// The current groups and offsets, with the lag that this report has for them. `committed_topics` reads the offsets of
    /// a group, `find_topic` finds a topic and its number of partitions in the metadata.
    pub(super) fn next(
        &self,
        journals: Vec<JournalGroups>,
        committed_topics: impl Fn(&str) -> Option<Vec<CommittedTopic>>,
        find_topic: impl Fn(&str) -> Option<(TopicName, TopicId, usize)>,
        now: MonotonicTime,
    ) -> Self {
        let mut next = Self { rebalances: self.rebalances, ..Self::default() };
        let known: HashMap<&str, &GroupLag> = self.groups.iter().map(|group| (&*group.id, group)).collect();
        let selected = next.select_groups(journals);
        for (journal, counts) in &next.journals {
            // A lower number is that of a coordinator that was loaded again.
            let before = self.journals.get(journal).map_or(0, |before| before.rebalances);
            next.rebalances += counts.rebalances.checked_sub(before).unwrap_or(counts.rebalances);
        }
        for (journal, group) in selected {
            let Some(committed) = committed_topics(&group.group_id) else { continue };
            let before = known.get(&*group.group_id);
            let topic_lag = |committed: &CommittedTopic| {
                let (name, id, partition_count) = find_topic(&committed.topic)?;
                let before = before.and_then(|group| group.partitions_of(&name, id)).unwrap_or_default();
                let partitions = with_known_lag(&committed.offsets, before, now);
                let uncommitted = partition_count.saturating_sub(partitions.len());
                let lacks_offset = uncommitted > 0;
                (!partitions.is_empty()).then_some(TopicLag { name, id, partitions, uncommitted, lacks_offset })
            };
            let topics = committed.iter().filter_map(topic_lag).collect();
            next.groups.push(GroupLag {
                id: group.group_id,
                account: group.account,
                journal,
                members: group.members,
                topics,
            });
        }
        next
    }

    /// Counts all groups, and returns those within the limits with their journals.
    fn select_groups(&mut self, journals: Vec<JournalGroups>) -> Vec<(i32, GroupSize)> {
        let mut groups = Vec::new();
        for JournalGroups { journal, rebalances, groups: sizes } in journals {
            let states = GroupState::ALL.map(|state| sizes.iter().filter(|group| group.state == state).count());
            self.journals.insert(journal, JournalCounts { states, omitted: 0, rebalances });
            groups.extend(sizes.into_iter().map(|group| (journal, group)));
        }
        // The sort is stable, so that each measurement selects the same groups.
        groups.sort_by_key(|(_, group)| (group.members == 0, group.offsets));
        // A group costs the larger of its parts of the two limits.
        let cost = |group: &GroupSize| group.offsets.max(group.topics.max(1) * (MAX_OFFSETS / MAX_GROUP_TOPICS));
        let mut groups = in_turns(groups, |(_, group)| (group.account.clone(), cost(group)));
        let (mut offsets, mut topics) = (0, 0);
        groups.retain(|(journal, group)| {
            let with_group = (offsets + group.offsets, topics + group.topics.max(1));
            let fits = with_group.0 <= MAX_OFFSETS
                && with_group.1 <= MAX_GROUP_TOPICS
                && group.group_id.len() <= MAX_GROUP_ID_BYTES;
            if fits {
                (offsets, topics) = with_group;
            } else {
                self.journals.entry(*journal).or_default().omitted += 1;
            }
            fits
        });
        groups
    }
}

/// The partitions of one topic. Clients commit a negative offset to say that they have none.
fn with_known_lag(offsets: &[(i32, Offset)], before: &[PartitionLag], now: MonotonicTime) -> Vec<PartitionLag> {
    let partition = |&(index, committed): &(i32, Offset)| {
        let Ok(at) = before.binary_search_by_key(&index, |before| before.index) else {
            return PartitionLag::new(index, committed, now);
        };
        let lookup = before[at].lookup.filter(|_| before[at].committed == committed);
        PartitionLag { committed, lookup, ..before[at] }
    };
    offsets.iter().filter(|(_, committed)| *committed >= 0).map(partition).collect()
}
