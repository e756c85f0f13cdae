// SPDX-License-Identifier: Apache-2.0
//! Creates the next pod of a broker in a dry run, to find out whether Kubernetes will admit it.
//! `odradek_plan::cluster::admission` explains why.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{Pod, ResourceQuota};
use kube::ResourceExt;
use kube::api::{Api, ListParams, PostParams};
use odradek_crds::{Cluster, names};
use odradek_plan::cluster::{ObservedCluster, admission};
use odradek_plan::failure::PhaseFailure;

use super::objects::call_failure;
use crate::calls::with_timeout;
use crate::context::Context;
use crate::planted::PlantedBug;

/// Reason if Kubernetes refuses the pod.
pub(super) const REFUSED: &str = "PodRefused";

/// Asks whether Kubernetes admits the pod of `desired`, or else of the present StatefulSet, in place of the present pod. The error
/// quotes its refusal.
pub(super) async fn try_pod(
    cluster: &Cluster,
    broker: i32,
    desired: Option<&StatefulSet>,
    observed: &ObservedCluster,
    context: &Context,
) -> Result<(), PhaseFailure> {
    let is_skipped = cluster.annotations().get(names::SKIP_DRY_RUN_ANNOTATION).is_some_and(|value| value == "true");
    let is_skipped = is_skipped || context.planted.has(PlantedBug::NoDryRun);
    let Some(live) = observed.stateful_sets.get(&broker).filter(|_| !is_skipped) else { return Ok(()) };
    let pods: Api<Pod> = Api::namespaced(context.client.clone(), &live.namespace().unwrap_or_default());
    let (params, next) =
        (PostParams { dry_run: true, ..PostParams::default() }, admission::next_pod(live, desired.unwrap_or(live)));
    let what = format!("dry run of the next pod of broker {broker}");
    let Err(error) = with_timeout(what, pods.create(&params, &next)).await else { return Ok(()) };
    let message = error.to_string();
    match (error.code(), observed.pods.get(&broker)) {
        // Only an admitted pod gets as far as the conflict with the present one.
        (Some(409), _) => Ok(()),
        (Some(403), Some(present)) if admission::fits_quota_without(present, &message) => {
            let quotas: Api<ResourceQuota> =
                Api::namespaced(context.client.clone(), &live.namespace().unwrap_or_default());
            let quotas =
                with_timeout("list ResourceQuotas", quotas.list(&ListParams::default())).await.map_err(call_failure)?;
            let Some(exceeded) = admission::exceeded_quota(&quotas.items, present, &next) else { return Ok(()) };
            Err(refused(&format!("the next pod of broker {broker}: {exceeded}")))
        }
        (Some(400 | 403 | 422), Some(_)) => Err(refused(&message)),
        // A quota may still count the former pod.
        (Some(400 | 403 | 422), None) => Err(PhaseFailure { reason: REFUSED, message, stalled: false }),
        _ => Err(call_failure(error)),
    }
}

fn refused(cause: &str) -> PhaseFailure {
    let message = format!(
        "{cause}; correct spec.template.pod or spec.resources, or the policy that rejects the pod; until then, the current pod is kept"
    );
    PhaseFailure { reason: REFUSED, message, stalled: true }
}
