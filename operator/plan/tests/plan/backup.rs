// SPDX-License-Identifier: Apache-2.0
//! The objects and the status of a Cluster with `allTopics` or `restoreFrom`.

use odradek_assembly::config::{Config, TieredStorage};
use odradek_crds::Cluster;
use odradek_model::BACKUP_ENABLE;
use odradek_plan::cluster::pod_layout::file_of;
use odradek_plan::cluster::status::ReconcileReport;
use odradek_plan::cluster::{ObservedCluster, build};
use odradek_plan::kafka::{BackupReport, ClusterView, RestoreView};
use serde_json::{Value, json};

use crate::planned::{cluster, condition, created, status_of, validated, yaml};

const SOURCE: &str = "restoreFrom: {url: 's3://old', credentialsSecret: reader}";

fn with_bucket(fields: &str) -> Cluster {
    cluster(&["{tieredStorage: {url: 's3://new', region: eu, credentialsSecret: keys, ", fields, "}}"].concat())
}

fn first_workload(cluster: &Cluster, observed: &ObservedCluster) -> build::Workload {
    let valid = validated(cluster, observed);
    build::broker(&valid, &valid.brokers[0]).workload.unwrap()
}

fn stage(name: &str) -> RestoreView {
    RestoreView { stage: name.into(), ..RestoreView::default() }
}

fn answered(restore: Option<RestoreView>) -> ReconcileReport {
    let tiered_storage = yaml("{snapshotIntervalMs: 10000}");
    let view = ClusterView { feature_level: 1, tiered_storage, restore, ..ClusterView::default() };
    ReconcileReport { view: Some(Ok(view)), ..ReconcileReport::default() }
}

/// Gives the Cluster its next status, and returns one condition of it, or an empty text.
fn next(cluster: &mut Cluster, report: &ReconcileReport, type_: &str) -> String {
    let status = status_of(cluster, report);
    condition(cluster.status.insert(status), type_).unwrap_or_default()
}

#[test]
fn only_all_topics_switches_the_backup_on() {
    let observed = created(&with_bucket("allTopics: true"));
    Config::parse(file_of(&observed.config_maps[&0]).unwrap()).unwrap();
    assert_eq!(build::settings_of(&observed.config_maps[&0]).unwrap()[BACKUP_ENABLE], "true");
    let mut off = with_bucket("allTopics: false");
    off.spec.config.insert(BACKUP_ENABLE.into(), json!(true));
    assert!(validated(&off, &observed).errors[0].message.contains("set by spec.tieredStorage.allTopics"));
    assert_eq!(build::settings_of(&first_workload(&off, &observed).config_map).unwrap()[BACKUP_ENABLE], "false");
}

#[test]
fn the_source_inherits_the_addressing_style_only_on_the_same_server() {
    for (source, style) in [
        ("url: 's3://old'", json!("virtual-hosted")),
        ("url: 's3://old', addressingStyle: path", json!("path")),
        ("url: 's3://old', endpoint: 'https://other'", Value::Null),
    ] {
        let fields =
            format!("addressingStyle: virtual-hosted, checksum: crc64nvme, kmsKeyId: k, restoreFrom: {{{source}}}");
        let workload = first_workload(&with_bucket(&fields), &ObservedCluster::default());
        let config = Config::parse(file_of(&workload.config_map).unwrap()).unwrap();
        let [own, old] = [config.tiered_storage.unwrap(), config.restore_from.unwrap().store].map(|storage| {
            let TieredStorage::Configured(store) = storage else { panic!("the file names no store") };
            json!(store)
        });
        assert!(own["addressingStyle"] == "virtual-hosted" && own["checksum"] == "crc64nvme", "{own}");
        assert_eq!(old["addressingStyle"], style, "{source}");
        assert!(own["kmsKeyId"] == "k" && old["kmsKeyId"].is_null(), "{own} {old}");
    }
}

#[test]
fn the_broker_reads_the_source_with_the_inherited_fields() {
    for (source, region, secret) in [
        ("url: 's3://old'", json!("eu"), "keys"),
        ("url: 's3://old', credentialsSecret: keys, region: us", json!("us"), "keys"),
        ("url: 'gs://old', credentialsSecret: reader", Value::Null, "reader"),
    ] {
        let fields = format!("caSecret: ca, restoreFrom: {{{source}, clusterId: '12', snapshot: 7, acceptLoss: true}}");
        let workload = first_workload(&with_bucket(&fields), &ObservedCluster::default());
        let restore = Config::parse(file_of(&workload.config_map).unwrap()).unwrap().restore_from.unwrap();
        assert_eq!((restore.brokers, restore.choice.snapshot, restore.choice.accepts_loss), (3, Some(7), true));
        assert_eq!(restore.choice.cluster_id.unwrap().as_str(), "12");
        let TieredStorage::Configured(store) = &restore.store else { panic!("the file names no store") };
        let store = json!(store);
        assert!(store["region"] == region && store["caFile"].is_string(), "{store}");

        let pod = workload.stateful_set.spec.unwrap().template.spec.unwrap();
        let optional = json!({"secretName": secret, "optional": true});
        let volume = pod.volumes.iter().flatten().find(|volume| json!(volume.secret) == optional).unwrap();
        let mount = pod.containers[0].volume_mounts.iter().flatten().find(|mount| mount.name == volume.name).unwrap();
        assert_eq!(store["credentialsDirectory"], mount.mount_path);
    }
}

#[test]
fn a_change_of_the_source_reaches_the_brokers_only_until_the_cluster_has_data() {
    for (before, after) in [(SOURCE, ""), ("", SOURCE), (SOURCE, "restoreFrom: {url: 's3://other'}")] {
        let observed = created(&with_bucket(before));
        #[expect(clippy::large_stack_arrays, reason = "a few reports fit on the stack of a test")]
        for (report, changes) in [
            (ReconcileReport::default(), true),
            (answered(Some(stage("Copying"))), true),
            (answered(Some(stage("Done"))), false),
            (answered(None), false),
        ] {
            let mut changed = with_bucket(after);
            changed.spec.replicas = 4;
            let state = next(&mut changed, &report, "Restored");
            assert_eq!(next(&mut changed, &ReconcileReport::default(), "Restored"), state, "the brokers restart");
            let workload = first_workload(&changed, &observed);
            assert_eq!(workload.stateful_set.spec != observed.stateful_sets[&0].spec, changes, "{after}: {state}");
            assert_eq!(workload.config_map != observed.config_maps[&0], changes, "{after}: {state}");
        }
    }
}

#[test]
fn the_next_restart_drops_a_finished_restore_even_if_the_status_is_lost() {
    let mut observed = created(&with_bucket(SOURCE));
    observed.pods.insert(0, yaml("{metadata: {}, status: {conditions: [{type: Ready, status: 'True'}]}}"));
    assert_eq!(
        first_workload(&with_bucket(&format!("allTopics: true, {SOURCE}")), &observed),
        first_workload(&with_bucket("allTopics: true"), &ObservedCluster::default())
    );
}

#[test]
fn the_condition_shows_the_progress_the_obstacle_and_the_losses() {
    let mut cluster = with_bucket(SOURCE);
    let mut restored = |view| next(&mut cluster, &answered(view), "Restored");
    assert!(restored(None).starts_with("False/Ignored"));
    let loading = RestoreView { done: 2, total: 5, ..stage("Loading") };
    assert_eq!(restored(Some(loading)), "False/Loading: loading the metadata: 2 of 5 records");
    let blocked = RestoreView { problem: Some("access\u{1b}denied".into()), ..stage("Copying") };
    assert_eq!(restored(Some(blocked)), "False/Blocked: access denied");
    let done = RestoreView {
        source_cluster_id: "old".into(),
        snapshot: 7,
        recovery_point_ms: Some(60_999),
        loss_count: 12,
        losses: vec!["orders-0".into()],
        is_retention_paused: true,
        ..stage("Done")
    };
    let message = restored(Some(done));
    for part in
        ["True/Done", "snapshot 7 of cluster old", "1970-01-01T00:01:00Z", "12 range", "orders-0", "resume-retention"]
    {
        assert!(message.contains(part), "{message}");
    }
    assert_eq!(next(&mut with_bucket(""), &answered(None), "Restored"), "");
}

#[test]
fn a_default_that_could_delete_restored_records_is_refused_until_the_spec_has_once_kept_them() {
    let operator_settings = yaml("{log.retention.hours: '1000'}");
    let view = ClusterView { operator_settings, restore: Some(stage("Done")), ..ClusterView::default() };
    let done = ReconcileReport { view: Some(Ok(view)), ..ReconcileReport::default() };
    let mut cluster = with_bucket(SOURCE);
    for (config, expected) in [
        ("{}", "True/WouldDeleteRecords"),
        ("{log.retention.hours: 1000, log.retention.ms: 5}", "True/WouldDeleteRecords"),
        ("{log.retention.hours: 1000, log.retention.bytes: 5}", "True/WouldDeleteRecords"),
        ("{log.retention.hours: 1000, log.cleanup.policy: compact}", "True/WouldDeleteRecords"),
        ("{log.retention.ms: -1}", "True/Done"),
        ("{}", "True/Done"),
    ] {
        cluster.spec.config = yaml(config);
        for report in [&done, &ReconcileReport::default()] {
            let found = next(&mut cluster, report, "Restored");
            assert!(found.starts_with(expected), "{config}: {found}");
        }
    }
}

#[test]
fn a_cluster_is_backed_up_only_with_a_recent_recovery_point() {
    let report = |is_enabled, recovery_point_ms, recovery_point_age_ms| {
        let backup = BackupReport {
            is_reported: true,
            is_enabled,
            recovery_point_ms,
            recovery_point_age_ms,
            unprotected_count: 12,
            unprotected: vec!["logs".into(); 12],
            ..BackupReport::default()
        };
        ReconcileReport { backup: Some(backup), ..answered(None) }
    };
    let mut cluster = with_bucket("allTopics: true");
    // The brokers report a dynamic setting of 10 s instead.
    cluster.spec.config.insert("remote.log.snapshot.interval.ms".into(), json!(60_000));
    #[expect(clippy::large_stack_arrays, reason = "a few reports fit on the stack of a test")]
    for (report, expected) in [
        (report(false, 0, 30_001), "Unknown/Pending"),
        (report(true, 0, 1), "Unknown/Pending"),
        (report(true, 0, 30_001), "False/Behind"),
        (report(true, 60_999, 30_001), "False/Behind"),
        (report(true, 60_999, 30_000), "True/Current"),
        (answered(None), "Unknown/Pending"),
    ] {
        let found = next(&mut cluster, &report, "BackedUp");
        assert!(found.starts_with(expected), "{expected}: {found}");
    }
    next(&mut cluster, &report(true, 60_999, 1), "BackedUp");
    let older = status_of(&cluster, &report(true, 60_999, 20_000));
    assert_eq!(cluster.status.as_ref(), Some(&older), "the age alone must not change the status");
    let names = ["logs"; 10];
    let expected =
        json!({"recoveryPoint": "1970-01-01T00:01:00Z", "unprotectedTopics": names, "unprotectedTopicCount": 12});
    assert_eq!(json!(older.backup), expected);
    cluster.spec = with_bucket("").spec;
    assert_eq!(next(&mut cluster, &report(true, 60_999, 1), "BackedUp"), "");
    assert_eq!(cluster.status.unwrap().backup, None);
}
