// SPDX-License-Identifier: Apache-2.0
//! Tests of the operator's binary with the permissions of the plain install: leader election between two
//! processes, memory usage, outages of the API server, and the exit code if it cannot start.

#![allow(clippy::unwrap_used)]
#![expect(clippy::print_stdout, reason = "prints measurements")]

mod support;

use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use k8s_openapi::api::apps::v1::{Deployment, StatefulSet};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Namespace, Pod};
use kube::Client;
use kube::api::{Api, DeleteParams, ObjectMeta, Patch, PatchParams, PostParams};
use odradek_crds::{Cluster, Topic, User};
use odradek_e2e::control_plane::ControlPlane;
use odradek_e2e::ports;
use serde_json::json;
use support::plain_install::install;
use support::{small_cluster, until};

/// Maximum private memory of an idle operator, in KiB. Its code adds up to 20 MiB, which the kernel can drop, and more
/// in a build for tests.
const MAX_PRIVATE_KIB: u64 = 10 * 1024;

struct Process {
    child: Child,
    http: u16,
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Process {
    fn start(kubeconfig: &Path, identity: &str, http: u16) -> Self {
        let child = Command::new(env!("CARGO_BIN_EXE_odradek-operator"))
            .args(["run", "--identity", identity, "--http", &format!("127.0.0.1:{http}")])
            .env("KUBECONFIG", kubeconfig)
            .env("RUST_LOG", "warn")
            .env_remove("POD_NAME")
            .env_remove("POD_NAMESPACE")
            .stderr(Stdio::inherit())
            .spawn()
            .unwrap();
        Self { child, http }
    }

    async fn get(&self, path: &str) -> Option<String> {
        use tokio::io::{AsyncReadExt, AsyncWriteExt};
        let mut stream = tokio::net::TcpStream::connect(("127.0.0.1", self.http)).await.ok()?;
        stream
            .write_all(format!("GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n").as_bytes())
            .await
            .ok()?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.ok()?;
        Some(answer)
    }

    fn private_kib(&self) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.child.id())).unwrap();
        let line = status.lines().find(|line| line.starts_with("RssAnon:")).unwrap();
        line.split_whitespace().nth(1).unwrap().parse().unwrap()
    }
}

async fn the_operators_pod_is_admitted_by_the_restricted_policy(client: &Client) {
    let namespaces: Api<Namespace> = Api::all(client.clone());
    let labels = [("pod-security.kubernetes.io/enforce".to_owned(), "restricted".to_owned())].into();
    let restricted = Namespace {
        metadata: ObjectMeta { name: Some("restricted".into()), labels: Some(labels), ..ObjectMeta::default() },
        ..Namespace::default()
    };
    namespaces.create(&PostParams::default(), &restricted).await.unwrap();
    let deployments: Api<Deployment> = Api::namespaced(client.clone(), "odradek-system");
    let template = deployments.get("odradek-operator").await.unwrap().spec.unwrap().template;
    let mut pod = Pod { metadata: template.metadata.unwrap(), spec: template.spec, status: None };
    pod.metadata.name = Some("operator".into());
    // The ServiceAccount is in another namespace, and irrelevant for the policy.
    pod.spec.as_mut().unwrap().service_account_name = None;
    let pods: Api<Pod> = Api::namespaced(client.clone(), "restricted");
    pods.create(&PostParams { dry_run: true, ..PostParams::default() }, &pod).await.unwrap();
}

async fn a_user_waits_for_nothing_when_it_is_deleted(client: &Client) {
    let users: Api<User> = Api::namespaced(client.clone(), "shop");
    let user = "{apiVersion: odradek.dev/v1alpha1, kind: User, metadata: {name: u}, spec: {clusterRef: {name: one}, authentication: {type: scram-sha-512}}}";
    users.create(&PostParams::default(), &serde_yaml::from_str(user).unwrap()).await.unwrap();
    until("the User waits for its Cluster", async || {
        let user = users.get("u").await.unwrap();
        user.status?.conditions.iter().find(|c| c.reason == "ClusterNotAvailable").map(drop)
    })
    .await;
    // As if the brokers had run before.
    let known = Patch::Merge(json!({"status": {"username": "u"}}));
    users.patch_status("u", &PatchParams::default(), &known).await.unwrap();
    assert!(users.delete("u", &DeleteParams::default()).await.unwrap().is_right(), "a finalizer delays the deletion");
}

#[tokio::test]
async fn the_binary_works_with_the_permissions_of_the_plain_install() {
    let plane = ControlPlane::start().await.unwrap();
    let client = plane.client().await.unwrap();
    install(&client).await;
    the_operators_pod_is_admitted_by_the_restricted_policy(&client).await;
    let rights = plane.kubeconfig_for("system:serviceaccount:odradek-system:odradek-operator", None).unwrap();
    let [first_port, second_port] = ports::free().unwrap();
    let mut first = Process::start(&rights, "first", first_port);
    let leases: Api<Lease> = Api::namespaced(client.clone(), "odradek-system");
    let holder = async || {
        let lease = leases.get_opt("odradek-operator").await.unwrap()?;
        lease.spec?.holder_identity
    };
    until("first holds the Lease", async || (holder().await? == "first").then_some(())).await;
    let second = Process::start(&rights, "second", second_port);
    until("second is ready", async || second.get("/readyz").await?.contains("200 OK").then_some(())).await;
    assert!(second.get("/metrics").await.unwrap().contains("odradek_operator_leader 0"));
    assert!(first.get("/metrics").await.unwrap().contains("odradek_operator_leader 1"));

    let namespaces: Api<Namespace> = Api::all(client.clone());
    let shop = Namespace {
        metadata: ObjectMeta { name: Some("shop".into()), ..ObjectMeta::default() },
        ..Namespace::default()
    };
    namespaces.create(&PostParams::default(), &shop).await.unwrap();
    let clusters: Api<Cluster> = Api::namespaced(client.clone(), "shop");
    let topics: Api<Topic> = Api::namespaced(client.clone(), "shop");
    let one: Cluster = serde_yaml::from_str(&small_cluster("one")).unwrap();
    clusters.create(&PostParams::default(), &one).await.unwrap();
    let topic = "{apiVersion: odradek.dev/v1alpha1, kind: Topic, metadata: {name: t}, spec: {clusterRef: {name: one}}}";
    topics.create(&PostParams::default(), &serde_yaml::from_str(topic).unwrap()).await.unwrap();
    let stateful_sets: Api<StatefulSet> = Api::namespaced(client.clone(), "shop");
    until("first reconciles the Cluster", async || stateful_sets.get_opt("one-0").await.unwrap()).await;
    until("the configuration is applied", async || {
        let cluster = clusters.get("one").await.unwrap();
        let status = cluster.status?;
        status.conditions.iter().find(|c| c.type_ == "ConfigurationApplied" && c.status == "True").map(drop)
    })
    .await;
    until("the Topic reports that its Cluster is not available", async || {
        let topic = topics.get("t").await.unwrap();
        topic.status?.conditions.iter().find(|c| c.reason == "ClusterNotAvailable").map(drop)
    })
    .await;
    a_user_waits_for_nothing_when_it_is_deleted(&client).await;
    let private = first.private_kib();
    println!("private memory: leader {private} KiB, standby {} KiB", second.private_kib());
    assert!(private < MAX_PRIVATE_KIB, "{private} KiB of private memory, the limit is {MAX_PRIVATE_KIB}");

    // After a kill the other process acquires the Lease once it has expired.
    first.child.kill().unwrap();
    let killed = Instant::now();
    until("second holds the Lease", async || (holder().await? == "second").then_some(())).await;
    println!("failover after {:?}", killed.elapsed());
    let two: Cluster = serde_yaml::from_str(&small_cluster("two")).unwrap();
    clusters.create(&PostParams::default(), &two).await.unwrap();
    until("second reconciles the next Cluster", async || stateful_sets.get_opt("two-0").await.unwrap()).await;
}

#[tokio::test]
async fn the_process_survives_outages_of_the_api_server() {
    let mut plane = ControlPlane::start().await.unwrap();
    let client = plane.client().await.unwrap();
    install(&client).await;
    plane.stop_api_server();
    let [port] = ports::free().unwrap();
    let mut operator = Process::start(plane.kubeconfig(), "only", port);
    until("the port serves probes", async || operator.get("/livez").await?.contains("200 OK").then_some(())).await;
    assert!(operator.get("/readyz").await.unwrap().contains("503"), "the API server does not run yet");
    plane.start_api_server().await.unwrap();
    let is = async |leader: u8| {
        let expected = format!("odradek_operator_leader {leader}\n");
        operator.get("/metrics").await?.contains(&expected).then_some(())
    };
    until("the operator is the leader", async || is(1).await).await;

    // Longer than the Lease may remain without a renewal.
    plane.stop_api_server();
    until("the operator stops its reconciliations", async || is(0).await).await;
    plane.start_api_server().await.unwrap();
    until("the operator is the leader again", async || is(1).await).await;
    let clusters: Api<Cluster> = Api::namespaced(client.clone(), "odradek-system");
    let cluster: Cluster = serde_yaml::from_str(&small_cluster("one")).unwrap();
    clusters.create(&PostParams::default(), &cluster).await.unwrap();
    until("the Cluster has a status", async || clusters.get("one").await.unwrap().status?.observed_generation).await;
    assert!(operator.child.try_wait().unwrap().is_none(), "the process has ended");
}

#[test]
fn the_operator_fails_without_a_kubernetes_cluster() {
    let begun = Instant::now();
    let output = Command::new(env!("CARGO_BIN_EXE_odradek-operator"))
        .args(["run", "--http", "127.0.0.1:0"])
        .env("KUBECONFIG", "/nonexistent/kubeconfig")
        .env_remove("KUBERNETES_SERVICE_HOST")
        .output()
        .unwrap();
    assert!(!output.status.success());
    assert!(begun.elapsed() < Duration::from_secs(10));
    let text = String::from_utf8_lossy(&output.stderr);
    assert!(text.contains("cannot find a Kubernetes cluster"), "{text}");
}
