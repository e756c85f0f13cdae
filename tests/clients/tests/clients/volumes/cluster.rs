// SPDX-License-Identifier: Apache-2.0
//! Broker processes with small segments, a boot id of their own, and a fast scrubber.

use super::client::Client;
use super::files::{BUCKET, copy_tree};
use anyhow::{Context, Result, ensure};
use odradek_harness::{BrokerHost, BrokerProcesses, ClusterOptions, Flavor, TIMEOUT, eventually, ports};
use serde_json::{Value, json};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

const SETTINGS: [(&str, &str); 11] = [
    // A segment has at least 1 MiB unless its index is full. With these two settings it is full after six batches.
    ("log.index.interval.bytes", "200"),
    ("log.index.size.max.bytes", "72"),
    ("log.cleaner.backoff.ms", "300"),
    ("log.cleaner.min.cleanable.ratio", "0.01"),
    ("log.segment.delete.delay.ms", "1"),
    ("offsets.topic.num.partitions", "1"),
    ("transaction.state.log.num.partitions", "1"),
    ("share.coordinator.state.topic.num.partitions", "1"),
    ("auto.create.topics.enable", "false"),
    ("replica.fetch.backoff.ms", "200"),
    // Longer than a case delays a broker, and shorter than its timeout.
    ("unclean.recovery.timeout.ms", "20000"),
];

/// An object holds two batches, but not their two markers as well. So some transactions end in the next object.
pub(super) const OBJECT_BYTES: usize = 3950;

const BUCKET_SETTINGS: [(&str, usize); 7] = [
    ("remote.log.object.bytes", OBJECT_BYTES),
    ("remote.log.block.bytes", 1024),
    // The way to most objects then leads through the lists of other objects.
    ("remote.log.list.group.size", 3),
    ("remote.log.manager.task.interval.ms", 100),
    ("remote.log.read.expiry.ms", 3000),
    // The sweep must not depend on how full this machine's disk is.
    ("remote.log.early.deletion.percent", 100),
    ("remote.log.manager.task.retry.backoff.max.ms", 1_000),
];

pub(super) const SCRUBBER_ROUNDS: &str = "odradek_scrubber_rounds_total";
pub(super) const DAMAGED_REPLICAS: &str = "odradek_damaged_replicas";

/// Addresses for this number of brokers.
pub(super) fn free_hosts(count: usize) -> Result<Vec<BrokerHost>> {
    let host = |_| {
        let [client, private, http] = ports::free()?.map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
        Ok(BrokerHost { client, private, http, authenticated: None, launcher: Vec::new(), environment: Vec::new() })
    };
    (0..count).map(host).collect()
}

/// The brokers of a cluster, whose data, configuration and logs are in one directory.
pub(super) struct Cluster {
    pub(super) brokers: BrokerProcesses,
    directory: PathBuf,
    addresses: Vec<SocketAddr>,
}

impl Cluster {
    /// Configures a broker for each host, and starts none.
    pub(super) fn configure(directory: &Path, hosts: &[BrokerHost]) -> Result<Self> {
        std::fs::create_dir_all(directory)?;
        let lease = json!({"local": {"leaseFile": directory.join("lease")}});
        let options = ClusterOptions {
            cluster_id: "damaged-volumes".to_owned(),
            coordination: if hosts.len() > 1 { lease } else { Value::Null },
            settings: &SETTINGS,
            log_level: "info",
            ..ClusterOptions::default()
        };
        let brokers = BrokerProcesses::configure(Flavor::Odradek, directory, hosts.to_vec(), options)?;
        let addresses = hosts.iter().map(|host| host.client).collect();
        let cluster = Self { brokers, directory: directory.to_owned(), addresses };
        for id in cluster.brokers.ids() {
            cluster.set_boot_id(id, "first-boot")?;
        }
        Ok(cluster)
    }

    pub(super) fn client(&self) -> Client {
        Client::new(self.addresses.clone())
    }

    pub(super) fn bucket(&self) -> PathBuf {
        self.directory.join(BUCKET)
    }

    /// From the next start on, the brokers use the directory [`Self::bucket`] as their object store.
    pub(super) fn add_bucket(&self) -> Result<()> {
        std::fs::create_dir(self.bucket())?;
        self.use_store(&format!("file://{}", self.bucket().display()))
    }

    /// From the next start on, the brokers upload small objects to the store with this URL.
    pub(super) fn use_store(&self, url: &str) -> Result<()> {
        self.brokers.ids().into_iter().try_for_each(|id| {
            self.brokers.change_config(id, |config| {
                config["tieredStorage"] = json!({"url": url});
                for (name, value) in BUCKET_SETTINGS {
                    config["config"][name] = json!(value);
                }
            })
        })
    }

    /// Sets the boot id that a broker finds at its next start.
    pub(super) fn set_boot_id(&self, id: i32, boot_id: &str) -> Result<()> {
        let file = self.directory.join(format!("boot-id-{id}"));
        std::fs::write(&file, boot_id)?;
        self.brokers.change_config(id, |config| config["bootIdFile"] = json!(file))
    }

    /// From the next start on, the scrubbers either verify all segments every second, or do nothing.
    pub(super) fn set_scrubber(&self, is_on: bool) -> Result<()> {
        self.brokers.ids().into_iter().try_for_each(|id| {
            self.brokers.change_config(id, |config| {
                config["config"]["log.scrubber.bytes.per.second"] = json!(if is_on { 100_000_000 } else { 0 });
                config["config"]["log.scrubber.interval.ms"] = json!(1000);
            })
        })
    }

    /// Changes a setting of all brokers from their next start on.
    pub(super) fn set(&self, name: &str, value: u64) -> Result<()> {
        self.brokers
            .ids()
            .into_iter()
            .try_for_each(|id| self.brokers.change_config(id, |config| config["config"][name] = json!(value)))
    }

    pub(super) fn start_all(&mut self) -> Result<()> {
        self.brokers.ids().into_iter().try_for_each(|id| self.brokers.start(id))?;
        self.brokers.wait_until_ready()
    }

    /// Waits until each broker is a voter of the metadata log. A new cluster begins with one.
    pub(super) fn wait_for_voters(&self) -> Result<()> {
        eventually(TIMEOUT, || {
            if self.addresses.len() > 1 {
                let lease: Value = serde_json::from_slice(&std::fs::read(self.brokers.lease_file())?)?;
                let voters = lease["voters"].as_array().map_or(0, Vec::len);
                ensure!(voters == self.addresses.len(), "the Lease has {voters} voters");
            }
            Ok(())
        })
    }

    /// Waits until broker 0 leads the topics of the workload, and each broker knows that.
    pub(super) fn wait_for_preferred_leaders(&self) -> Result<()> {
        let mut client = self.client();
        eventually(TIMEOUT, || {
            self.brokers.elect_preferred_leaders()?;
            for broker in client.brokers() {
                for (topic, placement) in client.topics(broker)? {
                    ensure!(placement.leader == 0 || topic.starts_with("__"), "{topic}: {placement:?}");
                }
            }
            Ok(())
        })
    }

    pub(super) fn terminate(&mut self, id: i32) -> Result<()> {
        let (status, _) = self.brokers.terminate(id)?;
        ensure!(status.success(), "broker {id} has stopped with {status}");
        Ok(())
    }

    /// Copies the data directory of a running broker as a snapshot of its volume would: all files at one moment.
    pub(super) fn snapshot(&self, id: i32, copy: &Path) -> Result<()> {
        self.while_paused(id, |data| copy_tree(data, copy))
    }

    /// Calls `action` with the data directory of a broker that is stopped by SIGSTOP.
    pub(super) fn while_paused<T>(&self, id: i32, action: impl FnOnce(&Path) -> Result<T>) -> Result<T> {
        self.brokers.pause(id)?;
        // The signal does not interrupt a file operation that has begun.
        std::thread::sleep(Duration::from_millis(50));
        let outcome = action(&self.brokers.data_dir(id));
        self.brokers.resume(id)?;
        outcome
    }

    /// Waits until a metric of a broker has a wanted value. Fails at once if a broker exits.
    pub(super) fn wait_for_metric(&mut self, id: i32, name: &str, is_wanted: impl Fn(u64) -> bool) -> Result<()> {
        let outcome = eventually(TIMEOUT, || {
            if let Err(exit) = self.brokers.check_running() {
                return Ok(Err(exit));
            }
            let value = self.brokers.metric(id, name)?.context("the metric is missing")?;
            ensure!(is_wanted(value), "the value is {value}");
            Ok(Ok(()))
        });
        outcome.with_context(|| format!("waiting for {name} of broker {id}"))?
    }
}
