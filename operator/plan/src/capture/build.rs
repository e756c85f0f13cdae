// SPDX-License-Identifier: Apache-2.0
//! Builds the objects of a Capture.
//!
//! A Deployment runs the pod, because it also replaces a pod on a lost node. The old pod may still run then, which a table
//! tolerates.

use std::collections::BTreeMap;

use k8s_openapi::api::apps::v1::{Deployment, DeploymentSpec, DeploymentStrategy, RollingUpdateDeployment};
use k8s_openapi::api::core::v1::{
    ConfigMapProjection, Container, PodSpec, PodTemplateSpec, Secret, SecretProjection, ServiceAccount,
    ServiceAccountTokenProjection, VolumeProjection,
};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use k8s_openapi::{ByteString, DeepMerge};
use kube_core::ResourceExt;
use odradek_crds::connect::WorkerPod;
use odradek_crds::template::TemplateMetadata;
use odradek_crds::{Capture, names};
use serde_json::json;

use super::arguments::arguments;
use super::secrets::{self, GivenSecrets};
use crate::client_pod::files::{Files, SECRETS_FOLDER};
use crate::client_pod::{empty_pod, owner, refusal, resources, with_own_labels};
use crate::cluster::build::stateful_set::{TOKEN_SECONDS, container_port, key_to_path, probe, restricted_container};
use crate::cluster::build::{access, label_selector, network_policy, scheduling};
use crate::cluster::certificates::text_of;
use crate::cluster::client_access::{ClientListener, ListenerAuthentication};
use crate::cluster::client_properties::{self, PROPERTIES};
use crate::cluster::operator_settings::OperatorSettings;
use crate::cluster::{pod_additions, reference};
use crate::failure::PhaseFailure;
use crate::ownership::Ownership;
use crate::quantity::requirements;
use crate::user::{credential, service_account};
use crate::{OPERATOR, fingerprint};

/// Name of the container.
pub(super) const CONTAINER: &str = "capture";
/// Annotation of the pod template with a hash of the template, and of all that the program reads only at its start.
pub(super) const INPUTS_ANNOTATION: &str = "odradek.dev/inputs";
/// The file with the token for the status page.
const TOKEN: &str = "token";
/// The capture takes up to 20 s for the last requests to its status page, and 20 s for its last commits.
const TERMINATION_SECONDS: i64 = 45;

/// How the pod reaches the brokers and the registry. Has no `Debug`, since it may contain a password.
pub struct Connection {
    pub(super) listener: ClientListener,
    /// The content of the file for `--command-config`.
    pub(super) properties: String,
}

/// Recognizes the objects of a Capture, even after a restore.
pub fn ownership(capture: &Capture) -> Ownership {
    Ownership::ControlledOrLabelled(owner(capture), names::CAPTURE_LABEL)
}

/// `spec.template.pod`, or its defaults.
pub(super) fn given_pod(capture: &Capture) -> WorkerPod {
    capture.spec.template.as_ref().and_then(|template| template.pod.clone()).unwrap_or_default()
}

fn selector(capture: &Capture) -> BTreeMap<String, String> {
    [(names::CAPTURE_LABEL.to_owned(), capture.name_any())].into()
}

/// The PodMonitor selects the pod by its component. There is no label `instance`, which the PodMonitor would take for a Cluster
/// in this namespace.
fn labels(capture: &Capture) -> BTreeMap<String, String> {
    let standard = [("name", "odradek-capture"), ("component", CONTAINER), ("managed-by", OPERATOR)]
        .map(|(label, value)| (format!("app.kubernetes.io/{label}"), value.to_owned()));
    selector(capture).into_iter().chain(standard).collect()
}

pub(super) fn metadata(capture: &Capture) -> ObjectMeta {
    ObjectMeta {
        name: Some(names::capture(&capture.name_any())),
        namespace: capture.namespace(),
        labels: Some(labels(capture)),
        owner_references: Some(vec![owner(capture)]),
        ..ObjectMeta::default()
    }
}

fn given_to_account(capture: &Capture) -> Option<&TemplateMetadata> {
    capture.spec.template.as_ref()?.service_account.as_ref()?.metadata.as_ref()
}

/// The identity of the pod. It has no permissions in Kubernetes.
pub fn service_account(capture: &Capture) -> ServiceAccount {
    let TemplateMetadata { labels, annotations } = with_own_labels(given_to_account(capture), labels(capture));
    let annotations = (!annotations.is_empty()).then_some(annotations);
    access::service_account(ObjectMeta { labels: Some(labels), annotations, ..metadata(capture) })
}

/// Only the operator reaches the status page. The port for probes and metrics is open.
pub fn policy(capture: &Capture, operator_namespace: &str) -> NetworkPolicy {
    let ports =
        vec![(names::CAPTURE_PORT, vec![network_policy::operator(operator_namespace)]), (names::HTTP_PORT, Vec::new())];
    network_policy::policy(metadata(capture), selector(capture), ports)
}

/// The token in the [`status_secret`], unless an edit has made it unusable.
pub fn status_token(secret: &Secret) -> Option<String> {
    text_of(secret, TOKEN).filter(|token| !token.is_empty() && token.bytes().all(|byte| byte.is_ascii_graphic()))
}

/// The Secret with the token for the status page, which may quote records. Not every network enforces the [`policy`].
/// `random` is for a new token.
pub fn status_secret(capture: &Capture, present: Option<&Secret>, random: &[u8; 32]) -> Secret {
    let token = present.and_then(status_token).unwrap_or_else(|| credential::generate(random));
    Secret {
        metadata: ObjectMeta { name: Some(names::capture_status_secret(&capture.name_any())), ..metadata(capture) },
        data: Some([(TOKEN.to_owned(), ByteString(token.into()))].into()),
        ..Secret::default()
    }
}

/// The listener of an existing Deployment.
pub fn present_listener(live: &Deployment) -> Option<&str> {
    live.annotations().get(names::LISTENER_ANNOTATION).map(String::as_str)
}

/// The Deployment with the pod. `status` is the [`status_secret`].
///
/// # Errors
/// Fails if `spec.template.pod` is invalid.
pub fn deployment(
    capture: &Capture,
    connection: &Connection,
    given: &GivenSecrets,
    status: &Secret,
    operator: &OperatorSettings,
) -> Result<Deployment, PhaseFailure> {
    let mut template = template(capture, connection, operator)?;
    let Connection { listener, properties } = connection;
    // The program follows a new password, certificate or CA in its files. A cloud's webhook reads the ServiceAccount when it
    // admits a pod.
    let inputs = json!([
        template,
        [&listener.bootstrap_servers, listener.security_protocol(), listener.mechanism().unwrap_or_default()],
        client_properties::registry_part(properties).and_then(|part| part.lines().next()),
        given.read_once(capture),
        given_to_account(capture),
    ]);
    let hash = fingerprint::salted(&status_token(status).unwrap_or_default(), &inputs);
    template
        .metadata
        .get_or_insert_default()
        .annotations
        .get_or_insert_default()
        .insert(INPUTS_ANNOTATION.into(), hash);
    // Two writers would discard each other's work. But the strategy `Recreate` would wait for ever for a pod on a lost node.
    let old_pod_first =
        RollingUpdateDeployment { max_surge: Some(IntOrString::Int(0)), max_unavailable: Some(IntOrString::Int(1)) };
    let spec = DeploymentSpec {
        replicas: Some(1),
        strategy: Some(DeploymentStrategy { type_: Some("RollingUpdate".into()), rolling_update: Some(old_pod_first) }),
        revision_history_limit: Some(1),
        selector: label_selector(selector(capture)),
        template,
        ..DeploymentSpec::default()
    };
    let annotations = Some([(names::LISTENER_ANNOTATION.to_owned(), listener.name.clone())].into());
    Ok(Deployment { metadata: ObjectMeta { annotations, ..metadata(capture) }, spec: Some(spec), status: None })
}

fn template(
    capture: &Capture,
    connection: &Connection,
    operator: &OperatorSettings,
) -> Result<PodTemplateSpec, PhaseFailure> {
    let given = given_pod(capture);
    let additions = pod_additions::of_workers(&given).map_err(|error| refusal(&[error]))?;
    let TemplateMetadata { labels, mut annotations } =
        with_own_labels(given.common.options.metadata.as_ref(), labels(capture));
    let (files, options) = files(capture, connection);
    annotations.extend(files.annotations);
    // An idle capture needs 30 MB, and 100 busy tables 256 MiB. The limit leaves room for large records, and for merges.
    let default_resources = || resources("50m", "128Mi", "1Gi");
    let container = Container {
        name: CONTAINER.into(),
        image: Some(operator.console_image()),
        image_pull_policy: operator.pull_policy.clone(),
        args: Some(arguments(capture, options)),
        env: (!additions.env.is_empty()).then(|| additions.env.clone()),
        ports: Some(vec![container_port("status", names::CAPTURE_PORT), container_port("metrics", names::HTTP_PORT)]),
        resources: Some(capture.spec.resources.as_ref().map_or_else(default_resources, requirements)),
        security_context: Some(restricted_container()),
        volume_mounts: Some(files.mounts),
        readiness_probe: Some(probe("/readyz", names::HTTP_PORT, 2, 3)),
        liveness_probe: Some(probe("/livez", names::HTTP_PORT, 10, 6)),
        termination_message_policy: Some("FallbackToLogsOnError".into()),
        ..Container::default()
    };
    let mut spec = PodSpec {
        service_account_name: Some(names::capture(&capture.name_any())),
        termination_grace_period_seconds: Some(TERMINATION_SECONDS),
        containers: vec![container],
        volumes: Some(files.volumes),
        affinity: given.common.affinity.is_some().then(|| additions.affinity.clone()),
        topology_spread_constraints: scheduling::spread_constraints(&selector(capture), &additions),
        ..empty_pod(given, operator)
    };
    spec.security_context.merge_from(Some(additions.security_context));
    let metadata = ObjectMeta { labels: Some(labels), annotations: Some(annotations), ..ObjectMeta::default() };
    Ok(PodTemplateSpec { metadata: Some(metadata), spec: Some(spec) })
}

/// The volumes, and the options that name their files.
fn files(capture: &Capture, connection: &Connection) -> (Files, Vec<String>) {
    let (name, mut files, mut options) = (names::capture(&capture.name_any()), Files::default(), Vec::new());
    let mut mount = |option: &str, secret: &str, key: Option<&str>| {
        let (folder, items) = (format!("{SECRETS_FOLDER}/{option}"), key.map(|key| vec![key_to_path(key, key)]));
        let secret = Some(SecretProjection { name: secret.into(), items, optional: None });
        files.add_projected(option, &folder, vec![VolumeProjection { secret, ..VolumeProjection::default() }]);
        options.push(format!("--{option}={folder}{}", key.map_or_default(|key| format!("/{key}"))));
    };
    mount("status-token-file", &names::capture_status_secret(&capture.name_any()), Some(TOKEN));
    for used in secrets::uses(capture) {
        mount(used.option, used.name, used.key);
    }
    let folder = match connection.listener.authentication {
        ListenerAuthentication::None | ListenerAuthentication::Token => {
            files.add_texts("listener", "/etc/odradek", vec![(PROPERTIES, connection.properties.clone())]);
            "/etc/odradek"
        }
        ListenerAuthentication::ServiceAccount => {
            files.add_projected("user", service_account::FOLDER, token_sources(capture, name));
            service_account::FOLDER
        }
        ListenerAuthentication::Certificate | ListenerAuthentication::Scram(_) | ListenerAuthentication::Plain => {
            mount("command-config", &name, Some(PROPERTIES));
            return (files, options);
        }
    };
    options.push(format!("--command-config={folder}/{PROPERTIES}"));
    (files, options)
}

/// The client files of the User with this name, and a token that only the Capture's Cluster accepts.
fn token_sources(capture: &Capture, name: String) -> Vec<VolumeProjection> {
    let cluster = reference::key(&capture.spec.cluster_ref, &capture.namespace().unwrap_or_default());
    let token = ServiceAccountTokenProjection {
        audience: Some(names::token_audience(&cluster.name, &cluster.namespace)),
        expiration_seconds: Some(TOKEN_SECONDS),
        path: "token".into(),
    };
    let config_map = Some(ConfigMapProjection { name, ..ConfigMapProjection::default() });
    vec![
        VolumeProjection { config_map, ..VolumeProjection::default() },
        VolumeProjection { service_account_token: Some(token), ..VolumeProjection::default() },
    ]
}
