// SPDX-License-Identifier: Apache-2.0
//! The broker under attack: a process with a memory limit, ACLs, and a listener for each way to log in.

use crate::accounts::{
    Account, Endpoints, ITERATIONS, OWN_PREFIX, PASSWORD, PUBLIC_TOPIC, VICTIM_GROUP, VICTIM_TOPIC, salted_password,
};
use crate::connection::{Connection, TlsFiles, connect};
use anyhow::{Context, Result, ensure};
use odradek_harness::certificates::{Ca, Validity};
use odradek_harness::{BrokerBuilder, Process, ProcessUsage, TIMEOUT, TestFolder, http, ports};
use odradek_wire::messages::{
    AclCreation, AlterUserScramCredentialsRequest, CreatableTopic, CreateAclsRequest, CreateTopicsRequest,
    ScramCredentialUpsertion,
};
use odradek_wire::{ErrorCode, Message as _};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::ffi::OsString;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

/// `memoryLimitBytes` of the broker. The check fails if the broker uses more, since a pod would be killed.
pub(crate) const MEMORY_LIMIT: u64 = 512 << 20;
/// Partitions of [`PUBLIC_TOPIC`]. Responses about it are much larger than requests.
pub(crate) const PUBLIC_PARTITIONS: i32 = 50;
/// Topics that only the administrator may see.
const HIDDEN_TOPICS: i32 = 50;
const ADMINISTRATOR: &str = "admin";

/// A running cluster. Dropping it kills the process.
#[derive(Debug)]
pub(crate) struct Cluster {
    // Dropped before the folder.
    pub(crate) process: Process,
    pub(crate) endpoints: Endpoints,
    /// The memory that the process may use.
    pub(crate) memory_limit: u64,
    pub(crate) folder: TestFolder,
    /// `None` for `odradek dev`.
    pub(crate) builder: Option<BrokerBuilder>,
    /// The certificate of the super user; `None` for `odradek dev`.
    pub(crate) administrator: Option<TlsFiles>,
}

/// The URL of a collector for client metrics that never responds.
pub(crate) fn silent_collector() -> String {
    static SOCKET: LazyLock<TcpListener> =
        LazyLock::new(|| TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port is free"));
    format!("http://{}", SOCKET.local_addr().expect("the socket is bound"))
}

/// The launcher of a program that ends with this process, also when this one is killed.
pub(crate) fn ending_with_this_process() -> Result<Vec<OsString>> {
    Ok(vec![std::env::current_exe()?.into(), "child".into(), "--".into()])
}

impl Cluster {
    /// Starts `odradek-broker` with an empty data folder, and creates the topics and accounts.
    ///
    /// # Errors
    /// The binary cannot be built, or the broker does not start in time; with the end of its log.
    pub(crate) fn start() -> Result<Self> {
        let folder = TestFolder::create()?;
        let [scram, plain, certificates, http] =
            ports::free()?.map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
        let signed = Certificates::create(folder.path())?;
        let broker = json!({"certificate": signed.broker.0, "key": signed.broker.1});
        let mut mutual = broker.clone();
        mutual["clientCa"] = json!(signed.authority);
        mutual["clientAuth"] = json!("required");
        let config = json!({
            "clusterId": "isolation",
            "brokerId": 0,
            "listeners": [
                {"name": "scram", "bind": scram, "sasl": {"mechanisms": ["SCRAM-SHA-512"]}},
                {"name": "plain", "bind": plain, "tls": broker, "sasl": {"mechanisms": ["PLAIN"]}},
                {"name": "certificates", "bind": certificates, "tls": mutual},
            ],
            "http": http,
            "memoryLimitBytes": MEMORY_LIMIT,
            "log": {"level": "warn"},
            "config": {
                "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
                "client.metrics.enable": "true",
                "client.metrics.otlp.endpoint": silent_collector(),
                "errors.deadletterqueue.topic.name.prefix": "",
                "super.users": format!("User:CN={ADMINISTRATOR}"),
            },
        });
        let builder = BrokerBuilder::new(folder.path().join("broker")).launcher(ending_with_this_process()?);
        builder.configure(config)?;
        let process = builder.start()?;
        let files = |identity| TlsFiles { authority: signed.authority.clone(), identity: Some(identity) };
        let endpoints = Endpoints { scram, plain, certificates, http, files: files(signed.victim), tokens: None };
        let administrator = Some(files(signed.administrator));
        let mut cluster =
            Self { process, endpoints, memory_limit: MEMORY_LIMIT, folder, builder: Some(builder), administrator };
        cluster.wait_until_ready()?;
        set_up(&mut cluster.administrator()?).context("creating topics and accounts")?;
        Ok(cluster)
    }

    /// Connects as the super user.
    pub(crate) fn administrator(&self) -> Result<Connection> {
        let tls = self.administrator.as_ref().context("the cluster has no super user")?.load()?;
        Connection::encrypted(connect(Ipv4Addr::LOCALHOST, self.endpoints.certificates, TIMEOUT)?, &tls)
    }

    /// Kills the broker and starts it again with its data. Does nothing with `odradek dev`, whose ports would change.
    ///
    /// # Errors
    /// The broker does not start in time, or needs more than its memory for that.
    pub(crate) fn restart(&mut self) -> Result<()> {
        let Some(builder) = &self.builder else { return Ok(()) };
        self.process.kill();
        self.process = builder.start()?;
        self.wait_until_ready()?;
        let (peak, limit) = (self.usage()?.peak_resident_bytes >> 20, self.memory_limit >> 20);
        ensure!(peak <= limit, "memory: {peak} MiB, at most {limit}");
        Ok(())
    }

    /// Restarts the broker with a limit of open files. Does nothing with `odradek dev`.
    ///
    /// # Errors
    /// As for [`Self::restart`].
    pub(crate) fn limit_open_files(&mut self, limit: u64) -> Result<()> {
        let mut launcher = ending_with_this_process()?;
        launcher.insert(launcher.len() - 1, format!("--open-files={limit}").into());
        self.builder = self.builder.take().map(|builder| builder.launcher(launcher));
        self.restart()
    }

    /// Restarts the broker with a directory as its object store. Does nothing with `odradek dev`, which has one already.
    ///
    /// # Errors
    /// As for [`Self::restart`].
    pub(crate) fn add_bucket(&mut self) -> Result<()> {
        let bucket = self.folder.path().join("bucket");
        std::fs::create_dir_all(&bucket)?;
        self.reconfigure(|config| {
            config["tieredStorage"] = json!({"url": format!("file://{}", bucket.display())});
            // The victim must not find the records of its previous turn in the cache.
            config["config"]["remote.log.read.expiry.ms"] = json!("10000");
        })
    }

    /// Restarts the broker with a changed configuration file. Does nothing with `odradek dev`.
    ///
    /// # Errors
    /// As for [`Self::restart`].
    pub(crate) fn reconfigure(&mut self, change: impl FnOnce(&mut Value)) -> Result<()> {
        let Some(builder) = &self.builder else { return Ok(()) };
        let mut config: Value = serde_json::from_slice(&std::fs::read(builder.config_file())?)?;
        change(&mut config);
        builder.configure(config)?;
        self.restart()
    }

    pub(crate) fn wait_until_ready(&mut self) -> Result<()> {
        self.process.eventually(TIMEOUT, || {
            ensure!(http::get(self.endpoints.http, "/readyz")?.status == 200, "the broker is not ready");
            Ok(())
        })
    }

    /// The resources that the broker uses.
    ///
    /// # Errors
    /// The process has ended.
    pub(crate) fn usage(&self) -> Result<ProcessUsage> {
        self.process.usage()
    }

    /// The size of the internal topics.
    pub(crate) fn journal_bytes(&self) -> u64 {
        self.segment_sizes("__").iter().sum()
    }

    /// The size of each segment of the topics whose names begin with `prefix`.
    pub(crate) fn segment_sizes(&self, prefix: &str) -> Vec<u64> {
        segment_sizes(self.folder.path(), prefix, false)
    }

    /// Kills the process, as the kernel does in a pod that exceeds its memory limit.
    pub(crate) fn kill(&self) {
        // Fails only if it has ended.
        let _ = self.process.signal(Signal::KILL);
    }

    /// What has happened to the broker since its start that must not: an exit, or a loss of its registration.
    pub(crate) fn faults(&mut self) -> Vec<String> {
        let log = std::fs::read(self.process.log()).unwrap_or_default();
        let log = String::from_utf8_lossy(&log);
        // docs/guides/operating.md, "A broker is fenced or unfenced".
        // A restart by the check itself also fences the previous process.
        let fenced = log.lines().find(|line| line.contains("broker fenced") && !line.contains("a new process"));
        let panics = log.lines().find(|line| line.contains("panicked"));
        let exit = self
            .process
            .check_running()
            .err()
            .map(|error| error.to_string().lines().next().unwrap_or_default().to_owned());
        fenced.into_iter().chain(panics).map(str::to_owned).chain(exit).collect()
    }
}

/// Certificates for the broker and for two clients, each with its key.
struct Certificates {
    authority: PathBuf,
    broker: (PathBuf, PathBuf),
    administrator: (PathBuf, PathBuf),
    victim: (PathBuf, PathBuf),
}

impl Certificates {
    fn create(folder: &Path) -> Result<Self> {
        let issuer = Ca::new("isolation")?;
        let authority = folder.join("ca.crt");
        std::fs::write(&authority, issuer.pem())?;
        let sign = |name: &str, hosts: &[&str]| issuer.sign(name, hosts, Validity::Always)?.write(folder, name);
        Ok(Self {
            broker: sign("broker", &["127.0.0.1"])?,
            administrator: sign(ADMINISTRATOR, &[])?,
            victim: sign(Account::Victim.name(), &[])?,
            authority,
        })
    }
}

/// Creates the topics, and the accounts with their rights.
fn set_up(administrator: &mut Connection) -> Result<()> {
    let topic = |name: &str, num_partitions| CreatableTopic {
        name: name.into(),
        num_partitions,
        replication_factor: 1,
        ..CreatableTopic::default()
    };
    let hidden = (0..HIDDEN_TOPICS).map(|number| topic(&format!("hidden-{number}"), 1));
    let topics = [topic(PUBLIC_TOPIC, PUBLIC_PARTITIONS), topic(VICTIM_TOPIC, 1)].into_iter().chain(hidden);
    let request = CreateTopicsRequest { topics: topics.collect(), ..CreateTopicsRequest::default() };
    let response = administrator.call(&request, CreateTopicsRequest::MAX_VERSION)?;
    succeeded(response.topics.iter().map(|topic| topic.error_code))?;

    let salt = b"the salt of a test";
    let upsertions = Account::ALL.map(|account| ScramCredentialUpsertion {
        name: account.name().into(),
        // SCRAM-SHA-512 (`ScramMechanism.type`).
        mechanism: 2,
        iterations: ITERATIONS as i32,
        salt: salt.to_vec().into(),
        salted_password: salted_password(PASSWORD, salt, ITERATIONS).into(),
    });
    let request = AlterUserScramCredentialsRequest {
        upsertions: upsertions.to_vec(),
        ..AlterUserScramCredentialsRequest::default()
    };
    let response = administrator.call(&request, AlterUserScramCredentialsRequest::MAX_VERSION)?;
    succeeded(response.results.iter().map(|result| result.error_code))?;

    let creations = Account::ALL.into_iter().filter_map(|account| {
        Some(AclCreation {
            // A topic, and the operation WRITE, which is allowed (`ResourceType`, `AclOperation`, `AclPermissionType`).
            resource_type: 2,
            operation: 4,
            permission_type: 3,
            resource_name: account.topic()?.into(),
            principal: format!("User:{}", account.name()).into(),
            host: "*".into(),
            ..AclCreation::default()
        })
    });
    let request = CreateAclsRequest { creations: creations.chain(rights_for_coordinators()).collect() };
    let response = administrator.call(&request, CreateAclsRequest::MAX_VERSION)?;
    succeeded(response.results.iter().map(|result| result.error_code))
}

/// The ACLs for [`Account::Member`], and the ACLs that give the victim access to its own resources.
fn rights_for_coordinators() -> [AclCreation; 7] {
    // `ResourceType`, `PatternType` and `AclOperation`.
    let (topic, group, transactional_id) = (2, 3, 5);
    let (literal, prefixed) = (3, 4);
    let (all, read) = (2, 3);
    [
        (Account::Member, topic, OWN_PREFIX, prefixed, all),
        (Account::Member, group, OWN_PREFIX, prefixed, all),
        (Account::Member, transactional_id, OWN_PREFIX, prefixed, all),
        (Account::Member, topic, PUBLIC_TOPIC, literal, read),
        (Account::Victim, topic, VICTIM_TOPIC, prefixed, all),
        (Account::Victim, transactional_id, VICTIM_TOPIC, prefixed, all),
        (Account::Victim, group, VICTIM_GROUP, prefixed, all),
    ]
    .map(|(account, resource_type, name, resource_pattern_type, operation)| AclCreation {
        resource_type,
        resource_name: name.into(),
        resource_pattern_type,
        principal: format!("User:{}", account.name()).into(),
        host: "*".into(),
        operation,
        permission_type: 3,
    })
}

/// The sizes of the segments in the directories whose names begin with `prefix`. Files that the broker deletes meanwhile are
/// left out.
fn segment_sizes(path: &Path, prefix: &str, is_selected: bool) -> Vec<u64> {
    let mut sizes = Vec::new();
    for entry in std::fs::read_dir(path).into_iter().flatten().flatten() {
        let path = entry.path();
        if path.is_dir() {
            sizes.extend(segment_sizes(&path, prefix, entry.file_name().to_string_lossy().starts_with(prefix)));
        } else if is_selected && path.extension().is_some_and(|extension| extension == "log") {
            sizes.extend(entry.metadata().map(|metadata| metadata.len()));
        }
    }
    sizes
}

pub(crate) fn succeeded(codes: impl Iterator<Item = i16>) -> Result<()> {
    let failed: Vec<_> = codes.filter(|code| *code != 0).map(ErrorCode::from_code).collect();
    ensure!(failed.is_empty(), "errors {failed:?}");
    Ok(())
}
