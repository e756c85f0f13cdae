// SPDX-License-Identifier: Apache-2.0
//! The section "Run it on Kubernetes" of the guide for tables, with TLS, passwords, the Cluster's registry and MinIO. The
//! Secret is wrong at first. At the end, the pod logs in as its ServiceAccount instead.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use odradek_e2e::cluster::Cluster;
use odradek_e2e::documented::DocumentedCommands;
use odradek_e2e::network;
use odradek_e2e::wait::until;
use odradek_harness::{StoreProgram, StoreServer, checkout};
use serde_json::{Value, json};

use crate::http_services;

pub(crate) const NAMESPACE: &str = "capture";
const HEADING: &str = "Run it on Kubernetes";
const WRONG_KEY: &str = "mistyped0secret0key";
/// Timeout of a step. It allows for a kubelet that updates a mounted Secret only in its periodic round, within 90 s.
const STEP_TIMEOUT: Duration = Duration::from_mins(4);

pub(crate) async fn a_capture_writes_rows_to_a_bucket(cluster: &Cluster) -> Result<()> {
    let store = StoreServer::start_on(StoreProgram::Minio, network::HOST.into())?;
    let commands = start_cluster(cluster).await?;
    let steps: Vec<_> = commands.steps().iter().filter(|step| step.heading == HEADING).collect();
    let [secret, apply, wait, ..] = steps[..] else { anyhow::bail!("the guide has other steps: {steps:?}") };
    let with_key = |key: &str| {
        format!("AWS_ACCESS_KEY_ID={}; AWS_SECRET_ACCESS_KEY={key}\n{}", StoreServer::ACCESS_KEY, secret.commands)
    };
    commands.run_text(&with_key(WRONG_KEY)).await?;
    let storage = format!("url: {}/shop\n    endpoint: {}", store.url(), store.endpoint());
    commands.run_text(&apply.commands.replace("url: s3://lake/shop", &storage)).await?;

    let description = until("kubectl describe shows the store's error", STEP_TIMEOUT, async || {
        let text = commands.run_text("kubectl describe capture lake").await?;
        ensure!(
            ["TableStopped", "SignatureDoesNotMatch", "spec.storage"].iter().all(|part| text.contains(part)),
            "{text}"
        );
        Ok(text)
    })
    .await?;
    let pod = commands.run_text("kubectl logs deployment/lake-capture; kubectl get pods -o yaml").await?;
    let leak = description.lines().chain(pod.lines()).find(|line| line.contains(WRONG_KEY));
    ensure!(leak.is_none(), "the secret key was published: {leak:?}");

    commands.run_text(&format!("kubectl delete secret lake; {}", with_key(StoreServer::SECRET_KEY))).await?;
    // After a change of the pod, the kubelet updates its files at once instead of in its next periodic round.
    commands.run_text("kubectl annotate pods -l odradek.dev/capture=lake example.com/key=corrected").await?;
    wait.check_output(&commands.run_text(&wait.commands).await?)?;
    until("the table has the three orders", STEP_TIMEOUT, async || check_table(&store)).await?;

    // The registry accepts only the passwords of the other listener.
    let change = json!({"spec": {"listener": "pods", "topics": [{"name": "orders", "value": "Bytes"}]}});
    commands.run_text(&format!("kubectl patch capture lake --type=merge -p '{change}'\n{}", wait.commands)).await?;

    commands.run_text("kubectl delete capture lake --cascade=foreground").await?;
    check_table(&store)
}

/// Applies the samples with one broker and a registry, and writes the records of the guide's first section.
async fn start_cluster(cluster: &Cluster) -> Result<DocumentedCommands> {
    let sample = http_services::prepare_sample(cluster, NAMESPACE, "samples/cluster").await?;
    let mut demo: Value = serde_yaml::from_str(&sample)?;
    demo["spec"]["replicas"] = json!(1);
    demo["spec"]["schemaRegistry"] = json!({"replicas": 1});
    demo["spec"]["config"] = json!({"offsets.topic.num.partitions": 1, "group.initial.rebalance.delay.ms": 0});
    let login = json!({"type": "service-account"});
    let listeners = demo["spec"]["listeners"].as_array_mut().context("no listeners")?;
    listeners.push(json!({"name": "pods", "port": 9094, "type": "internal", "tls": true, "authentication": login}));
    cluster.apply(&demo.to_string()).await?;
    let commands = DocumentedCommands::new(cluster, "guides/tables.md", NAMESPACE).await?;
    commands.install_clients(cluster)?;
    let samples = checkout().join("manifests/samples");
    commands
        .run_text(&format!(
            "kubectl apply -f {0}/topic.yaml -f {0}/user.yaml
            kubectl wait odc,odt,odu --all --for=condition=Ready --timeout=5m
            kubectl wait odc/demo --for=condition=SchemaRegistryReady --timeout=5m",
            samples.display()
        ))
        .await?;
    let login = "kubectl get secret orders-app -o 'jsonpath={.data.client\\.properties}' | base64 -d >client.properties
        export ODRADEK_COMMAND_CONFIG=client.properties";
    // The Service of the registry gets its endpoint shortly after the pod is ready.
    until("the registry responds", STEP_TIMEOUT, async || {
        commands.run_text(&format!("{login}\nodradek schema list")).await
    })
    .await?;
    let write = commands.steps().iter().find(|step| step.commands.contains("schema register")).context("no records")?;
    commands.run_text(&format!("{login}\n{}", write.commands.replace(" --create", ""))).await?;
    Ok(commands)
}

/// Reads the table's metadata as a reader without a catalog would.
fn check_table(store: &StoreServer) -> Result<()> {
    let read = |file: &str| store.get(StoreServer::BUCKET, &format!("shop/orders/metadata/{file}"));
    let version = String::from_utf8(read("version-hint.text")?)?;
    let metadata: Value = serde_json::from_slice(&read(&format!("v{}.metadata.json", version.trim()))?)?;
    let mut snapshots = metadata["snapshots"].as_array().into_iter().flatten();
    let current = snapshots.find(|of| of["snapshot-id"] == metadata["current-snapshot-id"]).context("no snapshot")?;
    let summary = &current["summary"];
    ensure!(summary["total-records"] == "3" && summary["odradek.bad-records"].is_null(), "{summary}");
    ensure!(metadata["schemas"].to_string().contains("customer"), "the records were not decoded: {metadata}");
    ensure!(
        store.list(StoreServer::BUCKET)?.keys().any(|key| key.starts_with("shop/orders/data/")),
        "no file has rows"
    );
    Ok(())
}
