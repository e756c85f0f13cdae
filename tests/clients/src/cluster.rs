// SPDX-License-Identifier: Apache-2.0
//! Several brokers in one process, `odradek dev --brokers N`. They are killed, paused and started again by
//! `odradek dev broker`.

use crate::binary;
use crate::native;
use crate::process::{Process, log_tail, wait_with_deadline};
use crate::test_folder::TestFolder;
use anyhow::{Context, Result, ensure};
use serde::Deserialize;
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::mpsc::channel;
use std::time::Duration;

/// Timeout from the start until all brokers serve.
const START_TIMEOUT: Duration = Duration::from_mins(1);
/// Timeout of `odradek dev broker`, a little above its own.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(90);
/// Timeout from SIGTERM to the exit.
const STOP_TIMEOUT: Duration = Duration::from_mins(1);

/// A running cluster and its folder. Dropping it kills the process.
#[derive(Debug)]
pub struct DevCluster {
    // Dropped before the folder.
    process: Process,
    ready: Ready,
    folder: TestFolder,
}

/// What `odradek dev --output json` prints when all brokers serve.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Ready {
    bootstrap_servers: String,
    control: String,
    brokers: Vec<BrokerStatus>,
}

/// A broker in the output of `odradek dev broker list --output json`.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BrokerStatus {
    /// `broker.id`.
    pub id: i32,
    /// `broker.rack`.
    pub rack: Option<String>,
    /// `running`, `paused`, `stopped` or `starting`.
    pub state: String,
    /// Address for clients.
    pub address: String,
    /// Whether the broker is the active controller.
    pub controller: bool,
    /// Partitions that the broker leads.
    pub leaders: usize,
}

impl DevCluster {
    /// Starts `brokers` brokers in the racks a, b, c, with `settings`, and waits until all of them serve.
    ///
    /// # Errors
    /// The binary cannot be built or started, or is not ready within a minute; with the end of its log.
    pub fn start(brokers: u16, settings: &[(&str, &str)]) -> Result<Self> {
        let folder = TestFolder::create()?;
        let mut command = Command::new(binary::odradek()?);
        command.args(["dev", "--brokers", &brokers.to_string(), "--racks", "a,b,c", "--listen", "127.0.0.1:0"]);
        command.arg("--no-console");
        command.arg("--data-dir").arg(folder.path().join("data"));
        command.arg("--control").arg(folder.path().join("control.sock"));
        command.args(["--output", "json", "--log-level"]);
        command.arg(std::env::var("ODRADEK_CHECK_LOG_LEVEL").unwrap_or_else(|_| "warn".to_owned()));
        for (name, value) in settings {
            command.args(["--set", &format!("{name}={value}")]);
        }
        let log = folder.path().join("cluster.log");
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(File::create(&log)?);
        let mut process = Process::spawn("odradek dev", command, &log)?;
        let stdout = process.child.stdout.take().context("stdout is a pipe")?;
        let (sender, line) = channel();
        std::thread::spawn(move || {
            let mut line = String::new();
            // After an error the line is not valid JSON, which is reported below.
            let _ = BufReader::new(stdout).read_line(&mut line);
            let _ = sender.send(line);
        });
        let line = line.recv_timeout(START_TIMEOUT).unwrap_or_default();
        let ready: Ready = serde_json::from_str(&line)
            .with_context(|| format!("not ready within {START_TIMEOUT:?}: {line:?}; log:\n{}", log_tail(&log)))?;
        ensure!(ready.brokers.len() == usize::from(brokers), "ready with {ready:?}");
        Ok(Self { process, ready, folder })
    }

    /// The client addresses of all brokers.
    pub fn bootstrap(&self) -> String {
        self.ready.bootstrap_servers.clone()
    }

    /// The folder with the brokers' data.
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    fn broker(&self, arguments: &[&str]) -> Result<Vec<BrokerStatus>> {
        let output = self.folder.path().join("command.out");
        let errors = self.folder.path().join("command.err");
        let mut command = Command::new(binary::odradek()?);
        command.args(["dev", "broker", "--output", "json", "--control", &self.ready.control]).args(arguments);
        command.stdin(Stdio::null()).stdout(File::create(&output)?).stderr(File::create(&errors)?);
        let mut process = command.spawn()?;
        let status = wait_with_deadline(&mut process, COMMAND_TIMEOUT, &format!("odradek dev broker {arguments:?}"))?;
        let errors = std::fs::read_to_string(&errors)?;
        ensure!(status.success(), "odradek dev broker {arguments:?} exited with {status}: {errors}");
        Ok(serde_json::from_slice(&std::fs::read(&output)?)?)
    }

    /// The status of all brokers.
    ///
    /// # Errors
    /// The command fails, as for all methods below.
    pub fn list(&self) -> Result<Vec<BrokerStatus>> {
        self.broker(&["list"])
    }

    /// Kills a broker.
    ///
    /// # Errors
    /// The command fails.
    pub fn kill(&self, id: i32) -> Result<()> {
        self.broker(&["kill", &id.to_string()]).map(drop)
    }

    /// Starts a broker again and waits until it serves.
    ///
    /// # Errors
    /// The command fails, or the broker does not serve within a minute.
    pub fn restart(&self, id: i32) -> Result<()> {
        self.broker(&["restart", &id.to_string()]).map(drop)
    }

    /// Waits until all brokers report that all replicas of all partitions are in sync. Returns how long that took.
    /// A single broker is not enough: its metadata may be behind. That of the broker that was started last is not.
    ///
    /// # Errors
    /// The timeout is over; with a partition that is not in sync.
    pub fn wait_until_in_sync(&self, limit: Duration) -> Result<Duration> {
        native::wait_until_in_sync(&self.bootstrap(), limit)
    }

    /// Stops the process (SIGTERM). Returns how long that took.
    ///
    /// # Errors
    /// The process fails, or does not exit within a minute.
    pub fn stop(mut self) -> Result<Duration> {
        let (status, took) = self.process.terminate(STOP_TIMEOUT)?;
        ensure!(status.success(), "after SIGTERM the process exited with {status}");
        Ok(took)
    }
}
