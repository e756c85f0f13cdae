// SPDX-License-Identifier: Apache-2.0
//! The members of classic groups and of consumer groups (KIP-848), and what a rebalance waits for. Has no I/O.

use odradek_client::{GroupDescription, assigned_partitions};
use odradek_wire::consumer_protocol::PROTOCOL_TYPE;
use odradek_wire::messages::{
    DescribedAssignment, DescribedConsumerGroup, DescribedConsumerMember, DescribedGroupMember, MemberType,
};
use schemars::JsonSchema;
use serde::Serialize;

use super::health::PartitionName;
use super::lag::PartitionLag;

/// Memory for the assigned partitions of one result: about 50 for each of 2,000 groups. In a classic group a member writes
/// the assignment, and the brokers do not check it. With a long topic name, each MB of it would take 150 MB here.
const MAX_ASSIGNED_BYTES: usize = 32 << 20;
/// Members that [`ConsumerGroup::waits_for`] names. Usually one or two hold up a rebalance.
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
    /// The partitions that it owns, in ascending order.
    pub partitions: Vec<PartitionName>,
    /// Null unless the type of its group is `consumer`.
    pub consumer: Option<ConsumerMember>,
}

/// What the coordinator knows only about members of consumer groups.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ConsumerMember {
    /// Its `group.protocol`, `classic` or `consumer`. Null before Kafka 4.0.
    pub protocol: Option<&'static str>,
    /// Reaches the assignment epoch when the member has nothing left to revoke; -2 for a static member that has left.
    pub epoch: i32,
    /// Its partitions at the end of the rebalance, in ascending order.
    pub target: Vec<PartitionName>,
    /// The regular expression of its subscription.
    pub regex: Option<String>,
}

/// What the coordinator knows only about consumer groups.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ConsumerGroup {
    /// Rises when members, subscriptions or subscribed topics change.
    pub group_epoch: i32,
    /// The group epoch for which the target assignment was computed.
    pub assignment_epoch: i32,
    /// The limit that prevents a new target assignment. Only Odradek reports it.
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
        };
        members.sort_unstable_by(|one, other| (&one.client, &one.id).cmp(&(&other.client, &other.id)));
        members
    }

    fn classic(&mut self, member: &DescribedGroupMember, protocol_type: &str) -> GroupMember {
        let assigned = if protocol_type == PROTOCOL_TYPE { assigned_partitions(member) } else { Vec::new() };
        let assigned = || assigned.iter().map(|one| (one.topic.as_str(), one.partition));
        GroupMember {
            id: member.member_id.to_string(),
            instance: member.group_instance_id.as_ref().map(String::from),
            client: member.client_id.to_string(),
            host: member.client_host.trim_start_matches('/').to_owned(),
            partitions: if self.reserve(assigned()) { sorted_names(assigned()) } else { Vec::new() },
            consumer: None,
        }
    }

    fn consumer(&mut self, member: &DescribedConsumerMember) -> GroupMember {
        let both = [&member.assignment, &member.target_assignment];
        let fits = self.reserve(both.into_iter().flat_map(partitions_of));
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
            consumer: Some(ConsumerMember { protocol, epoch: member.member_epoch, target, regex }),
        }
    }

    fn reserve<'a>(&mut self, partitions: impl Iterator<Item = (&'a str, i32)>) -> bool {
        let entry_bytes = size_of::<PartitionName>() + size_of::<PartitionLag>();
        let total = self.bytes + partitions.map(|(topic, _)| entry_bytes + 2 * topic.len()).sum::<usize>();
        if total > MAX_ASSIGNED_BYTES {
            self.has_left_out = true;
            return false;
        }
        self.bytes = total;
        true
    }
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

impl ConsumerGroup {
    pub(super) fn new(described: &DescribedConsumerGroup, members: &[GroupMember]) -> Self {
        let DescribedConsumerGroup { group_epoch, assignment_epoch, .. } = *described;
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
        let blocked_by = described.error_message.as_ref().map(String::from).filter(|limit| !limit.is_empty());
        Self { group_epoch, assignment_epoch, blocked_by, waits_for }
    }
}

impl GroupMember {
    fn awaited_release(&self) -> Option<String> {
        let ConsumerMember { epoch, target, .. } = self.consumer.as_ref()?;
        if *epoch == STATIC_LEAVE_EPOCH {
            let instance = self.instance.as_ref()?;
            return Some(format!(
                "Static member {instance} has left. It keeps its partitions until it returns or its session expires."
            ));
        }
        let revoking: Vec<_> =
            self.partitions.iter().filter(|owned| target.binary_search(owned).is_err()).cloned().collect();
        Some(format!("{} has to revoke {}.", self.subject(), format_partitions(&revoking)?))
    }

    fn awaited_heartbeat(&self, assignment_epoch: i32) -> Option<String> {
        let ConsumerMember { epoch, target, protocol, .. } = self.consumer.as_ref()?;
        let step = if *protocol == Some("classic") { "rejoin" } else { "send a heartbeat" };
        let is_behind = *epoch < assignment_epoch || self.partitions != *target;
        is_behind.then(|| format!("{} has to {step} to reach its target.", self.subject()))
    }

    fn subject(&self) -> String {
        format!("Member {} ({} on {})", self.id, self.client, self.host)
    }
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
    use odradek_wire::messages::{DescribedGroup, DescribedPartitions};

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
        ConsumerGroup::new(&group, &MemberReader::default().read(&GroupDescription::Consumer(group.clone()))).waits_for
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
    fn successive_partitions_are_a_range() {
        let partitions = [("orders", 0), ("orders", 1), ("orders", 2), ("orders", 7), ("payments", 8)];
        assert_eq!(format_partitions(&sorted_names(partitions.into_iter())).unwrap(), "orders: 0–2, 7; payments: 8");
    }
}
