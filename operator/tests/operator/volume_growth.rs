// SPDX-License-Identifier: Apache-2.0
//! A scenario of `spec.storage.autoGrow` with a real API server. The test plays the storage driver.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::api::storage::v1::StorageClass;
use kube::api::{Api, Patch, PatchParams, PostParams};
use odradek_crds::Cluster;
use odradek_plan::cluster::volume::requested_size;
use odradek_plan::placement::Space;
use serde_json::{Value, json};

use crate::support::{TestEnvironment, cluster_condition, small_cluster, until};

pub(crate) async fn a_volume_grows_step_by_step(test: TestEnvironment) {
    let (classes, claims) = (Api::<StorageClass>::all(test.client.clone()), test.api::<PersistentVolumeClaim>());
    let class = serde_yaml::from_str("{metadata: {name: growing}, provisioner: example.com/none}").unwrap();
    classes.create(&PostParams::default(), &class).await.unwrap();
    test.create::<Cluster>(&small_cluster("c").replace("1Gi}]", "4Gi, class: growing}], autoGrow: {maxSize: 8Gi}"))
        .await;
    test.reconcile("c").await;
    test.kafka.serve(&test.namespace, "c");
    test.start_fake_pod("c").await;

    let params = PatchParams::default();
    let edit = async |spec: Value| {
        test.api::<Cluster>().patch("c", &params, &Patch::Merge(json!({"spec": spec}))).await.unwrap();
    };
    let report_full = |gibibytes: u64| {
        let space = Some(Space { total: gibibytes << 30, free: (gibibytes << 30) / 6 });
        test.kafka.with_layout(&test.namespace, "c", |layout| layout.brokers[0].space = space);
    };
    let resize = async || test.bind_fake_volume(&claims.get("data-c-0").await.unwrap()).await;
    let state = async || {
        // The second reconciliation must neither repeat nor undo a growth.
        test.reconcile("c").await;
        test.reconcile("c").await;
        let (cluster, claim) = (test.cluster("c").await, claims.get("data-c-0").await.unwrap());
        assert_eq!(cluster_condition(&cluster, "Ready"), "True/Reconciled");
        assert_eq!(cluster_condition(&cluster, "StorageReady"), "True/Bound");
        format!("{} {}", requested_size(&claim).unwrap(), cluster_condition(&cluster, "AutoGrowReady"))
    };

    report_full(4);
    assert_eq!(state().await, "4Gi False/ExpansionRefused");
    classes.patch("growing", &params, &Patch::Merge(json!({"allowVolumeExpansion": true}))).await.unwrap();
    until("the API server allows the growth", async || (state().await == "6Gi False/Growing").then_some(())).await;
    resize().await;
    assert_eq!(state().await, "6Gi False/Growing", "the figures are stale");
    assert_eq!(test.cluster("c").await.metadata.generation, Some(1));

    report_full(6);
    edit(json!({"paused": true})).await;
    assert_eq!(state().await, "6Gi Unknown/NotMeasured");
    edit(json!({"paused": null})).await;
    // The broker still reports its space, but not the state of the cluster.
    test.kafka.disconnect(&test.namespace, "c");
    test.reconcile("c").await;
    assert_eq!(requested_size(&claims.get("data-c-0").await.unwrap()), Some("8Gi"));
    test.kafka.serve(&test.namespace, "c");
    assert_eq!(state().await, "8Gi False/Growing");
    resize().await;
    report_full(8);
    assert_eq!(state().await, "8Gi False/MaxSizeReached");
    assert!(test.context.metrics.render().contains("odradek_operator_volume_growths_total 2\n"));

    edit(json!({"replicas": 2})).await;
    for _ in 0..2 {
        test.reconcile("c").await;
        let new = claims.get("data-c-1").await.unwrap();
        assert_eq!(requested_size(&new), Some("8Gi"));
        assert_eq!(new.metadata.deletion_timestamp, None, "a pending claim with the largest size stays");
    }
    for (storage, expected) in [
        (json!({"autoGrow": null}), "8Gi"),
        (json!({"autoGrow": {"maxSize": "8Gi"}, "volumes": [{"id": 0, "size": "9Gi", "class": "growing"}]}), "9Gi"),
    ] {
        edit(json!({"storage": storage})).await;
        test.reconcile("c").await;
        assert_eq!(requested_size(&claims.get("data-c-0").await.unwrap()), Some(expected));
    }
}
