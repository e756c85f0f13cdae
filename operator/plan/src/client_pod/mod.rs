// SPDX-License-Identifier: Apache-2.0
//! What Connects and Captures have in common. Their pods are clients of a Cluster that run in the namespace of their
//! resource, and log in with a User that the operator creates. Does no I/O.

pub(crate) mod account;
pub(crate) mod diagnosis;
pub(crate) mod files;
pub(crate) mod listener;

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{PodSpec, ResourceRequirements};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube_core::Resource;
use odradek_crds::connect::WorkerPod;
use odradek_crds::template::{PodTemplate, TemplateMetadata};

use crate::cluster::build::stateful_set::restricted_pod;
use crate::cluster::operator_settings::OperatorSettings;
use crate::failure::{PhaseFailure, ValidationError};

/// The controller reference for the objects of a resource.
pub(crate) fn owner(resource: &impl Resource<DynamicType = ()>) -> OwnerReference {
    let owner = resource.controller_owner_ref(&()).expect("objects of the API server have a uid");
    // Blocking the owner's deletion needs another permission.
    OwnerReference { block_owner_deletion: None, ..owner }
}

/// The failure with the reason of the first error, and the messages of all.
pub(crate) fn refusal(errors: &[ValidationError]) -> PhaseFailure {
    let messages: Vec<&str> = errors.iter().map(|error| error.message.as_str()).collect();
    let reason = errors.first().map_or("Invalid", |first| first.reason);
    PhaseFailure { reason, message: messages.join("; "), stalled: true }
}

/// The user's labels and annotations of an object, and the operator's `own` labels.
pub(crate) fn with_own_labels(given: Option<&TemplateMetadata>, own: BTreeMap<String, String>) -> TemplateMetadata {
    let mut metadata = given.cloned().unwrap_or_default();
    // The Services and NetworkPolicies of a Cluster select its pods by such labels.
    metadata.labels.retain(|label, _| !label.starts_with("odradek.dev/"));
    metadata.labels.extend(own);
    metadata
}

/// A restricted pod without containers, with the user's options for scheduling and for pulling images.
pub(crate) fn empty_pod(given: WorkerPod, operator: &OperatorSettings) -> PodSpec {
    let options = PodTemplate {
        options: given.common.options,
        image_pull_secrets: given.image_pull_secrets,
        ..PodTemplate::default()
    };
    restricted_pod(operator.assigns_users, &options)
}

/// Requests for processor and memory, and a limit for the memory.
pub(crate) fn resources(cpu: &str, memory: &str, memory_limit: &str) -> ResourceRequirements {
    let quantity = |name: &str, value: &str| (name.to_owned(), Quantity(value.into()));
    ResourceRequirements {
        requests: Some([quantity("cpu", cpu), quantity("memory", memory)].into()),
        limits: Some([quantity("memory", memory_limit)].into()),
        ..ResourceRequirements::default()
    }
}

/// Names of the Secrets from which the variables of a pod take their values.
pub(crate) fn secrets_of_variables(given: &WorkerPod) -> impl Iterator<Item = &str> {
    // The schema does not check the name, which becomes part of a request's path.
    let is_name = |name: &&str| {
        name.starts_with(|first: char| first.is_ascii_alphanumeric())
            && name.chars().all(|letter| letter.is_ascii_alphanumeric() || ".-".contains(letter))
    };
    given.env.iter().filter_map(|variable| variable["valueFrom"]["secretKeyRef"]["name"].as_str()).filter(is_name)
}
