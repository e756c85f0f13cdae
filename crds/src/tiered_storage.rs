// SPDX-License-Identifier: Apache-2.0
//! `spec.tieredStorage` of a Cluster. Types and validation rules only.
//!
//! The patterns admit only values that the brokers accept, since a broker does not start with an invalid one. They also keep
//! passwords out of the URLs, which every viewer of the Cluster can read.

// The schema derive repeats each struct inside of a function, where `pub` is unreachable.
#![allow(unreachable_pub)]

use kube_derive::KubeSchema;
use serde::{Deserialize, Serialize};

/// A bucket for the older records of topics.
#[derive(KubeSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("self.url == oldSelf.url").message("tieredStorage.url cannot change, since the bucket may hold the only copy of records; create another Cluster and copy the data"))]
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
}

impl TieredStorage {
    /// The names of the Secrets that the brokers mount for the store.
    pub fn secrets(&self) -> impl Iterator<Item = &String> {
        self.credentials_secret.iter().chain(&self.ca_secret)
    }
}
