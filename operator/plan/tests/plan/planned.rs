// SPDX-License-Identifier: Apache-2.0
//! Clusters from YAML, and the objects and the status that the planner derives from them.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use odradek_crds::{Cluster, ClusterStatus};
use odradek_plan::cluster::omitted::OmittedKinds;
use odradek_plan::cluster::operator_settings::OperatorSettings;
use odradek_plan::cluster::status::{self, ReconcileReport};
use odradek_plan::cluster::validated::ValidatedCluster;
use odradek_plan::cluster::{ObservedCluster, build, validate};
use odradek_plan::conditions;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

/// Parses YAML by way of JSON, as the API server does.
pub(crate) fn yaml<T: DeserializeOwned>(text: &str) -> T {
    let one_line = text.replace('\n', " ");
    serde_json::from_value(serde_yaml::from_str::<Value>(&one_line).unwrap()).unwrap()
}

/// The Cluster `c` with three brokers, and these fields in its spec.
pub(crate) fn cluster(spec: &str) -> Cluster {
    let mut cluster: Value = yaml(
        "{apiVersion: odradek.dev/v1alpha1, kind: Cluster,
          metadata: {name: c, namespace: shop, uid: 6f0f9d3c-8a55-4f2e-9f0b-1b1d8f3c2a10},
          spec: {replicas: 3, listeners: [{name: plain, port: 9092, type: internal}],
                 storage: {type: persistent-claim, volumes: [{id: 0, size: 1Gi}]}}}",
    );
    cluster["spec"].as_object_mut().unwrap().extend(yaml::<Map<String, Value>>(spec));
    serde_json::from_value(cluster).unwrap()
}

pub(crate) fn settings() -> OperatorSettings {
    OperatorSettings {
        version: env!("CARGO_PKG_VERSION").into(),
        repository: "r".into(),
        console_repository: "registry.example/odradek".into(),
        connect_repository: "apache/kafka".into(),
        pull_policy: None,
        namespace: "odradek-system".into(),
        assigns_users: false,
        omitted: OmittedKinds::default(),
    }
}

pub(crate) fn validated(cluster: &Cluster, observed: &ObservedCluster) -> ValidatedCluster {
    validate::validate(cluster, observed, &settings())
}

/// The objects of the brokers after the first reconciliation.
pub(crate) fn created(cluster: &Cluster) -> ObservedCluster {
    let mut observed = ObservedCluster::default();
    let valid = validated(cluster, &observed);
    assert_eq!(valid.errors, []);
    for broker in &valid.brokers {
        let objects = build::broker(&valid, broker);
        let workload = objects.workload.unwrap();
        observed.volume_claims.insert(broker.id, objects.volume_claim.unwrap());
        observed.broker_leases.insert(broker.id, objects.lease);
        observed.config_maps.insert(broker.id, workload.config_map);
        observed.stateful_sets.insert(broker.id, workload.stateful_set);
    }
    observed
}

pub(crate) fn status_of(cluster: &Cluster, report: &ReconcileReport) -> ClusterStatus {
    status::status(cluster, &validated(cluster, &report.observed), report, &Time(Timestamp::now()))
}

/// `status/reason: message` of a condition.
pub(crate) fn condition(status: &ClusterStatus, type_: &str) -> Option<String> {
    let found = conditions::find(&status.conditions, type_)?;
    Some(format!("{}/{}: {}", found.status, found.reason, found.message))
}
