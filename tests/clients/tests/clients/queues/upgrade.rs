// SPDX-License-Identifier: Apache-2.0
//! Workers accept and reject the jobs of a queue while a cluster of an earlier version is upgraded.

use super::jobs::Outcome;
use super::queue::{BROKER_SETTINGS, Queue};
use super::workers::Client;
use crate::exactly_once::upgrade::{start_earlier_version, upgrade};
use anyhow::{Result, anyhow};
use odradek_harness::ClusterOptions;
use std::time::Duration;

/// Shares no factor with 10, so each partition has jobs that are rejected.
const PARTITIONS: usize = 3;
/// The two workers need 25 ms for each job, so they keep up.
const JOB_INTERVAL: Duration = Duration::from_millis(25);

#[test]
#[ignore = "needs an earlier version: make check-upgrade"]
fn each_job_is_accepted_or_dead_after_an_upgrade_under_load() -> Result<()> {
    let mut brokers =
        start_earlier_version(ClusterOptions { settings: &BROKER_SETTINGS, ..ClusterOptions::default() })?;
    let mut queue = Queue::start(&brokers.bootstrap(), "jobs", PARTITIONS, &[], Client::Java { threads: 2 })?;
    std::thread::scope(|scope| -> Result<()> {
        let upgrading = scope.spawn(|| upgrade(&mut brokers));
        while !upgrading.is_finished() {
            let outcome = if queue.jobs.len().is_multiple_of(10) { Outcome::Reject } else { Outcome::Accept };
            queue.write(outcome, 0)?;
            std::thread::sleep(JOB_INTERVAL);
        }
        upgrading.join().map_err(|_| anyhow!("the thread of the upgrade panicked"))?
    })?;
    queue.check(0)?;
    brokers.check_running()
}
