// SPDX-License-Identifier: Apache-2.0
//! Writes the finalizer and the status of Odradek's resources.

use std::fmt::Debug;

use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::api::{Api, Patch, PatchParams};
use kube::runtime::events::EventType;
use kube::{Client, Resource, ResourceExt};
use odradek_crds::names;
use odradek_plan::summary::DELETION_FAILED;
use odradek_plan::{OPERATOR, conditions};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::calls::{CallError, with_timeout};
use crate::context::Context;

/// Adds or removes the operator's finalizer, if that changes anything. A deleted resource needs none.
///
/// # Errors
/// Fails if the API server does not respond or rejects the patch, for example because the resource has changed
/// meanwhile.
pub async fn sync_finalizer<K>(resource: &K, wanted: bool, client: &Client) -> Result<(), CallError>
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + DeserializeOwned,
{
    if wanted == resource.finalizers().iter().any(|finalizer| finalizer == names::FINALIZER) {
        return Ok(());
    }
    let patch = finalizers_patch(resource.finalizers(), resource.resource_version().as_deref(), wanted);
    let name = resource.name_any();
    let written = with_timeout(
        format!("write the finalizers of {} {name}", K::kind(&())),
        api(resource, client).patch(&name, &PatchParams::default(), &Patch::Merge(&patch)),
    )
    .await;
    is_written(written).map(drop)
}

/// Writes the whole status; false if the resource has been deleted.
///
/// # Errors
/// Fails if the API server rejects the status or does not respond in time.
pub async fn write_status<K>(resource: &K, status: &impl Serialize, client: &Client) -> Result<bool, CallError>
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + DeserializeOwned,
{
    let name = resource.name_any();
    let patch: Value = json!({
        "apiVersion": K::api_version(&()),
        "kind": K::kind(&()),
        "metadata": {"name": name, "uid": resource.uid()},
        "status": status,
    });
    let written = with_timeout(
        format!("write the status of {} {name}", K::kind(&())),
        api(resource, client).patch_status(&name, &PatchParams::apply(OPERATOR).force(), &Patch::Apply(&patch)),
    )
    .await;
    is_written(written)
}

/// Writes the status if it has changed, and publishes a warning for each new problem; true if it has changed.
///
/// # Errors
/// Fails if the API server rejects the status or does not respond in time.
pub async fn update_status<K, S: PartialEq + Serialize>(
    resource: &K,
    previous: Option<&S>,
    status: &S,
    conditions_of: fn(&S) -> &[Condition],
    context: &Context,
) -> Result<bool, CallError>
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + DeserializeOwned,
{
    if previous == Some(status) {
        return Ok(false);
    }
    if !write_status(resource, status, &context.client).await? {
        return Ok(true);
    }
    for new in conditions::changed(previous.map(conditions_of).unwrap_or_default(), conditions_of(status)) {
        if new.status == "True" && (new.type_ == "Stalled" || new.reason == DELETION_FAILED) {
            let (about, note) = (resource.object_ref(&()), format!("{}=True: {}", new.type_, new.message));
            context.publish_event(&about, None, EventType::Warning, &new.reason, "Reconcile", note).await;
        }
    }
    Ok(true)
}

fn api<K>(resource: &K, client: &Client) -> Api<K>
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope>,
{
    Api::namespaced(client.clone(), &resource.namespace().unwrap_or_default())
}

fn is_written<K>(written: Result<K, CallError>) -> Result<bool, CallError> {
    match written {
        Ok(_) => Ok(true),
        Err(error) if error.code() == Some(404) => Ok(false),
        Err(error) => Err(error),
    }
}

/// The patch that adds or removes the operator's finalizer and keeps all others. The resource version makes it a
/// compare-and-set.
fn finalizers_patch(present: &[String], resource_version: Option<&str>, wanted: bool) -> Value {
    let mut finalizers: Vec<&str> =
        present.iter().map(String::as_str).filter(|finalizer| *finalizer != names::FINALIZER).collect();
    if wanted {
        finalizers.push(names::FINALIZER);
    }
    json!({"metadata": {"finalizers": finalizers, "resourceVersion": resource_version}})
}
