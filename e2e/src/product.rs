// SPDX-License-Identifier: Apache-2.0
//! Installs and uses Odradek as a user does: images, charts, the resources `Cluster` and `Topic`, and their status.

use std::env;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use kube::api::{Api, GetParams, Patch, PatchParams, Request};
use odradek_crds::Cluster as ClusterResource;
use rustix::process::Pid;
use serde_json::{Value, json};

pub use crate::namespaces::{OPERATOR_NAMESPACE, scenario_namespaces};

use crate::cluster::Cluster;
use crate::namespaces::labelled_namespace;
use crate::rights;
use crate::wait::until;

/// The version of this checkout: the tag of its images, and `spec.version`.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The next minor version, or a later one, of the same sources. `make e2e` builds their images.
pub fn later_version(minors: u32) -> String {
    let minor: u32 = env!("CARGO_PKG_VERSION_MINOR").parse().expect("Cargo checks versions");
    format!("{}.{}.0", env!("CARGO_PKG_VERSION_MAJOR"), minor + minors)
}

/// Timeout until a broker is ready, which takes seconds on an idle machine.
pub const READY_TIMEOUT: Duration = Duration::from_mins(3);
/// The API server ends a request after this time too.
const REQUEST_TIMEOUT: Duration = Duration::from_mins(1);

/// The archive of an image of a version, written by `make e2e` or `make images`.
pub fn image_archive(name: &str, version: &str) -> Result<PathBuf> {
    let target =
        env::var_os("CARGO_TARGET_DIR").map_or_else(|| odradek_harness::checkout().join("target"), PathBuf::from);
    let archive = target.join(format!("images/{name}-{version}.tar"));
    ensure!(archive.is_file(), "{} is missing: run make images", archive.display());
    Ok(archive)
}

/// The image archives of the operator and the broker of a version.
pub fn image_archives(version: &str) -> Result<[PathBuf; 2]> {
    Ok([image_archive("odradek-operator", version)?, image_archive("odradek-broker", version)?])
}

/// A chart's folder.
pub fn chart(name: &str) -> PathBuf {
    odradek_harness::checkout().join("charts").join(name)
}

/// Imports the images of the operator and the broker of a version on every node.
pub async fn import_images(cluster: &Cluster, version: &str) -> Result<()> {
    for archive in image_archives(version)? {
        cluster.import(&archive).await?;
    }
    Ok(())
}

/// Installs the CRDs and the operator with Helm, and waits until the operator is ready.
pub async fn install(cluster: &Cluster) -> Result<()> {
    import_images(cluster, VERSION).await?;
    cluster.apply(&labelled_namespace(OPERATOR_NAMESPACE, &[])).await?;
    helm_install(cluster, "odradek-crds", &[]).await?;
    install_operator(cluster, VERSION).await
}

/// Installs this version of the operator, or replaces the installed one, and waits until it is ready.
pub async fn install_operator(cluster: &Cluster, version: &str) -> Result<()> {
    let tag = format!("image.tag={version}");
    helm_install(cluster, "odradek-operator", &["--set", &tag, "--wait", "--timeout", "100s"]).await
}

async fn helm_install(cluster: &Cluster, chart_name: &str, options: &[&str]) -> Result<()> {
    let folder: String = chart(chart_name).display().to_string();
    let mut arguments = vec!["upgrade", "--install", chart_name, &folder, "--namespace", OPERATOR_NAMESPACE];
    arguments.extend(options);
    cluster.helm(&arguments).await?;
    Ok(())
}

/// Deletes the operator's pod, and waits until its successor is the leader.
pub async fn restart_operator(cluster: &Cluster) -> Result<()> {
    let pods = ["-n", OPERATOR_NAMESPACE, "-l", "app.kubernetes.io/name=odradek-operator"];
    let names =
        async || cluster.kubectl(["get", "pods", "-o", "name"].iter().chain(&pods).copied().collect::<Vec<_>>()).await;
    let old = names().await?;
    ensure!(!old.trim().is_empty(), "the operator has no pod");
    cluster.kubectl(["delete", "pod", "--wait"].iter().chain(&pods).copied().collect::<Vec<_>>()).await?;
    until("a new operator is ready", READY_TIMEOUT, async || {
        let ready = ["get", "pods", "-o", "jsonpath={.items[*].status.containerStatuses[*].ready}"];
        let ready = cluster.kubectl(ready.iter().chain(&pods).copied().collect::<Vec<_>>()).await?;
        ensure!(names().await? != old && !ready.is_empty() && !ready.contains("false"), "ready: {ready:?}");
        Ok(())
    })
    .await?;
    let lease_holder = async || -> Result<String> {
        cluster
            .kubectl(["get", "leases", "-n", OPERATOR_NAMESPACE, "-o", "jsonpath={.items[*].spec.holderIdentity}"])
            .await
    };
    let new = names().await?;
    let new = new.trim().trim_start_matches("pod/").to_owned();
    until("the new operator is the leader", Duration::from_mins(2), async || {
        let holder = lease_holder().await?;
        ensure!(holder.contains(&new), "the Lease is held by {holder:?}, not {new:?}");
        Ok(())
    })
    .await
}

/// A Cluster whose brokers have persistent volumes. Several brokers are distributed over the zones of the nodes.
pub fn cluster_manifest(namespace: &str, name: &str, replicas: u32) -> String {
    let rack = if replicas > 1 { "\n  rack: {topologyKey: topology.kubernetes.io/zone}" } else { "" };
    format!(
        r"apiVersion: odradek.dev/v1alpha1
kind: Cluster
metadata: {{name: {name}, namespace: {namespace}}}
spec:
  version: {VERSION}
  replicas: {replicas}{rack}
  listeners:
  - {{name: plain, port: 9092, type: internal}}
  storage:
    type: persistent-claim
    volumes: [{{id: 0, size: 1Gi}}]
"
    )
}

/// Like [`cluster_manifest`], but each volume is a file system of its own, for scenarios that move replicas. The operator
/// leaves a tenth of a file system free, which the disk of this machine may not have.
pub fn cluster_manifest_with_file_systems(namespace: &str, name: &str, replicas: u32) -> String {
    // The API server would write 1024Mi as 1Gi, for which the provisioner creates a folder.
    cluster_manifest(namespace, name, replicas).replace("size: 1Gi", "size: 1000Mi")
}

/// A User of a Cluster in the same namespace, without rules. `authentication` is its type.
pub fn user_manifest(namespace: &str, name: &str, cluster: &str, authentication: &str) -> String {
    format!(
        r"apiVersion: odradek.dev/v1alpha1
kind: User
metadata: {{name: {name}, namespace: {namespace}}}
spec:
  clusterRef: {{name: {cluster}}}
  authentication: {{type: {authentication}}}
"
    )
}

/// A Topic of a Cluster in the same namespace.
pub fn topic_manifest(namespace: &str, name: &str, cluster: &str, partitions: u32) -> String {
    format!(
        r"apiVersion: odradek.dev/v1alpha1
kind: Topic
metadata: {{name: {name}, namespace: {namespace}}}
spec:
  clusterRef: {{name: {cluster}}}
  partitions: {partitions}
"
    )
}

/// A namespace that enforces the restricted Pod Security Standard.
pub fn namespace_manifest(namespace: &str) -> String {
    labelled_namespace(namespace, &["pod-security.kubernetes.io/enforce: restricted"])
}

/// The bootstrap address of a Cluster.
pub fn bootstrap(namespace: &str, name: &str) -> String {
    format!("{name}-bootstrap.{namespace}.svc.cluster.local:9092")
}

/// Fails if the service account has not used all rights of a Role or ClusterRole, except for these. Nothing is checked
/// if another machine runs the API server.
pub fn check_rights(cluster: &Cluster, role: &Value, service_account: &str, exceptions: &[&str]) -> Result<()> {
    let Some(logs) = cluster.component_logs() else { return Ok(()) };
    let mut unused = rights::unused(logs, role, service_account)?;
    unused.retain(|right| !exceptions.contains(&right.as_str()));
    ensure!(unused.is_empty(), "{service_account} has rights that no scenario needs: {}", unused.join(", "));
    Ok(())
}

/// Changes the spec of a Cluster by a merge patch, and returns its new generation.
pub async fn edit_cluster(cluster: &Cluster, namespace: &str, name: &str, spec: Value) -> Result<i64> {
    let clusters: Api<ClusterResource> = Api::namespaced(cluster.client(), namespace);
    let patch = Patch::Merge(json!({"spec": spec}));
    let edited = clusters.patch(name, &PatchParams::default(), &patch).await?;
    edited.metadata.generation.context("the API server gives every Cluster a generation")
}

/// An object as JSON, by the name of its kind for kubectl. Fails if the object does not exist. Waits call this many times
/// a second; with kubectl, each of them would keep a processor busy.
pub async fn object(cluster: &Cluster, namespace: &str, kind: &str, name: &str) -> Result<Value> {
    let (api, plural) = match kind {
        "pod" => ("api/v1", "pods"),
        "pvc" => ("api/v1", "persistentvolumeclaims"),
        "configmap" => ("api/v1", "configmaps"),
        "service" => ("api/v1", "services"),
        "statefulset" => ("apis/apps/v1", "statefulsets"),
        "lease" => ("apis/coordination.k8s.io/v1", "leases"),
        "networkpolicy" => ("apis/networking.k8s.io/v1", "networkpolicies"),
        "role" => ("apis/rbac.authorization.k8s.io/v1", "roles"),
        _ => (
            "apis/odradek.dev/v1alpha1",
            kind.strip_suffix(".odradek.dev").with_context(|| format!("unknown kind {kind}"))?,
        ),
    };
    let request = Request::new(format!("/{api}/namespaces/{namespace}/{plural}")).get(name, &GetParams::default())?;
    let response = tokio::time::timeout(REQUEST_TIMEOUT, cluster.client().request(request)).await;
    response.context("the API server does not respond")?.with_context(|| format!("getting {kind} {name}"))
}

/// The id of the broker that holds the controller Lease.
pub async fn controller(cluster: &Cluster, namespace: &str, name: &str) -> Result<i32> {
    let lease = object(cluster, namespace, "lease", &format!("{name}-controller")).await?;
    let holder = lease["spec"]["holderIdentity"].as_str().unwrap_or_default();
    holder.split('/').next().unwrap_or_default().parse().with_context(|| format!("the Lease is held by {holder:?}"))
}

/// The broker's process in a pod, on this machine.
pub async fn broker_process(cluster: &Cluster, namespace: &str, pod: &str) -> Result<Pid> {
    let object = object(cluster, namespace, "pod", pod).await?;
    let found = cluster.processes_in_pod(object["metadata"]["uid"].as_str().unwrap_or_default(), "odradek-broker");
    let [process] = found[..] else { bail!("one broker is expected in pod {pod}, found the processes {found:?}") };
    Pid::from_raw(process).context("a process id is not 0")
}

/// A condition of an object: (status, reason, message).
pub fn condition(object: &Value, kind: &str) -> Option<(String, String, String)> {
    let conditions = object["status"]["conditions"].as_array()?;
    let found = conditions.iter().find(|condition| condition["type"] == kind)?;
    let text = |field: &str| found[field].as_str().unwrap_or_default().to_owned();
    Some((text("status"), text("reason"), text("message")))
}

/// Fails unless a Cluster is ready with this generation of its spec, has exactly these brokers, and has finished scaling.
pub fn check_settled(cluster: &Value, generation: i64, brokers: &[i64]) -> Result<()> {
    let status = &cluster["status"];
    let listed = status["brokers"].as_array().cloned().unwrap_or_default();
    let ids: Vec<i64> = listed.iter().filter_map(|broker| broker["id"].as_i64()).collect();
    let is_ready = condition(cluster, "Ready").is_some_and(|found| found.0 == "True");
    // `Balanced` need not be true, since it also reports uneven load. Any other reason is a failure to move replicas.
    let rebalance = &status["rebalance"];
    let is_spread = matches!(rebalance["state"].as_str(), Some("Complete" | "Planned"))
        && condition(cluster, "Balanced")
            .is_some_and(|found| found.0 == "True" || rebalance["automatic"]["reason"] == found.1);
    let is_current = status["observedGeneration"].as_i64() >= Some(generation);
    ensure!(
        ids == brokers && is_current && is_ready && is_spread,
        "brokers {ids:?}, conditions {}, rebalance {}",
        status["conditions"],
        status["rebalance"]
    );
    Ok(())
}

/// Waits until a condition of an object has this status, and returns the object.
pub async fn wait_for_condition(
    cluster: &Cluster,
    namespace: &str,
    kind: &str,
    name: &str,
    condition_kind: &str,
    status: &str,
) -> Result<Value> {
    until(&format!("{kind} {name} has {condition_kind}={status}"), READY_TIMEOUT, async || {
        let object = object(cluster, namespace, kind, name).await?;
        let found = condition(&object, condition_kind);
        let generation = object["metadata"]["generation"].as_i64();
        let observed = object["status"]["observedGeneration"].as_i64();
        ensure!(
            found.as_ref().is_some_and(|found| found.0 == status) && observed == generation,
            "the condition is {found:?}, observed generation {observed:?} of {generation:?}"
        );
        Ok(object)
    })
    .await
}

/// Creates a namespace with a Cluster and a Topic, and waits until both are ready.
pub async fn apply_cluster_and_topic(
    cluster: &Cluster,
    namespace: &str,
    name: &str,
    topic: &str,
    partitions: u32,
) -> Result<()> {
    cluster.apply(&namespace_manifest(namespace)).await?;
    cluster.apply(&cluster_manifest(namespace, name, 1)).await?;
    cluster.apply(&topic_manifest(namespace, topic, name, partitions)).await?;
    wait_for_condition(cluster, namespace, "clusters.odradek.dev", name, "Ready", "True").await?;
    wait_for_condition(cluster, namespace, "topics.odradek.dev", topic, "Ready", "True").await?;
    Ok(())
}
