// SPDX-License-Identifier: Apache-2.0
//! Creates and updates objects: creates a missing one, checks the owner of an existing one, then uses server-side
//! apply.
//!
//! A forced apply would overwrite an object of another owner, so the check has to come first.

use std::fmt::Debug;

use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ManagedFieldsEntry, ObjectMeta};
use kube::api::{Api, Patch, PatchParams, PostParams};
use kube::{Client, Resource, ResourceExt};
use odradek_crds::names::APPLIED_ANNOTATION;
use odradek_plan::failure::{PhaseFailure, WRITE_CONFLICT};
use odradek_plan::ownership::{Ownership, OwnershipError, check_owner};
use odradek_plan::quantity::bytes;
use odradek_plan::{OPERATOR, fingerprint};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use thiserror::Error;

use crate::calls::{CallError, with_timeout};

/// Maximum number of immediate retries after a write conflict. Kubernetes writes a new claim about this often while it
/// provisions and binds the volume.
const MAX_CONFLICT_RETRIES: usize = 4;

/// The result of an apply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ApplyOutcome {
    /// The object was created.
    Created,
    /// The object was updated.
    Updated,
    /// The object was up to date.
    Unchanged,
}

/// Why an object was not applied.
#[derive(Debug, Error)]
pub enum ApplyError {
    /// An existing object with this name must not be used.
    #[error(transparent)]
    Ownership(#[from] OwnershipError),
    /// A call to the API server failed.
    #[error(transparent)]
    Call(#[from] CallError),
}

/// Converts the error of a write into the failure of a phase.
pub(crate) fn phase_failure(error: &ApplyError) -> PhaseFailure {
    let (reason, next_step) = match error {
        ApplyError::Ownership(error) => return error.into(),
        // Forbidden and Invalid do not go away by retrying.
        ApplyError::Call(call) if call.code() == Some(403) => (
            "Rejected",
            "; change the quota or the policy that forbids this, or give the operator the permissions of its chart",
        ),
        ApplyError::Call(call) if call.code() == Some(422) => {
            ("Rejected", "; correct spec.template, or whichever field of the spec contains this value")
        }
        ApplyError::Call(call) if call.is_conflict() => (WRITE_CONFLICT, ""),
        ApplyError::Call(_) => ("ApiServerUnavailable", ""),
    };
    PhaseFailure { reason, message: format!("{error}{next_step}"), stalled: !next_step.is_empty() }
}

/// Whether the live object has all desired fields. Additional fields are ignored, and quantities are compared by
/// value, since the API server writes `1024Mi` as `1Gi`.
fn covers(live: &Value, desired: &Value) -> bool {
    match (live, desired) {
        (Value::Object(live), Value::Object(desired)) => desired.iter().all(|(name, value)| {
            live.get(name).is_some_and(|found| {
                let quantities = matches!(name.as_str(), "requests" | "limits" | "sizeLimit");
                if quantities { same_quantities(found, value) } else { covers(found, value) }
            })
        }),
        (Value::Array(live), Value::Array(desired)) => {
            let in_order =
                || live.len() == desired.len() && live.iter().zip(desired).all(|(found, value)| covers(found, value));
            // Lists that are merged by key may have additional entries of other owners.
            let by_key = || {
                desired.iter().all(|value| {
                    let Some(key) = merge_key(value) else { return false };
                    live.iter().any(|found| merge_key(found) == Some(key) && covers(found, value))
                })
            };
            in_order() || by_key()
        }
        (live, desired) => live == desired,
    }
}

/// The merge key of a list entry: the uid of owner references, or else the name.
fn merge_key(entry: &Value) -> Option<&str> {
    entry.get("uid").or_else(|| entry.get("name")).and_then(Value::as_str)
}

fn same_quantities(live: &Value, desired: &Value) -> bool {
    match (live, desired) {
        (Value::Object(live), Value::Object(desired)) => {
            desired.iter().all(|(name, value)| live.get(name).is_some_and(|found| same_quantities(found, value)))
        }
        (Value::String(live), Value::String(desired)) => {
            let (found, wanted) = (bytes(live), bytes(desired));
            // Tolerates rounding errors, but no real difference.
            live == desired || (found - wanted).abs() <= wanted.abs() * 1e-12
        }
        (live, desired) => live == desired,
    }
}

/// Creates or updates an object. `observed` is the existing one, if it is known.
///
/// # Errors
/// Fails if the existing object belongs to another owner or is being deleted, or if a call to the API server fails or
/// times out.
pub async fn apply<K>(
    client: &Client,
    desired: &K,
    ownership: &Ownership,
    observed: Option<&K>,
) -> Result<(ApplyOutcome, K), ApplyError>
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + Serialize + DeserializeOwned,
{
    let name = desired.name_any();
    let kind = K::kind(&()).into_owned();
    let namespace = desired.namespace().expect("every object that is built has a namespace");
    let api: Api<K> = Api::namespaced(client.clone(), &namespace);
    let desired = with_fingerprint(desired);

    let (mut outcome, live) = if let Some(live) = observed {
        (ApplyOutcome::Unchanged, live.clone())
    } else {
        let params = PostParams { field_manager: Some(OPERATOR.into()), ..PostParams::default() };
        let object: K = serde_json::from_value(desired.clone()).expect("built from a value of this type");
        match with_timeout(format!("create {kind} {name}"), api.create(&params, &object)).await {
            Ok(live) => (ApplyOutcome::Created, live),
            // Created concurrently; the owner decides.
            Err(error) if error.is_conflict() => {
                // If the object does not exist, the conflict was about the usage of a ResourceQuota.
                let live = with_timeout(format!("get {kind} {name}"), api.get_opt(&name)).await?.ok_or(error)?;
                if kind == "PersistentVolumeClaim" {
                    // It may be a restored claim, which must not be annotated as one that the operator has created.
                    check_owner(&live, ownership)?;
                    return Ok((ApplyOutcome::Unchanged, live));
                }
                (ApplyOutcome::Unchanged, live)
            }
            Err(error) => return Err(error.into()),
        }
    };
    check_owner(&live, ownership)?;
    let live_json = serde_json::to_value(&live).expect("Kubernetes objects are plain JSON");
    if covers(&live_json, &desired) {
        return Ok((outcome, live));
    }
    let live = Box::pin(migrate_field_ownership(&api, live, ownership)).await?;
    let before = live.resource_version();
    let desired = with_node_port_precondition(desired, before.as_deref());
    let after = with_timeout(
        format!("apply {kind} {name}"),
        api.patch(&name, &PatchParams::apply(OPERATOR).force(), &Patch::Apply(&desired)),
    )
    .await?;
    if outcome == ApplyOutcome::Unchanged && after.resource_version() != before {
        outcome = ApplyOutcome::Updated;
    }
    Ok((outcome, after))
}

/// Makes the apply of a Service with fixed node ports conditional on its resource version.
///
/// The API server first tries an update on its cached copy of the Service, which may lack the previous write. That attempt
/// allocates the new ports, and does not release them when etcd rejects it. The second attempt then fails with "provided port is
/// already allocated", and so does every apply until Kubernetes repairs the leak minutes later. With a resource version, the API
/// server notices that its copy is stale before it allocates anything (`Store.Update` in `k8s.io/apiserver`).
fn with_node_port_precondition(mut desired: Value, resource_version: Option<&str>) -> Value {
    let ports = desired["spec"]["ports"].as_array();
    if ports.is_some_and(|ports| ports.iter().any(|port| port["nodePort"].is_number())) {
        desired["metadata"]["resourceVersion"] = json!(resource_version);
    }
    desired
}

/// Sends [`field_ownership_patch`] if the object needs it. After a conflict, it reads the object again and retries.
async fn migrate_field_ownership<K>(api: &Api<K>, mut live: K, ownership: &Ownership) -> Result<K, ApplyError>
where
    K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned,
{
    let (kind, name, uid) = (K::kind(&()).into_owned(), live.name_any(), live.uid());
    let mut retries = 0;
    loop {
        // Brokers write their Leases too, and would lose what they have written.
        let is_restored = ownership.is_restored(&live) && kind != "Lease";
        let Some(patch) = field_ownership_patch(live.meta(), is_restored) else { return Ok(live) };
        let (params, patch) = (PatchParams::default(), Patch::Merge(patch));
        let what = format!("migrate the field ownership of {kind} {name}");
        let conflict = match with_timeout(what, api.patch(&name, &params, &patch)).await {
            Err(error) if error.is_conflict() && retries < MAX_CONFLICT_RETRIES => error,
            result => return Ok(result?),
        };
        retries += 1;
        let current = with_timeout(format!("get {kind} {name}"), api.get_opt(&name)).await?;
        // The caller's decision does not hold for another object with the same name.
        live = current.filter(|current| current.uid() == uid).ok_or(conflict)?;
        check_owner(&live, ownership)?;
    }
}

/// The desired object as JSON, with its hash as an annotation. A removed field changes the hash, which triggers another
/// apply.
fn with_fingerprint<K: Serialize>(desired: &K) -> Value {
    let mut json = serde_json::to_value(desired).expect("Kubernetes objects are plain JSON");
    let mut hashed = json.clone();
    if json["kind"] == "Secret"
        && let Some(data) = hashed["data"].as_object_mut()
    {
        // A hash would allow to guess a password. The names are sufficient to notice a removed value.
        data.values_mut().for_each(|value| *value = Value::Null);
    }
    json["metadata"]["annotations"][APPLIED_ANNOTATION] = Value::from(fingerprint::of(&hashed));
    json
}

/// A patch that changes the manager of the fields from the operator's create to its apply. Otherwise these fields
/// would have two managers, and a later apply could not remove them. The same for an object that was restored from a
/// backup, where the fields belong to the program that has restored it.
fn field_ownership_patch(live: &ObjectMeta, is_restored: bool) -> Option<Value> {
    let entries = live.managed_fields.as_ref()?;
    let is_update =
        |entry: &ManagedFieldsEntry| entry.operation.as_deref() == Some("Update") && entry.subresource.is_none();
    // The operator also applies the status of a User. That entry lists no field of the spec.
    let is_own = |entry: &ManagedFieldsEntry| entry.manager.as_deref() == Some(OPERATOR) && entry.subresource.is_none();
    let has_own = entries.iter().any(is_own);
    let creator = match entries.iter().find(|entry| is_update(entry)) {
        Some(first) if is_restored && !has_own => first.manager.as_deref(),
        _ => Some(OPERATOR),
    };
    let is_from_create = |entry: &ManagedFieldsEntry| entry.manager.as_deref() == creator && is_update(entry);
    if !entries.iter().any(is_from_create) {
        return None;
    }
    let applied = |entry: &ManagedFieldsEntry| is_own(entry) && entry.operation.as_deref() == Some("Apply");
    // If there is an entry of an apply, it already has the relevant fields.
    let has_applied_entry = entries.iter().any(applied);
    let entries: Vec<ManagedFieldsEntry> = entries
        .iter()
        .filter(|entry| !(has_applied_entry && is_from_create(entry)))
        .cloned()
        .map(|mut entry| {
            if is_from_create(&entry) {
                entry.operation = Some("Apply".into());
                entry.manager = Some(OPERATOR.into());
            }
            entry
        })
        .collect();
    // The resource version makes it a compare-and-set.
    Some(json!({"metadata": {"managedFields": entries, "resourceVersion": live.resource_version}}))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_of_the_api_server_are_ignored_but_edits_are_not() {
        let desired = json!({"spec": {"ports": [{"port": 9092}]}});
        let live = json!({"spec": {"type": "ClusterIP", "ports": [{"port": 9092, "protocol": "TCP"}]}});
        assert!(covers(&live, &desired));
        assert!(!covers(&json!({"spec": {"ports": [{"port": 9093}]}}), &desired));
        assert!(!covers(&json!({"spec": {"ports": [{"port": 9092}, {"port": 1}]}}), &desired));
    }

    #[test]
    fn only_an_apply_with_a_fixed_node_port_is_conditional() {
        let fixed = json!({"metadata": {}, "spec": {"ports": [{"port": 9094}, {"port": 9095, "nodePort": 30020}]}});
        assert_eq!(with_node_port_precondition(fixed, Some("7"))["metadata"]["resourceVersion"], "7");
        for other in [json!({"spec": {"ports": [{"port": 9094}]}}), json!({"data": {}})] {
            assert_eq!(with_node_port_precondition(other.clone(), Some("7")), other);
        }
    }

    #[test]
    fn quantities_are_compared_by_value() {
        let with = |memory: &str, cpu: &str| json!({"resources": {"requests": {"memory": memory, "cpu": cpu}}});
        assert!(covers(&with("1Gi", "500m"), &with("1024Mi", "0.5")));
        assert!(covers(&with("1536Mi", "700m"), &with("1.5Gi", "0.7")));
        assert!(!covers(&with("1Gi", "500m"), &with("1G", "500m")));
        // Other fields are compared as text.
        assert!(!covers(&json!({"annotations": {"size": "1Gi"}}), &json!({"annotations": {"size": "1024Mi"}})));
    }

    #[test]
    fn additional_entries_in_lists_with_merge_keys_are_ignored() {
        let env = |names: &[&str]| json!({"env": names.iter().map(|name| json!({"name": name})).collect::<Vec<_>>()});
        assert!(covers(&env(&["injected", "POD_NAME", "POD_UID"]), &env(&["POD_NAME", "POD_UID"])));
        assert!(!covers(&env(&["injected", "POD_UID"]), &env(&["POD_NAME", "POD_UID"])));
        // Atomic lists have no merge keys.
        assert!(!covers(&json!({"args": ["run", "--evil"]}), &json!({"args": ["run"]})));
        let owners = |uids: &[&str]| json!({"ownerReferences": uids.iter().map(|uid| json!({"uid": uid, "name": "same"})).collect::<Vec<_>>()});
        assert!(covers(&owners(&["other", "ours"]), &owners(&["ours"])));
        assert!(!covers(&owners(&["other"]), &owners(&["ours"])));
    }

    #[test]
    fn the_fingerprint_of_a_secret_depends_on_the_names_of_its_values_only() {
        let fingerprint = |kind: &str, data: Value| {
            let applied = with_fingerprint(&json!({"kind": kind, "metadata": {"name": "a"}, "data": data}));
            assert_eq!(applied["data"], data);
            applied["metadata"]["annotations"][APPLIED_ANNOTATION].clone()
        };
        let secret = |data| fingerprint("Secret", data);
        assert_eq!(secret(json!({"password": "YQ=="})), secret(json!({"password": "Yg=="})));
        assert_ne!(secret(json!({"password": "YQ=="})), secret(json!({"password": "YQ==", "ca.crt": "YQ=="})));
        let config_map = |data| fingerprint("ConfigMap", data);
        assert_ne!(config_map(json!({"a": "1"})), config_map(json!({"a": "2"})));
    }

    #[test]
    fn the_patch_changes_only_the_operators_create_entry() {
        let entry = |manager: &str, operation: &str| ManagedFieldsEntry {
            manager: Some(manager.into()),
            operation: Some(operation.into()),
            ..ManagedFieldsEntry::default()
        };
        let meta = |entries| ObjectMeta {
            managed_fields: Some(entries),
            resource_version: Some("7".into()),
            ..ObjectMeta::default()
        };
        let created = meta(vec![entry(OPERATOR, "Update"), entry("kubectl", "Update")]);
        let patch = field_ownership_patch(&created, false).unwrap();
        assert_eq!(patch["metadata"]["managedFields"][0]["operation"], "Apply");
        assert_eq!(patch["metadata"]["managedFields"][1]["manager"], "kubectl");
        assert_eq!(patch["metadata"]["resourceVersion"], "7");
        assert!(field_ownership_patch(&meta(vec![entry(OPERATOR, "Apply")]), false).is_none());

        let of_status = ManagedFieldsEntry { subresource: Some("status".into()), ..entry(OPERATOR, "Apply") };
        for (creator, is_restored) in [(OPERATOR, false), ("velero", true)] {
            let live = meta(vec![entry(creator, "Update"), of_status.clone()]);
            let patch = field_ownership_patch(&live, is_restored).unwrap();
            assert_eq!(patch["metadata"]["managedFields"], json!([entry(OPERATOR, "Apply"), of_status]));
        }

        let restored = meta(vec![entry("velero", "Update")]);
        assert!(field_ownership_patch(&restored, false).is_none());
        let patch = field_ownership_patch(&restored, true).unwrap();
        assert_eq!(patch["metadata"]["managedFields"], json!([{"manager": OPERATOR, "operation": "Apply"}]));
    }
}
