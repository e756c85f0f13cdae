// SPDX-License-Identifier: Apache-2.0
//! The stopped cluster of which each case gets a copy, with two older copies of each data directory.

use super::audit::audit_strictly;
use super::bucket::{object_targets, wait_for_uploads};
use super::case::Stop;
use super::client::Client;
use super::cluster::{Cluster, SCRUBBER_ROUNDS, free_hosts};
use super::damage::Volume;
use super::files::{BUCKET, copy_tree};
use super::ledger::{CONSUMED_TOPIC, Ledger, Usage};
use super::reading::Reading;
use anyhow::{Context as _, Result, ensure};
use odradek_harness::{TIMEOUT, eventually};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// A cluster after two runs of each broker. The first runs have ended cleanly, in a rolling restart.
pub(super) struct Fixture {
    directory: PathBuf,
    pub(super) ledger: Ledger,
    /// What was acknowledged at the end of the first run.
    pub(super) ledger_of_backup: Ledger,
    /// What was acknowledged when the snapshots were taken, shortly before the end of the second run.
    pub(super) ledger_of_snapshot: Ledger,
    /// False for versions from before the scrubber, which reject its settings.
    pub(super) has_scrubber: bool,
    /// The targets in the bucket, if the cluster has one.
    pub(super) objects: BTreeMap<String, Vec<PathBuf>>,
}

impl Fixture {
    pub(super) fn build(directory: &Path, brokers: usize, has_bucket: bool, stop: Stop) -> Result<Self> {
        let mut cluster = Cluster::configure(directory, &free_hosts(brokers)?)?;
        let ids = cluster.brokers.ids();
        if has_bucket {
            cluster.add_bucket()?;
        }
        cluster.start_all()?;
        cluster.wait_for_voters()?;
        let has_scrubber = cluster.brokers.metric(0, SCRUBBER_ROUNDS)?.is_some();
        let mut client = cluster.client();
        let mut ledger = Ledger::create(&mut client, has_bucket)?;
        cause_metadata_snapshot(&mut client)?;
        ledger.write_rounds(&mut client, 9)?;
        ledger.trim(&mut client, 4)?;
        // A tombstone needs two passes, and an idle log gets no second one. So the first must precede the later rounds.
        wait_for_compaction(&mut client, &ledger, Removed::DeletedRecord)?;
        settle(&mut cluster, &mut ledger)?;
        let ledger_of_backup = ledger.clone();
        if has_scrubber {
            cluster.set_scrubber(true)?;
        }
        for &id in &ids {
            cluster.terminate(id)?;
            copy_tree(&cluster.brokers.data_dir(id), &volume(directory, id).backup)?;
            cluster.brokers.start(id)?;
            cluster.brokers.wait_until_ready()?;
            cluster.brokers.wait_until_in_sync(TIMEOUT)?;
        }

        settle(&mut cluster, &mut ledger)?;
        ledger.write_rounds(&mut client, 11)?;
        ledger.trim(&mut client, 7)?;
        wait_for_compaction(&mut client, &ledger, Removed::Tombstone)?;
        settle(&mut cluster, &mut ledger)?;
        let ledger_of_snapshot = ledger.clone();
        ids.iter().try_for_each(|id| cluster.snapshot(*id, &volume(directory, *id).snapshot))?;

        ledger.delete_topic(&mut client)?;
        ledger.add_topic(&mut client, "recent", Usage::Plain, "2")?;
        ledger.write_rounds(&mut client, 2)?;
        ledger.trim(&mut client, 10)?;
        settle(&mut cluster, &mut ledger)?;
        let objects = if has_bucket { object_targets(&cluster, &ledger)? } else { BTreeMap::new() };
        if stop == Stop::Kill {
            // All end at one moment, so that no broker reacts to the end of another one.
            ids.iter().try_for_each(|id| cluster.brokers.pause(*id))?;
            ids.iter().try_for_each(|id| cluster.brokers.kill(*id))?;
        } else {
            ids.iter().rev().try_for_each(|id| cluster.terminate(*id))?;
        }
        Ok(Self {
            directory: directory.to_owned(),
            ledger,
            ledger_of_backup,
            ledger_of_snapshot,
            has_scrubber,
            objects,
        })
    }

    pub(super) fn volume(&self, id: i32) -> Volume {
        volume(&self.directory, id)
    }

    /// Gives a configured cluster the data directories, the Lease and the bucket.
    pub(super) fn copy_to(&self, cluster: &Cluster) -> Result<()> {
        let ids = cluster.brokers.ids();
        if ids.len() > 1 {
            std::fs::copy(self.directory.join("lease"), cluster.brokers.lease_file())?;
        }
        if self.ledger.is_tiered {
            cluster.add_bucket()?;
            copy_tree(&self.directory.join(BUCKET), &cluster.bucket())?;
        }
        ids.into_iter().try_for_each(|id| copy_tree(&self.volume(id).data, &cluster.brokers.data_dir(id)))
    }
}

fn volume(directory: &Path, id: i32) -> Volume {
    let [data, backup, snapshot] = ["broker", "backup", "snapshot"].map(|name| directory.join(format!("{name}-{id}")));
    Volume { data, backup, snapshot }
}

/// Waits until broker 0 leads, all replicas have everything, and no upload is due.
pub(super) fn settle(cluster: &mut Cluster, ledger: &mut Ledger) -> Result<()> {
    cluster.brokers.wait_until_in_sync(TIMEOUT)?;
    cluster.wait_for_preferred_leaders()?;
    audit_strictly(cluster, ledger, TIMEOUT)?;
    if ledger.is_tiered { wait_for_uploads(cluster, ledger, TIMEOUT) } else { Ok(()) }
}

/// Writes more than the 1 MiB of metadata after which a broker takes a snapshot. The setting has no effect without a rate.
fn cause_metadata_snapshot(client: &mut Client) -> Result<()> {
    const SETTING: &str = "leader.replication.throttled.replicas";
    for change in 0..40 {
        let replicas: Vec<String> =
            (0..2000).map(|index| format!("{}:{}", 1_000_000 + index, 100_000 + change)).collect();
        eventually(TIMEOUT, || client.set_topic_setting(CONSUMED_TOPIC, SETTING, &replicas.join(",")))?;
    }
    eventually(TIMEOUT, || client.set_topic_setting(CONSUMED_TOPIC, SETTING, ""))
}

/// What compaction removes of the first key that was deleted.
#[derive(Clone, Copy)]
enum Removed {
    DeletedRecord,
    Tombstone,
}

/// Waits until each replica of the compacted topics has removed this.
fn wait_for_compaction(client: &mut Client, ledger: &Ledger, removed: Removed) -> Result<()> {
    for topic in ledger.topics.iter().filter(|topic| topic.usage == Usage::Compacted) {
        let tombstone = topic.records.values().find(|record| record.value.is_none()).context("no key was deleted")?;
        let is_tombstone = matches!(removed, Removed::Tombstone);
        let mut of_key = topic.records.iter().filter(|(_, record)| record.key == tombstone.key);
        let (offset, _) =
            of_key.find(|(_, record)| record.value.is_none() == is_tombstone).context("no such record")?;
        for broker in client.brokers() {
            eventually(TIMEOUT, || {
                let reading = Reading::of(client, broker, &topic.name, 0, topic.end)?;
                ensure!(!reading.records.contains_key(offset), "broker {broker} has not compacted {}", topic.name);
                Ok(())
            })?;
        }
    }
    Ok(())
}
