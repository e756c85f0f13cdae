// SPDX-License-Identifier: Apache-2.0
//! Builds the pod that reads from a volume to which Kafka cluster it belongs.

use k8s_openapi::DeepMerge;
use k8s_openapi::api::core::v1::{
    Affinity, Container, PersistentVolumeClaimVolumeSource, Pod, PodSpec, Volume, VolumeMount,
};
use odradek_crds::names;

use super::owned_metadata;
use super::stateful_set::{default_resources, restricted_container, restricted_pod};
use crate::cluster::pod::CONTAINER;
use crate::cluster::pod_layout::DATA_FOLDER;
use crate::cluster::resolved::Image;
use crate::cluster::validated::ValidatedCluster;

/// The file whose content Kubernetes copies into the pod's status.
const TERMINATION_LOG: &str = "/dev/termination-log";

/// Builds the pod for a claim. The disruption budget does not count it, since it is no broker.
pub fn volume_reader(valid: &ValidatedCluster, claim: &str, image: &Image) -> Pod {
    let mut metadata = owned_metadata(valid, names::volume_reader(&valid.name), None);
    let component = ("app.kubernetes.io/component".to_owned(), "volume-reader".to_owned());
    metadata.labels.get_or_insert_default().extend([component]);
    let given = valid.template.pod.clone().unwrap_or_default();
    let mut restricted = restricted_pod(valid.assigns_users, &given);
    // There are no brokers yet, so all ids have the same additions.
    if let Some(additions) = valid.pod_additions.of(0) {
        restricted.security_context.merge_from(Some(additions.security_context.clone()));
        let nodes = additions.affinity.node_affinity.clone();
        restricted.affinity = nodes.map(|nodes| Affinity { node_affinity: Some(nodes), ..Affinity::default() });
    }
    Pod {
        metadata,
        spec: Some(PodSpec {
            restart_policy: Some("Never".into()),
            containers: vec![Container {
                name: CONTAINER.into(),
                image: Some(image.name.clone()),
                image_pull_policy: Some(image.pull_policy.clone()),
                args: Some(["identity", DATA_FOLDER, "--output", TERMINATION_LOG].map(str::to_owned).into()),
                // A quota that admits a broker then admits this pod too.
                resources: Some(valid.resources.clone().unwrap_or_else(default_resources)),
                security_context: Some(restricted_container()),
                volume_mounts: Some(vec![VolumeMount {
                    name: "data".into(),
                    mount_path: DATA_FOLDER.into(),
                    read_only: Some(true),
                    ..VolumeMount::default()
                }]),
                termination_message_policy: Some("FallbackToLogsOnError".into()),
                ..Container::default()
            }],
            volumes: Some(vec![Volume {
                name: "data".into(),
                persistent_volume_claim: Some(PersistentVolumeClaimVolumeSource {
                    claim_name: claim.to_owned(),
                    ..PersistentVolumeClaimVolumeSource::default()
                }),
                ..Volume::default()
            }]),
            ..restricted
        }),
        ..Pod::default()
    }
}
