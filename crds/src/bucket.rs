// SPDX-License-Identifier: Apache-2.0
//! `spec.bucket` of a Cluster, and `spec.storage` of a Capture. Types and validation rules only.
//!
//! The patterns admit only values that the brokers accept, since a broker does not start with an invalid one. They also keep
//! passwords out of the URLs, which every viewer of the Cluster can read.

// The schema derive repeats each struct inside of a function, where `pub` is unreachable.
#![allow(unreachable_pub)]

use kube_derive::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A bucket for the older records of topics and for backups, or for tables.
#[derive(KubeSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("!has(self.kmsKeyId) || self.url.startsWith('s3://')").message("kmsKeyId needs an s3:// URL; in other clouds, make it the default key of the bucket")
)]
pub struct Bucket {
    /// An existing bucket and an optional prefix: s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX. In a
    /// Cluster, it cannot change once the brokers have been able to write there.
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

    /// Region of an S3 bucket. Defaults to AWS_REGION in the pod's environment, or else to us-east-1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 63), regex(pattern = r"^[A-Za-z0-9][-A-Za-z0-9_.]*$"))]
    pub region: Option<String>,

    /// Where requests to an S3 server name the bucket: path, which is the default, or virtual-hosted for a server that wants
    /// the bucket in the host name. In both cases, endpoint does not include the bucket.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub addressing_style: Option<AddressingStyle>,

    /// Checksum with which an S3 server verifies uploads. Defaults to crc64nvme, or to sha256 if the
    /// server rejects or ignores it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checksum: Option<UploadChecksum>,

    /// Id, alias or ARN of the KMS key with which S3 encrypts new objects (SSE-KMS). Existing objects still need the key with
    /// which they were written. By default the bucket's own encryption applies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 2048), regex(pattern = r"^[-A-Za-z0-9_.:/]+$"))]
    pub kms_key_id: Option<String>,

    /// Secret with the credentials, such as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, GOOGLE_SERVICE_ACCOUNT_KEY, or
    /// AZURE_STORAGE_ACCOUNT_KEY. A change of its content needs no restart. Without a Secret, the pods use the workload
    /// identity that template.serviceAccount sets up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253), regex(pattern = r"^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$"))]
    pub credentials_secret: Option<String>,

    /// Secret whose ca.crt contains CAs to trust for the store, in addition to the public ones. A change of its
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
}

impl Bucket {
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

/// The bucket that the brokers have been given.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BucketStatus {
    /// The URL that the brokers use. It differs from spec.bucket.url while a change is refused.
    #[schemars(length(max = 255))]
    pub url: String,

    /// Whether the brokers have been able to write there. Until then spec.bucket can be corrected or removed.
    pub used: bool,
}
