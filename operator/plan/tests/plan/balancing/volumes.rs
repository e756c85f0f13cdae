// SPDX-License-Identifier: Apache-2.0
//! How full a volume gets before it is relieved, and how many bytes that takes.

use anyhow::{Result, ensure};
use odradek_harness::Random;

use super::cluster::{Cluster, DAY, HOUR, MEGABYTE};
use super::run::{ROUND, Run};
use super::seeds::{print_spread, run_seeds};
use super::traffic::{fraction, shuffle};

/// Six equal volumes, of which the first stores about twice as much as each other one, and is used to this share.
fn uneven_volumes(seed: u64, partitions: usize, used: f64) -> Run {
    let (mut cluster, mut random) = (Cluster::new(6, 1), Random::new(seed));
    for index in 0..partitions {
        let mut ids = [0, 1, 2, 3, 4, 5];
        shuffle(&mut random, &mut ids[usize::from(index.is_multiple_of(3))..]);
        cluster.add("orders", &ids[..2]).bytes = (1.0 + 99.0 * fraction(&mut random)) * 1000.0 * MEGABYTE;
    }
    let capacity = cluster.used()[0] / used;
    for broker in &mut cluster.brokers {
        broker.capacity = capacity;
    }
    let mut run = Run::new(cluster);
    (run.policy.moves_leaders, run.policy.moves_replicas) = (false, false);
    run
}

/// The first volume would be full after two days. Returns the highest use of any volume in percent.
fn relieve_growing_volume(seed: u64, partitions: usize) -> Result<f64> {
    let mut run = uneven_volumes(seed, partitions, 0.5);
    for partition in &mut run.cluster.partitions {
        partition.growth = partition.bytes / (2.0 * 86_400.0);
    }
    let mut highest = 0.0;
    while run.cluster.now < 2 * DAY {
        run.advance(ROUND)?;
        highest = run.cluster.used().into_iter().fold(highest, f64::max);
    }
    let percent = 100.0 * highest / run.cluster.brokers[0].capacity;
    ensure!(percent <= 80.0, "a volume was {percent:.1} % full");
    Ok(percent)
}

/// The first volume is 90 % full. Returns the copied bytes as a multiple of the bytes above 70 %.
fn relieve_full_volume(seed: u64, partitions: usize) -> Result<f64> {
    let mut run = uneven_volumes(seed, partitions, 0.9);
    run.advance(4 * HOUR)?;
    run.check_verdict("Complete")?;
    let capacity = run.cluster.brokers[0].capacity;
    ensure!(run.cluster.used()[0] <= 0.7 * capacity, "the relief has stopped early");
    let multiple = run.copied_bytes() / (0.2 * capacity);
    ensure!(multiple <= 1.2, "{multiple:.2} times the necessary bytes were copied");
    Ok(multiple)
}

#[test]
fn volumes_are_relieved_in_time_and_with_few_copies() {
    relieve_growing_volume(0, 60).unwrap();
    relieve_full_volume(0, 60).unwrap();
}

#[test]
#[ignore = "needs an optimised build; make check-balancing runs it"]
fn balancing_long_volumes_are_relieved() {
    print_spread("highest use in percent", &run_seeds(20, |seed| relieve_growing_volume(seed, 600)), |percent| {
        *percent
    });
    print_spread("copied / necessary bytes", &run_seeds(20, |seed| relieve_full_volume(seed, 600)), |multiple| {
        *multiple
    });
}
