// SPDX-License-Identifier: Apache-2.0
//! The steps that the scenarios with the image `odradek` share. `component` is the last part of a service's name.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use kube::api::{Api, ListParams};
use odradek_e2e::cluster::Cluster;
use odradek_e2e::product::{self, READY_TIMEOUT};
use odradek_e2e::wait::until;
use odradek_harness::checkout;
use serde_json::json;

/// Imports the image and creates the namespace. Returns the service's sample for that namespace.
pub(crate) async fn prepare_sample(cluster: &Cluster, namespace: &str, component: &str) -> Result<String> {
    cluster.import(&product::image_archive("odradek", product::VERSION)?).await?;
    cluster.apply(&product::namespace_manifest(namespace)).await?;
    let sample = std::fs::read_to_string(checkout().join(format!("manifests/{component}.yaml")))?;
    Ok(sample.replace("\nmetadata:\n", &format!("\nmetadata:\n  namespace: {namespace}\n")))
}

/// Starts a rolling restart of the service of the Cluster `name`, and waits until the old pods are gone.
pub(crate) async fn restart(cluster: &Cluster, namespace: &str, name: &str, component: &str) -> Result<()> {
    let selector = format!("odradek.dev/{component}={name}");
    let old = instances(cluster, namespace, &selector).await?;
    cluster
        .kubectl(["rollout", "restart", &format!("deployment/{name}-{component}"), "--namespace", namespace])
        .await?;
    until("both instances are replaced", READY_TIMEOUT, async || {
        let new = instances(cluster, namespace, &selector).await?;
        ensure!(new.is_disjoint(&old), "the pods are {new:?}, and were {old:?}");
        Ok(())
    })
    .await
}

/// The names of the service's pods. Fails unless there are two, and both are ready.
async fn instances(cluster: &Cluster, namespace: &str, selector: &str) -> Result<BTreeSet<String>> {
    let selected = ListParams::default().labels(selector);
    let pods = Api::<Pod>::namespaced(cluster.client(), namespace).list(&selected).await?.items;
    for pod in &pods {
        let container = &json!(pod.status)["containerStatuses"][0];
        ensure!(container["ready"] == true, "pod {} is not ready: {container}", pod.name_any());
    }
    ensure!(pods.len() == 2, "the service has {} pods", pods.len());
    Ok(pods.iter().map(ResourceExt::name_any).collect())
}
