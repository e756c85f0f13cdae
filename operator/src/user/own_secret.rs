// SPDX-License-Identifier: Apache-2.0
//! Reads, takes over and deletes the Secret of a User. Secrets are read only by name.

use k8s_openapi::api::core::v1::Secret;
use kube::api::{Api, DeleteParams, Patch, PatchParams, Preconditions};
use kube::{Resource, ResourceExt};
use odradek_crds::{User, names};
use odradek_plan::failure::PhaseFailure;
use odradek_plan::ownership::check_owner;
use odradek_plan::user::secret;
use odradek_plan::user::status::UserOutcome;
use serde_json::{Map, Value, json};

use crate::apply::{ApplyError, phase_failure};
use crate::calls::{CallError, with_timeout};
use crate::context::Context;
use crate::planted::PlantedBug;

/// The User's own Secret. Refuses one of another owner, and takes over one that was restored without its owner.
pub(super) async fn read(user: &User, context: &Context) -> Result<Option<Secret>, UserOutcome> {
    let namespace = user.namespace().unwrap_or_default();
    let mut present = get(&namespace, &user.name_any(), context).await?;
    if let Some(restored) = present.as_ref().filter(|present| secret::is_restored(present)) {
        let owner: Vec<_> = user.controller_owner_ref(&()).into_iter().collect();
        present = Some(patch(restored, json!({"metadata": {"ownerReferences": owner}}), context).await?);
    }
    if let Some(present) = &present {
        check_owner(present, &secret::ownership(user))
            .map_err(|error| outcome_of(&phase_failure(&ApplyError::Ownership(error))))?;
    }
    if context.planted.has(PlantedBug::EarlierRotationsForgotten)
        && let Some(present) = &mut present
    {
        present.annotations_mut().remove(names::EARLIER_REQUESTS_ANNOTATION);
    }
    Ok(present)
}

/// Removes the files of a former type of authentication or listener, which a client could prefer to the current ones.
pub(super) async fn remove_obsolete_files(
    live: &Secret,
    desired: &Secret,
    context: &Context,
) -> Result<(), UserOutcome> {
    let removed: Map<_, _> =
        secret::obsolete_files(live, desired).into_iter().map(|name| (name.into(), Value::Null)).collect();
    if !removed.is_empty() {
        patch(live, json!({"data": removed}), context).await?;
    }
    Ok(())
}

/// Applies a merge patch, unless the Secret has changed.
pub(super) async fn patch(live: &Secret, mut patch: Value, context: &Context) -> Result<Secret, UserOutcome> {
    patch["metadata"]["resourceVersion"] = json!(live.resource_version());
    let secrets: Api<Secret> = Api::namespaced(context.client.clone(), &live.namespace().unwrap_or_default());
    let (name, params, patch) = (live.name_any(), PatchParams::default(), Patch::Merge(patch));
    with_timeout(format!("patch Secret {name}"), secrets.patch(&name, &params, &patch)).await.map_err(failed_call)
}

/// Deletes the Secret of a User that has none any more.
pub(super) async fn delete(user: &User, context: &Context) -> Result<(), UserOutcome> {
    if user.status.as_ref().is_none_or(|status| status.secret.is_none()) {
        return Ok(());
    }
    let Some(present) = read(user, context).await? else { return Ok(()) };
    let name = present.name_any();
    let preconditions = Preconditions { uid: present.uid(), ..Preconditions::default() };
    let params = DeleteParams { preconditions: Some(preconditions), ..DeleteParams::default() };
    let secrets: Api<Secret> = Api::namespaced(context.client.clone(), &user.namespace().unwrap_or_default());
    match with_timeout(format!("delete Secret {name}"), secrets.delete(&name, &params)).await {
        Ok(_) => Ok(()),
        Err(error) if matches!(error.code(), Some(404 | 409)) => Ok(()),
        Err(error) => Err(failed_call(error)),
    }
}

/// Reads a Secret by name.
pub(super) async fn get(namespace: &str, name: &str, context: &Context) -> Result<Option<Secret>, UserOutcome> {
    let secrets: Api<Secret> = Api::namespaced(context.client.clone(), namespace);
    with_timeout(format!("get Secret {name}"), secrets.get_opt(name)).await.map_err(failed_call)
}

pub(super) fn failed_call(error: CallError) -> UserOutcome {
    outcome_of(&phase_failure(&ApplyError::Call(error)))
}

/// The outcome of a reconciliation that could not read or write a Secret.
pub(super) fn outcome_of(failure: &PhaseFailure) -> UserOutcome {
    let (reason, message) = (failure.reason, failure.message.clone());
    if failure.stalled { UserOutcome::Rejected { reason, message } } else { UserOutcome::Retrying { reason, message } }
}
