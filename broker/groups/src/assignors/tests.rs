// SPDX-License-Identifier: Apache-2.0
//! Properties of the assignors for random groups, and for the largest ones.

use std::collections::BTreeSet;

use odradek_model::{TopicId, TopicIdPartition};
use proptest::collection::{btree_set, vec};
use proptest::prelude::*;
use uuid::Uuid;

use super::{Assignor, GroupSpec, MemberSpec, simple};
use crate::partitions::Partitions;

const TOPICS: usize = 5;
const INSTANCES: [&str; 8] = ["d", "b", "h", "a", "g", "c", "f", "e"];

/// Ids descend, so that their order is not that of the indexes.
fn topic_id(index: usize) -> TopicId {
    TopicId(Uuid::from_u128(u128::MAX - index as u128))
}

/// The members take the subscriptions in turn.
fn new_group(sizes: &[i32], subscriptions: Vec<Vec<usize>>, members: usize) -> GroupSpec<'static> {
    let member = |index| MemberSpec {
        instance_id: None,
        subscription: index % subscriptions.len(),
        target: Partitions::default(),
    };
    let topics = sizes.iter().enumerate().map(|(index, size)| (topic_id(index), *size)).collect();
    GroupSpec { topics, members: (0..members).map(member).collect(), subscriptions }
}

/// The last targets overlap, and have unknown topics and partitions.
fn groups(max_subscriptions: usize) -> impl Strategy<Value = GroupSpec<'static>> {
    let partition =
        (0..=TOPICS, -1..12).prop_map(|(topic, partition)| TopicIdPartition { topic: topic_id(topic), partition });
    let target = prop_oneof![Just(Vec::new()), vec(partition, 0..60)];
    let subscriptions = vec(btree_set(0..TOPICS, 0..4).prop_map(Vec::from_iter), 1..=max_subscriptions);
    (vec(1..12, TOPICS), subscriptions, vec((any::<bool>(), target), 1..=INSTANCES.len())).prop_map(
        |(sizes, subscriptions, members)| {
            let mut group = new_group(&sizes, subscriptions, members.len());
            for ((member, (is_static, target)), instance) in group.members.iter_mut().zip(members).zip(INSTANCES) {
                (member.instance_id, member.target) = (is_static.then_some(instance), target.into_iter().collect());
            }
            group
        },
    )
}

fn is_subscribed(group: &GroupSpec<'_>, member: usize, topic: TopicId) -> bool {
    let index = (u128::MAX - topic.0.as_u128()) as usize;
    group.subscriptions[group.members[member].subscription].binary_search(&index).is_ok()
}

/// In ascending order.
fn subscribed_partitions(group: &GroupSpec<'_>) -> Partitions {
    let used: BTreeSet<_> = group.members.iter().map(|member| member.subscription).collect();
    let mut topics = vec![None; group.topics.len()];
    for topic in used.into_iter().flat_map(|index| &group.subscriptions[index]) {
        topics[*topic] = Some(group.topics[*topic]);
    }
    let topics = topics.into_iter().flatten();
    topics.flat_map(|(topic, count)| (0..count).map(move |partition| TopicIdPartition { topic, partition })).collect()
}

/// Asserts that each partition goes to exactly one subscriber.
fn assign(assignor: Assignor, group: &GroupSpec<'_>) -> Vec<Partitions> {
    let targets = assignor.assign(group);
    assert_eq!(targets.len(), group.members.len());
    for (member, target) in targets.iter().enumerate() {
        assert!(target.iter().all(|partition| is_subscribed(group, member, partition.topic)));
    }
    let mut assigned: Vec<_> = targets.iter().flat_map(Partitions::iter).collect();
    assigned.sort_unstable();
    assert!(subscribed_partitions(group).iter().eq(assigned));
    targets
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1_000))]

    #[test]
    fn a_second_run_gives_the_same_targets(mut group in groups(8), is_range: bool) {
        let assignor = if is_range { Assignor::Range } else { Assignor::Uniform };
        let targets = assign(assignor, &group);
        prop_assert_eq!(&assignor.assign(&group), &targets);
        for (member, target) in group.members.iter_mut().zip(&targets) {
            member.target = target.clone();
        }
        prop_assert_eq!(assignor.assign(&group), targets);
    }

    #[test]
    fn no_chain_of_moves_improves_the_balance_of_uniform(group in groups(8)) {
        let targets = assign(Assignor::Uniform, &group);
        for source in 0..targets.len() {
            let (mut reached, mut givers) = (BTreeSet::new(), vec![source]);
            while let Some(giver) = givers.pop() {
                prop_assert!(targets[giver].len() + 1 >= targets[source].len(), "from {} to {}", source, giver);
                let can_take = |member| targets[giver].iter().any(|one| is_subscribed(&group, member, one.topic));
                givers.extend((0..targets.len()).filter(|member| can_take(*member) && reached.insert(*member)));
            }
        }
    }

    #[test]
    fn uniform_moves_the_fewest_partitions_with_equal_subscriptions(mut group in groups(1)) {
        let mut free: BTreeSet<_> = subscribed_partitions(&group).iter().collect();
        let (quota, rest) = (free.len() / group.members.len(), free.len() % group.members.len());
        group.subscriptions.push(group.subscriptions[0].clone());
        group.members[0].subscription = 1;
        for member in &mut group.members {
            member.target = member.target.iter().filter(|partition| free.remove(partition)).collect();
        }
        let loads = || group.members.iter().map(|member| member.target.len());
        let above_quota = loads().filter(|load| *load > quota).count();
        let most = loads().map(|load| load.min(quota)).sum::<usize>() + above_quota.min(rest);
        let pairs = group.members.iter().zip(assign(Assignor::Uniform, &group));
        let kept = pairs.map(|(member, new)| new.iter().filter(|one| member.target.contains(*one)).count());
        prop_assert_eq!(kept.sum::<usize>(), most);
    }

    /// So topics with equal sizes and subscribers are co-partitioned.
    #[test]
    fn ranges_follow_from_the_size_and_the_subscribers_of_a_topic(group in groups(8)) {
        let targets = assign(Assignor::Range, &group);
        for &(topic, count) in &group.topics {
            let mut members: Vec<_> = (0..targets.len()).filter(|one| is_subscribed(&group, *one, topic)).collect();
            members.sort_by_key(|member| group.members[*member].instance_id.unwrap_or("z"));
            let mut start = 0;
            for (position, member) in members.iter().enumerate() {
                let end = start + (count as usize - start).div_ceil(members.len() - position);
                let range = targets[*member].iter().filter(|one| one.topic == topic).map(|one| one.partition as usize);
                prop_assert!(range.eq(start..end), "member {}", member);
                start = end;
            }
        }
    }
}

#[test]
fn uniform_gives_a_new_member_a_part_of_each_topic() {
    let mut group = new_group(&[4, 4], vec![vec![0, 1]], 2);
    group.members[0].target = subscribed_partitions(&group);
    let sizes: Vec<_> = assign(Assignor::Uniform, &group)[1].by_topic().map(|(_, indexes)| indexes.len()).collect();
    assert_eq!(sizes, [2, 2]);
}

/// Members times topics would be a billion steps.
#[test]
fn the_largest_group_with_equal_subscriptions_is_balanced() {
    let mut group = new_group(&vec![2; 100_000], vec![(0..100_000).collect()], 10_000);
    group.members[0].target = subscribed_partitions(&group);
    assert!(assign(Assignor::Uniform, &group).iter().all(|target| target.len() == 20));
    assert_eq!(assign(Assignor::Range, &group)[1].len(), 100_000);
}

/// Each move visits 10,000 pools, so the balance would take two billion steps.
#[test]
fn uniform_stops_balancing_at_its_limit_with_a_complete_assignment() {
    let sizes = [vec![190_000], vec![1; 10_000]].concat();
    let mut group = new_group(&sizes, (1..=10_000).map(|own| vec![0, own]).collect(), 10_000);
    group.members[0].target = subscribed_partitions(&group);
    assert!((21..190_000).contains(&assign(Assignor::Uniform, &group)[0].len()));
}

#[test]
fn large_share_groups_have_several_members_for_each_partition_and_bounded_assignments() {
    for (partitions, members, pairs) in [(3, 200, 600), (64, 32, 2_048), (100, 1_000, 2_000), (10_000, 1_000, 40_000)] {
        let targets = simple::assign(&new_group(&[partitions], vec![vec![0]], members));
        assert!(targets.iter().all(|target| target.len() == pairs / members), "{partitions} {members}");
    }
}

proptest! {
    #[test]
    fn each_member_of_a_small_share_group_gets_exactly_its_subscription(group in groups(4)) {
        for (index, target) in simple::assign(&group).iter().enumerate() {
            let topics = group.topics.iter().filter(|(topic, _)| is_subscribed(&group, index, *topic));
            let all = topics.flat_map(|&(topic, size)| (0..size).map(move |partition| TopicIdPartition { topic, partition }));
            let expected: Partitions = all.collect();
            prop_assert_eq!(target, &expected);
        }
    }
}
