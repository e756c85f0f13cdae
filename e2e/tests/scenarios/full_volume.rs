// SPDX-License-Identifier: Apache-2.0
//! The volume of the only broker is filled while clients with default settings write and read, and then enlarged. The
//! clients go on by themselves. Topics can be created even while the volume is full.

use std::time::Instant;

use anyhow::{Result, ensure};
use odradek_e2e::clients::Clients;
use odradek_e2e::cluster::Cluster;
use odradek_e2e::load::Load;
use odradek_e2e::product;
use serde_json::json;

const NAMESPACE: &str = "full-volume";
const NAME: &str = "small";
const KIND: &str = "clusters.odradek.dev";
/// More than the volume of 200 MiB can hold.
const BALLAST_RECORDS: usize = 400;
const BALLAST_BYTES: usize = 900_000;

pub(crate) async fn a_full_volume_is_enlarged(cluster: &Cluster) -> Result<()> {
    cluster.apply(&product::namespace_manifest(NAMESPACE)).await?;
    cluster.apply(&product::cluster_manifest(NAMESPACE, NAME, 1).replace("1Gi", "200Mi")).await?;
    for topic in ["orders", "ballast"] {
        cluster.apply(&product::topic_manifest(NAMESPACE, topic, NAME, 1)).await?;
        product::wait_for_condition(cluster, NAMESPACE, "topics.odradek.dev", topic, "Ready", "True").await?;
    }
    let clients = Clients::new(cluster, &product::bootstrap(NAMESPACE, NAME)).await?;
    let mut load = Load::start(&clients, "orders", 100).await?;

    let records = vec!["x".repeat(BALLAST_BYTES); BALLAST_RECORDS];
    // The client gives up after this time, so the broker must have filled the volume by then.
    let filled = clients.produce_within("ballast", &records, 20_000).await;
    ensure!(filled.is_err(), "the volume holds more than its size");
    // The operator notices it within 30 s, or at once after a change.
    cluster.kubectl(["annotate", KIND, NAME, "--namespace", NAMESPACE, "example.com/look-now=1"]).await?;
    let object = product::wait_for_condition(cluster, NAMESPACE, KIND, NAME, "DiskNearlyFull", "True").await?;
    let message = product::condition(&object, "DiskNearlyFull").map(|found| found.2).unwrap_or_default();
    ensure!(message.contains("ballast-0"), "the largest partition is not named: {message}");
    println!("  {message}");
    // The rest of the volume is for metadata.
    cluster.apply(&product::topic_manifest(NAMESPACE, "later", NAME, 1)).await?;
    product::wait_for_condition(cluster, NAMESPACE, "topics.odradek.dev", "later", "Ready", "True").await?;

    let (begun, acknowledged) = (Instant::now(), load.acknowledged());
    let larger = json!({"storage": {"volumes": [{"id": 0, "size": "600Mi"}]}});
    let generation = product::edit_cluster(cluster, NAMESPACE, NAME, larger).await?;
    load.wait_for(acknowledged + 500).await?;
    println!("  clients go on {:.1} s after the volume was enlarged", begun.elapsed().as_secs_f64());
    let object = product::wait_for_condition(cluster, NAMESPACE, KIND, NAME, "Ready", "True").await?;
    product::check_settled(&object, generation, &[0])?;
    let checked = load.finish().await?;
    println!("  {} records acknowledged, none lost", checked.acknowledged.len());
    Ok(())
}
