// SPDX-License-Identifier: Apache-2.0
//! Writes whole segments to a topic with one partition. Both products upload a sealed segment at once, so it is known
//! exactly which records must reach the store.

use super::TieredPlan;
use super::servers::wait_until_uploaded;
use crate::raw::batch::{Batch, Codec};
use crate::raw::messages::TIMEOUT;
use crate::raw::producers::{self, Pace, Producer};
use crate::raw::topic::Topic;
use anyhow::{Context, Result, ensure};
use odradek_harness::BrokerProcesses;
use std::path::{Path, PathBuf};

/// A retention in bytes that keeps only the active segment.
pub(super) const ONLY_ACTIVE_SEGMENT: &str = "1";
/// Enough to keep the uploads busy. It bounds the space that the volume needs in addition to the store.
const MAX_WAITING_SEGMENTS: i64 = 4;

/// The content of each segment.
pub(super) struct Segment {
    batch: Batch,
    pub(super) batches: usize,
}

impl Segment {
    /// With batches of 64 KB, a segment has about 130 MB, or 8 MB in a quick run.
    pub(super) fn new(plan: TieredPlan, records_per_batch: usize, value_bytes: usize) -> Result<Self> {
        let batch = Batch::new(records_per_batch, value_bytes, Codec::None)?;
        Ok(Self { batch, batches: if plan.quick { 128 } else { 2_048 } })
    }

    pub(super) fn records(&self) -> i64 {
        (self.batches * self.batch.records) as i64
    }

    pub(super) fn bytes(&self) -> u64 {
        (self.batches * self.batch.bytes.len()) as u64
    }
}

/// A producer with its topic. It begins with one extra batch, so that writing a segment's batches also seals that segment.
pub(super) struct SegmentWriter<'a> {
    pub(super) topic: Topic,
    pub(super) segment: &'a Segment,
    producer: Producer,
    batches: usize,
}

impl<'a> SegmentWriter<'a> {
    /// Creates the topic with replicas on the brokers `ids`.
    pub(super) fn create(
        brokers: &BrokerProcesses,
        ids: &[i32],
        name: &str,
        segment: &'a Segment,
        settings: &[(&str, &str)],
    ) -> Result<Self> {
        let segment_bytes = segment.bytes().to_string();
        let mut settings = settings.to_vec();
        settings.push(("segment.bytes", segment_bytes.as_str()));
        let topic = Topic::create_on(brokers, ids, name.to_owned(), 1, &settings)?;
        brokers.wait_until_in_sync(TIMEOUT)?;
        let producer = topic.start_producer(0..1, &segment.batch)?;
        Ok(Self { topic, segment, producer, batches: 1 })
    }

    pub(super) fn write_batches(&mut self, count: usize) -> Result<()> {
        let written =
            producers::run(std::slice::from_mut(&mut self.producer), Pace::InFlight(5), TIMEOUT, count)?.len();
        ensure!(written == count, "only {written} of {count} batches were written within {TIMEOUT:?}");
        self.batches += count;
        Ok(())
    }

    /// Writes segments as fast as the broker uploads them, and waits for the last upload.
    pub(super) fn upload_segments(&mut self, count: i64) -> Result<()> {
        for _ in 0..count {
            self.write_batches(self.segment.batches)?;
            wait_until_uploaded(&self.topic, self.sealed_end() - MAX_WAITING_SEGMENTS * self.segment.records())?;
        }
        wait_until_uploaded(&self.topic, self.sealed_end())
    }

    /// The offset after the last acknowledged record.
    pub(super) fn end(&self) -> i64 {
        (self.batches * self.segment.batch.records) as i64
    }

    /// The base offset of the leader's active segment.
    pub(super) fn sealed_end(&self) -> i64 {
        ((self.batches - 1) / self.segment.batches) as i64 * self.segment.records()
    }

    /// The directory of the partition on a broker.
    pub(super) fn directory(&self, brokers: &BrokerProcesses, id: i32) -> PathBuf {
        brokers.data_dir(id).join(format!("{}-0", self.topic.name))
    }
}

/// The segment files in and below a directory, including those that Apache Kafka has renamed to `.log.deleted`.
pub(super) fn segment_files(directory: &Path) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(directory).with_context(|| format!("reading {}", directory.display()))? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            files.extend(segment_files(&entry.path())?);
        } else if entry.file_name().to_string_lossy().contains(".log") {
            files.push(entry.path());
        }
    }
    Ok(files)
}

/// The total size of the [`segment_files`].
pub(super) fn segment_bytes(directory: &Path) -> Result<u64> {
    segment_files(directory)?.iter().map(|file| Ok(file.metadata()?.len())).sum()
}
