// SPDX-License-Identifier: Apache-2.0
//! Conditions about replicas that move and brokers that leave.

use super::ReconcileReport;
use crate::balancing;
use crate::cluster::maintenance;
use crate::cluster::rebalance::state;
use crate::cluster::validated::ValidatedCluster;
use crate::conditions::{ConditionStatus, NewCondition, new_condition};

/// The condition `Balanced`; `None` before the brokers have answered. It does not affect `Ready`: clients can use the
/// new brokers before these have their share.
pub(super) fn balanced(report: &ReconcileReport) -> Option<NewCondition> {
    let rebalance = report.scaling.rebalance.as_ref()?;
    if let Some(failure) = &report.scaling.failure {
        return Some(new_condition("Balanced", false, failure.reason, failure.message.clone()));
    }
    let is_complete = [state::COMPLETE, state::PLANNED].contains(&&*rebalance.state);
    // A wait of several days must not hide a volume that fills up, nor end its alert.
    if let Some(automatic) = &rebalance.automatic
        && (is_complete || (automatic.reason == balancing::NO_SPACE && report.scaling.waits_for_window()))
        && let Some(status) = balancing::condition_status(&automatic.reason)
        && status != ConditionStatus::True
    {
        let message = automatic.message.clone().unwrap_or_default();
        return Some(new_condition("Balanced", status, automatic.reason.clone(), message));
    }
    if is_complete {
        return Some(new_condition("Balanced", true, state::COMPLETE, "no replica has to move"));
    }
    let message = rebalance.message.clone().unwrap_or_default();
    Some(new_condition("Balanced", false, rebalance.state.clone(), message))
}

/// Whether all brokers that have to leave are gone, or wait for a maintenance window. It is a part of `Ready`, without a
/// condition of its own.
pub(super) fn scaled_in(valid: &ValidatedCluster, report: &ReconcileReport) -> NewCondition {
    let type_ = "ScaledIn";
    let mut left = valid.leaving.iter().filter(|id| !report.scaling.removed.contains(id));
    let Some(first) = left.next() else { return new_condition(type_, true, "Complete", "") };
    if let Some(failure) = &report.scaling.failure {
        return new_condition(type_, false, failure.reason, failure.message.clone());
    }
    if report.scaling.waits_for_window() {
        return new_condition(type_, true, maintenance::WAITING, "");
    }
    if report.scaling.retiring.contains(first) {
        return new_condition(
            type_,
            false,
            "RemovingBrokers",
            format!("broker {first} has no data and is being removed"),
        );
    }
    let reason = report.scaling.kept.get(first).cloned();
    let message =
        reason.unwrap_or_else(|| format!("broker {first} cannot be removed until the operator can query the brokers"));
    new_condition(type_, false, "DrainingBrokers", message)
}

/// The condition `ScaleDownBlocked`; `None` if no broker has to leave.
pub(super) fn blocked(valid: &ValidatedCluster, report: &ReconcileReport) -> Option<NewCondition> {
    if valid.leaving.is_subset(&report.scaling.removed) {
        return None;
    }
    Some(match &report.scaling.blocked {
        Some(failure) => new_condition("ScaleDownBlocked", true, failure.reason, failure.message.clone()),
        None => new_condition("ScaleDownBlocked", false, "Progressing", ""),
    })
}
