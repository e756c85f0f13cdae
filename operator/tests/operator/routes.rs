// SPDX-License-Identifier: Apache-2.0
//! Tests of listeners of the type tlsroute, with a real API server. The test writes the status of the routes, like the
//! controller of a Gateway. Its definition of TLSRoute has no schema; the scenario in `e2e` uses the published one.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{Pod, Service};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::ResourceExt;
use kube::api::{Api, DeleteParams, ListParams, Patch, PatchParams, PostParams};
use odradek_convert::Severity;
use odradek_crds::Cluster;
use odradek_e2e::control_plane::ControlPlaneOptions;
use odradek_plan::cluster::route::TlsRoute;
use serde_json::{Value, json};

use crate::converted::convert;
use crate::listeners::{certified_hosts, change_listener, configuration_file, patch_listeners};
use crate::scenario::scenario;
use crate::support::{TestEnvironment, cluster_condition, condition, small_cluster, start_api_server, until};

#[tokio::test]
#[ignore = "needs an API server: make test-all"]
async fn listeners_behind_a_gateway() {
    let (_plane, client) = start_api_server(ControlPlaneOptions::default().with_garbage_collection()).await;
    let test = TestEnvironment::new(&client, "routed").await;
    test.create::<Cluster>(&small_cluster("c").replace("internal}]", &format!("internal}}, {}]", web("a")))).await;
    scenario!(brokers_run_without_the_gateway_api(&test));
    scenario!(wrong_listeners_are_refused(&test));
    scenario!(only_an_accepted_route_is_advertised(&test));
    scenario!(unreadable_routes_stop_nothing_else(&test));
    scenario!(a_former_host_stays_until_the_broker_has_restarted(&test));
    scenario!(a_new_broker_waits_for_its_route(&test));
    scenario!(the_routes_go_once_no_broker_has_the_listener(&test));
    scenario!(the_listeners_of_strimzi_are_converted(&test));
}

fn web(domain: &str) -> Value {
    json!({"name": "web", "port": 9094, "type": "tlsroute", "tls": true, "configuration": {
        "parentRefs": [{"name": "edge"}],
        "bootstrap": {"host": format!("kafka.{domain}")},
        "hostTemplate": format!("b{{nodeId}}.{domain}"),
    }})
}

async fn routes(test: &TestEnvironment) -> Vec<TlsRoute> {
    test.api::<TlsRoute>().list(&ListParams::default()).await.unwrap().items
}

async fn hosts(test: &TestEnvironment) -> Vec<String> {
    let mut hosts: Vec<String> = routes(test).await.iter().map(|route| route.spec.host().to_owned()).collect();
    hosts.sort();
    hosts
}

async fn write_answers(test: &TestEnvironment, route: &str, parents: Value) -> kube::Result<TlsRoute> {
    let patch = Patch::Merge(json!({"status": {"parents": parents}}));
    test.api::<TlsRoute>().patch_status(route, &PatchParams::default(), &patch).await
}

/// Lets the Gateway accept the routes of these domains and refuse the others, and reconciles.
async fn answer(test: &TestEnvironment, domains: &[&str]) {
    for route in routes(test).await {
        let is_served = domains.iter().any(|domain| route.spec.host().ends_with(domain));
        let (status, reason) = if is_served { ("True", "Accepted") } else { ("False", "NoMatchingListenerHostname") };
        let accepted = json!({
            "type": "Accepted", "status": status, "reason": reason, "observedGeneration": route.metadata.generation,
            "lastTransitionTime": route.metadata.creation_timestamp,
        });
        let parents = json!([{"parentRef": {"name": "edge"}, "conditions": [accepted]}]);
        write_answers(test, &route.name_any(), parents).await.unwrap();
    }
    test.reconcile("c").await;
}

async fn restart_broker(test: &TestEnvironment) {
    test.api::<Pod>().delete("c-0-0", &DeleteParams::default()).await.unwrap();
    test.start_fake_pod("c").await;
    test.reconcile("c").await;
}

async fn ready(test: &TestEnvironment) -> String {
    cluster_condition(&test.cluster("c").await, "Ready")
}

async fn brokers_run_without_the_gateway_api(test: &TestEnvironment) {
    test.reconcile("c").await;
    test.start_fake_pod("c").await;
    test.kafka.serve(&test.namespace, "c");
    test.reconcile("c").await;
    assert_eq!(ready(test).await, "False/GatewayApiMissing");

    let definition = serde_json::from_value(json!({
        "metadata": {"name": "tlsroutes.gateway.networking.k8s.io", "annotations": {"api-approved.kubernetes.io": "unapproved"}},
        "spec": {
            "group": "gateway.networking.k8s.io", "scope": "Namespaced", "names": {"kind": "TLSRoute", "plural": "tlsroutes"},
            "versions": [{"name": "v1", "served": true, "storage": true, "subresources": {"status": {}},
                "schema": {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}}}],
        },
    }));
    let definitions: Api<CustomResourceDefinition> = Api::all(test.context.client.clone());
    definitions.create(&PostParams::default(), &definition.unwrap()).await.unwrap();
    until("TLSRoutes are served", async || test.api::<TlsRoute>().list(&ListParams::default()).await.ok()).await;
    test.reconcile("c").await;
    assert_eq!(ready(test).await, "False/WaitingForGateway");
    assert_eq!(hosts(test).await, ["b0.a", "kafka.a"]);
}

async fn wrong_listeners_are_refused(test: &TestEnvironment) {
    for (field, value, expected) in [
        ("/tls", json!(false), "the type tlsroute needs tls: true"),
        ("/type", json!("nodeport"), "are only for the type tlsroute"),
        ("/configuration/parentRefs", Value::Null, "needs a configuration with parentRefs"),
        ("/configuration/bootstrap", json!({}), "needs a configuration with parentRefs, bootstrap.host"),
        ("/configuration/bootstrap", json!({"host": "a", "nodePort": 30001}), "are not for the type tlsroute"),
        ("/configuration/hostTemplate", json!("b.a"), "a hostTemplate with {nodeId}"),
        ("/configuration/hostTemplate", json!("b{nodeId}..a"), "hostTemplate in body should match"),
    ] {
        let mut listener = web("a");
        *listener.pointer_mut(field).unwrap() = value;
        let patch = Patch::Merge(json!({"spec": {"listeners": [listener]}}));
        let error = test.api::<Cluster>().patch("c", &PatchParams::default(), &patch).await.unwrap_err().to_string();
        assert!(error.contains(expected), "{field}: {error}");
    }
}

async fn only_an_accepted_route_is_advertised(test: &TestEnvironment) {
    answer(test, &[]).await;
    let status = test.cluster("c").await.status.unwrap();
    let message = &condition(&status.conditions, "ListenersReady").message;
    assert!(message.contains("routed/edge refuses") && message.contains("NoMatchingListenerHostname"), "{message}");
    assert_eq!(status.listeners[1].bootstrap_servers, "");
    assert!(!configuration_file(test).await.contains("b0.a"));

    answer(test, &["a"]).await;
    assert!(configuration_file(test).await.contains("b0.a:443"));
    restart_broker(test).await;
    assert_eq!(ready(test).await, "True/Reconciled");
    assert_eq!(test.cluster("c").await.status.unwrap().listeners[1].bootstrap_servers, "kafka.a:443");
    assert!(certified_hosts(test).await.contains("kafka.a"));
    let writes = test.context.metrics.write_count("Cluster");
    test.reconcile("c").await;
    assert_eq!(test.context.metrics.write_count("Cluster"), writes, "nothing is written again");

    let before = configuration_file(test).await;
    test.api::<TlsRoute>().delete(&routes(test).await[0].name_any(), &DeleteParams::default()).await.unwrap();
    test.reconcile("c").await;
    assert_eq!(hosts(test).await, ["b0.a", "kafka.a"]);
    assert_eq!(configuration_file(test).await, before, "a lost route restarts no broker");
}

async fn unreadable_routes_stop_nothing_else(test: &TestEnvironment) {
    let name = routes(test).await[0].name_any();
    let before = configuration_file(test).await;
    write_answers(test, &name, json!("not a list")).await.unwrap_err();
    test.api::<Service>().delete("c-bootstrap", &DeleteParams::default()).await.unwrap();
    test.reconcile("c").await;
    test.api::<Service>().get("c-bootstrap").await.unwrap();
    assert_eq!(ready(test).await, "False/RoutesUnreadable");
    assert_eq!(configuration_file(test).await, before);
    write_answers(test, &name, json!([])).await.unwrap();
}

async fn a_former_host_stays_until_the_broker_has_restarted(test: &TestEnvironment) {
    change_listener(test, web("typo")).await;
    answer(test, &["a"]).await;
    assert_eq!(ready(test).await, "False/RouteNotAccepted");
    assert!(configuration_file(test).await.contains("b0.a:443"));
    change_listener(test, web("b")).await;
    assert_eq!(hosts(test).await, ["b0.a", "b0.b", "kafka.a", "kafka.b"]);

    answer(test, &["a", "b"]).await;
    test.reconcile("c").await;
    assert!(configuration_file(test).await.contains("b0.b:443"));
    assert_eq!(hosts(test).await, ["b0.a", "b0.b", "kafka.b"]);
    assert!(certified_hosts(test).await.is_superset(&hosts(test).await.into_iter().collect()));
    restart_broker(test).await;
    assert_eq!(hosts(test).await, ["b0.b", "kafka.b"]);
}

async fn a_new_broker_waits_for_its_route(test: &TestEnvironment) {
    let scale = async |replicas: usize| {
        let patch = Patch::Merge(json!({"spec": {"replicas": replicas}}));
        test.api::<Cluster>().patch("c", &PatchParams::default(), &patch).await.unwrap();
        until("each broker has a route, and no other", async || {
            test.reconcile("c").await;
            (hosts(test).await.len() == replicas + 1).then_some(())
        })
        .await;
    };
    let brokers = async || test.api::<StatefulSet>().list(&ListParams::default()).await.unwrap().items.len();
    scale(2).await;
    assert_eq!((brokers().await, &*ready(test).await), (1, "False/WaitingForGateway"));
    scale(1).await;
    assert_eq!(ready(test).await, "True/Reconciled", "the step can be taken back");
    scale(2).await;
    answer(test, &["b"]).await;
    assert_eq!(brokers().await, 2);
    scale(1).await;
    assert_eq!(brokers().await, 1, "the route has gone after its broker");
}

async fn the_routes_go_once_no_broker_has_the_listener(test: &TestEnvironment) {
    let mut copy = routes(test).await.remove(0);
    (copy.metadata.name, copy.metadata.resource_version) = (Some("of-the-user".into()), None);
    copy.metadata.owner_references = None;
    test.api::<TlsRoute>().create(&PostParams::default(), &copy).await.unwrap();
    patch_listeners(test, json!([{"name": "plain", "port": 9092, "type": "internal"}])).await;
    assert_eq!(routes(test).await.len(), 3);
    assert!(certified_hosts(test).await.contains("b0.b"));
    write_answers(test, "of-the-user", json!("not a list")).await.unwrap_err();
    restart_broker(test).await;
    write_answers(test, "of-the-user", json!([])).await.unwrap();
    test.reconcile("c").await;
    assert_eq!(routes(test).await.iter().map(ResourceExt::name_any).collect::<Vec<_>>(), ["of-the-user"]);
    assert_eq!(test.api::<Service>().get_opt("c-web-0-external").await.unwrap(), None);
}

async fn the_listeners_of_strimzi_are_converted(test: &TestEnvironment) {
    let expected = json!({
        "parentRefs": [{"name": "edge", "namespace": "old"}], "bootstrap": {"host": "odradek-kafka.a"},
        "hostTemplate": "odradek-broker-{nodeId}.a", "advertisedPort": 8443,
    });
    let single = |id: i32| json!({"broker": id, "host": format!("broker-{id}.a"), "advertisedPort": 8443});
    for (name, mut given, expected) in [
        ("template", json!({"hostTemplate": "{nodePodName}.a", "advertisedPortTemplate": "8443"}), &expected),
        ("single", json!({"brokers": [single(0), single(1)]}), &expected),
        ("incomplete", json!({"brokers": [single(0)]}), &Value::Null),
    ] {
        (given["parentRefs"], given["bootstrap"]) = (json!([{"name": "edge"}]), json!({"host": "kafka.a"}));
        let listener = json!({"name": "web", "port": 9094, "type": "tlsroute", "tls": true, "configuration": given});
        let kafka = json!({
            "apiVersion": "kafka.strimzi.io/v1beta2", "kind": "Kafka", "metadata": {"name": name, "namespace": "old"},
            "spec": {"kafka": {"replicas": 2, "storage": {"type": "ephemeral"}, "listeners": [listener]}},
        });
        let conversion = convert(kafka.to_string(), &test.namespace);
        assert_eq!(conversion.count(Severity::Lost) > 0, expected.is_null(), "{name}");
        let created = test.create::<Cluster>(&conversion.yaml()).await;
        assert_eq!(json!(created.spec.listeners[0].configuration), *expected, "{name}");
    }
}
