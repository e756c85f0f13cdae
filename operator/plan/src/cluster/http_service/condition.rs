// SPDX-License-Identifier: Apache-2.0
//! The condition of an HTTP service, such as `ConsoleReady`: whether it runs with the current spec, and why not.

use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube_core::ResourceExt;
use odradek_crds::user::SecretKeyRef;
use odradek_crds::{Cluster, User};

use super::{HttpService, SecretFile, ServiceKind};
use crate::cluster::pod;
use crate::conditions::{self, NewCondition, new_condition};
use crate::failure::PhaseFailure;
use crate::ownership::OwnershipError;

/// Reason while the objects are new, and nothing has failed.
pub const STARTING: &str = "Starting";
pub(in crate::cluster) const PAUSED: &str = "Paused";
pub(in crate::cluster) const WAITING_FOR_BROKERS: &str = "WaitingForBrokers";
const WAITING_FOR_USER: &str = "WaitingForUser";
const TOPIC_UNUSABLE: &str = "TopicUnusable";

/// Whether conditions of this type belong to a service.
pub fn is_of_service(type_: &str) -> bool {
    ServiceKind::ALL.iter().any(|kind| kind.condition() == type_)
}

/// The condition with the status `False`.
pub fn not_ready(kind: ServiceKind, reason: &str, message: impl Into<String>) -> NewCondition {
    new_condition(kind.condition(), false, reason, message)
}

/// Whether a person should look at a service that is not ready for this reason.
pub fn needs_attention(reason: &str) -> bool {
    ![STARTING, WAITING_FOR_BROKERS, WAITING_FOR_USER].contains(&reason)
}

/// The condition if an existing object must not be used.
pub fn of_foreign_object(kind: ServiceKind, error: &OwnershipError) -> NewCondition {
    let next = match error {
        OwnershipError::NameTaken { .. } => {
            format!("; the {} needs this name, so rename that object, or remove {}", kind.title(), kind.field())
        }
        OwnershipError::Deleting { .. } => String::new(),
    };
    not_ready(kind, PhaseFailure::from(error).reason, format!("{error}{next}"))
}

/// Whether a pod may mount the Secret with the name of this User. Before the User has written it, the Secret may be that of
/// another owner.
pub fn has_secret(user: &User) -> bool {
    user.status.as_ref().is_some_and(|status| status.secret.is_some())
}

/// The condition while the service's User does not work; `None` if it does.
pub fn of_user(kind: ServiceKind, user: &User) -> Option<NewCondition> {
    let all = user.status.as_ref().map_or_default(|status| status.conditions.as_slice());
    let current =
        |type_| conditions::find(all, type_).filter(|found| found.observed_generation == user.metadata.generation);
    let is_true = |type_| current(type_).is_some_and(|found| found.status == "True");
    if is_true("Ready") && has_secret(user) {
        return None;
    }
    let cause = current("Ready").map_or_default(|ready| format!(": {}", ready.message));
    let reason = if is_true("Stalled") { "UserStalled" } else { WAITING_FOR_USER };
    Some(not_ready(kind, reason, format!("User {} is not ready{cause}", user.name_any())))
}

/// The condition while the Secret with the certificate is missing.
pub fn of_missing_certificate(kind: ServiceKind, secret: &str) -> NewCondition {
    not_ready(kind, "NoCertificate", format!("Secret {secret} does not exist yet; see the condition CertificatesValid"))
}

/// The condition if all pods have the current spec and are available; `None` otherwise.
pub fn of_available(service: &HttpService, live: &Deployment) -> Option<NewCondition> {
    let status = live.status.as_ref().filter(|status| status.observed_generation == live.metadata.generation)?;
    let counts = [status.replicas, status.updated_replicas, status.available_replicas];
    (counts == [Some(service.replicas); 3])
        .then(|| new_condition(service.kind.condition(), true, "Available", service.usage.clone()))
}

/// The condition of a schema registry whose pods are ready, but reject all writes until a person repairs its topic.
/// `metrics` is the response of an instance. Without one, the last result stays.
pub fn of_registry_topic(cluster: &Cluster, metrics: Option<&str>) -> Option<NewCondition> {
    let kind = ServiceKind::SchemaRegistry;
    let previous = cluster.status.as_ref().and_then(|status| conditions::find(&status.conditions, kind.condition()));
    let is_unusable = match metrics {
        Some(text) => text.lines().any(|line| line == "odradek_registry_store_failed 1"),
        None => previous.is_some_and(|previous| previous.reason == TOPIC_UNUSABLE),
    };
    let message = "the registry cannot use the topic _schemas, so it serves only the schemas in its memory and rejects new \
                   ones; its log says why. If the topic has lost records, restore them before you restart the pods";
    is_unusable.then(|| not_ready(kind, TOPIC_UNUSABLE, message))
}

/// The condition if the source of a file is missing, of which the status of a pod says nothing; `None` if it exists.
pub fn of_secret_file(kind: ServiceKind, file: &SecretFile, live: Option<&Secret>) -> Option<NewCondition> {
    let SecretFile { field, source: SecretKeyRef { name, key }, .. } = file;
    if live.and_then(|secret| secret.data.as_ref()).is_some_and(|data| data.contains_key(key)) {
        return None;
    }
    let message = format!("{}.{field}: there is no Secret {name} with the key {key}; create it", kind.field());
    Some(not_ready(kind, "SecretNotFound", message))
}

/// The condition of a Deployment that is not available. `pods` are those with its selector.
pub fn of_unavailable(service: &HttpService, live: &Deployment, pods: &[Pod]) -> NewCondition {
    let (reason, cause) = find_cause(service.kind, live, pods);
    if !service.kind.is_replicated() {
        return not_ready(service.kind, reason, cause);
    }
    let ready = live.status.as_ref().and_then(|status| status.ready_replicas).unwrap_or(0).min(service.replicas);
    not_ready(service.kind, reason, format!("{ready} of {} instances are ready; {cause}", service.replicas))
}

/// Reason and message.
fn find_cause(kind: ServiceKind, live: &Deployment, pods: &[Pod]) -> (&'static str, String) {
    let name = live.name_any();
    let mut reported = live.status.iter().flat_map(|status| status.conditions.iter().flatten());
    if let Some(failure) = reported.find(|found| found.type_ == "ReplicaFailure" && found.status == "True") {
        let cause = pod::truncated(failure.message.as_deref().unwrap_or_default());
        return ("PodRejected", format!("Deployment {name} cannot create its pod: {cause}"));
    }
    // Pods that the kubelet has evicted stay beside the current ones.
    let has_ended =
        |of: &Pod| matches!(of.status.as_ref().and_then(|of| of.phase.as_deref()), Some("Failed" | "Succeeded"));
    let Some(shown) = pods.iter().max_by_key(|of| (!has_ended(of), !pod::is_ready(of), of.creation_timestamp())) else {
        return (STARTING, format!("Deployment {name} has no pod yet"));
    };
    let name = shown.name_any();
    match pod::describe_container(shown, kind.component()) {
        (state, Some(cause)) => ("PodNotReady", format!("pod {name} is {state}: {cause}")),
        (state, None) => (
            STARTING,
            format!("pod {name} is {state}; if this persists, its log or kubectl describe pod {name} shows why"),
        ),
    }
}
