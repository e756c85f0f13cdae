// SPDX-License-Identifier: Apache-2.0
//! Finds out which Kafka cluster a volume belongs to when that is recorded only on the volume itself. Does no I/O.
//!
//! A pod reads the volume with `odradek-broker identity`, and this module interprets the result.

use k8s_openapi::api::core::v1::{ContainerStateTerminated, Pod};
use kube_core::ResourceExt;
use odradek_crds::names::REUSE_VOLUMES_ANNOTATION;
use serde::Deserialize;

use super::pod::truncated;
use crate::failure::PhaseFailure;

/// Reason while the pod has not ended.
const READING: &str = "ReadingVolume";

/// What `odradek-broker identity` writes.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Identity {
    cluster_id: String,
}

/// The id that the pod has read; `None` if it has not ended, or has failed.
pub fn cluster_id(pod: &Pod) -> Option<String> {
    let message = ended(pod).filter(|ended| ended.exit_code == 0)?.message.as_ref()?;
    serde_json::from_str::<Identity>(message).ok().map(|identity| identity.cluster_id)
}

/// What the reuse of the volumes waits for. `claim` is the one that the pod reads.
pub fn obstacle(claim: &str, pod: Option<&Pod>) -> PhaseFailure {
    if let Some(id) = pod.and_then(cluster_id) {
        let message = format!(
            "volume {claim} belongs to another Kafka cluster than the one that you have named; to reuse it, annotate the \
             Cluster with {REUSE_VOLUMES_ANNOTATION}={id}; otherwise choose another name for this Cluster"
        );
        return PhaseFailure { reason: "VolumesFound", message, stalled: true };
    }
    match pod.and_then(|pod| Some((pod, ended(pod)?))) {
        None => PhaseFailure {
            reason: READING,
            message: format!("reading volume {claim} to find out which Kafka cluster it belongs to"),
            stalled: false,
        },
        Some((pod, ended)) => PhaseFailure {
            reason: "VolumeUnreadable",
            message: format!(
                "cannot find out which Kafka cluster volume {claim} belongs to: {}; correct this, then run: kubectl \
                 delete pod {} --namespace {}",
                truncated(ended.message.as_deref().unwrap_or_default()),
                pod.name_any(),
                pod.namespace().unwrap_or_default()
            ),
            stalled: true,
        },
    }
}

/// Whether the pod has read the id, or has failed.
pub(super) fn has_ended(pod: &Pod) -> bool {
    ended(pod).is_some()
}

fn ended(pod: &Pod) -> Option<&ContainerStateTerminated> {
    pod.status.as_ref()?.container_statuses.as_ref()?.first()?.state.as_ref()?.terminated.as_ref()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn pod(code: i32, message: &str) -> Pod {
        serde_json::from_value(json!({
            "metadata": {"name": "c-volume-reader", "namespace": "shop"},
            "status": {"containerStatuses": [{
                "name": "kafka", "ready": false, "restartCount": 0, "image": "", "imageID": "",
                "state": {"terminated": {"exitCode": code, "message": message}},
            }]},
        }))
        .unwrap()
    }

    #[test]
    fn the_id_is_read_from_the_pods_message() {
        let read = pod(0, r#"{"clusterId":"abc","brokerId":0,"directoryId":"d"}"#);
        assert_eq!(cluster_id(&read).as_deref(), Some("abc"));
        assert_eq!(cluster_id(&Pod::default()), None);
        assert!(!obstacle("data-c-0", Some(&Pod::default())).stalled);
        let failed = pod(1, "the data folder is not formatted");
        assert_eq!(cluster_id(&failed), None);
        let failure = obstacle("data-c-0", Some(&failed));
        assert!(failure.stalled && failure.message.contains("is not formatted; correct this"), "{}", failure.message);
    }
}
