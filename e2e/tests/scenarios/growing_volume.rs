// SPDX-License-Identifier: Apache-2.0
//! A producer fills a volume with `autoGrow`. Its file system grows twice, no write is refused, and the spec stays as it was
//! applied. At `maxSize` a real Prometheus raises the alert.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use odradek_e2e::clients::Clients;
use odradek_e2e::cluster::Cluster;
use odradek_e2e::command::output;
use odradek_e2e::product::{self, READY_TIMEOUT};
use odradek_e2e::tools;
use odradek_e2e::wait::until;
use serde_json::json;
use tokio::process::Child;

const NAMESPACE: &str = "growing-volume";
const NAME: &str = "small";
const KIND: &str = "clusters.odradek.dev";
const TOPIC: &str = "ballast";
const RECORD_BYTES: usize = 100_000;
/// The first volume has 27 MiB between the threshold and the broker's reserve. They last 14 s, half of the operator's resync.
const RECORDS_PER_SECOND: usize = 20;
/// Enough for 83 % of the second size, 300 MiB.
const RECORDS_FOR_TWO_GROWTHS: usize = 2600;
/// Together 86 % of `maxSize`.
const RECORDS_FOR_ALERT: usize = 1000;
/// The longer run takes 130 s.
const PRODUCER_TIMEOUT: Duration = Duration::from_mins(6);
/// In the network of a node, where no other program has this port.
const PROMETHEUS: &str = "127.0.0.1:19090";

pub(crate) async fn a_volume_grows_up_to_its_maximum(cluster: &Cluster) -> Result<()> {
    let folder = tempfile::tempdir()?;
    let _prometheus = start_prometheus(cluster, folder.path()).await?;
    let manifest =
        product::cluster_manifest(NAMESPACE, NAME, 1).replace("1Gi}]", "200Mi}]\n    autoGrow: {maxSize: 400Mi}");
    let file = folder.path().join("cluster.yaml").display().to_string();
    std::fs::write(&file, manifest)?;
    cluster.apply(&product::namespace_manifest(NAMESPACE)).await?;
    cluster.kubectl(["apply", "-f", &file]).await?;
    cluster.apply(&product::topic_manifest(NAMESPACE, TOPIC, NAME, 1)).await?;
    product::wait_for_condition(cluster, NAMESPACE, "topics.odradek.dev", TOPIC, "Ready", "True").await?;
    wait_for_series(cluster, r#"odradek_operator_condition{type="AutoGrowReady",status="True"}"#).await?;
    let clients = Clients::new(cluster, &product::bootstrap(NAMESPACE, NAME)).await?;

    produce(&clients, RECORDS_FOR_TWO_GROWTHS).await?;
    wait_for_series(cluster, "odradek_operator_volume_growths_total == 2").await?;
    product::wait_for_condition(cluster, NAMESPACE, KIND, NAME, "AutoGrowReady", "True").await?;
    let alert = r#"ALERTS{alertname="OdradekVolumeCannotGrow",alertstate="firing"}"#;
    wait_for_series(cluster, &format!("absent({alert})")).await?;
    produce(&clients, RECORDS_FOR_ALERT).await?;
    println!("  {}", wait_for_series(cluster, alert).await?.trim());

    let records = RECORDS_FOR_TWO_GROWTHS + RECORDS_FOR_ALERT;
    let end = output(clients.kcat(&["-Q", "-t", &format!("{TOPIC}:0:-1")])?, READY_TIMEOUT).await?;
    ensure!(end.trim().ends_with(&format!("offset {records}")), "not all {records} records were accepted: {end}");
    let object = product::wait_for_condition(cluster, NAMESPACE, KIND, NAME, "DiskNearlyFull", "True").await?;
    product::check_settled(&object, 1, &[0])?;
    let (_, reason, message) = product::condition(&object, "AutoGrowReady").context("no condition")?;
    ensure!(reason == "MaxSizeReached", "{reason}: {message}");
    cluster.kubectl(["diff", "-f", &file]).await.context("the Cluster differs from its manifest")?;
    let events = cluster.kubectl(["get", "events", "-n", NAMESPACE, "--field-selector=reason=GrowingVolume"]).await?;
    ensure!(events.contains("200Mi to 300Mi") && events.contains("300Mi to 400Mi"), "{events}");
    println!("  {records} records accepted without a retry; {message}");
    Ok(())
}

/// Writes without retries, so that a refused record is missing in the log.
async fn produce(clients: &Clients<'_>, records: usize) -> Result<()> {
    let mut command = clients.java("org.apache.kafka.tools.ProducerPerformance")?;
    command.args(["--topic", TOPIC, "--num-records", &records.to_string()]);
    command.args(["--record-size", &RECORD_BYTES.to_string(), "--throughput", &RECORDS_PER_SECOND.to_string()]);
    command.args(["--command-property", "acks=all", "retries=0", "enable.idempotence=false"]);
    let report = output(command, PRODUCER_TIMEOUT).await?;
    println!("  {}", report.lines().last().unwrap_or_default());
    Ok(())
}

/// Scrapes the operator, and evaluates the rules of the chart with seconds in place of the minutes that the alert waits.
async fn start_prometheus(cluster: &Cluster, folder: &Path) -> Result<Child> {
    let pods = ["get", "pods", "-n", product::OPERATOR_NAMESPACE, "-o", "jsonpath={.items[*].status.podIP}"];
    let targets: Vec<String> = cluster.kubectl(pods).await?.split_whitespace().map(|ip| format!("{ip}:8080")).collect();
    let config = json!({
        "global": {"scrape_interval": "2s", "evaluation_interval": "2s"},
        "rule_files": ["rules.yaml"],
        "scrape_configs": [{"job_name": "operator", "static_configs": [{"targets": targets}]}],
    });
    std::fs::write(folder.join("prometheus.yaml"), config.to_string())?;
    let rules = std::fs::read_to_string(product::chart("odradek-operator").join("files/rules.yaml"))?;
    std::fs::write(folder.join("rules.yaml"), rules.replace("for: 5m", "for: 5s"))?;
    let program = tools::system("prometheus").ok().context("run tools/setup/install monitoring")?;
    let mut command = cluster.client_command(program)?;
    command
        .arg("--config.file")
        .arg(folder.join("prometheus.yaml"))
        .arg("--storage.tsdb.path")
        .arg(folder.join("data"));
    command.args(["--log.level=error", "--web.listen-address", PROMETHEUS]);
    Ok(command.stdin(Stdio::null()).kill_on_drop(true).spawn()?)
}

/// Waits until an expression has a result, and returns it.
async fn wait_for_series(cluster: &Cluster, expression: &str) -> Result<String> {
    until(&format!("Prometheus has {expression}"), READY_TIMEOUT, async || {
        let mut command = cluster.client_command(tools::system("promtool")?)?;
        command.args(["query", "instant", &format!("http://{PROMETHEUS}"), expression]);
        let result = output(command, READY_TIMEOUT).await?;
        ensure!(result.contains("=>"), "the result is empty");
        Ok(result)
    })
    .await
}
