// SPDX-License-Identifier: Apache-2.0
//! Replaces lost volumes with empty ones, if other brokers hold all their records or the user gives the records up.
//! Also finds out which Kafka cluster old volumes belong to.
//!
//! The decisions are made in `odradek_plan::cluster::volume`.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::api::{Api, PostParams};
use kube::runtime::events::EventType;
use kube::{Resource, ResourceExt};
use odradek_crds::{Cluster, names};
use odradek_plan::cluster::deletion::{Deletion, of_released_volume};
use odradek_plan::cluster::pod::{self, PodState};
use odradek_plan::cluster::status::ReconcileReport;
use odradek_plan::cluster::validated::ValidatedCluster;
use odradek_plan::cluster::{ObservedCluster, build, volume, volume_reader};
use odradek_plan::failure::PhaseFailure;
use odradek_plan::ownership::OwnershipError;
use tracing::info;

use super::deletion::delete;
use super::key;
use super::objects::{Writer, call_failure};
use crate::calls::with_timeout;
use crate::context::Context;
use crate::planted::PlantedBug;

/// Starts a pod that reads to which Kafka cluster the volumes belong, if only they know. Deletes it once that is known.
/// Returns what the reuse of the volumes waits for.
pub(super) async fn identify(writer: &Writer<'_>, observed: &ObservedCluster) -> Option<PhaseFailure> {
    let pods: Api<Pod> = Api::namespaced(writer.context.client.clone(), &writer.valid.namespace);
    match (&writer.valid.volume_to_read, &observed.volume_reader) {
        (None, None) => None,
        (None, Some(done)) if done.metadata.deletion_timestamp.is_some() => None,
        (None, Some(done)) => delete(&pods, &done.metadata).await.err().map(call_failure),
        (Some((claim, _)), Some(_)) => Some(volume_reader::obstacle(claim, observed.volume_reader.as_ref())),
        (Some((claim, image)), None) => {
            let reader = build::volume_reader(writer.valid, claim, image);
            let name = reader.name_any();
            let params = PostParams::default();
            match with_timeout(format!("create Pod {name}"), pods.create(&params, &reader)).await {
                Ok(created) => writer.publish_write("Created", &created).await,
                Err(error) if error.is_conflict() => {
                    let reason = "does not belong to this Cluster".into();
                    return Some((&OwnershipError::NameTaken { kind: "Pod".into(), name, reason }).into());
                }
                Err(error) => return Some(call_failure(error)),
            }
            Some(volume_reader::obstacle(claim, None))
        }
    }
}

/// Deletes the claims that have never had a volume and differ from the spec, such as one with a class that does not exist.
/// Kubernetes allows no change of them. The StatefulSet is deleted first: its existence would prove that there were records.
/// The next reconciliation creates both again. A claim that the Cluster has not created stays, since a backup program may
/// be filling its volume.
pub(super) async fn recreate_unbound(writer: &Writer<'_>, report: &mut ReconcileReport) {
    let (storage, observed) = (&writer.valid.storage, &mut report.observed);
    let has_to_go = |id: &i32, claim: &PersistentVolumeClaim| {
        let is_own = volume::is_created_by(writer.cluster, claim);
        let is_own = is_own || writer.context.planted.has(PlantedBug::RestoredClaimRecreated);
        is_own && volume::has_to_be_recreated(storage, claim, observed.pods.get(id))
    };
    let outdated: Vec<i32> =
        observed.volume_claims.iter().filter(|(id, claim)| has_to_go(id, claim)).map(|(id, _)| *id).collect();
    for id in outdated {
        let stateful_set = observed.stateful_sets.remove(&id);
        let Some(claim) = observed.volume_claims.remove(&id) else { continue };
        let mut deleted = Ok(());
        if let Some(live) = &stateful_set {
            let api: Api<StatefulSet> = Api::namespaced(writer.context.client.clone(), &writer.valid.namespace);
            deleted = delete(&api, &live.metadata).await;
        }
        if deleted.is_ok() {
            let api: Api<PersistentVolumeClaim> =
                Api::namespaced(writer.context.client.clone(), &writer.valid.namespace);
            deleted = delete(&api, &claim.metadata).await;
        }
        let failure = match deleted {
            Ok(()) => {
                writer.publish_write("Deleted", &claim).await;
                let name = claim.name_any();
                let message = format!("PersistentVolumeClaim {name} never had a volume, and is being created again");
                PhaseFailure { reason: "RecreatingVolume", message, stalled: false }
            }
            Err(error) => call_failure(error),
        };
        report.storage.insert(id, failure);
    }
}

/// The broker whose volume the user gives up, and the whole value of the annotation. A further word makes the value
/// new, so that the same broker's next volume can be given up too.
fn released(cluster: &Cluster) -> Option<(i32, &String)> {
    let value = cluster.annotations().get(names::RELEASE_VOLUME_ANNOTATION)?;
    Some((value.split_whitespace().next()?.parse().ok()?, value))
}

/// Deletes a volume that the user has given up, or ends the request without effect, so that it deletes nothing later. An error
/// says what the request waits for.
pub(super) async fn release(
    cluster: &Cluster,
    valid: &mut ValidatedCluster,
    observed: &ObservedCluster,
    context: &Context,
) -> Result<(), PhaseFailure> {
    let Some((id, request)) = released(cluster) else { return Ok(()) };
    let Some(broker) = valid.brokers.iter_mut().find(|broker| broker.id == id) else { return Ok(()) };
    let about = cluster.object_ref(&());
    match of_released_volume(id, request, &valid.cluster_id, observed) {
        // The first claim of a new broker, or of a Cluster that was created with the annotation.
        None if !observed.volume_claims.contains_key(&id) && broker.volume_fault.is_none() => {
            broker.released = Some(volume::with_request(broker.released.as_deref(), request));
            return Ok(());
        }
        None => return Ok(()),
        Some(Deletion::Wait(wait)) => return Err(wait),
        Some(Deletion::Keep(reason)) => {
            broker.released = Some(volume::with_request(broker.released.as_deref(), request));
            let annotation = names::RELEASE_VOLUME_ANNOTATION;
            let note = format!("broker {id} keeps its volume, since {reason}; {annotation} has no effect");
            context.publish_event(&about, None, EventType::Warning, "KeptVolume", "Release", note).await;
            return Ok(());
        }
        Some(Deletion::Delete) => {}
    }
    let claim = &observed.volume_claims[&id];
    let claims: Api<PersistentVolumeClaim> = Api::namespaced(context.client.clone(), &valid.namespace);
    delete(&claims, &claim.metadata).await.map_err(call_failure)?;
    let note = format!("deleted PersistentVolumeClaim {}, which the user has given up", claim.name_any());
    info!(cluster = valid.name, namespace = valid.namespace, broker = id, "{note}");
    let related = Some(claim.object_ref(&()));
    context.publish_event(&about, related, EventType::Warning, "ReleasedVolume", "Release", note).await;
    Ok(())
}

/// Lets brokers whose volumes are missing start with empty ones, one after another, or reports why they cannot. A pod
/// that still runs uses the lost volume until it ends.
pub(super) async fn refill(
    cluster: &Cluster,
    valid: &mut ValidatedCluster,
    ask: &[i32],
    report: &mut ReconcileReport,
    context: &Context,
) {
    let is_missing = |fault: &Option<_>| matches!(fault, Some(PhaseFailure { reason: volume::MISSING, .. }));
    let is_ready = |id: i32| pod::state(report.observed.pods.get(&id)) == PodState::Ready;
    // Those without a volume count too: one of them may have had the only records that another one needs.
    let unready: Vec<i32> = valid.brokers.iter().map(|broker| broker.id).filter(|id| !is_ready(*id)).collect();
    let mut refilled = None;
    for broker in valid.brokers.iter_mut().filter(|broker| broker.held_back && is_missing(&broker.volume_fault)) {
        let request = released(cluster)
            .filter(|(id, request)| *id == broker.id && !volume::has_request(broker.released.as_deref(), request));
        let check = context.kafka.may_stop(&key(cluster), ask, broker.id).await;
        let other = refilled.or_else(|| unready.iter().copied().find(|id| *id != broker.id));
        let next_request = volume::next_request(broker.id, broker.released.as_deref());
        let missing_request = request.is_none().then_some(&*next_request);
        let obstacle = volume::refill_obstacle(broker.id, &check, other, missing_request);
        if let Some(fault) = &obstacle {
            report.storage.insert(broker.id, fault.clone());
        } else {
            report.storage.remove(&broker.id);
            broker.held_back = false;
            broker.releasing = request.map(|(_, request)| volume::with_request(broker.released.as_deref(), request));
            refilled = Some(broker.id);
            let note =
                format!("broker {} will get an empty volume and copy its replicas from other brokers", broker.id);
            info!(cluster = valid.name, namespace = valid.namespace, "{note}");
            let about = cluster.object_ref(&());
            context.publish_event(&about, None, EventType::Warning, "RefillingBroker", "Refill", note).await;
        }
        broker.volume_fault = obstacle;
    }
}
