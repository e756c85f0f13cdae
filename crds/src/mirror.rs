// SPDX-License-Identifier: Apache-2.0
//! `Mirror`: copies topics and their groups' offsets from another cluster. Types and validation rules only.

// The schema derive repeats each struct inside of a function, where `pub` is unreachable.
#![allow(unreachable_pub)]

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube_derive::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::schema;
use crate::topic::ClusterRef;

/// The number of lags, and of problems, that a status lists. `odradek mirror describe` shows all of them.
pub const MAX_LISTED: usize = 10;

/// The desired state of a mirror.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "odradek.dev",
    version = "v1alpha1",
    kind = "Mirror",
    plural = "mirrors",
    singular = "mirror",
    shortname = "odm",
    category = "odradek",
    namespaced,
    status = "MirrorStatus",
    derive = "PartialEq",
    doc = "Copies topics and their groups' offsets from another Kafka cluster. Each record keeps its offset.",
    validation = Rule::new("self.metadata.name.size() <= 63").message("metadata.name must have at most 63 characters"),
    validation = Rule::new("!has(oldSelf.status) || !has(oldSelf.status.mirrorId) || self.spec.clusterRef == oldSelf.spec.clusterRef").message("spec.clusterRef cannot change once the mirror exists; create another Mirror"),
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.clusterRef.name"),
    printcolumn(name = "Ready", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].status"),
    printcolumn(name = "Reason", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].reason"),
    printcolumn(name = "Caught up", type_ = "string", json_path = ".status.conditions[?(@.type==\"CaughtUp\")].status"),
    printcolumn(name = "Id", type_ = "string", json_path = ".status.mirrorId"),
    printcolumn(name = "Source", type_ = "string", json_path = ".spec.source.bootstrapServers", priority = 1),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[serde(rename_all = "camelCase")]
pub struct MirrorSpec {
    /// The Cluster that receives the topics. It must be in the namespace of the Mirror, and cannot change once the mirror
    /// exists.
    pub cluster_ref: ClusterRef,

    /// The cluster from which the topics are copied.
    pub source: Source,

    /// The topics to copy. No pattern matches `_schemas` or a name that begins with two underscores. A topic that no longer
    /// matches stays read-only.
    pub topics: Patterns,

    /// The groups whose offsets are copied. Defaults to all groups. An empty include selects none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub groups: Option<Patterns>,

    /// The most bytes per second that each broker copies, such as 50Mi. By default there is no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::bytes")]
    pub bytes_per_second: Option<IntOrString>,

    /// Whether the brokers copy. Defaults to Running.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<MirrorState>,

    /// Lets the mirror continue topics that already contain records, if their last batches equal those of the source.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reuse: Option<Reuse>,

    /// Makes topics writable once they are complete. Removing a topic from this field reverts nothing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub promote: Option<Promote>,

    /// Makes topics writable at once, without the source. Records that were not copied yet are lost.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failover: Option<Failover>,
}

/// How the brokers reach the source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Source {
    /// Addresses of the source's brokers as HOST:PORT, separated by commas.
    #[schemars(length(min = 1, max = 4096))]
    pub bootstrap_servers: String,
    /// Whether the connections use TLS. Defaults to false.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<bool>,
    /// How the brokers log in. By default they do not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub authentication: Option<Authentication>,
    /// A Secret with the keys of a User's Secret: username and password, or user.crt and user.key. With TLS, its ca.crt
    /// replaces the public CAs. A changed Secret is sent to the brokers within a minute.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253), regex(pattern = r"^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$"))]
    pub secret_name: Option<String>,
}

/// How the brokers log in to the source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Authentication {
    /// The mechanism.
    #[serde(rename = "type")]
    pub type_: AuthenticationType,
}

/// A mechanism for the login at the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum AuthenticationType {
    /// SASL PLAIN.
    #[serde(rename = "plain")]
    Plain,
    /// SASL SCRAM-SHA-256.
    #[serde(rename = "scram-sha-256")]
    ScramSha256,
    /// SASL SCRAM-SHA-512.
    #[serde(rename = "scram-sha-512")]
    ScramSha512,
    /// A client certificate.
    #[serde(rename = "tls")]
    Tls,
}

/// Selects names. In a pattern, * stands for any text, and each other character for itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Patterns {
    /// A name has to match one of these patterns.
    #[schemars(length(max = 1000), inner(length(min = 1, max = 249)), extend("x-kubernetes-list-type" = "atomic"))]
    pub include: Vec<String>,
    /// It must match none of these.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 1000), inner(length(min = 1, max = 249)), extend("x-kubernetes-list-type" = "atomic"))]
    pub exclude: Vec<String>,
}

/// Whether a mirror copies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum MirrorState {
    /// The brokers copy.
    #[default]
    Running,
    /// The brokers do not contact the source. The topics stay read-only.
    Paused,
}

/// The decision to continue existing topics.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Reuse {
    /// The value of status.mirrorId. With any other id the field has no effect, so an old file cannot affect a new mirror.
    #[schemars(length(max = 22), regex(pattern = r"^[-A-Za-z0-9_]{22}$"))]
    pub mirror_id: String,
    /// Names of the topics.
    #[schemars(length(min = 1, max = 1000), inner(length(min = 1, max = 249), regex(pattern = r"^[a-zA-Z0-9._-]+$")), extend("x-kubernetes-list-type" = "atomic"))]
    pub topics: Vec<String>,
}

/// The decision to promote topics.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Promote {
    /// The value of status.mirrorId. With any other id the field has no effect, so an old file cannot affect a new mirror.
    #[schemars(length(max = 22), regex(pattern = r"^[-A-Za-z0-9_]{22}$"))]
    pub mirror_id: String,
    /// Names of the topics. Defaults to all topics of the mirror, including those that it creates later.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 1000), inner(length(min = 1, max = 249), regex(pattern = r"^[a-zA-Z0-9._-]+$")), extend("x-kubernetes-list-type" = "atomic"))]
    pub topics: Option<Vec<String>>,
}

/// The decision to fail topics over.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Failover {
    /// The value of status.mirrorId. With any other id the field has no effect, so an old file cannot affect a new mirror.
    #[schemars(length(max = 22), regex(pattern = r"^[-A-Za-z0-9_]{22}$"))]
    pub mirror_id: String,
    /// Names of the topics. Defaults to all topics of the mirror, including those that it creates later.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 1000), inner(length(min = 1, max = 249), regex(pattern = r"^[a-zA-Z0-9._-]+$")), extend("x-kubernetes-list-type" = "atomic"))]
    pub topics: Option<Vec<String>>,
    /// If true, also fails over compacted topics whose first copy is incomplete, and which may therefore lack whole keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub force: Option<bool>,
}

/// The observed state of a mirror.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MirrorStatus {
    /// Generation of the spec that this status describes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,

    /// The id for spec.reuse, spec.promote and spec.failover. A mirror that is created again has a new id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 22))]
    pub mirror_id: Option<String>,

    /// The cluster id of the source, once it has responded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 256))]
    pub source_cluster_id: Option<String>,

    /// The number of topics in each state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topics: Option<TopicCounts>,

    /// Everything that the source had committed until this time is also here, except for failed topics and topics in their
    /// first copy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::time")]
    pub sync_point: Option<Time>,

    /// The ten topics with the largest lags.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 10), extend("x-kubernetes-list-type" = "atomic"))]
    pub lags: Vec<TopicLag>,

    /// The ten most serious problems that the brokers report.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 10), extend("x-kubernetes-list-type" = "atomic"))]
    pub problems: Vec<Problem>,

    /// When the operator last changed the sync point, the lags or the problems. It does so once a minute, and whenever a
    /// condition or a count changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::time")]
    pub updated_at: Option<Time>,

    /// Which credentials the operator has sent to the brokers, who never return them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credentials: Option<SentCredentials>,

    /// Ready, Reconciling, Stalled and CaughtUp.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "schema::conditions")]
    pub conditions: Vec<Condition>,
}

/// The number of a mirror's topics in each state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct TopicCounts {
    /// Existing topics that are being compared with the source.
    pub checking: i32,
    /// Topics in their first copy.
    pub copying: i32,
    /// Topics that have caught up at least once.
    pub mirroring: i32,
    /// Topics that become writable once they are complete.
    pub promoting: i32,
    /// Topics that were complete, and are writable.
    pub promoted: i32,
    /// Topics that are writable, and may lack the source's newest records.
    pub failed_over: i32,
    /// Read-only topics that the patterns no longer match.
    pub stopped: i32,
    /// Topics that the patterns match, but that cannot be mirrored.
    pub skipped: i32,
}

/// How far a topic is behind the source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TopicLag {
    /// Name of the topic.
    #[schemars(length(max = 249))]
    pub topic: String,
    /// Number of offsets that are still to be copied, in all partitions.
    pub lag: i64,
}

/// A problem that the brokers report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Problem {
    /// Name of the topic, unless the problem concerns the whole mirror.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 249))]
    pub topic: Option<String>,
    /// Number of the partition, unless the problem concerns all of them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partition: Option<i32>,
    /// Machine-readable reason.
    #[schemars(length(max = 64))]
    pub reason: String,
    /// What has happened, and the next step.
    #[schemars(length(max = 1024))]
    pub message: String,
}

/// The record of the credentials that the operator has sent.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SentCredentials {
    /// A hash that changes with the credentials. It is salted with the uid of the Secret.
    #[schemars(length(max = 64))]
    pub hash: String,
    /// When they were sent.
    #[schemars(schema_with = "schema::time")]
    pub sent_at: Time,
}
