// SPDX-License-Identifier: Apache-2.0
//! Tests of the decisions about a Connect.

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Pod, Secret};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use odradek_crds::{Cluster, Connect};
use odradek_plan::certificates::Certificate;
use odradek_plan::cluster::certificates::text_of;
use odradek_plan::connect::listener_change::keep_former_listener;
use odradek_plan::connect::revision::{MountedSecrets, Revision};
use odradek_plan::connect::rollout::{self, Workers};
use odradek_plan::connect::status::{self, Outcome};
use odradek_plan::connect::validate::{ValidatedConnect, validate};
use odradek_plan::connect::{certificates, pause};
use odradek_plan::user::validate::is_generated;
use serde_json::{Map, Value, json};

use crate::planned::{self, settings, yaml};

const READY: &str = "{conditions: [{type: Ready, status: 'True'}]}";

/// The Connect `etl` with these fields in its spec.
pub(crate) fn connect(spec: &str) -> Connect {
    let mut connect: Value = yaml(
        "{apiVersion: odradek.dev/v1alpha1, kind: Connect, metadata: {name: etl, namespace: shop, uid: u1},
          spec: {clusterRef: {name: c, namespace: shop}}}",
    );
    connect["spec"].as_object_mut().unwrap().extend(yaml::<Map<String, Value>>(spec));
    serde_json::from_value(connect).unwrap()
}

/// A running Cluster that admits the namespace `team`.
pub(crate) fn cluster() -> Cluster {
    let mut cluster = planned::cluster(
        "{authorization: {type: simple}, listeners: [{name: plain, port: 9092, type: internal},
          {name: machines, port: 9093, type: internal, tls: true, authentication: {type: tls}},
          {name: people, port: 9094, type: internal, tls: true, authentication: {type: scram-sha-512}}],
          access: [{namespaces: {from: Names, names: [team]}, prefixes: {topics: [team.], groups: [team.], users: [etl]}}]}",
    );
    let listeners =
        ["plain", "machines", "people"].map(|name| json!({"name": name, "bootstrapServers": format!("{name}:1")}));
    cluster.status =
        serde_json::from_value(json!({"version": "0.1.0", "readyReplicas": 3, "listeners": listeners})).unwrap();
    cluster
}

fn revision(connect: &Connect, password: &str, present: Option<&Revision>) -> Revision {
    let valid = validate(connect, Some(&cluster()), &[], None).unwrap();
    let secret = |data: &str| -> Secret { yaml(&format!("{{metadata: {{}}, data: {{password: '{data}'}}}}")) };
    let secrets = MountedSecrets { rest: &secret("c2FsdA=="), user: None, listed: &[secret(password)] };
    Revision::wanted(connect, &valid, secrets, present, &settings())
}

/// One worker with this status.
fn workers(revision: &Revision, status: &str) -> Workers {
    let mut live = revision.stateful_set(&connect("{}"));
    live.status = yaml("{replicas: 1, updateRevision: a}");
    let pod = yaml(&format!("{{metadata: {{name: w, labels: {{controller-revision-hash: a}}}}, status: {status}}}"));
    Workers { stateful_set: Some(live), pods: vec![pod], canary: None }
}

#[test]
fn a_refused_connect_names_the_field() {
    let mut rival = connect("{groupId: taken}");
    (rival.metadata.uid, rival.status) = (Some("u2".into()), yaml("{groupId: taken}"));
    let siblings = [Arc::new(rival)];
    for (namespace, spec, expected) in [
        ("team", "{}", "accepted"),
        ("shop", "{config: {value.converter.schema.registry.ssl.truststore.type: PEM}}", "accepted"),
        ("shop", "{config: {producer.sasl.jaas.config: x}}", "InvalidConfig spec.config[producer.sasl.jaas.config]"),
        ("shop", "{config: {listeners.https.ssl.client.auth: none}}", "InvalidConfig spec.config[listeners."),
        ("shop", "{config: {'group.id=x': y}}", "InvalidConfig spec.config[group.id=x]"),
        ("shop", "{config: {a: [1]}}", "InvalidConfig spec.config[a]"),
        ("shop", "{secrets: [a, etl-connect-rest]}", "InvalidSecret spec.secrets[1]"),
        ("shop", "{topics: {configs: shop.etl.status}}", "InvalidTopics spec.topics"),
        ("shop", "{listener: other}", "UnknownListener spec.listener"),
        ("shop", "{template: {pod: {env: [{name: POD_NAME}]}}}", "InvalidPodTemplate spec.template.pod.env[0]"),
        ("shop", "{groupId: taken}", "GroupConflict spec.groupId"),
        ("shop", "{topics: {status: taken.offsets}}", "GroupConflict spec.topics"),
        ("other", "{listener: plain}", "NamespaceNotAllowed spec.clusterRef.namespace"),
        ("team", "{listener: plain, topics: {status: orders}}", "NameNotAllowed spec.groupId, spec.topics"),
        ("team", "{acls: [{resource: {type: topic, name: orders}, operations: [Read]}]}", "NameNotAllowed"),
        ("team", "{acls: [{resource: {type: cluster}, operations: [Alter]}]}", "ClusterAclNotAllowed spec.acls"),
    ] {
        let mut connect = connect(spec);
        connect.metadata.namespace = Some(namespace.into());
        let failure = validate(&connect, Some(&cluster()), &siblings, None).err();
        let found = failure.map_or("accepted".into(), |failure| format!("{} {}", failure.reason, failure.message));
        assert!(found.starts_with(expected), "{spec}: {found}");
    }
}

#[test]
fn the_status_of_a_tenant_takes_no_group_from_the_namespace_of_the_cluster() {
    let all = [("team", 2020), ("shop", 2021)].map(|(namespace, year)| {
        let metadata = format!(
            "{{name: etl, namespace: {namespace}, uid: {namespace}, creationTimestamp: '{year}-01-01T00:00:00Z'}}"
        );
        Arc::new(Connect {
            metadata: yaml(&metadata),
            status: yaml("{groupId: team.etl}"),
            ..connect("{groupId: team.etl}")
        })
    });
    assert_eq!(all.each_ref().map(|of| validate(of, Some(&cluster()), &all, None).is_ok()), [false, true]);
}

#[test]
fn workers_keep_their_listener_while_it_works() {
    let chosen = |present| {
        validate(&connect("{}"), Some(&cluster()), &[], present)
            .map_or_else(|failure| failure.reason.to_owned(), |valid| valid.listener.name)
    };
    assert_eq!(
        [None, Some("machines"), Some("plain"), Some("gone")].map(chosen),
        ["people", "machines", "people", "UnknownListener"]
    );
}

#[test]
fn the_user_of_the_workers_does_not_depend_on_authorization() {
    let mut unchecked = cluster();
    unchecked.spec.authorization = None;
    let user = |of: &Connect, cluster: &Cluster| validate(of, Some(cluster), &[], None).unwrap().user.unwrap();
    assert_eq!(user(&connect("{}"), &unchecked), user(&connect("{}"), &cluster()));
    assert!(is_generated(&user(&connect("{}"), &unchecked)));

    let mut beyond_prefixes = connect("{acls: [{resource: {type: topic, name: orders}, operations: [Read]}]}");
    beyond_prefixes.metadata.namespace = Some("team".into());
    assert_eq!(user(&beyond_prefixes, &unchecked).spec.authorization, None);
}

#[test]
fn the_user_stays_on_the_former_listener_until_the_workers_have_left_it() {
    let mut cluster = cluster();
    cluster.spec.listeners[0].authentication = yaml("{type: scram-sha-512}");
    let live = validate(&connect("{}"), Some(&cluster), &[], None).unwrap().user.unwrap();
    let planned = |spec: &str, workers: &Workers| {
        let mut valid = validate(&connect(spec), Some(&cluster), &[], None).unwrap();
        keep_former_listener(&mut valid, &connect(spec), &cluster, &live, workers).map(|()| valid)
    };
    let built = |valid: &ValidatedConnect, of_user: &str| {
        let user: Secret = yaml(of_user);
        let secrets = MountedSecrets { rest: &Secret::default(), user: Some(&user), listed: &[] };
        Revision::wanted(&connect("{}"), valid, secrets, None, &settings())
    };
    let old = workers(&revision(&connect("{}"), "", None), READY);
    assert_eq!(planned("{listener: machines}", &old).unwrap_err().reason, "AuthenticationDiffers");
    assert_eq!(planned("{listener: machines, replicas: 0}", &old).unwrap().former_listener, None);

    let moving = planned("{listener: plain}", &old).unwrap();
    assert_eq!(moving.user.as_ref(), Some(&live));
    let new = built(&moving, "{data: {ca.crt: YQ==}}");
    assert_eq!(json!(new.template)["metadata"]["annotations"]["odradek.dev/bootstrap-servers"], "plain:1");
    let mut rolling = workers(&new, READY);
    rolling.pods[0].metadata.labels = yaml("{controller-revision-hash: old}");
    assert_eq!(planned("{listener: plain}", &rolling).unwrap().user.as_ref(), Some(&live));

    let moved = planned("{listener: plain}", &workers(&new, READY)).unwrap();
    assert_eq!(json!(moved.user)["metadata"]["annotations"]["odradek.dev/listener"], "plain");
    assert_eq!(built(&moved, "{data: {}}").inputs, new.inputs, "the workers would restart twice");
}

#[test]
fn only_a_changed_input_replaces_the_revision_of_an_older_operator() {
    let mut restarted = connect("{}");
    restarted.metadata.annotations = yaml("{odradek.dev/restart: '1'}");
    let mut old = revision(&restarted, "YQ==", None);
    // Another hash would restart all workers after an update of the operator.
    assert_eq!(old.inputs, "30a0ba1fbea35c71");
    old.default_image = Some("apache/kafka:1".into());
    old.template = yaml("{spec: {containers: [{name: with-other-defaults}]}}");
    let scaled = connect("{replicas: 5, acls: [{resource: {type: topic, name: a}, operations: [Read]}]}");
    assert_eq!(revision(&scaled, "YQ==", Some(&old)), old);

    restarted.metadata.annotations = yaml("{odradek.dev/restart: '2'}");
    for (changed, password) in [(restarted, "YQ=="), (connect("{config: {a: 1}}"), "YQ=="), (scaled, "Yg==")] {
        assert_eq!(revision(&changed, password, Some(&old)).image(), Some("apache/kafka:1"));
    }
}

#[test]
fn a_reverted_request_restarts_no_worker() {
    let mut restarted = connect("{}");
    let mut present: Option<Revision> = None;
    for (value, is_changed) in [(1, true), (2, true), (1, false), (2, false), (3, true)] {
        restarted.metadata.annotations = yaml(&format!("{{odradek.dev/restart: '{value}'}}"));
        let next = Some(revision(&restarted, "YQ==", present.as_ref()));
        assert_eq!(next != present, is_changed, "{value}");
        present = next;
    }
}

#[test]
fn a_paused_connect_is_ready_only_while_its_workers_work() {
    let reason = |listener: &str, pod: &str, edit: fn(&mut Cluster)| {
        let mut cluster = cluster();
        edit(&mut cluster);
        let workers = workers(&revision(&connect(&format!("{{listener: {listener}}}")), "", None), pod);
        pause::ready(&connect("{paused: true, replicas: 5}"), Some(&cluster), None, &workers).reason
    };
    assert_eq!(reason("plain", READY, |cluster| cluster.spec.authorization = None), "Reconciled");
    assert_eq!(reason("plain", "{}", |cluster| cluster.spec.authorization = None), "Starting");
    assert_eq!(reason("plain", READY, |_| {}), "LoginRequired");
    assert_eq!(reason("plain", READY, |cluster| cluster.spec.listeners[0].tls = Some(true)), "ListenerChanged");
    assert_eq!(reason("plain", READY, |cluster| cluster.status = None), "ClusterNotAvailable");
    assert_eq!(reason("people", READY, |_| {}), "UserNotReady");
}

#[test]
fn a_value_cannot_add_a_worker_setting() {
    let built = revision(&connect(r#"{config: {z: " é\\\nlisteners=x"}}"#), "", None);
    let file = &built.template.metadata.unwrap().annotations.unwrap()["odradek.dev/worker.properties"];
    assert_eq!(file.lines().next_back(), Some(r"z=\u0020\u00e9\\\u000alisteners=x"));
}

#[test]
fn running_workers_get_only_a_revision_that_a_canary_has_proven() {
    let [old, new, other] = ["YQ==", "Yg==", "Yw=="].map(|password| revision(&connect("{}"), password, None));
    let unhealthy = "{containerStatuses: [{name: connect, started: true}]}";
    // The StatefulSet, its pod, the canary; and whether it gets `new`, a canary is created, and the canary is deleted.
    for (index, (present, worker, canary, expected)) in [
        (&old, READY, None, [false, true, false]),
        (&old, unhealthy, None, [false, true, false]),
        (&old, "{}", None, [true, false, false]),
        (&old, READY, Some((&new, "{}")), [false, false, false]),
        (&old, READY, Some((&new, "{phase: Failed}")), [false, false, true]),
        (&old, READY, Some((&other, READY)), [false, false, true]),
        (&old, "{}", Some((&old, READY)), [true, false, false]),
        (&old, READY, Some((&new, READY)), [true, false, false]),
        (&new, "{}", Some((&new, READY)), [true, false, false]),
        (&new, READY, Some((&new, READY)), [true, false, true]),
        (&new, READY, Some((&other, "{}")), [true, false, true]),
    ]
    .into_iter()
    .enumerate()
    {
        let connect = connect("{}");
        let canary = canary.map(|(revision, status)| Pod { status: yaml(status), ..revision.canary(&connect) });
        let workers = Workers { canary, ..workers(present, worker) };
        let step = rollout::step(&connect, Ok(&new), &workers);
        let is_applied = Revision::of(&step.stateful_set.unwrap()).unwrap() == new;
        assert_eq!([is_applied, step.canary.is_some(), !step.obsolete.is_empty()], expected, "row {index}");
    }
}

#[test]
fn the_status_explains_a_worker_that_does_not_start() {
    let (connect, now) = (connect("{}"), Time(Timestamp::UNIX_EPOCH));
    let wanted = revision(&connect, "", None);
    let failed = "lastState: {terminated: {exitCode: 1, message: 'ChecksumMismatch: spec.plugins[0]'}}";
    for (container, expected) in [
        (format!("plugins, state: {{running: {{}}}}, {failed}"), "ChecksumMismatch spec.plugins[0]"),
        (format!("plugins, state: {{terminated: {{exitCode: 0}}}}, {failed}"), "Starting"),
        ("connect, state: {waiting: {reason: ErrImagePull}}".into(), "ImageNotAvailable spec.image"),
        ("connect, state: {terminated: {exitCode: 137}}".into(), "Starting"),
        ("connect, state: {terminated: {exitCode: 137, reason: OOMKilled}}".into(), "WorkerFailed spec.resources"),
        (
            r#"connect, state: {terminated: {exitCode: 2, message: "a\nCaused by: b\n"}}"#.into(),
            "WorkerFailed the worker has stopped: b;",
        ),
    ] {
        let list = if container.starts_with("plugins") { "initContainerStatuses" } else { "containerStatuses" };
        let workers = workers(&wanted, &format!("{{{list}: [{{name: {container}}}]}}"));
        let ready =
            &status::status(&connect, &Outcome::Applied(Box::new(wanted.clone())), &workers, &now).conditions[0];
        assert!(format!("{} {}", ready.reason, ready.message).starts_with(expected), "{container}: {ready:?}");
    }
}

#[test]
fn renewed_certificates_of_workers_are_trusted_by_those_before() {
    let (connect, mut now, day) = (connect("{}"), Timestamp::now(), Duration::from_hours(24));
    let read = |secret: &Secret, file| Certificate::parse_all(&text_of(secret, file).unwrap()).unwrap().remove(0);
    let mut present = certificates::secret(&connect, None, &[1; 32], now).unwrap();
    // Beyond the end of the CA's first certificate.
    for _ in 0..11 {
        assert_eq!(certificates::secret(&connect, Some(&present), &[2; 32], now + day).unwrap(), present);
        now += day * 370;
        let renewed = certificates::secret(&connect, Some(&present), &[3; 32], now).unwrap();
        for file in ["worker.crt", "operator.crt"] {
            assert!(read(&renewed, file).is_signed_by(&read(&present, "ca.crt")));
            assert!(read(&renewed, file).not_after > now + day * 700);
        }
        assert_ne!(renewed.data.as_ref().unwrap()["worker.p12"], present.data.unwrap()["worker.p12"]);
        present = renewed;
    }
}
