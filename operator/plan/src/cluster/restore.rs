// SPDX-License-Identifier: Apache-2.0
//! Decides what the brokers are told about restores, and derives `status.restore` and the condition `Restored`. Does no I/O.
//!
//! The brokers themselves ensure that only an empty cluster is restored, and they look for the backup of the Cluster's name. The
//! operator tells new clusters from those with data only so that the spec can be corrected during a restore, and restarts no broker
//! afterwards.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use k8s_openapi::jiff::Timestamp;
use odradek_crds::backup::{RestoreFrom, RestorePolicy, RestoreStatus};
use odradek_crds::bucket::Bucket;
use odradek_crds::{Cluster, ClusterStatus, DeletionPolicy};
use serde_json::json;

use super::broker_settings::BrokerSettings;
use super::findings::quote;
use super::resolved::{Restore, RestoreSource};
use super::{ObservedCluster, brokers, pod};
use crate::conditions::{self, ConditionStatus, NewCondition, new_condition};
use crate::failure::{PhaseFailure, WOULD_DELETE_RECORDS};
use crate::kafka::{ClusterView, RestoreView};
use crate::{confirmation, fingerprint};

/// Type of the condition.
pub const CONDITION: &str = "Restored";
/// Reason while an obstacle or a question keeps the restore from continuing.
pub const BLOCKED: &str = "Blocked";
/// Reason if the cluster has begun with something else than `spec.restoreFrom` asks for.
pub const IGNORED: &str = "Ignored";
/// Reason of the conditions `Restored`, `Ready` and `Available` during a restore.
pub(super) const RESTORING: &str = "Restoring";
/// The last stage of a restore, and the reason of the true condition.
const DONE: &str = "Done";
/// Maximum number of losses in a message. Three quotes of 500 characters fit into its 2,048 characters.
const MAX_LOSSES: usize = 3;

/// Whether the brokers report a restore that has not ended. Until it ends, they answer only questions about their state.
pub fn is_running(view: &ClusterView) -> bool {
    view.restore.as_ref().is_some_and(|restore| restore.stage != DONE)
}

/// Whether the data of the cluster comes from a backup, or may do so because the brokers have not decided yet.
pub(super) fn is_from_backup(cluster: &Cluster) -> bool {
    recorded(cluster).is_some() || previous(cluster).is_some_and(|condition| condition.reason != IGNORED)
}

/// Whether the cluster is known to be past the point at which it can be restored. No pod is ready during a restore.
pub(super) fn has_data(cluster: &Cluster, observed: &ObservedCluster) -> bool {
    observed.pods.values().any(pod::is_ready) || has_served(cluster)
}

fn has_served(cluster: &Cluster) -> bool {
    let has_answered = cluster.status.as_ref().is_some_and(|status| status.feature_level.is_some());
    has_answered && !previous(cluster).is_some_and(was_running)
}

fn was_running(condition: &Condition) -> bool {
    [RESTORING, BLOCKED].contains(&condition.reason.as_str())
}

fn previous(cluster: &Cluster) -> Option<&Condition> {
    conditions::find(&cluster.status.as_ref()?.conditions, CONDITION)
}

fn recorded(cluster: &Cluster) -> Option<&RestoreStatus> {
    cluster.status.as_ref()?.restore.as_ref()
}

pub(super) fn resolve(cluster: &Cluster, observed: &ObservedCluster) -> Restore {
    let (spec, backup) = (&cluster.spec, cluster.spec.backup.clone().unwrap_or_default());
    let is_decided =
        spec.restore_from.is_some() || backup.restore == Some(RestorePolicy::Automatic) || !backup.ignore.is_empty();
    let source = spec.bucket.as_ref().and_then(|bucket| {
        // Brokers that have lost all their volumes must not serve an empty cluster in place of the backup. So they keep a search
        // that no change of the spec affects. It finds the snapshots of their own cluster id, and stops there.
        let guard = RestoreSource {
            from: with_defaults(&RestoreFrom::default(), bucket),
            policy: Some(RestorePolicy::Ask),
            ignored: Vec::new(),
            request: None,
            brokers: 1,
        };
        if has_data(cluster, observed) {
            return spec.backup.is_some().then_some(guard);
        }
        let search = RestoreSource {
            policy: backup.restore.or(guard.policy),
            ignored: backup.ignore,
            brokers: spec.replicas,
            ..guard
        };
        match &spec.restore_from {
            Some(from) => Some(RestoreSource {
                from: with_defaults(from, bucket),
                policy: None,
                request: request(cluster),
                ..search
            }),
            None => spec.backup.is_some().then_some(search),
        }
    });
    // A broker that is added after the restore may also find a saved certificate.
    Restore { takes_over_secrets: source.is_some() || is_from_backup(cluster), is_decided, source }
}

/// Identifies the backup and the moment that `spec.restoreFrom` selects. It includes the uid, because a Cluster that is created again
/// on the volumes of an earlier restore has not been restored.
fn request(cluster: &Cluster) -> Option<String> {
    let RestoreFrom { url, cluster_name, cluster_id, snapshot, at, newest, .. } = cluster.spec.restore_from.as_ref()?;
    let selection =
        json!([cluster.metadata.uid, url, cluster_name, cluster_id, snapshot, at, newest.unwrap_or_default()]);
    Some(fingerprint::of(&selection))
}

fn with_defaults(from: &RestoreFrom, bucket: &Bucket) -> RestoreFrom {
    let mut from = from.clone();
    if from.url.get_or_insert_with(|| bucket.url.clone()).split(':').next() == bucket.url.split(':').next() {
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
    from
}

/// The step that restores a Cluster that has lost all its data. It needs a new Kafka cluster id, which only a new Cluster gets.
pub(super) fn how_to_begin_again(cluster: &Cluster) -> String {
    let is_automatic =
        cluster.spec.backup.as_ref().is_some_and(|backup| backup.restore == Some(RestorePolicy::Automatic));
    let change =
        if is_automatic || cluster.spec.restore_from.is_some() { "" } else { ", with spec.backup.restore: Automatic" };
    // With the policy `Delete`, the deletion would take the CAs and the list of known users with it.
    let precaution = match cluster.deletion_policy() {
        DeletionPolicy::Delete => "set spec.deletionPolicy to Retain so that the CAs are kept, then ",
        DeletionPolicy::Retain => "",
    };
    format!("{precaution}delete this Cluster and any claims that it still has, and create it again{change}")
}

/// Why `spec.config` must not replace the restored settings yet.
pub fn settings_refusal(cluster: &Cluster, settings: &BrokerSettings, view: &ClusterView) -> Option<PhaseFailure> {
    if recorded(cluster).is_some_and(|restore| restore.settings_accepted) || view.restore.is_none() || is_running(view)
    {
        return None;
    }
    let backup = view.restore.as_ref().map(|restore| (&restore.source_cluster_id, restore.snapshot));
    let change = json!([backup, view.operator_settings, settings.accepted()]);
    let annotation = confirmation::missing_annotation(cluster, &change)?;
    let message = format!(
        "spec.config: the default of {} differs from the backup, and could delete restored records; use the value of \
         the former Cluster; as a last resort, accept the loss of these records with the annotation {annotation}",
        settings.deleting_default(view)?
    );
    Some(PhaseFailure { reason: WOULD_DELETE_RECORDS, message, stalled: true })
}

/// The value of `status.restore`. What the brokers have reported last still holds while they restart.
pub(super) fn status(
    cluster: &Cluster,
    settings: &BrokerSettings,
    view: Option<&ClusterView>,
) -> Option<RestoreStatus> {
    let Some(view) = view else { return recorded(cluster).cloned() };
    let restore = view.restore.as_ref().filter(|restore| restore.stage == DONE)?;
    Some(RestoreStatus {
        cluster_id: restore.source_cluster_id.clone(),
        snapshot: i64::try_from(restore.snapshot).unwrap_or(i64::MAX),
        recovery_point: recovery_point(restore).map(Time),
        request: Some(restore.request_id.clone()).filter(|request| !request.is_empty()),
        settings_accepted: settings_refusal(cluster, settings, view).is_none(),
    })
}

/// The condition `Restored`; `None` if the cluster has started empty, and the spec asks for nothing else. `done` is the new
/// [`status`].
pub(super) fn condition(
    cluster: &Cluster,
    view: Option<&ClusterView>,
    done: Option<&RestoreStatus>,
) -> Option<NewCondition> {
    let reported = view.and_then(|view| view.restore.as_ref());
    let keep = |before: &Condition| new_condition(CONDITION, before.status == "True", &before.reason, &before.message);
    if let Some((view, restore)) = view.filter(|view| is_running(view)).zip(reported) {
        return Some(describe_progress(cluster, view, restore));
    }
    if view.is_none() && !has_served(cluster) {
        let is_expected = cluster.spec.backup.is_some() || cluster.spec.restore_from.is_some();
        let pending =
            new_condition(CONDITION, ConditionStatus::Unknown, "Pending", "waiting for the brokers to respond");
        return previous(cluster).filter(|before| was_running(before)).map(keep).or(is_expected.then_some(pending));
    }
    let (wanted, carried_out) = (request(cluster), done.and_then(|done| done.request.as_ref()));
    if wanted.is_some_and(|wanted| Some(&wanted) != carried_out) {
        let message = "spec.restoreFrom has no effect, since this Cluster has already started; remove the field; to get that backup, \
                       create a new Cluster with restoreFrom in another namespace or with another name";
        return Some(new_condition(CONDITION, false, IGNORED, message));
    }
    let done = done?;
    let mut message = match (reported, previous(cluster).filter(|before| before.reason == DONE)) {
        (Some(restore), _) => outcome(restore),
        (None, Some(before)) => return Some(keep(before)),
        (None, None) => format!("restored snapshot {} of cluster {}", done.snapshot, quote(&done.cluster_id)),
    };
    if cluster.spec.restore_from.is_some() {
        message.push_str("; spec.restoreFrom can be removed now");
    }
    Some(new_condition(CONDITION, true, DONE, message))
}

/// The reason and the message of `Stalled`, if this state of the restore needs a person.
pub(super) fn stall(restored: &NewCondition) -> Option<(&'static str, String)> {
    let reason = match restored.reason.as_str() {
        BLOCKED => "RestoreBlocked",
        IGNORED => "RestoreIgnored",
        _ => return None,
    };
    Some((reason, restored.message.clone()))
}

/// Whether the brokers have just started empty, because they have found no backup.
pub fn has_started_empty(cluster: &Cluster, next: &ClusterStatus) -> bool {
    // A Cluster on the volumes of an earlier one has their id.
    cluster.spec.backup.is_some()
        && next.cluster_id == Some(brokers::own_cluster_id(cluster))
        && previous(cluster).is_some_and(|before| before.reason != IGNORED)
        && conditions::find(&next.conditions, CONDITION).is_none()
}

fn describe_progress(cluster: &Cluster, view: &ClusterView, restore: &RestoreView) -> NewCondition {
    if view.tiered_storage.as_ref().is_some_and(|bucket| bucket.conflict_id.is_some()) {
        let message = format!(
            "the brokers have no data, but the bucket contains snapshots with their cluster id, so they do not start empty; \
             to restore that backup, {}",
            how_to_begin_again(cluster)
        );
        return new_condition(CONDITION, false, BLOCKED, message);
    }
    let has_source = cluster.spec.backup.is_some() || cluster.spec.restore_from.is_some();
    if cluster.spec.bucket.is_none() || (!has_source && restore.stage == "Copying") {
        let message = "the brokers have begun to look for a backup, and cannot start without the answer; put spec.bucket and \
                       spec.backup back, with a URL that works; or delete this Cluster and its claims, which no client has \
                       written to, and create it again";
        return new_condition(CONDITION, false, BLOCKED, message);
    }
    if let Some(problem) = &restore.problem {
        // The brokers name fields of the Cluster in their questions, but not in the errors of a store or a snapshot.
        let fields = match cluster.spec.restore_from {
            _ if problem.contains("spec.") => "",
            Some(_) => "check spec.bucket and spec.restoreFrom, which can still be corrected: ",
            None => "check spec.bucket, which can still be corrected: ",
        };
        // The problem ends with the next step, so it may be longer than other quotes.
        return new_condition(CONDITION, false, BLOCKED, format!("{fields}{}", problem.replace(char::is_control, " ")));
    }
    let (activity, unit) = match restore.stage.as_str() {
        "Copying" if restore.total == 0 => ("looking for the backup", ""),
        "Copying" => ("checking and copying the backup", "bytes"),
        "Loading" => ("loading the metadata", "records"),
        "Downloading" => ("downloading the partitions", "partitions"),
        _ => ("restoring the backup", "steps"),
    };
    let message = match (&restore.note, restore.total) {
        (Some(note), _) => quote(note),
        (None, 0) => format!("{activity}; a restore needs all brokers to run"),
        (None, total) => format!("{activity}: {} of {total} {unit}", restore.done),
    };
    new_condition(CONDITION, false, RESTORING, message)
}

/// Rounds down to the whole seconds that Kubernetes stores.
fn recovery_point(restore: &RestoreView) -> Option<Timestamp> {
    Timestamp::from_second(restore.recovery_point_ms? / 1000).ok()
}

fn outcome(restore: &RestoreView) -> String {
    let point = recovery_point(restore);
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
