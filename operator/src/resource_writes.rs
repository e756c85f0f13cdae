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

/// The fields of a spec that select a Cluster and an object in it.
const TARGET_FIELDS: [&str; 4] = ["clusterRef", "topicName", "groupName", "group"];

/// How often a status is written while others change the resource. After that, the next reconciliation tries again.
const STATUS_ATTEMPTS: u32 = 4;

/// Adds or removes the operator's finalizer, if that changes anything. A deleted resource needs none. Returns the
/// resource version afterwards.
///
/// # Errors
/// Fails if the API server does not respond or rejects the patch, for example because the resource has changed
/// meanwhile.
pub async fn sync_finalizer<K>(resource: &K, wanted: bool, client: &Client) -> Result<Option<String>, CallError>
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + DeserializeOwned,
{
    if wanted == resource.finalizers().iter().any(|finalizer| finalizer == names::FINALIZER) {
        return Ok(resource.resource_version());
    }
    let patch = finalizers_patch(resource.finalizers(), resource.resource_version().as_deref(), wanted);
    let name = resource.name_any();
    let written = with_timeout(
        format!("write the finalizers of {} {name}", K::kind(&())),
        api(resource, client).patch(&name, &PatchParams::default(), &Patch::Merge(&patch)),
    )
    .await;
    let version = written.as_ref().unwrap_or(resource).resource_version();
    is_written(written).map(|_| version)
}

/// Writes the whole status; false if the resource has been deleted, or now refers to something else in Kafka.
///
/// Once a status says that the object exists in Kafka, the schema forbids changes of the [`TARGET_FIELDS`]. Until then they can
/// change during a reconciliation, and the status must not end up beside the new values.
///
/// # Errors
/// Fails if the API server rejects the status or does not respond in time, or if the resource keeps changing.
pub async fn write_status<K>(resource: &K, status: &impl Serialize, client: &Client) -> Result<bool, CallError>
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + Serialize + DeserializeOwned,
{
    write_status_if(Precondition::SameTarget, resource, status, client).await
}

/// What must still be true of a resource when its status is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Precondition {
    /// The resource has the same uid, and refers to the same object in Kafka.
    SameTarget,
    /// The resource has not changed at all since it was read.
    SameVersion,
}

/// Writes the whole status; false if the resource has been deleted, or the precondition does not hold.
pub(crate) async fn write_status_if<K>(
    precondition: Precondition,
    resource: &K,
    status: &impl Serialize,
    client: &Client,
) -> Result<bool, CallError>
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + Serialize + DeserializeOwned,
{
    let (kind, name, api) = (K::kind(&()), resource.name_any(), api(resource, client));
    // The API server ignores the uid in a patch of a status. Only the version keeps it from a new resource with the same name.
    let mut patch: Value = json!({
        "apiVersion": K::api_version(&()),
        "kind": kind,
        "metadata": {"name": name, "resourceVersion": resource.resource_version()},
        "status": status,
    });
    let reconciled = target(resource);
    let (params, mut attempts) = (PatchParams::apply(OPERATOR).force(), 0);
    loop {
        let written = with_timeout(
            format!("write the status of {kind} {name}"),
            api.patch_status(&name, &params, &Patch::Apply(&patch)),
        )
        .await;
        if let Ok(live) = &written
            && let Some(removal) = removal_of_extras(&json!(live)["status"], &patch["status"])
        {
            let removal =
                Patch::Merge(json!({"metadata": {"resourceVersion": live.resource_version()}, "status": removal}));
            let params = PatchParams { field_manager: Some(OPERATOR.into()), ..PatchParams::default() };
            let call = Box::pin(api.patch_status(&name, &params, &removal));
            return is_written(with_timeout(format!("clean the status of {kind} {name}"), call).await);
        }
        if precondition == Precondition::SameVersion && written.as_ref().is_err_and(CallError::is_conflict) {
            return Ok(false);
        }
        attempts += 1;
        if attempts == STATUS_ATTEMPTS || !written.as_ref().is_err_and(CallError::is_conflict) {
            return is_written(written);
        }
        let live = with_timeout(format!("get {kind} {name}"), api.get_opt(&name)).await?;
        let Some(live) = live.filter(|live| live.uid() == resource.uid() && target(live) == reconciled) else {
            return Ok(false);
        };
        patch["metadata"]["resourceVersion"] = json!(live.resource_version());
    }
}

/// The merge patch that removes what only `live` contains; `None` if there is nothing to remove. Server-side apply keeps the
/// fields and conditions that another manager has written, such as a backup program or a tenant.
fn removal_of_extras(live: &Value, wanted: &Value) -> Option<Value> {
    match (live, wanted) {
        (Value::Object(fields), Value::Object(_)) => {
            let removal =
                |(name, field): (&String, &Value)| Some((name.clone(), removal_of_extras(field, &wanted[name])?));
            let patch: serde_json::Map<_, _> = fields.iter().filter_map(removal).collect();
            (!patch.is_empty()).then(|| patch.into())
        }
        (Value::Array(found), Value::Array(items)) => (found.len() > items.len()).then(|| wanted.clone()),
        _ => (wanted.is_null() && !live.is_null()).then_some(Value::Null),
    }
}

/// The values of those [`TARGET_FIELDS`] that a resource has.
fn target(resource: &impl Serialize) -> Vec<Value> {
    let resource = json!(resource);
    TARGET_FIELDS.iter().filter_map(|field| resource["spec"].get(field).cloned()).collect()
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
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + Serialize + DeserializeOwned,
{
    if previous == Some(status) {
        return Ok(false);
    }
    if !write_status(resource, status, &context.client).await? {
        return Ok(true);
    }
    for new in conditions::changed(previous.map_or_default(conditions_of), conditions_of(status)) {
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

/// False if the resource has been deleted meanwhile.
pub(crate) fn is_written<K>(written: Result<K, CallError>) -> Result<bool, CallError> {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_others_have_added_to_a_status_is_removed() {
        let wanted = json!({"conditions": ["Ready", "Stalled"], "settings": {"a": 1}, "state": null});
        assert_eq!(removal_of_extras(&json!({"conditions": ["Stalled", "Ready"], "state": null}), &wanted), None);
        let live = json!({"conditions": ["Ready", "Paused", "Stalled"], "settings": {"a": 1, "b": 2}, "tasks": [0]});
        let expected = json!({"conditions": ["Ready", "Stalled"], "settings": {"b": null}, "tasks": null});
        assert_eq!(removal_of_extras(&live, &wanted), Some(expected));
    }
}
