// SPDX-License-Identifier: Apache-2.0
//! Plays the kubelet for the pods of the Connect `etl`. All of them have the address of one real worker.

use std::net::Ipv4Addr;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use kube::api::{ListParams, Patch, PatchParams};
use odradek_crds::names;
use odradek_harness::DevCluster;
use serde_json::json;

use super::operator::NODES_INTERVAL;
use crate::connectors::workers::Workers;
use crate::support::TestEnvironment;

/// A plugin with this in its URL has another checksum than the spec.
const DAMAGED: &str = "damaged.jar";

/// Starts the worker. The result plays the kubelet, and stops the worker when it is dropped.
pub(super) async fn start(test: Arc<TestEnvironment>) -> impl Future<Output = ()> {
    let broker = DevCluster::start(1, &[("group.initial.rebalance.delay.ms", "0")]).unwrap();
    let (workers, [_, address]) = Workers::start_without_pods(&test, broker).await;
    async move {
        let _workers = workers;
        loop {
            // After a failure, the next round finds the present pods.
            let _ = play(&test, address).await;
            tokio::time::sleep(NODES_INTERVAL).await;
        }
    }
}

/// The pods get no node, so the API server deletes them at once.
async fn play(test: &TestEnvironment, address: Ipv4Addr) -> kube::Result<()> {
    let pods = test.api::<Pod>();
    for pod in pods.list(&ListParams::default().labels(names::CONNECT_LABEL).fields("status.phase=Pending")).await? {
        let status = if json!(pod.spec).to_string().contains(DAMAGED) {
            let ended = json!({"exitCode": 1, "message": "ChecksumMismatch: spec.plugins[0].artifacts[0].sha256"});
            json!({"initContainerStatuses": [{"name": "plugins", "state": {"terminated": ended}}]})
        } else {
            json!({
                "phase": "Running",
                "podIP": address,
                "conditions": [{"type": "Ready", "status": "True"}],
                "containerStatuses": [{"name": "connect", "ready": true, "state": {"running": {}}}],
            })
        };
        let patch = json!({"metadata": {"resourceVersion": pod.resource_version()}, "status": status});
        pods.patch_status(&pod.name_any(), &PatchParams::default(), &Patch::Merge(patch)).await?;
    }
    Ok(())
}
