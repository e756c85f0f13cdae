// SPDX-License-Identifier: Apache-2.0
//! Gives all members the same number of partitions, as far as their subscriptions allow (`UniformAssignor`).
//!
//! Members first keep the partitions that they already own, and each unassigned partition goes to the subscriber with
//! the lowest load. Then the member with the highest load passes a partition to a member with at least two partitions
//! fewer, if necessary along a path of other members. The balance is optimal once no such path is left (Harvey et al.,
//! "Semi-matchings for bipartite graphs and load balancing"). If all members have the same subscription, no other
//! balanced assignment moves fewer partitions.
//!
//! Members with the same subscription form a *pool*, and topics with the same subscribers form a *class*. Most groups
//! have only one pool and one class.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use odradek_model::TopicIdPartition;

use super::GroupSpec;
use crate::partitions::Partitions;

/// Balancing ends after this many visits of pools, about 300 ms, and the next assignment continues it. With equal
/// subscriptions that is enough to move 250,000 partitions.
const MAX_WORK: usize = 30_000_000;
/// A move updates four trees.
const WORK_PER_MOVE: usize = 100;
/// A search reads members and their classes from trees.
const WORK_PER_ENTRY: usize = 4;

pub(super) fn assign(group: &GroupSpec<'_>) -> Vec<Partitions> {
    let (pool_of, subscriptions) = number_distinct(group.members.iter().map(|member| member.subscription));
    let (merged, subscriptions) = number_distinct(subscriptions.into_iter().map(|index| &group.subscriptions[index]));
    let mut subscribers = vec![Vec::new(); group.topics.len()];
    for (pool, topics) in subscriptions.iter().enumerate() {
        for topic in *topics {
            subscribers[*topic].push(pool);
        }
    }
    let (class_of, classes) = number_distinct(subscribers.iter().map(Vec::as_slice));
    let members = pool_of.into_iter().map(|pool| Member { pool: merged[pool], ..Member::default() }).collect();
    let mut assignment = Assignment { members, pools: vec![BTreeSet::new(); subscriptions.len()], classes };
    let free = assignment.keep_targets(group, &class_of);
    assignment.distribute(free);
    assignment.balance();
    assignment.members.into_iter().map(|member| member.partitions.into_values().flatten().collect()).collect()
}

/// The index of each item among the distinct ones, and those.
fn number_distinct<T: Ord + Copy>(items: impl Iterator<Item = T>) -> (Vec<usize>, Vec<T>) {
    let (mut known, mut distinct) = (BTreeMap::new(), Vec::new());
    let indexes = items.map(|item| {
        *known.entry(item).or_insert_with(|| {
            distinct.push(item);
            distinct.len() - 1
        })
    });
    (indexes.collect(), distinct)
}

#[derive(Default)]
struct Member {
    pool: usize,
    /// The number of its partitions.
    load: usize,
    /// By class; no list is empty. It gives away the last one first, which is a new one if it has any.
    partitions: BTreeMap<usize, Vec<TopicIdPartition>>,
}

struct Assignment<'a> {
    members: Vec<Member>,
    /// The load and the index of each member. No pool is empty.
    pools: Vec<BTreeSet<(usize, usize)>>,
    /// The subscribed pools in ascending order.
    classes: Vec<&'a [usize]>,
}

impl Assignment<'_> {
    /// Gives the members what is valid of their last targets. Returns the other partitions by class.
    fn keep_targets(&mut self, group: &GroupSpec<'_>, class_of: &[usize]) -> Vec<Vec<TopicIdPartition>> {
        let topics = group.topics.iter().zip(class_of);
        let mut topics: BTreeMap<_, _> =
            topics.map(|(&(id, count), class)| (id, (*class, vec![true; count as usize]))).collect();
        for (index, (member, spec)) in self.members.iter_mut().zip(&group.members).enumerate() {
            for partition in spec.target.iter() {
                if let Some((class, is_free)) = topics.get_mut(&partition.topic)
                    && self.classes[*class].binary_search(&member.pool).is_ok()
                    && is_free.get_mut(partition.partition as usize).is_some_and(std::mem::take)
                {
                    member.partitions.entry(*class).or_default().push(partition);
                    member.load += 1;
                }
            }
            // Topics differ in their traffic, so a member gives away a part of each instead of whole topics.
            member.partitions.values_mut().for_each(|kept| kept.sort_by_key(|one| one.partition));
            self.pools[member.pool].insert((member.load, index));
        }
        let mut free = vec![Vec::new(); self.classes.len()];
        for (topic, (class, is_free)) in topics {
            let indexes = (0..).zip(is_free).filter(|(_, is_free)| *is_free);
            free[class].extend(indexes.map(|(partition, _)| TopicIdPartition { topic, partition }));
        }
        free
    }

    /// Begins with the classes that have the fewest subscribers, since the others can make up for them.
    fn distribute(&mut self, free: Vec<Vec<TopicIdPartition>>) {
        let mut free: Vec<_> = free.into_iter().enumerate().filter(|(_, partitions)| !partitions.is_empty()).collect();
        free.sort_by_cached_key(|(class, _)| {
            self.classes[*class].iter().map(|pool| self.pools[*pool].len()).sum::<usize>()
        });
        for (class, partitions) in free {
            let mut lowest: BinaryHeap<_> =
                self.classes[class].iter().map(|pool| Reverse(self.least_loaded(*pool))).collect();
            for partition in partitions {
                let Some(Reverse((load, member))) = lowest.pop() else { break };
                self.members[member].partitions.entry(class).or_default().push(partition);
                self.set_load(member, load + 1);
                lowest.push(Reverse(self.least_loaded(self.members[member].pool)));
            }
        }
    }

    fn balance(&mut self) {
        let mut search = Search::new(self);
        let mut sources: BTreeSet<_> = self.pools.iter().flatten().copied().collect();
        while search.work < MAX_WORK
            && let Some((load, source)) = sources.pop_last()
        {
            let Some((low, sink)) = search.find_sink(self, source) else { continue };
            let mut receiver = sink;
            while receiver != source {
                let (giver, class) = search.reached_by[self.members[receiver].pool];
                self.move_partition(class, giver, receiver);
                search.work += WORK_PER_MOVE;
                receiver = giver;
            }
            sources.remove(&(low, sink));
            for (load, member) in [(load - 1, source), (low + 1, sink)] {
                self.set_load(member, load);
                sources.insert((load, member));
            }
        }
    }

    fn move_partition(&mut self, class: usize, giver: usize, receiver: usize) {
        let partitions = &mut self.members[giver].partitions;
        let partition = partitions.get_mut(&class).and_then(Vec::pop).expect("a path has each class once");
        if partitions[&class].is_empty() {
            partitions.remove(&class);
        }
        self.members[receiver].partitions.entry(class).or_default().push(partition);
    }

    fn set_load(&mut self, index: usize, load: usize) {
        let member = &mut self.members[index];
        self.pools[member.pool].remove(&(member.load, index));
        self.pools[member.pool].insert((load, index));
        member.load = load;
    }

    fn least_loaded(&self, pool: usize) -> (usize, usize) {
        *self.pools[pool].first().expect("a pool has members")
    }
}

/// Breadth-first searches from members in descending order of their loads.
///
/// What a failed search has visited stays marked: no path leaves it, and its loads are too high for all later sources.
struct Search {
    is_pool_visited: Vec<bool>,
    is_class_visited: Vec<bool>,
    /// For each visited pool, the member that can give it a partition, and the class of that.
    reached_by: Vec<(usize, usize)>,
    work: usize,
}

impl Search {
    fn new(assignment: &Assignment<'_>) -> Self {
        let (pools, classes) = (assignment.pools.len(), assignment.classes.len());
        Self {
            is_pool_visited: vec![false; pools],
            is_class_visited: vec![false; classes],
            reached_by: vec![(0, 0); pools],
            work: 0,
        }
    }

    /// The load and the index of a nearest member that has at least two partitions less than the source.
    fn find_sink(&mut self, assignment: &Assignment<'_>, source: usize) -> Option<(usize, usize)> {
        let (mut pools, mut classes) = (Vec::new(), Vec::new());
        let (mut giver, mut givers, mut next_pool) = (source, std::collections::btree_set::Iter::default(), 0);
        let sink = 'search: loop {
            for &class in assignment.members[giver].partitions.keys() {
                self.work += WORK_PER_ENTRY;
                if std::mem::replace(&mut self.is_class_visited[class], true) {
                    continue;
                }
                classes.push(class);
                self.work += assignment.classes[class].len();
                let known = pools.len();
                for &pool in assignment.classes[class] {
                    if !std::mem::replace(&mut self.is_pool_visited[pool], true) {
                        self.reached_by[pool] = (giver, class);
                        pools.push(pool);
                    }
                }
                let lowest = pools[known..].iter().map(|pool| assignment.least_loaded(*pool)).min();
                if let Some(sink) = lowest.filter(|(load, _)| load + 2 <= assignment.members[source].load) {
                    break 'search sink;
                }
            }
            if givers.len() == 0 {
                givers = assignment.pools[*pools.get(next_pool)?].iter();
                next_pool += 1;
            }
            giver = givers.next_back()?.1;
            self.work += WORK_PER_ENTRY;
        };
        for pool in pools {
            self.is_pool_visited[pool] = false;
        }
        for class in classes {
            self.is_class_visited[class] = false;
        }
        Some(sink)
    }
}
