// SPDX-License-Identifier: Apache-2.0
//! Tests of the decisions about a Capture.

use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{ConfigMap, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use odradek_crds::{Capture, Cluster};
use odradek_plan::capture::build::{self, Connection};
use odradek_plan::capture::report;
use odradek_plan::capture::secrets::GivenSecrets;
use odradek_plan::capture::status::{self, Outcome};
use odradek_plan::capture::validate::validate;
use serde_json::{Map, Value, json};

use crate::build_expected::{assert_expected, documents};
use crate::planned::{self, settings, yaml};

/// The Capture `a-lake` of a tenant, with these fields in its spec.
fn capture(spec: &str) -> Capture {
    let mut capture: Value = yaml(
        "{apiVersion: odradek.dev/v1alpha1, kind: Capture, metadata: {name: a-lake, namespace: team, uid: u1},
          spec: {clusterRef: {name: c, namespace: shop}, topics: [{name: a-orders}], storage: {url: 's3://lake/shop'}}}",
    );
    capture["spec"].as_object_mut().unwrap().extend(yaml::<Map<String, Value>>(spec));
    serde_json::from_value(capture).unwrap()
}

/// A running Cluster with a listener for each type of login, whose registry checks logins at the listener `of_registry`.
fn cluster(of_registry: &str) -> Cluster {
    let mut cluster = planned::cluster(
        "{authorization: {type: simple}, schemaRegistry: {},
          access: [{namespaces: {from: Names, names: [team]}, prefixes: {topics: [a-], groups: [a-], users: [a-]}}]}",
    );
    let mut statuses = vec![json!({"name": "plain", "bootstrapServers": "plain:1"})];
    for (name, type_) in [
        ("certs", "tls"),
        ("pods", "service-account"),
        ("sha256", "scram-sha-256"),
        ("sasl", "plain"),
        ("people", "oauth"),
    ] {
        let listener =
            format!("{{name: {name}, port: 1, type: internal, tls: true, authentication: {{type: {type_}}}}}");
        cluster.spec.listeners.push(yaml(&listener));
        statuses.push(json!({"name": name, "bootstrapServers": format!("{name}:1")}));
    }
    let registry = json!({"url": "https://registry", "listener": of_registry});
    let status = json!({"version": "0.1.0", "readyReplicas": 3, "listeners": statuses, "schemaRegistry": registry});
    cluster.status = serde_json::from_value(status).unwrap();
    cluster
}

fn deployment(capture: &Capture, connection: &Connection) -> Deployment {
    let token = build::status_secret(capture, None, &[0; 32]);
    build::deployment(capture, connection, &GivenSecrets(Vec::new()), &token, &settings()).unwrap()
}

fn without_login(capture: &Capture) -> Deployment {
    deployment(capture, &validate(capture, Some(&cluster("plain")), None).unwrap().without_login())
}

fn at(second: i64) -> Time {
    Time(Timestamp::from_second(second).unwrap())
}

#[test]
fn a_refused_capture_names_the_field() {
    for (spec, reason, field) in [
        ("{topics: [{name: '..'}]}", "InvalidName", "spec.topics[0].name"),
        ("{topics: [{name: a-orders}, {name: salaries}], listener: plain}", "NameNotAllowed", "spec.topics"),
        ("{groupId: billing}", "NameNotAllowed", "spec.groupId"),
        ("{acls: [{resource: {type: topic, name: salaries}, operations: [Read]}]}", "NameNotAllowed", "spec.acls"),
        ("{listener: people}", "UnknownListener", "spec.listener"),
        ("{listener: certs}", "NoSchemaRegistry", "spec.topics[0].value"),
        ("{template: {pod: {affinity: {typo: 1}}}}", "InvalidPodTemplate", "spec.template.pod.affinity.typo"),
    ] {
        let failure = validate(&capture(spec), Some(&cluster("sha256")), None).unwrap_err();
        assert!(failure.stalled && failure.reason == reason && failure.message.contains(field), "{spec}: {failure:?}");
    }
    let lost = validate(&capture("{}"), Some(&cluster("sha256")), Some("removed")).unwrap_err();
    assert_eq!(lost.reason, "UnknownListener");
}

#[test]
fn the_user_may_read_only_the_topics_and_the_group_and_can_log_in_to_the_registry() {
    for (of_registry, present, listener, type_) in [
        ("sha256", None, "sha256", "scram-sha-256"),
        ("sha256", Some("certs"), "sha256", "scram-sha-256"),
        ("sasl", Some("sasl"), "sasl", "scram-sha-512"),
        ("pods", None, "pods", "service-account"),
        ("plain", Some("certs"), "certs", "tls"),
    ] {
        let valid = validate(&capture("{}"), Some(&cluster(of_registry)), present).unwrap();
        let spec = json!(valid.user.unwrap().spec);
        assert_eq!((valid.listener.name.as_str(), &spec["authentication"]["type"]), (listener, &json!(type_)));
        let expected: Value = yaml(
            "[{resource: {type: topic, name: a-orders}, operations: [Read]},
              {resource: {type: group, name: a-lake-capture}, operations: [Read]}]",
        );
        assert_eq!(spec["authorization"]["acls"], expected);
    }
    let latest = validate(&capture("{mode: Latest}"), Some(&cluster("plain")), Some("certs")).unwrap();
    assert_eq!(
        json!(latest.user.unwrap().spec)["authorization"]["acls"][0]["operations"],
        json!(["Read", "DescribeConfigs"])
    );
}

#[test]
fn a_service_account_gets_a_token_for_its_cluster_once_its_files_have_the_registry() {
    let valid = validate(&capture("{}"), Some(&cluster("pods")), None).unwrap();
    let mut user = valid.user.clone().unwrap();
    let ready = "{type: Ready, status: 'True', reason: R, message: m, lastTransitionTime: '2027-01-01T00:00:00Z'}";
    (user.metadata.uid, user.status) = (Some("u2".into()), yaml(&format!("{{conditions: [{ready}]}}")));
    let files: ConfigMap = odradek_plan::user::service_account::config_map(&user, &valid.listener);
    let mut early = files.clone();
    early.data.as_mut().unwrap().insert("client.properties".into(), String::new());
    assert_eq!(valid.with_login(&user, None, Some(&early)).err().unwrap().reason, "UserNotReady");
    let pod = json!(deployment(&capture("{}"), &valid.with_login(&user, None, Some(&files)).unwrap()).spec).to_string();
    assert!(pod.contains(r#""audience":"c.shop.odradek.dev""#), "{pod}");
    assert!(pod.contains("--command-config=/var/run/odradek/client.properties"), "{pod}");
}

/// The tests of the PodMonitor read this file too.
#[test]
fn the_deployment_is_as_expected() {
    let capture = capture("{listener: plain, storage: {url: 's3://lake/shop', credentialsSecret: lake, caSecret: ca}}");
    assert_expected("capture", &documents(&[json!(without_login(&capture))]));
}

#[test]
fn the_arguments_have_only_the_fields_that_are_set() {
    let arguments = |spec: &str| {
        let mut pod = without_login(&capture(spec)).spec.unwrap().template.spec.unwrap();
        pod.containers.remove(0).args.unwrap().join(" ")
    };
    assert_eq!(
        arguments("{listener: plain, resume: [{topic: a-removed, partition: 0, from: 5, to: 3}]}"),
        "capture --keep-running --listen=[::]:8084 --metrics-listen=[::]:9404 --group=a-lake-capture \
         --storage=s3://lake/shop --status-token-file=/secrets/status-token-file/token \
         --command-config=/etc/odradek/client.properties -- a-orders"
    );
    let all = arguments(
        "{listener: plain, format: JsonLines, mode: Latest, maxKeys: 9, topics: [{name: a-logs, value: Bytes}],
          resume: [{topic: a-logs, partition: 1, from: 20, to: 10}], restart: [{topicId: -u5Ke7bcQ4S1RZJ0PYzwkQ, from: End}],
          catalog: {url: 'https://c', namespace: $(HOME), token: {name: s, key: k}}}",
    );
    for expected in [
        "--format=json-lines --mode=latest --max-keys=9",
        "--namespace=$$(HOME)",
        "--restart=-u5Ke7bcQ4S1RZJ0PYzwkQ=end --resume=a-logs:1:20=10",
        "--catalog-token-file=/secrets/catalog-token-file/k",
        "-- a-logs:bytes",
    ] {
        assert!(all.contains(expected), "{all}");
    }
}

fn parse(table: &Value) -> report::Report {
    let page = json!({"tables": [table]}).to_string();
    report::parse("p", Some(page.as_bytes()), &capture("{}"), &GivenSecrets(Vec::new()).redactor())
}

#[test]
fn advice_names_fields_and_quotes_no_record() {
    for (reported, expected) in [
        (
            "bad record; pass --on-bad-record=keep or --on-bad-record=skip. The error was: Ada's salary",
            "bad record; set spec.onBadRecord to Keep or set spec.onBadRecord to Skip",
        ),
        ("pass --restart=-a_1=beginning, please", r#"add {topicId: "-a_1", from: Beginning} to spec.restart, please"#),
        ("pass --resume=1.0:2:30=20", r#"add {topic: "1.0", partition: 2, from: 30, to: 20} to spec.resume"#),
        (
            "cannot look up schema 1: denied (error 40301 of the schema registry)",
            "cannot look up schema 1: denied (error 40301 of the schema registry); add Read for the name of its subject to \
             spec.acls, or also register it in a subject of this topic",
        ),
        ("too many keys; raise --max-keys", "too many keys; raise spec.maxKeys"),
    ] {
        let table = json!({"topic": "t", "state": "Stopped", "reason": reported, "lastBadRecord": "partition 1, offset 2: Ada"});
        let table = parse(&table).unwrap().remove(0);
        assert_eq!(table.reason.as_deref(), Some(expected));
        assert_eq!(table.last_bad_record.as_deref(), Some("partition 1, offset 2"));
    }
}

#[test]
fn figures_are_written_once_a_minute_and_states_at_once() {
    let mut capture = capture("{}");
    let mut is_written = |second, state: &str, lag: i64, gap: Option<&str>| {
        let report = parse(&json!({"topic": "a-orders", "state": state, "lag": lag, "lastGap": gap}));
        let status = Some(status::status(&capture, &Outcome::Applied, Some(&report), &at(second)));
        std::mem::replace(&mut capture.status, status.clone()) != status
    };
    assert!(is_written(0, "Running", 1, Some("offsets 1 to 5")));
    assert!(!is_written(59, "Running", 2, None));
    assert!(is_written(60, "Running", 2, None));
    assert!(!is_written(999, "Running", 2, None), "an idle table causes a write");
    assert!(is_written(1000, "Running", 3, None) && is_written(1001, "Waiting", 3, None));
    assert_eq!(capture.status.unwrap().tables[0].last_gap.as_deref(), Some("offsets 1 to 5"));
}

#[test]
fn a_pod_that_does_not_run_is_explained() {
    let live = without_login(&capture("{listener: plain}"));
    let explain = |live: &Deployment, container: Option<&str>| {
        let pod = container.map(|container| Pod {
            metadata: live.spec.clone().unwrap().template.metadata.unwrap(),
            status: yaml(&format!("{{podIP: 10.0.0.1, containerStatuses: [{{name: capture, {container}}}]}}")),
            spec: None,
        });
        let found = report::running_pod(live, pod.as_slice(), &GivenSecrets(Vec::new()).redactor(), &at(0));
        found.map_or_else(|failure| format!("{}: {}", failure.reason, failure.message), |(_, address)| address)
    };
    let ended =
        r#"lastState: {terminated: {exitCode: 1, message: "a line\nodradek: --catalog-ca-file: no certificate\n"}}"#;
    let killed = "state: {running: {}}, lastState: {terminated: {exitCode: 137, reason: OOMKilled}}";
    for (container, expected) in [
        (
            ended.to_owned(),
            "CaptureFailed: the capture has ended with exit code 1: spec.catalog.caSecret: no certificate",
        ),
        (format!("{ended}, state: {{running: {{}}}}"), "10.0.0.1"),
        (format!("{killed}, restartCount: 1"), "10.0.0.1"),
        (format!("{killed}, restartCount: 2"), "CaptureFailed: spec.resources.limits.memory"),
        (
            "state: {terminated: {exitCode: 137, message: 'WARN records could not be decoded'}}".to_owned(),
            "CaptureFailed: the capture was killed, with exit code 137; see",
        ),
        ("state: {waiting: {reason: ImagePullBackOff}}".to_owned(), "ImageNotAvailable"),
    ] {
        let found = explain(&live, Some(&container));
        assert!(found.starts_with(expected), "{found}");
    }
    let status =
        r#"{conditions: [{type: ReplicaFailure, status: 'True', message: 'pods "a-1" is forbidden: exceeded quota'}]}"#;
    let found = explain(&Deployment { status: yaml(status), ..live }, None);
    assert!(found.starts_with("PodRefused: the pod was rejected: exceeded quota;"), "{found}");
}
