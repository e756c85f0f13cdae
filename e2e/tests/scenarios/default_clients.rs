// SPDX-License-Identifier: Apache-2.0
//! Brokers are killed while two clients write with their default settings: Kafka's Java client and librdkafka (kcat).

use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use odradek_client_tests::history::{self, Acknowledgement};
use odradek_e2e::clients::Clients;
use odradek_e2e::cluster::Cluster;
use odradek_e2e::load::Load;
use odradek_e2e::wait::until;
use odradek_e2e::{goals, product};
use parking_lot::Mutex;
use rustix::process::{Signal, kill_process};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::Child;
use tokio::task::JoinHandle;

const NAMESPACE: &str = "default-clients";
const NAME: &str = "shop";
const JAVA_TOPIC: &str = "java";
const KCAT_TOPIC: &str = "kcat";
const PARTITIONS: u32 = 6;
const RECORDS_PER_SECOND: u32 = 300;
/// Every broker twice. After more kills the kubelet waits longer before it restarts a container.
const KILLS: u32 = 6;
/// The longest time without an acknowledgement of a partition.
const GAP_GOAL: Duration = Duration::from_millis(500);
/// For what was on its way before the kill, and until the longest gap has ended.
const FAILOVER: Duration = Duration::from_secs(5);
/// A broker leads again 10 s after its return.
const PAUSE: Duration = Duration::from_secs(12);

/// kcat, which gets a line for each record and reports each delivery.
struct KcatWriter {
    child: Child,
    input: JoinHandle<()>,
    acknowledged: Arc<Mutex<Vec<Acknowledgement>>>,
}

impl KcatWriter {
    fn start(clients: &Clients<'_>) -> Result<Self> {
        // Verbose enough to report deliveries. By default some partitions have no records for half a second.
        let each_to_another = "sticky.partitioning.linger.ms=0";
        let mut command = clients.kcat(&["-P", "-t", KCAT_TOPIC, "-v", "-v", "-v", "-X", each_to_another])?;
        command.args(["-X", "enable.idempotence=true"]);
        command.stdin(Stdio::piped()).stderr(Stdio::piped()).stdout(Stdio::null()).kill_on_drop(true);
        let mut child = command.spawn()?;
        let mut stdin = child.stdin.take().context("its input is piped")?;
        let mut lines = BufReader::new(child.stderr.take().context("its log is piped")?).lines();
        let acknowledged = Arc::<Mutex<Vec<Acknowledgement>>>::default();
        let input = tokio::spawn(async move {
            let mut interval = tokio::time::interval(Duration::from_secs(1) / RECORDS_PER_SECOND);
            for number in 0_u32.. {
                interval.tick().await;
                // kcat reads its input in blocks of 1 KiB.
                if stdin.write_all(format!("{number:01023}\n").as_bytes()).await.is_err() {
                    return;
                }
            }
        });
        let recorded = Arc::clone(&acknowledged);
        tokio::spawn(async move {
            while let Ok(Some(line)) = lines.next_line().await {
                if let Some(partition) = delivered_to(&line) {
                    let mut recorded = recorded.lock();
                    recorded.push(Acknowledgement { number: 0, partition, offset: -1, at: Instant::now() });
                }
            }
        });
        Ok(Self { child, input, acknowledged })
    }

    fn acknowledged(&self) -> Vec<Acknowledgement> {
        self.acknowledged.lock().clone()
    }

    /// Ends the input, and waits for the last records. Returns how many were acknowledged.
    async fn finish(mut self) -> Result<usize> {
        // Closes the pipe.
        self.input.abort();
        let status =
            tokio::time::timeout(Duration::from_mins(1), self.child.wait()).await.context("kcat does not end")??;
        ensure!(status.success(), "kcat: {status}");
        Ok(self.acknowledged().len())
    }
}

/// The partition of a delivery that kcat reports: `% Message delivered to partition 3 (offset 17)`.
fn delivered_to(line: &str) -> Option<i32> {
    line.split_once("delivered to partition ")?.1.split(' ').next()?.parse().ok()
}

pub(crate) async fn default_clients_hardly_notice_killed_brokers(cluster: &Cluster) -> Result<()> {
    cluster.apply(&product::namespace_manifest(NAMESPACE)).await?;
    let topic = |name| {
        let topic = product::topic_manifest(NAMESPACE, name, NAME, PARTITIONS);
        format!("{topic}  replicas: 3\n  config: {{min.insync.replicas: 2}}\n")
    };
    let objects = [product::cluster_manifest(NAMESPACE, NAME, 3), topic(JAVA_TOPIC), topic(KCAT_TOPIC)];
    cluster.apply(&objects.join("---\n")).await?;
    for (kind, name) in [("clusters", NAME), ("topics", JAVA_TOPIC), ("topics", KCAT_TOPIC)] {
        product::wait_for_condition(cluster, NAMESPACE, &format!("{kind}.odradek.dev"), name, "Ready", "True").await?;
    }
    let clients = Clients::new(cluster, &product::bootstrap(NAMESPACE, NAME)).await?;
    let kcat = KcatWriter::start(&clients)?;
    let mut java = Load::start(&clients, JAVA_TOPIC, RECORDS_PER_SECOND).await?;
    java.wait_for(RECORDS_PER_SECOND as usize).await?;
    let mut longest = Duration::ZERO;
    for number in 0..KILLS {
        tokio::time::sleep(PAUSE).await;
        let controller = product::controller(cluster, NAMESPACE, NAME).await?;
        // In turn the controller and another broker.
        let killed = if number % 2 == 0 { controller } else { (controller + 1) % 3 };
        let process = product::broker_process(cluster, NAMESPACE, &format!("{NAME}-{killed}-0")).await?;
        let begun = Instant::now();
        kill_process(process, Signal::KILL)?;
        tokio::time::sleep(FAILOVER).await;
        let of_kcat = history::gaps(&kcat.acknowledged(), begun, Instant::now()).one;
        let of_java = java.gaps_since(begun).one;
        let role = if killed == controller { "controller" } else { "broker" };
        println!(
            "  {role} {killed} killed: gap of Java {:.2} s, of kcat {:.2} s",
            of_java.as_secs_f64(),
            of_kcat.as_secs_f64()
        );
        longest = longest.max(of_java).max(of_kcat);
        until("all replicas are in sync", product::READY_TIMEOUT, async || {
            let status = product::object(cluster, NAMESPACE, "clusters.odradek.dev", NAME).await?["status"].clone();
            ensure!(status["readyReplicas"] == 3, "{} brokers are ready", status["readyReplicas"]);
            Ok(())
        })
        .await?;
    }
    let delivered = kcat.finish().await?;
    let log = clients.read_all(KCAT_TOPIC).await?.len();
    ensure!(log == delivered, "kcat has written {delivered} records, and the log has {log}");
    java.finish().await?;
    goals::check("the longest gap of one partition", longest, GAP_GOAL)
}
