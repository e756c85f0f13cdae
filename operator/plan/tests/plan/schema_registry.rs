// SPDX-License-Identifier: Apache-2.0
//! `spec.schemaRegistry`: from the YAML of a Cluster to the objects of its registry, and to the files of its clients.

use k8s_openapi::api::core::v1::Pod;
use odradek_crds::Cluster;
use odradek_plan::cluster::http_service::ServiceKind::{Console, SchemaRegistry};
use odradek_plan::cluster::http_service::condition;
use odradek_plan::cluster::status::ReconcileReport;
use odradek_plan::cluster::{build, client_access, validate};
use odradek_plan::user::client_files::{self, Login, Proof};
use odradek_security::sasl::ScramMechanism;
use serde_json::{Value, json};

use crate::build_expected::{assert_expected, documents};
use crate::http_services::{Built, CLEAR, MACHINES, OPEN, OUTSIDE, SCRAM, TOKENS, running, step, text, with_peers};
use crate::planned::{created, settings, status_of, validated, yaml};

#[test]
fn the_objects_of_a_registry_are_the_expected_ones() {
    let fields =
        "authorization: {type: simple}, console: {}, metricsNetworkPolicyPeers: [{ipBlock: {cidr: 10.0.0.0/8}}],
        schemaRegistry: {pod: {metadata: {labels: {team: a, odradek.dev/cluster: c}}, nodeSelector: {pool: web},
          topologySpreadConstraints: [{maxSkew: 1, topologyKey: zone, whenUnsatisfiable: ScheduleAnyway}]}}";
    let Built { objects, deployment } = Built::of(SchemaRegistry, &running(&[OPEN, &with_peers(SCRAM)], fields));
    assert_eq!((objects.role, objects.config_map), (None, None));
    let all = json!([objects.service, objects.network_policy, objects.disruption_budget, objects.user, deployment]);
    let all = documents(all.as_array().unwrap()).replace(concat!(":", env!("CARGO_PKG_VERSION")), ":VERSION");
    assert_expected("schema-registry", &all);
}

#[test]
fn a_new_registry_waits_until_all_brokers_can_get_replicas() {
    let mut cluster = running(&[SCRAM], "schemaRegistry: {}");
    cluster.status.as_mut().unwrap().version = None;
    assert!(step(SchemaRegistry, &cluster, &created(&cluster)).starts_with("False/WaitingForBrokers"));
}

#[test]
fn passwords_are_encrypted_unless_the_spec_says_otherwise() {
    for (listener, field, expected) in [
        (OPEN, "{}", "=http://c-schema-registry.shop.svc:8081 --allow-anonymous"),
        (OPEN, "{tls: true}", "=https://c-schema-registry.shop.svc:8081 --allow-anonymous"),
        (CLEAR, "{}", "=https://c-schema-registry.shop.svc:8081 --login"),
        (SCRAM, "{tls: false}", "=http://c-schema-registry.shop.svc:8081 --login"),
    ] {
        let arguments =
            Built::of(SchemaRegistry, &running(&[listener], &format!("schemaRegistry: {field}"))).arguments();
        assert!(arguments.contains(expected), "{arguments}");
        assert_eq!(arguments.contains("--tls-cert-file"), expected.contains("https"), "{arguments}");
    }
}

#[test]
fn a_registry_for_tokens_has_its_own_account_on_another_listener() {
    let fields = "schemaRegistry: {listener: tokens}, console: {oidc: {clientId: a}}";
    let cluster = running(&[&with_peers(CLEAR), &with_peers(SCRAM), &with_peers(TOKENS)], fields);
    let built = Built::of(SchemaRegistry, &cluster);
    let files =
        "--command-config=/etc/odradek/user/client.properties --login-config=/etc/odradek/client/client.properties";
    assert!(built.arguments().contains(files), "{}", built.arguments());
    assert_eq!(json!(built.objects.user)["metadata"]["annotations"]["odradek.dev/listener"], "scram");
    assert!(json!(built.objects.config_map).to_string().contains("svc:9097"));
    assert_eq!(admitting_ports(&cluster), [9094, 9097]);
    let of_console = json!(Built::of(Console, &cluster).objects.config_map).to_string();
    assert!(of_console.contains(":8081\\nbearer.auth.credentials.source=SASL_OAUTHBEARER_INHERIT"), "{of_console}");
}

/// The brokers' ports whose peers name the registry.
fn admitting_ports(cluster: &Cluster) -> Vec<Value> {
    let policy = build::cluster(&validated(cluster, &created(cluster))).network_policy;
    let rules = policy.spec.unwrap().ingress.unwrap().into_iter().map(|rule| json!(rule));
    let admitting = rules.filter(|rule| rule["from"].to_string().contains("schema-registry"));
    admitting.map(|rule| rule["ports"][0]["port"].clone()).collect()
}

#[test]
fn a_refused_registry_names_its_field() {
    for (listener, field, expected) in [
        (MACHINES, "{}", "NoLogin: spec.schemaRegistry.listener"),
        (TOKENS, "{}", "NoAccount: spec.schemaRegistry.listener"),
        (SCRAM, "{publicUrl: 'http://s.example'}", "HttpsRequired: spec.schemaRegistry.publicUrl"),
        (SCRAM, "{pod: {affinity: {node: a}}}", "InvalidPodTemplate: spec.schemaRegistry.pod.affinity.node"),
    ] {
        let cluster = running(&[listener], &format!("schemaRegistry: {field}"));
        let found = step(SchemaRegistry, &cluster, &created(&cluster));
        assert!(found.starts_with(&format!("False/{expected}")), "{found}");
    }
    let cluster = running(&[OPEN], "schemaRegistry: {networkPolicyPeers: [{podSelector: {}}]}");
    let mut operator = settings();
    operator.omitted.network_policies = true;
    let valid = validate::validate(&cluster, &created(&cluster), &operator);
    assert_eq!(valid.http_services[&SchemaRegistry].as_ref().unwrap_err().reason, "NoNetworkPolicy");
}

#[test]
fn a_mistake_takes_neither_the_address_nor_the_brokers_from_a_running_registry() {
    let mut cluster = running(&[&with_peers(SCRAM)], "schemaRegistry: {}");
    cluster.spec.schema_registry = yaml("{listener: typo, tls: false}");
    assert_eq!(admitting_ports(&cluster), [9094]);
    let mut report = ReconcileReport { observed: created(&cluster), ..ReconcileReport::default() };
    report.certificates.authority = vec!["renewed".into()];
    let expected = "{url: 'https://c-schema-registry.shop.svc:8081', listener: scram, certificates: [renewed]}";
    assert_eq!(status_of(&cluster, &report).schema_registry, Some(yaml(expected)));
}

#[test]
fn a_user_gets_the_settings_of_a_registry_that_accepts_it() {
    let files = |field: &str, listener: usize, mechanism| {
        let cluster = running(&[CLEAR, OUTSIDE, OPEN], &format!("schemaRegistry: {field}"));
        let login = Login { username: "shop", proof: Proof::Password("secret", mechanism) };
        client_files::files(&login, Some(&client_access::listeners(&cluster)[listener]))
    };
    let inside = files("{publicUrl: 'https://s.example/'}", 0, ScramMechanism::Sha512);
    let settings = "\nschema.registry.url=https://c-schema-registry.shop.svc:8081\nbasic.auth.credentials.source=SASL_INHERIT\n\
                    schema.registry.ssl.truststore.type=PEM\nschema.registry.ssl.truststore.certificates=-CA-\\nA\n";
    assert!(inside["client.properties"].ends_with(settings), "{inside:?}");
    assert_eq!([&inside["basic.auth.user.info"], &inside["schema-registry-ca.crt"]], ["shop:secret", "-CA-\nA\n"]);
    assert!(!inside["librdkafka.conf"].contains("registry"));

    let outside = files("{publicUrl: 'https://s.example/'}", 1, ScramMechanism::Sha512);
    assert_eq!(outside["schema-registry-url"], "https://s.example");
    assert!(!outside.contains_key("schema-registry-ca.crt"));
    let anonymous = files("{listener: open}", 0, ScramMechanism::Sha512);
    assert!(anonymous["client.properties"].ends_with("=http://c-schema-registry.shop.svc:8081\n"));
    assert!(!anonymous.contains_key("basic.auth.user.info"));
    assert!(!format!("{:?}", files("{}", 0, ScramMechanism::Sha256)).contains("registry"));
}

#[test]
fn the_condition_names_the_instance_that_fails() {
    let cluster = running(&[SCRAM], "schemaRegistry: {}");
    let service = validated(&cluster, &created(&cluster)).http_services[&SchemaRegistry].clone().unwrap();
    let live = yaml("{status: {replicas: 2, updatedReplicas: 2, readyReplicas: 1, availableReplicas: 1}}");
    assert_eq!(condition::of_available(&service, &live), None);
    let pods: Vec<Pod> = yaml(
        "[{metadata: {name: old, creationTimestamp: '2026-01-01T00:00:00Z'},
           status: {conditions: [{type: PodScheduled, status: 'False', message: no node}]}},
          {metadata: {name: evicted, creationTimestamp: '2026-01-02T00:00:00Z'}, status: {phase: Failed}},
          {metadata: {name: new, creationTimestamp: '2026-01-03T00:00:00Z'}, status: {conditions: [{type: Ready, status: 'True'}]}}]",
    );
    let expected = "False/PodNotReady: 1 of 2 instances are ready; pod old is Unschedulable: no node";
    assert_eq!(text(&condition::of_unavailable(&service, &live, &pods)), expected);
}

#[test]
fn a_registry_that_cannot_use_its_topic_is_not_ready_until_it_says_otherwise() {
    let mut cluster = running(&[SCRAM], "schemaRegistry: {}");
    let [good, failed] = [0, 1]
        .map(|value| format!("# HELP odradek_registry_store_failed 1 if\nodradek_registry_store_failed {value}\n"));
    assert_eq!(condition::of_registry_topic(&cluster, None), None);
    let reported = condition::of_registry_topic(&cluster, Some(&failed)).unwrap();
    assert!(text(&reported).starts_with("False/TopicUnusable"));

    cluster.status.as_mut().unwrap().conditions = yaml(
        "[{type: SchemaRegistryReady, status: 'False', reason: TopicUnusable, message: lost,
           lastTransitionTime: '2026-01-01T00:00:00Z'}]",
    );
    assert_eq!(condition::of_registry_topic(&cluster, None), Some(reported));
    assert_eq!(condition::of_registry_topic(&cluster, Some(&good)), None);
}
