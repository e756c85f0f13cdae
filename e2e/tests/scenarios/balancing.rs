// SPDX-License-Identifier: Apache-2.0
//! Three brokers balance themselves, with shortened intervals and without a minimum load. The operator is killed when it
//! announces the first move.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::{Event, Pod};
use kube::api::{Api, ListParams};
use odradek_e2e::clients::Clients;
use odradek_e2e::cluster::Cluster;
use odradek_e2e::command::output;
use odradek_e2e::load::Load;
use odradek_e2e::product::{self, OPERATOR_NAMESPACE, READY_TIMEOUT};
use odradek_e2e::wait::until;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

const NAME: &str = "uneven";
const KIND: &str = "clusters.odradek.dev";
const TOPIC: &str = "orders";
/// Timeout of a step. The longest one is meant to take six minutes.
const STEP_TIMEOUT: Duration = Duration::from_mins(10);

/// The replicas of each partition, with the preferred leader first.
type Assignment = BTreeMap<i32, Vec<usize>>;

pub(crate) async fn balancing_spreads_leaders_and_then_rests(cluster: &Cluster) -> Result<()> {
    /// Broker 0 leads the partitions of 20 of the producer's 24 keys, which gives it 1.67 times the mean load.
    const SKEWED: &str = "0:1,0:1,0:1,0:1,0:1,0:2,1:2,0:2,2:1,0:2,0:2,0:2";
    /// Twice the uptime after which leaders may move again.
    const QUIET_TIME: Duration = Duration::from_mins(2);

    let run = Run::start(cluster, "balancing-leaders", "{}", 60, SKEWED).await?;
    let before = run.assignment().await?;
    let load = Load::start_with_rare_commits(&run.clients, TOPIC, 48).await?;
    run.kill_operator_at("MovingLeader").await?;
    let even = until("the leaders are spread", STEP_TIMEOUT, async || {
        run.check_balanced().await?;
        let assignment = run.assignment().await?;
        let imbalance = imbalance(&assignment, &run.records(&assignment).await?);
        ensure!(imbalance <= 1.2, "a broker has {imbalance:.2} times the mean load: {assignment:?}");
        println!("  the busiest broker has {imbalance:.2} times the mean load");
        Ok(assignment)
    })
    .await?;
    let is_reordered = even.iter().all(|(index, replicas)| replicas.iter().all(|id| before[index].contains(id)));
    ensure!(is_reordered, "a replica was copied: {even:?}");
    run.check_explained(&before, &even, "times the mean load").await?;

    let moves = run.recent_moves().await?;
    let restart = json!({"config": {"num.partitions": 3}});
    run.wait_until_settled(product::edit_cluster(cluster, run.namespace, NAME, restart).await?).await?;
    let begun = Instant::now();
    while begun.elapsed() < QUIET_TIME {
        tokio::time::sleep(Duration::from_secs(5)).await;
        let latest = run.recent_moves().await?;
        ensure!(latest == moves, "partitions have moved since the rollout began: {latest}");
    }
    let after = run.assignment().await?;
    ensure!(after == even, "the rollout has changed {even:?} to {after:?}");
    run.check_balanced().await?;
    println!("  {} records acknowledged, none lost", load.finish().await?.acknowledged.len());
    Ok(())
}

/// The highest load as a multiple of the mean. With two replicas and one reader, a leader works twice as much as a follower.
fn imbalance(assignment: &Assignment, records: &BTreeMap<i32, u32>) -> f64 {
    let mut loads = [0.0; 3];
    for (index, replicas) in assignment {
        for broker in replicas.iter().chain(replicas.first()) {
            loads[*broker] += f64::from(records[index]);
        }
    }
    3.0 * loads.into_iter().fold(0.0, f64::max) / loads.iter().sum::<f64>()
}

/// Broker 0 stores all partitions, and would be full after six minutes. The forecast looks 90 s ahead, so it passes 80 % when
/// 55 % are used.
pub(crate) async fn balancing_relieves_a_filling_broker(cluster: &Cluster) -> Result<()> {
    /// As many records of 20 KiB as a volume of 200 MiB could store.
    const RECORDS: u32 = 10_240;

    // Leaders stay, since a step has events for only ten moves.
    let run = Run::start(cluster, "balancing-space", "{onLoad: None}", 240, &["0:1,0:2"; 12].join(",")).await?;
    let before = run.assignment().await?;
    let mut producer = run.clients.java("org.apache.kafka.tools.ProducerPerformance")?;
    producer.args(["--topic", TOPIC, "--num-records", &RECORDS.to_string()]);
    producer.args(["--record-size", "20480", "--throughput", "28", "--command-property", "acks=all"]);
    producer.arg("partitioner.class=org.apache.kafka.clients.producer.RoundRobinPartitioner");
    let (report, ()) = tokio::try_join!(output(producer, STEP_TIMEOUT), run.kill_operator_at("MovingReplica"))?;
    // The tool counts only the records that were acknowledged.
    let summary = report.lines().last().unwrap_or_default();
    ensure!(summary.starts_with(&format!("{RECORDS} records sent")), "the producer has seen errors: {summary}");

    let after = run.assignment().await?;
    let records = run.records(&after).await?;
    ensure!(records.values().sum::<u32>() == RECORDS, "{RECORDS} records were sent, but the logs end at {records:?}");
    for broker in 0..3 {
        let stored = after.iter().filter(|(_, replicas)| replicas.contains(&broker)).map(|(index, _)| records[index]);
        let percent = 100 * stored.sum::<u32>() / RECORDS;
        println!("  records fill {percent} % of the volume of broker {broker}");
        ensure!(percent <= 80, "the volume of broker {broker} was not relieved: {after:?}");
    }
    run.check_explained(&before, &after, "volume").await
}

/// A Cluster with one topic.
struct Run<'a> {
    cluster: &'a Cluster,
    namespace: &'static str,
    clients: Clients<'a>,
}

impl<'a> Run<'a> {
    /// `rebalance` is that field of the spec in YAML, and `assignment` is in the format of Kafka's tool for topics.
    async fn start(
        cluster: &'a Cluster,
        namespace: &'static str,
        rebalance: &str,
        time_divisor: u32,
        assignment: &str,
    ) -> Result<Self> {
        let manifest = product::cluster_manifest(namespace, NAME, 3).replace("size: 1Gi", "size: 200Mi");
        let config = json!({"balance.time.divisor": time_divisor, "balance.min.load": 0});
        cluster.apply(&product::namespace_manifest(namespace)).await?;
        cluster.apply(&format!("{manifest}  config: {config}\n  rebalance: {rebalance}\n")).await?;
        let clients = Clients::new(cluster, &product::bootstrap(namespace, NAME)).await?;
        let run = Self { cluster, namespace, clients };
        run.wait_until_settled(1).await?;
        let mut create = run.clients.java("org.apache.kafka.tools.TopicCommand")?;
        create.args(["--create", "--topic", TOPIC, "--replica-assignment", assignment]);
        output(create, READY_TIMEOUT).await?;
        Ok(run)
    }

    async fn object(&self) -> Result<Value> {
        product::object(self.cluster, self.namespace, KIND, NAME).await
    }

    async fn recent_moves(&self) -> Result<Value> {
        let moves = self.object().await?["status"]["rebalance"]["automatic"]["moves"].take();
        ensure!(moves[0].is_object(), "the status lists no move");
        Ok(moves)
    }

    async fn wait_until_settled(&self, generation: i64) -> Result<()> {
        until("the Cluster is ready", STEP_TIMEOUT, async || {
            product::check_settled(&self.object().await?, generation, &[0, 1, 2])
        })
        .await
    }

    async fn check_balanced(&self) -> Result<()> {
        let (status, reason, message) = product::condition(&self.object().await?, "Balanced").unwrap_or_default();
        ensure!(status == "True", "Balanced is {status}, {reason}: {message}");
        Ok(())
    }

    /// Kills the operator's process at the first event with this reason, and waits for its successor.
    async fn kill_operator_at(&self, reason: &str) -> Result<()> {
        let pods = Api::<Pod>::namespaced(self.cluster.client(), OPERATOR_NAMESPACE);
        let pods = pods.list(&ListParams::default()).await?;
        let uids = pods.iter().filter_map(|pod| pod.metadata.uid.as_deref());
        let processes: Vec<i32> = uids.flat_map(|uid| self.cluster.processes_in_pod(uid, "odradek-operator")).collect();
        ensure!(!processes.is_empty(), "the operator has no process on this machine");
        let events = Api::<Event>::namespaced(self.cluster.client(), self.namespace);
        let selection = ListParams::default().fields(&format!("reason={reason}"));
        until(&format!("there is an event {reason}"), STEP_TIMEOUT, async || {
            events.list(&selection).await?.items.pop().context("there is none")
        })
        .await?;
        for process in processes {
            kill_process(Pid::from_raw(process).context("a process id is not 0")?, Signal::KILL)?;
        }
        // With a new pod, the kubelet's back-off does not grow from one scenario to the next.
        product::restart_operator(self.cluster).await
    }

    /// Waits until no partition is being copied and each preferred leader leads, and returns the replicas.
    async fn assignment(&self) -> Result<Assignment> {
        until("the preferred leaders lead", READY_TIMEOUT, async || {
            let text = output(self.clients.kcat(&["-L", "-m", "5", "-J", "-t", TOPIC])?, READY_TIMEOUT).await?;
            let metadata: Value = serde_json::from_str(&text)?;
            let mut assignment = Assignment::new();
            for partition in metadata["topics"][0]["partitions"].as_array().context("no partitions")? {
                let replicas = partition["replicas"].as_array().context("no replicas")?;
                ensure!(replicas.len() == 2 && replicas[0]["id"] == partition["leader"], "{partition}");
                let ids = replicas.iter().filter_map(|replica| Some(replica["id"].as_u64()? as usize));
                assignment.insert(partition["partition"].as_i64().context("no index")? as i32, ids.collect());
            }
            ensure!(!assignment.is_empty(), "the topic is unknown");
            Ok(assignment)
        })
        .await
    }

    /// The number of records in each partition.
    async fn records(&self, assignment: &Assignment) -> Result<BTreeMap<i32, u32>> {
        let mut query = self.clients.kcat(&["-Q"])?;
        for index in assignment.keys() {
            query.args(["-t", &format!("{TOPIC}:{index}:-1")]);
        }
        let text = output(query, READY_TIMEOUT).await?;
        let mut records = BTreeMap::new();
        for index in assignment.keys() {
            let prefix = format!("{TOPIC} [{index}] offset ");
            let end = text.lines().find_map(|line| line.strip_prefix(&prefix)?.trim().parse::<u32>().ok());
            records.insert(*index, end.with_context(|| format!("no end offset of partition {index} in {text}"))?);
        }
        Ok(records)
    }

    /// Checks that `kubectl describe` gives this reason for each partition whose replicas have changed.
    async fn check_explained(&self, before: &Assignment, after: &Assignment, reason: &str) -> Result<()> {
        let text = self.cluster.kubectl(["describe", KIND, NAME, "-n", self.namespace]).await?;
        for index in after.keys().filter(|index| before[*index] != after[*index]) {
            let name = format!("{TOPIC}-{index}:");
            let line = text.lines().find(|line| line.contains(&name) && line.contains(reason));
            println!("  {}", line.with_context(|| format!("{name} its move is not explained in\n{text}"))?.trim());
        }
        Ok(())
    }
}
