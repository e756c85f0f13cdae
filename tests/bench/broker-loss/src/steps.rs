// SPDX-License-Identifier: Apache-2.0
//! The steps from the death of a broker until all its partitions have new leaders, each with its duration. A step
//! that several machines perform at the same time counts once.

use crate::Options;
use crate::brokers::Brokers;
use crate::replicas::Replicas;
use crate::routine::{self, RoutineCosts};
use anyhow::{Context, Result, ensure};
use odradek_metadata::{ControllerEffect, ControllerEvent, Image};
use odradek_model::{BrokerId, ProbeOutcome, TopicIdPartition};
use serde::Serialize;
use std::time::Instant;

#[derive(Debug, Serialize)]
pub(crate) struct FailoverStep {
    what: &'static str,
    seconds: f64,
    /// Whether the duration follows from the options instead of a measurement.
    modelled: bool,
}

/// The failover after one broker was killed.
#[derive(Debug, Serialize)]
pub(crate) struct BrokerLoss {
    /// The sum of all steps.
    seconds: f64,
    steps: Vec<FailoverStep>,
    /// Metadata records of the controller's decision.
    records: usize,
    bytes: usize,
    leaderships_moved: usize,
    /// Replicas that changed on the most affected broker.
    replicas_told: usize,
    /// Partitions of which the most affected broker became the leader.
    leaderships_taken: usize,
    /// Before the failure.
    routine: RoutineCosts,
}

#[derive(Default)]
struct Steps(Vec<FailoverStep>);

impl Steps {
    fn measured<T>(&mut self, what: &'static str, work: impl FnOnce() -> Result<T>) -> Result<T> {
        let begun = Instant::now();
        let result = work()?;
        self.0.push(FailoverStep { what, seconds: begun.elapsed().as_secs_f64(), modelled: false });
        Ok(result)
    }

    fn modelled(&mut self, what: &'static str, seconds: f64) {
        self.0.push(FailoverStep { what, seconds, modelled: true });
    }
}

pub(crate) fn kill_one(options: &Options, number: u32) -> Result<BrokerLoss> {
    let folder = tempfile::Builder::new().prefix("odradek-broker-loss-").tempdir()?;
    let mut brokers = Brokers::new(folder.path(), options.brokers, options.partitions, options.replicas)?;
    let routine = routine::measure(&mut brokers, options.brokers)?;
    // Broker 0 is the controller.
    let lost = BrokerId(1 + number as i32 % (options.brokers - 1));
    let before = brokers.other.image().clone();
    let led = before.leadership_count(lost);
    ensure!(led > 0, "broker {lost} leads no partition");
    let (most_affected, changing) = most_affected_broker(options, &before, lost)?;
    let mut replicas = Replicas::open(&folder.path().join("logs"), most_affected, &changing, &before)?;

    let round_trip = options.round_trip_milliseconds / 1e3;
    let mut steps = Steps::default();
    steps.modelled("connections are reset, the controller's probe is refused", 2.0 * round_trip);
    let probe = brokers.lose_connection(lost)?;
    let effects = steps.measured("controller elects leaders and updates its image", || {
        Ok(brokers.handle(ControllerEvent::ProbeFinished { probe, outcome: ProbeOutcome::Unreachable }))
    })?;
    let mut records = 0;
    steps.measured("controller appends the records (fsync)", || {
        for effect in &effects {
            if let ControllerEffect::Append(appended) = effect {
                brokers.own.append(appended)?;
                records += appended.len();
            }
        }
        Ok(())
    })?;
    let batches =
        steps.measured("controller reads the records for a fetch", || brokers.own.batches_from(brokers.other.end()))?;
    let bytes: usize = batches.iter().map(|batch| batch.bytes.len()).sum();
    let receivers = f64::from(options.brokers - 2);
    let sending = bytes as f64 * receivers / (options.network_megabytes_per_second * 1e6);
    steps.modelled("records are sent to all brokers, to voters last", round_trip + sending);
    steps.measured("voter checks and appends the records (fsync)", || brokers.other.append_fetched(&batches))?;
    steps.modelled("voter acknowledges, brokers learn the commit point", 1.5 * round_trip);
    steps.measured("broker updates its image", || brokers.other.apply())?;
    steps.measured("broker writes a metadata snapshot if one is due", || brokers.other.snapshot())?;
    let after = brokers.other.image().clone();
    let elected = steps.measured("replicas become leaders or followers", || replicas.update(&after, 1))?;

    let moved = check(&before, &after, lost)?;
    ensure!(moved == led, "{moved} of {led} leaderships moved");
    Ok(BrokerLoss {
        seconds: steps.0.iter().map(|step| step.seconds).sum(),
        steps: steps.0,
        records,
        bytes,
        leaderships_moved: moved,
        replicas_told: replicas.count(),
        leaderships_taken: elected,
        routine,
    })
}

/// The surviving broker that will lead most partitions of the lost one, and the partitions with replicas on both.
/// The next replica in the order of assignment becomes leader.
fn most_affected_broker(options: &Options, image: &Image, lost: BrokerId) -> Result<(BrokerId, Vec<TopicIdPartition>)> {
    let survivors = (0..options.brokers).map(BrokerId).filter(|broker| *broker != lost);
    let new_leaderships = |broker: BrokerId| {
        let led = image.partitions_on(lost).filter(|(_, _, partition)| partition.leader == Some(lost));
        let next = led.filter_map(|(_, _, partition)| partition.replicas.iter().find(|replica| **replica != lost));
        next.filter(|next| **next == broker).count()
    };
    let most_affected = survivors.max_by_key(|broker| new_leaderships(*broker)).context("there are other brokers")?;
    let changing = image.partitions_on(lost).filter(|(_, _, partition)| partition.replicas.contains(&most_affected));
    Ok((most_affected, changing.map(|(key, _, _)| key).collect()))
}

/// Checks all partitions of the lost broker, and returns how many have a new leader.
fn check(before: &Image, after: &Image, lost: BrokerId) -> Result<usize> {
    let mut moved = 0;
    for (key, _, partition) in before.partitions_on(lost) {
        let now = after.partition(key).context("the partition exists")?;
        ensure!(!now.isr.contains(&lost), "{key:?} has the lost broker in its ISR");
        ensure!(now.leader.is_some_and(|leader| leader != lost), "{key:?} is led by {:?}", now.leader);
        moved += usize::from(partition.leader == Some(lost));
    }
    Ok(moved)
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[test]
    fn all_partitions_get_new_leaders_and_each_step_has_a_duration() {
        let line = ["odradek-broker-loss", "--partitions", "60", "--brokers", "4", "--runs", "1"];
        let options = Options::try_parse_from(line).unwrap();
        let run = kill_one(&options, 0).unwrap();
        assert!(run.leaderships_moved > 0 && run.leaderships_taken > 0, "{run:?}");
        assert!(run.records > run.leaderships_moved, "{run:?}");
        assert_eq!(run.routine.followed_leaders, 3);
        let sum: f64 = run.steps.iter().map(|step| step.seconds).sum();
        assert!((run.seconds - sum).abs() < 1e-9);
        assert!(run.steps.iter().any(|step| step.modelled) && run.steps.iter().any(|step| !step.modelled));
    }
}
