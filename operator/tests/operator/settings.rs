// SPDX-License-Identifier: Apache-2.0
//! Tests of `spec.config` and `spec.logging` with a real API server and fake brokers.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::api::events::v1::Event;
use kube::ResourceExt;
use kube::api::{ListParams, Patch, PatchParams};
use odradek_crds::Cluster;
use odradek_e2e::control_plane::ControlPlaneOptions;
use serde_json::{Value, json};

use crate::scenario::scenario;
use crate::support::{TestEnvironment, cluster_condition, small_cluster, start_api_server};

#[tokio::test]
#[ignore = "needs an API server: make test-all"]
async fn settings() {
    let (_plane, client) = start_api_server(ControlPlaneOptions::default()).await;
    scenario!(dynamic_settings_and_log_levels_restart_no_broker(TestEnvironment::new(&client, "dynamic").await));
    scenario!(the_status_names_what_the_brokers_do_not_obey(TestEnvironment::new(&client, "named").await));
}

/// Creates a Cluster with these settings, and starts its broker.
async fn start(test: &TestEnvironment, config: &str) {
    let yaml = small_cluster("c").replace("replicas: 1", &format!("replicas: 1\n  config: {config}"));
    test.create::<Cluster>(&yaml).await;
    test.kafka.serve(&test.namespace, "c");
    test.reconcile("c").await;
    test.start_fake_pod("c").await;
    test.reconcile("c").await;
}

async fn patch(test: &TestEnvironment, spec: Value) -> kube::Result<Cluster> {
    test.api::<Cluster>().patch("c", &PatchParams::default(), &Patch::Merge(json!({"spec": spec}))).await
}

/// Changes the spec and reconciles once. Returns `ConfigurationApplied` and `Ready`.
async fn edit(test: &TestEnvironment, spec: Value) -> [String; 2] {
    patch(test, spec).await.unwrap();
    let cluster = test.reconciled("c").await;
    ["ConfigurationApplied", "Ready"].map(|type_| cluster_condition(&cluster, type_))
}

fn of_brokers(test: &TestEnvironment) -> Value {
    test.kafka.with_view(&test.namespace, "c", |view| json!(view.operator_settings))
}

async fn log_levels(test: &TestEnvironment) -> Option<String> {
    test.api::<ConfigMap>().get("c-0").await.unwrap().data.unwrap().remove("log-level")
}

async fn dynamic_settings_and_log_levels_restart_no_broker(test: TestEnvironment) {
    let applied = ["True/Applied", "True/Reconciled"];
    start(&test, "{log.retention.ms: 1000}").await;
    assert_eq!(of_brokers(&test), json!({"log.retention.ms": "1000"}));
    let stateful_set = async || test.api::<StatefulSet>().get("c-0").await.unwrap().resource_version();
    let before = stateful_set().await;

    let changed = json!({"config": {"log.retention.ms": 2000}, "logging": {"level": "debug"}});
    assert_eq!(edit(&test, changed).await, applied);
    let expected = json!({"log.retention.ms": "2000", "log.level": "debug"});
    assert_eq!((of_brokers(&test), log_levels(&test).await), (expected.clone(), Some("debug".into())));
    let writes = test.context.metrics.write_count("Cluster");
    test.reconcile("c").await;
    assert_eq!(test.context.metrics.write_count("Cluster"), writes, "a converged Cluster is written");

    let removed = json!({"paused": true, "config": null, "logging": null});
    assert_eq!(edit(&test, removed).await, ["Unknown/Paused", "True/Reconciled"]);
    assert_eq!(of_brokers(&test), expected);
    assert_eq!(edit(&test, json!({"paused": null})).await, applied);
    assert_eq!((of_brokers(&test), log_levels(&test).await), (json!({}), None));

    for (id, sent) in [(json!("42"), json!({"remote.log.adopt.stall.id": "42"})), (Value::Null, json!({}))] {
        let annotate = Patch::Merge(json!({"metadata": {"annotations": {"odradek.dev/adopt-bucket": id}}}));
        test.api::<Cluster>().patch("c", &PatchParams::default(), &annotate).await.unwrap();
        assert_eq!(edit(&test, json!({})).await, applied);
        assert_eq!(of_brokers(&test), sent);
    }
    assert_eq!(stateful_set().await, before);

    for logging in [json!({"level": "loud"}), json!({"loggers": [{"name": "a=b", "level": "debug"}]})] {
        let refused = patch(&test, json!({"logging": logging})).await.unwrap_err().to_string();
        assert!(refused.contains("spec.logging"), "{refused}");
    }
}

async fn the_status_names_what_the_brokers_do_not_obey(test: TestEnvironment) {
    start(&test, "{no.such.setting: 1, log.retention.ms: 1000}").await;
    assert_eq!(cluster_condition(&test.cluster("c").await, "Stalled"), "True/InvalidConfig");
    assert_eq!(of_brokers(&test), json!({"log.retention.ms": "1000"}));

    test.kafka.with_view(&test.namespace, "c", |view| {
        view.dynamic_settings.entry("log.retention.ms".into()).or_default().all_brokers = true;
    });
    let corrected = json!({"config": {"no.such.setting": null}});
    assert_eq!(edit(&test, corrected).await, ["False/Overridden", "True/Reconciled"]);
    test.kafka.with_view(&test.namespace, "c", |view| view.dynamic_settings.clear());

    assert_eq!(edit(&test, json!({"config": {"num.partitions": 3}})).await[0], "False/RestartRequired");
    // The file has the setting now, and the broker does not.
    assert_eq!(edit(&test, json!({})).await[0], "False/RestartRequired");
    assert_eq!(test.cluster("c").await.status.unwrap().rollout.unwrap().settings, ["num.partitions"]);
    let events = test.api::<Event>().list(&ListParams::default()).await.unwrap();
    for reason in ["ChangedSettings", "Overridden", "RestartRequired"] {
        assert!(events.iter().any(|event| event.reason.as_deref() == Some(reason)), "no event {reason}");
    }
}
