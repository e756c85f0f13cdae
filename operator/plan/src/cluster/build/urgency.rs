// SPDX-License-Identifier: Apache-2.0
//! Separates the changes of a broker's workload that can wait for a maintenance window from the urgent ones.
//!
//! Users, Topics and the status follow the spec at once, and a GitOps tool prunes the Secrets that the spec no longer names. A
//! change can therefore wait only if nothing else depends on it, and if the brokers may differ in it for days. This module lists
//! those changes. All others are urgent, including any field that is added to the workload later.

use k8s_openapi::api::core::v1::{ConfigMap, Container, PodSpec, PodTemplateSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use odradek_model::GROUP_SETTINGS;
use serde_json::{Value, json};

use super::Workload;
use crate::cluster::ObservedCluster;
use crate::cluster::pod_layout::file_of;
use crate::fingerprint;

/// Annotation of the pod template with a hash of the urgent parts of the template and the configuration file. The pod's own fields
/// cannot be compared, since the API server and admission webhooks change them.
const URGENT_ANNOTATION: &str = "odradek.dev/urgent-spec";

/// The first words of the broker settings that can wait. The other settings concern access, the bucket, or the replication factor
/// of new Topics.
const DEFERRABLE_SETTINGS: &str = "auto background balance controlled controller errors fetch group leader log max metrics num \
    offset offsets producer queued quota replica request share socket telemetry transaction transactional unclean";

/// The annotation that records the urgent parts of a workload. `template` must not contain the hash of the whole file yet.
pub(super) fn annotation(template: &PodTemplateSpec, config_map: &ConfigMap) -> (String, String) {
    // Labels and the user's annotations can wait.
    let mut annotations = template.metadata.clone().and_then(|metadata| metadata.annotations).unwrap_or_default();
    annotations.retain(|name, _| name.starts_with("odradek.dev/"));
    let parts = json!([annotations, template.spec.as_ref().map(urgent_fields), urgent_settings(config_map)]);
    (URGENT_ANNOTATION.to_owned(), fingerprint::of(&parts))
}

/// Whether a broker already has all urgent parts of `desired`. Its StatefulSet and ConfigMap count too, since the pod or its
/// container can restart at any time.
pub(super) fn has_urgent_parts(id: i32, observed: &ObservedCluster, desired: &Workload) -> bool {
    let of_pod = observed.pods.get(&id).map(|live| &live.metadata);
    let [of_live, of_desired] = [observed.stateful_sets.get(&id), Some(&desired.stateful_set)]
        .map(|stateful_set| stateful_set?.spec.as_ref()?.template.metadata.as_ref());
    [of_pod, of_live].into_iter().all(|metadata| recorded_hash(metadata) == recorded_hash(of_desired))
        && observed.config_maps.get(&id).map(urgent_settings) == Some(urgent_settings(&desired.config_map))
}

fn recorded_hash(metadata: Option<&ObjectMeta>) -> Option<&String> {
    metadata?.annotations.as_ref()?.get(URGENT_ANNOTATION)
}

/// The pod without its image, resources, rules for scheduling, and sidecars with their volumes.
fn urgent_fields(pod: &PodSpec) -> PodSpec {
    let broker = Container { image: None, image_pull_policy: None, resources: None, ..pod.containers[0].clone() };
    let mut volumes = pod.volumes.clone().unwrap_or_default();
    volumes.retain(|volume| broker.volume_mounts.iter().flatten().any(|mount| mount.name == volume.name));
    PodSpec {
        containers: vec![broker],
        volumes: Some(volumes),
        image_pull_secrets: None,
        affinity: None,
        node_selector: None,
        priority_class_name: None,
        tolerations: None,
        topology_spread_constraints: None,
        ..pod.clone()
    }
}

/// The configuration file without the settings that can wait.
fn urgent_settings(config_map: &ConfigMap) -> Value {
    let mut file: Value = file_of(config_map).and_then(|file| serde_yaml::from_str(file).ok()).unwrap_or_default();
    // The file omits an empty `config`.
    let mut settings = file.as_object_mut().and_then(|file| file.remove("config")).unwrap_or_else(|| json!({}));
    if let Some(settings) = settings.as_object_mut() {
        settings.retain(|name, _| !is_deferrable(name));
    }
    json!([file, settings])
}

fn is_deferrable(setting: &str) -> bool {
    // The brokers check the settings of a Group against these bounds.
    let mut bounds = GROUP_SETTINGS.iter().flat_map(|group| group.min.iter().chain(&group.max));
    DEFERRABLE_SETTINGS.split(' ').any(|word| setting.split('.').next() == Some(word))
        && bounds.all(|bound| bound.name != setting)
}
