// SPDX-License-Identifier: Apache-2.0
//! A running system moves from three brokers of Apache Kafka to three of Odradek. Brokers of both clusters are killed during the
//! copy, and one of Odradek's during the promotion.

use std::collections::BTreeMap;

use anyhow::{Result, anyhow, ensure};
use odradek_client_tests::{kills, native};
use odradek_harness::{BrokerProcesses, ClusterOptions, Flavor};
use rdkafka::message::Message;

use super::applications::{self, FlinkJob, INVOICES, JOBS, ORDERS, PARTITIONS, PAYMENTS, PRICES, Readers, Shop, topic};
use crate::ecosystem::migration::shell::{Shell, TIMEOUT, wait};
use crate::exactly_once::topic::Isolation;
use crate::franz_go;
use crate::streams::program::STREAMS_PROTOCOL;
use crate::streams::word_count::{self, WordCount};

/// Few partitions of the internal topics leave processor time for six brokers and their clients.
const SETTINGS: [(&str, &str); 6] = [
    ("group.initial.rebalance.delay.ms", "0"),
    ("offsets.topic.num.partitions", "3"),
    ("transaction.state.log.num.partitions", "3"),
    ("share.coordinator.state.topic.num.partitions", "1"),
    ("default.replication.factor", "3"),
    ("log.cleaner.backoff.ms", "1000"),
];
/// Kafka compacts the prices every few seconds. The mirror copies only the policy, so Odradek compacts nothing in this test.
const COMPACTED: [(&str, &str); 3] =
    [("cleanup.policy", "compact"), ("segment.ms", "2000"), ("min.cleanable.dirty.ratio", "0.01")];
/// Each broker of each cluster is killed once.
const KILLS: u32 = 3;
/// The orders of each phase without kills.
const ORDERS_PER_PHASE: u32 = 200;

/// The timestamp, the key and the value of a record, by its partition and offset.
type Log = BTreeMap<(i32, i64), (Option<i64>, Option<Vec<u8>>, Option<Vec<u8>>)>;

fn read(bootstrap: &str, name: &'static str, isolation: Isolation) -> Result<Log> {
    let mut log = Log::new();
    topic(bootstrap, name).read(isolation, TIMEOUT, |record| {
        let content = (record.timestamp().to_millis(), record.key().map(Vec::from), record.payload().map(Vec::from));
        log.insert((record.partition(), record.offset()), content);
        Ok(())
    })?;
    Ok(log)
}

fn start_brokers(flavor: Flavor, cluster_id: &str) -> Result<BrokerProcesses> {
    let (cluster_id, defaults) = (cluster_id.to_owned(), ClusterOptions::default());
    let options = ClusterOptions { cluster_id, settings: &SETTINGS, has_small_heap: true, ..defaults };
    BrokerProcesses::start_local(flavor, options)
}

/// Writes an order and a line of words at a time, 50 of each in a second.
fn send(shop: &mut Shop, words: &mut WordCount, count: u32) -> Result<()> {
    (0..count).try_for_each(|_| shop.send().and_then(|()| words.send(1)))
}

/// Kills the brokers of both clusters in turn, and repeats `work` meanwhile.
fn kill_on_both_sides(clusters: [&mut BrokerProcesses; 2], mut work: impl FnMut() -> Result<()>) -> Result<()> {
    let count = kills::count_or(KILLS)?;
    std::thread::scope(|scope| {
        let killers = clusters.map(|brokers| scope.spawn(move || kills::kill_in_turn(brokers, count, || Ok(()))));
        while !killers.iter().all(std::thread::ScopedJoinHandle::is_finished) {
            work()?;
        }
        killers.into_iter().try_for_each(|killer| killer.join().map_err(|_| anyhow!("a killing thread panicked"))?)
    })
}

/// Checks that each record is at its old offset, for readers with either isolation level. Returns the number of records.
fn compare(old: &str, new: &str, sent: u32) -> Result<usize> {
    let mut total = 0;
    for name in [ORDERS, PAYMENTS, INVOICES, JOBS, word_count::INPUT, "streams-wordcount-output"] {
        let mut counts = Vec::new();
        for isolation in [Isolation::Committed, Isolation::Uncommitted] {
            let (original, copy) = (read(old, name, isolation)?, read(new, name, isolation)?);
            let difference = original.iter().zip(&copy).find(|(original, copy)| original != copy);
            let sizes = (original.len(), copy.len());
            ensure!(original == copy && !copy.is_empty(), "{name}, {isolation:?}: {sizes:?} records; {difference:?}");
            counts.push(copy.len());
        }
        ensure!(name != PAYMENTS || counts[0] < counts[1], "no transaction was aborted");
        total += counts[1];
    }
    // Kafka has gone on compacting, so the copy also has records that Kafka has removed since.
    let (original, copy) = (read(old, PRICES, Isolation::Committed)?, read(new, PRICES, Isolation::Committed)?);
    let missing = original.iter().find(|(place, content)| copy.get(place) != Some(content));
    ensure!(missing.is_none(), "the copy of {PRICES} lacks {missing:?}");
    ensure!(copy.len() < sent as usize, "the copy of {PRICES} has no gap");
    let ends = |bootstrap| native::topic_offsets(bootstrap, PRICES, PARTITIONS);
    // The promotion has appended a clearing record to each partition.
    let (expected, found): (Vec<_>, _) =
        (ends(old)?.into_iter().map(|(start, end)| (start, end + 1)).collect(), ends(new)?);
    ensure!(expected == found, "{PRICES} should have the start and end offsets {expected:?}, but has {found:?}");
    Ok(total + copy.len())
}

#[test]
#[ignore = "takes minutes: make check-migration"]
#[expect(clippy::print_stdout, reason = "the size of the run")]
fn a_running_system_moves_while_brokers_are_killed_on_both_sides() -> Result<()> {
    let shell = Shell::new()?;
    let has_go = std::process::Command::new("go").arg("version").output().is_ok();
    let member = has_go.then(|| franz_go::build("./member", &shell.path("bin"))).transpose()?;
    let mut kafka = start_brokers(Flavor::ApacheKafka, &ClusterOptions::default().cluster_id)?;
    let mut odradek = start_brokers(Flavor::Odradek, "TWlycm9yVGFyZ2V0MDAwMA")?;
    let (old, new) = (kafka.bootstrap(), odradek.bootstrap());
    for (name, settings) in [(ORDERS, &[][..]), (PAYMENTS, &[]), (INVOICES, &[]), (PRICES, &COMPACTED)] {
        native::create_replicated_topic(&old, name, PARTITIONS, 3, settings)?;
    }
    let (mut words, mut shop) = (WordCount::create_topics(&old)?, Shop::start(&old, 0)?);
    let finished_jobs = applications::start_queue(&shell, &old)?;
    let mut streams = [word_count::PROGRAM.start(&old, STREAMS_PROTOCOL)?];
    let (mut flink, mut readers) = (FlinkJob::start(&shell, &old)?, Readers::new(member.as_deref())?);
    readers.start(&old)?;

    // The first copy meets gaps, and a log that does not start at 0.
    wait("Kafka has compacted the prices", || {
        send(&mut shop, &mut words, ORDERS_PER_PHASE)?;
        shop.flush()?;
        ensure!(read(&old, PRICES, Isolation::Committed)?.len() < shop.sent as usize, "no record is removed");
        Ok(())
    })?;
    words.check(&mut streams)?;
    flink.check()?;
    shell.run(&format!("odradek topic trim {PAYMENTS} --before 4 --yes -b {old}"))?;
    shell.run(&format!("odradek mirror create kafka --source {old} --topic '*' -b {new}"))?;
    kill_on_both_sides([&mut kafka, &mut odradek], || send(&mut shop, &mut words, 10))?;

    // The readers of the orders stop before the shop, so that they have to continue in the middle of the copied records.
    shop.flush()?;
    readers.check(&[])?;
    readers.stop()?;
    flink.check()?;
    flink.stop_with_savepoint()?;
    send(&mut shop, &mut words, ORDERS_PER_PHASE)?;
    shop.flush()?;
    words.check(&mut streams)?;
    streams[0].terminate()?;
    let promote = format!("odradek mirror promote kafka -b {new}");
    // The command fails if the kill closes its connection. The promotion goes on, and a repetition waits for it.
    print!("{}", kills::kill_during(&mut odradek, || wait("the promotion", || shell.run(&promote)))?);
    let (records, moved) = (compare(&old, &new, shop.sent)?, shop.sent);
    let (original, copied) = (readers.offsets(&old)?, readers.offsets(&new)?);
    ensure!(original == copied, "the groups have committed {original:?} in Kafka, and {copied:?} in Odradek");
    let copied_ends = native::topic_offsets(&old, ORDERS, PARTITIONS)?;
    drop((shop, kafka));

    // The new instance of Streams has no local state, so it restores its counts from the copied changelog.
    let mut streams = [word_count::PROGRAM.start(&new, STREAMS_PROTOCOL)?];
    let (mut shop, mut flink) = (Shop::start(&new, moved)?, FlinkJob::start(&shell, &new)?);
    // A member expects consecutive offsets, so other members read the records after the clearing record.
    readers.start(&new)?;
    readers.check(&copied_ends)?;
    readers.stop()?;
    readers.start(&new)?;
    words.move_to(&new)?;
    send(&mut shop, &mut words, ORDERS_PER_PHASE)?;
    shop.flush()?;
    let orders = read(&new, ORDERS, Isolation::Committed)?.len();
    ensure!(orders == shop.sent as usize, "{} orders were acknowledged, and {orders} are stored", shop.sent);
    words.check(&mut streams)?;
    flink.check()?;
    readers.check(&copied_ends)?;
    let repeated = applications::finish_queue(&shell, &new, &finished_jobs)?;
    ensure!(repeated < finished_jobs.len(), "the queue has started again at its beginning");
    let groups: Vec<_> = copied.keys().collect();
    println!(
        "{records} records are at their old offsets; Streams, Flink and the groups {groups:?} have continued where they \
         stopped; the queue has repeated {repeated} jobs"
    );
    Ok(())
}
