// SPDX-License-Identifier: Apache-2.0
//! Builds the objects of an HTTP service. All but the headless Service have the same name.

mod pod;

use std::collections::BTreeMap;

use k8s_openapi::api::apps::v1::{Deployment, DeploymentSpec, DeploymentStrategy, RollingUpdateDeployment};
use k8s_openapi::api::core::v1::{ConfigMap, PodTemplateSpec, Secret, Service, ServiceAccount, ServiceSpec};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::api::rbac::v1::{Role, RoleBinding};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use odradek_crds::template::TemplateMetadata;
use odradek_crds::topic::ClusterRef;
use odradek_crds::user::{Authentication, Authorization, AuthorizationType};
use odradek_crds::{User, UserSpec, names};

use super::disruption_budget::one_at_a_time;
use super::{access, label_selector, network_policy, owned_metadata, service_selector, services};
use crate::cluster::certificates::text_of;
use crate::cluster::client_access::ClientListener;
use crate::cluster::client_properties::{self, PROPERTIES};
use crate::cluster::http_service::{Account, HttpService, ServiceKind, ServiceListeners};
use crate::cluster::validated::ValidatedCluster;
use crate::{OPERATOR, fingerprint};

/// Annotation of the pod template with the addresses and the security of the listeners, so that a change restarts the pods.
const CONNECTION_ANNOTATION: &str = "odradek.dev/connection";
/// The same with a hash of the settings for the schema registry, which a service reads only at its start.
const REGISTRY_ANNOTATION: &str = "odradek.dev/schema-registry-settings";
/// A new pod becomes an endpoint of the Service on all nodes within this time. Only then does an old one stop.
const MIN_READY_SECONDS: i32 = 2;

/// The objects of a service that precede its Deployment, in the order of their creation.
#[derive(Clone, Debug, PartialEq)]
pub struct ServiceObjects {
    pub service: Service,
    /// See [`ServiceKind::peers_service`].
    pub peers_service: Option<Service>,
    /// The identity of the pods.
    pub service_account: ServiceAccount,
    /// The permissions of that identity, if it has some.
    pub role: Option<(Role, RoleBinding)>,
    pub network_policy: Option<NetworkPolicy>,
    pub disruption_budget: Option<PodDisruptionBudget>,
    /// The service's own account.
    pub user: Option<User>,
    /// The settings for the listener of the callers, unless the Secret of the User has them.
    pub config_map: Option<ConfigMap>,
}

/// Builds the objects that precede the Deployment.
pub fn http_service(valid: &ValidatedCluster, service: &HttpService, listeners: &ServiceListeners) -> ServiceObjects {
    let kind = service.kind;
    let own = || metadata(valid, kind, None);
    let role = || (Role { metadata: own(), rules: Some(service.rules.clone()) }, access::role_binding(own()));
    let peers = service.peers.as_ref().filter(|_| !valid.omitted.network_policies);
    let spec = ServiceSpec {
        type_: Some("ClusterIP".into()),
        ports: Some(vec![services::port(port_name(service), kind.port())]),
        selector: Some(service_selector(valid, kind)),
        ..ServiceSpec::default()
    };
    let mut of_services = metadata(valid, kind, services::common_additions(valid));
    let peers_service = kind.peers_service(&valid.name).map(|name| Service {
        metadata: ObjectMeta { name: Some(name), ..of_services.clone() },
        // A pod that stops is not ready, and still holds consumer instances and jobs.
        spec: Some(ServiceSpec {
            cluster_ip: Some("None".into()),
            publish_not_ready_addresses: Some(true),
            ..spec.clone()
        }),
        status: None,
    });
    of_services.annotations.get_or_insert_default().extend(service.record.clone());
    ServiceObjects {
        service: Service { metadata: of_services, spec: Some(spec), status: None },
        peers_service,
        service_account: access::service_account(own()),
        role: kind.reads_resources().then(role),
        network_policy: peers.map(|peers| network_policy::of_service(valid, kind, peers, own())),
        disruption_budget: (kind.is_replicated() && !valid.omitted.disruption_budgets)
            .then(|| one_at_a_time(own(), service_selector(valid, kind))),
        user: service.account.as_ref().map(|account| user(valid, account, own())),
        config_map: has_config_map(service).then(|| ConfigMap {
            metadata: own(),
            data: Some([(PROPERTIES.to_owned(), client_properties::without_login(&listeners.callers))].into()),
            ..ConfigMap::default()
        }),
    }
}

/// Builds the Deployment. `secret` is that of the service's User, if it has one and [`ServiceKind::uses_registry`]. That Secret
/// follows the Cluster with a delay, and the pods must restart after it has changed.
pub fn deployment(
    valid: &ValidatedCluster,
    service: &HttpService,
    listeners: &ServiceListeners,
    secret: Option<&Secret>,
) -> Deployment {
    let kind = service.kind;
    let TemplateMetadata { mut labels, mut annotations } = service.pod.options.metadata.clone().unwrap_or_default();
    // Services, the operator and people select the pods of brokers by this label.
    labels.remove(names::CLUSTER_LABEL);
    labels.extend(service_selector(valid, kind));
    labels.extend(own_labels(valid, kind));
    let mut connections = vec![connection(&listeners.own), connection(&listeners.callers)];
    connections.dedup();
    annotations.insert(CONNECTION_ANNOTATION.into(), connections.join(", "));
    if kind.uses_registry() {
        // The service calls the registry for its callers, so the file for their listener has the settings.
        let file = secret.filter(|_| !has_config_map(service)).and_then(|secret| text_of(secret, PROPERTIES));
        let file = file.unwrap_or_else(|| client_properties::without_login(&listeners.callers));
        let hash = client_properties::registry_part(&file).map(|part| fingerprint::of(&part.into()));
        annotations.extend(hash.map(|hash| (REGISTRY_ANNOTATION.to_owned(), hash)));
    }
    let rolling_update = kind.is_replicated().then_some(RollingUpdateDeployment {
        max_surge: Some(IntOrString::Int(1)),
        max_unavailable: Some(IntOrString::Int(0)),
    });
    let strategy = if kind.is_replicated() { "RollingUpdate" } else { "Recreate" };
    let of_pods = ObjectMeta { labels: Some(labels), annotations: Some(annotations), ..ObjectMeta::default() };
    Deployment {
        metadata: metadata(valid, kind, None),
        spec: Some(DeploymentSpec {
            replicas: Some(service.replicas),
            strategy: Some(DeploymentStrategy { type_: Some(strategy.into()), rolling_update }),
            min_ready_seconds: Some(MIN_READY_SECONDS),
            revision_history_limit: Some(1),
            selector: label_selector(service_selector(valid, kind)),
            template: PodTemplateSpec { metadata: Some(of_pods), spec: Some(pod::pod(valid, service)) },
            ..DeploymentSpec::default()
        }),
        status: None,
    }
}

fn has_config_map(service: &HttpService) -> bool {
    service.account.as_ref().is_none_or(|account| account.listener != service.listener)
}

/// Service meshes and some Ingress controllers take the protocol from this name.
fn port_name(service: &HttpService) -> &'static str {
    if service.has_tls { "https" } else { "http" }
}

fn connection(listener: &ClientListener) -> String {
    let (protocol, mechanism) = (listener.security_protocol(), listener.mechanism().unwrap_or_default());
    format!("{protocol}://{} {mechanism}", listener.bootstrap_servers).trim_end().to_owned()
}

/// The labels of a service's objects and pods. The PodMonitor depends on them.
fn own_labels(valid: &ValidatedCluster, kind: ServiceKind) -> BTreeMap<String, String> {
    let name = format!("odradek-{}", kind.component());
    [("name", name.as_str()), ("component", kind.component()), ("instance", &valid.name), ("managed-by", OPERATOR)]
        .map(|(label, value)| (format!("app.kubernetes.io/{label}"), value.to_owned()))
        .into()
}

fn metadata(valid: &ValidatedCluster, kind: ServiceKind, additions: Option<&TemplateMetadata>) -> ObjectMeta {
    let mut metadata = owned_metadata(valid, kind.name(&valid.name), additions);
    metadata.labels.get_or_insert_default().extend(own_labels(valid, kind));
    metadata
}

fn user(valid: &ValidatedCluster, account: &Account, mut metadata: ObjectMeta) -> User {
    let Account { listener, type_, acls } = account.clone();
    metadata.annotations.get_or_insert_default().insert(names::LISTENER_ANNOTATION.into(), listener);
    let authorization = Authorization { type_: AuthorizationType::Simple, roles: Vec::new(), acls };
    let spec = UserSpec {
        cluster_ref: ClusterRef { name: valid.name.clone(), namespace: None },
        authentication: Authentication {
            type_,
            username: None,
            password: None,
            validity_days: None,
            renewal_days: None,
        },
        // Even without `spec.authorization`: after its removal, brokers check ACLs until they have restarted.
        authorization: Some(authorization),
        quotas: None,
        paused: None,
        template: None,
    };
    User { metadata, spec, status: None }
}
