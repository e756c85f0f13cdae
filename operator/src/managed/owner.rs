// SPDX-License-Identifier: Apache-2.0
//! Reads the facts that decide which Topic or Group manages an object: the key for the signatures, and the other resources.

use std::sync::Arc;

use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;
use kube::api::{Api, ListParams};
use kube::core::DeserializeGuard;
use odradek_plan::cluster::reference::{ClusterState, may_use};
use odradek_plan::failure::ValidationError;
use odradek_plan::managed::deletion::Namesakes;
use odradek_plan::managed::resource::{ManagedResource, cluster_key, is_of_tenant};
use odradek_plan::managed::signature::{self, verified};
use tracing::warn;

use crate::api_client::PAGE_SIZE;
use crate::apply::ApplyError;
use crate::caches::Cache;
use crate::calls::{CallError, with_timeout};
use crate::context::Context;
use crate::user_list;

/// Copies of a resource and its siblings without forged signatures.
pub(super) async fn verify<K: ManagedResource>(
    resource: &K,
    siblings: &[Arc<K>],
    cluster: &ClusterState,
    context: &Context,
) -> Result<(K, Vec<Arc<K>>), CallError> {
    let has_tenant = is_of_tenant(resource) || siblings.iter().any(|other| is_of_tenant(other.as_ref()));
    let key = if has_tenant && matches!(cluster, ClusterState::Exists(_)) {
        user_list::load(&cluster_key(resource), context).await?.signing_key.get().copied()
    } else {
        None
    };
    let siblings = siblings.iter().map(|other| Arc::new(verified(other.as_ref(), key.as_ref()))).collect();
    Ok((verified(resource, key.as_ref()), siblings))
}

/// The signature for a resource that takes over its object, if it needs one. The first signature of a Cluster creates the key.
pub(super) async fn sign<K: ManagedResource>(
    resource: &K,
    siblings: &[Arc<K>],
    context: &Context,
) -> Result<Option<String>, CallError> {
    if !is_of_tenant(resource) {
        return Ok(None);
    }
    let cluster = cluster_key(resource);
    let list = user_list::load(&cluster, context).await?;
    match user_list::write(&list, || list.signing_key.get().is_some(), &cluster, context).await {
        Ok(_) => {}
        Err(ApplyError::Call(error)) if error.code() != Some(403) => return Err(error),
        // A taken name or a full quota may last, and must not stop all Topics of all tenants.
        Err(error) => {
            warn!(cluster = cluster.name, namespace = cluster.namespace, %error, "cannot store the signing key");
        }
    }
    Ok(list.signing_key.get().map(|key| signature::next(resource, siblings, key, Timestamp::now())))
}

/// The error for a resource that would take over the object from an unreadable resource of another namespace. The cache does not
/// know which object such a resource names, but the API server can select by that name.
pub(super) async fn unreadable_conflict<K: ManagedResource>(
    resource: &K,
    state: &ClusterState,
    cache: &Cache<K>,
    context: &Context,
) -> Result<Option<ValidationError>, CallError> {
    let (key, ClusterState::Exists(cluster)) = (cluster_key(resource), state) else { return Ok(None) };
    let possible_owners = cache.filter(|other| {
        other.0.is_err()
            && other.namespace() != resource.namespace()
            && may_use(cluster, &key, &other.namespace().unwrap_or_default(), K::OBJECT, resource.fields().name)
    });
    if possible_owners.is_empty() {
        return Ok(None);
    }
    Ok(live_namesakes(resource, state, cache, context).await?.unreadable_conflict())
}

/// The other resources with the same name. The cache may lack one that was created with the same commit as this one was deleted.
pub(super) async fn live_namesakes<K: ManagedResource>(
    resource: &K,
    cluster: &ClusterState,
    cache: &Cache<K>,
    context: &Context,
) -> Result<Namesakes<K>, CallError> {
    let (mut namesakes, call) = (Namesakes::default(), format!("list {}s", K::KIND));
    // The name of a group can have the special characters of a field selector.
    let name = resource.fields().name.replace('\\', r"\\").replace(',', r"\,").replace('=', r"\=");
    for namespace in cache.namespaces() {
        let api: Api<DeserializeGuard<K>> = match &namespace {
            Some(namespace) => Api::namespaced(context.client.clone(), namespace),
            None => Api::all(context.client.clone()),
        };
        for field in [K::NAME_FIELD, "metadata.name"] {
            let mut params = ListParams::default().fields(&format!("{field}={name}")).limit(PAGE_SIZE);
            loop {
                let page = match with_timeout(call.clone(), api.list(&params)).await {
                    Ok(page) => page,
                    // The API server does not know the field, for example because it does not support selectable fields.
                    Err(error) if error.code() == Some(400) && params.field_selector.take().is_some() => continue,
                    // Another watched namespace is deleted, and the operator's permissions with it.
                    Err(error)
                        if error.code() == Some(403) && namespace.is_some() && namespace != resource.namespace() =>
                    {
                        break;
                    }
                    Err(error) => return Err(error),
                };
                for other in page.items {
                    namesakes.add(other, resource, cluster);
                }
                let Some(token) = page.metadata.continue_.filter(|token| !token.is_empty()) else { break };
                params.continue_token = Some(token);
            }
        }
    }
    Ok(namesakes)
}
