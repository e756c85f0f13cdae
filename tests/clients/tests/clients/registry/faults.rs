// SPDX-License-Identifier: Apache-2.0
//! Kills or pauses one of two registries and three brokers every 10 s while 20 clients register 2,000 schemas. No id may have
//! two schemas, no acknowledged version may be lost, and all instances must be equal, also a new one.
//!
//! `ODRADEK_CHECK_SEED` repeats the order of the faults, and `ODRADEK_CHECK_KEEP=1` keeps data and logs.

#![expect(clippy::print_stdout, reason = "the schedule of a run helps to diagnose its failure")]

use crate::numbered::seed;
use anyhow::{Context, Result, bail, ensure};
use odradek_client_tests::native;
use odradek_harness::{BrokerProcesses, ClusterOptions, Flavor, Random, RegistryApi, RegistryProcess, eventually};
use rdkafka::consumer::Consumer;
use rdkafka::{Message, Offset, TopicPartitionList};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::{Duration, Instant};

const TOPIC: &str = "_schemas";
const CLIENTS: u32 = 20;
const SCHEMAS: u32 = 2_000;
/// Clients with neighbouring numbers write to the same subject at the same time.
const SUBJECTS: u32 = 97;
const FAULT_INTERVAL: Duration = Duration::from_secs(10);
/// Longer than the session of a registry, so that a paused leader wakes up beside its successor.
const FAULT_DURATION: Duration = Duration::from_millis(8_500);
/// Shorter than a pause, so that a paused instance has requests that their clients have repeated elsewhere.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// For one registration with all its retries, and for the recovery at the end.
const TIMEOUT: Duration = Duration::from_mins(3);

#[derive(Clone, Copy, Debug)]
enum Victim {
    Leader,
    Follower,
    Broker(i32),
}

/// Each is killed once and paused once.
const VICTIMS: [Victim; 6] =
    [Victim::Leader, Victim::Leader, Victim::Follower, Victim::Broker(0), Victim::Broker(1), Victim::Broker(2)];

/// The subject, the number of the version, the id and the text.
type Version = (String, i64, i64, String);

fn version_in(value: &Value) -> Result<Version> {
    let text = |name: &str| value[name].as_str().map(str::to_owned).with_context(|| format!("no {name}: {value}"));
    let number = |name: &str| value[name].as_i64().with_context(|| format!("no {name}: {value}"));
    Ok((text("subject")?, number("version")?, number("id")?, text("schema")?))
}

fn sleep_until(time: Instant) {
    std::thread::sleep(time.saturating_duration_since(Instant::now()));
}

struct Workload {
    apis: [RegistryApi; 2],
    start: Instant,
    has_failed: AtomicBool,
    acknowledged: AtomicU32,
    retries: AtomicU32,
    /// Acknowledged schemas that the other instance returned at once.
    cross_reads: AtomicU32,
}

impl Workload {
    /// Registers the client's share of the schemas, spread over the time of the faults.
    fn run_client(&self, client: u32) -> Result<Vec<Version>> {
        let duration = FAULT_INTERVAL * 2 * VICTIMS.len() as u32;
        let (mut instance, mut versions) = (client as usize % 2, Vec::new());
        for number in (client..SCHEMAS).step_by(CLIENTS as usize) {
            if self.has_failed.load(Ordering::Relaxed) {
                break;
            }
            sleep_until(self.start + duration * (number - number % 4) / SCHEMAS);
            let version = self.register(number, &mut instance)?;
            self.acknowledged.fetch_add(1, Ordering::Relaxed);
            let other = self.apis[1 - instance].with_timeout(Duration::from_secs(1));
            if let Ok((status @ ..500, found)) = other.call(&format!("GET /schemas/ids/{}", version.2), &Value::Null) {
                ensure!(found["schema"] == version.3, "the other instance has {status} {found} for {version:?}");
                self.cross_reads.fetch_add(1, Ordering::Relaxed);
                instance = 1 - instance;
            }
            versions.push(version);
        }
        Ok(versions)
    }

    /// Retries at the other instance, as Confluent's clients do.
    fn register(&self, number: u32, instance: &mut usize) -> Result<Version> {
        let subject = format!("s{:02}", number / 2 % SUBJECTS);
        let text =
            format!(r#"{{"type":"record","name":"R","fields":[{{"name":"f{number}","type":"int","default":0}}]}}"#);
        let deadline = Instant::now() + TIMEOUT;
        loop {
            match self.apis[*instance].call(&format!("POST /subjects/{subject}/versions"), &json!({"schema": text})) {
                Ok((200, reply)) => {
                    return version_in(
                        &json!({"subject": subject, "version": reply["version"], "id": reply["id"], "schema": text}),
                    );
                }
                Ok((408 | 429 | 500.., _)) | Err(_) if Instant::now() < deadline => {}
                outcome => bail!("schema {number} at instance {instance}: {outcome:?}"),
            }
            *instance = 1 - *instance;
            self.retries.fetch_add(1, Ordering::Relaxed);
            sleep_until(Instant::now() + Duration::from_millis(200));
        }
    }

    fn note_failure<T>(&self, result: Result<T>) -> Result<T> {
        result.inspect_err(|_| self.has_failed.store(true, Ordering::Relaxed))
    }
}

fn leader(registries: &[RegistryProcess]) -> Result<usize> {
    eventually(TIMEOUT, || {
        let leads = |registry: &RegistryProcess| Ok(registry.metric("odradek_registry_leader")? > 0.0);
        let flags = registries.iter().map(leads).collect::<Result<Vec<bool>>>()?;
        ensure!(flags[0] != flags[1], "not exactly one leader: {flags:?}");
        Ok(usize::from(flags[1]))
    })
}

fn inject_faults(brokers: &mut BrokerProcesses, registries: &mut [RegistryProcess], workload: &Workload) -> Result<()> {
    let seed = seed()?;
    println!("seed {seed}");
    let mut random = Random::new(seed);
    let mut faults: Vec<_> = VICTIMS.into_iter().flat_map(|victim| [(victim, true), (victim, false)]).collect();
    faults.sort_by_cached_key(|_| random.next_u64());
    for (victim, is_kill) in faults.into_iter().take_while(|_| !workload.has_failed.load(Ordering::Relaxed)) {
        let index = match victim {
            Victim::Leader => leader(registries)?,
            Victim::Follower => 1 - leader(registries)?,
            Victim::Broker(_) => 0,
        };
        let (registry, start) = (&mut registries[index], Instant::now());
        let (action, count) = (if is_kill { "kill" } else { "pause" }, workload.acknowledged.load(Ordering::Relaxed));
        println!("{:>3} s, {count:>4} schemas: {action} {victim:?}", workload.start.elapsed().as_secs());
        match (victim, is_kill) {
            (Victim::Broker(id), true) => brokers.kill(id)?,
            (Victim::Broker(id), false) => brokers.pause(id)?,
            (_, true) => registry.process.kill(),
            (_, false) => registry.process.signal(Signal::STOP)?,
        }
        sleep_until(start + if is_kill { FAULT_DURATION / 2 } else { FAULT_DURATION });
        match (victim, is_kill) {
            (Victim::Broker(id), true) => brokers.start(id)?,
            (Victim::Broker(id), false) => brokers.resume(id)?,
            (_, true) => registry.restart()?,
            (_, false) => registry.process.signal(Signal::CONT)?,
        }
        sleep_until(start + FAULT_INTERVAL);
        brokers.check_running()?;
        registries.iter_mut().try_for_each(|registry| registry.process.check_running())?;
    }
    Ok(())
}

/// Reads the topic with librdkafka, which also shows the versions that a later record has overwritten.
fn versions_in_log(bootstrap: &str) -> Result<Vec<Version>> {
    let (_, end) = native::offsets(bootstrap, TOPIC, 0)?;
    let consumer = native::consumer(bootstrap, "checker", &[])?;
    let mut partitions = TopicPartitionList::new();
    partitions.add_partition_offset(TOPIC, 0, Offset::Beginning)?;
    consumer.assign(&partitions)?;
    let mut versions = Vec::new();
    loop {
        let record = consumer.poll(TIMEOUT).context("the log ends early")??;
        let key: Value = serde_json::from_slice(record.key().unwrap_or_default())?;
        if key["keytype"] != "NOOP" {
            let value = record.payload().with_context(|| format!("a tombstone: {key}"))?;
            versions.push(version_in(&serde_json::from_slice(value)?)?);
        }
        if record.offset() + 1 >= end {
            return Ok(versions);
        }
    }
}

fn check_versions(found: &[Version], acknowledged: &BTreeSet<Version>) -> Result<()> {
    let mut texts = BTreeMap::new();
    for version @ (_, _, id, text) in found {
        let other = texts.insert(id, text);
        ensure!(other.is_none(), "id {id} is used twice: {text} and {other:?}");
        ensure!(acknowledged.contains(version), "never acknowledged: {version:?}");
    }
    let lost: Vec<_> = acknowledged.iter().filter(|(_, _, id, text)| texts.get(id) != Some(&text)).collect();
    ensure!(lost.is_empty(), "{} acknowledged versions are lost, such as {:?}", lost.len(), lost[0]);
    Ok(())
}

#[test]
#[ignore = "takes minutes: make check-registry"]
fn no_id_has_two_schemas_and_no_version_is_lost_when_processes_are_killed_and_paused() -> Result<()> {
    let mut brokers = BrokerProcesses::start_local(Flavor::from_environment()?, ClusterOptions::default())?;
    let bootstrap = brokers.bootstrap();
    let start_registry = || RegistryProcess::start(&["-b", &bootstrap]);
    let mut registries = vec![start_registry()?, start_registry()?];
    leader(&registries)?;
    // With this header, the reply to a registration has the version.
    let api = |index: usize| registries[index].api.with_header("Confluent-Accept-Unknown-Properties: true");
    let workload = &Workload {
        apis: [0, 1].map(|index| api(index).with_timeout(REQUEST_TIMEOUT)),
        start: Instant::now(),
        has_failed: AtomicBool::new(false),
        acknowledged: AtomicU32::new(0),
        retries: AtomicU32::new(0),
        cross_reads: AtomicU32::new(0),
    };
    let mut acknowledged = BTreeSet::new();
    std::thread::scope(|scope| {
        let spawn = |client| scope.spawn(move || workload.note_failure(workload.run_client(client)));
        let clients: Vec<_> = (0..CLIENTS).map(spawn).collect();
        sleep_until(workload.start + Duration::from_secs(1));
        workload.note_failure(inject_faults(&mut brokers, &mut registries, workload))?;
        for client in clients {
            acknowledged.extend(client.join().expect("a client has panicked")?);
        }
        anyhow::Ok(())
    })
    .with_context(|| registries.iter().map(|registry| registry.process.log_tail()).collect::<Vec<_>>().join("\n\n"))?;

    let [retries, cross_reads] = [&workload.retries, &workload.cross_reads].map(|count| count.load(Ordering::Relaxed));
    let seconds = workload.start.elapsed().as_secs();
    println!(
        "{} schemas in {seconds} s, {retries} retries, {cross_reads} read at the other instance",
        acknowledged.len()
    );
    ensure!(acknowledged.len() == SCHEMAS as usize && retries > 0 && cross_reads > 0, "the run has tested too little");
    brokers.wait_until_in_sync(TIMEOUT)?;
    check_versions(&versions_in_log(&bootstrap)?, &acknowledged).context("the log")?;
    registries.push(start_registry()?);
    for (index, registry) in registries.iter().enumerate() {
        let mut found = Vec::new();
        for subject in 0..SUBJECTS {
            let list = eventually(TIMEOUT, || {
                registry.api.get(&format!("/schemas?subjectPrefix=s{subject:02}&deleted=true"))
            })?;
            found.extend(list.as_array().context("no list")?.iter().map(version_in).collect::<Result<Vec<_>>>()?);
        }
        check_versions(&found, &acknowledged).with_context(|| format!("instance {index}"))?;
    }
    Ok(())
}

/// A reader that stays with a former leader sees each record only after that broker's next fetch, 500 ms later.
#[test]
#[ignore = "asserts a speed: make check-registry"]
fn writes_stay_fast_after_the_preferred_leader_has_returned() -> Result<()> {
    let mut brokers = BrokerProcesses::start_local(Flavor::from_environment()?, ClusterOptions::default())?;
    let registry = RegistryProcess::start(&["-b", &brokers.bootstrap()])?;
    let write = || {
        let start = Instant::now();
        eventually(TIMEOUT, || registry.api.succeed("PUT /config", &json!({"compatibility": "FULL"})))?;
        anyhow::Ok(start.elapsed())
    };
    write()?;
    for id in brokers.ids() {
        brokers.terminate(id)?;
        write()?;
        brokers.start(id)?;
        brokers.wait_until_ready()?;
        brokers.wait_until_in_sync(TIMEOUT)?;
        brokers.elect_preferred_leaders()?;
        let mut times = (0..21).map(|_| write()).collect::<Result<Vec<_>>>()?;
        times.sort();
        let median = times[times.len() / 2];
        println!("a write takes {median:?} after the restart of broker {id}");
        ensure!(median < Duration::from_millis(450), "writes are slow: {times:?}");
    }
    Ok(())
}
