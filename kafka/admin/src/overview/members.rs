// SPDX-License-Identifier: Apache-2.0
//! Describes the members of each type of group, and what a rebalance is waiting for. This module does no I/O.

use std::collections::HashMap;

use odradek_client::{GroupDescription, assigned_partitions};
use odradek_wire::Text;
use odradek_wire::consumer_protocol::PROTOCOL_TYPE;
use odradek_wire::messages::{
    DescribedAssignment, DescribedConsumerMember, DescribedGroupMember, DescribedShareMember, DescribedStreamsGroup,
    DescribedStreamsMember, MemberType, TaskIds,
};
use schemars::JsonSchema;
use serde::Serialize;

use super::health::PartitionName;
use super::lag::PartitionLag;
use super::tasks::{Task, format_tasks, sorted_tasks, with_roles};

/// Memory for the assigned partitions of one result: about 50 for each of 2,000 groups. In a classic group a member writes
/// the assignment, and the brokers do not check it. With a long topic name, each MB of it would take 150 MB here.
const MAX_ASSIGNED_BYTES: usize = 32 << 20;
/// Members that [`Rebalance::waits_for`] names. Usually one or two hold up a rebalance.
const MAX_AWAITED_MEMBERS: usize = 10;
/// The member epoch of a static member that has left.
const STATIC_LEAVE_EPOCH: i32 = -2;

/// A member of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GroupMember {
    /// The member id.
    pub id: String,
    /// Its `group.instance.id`, if it is a static member.
    pub instance: Option<String>,
    /// Its `client.id`.
    pub client: String,
    /// The address that it connects from.
    pub host: String,
    /// The partitions that it owns or that its active tasks read, in ascending order.
    pub partitions: Vec<PartitionName>,
    /// Reaches the assignment epoch when the member has nothing left to revoke; -2 for a static member that has left.
    /// Null in a classic group.
    pub epoch: Option<i32>,
    /// Null unless the type of its group is `consumer`.
    pub consumer: Option<ConsumerMember>,
    /// Null unless the type of its group is `streams`.
    pub streams: Option<StreamsMember>,
}

/// What the coordinator knows only about members of consumer groups.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ConsumerMember {
    /// Its `group.protocol`, `classic` or `consumer`. Null before Kafka 4.0.
    pub protocol: Option<&'static str>,
    /// Its partitions at the end of the rebalance, in ascending order.
    pub target: Vec<PartitionName>,
    /// The regular expression of its subscription.
    pub regex: Option<String>,
}

/// A thread of Kafka Streams.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
pub struct StreamsMember {
    /// The id that all threads of a process share.
    pub process: String,
    /// Its `application.server`.
    pub endpoint: Option<String>,
    /// The tasks that it owns, in ascending order.
    pub tasks: Vec<Task>,
    /// Its tasks at the end of the rebalance, in ascending order.
    pub target: Vec<Task>,
}

/// The latest rebalance of a group whose assignment the coordinator computes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Rebalance {
    /// Rises when members, subscriptions or subscribed topics change.
    pub group_epoch: i32,
    /// The group epoch for which the target assignment was computed.
    pub assignment_epoch: i32,
    /// The limit or the topics that prevent a new target assignment. Only Odradek reports them.
    pub blocked_by: Option<String>,
    /// Sentences about what has to happen before the group is stable.
    pub waits_for: Vec<String>,
}

/// Reads the members of the groups of one result. Leaves out assignments beyond [`MAX_ASSIGNED_BYTES`].
#[derive(Debug, Default)]
pub(crate) struct MemberReader {
    bytes: usize,
    pub(super) has_left_out: bool,
}

impl MemberReader {
    /// Ordered by client id.
    pub(crate) fn read(&mut self, described: &GroupDescription) -> Vec<GroupMember> {
        let mut members: Vec<_> = match described {
            GroupDescription::Classic(group) => {
                group.members.iter().map(|member| self.classic(member, &group.protocol_type)).collect()
            }
            GroupDescription::Consumer(group) => group.members.iter().map(|member| self.consumer(member)).collect(),
            GroupDescription::Share(group) => group.members.iter().map(|member| self.share(member)).collect(),
            GroupDescription::Streams(group) => {
                let inputs = inputs_by_subtopology(group);
                group.members.iter().map(|member| self.streams(member, &inputs)).collect()
            }
        };
        members.sort_unstable_by(|one, other| (&one.client, &one.id).cmp(&(&other.client, &other.id)));
        members
    }

    fn classic(&mut self, member: &DescribedGroupMember, protocol_type: &str) -> GroupMember {
        let assigned = if protocol_type == PROTOCOL_TYPE { assigned_partitions(member) } else { Vec::new() };
        let assigned = || assigned.iter().map(|one| (one.topic.as_str(), one.partition));
        let fits = self.reserve(assigned().map(|(topic, _)| partition_bytes(topic)));
        GroupMember {
            id: member.member_id.to_string(),
            instance: member.group_instance_id.as_ref().map(String::from),
            client: member.client_id.to_string(),
            host: member.client_host.trim_start_matches('/').to_owned(),
            partitions: if fits { sorted_names(assigned()) } else { Vec::new() },
            ..GroupMember::default()
        }
    }

    fn consumer(&mut self, member: &DescribedConsumerMember) -> GroupMember {
        let both = [&member.assignment, &member.target_assignment];
        let fits = self.reserve(both.into_iter().flat_map(partitions_of).map(|(topic, _)| partition_bytes(topic)));
        let [partitions, target] = both.map(|one| if fits { sorted_names(partitions_of(one)) } else { Vec::new() });
        let protocol = MemberType::try_from(member.member_type).ok().map(|known| match known {
            MemberType::Classic => "classic",
            MemberType::Consumer => "consumer",
        });
        let regex = member.subscribed_topic_regex.as_ref().map(String::from).filter(|regex| !regex.is_empty());
        GroupMember {
            id: member.member_id.to_string(),
            instance: member.instance_id.as_ref().map(String::from),
            client: member.client_id.to_string(),
            host: member.client_host.trim_start_matches('/').to_owned(),
            partitions,
            epoch: Some(member.member_epoch),
            consumer: Some(ConsumerMember { protocol, target, regex }),
            streams: None,
        }
    }

    fn share(&mut self, member: &DescribedShareMember) -> GroupMember {
        let fits = self.reserve(partitions_of(&member.assignment).map(|(topic, _)| partition_bytes(topic)));
        GroupMember {
            id: member.member_id.to_string(),
            client: member.client_id.to_string(),
            host: member.client_host.trim_start_matches('/').to_owned(),
            partitions: if fits { sorted_names(partitions_of(&member.assignment)) } else { Vec::new() },
            epoch: Some(member.member_epoch),
            ..GroupMember::default()
        }
    }

    /// The partitions include those that a smaller input lacks, until the lag is read.
    fn streams(&mut self, member: &DescribedStreamsMember, inputs: &HashMap<&str, Inputs<'_>>) -> GroupMember {
        let both = [&member.assignment, &member.target_assignment];
        let task_bytes = both
            .into_iter()
            .flat_map(with_roles)
            .map(|(_, ids)| ids.partitions.len() * (size_of::<Task>() + ids.subtopology_id.len()));
        let input_bytes = |ids: &TaskIds| Some(ids.partitions.len() * inputs.get(ids.subtopology_id.as_str())?.bytes);
        let fits = self.reserve(task_bytes.chain(member.assignment.active_tasks.iter().filter_map(input_bytes)));
        let [tasks, target] = both.map(|one| if fits { sorted_tasks(one) } else { Vec::new() });
        let partitions = sorted_names(tasks.iter().filter(|task| task.role == "active").flat_map(|task| {
            let topics = inputs.get(task.subtopology.as_str()).into_iter().flat_map(|inputs| &inputs.topics);
            topics.map(|topic| (*topic, task.partition))
        }));
        let endpoint = member.user_endpoint.as_ref().map(|endpoint| format!("{}:{}", endpoint.host, endpoint.port));
        GroupMember {
            id: member.member_id.to_string(),
            instance: member.instance_id.as_ref().map(String::from),
            client: member.client_id.to_string(),
            host: member.client_host.trim_start_matches('/').to_owned(),
            partitions,
            epoch: Some(member.member_epoch),
            consumer: None,
            streams: Some(StreamsMember { process: member.process_id.to_string(), endpoint, tasks, target }),
        }
    }

    fn reserve(&mut self, bytes: impl Iterator<Item = usize>) -> bool {
        let total = bytes.fold(self.bytes, usize::saturating_add);
        if total > MAX_ASSIGNED_BYTES {
            self.has_left_out = true;
            return false;
        }
        self.bytes = total;
        true
    }
}

/// The topics that a subtopology reads.
struct Inputs<'a> {
    topics: Vec<&'a str>,
    /// Memory for one partition of each.
    bytes: usize,
}

fn inputs_by_subtopology(group: &DescribedStreamsGroup) -> HashMap<&str, Inputs<'_>> {
    let mut inputs = HashMap::new();
    for subtopology in group.topology.iter().flat_map(|topology| topology.subtopologies.iter().flatten()) {
        let repartitioned = subtopology.repartition_source_topics.iter().map(|topic| &topic.name);
        let topics: Vec<_> = subtopology.source_topics.iter().chain(repartitioned).map(Text::as_str).collect();
        let bytes = topics.iter().copied().map(partition_bytes).sum();
        inputs.insert(subtopology.subtopology_id.as_str(), Inputs { topics, bytes });
    }
    inputs
}

fn partition_bytes(topic: &str) -> usize {
    size_of::<PartitionName>() + size_of::<PartitionLag>() + 2 * topic.len()
}

fn partitions_of(assignment: &DescribedAssignment) -> impl Iterator<Item = (&str, i32)> {
    let topics = assignment.topic_partitions.iter();
    topics.flat_map(|topic| topic.partitions.iter().map(|index| (topic.topic_name.as_str(), *index)))
}

fn sorted_names<'a>(partitions: impl Iterator<Item = (&'a str, i32)>) -> Vec<PartitionName> {
    let mut names: Vec<_> =
        partitions.map(|(topic, partition)| PartitionName { topic: topic.to_owned(), partition }).collect();
    names.sort_unstable();
    names
}

impl Rebalance {
    pub(super) fn new(described: &GroupDescription, members: &[GroupMember]) -> Option<Self> {
        let (group_epoch, assignment_epoch) = match described {
            GroupDescription::Classic(_) => return None,
            GroupDescription::Share(group) => (group.group_epoch, group.assignment_epoch),
            GroupDescription::Consumer(group) => (group.group_epoch, group.assignment_epoch),
            GroupDescription::Streams(group) => (group.group_epoch, group.assignment_epoch),
        };
        let mut waits_for: Vec<_> = members.iter().filter_map(GroupMember::awaited_release).collect();
        // Otherwise the other members that lack partitions are not the cause.
        if waits_for.is_empty() {
            waits_for.extend(members.iter().filter_map(|member| member.awaited_heartbeat(assignment_epoch)));
        }
        let awaited = waits_for.len();
        if awaited > MAX_AWAITED_MEMBERS {
            waits_for.truncate(MAX_AWAITED_MEMBERS);
            waits_for.push(format!("These are the first {MAX_AWAITED_MEMBERS} of {awaited} members."));
        }
        if assignment_epoch < group_epoch && !members.is_empty() {
            waits_for.push(format!("The coordinator has to compute the target assignment for epoch {group_epoch}."));
        }
        let blocked_by = described.error_message().filter(|cause| !cause.is_empty()).map(String::from);
        Some(Self { group_epoch, assignment_epoch, blocked_by, waits_for })
    }
}

impl GroupMember {
    fn awaited_release(&self) -> Option<String> {
        if self.epoch? == STATIC_LEAVE_EPOCH {
            let instance = self.instance.as_ref()?;
            return Some(format!(
                "Static member {instance} has left. It keeps its partitions until it returns or its session expires."
            ));
        }
        let revoking = match &self.streams {
            Some(streams) => format_tasks(&difference(&streams.tasks, &streams.target)),
            None => format_partitions(&difference(&self.partitions, &self.consumer.as_ref()?.target)),
        };
        Some(format!("{} has to revoke {}.", self.subject(), revoking?))
    }

    fn awaited_heartbeat(&self, assignment_epoch: i32) -> Option<String> {
        let (consumer, streams) = (self.consumer.as_ref(), self.streams.as_ref());
        let step =
            if consumer.is_some_and(|one| one.protocol == Some("classic")) { "rejoin" } else { "send a heartbeat" };
        let is_behind = self.epoch? < assignment_epoch
            || consumer.is_some_and(|consumer| consumer.target != self.partitions)
            || streams.is_some_and(|streams| streams.target != streams.tasks);
        is_behind.then(|| format!("{} has to {step} to reach its target.", self.subject()))
    }

    fn subject(&self) -> String {
        format!("Member {} ({} on {})", self.id, self.client, self.host)
    }
}

fn difference<T: Clone + Ord>(owned: &[T], sorted_target: &[T]) -> Vec<T> {
    owned.iter().filter(|one| sorted_target.binary_search(one).is_err()).cloned().collect()
}

/// Ordered partitions as `orders: 0–3, 7; payments: 1`. `None` if there are none.
pub fn format_partitions(partitions: &[PartitionName]) -> Option<String> {
    let range = |run: &[PartitionName]| match run {
        [first, .., last] => format!("{}–{}", first.partition, last.partition),
        _ => run[0].partition.to_string(),
    };
    let topics = partitions.chunk_by(|one, next| one.topic == next.topic).map(|partitions| {
        let runs = partitions.chunk_by(|one, next| one.partition.checked_add(1) == Some(next.partition));
        format!("{}: {}", partitions[0].topic, runs.map(range).collect::<Vec<_>>().join(", "))
    });
    topics.reduce(|text, next| text + "; " + &next)
}

#[cfg(test)]
mod tests {
    use odradek_wire::messages::{
        DescribedConsumerGroup, DescribedGroup, DescribedPartitions, DescribedSubtopology, DescribedTopology,
    };

    use super::*;

    fn member(id: &str, member_epoch: i32, owned: &[i32], target: &[i32]) -> DescribedConsumerMember {
        let [assignment, target_assignment] = [owned, target].map(|indexes| {
            let topic =
                DescribedPartitions { topic_name: "t".into(), partitions: indexes.to_vec(), ..Default::default() };
            DescribedAssignment { topic_partitions: vec![topic] }
        });
        let (member_id, client_id, client_host) = (id.into(), "c".into(), "/h".into());
        DescribedConsumerMember {
            member_id,
            member_epoch,
            client_id,
            client_host,
            assignment,
            target_assignment,
            ..Default::default()
        }
    }

    fn waits_for(group_epoch: i32, members: Vec<DescribedConsumerMember>) -> Vec<String> {
        let group = DescribedConsumerGroup { group_epoch, assignment_epoch: 3, members, ..Default::default() };
        let group = GroupDescription::Consumer(group);
        Rebalance::new(&group, &MemberReader::default().read(&group)).unwrap().waits_for
    }

    #[test]
    fn a_rebalance_waits_for_the_owner_of_a_partition_and_then_for_its_successor() {
        let with = |owner| waits_for(3, vec![owner, member("b", 3, &[], &[1, 2])]);
        assert_eq!(with(member("a", 2, &[2, 0, 3, 1], &[3, 0])), ["Member a (c on h) has to revoke t: 1–2."]);
        assert_eq!(
            with(member("a", 3, &[0, 3], &[3, 0])),
            ["Member b (c on h) has to send a heartbeat to reach its target."]
        );
        assert_eq!(
            waits_for(4, vec![member("a", 3, &[0], &[0])]),
            ["The coordinator has to compute the target assignment for epoch 4."]
        );
        assert_eq!(waits_for(3, vec![member("a", 2, &[], &[]); 50])[10..], ["These are the first 10 of 50 members."]);
    }

    #[test]
    fn an_assignment_that_exceeds_the_bound_is_left_out() {
        let member = |partitions: i32| {
            // Version 0 of the consumer protocol: one topic with its partitions, and no user data.
            let mut bytes = [&[0, 0, 0, 0, 0, 1, 0, 249][..], &[b't'; 249], &partitions.to_be_bytes()].concat();
            bytes.extend((0..partitions).chain([-1]).flat_map(i32::to_be_bytes));
            let member_id = partitions.to_string().into();
            DescribedGroupMember { member_id, member_assignment: bytes.into(), ..DescribedGroupMember::default() }
        };
        let members = vec![member(100_000), member(3)];
        let described = DescribedGroup { protocol_type: "consumer".into(), members, ..DescribedGroup::default() };
        let mut reader = MemberReader::default();
        let members = reader.read(&GroupDescription::Classic(described));
        assert_eq!(members.iter().map(|member| member.partitions.len()).collect::<Vec<_>>(), [0, 3]);
        assert!(reader.has_left_out);
    }

    #[test]
    fn the_bound_counts_each_input_of_a_task() {
        let subtopology = DescribedSubtopology { source_topics: vec!["t".into(); 1_000], ..Default::default() };
        let topology = Some(DescribedTopology { epoch: 0, subtopologies: Some(vec![subtopology]) });
        let members = [1_000, 3].map(|tasks: i32| {
            let mut member = DescribedStreamsMember { member_id: tasks.to_string().into(), ..Default::default() };
            member.assignment.active_tasks.push(TaskIds { partitions: (0..tasks).collect(), ..Default::default() });
            member
        });
        let group = DescribedStreamsGroup { topology, members: members.into(), ..Default::default() };
        let members = MemberReader::default().read(&GroupDescription::Streams(group));
        assert_eq!(members.iter().map(|member| member.partitions.len()).collect::<Vec<_>>(), [0, 3_000]);
    }

    #[test]
    fn successive_partitions_are_a_range() {
        let partitions = [("orders", 0), ("orders", 1), ("orders", 2), ("orders", 7), ("payments", 8)];
        assert_eq!(format_partitions(&sorted_names(partitions.into_iter())).unwrap(), "orders: 0–2, 7; payments: 8");
    }
}
