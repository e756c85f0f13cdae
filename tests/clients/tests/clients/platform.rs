// SPDX-License-Identifier: Apache-2.0
//! Brokers, registry, REST proxy, console, capture and command line together: each way to read yields the values that each way
//! has written, and reports any record that it leaves out. See "The whole platform" in `docs/design/testing-clients.md`.
//!
//! `ODRADEK_CHECK_SEED` repeats the schedule of the faults, and `ODRADEK_CHECK_KEEP=1` keeps data and logs.

#![expect(clippy::print_stdout, reason = "the schedule of a run helps to diagnose its failure")]

mod accounts;
mod capture;
mod faults;
mod history;
mod orders;
mod programs;
mod readers;
mod relay;
mod round;
mod writers;

use std::thread::scope;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use odradek_harness::{Random, eventually};
use parking_lot::Mutex;
use rdkafka::Message as _;

use crate::numbered::seed;
use crate::rest_proxy::cluster::read_partition;
use accounts::OldPassword;
use faults::Fault;
use history::History;
use orders::TOPICS;
use programs::{Endpoints, Programs, RECOVERY_TIMEOUT};
use round::{Caller, Round};

/// Runs all callers during the faults, and afterwards until each of them has succeeded.
fn run_round(
    round: &Round<'_>,
    faults: &[Fault],
    programs: &mut Programs,
    random: &mut Random,
    [writers, readers]: &mut [Vec<Caller>; 2],
) -> Result<()> {
    for topic in TOPICS {
        eventually(RECOVERY_TIMEOUT, || topic.register(&programs.registry_as_admin(), round.number))?;
    }
    let old_password =
        faults.contains(&Fault::PasswordChanges).then(|| OldPassword::replace(programs, round)).transpose()?;
    faults::disturb_services(faults, programs)?;
    writers::write_first_records(round)?;
    scope(|scope| {
        let writing: Vec<_> =
            writers.iter_mut().map(|caller| scope.spawn(move || caller.run(round, &round.healed))).collect();
        for caller in readers {
            scope.spawn(move || caller.run(round, &round.written));
        }
        let outcome = faults::hold_and_heal(faults, programs, round, random);
        round.healed.get_or_init(Instant::now);
        if let Some(old_password) = old_password {
            scope.spawn(move || old_password.check(round));
        }
        let panics = writing.into_iter().filter_map(|thread| thread.join().err()).count();
        round.written.get_or_init(Instant::now);
        ensure!(panics == 0, "a writer has panicked");
        outcome
    })?;
    programs.check_running()
}

fn run_rounds(programs: &mut Programs, endpoints: &Endpoints, history: &Mutex<History>, time: Duration) -> Result<()> {
    let (begun, mut random) = (Instant::now(), Random::new(history.lock().seed));
    let mut callers = [writers::all(), readers::all()];
    callers[0].push(accounts::intruder(endpoints));
    writers::write_undecodable_records(endpoints)?;
    let mut required = faults::each_once(&mut random).into_iter();
    let mut number = 0;
    while let Some(faults) = required.next().or_else(|| (begun.elapsed() < time).then(|| faults::pair(&mut random))) {
        number += 1;
        println!("{} s: round {number} with {faults:?}", begun.elapsed().as_secs());
        let round = Round::new(number, faults::changes_leaders(&faults), endpoints, history);
        run_round(&round, &faults, programs, &mut random, &mut callers).with_context(|| format!("round {number}"))?;
    }
    Ok(())
}

/// Runs each fault once, and then random pairs of faults until `time` has passed.
fn run(time: Duration) -> Result<()> {
    let seed = seed()?;
    println!("seed {seed}");
    let (mut programs, endpoints) = Programs::start(seed)?;
    let history = Mutex::new(History::new(seed));
    let outcome = run_rounds(&mut programs, &endpoints, &history, time);
    let mut history = history.into_inner();
    let mut errors = Vec::from_iter(outcome.err());
    match capture::read(&programs.brokers.bootstrap(), &programs.tables) {
        Ok(readings) => history.readings.extend(readings),
        Err(error) => errors.push(error.context(programs.capture.process.log_tail())),
    }
    for topic in TOPICS {
        match eventually(RECOVERY_TIMEOUT, || read_partition(&programs.brokers.bootstrap(), topic.name, 0)) {
            Ok(records) => {
                let log: Vec<&[u8]> = records.iter().map(|record| record.payload().unwrap_or_default()).collect();
                let values = history.check(topic, &log);
                println!("topic {}: {} records, {values} values compared", topic.name, log.len());
            }
            Err(error) => errors.push(error),
        }
    }
    let mut lines = history.violations();
    lines.extend(errors.iter().map(|error| format!("the run is incomplete: {error:#}")));
    ensure!(lines.is_empty(), "seed {seed}:\n{}", lines.join("\n"));
    Ok(())
}

#[test]
#[ignore = "needs Python: make test-all"]
fn all_ways_agree_through_each_kind_of_fault() -> Result<()> {
    run(Duration::ZERO)
}

#[test]
#[ignore = "long: make check-platform"]
fn all_ways_agree_through_ten_minutes_of_faults() -> Result<()> {
    run(Duration::from_mins(10))
}
