// SPDX-License-Identifier: Apache-2.0
//! The fields of a `Cluster` for certificates, authentication and authorization. Types and validation rules only.

// The schema derive repeats each struct inside of a function, where `pub` is unreachable.
#![allow(unreachable_pub)]

use kube_derive::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A certificate authority (CA).
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("(has(self.generate) && !self.generate) == has(self.secretName)").message("an own CA needs generate: false and secretName"),
    validation = Rule::new("(has(self.renewalDays) ? self.renewalDays : 30) < (has(self.validityDays) ? self.validityDays : 365)").message("renewalDays (30 by default) must be less than validityDays (365 by default)")
)]
pub struct CertificateAuthority {
    /// Whether the operator creates the CA. Defaults to true.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub generate: Option<bool>,

    /// How many days the CA and the certificates that it signs are valid. Defaults to 365.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 2, max = 3650))]
    pub validity_days: Option<i32>,

    /// How many days before expiry the CA and its certificates are renewed. Defaults to 30.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 3649))]
    pub renewal_days: Option<i32>,

    /// Secret that contains your own CA: its certificate in tls.crt and its key in tls.key. If the certificates to
    /// trust differ from tls.crt, put them in ca.crt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253), regex(pattern = r"^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$"))]
    pub secret_name: Option<String>,
}

/// How the clients of a listener authenticate themselves.
#[derive(KubeSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("(self.type == 'oauth') == has(self.oauth)").message("type oauth and the field oauth need each other"))]
pub struct ListenerAuthentication {
    /// tls uses a certificate signed by the clients CA; scram-sha-512, scram-sha-256 and plain use a password; oauth
    /// uses a token.
    #[serde(rename = "type")]
    pub type_: AuthenticationType,

    /// The provider of the tokens.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub oauth: Option<OAuth>,
}

/// How clients authenticate themselves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum AuthenticationType {
    /// By a certificate.
    #[serde(rename = "tls")]
    Tls,
    /// By a password that is not sent (SCRAM).
    #[serde(rename = "scram-sha-512")]
    ScramSha512,
    /// As `ScramSha512`, with another hash.
    #[serde(rename = "scram-sha-256")]
    ScramSha256,
    /// By a password that is sent.
    #[serde(rename = "plain")]
    Plain,
    /// By a token of an OAuth provider.
    #[serde(rename = "oauth")]
    OAuth,
}

/// An OAuth provider, and which of its tokens are accepted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct OAuth {
    /// URL of the provider's keys (JWKS).
    #[schemars(length(max = 2048), regex(pattern = r"^https?://.+"))]
    pub jwks_uri: String,
    /// The issuer that a token must have.
    #[schemars(length(min = 1, max = 2048))]
    pub issuer: String,
    /// Accepted audiences. A token must name at least one.
    #[schemars(length(min = 1, max = 16), inner(length(min = 1, max = 256)), extend("x-kubernetes-list-type" = "set"))]
    pub audience: Vec<String>,
}

/// What clients may do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Authorization {
    /// With simple, access control lists decide what clients may do.
    #[serde(rename = "type")]
    pub type_: AuthorizationType,

    /// Users with all permissions, by user name or by certificate subject, such as CN=admin.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(min = 1, max = 256), regex(pattern = r"^[^;]+$")), extend("x-kubernetes-list-type" = "set"))]
    pub super_users: Vec<String>,
}

/// The authorization that the brokers apply. It lags behind spec.authorization until all brokers have restarted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AuthorizationStatus {
    /// Which brokers check access control lists.
    pub enforced_by: EnforcedBy,

    /// The super users of the spec, and the former ones that a broker may still have. No User can have one of these names.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    // Enough for the lists of 16 different specs during one rollout.
    #[schemars(length(max = 1024), inner(length(max = 256)), extend("x-kubernetes-list-type" = "atomic"))]
    pub super_users: Vec<String>,
}

/// Which brokers check access control lists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
pub enum EnforcedBy {
    /// All brokers check them.
    AllBrokers,
    /// The brokers differ, or one of them is about to restart with another setting.
    SomeBrokers,
    /// All clients have full access.
    NoBroker,
}

/// How permissions are determined.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum AuthorizationType {
    /// By Kafka's access control lists.
    Simple,
}
