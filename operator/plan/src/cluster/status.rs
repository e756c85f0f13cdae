// SPDX-License-Identifier: Apache-2.0
//! Derives the status of a Cluster from the results of a reconciliation. Does no I/O.

mod authorization;
mod brokers;
mod configuration;
mod http_service;
mod placement;
mod rollout;
mod scaling;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use odradek_crds::cluster::{
    BrokerStatus, Listener, ListenerAddress, ListenerStatus, MAX_LISTENER_CERTIFICATES, RebalanceStatus, RolloutStatus,
};
use odradek_crds::{Cluster, ClusterStatus, names};

use super::certificates::CertificateState;
use super::external::{ExternalAddresses, is_external};
use super::http_service::ServiceKind;
use super::resolved::{Broker, Storage};
use super::rollout::{BrokerState, brokers_without_listener, is_done};
use super::validated::{Pause, ValidatedCluster};
use super::{ObservedCluster, backup, bucket, build, client_access, findings, maintenance, rebalance, restore, volume};
use crate::conditions::{self, ConditionStatus, NewCondition, new_condition};
use crate::failure::{PhaseFailure, WRITE_CONFLICT};
use crate::kafka::{BackupReport, ClusterView, KafkaError, LogDirFindings};
use crate::quantity::{bytes, count};

/// Message of `Reconciling=False` if `Stalled` is true.
pub const WAITING_FOR_USER: &str = "waiting for the user to fix the problem";

/// The results of a reconciliation.
#[derive(Clone, Debug, Default)]
pub struct ReconcileReport {
    /// The existing objects, updated by this reconciliation's writes.
    pub observed: ObservedCluster,
    /// The state of each broker.
    pub brokers: Vec<BrokerState>,
    /// Failures of volumes by broker.
    pub storage: BTreeMap<i32, PhaseFailure>,
    /// First failure of the other objects.
    pub configuration: Option<PhaseFailure>,
    pub certificates: CertificateState,
    /// The broker that is next in the rollout.
    pub current: Option<i32>,
    /// What the restart of that broker waits for.
    pub restart: Option<PhaseFailure>,
    /// The brokers whose restart waits for a maintenance window.
    pub deferred: BTreeSet<i32>,
    /// The brokers' view of the cluster, if they were asked.
    pub view: Option<Result<ClusterView, KafkaError>>,
    /// Whether the brokers are reachable through the bootstrap Service, if that was tried.
    pub bootstrap: Option<Result<(), KafkaError>>,
    /// What brokers that start wait for.
    pub startup: BTreeMap<i32, String>,
    /// Replicas that move, and brokers that leave.
    pub scaling: ScalingReport,
    /// A node that does not answer.
    pub lost_node: Option<PhaseFailure>,
    /// A volume that is nearly full.
    pub nearly_full: Option<PhaseFailure>,
    /// The damage that each broker has found on its volume, for the brokers that have answered.
    pub findings: BTreeMap<i32, LogDirFindings>,
    /// The condition of `spec.storage.autoGrow`, if the Cluster has that field.
    pub auto_grow: Option<NewCondition>,
    /// The brokers whose volumes `spec.storage.autoGrow` can still enlarge.
    pub growable: BTreeSet<i32>,
    /// The condition of `spec.bucket`, if the Cluster has that field.
    pub bucket: Option<NewCondition>,
    /// The state of the backup, if the active controller has reported it.
    pub backup: Option<BackupReport>,
    /// The conditions of the HTTP services that the Cluster has.
    pub http_services: Vec<NewCondition>,
}

/// Replicas that move, and brokers that leave.
#[derive(Clone, Debug, Default)]
pub struct ScalingReport {
    /// The progress of the moves; `None` if the brokers could not be asked.
    pub rebalance: Option<RebalanceStatus>,
    /// Why brokers cannot leave.
    pub blocked: Option<PhaseFailure>,
    /// Why a step failed.
    pub failure: Option<PhaseFailure>,
    /// What the removal of each leaving broker waits for.
    pub kept: BTreeMap<i32, String>,
    /// Brokers without data that are being removed.
    pub retiring: BTreeSet<i32>,
    /// Those of them that are gone.
    pub removed: BTreeSet<i32>,
}

impl ScalingReport {
    /// Whether all remaining work waits for a maintenance window.
    pub fn waits_for_window(&self) -> bool {
        let is_waiting = self.rebalance.as_ref().is_some_and(|rebalance| rebalance.state == maintenance::WAITING);
        is_waiting && self.failure.is_none() && self.retiring.is_empty()
    }

    /// When to take the next step; `None` if there is none. Small partitions are copied within a second. For copies
    /// that take hours, reading all partitions each second would be a waste.
    pub fn next_step_after(&self) -> Option<Duration> {
        let rebalance = self.rebalance.as_ref().filter(|rebalance| rebalance.state == rebalance::state::MOVING);
        let is_active = rebalance.is_some() || !self.retiring.is_empty() || !self.kept.is_empty();
        let left = rebalance.and_then(|rebalance| rebalance.estimated_seconds).unwrap_or(0);
        let seconds = u64::try_from(left / 60).unwrap_or(0).clamp(1, 10);
        (is_active && self.blocked.is_none() && !self.waits_for_window()).then(|| Duration::from_secs(seconds))
    }
}

impl ReconcileReport {
    /// Whether each broker is ready, and either runs the current spec or waits for a maintenance window.
    pub fn is_rollout_idle(&self) -> bool {
        self.brokers.iter().all(|broker| is_done(broker) || self.deferred.contains(&broker.id))
    }

    /// Whether the brokers have just reported a restore that has not ended.
    pub fn is_restoring(&self) -> bool {
        self.view.iter().flatten().any(restore::is_running)
    }

    /// Whether a write has failed only because its object had changed. The status then waits for the next
    /// reconciliation.
    pub fn has_write_conflict(&self) -> bool {
        let others = [&self.configuration, &self.certificates.failure, &self.restart, &self.scaling.failure];
        self.storage.values().chain(others.into_iter().flatten()).any(|failure| failure.reason == WRITE_CONFLICT)
            || self.http_services.iter().any(|condition| condition.reason == WRITE_CONFLICT)
    }

    /// Records a failure of objects other than volumes ([`PhaseFailure::and`]).
    pub fn fail(&mut self, failure: Option<PhaseFailure>) {
        let Some(failure) = failure else { return };
        self.configuration = Some(match self.configuration.take() {
            Some(first) => first.and(failure),
            None => failure,
        });
    }
}

/// Computes the status.
pub fn status(cluster: &Cluster, valid: &ValidatedCluster, report: &ReconcileReport, now: &Time) -> ClusterStatus {
    let generation = cluster.metadata.generation;
    let previous = cluster.status.clone().unwrap_or_default();
    let view = report.view.as_ref().and_then(|view| view.as_ref().ok());
    let rollout = rollout::status(&previous, valid, report);
    let broker_list = brokers::status(&previous, valid, report, now);
    let ready = broker_list.iter().filter(|broker| broker.ready).count();
    let restore = restore::status(cluster, &valid.settings, view);
    let backups = BackupConditions {
        restored: restore::condition(cluster, view, restore.as_ref()),
        backed_up: valid.backup.is_some().then(|| backup::condition(view, report.backup.as_ref())),
    };
    let mut new_conditions = new_conditions(cluster, valid, report, (&rollout, &broker_list), &backups, now);
    let ids: Vec<i32> = broker_list.iter().map(|broker| broker.id).collect();
    new_conditions.extend(findings::conditions(&report.findings, &ids, &previous.conditions));
    new_conditions.extend(backups.restored.into_iter().chain(backups.backed_up));
    // A new cluster has none until it is complete.
    let was_complete = previous.version.is_some() || rollout.reason == COMPLETE;
    let version = rollout::reported_version(valid, report).filter(|_| was_complete).map(str::to_owned);
    ClusterStatus {
        observed_generation: generation,
        // An id in the status means that its volumes were reused.
        cluster_id: if valid.brokers.is_empty() { previous.cluster_id } else { Some(valid.cluster_id.clone()) },
        version: version.or(previous.version),
        replicas: Some(count(report.observed.pods.len())),
        ready_replicas: Some(count(ready)),
        selector: Some(build::pod_selector(valid)),
        brokers_ready: Some(format!("{ready}/{}", cluster.spec.replicas)),
        controller: view.and_then(|view| view.controller).map(|controller| controller.id),
        feature_level: view.map(|view| view.feature_level).or(previous.feature_level),
        listeners: listeners(valid, report, &previous.listeners),
        authorization: authorization::status(valid, &report.observed, previous.authorization),
        schema_registry: http_service::status(ServiceKind::SchemaRegistry, valid, report, previous.schema_registry),
        rest_proxy: http_service::status(ServiceKind::RestProxy, valid, report, previous.rest_proxy),
        brokers: broker_list,
        rollout: Some(rollout),
        rebalance: report.scaling.rebalance.clone().or(previous.rebalance),
        maintenance: valid.window.status().cloned(),
        backup: report.backup.as_ref().map(backup::status).or(previous.backup).filter(|_| valid.backup.is_some()),
        bucket: valid
            .bucket_url
            .as_ref()
            .map(|url| bucket::status(url, previous.bucket.as_ref(), view, &report.observed)),
        restore,
        conditions: conditions::merge(&previous.conditions, new_conditions, generation, now),
    }
}

/// Computes the status of a Cluster that is being deleted, with the reason why its deletion is not complete.
pub fn deleting_status(cluster: &Cluster, wait: PhaseFailure, now: &Time) -> ClusterStatus {
    let previous = cluster.status.clone().unwrap_or_default();
    let PhaseFailure { reason, message, stalled } = wait;
    let mut new_conditions = vec![
        new_condition("Ready", false, "Deleting", message.clone()),
        new_condition("Available", false, "Deleting", "the Cluster is being deleted"),
    ];
    new_conditions.extend(if stalled {
        [
            new_condition("Reconciling", false, "Stalled", WAITING_FOR_USER),
            new_condition("Stalled", true, reason, message),
        ]
    } else {
        [new_condition("Reconciling", true, reason, message), new_condition("Stalled", false, "Progressing", "")]
    });
    ClusterStatus {
        observed_generation: cluster.metadata.generation,
        conditions: conditions::merge(&previous.conditions, new_conditions, cluster.metadata.generation, now),
        ..previous
    }
}

/// Whether the operator has nothing left to do until something changes.
pub fn is_settled(status: &ClusterStatus) -> bool {
    conditions::find(&status.conditions, "Reconciling").is_some_and(|condition| condition.status == "False")
}

/// Reason of a rollout once all brokers are ready and run the current spec.
pub const COMPLETE: &str = "Complete";

/// Whether the operator restarts no broker at present, because the rollout is complete or waits for a maintenance window.
pub fn is_idle(rollout: &RolloutStatus) -> bool {
    [COMPLETE, maintenance::WAITING].contains(&&*rollout.reason)
}

/// Reason while a pod mounts a volume that has to be deleted.
pub const VOLUME_MOUNTED: &str = "VolumeMounted";

/// The conditions about backups. The summary depends on them.
struct BackupConditions {
    restored: Option<NewCondition>,
    backed_up: Option<NewCondition>,
}

impl BackupConditions {
    /// The reason and the message of `Stalled`, if the restore or the bucket needs a person. A blocked restore counts even
    /// while the operator has other work, since no broker becomes ready before it ends.
    fn stall(&self, report: &ReconcileReport, is_busy: bool) -> Option<(&'static str, String)> {
        let of_restore = self.restored.as_ref().and_then(restore::stall);
        let is_busy = is_busy && !(report.is_restoring() && of_restore.is_some());
        let of_bucket = report.bucket.as_ref().and_then(|ready| bucket::stall(ready, self.backed_up.as_ref(), is_busy));
        // A missing Secret is the cause of a blocked restore.
        of_bucket.or(of_restore.filter(|_| !is_busy))
    }
}

fn new_conditions(
    cluster: &Cluster,
    valid: &ValidatedCluster,
    report: &ReconcileReport,
    (rollout, brokers): (&RolloutStatus, &[BrokerStatus]),
    backups: &BackupConditions,
    now: &Time,
) -> Vec<NewCondition> {
    let available = available(cluster, report, brokers);
    let storage = storage_ready(valid, report);
    let configuration = configuration::written(valid, report);
    let brokers_ready = brokers::condition(cluster, valid, brokers);
    let (balanced, scaled_in) = (scaling::balanced(report), scaling::scaled_in(valid, report));
    let complete = rollout::condition(valid, report, rollout);
    let reachable = reachable(report);
    let refused = configuration::refused(valid, report);
    let external = ExternalAddresses { cluster: &valid.name, listeners: &valid.listeners, observed: &report.observed };
    let listeners_ready = external.condition(&valid.brokers.iter().map(|broker| broker.id).collect::<Vec<_>>());
    let restoring = backups.restored.clone().filter(|_| report.is_restoring());
    let restoring = restoring.map(|stage| NewCondition { reason: restore::RESTORING.into(), ..stage });
    let is_paused = valid.pause == Pause::Everything;
    // During a pause, Ready says whether clients can use what there is.
    let of_clients = [&brokers_ready, &available, &reachable];
    let of_spec = [&storage, &configuration].into_iter().chain(&restoring);
    // A wait of several days must not keep a GitOps tool from applying what depends on the Cluster.
    let of_spec = of_spec.chain((!is_idle(rollout)).then_some(&complete));
    let of_spec = of_spec.chain(of_clients).chain([&scaled_in]);
    // It is the cause if a new broker has neither a pod nor a bound volume.
    let cause = listeners_ready.iter().filter(|_| valid.brokers.iter().any(|broker| external.awaits_route(broker.id)));
    let of_spec = cause.chain(of_spec).chain(&listeners_ready).filter(|_| !is_paused);
    let phases = of_spec.chain(of_clients.into_iter().filter(|_| is_paused));
    let pending = phases.into_iter().find(|phase| phase.status != ConditionStatus::True);

    let failures = report.storage.values().chain(&report.configuration).chain(&report.scaling.blocked);
    let failed = failures.into_iter().find(|failure| failure.stalled);
    // Without brokers there is nothing to wait for.
    let has_brokers = !report.observed.stateful_sets.is_empty();

    let mut all = Vec::new();
    let mut summarize = |ready: NewCondition, reconciling: NewCondition, stalled: NewCondition| {
        all.extend([ready, available.clone(), reconciling, stalled]);
    };
    // The other phases go on although a field was refused.
    let is_refused = !is_paused && (pending.is_none() || !has_brokers || !valid.may_create);
    let stall =
        failed.map(|failure| (failure.reason, failure.message.clone())).or_else(|| refused.filter(|_| is_refused));
    if let Some((reason, message)) = stall.or_else(|| backups.stall(report, pending.is_some()).filter(|_| !is_paused)) {
        summarize(
            new_condition("Ready", false, reason, message.clone()),
            new_condition("Reconciling", false, "Stalled", WAITING_FOR_USER),
            new_condition("Stalled", true, reason, message),
        );
    } else if let Some(phase) = pending {
        let reconciling = if is_paused { "Paused" } else { phase.reason.as_str() };
        summarize(
            new_condition("Ready", false, phase.reason.clone(), phase.message.clone()),
            new_condition("Reconciling", !is_paused, reconciling, phase.message.clone()),
            new_condition("Stalled", false, "Progressing", ""),
        );
    } else if let Some(message) = deferred_work(&complete, &report.scaling) {
        summarize(
            new_condition("Ready", true, maintenance::WAITING, message),
            new_condition("Reconciling", false, maintenance::WAITING, ""),
            new_condition("Stalled", false, "Reconciled", ""),
        );
    } else {
        summarize(
            new_condition("Ready", true, "Reconciled", "the brokers are reachable through the bootstrap Service"),
            new_condition("Reconciling", false, "Reconciled", ""),
            new_condition("Stalled", false, "Reconciled", ""),
        );
    }
    let configuration = configuration::condition(cluster, valid, report, rollout);
    all.extend([brokers_ready, storage, configuration, report.certificates.condition(now.0), complete]);
    all.extend(paused(cluster, valid));
    all.extend(listeners_ready);
    all.extend(report.http_services.clone());
    all.extend(report.auto_grow.clone());
    all.extend(report.bucket.clone());
    all.extend(balanced);
    all.extend(scaling::blocked(valid, report));
    all.extend(placement::warnings(valid, &report.observed));
    all.extend(valid.newer_version.as_ref().map(|newer| {
        let message = format!("this operator also supports {newer}; to update the brokers, set spec.version to it");
        new_condition("UpgradeAvailable", true, "NewerVersion", message)
    }));
    let warnings = [("NodeLost", &report.lost_node), ("DiskNearlyFull", &report.nearly_full)];
    all.extend(warnings.into_iter().filter_map(|(type_, found)| {
        let found = found.as_ref()?;
        Some(new_condition(type_, true, found.reason, found.message.clone()))
    }));
    all
}

/// Describes the rollout and the scaling that wait for a maintenance window; `None` if neither does.
fn deferred_work(complete: &NewCondition, scaling: &ScalingReport) -> Option<String> {
    let of_rollout = (complete.reason == maintenance::WAITING).then(|| complete.message.clone());
    let rebalance = scaling.rebalance.as_ref().filter(|_| scaling.waits_for_window());
    let of_scaling = rebalance.map(|rebalance| rebalance.message.clone().unwrap_or_default());
    of_rollout.into_iter().chain(of_scaling).reduce(|first, second| format!("{first}; {second}"))
}

/// The condition `Paused`; `None` if the Cluster is not paused.
fn paused(cluster: &Cluster, valid: &ValidatedCluster) -> Option<NewCondition> {
    if valid.pause != Pause::Everything {
        return None;
    }
    let status = cluster.status.as_ref();
    let before = status.and_then(|status| conditions::find(&status.conditions, "Paused"));
    // The first status of the pause knows what was applied before it.
    let first_message = || {
        let generation = status.and_then(|status| status.observed_generation);
        let is_complete = status.and_then(|status| status.rollout.as_ref()).is_some_and(|last| last.reason == COMPLETE);
        let applied = match generation {
            Some(generation) if is_complete => format!("the brokers have generation {generation} of the spec"),
            Some(generation) => format!("not all brokers have generation {generation} of the spec"),
            None => "no spec was applied yet".to_owned(),
        };
        format!("spec.paused is true; {applied}, and only certificates are renewed")
    };
    let message = before.map_or_else(first_message, |before| before.message.clone());
    Some(new_condition("Paused", true, "SpecPaused", message))
}

fn available(cluster: &Cluster, report: &ReconcileReport, brokers: &[BrokerStatus]) -> NewCondition {
    let no_broker = |message| new_condition("Available", false, "NoBrokerReady", message);
    let view = match &report.view {
        None => return no_broker("no broker runs"),
        Some(Err(error)) => return new_condition("Available", false, "Unreachable", error.to_string()),
        Some(Ok(view)) => view,
    };
    if restore::is_running(view) {
        return new_condition(
            "Available",
            false,
            restore::RESTORING,
            "clients cannot connect until the restore is done",
        );
    }
    if view.brokers.iter().all(|broker| broker.fenced) {
        return no_broker("the brokers respond, but all are fenced");
    }
    let partitions = |reason, what, count: u32, listed: &[String], cause: &str| {
        let message = format!("{count} partitions {what}: {}{cause}", listed.join(", "));
        new_condition("Available", false, reason, message)
    };
    let counts = view.partitions;
    if counts.leaderless > 0 {
        let (listed, cause) = (&view.leaderless_partitions, findings::leaderless_cause(view).unwrap_or_default());
        return partitions("PartitionsOffline", "have no leader", counts.leaderless, listed, &cause);
    }
    let stalls = findings::stalled_tasks(&report.findings).or_else(|| {
        let ids: Vec<i32> = brokers.iter().map(|broker| broker.id).collect();
        findings::earlier_stalled_tasks(&report.findings, &ids, &cluster.status.as_ref()?.conditions)
    });
    let (reason, cause) = stalls.as_deref().map_or(("PartitionsOnline", ""), |cause| (findings::TASKS_STALLED, cause));
    if counts.under_min_in_sync > 0 {
        let listed = &view.under_min_in_sync_partitions;
        return partitions(
            "UnderMinInSyncReplicas",
            "have fewer in-sync replicas than min.insync.replicas",
            counts.under_min_in_sync,
            listed,
            cause,
        );
    }
    new_condition("Available", true, reason, format!("all partitions have a leader and enough in-sync replicas{cause}"))
}

/// Whether clients reach the brokers. It is a part of `Ready`, without a condition of its own.
fn reachable(report: &ReconcileReport) -> NewCondition {
    match &report.bootstrap {
        None => new_condition("Reachable", false, "NotChecked", "the bootstrap Service has no ready broker yet"),
        Some(Err(error)) => new_condition("Reachable", false, "Unreachable", error.to_string()),
        Some(Ok(())) => new_condition("Reachable", true, "Reachable", ""),
    }
}

fn storage_ready(valid: &ValidatedCluster, report: &ReconcileReport) -> NewCondition {
    let type_ = "StorageReady";
    if let Some(failure) = report.storage.values().next() {
        return new_condition(type_, false, failure.reason, failure.message.clone());
    }
    let Storage::PersistentClaim { size, .. } = &valid.storage else {
        return new_condition(type_, true, "Ephemeral", "records are lost when the pod is deleted");
    };
    for broker in &valid.brokers {
        let name = names::volume_claim(&valid.name, broker.id);
        let pending = |reason, problem: &str| {
            new_condition(type_, false, reason, format!("PersistentVolumeClaim {name} {problem}"))
        };
        let Some(claim) = report.observed.volume_claims.get(&broker.id) else {
            return pending("Pending", "does not exist yet");
        };
        let claim_status = claim.status.as_ref();
        if claim_status.and_then(|status| status.phase.as_deref()) != Some("Bound") {
            return pending("Pending", "is not bound yet");
        }
        if let Some(capacity) = volume::capacity(claim).filter(|capacity| bytes(capacity) < bytes(size)) {
            return pending(
                "Resizing",
                &format!(
                    "has {capacity} and is being resized to {size}; if the resize does not finish, kubectl describe \
                     pvc {name} shows why, and setting a smaller spec.storage.volumes[0].size takes it back"
                ),
            );
        }
    }
    match volume::difference(&valid.name, &valid.storage, &valid.brokers, &report.observed) {
        Some(message) => new_condition(type_, true, "DiffersFromSpec", message),
        None => new_condition(type_, true, "Bound", "all PersistentVolumeClaims are bound"),
    }
}

fn listeners(valid: &ValidatedCluster, report: &ReconcileReport, previous: &[ListenerStatus]) -> Vec<ListenerStatus> {
    let external = ExternalAddresses { cluster: &valid.name, listeners: &valid.listeners, observed: &report.observed };
    let brokers = || valid.brokers.iter().filter(|broker| !report.scaling.removed.contains(&broker.id));
    let address = |broker: &Broker, listener: &Listener| {
        if is_external(listener) {
            return external.resolved(broker.id, broker.advertised.get(&listener.name)?);
        }
        let host = names::advertised_host(&valid.name, &valid.namespace, broker.id);
        Some(ListenerAddress { host, port: listener.port })
    };
    let bootstrap_servers = |listener: &Listener| {
        if is_external(listener) {
            let before = previous.iter().find(|status| status.name == listener.name);
            let before = before.map_or_default(|status| status.bootstrap_servers.as_str());
            let ids: Vec<i32> = brokers().map(|broker| broker.id).collect();
            return external.bootstrap_servers(listener, &ids, before);
        }
        format!("{}:{}", names::bootstrap_host(&valid.name, &valid.namespace), listener.port)
    };
    let awaits_rollout =
        |listener: &Listener| !brokers_without_listener(listener, valid, &report.observed, previous).is_empty();
    let trusted = |listener: &Listener| {
        let state = &report.certificates;
        let read = state.listeners.get(&listener.name).map_or(&state.authority, |own| &own.authority);
        // While the certificates cannot be read, those of the previous status stay.
        let known = previous.iter().find(|status| status.name == listener.name && state.authority.is_empty());
        // The schema allows no longer list. The Secret has all certificates.
        known.map_or(read, |status| &status.certificates).iter().take(MAX_LISTENER_CERTIFICATES).cloned().collect()
    };
    valid
        .listeners
        .iter()
        .map(|listener| ListenerStatus {
            name: listener.name.clone(),
            bootstrap_servers: bootstrap_servers(listener),
            blocked_by: external
                .missing(listener, brokers().map(|broker| broker.id))
                .map(|obstacle| obstacle.message)
                .or_else(|| awaits_rollout(listener).then(|| client_access::AWAITS_ROLLOUT.into())),
            security_hash: Some(client_access::security_hash(listener)),
            addresses: brokers().filter_map(|broker| address(broker, listener)).collect(),
            certificates: if listener.tls == Some(true) { trusted(listener) } else { Vec::new() },
        })
        .collect()
}

#[cfg(test)]
mod tests;
