// SPDX-License-Identifier: Apache-2.0
//! Detects brokers whose process was killed, and decides when to replace their pods. Does no I/O.
//!
//! Kubernetes restarts a killed container immediately, but after further kills it backs off for 10 s, then 20 s, and up
//! to 5 minutes. A broker that was killed by a signal or for lack of memory can run again at once, so the operator
//! replaces its pod, which resets the back-off. A broker that exits by itself, for example because of its
//! configuration, would only exit again, so its pod is not replaced.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{ContainerStateTerminated, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::SignedDuration;

use super::pod::{broker_container, truncated};

/// Minimum age of a pod that is replaced. A broker that is killed more often than once a minute, say because its memory is
/// too small for its start, also has to wait for Kubernetes.
const REPLACED_AGE: SignedDuration = SignedDuration::from_secs(60);

/// Exit codes above this one stand for signals: 137 is SIGKILL.
const SIGNALS: i32 = 128;

/// How the broker's process ended, if it was killed.
fn kill(pod: &Pod) -> Option<&ContainerStateTerminated> {
    let container = broker_container(pod)?;
    let states = [container.state.as_ref(), container.last_state.as_ref()];
    let terminated = states.into_iter().flatten().find_map(|state| state.terminated.as_ref())?;
    let was_killed = terminated.exit_code > SIGNALS || terminated.reason.as_deref() == Some("OOMKilled");
    was_killed.then_some(terminated)
}

/// Why the broker's process was killed last, and when, for people.
pub(super) fn describe_kill(pod: &Pod) -> Option<String> {
    let ended = kill(pod)?;
    let reason = match (ended.reason.as_deref(), ended.exit_code - SIGNALS) {
        (Some("OOMKilled"), _) => "out of memory (OOMKilled)".to_owned(),
        (_, signal) => format!("killed by signal {signal}"),
    };
    let at = ended.finished_at.as_ref().map(|time| format!(" at {}", time.0.strftime("%Y-%m-%dT%H:%M:%SZ")));
    Some(truncated(&format!("{reason}{}", at.unwrap_or_default())))
}

/// The next broker whose pod is replaced, and why. One after the other: not while another pod is missing.
pub fn pod_to_replace(
    pods: &BTreeMap<i32, Pod>,
    brokers: usize,
    is_ephemeral: bool,
    now: &Time,
) -> Option<(i32, String)> {
    let exist = pods.values().filter(|pod| pod.metadata.deletion_timestamp.is_none()).count();
    // The records in an emptyDir outlive the container, but not the pod.
    if exist < brokers || is_ephemeral {
        return None;
    }
    let waits = |pod: &Pod| {
        let waiting = broker_container(pod).and_then(|container| container.state.as_ref()?.waiting.as_ref());
        waiting.is_some_and(|waiting| waiting.reason.as_deref() == Some("CrashLoopBackOff"))
    };
    let age = |pod: &Pod| pod.metadata.creation_timestamp.as_ref().map(|created| now.0.duration_since(created.0));
    let crashed = pods.iter().filter(|(_, pod)| waits(pod) && age(pod).is_some_and(|age| age >= REPLACED_AGE));
    let mut killed = crashed.filter_map(|(id, pod)| Some((*id, describe_kill(pod)?)));
    killed.next()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const NOW: &str = "2026-12-22T10:05:00Z";

    fn pod(created: &str, waiting: &str, ended: &Value) -> Pod {
        serde_json::from_value(json!({
            "metadata": {"name": "c-0-0", "creationTimestamp": created},
            "status": {"containerStatuses": [{
                "name": "kafka", "ready": false, "restartCount": 2, "image": "", "imageID": "",
                "state": {"waiting": {"reason": waiting}},
                "lastState": {"terminated": ended},
            }]},
        }))
        .unwrap()
    }

    fn replaced(pods: &[Pod]) -> Option<(i32, String)> {
        let now = serde_json::from_value(json!(NOW)).unwrap();
        pod_to_replace(&(0..).zip(pods.iter().cloned()).collect(), pods.len(), false, &now)
    }

    #[test]
    fn the_pod_of_a_killed_broker_is_replaced() {
        let killed = json!({"exitCode": 137, "reason": "Error", "finishedAt": "2026-12-22T10:04:58Z"});
        let out_of_memory = json!({"exitCode": 137, "reason": "OOMKilled"});
        let old = "2026-12-22T10:04:00Z";
        let expected = "killed by signal 9 at 2026-12-22T10:04:58Z".to_owned();
        assert_eq!(replaced(&[pod(old, "CrashLoopBackOff", &killed)]), Some((0, expected)));
        let reason = replaced(&[pod(old, "CrashLoopBackOff", &out_of_memory)]).unwrap().1;
        assert_eq!(reason, "out of memory (OOMKilled)");
        assert_eq!(replaced(&[pod("2026-12-22T10:04:01Z", "CrashLoopBackOff", &killed)]), None, "too young");
        assert_eq!(replaced(&[pod(old, "ContainerCreating", &killed)]), None, "restarted at once");
        let (pods, now) = ([(0, pod(old, "CrashLoopBackOff", &killed))].into(), Time(NOW.parse().unwrap()));
        assert_eq!(pod_to_replace(&pods, 1, true, &now), None, "an ephemeral pod has the records");
    }

    #[test]
    fn a_broker_that_ends_by_itself_keeps_its_pod() {
        for code in [0, 1, 2, 101] {
            let ended = json!({"exitCode": code, "reason": "Error"});
            assert_eq!(replaced(&[pod("2026-12-22T09:00:00Z", "CrashLoopBackOff", &ended)]), None, "exit code {code}");
        }
    }

    #[test]
    fn one_pod_is_replaced_after_the_other() {
        let killed = json!({"exitCode": 137, "reason": "Error"});
        let crashed = pod("2026-12-22T09:00:00Z", "CrashLoopBackOff", &killed);
        assert_eq!(replaced(&[crashed.clone(), crashed.clone()]).unwrap().0, 0);
        let mut replaced_before = crashed.clone();
        replaced_before.metadata.deletion_timestamp = serde_json::from_value(json!(NOW)).unwrap();
        assert_eq!(replaced(&[replaced_before, crashed]), None);
    }
}
