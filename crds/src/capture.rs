// SPDX-License-Identifier: Apache-2.0
//! `Capture`: writes topics to Iceberg tables or plain files. Types and validation rules only.

// The schema derive repeats each struct inside of a function, where `pub` is unreachable.
#![allow(unreachable_pub)]

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube_derive::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::bucket::Bucket;
use crate::connect::WorkerPod;
use crate::template::{ObjectTemplate, Resources};
use crate::topic::ClusterRef;
use crate::user::{AclRule, SecretKeyRef};
use crate::{names, schema};

/// Maximum number of topics of a Capture. Each needs one of the 128 rules of a User.
pub const MAX_TABLES: usize = 100;

/// The desired state of a capture.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "odradek.dev",
    version = "v1alpha1",
    kind = "Capture",
    plural = "captures",
    singular = "capture",
    shortname = "odcp",
    category = "odradek",
    namespaced,
    status = "CaptureStatus",
    derive = "PartialEq",
    doc = "Writes each record of some topics exactly once to Apache Iceberg tables or plain files in a bucket.",
    validation = Rule::new("self.metadata.name.matches('^[a-z]([-a-z0-9]*[a-z0-9])?$') && self.metadata.name.size() <= 44").message("metadata.name must begin with a letter, contain only a-z, 0-9 and -, and have at most 44 characters"),
    validation = Rule::new("!has(oldSelf.status) || !has(oldSelf.status.groupId) || self.spec.clusterRef == oldSelf.spec.clusterRef").message("spec.clusterRef cannot change once the pod exists; create another Capture"),
    validation = Rule::new("!has(self.spec.interval) || duration(self.spec.interval) <= duration('12h')").message("spec.interval must be at most 12h"),
    validation = Rule::new("!has(self.spec.format) || self.spec.format == 'Iceberg' || (!has(self.spec.catalog) && !has(self.spec.retention) && (!has(self.spec.mode) || self.spec.mode == 'Append'))").message("spec.catalog, spec.retention and spec.mode Latest need spec.format Iceberg"),
    validation = Rule::new("!has(self.spec.maintenance) || self.spec.maintenance != 'External' || (has(self.spec.catalog) && !has(self.spec.retention))").message("spec.maintenance External needs spec.catalog, and excludes spec.retention"),
    validation = Rule::new("!has(self.spec.retention) || !has(self.spec.mode) || self.spec.mode == 'Append'").message("spec.retention needs spec.mode Append"),
    validation = Rule::new("!has(self.spec.maxKeys) || (has(self.spec.mode) && self.spec.mode == 'Latest')").message("spec.maxKeys needs spec.mode Latest"),
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.clusterRef.name"),
    printcolumn(name = "Tables", type_ = "string", json_path = ".status.tablesRunning", description = "Running tables, and all tables."),
    printcolumn(name = "Ready", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].status"),
    printcolumn(name = "Reason", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].reason"),
    printcolumn(name = "Storage", type_ = "string", json_path = ".spec.storage.url", priority = 1),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[serde(rename_all = "camelCase")]
pub struct CaptureSpec {
    /// The Cluster with the topics. It cannot change once the pod exists.
    pub cluster_ref: ClusterRef,

    /// Name of the Cluster's listener for the pod. Defaults to an internal listener whose accounts can use the schema
    /// registry, preferably one with passwords. An existing pod keeps its current listener.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 11))]
    pub listener: Option<String>,

    /// The topics. Each becomes one table with its name. A table stays when its topic leaves the list.
    #[schemars(length(min = 1, max = 100), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"]))]
    pub topics: Vec<CapturedTopic>,

    /// What is written. Defaults to Iceberg.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub format: Option<CaptureFormat>,

    /// Which records of a topic its table contains. Defaults to Append.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<CaptureMode>,

    /// For the mode Latest: the maximum number of keys of each table. Defaults to 2000000. Each key needs up to 140 bytes
    /// of memory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub max_keys: Option<i32>,

    /// The bucket of the tables. Each topic gets a directory below its URL, so another URL begins new tables. The pod gets
    /// neither the credentials nor the identity of the Cluster's brokers.
    pub storage: Bucket,

    /// A catalog with Iceberg's REST API. Without a catalog, no other program may write the tables.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub catalog: Option<Catalog>,

    /// Time between two commits, such as 30s, 5m or 1h; at most 12h. Defaults to 1m.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 6), regex(pattern = r"^[1-9][0-9]{0,4}[smh]$"))]
    pub interval: Option<String>,

    /// What happens to a record that cannot be decoded. Defaults to Keep.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub on_bad_record: Option<OnBadRecord>,

    /// Which program merges small files and expires snapshots. Defaults to Own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub maintenance: Option<TableMaintenance>,

    /// Drops the days of an Iceberg table that are older than this, such as 90d. By default all rows stay.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 6), regex(pattern = r"^[1-9][0-9]{0,4}d$"))]
    pub retention: Option<String>,

    /// Continues tables that have stopped because another topic has replaced theirs. The status names the entry to add,
    /// which may stay afterwards.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 100), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["topicId"]))]
    pub restart: Vec<TableRestart>,

    /// Continues tables that have stopped because they cannot find where a partition has diverged. The status names the
    /// entry to add.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 256), extend("x-kubernetes-list-type" = "atomic"))]
    pub resume: Vec<TableResume>,

    /// The consumer group whose offsets show the lag. Defaults to `<name>-capture`. No consumer may use it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 200), regex(pattern = r"^[a-zA-Z0-9._-]+$"))]
    pub group_id: Option<String>,

    /// Further access control lists for the pod, as in a User. It needs them only to read schemas whose subjects belong
    /// to no captured topic, such as references. The operator adds the rules for the topics and the group.
    // A User has at most 128, of which 101 are for the topics and the group.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 24), extend("x-kubernetes-list-type" = "atomic"))]
    pub acls: Vec<AclRule>,

    /// Compute resources of the container. Defaults to requests of 50m CPU and 128Mi memory, and a limit of 1Gi.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resources: Option<Resources>,

    /// Additions to the objects that the operator creates.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub template: Option<CaptureTemplate>,

    /// If true, the operator changes none of the objects of this Capture. The pod continues to write.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paused: Option<bool>,
}

/// A topic that becomes a table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CapturedTopic {
    /// Name of the topic in Kafka.
    #[schemars(length(min = 1, max = 249), regex(pattern = r"^[a-zA-Z0-9._-]+$"))]
    pub name: String,
    /// How the values are decoded. Defaults to Registry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<ValueFormat>,
}

/// How the values of a topic are decoded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ValueFormat {
    /// Each value names its schema in the Cluster's schema registry, and the fields become columns.
    #[default]
    Registry,
    /// Each value is JSON text, for the single column value.
    Json,
    /// The bytes go into the single column value.
    Bytes,
}

/// What a capture writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum CaptureFormat {
    /// One Apache Iceberg table for each topic.
    Iceberg,
    /// Parquet files by date and hour.
    Parquet,
    /// Compressed files of JSON lines by date and hour.
    JsonLines,
}

/// Which records of a topic its table contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum CaptureMode {
    /// All records.
    Append,
    /// The latest record of each key.
    Latest,
}

/// What happens to a record that cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum OnBadRecord {
    /// It becomes a row with its error and its bytes.
    Keep,
    /// It is counted, and left out.
    Skip,
    /// Its table stops before it.
    Stop,
}

/// Which program maintains Iceberg tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum TableMaintenance {
    /// The capture, between its commits.
    Own,
    /// The catalog, or another program.
    External,
}

/// A catalog with Iceberg's REST API.
#[derive(KubeSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("!has(self.token) || !has(self.oauth)").message("set either token or oauth"))]
pub struct Catalog {
    /// URL of the catalog, without /v1, and without a user or password.
    #[schemars(length(max = 512), regex(pattern = r"^https?://[^/?#@\s]+(/[^?#\s]*)?$"))]
    pub url: String,
    /// The namespace of the tables, with dots between its levels. It is created if it does not exist.
    #[schemars(length(min = 1, max = 255))]
    pub namespace: String,
    /// Selects one of several catalogs of the server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 512))]
    pub warehouse: Option<String>,
    /// The key of a Secret that contains a bearer token. A change of its content needs no restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<SecretKeyRef>,
    /// OAuth client credentials, with which the pod gets its tokens.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub oauth: Option<CatalogOAuth>,
    /// Secret whose ca.crt contains the CAs of the catalog and its token endpoint, in place of the public ones. A change of
    /// its content restarts the pod.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253), regex(pattern = r"^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$"))]
    pub ca_secret: Option<String>,
}

/// OAuth client credentials for a catalog.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CatalogOAuth {
    /// Id of the client.
    #[schemars(length(min = 1, max = 255))]
    pub client_id: String,
    /// The key of a Secret that contains the client's secret. A change of its content restarts the pod.
    pub client_secret: SecretKeyRef,
    /// The token endpoint. Defaults to /v1/oauth/tokens of the catalog.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 512), regex(pattern = r"^https?://[^/?#@\s]+(/[^?#\s]*)?$"))]
    pub token_url: Option<String>,
    /// The scope of the tokens. Defaults to catalog.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 512))]
    pub scope: Option<String>,
}

/// The decision to continue a table with the topic that has replaced its earlier topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TableRestart {
    /// Id of the new topic.
    #[schemars(length(max = 22), regex(pattern = r"^[-A-Za-z0-9_]{22}$"))]
    pub topic_id: String,
    /// Where to begin in each partition.
    pub from: RestartFrom,
}

/// Where a restart begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum RestartFrom {
    /// At the first record.
    Beginning,
    /// Behind the last record.
    End,
    /// Where the table has stopped, for a restored copy of its topic.
    Position,
}

/// The decision to continue a partition that has diverged at another offset.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TableResume {
    /// Name of the topic.
    #[schemars(length(min = 1, max = 249), regex(pattern = r"^[a-zA-Z0-9._-]+$"))]
    pub topic: String,
    /// Number of the partition.
    #[schemars(range(min = 0))]
    pub partition: i32,
    /// The offset at which the table has stopped. At any other position, the entry has no effect.
    #[schemars(range(min = 0))]
    pub from: i64,
    /// The offset at which it continues.
    #[schemars(range(min = 0))]
    pub to: i64,
}

/// Additions to the objects of a Capture, by kind.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CaptureTemplate {
    /// Additions to the pod.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod: Option<WorkerPod>,
    /// Additions to the pod's ServiceAccount `<name>-capture`, for example the annotations for workload identity.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service_account: Option<ObjectTemplate>,
}

/// The observed state of a capture.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CaptureStatus {
    /// Generation of the spec that this status describes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,

    /// The consumer group whose offsets show the lag, once the pod exists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 200))]
    pub group_id: Option<String>,

    /// Running tables and all tables, such as 1/2.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 16))]
    pub tables_running: Option<String>,

    /// What the pod reports about its tables. The operator asks every 30 s, and updates the figures once a minute.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 100), extend("x-kubernetes-list-type" = "atomic"))]
    pub tables: Vec<TableStatus>,

    /// When the operator last changed the tables in this status. It is absent while the pod reports nothing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::time")]
    pub updated_at: Option<Time>,

    /// Ready, Reconciling and Stalled.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "schema::conditions")]
    pub conditions: Vec<Condition>,
}

/// The state of one table. The counts begin at 0 with each start of the pod.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TableStatus {
    /// Name of the topic.
    #[schemars(length(max = 249))]
    pub topic: String,
    /// What the writer of the table is doing.
    pub state: TableState,
    /// Why the table waits or has stopped, and the next step.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1024))]
    pub reason: Option<String>,
    /// URL of the table.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 512))]
    pub location: Option<String>,
    /// Time of the last commit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::time")]
    pub last_commit: Option<Time>,
    /// Number of offsets between the table's position and the end of the topic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag: Option<i64>,
    /// Number of records that could not be decoded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bad_records: Option<i64>,
    /// The partition and the offset of the last of these records. It outlasts a restart of the pod.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 256))]
    pub last_bad_record: Option<String>,
    /// How often records were deleted before the capture had read them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gaps: Option<i64>,
    /// Number of offsets in these gaps.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missed_offsets: Option<i64>,
    /// The last gap. It outlasts a restart of the pod.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 256))]
    pub last_gap: Option<String>,
    /// How often a partition has lost records that the table contains.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub divergences: Option<i64>,
    /// The last divergence. It outlasts a restart of the pod.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 256))]
    pub last_divergence: Option<String>,
    /// Why the last maintenance has failed. The table still gets new rows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 256))]
    pub maintenance_error: Option<String>,
}

/// What the writer of a table is doing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum TableState {
    /// It has not read the topic yet.
    Starting,
    /// It reads and commits.
    Running,
    /// Something that it needs is unavailable, and it retries.
    Waiting,
    /// A person has to act.
    Stopped,
    /// The pod does not run or does not respond. The other fields are from its last report.
    #[default]
    Unknown,
}

impl Capture {
    /// The consumer group that shows the lag, or its default.
    pub fn group_id(&self) -> String {
        let default = || names::capture(self.metadata.name.as_deref().unwrap_or_default());
        self.spec.group_id.clone().unwrap_or_else(default)
    }
}
