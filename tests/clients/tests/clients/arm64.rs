// SPDX-License-Identifier: Apache-2.0
//! A cluster of brokers for amd64 and arm64. The brokers for arm64 run under QEMU, which executes their instructions but keeps
//! the memory ordering of this machine.

use crate::numbered::{check_records, topic};
use anyhow::{Context, Result, ensure};
use odradek_client_tests::keyed::{self, KeyedTopic, KeyedWriter, Written};
use odradek_client_tests::{CODECS, RecordPlan, Tally, native, round_trip_records};
use odradek_harness::certificates::{Ca, Validity};
use odradek_harness::{BrokerHost, BrokerProcesses, ClusterOptions, Flavor, TestFolder, eventually, kcat, ports};
use rdkafka::consumer::{BaseConsumer, Consumer};
use serde_json::json;
use std::ffi::OsString;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::{Duration, Instant};

/// The processor and the page size that QEMU presents to each broker. Only the processor `max` has the SHA-3 instructions, with
/// which the checksum takes another path. Pointer authentication and SVE would only slow the emulation down.
const MACHINES: [(&str, &str); 3] =
    [("neoverse-n1", "65536"), ("max,pauth=off,sve=off", "16384"), ("cortex-a72", "4096")];
/// One for each broker.
const PARTITIONS: i32 = 3;
const TIMEOUT: Duration = Duration::from_mins(2);

struct MixedCluster {
    // Dropped before the folder.
    brokers: BrokerProcesses,
    folder: TestFolder,
    /// The address of a listener with TLS.
    tls_address: String,
}

impl MixedCluster {
    /// Three brokers that use mutual TLS between each other, and have a second listener for clients with TLS.
    fn configure() -> Result<Self> {
        let folder = TestFolder::create()?;
        let (mut hosts, mut tls_addresses) = (Vec::new(), Vec::new());
        for _ in MACHINES {
            let [client, private, http, tls] =
                ports::free::<4>()?.map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
            let (launcher, environment) = (Vec::new(), Vec::new());
            hosts.push(BrokerHost { client, authenticated: None, private, http, launcher, environment });
            tls_addresses.push(tls);
        }
        let coordination = json!({"local": {"leaseFile": folder.path().join("lease")}});
        let options = ClusterOptions { coordination, ..ClusterOptions::default() };
        let brokers = BrokerProcesses::configure(Flavor::Odradek, folder.path(), hosts, options)?;

        let (ca, ca_file) = (Ca::new("authority")?, folder.path().join("ca.crt"));
        std::fs::write(&ca_file, ca.pem())?;
        let (certificate, key) = ca.sign("broker", &["127.0.0.1"], Validity::Always)?.write(folder.path(), "broker")?;
        for (id, address) in (0..).zip(&tls_addresses) {
            brokers.change_config(id, |config| {
                let [plain, mut private] = [0, 1].map(|index| config["listeners"][index].take());
                private["tls"] =
                    json!({"certificate": certificate, "key": key, "clientCa": ca_file, "clientAuth": "required"});
                let tls = json!({"name": "tls", "bind": address, "tls": {"certificate": certificate, "key": key}});
                config["listeners"] = json!([plain, private, tls]);
            })?;
        }
        Ok(Self { brokers, folder, tls_address: tls_addresses[0].to_string() })
    }

    /// Starts all brokers: those in `arm64_ids` under QEMU, and the others directly.
    fn start(&mut self, arm64_ids: &[i32]) -> Result<()> {
        let program = std::env::var_os("ODRADEK_ARM64_BROKER_BIN").context("ODRADEK_ARM64_BROKER_BIN is not set")?;
        ensure!(Path::new(&program).is_file(), "ODRADEK_ARM64_BROKER_BIN is not a file");
        for (id, (processor, page_bytes)) in (0..).zip(MACHINES) {
            let launcher = &mut self.brokers.host_mut(id)?.launcher;
            launcher.clear();
            if arm64_ids.contains(&id) {
                // Runs the program for arm64 instead of the one in the first argument.
                let script = format!(r#"shift; exec qemu-aarch64 -cpu {processor} -p {page_bytes} "$0" "$@""#);
                launcher.extend([OsString::from("sh"), "-c".into(), script.into(), program.clone()]);
            }
            self.brokers.start(id)?;
        }
        self.wait_until_in_sync()
    }

    fn wait_until_in_sync(&mut self) -> Result<()> {
        self.brokers.wait_until_ready()?;
        self.brokers.wait_until_in_sync(TIMEOUT).map(drop)
    }

    /// Creates a topic of which each broker leads one partition.
    fn create_topic(&self, name: &str, replicas: i32, settings: &[(&str, &str)]) -> Result<KeyedTopic> {
        let created = topic(&self.brokers.bootstrap(), name, PARTITIONS);
        keyed::create(&created, replicas, settings, Instant::now() + TIMEOUT)?;
        let client: BaseConsumer = native::configuration(&created.bootstrap).create()?;
        eventually(TIMEOUT, || {
            let metadata = client.fetch_metadata(Some(name), TIMEOUT)?;
            let partitions = metadata.topics().first().context("no topic is described")?.partitions();
            let has_partition = |id| partitions.iter().any(|partition| partition.leader() == id);
            ensure!(self.brokers.ids().into_iter().all(has_partition), "a broker leads no partition of {name}");
            Ok(())
        })?;
        Ok(created)
    }

    fn kcat_with_tls(&self, arguments: &[&str]) -> Result<String> {
        let ca = format!("ssl.ca.location={}", self.folder.path().join("ca.crt").display());
        let connection = ["-b", &self.tls_address, "-X", "security.protocol=SSL", "-X", &ca];
        kcat::kcat(&[&connection, arguments].concat(), &self.folder.path().join("kcat.out"))
    }

    /// Writes a topic with each codec. The topic stores another codec, so that each broker decompresses and compresses with all
    /// of them. It has a single replica, so that no other broker can repair a data directory that is misread.
    fn write_each_codec(&self, prefix: &str) -> Result<()> {
        for (index, codec) in CODECS.into_iter().enumerate() {
            let stored = CODECS[(index + 1) % CODECS.len()].replace("none", "uncompressed");
            let name = self.create_topic(&format!("{prefix}-{codec}"), 1, &[("compression.type", &stored)])?.name;
            let (plan, input) = (record_plan(), self.folder.path().join("records"));
            std::fs::write(&input, plan.lines(0, plan.count()))?;
            let input = input.to_str().context("the name of a temporary folder")?;
            let idempotence = "enable.idempotence=true";
            self.kcat_with_tls(&["-P", "-t", &name, "-K", "\t", "-z", codec, "-X", idempotence, "-l", input])?;
        }
        Ok(())
    }

    fn read_each_codec(&self, prefix: &str) -> Result<()> {
        let plan = record_plan();
        for name in CODECS.map(|codec| format!("{prefix}-{codec}")) {
            let format = "%p\\t%o\\t%k\\t%s\\n";
            let lines = self.kcat_with_tls(&["-C", "-t", &name, "-e", "-q", "-X", "check.crcs=true", "-f", format])?;
            let mut tally = Tally::new(&plan, PARTITIONS as usize);
            tally.observe_lines(&lines).and_then(|()| tally.finish()).context(name)?;
        }
        Ok(())
    }

    /// Kills and restarts each broker while a client writes. The other two brokers must take over its partition.
    fn kill_each_broker(&mut self, topic: &KeyedTopic) -> Result<Written> {
        let writer = KeyedWriter::start(topic, 100, TIMEOUT)?;
        let wait_for_writes = || {
            let before = writer.acknowledged_count();
            eventually(TIMEOUT, || {
                let acknowledged = writer.acknowledged().split_off(before);
                // Responses that were sent before a kill can account for only a few records.
                let advances = |partition| acknowledged.iter().filter(|ack| ack.partition == partition).count() >= 100;
                ensure!((0..PARTITIONS).all(advances), "a partition acknowledges no writes");
                Ok(())
            })
        };
        for id in self.brokers.ids() {
            wait_for_writes()?;
            self.brokers.kill(id)?;
            wait_for_writes().with_context(|| format!("after the kill of broker {id}"))?;
            self.brokers.start(id)?;
            self.wait_until_in_sync()?;
        }
        let written = writer.finish()?;
        ensure!(written.failed.is_empty(), "{:?}", written.failed);
        Ok(written)
    }
}

fn record_plan() -> RecordPlan {
    RecordPlan::new(64, round_trip_records())
}

#[test]
#[ignore = "needs QEMU and a broker for arm64: make check-arm64"]
fn brokers_of_both_architectures_form_a_cluster_and_exchange_their_data_directories() -> Result<()> {
    let mut cluster = MixedCluster::configure()?;
    cluster.start(&[0])?;
    cluster.write_each_codec("before")?;
    cluster.read_each_codec("before")?;
    let replicated = cluster.create_topic("replicated", 3, &[("min.insync.replicas", "2")])?;
    let written = cluster.kill_each_broker(&replicated)?;
    check_records(&replicated, &written.acknowledged, written.sent)?;

    for id in cluster.brokers.ids() {
        let (status, _) = cluster.brokers.terminate(id)?;
        ensure!(status.success(), "after SIGTERM broker {id} exited with {status}");
    }
    cluster.start(&[1, 2]).context("each broker starts on a data directory of the other architecture")?;
    cluster.read_each_codec("before")?;
    check_records(&replicated, &written.acknowledged, written.sent)?;
    cluster.write_each_codec("after")?;
    cluster.read_each_codec("after")?;
    cluster.brokers.check_running()
}
