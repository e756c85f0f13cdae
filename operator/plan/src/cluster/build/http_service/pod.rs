// SPDX-License-Identifier: Apache-2.0
//! Builds the pod of an HTTP service, with its command line and its files.

use k8s_openapi::DeepMerge;
use k8s_openapi::api::core::v1::{
    Affinity, ConfigMapVolumeSource, Container, Lifecycle, LifecycleHandler, PodSpec, ResourceRequirements,
    SecretVolumeSource, SleepAction, Volume, VolumeMount,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use odradek_crds::names;

use super::{has_config_map, port_name};
use crate::cluster::build::stateful_set::{
    container_port, from_field, identity_volume, key_to_path, probe, read_only, restricted_container, restricted_pod,
};
use crate::cluster::build::{scheduling, service_selector};
use crate::cluster::client_properties::PROPERTIES;
use crate::cluster::http_service::{Access, HttpService, ServiceKind};
use crate::cluster::pod_layout::IDENTITY_FOLDER;
use crate::cluster::validated::ValidatedCluster;

/// Each volume is a folder in this one.
const FOLDER: &str = "/etc/odradek";
/// Time until the only pod of a service is killed. The next one starts only afterwards.
const TERMINATION_SECONDS: i64 = 10;
/// How long one of several pods goes on serving after its deletion, until no node sends it new connections.
const DRAIN_SECONDS: i64 = 5;
/// Time until such a pod is killed. A registry needs up to 25 s to end its requests and to leave its group. A proxy
/// needs up to 40 s for its last writes and for its groups.
const REPLICA_TERMINATION_SECONDS: i64 = DRAIN_SECONDS + 45;

pub(super) fn pod(valid: &ValidatedCluster, service: &HttpService) -> PodSpec {
    let (kind, is_replicated) = (service.kind, service.kind.is_replicated());
    let Files { volumes, mounts, options } = files(valid, service);
    let drain = LifecycleHandler { sleep: Some(SleepAction { seconds: DRAIN_SECONDS }), ..LifecycleHandler::default() };
    let is_registry = kind == ServiceKind::SchemaRegistry;
    let container = Container {
        name: kind.component().into(),
        image: Some(service.image.clone()),
        image_pull_policy: service.pull_policy.clone(),
        args: Some(arguments(valid, service, options)),
        env: is_registry.then(|| vec![from_field("POD_IP", "status.podIP")]),
        ports: Some(vec![container_port(port_name(service), kind.port()), container_port("metrics", names::HTTP_PORT)]),
        resources: Some(service.resources.clone().unwrap_or_else(|| default_resources(kind))),
        security_context: Some(restricted_container()),
        volume_mounts: Some(mounts),
        // Callers cannot exhaust the connections of this port. A service stays ready while the brokers are unreachable.
        readiness_probe: Some(probe("/readyz", names::HTTP_PORT, 2, 3)),
        liveness_probe: Some(probe("/livez", names::HTTP_PORT, 10, 6)),
        lifecycle: is_registry.then(|| Lifecycle { pre_stop: Some(drain), ..Lifecycle::default() }),
        termination_message_policy: Some("FallbackToLogsOnError".into()),
        ..Container::default()
    };
    let mut affinity = service.additions.affinity.clone();
    if is_replicated {
        scheduling::prefer_other_nodes(&mut affinity, service_selector(valid, kind));
    }
    let termination = if is_replicated { REPLICA_TERMINATION_SECONDS } else { TERMINATION_SECONDS };
    let mut restricted = restricted_pod(valid.assigns_users, &service.pod);
    restricted.security_context.merge_from(Some(service.additions.security_context.clone()));
    PodSpec {
        service_account_name: Some(kind.name(&valid.name)),
        termination_grace_period_seconds: Some(termination),
        containers: vec![container],
        volumes: Some(volumes),
        affinity: (affinity != Affinity::default()).then_some(affinity),
        topology_spread_constraints: scheduling::spread_constraints(&service_selector(valid, kind), &service.additions),
        ..restricted
    }
}

/// The volumes of a pod, and the options that name their files.
#[derive(Default)]
struct Files {
    volumes: Vec<Volume>,
    mounts: Vec<VolumeMount>,
    options: Vec<String>,
}

impl Files {
    /// `files` are pairs of an option and the name of its file.
    fn add(&mut self, volume: Volume, files: &[(&str, &str)]) {
        let folder = format!("{FOLDER}/{}", volume.name);
        self.options.extend(files.iter().map(|(option, file)| format!("{option}={folder}/{file}")));
        self.mounts.push(read_only(&volume.name, &folder));
        self.volumes.push(volume);
    }

    fn add_secret(&mut self, volume: &str, secret: &str, files: &[(&str, &str)]) {
        let source = SecretVolumeSource {
            secret_name: Some(secret.into()),
            items: Some(files.iter().map(|(_, file)| key_to_path(file, file)).collect()),
            ..SecretVolumeSource::default()
        };
        self.add(Volume { name: volume.into(), secret: Some(source), ..Volume::default() }, files);
    }
}

/// The kubelet updates the files, and the service reads new passwords and certificates without a restart.
fn files(valid: &ValidatedCluster, service: &HttpService) -> Files {
    let (kind, name) = (service.kind, service.kind.name(&valid.name));
    let mut files = Files::default();
    if service.account.is_some() {
        files.add_secret("user", &name, &[("--command-config", PROPERTIES)]);
    }
    if has_config_map(service) {
        let config_map = Some(ConfigMapVolumeSource { name, ..ConfigMapVolumeSource::default() });
        let option = if service.account.is_some() { "--login-config" } else { "--command-config" };
        files.add(Volume { name: "client".into(), config_map, ..Volume::default() }, &[(option, PROPERTIES)]);
    }
    if service.has_tls {
        let own = [("--tls-cert-file", "tls.crt"), ("--tls-key-file", "tls.key")];
        files.add_secret("tls", &kind.certificate(&valid.name), &own);
        if kind.is_replicated() {
            files.add_secret("ca", &names::cluster_ca_certificate(&valid.name), &[("--peer-ca-file", "ca.crt")]);
        }
    }
    for file in &service.secret_files {
        files.add_secret(file.volume, &file.source.name, &[(file.option, &file.source.key)]);
    }
    if kind.reads_resources() {
        let identity = identity_volume();
        files.mounts.push(read_only(&identity.name, IDENTITY_FOLDER));
        files.volumes.push(identity);
    }
    files
}

fn arguments(valid: &ValidatedCluster, service: &HttpService, of_files: Vec<String>) -> Vec<String> {
    let (kind, port) = (service.kind, service.kind.port());
    let host = kind.host(&valid.name, &valid.namespace);
    let mut all = vec![kind.command().to_owned(), format!("--metrics-listen=[::]:{}", names::HTTP_PORT)];
    all.extend(of_files);
    if service.access == Access::Loopback {
        all.push(format!("--listen=127.0.0.1:{port}"));
    } else {
        all.push(format!("--listen=[::]:{port}"));
        let own = kind.url(&host, service.has_tls);
        all.extend(service.public_url.iter().chain([&own]).map(|url| format!("--public-url={url}")));
        all.push(if service.access == Access::Login { "--login" } else { "--allow-anonymous" }.into());
    }
    all.extend_from_slice(&service.arguments);
    // The kubelet replaces `$(NAME)` by a variable, and `$$` by `$`.
    let mut all: Vec<String> = all.iter().map(|argument| argument.replace('$', "$$")).collect();
    match kind {
        ServiceKind::SchemaRegistry => all.push("--advertise=$(POD_IP)".into()),
        // In place of a preStop hook: meanwhile the proxy also tells callers to close their connections.
        ServiceKind::RestProxy => all.push(format!("--stop-delay={DRAIN_SECONDS}s")),
        ServiceKind::Console => {}
    }
    all.extend(kind.peers_service(&valid.name).map(|name| format!("--peers={name}.{}.svc", valid.namespace)));
    if kind.is_replicated() {
        // The certificate has no addresses of pods.
        all.extend(service.has_tls.then(|| format!("--peer-name={host}")));
    }
    all
}

/// An idle console needs about 40 MB, a registry with 10,000 schemas 60 MB. The limit leaves room for searches that hold large
/// records, and for comparisons of large schemas. That of a proxy is the sum of its budgets, `odradek_rest_proxy::MEMORY_BYTES`.
fn default_resources(kind: ServiceKind) -> ResourceRequirements {
    let quantity = |name: &str, value: &str| (name.to_owned(), Quantity(value.into()));
    ResourceRequirements {
        requests: Some([quantity("cpu", "50m"), quantity("memory", "64Mi")].into()),
        limits: Some([quantity("memory", if kind == ServiceKind::RestProxy { "1Gi" } else { "512Mi" })].into()),
        ..ResourceRequirements::default()
    }
}
