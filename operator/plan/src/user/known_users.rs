// SPDX-License-Identifier: Apache-2.0
//! Maintains the list of users that User resources may have created on the brokers of a Cluster. Does no I/O.
//!
//! The list is a Secret in the Cluster's namespace. Each key stands for a user name, and its value is the namespace of
//! the User. A name is added before the user is created on the brokers. The operator can therefore revoke the access of
//! a deleted User later, even if no operator was running or no broker responded at the time of the deletion. As a
//! result, Users need no finalizer, which would block the deletion of their namespace.
//!
//! The list is a Secret and not a ConfigMap because write access to it is enough to prevent revocations. A Secret can
//! hold 10,000 users with names of 60 characters.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use odradek_crds::{User, names};
use serde_json::{Value, json};

use super::status;
use super::validate::{self, cluster_key};
use crate::OPERATOR;
use crate::cluster::reference::{self, ClusterState};
use crate::kafka::ClusterKey;

/// The Secret without any user. It is deleted with the Cluster.
pub fn secret(cluster: &ClusterKey, owner: &OwnerReference) -> Secret {
    Secret {
        metadata: ObjectMeta {
            name: Some(names::known_users(&cluster.name, &owner.uid)),
            namespace: Some(cluster.namespace.clone()),
            labels: Some([("app.kubernetes.io/managed-by".to_owned(), OPERATOR.to_owned())].into()),
            owner_references: Some(vec![owner.clone()]),
            ..ObjectMeta::default()
        },
        type_: Some("Opaque".into()),
        ..Secret::default()
    }
}

/// The key for a user. It must not have the `=` of a certificate's subject, and names of Users have no `_`.
fn key(username: &str) -> String {
    username.replace('=', "_")
}

/// The merge patch that adds these users with their namespaces. It changes no other entry.
pub fn addition(users: &BTreeMap<String, String>) -> Value {
    let entries: BTreeMap<String, &String> =
        users.iter().map(|(username, namespace)| (key(username), namespace)).collect();
    json!({"stringData": entries})
}

/// The merge patch that removes a user.
pub fn removal(username: &str) -> Value {
    json!({"data": {key(username): null}})
}

/// The listed users with their namespaces.
pub fn listed(secret: &Secret) -> BTreeMap<String, String> {
    let entries = secret.data.iter().flatten();
    let namespace = |value: &k8s_openapi::ByteString| String::from_utf8_lossy(&value.0).into_owned();
    entries.map(|(key, value)| (key.replace('_', "="), namespace(value))).collect()
}

/// The name of the User resources for a user.
pub fn resource_name(username: &str) -> &str {
    username.strip_prefix("CN=").unwrap_or(username)
}

/// Whether the User has access to the Cluster under this name.
pub fn has_access(user: &User, username: &str, cluster: &ClusterKey) -> bool {
    validate::is_managed_as(user, username) && remains_in(user, cluster)
}

fn remains_in(user: &User, cluster: &ClusterKey) -> bool {
    user.metadata.deletion_timestamp.is_none() && cluster_key(user) == *cluster
}

/// Whether one of these Users, which have the same name, has access under `username`, or is about to replace all that the brokers
/// have for it. Then it is not revoked. A successor that is paused, invalid, blocked or in a conflict must not keep the password of
/// a deleted User valid.
pub fn is_needed(users: &[Arc<User>], username: &str, cluster: &ClusterKey, state: &ClusterState) -> bool {
    let takes_over = |user: &Arc<User>| {
        let siblings: Vec<_> = users.iter().filter(|other| !Arc::ptr_eq(other, user)).cloned().collect();
        remains_in(user, cluster)
            && user.username() == username
            && reference::pause(user.spec.paused, cluster, state).is_none()
            && !status::is_blocked(user)
            && validate::validate(user, &siblings, state).is_ok()
    };
    users.iter().any(|user| has_access(user, username, cluster) || takes_over(user))
}

#[cfg(test)]
mod tests {
    use k8s_openapi::ByteString;

    use super::*;
    use crate::cluster::reference::ReferencedCluster;

    fn cluster() -> ClusterKey {
        ClusterKey { namespace: "kafka".into(), name: "events".into() }
    }

    #[test]
    fn the_secret_lists_users_by_its_keys() {
        let owner = OwnerReference { uid: "123".into(), ..OwnerReference::default() };
        let mut secret = secret(&cluster(), &owner);
        assert_eq!(secret.metadata.name.as_deref(), Some("events-users-123"));
        assert!(listed(&secret).is_empty());
        let entry = |key: &str| (key.to_owned(), ByteString(b"shop".to_vec()));
        secret.data = Some([entry("CN_shop"), entry("a.b")].into());
        let users = [("CN=shop", "shop"), ("a.b", "shop")].map(|(name, value)| (name.to_owned(), value.to_owned()));
        assert_eq!(listed(&secret), users.clone().into());
        assert_eq!(addition(&users.into()), json!({"stringData": {"CN_shop": "shop", "a.b": "shop"}}));
        assert_eq!(removal("CN=shop"), json!({"data": {"CN_shop": null}}));
    }

    #[test]
    fn only_a_user_with_access_keeps_a_name() {
        let user = |namespace: &str, status: &str| -> User {
            let yaml = format!(
                "{{apiVersion: odradek.dev/v1alpha1, kind: User, metadata: {{name: shop, namespace: {namespace}}}, spec: \
                 {{clusterRef: {{name: events, namespace: kafka}}, authentication: {{type: oauth}}}}, status: {status}}}"
            );
            serde_yaml::from_str(&yaml).unwrap()
        };
        let state = ClusterState::Exists(ReferencedCluster::default());
        let needed = |user: &User| {
            ["CN=shop", "shop"]
                .into_iter()
                .filter(|name| is_needed(&[Arc::new(user.clone())], name, &cluster(), &state))
                .collect::<Vec<_>>()
        };
        assert_eq!(needed(&user("kafka", "null")), ["shop"], "it will have access");
        assert_eq!(needed(&user("kafka", "{username: CN=shop}")), ["CN=shop", "shop"], "its name changes");
        assert_eq!(needed(&user("elsewhere", "null")), [""; 0], "the Cluster does not admit it");
        assert_eq!(needed(&user("elsewhere", "{username: shop}")), ["shop"], "its own reconciliation ends the access");
        let mut paused = user("kafka", "null");
        paused.spec.paused = Some(true);
        assert_eq!(needed(&paused), [""; 0], "it would keep the password of its predecessor");
        let mut deleted = user("kafka", "{username: shop}");
        deleted.metadata.deletion_timestamp = serde_json::from_value(json!("2026-01-01T00:00:00Z")).unwrap();
        assert_eq!(needed(&deleted), [""; 0]);
    }
}
