// SPDX-License-Identifier: Apache-2.0
//! Builds the pod template of the workers.
//!
//! The workers' files are stored in pod annotations, which the downward API mounts. Unlike a ConfigMap, annotations
//! belong to a single pod, so a restarted container never picks up the settings of a later spec.

use k8s_openapi::DeepMerge;
use k8s_openapi::api::core::v1::{
    Container, EmptyDirVolumeSource, EnvVar, ExecAction, PodSpec, PodTemplateSpec, Probe, SecretVolumeSource, Volume,
    VolumeMount,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube_core::ResourceExt;
use odradek_crds::template::TemplateMetadata;
use odradek_crds::{Connect, names};
use serde_json::json;

use super::build;
use super::certificates::{KEY_STORE, PASSWORD};
use super::config::{self, PLUGINS_FOLDER, TERMINATION_LOG};
use super::validate::{ValidatedConnect, given_pod};
use crate::client_pod::files::{Files, SECRETS_FOLDER};
use crate::client_pod::{empty_pod, resources, with_own_labels};
use crate::cluster::build::scheduling;
use crate::cluster::build::stateful_set::{container_port, from_field, key_to_path, read_only, restricted_container};
use crate::cluster::operator_settings::OperatorSettings;
use crate::quantity::requirements;
use crate::user::client_files::{BOOTSTRAP_SERVERS, CA};

/// Name of the worker's container.
pub(super) const CONTAINER: &str = "connect";
/// Name of the init container that downloads the plugins.
pub(super) const DOWNLOADER: &str = "plugins";

/// Begins the names of the volumes for `spec.secrets`.
const LISTED_SECRET: &str = "secret-";
const CONFIG_FOLDER: &str = "/etc/odradek";
const WORKER_FILE: &str = "worker.properties";
const LOGGING_FILE: &str = "log4j2.properties";
/// A worker mostly stops within a second. Tasks that store their offsets were seen to take 23 s.
const TERMINATION_SECONDS: i64 = 60;
/// A worker answers `/health` within 10 s (KIP-1017).
const PROBE_TIMEOUT_SECONDS: i32 = 12;

pub(super) fn template(
    connect: &Connect,
    valid: &ValidatedConnect,
    image: &str,
    operator: &OperatorSettings,
) -> PodTemplateSpec {
    let (given, additions) = (given_pod(connect), &valid.additions);
    let own_labels = build::labels(connect).into_iter().chain(build::worker_pods(connect)).collect();
    let TemplateMetadata { labels, mut annotations } =
        with_own_labels(given.common.options.metadata.as_ref(), own_labels);
    let files = files(connect, valid);
    annotations.extend(files.annotations);
    // Without a limit, the heap would be a share of the node's memory.
    let default_resources = || resources("100m", "512Mi", "2Gi");
    let shared = Container {
        // An init container with the same resources adds nothing to those of the pod.
        resources: Some(connect.spec.resources.as_ref().map_or_else(default_resources, requirements)),
        security_context: Some(restricted_container()),
        ..Container::default()
    };
    // One of `spec.secrets` may have the CA of the repository.
    let is_for_downloads = |mount: &&VolumeMount| mount.read_only.is_none() || mount.name.starts_with(LISTED_SECRET);
    let downloader = Container {
        name: DOWNLOADER.into(),
        image: Some(operator.console_image()),
        image_pull_policy: operator.pull_policy.clone(),
        args: Some(download_arguments(connect)),
        env: (!additions.env.is_empty()).then(|| additions.env.clone()),
        volume_mounts: Some(files.mounts.iter().filter(is_for_downloads).cloned().collect()),
        termination_message_policy: Some("FallbackToLogsOnError".into()),
        ..shared.clone()
    };
    let worker = Container {
        name: CONTAINER.into(),
        image: Some(image.into()),
        command: Some(vec!["/opt/kafka/bin/connect-distributed.sh".into(), format!("{CONFIG_FOLDER}/{WORKER_FILE}")]),
        env: Some(variables(&additions.env)),
        ports: Some(vec![container_port("https", names::CONNECT_PORT)]),
        volume_mounts: Some(files.mounts),
        // Half an hour. There is no liveness probe, since `/health` also fails while the brokers are unreachable.
        startup_probe: Some(probe(2, 900)),
        readiness_probe: Some(probe(10, 3)),
        ..shared
    };
    let mut affinity = additions.affinity.clone();
    scheduling::prefer_other_nodes(&mut affinity, build::worker_pods(connect));
    let mut spec = PodSpec {
        service_account_name: Some(names::connect(&connect.name_any())),
        termination_grace_period_seconds: Some(TERMINATION_SECONDS),
        init_containers: (!connect.spec.plugins.is_empty()).then(|| vec![downloader]),
        containers: vec![worker],
        volumes: Some(files.volumes),
        affinity: Some(affinity),
        topology_spread_constraints: scheduling::spread_constraints(&build::worker_pods(connect), additions),
        ..empty_pod(given, operator)
    };
    spec.security_context.merge_from(Some(additions.security_context.clone()));
    let metadata = ObjectMeta { labels: Some(labels), annotations: Some(annotations), ..ObjectMeta::default() };
    PodTemplateSpec { metadata: Some(metadata), spec: Some(spec) }
}

fn files(connect: &Connect, valid: &ValidatedConnect) -> Files {
    let (name, listener) = (connect.name_any(), &valid.listener);
    let mut files = Files::default();
    for (volume, folder) in [("tmp", "/tmp"), ("plugins", PLUGINS_FOLDER)] {
        let empty_dir = Some(EmptyDirVolumeSource::default());
        files.volumes.push(Volume { name: volume.into(), empty_dir, ..Volume::default() });
        files.mounts.push(VolumeMount { read_only: None, ..read_only(volume, folder) });
    }
    let texts = vec![(WORKER_FILE, config::worker(connect, listener)), (LOGGING_FILE, config::logging(connect))];
    files.add_texts("config", CONFIG_FOLDER, texts);
    let items = Some([KEY_STORE, PASSWORD].map(|file| key_to_path(file, file)).into());
    files.add_secret(
        "rest",
        &names::connect_rest_secret(&name),
        SecretVolumeSource { items, ..SecretVolumeSource::default() },
    );
    let mut texts = vec![(BOOTSTRAP_SERVERS, listener.bootstrap_servers.clone())];
    texts.extend(listener.ca.clone().map(|ca| (CA, ca)));
    if valid.former_listener.is_some() {
        files.add_secret_with_texts("user-and-listener", &names::connect(&name), texts);
    } else if valid.user.is_some() {
        files.add_secret("user", &names::connect(&name), SecretVolumeSource::default());
    } else {
        // The references of Connectors work with every listener.
        files.add_texts("listener", &format!("{SECRETS_FOLDER}/{}", names::connect(&name)), texts);
    }
    for (index, secret) in connect.spec.secrets.iter().enumerate() {
        // After the deletion of a Secret, an evicted worker still returns for the other connectors.
        let source = SecretVolumeSource { optional: Some(true), ..SecretVolumeSource::default() };
        files.add_secret(&format!("{LISTED_SECRET}{index}"), secret, source);
    }
    files
}

fn download_arguments(connect: &Connect) -> Vec<String> {
    let mut all = vec![
        "download-plugins".to_owned(),
        format!("--folder={PLUGINS_FOLDER}"),
        format!("--plugins={}", json!(connect.spec.plugins)),
        format!("--termination-log={TERMINATION_LOG}"),
    ];
    all.extend(connect.spec.maven_repository.iter().map(|url| format!("--maven-repository={url}")));
    // The kubelet replaces `$(NAME)` by a variable, and `$$` by `$`.
    all.iter().map(|argument| argument.replace('$', "$$")).collect()
}

/// The variables of Kafka's scripts, unless they are `given`.
fn variables(given: &[EnvVar]) -> Vec<EnvVar> {
    let defaults = [
        // The script's heap is 2 GB, whatever the limit.
        ("KAFKA_HEAP_OPTS", "-XX:MaxRAMPercentage=60".to_owned()),
        ("KAFKA_LOG4J_OPTS", format!("-Dlog4j2.configurationFile={CONFIG_FOLDER}/{LOGGING_FILE}")),
        ("LOG_DIR", "/tmp/logs".to_owned()),
    ];
    let defaults = defaults.into_iter().filter(|(name, _)| given.iter().all(|variable| variable.name != *name));
    let defaults = defaults.map(|(name, value)| EnvVar { name: name.into(), value: Some(value), value_from: None });
    [from_field("POD_NAME", "metadata.name")].into_iter().chain(defaults).chain(given.iter().cloned()).collect()
}

/// The kubelet has no certificate, and cannot reach the loopback address. The image has bash, but no curl.
fn probe(period_seconds: i32, failure_threshold: i32) -> Probe {
    let script = format!(
        r"exec 3<>/dev/tcp/127.0.0.1/{} && printf 'GET /health HTTP/1.0\r\n\r\n' >&3 && read -r _ code _ <&3 && [[ $code == 200 ]]",
        names::CONNECT_LOCAL_PORT
    );
    Probe {
        exec: Some(ExecAction { command: Some(vec!["bash".into(), "-c".into(), script]) }),
        period_seconds: Some(period_seconds),
        timeout_seconds: Some(PROBE_TIMEOUT_SECONDS),
        failure_threshold: Some(failure_threshold),
        ..Probe::default()
    }
}
