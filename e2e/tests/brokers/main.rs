// SPDX-License-Identifier: Apache-2.0
//! Outages: brokers run as processes on machines of their own, beside a real kube-apiserver and etcd, clients
//! write and read, and something fails. The scenarios run one after another on one site, each with its own
//! cluster. Arguments that are not options select scenarios by a part of their name; `--include-ignored` adds the
//! long ones, `--ignored` runs only those. Logs and histories of failed scenarios are saved.

#![allow(clippy::print_stdout, clippy::print_stderr)]

mod api_server;
mod controller;
mod kills;
mod network;
mod pauses;
mod run;
mod volumes;

use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow};
use futures::future::{FutureExt as _, LocalBoxFuture};
use odradek_e2e::diagnosis;
use odradek_e2e::interruption::Interruption;
use odradek_e2e::site::Site;

use crate::run::ScenarioOutcome;

/// A scenario. Its name is also its cluster id and, with dashes, its namespace.
struct Scenario {
    name: &'static str,
    /// Runs only with `--ignored` or `--include-ignored`.
    is_long: bool,
    run: for<'a> fn(&'a mut Site, &'static str) -> LocalBoxFuture<'a, Result<ScenarioOutcome>>,
}

/// Timeout of a scenario; the longest has an outage of ten minutes. Each wait in a scenario has a shorter limit
/// and a better error.
const SCENARIO_TIMEOUT: Duration = Duration::from_mins(20);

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
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let has_option = |name: &str| arguments.iter().any(|argument| argument == name);
    let filters: Vec<&String> = arguments.iter().filter(|argument| !argument.starts_with('-')).collect();
    let is_selected = |scenario: &&Scenario| {
        if filters.is_empty() {
            has_option("--include-ignored") || scenario.is_long == has_option("--ignored")
        } else {
            filters.iter().any(|filter| scenario.name.contains(filter.as_str()))
        }
    };
    let selected: Vec<&Scenario> = SCENARIOS.iter().filter(is_selected).collect();
    if has_option("--list") {
        for scenario in selected {
            println!("{}: test", scenario.name);
        }
        return ExitCode::SUCCESS;
    }
    if std::env::var_os("E2E_KUBECONFIG").is_some_and(|path| !path.is_empty()) {
        println!("outages ... skipped: they stop the control plane, which must not be the one of E2E_KUBECONFIG");
        return ExitCode::SUCCESS;
    }
    odradek_e2e::logging::start();
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().expect("a runtime starts");
    match runtime.block_on(run(&selected)) {
        Ok(failed) => {
            println!("{} passed, {failed} failed", selected.len() - failed);
            if failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
        }
        Err(error) => {
            eprintln!("the run was aborted: {error:#}");
            ExitCode::FAILURE
        }
    }
}

async fn run(scenarios: &[&Scenario]) -> Result<usize> {
    if scenarios.is_empty() {
        return Ok(0);
    }
    odradek_client_tests::program("odradek-broker", "ODRADEK_BROKER_BIN")?;
    let mut interruption = Interruption::listen()?;
    let started = Instant::now();
    // The limit includes the builds of missing tools.
    let mut site = interruption.run(Duration::from_mins(45), Site::start()).await.0.context("starting the site")?;
    println!("network and control plane ready after {:.1} s", started.elapsed().as_secs_f64());
    let mut failed = 0;
    let mut rows = Vec::new();
    let mut interrupted = None;
    for scenario in scenarios {
        let name = scenario.name;
        let started = Instant::now();
        let guarded = std::panic::AssertUnwindSafe((scenario.run)(&mut site, name)).catch_unwind();
        let guarded = guarded.map(|outcome| outcome.unwrap_or_else(|_| Err(anyhow!("the scenario panicked"))));
        let (outcome, is_interrupted) = interruption.run(SCENARIO_TIMEOUT, guarded).await;
        let seconds = started.elapsed().as_secs_f64();
        match outcome {
            Ok(outcome) => {
                println!("scenario {name} ... ok ({seconds:.1} s)\n  {outcome}");
                rows.push(outcome.row(name));
            }
            Err(error) => {
                failed += 1;
                println!("scenario {name} ... FAILED ({seconds:.1} s)\n{error:#}");
                save(&site, name);
                if is_interrupted {
                    interrupted = Some(error.context(format!("in scenario {name}")));
                    break;
                }
            }
        }
        site.heal().await.with_context(|| format!("after scenario {name}"))?;
        let _ = std::fs::remove_dir_all(run::folder(&site, name));
    }
    site.remove()?;
    println!("\n{}\n{}\n", run::TABLE, rows.join("\n"));
    interrupted.map_or(Ok(failed), Err)
}

fn save(site: &Site, name: &str) {
    let saved = diagnosis::save_folders(name, &[("control-plane", site.plane.logs())])
        .and_then(|folder| run::save_files(&run::folder(site, name), &folder).map(|()| folder));
    match saved {
        Ok(folder) => println!("logs, configuration and histories: {}", folder.display()),
        Err(error) => println!("saving the logs failed: {error:#}"),
    }
}
