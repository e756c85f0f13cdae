// SPDX-License-Identifier: Apache-2.0
//! Builds a broker's StatefulSet. Its pod template depends only on the spec, the version of the broker and its zone, so
//! that neither other brokers nor an update of the operator restart the pod.

use k8s_openapi::DeepMerge;
use k8s_openapi::api::apps::v1::{StatefulSet, StatefulSetSpec, StatefulSetUpdateStrategy};
use k8s_openapi::api::core::v1::{
    Capabilities, ConfigMap, ConfigMapProjection, ConfigMapVolumeSource, Container, ContainerPort,
    DownwardAPIProjection, DownwardAPIVolumeFile, EmptyDirVolumeSource, EnvVar, EnvVarSource, HTTPGetAction, KeyToPath,
    LocalObjectReference, ObjectFieldSelector, PersistentVolumeClaimVolumeSource, Pod, PodSecurityContext, PodSpec,
    PodTemplateSpec, Probe, ProjectedVolumeSource, ResourceRequirements, SeccompProfile, SecretProjection,
    SecretVolumeSource, SecurityContext, ServiceAccountTokenProjection, Toleration, Volume, VolumeMount,
    VolumeProjection,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube_core::ResourceExt;
use odradek_crds::bucket::Bucket;
use odradek_crds::names;
use odradek_crds::template::PodTemplate;

use super::broker_config::{client_listeners, settings_of};
use super::listener_security::{
    AUTHORITY_FILE, CERTIFICATE_FILE, CLIENTS_AUTHORITY_FILE, KEY_FILE, provider_authority_file, super_users,
};
use super::{broker_selector, cluster_selector, labels, owned_metadata, scheduling, urgency};
use crate::cluster::certificates::{OPERATOR_KEYS_FILE, listener_files};
use crate::cluster::external::{advertises_node, to_text};
use crate::cluster::pod::CONTAINER;
use crate::cluster::pod_additions::{ADDITIONS_ANNOTATION, PodAdditions};
use crate::cluster::pod_layout::{
    BUCKET_CA_FOLDER, BUCKET_CA_VOLUME, BUCKET_CREDENTIALS_FOLDER, BUCKET_CREDENTIALS_VOLUME, CERTIFICATES_FOLDER,
    CERTIFICATES_VOLUME, CONFIG_FOLDER, DATA_FOLDER, DATA_VOLUME, FILE, IDENTITY_FOLDER, NODE_IP_VARIABLE,
    RESTORE_CREDENTIALS_FOLDER, RESTORE_CREDENTIALS_VOLUME, SECRET_FOLDER, SECRET_VOLUME, file_of,
};
use crate::cluster::resolved::{Broker, Image, RestoreSource, Storage};
use crate::cluster::validated::ValidatedCluster;
use crate::fingerprint;
use crate::request_history::RequestHistory;

/// Annotation of the pod template with a hash of the configuration, so that a change creates a new revision.
const CONFIG_ANNOTATION: &str = "odradek.dev/config";
/// Prefix of the pod template's annotations with the advertised address of each external listener. The ConfigMap cannot show
/// what a running broker advertises, since it is written before the restart.
const ADDRESS_ANNOTATION_PREFIX: &str = "odradek.dev/advertised-";
/// Annotation of the pod template with the broker's `super.users`, if the broker checks ACLs.
const SUPER_USERS_ANNOTATION: &str = "odradek.dev/super-users";
/// Annotation of the pod template with a hash of the ServiceAccount's annotations, if the brokers use workload identity.
const IDENTITY_ANNOTATION: &str = "odradek.dev/workload-identity";
/// Annotation of the StatefulSet with a hash of its pod template as the operator built it.
const SPEC_ANNOTATION: &str = "odradek.dev/spec";
/// Annotation of the StatefulSet with the field that determined the image.
const IMAGE_SOURCE_ANNOTATION: &str = "odradek.dev/image-source";
/// Annotation of the StatefulSet with the image that the operator has chosen.
const IMAGE_ANNOTATION: &str = "odradek.dev/image";
/// Annotation of the StatefulSet with the pull policy that the operator has chosen.
const PULL_POLICY_ANNOTATION: &str = "odradek.dev/image-pull-policy";
/// Annotation of the StatefulSet with the restore for which it was built, as JSON.
const RESTORE_ANNOTATION: &str = "odradek.dev/restore-source";
/// Begins the source of an image that a version determined.
pub const VERSION_SOURCE: &str = "version ";
/// Lifetime of the pod's token. The kubelet replaces it in time.
pub(crate) const TOKEN_SECONDS: i64 = 3600;
/// Uid and gid of the image's non-root user.
const USER: i64 = 65532;
/// Time for a controlled shutdown: leaderships move, requests in flight finish, and logs are flushed.
const TERMINATION_SECONDS: i64 = 120;

pub(super) fn stateful_set(
    valid: &ValidatedCluster,
    broker: &Broker,
    image: &Image,
    additions: &PodAdditions,
    config_map: &ConfigMap,
    restore: Option<&RestoreSource>,
) -> StatefulSet {
    let selector = broker_selector(valid, broker.id);
    let mut template = pod_template(valid, broker, image);
    if let Some(bucket) = &valid.bucket {
        mount_bucket_secrets(template.spec.get_or_insert_default(), bucket, restore);
    }
    add_to_pod(template.spec.get_or_insert_default(), valid, broker, additions);
    if valid.resources.is_none() {
        template.spec.get_or_insert_default().containers[0].resources = Some(default_resources());
    }
    let hashes = [urgency::annotation(&template, config_map), (CONFIG_ANNOTATION.to_owned(), config_hash(config_map))];
    let super_users = super_users_of_file(config_map).map(|users| (SUPER_USERS_ANNOTATION.to_owned(), users));
    let of_pod = template.metadata.get_or_insert_default().annotations.get_or_insert_default();
    of_pod.extend(hashes.into_iter().chain(super_users));
    let spec_hash = template_hash(&template);
    let mut metadata = owned_metadata(valid, names::broker(&valid.name, broker.id), None);
    metadata.labels.get_or_insert_default().extend(selector.clone());
    let annotations = metadata.annotations.get_or_insert_default();
    annotations.extend([
        (SPEC_ANNOTATION.to_owned(), spec_hash),
        (IMAGE_ANNOTATION.to_owned(), image.name.clone()),
        (PULL_POLICY_ANNOTATION.to_owned(), image.pull_policy.clone()),
        (IMAGE_SOURCE_ANNOTATION.to_owned(), image.source.clone()),
        (names::VERSION_ANNOTATION.to_owned(), version_of(image, &valid.version).to_owned()),
    ]);
    annotations.extend(broker.zone.clone().map(|zone| (names::ZONE_ANNOTATION.to_owned(), zone)));
    if *additions != PodAdditions::default() {
        let json = serde_json::to_string(additions).expect("Kubernetes objects are plain JSON");
        annotations.insert(ADDITIONS_ANNOTATION.to_owned(), json);
    }
    annotations.extend(restore.map(|source| (RESTORE_ANNOTATION.to_owned(), serde_json::json!(source).to_string())));
    let earlier = valid.restarts.earlier.clone();
    annotations.extend(earlier.map(|hashes| (names::EARLIER_REQUESTS_ANNOTATION.to_owned(), hashes)));
    // It outlives the claim.
    annotations.extend(broker.released.clone().map(|request| (names::RELEASED_ANNOTATION.to_owned(), request)));
    StatefulSet {
        metadata,
        spec: Some(StatefulSetSpec {
            // The broker must not start while its volume has a problem.
            replicas: Some(i32::from(!broker.held_back)),
            service_name: Some(names::brokers_service(&valid.name)),
            // The operator decides when to restart a pod.
            update_strategy: Some(StatefulSetUpdateStrategy {
                type_: Some("OnDelete".into()),
                ..StatefulSetUpdateStrategy::default()
            }),
            pod_management_policy: Some("Parallel".into()),
            revision_history_limit: Some(3),
            selector: LabelSelector { match_labels: Some(selector), ..LabelSelector::default() },
            template,
            // Without volumeClaimTemplates, since they are immutable. The operator manages the claim.
            ..StatefulSetSpec::default()
        }),
        status: None,
    }
}

/// An idle broker needs about 30 MB. There is no default limit, since a broker derives its memory budgets and its maximum
/// number of replicas from the limit. Changing these values would restart all brokers that use them.
pub(super) fn default_resources() -> ResourceRequirements {
    let requests =
        [("cpu", "100m"), ("memory", "256Mi")].map(|(name, value)| (name.to_owned(), Quantity(value.into())));
    ResourceRequirements { requests: Some(requests.into()), ..ResourceRequirements::default() }
}

fn template_hash(template: &PodTemplateSpec) -> String {
    fingerprint::of(&serde_json::to_value(template).expect("Kubernetes objects are plain JSON"))
}

/// The hash of the pod template as the operator built it. The live template has defaults of the API server.
pub fn spec_hash(stateful_set: &StatefulSet) -> Option<&str> {
    stateful_set.metadata.annotations.as_ref()?.get(SPEC_ANNOTATION).map(String::as_str)
}

/// The version of an image: `target`, unless that was refused.
pub fn version_of<'a>(image: &'a Image, target: &'a str) -> &'a str {
    image.source.strip_prefix(VERSION_SOURCE).unwrap_or(target)
}

/// The image that the operator has chosen for an existing StatefulSet. The pod template may have been edited by hand, so only
/// the annotations count.
pub fn image_of(stateful_set: &StatefulSet) -> Option<Image> {
    let recorded = |annotation: &str| stateful_set.annotations().get(annotation).cloned();
    Some(Image {
        name: recorded(IMAGE_ANNOTATION)?,
        source: recorded(IMAGE_SOURCE_ANNOTATION)?,
        pull_policy: recorded(PULL_POLICY_ANNOTATION)?,
    })
}

/// The requests for a restart that an existing StatefulSet has recorded, if any.
pub fn restarts_of(stateful_set: &StatefulSet) -> Option<RequestHistory> {
    let template = stateful_set.spec.as_ref()?.template.metadata.as_ref()?;
    let last = template.annotations.as_ref()?.get(names::RESTART_ANNOTATION)?;
    let earlier = stateful_set.annotations().get(names::EARLIER_REQUESTS_ANNOTATION).cloned();
    Some(RequestHistory { last: Some(last.clone()), earlier })
}

/// The restore for which an existing StatefulSet was built, if any.
pub fn restore_of(stateful_set: &StatefulSet) -> Option<RestoreSource> {
    serde_json::from_str(stateful_set.annotations().get(RESTORE_ANNOTATION)?).ok()
}

/// The Secret that the brokers share, in an existing StatefulSet.
pub fn secret_of(stateful_set: &StatefulSet) -> Option<&str> {
    let volumes = stateful_set.spec.as_ref()?.template.spec.as_ref()?.volumes.as_ref()?;
    let volume = volumes.iter().find(|volume| volume.name == SECRET_VOLUME)?;
    volume.secret.as_ref()?.secret_name.as_deref()
}

/// Whether the pod was created for the configuration file in this ConfigMap.
pub(in crate::cluster) fn has_config(pod: &Pod, config_map: &ConfigMap) -> bool {
    pod.annotations().get(CONFIG_ANNOTATION) == Some(&config_hash(config_map))
}

/// The value of `super.users` in a ConfigMap; `None` if its broker checks no ACLs.
pub(in crate::cluster) fn super_users_of_file(config_map: &ConfigMap) -> Option<String> {
    super_users(settings_of(config_map)?)
}

/// The value of `super.users` with which the pod was created; `None` if its broker checks no ACLs.
pub(in crate::cluster) fn super_users_of_pod(pod: &Pod) -> Option<String> {
    pod.annotations().get(SUPER_USERS_ANNOTATION).cloned()
}

/// Whether the pod advertises an address outside of Kubernetes for this listener.
pub(in crate::cluster) fn has_external_address(pod: &Pod, listener: &str) -> bool {
    pod.annotations().contains_key(&format!("{ADDRESS_ANNOTATION_PREFIX}{listener}"))
}

fn address_annotations(broker: &Broker) -> impl Iterator<Item = (String, String)> {
    broker.advertised.iter().map(|(name, address)| (format!("{ADDRESS_ANNOTATION_PREFIX}{name}"), to_text(address)))
}

fn config_hash(config_map: &ConfigMap) -> String {
    fingerprint::of(&serde_json::Value::from(file_of(config_map)))
}

/// The webhooks of EKS and AKS read the ServiceAccount's annotations only when a pod is created, so a change needs new pods.
fn identity_hash(valid: &ValidatedCluster) -> Option<String> {
    let uses_identity = valid.bucket.as_ref()?.credentials_secret.is_none();
    let annotations = &valid.template.service_account.as_ref()?.metadata.as_ref()?.annotations;
    (uses_identity && !annotations.is_empty()).then(|| fingerprint::of(&serde_json::json!(annotations)))
}

fn pod_template(valid: &ValidatedCluster, broker: &Broker, image: &Image) -> PodTemplateSpec {
    let given = valid.template.pod.clone().unwrap_or_default();
    let additions = given.options.metadata.clone().unwrap_or_default();
    let mut all_labels = additions.labels;
    all_labels.extend(labels(valid));
    all_labels.extend(broker_selector(valid, broker.id));
    all_labels.extend(scheduling::host_spread_label(valid));
    let mut annotations = additions.annotations;
    annotations.extend(address_annotations(broker));
    annotations.extend(broker.bucket.clone().map(|url| (names::BUCKET_ANNOTATION.to_owned(), url)));
    annotations.extend(identity_hash(valid).map(|hash| (IDENTITY_ANNOTATION.to_owned(), hash)));
    annotations.extend(valid.restarts.last.clone().map(|value| (names::RESTART_ANNOTATION.to_owned(), value)));
    PodTemplateSpec {
        metadata: Some(ObjectMeta {
            labels: Some(all_labels),
            annotations: Some(annotations),
            ..ObjectMeta::default()
        }),
        spec: Some(pod_spec(valid, broker, image, &given)),
    }
}

fn pod_spec(valid: &ValidatedCluster, broker: &Broker, image: &Image, given: &PodTemplate) -> PodSpec {
    PodSpec {
        service_account_name: Some(names::service_account(&valid.name)),
        termination_grace_period_seconds: Some(TERMINATION_SECONDS),
        containers: vec![container(valid, broker, image)],
        volumes: Some(vec![
            data_volume(valid, broker),
            Volume {
                name: "config".into(),
                config_map: Some(ConfigMapVolumeSource {
                    name: names::broker(&valid.name, broker.id),
                    ..ConfigMapVolumeSource::default()
                }),
                ..Volume::default()
            },
            Volume {
                name: SECRET_VOLUME.into(),
                secret: Some(SecretVolumeSource {
                    secret_name: Some(valid.secret.clone()),
                    ..SecretVolumeSource::default()
                }),
                ..Volume::default()
            },
            certificates_volume(valid, broker),
            identity_volume(),
        ]),
        ..restricted_pod(valid.assigns_users, given)
    }
}

/// Mounts the Secrets for the bucket. They are optional, since a problem with the store must not keep a broker from starting.
fn mount_bucket_secrets(pod: &mut PodSpec, bucket: &Bucket, restore: Option<&RestoreSource>) {
    let source_secret = restore.and_then(|source| source.from.credentials_secret.clone());
    // The Secret of a CA may also contain its private key.
    let certificates = Some(vec![key_to_path("ca.crt", AUTHORITY_FILE)]);
    for (name, volume, path, items) in [
        (&bucket.credentials_secret, BUCKET_CREDENTIALS_VOLUME, BUCKET_CREDENTIALS_FOLDER, None),
        (&bucket.ca_secret, BUCKET_CA_VOLUME, BUCKET_CA_FOLDER, certificates),
        (&source_secret, RESTORE_CREDENTIALS_VOLUME, RESTORE_CREDENTIALS_FOLDER, None),
    ] {
        if name.is_some() {
            let source = SecretVolumeSource {
                secret_name: name.clone(),
                items,
                optional: Some(true),
                ..SecretVolumeSource::default()
            };
            pod.volumes.get_or_insert_default().push(Volume {
                name: volume.into(),
                secret: Some(source),
                ..Volume::default()
            });
            pod.containers[0].volume_mounts.get_or_insert_default().push(read_only(volume, path));
        }
    }
}

/// Adds the rules for scheduling, and what the user has given. The broker's container stays the first one.
fn add_to_pod(pod: &mut PodSpec, valid: &ValidatedCluster, broker: &Broker, additions: &PodAdditions) {
    pod.affinity = Some(scheduling::affinity(valid, broker, additions));
    pod.topology_spread_constraints = scheduling::spread_constraints(&cluster_selector(valid), additions);
    pod.security_context.merge_from(Some(additions.security_context.clone()));
    pod.volumes.get_or_insert_default().extend_from_slice(&additions.volumes);
    let own = &mut pod.containers[0];
    own.env.get_or_insert_default().extend_from_slice(&additions.env);
    own.volume_mounts.get_or_insert_default().extend_from_slice(&additions.volume_mounts);
    pod.containers.extend(additions.sidecars.iter().map(sidecar));
}

/// What all pods have in common: where they may run, and as which user.
pub(crate) fn restricted_pod(assigns_users: bool, given: &PodTemplate) -> PodSpec {
    let user = (!assigns_users).then_some(USER);
    PodSpec {
        // The identity is mounted explicitly, with a short-lived token.
        automount_service_account_token: Some(false),
        enable_service_links: Some(false),
        security_context: Some(PodSecurityContext {
            run_as_non_root: Some(true),
            run_as_user: user,
            run_as_group: user,
            fs_group: user,
            // Avoids changing the ownership of all files at every start.
            fs_group_change_policy: Some("OnRootMismatch".into()),
            seccomp_profile: Some(SeccompProfile { type_: "RuntimeDefault".into(), ..SeccompProfile::default() }),
            ..PodSecurityContext::default()
        }),
        node_selector: (!given.options.node_selector.is_empty()).then(|| given.options.node_selector.clone()),
        tolerations: (!given.options.tolerations.is_empty())
            .then(|| given.options.tolerations.iter().map(toleration).collect()),
        priority_class_name: given.options.priority_class_name.clone(),
        image_pull_secrets: (!given.image_pull_secrets.is_empty()).then(|| {
            given.image_pull_secrets.iter().map(|secret| LocalObjectReference { name: secret.name.clone() }).collect()
        }),
        ..PodSpec::default()
    }
}

/// The permissions of a container that needs none.
pub(crate) fn restricted_container() -> SecurityContext {
    SecurityContext {
        allow_privilege_escalation: Some(false),
        read_only_root_filesystem: Some(true),
        capabilities: Some(Capabilities { drop: Some(vec!["ALL".into()]), ..Capabilities::default() }),
        ..SecurityContext::default()
    }
}

/// A container of the user. Without a security context of its own, it meets the restricted Pod Security Standard.
fn sidecar(given: &Container) -> Container {
    let restricted = || SecurityContext { read_only_root_filesystem: None, ..restricted_container() };
    Container { security_context: Some(given.security_context.clone().unwrap_or_else(restricted)), ..given.clone() }
}

/// The broker's certificate, and the certificates and keys that it trusts. The kubelet updates the files when the
/// Secrets change.
fn certificates_volume(valid: &ValidatedCluster, broker: &Broker) -> Volume {
    let secret = |name: String, files: &[(&str, &str)]| VolumeProjection {
        secret: Some(SecretProjection {
            name,
            items: Some(files.iter().map(|(key, path)| key_to_path(key, path)).collect()),
            ..SecretProjection::default()
        }),
        ..VolumeProjection::default()
    };
    let with_own = valid.listeners.iter().filter(|listener| listener.own_certificate().is_some());
    let copies: Vec<String> = with_own.flat_map(|listener| listener_files(&listener.name)).collect();
    let mut presented = vec![("tls.crt", CERTIFICATE_FILE), ("tls.key", KEY_FILE)];
    presented.extend(copies.iter().map(|file| (file.as_str(), file.as_str())));
    let mut sources = vec![
        secret(names::broker_certificate(&valid.name, broker.id), &presented),
        secret(
            names::private_trust(&valid.name),
            &[("ca.crt", AUTHORITY_FILE), (OPERATOR_KEYS_FILE, OPERATOR_KEYS_FILE)],
        ),
        secret(names::clients_ca_certificate(&valid.name), &[("ca.crt", CLIENTS_AUTHORITY_FILE)]),
    ];
    for listener in &valid.listeners {
        if let Some(name) = listener.oauth().and_then(|provider| provider.ca_secret.clone()) {
            // A missing CA of a provider stops its logins, but must not keep a broker from starting.
            let mut source = secret(name, &[("ca.crt", &provider_authority_file(&listener.name))]);
            source.secret.iter_mut().for_each(|secret| secret.optional = Some(true));
            sources.push(source);
        }
    }
    Volume {
        name: CERTIFICATES_VOLUME.into(),
        projected: Some(ProjectedVolumeSource { sources: Some(sources), ..ProjectedVolumeSource::default() }),
        ..Volume::default()
    }
}

pub(crate) fn key_to_path(key: &str, path: &str) -> KeyToPath {
    KeyToPath { key: key.into(), path: path.into(), ..KeyToPath::default() }
}

/// Token, certificate authority and namespace, as the kubelet would mount them by default.
pub(super) fn identity_volume() -> Volume {
    let token = ServiceAccountTokenProjection {
        expiration_seconds: Some(TOKEN_SECONDS),
        path: "token".into(),
        ..ServiceAccountTokenProjection::default()
    };
    let authority = ConfigMapProjection {
        name: "kube-root-ca.crt".into(),
        items: Some(vec![key_to_path("ca.crt", "ca.crt")]),
        ..ConfigMapProjection::default()
    };
    let namespace = DownwardAPIProjection {
        items: Some(vec![DownwardAPIVolumeFile {
            path: "namespace".into(),
            field_ref: Some(field("metadata.namespace")),
            ..DownwardAPIVolumeFile::default()
        }]),
    };
    Volume {
        name: "identity".into(),
        projected: Some(ProjectedVolumeSource {
            sources: Some(vec![
                VolumeProjection { service_account_token: Some(token), ..VolumeProjection::default() },
                VolumeProjection { config_map: Some(authority), ..VolumeProjection::default() },
                VolumeProjection { downward_api: Some(namespace), ..VolumeProjection::default() },
            ]),
            ..ProjectedVolumeSource::default()
        }),
        ..Volume::default()
    }
}

fn container(valid: &ValidatedCluster, broker: &Broker, image: &Image) -> Container {
    let client_ports = client_listeners(valid, broker).map(|(client, _)| container_port(&client.name, client.port));
    let mut variables = vec![
        from_field("POD_NAME", "metadata.name"),
        from_field("POD_UID", "metadata.uid"),
        from_field("POD_NAMESPACE", "metadata.namespace"),
        from_field("NODE_NAME", "spec.nodeName"),
    ];
    // Only if it is needed, since another variable restarts the pod.
    if broker.advertised.values().any(advertises_node) {
        variables.push(from_field(NODE_IP_VARIABLE, "status.hostIP"));
    }
    Container {
        name: CONTAINER.into(),
        image: Some(image.name.clone()),
        image_pull_policy: Some(image.pull_policy.clone()),
        args: Some(vec!["run".into(), "--config".into(), format!("{CONFIG_FOLDER}/{FILE}")]),
        env: Some(variables),
        ports: Some(
            client_ports
                .chain([
                    container_port("private-9090", names::PRIVATE_PORT),
                    container_port("http-9404", names::HTTP_PORT),
                ])
                .collect(),
        ),
        resources: valid.resources.clone(),
        security_context: Some(restricted_container()),
        volume_mounts: Some(vec![
            VolumeMount { name: DATA_VOLUME.into(), mount_path: DATA_FOLDER.into(), ..VolumeMount::default() },
            read_only("config", CONFIG_FOLDER),
            read_only(SECRET_VOLUME, SECRET_FOLDER),
            read_only(CERTIFICATES_VOLUME, CERTIFICATES_FOLDER),
            read_only("identity", IDENTITY_FOLDER),
        ]),
        // `/startupz` and `/livez` succeed as long as recovery makes progress. So this limits only the time until
        // the HTTP port responds.
        startup_probe: Some(probe("/startupz", names::HTTP_PORT, 1, 60)),
        readiness_probe: Some(probe("/readyz", names::HTTP_PORT, 2, 2)),
        liveness_probe: Some(probe("/livez", names::HTTP_PORT, 10, 3)),
        // Copies the last log lines of a failed broker into the pod's status, from where they get into the
        // Cluster's status.
        termination_message_policy: Some("FallbackToLogsOnError".into()),
        ..Container::default()
    }
}

pub(crate) fn read_only(volume: &str, path: &str) -> VolumeMount {
    VolumeMount { name: volume.into(), mount_path: path.into(), read_only: Some(true), ..VolumeMount::default() }
}

fn data_volume(valid: &ValidatedCluster, broker: &Broker) -> Volume {
    let volume = Volume { name: DATA_VOLUME.into(), ..Volume::default() };
    match &valid.storage {
        Storage::PersistentClaim { .. } => Volume {
            persistent_volume_claim: Some(PersistentVolumeClaimVolumeSource {
                claim_name: names::volume_claim(&valid.name, broker.id),
                ..PersistentVolumeClaimVolumeSource::default()
            }),
            ..volume
        },
        Storage::Ephemeral { size } => Volume {
            empty_dir: Some(EmptyDirVolumeSource {
                size_limit: size.clone().map(Quantity),
                ..EmptyDirVolumeSource::default()
            }),
            ..volume
        },
    }
}

pub(crate) fn container_port(name: &str, port: i32) -> ContainerPort {
    ContainerPort {
        name: Some(name.to_owned()),
        container_port: port,
        protocol: Some("TCP".into()),
        ..ContainerPort::default()
    }
}

pub(crate) fn from_field(name: &str, path: &str) -> EnvVar {
    EnvVar {
        name: name.into(),
        value_from: Some(EnvVarSource { field_ref: Some(field(path)), ..EnvVarSource::default() }),
        ..EnvVar::default()
    }
}

pub(crate) fn field(path: &str) -> ObjectFieldSelector {
    ObjectFieldSelector { field_path: path.into(), ..ObjectFieldSelector::default() }
}

pub(crate) fn probe(path: &str, port: i32, period_seconds: i32, failure_threshold: i32) -> Probe {
    Probe {
        http_get: Some(HTTPGetAction {
            path: Some(path.into()),
            port: IntOrString::Int(port),
            ..HTTPGetAction::default()
        }),
        period_seconds: Some(period_seconds),
        failure_threshold: Some(failure_threshold),
        timeout_seconds: Some(5),
        ..Probe::default()
    }
}

fn toleration(given: &odradek_crds::template::Toleration) -> Toleration {
    Toleration {
        key: given.key.clone(),
        operator: given.operator.clone(),
        value: given.value.clone(),
        effect: given.effect.clone(),
        toleration_seconds: given.toleration_seconds,
    }
}
