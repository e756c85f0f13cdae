// SPDX-License-Identifier: Apache-2.0
//! Tests of `spec.schemaRegistry` with a real API server and fake brokers. The operator has the permissions of the plain install.

use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{ResourceQuota, Secret, Service};
use kube::api::{DeleteParams, Patch, PatchParams, PostParams};
use odradek_crds::Cluster;
use odradek_e2e::control_plane::ControlPlane;
use odradek_plan::certificates::Certificate;
use odradek_plan::cluster::http_service::ServiceKind::SchemaRegistry;
use serde_json::{Value, json};

use crate::http_services::{self, assert_converged, assert_pod_can_start, file, kinds, make_available, reconcile_user};
use crate::rest_proxy::a_proxy_comes_and_goes_with_its_field;
use crate::scenario::scenario;
use crate::support::{TestEnvironment, until};

const NAME: &str = "c-schema-registry";
const CERTIFICATE: &str = "c-schema-registry-server-tls";
const CONSOLE: &str = "c-console";

#[tokio::test]
#[ignore = "needs an API server: make test-all"]
async fn schema_registry() {
    let plane = ControlPlane::start().await.unwrap();
    let test = http_services::environment(&plane).await;
    test.create::<Cluster>(&http_services::cluster()).await;
    test.kafka.serve(&test.namespace, "c");
    test.reconcile("c").await;
    test.start_fake_pod("c").await;
    edit(&test, json!({"console": {}})).await;
    reconcile_user(&test, CONSOLE).await;

    scenario!(the_field_creates_a_registry(&test));
    scenario!(the_console_restarts_once_its_secret_has_the_registry(&test));
    scenario!(old_pods_keep_their_objects_during_a_rolling_update(&test));
    scenario!(nothing_is_left_after_the_removal(&test));
    scenario!(objects_of_others_are_neither_used_nor_published(&test));
    scenario!(a_proxy_comes_and_goes_with_its_field(&test));
    scenario!(a_refused_certificate_is_no_problem_of_the_brokers(&test));
}

async fn edit(test: &TestEnvironment, spec: Value) -> Option<String> {
    http_services::edit(test, SchemaRegistry, spec).await
}

async fn the_field_creates_a_registry(test: &TestEnvironment) {
    assert_eq!(edit(test, json!({"schemaRegistry": {}})).await.unwrap(), "False/WaitingForUser");
    reconcile_user(test, NAME).await;
    assert_eq!(test.kafka.user_of(&test.namespace, "c", NAME).unwrap().acls.len(), 6);
    assert_eq!(edit(test, json!({})).await.unwrap(), "False/Starting");
    assert_eq!(kinds(test, NAME).await, "Service ServiceAccount NetworkPolicy PodDisruptionBudget User Deployment");

    assert_pod_can_start(test, NAME).await;
    make_available(test, NAME).await;
    assert_eq!(edit(test, json!({})).await.unwrap(), "True/Available");
    assert_converged(test).await;

    // As `kubectl rollout restart` does. The operator must not undo it.
    let restart =
        json!({"spec": {"template": {"metadata": {"annotations": {"kubectl.kubernetes.io/restartedAt": "1"}}}}});
    test.api::<Deployment>().patch(NAME, &PatchParams::default(), &Patch::Merge(restart)).await.unwrap();
    make_available(test, NAME).await;
    assert_converged(test).await;
}

async fn the_console_restarts_once_its_secret_has_the_registry(test: &TestEnvironment) {
    let generation = async || test.api::<Deployment>().get(CONSOLE).await.unwrap().metadata.generation;
    assert_eq!(generation().await, Some(1));
    reconcile_user(test, CONSOLE).await;
    edit(test, json!({})).await;
    assert_eq!(generation().await, Some(2));

    assert_eq!(file(test, CONSOLE, "schema-registry-url").await.unwrap(), "https://c-schema-registry.shop.svc:8081");
    let first = |pem: Option<String>| Certificate::parse_all(&pem.unwrap()).unwrap().remove(0);
    let presented = first(file(test, CERTIFICATE, "tls.crt").await);
    assert!(presented.is_signed_by(&first(file(test, CONSOLE, "schema-registry-ca.crt").await)));
    assert!(presented.hosts.contains("c-schema-registry.shop.svc"));
}

async fn old_pods_keep_their_objects_during_a_rolling_update(test: &TestEnvironment) {
    let plain = json!({"schemaRegistry": {"listener": "plain", "replicas": 3}});
    assert_eq!(edit(test, plain).await.unwrap(), "False/Starting");
    assert!(kinds(test, NAME).await.ends_with("User ConfigMap Deployment"));
    assert!(file(test, CERTIFICATE, "tls.crt").await.is_some());
    make_available(test, NAME).await;
    assert_eq!(edit(test, json!({})).await.unwrap(), "True/Available");
    assert!(kinds(test, NAME).await.ends_with("PodDisruptionBudget ConfigMap Deployment"));
    assert_eq!(file(test, CERTIFICATE, "tls.crt").await, None);
    assert_converged(test).await;
}

async fn nothing_is_left_after_the_removal(test: &TestEnvironment) {
    assert_eq!(edit(test, json!({"schemaRegistry": {"tls": true}})).await.unwrap(), "False/Starting");
    assert_eq!(edit(test, json!({"paused": true, "schemaRegistry": null})).await.unwrap(), "Unknown/Paused");
    assert!(test.cluster("c").await.status.unwrap().schema_registry.is_some());
    assert_eq!(edit(test, json!({"paused": null})).await, None);
    assert_eq!(kinds(test, NAME).await, "");
    assert_eq!(file(test, CERTIFICATE, "tls.crt").await, None);
    reconcile_user(test, CONSOLE).await;
    for key in ["schema-registry-url", "schema-registry-ca.crt", "basic.auth.user.info"] {
        assert_eq!(file(test, CONSOLE, key).await, None);
    }
}

async fn objects_of_others_are_neither_used_nor_published(test: &TestEnvironment) {
    test.create::<Service>(&format!("{{metadata: {{name: {NAME}}}, spec: {{ports: [{{port: 8081}}]}}}}")).await;
    let secret = test.create::<Secret>(&format!("{{metadata: {{name: {CERTIFICATE}}}}}")).await;
    assert_eq!(edit(test, json!({"schemaRegistry": {}})).await.unwrap(), "False/NameTaken");
    assert_eq!(test.cluster("c").await.status.unwrap().schema_registry, None);
    test.api::<Service>().delete(NAME, &DeleteParams::default()).await.unwrap();
    assert_eq!(edit(test, json!({})).await.unwrap(), "False/NameTaken");
    assert_eq!(edit(test, json!({"schemaRegistry": null})).await, None);
    assert_eq!(test.api::<Secret>().get(CERTIFICATE).await.unwrap(), secret);
    test.api::<Secret>().delete(CERTIFICATE, &DeleteParams::default()).await.unwrap();
}

async fn a_refused_certificate_is_no_problem_of_the_brokers(test: &TestEnvironment) {
    test.create::<ResourceQuota>("{metadata: {name: full}, spec: {hard: {secrets: '1'}}}").await;
    let full = Patch::Merge(json!({"status": {"hard": {"secrets": "1"}, "used": {"secrets": "1"}}}));
    test.api::<ResourceQuota>().patch_status("full", &PatchParams::default(), &full).await.unwrap();
    let probe: Secret = serde_json::from_value(json!({"metadata": {"name": "probe"}})).unwrap();
    let dry_run = PostParams { dry_run: true, field_manager: None };
    until("the API server knows the quota", async || test.api::<Secret>().create(&dry_run, &probe).await.err()).await;
    assert_eq!(edit(test, json!({"schemaRegistry": {}})).await.unwrap(), "False/Rejected");
}
