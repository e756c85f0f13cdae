// SPDX-License-Identifier: Apache-2.0
//! The only broker of a Cluster is killed (SIGKILL, sent from the node) while clients with default settings write and
//! read: once, and again and again.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use odradek_e2e::clients::Clients;
use odradek_e2e::cluster::Cluster;
use odradek_e2e::load::Load;
use odradek_e2e::wait::until;
use odradek_e2e::{goals, product};
use rustix::process::{Signal, kill_process};

pub(crate) const NAMESPACE: &str = "killed-broker";
const RECORDS_PER_SECOND: u32 = 300;
const REPEATED_NAMESPACE: &str = "repeatedly-killed-broker";
/// Six kills within 5 minutes. Without the operator, the pause before the last restart would be 160 s.
const KILLS: u32 = 6;
const KILL_INTERVAL: Duration = Duration::from_secs(50);
/// Time until clients can write again.
const RETURN_GOAL: Duration = Duration::from_secs(15);

pub(crate) async fn no_acknowledged_record_is_lost(cluster: &Cluster) -> Result<()> {
    product::apply_cluster_and_topic(cluster, NAMESPACE, "kill", "orders", 1).await?;
    let clients = Clients::new(cluster, &product::bootstrap(NAMESPACE, "kill")).await?;
    let mut load = Load::start(&clients, "orders", RECORDS_PER_SECOND).await?;
    load.wait_for(500).await?;

    let restarts = restarts(cluster).await?;
    let broker = product::broker_process(cluster, NAMESPACE, "kill-0-0").await?;
    let killed = Instant::now();
    kill_process(broker, Signal::KILL)?;
    until("the container is restarted", product::READY_TIMEOUT, async || {
        let count = self::restarts(cluster).await?;
        ensure!(count > restarts, "its restart count is {count}");
        Ok(())
    })
    .await?;
    load.wait_for(load.acknowledged() + 500).await?;

    let gaps = load.gaps_since(killed);
    let checked = load.finish().await?;
    println!("  {} records, longest gap {:.2} s", checked.acknowledged.len(), gaps.all.as_secs_f64());
    Ok(())
}

pub(crate) async fn a_repeatedly_killed_broker_returns_soon(cluster: &Cluster) -> Result<()> {
    let namespace = REPEATED_NAMESPACE;
    product::apply_cluster_and_topic(cluster, namespace, "kill", "orders", 1).await?;
    let clients = Clients::new(cluster, &product::bootstrap(namespace, "kill")).await?;
    let mut load = Load::start(&clients, "orders", RECORDS_PER_SECOND).await?;
    load.wait_for(500).await?;
    for number in 1..=KILLS {
        let broker = product::broker_process(cluster, namespace, "kill-0-0").await?;
        let killed = Instant::now();
        kill_process(broker, Signal::KILL)?;
        // Until the last requests from before the kill are answered.
        tokio::time::sleep(Duration::from_secs(1)).await;
        load.wait_for(load.acknowledged() + 100).await?;
        let took = killed.elapsed();
        println!("  kill {number}: records are acknowledged after {:.1} s", took.as_secs_f64());
        goals::check("the time without acknowledgements", took, RETURN_GOAL)?;
        tokio::time::sleep(KILL_INTERVAL.saturating_sub(killed.elapsed())).await;
    }
    let status = product::object(cluster, namespace, "clusters.odradek.dev", "kill").await?["status"].clone();
    let kill = status["brokers"][0]["lastKill"].as_str().unwrap_or_default();
    ensure!(kill.starts_with("killed by signal 9 at"), "the status does not say why: {}", status["brokers"]);
    load.finish().await?;
    Ok(())
}

async fn restarts(cluster: &Cluster) -> Result<i64> {
    let pod = product::object(cluster, NAMESPACE, "pod", "kill-0-0").await?;
    Ok(pod["status"]["containerStatuses"][0]["restartCount"].as_i64().unwrap_or(0))
}
