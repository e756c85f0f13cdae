// SPDX-License-Identifier: Apache-2.0
//! Tests of when the operator creates or replaces the controller Lease.

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use odradek_crds::Cluster;
use serde_json::{Value, json};

use super::*;
use crate::cluster::operator_settings::OperatorSettings;
use crate::cluster::validate;

fn valid(storage: &str, observed: &ObservedCluster) -> ValidatedCluster {
    let cluster: Cluster = serde_json::from_value(json!({
        "apiVersion": "odradek.dev/v1alpha1", "kind": "Cluster",
        "metadata": {"name": "c", "namespace": "shop", "uid": "6f0f9d3c-8a55-4f2e-9f0b-1b1d8f3c2a10"},
        "spec": {
            "version": "0.1.0", "replicas": 2,
            "listeners": [{"name": "plain", "port": 9092, "type": "internal"}],
            "storage": {"type": storage, "volumes": [{"id": 0, "size": "1Gi"}]},
        },
    }))
    .unwrap();
    validate::validate(&cluster, observed, &OperatorSettings::for_tests())
}

fn lease(cluster_id: &str, voters: &str) -> Lease {
    let annotations = json!({"odradek.dev/cluster-id": cluster_id, "odradek.dev/voters": voters});
    object(
        &json!({"metadata": {"name": "c-controller", "uid": "l", "resourceVersion": "7", "annotations": annotations}}),
    )
}

fn object<K: serde::de::DeserializeOwned>(json: &Value) -> K {
    serde_json::from_value(json.clone()).unwrap()
}

fn claim(cluster_id: &str) -> PersistentVolumeClaim {
    object(&json!({"metadata": {"annotations": {"odradek.dev/cluster-id": cluster_id}}}))
}

fn decide(storage: &str, observed: &ObservedCluster) -> LeaseAction {
    action(&valid(storage, observed), observed)
}

#[test]
fn the_operator_creates_only_the_lease_of_a_cluster_without_data() {
    let mut observed = ObservedCluster::default();
    let LeaseAction::Create(created) = decide("persistent-claim", &observed) else { panic!("not created") };
    assert_eq!(created.metadata.owner_references, None, "it belongs to the data");
    assert_eq!(created.spec.unwrap().lease_transitions, Some(0));
    observed.volume_claims.insert(0, claim("earlier"));
    assert_eq!(decide("persistent-claim", &observed), LeaseAction::Keep { formed: true });
}

#[test]
fn a_lease_is_replaced_only_if_the_volume_of_every_voter_is_gone() {
    let own = valid("persistent-claim", &ObservedCluster::default()).cluster_id;
    let with = |lease| ObservedCluster { controller_lease: Some(lease), ..ObservedCluster::default() };
    let decide = |observed: &ObservedCluster| decide("persistent-claim", observed);
    assert_eq!(decide(&with(lease(&own, ""))), LeaseAction::Keep { formed: false });
    assert_eq!(decide(&with(lease(&own, "0:a,1:b"))), LeaseAction::Keep { formed: true });

    let mut observed = with(lease("earlier", "0:a,1:b"));
    let LeaseAction::Replace(replaced) = decide(&observed) else { panic!("not replaced") };
    assert_eq!(replaced.metadata.resource_version.as_deref(), Some("7"), "a compare-and-set");
    assert_eq!(replaced.metadata.annotations.unwrap()[VOTERS_ANNOTATION], "");
    // A pod of the deleted Cluster still runs.
    observed.foreign_pods.insert(1);
    assert!(matches!(decide(&observed), LeaseAction::Refuse(_)));

    let stranger: Lease = object(&json!({"metadata": {"name": "c-controller"}}));
    assert!(matches!(decide(&with(stranger)), LeaseAction::Refuse(PhaseFailure { reason: "NameTaken", .. })));
}

/// A broker Lease that names the folder and the pod.
fn held_by(directory: &str, pod: &str) -> Lease {
    object(&json!({"metadata": {"annotations": {DIRECTORY_ANNOTATION: directory, POD_UID_ANNOTATION: pod}}}))
}

#[test]
fn an_ephemeral_cluster_starts_again_once_all_its_folders_are_gone() {
    let pod = |uid: &str| -> Pod { object(&json!({"metadata": {"uid": uid}})) };
    let stateful_set = |replicas: i32| -> StatefulSet {
        object(&json!({
            "metadata": {"name": "c-0", "generation": 1},
            "spec": {"replicas": replicas, "selector": {}, "template": {}},
            "status": {"replicas": replicas, "observedGeneration": 1},
        }))
    };
    let own = valid("ephemeral", &ObservedCluster::default()).cluster_id;
    let mut observed = ObservedCluster {
        controller_lease: Some(lease(&own, "0:a,1:b")),
        broker_leases: [(0, held_by("a", "first")), (1, held_by("b", "first"))].into(),
        pods: [(0, pod("first")), (1, pod("second"))].into(),
        stateful_sets: [(0, stateful_set(1)), (1, stateful_set(1))].into(),
        ..ObservedCluster::default()
    };
    assert_eq!(decide("ephemeral", &observed), LeaseAction::Keep { formed: true }, "broker 0 still has its folder");
    // The container has restarted in a new pod, with a new folder.
    observed.broker_leases.insert(0, held_by("c", "first"));
    assert_eq!(decide("ephemeral", &observed), LeaseAction::StopBrokers);
    observed.pods.clear();
    assert_eq!(decide("ephemeral", &observed), LeaseAction::StopBrokers, "a new pod may appear");
    observed.stateful_sets = [(0, stateful_set(0)), (1, stateful_set(0))].into();
    assert!(matches!(decide("ephemeral", &observed), LeaseAction::Replace(_)));
    // The folders of the others say nothing about a broker that has not reported its own.
    observed.pods.insert(0, pod("first"));
    observed.broker_leases.clear();
    assert_eq!(decide("ephemeral", &observed), LeaseAction::Keep { formed: true });
}
