// SPDX-License-Identifier: Apache-2.0
//! Tests of the objects and the status of Clusters with clients outside of Kubernetes.

use k8s_openapi::api::apps::v1::StatefulSet;
use odradek_crds::Cluster;
use serde_json::{Value, json};

use super::*;
use crate::cluster::build::{self, Workload};
use crate::cluster::operator_settings::OperatorSettings;
use crate::cluster::status::{ReconcileReport, status};
use crate::cluster::validate;
use crate::cluster::validated::ValidatedCluster;
use crate::conditions;

fn cluster(listeners: &Value) -> Cluster {
    serde_json::from_value(json!({
        "apiVersion": "odradek.dev/v1alpha1", "kind": "Cluster",
        "metadata": {"name": "c", "namespace": "shop", "uid": "6f0f9d3c-8a55-4f2e-9f0b-1b1d8f3c2a10"},
        "spec": {
            "version": env!("CARGO_PKG_VERSION"), "replicas": 2, "storage": {"type": "ephemeral"},
            "listeners": listeners,
        },
    }))
    .unwrap()
}

fn validated(cluster: &Cluster, observed: &ObservedCluster) -> ValidatedCluster {
    validate::validate(cluster, observed, &OperatorSettings::for_tests())
}

/// Creates the Services, with node ports from 31000 on, as the API server does.
fn create_services(cluster: &Cluster, observed: &mut ObservedCluster) {
    for (port, mut service) in (31000..).zip(build::external_services(&validated(cluster, observed), observed)) {
        service.spec.as_mut().unwrap().ports.as_mut().unwrap()[0].node_port = Some(port);
        observed.services.insert(service.name_any(), service);
    }
}

fn set_ingress(observed: &mut ObservedCluster, service: &str, ingress: &Value) {
    let status = json!({"loadBalancer": {"ingress": ingress}});
    observed.services.get_mut(service).unwrap().status = serde_json::from_value(status).unwrap();
}

fn workload(cluster: &Cluster, observed: &ObservedCluster, broker: usize) -> Workload {
    let valid = validated(cluster, observed);
    build::broker(&valid, &valid.brokers[broker]).workload.unwrap()
}

fn advertised(workload: &Workload) -> Vec<String> {
    let file = &workload.config_map.data.as_ref().unwrap()["broker.yaml"];
    let lines = file.lines().filter_map(|line| line.trim().strip_prefix("advertised: "));
    lines.map(|address| address.trim_matches(['\'', '"']).to_owned()).collect()
}

fn has_node_ip(stateful_set: &StatefulSet) -> bool {
    serde_json::to_string(stateful_set).unwrap().contains("status.hostIP")
}

const PRIVATE: &str = "c-0.shop.svc:9090";

#[test]
fn a_broker_advertises_a_node_port_once_it_is_allocated() {
    let mut with_nodes = cluster(&json!([
        {"name": "plain", "port": 9092, "type": "internal"},
        {"name": "nodes", "port": 9094, "type": "nodeport"},
    ]));
    let mut observed = ObservedCluster::default();
    let before = workload(&with_nodes, &observed, 0);
    assert_eq!(advertised(&before), ["c-0.shop.svc:9092", PRIVATE]);
    let without = cluster(&json!([{"name": "plain", "port": 9092, "type": "internal"}]));
    assert_eq!(before, workload(&without, &observed, 0), "no broker restarts before the port is known");

    create_services(&with_nodes, &mut observed);
    let after = workload(&with_nodes, &observed, 0);
    assert_eq!(advertised(&after), ["c-0.shop.svc:9092", "${NODE_IP}:31001", PRIVATE]);
    assert!(has_node_ip(&after.stateful_set) && !has_node_ip(&before.stateful_set));

    let template = json!({"advertisedHostTemplate": "b{nodeId}.example.com"});
    with_nodes.spec.listeners[1].configuration = serde_json::from_value(template).unwrap();
    let named = workload(&with_nodes, &observed, 0);
    assert_eq!(advertised(&named)[1], "b0.example.com:31001");
    assert!(!has_node_ip(&named.stateful_set));
}

#[test]
fn a_load_balancer_without_an_address_delays_and_restarts_no_broker() {
    let mut cluster = cluster(&json!([{"name": "web", "port": 9094, "type": "loadbalancer"}]));
    let mut observed = ObservedCluster::default();
    create_services(&cluster, &mut observed);
    assert_eq!(advertised(&workload(&cluster, &observed, 0)), [PRIVATE]);
    let both = json!([{"ip": "2001:db8::1"}, {"ip": "192.0.2.1"}]);
    set_ingress(&mut observed, "c-web-0-external", &both);
    let known = workload(&cluster, &observed, 0);
    assert_eq!(advertised(&known), ["192.0.2.1:9094", PRIVATE]);
    assert_eq!(advertised(&workload(&cluster, &observed, 1)).len(), 1);

    observed.config_maps.insert(0, known.config_map.clone());
    set_ingress(&mut observed, "c-web-0-external", &json!([]));
    assert_eq!(workload(&cluster, &observed, 0), known, "the address is lost for a moment");
    set_ingress(&mut observed, "c-web-0-external", &json!([{"ip": "2001:db8::1"}]));
    assert_eq!(advertised(&workload(&cluster, &observed, 0))[0], "[2001:db8::1]:9094");
    let template = json!({"advertisedHostTemplate": "b{nodeId}.example.com"});
    cluster.spec.listeners[0].configuration = serde_json::from_value(template).unwrap();
    assert_eq!(advertised(&workload(&cluster, &observed, 1))[0], "b1.example.com:9094");
}

#[test]
fn the_status_names_the_services_without_an_address() {
    let cluster = cluster(&json!([{"name": "web", "port": 9094, "type": "loadbalancer"}]));
    let mut report = ReconcileReport::default();
    create_services(&cluster, &mut report.observed);
    let now = k8s_openapi::apimachinery::pkg::apis::meta::v1::Time(k8s_openapi::jiff::Timestamp::UNIX_EPOCH);
    let written = |report: &ReconcileReport| status(&cluster, &validated(&cluster, &report.observed), report, &now);
    for (service, host) in [("c-web-0-external", "a.example"), ("c-web-bootstrap-external", "b.example")] {
        set_ingress(&mut report.observed, service, &json!([{"hostname": host}]));
    }
    let found = written(&report);
    let blocked_by = found.listeners[0].blocked_by.clone().unwrap();
    assert!(blocked_by.starts_with("waiting for the load balancer of Service c-web-1-external;"), "{blocked_by}");
    let condition = conditions::find(&found.conditions, "ListenersReady").unwrap();
    assert_eq!((&*condition.status, &*condition.reason), ("False", "WaitingForAddress"));
    assert_eq!(condition.message, format!("listener web: {blocked_by}"));
    assert_eq!(found.listeners[0].bootstrap_servers, "b.example:9094");
    assert_eq!(found.listeners[0].addresses, [ListenerAddress { host: "a.example".into(), port: 9094 }]);

    set_ingress(&mut report.observed, "c-web-1-external", &json!([{"hostname": "c.example"}]));
    let found = written(&report);
    assert_eq!(conditions::find(&found.conditions, "ListenersReady").unwrap().status, "True");
    assert_eq!((found.listeners[0].addresses.len(), &found.listeners[0].blocked_by), (2, &None));
}

#[test]
fn clients_find_at_most_three_nodes_with_brokers() {
    let cluster = cluster(&json!([{"name": "nodes", "port": 9094, "type": "nodeport"}]));
    let mut observed = ObservedCluster::default();
    create_services(&cluster, &mut observed);
    let listeners = &cluster.spec.listeners;
    let servers = |observed: &ObservedCluster, previous: &str| {
        ExternalAddresses { cluster: "c", listeners, observed }.bootstrap_servers(
            &listeners[0],
            &[0, 1, 2, 3, 4],
            previous,
        )
    };
    assert_eq!(servers(&observed, ""), "");
    for (broker, node) in (0..).zip(["10.0.0.4", "10.0.0.2", "10.0.0.2", "10.0.0.3", "10.0.0.1"]) {
        observed.pods.insert(broker, serde_json::from_value(json!({"status": {"hostIP": node}})).unwrap());
    }
    let all = "10.0.0.1:31000,10.0.0.2:31000,10.0.0.3:31000";
    assert_eq!(servers(&observed, "10.0.0.9:31000"), all);
    observed.pods.insert(4, Pod::default());
    assert_eq!(servers(&observed, all), all, "a restart of a broker changes nothing");
    let without = "10.0.0.2:31000,10.0.0.3:31000,10.0.0.4:31000";
    assert_eq!(servers(&observed, "10.0.0.9:31000"), without, "all of them are gone");
    assert_eq!(servers(&observed, "10.0.0.1:31001"), without, "another port");
}

#[test]
fn certificates_have_the_names_of_load_balancers() {
    let names = json!({"bootstrap": {"alternativeNames": ["kafka.example.com"]}});
    let cluster = cluster(&json!([
        {"name": "web", "port": 9094, "type": "loadbalancer", "tls": true, "configuration": names},
        {"name": "open", "port": 9095, "type": "loadbalancer"},
    ]));
    let mut observed = ObservedCluster::default();
    create_services(&cluster, &mut observed);
    set_ingress(&mut observed, "c-web-0-external", &json!([{"hostname": "a.example"}, {"ip": "2001:DB8::1"}]));
    set_ingress(&mut observed, "c-web-bootstrap-external", &json!([{"hostname": "b.example"}]));
    set_ingress(&mut observed, "c-open-0-external", &json!([{"hostname": "open.example"}]));
    let valid = validated(&cluster, &observed);
    assert_eq!(valid.external_hosts, ["b.example", "kafka.example.com"].map(str::to_owned).into());
    assert_eq!(valid.brokers[0].external_hosts, ["2001:db8::1", "a.example"].map(str::to_owned).into());
    assert!(valid.brokers[1].external_hosts.is_empty());
}

#[test]
fn services_are_deleted_with_their_listener_or_broker_and_for_another_class() {
    let mut cluster = cluster(&json!([
        {"name": "web", "port": 9094, "type": "loadbalancer"},
        {"name": "nodes", "port": 9095, "type": "nodeport"},
    ]));
    let mut observed = ObservedCluster::default();
    create_services(&cluster, &mut observed);
    let outdated = |cluster: &Cluster, observed: &ObservedCluster| -> Vec<String> {
        let desired = build::external_services(&validated(cluster, observed), observed);
        outdated_services(observed, &desired, &cluster.spec.listeners).into_iter().map(ResourceExt::name_any).collect()
    };
    assert_eq!(outdated(&cluster, &observed), Vec::<String>::new());
    // A removed listener keeps its Services until its last broker has restarted.
    let mut without = cluster.clone();
    without.spec.listeners.pop();
    let container =
        json!({"name": crate::cluster::pod::CONTAINER, "ports": [{"name": "nodes", "containerPort": 9095}]});
    observed
        .pods
        .insert(0, serde_json::from_value(json!({"metadata": {}, "spec": {"containers": [container]}})).unwrap());
    assert_eq!(outdated(&without, &observed), Vec::<String>::new());
    observed.pods.clear();
    assert_eq!(outdated(&without, &observed).len(), 3);
    // A webhook of the cloud has chosen a class.
    observed.services.get_mut("c-web-0-external").unwrap().spec.as_mut().unwrap().load_balancer_class =
        Some("cloud".into());
    assert_eq!(outdated(&cluster, &observed), Vec::<String>::new());
    cluster.spec.replicas = 1;
    assert_eq!(outdated(&cluster, &observed), ["c-nodes-1-external", "c-web-1-external"]);
    cluster.spec.replicas = 2;
    cluster.spec.listeners[0].configuration = serde_json::from_value(json!({"class": "cloud"})).unwrap();
    assert_eq!(outdated(&cluster, &observed), ["c-web-1-external", "c-web-bootstrap-external"]);
    cluster.spec.listeners[0].type_ = ListenerType::NodePort;
    assert_eq!(outdated(&cluster, &observed), Vec::<String>::new(), "the type changes in place");
    cluster.spec.listeners.remove(1);
    assert_eq!(outdated(&cluster, &observed).len(), 3);
}
