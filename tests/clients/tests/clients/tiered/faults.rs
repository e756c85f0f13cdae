// SPDX-License-Identifier: Apache-2.0
//! Three clients read a transactional topic from MinIO, while brokers are killed and the store's requests fail.

use super::readers::Readers;
use crate::franz_go;
use anyhow::{Context, Result, ensure};
use odradek_client_tests::native;
use odradek_client_tests::tiered::{Object, check_no_alerts, check_only_in_bucket, live_objects};
use odradek_client_tests::transactional::{TransactionalProducer, read_committed};
use odradek_harness::{
    BrokerProcesses, ClusterOptions, Flavor, StoreProgram, StoreProxy, StoreProxyFaults, StoreServer, TIMEOUT,
    TestFolder, eventually,
};
use serde_json::json;
use std::time::Duration;

const TOPIC: &str = "payments";
const PARTITIONS: i32 = 3;
const VALUE_BYTES: usize = 1000;
/// The records that a transaction writes to each partition.
const TRANSACTION_RECORDS: usize = 10;
/// These rounds write 1.6 MB to each partition before the consumers start. A follower may keep two segments, or six rounds.
const FIRST_ROUNDS: usize = 80;
/// The retention at the end of the test, which expires more than half of the objects.
const RETAINED_BYTES: usize = 500_000;
/// Several times as long as a Fetch waits for the store, and as the longest back-off.
const OUTAGE: Duration = Duration::from_secs(3);

const FAULTS: StoreProxyFaults = StoreProxyFaults {
    delay: Duration::from_millis(5),
    jitter: Duration::from_millis(50),
    reject_per_mille: 100,
    cut_per_mille: 100,
    late_per_mille: 0,
};

const BROKER_SETTINGS: [(&str, &str); 15] = [
    ("log.retention.check.interval.ms", "500"),
    ("group.initial.rebalance.delay.ms", "0"),
    ("offsets.topic.num.partitions", "1"),
    ("transaction.state.log.num.partitions", "1"),
    ("remote.log.object.bytes", "65536"),
    ("remote.log.block.bytes", "16384"),
    // With small groups, the lists of a few dozen objects have several levels.
    ("remote.log.list.group.size", "4"),
    // By default a broker would load the whole topic before the first kill.
    ("remote.log.read.ahead.bytes", "32768"),
    ("remote.log.manager.task.interval.ms", "100"),
    ("remote.log.manager.task.retry.backoff.ms", "100"),
    ("remote.log.manager.task.retry.backoff.max.ms", "500"),
    // The bucket manager runs during the faults too.
    ("remote.log.snapshot.interval.ms", "1000"),
    ("remote.log.delete.delay.ms", "2000"),
    ("remote.log.full.listing.interval.ms", "1000"),
    // The test must not depend on how full this machine's disk is.
    ("remote.log.early.deletion.percent", "100"),
];

const TOPIC_SETTINGS: [(&str, &str); 4] = [
    ("min.insync.replicas", "2"),
    ("remote.storage.enable", "true"),
    ("local.retention.bytes", "8192"),
    // A segment has at least 1 MiB unless an index is full. This size holds two aborted transactions, or three rounds.
    ("segment.index.bytes", "72"),
];

/// Two producers whose transactions overlap.
struct Writers {
    producers: [TransactionalProducer; 2],
    rounds: usize,
    /// The committed values of each partition, in order.
    committed: Vec<Vec<String>>,
}

impl Writers {
    fn start(bootstrap: &str) -> Result<Self> {
        let start = |id: &str| TransactionalProducer::start_with(bootstrap, id, &[("linger.ms", "2")]);
        Ok(Self {
            producers: [start("one")?, start("other")?],
            rounds: 0,
            committed: vec![Vec::new(); PARTITIONS as usize],
        })
    }

    /// Writes two transactions, and calls `while_open` before it ends them. In two of three rounds it aborts the first one.
    /// It always commits the second one, so a consumer that has all committed records has passed all aborted ones.
    fn write_round(&mut self, while_open: impl FnOnce() -> Result<()>) -> Result<()> {
        self.rounds += 1;
        self.producers.reverse();
        let commits = [self.rounds.is_multiple_of(3), true];
        for (producer, is_committed) in self.producers.iter().zip(commits) {
            producer.begin()?;
            let outcome = if is_committed { "committed" } else { "aborted" };
            for (partition, values) in (0..PARTITIONS).zip(&mut self.committed) {
                for number in 1..=TRANSACTION_RECORDS {
                    let text = format!("{outcome} in partition {partition} after {} committed records", values.len());
                    let value = format!("{text:VALUE_BYTES$}");
                    if (partition + 1, number) == (PARTITIONS, TRANSACTION_RECORDS) {
                        // Waits for all acknowledgements, since an abort would drop the records that were not sent yet.
                        producer.write(TOPIC, partition, &value)?;
                    } else {
                        producer.send(TOPIC, partition, &value)?;
                    }
                    values.extend(is_committed.then_some(value));
                }
            }
        }
        while_open()?;
        for (producer, is_committed) in self.producers.iter().zip(commits) {
            let ended = if is_committed { producer.commit() } else { producer.abort() };
            ended.with_context(|| format!("ending a transaction of round {}", self.rounds))?;
        }
        Ok(())
    }

    fn write_rounds(&mut self, count: usize) -> Result<()> {
        (0..count).try_for_each(|_| self.write_round(|| Ok(())))
    }
}

#[test]
#[ignore = "needs Java, Go and MinIO: make test-all"]
fn java_librdkafka_and_franz_go_read_each_committed_record_once_from_a_failing_store() -> Result<()> {
    let directory = TestFolder::create()?;
    let franz_go = franz_go::build("./reader", directory.path())?;
    let store = StoreServer::start(StoreProgram::Minio)?;
    let proxy = StoreProxy::start(store.address(), 1)?;
    proxy.set_faults(FAULTS);
    let tiered_storage = json!({"url": store.url(), "endpoint": proxy.endpoint(), "credentialsDirectory": store.credentials_directory()});
    let options = ClusterOptions { tiered_storage, settings: &BROKER_SETTINGS, ..ClusterOptions::default() };
    let mut brokers = BrokerProcesses::start_local(Flavor::Odradek, options)?;
    let bootstrap = brokers.bootstrap();
    native::create_replicated_topic(&bootstrap, TOPIC, PARTITIONS, 3, &TOPIC_SETTINGS)?;
    brokers.wait_until_in_sync(TIMEOUT)?;

    let mut writers = Writers::start(&bootstrap)?;
    writers.write_rounds(FIRST_ROUNDS)?;
    for partition in 0..PARTITIONS {
        eventually(TIMEOUT, || {
            let (_, end) = native::offsets(&bootstrap, TOPIC, partition)?;
            check_only_in_bucket(&brokers, TOPIC, partition, end - end / 10)
        })?;
    }

    let readers = Readers::start(&bootstrap, TOPIC, PARTITIONS, &franz_go)?;
    read_during_faults(&mut brokers, &proxy, &mut writers, readers)?;

    proxy.set_faults(StoreProxyFaults::default());
    expire_and_collect(&brokers, &store, &writers.committed)?;
    check_no_alerts(&brokers)
}

/// Spreads the nine tenths that are only in the bucket over an outage of the store and a kill of each broker.
fn read_during_faults(
    brokers: &mut BrokerProcesses,
    proxy: &StoreProxy,
    writers: &mut Writers,
    mut readers: Readers,
) -> Result<()> {
    let tenth = readers.remaining(&writers.committed) / 10;
    readers.read(tenth, &writers.committed).context("before the outage")?;

    proxy.set_faults(StoreProxyFaults { reject_per_mille: 1000, ..FAULTS });
    writers.write_rounds(3).context("writing while the store is down")?;
    std::thread::scope(|scope| {
        scope.spawn(|| {
            std::thread::sleep(OUTAGE);
            proxy.set_faults(FAULTS);
        });
        readers.read(2 * tenth, &writers.committed).context("during the outage")
    })?;

    let before = proxy.requests();
    for id in brokers.ids() {
        // The kill resets the broker's counters.
        check_no_alerts(brokers)?;
        // These rounds seal a segment, so that the kill can interrupt its upload.
        writers.write_rounds(3)?;
        writers.write_round(|| brokers.kill(id))?;
        readers.read(tenth, &writers.committed).with_context(|| format!("while broker {id} is down"))?;
        brokers.start(id)?;
        readers.read(tenth, &writers.committed).with_context(|| format!("while broker {id} starts"))?;
        brokers.wait_until_ready()?;
        brokers.wait_until_in_sync(TIMEOUT)?;
    }
    let after = proxy.requests();
    ensure!(after.cut > before.cut && after.rejected > before.rejected, "no faults between {before:?} and {after:?}");
    let rest = readers.remaining(&writers.committed);
    readers.read(rest, &writers.committed).context("after the kills")
}

/// Moves the tails into the bucket and expires the older records. The bucket manager must then leave exactly the
/// live objects.
fn expire_and_collect(brokers: &BrokerProcesses, store: &StoreServer, committed: &[Vec<String>]) -> Result<()> {
    let (bootstrap, retention) = (brokers.bootstrap(), RETAINED_BYTES.to_string());
    let earlier = store.list(StoreServer::BUCKET)?;
    let settings =
        [("remote.storage.enable", "true"), ("local.retention.bytes", "0"), ("retention.bytes", retention.as_str())];
    native::set_topic_settings(&bootstrap, TOPIC, &settings)?;
    eventually(TIMEOUT, || {
        let mut keys: Vec<String> = store.list(StoreServer::BUCKET)?.into_keys().collect();
        for partition in 0..PARTITIONS {
            let (start, end) = native::offsets(&bootstrap, TOPIC, partition)?;
            ensure!(start > end / 2, "partition {partition} still has the offsets {start} to {end}");
            // This shows that the tiered end is the end of the log.
            check_only_in_bucket(brokers, TOPIC, partition, end)?;
            let mut objects: Vec<Object> = keys.iter().filter_map(|key| Object::parse(key)).collect();
            objects.retain(|object| object.partition == partition);
            let live = live_objects(&objects, start, end).with_context(|| format!("partition {partition}"))?;
            keys.retain(|key| live.iter().all(|object| object.key != *key));
        }
        let probes = keys.extract_if(.., |key| key.contains("/probes/")).count();
        let snapshots =
            keys.extract_if(.., |key| key.contains("/snapshots/") && !earlier.contains_key(key.as_str())).count();
        ensure!(keys.is_empty(), "the bucket contains objects that are not live: {keys:#?}");
        ensure!(
            probes == brokers.ids().len() && snapshots > 0,
            "the bucket has {probes} probes and {snapshots} snapshots"
        );
        Ok(())
    })?;
    for (partition, values) in (0..PARTITIONS).zip(committed) {
        let kept = read_committed(&bootstrap, TOPIC, partition, values.last().context("no record was committed")?)?;
        ensure!(values.ends_with(&kept), "partition {partition} does not end with its last committed records");
        // Two thirds of the records were committed.
        ensure!(
            kept.len() * VALUE_BYTES > RETAINED_BYTES / 2,
            "partition {partition} has kept only {} records",
            kept.len()
        );
    }
    Ok(())
}
