// SPDX-License-Identifier: Apache-2.0
//! Decides what to do with the controller Lease: whether it has to be created, belongs to this cluster, or is left over
//! from a cluster whose data is gone. Does no I/O.
//!
//! The operator replaces a Lease that names voters only if the data of every voter is gone. Otherwise it leaves the
//! Lease to the brokers (`docs/protocol/coordination.md`, "Lease recovery").

use std::collections::BTreeSet;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube_core::ResourceExt;
use odradek_crds::names;

use super::ObservedCluster;
use super::resolved::Storage;
use super::validated::ValidatedCluster;
use crate::failure::PhaseFailure;
use crate::ownership::OwnershipError;

// The brokers define these annotations (`broker/quorum/kubernetes/src/fields.rs`).

/// The voters of the metadata log, as `<broker id>:<directory id>`, separated by commas.
const VOTERS_ANNOTATION: &str = "odradek.dev/voters";
/// The number of writes of the Lease.
const SEQUENCE_ANNOTATION: &str = "odradek.dev/sequence";
/// The data folder of the broker that holds a broker Lease.
const DIRECTORY_ANNOTATION: &str = "odradek.dev/directory-id";
/// The pod that holds a broker Lease.
pub const POD_UID_ANNOTATION: &str = "odradek.dev/pod-uid";

/// What to do with the controller Lease.
#[derive(Clone, Debug, PartialEq)]
pub enum LeaseAction {
    /// Create it.
    Create(Box<Lease>),
    /// Replace it, which starts a new cluster. Fails if the Lease has changed.
    Replace(Box<Lease>),
    /// It belongs to this cluster. `formed` is false if no broker has acquired it yet.
    Keep {
        /// Whether the brokers have formed a cluster.
        formed: bool,
    },
    /// Stop all brokers, so that the Lease can be replaced: it names only voters whose data is gone.
    StopBrokers,
    /// Start no broker.
    Refuse(PhaseFailure),
}

/// Decides about the controller Lease.
pub fn action(valid: &ValidatedCluster, observed: &ObservedCluster) -> LeaseAction {
    let has_brokers = !observed.stateful_sets.is_empty() || !observed.volume_claims.is_empty();
    let Some(live) = &observed.controller_lease else {
        // The brokers restore the Lease of an existing cluster from their logs.
        return if has_brokers {
            LeaseAction::Keep { formed: true }
        } else {
            LeaseAction::Create(Box::new(initial(valid, None)))
        };
    };
    let name = live.name_any();
    let annotation = |key: &str| live.metadata.annotations.as_ref().and_then(|all| all.get(key)).map(String::as_str);
    let refuse = |reason: String| {
        let error = OwnershipError::NameTaken { kind: "Lease".into(), name: name.clone(), reason };
        LeaseAction::Refuse(PhaseFailure::from(&error))
    };
    let (Some(cluster_id), Some(_)) = (annotation(names::CLUSTER_ID_ANNOTATION), annotation(VOTERS_ANNOTATION)) else {
        return refuse("is not a controller Lease of Odradek".into());
    };
    let voters = voters_with_folders(live);
    if cluster_id != valid.cluster_id {
        // The volumes of the other cluster, or the pods of an ephemeral one.
        let is_left = |id: &i32| {
            let volume = observed.volume_claims.get(id).and_then(|claim| claim.metadata.annotations.as_ref());
            volume.and_then(|all| all.get(names::CLUSTER_ID_ANNOTATION)).is_some_and(|found| found == cluster_id)
                || observed.foreign_pods.contains(id)
        };
        return match voters.iter().find(|(id, _)| is_left(id)) {
            Some((id, _)) => {
                refuse(format!("belongs to the Kafka cluster {cluster_id}, whose broker {id} still has data"))
            }
            None => LeaseAction::Replace(Box::new(initial(valid, Some(live)))),
        };
    }
    let is_ephemeral = matches!(valid.storage, Storage::Ephemeral { .. });
    if is_ephemeral && !voters.is_empty() && voters.iter().all(|(id, directory)| is_gone(*id, directory, observed)) {
        // Brokers that have read the old Lease would not accept the new one, so none may start in between.
        return if observed.pods.is_empty() && observed.stateful_sets.values().all(is_scaled_down) {
            LeaseAction::Replace(Box::new(initial(valid, Some(live))))
        } else {
            LeaseAction::StopBrokers
        };
    }
    LeaseAction::Keep { formed: !voters.is_empty() }
}

/// The ids of the voters of the metadata log.
pub fn voters(lease: &Lease) -> BTreeSet<i32> {
    voters_with_folders(lease).into_iter().map(|(id, _)| id).collect()
}

fn voters_with_folders(lease: &Lease) -> Vec<(i32, &str)> {
    let voters = lease.metadata.annotations.as_ref().and_then(|all| all.get(VOTERS_ANNOTATION));
    let pairs = voters.into_iter().flat_map(|voters| voters.split(',')).filter_map(|voter| voter.split_once(':'));
    pairs.filter_map(|(id, folder)| Some((id.parse().ok()?, folder))).collect()
}

fn is_scaled_down(stateful_set: &StatefulSet) -> bool {
    let replicas = stateful_set.spec.as_ref().and_then(|spec| spec.replicas);
    let processed = stateful_set.status.as_ref().and_then(|status| status.observed_generation);
    replicas == Some(0) && processed == stateful_set.metadata.generation
}

/// Whether the folder of an ephemeral broker is gone: the pod is gone that had it, or the broker has another one.
fn is_gone(broker: i32, directory: &str, observed: &ObservedCluster) -> bool {
    if observed.pods.is_empty() {
        return true;
    }
    let annotation = |key: &str| observed.broker_leases.get(&broker)?.metadata.annotations.as_ref()?.get(key);
    let (Some(last), Some(pod_uid)) = (annotation(DIRECTORY_ANNOTATION), annotation(POD_UID_ANNOTATION)) else {
        return false;
    };
    let pod = observed.pods.get(&broker).and_then(|pod| pod.metadata.uid.as_ref());
    last != directory || pod != Some(pod_uid)
}

/// The controller Lease of a new cluster: epoch 0, no holder, no voters. It has no owner, since it belongs to the data.
fn initial(valid: &ValidatedCluster, replaced: Option<&Lease>) -> Lease {
    let annotations = [
        (names::CLUSTER_ID_ANNOTATION, valid.cluster_id.as_str()),
        (SEQUENCE_ANNOTATION, "0"),
        (VOTERS_ANNOTATION, ""),
    ];
    Lease {
        metadata: ObjectMeta {
            name: Some(names::controller_lease(&valid.name)),
            namespace: Some(valid.namespace.clone()),
            labels: Some([(names::CLUSTER_LABEL.to_owned(), valid.name.clone())].into()),
            annotations: Some(annotations.map(|(name, text)| (name.to_owned(), text.to_owned())).into()),
            uid: replaced.and_then(|live| live.metadata.uid.clone()),
            resource_version: replaced.and_then(|live| live.metadata.resource_version.clone()),
            ..ObjectMeta::default()
        },
        spec: Some(LeaseSpec { lease_transitions: Some(0), ..LeaseSpec::default() }),
    }
}

#[cfg(test)]
mod tests;
