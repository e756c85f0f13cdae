// SPDX-License-Identifier: Apache-2.0
//! Tests of the operator's binary with the permissions of the plain install: leader election between two
//! processes, memory usage, outages of the API server, and the exit code if it cannot start.

use std::path::Path;
use std::time::Instant;

use k8s_openapi::api::apps::v1::{Deployment, StatefulSet};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Namespace, Pod};
use kube::Client;
use kube::api::{Api, DeleteParams, ObjectMeta, Patch, PatchParams, PostParams};
use odradek_crds::{Cluster, Topic, User};
use odradek_e2e::control_plane::ControlPlane;
use odradek_harness::{OperatorProcess, http};
use serde_json::json;

use crate::scenario::scenario;
use crate::support::plain_install::install;
use crate::support::{PATIENCE, small_cluster, until};

/// Maximum private memory of an idle operator, in KiB. Its code adds up to 20 MiB, which the kernel can drop, and more
/// in a build for tests. Such a build needs about 10 MiB: 2.5 MiB for relocated tables, 2.3 MiB for stacks, and 4 MiB for the
/// heap. The first two grow with the unoptimised code of each new kind.
const MAX_PRIVATE_KIB: u64 = 11 * 1024;

fn start(kubeconfig: &Path, identity: &str) -> OperatorProcess {
    OperatorProcess::start(env!("CARGO_BIN_EXE_odradek-operator"), kubeconfig, identity).unwrap()
}

async fn get(operator: &OperatorProcess, path: &str) -> Option<http::Response> {
    http::get_async(operator.http, path).await.ok()
}

fn private_kib(operator: &OperatorProcess) -> u64 {
    operator.process.usage().unwrap().private_bytes / 1024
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
#[ignore = "needs an API server: make test-all"]
async fn the_binary_works_with_the_permissions_of_the_plain_install() {
    let plane = ControlPlane::start().await.unwrap();
    let client = plane.client().await.unwrap();
    install(&client).await;
    scenario!(the_operators_pod_is_admitted_by_the_restricted_policy(&client));
    let rights = plane.kubeconfig_for("system:serviceaccount:odradek-system:odradek-operator", None).unwrap();
    let mut first = start(&rights, "first");
    let leases: Api<Lease> = Api::namespaced(client.clone(), "odradek-system");
    let holder = async || {
        let lease = leases.get_opt("odradek-operator").await.unwrap()?;
        lease.spec?.holder_identity
    };
    until("first holds the Lease", async || (holder().await? == "first").then_some(())).await;
    let second = start(&rights, "second");
    until("second is ready", async || (get(&second, "/readyz").await?.status == 200).then_some(())).await;
    assert!(get(&second, "/metrics").await.unwrap().body.contains("odradek_operator_leader 0"));
    until("first leads", async || {
        get(&first, "/metrics").await?.body.contains("odradek_operator_leader 1").then_some(())
    })
    .await;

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
    scenario!(a_user_waits_for_nothing_when_it_is_deleted(&client));
    let private = private_kib(&first);
    println!("private memory: leader {private} KiB, standby {} KiB", private_kib(&second));
    assert!(private < MAX_PRIVATE_KIB, "{private} KiB of private memory, the limit is {MAX_PRIVATE_KIB}");

    // After a kill the other process acquires the Lease once it has expired.
    first.process.kill();
    let killed = Instant::now();
    until("second holds the Lease", async || (holder().await? == "second").then_some(())).await;
    println!("failover after {:?}", killed.elapsed());
    let two: Cluster = serde_yaml::from_str(&small_cluster("two")).unwrap();
    clusters.create(&PostParams::default(), &two).await.unwrap();
    until("second reconciles the next Cluster", async || stateful_sets.get_opt("two-0").await.unwrap()).await;
}

#[tokio::test]
#[ignore = "needs an API server: make test-all"]
async fn the_process_survives_outages_of_the_api_server() {
    let mut plane = ControlPlane::start().await.unwrap();
    let client = plane.client().await.unwrap();
    install(&client).await;
    plane.stop_api_server();
    let mut operator = start(plane.kubeconfig(), "only");
    until("the port serves probes", async || (get(&operator, "/livez").await?.status == 200).then_some(())).await;
    assert_eq!(get(&operator, "/readyz").await.unwrap().status, 503, "the API server does not run yet");
    plane.start_api_server().await.unwrap();
    let is = async |leader: u8| {
        let expected = format!("odradek_operator_leader {leader}\n");
        get(&operator, "/metrics").await?.body.contains(&expected).then_some(())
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
    operator.process.check_running().unwrap();
}

#[test]
fn the_operator_fails_without_a_kubernetes_cluster() {
    let mut operator = start(Path::new("/nonexistent/kubeconfig"), "only");
    assert!(!operator.process.wait(PATIENCE).unwrap().success());
    let text = operator.process.log_tail();
    assert!(text.contains("cannot find a Kubernetes cluster"), "{text}");
}
