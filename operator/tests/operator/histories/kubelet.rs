// SPDX-License-Identifier: Apache-2.0
//! Runs a real broker in this process for the pod of a history, with its config, its certificates, and a folder for each claim.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use odradek_assembly::config::{Config, Coordination};
use odradek_assembly::{HostResources, RunningBroker};
use serde_json::{Value, json};
use tokio::sync::{Mutex, watch};

use super::resources::{CLAIM, Kind, Namespaces, file, is_deleted, items, text, uid};

pub(super) const POD: &str = "c-0-0";
/// Annotation of a restored claim with the directory of its original.
pub(super) const DIRECTORY: &str = "example.com/directory";
/// Annotation of a restored claim that cannot be bound yet.
pub(super) const RESTORING: &str = "example.com/restoring";
const INTERVAL: Duration = Duration::from_millis(300);

pub(super) struct Kubelet {
    namespaces: Namespaces,
    folder: tempfile::TempDir,
    /// The pod, and its broker.
    running: Mutex<Option<(Value, RunningBroker)>>,
    /// By the name of the listener in lower case.
    addresses: watch::Sender<BTreeMap<String, String>>,
}

impl Kubelet {
    pub(super) fn new(namespaces: Namespaces) -> Result<Self> {
        Ok(Self {
            namespaces,
            folder: tempfile::tempdir()?,
            running: Mutex::default(),
            addresses: watch::Sender::default(),
        })
    }

    pub(super) fn address(&self, listener: &str) -> Result<String> {
        self.addresses.borrow().get(listener).cloned().context("no broker runs")
    }

    /// Never returns. A round that fails is repeated, and [`Self::sync`] tells the checks why.
    pub(super) async fn run(&self) {
        loop {
            drop(Box::pin(self.follow_pod()).await);
            tokio::time::sleep(INTERVAL).await;
        }
    }

    /// Takes a round now, and also updates the certificates of the running broker.
    pub(super) async fn sync(&self) -> Result<()> {
        Box::pin(self.follow_pod()).await?;
        let running = self.running.lock().await;
        self.mount_certificates(&running.as_ref().context("no broker runs")?.0).await
    }

    pub(super) async fn stop(&self) {
        if let Some((_, broker)) = self.running.lock().await.take() {
            broker.shutdown().await;
        }
    }

    async fn follow_pod(&self) -> Result<()> {
        let mut running = self.running.lock().await;
        let pods = self.namespaces.home(Kind::Pod);
        let pod = pods.get(POD).await?.filter(|pod| !is_deleted(pod));
        if let Some((_, broker)) = running.take_if(|(started, _)| pod.as_ref().map(uid) != Some(uid(started))) {
            self.addresses.send_replace(BTreeMap::new());
            broker.shutdown().await;
        }
        let Some(pod) = pod.filter(|pod| pod["status"]["phase"] != "Running") else { return Ok(()) };
        if running.is_none() {
            *running = Some((pod.clone(), self.start(&pod).await?));
        }
        let container = json!({"name": "kafka", "ready": true, "restartCount": 0, "image": "i", "imageID": "i", "state": {"running": {}}});
        let status = json!({"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}], "containerStatuses": [container]});
        pods.patch_status(POD, json!({"metadata": {"uid": uid(&pod)}, "status": status})).await.map(drop)
    }

    async fn start(&self, pod: &Value) -> Result<RunningBroker> {
        let unbound = self.namespaces.home(Kind::PersistentVolumeClaim).get(CLAIM).await?.context("no claim")?;
        ensure!(unbound["metadata"]["annotations"][RESTORING].is_null(), "the volume is being restored");
        let bound = json!({"status": {"phase": "Bound", "capacity": {"storage": "1Gi"}}});
        let claim =
            self.namespaces.home(Kind::PersistentVolumeClaim).patch_status(CLAIM, bound).await?.context("no claim")?;
        let name = text(&volume(pod, "config")["configMap"]["name"]);
        let config_map = self.namespaces.home(Kind::ConfigMap).get(name).await?.context("no ConfigMap")?;
        self.mount_certificates(pod).await?;
        let mut config = Config::parse(text(&config_map["data"]["broker.yaml"]))?;
        config.data_folder = self.folder.path().join(directory(&claim));
        config.coordination = Coordination::SingleBroker;
        (config.discovery, config.cluster_secret_file, config.http) = (None, None, None);
        for listener in &mut config.listeners {
            (listener.bind, listener.advertised) = (vec!["127.0.0.1:0".parse()?], None);
            let Some(tls) = &mut listener.tls else { continue };
            let trusted = tls.client_ca.iter_mut().chain(&mut tls.operator_keys);
            for path in [&mut tls.certificate, &mut tls.key].into_iter().chain(trusted) {
                *path = self.folder.path().join(path.file_name().unwrap());
            }
        }
        let names: Vec<String> = config.listeners.iter().map(|listener| listener.name.clone()).collect();
        let broker = Box::pin(odradek_assembly::start(config, HostResources::default())).await?;
        let address = |name: &String| (name.to_lowercase(), broker.address(name).unwrap().to_string());
        self.addresses.send_replace(names.iter().map(address).collect());
        Ok(broker)
    }

    async fn mount_certificates(&self, pod: &Value) -> Result<()> {
        let sources: Vec<&Value> = items(&volume(pod, "certificates")["projected"]["sources"]).collect();
        for source in sources {
            let name = text(&source["secret"]["name"]);
            let secret =
                self.namespaces.home(Kind::Secret).get(name).await?.with_context(|| format!("cannot mount {name}"))?;
            for item in items(&source["secret"]["items"]) {
                replace(&self.folder.path().join(text(&item["path"])), &file(&secret, text(&item["key"])))?;
            }
        }
        Ok(())
    }
}

/// The name of the directory that stands for the volume of a claim.
pub(super) fn directory(claim: &Value) -> &str {
    claim["metadata"]["annotations"][DIRECTORY].as_str().unwrap_or(uid(claim))
}

fn volume<'a>(pod: &'a Value, name: &str) -> &'a Value {
    items(&pod["spec"]["volumes"]).find(|volume| volume["name"] == name).unwrap()
}

fn replace(path: &Path, content: &str) -> std::io::Result<()> {
    let new = path.with_extension("new");
    std::fs::write(&new, content)?;
    std::fs::rename(new, path)
}
