// SPDX-License-Identifier: Apache-2.0
//! Computes the moves that are still needed to reach the desired placement.
//!
//! Every plan obeys two constraints: the replicas of a partition are on different brokers, and no replica is put on a
//! broker that is leaving or on a volume that is nearly full.
//!
//! Within these constraints, the first goal is to keep the replicas of each partition in as many racks as before. The
//! second is to copy few bytes. The third is to load the brokers evenly, where bytes and the number of replicas each
//! make up half of the load.

mod balance;
mod leaders;

use std::collections::{BTreeMap, BTreeSet};

use super::{Layout, LayoutPartition, Move};

/// What the placement has to achieve.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Wish {
    /// Brokers that must not keep any replica.
    pub leaving: BTreeSet<i32>,
    /// Brokers that get no further replica and keep theirs.
    pub avoid: BTreeSet<i32>,
    /// Whether replicas and preferred leaders are spread evenly over the brokers. Otherwise only replicas of leaving
    /// brokers move.
    pub balance: bool,
    /// New replication factors by topic.
    pub replication: BTreeMap<String, usize>,
}

/// The moves that are left.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// At most one per partition.
    pub moves: Vec<Move>,
    /// Why some partitions cannot be placed as wished. They keep their replicas.
    pub obstacles: Vec<Obstacle>,
}

impl Plan {
    /// Number of bytes to copy.
    pub fn bytes(&self) -> u64 {
        self.moves.iter().map(Move::bytes).sum()
    }
}

/// Why a partition cannot be placed as wished.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// It has more replicas than brokers remain.
    TooFewBrokers {
        /// `topic-partition`.
        partition: String,
        /// Its number of replicas.
        replicas: usize,
        /// Number of brokers that remain.
        brokers: usize,
    },
    /// Its replicas would be in fewer racks than now.
    TooFewRacks {
        /// `topic-partition`.
        partition: String,
        /// Number of racks now.
        present: usize,
        /// Number of racks without the leaving brokers.
        left: usize,
    },
    /// No remaining broker has enough free space.
    TooLittleSpace {
        /// `topic-partition`.
        partition: String,
        /// Its size in bytes.
        bytes: u64,
    },
}

/// Computes the moves that are left. Reassignments in progress count as done.
pub fn plan(layout: &Layout, wish: &Wish) -> Plan {
    let mut planner = Planner::new(layout, wish);
    planner.change_replication(wish);
    planner.drain();
    if wish.balance {
        balance::balance(&mut planner);
    }
    leaders::balance(&mut planner, wish.balance);
    planner.finish()
}

/// Position of a broker in [`Planner::brokers`].
type Broker = usize;

/// A broker, as the planner sees it.
struct PlannedBroker {
    id: i32,
    /// Position of its rack. Brokers without a rack are in one rack together.
    rack: usize,
    /// Whether it keeps its replicas: it does not leave.
    is_staying: bool,
    /// Whether it gets no further replica.
    is_avoided: bool,
    /// Whether it is registered and not fenced.
    is_alive: bool,
    /// The sum of the weights of its replicas.
    load: u64,
    /// Bytes that reassignments may still add; `None` if unknown.
    room: Option<u64>,
}

/// The placement while it is planned.
struct Planner<'a> {
    layout: &'a Layout,
    brokers: Vec<PlannedBroker>,
    rack_count: usize,
    /// The replicas by partition.
    replicas: Vec<Vec<Broker>>,
    /// Added to the size of each partition, so that half of the load is the number of replicas.
    base_weight: u64,
    obstacles: Vec<Obstacle>,
}

impl<'a> Planner<'a> {
    fn new(layout: &'a Layout, wish: &Wish) -> Self {
        // Replicas may be on brokers that are no longer registered: those leave too.
        let registered: BTreeMap<i32, _> = layout.brokers.iter().map(|broker| (broker.id, broker)).collect();
        let assigned = layout.partitions.iter().flat_map(|partition| partition.replicas.iter().copied());
        let ids: Vec<i32> = registered.keys().copied().chain(assigned).collect::<BTreeSet<_>>().into_iter().collect();
        let rack_of = |id: &i32| registered.get(id).and_then(|broker| broker.rack.as_deref());
        let racks: Vec<Option<&str>> = ids.iter().map(rack_of).collect::<BTreeSet<_>>().into_iter().collect();
        let brokers = ids.iter().map(|id| PlannedBroker {
            id: *id,
            rack: racks.binary_search(&rack_of(id)).unwrap_or_default(),
            is_staying: registered.contains_key(id) && !wish.leaving.contains(id),
            is_avoided: wish.avoid.contains(id),
            is_alive: registered.get(id).is_some_and(|broker| broker.is_alive),
            load: 0,
            room: registered
                .get(id)
                .and_then(|broker| broker.space)
                .map(|space| space.free.saturating_sub(space.reserve())),
        });
        let position = |id: &i32| ids.binary_search(id).unwrap_or_default();
        let replicas = layout.partitions.iter().map(|partition| partition.replicas.iter().map(position).collect());
        let mut planner = Self {
            layout,
            brokers: brokers.collect(),
            rack_count: racks.len(),
            replicas: replicas.collect(),
            base_weight: 0,
            obstacles: Vec::new(),
        };
        let count: u64 = planner.replicas.iter().map(|replicas| replicas.len() as u64).sum();
        let bytes: u64 =
            layout.partitions.iter().map(|partition| partition.bytes * partition.replicas.len() as u64).sum();
        planner.base_weight = (bytes / count.max(1)).max(1);
        for (at, partition) in layout.partitions.iter().enumerate() {
            let weight = planner.weight(at);
            for broker in planner.replicas[at].clone() {
                planner.brokers[broker].load += weight;
            }
            // What is being copied takes space that the broker still reports as free.
            for id in &partition.adding {
                let room = &mut planner.brokers[position(id)].room;
                let growth = partition.bytes_to_copy / partition.adding.len() as u64 + partition.uploaded_bytes;
                *room = room.map(|room| room.saturating_sub(growth));
            }
        }
        planner
    }

    fn topic(&self, partition: usize) -> &'a str {
        &self.layout.partitions[partition].topic
    }

    /// The share of a replica of this partition in the load of its broker.
    fn weight(&self, partition: usize) -> u64 {
        self.layout.partitions[partition].bytes + self.base_weight
    }

    /// Number of replicas of the partition in a rack.
    fn count_in_rack(&self, partition: usize, rack: usize) -> usize {
        self.replicas[partition].iter().filter(|broker| self.brokers[**broker].rack == rack).count()
    }

    /// Number of racks with replicas, without those on leaving brokers that are down. Others that are down will return.
    fn racks_of(&self, replicas: &[Broker]) -> usize {
        let brokers = replicas.iter().map(|broker| &self.brokers[*broker]);
        let present = brokers.filter(|broker| broker.is_alive || broker.is_staying);
        present.map(|broker| broker.rack).collect::<BTreeSet<_>>().len()
    }

    /// Whether the broker had the replica before planning, so that its bytes already take space there.
    fn has_bytes(&self, partition: usize, broker: Broker) -> bool {
        self.layout.partitions[partition].replicas.contains(&self.brokers[broker].id)
    }

    /// Whether the broker may get a replica of the partition.
    fn may_add(&self, partition: usize, broker: Broker) -> bool {
        let to = &self.brokers[broker];
        let has_room = || to.room.is_none_or(|room| room >= self.layout.partitions[partition].bytes);
        to.is_staying
            && !to.is_avoided
            && !self.replicas[partition].contains(&broker)
            && (self.has_bytes(partition, broker) || has_room())
    }

    /// Adds a replica at this position of the list.
    fn add(&mut self, partition: usize, at: usize, broker: Broker) {
        let weight = self.weight(partition);
        let new_bytes = if self.has_bytes(partition, broker) { 0 } else { self.layout.partitions[partition].bytes };
        let to = &mut self.brokers[broker];
        to.load += weight;
        to.room = to.room.map(|room| room.saturating_sub(new_bytes));
        self.replicas[partition].insert(at, broker);
    }

    /// Removes the replica at this position of the list.
    fn remove(&mut self, partition: usize, at: usize) {
        let weight = self.weight(partition);
        let broker = self.replicas[partition].remove(at);
        let planned = if self.has_bytes(partition, broker) { 0 } else { self.layout.partitions[partition].bytes };
        let from = &mut self.brokers[broker];
        from.load -= weight;
        from.room = from.room.map(|room| room + planned);
    }

    /// Moves a replica to another broker. It keeps its position in the list.
    fn relocate(&mut self, partition: usize, from: Broker, to: Broker) {
        if let Some(at) = self.replicas[partition].iter().position(|broker| *broker == from) {
            self.remove(partition, at);
            self.add(partition, at, to);
        }
    }

    /// The best broker for a further replica: in the rack with the fewest replicas of the partition, then alive, then
    /// with the lowest load.
    fn best_broker(&self, partition: usize) -> Option<Broker> {
        let possible = (0..self.brokers.len()).filter(|broker| self.may_add(partition, *broker));
        possible.min_by_key(|broker| {
            let to = &self.brokers[*broker];
            (self.count_in_rack(partition, to.rack), !to.is_alive, to.load)
        })
    }

    fn change_replication(&mut self, wish: &Wish) {
        if wish.replication.is_empty() {
            return;
        }
        for (at, partition) in self.layout.partitions.iter().enumerate() {
            let Some(wanted) = wish.replication.get(&*partition.topic) else { continue };
            while self.replicas[at].len() > (*wanted).max(1) {
                let surplus = self.surplus_replica(at);
                self.remove(at, surplus);
            }
            while self.replicas[at].len() < *wanted {
                let Some(broker) = self.best_broker(at) else {
                    self.report_obstacle(partition, *wanted);
                    break;
                };
                let end = self.replicas[at].len();
                self.add(at, end, broker);
            }
        }
    }

    /// The replica that is missed least: on a leaving broker, then one that is still being copied, then in the rack
    /// with most replicas of the partition, then on the broker with the highest load. The preferred leader stays if it
    /// can.
    fn surplus_replica(&self, partition: usize) -> usize {
        let adding = &self.layout.partitions[partition].adding;
        let replicas = self.replicas[partition].iter().enumerate();
        let order = |(at, broker): &(usize, &Broker)| {
            let on = &self.brokers[**broker];
            let is_copying = adding.contains(&on.id);
            (!on.is_staying, is_copying, self.count_in_rack(partition, on.rack), *at > 0, on.load)
        };
        replicas.max_by_key(order).map_or(0, |(at, _)| at)
    }

    /// Moves all replicas away from brokers that do not stay, the largest first.
    fn drain(&mut self) {
        let mut stranded: Vec<usize> = (0..self.replicas.len())
            .filter(|at| self.replicas[*at].iter().any(|broker| !self.brokers[*broker].is_staying))
            .collect();
        stranded.sort_by_key(|at| (std::cmp::Reverse(self.layout.partitions[*at].bytes), *at));
        let staying = self.brokers.iter().filter(|broker| broker.is_staying).count();
        for at in stranded {
            let partition = &self.layout.partitions[at];
            let before = self.replicas[at].clone();
            // The controller lowers the replication factor of internal topics itself.
            if partition.is_internal() && before.len() > staying {
                continue;
            }
            while let Some(slot) = self.replicas[at].iter().position(|broker| !self.brokers[*broker].is_staying) {
                self.remove(at, slot);
                let Some(to) = self.best_broker(at) else {
                    self.restore(at, &before);
                    self.report_obstacle(partition, before.len());
                    break;
                };
                self.add(at, slot, to);
            }
            let (present, left) = (self.racks_of(&before), self.racks_of(&self.replicas[at]));
            if left < present {
                self.restore(at, &before);
                self.obstacles.push(Obstacle::TooFewRacks { partition: partition.name(), present, left });
            }
        }
    }

    fn restore(&mut self, partition: usize, replicas: &[Broker]) {
        while !self.replicas[partition].is_empty() {
            self.remove(partition, 0);
        }
        for (at, broker) in replicas.iter().enumerate() {
            self.add(partition, at, *broker);
        }
    }

    fn report_obstacle(&mut self, partition: &LayoutPartition, replicas: usize) {
        let brokers = self.brokers.iter().filter(|broker| broker.is_staying && !broker.is_avoided).count();
        let name = partition.name();
        self.obstacles.push(if replicas > brokers {
            Obstacle::TooFewBrokers { partition: name, replicas, brokers }
        } else {
            Obstacle::TooLittleSpace { partition: name, bytes: partition.bytes }
        });
    }

    /// Whether the plan changes the partition.
    fn is_changed(&self, partition: usize) -> bool {
        let before = &self.layout.partitions[partition].replicas;
        !before.iter().eq(self.replicas[partition].iter().map(|broker| &self.brokers[*broker].id))
    }

    /// Whether a reassignment of the partition is in progress.
    fn is_moving(&self, partition: usize) -> bool {
        self.layout.partitions[partition].is_moving()
    }

    fn finish(self) -> Plan {
        let changed = (0..self.replicas.len()).filter(|at| self.is_changed(*at));
        let moves = changed.map(|at| {
            let partition = &self.layout.partitions[at];
            Move {
                topic: partition.topic.clone(),
                index: partition.index,
                from: partition.replicas.clone(),
                replicas: self.replicas[at].iter().map(|broker| self.brokers[*broker].id).collect(),
                partition_bytes: partition.bytes.saturating_sub(partition.uploaded_bytes),
            }
        });
        Plan { moves: moves.collect(), obstacles: self.obstacles }
    }
}
