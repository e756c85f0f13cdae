// SPDX-License-Identifier: Apache-2.0
//! The operator must not change objects of other owners, and its restart must not change any object, nor disturb a
//! Mirror.

use anyhow::{Context, Result, ensure};
use odradek_e2e::cluster::Cluster;
use odradek_e2e::product;
use serde_json::Value;

use crate::mirror::Standby;

pub(crate) const NAME_TAKEN_NAMESPACE: &str = "name-taken";

pub(crate) async fn an_object_of_another_owner_is_not_changed(cluster: &Cluster) -> Result<()> {
    let namespace = NAME_TAKEN_NAMESPACE;
    cluster.apply(&product::namespace_manifest(namespace)).await?;
    cluster
        .apply(&format!(
            "apiVersion: v1\nkind: Service\nmetadata: {{name: taken-bootstrap, namespace: {namespace}, labels: {{owner: other}}}}\n\
             spec: {{selector: {{app: other}}, ports: [{{port: 80}}]}}\n"
        ))
        .await?;
    let before = product::object(cluster, namespace, "service", "taken-bootstrap").await?;
    cluster.apply(&product::cluster_manifest(namespace, "taken", 1)).await?;
    let stalled =
        product::wait_for_condition(cluster, namespace, "clusters.odradek.dev", "taken", "Stalled", "True").await?;
    let (_, reason, message) = product::condition(&stalled, "Stalled").context("the condition exists")?;
    ensure!(reason == "NameTaken", "the reason is {reason}");
    ensure!(message.contains("taken-bootstrap"), "the message does not name the object: {message}");
    ensure!(
        product::condition(&stalled, "Ready").is_some_and(|ready| ready.0 == "False"),
        "a stalled Cluster is not Ready"
    );
    let after = product::object(cluster, namespace, "service", "taken-bootstrap").await?;
    ensure!(before == after, "the Service has changed: {after}");

    // Once the name is free, the Cluster becomes ready without another edit.
    cluster.kubectl(["delete", "service", "taken-bootstrap", "-n", namespace]).await?;
    product::wait_for_condition(cluster, namespace, "clusters.odradek.dev", "taken", "Ready", "True").await?;
    Ok(())
}

pub(crate) async fn a_restart_of_the_operator_changes_nothing(cluster: &Cluster) -> Result<()> {
    let namespace = "restarted-operator";
    cluster.apply(&product::namespace_manifest(namespace)).await?;
    // Both Clusters start at the same time.
    let standby = Standby::create(cluster, namespace, "calm").await?;
    product::apply_cluster_and_topic(cluster, namespace, "calm", "orders", 1).await?;
    let mirrored = standby.start_mirror().await?;
    let before = created_objects(cluster, namespace).await?;
    ensure!(!before.is_empty(), "the Cluster has no objects");

    product::restart_operator(cluster).await?;
    // Once a new Topic is ready, the new operator has reconciled this namespace.
    cluster.apply(&product::topic_manifest(namespace, "witness", "calm", 1)).await?;
    product::wait_for_condition(cluster, namespace, "topics.odradek.dev", "witness", "Ready", "True").await?;
    let after = created_objects(cluster, namespace).await?;
    ensure!(before == after, "objects changed:\nbefore {before:#?}\nafter {after:#?}");
    standby.promote(&mirrored).await
}

/// The name, uid and content of each object that the operator created, and of each pod.
async fn created_objects(cluster: &Cluster, namespace: &str) -> Result<Vec<(String, String, String)>> {
    let kinds = "statefulsets,services,configmaps,serviceaccounts,persistentvolumeclaims,pods";
    let text = cluster.kubectl(["get", kinds, "-n", namespace, "-o", "json"]).await?;
    let list: Value = serde_json::from_str(&text)?;
    let objects = list["items"].as_array().cloned().unwrap_or_default();
    Ok(objects
        .iter()
        .map(|object| {
            let restarts = &object["status"]["containerStatuses"][0]["restartCount"];
            (
                format!("{} {}", object["kind"], object["metadata"]["name"]),
                object["metadata"]["uid"].to_string(),
                format!("spec {} data {} restarts {restarts}", object["spec"], object["data"]),
            )
        })
        .collect())
}
