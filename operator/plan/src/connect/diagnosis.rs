// SPDX-License-Identifier: Apache-2.0
//! Explains why a worker's pod is not ready: the field, the cause, and the next step.

use k8s_openapi::api::core::v1::{ContainerStatus, Pod};
use kube_core::ResourceExt;
use odradek_crds::connect::{CHECKSUM_MISMATCH, PLUGIN_DOWNLOAD_FAILED};

use super::pod::{CONTAINER, DOWNLOADER};
use super::rollout::is_running;
use crate::client_pod::diagnosis::{OPERATOR_IMAGE, cannot_start, last_failure, out_of_memory, unschedulable};
use crate::cluster::pod::{container, truncated};
use crate::failure::PhaseFailure;

/// A worker that ends without a cause may have been killed. After this many restarts, a person should look.
const MAX_UNEXPLAINED_RESTARTS: i32 = 2;

/// The problem of a pod that is not ready; `None` while it starts or stops.
pub(super) fn problem(pod: &Pod) -> Option<PhaseFailure> {
    let name = pod.name_any();
    let status = pod.status.as_ref().filter(|_| pod.metadata.deletion_timestamp.is_none())?;
    if is_running(pod) {
        let message = format!("the worker in pod {name} is not healthy; check the brokers, and kubectl logs {name}");
        return Some(PhaseFailure { reason: "WorkerNotHealthy", message, stalled: false });
    }
    if let Some(problem) = unschedulable(pod, CONTAINER) {
        return Some(problem);
    }
    let downloader = status.init_container_statuses.iter().flatten().find(|found| found.name == DOWNLOADER);
    let of_downloader = downloader
        .and_then(|found| cannot_start(&name, found, OPERATOR_IMAGE).or_else(|| failed_download(&name, found)));
    let of_worker = || {
        container(pod, CONTAINER)
            .and_then(|found| cannot_start(&name, found, "spec.image").or_else(|| crash(&name, found)))
    };
    let (reason, message) = of_downloader.or_else(of_worker)?;
    Some(PhaseFailure { reason, message, stalled: true })
}

fn failed_download(pod: &str, downloader: &ContainerStatus) -> Option<(&'static str, String)> {
    let ended = last_failure(downloader)?;
    let text = ended.message.as_deref().or(ended.reason.as_deref()).unwrap_or_default().trim();
    let with_reason = |reason: &'static str| Some((reason, text.strip_prefix(reason)?.strip_prefix(": ")?.to_owned()));
    [CHECKSUM_MISMATCH, PLUGIN_DOWNLOAD_FAILED].into_iter().find_map(with_reason).or_else(|| {
        Some((
            PLUGIN_DOWNLOAD_FAILED,
            format!("spec.plugins: {}; see kubectl logs {pod} -c {DOWNLOADER}", truncated(text)),
        ))
    })
}

fn crash(pod: &str, worker: &ContainerStatus) -> Option<(&'static str, String)> {
    let ended = last_failure(worker)?;
    // The last line has the root cause.
    let cause = ended.message.as_deref().and_then(|text| text.trim().lines().next_back());
    let cause = cause.map(|line| truncated(line.trim_start_matches("Caused by: ")));
    let next = format!(
        "check spec.config, spec.plugins, and the listener's networkPolicyPeers (kubectl logs {pod} --previous)"
    );
    let message = match (ended.reason.as_deref(), cause) {
        (Some("OOMKilled"), _) => out_of_memory(pod),
        (Some("StartError" | "ContainerCannotRun"), Some(cause)) => {
            format!("spec.image: {cause}; use an image with the layout of apache/kafka")
        }
        (_, Some(cause)) => format!("the worker has stopped: {cause}; {next}"),
        (_, None) if worker.restart_count < MAX_UNEXPLAINED_RESTARTS => return None,
        (_, None) => format!("the worker has stopped with exit code {}; {next}", ended.exit_code),
    };
    Some(("WorkerFailed", message))
}
