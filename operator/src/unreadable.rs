// SPDX-License-Identifier: Apache-2.0
//! Reports resources that cannot be deserialized in their own status. That happens if the CustomResourceDefinition
//! has another version than the operator, or was edited manually, or if the resource is too large. All other fields of
//! the status are kept.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::api::{Api, ApiResource, DynamicObject, ObjectMeta, Patch, PatchParams};
use kube::runtime::controller::Action;
use kube::{Resource, ResourceExt};
use odradek_plan::{OPERATOR, cluster, conditions};
use serde_json::{Value, json};
use tracing::warn;

use crate::api_client::TOO_LARGE;
use crate::calls::{CallError, with_timeout};
use crate::context::Context;

/// Reports in the resource's status that it cannot be deserialized. A report that fails is repeated with a back-off, since the
/// resource may never change again, and would keep the status of its last readable version.
pub async fn report<K>(metadata: &ObjectMeta, error: &str, context: &Context) -> Action
where
    K: Resource<DynamicType = (), Scope = k8s_openapi::NamespaceResourceScope>,
{
    let (Some(name), Some(namespace)) = (&metadata.name, &metadata.namespace) else { return Action::await_change() };
    let kind = K::kind(&());
    warn!(%kind, name, namespace, error, "cannot deserialize the resource; skipping it");
    match write::<K>(namespace, name, error, context).await {
        Ok(()) => Action::await_change(),
        Err(error) => {
            warn!(name, namespace, %error, "cannot write the status");
            Action::requeue(context.backoff.next(&kind, namespace, name))
        }
    }
}

async fn write<K>(namespace: &str, name: &str, error: &str, context: &Context) -> Result<(), CallError>
where
    K: Resource<DynamicType = (), Scope = k8s_openapi::NamespaceResourceScope>,
{
    let resource = ApiResource::erase::<K>(&());
    let api: Api<DynamicObject> = Api::namespaced_with(context.client.clone(), namespace, &resource);
    let Some(live) = with_timeout(format!("get {name}"), api.get_opt(name)).await? else { return Ok(()) };
    let before = live.data.get("status").cloned().unwrap_or_else(|| json!({}));
    let status = status(&before, live.metadata.generation, error, &Context::now());
    if status == before {
        return Ok(());
    }
    let patch = json!({
        "apiVersion": resource.api_version,
        "kind": resource.kind,
        "metadata": {"name": name, "uid": live.uid()},
        "status": status,
    });
    let params = PatchParams::apply(OPERATOR).force();
    with_timeout("write the status", api.patch_status(name, &params, &Patch::Apply(&patch))).await?;
    Ok(())
}

/// Returns the complete status with updated conditions. The patch needs all fields, since server-side apply
/// removes fields that it does not mention, such as the cluster id.
fn status(before: &Value, generation: Option<i64>, error: &str, now: &Time) -> Value {
    let listed = before.get("conditions").and_then(Value::as_array).cloned().unwrap_or_default();
    let previous: Vec<Condition> =
        listed.iter().filter_map(|condition| serde_json::from_value(condition.clone()).ok()).collect();
    let (reason, message) = if error.contains(TOO_LARGE) {
        let advice = "shorten its spec and metadata, or those of other large resources of its kind in this namespace";
        ("TooLarge", format!("{TOO_LARGE}; {advice}"))
    } else {
        let advice = "install the CustomResourceDefinitions of its version";
        ("Unreadable", format!("the operator cannot deserialize this resource: {error}; {advice}"))
    };
    // These reasons record that the resource has lost its object. Without them, it would be the owner again once it is readable.
    let stalled = conditions::find(&previous, "Stalled").map(|stalled| stalled.reason.as_str());
    let loss = stalled.filter(|reason| reason.ends_with("Conflict") || cluster::reference::is_access_error(reason));
    let new_conditions = vec![
        conditions::new_condition("Ready", false, reason, message.clone()),
        conditions::new_condition("Reconciling", false, "Stalled", cluster::status::WAITING_FOR_USER),
        conditions::new_condition("Stalled", true, loss.unwrap_or(reason), message),
    ];
    let ours = conditions::merge(&previous, new_conditions, generation, now);
    let others = listed
        .into_iter()
        .filter(|old| !ours.iter().any(|new| old.get("type").and_then(Value::as_str) == Some(new.type_.as_str())));
    let all: Vec<Value> =
        ours.iter().map(|condition| serde_json::to_value(condition).expect("plain JSON")).chain(others).collect();
    let mut status = before.clone();
    status["conditions"] = Value::from(all);
    if let Some(generation) = generation {
        status["observedGeneration"] = Value::from(generation);
    }
    status
}

#[cfg(test)]
mod tests {
    use super::*;
    use k8s_openapi::jiff::Timestamp;

    fn at(second: i64) -> Time {
        Time(Timestamp::from_second(second).unwrap())
    }

    #[test]
    fn other_fields_of_the_status_are_kept() {
        let condition = |type_: &str, status: &str| {
            json!({"type": type_, "status": status, "reason": "Reconciled", "message": "",
                "lastTransitionTime": "2026-01-01T00:00:00Z", "observedGeneration": 1})
        };
        let before = json!({
            "clusterId": "abc", "version": "0.1.0", "unknownToUs": {"a": [1]},
            "observedGeneration": 1,
            "conditions": [condition("Ready", "True"), condition("Available", "True"), condition("Reconciling", "False")],
        });
        let after = status(&before, Some(2), "missing field `replicas`", &at(10));
        for kept in ["clusterId", "version", "unknownToUs"] {
            assert_eq!(after[kept], before[kept], "{kept}");
        }
        assert_eq!(after["observedGeneration"], 2);
        let said: Vec<String> = after["conditions"]
            .as_array()
            .unwrap()
            .iter()
            .map(|condition| {
                format!("{}={}", condition["type"].as_str().unwrap(), condition["status"].as_str().unwrap())
            })
            .collect();
        assert_eq!(said, ["Ready=False", "Reconciling=False", "Stalled=True", "Available=True"]);

        // A repeated report changes nothing.
        assert_eq!(status(&after, Some(2), "missing field `replicas`", &at(99)), after);
    }

    #[test]
    fn a_lost_conflict_is_not_forgotten() {
        let conflict = conditions::merge(&[], odradek_plan::summary::stalled("TopicConflict", ""), None, &at(1));
        let after = status(&json!({"conditions": conflict}), Some(2), TOO_LARGE, &at(10));
        assert_eq!([0, 2].map(|at| &after["conditions"][at]["reason"]), ["TooLarge", "TopicConflict"]);
    }

    #[test]
    fn a_missing_status_is_created() {
        let after = status(&json!({}), Some(1), "bad", &at(10));
        assert_eq!(after["conditions"].as_array().unwrap().len(), 3);
    }
}
