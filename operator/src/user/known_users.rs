// SPDX-License-Identifier: Apache-2.0
//! The operator lists in a Secret which users the brokers of a cluster may know, and revokes the access of a user whose `User`
//! resource was deleted. `odradek_plan` decides which users are in the list.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use k8s_openapi::api::core::v1::{ObjectReference, Secret};
use kube::api::{Api, ApiResource, DynamicObject, ObjectMeta};
use kube::core::DeserializeGuard;
use kube::runtime::events::EventType;
use kube::{Resource, ResourceExt};
use odradek_crds::{Cluster, Kind, User};
use odradek_plan::audit::on_behalf_of;
use odradek_plan::cluster::reference::{CLUSTER_NOT_AVAILABLE, ClusterState};
use odradek_plan::kafka::ClusterKey;
use odradek_plan::kafka::users::TEAM_PREFIX;
use odradek_plan::team;
use odradek_plan::user::holder::{Holder, without_certificate_prefix};
use odradek_plan::user::known_users::{self, has_access, is_admitted, is_needed, service_account_name};
use odradek_plan::user::reconcile::{enforce_limits, remove_refused_acls, revoke};
use odradek_plan::user::revocations::Revocation;
use odradek_plan::user::secret;
use odradek_plan::user::status::UserOutcome;
use odradek_plan::user::validate::{base_name, cluster_key};
use serde_json::json;
use tracing::{info, warn};

use super::known_teams;
use super::own_secret::{failed_call, outcome_of};
use crate::apply::phase_failure;
use crate::calls::{CallError, with_timeout};
use crate::context::Context;
use crate::context::known_users::ClusterUsers;
use crate::planted::PlantedBug;
use crate::triggers::NamespacedName;
use crate::{live_cluster, triggers, user_list};

/// Time in which further deletions are handled together, as after the deletion of a namespace.
const DELETIONS_PAUSE: Duration = Duration::from_millis(200);

/// Maximum number of revocations for one namespace in one pass, and of unreadable Users that it checks. The next pass begins
/// within a second, so the deletion of many Users does not delay the revocations of other namespaces.
const BATCH: usize = 32;
/// Time that one pass may lose to failures before it gives up. A single timeout exceeds it, so unresponsive brokers do not cost
/// one timeout for each user.
const MAX_FAILURE_TIME: Duration = Duration::from_secs(2);

/// The Users of a Cluster with this base name, as the API server has them now, and without the names in their statuses that cannot be
/// trusted. `own` is one of them that the caller has just read; it is the first of the result. The caller holds the lock of the
/// name, so their status is final. One that the cache lacks has not been reconciled.
pub(super) async fn live_users(
    cluster: &ClusterKey,
    name: &str,
    own: Option<User>,
    state: &ClusterState,
    context: &Context,
) -> Result<Vec<Arc<User>>, CallError> {
    let own_key = own.as_ref().map(NamespacedName::of);
    let mut live = Vec::from_iter(own);
    let is_sibling = |user: &User| base_name(user) == name && cluster_key(user) == *cluster;
    for cached in context.users.select(|user| may_have_name(user, name) && is_sibling(user)) {
        let key = NamespacedName::of(&*cached);
        if own_key.as_ref() == Some(&key) {
            continue;
        }
        let users = Api::<DeserializeGuard<User>>::namespaced(context.client.clone(), &key.namespace);
        match with_timeout(format!("get User {}", key.name), users.get_opt(&key.name)).await {
            Ok(None) => {}
            Ok(Some(DeserializeGuard(Ok(user)))) => live.extend(is_sibling(&user).then_some(user)),
            Err(error) if error.code() != Some(403) => return Err(error),
            // The User has just become unreadable, or the operator has lost its permissions in that namespace.
            Ok(Some(_)) | Err(_) => live.push(Arc::unwrap_or_clone(cached)),
        }
    }
    if let ClusterState::Exists(_) = state {
        let users = user_list::load(cluster, context).await?;
        for user in &mut live {
            Box::pin(recover_name(user, &users, context)).await?;
        }
        for username in known_users::usernames(name) {
            if let Some(namespace) = users.namespace_of(&username)
                && live.iter().all(|user| user.metadata.namespace.as_ref() != Some(&namespace))
            {
                live.extend(unreadable_owner(cluster, &username, &namespace, context).await?);
            }
        }
        if !context.planted.has(PlantedBug::UsernameInStatusTrusted) {
            known_users::verify_names(&mut live, |username| users.namespace_of(username), state);
        }
    }
    Ok(live.into_iter().map(Arc::new).collect())
}

/// Rules most Users out without an allocation, since each reconciliation visits all of them.
fn may_have_name(user: &User, base_name: &str) -> bool {
    user.spec.authentication.username.is_some()
        || user.metadata.name.as_deref() == Some(known_users::resource_name(base_name))
}

/// Gives a User that was restored without its status the name that both the list and its Secret confirm. Otherwise it would count
/// as the successor of a deleted User, and lose its access during a pause, or its name to a rival.
async fn recover_name(user: &mut User, users: &ClusterUsers, context: &Context) -> Result<(), CallError> {
    let (name, namespace) = (user.name_any(), user.namespace().unwrap_or_default());
    let is_listed = |username: &String| users.namespace_of(username).as_ref() == Some(&namespace);
    let listed: Vec<String> = known_users::usernames(&base_name(user)).into_iter().filter(is_listed).collect();
    // A User that has lost its name still has `status.secret`.
    let was_applied = user.status.as_ref().is_some_and(|status| status.username.is_some() || status.secret.is_some());
    if was_applied || listed.is_empty() {
        return Ok(());
    }
    let secrets: Api<Secret> = Api::namespaced(context.client.clone(), &namespace);
    let live = match with_timeout(format!("get Secret {name}"), secrets.get_opt(&name)).await {
        Err(error) if error.code() == Some(403) => None,
        found => found?,
    };
    if let Some(username) = live.and_then(|live| secret::username(user, &live)).filter(|found| listed.contains(found)) {
        let status = user.status.get_or_insert_default();
        (status.username, status.secret) = (Some(username), Some(name));
    }
    Ok(())
}

/// The User of a listed name, if the cache cannot read it, as after a change of the operator's version. Such a User keeps its
/// name. One that has never had the name does not inherit the password of a deleted User.
async fn unreadable_owner(
    cluster: &ClusterKey,
    username: &str,
    namespace: &str,
    context: &Context,
) -> Result<Option<User>, CallError> {
    let users =
        Api::<DynamicObject>::namespaced_with(context.client.clone(), namespace, &ApiResource::erase::<User>(&()));
    for name in possible_owners(cluster, username, namespace, context) {
        let live = match with_timeout(format!("get User {name}"), users.get_opt(&name)).await {
            Err(error) if error.code() == Some(403) => {
                return Ok(Some(known_users::stand_in(username, namespace, cluster)));
            }
            found => found?,
        };
        let Some(live) = live else { continue };
        let has_name = live.metadata.deletion_timestamp.is_none() && live.data["status"]["username"] == username;
        let owner = match serde_json::from_value::<User>(json!(live)) {
            Ok(user) => Some(user).filter(|user| {
                cluster_key(user) == *cluster && base_name(user) == without_certificate_prefix(username)
            }),
            Err(_) => has_name.then(|| known_users::stand_in(username, namespace, cluster)),
        };
        if owner.is_some() {
            return Ok(owner);
        }
    }
    Ok(None)
}

/// The names of the cached Users that may own a listed name although the cache does not show that. Any unreadable User may have
/// the field `username`. That counts only in the Cluster's namespace, since a tenant could cause many calls with it.
fn possible_owners(cluster: &ClusterKey, username: &str, namespace: &str, context: &Context) -> Vec<String> {
    let name = known_users::resource_name(username);
    let owners = context.users.filter(|user| {
        user.meta().namespace.as_deref() == Some(namespace)
            && (user.meta().name.as_deref() == Some(name) || user.0.is_err() && namespace == cluster.namespace)
    });
    owners.iter().map(|user| user.name_any()).collect()
}

/// Lists a name for the namespace of a User, before the brokers get to know it. Fails if the namespace has no room for another
/// user.
pub(super) async fn record(
    user: &User,
    username: &str,
    state: &ClusterState,
    context: &Context,
) -> Result<(), UserOutcome> {
    let (key, namespace) = (cluster_key(user), user.namespace().unwrap_or_default());
    let users = user_list::load(&key, context).await.map_err(failed_call)?;
    if users.namespace_of(username).as_ref() == Some(&namespace) {
        return Ok(());
    }
    let mut waiting = users
        .add_waiting(username, &namespace, |lists| known_users::check_room(user, lists.into_iter().flatten(), state));
    // Limits reject only growth. A user that a restored Cluster already has must be listed, or it could never be revoked.
    if waiting.is_err() && context.kafka.user(&key, username).await?.exists() {
        waiting = users.add_waiting(username, &namespace, |_| Ok(()));
    }
    let _waiting = waiting.map_err(|error| UserOutcome::Rejected { reason: error.reason, message: error.message })?;
    write_entry(&users, Holder { name: username, namespace: &namespace, cluster: &key }, context).await
}

/// Like [`record`], for the group of a Team. `spec.access` limits the number of a tenant's groups.
pub(crate) async fn record_team(holder: Holder<'_>, context: &Context) -> Result<(), UserOutcome> {
    let users = user_list::load(holder.cluster, context).await.map_err(failed_call)?;
    if users.namespace_of(holder.name).as_deref() == Some(holder.namespace) {
        return Ok(());
    }
    let _waiting = users.add_waiting(holder.name, holder.namespace, |_| Ok::<_, UserOutcome>(()))?;
    write_entry(&users, holder, context).await
}

/// Writes the list with an entry that is waiting.
async fn write_entry(users: &ClusterUsers, holder: Holder<'_>, context: &Context) -> Result<(), UserOutcome> {
    let is_listed = || users.namespace_of(holder.name).as_deref() == Some(holder.namespace);
    let written = Box::pin(user_list::write(users, is_listed, holder.cluster, context)).await;
    if written.map_err(|error| outcome_of(&phase_failure(&error)))? {
        return Ok(());
    }
    let message = format!("Cluster {} does not exist any more", holder.cluster.name);
    Err(UserOutcome::WaitingForCluster { reason: CLUSTER_NOT_AVAILABLE, message })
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

/// Revokes the access of the deleted and excluded Users of a Cluster whose brokers respond. Failures are retried in its
/// next reconciliation.
pub async fn revoke_deleted(cluster: &Cluster, context: &Context) {
    let key = ClusterKey { namespace: cluster.namespace().unwrap_or_default(), name: cluster.name_any() };
    if let Err(error) = try_revoke_deleted(cluster, &key, context).await {
        let error = format!("{error:#}");
        warn!(cluster = key.name, namespace = key.namespace, error, "cannot revoke the access of deleted Users");
    }
}

async fn try_revoke_deleted(cluster: &Cluster, key: &ClusterKey, context: &Context) -> anyhow::Result<()> {
    let users = user_list::load(key, context).await?;
    let found = Box::pin(list_restored_users(cluster, key, &users, context)).await;
    user_list::remove_owner(&users, cluster).await;
    let mut revoked = Vec::new();
    let result = Box::pin(revoke_batch(cluster, key, &users, &mut revoked, context)).await;
    if !revoked.is_empty() {
        revoked.sort();
        let note = format!("revoked the access of deleted or excluded Users: {}", revoked.join(", "));
        // Without a related object, the event would count as a repetition, and name the users of an earlier one.
        let name = Some(known_users::resource_name(&revoked[0]).to_owned());
        let first = ObjectReference { kind: Some(User::kind(&()).into()), name, ..ObjectReference::default() };
        context
            .publish_event(&cluster.object_ref(&()), Some(first), EventType::Normal, "Revoked", "Revoke", note)
            .await;
    }
    Box::pin(user_list::write(&users, || !users.is_dirty.load(Ordering::SeqCst), key, context)).await?;
    result.and(found)
}

/// Lists the revoked users that a restore has brought back, at most [`BATCH`] of them in one pass.
async fn list_restored_users(
    cluster: &Cluster,
    key: &ClusterKey,
    users: &ClusterUsers,
    context: &Context,
) -> anyhow::Result<()> {
    let undone = users.revocations.lock().maybe_undone(cluster);
    let has_more = undone.len() > BATCH;
    for revocation in undone.into_iter().take(BATCH) {
        let is_back = context.kafka.user(key, &revocation.username).await?.exists();
        users.settle(revocation, is_back && !context.planted.has(PlantedBug::RevokedUserRestored));
    }
    if has_more {
        context.known_users.deletion.notify_one();
    }
    Ok(())
}

/// Revokes up to [`BATCH`] users of each namespace. `revoked` gets their names. The failure of one user does not
/// keep the others from being revoked; the first error is returned at the end.
async fn revoke_batch(
    cluster: &Cluster,
    key: &ClusterKey,
    users: &ClusterUsers,
    revoked: &mut Vec<String>,
    context: &Context,
) -> anyhow::Result<()> {
    let mut listed = users.listed().unwrap_or_default();
    if listed.is_empty() {
        return Ok(());
    }
    context.users.wait_until_ready().await;
    let state = ClusterState::of(cluster);
    let mut unreadable = remove_needed(&mut listed, key, &state, context);
    // Each pass checks a different sample in a different order, so that a slow failure is not always ahead of the same users.
    let (now, mut counts, mut listed) = (Instant::now(), HashMap::<String, usize>::new(), Vec::from_iter(listed));
    for entries in [&mut listed, &mut unreadable] {
        entries.sort_by_cached_key(|entry| triggers::hash(&(now, entry)));
    }
    let unreadable = unreadable.into_iter().take(BATCH).map(|entry| (entry, true));
    let (mut result, mut failure_time) = (Ok(()), Duration::ZERO);
    for ((username, namespace), is_unreadable) in listed.into_iter().map(|entry| (entry, false)).chain(unreadable) {
        let count = counts.entry(namespace.clone()).or_default();
        if *count == BATCH {
            context.known_users.deletion.notify_one();
            continue;
        }
        let _name = users.lock_name(without_certificate_prefix(&username)).await;
        if users.namespace_of(&username).as_ref() != Some(&namespace) {
            continue;
        }
        let begun = Instant::now();
        let name = Some(known_users::resource_name(&username).to_owned());
        let resource = ObjectMeta { namespace: Some(namespace.clone()), name, ..ObjectMeta::default() };
        let revocation = Box::pin(revoke_unless_needed(key, &username, &namespace, is_unreadable, context));
        let kind = if username.starts_with(TEAM_PREFIX) { Kind::Team } else { Kind::User };
        match on_behalf_of(&format!("deleted or excluded {kind}"), &resource, revocation).await {
            Ok(false) => {}
            Ok(true) => {
                let cause = if is_admitted(&username, &namespace, key, &state) { "deleted" } else { "excluded" };
                info!(
                    user = username,
                    cluster = key.name,
                    namespace = key.namespace,
                    "revoked access of {cause} {kind}"
                );
                let cluster_id =
                    cluster.status.as_ref().and_then(|status| status.cluster_id.clone()).unwrap_or_default();
                let time = Context::now().0.as_second();
                users.remove(Revocation { username: username.clone(), namespace, cluster_id, time });
                revoked.push(username);
                *count += 1;
            }
            Err(error) => {
                result = result.and(Err(error).with_context(|| format!("user {username}")));
                failure_time += begun.elapsed();
                if failure_time > MAX_FAILURE_TIME {
                    break;
                }
            }
        }
    }
    result
}

/// Removes the entries whose resources have their access according to the caches. Returns the entries of unreadable Users.
fn remove_needed(
    listed: &mut BTreeMap<String, String>,
    key: &ClusterKey,
    state: &ClusterState,
    context: &Context,
) -> Vec<(String, String)> {
    // Users in namespaces that this operator does not watch may exist.
    listed.retain(|name, namespace| {
        if name.starts_with(TEAM_PREFIX) { context.teams.covers(namespace) } else { context.users.covers(namespace) }
    });
    context.teams.visit(|cached| {
        let Ok(cached) = cached else { return };
        let (principal, namespace) = (team::principal(cached), cached.namespace().unwrap_or_default());
        if listed.get(&principal) == Some(&namespace)
            && team::claims(cached, &principal, key)
            && team::is_applied(cached)
            && is_admitted(&principal, &namespace, key, state)
        {
            listed.remove(&principal);
        }
    });
    let mut unreadable = Vec::new();
    context.users.visit(|user| {
        let metadata = user.map_or_else(|metadata| metadata, |user| &user.metadata);
        let (Some(name), Some(namespace)) = (&metadata.name, &metadata.namespace) else { return };
        let usernames = match user {
            Ok(user) => known_users::usernames(&base_name(user)).to_vec(),
            Err(_) => known_users::usernames(name).into_iter().chain([service_account_name(namespace, name)]).collect(),
        };
        for username in usernames {
            if context.planted.has(PlantedBug::UnreadableUserNotRevoked) && user.is_err() {
                listed.remove(&username);
            }
            if listed.get(&username) != Some(namespace)
                || metadata.deletion_timestamp.is_some()
                || !is_admitted(&username, namespace, key, state)
            {
                continue;
            }
            match user {
                Ok(user) if !has_access(user, &username, key) => continue,
                Ok(_) => {}
                Err(_) => unreadable.push((username.clone(), namespace.clone())),
            }
            listed.remove(&username);
        }
    });
    unreadable
}

/// Returns whether the user was revoked. The caller holds the lock of the name.
async fn revoke_unless_needed(
    key: &ClusterKey,
    username: &str,
    namespace: &str,
    is_unreadable: bool,
    context: &Context,
) -> anyhow::Result<bool> {
    if username.starts_with(TEAM_PREFIX) {
        return Box::pin(known_teams::revoke_unless_needed(
            Holder { name: username, namespace, cluster: key },
            context,
        ))
        .await;
    }
    // A User that the cache lacks has not been reconciled, so the usual deletion needs no call to the API server.
    let name = without_certificate_prefix(username);
    let is_cached = context.users.has_name(known_users::resource_name(username))
        || !context
            .users
            .filter(|user| match &user.0 {
                Ok(user) => may_have_name(user, name) && base_name(user) == name,
                Err(invalid) => invalid.metadata.namespace.as_ref() == Some(&key.namespace),
            })
            .is_empty();
    if is_cached && Box::pin(keep_if_needed(key, username, namespace, is_unreadable, context)).await? {
        return Ok(false);
    }
    revoke(key, username, &*context.kafka).await?;
    Ok(true)
}

/// Returns whether an entry of the list is still needed, from the Cluster and the Users that the API server has now. The caller
/// holds the lock of the name.
async fn keep_if_needed(
    key: &ClusterKey,
    username: &str,
    namespace: &str,
    is_unreadable: bool,
    context: &Context,
) -> anyhow::Result<bool> {
    let Some(cluster) = live_cluster::find(key, context).await? else { return Ok(true) };
    let (state, kafka) = (ClusterState::of(&cluster), &*context.kafka);
    let live = live_users(key, without_certificate_prefix(username), None, &state, context).await?;
    if !is_needed(&live, username, key, &state) {
        return Ok(false);
    }
    // An unreadable User is not reconciled, but must not keep more than the Cluster admits.
    if is_unreadable && let ClusterState::Exists(referenced) = &state {
        let user = known_users::stand_in(username, namespace, key);
        remove_refused_acls(&user, username, referenced, kafka).await?;
        enforce_limits(&user, &[], &state, kafka).await?;
    }
    Ok(true)
}
