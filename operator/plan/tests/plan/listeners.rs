// SPDX-License-Identifier: Apache-2.0
//! Tests of the Services, the network policy and the own certificates of listeners.

use std::collections::BTreeMap;

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{Pod, Secret, Service};
use k8s_openapi::jiff::Timestamp;
use kube_core::ResourceExt;
use odradek_crds::{Cluster, ClusterStatus};
use odradek_plan::cluster::certificates::{self, text_of};
use odradek_plan::cluster::status::ReconcileReport;
use odradek_plan::cluster::{ObservedCluster, build};
use rcgen::{CertificateParams, KeyPair, date_time_ymd};
use serde_json::{Value, json};

use crate::planned::{cluster, condition, created, status_of, validated};

fn with_listener(type_: &str, configuration: &str) -> Cluster {
    cluster(&format!(
        "{{listeners: [{{name: web, port: 9094, type: {type_}, tls: true, configuration: {configuration}}}],
           template: {{service: {{metadata: {{annotations: {{dns: all, team: shop}}}}}}}}}}"
    ))
}

fn services(cluster: &Cluster, observed: &ObservedCluster) -> Vec<Service> {
    build::external_services(&validated(cluster, observed), observed)
}

fn node_ports(service: &Service) -> Vec<Option<i32>> {
    service.spec.iter().flat_map(|spec| spec.ports.iter().flatten()).map(|port| port.node_port).collect()
}

#[test]
fn each_service_has_its_own_annotations_and_node_port() {
    let cluster = with_listener(
        "nodeport",
        "{bootstrap: {nodePort: 30010, annotations: {dns: kafka, odradek.dev/cluster-id: stolen}},
          perBrokerAnnotationsTemplate: {dns: 'b{nodeId}'},
          brokers: [{broker: 1, nodePort: 30021, annotations: {dns: own}}, {broker: 9, nodePort: 30029}]}",
    );
    let observed = ObservedCluster::default();
    let all = services(&cluster, &observed);
    let names: Vec<&String> = all.iter().map(|service| &service.annotations()["dns"]).collect();
    assert_eq!(names, ["kafka", "b0", "own", "b2"]);
    assert_eq!(all.iter().flat_map(node_ports).collect::<Vec<_>>(), [Some(30010), None, Some(30021), None]);
    assert!(all.iter().all(|service| service.annotations()["team"] == "shop"));
    assert_ne!(all[0].annotations()["odradek.dev/cluster-id"], "stolen");
    let internal = build::cluster(&validated(&cluster, &observed)).services;
    assert!(internal.iter().all(|service| service.annotations()["dns"] == "all"));
}

#[test]
fn a_broker_keeps_its_former_node_port_until_it_has_the_new_configuration() {
    let with_port = |port: i32| with_listener("nodeport", &format!("{{brokers: [{{broker: 0, nodePort: {port}}}]}}"));
    let mut observed = ObservedCluster::default();
    let mut step = |cluster: &Cluster, is_rolled_out: bool| {
        let service = services(cluster, &observed).remove(1);
        let ports = node_ports(&service);
        observed.services.insert(service.name_any(), service);
        if is_rolled_out {
            let valid = validated(cluster, &observed);
            observed.config_maps.insert(0, build::broker(&valid, &valid.brokers[0]).workload.unwrap().config_map);
        }
        ports.into_iter().flatten().collect::<Vec<_>>()
    };
    assert_eq!(step(&with_port(30001), true), [30001]);
    assert_eq!(step(&with_port(30002), false), [30002, 30001]);
    assert_eq!(step(&with_port(30001), false), [30001], "the change is taken back");
    assert_eq!(step(&with_port(30002), false), [30002, 30001]);
    assert_eq!(step(&with_port(30002), true), [30002, 30001]);
    assert_eq!(step(&with_port(30002), false), [30002]);
}

#[test]
fn the_former_node_port_stays_open_while_the_restart_waits() {
    let mut observed = ObservedCluster::default();
    let mut step = |port: i32, restarts: bool| {
        let cluster = with_listener("nodeport", &format!("{{brokers: [{{broker: 0, nodePort: {port}}}]}}"));
        let service = services(&cluster, &observed).remove(1);
        let ports = node_ports(&service);
        observed.services.insert(service.name_any(), service);
        let valid = validated(&cluster, &observed);
        let workload = build::broker(&valid, &valid.brokers[0]).workload.unwrap();
        observed.config_maps.insert(0, workload.config_map);
        if restarts {
            let metadata = workload.stateful_set.spec.unwrap().template.metadata.unwrap();
            observed.pods.insert(0, Pod { metadata, ..Pod::default() });
        }
        ports.into_iter().flatten().collect::<Vec<_>>()
    };
    assert_eq!(step(30001, true), [30001]);
    assert_eq!(step(30002, false), [30002, 30001]);
    assert_eq!(step(30002, false), [30002, 30001], "only the ConfigMap has the new port");
    assert_eq!(step(30003, false), [30003, 30001], "the spec changes again");
    assert_eq!(step(30003, true), [30003, 30001]);
    assert_eq!(step(30003, false), [30003]);
}

#[test]
fn an_internal_listener_has_alternative_names() {
    let cluster = with_listener("internal", "{bootstrap: {alternativeNames: [old-kafka-bootstrap]}}");
    assert_eq!(validated(&cluster, &ObservedCluster::default()).external_hosts, ["old-kafka-bootstrap".into()].into());
}

#[test]
fn ports_with_peers_are_open_only_to_these() {
    let cluster = cluster(
        "{listeners: [{name: a, port: 9092, type: internal, networkPolicyPeers: [{podSelector: {}}]}],
          metricsNetworkPolicyPeers: [{ipBlock: {cidr: 10.0.0.0/8, except: [10.1.0.0/16]}}]}",
    );
    let policy = json!(build::cluster(&validated(&cluster, &ObservedCluster::default())).network_policy);
    let ingress = policy["spec"]["ingress"].as_array().unwrap();
    let ports: Vec<Value> = ingress.iter().map(|rule| rule["ports"].clone()).collect();
    assert_eq!(ports, [9092, 9404, 9090].map(|port| json!([{"port": port, "protocol": "TCP"}])));
    assert_eq!(ingress[0]["from"], json!([{"podSelector": {}}]));
    let operator = &ingress[2]["from"][1];
    assert_eq!(ingress[1]["from"], json!([{"ipBlock": {"cidr": "10.0.0.0/8", "except": ["10.1.0.0/16"]}}, operator]));
}

/// A Cluster with the Secrets that exist.
struct Store {
    cluster: Cluster,
    observed: ObservedCluster,
    secrets: BTreeMap<String, Secret>,
}

impl Store {
    fn new(source: &str) -> Self {
        let cluster = with_listener("internal", &format!("{{brokerCertChainAndKey: {source}}}"));
        Self { observed: created(&cluster), cluster, secrets: BTreeMap::new() }
    }

    /// Writes the user's Secret.
    fn give(&mut self, files: &[(&str, &str)]) {
        let data = files.iter().map(|(name, text)| ((*name).to_owned(), ByteString(text.as_bytes().to_vec())));
        self.secrets.insert("public".into(), Secret { data: Some(data.collect()), ..Secret::default() });
    }

    fn reconcile(&mut self) -> ClusterStatus {
        let valid = validated(&self.cluster, &self.observed);
        let plan = |all: &BTreeMap<String, Secret>| {
            let read = certificates::secret_names(&valid).into_iter();
            let read = read.filter_map(|name| Some((name.clone(), all.get(&name)?.clone()))).collect();
            certificates::plan(&valid, &self.observed, &read, Timestamp::now())
        };
        let first = plan(&self.secrets);
        self.secrets.extend(first.writes.into_iter().map(|secret| (secret.name_any(), secret)));
        assert_eq!(plan(&self.secrets).writes, [], "nothing is written again");
        let (configuration, observed) = (first.state.failure.clone(), self.observed.clone());
        let report = ReconcileReport { observed, configuration, certificates: first.state, ..Default::default() };
        status_of(&self.cluster, &report)
    }

    fn file(&self, broker: i32, name: &str) -> Option<String> {
        text_of(&self.secrets[&format!("c-{broker}-tls")], name)
    }
}

/// A certificate that is valid until this year, and its key.
fn certificate(year: i32) -> (String, String) {
    let mut parameters = CertificateParams::new(vec!["*.example.com".to_owned()]).unwrap();
    parameters.not_after = date_time_ymd(year, 1, 1);
    let key = KeyPair::generate().unwrap();
    (parameters.self_signed(&key).unwrap().pem(), key.serialize_pem())
}

#[test]
fn brokers_present_the_cluster_ca_until_the_own_certificate_exists_and_then_follow_it() {
    let mut store = Store::new("{secretName: public, certificate: chain.pem, key: key.pem}");
    let status = store.reconcile();
    let stalled = condition(&status, "Stalled").unwrap();
    let expected =
        "True/InvalidListenerCertificate: listener web: configuration.brokerCertChainAndKey: Secret public: it";
    assert!(stalled.starts_with(expected) && stalled.ends_with("signed by the cluster CA"), "{stalled}");
    assert_eq!(store.file(1, "listener-web.crt"), store.file(1, "tls.crt"));
    assert_eq!(status.listeners[0].certificates, [text_of(&store.secrets["c-cluster-ca-cert"], "ca.crt").unwrap()]);

    for has_authority in [true, false] {
        let (chain, key) = certificate(2999);
        store.give(&[("chain.pem", &chain), ("key.pem", &key), ("ca.crt", if has_authority { &chain } else { "" })]);
        let status = store.reconcile();
        assert!(condition(&status, "CertificatesValid").unwrap().starts_with("True/Valid"));
        assert_eq!(status.listeners[0].certificates.first(), has_authority.then_some(&chain));
        assert_eq!((store.file(2, "listener-web.crt"), store.file(2, "listener-web.key")), (Some(chain), Some(key)));
    }
}

#[test]
fn an_invalid_secret_is_named_and_all_brokers_keep_the_last_valid_certificate() {
    let mut store = Store::new("{secretName: public}");
    let ((chain, key), (expired, expired_key)) = (certificate(2999), certificate(2001));
    store.give(&[("tls.crt", &chain), ("tls.key", &key), ("ca.crt", &chain)]);
    store.reconcile();
    store.cluster.spec.replicas = 4;
    // The field `version` in base64. Nothing verifies the signature.
    let version_1 = chain.replacen("AwIBAg", "AwIBAA", 1);
    for (files, problem) in [
        ([("tls.crt", chain.as_str()), ("key", &key)], "tls.key is missing"),
        ([("tls.crt", "text"), ("tls.key", &key)], "tls.crt: no certificate in PEM format"),
        ([("tls.crt", &chain), ("tls.key", &expired_key)], "tls.key: the key does not belong to the certificate"),
        ([("tls.crt", &version_1), ("tls.key", &key)], "brokers cannot use tls.crt and tls.key"),
        ([("tls.crt", &expired), ("tls.key", &expired_key)], "the certificate expired at 2001-01-01"),
    ] {
        store.give(&files);
        let status = store.reconcile();
        let message = condition(&status, "CertificatesValid").unwrap();
        assert!(message.contains(&format!("Secret public: {problem}")), "{message}");
        assert!(message.ends_with("the last valid certificate"), "{message}");
        assert_eq!(status.listeners[0].certificates, std::slice::from_ref(&chain));
        assert!((0..4).all(|broker| store.file(broker, "listener-web.key").as_ref() == Some(&key)));
    }
}

#[test]
fn a_copy_is_removed_once_no_pod_needs_it() {
    let mut store = Store::new("{secretName: public}");
    let (chain, key) = certificate(2999);
    store.give(&[("tls.crt", &chain), ("tls.key", &key)]);
    store.reconcile();
    store.cluster = with_listener("internal", "{}");
    // Broker 0 has the new spec, of broker 1 only the StatefulSet has it, and broker 2 has the old one.
    let mut updated = created(&store.cluster).stateful_sets;
    updated.remove(&2);
    let old = store.observed.stateful_sets[&1].spec.clone().unwrap().template.spec;
    store.observed.pods.insert(1, serde_json::from_value(json!({"spec": old})).unwrap());
    store.observed.stateful_sets.extend(updated);
    store.reconcile();
    assert_eq!([0, 1, 2].map(|broker| store.file(broker, "listener-web.key").is_some()), [false, true, true]);
}
