// SPDX-License-Identifier: Apache-2.0
//! Decides when a broker that is leaving the cluster can be stopped permanently. Does no I/O and keeps no state.
//!
//! The controller must confirm that the broker is cordoned and hosts no replicas, and neither the controller nor the
//! controller Lease may list the broker as a voter of the metadata log. A cordoned broker is assigned no new replicas,
//! so the confirmation stays valid.

use k8s_openapi::api::apps::v1::StatefulSet;

use super::{ObservedCluster, lease, pod};
use crate::kafka::{BrokerFindings, KafkaError, StopCheck};
use crate::placement::Layout;

/// The next step towards the removal of a broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RemovalStep {
    /// It has to stay for now.
    Keep {
        /// What it waits for.
        reason: String,
    },
    /// Scale its StatefulSet to zero.
    Stop,
    /// Its pod is stopping.
    WaitForPod,
    /// Its pod is gone: remove its registration.
    Unregister,
    /// Nothing refers to it any more: retire its volume and delete its objects.
    DeleteObjects,
}

/// Decides the next step. `check` is the controller's answer about this broker. `layout` is needed only for a broker
/// that is not registered.
pub fn next_step(
    broker: i32,
    observed: &ObservedCluster,
    check: &Result<Option<StopCheck>, KafkaError>,
    layout: Option<&Layout>,
) -> RemovalStep {
    let keep = |reason: String| RemovalStep::Keep { reason };
    let is_empty = match check {
        Err(error) => return keep(format!("cannot ask the controller about broker {broker}: {error}")),
        Ok(Some(check)) if !check.cordoned => return keep(format!("broker {broker} is not cordoned yet")),
        Ok(Some(StopCheck { replicas, .. })) if *replicas > 0 => {
            return keep(format!("broker {broker} has replicas of {replicas} partitions"));
        }
        Ok(Some(check)) => !check.voter,
        Ok(None) => match layout.map(|layout| layout.replicas_on(broker)) {
            None => return keep(format!("broker {broker} is not registered, and its replicas are unknown")),
            Some(0) => true,
            Some(count) => {
                return keep(format!("broker {broker} is not registered, but has replicas of {count} partitions"));
            }
        },
    };
    let is_voter = observed.controller_lease.as_ref().is_some_and(|lease| lease::voters(lease).contains(&broker));
    if !is_empty || is_voter {
        return keep(format!("broker {broker} is still a voter of the metadata log"));
    }
    let has_pod = observed.pods.contains_key(&broker);
    match observed.stateful_sets.get(&broker) {
        Some(live) if !is_scaled_to_zero(live) => RemovalStep::Stop,
        _ if has_pod => RemovalStep::WaitForPod,
        _ if matches!(check, Ok(Some(_))) => RemovalStep::Unregister,
        _ => RemovalStep::DeleteObjects,
    }
}

/// What the spec says about the records on the volume of a leaving broker.
#[derive(Clone, Copy, Debug)]
pub struct StorageRules {
    /// Whether the cluster has tiered storage.
    pub has_bucket: bool,
    /// Whether the volume is deleted after the broker has left.
    pub deletes_volume: bool,
}

/// Takes the place of [`RemovalStep::Stop`], since the volume of a broker without replicas may still hold the last copy of some
/// records. `findings` is `None` if the broker does not respond.
///
/// The broker uploads the records of lost objects by itself, but only while it runs (docs/protocol/tiered-storage.md, "Lost
/// objects"). Only a person may give up any other directory that is set aside.
pub fn step_before_stop(
    broker: i32,
    observed: &ObservedCluster,
    rules: StorageRules,
    findings: Option<&BrokerFindings>,
) -> RemovalStep {
    let keep = |reason: String| RemovalStep::Keep { reason };
    if let Some(BrokerFindings { volume, bucket, .. }) = findings {
        if rules.has_bucket && volume.unsecured_count > 0 {
            let failure = (!bucket.store_error.is_empty()).then(|| format!("the store fails: {}", bucket.store_error));
            let cause = failure.or_else(|| bucket.problems.first().map(ToString::to_string));
            return keep(format!(
                "broker {broker} has yet to confirm that the bucket contains the records of {} moved replica(s){}; see \
                 docs/guides/operating.md#directories-that-are-set-aside",
                volume.unsecured_count,
                cause.map_or_default(|cause| format!("; {cause}"))
            ));
        }
        if rules.deletes_volume && volume.set_aside_count > 0 {
            return keep(format!(
                "broker {broker} has directories that are set aside; set spec.storage.onScaleIn to Retain; as a last \
                 resort, delete them, which loses their records"
            ));
        }
    }
    if observed.pods.get(&broker).is_some_and(pod::is_ready) {
        let has_applied_moves = findings.is_some_and(|found| found.volume.replica_count == 0);
        if !has_applied_moves && (rules.has_bucket || rules.deletes_volume) {
            return keep(format!("broker {broker} has not confirmed yet that its replicas have moved away"));
        }
    } else if rules.has_bucket && rules.deletes_volume && observed.volume_claims.contains_key(&broker) {
        return keep(format!(
            "broker {broker} is not ready, and its volume may hold the last copy of tiered records; get it running, or set \
             spec.storage.onScaleIn to Retain"
        ));
    }
    RemovalStep::Stop
}

fn is_scaled_to_zero(live: &StatefulSet) -> bool {
    live.spec.as_ref().and_then(|spec| spec.replicas) == Some(0)
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
    use serde_json::json;

    use super::*;
    use crate::kafka::{LogDirFindings, TieredStorageReport};

    fn observed(replicas: i32, has_pod: bool, voters: &str) -> ObservedCluster {
        let stateful_set = serde_json::from_value(json!({
            "metadata": {"name": "c-4"},
            "spec": {"replicas": replicas, "selector": {}, "serviceName": "c", "template": {}},
        }));
        let lease = json!({"metadata": {"name": "c-controller", "annotations": {"odradek.dev/voters": voters}}});
        ObservedCluster {
            stateful_sets: [(4, stateful_set.unwrap())].into(),
            pods: has_pod.then(|| (4, Pod::default())).into_iter().collect(),
            controller_lease: Some(serde_json::from_value(lease).unwrap()),
            ..ObservedCluster::default()
        }
    }

    fn empty() -> StopCheck {
        StopCheck { cordoned: true, ..StopCheck::default() }
    }

    #[test]
    fn a_broker_is_stopped_only_once_the_controller_confirms_that_nothing_needs_it() {
        let running = observed(1, true, "0:a,1:b");
        let step = |check: StopCheck| next_step(4, &running, &Ok(Some(check)), None);
        assert_eq!(step(empty()), RemovalStep::Stop);
        let others = [
            StopCheck { cordoned: false, ..empty() },
            StopCheck { replicas: 1, ..empty() },
            StopCheck { voter: true, ..empty() },
        ];
        for check in others {
            assert!(matches!(step(check.clone()), RemovalStep::Keep { .. }), "{check:?}");
        }
        let unreachable = KafkaError::Unreachable { address: "a".into(), reason: "refused".into() };
        assert!(matches!(next_step(4, &running, &Err(unreachable), None), RemovalStep::Keep { .. }));
        let in_lease = observed(1, true, "0:a,4:b");
        assert!(matches!(next_step(4, &in_lease, &Ok(Some(empty())), None), RemovalStep::Keep { .. }));
    }

    /// The reason why the broker is kept, or an empty text if it is stopped.
    fn reason(is_ready: bool, (has_bucket, deletes_volume): (bool, bool), volume: Option<LogDirFindings>) -> String {
        let condition = json!({"type": "Ready", "status": if is_ready { "True" } else { "False" }});
        let pod = serde_json::from_value(json!({"metadata": {}, "status": {"conditions": [condition]}})).unwrap();
        let observed = ObservedCluster {
            pods: [(4, pod)].into(),
            volume_claims: [(4, PersistentVolumeClaim::default())].into(),
            ..ObservedCluster::default()
        };
        let bucket = TieredStorageReport { store_error: "403".into(), ..TieredStorageReport::default() };
        let findings = volume.map(|volume| BrokerFindings { volume, bucket, ..BrokerFindings::default() });
        match step_before_stop(4, &observed, StorageRules { has_bucket, deletes_volume }, findings.as_ref()) {
            RemovalStep::Keep { reason } => reason,
            _ => String::new(),
        }
    }

    #[test]
    fn a_volume_with_directories_that_are_set_aside_is_not_deleted() {
        let found = |set_aside_count| Some(LogDirFindings { set_aside_count, ..LogDirFindings::default() });
        assert_eq!(reason(true, (false, true), found(0)), "");
        assert_eq!(reason(true, (true, false), found(1)), "");
        assert!(reason(true, (false, true), found(1)).contains("set aside"));
    }

    #[test]
    fn a_broker_stays_until_the_records_of_its_moved_replicas_are_known_to_be_in_the_bucket() {
        for deletes_volume in [false, true] {
            let rules = (true, deletes_volume);
            let unsecured = LogDirFindings { set_aside_count: 1, unsecured_count: 1, ..LogDirFindings::default() };
            assert!(reason(true, rules, Some(unsecured)).contains("the store fails: 403"));
            for unknown in [None, Some(LogDirFindings { replica_count: 1, ..LogDirFindings::default() })] {
                assert!(reason(true, rules, unknown).contains("has not confirmed"));
            }
            assert_eq!(reason(true, rules, Some(LogDirFindings::default())), "");
            // A broker that is broken can be replaced, as long as its volume stays.
            assert_eq!(reason(false, rules, None).contains("is not ready"), deletes_volume);
        }
        assert_eq!(reason(false, (false, true), None), "");
    }

    #[test]
    fn a_stopped_broker_is_unregistered_before_its_objects_are_deleted() {
        let registered = Ok(Some(empty()));
        assert_eq!(next_step(4, &observed(0, true, ""), &registered, None), RemovalStep::WaitForPod);
        let stopped = observed(0, false, "");
        assert_eq!(next_step(4, &stopped, &registered, None), RemovalStep::Unregister);
        assert_eq!(next_step(4, &stopped, &Ok(None), Some(&Layout::default())), RemovalStep::DeleteObjects);
        assert!(matches!(next_step(4, &stopped, &Ok(None), None), RemovalStep::Keep { .. }));
        // An interrupted deletion continues.
        let nothing = ObservedCluster::default();
        assert_eq!(next_step(4, &nothing, &Ok(None), Some(&Layout::default())), RemovalStep::DeleteObjects);
    }
}
