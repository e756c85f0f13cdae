// SPDX-License-Identifier: Apache-2.0
//! Tests of a Capture with a real API server, fake brokers and a fake pod. The operator has the permissions of the plain install.

use std::net::Ipv4Addr;
use std::sync::Arc;

use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::api::{DeleteParams, Patch, PatchParams, PostParams};
use odradek_crds::capture::TableState;
use odradek_crds::{Capture, CaptureStatus, Cluster};
use odradek_e2e::control_plane::ControlPlane;
use odradek_harness::ports;
use odradek_operator::capture;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

use crate::http_services::{self, assert_no_write, file, kinds, reconcile_user};
use crate::scenario::scenario;
use crate::support::{TestEnvironment, condition};

const NAME: &str = "lake-capture";
const SECRET_KEY: &str = "key-of-the-bucket";

/// The status page of the pod.
#[derive(Default)]
struct Page {
    body: String,
    last_request: String,
}

#[tokio::test]
#[ignore = "needs an API server: make test-all"]
async fn captures() {
    let plane = ControlPlane::start().await.unwrap();
    let test = http_services::environment(&plane).await;
    test.create::<Cluster>(&http_services::cluster()).await;
    test.kafka.serve(&test.namespace, "c");
    test.reconcile("c").await;
    test.start_fake_pod("c").await;
    test.reconcile("c").await;
    // The reserved port number makes the address unique on this machine.
    let [[high, low]] = ports::free::<1>().unwrap().map(u16::to_be_bytes);
    let (address, page) = (Ipv4Addr::new(127, high, low, 1), Arc::<Mutex<Page>>::default());
    let server = tokio::spawn(serve(TcpListener::bind((address, 8084)).await.unwrap(), Arc::clone(&page)));

    scenario!(the_pod_waits_for_its_names_secrets_and_user(&test));
    scenario!(the_schema_names_the_field_of_a_contradiction(&test));
    scenario!(the_status_follows_the_report(&test, address, &page));
    scenario!(a_hostile_pod_gets_a_bounded_status(&test, &page));
    scenario!(only_a_secret_that_is_read_once_replaces_the_pod(&test));
    scenario!(a_paused_capture_changes_nothing(&test));
    scenario!(a_listener_without_logins_needs_no_user(&test));
    server.abort();
}

async fn serve(listener: TcpListener, page: Arc<Mutex<Page>>) {
    loop {
        let (mut stream, mut request) = (listener.accept().await.unwrap().0, Vec::new());
        while !request.ends_with(b"\r\n\r\n") && stream.read_buf(&mut request).await.unwrap() > 0 {}
        page.lock().last_request = String::from_utf8(request).unwrap();
        let body = page.lock().body.clone();
        let response = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}", body.len());
        // The operator hangs up on a page that is too large.
        drop(stream.write_all(response.as_bytes()).await);
    }
}

async fn status(test: &TestEnvironment) -> CaptureStatus {
    test.api::<Capture>().get("lake").await.unwrap().status.unwrap()
}

/// Reconciles, and returns the reason of `Ready`.
async fn reconcile(test: &TestEnvironment) -> String {
    let (live, cluster) = (test.api::<Capture>().get("lake").await.unwrap(), test.cluster("c").await);
    Box::pin(capture::reconcile(&live, Some(&cluster), &test.context)).await.unwrap();
    let status = status(test).await;
    let ready = condition(&status.conditions, "Ready");
    println!("{}: {:.300}", ready.reason, ready.message);
    ready.reason.clone()
}

async fn patch(test: &TestEnvironment, spec: Value) -> kube::Result<Capture> {
    test.api::<Capture>().patch("lake", &PatchParams::default(), &Patch::Merge(json!({"spec": spec}))).await
}

async fn edit(test: &TestEnvironment, spec: Value) -> String {
    patch(test, spec).await.unwrap();
    reconcile(test).await
}

async fn generation(test: &TestEnvironment) -> i64 {
    test.api::<Deployment>().get(NAME).await.unwrap().metadata.generation.unwrap()
}

async fn write_secret(test: &TestEnvironment, name: &str, key: &str, value: &str) {
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": {key: value}});
    test.api::<Secret>().patch(name, &PatchParams::apply("test").force(), &Patch::Apply(secret)).await.unwrap();
}

async fn the_pod_waits_for_its_names_secrets_and_user(test: &TestEnvironment) {
    let oauth = json!({"clientId": "lake", "clientSecret": {"name": "catalog", "key": "secret"}});
    let spec = json!({
        "clusterRef": {"name": "c"}, "topics": [{"name": "orders"}],
        "storage": {"url": "s3://lake/shop", "credentialsSecret": "bucket"},
        "catalog": {"url": "https://catalog.example.com", "namespace": "shop", "oauth": oauth},
    });
    test.create::<Capture>(&json!({"metadata": {"name": "lake"}, "spec": spec}).to_string()).await;
    assert_eq!(reconcile(test).await, "NoSchemaRegistry");
    assert_eq!(edit(test, json!({"topics": [{"name": "orders", "value": "Json"}]})).await, "SecretMissing");
    write_secret(test, "bucket", "AWS_SECRET_ACCESS_KEY", SECRET_KEY).await;
    write_secret(test, "catalog", "mistyped", "first-secret").await;
    assert_eq!(reconcile(test).await, "SecretMissing");
    write_secret(test, "catalog", "secret", "first-secret").await;
    assert_eq!(reconcile(test).await, "UserNotReady");
    reconcile_user(test, NAME).await;
    test.create::<Secret>("{metadata: {name: lake-capture-status}, stringData: {token: of-another-program}}").await;
    assert_eq!(reconcile(test).await, "NameTaken");
    test.api::<Secret>().delete("lake-capture-status", &DeleteParams::default()).await.unwrap();
    assert_eq!(reconcile(test).await, "Starting");
    assert_eq!(kinds(test, NAME).await, "ServiceAccount NetworkPolicy User Deployment");
    assert_no_write(test, Box::pin(reconcile(test))).await;
}

async fn the_schema_names_the_field_of_a_contradiction(test: &TestEnvironment) {
    for (spec, expected) in [
        (json!({"clusterRef": {"name": "other"}}), "spec.clusterRef cannot change"),
        (json!({"interval": "13h"}), "spec.interval must be at most 12h"),
        (json!({"format": "Parquet"}), "need spec.format Iceberg"),
        (json!({"maintenance": "External", "retention": "9d"}), "excludes spec.retention"),
        (json!({"mode": "Latest", "retention": "9d"}), "spec.retention needs spec.mode Append"),
        (json!({"maxKeys": 9}), "spec.maxKeys needs spec.mode Latest"),
        (json!({"catalog": {"token": {"name": "catalog", "key": "secret"}}}), "either token or oauth"),
        (json!({"catalog": {"url": "https://user:password@catalog.example.com"}}), "spec.catalog.url"),
        (json!({"storage": {"url": "file:///secrets"}}), "spec.storage.url"),
    ] {
        let refusal = patch(test, spec).await.unwrap_err().to_string();
        assert!(refusal.contains(expected), "{refusal}");
    }
}

async fn the_status_follows_the_report(test: &TestEnvironment, address: Ipv4Addr, page: &Mutex<Page>) {
    // The namespace admits only restricted pods.
    let template = test.api::<Deployment>().get(NAME).await.unwrap().spec.unwrap().template;
    let mut pod = Pod { metadata: template.metadata.unwrap(), spec: template.spec, status: None };
    pod.metadata.name = Some("lake-pod".into());
    test.api::<Pod>().create(&PostParams::default(), &pod).await.unwrap();
    let container = json!({"name": "capture", "ready": true, "restartCount": 0, "image": "i", "imageID": "i", "state": {"running": {}}});
    let running = json!({"status": {"phase": "Running", "podIP": address, "containerStatuses": [container]}});
    test.api::<Pod>().patch_status("lake-pod", &PatchParams::default(), &Patch::Merge(running)).await.unwrap();

    let report = |table: Value| page.lock().body = json!({"tables": [table]}).to_string();
    report(json!({"topic": "orders", "state": "Stopped", "reason": format!("s3://lake/shop rejects {SECRET_KEY}")}));
    assert_eq!(reconcile(test).await, "TableStopped");
    let expected = "s3://lake/shop rejects [hidden]; check spec.storage, and the credentials in its Secret";
    assert_eq!(status(test).await.tables[0].reason.as_deref(), Some(expected));
    let token = file(test, "lake-capture-status", "token").await.unwrap();
    assert!(page.lock().last_request.contains(&format!("Bearer {token}\r\n")));

    report(json!({"topic": "orders", "state": "Running", "lag": 7, "lastCommitMs": 1_800_000_000_123_i64}));
    assert_eq!(reconcile(test).await, "Reconciled");
    assert_eq!(status(test).await.tables[0].lag, Some(7));
    assert_no_write(test, Box::pin(reconcile(test))).await;
}

async fn a_hostile_pod_gets_a_bounded_status(test: &TestEnvironment, page: &Mutex<Page>) {
    let tables = |count: usize, text: &str| {
        let mut table =
            json!({"topic": "t".repeat(249), "state": "Waiting", "lag": i64::MIN, "lastCommitMs": i64::MAX});
        for field in ["reason", "location", "lastBadRecord", "lastGap", "lastDivergence", "maintenanceError"] {
            table[field] = json!(text);
        }
        json!({"tables": vec![table; count]}).to_string()
    };
    for body in ["[".repeat(9999), tables(0, ""), tables(101, ""), tables(1, &"a".repeat(100_000))] {
        page.lock().body = body;
        assert_eq!(reconcile(test).await, "NoReport");
        let table = status(test).await.tables.remove(0);
        assert!(table.state == TableState::Unknown && table.lag.is_none() && table.last_commit.is_some(), "{table:?}");
    }
    page.lock().body = tables(100, &format!("\u{1b}[2J{}", "é".repeat(380)));
    assert_eq!(reconcile(test).await, "TableWaiting");
    let written = json!(status(test).await).to_string();
    assert!(written.len() < 320_000 && !written.contains("\\u001b"), "{} bytes", written.len());
    // The operator can still read such a resource.
    page.lock().body = json!({"tables": [{"topic": "orders", "state": "Running"}]}).to_string();
    assert_eq!(reconcile(test).await, "Reconciled");
}

async fn only_a_secret_that_is_read_once_replaces_the_pod(test: &TestEnvironment) {
    let before = generation(test).await;
    write_secret(test, "bucket", "AWS_SECRET_ACCESS_KEY", "another-key").await;
    assert_eq!((reconcile(test).await, generation(test).await), ("Reconciled".into(), before));
    write_secret(test, "catalog", "secret", "second-secret").await;
    // The former pod says nothing about the new Secret.
    assert_eq!((reconcile(test).await, generation(test).await), ("Starting".into(), before + 1));
    write_secret(test, "catalog", "secret", "first-secret").await;
    assert_eq!(reconcile(test).await, "Reconciled");
}

async fn a_paused_capture_changes_nothing(test: &TestEnvironment) {
    let before = generation(test).await;
    assert_eq!(edit(test, json!({"paused": true, "interval": "5m"})).await, "Reconciled");
    assert_eq!(condition(&status(test).await.conditions, "Paused").status, "True");
    assert_eq!(generation(test).await, before);
    assert_eq!(edit(test, json!({"paused": null})).await, "Starting");
}

async fn a_listener_without_logins_needs_no_user(test: &TestEnvironment) {
    assert_eq!(edit(test, json!({"listener": "plain"})).await, "Starting");
    assert_eq!(kinds(test, NAME).await, "ServiceAccount NetworkPolicy Deployment");
}
