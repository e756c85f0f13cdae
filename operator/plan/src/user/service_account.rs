// SPDX-License-Identifier: Apache-2.0
//! Builds the ConfigMap of a User for a ServiceAccount: the settings with which a pod's clients log in. Does no I/O.
//!
//! The files contain no secret. A pod projects them into [`FOLDER`], together with its token.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube_core::{Resource, ResourceExt};
use odradek_crds::{User, names};
use odradek_security::acl::Permission;

use super::client_files::{self, BOOTSTRAP_SERVERS, CA, LIBRDKAFKA};
use super::validate::{DesiredUser, cluster_key};
use crate::OPERATOR;
use crate::cluster::client_access::{ClientListener, ListenerAuthentication};
use crate::cluster::client_properties::{self, PROPERTIES, lines, trust_store};
use crate::cluster::reference::ReferencedCluster;
use crate::failure::ValidationError;
use crate::ownership::Ownership;
use crate::pause::{CONFIG_MAP_OUTDATED, Observation};

/// Where a pod mounts the files. Java needs the absolute path of the token.
pub const FOLDER: &str = "/var/run/odradek";

/// Reason while the ServiceAccount of a User does not exist.
pub const NO_SERVICE_ACCOUNT: &str = "NoServiceAccount";

/// The listener for the files: the one that the User names, or else the one in the `live` ConfigMap, or else the first one.
pub fn listener<'a>(
    user: &User,
    cluster: &'a ReferencedCluster,
    live: Option<&ConfigMap>,
) -> Option<&'a ClientListener> {
    let kept = live.and_then(|live| live.annotations().get(names::LISTENER_ANNOTATION));
    let candidates = client_files::candidates(user, &cluster.listeners).iter();
    let accepting = candidates.filter(|listener| listener.authentication == ListenerAuthentication::ServiceAccount);
    accepting.min_by_key(|listener| Some(&listener.name) != kept)
}

/// Why the pods of a User cannot log in, although the brokers match its spec.
pub fn obstacle(desired: &DesiredUser, has_listener: bool) -> Option<ValidationError> {
    let (reason, message) = if !has_listener {
        (
            "NoListener",
            "the Cluster has no listener with authentication by service-account; add one to its spec.listeners",
        )
    } else if !desired.acls.iter().any(|acl| acl.permission == Permission::Allow) {
        ("NoPermissions", "a ServiceAccount can log in only if it has a permission; add a role to spec.authorization")
    } else {
        return None;
    };
    Some(ValidationError { reason, message: message.to_owned() })
}

/// Checks whether the pods of a paused User can reach a listener with its `live` ConfigMap.
pub fn observe(user: &User, cluster: &ReferencedCluster, live: Option<&ConfigMap>) -> Observation {
    let servers = live.and_then(|live| live.data.as_ref()?.get(BOOTSTRAP_SERVERS));
    if listener(user, cluster, live).is_some_and(|listener| servers == Some(&listener.bootstrap_servers)) {
        return Observation::Works;
    }
    let message = "the ConfigMap was deleted, or no longer fits a listener of the Cluster; end the pause to update it";
    Observation::Broken(CONFIG_MAP_OUTDATED, message.into())
}

/// Recognizes the ConfigMap of a User, even if a backup has restored it without its owner.
///
/// # Panics
/// Panics if the User has no uid. The API server gives one to every object.
pub fn ownership(user: &User) -> Ownership {
    let owner = user.controller_owner_ref(&()).expect("objects of the API server have a uid");
    Ownership::ControlledOrLabelled(owner, names::USER_LABEL)
}

/// The ConfigMap has the name of the User, and is deleted with it.
pub fn config_map(user: &User, listener: &ClientListener) -> ConfigMap {
    let labels = [("app.kubernetes.io/managed-by", OPERATOR.to_owned()), (names::USER_LABEL, user.name_any())];
    ConfigMap {
        metadata: ObjectMeta {
            name: Some(user.name_any()),
            namespace: user.namespace(),
            labels: Some(labels.map(|(name, value)| (name.to_owned(), value)).into()),
            annotations: Some([(names::LISTENER_ANNOTATION.to_owned(), listener.name.clone())].into()),
            owner_references: Some(user.controller_owner_ref(&()).into_iter().collect()),
            ..ObjectMeta::default()
        },
        data: Some(files(user, listener).into_iter().map(|(name, text)| (name.to_owned(), text)).collect()),
        ..ConfigMap::default()
    }
}

/// Whether the ConfigMap is for this listener, but has other certificates to trust.
pub fn has_other_authority(live: &ConfigMap, listener: &ClientListener) -> bool {
    let file = |name: &str| live.data.as_ref()?.get(name);
    file(BOOTSTRAP_SERVERS) == Some(&listener.bootstrap_servers) && file(CA) != listener.ca.as_ref()
}

fn files(user: &User, listener: &ClientListener) -> BTreeMap<&'static str, String> {
    const JAVA: &str = "org.apache.kafka.common.security.oauthbearer";
    let (servers, token, ca) = (&listener.bootstrap_servers, format!("{FOLDER}/token"), format!("{FOLDER}/{CA}"));
    let common = [
        ("bootstrap.servers", servers.clone()),
        ("security.protocol", listener.security_protocol().to_owned()),
        ("sasl.mechanism", "OAUTHBEARER".to_owned()),
    ];
    let mut java = common.to_vec();
    java.extend([
        ("sasl.jaas.config", format!("{JAVA}.OAuthBearerLoginModule required;")),
        ("sasl.login.callback.handler.class", format!("{JAVA}.OAuthBearerLoginCallbackHandler")),
        ("sasl.oauthbearer.token.endpoint.url", format!("file://{token}")),
        // The default class needs the library jose4j.
        ("sasl.oauthbearer.jwt.validator.class", format!("{JAVA}.ClientJwtValidator")),
    ]);
    // librdkafka cannot send a token from a file. It posts the file to the listener, which returns it.
    let mut librdkafka = common.to_vec();
    librdkafka.extend([
        ("sasl.oauthbearer.method", "oidc".to_owned()),
        ("sasl.oauthbearer.grant.type", "urn:ietf:params:oauth:grant-type:jwt-bearer".to_owned()),
        ("sasl.oauthbearer.assertion.file", token),
        (
            "sasl.oauthbearer.token.endpoint.url",
            format!("https://{}/token", servers.split(',').next().unwrap_or_default()),
        ),
    ]);
    let cluster = cluster_key(user);
    let audience = names::token_audience(&cluster.name, &cluster.namespace);
    let mut files = BTreeMap::from([(BOOTSTRAP_SERVERS, servers.clone()), ("audience", audience)]);
    if let Some(certificates) = &listener.ca {
        java.extend(trust_store(certificates));
        librdkafka.extend([("ssl.ca.location", ca.clone()), ("https.ca.location", ca)]);
        files.insert(CA, certificates.clone());
    }
    let usable = [ListenerAuthentication::None, ListenerAuthentication::ServiceAccount];
    java.extend(
        listener.registry.iter().filter(|of| usable.contains(&of.authentication)).flat_map(client_properties::registry),
    );
    files.extend([(PROPERTIES, lines(&java)), (LIBRDKAFKA, lines(&librdkafka))]);
    files
}
