// SPDX-License-Identifier: Apache-2.0
//! The fields of a `Cluster` for certificates, authentication and authorization. Types and validation rules only.

// The schema derive repeats each struct inside of a function, where `pub` is unreachable.
#![allow(unreachable_pub)]

use kube_derive::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A name, or a path of up to eight names in brackets. The brokers accept each text that matches.
const CLAIM_PATTERN: &str = r"^([!-#%-Z^-~]([ -~]*[!-~])?|\[[!-&(-Z^-~]+\](\.?\[[!-&(-Z^-~]+\]){0,7})$";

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
    /// uses a token of an OAuth provider; service-account uses the token of a pod's ServiceAccount.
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
    /// By a token that the kubelet projects into a pod.
    #[serde(rename = "service-account")]
    ServiceAccount,
}

impl AuthenticationType {
    /// Whether clients log in with tokens, which the operator cannot issue.
    pub fn uses_tokens(self) -> bool {
        matches!(self, Self::OAuth | Self::ServiceAccount)
    }
}

/// An OAuth provider, and which of its tokens are accepted.
#[derive(KubeSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("has(self.jwksUri) || self.issuer.startsWith('https://') || self.issuer.startsWith('http://')").message("jwksUri is required unless the issuer is a URL"),
    validation = Rule::new("has(self.groupsClaim) || !has(self.groupsPrefix)").message("groupsPrefix needs groupsClaim"),
    validation = Rule::new("has(self.fallbackUserNameClaim) || !has(self.fallbackUserNamePrefix)").message("fallbackUserNamePrefix needs fallbackUserNameClaim")
)]
pub struct OAuth {
    /// URL of the provider's keys (JWKS). Defaults to the one in the issuer's discovery document.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 2048), regex(pattern = r"^https?://.+"))]
    pub jwks_uri: Option<String>,
    /// The issuer that a token must have.
    #[schemars(length(min = 1, max = 2048))]
    pub issuer: String,
    /// Accepted audiences. A token must name at least one.
    #[schemars(length(min = 1, max = 16), inner(length(min = 1, max = 256)), extend("x-kubernetes-list-type" = "set"))]
    pub audience: Vec<String>,

    /// Secret whose entry ca.crt contains the CAs that sign the provider's certificate. The console uses it too. Defaults to
    /// the public CAs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253), regex(pattern = r"^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$"))]
    pub ca_secret: Option<String>,

    /// The claim with the user's name: a name such as email, or a path such as `[user].[name]`. Defaults to sub. Choose one
    /// that people cannot edit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 256), regex(pattern = CLAIM_PATTERN))]
    pub user_name_claim: Option<String>,

    /// Text before each of these names. It keeps them apart from the users of other listeners.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 64))]
    pub user_name_prefix: Option<String>,

    /// The claim with the name if a token lacks userNameClaim, such as client_id for the tokens of programs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 256), regex(pattern = CLAIM_PATTERN))]
    pub fallback_user_name_claim: Option<String>,

    /// Text before each name from fallbackUserNameClaim.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 64))]
    pub fallback_user_name_prefix: Option<String>,

    /// The claim with the user's groups, such as groups or `[realm_access].[roles]`. Teams and access control lists for
    /// Group:NAME apply only if this is set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 256), regex(pattern = CLAIM_PATTERN))]
    pub groups_claim: Option<String>,

    /// Text before the name of each group.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 64))]
    pub groups_prefix: Option<String>,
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
