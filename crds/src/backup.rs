// SPDX-License-Identifier: Apache-2.0
//! `spec.backup` and `spec.restoreFrom` of a Cluster, and their statuses. Types and validation rules only.
//!
//! `spec.backup` is a lasting state that can stay in Git. `spec.restoreFrom` is a request for one new Cluster.

// The schema derive repeats each struct inside of a function, where `pub` is unreachable.
#![allow(unreachable_pub)]

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube_derive::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::bucket::AddressingStyle;

/// Maximum number of unprotected topics that the status names.
pub const MAX_UNPROTECTED_TOPICS: usize = 10;

/// The backup of a whole cluster in its bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Backup {
    /// What a Cluster without data does if its bucket contains a backup of its namespace and name. With Ask, which is the
    /// default, it stalls. With Automatic, it restores the newest moment. If there is no such backup, it starts empty in both
    /// cases. The field has no effect on a Cluster with data, so it can stay.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<RestorePolicy>,

    /// Kafka cluster ids of earlier backups of this name that a Cluster without data neither restores nor asks about. Their
    /// objects stay in the bucket. Later backups have other ids, so the list can stay.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 64),
        inner(length(max = 64), regex(pattern = r"^[-A-Za-z0-9_]+$")),
        extend("x-kubernetes-list-type" = "set")
    )]
    pub ignore: Vec<String>,

    /// For how many hours each moment of the backup can be restored. Defaults to 24. Deleted records stay in the bucket that
    /// much longer. It changes without a restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 87_600))]
    pub history_hours: Option<i32>,

    /// For how many days one moment of each day can be restored. Defaults to 0. It changes without a restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 3650))]
    pub daily_history_days: Option<i32>,
}

/// What a Cluster without data does with a backup of its name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum RestorePolicy {
    /// It stalls until a person has decided.
    #[default]
    Ask,
    /// It restores the backup.
    Automatic,
}

/// The backup from which a new Cluster is restored.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("!has(self.clusterId) || !has(self.clusterName)").message("set either clusterId or clusterName"),
    validation = Rule::new("!has(self.at) || (!has(self.snapshot) && !has(self.newest))").message("at cannot be combined with snapshot or newest")
)]
pub struct RestoreFrom {
    /// The value of bucket.url in the Cluster that wrote the backup. Defaults to this Cluster's bucket.url.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(
        length(max = 255),
        regex(pattern = r"^(s3|gs|az)://[A-Za-z0-9][-A-Za-z0-9_.]{0,221}(/[-A-Za-z0-9_=][-A-Za-z0-9_=.]*)*/?$")
    )]
    pub url: Option<String>,

    /// NAMESPACE/NAME of the Cluster whose current backup is restored. Either this field or clusterId is required if the URL
    /// contains the backups of several Clusters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 96), regex(pattern = r"^[-a-z0-9]+/[-a-z0-9]+$"))]
    pub cluster_name: Option<String>,

    /// Kafka cluster id of the Cluster that wrote the backup. Required for an earlier moment of this Cluster's own name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64), regex(pattern = r"^[-A-Za-z0-9_]+$"))]
    pub cluster_id: Option<String>,

    /// Number of the snapshot to restore, as `odradek backup list` shows it. Defaults to the newest snapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0))]
    pub snapshot: Option<i64>,

    /// Restores the last moment up to this time, such as 2026-08-01T12:00:00Z. Retention is then paused until you resume it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(
        length(max = 35),
        regex(pattern = r"^2[0-9]{3}-[0-9]{2}-[0-9]{2}T[0-9]{2}:[0-9]{2}:[0-9]{2}(\.[0-9]{1,9})?(Z|[-+](0[0-9]|1[0-4]):[0-5][0-9])$"),
        extend("format" = "date-time")
    )]
    pub at: Option<String>,

    /// Restores the newest uploaded data instead of the last consistent moment. Transactions may then be incomplete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub newest: Option<bool>,

    /// Continues without the records that are lost because of missing or damaged objects. By default the restore stops, and the
    /// condition Restored names the partitions and the offsets.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub accept_loss: Option<bool>,

    /// URL of the server that stores the backup. Defaults to bucket.endpoint if both buckets have the same URL scheme.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(
        length(max = 512),
        regex(
            pattern = r"^https?://([A-Za-z0-9][-A-Za-z0-9_.]*|\[[0-9A-Fa-f:.]+\])(:[0-9]{1,5})?(/[-A-Za-z0-9_./]*)?$"
        )
    )]
    pub endpoint: Option<String>,

    /// Region of the backup's S3 bucket. Defaults to bucket.region if both buckets have the same URL scheme.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 63), regex(pattern = r"^[A-Za-z0-9][-A-Za-z0-9_.]*$"))]
    pub region: Option<String>,

    /// Where requests to the backup's S3 server name the bucket. Defaults to bucket.addressingStyle if both buckets
    /// have the same endpoint.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub addressing_style: Option<AddressingStyle>,

    /// Secret with credentials that may read and list the backup. Defaults to bucket.credentialsSecret. With another
    /// Secret, the store cannot copy the objects itself, so all records pass through a broker.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253), regex(pattern = r"^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$"))]
    pub credentials_secret: Option<String>,
}

/// What a restore from the bucket would bring back.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupStatus {
    /// The backup contains everything that was acknowledged before this time, except for the records of unprotected topics.
    /// Absent while the time is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::time")]
    pub recovery_point: Option<Time>,

    /// The first ten topics whose records are not backed up.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = MAX_UNPROTECTED_TOPICS), inner(length(max = 249)), extend("x-kubernetes-list-type" = "atomic"))]
    pub unprotected_topics: Vec<String>,

    /// Number of topics whose records are not backed up.
    pub unprotected_topic_count: i32,
}

/// The backup with which the cluster began.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RestoreStatus {
    /// Kafka cluster id of the Cluster that wrote the backup.
    #[schemars(length(max = 64))]
    pub cluster_id: String,

    /// Number of the restored snapshot.
    pub snapshot: i64,

    /// The moment that was restored. Absent if the snapshot had no consistent moment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::time")]
    pub recovery_point: Option<Time>,

    /// A hash of the spec.restoreFrom that has chosen this backup. Absent if spec.backup.restore has chosen it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    pub request: Option<String>,

    /// Whether spec.config has once agreed with the restored settings, or was confirmed. Until then, a default that could
    /// delete restored records is refused.
    pub settings_accepted: bool,
}
