// SPDX-License-Identifier: Apache-2.0
//! The series of consumer groups, from the last measurement of their lag.
use std::collections::BTreeSet;

use odradek_groups::GroupState;
use odradek_model::Account;

use super::snapshot::Snapshot;
use super::text::{Exposition, Family};
use crate::consumer_lag::{GroupLag, PartitionLag, TopicLag};

pub(super) fn write(text: &mut Exposition, snapshot: &Snapshot, summed: &BTreeSet<Account>) {
    write_counts(text, snapshot);
    let groups: Vec<&GroupLag> = snapshot.groups().collect();
    let mut members = text.gauge("kafka_consumergroup_members", "Members of a group");
    for group in &groups {
        members.series(&[("consumergroup", &group.id)], group.members);
    }
    let mut age = text.gauge("odradek_lag_age_seconds", "Age of the oldest measurement in the lag of a group");
    for group in &groups {
        if let Some(oldest) = group.partitions().map(|partition| partition.measured_at).min() {
            age.series(&[("consumergroup", &group.id)], snapshot.now.millis_since(oldest) as f64 / 1e3);
        }
    }
    let (by_topic, by_partition): (Vec<&GroupLag>, Vec<_>) =
        groups.iter().partition(|group| summed.contains(&group.account));
    let mut lag = text.gauge("kafka_consumergroup_lag", "Records that a group has not read");
    for_partitions(&mut lag, &by_partition, |partition| partition.records);
    for_topics(lag, &by_topic, lag_sum);
    let mut offsets = text.gauge("kafka_consumergroup_current_offset", "Committed offset of a group");
    for_partitions(&mut offsets, &by_partition, |partition| Some(partition.committed));
    for_topics(
        text.gauge("kafka_consumergroup_lag_sum", "Records of a topic that a group has not read"),
        &groups,
        lag_sum,
    );
    let offsets = text.gauge("kafka_consumergroup_current_offset_sum", "Sum of a group's committed offsets in a topic");
    for_topics(offsets, &groups, |topic| {
        Some(topic.partitions.iter().map(|partition| partition.committed as f64).sum())
    });
    let seconds = text.gauge("odradek_consumergroup_lag_seconds", "Age of the oldest record that a group has not read");
    for_topics(seconds, &groups, |topic| {
        combine(topic, |partition| partition.millis, i64::max).map(|millis| millis / 1e3)
    });
}

fn lag_sum(topic: &TopicLag) -> Option<f64> {
    combine(topic, |partition| partition.records, i64::saturating_add)
}

/// Of the partitions whose value is known, so that alerts go on. The result is 0 only if all values are known.
fn combine(topic: &TopicLag, value: fn(&PartitionLag) -> Option<i64>, reduce: fn(i64, i64) -> i64) -> Option<f64> {
    let values = || topic.partitions.iter().map(value);
    let known = values().flatten().reduce(reduce)?;
    (known > 0 || (!topic.lacks_offset && values().all(|value| value.is_some()))).then_some(known as f64)
}

fn write_counts(text: &mut Exposition, snapshot: &Snapshot) {
    let journals = || snapshot.lag.journals.iter().filter(|(journal, _)| snapshot.leads_journal(**journal));
    let mut groups = text.gauge("odradek_groups", "Groups by type and state");
    for (at, state) in GroupState::ALL.into_iter().enumerate() {
        let labels = [("type", state.group_type().name()), ("state", state.name())];
        groups.series(&labels, journals().map(|(_, counts)| counts.states[at]).sum::<usize>());
    }
    text.gauge("odradek_lag_omitted_groups", "Groups that have no series because of the limits")
        .value(journals().map(|(_, counts)| counts.omitted).sum::<usize>());
    text.counter("odradek_group_rebalances_total", "Started rebalances of groups").value(snapshot.lag.rebalances);
}

fn for_topics(mut family: Family<'_>, groups: &[&GroupLag], value: fn(&TopicLag) -> Option<f64>) {
    for group in groups {
        for (topic, value) in group.topics.iter().filter_map(|topic| Some((topic, value(topic)?))) {
            family.series(&[("consumergroup", &group.id), ("topic", &topic.name)], value);
        }
    }
}

fn for_partitions(family: &mut Family<'_>, groups: &[&GroupLag], value: fn(&PartitionLag) -> Option<i64>) {
    for (group, topic) in groups.iter().flat_map(|group| group.topics.iter().map(move |topic| (group, topic))) {
        for (index, value) in topic.partitions.iter().filter_map(|partition| Some((partition.index, value(partition)?)))
        {
            let index = index.to_string();
            family.series(&[("consumergroup", &group.id), ("topic", &topic.name), ("partition", &index)], value);
        }
    }
}
