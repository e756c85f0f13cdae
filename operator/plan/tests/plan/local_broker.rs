// SPDX-License-Identifier: Apache-2.0
//! A real broker on this machine, with the configuration and the certificates that the operator makes for a Cluster.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;

use futures::future::BoxFuture;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::jiff::Timestamp;
use odradek_assembly::config::{Config, Coordination};
use odradek_assembly::{HostResources, RunningBroker};
use odradek_crds::{Cluster, names};
use odradek_plan::certificates::Identity;
use odradek_plan::cluster::certificates::{self, tls_identity, trusted_certificates};
use odradek_plan::cluster::validated::ValidatedCluster;
use odradek_plan::cluster::{ObservedCluster, build};
use odradek_plan::kafka::ClusterKey;
use odradek_plan::kafka::wire::{Addresses, TlsClient, TlsFiles, WireKafka};
use tempfile::TempDir;

use crate::planned::validated;

pub(crate) struct LocalBroker {
    pub(crate) valid: ValidatedCluster,
    /// The Secrets of the Cluster, by name.
    pub(crate) secrets: BTreeMap<String, Secret>,
    pub(crate) running: RunningBroker,
    folder: TempDir,
}

impl LocalBroker {
    /// Starts the first broker of a Cluster. Its certificate has these hosts, besides the names of its Services.
    pub(crate) async fn start(cluster: &str, hosts: &[&str]) -> Self {
        Self::start_with(cluster, hosts, |_| {}).await
    }

    /// As [`Self::start`], with a changed configuration.
    pub(crate) async fn start_with(cluster: &str, hosts: &[&str], change: impl FnOnce(&mut Config)) -> Self {
        let cluster: Cluster = serde_yaml::from_str(cluster).unwrap();
        let mut valid = validated(&cluster, &ObservedCluster::default());
        valid.external_hosts = hosts.iter().map(|host| (*host).to_owned()).collect();
        let plan = certificates::plan(&valid, &ObservedCluster::default(), &BTreeMap::new(), Timestamp::now());
        assert_eq!(plan.state.failure, None);
        let secrets = plan.writes.into_iter().map(|secret| (secret.metadata.name.clone().unwrap(), secret)).collect();

        let workload = build::broker(&valid, &valid.brokers[0]).workload.unwrap();
        let folder = tempfile::tempdir().unwrap();
        mount_certificates(&workload.stateful_set, &secrets, &folder);
        let mut config = Config::parse(&workload.config_map.data.unwrap()["broker.yaml"]).unwrap();
        config.data_folder = folder.path().join("data");
        config.coordination = Coordination::SingleBroker;
        (config.discovery, config.cluster_secret_file, config.http) = (None, None, None);
        for listener in &mut config.listeners {
            (listener.bind, listener.advertised) = (vec!["127.0.0.1:0".parse().unwrap()], None);
            let Some(tls) = &mut listener.tls else { continue };
            let trusted = tls.client_ca.iter_mut().chain(&mut tls.operator_keys);
            for path in [&mut tls.certificate, &mut tls.key].into_iter().chain(trusted) {
                *path = folder.path().join(path.file_name().unwrap());
            }
        }
        change(&mut config);
        let running = Box::pin(odradek_assembly::start(config, HostResources::default())).await.unwrap();
        Self { valid, secrets, running, folder }
    }

    /// A file of the broker's volume with certificates.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Replaces the broker's certificate.
    pub(crate) fn replace_certificate(&self, identity: &Identity) {
        std::fs::write(self.path("tls.key"), &identity.key).unwrap();
        std::fs::write(self.path("tls.crt"), &identity.certificate).unwrap();
    }

    pub(crate) fn private(&self) -> SocketAddr {
        self.running.address("PRIVATE").unwrap()
    }

    /// The files with which the owner of a certificate connects to the private listener.
    pub(crate) fn files_of(&self, identity: &Identity) -> TlsFiles {
        let trust = &self.secrets[&names::private_trust(&self.valid.name)];
        files(identity, trusted_certificates(trust).unwrap())
    }

    pub(crate) fn files_of_operator(&self) -> TlsFiles {
        self.files_of(&tls_identity(&self.secrets[&names::operator_certificate(&self.valid.name)]).unwrap())
    }

    /// The operator's connections to this broker.
    pub(crate) fn operator(&self) -> WireKafka {
        self.connections_of(&self.files_of_operator())
    }

    pub(crate) fn connections_of(&self, files: &TlsFiles) -> WireKafka {
        WireKafka::new(Box::new(OneBroker { private: self.private(), files: files.clone() }))
    }
}

pub(crate) fn files(identity: &Identity, trusted: String) -> TlsFiles {
    TlsFiles {
        certificate: identity.certificate.clone().into_bytes(),
        key: identity.key.clone().into_bytes(),
        client_ca: Some(trusted.into_bytes()),
    }
}

/// Writes the files of the volume `certificates`, as the kubelet does.
fn mount_certificates(stateful_set: &StatefulSet, secrets: &BTreeMap<String, Secret>, folder: &TempDir) {
    let pod = stateful_set.spec.as_ref().unwrap().template.spec.as_ref().unwrap();
    let volume = pod.volumes.iter().flatten().find(|volume| volume.name == "certificates").unwrap();
    let sources = volume.projected.as_ref().unwrap().sources.iter().flatten();
    for source in sources.map(|source| source.secret.as_ref().unwrap()) {
        let data = secrets[&source.name].data.as_ref().unwrap();
        for item in source.items.iter().flatten() {
            std::fs::write(folder.path().join(&item.path), &data[&item.key].0).unwrap();
        }
    }
}

/// All brokers of all Clusters are this one.
struct OneBroker {
    private: SocketAddr,
    files: TlsFiles,
}

impl Addresses for OneBroker {
    fn bootstrap(&self, _: &ClusterKey) -> String {
        self.private.to_string()
    }

    fn private(&self, _: &ClusterKey, _: i32) -> String {
        self.private.to_string()
    }

    fn certificate<'a>(&'a self, _: &'a ClusterKey) -> BoxFuture<'a, Result<TlsClient, String>> {
        Box::pin(async { TlsClient::checking_names(&self.files).map_err(|error| error.to_string()) })
    }
}
