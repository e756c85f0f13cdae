// SPDX-License-Identifier: Apache-2.0
//! Checks whether a broker's volume is usable. Does no I/O.
//!
//! While a volume has a problem, the operator neither starts a broker on it nor stops a pod that still uses it. A lost
//! volume is replaced by an empty one only if other brokers hold all of its records, or if the user gives those records
//! up. The broker then copies its replicas again. Only one broker is refilled at a time.

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube_core::ResourceExt;
use odradek_crds::{Cluster, names};

use super::resolved::{Broker, Storage};
use super::{ObservedCluster, pod, volume_reader};
use crate::failure::{NAME_TAKEN, PhaseFailure};
use crate::kafka::{KafkaError, StopBlocker, StopCheck};
use crate::ownership::{Ownership, OwnershipError, check_owner};
use crate::quantity::bytes;

/// Maximum length of `status.clusterId`. Kafka's ids have 22 characters.
const MAX_CLUSTER_ID_LENGTH: usize = 64;

/// The cluster id of volumes whose claims do not have one, as the user requests it by an annotation of the Cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reuse {
    /// There is no request.
    None,
    /// The operator has to read the id from a volume.
    Read,
    /// The user has given this id.
    Given(String),
}

/// The request in the annotation of the Cluster.
pub fn requested_reuse(cluster: &Cluster) -> Reuse {
    match cluster.annotations().get(names::REUSE_VOLUMES_ANNOTATION).map(|id| id.trim()) {
        None | Some("" | "false") => Reuse::None,
        Some("true") => Reuse::Read,
        Some(id) if id.len() > MAX_CLUSTER_ID_LENGTH => Reuse::None,
        Some(id) => Reuse::Given(id.to_owned()),
    }
}

/// Gives the claims without a cluster id the one that the user has given, or that was read from a volume. The next write
/// of each claim records it.
pub fn reuse(cluster: &Cluster, observed: &mut ObservedCluster) {
    let id = match requested_reuse(cluster) {
        Reuse::None => None,
        Reuse::Read => observed.volume_reader.as_ref().and_then(volume_reader::cluster_id),
        Reuse::Given(id) => Some(id).filter(|id| may_trust(id, observed)),
    };
    let Some(id) = id else { return };
    for claim in observed.volume_claims.values_mut() {
        let annotations = claim.metadata.annotations.get_or_insert_default();
        if !annotations.contains_key(names::CLUSTER_ID_ANNOTATION) {
            annotations.insert(names::CLUSTER_ID_ANNOTATION.to_owned(), id.clone());
            // Otherwise the claim would seem to be up to date.
            annotations.remove(names::APPLIED_ANNOTATION);
        }
    }
}

/// Whether an id that the user has given may be recorded. A wrong one could not be corrected afterwards, so another claim or a volume
/// has to confirm it, unless the Cluster already runs or the volume cannot be read.
fn may_trust(id: &str, observed: &ObservedCluster) -> bool {
    let mut known =
        observed.volume_claims.values().filter_map(|claim| claim.annotations().get(names::CLUSTER_ID_ANNOTATION));
    let reader = observed.volume_reader.as_ref().filter(|pod| volume_reader::has_ended(pod));
    known.any(|known| known == id)
        || !observed.stateful_sets.is_empty()
        || reader.is_some_and(|pod| volume_reader::cluster_id(pod).is_none_or(|read| read == id))
}

/// The size that a claim requests.
pub fn requested_size(claim: &PersistentVolumeClaim) -> Option<&str> {
    let requests = claim.spec.as_ref()?.resources.as_ref()?.requests.as_ref()?;
    requests.get("storage").map(|size| size.0.as_str())
}

/// The size of the volume.
pub fn capacity(claim: &PersistentVolumeClaim) -> Option<&str> {
    claim.status.as_ref()?.capacity.as_ref()?.get("storage").map(|size| size.0.as_str())
}

/// Whether a claim has a volume.
pub fn is_bound(claim: &PersistentVolumeClaim) -> bool {
    claim.spec.as_ref().is_some_and(|spec| spec.volume_name.is_some())
        || claim.status.as_ref().and_then(|status| status.phase.as_deref()) == Some("Bound")
}

/// Whether a claim waits for a volume from a snapshot or from a backup program. That volume contains records, even if it
/// does not exist yet.
pub fn is_restored(claim: &PersistentVolumeClaim) -> bool {
    let Some(spec) = &claim.spec else { return false };
    spec.data_source.is_some() || spec.data_source_ref.is_some() || spec.selector.is_some()
}

/// Whether this very Cluster has created this very claim. Backup programs copy labels and annotations, and some of them
/// create a claim with the same spec as the operator's, so only the uids distinguish a copy from its original.
pub fn is_created_by(cluster: &Cluster, claim: &PersistentVolumeClaim) -> bool {
    let Some(recorded) = claim.annotations().get(names::CREATED_BY_ANNOTATION) else { return false };
    !is_restored(claim) && [creation_record(cluster, Some(claim)), creation_record(cluster, None)].contains(recorded)
}

/// The value of [`names::CREATED_BY_ANNOTATION`] for a claim that the Cluster has created, or is about to create.
pub(super) fn creation_record(cluster: &Cluster, claim: Option<&PersistentVolumeClaim>) -> String {
    format!("{}/{}", cluster.uid().unwrap_or_default(), claim.and_then(ResourceExt::uid).unwrap_or_default())
}

/// Whether a claim has never had a volume, and cannot get the one that the spec describes now, since Kubernetes allows no
/// change of such a claim. Then it has to be created again, together with the StatefulSet of its broker, which has never
/// started. The caller must check [`is_created_by`] first.
pub fn has_to_be_recreated(storage: &Storage, claim: &PersistentVolumeClaim, pod: Option<&Pod>) -> bool {
    let Storage::PersistentClaim { size, size_of_new, class } = storage else { return false };
    let Some(requested) = claim.annotations().get(names::CLASS_ANNOTATION) else {
        return false;
    };
    // Other volumes may have grown since the claim was created. The API server rounds fractions of a byte.
    let is_wanted = |requested: f64| bytes(size) - 1.0 < requested && requested < bytes(size_of_new) + 1.0;
    let is_same =
        requested == class.as_deref().unwrap_or_default() && requested_size(claim).map(bytes).is_some_and(is_wanted);
    !is_bound(claim) && !is_same && claim.metadata.deletion_timestamp.is_none() && !pod.is_some_and(pod::is_scheduled)
}

/// What existing volumes do not have of the spec, and what helps; `None` if they have all.
pub fn difference(cluster: &str, storage: &Storage, brokers: &[Broker], observed: &ObservedCluster) -> Option<String> {
    let Storage::PersistentClaim { size_of_new: size, class, .. } = storage else { return None };
    let (mut named, mut others) = (Vec::new(), 0);
    for broker in brokers {
        let Some(claim) = observed.volume_claims.get(&broker.id) else { continue };
        let mut parts = Vec::new();
        let requested = requested_size(claim).filter(|requested| bytes(requested) > bytes(size));
        parts.extend(requested.map(|requested| format!("{requested} instead of {size}")));
        let present = claim.spec.as_ref().and_then(|spec| spec.storage_class_name.as_deref()).unwrap_or("no class");
        // The default class may have another name.
        let is_other = class.as_deref().map_or(!broker.requested_class.is_empty(), |class| class != present);
        if is_other {
            parts.push(format!("{present} instead of {}", class.as_deref().unwrap_or("the default class")));
        }
        if parts.is_empty() {
            continue;
        }
        if named.len() < MAX_NAMED {
            named.push(format!("{} has {}", names::volume_claim(cluster, broker.id), parts.join(" and ")));
        } else {
            others += 1;
        }
    }
    if named.is_empty() {
        return None;
    }
    let others = if others > 0 { format!(", and {others} more") } else { String::new() };
    Some(format!(
        "the spec holds for new volumes only, and existing volumes differ: {}{others}; to replace these volumes, list \
         their brokers in spec.decommission",
        named.join(", ")
    ))
}

/// Returns the problem with the claim; `None` if it is usable, or has to be created.
pub fn find_fault(
    cluster: &str,
    broker: i32,
    cluster_id: &str,
    had_volume: bool,
    claim: Option<&PersistentVolumeClaim>,
) -> Option<PhaseFailure> {
    let name = names::volume_claim(cluster, broker);
    let annotation = names::CLUSTER_ID_ANNOTATION;
    let fault = |reason, stalled, message| Some(PhaseFailure { reason, message, stalled });
    let Some(claim) = claim else {
        if !had_volume {
            return None;
        }
        return fault(
            MISSING,
            true,
            format!(
                "PersistentVolumeClaim {name} with the records of broker {broker} is missing; restore it with the \
                 annotation {annotation}: {cluster_id}"
            ),
        );
    };
    let metadata = &claim.metadata;
    let holds = metadata.annotations.as_ref().and_then(|all| all.get(annotation));
    if metadata.deletion_timestamp.is_some() {
        if !had_volume {
            return fault(
                "WaitingForDeletion",
                false,
                OwnershipError::Deleting { kind: "PersistentVolumeClaim".into(), name }.to_string(),
            );
        }
        return fault(
            "VolumeBeingDeleted",
            true,
            format!(
                "PersistentVolumeClaim {name} is being deleted, and its records are lost once no pod mounts it; the \
                 operator no longer restarts the broker; copy the records before its pod ends"
            ),
        );
    }
    if let Err(error) = check_owner(claim, &Ownership::ClusterId(cluster_id.into())) {
        let next = if holds.is_none() { "annotate it with" } else { "correct its annotation to" };
        let message = format!("{error}; if it has the records of broker {broker}, {next} {annotation}: {cluster_id}");
        return fault(NAME_TAKEN, true, message);
    }
    if claim.status.as_ref().and_then(|status| status.phase.as_deref()) == Some("Lost") {
        return fault(
            LOST,
            true,
            format!(
                "PersistentVolumeClaim {name} has lost its PersistentVolume; restore the PersistentVolume with the \
                 same name; as a last resort, annotate the Cluster with {}=\"{broker}\": the broker then \
                 copies its replicas from other brokers, and the records that only this volume contained are lost",
                names::RELEASE_VOLUME_ANNOTATION
            ),
        );
    }
    None
}

/// Number of volumes in a message.
const MAX_NAMED: usize = 5;
/// Reason of a claim that does not exist although the broker had one.
pub const MISSING: &str = "VolumeMissing";
/// Reason of a claim whose PersistentVolume does not exist any more.
pub(super) const LOST: &str = "VolumeLost";

/// The value of the annotation that gives up the volume of a broker. `released` is the last one that has had its
/// effect.
pub fn next_request(broker: i32, released: Option<&str>) -> String {
    let mut request = broker.to_string();
    while has_request(released, &request) {
        request.push_str(" again");
    }
    request
}

/// The uid of a broker's claim, if that has replaced the one with which its StatefulSet began.
pub(super) fn replacement_claim(broker: i32, observed: &ObservedCluster) -> Option<String> {
    let (claim, stateful_set) = (observed.volume_claims.get(&broker)?, observed.stateful_sets.get(&broker)?);
    claim.uid().filter(|_| claim.creation_timestamp() > stateful_set.creation_timestamp())
}

/// Adds a request to those that have had their effect. Earlier ones stay, since a revert in Git brings them back.
pub fn with_request(released: Option<&str>, request: &str) -> String {
    /// More volumes than a broker loses, and little of the 256 KiB for annotations.
    const MAX_EARLIER: usize = 16;
    let earlier = released.unwrap_or_default().lines().filter(|line| request.lines().all(|own| own != *line));
    std::iter::once(request).chain(earlier.take(MAX_EARLIER)).collect::<Vec<_>>().join("\n")
}

/// Whether [`with_request`] has added this request.
pub fn has_request(released: Option<&str>, request: &str) -> bool {
    released.is_some_and(|released| format!("\n{released}\n").contains(&format!("\n{request}\n")))
}

/// Returns why a broker whose claim is missing cannot start with an empty volume; `None` if it can. `check` is the
/// controller's answer about this broker, `unready` another broker that is not ready. `request` is the value of the
/// annotation with which the user can give up the records; `None` if that is done.
pub fn refill_obstacle(
    broker: i32,
    check: &Result<Option<StopCheck>, KafkaError>,
    unready: Option<i32>,
    request: Option<&str>,
) -> Option<PhaseFailure> {
    let wait = |message| Some(PhaseFailure { reason: MISSING, message, stalled: false });
    let check = match check {
        Err(error) => {
            return wait(format!("cannot ask whether other brokers have the records of broker {broker}: {error}"));
        }
        Ok(check) => check.clone().unwrap_or_default(),
    };
    // A vote is not a record.
    let is_partition = |reason: &str| reason != StopBlocker::METADATA_QUORUM;
    let votes = check.blocking.iter().filter(|blocker| !is_partition(&blocker.reason)).count();
    let lost = (check.blocking_count + check.waived_count).saturating_sub(u32::try_from(votes).unwrap_or(0));
    if lost > 0
        && let Some(request) = request
    {
        let named = check.blocking.iter().chain(&check.waived).filter(|blocker| is_partition(&blocker.reason));
        let named: Vec<String> =
            named.take(3).map(|blocker| format!("{}-{}", blocker.topic, blocker.partition)).collect();
        let annotation = names::RELEASE_VOLUME_ANNOTATION;
        return Some(PhaseFailure {
            reason: MISSING,
            message: format!(
                "the volume of broker {broker} is missing, and no other broker has all records of {lost} partition(s): \
                 {}; restore the volume; as a last resort, give these records up with the annotation \
                 {annotation}=\"{request}\" and `odradek topic elect-unclean`, which first shows what each \
                 partition loses; one with a backup is refilled, and loses only the records since its last upload",
                named.join(", ")
            ),
            stalled: true,
        });
    }
    // Who gives up the records need not wait: the other broker may have lost its volume too.
    let (unready, request) = unready.zip(request)?;
    wait(format!(
        "broker {broker} will get an empty volume and copy its replicas once broker {unready} is ready; if the \
         unready broker does not return, then as a last resort, give up the records that only the missing volume \
         contained with the annotation {}=\"{request}\"",
        names::RELEASE_VOLUME_ANNOTATION
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    const OWN: &str = "own-id";

    fn claim(metadata: &serde_json::Value, phase: &str) -> PersistentVolumeClaim {
        serde_json::from_value(json!({"metadata": metadata, "status": {"phase": phase}})).unwrap()
    }

    fn reason(had_volume: bool, claim: Option<&PersistentVolumeClaim>) -> Option<(&'static str, bool)> {
        find_fault("c", 0, OWN, had_volume, claim).map(|fault| (fault.reason, fault.stalled))
    }

    #[test]
    fn a_lost_volume_is_replaced_only_if_others_have_its_records() {
        let blocker = |reason: &str| StopBlocker {
            topic: "t".into(),
            partition: 7,
            reason: reason.into(),
            ..StopBlocker::default()
        };
        let answer = |blockers: &[&str]| {
            let blocking: Vec<_> = blockers.iter().map(|reason| blocker(reason)).collect();
            Ok(Some(StopCheck { blocking_count: blocking.len() as u32, blocking, ..StopCheck::default() }))
        };
        assert_eq!(refill_obstacle(1, &answer(&[]), None, Some("1")), None);
        assert_eq!(refill_obstacle(1, &answer(&["metadataQuorum"]), None, Some("1")), None);
        assert!(!refill_obstacle(1, &answer(&[]), Some(2), Some("1")).unwrap().stalled, "one broker at a time");
        let last = answer(&["metadataQuorum", "lastEligible"]);
        let refused = refill_obstacle(1, &last, None, Some("1")).unwrap();
        assert!(refused.stalled && refused.message.contains("1 partition(s): t-7;"), "{}", refused.message);
        assert_eq!(refill_obstacle(1, &last, None, None), None);
        assert_eq!(refill_obstacle(1, &last, Some(2), None), None, "two lost brokers may need each other");
        let unreachable = Err(KafkaError::Unreachable { address: "a".into(), reason: "refused".into() });
        assert!(!refill_obstacle(1, &unreachable, None, None).unwrap().stalled);
    }

    fn storage(size: &str, class: Option<&str>) -> Storage {
        Storage::PersistentClaim { size: size.into(), size_of_new: size.into(), class: class.map(str::to_owned) }
    }

    #[test]
    fn a_claim_that_never_had_a_volume_follows_the_spec() {
        let claim = |volume: Option<&str>, phase: &str| -> PersistentVolumeClaim {
            serde_json::from_value(json!({
                "metadata": {"name": "data-c-0", "annotations": {"odradek.dev/storage-class": "fsat"}},
                "spec": {"volumeName": volume, "resources": {"requests": {"storage": "1Gi"}}}, "status": {"phase": phase},
            }))
            .unwrap()
        };
        let pending = claim(None, "Pending");
        assert!(!has_to_be_recreated(&storage("1024Mi", Some("fsat")), &pending, None));
        for corrected in [storage("1Gi", Some("fast")), storage("1Gi", None), storage("2Gi", Some("fsat"))] {
            assert!(has_to_be_recreated(&corrected, &pending, None), "{corrected:?}");
            assert!(!has_to_be_recreated(&corrected, &claim(Some("pv"), "Bound"), None));
            let scheduled = serde_json::from_value(json!({"spec": {"nodeName": "n", "containers": []}})).unwrap();
            assert!(!has_to_be_recreated(&corrected, &pending, Some(&scheduled)));
        }
    }

    #[test]
    fn a_request_to_give_up_a_volume_counts_once() {
        let first = next_request(1, None);
        assert_eq!((&*first, &*next_request(1, Some(&first))), ("1", "1 again"));
        let both = with_request(Some(&first), "1 again");
        assert_eq!(["1", "1 again", "1 a"].map(|request| has_request(Some(&both), request)), [true, true, false]);
    }

    #[test]
    fn a_volume_is_created_only_for_a_broker_that_never_had_one() {
        assert_eq!(reason(false, None), None);
        assert_eq!(reason(true, None), Some(("VolumeMissing", true)));
    }

    #[test]
    fn only_an_intact_volume_of_the_same_cluster_is_usable() {
        let ours = json!({"name": "data-c-0", "annotations": {"odradek.dev/cluster-id": OWN}});
        assert_eq!(reason(true, Some(&claim(&ours, "Bound"))), None);
        assert_eq!(reason(true, Some(&claim(&ours, "Pending"))), None);
        assert_eq!(reason(true, Some(&claim(&ours, "Lost"))), Some(("VolumeLost", true)));
        let mut going = ours;
        going["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
        assert_eq!(reason(true, Some(&claim(&going, "Bound"))), Some(("VolumeBeingDeleted", true)));
        assert_eq!(reason(false, Some(&claim(&going, "Bound"))), Some(("WaitingForDeletion", false)));
        let other = json!({"name": "data-c-0", "annotations": {"odradek.dev/cluster-id": "other"}});
        assert_eq!(reason(true, Some(&claim(&other, "Bound"))), Some(("NameTaken", true)));
        let restored = find_fault("c", 0, OWN, true, Some(&claim(&json!({"name": "data-c-0"}), "Bound"))).unwrap();
        assert!(restored.message.contains("annotate it with odradek.dev/cluster-id: own-id"), "{}", restored.message);
    }
}
