// SPDX-License-Identifier: Apache-2.0
//! Older versions of Kafka's Java client, which many applications and frameworks still contain. They check responses by rules
//! that the current client has dropped.

use anyhow::{Result, ensure};
use odradek_harness::jars::{compile_classes, java, older_client_classpaths};
use odradek_harness::{Broker, Process};
use std::time::Duration;

/// A run takes about ten seconds, most of them for the start of the JVM and the first rebalance.
const RUN_TIMEOUT: Duration = Duration::from_mins(2);

#[test]
#[ignore = "needs the jars of older clients: make check-clients"]
fn older_java_clients_administer_write_transactions_and_read_in_a_group() -> Result<()> {
    let (broker, folder) = (Broker::start()?, tempfile::tempdir()?);
    for (version, mut jars) in older_client_classpaths()? {
        let (classes, log) = (folder.path().join(&version), folder.path().join(format!("{version}.log")));
        compile_classes(&jars, &["OlderClient"], &classes)?;
        jars.push(classes);
        let mut command = java(&jars)?;
        command.args(["OlderClient", &broker.bootstrap(), &format!("java-{version}")]);
        let mut client = Process::start(&format!("Java client {version}"), command, &log)?;
        let status = client.wait(RUN_TIMEOUT)?;
        let output = std::fs::read_to_string(&log)?;
        ensure!(status.success() && output.contains("read [first, second], committed true"), "{version}: {output}");
    }
    Ok(())
}
