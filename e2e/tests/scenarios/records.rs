// SPDX-License-Identifier: Apache-2.0
//! Unchanged clients write and read records of a new Cluster, and read them again after the Cluster resource was
//! deleted and created again.

use std::time::Duration;

use anyhow::{Result, ensure};
use odradek_e2e::clients::Clients;
use odradek_e2e::cluster::Cluster;
use odradek_e2e::product;
use odradek_e2e::wait::until;

pub(crate) const NAMESPACE: &str = "records";

pub(crate) async fn records_outlive_the_cluster_resource(cluster: &Cluster) -> Result<()> {
    cluster.apply(&product::namespace_manifest(NAMESPACE)).await?;
    let objects =
        [product::topic_manifest(NAMESPACE, "orders", "first", 3), product::cluster_manifest(NAMESPACE, "first", 1)];
    cluster.apply(&objects.join("---\n")).await?;
    for (kind, name) in [("clusters.odradek.dev", "first"), ("topics.odradek.dev", "orders")] {
        // No broker can be ready so soon after the apply.
        let object = product::object(cluster, NAMESPACE, kind, name).await?;
        let ready = product::condition(&object, "Ready");
        ensure!(
            ready.as_ref().is_some_and(|ready| ready.0 != "True"),
            "{kind} {name} has Ready {ready:?} right after its creation"
        );
    }
    product::wait_for_condition(cluster, NAMESPACE, "clusters.odradek.dev", "first", "Ready", "True").await?;
    let clients = Clients::new(cluster, &product::bootstrap(NAMESPACE, "first")).await?;
    // Ready means that clients can connect now.
    odradek_e2e::command::output(clients.kcat(&["-L"])?, Duration::from_mins(1)).await?;
    product::wait_for_condition(cluster, NAMESPACE, "topics.odradek.dev", "orders", "Ready", "True").await?;

    let by_java: Vec<String> = (0..500).map(|number| format!("java-{number}-{}", "j".repeat(number % 300))).collect();
    let by_kcat: Vec<String> = (0..500).map(|number| format!("kcat-{number}-{}", "k".repeat(number % 300))).collect();
    clients.produce_with_java("orders", &by_java).await?;
    clients.produce_with_kcat("orders", &by_kcat).await?;
    let written = sorted(by_java.into_iter().chain(by_kcat).collect());

    // The second run of a group continues where the first ended.
    let mut java = clients.consume_with_java("orders", "java", 400).await?;
    java.extend(clients.consume_with_java("orders", "java", 600).await?);
    ensure!(sorted(java) == written, "the group of the Java client read other records than were written");
    let kcat = clients.consume_with_kcat("orders", "kcat", 1000).await?;
    ensure!(sorted(kcat) == written, "the group of kcat read other records than were written");

    let volume = volume_of(cluster).await?;
    cluster.kubectl(["delete", "clusters.odradek.dev", "first", "-n", NAMESPACE, "--timeout=60s"]).await?;
    until("the broker's objects are deleted", product::READY_TIMEOUT, async || {
        let left = cluster.kubectl(["get", "pods,statefulsets,services", "-n", NAMESPACE, "-o", "name"]).await?;
        ensure!(left.trim().is_empty(), "remaining objects: {left}");
        Ok(())
    })
    .await?;
    ensure!(volume_of(cluster).await? == volume, "the volume was deleted with the Cluster");
    product::wait_for_condition(cluster, NAMESPACE, "topics.odradek.dev", "orders", "Ready", "False").await?;

    cluster.apply(&product::cluster_manifest(NAMESPACE, "first", 1)).await?;
    product::wait_for_condition(cluster, NAMESPACE, "clusters.odradek.dev", "first", "Ready", "True").await?;
    product::wait_for_condition(cluster, NAMESPACE, "topics.odradek.dev", "orders", "Ready", "True").await?;
    ensure!(volume_of(cluster).await? == volume, "the new Cluster does not have the old volume");
    ensure!(sorted(clients.read_all("orders").await?) == written, "records are missing");
    // The committed offsets exist too, so the group reads only the new record.
    let more = vec!["after the re-creation".to_owned()];
    clients.produce_with_kcat("orders", &more).await?;
    ensure!(
        clients.consume_with_java("orders", "java", 1).await? == more,
        "the group did not continue at its committed offset"
    );
    Ok(())
}

async fn volume_of(cluster: &Cluster) -> Result<String> {
    let claim = product::object(cluster, NAMESPACE, "pvc", "data-first-0").await?;
    Ok(claim["spec"]["volumeName"].to_string())
}

fn sorted(mut lines: Vec<String>) -> Vec<String> {
    lines.sort_unstable();
    lines
}
