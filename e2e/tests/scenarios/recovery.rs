// SPDX-License-Identifier: Apache-2.0
//! The data of etcd is lost, or the objects of a Cluster are restored without owners, while clients with default settings write
//! and read. The commands of docs/guides/recovery.md bring the records back.

use std::time::Instant;

use anyhow::{Context, Result, ensure};
use odradek_client_tests::history::{self, Acknowledgement};
use odradek_e2e::clients::Clients;
use odradek_e2e::cluster::Cluster;
use odradek_e2e::documented::DocumentedCommands;
use odradek_e2e::load::{Load, read_log};
use odradek_e2e::product;
use odradek_e2e::wait::until;

const KIND: &str = "clusters.odradek.dev";
/// The name of the Cluster in docs/guides/recovery.md.
const NAME: &str = "demo";
const TOPIC: &str = "orders";
const SECOND_TOPIC: &str = "payments";
const LOGINS_TOPIC: &str = "logins";
/// Each has the name of its type.
const USERS: [&str; 4] = ["scram-sha-512", "scram-sha-256", "tls", "oauth"];
const SECURED_LISTENERS: &str =
    "  - {name: sha512, port: 9093, type: internal, tls: true, authentication: {type: scram-sha-512}}
  - {name: sha256, port: 9094, type: internal, authentication: {type: scram-sha-256}}
  - {name: mtls, port: 9095, type: internal, tls: true, authentication: {type: tls}}
";
const BROKERS: i32 = 3;
const BACKUP: &str = "What to back up";
const RESTORE: &str = "A new Kubernetes cluster with the old volumes";

pub(crate) async fn records_outlive_the_kubernetes_cluster(cluster: &Cluster) -> Result<()> {
    let namespace = "new-kubernetes";
    create(cluster, namespace, &[TOPIC, SECOND_TOPIC, LOGINS_TOPIC], SECURED_LISTENERS).await?;
    let mut old_logins = Vec::new();
    for user in USERS {
        cluster.apply(&product::user_manifest(namespace, user, NAME, user)).await?;
        let ready = product::wait_for_condition(cluster, namespace, "users.odradek.dev", user, "Ready", "True").await?;
        if !ready["status"]["secret"].is_null() {
            old_logins.push((user, Clients::of_user(cluster, namespace, user).await?));
        }
    }
    let commands = DocumentedCommands::new(cluster, "guides/recovery.md", namespace).await?;
    let clients = Clients::new(cluster, &product::bootstrap(namespace, NAME)).await?;
    let identity = product::object(cluster, namespace, KIND, NAME).await?["status"]["clusterId"].clone();
    let check = async |written: &[(&str, &[Acknowledgement])]| -> Result<()> {
        let object = product::wait_for_condition(cluster, namespace, KIND, NAME, "Ready", "True").await?;
        ensure!(object["status"]["clusterId"] == identity, "the cluster id was {identity}: {}", object["status"]);
        for (topic, acknowledged) in written {
            product::wait_for_condition(cluster, namespace, "topics.odradek.dev", topic, "Ready", "True").await?;
            history::check_log(&read_log(&clients, topic).await?, acknowledged)?;
            println!("  {topic}: {} records acknowledged, none lost", acknowledged.len());
        }
        for user in USERS {
            product::wait_for_condition(cluster, namespace, "users.odradek.dev", user, "Ready", "True").await?;
        }
        for (user, clients) in &old_logins {
            clients.produce_with_kcat(LOGINS_TOPIC, &[(*user).to_owned()]).await.context(*user)?;
            println!("  {user}: a client logs in with the files from before the backup");
        }
        Ok(())
    };
    commands.run(BACKUP, 0).await?;
    commands.run(BACKUP, 1).await?;

    let first = lose_control_plane_under_load(cluster, namespace, &clients, TOPIC).await?;
    let begun = Instant::now();
    commands.run(RESTORE, 0).await?;
    commands.run(RESTORE, 1).await?;
    check(&[(TOPIC, &first)]).await?;
    println!("  with a backup of the claims, recovered after {:.1} s", begun.elapsed().as_secs_f64());

    // Without a backup of the claims, only the volumes know the cluster id.
    let claims: Vec<String> =
        (0..).zip(volumes(cluster, namespace).await?).map(|(id, volume)| claim(id, &volume)).collect();
    commands.run(BACKUP, 0).await?;
    let second = lose_control_plane_under_load(cluster, namespace, &clients, SECOND_TOPIC).await?;
    let begun = Instant::now();
    let restore = format!(
        "{}cat > claims.yaml <<'EOF'\n{}EOF\n",
        "kubectl patch --local -f volumes.yaml --type merge -o json -p '{\"spec\": {\"claimRef\": null}}' | kubectl apply -f -\n",
        claims.join("---\n")
    );
    commands.run_text(&format!("{restore}kubectl apply -f claims.yaml")).await?;
    commands.run(RESTORE, 1).await?;
    let stalled = product::wait_for_condition(cluster, namespace, KIND, NAME, "Stalled", "True").await?;
    let (_, reason, message) = product::condition(&stalled, "Stalled").context("no condition")?;
    ensure!(reason == "VolumesFound" && message.contains("odradek.dev/reuse-volumes=true"), "{reason}: {message}");
    commands.run(RESTORE, 2).await?;
    check(&[(TOPIC, &first), (SECOND_TOPIC, &second)]).await?;
    println!("  without one, recovered after {:.1} s", begun.elapsed().as_secs_f64());
    clients.produce_with_kcat(TOPIC, &["after the recovery".to_owned()]).await
}

/// Deletes the data of etcd while clients write to a topic, and installs the operator in the new Kubernetes cluster. Returns
/// the acknowledgements up to the end of the old brokers.
async fn lose_control_plane_under_load(
    cluster: &Cluster,
    namespace: &str,
    clients: &Clients<'_>,
    topic: &str,
) -> Result<Vec<Acknowledgement>> {
    let mut load = Load::start(clients, topic, 100).await?;
    load.wait_for(500).await?;
    cluster.lose_control_plane().await?;
    product::install(cluster).await?;
    cluster.apply(&product::namespace_manifest(namespace)).await?;
    load.kill().await
}

pub(crate) async fn brokers_go_on_after_a_restore_without_owners(cluster: &Cluster) -> Result<()> {
    let namespace = "without-owners";
    create(cluster, namespace, &[TOPIC], "").await?;
    let clients = Clients::new(cluster, &product::bootstrap(namespace, NAME)).await?;
    let mut load = Load::start(&clients, TOPIC, 100).await?;
    load.wait_for(500).await?;
    let pods = || cluster.kubectl(["get", "pods", "-n", namespace, "-o", "jsonpath={.items[*].metadata.uid}"]);
    let before = pods().await?;
    // Removes the owner references, as a restore does.
    cluster.kubectl(["delete", KIND, NAME, "-n", namespace, "--cascade=orphan"]).await?;
    cluster.apply(&product::cluster_manifest(namespace, NAME, BROKERS as u32)).await?;
    product::wait_for_condition(cluster, namespace, KIND, NAME, "Ready", "True").await?;
    ensure!(pods().await? == before, "brokers were restarted");

    let restart = "odradek.dev/restart=after the restore";
    let begun = Instant::now();
    cluster.kubectl(["annotate", KIND, NAME, "-n", namespace, restart]).await?;
    until("all brokers are restarted", product::READY_TIMEOUT, async || {
        let now = pods().await?;
        let kept = before.split_whitespace().filter(|uid| now.contains(uid)).count();
        ensure!(kept == 0, "{kept} pods are the old ones");
        Ok(())
    })
    .await?;
    product::wait_for_condition(cluster, namespace, KIND, NAME, "Ready", "True").await?;
    println!("  all brokers were restarted within {:.1} s", begun.elapsed().as_secs_f64());
    let checked = load.finish().await?;
    println!("  {} records acknowledged, none lost", checked.acknowledged.len());
    Ok(())
}

async fn create(cluster: &Cluster, namespace: &str, topics: &[&str], more_listeners: &str) -> Result<()> {
    cluster.apply(&product::namespace_manifest(namespace)).await?;
    let manifest = product::cluster_manifest(namespace, NAME, BROKERS as u32);
    cluster.apply(&manifest.replace("  storage:", &format!("{more_listeners}  storage:"))).await?;
    product::wait_for_condition(cluster, namespace, KIND, NAME, "Ready", "True").await?;
    for name in topics {
        let topic = product::topic_manifest(namespace, name, NAME, 6);
        cluster.apply(&format!("{topic}  replicas: 3\n  config: {{min.insync.replicas: 2}}\n")).await?;
        product::wait_for_condition(cluster, namespace, "topics.odradek.dev", name, "Ready", "True").await?;
    }
    Ok(())
}

/// The names of the PersistentVolumes, by broker.
async fn volumes(cluster: &Cluster, namespace: &str) -> Result<Vec<String>> {
    let mut volumes = Vec::new();
    for id in 0..BROKERS {
        let claim = product::object(cluster, namespace, "pvc", &format!("data-{NAME}-{id}")).await?;
        volumes.push(claim["spec"]["volumeName"].as_str().context("the claim is not bound")?.to_owned());
    }
    Ok(volumes)
}

/// A claim as people write it, without labels and annotations.
fn claim(id: i32, volume: &str) -> String {
    format!(
        "apiVersion: v1\nkind: PersistentVolumeClaim\nmetadata: {{name: data-{NAME}-{id}}}\n\
         spec: {{accessModes: [ReadWriteOnce], volumeName: {volume}, resources: {{requests: {{storage: 1Gi}}}}}}\n"
    )
}
