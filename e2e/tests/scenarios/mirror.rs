// SPDX-License-Identifier: Apache-2.0
//! A Mirror between two Clusters, which is promoted by applying its file again. The scenario that restarts the operator does so
//! between the two steps.

use anyhow::{Context as _, Result, ensure};
use odradek_e2e::clients::Clients;
use odradek_e2e::cluster::Cluster;
use odradek_e2e::product;
use serde_json::Value;

/// The name of the second Cluster, and of its Mirror.
const NAME: &str = "standby";
const TOPIC: &str = "orders";

/// A Cluster that mirrors the topic `orders` of another one in its namespace.
pub(crate) struct Standby<'a> {
    cluster: &'a Cluster,
    namespace: &'a str,
    source: &'a str,
}

impl<'a> Standby<'a> {
    /// Applies the Cluster, without waiting for it.
    pub(crate) async fn create(cluster: &'a Cluster, namespace: &'a str, source: &'a str) -> Result<Self> {
        cluster.apply(&product::cluster_manifest(namespace, NAME, 1)).await?;
        Ok(Self { cluster, namespace, source })
    }

    /// Mirrors the first record. Returns the status of the Mirror once it has caught up.
    pub(crate) async fn start_mirror(&self) -> Result<Value> {
        self.clients(self.source).await?.produce_with_kcat(TOPIC, &["first".to_owned()]).await?;
        product::wait_for_condition(self.cluster, self.namespace, "clusters.odradek.dev", NAME, "Ready", "True")
            .await?;
        let status = self.apply_mirror("", "CaughtUp").await?;
        let rejected = self.clients(NAME).await?.produce_within(TOPIC, &["rejected".to_owned()], 5000).await;
        ensure!(rejected.is_err(), "the mirrored topic has accepted a record");
        Ok(status)
    }

    /// Promotes the topic after another record. `earlier` is the result of [`Self::start_mirror`].
    pub(crate) async fn promote(&self, earlier: &Value) -> Result<()> {
        self.clients(self.source).await?.produce_with_kcat(TOPIC, &["second".to_owned()]).await?;
        let id = earlier["mirrorId"].as_str().context("the status has no mirrorId")?;
        let status =
            self.apply_mirror(&format!("  promote: {{mirrorId: '{id}', topics: [{TOPIC}]}}\n"), "Ready").await?;
        ensure!(status["mirrorId"] == id && status["topics"]["promoted"] == 1, "the status is {status}");
        ensure!(status["credentials"] == earlier["credentials"], "the restarted operator has updated the mirror");

        let clients = self.clients(NAME).await?;
        clients.produce_with_kcat(TOPIC, &["third".to_owned()]).await?;
        let records = clients.read_all(TOPIC).await?;
        ensure!(records == ["first", "second", "third"], "the promoted topic contains {records:?}");
        Ok(())
    }

    /// Applies the Mirror with further fields of its spec. Returns its status once the condition is true.
    async fn apply_mirror(&self, fields: &str, condition: &str) -> Result<Value> {
        let (namespace, address) = (self.namespace, product::bootstrap(self.namespace, self.source));
        let manifest = format!(
            r"apiVersion: odradek.dev/v1alpha1
kind: Mirror
metadata: {{name: {NAME}, namespace: {namespace}}}
spec:
  clusterRef: {{name: {NAME}}}
  source: {{bootstrapServers: '{address}'}}
  topics: {{include: [{TOPIC}]}}
{fields}"
        );
        self.cluster.apply(&manifest).await?;
        let waiting =
            product::wait_for_condition(self.cluster, namespace, "mirrors.odradek.dev", NAME, condition, "True");
        Ok(waiting.await?["status"].take())
    }

    async fn clients(&self, name: &str) -> Result<Clients<'a>> {
        Clients::new(self.cluster, &product::bootstrap(self.namespace, name)).await
    }
}
