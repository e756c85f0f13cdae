// SPDX-License-Identifier: Apache-2.0
//! Explains why a container does not run: the field, the cause, and the next step.

use k8s_openapi::api::core::v1::{ContainerStateTerminated, ContainerStatus, Pod};
use kube_core::ResourceExt;

use crate::cluster::pod::{describe_container, truncated};
use crate::failure::PhaseFailure;

/// Reason if the scheduler finds no node. An autoscaler may add one.
pub(crate) const UNSCHEDULABLE: &str = "Unschedulable";
/// The setting that chooses the image with the command `odradek`.
pub(crate) const OPERATOR_IMAGE: &str = "the operator's --console-image";

pub(crate) fn unschedulable(pod: &Pod, container: &str) -> Option<PhaseFailure> {
    let (state, cause) = describe_container(pod, container);
    let message = format!(
        "pod {} cannot be scheduled on any node: {}; change spec.resources or spec.template.pod, or add a node",
        pod.name_any(),
        cause.filter(|_| state == UNSCHEDULABLE)?
    );
    Some(PhaseFailure { reason: UNSCHEDULABLE, message, stalled: false })
}

/// The reason and the message if the kubelet cannot create the container. `field` has chosen its image.
pub(crate) fn cannot_start(pod: &str, container: &ContainerStatus, field: &str) -> Option<(&'static str, String)> {
    let waiting = container.state.as_ref()?.waiting.as_ref()?;
    match waiting.reason.as_deref()? {
        // Without the kubelet's message, which changes with each attempt.
        "ErrImagePull" | "ImagePullBackOff" | "InvalidImageName" | "ErrImageNeverPull" => {
            let message = format!(
                "{field}: cannot pull {}; correct it, or set spec.template.pod.imagePullSecrets (kubectl describe pod {pod})",
                container.image
            );
            Some(("ImageNotAvailable", message))
        }
        "CreateContainerConfigError" => {
            let cause = truncated(waiting.message.as_deref().unwrap_or_default());
            Some(("InvalidPodTemplate", format!("spec.template.pod: {cause}; correct env or securityContext")))
        }
        _ => None,
    }
}

/// The last end of a container, if it was a failure. It also counts during the next attempt, so that the status is steady.
pub(crate) fn last_failure(container: &ContainerStatus) -> Option<&ContainerStateTerminated> {
    let mut states = container.state.iter().chain(&container.last_state);
    states.find_map(|state| state.terminated.as_ref()).filter(|ended| ended.exit_code != 0)
}

pub(crate) fn out_of_memory(pod: &str) -> String {
    format!("spec.resources.limits.memory: pod {pod} ran out of memory; raise the limit")
}
