// SPDX-License-Identifier: Apache-2.0
//! Decides whether `spec.tieredStorage.restoreFrom` reaches the brokers, and derives the condition `Restored`. Does no I/O.
//!
//! The brokers themselves ensure that only an empty cluster is restored. The operator tells new clusters from those with data
//! only so that the field can be corrected during a restore, and restarts no broker afterwards.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use k8s_openapi::jiff::Timestamp;
use odradek_crds::Cluster;
use odradek_crds::tiered_storage::{RestoreFrom, TieredStorage};
use serde_json::json;

use super::broker_settings::BrokerSettings;
use super::resolved::{Restore, RestoreSource};
use super::tiered_storage::quote;
use super::{ObservedCluster, pod};
use crate::conditions::{self, ConditionStatus, NewCondition, new_condition};
use crate::confirmation;
use crate::failure::{PhaseFailure, WOULD_DELETE_RECORDS};
use crate::kafka::{ClusterView, RestoreView};

/// Type of the condition.
pub const CONDITION: &str = "Restored";
/// Reason while an obstacle keeps the restore from continuing.
pub const BLOCKED: &str = "Blocked";
/// Reason if the cluster was not empty when it got `restoreFrom`.
pub const IGNORED: &str = "Ignored";
/// Reason of the conditions `Ready` and `Available` during a restore.
pub(super) const RESTORING: &str = "Restoring";
/// The last stage of a restore, and the reason of the true condition.
const DONE: &str = "Done";
/// Maximum number of losses in a message. Three quotes of 500 characters fit into its 2,048 characters.
const MAX_LOSSES: usize = 3;

/// Whether the brokers report a restore that has not ended. Until it ends, they answer only questions about their state.
pub fn is_running(view: &ClusterView) -> bool {
    view.restore.as_ref().is_some_and(|restore| restore.stage != DONE)
}

/// Whether the data of the cluster comes from a backup, or may do so because the brokers have not answered yet.
pub(super) fn is_from_backup(cluster: &Cluster) -> bool {
    previous(cluster).is_some_and(|condition| condition.reason != IGNORED)
}

/// Whether the cluster is known to be past the point at which `restoreFrom` matters. No pod is ready during a restore.
pub(super) fn has_data(cluster: &Cluster, observed: &ObservedCluster) -> bool {
    let has_answered = cluster.status.as_ref().is_some_and(|status| status.feature_level.is_some());
    let was_running = previous(cluster).is_some_and(|before| before.status == "False" && before.reason != IGNORED);
    observed.pods.values().any(pod::is_ready) || (has_answered && !was_running)
}

fn previous(cluster: &Cluster) -> Option<&Condition> {
    conditions::find(&cluster.status.as_ref()?.conditions, CONDITION)
}

pub(super) fn resolve(cluster: &Cluster, observed: &ObservedCluster) -> Restore {
    let bucket = cluster.spec.tiered_storage.as_ref().filter(|_| !has_data(cluster, observed));
    let source = bucket.and_then(with_defaults).map(|from| RestoreSource { from, brokers: cluster.spec.replicas });
    // A broker that is added after the restore may also find a saved certificate.
    Restore { takes_over_secrets: source.is_some() || is_from_backup(cluster), source }
}

fn with_defaults(bucket: &TieredStorage) -> Option<RestoreFrom> {
    let mut from = bucket.restore_from.clone()?;
    if from.url.split(':').next() == bucket.url.split(':').next() {
        from.endpoint = from.endpoint.or_else(|| bucket.endpoint.clone());
        from.region = from.region.or_else(|| bucket.region.clone());
    }
    if from.endpoint == bucket.endpoint {
        from.addressing_style = from.addressing_style.or(bucket.addressing_style);
    }
    // The brokers let the store copy the objects only if both buckets use the same directory of credentials.
    if from.credentials_secret == bucket.credentials_secret {
        from.credentials_secret = None;
    }
    Some(from)
}

/// Why `spec.config` must not replace the restored settings yet. The reason `Done` records that the spec has once agreed with
/// the backup, or was confirmed, so later changes need no confirmation.
pub fn settings_refusal(cluster: &Cluster, settings: &BrokerSettings, view: &ClusterView) -> Option<PhaseFailure> {
    let is_confirmed = previous(cluster).is_some_and(|before| before.reason == DONE);
    if is_confirmed || view.restore.is_none() || is_running(view) {
        return None;
    }
    let backup = view.restore.as_ref().map(|restore| (&restore.source_cluster_id, restore.snapshot));
    let change = json!([backup, view.operator_settings, settings.accepted()]);
    let annotation = confirmation::missing_annotation(cluster, &change)?;
    let message = format!(
        "spec.config: the default of {} differs from the backup, and could delete restored records; use the value of \
         the former Cluster, or accept the loss with the annotation {annotation}",
        settings.deleting_default(view)?
    );
    Some(PhaseFailure { reason: WOULD_DELETE_RECORDS, message, stalled: true })
}

/// The condition `Restored`; `None` if the Cluster neither asks for a restore nor has had one.
pub(super) fn condition(
    cluster: &Cluster,
    settings: &BrokerSettings,
    view: Option<&ClusterView>,
) -> Option<NewCondition> {
    let is_requested = cluster.spec.tiered_storage.as_ref().is_some_and(|bucket| bucket.restore_from.is_some());
    if let Some(view) = view {
        if let Some((restore, refusal)) = view.restore.as_ref().zip(settings_refusal(cluster, settings, view)) {
            return Some(new_condition(CONDITION, true, refusal.reason, outcome(restore)));
        }
        let message = "spec.tieredStorage.restoreFrom has no effect, since the cluster was first started without it; remove \
                       the field, or restore into a new Cluster with new volumes";
        let ignored = || is_requested.then(|| new_condition(CONDITION, false, IGNORED, message));
        return view.restore.as_ref().map(describe).or_else(ignored);
    }
    // What the brokers have reported last still holds while they restart.
    match previous(cluster).filter(|before| before.status != "Unknown" && (is_requested || before.reason != IGNORED)) {
        Some(before) => Some(new_condition(CONDITION, before.status == "True", &before.reason, &before.message)),
        None => is_requested.then(|| {
            new_condition(CONDITION, ConditionStatus::Unknown, "Pending", "waiting for the brokers to respond")
        }),
    }
}

fn describe(restore: &RestoreView) -> NewCondition {
    if restore.stage == DONE {
        return new_condition(CONDITION, true, DONE, outcome(restore));
    }
    if let Some(problem) = &restore.problem {
        // The problem ends with the next step, so it may be longer than other quotes.
        return new_condition(CONDITION, false, BLOCKED, problem.replace(char::is_control, " "));
    }
    let (reason, activity, unit) = match restore.stage.as_str() {
        "Copying" => ("Copying", "checking and copying the backup", "bytes"),
        "Loading" => ("Loading", "loading the metadata", "records"),
        "Downloading" => ("Downloading", "downloading the partitions", "partitions"),
        _ => (RESTORING, "restoring the backup", "steps"),
    };
    let message = match restore.total {
        0 => format!("{activity}; this needs all brokers to run"),
        total => format!("{activity}: {} of {total} {unit}", restore.done),
    };
    new_condition(CONDITION, false, reason, message)
}

fn outcome(restore: &RestoreView) -> String {
    let point = restore.recovery_point_ms.and_then(|ms| Timestamp::from_second(ms / 1000).ok());
    let mut restored = format!(
        "restored snapshot {} of cluster {}, whose recovery point is {}",
        restore.snapshot,
        quote(&restore.source_cluster_id),
        point.map_or_else(|| "unknown".to_owned(), |time| time.to_string())
    );
    if restore.is_retention_paused {
        restored.push_str("; retention and compaction are paused until you run `odradek broker resume-retention`");
    }
    if restore.loss_count == 0 {
        return restored;
    }
    let losses: Vec<String> = restore.losses.iter().take(MAX_LOSSES).map(|loss| quote(loss)).collect();
    format!("{restored}; {} range(s) of records were lost, including: {}", restore.loss_count, losses.join("; "))
}
