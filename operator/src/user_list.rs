// SPDX-License-Identifier: Apache-2.0
//! Reads, writes and deletes the Secret with a Cluster's list of known users (`odradek_plan::user::known_users`). The same
//! Secret holds the key for the signatures of Topics and Groups.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use k8s_openapi::api::core::v1::Secret;
use kube::api::{Api, DeleteParams, ObjectMeta, PostParams, Preconditions};
use kube::runtime::events::EventType;
use kube::{Resource, ResourceExt};
use odradek_crds::{Cluster, names};
use odradek_plan::OPERATOR;
use odradek_plan::failure::PhaseFailure;
use odradek_plan::kafka::ClusterKey;
use odradek_plan::user::known_users;
use tracing::warn;

use crate::apply::ApplyError;
use crate::calls::{CallError, with_timeout};
use crate::context::Context;
use crate::context::known_users::ClusterUsers;
use crate::{live_cluster, random};

/// The known users of a Cluster. Reads its list, unless that has been done before.
pub(crate) async fn load(key: &ClusterKey, context: &Context) -> Result<Arc<ClusterUsers>, CallError> {
    let users = context.known_users.of(key);
    if !users.is_loaded() {
        let mut stored = users.stored.lock().await;
        if !users.is_loaded() {
            *stored = Box::pin(read_first(&users, key, context)).await?;
        }
    }
    Ok(users)
}

/// Fills `users`, and returns the metadata of their Secret. An unrelated Secret with that name is reported, and ignored.
async fn read_first(
    users: &ClusterUsers,
    key: &ClusterKey,
    context: &Context,
) -> Result<Option<ObjectMeta>, CallError> {
    let Some(cluster) = live_cluster::find(key, context).await? else { return Ok(None) };
    let Some(live) = get(&names::known_users(&key.name), key, context).await? else {
        users.add_read(BTreeMap::new());
        return Ok(None);
    };
    let Err(error) = known_users::check_type(&live) else { return Ok(Some(take_over(users, live))) };
    let failure = PhaseFailure::from(&error);
    warn!(cluster = key.name, namespace = key.namespace, %error, "ignoring the list of known users");
    let (about, related) = (cluster.object_ref(&()), Some(live.object_ref(&())));
    context.publish_event(&about, related, EventType::Warning, failure.reason, "Revoke", failure.message).await;
    users.add_read(BTreeMap::new());
    Ok(None)
}

fn take_over(users: &ClusterUsers, live: Secret) -> ObjectMeta {
    users.revocations.lock().merge(known_users::revocations(&live));
    users.add_read(known_users::listed(&live));
    if let Some(found) = known_users::signing_key(&live) {
        users.signing_key.get_or_init(|| found);
    }
    live.metadata
}

/// Writes the listed and the waiting users, unless `is_done` says that the write of another caller was sufficient. That takes
/// one call, unless others have changed or deleted the Secret. Returns false if the Cluster is deleted.
pub(crate) async fn write(
    users: &ClusterUsers,
    is_done: impl Fn() -> bool,
    key: &ClusterKey,
    context: &Context,
) -> Result<bool, ApplyError> {
    if is_done() {
        return Ok(true);
    }
    let mut stored = users.stored.lock().await;
    if is_done() {
        return Ok(true);
    }
    if let Some(metadata) = stored.take() {
        match Box::pin(put(users, metadata, key, context)).await {
            Err(error) if matches!(error.code(), Some(404 | 409)) => {}
            written => {
                *stored = Some(written?);
                return Ok(true);
            }
        }
    }
    let Some(metadata) = Box::pin(read_again(users, key, context)).await? else { return Ok(false) };
    *stored = Some(Box::pin(put(users, metadata, key, context)).await?);
    Ok(true)
}

/// Lets the next write remove the owner of a list that has to outlive its Cluster, because that has got a backup.
pub(crate) async fn remove_owner(users: &ClusterUsers, cluster: &Cluster) {
    if known_users::outlives(cluster)
        && let Some(ObjectMeta { owner_references: Some(owners), .. }) = &mut *users.stored.lock().await
        && owners.extract_if(.., |owner| Some(&owner.uid) == cluster.metadata.uid.as_ref()).count() > 0
    {
        users.is_dirty.store(true, Ordering::SeqCst);
    }
}

/// The metadata for the next write; `None` if the Cluster is deleted.
async fn read_again(
    users: &ClusterUsers,
    key: &ClusterKey,
    context: &Context,
) -> Result<Option<ObjectMeta>, ApplyError> {
    if let Some(live) = get(&names::known_users(&key.name), key, context).await? {
        known_users::check_type(&live)?;
        return Ok(Some(take_over(users, live)));
    }
    let cluster = live_cluster::find(key, context).await?;
    Ok(cluster.as_ref().filter(|cluster| cluster.metadata.deletion_timestamp.is_none()).map(known_users::metadata))
}

/// Creates the Secret, or replaces the version that `metadata` names.
async fn put(
    users: &ClusterUsers,
    metadata: ObjectMeta,
    key: &ClusterKey,
    context: &Context,
) -> Result<ObjectMeta, CallError> {
    let was_dirty = users.is_dirty.swap(false, Ordering::SeqCst);
    let ((mut all, revocations), new) = (users.for_secret(), users.waiting());
    all.extend(new.clone());
    let signing_key = users.signing_key.get().copied().unwrap_or_else(random::bytes);
    let secret = known_users::secret(metadata, all, &revocations, &signing_key);
    let (name, api) = (secret.name_any(), secrets(key, context));
    let params = PostParams { field_manager: Some(OPERATOR.into()), ..PostParams::default() };
    let written = if secret.metadata.resource_version.is_some() {
        with_timeout(format!("replace Secret {name}"), api.replace(&name, &params, &secret)).await
    } else {
        with_timeout(format!("create Secret {name}"), api.create(&params, &secret)).await
    };
    users.is_dirty.fetch_or(was_dirty && written.is_err(), Ordering::SeqCst);
    let written = written?;
    users.add_written(new);
    users.signing_key.get_or_init(|| signing_key);
    Ok(written.metadata)
}

/// Deletes the list of a Cluster whose volumes have been deleted.
pub(crate) async fn delete(key: &ClusterKey, context: &Context) -> Result<(), CallError> {
    let name = names::known_users(&key.name);
    let live = get(&name, key, context).await?;
    let Some(live) = live.filter(|live| known_users::check_type(live).is_ok()) else { return Ok(()) };
    let preconditions = Some(Preconditions { uid: live.uid(), ..Preconditions::default() });
    let (api, params) = (secrets(key, context), DeleteParams { preconditions, ..DeleteParams::default() });
    with_timeout(format!("delete Secret {name}"), api.delete(&name, &params)).await.map(drop)
}

async fn get(name: &str, key: &ClusterKey, context: &Context) -> Result<Option<Secret>, CallError> {
    let api = secrets(key, context);
    with_timeout(format!("get Secret {name}"), api.get_opt(name)).await
}

fn secrets(cluster: &ClusterKey, context: &Context) -> Api<Secret> {
    Api::namespaced(context.client.clone(), &cluster.namespace)
}
