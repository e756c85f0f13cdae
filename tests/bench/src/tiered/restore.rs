// SPDX-License-Identifier: Apache-2.0
//! Measures the restore of a lost cluster within its bucket, beside the time that the store needs to copy the same objects.

use super::TieredPlan;
use super::servers::{ALL_TOPICS, BACKUP_TIMEOUT, Route, SNAPSHOT_INTERVAL, Servers, TIERED, names_snapshot_or_probe};
use crate::figures::{Goal, Measure, rounded};
use crate::raw::batch::Batch;
use crate::raw::messages::TIMEOUT;
use crate::raw::topic::Topic;
use crate::{load, removal, say};
use anyhow::{Context, Result, anyhow, ensure};
use odradek_client_tests::backups::{restore_status, wait_until_backed_up, wait_until_restored};
use odradek_harness::{BrokerProcesses, ClusterOptions, StoreServer, eventually};
use parking_lot::Mutex;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::{Message, Offset, TopicPartitionList};
use serde_json::json;
use std::time::{Duration, Instant};

pub(super) const BROKERS: [i32; 3] = [0, 1, 2];
/// These topics and one compacted topic have equal numbers of partitions.
const LARGE_TOPICS: i32 = 9;
/// A batch has about 1 MB. Each partition of the compacted topic gets one.
const BATCH_RECORDS: usize = 1000;
const VALUE_BYTES: usize = 988;
const LARGE_PARTITION_BATCHES: usize = 11;
/// A restore copies the same number of objects at a time.
const PARALLEL_COPIES: usize = 32;
/// The controller reads the last 64 KiB of each object, and the replicas read them again for each head. That stays below this
/// share of the large topics.
const MAX_FOOTER_SHARE: f64 = 0.05;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// How the records of the large topics get into the bucket.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Storage {
    Tiered,
    /// Without `remote.storage.enable`, so that the replicas have to download the records.
    Backup,
}

/// The topics of the lost cluster.
pub(super) struct Content {
    pub(super) partitions_per_topic: i32,
    pub(super) value_bytes: usize,
    /// Each topic's name, and the offset at which its partitions end.
    pub(super) ends: Vec<(String, i64)>,
}

/// The costs of one restore. The times begin with the start of the brokers.
#[derive(Debug)]
pub(super) struct Restored {
    pub(super) copied_seconds: f64,
    pub(super) first_record_seconds: f64,
    pub(super) all_partitions_seconds: f64,
    pub(super) cpu_seconds: f64,
    /// Zero unless the brokers use the proxy.
    received_megabytes: f64,
}

struct Run {
    restored: Restored,
    /// The time that the store alone needs to copy the objects.
    copy_seconds: f64,
}

pub(super) fn measure(plan: TieredPlan, storage: Storage) -> Result<(Vec<String>, Vec<Measure>)> {
    // One partition of each topic makes 100 MB.
    let partitions_per_topic =
        plan.megabytes.unwrap_or(if plan.quick { 200 } else { 10_000 }).div_ceil(100).max(1) as i32;
    let batch = Batch::with_keys(BATCH_RECORDS, VALUE_BYTES)?;
    let (sizes, runs) =
        Servers::run(BROKERS.len(), Route::Direct, &[ALL_TOPICS, (SNAPSHOT_INTERVAL, "4000")], |servers| {
            let content = fill(&servers.brokers, storage, partitions_per_topic, &batch)?;
            destroy(&mut servers.brokers)?;
            let objects = servers.store.list(StoreServer::BUCKET)?.into_iter();
            let (keys, sizes): (Vec<_>, Vec<_>) = objects.filter(|(key, _)| !names_snapshot_or_probe(key)).unzip();
            let runs =
                (0..plan.runs).map(|number| run(servers, &content, &keys, number)).collect::<Result<Vec<_>>>()?;
            Ok((sizes, runs))
        })?;
    let (objects, stored_megabytes) = (sizes.len(), sizes.iter().sum::<u64>() as f64 / 1e6);
    let compacted_megabytes = f64::from(partitions_per_topic) * batch.bytes.len() as f64 / 1e6;
    let large_megabytes = compacted_megabytes * f64::from(LARGE_TOPICS) * LARGE_PARTITION_BATCHES as f64;
    let (kind, replicas) =
        if storage == Storage::Tiered { ("tiered", "three replicas") } else { ("not tiered", "one replica") };
    let settings = format!(
        "three brokers with empty volumes restore {objects} objects with {stored_megabytes:.0} MB within one bucket of MinIO, through a proxy that counts the \
         bytes; {large_megabytes:.0} MB are {kind}, with {replicas}, and {compacted_megabytes:.0} MB are compacted, with three \
         replicas; the times begin with the start of the processes; after each restore, MinIO alone copies the same objects, \
         {PARALLEL_COPIES} at a time; brokers, MinIO and the proxy share the processors and the disk"
    );
    let partitions = (LARGE_TOPICS + 1) * partitions_per_topic;
    let gigabytes = rounded((large_megabytes + compacted_megabytes) / 1e3);
    let measure = |name: &str, unit, figure: &dyn Fn(&Run) -> f64| {
        Measure::new(format!("restore of {partitions} partitions with {gigabytes} GB, {kind}: {name}"), unit).of(
            &runs,
            &[],
            figure,
        )
    };
    let mut beyond_copy = measure("first record, minus the store's copy", "s", &|run| {
        run.restored.first_record_seconds - run.copy_seconds
    });
    // Each replica downloads its records once, unless they are tiered.
    let mut max_megabytes = BROKERS.len() as f64 * compacted_megabytes + MAX_FOOTER_SHARE * large_megabytes;
    if storage == Storage::Tiered {
        beyond_copy = beyond_copy.with_goal(Goal::EveryAtMost(60.0));
    } else {
        max_megabytes += large_megabytes;
    }
    let measures = vec![
        measure("first record at a client", "s", &|run| run.restored.first_record_seconds),
        measure("the store's own copy", "s", &|run| run.copy_seconds),
        beyond_copy,
        measure("all partitions served", "s", &|run| run.restored.all_partitions_seconds),
        measure("CPU of the brokers", "s", &|run| run.restored.cpu_seconds),
        measure("read by the brokers", "MB", &|run| run.restored.received_megabytes)
            .with_goal(Goal::EveryAtMost(max_megabytes.round())),
        measure("the same, relative to the size of the backup", "×", &|run| {
            run.restored.received_megabytes / stored_megabytes
        }),
    ];
    Ok((vec![settings], measures))
}

/// Writes one topic after another. Waiting for each topic's uploads bounds the space that tiered topics take on the volumes.
fn fill(brokers: &BrokerProcesses, storage: Storage, partitions_per_topic: i32, batch: &Batch) -> Result<Content> {
    let mut ends = Vec::new();
    let mut write = |name: String, replicas: &[i32], settings: &[(&str, &str)], batches: usize| -> Result<()> {
        let topic = Topic::create_on(brokers, replicas, name, partitions_per_topic, settings)?;
        brokers.wait_until_in_sync(TIMEOUT)?;
        for partition in 0..partitions_per_topic {
            let next = partition + 1;
            let mut producer = topic.start_producer(partition..next, batch)?;
            (1..batches).try_for_each(|_| producer.produce())?;
        }
        wait_until_backed_up(brokers, BACKUP_TIMEOUT)?;
        say(&format!("{} is in the bucket", topic.name));
        ends.push((topic.name, (batches * batch.records) as i64));
        Ok(())
    };
    for number in 0..LARGE_TOPICS {
        let name = format!("large{number}");
        match storage {
            Storage::Tiered => {
                write(name, &BROKERS, &[TIERED, ("local.retention.ms", "1000")], LARGE_PARTITION_BATCHES)?;
            }
            // With three replicas, the one disk of this benchmark would need 50 GB.
            Storage::Backup => write(name, &[number % BROKERS.len() as i32], &[], LARGE_PARTITION_BATCHES)?,
        }
    }
    write("compacted".to_owned(), &BROKERS, &[("cleanup.policy", "compact")], 1)?;
    Ok(Content { partitions_per_topic, value_bytes: VALUE_BYTES, ends })
}

/// Kills the brokers, and empties their volumes.
pub(super) fn destroy(brokers: &mut BrokerProcesses) -> Result<()> {
    removal::kill_all(brokers)?;
    for data in BROKERS.map(|id| brokers.data_dir(id)) {
        removal::remove_subfolders(&data)?;
        std::fs::remove_dir_all(&data)?;
        std::fs::create_dir(&data)?;
    }
    Ok(())
}

/// Restores a new cluster, removes it, and lets the store copy the objects with these keys.
fn run(servers: &mut Servers, content: &Content, keys: &[String], number: u32) -> Result<Run> {
    let restored = restore_cluster(servers, content, Route::ThroughProxy, number)?;
    let copy_seconds = copy_in_store(&servers.store, keys, &format!("copy{number}"))?.as_secs_f64();
    say(&format!("the store has copied the objects in {copy_seconds:.1} s"));
    Ok(Run { restored, copy_seconds })
}

/// Restores a new cluster from the lost one, checks its offsets, and removes it.
pub(super) fn restore_cluster(servers: &mut Servers, content: &Content, route: Route, number: u32) -> Result<Restored> {
    let (cluster_id, source_id) = (format!("restored{number}"), ClusterOptions::default().cluster_id);
    let Servers { brokers, proxy, store } = servers;
    let endpoint = if route == Route::Direct { store.endpoint() } else { proxy.endpoint() };
    let lease_file = brokers.lease_file().with_file_name(format!("lease-{cluster_id}"));
    for id in BROKERS {
        brokers.change_config(id, |config| {
            config["clusterId"] = json!(cluster_id);
            config["coordination"]["local"]["leaseFile"] = json!(lease_file);
            config["config"][SNAPSHOT_INTERVAL] = json!(300_000);
            config["tieredStorage"]["endpoint"] = json!(endpoint);
            config["restoreFrom"] =
                json!({"store": config["tieredStorage"], "brokers": BROKERS.len(), "clusterId": source_id});
        })?;
    }
    let (received_before, begun) = (proxy.requests().response_bytes, Instant::now());
    BROKERS.into_iter().try_for_each(|id| brokers.start(id))?;
    wait_until_copied(brokers)?;
    let copied_seconds = begun.elapsed().as_secs_f64();
    say(&format!("the objects are copied after {copied_seconds:.1} s"));
    wait_until_restored(brokers, BACKUP_TIMEOUT)?;
    let consumer: BaseConsumer = load::configuration(&brokers.bootstrap())
        .set("group.id", "bench")
        .set("enable.auto.commit", "false")
        .create()?;
    read_last_record(&consumer, content)?;
    let first_record_seconds = begun.elapsed().as_secs_f64();
    check_offsets(&consumer, content)?;
    let (all_partitions_seconds, cpu_seconds) = (begun.elapsed().as_secs_f64(), brokers.cpu_seconds()?);
    let received_megabytes = (proxy.requests().response_bytes - received_before) as f64 / 1e6;
    let restored =
        Restored { copied_seconds, first_record_seconds, all_partitions_seconds, cpu_seconds, received_megabytes };
    say(&format!("{restored:.3?}"));
    drop(consumer);
    destroy(brokers)?;
    removal::remove_subfolders(&store.minio_directory().join(cluster_id))?;
    Ok(restored)
}

/// Waits for the end of the restore's first stage. Fails at once if a broker exits.
fn wait_until_copied(brokers: &mut BrokerProcesses) -> Result<()> {
    eventually(BACKUP_TIMEOUT, || {
        if let Err(exit) = brokers.check_running() {
            return Ok(Err(exit));
        }
        let status = restore_status(brokers, BROKERS[0])?;
        ensure!(status["stage"].as_str().is_some_and(|stage| stage != "Copying"), "the copy has not ended: {status}");
        Ok(Ok(()))
    })?
}

/// Reading an earlier record would add the consumer's read-ahead to the bytes that the brokers have read.
fn read_last_record(consumer: &BaseConsumer, content: &Content) -> Result<()> {
    let (topic, end) = &content.ends[0];
    let mut assignment = TopicPartitionList::new();
    assignment.add_partition_offset(topic, 0, Offset::Offset(end - 1))?;
    consumer.assign(&assignment)?;
    let (offset, bytes) = eventually(TIMEOUT, || {
        let message = consumer.poll(REQUEST_TIMEOUT).context("the consumer gets no record")??;
        Ok((message.offset(), message.payload_len()))
    })?;
    ensure!(
        (offset, bytes) == (end - 1, content.value_bytes),
        "{topic}: an unexpected record of {bytes} bytes at offset {offset}"
    );
    // A waiting Fetch would delay each later request on its connection.
    Ok(consumer.unassign()?)
}

/// Waits until each partition has a leader, and requires the offsets that it had in the lost cluster.
fn check_offsets(consumer: &BaseConsumer, content: &Content) -> Result<()> {
    for (topic, end) in &content.ends {
        for partition in 0..content.partitions_per_topic {
            let offsets = eventually(TIMEOUT, || Ok(consumer.fetch_watermarks(topic, partition, REQUEST_TIMEOUT)?))?;
            ensure!(offsets == (0, *end), "{topic}-{partition} has the offsets {offsets:?} instead of 0 to {end}");
        }
    }
    Ok(())
}

/// Returns how long the store needs to copy these objects to another prefix. Removes the copies afterwards.
fn copy_in_store(store: &StoreServer, keys: &[String], prefix: &str) -> Result<Duration> {
    let (waiting, begun) = (Mutex::new(keys.iter()), Instant::now());
    let copy_waiting = || -> Result<()> {
        for key in std::iter::from_fn(|| waiting.lock().next()) {
            let (_cluster_id, rest) = key.split_once('/').context("a key has no cluster id")?;
            store.copy(StoreServer::BUCKET, key, &format!("{prefix}/{rest}"))?;
        }
        Ok(())
    };
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..PARALLEL_COPIES).map(|_| scope.spawn(copy_waiting)).collect();
        threads.into_iter().try_for_each(|thread| thread.join().map_err(|_| anyhow!("a copy panicked"))?)
    })?;
    let duration = begun.elapsed();
    removal::remove_subfolders(&store.minio_directory().join(prefix))?;
    Ok(duration)
}
