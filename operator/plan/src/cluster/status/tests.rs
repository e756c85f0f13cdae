// SPDX-License-Identifier: Apache-2.0
//! Tests of statuses that people and tools rely on.

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};

use super::*;
use crate::cluster::operator_settings::OperatorSettings;
use crate::cluster::{build, rollout as planner, validate};
use crate::kafka::BrokerView;

fn cluster(replicas: i32) -> Cluster {
    serde_json::from_value(json!({
        "apiVersion": "odradek.dev/v1alpha1", "kind": "Cluster",
        "metadata": {"name": "c", "namespace": "shop", "uid": "6f0f9d3c-8a55-4f2e-9f0b-1b1d8f3c2a10", "generation": 1},
        "spec": {
            "version": env!("CARGO_PKG_VERSION"), "replicas": replicas,
            "listeners": [{"name": "plain", "port": 9092, "type": "internal"}],
            "storage": {"type": "ephemeral"},
        },
    }))
    .unwrap()
}

fn at(second: i64) -> Time {
    Time(Timestamp::from_second(second).unwrap())
}

fn ready() -> Value {
    json!({"conditions": [{"type": "Ready", "status": "True"}]})
}

fn waiting(reason: &str) -> Value {
    json!({"containerStatuses": [{
        "name": "kafka", "ready": false, "restartCount": 0, "image": "", "imageID": "",
        "state": {"waiting": {"reason": reason, "message": "no such image"}},
    }]})
}

fn validated(cluster: &Cluster, observed: &ObservedCluster) -> ValidatedCluster {
    validate::validate(cluster, observed, &OperatorSettings::for_tests())
}

/// All objects have the current spec. Each broker has a pod with this status.
fn report(cluster: &Cluster, pods: &[Value]) -> ReconcileReport {
    let mut report = ReconcileReport::default();
    let valid = validated(cluster, &report.observed);
    for (broker, status) in valid.brokers.iter().zip(pods) {
        let mut workload = build::broker(&valid, broker).workload.unwrap();
        workload.stateful_set.status = serde_json::from_value(json!({"replicas": 1, "updateRevision": "new"})).unwrap();
        let annotations = json!(workload.stateful_set)["spec"]["template"]["metadata"]["annotations"].clone();
        report.observed.stateful_sets.insert(broker.id, workload.stateful_set);
        report.observed.config_maps.insert(broker.id, workload.config_map);
        let pod: Pod = serde_json::from_value(json!({
            "metadata": {
                "name": names::pod("c", broker.id), "labels": {"controller-revision-hash": "new"}, "annotations": annotations,
            },
            "status": status,
        }))
        .unwrap();
        report.observed.pods.insert(broker.id, pod);
    }
    let version = env!("CARGO_PKG_VERSION").to_owned();
    let brokers = vec![BrokerView { version, ..BrokerView::default() }];
    report.view = Some(Ok(ClusterView { brokers, ..ClusterView::default() }));
    report.bootstrap = Some(Ok(()));
    report
}

/// The status after the operator has planned the next step.
fn written(cluster: &mut Cluster, report: &mut ReconcileReport, now: i64) -> ClusterStatus {
    let valid = validated(cluster, &report.observed);
    let workload = |broker: &Broker| build::broker(&valid, broker).workload;
    let state = |broker: &Broker| planner::broker_state(broker, workload(broker).as_ref(), &report.observed);
    report.brokers = valid.brokers.iter().map(state).collect();
    let can_wait = planner::brokers_that_can_wait(&valid, &report.observed);
    let plan = planner::plan(&report.brokers, &planner::Conditions { formed: true, can_wait, ..Default::default() });
    (report.current, report.deferred) = (plan.current, plan.deferred);
    let status = status(cluster, &valid, report, &at(now));
    cluster.status = Some(status.clone());
    status
}

fn condition(status: &ClusterStatus, type_: &str) -> String {
    let found = conditions::find(&status.conditions, type_).unwrap();
    format!("{}/{}", found.status, found.reason)
}

#[test]
fn a_broker_that_cannot_pull_its_image_completes_no_rollout() {
    let mut cluster = cluster(2);
    let mut failing = report(&cluster, &[ready(), waiting("ImagePullBackOff")]);
    let status = written(&mut cluster, &mut failing, 10);
    assert_eq!((status.version, status.brokers_ready.as_deref()), (None, Some("1/2")));
    let rollout = status.rollout.unwrap();
    assert_eq!((rollout.reason.as_str(), rollout.updated, rollout.current), ("ImagePullBackOff", 1, Some(1)));
    let broker = &status.brokers[1];
    assert_eq!((broker.blocked_by.as_deref(), &broker.blocked_since), (Some("no such image"), &Some(at(10))));

    let status = written(&mut cluster, &mut failing, 20);
    assert_eq!(status.brokers[1].blocked_since, Some(at(10)), "since when it is blocked");
    assert_eq!(condition(&status, "Ready"), "False/ImagePullBackOff");

    let mut healthy = report(&cluster, &[ready(), ready()]);
    let status = written(&mut cluster, &mut healthy, 30);
    assert_eq!(status.version.as_deref(), Some(env!("CARGO_PKG_VERSION")));
    assert_eq!(condition(&status, "Ready"), "True/Reconciled");
    assert_eq!(status.brokers[1].blocked_since, None);
}

#[test]
fn a_change_that_waits_for_a_window_leaves_the_cluster_ready_but_hides_no_failure() {
    let mut cluster = cluster(2);
    let (mut healthy, mut failing) = (report(&cluster, &[ready(), ready()]), report(&cluster, &[ready(), json!({})]));
    written(&mut cluster, &mut healthy, 10);
    let windows = json!({"windows": [{"days": ["Saturday"], "start": "22:00", "end": "04:00"}]});
    (cluster.spec.maintenance, cluster.metadata.generation) = (serde_json::from_value(windows).unwrap(), Some(2));
    cluster.spec.config.insert("num.partitions".into(), json!(3));
    let status = written(&mut cluster, &mut healthy, 20);
    let found = ["Ready", "Reconciling", "RolloutComplete"].map(|type_| condition(&status, type_));
    assert_eq!(found, ["True", "False", "False"].map(|status| format!("{status}/WaitingForMaintenanceWindow")));
    assert_eq!(
        (status.observed_generation, json!(status.maintenance)["windowEnd"].as_str()),
        (Some(2), Some("1970-01-04T04:00:00Z"))
    );
    let message = &conditions::find(&status.conditions, "Ready").unwrap().message;
    let expected =
        "restart of 2 broker(s) waits for the maintenance window that opens on Saturday, 1970-01-03 at 22:00 (UTC)";
    assert!(message.contains(expected), "{message}");

    assert_eq!(condition(&written(&mut cluster, &mut failing, 30), "Ready"), "False/Rolling");

    cluster.spec.maintenance.as_mut().unwrap().time_zone = Some("Europe/Berln".into());
    let status = written(&mut cluster, &mut healthy, 40);
    assert_eq!(condition(&status, "Stalled"), "True/InvalidMaintenance");
    assert_eq!(condition(&status, "RolloutComplete"), "False/WaitingForMaintenanceWindow");
}

#[test]
fn scaling_that_waits_for_a_window_hides_no_volume_that_fills_up() {
    let mut cluster = cluster(1);
    let mut healthy = report(&cluster, &[ready()]);
    for (automatic, expected) in [("Waiting", maintenance::WAITING), ("NoSpace", "NoSpace")] {
        let rebalance = json!({"state": maintenance::WAITING, "automatic": {"reason": automatic}});
        let mut value = json!(RebalanceStatus::default());
        k8s_openapi::DeepMerge::merge_from(&mut value, rebalance);
        healthy.scaling.rebalance = serde_json::from_value(value).unwrap();
        let status = written(&mut cluster, &mut healthy, 10);
        assert_eq!(condition(&status, "Balanced"), format!("False/{expected}"));
        assert_eq!(condition(&status, "Ready"), "True/WaitingForMaintenanceWindow");
    }
}

#[test]
fn an_unknown_version_stalls_only_once_nothing_else_is_left_to_do() {
    let mut cluster = cluster(2);
    let mut healthy = report(&cluster, &[ready(), ready()]);
    written(&mut cluster, &mut healthy, 10);
    cluster.spec.version = Some("9.9.9".into());
    cluster.spec.config.insert("num.partitions".into(), json!(3));
    let status = written(&mut cluster, &mut healthy, 20);
    assert_eq!(
        [condition(&status, "Reconciling"), condition(&status, "Stalled")],
        ["True/Rolling", "False/Progressing"]
    );

    assert_eq!(condition(&status, "ConfigurationApplied"), "False/UnknownVersion");

    cluster.spec.config.clear();
    let status = written(&mut cluster, &mut healthy, 30);
    assert_eq!(
        [condition(&status, "Reconciling"), condition(&status, "Stalled")],
        ["False/Stalled", "True/UnknownVersion"]
    );
    assert_eq!(status.version.as_deref(), Some(env!("CARGO_PKG_VERSION")), "the brokers still run it");
    assert_eq!(status.rollout.unwrap().reason, COMPLETE);
}

#[test]
fn the_version_is_what_the_brokers_report() {
    let mut cluster = cluster(1);
    (cluster.spec.version, cluster.spec.image) = (Some("9.9.9".into()), Some("mine/broker:1".into()));
    let mut other = report(&cluster, &[ready()]);
    let status = written(&mut cluster, &mut other, 10);
    assert_eq!((condition(&status, "Ready").as_str(), status.version), ("False/VersionMismatch", None));
    let message = &conditions::find(&status.conditions, "RolloutComplete").unwrap().message;
    assert!(message.contains(concat!(env!("CARGO_PKG_VERSION"), ", not 9.9.9; correct spec.image")), "{message}");
    let Some(Ok(view)) = &mut other.view else { panic!("no view") };
    view.brokers[0].version = "9.9.9".into();
    let status = written(&mut cluster, &mut other, 20);
    assert_eq!((condition(&status, "Ready").as_str(), status.version.as_deref()), ("True/Reconciled", Some("9.9.9")));
}

#[test]
fn an_older_version_is_ready_and_the_newer_one_is_named() {
    let mut cluster = cluster(1);
    let healthy = report(&cluster, &[ready()]);
    let mut valid = validated(&cluster, &healthy.observed);
    valid.newer_version = Some("0.9.0".into());
    let current = written(&mut cluster, &mut healthy.clone(), 10);
    assert!(conditions::find(&current.conditions, "UpgradeAvailable").is_none());
    let mut report = healthy;
    report.brokers = valid
        .brokers
        .iter()
        .map(|broker| planner::broker_state(broker, build::broker(&valid, broker).workload.as_ref(), &report.observed))
        .collect();
    let status = status(&cluster, &valid, &report, &at(20));
    assert_eq!(condition(&status, "Ready"), "True/Reconciled");
    let message = &conditions::find(&status.conditions, "UpgradeAvailable").unwrap().message;
    assert!(message.contains("supports 0.9.0; to update"), "{message}");
}

#[test]
fn a_cluster_that_clients_cannot_reach_is_not_ready() {
    let mut cluster = cluster(1);
    let mut healthy = report(&cluster, &[ready()]);
    healthy.bootstrap = Some(Err(KafkaError::Unreachable { address: "c-bootstrap".into(), reason: "refused".into() }));
    assert_eq!(condition(&written(&mut cluster, &mut healthy, 10), "Ready"), "False/Unreachable");
    healthy.bootstrap = Some(Ok(()));
    let Some(Ok(view)) = &mut healthy.view else { panic!("no view") };
    view.partitions.leaderless = 1;
    let status = written(&mut cluster, &mut healthy, 20);
    assert_eq!(condition(&status, "Available"), "False/PartitionsOffline");
    assert_eq!(condition(&status, "Ready"), "False/PartitionsOffline");
}

fn configuration(status: &ClusterStatus) -> (String, &str) {
    let message = &conditions::find(&status.conditions, "ConfigurationApplied").unwrap().message;
    (condition(status, "ConfigurationApplied"), message)
}

#[test]
fn settings_that_need_a_restart_are_named_until_the_last_broker_has_them() {
    let mut cluster = cluster(1);
    let mut before = report(&cluster, &[ready()]);
    written(&mut cluster, &mut before, 10);
    cluster.spec.config.extend([("num.partitions".into(), json!(3)), ("log.retention.ms".into(), json!(5))]);
    // The file is written, and the pod is the old one.
    let mut configured = report(&cluster, &[ready()]);
    configured.observed.pods.get_mut(&0).unwrap().metadata.labels =
        Some([("controller-revision-hash".to_owned(), "old".to_owned())].into());
    for report in [&mut before, &mut configured] {
        let status = written(&mut cluster, report, 20);
        let (condition, message) = configuration(&status);
        assert_eq!(condition, "False/RestartRequired");
        assert!(message.contains("changes of num.partitions need a restart"), "{message}");
    }
    let mut after = report(&cluster, &[ready()]);
    assert_eq!(configuration(&written(&mut cluster, &mut after, 30)).0, "True/Applied");
}

#[test]
fn a_setting_without_effect_is_applied_with_a_notice() {
    let mut cluster = cluster(1);
    cluster.spec.config.insert("replica.selector.class".into(), json!("a.B"));
    let mut healthy = report(&cluster, &[ready()]);
    let status = written(&mut cluster, &mut healthy, 10);
    let (applied, message) = configuration(&status);
    assert_eq!(applied, "True/Applied");
    assert!(message.contains("replica.selector.class has no effect: "), "{message}");
}

#[test]
fn an_override_is_reported_with_the_command_that_removes_it() {
    let mut cluster = cluster(1);
    let mut healthy = report(&cluster, &[ready()]);
    let Some(Ok(view)) = &mut healthy.view else { panic!("no view") };
    view.dynamic_settings.entry("log.retention.ms".into()).or_default().brokers.push(0);
    let status = written(&mut cluster, &mut healthy, 10);
    assert_eq!(configuration(&status).0, "True/Applied");
    assert!(configuration(&status).1.contains("an administrator has set log.retention.ms"), "{status:?}");

    cluster.spec.config.insert("log.retention.hours".into(), json!(5));
    let status = written(&mut cluster, &mut healthy, 20);
    let (applied, message) = configuration(&status);
    assert_eq!([applied, condition(&status, "Ready")], ["False/Overridden", "True/Reconciled"]);
    assert!(message.starts_with("spec.config[\"log.retention.hours\"]"), "{message}");
    assert!(message.ends_with("`odradek broker alter 0 --unset log.retention.ms`"), "{message}");
}

#[test]
fn a_new_spec_is_not_applied_while_no_broker_answers() {
    let mut cluster = cluster(1);
    cluster.spec.config.insert("log.retention.ms".into(), json!(5));
    let mut healthy = report(&cluster, &[ready()]);
    let mut silent = ReconcileReport { view: None, ..healthy.clone() };
    assert_eq!(configuration(&written(&mut cluster, &mut silent, 10)).0, "Unknown/WaitingForBrokers");
    written(&mut cluster, &mut healthy, 20);
    assert_eq!(configuration(&written(&mut cluster, &mut silent, 30)).0, "True/Applied");
    cluster.spec.config.clear();
    cluster.metadata.generation = Some(2);
    assert_eq!(configuration(&written(&mut cluster, &mut silent, 40)).0, "Unknown/WaitingForBrokers");
}
