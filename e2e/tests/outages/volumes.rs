// SPDX-License-Identifier: Apache-2.0
//! Scenarios in which a broker starts with an empty or damaged volume, or a second process has its broker id.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use kube::api::DeleteParams;
use odradek_e2e::site::Site;
use odradek_e2e::wait::until;
use odradek_harness::{Election, elect_leaders};

use crate::api_server::{LEASE, leases};
use crate::run::{SERVE_TIMEOUT, ScenarioOutcome, ScenarioRun, TOPIC};

const SOME_LOAD: Duration = Duration::from_secs(3);
/// Longer than a session (6 s) and than the renewal interval of a broker Lease (10 s).
const BROKER_LEASE_RENEWED: Duration = Duration::from_secs(15);
/// High watermarks are checkpointed every 5 s. A start compares the log with the checkpoint.
const CHECKPOINTED: Duration = Duration::from_secs(7);
/// Timeout for a log line after a start.
const LOG_TIMEOUT: Duration = Duration::from_secs(30);
/// Offsets in a record batch: the last byte of the leader epoch, which no checksum covers, and the first byte of
/// the records.
const LEADER_EPOCH_BYTE: usize = 15;
const RECORDS_BYTE: usize = 61;
/// Timeout until a broker with a new data folder is a voter again. It has to register and to catch up first.
const VOTERS_TIMEOUT: Duration = Duration::from_secs(90);

/// With an empty volume a broker has new replicas and is a new voter. First a broker that is not the controller
/// loses its volume, then the controller.
pub(crate) async fn a_broker_restarts_with_an_empty_volume(site: &mut Site, name: &str) -> Result<ScenarioOutcome> {
    let mut run = ScenarioRun::start(site, name, 3).await?;
    for is_controller in [false, true] {
        let (controller, epoch) = run.controller().await?;
        let broker = if is_controller { controller } else { (controller + 1) % 3 };
        let old = voter(&run, broker)?;
        let fault = Instant::now();
        run.brokers.kill(broker)?;
        std::fs::remove_dir_all(run.brokers.data_dir(broker))?;
        if is_controller {
            run.wait_for_next_controller(epoch, fault).await?;
        }
        run.wait_until_recovered(&format!("served without broker {broker} after")).await?;
        let start = Instant::now();
        run.brokers.start(broker)?;
        run.wait_until_recovered("served with it after").await?;
        let new = until("the broker formats its volume", VOTERS_TIMEOUT, async || voter(&run, broker)).await?;
        ensure!(new != old, "the empty volume is still voter {old}");
        run.leases
            .wait_for("the new data folder has replaced the old one as a voter", VOTERS_TIMEOUT, |version| {
                version.voters.split(',').any(|voter| voter == new) && !version.voters.contains(&old)
            })
            .await?;
        run.measure("voter after", start.elapsed());
        run.wait_until_in_sync().await?;
    }
    run.finish().await
}

/// A bit of a record and a bit of a leader epoch have flipped in two logs, and a third log is missing. The broker
/// reports all three, must not lead these partitions, and catches up from the leaders.
pub(crate) async fn a_followers_log_is_damaged(site: &mut Site, name: &str) -> Result<ScenarioOutcome> {
    let mut run = ScenarioRun::start(site, name, 3).await?;
    let broker = (run.controller().await?.0 + 1) % 3;
    run.continue_for(CHECKPOINTED).await;
    run.brokers.kill(broker)?;
    let folder = run.brokers.data_dir(broker);
    let segments: Vec<PathBuf> = (0..3).map(|partition| segment(&folder, partition)).collect();
    let mut first_halves = Vec::new();
    for path in &segments {
        // All three replicas had the first half when the broker was killed.
        let mut bytes = std::fs::read(path).with_context(|| path.display().to_string())?;
        bytes.truncate(bytes.len() / 2);
        ensure!(bytes.len() > 10_000, "{} has only {} bytes", path.display(), 2 * bytes.len());
        first_halves.push(bytes);
    }
    for (partition, byte) in [(0, RECORDS_BYTE), (1, LEADER_EPOCH_BYTE)] {
        let mut damaged = std::fs::read(&segments[partition])?;
        let batch = first_batch_from(&damaged, first_halves[partition].len() / 2)?;
        damaged[batch + byte] ^= 1;
        std::fs::write(&segments[partition], damaged)?;
    }
    std::fs::remove_dir_all(segments[2].parent().context("a segment is in a folder")?)?;

    run.wait_until_recovered("served without it after").await?;
    run.brokers.start(broker)?;
    for partition in 0..3 {
        until(&format!("the broker reports the log of partition {partition}"), LOG_TIMEOUT, async || {
            let log = run.brokers.log(broker);
            let fields = format!("topic={TOPIC} partition={partition}");
            let is_reported =
                log.lines().any(|line| line.contains("the replica's log is damaged") && line.contains(&fields));
            ensure!(is_reported, "no such line has {fields}");
            Ok(())
        })
        .await?;
    }
    run.wait_until_recovered("served with it after").await?;
    run.wait_until_in_sync().await?;
    for (path, first_half) in segments.iter().zip(&first_halves) {
        let now = std::fs::read(path)?;
        ensure!(now.starts_with(first_half), "{} is in sync but differs from its earlier content", path.display());
    }
    run.finish().await
}

/// The volume of one voter is lost, and the Lease is deleted while no broker runs. The two other brokers wait for
/// the lost voter until it is excluded. Then every partition needs an unclean election. Both were in sync, so no
/// record is lost.
pub(crate) async fn a_voter_and_the_lease_are_lost(site: &mut Site, name: &str) -> Result<ScenarioOutcome> {
    let mut run = ScenarioRun::start(site, name, 3).await?;
    let (controller, epoch) = run.controller().await?;
    let lost = (controller + 1) % 3;
    let remaining = [controller, (controller + 2) % 3];
    let voter = voter(&run, lost)?;
    run.brokers.kill(lost)?;
    std::fs::remove_dir_all(run.brokers.data_dir(lost))?;
    run.wait_until_recovered("served without it after").await?;
    let fault = Instant::now();
    for broker in remaining {
        run.brokers.kill(broker)?;
    }
    let voters = run.leases.newest().context("the Lease exists")?.voters;
    ensure!(voters.contains(&voter), "the lost broker is no longer a voter, so no broker would wait for it: {voters}");
    leases(&run).delete(LEASE, &DeleteParams::default()).await?;

    for broker in remaining {
        run.brokers.start(broker)?;
    }
    for broker in remaining {
        until("the broker names the voter that it waits for", LOG_TIMEOUT, async || {
            let log = run.brokers.log(broker);
            let is_named = log.lines().any(|line| line.contains("until these voters respond") && line.contains(&voter));
            ensure!(is_named, "no such line has {voter}");
            Ok(())
        })
        .await?;
        let plan = run.brokers.recover(broker, &["--without", &voter, "--dry-run"])?;
        ensure!(plan.contains("The controller Lease is missing") && plan.contains("Dry run"), "{plan}");
        run.brokers.recover(broker, &["--without", &voter])?;
    }
    for broker in remaining {
        run.brokers.kill(broker)?;
        run.brokers.start(broker)?;
    }
    run.wait_for_next_controller(epoch, fault).await?;
    let address = run.brokers.host(remaining[0])?.client;
    until("leaders are elected", LOG_TIMEOUT, async || {
        let elect = move || elect_leaders(address, Election::Unclean, LOG_TIMEOUT);
        let elected = tokio::task::spawn_blocking(elect).await??;
        ensure!(elected > 0, "no partition needs an election yet");
        Ok(())
    })
    .await?;
    run.wait_until_recovered("served after the unclean election after").await?;
    run.brokers.start(lost)?;
    run.wait_until_in_sync().await?;
    run.finish().await
}

/// The second process waits while the first one renews its broker Lease. It must not serve or change anything.
pub(crate) async fn a_second_process_has_the_same_broker_id(site: &mut Site, name: &str) -> Result<ScenarioOutcome> {
    let run = ScenarioRun::start(site, name, 2).await?;
    let before = run.controller().await?;
    let broker = 1 - before.0;
    let mut second = run.brokers.start_duplicate(broker, &run.identity.broker_host(broker, 2, "second-pod")?)?;
    let log = || std::fs::read_to_string(second.log()).unwrap_or_default();
    until("the second process logs what it waits for", LOG_TIMEOUT, async || {
        ensure!(log().contains("another process holds the broker Lease; waiting until it ends"), "its log: {}", log());
        Ok(())
    })
    .await?;
    run.continue_for(BROKER_LEASE_RENEWED).await;
    ensure!(!log().contains("serving"), "the second process serves: {}", log());
    second.check_running()?;
    run.wait_until_serving(SERVE_TIMEOUT).await?;
    ensure!(run.controller().await? == before, "the controller has changed");
    second.kill();
    run.continue_for(SOME_LOAD).await;
    run.finish().await
}

/// A broker's data folder as a voter in the controller Lease: `<broker id>:<directory id>`.
fn voter(run: &ScenarioRun, broker: i32) -> Result<String> {
    let file = run.brokers.data_dir(broker).join("odradek-meta.json");
    let text = std::fs::read_to_string(&file).with_context(|| format!("reading {}", file.display()))?;
    let identity: serde_json::Value = serde_json::from_str(&text)?;
    let directory = identity["directoryId"].as_str().with_context(|| format!("no directory id in {identity}"))?;
    Ok(format!("{broker}:{directory}"))
}

/// The position of the first batch that starts at `position` or later.
fn first_batch_from(segment: &[u8], position: usize) -> Result<usize> {
    let mut batch = 0;
    while batch < position {
        let length = segment.get(batch + 8..batch + 12).context("there are batches after the position")?;
        batch += 12 + u32::from_be_bytes(length.try_into()?) as usize;
    }
    Ok(batch)
}

/// The first segment of a partition, which is the only one in these scenarios.
fn segment(data_dir: &Path, partition: i32) -> PathBuf {
    data_dir.join(format!("{TOPIC}-{partition}")).join("00000000000000000000.log")
}
