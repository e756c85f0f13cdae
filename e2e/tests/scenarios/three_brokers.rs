// SPDX-License-Identifier: Apache-2.0
//! The life of a Cluster with three brokers in three zones, while clients with default settings write and read: new
//! settings and versions, drained nodes, killed brokers, specs that cannot work, a loss of power, and its deletion.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, Patch, PatchParams};
use odradek_client_tests::history::LogRecord;
use odradek_e2e::clients::Clients;
use odradek_e2e::cluster::Cluster;
use odradek_e2e::cluster_history::ClusterHistory;
use odradek_e2e::load::{self, Load};
use odradek_e2e::product;
use odradek_e2e::wait::until;
use rustix::process::{Signal, kill_process};
use serde_json::{Value, json};

const NAMESPACE: &str = "three-brokers";
const NAME: &str = "shop";
const TOPIC: &str = "orders";
const BROKERS: u32 = 3;
const RECORDS_PER_SECOND: u32 = 300;
/// Timeout of a rollout, which takes half a minute on an idle machine.
const ROLLOUT_TIMEOUT: Duration = Duration::from_mins(3);
/// How long a rollout has to stay stopped.
const STOPPED: Duration = Duration::from_secs(5);

pub(crate) async fn clients_do_not_notice_changes_of_three_brokers(cluster: &Cluster) -> Result<()> {
    product::import_images(cluster, &product::later_version(1)).await?;
    let history = create(cluster).await?;
    let clients = Clients::new(cluster, &product::bootstrap(NAMESPACE, NAME)).await?;
    let created = Instant::now();
    let load = Load::start(&clients, TOPIC, RECORDS_PER_SECOND).await?;
    println!("  the first record of a Java producer is acknowledged {:.1} s later", created.elapsed().as_secs_f64());
    let mut run = Run { cluster, history, load };
    run.load.wait_for(RECORDS_PER_SECOND as usize).await?;

    run.new_setting_while_the_operator_is_replaced().await?;
    run.other_version(&product::later_version(1)).await?;
    run.other_version(product::VERSION).await?;
    run.drained_nodes().await?;
    let killed = run.killed_controller().await?;
    run.deleted_pod(killed).await?;
    run.missing_image().await?;
    run.invalid_setting().await?;
    run.loss_of_power().await?;

    let checked = run.load.finish().await?;
    println!("  {} records acknowledged, none lost", checked.acknowledged.len());
    deleted_and_created_again(cluster, &clients, &checked.log).await?;
    println!("  Ready=True was never too early in {} versions of the status", run.history.check()?);
    Ok(())
}

/// Creates the Cluster and its Topic, and waits until both are ready.
async fn create(cluster: &Cluster) -> Result<ClusterHistory> {
    cluster.apply(&product::namespace_manifest(NAMESPACE)).await?;
    let history = ClusterHistory::start(&cluster.client(), NAMESPACE, NAME).await?;
    let begun = Instant::now();
    cluster.apply(&manifest()).await?;
    let ready = history.wait_until_ready(1, product::READY_TIMEOUT).await?;
    println!("  ready after {:.1} s", ready.duration_since(begun).as_secs_f64());
    product::wait_for_condition(cluster, NAMESPACE, "topics.odradek.dev", TOPIC, "Ready", "True").await?;
    println!("  the Topic is ready after {:.1} s", begun.elapsed().as_secs_f64());

    let zones = cluster.kubectl(["get", "pods", "-n", NAMESPACE, "-o", "jsonpath={.items[*].spec.nodeName}"]).await?;
    let zones: BTreeSet<&str> = zones.split_whitespace().collect();
    ensure!(zones.len() == BROKERS as usize, "the brokers are not in three zones: {zones:?}");
    Ok(history)
}

fn manifest() -> String {
    let topic = product::topic_manifest(NAMESPACE, TOPIC, NAME, 6);
    let topic = format!("{topic}  replicas: 3\n  config: {{min.insync.replicas: 2}}\n");
    [product::cluster_manifest(NAMESPACE, NAME, BROKERS), topic].join("---\n")
}

struct Run<'a> {
    cluster: &'a Cluster,
    history: ClusterHistory,
    load: Load<'a>,
}

impl Run<'_> {
    async fn edit(&self, spec: Value) -> Result<i64> {
        product::edit_cluster(self.cluster, NAMESPACE, NAME, spec).await
    }

    /// Prints what clients noticed since `begun`, and checks how many pods were replaced and missing.
    fn report(&mut self, what: &str, begun: Instant, replaced: usize, unavailable: usize) -> Result<()> {
        let gaps = self.load.gaps_since(begun);
        println!(
            "  {what}: {:.1} s; longest gap {:.2} s, of one partition {:.2} s",
            begun.elapsed().as_secs_f64(),
            gaps.all.as_secs_f64(),
            gaps.one.as_secs_f64()
        );
        self.load.check().with_context(|| what.to_owned())?;
        let found = self.history.created_since(begun);
        ensure!(found == replaced, "{what}: {found} pods were created, not {replaced}");
        let found = self.history.most_unavailable_since(begun);
        ensure!(found <= unavailable, "{what}: {found} brokers were not ready at the same time");
        Ok(())
    }

    /// Waits until the brokers that have failed since `begun` are back, and the Cluster is ready.
    async fn recovered(&self, begun: Instant) -> Result<()> {
        self.history.wait_until_recovered(begun, product::READY_TIMEOUT).await?;
        self.history.wait_until_ready(0, product::READY_TIMEOUT).await?;
        Ok(())
    }

    async fn new_setting_while_the_operator_is_replaced(&mut self) -> Result<()> {
        let begun = Instant::now();
        let generation = self.edit(json!({"config": {"log.retention.check.interval.ms": 60000}})).await?;
        until("the first broker is restarted", ROLLOUT_TIMEOUT, async || {
            ensure!(self.history.created_since(begun) > 0, "no pod was created");
            Ok(())
        })
        .await?;
        product::install_operator(self.cluster, &product::later_version(1)).await?;
        self.history.wait_until_ready(generation, ROLLOUT_TIMEOUT).await?;
        self.report("a new setting, with another operator in the middle", begun, 3, 1)
    }

    async fn other_version(&mut self, version: &str) -> Result<()> {
        let begun = Instant::now();
        let generation = self.edit(json!({"version": version})).await?;
        self.history.wait_until_ready(generation, ROLLOUT_TIMEOUT).await?;
        let object = product::object(self.cluster, NAMESPACE, "clusters.odradek.dev", NAME).await?;
        ensure!(object["status"]["version"] == version, "status.version is {}", object["status"]["version"]);
        let exec = ["exec", "shop-0-0", "-n", NAMESPACE, "--", "/usr/bin/odradek-broker", "--version"];
        let running = self.cluster.kubectl(exec).await?;
        ensure!(running.trim().ends_with(version), "a broker has the version {running}");
        self.report(&format!("version {version}"), begun, 3, 1)
    }

    /// Drains a node, and the next one as soon as the first may have pods again. The disruption budget has to delay
    /// the second eviction until the first broker is in sync.
    async fn drained_nodes(&mut self) -> Result<()> {
        let begun = Instant::now();
        for node in ["node-1", "node-2"] {
            let drain = ["drain", node, "--ignore-daemonsets", "--delete-emptydir-data", "--timeout=120s"];
            odradek_e2e::command::output(self.cluster.kubectl_command(drain)?, ROLLOUT_TIMEOUT).await?;
            self.cluster.kubectl(["uncordon", node]).await?;
        }
        self.recovered(begun).await?;
        self.report("two drained nodes", begun, 2, 1)
    }

    /// Returns the id of the killed broker.
    async fn killed_controller(&mut self) -> Result<i32> {
        let begun = Instant::now();
        let controller = product::controller(self.cluster, NAMESPACE, NAME).await?;
        let pod = format!("{NAME}-{controller}-0");
        kill_process(product::broker_process(self.cluster, NAMESPACE, &pod).await?, Signal::KILL)?;
        self.recovered(begun).await?;
        self.report(&format!("the controller, broker {controller}, killed"), begun, 0, 1)?;
        Ok(controller)
    }

    /// Deletes the pod of a broker that was killed before. After another kill, the kubelet would wait before it
    /// restarts the container.
    async fn deleted_pod(&mut self, broker: i32) -> Result<()> {
        let begun = Instant::now();
        let pod = format!("{NAME}-{broker}-0");
        self.cluster.kubectl(["delete", "pod", &pod, "-n", NAMESPACE]).await?;
        self.recovered(begun).await?;
        self.report(&format!("pod {pod} deleted"), begun, 1, 1)
    }

    async fn missing_image(&mut self) -> Result<()> {
        let begun = Instant::now();
        self.edit(json!({"image": "localhost/odradek-broker:missing"})).await?;
        self.wait_until_stopped("image").await?;
        let generation = self.edit(json!({"image": null})).await?;
        self.history.wait_until_ready(generation, ROLLOUT_TIMEOUT).await?;
        // The other brokers never had another spec.
        self.report("an image that does not exist, then the correct one", begun, 2, 1)
    }

    async fn invalid_setting(&mut self) -> Result<()> {
        let begun = Instant::now();
        // Only the broker notices that the super user has no name.
        self.edit(json!({"authorization": {"type": "simple", "superUsers": ["User:"]}})).await?;
        self.wait_until_stopped("super.users").await?;
        let generation = self.edit(json!({"authorization": null})).await?;
        self.history.wait_until_ready(generation, ROLLOUT_TIMEOUT).await?;
        self.report("settings that no broker accepts, then none", begun, 2, 1)
    }

    /// Waits until the rollout has stopped at a broker, with a reason that contains `expected`, and stays there.
    async fn wait_until_stopped(&self, expected: &str) -> Result<()> {
        let begun = Instant::now();
        let reason = |object: &Value| -> Option<String> {
            let brokers = object["status"]["brokers"].as_array()?;
            let reasons = brokers.iter().filter_map(|broker| broker["blockedBy"].as_str());
            reasons.into_iter().find(|reason| reason.contains(expected)).map(str::to_owned)
        };
        let what = format!("a broker is blocked by {expected:?}");
        let (_, object) = self.history.wait_for(&what, ROLLOUT_TIMEOUT, |object| reason(object).is_some()).await?;
        println!("  the rollout stops: {}", reason(&object).unwrap_or_default());
        tokio::time::sleep(STOPPED).await;
        let created = self.history.created_since(begun);
        ensure!(created <= 1, "the rollout went on: {created} pods were created");
        Ok(())
    }

    /// Kills all brokers at once. Their containers restart with new boot ids, as after a loss of power in all zones.
    async fn loss_of_power(&mut self) -> Result<()> {
        // Otherwise the operator would remove the boot ids from the configuration again.
        let generation = self.edit(json!({"paused": true})).await?;
        self.history
            .wait_for("the Cluster is paused", ROLLOUT_TIMEOUT, |object| {
                object["status"]["observedGeneration"].as_i64() >= Some(generation)
            })
            .await?;
        let config_maps: Api<ConfigMap> = Api::namespaced(self.cluster.client(), NAMESPACE);
        let mut processes = Vec::new();
        for broker in 0..BROKERS {
            let name = format!("{NAME}-{broker}");
            let mut data = config_maps.get(&name).await?.data.unwrap_or_default();
            let file = data.get_mut("broker.yaml").context("no configuration file")?;
            file.push_str("bootIdFile: /etc/odradek/boot-id\n");
            data.insert("boot-id".to_owned(), format!("{name} after the loss of power"));
            config_maps.patch(&name, &PatchParams::default(), &Patch::Merge(json!({"data": data}))).await?;
            // After a change of the pod, the kubelet updates the mounted files at once instead of within a minute.
            let pod = format!("{name}-0");
            self.cluster.kubectl(["annotate", "pod", &pod, "-n", NAMESPACE, "odradek.dev/e2e=boot-id"]).await?;
            let process = product::broker_process(self.cluster, NAMESPACE, &pod).await?;
            until(&format!("pod {pod} has its boot id"), ROLLOUT_TIMEOUT, async || {
                let mounted = format!("/proc/{}/root/etc/odradek/boot-id", process.as_raw_nonzero());
                std::fs::read_to_string(mounted).context("no boot id").map(drop)
            })
            .await?;
            processes.push(process);
        }
        let begun = Instant::now();
        for process in processes {
            kill_process(process, Signal::KILL)?;
        }
        self.history.wait_until_recovered(begun, product::READY_TIMEOUT).await?;
        println!("  all brokers are back {:.1} s after the loss of power", begun.elapsed().as_secs_f64());
        let generation = self.edit(json!({"paused": null})).await?;
        self.history.wait_until_ready(generation, product::READY_TIMEOUT).await?;
        self.load.wait_for_progress().await?;
        self.report("all brokers lose power", begun, 0, 3)
    }
}

/// Deletes the Cluster and creates it again. The new one has the same id, topics, records and committed offsets.
async fn deleted_and_created_again(cluster: &Cluster, clients: &Clients<'_>, log: &[LogRecord]) -> Result<()> {
    let identity = async || -> Result<[Value; 2]> {
        let of_cluster = product::object(cluster, NAMESPACE, "clusters.odradek.dev", NAME).await?;
        let of_topic = product::object(cluster, NAMESPACE, "topics.odradek.dev", TOPIC).await?;
        Ok([of_cluster["status"]["clusterId"].clone(), of_topic["status"]["topicId"].clone()])
    };
    let before = identity().await?;
    ensure!(before.iter().all(Value::is_string), "no ids: {before:?}");
    cluster.kubectl(["delete", "clusters.odradek.dev", NAME, "-n", NAMESPACE, "--timeout=60s"]).await?;
    until("the brokers are deleted", product::READY_TIMEOUT, async || {
        let left = cluster.kubectl(["get", "pods,statefulsets,services", "-n", NAMESPACE, "-o", "name"]).await?;
        ensure!(left.trim().is_empty(), "remaining objects: {left}");
        Ok(())
    })
    .await?;

    let begun = Instant::now();
    cluster.apply(&manifest()).await?;
    for (kind, name) in [("clusters.odradek.dev", NAME), ("topics.odradek.dev", TOPIC)] {
        product::wait_for_condition(cluster, NAMESPACE, kind, name, "Ready", "True").await?;
    }
    println!("  the deleted Cluster is ready again after {:.1} s", begun.elapsed().as_secs_f64());
    let after = identity().await?;
    ensure!(before == after, "the ids were {before:?} and are {after:?}");
    let places = |log: &[LogRecord]| -> BTreeMap<(i32, i64), u32> {
        log.iter().map(|record| ((record.partition, record.offset), record.number)).collect()
    };
    ensure!(places(&load::read_log(clients, TOPIC).await?) == places(log), "the topic has other records");
    let more = vec!["after the re-creation".to_owned()];
    clients.produce_with_kcat(TOPIC, &more).await?;
    let read = clients.consume_with_java(TOPIC, load::GROUP, 1).await?;
    ensure!(read == more, "the group did not continue at its committed offsets: {read:?}");
    Ok(())
}
