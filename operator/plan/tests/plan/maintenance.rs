// SPDX-License-Identifier: Apache-2.0
//! Tests which restarts cannot wait for a maintenance window.

use k8s_openapi::api::core::v1::Pod;
use odradek_crds::{Cluster, names};
use odradek_plan::cluster::status::ReconcileReport;
use odradek_plan::cluster::{ObservedCluster, build, rollout};
use serde_json::json;

use crate::planned::{cluster, created, status_of, validated};

/// A Cluster with this listener. Its window is closed at the default time of [`ObservedCluster`], which is midnight.
fn with_listener(fields: &str) -> Cluster {
    cluster(&format!(
        "{{listeners: [{{name: web, port: 9094, {fields}}}], maintenance: {{windows: [{{start: '02:00', end: '04:00'}}]}}}}"
    ))
}

/// Gives a broker the objects of this spec, and a new pod if it `restarts`.
fn update(cluster: &Cluster, observed: &mut ObservedCluster, id: i32, restarts: bool) {
    let valid = validated(cluster, observed);
    let workload = build::broker(&valid, &valid.brokers[id as usize]).workload.unwrap();
    if restarts {
        let template = workload.stateful_set.spec.clone().unwrap().template;
        observed.pods.insert(id, Pod { metadata: template.metadata.unwrap(), spec: template.spec, status: None });
    }
    observed.config_maps.insert(id, workload.config_map);
    observed.stateful_sets.insert(id, workload.stateful_set);
}

fn running(cluster: &Cluster) -> ObservedCluster {
    let mut observed = created(cluster);
    (0..3).for_each(|id| update(cluster, &mut observed, id, true));
    observed
}

/// The brokers that can wait. Stores the status afterwards, as a reconciliation does.
fn can_wait(cluster: &mut Cluster, observed: &ObservedCluster) -> Vec<i32> {
    let found = rollout::brokers_that_can_wait(cluster, &validated(cluster, observed), observed);
    cluster.status = Some(status_of(cluster, &ReconcileReport { observed: observed.clone(), ..Default::default() }));
    Vec::from_iter(found)
}

#[test]
fn a_request_restarts_each_broker_once_without_a_window() {
    let mut cluster = with_listener("type: internal");
    let mut observed = running(&cluster);
    assert_eq!(can_wait(&mut cluster, &observed), [0, 1, 2]);
    cluster.metadata.annotations = Some([(names::RESTART_ANNOTATION.into(), "1".into())].into());
    assert!(can_wait(&mut cluster, &observed).is_empty());
    update(&cluster, &mut observed, 0, true);
    update(&cluster, &mut observed, 1, false);
    // A GitOps tool has removed the annotation.
    cluster.metadata.annotations = None;
    assert_eq!(can_wait(&mut cluster, &observed), [0]);
}

#[test]
fn a_change_of_a_protocol_waits_only_until_one_broker_has_it() {
    let mut observed = running(&with_listener("type: internal"));
    let mut cluster = with_listener("type: internal, tls: true");
    assert_eq!(can_wait(&mut cluster, &observed), [0, 1, 2]);
    update(&cluster, &mut observed, 0, false);
    assert_eq!(can_wait(&mut cluster, &observed), [0, 1, 2]);
    update(&cluster, &mut observed, 0, true);
    assert_eq!(can_wait(&mut cluster, &observed), [0]);
    update(&cluster, &mut observed, 1, true);
    update(&cluster, &mut observed, 2, false);
    assert_eq!(can_wait(&mut cluster, &observed), [0, 1]);
}

#[test]
fn the_first_and_each_later_address_of_a_load_balancer_reach_the_broker_at_once() {
    let mut cluster = with_listener("type: loadbalancer");
    cluster.metadata.generation = Some(1);
    let assign = |observed: &mut ObservedCluster, id: i32, ip: &str| {
        let service = json!({"status": {"loadBalancer": {"ingress": [{"ip": ip}]}}});
        observed.services.insert(names::external_service("c", "web", id), serde_json::from_value(service).unwrap());
    };
    let mut observed = running(&cluster);
    (0..3).for_each(|id| assign(&mut observed, id, &format!("192.0.2.{id}")));
    assert!(can_wait(&mut cluster, &observed).is_empty());
    (0..3).for_each(|id| update(&cluster, &mut observed, id, true));
    assert_eq!(can_wait(&mut cluster, &observed), [0, 1, 2]);
    assign(&mut observed, 1, "192.0.2.99");
    assert_eq!(can_wait(&mut cluster, &observed), [0, 2]);
    update(&cluster, &mut observed, 1, false);
    assert_eq!(can_wait(&mut cluster, &observed), [0, 2]);
    update(&cluster, &mut observed, 1, true);
    assert_eq!(can_wait(&mut cluster, &observed), [0, 1, 2]);
}
