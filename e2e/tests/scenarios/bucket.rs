// SPDX-License-Identifier: Apache-2.0
//! A Cluster keeps its records in MinIO while clients write and read. Its Secret is wrong at first, then the Cluster grows
//! from three brokers to four, and then its credentials are replaced. No broker restarts.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use odradek_e2e::clients::Clients;
use odradek_e2e::cluster::Cluster;
use odradek_e2e::command::output;
use odradek_e2e::load::Load;
use odradek_e2e::wait::until;
use odradek_e2e::{network, product};
use odradek_harness::{StoreProgram, StoreServer, tools};
use rustix::process::Pid;
use serde_json::{Value, json};

pub(crate) const NAMESPACE: &str = "bucket";
const KIND: &str = "clusters.odradek.dev";
const NAME: &str = "tiered";
const SECRET: &str = "minio";
const CONDITION: &str = "BucketReady";
const TOPIC: &str = "orders";
/// The keys of the load reach each of these partitions.
const PARTITIONS: usize = 6;
const RECORDS_PER_SECOND: u32 = 200;
/// Timeout of a step. It allows for a kubelet that updates a mounted Secret only in its periodic round, within 90 s.
const STEP_TIMEOUT: Duration = Duration::from_mins(4);
const TOOL_TIMEOUT: Duration = Duration::from_mins(1);

/// An access key id and its secret key.
type Credentials = (&'static str, &'static str);

const FIRST: Credentials = ("firstaccount", "first0secret0key");
const MISTYPED: Credentials = (FIRST.0, "mistyped0secret0key");
const SECOND: Credentials = ("secondaccount", "second0secret0key");

pub(crate) async fn a_cluster_with_a_bucket_gets_a_broker_and_new_credentials(cluster: &Cluster) -> Result<()> {
    let store = StoreServer::start_on(StoreProgram::Minio, network::HOST.into())?;
    for (id, key) in [FIRST, SECOND] {
        store.set_user(id, key)?;
    }
    let clients = Clients::new(cluster, &product::bootstrap(NAMESPACE, NAME)).await?;
    let run = Run { cluster, clients: &clients, store, begun: Instant::now() };
    run.create_with_wrong_secret().await?;
    let first_brokers = run.processes(3).await?;
    // Producers do not depend on the store.
    let mut load = Load::start(&clients, TOPIC, RECORDS_PER_SECOND).await?;
    run.check_description().await?;

    run.change_secret(FIRST).await?;
    run.wait_for_bucket().await?;
    run.wait_for_local_starts_above(&[0; PARTITIONS]).await?;
    run.report("the oldest records are only in the bucket", &mut load)?;

    run.add_broker().await?;
    let all_brokers = run.processes(4).await?;
    ensure!(
        all_brokers.starts_with(&first_brokers),
        "a broker has restarted for the corrected Secret or for the new broker"
    );
    run.report("the fourth broker has replicas", &mut load)?;

    run.replace_credentials().await?;
    run.report("all brokers use the new credentials", &mut load)?;

    // This reads the topic from its beginning, and therefore from the bucket.
    let checked = load.finish().await?;
    ensure!(run.processes(4).await? == all_brokers, "a broker has restarted for the new credentials");
    println!("  {} records acknowledged, none lost", checked.acknowledged.len());
    Ok(())
}

struct Run<'a> {
    cluster: &'a Cluster,
    clients: &'a Clients<'a>,
    store: StoreServer,
    begun: Instant,
}

impl Run<'_> {
    async fn create_with_wrong_secret(&self) -> Result<()> {
        // The manifest for one broker has no zones. Without zones and with few internal partitions, the new broker can get
        // its share only with replicas of the topic.
        let mut brokers: Value =
            serde_yaml::from_str(&product::cluster_manifest_with_file_systems(NAMESPACE, NAME, 1))?;
        brokers["spec"]["replicas"] = json!(3);
        brokers["spec"]["config"] = json!({
            "offsets.topic.num.partitions": 1,
            "remote.log.probe.interval.ms": 2000,
            "remote.log.manager.task.retry.backoff.max.ms": 2000,
        });
        let url = format!("{}/kafka", self.store.url());
        brokers["spec"]["bucket"] = json!({"url": url, "endpoint": self.store.endpoint(), "credentialsSecret": SECRET});
        let mut topic: Value =
            serde_yaml::from_str(&product::topic_manifest(NAMESPACE, TOPIC, NAME, PARTITIONS as u32))?;
        topic["spec"]["config"] =
            json!({"remote.storage.enable": true, "segment.ms": 3000, "local.retention.ms": 1000});
        for manifest in
            [product::namespace_manifest(NAMESPACE), secret(MISTYPED), brokers.to_string(), topic.to_string()]
        {
            self.cluster.apply(&manifest).await?;
        }
        product::wait_for_condition(self.cluster, NAMESPACE, KIND, NAME, "Ready", "True").await?;
        product::wait_for_condition(self.cluster, NAMESPACE, "topics.odradek.dev", TOPIC, "Ready", "True")
            .await
            .map(drop)
    }

    /// Checks that `kubectl describe` quotes MinIO's error, and that neither it nor a broker's log reveals the key.
    async fn check_description(&self) -> Result<()> {
        product::wait_for_condition(self.cluster, NAMESPACE, KIND, NAME, CONDITION, "False").await?;
        let description = until("kubectl describe shows the store's error", STEP_TIMEOUT, async || {
            let text = self.cluster.kubectl(["describe", KIND, NAME, "-n", NAMESPACE]).await?;
            ensure!(
                [CONDITION, "StoreError", "SignatureDoesNotMatch"].iter().all(|part| text.contains(part)),
                "{text}"
            );
            Ok(text)
        })
        .await?;
        let log = self.cluster.kubectl(["logs", &pod(0), "-n", NAMESPACE]).await?;
        let leak = description.lines().chain(log.lines()).find(|line| line.contains(MISTYPED.1));
        ensure!(leak.is_none(), "the secret key was published: {leak:?}");
        Ok(())
    }

    async fn change_secret(&self, credentials: Credentials) -> Result<()> {
        self.cluster.apply(&secret(credentials)).await?;
        // After a change of the pod, the kubelet updates its files at once instead of in its next periodic round.
        let annotation = format!("example.com/account={}", credentials.0);
        self.cluster.kubectl(["annotate", "pods", "--all", "--overwrite", "-n", NAMESPACE, &annotation]).await.map(drop)
    }

    async fn wait_for_bucket(&self) -> Result<()> {
        product::wait_for_condition(self.cluster, NAMESPACE, KIND, NAME, CONDITION, "True").await.map(drop)
    }

    async fn add_broker(&self) -> Result<()> {
        let generation = product::edit_cluster(self.cluster, NAMESPACE, NAME, json!({"replicas": 4})).await?;
        until("the Cluster has four brokers, and nothing moves", STEP_TIMEOUT, async || {
            product::check_settled(
                &product::object(self.cluster, NAMESPACE, KIND, NAME).await?,
                generation,
                &[0, 1, 2, 3],
            )
        })
        .await?;
        until("the new broker is in sync for a partition of the topic", TOOL_TIMEOUT, async || {
            let text = output(self.clients.kcat(&["-L", "-m", "5", "-J", "-t", TOPIC])?, TOOL_TIMEOUT).await?;
            let metadata: Value = serde_json::from_str(&text)?;
            let partitions = metadata["topics"][0]["partitions"].as_array().context("no partitions")?;
            let mut in_sync = partitions.iter().filter_map(|partition| partition["isrs"].as_array()).flatten();
            ensure!(in_sync.any(|replica| replica["id"] == 3), "{text}");
            Ok(())
        })
        .await
    }

    async fn replace_credentials(&self) -> Result<()> {
        self.change_secret(SECOND).await?;
        self.store.remove_user(FIRST.0)?;
        // The condition may still describe the former credentials. A probe that appears from now on proves the new ones.
        for key in self.probes()? {
            self.store.delete(StoreServer::BUCKET, &key)?;
        }
        let ends = self.offsets("latest").await?;
        until("each broker has written its probe again", STEP_TIMEOUT, async || {
            let probes = self.probes()?;
            ensure!(probes.len() == 4, "the probes are {probes:?}");
            Ok(())
        })
        .await?;
        self.wait_for_local_starts_above(&ends).await?;
        self.wait_for_bucket().await
    }

    /// The keys of the objects with which the brokers test the bucket.
    fn probes(&self) -> Result<Vec<String>> {
        Ok(self.store.list(StoreServer::BUCKET)?.into_keys().filter(|key| key.contains("/probes/")).collect())
    }

    /// Waits until each leader has deleted the record at its partition's offset from the volume, which requires an upload.
    async fn wait_for_local_starts_above(&self, offsets: &[i64]) -> Result<()> {
        until(&format!("the records up to {offsets:?} have left the volumes"), STEP_TIMEOUT, async || {
            let starts = self.offsets("earliest-local").await?;
            ensure!(
                starts.iter().zip(offsets).all(|(start, offset)| start > offset),
                "the local starts are {starts:?}"
            );
            Ok(())
        })
        .await
    }

    /// The offsets that `kafka-get-offsets` prints, in the order of the partitions. It omits a partition whose leader changes.
    async fn offsets(&self, time: &str) -> Result<Vec<i64>> {
        until(&format!("all partitions report the offset {time}"), TOOL_TIMEOUT, async || {
            let mut command = self.clients.java(tools::GET_OFFSETS)?;
            command.args(["--topic", TOPIC, "--time", time]);
            let text = output(command, TOOL_TIMEOUT).await?;
            let offset = |partition: usize| {
                let start = format!("{TOPIC}:{partition}:");
                text.lines().find_map(|line| line.strip_prefix(&start)?.parse::<i64>().ok())
            };
            (0..PARTITIONS).map(offset).collect::<Option<Vec<i64>>>().with_context(|| text.clone())
        })
        .await
    }

    /// The processes of the first brokers.
    async fn processes(&self, brokers: u32) -> Result<Vec<Pid>> {
        let mut processes = Vec::new();
        for broker in 0..brokers {
            processes.push(product::broker_process(self.cluster, NAMESPACE, &pod(broker)).await?);
        }
        Ok(processes)
    }

    fn report(&self, what: &'static str, load: &mut Load<'_>) -> Result<()> {
        println!("  after {:.1} s, {what}", self.begun.elapsed().as_secs_f64());
        load.check().context(what)
    }
}

fn pod(broker: u32) -> String {
    format!("{NAME}-{broker}-0")
}

fn secret((id, key): Credentials) -> String {
    let data = json!({"AWS_ACCESS_KEY_ID": id, "AWS_SECRET_ACCESS_KEY": key});
    json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": SECRET, "namespace": NAMESPACE}, "stringData": data}).to_string()
}
