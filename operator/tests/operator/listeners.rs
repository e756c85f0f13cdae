// SPDX-License-Identifier: Apache-2.0
//! Tests of listeners for clients outside of Kubernetes, with a real API server. It allocates the node ports; the test
//! writes the addresses of load balancers, like the controller of a cloud.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ConfigMap, Pod, Secret, Service};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use kube::ResourceExt;
use kube::api::{DeleteParams, Patch, PatchParams, PostParams};
use odradek_crds::Cluster;
use odradek_crds::cluster::ListenerAddress;
use odradek_e2e::certificates::Authority;
use odradek_e2e::control_plane::ControlPlaneOptions;
use odradek_plan::certificates::Certificate;
use odradek_plan::cluster::certificates::{text_of, tls_identity};
use serde_json::{Value, json};

use crate::scenario::scenario;
use crate::support::{TestEnvironment, cluster_condition, condition, small_cluster, start_api_server};

const BROKER: &str = "c-web-0-external";
const BOOTSTRAP: &str = "c-web-bootstrap-external";

#[tokio::test]
#[ignore = "needs an API server: make test-all"]
async fn listeners_outside_of_kubernetes() {
    let (_plane, client) = start_api_server(ControlPlaneOptions::default().with_garbage_collection()).await;
    let test = TestEnvironment::new(&client, "outside").await;
    let web = ", {name: web, port: 9094, type: nodeport, tls: true}]";
    test.create::<Cluster>(&small_cluster("c").replace("type: internal}]", &format!("type: internal}}{web}"))).await;
    scenario!(a_node_port_is_advertised_from_the_first_start_on(&test));
    scenario!(a_load_balancer_is_advertised_once_it_has_an_address(&test));
    scenario!(another_class_replaces_the_services_which_go_with_the_listener(&test));

    let test = test.beside("fixed").await;
    test.create::<Cluster>(&small_cluster("c").replace("type: internal}]", &format!("type: internal}}{web}"))).await;
    scenario!(node_ports_can_be_fixed_and_released(&test));
    scenario!(no_pod_template_needs_a_copy_that_the_secret_lacks(&test));
    scenario!(an_own_certificate_and_peers_reach_the_objects(&test));
}

async fn node_port(test: &TestEnvironment, service: &str) -> i32 {
    let service = test.api::<Service>().get(service).await.unwrap();
    service.spec.unwrap().ports.unwrap()[0].node_port.unwrap()
}

pub(crate) async fn configuration_file(test: &TestEnvironment) -> String {
    test.api::<ConfigMap>().get("c-0").await.unwrap().data.unwrap()["broker.yaml"].clone()
}

pub(crate) async fn certified_hosts(test: &TestEnvironment) -> std::collections::BTreeSet<String> {
    let secret = test.api::<Secret>().get("c-0-tls").await.unwrap();
    Certificate::parse_all(&tls_identity(&secret).unwrap().certificate).unwrap().remove(0).hosts
}

/// Changes the second listener.
pub(crate) async fn change_listener(test: &TestEnvironment, change: Value) {
    let mut listeners = serde_json::to_value(test.cluster("c").await.spec.listeners).unwrap();
    listeners[1].as_object_mut().unwrap().extend(change.as_object().unwrap().clone());
    patch_listeners(test, listeners).await;
}

pub(crate) async fn patch_listeners(test: &TestEnvironment, listeners: Value) {
    let patch = Patch::Merge(json!({"spec": {"listeners": listeners}}));
    test.api::<Cluster>().patch("c", &PatchParams::default(), &patch).await.unwrap();
    test.reconcile("c").await;
}

/// Allows a change of type or class, as for a listener that has no bootstrap address yet.
async fn forget_addresses(test: &TestEnvironment) {
    let patch = Patch::Merge(json!({"status": {"listeners": null}}));
    test.api::<Cluster>().patch_status("c", &PatchParams::default(), &patch).await.unwrap();
}

async fn move_pod(test: &TestEnvironment, node: &str) {
    let status = Patch::Merge(json!({"status": {"hostIP": node, "hostIPs": [{"ip": node}]}}));
    test.api::<Pod>().patch_status("c-0-0", &PatchParams::default(), &status).await.unwrap();
    test.reconcile("c").await;
}

async fn a_node_port_is_advertised_from_the_first_start_on(test: &TestEnvironment) {
    test.reconcile("c").await;
    let (port, bootstrap_port) = (node_port(test, BROKER).await, node_port(test, BOOTSTRAP).await);
    let file = configuration_file(test).await;
    assert!(file.contains(&format!("${{NODE_IP}}:{port}")), "{file}");
    let stateful_set = test.api::<StatefulSet>().get("c-0").await.unwrap();

    test.start_fake_pod("c").await;
    test.kafka.serve(&test.namespace, "c");
    for node in ["192.0.2.7", "192.0.2.8"] {
        move_pod(test, node).await;
        let cluster = test.cluster("c").await;
        assert_eq!(cluster_condition(&cluster, "Ready"), "True/Reconciled");
        let listener = &cluster.status.unwrap().listeners[1];
        assert_eq!(listener.bootstrap_servers, format!("{node}:{bootstrap_port}"));
        assert_eq!(listener.addresses, [ListenerAddress { host: node.into(), port }]);
        assert!(certified_hosts(test).await.contains(node), "at once");
    }
    assert_eq!(
        test.api::<StatefulSet>().get("c-0").await.unwrap().metadata.generation,
        stateful_set.metadata.generation
    );

    let writes = test.context.metrics.write_count("Cluster");
    test.reconcile("c").await;
    assert_eq!(test.context.metrics.write_count("Cluster"), writes, "nothing is written again");
    // Another field of the Services changes, and the ports stay.
    let annotated = json!({"spec": {"template": {"service": {"metadata": {"annotations": {"team": "web"}}}}}});
    test.api::<Cluster>().patch("c", &PatchParams::default(), &Patch::Merge(annotated)).await.unwrap();
    test.reconcile("c").await;
    assert_eq!(test.api::<Service>().get(BROKER).await.unwrap().annotations()["team"], "web");
    assert_eq!(node_port(test, BROKER).await, port);
}

async fn assign_address(test: &TestEnvironment, service: &str, host: &str) {
    let status = Patch::Merge(json!({"status": {"loadBalancer": {"ingress": [{"hostname": host}]}}}));
    test.api::<Service>().patch_status(service, &PatchParams::default(), &status).await.unwrap();
}

async fn a_load_balancer_is_advertised_once_it_has_an_address(test: &TestEnvironment) {
    let before = configuration_file(test).await;
    forget_addresses(test).await;
    change_listener(
        test,
        json!({"type": "loadbalancer", "configuration": {"loadBalancerSourceRanges": ["192.0.2.0/24"]}}),
    )
    .await;
    let service = test.api::<Service>().get(BROKER).await.unwrap().spec.unwrap();
    assert_eq!(service.type_.as_deref(), Some("LoadBalancer"));
    assert_eq!(service.load_balancer_source_ranges.unwrap(), ["192.0.2.0/24"]);
    let cluster = test.cluster("c").await;
    assert_eq!(cluster_condition(&cluster, "Ready"), "False/WaitingForAddress");
    assert_eq!(cluster_condition(&cluster, "Available"), "True/PartitionsOnline");
    let status = cluster.status.unwrap();
    let message = &condition(&status.conditions, "Ready").message;
    assert!(message.contains(BROKER) && message.contains(BOOTSTRAP), "{message}");
    assert_eq!(configuration_file(test).await, before, "no broker restarts yet");

    assign_address(test, BROKER, "b0.example.com").await;
    assign_address(test, BOOTSTRAP, "kafka.example.com").await;
    test.reconcile("c").await;
    assert!(configuration_file(test).await.contains("advertised: b0.example.com:9094"));
    let hosts = certified_hosts(test).await;
    assert!(hosts.contains("b0.example.com") && hosts.contains("kafka.example.com"), "{hosts:?}");
    test.update_fake_stateful_set_status("c").await;
    test.reconcile("c").await;
    test.until_deleted::<Pod>("c-0-0").await;
    test.start_fake_pod("c").await;
    let cluster = test.reconciled("c").await;
    assert_eq!(cluster_condition(&cluster, "Ready"), "True/Reconciled");
    let listener = &cluster.status.unwrap().listeners[1];
    assert_eq!((&*listener.bootstrap_servers, &listener.blocked_by), ("kafka.example.com:9094", &None));
    assert_eq!(listener.addresses, [ListenerAddress { host: "b0.example.com".into(), port: 9094 }]);
}

async fn another_class_replaces_the_services_which_go_with_the_listener(test: &TestEnvironment) {
    let services = test.api::<Service>();
    let before = services.get(BROKER).await.unwrap().uid();
    for (field, value) in [("type", json!("internal")), ("configuration", json!({"class": "example.com/a"}))] {
        let mut listener = json!({"name": "web", "port": 9094, "type": "loadbalancer"});
        listener[field] = value;
        let patch = Patch::Merge(json!({"spec": {"listeners": [listener]}}));
        let error = test.api::<Cluster>().patch("c", &PatchParams::default(), &patch).await.unwrap_err().to_string();
        assert!(error.contains("type and class of a listener cannot change"), "{field}: {error}");
    }
    forget_addresses(test).await;
    for class in ["example.com/a", "example.com/b"] {
        change_listener(test, json!({"configuration": {"class": class}})).await;
        test.reconcile("c").await;
        let live = services.get(BROKER).await.unwrap();
        assert_ne!(live.uid(), before);
        assert_eq!(live.spec.unwrap().load_balancer_class.as_deref(), Some(class));
    }
    assert!(configuration_file(test).await.contains("b0.example.com:9094"), "until the new address is known");
    // Without a class the present one stays, since the API server refuses to remove it.
    change_listener(test, json!({"configuration": null})).await;
    assert_eq!(cluster_condition(&test.cluster("c").await, "ConfigurationApplied"), "True/Applied");
    change_listener(test, json!({"type": "nodeport"})).await;
    let live = services.get(BROKER).await.unwrap().spec.unwrap();
    assert_eq!((live.type_.as_deref(), live.load_balancer_class), (Some("NodePort"), None));
    forget_addresses(test).await;
    change_listener(test, json!({"type": "internal"})).await;
    assert!(services.get_opt(BROKER).await.unwrap().is_none() && services.get_opt(BOOTSTRAP).await.unwrap().is_none());
    assert!(configuration_file(test).await.contains("advertised: c-0.outside.svc:9094"));
}

async fn node_ports_can_be_fixed_and_released(test: &TestEnvironment) {
    let ports = async || {
        let ports = test.api::<Service>().get(BROKER).await.unwrap().spec.unwrap().ports.unwrap();
        ports.iter().map(|port| port.node_port.unwrap()).collect::<Vec<_>>()
    };
    test.reconcile("c").await;
    let chosen = node_port(test, BROKER).await;
    // Kubernetes chooses the lowest ports of the range last.
    let broker = json!({"broker": 0, "nodePort": 30020, "annotations": {"dns": "b0"}});
    let fixed = json!({"bootstrap": {"nodePort": 30010}, "brokers": [broker]});
    change_listener(test, json!({"configuration": fixed})).await;
    let conditions = test.cluster("c").await.status.unwrap().conditions;
    assert_eq!((node_port(test, BOOTSTRAP).await, ports().await), (30010, vec![30020, chosen]), "{conditions:#?}");
    assert_eq!(test.api::<Service>().get(BROKER).await.unwrap().annotations()["dns"], "b0");
    assert!(configuration_file(test).await.contains("${NODE_IP}:30020"));
    test.reconcile("c").await;
    assert_eq!(ports().await, [30020]);

    change_listener(test, json!({"configuration": {"brokers": [{"broker": 0, "nodePort": 30010}]}})).await;
    let status = test.cluster("c").await.status.unwrap();
    let message = &condition(&status.conditions, "Stalled").message;
    assert!(message.contains(BROKER) && message.contains("already allocated"), "{message}");
    change_listener(test, json!({"configuration": null})).await;
    assert_eq!(cluster_condition(&test.cluster("c").await, "ConfigurationApplied"), "True/Applied");
    assert_eq!((node_port(test, BOOTSTRAP).await, ports().await), (30010, vec![30020]));
    assert!(!test.api::<Service>().get(BROKER).await.unwrap().annotations().contains_key("dns"));
}

async fn no_pod_template_needs_a_copy_that_the_secret_lacks(test: &TestEnvironment) {
    let generation = async || test.api::<StatefulSet>().get("c-0").await.unwrap().metadata.generation;
    let before = (generation().await, configuration_file(test).await);
    let secrets = test.api::<Secret>();
    let mut authority = secrets.get("c-cluster-ca").await.unwrap();
    secrets.delete("c-cluster-ca", &DeleteParams::default()).await.unwrap();
    change_listener(test, json!({"configuration": {"brokerCertChainAndKey": {"secretName": "first"}}})).await;
    assert_eq!(cluster_condition(&test.cluster("c").await, "Stalled"), "True/InvalidAuthority");
    assert_eq!((generation().await, configuration_file(test).await), before);

    (authority.metadata.resource_version, authority.metadata.uid) = (None, None);
    secrets.create(&PostParams::default(), &authority).await.unwrap();
    test.reconcile("c").await;
    assert_ne!(generation().await, before.0);
}

async fn an_own_certificate_and_peers_reach_the_objects(test: &TestEnvironment) {
    let own = |secret: &str| json!({"configuration": {"brokerCertChainAndKey": {"secretName": secret}}});
    change_listener(test, own("first")).await;
    assert_eq!(cluster_condition(&test.cluster("c").await, "Stalled"), "True/InvalidListenerCertificate");
    assert!(configuration_file(test).await.contains("/listener-web.crt"));
    let generation = async || test.api::<StatefulSet>().get("c-0").await.unwrap().metadata.generation;
    let before = generation().await;
    let authority = Authority::generate().unwrap();
    for name in ["first", "second"] {
        let identity = authority.server(name, &["kafka.example.com".into()]).unwrap();
        let files =
            json!({"tls.crt": identity.certificate, "tls.key": identity.key, "ca.crt": authority.certificate()});
        test.create::<Secret>(&json!({"metadata": {"name": name}, "stringData": files}).to_string()).await;
        change_listener(test, own(name)).await;
        let copy = text_of(&test.api::<Secret>().get("c-0-tls").await.unwrap(), "listener-web.crt");
        assert_eq!(copy, Some(identity.certificate));
        let cluster = test.cluster("c").await;
        assert_eq!(cluster_condition(&cluster, "CertificatesValid"), "True/Valid");
        assert_eq!(cluster.status.unwrap().listeners[1].certificates, [authority.certificate()]);
    }

    let name = odradek_crds::names::network_policy("c");
    let rules = async || json!(test.api::<NetworkPolicy>().get(&name).await.unwrap().spec.unwrap().ingress);
    let open = rules().await;
    let peers = json!([{"podSelector": {}}]);
    change_listener(test, json!({"networkPolicyPeers": peers})).await;
    assert_eq!(rules().await[1], json!({"from": peers, "ports": [{"port": 9094, "protocol": "TCP"}]}));
    change_listener(test, json!({"networkPolicyPeers": null})).await;
    assert_eq!(rules().await, open);
    assert_eq!(generation().await, before, "no broker restarts");
}
