// SPDX-License-Identifier: Apache-2.0
//! Measures how long a new replica of a large tiered partition needs to join the ISR.

use super::TieredPlan;
use super::servers::{Route, Servers, TIERED, wait_until_remote};
use super::writer::{Segment, SegmentWriter, segment_bytes};
use crate::cluster::MetadataWatch;
use crate::figures::{Goal, Measure, rounded};
use crate::load::VALUE_BYTES;
use crate::raw::messages::TIMEOUT;
use crate::say;
use anyhow::{Result, ensure};
use odradek_harness::{BrokerProcesses, eventually};
use std::time::Instant;

/// The leader keeps these uploaded segments. The copied bytes show whether a new replica skips them.
const LOCAL_SEGMENTS: i64 = 4;

#[derive(Debug)]
struct Run {
    seconds: f64,
    copied_megabytes: f64,
}

pub(super) fn measure(plan: TieredPlan) -> Result<(Vec<String>, Vec<Measure>)> {
    let segment = Segment::new(plan, 62, VALUE_BYTES)?;
    let bytes: u64 = if plan.quick { 50_000_000 } else { 10_000_000_000 };
    let local_bytes = LOCAL_SEGMENTS as u64 * segment.bytes();
    let runs = Servers::run(3, Route::Direct, &[], |servers| {
        let (brokers, retention) = (&servers.brokers, local_bytes.to_string());
        let settings = [TIERED, ("local.retention.bytes", retention.as_str())];
        let mut writer = SegmentWriter::create(brokers, &[0], "large", &segment, &settings)?;
        let begun = Instant::now();
        writer.upload_segments(bytes.div_ceil(segment.bytes()) as i64)?;
        let stored: u64 = servers.object_sizes()?.iter().sum();
        say(&format!("{} MB were written and uploaded in {} s", stored / 1_000_000, begun.elapsed().as_secs()));
        ensure!(stored >= bytes, "the store has only {stored} of {bytes} bytes");
        wait_until_remote(&writer.topic, writer.sealed_end() - LOCAL_SEGMENTS * segment.records())?;
        // Slightly less than an object, which is the longest tail while the uploads keep up.
        writer.write_batches(segment.batches / 8)?;
        [1, 2]
            .into_iter()
            .cycle()
            .take(plan.runs as usize)
            .map(|id| add_replica(brokers, &writer, id))
            .collect::<Result<Vec<_>>>()
    })?;
    let settings = format!(
        "a reassignment adds a second replica to a partition in MinIO; its leader keeps {} MB of uploaded records, and {} MB \
         that are not uploaded yet; no client writes meanwhile",
        local_bytes / 1_000_000,
        segment.bytes() / 8 / 1_000_000
    );
    let subject = format!("new replica of a tiered partition with {} GB", rounded(bytes as f64 / 1e9));
    let measures = vec![
        Measure::new(format!("{subject}: in sync"), "s")
            .of(&runs, &[], |run| run.seconds)
            .with_goal(Goal::EveryAtMost(10.0)),
        Measure::new(format!("{subject}: copied"), "MB").of(&runs, &[], |run| run.copied_megabytes),
    ];
    Ok((vec![settings], measures))
}

/// Adds a replica on broker `id`, and removes it again.
fn add_replica(brokers: &BrokerProcesses, writer: &SegmentWriter<'_>, id: i32) -> Result<Run> {
    let (topic, directory) = (&writer.topic, writer.directory(brokers, id));
    let watch = MetadataWatch::new(&brokers.bootstrap())?;
    eventually(TIMEOUT, || {
        ensure!(
            watch.in_sync(&topic.name)? == [0] && !directory.exists(),
            "the replica of an earlier run still exists"
        );
        Ok(())
    })?;
    let begun = Instant::now();
    topic.reassign(&[0, id])?;
    eventually(TIMEOUT, || {
        ensure!(watch.in_sync(&topic.name)?.contains(&id), "broker {id} is not in the ISR");
        Ok(())
    })?;
    let seconds = begun.elapsed().as_secs_f64();
    let ends = eventually(TIMEOUT, || topic.log_ends_on(brokers.host(id)?.client))?;
    ensure!(ends == [writer.end()], "broker {id} is in the ISR, but ends at {ends:?} instead of {}", writer.end());
    let run = Run { seconds, copied_megabytes: segment_bytes(&directory)? as f64 / 1e6 };
    say(&format!("{run:.3?}"));
    topic.reassign(&[0])?;
    Ok(run)
}
