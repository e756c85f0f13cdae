// SPDX-License-Identifier: Apache-2.0
//! Listeners of the type tlsroute: their objects, and which answers of Gateways count.

use kube_core::ResourceExt;
use odradek_crds::Cluster;
use odradek_plan::cluster::status::ReconcileReport;
use odradek_plan::cluster::{ObservedCluster, build};
use serde_json::{Value, json};

use crate::planned::{cluster, condition, status_of, validated, yaml};

const WEB: &str = "{name: web, port: 9094, type: tlsroute, tls: true, configuration: {
    parentRefs: [{name: one}, {name: two, namespace: edge, sectionName: tls}], advertisedPort: 8443,
    bootstrap: {host: kafka.example}, hostTemplate: 'b{nodeId}.example', perBrokerAnnotationsTemplate: {id: '{nodeId}'}}}";

fn with_listeners(listeners: &str) -> Cluster {
    cluster(&format!("{{listeners: [{listeners}]}}"))
}

/// The Services, and the routes in generation 2 with this status.
fn written(cluster: &Cluster, status: &Value) -> ObservedCluster {
    let mut observed = ObservedCluster::default();
    let valid = validated(cluster, &observed);
    assert_eq!(build::routes(&valid, &observed), [], "the names of the Services may be taken");
    for service in build::external_services(&valid, &observed) {
        observed.services.insert(service.name_any(), service);
    }
    for mut route in build::routes(&valid, &observed) {
        (route.metadata.generation, route.status) = (Some(2), serde_json::from_value(status.clone()).unwrap());
        observed.routes.by_name.insert(route.name_any(), route);
    }
    observed
}

#[test]
fn each_route_leads_to_a_service_that_has_no_port_outside() {
    let observed = written(&with_listeners(WEB), &json!({}));
    let routes: Vec<_> = observed.routes.by_name.values().collect();
    let expected =
        "{parentRefs: [{name: one}, {name: two, namespace: edge, sectionName: tls}], hostnames: [b1.example],
        rules: [{backendRefs: [{name: c-web-1-external, port: 9094}]}]}";
    assert_eq!((routes.len(), json!(routes[1].spec)), (4, yaml(expected)));
    assert_eq!(routes[1].annotations()["id"], "1");
    let service = observed.services["c-web-1-external"].spec.as_ref().unwrap();
    assert_eq!((service.type_.as_deref(), service.publish_not_ready_addresses), (Some("ClusterIP"), Some(true)));
}

#[test]
fn each_gateway_has_to_accept_the_current_generation() {
    let cluster = with_listeners(WEB);
    let time = "2026-01-01T00:00:00Z";
    let answer = |parent: &str, status: &str, generation: i64| {
        json!({"parentRef": yaml::<Value>(parent), "conditions": [
            {"type": "ResolvedRefs", "status": "False", "observedGeneration": generation, "lastTransitionTime": time},
            {"type": "Accepted", "status": status, "observedGeneration": generation, "lastTransitionTime": time,
             "message": "é".repeat(9000)},
        ]})
    };
    let first = answer("{group: gateway.networking.k8s.io, kind: Gateway, namespace: shop, name: one}", "True", 2);
    let two = "{name: two, namespace: edge, sectionName: tls}";
    for (second, expected) in [
        (answer(two, "True", 2), "True/AddressesKnown"),
        (answer(two, "True", 1), "False/WaitingForGateway"),
        (answer(two, "Unknown", 2), "False/WaitingForGateway"),
        (answer(two, "False", 2), "False/RouteNotAccepted"),
        (answer("{name: two, sectionName: tls}", "True", 2), "False/WaitingForGateway"),
        (answer("{name: two, namespace: edge, sectionName: other}", "True", 2), "False/WaitingForGateway"),
    ] {
        let observed = written(&cluster, &json!({"parents": [first, second]}));
        let advertised = validated(&cluster, &observed).brokers[0].advertised.get("web").map(|address| address.port);
        assert_eq!(advertised, expected.starts_with("True").then_some(8443));
        let status = status_of(&cluster, &ReconcileReport { observed, ..ReconcileReport::default() });
        let found = condition(&status, "ListenersReady").unwrap();
        assert!(found.starts_with(expected) && found.chars().count() < 1024, "{found}");
    }
}

#[test]
fn a_new_listener_does_not_take_the_hosts_of_another() {
    let both = with_listeners(&format!("{}, {WEB}", WEB.replace("web, port: 9094", "copy, port: 9095")));
    let observed =
        ObservedCluster { routes: written(&with_listeners(WEB), &json!({})).routes, ..written(&both, &json!({})) };
    let routes = build::routes(&validated(&both, &observed), &observed);
    assert!(routes.iter().map(ResourceExt::name_any).eq(observed.routes.by_name.keys().cloned()));
    let status = status_of(&both, &ReconcileReport { observed, ..ReconcileReport::default() });
    let found = condition(&status, "ListenersReady").unwrap();
    assert!(found.starts_with("False/HostConflict: listener copy: b0.example already leads to"), "{found}");
}

#[test]
fn another_type_removes_the_routes() {
    let observed = written(&with_listeners(WEB), &json!({}));
    let outdated =
        |listener| build::outdated_routes(&validated(&with_listeners(listener), &observed), &observed, &[]).len();
    assert_eq!([WEB, "{name: web, port: 9094, type: nodeport}"].map(outdated), [0, 4]);
}

#[test]
fn a_route_reaches_its_broker_before_and_after_a_change_of_the_port() {
    let answers = accepted_by(&["{name: one}", "{name: two, namespace: edge, sectionName: tls}"]);
    let (before, after) = (with_listeners(WEB), with_listeners(&WEB.replace("9094", "9095")));
    let observed = written(&before, &answers);
    for cluster in [&before, &after] {
        let valid = validated(cluster, &observed);
        let stateful_set = json!(build::broker(&valid, &valid.brokers[0]).workload.unwrap().stateful_set);
        let ports = stateful_set["spec"]["template"]["spec"]["containers"][0]["ports"].as_array().unwrap();
        let pod = serde_json::from_value(stateful_set["spec"]["template"].clone()).unwrap();
        let observed = ObservedCluster { pods: [(0, pod)].into(), ..observed.clone() };
        for service in build::external_services(&validated(&after, &observed), &observed) {
            let target = &json!(service)["spec"]["ports"][0]["targetPort"];
            let reached = ports.iter().find(|port| port["name"] == *target || port["containerPort"] == *target);
            assert_eq!(reached.map(|port| &port["containerPort"]), Some(&json!(valid.listeners[0].port)));
        }
    }
}

fn accepted_by(parents: &[&str]) -> Value {
    let accepted = json!({
        "type": "Accepted", "status": "True", "observedGeneration": 2, "lastTransitionTime": "2026-01-01T00:00:00Z",
    });
    let answers = parents.iter().map(|parent| json!({"parentRef": yaml::<Value>(parent), "conditions": [accepted]}));
    json!({"parents": answers.collect::<Vec<_>>()})
}

fn behind(parents: &str) -> String {
    WEB.replace("{name: one}, {name: two, namespace: edge, sectionName: tls}", parents)
}

#[test]
fn a_former_gateway_stays_until_the_new_ones_have_accepted() {
    let (old, new) = ("{name: one, sectionName: a}", "{name: two}");
    let (section, whole) = ("{name: one, sectionName: b}", "{name: one}");
    for (live, accepted, wanted, expected) in [
        (vec![old], vec![old], new, vec![new, old]),
        (vec![new, old], vec![old], new, vec![new, old]),
        (vec![new, old], vec![old], section, vec![section, old]),
        (vec![new, old], vec![new, old], new, vec![new]),
        (vec![new], vec![old], new, vec![new]),
        // The Gateway API refuses these two in one route.
        (vec![old], vec![old], whole, vec![whole]),
    ] {
        let observed = written(&with_listeners(&behind(&live.join(", "))), &accepted_by(&accepted));
        let routes = build::routes(&validated(&with_listeners(&behind(wanted)), &observed), &observed);
        let expected: Vec<Value> = expected.into_iter().map(yaml).collect();
        assert_eq!(json!(routes[0].spec)["parentRefs"], json!(expected), "from {live:?} to {wanted}");
    }
}

#[test]
fn no_change_of_parents_gives_a_gateway_two_routes_for_a_host() {
    let both = |parent| {
        let copy = behind(parent).replace("web, port: 9094", "copy, port: 9095");
        with_listeners(&format!("{}, {copy}", behind("{name: one, sectionName: a}")))
    };
    let observed = written(&both("{name: two}"), &json!({}));
    for (parent, expected) in
        [("{name: one, sectionName: b}", 8), ("{name: one, sectionName: a}", 4), ("{name: one}", 4)]
    {
        let cluster = both(parent);
        let created = written(&cluster, &json!({})).routes.by_name.len();
        let changed = build::routes(&validated(&cluster, &observed), &observed).len();
        assert_eq!((created, changed), (expected, expected), "{parent}");
        let status = status_of(&cluster, &ReconcileReport { observed: observed.clone(), ..ReconcileReport::default() });
        assert_eq!(condition(&status, "ListenersReady").unwrap().contains("already leads to"), expected == 4);
    }
}
