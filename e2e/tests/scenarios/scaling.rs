// SPDX-License-Identifier: Apache-2.0
//! A Cluster grows from one broker to five and shrinks again, while clients with default settings write and read. The
//! topic gets more replicas on the way, a broker in the middle is replaced, and a volume is lost.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use odradek_e2e::clients::Clients;
use odradek_e2e::cluster::Cluster;
use odradek_e2e::load::Load;
use odradek_e2e::product;
use odradek_e2e::wait::until;
use serde_json::{Value, json};

pub(crate) const NAMESPACE: &str = "scaling";
const NAME: &str = "grow";
const TOPIC: &str = "orders";
const PARTITIONS: u32 = 12;
const RECORDS_PER_SECOND: u32 = 300;
/// Timeout of a step, which takes half a minute on an idle machine.
const STEP_TIMEOUT: Duration = Duration::from_mins(4);
/// Timeout until kcat shows what the status has reported: four of its attempts.
const METADATA_TIMEOUT: Duration = Duration::from_secs(20);

/// The replicas of each partition.
type Replicas = BTreeMap<i64, BTreeSet<i64>>;

pub(crate) async fn brokers_come_and_go_while_clients_work(cluster: &Cluster) -> Result<()> {
    cluster.apply(&product::namespace_manifest(NAMESPACE)).await?;
    cluster.apply(&product::cluster_manifest_with_file_systems(NAMESPACE, NAME, 1)).await?;
    cluster.apply(&product::topic_manifest(NAMESPACE, TOPIC, NAME, PARTITIONS)).await?;
    product::wait_for_condition(cluster, NAMESPACE, "clusters.odradek.dev", NAME, "Ready", "True").await?;
    product::wait_for_condition(cluster, NAMESPACE, "topics.odradek.dev", TOPIC, "Ready", "True").await?;
    let clients = Clients::new(cluster, &product::bootstrap(NAMESPACE, NAME)).await?;
    let mut load = Load::start(&clients, TOPIC, RECORDS_PER_SECOND).await?;
    load.wait_for(RECORDS_PER_SECOND as usize).await?;
    let mut run = Run { cluster, clients: &clients, load };

    run.scale("1 to 3 brokers", json!({"replicas": 3}), &[0, 1, 2]).await?;
    run.replication_factor(3).await?;
    run.refused_scale_in(2).await?;
    run.scale("3 to 5 brokers", json!({"replicas": 5}), &[0, 1, 2, 3, 4]).await?;
    run.scale("5 to 3 brokers", json!({"replicas": 3}), &[0, 1, 2]).await?;
    run.scale("broker 1 replaced", json!({"decommission": [1]}), &[0, 2, 5]).await?;
    run.lost_volume(2).await?;

    let checked = run.load.finish().await?;
    println!("  {} records acknowledged, none lost", checked.acknowledged.len());
    Ok(())
}

struct Run<'a> {
    cluster: &'a Cluster,
    clients: &'a Clients<'a>,
    load: Load<'a>,
}

impl Run<'_> {
    /// Changes the spec, and waits until exactly these brokers remain and nothing moves.
    async fn scale(&mut self, what: &str, spec: Value, brokers: &[i64]) -> Result<()> {
        let before = self.replicas().await?;
        let begun = Instant::now();
        let generation = product::edit_cluster(self.cluster, NAMESPACE, NAME, spec).await?;
        self.settled(generation, brokers).await.with_context(|| what.to_owned())?;
        let uses_brokers = |found: &Replicas| found.values().flatten().collect::<BTreeSet<_>>().into_iter().eq(brokers);
        let after = self.replicas_with(&format!("{what}: the replicas are on {brokers:?}"), uses_brokers).await?;
        let moved: usize = after.iter().map(|(index, now)| now.difference(&before[index]).count()).sum();
        self.report(&format!("{what}: {moved} replicas copied"), begun)
    }

    fn report(&mut self, what: &str, begun: Instant) -> Result<()> {
        let gaps = self.load.gaps_since(begun);
        println!(
            "  {what}, {:.1} s; longest gap {:.2} s, of one partition {:.2} s",
            begun.elapsed().as_secs_f64(),
            gaps.all.as_secs_f64(),
            gaps.one.as_secs_f64()
        );
        self.load.check().with_context(|| what.to_owned())
    }

    async fn object(&self) -> Result<Value> {
        product::object(self.cluster, NAMESPACE, "clusters.odradek.dev", NAME).await
    }

    async fn settled(&self, generation: i64, brokers: &[i64]) -> Result<()> {
        until("the Cluster has its brokers, and nothing moves", STEP_TIMEOUT, async || {
            product::check_settled(&self.object().await?, generation, brokers)
        })
        .await
    }

    /// Asks for fewer brokers than the topic has replicas, and checks that nothing changes but the conditions.
    async fn refused_scale_in(&mut self, replicas: u32) -> Result<()> {
        let before = self.replicas().await?;
        product::edit_cluster(self.cluster, NAMESPACE, NAME, json!({"replicas": replicas})).await?;
        let kind = "clusters.odradek.dev";
        let object = product::wait_for_condition(self.cluster, NAMESPACE, kind, NAME, "Stalled", "True").await?;
        let (_, reason, message) = product::condition(&object, "ScaleDownBlocked").context("no ScaleDownBlocked")?;
        ensure!(reason == "TooFewBrokers" && message.contains(TOPIC), "{reason}: {message}");
        println!("  refused: {message}");
        ensure!(self.replicas().await? == before, "replicas have moved");
        let generation = product::edit_cluster(self.cluster, NAMESPACE, NAME, json!({"replicas": 3})).await?;
        self.settled(generation, &[0, 1, 2]).await
    }

    async fn replication_factor(&mut self, replicas: u32) -> Result<()> {
        let begun = Instant::now();
        let patch = format!("{{\"spec\":{{\"replicas\":{replicas}}}}}");
        let edit = ["patch", "topics.odradek.dev", TOPIC, "-n", NAMESPACE, "--type=merge", "-p", &patch];
        self.cluster.kubectl(edit).await?;
        product::wait_for_condition(self.cluster, NAMESPACE, "topics.odradek.dev", TOPIC, "Ready", "True").await?;
        let are_complete = |found: &Replicas| found.values().all(|found| found.len() == replicas as usize);
        self.replicas_with(&format!("each partition has {replicas} replicas"), are_complete).await?;
        self.report(&format!("{replicas} replicas of each partition"), begun)
    }

    /// Deletes the volume of a broker together with its pod.
    async fn lost_volume(&mut self, broker: i64) -> Result<()> {
        let begun = Instant::now();
        let (claim, pod) = (format!("data-{NAME}-{broker}"), format!("{NAME}-{broker}-0"));
        let uid = product::object(self.cluster, NAMESPACE, "pvc", &claim).await?["metadata"]["uid"].clone();
        self.cluster.kubectl(["delete", "pvc", &claim, "-n", NAMESPACE, "--wait=false"]).await?;
        self.cluster.kubectl(["delete", "pod", &pod, "-n", NAMESPACE, "--wait=false"]).await?;
        until("the broker has another volume and is in sync", STEP_TIMEOUT, async || {
            let found = product::object(self.cluster, NAMESPACE, "pvc", &claim).await?;
            ensure!(found["metadata"]["uid"] != uid, "the volume still exists");
            let object = self.object().await?;
            let ready = product::condition(&object, "Ready");
            ensure!(ready.as_ref().is_some_and(|ready| ready.0 == "True"), "Ready is {ready:?}");
            Ok(())
        })
        .await?;
        self.report(&format!("broker {broker} refilled after the loss of its volume"), begun)
    }

    async fn replicas(&self) -> Result<Replicas> {
        self.replicas_with("kcat lists all partitions", |_| true).await
    }

    /// Retries, since kcat gives up after 5 s, and may ask a broker with older metadata than the operator has seen.
    async fn replicas_with(&self, what: &str, is_expected: impl Fn(&Replicas) -> bool) -> Result<Replicas> {
        until(what, METADATA_TIMEOUT, async || {
            let found = self.list_replicas().await?;
            ensure!(found.len() == PARTITIONS as usize && is_expected(&found), "the replicas are {found:?}");
            Ok(found)
        })
        .await
    }

    async fn list_replicas(&self) -> Result<Replicas> {
        let command = self.clients.kcat(&["-L", "-m", "5", "-J", "-t", TOPIC])?;
        let text = odradek_e2e::command::output(command, Duration::from_mins(1)).await?;
        let metadata: Value = serde_json::from_str(&text)?;
        let partitions = metadata["topics"][0]["partitions"].as_array().context("no partitions")?;
        let ids = |partition: &Value| {
            let replicas = partition["replicas"].as_array().cloned().unwrap_or_default();
            replicas.iter().filter_map(|replica| replica["id"].as_i64()).collect()
        };
        Ok(partitions.iter().filter_map(|found| Some((found["partition"].as_i64()?, ids(found)))).collect())
    }
}
