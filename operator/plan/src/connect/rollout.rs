// SPDX-License-Identifier: Apache-2.0
//! Decides how a new revision is rolled out to the workers.
//!
//! Once any worker has run, a new revision is first tried on one additional worker, the canary. The StatefulSet gets
//! the revision only after the canary has become ready. A wrong spec therefore stops no worker, and an evicted worker
//! comes back with a template that works.
//!
//! The canary stays until the rollout ends, and runs the tasks of the worker that is restarting. Each step is derived
//! from the existing objects alone.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use kube_core::ResourceExt;
use odradek_crds::{Connect, names};

use super::build;
use super::pod::CONTAINER;
use super::revision::Revision;
use crate::cluster::pod::{container, is_ready, is_updated};
use crate::failure::PhaseFailure;
use crate::ownership::{OwnershipError, check_owner, is_controlled_by};

/// Annotation of a StatefulSet that has had a running worker. The pods do not show that after a crash or an eviction.
const HAS_RUN_ANNOTATION: &str = "odradek.dev/has-run";

/// The workers of a Connect, without the pods of other owners.
#[derive(Clone, Debug, Default)]
pub struct Workers {
    pub stateful_set: Option<StatefulSet>,
    /// The pods of the StatefulSet.
    pub pods: Vec<Pod>,
    pub canary: Option<Pod>,
}

impl Workers {
    /// Selects the Connect's own objects.
    pub fn new(connect: &Connect, stateful_set: Option<StatefulSet>, mut pods: Vec<Pod>) -> Self {
        let (ownership, name) = (build::ownership(connect), names::connect_canary(&connect.name_any()));
        let is_foreign = |pod: &Pod| matches!(check_owner(pod, &ownership), Err(OwnershipError::NameTaken { .. }));
        let canary = pods.iter().find(|pod| pod.name_any() == name && !is_foreign(pod)).cloned();
        let stateful_set = stateful_set.filter(|live| check_owner(live, &ownership).is_ok());
        pods.retain(|pod| is_controlled_by(pod, stateful_set.as_ref().and_then(|live| live.metadata.uid.as_deref())));
        Self { stateful_set, pods, canary }
    }

    /// The revision of the StatefulSet.
    pub fn revision(&self) -> Option<Revision> {
        Revision::of(self.stateful_set.as_ref()?)
    }

    /// Whether there are exactly `replicas` pods, all ready and with the template of the StatefulSet.
    pub fn is_settled(&self, replicas: i32) -> bool {
        self.pods.len() == replicas as usize
            && self.pods.iter().all(|pod| is_ready(pod) && self.is_updated(pod) == Some(true))
    }

    /// Whether a change must not reach the workers before a canary has tried it.
    pub(super) fn are_protected(&self, connect: &Connect) -> bool {
        connect.spec.replicas > 0
            && self.have_run()
            && connect.annotations().get(names::SKIP_DRY_RUN_ANNOTATION).is_none_or(|value| value != "true")
    }

    fn have_run(&self) -> bool {
        self.pods.iter().any(is_running)
            || self.stateful_set.as_ref().is_some_and(|live| live.annotations().contains_key(HAS_RUN_ANNOTATION))
    }

    pub(super) fn is_updated(&self, pod: &Pod) -> Option<bool> {
        is_updated(self.stateful_set.as_ref()?, Some(pod))
    }
}

/// The writes of one reconciliation.
#[derive(Debug, Default)]
pub struct Step<'a> {
    /// The StatefulSet to apply.
    pub stateful_set: Option<StatefulSet>,
    /// The canary to create.
    pub canary: Option<Pod>,
    /// The pods to delete.
    pub obsolete: Vec<&'a Pod>,
}

/// Decides the next step. Without a `wanted` revision the workers keep theirs, and can still be scaled.
pub fn step<'a>(connect: &Connect, wanted: Result<&Revision, &PhaseFailure>, workers: &'a Workers) -> Step<'a> {
    let (present, replicas) = (workers.revision(), connect.spec.replicas);
    let Some(target) = wanted.ok().or(present.as_ref()) else { return Step::default() };
    let former = present.as_ref().filter(|present| present.inputs != target.inputs);
    let is_trying = |canary: &Pod| target.is_tried_by(canary) && !has_ended(canary);
    let has_run = workers.have_run();
    let needs_canary = workers.are_protected(connect)
        && !workers.canary.as_ref().is_some_and(|canary| is_trying(canary) && is_ready(canary));
    let kept = former.filter(|_| needs_canary);
    let is_needed = |canary: &Pod| match wanted {
        _ if replicas == 0 => false,
        _ if kept.is_some() => is_trying(canary),
        // The failure passes, and the canary may have the next revision.
        Err(failure) if !failure.stalled => true,
        _ => is_running(canary) && (former.is_some() || !workers.is_settled(replicas)),
    };
    // The controller of the StatefulSet may wait for such a pod for ever.
    let stuck = workers.pods.iter().filter(|pod| !is_running(pod) && workers.is_updated(pod) == Some(false));
    let obsolete = stuck.chain(workers.canary.iter().filter(|canary| !is_needed(canary)));
    let mut stateful_set = kept.unwrap_or(target).stateful_set(connect);
    stateful_set.annotations_mut().extend(has_run.then(|| (HAS_RUN_ANNOTATION.to_owned(), "true".to_owned())));
    Step {
        stateful_set: Some(stateful_set),
        canary: (kept.is_some() && workers.canary.is_none()).then(|| target.canary(connect)),
        obsolete: obsolete.filter(|pod| pod.metadata.deletion_timestamp.is_none()).collect(),
    }
}

/// Whether the worker has been healthy since its start. It is not ready while the brokers are unreachable.
pub(super) fn is_running(pod: &Pod) -> bool {
    let has_started = container(pod, CONTAINER).is_some_and(|worker| worker.started == Some(true));
    is_ready(pod) || has_started && pod.metadata.deletion_timestamp.is_none() && !has_ended(pod)
}

/// No controller replaces a canary that the kubelet has evicted.
fn has_ended(pod: &Pod) -> bool {
    matches!(pod.status.as_ref().and_then(|status| status.phase.as_deref()), Some("Failed" | "Succeeded"))
}
