// SPDX-License-Identifier: Apache-2.0
//! Runs the broker of a pod in this process. It does not use the API server, so this module writes its Leases for it.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::path::PathBuf;

use anyhow::{Context as _, Result, ensure};
use odradek_assembly::config::{Config, Coordination};
use odradek_assembly::{HostResources, RunningBroker};
use odradek_crds::names;
use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use super::bucket::Bucket;
use super::volumes::Sandbox;
use crate::histories::inventory;
use crate::histories::resources::{CLAIM, CLUSTER, Kind, Namespace, Namespaces, items, text, uid};
use crate::histories::specs::{PEOPLE, PODS};

/// Annotation of a restored claim with the directory of its original.
pub(in crate::histories) const DIRECTORY: &str = "example.com/directory";
/// Annotation of a restored claim whose volume cannot be used yet.
pub(in crate::histories) const RESTORING: &str = "example.com/restoring";
const VOTERS: &str = "odradek.dev/voters";

pub(super) struct Broker {
    running: RunningBroker,
    forwarded_ports: BTreeSet<String>,
    forwarders: JoinSet<()>,
    /// The file that records that the volume has the objects of [`inventory::create_by_hand`], if the Cluster needs them.
    prepared: Option<PathBuf>,
    pub(super) info: BrokerInfo,
    /// The broker's own store, and the source of its restore.
    pub(super) buckets: Vec<Bucket>,
}

/// How a broker really runs. Its Cluster may already have another spec.
#[derive(Clone)]
pub(in crate::histories) struct BrokerInfo {
    pub(in crate::histories) pod: Value,
    pub(in crate::histories) checks_acls: bool,
    /// The address of the listener with passwords, if there is one.
    pub(in crate::histories) for_passwords: Option<String>,
    pub(in crate::histories) for_people: Option<String>,
    pub(in crate::histories) for_pods: Option<String>,
    pub(in crate::histories) for_certificates: String,
    pub(in crate::histories) has_bucket: bool,
}

impl Broker {
    pub(super) async fn start(
        sandbox: &Sandbox,
        data: PathBuf,
        namespaces: &Namespaces,
        place: Namespace,
    ) -> Result<Self> {
        // A start that fails may leave the directory behind, so the directory does not show that the volume was prepared.
        let prepared = (place == Namespace::Home).then(|| data.with_extension("prepared"));
        let mut config =
            Config::load(sandbox.localize("/etc/odradek/broker.yaml").as_ref(), env!("CARGO_PKG_VERSION"))?;
        (config.data_folder, config.coordination) = (data, Coordination::SingleBroker);
        (config.discovery, config.cluster_secret_file, config.http) = (None, None, None);
        for listener in &mut config.listeners {
            listener.advertised = None;
        }
        let buckets = Bucket::redirect(&mut config, sandbox)?;
        namespaces.issuers.redirect(&mut config);
        let address_of = |name: &str| {
            let listener = config.listeners.iter().find(|listener| listener.name.to_lowercase().starts_with(name))?;
            listener.sasl.is_some().then(|| listener.bind[0].to_string())
        };
        let info = BrokerInfo {
            pod: sandbox.pod.clone(),
            checks_acls: config.settings.authorizer().is_some(),
            for_passwords: address_of("scram"),
            for_people: address_of(PEOPLE.0),
            for_pods: address_of(PODS.0),
            for_certificates: format!("{}:9094", sandbox.address),
            has_bucket: config.tiered_storage.is_some(),
        };
        let voters = json!({"metadata": {"annotations": {VOTERS: format!("0:{}", uid(&sandbox.pod))}}});
        namespaces.of(Kind::Lease, place).patch(&names::controller_lease(CLUSTER), voters).await?;
        let running = Box::pin(odradek_assembly::start(config, HostResources::default())).await;
        let running = running
            .inspect_err(|error| println!("the broker in {} does not start: {error}", namespaces.name(place)))?;
        Ok(Self { running, info, buckets, prepared, forwarded_ports: BTreeSet::new(), forwarders: JoinSet::new() })
    }

    /// Stands for the readiness probe, which fails during a restore. A broker that has started empty is prepared first.
    pub(super) async fn probe(&self, namespaces: &Namespaces) -> Result<bool> {
        if let Some(restore) = self.running.restore() {
            return Ok(restore.stage == "Done");
        }
        if let Some(prepared) = self.prepared.as_ref().filter(|file| !file.exists()) {
            inventory::create_by_hand(namespaces).await.unwrap();
            std::fs::write(prepared, "")?;
        }
        Ok(true)
    }

    /// Does the work of kube-proxy while the bootstrap Service has a listener's new port, and this pod still has the old one.
    pub(super) async fn forward_ports(&mut self, service: &Value, address: Ipv4Addr) -> Result<()> {
        for port in items(&service["spec"]["ports"]) {
            let mut of_pod = items(&self.info.pod["spec"]["containers"][0]["ports"]);
            let Some(target) = of_pod.find(|of| of["name"] == port["targetPort"]) else { continue };
            let [from, to] = [&port["port"], &target["containerPort"]].map(|number| format!("{address}:{number}"));
            if from != to && self.forwarded_ports.insert(from.clone()) {
                self.forwarders.spawn(forward(TcpListener::bind(from).await?, to));
            }
        }
        Ok(())
    }

    pub(super) async fn stop(mut self) {
        self.forwarders.shutdown().await;
        self.running.shutdown().await;
    }
}

async fn forward(listener: TcpListener, target: String) {
    let mut connections = JoinSet::new();
    while let Ok((mut client, _)) = listener.accept().await {
        if let Ok(mut broker) = TcpStream::connect(&target).await {
            connections.spawn(async move { tokio::io::copy_bidirectional(&mut client, &mut broker).await });
        }
    }
}

/// Returns the name of the directory with the broker's data, or fails if the broker cannot start yet.
pub(super) async fn attach_volume(pod: &Value, namespaces: &Namespaces, place: Namespace) -> Result<String> {
    if items(&pod["spec"]["volumes"]).any(|volume| volume["persistentVolumeClaim"].is_object()) {
        let claims = namespaces.of(Kind::PersistentVolumeClaim, place);
        let claim = claims.get(CLAIM).await?.context("no claim")?;
        ensure!(claim["metadata"]["annotations"][RESTORING].is_null(), "the volume is being restored");
        claims.patch_status(CLAIM, json!({"status": {"phase": "Bound", "capacity": {"storage": "1Gi"}}})).await?;
        return Ok(directory(&claim).to_owned());
    }
    // A real broker with an empty directory waits for the former voters, until the operator resets the controller Lease.
    let leases = namespaces.of(Kind::Lease, place);
    let own = json!({"odradek.dev/directory-id": uid(pod), "odradek.dev/pod-uid": uid(pod)});
    leases.patch(&names::broker_lease(CLUSTER, 0), json!({"metadata": {"annotations": own}})).await?;
    let controller = leases.get(&names::controller_lease(CLUSTER)).await?.context("no controller Lease")?;
    let voters = text(&controller["metadata"]["annotations"][VOTERS]);
    ensure!(voters.is_empty() || voters.ends_with(uid(pod)), "the controller Lease names a voter whose data is lost");
    Ok(uid(pod).to_owned())
}

/// The name of the directory that stands for the volume of a claim.
pub(in crate::histories) fn directory(claim: &Value) -> &str {
    claim["metadata"]["annotations"][DIRECTORY].as_str().unwrap_or(uid(claim))
}
