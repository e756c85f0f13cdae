// SPDX-License-Identifier: Apache-2.0
//! Changes a user in Kafka, and revokes its access. Calls the brokers only through [`Kafka`].

use std::sync::Arc;

use kube_core::ResourceExt;
use odradek_crds::User;

use super::credential::Credential;
use super::limits::denials;
use super::plan;
use super::validate::{self, DesiredUser, ValidatedUser};
use crate::cluster::reference::{ClusterState, ReferencedCluster};
use crate::kafka::users::{UserChanges, UserView};
use crate::kafka::{ClusterKey, Kafka, KafkaError};

/// Brings password, access control lists and quotas in line with the spec. Returns what the brokers had before, and a
/// description of the changes without secrets, if they reveal any.
///
/// # Errors
/// Fails if the brokers cannot be reached or reject a request. The changes made before the error remain.
pub async fn apply(
    valid: &ValidatedUser,
    credential: Option<&Credential>,
    kafka: &dyn Kafka,
) -> Result<(UserView, Option<String>), KafkaError> {
    let (view, changes) = alter(&valid.cluster, &valid.desired, credential, kafka).await?;
    let described = plan::describe(&changes, &view);
    let note = (!described.is_empty()).then(|| format!("user {}: {described}", valid.desired.name));
    Ok((view, note))
}

/// Removes password, access control lists and quotas of a user.
///
/// # Errors
/// Fails if the brokers cannot be reached or reject a request. The changes made before the error remain.
pub async fn revoke(cluster: &ClusterKey, username: &str, kafka: &dyn Kafka) -> Result<(), KafkaError> {
    let nothing = DesiredUser { name: username.to_owned(), ..DesiredUser::default() };
    alter(cluster, &nothing, None, kafka).await.map(drop)
}

/// Removes the access control lists that the Cluster no longer admits from a User whose spec is not applied.
///
/// # Errors
/// Fails if the brokers cannot be reached or reject a request.
pub async fn remove_refused_acls(
    user: &User,
    username: &str,
    cluster: &ReferencedCluster,
    kafka: &dyn Kafka,
) -> Result<(), KafkaError> {
    let key = validate::cluster_key(user);
    let present = kafka.user(&key, username).await?.acls.unwrap_or_default();
    let deleted_acls = validate::refused_acls(user, &present, cluster);
    if deleted_acls.is_empty() {
        return Ok(());
    }
    kafka.alter_user(&key, username, &UserChanges { deleted_acls, ..UserChanges::default() }).await
}

/// Applies the prefixes and limits of its namespace to the quotas and ACLs of a User whose spec is not applied. Otherwise a tenant
/// could escape a change of `spec.access` with a pause, an invalid spec or a missing Secret.
///
/// # Errors
/// Fails if the brokers cannot be reached, or reject the request to read or change the user.
pub async fn enforce_limits(
    user: &User,
    siblings: &[Arc<User>],
    state: &ClusterState,
    kafka: &dyn Kafka,
) -> Result<(), KafkaError> {
    let key = validate::cluster_key(user);
    let username = validate::managed_name(user);
    let (Some(username), Ok(cluster)) = (username, state.reachable(&key)) else { return Ok(()) };
    let is_tenant = user.namespace().as_ref() != Some(&key.namespace);
    if !is_tenant || cluster.is_paused || validate::check_name(user, siblings, state).is_err() {
        return Ok(());
    }
    let present = kafka.user(&key, username).await?;
    let mut limits = validate::highest_quotas(user, cluster);
    limits.retain(|quota, limit| present.quotas.get(quota).is_none_or(|present| present.get() > limit.get()));
    let acls = present.acls.unwrap_or_default();
    let changes = UserChanges {
        created_acls: denials(user, &acls, cluster).difference(&acls).cloned().collect(),
        deleted_acls: validate::refused_acls(user, &acls, cluster),
        quotas: limits.into_iter().map(|(quota, limit)| (quota, Some(limit))).collect(),
        ..UserChanges::default()
    };
    if changes == UserChanges::default() {
        return Ok(());
    }
    kafka.alter_user(&key, username, &changes).await
}

/// Changes what differs. Returns what the brokers had before, and the changes.
async fn alter(
    cluster: &ClusterKey,
    desired: &DesiredUser,
    credential: Option<&Credential>,
    kafka: &dyn Kafka,
) -> Result<(UserView, UserChanges), KafkaError> {
    let view = kafka.user(cluster, &desired.name).await?;
    let changes = plan::changes(desired, &view, credential);
    if changes != UserChanges::default() {
        kafka.alter_user(cluster, &desired.name, &changes).await?;
    }
    Ok((view, changes))
}
