// SPDX-License-Identifier: Apache-2.0
//! Derives `status.backup` and the condition `BackedUp` from the report of the active controller. Does no I/O.
//!
//! Neither contains the age of the recovery point, since the status would then change with every reconciliation.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use odradek_crds::backup::{BackupStatus, MAX_UNPROTECTED_TOPICS};

use super::findings::quote;
use crate::conditions::{ConditionStatus, NewCondition, new_condition};
use crate::kafka::{BackupReport, ClusterView};

/// Type of the condition.
pub const CONDITION: &str = "BackedUp";

/// Maximum age of the recovery point in intervals, as in the alert `OdradekBackupBehind`. A healthy backup can reach two: one
/// until the next uploads begin, and one until they end.
const MAX_INTERVALS: i64 = 3;

pub(super) fn status(report: &BackupReport) -> BackupStatus {
    let names = report.unprotected.iter().take(MAX_UNPROTECTED_TOPICS);
    BackupStatus {
        recovery_point: recovery_point(report).map(Time),
        unprotected_topics: names.map(|name| name.as_str().to_owned()).collect(),
        unprotected_topic_count: report.unprotected_count,
    }
}

/// Rounds down to the whole seconds that Kubernetes stores.
fn recovery_point(report: &BackupReport) -> Option<Timestamp> {
    Timestamp::from_second(report.recovery_point_ms / 1000).ok().filter(|_| report.recovery_point_ms > 0)
}

/// The condition of a Cluster with `spec.backup`. It is never true without a current report.
pub(super) fn condition(view: Option<&ClusterView>, report: Option<&BackupReport>) -> NewCondition {
    let pending =
        |awaited: &str| new_condition(CONDITION, ConditionStatus::Unknown, "Pending", format!("waiting for {awaited}"));
    let Some(report) = report else { return pending("a report of the active controller") };
    if !report.is_enabled {
        return pending("the active controller to restart with spec.backup");
    }
    // A setting from `kafka-configs` takes precedence over the spec, so only the brokers know the interval.
    let Some(interval_ms) = view.and_then(|view| view.tiered_storage.as_ref()?.snapshot_interval_ms) else {
        return pending("the brokers to report the interval of the backup");
    };
    let max_age_ms = interval_ms.saturating_mul(MAX_INTERVALS);
    if report.recovery_point_age_ms > max_age_ms {
        let cause = if report.lagging.is_empty() { String::new() } else { format!(": {}", quote(&report.lagging)) };
        let message = format!(
            "the backup is more than {} s behind{cause}; see the condition BucketReady and `odradek backup \
             status`",
            max_age_ms / 1000
        );
        return new_condition(CONDITION, false, "Behind", message);
    }
    if recovery_point(report).is_none() {
        return pending("the next complete backup");
    }
    let message = match report.unprotected_count {
        0 => "all topics are backed up".to_owned(),
        count => format!("the backup is current, but {count} topic(s) are not protected; see status.backup"),
    };
    new_condition(CONDITION, true, "Current", message)
}
