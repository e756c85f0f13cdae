// SPDX-License-Identifier: Apache-2.0
//! The console of a `Cluster`. Types and validation rules only.
//!
//! Rules that depend on the listeners are checked by the operator instead, so that the API server never rejects a
//! change to the brokers because of the console.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::http_service::ServiceWorkload;
use crate::user::SecretKeyRef;

/// The web console of a Cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Console {
    /// Name of the listener whose accounts are used to log in. Defaults to one with oauth if oidc is set, otherwise one
    /// with passwords, or else one without authentication. Prefers internal listeners. An existing console keeps its
    /// current listener.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 11))]
    pub listener: Option<String>,

    /// Whether visitors may make the changes that their account permits. Defaults to false: the console is read-only.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub allow_changes: Option<bool>,

    /// Whether the console shows the contents of records. Defaults to true.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub show_records: Option<bool>,

    /// Parts of records that the console hides, each as TOPICS:FIELDS, such as customers*:value.card,value.iban.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(max = 1024), regex(pattern = r"^[^:]+:.+$")), extend("x-kubernetes-list-type" = "set"))]
    pub masks: Vec<String>,

    /// The address at which browsers reach the console through your Ingress, such as `https://kafka.example.com`.
    /// A path belongs in basePath.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 512), regex(pattern = r"^https?://[^/?#@ ]+/?$"))]
    pub public_url: Option<String>,

    /// The path below which the console is served, such as `/kafka`. Your Ingress must pass it on unchanged. Defaults
    /// to the root.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 128), regex(pattern = r"^(/[A-Za-z0-9][A-Za-z0-9._-]*)+$"))]
    pub base_path: Option<String>,

    /// For a listener without authentication: whether everyone who reaches the Service may use the console. Defaults to
    /// false: it is reachable only with kubectl port-forward.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub allow_anonymous: Option<bool>,

    /// Login through an OpenID Connect provider, for a listener with authentication by oauth.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub oidc: Option<Oidc>,

    /// Whether the console serves HTTPS, with a certificate signed by the cluster CA. Defaults to false.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<bool>,

    /// The fields that all HTTP services have.
    #[serde(flatten)]
    pub workload: ServiceWorkload,
}

/// The console as a client of an OpenID Connect provider.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Oidc {
    /// URL of the provider. Defaults to the issuer of the listener.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 2048), regex(pattern = r"^https://.+"))]
    pub issuer: Option<String>,

    /// The id that the provider has given to the console.
    #[schemars(length(min = 1, max = 256))]
    pub client_id: String,

    /// The Secret key that contains the client secret, in the Cluster's namespace. If unset, the console is a public
    /// client.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_secret_ref: Option<SecretKeyRef>,

    /// The scopes to request, separated by spaces. For these scopes, the provider must issue an access token with an
    /// audience that the listener accepts. Defaults to openid profile.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 1024))]
    pub scope: Option<String>,
}
