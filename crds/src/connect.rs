// SPDX-License-Identifier: Apache-2.0
//! `Connect`: a group of Kafka Connect workers. Types and validation rules only.

// The schema derive repeats each struct inside of a function, where `pub` is unreachable.
#![allow(unreachable_pub)]

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube_derive::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::logging::LogLevel;
use crate::schema;
use crate::template::{ImagePullSecret, Resources, ServicePod};
use crate::topic::ClusterRef;
use crate::user::AclRule;

/// Reason of `Stalled`: an artifact cannot be downloaded or unpacked.
pub const PLUGIN_DOWNLOAD_FAILED: &str = "PluginDownloadFailed";
/// Reason of `Stalled`: an artifact does not match the checksum in the spec.
pub const CHECKSUM_MISMATCH: &str = "ChecksumMismatch";
/// Reason of `Stalled`: a Secret of `spec.secrets` does not exist.
pub const SECRET_MISSING: &str = "SecretMissing";
/// Reason of `Stalled`: another Connect uses the group or one of the topics.
pub const GROUP_CONFLICT: &str = "GroupConflict";
/// Reason of `Stalled`: the workers' User is not ready.
pub const USER_NOT_READY: &str = "UserNotReady";

/// Maximum length of a Connect's name. With `-connect` and a hash of 11 characters, the revision label of a pod has 63.
pub const MAX_CONNECT_NAME_LENGTH: usize = 44;

/// The desired state of a group of workers.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "odradek.dev",
    version = "v1alpha1",
    kind = "Connect",
    plural = "connects",
    singular = "connect",
    shortname = "odcn",
    category = "odradek",
    namespaced,
    status = "ConnectStatus",
    derive = "PartialEq",
    scale(
        spec_replicas_path = ".spec.replicas",
        status_replicas_path = ".status.replicas",
        label_selector_path = ".status.selector"
    ),
    doc = "Kafka Connect workers for a Kafka cluster managed by Odradek.",
    validation = Rule::new("self.metadata.name.matches('^[a-z]([-a-z0-9]*[a-z0-9])?$') && self.metadata.name.size() <= 44").message("metadata.name must begin with a letter, contain only a-z, 0-9 and -, and have at most 44 characters"),
    validation = Rule::new("!has(oldSelf.status) || !has(oldSelf.status.groupId) || self.spec.clusterRef == oldSelf.spec.clusterRef").message("clusterRef cannot change once the workers exist; create another Connect"),
    validation = Rule::new("!has(oldSelf.status) || !has(oldSelf.status.groupId) || (has(self.spec.groupId) ? self.spec.groupId == (has(oldSelf.spec.groupId) ? oldSelf.spec.groupId : oldSelf.status.groupId) : !has(oldSelf.spec.groupId))").message("groupId cannot change once the workers exist; create another Connect"),
    validation = Rule::new("!has(oldSelf.status) || !has(oldSelf.status.groupId) || (has(self.spec.topics) ? has(oldSelf.spec.topics) && self.spec.topics == oldSelf.spec.topics : !has(oldSelf.spec.topics))").message("topics cannot change once the workers exist; create another Connect"),
    validation = Rule::new("has(self.spec.mavenRepository) || !has(self.spec.plugins) || self.spec.plugins.all(p, p.artifacts.all(a, !has(a.maven)))").message("an artifact with maven needs spec.mavenRepository, which has no default"),
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.clusterRef.name"),
    printcolumn(name = "Workers", type_ = "string", json_path = ".status.workersReady", description = "Ready and desired workers."),
    printcolumn(name = "Ready", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].status"),
    printcolumn(name = "Reason", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].reason"),
    printcolumn(name = "Image", type_ = "string", json_path = ".status.image", priority = 1),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[serde(rename_all = "camelCase")]
pub struct ConnectSpec {
    /// The Cluster that the workers use. It cannot change once the workers exist.
    pub cluster_ref: ClusterRef,

    /// Name of the Cluster's listener for the workers. Defaults to an internal listener, preferably one with passwords.
    /// Existing workers keep their current listener.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 11))]
    pub listener: Option<String>,

    /// Number of workers. Defaults to 1.
    // The default is in the schema, since the scale subresource fails without the field.
    #[serde(default = "default_replicas")]
    #[schemars(range(min = 0, max = 64))]
    pub replicas: i32,

    /// Container image of the workers, with the same layout as apache/kafka. If unset, a new Connect gets the
    /// operator's default image, and keeps it when the operator is updated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 512))]
    pub image: Option<String>,

    /// Id of the workers' group. Defaults to `<namespace>.<name>`. It cannot change once the workers exist.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 200), regex(pattern = r"^[a-zA-Z0-9._-]+$"))]
    pub group_id: Option<String>,

    /// The topics in which the workers keep their state. They cannot change once the workers exist.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topics: Option<ConnectTopics>,

    /// Kafka's worker settings, except those for addresses, security and names. Values are strings, numbers or booleans.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "schema::settings")]
    pub config: BTreeMap<String, Value>,

    /// URL of the Maven repository for artifacts that set the maven field. It has no default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 512), regex(pattern = r"^https?://[^/?#@\s]+(/[^?#\s]*)?$"))]
    pub maven_repository: Option<String>,

    /// Plugins that each pod downloads before its worker starts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"]))]
    pub plugins: Vec<Plugin>,

    /// Names of Secrets in this namespace, mounted at `/secrets/<name>`. Every Connector of this Connect can read them.
    /// Changing a Secret restarts the workers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32), inner(length(min = 1, max = 253), regex(pattern = r"^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$")), extend("x-kubernetes-list-type" = "set"))]
    pub secrets: Vec<String>,

    /// Access control lists for the connectors, as in a User. The operator adds those that the workers need.
    // A User has at most 128, of which 16 are left for the workers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 112), extend("x-kubernetes-list-type" = "atomic"))]
    pub acls: Vec<AclRule>,

    /// Compute resources of each worker's container. Defaults to requests of 100m CPU and 512Mi memory, and a limit of 2Gi.
    /// The heap may take 60% of the limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resources: Option<Resources>,

    /// Additions to the objects that the operator creates.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub template: Option<ConnectTemplate>,

    /// Log levels of the workers. A change restarts them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub logging: Option<WorkerLogging>,

    /// If true, the operator changes none of the objects of this Connect. It still renews the certificates.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paused: Option<bool>,
}

fn default_replicas() -> i32 {
    1
}

/// The topics in which workers keep their state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ConnectTopics {
    /// Topic for the settings of connectors. Defaults to `<groupId>.configs`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 249), regex(pattern = r"^[a-zA-Z0-9._-]+$"))]
    pub configs: Option<String>,
    /// Topic for the offsets of source connectors. Defaults to `<groupId>.offsets`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 249), regex(pattern = r"^[a-zA-Z0-9._-]+$"))]
    pub offsets: Option<String>,
    /// Topic for the states of connectors and tasks. Defaults to `<groupId>.status`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 249), regex(pattern = r"^[a-zA-Z0-9._-]+$"))]
    pub status: Option<String>,
}

/// Files that share a class loader.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Plugin {
    /// Name of the plugin's directory.
    #[schemars(length(min = 1, max = 63), regex(pattern = r"^[a-zA-Z0-9][a-zA-Z0-9._-]*$"))]
    pub name: String,
    /// The files of the plugin. Their dependencies are not resolved.
    #[schemars(length(min = 1, max = 32), extend("x-kubernetes-list-type" = "atomic"))]
    pub artifacts: Vec<Artifact>,
}

/// A jar, or a zip or tar.gz archive that is unpacked.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("has(self.url) != has(self.maven)").message("an artifact needs either url or maven"),
    validation = Rule::new("has(self.sha256) || has(self.sha512)").message("an artifact needs a checksum in sha256 or sha512")
)]
pub struct Artifact {
    /// HTTP or HTTPS address of the file, without a user or password.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 2048), regex(pattern = r"^https?://[^/?#@\s]+/[^#\s]*$"))]
    pub url: Option<String>,
    /// Coordinates in spec.mavenRepository: `group:artifact:version[:extension[:classifier]]`. The extension defaults to jar.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(
        length(max = 512),
        regex(pattern = r"^[a-zA-Z0-9_][a-zA-Z0-9._+-]*(:[a-zA-Z0-9_][a-zA-Z0-9._+-]*){2,4}$")
    )]
    pub maven: Option<String>,
    /// SHA-256 of the file, in hexadecimal digits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64), regex(pattern = r"^[0-9a-fA-F]{64}$"))]
    pub sha256: Option<String>,
    /// SHA-512 of the file, in hexadecimal digits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 128), regex(pattern = r"^[0-9a-fA-F]{128}$"))]
    pub sha512: Option<String>,
}

/// Additions to the objects of a Connect, by kind.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ConnectTemplate {
    /// Additions to the workers' pods.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod: Option<WorkerPod>,
}

/// Additions to the pods of a Connect or a Capture.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct WorkerPod {
    /// Metadata, scheduling options and security context.
    #[serde(flatten)]
    pub common: ServicePod,
    /// Secrets for pulling the images.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"]))]
    pub image_pull_secrets: Vec<ImagePullSecret>,
    /// Additional environment variables for the main container, as in a container.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "schema::named_pod_list")]
    pub env: Vec<Value>,
}

/// What the workers log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct WorkerLogging {
    /// The level of all loggers that are not listed. Defaults to info.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub level: Option<LogLevel>,
    /// Levels for individual loggers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"]))]
    pub loggers: Vec<WorkerLogger>,
}

/// The level of a Java package or class.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct WorkerLogger {
    /// Name of the package or class, such as io.debezium.
    #[schemars(length(min = 1, max = 256), regex(pattern = r"^[a-zA-Z_][a-zA-Z0-9_.]*$"))]
    pub name: String,
    /// Level of this logger.
    pub level: LogLevel,
}

/// The observed state of a group of workers.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ConnectStatus {
    /// Generation of the spec that this status describes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,

    /// Id of the workers' group, once the workers exist.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 200))]
    pub group_id: Option<String>,

    /// Container image of the workers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 512))]
    pub image: Option<String>,

    /// Number of workers that exist.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replicas: Option<i32>,

    /// Number of ready workers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ready_replicas: Option<i32>,

    /// Ready and desired workers, such as 1/2.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 16))]
    pub workers_ready: Option<String>,

    /// Label selector of the workers' pods, for autoscalers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 512))]
    pub selector: Option<String>,

    /// Names of the pods whose workers are ready. During a change, this includes one additional worker.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 128), inner(length(max = 253)), extend("x-kubernetes-list-type" = "atomic"))]
    pub ready_pods: Vec<String>,

    /// The settings that Kafka clients in the workers use to connect to the brokers. Credentials are references to
    /// files.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "schema::string_map")]
    pub client_settings: BTreeMap<String, String>,

    /// The connector classes available on the workers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 256), extend("x-kubernetes-list-type" = "atomic"))]
    pub plugins: Vec<PluginStatus>,

    /// Names of connectors that have no Connector resource. The operator does not change them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 256), inner(length(max = 253)), extend("x-kubernetes-list-type" = "atomic"))]
    pub unmanaged_connectors: Vec<String>,

    /// Ready, Reconciling and Stalled.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "schema::conditions")]
    pub conditions: Vec<Condition>,
}

/// A connector class available on the workers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PluginStatus {
    /// Name of the Java class.
    #[schemars(length(max = 512))]
    pub class: String,
    /// source or sink.
    #[serde(rename = "type")]
    #[schemars(length(max = 32))]
    pub type_: String,
    /// Version of the plugin.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 128))]
    pub version: Option<String>,
}

impl Connect {
    /// Id of the workers' group, or its default.
    pub fn group_id(&self) -> String {
        let [namespace, name] =
            [&self.metadata.namespace, &self.metadata.name].map(|part| part.as_deref().unwrap_or_default());
        self.spec.group_id.clone().unwrap_or_else(|| format!("{namespace}.{name}"))
    }

    /// The topics for settings, offsets and states, in this order, or their defaults.
    pub fn topic_names(&self) -> [String; 3] {
        let ConnectTopics { configs, offsets, status } = self.spec.topics.clone().unwrap_or_default();
        [(configs, "configs"), (offsets, "offsets"), (status, "status")]
            .map(|(given, suffix)| given.unwrap_or_else(|| format!("{}.{suffix}", self.group_id())))
    }
}
