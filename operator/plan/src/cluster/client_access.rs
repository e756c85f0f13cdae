// SPDX-License-Identifier: Apache-2.0
//! What Users need to know of a Cluster's listeners, authorization and clients CA. Does no I/O.

use std::time::Duration;

use kube_core::ResourceExt;
use odradek_crds::cluster::{Cluster, Listener, ListenerStatus, ListenerType};
use odradek_crds::http_service::ServiceStatus;
use odradek_crds::names;
use odradek_crds::security::AuthenticationType;
use odradek_security::sasl::ScramMechanism;
use serde_json::json;

use super::authority_source::AuthoritySource;
use crate::fingerprint;

/// A listener as its clients see it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ClientListener {
    /// Name of the listener.
    pub name: String,
    /// Value of the client setting `bootstrap.servers`.
    pub bootstrap_servers: String,
    /// How clients authenticate.
    pub authentication: ListenerAuthentication,
    /// Whether connections are encrypted.
    pub tls: bool,
    /// Certificates of the authority in PEM format, if connections are encrypted.
    pub ca: Option<String>,
    /// The schema registry of the Cluster, if it has one.
    pub registry: Option<ClientService>,
    /// The REST proxy of the Cluster, if it has one.
    pub rest_proxy: Option<ClientService>,
}

/// An HTTP service as the clients of a listener see it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ClientService {
    /// Its address, without a `/` at the end.
    pub url: String,
    /// The authentication of the listener that checks the logins at the service.
    pub authentication: ListenerAuthentication,
    /// Certificates of the authority in PEM format; `None` without TLS, and for the address of an Ingress.
    pub ca: Option<String>,
}

impl ClientListener {
    /// Value of the client setting `sasl.mechanism`; `None` if the listener has no SASL.
    pub fn mechanism(&self) -> Option<&'static str> {
        match self.authentication {
            ListenerAuthentication::None | ListenerAuthentication::Certificate => None,
            ListenerAuthentication::Scram(mechanism) => Some(mechanism.name()),
            ListenerAuthentication::Plain => Some("PLAIN"),
            ListenerAuthentication::Token | ListenerAuthentication::ServiceAccount => Some("OAUTHBEARER"),
        }
    }

    /// Value of the client setting `security.protocol`.
    pub fn security_protocol(&self) -> &'static str {
        match (self.mechanism().is_some(), self.tls) {
            (true, true) => "SASL_SSL",
            (true, false) => "SASL_PLAINTEXT",
            (false, true) => "SSL",
            (false, false) => "PLAINTEXT",
        }
    }
}

/// How the clients of a listener authenticate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ListenerAuthentication {
    /// Not at all.
    None,
    /// By a certificate.
    Certificate,
    /// By a password, with SCRAM.
    Scram(ScramMechanism),
    /// By a password that the client sends. It is checked against the same credentials as with SCRAM.
    Plain,
    /// By a token of an OAuth provider.
    Token,
    /// By the token of a pod's ServiceAccount.
    ServiceAccount,
}

/// The CA that signs the certificates of Users.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct ClientsAuthority {
    /// Name of the Secret with its key, in the namespace of the Cluster.
    pub secret: String,
    /// Name of the Secret with the certificates that the brokers trust, in the same namespace.
    pub published: String,
    /// How long certificates are valid, unless the User says otherwise.
    pub validity: Duration,
    /// How long before their end they are renewed, unless the User says otherwise.
    pub renewal: Duration,
}

/// The value of `blockedBy` while brokers lack a listener, or have it with another protocol.
pub(super) const AWAITS_ROLLOUT: &str = "not all brokers have restarted with this listener; see status.rollout";

/// Changes with each edit of a listener after which its clients need another protocol or another CA.
pub(super) fn security_hash(listener: &Listener) -> String {
    let login = listener.authentication.as_ref().map(|authentication| authentication.type_);
    fingerprint::of(&json!([listener.tls == Some(true), login, listener.own_certificate().is_some()]))
}

/// Whether brokers have yet to restart for this listener. Right after an edit, the status still describes the former spec.
pub(super) fn awaits_rollout(listener: &Listener, status: &ListenerStatus) -> bool {
    status.blocked_by.as_deref() == Some(AWAITS_ROLLOUT)
        || status.security_hash.as_ref().is_some_and(|hash| *hash != security_hash(listener))
}

/// The names of the listeners that have no address yet, or that not all brokers serve as the spec describes them.
pub(super) fn pending_listeners(cluster: &Cluster) -> Vec<String> {
    let known = cluster.status.as_ref().map_or_default(|status| status.listeners.as_slice());
    let pending = cluster.spec.listeners.iter().filter(|listener| {
        let status = known.iter().find(|status| status.name == listener.name);
        status.is_none_or(|status| status.bootstrap_servers.is_empty() || awaits_rollout(listener, status))
    });
    pending.map(|listener| listener.name.clone()).collect()
}

/// The listeners whose addresses are known, in the order of the spec.
pub fn listeners(cluster: &Cluster) -> Vec<ClientListener> {
    let Some(known) = &cluster.status else { return Vec::new() };
    let listeners = cluster.spec.listeners.iter().filter_map(|listener| {
        let status = known
            .listeners
            .iter()
            .find(|status| status.name == listener.name && !status.bootstrap_servers.is_empty())?;
        let has_tls = listener.tls == Some(true);
        Some(ClientListener {
            name: listener.name.clone(),
            bootstrap_servers: status.bootstrap_servers.clone(),
            authentication: authentication(listener),
            tls: has_tls,
            ca: (has_tls && !status.certificates.is_empty()).then(|| status.certificates.concat()),
            registry: known.schema_registry.as_ref().and_then(|status| service(cluster, status, listener)),
            rest_proxy: known.rest_proxy.as_ref().and_then(|status| service(cluster, status, listener)),
        })
    });
    listeners.collect()
}

fn service(cluster: &Cluster, status: &ServiceStatus, of_clients: &Listener) -> Option<ClientService> {
    let of_logins = cluster.spec.listeners.iter().find(|listener| listener.name == status.listener)?;
    let (url, ca) = match &status.public_url {
        Some(url) if of_clients.type_ != ListenerType::Internal => (url, None),
        _ => (&status.url, (!status.certificates.is_empty()).then(|| status.certificates.concat())),
    };
    Some(ClientService { url: url.trim_end_matches('/').to_owned(), authentication: authentication(of_logins), ca })
}

fn authentication(listener: &Listener) -> ListenerAuthentication {
    match listener.authentication.as_ref().map(|authentication| authentication.type_) {
        None => ListenerAuthentication::None,
        Some(AuthenticationType::Tls) => ListenerAuthentication::Certificate,
        Some(AuthenticationType::ScramSha512) => ListenerAuthentication::Scram(ScramMechanism::Sha512),
        Some(AuthenticationType::ScramSha256) => ListenerAuthentication::Scram(ScramMechanism::Sha256),
        Some(AuthenticationType::Plain) => ListenerAuthentication::Plain,
        Some(AuthenticationType::OAuth) => ListenerAuthentication::Token,
        Some(AuthenticationType::ServiceAccount) => ListenerAuthentication::ServiceAccount,
    }
}

/// Names of the super users, whom no ACL restricts.
pub fn super_users(cluster: &Cluster) -> Vec<String> {
    cluster.spec.authorization.as_ref().map_or_default(|authorization| authorization.super_users.clone())
}

/// The CA that signs the certificates of Users.
pub fn clients_authority(cluster: &Cluster) -> ClientsAuthority {
    let (source, _) = AuthoritySource::new(cluster.spec.clients_ca.as_ref(), None);
    let name = cluster.name_any();
    ClientsAuthority {
        secret: source.secret.unwrap_or_else(|| names::clients_ca(&name)),
        published: names::clients_ca_certificate(&name),
        validity: source.validity,
        renewal: source.renewal,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listeners_have_what_their_clients_need() {
        let yaml = "
apiVersion: odradek.dev/v1alpha1
kind: Cluster
metadata: {name: events, namespace: kafka}
spec:
  version: 0.1.0
  replicas: 1
  listeners:
  - {name: tls, port: 9093, type: internal, tls: true, authentication: {type: scram-sha-512}}
  - {name: pending, port: 9094, type: internal}
  storage: {type: ephemeral}
  authorization: {type: simple, superUsers: [admin]}
  clientsCa: {generate: false, secretName: company-ca, validityDays: 10, renewalDays: 1}
status:
  listeners:
  - {name: tls, bootstrapServers: 'events-bootstrap.kafka.svc:9093', certificates: [A, B]}
";
        let cluster: Cluster = serde_yaml::from_str(yaml).unwrap();
        assert_eq!(
            listeners(&cluster),
            [ClientListener {
                name: "tls".into(),
                bootstrap_servers: "events-bootstrap.kafka.svc:9093".into(),
                authentication: ListenerAuthentication::Scram(ScramMechanism::Sha512),
                tls: true,
                ca: Some("AB".into()),
                registry: None,
                rest_proxy: None,
            }]
        );
        assert_eq!(super_users(&cluster), ["admin"]);
        let authority = clients_authority(&cluster);
        assert_eq!((authority.secret.as_str(), authority.validity), ("company-ca", Duration::from_hours(240)));
        assert_eq!(authority.published, "events-clients-ca-cert");
    }
}
