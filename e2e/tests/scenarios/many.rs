// SPDX-License-Identifier: Apache-2.0
//! One operator with the memory limit of the chart manages a healthy Cluster with thousands of Topics and Users beside many
//! Clusters that cannot be scheduled. These do not delay the healthy one.

use std::fmt::Write as _;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use odradek_e2e::cluster::Cluster;
use odradek_e2e::goals;
use odradek_e2e::product::{self, OPERATOR_NAMESPACE};
use odradek_e2e::wait::until;
use serde_json::Value;

const NAMESPACE: &str = "many";
const HEALTHY: &str = "healthy";
const FAILING: usize = 199;
const RESOURCES: usize = 2000;
/// Timeout of a phase. Each takes a few minutes at most on two cores, most of it in the API server.
const TIMEOUT: Duration = Duration::from_mins(20);
/// Time from the creation of their Cluster until all Topics and Users are ready.
const ALL_READY_GOAL: Duration = Duration::from_mins(1);
/// Time until a new Topic is ready.
const NEW_TOPIC_GOAL: Duration = Duration::from_secs(2);
/// A list of all Topics or Users costs the API server and kubectl about a second.
const LIST_INTERVAL: Duration = Duration::from_secs(5);
/// The limit in the chart's values.
const MAX_MEMORY_KIB: u64 = 128 * 1024;

pub(crate) async fn failing_clusters_delay_no_other(cluster: &Cluster) -> Result<()> {
    cluster.apply(&product::namespace_manifest(NAMESPACE)).await?;
    let begun = Instant::now();
    let mut manifests = String::new();
    for number in 0..RESOURCES {
        writeln!(manifests, "{}---", product::topic_manifest(NAMESPACE, &format!("t-{number}"), HEALTHY, 1))?;
        writeln!(
            manifests,
            "{}---",
            product::user_manifest(NAMESPACE, &format!("u-{number}"), HEALTHY, "scram-sha-512")
        )?;
    }
    apply_all(cluster, &manifests).await?;
    wait_for_all(cluster, "False").await?;
    println!("  {RESOURCES} Topics and {RESOURCES} Users wait for their Cluster after {:.0?}", begun.elapsed());

    let begun = Instant::now();
    let listener = "listeners:\n  - {name: scram, port: 9093, type: internal, authentication: {type: scram-sha-512}}";
    cluster.apply(&product::cluster_manifest(NAMESPACE, HEALTHY, 1).replace("listeners:", listener)).await?;
    wait_for_all(cluster, "True").await?;
    println!("  all are ready {:.0?} after the creation of their Cluster", begun.elapsed());
    goals::check("the time until all resources are ready", begun.elapsed(), ALL_READY_GOAL)?;
    count_writes(cluster).await?;

    let begun = Instant::now();
    let mut manifests = String::new();
    for number in 0..FAILING {
        let manifest = product::cluster_manifest(NAMESPACE, &format!("failing-{number}"), 1);
        write!(manifests, "{manifest}  template: {{pod: {{nodeSelector: {{disk: none}}}}}}\n---\n")?;
    }
    apply_all(cluster, &manifests).await?;
    wait_for(cluster, "clusters.odradek.dev", "False", FAILING).await?;
    println!("  {FAILING} Clusters that cannot be scheduled have their status after {:.0?}", begun.elapsed());

    for number in 0..5 {
        let took = time_for_a_new_topic(cluster, &format!("new-{number}")).await?;
        goals::check("the time for a new Topic", took, NEW_TOPIC_GOAL)?;
    }
    check_memory(cluster).await?;

    // A new operator checks all resources, and a new one must not wait for that.
    product::restart_operator(cluster).await?;
    println!("  after a restart of the operator:");
    goals::check("the time for a new Topic", time_for_a_new_topic(cluster, "after-restart").await?, NEW_TOPIC_GOAL)?;
    check_memory(cluster).await
}

/// Waits until the condition `Ready` of all Topics and Users has this status.
async fn wait_for_all(cluster: &Cluster, status: &str) -> Result<()> {
    wait_for(cluster, "topics.odradek.dev", status, RESOURCES).await?;
    wait_for(cluster, "users.odradek.dev", status, RESOURCES).await
}

async fn wait_for(cluster: &Cluster, kind: &str, status: &str, expected: usize) -> Result<()> {
    until(&format!("Ready of {expected} {kind} is {status}"), TIMEOUT, async || {
        let ready = "jsonpath={.items[*].status.conditions[?(@.type==\"Ready\")].status}";
        let ready = cluster.kubectl(["get", kind, "-n", NAMESPACE, "-o", ready]).await?;
        let count = ready.split_whitespace().filter(|found| *found == status).count();
        if count < expected {
            tokio::time::sleep(LIST_INTERVAL).await;
        }
        ensure!(count >= expected, "only {count}");
        Ok(())
    })
    .await
}

/// Prints how often the operator writes for a new Topic, and for a new User.
async fn count_writes(cluster: &Cluster) -> Result<()> {
    let so_far = async || {
        let metrics = cluster.kubectl(["get", "--raw", "/metrics"]).await?;
        let has = |line: &str, label: &str, values: &[&str]| {
            values.iter().any(|value| line.contains(&format!(",{label}=\"{value}\"")))
        };
        let writes = metrics.lines().filter(|line| {
            line.starts_with("apiserver_request_total{")
                && has(line, "resource", &["topics", "users", "secrets", "events"])
                && has(line, "verb", &["POST", "PUT", "PATCH", "APPLY"])
        });
        writes.map(|line| Ok(line.rsplit(' ').next().unwrap_or_default().parse::<u64>()?)).sum::<Result<u64>>()
    };
    for (kind, manifest, goal) in [
        ("topics.odradek.dev", product::topic_manifest(NAMESPACE, "counted", HEALTHY, 1), 1),
        ("users.odradek.dev", product::user_manifest(NAMESPACE, "counted", HEALTHY, "scram-sha-512"), 3),
    ] {
        let before = so_far().await?;
        apply_all(cluster, &manifest).await?;
        product::wait_for_condition(cluster, NAMESPACE, kind, "counted", "Ready", "True").await?;
        // One of them is the creation.
        let writes = so_far().await? - before - 1;
        println!("  writes for one of {kind}: {writes}");
        goals::check("the number of writes", writes, goal)?;
    }
    Ok(())
}

async fn time_for_a_new_topic(cluster: &Cluster, name: &str) -> Result<Duration> {
    let begun = Instant::now();
    cluster.apply(&product::topic_manifest(NAMESPACE, name, HEALTHY, 1)).await?;
    product::wait_for_condition(cluster, NAMESPACE, "topics.odradek.dev", name, "Ready", "True").await?;
    println!("  a new Topic is ready after {:.1} s", begun.elapsed().as_secs_f64());
    Ok(begun.elapsed())
}

async fn check_memory(cluster: &Cluster) -> Result<()> {
    let memory = operator_memory_kib(cluster).await?;
    println!("  the operator has used at most {} MiB", memory / 1024);
    goals::check("the operator's memory in KiB", memory, MAX_MEMORY_KIB)
}

/// Applies a large manifest, which takes longer than other commands.
async fn apply_all(cluster: &Cluster, manifests: &str) -> Result<()> {
    let file = tempfile::NamedTempFile::new()?;
    std::fs::write(file.path(), manifests)?;
    let mut command = cluster.kubectl_command(["create", "--save-config=false", "-f"])?;
    command.arg(file.path());
    odradek_e2e::command::output(command, TIMEOUT).await.map(drop)
}

/// The most memory that the operator's process has used so far.
async fn operator_memory_kib(cluster: &Cluster) -> Result<u64> {
    let selector = "app.kubernetes.io/name=odradek-operator";
    let pods = cluster.kubectl(["get", "pods", "-n", OPERATOR_NAMESPACE, "-l", selector, "-o", "json"]).await?;
    let pods: Value = serde_json::from_str(&pods)?;
    let uid = pods["items"][0]["metadata"]["uid"].as_str().context("the operator has no pod")?;
    let process = cluster.processes_in_pod(uid, "odradek-operator");
    let process = process.first().context("the operator has no process")?;
    let status = std::fs::read_to_string(format!("/proc/{process}/status"))?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).context("no VmHWM")?;
    line.trim().trim_end_matches("kB").trim().parse().context("VmHWM")
}
