// SPDX-License-Identifier: Apache-2.0
//! Decides when `spec.storage.autoGrow` enlarges a volume. Does no I/O.
//!
//! The decision depends only on the volume claim and on the disk usage that its broker reports. It is therefore
//! unaffected by a restart of the operator or a restore, and a volume that was enlarged through the spec or by hand is
//! treated like one that grew automatically.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube_core::ResourceExt;

use super::volume::{capacity, requested_size};
use crate::conditions::{self, ConditionStatus, NewCondition, new_condition};
use crate::placement::Space;
use crate::quantity::bytes;

/// Type of the condition. It does not affect `Ready`: the Cluster has its spec, and clients can use it.
pub const CONDITION: &str = "AutoGrowReady";
/// Reason while a volume grows.
pub const GROWING: &str = "Growing";

/// Used part of a volume at which it grows, before `DiskNearlyFull` appears at 85 %.
const GROW_AT_PERCENT: u128 = 80;
/// Large steps, since clouds limit how often a volume may change.
const GROWTH_FACTOR: f64 = 1.5;
/// A file system below this share of its volume has not grown with it yet. It then has at most two thirds, while its own tables
/// take at most a fifth.
const MIN_FILE_SYSTEM_SHARE: f64 = 0.75;
/// A file system above this multiple of its volume is shared, for example with a node.
const MAX_FILE_SYSTEM_SHARE: f64 = 2.0;

/// The next step for one claim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Growth {
    /// The volume has enough space.
    NotNeeded,
    /// Its broker has reported no figures.
    NotMeasured,
    /// The claim has to request this size.
    Request(String),
    /// The volume lacks space, and the operator can only wait.
    Wait {
        /// Reason for the condition.
        reason: &'static str,
        /// Follows the name of the claim in the message.
        problem: String,
    },
}

/// Whether a volume is full enough to grow.
pub fn is_due(space: Space) -> bool {
    let used = space.total.saturating_sub(space.free);
    used > 0 && u128::from(used) * 100 >= u128::from(space.total) * GROW_AT_PERCENT
}

/// Decides about a claim. `space` may be older than the claim.
pub fn decide(claim: &PersistentVolumeClaim, space: Option<Space>, max_size: &str) -> Growth {
    let (Some(requested), Some(present)) = (requested_size(claim), capacity(claim)) else { return Growth::NotMeasured };
    let wait = |reason, problem| Growth::Wait { reason, problem };
    let describe = format!("kubectl describe pvc {}", claim.name_any());
    if bytes(present) < bytes(requested) {
        let step = format!("from {present} to {requested}");
        return match expansion_error(claim) {
            Some(error) => wait("ExpansionFailed", format!("could not be expanded {step}: {error}; see {describe}")),
            None => wait(GROWING, format!("is growing {step}; if the expansion does not finish, {describe} shows why")),
        };
    }
    let Some(space) = space else { return Growth::NotMeasured };
    if !is_due(space) {
        return Growth::NotNeeded;
    }
    let share = space.total as f64 / bytes(present);
    if share < MIN_FILE_SYSTEM_SHARE {
        let next = "if the file system does not grow, restart the broker";
        return wait(GROWING, format!("has a capacity of {present}, but its file system has not grown yet; {next}"));
    }
    let full = format!("at least {GROW_AT_PERCENT} % full");
    if share > MAX_FILE_SYSTEM_SHARE {
        let next = "a larger claim would add no space, so enlarge that file system";
        return wait("SharedFileSystem", format!("is a part of a larger file system, which is {full}; {next}"));
    }
    if bytes(present) >= bytes(max_size) {
        let next = format!("raise spec.storage.autoGrow.maxSize ({max_size}), add brokers, or shorten the retention");
        return wait("MaxSizeReached", format!("has a capacity of {present} and is {full}; {next}"));
    }
    // Whole Gi are easier to read, and add at most a tenth from this size on.
    let unit = if bytes(present) < bytes("10Gi") { "Mi" } else { "Gi" };
    let next = format!("{}{unit}", (bytes(present) * GROWTH_FACTOR / bytes(&format!("1{unit}"))).ceil());
    Growth::Request(if bytes(&next) < bytes(max_size) { next } else { max_size.to_owned() })
}

/// Whether a volume is growing or can still grow, so that no replica has to move off it.
pub fn can_grow(claim: &PersistentVolumeClaim, growth: &Growth, max_size: &str) -> bool {
    match growth {
        Growth::Wait { reason, .. } => *reason == GROWING,
        Growth::Request(_) => true,
        Growth::NotNeeded | Growth::NotMeasured => {
            capacity(claim).is_some_and(|present| bytes(present) < bytes(max_size))
        }
    }
}

/// The state of a claim after the API server has refused its new size.
pub fn refused(error: &str) -> Growth {
    let next = "check allowVolumeExpansion of its StorageClass, and the quotas of the namespace";
    Growth::Wait { reason: "ExpansionRefused", problem: format!("cannot grow; {next}: {error}") }
}

/// The error of the storage driver (KEP-1790).
fn expansion_error(claim: &PersistentVolumeClaim) -> Option<&str> {
    let status = claim.status.as_ref()?;
    let mut conditions = status.conditions.iter().flatten();
    if let Some(error) = conditions.find(|found| found.type_.ends_with("ResizeError") && found.status == "True") {
        return Some(error.message.as_deref().unwrap_or(&error.type_));
    }
    let state = status.allocated_resource_statuses.as_ref()?.get("storage")?;
    (state.ends_with("Infeasible") || state.ends_with("Failed")).then_some(state.as_str())
}

/// The size of a new volume: that of the largest existing one up to `max_size`, and at least `size`. A request that the storage
/// driver has refused, or has never had a volume, does not count.
pub fn size_of_new(size: &str, max_size: &str, claims: &[&PersistentVolumeClaim]) -> String {
    let existing = claims.iter().filter_map(|claim| {
        let present = capacity(claim)?;
        if expansion_error(claim).is_some() { Some(present) } else { requested_size(claim) }
    });
    let limited = existing.map(|found| if bytes(found) < bytes(max_size) { found } else { max_size });
    limited.fold(size, |largest, found| if bytes(found) > bytes(largest) { found } else { largest }).to_owned()
}

/// The condition for these claims, by their names. A problem takes precedence over a growth.
pub fn condition(claims: &BTreeMap<String, Growth>, previous: &[Condition]) -> NewCondition {
    let previous = conditions::find(previous, CONDITION);
    let waiting = claims.iter().filter_map(|(name, growth)| {
        let subject = format!("PersistentVolumeClaim {name} ");
        match growth {
            Growth::Wait { reason, problem } => Some((*reason, subject + problem.as_str())),
            // Otherwise each restart of the broker would end the alert.
            Growth::NotMeasured => previous
                .filter(|previous| previous.reason != GROWING && previous.message.starts_with(&subject))
                .map(|previous| (previous.reason.as_str(), previous.message.clone())),
            Growth::NotNeeded | Growth::Request(_) => None,
        }
    });
    if let Some((reason, message)) = waiting.min_by_key(|(reason, _)| *reason == GROWING) {
        return new_condition(CONDITION, false, reason, message);
    }
    if claims.values().all(|growth| *growth == Growth::NotMeasured) {
        let message = "volumes are not expanded while no broker responds or while spec.paused is true";
        return new_condition(CONDITION, ConditionStatus::Unknown, "NotMeasured", message);
    }
    new_condition(
        CONDITION,
        true,
        "SpaceAvailable",
        format!("no broker reports a volume that is {GROW_AT_PERCENT} % full"),
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_volume_can_grow_until_its_maximum_size_or_a_refusal() {
        let claim = json!({"status": {"phase": "Bound", "capacity": {"storage": "2Gi"}}});
        let claim: PersistentVolumeClaim = serde_json::from_value(claim).unwrap();
        assert!(can_grow(&claim, &Growth::NotNeeded, "3Gi"));
        assert!(!can_grow(&claim, &Growth::NotNeeded, "2Gi"));
        assert!(!can_grow(&claim, &refused("exceeded quota"), "3Gi"));
        assert!(can_grow(&claim, &Growth::Wait { reason: GROWING, problem: String::new() }, "2Gi"));
    }
}
