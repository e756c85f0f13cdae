// SPDX-License-Identifier: Apache-2.0
//! Builds the objects of a Connect that depend only on its name.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Service, ServiceAccount, ServiceSpec};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube_core::ResourceExt;
use odradek_crds::{Connect, names};

use crate::OPERATOR;
use crate::client_pod::owner;
use crate::cluster::build::{access, disruption_budget, network_policy, services};
use crate::ownership::Ownership;

/// Tells the pods of the StatefulSet from the canary.
pub(super) const COMPONENT_LABEL: &str = "app.kubernetes.io/component";

/// Recognizes the objects of a Connect, also after a restore.
pub fn ownership(connect: &Connect) -> Ownership {
    Ownership::ControlledOrLabelled(owner(connect), names::CONNECT_LABEL)
}

/// Names of the Secrets that the operator provides: that of the User, and that of the REST API.
pub fn own_secrets(connect: &Connect) -> [String; 2] {
    [names::connect(&connect.name_any()), names::connect_rest_secret(&connect.name_any())]
}

/// Selects all pods, also the canary.
pub(super) fn all_pods(connect: &Connect) -> BTreeMap<String, String> {
    [(names::CONNECT_LABEL.to_owned(), connect.name_any())].into()
}

/// Selects the pods of the StatefulSet.
pub(super) fn worker_pods(connect: &Connect) -> BTreeMap<String, String> {
    all_pods(connect).into_iter().chain([(COMPONENT_LABEL.to_owned(), "worker".to_owned())]).collect()
}

pub(super) fn labels(connect: &Connect) -> BTreeMap<String, String> {
    let name = connect.name_any();
    let standard = [("name", "odradek-connect"), ("instance", &name), ("managed-by", OPERATOR)]
        .map(|(label, value)| (format!("app.kubernetes.io/{label}"), value.to_owned()));
    all_pods(connect).into_iter().chain(standard).collect()
}

pub(super) fn metadata(connect: &Connect) -> ObjectMeta {
    ObjectMeta {
        name: Some(names::connect(&connect.name_any())),
        namespace: connect.namespace(),
        labels: Some(labels(connect)),
        owner_references: Some(vec![owner(connect)]),
        ..ObjectMeta::default()
    }
}

/// Gives each pod its DNS name. A worker may lead the group before it is ready.
pub fn service(connect: &Connect) -> Service {
    let spec = ServiceSpec {
        cluster_ip: Some("None".into()),
        publish_not_ready_addresses: Some(true),
        ports: Some(vec![services::port("https", names::CONNECT_PORT)]),
        selector: Some(all_pods(connect)),
        ..ServiceSpec::default()
    };
    Service { metadata: metadata(connect), spec: Some(spec), status: None }
}

/// The identity of the pods. It has no permissions.
pub fn service_account(connect: &Connect) -> ServiceAccount {
    access::service_account(metadata(connect))
}

/// Only the workers and the operator reach the pods.
pub fn policy(connect: &Connect, operator_namespace: &str) -> NetworkPolicy {
    let peers = vec![network_policy::pods(all_pods(connect)), network_policy::operator(operator_namespace)];
    network_policy::policy(metadata(connect), all_pods(connect), vec![(names::CONNECT_PORT, peers)])
}

/// A drain evicts one worker at a time.
pub fn budget(connect: &Connect) -> PodDisruptionBudget {
    disruption_budget::one_at_a_time(metadata(connect), worker_pods(connect))
}
