// SPDX-License-Identifier: Apache-2.0
//! Parses and validates the broker's configuration file: a YAML document with typed keys, and Kafka's own settings
//! under `config:`. Opens no folders or sockets.
//!
//! ```yaml
//! clusterId: Fb3pXaYpTjOBkB1mPZ0u8g      # required; 1 to 64 characters of [A-Za-z0-9_-]
//! clusterName: shop/orders               # optional; snapshots record it, and it outlives the id in a restore
//! brokerId: 0                            # required; 0 or above
//! dataFolder: /var/lib/odradek           # required; must not be shared by brokers
//! listeners:                             # required; names are unique
//! - {name: plain, bind: "0.0.0.0:9092", advertised: "c-0.ns.svc:9092"}
//! - {name: nodes, bind: "0.0.0.0:9095", advertised: "${NODE_IP}:31095"}   # an environment variable as the host
//! - name: secure
//!   bind: "0.0.0.0:9093"
//!   advertised: "c-0.ns.svc:9093"
//!   tls:                                 # optional; PEM files, read again when they change
//!     certificate: /tls/tls.crt
//!     key: /tls/tls.key
//!     clientCa: /ca/ca.crt               # required if clients are asked for a certificate
//!     clientAuth: required               # optional; none (default), requested or required
//!     principalMappingRules: DEFAULT     # optional; ssl.principal.mapping.rules
//! - name: users
//!   bind: "0.0.0.0:9094"
//!   advertised: "c-0.ns.svc:9094"
//!   tls: {certificate: /tls/tls.crt, key: /tls/tls.key}
//!   sasl:                                # optional
//!     mechanisms: [SCRAM-SHA-512, PLAIN] # SCRAM-SHA-256, SCRAM-SHA-512, PLAIN, OAUTHBEARER
//!     allowPlainWithoutTls: false        # optional; PLAIN sends passwords in clear text
//!     oauthBearer:                       # required for OAUTHBEARER
//!       keys: /oauth/jwks.json           # optional; keys of the provider (JWKS), read again when they change; or
//!                                        # their URL; default: the URL in the issuer's discovery document
//!       keysCa: /oauth/ca.crt            # optional; signs the certificate of the URL; default: the system's authorities
//!       issuer: https://login.example.com
//!       audience: [kafka]
//!       clockSkewSeconds: 30             # optional
//!       userNameClaim: email             # optional; a name, or a path such as [user].[name]; default: sub
//!       fallbackUserNameClaim: client_id # optional; for tokens without the first claim
//!       groupsClaim: groups              # optional; ACLs for Group:NAME then apply to the members
//!       userNamePrefix: "id:"            # optional; likewise fallbackUserNamePrefix and groupsPrefix
//!     serviceAccounts:                   # instead of oauthBearer; needs tls and an authorizer
//!       audience: c.ns.odradek.dev       # of the pods' tokens
//!       apiServer: https://10.96.0.1     # optional; default: the pod's
//!       credentialsDirectory: /own       # optional; has the broker's token and ca.crt; default: the pod's
//! - name: PRIVATE                        # for the brokers of the cluster
//!   bind: "0.0.0.0:9090"
//!   advertised: "c-0.ns.svc:9090"
//!   tls:                                 # optional; the brokers' own certificates, also to connect to the others
//!     certificate: /tls/tls.crt
//!     key: /tls/tls.key
//!     clientCa: /ca/ca.crt               # signs the certificates of all brokers
//!     clientAuth: required
//!     operatorKeys: /keys/operator.pub   # optional; public keys in PEM; the client with one of them may do everything
//!     allowPlaintext: false              # optional; true while the cluster changes to TLS
//! http: "0.0.0.0:9404"                   # optional; serves probes and metrics
//! rack: zone-a                           # optional
//! brokers:                               # this or `discovery` is required if there are several: all brokers of the
//! - {id: 0, host: c-0.ns.svc, port: 9090, rack: zone-a}    # cluster, with the address of their private listeners
//! discovery: {host: c-brokers.ns.svc, port: 9090}          # a DNS name with the addresses of all brokers, and the
//!                                        # port of their private listeners
//! clusterSecretFile: /etc/odradek/secret # authenticates brokers to each other; required with several brokers. The
//!                                        # broker reads it again when it changes
//! coordination:                          # one of these; required with several brokers
//!   kubernetes: {clusterName: c}         # Leases c-controller and c-broker-0 in the pod's namespace
//!   local: {leaseFile: /srv/c/lease}     # shared by the brokers of one machine; locks of broker ids are beside it
//! tieredStorage:                         # optional; the object store of tiered topics, the same for all brokers
//!   url: s3://records/production         # s3://, gs://, az://, or file:/// with a directory that exists
//!   endpoint: https://minio.ns.svc:9000  # optional; default: the cloud's own server
//!   region: eu-central-1                 # optional
//!   credentialsDirectory: /store/keys    # optional; read again when it changes; default: environment, workload identity
//!   caFile: /store/ca.crt                # optional; trusted in addition to the system's authorities
//!   proxy: http://proxy.ns.svc:3128      # optional
//! restoreFrom:                           # optional; a new cluster begins with this backup; needs tieredStorage
//!   store: {url: s3://records/old}       # required; the keys of tieredStorage; this store is only read
//!   brokers: 3                           # required; the restore waits for this number of brokers
//!   clusterId: abc                       # optional if the store holds the backup of only one cluster
//!   clusterName: shop/orders             # optional, instead of clusterId; the current backup of this name
//!   snapshot: 12                         # optional; default: the newest one with a consistent cut
//!   at: 2026-08-01T12:00:00Z             # optional, instead of snapshot and newest; the last cut up to this time
//!   newest: false                        # optional; true takes the snapshot's newest data instead of its cut
//!   acceptLoss: false                    # optional; true continues without missing or damaged objects
//!   mode: requested                      # optional; automatic and ask look for the cluster's own name, and may start empty
//!   ignore: [abc]                        # optional; ids of clusters with the cluster's own name whose backups do not count
//!   requestId: x                         # optional; stored with the restore, and reported afterwards
//! memoryLimitBytes: 536870912            # optional; default: the cgroup's limit, else the machine's memory
//! workerThreads: 2                       # optional; default: the cores this process may use
//! bootIdFile: /srv/boot-id               # optional; for tests; default: the kernel's, which changes with each boot
//! log:                                   # optional
//!   format: json                         # text (default) or json
//!   level: info                          # in the syntax of RUST_LOG
//!   levelFile: /etc/odradek/log-level    # replaces the level while it exists; read again when it changes
//! audit:                                 # optional; lines of JSON on the standard output
//!   level: All                           # Off, Changes or All; default: All with an authorizer, otherwise Changes
//!   topic: false                         # true also copies the lines to the topic __odradek_audit
//! config:                                # optional; Kafka's broker settings; values are text, numbers or booleans
//!   auto.create.topics.enable: false
//! ```
mod listener;
mod restore;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use listener::FileListener;
use odradek_metadata::SettingsError;
use odradek_model::{BACKUP_ENABLE, ClusterId, TIERED_STORAGE_ENABLE};
use odradek_objects::ObjectStore;
use odradek_peers::ClusterSecret;
use odradek_quorum::ControllerLease;
use odradek_tiering_tasks::backups::{MAX_CLUSTER_NAME_BYTES, RestoreMode};
use restore::FileRestoreFrom;
use serde::Deserialize;

pub use listener::{ListenerConfig, SaslConfig, TlsConfig, TokenConfig, TokenKeySource};
pub use odradek_metadata::BrokerSettings;
pub use odradek_net::tls::ClientAuth;
pub use odradek_net::token_keys::KeyLocation;
pub use odradek_objects::{StoreConfig, StoreUrl};
pub use odradek_security::principal_mapping::PrincipalMapping;
pub use odradek_security::sasl::{SaslMechanism, ScramMechanism};
pub use odradek_server::audit::AuditLevel;
pub use restore::RestoreFrom;

/// Maximum size of the configuration file, a thousand times the usual size.
pub const MAX_FILE_BYTES: usize = 1024 * 1024;

/// The kernel's boot id.
pub const KERNEL_BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// Why a configuration is invalid, in one line.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// Not YAML, an unknown key, a missing key or a wrong type.
    #[error("{0}")]
    Syntax(String),
    /// A setting under `config:`.
    #[error(transparent)]
    Setting(#[from] SettingsError),
    /// An invalid value.
    #[error("{key}: {problem}")]
    Value {
        /// Path of the key.
        key: String,
        /// What is wrong and which values are valid.
        problem: String,
    },
}

/// A broker's validated configuration.
#[derive(Debug, Clone)]
pub struct Config {
    /// The cluster that the data folder must belong to. `None` accepts any, and a new id for an empty folder.
    pub cluster_id: Option<ClusterId>,
    /// `broker.id`.
    pub broker_id: i32,
    pub data_folder: PathBuf,
    /// Kafka listeners.
    pub listeners: Vec<ListenerConfig>,
    /// Address for probes and metrics.
    pub http: Option<SocketAddr>,
    /// `broker.rack`.
    pub rack: Option<String>,
    /// All brokers of the cluster, this one included; empty for a cluster of one, and with a discovery.
    pub brokers: Vec<BrokerAddress>,
    /// How to find the other brokers, in place of the list.
    pub discovery: Option<Discovery>,
    /// File with the secret that authenticates the cluster's brokers to each other.
    pub cluster_secret_file: Option<PathBuf>,
    /// The secret itself, if all brokers are in this process. Takes precedence over the file.
    pub cluster_secret: Option<ClusterSecret>,
    /// Where the controller Lease is stored.
    pub coordination: Coordination,
    /// The object store. Without one, no topic can be tiered.
    pub tiered_storage: Option<TieredStorage>,
    /// The name that the snapshots in the store record.
    pub cluster_name: Option<String>,
    /// The backup with which a new cluster begins. It has no effect on a cluster that began without it.
    pub restore_from: Option<RestoreFrom>,
    /// Memory from which the budgets derive; `None` detects the limit of the process.
    pub memory_limit_bytes: Option<u64>,
    /// Threads that process requests; `None` for one per core.
    pub worker_threads: Option<usize>,
    /// File with the machine's boot id. A broker that starts with another one may have lost records that were not
    /// fsynced. [`KERNEL_BOOT_ID`], unless a test simulates losses of power.
    pub boot_id_file: PathBuf,
    /// Log output.
    pub log: LogConfig,
    pub audit: AuditConfig,
    /// Kafka's broker settings.
    pub settings: BrokerSettings,
    /// Whether each new topic is tiered if it can be. Only `make check-tiered` uses this, so it is not in the file.
    pub tiers_new_topics: bool,
    /// The version of the program, for administrators. Not in the file.
    pub version: &'static str,
}

/// A DNS name that has the addresses of all brokers, like that of a headless Service.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Discovery {
    /// The name.
    pub host: String,
    /// Port of the private listeners.
    pub port: u16,
}

/// A broker of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct BrokerAddress {
    /// `broker.id`.
    pub id: i32,
    /// Host of the private listener.
    pub host: String,
    /// Port of the private listener.
    pub port: u16,
    /// `broker.rack`.
    pub rack: Option<String>,
}

/// Where the controller Lease is stored.
#[derive(Debug, Clone, Default)]
pub enum Coordination {
    /// In the data folder of the only broker.
    #[default]
    SingleBroker,
    /// In memory, shared by the brokers of this process.
    InProcess(Arc<dyn ControllerLease>),
    /// In a file that the brokers of this machine share.
    File(PathBuf),
    /// On Kubernetes, in the pod's namespace.
    Kubernetes {
        /// Name of the `Cluster` resource.
        cluster_name: String,
    },
}

/// The object store of tiered topics.
#[derive(Debug, Clone)]
pub enum TieredStorage {
    /// The broker creates the adapter for this store.
    Configured(StoreConfig),
    /// The program that starts the broker supplies the adapter, as tests do.
    Injected(Arc<dyn ObjectStore>),
}

/// Format and level of log output.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct LogConfig {
    /// Format of a line.
    #[serde(default)]
    pub format: LogFormat,
    /// Filter in the syntax of RUST_LOG; `None` for `info`.
    pub level: Option<String>,
    /// File with a filter that replaces `level` and RUST_LOG while it exists. It is read again when it changes.
    pub level_file: Option<PathBuf>,
}

/// What the audit log records, and where.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AuditConfig {
    /// `None` for `All` with an authorizer, and otherwise `Changes`.
    pub level: Option<AuditLevel>,
    /// Whether the lines are also copied to the topic `__odradek_audit`.
    #[serde(default)]
    pub topic: bool,
    /// Whether the lines go to the log at the level `info`, because the standard output has another use. Not in the file.
    #[serde(skip)]
    pub uses_log: bool,
}

/// Format of a log line.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum LogFormat {
    /// Human-readable.
    #[default]
    Text,
    /// One JSON object a line.
    Json,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[expect(clippy::struct_field_names, reason = "fields have the names of the keys")]
struct File {
    cluster_id: String,
    cluster_name: Option<String>,
    broker_id: i32,
    data_folder: PathBuf,
    listeners: Vec<FileListener>,
    http: Option<String>,
    rack: Option<String>,
    #[serde(default)]
    brokers: Vec<BrokerAddress>,
    discovery: Option<Discovery>,
    cluster_secret_file: Option<PathBuf>,
    coordination: Option<FileCoordination>,
    tiered_storage: Option<StoreConfig>,
    restore_from: Option<FileRestoreFrom>,
    memory_limit_bytes: Option<u64>,
    worker_threads: Option<usize>,
    boot_id_file: Option<PathBuf>,
    #[serde(default)]
    log: LogConfig,
    #[serde(default)]
    audit: AuditConfig,
    #[serde(default)]
    config: BTreeMap<String, Scalar>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct FileCoordination {
    kubernetes: Option<FileKubernetes>,
    local: Option<FileLocal>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct FileKubernetes {
    cluster_name: String,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct FileLocal {
    lease_file: PathBuf,
}

/// A value under `config:`. Every YAML type becomes the text that Kafka would read from a properties file.
#[derive(Debug, Deserialize)]
#[serde(untagged)]
enum Scalar {
    Boolean(bool),
    Number(i64),
    Fraction(f64),
    Text(String),
}

impl Config {
    /// Reads a configuration from a file of at most [`MAX_FILE_BYTES`] bytes. `version` is that of the program.
    ///
    /// # Errors
    /// Returns [`ConfigError::Syntax`] if the file is missing, unreadable, too large or not UTF-8. Also fails if
    /// [`Self::parse`] rejects its content.
    pub fn load(path: &Path, version: &'static str) -> Result<Self, ConfigError> {
        let bytes = odradek_disk::read_small_file(&odradek_disk::RealDisk, path, MAX_FILE_BYTES)
            .map_err(|error| ConfigError::Syntax(error.to_string()))?
            .ok_or_else(|| ConfigError::Syntax("no such file".to_owned()))?;
        let text = std::str::from_utf8(&bytes).map_err(|_| ConfigError::Syntax("not UTF-8".to_owned()))?;
        Ok(Self { version, ..Self::parse(text)? })
    }

    /// Reads a configuration from YAML text, without a version.
    ///
    /// # Errors
    /// Returns [`ConfigError::Syntax`] if the text is not YAML of the expected structure. Also fails if a value is
    /// invalid or conflicts with another one.
    pub fn parse(yaml: &str) -> Result<Self, ConfigError> {
        let file: File = serde_yaml::from_str(yaml)
            .map_err(|error| ConfigError::Syntax(error.to_string().lines().next().unwrap_or_default().to_owned()))?;
        let cluster_id = ClusterId::new(&file.cluster_id).map_err(|error| invalid("clusterId", error.to_string()))?;
        if file.broker_id < 0 {
            return Err(invalid("brokerId", format!("{} is negative; use 0 or above", file.broker_id)));
        }
        let listeners = listener::listeners(file.listeners)?;
        let http = file.http.map(|text| address("http", &text)).transpose()?;
        if file.worker_threads.is_some_and(|n| !(1..=1024).contains(&n)) {
            return Err(invalid("workerThreads", "1 to 1024 are allowed".to_owned()));
        }
        let coordination = match file.coordination {
            None => Coordination::SingleBroker,
            Some(FileCoordination { kubernetes: Some(FileKubernetes { cluster_name }), local: None }) => {
                Coordination::Kubernetes { cluster_name }
            }
            Some(FileCoordination { kubernetes: None, local: Some(FileLocal { lease_file }) }) => {
                Coordination::File(lease_file)
            }
            Some(_) => return Err(invalid("coordination", "set exactly one of kubernetes and local".to_owned())),
        };
        check_brokers(&file.brokers, file.broker_id).map_err(|problem| invalid("brokers", problem))?;
        if let Some(Discovery { host, port }) = &file.discovery {
            if !file.brokers.is_empty() {
                return Err(invalid("discovery", "set either brokers or discovery".to_owned()));
            }
            if host.is_empty() || host.len() > 253 || *port == 0 {
                return Err(invalid("discovery", "host (1 to 253 characters) and port are required".to_owned()));
            }
        }
        let has_others = file.brokers.len() > 1 || file.discovery.is_some();
        if has_others && matches!(coordination, Coordination::SingleBroker) {
            return Err(invalid("coordination", "required with several brokers, to elect a controller".to_owned()));
        }
        if has_others && file.cluster_secret_file.is_none() {
            return Err(invalid("clusterSecretFile", "required with several brokers".to_owned()));
        }
        let given = file.config.into_iter().map(|(name, value)| (name, value.into_text())).collect();
        let config = Self {
            cluster_id: Some(cluster_id),
            broker_id: file.broker_id,
            data_folder: file.data_folder,
            listeners,
            http,
            rack: file.rack,
            brokers: file.brokers,
            discovery: file.discovery,
            cluster_secret_file: file.cluster_secret_file,
            cluster_secret: None,
            coordination,
            tiered_storage: file.tiered_storage.map(TieredStorage::Configured),
            cluster_name: file.cluster_name,
            restore_from: file.restore_from.map(FileRestoreFrom::parse).transpose()?,
            memory_limit_bytes: file.memory_limit_bytes,
            worker_threads: file.worker_threads,
            boot_id_file: file.boot_id_file.unwrap_or_else(|| KERNEL_BOOT_ID.into()),
            log: file.log,
            audit: file.audit,
            settings: BrokerSettings::parse(given)?,
            tiers_new_topics: false,
            version: "",
        };
        if config.settings.authorizer().is_none()
            && config.listeners.iter().any(ListenerConfig::is_for_service_accounts)
        {
            let problem =
                "serviceAccounts needs an authorizer, since any pod can get a token; set authorizer.class.name";
            return Err(invalid("listeners", problem.to_owned()));
        }
        config.with_tiering_setting()
    }

    /// Checks the settings of the store, and enables `remote.log.storage.system.enable` if there is a store.
    pub(crate) fn with_tiering_setting(mut self) -> Result<Self, ConfigError> {
        if let Some(TieredStorage::Configured(store)) = &self.tiered_storage {
            store.validate().map_err(|error| invalid("tieredStorage", error.to_string()))?;
        }
        self.check_backup()?;
        let is_enabled = self.settings.configured_number(TIERED_STORAGE_ENABLE).map(|value| value != 0);
        let conflict = |problem: &str| Err(invalid(TIERED_STORAGE_ENABLE, problem.to_owned()));
        match (is_enabled, self.tiered_storage.is_some()) {
            (Some(true), false) => conflict("true needs an object store; add tieredStorage, or remove this setting"),
            (Some(false), true) => conflict("false contradicts tieredStorage; remove one of them"),
            (None, true) => {
                let enabled = (TIERED_STORAGE_ENABLE.to_owned(), "true".to_owned());
                self.settings = settings(self.settings.configured.into_iter().chain([enabled]))?;
                Ok(self)
            }
            (Some(true), true) | (None | Some(false), false) => Ok(self),
        }
    }

    /// Checks `remote.log.backup.enable`, `clusterName` and `restoreFrom`.
    fn check_backup(&self) -> Result<(), ConfigError> {
        let lacks_store = |key| invalid(key, "needs an object store; add tieredStorage, or remove this key".to_owned());
        if self.tiered_storage.is_none() && self.settings.number(BACKUP_ENABLE) != 0 {
            return Err(lacks_store(BACKUP_ENABLE));
        }
        if self.cluster_name.as_ref().is_some_and(|name| !(1..=MAX_CLUSTER_NAME_BYTES).contains(&name.len())) {
            return Err(invalid("clusterName", format!("1 to {MAX_CLUSTER_NAME_BYTES} bytes are allowed")));
        }
        let Some(restore) = &self.restore_from else { return Ok(()) };
        let has_own_backup = self.cluster_name.is_some() && self.settings.number(BACKUP_ENABLE) != 0;
        if restore.policy.mode != RestoreMode::Requested && !has_own_backup {
            return Err(invalid("restoreFrom.mode", format!("needs clusterName and {BACKUP_ENABLE}=true")));
        }
        if self.tiered_storage.is_none() {
            return Err(lacks_store("restoreFrom"));
        }
        if !(1..=MAX_BROKERS).contains(&restore.brokers) {
            return Err(invalid("restoreFrom.brokers", format!("1 to {MAX_BROKERS} are allowed")));
        }
        if let TieredStorage::Configured(store) = &restore.store {
            store.validate().map_err(|error| invalid("restoreFrom.store", error.to_string()))?;
        }
        Ok(())
    }
}

/// Maximum number of brokers in the configuration file.
const MAX_BROKERS: usize = 1000;

fn check_brokers(brokers: &[BrokerAddress], own: i32) -> Result<(), String> {
    if brokers.len() > MAX_BROKERS {
        return Err(format!("{} brokers; at most {MAX_BROKERS} are allowed", brokers.len()));
    }
    let mut ids: Vec<_> = brokers.iter().map(|broker| broker.id).collect();
    ids.sort_unstable();
    if let Some([duplicate, _]) = ids.array_windows().find(|[one, next]| one == next) {
        return Err(format!("duplicate broker id {duplicate}"));
    }
    if let Some(broker) = brokers.iter().find(|b| b.id < 0 || b.host.is_empty() || b.host.len() > 253 || b.port == 0) {
        return Err(format!("broker {}: id (0 or above), host and port are required", broker.id));
    }
    if !brokers.is_empty() && !ids.contains(&own) {
        return Err(format!("this broker ({own}) is missing"));
    }
    Ok(())
}

impl Scalar {
    fn into_text(self) -> String {
        match self {
            Self::Boolean(value) => value.to_string(),
            Self::Number(value) => value.to_string(),
            Self::Fraction(value) => value.to_string(),
            Self::Text(value) => value,
        }
    }
}

/// Parses Kafka's broker settings, as under `config:`.
///
/// # Errors
/// Fails if a setting is unknown, has an invalid value, or conflicts with another setting.
pub fn settings(given: impl IntoIterator<Item = (String, String)>) -> Result<BrokerSettings, ConfigError> {
    Ok(BrokerSettings::parse(given.into_iter().collect())?)
}

fn invalid(key: &str, problem: String) -> ConfigError {
    ConfigError::Value { key: key.to_owned(), problem }
}

fn address(key: &str, text: &str) -> Result<SocketAddr, ConfigError> {
    text.parse().map_err(|_| ConfigError::Value {
        key: key.to_owned(),
        problem: format!("{text:?} is not an IP address and port, such as 0.0.0.0:9092 or [::]:9092"),
    })
}

/// Parses `host:port`; `key` is named in the error.
///
/// # Errors
/// Returns [`ConfigError::Value`] unless the text consists of a host of 1 to 253 bytes, a colon, and a port other than
/// 0.
pub fn host_and_port(key: &str, text: &str) -> Result<(String, u16), ConfigError> {
    let invalid = || ConfigError::Value {
        key: key.to_owned(),
        problem: format!("{text:?} is not a host and port, such as c-0.ns.svc:9092"),
    };
    let (host, port) = text.rsplit_once(':').ok_or_else(invalid)?;
    let port: u16 = port.parse().map_err(|_| invalid())?;
    let host = host.trim_start_matches('[').trim_end_matches(']');
    if host.is_empty() || host.len() > 253 || port == 0 {
        return Err(invalid());
    }
    Ok((host.to_owned(), port))
}

#[cfg(test)]
mod tests {
    use odradek_tiering_tasks::backups::RestoreChoice;

    use super::*;

    const GOOD: &str = "
clusterId: Fb3pXaYpTjOBkB1mPZ0u8g
brokerId: 3
dataFolder: /var/lib/odradek
listeners:
- {name: plain, bind: '0.0.0.0:9092', advertised: 'c-3.ns.svc:9092'}
- {name: PRIVATE, bind: '127.0.0.1:9090'}
http: 0.0.0.0:9404
log: {format: json}
config:
  num.partitions: 6
  auto.create.topics.enable: false
  log.retention.ms: '-1'
";

    #[test]
    fn a_complete_file_is_parsed() {
        let config = Config::parse(GOOD).unwrap();
        assert_eq!(config.broker_id, 3);
        assert_eq!(config.listeners[0].advertised, Some(("c-3.ns.svc".to_owned(), 9092)));
        assert_eq!(config.listeners[1].advertised, None);
        assert_eq!(config.log.format, LogFormat::Json);
        assert_eq!(config.settings.number("num.partitions"), 6);
        assert!(!config.settings.auto_create_topics());
    }

    #[test]
    fn several_brokers_are_parsed() {
        let yaml = format!(
            "{GOOD}brokers:\n- {{id: 3, host: c-3, port: 9090}}\n- {{id: 4, host: c-4, port: 9090, rack: b}}\n\
             clusterSecretFile: /s\ncoordination:\n  kubernetes: {{clusterName: c}}\n"
        );
        let config = Config::parse(&yaml).unwrap();
        assert_eq!(config.brokers[1].rack.as_deref(), Some("b"));
        assert!(matches!(config.coordination, Coordination::Kubernetes { cluster_name } if cluster_name == "c"));
        let local = yaml.replace("kubernetes: {clusterName: c}", "local: {leaseFile: /l}");
        let path = Path::new("/l");
        assert!(matches!(Config::parse(&local).unwrap().coordination, Coordination::File(file) if file == path));
        let error = Config::parse(&yaml.replace("clusterSecretFile: /s", "")).unwrap_err().to_string();
        assert!(error.contains("clusterSecretFile"), "{error}");
    }

    #[test]
    fn a_discovery_replaces_the_list_of_brokers() {
        let yaml = format!(
            "{GOOD}discovery: {{host: c-brokers.ns.svc, port: 9090}}\nclusterSecretFile: /s\n\
             coordination: {{kubernetes: {{clusterName: c}}}}\n"
        );
        let wanted = Discovery { host: "c-brokers.ns.svc".to_owned(), port: 9090 };
        assert_eq!(Config::parse(&yaml).unwrap().discovery, Some(wanted));
        for (yaml, word) in [
            (format!("{yaml}brokers: [{{id: 3, host: a, port: 1}}]"), "either brokers or discovery"),
            (yaml.replace("port: 9090", "port: 0"), "discovery"),
            (yaml.replace("clusterSecretFile: /s", ""), "clusterSecretFile"),
            (yaml.replace("coordination", "#"), "coordination"),
        ] {
            let error = Config::parse(&yaml).unwrap_err().to_string();
            assert!(error.contains(word), "{word}: {error}");
        }
    }

    #[test]
    fn a_store_enables_tiered_storage() {
        assert!(!Config::parse(GOOD).unwrap().settings.configured.contains_key(TIERED_STORAGE_ENABLE));
        let config = Config::parse(&format!("{GOOD}tieredStorage: {{url: 's3://records/a', caFile: /ca}}")).unwrap();
        assert_eq!(config.settings.configured[TIERED_STORAGE_ENABLE], "true");
        assert_eq!(config.settings.number("num.partitions"), 6);
        assert!(matches!(config.tiered_storage, Some(TieredStorage::Configured(store)) if store.ca_file.is_some()));
    }

    fn with_restore(fields: &str) -> String {
        format!("{GOOD}tieredStorage: {{url: 's3://new'}}\nrestoreFrom: {{store: {{url: 's3://old'}}, {fields}}}")
    }

    #[test]
    fn a_restore_accepts_no_loss_unless_the_file_says_so() {
        let parse = |fields: &str| Config::parse(&with_restore(fields)).unwrap().restore_from.unwrap();
        assert_eq!(parse("brokers: 1").choice, RestoreChoice::default());
        let restore = parse("brokers: 3, clusterId: abc, snapshot: 12, acceptLoss: true");
        let choice = RestoreChoice {
            cluster_id: ClusterId::new("abc").ok(),
            snapshot: Some(12),
            accepts_loss: true,
            ..RestoreChoice::default()
        };
        assert_eq!((restore.brokers, restore.choice), (3, choice));
        assert!(parse("brokers: 1, newest: true").choice.takes_newest);
        let at_ms = |time: &str| parse(&format!("brokers: 1, at: '{time}'")).choice.at_ms;
        assert_eq!(["1970-01-01T00:00:01.500Z", "1970-01-01T01:00:01+01:00"].map(at_ms), [Some(1500), Some(1000)]);
    }

    #[test]
    fn errors_name_the_key() {
        let cases = [
            (format!("{GOOD}  {BACKUP_ENABLE}: true"), BACKUP_ENABLE),
            (with_restore("brokers: 1").replace("tieredStorage", "#"), "restoreFrom: needs an object store"),
            (with_restore("brokers: 1").replace("old'", "old', endpoint: minio"), "restoreFrom.store: the endpoint"),
            (with_restore("brokers: 1, mode: automatic"), "restoreFrom.mode: needs clusterName"),
            (with_restore("brokers: 1, ignore: [a/b]"), "restoreFrom.ignore"),
            (format!("{GOOD}clusterName: {}", "n".repeat(256)), "clusterName: 1 to 255"),
            (with_restore("brokers: 0"), "restoreFrom.brokers"),
            (with_restore("brokers: 1, clusterId: a/b"), "restoreFrom.clusterId"),
            (with_restore("brokers: 1, at: 15m"), "restoreFrom.at: expected a time"),
            (with_restore("brokers: 1, at: '2026-08-01T12:00:00Z', snapshot: 1"), "restoreFrom.at: cannot be combined"),
            (format!("{GOOD}  {TIERED_STORAGE_ENABLE}: true"), "add tieredStorage"),
            (
                format!("{GOOD}  {TIERED_STORAGE_ENABLE}: false\ntieredStorage: {{url: 's3://a'}}"),
                TIERED_STORAGE_ENABLE,
            ),
            (format!("{GOOD}tieredStorage: {{url: 's3://a', endpoint: minio}}"), "tieredStorage: the endpoint"),
            (GOOD.replace("brokerId", "brokerID"), "brokerID"),
            (GOOD.replace("brokerId: 3", "brokerId: -1"), "brokerId"),
            (GOOD.replace("dataFolder: /var/lib/odradek", ""), "dataFolder"),
            (GOOD.replace("num.partitions", "num.partition"), "num.partition"),
            (GOOD.replace("c-3.ns.svc:9092", "c-3.ns.svc"), "listeners[0].advertised"),
            (GOOD.replace(", advertised: 'c-3.ns.svc:9092'", ""), "listeners[0].advertised"),
            (GOOD.replace("name: PRIVATE", "name: plain"), "listeners[1].name"),
            (GOOD.replace("http: 0.0.0.0:9404", "http: here"), "http"),
            (format!("{GOOD}brokers: [{{id: 0, host: a, port: 1}}]"), "brokers: this broker (3)"),
            (
                format!("{GOOD}brokers: [{{id: 3, host: a, port: 1}}, {{id: 3, host: b, port: 1}}]"),
                "duplicate broker id 3",
            ),
            (format!("{GOOD}brokers: [{{id: 3, host: a, port: 1}}, {{id: 4, host: b, port: 1}}]"), "coordination"),
            (format!("{GOOD}coordination: {{}}"), "coordination: set exactly one"),
            (GOOD.replace("clusterId: F", "clusterId: F/"), "clusterId"),
        ];
        for (yaml, word) in cases {
            let error = Config::parse(&yaml).unwrap_err();
            assert!(std::error::Error::source(&error).is_none(), "programs would print the cause twice: {error}");
            let error = error.to_string();
            assert!(error.contains(word), "{word}: {error}");
            assert_eq!(error.lines().count(), 1, "{error}");
        }
    }
}
