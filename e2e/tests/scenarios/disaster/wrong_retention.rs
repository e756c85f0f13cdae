// SPDX-License-Identifier: Apache-2.0
//! A Topic gets a retention of one second, and loses its records. The commands of docs/guides/recovery.md bring them back from the
//! history of the backup, while the Cluster keeps running.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use k8s_openapi::jiff::Timestamp;
use odradek_e2e::cluster::Cluster;
use odradek_e2e::documented::DocumentedCommands;
use odradek_e2e::network;
use odradek_e2e::product::{self, READY_TIMEOUT};
use odradek_e2e::wait::until;
use odradek_harness::{StoreProgram, StoreServer};
use serde_json::{Value, json};

use super::{ACCESS_KEY, KIND, NAME, SECRET_KEY};

const NAMESPACE: &str = "wrong-retention";
/// The heading in the guide.
const UNDO: &str = "Undo a wrong retention or a bad deployment";
const DAY_MS: i64 = 86_400_000;
const DELETE_DELAY_MS: u64 = 1000;
/// The offsets and values that the topic has before the accident.
const RECORDS: &str = "0 first\n1 second\n";

pub(crate) async fn a_wrong_retention_is_no_disaster(cluster: &Cluster) -> Result<()> {
    let store = StoreServer::start_on(StoreProgram::Minio, network::HOST.into())?;
    store.set_user(ACCESS_KEY, SECRET_KEY)?;
    deploy(cluster, &store).await?;
    let terminal = Terminal::open(cluster).await?;
    terminal.run("odradek produce orders --value first").await?;
    terminal.run("odradek consume orders --group billing --exit-at-end").await?;
    terminal.run("odradek produce orders --value second").await?;
    let before_accident = terminal.wait_for_backup(Timestamp::now()).await?;

    apply_topic(cluster, 1000).await?;
    until("the wrong retention has deleted the records", READY_TIMEOUT, async || {
        let records = terminal.read("orders").await?;
        ensure!(records.is_empty(), "the topic contains {records:?}");
        Ok(())
    })
    .await?;
    // Without a history, the objects would leave the bucket within two delays after the first snapshot that lacks them.
    terminal.wait_for_backup(Timestamp::now()).await?;
    terminal.wait_for_backup(Timestamp::now() + Duration::from_millis(2 * DELETE_DELAY_MS)).await?;

    apply_topic(cluster, DAY_MS).await?;
    let steps: Vec<_> = terminal.guide.steps().iter().filter(|step| step.heading == UNDO).collect();
    ensure!(!steps.is_empty(), "the guide has no commands below {UNDO:?}");
    for step in steps {
        let commands = step.commands.replace("TIME", &format!("{before_accident:.3}"));
        step.check_output(&terminal.run(&commands).await?)?;
    }

    let (recovered, original) = (terminal.read("orders-recovered").await?, terminal.read("orders").await?);
    ensure!(recovered == RECORDS, "the recovered topic contains {recovered:?}");
    ensure!(original.is_empty(), "the restore has written {original:?} to the original topic");
    let unread = terminal.run("odradek consume orders-recovered --group billing --exit-at-end").await?;
    ensure!(unread == "second\n", "the group has continued with {unread:?}");
    Ok(())
}

/// Creates a Cluster with one broker, whose minutes and hours are shortened to a second. The history keeps its default.
async fn deploy(cluster: &Cluster, store: &StoreServer) -> Result<()> {
    let data = json!({"AWS_ACCESS_KEY_ID": ACCESS_KEY, "AWS_SECRET_ACCESS_KEY": SECRET_KEY});
    let metadata = json!({"name": "bucket", "namespace": NAMESPACE});
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": data});
    let mut brokers: Value = serde_yaml::from_str(&product::cluster_manifest(NAMESPACE, NAME, 1))?;
    brokers["spec"]["bucket"] =
        json!({"url": format!("{}/kafka", store.url()), "endpoint": store.endpoint(), "credentialsSecret": "bucket"});
    brokers["spec"]["backup"] = json!({});
    brokers["spec"]["config"] = json!({
        "remote.log.snapshot.interval.ms": 1000,
        "remote.log.delete.delay.ms": DELETE_DELAY_MS,
        "remote.log.manager.task.interval.ms": 200,
        "log.retention.check.interval.ms": 200,
        "group.initial.rebalance.delay.ms": 0,
        "offsets.topic.num.partitions": 1,
    });
    for manifest in [product::namespace_manifest(NAMESPACE), secret.to_string(), brokers.to_string()] {
        cluster.apply(&manifest).await?;
    }
    product::wait_for_condition(cluster, NAMESPACE, KIND, NAME, "Ready", "True").await?;
    apply_topic(cluster, DAY_MS).await
}

async fn apply_topic(cluster: &Cluster, retention_ms: i64) -> Result<()> {
    let mut topic: Value = serde_yaml::from_str(&product::topic_manifest(NAMESPACE, "orders", NAME, 1))?;
    topic["spec"]["config"] = json!({"retention.ms": retention_ms});
    cluster.apply(&topic.to_string()).await?;
    product::wait_for_condition(cluster, NAMESPACE, "topics.odradek.dev", "orders", "Ready", "True").await.map(drop)
}

/// Runs `odradek` with the address of the Cluster.
struct Terminal {
    guide: DocumentedCommands,
}

impl Terminal {
    /// Returns once the bootstrap Service leads to the broker, which takes a moment after the pod is ready.
    async fn open(cluster: &Cluster) -> Result<Self> {
        let terminal = Self { guide: DocumentedCommands::new(cluster, "guides/recovery.md", NAMESPACE).await? };
        terminal.guide.install_clients(cluster)?;
        until("a client reaches the broker", READY_TIMEOUT, async || terminal.read("orders").await).await?;
        Ok(terminal)
    }

    async fn run(&self, commands: &str) -> Result<String> {
        let bootstrap = product::bootstrap(NAMESPACE, NAME);
        self.guide.run_text(&format!("export ODRADEK_BOOTSTRAP_SERVER={bootstrap}\n{commands}")).await
    }

    /// The offset and the value of each record.
    async fn read(&self, topic: &str) -> Result<String> {
        self.run(&format!(r"odradek consume {topic} --exit-at-end --format '%o %v\n'")).await
    }

    /// Waits until the recovery point has passed `wanted`, and returns it. The Cluster's status would show that up to 30 s later.
    async fn wait_for_backup(&self, wanted: Timestamp) -> Result<Timestamp> {
        until(&format!("the recovery point passes {wanted}"), READY_TIMEOUT, async || {
            let status: Value = serde_json::from_str(&self.run("odradek backup status --output json").await?)?;
            let point_ms = status["backup"]["recoveryPointMs"].as_i64().with_context(|| status.to_string())?;
            ensure!(point_ms > wanted.as_millisecond(), "the backup is behind: {}", status["backup"]);
            Ok(Timestamp::from_millisecond(point_ms)?)
        })
        .await
    }
}
