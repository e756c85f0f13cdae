// SPDX-License-Identifier: Apache-2.0
//! `manifests/gateway.yaml` with Traefik as the Gateway's controller: Java and librdkafka write and read through one port while
//! brokers come, restart, go and are killed. Traefik is a process in the network of a node.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{ChildStdin, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use odradek_e2e::clients::Clients;
use odradek_e2e::cluster::Cluster;
use odradek_e2e::load::Load;
use odradek_e2e::wait::until;
use odradek_e2e::{network, product, tools};
use odradek_harness::Process;
use rustix::process::{Signal, kill_process};
use serde_json::{Value, json};
use tempfile::NamedTempFile;

const NAMESPACE: &str = "gateway";
const NAME: &str = "public";
const KIND: &str = "clusters.odradek.dev";
const SAMPLE: &str = include_str!("../../../manifests/gateway.yaml");
/// Replaces the sample's domain. The endpoints of a headless Service give the hosts in it Traefik's address.
const DOMAIN: &str = "kafka.gateway.svc.cluster.local";
/// Of each producer.
const RECORDS_PER_SECOND: u32 = 50;

pub(crate) async fn clients_reach_all_brokers_through_one_gateway(cluster: &Cluster) -> Result<()> {
    let logs = cluster.component_logs().context("the cluster has no folder for logs")?;
    let _traefik = install(cluster, logs).await?;
    let clients = Clients::of_user(cluster, NAMESPACE, "app").await?;
    let bootstrap = clients.file("bootstrap-servers")?;
    ensure!(bootstrap == format!("bootstrap.{DOMAIN}:443"), "the User's Secret has the address {bootstrap}");
    let mut java = Load::start(&clients, "java", RECORDS_PER_SECOND).await?;
    let mut kcat = KcatLoad::start(&clients, logs)?;
    tokio::select! {
        outcome = Box::pin(change_brokers(cluster, &mut java)) => outcome?,
        outcome = kcat.write() => outcome?,
    }
    let (of_kcat, of_java) = (kcat.finish().await?, java.finish().await?.log.len());
    println!("  written and read without a failure: {of_java} records by Java, {of_kcat} by librdkafka");
    Ok(())
}

/// Applies the Cluster before the Gateway API exists, and the Gateway with another domain first. Returns Traefik.
async fn install(cluster: &Cluster, logs: &Path) -> Result<Process> {
    let sample = SAMPLE.replace("kafka.example.com", DOMAIN);
    let sample = sample.replace("metadata:\n", &format!("metadata:\n  namespace: {NAMESPACE}\n"));
    let (gateway, brokers) = sample.split_once("---\n").context("the sample has two documents")?;
    cluster.apply(&product::namespace_manifest(NAMESPACE)).await?;
    cluster.apply(brokers).await?;
    wait_for_obstacle(cluster, "GatewayApiMissing").await?;

    let definitions = tools::built("gateway-definitions")?.display().to_string();
    cluster.kubectl(["apply", "--server-side", "-f", &definitions]).await?;
    let infrastructure = infrastructure().to_string();
    until("the Gateway API is served", product::READY_TIMEOUT, async || {
        cluster.apply(&infrastructure).await?;
        cluster.apply(&gateway.replace(DOMAIN, "other.example.com")).await
    })
    .await?;
    let mut command = cluster.client_command_on(1, tools::built("traefik")?)?;
    command.env("KUBECONFIG", cluster.kubeconfig()).env_remove("KUBERNETES_SERVICE_HOST");
    command.args(["--entryPoints.kafka.address=:443", "--providers.kubernetesGateway=true"]);
    command.args(["--global.checkNewVersion=false", "--log.level=INFO", "--log.noColor=true"]);
    let traefik = Process::start("traefik", command.into_std(), &logs.join("traefik.log"))?;
    wait_for_obstacle(cluster, "RouteNotAccepted").await.with_context(|| traefik.log_tail())?;

    cluster.apply(gateway).await?;
    settle(cluster, 1, &[0, 1, 2]).await?;
    for (kind, name, manifest) in [
        ("users.odradek.dev", "app", product::user_manifest(NAMESPACE, "app", NAME, "scram-sha-512")),
        ("topics.odradek.dev", "java", product::topic_manifest(NAMESPACE, "java", NAME, 4)),
        ("topics.odradek.dev", "kcat", product::topic_manifest(NAMESPACE, "kcat", NAME, 4)),
    ] {
        cluster.apply(&manifest).await?;
        product::wait_for_condition(cluster, NAMESPACE, kind, name, "Ready", "True").await?;
    }
    Ok(traefik)
}

/// Traefik's class, and the DNS names.
fn infrastructure() -> Value {
    let metadata = json!({"name": "kafka", "namespace": NAMESPACE, "labels": {"kubernetes.io/service-name": "kafka"}});
    let endpoints = ["bootstrap", "broker-0", "broker-1", "broker-2", "broker-3"]
        .map(|host| json!({"hostname": host, "addresses": [network::node_address(1)]}));
    json!({"apiVersion": "v1", "kind": "List", "items": [
        {"apiVersion": "gateway.networking.k8s.io/v1", "kind": "GatewayClass", "metadata": {"name": "traefik"},
         "spec": {"controllerName": "traefik.io/gateway-controller"}},
        {"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": {"clusterIP": "None", "ports": [{"port": 443}]}},
        {"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "metadata": metadata, "addressType": "IPv4",
         "endpoints": endpoints, "ports": [{"port": 443}]},
    ]})
}

async fn wait_for_obstacle(cluster: &Cluster, reason: &str) -> Result<()> {
    until(&format!("ListenersReady has the reason {reason}"), product::READY_TIMEOUT, async || {
        let object = product::object(cluster, NAMESPACE, KIND, NAME).await?;
        let (_, found, message) = product::condition(&object, "ListenersReady").unwrap_or_default();
        let listener = &object["status"]["listeners"][0];
        ensure!(found == reason && listener["addresses"].is_null(), "{found}: {listener}");
        println!("  {reason}: {message}");
        Ok(())
    })
    .await
}

/// Waits for these brokers, each with its route.
async fn settle(cluster: &Cluster, generation: i64, brokers: &[i64]) -> Result<()> {
    let hosts = brokers.iter().map(|id| format!("broker-{id}.{DOMAIN}"));
    let expected: BTreeSet<String> = hosts.chain([format!("bootstrap.{DOMAIN}")]).collect();
    until(&format!("the Cluster has settled with brokers {brokers:?}"), product::READY_TIMEOUT, async || {
        product::check_settled(&product::object(cluster, NAMESPACE, KIND, NAME).await?, generation, brokers)?;
        let path = "jsonpath={.items[*].spec.hostnames[*]}";
        let found = cluster.kubectl(["get", "tlsroutes", "-n", NAMESPACE, "-o", path]).await?;
        ensure!(expected == found.split_whitespace().map(str::to_owned).collect(), "the routes have {found}");
        Ok(())
    })
    .await
}

async fn change_brokers(cluster: &Cluster, java: &mut Load<'_>) -> Result<()> {
    let process = async |id: i32| product::broker_process(cluster, NAMESPACE, &format!("{NAME}-{id}-0")).await;
    let restart = json!({"template": {"pod": {"metadata": {"annotations": {"round": "2"}}}}});
    for (step, spec, brokers, restarts) in [
        ("scale-out", json!({"replicas": 4}), &[0, 1, 2, 3][..], false),
        ("rolling restart", restart, &[0, 1, 2, 3], true),
        ("scale-in", json!({"replicas": 3, "decommission": [3]}), &[0, 1, 2], false),
    ] {
        let (started, before) = (Instant::now(), process(0).await?);
        settle(cluster, product::edit_cluster(cluster, NAMESPACE, NAME, spec).await?, brokers).await?;
        ensure!((process(0).await? != before) == restarts, "{step}: a restart of broker 0 was expected: {restarts}");
        report(step, started, java).await?;
    }
    let controller = product::controller(cluster, NAMESPACE, NAME).await?;
    for (step, id) in [("kill of a broker", (controller + 1) % 3), ("kill of the controller", controller)] {
        let (killed, started) = (process(id).await?, Instant::now());
        kill_process(killed, Signal::KILL)?;
        until("the broker runs again", product::READY_TIMEOUT, async || {
            ensure!(process(id).await? != killed, "it has the same process");
            Ok(())
        })
        .await?;
        report(step, started, java).await?;
        settle(cluster, 1, &[0, 1, 2]).await?;
    }
    Ok(())
}

/// Prints the longest gap of a step, once the producer has gone on for 10 s.
async fn report(step: &str, started: Instant, java: &mut Load<'_>) -> Result<()> {
    java.check().context(step.to_owned())?;
    java.wait_for(java.acknowledged() + 10 * RECORDS_PER_SECOND as usize).await?;
    println!("  {step}: the longest gap of a partition was {:.1} s", java.gaps_since(started).one.as_secs_f64());
    Ok(())
}

/// A producer and a group member of librdkafka, which run through all changes.
struct KcatLoad<'a> {
    clients: &'a Clients<'a>,
    logs: PathBuf,
    producer: Process,
    input: ChildStdin,
    written: usize,
    consumer: Process,
    output: NamedTempFile,
}

impl<'a> KcatLoad<'a> {
    fn start(clients: &'a Clients<'a>, logs: &Path) -> Result<Self> {
        let command = clients.kcat(&["-P", "-t", "kcat", "-X", "enable.idempotence=true"])?.into_std();
        let (producer, input, _) = Process::start_with_pipes("kcat -P", command, &logs.join("kcat-producer.log"))?;
        let output = NamedTempFile::new()?;
        let consumer = Self::start_consumer(clients, logs, &output)?;
        Ok(Self { clients, logs: logs.to_owned(), producer, input, written: 0, consumer, output })
    }

    fn start_consumer(clients: &Clients<'_>, logs: &Path, output: &NamedTempFile) -> Result<Process> {
        let mut command = clients.kcat(&["-u", "-G", "kcat", "-X", "auto.offset.reset=earliest", "kcat"])?.into_std();
        let log = logs.join("kcat-consumer.log");
        command.stdin(Stdio::null()).stdout(output.as_file().try_clone()?).stderr(std::fs::File::create(&log)?);
        Process::spawn("kcat -G", command, &log)
    }

    /// Ends only if a client has exited.
    async fn write(&mut self) -> Result<()> {
        loop {
            self.producer.check_running()?;
            if let Err(error) = self.consumer.check_running() {
                // The gateway accepts a connection to a killed broker, and closes it during the handshake. librdkafka reports
                // that and would continue, but kcat exits after any error of its consumer.
                ensure!(self.consumer.log_tail().contains("FindCoordinator response error: Local: SSL error"), error);
                self.consumer = Self::start_consumer(self.clients, &self.logs, &self.output)?;
            }
            // Long lines, since kcat reads its input in blocks of 1 KiB.
            self.input.write_all(format!("{:0255}\n", self.written).as_bytes())?;
            self.written += 1;
            tokio::time::sleep(Duration::from_secs(1) / RECORDS_PER_SECOND).await;
        }
    }

    /// Checks that each record was acknowledged and read, and returns their number.
    async fn finish(self) -> Result<usize> {
        let Self { mut producer, input, written, consumer, output, .. } = self;
        drop(input);
        ensure!(producer.wait(product::READY_TIMEOUT)?.success(), "records have failed: {}", producer.log_tail());
        until("librdkafka has read all records", product::READY_TIMEOUT, async || {
            let text = std::fs::read_to_string(output.path())?;
            let read = text.lines().map(str::parse).collect::<Result<BTreeSet<usize>, _>>()?;
            ensure!(read.iter().copied().eq(0..written), "{} of {written}: {}", read.len(), consumer.log_tail());
            Ok(written)
        })
        .await
    }
}
