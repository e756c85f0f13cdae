// SPDX-License-Identifier: Apache-2.0
//! The brokers of one cluster as processes: `odradek-broker run`, or combined nodes of Apache Kafka. Each can be
//! killed, paused, stopped and started again with the same addresses and data. Callers decide where the brokers
//! run.

use crate::broker::Flavor;
use crate::broker_builder::BrokerBuilder;
use crate::jars::apache_kafka_classpath;
use crate::metrics::controller_metrics;
use crate::ports;
use crate::process::{Process, ProcessUsage, launched_by, read_log};
use crate::random::Random;
use crate::test_folder::TestFolder;
use crate::{apache_kafka, binary, http, metadata, requests};
use anyhow::{Context, Result, ensure};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::ffi::OsString;
use std::fmt::Write as _;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::{Duration, Instant};

/// Timeout from the start of all brokers until each of them knows all others. Apache Kafka needs 8 s on two idle
/// processors.
const START_TIMEOUT: Duration = Duration::from_mins(2);
/// Timeout from SIGTERM to the exit, controlled shutdown included.
const STOP_TIMEOUT: Duration = Duration::from_mins(1);
/// Timeout of `odradek-broker recover`, which reads a few files and the Lease.
const RECOVER_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for the election of a controller; Apache Kafka's may take several rounds.
const CONTROLLER_TIMEOUT: Duration = Duration::from_mins(1);
/// Timeout for the election of the preferred leaders.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(30);
const RACKS: [&str; 3] = ["a", "b", "c"];
const LEASE_FILE: &str = "lease";

/// Where a broker runs.
#[derive(Clone, Debug)]
pub struct BrokerHost {
    /// Listener for clients.
    pub client: SocketAddr,
    /// A second listener for clients, where they authenticate with SCRAM-SHA-256.
    pub authenticated: Option<SocketAddr>,
    /// Listener for other brokers; of Apache Kafka the controller listener.
    pub private: SocketAddr,
    /// Probes and metrics of Odradek.
    pub http: SocketAddr,
    /// A program with arguments that executes the broker's command line, say in another network namespace. May be
    /// empty.
    pub launcher: Vec<OsString>,
    /// Environment variables of the process. The last value of a name counts.
    pub environment: Vec<(String, String)>,
}

/// Configuration that the brokers of a cluster share.
#[derive(Clone, Debug)]
pub struct ClusterOptions {
    /// The cluster id.
    pub cluster_id: String,
    /// `coordination` of Odradek's configuration file; null for a single broker.
    pub coordination: Value,
    /// `tieredStorage` of Odradek's configuration file; null for brokers without an object store.
    pub tiered_storage: Value,
    /// Whether the brokers are in the racks a, b, c.
    pub has_racks: bool,
    /// Kafka's broker settings.
    pub settings: &'static [(&'static str, &'static str)],
    /// The log level. `ODRADEK_CHECK_LOG_LEVEL` overrides it for Odradek.
    pub log_level: &'static str,
    /// Apache Kafka's nodes get a heap of 256 MB instead of 1 GB. For checks with many JVMs, not for measurements.
    pub has_small_heap: bool,
    /// Whether [`BrokerProcesses::start_local`] opens a second listener, where clients authenticate.
    pub has_authentication: bool,
    /// [`BrokerHost::launcher`] of the brokers of [`BrokerProcesses::start_local`].
    pub launcher: Vec<OsString>,
}

impl Default for ClusterOptions {
    fn default() -> Self {
        let cluster_id = apache_kafka::CLUSTER_ID.to_owned();
        Self {
            cluster_id,
            coordination: Value::Null,
            tiered_storage: Value::Null,
            has_racks: false,
            settings: &[],
            log_level: "warn",
            has_small_heap: false,
            has_authentication: false,
            launcher: Vec::new(),
        }
    }
}

#[derive(Debug)]
struct BrokerProcess {
    host: BrokerHost,
    process: Option<Process>,
}

/// The brokers of a cluster, with the ids 0, 1 and so on. Dropping it kills the processes.
#[derive(Debug)]
pub struct BrokerProcesses {
    flavor: Flavor,
    options: ClusterOptions,
    // Dropped before the folder.
    brokers: Vec<BrokerProcess>,
    folder: PathBuf,
    test_folder: Option<TestFolder>,
}

impl BrokerProcesses {
    /// Starts three brokers on loopback ports, with a temporary folder, and waits until each of them answers
    /// clients and knows the others. Odradek's brokers are coordinated by a Lease file.
    ///
    /// # Errors
    /// A program cannot be built or started, or the brokers are not ready in time; with the end of a log.
    pub fn start_local(flavor: Flavor, options: ClusterOptions) -> Result<Self> {
        Self::start_local_brokers(flavor, 3, options)
    }

    /// As [`BrokerProcesses::start_local`], with `count` brokers. A single one has no Lease.
    pub fn start_local_brokers(flavor: Flavor, count: usize, options: ClusterOptions) -> Result<Self> {
        let mut brokers = Self::configure_local(flavor, count, options)?;
        for id in brokers.ids() {
            brokers.start(id)?;
        }
        brokers.wait_until_ready()?;
        Ok(brokers)
    }

    /// As [`BrokerProcesses::start_local_brokers`], but starts no broker, so that the caller can change their configuration.
    pub fn configure_local(flavor: Flavor, count: usize, mut options: ClusterOptions) -> Result<Self> {
        let test_folder = TestFolder::create()?;
        if count > 1 {
            options.coordination = json!({"local": {"leaseFile": test_folder.path().join(LEASE_FILE)}});
        }
        let ports = (0..count).map(|_| ports::free()).collect::<Result<Vec<[u16; 4]>, _>>()?;
        let hosts = ports.iter().map(|ports| ports.map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port))));
        let hosts = hosts.map(|addresses| BrokerHost {
            client: addresses[0],
            private: addresses[1],
            http: addresses[2],
            authenticated: options.has_authentication.then_some(addresses[3]),
            launcher: options.launcher.clone(),
            environment: Vec::new(),
        });
        let mut brokers = Self::configure(flavor, test_folder.path(), hosts.collect(), options)?;
        brokers.test_folder = Some(test_folder);
        Ok(brokers)
    }

    /// Writes the configuration of one broker per host into `folder`, which will also have their data and logs. Builds
    /// Odradek's binary, or formats Apache Kafka's storage. Starts no broker.
    ///
    /// # Errors
    /// A program cannot be built, or a file cannot be written.
    pub fn configure(flavor: Flavor, folder: &Path, hosts: Vec<BrokerHost>, options: ClusterOptions) -> Result<Self> {
        let brokers = hosts.into_iter().map(|host| BrokerProcess { host, process: None }).collect();
        let cluster = Self { flavor, options, brokers, folder: folder.to_owned(), test_folder: None };
        match flavor {
            Flavor::Odradek => {
                binary::odradek_broker()?;
                std::fs::write(cluster.secret_file(), "the secret of a test cluster\n")?;
                for (id, broker) in (0..).zip(&cluster.brokers) {
                    cluster.configure_odradek(&name(id), id, &broker.host)?;
                }
            }
            Flavor::ApacheKafka => cluster.configure_apache_kafka()?,
        }
        Ok(cluster)
    }

    /// Writes `<name>.yaml` for a process of broker `id` whose data folder is `<name>`.
    fn configure_odradek(&self, name: &str, id: i32, host: &BrokerHost) -> Result<()> {
        let known = (0..).zip(&self.brokers).map(|(id, broker)| {
            let private = broker.host.private;
            json!({"id": id, "host": private.ip(), "port": private.port(), "rack": self.rack(id)})
        });
        let settings: serde_json::Map<_, _> =
            self.options.settings.iter().map(|(name, value)| ((*name).to_owned(), json!(value))).collect();
        let level = std::env::var("ODRADEK_CHECK_LOG_LEVEL").unwrap_or_else(|_| self.options.log_level.to_owned());
        let mut listeners =
            vec![json!({"name": "plain", "bind": host.client}), json!({"name": "PRIVATE", "bind": host.private})];
        listeners.extend(host.authenticated.map(
            |address| json!({"name": "authenticated", "bind": address, "sasl": {"mechanisms": ["SCRAM-SHA-256"]}}),
        ));
        let mut config = json!({
            "clusterId": self.options.cluster_id,
            "brokerId": id,
            "listeners": listeners,
            "http": host.http,
            "rack": self.rack(id),
            "brokers": known.collect::<Vec<_>>(),
            "clusterSecretFile": self.secret_file(),
            "coordination": self.options.coordination,
            "log": {"format": "text", "level": level},
            "config": settings,
        });
        if !self.options.tiered_storage.is_null() {
            config["tieredStorage"] = self.options.tiered_storage.clone();
        }
        BrokerBuilder::new(self.folder.join(name)).configure(config)
    }

    /// Changes the configuration file of an Odradek broker, for its next start.
    ///
    /// # Errors
    /// The file cannot be read or written.
    pub fn change_config(&self, id: i32, change: impl FnOnce(&mut Value)) -> Result<()> {
        let file = self.config_file(&name(id));
        let mut config = serde_json::from_slice(&std::fs::read(&file)?)?;
        change(&mut config);
        Ok(std::fs::write(file, serde_json::to_vec_pretty(&config)?)?)
    }

    fn configure_apache_kafka(&self) -> Result<()> {
        let controllers: Vec<String> = self.brokers.iter().map(|broker| broker.host.private.to_string()).collect();
        let mut random = Random::new(1);
        let (mut files, mut initial_controllers) = (Vec::new(), Vec::new());
        for (id, BrokerProcess { host, .. }) in (0..).zip(&self.brokers) {
            let mut properties =
                apache_kafka::properties(id, host.client, host.private, &controllers.join(","), &self.data_dir(id));
            if let Some(address) = host.authenticated {
                properties += &apache_kafka::authenticated_listener(host.client, address, host.private);
            }
            let rack = self.rack(id).map(|rack| ("broker.rack", rack));
            for (name, value) in rack.iter().chain(self.options.settings) {
                writeln!(properties, "{name}={value}")?;
            }
            let file = self.config_file(&name(id));
            std::fs::write(&file, properties)?;
            files.push(file);
            initial_controllers.push(format!("{id}@{}:{}", host.private, directory_id(&mut random)));
        }
        apache_kafka::format(
            &apache_kafka_classpath()?,
            &files,
            &["--initial-controllers", &initial_controllers.join(",")],
        )
    }

    fn rack(&self, id: i32) -> Option<&'static str> {
        self.options.has_racks.then(|| RACKS[id as usize % RACKS.len()])
    }

    fn config_file(&self, name: &str) -> PathBuf {
        self.folder.join(format!("{name}.yaml"))
    }

    fn log_file(&self, name: &str) -> PathBuf {
        self.folder.join(format!("{name}.log"))
    }

    fn secret_file(&self) -> PathBuf {
        self.folder.join("cluster-secret")
    }

    /// The implementation.
    pub fn flavor(&self) -> Flavor {
        self.flavor
    }

    /// The ids of all brokers, running or not.
    pub fn ids(&self) -> Vec<i32> {
        (0..self.brokers.len() as i32).collect()
    }

    /// The client addresses of all brokers.
    pub fn bootstrap(&self) -> String {
        self.brokers.iter().map(|broker| broker.host.client.to_string()).collect::<Vec<_>>().join(",")
    }

    /// Where a broker runs.
    ///
    /// # Errors
    /// There is no such broker, as for all methods below.
    pub fn host(&self, id: i32) -> Result<&BrokerHost> {
        Ok(&self.broker(id)?.host)
    }

    /// Where a broker runs, to be changed for its next start.
    ///
    /// # Errors
    /// There is no such broker.
    pub fn host_mut(&mut self, id: i32) -> Result<&mut BrokerHost> {
        Ok(&mut self.broker_mut(id)?.host)
    }

    /// The data folder of a broker.
    pub fn data_dir(&self, id: i32) -> PathBuf {
        self.folder.join(name(id))
    }

    /// The file of the controller Lease of local Odradek brokers.
    pub fn lease_file(&self) -> PathBuf {
        self.folder.join(LEASE_FILE)
    }

    /// The output of all processes of a broker so far.
    pub fn log(&self, id: i32) -> String {
        read_log(&self.log_file(&name(id)))
    }

    fn broker(&self, id: i32) -> Result<&BrokerProcess> {
        self.brokers.get(id as usize).with_context(|| format!("there is no broker {id}"))
    }

    fn broker_mut(&mut self, id: i32) -> Result<&mut BrokerProcess> {
        self.brokers.get_mut(id as usize).with_context(|| format!("there is no broker {id}"))
    }

    fn process(&self, id: i32) -> Result<&Process> {
        self.broker(id)?.process.as_ref().with_context(|| format!("broker {id} does not run"))
    }

    fn take_process(&mut self, id: i32) -> Result<Process> {
        self.broker_mut(id)?.process.take().with_context(|| format!("broker {id} does not run"))
    }

    /// Runs a command of `odradek-broker`, or Apache Kafka's broker, with the configuration file `<name>.yaml`.
    fn spawn(&self, command: &str, name: &str, host: &BrokerHost, arguments: &[&str], log: &Path) -> Result<Process> {
        let config = self.config_file(name);
        let program = match self.flavor {
            Flavor::Odradek => {
                let mut program = BrokerBuilder::new(self.folder.join(name)).command(command)?;
                program.args(arguments);
                program
            }
            Flavor::ApacheKafka => apache_kafka::command(
                &apache_kafka_classpath()?,
                &config,
                self.options.log_level,
                self.options.has_small_heap,
            )?,
        };
        let mut launched = launched_by(&host.launcher, program);
        launched.envs(host.environment.iter().map(|(name, value)| (name, value)));
        Process::start(name, launched, log)
    }

    /// Starts a broker, with the same addresses and data as before. Does not wait until the broker is ready.
    ///
    /// # Errors
    /// The broker already runs, or cannot be started.
    pub fn start(&mut self, id: i32) -> Result<()> {
        let broker = self.broker(id)?;
        ensure!(broker.process.is_none(), "broker {id} already runs");
        let name = name(id);
        let process = self.spawn("run", &name, &broker.host, &[], &self.log_file(&name))?;
        self.broker_mut(id)?.process = Some(process);
        Ok(())
    }

    /// Starts another process with the id of a broker, on `host` and with an empty data folder.
    ///
    /// # Errors
    /// The process cannot be started.
    pub fn start_duplicate(&self, id: i32, host: &BrokerHost) -> Result<Process> {
        let name = format!("{}-duplicate", name(id));
        self.configure_odradek(&name, id, host)?;
        self.spawn("run", &name, host, &[], &self.log_file(&name))
    }

    /// Runs `odradek-broker recover` with the host and configuration of a broker, and returns its output.
    ///
    /// # Errors
    /// The command fails; with its output.
    pub fn recover(&self, id: i32, arguments: &[&str]) -> Result<String> {
        let log = self.log_file(&format!("{}-recover", name(id)));
        let mut process = self.spawn("recover", &name(id), self.host(id)?, arguments, &log)?;
        let status = process.wait(RECOVER_TIMEOUT)?;
        let output = read_log(&log);
        ensure!(status.success(), "{output}");
        Ok(output)
    }

    /// Waits until each running broker answers clients and knows all other running ones.
    ///
    /// # Errors
    /// A process exits, or the timeout is over; with the end of its log.
    pub fn wait_until_ready(&mut self) -> Result<()> {
        let deadline = Instant::now() + START_TIMEOUT;
        self.check_running()?;
        let running = self.running();
        for id in &running {
            let address = self.host(*id)?.client;
            while metadata::brokers_known_to(address) < running.len() {
                self.check_running()?;
                ensure!(
                    Instant::now() < deadline,
                    "broker {id} does not know {} brokers within {START_TIMEOUT:?}: {}",
                    running.len(),
                    self.process(*id)?.log_tail()
                );
                std::thread::sleep(Duration::from_millis(20));
            }
        }
        Ok(())
    }

    /// The ids of the brokers that were started and not stopped.
    pub fn running(&self) -> Vec<i32> {
        self.ids().into_iter().filter(|id| self.process(*id).is_ok()).collect()
    }

    /// Checks that no broker has exited by itself.
    ///
    /// # Errors
    /// A broker has; with the end of its log.
    pub fn check_running(&mut self) -> Result<()> {
        self.brokers.iter_mut().filter_map(|broker| broker.process.as_mut()).try_for_each(Process::check_running)
    }

    /// Kills a broker (SIGKILL). The kernel closes its connections.
    ///
    /// # Errors
    /// The broker does not run.
    pub fn kill(&mut self, id: i32) -> Result<()> {
        let mut process = self.take_process(id)?;
        process.check_running()?;
        process.kill();
        Ok(())
    }

    /// Pauses a broker (SIGSTOP). Its connections stay open, and it does not respond.
    ///
    /// # Errors
    /// The broker does not run.
    pub fn pause(&self, id: i32) -> Result<()> {
        self.process(id)?.signal(Signal::STOP)
    }

    /// Resumes a paused broker (SIGCONT).
    ///
    /// # Errors
    /// The broker does not run.
    pub fn resume(&self, id: i32) -> Result<()> {
        self.process(id)?.signal(Signal::CONT)
    }

    /// Stops a broker (SIGTERM). Returns its exit status and how long the stop took. A JVM that was stopped exits with
    /// status 143.
    ///
    /// # Errors
    /// The broker does not run, or does not exit within a minute.
    pub fn terminate(&mut self, id: i32) -> Result<(ExitStatus, Duration)> {
        self.take_process(id)?.terminate(STOP_TIMEOUT)
    }

    /// The resources that a broker uses.
    ///
    /// # Errors
    /// The broker does not run.
    pub fn usage(&self, id: i32) -> Result<ProcessUsage> {
        self.process(id)?.usage()
    }

    /// The processor time of all running brokers together, in seconds.
    ///
    /// # Errors
    /// A broker has exited.
    pub fn cpu_seconds(&self) -> Result<f64> {
        self.running().into_iter().map(|id| Ok(self.usage(id)?.cpu_seconds)).sum()
    }

    /// The sum of all series of a metric, or `None` if the broker has no such metric.
    pub fn metric(&self, id: i32, name: &str) -> Result<Option<u64>> {
        let text = http::get(self.host(id)?.http, "/metrics")?.body;
        let series =
            text.lines().filter_map(|line| line.strip_prefix(name)).filter(|rest| rest.starts_with([' ', '{']));
        let values = series.filter_map(|rest| rest.rsplit(' ').next()?.parse::<f64>().ok());
        Ok(values.reduce(|sum, value| sum + value).map(|sum| sum as u64))
    }

    /// Waits until a running broker is the active controller, and returns its id.
    ///
    /// # Errors
    /// There is no active controller within a minute.
    pub fn controller(&self) -> Result<i32> {
        let deadline = Instant::now() + CONTROLLER_TIMEOUT;
        loop {
            if let Some(id) = self.current_controller() {
                return Ok(id);
            }
            ensure!(Instant::now() < deadline, "no active controller within {CONTROLLER_TIMEOUT:?}");
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    /// The active controller, if it runs. After a failure Apache Kafka's brokers may still name the previous one for a
    /// while; Odradek's brokers report only themselves.
    pub fn current_controller(&self) -> Option<i32> {
        let running = self.running();
        running.iter().find_map(|id| {
            let host = self.host(*id).ok()?;
            let controller = match self.flavor {
                Flavor::Odradek => controller_metrics(host.http).ok()?.is_active.then_some(*id),
                Flavor::ApacheKafka => requests::active_controller(host.client).ok()?,
            };
            controller.filter(|id| running.contains(id))
        })
    }

    /// Elects the preferred leader of each partition. All brokers must run and be in sync.
    ///
    /// # Errors
    /// No broker responds, or the election of a partition fails.
    pub fn elect_preferred_leaders(&self) -> Result<()> {
        let id = *self.running().first().context("no broker runs")?;
        requests::elect_leaders(self.host(id)?.client, requests::Election::Preferred, ELECTION_TIMEOUT)?;
        Ok(())
    }

    /// Waits until all brokers report that all replicas of all partitions are in sync. Returns how long that took.
    ///
    /// # Errors
    /// The timeout is over; with a partition that is not in sync.
    pub fn wait_until_in_sync(&self, limit: Duration) -> Result<Duration> {
        metadata::wait_until_in_sync(&self.bootstrap(), limit)
    }
}

impl Drop for BrokerProcesses {
    fn drop(&mut self) {
        // If a broker exited by itself, its log explains the errors of its clients.
        let has_failed = self.check_running().is_err();
        if let Some(folder) = &mut self.test_folder {
            folder.shows_logs |= has_failed;
        }
    }
}

/// The name of a broker's data folder, and of its other files without their extensions.
fn name(id: i32) -> String {
    format!("broker-{id}")
}

/// 16 bytes in Base64, which are 22 characters, as Kafka writes its ids. The first is no hyphen, which a tool
/// would take for an option, and the last has only two bits.
fn directory_id(random: &mut Random) -> String {
    const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    let mut letter = |choices: u64| ALPHABET[random.between(0, choices) as usize] as char;
    let mut id: String = (0..21).map(|_| letter(52)).collect();
    id.push(['A', 'Q', 'g', 'w'][random.between(0, 4) as usize]);
    id
}
