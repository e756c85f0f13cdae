// SPDX-License-Identifier: Apache-2.0
//! franz-go with TLS and SASL. `tests/clients/go` writes records and reads them back, and fails at the first error.

use crate::secured::{SecuredBroker, renew_certificate};
use crate::tokens::TokenBroker;
use anyhow::{Context, Result, ensure};
use odradek_harness::checkout;
use odradek_harness::tokens::KeySource;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// Builds a package of `tests/clients/go` into a folder, and returns the program.
pub(crate) fn build(package: &str, folder: &Path) -> Result<PathBuf> {
    let (program, sources) = (folder.join("franz-go"), checkout().join("tests/clients/go"));
    let status = Command::new("go").args(["build", "-o"]).arg(&program).arg(package).current_dir(sources).status();
    ensure!(status.context("running go")?.success(), "go build failed");
    Ok(program)
}

struct RoundTrip(PathBuf);

impl RoundTrip {
    fn build(folder: &Path) -> Result<Self> {
        build(".", folder).map(Self)
    }

    /// Writes records in these intervals, then reads them.
    fn start(&self, properties: &Path, records: u32, interval: Duration) -> Result<Child> {
        let numbers = [records.to_string(), interval.as_millis().to_string()];
        let mut command = Command::new(&self.0);
        command.arg(properties).arg("round-trip").args(numbers).stdout(Stdio::null());
        Ok(command.spawn()?)
    }

    fn run(&self, properties: &Path) -> Result<()> {
        let status = self.start(properties, 100, Duration::ZERO)?.wait()?;
        ensure!(status.success(), "franz-go failed");
        Ok(())
    }
}

#[test]
#[ignore = "needs Go: make check-clients"]
fn franz_go_connects_with_each_mechanism() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let client = RoundTrip::build(folder.path())?;
    let protocols = [
        ["--security-protocol", "SSL"].as_slice(),
        &["--security-protocol", "SSL", "--client-certificate"],
        &["--security-protocol", "SASL_SSL", "--sasl-mechanism", "SCRAM-SHA-256"],
        &["--security-protocol", "SASL_SSL", "--sasl-mechanism", "SCRAM-SHA-512"],
        &["--security-protocol", "SASL_SSL", "--sasl-mechanism", "PLAIN"],
    ];
    for arguments in protocols {
        let broker = SecuredBroker::start(arguments)?;
        client.run(&broker.properties).with_context(|| format!("{arguments:?}"))?;
    }
    let broker = TokenBroker::start(KeySource::File)?;
    client.run(&broker.properties).with_context(|| format!("OAUTHBEARER: {}", broker.process.log_tail()))
}

#[test]
#[ignore = "needs Go: make check-clients"]
fn franz_go_keeps_running_while_it_authenticates_again_and_certificates_change() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let client = RoundTrip::build(folder.path())?;
    let broker = SecuredBroker::start(&["--security-protocol", "SASL_SSL", "--set", "connections.max.reauth.ms=3000"])?;
    let certificates = broker.properties.parent().context("a folder")?;
    let mut running = client.start(&broker.properties, 200, Duration::from_millis(50))?;
    for number in 1..=4 {
        renew_certificate(certificates, number)?;
        std::thread::sleep(Duration::from_secs(2));
    }
    ensure!(running.wait()?.success(), "franz-go failed");
    Ok(())
}
