// SPDX-License-Identifier: Apache-2.0
//! The operator lists in a Secret which users the brokers of a cluster may know, and revokes the access of a user whose `User`
//! resource was deleted. `odradek_plan` decides which users are in the list.

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Secret;
use kube::api::{Api, PostParams};
use kube::runtime::events::EventType;
use kube::{Resource, ResourceExt};
use odradek_crds::{Cluster, User};
use odradek_plan::OPERATOR;
use odradek_plan::cluster::reference::{CLUSTER_NOT_AVAILABLE, ClusterState};
use odradek_plan::failure::PhaseFailure;
use odradek_plan::kafka::ClusterKey;
use odradek_plan::ownership::{Ownership, check_owner};
use odradek_plan::user::known_users::{self, has_access, is_needed};
use odradek_plan::user::reconcile::revoke;
use odradek_plan::user::status::UserOutcome;
use odradek_plan::user::validate::cluster_key;
use serde_json::{Value, json};
use tracing::{info, warn};

use super::own_secret::outcome_of;
use crate::apply::{ApplyError, phase_failure};
use crate::calls::{CallError, with_timeout};
use crate::context::Context;
use crate::live_cluster;

/// Time in which further deletions are handled together, as after the deletion of a namespace.
const DELETIONS_PAUSE: Duration = Duration::from_millis(200);

/// The Users of a Cluster with this name, apart from that in the namespace `except`, as the API server has them now. The caller
/// holds the lock of the name, so their status is final. One that the cache lacks has not been reconciled.
pub(super) async fn live_users(
    cluster: &ClusterKey,
    name: &str,
    except: Option<&str>,
    context: &Context,
) -> Result<Vec<Arc<User>>, CallError> {
    let mut live = Vec::new();
    for cached in context.users.select(|user| {
        user.metadata.name.as_deref() == Some(name)
            && user.metadata.namespace.as_deref() != except
            && cluster_key(user) == *cluster
    }) {
        let users: Api<User> = Api::namespaced(context.client.clone(), &cached.namespace().unwrap_or_default());
        match with_timeout(format!("get User {name}"), users.get_opt(name)).await {
            Ok(found) => live.extend(found.filter(|user| cluster_key(user) == *cluster).map(Arc::new)),
            // The operator has lost its permissions in that namespace.
            Err(error) if error.code() == Some(403) => live.push(cached),
            Err(error) => return Err(error),
        }
    }
    Ok(live)
}

/// Lists the name of a User, before the brokers get to know it.
pub(super) async fn record(user: &User, username: String, context: &Context) -> Result<(), UserOutcome> {
    let key = cluster_key(user);
    let users = context.known_users.of(&key);
    if users.has(&username) {
        return Ok(());
    }
    let namespace = user.namespace().unwrap_or_default();
    users.add_waiting(&username, &namespace);
    let _writing = users.writing.lock().await;
    // Another User has written it.
    if users.has(&username) {
        return Ok(());
    }
    let failed = |error: ApplyError| outcome_of(&phase_failure(&error));
    let cluster = live_cluster::find(&key, context).await.map_err(|error| failed(error.into()))?;
    let Some(cluster) = cluster else {
        let message = format!("Cluster {} does not exist any more", key.name);
        return Err(UserOutcome::WaitingForCluster { reason: CLUSTER_NOT_AVAILABLE, message });
    };
    let live = read_or_create(&cluster, &key, context).await.map_err(failed)?;
    let mut new = users.take_waiting();
    new.insert(username, namespace);
    let written = patch(&live, known_users::addition(&new), context).await.map_err(|error| failed(error.into()))?;
    users.set_listed(known_users::listed(&written));
    Ok(())
}

/// The list of a Cluster. Refuses a Secret of another owner.
async fn read_or_create(cluster: &Cluster, key: &ClusterKey, context: &Context) -> Result<Secret, ApplyError> {
    let owner = cluster.controller_owner_ref(&()).unwrap_or_default();
    let secret = known_users::secret(key, &owner);
    let (name, secrets) = (secret.name_any(), secrets(key, context));
    let params = PostParams { field_manager: Some(OPERATOR.into()), ..PostParams::default() };
    let live = match with_timeout(format!("get Secret {name}"), secrets.get_opt(&name)).await? {
        Some(live) => live,
        None => with_timeout(format!("create Secret {name}"), secrets.create(&params, &secret)).await?,
    };
    check_owner(&live, &Ownership::Controlled(owner))?;
    Ok(live)
}

/// Revokes the access of deleted Users soon after their deletion. Never returns.
pub async fn revoke_after_deletions(context: Arc<Context>) {
    loop {
        context.known_users.deletion.notified().await;
        tokio::time::sleep(DELETIONS_PAUSE).await;
        // The others are reconciled once their brokers respond.
        let has_brokers =
            |cluster: &Cluster| cluster.status.as_ref().is_some_and(|status| status.ready_replicas > Some(0));
        for cluster in context.clusters.select(has_brokers) {
            revoke_deleted(&cluster, &context).await;
        }
    }
}

/// Revokes the access of the deleted Users of a Cluster whose brokers respond. Failures are retried in its next
/// reconciliation.
pub async fn revoke_deleted(cluster: &Cluster, context: &Context) {
    let key = ClusterKey { namespace: cluster.namespace().unwrap_or_default(), name: cluster.name_any() };
    if let Err(error) = try_revoke_deleted(cluster, &key, context).await {
        warn!(cluster = key.name, namespace = key.namespace, %error, "cannot revoke the access of deleted Users");
    }
}

async fn try_revoke_deleted(cluster: &Cluster, key: &ClusterKey, context: &Context) -> anyhow::Result<()> {
    let users = context.known_users.of(key);
    let mut listed = if let Some(listed) = users.listed() {
        listed
    } else {
        let _writing = users.writing.lock().await;
        let Some(secret) = read(cluster, key, context).await? else { return Ok(()) };
        let listed = known_users::listed(&secret);
        users.set_listed(listed.clone());
        listed
    };
    if listed.is_empty() {
        return Ok(());
    }
    context.users.wait_until_ready().await;
    let state = ClusterState::of(cluster);
    // Users in namespaces that this operator does not watch may exist.
    listed.retain(|_, namespace| context.users.covers(namespace));
    context.users.visit(|user| {
        let name = user.map_or_else(|metadata| metadata, |user| &user.metadata).name.clone().unwrap_or_default();
        for username in [format!("CN={name}"), name] {
            // A User may be unreadable after a change of the operator's version. It exists, so it keeps its access.
            if listed.contains_key(&username) && user.ok().is_none_or(|user| has_access(user, &username, key)) {
                listed.remove(&username);
            }
        }
    });
    for username in listed.keys() {
        let name = known_users::resource_name(username);
        let _name = users.lock_name(name).await;
        let live = live_users(key, name, None, context).await?;
        if !users.has(username) || is_needed(&live, username, key, &state) {
            continue;
        }
        revoke(key, username, &*context.kafka).await?;
        let note = format!("revoked the access of the deleted User {username}");
        info!(user = username, cluster = key.name, namespace = key.namespace, "revoked access of deleted User");
        context.publish_event(&cluster.object_ref(&()), None, EventType::Normal, "Revoked", "Revoke", note).await;
        let _writing = users.writing.lock().await;
        // First: a write may fail and still have its effect, and the next User with this name has to list it again.
        users.remove(username);
        if let Some(live) = read(cluster, key, context).await? {
            patch(&live, known_users::removal(username), context).await?;
        }
    }
    Ok(())
}

/// The list of a Cluster, if it has one. One of another owner is reported, and ignored.
async fn read(cluster: &Cluster, key: &ClusterKey, context: &Context) -> Result<Option<Secret>, CallError> {
    let Some(owner) = cluster.controller_owner_ref(&()) else { return Ok(None) };
    let name = known_users::secret(key, &owner).name_any();
    let found = with_timeout(format!("get Secret {name}"), secrets(key, context).get_opt(&name)).await?;
    let Some(secret) = found else { return Ok(None) };
    if let Err(error) = check_owner(&secret, &Ownership::Controlled(owner)) {
        let failure = PhaseFailure::from(&error);
        warn!(cluster = key.name, namespace = key.namespace, %error, "ignoring the list of known users");
        let (about, related) = (cluster.object_ref(&()), Some(secret.object_ref(&())));
        context.publish_event(&about, related, EventType::Warning, failure.reason, "Revoke", failure.message).await;
        return Ok(None);
    }
    Ok(Some(secret))
}

/// Changes this Secret, and no later one with its name.
async fn patch(live: &Secret, mut patch: Value, context: &Context) -> Result<Secret, CallError> {
    patch["metadata"] = json!({"uid": live.uid()});
    super::own_secret::merge_patch(live, &patch, context).await
}

fn secrets(cluster: &ClusterKey, context: &Context) -> Api<Secret> {
    Api::namespaced(context.client.clone(), &cluster.namespace)
}
