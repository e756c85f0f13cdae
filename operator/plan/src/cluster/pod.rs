// SPDX-License-Identifier: Apache-2.0
//! Reads the state of a broker's pod. Does no I/O.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ContainerStatus, Pod};
use serde::Deserialize;

/// The state of a broker's pod, as far as a rollout depends on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PodState {
    /// There is no pod, or it is being deleted.
    Missing,
    /// The broker does not run, or has never passed its startup probe.
    Down,
    /// The broker runs, but is not in sync yet.
    Started,
    /// The broker is ready.
    Ready,
}

/// The state of the pod.
pub fn state(pod: Option<&Pod>) -> PodState {
    let Some(pod) = pod.filter(|pod| pod.metadata.deletion_timestamp.is_none()) else { return PodState::Missing };
    if is_ready(pod) {
        return PodState::Ready;
    }
    let has_ended =
        matches!(pod.status.as_ref().and_then(|status| status.phase.as_deref()), Some("Failed" | "Succeeded"));
    let runs = broker_container(pod).is_some_and(|container| {
        container.started == Some(true) && container.state.as_ref().is_some_and(|state| state.running.is_some())
    });
    if runs && !has_ended { PodState::Started } else { PodState::Down }
}

/// Whether the pod is ready and not being deleted.
pub fn is_ready(pod: &Pod) -> bool {
    pod.metadata.deletion_timestamp.is_none()
        && pod
            .status
            .iter()
            .flat_map(|status| status.conditions.iter().flatten())
            .any(|condition| condition.type_ == "Ready" && condition.status == "True")
}

/// Whether the pod is scheduled. From then on it may mount the volume.
pub fn is_scheduled(pod: &Pod) -> bool {
    pod.spec.iter().any(|spec| spec.node_name.as_deref().is_some_and(|node| !node.is_empty()))
}

/// The StatefulSet revision of a pod.
pub(super) fn revision(pod: &Pod) -> Option<&str> {
    pod.metadata.labels.as_ref()?.get("controller-revision-hash").map(String::as_str)
}

/// Whether the pod has the current revision of its StatefulSet; `None` until the StatefulSet controller has processed
/// the latest spec, or without a pod.
pub fn is_updated(stateful_set: &StatefulSet, pod: Option<&Pod>) -> Option<bool> {
    let status = stateful_set.status.as_ref()?;
    if status.observed_generation != stateful_set.metadata.generation {
        return None;
    }
    Some(revision(pod?)? == status.update_revision.as_deref()?)
}

/// Name of the broker's container, by which dashboards for Kafka select its series.
pub(super) const CONTAINER: &str = "kafka";

/// Maximum length of messages copied from containers, the scheduler or conditions.
const MAX_MESSAGE: usize = 400;
/// Maximum length of a state in the schema.
const MAX_STATE: usize = 128;

pub(crate) fn truncated(text: &str) -> String {
    text.trim().chars().take(MAX_MESSAGE).collect()
}

pub(super) fn broker_container(pod: &Pod) -> Option<&ContainerStatus> {
    container(pod, CONTAINER)
}

pub(crate) fn container<'a>(pod: &'a Pod, name: &str) -> Option<&'a ContainerStatus> {
    pod.status.as_ref()?.container_statuses.iter().flatten().find(|container| container.name == name)
}

/// Whether the broker cannot start because its image cannot be pulled.
pub fn lacks_image(pod: &Pod) -> bool {
    let waiting =
        broker_container(pod).and_then(|container| container.state.as_ref()?.waiting.as_ref()?.reason.as_deref());
    matches!(waiting, Some("ErrImagePull" | "ImagePullBackOff" | "InvalidImageName"))
}

/// A word for the state of a pod, and the reason if the broker does not run.
pub(super) fn describe(pod: &Pod) -> (String, Option<String>) {
    describe_container(pod, CONTAINER)
}

/// A word for the state of a pod, and the reason if its container with this name does not run.
pub(crate) fn describe_container(pod: &Pod, name: &str) -> (String, Option<String>) {
    if pod.metadata.deletion_timestamp.is_some() {
        return ("Stopping".into(), None);
    }
    let Some(status) = pod.status.as_ref() else { return ("Starting".into(), None) };
    if let Some(container) = container(pod, name) {
        let waiting = container.state.as_ref().and_then(|state| state.waiting.as_ref());
        if let Some(waiting) = waiting
            && let Some(reason) = waiting.reason.as_deref().filter(|reason| *reason != "ContainerCreating")
        {
            // The program's last message is more useful than "back-off restarting failed container".
            let last = container.last_state.as_ref().and_then(|state| state.terminated.as_ref());
            let last_message = last.and_then(|ended| ended.message.as_deref()).filter(|text| !text.trim().is_empty());
            let reason = reason.chars().take(MAX_STATE).collect();
            return (reason, last_message.or(waiting.message.as_deref()).map(truncated));
        }
        if container.ready && !is_ready(pod) {
            if let Some(sidecar) = status.container_statuses.iter().flatten().find(|other| !other.ready) {
                return ("SidecarNotReady".into(), Some(describe_sidecar(pod, sidecar)));
            }
            // The container was ready when its node reported the last time.
            let node = pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref()).unwrap_or("unknown");
            return ("NodeNotReady".into(), Some(format!("node {node} does not respond")));
        }
        if container.ready {
            return ("Running".into(), None);
        }
    }
    let unscheduled = status
        .conditions
        .iter()
        .flatten()
        .find(|condition| condition.type_ == "PodScheduled" && condition.status == "False");
    if let Some(unscheduled) = unscheduled {
        return ("Unschedulable".into(), unscheduled.message.as_deref().map(truncated));
    }
    ("Starting".into(), None)
}

fn describe_sidecar(pod: &Pod, sidecar: &ContainerStatus) -> String {
    let waiting = sidecar.state.as_ref().and_then(|state| state.waiting.as_ref()?.reason.as_deref());
    let (pod, state) = (pod.metadata.name.as_deref().unwrap_or_default(), waiting.unwrap_or("not ready"));
    truncated(&format!("container {} is {state}; kubectl describe pod {pod} shows why", sidecar.name))
}

/// What a starting broker reports on `/startupz`, for people; `None` if it neither waits nor recovers logs.
pub fn describe_startup(body: &str) -> Option<String> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Progress {
        phase: String,
        waits_for: Option<String>,
        logs_recovered: u64,
        logs: u64,
    }
    let progress: Progress = serde_json::from_str(body).ok()?;
    if progress.phase != "starting" {
        return None;
    }
    let recovery = (progress.logs_recovered < progress.logs)
        .then(|| format!("it has recovered {} of {} logs", progress.logs_recovered, progress.logs));
    progress.waits_for.map(|what| format!("it waits for {what}")).or(recovery)
}

/// The named ports of the broker in a pod. Those of listeners have their names.
pub(super) fn ports(pod: &Pod) -> impl Iterator<Item = (i32, &str)> {
    let broker = pod.spec.iter().flat_map(|spec| &spec.containers).filter(|container| container.name == CONTAINER);
    broker
        .flat_map(|broker| broker.ports.iter().flatten())
        .filter_map(|port| Some((port.container_port, port.name.as_deref()?)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn pod(status: &serde_json::Value) -> Pod {
        serde_json::from_value(json!({
            "metadata": {"name": "c-0-0", "labels": {"controller-revision-hash": "old"}},
            "status": status,
        }))
        .unwrap()
    }

    #[test]
    fn a_pod_that_cannot_pull_its_image_or_crashes_is_down() {
        let waiting = |reason: &str| {
            json!({"phase": "Running", "containerStatuses": [{
                "name": "kafka", "ready": false, "started": false, "restartCount": 0, "image": "", "imageID": "",
                "state": {"waiting": {"reason": reason}},
            }]})
        };
        for reason in ["ImagePullBackOff", "CrashLoopBackOff"] {
            let pod = pod(&waiting(reason));
            assert_eq!(state(Some(&pod)), PodState::Down);
            assert_eq!(describe(&pod).0, reason);
            assert_eq!(lacks_image(&pod), reason == "ImagePullBackOff");
        }
        assert_eq!(state(Some(&pod(&json!({"phase": "Pending"})))), PodState::Down);
        assert_eq!(state(None), PodState::Missing);
    }

    #[test]
    fn a_starting_broker_says_what_it_waits_for() {
        // As `odradek_platform::health` writes it.
        let body = |phase: &str, waits_for: &str, recovered: u32| {
            format!(
                "{{\"phase\":\"{phase}\"{waits_for},\"logsRecovered\":{recovered},\"logs\":5,\"bytesRecovered\":0,\
                 \"bytes\":0,\"secondsSinceProgress\":0}}\n"
            )
        };
        let waiting = describe_startup(&body("starting", ",\"waitsFor\":\"a controller\"", 5));
        assert_eq!(waiting.as_deref(), Some("it waits for a controller"));
        assert_eq!(describe_startup(&body("starting", "", 2)).as_deref(), Some("it has recovered 2 of 5 logs"));
        assert_eq!(describe_startup(&body("starting", "", 5)), None);
        assert_eq!(describe_startup(&body("serving", "", 5)), None);
        assert_eq!(describe_startup("starting"), None);
    }

    #[test]
    fn a_broker_on_a_dead_node_does_not_run() {
        let mut dead = pod(&json!({"phase": "Running", "conditions": [{"type": "Ready", "status": "False"}],
        "containerStatuses": [{
            "name": "kafka", "ready": true, "started": true, "restartCount": 0, "image": "", "imageID": "",
            "state": {"running": {}},
        }]}));
        dead.spec = Some(serde_json::from_value(json!({"nodeName": "n3", "containers": []})).unwrap());
        assert_eq!(describe(&dead), ("NodeNotReady".into(), Some("node n3 does not respond".into())));
    }

    #[test]
    fn a_sidecar_that_is_not_ready_is_named() {
        let container = |name: &str, ready: bool, state: serde_json::Value| json!({"name": name, "ready": ready, "started": ready, "restartCount": 0, "image": "", "imageID": "", "state": state});
        let pod = pod(&json!({"conditions": [{"type": "Ready", "status": "False"}], "containerStatuses": [
            container("agent", false, json!({"waiting": {"reason": "CrashLoopBackOff"}})),
            container("kafka", true, json!({"running": {}})),
        ]}));
        let problem = "container agent is CrashLoopBackOff; kubectl describe pod c-0-0 shows why";
        assert_eq!(describe(&pod), ("SidecarNotReady".into(), Some(problem.into())));
        assert_eq!(state(Some(&pod)), PodState::Started);
    }

    #[test]
    fn a_running_broker_is_started_and_then_ready() {
        let running = |ready: &str| {
            json!({"phase": "Running", "conditions": [{"type": "Ready", "status": ready}], "containerStatuses": [{
                "name": "kafka", "ready": ready == "True", "started": true, "restartCount": 0, "image": "",
                "imageID": "", "state": {"running": {}},
            }]})
        };
        assert_eq!(state(Some(&pod(&running("False")))), PodState::Started);
        let mut ready = pod(&running("True"));
        assert_eq!(state(Some(&ready)), PodState::Ready);
        ready.metadata.deletion_timestamp = serde_json::from_value(json!("2026-01-01T00:00:00Z")).unwrap();
        assert_eq!(state(Some(&ready)), PodState::Missing);
    }

    #[test]
    fn the_revision_is_unknown_until_the_controller_has_processed_the_spec() {
        let stateful_set = |observed: i64, revision: &str| -> StatefulSet {
            serde_json::from_value(json!({
                "metadata": {"name": "c-0", "uid": "sts", "generation": 2},
                "status": {"replicas": 1, "observedGeneration": observed, "updateRevision": revision},
            }))
            .unwrap()
        };
        let pod = pod(&json!({}));
        assert_eq!(is_updated(&stateful_set(1, "new"), Some(&pod)), None);
        assert_eq!(is_updated(&stateful_set(2, "new"), Some(&pod)), Some(false));
        assert_eq!(is_updated(&stateful_set(2, "old"), Some(&pod)), Some(true));
        assert_eq!(is_updated(&stateful_set(2, "old"), None), None);
    }
}
