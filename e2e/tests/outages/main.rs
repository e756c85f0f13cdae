// SPDX-License-Identifier: Apache-2.0
//! Outages: brokers run as processes on machines of their own, beside a real kube-apiserver and etcd, clients
//! write and read, and something fails. The scenarios run one after another on one site, each with its own
//! cluster. An argument selects scenarios by a part of their name; `--include-ignored` adds the
//! long ones, `--ignored` runs only those. Logs and histories of failed scenarios are saved.

#![allow(clippy::print_stdout)]

mod api_server;
mod controller;
mod kills;
mod network;
mod pauses;
mod run;
mod volumes;

use std::process::ExitCode;
use std::sync::{Arc, mpsc};

use anyhow::{Context as _, Result, ensure};
use futures::future::{FutureExt as _, LocalBoxFuture};
use odradek_e2e::diagnosis;
use odradek_e2e::runner::{ENVIRONMENT_TIMEOUT, Runner, SCENARIO_TIMEOUT};
use odradek_e2e::site::Site;
use tokio::sync::Mutex;

use crate::run::ScenarioOutcome;

/// A scenario. Its name is also its cluster id and, with dashes, its namespace.
struct Scenario {
    name: &'static str,
    /// Runs only with `--ignored` or `--include-ignored`.
    is_long: bool,
    run: for<'a> fn(&'a mut Site, &'static str) -> LocalBoxFuture<'a, Result<ScenarioOutcome>>,
}

macro_rules! scenarios {
    ($($length:ident $module:ident::$name:ident,)*) => {
        &[$(Scenario {
            name: stringify!($name),
            is_long: scenarios!(@$length),
            run: |site, name| $module::$name(site, name).boxed_local(),
        }),*]
    };
    (@short) => { false };
    (@long) => { true };
}

const SCENARIOS: &[Scenario] = scenarios![
    short controller::a_single_broker_is_killed,
    short controller::the_controller_is_killed,
    short api_server::the_api_server_is_down_for_a_short_time,
    short api_server::the_lease_is_deleted,
    long controller::every_broker_is_killed_in_turn,
    long controller::the_controller_is_paused,
    long controller::a_broker_is_paused,
    long controller::a_broker_restarts_in_another_pod,
    long controller::a_broker_that_stops_while_it_starts_releases_its_lease,
    long controller::the_controller_stops_cleanly,
    long controller::each_of_two_brokers_is_killed,
    long api_server::the_api_server_is_down_for_two_minutes,
    long api_server::the_api_server_is_down_for_ten_minutes,
    long api_server::a_broker_is_killed_while_the_api_server_is_down,
    long api_server::the_controller_is_killed_while_the_api_server_is_down,
    long api_server::one_of_two_brokers_is_killed_while_the_api_server_is_down,
    long api_server::the_lease_has_an_unknown_holder,
    long api_server::the_lease_is_malformed,
    long api_server::etcd_is_restored_from_a_backup,
    long network::the_controller_is_isolated,
    long network::a_broker_is_isolated,
    long network::a_broker_is_cut_off_ten_times,
    long pauses::ordinary_pauses_fence_no_broker,
    long network::packets_from_the_controller_are_lost,
    long network::packets_to_the_controller_are_lost,
    long network::the_controller_cannot_reach_the_api_server,
    long network::two_brokers_cannot_reach_each_other,
    long network::three_brokers_cannot_reach_each_other,
    long volumes::a_broker_restarts_with_an_empty_volume,
    long volumes::a_followers_log_is_damaged,
    long volumes::a_voter_and_the_lease_are_lost,
    long volumes::a_second_process_has_the_same_broker_id,
    long kills::brokers_are_killed_at_random,
];

fn main() -> ExitCode {
    odradek_e2e::runner::exit_code(run_selected())
}

fn run_selected() -> Result<()> {
    let runner = Runner::start()?;
    if std::env::var_os("E2E_KUBECONFIG").is_some_and(|path| !path.is_empty()) {
        println!("outages ... skipped: they stop the control plane, which must not be the one of E2E_KUBECONFIG");
        return Ok(());
    }
    let mut site = None;
    if SCENARIOS.iter().any(|scenario| runner.will_run(scenario.name, scenario.is_long)) {
        odradek_harness::program("odradek-broker", "ODRADEK_BROKER_BIN")?;
        let started = runner.complete(ENVIRONMENT_TIMEOUT, Site::start()).context("starting the site")?;
        site = Some(Arc::new(Mutex::new(started)));
    }
    let (rows, table) = mpsc::channel();
    let trials = SCENARIOS.iter().map(|scenario| {
        let (site, rows) = (site.clone(), rows.clone());
        runner.trial(scenario.name, scenario.is_long, move |runner| {
            let outcome = run_on(runner, &mut site.context("no site runs")?.blocking_lock(), scenario)?;
            println!("  {outcome}");
            Ok(rows.send(outcome.row(scenario.name))?)
        })
    });
    let failed = runner.run(trials.collect(), 1);
    if let Some(site) = site.and_then(Arc::into_inner) {
        site.into_inner().remove()?;
        println!("{}\n{}\n", run::TABLE, table.try_iter().collect::<Vec<_>>().join("\n"));
    }
    ensure!(failed == 0, "{failed} scenarios failed");
    runner.check_not_interrupted()
}

fn run_on(runner: &Runner, site: &mut Site, scenario: &Scenario) -> Result<ScenarioOutcome> {
    runner.complete(SCENARIO_TIMEOUT, site.heal()).context("undoing the faults of the previous scenario")?;
    let outcome = runner.complete(SCENARIO_TIMEOUT, (scenario.run)(site, scenario.name));
    if outcome.is_err() {
        save(site, scenario.name);
    }
    let _ = std::fs::remove_dir_all(run::folder(site, scenario.name));
    outcome
}

fn save(site: &Site, name: &str) {
    let saved = diagnosis::save_folders(name, &[("control-plane", site.plane.logs())])
        .and_then(|folder| run::save_files(&run::folder(site, name), &folder).map(|()| folder));
    match saved {
        Ok(folder) => println!("logs, configuration and histories: {}", folder.display()),
        Err(error) => println!("saving the logs failed: {error:#}"),
    }
}
