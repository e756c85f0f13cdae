// SPDX-License-Identifier: Apache-2.0
//! Starts three brokers with ACLs, the three services with logins, a capture, and Confluent's client for Python.

use std::fs::read_to_string;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Result, ensure};
use odradek_harness::{
    BrokerProcesses, CaptureProcess, ClusterOptions, Flavor, Process, ProxyApi, ProxyProcess, RegistryApi,
    RegistryProcess, ServiceApi, ServiceProcess, TIMEOUT, TestFolder, checkout, jars, ports, program,
};
use tempfile::NamedTempFile;

use super::capture;
use super::orders::TOPICS;
use super::relay::Relay;
use crate::rest_proxy::cluster::odradek;

/// Only a hang exceeds this, even on a busy machine.
pub(super) const RECOVERY_TIMEOUT: Duration = Duration::from_mins(2);
/// The first password of each user.
pub(super) const PASSWORD: &str = "a-long-password";
/// The user of all writers and readers.
const APPLICATION: &str = "shop";
/// A user without any ACL.
pub(super) const INTRUDER: &str = "intruder";
/// A topic that never gets a record.
pub(super) const EMPTY_TOPIC: &str = "empty";
/// Further queues on the first topic. Their workers lose no response, so only a broker's failure repeats a job.
pub(super) const DIRECT_QUEUE: &str = "direct";
pub(super) const COMMAND_QUEUE: &str = "command";
const SETTINGS: &[(&str, &str)] = &[
    ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
    ("super.users", "User:ANONYMOUS;User:admin"),
    ("group.initial.rebalance.delay.ms", "0"),
    ("offsets.topic.num.partitions", "3"),
    ("share.coordinator.state.topic.num.partitions", "3"),
    ("transaction.state.log.num.partitions", "3"),
];

struct ConsoleApi(ProxyApi);

impl ServiceApi for ConsoleApi {
    const COMMAND: &str = "console";

    fn on_loopback(port: u16) -> Self {
        Self(ProxyApi::on_port(port))
    }
}

/// How callers reach the programs. Requests use the application's account, and pass the relays.
pub(super) struct Endpoints {
    pub(super) registry: ProxyApi,
    pub(super) proxy: ProxyApi,
    pub(super) console: ProxyApi,
    /// The proxy without its relay.
    pub(super) direct_proxy: ProxyApi,
    /// `platform_client.py`.
    pub(super) python: ProxyApi,
    command_config: String,
}

impl Endpoints {
    /// Runs the command line with JSON as its output. Returns the standard output and the standard error of a success.
    pub(super) fn command(&self, arguments: &[&str]) -> Result<(String, String)> {
        let (output, outcome) = self.try_command(arguments)?;
        Ok((output, outcome?))
    }

    /// As [`Self::command`], but also returns the standard output of a failure.
    pub(super) fn try_command(&self, arguments: &[&str]) -> Result<(String, Result<String>)> {
        let (output, errors) = (NamedTempFile::new()?, NamedTempFile::new()?);
        let mut command = Command::new(program("odradek", "ODRADEK_BIN")?);
        command.args(arguments).args(["--output", "json", "--command-config", &self.command_config]);
        command.stdin(Stdio::null()).stdout(output.reopen()?).stderr(errors.reopen()?);
        let status = Process::spawn("odradek", command, errors.path())?.wait(TIMEOUT);
        let errors = read_to_string(errors.path())?;
        let outcome = status.and_then(|status| {
            ensure!(status.success(), "{status}: {}", errors.trim());
            Ok(errors)
        });
        Ok((read_to_string(output.path())?, outcome))
    }
}

pub(super) struct Programs {
    python: Process,
    pub(super) capture: CaptureProcess,
    /// The directory of the capture's tables.
    pub(super) tables: PathBuf,
    console: ServiceProcess<ConsoleApi>,
    proxy: ProxyProcess,
    pub(super) registry: RegistryProcess,
    pub(super) brokers: BrokerProcesses,
    pub(super) relays: [Relay; 3],
    _folder: TestFolder,
}

impl Programs {
    pub(super) fn start(seed: u64) -> Result<(Self, Endpoints)> {
        let (brokers, folder) = (start_brokers()?, TestFolder::create()?);
        let listeners = brokers.ids().into_iter().filter_map(|id| brokers.host(id).ok()?.authenticated);
        let bootstrap = listeners.map(|address| address.to_string()).collect::<Vec<_>>().join(",");
        let write_config = |user: &str, more: &str| -> Result<String> {
            let path = folder.path().join(user).with_extension("properties");
            let settings = format!(
                "bootstrap.servers={bootstrap}\nsecurity.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\n\
                 sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \
                 username='{user}' password='{PASSWORD}';\n{more}"
            );
            std::fs::write(&path, settings)?;
            Ok(path.display().to_string())
        };

        let [python_port] = ports::free()?;
        let mut command = Command::new(jars::registry_python()?);
        command.arg(checkout().join("tests/clients/python/platform_client.py")).arg(python_port.to_string());
        command.args([bootstrap.as_str(), APPLICATION, PASSWORD]);
        let mut python = Process::start("platform_client.py", command, &folder.path().join("python.log"))?;

        let config = format!("--command-config={}", write_config("admin", "")?);
        let registry = RegistryProcess::start(&["--login", &config])?;
        let to_registry = Relay::start(registry.api.address, seed)?;
        let url = to_registry.api.url();
        let proxy = ProxyProcess::start(&["--login", &config, "--registry", &url, "--instance-timeout=1h"])?;
        let console =
            ServiceProcess::<ConsoleApi>::start(&["--login", &config, "--registry", &url, "--allow-changes"])?;
        let (to_proxy, to_console) =
            (Relay::start(proxy.api.address, seed)?, Relay::start(console.api.0.address, seed)?);

        let registry_settings = format!(
            "schema.registry.url={url}\nbasic.auth.credentials.source=USER_INFO\n\
             basic.auth.user.info={APPLICATION}:{PASSWORD}\n"
        );
        let endpoints = Endpoints {
            registry: to_registry.api.with_password(APPLICATION, PASSWORD),
            proxy: to_proxy.api.with_password(APPLICATION, PASSWORD),
            console: to_console.api.with_password(APPLICATION, PASSWORD),
            direct_proxy: proxy.api.with_password(APPLICATION, PASSWORD),
            python: ProxyApi::on_port(python_port),
            command_config: write_config(APPLICATION, &registry_settings)?,
        };
        python.eventually(TIMEOUT, || endpoints.python.connect())?;
        let tables = folder.path().join("tables");
        let capture = capture::start(&endpoints.command_config, &tables)?;
        let relays = [to_registry, to_proxy, to_console];
        Ok((Self { python, capture, tables, console, proxy, registry, brokers, relays, _folder: folder }, endpoints))
    }

    pub(super) fn registry_as_admin(&self) -> RegistryApi {
        self.registry.api.with_password("admin", PASSWORD)
    }

    pub(super) fn check_running(&mut self) -> Result<()> {
        let others = [&mut self.python, &mut self.console.process, &mut self.proxy.process, &mut self.registry.process];
        others.into_iter().try_for_each(Process::check_running)?;
        self.capture.process.check_running()?;
        self.brokers.check_running()
    }
}

fn start_brokers() -> Result<BrokerProcesses> {
    let options = ClusterOptions { settings: SETTINGS, has_authentication: true, ..ClusterOptions::default() };
    let brokers = BrokerProcesses::start_local(Flavor::Odradek, options)?;
    let open = &brokers.bootstrap();
    for user in ["admin", APPLICATION, INTRUDER] {
        odradek(open, &format!("user create {user}"), PASSWORD)?;
    }
    for acl in ["read,write --topic *", "read --group *"] {
        odradek(open, &format!("acl create --principal User:{APPLICATION} --operation {acl}"), "")?;
    }
    odradek(open, &format!("topic create {EMPTY_TOPIC} --partitions 1 --replicas 3"), "")?;
    for topic in TOPICS {
        // The jobs of a lost response return when their locks expire.
        let options = "--partitions 1 --replicas 3 --attempts 1000 --lock 5s --dead-letter-topic=";
        odradek(open, &format!("queue create {} {options}", topic.name), "")?;
    }
    for queue in [DIRECT_QUEUE, COMMAND_QUEUE] {
        let options = "--attempts 1000 --lock 1m --dead-letter-topic=";
        odradek(open, &format!("queue create {queue} --topic {} {options}", TOPICS[0].name), "")?;
    }
    brokers.wait_until_in_sync(RECOVERY_TIMEOUT)?;
    Ok(brokers)
}
