// SPDX-License-Identifier: Apache-2.0
//! Maintains the list of users that User resources may have created on the brokers of a Cluster. Does no I/O.
//!
//! The list is a Secret in the Cluster's namespace. Each key stands for a user name, and its value is the namespace of
//! the User. A name is added before the user is created on the brokers. The operator can therefore revoke the access of
//! a deleted User later, even if no operator was running or no broker responded at the time of the deletion. As a
//! result, Users need no finalizer, which would block the deletion of their namespace. A Team has such an entry too,
//! with its principal as the name.
//!
//! The list is a Secret and not a ConfigMap because write access to it is enough to prevent revocations. It is also the
//! only authority on which namespace a user belongs to, since a tenant may be able to write the status of its Users.
//!
//! Like the CAs, the list is kept or deleted together with the volumes. If a new Cluster finds a list whose volumes are gone, it
//! has nothing to revoke, and drops the entries without a User.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ManagedFieldsEntry, ObjectMeta};
use kube_core::{Resource, ResourceExt};
use odradek_crds::storage::StorageType;
use odradek_crds::{Cluster, User, names};
use odradek_security::service_account;
pub use odradek_security::service_account::user_name as service_account_name;
use serde_json::json;

use super::holder::{Holder, is_resource_name, without_certificate_prefix};
use super::revocations::Revocations;
use super::status;
use super::validate::{self, cluster_key};
use crate::OPERATOR;
use crate::cluster::reference::{self, ClusterState, LIMIT_EXCEEDED};
use crate::failure::ValidationError;
use crate::kafka::ClusterKey;
use crate::kafka::users::TEAM_PREFIX;
use crate::managed::signature::SigningKey;
use crate::ownership::OwnershipError;

/// The bytes of names and namespaces that the list can hold, which is enough for 10,000 users with names of 60 characters. An
/// object in etcd has at most 1.5 MB.
const CAPACITY: usize = 700_000;

/// Type of the Secret. Unlike an owner reference, it survives a backup.
const TYPE: &str = "odradek.dev/known-users";

/// The entry of the Secret with the key that signs the statuses of Topics and Groups. No User has a capital letter in its name.
const SIGNING_KEY: &str = "SigningKey";

/// The entry of the Secret with the [`Revocations`], as JSON.
const REVOCATIONS: &str = "Revocations";

/// Begins the keys of names that a key cannot contain, such as the names of ServiceAccounts and of people.
const ENCODED_PREFIX: &str = "Base64.";

/// Whether the users may outlive the Cluster, on its volumes or in its backup. Otherwise the Cluster owns the Secret.
pub fn outlives(cluster: &Cluster) -> bool {
    cluster.spec.storage.type_ != StorageType::Ephemeral || cluster.spec.backup.is_some()
}

/// The metadata of a new Secret.
pub fn metadata(cluster: &Cluster) -> ObjectMeta {
    let owner = cluster.owner_ref(&()).filter(|_| !outlives(cluster));
    ObjectMeta {
        name: Some(names::known_users(&cluster.name_any())),
        namespace: cluster.namespace(),
        labels: Some([("app.kubernetes.io/managed-by".to_owned(), OPERATOR.to_owned())].into()),
        owner_references: owner.map(|owner| vec![owner]),
        ..ObjectMeta::default()
    }
}

/// The Secret that lists these users with their namespaces.
pub fn secret(
    mut metadata: ObjectMeta,
    users: BTreeMap<String, String>,
    revocations: &Revocations,
    signing_key: &SigningKey,
) -> Secret {
    // One empty entry clears the managed fields. They would repeat each name, in each write and in each watch of metadata.
    metadata.managed_fields = Some(vec![ManagedFieldsEntry::default()]);
    let entries = users.into_iter().map(|(username, namespace)| (key(&username), ByteString(namespace.into_bytes())));
    let entries = entries.chain([(SIGNING_KEY.to_owned(), ByteString(signing_key.to_vec()))]);
    let revocations = (!revocations.is_empty()).then(|| ByteString(json!(revocations).to_string().into_bytes()));
    let entries = entries.chain(revocations.map(|json| (REVOCATIONS.to_owned(), json)));
    Secret { metadata, type_: Some(TYPE.into()), data: Some(entries.collect()), ..Secret::default() }
}

/// Checks that the Secret with the name of the list is the list.
///
/// # Errors
/// Fails if the Secret has another type.
pub fn check_type(live: &Secret) -> Result<(), OwnershipError> {
    if live.type_.as_deref() == Some(TYPE) {
        return Ok(());
    }
    let reason = format!("does not have the type {TYPE}");
    Err(OwnershipError::NameTaken { kind: "Secret".into(), name: live.name_any(), reason })
}

/// The key for a user. A key may have only letters, digits, `-`, `.` and `_`. So `_` stands for the `=` of a certificate's subject,
/// and a name with other characters is encoded. The longest encoded name, of 150 bytes, has 208 characters; a key may have 253.
fn key(username: &str) -> String {
    if is_resource_name(without_certificate_prefix(username)) {
        username.replace('=', "_")
    } else {
        format!("{ENCODED_PREFIX}{}", URL_SAFE_NO_PAD.encode(username))
    }
}

/// The reverse of [`key`]; `None` for a damaged one.
fn username(key: &str) -> Option<String> {
    match key.strip_prefix(ENCODED_PREFIX) {
        Some(encoded) => String::from_utf8(URL_SAFE_NO_PAD.decode(encoded).ok()?).ok(),
        None => Some(key.replace('_', "=")),
    }
}

/// The listed users with their namespaces.
pub fn listed(secret: &Secret) -> BTreeMap<String, String> {
    let entries = secret.data.iter().flatten().filter(|(key, _)| ![SIGNING_KEY, REVOCATIONS].contains(&key.as_str()));
    let namespace = |value: &ByteString| String::from_utf8_lossy(&value.0).into_owned();
    entries.filter_map(|(key, value)| Some((username(key)?, namespace(value)))).collect()
}

/// The revocations that are stored beside the list; none if their entry was damaged by an edit.
pub fn revocations(secret: &Secret) -> Revocations {
    let json = secret.data.as_ref().and_then(|data| data.get(REVOCATIONS));
    json.and_then(|json| serde_json::from_slice(&json.0).ok()).unwrap_or_default()
}

/// The key that is stored beside the list.
pub fn signing_key(secret: &Secret) -> Option<SigningKey> {
    secret.data.as_ref()?.get(SIGNING_KEY)?.0.as_slice().try_into().ok()
}

/// The name of the User resource for a user, unless that User has the field `username`.
pub fn resource_name(username: &str) -> &str {
    let of_account = username.strip_prefix(service_account::PREFIX).and_then(|rest| Some(rest.split_once(':')?.1));
    of_account.unwrap_or_else(|| without_certificate_prefix(username))
}

/// The names that a User with this [base name](validate::base_name) can have in Kafka, with a certificate and without one.
pub fn usernames(base_name: &str) -> [String; 2] {
    [format!("CN={base_name}"), base_name.to_owned()]
}

/// Whether the Cluster admits a user of this namespace. Nothing is revoked in a Cluster that is deleted.
pub fn is_admitted(username: &str, namespace: &str, cluster: &ClusterKey, state: &ClusterState) -> bool {
    let ClusterState::Exists(state) = state else { return true };
    Holder { name: username, namespace, cluster }.check_access(state, &[]).is_ok()
}

/// A minimal User for an entry of the list, for decisions that must not depend on what the tenant has written.
pub fn stand_in(username: &str, namespace: &str, cluster: &ClusterKey) -> User {
    let authentication = if username.starts_with(&service_account::user_name(namespace, "")) {
        json!({"type": "service-account"})
    } else {
        json!({"type": "oauth", "username": username})
    };
    let user = json!({
        "metadata": {"name": resource_name(username), "namespace": namespace},
        "spec": {"clusterRef": {"name": cluster.name, "namespace": cluster.namespace}, "authentication": authentication},
        "status": {"username": username},
    });
    serde_json::from_value(user).expect("these are the required fields of a User")
}

/// Removes each `status.username` that cannot be trusted from these Users, which have the same name and Cluster. `namespace_of`
/// looks a user up in the Cluster's list.
///
/// A name is trusted if the list has it for the User's namespace. A restore may lack the list, so a name is also
/// trusted if the User could take it anyway: the Cluster admits it, and the list confirms no other User.
pub fn verify_names(users: &mut [User], namespace_of: impl Fn(&str) -> Option<String>, state: &ClusterState) {
    fn own_name(user: &User) -> Option<&str> {
        let name = validate::managed_name(user).filter(|name| !name.starts_with(TEAM_PREFIX));
        name.filter(|name| without_certificate_prefix(name) == validate::base_name(user))
    }
    let is_listed = |user: &User| own_name(user).and_then(&namespace_of).is_some_and(|of| user.namespace() == Some(of));
    let is_taken = users.iter().any(is_listed);
    for user in users {
        let may_take = |name| {
            let claimed = stand_in(name, &user.namespace().unwrap_or_default(), &cluster_key(user));
            !is_taken && validate::check_name(&claimed, &[], state).is_ok()
        };
        let is_trusted = is_listed(user) || own_name(user).is_some_and(may_take);
        if !is_trusted && let Some(status) = &mut user.status {
            status.username = None;
        }
    }
}

/// Checks whether a User may join a list with these entries. Besides `limits.users`, a tenant never gets more of the list than
/// remains free, so that it cannot keep other tenants out.
///
/// # Errors
/// Fails if the namespace has reached its limit or its allowance.
pub fn check_room<'a>(
    user: &User,
    entries: impl Iterator<Item = (&'a String, &'a String)>,
    state: &ClusterState,
) -> Result<(), ValidationError> {
    let (key, own_namespace) = (cluster_key(user), user.namespace().unwrap_or_default());
    let ClusterState::Exists(cluster) = state else { return Ok(()) };
    if own_namespace == key.namespace {
        return Ok(());
    }
    let (mut own_names, mut own_bytes, mut bytes) = (BTreeSet::new(), 0, 0);
    for (username, namespace) in entries {
        let size = self::key(username).len() + namespace.len();
        bytes += size;
        if *namespace == own_namespace && !username.starts_with(TEAM_PREFIX) {
            own_bytes += size;
            own_names.insert(without_certificate_prefix(username));
        }
    }
    // A change of the type of authentication replaces an entry.
    if own_names.contains(validate::base_name(user).as_str()) {
        return Ok(());
    }
    let message = match validate::check_access(user, cluster)?.users {
        Some(limit) if own_names.len() as i64 >= i64::from(limit) => format!(
            "this namespace may have at most {limit} Users; raise limits.users, or delete another User first; the limits \
             are in spec.access of Cluster {}",
            key.name
        ),
        _ if own_bytes + bytes >= CAPACITY => format!(
            "the {} Users of this namespace fill its allowance of the users that Cluster {} can have; delete another User first",
            own_names.len(),
            key.name
        ),
        _ => return Ok(()),
    };
    Err(ValidationError { reason: LIMIT_EXCEEDED, message })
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
    let mut admitted =
        users.iter().filter(|user| is_admitted(username, &user.namespace().unwrap_or_default(), cluster, state));
    admitted.any(|user| has_access(user, username, cluster) || takes_over(user))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::reference::ReferencedCluster;

    fn cluster() -> ClusterKey {
        ClusterKey { namespace: "kafka".into(), name: "events".into() }
    }

    #[test]
    fn the_secret_lists_users_by_its_keys() {
        let users = [("CN=shop", "shop"), ("a.b", "shop")].map(|(name, value)| (name.to_owned(), value.to_owned()));
        let revoked = json!([{"username": "fired", "namespace": "shop", "clusterId": "id", "time": 1}]);
        let revoked: Revocations = serde_json::from_value(revoked).unwrap();
        let secret = secret(ObjectMeta::default(), users.clone().into(), &revoked, &[7; 32]);
        assert_eq!(revocations(&secret), revoked);
        assert_eq!(signing_key(&secret), Some([7; 32]));
        assert!(secret.data.as_ref().unwrap().contains_key("CN_shop"));
        assert_eq!(listed(&secret), users.into());
        assert!(check_type(&secret).is_ok() && check_type(&Secret::default()).is_err());
    }

    fn shared(limits: &str) -> ClusterState {
        let access =
            format!("[{{namespaces: {{from: Names, names: [a, b]}}, prefixes: {{users: [s]}}, limits: {{{limits}}}}}]");
        let (access, super_users) = (serde_yaml::from_str(&access).unwrap(), vec!["CN=shop".into()]);
        ClusterState::Exists(ReferencedCluster { access, super_users, ..ReferencedCluster::default() })
    }

    #[test]
    fn a_name_in_a_status_needs_the_list_or_an_admission() {
        let trusted = |claims: [(&str, &str); 2], listed: Option<&str>| {
            let mut users = claims.map(|(namespace, username)| User {
                status: stand_in(username, namespace, &cluster()).status,
                ..stand_in("shop", namespace, &cluster())
            });
            verify_names(&mut users, |_| listed.map(str::to_owned), &shared(""));
            users.each_ref().map(validate::is_managed)
        };
        assert_eq!(trusted([("a", "shop"), ("b", "shop")], Some("b")), [false, true]);
        assert_eq!(trusted([("a", "shop"), ("excluded", "shop")], Some("excluded")), [false, true]);
        assert_eq!(trusted([("a", "shop"), ("stranger", "shop")], None), [true, false]);
        assert_eq!(trusted([("a", "sales"), ("b", "CN=shop")], Some("a")), [false, false]);
    }

    #[test]
    fn a_tenant_gets_its_limit_and_at_most_half_of_the_list() {
        let has_room = |username, namespace, list: &BTreeMap<String, String>, limits| {
            check_room(&stand_in(username, namespace, &cluster()), list.iter(), &shared(limits)).is_ok()
        };
        let one = [("shop".to_owned(), "a".to_owned())].into();
        let users = [("sales", "a"), ("CN=shop", "a"), ("sales", "b")];
        assert_eq!(users.map(|(name, namespace)| has_room(name, namespace, &one, "users: 1")), [false, true, true]);
        let half = (0..CAPACITY / 500).map(|number| (format!("s{number:0248}"), "a".to_owned())).collect();
        assert_eq!(["a", "b"].map(|namespace| has_room("shop", namespace, &half, "")), [false, true]);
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
        assert_eq!(needed(&user("elsewhere", "{username: shop}")), [""; 0], "its status does not admit it");
        let mut paused = user("kafka", "null");
        paused.spec.paused = Some(true);
        assert_eq!(needed(&paused), [""; 0], "it would keep the password of its predecessor");
        let mut deleted = user("kafka", "{username: shop}");
        deleted.metadata.deletion_timestamp = serde_json::from_value(json!("2026-01-01T00:00:00Z")).unwrap();
        assert_eq!(needed(&deleted), [""; 0]);
    }
}
