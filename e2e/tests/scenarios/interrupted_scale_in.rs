// SPDX-License-Identifier: Apache-2.0
//! Brokers leave slowly: one of them is killed meanwhile, and the spec is reverted. Then two of three brokers are
//! removed, and the controller Lease is deleted.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use odradek_e2e::clients::Clients;
use odradek_e2e::cluster::Cluster;
use odradek_e2e::product;
use odradek_e2e::wait::until;
use rustix::process::{Signal, kill_process};
use serde_json::{Value, json};

pub(crate) const NAMESPACE: &str = "interrupted";
const NAME: &str = "shrink";
const TOPIC: &str = "orders";
const KIND: &str = "clusters.odradek.dev";
const RECORDS: usize = 20_000;
const RECORD_BYTES: usize = 1000;
/// Timeout of a step, which takes half a minute on an idle machine.
const STEP_TIMEOUT: Duration = Duration::from_mins(4);

pub(crate) async fn an_interrupted_scale_in_loses_nothing(cluster: &Cluster) -> Result<()> {
    cluster.apply(&product::namespace_manifest(NAMESPACE)).await?;
    cluster.apply(&product::cluster_manifest_with_file_systems(NAMESPACE, NAME, 3)).await?;
    // All brokers are to have a share of the topic.
    product::wait_for_condition(cluster, NAMESPACE, KIND, NAME, "Ready", "True").await?;
    let topic = product::topic_manifest(NAMESPACE, TOPIC, NAME, 6);
    cluster.apply(&format!("{topic}  replicas: 2\n")).await?;
    product::wait_for_condition(cluster, NAMESPACE, "topics.odradek.dev", TOPIC, "Ready", "True").await?;
    let clients = Clients::new(cluster, &product::bootstrap(NAMESPACE, NAME)).await?;
    let records: Vec<String> = (0..RECORDS).map(|number| format!("{number:0RECORD_BYTES$}")).collect();
    clients.produce_with_kcat(TOPIC, &records).await?;

    // At this rate the copying would outlast the timeout, so the removal of the throttle has to reach moves in progress.
    let begun = Instant::now();
    let slow = json!({"replicas": 2, "rebalance": {"throttleBytesPerSec": 10_000}});
    product::edit_cluster(cluster, NAMESPACE, NAME, slow).await?;
    until("replicas are being copied", STEP_TIMEOUT, async || {
        let rebalance = rebalance(cluster).await?;
        ensure!(rebalance["partitionsMoving"].as_i64() > Some(0), "status.rebalance is {rebalance}");
        Ok(())
    })
    .await?;
    kill_process(product::broker_process(cluster, NAMESPACE, &format!("{NAME}-2-0")).await?, Signal::KILL)?;
    let left = rebalance(cluster).await?["partitionsRemaining"].as_i64().unwrap_or(0);
    ensure!(left > 0, "the broker was empty before it was killed");
    let generation = product::edit_cluster(cluster, NAMESPACE, NAME, json!({"replicas": 3, "rebalance": null})).await?;
    settled(cluster, generation, &[0, 1, 2]).await?;
    println!("  a killed broker that was to leave stays after all, {:.1} s", begun.elapsed().as_secs_f64());
    check_records(&clients, &records).await?;

    let begun = Instant::now();
    let one =
        ["patch", "topics.odradek.dev", TOPIC, "-n", NAMESPACE, "--type=merge", "-p", "{\"spec\":{\"replicas\":1}}"];
    cluster.kubectl(one).await?;
    product::wait_for_condition(cluster, NAMESPACE, "topics.odradek.dev", TOPIC, "Ready", "True").await?;
    let generation = product::edit_cluster(cluster, NAMESPACE, NAME, json!({"replicas": 1})).await?;
    settled(cluster, generation, &[0]).await?;
    println!("  3 to 1 brokers, {:.1} s", begun.elapsed().as_secs_f64());

    // The remaining broker is the only voter, and writes the Lease again.
    let lease = format!("{NAME}-controller");
    let uid = product::object(cluster, NAMESPACE, "lease", &lease).await?["metadata"]["uid"].clone();
    cluster.kubectl(["delete", "lease", &lease, "-n", NAMESPACE]).await?;
    until("the broker has restored its Lease", STEP_TIMEOUT, async || {
        let found = product::object(cluster, NAMESPACE, "lease", &lease).await?;
        ensure!(found["metadata"]["uid"] != uid, "the Lease still exists");
        Ok(())
    })
    .await?;
    cluster.apply(&product::topic_manifest(NAMESPACE, "after", NAME, 1)).await?;
    product::wait_for_condition(cluster, NAMESPACE, "topics.odradek.dev", "after", "Ready", "True").await?;
    check_records(&clients, &records).await?;
    let role = product::object(cluster, NAMESPACE, "role", &format!("{NAME}-broker")).await?;
    // Brokers create a missing Lease by PUT, which the audit log calls an update.
    let exceptions = ["create coordination.k8s.io/leases"];
    product::check_rights(cluster, &role, &format!("{NAMESPACE}:{NAME}-broker"), &exceptions)
}

async fn rebalance(cluster: &Cluster) -> Result<Value> {
    Ok(product::object(cluster, NAMESPACE, KIND, NAME).await?["status"]["rebalance"].clone())
}

/// Waits until the Cluster has exactly these brokers, and nothing moves.
async fn settled(cluster: &Cluster, generation: i64, brokers: &[i64]) -> Result<()> {
    until("the Cluster has its brokers, and nothing moves", STEP_TIMEOUT, async || {
        product::check_settled(&product::object(cluster, NAMESPACE, KIND, NAME).await?, generation, brokers)
    })
    .await
}

async fn check_records(clients: &Clients<'_>, records: &[String]) -> Result<()> {
    let mut read = clients.read_all(TOPIC).await?;
    read.sort_unstable();
    ensure!(read == records, "{} records were written, and {} others are there", records.len(), read.len());
    Ok(())
}
