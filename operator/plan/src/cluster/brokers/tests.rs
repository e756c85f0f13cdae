// SPDX-License-Identifier: Apache-2.0
//! Tests of the ids, zones and volumes of brokers.

use k8s_openapi::api::apps::v1::StatefulSet;
use serde_json::{Value, json};

use super::*;
use crate::cluster::volume;

const OWN: &str = "own-id";

fn cluster(replicas: i32, status: &Value) -> Cluster {
    serde_json::from_value(json!({
        "apiVersion": "odradek.dev/v1alpha1", "kind": "Cluster",
        "metadata": {"name": "c", "uid": "u"},
        "spec": {
            "version": "0.1.0", "replicas": replicas,
            "listeners": [{"name": "plain", "port": 9092, "type": "internal"}],
            "storage": {"type": "persistent-claim", "volumes": [{"id": 0, "size": "1Gi"}]},
            "rack": {"zones": ["a", "b", "c"]},
        },
        "status": status,
    }))
    .unwrap()
}

fn claim(cluster_id: &str, zone: &str, state: &str) -> PersistentVolumeClaim {
    let annotations = json!({
        "odradek.dev/cluster-id": cluster_id, "odradek.dev/zone": zone, "odradek.dev/broker-state": state,
    });
    serde_json::from_value(json!({"metadata": {"annotations": annotations}})).unwrap()
}

fn stateful_set(cluster_id: &str) -> StatefulSet {
    serde_json::from_value(json!({"metadata": {"annotations": {"odradek.dev/cluster-id": cluster_id}}})).unwrap()
}

fn ids(set: &BrokerSet) -> Vec<i32> {
    set.zones.keys().copied().collect()
}

fn zones(set: &BrokerSet) -> Vec<&str> {
    set.zones.values().map(|zone| zone.as_deref().unwrap_or("-")).collect()
}

#[test]
fn new_brokers_are_spread_over_the_zones_and_an_interrupted_start_continues() {
    let cluster = cluster(4, &Value::Null);
    let set = determine(&cluster, &ObservedCluster::default(), OWN);
    assert_eq!((ids(&set), zones(&set)), (vec![0, 1, 2, 3], vec!["a", "b", "c", "a"]));
    assert_eq!((set.cluster_id.as_str(), set.refusal), (OWN, None));
    let observed =
        ObservedCluster { volume_claims: [(1, claim(OWN, "b", "active"))].into(), ..ObservedCluster::default() };
    let set = determine(&cluster, &observed, OWN);
    assert_eq!((ids(&set), zones(&set)), (vec![0, 1, 2, 3], vec!["a", "b", "c", "a"]));
}

#[test]
fn a_new_broker_never_gets_a_used_id() {
    let observed = ObservedCluster {
        volume_claims: [
            (0, claim(OWN, "b", "active")),
            (4, claim(OWN, "a", "active")),
            (5, claim(OWN, "a", "retired")),
            (6, claim("other", "a", "active")),
        ]
        .into(),
        stateful_sets: [(0, stateful_set(OWN)), (4, stateful_set(OWN))].into(),
        ..ObservedCluster::default()
    };
    let set = determine(&cluster(3, &Value::Null), &observed, OWN);
    assert_eq!((ids(&set), zones(&set)), (vec![0, 4, 7], vec!["b", "a", "c"]));
    assert_eq!(set.had_volume, [0, 4].into());
}

#[test]
fn a_broker_that_is_not_created_yet_keeps_its_id() {
    let status = json!({"clusterId": OWN, "brokers": [
        {"id": 0, "ready": false, "volume": "data-c-0"},
        {"id": 1, "ready": false},
        {"id": 2, "ready": false, "volume": "data-c-2"},
    ]});
    let observed = ObservedCluster {
        volume_claims: [(0, claim(OWN, "a", "active")), (2, claim(OWN, "c", "active"))].into(),
        ..ObservedCluster::default()
    };
    assert_eq!(ids(&determine(&cluster(4, &status), &observed, OWN)), [0, 1, 2, 3]);
    // It is forgotten if it is no longer wanted.
    let set = determine(&cluster(2, &status), &observed, OWN);
    assert_eq!((ids(&set), set.refusal), (vec![0, 2], None));
}

/// Brokers 0 to 4 in the zones a, b, c, a and b.
fn five_brokers() -> ObservedCluster {
    let in_zone = |id: i32| claim(OWN, ["a", "b", "c"][id as usize % 3], "active");
    ObservedCluster {
        volume_claims: (0..5).map(|id| (id, in_zone(id))).collect(),
        stateful_sets: (0..5).map(|id| (id, stateful_set(OWN))).collect(),
        ..ObservedCluster::default()
    }
}

fn decommissioning(replicas: i32, ids: &[i32]) -> Cluster {
    let mut cluster = cluster(replicas, &Value::Null);
    cluster.spec.decommission = ids.to_vec();
    cluster
}

#[test]
fn surplus_brokers_leave_the_fullest_zones_and_stay_listed_until_they_are_gone() {
    let mut observed = five_brokers();
    let set = determine(&cluster(3, &Value::Null), &observed, OWN);
    assert_eq!((ids(&set), &set.leaving, &set.refusal), (vec![0, 1, 2, 3, 4], &[3, 4].into(), &None));
    // It does not matter which one is removed first.
    for removed in [3, 4] {
        let mut observed = observed.clone();
        observed.stateful_sets.remove(&removed);
        observed.volume_claims.insert(removed, claim(OWN, "a", "retired"));
        let set = determine(&cluster(3, &Value::Null), &observed, OWN);
        assert_eq!((ids(&set).len(), &set.leaving), (4, &[7 - removed].into()));
    }
    observed.volume_claims.insert(4, claim(OWN, "a", "active"));
    assert_eq!(determine(&cluster(3, &Value::Null), &observed, OWN).leaving, [3, 4].into());
}

#[test]
fn decommissioned_brokers_leave_and_are_replaced_if_the_number_stays() {
    let observed = five_brokers();
    let fewer = determine(&decommissioning(4, &[1, 9]), &observed, OWN);
    assert_eq!((ids(&fewer), fewer.leaving), (vec![0, 1, 2, 3, 4], [1].into()));
    let replaced = determine(&decommissioning(5, &[1, 5]), &observed, OWN);
    assert_eq!((ids(&replaced), &replaced.leaving), (vec![0, 1, 2, 3, 4, 6], &[1].into()));
    assert_eq!(replaced.zones[&6].as_deref(), Some("b"), "it takes the place of broker 1");
    let more = determine(&decommissioning(2, &[0]), &observed, OWN);
    assert_eq!(more.leaving, [0, 3, 4].into());
}

#[test]
fn the_lease_of_a_removed_broker_reserves_its_id() {
    let mut observed = five_brokers();
    observed.broker_leases.insert(7, k8s_openapi::api::coordination::v1::Lease::default());
    assert_eq!(ids(&determine(&cluster(6, &Value::Null), &observed, OWN)), [0, 1, 2, 3, 4, 8]);
}

#[test]
fn volumes_of_a_previous_cluster_are_reused_only_with_the_same_number() {
    let volume_claims = (0..3).map(|id| (id, claim("earlier", "a", "active"))).collect();
    let observed = ObservedCluster { volume_claims, ..ObservedCluster::default() };
    let set = determine(&cluster(3, &Value::Null), &observed, OWN);
    assert_eq!((set.cluster_id.as_str(), ids(&set), set.refusal), ("earlier", vec![0, 1, 2], None));
    for replicas in [2, 4] {
        let set = determine(&cluster(replicas, &Value::Null), &observed, OWN);
        let message = set.refusal.clone().unwrap().message;
        assert!(ids(&set).is_empty() && message.contains("set spec.replicas to 3"), "{message}");
        assert!(!message.contains("delete"), "{message}");
    }
    // Once they are reused, the cluster may grow.
    let set = determine(&cluster(4, &json!({"clusterId": "earlier"})), &observed, OWN);
    assert_eq!((ids(&set), set.refusal), (vec![0, 1, 2, 3], None));
}

#[test]
fn volumes_without_a_cluster_id_are_reused_at_the_users_request() {
    let unidentified = PersistentVolumeClaim::default;
    let mut cluster = cluster(3, &Value::Null);
    let reader = |exit_code: i32, id: &str| {
        let ended = json!({"exitCode": exit_code, "message": json!({"clusterId": id}).to_string()});
        let container = json!({"name": "", "image": "", "imageID": "", "ready": false, "restartCount": 0, "state": {"terminated": ended}});
        Some(serde_json::from_value(json!({"status": {"containerStatuses": [container]}})).unwrap())
    };
    let after_reading = |cluster: &Cluster, claims: [PersistentVolumeClaim; 3], volume_reader| {
        let volume_claims = (0..).zip(claims).collect();
        let mut observed = ObservedCluster { volume_claims, volume_reader, ..ObservedCluster::default() };
        volume::reuse(cluster, &mut observed);
        determine(cluster, &observed, OWN)
    };
    let refusal = |cluster: &Cluster, claims: [PersistentVolumeClaim; 3]| {
        let set = after_reading(cluster, claims, reader(0, "earlier"));
        assert_eq!(set.refusal.is_some(), ids(&set).is_empty(), "{set:?}");
        set.refusal.map(|refusal| refusal.message).ok_or(set.cluster_id)
    };
    let message = refusal(&cluster, [(); 3].map(|()| unidentified())).unwrap();
    assert!(message.contains("data-c-0, data-c-1, data-c-2; "), "one message names all: {message}");
    assert!(message.contains("kubectl annotate odc c odradek.dev/reuse-volumes=true; "), "{message}");
    // Another volume of the same cluster tells the id.
    let mixed = || [unidentified(), claim("earlier", "a", "active"), unidentified()];
    let message = refusal(&cluster, mixed()).unwrap();
    assert!(message.contains("data-c-0, data-c-2; "), "{message}");
    assert!(message.contains("odradek.dev/reuse-volumes=earlier; "), "{message}");

    cluster.metadata.annotations = Some([(names::REUSE_VOLUMES_ANNOTATION.to_owned(), "earlier".to_owned())].into());
    for claims in [[(); 3].map(|()| unidentified()), mixed()] {
        assert_eq!(refusal(&cluster, claims), Err("earlier".to_owned()));
    }
    // A given id counts unless the volume contradicts it.
    for (read, is_reused) in [(None, false), (reader(0, "other"), false), (reader(1, ""), true)] {
        let set = after_reading(&cluster, [(); 3].map(|()| unidentified()), read);
        assert_eq!((set.cluster_id == "earlier", set.unidentified.is_none()), (is_reused, is_reused));
    }
    let mismatch = crate::cluster::volume_reader::obstacle("data-c-0", reader(0, "other").as_ref());
    assert!(mismatch.stalled && mismatch.message.contains("reuse-volumes=other;"), "{mismatch:?}");
    // The operator reads the id before there are brokers.
    let mut reading = cluster.clone();
    reading.metadata.annotations = Some([(names::REUSE_VOLUMES_ANNOTATION.to_owned(), "true".to_owned())].into());
    let observed = ObservedCluster { volume_claims: [(1, unidentified())].into(), ..ObservedCluster::default() };
    let set = determine(&reading, &observed, OWN);
    assert_eq!((ids(&set), set.unidentified, set.refusal), (vec![], Some(1), None));

    let different = [unidentified(), claim("other", "a", "active"), unidentified()];
    let message = refusal(&cluster, different).unwrap();
    assert!(message.contains("data-c-0 (earlier), data-c-1 (other), data-c-2 (earlier)"), "{message}");
}

#[test]
fn brokers_that_have_lost_their_owner_keep_their_cluster_id() {
    let observed =
        ObservedCluster { stateful_sets: [(0, stateful_set("earlier"))].into(), ..ObservedCluster::default() };
    let set = determine(&cluster(1, &Value::Null), &observed, OWN);
    assert_eq!((set.cluster_id.as_str(), ids(&set), set.refusal), ("earlier", vec![0], None));
}

#[test]
fn a_broker_whose_volume_and_stateful_set_are_lost_is_remembered() {
    let status = json!({"clusterId": "reused", "brokers": [
        {"id": 0, "ready": true, "volume": "data-c-0"},
        {"id": 1, "ready": true, "volume": "data-c-1"},
    ]});
    let set = determine(&cluster(2, &status), &ObservedCluster::default(), OWN);
    assert_eq!((set.cluster_id.as_str(), set.had_volume), ("reused", [0, 1].into()));
}

#[test]
fn a_cluster_id_from_a_uid_is_stable_and_has_kafkas_format() {
    let uid = Uuid::parse_str("01234567-89ab-cdef-0123-456789abcdef").unwrap();
    assert_eq!(cluster_id_from_uid(uid), "ASNFZ4mrze8BI0VniavN7w");
    assert!(cluster_id_from_uid(Uuid::from_u128(u128::MAX << 122)).starts_with('_'));
    let dash = Uuid::parse_str("fb000000-0000-4000-8000-000000000000").unwrap();
    assert!(!cluster_id_from_uid(dash).starts_with('-'));
}
