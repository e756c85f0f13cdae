// SPDX-License-Identifier: Apache-2.0
//! Determines the brokers of a Cluster: their ids, their zones, and the Kafka cluster id. Does no I/O.
//!
//! A broker id is allocated once. It is recorded, together with the broker's zone and the cluster id, in the
//! annotations of the broker's PersistentVolumeClaim, or of its StatefulSet if the storage is ephemeral. An id is never
//! reused for another volume: the Lease of a removed broker is kept, and reserves the id.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kube_core::ResourceExt;
use odradek_crds::{Cluster, names};
use uuid::Uuid;

use super::lease::POD_UID_ANNOTATION;
use super::volume::{self, Reuse};
use super::{ObservedCluster, pod};
use crate::failure::ValidationError;
use crate::kafka::wire::kafka_id;

/// Number of volumes in a message.
const MAX_NAMED: usize = 10;

/// The brokers of a Cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BrokerSet {
    /// Kafka cluster id.
    pub cluster_id: String,
    /// The brokers by id, with their zones.
    pub zones: BTreeMap<i32, Option<String>>,
    /// Existing brokers that the spec no longer has. They stay until they hold no data.
    pub leaving: BTreeSet<i32>,
    /// Brokers that have had a volume.
    pub had_volume: BTreeSet<i32>,
    /// The broker whose volume has to tell the cluster id first. There are no brokers until then.
    pub unidentified: Option<i32>,
    /// Why `spec.replicas` was refused. The brokers are then the existing ones; none if it is not certain that the
    /// found volumes are meant.
    pub refusal: Option<ValidationError>,
}

/// Determines the brokers. `own_id` is the cluster id for a Cluster without data.
pub fn determine(cluster: &Cluster, observed: &ObservedCluster, own_id: &str) -> BrokerSet {
    let status = cluster.status.as_ref();
    let recorded_id = status.and_then(|status| status.cluster_id.as_deref());
    // The brokers in the status that have had a volume, even if volume and StatefulSet are lost.
    let recorded: BTreeSet<i32> = status
        .iter()
        .flat_map(|status| &status.brokers)
        .filter(|broker| broker.volume.is_some() && !is_retired(observed, broker.id))
        .map(|broker| broker.id)
        .collect();
    let is_running = !observed.stateful_sets.is_empty() || !recorded.is_empty();

    // A new cluster must not reuse a claim that is being deleted.
    let usable = || {
        let claims = observed.volume_claims.iter();
        let claims = claims.filter(|(_, claim)| is_running || claim.metadata.deletion_timestamp.is_none());
        claims.filter(|(id, _)| !is_retired(observed, **id))
    };
    let found: BTreeMap<i32, &str> =
        usable().filter_map(|(id, claim)| Some((*id, annotation(claim, names::CLUSTER_ID_ANNOTATION)?))).collect();
    let unidentified: Vec<i32> = usable().map(|(id, _)| *id).filter(|id| !found.contains_key(id)).collect();
    let carried = observed
        .stateful_sets
        .values()
        .find_map(|live| live.metadata.annotations.as_ref()?.get(names::CLUSTER_ID_ANNOTATION))
        .map(String::as_str);
    let cluster_id = if is_running { carried.or(recorded_id) } else { None }
        .or_else(|| found.values().next().copied())
        .unwrap_or(own_id);

    let mut ids: BTreeSet<i32> = found.iter().filter(|(_, of)| **of == cluster_id).map(|(id, _)| *id).collect();
    let is_reused = is_running || cluster_id == own_id || recorded_id == Some(cluster_id);
    ids.extend(observed.stateful_sets.keys());
    ids.extend(&recorded);
    let had_volume = ids.iter().copied().filter(|id| observed.stateful_sets.contains_key(id) || recorded.contains(id));
    let mut set =
        BrokerSet { cluster_id: cluster_id.to_owned(), had_volume: had_volume.collect(), ..BrokerSet::default() };
    let wanted = usize::try_from(cluster.spec.replicas).unwrap_or_default();
    if !is_running && !unidentified.is_empty() && volume::requested_reuse(cluster) != Reuse::None {
        set.unidentified = unidentified.first().copied();
        return set;
    }
    let refusal = if !is_running && !unidentified.is_empty() {
        Some(unidentified_volumes(cluster, &unidentified, &found))
    } else if is_reused {
        None
    } else if found.values().any(|of| *of != cluster_id) {
        let listed = found.iter().map(|(id, of)| format!("{} ({of})", names::volume_claim(&cluster.name_any(), *id)));
        Some(format!(
            "the volumes belong to different Kafka clusters: {}; correct the annotation {} on the \
             PersistentVolumeClaims where it is wrong, or choose another name for this Cluster",
            listed.take(MAX_NAMED).collect::<Vec<_>>().join(", "),
            names::CLUSTER_ID_ANNOTATION
        ))
    } else if ids.len() != wanted {
        let count = ids.len();
        Some(format!(
            "a previous Cluster with this name left {count} volume(s): {}; set spec.replicas to {count} to reuse them, or \
             choose another name for this Cluster",
            claim_names(cluster, ids.iter())
        ))
    } else {
        None
    };
    if let Some(message) = refusal {
        set.refusal = Some(ValidationError { reason: "VolumesFound", message });
        return set;
    }
    let decommissioned: BTreeSet<i32> = cluster.spec.decommission.iter().copied().collect();
    set.leaving = leaving(observed, &ids, &decommissioned, wanted);
    // Brokers in the status without a volume are planned or ephemeral; they keep their ids. All other ids are new, and
    // higher than those of removed brokers and of other owners' volumes.
    let planned = status.iter().flat_map(|status| &status.brokers).map(|broker| broker.id);
    let planned: Vec<i32> = planned.filter(|id| !ids.contains(id) && !decommissioned.contains(id)).collect();
    let used = observed.volume_claims.keys().chain(observed.broker_leases.keys()).chain(&ids).chain(&planned);
    let first = if is_running { used.max().map_or(0, |last| last + 1) } else { 0 };
    let missing = wanted.saturating_sub(ids.len() - set.leaving.len());
    let is_unused = |id: &i32| {
        !ids.contains(id) && !planned.contains(id) && !decommissioned.contains(id) && !is_retired(observed, *id)
    };
    let new: Vec<i32> = planned.iter().copied().chain((first..).filter(is_unused)).take(missing).collect();
    ids.extend(new);
    set.zones = zones(cluster, observed, &ids, &set.leaving);
    set
}

/// The Kafka cluster id that a Cluster gets unless it finds the volumes of an earlier one.
pub(super) fn own_cluster_id(cluster: &Cluster) -> String {
    cluster_id_from_uid(cluster.uid().and_then(|uid| Uuid::parse_str(&uid).ok()).unwrap_or_default())
}

/// Encodes a uid like Kafka's ids, as 22 characters of URL-safe base64. A leading `-` becomes `_`, since command
/// lines would read an option (`Uuid.randomUuid` avoids it too).
fn cluster_id_from_uid(uid: Uuid) -> String {
    let mut text = kafka_id(uid);
    if text.starts_with('-') {
        text.replace_range(..1, "_");
    }
    text
}

/// What to do about claims without a cluster id, as they are after the loss of a Kubernetes cluster. `found` are the
/// other ones.
fn unidentified_volumes(cluster: &Cluster, unidentified: &[i32], found: &BTreeMap<i32, &str>) -> String {
    let known: BTreeSet<&str> = found.values().copied().collect();
    let id = known.first().filter(|_| known.len() == 1).copied().unwrap_or("true");
    format!(
        "volumes with the names that this Cluster needs already exist, and it is unknown whose records they contain: \
         {}; if they belong to a former Cluster, run: kubectl annotate odc {} {}={id}; otherwise choose another name \
         for this Cluster",
        claim_names(cluster, unidentified.iter()),
        cluster.name_any(),
        names::REUSE_VOLUMES_ANNOTATION
    )
}

/// Whether the broker was removed and its volume kept.
fn is_retired(observed: &ObservedCluster, id: i32) -> bool {
    let claim = observed.volume_claims.get(&id);
    claim.is_some_and(|claim| annotation(claim, names::BROKER_STATE_ANNOTATION) == Some("retired"))
}

/// The brokers that have to go: the decommissioned ones, and as many others as there are too many, each from the zone
/// with the most brokers and with the highest id there.
fn leaving(
    observed: &ObservedCluster,
    ids: &BTreeSet<i32>,
    decommissioned: &BTreeSet<i32>,
    wanted: usize,
) -> BTreeSet<i32> {
    let mut staying: BTreeSet<i32> = ids.difference(decommissioned).copied().collect();
    while staying.len() > wanted {
        let in_zone_of = |id: &i32| {
            let zone = present_zone(observed, *id);
            staying.iter().filter(|other| present_zone(observed, **other) == zone).count()
        };
        let next = staying.iter().copied().max_by_key(|id| (in_zone_of(id), *id));
        next.map(|id| staying.remove(&id));
    }
    ids.difference(&staying).copied().collect()
}

/// The zone of an existing broker: that of its volume, or the recorded one.
fn present_zone(observed: &ObservedCluster, id: i32) -> Option<&str> {
    observed.found_zones.get(&id).map(String::as_str).or_else(|| recorded_zone(observed, id))
}

/// The zone of each broker. A new broker gets the zone with the fewest brokers, without those that leave. So does one that
/// has never started, if its zone is not available any more.
fn zones(
    cluster: &Cluster,
    observed: &ObservedCluster,
    ids: &BTreeSet<i32>,
    leaving: &BTreeSet<i32>,
) -> BTreeMap<i32, Option<String>> {
    let present = |id: &i32| (*id, present_zone(observed, *id).map(str::to_owned));
    let mut zones: BTreeMap<i32, Option<String>> = ids.iter().map(present).collect();
    let Some(rack) = &cluster.spec.rack else { return zones };
    let available: Vec<&String> =
        if rack.zones.is_empty() { observed.node_zones.iter().collect() } else { rack.zones.iter().collect() };
    let needs_zone = |(id, zone): &(&i32, &Option<String>)| match zone {
        Some(zone) => !available.is_empty() && !available.contains(&zone) && has_never_started(cluster, observed, **id),
        // The zone of an existing broker is unknown if the operator may not read its node.
        None => !observed.stateful_sets.contains_key(id) || has_never_started(cluster, observed, **id),
    };
    let unplaced: Vec<i32> = zones.iter().filter(needs_zone).map(|(id, _)| *id).collect();
    for id in unplaced {
        let is_in =
            |id: &i32, found: &Option<String>, zone: &str| found.as_deref() == Some(zone) && !leaving.contains(id);
        let brokers_in = |zone: &str| zones.iter().filter(|(id, found)| is_in(id, found, zone)).count();
        let chosen = available.iter().min_by_key(|zone| brokers_in(zone)).map(|zone| (*zone).clone());
        zones.insert(id, chosen);
    }
    zones
}

/// Whether nothing ties a broker to its zone: it has never had a volume, has never held its Lease, and its pod has no node.
pub(super) fn has_never_started(cluster: &Cluster, observed: &ObservedCluster, id: i32) -> bool {
    let mut known = cluster.status.iter().flat_map(|status| &status.brokers);
    let has_volume = |claim| volume::is_bound(claim) || volume::is_restored(claim);
    let has_started = known.any(|broker| broker.id == id && broker.volume.is_some())
        || observed.volume_claims.get(&id).is_some_and(has_volume)
        || observed.broker_leases.get(&id).is_some_and(|lease| lease.annotations().contains_key(POD_UID_ANNOTATION))
        || observed.pods.get(&id).is_some_and(pod::is_scheduled)
        || observed.foreign_pods.contains(&id);
    !has_started
}

fn recorded_zone(observed: &ObservedCluster, id: i32) -> Option<&str> {
    let claim = observed.volume_claims.get(&id).map(|claim| &claim.metadata);
    let stateful_set = observed.stateful_sets.get(&id).map(|live| &live.metadata);
    claim
        .into_iter()
        .chain(stateful_set)
        .find_map(|metadata| metadata.annotations.as_ref()?.get(names::ZONE_ANNOTATION))
        .map(String::as_str)
}

/// The object that shows the zone of a broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ZoneSource {
    /// The node of its pod.
    Node(String),
    /// Its PersistentVolume, to which the pod has to go.
    Volume(String),
}

/// The brokers whose zone has to be looked up: those that run without a recorded zone, and those whose pod is not
/// scheduled although its volume exists. That volume may be in another zone than the recorded one.
pub fn zones_to_find(cluster: &Cluster, observed: &ObservedCluster) -> Vec<(i32, ZoneSource)> {
    if cluster.spec.rack.is_none() {
        return Vec::new();
    }
    let ids: BTreeSet<i32> = observed.volume_claims.keys().chain(observed.pods.keys()).copied().collect();
    let source = |id: i32| {
        let node = observed.pods.get(&id).and_then(|pod| pod.spec.as_ref()?.node_name.clone());
        let volume = observed.volume_claims.get(&id).and_then(|claim| claim.spec.as_ref()?.volume_name.clone());
        match node {
            Some(node) => recorded_zone(observed, id).is_none().then_some(ZoneSource::Node(node)),
            None => volume.map(ZoneSource::Volume),
        }
    };
    ids.into_iter().filter_map(|id| Some((id, source(id)?))).collect()
}

/// The zone of a volume; `None` if it can be used in several zones.
pub fn zone_of_volume(volume: &PersistentVolume, label: &str) -> Option<String> {
    let affinity = volume.spec.as_ref().and_then(|spec| spec.node_affinity.as_ref()?.required.as_ref());
    let mut values = affinity
        .into_iter()
        .flat_map(|required| &required.node_selector_terms)
        .flat_map(|term| term.match_expressions.iter().flatten())
        .filter(|expression| expression.key == label && expression.operator == "In")
        .flat_map(|expression| expression.values.iter().flatten());
    let zone = values.next().or_else(|| volume.metadata.labels.as_ref()?.get(label))?;
    values.all(|other| other == zone).then(|| zone.clone())
}

/// Whether a broker may need a zone and the spec lists none, so that the zones of the nodes have to be read.
pub fn needs_node_zones(cluster: &Cluster, observed: &ObservedCluster) -> bool {
    let wanted = usize::try_from(cluster.spec.replicas).unwrap_or_default();
    let staying = observed.stateful_sets.keys().filter(|id| !cluster.spec.decommission.contains(id)).count();
    let is_waiting = observed.stateful_sets.keys().any(|id| has_never_started(cluster, observed, *id));
    cluster.spec.rack.as_ref().is_some_and(|rack| rack.zones.is_empty()) && (staying < wanted || is_waiting)
}

fn annotation<'a>(claim: &'a PersistentVolumeClaim, key: &str) -> Option<&'a str> {
    claim.metadata.annotations.as_ref()?.get(key).map(String::as_str)
}

fn claim_names<'a>(cluster: &Cluster, ids: impl Iterator<Item = &'a i32>) -> String {
    let name = cluster.name_any();
    ids.take(MAX_NAMED).map(|id| names::volume_claim(&name, *id)).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests;
