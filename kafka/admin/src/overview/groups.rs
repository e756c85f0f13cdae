// SPDX-License-Identifier: Apache-2.0
//! Groups with their members and their lag. Each coordinator gets one request for all of its groups.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use odradek_client::{Subject, assigned_partitions};
use odradek_model::Offset;
use odradek_wire::messages::{
    DescribeGroupsRequest, DescribedGroup, ListGroupsRequest, OffsetFetchRequest, OffsetFetchRequestGroup,
    OffsetFetchResponseGroup,
};
use odradek_wire::{ErrorCode, Text};
use schemars::JsonSchema;
use serde::Serialize;

use super::health::{PartitionName, Since};
use super::layout::PartitionEnd;
use super::{Survey, grouped_digits, matches, refused, search_words};
use crate::Error;
use crate::rights::Rights;

/// Groups in one result. With 50 partitions each, their offsets take about 10 MB while they are decoded.
const MAX_GROUPS: usize = 2000;
/// Memory for the assigned partitions of one result: about 50 for each of [`MAX_GROUPS`]. A member writes the assignment,
/// and the brokers do not check it. With a long topic name, each MB of it would take 150 MB here.
const MAX_ASSIGNED_BYTES: usize = 24 << 20;

/// Groups, ordered by name.
#[derive(Clone, Debug, Default, PartialEq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GroupList {
    /// The groups.
    pub groups: Vec<Group>,
    /// What this result lacks, and why.
    pub missing: Vec<String>,
}

/// A group and how far it is behind.
#[derive(Clone, Debug, Default, PartialEq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Group {
    /// Its name.
    pub name: String,
    /// Kafka's name of its state, such as `Stable` or `Empty`.
    pub state: String,
    /// Id of the broker that coordinates it.
    pub coordinator: i32,
    /// Whether the account may list the group, but not describe it.
    pub denied: bool,
    /// Its members. Null if they are unknown, as for groups with the protocol of KIP-848.
    pub members: Option<Vec<GroupMember>>,
    /// Partitions with a committed offset or a member, of topics that the account may describe.
    pub partitions: Vec<PartitionLag>,
    /// The sum of their lags in records; null if none is known.
    pub lag: Option<i64>,
    /// The largest of their lags in time; null if none is known.
    pub lag_time: Option<LagTime>,
    /// Since when the group has not caught up; null if it has.
    pub lags_since: Option<Since>,
    /// What the account may do with the group.
    #[serde(skip)]
    pub rights: Rights,
}

/// A member of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GroupMember {
    /// The id that the coordinator has given it.
    pub id: String,
    /// Its `group.instance.id`, if it is a static member.
    pub instance: Option<String>,
    /// Its `client.id`.
    pub client: String,
    /// The address that it connects from.
    pub host: String,
    /// The partitions that are assigned to it.
    pub partitions: Vec<PartitionName>,
}

/// The position of a group in a partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PartitionLag {
    /// Name of the topic.
    pub topic: String,
    /// Index of the partition.
    pub partition: i32,
    /// The committed offset, if there is one.
    pub committed: Option<Offset>,
    /// The high watermark; null if no leader has reported it.
    pub end: Option<Offset>,
    /// The end minus the committed offset, never negative.
    pub lag: Option<i64>,
    /// The age of the first unread record; null if it is unknown.
    pub lag_time: Option<LagTime>,
}

/// The age of the first record that a group has not read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct LagTime {
    /// The age in milliseconds; 0 if the group has read all records.
    pub ms: i64,
    /// How it was found.
    pub source: LagSource,
}

/// How the age of a record was found.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum LagSource {
    /// From the timestamp of the record's batch, or there is no such record.
    Record,
    /// From the times at which the console saw the end of the partition before and behind the record.
    Estimate,
    /// The record existed already when the console first saw the partition, so it is at least this old.
    LowerBound,
}

impl Group {
    /// Derives the figures of the group from those of its partitions, at the time `now`.
    pub fn add_up(&mut self, now: i64) {
        self.lag = self.partitions.iter().filter_map(|partition| partition.lag).reduce(i64::saturating_add);
        let has_unknown = self.partitions.iter().any(|one| one.committed.is_some() && one.lag_time.is_none());
        self.lag_time = match self.partitions.iter().filter_map(|partition| partition.lag_time).max() {
            Some(largest) if has_unknown => {
                Some(LagTime { ms: largest.ms, source: LagSource::LowerBound }).filter(|_| largest.ms > 0)
            }
            largest => largest,
        };
        self.lags_since = self
            .lag_time
            .filter(|time| time.ms > 0)
            .map(|time| Since { timestamp: now - time.ms, or_earlier: time.source == LagSource::LowerBound });
    }

    fn set_offsets(&mut self, fetched: &OffsetFetchResponseGroup) {
        for topic in &fetched.topics {
            for found in topic.partitions.iter().filter(|found| found.error_code == 0 && found.committed_offset >= 0) {
                self.partitions.push(PartitionLag {
                    topic: topic.name.to_string(),
                    partition: found.partition_index,
                    committed: Some(found.committed_offset),
                    ..PartitionLag::default()
                });
            }
        }
    }

    /// Subtracts the memory of the assignments from `bytes_left`, and leaves out those that do not fit. Returns whether all
    /// fit.
    fn set_members(&mut self, described: &DescribedGroup, bytes_left: &mut usize) -> bool {
        self.rights = Rights::from_bits(described.authorized_operations);
        // Kafka describes only groups of the classic protocol with this request.
        if described.error_code != 0 || described.group_state == "Dead" {
            return true;
        }
        let (mut members, mut is_complete) = (Vec::new(), true);
        for member in &described.members {
            let mut assigned = if described.protocol_type == "consumer" { assigned_partitions(member) } else { vec![] };
            let entry_bytes = size_of::<PartitionName>() + size_of::<PartitionLag>();
            let bytes = assigned.iter().map(|one| entry_bytes + 2 * one.topic.as_str().len()).sum();
            if let Some(left) = bytes_left.checked_sub(bytes) {
                *bytes_left = left;
            } else {
                (assigned, is_complete) = (Vec::new(), false);
            }
            assigned.sort_unstable();
            let partitions: Vec<_> = assigned
                .iter()
                .map(|one| PartitionName { topic: one.topic.to_string(), partition: one.partition })
                .collect();
            self.partitions.extend(partitions.iter().map(|one| PartitionLag {
                topic: one.topic.clone(),
                partition: one.partition,
                ..PartitionLag::default()
            }));
            members.push(GroupMember {
                id: member.member_id.to_string(),
                instance: member.group_instance_id.as_ref().map(String::from),
                client: member.client_id.to_string(),
                host: member.client_host.trim_start_matches('/').to_owned(),
                partitions,
            });
        }
        members.sort_unstable_by(|one, other| (&one.client, &one.id).cmp(&(&other.client, &other.id)));
        self.members = Some(members);
        is_complete
    }
}

impl Survey<'_> {
    /// The groups whose names have all words of `search`, with their lag in records. With a topic, only the groups that
    /// read it, and only their lag in it. [`Survey::read_lag_times`] adds the lag in time.
    pub async fn groups(&mut self, search: &str, topic: Option<&str>) -> Result<GroupList, Error> {
        self.layout(Some(Vec::new())).await?;
        let mut groups = self.list_groups(search).await.groups;
        self.describe_groups(&mut groups, topic).await?;
        if topic.is_some() {
            groups.retain(|group| !group.partitions.is_empty());
        }
        Ok(GroupList { groups, missing: self.missing.clone() })
    }

    /// One group with its lag in records.
    pub async fn group(&mut self, name: &str) -> Result<Group, Error> {
        self.layout(Some(Vec::new())).await?;
        let mut groups = self.listed_groups(|listed| listed == name).await;
        let is_complete = self.missing.is_empty();
        self.describe_groups(&mut groups, None).await?;
        let code = match groups.pop() {
            Some(group) if !group.denied => return Ok(group),
            Some(_) => ErrorCode::GroupAuthorizationFailed,
            None if self.describable_groups(&[name]).await?.is_empty() => ErrorCode::GroupAuthorizationFailed,
            None if is_complete => ErrorCode::GroupIdNotFound,
            None => ErrorCode::CoordinatorNotAvailable,
        };
        Err(refused(Subject::Group(name.to_owned()), code.code()))
    }

    /// Those of these groups that the account may describe. The groups need not exist.
    pub async fn describable_groups(&mut self, names: &[&str]) -> Result<BTreeSet<String>, Error> {
        if names.is_empty() {
            return Ok(BTreeSet::new());
        }
        // Any broker will do: it checks the permissions first, and only then whether it is the coordinator.
        let groups: Vec<Text> = names.iter().map(|name| Text::from(*name)).collect();
        let request = |_| DescribeGroupsRequest { groups: groups.clone(), ..DescribeGroupsRequest::default() };
        let described = self.ask_any(request).await?.groups;
        let allowed = described.iter().filter(|group| group.error_code != ErrorCode::GroupAuthorizationFailed.code());
        Ok(allowed.map(|group| group.group_id.to_string()).collect())
    }

    pub(super) async fn list_groups(&mut self, search: &str) -> GroupList {
        let words = search_words(search);
        let mut groups = self.listed_groups(|name| matches(name, &words)).await;
        if groups.len() > MAX_GROUPS {
            let (all, shown) = (grouped_digits(groups.len() as i64), grouped_digits(MAX_GROUPS as i64));
            self.note(format!("Of {all} groups only the first {shown} by name were read. Search for the others."));
            groups.truncate(MAX_GROUPS);
        }
        GroupList { groups, missing: self.missing.clone() }
    }

    async fn listed_groups(&mut self, is_wanted: impl Fn(&str) -> bool) -> Vec<Group> {
        let requests = self.client.brokers().map(|broker| (broker, ListGroupsRequest::default())).collect();
        let mut groups = Vec::new();
        for (coordinator, response) in self.ask(requests).await {
            if response.error_code != 0 {
                self.note_refusal(&format!("The groups of broker {coordinator}"), response.error_code);
            }
            groups.extend(response.groups.iter().filter(|listed| is_wanted(&listed.group_id)).map(|listed| Group {
                name: listed.group_id.to_string(),
                state: listed.group_state.to_string(),
                coordinator,
                ..Group::default()
            }));
        }
        groups.sort_by(|one, other| one.name.cmp(&other.name));
        // Two brokers can list a group while its coordinator changes.
        groups.dedup_by(|one, other| one.name == other.name);
        groups
    }

    /// Adds offsets, members and ends to groups that are ordered by name.
    async fn describe_groups(&mut self, groups: &mut [Group], topic: Option<&str>) -> Result<(), Error> {
        self.read_offsets(groups).await;
        let mut requests: BTreeMap<i32, DescribeGroupsRequest> = BTreeMap::new();
        for group in groups.iter().filter(|group| !group.denied) {
            let new = || DescribeGroupsRequest { groups: Vec::new(), include_authorized_operations: true };
            requests.entry(group.coordinator).or_insert_with(new).groups.push(group.name.as_str().into());
        }
        let mut bytes_left = MAX_ASSIGNED_BYTES;
        for described in self.ask(requests).await.values().flat_map(|response| &response.groups) {
            if let Some(group) = find_group(groups, &described.group_id)
                && !group.set_members(described, &mut bytes_left)
            {
                self.note("The assignments of some members are missing: they have too many partitions.".to_owned());
            }
        }
        for group in groups.iter_mut() {
            group.partitions.retain(|partition| topic.is_none_or(|topic| partition.topic == topic));
        }
        let partitions = groups.iter().flat_map(|group| &group.partitions);
        let names: BTreeSet<&str> = partitions.map(|partition| partition.topic.as_str()).collect();
        let layout = self.layout(Some(names.into_iter().collect())).await?;
        set_ends(groups, &self.ends(&layout.topics).await);
        Ok(())
    }

    /// Adds the committed offsets to groups that are ordered by name.
    pub(super) async fn read_offsets(&mut self, groups: &mut [Group]) {
        let mut requests: BTreeMap<i32, OffsetFetchRequest> = BTreeMap::new();
        for group in groups.iter() {
            let group_id = group.name.as_str().into();
            let asked = OffsetFetchRequestGroup { group_id, topics: None, ..OffsetFetchRequestGroup::default() };
            requests.entry(group.coordinator).or_default().groups.push(asked);
        }
        for fetched in self.ask(requests).await.values().flat_map(|response| &response.groups) {
            let Some(group) = find_group(groups, &fetched.group_id) else { continue };
            match ErrorCode::from_code(fetched.error_code) {
                Some(ErrorCode::None) => group.set_offsets(fetched),
                Some(ErrorCode::GroupAuthorizationFailed) => group.denied = true,
                // Kafka answers this for share groups, which have no committed offsets.
                Some(ErrorCode::GroupIdNotFound) => {}
                _ => self.note_refusal("The offsets of some groups", fetched.error_code),
            }
        }
    }
}

fn find_group<'a>(groups: &'a mut [Group], name: &str) -> Option<&'a mut Group> {
    groups.binary_search_by(|group| group.name.as_str().cmp(name)).ok().map(|index| &mut groups[index])
}

/// Orders the partitions of the groups and computes their lag. Removes the partitions that are not in `ends`: their
/// topic was deleted, or the account may not describe it.
pub(super) fn set_ends(groups: &mut [Group], ends: &BTreeMap<String, Vec<PartitionEnd>>) {
    let ends: HashMap<&str, &[PartitionEnd]> = ends.iter().map(|(name, ends)| (name.as_str(), &ends[..])).collect();
    let end = |topic: &str, partition: i32| ends.get(topic)?.get(usize::try_from(partition).ok()?).copied();
    for group in groups {
        // The sort is stable, so the entry with the committed offset precedes that of the member, and stays.
        group.partitions.sort_by(|one, other| (&one.topic, one.partition).cmp(&(&other.topic, other.partition)));
        group.partitions.dedup_by(|one, other| (&one.topic, one.partition) == (&other.topic, other.partition));
        group.partitions.retain_mut(|partition| {
            let Some(found) = end(&partition.topic, partition.partition) else { return false };
            partition.end = found.offset;
            partition.lag = found.offset.zip(partition.committed).map(|(end, committed)| (end - committed).max(0));
            partition.lag_time = (partition.lag == Some(0)).then_some(LagTime { ms: 0, source: LagSource::Record });
            true
        });
        for member in group.members.iter_mut().flatten() {
            member.partitions.retain(|assigned| end(&assigned.topic, assigned.partition).is_some());
        }
        group.add_up(0);
    }
}

#[cfg(test)]
mod tests {
    use odradek_wire::messages::DescribedGroupMember;

    use super::*;

    fn partition(topic: &str, partition: i32, committed: Option<Offset>) -> PartitionLag {
        PartitionLag { topic: topic.to_owned(), partition, committed, ..PartitionLag::default() }
    }

    #[test]
    fn the_lag_counts_only_partitions_that_the_account_may_describe() {
        let partitions = vec![
            partition("secret", 0, Some(0)),
            partition("orders", 1, Some(12)),
            partition("orders", 0, Some(4)),
            partition("orders", 0, None),
        ];
        let assigned = vec![PartitionName { topic: "secret".to_owned(), partition: 0 }];
        let members = Some(vec![GroupMember { partitions: assigned, ..GroupMember::default() }]);
        let mut groups = [Group { members, partitions, ..Group::default() }];
        let ends = vec![PartitionEnd { leader: Some(0), offset: Some(10) }; 2];
        set_ends(&mut groups, &BTreeMap::from([("orders".to_owned(), ends), ("secret".to_owned(), vec![])]));
        let [group] = groups;
        assert_eq!(group.partitions.iter().map(|one| one.lag).collect::<Vec<_>>(), [Some(6), Some(0)]);
        assert_eq!((group.lag, group.lag_time), (Some(6), None));
        assert_eq!(group.members.unwrap()[0].partitions, []);
    }

    #[test]
    fn an_assignment_that_exceeds_the_bound_is_left_out() {
        let member = |partitions: i32| {
            // Version 0 of the consumer protocol: one topic with its partitions, and no user data.
            let mut bytes = [&[0, 0, 0, 0, 0, 1, 0, 249][..], &[b't'; 249], &partitions.to_be_bytes()].concat();
            bytes.extend((0..partitions).chain([-1]).flat_map(i32::to_be_bytes));
            DescribedGroupMember { member_assignment: bytes.into(), ..DescribedGroupMember::default() }
        };
        let members = vec![member(100_000), member(3)];
        let described = DescribedGroup { protocol_type: "consumer".into(), members, ..DescribedGroup::default() };
        let (mut group, mut bytes_left) = (Group::default(), MAX_ASSIGNED_BYTES);
        assert!(!group.set_members(&described, &mut bytes_left));
        assert_eq!((group.partitions.len(), group.members.unwrap().len()), (3, 2));
    }

    #[test]
    fn the_lag_in_time_is_a_lower_bound_while_that_of_a_partition_is_unknown() {
        let lag_time = Some(LagTime { ms: 4000, source: LagSource::Record });
        let known = PartitionLag { lag_time, ..partition("orders", 0, Some(1)) };
        let mut group = Group { partitions: vec![known], ..Group::default() };
        group.add_up(10_000);
        assert_eq!(group.lags_since, Some(Since { timestamp: 6000, or_earlier: false }));
        group.partitions.push(partition("orders", 1, Some(1)));
        group.add_up(10_000);
        assert_eq!(group.lags_since, Some(Since { timestamp: 6000, or_earlier: true }));
    }
}
