// SPDX-License-Identifier: Apache-2.0
//! A worker of Kafka Connect, and MirrorMaker 2, as processes.

use anyhow::{Context, Result, bail, ensure};
use odradek_harness::http::{self, Response};
use odradek_harness::jars::{connect_classpath, connect_plugins};
use odradek_harness::{Process, ports, programs};
use serde_json::Value;
use std::fmt::Write as _;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

/// Timeout from the start of a worker until it accepts connectors. It takes 10 s on two idle processors.
const START_TIMEOUT: Duration = Duration::from_mins(2);
/// Timeout from SIGTERM to the exit.
const STOP_TIMEOUT: Duration = Duration::from_mins(1);
/// Timeout of a request. The worker itself gives up after 90 s.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(100);
/// The main class of MirrorMaker 2.
const MIRROR_MAKER: &str = "org.apache.kafka.connect.mirror.MirrorMaker";
/// Names of the worker's three internal topics. They are compacted.
pub const INTERNAL_TOPICS: [&str; 3] = ["connect-configs", "connect-offsets", "connect-status"];

/// A worker of Kafka Connect in distributed mode. Dropping it kills the process.
#[derive(Debug)]
pub struct ConnectWorker {
    process: Process,
    rest: SocketAddr,
}

/// Properties of a worker that depend on the test.
#[derive(Clone, Copy, Debug, Default)]
pub struct WorkerOptions {
    /// Replicas of the internal topics.
    pub replicas: u32,
    /// Whether the worker has the plugins for databases, which `tools/setup/install databases` installs.
    pub has_databases: bool,
    /// Whether source connectors write their records and offsets in transactions.
    pub is_exactly_once: bool,
}

/// The state of a connector or of one of its tasks, and the stack trace of a failure.
fn state(status: &Value) -> (&str, &str) {
    (status["state"].as_str().unwrap_or("unknown"), status["trace"].as_str().unwrap_or_default())
}

impl ConnectWorker {
    /// Starts a worker with its properties and log in `folder`, and waits until it accepts connectors.
    ///
    /// # Errors
    /// Kafka Connect is not installed, or the worker exits or does not start in time; with the end of its log.
    pub fn start(bootstrap: &str, options: WorkerOptions, folder: &Path) -> Result<Self> {
        Self::start_with(bootstrap, options, "", folder)
    }

    /// As [`Self::start`], with further lines of properties, which replace those with the same key. In them,
    /// `{rest}` stands for [`Self::rest`].
    ///
    /// # Errors
    /// As [`Self::start`].
    pub fn start_with(bootstrap: &str, options: WorkerOptions, settings: &str, folder: &Path) -> Result<Self> {
        let [port] = ports::free()?;
        let rest = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let [configs, offsets, status] = INTERNAL_TOPICS;
        let replicas = options.replicas;
        // By default the worker disables idempotence, and then a retry can write a record twice.
        let mut properties = format!(
            "bootstrap.servers={bootstrap}\n\
             group.id=connect\n\
             config.storage.topic={configs}\n\
             config.storage.replication.factor={replicas}\n\
             offset.storage.topic={offsets}\n\
             offset.storage.replication.factor={replicas}\n\
             status.storage.topic={status}\n\
             status.storage.replication.factor={replicas}\n\
             offset.flush.interval.ms=1000\n\
             key.converter=org.apache.kafka.connect.json.JsonConverter\n\
             value.converter=org.apache.kafka.connect.json.JsonConverter\n\
             producer.enable.idempotence=true\n\
             listeners=http://{rest}\n\
             plugin.discovery=service_load\n"
        );
        if options.is_exactly_once {
            properties.push_str("exactly.once.source.support=enabled\n");
        }
        if options.has_databases {
            writeln!(properties, "plugin.path={}", connect_plugins()?.display())?;
        }
        properties.push_str(&settings.replace("{rest}", &rest.to_string()));
        let command = command("org.apache.kafka.connect.cli.ConnectDistributed", &properties, folder, "connect")?;
        let process = Process::start("Kafka Connect", command, &folder.join("connect.log"))?;
        let mut worker = Self { process, rest };
        let deadline = Instant::now() + START_TIMEOUT;
        // Until the worker has joined its group, it answers 500 or 503.
        while !worker.request("GET", "/connectors", "").is_ok_and(|response| response.status == 200) {
            worker.check_running()?;
            ensure!(Instant::now() < deadline, "not ready within {START_TIMEOUT:?}: {}", worker.process.log_tail());
            std::thread::sleep(Duration::from_millis(50));
        }
        Ok(worker)
    }

    /// The address of its REST API.
    pub fn rest(&self) -> SocketAddr {
        self.rest
    }

    /// Sends a request to its REST API.
    ///
    /// # Errors
    /// The worker does not respond.
    pub fn request(&self, method: &str, path: &str, json: &str) -> Result<Response> {
        http::request(self.rest, REQUEST_TIMEOUT, method, path, json)
    }

    /// Creates a connector, and waits until it and its task run.
    ///
    /// # Errors
    /// The worker refuses the configuration, the connector fails, or it does not run within `limit`.
    pub fn create(&mut self, name: &str, configuration: &Value, limit: Duration) -> Result<()> {
        let deadline = Instant::now() + limit;
        let path = format!("/connectors/{name}/config");
        loop {
            let response = self.request("PUT", &path, &configuration.to_string())?;
            match response.status {
                200 | 201 => break,
                // 409: the workers are rebalancing.
                409 if Instant::now() < deadline => std::thread::sleep(Duration::from_millis(100)),
                status => bail!("creating connector {name}: status {status}: {}", response.body),
            }
        }
        while !self.is_connector_running(name)? {
            self.check_running()?;
            ensure!(Instant::now() < deadline, "{name} does not run within {limit:?}: {}", self.process.log_tail());
            std::thread::sleep(Duration::from_millis(50));
        }
        Ok(())
    }

    /// Whether a connector and all its tasks run.
    ///
    /// # Errors
    /// The connector or a task has failed; with its stack trace.
    pub fn is_connector_running(&self, name: &str) -> Result<bool> {
        let response = self.request("GET", &format!("/connectors/{name}/status"), "")?;
        if response.status != 200 {
            return Ok(false);
        }
        let status: Value = serde_json::from_str(&response.body)?;
        let tasks = status["tasks"].as_array().context("a status without tasks")?;
        for part in tasks.iter().chain([&status["connector"]]) {
            let (state, trace) = state(part);
            ensure!(state != "FAILED", "connector {name} has failed: {trace}");
            if state != "RUNNING" {
                return Ok(false);
            }
        }
        Ok(!tasks.is_empty())
    }

    /// Stops the worker (SIGTERM). It stores the offsets of its connectors and leaves its group.
    ///
    /// # Errors
    /// It has exited before, or does not exit within a minute.
    pub fn stop(mut self) -> Result<()> {
        self.process.terminate(STOP_TIMEOUT).map(drop)
    }

    /// Kills the worker (SIGKILL).
    pub fn kill(mut self) {
        self.process.kill();
    }

    /// Checks that the worker has not exited.
    ///
    /// # Errors
    /// It has; with the end of its log.
    pub fn check_running(&mut self) -> Result<()> {
        self.process.check_running()
    }

    /// The last lines of the worker's log.
    pub fn log_tail(&self) -> String {
        self.process.log_tail()
    }
}

/// Starts MirrorMaker 2 with `properties` as its configuration. Its files are in `folder`. Dropping the process kills
/// it.
///
/// # Errors
/// Kafka Connect is not installed.
pub fn start_mirror_maker(properties: &str, folder: &Path) -> Result<Process> {
    let command = command(MIRROR_MAKER, properties, folder, "mirror-maker")?;
    Process::start("MirrorMaker", command, &folder.join("mirror-maker.log"))
}

/// A program of Kafka Connect with a properties file as its only argument.
fn command(main_class: &str, properties: &str, folder: &Path, name: &str) -> Result<Command> {
    let file: PathBuf = folder.join(format!("{name}.properties"));
    std::fs::write(&file, properties)?;
    programs::command(&connect_classpath()?, main_class, &[file.to_str().context("temporary folder's name")?])
}
