// SPDX-License-Identifier: Apache-2.0
//! Measures what thousands of replicas cost three brokers: the time to create them, and processor time while they are idle.

use super::partitions::create_and_write;
use super::{REPLICAS, results_of_kafka, start};
use crate::figures::{Goal, Measure};
use crate::warm_up::{self, WarmUp};
use crate::{floor, removal, say};
use anyhow::Result;
use odradek_harness::{Flavor, TestFolder};
use std::time::{Duration, Instant};

/// Long enough to include the brokers' periodic tasks, except for retention.
const IDLE_WINDOW: Duration = Duration::from_secs(30);

fn partitions_per_topic(quick: bool) -> i32 {
    if quick { 20 } else { 1_000 }
}

/// The part `creation`. Returns the settings and the measures. Apache Kafka has one run, which takes minutes.
pub(crate) fn measure_creation(runs: u32, quick: bool, alone: bool) -> Result<(Vec<String>, Vec<Measure>)> {
    const TOPICS: u32 = 10;
    let partitions = TOPICS as i32 * partitions_per_topic(quick);
    let mut settings = vec![format!(
        "creation: librdkafka creates {TOPICS} topics with {REPLICAS} replicas, one after another, then writes a record to each \
         partition; new brokers for each run, without warm-up; the floor creates a folder and a file for each replica"
    )];
    // Removed after the last run: ext4 without a journal searches past recently deleted inodes for each new file.
    let (mut clusters, mut folders) = (Vec::new(), Vec::new());
    let mut run = |flavor| -> Result<f64> {
        let (mut brokers, begun) = (start(flavor)?, Instant::now());
        let _writer = create_and_write(&brokers, TOPICS, partitions_per_topic(quick))?;
        let seconds = begun.elapsed().as_secs_f64();
        removal::kill_all(&mut brokers)?;
        clusters.push(brokers);
        Ok(seconds)
    };
    let (mut odradek, mut floors) = (Vec::new(), Vec::new());
    for _ in 0..runs {
        odradek.push(run(Flavor::Odradek)?);
        let folder = TestFolder::create()?;
        floors.push(floor::creation_seconds(folder.path(), (partitions * REPLICAS) as usize)?);
        folders.push(folder);
    }
    let kafka = results_of_kafka((!alone).then(|| run(Flavor::ApacheKafka)).transpose(), &mut settings);
    clusters.into_iter().try_for_each(removal::remove_cluster)?;
    folders.iter().try_for_each(|folder| removal::remove_subfolders(folder.path()))?;
    let measure = Measure::new(format!("{partitions} partitions with {REPLICAS} replicas: created and written"), "s")
        .of(&odradek, kafka.as_slice(), |seconds| *seconds)
        .with_floor(&floors, |seconds| *seconds);
    Ok((settings, vec![measure.with_key("creation").with_goal(Goal::MedianAtMost(10.0))]))
}

/// The part `idle`. Returns the settings and the measures.
pub(crate) fn measure_idle(runs: u32, quick: bool, alone: bool) -> Result<(Vec<String>, Vec<Measure>)> {
    const TOPICS: u32 = 3;
    let window = if quick { IDLE_WINDOW / 10 } else { IDLE_WINDOW };
    let mut settings = vec![format!(
        "idle: each partition has {REPLICAS} replicas and one record; no client is connected; runs of {} s on the same brokers",
        window.as_secs()
    )];
    let runs_of = |flavor| -> Result<Vec<(f64, WarmUp)>> {
        let brokers = start(flavor)?;
        drop(create_and_write(&brokers, TOPICS, partitions_per_topic(quick))?);
        let warm_up = warm_up::until_stable(flavor, quick, |_| warm_up::background_round(|| brokers.cpu_seconds()))?;
        let run = |_| {
            let before = brokers.cpu_seconds()?;
            std::thread::sleep(window);
            let percent = (brokers.cpu_seconds()? - before) * 100.0 / window.as_secs_f64();
            say(&format!("{flavor:?}: {percent:.2} % of a core"));
            brokers.wait_until_in_sync(Duration::ZERO)?;
            Ok((percent, warm_up))
        };
        let results = (0..runs).map(run).collect::<Result<_>>()?;
        removal::remove_cluster(brokers)?;
        Ok(results)
    };
    let odradek = runs_of(Flavor::Odradek)?;
    let kafka = if alone { Vec::new() } else { results_of_kafka(runs_of(Flavor::ApacheKafka), &mut settings) };
    let replicas = TOPICS as i32 * partitions_per_topic(quick) * REPLICAS;
    let measure = Measure::new(format!("{replicas} idle replicas: CPU of all brokers"), "% of a core")
        .of(&odradek, &kafka, |(percent, _)| *percent)
        .warmed(&odradek, &kafka, |(_, warm_up)| *warm_up);
    Ok((settings, vec![measure.with_key("idle-replicas").with_goal(Goal::MedianAtMost(1.0))]))
}
