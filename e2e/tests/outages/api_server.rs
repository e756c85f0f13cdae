// SPDX-License-Identifier: Apache-2.0
//! Scenarios in which the API server is down, or the controller Lease is deleted, changed or rolled back.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use k8s_openapi::api::coordination::v1::Lease;
use kube::ResourceExt as _;
use kube::api::{Api, DeleteParams, PostParams};
use odradek_e2e::site::Site;
use odradek_e2e::wait::until;

use crate::run::{CONTROLLER_TIMEOUT, SERVE_TIMEOUT, ScenarioOutcome, ScenarioRun};

const SOME_LOAD: Duration = Duration::from_secs(3);
pub(crate) const LEASE: &str = "c-controller";
const SEQUENCE: &str = "odradek.dev/sequence";
/// Longer than the renewal interval of a broker Lease (10 s).
const BROKER_LEASE_RENEWED: Duration = Duration::from_secs(13);
/// Longer than the duration of the controller Lease (6 s).
const LEASE_EXPIRED: Duration = Duration::from_secs(10);
/// Brokers repair the Lease within a few renewal intervals of 2 s.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) async fn the_api_server_is_down_for_a_short_time(site: &mut Site, name: &str) -> Result<ScenarioOutcome> {
    the_api_server_is_down(site, name, Duration::from_secs(20)).await
}

pub(crate) async fn the_api_server_is_down_for_two_minutes(site: &mut Site, name: &str) -> Result<ScenarioOutcome> {
    the_api_server_is_down(site, name, Duration::from_mins(2)).await
}

pub(crate) async fn the_api_server_is_down_for_ten_minutes(site: &mut Site, name: &str) -> Result<ScenarioOutcome> {
    the_api_server_is_down(site, name, Duration::from_mins(10)).await
}

/// No broker fails at the same time, so clients must not notice anything.
async fn the_api_server_is_down(site: &mut Site, name: &str, time: Duration) -> Result<ScenarioOutcome> {
    let run = ScenarioRun::start(site, name, 3).await?;
    let before = run.controller().await?;
    site.plane.stop_api_server();
    run.continue_for(time).await;
    run.wait_until_serving(SERVE_TIMEOUT).await.context("while the API server is down")?;
    ensure!(run.controller().await? == before, "the controller changed while the API server was down");
    site.plane.start_api_server().await?;
    let versions = run.leases.versions().len();
    run.leases
        .wait_for("the Lease is renewed again", REPAIR_TIMEOUT, |_| run.leases.versions().len() > versions)
        .await?;
    run.continue_for(SOME_LOAD).await;
    ensure!(run.controller().await? == before, "the controller changed after the API server was back");
    run.finish().await?.unnoticed()
}

/// A broker that is not the controller is killed and started again. With three voters that needs no API server.
pub(crate) async fn a_broker_is_killed_while_the_api_server_is_down(
    site: &mut Site,
    name: &str,
) -> Result<ScenarioOutcome> {
    let mut run = ScenarioRun::start(site, name, 3).await?;
    let before = run.controller().await?;
    let other = (before.0 + 1) % 3;
    site.plane.stop_api_server();
    run.continue_for(SOME_LOAD).await;
    run.brokers.kill(other)?;
    run.wait_until_recovered("served without it after").await?;
    // The container restarts in the same pod.
    run.brokers.start(other)?;
    run.wait_until_recovered("served with it after").await?;
    run.continue_for(Duration::from_secs(10)).await;
    site.plane.start_api_server().await?;
    // Every broker renews its own Lease, also the broker that started without acquiring it.
    run.continue_for(BROKER_LEASE_RENEWED).await;
    ensure!(run.controller().await? == before, "the controller has changed");
    run.finish().await
}

/// No broker can become the controller before the API server is back.
pub(crate) async fn the_controller_is_killed_while_the_api_server_is_down(
    site: &mut Site,
    name: &str,
) -> Result<ScenarioOutcome> {
    let mut run = ScenarioRun::start(site, name, 3).await?;
    let (controller, epoch) = run.controller().await?;
    site.plane.stop_api_server();
    run.continue_for(SOME_LOAD).await;
    run.brokers.kill(controller)?;
    run.continue_for(Duration::from_secs(10)).await;
    let current = run.controllers.current();
    ensure!(current.is_empty(), "there is a controller without the API server: {current:?}");
    let begun = Instant::now();
    site.plane.start_api_server().await?;
    run.measure("the API server was ready after", begun.elapsed());
    run.wait_for_next_controller(epoch, Instant::now()).await?;
    run.wait_until_recovered("two brokers served after").await?;
    run.brokers.start(controller)?;
    run.wait_until_recovered("three brokers served after").await?;
    run.finish().await
}

/// With two voters the commit quorum is two, and only a change of the Lease could remove the dead voter. The
/// killed broker first restarts while the API server is down, which is enough, and then only after the API server.
pub(crate) async fn one_of_two_brokers_is_killed_while_the_api_server_is_down(
    site: &mut Site,
    name: &str,
) -> Result<ScenarioOutcome> {
    let mut run = ScenarioRun::start(site, name, 2).await?;
    let (controller, _) = run.controller().await?;
    let other = 1 - controller;
    site.plane.stop_api_server();
    run.continue_for(SOME_LOAD).await;
    run.brokers.kill(other)?;
    run.continue_for(SOME_LOAD).await;
    run.brokers.start(other)?;
    run.wait_until_recovered("both served without the API server after").await?;
    run.wait_until_in_sync().await?;

    run.brokers.kill(other)?;
    // Records that both brokers have may still be acknowledged.
    run.continue_for(SOME_LOAD).await;
    let before = run.writer.acknowledged_count();
    run.continue_for(Duration::from_secs(15)).await;
    let after = run.writer.acknowledged_count();
    ensure!(after == before, "{} records were acknowledged by one of two in-sync replicas", after - before);
    site.plane.start_api_server().await?;
    run.wait_until_recovered("one broker served with the API server after").await?;
    ensure!(run.controller().await?.0 == controller, "the surviving broker is not the controller");
    run.brokers.start(other)?;
    run.wait_until_recovered("both served after").await?;
    run.finish().await
}

pub(crate) async fn the_lease_is_deleted(site: &mut Site, name: &str) -> Result<ScenarioOutcome> {
    let mut run = ScenarioRun::start(site, name, 3).await?;
    let before = run.controller().await?;
    let first = run.leases.newest().context("a Lease")?;
    let fault = Instant::now();
    leases(&run).delete(LEASE, &DeleteParams::default()).await?;
    let repaired = run
        .leases
        .wait_for("the Lease is created again", REPAIR_TIMEOUT, |version| {
            version.uid != first.uid && version.holder.is_some()
        })
        .await?;
    run.measure("Lease created again after", repaired.seen.saturating_duration_since(fault));
    ensure!(repaired.epoch > first.epoch, "the new Lease has epoch {}, not above {}", repaired.epoch, first.epoch);
    ensure!(repaired.voters == first.voters, "the voters changed from {:?} to {:?}", first.voters, repaired.voters);
    run.wait_until_recovered("served after").await?;
    ensure!(run.controller().await?.0 == before.0, "another broker became the controller");
    run.continue_for(SOME_LOAD).await;
    run.finish().await
}

/// Another client writes a holder that is not a registered broker. The brokers acquire the Lease again at once.
pub(crate) async fn the_lease_has_an_unknown_holder(site: &mut Site, name: &str) -> Result<ScenarioOutcome> {
    let mut run = ScenarioRun::start(site, name, 3).await?;
    let (_, epoch) = run.controller().await?;
    let fault = Instant::now();
    edit_lease(&run, |lease| {
        let sequence: i64 = lease.annotations()[SEQUENCE].parse().unwrap_or(0);
        lease.annotations_mut().insert(SEQUENCE.to_owned(), (sequence + 1).to_string());
        let spec = lease.spec.get_or_insert_default();
        spec.holder_identity = Some("99/00000000-0000-4000-8000-000000000000".to_owned());
        spec.lease_transitions = spec.lease_transitions.map(|transitions| transitions + 1);
    })
    .await?;
    let acquired = run
        .leases
        .wait_for("a broker acquires the Lease again", CONTROLLER_TIMEOUT, |version| {
            i64::from(version.epoch) > epoch + 1 && version.holding_broker().is_some_and(|broker| broker < 3)
        })
        .await?;
    run.measure("Lease acquired again after", acquired.seen.saturating_duration_since(fault));
    run.wait_for_next_controller(epoch + 1, fault).await?;
    run.wait_until_recovered("served after").await?;
    run.continue_for(SOME_LOAD).await;
    run.finish().await
}

/// Invalid values: the annotation (or the holder), its new value, and the field that brokers name in their logs.
const MALFORMED: [(&str, &str, &str); 4] = [
    ("odradek.dev/cluster-id", "another", "metadata.annotations[odradek.dev/cluster-id]"),
    ("odradek.dev/voters", "no voters", "metadata.annotations[odradek.dev/voters]"),
    (SEQUENCE, "-1", "metadata.annotations[odradek.dev/sequence]"),
    ("holder", "no broker", "spec.holderIdentity"),
];

/// The controller continues and logs the malformed field. No broker overwrites the Lease or acquires it, also after the
/// controller has died. Once the Lease is corrected, brokers use it again.
pub(crate) async fn the_lease_is_malformed(site: &mut Site, name: &str) -> Result<ScenarioOutcome> {
    let mut run = ScenarioRun::start(site, name, 3).await?;
    let before = run.controller().await?;
    for (what, text, field) in MALFORMED {
        let (valid, malformed) = edit_lease(&run, |lease| set_field(lease, what, text)).await?;
        until(&format!("the controller logs {field}"), REPAIR_TIMEOUT, async || {
            ensure!(run.brokers.log(before.0).contains(field), "no line contains the field");
            Ok(())
        })
        .await?;
        run.continue_for(LEASE_EXPIRED).await;
        run.wait_until_serving(SERVE_TIMEOUT).await.with_context(|| format!("with {text:?} as {what}"))?;
        ensure!(run.controller().await? == before, "the controller changed, with {text:?} as {what}");
        ensure_unchanged(&run, &malformed).await?;
        restore_lease(&run, &valid).await?;
        until("the Lease is renewed again", REPAIR_TIMEOUT, async || {
            let newest = run.leases.newest().context("no Lease")?;
            ensure!(newest.sequence > sequence_of(&valid)?, "{newest:?}");
            Ok(())
        })
        .await?;
    }
    ensure!(run.controller().await? == before, "the controller changed after the Lease was corrected");

    let (controller, epoch) = before;
    let (what, text, _) = MALFORMED[1];
    let (valid, malformed) = edit_lease(&run, |lease| set_field(lease, what, text)).await?;
    run.brokers.kill(controller)?;
    run.continue_for(LEASE_EXPIRED).await;
    let current = run.controllers.current();
    ensure!(current.is_empty(), "there is a controller, with {text:?} as {what}: {current:?}");
    ensure_unchanged(&run, &malformed).await?;
    let corrected = Instant::now();
    restore_lease(&run, &valid).await?;
    run.wait_for_next_controller(epoch, corrected).await?;
    run.wait_until_recovered("two brokers served after").await?;
    run.brokers.start(controller)?;
    run.wait_until_recovered("three brokers served after").await?;
    run.finish().await
}

fn sequence_of(lease: &Lease) -> Result<i64> {
    Ok(lease.annotations().get(SEQUENCE).context("no sequence")?.parse()?)
}

fn set_field(lease: &mut Lease, what: &str, text: &str) {
    if what == "holder" {
        lease.spec.get_or_insert_default().holder_identity = Some(text.to_owned());
    } else {
        lease.annotations_mut().insert(what.to_owned(), text.to_owned());
    }
}

async fn ensure_unchanged(run: &ScenarioRun, malformed: &Lease) -> Result<()> {
    let now = leases(run).get(LEASE).await?;
    ensure!(
        now.resource_version() == malformed.resource_version(),
        "a broker has overwritten a malformed Lease: {now:?}"
    );
    Ok(())
}

/// Writes the annotations and the spec of an earlier version, as an administrator would.
async fn restore_lease(run: &ScenarioRun, valid: &Lease) -> Result<()> {
    edit_lease(run, |lease| {
        lease.metadata.annotations.clone_from(&valid.metadata.annotations);
        lease.spec.clone_from(&valid.spec);
    })
    .await?;
    Ok(())
}

/// Changes the newest version of the Lease, as `kubectl edit` does. Returns the versions before and after.
async fn edit_lease(run: &ScenarioRun, change: impl Fn(&mut Lease)) -> Result<(Lease, Lease)> {
    loop {
        let before = leases(run).get(LEASE).await?;
        let mut lease = before.clone();
        change(&mut lease);
        match leases(run).replace(LEASE, &PostParams::default(), &lease).await {
            Ok(lease) => {
                run.leases.mark_foreign(&lease.resource_version().unwrap_or_default());
                return Ok((before, lease));
            }
            // The holder has renewed the Lease in between.
            Err(kube::Error::Api(status)) if status.code == 409 => {}
            Err(error) => return Err(error.into()),
        }
    }
}

/// The backup is older than the last change of the controller.
pub(crate) async fn etcd_is_restored_from_a_backup(site: &mut Site, name: &str) -> Result<ScenarioOutcome> {
    let mut run = ScenarioRun::start(site, name, 3).await?;
    let (controller, epoch) = run.controller().await?;
    let backup = site.plane.snapshot_etcd()?;
    run.brokers.kill(controller)?;
    let next = run.controllers.wait_for_epoch_above(epoch, CONTROLLER_TIMEOUT).await?.broker;
    run.brokers.start(controller)?;
    run.wait_until_recovered("served before the restore after").await?;
    run.wait_until_in_sync().await?;
    let (_, newer) = run.controller().await?;
    ensure!(newer > epoch, "epoch {newer} is not above {epoch}, so the restored Lease would not be older");

    let fault = Instant::now();
    run.leases.expect_restore();
    site.plane.restore_etcd(&backup).await?;
    run.measure("etcd and the API server were ready after", fault.elapsed());
    // The restored Lease is held by a process that has been killed. The active controller repairs the Lease.
    let repaired = run
        .leases
        .wait_for("the Lease is repaired", REPAIR_TIMEOUT, |version| {
            version.seen > fault && i64::from(version.epoch) > newer && version.holding_broker().is_some()
        })
        .await?;
    run.measure("Lease repaired after", repaired.seen.saturating_duration_since(fault));
    run.wait_until_recovered("served after").await?;
    let (current, _) = run.controller().await?;
    ensure!(current == next, "broker {current} is the controller, not {next}");
    run.continue_for(SOME_LOAD).await;
    run.finish().await
}

pub(crate) fn leases(run: &ScenarioRun) -> Api<Lease> {
    Api::namespaced(run.client.clone(), run.identity.namespace())
}
