// SPDX-License-Identifier: Apache-2.0
//! A node with a broker and its volume is permanently lost, while clients with default settings write and read. The
//! operator says which commands help. No later scenario can use that node.

use std::time::Instant;

use anyhow::{Context, Result, ensure};
use odradek_e2e::clients::Clients;
use odradek_e2e::cluster::Cluster;
use odradek_e2e::load::Load;
use odradek_e2e::product;
use odradek_e2e::wait::until;
use rustix::process::{Signal, kill_process};

const NAMESPACE: &str = "lost-node";
const NAME: &str = "node";
const TOPIC: &str = "orders";
const KIND: &str = "clusters.odradek.dev";
const NODE: &str = "node-3";

pub(crate) async fn a_broker_returns_from_a_lost_node(cluster: &Cluster) -> Result<()> {
    // The previous scenario leaves 200 Clusters behind, whose deletion keeps the control plane busy for minutes.
    until("the namespace of the previous scenario is deleted", 5 * product::READY_TIMEOUT, async || {
        let left = cluster.kubectl(["get", "namespace", "many", "--ignore-not-found", "-o", "name"]).await?;
        ensure!(left.trim().is_empty(), "{left} still exists");
        Ok(())
    })
    .await?;
    cluster.apply(&product::namespace_manifest(NAMESPACE)).await?;
    // Without zones, since this node is the only one in its zone.
    let manifest = product::cluster_manifest(NAMESPACE, NAME, 3);
    let without_zones: Vec<&str> = manifest.lines().filter(|line| !line.starts_with("  rack:")).collect();
    cluster.apply(&without_zones.join("\n")).await?;
    let topic = product::topic_manifest(NAMESPACE, TOPIC, NAME, 6);
    cluster.apply(&format!("{topic}  replicas: 3\n  config: {{min.insync.replicas: 2}}\n")).await?;
    product::wait_for_condition(cluster, NAMESPACE, KIND, NAME, "Ready", "True").await?;
    product::wait_for_condition(cluster, NAMESPACE, "topics.odradek.dev", TOPIC, "Ready", "True").await?;
    let clients = Clients::new(cluster, &product::bootstrap(NAMESPACE, NAME)).await?;
    let load = Load::start(&clients, TOPIC, 100).await?;

    let on_node = format!("spec.nodeName={NODE}");
    let pods = cluster.kubectl(["get", "pods", "-n", NAMESPACE, "--field-selector", &on_node, "-o", "name"]).await?;
    let pod = pods.trim().strip_prefix("pod/").context("no broker on the node")?.to_owned();
    let broker: i32 = pod.split('-').nth(1).context("unexpected name")?.parse()?;
    let process = product::broker_process(cluster, NAMESPACE, &pod).await?;
    let begun = Instant::now();
    cluster.lose_node(NODE).await?;
    kill_process(process, Signal::KILL)?;
    // Kubernetes does the same after five minutes.
    cluster.kubectl(["delete", "pod", &pod, "-n", NAMESPACE, "--grace-period=1", "--wait=false"]).await?;

    let object = product::wait_for_condition(cluster, NAMESPACE, KIND, NAME, "NodeLost", "True").await?;
    let (_, _, message) = product::condition(&object, "NodeLost").context("no NodeLost")?;
    println!("  after {:.1} s: {message}", begun.elapsed().as_secs_f64());
    let command = message.split("run: kubectl ").nth(1).context("the condition names no command")?;
    cluster.kubectl(command.split_whitespace()).await?;
    let release = format!("odradek.dev/release-volume={broker}");
    cluster.kubectl(["annotate", KIND, NAME, "-n", NAMESPACE, &release]).await?;
    until("the broker has returned on another node", product::READY_TIMEOUT, async || {
        let found = product::object(cluster, NAMESPACE, "pod", &pod).await?;
        ensure!(found["spec"]["nodeName"].as_str().is_some_and(|node| node != NODE), "{}", found["status"]);
        let ready = product::condition(&product::object(cluster, NAMESPACE, KIND, NAME).await?, "Ready");
        ensure!(ready.as_ref().is_some_and(|ready| ready.0 == "True"), "Ready is {ready:?}");
        Ok(())
    })
    .await?;
    println!("  the broker is back in sync on another node after {:.1} s", begun.elapsed().as_secs_f64());
    let checked = load.finish().await?;
    println!("  {} records acknowledged, none lost", checked.acknowledged.len());
    Ok(())
}
