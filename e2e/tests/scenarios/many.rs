// SPDX-License-Identifier: Apache-2.0
//! One operator with the memory limit of the chart manages a healthy Cluster with thousands of Topics and Users beside many
//! Clusters that cannot be scheduled. These do not delay the healthy one, and a hostile tenant does not delay another tenant.

use std::fmt::Write as _;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use odradek_e2e::cluster::Cluster;
use odradek_e2e::goals;
use odradek_e2e::product::{self, OPERATOR_NAMESPACE};
use odradek_e2e::wait::until;
use serde_json::{Value, json};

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
/// Memory until all Topics and Users are ready: 100 MB.
const MEMORY_GOAL_KIB: u64 = 100_000_000 / 1024;
const HOSTILE: &str = "many-hostile";
const TENANT: &str = "many-tenant";
/// Time until a tenant's new Topic is ready, whatever another tenant does.
const TENANT_GOAL: Duration = Duration::from_secs(5);

/// Creates the Topics and Users, and then their Cluster. Returns the time from then until all are ready.
async fn create_resources(cluster: &Cluster) -> Result<Duration> {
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
    Ok(begun.elapsed())
}

pub(crate) async fn failing_clusters_delay_no_other(cluster: &Cluster) -> Result<()> {
    let all_ready = create_resources(cluster).await?;
    let memory = operator_memory_kib(cluster).await?;
    println!("  the operator has used at most {} MB", memory * 1024 / 1_000_000);
    count_writes(cluster).await?;
    let slowest = attack(cluster).await?;
    println!("  beside a hostile tenant, the slowest new Topic was ready after {slowest:.1?}");
    check_memory(cluster).await?;
    goals::check("the time until all resources are ready", all_ready, ALL_READY_GOAL)?;
    goals::check("the operator's memory in KiB before the attack", memory, MEMORY_GOAL_KIB)?;
    goals::check("the time for another tenant's Topic", slowest, TENANT_GOAL)?;
    add_failing_clusters(cluster).await
}

/// Floods the operator from one namespace, restarts it, and deletes the Users. Returns the longest time that a Topic of another
/// namespace needs after one of these steps.
async fn attack(cluster: &Cluster) -> Result<Duration> {
    let mut access = Vec::new();
    for namespace in [HOSTILE, TENANT] {
        cluster.apply(&product::namespace_manifest(namespace)).await?;
        access.push(json!({
            "namespaces": {"from": "Names", "names": [namespace]},
            "prefixes": {"topics": [namespace], "users": [namespace]},
            "limits": {"topics": 100},
        }));
    }
    let patch = json!({"spec": {"access": access}}).to_string();
    cluster.kubectl(["patch", "clusters.odradek.dev", HEALTHY, "-n", NAMESPACE, "--type=merge", "-p", &patch]).await?;
    let (mut flood, large) = (String::new(), format!("  config: {{x: {}}}\n", "x".repeat(530_000)));
    for number in 0..400 {
        let (name, config) = (format!("{HOSTILE}-{number}"), if number < 60 { large.as_str() } else { "" });
        writeln!(flood, "{}{config}---", product::topic_manifest(HOSTILE, &name, HEALTHY, 1))?;
        writeln!(flood, "{}---", product::user_manifest(HOSTILE, &name, HEALTHY, "scram-sha-512"))?;
    }
    apply_all(cluster, &with_cluster_namespace(&flood)).await?;
    let after_flood = time_for_a_new_topic(cluster, TENANT, &format!("{TENANT}-after-flood")).await?;
    product::restart_operator(cluster).await?;
    let after_restart = time_for_a_new_topic(cluster, TENANT, &format!("{TENANT}-after-restart")).await?;
    let users = format!("/apis/odradek.dev/v1alpha1/namespaces/{HOSTILE}/users");
    cluster.kubectl(["delete", "--raw", &users]).await?;
    let after_deletions = time_for_a_new_topic(cluster, TENANT, &format!("{TENANT}-after-deletions")).await?;
    // The later phases have stricter goals.
    cluster.kubectl(["delete", "--raw", &users.replace("/users", "/topics")]).await?;
    Ok(after_flood.max(after_restart).max(after_deletions))
}

fn with_cluster_namespace(manifests: &str) -> String {
    manifests.replace("clusterRef: {", &format!("clusterRef: {{namespace: {NAMESPACE}, "))
}

async fn add_failing_clusters(cluster: &Cluster) -> Result<()> {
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
        let took = time_for_a_new_topic(cluster, NAMESPACE, &format!("new-{number}")).await?;
        goals::check("the time for a new Topic", took, NEW_TOPIC_GOAL)?;
    }
    check_memory(cluster).await?;

    // A new operator checks all resources, and a new one must not wait for that.
    product::restart_operator(cluster).await?;
    println!("  after a restart of the operator:");
    goals::check(
        "the time for a new Topic",
        time_for_a_new_topic(cluster, NAMESPACE, "after-restart").await?,
        NEW_TOPIC_GOAL,
    )?;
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

async fn time_for_a_new_topic(cluster: &Cluster, namespace: &str, name: &str) -> Result<Duration> {
    let begun = Instant::now();
    cluster.apply(&with_cluster_namespace(&product::topic_manifest(namespace, name, HEALTHY, 1))).await?;
    product::wait_for_condition(cluster, namespace, "topics.odradek.dev", name, "Ready", "True").await?;
    println!("  the new Topic {name} is ready after {:.1} s", begun.elapsed().as_secs_f64());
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
