// SPDX-License-Identifier: Apache-2.0
//! The REST proxy of a `Cluster`. Types and validation rules only.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::http_service::ReplicatedService;

/// The REST proxy of a Cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RestProxy {
    /// The fields that the schema registry has too.
    #[serde(flatten)]
    pub service: ReplicatedService,

    /// How consumer instances of API v2 commit offsets: when a client commits offset 5, confluent stores 6, and strimzi
    /// stores 5. Defaults to confluent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dialect: Option<Dialect>,

    /// The origins whose web pages may call the proxy (CORS), such as `https://shop.example.com`. Defaults to none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), extend("x-kubernetes-list-type" = "set"))]
    #[schemars(inner(length(max = 512), regex(pattern = r"^https?://[A-Za-z0-9.-]+(:[0-9]{1,5})?$")))]
    pub cors_origins: Vec<String>,

    /// Addresses or networks of your Ingress, such as 10.1.0.0/24. For requests from these addresses, failed logins are
    /// limited by the client address in X-Forwarded-For. Defaults to none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32), extend("x-kubernetes-list-type" = "set"))]
    #[schemars(inner(length(max = 49), regex(pattern = r"^[0-9A-Fa-f:.]+(/[0-9]{1,3})?$")))]
    pub trusted_proxies: Vec<String>,
}

/// The variant of API v2.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Dialect {
    /// Behaves like Confluent's REST Proxy.
    Confluent,
    /// Behaves like Strimzi's HTTP Bridge.
    Strimzi,
}
