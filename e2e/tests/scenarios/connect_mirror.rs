// SPDX-License-Identifier: Apache-2.0
//! The samples of MirrorMaker 2, by the commands of docs/guides/mirror-maker.md: a topic and a group move from an
//! Apache Kafka with TLS and SCRAM into a Cluster, and back.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use odradek_e2e::cluster::Cluster;
use odradek_e2e::documented::DocumentedCommands;
use odradek_e2e::network::HOST;
use odradek_e2e::product::{self, READY_TIMEOUT};
use odradek_e2e::wait::until;
use odradek_harness::documented::read_steps;
use odradek_harness::{Broker, Flavor, StartOptions, TLS_AND_SCRAM, checkout};

use crate::connect_fixtures::{self, wait_until_ready};

const NAMESPACE: &str = "events";
/// How long the page waits until the offsets of a group have arrived.
const OFFSETS_ARRIVE: Duration = Duration::from_secs(10);
const APPLY_MIRROR: &str = "apply --namespace events -f mirror-maker.yaml";
const APPLY_RETURN: &str = "apply --namespace events -f return.yaml";

/// The first records of `orders` are deleted, so that all offsets of the copy differ.
const KAFKA_CONTENT: &str = "
export ODRADEK_COMMAND_CONFIG=kafka.properties
odradek topic create orders --partitions 3
odradek topic create other
seq 100 | sed 's/$/:deleted/' | odradek produce orders --key-separator :
odradek topic trim orders --before end --yes";

const ALL_PERMISSIONS: &str = "  authorization:
    type: simple
    acls:
    - {resource: {type: topic, name: '*'}, operations: [All]}
    - {resource: {type: group, name: '*'}, operations: [All]}
";

/// The page's commands. A `side` is `kafka` or `odradek`, as the page names their files of settings.
struct Guide(DocumentedCommands);

pub(crate) async fn mirror_connectors_move_a_consumer_and_back(cluster: &Cluster) -> Result<()> {
    let (_kafka, guide) = start_both_clusters(cluster).await?;
    guide.produce("kafka", 1, 600).await?;
    ensure!(
        guide.consume("kafka", "--group billing --exit-at-end").await?.into_iter().eq(1..=600),
        "records are missing"
    );

    guide.follow("kubectl create secret").await?;
    guide.follow(APPLY_MIRROR).await?;
    guide.wait_until_copied("kafka mirror-records orders").await?;
    guide.wait_until_group_is_at_end("odradek").await?;

    for (command, expected) in [("list", "mirror-groups"), ("describe mirror-records", "mirror-connect-0")] {
        let shown = guide.0.run_text(&format!("odradek connector {command} --namespace {NAMESPACE}")).await?;
        ensure!(shown.contains(expected), "odradek connector {command} prints {shown}");
    }
    guide.0.run_text("odradek connector restart mirror-records --namespace events --wait --timeout 2m").await?;

    // The group moves with a lag.
    guide.produce("kafka", 601, 900).await?;
    let mut read = guide.consume("kafka", "--group billing --max-messages 150").await?;
    guide.wait_until_copied("kafka mirror-records orders").await?;
    tokio::time::sleep(OFFSETS_ARRIVE).await;
    read.extend(guide.consume("odradek", "--group billing --exit-at-end").await?);
    let count = read.len();
    read.sort_unstable();
    read.dedup();
    ensure!(read.iter().copied().eq(601..=900), "around its move the group has read {read:?}");
    println!("the group has moved with a lag of 150: it lost no record, and read {} again", count - read.len());

    guide.follow("> orders.moved.json").await?;
    guide.produce("odradek", 901, 1000).await?;
    guide.consume("odradek", "--group billing --exit-at-end").await?;
    return_to_kafka(&guide).await?;

    guide.follow("--cascade").await?;
    guide.follow("topic delete").await?;
    guide
        .repeat(
            "odradek topic list -o json --command-config odradek.properties | jq -c '[.[].name]'",
            r#"["orders","other"]"#,
        )
        .await
}

async fn return_to_kafka(guide: &Guide) -> Result<()> {
    for (change, apply) in
        [(",orders", APPLY_MIRROR), ("Running/' mirror-maker.yaml", APPLY_MIRROR), ("> return.yaml", APPLY_RETURN)]
    {
        guide.follow(change).await?;
        guide.follow(apply).await?;
    }
    for part in ["--set position.json", "Running/' return.yaml", APPLY_RETURN] {
        guide.follow(part).await?;
    }
    guide.wait_until_copied("odradek return-records").await?;
    guide.wait_until_group_is_at_end("kafka").await?;
    guide.follow("delete --namespace events -f return.yaml").await?;
    // The first Connectors still copy this topic, so they would have copied `orders` by then.
    guide.0.run_text("odradek produce other --value last --command-config kafka.properties").await?;
    guide.repeat("odradek consume other --exit-at-end --command-config odradek.properties", "last").await?;
    for side in ["kafka", "odradek"] {
        let stored = guide.consume(side, "--exit-at-end").await?;
        ensure!(stored.iter().copied().eq(1..=1000), "{side} has {stored:?}");
    }
    println!("after the return both clusters have each record once");
    Ok(())
}

/// Leaves what the first two steps of docs/guides/migrate.md leave.
async fn start_both_clusters(cluster: &Cluster) -> Result<(Broker, Guide)> {
    connect_fixtures::prepare(cluster, NAMESPACE).await?;
    let sample = connect_fixtures::sample("samples/cluster.yaml", NAMESPACE)?;
    cluster.apply(&sample.replace("name: demo", "name: main").replace("replicas: 3", "replicas: 1")).await?;
    cluster.apply(&(product::user_manifest(NAMESPACE, "migration", "main", "scram-sha-512") + ALL_PERMISSIONS)).await?;
    let security = TLS_AND_SCRAM.map(str::to_owned).into();
    let options = StartOptions { has_small_jvm: true, security, host: Some(HOST), ..StartOptions::default() };
    let kafka = Broker::start_with(Flavor::ApacheKafka, options)?;

    let guide = Guide(DocumentedCommands::new(cluster, "guides/mirror-maker.md", "default").await?);
    guide.0.install_clients(cluster)?;
    let page = std::fs::read_to_string(checkout().join("docs/guides/mirror-maker.md"))?;
    let script = page.split("```").find_map(|block| block.strip_prefix("sh\n")).context("the page has no script")?;
    let files = format!(
        "ln -s '{}' manifests; cp '{}' kafka-ca.crt; cp '{}' kafka.properties; echo bootstrap.servers={} >>kafka.properties\n\
         cat >remaining.sh <<'END'\n{script}END",
        checkout().join("manifests").display(),
        kafka.apache_kafka_certificate().display(),
        kafka.client_properties().display(),
        kafka.bootstrap()
    );
    guide.0.run_text(&files).await?;
    guide.repeat("odradek topic list --command-config kafka.properties >/dev/null", "").await?;
    guide.0.run_text(KAFKA_CONTENT).await?;
    wait_until_ready(cluster, NAMESPACE, "users", "migration").await?;
    let steps = read_steps("docs/guides/migrate.md")?;
    let save = steps.iter().find(|step| step.commands.contains("kubectl get secret"));
    guide.0.run_text(&save.context("no command saves the client settings")?.commands).await?;
    Ok((kafka, guide))
}

impl Guide {
    /// The first block of commands that contains `part`.
    fn block(&self, part: &str) -> Result<&str> {
        let step = self.0.steps().iter().find(|step| step.commands.contains(part));
        Ok(&step.with_context(|| format!("no command of the page contains {part:?}"))?.commands)
    }

    /// Runs a block. Its waits end before the timeout of a block, so that their error is shown.
    async fn follow(&self, part: &str) -> Result<()> {
        self.0.run_text(&self.block(part)?.replace("--timeout=10m", "--timeout=3m")).await.map(drop)
    }

    async fn repeat(&self, commands: &str, expected: &str) -> Result<()> {
        until(&format!("{commands} prints {expected:?}"), READY_TIMEOUT, async || {
            let output = self.0.run_text(commands).await?;
            ensure!(output.trim() == expected, "it prints {output}");
            Ok(())
        })
        .await
    }

    async fn wait_until_copied(&self, arguments: &str) -> Result<()> {
        self.repeat(self.block(&format!("remaining.sh {arguments}"))?, "[0,0,0]").await
    }

    async fn wait_until_group_is_at_end(&self, side: &str) -> Result<()> {
        let describe = self.block(&format!("group describe billing --command-config {side}"))?.trim();
        self.repeat(&format!("{describe} --output json | jq -c '[.partitions[].lag]'"), "[0,0,0]").await
    }

    /// Writes these numbers to `orders`, as keys and values.
    async fn produce(&self, side: &str, first: u32, last: u32) -> Result<()> {
        let produce = format!("odradek produce orders --key-separator : --command-config {side}.properties");
        self.0.run_text(&format!("seq {first} {last} | sed 's/.*/&:&/' | {produce}")).await.map(drop)
    }

    /// The values of `orders`, sorted.
    async fn consume(&self, side: &str, options: &str) -> Result<Vec<u32>> {
        let consume = format!("odradek consume orders {options} --command-config {side}.properties | sort -n");
        self.0.run_text(&consume).await?.lines().map(|line| line.parse().with_context(|| line.to_owned())).collect()
    }
}
