// SPDX-License-Identifier: Apache-2.0
//! `odradek dev`: one or more brokers in one process. They are killed, paused and started again by
//! `odradek dev broker`.

use crate::binary;
use crate::metadata;
use crate::process::{Process, launched_by, wait_with_deadline};
use crate::registry::RegistryApi;
use crate::rest_proxy::ProxyApi;
use crate::test_folder::TestFolder;
use anyhow::{Context, Result, ensure};
use serde::Deserialize;
use serde_json::Value;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

/// Timeout from the start until all brokers serve.
const START_TIMEOUT: Duration = Duration::from_mins(1);
/// Timeout of `odradek dev broker`, a little above its own.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(90);
/// Timeout from SIGTERM to the exit.
const STOP_TIMEOUT: Duration = Duration::from_mins(1);

/// Whether `ODRADEK_CHECK_TIERED` is set, with which `make check-tiered` runs the tests of ordinary topics on tiered ones.
pub fn tiers_new_topics() -> bool {
    std::env::var_os("ODRADEK_CHECK_TIERED").is_some()
}

/// The command line of `odradek dev`. By default the brokers listen on ports that the kernel selects.
#[derive(Clone, Debug, Default)]
pub struct DevBuilder {
    program: Option<PathBuf>,
    launcher: Vec<OsString>,
    listen: Option<String>,
    arguments: Vec<OsString>,
    environment: Vec<(String, OsString)>,
}

impl DevBuilder {
    /// Runs this binary instead of the one that [`crate::program`] finds.
    #[must_use]
    pub fn program(mut self, path: impl Into<PathBuf>) -> Self {
        self.program = Some(path.into());
        self
    }

    /// Runs the binary through another program; see [`launched_by`].
    #[must_use]
    pub fn launcher(mut self, launcher: Vec<OsString>) -> Self {
        self.launcher = launcher;
        self
    }

    /// The address of the first broker.
    #[must_use]
    pub fn listen(mut self, address: &str) -> Self {
        self.listen = Some(address.to_owned());
        self
    }

    /// Appends to the command line.
    #[must_use]
    pub fn args(mut self, arguments: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Self {
        self.arguments.extend(arguments.into_iter().map(|argument| argument.as_ref().to_owned()));
        self
    }

    /// Appends Kafka's broker settings.
    #[must_use]
    pub fn settings(self, settings: &[(&str, &str)]) -> Self {
        self.args(settings.iter().map(|(name, value)| format!("--set={name}={value}")))
    }

    /// Sets an environment variable of the process.
    #[must_use]
    pub fn env(mut self, name: &str, value: impl Into<OsString>) -> Self {
        self.environment.push((name.to_owned(), value.into()));
        self
    }

    pub(crate) fn command(self) -> Result<Command> {
        let program = self.program.map_or_else(binary::odradek, Ok)?;
        let mut command = launched_by(&self.launcher, Command::new(program));
        command.args(["dev", "--output", "json", "--listen", self.listen.as_deref().unwrap_or("127.0.0.1:0")]);
        command.args(tiers_new_topics().then_some("--tier-new-topics"));
        command.args(self.arguments).envs(self.environment);
        Ok(command)
    }

    /// Starts the process and waits until all brokers serve. Its temporary files are in the cluster's folder, so a kill
    /// leaves none behind.
    ///
    /// # Errors
    /// The binary cannot be built or started, or is not ready within a minute; with the end of its log.
    pub fn start(self) -> Result<DevCluster> {
        let folder = TestFolder::create()?;
        self.env("TMPDIR", folder.path()).spawn(folder)
    }

    /// As [`Self::start`], with the data and the control socket in `folder`.
    pub fn start_in(self, folder: TestFolder) -> Result<DevCluster> {
        let [data, control] = ["data", "control.sock"].map(|name| folder.path().join(name));
        self.args(["--data-dir"]).args([data]).args(["--control"]).args([control]).spawn(folder)
    }

    fn spawn(self, folder: TestFolder) -> Result<DevCluster> {
        let [output, log] = ["dev.out", "dev.log"].map(|name| folder.path().join(name));
        let mut command = self.command()?;
        command.stdin(Stdio::null()).stdout(File::create(&output)?).stderr(File::create(&log)?);
        let mut process = Process::spawn("odradek dev", command, &log)?;
        let line = process.eventually(START_TIMEOUT, || {
            Ok(std::fs::read_to_string(&output)?.split_once('\n').context("the brokers are not ready")?.0.to_owned())
        })?;
        Ok(DevCluster { process, ready: serde_json::from_str(&line).context(line)?, folder })
    }
}

/// A running `odradek dev`. Dropping it kills the process.
#[derive(Debug)]
pub struct DevCluster {
    /// Its log has the standard error.
    pub process: Process,
    /// What the process prints when all brokers serve.
    pub ready: Value,
    /// Dropped after the process.
    pub folder: TestFolder,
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
        let level = std::env::var("ODRADEK_CHECK_LOG_LEVEL").unwrap_or_else(|_| "warn".to_owned());
        let arguments = ["--brokers", &brokers.to_string(), "--racks", "a,b,c", "--no-console", "--log-level", &level];
        let cluster = DevBuilder::default().args(arguments).settings(settings).start_in(TestFolder::create()?)?;
        ensure!(
            cluster.ready["brokers"].as_array().map(Vec::len) == Some(brokers.into()),
            "ready with {}",
            cluster.ready
        );
        Ok(cluster)
    }

    /// The client addresses of all brokers.
    pub fn bootstrap(&self) -> String {
        self.ready["bootstrapServers"].as_str().unwrap_or_default().to_owned()
    }

    /// The schema registry of this process.
    pub fn registry(&self) -> RegistryApi {
        RegistryApi::of_dev(&self.ready)
    }

    /// The REST proxy of this process.
    pub fn rest_proxy(&self) -> ProxyApi {
        ProxyApi::of_dev(&self.ready)
    }

    /// The folder with the brokers' data.
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    fn broker(&self, arguments: &[&str]) -> Result<Vec<BrokerStatus>> {
        let output = self.folder.path().join("command.out");
        let errors = self.folder.path().join("command.err");
        let mut command = Command::new(binary::odradek()?);
        let control = self.ready["control"].as_str().context("no control socket")?;
        command.args(["dev", "broker", "--output", "json", "--control", control]).args(arguments);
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
        metadata::wait_until_in_sync(&self.bootstrap(), limit)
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
