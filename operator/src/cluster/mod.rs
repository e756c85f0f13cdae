// SPDX-License-Identifier: Apache-2.0
//! Reconciles a `Cluster`: fetch -> validate -> build -> write -> restart -> status -> automatic moves.
//!
//! Each phase has its own condition, so a volume that cannot be resized does not block a new configuration.
//! Waiting for something is a condition and a requeue, not an error.

mod admission;
mod balancing;
mod bucket;
pub mod certificates;
pub mod deletion;
mod external;
pub mod fetch;
mod http_service;
mod objects;
mod restart;
mod rollout;
mod scaling;
mod settings;
mod startup;
mod volume_growth;
mod volumes;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use k8s_openapi::jiff::Timestamp;
use kube::api::Api;
use kube::runtime::controller::Action;
use kube::runtime::events::EventType;
use kube::{Resource, ResourceExt};
use odradek_crds::{Cluster, ClusterStatus};
use odradek_plan::balancing::needs_attention;
use odradek_plan::cluster::bucket::{CONDITION as BUCKET_READY, awaits_probe, needs_confirmation};
use odradek_plan::cluster::certificates::VOLUMES_NOT_RESTORED;
use odradek_plan::cluster::findings::{self, DIRECTORIES_SET_ASIDE, REPLICA_DAMAGED, TRUNCATION_REFUSED};
use odradek_plan::cluster::http_service::condition as service_condition;
use odradek_plan::cluster::maintenance::WindowState;
use odradek_plan::cluster::pod::{self, PodState};
use odradek_plan::cluster::status::ReconcileReport;
use odradek_plan::cluster::validated::{Pause, ValidatedCluster};
use odradek_plan::cluster::volume_growth::{CONDITION as AUTO_GROW_READY, GROWING};
use odradek_plan::cluster::{ObservedCluster, backup, restore, route, status, validate, warnings};
use odradek_plan::conditions::{self, ConditionStatus};
use odradek_plan::kafka::{ClusterKey, ClusterView, KafkaError};

use self::balancing::{Balancer, PlannedRound};
use self::objects::{Writer, broker_states, build_brokers};
use self::rollout::Rollout;
use self::scaling::Scaler;
use crate::backoff::CONFLICT_RETRY;
use crate::calls::with_timeout;
use crate::context::Context;
use crate::planted::PlantedBug;
use crate::reconcile_error::ReconcileError;
use crate::resource_writes::{self, Precondition};
use crate::user::known_users::revoke_deleted;

/// Name of the kind in logs and metrics.
pub const KIND: &str = "Cluster";

/// Requeue interval if there is nothing to do, to detect changes without a watch: a broker that does not respond
/// although its pod is ready, or a conflicting object that was deleted.
const RESYNC: Duration = Duration::from_secs(30);

/// Requeue interval while no pod has a node. The watch reports when one gets it.
const UNSCHEDULED_RESYNC: Duration = Duration::from_mins(10);

/// Maximum requeue interval while a restart waits for other brokers to be in sync, a route waits for its Gateway, or a
/// restore runs. No watch reports their progress.
const RESTART_RETRY: Duration = Duration::from_secs(5);

/// Maximum number of concurrent calls for one Cluster. Three brokers need two rounds, and eight Clusters at once do not
/// exceed the API server's share for one client.
const CONCURRENT_CALLS: usize = 8;

/// Reconciles a Cluster. Reads it again first, since the cached one may lack the status that the previous
/// reconciliation has written.
///
/// # Errors
/// Fails if the Cluster or its objects cannot be read, its finalizer or status cannot be written, or its deletion
/// fails. Other problems are reported in the status.
pub async fn reconcile(cluster: Arc<Cluster>, context: Arc<Context>) -> Result<Action, ReconcileError> {
    let namespace = cluster.namespace().unwrap_or_default();
    let name = cluster.name_any();
    let clusters: Api<Cluster> = Api::namespaced(context.client.clone(), &namespace);
    let Some(live) = with_timeout(format!("get Cluster {name}"), clusters.get_opt(&name)).await? else {
        return Ok(Action::await_change());
    };
    let cluster = &live;
    if cluster.meta().deletion_timestamp.is_some() {
        return deletion::finalize(cluster, &context).await;
    }
    deletion::sync_finalizer(cluster, &context).await?;

    let mut observed = Box::pin(fetch::fetch(cluster, &context.client)).await?;
    if needs_confirmation(cluster, &observed) {
        let confirmed = Box::pin(bucket::confirm_unused(&key(cluster), &brokers_to_ask(&observed), &context)).await;
        observed.is_bucket_unused = confirmed.unwrap_or_default();
    }
    let valid = validate::validate(cluster, &observed, &context.settings);
    let (mut valid, failures) = Box::pin(external::write_services(cluster, valid, &mut observed, &context)).await;
    if context.planted.has(PlantedBug::ListenerChosenAgain) {
        let new = Cluster { status: None, ..cluster.clone() };
        valid.http_services = validate::validate(&new, &ObservedCluster::default(), &context.settings).http_services;
    }
    let has_run = cluster.status.as_ref().is_some_and(|status| status.version.is_some());
    if context.planted.has(PlantedBug::StartedEmptyOverBackup) && has_run {
        valid.restore.source = None;
    }
    let mut report = Box::pin(reconcile_objects(cluster, &valid, observed, &context)).await;
    for failure in failures {
        report.fail(Some(failure));
    }
    let writer = Writer { cluster, valid: &valid, context: &context };
    report.http_services = Box::pin(writer.reconcile_http_services(&report)).await;
    let balancer = Balancer { cluster, valid: &valid, context: &context };
    let round = Box::pin(balancer.plan(&mut report)).await;
    // No watch reports their progress.
    let needs_polling = report.http_services.iter().any(|service| service.status == ConditionStatus::False)
        || report.auto_grow.as_ref().is_some_and(|growth| growth.reason == GROWING)
        || report.bucket.as_ref().is_some_and(awaits_probe);
    let status = compute_status(cluster, &valid, &mut report, &context);
    let settled = status::is_settled(&status) && !matches!(report.view, Some(Err(_)));
    let is_stalled = conditions::find(&status.conditions, "Stalled").is_some_and(|stalled| stalled.status == "True");
    // TLSRoutes are not watched, since their definition may be missing.
    let awaits_gateway = !settled
        && valid.listeners.iter().any(route::is_routed)
        && conditions::find(&status.conditions, "ListenersReady").is_some_and(|ready| ready.status == "False");
    let is_rolling = status.rollout.as_ref().is_some_and(|rollout| !status::is_idle(rollout));
    if !is_rolling {
        context.rollout_slots.free(&key(cluster));
    }
    // Moves must not start if the spec or the spent budget has changed since the Cluster was read.
    let has_moves = round.as_ref().is_some_and(PlannedRound::has_moves);
    let precondition = if has_moves { Precondition::SameVersion } else { Precondition::SameTarget };
    let written = if report.has_write_conflict() {
        StatusWrite::Conflict
    } else {
        write_status(cluster, status.clone(), precondition, &context).await?
    };
    if let Some(round) = round.filter(|_| written != StatusWrite::Conflict) {
        Box::pin(balancer.execute(round, &report.observed)).await;
    }
    if matches!(report.bootstrap, Some(Ok(()))) {
        // The new status may be the first one that reports a restore, which can bring revoked users back.
        let current = Box::new(Cluster { status: Some(status), ..cluster.clone() });
        Box::pin(revoke_deleted(&current, &context)).await;
    }
    if written == StatusWrite::Conflict {
        return Ok(Action::requeue(CONFLICT_RETRY));
    }
    if settled && !needs_polling || written == StatusWrite::Stored {
        context.backoff.reset(KIND, &namespace, &name);
    }
    let requeue = |wait: Duration| Action::requeue(limit_wait_by_window(balancer.limit_wait(wait), &valid.window));
    if let Some(wait) = report.scaling.next_step_after() {
        return Ok(requeue(wait));
    }
    // A blocked restore continues by itself as soon as its obstacle is gone.
    if awaits_gateway || report.is_restoring() {
        return Ok(requeue(context.backoff.next(KIND, &namespace, &name).min(RESTART_RETRY)));
    }
    // The status of a backup has to stay current, whatever else waits for a person.
    if settled && is_stalled && !needs_polling && valid.backup.is_none() {
        return Ok(requeue(context.stalled_clusters.retry_after(&key(cluster))));
    }
    context.stalled_clusters.remove(&key(cluster));
    if settled {
        let wait = if needs_polling { context.backoff.next(KIND, &namespace, &name).min(RESYNC) } else { RESYNC };
        return Ok(requeue(wait));
    }
    if waits_only_for_scheduler(&report) {
        return Ok(requeue(UNSCHEDULED_RESYNC));
    }
    let wait = context.backoff.next(KIND, &namespace, &name);
    Ok(requeue(if report.restart.is_some() { wait.min(RESTART_RETRY) } else { wait }))
}

/// Computes the status, with the planted bugs that falsify it.
fn compute_status(
    cluster: &Cluster,
    valid: &ValidatedCluster,
    report: &mut ReconcileReport,
    context: &Context,
) -> ClusterStatus {
    let view = report.view.as_ref().and_then(|view| view.as_ref().ok());
    if context.planted.has(PlantedBug::AdoptionAdvisedOverBackup)
        && let Some(id) = view.and_then(|view| view.tiered_storage.as_ref()?.conflict_id.as_ref())
    {
        let advice =
            format!("the cluster has lost its volumes; add the annotation `odradek.dev/adopt-bucket: \"{id}\"`");
        report.bucket = Some(conditions::new_condition(BUCKET_READY, false, "Conflict", advice));
    }
    if context.planted.has(PlantedBug::LaterRestoreReportedAsDone) && view.is_some_and(|view| view.restore.is_some()) {
        let mut without_request = cluster.clone();
        without_request.spec.restore_from = None;
        return status::status(&without_request, valid, report, &Context::now());
    }
    status::status(cluster, valid, report, &Context::now())
}

/// Shortens a requeue interval so that the next reconciliation runs as soon as a maintenance window opens or closes.
fn limit_wait_by_window(wait: Duration, window: &WindowState) -> Duration {
    let left = window.next_change().map(|change| change.duration_since(Timestamp::now()));
    // The time is negative if the window has changed during this reconciliation.
    left.map_or(wait, |left| wait.min(Duration::try_from(left).unwrap_or_default()))
}

/// Writes all objects and takes the next step of a rollout. During a pause, only certificates and the disruption budget are
/// written.
async fn reconcile_objects(
    cluster: &Cluster,
    all: &ValidatedCluster,
    observed: ObservedCluster,
    context: &Context,
) -> ReconcileReport {
    let storage = all.brokers.iter().filter_map(|broker| Some((broker.id, broker.volume_fault.clone()?)));
    let lost_node = warnings::lost_node(&observed, &Context::now());
    let mut report = ReconcileReport { storage: storage.collect(), lost_node, observed, ..ReconcileReport::default() };
    if all.pause != Pause::Everything {
        let writer = Writer { cluster, valid: all, context };
        report.fail(volumes::identify(&writer, &report.observed).await);
    }
    if !all.brokers.is_empty() {
        // First, since the operator needs a certificate to ask the brokers.
        report.certificates = Writer { cluster, valid: all, context }.write_certificates(&report.observed).await;
        report.fail(report.certificates.failure.clone());
    }
    let (key, ask) = (key(cluster), brokers_to_ask(&report.observed));
    let response = if ask.is_empty() { None } else { Some(read_view(&key, &ask, context).await) };
    if matches!(response, Some(Err(_))) {
        context.certificate_checks.check_soon(&key);
    }
    let view = response.as_ref().and_then(|response| response.as_ref().ok());
    let mut found = BTreeMap::new();
    // During a restore, the brokers accept no administrative request.
    let serving = view.filter(|view| !restore::is_running(view));
    if let Some(view) = serving
        && may_write(all)
    {
        report.fail(settings::apply(cluster, all, view, context).await);
        let scaler = Scaler { cluster, valid: all, observed: &report.observed, context, ask: &ask };
        // Both ask each broker. Side by side, a broker that does not respond delays the status only once.
        ((report.scaling, report.nearly_full), found) =
            Box::pin(join(scaler.scale(view), context.kafka.findings(&key, &ask))).await;
    } else if serving.is_some() {
        found = context.kafka.findings(&key, &ask).await;
    }
    let mut valid = scaling::without_retiring(all, &report.scaling.retiring);
    let is_restoring = view.is_some() && serving.is_none();
    report.bucket = Box::pin(Writer { cluster, valid: &valid, context }.bucket_condition(&found, is_restoring)).await;
    // During a failover two brokers may report the backup, and only the older recovery point is certain.
    let backups = found.values().map(|found| &found.backup).filter(|backup| backup.is_reported);
    report.backup = backups.min_by_key(|backup| backup.recovery_point_ms).cloned();
    report.findings = found.into_iter().map(|(id, found)| (id, found.volume)).collect();
    if report.observed.volume_claims.is_empty()
        && let Some(failure) = &report.certificates.failure
    {
        // Secrets that could not be read may be restored ones too.
        valid.may_create &= failure.stalled && failure.reason != VOLUMES_NOT_RESTORED;
    }
    if valid.pause != Pause::Everything {
        volumes::recreate_unbound(&Writer { cluster, valid: &valid, context }, &mut report).await;
        let released = volumes::release(cluster, &mut valid, &report.observed, context).await;
        report.fail(released.err());
        if view.is_some() {
            volumes::refill(cluster, &mut valid, &ask, &mut report, context).await;
        }
    }
    let objects = build_brokers(&valid);
    report.brokers = broker_states(&valid, &objects, &report.observed);
    if may_write(&valid) {
        let rollout = Rollout { cluster, all, context, ask: &ask, view };
        Box::pin(rollout.take_step(valid, objects, &mut report)).await;
    } else if !valid.brokers.is_empty() {
        let writer = Writer { cluster, valid: &valid, context };
        let failure = writer.write_disruption_budget(&report.brokers, view).await;
        report.fail(failure);
    }
    report.auto_grow = Box::pin(volume_growth::grow(&Writer { cluster, valid: all, context }, &mut report, &ask)).await;
    report.view = response;
    report.startup = startup::read_progress(&report.observed).await;
    if report.brokers.iter().any(|broker| broker.pod == PodState::Ready) {
        report.bootstrap = Some(context.kafka.bootstrap(&key).await.map(drop));
    }
    report
}

/// Asks the brokers about their cluster. During a restore it prefers the active controller, which alone knows the progress.
async fn read_view(key: &ClusterKey, ask: &[i32], context: &Context) -> Result<ClusterView, KafkaError> {
    let view = context.kafka.view(key, ask).await?;
    let lacks_progress = restore::is_running(&view) && view.restore.as_ref().is_some_and(|found| !found.has_progress);
    match view.controller.filter(|controller| lacks_progress && ask.contains(&controller.id)) {
        Some(controller) => Ok(context.kafka.view(key, &[controller.id]).await.unwrap_or(view)),
        None => Ok(view),
    }
}

/// Whether each broker has a pod without a node, and no step has failed.
fn waits_only_for_scheduler(report: &ReconcileReport) -> bool {
    let pods = &report.observed.pods;
    let has_failure = report.configuration.is_some() || report.restart.is_some() || !report.storage.is_empty();
    !has_failure
        && !pods.is_empty()
        && pods.len() == report.brokers.len()
        && pods.values().all(|live| !pod::is_scheduled(live) && !pod::is_ready(live))
}

/// Whether objects may be written: the Cluster has brokers and is not paused.
fn may_write(valid: &ValidatedCluster) -> bool {
    valid.pause != Pause::Everything && !valid.brokers.is_empty()
}

/// The Kafka cluster of a Cluster.
fn key(cluster: &Cluster) -> ClusterKey {
    ClusterKey { namespace: cluster.namespace().unwrap_or_default(), name: cluster.name_any() }
}

/// The brokers that may respond, ready ones first. If no pod is the Cluster's own, those of other owners may be its brokers.
fn brokers_to_ask(observed: &ObservedCluster) -> Vec<i32> {
    if observed.pods.is_empty() {
        return observed.foreign_pods.iter().copied().collect();
    }
    let mut running: Vec<(PodState, i32)> = observed
        .pods
        .iter()
        .map(|(id, live)| (pod::state(Some(live)), *id))
        .filter(|(state, _)| *state >= PodState::Started)
        .collect();
    running.sort_by_key(|(state, id)| (std::cmp::Reverse(*state), *id));
    running.into_iter().map(|(_, id)| id).collect()
}

/// The result of writing a status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StatusWrite {
    /// The Cluster already had this status.
    Unchanged,
    /// The API server has stored the new status.
    Stored,
    /// The status is not stored, because an object has changed or was deleted since it was read.
    Conflict,
}

/// Writes the status and publishes events if it has changed.
async fn write_status(
    cluster: &Cluster,
    status: ClusterStatus,
    precondition: Precondition,
    context: &Context,
) -> Result<StatusWrite, ReconcileError> {
    let status = status.truncated();
    if cluster.status.as_ref() == Some(&status) {
        return Ok(StatusWrite::Unchanged);
    }
    if !resource_writes::write_status_if(precondition, cluster, &status, &context.client).await? {
        return Ok(StatusWrite::Conflict);
    }
    let previous = cluster.status.as_ref().map_or_default(|status| status.conditions.as_slice());
    let was_available = conditions::find(previous, "Available").is_some_and(|condition| condition.status == "True");
    for condition in conditions::changed(previous, &status.conditions) {
        let Some(type_) = event_type(condition, was_available) else { continue };
        let note = format!("{}={}: {}", condition.type_, condition.status, condition.message);
        context.publish_event(&cluster.object_ref(&()), None, type_, &condition.reason, "Reconcile", note).await;
    }
    if restore::has_started_empty(cluster, &status) {
        let note = "the cluster has started empty, since the bucket contains no backup of this namespace and name, except \
                    for any in spec.backup.ignore";
        context
            .publish_event(&cluster.object_ref(&()), None, EventType::Normal, "StartedEmpty", "Reconcile", note)
            .await;
    }
    if conditions::find(previous, backup::CONDITION).is_some() && cluster.spec.backup.is_none() {
        let note = "spec.backup was removed, so the brokers end the backup when they restart, and delete it with its history one \
                    to two hours later; if that was a mistake, add the field again within an hour";
        context
            .publish_event(&cluster.object_ref(&()), None, EventType::Warning, "BackupEnded", "Reconcile", note)
            .await;
    }
    for (reason, note) in findings::ended(previous, &status.conditions) {
        context.publish_event(&cluster.object_ref(&()), None, EventType::Normal, reason, "Reconcile", note).await;
    }
    Ok(StatusWrite::Stored)
}

/// Event type for a changed condition; `None` if other events cover it.
fn event_type(condition: &Condition, was_available: bool) -> Option<EventType> {
    match (condition.type_.as_str(), condition.status.as_str()) {
        ("ListenersReady", "False") if !condition.reason.starts_with("Waiting") => Some(EventType::Warning),
        // The condition Stalled reports these.
        (restore::CONDITION, "False") if matches!(&*condition.reason, restore::BLOCKED | restore::IGNORED) => None,
        ("Available", "True") if condition.reason == findings::TASKS_STALLED => Some(EventType::Warning),
        // A new load balancer takes minutes.
        ("Ready" | "Available" | "Paused" | BUCKET_READY | backup::CONDITION | restore::CONDITION, "True")
        | ("ListenersReady" | restore::CONDITION, "False") => Some(EventType::Normal),
        // A new Cluster is not available yet.
        ("Available", "False") if condition.reason == "Deleting" || !was_available => None,
        (
            "Stalled"
            | "NodeLost"
            | "NodeShared"
            | "DiskNearlyFull"
            | "ScaleDownBlocked"
            | REPLICA_DAMAGED
            | TRUNCATION_REFUSED
            | DIRECTORIES_SET_ASIDE,
            "True",
        )
        | ("Available", "False") => Some(EventType::Warning),
        ("RolloutComplete", "False") => match condition.reason.as_str() {
            "Creating" | "Rolling" | "Scaling" => None,
            reason if reason == "Paused" || reason.starts_with("Waiting") => Some(EventType::Normal),
            _ => Some(EventType::Warning),
        },
        ("ConfigurationApplied", "False") if condition.reason == "RestartRequired" => Some(EventType::Normal),
        ("ConfigurationApplied", "False") if condition.reason == "Overridden" => Some(EventType::Warning),
        (type_, "True") if service_condition::is_of_service(type_) => Some(EventType::Normal),
        (type_, "False") if service_condition::is_of_service(type_) => {
            service_condition::needs_attention(&condition.reason).then_some(EventType::Warning)
        }
        ("CertificatesValid" | BUCKET_READY | backup::CONDITION, "False") => Some(EventType::Warning),
        (AUTO_GROW_READY, "False") if condition.reason != GROWING => Some(EventType::Warning),
        ("Balanced", "False") if needs_attention(&condition.reason) => Some(EventType::Warning),
        ("StorageReady", "False") if condition.reason != "Pending" => Some(EventType::Warning),
        ("Reconciling", "True") if condition.reason == status::VOLUME_MOUNTED => Some(EventType::Warning),
        _ => None,
    }
}
