// SPDX-License-Identifier: Apache-2.0
//! The operator is updated twice, to successive minor versions. Clusters of each supported version stay ready, and no
//! broker restarts. Then the brokers are updated, and return.

use anyhow::{Context, Result, ensure};
use odradek_e2e::cluster::Cluster;
use odradek_e2e::cluster_history::ClusterHistory;
use odradek_e2e::product;
use serde_json::{Value, json};

const NAMESPACE: &str = "versions";
const KIND: &str = "clusters.odradek.dev";
/// Its version is in the manifest.
const FIXED: &str = "fixed";
/// It keeps the version with which it was created.
const FLOATING: &str = "floating";

pub(crate) async fn updates_of_the_operator_restart_no_broker(cluster: &Cluster) -> Result<()> {
    let versions = [product::VERSION.to_owned(), product::later_version(1), product::later_version(2)];
    for version in &versions[1..] {
        product::import_images(cluster, version).await?;
    }
    let outcome = update_twice(cluster, &versions).await;
    // Later scenarios use the first version.
    product::install_operator(cluster, product::VERSION).await?;
    outcome
}

async fn update_twice(cluster: &Cluster, versions: &[String; 3]) -> Result<()> {
    product::install_operator(cluster, &versions[0]).await?;
    cluster.apply(&product::namespace_manifest(NAMESPACE)).await?;
    cluster.apply(&product::cluster_manifest(NAMESPACE, FIXED, 1)).await?;
    let fixed = ClusterHistory::start(&cluster.client(), NAMESPACE, FIXED).await?;
    fixed.wait_until_ready(1, product::READY_TIMEOUT).await?;

    let before = pods(cluster).await?;
    product::install_operator(cluster, &versions[1]).await?;
    // A new Cluster is ready only after the new operator has seen the others.
    let manifest = product::cluster_manifest(NAMESPACE, FLOATING, 1);
    let without_version: Vec<&str> = manifest.lines().filter(|line| !line.starts_with("  version:")).collect();
    cluster.apply(&without_version.join("\n")).await?;
    expect(cluster, FLOATING, &versions[1], None).await?;
    expect(cluster, FIXED, &versions[0], Some(&versions[1])).await?;
    ensure!(pods(cluster).await?.starts_with(&before), "the update of the operator restarted a broker");

    for version in [&versions[1], &versions[0], &versions[1]] {
        let generation = product::edit_cluster(cluster, NAMESPACE, FIXED, json!({"version": version})).await?;
        fixed.wait_until_ready(generation, product::READY_TIMEOUT).await?;
        expect(cluster, FIXED, version, Some(&versions[1]).filter(|newest| *newest != version)).await?;
    }

    let before = pods(cluster).await?;
    product::install_operator(cluster, &versions[2]).await?;
    for name in [FIXED, FLOATING] {
        expect(cluster, name, &versions[1], Some(&versions[2])).await?;
    }
    ensure!(pods(cluster).await? == before, "the second update of the operator restarted a broker");
    let checked = fixed.check()?;
    println!("  Ready=True was never too early in {checked} versions of the status");
    Ok(())
}

/// Waits until a Cluster is ready with this version, and its status names this newer one.
async fn expect(cluster: &Cluster, name: &str, version: &str, newer: Option<&String>) -> Result<()> {
    let condition = if newer.is_some() { "UpgradeAvailable" } else { "Ready" };
    let object = product::wait_for_condition(cluster, NAMESPACE, KIND, name, condition, "True").await?;
    let (ready, _, problem) = product::condition(&object, "Ready").context("no condition")?;
    ensure!(ready == "True", "{name} is not ready: {problem}");
    ensure!(object["status"]["version"] == version, "{name} has version {}", object["status"]["version"]);
    let found = product::condition(&object, "UpgradeAvailable").map(|found| found.2);
    let is_named = found.as_ref().zip(newer).is_some_and(|(message, newer)| message.contains(newer.as_str()));
    ensure!(is_named || found.is_none() && newer.is_none(), "{name}: {found:?}, expected {newer:?}");
    Ok(())
}

/// The uids and restarts of all pods, in the order of their names.
async fn pods(cluster: &Cluster) -> Result<String> {
    let list = cluster.kubectl(["get", "pods", "-n", NAMESPACE, "--sort-by=.metadata.name", "-o", "json"]).await?;
    let list: Value = serde_json::from_str(&list)?;
    let describe =
        |pod: &Value| format!("{}/{} ", pod["metadata"]["uid"], pod["status"]["containerStatuses"][0]["restartCount"]);
    Ok(list["items"].as_array().context("a list")?.iter().map(describe).collect())
}
