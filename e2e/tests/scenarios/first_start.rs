// SPDX-License-Identifier: Apache-2.0
//! The first spec of a Cluster has errors, so none of its brokers has ever started. Each correction has to reach all of
//! them at once, since there is no broker that could give a permission.

use std::time::{Duration, Instant};

use anyhow::Result;
use odradek_e2e::cluster::Cluster;
use odradek_e2e::cluster_history::ClusterHistory;
use odradek_e2e::product;
use serde_json::{Value, json};

pub(crate) const NAMESPACE: &str = "first-start";
const NAME: &str = "fresh";
const BROKERS: u32 = 3;
const TIMEOUT: Duration = Duration::from_mins(3);

pub(crate) async fn a_corrected_spec_reaches_brokers_that_never_started(cluster: &Cluster) -> Result<()> {
    cluster.apply(&product::namespace_manifest(NAMESPACE)).await?;
    let history = ClusterHistory::start(&cluster.client(), NAMESPACE, NAME).await?;
    let manifest = product::cluster_manifest(NAMESPACE, NAME, BROKERS);
    cluster.apply(&format!("{manifest}  image: localhost/odradek-broker:missing\n")).await?;
    all_blocked(&history, "image").await?;

    let begun = Instant::now();
    // Only the brokers notice that the super user has no name.
    let spec = json!({"image": null, "authorization": {"type": "simple", "superUsers": ["User:"]}});
    product::edit_cluster(cluster, NAMESPACE, NAME, spec).await?;
    all_blocked(&history, "super.users").await?;
    println!("  all brokers have the next spec after {:.1} s", begun.elapsed().as_secs_f64());

    let begun = Instant::now();
    let spec = json!({"authorization": null});
    let generation = product::edit_cluster(cluster, NAMESPACE, NAME, spec).await?;
    history.wait_until_ready(generation, TIMEOUT).await?;
    println!("  ready {:.1} s after the correction", begun.elapsed().as_secs_f64());
    history.check()?;
    Ok(())
}

/// Waits until each broker is blocked by a reason that contains `expected`.
async fn all_blocked(history: &ClusterHistory, expected: &str) -> Result<()> {
    let is_blocked = |broker: &Value| broker["blockedBy"].as_str().is_some_and(|reason| reason.contains(expected));
    let all = |object: &Value| {
        let brokers = object["status"]["brokers"].as_array().map(Vec::as_slice).unwrap_or_default();
        brokers.len() == BROKERS as usize && brokers.iter().all(is_blocked)
    };
    history.wait_for(&format!("all brokers are blocked by {expected:?}"), TIMEOUT, all).await?;
    Ok(())
}
