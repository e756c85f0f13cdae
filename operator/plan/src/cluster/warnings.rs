// SPDX-License-Identifier: Apache-2.0
//! Finds problems that the operator cannot solve: lost nodes, and volumes that are nearly full. Does no I/O.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::ObservedCluster;
use super::rebalance::size;
use crate::failure::PhaseFailure;
use crate::placement::{Layout, LayoutPartition, Space};

/// Seconds after the end of its grace period until a pod that still exists counts as stuck. A kubelet that runs needs
/// a few.
const STUCK_SECONDS: i64 = 60;
/// Number of partitions in a message.
const MAX_NAMED: usize = 5;

/// A pod that should have ended long ago: its node no longer answers. Kubernetes never replaces such a pod by itself,
/// since it may still run and write.
pub fn lost_node(observed: &ObservedCluster, now: &Time) -> Option<PhaseFailure> {
    let stuck = observed.pods.iter().find_map(|(id, pod)| {
        // The API server sets the time at which the grace period ends.
        let end = pod.metadata.deletion_timestamp.as_ref()?;
        let node = pod.spec.as_ref()?.node_name.as_ref()?;
        (now.0.as_second() - end.0.as_second() > STUCK_SECONDS).then_some((id, node))
    });
    let (id, node) = stuck?;
    Some(PhaseFailure {
        reason: "PodStuck",
        message: format!(
            "the pod of broker {id} cannot terminate, since node {node} does not answer; if that node is permanently \
             shut down, run: kubectl taint nodes {node} node.kubernetes.io/out-of-service=nodeshutdown:NoExecute"
        ),
        stalled: false,
    })
}

/// Whether a volume has less than 15 % free space, so that people have time to react.
pub fn is_nearly_full(space: Space) -> bool {
    space.free < space.total / 100 * 15
}

/// Names the fullest volume and the largest partitions on it; `None` if all have enough space.
pub fn nearly_full(spaces: &BTreeMap<i32, Space>, layout: Option<&Layout>) -> Option<PhaseFailure> {
    let full = spaces.iter().filter(|(_, space)| is_nearly_full(**space));
    let (id, space) = full.min_by_key(|(_, space)| space.free * 100 / space.total.max(1))?;
    let mut on_volume: Vec<&LayoutPartition> =
        layout.iter().flat_map(|layout| &layout.partitions).filter(|found| found.replicas.contains(id)).collect();
    on_volume.sort_by_key(|partition| std::cmp::Reverse(partition.bytes));
    let largest: Vec<String> = on_volume
        .iter()
        .take(MAX_NAMED)
        .map(|partition| format!("{} ({})", partition.name(), size(partition.bytes)))
        .collect();
    let partitions =
        if largest.is_empty() { String::new() } else { format!("; its largest partitions: {}", largest.join(", ")) };
    Some(PhaseFailure {
        reason: "VolumeNearlyFull",
        message: format!(
            "the volume of broker {id} has {} of {} left{partitions}; raise spec.storage.volumes[0].size, or shorten the \
             retention of these topics",
            size(space.free),
            size(space.total)
        ),
        stalled: false,
    })
}

#[cfg(test)]
mod tests {
    use k8s_openapi::jiff::Timestamp;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_pod_that_does_not_end_shows_a_lost_node() {
        let pod = json!({"metadata": {"deletionTimestamp": "1970-01-01T00:16:40Z"}, "spec": {"nodeName": "n1", "containers": []}});
        let observed =
            ObservedCluster { pods: [(2, serde_json::from_value(pod).unwrap())].into(), ..ObservedCluster::default() };
        let at = |second| Time(Timestamp::from_second(second).unwrap());
        assert_eq!(lost_node(&observed, &at(1060)), None);
        let lost = lost_node(&observed, &at(1061)).unwrap();
        assert!(lost.message.contains("kubectl taint nodes n1 node.kubernetes.io/out-of-service"), "{}", lost.message);
    }

    #[test]
    fn a_nearly_full_volume_is_reported_with_its_largest_partitions() {
        let space = |free| Space { total: 1000, free };
        let partition = |index, broker, bytes| LayoutPartition {
            topic: "t".into(),
            index,
            replicas: vec![broker],
            bytes,
            ..LayoutPartition::default()
        };
        let partitions = vec![partition(0, 1, 5), partition(1, 1, 50), partition(2, 0, 500)];
        let layout = Layout { partitions, ..Layout::default() };
        assert_eq!(nearly_full(&[(0, space(150))].into(), Some(&layout)), None);
        let full = nearly_full(&[(0, space(149)), (1, space(20))].into(), Some(&layout)).unwrap();
        assert!(full.message.contains("broker 1 has 20 B of 1000 B left"), "{}", full.message);
        assert!(full.message.contains("largest partitions: t-1 (50 B), t-0 (5 B);"), "{}", full.message);
    }
}
