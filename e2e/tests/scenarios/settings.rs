// SPDX-License-Identifier: Apache-2.0
//! `spec.config` and `spec.logging` of a running Cluster, as Kafka's `kafka-configs` and the brokers' logs show them.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use odradek_e2e::clients::Clients;
use odradek_e2e::cluster::Cluster;
use odradek_e2e::cluster_history::ClusterHistory;
use odradek_e2e::wait::until;
use odradek_e2e::{command, product};
use odradek_harness::tools::CONFIGS;
use serde_json::{Value, json};

const NAMESPACE: &str = "settings";
const NAME: &str = "tuned";
const BROKERS: u32 = 3;
const RETENTION: &str = "log.retention.ms";
/// Timeout of a run of `kafka-configs`, and until the operator, which asks every 30 s, reports its effect.
const TIMEOUT: Duration = Duration::from_mins(1);
/// Timeout until a changed spec has its effect. The kubelet would need up to a minute for a file.
const SOON: Duration = Duration::from_secs(30);

pub(crate) async fn settings_change_while_the_brokers_run(cluster: &Cluster) -> Result<()> {
    cluster.apply(&product::namespace_manifest(NAMESPACE)).await?;
    let history = ClusterHistory::start(&cluster.client(), NAMESPACE, NAME).await?;
    let manifest = product::cluster_manifest(NAMESPACE, NAME, BROKERS);
    cluster.apply(&format!("{manifest}  config: {{{RETENTION}: 3600000}}\n")).await?;
    history.wait_until_ready(1, product::READY_TIMEOUT).await?;
    let clients = Clients::new(cluster, &product::bootstrap(NAMESPACE, NAME)).await?;
    let run = Run { cluster, history, clients };
    let advertised = format!("advertised.listeners=plain://{NAME}-1.{NAMESPACE}.svc:9092,");
    let addresses = [advertised.as_str(), "listeners=plain://", "log.dirs=/var/lib/odradek "];
    run.described(&[&["log.retention.ms=3600000 ", "default.replication.factor=3 "], &addresses[..]].concat()).await?;

    let begun = Instant::now();
    run.changed_beside_an_unsupported_key().await?;
    run.log_levels().await?;
    run.overridden().await?;
    let created = run.history.created_since(begun);
    ensure!(created == 0, "{created} brokers were restarted");
    run.restarted().await?;
    // The brokers have started with the setting in the spec, and still return to the default.
    run.edit(json!({"config": {RETENTION: null}}), "Applied", "").await?;
    run.described(&["log.retention.ms=null "]).await?;
    let created = run.history.created_since(begun);
    ensure!(created == BROKERS as usize, "{created} pods were created for {BROKERS} brokers");
    run.history.check().map(drop)
}

struct Run<'a> {
    cluster: &'a Cluster,
    history: ClusterHistory,
    clients: Clients<'a>,
}

impl Run<'_> {
    async fn changed_beside_an_unsupported_key(&self) -> Result<()> {
        let config = json!({RETENTION: 7_200_000, "no.such.setting": 1});
        self.edit(json!({"config": config}), "InvalidConfig", "no.such.setting").await?;
        self.described(&["log.retention.ms=7200000 "]).await?;
        self.edit(json!({"config": {"no.such.setting": null}}), "Applied", "").await.map(drop)
    }

    async fn log_levels(&self) -> Result<()> {
        let logging = json!({"loggers": [{"name": "odradek_net", "level": "debug"}]});
        self.edit(json!({"logging": logging}), "Applied", "").await?;
        self.all_log(r#""levels":"info,odradek_net=debug""#).await?;
        // The operator connects to each broker when it reconciles, and that logger has the end of a connection.
        self.edit(json!({"logging": {"level": "info"}}), "Applied", "").await?;
        self.all_log(r#""level":"DEBUG""#).await?;
        self.edit(json!({"logging": null}), "Applied", "").await?;
        self.all_log(r#""levels":"info""#).await
    }

    async fn overridden(&self) -> Result<()> {
        self.kafka_configs(&["--alter", "--add-config", "log.retention.ms=60000"]).await?;
        self.reported(0, "Overridden", "odradek broker alter 1 --unset log.retention.ms", TIMEOUT).await?;
        self.described(&["log.retention.ms=60000 "]).await?;
        self.kafka_configs(&["--alter", "--delete-config", RETENTION]).await?;
        self.described(&["log.retention.ms=7200000 "]).await
    }

    async fn restarted(&self) -> Result<()> {
        let spec = json!({"config": {"num.partitions": 3}});
        let generation = self.edit(spec, "RestartRequired", "changes of num.partitions need").await?;
        self.history.wait_until_ready(generation, product::READY_TIMEOUT).await?;
        self.reported(generation, "Applied", "", SOON).await?;
        self.described(&["num.partitions=3 ", "log.retention.ms=7200000 "]).await
    }

    /// Changes the spec, and waits as [`Self::reported`]. Returns the generation.
    async fn edit(&self, spec: Value, reason: &str, text: &str) -> Result<i64> {
        let generation = product::edit_cluster(self.cluster, NAMESPACE, NAME, spec).await?;
        self.reported(generation, reason, text, SOON).await?;
        Ok(generation)
    }

    /// Waits until `ConfigurationApplied` has this reason and this text, for this generation or a later one.
    async fn reported(&self, generation: i64, reason: &str, text: &str, limit: Duration) -> Result<()> {
        let is_reported = |object: &Value| {
            let found = product::condition(object, "ConfigurationApplied");
            object["status"]["observedGeneration"].as_i64() >= Some(generation)
                && found.is_some_and(|(_, found, message)| found == reason && message.contains(text))
        };
        self.history.wait_for(&format!("ConfigurationApplied has the reason {reason}"), limit, is_reported).await?;
        Ok(())
    }

    /// Runs `kafka-configs` for broker 1.
    async fn kafka_configs(&self, arguments: &[&str]) -> Result<String> {
        let mut tool = self.clients.java(CONFIGS)?;
        tool.args(["--entity-type", "brokers", "--entity-name", "1"]).args(arguments);
        command::output(tool, TIMEOUT).await
    }

    /// Waits until the description of broker 1 has a line that begins with each of these texts.
    async fn described(&self, expected: &[&str]) -> Result<()> {
        until("broker 1 has the settings", TIMEOUT, async || {
            let all = self.kafka_configs(&["--describe", "--all"]).await?;
            for start in expected {
                ensure!(all.lines().any(|line| line.trim_start().starts_with(start)), "{start:?} is not in\n{all}");
            }
            Ok(())
        })
        .await
    }

    /// Waits until the log of each broker has this text.
    async fn all_log(&self, text: &str) -> Result<()> {
        until(&format!("all brokers log {text}"), SOON, async || {
            for broker in 0..BROKERS {
                let pod = format!("{NAME}-{broker}-0");
                let log = self.cluster.kubectl(["logs", &pod, "-n", NAMESPACE, "-c", "kafka"]).await?;
                ensure!(log.contains(text), "pod {pod} has not");
            }
            Ok(())
        })
        .await
    }
}
