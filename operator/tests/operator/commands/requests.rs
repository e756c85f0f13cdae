// SPDX-License-Identifier: Apache-2.0
//! `restart`, `rebalance`, `pause` and `resume`. The operator runs only during [`with_operator`].

use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kube::api::{Patch, PatchParams};
use odradek_crds::Cluster;
use serde_json::{Value, json};

use super::{Run, Shell};
use crate::rollouts::{BROKERS, uids};
use crate::scenario::scenario;
use crate::support::{TestEnvironment, cluster_condition, nodes, small_cluster, until};

pub(super) async fn run(test: &TestEnvironment, shell: &Shell<'_>) {
    apply(test, "kustomize-controller", json!({})).await.unwrap();
    with_operator(test, shell, "wait --for=condition=Ready odc/c --timeout=170s").await.succeeded();
    nodes::form_cluster(test, "c").await;

    scenario!(errors_name_the_next_step(test, shell));
    scenario!(a_restart_is_complete_when_all_pods_are_new(test, shell));
    scenario!(a_rebalance_moves_replicas_and_its_preview_does_not(test, shell));
    scenario!(a_pause_works_beside_server_side_applies(test, shell));
    scenario!(a_stalled_cluster_ends_the_wait(test, shell));
}

/// Applies the Cluster with further fields of the spec on the server's side, without forcing conflicts.
async fn apply(test: &TestEnvironment, manager: &str, fields: Value) -> kube::Result<Cluster> {
    let mut cluster: Value = serde_yaml::from_str(&small_cluster("c")).unwrap();
    cluster["spec"]["replicas"] = json!(BROKERS);
    cluster["spec"].as_object_mut().unwrap().extend(serde_json::from_value::<serde_json::Map<_, _>>(fields).unwrap());
    test.api::<Cluster>().patch("c", &PatchParams::apply(manager), &Patch::Apply(cluster)).await
}

/// Runs kubectl, and reconciles the Cluster until it has ended.
async fn with_operator(test: &TestEnvironment, shell: &Shell<'_>, words: &str) -> Run {
    let mut command = Box::pin(shell.kubectl(words));
    loop {
        if let Ok(run) = tokio::time::timeout(Duration::from_millis(150), &mut command).await {
            return run;
        }
        test.reconcile("c").await;
        nodes::play(test, "c", None).await.unwrap();
    }
}

async fn errors_name_the_next_step(test: &TestEnvironment, shell: &Shell<'_>) {
    let before = test.cluster("c").await.metadata.annotations;
    let missing = "Cluster d does not exist in namespace shop; these exist: c in namespace shop";
    shell.kubectl("odradek restart d").await.failed(1, missing);
    let reader = shell.reader("clusters.odradek.dev").await;
    let right = "ask an administrator for a Role that may patch clusters.odradek.dev in namespace shop";
    // The API server notices the new Role a moment later.
    until("the reader is refused the patch", async || {
        let run = shell.kubectl_with(&reader, "odradek restart c --dry-run").await;
        (!run.stderr.contains("may get")).then(|| run.failed(1, right))
    })
    .await;
    let checked = shell.kubectl("odradek restart c --dry-run").await.succeeded();
    assert_eq!(checked.stdout, "Cluster c in namespace shop: restart requested (dry run)\n");
    assert_eq!(test.cluster("c").await.metadata.annotations, before);
}

async fn a_restart_is_complete_when_all_pods_are_new(test: &TestEnvironment, shell: &Shell<'_>) {
    let before = uids::<Pod>(test).await;
    // The status says that the Cluster is ready and its rollout complete, but it is older than the request.
    assert_eq!(cluster_condition(&test.cluster("c").await, "Ready"), "True/Reconciled");
    shell.kubectl("odradek restart c --timeout 1s").await.failed(1, "the restart of Cluster c is not complete after");

    let run = with_operator(test, shell, "odradek restart c --timeout 170s").await.succeeded();
    assert!(run.stdout.contains("Cluster c: all brokers restarted after "), "{run:#?}");
    let after = uids::<Pod>(test).await;
    assert!(after.len() == BROKERS && after.is_disjoint(&before), "{before:?} {after:?}");
}

async fn a_rebalance_moves_replicas_and_its_preview_does_not(test: &TestEnvironment, shell: &Shell<'_>) {
    test.kafka.put_partitions("shop", "c", "t", &[&[0], &[0], &[0]]);
    let replicas = || [0, 1, 2].map(|broker| test.kafka.layout_of("shop", "c").replicas_on(broker));
    let preview = with_operator(test, shell, "odradek rebalance c --dry-run").await.succeeded().stdout;
    assert!(
        preview.starts_with("a rebalance of Cluster c would move 2 partitions and copy 1.9 MiB:\n  t-"),
        "{preview}"
    );
    assert_eq!(replicas(), [3, 0, 0]);

    // The status has the earlier request.
    shell.kubectl("odradek rebalance c --timeout 1s").await.failed(1, "the rebalance of Cluster c is not complete");
    shell.kubectl("odradek rebalance c --dry-run").await.failed(1, "would cancel the rebalance that is in progress");
    let outcome = with_operator(test, shell, "odradek rebalance c --wait -o json").await.json();
    let expected = json!({
        "kind": "Cluster", "name": "c", "namespace": "shop",
        "dryRun": false, "changed": true, "completed": true, "preview": null, "warnings": [],
    });
    assert_eq!((outcome, replicas()), (expected, [1, 1, 1]));
}

async fn a_pause_works_beside_server_side_applies(test: &TestEnvironment, shell: &Shell<'_>) {
    let paused = with_operator(test, shell, "odradek pause c --wait -o json").await.json();
    assert_eq!((&paused["changed"], &paused["warnings"]), (&json!(true), &json!([])));
    assert_eq!(cluster_condition(&test.cluster("c").await, "Paused"), "True/SpecPaused");
    let resume = "spec.paused is true; `kubectl odradek resume c --namespace shop` ends that pause";
    shell.kubectl("odradek restart c").await.failed(1, resume);
    // A manifest without the field neither conflicts with the requests nor ends the pause.
    let applied = apply(test, "kustomize-controller", json!({})).await.unwrap();
    assert_eq!(applied.spec.paused, Some(true));
    with_operator(test, shell, "odradek resume c --wait").await.succeeded();

    // After the pause, a manifest can have either value.
    for value in [true, false] {
        apply(test, "kustomize-controller", json!({"paused": value, "rollout": {"paused": value}})).await.unwrap();
    }
    let run = shell.kubectl("odradek pause c --only rollout").await.succeeded();
    assert_eq!(run.stdout, "Cluster c in namespace shop: rollout paused\n");
    let warning = "warning: Flux applies a manifest of Cluster c that sets spec.rollout.paused;";
    assert!(run.stderr.starts_with(warning), "{run:#?}");
    assert_eq!(test.cluster("c").await.spec.rollout.unwrap().paused, Some(true));
    shell.kubectl("odradek resume c --only rollout").await.succeeded();
}

async fn a_stalled_cluster_ends_the_wait(test: &TestEnvironment, shell: &Shell<'_>) {
    apply(test, "kustomize-controller", json!({"paused": true, "config": {"no.such.setting": 1}})).await.unwrap();
    let run = with_operator(test, shell, "odradek resume c --timeout 170s").await;
    run.failed(1, "it is stalled: InvalidConfig: ");
    run.failed(1, "no.such.setting");
}
