// SPDX-License-Identifier: Apache-2.0
//! `Cluster`: a Kafka cluster. Types and validation rules only.

// The schema derive repeats each struct inside of a function, where `pub` is unreachable.
#![allow(unreachable_pub)]

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube_derive::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::DeletionPolicy;
use crate::access::AccessRule;
use crate::audit::Audit;
use crate::backup::{Backup, BackupStatus, RestoreFrom, RestoreStatus};
use crate::bucket::{Bucket, BucketStatus};
use crate::client_metrics::ClientMetrics;
use crate::console::Console;
use crate::http_service::{ReplicatedService, ServiceStatus};
use crate::listener::{CertificateSource, ListenerConfiguration};
use crate::logging::Logging;
use crate::maintenance::{Maintenance, MaintenanceStatus};
use crate::network::NetworkPolicyPeer;
use crate::rest_proxy::RestProxy;
use crate::schema;
use crate::security::{Authorization, AuthorizationStatus, CertificateAuthority, ListenerAuthentication, OAuth};
use crate::storage::Storage;
use crate::template::{HostSpread, Resources, Template};

/// Maximum number of certificates of a listener in the status.
pub const MAX_LISTENER_CERTIFICATES: usize = 8;

/// Maximum length of a Cluster's name. With the suffix `-<id>-0` a pod's name is still a DNS label.
pub const MAX_CLUSTER_NAME_LENGTH: usize = 32;

/// The desired state of a Cluster.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "odradek.dev",
    version = "v1alpha1",
    kind = "Cluster",
    plural = "clusters",
    singular = "cluster",
    shortname = "odc",
    category = "odradek",
    namespaced,
    status = "ClusterStatus",
    derive = "PartialEq",
    scale(
        spec_replicas_path = ".spec.replicas",
        status_replicas_path = ".status.replicas",
        label_selector_path = ".status.selector"
    ),
    doc = "A Kafka cluster managed by Odradek.",
    validation = Rule::new("!has(oldSelf.status) || !has(oldSelf.status.listeners) || oldSelf.status.listeners.all(s, s.bootstrapServers == '' || s.bootstrapServers.contains('.svc:') || oldSelf.spec.listeners.all(o, o.name != s.name || self.spec.listeners.all(l, l.name != s.name || (l.type == o.type && (!has(l.configuration) || !has(l.configuration.class) || (has(o.configuration) && has(o.configuration.class) && l.configuration.class == o.configuration.class))))))").message("type and class of a listener cannot change once it has an address outside of Kubernetes, since its clients would be locked out; add a listener with another name, move the clients, and remove the old one"),
    validation = Rule::new("self.metadata.name.matches('^[a-z]([-a-z0-9]*[a-z0-9])?$') && self.metadata.name.size() <= 32").message("metadata.name must begin with a letter, contain only a-z, 0-9 and -, and have at most 32 characters"),
    validation = Rule::new("!has(oldSelf.status) || !has(oldSelf.status.bucket) || !oldSelf.status.bucket.used || (has(self.spec.bucket) ? self.spec.bucket.url : '') in [oldSelf.status.bucket.url, has(oldSelf.spec.bucket) ? oldSelf.spec.bucket.url : '']").message("bucket cannot be removed, and its url cannot change, since the bucket may hold the only copy of records; to stop using the bucket, remove backup, and switch off remote.storage.enable in each topic"),
    validation = Rule::new("has(self.spec.authorization) || !self.spec.listeners.exists(l, has(l.authentication) && l.authentication.type == 'service-account')").message("a listener with authentication by service-account needs spec.authorization, since any pod can get a token"),
    validation = Rule::new("has(self.spec.bucket) || (!has(self.spec.backup) && !has(self.spec.restoreFrom))").message("backup and restoreFrom need spec.bucket"),
    printcolumn(name = "Ready", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].status"),
    printcolumn(name = "Available", type_ = "string", json_path = ".status.conditions[?(@.type==\"Available\")].status"),
    printcolumn(name = "Brokers", type_ = "string", json_path = ".status.brokersReady", description = "Ready and desired brokers."),
    printcolumn(name = "Version", type_ = "string", json_path = ".status.version", description = "Lowest version that brokers run."),
    printcolumn(name = "Rollout", type_ = "string", json_path = ".status.rollout.reason"),
    printcolumn(name = "Backup", type_ = "date", json_path = ".status.backup.recoveryPoint", description = "Age of the recovery point."),
    printcolumn(name = "Bootstrap", type_ = "string", json_path = ".status.listeners[0].bootstrapServers", priority = 1),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[serde(rename_all = "camelCase")]
pub struct ClusterSpec {
    /// Version of the brokers, such as 0.1.0. If unset, a new Cluster gets the newest version that the operator knows,
    /// and stays on it when the operator is updated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 32), regex(pattern = r"^[0-9]+\.[0-9]+\.[0-9]+(-[0-9A-Za-z.-]+)?$"))]
    pub version: Option<String>,

    /// Container image of the brokers. Defaults to the image of the version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 512))]
    pub image: Option<String>,

    /// Number of brokers. Required, so that removing the field by mistake cannot scale a cluster down. A broker is removed
    /// only after its replicas have moved to others.
    #[schemars(range(min = 1, max = 200))]
    pub replicas: i32,

    /// Ids of brokers to remove. They are replaced if spec.replicas stays the same, and are the ones that leave if you
    /// lower it. Ids of brokers that do not exist are ignored.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 200), inner(range(min = 0)), extend("x-kubernetes-list-type" = "set"))]
    pub decommission: Vec<i32>,

    /// Ports for Kafka clients. Ports 9090 (brokers and operator) and 9404 (HTTP) are reserved.
    #[schemars(length(min = 1, max = 16), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"]))]
    #[x_kube(validation = Rule::new("self.all(a, self.exists_one(b, b.port == a.port))").message("each listener needs a unique port"))]
    pub listeners: Vec<Listener>,

    /// The sources that may connect to port 9404 (metrics and probes), in addition to the operator. Defaults to all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32), extend("x-kubernetes-list-type" = "atomic"))]
    pub metrics_network_policy_peers: Vec<NetworkPolicyPeer>,

    /// Kafka's broker settings. Values are strings, numbers or booleans. Topic defaults and other dynamic settings
    /// change without a restart.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "schema::settings")]
    pub config: BTreeMap<String, Value>,

    /// Log levels of the brokers. They change without a restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub logging: Option<Logging>,

    /// Asks clients to push their own latency, errors, retries and lag to the brokers (KIP-714). Set it to {} for the
    /// defaults. It changes without a restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_metrics: Option<ClientMetrics>,

    /// Storage of the brokers.
    pub storage: Storage,

    /// The bucket for the backup, and for the older records of topics with remote.storage.enable. It can be added to an existing
    /// Cluster, but cannot be removed once it has been used. The condition BucketReady says whether the brokers can use it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bucket: Option<Bucket>,

    /// Backs up the whole cluster to the bucket: records, offsets of groups, users and settings. Set it to {} for the defaults.
    /// The condition BackedUp says whether the backup is current. Adding or removing the field restarts the brokers one by one,
    /// and removing it deletes the backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<Backup>,

    /// Fills a new Cluster from the backup of another Cluster, or from an earlier moment. The backup is only read. Clients cannot
    /// connect until the condition Restored is true. Remove the field afterwards, which restarts no broker.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore_from: Option<RestoreFrom>,

    /// Distributes the brokers over zones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rack: Option<Rack>,

    /// Whether two brokers may share a node. Defaults to Preferred.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host_spread: Option<HostSpread>,

    /// Controls the rollout of changes to the brokers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollout: Option<Rollout>,

    /// How replicas move between brokers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rebalance: Option<Rebalance>,

    /// Maintenance windows. Outside of them, the operator starts no restart of a broker and no copy of a replica that can wait.
    /// If unset, changes are applied at once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub maintenance: Option<Maintenance>,

    /// Authorization of clients. If unset, all clients have full access.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub authorization: Option<Authorization>,

    /// The audit log. A change of this field restarts the brokers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub audit: Option<Audit>,

    /// The CA that signs the certificates of the brokers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_ca: Option<CertificateAuthority>,

    /// The CA that signs the certificates of clients.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clients_ca: Option<CertificateAuthority>,

    /// Compute resources of each broker's container. Defaults to requests of 100m CPU and 256Mi memory, without limits.
    /// An empty object sets no requests, so that the defaults of a LimitRange apply.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resources: Option<Resources>,

    /// Labels, annotations and scheduling options for the objects that the operator creates.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub template: Option<Template>,

    /// Which other namespaces may contain Topics, Groups and Users for this Cluster, and which names they may use. If
    /// unset, only the Cluster's own namespace is allowed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), extend("x-kubernetes-list-type" = "atomic"))]
    pub access: Vec<AccessRule>,

    /// A web console for the Cluster, run as the Deployment and Service <cluster>-console. Set it to {} for a read-only
    /// console.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub console: Option<Console>,

    /// A schema registry with Confluent's API, run as the Deployment and Service <cluster>-schema-registry. Set it to
    /// {} for two instances.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schema_registry: Option<ReplicatedService>,

    /// A proxy that writes and reads records over HTTP, run as the Deployment and Service <cluster>-rest-proxy. Set it
    /// to {} for two instances.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rest_proxy: Option<RestProxy>,

    /// If true, the operator applies no spec changes, and neither restarts brokers nor moves replicas. It still renews
    /// certificates. Topics, Groups and Users of the Cluster are paused too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paused: Option<bool>,

    /// What happens to the volumes when the Cluster is deleted. Defaults to Retain.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deletion_policy: Option<DeletionPolicy>,
}

/// A port for Kafka clients.
#[derive(KubeSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("!has(self.authentication) || !(self.authentication.type in ['tls', 'plain', 'service-account']) || (has(self.tls) && self.tls)").message("authentication by tls, plain or service-account needs tls: true"),
    validation = Rule::new("self.type != 'internal' || !has(self.configuration) || !(has(self.configuration.advertisedHostTemplate) || has(self.configuration.brokers) || has(self.configuration.perBrokerAnnotationsTemplate) || (has(self.configuration.bootstrap) && (has(self.configuration.bootstrap.annotations) || has(self.configuration.bootstrap.nodePort))))").message("advertisedHostTemplate, brokers, annotations and nodePort are not for the type internal"),
    validation = Rule::new("!has(self.configuration) || !has(self.configuration.brokerCertChainAndKey) || (has(self.tls) && self.tls)").message("brokerCertChainAndKey needs tls: true"),
    validation = Rule::new("self.type == 'loadbalancer' || !has(self.configuration) || !(has(self.configuration.loadBalancerSourceRanges) || has(self.configuration.class))").message("loadBalancerSourceRanges and class are only for the type loadbalancer"),
    validation = Rule::new("self.type != 'loadbalancer' || !has(self.configuration) || !has(self.configuration.advertisedHostTemplate) || self.configuration.advertisedHostTemplate.contains('{nodeId}')").message("advertisedHostTemplate needs {nodeId}, since each broker has its own load balancer"),
    validation = Rule::new("self.type != 'tlsroute' || (has(self.tls) && self.tls)").message("the type tlsroute needs tls: true"),
    validation = Rule::new("self.type != 'tlsroute' || (has(self.configuration) && has(self.configuration.parentRefs) && has(self.configuration.bootstrap) && has(self.configuration.bootstrap.host) && has(self.configuration.hostTemplate) && self.configuration.hostTemplate.contains('{nodeId}'))").message("the type tlsroute needs a configuration with parentRefs, bootstrap.host, and a hostTemplate with {nodeId}"),
    validation = Rule::new("self.type != 'tlsroute' || !has(self.configuration) || !(has(self.configuration.advertisedHostTemplate) || (has(self.configuration.bootstrap) && has(self.configuration.bootstrap.nodePort)) || (has(self.configuration.brokers) && self.configuration.brokers.exists(b, has(b.nodePort))))").message("advertisedHostTemplate and nodePort are not for the type tlsroute"),
    validation = Rule::new("self.type == 'tlsroute' || !has(self.configuration) || !(has(self.configuration.parentRefs) || has(self.configuration.hostTemplate) || has(self.configuration.advertisedPort) || (has(self.configuration.bootstrap) && has(self.configuration.bootstrap.host)))").message("parentRefs, hostTemplate, advertisedPort and bootstrap.host are only for the type tlsroute")
)]
pub struct Listener {
    /// Name of the listener, unique within the Cluster.
    #[schemars(length(max = 11), regex(pattern = r"^[a-z][a-z0-9]{0,10}$"))]
    pub name: String,

    /// Port of the brokers and their Services.
    #[schemars(range(min = 1, max = 65535))]
    #[x_kube(validation = Rule::new("self != 9090 && self != 9404").message("ports 9090 (brokers and operator) and 9404 (HTTP) are reserved"))]
    pub port: i32,

    /// How clients reach the listener.
    #[serde(rename = "type")]
    pub type_: ListenerType,

    /// Whether connections are encrypted. Clients have to trust ca.crt in the Secret <cluster>-cluster-ca-cert, unless the
    /// listener has a certificate of its own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<bool>,

    /// How clients authenticate themselves. Without it, every client is User:ANONYMOUS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub authentication: Option<ListenerAuthentication>,

    /// Addresses, Services and certificate. A listener of type internal supports only alternativeNames and
    /// brokerCertChainAndKey.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub configuration: Option<ListenerConfiguration>,

    /// The sources that may connect to the listener. Defaults to all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32), extend("x-kubernetes-list-type" = "atomic"))]
    pub network_policy_peers: Vec<NetworkPolicyPeer>,
}

impl Listener {
    /// The OAuth provider, if clients log in with its tokens.
    pub fn oauth(&self) -> Option<&OAuth> {
        self.authentication.as_ref()?.oauth.as_ref()
    }

    /// The Secret with the listener's own certificate; `None` if the brokers present one signed by the cluster CA.
    pub fn own_certificate(&self) -> Option<&CertificateSource> {
        self.configuration.as_ref()?.broker_cert_chain_and_key.as_ref()
    }
}

/// How clients reach a listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ListenerType {
    /// From within the Kubernetes cluster, through Services of type ClusterIP.
    Internal,
    /// Also from outside, through ports of the nodes.
    #[serde(rename = "nodeport")]
    NodePort,
    /// Also from outside, through a load balancer for each broker and one for bootstrapping.
    #[serde(rename = "loadbalancer")]
    LoadBalancer,
    /// Also from outside, through one port of a Gateway, which tells the brokers apart by their host names.
    #[serde(rename = "tlsroute")]
    TlsRoute,
}

/// Distribution of the brokers over zones. Each broker stays in its zone, which is also its `broker.rack`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Rack {
    /// The node label that contains the zone. Defaults to topology.kubernetes.io/zone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 317))]
    pub topology_key: Option<String>,

    /// The zones to use. Defaults to the zones of the nodes on which a broker can run. The operator can read nodes only
    /// if it watches all namespaces.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32), inner(length(min = 1, max = 63)), extend("x-kubernetes-list-type" = "set"))]
    pub zones: Vec<String>,
}

/// Controls the rollout of changes to the brokers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Rollout {
    /// If true, the operator neither applies spec changes to existing brokers nor restarts them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paused: Option<bool>,
}

/// How replicas move between brokers. Replicas are always moved off a broker that is being removed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Rebalance {
    /// Whether new brokers get their share of the existing replicas. Defaults to true.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub on_scale: Option<bool>,

    /// What moves automatically when the brokers' load is uneven: None, Leaders, or also Replicas. Defaults to Leaders.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub on_load: Option<OnLoad>,

    /// Whether replicas move off a volume that is filling up and cannot grow. Defaults to true.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub on_full_volume: Option<bool>,

    /// Maximum bytes per second that each broker copies when replicas move. Defaults to no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1024))]
    pub throttle_bytes_per_sec: Option<i64>,

    /// If true, no new replica moves start. Moves in progress still finish.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paused: Option<bool>,
}

/// What moves automatically when the brokers' load is uneven.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub enum OnLoad {
    /// Nothing moves because of load.
    None,
    /// Leadership moves between the existing replicas, which copies no data.
    #[default]
    Leaders,
    /// Replicas move too, if moving leaders is not enough.
    Replicas,
}

/// The observed state of a Cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClusterStatus {
    /// Generation of the spec that this status describes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,

    /// Kafka cluster id. It stays the same as long as the volumes exist.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    pub cluster_id: Option<String>,

    /// Lowest version that brokers report. It shows a new version once all brokers run that version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32))]
    pub version: Option<String>,

    /// Number of brokers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replicas: Option<i32>,

    /// Number of ready brokers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ready_replicas: Option<i32>,

    /// Label selector of the brokers' pods, for autoscalers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 512))]
    pub selector: Option<String>,

    /// Ready and desired brokers, such as 2/3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 16))]
    pub brokers_ready: Option<String>,

    /// Id of the broker that is the active controller.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub controller: Option<i32>,

    /// Feature level of the metadata. Brokers can only run versions that support this level.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub feature_level: Option<i32>,

    /// Addresses of the listeners.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"]))]
    pub listeners: Vec<ListenerStatus>,

    /// The authorization that the brokers apply. It lags behind spec.authorization until all brokers have restarted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub authorization: Option<AuthorizationStatus>,

    /// How clients reach the schema registry. The condition SchemaRegistryReady says whether it runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schema_registry: Option<ServiceStatus>,

    /// How clients reach the REST proxy. The condition RestProxyReady says whether it runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rest_proxy: Option<ServiceStatus>,

    /// State of each broker.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 200), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["id"]))]
    pub brokers: Vec<BrokerStatus>,

    /// Progress of the rollout of the current spec.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollout: Option<RolloutStatus>,

    /// Progress of replica moves between brokers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rebalance: Option<RebalanceStatus>,

    /// The maintenance window that is open, or else the next one. The conditions RolloutComplete and Balanced say what is
    /// waiting for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub maintenance: Option<MaintenanceStatus>,

    /// The bucket that the brokers have been given.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bucket: Option<BucketStatus>,

    /// The last known state of the backup, if the spec asks for one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<BackupStatus>,

    /// The backup with which the cluster began, once its restore has ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<RestoreStatus>,

    /// Ready, Available, Reconciling, Stalled, and a condition for each phase of a reconciliation.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "schema::conditions")]
    pub conditions: Vec<Condition>,
}

/// Addresses of a listener.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ListenerStatus {
    /// Name of the listener.
    #[schemars(length(max = 11))]
    pub name: String,
    /// Value for the client setting `bootstrap.servers`; empty until an address is known.
    #[schemars(length(max = 1024))]
    pub bootstrap_servers: String,
    /// Why clients cannot use this listener on all brokers yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1024))]
    pub blocked_by: Option<String>,
    /// Hash of the listener's encryption and authentication in the spec that this status describes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 16))]
    pub security_hash: Option<String>,
    /// Advertised address of each broker.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 200), extend("x-kubernetes-list-type" = "atomic"))]
    pub addresses: Vec<ListenerAddress>,
    /// The certificates that clients have to trust, in PEM, if the listener has TLS.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = MAX_LISTENER_CERTIFICATES), inner(length(max = 16384)), extend("x-kubernetes-list-type" = "atomic"))]
    pub certificates: Vec<String>,
}

/// A broker's address on a listener.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ListenerAddress {
    /// Host name or IP address.
    #[schemars(length(max = 253))]
    pub host: String,
    /// Port.
    pub port: i32,
}

/// State of a broker.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BrokerStatus {
    /// Broker id.
    pub id: i32,
    /// Name of the broker's pod.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub pod: Option<String>,
    /// Zone of the broker.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 63))]
    pub zone: Option<String>,
    /// Running, Starting, Stopping, Missing, Unschedulable, or the waiting reason of its container.
    ///
    /// Fenced if the broker does not respond to the other brokers, NodeNotReady if its node does not respond to
    /// Kubernetes, and SidecarNotReady if another container in its pod is not ready. A broker that is leaving is
    /// Draining while its replicas move away, and Retiring once it is empty and being removed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 128))]
    pub state: Option<String>,
    /// Whether the pod is ready.
    pub ready: bool,
    /// Number of partitions with a replica on this broker.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partitions: Option<i32>,
    /// StatefulSet revision of the pod.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub revision: Option<String>,
    /// Name of the broker's PersistentVolumeClaim.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub volume: Option<String>,
    /// Why the broker is not ready or cannot be restarted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1024))]
    pub blocked_by: Option<String>,
    /// When the broker became blocked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::time")]
    pub blocked_since: Option<Time>,
    /// How and when the broker's process was last killed, by a signal or for lack of memory. Kept when the pod is
    /// replaced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1024))]
    pub last_kill: Option<String>,
}

/// Progress of the rollout of the current spec.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RolloutStatus {
    /// Version that is being rolled out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub target: Option<String>,
    /// Number of brokers that are ready and run the current spec.
    pub updated: i32,
    /// Total number of brokers.
    pub total: i32,
    /// Id of the broker that is being restarted, or that is blocking the rollout.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub current: Option<i32>,
    /// The last new value of the annotation odradek.dev/restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1024))]
    pub restart: Option<String>,
    /// The changed settings of spec.config for which brokers still have to restart.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 256), inner(length(max = 128)), extend("x-kubernetes-list-type" = "atomic"))]
    pub settings: Vec<String>,
    /// Complete, Creating, Rolling, Scaling, Paused, BrokersNotReady, or what the rollout waits for.
    #[schemars(length(max = 128))]
    pub reason: String,
}

/// Progress of replica moves between brokers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RebalanceStatus {
    /// Complete, Moving, Paused, WaitingForMaintenanceWindow, Blocked, or Planned after a dry run.
    #[schemars(length(max = 32))]
    pub state: String,
    /// What is being moved, and why.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 2048))]
    pub message: Option<String>,
    /// Number of partitions that are being copied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partitions_moving: Option<i32>,
    /// Number of partitions that have to move, including those that are being copied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partitions_remaining: Option<i32>,
    /// Number of bytes left to copy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes_remaining: Option<i64>,
    /// Number of bytes to copy when the moves began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes_total: Option<i64>,
    /// When the moves began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::time")]
    pub started_at: Option<Time>,
    /// Estimated seconds remaining at the current speed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub estimated_seconds: Option<i64>,
    /// The value of the annotation odradek.dev/rebalance for the last completed request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 256))]
    pub request: Option<String>,
    /// Hashes of earlier values of the annotation odradek.dev/rebalance. A return to one of them moves nothing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1024))]
    pub earlier_requests: Option<String>,
    /// The brokers over which the replicas were last spread.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 200), extend("x-kubernetes-list-type" = "set"))]
    pub brokers: Vec<i32>,
    /// The result of the last dry run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub preview: Option<RebalancePreview>,
    /// The state of automatic balancing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub automatic: Option<AutomaticRebalance>,
}

/// The state of automatic balancing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AutomaticRebalance {
    /// Complete, Waiting, Moving, Uneven or NoSpace.
    #[schemars(length(max = 32))]
    pub reason: String,
    /// Details, and the next step.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 2048))]
    pub message: Option<String>,
    /// Whether balancing has found an imbalance that it cannot correct. It stays set while balancing waits.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub uneven: bool,
    /// The approximate load of each broker. Absent while there is little traffic.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 200), extend("x-kubernetes-list-type" = "atomic"))]
    pub loads: Vec<BrokerLoadStatus>,
    /// The latest automatic moves, newest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 10), extend("x-kubernetes-list-type" = "atomic"))]
    pub moves: Vec<RecentMove>,
    /// What counts against the daily limits, for each hour with moves.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 25), extend("x-kubernetes-list-type" = "atomic"))]
    pub spent: Vec<SpentBudget>,
    /// The rules that are still relieving a broker, such as Volume/2.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 600), inner(length(max = 32)), extend("x-kubernetes-list-type" = "atomic"))]
    pub unfinished: Vec<String>,
}

/// The load of a broker.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BrokerLoadStatus {
    /// Broker id.
    pub id: i32,
    /// Hourly load in percent of the brokers' mean.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub load_percent: Option<i32>,
    /// Used part of the volume in percent. Only in previews.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volume_percent: Option<i32>,
}

/// An automatic move.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RecentMove {
    /// When the move was planned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::time")]
    pub time: Option<Time>,
    /// What moves, and why.
    #[schemars(length(max = 512))]
    pub description: String,
}

/// The automatic moves of one hour.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SpentBudget {
    /// Unix time of the last move in milliseconds.
    pub last_step_ms: i64,
    /// Bytes copied to relieve volumes.
    #[serde(default)]
    pub volume_bytes: i64,
    /// Leaders moved to their preferred zone.
    #[serde(default)]
    pub zone_moves: i64,
    /// Leaders moved because of load.
    #[serde(default)]
    pub leader_moves: i64,
    /// Bytes copied because of load.
    #[serde(default)]
    pub replica_bytes: i64,
}

/// What a rebalance would do.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RebalancePreview {
    /// Number of partitions that would change.
    pub partitions: i32,
    /// Number of bytes that would be copied.
    pub bytes: i64,
    /// The first few planned moves, with their reasons.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 10), inner(length(max = 512)), extend("x-kubernetes-list-type" = "atomic"))]
    pub moves: Vec<String>,
    /// The brokers before the moves.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 200), extend("x-kubernetes-list-type" = "atomic"))]
    pub before: Vec<BrokerLoadStatus>,
    /// The brokers after the moves.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 200), extend("x-kubernetes-list-type" = "atomic"))]
    pub after: Vec<BrokerLoadStatus>,
}

impl Cluster {
    /// The deletion policy, or its default.
    pub fn deletion_policy(&self) -> DeletionPolicy {
        self.spec.deletion_policy.unwrap_or_default()
    }
}
