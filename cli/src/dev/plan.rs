// SPDX-License-Identifier: Apache-2.0
//! Derives the brokers' configurations from the options of `odradek dev`: ids, addresses, directories, racks and
//! settings. Binds the ports and opens the state that several brokers share.
use std::fs::DirBuilder;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, bail};
use odradek_assembly::config::{
    AuditConfig, AuditLevel, BrokerAddress, BrokerSettings, Config, Coordination, ListenerConfig, LogConfig,
    TieredStorage, host_and_port, settings,
};
use odradek_assembly::{BoundSockets, PRIVATE_LISTENER, SharedCluster, check_data_format};
use odradek_model::{BACKUP_ENABLE, TIERED_STORAGE_ENABLE};

use super::environment::Node;
use super::files::{self, LocalCluster};
use super::ports::{self, Bound, ListenAddress};
use super::reserved_port::ReservedPort;
use super::security::Security;
use super::tiered_storage::{Store, check_no_backup};
use super::{BROKER_DEFAULTS, Options, PRIVATE_MODE};
use crate::output::UsageError;

/// Name of the client listener.
const CLIENT_LISTENER: &str = "plain";
/// Name of the listener of `--extra-listener`.
pub(super) const EXTRA_LISTENER: &str = "extra";
/// Address of the private listeners; port 0 selects free ports.
const PRIVATE_ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);
/// Prefix of the brokers' subdirectories if there are several brokers.
const BROKER_PREFIX: &str = "broker-";
/// The identity file in a broker's data folder.
const IDENTITY_FILE: &str = "odradek-meta.json";
/// The directory of a broker's metadata log. It marks a data directory even if the identity is lost.
const METADATA_FOLDER: &str = "__metadata";
/// Maximum number of worker threads per broker if there are several brokers, since they share the cores of a laptop.
const MAX_WORKERS: usize = 4;

/// The configuration of a run.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) brokers: Vec<BrokerPlan>,
    /// The data directory.
    pub(super) folder: PathBuf,
    /// The security of the client listeners.
    pub(super) security: Security,
    /// The object store for tiered topics, unless tiered storage is switched off.
    pub(super) store: Option<Store>,
    /// Whether the brokers back up all topics.
    pub(super) has_backup: bool,
}

/// What a broker's configuration has besides its addresses and folders.
#[derive(Debug, Clone)]
struct BrokerTemplate {
    clients: Vec<ListenerConfig>,
    private: Option<ListenerConfig>,
    settings: BrokerSettings,
}

impl BrokerTemplate {
    fn set_backup(&mut self, is_enabled: bool) -> anyhow::Result<()> {
        let enabled = (BACKUP_ENABLE.to_owned(), is_enabled.to_string());
        self.settings = settings(self.settings.configured.clone().into_iter().chain([enabled]))?;
        Ok(())
    }
}

impl From<Config> for BrokerTemplate {
    fn from(config: Config) -> Self {
        let is_private = |listener: &ListenerConfig| listener.name == PRIVATE_LISTENER;
        let (private, clients): (Vec<_>, _) = config.listeners.into_iter().partition(is_private);
        Self { clients, private: private.into_iter().next(), settings: config.settings }
    }
}

/// The configuration of a broker.
#[derive(Debug, Clone)]
pub(super) struct BrokerPlan {
    /// Has the actual ports, so that restarts use the same ones.
    pub(super) config: Config,
    /// Advertised `host:port`.
    pub(super) advertised: String,
    /// The ports of all its listeners, which it keeps while it is stopped.
    ports: Vec<Arc<ReservedPort>>,
}

impl Plan {
    /// Binds the ports and derives the configurations. The sockets are in the order of the brokers. `cluster` is that
    /// of `--file`.
    pub(super) async fn new(
        options: &Options,
        folder: &Path,
        cluster: Option<&LocalCluster>,
    ) -> anyhow::Result<(Self, Vec<BoundSockets>)> {
        let settings =
            settings(broker_settings(&options.set)?).map_err(|error| UsageError(format!("--set: {error}")))?;
        // With a Cluster, the notices are among the notes about the files.
        if cluster.is_none() {
            for notice in settings.notices() {
                files::print(&notice);
            }
        }
        let store = options.tiered_storage.choose(folder, &settings)?;
        let all_topics = options.tiered_storage.all_topics || cluster.is_some_and(LocalCluster::backs_up_all_topics);
        if let Some(store) = &store {
            store.check_unchanged(folder)?;
        } else if all_topics || options.restore.is_used() {
            let option = if all_topics { "--all-topics or spec.backup" } else { "--restore-from" };
            return Err(UsageError(format!("{option} cannot be used with {TIERED_STORAGE_ENABLE}=false")).into());
        }
        let advertised = advertised(options)?;
        if options.racks.iter().any(String::is_empty) {
            return Err(UsageError("--racks: empty rack name".to_owned()).into());
        }
        let listen = options.listen();
        let hosts = advertised.iter().map(|(host, _)| host.clone()).chain(listen.hosts());
        let hosts: Vec<String> = hosts.chain(options.extra_listener.iter().map(|extra| extra.host.clone())).collect();
        let security = Security::new(&options.security, folder, &hosts)?;
        let mut brokers = match (cluster, &options.node) {
            (Some(cluster), _) => file_brokers(&options.listen(), cluster, &security, &hosts).await?,
            (None, Some(node)) => vec![environment_broker(node, settings).await?],
            (None, None) => equal_brokers(options, &security, settings).await?,
        };
        if all_topics {
            brokers.iter_mut().try_for_each(|(template, _)| template.set_backup(true))?;
        }
        let has_backup = brokers.iter().any(|(template, _)| template.settings.number(BACKUP_ENABLE) != 0);
        if !has_backup && store.is_some() {
            check_no_backup(folder)?;
            if has_data(folder) {
                // Brokers without the setting would continue a backup that the user has given up.
                brokers.iter_mut().try_for_each(|(template, _)| template.set_backup(false))?;
            }
        }
        let count = u16::try_from(brokers.len())?;
        let http = bind_each(options.http, count).await?;
        let has_private = brokers.iter().any(|(template, _)| template.private.is_some());
        let private = bind_each(has_private.then_some(PRIVATE_ADDRESS), count).await?;
        if !folder.exists() {
            let created = DirBuilder::new().recursive(true).mode(PRIVATE_MODE).create(folder);
            created.with_context(|| format!("cannot create {}", folder.display()))?;
        }
        let shared = SharedConfig::open(options, folder, advertised, store.as_ref(), &private)?;
        let (mut plans, mut sockets) = (Vec::new(), Vec::new());
        for (id, (((template, clients), http), private)) in (0..count).zip(brokers.into_iter().zip(http).zip(private)) {
            let mut plan = shared.broker(id, template, &clients, http.as_ref(), private.as_ref())?;
            let mut bound = BoundSockets::default();
            for (port, socket) in clients.into_iter().chain(http).chain(private).flat_map(|all| all.0) {
                bound.insert(port.address, socket);
                plan.ports.push(Arc::new(port));
            }
            plans.push(plan);
            sockets.push(bound);
        }
        Ok((Self { brokers: plans, folder: folder.to_owned(), security, store, has_backup }, sockets))
    }

    /// The names of the client listeners, each with its value of `bootstrap.servers`.
    pub(super) fn listeners(&self) -> Vec<(String, String)> {
        let clients = self.brokers[0].config.listeners.iter().filter(|listener| listener.name != PRIVATE_LISTENER);
        let addresses = |name: &str| -> Vec<String> {
            let all = self.brokers.iter().flat_map(|broker| &broker.config.listeners);
            all.filter(|listener| listener.name == name).map(advertised_address).collect()
        };
        clients.map(|listener| (listener.name.clone(), addresses(&listener.name).join(","))).collect()
    }

    /// The addresses of the private listeners, by broker id.
    pub(super) fn private_addresses(&self) -> Vec<String> {
        let all = self.brokers.iter().flat_map(|broker| &broker.config.listeners);
        all.filter(|listener| listener.name == PRIVATE_LISTENER).map(advertised_address).collect()
    }

    /// The value of `bootstrap.servers`.
    pub(super) fn bootstrap(&self) -> String {
        let all: Vec<&str> = self.brokers.iter().map(|broker| broker.advertised.as_str()).collect();
        all.join(",")
    }
}

impl BrokerPlan {
    /// First bound address of the client listener.
    pub(super) fn address(&self) -> SocketAddr {
        self.config.listeners[0].bind[0]
    }

    /// Opens the listening sockets for a restart. The previous instance must have closed its sockets.
    pub(super) async fn listen_again(&self) -> anyhow::Result<BoundSockets> {
        let mut sockets = BoundSockets::default();
        for port in &self.ports {
            let failure = |error| anyhow::anyhow!("cannot listen on {}: {error}", port.address);
            sockets.insert(port.address, port.listen().await.map_err(failure)?);
        }
        Ok(sockets)
    }
}

/// What the configurations of all brokers have in common.
struct SharedConfig<'a> {
    options: &'a Options,
    /// The data directory.
    folder: &'a Path,
    /// Advertised host and port of the first broker.
    advertised: Option<(String, u16)>,
    store: Option<&'a Store>,
    /// State that several brokers share; `None` for a single broker.
    cluster: Option<SharedCluster>,
    /// The private listeners of all brokers, if there are several.
    brokers: Vec<BrokerAddress>,
}

impl<'a> SharedConfig<'a> {
    /// Opens the state that several brokers share. `private` has the sockets of their private listeners.
    fn open(
        options: &'a Options,
        folder: &'a Path,
        advertised: Option<(String, u16)>,
        store: Option<&'a Store>,
        private: &[Option<Bound>],
    ) -> anyhow::Result<Self> {
        let several = private.len() > 1;
        let cluster =
            several.then(|| SharedCluster::open(folder, &folder.join(format!("{BROKER_PREFIX}0")))).transpose()?;
        let brokers = (0_u16..)
            .zip(private.iter().flatten())
            .filter(|_| several)
            .map(|(id, private)| BrokerAddress {
                id: i32::from(id),
                host: private.address().ip().to_string(),
                port: private.address().port(),
                rack: rack(options, id),
            })
            .collect();
        Ok(Self { options, folder, advertised, store, cluster, brokers })
    }

    /// The configuration of the broker with this id and these sockets.
    fn broker(
        &self,
        id: u16,
        template: BrokerTemplate,
        clients: &[Bound],
        http: Option<&Bound>,
        private: Option<&Bound>,
    ) -> anyhow::Result<BrokerPlan> {
        let node = self.options.node.as_ref();
        let mut listeners = Vec::new();
        for (listener, bound) in template.clients.into_iter().zip(clients) {
            let advertised = match &self.options.extra_listener {
                Some(extra) if listener.name == EXTRA_LISTENER => Some((extra.host.clone(), bound.address().port())),
                _ if node.is_some() => listener.advertised.clone(),
                _ => self.advertised_listener(id, bound)?,
            };
            listeners.push(ListenerConfig { bind: bound.addresses(), advertised, ..listener });
        }
        listeners.extend(template.private.zip(private).map(|(listener, bound)| ListenerConfig {
            bind: bound.addresses(),
            advertised: None,
            ..listener
        }));
        let advertised = advertised_address(&listeners[0]);
        let cluster = self.cluster.as_ref();
        let several = cluster.is_some();
        let mut settings = template.settings;
        if let Some(store) = self.store {
            store.add_defaults(&mut settings)?;
        }
        let config = Config {
            cluster_id: cluster.map(|cluster| cluster.cluster_id.clone()).or_else(|| node?.cluster_id.clone()),
            broker_id: node.map_or(i32::from(id), |node| node.id),
            data_folder: if several {
                self.folder.join(format!("{BROKER_PREFIX}{id}"))
            } else {
                self.folder.to_owned()
            },
            listeners,
            http: http.map(Bound::address),
            rack: rack(self.options, id),
            brokers: self.brokers.clone(),
            discovery: None,
            cluster_secret_file: None,
            cluster_secret: cluster.map(|cluster| cluster.secret.clone()),
            coordination: cluster
                .map_or(Coordination::SingleBroker, |cluster| Coordination::InProcess(Arc::clone(&cluster.lease))),
            memory_limit_bytes: None,
            worker_threads: several
                .then(|| std::thread::available_parallelism().map_or(1, |cores| cores.get().min(MAX_WORKERS))),
            boot_id_file: self.options.boot_id_file.clone(),
            log: LogConfig::default(),
            audit: AuditConfig {
                level: self.options.audit.then_some(AuditLevel::All),
                topic: self.options.audit,
                uses_log: true,
            },
            settings,
            tiered_storage: self.store.map(|store| TieredStorage::Configured(store.config())),
            restore_from: self.options.restore.source(self.brokers.len().max(1))?,
            cluster_name: None,
            tiers_new_topics: self.store.is_some() && self.options.tiered_storage.tier_new_topics,
            version: env!("CARGO_PKG_VERSION"),
        };
        Ok(BrokerPlan { config, advertised, ports: Vec::new() })
    }

    /// Advertised host and port of a client listener; `None` for its bound address.
    fn advertised_listener(&self, id: u16, bound: &Bound) -> anyhow::Result<Option<(String, u16)>> {
        Ok(match &self.advertised {
            // Port 0 stands for the bound port.
            Some((host, 0)) => Some((host.clone(), bound.address().port())),
            Some((host, port)) => {
                let port = port.checked_add(id).with_context(|| format!("--advertise: no port {port} + {id}"))?;
                Some((host.clone(), port))
            }
            None => None,
        })
    }
}

/// Racks are assigned to the brokers in turn.
fn rack(options: &Options, id: u16) -> Option<String> {
    options.racks.get(usize::from(id) % options.racks.len().max(1)).cloned()
}

/// The brokers of the Cluster of `--file`, each with the sockets of its client listeners.
async fn file_brokers(
    listen: &ListenAddress,
    cluster: &LocalCluster,
    security: &Security,
    hosts: &[String],
) -> anyhow::Result<Vec<(BrokerTemplate, Vec<Bound>)>> {
    let configurations = cluster.configurations(&security.folder, hosts)?;
    let templates: Vec<_> = configurations.into_iter().map(BrokerTemplate::from).collect();
    let clients: Vec<Vec<Bound>> = if cluster.is_default {
        ports::bind(listen, cluster.brokers).await?.into_iter().map(|bound| vec![bound]).collect()
    } else {
        bind_clients(listen, &templates).await?
    };
    Ok(templates.into_iter().zip(clients).collect())
}

/// The broker of the `KAFKA_*` variables, with the sockets of its listeners.
async fn environment_broker(node: &Node, settings: BrokerSettings) -> anyhow::Result<(BrokerTemplate, Vec<Bound>)> {
    let (mut clients, mut sockets) = (Vec::new(), Vec::new());
    for listener in &node.listeners {
        let bound = ports::bind(&listener.address, 1).await.context("KAFKA_LISTENERS")?.remove(0);
        let (host, port) = listener.advertised.clone();
        let advertised = Some((host, if port == 0 { bound.address().port() } else { port }));
        clients.push(ListenerConfig { name: listener.name.clone(), advertised, ..ListenerConfig::default() });
        sockets.push(bound);
    }
    Ok((BrokerTemplate { clients, private: None, settings }, sockets))
}

/// As many equal brokers as `--brokers` says, each with the sockets of its client listeners.
async fn equal_brokers(
    options: &Options,
    security: &Security,
    settings: BrokerSettings,
) -> anyhow::Result<Vec<(BrokerTemplate, Vec<Bound>)>> {
    let count = options.brokers.unwrap_or(1);
    let listener = ListenerConfig {
        name: CLIENT_LISTENER.to_owned(),
        tls: security.tls.clone(),
        sasl: security.sasl.clone(),
        ..ListenerConfig::default()
    };
    let private = ListenerConfig { name: PRIVATE_LISTENER.to_owned(), ..ListenerConfig::default() };
    // A single broker needs no private listener.
    let private = (count > 1).then_some(private);
    let mut template = BrokerTemplate { clients: vec![listener.clone()], private, settings };
    let mut clients: Vec<_> =
        ports::bind(&options.listen(), count).await?.into_iter().map(|bound| vec![bound]).collect();
    if let Some(extra) = &options.extra_listener {
        template.clients.push(ListenerConfig { name: EXTRA_LISTENER.to_owned(), ..listener });
        let extras = ports::bind(&options.listen().with_port(extra.port), count).await.context("--extra-listener")?;
        for (sockets, bound) in clients.iter_mut().zip(extras) {
            sockets.push(bound);
        }
    }
    Ok(clients.into_iter().map(|sockets| (template.clone(), sockets)).collect())
}

/// Binds a listener for each broker, the first one to this address; `None` for each broker without an address.
async fn bind_each(first: Option<SocketAddr>, count: u16) -> anyhow::Result<Vec<Option<Bound>>> {
    match first {
        Some(first) => Ok(ports::bind(&first.into(), count).await?.into_iter().map(Some).collect()),
        None => Ok((0..count).map(|_| None).collect()),
    }
}

/// Binds the client listeners. The first broker gets the ports of the templates, as far as they are free.
async fn bind_clients(listen: &ListenAddress, templates: &[BrokerTemplate]) -> anyhow::Result<Vec<Vec<Bound>>> {
    let mut all = Vec::new();
    for template in templates {
        let mut bound = Vec::new();
        for listener in &template.clients {
            let port = if all.is_empty() { listener.bind[0].port() } else { 0 };
            let socket = ports::bind_preferably(listen, port).await?;
            let actual = socket.address().port();
            if port != 0 && listen.port() != 0 && actual != port {
                files::print(&format!(
                    "port {port} of listener {} is in use; it has port {actual} instead",
                    listener.name
                ));
            }
            bound.push(socket);
        }
        all.push(bound);
    }
    Ok(all)
}

/// The address by which clients reach a listener.
fn advertised_address(listener: &ListenerConfig) -> String {
    match &listener.advertised {
        Some((host, port)) if host.contains(':') => format!("[{host}]:{port}"),
        Some((host, port)) => format!("{host}:{port}"),
        None => listener.bind[0].to_string(),
    }
}

fn broker_settings(set: &[String]) -> anyhow::Result<Vec<(String, String)>> {
    let defaults = BROKER_DEFAULTS.map(|(name, value)| (name.to_owned(), value.to_owned()));
    Ok(defaults.into_iter().chain(given_settings(set)?).collect())
}

/// The settings of `--set`.
pub(super) fn given_settings(set: &[String]) -> anyhow::Result<Vec<(String, String)>> {
    let parse = |pair: &String| {
        let expected = || UsageError(format!("--set {pair}: expected NAME=VALUE"));
        let (name, value) = pair.split_once('=').ok_or_else(expected)?;
        Ok((name.to_owned(), odradek_admin::plain_value(name, value).map_err(UsageError)?))
    };
    set.iter().map(parse).collect()
}

/// Advertised host and port of the first broker; `None` for its bound address. Port 0 stands for the bound port.
fn advertised(options: &Options) -> anyhow::Result<Option<(String, u16)>> {
    Ok(match &options.advertise {
        Some(text) => Some(host_and_port("--advertise", text).map_err(|error| UsageError(error.to_string()))?),
        None if options.listen().is_unspecified() => Some(("127.0.0.1".to_owned(), 0)),
        None => None,
    })
}

/// Whether a broker has written its identity to the data directory.
pub(super) fn has_data(folder: &Path) -> bool {
    folder.join(IDENTITY_FILE).exists() || folder.join(format!("{BROKER_PREFIX}0")).join(IDENTITY_FILE).exists()
}

/// Checks that the data directory has this version's format, and fits the number of brokers, which may only increase.
pub(super) fn check_folder(folder: &Path, brokers: u16) -> anyhow::Result<()> {
    let names = match std::fs::read_dir(folder) {
        Ok(entries) => entries.map(|entry| Ok(entry?.file_name())).collect::<std::io::Result<Vec<_>>>(),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        Err(error) => Err(error),
    };
    let names = names.with_context(|| format!("--data-dir {}", folder.display()))?;
    let names: Vec<&str> = names.iter().filter_map(|name| name.to_str()).collect();
    // The brokers check this too, but by then this command has written its own files, and other brokers have started.
    check_data_format(folder)?;
    // In the directory of a single broker, `broker-0` is a partition of the topic `broker`.
    if names.contains(&IDENTITY_FILE) || names.contains(&METADATA_FOLDER) {
        let folder = folder.display();
        anyhow::ensure!(
            brokers == 1,
            "--data-dir {folder} has the data of a single broker: use --brokers 1 or another directory"
        );
        return Ok(());
    }
    for name in names.iter().filter(|name| name.starts_with(BROKER_PREFIX)) {
        check_data_format(&folder.join(name))?;
    }
    let highest = names.iter().filter_map(|name| name.strip_prefix(BROKER_PREFIX)?.parse::<u16>().ok()).max();
    let folder = folder.display();
    match highest {
        Some(highest) if brokers == 1 || highest >= brokers => {
            bail!(
                "--data-dir {folder} has the data of {} brokers: set --brokers to at least this number",
                u32::from(highest) + 1
            )
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dev::Arguments;
    use clap::Parser;
    use odradek_assembly::config::{StoreConfig, StoreUrl};

    #[derive(Debug, Parser)]
    struct Line {
        #[command(flatten)]
        arguments: Arguments,
    }

    /// Uses a temporary directory, since several brokers create the shared Lease file in it.
    async fn plan(line: &[&str]) -> anyhow::Result<Plan> {
        let line = Line::try_parse_from([&["dev"], line].concat())?;
        let folder = tempfile::tempdir()?;
        Ok(Plan::new(&line.arguments.options, folder.path(), None).await?.0)
    }

    #[tokio::test]
    async fn racks_are_assigned_in_turn_and_directories_by_id() {
        let plan = plan(&["--brokers", "4", "--racks", "a,b,c", "--listen", "127.0.0.1:0"]).await.unwrap();
        let racks: Vec<&str> = plan.brokers.iter().map(|broker| broker.config.rack.as_deref().unwrap()).collect();
        assert_eq!(racks, ["a", "b", "c", "a"]);
        assert_eq!(plan.brokers[3].config.data_folder, plan.folder.join("broker-3"));
        let addresses: Vec<String> = plan.brokers.iter().map(|broker| broker.address().to_string()).collect();
        assert_eq!(plan.bootstrap(), addresses.join(","));
    }

    #[tokio::test]
    async fn each_broker_knows_the_private_listeners_of_all() {
        let plan = plan(&["--brokers", "3", "--listen", "127.0.0.1:0"]).await.unwrap();
        let ids = |broker: &BrokerPlan| broker.config.cluster_id.clone().unwrap();
        for broker in &plan.brokers {
            for (other, known) in plan.brokers.iter().zip(&broker.config.brokers) {
                let private = other.config.listeners.iter().find(|l| l.name == PRIVATE_LISTENER).unwrap();
                assert_eq!((known.id, known.port), (other.config.broker_id, private.bind[0].port()));
            }
            assert_eq!((broker.config.brokers.len(), ids(broker)), (3, ids(&plan.brokers[0])));
            assert!(matches!(broker.config.coordination, Coordination::InProcess(_)));
        }
    }

    #[tokio::test]
    async fn a_single_broker_uses_the_data_directory_itself_and_has_no_rack() {
        let plan = plan(&["--listen", "0.0.0.0:0"]).await.unwrap();
        let broker = &plan.brokers[0];
        assert_eq!((&broker.config.data_folder, &broker.config.rack), (&plan.folder, &None));
        assert!(broker.config.brokers.is_empty() && broker.config.listeners.len() == 1, "{broker:?}");
        assert_eq!(broker.advertised, format!("127.0.0.1:{}", broker.address().port()));
    }

    #[tokio::test]
    async fn advertised_ports_are_consecutive() {
        let plan = plan(&["--brokers", "2", "--listen", "127.0.0.1:0", "--advertise", "[::1]:9000"]).await.unwrap();
        assert_eq!(plan.bootstrap(), "[::1]:9000,[::1]:9001");
    }

    fn store_of(broker: &BrokerPlan) -> &StoreConfig {
        let Some(TieredStorage::Configured(store)) = &broker.config.tiered_storage else { panic!("no store") };
        store
    }

    #[tokio::test]
    async fn all_brokers_share_a_directory_as_their_store_and_its_defaults_can_be_overridden() {
        let plan = plan(&["--brokers=2", "--listen=127.0.0.1:0", "--set=remote.log.delete.delay.ms=7"]).await.unwrap();
        for broker in &plan.brokers {
            assert_eq!(store_of(broker).url, StoreUrl::Directory(plan.folder.join("bucket")));
            assert_eq!(broker.config.settings.number("remote.log.early.deletion.percent"), 100);
            assert_eq!(broker.config.settings.number("remote.log.delete.delay.ms"), 7);
        }
    }

    #[tokio::test]
    async fn a_given_bucket_keeps_the_defaults_of_the_broker() {
        let plan = plan(&[
            "--listen=127.0.0.1:0",
            "--tiered-storage=s3://records/dev",
            "--tiered-storage-endpoint=http://localhost:9000",
            "--tiered-storage-region=eu-west-1",
        ])
        .await
        .unwrap();
        let store = store_of(&plan.brokers[0]);
        assert_eq!(store.url.to_string(), "s3://records/dev");
        assert_eq!(store.endpoint.as_deref(), Some("http://localhost:9000"));
        assert_eq!(store.region.as_deref(), Some("eu-west-1"));
        assert_eq!(plan.brokers[0].config.settings.configured_number("remote.log.early.deletion.percent"), None);
    }

    #[tokio::test]
    async fn each_broker_gets_the_options_for_backup_and_restore() {
        let line = "--brokers=2 --listen=127.0.0.1:0 --all-topics --restore-from=s3://old --restore-region=eu-west-1 \
                    --restore-cluster-id -a --restore-snapshot=7 --accept-loss";
        for broker in plan(&line.split(' ').collect::<Vec<_>>()).await.unwrap().brokers {
            assert_eq!(broker.config.settings.configured[BACKUP_ENABLE], "true");
            let source = broker.config.restore_from.unwrap();
            assert_eq!((source.brokers, source.choice.snapshot, source.choice.accepts_loss), (2, Some(7), true));
            assert_eq!(source.choice.cluster_id.unwrap().as_str(), "-a");
            assert!(matches!(source.store, TieredStorage::Configured(store) if store.region.is_some()));
        }
    }

    #[tokio::test]
    async fn invalid_options_are_refused() {
        for (line, word) in [
            (vec!["--brokers", "0"], "--brokers"),
            (vec!["--brokers", "17"], "--brokers"),
            (vec!["--brokers", "3", "--listen", "127.0.0.1:65534"], "65534"),
            (vec!["--listen", "127.0.0.1:0", "--racks", "a,,b"], "--racks"),
            (vec!["--listen", "127.0.0.1:0", "--set", "x"], "--set x"),
            (vec!["--tiered-storage", "records"], "s3://"),
            (vec!["--tiered-storage-region", "eu-west-1"], "--tiered-storage <URL>"),
            (vec!["--tiered-storage", "s3://a", "--tiered-storage-endpoint", "minio:9000"], "endpoint"),
            (vec!["--tiered-storage", "s3://a", "--set=remote.log.storage.system.enable=false"], "enable=false"),
            (vec!["--all-topics", "--set=remote.log.storage.system.enable=false"], "--all-topics"),
            (vec!["--restore-from=s3://a", "--set=remote.log.storage.system.enable=false"], "--restore-from"),
            (vec!["--restore-from=s3://a", "--demo"], "--demo"),
            (vec!["--accept-loss"], "--restore-from <URL>"),
            (vec!["--brokers", "3", "--output", "json", "broker", "list"], "broker"),
        ] {
            let error = plan(&line).await.unwrap_err();
            assert!(format!("{error:#}").contains(word), "{line:?}: {error:#}");
        }
    }

    #[test]
    fn the_number_of_brokers_in_a_data_directory_may_only_increase() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path();
        let check = |brokers| check_folder(path, brokers).map_err(|error| error.to_string());
        assert_eq!((check(1), check(3)), (Ok(()), Ok(())));
        std::fs::write(path.join(IDENTITY_FILE), "{}").unwrap();
        assert_eq!(check(1), Ok(()));
        assert!(check(3).unwrap_err().contains("single broker"));
        std::fs::remove_file(path.join(IDENTITY_FILE)).unwrap();
        for id in 0..3 {
            std::fs::create_dir(path.join(format!("broker-{id}"))).unwrap();
        }
        assert_eq!((check(3), check(5)), (Ok(()), Ok(())));
        assert!(check(2).unwrap_err().contains("3 brokers"));
        assert!(check(1).unwrap_err().contains("3 brokers"));
        assert_eq!(check_folder(&path.join("missing"), 3).map_err(|error| error.to_string()), Ok(()));
    }
}
