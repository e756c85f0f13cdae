// SPDX-License-Identifier: Apache-2.0
//! Tests of the decisions about Connectors.

use std::sync::Arc;

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use kube_core::ResourceExt;
use odradek_crds::connect::PluginStatus;
use odradek_crds::connector::TargetState;
use odradek_crds::{Connect, Connector};
use odradek_plan::connector::redaction::Redactor;
use odradek_plan::connector::requests::{self, Request};
use odradek_plan::connector::status::{self, Report};
use odradek_plan::connector::workers::{ObservedConnector, Settings};
use odradek_plan::connector::{owner, settings};
use odradek_plan::failure::PhaseFailure;
use serde_json::json;

fn connect() -> Connect {
    let yaml = "{metadata: {name: etl, namespace: shop}, spec: {clusterRef: {name: c}, secrets: [db, gone]},
        status: {clientSettings: {bootstrap.servers: ours, security.protocol: SSL}}}";
    serde_yaml::from_str(yaml).unwrap()
}

fn resource(fields: &str) -> Connector {
    let spec = format!("{{connectRef: {{name: etl}}, class: Jdbc, {fields}}}");
    serde_yaml::from_str(&format!("{{metadata: {{name: copy, namespace: shop, uid: a}}, spec: {spec}}}")).unwrap()
}

fn secret(name: &str, entries: &[(&str, &str)]) -> Secret {
    let data = entries.iter().map(|(key, value)| ((*key).to_owned(), ByteString(value.as_bytes().to_vec())));
    let mut secret = Secret { data: Some(data.collect()), ..Secret::default() };
    secret.metadata.name = Some(name.into());
    secret
}

fn build(resource: &Connector, connect: &Connect) -> Result<Settings, PhaseFailure> {
    settings::check_references(resource, connect, &[secret("db", &[("password", "x")])])?;
    let plugin = PluginStatus { class: "io.JdbcConnector".into(), type_: "sink".into(), version: Some("v1".into()) };
    settings::build(resource, connect, &[plugin], None)
}

/// A connector with the settings of `resource("")`. The first state is its own, the others are those of its tasks.
fn observed(states: &str) -> ObservedConnector {
    if states == "unreadable" {
        return ObservedConnector { status: None, is_status_unreadable: true, ..observed("RUNNING FAILED") };
    }
    let mut all = states.split(' ');
    let connector = json!({"state": all.next()});
    let tasks: Vec<_> = all.enumerate().map(|(id, state)| json!({"id": id, "state": state})).collect();
    let info = json!({"config": build(&resource(""), &connect()).unwrap(), "tasks": tasks});
    serde_json::from_value(json!({"info": info, "status": {"connector": connector, "tasks": tasks}})).unwrap()
}

/// Reconciles with workers that accept all requests. Returns their reasons, and the true condition.
fn reconcile(resource: &mut Connector, states: &str, second: i64) -> (String, String) {
    let (observed, now) = (observed(states), Time(Timestamp::from_second(second).unwrap()));
    let settings = build(resource, &connect());
    let done = requests::plan(resource, Some(&observed), settings.as_ref().ok(), now.0);
    let report = Report { observed: Some(&observed), done: &done, failure: settings.clone().err(), pause: None };
    let status = status::derive(resource, &report, &Redactor::default(), &now);
    let found = resource.status.insert(status).conditions.iter().find(|of| of.status == "True").unwrap();
    let reasons: Vec<_> = done.iter().map(|request| request.event().0).collect();
    (reasons.join(" "), format!("{}/{}", found.type_, found.reason))
}

#[test]
fn the_spec_overrides_the_settings_for_clients() {
    let resource = resource("version: v1, clientPrefixes: [h.], config: {h.bootstrap.servers: theirs, port: 3306}");
    let expected = json!({
        "name": "copy", "connector.class": "Jdbc", "connector.plugin.version": "v1", "tasks.max": "1", "port": "3306",
        "odradek.owner": "shop/etl/copy", "consumer.override.group.id": "shop.etl.copy",
        "h.bootstrap.servers": "theirs", "h.security.protocol": "SSL",
    });
    assert_eq!(json!(build(&resource, &connect()).unwrap()), expected);
    assert!(!build(&resource, &Connect { status: None, ..connect() }).unwrap_err().stalled);
}

#[test]
fn an_existing_sink_keeps_its_group_unless_the_spec_names_another() {
    const GROUP: &str = "consumer.override.group.id";
    let plugins = [PluginStatus { class: "Jdbc".into(), type_: "sink".into(), version: None }];
    for (type_, config, fields, expected) in [
        ("sink", json!({}), "", None),
        ("sink", json!({GROUP: "old"}), "", Some("old")),
        ("sink", json!({GROUP: "old"}), "config: {consumer.override.group.id: new}", Some("new")),
        ("source", json!({}), "", Some("shop.etl.copy")),
    ] {
        let info = json!({"config": config, "tasks": [], "type": type_});
        let existing: ObservedConnector = serde_json::from_value(json!({"info": info})).unwrap();
        let built = settings::build(&resource(fields), &connect(), &plugins, Some(&existing)).unwrap();
        assert_eq!(built.get(GROUP).map(String::as_str), expected, "{info}");
    }
}

#[test]
fn a_mistake_names_its_field_and_the_next_step() {
    for (fields, expected) in [
        ("config: {name: other}", r#"spec.config["name"]: set by spec.connectorName; remove it"#),
        ("config: {odradek.owner: x}", "set by the operator; remove it"),
        ("config: {topics: [a]}", r#"spec.config["topics"]: must be a string"#),
        ("version: v2", "spec.version: the workers have no version v2 of Jdbc; add it to spec.plugins"),
        ("config: {p: '${secret:db:password}'}", r#"spec.config["p"]: write a reference"#),
        ("config: {p: '${secret:/secrets/etl-connect-rest:password}'}", "add it to spec.secrets of Connect etl"),
        ("config: {p: '${secret:/secrets/gone:password}'}", "Secret gone does not exist; create it"),
        ("config: {p: '${secret:/secrets/db:password}:${secret:/secrets/db:user}'}", "Secret db has no key user"),
    ] {
        let failure = build(&resource(fields), &connect()).unwrap_err();
        assert!(failure.stalled && failure.message.contains(expected), "{fields}: {failure:?}");
    }
}

#[test]
fn requests_and_conditions_follow_from_the_states() {
    for (fields, states, requests, condition) in [
        ("", "RUNNING RUNNING", "", "Ready/Reconciled"),
        ("", "RUNNING RUNNING UNASSIGNED", "", "Reconciling/Starting"),
        ("", "RUNNING RUNNING FAILED", "", "Reconciling/Restarting"),
        ("autoRestart: false", "FAILED", "", "Stalled/Failed"),
        ("state: Paused", "RUNNING RUNNING", "Paused", "Reconciling/Applying"),
        ("state: Paused", "PAUSED RUNNING", "", "Reconciling/Starting"),
        ("state: Paused", "FAILED", "Stopped", "Reconciling/Applying"),
        ("state: Stopped", "STOPPED", "", "Ready/Reconciled"),
        ("state: Stopped, tasksMax: 2", "RUNNING", "Stopped Configured", "Reconciling/Applying"),
        ("tasksMax: 2", "STOPPED", "Configured Resumed", "Reconciling/Applying"),
        ("state: Stopped, version: v2", "RUNNING", "Stopped", "Stalled/UnknownClass"),
        ("version: v2", "STOPPED", "", "Stalled/UnknownClass"),
    ] {
        let found = reconcile(&mut resource(fields), states, 0);
        assert_eq!(found, (requests.into(), condition.into()), "{fields}: {states}");
    }
    let settings = Settings::new();
    let planned = requests::plan(&resource("state: Stopped"), None, Some(&settings), Timestamp::UNIX_EPOCH);
    assert_eq!(planned, [Request::Create(&settings, TargetState::Stopped)]);
}

#[test]
fn a_connector_with_an_unreadable_status_is_still_changed_and_deleted() {
    for (fields, first) in [("state: Stopped", "Stopped"), ("state: Paused", "Paused"), ("", "Resumed")] {
        let mut resource = resource(fields);
        for requests in [first, ""] {
            let found = reconcile(&mut resource, "unreadable", 0);
            assert_eq!(found, (requests.into(), "Reconciling/StatusUnreadable".into()), "{fields}");
        }
    }
    assert_eq!(reconcile(&mut resource("tasksMax: 2"), "unreadable", 0).0, "Configured Resumed");
    assert!(owner::is_deletable("copy", &observed("unreadable"), &connect()));

    let without_settings = ObservedConnector::default();
    assert_eq!(owner::check_existing(&resource(""), &without_settings).unwrap_err().reason, "SettingsUnreadable");
    assert!(!owner::is_deletable("copy", &without_settings, &connect()));
}

#[test]
fn a_connector_without_tasks_is_ready_at_the_second_poll_and_then_keeps_its_status() {
    let mut resource = resource("");
    assert_eq!(reconcile(&mut resource, "RUNNING", 0).1, "Reconciling/NoTasks");
    assert_eq!(reconcile(&mut resource, "RUNNING", 2).1, "Ready/Reconciled");
    let before = resource.clone();
    reconcile(&mut resource, "RUNNING", 1000);
    assert_eq!(resource, before);
}

#[test]
fn a_paused_resource_is_ready_only_while_its_connector_works() {
    let mut resource = resource("");
    reconcile(&mut resource, "RUNNING RUNNING", 0);
    for (states, expected) in [
        (Some("RUNNING FAILED"), "Ready=False/Failed"),
        (Some("RUNNING RUNNING"), "Ready=True/Reconciled"),
        (Some("unreadable"), "Ready=False/StatusUnreadable"),
        (None, "Ready=False/Paused"),
    ] {
        let observed = states.map(observed);
        let report = Report { observed: observed.as_ref(), pause: Some("paused".into()), ..Report::default() };
        let status = status::derive(&resource, &report, &Redactor::default(), &Time(Timestamp::UNIX_EPOCH));
        let ready = &resource.status.insert(status).conditions[0];
        assert_eq!(format!("{}={}/{}", ready.type_, ready.status, ready.reason), expected);
    }
}

#[test]
fn restarts_back_off_although_the_task_runs_for_a_moment_after_each() {
    let (mut resource, mut restarts) = (resource(""), Vec::new());
    for second in (0..=1830).step_by(5) {
        let states = if restarts.last() == Some(&(second - 5)) { "RUNNING RUNNING" } else { "RUNNING FAILED" };
        let (requests, condition) = reconcile(&mut resource, states, second);
        restarts.extend((requests == "AutoRestarted").then_some(second));
        assert_eq!(condition, if second < 80 { "Reconciling/Restarting" } else { "Stalled/Failed" }, "{second}");
    }
    assert_eq!(restarts, [10, 30, 70, 150, 310, 630, 1230, 1830]);
    for (second, count) in [(1840, Some(8)), (2430, None)] {
        assert_eq!(reconcile(&mut resource, "RUNNING RUNNING", second).1, "Ready/Reconciled");
        assert_eq!(resource.status.clone().unwrap().restarts.map(|past| past.count), count);
    }
}

#[test]
fn each_new_value_of_the_annotation_restarts_once_but_not_after_a_restore() {
    let (mut resource, long) = (resource(""), "x".repeat(300));
    for (value, requests) in
        [("1", ""), ("1", ""), ("2", "Restarted"), ("1", ""), ("2", ""), (&long, "Restarted"), (&long, "")]
    {
        resource.annotations_mut().insert("odradek.dev/restart".into(), value.into());
        assert_eq!(reconcile(&mut resource, "RUNNING RUNNING", 0).0, requests, "{value}");
    }
}

#[test]
fn only_marked_connectors_are_changed_or_deleted() {
    let (marked, mut other) = (observed("RUNNING"), resource("connectorName: other"));
    assert!(owner::check_existing(&resource(""), &marked).is_ok() && owner::is_deletable("copy", &marked, &connect()));
    assert!(owner::check_existing(&other, &marked).is_err() && !owner::is_deletable("other", &marked, &connect()));
    other.annotations_mut().insert("odradek.dev/take-over".into(), "true".into());
    assert!(owner::check_existing(&other, &marked).is_ok());
    let (mut paused, mut renamed) = (connect(), connect());
    (paused.spec.paused, renamed.metadata.name) = (Some(true), Some("next".into()));
    assert!(!owner::is_deletable("copy", &marked, &paused) && !owner::is_deletable("copy", &marked, &renamed));
}

#[test]
fn a_running_connector_stays_with_its_resource() {
    let (mut present, mut rival) = (resource(""), resource("connectorName: copy"));
    (rival.metadata.name, rival.metadata.uid) = (Some("a".into()), Some("b".into()));
    let wins = |one: &Connector, other: &Connector| owner::check_rivals(one, &[Arc::new(other.clone())]).is_ok();
    assert!(wins(&rival, &present) && !wins(&present, &rival));
    reconcile(&mut present, "RUNNING RUNNING", 0);
    assert!(wins(&present, &rival) && !wins(&rival, &present));
}

#[test]
fn a_cause_is_one_line_without_values_of_secrets() {
    let listed = [("a", "pass  wörd\n"), ("b", "wörd42"), ("c", "se"), ("d", "first\r\nsecond"), ("e", "debezium")];
    let secrets = [secret("db", &listed), secret("etl-connect", &[("type", "kafka"), ("password", "generated")])];
    let redactor = Redactor::new(&connect(), &secrets);
    for (trace, expected) in [
        ("a.AException: a\n\tat x\nCaused by: b.BException: b\nCaused by: c.EOFException\n", "BException: b"),
        ("java.lang.NullPointerException\n\tat x", "NullPointerException"),
        ("io.debezium.DebeziumException: user 'pass  wörd42'", "DebeziumException: user '[hidden]'"),
        ("a.AError: user se,\tkafka xgeneratedx", "AError: user [hidden], kafka x[hidden]x"),
        ("a.AError: key first\nsecond", "AError: key [hidden]"),
        ("wörd42: no trace", "[hidden]: no trace"),
    ] {
        assert_eq!(redactor.cause(trace), expected);
    }
    assert!(Redactor::default().cause("a.AError: former").starts_with("AError: (the message could quote"));
    assert!(redactor.message(&"x".repeat(9000)).starts_with("(the message could quote"));
}

#[test]
fn hostile_workers_cause_a_bounded_amount_of_work() {
    let lines: Vec<String> = (0..8000).map(|number| format!("line {number}")).collect();
    let redactor = Redactor::new(&connect(), &[secret("db", &[("many", lines.join("\n").as_str())])]);
    assert!(redactor.message(&"x".repeat(8000)).starts_with("(the message could quote"));
    assert_eq!(redactor.message("no line 7"), "no [hidden]");

    let long = "x".repeat(100_000);
    for name in ["", "..", long.as_str()] {
        let info = json!({"config": {"odradek.owner": format!("shop/etl/{name}")}, "tasks": []});
        let marked: ObservedConnector = serde_json::from_value(json!({"info": info})).unwrap();
        assert!(!owner::is_deletable(name, &marked, &connect()));
    }
    let plugins = [PluginStatus { class: long.clone(), ..PluginStatus::default() }];
    assert!(settings::build(&resource(""), &connect(), &plugins, None).unwrap_err().message.len() <= 2048);
    let mut forged = connect();
    forged.status.as_mut().unwrap().client_settings.insert(long, String::new());
    assert_eq!(build(&resource("clientPrefixes: [h.]"), &forged).unwrap_err().reason, "ConnectNotReady");
}
