// SPDX-License-Identifier: Apache-2.0
//! Decides whether the deletion of a Cluster, or a request to give up a volume, deletes volumes. Does no I/O.

use k8s_openapi::api::apps::v1::StatefulSet;
use kube_core::{PartialObjectMeta, ResourceExt};
use odradek_crds::{Cluster, DeletionPolicy, names};

use super::reference::DELETION_PAUSED;
use super::{ObservedCluster, pod, volume};
use crate::failure::PhaseFailure;
use crate::ownership::is_orphan;

/// Finalizer of `kubectl delete --cascade=orphan`, until the garbage collector has removed the owner references.
const ORPHAN_FINALIZER: &str = "orphan";

/// What happens to volumes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Deletion {
    /// Delete them once no pod mounts them.
    Delete,
    /// Keep them for this reason, and end the request.
    Keep(&'static str),
    /// Decide later.
    Wait(PhaseFailure),
}

/// Decides about a Cluster that is being deleted. `stateful_sets` are those with its label, read after the Cluster.
/// `has_volumes` is false if all its claims are deleted already, as with their namespace.
pub fn of_cluster(cluster: &Cluster, stateful_sets: &[PartialObjectMeta<StatefulSet>], has_volumes: bool) -> Deletion {
    if cluster.deletion_policy() == DeletionPolicy::Retain {
        return Deletion::Keep("spec.deletionPolicy is Retain");
    }
    if cluster.finalizers().iter().any(|finalizer| finalizer == ORPHAN_FINALIZER) {
        let message = "waiting until Kubernetes has removed the owner references of the brokers".to_owned();
        return Deletion::Wait(PhaseFailure { reason: "OrphaningBrokers", message, stalled: false });
    }
    let remaining = || stateful_sets.iter().filter(|live| live.metadata.deletion_timestamp.is_none());
    if remaining().any(is_orphan) {
        return Deletion::Keep(
            "the brokers keep running without an owner, as they do after a deletion with --cascade=orphan",
        );
    }
    if cluster.spec.paused == Some(true) && (has_volumes || remaining().next().is_some()) {
        let message = "the deletion is on hold, since spec.paused is true; to keep the volumes, set \
                       spec.deletionPolicy to Retain; to delete them with their records, set spec.paused to false";
        return Deletion::Wait(PhaseFailure { reason: DELETION_PAUSED, message: message.into(), stalled: true });
    }
    Deletion::Delete
}

/// Decides about the request to give up the volume of a broker; `None` if there is nothing to do. The annotation stays on the
/// Cluster, and so it returns with a backup. Therefore it counts only for a claim that the broker has used under this Cluster.
pub fn of_released_volume(
    broker: i32,
    request: &str,
    cluster_id: &str,
    observed: &ObservedCluster,
) -> Option<Deletion> {
    let claim = observed.volume_claims.get(&broker).filter(|claim| claim.metadata.deletion_timestamp.is_none())?;
    let of_claim = |name| claim.annotations().get(name).map(String::as_str);
    if of_claim(names::CLUSTER_ID_ANNOTATION) != Some(cluster_id)
        || volume::has_request(of_claim(names::RELEASED_ANNOTATION), request)
    {
        return None;
    }
    let is_new_request = |live: &StatefulSet| {
        !is_orphan(live)
            && !volume::has_request(live.annotations().get(names::RELEASED_ANNOTATION).map(String::as_str), request)
    };
    let is_unseen = of_claim(names::APPLIED_ANNOTATION).is_none()
        || volume::replacement_claim(broker, observed)
            .is_some_and(|uid| of_claim(names::CLAIM_UID_ANNOTATION) != Some(&uid));
    if is_unseen || !observed.stateful_sets.get(&broker).is_some_and(is_new_request) {
        return Some(Deletion::Keep("the volume was restored or reused after the request"));
    }
    Some(match observed.pods.get(&broker) {
        Some(live) if pod::is_ready(live) => Deletion::Keep("the broker is ready"),
        Some(live) if pod::is_scheduled(live) => Deletion::Wait(PhaseFailure {
            reason: "ReleasingVolume",
            message: format!(
                "pod {} may still write to the volume that is being released; waiting until the pod has terminated",
                live.name_any()
            ),
            stalled: false,
        }),
        _ => Deletion::Delete,
    })
}
