// SPDX-License-Identifier: Apache-2.0
//! Builds a broker's PersistentVolumeClaim. It has no owner reference, so that the data outlives the Cluster.

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, PersistentVolumeClaimSpec, VolumeResourceRequirements};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use odradek_crds::names;

use super::labels;
use crate::cluster::resolved::{Broker, Storage};
use crate::cluster::validated::ValidatedCluster;

pub(super) fn volume_claim(valid: &ValidatedCluster, broker: &Broker) -> Option<PersistentVolumeClaim> {
    let Storage::PersistentClaim { class, .. } = &valid.storage else { return None };
    let size = broker.volume_size.clone()?;
    // Immutable. A restored claim may have other values.
    let (class, present_modes) = broker.volume_kind.clone().unwrap_or_else(|| (class.clone(), None));
    let additions = valid.template.persistent_volume_claim.as_ref().and_then(|claim| claim.metadata.clone());
    let additions = additions.unwrap_or_default();
    let mut all_labels = additions.labels;
    all_labels.extend(labels(valid));
    // GitOps tools prune objects with the instance label of their application that have no owner and are not in their
    // repository. The claim has no owner, so it must not have this label.
    all_labels.remove("app.kubernetes.io/instance");
    let id = broker.id.to_string();
    all_labels.insert(names::BROKER_ID.into(), id.clone());
    let mut annotations = additions.annotations;
    annotations.extend([
        (names::CLUSTER_ID_ANNOTATION.to_owned(), valid.cluster_id.clone()),
        (names::BROKER_ID.to_owned(), id),
        (names::BROKER_STATE_ANNOTATION.to_owned(), "active".to_owned()),
        (names::CLASS_ANNOTATION.to_owned(), broker.requested_class.clone()),
    ]);
    annotations.extend(broker.version.clone().map(|version| (names::VERSION_ANNOTATION.to_owned(), version)));
    annotations.extend(broker.replacement_claim.clone().map(|uid| (names::CLAIM_UID_ANNOTATION.to_owned(), uid)));
    annotations.extend(broker.claim_created_by.clone().map(|uids| (names::CREATED_BY_ANNOTATION.to_owned(), uids)));
    let released = broker.releasing.as_ref().or(broker.released.as_ref());
    annotations.extend(released.cloned().map(|request| (names::RELEASED_ANNOTATION.to_owned(), request)));
    annotations.extend(broker.zone.clone().map(|zone| (names::ZONE_ANNOTATION.to_owned(), zone)));
    annotations.extend(broker.bucket.clone().map(|url| (names::BUCKET_ANNOTATION.to_owned(), url)));
    Some(PersistentVolumeClaim {
        metadata: ObjectMeta {
            name: Some(names::volume_claim(&valid.name, broker.id)),
            namespace: Some(valid.namespace.clone()),
            labels: Some(all_labels),
            annotations: Some(annotations),
            ..ObjectMeta::default()
        },
        spec: Some(PersistentVolumeClaimSpec {
            access_modes: present_modes.or_else(|| Some(vec!["ReadWriteOnce".into()])),
            storage_class_name: class,
            resources: Some(VolumeResourceRequirements {
                requests: Some([("storage".to_owned(), Quantity(size))].into()),
                ..VolumeResourceRequirements::default()
            }),
            ..PersistentVolumeClaimSpec::default()
        }),
        status: None,
    })
}
