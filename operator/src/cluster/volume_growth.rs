// SPDX-License-Identifier: Apache-2.0
//! Enlarges the claims of volumes that fill up. The decisions are in `odradek_plan::cluster::volume_growth`.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{ObjectReference, PersistentVolumeClaim};
use kube::api::{Api, Patch, PatchParams};
use kube::runtime::events::EventType;
use kube::{Resource, ResourceExt};
use odradek_plan::cluster::status::ReconcileReport;
use odradek_plan::cluster::volume;
use odradek_plan::cluster::volume_growth::{GROWING, Growth, can_grow, condition, decide, refused};
use odradek_plan::conditions::NewCondition;
use serde_json::json;
use tracing::info;

use super::objects::{Writer, call_failure};
use super::{KIND, key, may_write};
use crate::calls::{CallError, with_timeout};

/// Enlarges the claims that need it, and returns the condition; `None` without `autoGrow`. Must follow the other writes of the
/// claims, which have the former size. It is a write of its own, so that a refusal does not stall the Cluster.
/// Also records in the report which volumes can still grow.
pub(super) async fn grow(writer: &Writer<'_>, report: &mut ReconcileReport, ask: &[i32]) -> Option<NewCondition> {
    let max_size = &writer.cluster.spec.storage.auto_grow.as_ref()?.max_size;
    // Read after the claims, and from each running broker, also from a fenced one or without a controller.
    let spaces = if may_write(writer.valid) && !ask.is_empty() {
        writer.context.kafka.space(&key(writer.cluster), ask).await.unwrap_or_default()
    } else {
        BTreeMap::new()
    };
    let mut claims = BTreeMap::new();
    for broker in &writer.valid.brokers {
        let is_in_use = broker.volume_fault.is_none() && !report.scaling.retiring.contains(&broker.id);
        let Some(claim) = report.observed.volume_claims.get(&broker.id).filter(|_| is_in_use) else { continue };
        // A paused Cluster has no figures, so nothing is requested.
        let mut growth = decide(claim, spaces.get(&broker.id).copied(), max_size);
        if let Growth::Request(size) = &growth {
            growth = match request(writer, claim, size).await.map_err(call_failure) {
                Ok(enlarged) => decide(&enlarged, None, max_size),
                Err(failure) if failure.stalled => refused(&failure.message),
                Err(failure) => Growth::Wait {
                    reason: GROWING,
                    problem: format!("needs to grow, but the request to expand it failed: {}", failure.message),
                },
            };
        }
        if can_grow(claim, &growth, max_size) {
            report.growable.insert(broker.id);
        }
        claims.insert(claim.name_any(), growth);
    }
    let previous = writer.cluster.status.as_ref().map(|status| status.conditions.as_slice());
    Some(condition(&claims, previous.unwrap_or_default()))
}

/// Requests a size, unless the claim has changed since it was read.
async fn request(
    writer: &Writer<'_>,
    claim: &PersistentVolumeClaim,
    size: &str,
) -> Result<PersistentVolumeClaim, CallError> {
    let Writer { cluster, valid, context } = *writer;
    let claims: Api<PersistentVolumeClaim> = Api::namespaced(context.client.clone(), &valid.namespace);
    let patch = json!({
        "metadata": {"resourceVersion": claim.resource_version()},
        "spec": {"resources": {"requests": {"storage": size}}},
    });
    let (name, params, patch) = (claim.name_any(), PatchParams::default(), Patch::Merge(&patch));
    let enlarged = with_timeout(format!("request {size}"), claims.patch(&name, &params, &patch)).await?;
    context.metrics.count_write(KIND);
    context.metrics.count_volume_growth();
    let before = volume::capacity(claim).unwrap_or_default();
    info!(cluster = valid.name, namespace = valid.namespace, claim = name, before, size, "requested a larger volume");
    // With the version, each growth has its own event.
    let related = ObjectReference { resource_version: enlarged.resource_version(), ..claim.object_ref(&()) };
    let note = format!("PersistentVolumeClaim {name} is growing from {before} to {size}");
    context
        .publish_event(&cluster.object_ref(&()), Some(related), EventType::Normal, "GrowingVolume", "Grow", note)
        .await;
    Ok(enlarged)
}
