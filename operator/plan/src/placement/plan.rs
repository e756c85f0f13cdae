// SPDX-License-Identifier: Apache-2.0
//! Computes the moves that are still needed to reach the desired placement.
//!
//! Every plan obeys two constraints: the replicas of a partition are on different brokers, and no replica is put on a
//! broker that is leaving or on a volume that is nearly full.
//!
//! Within these constraints, the first goal is to keep the replicas of each partition in as many racks as before. The
//! second is to copy few bytes. The third is to fill the brokers evenly, where bytes and the number of replicas each
//! make up half of a broker's stored weight. If the traffic is known, an even load goes before an even weight.

pub(super) mod automatic;
mod balance;
mod leaders;
mod search;
pub(super) mod step;
mod transfer;
mod volume;
mod zones;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use volume::Volume;

use super::load::{HOURLY, Load};
use super::{Layout, LayoutPartition, Move, MoveReason};
use crate::planted::{Planted, PlantedBug};

/// How often weights and loads are evened out in turns. Each turn only uses what the previous one has made possible,
/// and the next plan continues where this one ends.
const MAX_TURNS: usize = 8;
/// The partitions that all turns visit together, so that a large cluster is planned in time. One turn always runs.
const MAX_VISITED_PARTITIONS: usize = 80_000;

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
    /// If the plan evens out loads, the changes that lead to `moves`, in the order in which they were planned.
    stages: Vec<Stage>,
}

/// One change of a partition. It was judged by the placement that the earlier stages leave behind.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Stage {
    /// The move that makes this change and the partition's earlier ones.
    result: Move,
    /// The ids of the brokers that give something up.
    sources: Vec<i32>,
    /// The ids of the brokers that receive it.
    targets: Vec<i32>,
}

impl Plan {
    /// Number of bytes to copy.
    pub fn bytes(&self) -> u64 {
        self.moves.iter().map(Move::bytes).fold(0, u64::saturating_add)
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
    planner.update_band();
    planner.drain();
    if wish.balance {
        spread(&mut planner);
    } else {
        planner.update_band();
        leaders::balance(&mut planner, false);
    }
    planner.finish()
}

/// Evens out weights, leaders and loads. Moves for weights and leaders never make the load less even, so the turns end.
fn spread(planner: &mut Planner<'_>) {
    if planner.update_band() {
        planner.record_stages();
    }
    balance::spread_over_racks(planner);
    zones::move_leaders(planner);
    for _ in 0..(MAX_VISITED_PARTITIONS / planner.replicas.len().max(1)).clamp(1, MAX_TURNS) {
        let is_busy = planner.update_band();
        let mut has_moved = balance::even_out(planner);
        has_moved |= leaders::balance(planner, true);
        has_moved |= is_busy && search::spread_load(planner);
        // A copy may have brought the first replica into a zone.
        zones::move_leaders(planner);
        if !(is_busy && has_moved) {
            break;
        }
    }
}

/// Position of a broker in [`Planner::brokers`].
type Broker = usize;

/// The position of a broker among these ascending ids. It normally equals the id.
fn find_broker(ids: &[i32], id: i32) -> Option<Broker> {
    usize::try_from(id).ok().filter(|at| ids.get(*at) == Some(&id)).or_else(|| ids.binary_search(&id).ok())
}

/// A move between two brokers. If the target already holds a replica, it gets the leadership. Otherwise it gets the
/// source's replica, at the same position of the list.
#[derive(Clone, Copy)]
struct Transfer {
    partition: usize,
    from: Broker,
    to: Broker,
}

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
    stored: u128,
    /// The cost of the traffic of its planned replicas.
    load: Load,
    volume: Volume,
    /// The number of its replicas that reassignments in progress will remove.
    outgoing_copies: usize,
    /// The number of replicas that it is copying.
    incoming_copies: usize,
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
    /// Added to the size of each partition, so that half of the stored weight is the number of replicas.
    base_weight: u128,
    /// By partition, the position of the rack that is preferred for its leader.
    zones: Vec<Option<usize>>,
    /// By partition, the bytes by which a replica grows until the end of the forecast.
    growth: Vec<i128>,
    /// By partition, why it moves.
    reasons: Vec<MoveReason>,
    /// The load of all brokers, divided by the number of those that stay.
    mean: Load,
    /// The hourly loads that count as even.
    band: RangeInclusive<i128>,
    /// The changes so far, if they are recorded.
    stages: Option<Vec<Stage>>,
    planted: Planted,
    obstacles: Vec<Obstacle>,
}

impl<'a> Planner<'a> {
    fn new(layout: &'a Layout, wish: &Wish) -> Self {
        // Replicas may be on brokers that are no longer registered: those leave too.
        let registered: BTreeMap<i32, _> = layout.brokers.iter().map(|broker| (broker.id, broker)).collect();
        let assigned = layout.partitions.iter().flat_map(|partition| partition.replicas.iter().copied());
        let mut ids: Vec<i32> = registered.keys().copied().collect();
        let unregistered: BTreeSet<i32> = assigned.filter(|id| find_broker(&ids, *id).is_none()).collect();
        ids.extend(unregistered);
        ids.sort_unstable();
        let rack_of = |id: &i32| registered.get(id).and_then(|broker| broker.rack.as_deref());
        let racks: Vec<Option<&str>> = ids.iter().map(rack_of).collect::<BTreeSet<_>>().into_iter().collect();
        let brokers = ids.iter().map(|id| PlannedBroker {
            id: *id,
            rack: racks.binary_search(&rack_of(id)).unwrap_or_default(),
            is_staying: registered.contains_key(id) && !wish.leaving.contains(id),
            is_avoided: wish.avoid.contains(id),
            is_alive: registered.get(id).is_some_and(|broker| broker.is_alive),
            stored: 0,
            load: registered.get(id).map_or([0; 3], |broker| broker.rack_reads.as_load()),
            volume: Volume::default(),
            outgoing_copies: 0,
            incoming_copies: 0,
            room: registered
                .get(id)
                .and_then(|broker| broker.space)
                .map(|space| space.free.saturating_sub(space.reserve())),
        });
        let position = |id: &i32| find_broker(&ids, *id).unwrap_or_default();
        let replicas = layout.partitions.iter().map(|partition| partition.replicas.iter().map(position).collect());
        let zone = |partition: &LayoutPartition| racks.binary_search(&Some(partition.leader_rack.as_deref()?)).ok();
        let measurement = layout.measurement.unwrap_or_default();
        let growth = layout.partitions.iter().map(|partition| partition.load.forecast_growth(measurement));
        let mut planner = Self {
            layout,
            brokers: brokers.collect(),
            rack_count: racks.len(),
            replicas: replicas.collect(),
            base_weight: 0,
            zones: layout.partitions.iter().map(zone).collect(),
            growth: growth.collect(),
            reasons: vec![MoveReason::Spread; layout.partitions.len()],
            mean: [0; 3],
            band: 0..=i128::MAX,
            stages: None,
            planted: Planted::default(),
            obstacles: Vec::new(),
        };
        planner.read_volumes(&ids);
        planner.count_replicas();
        planner.update_band();
        planner
    }

    /// Enters the reported space and the reassignments in progress. `ids` are the ids of [`Planner::brokers`].
    fn read_volumes(&mut self, ids: &[i32]) {
        let mut held = vec![Vec::new(); ids.len()];
        for partition in &self.layout.partitions {
            for at in partition.replicas.iter().chain(&partition.removing).filter_map(|id| find_broker(ids, *id)) {
                held[at].push(partition);
                let broker = &mut self.brokers[at];
                broker.outgoing_copies += usize::from(partition.removing.contains(&broker.id));
                broker.incoming_copies += usize::from(partition.adding.contains(&broker.id));
                // What is being copied takes space that the broker still reports as free.
                broker.room = broker.room.map(|room| room.saturating_sub(partition.bytes_to_arrive(broker.id)));
            }
        }
        for broker in &self.layout.brokers {
            if let (Ok(at), Some(space)) = (ids.binary_search(&broker.id), broker.space) {
                self.brokers[at].volume = Volume::new(broker.id, space, &held[at]);
            }
        }
    }

    /// Enters the weight, the growth and the load of all replicas.
    fn count_replicas(&mut self) {
        let count: u128 = self.replicas.iter().map(|replicas| replicas.len() as u128).sum();
        let bytes = |partition: &LayoutPartition| u128::from(partition.bytes) * partition.replicas.len() as u128;
        self.base_weight = (self.layout.partitions.iter().map(bytes).sum::<u128>() / count.max(1)).max(1);
        for partition in 0..self.replicas.len() {
            let weight = self.weight(partition);
            for broker in &self.replicas[partition] {
                self.brokers[*broker].stored += weight;
                self.brokers[*broker].volume.growth += self.growth[partition];
            }
            self.count_load(partition, 1);
        }
        if self.planted.has(PlantedBug::GrowthStaysBehind) {
            self.growth.fill(0);
        }
    }

    /// Adds the load of a partition to its brokers, or subtracts it if `sign` is -1.
    fn count_load(&mut self, partition: usize, sign: i128) {
        if self.layout.measurement.is_none() {
            return;
        }
        let replicas = &self.replicas[partition];
        for (slot, broker) in replicas.iter().enumerate() {
            let costs = self.layout.partitions[partition].load.replica_cost(slot, replicas.len());
            for (load, cost) in self.brokers[*broker].load.iter_mut().zip(costs) {
                *load += sign * cost;
            }
        }
    }

    /// Changes the list of replicas, and keeps the brokers' loads up to date.
    fn change_replicas<T>(&mut self, partition: usize, change: impl FnOnce(&mut Vec<Broker>) -> T) -> T {
        self.count_load(partition, -1);
        let result = change(&mut self.replicas[partition]);
        self.count_load(partition, 1);
        result
    }

    /// The share of a replica of this partition in the stored weight of its broker.
    fn weight(&self, partition: usize) -> u128 {
        u128::from(self.layout.partitions[partition].bytes) + self.base_weight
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
        let new_bytes = self.new_bytes(partition, broker);
        let to = &mut self.brokers[broker];
        to.stored += weight;
        to.room = to.room.map(|room| room.saturating_sub(new_bytes));
        to.volume.used += i128::from(self.layout.partitions[partition].pending_bytes());
        to.volume.taken += i128::from(new_bytes);
        to.volume.growth += self.growth[partition];
        self.change_replicas(partition, |replicas| replicas.insert(at, broker));
    }

    /// Removes the replica at this position of the list.
    fn remove(&mut self, partition: usize, at: usize) {
        let weight = self.weight(partition);
        let broker = self.change_replicas(partition, |replicas| replicas.remove(at));
        let planned = self.new_bytes(partition, broker);
        let from = &mut self.brokers[broker];
        from.stored -= weight;
        from.room = from.room.map(|room| room.saturating_add(planned));
        from.volume.used -= i128::from(self.layout.partitions[partition].pending_bytes());
        from.volume.taken -= i128::from(planned);
        from.volume.growth -= self.growth[partition];
    }

    /// Moves a replica to another broker. It keeps its position in the list.
    fn relocate(&mut self, partition: usize, from: Broker, to: Broker) {
        if let Some(at) = self.slot(partition, from) {
            self.remove(partition, at);
            self.add(partition, at, to);
        }
    }

    /// The best broker for a further replica at this position of the list: in the rack with the fewest replicas of the
    /// partition, then alive, then in the zone if it is to lead, then not too busy, then with the lowest stored weight.
    fn best_broker(&self, partition: usize, slot: usize) -> Option<Broker> {
        let cost = self.layout.partitions[partition].load.replica_cost(slot, self.replicas[partition].len() + 1);
        let possible = (0..self.brokers.len()).filter(|broker| self.may_add(partition, *broker));
        possible.min_by_key(|broker| {
            let to = &self.brokers[*broker];
            let is_misplaced = slot == 0 && !self.is_in_zone(partition, *broker);
            let is_busy = to.load[HOURLY] + cost[HOURLY] > *self.band.end();
            (self.count_in_rack(partition, to.rack), !to.is_alive, is_misplaced, is_busy, to.stored)
        })
    }

    fn change_replication(&mut self, wish: &Wish) {
        if wish.replication.is_empty() {
            return;
        }
        for (at, partition) in self.layout.partitions.iter().enumerate() {
            let Some(wanted) = wish.replication.get(&*partition.topic) else { continue };
            self.reasons[at] = MoveReason::Replication;
            while self.replicas[at].len() > (*wanted).max(1) {
                let surplus = self.surplus_replica(at);
                self.remove(at, surplus);
            }
            while self.replicas[at].len() < *wanted {
                let end = self.replicas[at].len();
                let Some(broker) = self.best_broker(at, end) else {
                    self.report_obstacle(partition, *wanted);
                    break;
                };
                self.add(at, end, broker);
            }
        }
    }

    /// The replica that is missed least: on a leaving broker, then one that is still being copied, then in the rack
    /// with most replicas of the partition, then on the broker with the highest stored weight. The preferred leader
    /// stays if it can.
    fn surplus_replica(&self, partition: usize) -> usize {
        let adding = &self.layout.partitions[partition].adding;
        let replicas = self.replicas[partition].iter().enumerate();
        let order = |(at, broker): &(usize, &Broker)| {
            let on = &self.brokers[**broker];
            let is_copying = adding.contains(&on.id);
            (!on.is_staying, is_copying, self.count_in_rack(partition, on.rack), *at > 0, on.stored)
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
            self.reasons[at] = MoveReason::Drain;
            while let Some(slot) = self.replicas[at].iter().position(|broker| !self.brokers[*broker].is_staying) {
                self.remove(at, slot);
                let Some(to) = self.best_broker(at, slot) else {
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

    /// The move from the partition's present replicas to the planned ones.
    fn planned_move(&self, at: usize) -> Move {
        let partition = &self.layout.partitions[at];
        Move {
            topic: partition.topic.clone(),
            index: partition.index,
            from: partition.replicas.clone(),
            replicas: self.replicas[at].iter().map(|broker| self.brokers[*broker].id).collect(),
            partition_bytes: partition.pending_bytes(),
            reason: self.reasons[at].clone(),
        }
    }

    /// Starts to record the changes. The moves that are already planned become the first stages.
    fn record_stages(&mut self) {
        let stages = (0..self.replicas.len()).filter(|at| self.is_changed(*at)).map(|at| {
            let result = self.planned_move(at);
            let sources = result.from.iter().copied().filter(|id| !result.replicas.contains(id)).collect();
            let targets = result.added().collect();
            Stage { result, sources, targets }
        });
        self.stages = Some(stages.collect());
    }

    fn finish(self) -> Plan {
        let changed = (0..self.replicas.len()).filter(|at| self.is_changed(*at));
        Plan {
            moves: changed.map(|at| self.planned_move(at)).collect(),
            obstacles: self.obstacles,
            stages: self.stages.unwrap_or_default(),
        }
    }
}
