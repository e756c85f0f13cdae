// SPDX-License-Identifier: Apache-2.0
//! Running Clusters, and what the planner derives for their HTTP services.

use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::PodSpec;
use odradek_crds::Cluster;
use odradek_plan::cluster::ObservedCluster;
use odradek_plan::cluster::build::{self, ServiceObjects};
use odradek_plan::cluster::http_service::ServiceKind;
use odradek_plan::cluster::service_step::{self, Step};
use odradek_plan::cluster::status::ReconcileReport;
use odradek_plan::conditions::NewCondition;

use crate::planned::{cluster, created, status_of, validated};

pub(crate) const OPEN: &str = "{name: open, port: 9092, type: internal}";
pub(crate) const CLEAR: &str = "{name: clear, port: 9093, type: internal, authentication: {type: scram-sha-512}}";
pub(crate) const SCRAM: &str =
    "{name: scram, port: 9094, type: internal, tls: true, authentication: {type: scram-sha-512}}";
pub(crate) const OUTSIDE: &str =
    "{name: outside, port: 9095, type: nodeport, tls: true, authentication: {type: scram-sha-512}}";
pub(crate) const MACHINES: &str =
    "{name: machines, port: 9096, type: internal, tls: true, authentication: {type: tls}}";
pub(crate) const TOKENS: &str = "{name: tokens, port: 9097, type: internal, tls: true, authentication: {type: oauth,
    oauth: {jwksUri: 'https://id.example/keys', issuer: 'https://id.example', audience: [kafka]}}}";

/// A Cluster with these listeners and further fields, whose status has the addresses of the listeners.
pub(crate) fn running(listeners: &[&str], fields: &str) -> Cluster {
    let mut cluster = cluster(&format!("{{listeners: [{}], {fields}}}", listeners.join(", ")));
    let mut report = ReconcileReport { observed: created(&cluster), ..ReconcileReport::default() };
    report.certificates.authority = vec!["-CA-\nA\n".into()];
    let mut status = status_of(&cluster, &report);
    for listener in &mut status.listeners {
        if listener.bootstrap_servers.is_empty() {
            listener.bootstrap_servers = "192.0.2.1:30000".into();
        }
    }
    status.version = Some(env!("CARGO_PKG_VERSION").into());
    cluster.status = Some(status);
    cluster
}

pub(crate) fn text(condition: &NewCondition) -> String {
    format!("{}/{}: {}", condition.status.as_str(), condition.reason, condition.message)
}

/// The next step as text.
pub(crate) fn step(kind: ServiceKind, cluster: &Cluster, observed: &ObservedCluster) -> String {
    match service_step::step(kind, cluster, &validated(cluster, observed), observed) {
        Step::Write(_, listeners) => format!("Write {}", listeners.callers.name),
        Step::Report(condition) => text(&condition),
        other => format!("{other:?}"),
    }
}

pub(crate) fn with_peers(listener: &str) -> String {
    listener.replacen('{', "{networkPolicyPeers: [{podSelector: {matchLabels: {a: b}}}], ", 1)
}

/// All objects of a service.
pub(crate) struct Built {
    pub(crate) objects: ServiceObjects,
    pub(crate) deployment: Deployment,
}

impl Built {
    pub(crate) fn of(kind: ServiceKind, cluster: &Cluster) -> Self {
        let observed = created(cluster);
        let valid = validated(cluster, &observed);
        match service_step::step(kind, cluster, &valid, &observed) {
            Step::Write(service, listeners) => Self {
                objects: build::http_service(&valid, service, &listeners),
                deployment: build::deployment(&valid, service, &listeners, None),
            },
            other => panic!("{other:?}"),
        }
    }

    pub(crate) fn pod(&self) -> &PodSpec {
        self.deployment.spec.as_ref().unwrap().template.spec.as_ref().unwrap()
    }

    pub(crate) fn arguments(&self) -> String {
        self.pod().containers[0].args.as_ref().unwrap().join(" ")
    }
}
