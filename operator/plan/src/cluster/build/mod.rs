// SPDX-License-Identifier: Apache-2.0
//! Builds the Kubernetes objects of a valid Cluster. Does no I/O; the same input yields the same objects.

pub(crate) mod access;
mod broker_config;
pub(crate) mod disruption_budget;
mod http_service;
mod listener_security;
pub(crate) mod network_policy;
mod routes;
pub(crate) mod scheduling;
pub(crate) mod services;
pub(crate) mod stateful_set;
mod urgency;
mod volume_claim;
mod volume_reader;

use std::collections::BTreeMap;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim, Service, ServiceAccount};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::rbac::v1::{Role, RoleBinding};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use odradek_crds::names;

pub use access::secret;
pub use broker_config::{serves, settings_of};
pub use disruption_budget::disruption_budget;
pub use http_service::{ServiceObjects, deployment, http_service};
pub use network_policy::keep_former_ports;
pub use routes::{outdated_routes, routes};
pub use services::external_services;
pub use stateful_set::{VERSION_SOURCE, image_of, restarts_of, restore_of, secret_of, spec_hash, version_of};
pub(super) use stateful_set::{has_config, has_external_address, super_users_of_file, super_users_of_pod};
pub use volume_reader::volume_reader;

use super::ObservedCluster;
use super::http_service::ServiceKind;
use super::metadata::{labels, owned_metadata};
use super::resolved::{Broker, RestoreSource};
use super::validated::ValidatedCluster;

/// The objects of the whole Cluster.
#[derive(Clone, Debug, PartialEq)]
pub struct ClusterObjects {
    /// ServiceAccount of the brokers.
    pub service_account: ServiceAccount,
    /// The brokers' permissions for their Leases.
    pub role: Role,
    /// Gives the Role to the ServiceAccount.
    pub role_binding: RoleBinding,
    /// Limits the sources of connections to the brokers.
    pub network_policy: NetworkPolicy,
    /// Services for bootstrapping and for finding brokers.
    pub services: Vec<Service>,
}

/// The objects of a broker that are independent of a rollout.
#[derive(Clone, Debug, PartialEq)]
pub struct BrokerObjects {
    /// The advertised address.
    pub service: Service,
    /// The Lease that the broker holds while it runs.
    pub lease: Lease,
    /// The volume; `None` for ephemeral storage.
    pub volume_claim: Option<PersistentVolumeClaim>,
    /// What a rollout changes; `None` if its image or additions are unknown, since the spec was refused.
    pub workload: Option<Workload>,
}

/// The objects that a rollout changes for one broker after the other.
#[derive(Clone, Debug, PartialEq)]
pub struct Workload {
    /// Configuration file of the broker.
    pub config_map: ConfigMap,
    /// StatefulSet of the broker.
    pub stateful_set: StatefulSet,
}

/// Builds the objects of the whole Cluster.
pub fn cluster(valid: &ValidatedCluster) -> ClusterObjects {
    let account = names::service_account(&valid.name);
    let additions = valid.template.service_account.as_ref().and_then(|template| template.metadata.as_ref());
    ClusterObjects {
        service_account: access::service_account(owned_metadata(valid, account.clone(), additions)),
        role: access::role(valid),
        role_binding: access::role_binding(owned_metadata(valid, account, None)),
        network_policy: network_policy::network_policy(valid),
        services: services::cluster_services(valid),
    }
}

/// Builds the objects of a broker.
pub fn broker(valid: &ValidatedCluster, broker: &Broker) -> BrokerObjects {
    // A finished restore must not be the only reason for a restart, so it stays until the pod template changes anyway.
    let former = broker.former_restore.as_ref().and_then(|former| workload(valid, broker, Some(former)));
    let unchanged = former.filter(|former| spec_hash(&former.stateful_set) == broker.present_spec_hash.as_deref());
    BrokerObjects {
        service: services::broker_service(valid, broker.id),
        lease: access::broker_lease(valid, broker.id),
        volume_claim: volume_claim::volume_claim(valid, broker),
        workload: unchanged.or_else(|| workload(valid, broker, valid.restore.source.as_ref())),
    }
}

fn workload(valid: &ValidatedCluster, broker: &Broker, restore: Option<&RestoreSource>) -> Option<Workload> {
    let (image, additions) = (broker.image.as_ref()?, valid.pod_additions.of(broker.id)?);
    let config_map = broker_config::config_map(valid, broker, restore);
    let stateful_set = stateful_set::stateful_set(valid, broker, image, additions, &config_map, restore);
    Some(Workload { config_map, stateful_set })
}

/// Whether a broker has a pod that lacks only changes that can wait for a maintenance window.
pub(super) fn can_wait(valid: &ValidatedCluster, broker: &Broker, observed: &ObservedCluster) -> bool {
    // Dropping a finished restore is not urgent.
    let restores = std::iter::once(valid.restore.source.as_ref()).chain(broker.former_restore.as_ref().map(Some));
    let mut workloads = restores.filter_map(|restore| workload(valid, broker, restore));
    workloads.any(|desired| urgency::has_urgent_parts(broker.id, observed, &desired))
}

/// Selects the pods of all brokers.
fn cluster_selector(valid: &ValidatedCluster) -> BTreeMap<String, String> {
    [(names::CLUSTER_LABEL.to_owned(), valid.name.clone()), ("app.kubernetes.io/component".into(), "broker".into())]
        .into()
}

/// The label selector of all brokers' pods, as text.
pub fn pod_selector(valid: &ValidatedCluster) -> String {
    let labels = cluster_selector(valid);
    labels.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(",")
}

/// Selects the pod of a broker. Must not change, since the selector of a StatefulSet is immutable.
fn broker_selector(valid: &ValidatedCluster, id: i32) -> BTreeMap<String, String> {
    [(names::CLUSTER_LABEL.to_owned(), valid.name.clone()), (names::BROKER_ID.to_owned(), id.to_string())].into()
}

/// Selects the pods of an HTTP service. Must not change, since the selector of a Deployment is immutable.
fn service_selector(valid: &ValidatedCluster, kind: ServiceKind) -> BTreeMap<String, String> {
    [(kind.label().to_owned(), valid.name.clone())].into()
}

pub(crate) fn label_selector(labels: BTreeMap<String, String>) -> LabelSelector {
    LabelSelector { match_labels: Some(labels), ..LabelSelector::default() }
}
