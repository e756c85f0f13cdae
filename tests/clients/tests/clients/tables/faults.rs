// SPDX-License-Identifier: Apache-2.0
//! Each kind of table gets each committed record once, while brokers, the registry and the writers are killed or paused, and
//! while requests to the store and the catalog are lost or late.

use std::collections::BTreeMap;
use std::fs::read_to_string;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use odradek_client_tests::kills::{self, KILL_INTERVAL};
use odradek_harness::{
    BrokerProcesses, CaptureProcess, Random, RegistryProcess, StoreProxyFaults, TIMEOUT, eventually,
};
use parking_lot::{Mutex, MutexGuard};
use rustix::process::Signal;

use super::lake::{Lake, count_merges};
use super::readers::read_tables;
use super::workload::{TOPICS, Workload, compare};
use super::{Mode, RECOVERY_TIMEOUT, SETTINGS};
use crate::numbered::seed;

/// Each takes 20 s, or longer if the programs recover slowly.
const ROUNDS: u32 = 30;
/// Between two committed transactions of twelve records.
const PAUSE: Duration = Duration::from_millis(300);

/// What one capture writes.
struct Output {
    name: &'static str,
    format: &'static str,
    has_catalog: bool,
    mode: Mode,
    readers: &'static [&'static str],
}

const ICEBERG_READERS: &[&str] = &["pyiceberg", "iceberg_scan"];
const OUTPUTS: [Output; 5] = [
    Output { name: "append", format: "iceberg", has_catalog: true, mode: Mode::Append, readers: ICEBERG_READERS },
    Output { name: "latest", format: "iceberg", has_catalog: true, mode: Mode::Latest, readers: ICEBERG_READERS },
    Output { name: "alone", format: "iceberg", has_catalog: false, mode: Mode::Append, readers: ICEBERG_READERS },
    Output { name: "parquet", format: "parquet", has_catalog: false, mode: Mode::Append, readers: &["read_parquet"] },
    Output {
        name: "lines",
        format: "json-lines",
        has_catalog: false,
        mode: Mode::Append,
        readers: &["read_ndjson_objects"],
    },
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    BrokerDies,
    BrokerHangs,
    RegistryDies,
    RegistryHangs,
    WritersDie,
    WritersHang,
    SecondWriters,
    /// The first writers wake up after the second ones have continued their tables.
    SecondWritersWhileTheFirstHang,
    LostResponses,
    LateRequests,
    SlowOrRejectedRequests,
}

/// Each round has one fault of each list.
const FAULTS: [&[Fault]; 3] = [
    &[Fault::BrokerDies, Fault::BrokerHangs, Fault::RegistryDies, Fault::RegistryHangs],
    &[Fault::WritersDie, Fault::WritersHang, Fault::SecondWriters, Fault::SecondWritersWhileTheFirstHang],
    &[Fault::LostResponses, Fault::LateRequests, Fault::SlowOrRejectedRequests],
];

struct Programs {
    /// One for each of [`OUTPUTS`].
    writers: Vec<CaptureProcess>,
    registry: RegistryProcess,
    lake: Lake,
    brokers: BrokerProcesses,
    random: Random,
}

impl Programs {
    fn spawn_writers(&self) -> Result<Vec<CaptureProcess>> {
        let (bootstrap, registry) = (self.brokers.bootstrap(), self.registry.api.url());
        let spawn = |Output { name, format, has_catalog, mode, .. }: &Output| {
            let options = ["-b", &bootstrap, "--registry", &registry, "--format", format, "--mode", mode.name()];
            self.lake.spawn_capture(name, *has_catalog, &[&TOPICS[..], &options, &["--interval=2s"]].concat())
        };
        OUTPUTS.iter().map(spawn).collect()
    }

    fn pause_for(&mut self, low_ms: u64, high_ms: u64) {
        sleep(Duration::from_millis(self.random.between(low_ms, high_ms)));
    }

    fn signal_writers(&self, signal: Signal) -> Result<()> {
        self.writers.iter().try_for_each(|writer| writer.process.signal(signal))
    }

    fn disturb_requests(&self, fault: Option<Fault>) {
        let none = StoreProxyFaults::default();
        // A commit takes about ten requests to the store, and two to the catalog.
        for (proxy, per_mille) in [(&self.lake.store_proxy, 80), (&self.lake.catalog_proxy, 300)] {
            proxy.set_faults(match fault {
                Some(Fault::LostResponses) => StoreProxyFaults { cut_per_mille: per_mille, ..none },
                Some(Fault::LateRequests) => StoreProxyFaults { late_per_mille: per_mille, ..none },
                Some(_) => StoreProxyFaults { jitter: Duration::from_millis(400), reject_per_mille: per_mille, ..none },
                None => none,
            });
        }
    }

    fn run_round(&mut self, [service, writer, requests]: [Fault; 3], workload: &Mutex<Workload>) -> Result<()> {
        // A capture does not start while its services fail, so the second writers come first.
        let has_rivals = matches!(writer, Fault::SecondWriters | Fault::SecondWritersWhileTheFirstHang);
        let mut rivals = if has_rivals { self.spawn_writers()? } else { Vec::new() };
        rivals.iter_mut().try_for_each(CaptureProcess::wait_until_ready)?;
        self.disturb_requests(Some(requests));
        self.pause_for(2_000, 4_000);

        // The registry fails before the first record with the new schemas, so no writer has them in its cache.
        let (mut workload, broker) = (workload.lock(), self.random.within(0, 2) as i32);
        workload.evolve(&self.registry.api)?;
        match service {
            Fault::BrokerDies => self.brokers.kill(broker)?,
            Fault::BrokerHangs => self.brokers.pause(broker)?,
            Fault::RegistryDies => self.registry.process.kill(),
            _ => self.registry.process.signal(Signal::STOP)?,
        }
        drop(workload);
        self.pause_for(0, 2_000);
        match writer {
            Fault::WritersDie => self.writers.iter_mut().for_each(|writer| writer.process.kill()),
            Fault::SecondWriters => {}
            _ => self.signal_writers(Signal::STOP)?,
        }
        self.pause_for(3_000, 8_000);

        match service {
            Fault::BrokerDies => self.brokers.start(broker)?,
            Fault::BrokerHangs => self.brokers.resume(broker)?,
            Fault::RegistryDies => self.registry.restart()?,
            _ => self.registry.process.signal(Signal::CONT)?,
        }
        if writer == Fault::WritersDie {
            // As Kubernetes does, if a check at the start meets a fault.
            self.writers.iter_mut().try_for_each(|writer| eventually(RECOVERY_TIMEOUT, || writer.restart()))?;
        } else {
            self.pause_for(0, 3_000);
            self.signal_writers(Signal::CONT)?;
        }
        self.pause_for(3_000, 5_000);
        self.disturb_requests(None);
        // The brokers promise nothing if the next round kills the last in-sync replica.
        self.brokers.wait_until_in_sync(RECOVERY_TIMEOUT)?;
        self.brokers.check_running()?;
        self.writers.iter_mut().chain(&mut rivals).try_for_each(check_writer)
    }

    /// Returns the faults of all rounds. The first rounds go through each list in order.
    fn run_rounds(&mut self, workload: &Mutex<Workload>) -> Result<Vec<Fault>> {
        let (begun, mut all) = (Instant::now(), Vec::new());
        for round in 0..kills::count_or(ROUNDS)? {
            let faults = FAULTS.map(|list| list.get(round as usize).copied().unwrap_or_else(|| self.random.pick(list)));
            println!("{} s: round {round} with {faults:?}", begun.elapsed().as_secs());
            self.run_round(faults, workload).with_context(|| format!("round {round}"))?;
            all.extend(faults);
            sleep((KILL_INTERVAL * (round + 1)).saturating_sub(begun.elapsed()));
        }
        Ok(all)
    }

    fn compare_tables(&self, output: &Output, workload: &Workload) -> Result<()> {
        let mut sources = Vec::new();
        for (topic, name) in TOPICS.iter().enumerate() {
            workload.wait_for(output.name, topic)?;
            let path = if output.has_catalog {
                format!("{}/{}.{name}", self.lake.catalog_url(), output.name)
            } else {
                format!("{}/{}/{name}", self.lake.store.url(), output.name)
            };
            sources.extend(output.readers.iter().map(|reader| format!("{reader}:{path}")));
        }
        // A late write can bring an old version hint back, until the writer's next interval. Wrong rows would stay.
        let patience = if output.format == "iceberg" && !output.has_catalog { TIMEOUT } else { Duration::ZERO };
        eventually(patience, || {
            for (index, rows) in read_tables(&sources, &self.lake.environment())?.iter().enumerate() {
                let expected = workload.expected(index / output.readers.len(), output.mode);
                compare(&sources[index], &expected, rows)?;
                println!("{}: all {} rows are right", sources[index], rows.len());
            }
            Ok(())
        })
    }

    /// How often each fault, and each effect that a run is meant to have, has happened.
    fn count_events(&self, faults: &[Fault], workload: &Workload) -> Result<BTreeMap<String, u64>> {
        let mut counts = BTreeMap::from([("aborted transactions".to_owned(), workload.aborts)]);
        for kind in FAULTS.concat() {
            counts
                .insert(format!("rounds with {kind:?}"), faults.iter().filter(|fault| **fault == kind).count() as u64);
        }
        for (name, proxy) in [("store", &self.lake.store_proxy), ("catalog", &self.lake.catalog_proxy)] {
            let requests = proxy.requests();
            counts.insert(format!("{name}: changes whose response was lost"), requests.lost_responses);
            counts.insert(format!("{name}: changes that arrived late"), requests.late);
            counts.insert(format!("{name}: rejected requests"), requests.rejected);
        }
        for (Output { name, has_catalog, .. }, writer) in OUTPUTS.iter().zip(&self.writers) {
            let races = read_to_string(writer.process.log())?.matches("has moved the table's position").count();
            counts.insert(format!("{name}: races that the first writer has lost"), races as u64);
            if *has_catalog {
                let merges = TOPICS.iter().map(|topic| Ok(count_merges(&self.lake.metadata(name, topic)?) as u64));
                counts.insert(format!("{name}: merges of files"), merges.sum::<Result<u64>>()?);
            }
        }
        Ok(counts)
    }
}

/// None of these faults needs a person.
fn check_writer(writer: &mut CaptureProcess) -> Result<()> {
    let log = read_to_string(writer.process.log())?;
    let stops: Vec<&str> =
        log.lines().filter(|line| line.contains("has stopped") || line.contains("panicked")).collect();
    ensure!(stops.is_empty(), "a table has stopped:\n{}", stops.join("\n"));
    writer.process.check_running()
}

fn write_until(is_done: &AtomicBool, workload: &Mutex<Workload>) -> Result<()> {
    while !is_done.load(Ordering::Relaxed) {
        let mut workload = workload.lock();
        workload.write()?;
        MutexGuard::unlock_fair(workload);
        sleep(PAUSE);
    }
    Ok(())
}

#[test]
#[ignore = "takes ten minutes: make check-tables"]
fn each_committed_offset_is_in_each_table_once_after_ten_minutes_of_faults() -> Result<()> {
    let seed = seed()?;
    println!("seed {seed}");
    let (brokers, lake) = (kills::start_brokers_with(SETTINGS)?, Lake::start(seed)?);
    let registry = RegistryProcess::start(&["-b", &brokers.bootstrap()])?;
    let workload = Mutex::new(Workload::start(&brokers.bootstrap(), 3, &registry.api, seed)?);
    let mut programs = Programs { writers: Vec::new(), registry, lake, brokers, random: Random::new(seed) };
    programs.writers = programs.spawn_writers()?;
    programs.writers.iter_mut().try_for_each(CaptureProcess::wait_until_ready)?;

    let is_done = AtomicBool::new(false);
    let faults = scope(|scope| {
        let producer = scope.spawn(|| write_until(&is_done, &workload));
        let faults = programs.run_rounds(&workload);
        is_done.store(true, Ordering::Relaxed);
        producer.join().map_err(|_| anyhow!("the producer has panicked"))?.and(faults)
    })?;

    let mut workload = workload.into_inner();
    workload.read_topics()?;
    println!("{} committed transactions", workload.commits);
    let counts = programs.count_events(&faults, &workload)?;
    for (event, count) in &counts {
        println!("{count:5} {event}");
    }
    let mut problems = Vec::new();
    for (output, writer) in OUTPUTS.iter().zip(&programs.writers) {
        let outcome = programs.compare_tables(output, &workload).and_then(|()| {
            eventually(TIMEOUT, || {
                let tables = writer.api.tables()?;
                let mut all = tables.as_array().into_iter().flatten();
                ensure!(
                    all.all(|table| table["state"] == "Running" && table["maintenanceError"].is_null()),
                    "{tables}"
                );
                Ok(())
            })
        });
        problems
            .extend(outcome.err().map(|error| format!("{}: {error:#}\n{}", output.name, writer.process.log_tail())));
    }
    problems.extend(counts.iter().filter(|(_, count)| **count == 0).map(|(event, _)| format!("no {event}")));
    ensure!(problems.is_empty(), "seed {seed}:\n{}", problems.join("\n"));
    Ok(())
}
