// SPDX-License-Identifier: Apache-2.0
//! `spec.tieredStorage` of a Cluster. Types and validation rules only.
//!
//! The patterns admit only values that the brokers accept, since a broker does not start with an invalid one. They also keep
//! passwords out of the URLs, which every viewer of the Cluster can read.

// The schema derive repeats each struct inside of a function, where `pub` is unreachable.
#![allow(unreachable_pub)]

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube_derive::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Maximum number of unprotected topics that the status names.
pub const MAX_UNPROTECTED_TOPICS: usize = 10;

/// A bucket for the older records of topics, and for backups.
#[derive(KubeSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("self.url == oldSelf.url").message("tieredStorage.url cannot change, since the bucket may hold the only copy of records; create another Cluster and copy the data"),
    validation = Rule::new("!has(self.kmsKeyId) || self.url.startsWith('s3://')").message("kmsKeyId needs an s3:// URL; in other clouds, make it the default key of the bucket")
)]
pub struct TieredStorage {
    /// An existing bucket and an optional prefix: s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX. It cannot
    /// change.
    #[schemars(
        length(max = 255),
        regex(pattern = r"^(s3|gs|az)://[A-Za-z0-9][-A-Za-z0-9_.]{0,221}(/[-A-Za-z0-9_=][-A-Za-z0-9_=.]*)*/?$")
    )]
    pub url: String,

    /// URL of the store's server, without the bucket. Defaults to the server of the cloud that url names. For Azure, the host
    /// ACCOUNT.blob.core.windows.net also names the storage account.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(
        length(max = 512),
        regex(
            pattern = r"^https?://([A-Za-z0-9][-A-Za-z0-9_.]*|\[[0-9A-Fa-f:.]+\])(:[0-9]{1,5})?(/[-A-Za-z0-9_./]*)?$"
        )
    )]
    pub endpoint: Option<String>,

    /// Region of an S3 bucket. Defaults to AWS_REGION in the brokers' environment, or else to us-east-1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 63), regex(pattern = r"^[A-Za-z0-9][-A-Za-z0-9_.]*$"))]
    pub region: Option<String>,

    /// Where requests to an S3 server name the bucket: path, which is the default, or virtual-hosted for a server that wants
    /// the bucket in the host name. In both cases, endpoint does not include the bucket.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub addressing_style: Option<AddressingStyle>,

    /// Checksum with which an S3 server verifies uploads. By default the brokers use crc64nvme, and change to sha256 if the
    /// server rejects or ignores it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checksum: Option<UploadChecksum>,

    /// Id, alias or ARN of the KMS key with which S3 encrypts new objects (SSE-KMS). Existing objects still need the key with
    /// which they were written. By default the bucket's own encryption applies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 2048), regex(pattern = r"^[-A-Za-z0-9_.:/]+$"))]
    pub kms_key_id: Option<String>,

    /// Secret with the credentials, such as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, GOOGLE_SERVICE_ACCOUNT_KEY, or
    /// AZURE_STORAGE_ACCOUNT_KEY. A change of its content needs no restart. Without a Secret, the brokers use the workload
    /// identity that template.serviceAccount sets up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253), regex(pattern = r"^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$"))]
    pub credentials_secret: Option<String>,

    /// Secret whose ca.crt contains CAs that the brokers trust for the store, in addition to the public ones. A change of its
    /// content needs no restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253), regex(pattern = r"^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$"))]
    pub ca_secret: Option<String>,

    /// URL of an HTTP proxy for requests to the store. If the proxy needs a login, set HTTPS_PROXY in template.pod.env from a
    /// Secret instead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(
        length(max = 512),
        regex(pattern = r"^http://([A-Za-z0-9][-A-Za-z0-9_.]*|\[[0-9A-Fa-f:.]+\])(:[0-9]{1,5})?/?$")
    )]
    pub proxy: Option<String>,

    /// Backs up the whole cluster to the bucket, including the topics without remote.storage.enable and the offsets of groups.
    /// The condition BackedUp says whether the backup is current. A change restarts the brokers one by one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub all_topics: bool,

    /// Fills a new Cluster from the bucket of another one, which is only read. Clients cannot connect until the condition
    /// Restored is true. On a Cluster that already contains data, this field has no effect and restarts no broker.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore_from: Option<RestoreFrom>,
}

impl TieredStorage {
    /// The names of the Secrets that the brokers mount for the store.
    pub fn secrets(&self) -> impl Iterator<Item = &String> {
        self.credentials_secret.iter().chain(&self.ca_secret)
    }
}

/// Where a request to an S3 server names the bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum AddressingStyle {
    /// At the beginning of the path.
    Path,
    /// At the beginning of the host name.
    VirtualHosted,
}

/// How an S3 server verifies that an upload has arrived intact.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum UploadChecksum {
    /// A CRC-64/NVME in a header, which takes little processor time.
    Crc64Nvme,
    /// A SHA-256 in the signature of the request, which needs no checksum header.
    Sha256,
}

/// The backup from which a new Cluster is restored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RestoreFrom {
    /// The value of tieredStorage.url in the Cluster that wrote the backup. The new Cluster may use the same URL.
    #[schemars(
        length(max = 255),
        regex(pattern = r"^(s3|gs|az)://[A-Za-z0-9][-A-Za-z0-9_.]{0,221}(/[-A-Za-z0-9_=][-A-Za-z0-9_=.]*)*/?$")
    )]
    pub url: String,

    /// Kafka cluster id of the Cluster that wrote the backup. Required if the URL contains backups of several clusters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64), regex(pattern = r"^[-A-Za-z0-9_]+$"))]
    pub cluster_id: Option<String>,

    /// Number of the snapshot to restore, as `odradek backup list` shows it. Defaults to the newest snapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0))]
    pub snapshot: Option<i64>,

    /// Continues without the records that are lost because of missing or damaged objects. By default the restore stops, and the
    /// condition Restored names the partitions and the offsets.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub accept_loss: Option<bool>,

    /// URL of the server that stores the backup. Defaults to tieredStorage.endpoint if both buckets have the same URL scheme.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(
        length(max = 512),
        regex(
            pattern = r"^https?://([A-Za-z0-9][-A-Za-z0-9_.]*|\[[0-9A-Fa-f:.]+\])(:[0-9]{1,5})?(/[-A-Za-z0-9_./]*)?$"
        )
    )]
    pub endpoint: Option<String>,

    /// Region of the backup's S3 bucket. Defaults to tieredStorage.region if both buckets have the same URL scheme.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 63), regex(pattern = r"^[A-Za-z0-9][-A-Za-z0-9_.]*$"))]
    pub region: Option<String>,

    /// Where requests to the backup's S3 server name the bucket. Defaults to tieredStorage.addressingStyle if both buckets
    /// have the same endpoint.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub addressing_style: Option<AddressingStyle>,

    /// Secret with credentials that may read and list the backup. Defaults to tieredStorage.credentialsSecret. With another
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
