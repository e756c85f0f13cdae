// SPDX-License-Identifier: Apache-2.0
//! Clusters whose objects return in the wrong order, or with any annotations, on a real API server.

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Secret};
use kube::ResourceExt;
use kube::api::{DeleteParams, ListParams, ObjectMeta, Patch, PatchParams};
use odradek_crds::{Cluster, names};
use odradek_e2e::control_plane::ControlPlaneOptions;
use odradek_operator::apply::apply;
use odradek_operator::resource_writes::write_status;
use odradek_plan::cluster::certificates::authority_secret_names;
use odradek_plan::ownership::Ownership;
use serde_json::json;

use crate::scenario::scenario;
use crate::support::{TestEnvironment, cluster_condition, small_cluster, start_api_server};

#[tokio::test]
#[ignore = "needs an API server: make test-all"]
async fn restores() {
    let (_plane, client) = start_api_server(ControlPlaneOptions::default()).await;
    let original = TestEnvironment::new(&client, "original").await;
    original.create::<Cluster>(&small_cluster("c")).await;
    original.reconcile("c").await;
    scenario!(restored_keys_wait_for_their_volumes(&original));
    scenario!(an_earlier_request_does_not_delete_a_restored_claim(&original.beside("released").await));
    scenario!(a_write_conflict_is_retried(&original));
    scenario!(no_annotation_prevents_the_status(&original));
    scenario!(a_new_cluster_does_not_get_the_status_of_a_deleted_one(&original.beside("again").await));
}

/// What a backup keeps of the metadata.
fn saved(metadata: ObjectMeta) -> ObjectMeta {
    ObjectMeta {
        name: metadata.name,
        labels: metadata.labels,
        annotations: metadata.annotations,
        ..ObjectMeta::default()
    }
}

async fn restored_keys_wait_for_their_volumes(original: &TestEnvironment) {
    let test = original.beside("restored").await;
    for name in authority_secret_names("c") {
        let secret = original.api::<Secret>().get(&name).await.unwrap();
        let managers = Patch::Merge(json!({"metadata": {"managedFields": secret.metadata.managed_fields}}));
        test.create::<Secret>(&json!(Secret { metadata: saved(secret.metadata), ..secret }).to_string()).await;
        // Velero restores the managed fields in the same way.
        test.api::<Secret>().patch(&name, &PatchParams::default(), &managers).await.unwrap();
    }
    test.create::<Cluster>(&small_cluster("c")).await;
    for _ in 0..2 {
        assert_eq!(cluster_condition(&test.reconciled("c").await, "Stalled"), "True/VolumesNotRestored");
    }
    assert_eq!(test.api::<PersistentVolumeClaim>().list(&ListParams::default()).await.unwrap().items, []);

    let claim = original.api::<PersistentVolumeClaim>().get("data-c-0").await.unwrap();
    let claim = PersistentVolumeClaim { metadata: saved(claim.metadata), ..claim };
    test.create::<PersistentVolumeClaim>(&json!(claim).to_string()).await;
    test.reconcile("c").await;
    test.start_fake_pod("c").await;
    let id = async |of: &TestEnvironment| of.cluster("c").await.status.unwrap().cluster_id;
    assert_eq!(id(&test).await, id(original).await);
    for lease in test.api::<Lease>().list(&ListParams::default()).await.unwrap() {
        assert_eq!(
            lease.annotations().get(names::CLUSTER_ID_ANNOTATION),
            id(original).await.as_ref(),
            "{}",
            lease.name_any()
        );
    }
    for name in authority_secret_names("c") {
        let data = async |of: &TestEnvironment| of.api::<Secret>().get(&name).await.unwrap().data;
        assert!(data(&test).await == data(original).await, "{name} has changed");
    }
}

async fn an_earlier_request_does_not_delete_a_restored_claim(test: &TestEnvironment) {
    let (claims, params) = (test.api::<PersistentVolumeClaim>(), PatchParams::default());
    let is_deleted_after = async |request: &str| {
        let patch = json!({"metadata": {"annotations": {names::RELEASE_VOLUME_ANNOTATION: request}}});
        test.api::<Cluster>().patch("c", &params, &Patch::Merge(patch)).await.unwrap();
        test.reconcile("c").await;
        claims.get_opt("data-c-0").await.unwrap().is_none_or(|claim| claim.metadata.deletion_timestamp.is_some())
    };
    test.create::<Cluster>(&small_cluster("c")).await;
    test.reconcile("c").await;
    // Creation times are in seconds.
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    for request in ["0", "0 again"] {
        let unprotected = Patch::Merge(json!({"metadata": {"finalizers": null}}));
        let backup = claims.patch("data-c-0", &params, &unprotected).await.unwrap();
        claims.delete("data-c-0", &DeleteParams::default()).await.unwrap();
        assert!(is_deleted_after(request).await);
        let restored = PersistentVolumeClaim { metadata: saved(backup.metadata), ..backup };
        test.create::<PersistentVolumeClaim>(&json!(restored).to_string()).await;
        for returning in [request, request, "0"] {
            assert!(!is_deleted_after(returning).await, "{returning} after {request}");
        }
    }
    assert!(is_deleted_after("0 now").await);
}

async fn a_write_conflict_is_retried(test: &TestEnvironment) {
    let claim = test.api::<PersistentVolumeClaim>().get("data-c-0").await.unwrap();
    let ownership = Ownership::ClusterId(claim.annotations()[names::CLUSTER_ID_ANNOTATION].clone());
    let metadata =
        ObjectMeta { name: Some("contended".into()), namespace: claim.namespace(), ..saved(claim.metadata.clone()) };
    let mut desired = PersistentVolumeClaim { metadata, spec: claim.spec, status: None };
    let (_, outdated) = Box::pin(apply(&test.client, &desired, &ownership, None)).await.unwrap();
    test.bind_fake_volume(&outdated).await;
    desired.labels_mut().insert("team".into(), "shop".into());
    let (_, written) = Box::pin(apply(&test.client, &desired, &ownership, Some(&outdated))).await.unwrap();
    assert_eq!(written.labels()["team"], "shop");
}

/// A reconciliation fails if the API server refuses its status.
async fn no_annotation_prevents_the_status(test: &TestEnvironment) {
    test.start_fake_pod("c").await;
    test.kafka.serve(&test.namespace, "c");
    let mut unidentified = test.api::<PersistentVolumeClaim>().get("data-c-0").await.unwrap();
    unidentified.metadata = ObjectMeta { name: Some("data-found-0".into()), ..ObjectMeta::default() };
    test.create::<PersistentVolumeClaim>(&json!(unidentified).to_string()).await;
    test.create::<Cluster>(&small_cluster("found")).await;
    for annotation in [
        names::ADOPT_BUCKET_ANNOTATION,
        names::REBALANCE_ANNOTATION,
        names::RELEASE_VOLUME_ANNOTATION,
        names::REPLACE_CLIENTS_CA_ANNOTATION,
        names::REPLACE_CLUSTER_CA_ANNOTATION,
        names::RESTART_ANNOTATION,
        names::RESUME_BUCKET_ANNOTATION,
        names::REUSE_VOLUMES_ANNOTATION,
    ] {
        for value in [json!("ä".repeat(40_000)), json!(""), json!(null)] {
            let patch = Patch::Merge(json!({"metadata": {"annotations": {annotation: value}}}));
            for name in ["c", "found"] {
                test.api::<Cluster>().patch(name, &PatchParams::default(), &patch).await.unwrap();
                test.reconcile(name).await;
            }
        }
    }
    assert_eq!(cluster_condition(&test.cluster("found").await, "Stalled"), "True/VolumesFound");
}

/// The advice after the loss of all volumes is to create the Cluster again. With the old status, it would keep the old cluster id.
async fn a_new_cluster_does_not_get_the_status_of_a_deleted_one(test: &TestEnvironment) {
    let deleted = test.create::<Cluster>(&small_cluster("c")).await;
    test.api::<Cluster>().delete("c", &DeleteParams::default()).await.unwrap();
    test.create::<Cluster>(&small_cluster("c")).await;
    let is_written = write_status(&deleted, &json!({"clusterId": "old"}), &test.client).await.unwrap();
    assert_eq!((is_written, test.cluster("c").await.status.and_then(|status| status.cluster_id)), (false, None));
}
