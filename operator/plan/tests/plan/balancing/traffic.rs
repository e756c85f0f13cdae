// SPDX-License-Identifier: Apache-2.0
//! Random clusters and their traffic. The n-th busiest partition gets 1/n of the writes of the busiest one.

use std::f64::consts::TAU;

use odradek_harness::Random;

use super::cluster::{Cluster, DAY, HOUR, MEGABYTE};

pub(super) const RACKS: usize = 3;
/// Bytes a second that are written to the busiest partition.
const HIGHEST_RATE: f64 = 2.0 * MEGABYTE;

pub(super) fn below(random: &mut Random, end: usize) -> usize {
    random.between(0, end as u64) as usize
}

/// A number between 0 and 1.
pub(super) fn fraction(random: &mut Random) -> f64 {
    f64::from((random.next_u64() >> 32) as u32) / 2_f64.powi(32)
}

pub(super) fn shuffle<T>(random: &mut Random, items: &mut [T]) {
    for last in 1..items.len() {
        items.swap(last, below(random, last + 1));
    }
}

/// One of the first `brokers` from each rack, in random order.
pub(super) fn random_replicas(random: &mut Random, brokers: usize) -> [usize; RACKS] {
    let mut replicas = std::array::from_fn(|rack| rack + RACKS * below(random, (brokers - rack).div_ceil(RACKS)));
    shuffle(random, &mut replicas);
    replicas
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Pattern {
    /// No rate ever changes.
    Constant,
    /// Each minute varies by up to 50 %, on top of a slow drift of 10 %. The following patterns add to this one.
    Steady,
    /// Each hour, the reads of one partition double the load of an average broker for two minutes.
    Bursts,
    /// One partition gets half of all writes.
    OneHasHalf,
    /// Daily waves with an amplitude of 80 %, in three phases.
    Waves,
    /// The partitions exchange their rates every six hours.
    Reshuffled,
}

/// Varies the traffic of the partitions with which it has created a cluster. It does not touch partitions that are added later.
pub(super) struct Traffic {
    pattern: Pattern,
    random: Random,
    rates: Vec<f64>,
    readers: Vec<f64>,
    /// The sine and cosine of each phase.
    drift_phases: Vec<(f64, f64)>,
}

impl Traffic {
    /// A cluster with three replicas of each partition in three racks, placed at random.
    pub(super) fn create(
        pattern: Pattern,
        brokers: usize,
        topics: usize,
        partitions: usize,
        seed: u64,
    ) -> (Cluster, Self) {
        let (mut cluster, mut random) = (Cluster::new(brokers, RACKS), Random::new(seed));
        let mut rates: Vec<f64> = (1..=partitions).map(|rank| HIGHEST_RATE / rank as f64).collect();
        if pattern == Pattern::OneHasHalf {
            rates[0] = rates[1..].iter().sum();
        }
        shuffle(&mut random, &mut rates);
        let readers: Vec<f64> = (0..partitions).map(|_| [1.0, 1.0, 2.0, 5.0][below(&mut random, 4)]).collect();
        let drift_phases = (0..partitions).map(|_| (TAU * fraction(&mut random)).sin_cos()).collect();
        for (at, rate) in rates.iter().enumerate() {
            let topic = format!("topic{}", at * topics / partitions);
            let partition = cluster.add(&topic, &random_replicas(&mut random, brokers));
            let retention_days = [1.0, 3.0, 7.0][below(&mut random, 3)];
            partition.bytes = rate * retention_days * 86_400.0;
            (partition.written, partition.read) = (*rate, rate * readers[at]);
        }
        (cluster, Self { pattern, random, rates, readers, drift_phases })
    }

    /// Sets the traffic of the next minute.
    pub(super) fn update(&mut self, cluster: &mut Cluster) {
        if self.pattern == Pattern::Constant {
            return;
        }
        if self.pattern == Pattern::Reshuffled && cluster.now > 0 && cluster.now.is_multiple_of(6 * HOUR) {
            shuffle(&mut self.random, &mut self.rates);
        }
        let days = f64::from(cluster.now) / f64::from(DAY);
        let amplitude = if self.pattern == Pattern::Waves { 0.8 } else { 0.0 };
        let waves = [0.0, 1.0, 2.0].map(|phase: f64| 1.0 + amplitude * (TAU * (days + phase / 3.0)).sin());
        let (sine, cosine) = (TAU * days / 2.0).sin_cos();
        for (at, (partition, rate)) in cluster.partitions.iter_mut().zip(&self.rates).enumerate() {
            (partition.noise, partition.has_varied) = (fraction(&mut self.random) - 0.5, true);
            if cluster.now.is_multiple_of(5) {
                let drift = 1.0 + 0.1 * (sine * self.drift_phases[at].1 + cosine * self.drift_phases[at].0);
                partition.written = rate * drift * waves[at % 3];
                partition.read = partition.written * self.readers[at];
            }
        }
        // The burst lasts until the rates are set again. A round runs just before that, when the burst weighs most.
        if self.pattern == Pattern::Bursts && cluster.now % HOUR == HOUR - 2 {
            let mean = cluster.loads().iter().sum::<f64>() / cluster.brokers.len() as f64;
            cluster.partitions[below(&mut self.random, self.rates.len())].read += mean;
        }
    }
}
