// SPDX-License-Identifier: Apache-2.0
//! Scenarios in which brokers are killed, paused or stopped, the active controller among them, and start again.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use k8s_openapi::api::coordination::v1::Lease;
use kube::Api;
use odradek_e2e::pod_identity::POD_UID;
use odradek_e2e::site::Site;
use odradek_e2e::wait::until;

use crate::run::{SERVE_TIMEOUT, ScenarioOutcome, ScenarioRun};

/// Longer than a Lease (6 s) and than a broker's session (6 s).
const PAUSE: Duration = Duration::from_secs(15);
/// Enough for a fault to show, and short compared with a scenario.
const SOME_LOAD: Duration = Duration::from_secs(3);

/// Tests the scenarios' own code: a broker without Leases is killed and started again.
pub(crate) async fn a_single_broker_is_killed(site: &mut Site, name: &str) -> Result<ScenarioOutcome> {
    let mut run = ScenarioRun::start(site, name, 1).await?;
    run.continue_for(SOME_LOAD).await;
    run.brokers.kill(0)?;
    run.continue_for(Duration::from_secs(1)).await;
    run.brokers.start(0)?;
    run.wait_until_recovered("served again after").await?;
    run.finish().await
}

pub(crate) async fn the_controller_is_killed(site: &mut Site, name: &str) -> Result<ScenarioOutcome> {
    let mut run = ScenarioRun::start(site, name, 3).await?;
    let (controller, epoch) = run.controller().await?;
    let fault = Instant::now();
    run.brokers.kill(controller)?;
    run.wait_for_next_controller(epoch, fault).await?;
    run.wait_until_recovered("two brokers served after").await?;
    run.continue_for(SOME_LOAD).await;
    run.brokers.start(controller)?;
    run.wait_until_recovered("three brokers served after").await?;
    run.continue_for(SOME_LOAD).await;
    run.finish().await
}

/// A rolling restart by SIGKILL, the controller last. The next broker is killed once the previous one is in sync.
pub(crate) async fn every_broker_is_killed_in_turn(site: &mut Site, name: &str) -> Result<ScenarioOutcome> {
    let mut run = ScenarioRun::start(site, name, 3).await?;
    let (controller, epoch) = run.controller().await?;
    for broker in (0..3).filter(|broker| *broker != controller).chain([controller]) {
        let fault = Instant::now();
        run.brokers.kill(broker)?;
        if broker == controller {
            run.wait_for_next_controller(epoch, fault).await?;
        }
        run.wait_until_recovered(&format!("served without broker {broker} after")).await?;
        run.brokers.start(broker)?;
        run.wait_until_recovered("served with it after").await?;
        run.wait_until_in_sync().await?;
    }
    run.finish().await
}

pub(crate) async fn the_controller_is_paused(site: &mut Site, name: &str) -> Result<ScenarioOutcome> {
    let mut run = ScenarioRun::start(site, name, 3).await?;
    let (controller, epoch) = run.controller().await?;
    let fault = Instant::now();
    run.brokers.pause(controller)?;
    let next = run.wait_for_next_controller(epoch, fault).await?;
    ensure!(next != controller, "the paused broker is the controller");
    run.wait_until_serving(SERVE_TIMEOUT).await?;
    run.continue_for(PAUSE.saturating_sub(fault.elapsed())).await;
    // The broker does not notice the pause and still considers itself the controller.
    run.brokers.resume(controller)?;
    run.wait_until_recovered("served with it after").await?;
    run.continue_for(SOME_LOAD).await;
    let (current, _) = run.controller().await?;
    ensure!(current == next, "broker {current} is the controller, not {next}");
    run.finish().await
}

pub(crate) async fn a_broker_is_paused(site: &mut Site, name: &str) -> Result<ScenarioOutcome> {
    let mut run = ScenarioRun::start(site, name, 3).await?;
    let (controller, epoch) = run.controller().await?;
    let other = (controller + 1) % 3;
    run.brokers.pause(other)?;
    let served = run.wait_until_serving(SERVE_TIMEOUT).await?;
    run.measure("served without it after", served);
    run.continue_for(PAUSE).await;
    run.brokers.resume(other)?;
    run.wait_until_recovered("served with it after").await?;
    run.continue_for(SOME_LOAD).await;
    ensure!(run.controller().await? == (controller, epoch), "the controller has changed");
    run.finish().await
}

/// As after an eviction: the volume is mounted by another pod, which waits until the Lease of the previous pod has
/// expired.
pub(crate) async fn a_broker_restarts_in_another_pod(site: &mut Site, name: &str) -> Result<ScenarioOutcome> {
    let mut run = ScenarioRun::start(site, name, 3).await?;
    let (controller, _) = run.controller().await?;
    let broker = (controller + 1) % 3;
    run.brokers.kill(broker)?;
    run.wait_until_recovered("served without it after").await?;
    run.brokers.host_mut(broker)?.environment.push((POD_UID.to_owned(), "another-pod".to_owned()));
    run.brokers.start(broker)?;
    run.wait_until_in_sync().await?;
    ensure!(
        run.brokers.log(broker).contains("another process holds the broker Lease; waiting until it ends"),
        "the broker did not wait for the Lease of the previous pod"
    );
    run.continue_for(SOME_LOAD).await;
    run.finish().await
}

/// As after two changes of the spec within seconds: the pod is deleted before its broker serves. The others do not respond,
/// so that it cannot register.
pub(crate) async fn a_broker_that_stops_while_it_starts_releases_its_lease(
    site: &mut Site,
    name: &str,
) -> Result<ScenarioOutcome> {
    let mut run = ScenarioRun::start(site, name, 3).await?;
    let broker = (run.controller().await?.0 + 1) % 3;
    let others: Vec<i32> = (0..3).filter(|other| *other != broker).collect();
    run.brokers.terminate(broker)?;
    for other in &others {
        run.brokers.pause(*other)?;
    }
    run.brokers.start(broker)?;
    let leases: Api<Lease> = Api::namespaced(run.client.clone(), run.identity.namespace());
    let lease = run.identity.broker_lease(broker);
    let holder = async || Ok::<_, kube::Error>(leases.get(&lease).await?.spec.and_then(|spec| spec.holder_identity));
    until("the broker has acquired its Lease", SERVE_TIMEOUT, async || {
        ensure!(holder().await?.is_some(), "the Lease has no holder");
        Ok(())
    })
    .await?;
    let (status, took) = run.brokers.terminate(broker)?;
    ensure!(status.success(), "the starting broker exited with {status}");
    run.measure("stopped within", took);
    let left = holder().await?;
    ensure!(left.is_none(), "the Lease is still held by {left:?}");
    for other in &others {
        run.brokers.resume(*other)?;
    }
    run.brokers.host_mut(broker)?.environment.push((POD_UID.to_owned(), "another-pod".to_owned()));
    run.brokers.start(broker)?;
    run.wait_until_recovered("served with the next pod after").await?;
    run.wait_until_in_sync().await?;
    run.finish().await
}

pub(crate) async fn the_controller_stops_cleanly(site: &mut Site, name: &str) -> Result<ScenarioOutcome> {
    let mut run = ScenarioRun::start(site, name, 3).await?;
    let (controller, epoch) = run.controller().await?;
    let fault = Instant::now();
    let (status, took) = run.brokers.terminate(controller)?;
    ensure!(status.success(), "the controller exited with {status}");
    run.measure("stopped within", took);
    run.wait_for_next_controller(epoch, fault).await?;
    run.wait_until_recovered("served without it after").await?;
    let was_released =
        run.leases.versions().iter().any(|version| i64::from(version.epoch) == epoch && version.holder.is_none());
    ensure!(was_released, "the controller did not release the Lease");
    run.brokers.start(controller)?;
    run.wait_until_recovered("served with it after").await?;
    run.continue_for(SOME_LOAD).await;
    run.finish().await
}

/// Kills the controller twice, and then the broker that is not the controller. The other broker serves alone.
pub(crate) async fn each_of_two_brokers_is_killed(site: &mut Site, name: &str) -> Result<ScenarioOutcome> {
    let mut run = ScenarioRun::start(site, name, 2).await?;
    for _ in 0..2 {
        let (controller, epoch) = run.controller().await?;
        let fault = Instant::now();
        run.brokers.kill(controller)?;
        run.wait_for_next_controller(epoch, fault).await?;
        run.wait_until_recovered("one broker served after").await?;
        run.continue_for(SOME_LOAD).await;
        run.brokers.start(controller)?;
        run.wait_until_recovered("both served after").await?;
        run.wait_until_in_sync().await?;
    }
    let (controller, epoch) = run.controller().await?;
    let other = 1 - controller;
    run.brokers.kill(other)?;
    run.wait_until_recovered("the controller served alone after").await?;
    ensure!(run.controller().await?.0 == controller, "the surviving broker is not the controller");
    run.brokers.start(other)?;
    run.wait_until_recovered("both served after").await?;
    let last = run.controller().await?;
    ensure!(last == (controller, epoch), "the controller and epoch changed from {:?} to {last:?}", (controller, epoch));
    run.finish().await
}
