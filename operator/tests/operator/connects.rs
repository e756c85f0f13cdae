// SPDX-License-Identifier: Apache-2.0
//! Tests of a Connect with a real API server, fake brokers and fake pods. The operator has the permissions of the plain install.

use std::sync::Arc;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{Pod, Secret, Service, ServiceAccount};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::{DeleteParams, Patch, PatchParams, PostParams};
use kube::{Resource, ResourceExt};
use odradek_crds::{Cluster, Connect, User};
use odradek_e2e::control_plane::ControlPlane;
use odradek_operator::connect;
use odradek_operator::context::Context;
use odradek_operator::metrics::Metrics;
use odradek_plan::fingerprint;
use serde_json::{Value, json};

use crate::http_services::{self, assert_no_write, file, kinds, reconcile_user};
use crate::scenario::scenario;
use crate::support::{TestEnvironment, condition};

const NAME: &str = "etl-connect";
const WORKER: &str = "etl-connect-0";
const CANARY: &str = "etl-connect-canary";

#[tokio::test]
#[ignore = "needs an API server: make test-all"]
async fn connects() {
    let plane = ControlPlane::start().await.unwrap();
    let mut test = http_services::environment(&plane).await;
    test.create::<Cluster>(&http_services::cluster()).await;
    test.kafka.serve(&test.namespace, "c");
    test.reconcile("c").await;
    test.start_fake_pod("c").await;
    test.reconcile("c").await;

    scenario!(workers_wait_for_their_names_secrets_and_user(&test));
    scenario!(a_correction_replaces_a_pod_that_never_started(&test));
    scenario!(a_newer_operator_writes_nothing(&mut test));
    scenario!(a_wrong_change_reaches_no_worker(&test));
    scenario!(a_changed_secret_restarts_the_workers(&test));
    scenario!(another_listener_reaches_only_the_canary(&test));
    scenario!(a_restored_connect_keeps_its_workers(&test));
    scenario!(a_listener_without_logins_needs_no_user(&test));
    scenario!(a_deleted_stateful_set_returns_with_its_image(&test));
}

/// Reconciles, and returns the reason of `Ready`.
async fn reconcile(test: &TestEnvironment) -> String {
    let connects = test.api::<Connect>();
    let (live, cluster) = (connects.get("etl").await.unwrap(), test.cluster("c").await);
    Box::pin(connect::reconcile(&live, Some(&cluster), &test.context)).await.unwrap();
    let status = connects.get("etl").await.unwrap().status.unwrap();
    let ready = condition(&status.conditions, "Ready");
    println!("{}: {}", ready.reason, ready.message);
    ready.reason.clone()
}

async fn edit(test: &TestEnvironment, spec: Value) -> String {
    test.api::<Connect>().patch("etl", &PatchParams::default(), &Patch::Merge(json!({"spec": spec}))).await.unwrap();
    reconcile(test).await
}

fn plugins(digit: &str) -> Value {
    json!([{"name": "a", "artifacts": [{"url": "https://example.com/a.jar", "sha256": digit.repeat(64)}]}])
}

async fn template_hash(test: &TestEnvironment) -> String {
    fingerprint::of(&json!(test.api::<StatefulSet>().get(NAME).await.unwrap().spec.unwrap().template))
}

async fn has_pod(test: &TestEnvironment, name: &str) -> bool {
    test.api::<Pod>().get_opt(name).await.unwrap().is_some()
}

/// Reports the revision and creates a missing pod, like the controller of StatefulSets.
async fn run_controller(test: &TestEnvironment) {
    let (sets, revision) = (test.api::<StatefulSet>(), template_hash(test).await);
    let live = sets.get(NAME).await.unwrap();
    let status = json!({"status": {"observedGeneration": live.metadata.generation, "updateRevision": revision}});
    sets.patch_status(NAME, &PatchParams::default(), &Patch::Merge(status)).await.unwrap();
    if !has_pod(test, WORKER).await {
        let template = live.spec.clone().unwrap().template;
        let mut pod = Pod { metadata: template.metadata.unwrap(), spec: template.spec, status: None };
        pod.metadata.name = Some(WORKER.into());
        pod.labels_mut().insert("controller-revision-hash".into(), revision);
        pod.owner_references_mut().extend(live.controller_owner_ref(&()));
        test.api::<Pod>().create(&PostParams::default(), &pod).await.unwrap();
    }
}

async fn fail_download(test: &TestEnvironment, pod: &str) {
    let state = json!({"terminated": {"exitCode": 1, "message": "ChecksumMismatch: spec.plugins[0]"}});
    let status = json!({"status": {"initContainerStatuses": [{"name": "plugins", "state": state}]}});
    test.api::<Pod>().patch_status(pod, &PatchParams::default(), &Patch::Merge(status)).await.unwrap();
}

/// Lets the canary succeed, and replaces the worker.
async fn finish_rollout(test: &TestEnvironment) {
    let before = template_hash(test).await;
    test.report_fake_pod_ready(CANARY).await.unwrap();
    assert_eq!(reconcile(test).await, "RollingUpdate");
    assert_ne!(template_hash(test).await, before);
    test.api::<Pod>().delete(WORKER, &DeleteParams::default()).await.unwrap();
    run_controller(test).await;
    assert_eq!(reconcile(test).await, "RollingUpdate");
    assert!(has_pod(test, CANARY).await, "the only ready worker was deleted");
    test.report_fake_pod_ready(WORKER).await.unwrap();
    reconcile(test).await;
    assert_eq!(reconcile(test).await, "Reconciled");
}

async fn workers_wait_for_their_names_secrets_and_user(test: &TestEnvironment) {
    test.create::<Secret>("{metadata: {name: etl-connect-rest}}").await;
    let spec = json!({"clusterRef": {"name": "c"}, "secrets": ["db"], "plugins": plugins("0")});
    test.create::<Connect>(&json!({"metadata": {"name": "etl"}, "spec": spec}).to_string()).await;
    assert_eq!(reconcile(test).await, "NameTaken");
    test.api::<Secret>().delete("etl-connect-rest", &DeleteParams::default()).await.unwrap();
    assert_eq!(reconcile(test).await, "SecretMissing");
    test.create::<Secret>("{metadata: {name: db}, stringData: {password: one}}").await;
    assert_eq!(reconcile(test).await, "UserNotReady");
    reconcile_user(test, NAME).await;
    assert_eq!(edit(test, json!({"template": {"pod": {"securityContext": {"runAsUser": 0}}}})).await, "PodRefused");
    assert_eq!(edit(test, json!({"template": null})).await, "Starting");
    assert_eq!(kinds(test, NAME).await, "Service ServiceAccount NetworkPolicy PodDisruptionBudget User");
    let renamed = Patch::Merge(json!({"spec": {"groupId": "other"}}));
    let refusal = test.api::<Connect>().patch("etl", &PatchParams::default(), &renamed).await.unwrap_err();
    assert!(refusal.to_string().contains("groupId cannot change"), "{refusal}");
}

async fn a_correction_replaces_a_pod_that_never_started(test: &TestEnvironment) {
    run_controller(test).await;
    fail_download(test, WORKER).await;
    assert_eq!(reconcile(test).await, "ChecksumMismatch");
    assert_eq!(edit(test, json!({"plugins": plugins("1")})).await, "Starting");
    run_controller(test).await;
    reconcile(test).await;
    assert!(!has_pod(test, WORKER).await);
    run_controller(test).await;
    test.report_fake_pod_ready(WORKER).await.unwrap();
    assert_eq!(reconcile(test).await, "Reconciled");
}

async fn a_newer_operator_writes_nothing(test: &mut TestEnvironment) {
    let (client, mut settings) = (test.context.client.clone(), test.context.settings.clone());
    (settings.version, settings.console_repository) = ("9.0.0".into(), "example.com/odradek".into());
    test.context =
        Arc::new(Context::new(client, Arc::clone(&test.context.kafka), settings, Metrics::default(), "test"));
    assert_eq!(assert_no_write(test, Box::pin(reconcile(test))).await, "Reconciled");
}

async fn a_wrong_change_reaches_no_worker(test: &TestEnvironment) {
    let before = template_hash(test).await;
    assert_eq!(edit(test, json!({"plugins": plugins("2")})).await, "RollingUpdate");
    fail_download(test, CANARY).await;
    assert_eq!(reconcile(test).await, "ChecksumMismatch");
    assert_no_write(test, Box::pin(reconcile(test))).await;
    for evicted in [&[WORKER][..], &[CANARY], &[WORKER, CANARY]] {
        for pod in evicted {
            test.api::<Pod>().delete(pod, &DeleteParams::default()).await.unwrap();
        }
        reconcile(test).await;
        run_controller(test).await;
        reconcile(test).await;
        assert_eq!(template_hash(test).await, before, "after the eviction of {evicted:?}");
        test.report_fake_pod_ready(WORKER).await.unwrap();
    }
    assert_eq!(edit(test, json!({"plugins": plugins("1"), "secrets": ["none"]})).await, "SecretMissing");
    assert!(!has_pod(test, CANARY).await);
    for replicas in [3, 1] {
        let scale = Patch::Merge(json!({"spec": {"replicas": replicas}}));
        test.api::<Connect>().patch_scale("etl", &PatchParams::default(), &scale).await.unwrap();
        reconcile(test).await;
        assert_eq!(test.api::<StatefulSet>().get(NAME).await.unwrap().spec.unwrap().replicas, Some(replicas));
    }
    run_controller(test).await;
    assert_eq!(edit(test, json!({"secrets": ["db"]})).await, "Reconciled");
    assert_eq!(template_hash(test).await, before);
}

async fn a_changed_secret_restarts_the_workers(test: &TestEnvironment) {
    let changed = Patch::Merge(json!({"stringData": {"password": "two"}}));
    test.api::<Secret>().patch("db", &PatchParams::default(), &changed).await.unwrap();
    assert_eq!(edit(test, json!({"paused": true})).await, "Reconciled");
    assert!(!has_pod(test, CANARY).await);
    assert_eq!(edit(test, json!({"paused": null})).await, "RollingUpdate");
    finish_rollout(test).await;
}

async fn another_listener_reaches_only_the_canary(test: &TestEnvironment) {
    assert_eq!(edit(test, json!({"listener": "first"})).await, "RollingUpdate");
    assert!(has_pod(test, CANARY).await);
    reconcile_user(test, NAME).await;
    assert_eq!(file(test, NAME, "bootstrap-servers").await.unwrap(), "c-bootstrap.shop.svc:9094");
    edit(test, json!({"listener": null})).await;
    assert_eq!(reconcile(test).await, "Reconciled");
}

async fn a_restored_connect_keeps_its_workers(test: &TestEnvironment) {
    let (params, orphan) = (PatchParams::default(), Patch::Merge(json!({"metadata": {"ownerReferences": null}})));
    test.api::<Secret>().patch("etl-connect-rest", &params, &orphan).await.unwrap();
    test.api::<Service>().patch(NAME, &params, &orphan).await.unwrap();
    test.api::<ServiceAccount>().patch(NAME, &params, &orphan).await.unwrap();
    test.api::<NetworkPolicy>().patch(NAME, &params, &orphan).await.unwrap();
    test.api::<PodDisruptionBudget>().patch(NAME, &params, &orphan).await.unwrap();
    test.api::<User>().patch(NAME, &params, &orphan).await.unwrap();
    test.api::<StatefulSet>().patch(NAME, &params, &orphan).await.unwrap();
    let (connects, before) = (test.api::<Connect>(), template_hash(test).await);
    let copy = Connect::new("etl", connects.get("etl").await.unwrap().spec);
    connects.delete("etl", &DeleteParams::default()).await.unwrap();
    let restored = connects.create(&PostParams::default(), &copy).await.unwrap();
    reconcile(test).await;
    run_controller(test).await;
    assert_eq!(reconcile(test).await, "Reconciled");
    assert_eq!(template_hash(test).await, before);
    assert_eq!(test.api::<StatefulSet>().get(NAME).await.unwrap().owner_references()[0].uid, restored.uid().unwrap());
}

async fn a_deleted_stateful_set_returns_with_its_image(test: &TestEnvironment) {
    let of_older_operator = Patch::Merge(json!({"status": {"image": "apache/kafka:1"}}));
    test.api::<Connect>().patch_status("etl", &PatchParams::default(), &of_older_operator).await.unwrap();
    test.api::<StatefulSet>().delete(NAME, &DeleteParams::default()).await.unwrap();
    assert_eq!(edit(test, json!({"secrets": ["none"]})).await, "SecretMissing");
    edit(test, json!({"secrets": ["db"]})).await;
    let live = json!(test.api::<StatefulSet>().get(NAME).await.unwrap());
    assert_eq!(live["spec"]["template"]["spec"]["containers"][0]["image"], "apache/kafka:1");
}

async fn a_listener_without_logins_needs_no_user(test: &TestEnvironment) {
    assert_eq!(edit(test, json!({"listener": "plain"})).await, "RollingUpdate");
    assert!(kinds(test, NAME).await.contains("User"), "the running worker has lost its account");
    finish_rollout(test).await;
    assert!(!kinds(test, NAME).await.contains("User"));
}
