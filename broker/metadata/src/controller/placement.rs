// SPDX-License-Identifier: Apache-2.0
//! Places the replicas of new partitions on brokers. It pursues the same goals as Kafka's `StripedReplicaPlacer`, but
//! reaches them by counting what it has placed so far.
//!
//! The replicas of a partition must be on different brokers, and its leader must be on an unfenced broker. Within these
//! constraints, the goals are, in order of priority:
//! 1. The replicas of each partition are spread evenly over the racks.
//! 2. Brokers with free capacity are preferred to full ones, and then unfenced brokers to fenced ones.
//! 3. The leader is in the topic's preferred rack, and then full volumes are avoided.
//! 4. The leaders, then the replicas, of one request are spread evenly over the brokers.
//! 5. The followers of one leader are spread evenly over the other brokers, so that its load spreads when it fails.
//!
//! The lowest load breaks ties, and then the seed. The cost is proportional to partitions × replicas × brokers. The number
//! of a broker's existing replicas matters only for deciding whether a broker has free capacity.

use std::collections::BTreeMap;

use odradek_model::BrokerId;

use super::broker_loads::PlacementLoads;
use crate::Image;

/// A broker that can get new replicas.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct PlaceableBroker<'a> {
    pub(super) id: BrokerId,
    pub(super) rack: Option<&'a str>,
    pub(super) fenced: bool,
}

/// Why replicas cannot be placed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum PlacementError {
    /// Only this many brokers can get replicas.
    TooFewBrokers(usize),
    /// No broker could become leader.
    AllFenced,
}

/// Registered brokers that are neither cordoned nor shutting down.
pub(super) fn placeable(image: &Image) -> Vec<PlaceableBroker<'_>> {
    let usable = image.brokers().filter(|broker| !broker.cordoned && broker.shutting_down_at.is_none());
    usable
        .map(|broker| PlaceableBroker { id: broker.id, rack: broker.rack.as_deref(), fenced: broker.fenced })
        .collect()
}

/// What speaks against a broker for the partitions of one topic.
struct Drawbacks {
    is_outside_leader_rack: bool,
    is_volume_full: bool,
    load: u64,
}

/// Places partitions one after another and counts the replicas on each broker.
pub(super) struct Placer<'a> {
    /// Rotated by the seed. The first broker wins a tie.
    brokers: Vec<PlaceableBroker<'a>>,
    racks: Vec<usize>,
    rack_count: usize,
    leaders: Vec<usize>,
    replicas: Vec<usize>,
    /// Number of replicas after which a broker is full.
    free: Vec<usize>,
    /// Number of partitions by (leader, follower).
    pairs: BTreeMap<(usize, usize), usize>,
}

impl<'a> Placer<'a> {
    pub(super) fn new(mut brokers: Vec<PlaceableBroker<'a>>, seed: u64) -> Self {
        let turn = (seed % brokers.len().max(1) as u64) as usize;
        brokers.rotate_left(turn);
        // Brokers without a rack are in one rack together, as in Kafka.
        let mut names: Vec<Option<&str>> = brokers.iter().map(|broker| broker.rack).collect();
        names.sort_unstable();
        names.dedup();
        let racks = brokers.iter().map(|broker| names.partition_point(|name| *name < broker.rack)).collect();
        let count = brokers.len();
        Self {
            brokers,
            racks,
            rack_count: names.len(),
            leaders: vec![0; count],
            replicas: vec![0; count],
            free: vec![usize::MAX; count],
            pairs: BTreeMap::new(),
        }
    }

    /// Avoids a broker once it has got its number of `free` replicas.
    pub(super) fn with_capacity(self, free: impl Fn(BrokerId) -> usize) -> Self {
        Self { free: self.brokers.iter().map(|broker| free(broker.id)).collect(), ..self }
    }

    fn is_full(&self, at: usize) -> bool {
        self.replicas[at] >= self.free[at]
    }

    /// Returns the replicas of each new partition, the leader first.
    pub(super) fn place(&mut self, partitions: usize, replicas: usize) -> Result<Vec<Vec<BrokerId>>, PlacementError> {
        self.place_by_load(partitions, replicas, &PlacementLoads::default(), None)
    }

    /// Like [`Self::place`], but also considers the brokers' loads and volumes, and the topic's preferred rack.
    pub(super) fn place_by_load(
        &mut self,
        partitions: usize,
        replicas: usize,
        loads: &PlacementLoads,
        leader_rack: Option<&str>,
    ) -> Result<Vec<Vec<BrokerId>>, PlacementError> {
        if replicas > self.brokers.len() {
            return Err(PlacementError::TooFewBrokers(self.brokers.len()));
        }
        if self.brokers.iter().all(|broker| broker.fenced) {
            return Err(PlacementError::AllFenced);
        }
        // If every broker gets a replica, avoiding a full volume would only make the leaders uneven.
        let has_choice = replicas < self.brokers.len();
        let drawbacks = self.brokers.iter().map(|broker| Drawbacks {
            is_outside_leader_rack: leader_rack.is_some() && broker.rack != leader_rack,
            is_volume_full: has_choice && loads.full_volumes.contains(&broker.id),
            load: loads.by_broker.get(&broker.id).copied().unwrap_or(0),
        });
        let drawbacks: Vec<Drawbacks> = drawbacks.collect();
        Ok((0..partitions).map(|_| self.place_one(replicas, &drawbacks)).collect())
    }

    fn place_one(&mut self, count: usize, drawbacks: &[Drawbacks]) -> Vec<BrokerId> {
        let leader = (0..self.brokers.len())
            .filter(|at| !self.brokers[*at].fenced)
            .min_by_key(|at| {
                let Drawbacks { is_outside_leader_rack, is_volume_full, load } = drawbacks[*at];
                (self.is_full(*at), is_outside_leader_rack, is_volume_full, self.leaders[*at], self.replicas[*at], load)
            })
            .expect("a broker is unfenced");
        let mut chosen = vec![leader];
        let mut in_rack = vec![0; self.rack_count];
        in_rack[self.racks[leader]] += 1;
        while chosen.len() < count {
            let follower = (0..self.brokers.len())
                .filter(|at| !chosen.contains(at))
                .min_by_key(|at| {
                    let pairs = self.pairs.get(&(leader, *at)).copied().unwrap_or(0);
                    let Drawbacks { is_volume_full, load, .. } = drawbacks[*at];
                    let (is_full, fenced) = (self.is_full(*at), self.brokers[*at].fenced);
                    (in_rack[self.racks[*at]], is_full, fenced, is_volume_full, self.replicas[*at], pairs, load)
                })
                .expect("there are as many brokers as replicas");
            in_rack[self.racks[follower]] += 1;
            *self.pairs.entry((leader, follower)).or_default() += 1;
            chosen.push(follower);
        }
        self.leaders[leader] += 1;
        for at in &chosen {
            self.replicas[*at] += 1;
        }
        chosen.into_iter().map(|at| self.brokers[at].id).collect()
    }
}

#[cfg(test)]
mod tests;
