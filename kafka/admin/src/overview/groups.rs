// SPDX-License-Identifier: Apache-2.0
//! Groups with their members and their lag. Each coordinator gets one request for all of its groups.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};

use odradek_client::{GroupDescription, Subject};
use odradek_model::{Offset, Timestamp, TopicId};
use odradek_wire::messages::{
    ConfigResourceType, ConsumerGroupDescribeRequest, DescribeConfigsRequest, DescribeConfigsResource,
    DescribeGroupsRequest, DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
    DescribeShareGroupOffsetsResponseTopic, EARLIEST_TIMESTAMP, ListGroupsRequest, ListedGroup, MetadataResponseTopic,
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchResponseGroup, OffsetFetchResponseTopics,
    ShareGroupDescribeRequest, StreamsGroupDescribeRequest,
};
use odradek_wire::{ErrorCode, Text};
use schemars::JsonSchema;
use serde::Serialize;

use super::health::Since;
use super::jobs::{Jobs, REDRIVE_SUFFIX};
use super::lag::{LagAccuracy, LagSource, LagTime, PartitionLag, TotalLag};
use super::layout::{PartitionEnd, name_of};
use super::members::{GroupMember, MemberReader, Rebalance};
use super::verdict::{Evidence, Severity, Verdict};
use super::{RESPONSE_TIMEOUT, Survey, grouped_digits, matches, refused, search_words};
use crate::Error;
use crate::position::now_ms;
use crate::rights::Rights;
use crate::settings::{self, Setting, SettingSource};

/// The types of groups whose members can be read.
const CLASSIC: &str = "classic";
const CONSUMER: &str = "consumer";
const SHARE: &str = "share";
const STREAMS: &str = "streams";
/// Groups in one result. With 50 partitions each, their offsets take about 10 MB while they are decoded.
const MAX_GROUPS: usize = 2000;
/// Partitions with neither an offset nor a member in one result, at most 8 MB. Beyond that, a group gets only the first of
/// each topic, which keeps its lag from being shown as 0.
const MAX_UNREAD_PARTITIONS: usize = 20_000;

/// Groups, the worst first, and otherwise ordered by name.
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
    /// Its members. Null if they are unknown.
    pub members: Option<Vec<GroupMember>>,
    /// Partitions with a committed offset, a member or records, of its topics that the account may describe.
    pub partitions: Vec<PartitionLag>,
    /// The sum of their lags in records. Null instead of 0 if one of them is unknown.
    pub lag: Option<i64>,
    /// The largest of their lags in time. Null instead of 0 if one of them is unknown.
    pub lag_time: Option<LagTime>,
    /// Since when the group has not caught up; null if it has.
    pub lags_since: Option<Since>,
    /// How `lag` relates to the true number.
    pub lag_accuracy: LagAccuracy,
    /// How the group is doing and why, the worst first.
    pub verdicts: Vec<Verdict>,
    /// The rebalance protocol: `classic`, `consumer` (KIP-848), `streams` (KIP-1071), or `share` (KIP-932).
    #[serde(rename = "type")]
    pub group_type: String,
    /// Null if it is unknown, as for a classic group that is not stable.
    pub assignor: Option<String>,
    /// Null for a classic group, and if the members are unknown.
    pub rebalance: Option<Rebalance>,
    /// Only for a share group, if the leaders of all its partitions have reported its jobs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queue: Option<Jobs>,
    /// At most this number of dead letters wait for a redrive. Only for a share group whose letters were counted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dead_letters: Option<i64>,
    /// Why the dead letters could not be counted, although jobs have failed.
    #[serde(skip)]
    pub dead_letter_error: Option<String>,
    /// Whether the coordinator has reported the committed offsets.
    #[serde(skip)]
    pub are_offsets_known: bool,
    /// Its position in the list of its coordinator. Odradek lists the groups of the accounts in turns, so a limit that
    /// prefers low positions is divided evenly among the accounts.
    #[serde(skip)]
    pub list_position: usize,
    /// What the account may do with the group.
    #[serde(skip)]
    pub rights: Rights,
}

impl Group {
    pub(crate) fn set_listed(&mut self, listed: &ListedGroup) {
        self.state = listed.group_state.to_string();
        // Kafka reports the type from version 3.8 on.
        self.group_type = if listed.group_type.is_empty() { CLASSIC.into() } else { listed.group_type.to_lowercase() };
    }

    /// Whether it is a share group.
    pub fn is_queue(&self) -> bool {
        self.group_type == SHARE
    }

    /// Derives the figures of the group from those of its partitions, at the time `now`.
    pub fn add_up(&mut self, now: i64) {
        let total = TotalLag::of(&self.partitions);
        (self.lag, self.lag_accuracy, self.lag_time) = (total.records(), total.accuracy(), total.time());
        let started = self.partitions.iter().filter(|one| one.is_shared);
        self.queue = started.map(|one| one.queue).reduce(|sum, next| Some(sum?.plus(next?))).flatten();
        self.lags_since = self
            .lag_time
            .filter(|time| time.ms > 0)
            .map(|time| Since { timestamp: now - time.ms, or_earlier: time.source == LagSource::LowerBound });
    }

    fn set_offsets(&mut self, fetched: &OffsetFetchResponseGroup) {
        self.are_offsets_known = true;
        self.partitions.extend(fetched.topics.iter().flat_map(committed_partitions));
    }

    pub(crate) fn set_share_offsets(&mut self, topics: &[DescribeShareGroupOffsetsResponseTopic], now: Timestamp) {
        self.are_offsets_known = true;
        for topic in topics {
            self.partitions
                .extend(topic.partitions.iter().map(|one| PartitionLag::of_queue(&topic.topic_name, one, now)));
        }
        // Dead letters that wait for a redrive do not make a lagging group.
        if self.name.ends_with(REDRIVE_SUFFIX) {
            self.partitions.iter_mut().for_each(|one| one.lag_time = None);
        }
    }

    fn set_members(&mut self, described: &GroupDescription, members: Vec<GroupMember>) {
        let (group_type, state, assignor) = match described {
            GroupDescription::Classic(group) => (CLASSIC, &group.group_state, Some(&group.protocol_data)),
            GroupDescription::Consumer(group) => (CONSUMER, &group.group_state, Some(&group.assignor_name)),
            GroupDescription::Share(group) => (SHARE, &group.group_state, Some(&group.assignor_name)),
            GroupDescription::Streams(group) => (STREAMS, &group.group_state, group.assignor_name.as_ref()),
        };
        self.rebalance = Rebalance::new(described, &members);
        (self.group_type, self.state) = (group_type.to_owned(), state.to_string());
        self.assignor = assignor.map(String::from).filter(|name| !name.is_empty());
        self.partitions.extend(members.iter().flat_map(|member| &member.partitions).map(|one| PartitionLag {
            topic: one.topic.clone(),
            partition: one.partition,
            ..PartitionLag::default()
        }));
        self.members = Some(members);
    }
}

impl Survey<'_> {
    /// The groups whose names have all words of `search`, with their lag in records. With a topic, only the groups that
    /// read it, and only their lag in it. [`Survey::count_unread`] and [`Survey::add_verdicts`] complete them.
    ///
    /// # Errors
    /// Fails if no broker returns the cluster's metadata. Other requests that fail only leave the result incomplete.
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
    ///
    /// # Errors
    /// Fails if no broker returns the cluster's metadata, the group does not exist, the account may not describe it, or
    /// its coordinator is unavailable.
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

    /// The settings of a group for its type: the changed ones first, then by name. None for a classic group.
    ///
    /// # Errors
    /// Fails if no broker responds. If the broker rejects the request, the settings are only noted as missing.
    pub async fn group_settings(&mut self, group: &Group) -> Result<Vec<Setting>, Error> {
        if !matches!(group.group_type.as_str(), CONSUMER | STREAMS | SHARE) {
            return Ok(Vec::new());
        }
        let (resource_type, resource_name) = (ConfigResourceType::Group.into(), group.name.as_str().into());
        let resources = vec![DescribeConfigsResource { resource_type, resource_name, configuration_keys: None }];
        let request = DescribeConfigsRequest { resources, include_synonyms: false, include_documentation: true };
        let mut result = self.ask_any(|_| request.clone()).await?.results.pop().unwrap_or_default();
        match ErrorCode::from_code(result.error_code) {
            Some(ErrorCode::None) => {}
            Some(ErrorCode::GroupAuthorizationFailed) => self.note(
                "The settings are missing: this account needs the DescribeConfigs permission on the group.".into(),
            ),
            _ => self.note_refusal("The settings", result.error_code),
        }
        // Brokers return those for all types of groups.
        result.configs.retain(|config| {
            config.name.starts_with(&group.group_type) || (group.is_queue() && config.name.starts_with("errors."))
        });
        Ok(settings::convert(result.configs, |source| source == SettingSource::Group))
    }

    /// Those of these groups that the account may describe. The groups need not exist.
    ///
    /// # Errors
    /// Fails if no broker responds to the request.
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
            self.note(format!("Of {all} groups only {shown} were read. Search for the others."));
            groups.sort_by_key(|group| group.list_position);
            groups.truncate(MAX_GROUPS);
            groups.sort_by(|one, other| one.name.cmp(&other.name));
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
            for (list_position, listed) in
                response.groups.iter().filter(|listed| is_wanted(&listed.group_id)).enumerate()
            {
                let mut group =
                    Group { name: listed.group_id.to_string(), coordinator, list_position, ..Group::default() };
                group.set_listed(listed);
                groups.push(group);
            }
        }
        groups.sort_by(|one, other| one.name.cmp(&other.name));
        // Two brokers can list a group while its coordinator changes.
        groups.dedup_by(|one, other| one.name == other.name);
        groups
    }

    /// Adds offsets, members and ends to groups that are ordered by name.
    async fn describe_groups(&mut self, groups: &mut [Group], topic: Option<&str>) -> Result<(), Error> {
        self.read_offsets(groups).await;
        self.read_members(groups).await;
        for group in groups.iter_mut() {
            group.partitions.retain(|partition| topic.is_none_or(|topic| partition.topic == topic));
        }
        self.read_lag(groups).await
    }

    /// Only a broker that has listed a group of a type gets the request for that type, which others may not support.
    pub(super) async fn read_members(&mut self, groups: &mut [Group]) {
        let names = |group_type: &str| {
            let mut names: BTreeMap<i32, Vec<Text>> = BTreeMap::new();
            for group in groups.iter().filter(|group| !group.denied && group.group_type == group_type) {
                names.entry(group.coordinator).or_default().push(group.name.as_str().into());
            }
            names.into_iter()
        };
        let include_authorized_operations = true;
        let classic = names(CLASSIC)
            .map(|(id, groups)| (id, DescribeGroupsRequest { groups, include_authorized_operations }))
            .collect();
        let consumer = names(CONSUMER)
            .map(|(id, group_ids)| (id, ConsumerGroupDescribeRequest { group_ids, include_authorized_operations }))
            .collect();
        let streams_request =
            |group_ids| StreamsGroupDescribeRequest { group_ids, include_authorized_operations, ..Default::default() };
        let streams = names(STREAMS).map(|(id, group_ids)| (id, streams_request(group_ids))).collect();
        let share = names(SHARE)
            .map(|(id, group_ids)| (id, ShareGroupDescribeRequest { group_ids, include_authorized_operations }))
            .collect();
        let share = self.ask(share).await;
        let (classic, consumer, streams) = (self.ask(classic).await, self.ask(consumer).await, self.ask(streams).await);
        let classic = classic.into_values().flat_map(|response| response.groups).map(GroupDescription::Classic);
        let consumer = consumer.into_values().flat_map(|response| response.groups).map(GroupDescription::Consumer);
        let streams = streams.into_values().flat_map(|response| response.groups).map(GroupDescription::Streams);
        let share = share.into_values().flat_map(|response| response.groups).map(GroupDescription::Share);
        let mut reader = MemberReader::default();
        for described in classic.chain(consumer).chain(streams).chain(share) {
            if let Some(group) = find_group(groups, described.group_id()) {
                self.add_description(group, &described, &mut reader);
            }
        }
    }

    /// Adds the members and their partitions, or notes why they are missing.
    pub(crate) fn add_description(
        &mut self,
        group: &mut Group,
        described: &GroupDescription,
        reader: &mut MemberReader,
    ) {
        group.rights = Rights::from_bits(described.authorized_operations());
        let code = described.error_code();
        match ErrorCode::from_code(code) {
            Some(ErrorCode::None) => group.set_members(described, reader.read(described)),
            // The group was deleted or has changed its type since it was listed.
            Some(ErrorCode::GroupIdNotFound) => {}
            Some(ErrorCode::TopicAuthorizationFailed) => self.note(
                "The members of a group are missing: this account needs the Describe permission on all of its \
                 topics."
                    .into(),
            ),
            _ => self.note_refusal("The members of some groups", code),
        }
        if reader.has_left_out {
            self.note("The assignments of some members are missing: they have too many partitions.".into());
        }
    }

    /// Adds the offsets of the groups' partitions, and the lag as far as they tell it.
    pub(crate) async fn read_lag(&mut self, groups: &mut [Group]) -> Result<(), Error> {
        let partitions = groups.iter().flat_map(|group| &group.partitions);
        let names: BTreeSet<&str> = partitions.map(|partition| partition.topic.as_str()).collect();
        let layout = self.layout(Some(names.into_iter().collect())).await?;
        let ends = self.ends(&layout.topics).await;
        self.read_ranges(groups, layout.topics, &ends).await;
        Ok(())
    }

    /// As [`Self::read_lag`], if the ends of `topics` are known.
    pub(super) async fn read_ranges(
        &mut self,
        groups: &mut [Group],
        mut topics: Vec<MetadataResponseTopic>,
        ends: &BTreeMap<String, Vec<PartitionEnd>>,
    ) {
        let partitions = groups.iter().flat_map(|group| &group.partitions);
        let names: BTreeSet<&str> = partitions.map(|partition| partition.topic.as_str()).collect();
        topics.retain(|topic| names.contains(name_of(topic)));
        let starts = self.offsets(&topics, EARLIEST_TIMESTAMP).await;
        let stable = self.stable_offsets(&topics).await;
        let mut ranges = HashMap::new();
        for ((topic, starts), stable) in topics.iter().zip(starts).zip(stable) {
            let topic_id = Some(TopicId(topic.topic_id));
            let offsets = ends.get(name_of(topic)).into_iter().flatten().zip(starts).zip(stable);
            let offsets = offsets.map(|((end, start), stable)| LogRange { topic_id, start, stable, end: end.offset });
            ranges.insert(name_of(topic), offsets.collect());
        }
        set_ranges(groups, &ranges);
    }

    /// Gives each group its verdicts, and moves the worst groups to the front. The others keep their order.
    pub async fn add_verdicts(&mut self, groups: &mut [Group], now: Timestamp) {
        let blocked = groups.iter().flat_map(|group| &group.partitions).filter(|one| one.blocked_at().is_some());
        let topics = blocked.map(|partition| partition.topic.as_str()).collect();
        let transactions = self.blocking_transactions(topics).await;
        for group in groups.iter_mut() {
            let Group { state, partitions, rebalance, .. } = &*group;
            let blocked_by = rebalance.as_ref().and_then(|rebalance| rebalance.blocked_by.as_deref());
            let evidence = Evidence {
                state,
                blocked_by,
                partitions,
                lags_since: group.lags_since,
                transactions: &transactions,
                now,
            };
            group.verdicts = if group.are_offsets_known && group.is_queue() {
                evidence.queue_verdicts(&group.name, group.queue)
            } else if group.are_offsets_known {
                evidence.verdicts()
            } else {
                vec![Verdict::without_offsets(group.denied)]
            };
            let letters = Verdict::of_dead_letters(&group.name, group.dead_letters, group.dead_letter_error.as_deref());
            if let Some(letters) = letters {
                group.verdicts.retain(|verdict| verdict.severity != Severity::Good);
                group.verdicts.push(letters);
                group.verdicts.sort_by_key(|verdict| verdict.kind);
            }
        }
        groups.sort_by_key(|group| {
            let severity = group.verdicts.first().map(|verdict| verdict.severity);
            let lag = (group.lag_time.map(|time| time.ms), group.lag);
            (severity, Reverse((severity <= Some(Severity::Warning)).then_some(lag)))
        });
    }

    /// Adds the committed offsets or start offsets to groups that are ordered by name.
    pub(super) async fn read_offsets(&mut self, groups: &mut [Group]) {
        for fetched in self.fetch_offsets(groups).await {
            if let Some(group) = find_group(groups, &fetched.group_id) {
                group.set_offsets(&fetched);
            }
        }
        self.read_share_offsets(groups).await;
    }

    /// Returns the committed offsets of groups that are ordered by name, and marks the groups that have none to return.
    pub(super) async fn fetch_offsets(&mut self, groups: &mut [Group]) -> Vec<OffsetFetchResponseGroup> {
        let mut requests: BTreeMap<i32, OffsetFetchRequest> = BTreeMap::new();
        for group in groups.iter().filter(|group| !group.is_queue()) {
            let group_id = group.name.as_str().into();
            let asked = OffsetFetchRequestGroup { group_id, topics: None, ..OffsetFetchRequestGroup::default() };
            requests.entry(group.coordinator).or_default().groups.push(asked);
        }
        let mut offsets = Vec::new();
        for fetched in self.ask(requests).await.into_values().flat_map(|response| response.groups) {
            let Some(group) = find_group(groups, &fetched.group_id) else { continue };
            match ErrorCode::from_code(fetched.error_code) {
                Some(ErrorCode::None) => offsets.push(fetched),
                Some(ErrorCode::GroupAuthorizationFailed) => group.denied = true,
                // The group was deleted, or has a type without committed offsets.
                Some(ErrorCode::GroupIdNotFound) => group.are_offsets_known = true,
                _ => self.note_refusal("The offsets of some groups", fetched.error_code),
            }
        }
        offsets
    }

    async fn read_share_offsets(&mut self, groups: &mut [Group]) {
        let mut requests: BTreeMap<i32, DescribeShareGroupOffsetsRequest> = BTreeMap::new();
        for group in groups.iter().filter(|group| group.is_queue()) {
            let asked = DescribeShareGroupOffsetsRequestGroup { group_id: group.name.as_str().into(), topics: None };
            requests.entry(group.coordinator).or_default().groups.push(asked);
        }
        // A coordinator waits for other brokers here, so a late response does not mark it as silent.
        let requests = self.without_silent(requests);
        for (broker, outcome) in self.client.call_brokers_within(RESPONSE_TIMEOUT, requests).await {
            if let Err(error) = &outcome {
                self.note(format!("The jobs of the queues of broker {broker} are missing: {error}."));
            }
            for found in outcome.iter().flat_map(|response| &response.groups) {
                let Some(group) = find_group(groups, &found.group_id) else { continue };
                match ErrorCode::from_code(found.error_code) {
                    Some(ErrorCode::None | ErrorCode::GroupIdNotFound) => {
                        group.set_share_offsets(&found.topics, now_ms());
                    }
                    Some(ErrorCode::GroupAuthorizationFailed) => group.denied = true,
                    _ => self.note_refusal("The jobs of some queues", found.error_code),
                }
            }
        }
    }
}

/// The partitions of a topic for which a group has committed an offset.
pub(super) fn committed_partitions(topic: &OffsetFetchResponseTopics) -> impl Iterator<Item = PartitionLag> {
    let committed = topic.partitions.iter().filter(|found| found.error_code == 0 && found.committed_offset >= 0);
    committed.map(|found| PartitionLag {
        topic: topic.name.to_string(),
        partition: found.partition_index,
        committed: Some(found.committed_offset),
        ..PartitionLag::default()
    })
}

fn find_group<'a>(groups: &'a mut [Group], name: &str) -> Option<&'a mut Group> {
    groups.binary_search_by(|group| group.name.as_str().cmp(name)).ok().map(|index| &mut groups[index])
}

/// What the leader of a partition has reported.
#[derive(Clone, Copy)]
struct LogRange {
    topic_id: Option<TopicId>,
    start: Option<Offset>,
    stable: Option<Offset>,
    end: Option<Offset>,
}

/// Adds the partitions of the group's topics that may have records, but have neither an offset nor a member.
fn add_unread_partitions(group: &mut Group, ranges: &HashMap<&str, Vec<LogRange>>, left: &mut usize) {
    let mut known: BTreeMap<&str, BTreeSet<i32>> = BTreeMap::new();
    for one in &group.partitions {
        known.entry(&one.topic).or_default().insert(one.partition);
    }
    let mut added = Vec::new();
    for (topic, indexes) in known {
        let all = (0..).zip(ranges.get(topic).into_iter().flatten());
        let unread =
            all.filter(|(index, range)| (range.end.is_none() || range.start < range.end) && !indexes.contains(index));
        for (partition, _) in unread.take((*left).max(1)) {
            added.push(PartitionLag { topic: topic.to_owned(), partition, ..PartitionLag::default() });
            *left = left.saturating_sub(1);
        }
    }
    group.partitions.extend(added);
}

/// Orders the partitions of the groups and computes their lag. Removes the partitions that are not in `ranges`: their
/// topic was deleted, or the account may not describe it.
fn set_ranges(groups: &mut [Group], ranges: &HashMap<&str, Vec<LogRange>>) {
    let range = |topic: &str, partition: i32| ranges.get(topic)?.get(usize::try_from(partition).ok()?).copied();
    let mut unread_left = MAX_UNREAD_PARTITIONS;
    for group in groups {
        add_unread_partitions(group, ranges, &mut unread_left);
        // The sort is stable, so the entry with the committed offset precedes that of the member, and stays.
        group.partitions.sort_by(|one, other| (&one.topic, one.partition).cmp(&(&other.topic, other.partition)));
        group.partitions.dedup_by(|one, other| (&one.topic, one.partition) == (&other.topic, other.partition));
        group.partitions.retain_mut(|partition| {
            let Some(found) = range(&partition.topic, partition.partition) else { return false };
            (partition.topic_id, partition.stable) = (found.topic_id, found.stable);
            partition.set_range(found.start, found.end);
            true
        });
        for member in group.members.iter_mut().flatten() {
            member.partitions.retain(|assigned| range(&assigned.topic, assigned.partition).is_some());
        }
        group.add_up(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::overview::PartitionName;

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
        let ranges = vec![LogRange { topic_id: None, start: Some(0), stable: Some(10), end: Some(10) }; 2];
        set_ranges(&mut groups, &HashMap::from([("orders", ranges), ("secret", vec![])]));
        let [group] = groups;
        assert_eq!(group.partitions.iter().map(|one| one.lag).collect::<Vec<_>>(), [Some(6), None]);
        assert_eq!((group.lag, group.lag_time), (Some(6), None));
        assert_eq!(group.members.unwrap()[0].partitions, []);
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
