// SPDX-License-Identifier: Apache-2.0
//! Scenarios in which the network between brokers, or to the API server, drops packets. Clients reach all brokers.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use odradek_e2e::cuts::{cut, cut_both};
use odradek_e2e::site::Site;

use crate::run::{SERVE_TIMEOUT, ScenarioOutcome, ScenarioRun};

/// Longer than a Lease (6 s) or a session (6 s) and the following election.
const CUT: Duration = Duration::from_secs(25);
/// Longer than a session, so that the old controller notices it too.
const SHORT_CUT: Duration = Duration::from_secs(8);
/// A second of silence, a probe of half a second, the election, and the back-off of clients.
const GAP_GOAL: Duration = Duration::from_millis(2_500);
const SOME_LOAD: Duration = Duration::from_secs(3);

/// The controller has no connection to other brokers. It still renews the Lease, and clients still reach it.
pub(crate) async fn the_controller_is_isolated(site: &mut Site, name: &str) -> Result<ScenarioOutcome> {
    let mut run = ScenarioRun::start(site, name, 3).await?;
    let (controller, epoch) = run.controller().await?;
    let fault = Instant::now();
    for other in (0..3).filter(|other| *other != controller) {
        cut_both(Site::machine_of(controller), Site::machine_of(other)).await?;
    }
    let next = run.wait_for_next_controller(epoch, fault).await?;
    ensure!(next != controller, "the isolated controller has a later epoch");
    let served = run.wait_until_serving(SERVE_TIMEOUT).await.context("while the old controller is isolated")?;
    run.measure("served without it after", served);
    run.continue_for(CUT.saturating_sub(fault.elapsed())).await;
    site.heal().await?;
    run.wait_until_recovered("served with it after").await?;
    run.continue_for(SOME_LOAD).await;
    run.finish().await
}

/// The same for a broker that is not the controller. The controller must not change.
pub(crate) async fn a_broker_is_isolated(site: &mut Site, name: &str) -> Result<ScenarioOutcome> {
    let mut run = ScenarioRun::start(site, name, 3).await?;
    let (controller, epoch) = run.controller().await?;
    let isolated = (controller + 1) % 3;
    let fault = Instant::now();
    for other in (0..3).filter(|other| *other != isolated) {
        cut_both(Site::machine_of(isolated), Site::machine_of(other)).await?;
    }
    let served = run.wait_until_serving(SERVE_TIMEOUT).await.context("while one broker is isolated")?;
    run.measure("served without it after", served);
    run.continue_for(CUT.saturating_sub(fault.elapsed())).await;
    ensure!(run.controller().await? == (controller, epoch), "the controller changed while another broker was isolated");
    site.heal().await?;
    run.wait_until_recovered("served with it after").await?;
    run.continue_for(SOME_LOAD).await;
    ensure!(run.controller().await? == (controller, epoch), "the controller changed after the network had recovered");
    run.finish().await
}

/// Every second cut hits the controller. The gaps include the back-off of clients.
pub(crate) async fn a_broker_is_cut_off_ten_times(site: &mut Site, name: &str) -> Result<ScenarioOutcome> {
    let mut run = ScenarioRun::start(site, name, 3).await?;
    for round in 0..10 {
        let (controller, epoch) = run.controller().await?;
        let isolated = (controller + round % 2) % 3;
        let fault = Instant::now();
        for other in (0..3).filter(|other| *other != isolated) {
            cut_both(Site::machine_of(isolated), Site::machine_of(other)).await?;
        }
        if isolated == controller {
            run.wait_for_next_controller(epoch, fault).await?;
        }
        run.wait_until_serving(SERVE_TIMEOUT).await.with_context(|| format!("while broker {isolated} is cut off"))?;
        run.continue_for(SHORT_CUT.saturating_sub(fault.elapsed())).await;
        let healed = Instant::now();
        run.measure(&format!("gap without broker {isolated}"), run.longest_gap(fault, healed));
        site.heal().await?;
        run.wait_until_in_sync().await?;
        run.measure("gap after its return", run.longest_gap(healed, Instant::now()));
    }
    run.finish().await?.without_gap_above(GAP_GOAL)
}

pub(crate) async fn packets_from_the_controller_are_lost(site: &mut Site, name: &str) -> Result<ScenarioOutcome> {
    one_direction_is_cut(site, name, |controller, other| (controller, other)).await
}

pub(crate) async fn packets_to_the_controller_are_lost(site: &mut Site, name: &str) -> Result<ScenarioOutcome> {
    one_direction_is_cut(site, name, |controller, other| (other, controller)).await
}

/// `direction` returns the sender and the receiver of the lost packets.
async fn one_direction_is_cut(
    site: &mut Site,
    name: &str,
    direction: fn(i32, i32) -> (i32, i32),
) -> Result<ScenarioOutcome> {
    let mut run = ScenarioRun::start(site, name, 3).await?;
    let (controller, epoch) = run.controller().await?;
    let fault = Instant::now();
    for other in (0..3).filter(|other| *other != controller) {
        let (from, to) = direction(controller, other);
        cut(Site::machine_of(from), Site::machine_of(to)).await?;
    }
    let next = run.wait_for_next_controller(epoch, fault).await?;
    ensure!(next != controller, "the isolated controller has a later epoch");
    let served = run.wait_until_serving(SERVE_TIMEOUT).await.context("while one direction is cut")?;
    run.measure("served without it after", served);
    run.continue_for(CUT.saturating_sub(fault.elapsed())).await;
    site.heal().await?;
    run.wait_until_recovered("served with it after").await?;
    run.continue_for(SOME_LOAD).await;
    run.finish().await
}

/// Only the controller has no connection to the API server. Nothing changes, since it is in contact with its voters.
pub(crate) async fn the_controller_cannot_reach_the_api_server(site: &mut Site, name: &str) -> Result<ScenarioOutcome> {
    let mut run = ScenarioRun::start(site, name, 3).await?;
    let before = run.controller().await?;
    cut_both(Site::machine_of(before.0), Site::control()).await?;
    run.continue_for(CUT).await;
    run.wait_until_serving(SERVE_TIMEOUT).await.context("while the controller cannot reach the API server")?;
    ensure!(run.controller().await? == before, "the controller changed, though it is in contact with its voters");
    site.heal().await?;
    run.wait_until_recovered("served with the API server after").await?;
    run.continue_for(SOME_LOAD).await;
    run.finish().await?.unnoticed()
}

/// Both brokers reach the API server, so exactly one of them acquires the Lease and continues.
pub(crate) async fn two_brokers_cannot_reach_each_other(site: &mut Site, name: &str) -> Result<ScenarioOutcome> {
    let mut run = ScenarioRun::start(site, name, 2).await?;
    let fault = Instant::now();
    cut_both(Site::machine_of(0), Site::machine_of(1)).await?;
    let served = run.wait_until_serving(SERVE_TIMEOUT).await.context("while the brokers cannot reach each other")?;
    run.measure("one broker served after", served);
    run.continue_for(CUT.saturating_sub(fault.elapsed())).await;
    site.heal().await?;
    run.wait_until_recovered("both served after").await?;
    run.continue_for(SOME_LOAD).await;
    run.finish().await
}

/// No broker can acknowledge a record, since each needs a second in-sync replica.
pub(crate) async fn three_brokers_cannot_reach_each_other(site: &mut Site, name: &str) -> Result<ScenarioOutcome> {
    let mut run = ScenarioRun::start(site, name, 3).await?;
    for (one, other) in [(0, 1), (0, 2), (1, 2)] {
        cut_both(Site::machine_of(one), Site::machine_of(other)).await?;
    }
    // Records that two brokers have may still be acknowledged.
    run.continue_for(SOME_LOAD).await;
    let before = run.writer.acknowledged_count();
    run.continue_for(CUT).await;
    let after = run.writer.acknowledged_count();
    ensure!(after == before, "{} records were acknowledged by one broker alone", after - before);
    site.heal().await?;
    run.wait_until_recovered("served after").await?;
    run.continue_for(SOME_LOAD).await;
    run.finish().await
}
