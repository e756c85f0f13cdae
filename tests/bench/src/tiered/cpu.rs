// SPDX-License-Identifier: Apache-2.0
//! Measures the processor time that three brokers need to replicate, upload and delete records.

use super::TieredPlan;
use super::servers::{Route, Servers, TIERED, log_tails, wait_until_remote};
use super::writer::{ONLY_ACTIVE_SEGMENT, Segment, SegmentWriter, segment_bytes, segment_files};
use crate::cluster::{TOPIC_SETTINGS, results_of_kafka};
use crate::figures::{Goal, Measure};
use crate::load::VALUE_BYTES;
use crate::raw::messages::TIMEOUT;
use crate::say;
use crate::warm_up::{self, WarmUp};
use anyhow::{Context, Result, ensure};
use odradek_harness::{BrokerProcesses, ClusterOptions, Flavor, TestFolder, eventually, jars};
use std::path::Path;
use std::time::Duration;

/// As in the workload `large-3` of the part `requests`.
const RECORDS_PER_BATCH: usize = 62;
const SEGMENTS_PER_RUN: usize = 4;
/// The kernel frees the pages of a segment after its name has disappeared. That work belongs to the same round.
const RELEASE_DURATION: Duration = Duration::from_millis(200);
/// For both products. With the defaults, a round would mostly consist of waiting.
const INTERVALS: &[(&str, &str)] =
    &[("log.retention.check.interval.ms", "500"), ("remote.log.manager.task.interval.ms", "500")];
const KAFKA_SETTINGS: &[(&str, &str)] = &[
    ("log.initial.task.delay.ms", "0"),
    ("log.segment.delete.delay.ms", "0"),
    ("remote.log.storage.system.enable", "true"),
    ("remote.log.storage.manager.class.name", "org.apache.kafka.server.log.remote.storage.LocalTieredStorage"),
    ("remote.log.metadata.manager.listener.name", "PLAINTEXT"),
    // The default of 50 would add the cost of idle partitions to each fetch of a follower.
    ("rlmm.config.remote.log.metadata.topic.num.partitions", "1"),
];

/// Seconds of CPU for 10^9 bytes of values.
#[derive(Clone, Copy, Debug)]
struct Run {
    with_uploads: f64,
    warm_up: WarmUp,
}

pub(super) fn measure(plan: TieredPlan) -> Result<(Vec<String>, Vec<Measure>)> {
    let segment = Segment::new(plan, RECORDS_PER_BATCH, VALUE_BYTES)?;
    let mut settings = vec![format!(
        "one partition with three replicas; batches of {RECORDS_PER_BATCH} × {VALUE_BYTES} B without a producer id, acks=all, 5 in \
         flight; a run writes {SEGMENTS_PER_RUN} segments of {} MB and lasts until all replicas have deleted them; uploads and \
         retention are checked every 500 ms; Odradek uploads to MinIO without TLS, and MinIO's CPU is not included; Apache \
         Kafka copies files with LocalTieredStorage",
        segment.bytes() / 1_000_000
    )];
    let pairs = Servers::run(3, Route::Direct, INTERVALS, |servers| measure_odradek(plan, servers, &segment))?;
    let odradek: Vec<Run> = pairs.iter().map(|(run, _)| *run).collect();
    let kafka = if plan.alone { Vec::new() } else { results_of_kafka(measure_kafka(plan, &segment), &mut settings) };
    let measures = vec![
        Measure::new("tiered storage, three replicas: CPU with uploads", "s/GB")
            .of(&odradek, &kafka, |run| run.with_uploads)
            .after(&odradek, &kafka, |run| run.warm_up)
            .with_goal(Goal::MedianAtMostOfKafka(0.5)),
        Measure::new("tiered storage, three replicas: CPU without uploads", "s/GB")
            .of(&pairs, &[], |(_, without)| *without),
        Measure::new("tiered storage, three replicas: CPU with uploads, relative to without", "×").of(
            &pairs,
            &[],
            |(run, without)| run.with_uploads / without,
        ),
    ];
    Ok((settings, measures))
}

/// Returns each run with the cost of the same load on a topic that is not tiered.
fn measure_odradek(plan: TieredPlan, servers: &Servers, segment: &Segment) -> Result<Vec<(Run, f64)>> {
    let brokers = &servers.brokers;
    let settings = [TOPIC_SETTINGS[0], ("retention.bytes", ONLY_ACTIVE_SEGMENT)];
    let mut local = SegmentWriter::create(brokers, &brokers.ids(), "local", segment, &settings)?;
    let mut tiered = create_tiered(brokers, segment)?;
    let mut upload =
        |segments| upload_round(brokers, &mut tiered, segments, || Ok(servers.object_sizes()?.iter().sum()));
    // The rounds of the warm-up are short, since MinIO keeps all their objects.
    let warm_up = warm_up::until_stable(Flavor::Odradek, plan.quick, |_| upload(1))?;
    round(brokers, &mut local, 1)?;
    let run = |_| {
        let (without, with_uploads) = (round(brokers, &mut local, SEGMENTS_PER_RUN)?, upload(SEGMENTS_PER_RUN)?);
        say(&format!("Odradek: {with_uploads:.2} s/GB with uploads, {without:.2} s/GB without"));
        Ok((Run { with_uploads, warm_up }, without))
    };
    (0..plan.runs).map(run).collect()
}

fn measure_kafka(plan: TieredPlan, segment: &Segment) -> Result<Vec<Run>> {
    let store = TestFolder::create()?;
    let brokers = start_kafka(store.path())?;
    let mut tiered = create_tiered(&brokers, segment)?;
    let mut stored_bytes = 0;
    // The copies of a warm-up would fill the disk. Kafka never reads them here, and this way their removal costs it nothing.
    let mut count_and_remove = || -> Result<u64> {
        stored_bytes += segment_bytes(store.path())?;
        segment_files(store.path())?.iter().try_for_each(std::fs::remove_file)?;
        Ok(stored_bytes)
    };
    let mut upload = || {
        upload_round(&brokers, &mut tiered, SEGMENTS_PER_RUN, &mut count_and_remove)
            .inspect_err(|_| say(&log_tails(&brokers)))
    };
    let warm_up = warm_up::until_stable(Flavor::ApacheKafka, plan.quick, |_| upload())?;
    (0..plan.runs).map(|_| Ok(Run { with_uploads: upload()?, warm_up })).collect()
}

fn start_kafka(store: &Path) -> Result<BrokerProcesses> {
    let text = |path: &Path| -> &'static str { path.display().to_string().leak() };
    let mut settings = [INTERVALS, KAFKA_SETTINGS].concat();
    settings.push(("remote.log.storage.manager.class.path", text(&jars::tiered_storage_plugin()?)));
    settings.push(("rsm.config.dir", text(store)));
    let options = ClusterOptions { settings: settings.leak(), ..ClusterOptions::default() };
    BrokerProcesses::start_local(Flavor::ApacheKafka, options)
}

fn create_tiered<'a>(brokers: &BrokerProcesses, segment: &'a Segment) -> Result<SegmentWriter<'a>> {
    let settings = [TOPIC_SETTINGS[0], TIERED, ("local.retention.bytes", ONLY_ACTIVE_SEGMENT)];
    SegmentWriter::create(brokers, &brokers.ids(), "tiered", segment, &settings)
}

/// A [`round`] that fails unless its segments have reached the store. `stored_bytes` returns the total of all rounds.
fn upload_round(
    brokers: &BrokerProcesses,
    writer: &mut SegmentWriter<'_>,
    segments: usize,
    stored_bytes: impl FnOnce() -> Result<u64>,
) -> Result<f64> {
    let cost = round(brokers, writer, segments)?;
    let sealed = (writer.sealed_end() / writer.segment.records()) as u64 * writer.segment.bytes();
    let stored = stored_bytes()?;
    ensure!(stored >= sealed, "the store has received only {stored} of {sealed} bytes");
    wait_until_remote(&writer.topic, writer.sealed_end())?;
    Ok(cost)
}

/// Writes segments, and waits until all replicas have deleted them. Returns the seconds of CPU per GB.
fn round(brokers: &BrokerProcesses, writer: &mut SegmentWriter<'_>, segments: usize) -> Result<f64> {
    let (cpu_before, end_before) = (brokers.cpu_seconds()?, writer.end());
    writer.write_batches(segments * writer.segment.batches)?;
    for id in brokers.ids() {
        // Unlike a request, a listing of the directory costs the brokers nothing.
        eventually(TIMEOUT, || {
            let files = segment_files(&writer.directory(brokers, id))?;
            ensure!(files.len() == 1, "broker {id} should keep only its active segment, but has {files:?}");
            Ok(())
        })?;
    }
    std::thread::sleep(RELEASE_DURATION);
    let cpu_seconds = brokers.cpu_seconds()? - cpu_before;
    writer.topic.verify_records(writer.end() as usize)?;
    brokers.wait_until_in_sync(Duration::ZERO).context("a replica has not done its share of the work")?;
    Ok(cpu_seconds * 1e9 / ((writer.end() - end_before) as f64 * VALUE_BYTES as f64))
}
