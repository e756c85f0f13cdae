// SPDX-License-Identifier: Apache-2.0
//! The fields for the nodes of brokers and for their pods have their effect on running brokers, and a rule that no node
//! meets can be taken back.

use anyhow::{Context, Result, ensure};
use odradek_e2e::cluster::Cluster;
use odradek_e2e::node::PAUSE_IMAGE;
use odradek_e2e::product;
use odradek_e2e::wait::until;
use serde_json::{Value, json};

const NAMESPACE: &str = "placement";
const NAME: &str = "placed";
const KIND: &str = "clusters.odradek.dev";
const HOST_LABEL: &str = "kubernetes.io/hostname";

pub(crate) async fn brokers_run_where_and_how_the_spec_says(cluster: &Cluster) -> Result<()> {
    cluster.apply(&product::namespace_manifest(NAMESPACE)).await?;
    zones_come_from_the_nodes_that_the_affinity_admits(cluster).await?;
    a_required_host_spread_can_be_taken_back(cluster).await?;
    additions_reach_the_processes(cluster).await?;
    a_spread_constraint_counts_the_brokers(cluster).await
}

async fn create(cluster: &Cluster, name: &str, replicas: u32, fields: [(&str, Value); 2]) -> Result<()> {
    let mut manifest: Value = serde_yaml::from_str(&product::cluster_manifest(NAMESPACE, name, replicas))?;
    for (field, value) in fields {
        manifest["spec"][field] = value;
    }
    cluster.apply(&manifest.to_string()).await
}

/// Changes the spec, and waits until the Cluster is ready with it.
async fn roll_out(cluster: &Cluster, spec: Value) -> Result<Value> {
    product::edit_cluster(cluster, NAMESPACE, NAME, spec).await?;
    product::wait_for_condition(cluster, NAMESPACE, KIND, NAME, "Ready", "True").await
}

/// Waits until a broker is unschedulable for a reason that contains `expected`.
async fn wait_for_unschedulable(cluster: &Cluster, name: &str, expected: &str) -> Result<()> {
    until(&format!("a broker is unschedulable: {expected}"), product::READY_TIMEOUT, async || {
        let object = product::object(cluster, NAMESPACE, KIND, name).await?;
        let brokers = &object["status"]["brokers"];
        let is_blocked = |broker: &Value| {
            broker["state"] == "Unschedulable" && broker["blockedBy"].as_str().is_some_and(|why| why.contains(expected))
        };
        ensure!(brokers.as_array().is_some_and(|all| all.iter().any(is_blocked)), "the brokers are {brokers}");
        Ok(())
    })
    .await
}

async fn zones_come_from_the_nodes_that_the_affinity_admits(cluster: &Cluster) -> Result<()> {
    let term = json!({"matchExpressions": [{"key": HOST_LABEL, "operator": "In", "values": ["node-1", "node-2"]}]});
    let nodes = json!({"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}});
    let template = json!({"pod": {"affinity": {"nodeAffinity": nodes}}});
    create(cluster, NAME, 3, [("rack", json!({"zones": ["a", "b", "c"]})), ("template", template)]).await?;
    // The only node of zone c is node-3.
    wait_for_unschedulable(cluster, NAME, "it needs a node in zone c").await?;

    let ready = roll_out(cluster, json!({"rack": {"zones": null}})).await?;
    let brokers = &ready["status"]["brokers"];
    ensure!([0, 1, 2].map(|id| &brokers[id]["zone"]) == ["a", "b", "a"], "the brokers are {brokers}");
    let (.., shared) = product::condition(&ready, "NodeShared").context("the condition NodeShared is missing")?;
    ensure!(shared.starts_with("brokers 0, 2 run on node node-1;"), "NodeShared says: {shared}");
    ensure!(product::condition(&ready, "EvictionRisk").is_none(), "the brokers lack the default requests");
    Ok(())
}

/// The volumes of two brokers are on one node, so the second of them finds no node.
async fn a_required_host_spread_can_be_taken_back(cluster: &Cluster) -> Result<()> {
    product::edit_cluster(cluster, NAMESPACE, NAME, json!({"hostSpread": "Required"})).await?;
    wait_for_unschedulable(cluster, NAME, "anti-affinity").await?;
    roll_out(cluster, json!({"hostSpread": null})).await.map(drop)
}

async fn additions_reach_the_processes(cluster: &Cluster) -> Result<()> {
    cluster.kubectl(["create", "configmap", "notes", "-n", NAMESPACE, "--from-literal=owner=events"]).await?;
    let data = json!({"name": "data", "mountPath": "/records", "readOnly": true});
    let pod = json!({
        "securityContext": {"supplementalGroups": [4242]},
        "env": [{"name": "TEAM", "value": "events"}],
        "volumes": [{"name": "notes", "configMap": {"name": "notes"}}],
        "volumeMounts": [{"name": "notes", "mountPath": "/mnt/notes"}],
        "sidecars": [{"name": "agent", "image": PAUSE_IMAGE, "imagePullPolicy": "Never", "volumeMounts": [data]}],
    });
    let ready = roll_out(cluster, json!({"template": {"pod": pod}, "resources": {"requests": {"cpu": "10m"}}})).await?;
    ensure!(product::condition(&ready, "EvictionRisk").is_some(), "the condition EvictionRisk is missing");

    let name = format!("{NAME}-1-0");
    let broker = product::broker_process(cluster, NAMESPACE, &name).await?.as_raw_nonzero();
    let read = |file: &str| std::fs::read_to_string(format!("/proc/{broker}/{file}")).with_context(|| file.to_owned());
    ensure!(read("environ")?.split('\0').any(|variable| variable == "TEAM=events"), "the broker lacks the variable");
    ensure!(read("root/mnt/notes/owner")? == "events", "the broker has another file");
    let status = read("status")?;
    ensure!(status.lines().any(|line| line.starts_with("Groups:") && line.contains("4242")), "{status}");
    // The sandbox of the pod runs the same program.
    let uid = product::object(cluster, NAMESPACE, "pod", &name).await?["metadata"]["uid"].take();
    let processes = cluster.processes_in_pod(uid.as_str().unwrap_or_default(), "pause");
    let sees_records =
        |process: &i32| std::fs::read_dir(format!("/proc/{process}/root/records")).is_ok_and(|files| files.count() > 0);
    ensure!(processes.iter().any(sees_records), "none of the processes {processes:?} has the broker's volume");

    let reserved = json!({"template": {"pod": {"env": [{"name": "POD_UID", "value": "1"}]}}});
    product::edit_cluster(cluster, NAMESPACE, NAME, reserved).await?;
    let stalled = product::wait_for_condition(cluster, NAMESPACE, KIND, NAME, "Stalled", "True").await?;
    let (.., message) = product::condition(&stalled, "Stalled").unwrap_or_default();
    ensure!(message.contains("spec.template.pod.env[0].name: POD_UID is reserved"), "Stalled says: {message}");
    roll_out(cluster, json!({"template": {"pod": {"env": pod["env"]}}})).await?;
    let after = product::broker_process(cluster, NAMESPACE, &name).await?.as_raw_nonzero();
    ensure!(after == broker, "a refused field has restarted the broker");
    Ok(())
}

/// Only one node is allowed, and the constraint requires two for two brokers.
async fn a_spread_constraint_counts_the_brokers(cluster: &Cluster) -> Result<()> {
    let constraint =
        json!({"maxSkew": 1, "minDomains": 2, "topologyKey": HOST_LABEL, "whenUnsatisfiable": "DoNotSchedule"});
    let template = json!({"pod": {"nodeSelector": {HOST_LABEL: "node-3"}, "topologySpreadConstraints": [constraint]}});
    create(cluster, "spread", 2, [("rack", json!({})), ("template", template)]).await?;
    wait_for_unschedulable(cluster, "spread", "topology spread constraints").await
}
