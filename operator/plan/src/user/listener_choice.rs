// SPDX-License-Identifier: Apache-2.0
//! Chooses the listener that the Secret of a User describes. Does no I/O.
//!
//! The Secret records its listener in an annotation, which backups restore, so that adding or reordering listeners moves no
//! client. After an edit of that listener, the Secret keeps its connection settings until all brokers serve the new ones.

use k8s_openapi::api::core::v1::Secret;
use kube_core::ResourceExt;
use odradek_crds::{User, names};
use odradek_security::sasl::ScramMechanism;

use super::client_files::{self, BOOTSTRAP_SERVERS, CA, LIBRDKAFKA, Proof};
use super::plan::no_listener;
use crate::cluster::certificates::text_of;
use crate::cluster::client_access::{ClientListener, ListenerAuthentication};
use crate::cluster::reference::ReferencedCluster;
use crate::failure::ValidationError;

/// What the Secret of a User has to say about its listener.
#[derive(Debug)]
pub struct ListenerChoice {
    /// The listener for the files; `None` if no listener accepts the user.
    pub listener: Option<ClientListener>,
    /// Name of the listener that the User waits for, since not all brokers serve it yet.
    pub awaited: Option<String>,
    /// Value of [`names::LISTENER_ANNOTATION`] for the Secret. It changes only when a choice is final, and is empty until
    /// the first such choice.
    pub record: String,
    /// Why the user has no listener to connect to.
    pub obstacle: Option<ValidationError>,
}

/// Chooses the listener. `live` is the existing Secret.
pub fn choose(user: &User, proof: &Proof<'_>, cluster: &ReferencedCluster, live: Option<&Secret>) -> ListenerChoice {
    let ReferencedCluster { listeners, pending_listeners: pending, .. } = cluster;
    let named = user.annotations().get(names::LISTENER_ANNOTATION);
    let kept = named.or_else(|| live?.annotations().get(names::LISTENER_ANNOTATION)).cloned().unwrap_or_default();
    let candidates = client_files::candidates(user, listeners);
    let current = candidates.iter().find(|of| of.name == kept && proof.is_accepted(of.authentication));
    // After a change of the User's type of authentication, the files say nothing about the listener that it needs.
    let former =
        live.and_then(|live| read_listener(live, &kept)).filter(|former| proof.is_accepted(former.authentication));
    let mut safe = candidates.to_vec();
    safe.retain(|listener| former.as_ref().is_none_or(|former| protection(listener) >= protection(former)));
    let target = current.or_else(|| client_files::listener(proof, &safe));
    let awaited = target.map(|target| target.name.clone()).filter(|name| pending.contains(name));
    let without_address = pending.iter().find(|name| listeners.iter().all(|listener| listener.name != **name));

    if let Some(former) = former {
        // Right after a listener was renamed, its successor has no address.
        let successor = without_address.filter(|_| target.is_none());
        let awaited = awaited.as_ref().or(pending.iter().find(|name| **name == kept)).or(successor).cloned();
        let obstacle = client_files::listener(proof, candidates).filter(|_| target.is_none()).map(less_secure);
        if awaited.is_some() || obstacle.is_some() {
            let listener = Some(refreshed(former, target, listeners));
            return ListenerChoice { listener, awaited, record: kept, obstacle };
        }
    }
    // The first listener of a new Cluster may still wait for its load balancer, and must not lose its Users for that.
    let record = target.filter(|_| without_address.is_none()).map_or(kept, |target| target.name.clone());
    ListenerChoice {
        listener: target.cloned(),
        awaited,
        record,
        obstacle: target.is_none().then(|| no_listener(proof)),
    }
}

/// Ranks listeners by what they hide from the network: nothing, the password, or everything.
fn protection(listener: &ClientListener) -> u8 {
    if listener.tls { 2 } else { u8::from(listener.authentication != ListenerAuthentication::Plain) }
}

fn less_secure(other: &ClientListener) -> ValidationError {
    let (name, annotation) = (&other.name, names::LISTENER_ANNOTATION);
    let message = format!(
        "this User's listener was removed or no longer accepts it, and listener {name} is less secure; add a listener \
         with TLS to the Cluster, or annotate the User with {annotation}={name}"
    );
    ValidationError { reason: "NoListener", message }
}

/// The `former` listener with the current HTTP services and CAs. Each step of the replacement of a CA keeps one certificate,
/// which identifies the listeners with the same CA.
fn refreshed(former: ClientListener, target: Option<&ClientListener>, listeners: &[ClientListener]) -> ClientListener {
    let is_trusted = |pem: &str| former.ca.as_ref().is_some_and(|trusted| trusted.contains(pem.trim()));
    let has_same_ca = |listener: &&ClientListener| {
        listener.ca.as_ref().is_some_and(|ca| ca.trim().split_terminator("-----END CERTIFICATE-----").any(is_trusted))
    };
    let with_same_ca = listeners.iter().filter(has_same_ca).max_by_key(|listener| listener.name == former.name);
    let (ca, current) = (with_same_ca.unwrap_or(&former).ca.clone(), target.or(listeners.first()));
    ClientListener {
        ca,
        registry: current.and_then(|current| current.registry.clone()),
        rest_proxy: current.and_then(|current| current.rest_proxy.clone()),
        ..former
    }
}

/// The listener as the files of a Secret describe it, without the HTTP services.
fn read_listener(live: &Secret, name: &str) -> Option<ClientListener> {
    let settings = text_of(live, LIBRDKAFKA)?;
    let setting = |start: &str| settings.lines().find_map(|line| line.strip_prefix(start));
    let authentication = match setting("sasl.mechanism=") {
        None => ListenerAuthentication::Certificate,
        Some("PLAIN") => ListenerAuthentication::Plain,
        Some(other) => ListenerAuthentication::Scram(ScramMechanism::ALL.into_iter().find(|of| of.name() == other)?),
    };
    Some(ClientListener {
        name: name.to_owned(),
        bootstrap_servers: text_of(live, BOOTSTRAP_SERVERS)?,
        authentication,
        tls: setting("security.protocol=")?.ends_with("SSL"),
        ca: text_of(live, CA),
        registry: None,
        rest_proxy: None,
    })
}
