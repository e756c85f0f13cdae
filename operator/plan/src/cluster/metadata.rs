// SPDX-License-Identifier: Apache-2.0
//! The labels, annotations and owner of the objects of a Cluster.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use odradek_crds::names;
use odradek_crds::template::TemplateMetadata;

use super::validated::ValidatedCluster;
use crate::OPERATOR;

/// Labels of all objects of a Cluster. The version is not among them, since a changed pod label restarts the pod.
pub(super) fn labels(valid: &ValidatedCluster) -> BTreeMap<String, String> {
    [
        ("app.kubernetes.io/name", "odradek"),
        ("app.kubernetes.io/component", "broker"),
        ("app.kubernetes.io/instance", valid.name.as_str()),
        ("app.kubernetes.io/managed-by", OPERATOR),
        (names::CLUSTER_LABEL, valid.name.as_str()),
    ]
    .into_iter()
    .map(|(name, value)| (name.to_owned(), value.to_owned()))
    .collect()
}

/// Metadata of an owned object. The operator's labels take precedence over the user's.
pub(super) fn owned_metadata(
    valid: &ValidatedCluster,
    name: String,
    additions: Option<&TemplateMetadata>,
) -> ObjectMeta {
    let mut all_labels = additions.map_or_default(|given| given.labels.clone());
    all_labels.extend(labels(valid));
    let mut annotations = additions.map_or_default(|given| given.annotations.clone());
    annotations.insert(names::CLUSTER_ID_ANNOTATION.to_owned(), valid.cluster_id.clone());
    ObjectMeta {
        name: Some(name),
        namespace: Some(valid.namespace.clone()),
        labels: Some(all_labels),
        annotations: Some(annotations),
        owner_references: Some(vec![valid.owner.clone()]),
        ..ObjectMeta::default()
    }
}
