// SPDX-License-Identifier: Apache-2.0
//! Tests of Connectors with a real API server, a real broker, and a real worker behind mutual TLS.

pub(crate) mod workers;

use std::sync::Arc;

use anyhow::ensure;
use k8s_openapi::api::core::v1::{Pod, Secret};
use k8s_openapi::api::events::v1::Event;
use kube::ResourceExt;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams};
use odradek_crds::{Connect, Connector, ConnectorStatus};
use odradek_e2e::control_plane::ControlPlaneOptions;
use odradek_harness::eventually_async;
use odradek_operator::controllers::{self, Scope};
use serde_json::{Value, json};

use self::workers::{SECRET, Workers};
use crate::scenario::scenario;
use crate::support::{PATIENCE, TestEnvironment, condition, start_api_server, until};

const READY: &str = "Ready/Reconciled";

// The controllers have a thread of their own, since the test's calls to the worker block.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "needs an API server and Java: make test-all"]
async fn connectors() {
    let (_plane, client) = start_api_server(ControlPlaneOptions::default()).await;
    let test = TestEnvironment::new(&client, "shop").await;
    let controllers = tokio::spawn(controllers::run(Scope::All, Arc::clone(&test.context)));
    create(&test, "lines", json!({"class": "Typo"}), "Reconciling/ConnectNotFound: spec.connectRef.name").await;
    let workers = Box::pin(Workers::start(&test)).await;

    scenario!(each_mistake_is_explained_until_the_connector_runs(&test, &workers));
    tokio::join!(
        async { scenario!(states_and_restarts_follow_the_resource(&test, &workers)) },
        async { scenario!(a_failed_task_is_restarted_and_reveals_no_secret(&test, &workers)) },
        async { scenario!(the_second_resource_for_a_name_waits_for_the_first(&test, &workers)) },
    );

    controllers.abort();
    controllers.await.unwrap_err();
    let test = TestEnvironment::of_existing(&client, "shop");
    test.kafka.serve("shop", "c");
    let offsets = stored_offsets(&workers).await;
    delete(&test, "lines").await;
    let controllers = tokio::spawn(controllers::run(Scope::All, Arc::clone(&test.context)));
    scenario!(a_new_operator_deletes_only_its_own_connectors_and_no_offsets(&test, &workers, &offsets));
    scenario!(a_short_silence_of_the_workers_changes_no_status(&test));
    scenario!(connectors_that_hang_delay_no_other(&test, &workers));
    scenario!(the_former_value_of_a_secret_is_withheld(&test, &workers));

    let events = json!(test.api::<Event>().list(&ListParams::default()).await.unwrap()).to_string();
    assert!(events.contains("[hidden]") && !events.contains(SECRET), "{events}");
    controllers.abort();
}

fn source(workers: &Workers, topic: &str) -> Value {
    json!({"class": "FileStreamSource", "config": {
        "file": workers.file("in"),
        "topic": topic,
        "topic.creation.default.partitions": 1,
        "topic.creation.default.replication.factor": 1,
    }})
}

async fn create(test: &TestEnvironment, name: &str, mut spec: Value, expected: &str) -> ConnectorStatus {
    spec["connectRef"] = json!({"name": "etl"});
    test.create::<Connector>(&json!({"metadata": {"name": name}, "spec": spec}).to_string()).await;
    wait(test, name, expected).await
}

async fn patch(test: &TestEnvironment, name: &str, patch: Value) {
    test.api::<Connector>().patch(name, &PatchParams::default(), &Patch::Merge(patch)).await.unwrap();
}

async fn edit(test: &TestEnvironment, name: &str, spec: Value, expected: &str) -> ConnectorStatus {
    patch(test, name, json!({"spec": spec})).await;
    wait(test, name, expected).await
}

async fn delete(test: &TestEnvironment, name: &str) {
    test.api::<Connector>().delete(name, &DeleteParams::default()).await.unwrap();
}

async fn status(test: &TestEnvironment, name: &str) -> ConnectorStatus {
    test.api::<Connector>().get(name).await.unwrap().status.unwrap_or_default()
}

/// Waits until the current generation has a true condition whose `type/reason: message` begins with `expected`.
async fn wait(test: &TestEnvironment, name: &str, expected: &str) -> ConnectorStatus {
    let found = eventually_async(PATIENCE, async || {
        let Connector { metadata, status, .. } = test.api::<Connector>().get(name).await?;
        let status = status.unwrap_or_default();
        assert!(!format!("{status:?}").contains(SECRET), "{status:?}");
        let mut current = status.conditions.iter().filter(|of| of.status == "True");
        let is_found = current.any(|of| format!("{}/{}: {}", of.type_, of.reason, of.message).starts_with(expected));
        ensure!(is_found && status.observed_generation == metadata.generation, "{name} is not {expected}: {status:?}");
        Ok(status)
    });
    let status = found.await.unwrap();
    println!("{name}: {}", condition(&status.conditions, "Ready").message);
    status
}

async fn count_events(test: &TestEnvironment, name: &str, reason: &str) -> i32 {
    let params = ListParams::default().fields(&format!("regarding.name={name},reason={reason}"));
    let events = test.api::<Event>().list(&params).await.unwrap();
    events.iter().map(|event| event.series.as_ref().map_or(1, |series| series.count)).sum()
}

async fn stored_offsets(workers: &Workers) -> Value {
    let read = async || workers.call("GET", "lines/offsets", "").filter(|found| found["offsets"][0].is_object());
    until("the source has offsets", read).await
}

async fn each_mistake_is_explained_until_the_connector_runs(test: &TestEnvironment, workers: &Workers) {
    std::fs::write(workers.file("in"), "one\ntwo\n").unwrap();
    let unknown = wait(test, "lines", "Stalled/UnknownClass: spec.class").await;
    assert!(condition(&unknown.conditions, "Stalled").message.contains("file.FileStreamSinkConnector"));
    edit(test, "lines", json!({"class": "FileStreamSource"}), "Stalled/InvalidConfig: spec.config").await;
    // The worker quotes the value of its variable.
    edit(test, "lines", json!({"config": {"batch.size": format!("{SECRET}-token")}}), "Stalled/InvalidConfig").await;
    let config = json!({"topic": "${secret:/secrets/db:topic}", "batch.size": null});
    let missing = json!({"config": config, "clientPrefixes": ["history."]});
    edit(test, "lines", missing, r#"Stalled/SecretMissing: spec.config["topic"]: Secret db has no key topic"#).await;
    edit(test, "lines", source(workers, "lines"), "Ready/Reconciled: the connector and its tasks are Running").await;
    assert_eq!(workers.settings("lines").unwrap()["history.security.protocol"], "PLAINTEXT");
    stored_offsets(workers).await;
}

async fn states_and_restarts_follow_the_resource(test: &TestEnvironment, workers: &Workers) {
    patch(test, "lines", json!({"metadata": {"annotations": {"odradek.dev/restart": "1"}}})).await;
    until("the restart is reported", async || status(test, "lines").await.observed_restart).await;
    let paused = edit(test, "lines", json!({"state": "Paused"}), READY).await;
    assert_eq!((paused.tasks[0].state.as_str(), paused.topics), ("Paused", vec!["lines".to_owned()]));

    let wrong = json!({"state": "Stopped", "config": {"batch.size": workers.secret_reference()}});
    edit(test, "lines", wrong, "Stalled/InvalidConfig").await;
    until("it stops all the same", async || status(test, "lines").await.state.filter(|is| is == "Stopped")).await;
    let corrected = json!({"state": "Running", "paused": true, "config": {"batch.size": 7}});
    edit(test, "lines", corrected, "Paused/SpecPaused").await;
    assert_eq!(workers.settings("lines").unwrap()["batch.size"], Value::Null);
    edit(test, "lines", json!({"paused": false}), "Ready/Reconciled: the connector and its tasks are Running").await;
    assert_eq!(workers.settings("lines").unwrap()["batch.size"], "7");
    assert_eq!(count_events(test, "lines", "Restarted").await, 1);
}

async fn a_failed_task_is_restarted_and_reveals_no_secret(test: &TestEnvironment, workers: &Workers) {
    let config = json!({"topics": "lines", "file": format!("{}/out", workers.secret_reference())});
    let spec = json!({"class": "FileStreamSink", "autoRestart": false, "config": config});
    let failed = create(test, "copy", spec, "Stalled/Failed: task 0").await;
    assert_eq!(failed.tasks[0].cause.as_deref(), Some("NoSuchFileException: [hidden]/out"));
    let series = r#"odradek_operator_connector_failures{namespace="shop",name="copy",connect="etl"} 1"#;
    test.context.report_resources();
    until(series, async || test.context.metrics.render().find(series)).await;
    assert!(test.context.metrics.render().contains(r#"name="copy",type="Reconciling""#));

    std::fs::create_dir(workers.file(SECRET)).unwrap();
    let repaired = edit(test, "copy", json!({"autoRestart": null}), READY).await;
    assert_eq!(repaired.restarts.unwrap().count, 1);
    let output = workers.file(&format!("{SECRET}/out"));
    until("the lines arrive", async || std::fs::read_to_string(&output).ok().filter(|text| text == "one\ntwo\n")).await;
}

async fn the_second_resource_for_a_name_waits_for_the_first(test: &TestEnvironment, workers: &Workers) {
    let spec = |topic| {
        let mut spec = source(workers, topic);
        (spec["connectorName"], spec["state"]) = ("a->b".into(), "Stopped".into());
        spec
    };
    create(test, "old", spec("old"), READY).await;
    create(test, "new", spec("new"), "Stalled/ConnectorConflict").await;
    let mut settings = workers.settings("a-%3Eb").unwrap();
    assert_eq!(settings["topic"], "old");
    delete(test, "old").await;
    wait(test, "new", READY).await;
    assert_eq!(workers.settings("a-%3Eb").unwrap()["topic"], "new");
    assert_eq!(count_events(test, "new", "Created").await, 0);

    // A manual copy, with the marker of the original.
    settings["name"] = "manual".into();
    until("the copy exists", async || workers.call("PUT", "manual/config", &settings.to_string())).await;
    create(test, "manual", source(workers, "other"), "Stalled/NameTaken").await;
    delete(test, "manual").await;
}

async fn a_new_operator_deletes_only_its_own_connectors_and_no_offsets(
    test: &TestEnvironment,
    workers: &Workers,
    offsets: &Value,
) {
    let version = async || test.api::<Connector>().get("new").await.unwrap().resource_version();
    let before = version().await;
    until("the deletion", async || (count_events(test, "etl", "ConnectorDeleted").await > 0).then_some(())).await;
    until("the Connect lists the other connector", async || {
        let status = test.api::<Connect>().get("etl").await.unwrap().status?;
        (status.unmanaged_connectors == ["manual"] && !status.plugins.is_empty()).then_some(())
    })
    .await;
    assert_eq!((workers.settings("lines"), test.context.metrics.write_count("Connector")), (None, 1));
    assert_eq!(workers.settings("manual").unwrap()["topic"], "old");

    let mut spec = source(workers, "lines");
    spec["state"] = "Stopped".into();
    create(test, "lines", spec, READY).await;
    assert_eq!(stored_offsets(workers).await, *offsets);
    assert_eq!(version().await, before);
}

async fn a_short_silence_of_the_workers_changes_no_status(test: &TestEnvironment) {
    let (pods, before) = (test.api::<Pod>(), status(test, "new").await);
    let move_worker = async |address: Value| {
        let status = Patch::Merge(json!({"status": {"podIP": address, "podIPs": [{"ip": address}]}}));
        pods.patch_status("etl-connect-1", &PatchParams::default(), &status).await.unwrap();
    };
    let address = async |pod| json!(pods.get(pod).await.unwrap())["status"]["podIP"].clone();
    let real = address("etl-connect-1").await;
    move_worker(address("etl-connect-0").await).await;
    patch(test, "new", json!({"metadata": {"annotations": {"odradek.dev/restart": "1"}}})).await;
    // A new spec gets its status at once.
    edit(test, "lines", json!({"config": {"batch.size": 9}}), "Reconciling/WorkersUnavailable").await;
    move_worker(real).await;
    assert_eq!(status(test, "new").await, before);
    wait(test, "lines", READY).await;
}

async fn connectors_that_hang_delay_no_other(test: &TestEnvironment, workers: &Workers) {
    // A validation that reads this file never ends.
    assert!(std::process::Command::new("mkfifo").arg(workers.file("pipe")).status().unwrap().success());
    let spec = source(workers, &format!("${{file:{}:topic}}", workers.file("pipe")));
    // More than the concurrency of the other kinds.
    let names: Vec<String> = (0..17).map(|number| format!("hanging-{number}")).collect();
    futures::future::join_all(names.iter().map(|name| create(test, name, spec.clone(), "Reconciling/Applying"))).await;
    edit(test, "lines", json!({"config": {"batch.size": 8}}), READY).await;
    for name in &names {
        assert_eq!(condition(&status(test, name).await.conditions, "Ready").reason, "Applying", "{name} has timed out");
    }
}

async fn the_former_value_of_a_secret_is_withheld(test: &TestEnvironment, workers: &Workers) {
    let change = Patch::Merge(json!({"stringData": {"path": "another"}}));
    test.api::<Secret>().patch("db", &PatchParams::default(), &change).await.unwrap();
    let file = format!("{}/missing/out", workers.secret_reference());
    let expected = "Stalled/Failed: task 0 has failed: NoSuchFileException: (the message could quote a Secret";
    edit(test, "copy", json!({"autoRestart": false, "config": {"file": file}}), expected).await;
}
