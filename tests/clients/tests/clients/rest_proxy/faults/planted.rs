// SPDX-License-Identifier: Apache-2.0
//! The checkers of the run with kills find the bugs of `services/rest-proxy/src/planted.rs`. Each bug needs its fault at
//! a certain moment, so these schedules are fixed. Each runs without the bug and with it, on the proxy of
//! `tests/planted-proxy`.

use anyhow::{Context, Result, ensure};
use odradek_harness::{DevCluster, ProxyApi, ProxyProcess, TIMEOUT, eventually, program};

use super::callers::{History, Instance, TOPIC, Writer};
use super::checkers::Log;
use super::relay::{Fault, RelayedBroker};
use crate::rest_proxy::cluster::odradek;

/// `schedule` gets the launcher of its proxies, which runs in place of `odradek rest-proxy`.
fn assert_found(bug: &str, finding: &str, schedule: impl Fn(&[&str]) -> Result<()>) -> Result<()> {
    let proxy = program("odradek-planted-proxy", "ODRADEK_PLANTED_PROXY_BIN")?;
    let proxy = proxy.to_str().context("the path of the proxy is not UTF-8")?;
    schedule(&[proxy]).context("without the bug")?;
    let error = schedule(&[proxy, "--bug", bug]).err().context("the bug was not found")?;
    ensure!(error.to_string().starts_with(finding), "another failure than {finding:?}: {error:#}");
    Ok(())
}

/// An instance with automatic commits subscribes at offset 1, a record arrives, and the holder is killed.
fn take_over(launcher: &[&str], loses_response: bool) -> Result<()> {
    let dev = DevCluster::start(1, &[("group.initial.rebalance.delay.ms", "0")])?;
    let bootstrap = &dev.bootstrap();
    odradek(bootstrap, &format!("topic create {TOPIC} --partitions 1"), "")?;
    let [mut holder, other] = ProxyProcess::start_replicas(launcher, &["-b", bootstrap])?;
    let (mut writer, history) = (Writer::new(0), History::default());
    writer.write_to(&other.api, 1, &[])?;
    let instance = Instance::subscribe(&holder.api, "group", "a", "latest", true)?;
    writer.write_to(&other.api, 1, &[])?;
    let poll_until = |api: &ProxyApi, history: &History, end: usize| {
        eventually(TIMEOUT, || {
            let polled = instance.poll(api, history);
            ensure!(polled.is_err() || history.positions(&[1]) == [end], "offset {end} was not reached");
            Ok(polled.map(drop))
        })?
    };
    if loses_response {
        poll_until(&holder.api, &History::default(), 2)?;
    }
    holder.process.kill();
    // Only a later record shows a gap.
    eventually(TIMEOUT, || {
        let polled = instance.poll(&other.api, &history).and_then(|_| writer.write_to(&other.api, 1, &[]));
        ensure!(polled.is_err() || !history.seen().is_empty(), "no record after the takeover");
        Ok(polled)
    })??;
    let log = Log::read(bootstrap, TOPIC, 1)?;
    poll_until(&other.api, &history, log.ends()[0])?;
    log.check_reader(&[1], &history.seen()).map(drop)
}

#[test]
fn latest_that_is_resolved_again_after_a_takeover_is_found() -> Result<()> {
    assert_found("LatestResolvedAgain", "gap", |launcher| take_over(launcher, false))
}

#[test]
fn a_commit_before_the_delivery_is_found() -> Result<()> {
    assert_found("CommitBeforeDelivery", "gap", |launcher| take_over(launcher, true))
}

/// The second of three records is appended, but its write fails.
fn write_after_unknown_outcome(launcher: &[&str], faults: &[Fault]) -> Result<()> {
    let broker = RelayedBroker::start()?;
    let proxy = ProxyProcess::start_launched_by(launcher, &["-b", &broker.relayed])?;
    let mut writer = Writer::new(0);
    writer.write_to(&proxy.api, 1, &[])?;
    broker.set_faults(faults);
    writer.write_to(&proxy.api, 1, &[500])?;
    broker.set_faults(&[]);
    writer.write_to(&proxy.api, 1, &[])?;
    ensure!(writer.acknowledged.iter().map(|(value, _)| *value).eq([0, 2]), "other outcomes: {writer:?}");
    Log::read(&broker.direct, TOPIC, 1)?.check_writes(&writer.acknowledged)
}

#[test]
fn a_producer_id_that_is_kept_after_a_server_error_is_found() -> Result<()> {
    assert_found("ProducerIdKept", "lost write", |launcher| {
        write_after_unknown_outcome(launcher, &[Fault::ServerError])
    })
}

#[test]
#[ignore = "long: make check-rest-proxy"]
fn a_producer_id_that_is_kept_after_the_delivery_timeout_is_found() -> Result<()> {
    // More than the attempts of 30 s.
    let faults = [Fault::Disconnect; 100];
    assert_found("ProducerIdKept", "lost write", |launcher| write_after_unknown_outcome(launcher, &faults))
}
