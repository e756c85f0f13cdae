// SPDX-License-Identifier: Apache-2.0
//! Kills one of three brokers after another while clients write and read. No acknowledged record may be lost,
//! duplicated or out of order, and a consumer group must read all records.
//!
//! `make check-failover` runs the long form. To diagnose a failure: the test prints the seed and each kill,
//! `ODRADEK_CHECK_KEEP=1` keeps data and logs, and `ODRADEK_CHECK_LOG_LEVEL=info` logs more.

use crate::numbered::{check_records, load, seed, topic};
use anyhow::{Context, Result, ensure};
use odradek_client_tests::kills;
use odradek_client_tests::native::{self, RecordingProducer};
use odradek_harness::{BrokerStatus, DevCluster, Flavor, JavaTools, Random};
use parking_lot::{Mutex, MutexGuard};
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::message::Message;
use rdkafka::{Offset, TopicPartitionList};
use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

const TOPIC: &str = "failed-over";
const JAVA_TOPIC: &str = "failed-over-java";
const GROUP: &str = "movers";
const PARTITIONS: i32 = 6;
const REPLICAS: i32 = 3;
/// Timeout until all replicas are in sync, after the creation of `__consumer_offsets` or the restart of a broker.
const IN_SYNC_TIMEOUT: Duration = Duration::from_mins(1);
/// More than twenty kills can take within their own timeouts.
const JAVA_TIMEOUT: Duration = Duration::from_mins(45);

/// The progress of all members of the group together.
#[derive(Debug, Default)]
struct GroupProgress {
    /// The offset after the highest one that a member has read.
    next: HashMap<i32, i64>,
    records: u64,
    commits: u64,
}

struct GroupOfTwo {
    bootstrap: String,
    progress: Mutex<GroupProgress>,
    stop: AtomicBool,
}

impl GroupOfTwo {
    fn progress(&self) -> MutexGuard<'_, GroupProgress> {
        self.progress.lock()
    }

    /// Reads and commits as one member. A member continues at a committed offset, so an offset after `next` means
    /// that no member has read a record.
    fn read_as_member(&self) -> Result<()> {
        let settings = [("session.timeout.ms", "10000"), ("heartbeat.interval.ms", "500")];
        let consumer = native::consumer(&self.bootstrap, GROUP, &settings)?;
        consumer.subscribe(&[TOPIC])?;
        let mut own: HashMap<i32, i64> = HashMap::new();
        let mut last_commit = Instant::now();
        while !self.stop.load(Ordering::Relaxed) {
            // The client retries while a broker is down.
            if let Some(Ok(message)) = consumer.poll(Duration::from_millis(20)) {
                let (partition, offset) = (message.partition(), message.offset());
                let mut progress = self.progress();
                let next = progress.next.entry(partition).or_insert(0);
                ensure!(
                    offset <= *next,
                    "partition {partition}: the group read offset {offset} after {next}, exclusive"
                );
                *next = (*next).max(offset + 1);
                progress.records += 1;
                own.insert(partition, offset + 1);
            }
            if last_commit.elapsed() > Duration::from_millis(200) && !own.is_empty() {
                self.commit(&consumer, &mut own)?;
                last_commit = Instant::now();
            }
        }
        Ok(())
    }

    fn commit(&self, consumer: &BaseConsumer, own: &mut HashMap<i32, i64>) -> Result<()> {
        // Only for partitions that are still assigned to this member, since their new owner may have read more.
        let assigned = consumer.assignment()?;
        own.retain(|partition, _| assigned.find_partition(TOPIC, *partition).is_some());
        if own.is_empty() {
            return Ok(());
        }
        let mut list = TopicPartitionList::new();
        for (partition, offset) in own.iter() {
            list.add_partition_offset(TOPIC, *partition, Offset::Offset(*offset))?;
        }
        if consumer.commit(&list, CommitMode::Sync).is_ok() {
            self.progress().commits += 1;
        }
        Ok(())
    }

    /// Waits until the group has read to the end of every partition.
    fn wait_for_the_end(&self) -> Result<()> {
        let deadline = Instant::now() + Duration::from_mins(1);
        for partition in 0..PARTITIONS {
            let (_, end) = native::offsets(&self.bootstrap, TOPIC, partition)?;
            loop {
                let next = self.progress().next.get(&partition).copied().unwrap_or(0);
                if next >= end {
                    break;
                }
                ensure!(Instant::now() < deadline, "partition {partition}: the group is at {next} of {end}");
                std::thread::sleep(Duration::from_millis(20));
            }
        }
        Ok(())
    }
}

/// Kills and restarts one broker after another, and prints the effects.
#[expect(clippy::print_stdout, reason = "the schedule of a run helps to diagnose its failure")]
fn kill_brokers(cluster: &DevCluster, producer: &RecordingProducer, random: &mut Random, kills: u32) -> Result<()> {
    for round in 1..=kills {
        std::thread::sleep(Duration::from_millis(random.between(200, 1_500)));
        let brokers = cluster.list()?;
        let victim = victim(&brokers, random)?;
        let down = Duration::from_millis(random.between(0, 3_000));
        let _ = producer.deliveries().take_longest_gap();
        let context = || format!("kill {round} of {kills}, broker {}", victim.id);
        cluster.kill(victim.id).with_context(context)?;
        std::thread::sleep(down);
        let restart = Instant::now();
        cluster.restart(victim.id).with_context(context)?;
        let restart = restart.elapsed();
        let in_sync = cluster.wait_until_in_sync(IN_SYNC_TIMEOUT).with_context(context)?;
        println!(
            "kill {round:2}: broker {}{}, led {:2}, down {:4} ms, started in {:4} ms, in sync {:5} ms later, longest gap \
             {:5} ms",
            victim.id,
            if victim.controller { " (controller)" } else { "" },
            victim.leaders,
            down.as_millis(),
            restart.as_millis(),
            in_sync.as_millis(),
            producer.deliveries().take_longest_gap().as_millis()
        );
    }
    Ok(())
}

/// Every third kill hits the controller, the others any broker.
fn victim<'a>(brokers: &'a [BrokerStatus], random: &mut Random) -> Result<&'a BrokerStatus> {
    ensure!(brokers.iter().all(|broker| broker.state == "running"), "not all brokers run: {brokers:?}");
    let controller = brokers.iter().find(|broker| broker.controller);
    match controller {
        Some(controller) if random.between(0, 3) == 0 => Ok(controller),
        _ => Ok(&brokers[random.between(0, brokers.len() as u64) as usize]),
    }
}

/// Runs a producer and a group of the Java client until the stop file exists, and returns their output.
fn java_clients(bootstrap: &str, stop_file: &std::path::Path) -> Result<String> {
    let mut tools = JavaTools::start()?;
    let stop = stop_file.to_str().context("temporary folder's name")?;
    let run = tools.run_within(JAVA_TIMEOUT, "FailoverChecks", &[bootstrap, JAVA_TOPIC, stop], "")?;
    Ok(run.succeeded("FailoverChecks")?.stdout)
}

#[expect(clippy::print_stdout, reason = "the seed repeats the schedule of a failed run")]
fn check_failover(kills: u32, with_java: bool) -> Result<()> {
    if Flavor::from_environment()? == Flavor::ApacheKafka {
        println!("skipped: the brokers of this test are `odradek dev`");
        return Ok(());
    }
    let seed = seed()?;
    println!("ODRADEK_CHECK_SEED={seed}");
    let mut random = Random::new(seed);
    let begun = Instant::now();
    let cluster = DevCluster::start(3, &[])?;
    println!("three brokers serve after {} ms", begun.elapsed().as_millis());
    let bootstrap = cluster.bootstrap();
    for topic in [TOPIC, JAVA_TOPIC] {
        let settings = [("min.insync.replicas", "2")];
        native::create_replicated_topic(&bootstrap, topic, PARTITIONS, REPLICAS, &settings)?;
    }
    let written = topic(&bootstrap, TOPIC, PARTITIONS);
    let producer = RecordingProducer::new(&bootstrap, &[("linger.ms", "2")])?;
    let stop_load = AtomicBool::new(false);
    let group = GroupOfTwo { bootstrap: bootstrap.clone(), progress: Mutex::default(), stop: AtomicBool::new(false) };
    let stop_folder = tempfile::tempdir()?;
    let stop_java = stop_folder.path().join("stop");
    let sent_records = AtomicU64::new(0);
    let outcome = std::thread::scope(|scope| -> Result<()> {
        let loader = scope.spawn(|| load(&producer, &written, &stop_load));
        let members = [scope.spawn(|| group.read_as_member()), scope.spawn(|| group.read_as_member())];
        let java = with_java.then(|| scope.spawn(|| java_clients(&bootstrap, &stop_java)));
        let rounds = (|| {
            // Before the first kill `__consumer_offsets` must exist, with a commit to continue at.
            let deadline = Instant::now() + IN_SYNC_TIMEOUT;
            while group.progress().commits == 0 {
                ensure!(Instant::now() < deadline, "the group commits nothing: {:?}", group.progress());
                std::thread::sleep(Duration::from_millis(20));
            }
            cluster.wait_until_in_sync(IN_SYNC_TIMEOUT)?;
            kill_brokers(&cluster, &producer, &mut random, kills)
        })();
        // Also after an error, since the scope waits for these threads.
        stop_load.store(true, Ordering::Relaxed);
        std::fs::write(&stop_java, "")?;
        let sent = loader.join().map_err(|_| anyhow::anyhow!("the load panicked"))?;
        let read_to_the_end =
            if rounds.is_ok() { producer.flush().and_then(|()| group.wait_for_the_end()) } else { Ok(()) };
        group.stop.store(true, Ordering::Relaxed);
        for member in members {
            member.join().map_err(|_| anyhow::anyhow!("a member panicked"))?.context("a member of the group")?;
        }
        if let Some(java) = java {
            let java = java.join().map_err(|_| anyhow::anyhow!("the thread of the Java clients panicked"))?;
            // If a broker has not restarted, that error explains those of the clients.
            if rounds.is_ok() {
                print!("{}", java.context("Java clients")?);
            }
        }
        rounds?;
        read_to_the_end?;
        sent_records.store(u64::from(sent?), Ordering::Relaxed);
        Ok(())
    });
    let checked = outcome.and_then(|()| {
        let sent = u32::try_from(sent_records.load(Ordering::Relaxed))?;
        let deliveries = producer.deliveries();
        ensure!(
            deliveries.failed.is_empty(),
            "{} records failed, first {:?}",
            deliveries.failed.len(),
            deliveries.failed.first()
        );
        check_records(&written, &deliveries.acknowledged, sent)?;
        let progress = group.progress();
        println!(
            "{kills} kills: {sent} records acknowledged and in the log once; the group read {} and committed {} times",
            progress.records, progress.commits
        );
        Ok(())
    });
    if let Err(error) = checked {
        let state = cluster.list().map_or_else(|error| format!("{error:#}"), |brokers| format!("{brokers:#?}"));
        // Dropping the cluster in a panic prints its log.
        panic!("seed {seed}: {error:?}\nbrokers: {state}");
    }
    let stopping = cluster.stop()?;
    println!("stopped in {} ms", stopping.as_millis());
    Ok(())
}

#[test]
fn no_acknowledged_record_is_lost_when_brokers_are_killed() -> Result<()> {
    check_failover(3, false)
}

#[test]
#[ignore = "takes minutes: make check-failover"]
fn no_acknowledged_record_is_lost_in_twenty_kills_with_java_clients() -> Result<()> {
    check_failover(kills::count_or(20)?, true)
}
