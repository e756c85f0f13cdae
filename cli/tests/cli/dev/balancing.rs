// SPDX-License-Identifier: Apache-2.0
//! Tests of `odradek dev --rebalance` and `odradek top`, while librdkafka writes and reads.
use std::sync::mpsc::{self, Receiver, Sender, TryRecvError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::ensure;
use odradek_harness::{TIMEOUT, eventually, wait_until};
use odradek_wire::client::{ClientOptions, Connection};
use odradek_wire::messages::{CreatableReplicaAssignment, ElectLeadersRequest, MetadataRequest};
use odradek_wire::{Request, requests};
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};
use rdkafka::{ClientConfig, Message as _, Offset, TopicPartitionList};

use crate::http::{Console, NOTHING};
use crate::process::{Dev, error_line, run};
use crate::{ONE_OFFSETS_PARTITION, assert_has};

const TOPIC: &str = "orders";
const PARTITIONS: usize = 6;
/// Each partition gets 20 records a second.
const WRITE_INTERVAL: Duration = Duration::from_millis(50);

/// Three brokers, of which broker 0 at first leads all partitions, with a producer and a consumer.
struct Scenario {
    dev: Dev,
    /// The clients stop when this is dropped.
    running: Sender<()>,
    clients: JoinHandle<()>,
}

impl Scenario {
    /// `sizes` lists the size of the records in each partition.
    fn start(divisor: u32, sizes: [usize; PARTITIONS]) -> Self {
        let divisor = format!("--set=balance.time.divisor={divisor}");
        let dev =
            Dev::start(&["--brokers=3", "--rebalance", &divisor, "--set=balance.min.load=0", ONE_OFFSETS_PARTITION]);
        let assignment = |partition_index| CreatableReplicaAssignment { partition_index, broker_ids: vec![0, 1, 2] };
        let mut create = requests::create_topic(TOPIC, None, None, [], 30_000);
        create.topics[0].assignments = (0..PARTITIONS as i32).map(assignment).collect();
        assert_eq!(call(&dev, create).topics[0].error_code, 0);
        let (running, stop) = mpsc::channel();
        let bootstrap = dev.bootstrap().to_owned();
        let clients = std::thread::spawn(move || write_and_read(&bootstrap, sizes, &stop));
        Self { dev, running, clients }
    }

    /// The leader of each partition; `None` unless all leaders are the preferred ones.
    fn leaders(&self) -> Option<Vec<i32>> {
        let topics = call(&self.dev, MetadataRequest { topics: None, ..MetadataRequest::default() }).topics;
        let mut partitions = topics.into_iter().find(|topic| topic.name.as_deref() == Some(TOPIC))?.partitions;
        partitions.sort_by_key(|partition| partition.partition_index);
        assert!(partitions.iter().all(|partition| partition.replica_nodes.len() == 3), "{partitions:?}");
        partitions.iter().map(|one| (one.leader_id == one.replica_nodes[0]).then_some(one.leader_id)).collect()
    }

    /// The moves that have been printed.
    fn moves(&self) -> Vec<String> {
        let log = std::fs::read_to_string(self.dev.process.log()).unwrap();
        let lines = log.split_inclusive('\n').filter(|line| line.ends_with('\n'));
        lines.filter_map(|line| line.strip_prefix("odradek dev: moving ")).map(str::to_owned).collect()
    }

    /// The load of the busiest broker as a multiple of the mean, if it is known.
    fn imbalance(&self) -> Option<f64> {
        let top = self.dev.json(&["top", "brokers"]);
        top["brokers"].as_array()?.iter().filter_map(|broker| broker["load"].as_f64()).reduce(f64::max)
    }

    /// Checks that only leaders have moved, each with a reason, and that the consumer got each record once.
    fn finish(self) {
        let moves = self.moves();
        let is_explained = |line: &String| line.contains(": leader ") && line.contains("times the mean load");
        assert!(!moves.is_empty() && moves.iter().all(is_explained), "{moves:?}");
        drop(self.running);
        self.clients.join().unwrap();
        assert_eq!(self.dev.stop(), Some(0));
    }
}

fn call<R: Request>(dev: &Dev, request: R) -> R::Response {
    let address = dev.bootstrap().split(',').next().unwrap();
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        let mut connection = Connection::connect(address, ClientOptions::default()).await.unwrap();
        connection.call(request).await.unwrap()
    })
}

/// Writes numbered records until the channel closes, and checks that all of them are read once and in order.
fn write_and_read(bootstrap: &str, sizes: [usize; PARTITIONS], stop: &Receiver<()>) {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", bootstrap);
    let producer: BaseProducer = config.clone().set("enable.idempotence", "true").create().unwrap();
    let consumer: BaseConsumer = config.set("group.id", "reader").set("enable.auto.commit", "false").create().unwrap();
    let mut assignment = TopicPartitionList::new();
    for partition in 0..PARTITIONS as i32 {
        assignment.add_partition_offset(TOPIC, partition, Offset::Beginning).unwrap();
    }
    consumer.assign(&assignment).unwrap();
    let mut counts = [0_u64; PARTITIONS];
    let mut end = Instant::now();
    let mut read_for_an_interval = || {
        // The time for writing is part of the interval, but the consumer always gets at least half of it.
        end = (end + WRITE_INTERVAL).max(Instant::now() + WRITE_INTERVAL / 2);
        while let Some(left) = end.checked_duration_since(Instant::now()) {
            // librdkafka retries after an error. An error that lasts leaves records unread, which fails the test.
            let Some(Ok(record)) = consumer.poll(left) else { continue };
            let count = &mut counts[record.partition() as usize];
            assert_eq!(record.key(), Some(count.to_string().as_bytes()), "partition {}", record.partition());
            *count += 1;
        }
        counts
    };
    let mut written = 0_u64;
    let mut write_to_all = || {
        let key = written.to_string();
        for (partition, size) in (0..).zip(sizes) {
            let value = "x".repeat(size);
            let record = BaseRecord::to(TOPIC).partition(partition).key(&key).payload(&value);
            producer.send(record).map_err(|(error, _)| error).unwrap();
            producer.poll(Duration::ZERO);
        }
        written += 1;
    };
    while stop.try_recv() == Err(TryRecvError::Empty) {
        write_to_all();
        read_for_an_interval();
    }
    producer.flush(TIMEOUT).unwrap();
    // These records follow all retries, so the consumer cannot end before a repeated record.
    write_to_all();
    producer.flush(TIMEOUT).unwrap();
    wait_until("all records are read", || read_for_an_interval() == [written; PARTITIONS]);
}

#[test]
fn leaders_spread_without_a_lost_record_and_top_names_the_hot_partition() {
    let scenario = Scenario::start(1200, [500, 500, 500, 4000, 500, 500]);
    let dev = &scenario.dev;
    wait_until("top names the hot partition", || dev.ok(&["top", "partitions", "--limit=1"]).contains("orders-3"));
    wait_until("the console names it", || Console::of(dev).get("/traffic?sort=out", NOTHING).body.contains("orders-3"));
    wait_until("the loads are known", || scenario.imbalance().is_some());
    wait_until("broker 0 has given up leaders", || {
        scenario.leaders().is_some_and(|leaders| leaders.iter().filter(|leader| **leader != 0).count() >= 2)
    });
    scenario.finish();
}

#[test]
#[ignore = "takes several minutes: make check-balancing"]
fn balancing_long_evens_out_six_leaders_and_then_moves_nothing() {
    const REST: Duration = Duration::from_mins(2);
    let scenario = Scenario::start(60, [1000; PARTITIONS]);
    // Leaders stay for the first minute. Broker 0 has 1.5 times the mean by the writes alone, and 1.67 with the reads.
    wait_until("the counters show the skew", || scenario.imbalance().is_some_and(|load| (1.5..1.8).contains(&load)));
    let is_even = || scenario.imbalance().is_some_and(|imbalance| imbalance <= 1.2);
    let (moves, leaders) = eventually(5 * TIMEOUT, || {
        let (moves, leaders) = (scenario.moves(), scenario.leaders());
        let moved = leaders.iter().flatten().filter(|leader| **leader != 0).count();
        ensure!(moved >= 3 && is_even(), "the load is uneven after {moves:?}");
        // The election of a step may have ended since the leaders were read.
        ensure!(scenario.leaders() == leaders && scenario.moves() == moves, "leaders still move");
        Ok((moves, leaders))
    })
    .unwrap();
    assert!((3..=5).contains(&moves.len()), "{moves:?}");
    let election = ElectLeadersRequest { topic_partitions: None, ..ElectLeadersRequest::default() };
    assert_eq!(call(&scenario.dev, election).error_code, 0);
    let begun = Instant::now();
    eventually(REST + TIMEOUT, || {
        assert_eq!((&scenario.moves(), &scenario.leaders()), (&moves, &leaders));
        ensure!(begun.elapsed() >= REST && is_even(), "the load has not stayed even");
        Ok(())
    })
    .unwrap();
    scenario.finish();
}

#[test]
fn brokers_that_cannot_be_balanced_are_rejected_with_the_next_step() {
    for (arguments, next_step) in [
        (&["--rebalance=replicas"][..], "--brokers"),
        (&["--rebalance", "--brokers=2", "--security-protocol=SASL_PLAINTEXT", "--user=alice:secret"], "--file"),
    ] {
        let output = run(&[&["dev", "--listen=127.0.0.1:0"], arguments, &["--exec", "--", "true"]].concat());
        assert_eq!(output.status.code(), Some(2), "{output:?}");
        assert_has(&error_line(&output), next_step);
    }
}
