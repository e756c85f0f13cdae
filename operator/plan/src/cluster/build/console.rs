// SPDX-License-Identifier: Apache-2.0
//! Builds the objects of the console. All have the same name.

use std::collections::BTreeMap;

use k8s_openapi::api::apps::v1::{Deployment, DeploymentSpec, DeploymentStrategy};
use k8s_openapi::api::core::v1::{
    ConfigMap, ConfigMapVolumeSource, Container, PodSpec, PodTemplateSpec, ResourceRequirements, SecretVolumeSource,
    Service, ServiceAccount, ServiceSpec, Volume,
};
use k8s_openapi::api::rbac::v1::{PolicyRule, Role, RoleBinding};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};
use odradek_crds::template::{PodTemplate, TemplateMetadata};
use odradek_crds::topic::ClusterRef;
use odradek_crds::user::{
    AclOperation, AclResource, AclResourceType, AclRule, Authentication, AuthenticationType, Authorization,
    AuthorizationType,
};
use odradek_crds::{GROUP, User, UserSpec, names};

use super::stateful_set::{
    IDENTITY_FOLDER, container_port, identity_volume, key_to_path, probe, read_only, restricted_container,
    restricted_pod,
};
use super::{access, owned_metadata, services};
use crate::OPERATOR;
use crate::cluster::client_access::ClientListener;
use crate::cluster::client_properties::{self, PROPERTIES};
use crate::cluster::console::{Access, ValidatedConsole};
use crate::cluster::pod::CONSOLE_CONTAINER;
use crate::cluster::validate::ValidatedCluster;

/// Folder with the file for `--command-config`.
const CLIENT_FOLDER: &str = "/etc/odradek/client";
/// Folder with the client secret for the OpenID Connect provider.
const OIDC_FOLDER: &str = "/etc/odradek/oidc";
/// Name of the file in that folder.
const CLIENT_SECRET_FILE: &str = "client-secret";
/// Annotation of the pod template with the address and the security of the listener, so that a change restarts the console.
const CONNECTION_ANNOTATION: &str = "odradek.dev/connection";
/// A console that refuses its options ends within this time, so that it never counts as available, also without probes.
const MIN_READY_SECONDS: i32 = 2;
/// Time until the pod is killed. The console keeps no data, and the next pod starts only afterwards.
const TERMINATION_SECONDS: i64 = 10;

/// The objects of the console, in the order of their creation.
#[derive(Clone, Debug, PartialEq)]
pub struct ConsoleObjects {
    /// The address of the console.
    pub service: Service,
    /// The identity of the pod.
    pub service_account: ServiceAccount,
    /// Allows to read the Cluster, and the Topics and Users of its namespace.
    pub role: Role,
    /// Gives the Role to the ServiceAccount.
    pub role_binding: RoleBinding,
    /// The account with which the console reads the lag of groups, for a listener with passwords.
    pub user: Option<User>,
    /// The settings of the client, if there is no User whose Secret has them.
    pub config_map: Option<ConfigMap>,
    /// Runs the console.
    pub deployment: Deployment,
}

/// Builds the objects of a console that uses this listener.
pub fn console(valid: &ValidatedCluster, console: &ValidatedConsole, listener: &ClientListener) -> ConsoleObjects {
    let user = match console.access {
        Access::Password(type_) => Some(user(valid, listener, type_)),
        Access::Oidc { .. } | Access::Loopback | Access::Anonymous => None,
    };
    let config_map = user.is_none().then(|| ConfigMap {
        metadata: metadata(valid, None),
        data: Some([(PROPERTIES.to_owned(), client_properties::without_login(listener))].into()),
        ..ConfigMap::default()
    });
    ConsoleObjects {
        service: Service {
            metadata: metadata(valid, services::common_additions(valid)),
            spec: Some(ServiceSpec {
                type_: Some("ClusterIP".into()),
                ports: Some(vec![services::port("http", names::CONSOLE_PORT)]),
                selector: Some(selector(valid)),
                ..ServiceSpec::default()
            }),
            status: None,
        },
        service_account: access::service_account(metadata(valid, None)),
        role: role(valid),
        role_binding: access::role_binding(metadata(valid, None)),
        user,
        config_map,
        deployment: deployment(valid, console, listener),
    }
}

/// Selects the console's pod. Must not change, since the selector of a Deployment is immutable.
pub(super) fn selector(valid: &ValidatedCluster) -> BTreeMap<String, String> {
    [(names::CONSOLE_LABEL.to_owned(), valid.name.clone())].into()
}

/// The labels that tell the console's objects from those of the brokers.
fn own_labels() -> [(String, String); 2] {
    [("app.kubernetes.io/name", "odradek-console"), ("app.kubernetes.io/component", "console")]
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
}

fn metadata(valid: &ValidatedCluster, additions: Option<&TemplateMetadata>) -> ObjectMeta {
    let mut metadata = owned_metadata(valid, names::console(&valid.name), additions);
    metadata.labels.get_or_insert_default().extend(own_labels());
    metadata
}

fn role(valid: &ValidatedCluster) -> Role {
    let rule = |verb: &str, resources: &[&str], resource_names| PolicyRule {
        api_groups: Some(vec![GROUP.into()]),
        resources: Some(resources.iter().map(|resource| (*resource).to_owned()).collect()),
        resource_names,
        verbs: vec![verb.into()],
        ..PolicyRule::default()
    };
    let own_cluster = rule("get", &["clusters"], Some(vec![valid.name.clone()]));
    Role { metadata: metadata(valid, None), rules: Some(vec![own_cluster, rule("list", &["topics", "users"], None)]) }
}

fn user(valid: &ValidatedCluster, listener: &ClientListener, type_: AuthenticationType) -> User {
    let describe = |type_| AclRule {
        type_: None,
        resource: AclResource {
            type_,
            name: (type_ != AclResourceType::Cluster).then(|| "*".into()),
            pattern_type: None,
        },
        operations: vec![AclOperation::Describe],
        host: None,
    };
    let acls = [AclResourceType::Cluster, AclResourceType::Topic, AclResourceType::Group].map(describe).into();
    let mut metadata = metadata(valid, None);
    metadata.annotations.get_or_insert_default().insert(names::LISTENER_ANNOTATION.into(), listener.name.clone());
    let spec = UserSpec {
        cluster_ref: ClusterRef { name: valid.name.clone(), namespace: None },
        authentication: Authentication { type_, password: None, validity_days: None, renewal_days: None },
        // A User with access control lists that no broker checks does not become ready.
        authorization: valid
            .authorization
            .is_some()
            .then_some(Authorization { type_: AuthorizationType::Simple, acls }),
        quotas: None,
        paused: None,
        template: None,
    };
    User { metadata, spec, status: None }
}

fn deployment(valid: &ValidatedCluster, console: &ValidatedConsole, listener: &ClientListener) -> Deployment {
    // Without the Cluster's label, by which Services, the operator and people select the pods of brokers.
    let mut labels = selector(valid);
    labels.extend(own_labels());
    labels.insert("app.kubernetes.io/instance".into(), valid.name.clone());
    labels.insert("app.kubernetes.io/managed-by".into(), OPERATOR.into());
    let connection = format!(
        "{}://{} {}",
        listener.security_protocol(),
        listener.bootstrap_servers,
        listener.mechanism().unwrap_or_default()
    );
    let annotations = [(CONNECTION_ANNOTATION.to_owned(), connection.trim_end().to_owned())].into();
    Deployment {
        metadata: metadata(valid, None),
        spec: Some(DeploymentSpec {
            // Sessions are in the memory of one process.
            replicas: Some(1),
            // The former pod must not go on showing what new masks hide, if the new pod cannot start.
            strategy: Some(DeploymentStrategy { type_: Some("Recreate".into()), rolling_update: None }),
            min_ready_seconds: Some(MIN_READY_SECONDS),
            revision_history_limit: Some(1),
            selector: LabelSelector { match_labels: Some(selector(valid)), ..LabelSelector::default() },
            template: PodTemplateSpec {
                metadata: Some(ObjectMeta {
                    labels: Some(labels),
                    annotations: Some(annotations),
                    ..ObjectMeta::default()
                }),
                spec: Some(pod(valid, console)),
            },
            ..DeploymentSpec::default()
        }),
        status: None,
    }
}

fn pod(valid: &ValidatedCluster, console: &ValidatedConsole) -> PodSpec {
    let name = names::console(&valid.name);
    let secret = |volume: &str, secret: &str, key: &str, file: &str| Volume {
        name: volume.into(),
        secret: Some(SecretVolumeSource {
            secret_name: Some(secret.into()),
            items: Some(vec![key_to_path(key, file)]),
            ..SecretVolumeSource::default()
        }),
        ..Volume::default()
    };
    // The names differ, so that a change replaces the whole volume.
    let client = if matches!(console.access, Access::Password(_)) {
        secret("user", &name, PROPERTIES, PROPERTIES)
    } else {
        let source = ConfigMapVolumeSource { name: name.clone(), ..ConfigMapVolumeSource::default() };
        Volume { name: "client".into(), config_map: Some(source), ..Volume::default() }
    };
    let mut volumes = vec![(client, CLIENT_FOLDER), (identity_volume(), IDENTITY_FOLDER)];
    if let Access::Oidc { client_secret: Some(given), .. } = &console.access {
        volumes.push((secret("oidc", &given.name, &given.key, CLIENT_SECRET_FILE), OIDC_FOLDER));
    }
    // The kubelet sends probes to the pod's address, which a console on loopback does not serve.
    let is_probed = console.access != Access::Loopback;
    let livez = |period, failures| is_probed.then(|| probe("/livez", names::CONSOLE_PORT, period, failures));
    let container = Container {
        name: CONSOLE_CONTAINER.into(),
        image: Some(console.image.clone()),
        image_pull_policy: console.pull_policy.clone(),
        args: Some(arguments(valid, console)),
        ports: Some(vec![container_port("http", names::CONSOLE_PORT)]),
        resources: Some(console.resources.clone().unwrap_or_else(default_resources)),
        security_context: Some(restricted_container()),
        volume_mounts: Some(volumes.iter().map(|(volume, folder)| read_only(&volume.name, folder)).collect()),
        // The console stays ready while the brokers are unreachable, since its pages explain that.
        readiness_probe: livez(2, 3),
        liveness_probe: livez(10, 6),
        termination_message_policy: Some("FallbackToLogsOnError".into()),
        ..Container::default()
    };
    // The rest of the template is for brokers, whose nodes and priority the console should not share.
    let image_pull_secrets = valid.template.pod.as_ref().map(|pod| pod.image_pull_secrets.clone()).unwrap_or_default();
    PodSpec {
        service_account_name: Some(name),
        termination_grace_period_seconds: Some(TERMINATION_SECONDS),
        containers: vec![container],
        volumes: Some(volumes.into_iter().map(|(volume, _)| volume).collect()),
        ..restricted_pod(valid, &PodTemplate { image_pull_secrets, ..PodTemplate::default() })
    }
}

/// The command line. Each value follows a `=`, so that none can be taken for an option.
fn arguments(valid: &ValidatedCluster, console: &ValidatedConsole) -> Vec<String> {
    let (spec, port) = (&console.spec, names::CONSOLE_PORT);
    let host = if console.access == Access::Loopback { "127.0.0.1" } else { "[::]" };
    let mut all = vec![
        "console".to_owned(),
        format!("--command-config={CLIENT_FOLDER}/{PROPERTIES}"),
        format!("--cluster={}", valid.name),
        format!("--namespace={}", valid.namespace),
        format!("--listen={host}:{port}"),
    ];
    if console.access != Access::Loopback {
        let service = format!("http://{}.{}.svc:{port}", names::console(&valid.name), valid.namespace);
        all.extend(spec.public_url.iter().chain([&service]).map(|url| format!("--public-url={url}")));
    }
    match &console.access {
        Access::Password(_) => all.push("--login".into()),
        Access::Oidc { issuer, client_id, client_secret, scope } => {
            all.extend(["--login".into(), format!("--oidc-issuer={issuer}"), format!("--oidc-client-id={client_id}")]);
            let file = format!("--oidc-client-secret-file={OIDC_FOLDER}/{CLIENT_SECRET_FILE}");
            all.extend(client_secret.is_some().then_some(file));
            all.extend(scope.iter().map(|scope| format!("--oidc-scope={scope}")));
        }
        Access::Anonymous => all.push("--allow-anonymous".into()),
        Access::Loopback => {}
    }
    all.extend((spec.allow_changes == Some(true)).then(|| "--allow-changes".to_owned()));
    all.extend((spec.show_records == Some(false)).then(|| "--no-records".to_owned()));
    all.extend(spec.masks.iter().map(|mask| format!("--mask={mask}")));
    // The kubelet replaces `$(NAME)` by a variable, and `$$` by `$`.
    all.iter().map(|argument| argument.replace('$', "$$")).collect()
}

/// An idle console needs about 40 MB. The limit leaves room for searches and tails that hold large records.
fn default_resources() -> ResourceRequirements {
    let quantity = |name: &str, value: &str| (name.to_owned(), Quantity(value.into()));
    ResourceRequirements {
        requests: Some([quantity("cpu", "50m"), quantity("memory", "64Mi")].into()),
        limits: Some([quantity("memory", "512Mi")].into()),
        ..ResourceRequirements::default()
    }
}
