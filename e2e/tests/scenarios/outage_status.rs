// SPDX-License-Identifier: Apache-2.0
//! What the status says during an outage: a node is cut off from the network, a volume does not grow, and certificates
//! expire while the Cluster is paused. Clients with default settings go on.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{Api, PostParams};
use odradek_e2e::certificates::{Identity, sign_briefly};
use odradek_e2e::clients::Clients;
use odradek_e2e::cluster::Cluster;
use odradek_e2e::load::Load;
use odradek_e2e::wait::until;
use odradek_e2e::{goals, network, product};
use serde_json::json;

const NAMESPACE: &str = "outage";
const NAME: &str = "demo";
const TOPIC: &str = "orders";
const KIND: &str = "clusters.odradek.dev";
const BROKERS: u32 = 3;
/// How long the node is cut off.
const OUTAGE: Duration = Duration::from_mins(3);
/// Goal for the time until the status names the lost broker.
const NOTICED: Duration = Duration::from_secs(15);
/// Validity of the certificates during the pause.
const VALIDITY: Duration = Duration::from_mins(3);

pub(crate) async fn the_status_says_what_is_lost(cluster: &Cluster) -> Result<()> {
    cluster.apply(&product::namespace_manifest(NAMESPACE)).await?;
    cluster.apply(&product::cluster_manifest(NAMESPACE, NAME, BROKERS)).await?;
    let topic = product::topic_manifest(NAMESPACE, TOPIC, NAME, 6);
    cluster.apply(&format!("{topic}  replicas: 3\n  config: {{min.insync.replicas: 2}}\n")).await?;
    product::wait_for_condition(cluster, NAMESPACE, KIND, NAME, "Ready", "True").await?;
    product::wait_for_condition(cluster, NAMESPACE, "topics.odradek.dev", TOPIC, "Ready", "True").await?;
    let clients = Clients::new(cluster, &product::bootstrap(NAMESPACE, NAME)).await?;
    let mut load = Load::start(&clients, TOPIC, 100).await?;
    load.wait_for(500).await?;
    // Not the first node, which has the clients, and not that of the operator.
    let arguments = ["get", "pods", "-n", product::OPERATOR_NAMESPACE, "-o", "jsonpath={.items[*].spec.nodeName}"];
    let node = if cluster.kubectl(arguments).await?.contains(&network::node_name(3)) { 2 } else { 3 };
    let outcome = node_without_network(cluster, node).await;
    cluster.set_node_connected(node, true).await?;
    outcome?;
    product::wait_for_condition(cluster, NAMESPACE, KIND, NAME, "Ready", "True").await?;
    volume_that_does_not_grow(cluster).await?;
    certificates_during_a_pause(cluster).await?;
    load.wait_for(load.acknowledged() + 500).await?;
    let checked = load.finish().await?;
    println!("  {} records acknowledged, none lost", checked.acknowledged.len());
    Ok(())
}

async fn node_without_network(cluster: &Cluster, number: u8) -> Result<()> {
    let node = network::node_name(number);
    let begun = Instant::now();
    cluster.set_node_connected(number, false).await?;
    let message = until("the status names the node", Duration::from_mins(1), async || {
        let object = product::object(cluster, NAMESPACE, KIND, NAME).await?;
        let (ready, reason, message) = product::condition(&object, "Ready").context("no condition")?;
        ensure!(ready == "False" && message.contains(&node), "Ready is {ready}/{reason}: {message}");
        Ok(message)
    })
    .await?;
    println!("  after {:.1} s: {message}", begun.elapsed().as_secs_f64());
    goals::check("the time until the status names the lost broker", begun.elapsed(), NOTICED)?;
    tokio::time::sleep(OUTAGE.saturating_sub(begun.elapsed())).await;
    Ok(())
}

/// Volumes with a size in Gi never grow here.
async fn volume_that_does_not_grow(cluster: &Cluster) -> Result<()> {
    let size = |size: &str| json!({"storage": {"volumes": [{"id": 0, "size": size}]}});
    product::edit_cluster(cluster, NAMESPACE, NAME, size("2Gi")).await?;
    let object = product::wait_for_condition(cluster, NAMESPACE, KIND, NAME, "StorageReady", "False").await?;
    println!("  {}", product::condition(&object, "StorageReady").context("no condition")?.2);
    product::edit_cluster(cluster, NAMESPACE, NAME, size("1Gi")).await?;
    product::wait_for_condition(cluster, NAMESPACE, KIND, NAME, "Ready", "True").await.map(drop)
}

async fn certificates_during_a_pause(cluster: &Cluster) -> Result<()> {
    product::edit_cluster(cluster, NAMESPACE, NAME, json!({"paused": true})).await?;
    product::wait_for_condition(cluster, NAMESPACE, KIND, NAME, "Paused", "True").await?;
    let secrets: Api<Secret> = Api::namespaced(cluster.client(), NAMESPACE);
    let file = |secret: &Secret, name: &str| -> Result<String> {
        let value = secret.data.as_ref().and_then(|data| data.get(name)).with_context(|| format!("no {name}"))?;
        Ok(String::from_utf8(value.0.clone())?)
    };
    let authority = secrets.get(&format!("{NAME}-cluster-ca")).await?;
    let authority = Identity { certificate: file(&authority, "ca.crt")?, key: file(&authority, "ca.key")? };
    let mut brief = Vec::new();
    for broker in 0..BROKERS {
        let name = format!("{NAME}-{broker}-tls");
        let mut secret = secrets.get(&name).await?;
        let hosts = [&format!("{NAME}-{broker}"), "demo-bootstrap", "demo-brokers"];
        let hosts = hosts.map(|service| format!("{service}.{NAMESPACE}.svc")).to_vec();
        let certificate = sign_briefly(&authority, &file(&secret, "tls.key")?, hosts, VALIDITY)?;
        secret.data.get_or_insert_default().insert("tls.crt".to_owned(), ByteString(certificate.clone().into_bytes()));
        secrets.replace(&name, &PostParams::default(), &secret).await?;
        brief.push((name, certificate));
    }
    // An operator that has just started reads all certificates.
    cluster.kubectl(["delete", "pod", "-n", product::OPERATOR_NAMESPACE, "--all"]).await?;
    let begun = Instant::now();
    until("the certificates are renewed", VALIDITY, async || {
        for (name, certificate) in &brief {
            ensure!(file(&secrets.get(name).await?, "tls.crt")? != *certificate, "{name} has the old certificate");
        }
        Ok(())
    })
    .await?;
    println!("  certificates renewed during the pause after {:.1} s", begun.elapsed().as_secs_f64());
    // Until the old ones have expired.
    tokio::time::sleep(VALIDITY.saturating_sub(begun.elapsed())).await;
    product::edit_cluster(cluster, NAMESPACE, NAME, json!({"paused": null})).await?;
    product::wait_for_condition(cluster, NAMESPACE, KIND, NAME, "Ready", "True").await.map(drop)
}
