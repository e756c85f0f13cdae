// SPDX-License-Identifier: Apache-2.0
//! Mutual TLS between brokers: a cluster under load changes to it by two rolling restarts, and refuses a broker whose
//! certificate is not valid.

use crate::numbered::{check_records, topic};
use anyhow::{Context, Result, ensure};
use odradek_client_tests::keyed::{KeyedGroup, KeyedWriter};
use odradek_client_tests::native;
use odradek_harness::certificates::{Ca, Validity};
use odradek_harness::{BrokerProcesses, ClusterOptions, Flavor, eventually};
use serde_json::{Value, json};
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

const TOPIC: &str = "encrypted";
const PARTITIONS: i32 = 6;
const TIMEOUT: Duration = Duration::from_mins(1);

struct Authority {
    issuer: Ca,
    file: PathBuf,
}

impl Authority {
    fn new(folder: &Path, name: &str) -> Result<Self> {
        let issuer = Ca::new(name)?;
        let file = folder.join(format!("{name}.crt"));
        std::fs::write(&file, issuer.pem())?;
        Ok(Self { issuer, file })
    }

    /// The key `tls` of a private listener, with a new certificate without any address.
    fn tls(&self, name: &str, validity: Validity, allows_plaintext: bool) -> Result<Value> {
        let folder = self.file.parent().context("a file is in a folder")?;
        let (certificate, key_file) = self.issuer.sign(name, &[], validity)?.write(folder, name)?;
        Ok(json!({
            "certificate": certificate, "key": key_file, "clientCa": self.file, "clientAuth": "required",
            "allowPlaintext": allows_plaintext,
        }))
    }
}

fn stop_and_start(brokers: &mut BrokerProcesses, id: i32, tls: Value) -> Result<()> {
    brokers.terminate(id)?;
    brokers.change_config(id, |config| config["listeners"][1]["tls"] = tls)?;
    brokers.start(id)
}

/// The first byte of a private listener's response to ApiVersions in clear text.
fn response_in_clear_text(brokers: &BrokerProcesses, id: i32) -> Result<u8> {
    let mut socket = TcpStream::connect(brokers.host(id)?.private)?;
    socket.write_all(&[0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 0, 0, 0])?;
    let mut first = [0];
    socket.read_exact(&mut first)?;
    Ok(first[0])
}

/// Waits until the log of a broker has a line with all of these words, after `from` bytes.
fn wait_for_log(brokers: &BrokerProcesses, id: i32, from: usize, words: &[&str]) -> Result<()> {
    eventually(TIMEOUT, || {
        let log = brokers.log(id);
        let lines = log.get(from..).unwrap_or_default();
        let is_logged = lines.lines().any(|line| words.iter().all(|word| line.contains(word)));
        ensure!(is_logged, "broker {id} did not log {words:?}: {lines}");
        Ok(())
    })
}

#[test]
fn a_cluster_under_load_changes_to_mutual_tls() -> Result<()> {
    let mut brokers = BrokerProcesses::start_local(Flavor::Odradek, ClusterOptions::default())?;
    let folder = tempfile::tempdir()?;
    let authority = Authority::new(folder.path(), "authority")?;
    let written = topic(&brokers.bootstrap(), TOPIC, PARTITIONS);
    native::create_replicated_topic(&written.bootstrap, TOPIC, PARTITIONS, 3, &[("min.insync.replicas", "2")])?;
    let writer = KeyedWriter::start(&written, 500, TIMEOUT)?;
    let group = KeyedGroup::start(&written, "readers", 1)?;
    for allows_plaintext in [true, false] {
        for id in brokers.ids() {
            // All brokers have TLS before the first one refuses clear text.
            let tls = authority.tls(&format!("broker-{id}"), Validity::Always, allows_plaintext)?;
            stop_and_start(&mut brokers, id, tls)?;
            brokers.wait_until_ready()?;
            brokers.wait_until_in_sync(TIMEOUT)?;
            let alert = 21;
            let expected = if allows_plaintext { 0 } else { alert };
            ensure!(response_in_clear_text(&brokers, id)? == expected, "broker {id}");
            if !allows_plaintext {
                wait_for_log(&brokers, id, 0, &["tls_failed", "does not use TLS"])?;
            }
        }
    }
    let results = writer.finish()?;
    ensure!(results.failed.is_empty(), "{:?}", results.failed);
    check_records(&written, &results.acknowledged, results.sent)?;
    eventually(TIMEOUT, || {
        ensure!(group.committed_total(PARTITIONS) >= i64::from(results.sent), "the group has not read all records");
        Ok(())
    })?;
    group.finish()?;

    let foreign = Authority::new(folder.path(), "foreign")?;
    let last = brokers.ids().pop().context("a broker")?;
    // This broker accepts the certificates of the others, so the others end the handshake.
    let mut of_foreign = foreign.tls("foreign-broker", Validity::Always, false)?;
    of_foreign["clientCa"] = json!(authority.file);
    for (tls, reason) in
        [(of_foreign, "UnknownIssuer"), (authority.tls("expired", Validity::Expired, false)?, "expired")]
    {
        let logged = [brokers.log(0).len(), brokers.log(last).len()];
        stop_and_start(&mut brokers, last, tls)?;
        wait_for_log(&brokers, 0, logged[0], &["tls_failed", reason])?;
        wait_for_log(&brokers, last, logged[1], &["cannot authenticate the connection to broker", "alert"])?;
    }
    stop_and_start(&mut brokers, last, authority.tls("valid", Validity::Always, false)?)?;
    brokers.wait_until_ready()?;
    brokers.wait_until_in_sync(TIMEOUT).map(drop)
}
