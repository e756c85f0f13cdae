// SPDX-License-Identifier: Apache-2.0
//! Writers transfer money between accounts in several partitions. They are killed, or lose their transactional id to a
//! successor. A reader with `read_committed` must see each transfer whole and once.

use crate::exactly_once::ledger::Ledger;
use crate::exactly_once::topic::{Isolation, Topic};
use anyhow::{Context, Result, anyhow, ensure};
use odradek_client_tests::{kills, native};
use odradek_harness::{Broker, BrokerProcesses, Flavor, Process, Random, StartOptions};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// Uses the transactions of KIP-98; the program in `go/transfers` those of KIP-890.
const LIBRDKAFKA: &str = env!("CARGO_BIN_EXE_odradek-transfers");
const PARTITIONS: i32 = 4;
const WRITERS: usize = 3;
/// Fewer transfers would not say much. Apache Kafka commits about 20 in a second on two busy processors.
const MINIMUM: u32 = 30;
/// Timeout until all transactions have ended. Those of the last writers end by their timeout, which the coordinator
/// checks every 10 s.
const TIMEOUT: Duration = Duration::from_mins(2);

/// How the writers run.
struct Workload<'a> {
    /// Its arguments are those of `src/bin/transfers.rs`.
    program: &'a Path,
    topic: &'a Topic,
    duration: Duration,
    /// Longer than an outage of a partition.
    transaction_timeout: Duration,
    /// Whether the writers abort instead of waiting for a slow partition. They also live longer, so that they see its recovery.
    is_impatient: bool,
}

struct Writers<'a> {
    workload: &'a Workload<'a>,
    folder: &'a Path,
    /// The number of processes of each writer so far.
    starts: [u32; WRITERS],
    running: Vec<Process>,
    /// Those whose transactional id has a successor.
    replaced: Vec<Process>,
}

impl<'a> Writers<'a> {
    fn start_all(workload: &'a Workload<'a>, folder: &'a Path) -> Result<Self> {
        let (running, replaced) = (Vec::new(), Vec::new());
        let mut writers = Self { workload, folder, starts: [0; WRITERS], running, replaced };
        for writer in 0..WRITERS {
            let process = writers.start(writer)?;
            writers.running.push(process);
        }
        Ok(writers)
    }

    fn start(&mut self, writer: usize) -> Result<Process> {
        let Topic { bootstrap, name, partitions } = self.workload.topic;
        let mut command = Command::new(self.workload.program);
        let timeout = self.workload.transaction_timeout.as_millis();
        command.args([bootstrap, *name]).args([partitions.to_string(), writer.to_string(), timeout.to_string()]);
        command.args(self.workload.is_impatient.then_some("--impatient"));
        let log = self.log(writer, self.starts[writer]);
        self.starts[writer] += 1;
        Process::start(&format!("writer {writer}"), command, &log)
    }

    fn log(&self, writer: usize, start: u32) -> PathBuf {
        self.folder.join(format!("writer-{writer}-{start}.log"))
    }

    /// Waits until each writer has committed this number of transfers.
    fn wait_for_transfers(&mut self, count: u32) -> Result<()> {
        let deadline = Instant::now() + TIMEOUT;
        for writer in 0..WRITERS {
            while self.acknowledged(writer)? < count {
                self.running[writer].check_running()?;
                ensure!(Instant::now() < deadline, "writer {writer} has no {count} transfers within {TIMEOUT:?}");
                std::thread::sleep(Duration::from_millis(20));
            }
        }
        Ok(())
    }

    /// Replaces one writer after another for the duration of the workload. Half of them are killed, the others continue until they notice
    /// their successors.
    fn replace(&mut self, random: &mut Random) -> Result<u32> {
        let begun = Instant::now();
        let mut count = 0;
        while begun.elapsed() < self.workload.duration {
            let factor = if self.workload.is_impatient { 8 } else { 1 };
            std::thread::sleep(factor * Duration::from_micros(random.between(300_000, 1_500_000)));
            let writer = random.between(0, WRITERS as u64) as usize;
            let running = &mut self.running[writer];
            running.check_running()?;
            // One that has not fenced its predecessor yet could fence its successor.
            let has_begun = std::fs::read_to_string(running.log())?.contains("continuing at");
            let is_killed = random.between(0, 2) == 0 || !has_begun;
            if is_killed {
                running.kill();
            }
            let successor = self.start(writer)?;
            let replaced = std::mem::replace(&mut self.running[writer], successor);
            if !is_killed {
                self.replaced.push(replaced);
            }
            count += 1;
        }
        Ok(count)
    }

    /// Kills all writers. Those that were replaced must have exited by themselves.
    fn finish(&mut self) -> Result<()> {
        for replaced in &mut self.replaced {
            // If its successor is stuck too, the brokers are the likely cause.
            let status = replaced.wait(TIMEOUT).with_context(|| {
                let logs: Vec<String> = self.running.iter().map(Process::log_tail).collect();
                let logs = logs.join("\n---\n");
                format!("a writer whose transactional id has a successor; the current writers printed:\n{logs}")
            })?;
            ensure!(!status.success(), "a writer ended without an error");
        }
        for writer in &mut self.running {
            writer.check_running()?;
            writer.kill();
        }
        Ok(())
    }

    /// The output of all processes of a writer.
    fn output(&self, writer: usize) -> Result<String> {
        (0..self.starts[writer]).map(|start| Ok(std::fs::read_to_string(self.log(writer, start))?)).collect()
    }

    /// The number after the last acknowledged transfer of a writer.
    ///
    /// # Errors
    /// A transfer was acknowledged twice, so the first commit was lost.
    fn acknowledged(&self, writer: usize) -> Result<u32> {
        let log = self.output(writer)?;
        let mut acknowledged = BTreeSet::new();
        for number in log.lines().filter_map(|line| line.strip_prefix("committed ")) {
            let number: u32 = number.parse()?;
            ensure!(acknowledged.insert(number), "transfer {number} of writer {writer} was committed twice");
        }
        Ok(acknowledged.last().map_or(0, |number| number + 1))
    }
}

/// Stops the writers, and compares the transfers in the log with the committed offsets and the acknowledgements.
#[expect(clippy::print_stdout, reason = "the numbers show that there was work")]
fn finish(writers: &mut Writers<'_>) -> Result<Ledger> {
    writers.finish()?;
    let topic = writers.workload.topic;
    let took = topic.wait_for_the_last_transaction(TIMEOUT)?;
    println!("the last transactions ended after {:.1} s", took.as_secs_f64());
    let ledger = Ledger::read(topic, Isolation::Committed, TIMEOUT)?;
    ledger.check()?;
    let offsets = native::committed_offsets(&topic.bootstrap, "transfers", topic.name, WRITERS as i32)?;
    let mut total = 0;
    for (writer, offset) in offsets.into_iter().enumerate() {
        let (count, acknowledged) = (ledger.transfers_of(writer as i32)?, writers.acknowledged(writer)?);
        println!("writer {writer}: {count} transfers, {acknowledged} acknowledged");
        ensure!(acknowledged <= count, "{acknowledged} acknowledged, but there are only {count}");
        ensure!(offset == Some(count.into()), "{count} transfers of writer {writer}, but offset {offset:?}");
        total += count;
    }
    ensure!(total >= MINIMUM, "there were only {total} transfers");
    if writers.workload.is_impatient {
        let output = (0..WRITERS).map(|writer| writers.output(writer)).collect::<Result<String>>()?;
        let [aborts, reused] = ["aborting", "unknown producer id"].map(|text| output.matches(text).count());
        println!("{aborts} transactions failed, {reused} of them because of a reused sequence number");
        ensure!(reused > 0, "no writer has used a sequence number again");
    }
    // Without transactions the same check fails.
    let uncommitted = Ledger::read(topic, Isolation::Uncommitted, TIMEOUT)?.check();
    println!("read_uncommitted: {}", uncommitted.err().context("no transaction was aborted")?);
    Ok(ledger)
}

/// Runs the writers, and checks what readers see meanwhile and afterwards.
#[expect(clippy::print_stdout, reason = "the seed repeats the schedule of a failed run")]
fn check_transfers(workload: &Workload<'_>) -> Result<()> {
    let seed = match std::env::var("ODRADEK_CHECK_SEED") {
        Ok(text) => text.parse().context("ODRADEK_CHECK_SEED")?,
        Err(_) => std::time::UNIX_EPOCH.elapsed()?.as_nanos() as u64,
    };
    println!("ODRADEK_CHECK_SEED={seed}");
    let folder = tempfile::tempdir()?;
    let mut writers = Writers::start_all(workload, folder.path())?;
    let (last, has_failed) = (OnceLock::new(), AtomicBool::new(false));
    std::thread::scope(|scope| {
        let reader = scope.spawn(|| {
            let is_last = |seen: &Ledger| {
                let is_complete = |(last, at): &(Ledger, Instant)| last == seen || at.elapsed() > TIMEOUT;
                last.get().is_some_and(is_complete) || has_failed.load(Ordering::Relaxed)
            };
            Ledger::follow(workload.topic, TIMEOUT, is_last)
        });
        let written = (|| {
            // The first transfers create the internal topics.
            writers.wait_for_transfers(1)?;
            let replaced = writers.replace(&mut Random::new(seed))?;
            println!("{replaced} writers replaced");
            writers.wait_for_transfers(MINIMUM.div_ceil(WRITERS as u32))?;
            last.set((finish(&mut writers)?, Instant::now())).map_err(|_| anyhow!("set once"))
        })();
        has_failed.store(written.is_err(), Ordering::Relaxed);
        let followed = reader.join().map_err(|_| anyhow!("the reader panicked"))?;
        written?;
        let (followed, snapshots) = followed?;
        ensure!(last.get().is_some_and(|(last, _)| *last == followed), "two readers have read different transfers");
        println!("{snapshots} consistent snapshots");
        Ok(())
    })
}

/// Pauses one broker after another for half a second, so that batches are appended but not acknowledged. Every fifth time, the
/// broker is killed instead of resumed.
fn pause_and_kill(brokers: &mut BrokerProcesses, duration: Duration) -> Result<()> {
    let begun = Instant::now();
    for (round, id) in (1_u32..).zip(brokers.ids().into_iter().cycle()).take_while(|_| begun.elapsed() < duration) {
        std::thread::sleep(Duration::from_millis(1_500));
        brokers.pause(id)?;
        std::thread::sleep(Duration::from_millis(500));
        if round.is_multiple_of(5) {
            brokers.kill(id)?;
            brokers.start(id)?;
            brokers.wait_until_ready()?;
            brokers.wait_until_in_sync(TIMEOUT)?;
        } else {
            brokers.resume(id)?;
        }
    }
    Ok(())
}

fn check_while_brokers_are_killed(program: &Path, is_impatient: bool) -> Result<()> {
    let mut brokers = kills::start_brokers()?;
    let topic = Topic { bootstrap: brokers.bootstrap(), name: "transfers", partitions: PARTITIONS };
    let settings = [("min.insync.replicas", "2")];
    native::create_replicated_topic(&topic.bootstrap, topic.name, PARTITIONS, 3, &settings)?;
    let duration = kills::KILL_INTERVAL * kills::count()?;
    let workload =
        Workload { program, topic: &topic, duration, transaction_timeout: Duration::from_secs(30), is_impatient };
    if !is_impatient {
        return kills::kill_during(&mut brokers, || check_transfers(&workload));
    }
    std::thread::scope(|scope| {
        let checked = scope.spawn(|| check_transfers(&workload));
        pause_and_kill(&mut brokers, duration)?;
        checked.join().map_err(|_| anyhow!("the check panicked"))?
    })
}

#[test]
fn transfers_of_killed_writers_are_whole_and_happen_once() -> Result<()> {
    let options = StartOptions { has_small_heap: true, ..StartOptions::default() };
    let broker = Broker::start_with(Flavor::from_environment()?, options)?;
    let topic = Topic { bootstrap: broker.bootstrap(), name: "transfers", partitions: PARTITIONS };
    native::create_topic(&topic.bootstrap, topic.name, PARTITIONS, &[])?;
    check_transfers(&Workload {
        program: Path::new(LIBRDKAFKA),
        topic: &topic,
        duration: Duration::from_secs(6),
        transaction_timeout: Duration::from_secs(4),
        is_impatient: false,
    })
}

#[test]
#[ignore = "takes minutes: make check-exactly-once"]
fn transfers_with_librdkafka_are_whole_while_brokers_are_killed() -> Result<()> {
    check_while_brokers_are_killed(Path::new(LIBRDKAFKA), false)
}

/// Apache Kafka takes a reused sequence number for a duplicate, and so cannot pass this test.
#[test]
#[ignore = "takes minutes: make check-exactly-once"]
fn transfers_with_librdkafka_are_whole_with_many_aborts_during_failovers() -> Result<()> {
    check_while_brokers_are_killed(Path::new(LIBRDKAFKA), true)
}

#[test]
#[ignore = "takes minutes, needs Go: make check-exactly-once"]
fn transfers_with_franz_go_are_whole_while_brokers_are_killed() -> Result<()> {
    let folder = tempfile::tempdir()?;
    check_while_brokers_are_killed(&crate::franz_go::build("./transfers", folder.path())?, false)
}
