// SPDX-License-Identifier: Apache-2.0
//! Builds the parts of a broker's configuration file for certificates, authentication and authorization.
//! `broker/assembly/src/config/listener.rs` defines the format.

use std::collections::BTreeMap;

use odradek_crds::cluster::Listener;
use odradek_crds::security::{AuthenticationType, OAuth};
use serde::Serialize;
use serde_json::{Value, json};

use crate::cluster::certificates::{OPERATOR_KEYS_FILE, listener_files};
use crate::cluster::pod_layout::CERTIFICATES_FOLDER;
use crate::cluster::validated::ValidatedCluster;

/// File with the broker's certificate.
pub(super) const CERTIFICATE_FILE: &str = "tls.crt";
/// File with its key.
pub(super) const KEY_FILE: &str = "tls.key";
/// File with the CA certificates that sign for brokers.
pub(super) const AUTHORITY_FILE: &str = "ca.crt";
/// File with the certificates of the clients CA.
pub(super) const CLIENTS_AUTHORITY_FILE: &str = "clients-ca.crt";

/// Settings that `spec.authorization` determines.
const AUTHORIZER: &str = "authorizer.class.name";
const SUPER_USERS: &str = "super.users";

/// The certificates of a listener.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Tls {
    certificate: String,
    key: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    client_ca: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    client_auth: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    operator_keys: Option<String>,
}

/// How clients authenticate themselves by SASL.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Sasl {
    mechanisms: [&'static str; 1],
    #[serde(skip_serializing_if = "Option::is_none")]
    oauth_bearer: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    service_accounts: Option<Value>,
}

/// The file in the folder of certificates with the CAs of a listener's OAuth provider.
pub(super) fn provider_authority_file(listener: &str) -> String {
    format!("oauth-{listener}-ca.crt")
}

/// The keys of the broker's file are the fields of the spec, except for two.
fn oauth_bearer(listener: &str, provider: &OAuth) -> Value {
    let mut keys = json!(OAuth { jwks_uri: None, ca_secret: None, ..provider.clone() });
    if let Some(url) = &provider.jwks_uri {
        keys["keys"] = json!(url);
    }
    if provider.ca_secret.is_some() {
        keys["keysCa"] = json!(path(&provider_authority_file(listener)));
    }
    keys
}

fn path(file: &str) -> String {
    format!("{CERTIFICATES_FOLDER}/{file}")
}

/// TLS that asks for certificates of a CA, or for none.
fn tls(authority: Option<&str>) -> Tls {
    Tls {
        certificate: path(CERTIFICATE_FILE),
        key: path(KEY_FILE),
        client_ca: authority.map(path),
        client_auth: authority.and(Some("required")),
        operator_keys: None,
    }
}

/// The private listener: brokers and the operator have certificates of the cluster CA.
pub(super) fn private() -> Tls {
    Tls { operator_keys: Some(path(OPERATOR_KEYS_FILE)), ..tls(Some(AUTHORITY_FILE)) }
}

/// A listener for clients. `audience` is what the tokens of ServiceAccounts must name.
pub(super) fn of(listener: &Listener, audience: &str) -> (Option<Tls>, Option<Sasl>) {
    let type_ = listener.authentication.as_ref().map(|authentication| authentication.type_);
    let authority = (type_ == Some(AuthenticationType::Tls)).then_some(CLIENTS_AUTHORITY_FILE);
    let mut tls = (listener.tls == Some(true)).then(|| tls(authority));
    if let Some(tls) = tls.as_mut().filter(|_| listener.own_certificate().is_some()) {
        [tls.certificate, tls.key] = listener_files(&listener.name).map(|file| path(&file));
    }
    let mechanism = match type_ {
        None | Some(AuthenticationType::Tls) => return (tls, None),
        Some(AuthenticationType::ScramSha512) => "SCRAM-SHA-512",
        Some(AuthenticationType::ScramSha256) => "SCRAM-SHA-256",
        Some(AuthenticationType::Plain) => "PLAIN",
        Some(AuthenticationType::OAuth | AuthenticationType::ServiceAccount) => "OAUTHBEARER",
    };
    let oauth_bearer = listener.oauth().map(|provider| oauth_bearer(&listener.name, provider));
    let service_accounts = (type_ == Some(AuthenticationType::ServiceAccount)).then(|| json!({"audience": audience}));
    (tls, Some(Sasl { mechanisms: [mechanism], oauth_bearer, service_accounts }))
}

/// The value of `super.users`, which may be empty; `None` if a broker with these settings checks no ACLs.
pub(super) fn super_users(mut settings: BTreeMap<String, String>) -> Option<String> {
    settings.contains_key(AUTHORIZER).then(|| settings.remove(SUPER_USERS).unwrap_or_default())
}

/// Kafka's settings with those of the authorizer. `config` may be that of the current file, which has former ones.
pub(super) fn with_authorization(
    config: &BTreeMap<String, String>,
    valid: &ValidatedCluster,
) -> BTreeMap<String, String> {
    let mut config = config.clone();
    config.remove(AUTHORIZER);
    config.remove(SUPER_USERS);
    if let Some(authorization) = &valid.authorization {
        let class = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
        config.insert(AUTHORIZER.to_owned(), class.to_owned());
        let users = authorization
            .super_users
            .iter()
            .map(|user| if user.starts_with("User:") { user.clone() } else { format!("User:{user}") });
        let users = users.collect::<Vec<_>>().join(";");
        if !users.is_empty() {
            config.insert(SUPER_USERS.to_owned(), users);
        }
    }
    config
}
