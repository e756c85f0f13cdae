// SPDX-License-Identifier: Apache-2.0
//! MirrorMaker 2 copies topics between Apache Kafka and the cluster under test, in both directions at once, while
//! brokers of the latter are killed. Records, settings and the offsets of groups must be the same on both sides.

use anyhow::{Context, Result, ensure};
use odradek_client_tests::connect::start_mirror_maker;
use odradek_client_tests::keyed::{self, KeyedGroup, KeyedTopic, KeyedWriter};
use odradek_client_tests::{kills, native};
use odradek_harness::{Broker, Flavor, Process, StartOptions};
use std::time::{Duration, Instant};

const PARTITIONS: i32 = 3;
const KEYS: u32 = 17;
const PER_SECOND: u32 = 500;
/// A setting that MirrorMaker copies, before and after its change.
const RETENTION: [&str; 2] = ["700000000", "800000000"];
/// Timeout until a step has reached the other cluster.
const TIMEOUT: Duration = Duration::from_mins(5);

/// Both directions; each topic gets the name of its cluster as a prefix. A replication factor of -1 is the default of
/// the cluster. Without idempotence, which Kafka Connect disables, a retry could write a record twice.
const PROPERTIES: &str = "
clusters = west, east
west->east.enabled = true
east->west.enabled = true
west->east.topics = west-records
east->west.topics = east-records
replication.factor = -1
offset-syncs.topic.replication.factor = -1
checkpoints.topic.replication.factor = -1
heartbeats.topic.replication.factor = -1
config.storage.replication.factor = -1
offset.storage.replication.factor = -1
status.storage.replication.factor = -1
west.producer.enable.idempotence = true
east.producer.enable.idempotence = true
offset.lag.max = 0
sync.group.offsets.enabled = true
sync.group.offsets.interval.seconds = 1
emit.checkpoints.interval.seconds = 1
refresh.topics.interval.seconds = 5
refresh.groups.interval.seconds = 5
sync.topic.configs.interval.seconds = 5
plugin.discovery = service_load
west.plugin.discovery = service_load
east.plugin.discovery = service_load
";

/// A topic of one cluster and its copy in the other.
struct Mirrored {
    /// Reads the original. MirrorMaker does not change offsets of a group that is also active in the other cluster.
    group: String,
    original: KeyedTopic,
    copy: KeyedTopic,
}

impl Mirrored {
    fn new(cluster: &str, bootstrap: &str, other: &str) -> Self {
        let topic = |bootstrap: &str, name: String| KeyedTopic {
            bootstrap: bootstrap.to_owned(),
            name,
            partitions: PARTITIONS,
            keys: KEYS,
        };
        let name = format!("{cluster}-records");
        let group = format!("readers-of-{name}");
        Self { group, copy: topic(other, format!("{cluster}.{name}")), original: topic(bootstrap, name) }
    }

    /// Waits until the copy has as many records, and checks that all of them are the same, at the same offsets.
    fn check_records(&self, mirror_maker: &mut Process) -> Result<usize> {
        let ends = |topic: &KeyedTopic| native::topic_offsets(&topic.bootstrap, &topic.name, PARTITIONS);
        let expected = ends(&self.original)?;
        wait(mirror_maker, &format!("{} has offsets {expected:?}", self.copy.name), || {
            Ok(ends(&self.copy)? == expected)
        })?;
        let (original, copy) = (self.original.read_log(TIMEOUT)?, self.copy.read_log(TIMEOUT)?);
        let difference = original.iter().zip(&copy).find(|(original, copy)| original != copy);
        ensure!(original.len() == copy.len() && difference.is_none(), "{} differs: {difference:?}", self.copy.name);
        Ok(original.len())
    }

    /// Waits until the group's offsets in the other cluster are the ends of the copy.
    fn check_offsets(&self, mirror_maker: &mut Process) -> Result<()> {
        let ends = native::topic_offsets(&self.copy.bootstrap, &self.copy.name, PARTITIONS)?;
        let ends: Vec<_> = ends.into_iter().map(|(_, end)| Some(end)).collect();
        wait(mirror_maker, &format!("{} has committed {ends:?} of {}", self.group, self.copy.name), || {
            Ok(native::committed_offsets(&self.copy.bootstrap, &self.group, &self.copy.name, PARTITIONS)? == ends)
        })
    }

    fn check_retention(&self, mirror_maker: &mut Process, expected: &str) -> Result<()> {
        wait(mirror_maker, &format!("{} has retention.ms={expected}", self.copy.name), || {
            Ok(native::topic_setting(&self.copy.bootstrap, &self.copy.name, "retention.ms")? == expected)
        })
    }
}

/// Waits until `is_done`. An error of the last attempt is part of the message.
fn wait(mirror_maker: &mut Process, expectation: &str, mut is_done: impl FnMut() -> Result<bool>) -> Result<()> {
    let attempt = || {
        ensure!(is_done()?);
        Ok(())
    };
    mirror_maker.eventually(TIMEOUT, attempt).map_err(|error| error.context(expectation.to_owned()))
}

/// Starts a single broker of Apache Kafka.
fn start_kafka() -> Result<Broker> {
    Broker::start_with(Flavor::ApacheKafka, StartOptions { has_small_heap: true, ..StartOptions::default() })
}

#[test]
#[ignore = "takes minutes: make check-ecosystem"]
#[expect(clippy::print_stdout, reason = "the size of the run")]
fn mirror_maker_copies_both_ways_while_brokers_are_killed() -> Result<()> {
    let (kills, kafka, mut brokers) = (kills::count()?, start_kafka()?, kills::start_brokers()?);
    let (west, east) = (kafka.bootstrap(), brokers.bootstrap());
    let mirrored = [Mirrored::new("west", &west, &east), Mirrored::new("east", &east, &west)];
    let deadline = Instant::now() + TIMEOUT;
    keyed::create(&mirrored[0].original, 1, &[("retention.ms", RETENTION[0])], deadline)?;
    let settings = [("retention.ms", RETENTION[0]), ("min.insync.replicas", "2")];
    keyed::create(&mirrored[1].original, 3, &settings, deadline)?;

    let folder = tempfile::tempdir()?;
    let properties = format!("{PROPERTIES}west.bootstrap.servers = {west}\neast.bootstrap.servers = {east}\n");
    let mut mirror_maker = start_mirror_maker(&properties, folder.path())?;
    let start = |mirrored: &Mirrored| -> Result<_> {
        let topic = &mirrored.original;
        Ok((KeyedWriter::start(topic, PER_SECOND, TIMEOUT)?, KeyedGroup::start(topic, &mirrored.group, 1)?))
    };
    let clients = [start(&mirrored[0])?, start(&mirrored[1])?];
    for mirrored in &mirrored {
        mirrored.check_retention(&mut mirror_maker, RETENTION[0])?;
        native::set_topic_settings(
            &mirrored.original.bootstrap,
            &mirrored.original.name,
            &[("retention.ms", RETENTION[1])],
        )?;
    }
    kills::kill_in_turn(&mut brokers, kills, || mirror_maker.check_running())?;

    for (mirrored, (writer, group)) in mirrored.iter().zip(clients) {
        let name = &mirrored.original.name;
        let written = writer.finish()?;
        ensure!(written.failed.is_empty(), "{name}: records failed: {:?}", written.failed.first());
        wait(&mut mirror_maker, &format!("{} has read {name}", mirrored.group), || {
            Ok(group.committed_total(PARTITIONS) == i64::from(written.sent))
        })?;
        group.finish()?;
        let records = mirrored.check_records(&mut mirror_maker).with_context(|| format!("copying {name}"))?;
        ensure!(records == written.sent as usize, "{name}: {} sent, {records} in both logs", written.sent);
        mirrored.check_offsets(&mut mirror_maker)?;
        mirrored.check_retention(&mut mirror_maker, RETENTION[1])?;
        println!(
            "{kills} kills: {records} records of {name} are the same in both clusters, and so are offsets and settings"
        );
    }
    Ok(())
}
