// SPDX-License-Identifier: Apache-2.0
//! Kills a single broker (SIGKILL) under load, several times. No acknowledged record may be lost, moved,
//! duplicated or out of order, and a group must continue at its committed offsets.

use crate::numbered::{check_records, load, seed, topic};
use anyhow::{Context, Result, ensure};
use odradek_client_tests::native::{self, RecordingProducer};
use odradek_harness::{Broker, Random};
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::message::Message;
use rdkafka::{Offset, TopicPartitionList};
use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

const TOPIC: &str = "killed";
const GROUP: &str = "survivors";
const PARTITIONS: i32 = 3;
const KILLS: u32 = 10;

/// Successive members of a group. Each must continue at the committed offsets.
#[derive(Debug, Default)]
struct GroupReader {
    /// Offsets whose commit succeeded.
    committed: HashMap<i32, i64>,
    /// Positions of the present member, without partitions that it has not read yet.
    next: HashMap<i32, i64>,
    commits: u32,
    records: u32,
}

impl GroupReader {
    /// Reads and commits until `until` is true. The client retries while the broker is down.
    fn read(&mut self, consumer: &BaseConsumer, until: impl Fn() -> bool) -> Result<()> {
        let mut last_commit = Instant::now();
        while !until() {
            if let Some(Ok(message)) = consumer.poll(Duration::from_millis(20)) {
                let (partition, offset) = (message.partition(), message.offset());
                let expected = match self.next.get(&partition) {
                    Some(next) => *next,
                    None => self.committed.get(&partition).copied().unwrap_or(0),
                };
                ensure!(offset == expected, "partition {partition}: continued at offset {offset}, not at {expected}");
                self.next.insert(partition, offset + 1);
                self.records += 1;
            }
            if last_commit.elapsed() > Duration::from_millis(100) && !self.next.is_empty() {
                let mut list = TopicPartitionList::new();
                for (partition, offset) in &self.next {
                    list.add_partition_offset(TOPIC, *partition, Offset::Offset(*offset))?;
                }
                if consumer.commit(&list, CommitMode::Sync).is_ok() {
                    self.committed.extend(&self.next);
                    self.commits += 1;
                }
                last_commit = Instant::now();
            }
        }
        Ok(())
    }

    /// Checks the committed offsets with a new client. They may be higher than the last successful commit, since a
    /// commit may succeed although its response is lost.
    fn check_commits(&mut self, bootstrap: &str) -> Result<()> {
        let consumer = native::consumer(bootstrap, GROUP, &[])?;
        let mut list = TopicPartitionList::new();
        for partition in 0..PARTITIONS {
            list.add_partition(TOPIC, partition);
        }
        // The coordinator may still be loading the group.
        let deadline = Instant::now() + Duration::from_mins(1);
        let found = loop {
            match consumer.committed_offsets(list.clone(), Duration::from_secs(10)) {
                Ok(found) => break found,
                Err(error) => ensure!(Instant::now() < deadline, "fetching the committed offsets: {error}"),
            }
            std::thread::sleep(Duration::from_millis(50));
        };
        for element in found.elements() {
            let partition = element.partition();
            let acknowledged = self.committed.get(&partition).copied().unwrap_or(0);
            let found = match element.offset() {
                Offset::Offset(offset) => offset,
                Offset::Invalid => 0,
                other => anyhow::bail!("partition {partition}: committed {other:?}"),
            };
            ensure!(
                found >= acknowledged,
                "partition {partition}: offset {acknowledged} was committed, but the committed offset is {found}"
            );
            self.committed.insert(partition, found);
        }
        Ok(())
    }
}

#[test]
fn no_acknowledged_record_is_lost_when_a_broker_is_killed() -> Result<()> {
    let seed = seed()?;
    #[expect(clippy::print_stdout, reason = "the seed repeats the schedule of a failed run")]
    {
        println!("ODRADEK_CHECK_SEED={seed}");
    }
    let mut random = Random::new(seed);
    let mut broker = Broker::start()?;
    let bootstrap = broker.bootstrap();
    native::create_topic(&bootstrap, TOPIC, PARTITIONS, &[])?;
    let written = topic(&bootstrap, TOPIC, PARTITIONS);
    let producer = RecordingProducer::new(&bootstrap, &[("linger.ms", "2")])?;
    let stop = AtomicBool::new(false);
    let mut reader = GroupReader::default();
    let sent = std::thread::scope(|scope| -> Result<u32> {
        let loader = scope.spawn(|| load(&producer, &written, &stop));
        let rounds = kill_repeatedly(&mut broker, &mut reader, &mut random);
        // Also after an error, since the scope waits for this thread.
        stop.store(true, Ordering::Relaxed);
        let sent = loader.join().map_err(|_| anyhow::anyhow!("the load panicked"))?;
        rounds?;
        sent
    })
    .with_context(|| format!("seed {seed}"))?;
    producer.flush()?;
    let deliveries = producer.deliveries();
    ensure!(
        deliveries.failed.is_empty(),
        "seed {seed}: {} records failed, first {:?}",
        deliveries.failed.len(),
        deliveries.failed.first()
    );
    check_records(&written, &deliveries.acknowledged, sent).with_context(|| format!("seed {seed}"))?;
    ensure!(reader.commits > KILLS && reader.records > 0, "the group has read or committed too little: {reader:?}");
    #[expect(clippy::print_stdout, reason = "a summary of the run")]
    {
        println!("{KILLS} kills, {sent} records acknowledged and found, {} commits", reader.commits);
    }
    Ok(())
}

fn kill_repeatedly(broker: &mut Broker, reader: &mut GroupReader, random: &mut Random) -> Result<()> {
    let bootstrap = broker.bootstrap();
    for round in 0..KILLS {
        let consumer = native::consumer(
            &bootstrap,
            GROUP,
            // A member that is killed with its broker remains in the group for this time.
            &[("session.timeout.ms", "6000"), ("heartbeat.interval.ms", "500")],
        )?;
        consumer.subscribe(&[TOPIC])?;
        reader.next.clear();
        // Each round needs a commit for the next one to continue at.
        let commits_before = reader.commits;
        let at_most = Instant::now() + Duration::from_mins(1);
        while reader.commits == commits_before {
            ensure!(Instant::now() < at_most, "round {round}: the group committed nothing within a minute");
            let some = Instant::now() + Duration::from_millis(300);
            reader.read(&consumer, || Instant::now() > some).with_context(|| format!("round {round}"))?;
        }
        let instant = Instant::now() + Duration::from_micros(random.between(50_000, 900_000));
        reader.read(&consumer, || Instant::now() > instant).with_context(|| format!("round {round}"))?;
        broker.kill()?;
        std::thread::sleep(Duration::from_micros(random.between(0, 200_000)));
        broker.launch().with_context(|| format!("round {round}"))?;
        // The member leaves the group. The restarted coordinator must know it from `__consumer_offsets`.
        drop(consumer);
        reader.check_commits(&bootstrap).with_context(|| format!("round {round}"))?;
    }
    Ok(())
}
