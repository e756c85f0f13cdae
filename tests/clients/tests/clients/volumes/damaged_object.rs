// SPDX-License-Identifier: Apache-2.0
//! Decides whether the brokers handle a missing or damaged object in an allowed way.
//!
//! A broker either serves the original records, for example because the damage is in a part of the footer that a read does not
//! need, or it fails the reads of this object and reports it. The records of all other objects must stay readable.

use super::client::Client;
use super::cluster::Cluster;
use super::ledger::{Topic, Usage};
use super::reading::{Reading, Symptom, read_replica};
use super::wire::valid_batches;
use anyhow::{Context, Result, bail, ensure};
use odradek_client_tests::tiered::{Object, UNREADABLE_OBJECTS, local_segments};
use odradek_harness::eventually;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

const KAFKA_STORAGE_ERROR: i16 = 56;

/// The only damaged object of a topic.
pub(super) struct DamagedObject<'a> {
    pub(super) topic: &'a Topic,
    /// The last part of the key.
    name: String,
    offsets: Range<i64>,
    original: Vec<u8>,
}

impl<'a> DamagedObject<'a> {
    /// `intact` is the file of the object in the fixture.
    pub(super) fn new(topic: &'a Topic, intact: &Path) -> Result<Self> {
        let offsets = Object::parse(&intact.to_string_lossy()).context("the file is not an object")?.offsets;
        let name = intact.file_name().unwrap_or_default().to_string_lossy().into_owned();
        Ok(Self { topic, name, offsets, original: std::fs::read(intact)? })
    }

    /// Reads the topic from each broker, and searches it. Other errors are retried, but a wrong result fails at once.
    pub(super) fn check(&self, cluster: &Cluster, timeout: Duration) -> Result<()> {
        let mut client = cluster.client();
        for broker in client.brokers() {
            let deception = eventually(timeout, || match read_replica(&mut client, broker, self.topic) {
                Err(fault) if fault.symptom == Symptom::Deceived => Ok(Some(fault.text)),
                Err(fault) => bail!("{}", fault.text),
                Ok(reading) if self.has_changed_batch(&reading) => {
                    Ok(Some(format!("broker {broker} serves damaged bytes")))
                }
                Ok(reading) => self.check_errors(cluster, broker, &reading).map(|()| None),
            })?;
            if let Some(text) = deception {
                bail!("{text}");
            }
        }
        self.check_search(&mut client, timeout)
    }

    /// Fails if a broker still has segments of the topic, unless it has reported a loss and keeps records of this object.
    pub(super) fn check_local_deletion(&self, cluster: &Cluster) -> Result<()> {
        for broker in cluster.brokers.ids() {
            let segments = local_segments(&cluster.brokers.data_dir(broker), &self.topic.name, 0)?;
            let start = segments.into_keys().next().context("a log has no segment")?;
            let log = cluster.brokers.log(broker);
            let is_kept = start < self.offsets.end
                && log.lines().any(|line| line.contains("keeping the local copy") && line.contains(&self.topic.name));
            ensure!(is_kept || start >= self.topic.end, "{} starts at {start} on broker {broker}", self.topic.name);
        }
        Ok(())
    }

    /// The checksum of a batch does not cover its leader epoch, and the ledger does not record that field.
    fn has_changed_batch(&self, reading: &Reading) -> bool {
        let mut served = valid_batches(&reading.bytes).filter(|batch| self.offsets.contains(&(batch.next_offset - 1)));
        served.any(|batch| valid_batches(&self.original).all(|original| original.bytes != batch.bytes))
    }

    fn check_errors(&self, cluster: &Cluster, broker: i32, reading: &Reading) -> Result<()> {
        ensure!(
            reading.position >= self.topic.end,
            "a consumer of broker {broker} stops at offset {}",
            reading.position
        );
        let expected = format!("error code {KAFKA_STORAGE_ERROR}");
        for (offset, error) in &reading.errors {
            ensure!(
                self.offsets.contains(offset) && *error == expected,
                "broker {broker} fails at offset {offset}: {error}"
            );
        }
        if !reading.errors.is_empty() {
            let log = cluster.brokers.log(broker);
            let is_named = log.lines().any(|line| line.contains("ERROR") && line.contains(&self.name));
            ensure!(is_named, "broker {broker} has logged no error that names {}", self.name);
            let count = cluster.brokers.metric(broker, UNREADABLE_OBJECTS)?;
            ensure!(count.is_some_and(|count| count > 0), "{UNREADABLE_OBJECTS} of broker {broker} is {count:?}");
        }
        Ok(())
    }

    /// A search for the time of the object's first record must not continue in a later object.
    fn check_search(&self, client: &mut Client, timeout: Duration) -> Result<()> {
        // A search also finds markers, whose timestamps the ledger does not know.
        if self.topic.usage == Usage::Transactional {
            return Ok(());
        }
        let first = self.offsets.start.max(self.topic.start);
        let timestamp = self.topic.records[&first].timestamp;
        let (error, found) = eventually(timeout, || {
            let (error, found) = client.list_offset(&self.topic.name, timestamp)?;
            ensure!([0, KAFKA_STORAGE_ERROR].contains(&error), "ListOffsets: error code {error}");
            Ok((error, found))
        })?;
        ensure!(error != 0 || found == first, "a search by time finds offset {found} instead of {first}");
        Ok(())
    }
}
