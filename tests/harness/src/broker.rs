// SPDX-License-Identifier: Apache-2.0
//! A single broker as a process: `odradek dev`, or Apache Kafka as one combined node. It can be killed, stopped
//! and started again with the same port and data.

use crate::dev::{DevBuilder, tiers_new_topics};
use crate::jars::apache_kafka_classpath;
use crate::ports;
use crate::process::{Process, ProcessUsage, launched_by, read_log};
use crate::test_folder::TestFolder;
use crate::{apache_kafka, binary, http, metadata, metrics, programs};
use anyhow::{Context, Result, bail, ensure};
use std::fmt::Write as _;
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::{Command, ExitStatus};
use std::time::{Duration, Instant};

/// Timeout from the start until the broker answers clients. Apache Kafka needs 3 s on an idle machine.
const START_TIMEOUT: Duration = Duration::from_secs(90);
/// Timeout from SIGTERM to the exit.
const STOP_TIMEOUT: Duration = Duration::from_mins(1);

/// The implementation under test.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flavor {
    /// Odradek.
    Odradek,
    /// Apache Kafka as combined nodes, with default settings except for what a test cluster needs.
    ApacheKafka,
}

impl Flavor {
    /// The flavor in `ODRADEK_CHECK_AGAINST`; Odradek if the variable is not set.
    ///
    /// # Errors
    /// The variable has another value.
    pub fn from_environment() -> Result<Self> {
        match std::env::var("ODRADEK_CHECK_AGAINST").as_deref() {
            Err(_) | Ok("" | "odradek") => Ok(Self::Odradek),
            Ok("kafka") => Ok(Self::ApacheKafka),
            Ok(other) => bail!("ODRADEK_CHECK_AGAINST is {other:?}; use \"odradek\" or \"kafka\""),
        }
    }
}

/// Clients connect by TLS and authenticate with SCRAM-SHA-512.
pub const TLS_AND_SCRAM: [&str; 4] = ["--security-protocol", "SASL_SSL", "--sasl-mechanism", "SCRAM-SHA-512"];

/// Options of a start.
#[derive(Clone, Debug, Default)]
pub struct StartOptions {
    /// Processors that the broker may use, as a list for taskset; `None` for all.
    pub processors: Option<String>,
    /// Return as soon as the process exists, before it answers clients.
    pub without_waiting: bool,
    /// Apache Kafka gets a heap of 256 MB instead of 1 GB. For checks with many JVMs, not for measurements.
    pub has_small_heap: bool,
    /// Apache Kafka runs in the JVM of [`programs`], which needs less processor time in a short run.
    pub has_small_jvm: bool,
    /// Options of `odradek dev` for secured clients, whose settings are in [`Broker::client_properties`]. Apache Kafka
    /// supports only [`TLS_AND_SCRAM`].
    pub security: Vec<String>,
    /// The address of this machine for clients; `None` for 127.0.0.1.
    pub host: Option<Ipv4Addr>,
    /// Kafka's broker settings.
    pub settings: &'static [(&'static str, &'static str)],
}

/// A broker process and its folder. Dropping it kills the process.
#[derive(Debug)]
pub struct Broker {
    flavor: Flavor,
    options: StartOptions,
    // Dropped before the folder.
    process: Option<Process>,
    port: u16,
    /// The controller listener of Apache Kafka, or the HTTP server of Odradek.
    other_port: u16,
    folder: TestFolder,
    started_at: Instant,
}

impl Broker {
    /// Starts a broker of the flavor in the environment and waits until it answers clients.
    ///
    /// # Errors
    /// The broker cannot be built or started, or does not answer in time; with the end of its log.
    pub fn start() -> Result<Self> {
        Self::start_with(Flavor::from_environment()?, StartOptions::default())
    }

    /// Starts a broker of `flavor`.
    ///
    /// # Errors
    /// As [`Broker::start`].
    pub fn start_with(flavor: Flavor, options: StartOptions) -> Result<Self> {
        let mut broker = Self::prepare(flavor, options)?;
        broker.launch()?;
        Ok(broker)
    }

    /// Does everything that precedes the start of the process: selects ports, creates the folder, builds the
    /// binary, and formats Apache Kafka's storage.
    ///
    /// # Errors
    /// As [`Broker::start`].
    pub fn prepare(flavor: Flavor, options: StartOptions) -> Result<Self> {
        let [port, other_port] = ports::free()?;
        let folder = TestFolder::create()?;
        let broker = Self { flavor, options, process: None, port, other_port, folder, started_at: Instant::now() };
        match flavor {
            Flavor::Odradek => {
                binary::odradek()?;
            }
            Flavor::ApacheKafka => broker.format_apache_kafka()?,
        }
        Ok(broker)
    }

    fn format_apache_kafka(&self) -> Result<()> {
        let (client, controller) = (self.address(), SocketAddr::from((Ipv4Addr::LOCALHOST, self.other_port)));
        let mut properties = apache_kafka::properties(1, client, controller, &controller.to_string(), &self.data_dir());
        properties += "offsets.topic.replication.factor=1\n\
                       transaction.state.log.replication.factor=1\n\
                       transaction.state.log.min.isr=1\n\
                       share.coordinator.state.topic.replication.factor=1\n\
                       share.coordinator.state.topic.min.isr=1\n\
                       group.initial.rebalance.delay.ms=0\n";
        for (name, value) in self.options.settings {
            writeln!(properties, "{name}={value}")?;
        }
        let mut options = vec!["--standalone".to_owned()];
        if !self.options.security.is_empty() {
            ensure!(self.options.security == TLS_AND_SCRAM, "not supported: {:?}", self.options.security);
            properties += &apache_kafka::secured_listener(client, controller, &self.client_properties())?;
            options.extend(apache_kafka::add_user());
        }
        std::fs::write(self.properties(), properties)?;
        let jars = apache_kafka_classpath()?;
        apache_kafka::format(&jars, &[self.properties()], &options.iter().map(String::as_str).collect::<Vec<_>>())
    }

    fn properties(&self) -> PathBuf {
        self.folder.path().join("server.properties")
    }

    fn command(&self) -> Result<Command> {
        let command = match self.flavor {
            Flavor::Odradek => {
                DevBuilder::default()
                    .listen(&self.bootstrap())
                    // A console would be a client that the test does not know, and Apache Kafka has none.
                    .args(["--no-console", "--http", &self.http().to_string(), "--data-dir"])
                    .args([self.data_dir()])
                    .settings(self.options.settings)
                    .args(&self.options.security)
                    .command()?
            }
            Flavor::ApacheKafka if self.options.has_small_jvm => {
                let mut command = programs::command(&apache_kafka_classpath()?, "kafka.Kafka", &[])?;
                command.arg(self.properties());
                command
            }
            Flavor::ApacheKafka => apache_kafka::command(
                &apache_kafka_classpath()?,
                &self.properties(),
                "warn",
                self.options.has_small_heap,
            )?,
        };
        let taskset = self.options.processors.iter().flat_map(|list| ["taskset", "--cpu-list", list].map(Into::into));
        Ok(launched_by(&taskset.collect::<Vec<_>>(), command))
    }

    /// Starts the process, with the same port and data as before.
    ///
    /// # Errors
    /// As [`Broker::start`].
    ///
    /// # Panics
    /// The broker already runs.
    pub fn launch(&mut self) -> Result<()> {
        assert!(self.process.is_none(), "the broker already runs");
        let command = self.command()?;
        self.started_at = Instant::now();
        self.process = Some(Process::start("the broker", command, &self.log_file())?);
        if self.options.without_waiting {
            return Ok(());
        }
        self.wait_until_ready()
    }

    /// Waits until the broker answers a metadata request.
    ///
    /// # Errors
    /// The process exits, or the timeout is over; with the end of its log.
    pub fn wait_until_ready(&mut self) -> Result<()> {
        let (address, properties) = (self.address(), self.client_properties());
        let deadline = self.started_at + START_TIMEOUT;
        loop {
            let process = self.process.as_mut().context("the broker does not run")?;
            process.check_running()?;
            let answers = || {
                // The harness has no TLS client. `odradek dev` writes the file when it is ready.
                if self.options.security.is_empty() {
                    metadata::brokers_known_to(address) > 0
                } else {
                    std::fs::read(&properties).is_ok_and(|text| text.ends_with(b"\n"))
                }
            };
            if TcpStream::connect(address).is_ok() && answers() {
                return Ok(());
            }
            let is_late = Instant::now() >= deadline;
            ensure!(!is_late, "the broker was not ready within {START_TIMEOUT:?}: {}", process.log_tail());
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    /// When the process was last started.
    pub fn started_at(&self) -> Instant {
        self.started_at
    }

    /// The implementation.
    pub fn flavor(&self) -> Flavor {
        self.flavor
    }

    /// The address for clients.
    pub fn bootstrap(&self) -> String {
        self.address().to_string()
    }

    fn address(&self) -> SocketAddr {
        (self.options.host.unwrap_or(Ipv4Addr::LOCALHOST), self.port).into()
    }

    fn http(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.other_port).into()
    }

    /// The value of one of Odradek's metrics without labels.
    ///
    /// # Errors
    /// The broker does not respond, or does not have the metric.
    pub fn metric(&self, name: &str) -> Result<f64> {
        metrics::value(&http::get(self.http(), "/metrics")?.body, name)
            .with_context(|| format!("there is no metric {name}"))
    }

    /// The data folder.
    pub fn data_dir(&self) -> PathBuf {
        self.folder.path().join("data")
    }

    /// The settings of Java clients, if the listener is secured.
    pub fn client_properties(&self) -> PathBuf {
        self.folder.path().join("data-security/client.properties")
    }

    /// The certificate of Apache Kafka's secured listener, as PEM. It is its own CA.
    pub fn apache_kafka_certificate(&self) -> PathBuf {
        self.client_properties().with_file_name("broker.crt")
    }

    /// The folder of a partition's log.
    pub fn partition_dir(&self, topic: &str, partition: i32) -> PathBuf {
        self.data_dir().join(format!("{topic}-{partition}"))
    }

    fn log_file(&self) -> PathBuf {
        self.folder.path().join("broker.log")
    }

    /// The output of all processes of this broker so far.
    pub fn log(&self) -> String {
        read_log(&self.log_file())
    }

    /// The resources that the process uses.
    ///
    /// # Errors
    /// The broker does not run.
    pub fn usage(&self) -> Result<ProcessUsage> {
        self.process.as_ref().context("the broker does not run")?.usage()
    }

    /// Shows whether a test has really used tiered storage. Records that are read at once are usually still local.
    /// The metric of all bytes from the store would prove nothing, since it includes the checks before local deletions.
    #[expect(clippy::print_stdout, reason = "`make check-due` looks for this line")]
    fn print_remote_reads(&self) {
        if tiers_new_topics()
            && self.process.is_some()
            && let Ok(bytes) = self.metric(r#"odradek_tiered_memory_bytes{use="reads"}"#)
        {
            println!("the broker has cached {bytes} bytes from the bucket for its clients");
        }
    }

    fn take_process(&mut self) -> Result<Process> {
        self.print_remote_reads();
        self.process.take().context("the broker does not run")
    }

    /// Kills the process (SIGKILL).
    ///
    /// # Errors
    /// The broker does not run.
    pub fn kill(&mut self) -> Result<()> {
        let mut process = self.take_process()?;
        process.check_running()?;
        process.kill();
        Ok(())
    }

    /// Stops the process (SIGTERM). Returns its exit status and how long the stop took.
    ///
    /// # Errors
    /// The broker does not run, or does not exit within a minute.
    pub fn terminate(&mut self) -> Result<(ExitStatus, Duration)> {
        self.take_process()?.terminate(STOP_TIMEOUT)
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        self.print_remote_reads();
        // If the broker exited by itself, its log explains the errors of its clients.
        self.folder.shows_logs |= self.process.as_mut().is_some_and(|process| process.check_running().is_err());
    }
}
