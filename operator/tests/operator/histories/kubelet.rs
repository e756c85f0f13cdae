// SPDX-License-Identifier: Apache-2.0
//! Runs the pods of one namespace: a real broker in this process, and HTTP services, workers and captures as processes.
//! Each pod gets the files of its spec, and its real ports on a loopback address of its own.

mod broker;
mod bucket;
mod programs;
pub(super) mod volumes;

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result};
use futures::StreamExt as _;
use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use kube::core::PartialObjectMeta;
use kube::runtime::{WatchStreamExt as _, watcher};
use serde_json::{Value, json};
use tokio::sync::Mutex;

use self::broker::Broker;
pub(super) use self::broker::{BrokerInfo, DIRECTORY, RESTORING, directory};
use self::programs::Program;
use self::volumes::Sandbox;
use super::features::Feature;
use super::resources::{
    CAPTURE_POD, Kind, Namespace, Namespaces, POD, PROXY, REGISTRY, WORKERS, is_deleted, name, uid,
};

/// Interval of the probes, and of new attempts to start a pod. A pod that runs causes no requests to the API server.
const INTERVAL: Duration = Duration::from_millis(500);

/// The directory that stands for the bucket of the Capture.
pub(super) const LAKE: &str = "lake";

pub(super) struct Kubelet {
    namespaces: Namespaces,
    namespace: Namespace,
    node: Mutex<Node>,
    folder: tempfile::TempDir,
}

#[derive(Default)]
struct Node {
    /// The pods that the API server has listed last.
    pods: Vec<Value>,
    /// By the uid of the pod.
    containers: BTreeMap<String, Container>,
    started_programs: u8,
}

struct Container {
    sandbox: Sandbox,
    workload: Workload,
    is_ready: bool,
    /// Whether the pod's status has been written at least once.
    has_status: bool,
}

enum Workload {
    Broker(Box<Broker>),
    Program(Program),
}

/// The pod of an HTTP service or a worker.
pub(super) struct Endpoint {
    pub(super) pod: String,
    pub(super) address: Ipv4Addr,
}

impl Kubelet {
    pub(super) fn new(namespaces: Namespaces, namespace: Namespace) -> Result<Self> {
        Ok(Self { namespaces, namespace, node: Mutex::default(), folder: tempfile::tempdir()? })
    }

    /// The path of a file that outlasts the pods.
    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Never returns. A round that fails is repeated, and [`Self::sync`] tells the checks why.
    pub(super) async fn run(&self) {
        let (client, namespace) = (self.namespaces.client.clone(), self.namespaces.name(self.namespace));
        let pods = Api::<PartialObjectMeta<Pod>>::namespaced(client, &namespace);
        let mut changes = watcher(pods, watcher::Config::default()).default_backoff().ready_chunks(100).boxed();
        loop {
            let has_changed = tokio::time::timeout(INTERVAL, changes.next()).await.is_ok();
            drop(Box::pin(self.follow_pods(has_changed)).await);
        }
    }

    /// Updates the forwarded ports and the mounted Secrets, and takes a round now.
    pub(super) async fn sync(&self, secrets: &[Value]) -> Result<()> {
        for container in self.node.lock().await.containers.values_mut() {
            if let Workload::Broker(broker) = &mut container.workload
                && self.namespaces.has(Feature::Listeners)
                && let Some(service) = self.namespaces.of(Kind::Service, self.namespace).get("c-bootstrap").await?
            {
                broker.forward_ports(&service, container.sandbox.address).await?;
            }
            // As in Kubernetes, a running pod keeps the files of a deleted Secret.
            drop(container.sandbox.mount(secrets, &self.namespaces));
            if let Workload::Broker(broker) = &container.workload {
                for bucket in &broker.buckets {
                    bucket.check_credentials()?;
                }
            }
        }
        Box::pin(self.follow_pods(true)).await
    }

    /// The broker, if it is ready.
    pub(super) async fn broker(&self) -> Result<BrokerInfo> {
        let info = |container: &Container| match &container.workload {
            Workload::Broker(broker) => container.is_ready.then(|| broker.info.clone()),
            Workload::Program(_) => None,
        };
        self.node.lock().await.containers.values().find_map(info).context("no broker runs")
    }

    /// The ready pods of a Deployment or StatefulSet.
    pub(super) async fn endpoints(&self, owner: &str) -> Vec<Endpoint> {
        let node = self.node.lock().await;
        let ready = node.containers.values().filter(|container| container.is_ready).map(|container| &container.sandbox);
        let own = ready.filter(|sandbox| name(&sandbox.pod).starts_with(owner));
        own.map(|sandbox| Endpoint { pod: name(&sandbox.pod).to_owned(), address: sandbox.address }).collect()
    }

    /// Stops all pods, and returns the ends of the logs of their processes.
    pub(super) async fn stop(&self) -> Vec<String> {
        let mut logs = Vec::new();
        for container in std::mem::take(&mut self.node.lock().await.containers).into_values() {
            match container.workload {
                Workload::Broker(broker) => broker.stop().await,
                Workload::Program(program) => logs.push(program.log_tail()),
            }
        }
        logs
    }

    async fn follow_pods(&self, has_changed: bool) -> Result<()> {
        let node = &mut *self.node.lock().await;
        if has_changed {
            // The workers of the hostile tenant stay pending.
            let is_known =
                |pod: &Value| [POD, REGISTRY, PROXY, WORKERS, CAPTURE_POD].iter().any(|own| name(pod).starts_with(own));
            node.pods = self.namespaces.of(Kind::Pod, self.namespace).list().await?;
            node.pods.retain(|pod| is_known(pod) && !is_deleted(pod));
        }
        for (id, container) in std::mem::take(&mut node.containers) {
            if node.pods.iter().any(|pod| uid(pod) == id) {
                node.containers.insert(id, container);
            } else if let Workload::Broker(broker) = container.workload {
                broker.stop().await;
            }
        }
        let mut result = Ok(());
        for index in 0..node.pods.len() {
            result = result.and(self.follow_pod(node, index).await);
        }
        result
    }

    async fn follow_pod(&self, node: &mut Node, index: usize) -> Result<()> {
        let pod = &node.pods[index];
        let is_capture = name(pod).starts_with(CAPTURE_POD);
        if !node.containers.contains_key(uid(pod)) {
            let started = Box::pin(self.start(pod, &mut node.started_programs)).await;
            if started.is_err() && is_capture {
                // It stays pending until its Secrets exist, which the checks of its status allow.
                return Ok(());
            }
            node.containers.insert(uid(pod).to_owned(), started.with_context(|| format!("pod {}", name(pod)))?);
        }
        let container = node.containers.get_mut(uid(pod)).unwrap();
        let is_ready = match &mut container.workload {
            Workload::Broker(broker) => Box::pin(broker.probe(&self.namespaces)).await?,
            Workload::Program(program) => program.probe(&container.sandbox).await?,
        };
        // The operator asks a broker that is not ready about its restore only if the pod's status says that it has started.
        let is_broker = name(pod) == POD;
        if is_ready != container.is_ready || ((is_broker || is_capture) && !container.has_status) {
            let status = json!({
                "phase": "Running", "podIP": container.sandbox.address,
                "conditions": [{
                    "type": "Ready", "status": if is_ready { "True" } else { "False" },
                    // A Deployment would otherwise wait for its `minReadySeconds`.
                    "lastTransitionTime": pod["metadata"]["creationTimestamp"],
                }],
                "containerStatuses": [{
                    "name": pod["spec"]["containers"][0]["name"], "ready": is_ready, "restartCount": 0,
                    "image": "i", "imageID": "i", "state": {"running": {}}, "started": is_broker.then_some(true),
                }],
            });
            let patch = json!({"metadata": {"uid": uid(pod)}, "status": status});
            self.namespaces.of(Kind::Pod, self.namespace).patch_status(name(pod), patch).await?;
            (container.is_ready, container.has_status) = (is_ready, true);
        }
        Ok(())
    }

    async fn start(&self, pod: &Value, started_programs: &mut u8) -> Result<Container> {
        let (namespaces, namespace) = (&self.namespaces, self.namespace);
        let is_broker = name(pod) == POD;
        let volume = if is_broker { Some(broker::attach_volume(pod, namespaces, namespace).await?) } else { None };
        let sandbox = Sandbox {
            pod: pod.clone(),
            root: self.path(&format!("pod-{}", uid(pod))).display().to_string(),
            address: namespaces.address(namespace, if is_broker { 0 } else { *started_programs + 1 }),
            config_maps: namespaces.of(Kind::ConfigMap, namespace).list().await?,
        };
        sandbox.mount(&namespaces.of(Kind::Secret, namespace).list().await?, namespaces)?;
        let workload = if let Some(volume) = volume {
            Workload::Broker(Box::new(Broker::start(&sandbox, self.path(&volume), namespaces, namespace).await?))
        } else {
            *started_programs += 1;
            Workload::Program(Program::start(&sandbox)?)
        };
        Ok(Container { sandbox, workload, is_ready: false, has_status: false })
    }
}
