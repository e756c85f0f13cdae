// SPDX-License-Identifier: Apache-2.0
//! Tests the faults that outage scenarios inject: each affects only its target and can be undone. Needs root; starts no
//! broker.

use std::time::{Duration, Instant};

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::ResourceExt as _;
use kube::api::{Api, DeleteParams, PostParams};
use odradek_e2e::command::system;
use odradek_e2e::cuts::{Member, cut, cut_both};
use odradek_e2e::lease_history::{LeaseHistory, LeaseVersion};
use odradek_e2e::pod_identity::PodIdentity;
use odradek_e2e::site::Site;
use odradek_e2e::{kubeconfig, network};
use serde_json::json;

const TIMEOUT: Duration = Duration::from_secs(30);
/// How long a cut connection has to stay without a response.
const SILENCE: Duration = Duration::from_secs(2);

/// Whether a node reaches the API server within `limit`.
async fn reaches_api_server(site: &Site, node: u8, limit: Duration) -> bool {
    let (host, port) = site.plane.server().trim_start_matches("https://").split_once(':').unwrap();
    let namespace = format!("--net={}", network::node_namespace(node).display());
    let connect = format!("exec 3<>/dev/tcp/{host}/{port}");
    system("nsenter", [&namespace, "timeout", &limit.as_secs().to_string(), "bash", "-c", &connect]).await.is_ok()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root; `make e2e` runs it"]
async fn faults_affect_only_their_target_and_can_be_undone() {
    let mut site = Site::start().await.unwrap();
    cuts(&mut site).await;
    permissions(&site).await;
    leases_and_etcd(&mut site).await;
    site.remove().unwrap();
}

async fn cuts(site: &mut Site) {
    let (broker, control) = (Site::machine_of(0), Site::control());
    assert!(reaches_api_server(site, 1, TIMEOUT).await && reaches_api_server(site, 2, TIMEOUT).await);
    // A connection needs both directions, so a cut of one of them breaks it. Other connections work.
    for (from, to) in [(broker, control), (control, broker)] {
        cut(from, to).await.unwrap();
        assert!(!reaches_api_server(site, 1, SILENCE).await, "{from:?} to {to:?}");
        assert!(reaches_api_server(site, 2, TIMEOUT).await, "{from:?} to {to:?}");
        site.heal().await.unwrap();
        assert!(reaches_api_server(site, 1, TIMEOUT).await, "{from:?} to {to:?}");
    }
    cut_both(Member::Host, control).await.unwrap();
    let client = site.plane.client().await.unwrap();
    let response = tokio::time::timeout(SILENCE, client.apiserver_version()).await;
    assert!(!matches!(response, Ok(Ok(_))), "the host reaches the API server: {response:?}");
    assert!(reaches_api_server(site, 1, TIMEOUT).await);
    site.heal().await.unwrap();
    client.apiserver_version().await.unwrap();
}

/// A broker's token gives access to the Leases of its cluster by name, and to nothing else.
async fn permissions(site: &Site) {
    let folder = site.folder().join("permissions");
    let identity = PodIdentity::create(&site.plane, "permissions", "c", "one", 2, &folder).await.unwrap();
    let token = std::fs::read_to_string(identity.folder().join("token")).unwrap();
    let file = json!({
        "clusters": [{"name": "e2e", "cluster": {
            "server": site.plane.server(), "certificate-authority": identity.folder().join("ca.crt"),
        }}],
        "users": [{"name": "e2e", "user": {"token": token}}],
        "contexts": [{"name": "e2e", "context": {"cluster": "e2e", "user": "e2e"}}],
        "current-context": "e2e",
    });
    let path = folder.join("kubeconfig");
    std::fs::write(&path, file.to_string()).unwrap();
    let leases: Api<Lease> = Api::namespaced(kubeconfig::client(&path).await.unwrap(), identity.namespace());
    let lease = leases.get("c-controller").await.unwrap();
    leases.replace("c-controller", &PostParams::default(), &lease).await.unwrap();
    assert!(leases.get_opt("c-broker-1").await.unwrap().is_none());
    let is_forbidden = |error: kube::Error| matches!(error, kube::Error::Api(status) if status.code == 403);
    assert!(is_forbidden(leases.get("c-broker-2").await.unwrap_err()));
    assert!(is_forbidden(leases.list(&kube::api::ListParams::default()).await.unwrap_err()));
    assert!(is_forbidden(leases.delete("c-controller", &DeleteParams::default()).await.unwrap_err()));
}

/// The Lease history has all versions, also those written while the watch was broken, and detects that etcd was
/// restored.
async fn leases_and_etcd(site: &mut Site) {
    let folder = site.folder().join("history");
    PodIdentity::create(&site.plane, "history", "c", "one", 1, &folder).await.unwrap();
    let client = site.plane.client().await.unwrap();
    let file = folder.join("leases.jsonl");
    let history = LeaseHistory::start(client.clone(), "history", "c", &file).await.unwrap();
    let leases: Api<Lease> = Api::namespaced(client.clone(), "history");
    write(&leases, "0/a", 1).await;
    let maps: Api<ConfigMap> = Api::namespaced(client, "history");
    let map = |name: &str| serde_json::from_value::<ConfigMap>(json!({"metadata": {"name": name}})).unwrap();
    maps.create(&PostParams::default(), &map("before")).await.unwrap();
    let snapshot = site.plane.snapshot_etcd().unwrap();
    maps.create(&PostParams::default(), &map("after")).await.unwrap();
    write(&leases, "1/b", 2).await;
    site.plane.stop_api_server();
    leases.get("c-controller").await.expect_err("the API server is stopped");
    site.plane.start_api_server().await.unwrap();
    write(&leases, "2/c", 3).await;
    history.wait_for("the third holder is seen", TIMEOUT, |version| version.epoch == 3).await.unwrap();
    let epochs: Vec<_> = history.versions().iter().map(|version| version.epoch).collect();
    assert_eq!(epochs, [0, 1, 2, 3]);

    let begun = Instant::now();
    history.expect_restore();
    site.plane.restore_etcd(&snapshot).await.unwrap();
    println!("etcd restored in {:?}", begun.elapsed());
    assert!(maps.get_opt("after").await.unwrap().is_none());
    assert!(maps.get_opt("before").await.unwrap().is_some());
    let is_restored = |version: &LeaseVersion| version.seen > begun && version.epoch == 1;
    history.wait_for("the restored version is seen", TIMEOUT, is_restored).await.unwrap();
    write(&leases, "0/a", 4).await;
    history.wait_for("the repair is seen", TIMEOUT, |version| version.epoch == 4).await.unwrap();
    history.check().unwrap();
    // After the repair only a foreign write may skip an epoch.
    write(&leases, "0/a", 6).await;
    history.wait_for("the skipped epoch is seen", TIMEOUT, |version| version.epoch == 6).await.unwrap();
    assert!(history.check().unwrap_err().to_string().contains("the epoch did not rise by one"));
    history.mark_foreign(&leases.get("c-controller").await.unwrap().resource_version().unwrap());
    history.check().unwrap();
}

async fn write(leases: &Api<Lease>, holder: &str, epoch: i32) {
    let mut lease = leases.get("c-controller").await.unwrap();
    let sequence: i64 = lease.annotations()["odradek.dev/sequence"].parse().unwrap();
    let next = sequence.max(i64::from(epoch) << 32) + 1;
    lease.annotations_mut().insert("odradek.dev/sequence".to_owned(), next.to_string());
    let spec = lease.spec.get_or_insert_default();
    (spec.holder_identity, spec.lease_transitions) = (Some(holder.to_owned()), Some(epoch));
    leases.replace("c-controller", &PostParams::default(), &lease).await.unwrap();
}
