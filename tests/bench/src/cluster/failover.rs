// SPDX-License-Identifier: Apache-2.0
//! Kills and stops brokers while a producer writes to all partitions, and measures the longest gap: the longest
//! time without an acknowledgement of any single partition.

use super::{MetadataWatch, create, elect_preferred_leaders, restart, start};
use crate::figures::{Goal, Measure};
use crate::say;
use crate::steady::{self, SteadyLoad, SteadyProducer, Window};
use anyhow::{Context, Result, ensure};
use odradek_harness::{BrokerProcesses, Flavor};
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::types::RDKafkaErrorCode;
use rdkafka::{Offset, TopicPartitionList};
use serde::Serialize;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

const TOPIC: &str = "written-continuously";
const PARTITIONS: i32 = 12;
/// Each partition gets a record every 6 ms, which is the resolution of a gap.
const INTERVAL: Duration = Duration::from_micros(500);
const VALUE_BYTES: usize = 100;
/// Pause before each event, so that clients have recovered from the previous one.
const PAUSE_BEFORE: Duration = Duration::from_millis(1_500);
/// How long gaps are measured after all partitions have acknowledged again.
const PAUSE_AFTER: Duration = Duration::from_millis(300);
/// Timeout of a failover. Apache Kafka's session alone is 9 s.
const FAILOVER_TIMEOUT: Duration = Duration::from_mins(2);

/// How many events are measured.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct FailoverPlan {
    /// Kills of a leader that is not the controller, and as many kills of the controller.
    pub(crate) odradek_kills: u32,
    /// Each takes half a minute.
    pub(crate) kafka_kills: u32,
    /// Stops of each of the three brokers.
    pub(crate) odradek_stops: u32,
    pub(crate) kafka_stops: u32,
}

impl FailoverPlan {
    pub(crate) fn new(quick: bool) -> Self {
        if quick {
            Self { odradek_kills: 2, kafka_kills: 1, odradek_stops: 1, kafka_stops: 0 }
        } else {
            Self { odradek_kills: 10, kafka_kills: 3, odradek_stops: 2, kafka_stops: 1 }
        }
    }
}

/// Seconds or counts, one value for each event.
#[derive(Debug, Default)]
struct FailoverResults {
    leader_killed: Vec<f64>,
    /// Gaps of partitions with another leader than the killed controller.
    controller_killed: Vec<f64>,
    /// Gaps of partitions that the killed controller led.
    controller_and_leader_killed: Vec<f64>,
    /// Time until the Lease was acquired; only for Odradek.
    lease_acquired: Vec<f64>,
    /// Time until another broker was the controller.
    controller_elected: Vec<f64>,
    stopped: Vec<f64>,
    failed_records: Vec<f64>,
    consumer_errors: Vec<f64>,
}

pub(crate) fn settings(plan: &FailoverPlan) -> Vec<String> {
    let client: Vec<String> = steady::SETTINGS.iter().map(|(name, value)| format!("{name}={value}")).collect();
    vec![format!(
        "failover: {PARTITIONS} partitions with 3 replicas, min.insync.replicas=2; a record of {VALUE_BYTES} bytes to \
         each partition every {} ms, acks=all {}; a gap is the longest time without an acknowledgement of any single \
         partition; all leaders are the preferred ones before each event; kills of each kind: {} for Odradek, {} for \
         Apache Kafka; clean stops of each broker: {} and {}",
        (INTERVAL * PARTITIONS as u32).as_millis(),
        client.join(" "),
        plan.odradek_kills,
        plan.kafka_kills,
        plan.odradek_stops,
        plan.kafka_stops
    )]
}

pub(crate) fn measure(plan: &FailoverPlan) -> Result<Vec<Measure>> {
    let kafka = one(Flavor::ApacheKafka, plan.kafka_kills, plan.kafka_stops).context("Apache Kafka")?;
    let odradek = one(Flavor::Odradek, plan.odradek_kills, plan.odradek_stops).context("Odradek")?;
    let measure = |name: &str, unit, figure: fn(&FailoverResults) -> &[f64]| {
        Measure::new(name, unit).of(figure(&odradek), figure(&kafka), |value| *value)
    };
    let with_kill_goals =
        |measure: Measure| measure.with_goal(Goal::MedianAtMost(1.0)).with_goal(Goal::NinetiethAtMost(2.0));
    Ok(vec![
        with_kill_goals(measure("leader killed: longest gap", "s", |results| &results.leader_killed))
            .with_key("failover"),
        with_kill_goals(measure("controller killed: longest gap of partitions with other leaders", "s", |results| {
            &results.controller_killed
        })),
        with_kill_goals(measure("controller killed: longest gap of partitions that it led", "s", |results| {
            &results.controller_and_leader_killed
        })),
        measure("controller killed: time until the Lease was acquired", "s", |results| &results.lease_acquired),
        measure("controller killed: time until there was another controller", "s", |results| {
            &results.controller_elected
        }),
        measure("broker stopped: longest gap", "s", |results| &results.stopped).with_goal(Goal::EveryAtMost(0.3)),
        measure("broker stopped: failed records", "", |results| &results.failed_records)
            .with_goal(Goal::EveryAtMost(0.0)),
        measure("broker stopped: consumer errors, except closed connections", "", |results| &results.consumer_errors)
            .with_goal(Goal::EveryAtMost(0.0)),
    ])
}

fn one(flavor: Flavor, kills: u32, stops: u32) -> Result<FailoverResults> {
    if kills + stops == 0 {
        return Ok(FailoverResults::default());
    }
    let mut brokers = start(flavor)?;
    create(&brokers, TOPIC, PARTITIONS)?;
    let load =
        SteadyLoad { topic: TOPIC.to_owned(), partitions: PARTITIONS, interval: INTERVAL, value_bytes: VALUE_BYTES };
    let producer = SteadyProducer::start(&brokers.bootstrap(), load)?;
    let mut results = FailoverResults::default();
    // Stops are first, since a rolling restart usually finds a cluster without recent failures.
    for round in 0..stops {
        for id in brokers.ids() {
            stop(&mut brokers, &producer, id, &mut results).with_context(|| format!("stop of {id}, round {round}"))?;
        }
    }
    for round in 0..kills {
        kill_leader(&mut brokers, &producer, &mut results).with_context(|| format!("kill {round} of a leader"))?;
        kill_controller(&mut brokers, &producer, &mut results)
            .with_context(|| format!("kill {round} of the controller"))?;
    }
    let acknowledged = producer.finish()?;
    say(&format!(
        "{flavor:?}: {acknowledged} records acknowledged during {stops} rounds of stops and {kills} rounds of kills"
    ));
    Ok(results)
}

fn kill_leader(brokers: &mut BrokerProcesses, producer: &SteadyProducer, results: &mut FailoverResults) -> Result<()> {
    elect_preferred_leaders(brokers, TOPIC)?;
    std::thread::sleep(PAUSE_BEFORE);
    let watch = MetadataWatch::new(&brokers.bootstrap())?;
    let controller = brokers.controller()?;
    let before = watch.partitions(TOPIC)?;
    let led = |id: i32| before.iter().filter(|partition| partition.leader == id).count();
    let victim =
        brokers.ids().into_iter().filter(|id| *id != controller).max_by_key(|id| led(*id)).context("brokers")?;
    if led(victim) == 0 && brokers.flavor() == Flavor::ApacheKafka {
        say(&format!("{:?}: no leader killed, since only the controller leads partitions", brokers.flavor()));
        return Ok(());
    }
    ensure!(led(victim) > 0, "only the controller leads partitions: {before:?}");
    producer.begin_window();
    let killed = Instant::now();
    brokers.kill(victim)?;
    wait_for_failover(&watch, producer, victim, killed + FAILOVER_TIMEOUT)?;
    let gap = longest_gap(&producer.window(), |_| true);
    say(&format!(
        "{:?}: leader {victim} of {} partitions killed, longest gap {gap:.3} s",
        brokers.flavor(),
        led(victim)
    ));
    results.leader_killed.push(gap);
    restart(brokers, victim)
}

fn kill_controller(
    brokers: &mut BrokerProcesses,
    producer: &SteadyProducer,
    results: &mut FailoverResults,
) -> Result<()> {
    elect_preferred_leaders(brokers, TOPIC)?;
    std::thread::sleep(PAUSE_BEFORE);
    let watch = MetadataWatch::new(&brokers.bootstrap())?;
    let victim = brokers.controller()?;
    let before = watch.partitions(TOPIC)?;
    let led = before.iter().filter(|partition| partition.leader == victim).count();
    ensure!(led > 0 || brokers.flavor() == Flavor::ApacheKafka, "the controller leads no partition: {before:?}");
    let lease_before = lease_transitions(&brokers.lease_file());
    producer.begin_window();
    let killed = Instant::now();
    brokers.kill(victim)?;
    let deadline = killed + FAILOVER_TIMEOUT;
    let (mut lease_acquired, mut controller_elected) = (None, None);
    while controller_elected.is_none() {
        ensure!(Instant::now() < deadline, "no other controller within {FAILOVER_TIMEOUT:?}");
        if lease_acquired.is_none()
            && lease_before.is_some()
            && lease_transitions(&brokers.lease_file()) != lease_before
        {
            lease_acquired = Some(killed.elapsed().as_secs_f64());
        }
        // Never the killed broker, since it does not run.
        controller_elected = brokers.current_controller().map(|_| killed.elapsed().as_secs_f64());
        std::thread::sleep(Duration::from_millis(1));
    }
    wait_for_failover(&watch, producer, victim, deadline)?;
    let window = producer.window();
    let others = longest_gap(&window, |partition| before[partition].leader != victim);
    let own = longest_gap(&window, |partition| before[partition].leader == victim);
    let controller = controller_elected.unwrap_or_default();
    say(&format!(
        "{:?}: controller {victim} killed, which led {led} partitions: longest gap {own:.3} s of those, {others:.3} s \
         of the others; Lease acquired after {lease_acquired:.3?} s, another controller after {controller:.3} s",
        brokers.flavor(),
    ));
    results.controller_killed.push(others);
    if led > 0 {
        results.controller_and_leader_killed.push(own);
    }
    results.lease_acquired.extend(lease_acquired);
    results.controller_elected.push(controller);
    restart(brokers, victim)
}

/// Waits until the killed broker leads no partition and is in no ISR, and all partitions acknowledge again.
fn wait_for_failover(watch: &MetadataWatch, producer: &SteadyProducer, victim: i32, deadline: Instant) -> Result<()> {
    watch.wait_until_without(TOPIC, PARTITIONS, victim, deadline)?;
    let elected = Instant::now();
    while !producer.all_acknowledged_after(elected) {
        ensure!(Instant::now() < deadline, "a partition did not acknowledge within {FAILOVER_TIMEOUT:?}");
        std::thread::sleep(Duration::from_millis(5));
    }
    std::thread::sleep(PAUSE_AFTER);
    Ok(())
}

fn stop(
    brokers: &mut BrokerProcesses,
    producer: &SteadyProducer,
    id: i32,
    results: &mut FailoverResults,
) -> Result<()> {
    elect_preferred_leaders(brokers, TOPIC)?;
    std::thread::sleep(PAUSE_BEFORE);
    let watch = MetadataWatch::new(&brokers.bootstrap())?;
    let led = watch.partitions(TOPIC)?.iter().filter(|partition| partition.leader == id).count();
    let controller = brokers.controller()?;
    let reader = Reader::start(brokers)?;
    producer.begin_window();
    let (status, took) = brokers.terminate(id)?;
    // A JVM exits with 128 plus the number of the signal.
    ensure!(status.success() || status.code() == Some(143), "broker {id} exited with {status}");
    // The restart is included, since it belongs to a rolling restart.
    restart(brokers, id)?;
    std::thread::sleep(PAUSE_AFTER);
    let window = producer.window();
    let (gap, failed) = (longest_gap(&window, |_| true), window.failed.len());
    let (read, errors) = reader.finish()?;
    ensure!(read > 0, "the consumer read nothing");
    say(&format!(
        "{:?}: broker {id}{}, leader of {led} partitions, stopped within {:.1} s: longest gap {gap:.3} s, {failed} \
         records failed, {read} records read, {errors} consumer errors",
        brokers.flavor(),
        if id == controller { " (controller)" } else { "" },
        took.as_secs_f64(),
    ));
    results.stopped.push(gap);
    results.failed_records.push(failed as f64);
    results.consumer_errors.push(errors as f64);
    Ok(())
}

/// The longest gap of the selected partitions, in seconds.
fn longest_gap(window: &Window, is_selected: impl Fn(usize) -> bool) -> f64 {
    let selected = window.gaps.iter().enumerate().filter(|(partition, _)| is_selected(*partition));
    selected.map(|(_, gap)| gap.as_secs_f64()).fold(0.0, f64::max)
}

/// `leaseTransitions`; `None` if there is no Lease or it cannot be read.
fn lease_transitions(file: &Path) -> Option<i64> {
    let lease: serde_json::Value = serde_json::from_slice(&std::fs::read(file).ok()?).ok()?;
    lease.get("leaseTransitions")?.as_i64()
}

/// Reads the topic in a thread.
struct Reader {
    stop: Arc<AtomicBool>,
    thread: JoinHandle<(u64, u64)>,
}

impl Reader {
    fn start(brokers: &BrokerProcesses) -> Result<Self> {
        let mut configuration = crate::load::configuration(&brokers.bootstrap());
        configuration.set("group.id", "bench").set("enable.auto.commit", "false");
        let consumer: BaseConsumer = configuration.create()?;
        let mut assignment = TopicPartitionList::new();
        for partition in 0..PARTITIONS {
            assignment.add_partition_offset(TOPIC, partition, Offset::End)?;
        }
        consumer.assign(&assignment)?;
        let stop = Arc::<AtomicBool>::default();
        let stopped = Arc::clone(&stop);
        let thread = std::thread::spawn(move || {
            let (mut read, mut errors) = (0, 0);
            while !stopped.load(Ordering::Relaxed) {
                match consumer.poll(Duration::from_millis(50)) {
                    Some(Ok(_)) => read += 1,
                    // The client reports each closed connection and then reconnects.
                    Some(Err(error))
                        if error.rdkafka_error_code() == Some(RDKafkaErrorCode::BrokerTransportFailure) => {}
                    Some(Err(error)) => {
                        say(&format!("consumer error: {error}"));
                        errors += 1;
                    }
                    None => {}
                }
            }
            (read, errors)
        });
        Ok(Self { stop, thread })
    }

    /// Stops reading. Returns the numbers of records and errors.
    fn finish(self) -> Result<(u64, u64)> {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().map_err(|_| anyhow::anyhow!("the consumer's thread panicked"))
    }
}
