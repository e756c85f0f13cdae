// SPDX-License-Identifier: Apache-2.0
//! The condition `ConsoleReady`: whether the console runs with the current spec, and why not.

use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube_core::ResourceExt;
use odradek_crds::user::SecretKeyRef;
use odradek_crds::{User, names};

use super::{Access, ValidatedConsole};
use crate::cluster::pod;
use crate::cluster::status::PhaseFailure;
use crate::cluster::validate::ValidatedCluster;
use crate::conditions::{self, NewCondition, new_condition};
use crate::ownership::OwnershipError;

/// Type of the condition.
pub const TYPE: &str = "ConsoleReady";
/// Reason while the objects are new, and nothing has failed.
pub const STARTING: &str = "Starting";
pub(super) const PAUSED: &str = "Paused";
pub(super) const WAITING_FOR_BROKERS: &str = "WaitingForBrokers";
const WAITING_FOR_USER: &str = "WaitingForUser";

/// The condition with the status `False`.
pub fn not_ready(reason: &str, message: impl Into<String>) -> NewCondition {
    new_condition(TYPE, false, reason, message)
}

/// Whether a person should look at a console that is not ready for this reason.
pub fn needs_attention(reason: &str) -> bool {
    ![STARTING, WAITING_FOR_BROKERS, WAITING_FOR_USER].contains(&reason)
}

/// The condition if an existing object must not be used.
pub fn of_foreign_object(error: &OwnershipError) -> NewCondition {
    let next = match error {
        OwnershipError::NameTaken { .. } => {
            "; the console needs this name, so rename that object, or remove spec.console"
        }
        OwnershipError::Deleting { .. } => "",
    };
    not_ready(PhaseFailure::from(error).reason, format!("{error}{next}"))
}

/// Whether a pod may mount the Secret with the name of this User. Before the User has written it, the Secret may be that of
/// another owner.
pub fn has_secret(user: &User) -> bool {
    user.status.as_ref().is_some_and(|status| status.secret.is_some())
}

/// The condition while the console's User does not work; `None` if it does.
pub fn of_user(user: &User) -> Option<NewCondition> {
    let all = user.status.as_ref().map(|status| status.conditions.as_slice()).unwrap_or_default();
    let current =
        |type_| conditions::find(all, type_).filter(|found| found.observed_generation == user.metadata.generation);
    let is_true = |type_| current(type_).is_some_and(|found| found.status == "True");
    if is_true("Ready") && has_secret(user) {
        return None;
    }
    let cause = current("Ready").map(|ready| format!(": {}", ready.message)).unwrap_or_default();
    let reason = if is_true("Stalled") { "UserStalled" } else { WAITING_FOR_USER };
    Some(not_ready(reason, format!("User {} is not ready{cause}", user.name_any())))
}

/// The condition if the pod of the current spec is available, with the way to reach it; `None` if it is not.
pub fn of_available(valid: &ValidatedCluster, console: &ValidatedConsole, live: &Deployment) -> Option<NewCondition> {
    let status = live.status.as_ref().filter(|status| status.observed_generation == live.metadata.generation)?;
    if [status.replicas, status.updated_replicas, status.available_replicas] != [Some(1); 3] {
        return None;
    }
    let (name, port, listener) = (live.name_any(), names::CONSOLE_PORT, &console.listener);
    let visitors = match console.access {
        Access::Password(_) | Access::Oidc { .. } => {
            format!("visitors log in with their accounts of listener {listener}")
        }
        Access::Loopback => format!("listener {listener} has no authentication, so the Service reaches no console"),
        Access::Anonymous => format!("everyone who reaches Service {name} uses listener {listener} without a login"),
    };
    let address = console.spec.public_url.clone().unwrap_or_else(|| {
        format!("http://localhost:{port} after kubectl port-forward -n {} service/{name} {port}", valid.namespace)
    });
    Some(new_condition(TYPE, true, "Available", format!("{visitors}; open {address}")))
}

/// The condition if the client secret is missing, of which the status of a pod says nothing; `None` if it exists.
pub fn of_client_secret(reference: &SecretKeyRef, live: Option<&Secret>) -> Option<NewCondition> {
    let SecretKeyRef { name, key } = reference;
    if live.and_then(|secret| secret.data.as_ref()).is_some_and(|data| data.contains_key(key)) {
        return None;
    }
    let message = format!("spec.console.oidc.clientSecretRef: there is no Secret {name} with the key {key}; create it");
    Some(not_ready("SecretNotFound", message))
}

/// The condition of a Deployment that is not available. `pods` are those with its selector.
pub fn of_unavailable(live: &Deployment, pods: &[Pod]) -> NewCondition {
    let name = live.name_any();
    let mut reported = live.status.iter().flat_map(|status| status.conditions.iter().flatten());
    if let Some(failure) = reported.find(|found| found.type_ == "ReplicaFailure" && found.status == "True") {
        let cause = pod::truncated(failure.message.as_deref().unwrap_or_default());
        return not_ready("PodRejected", format!("Deployment {name} cannot create its pod: {cause}"));
    }
    // Pods that the kubelet has evicted stay beside the current one.
    let Some(newest) = pods.iter().max_by_key(|pod| &pod.metadata.creation_timestamp) else {
        return not_ready(STARTING, format!("Deployment {name} has no pod yet"));
    };
    let name = newest.name_any();
    match pod::describe_container(newest, pod::CONSOLE_CONTAINER) {
        (state, Some(cause)) => not_ready("PodNotReady", format!("pod {name} is {state}: {cause}")),
        (state, None) => {
            not_ready(STARTING, format!("pod {name} is {state}; if that lasts, kubectl describe pod {name} shows why"))
        }
    }
}
