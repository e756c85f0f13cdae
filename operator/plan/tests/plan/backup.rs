// SPDX-License-Identifier: Apache-2.0
//! The objects and the status of a Cluster with `spec.backup` or `spec.restoreFrom`.

use odradek_assembly::backups::RestoreMode::{Ask, Automatic};
use odradek_assembly::config::{Config, TieredStorage};
use odradek_crds::Cluster;
use odradek_model::{BACKUP_ENABLE, BACKUP_HISTORY, SPARSE_HISTORY};
use odradek_plan::cluster::pod_layout::file_of;
use odradek_plan::cluster::status::ReconcileReport;
use odradek_plan::cluster::{ObservedCluster, build, restore};
use odradek_plan::kafka::{BackupReport, ClusterView, RestoreView};
use serde_json::{Value, json};

use crate::planned::{cluster, condition, created, status_of, validated, yaml};

const SOURCE: &str = "restoreFrom: {url: 's3://old', credentialsSecret: reader}";

/// A Cluster with a bucket, and with these further fields in its spec.
fn with_bucket(fields: &str) -> Cluster {
    with_options("", fields)
}

/// The same with further options of the bucket.
fn with_options(options: &str, fields: &str) -> Cluster {
    cluster(&["{bucket: {url: 's3://new', region: eu, credentialsSecret: keys, ", options, "}, ", fields, "}"].concat())
}

/// What the brokers report once they have carried out the `restoreFrom` of this new Cluster.
fn carried_out(cluster: &Cluster) -> RestoreView {
    let request = validated(cluster, &ObservedCluster::default()).restore.source.and_then(|source| source.request);
    RestoreView { request_id: request.unwrap_or_default(), ..stage("Done") }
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
fn only_the_field_switches_the_backup_on() {
    let observed = created(&with_bucket("backup: {}"));
    Config::parse(file_of(&observed.config_maps[&0]).unwrap()).unwrap();
    assert_eq!(build::settings_of(&observed.config_maps[&0]).unwrap()[BACKUP_ENABLE], "true");
    let mut off = with_bucket("");
    off.spec.config.insert(BACKUP_ENABLE.into(), json!(true));
    assert!(validated(&off, &observed).errors[0].message.contains("set by spec.backup"));
    assert_eq!(build::settings_of(&first_workload(&off, &observed).config_map).unwrap()[BACKUP_ENABLE], "false");
}

#[test]
fn the_source_inherits_the_addressing_style_only_on_the_same_server() {
    for (source, style) in [
        ("url: 's3://old'", json!("virtual-hosted")),
        ("url: 's3://old', addressingStyle: path", json!("path")),
        ("url: 's3://old', endpoint: 'https://other'", Value::Null),
    ] {
        let options = "addressingStyle: virtual-hosted, checksum: crc64nvme, kmsKeyId: k";
        let workload =
            first_workload(&with_options(options, &format!("restoreFrom: {{{source}}}")), &ObservedCluster::default());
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
        let fields = format!("restoreFrom: {{{source}, clusterId: '12', snapshot: 7, acceptLoss: true}}");
        let workload = first_workload(&with_options("caSecret: ca", &fields), &ObservedCluster::default());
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
    for (before, after) in [
        (SOURCE, ""),
        ("", SOURCE),
        (SOURCE, "restoreFrom: {url: 's3://other'}"),
        ("backup: {}", "backup: {restore: Automatic, ignore: [old]}"),
    ] {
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
        first_workload(&with_bucket(&format!("backup: {{}}, {SOURCE}")), &observed),
        first_workload(&with_bucket("backup: {restore: Automatic}"), &observed)
    );
}

#[test]
fn the_condition_shows_the_progress_the_obstacle_and_the_losses() {
    let mut cluster = with_bucket(SOURCE);
    let done = carried_out(&cluster);
    let mut restored = |view| next(&mut cluster, &answered(view), "Restored");
    assert!(restored(None).starts_with("False/Ignored"));
    let loading = RestoreView { done: 2, total: 5, ..stage("Loading") };
    assert_eq!(restored(Some(loading)), "False/Restoring: loading the metadata: 2 of 5 records");
    let blocked = RestoreView { problem: Some("access\u{1b}denied".into()), ..stage("Copying") };
    assert_eq!(
        restored(Some(blocked)),
        "False/Blocked: check spec.bucket and spec.restoreFrom, which can still be corrected: access denied"
    );
    let done = RestoreView {
        source_cluster_id: "old".into(),
        snapshot: 7,
        recovery_point_ms: Some(60_999),
        loss_count: 12,
        losses: vec!["orders-0".into()],
        is_retention_paused: true,
        ..done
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
fn a_restore_is_done_only_for_the_request_and_the_resource_that_have_caused_it() {
    let mut first = with_bucket(SOURCE);
    let done = answered(Some(carried_out(&first)));
    assert!(next(&mut first, &done, "Restored").starts_with("True/Done"));
    let (mut created_again, mut earlier) = (with_bucket(SOURCE), first.clone());
    created_again.metadata.uid = Some("00000000-0000-4000-8000-000000000009".into());
    earlier.spec.restore_from.get_or_insert_default().at = Some("2026-08-01T12:00:00Z".into());
    for mut cluster in [created_again, earlier] {
        for report in [&done, &ReconcileReport::default()] {
            assert!(next(&mut cluster, report, "Restored").starts_with("False/Ignored"));
        }
        cluster.spec.restore_from = None;
        assert!(next(&mut cluster, &ReconcileReport::default(), "Restored").starts_with("True/Done"));
    }
}

#[test]
fn a_cluster_with_a_backup_looks_for_its_name_and_stalls_on_a_question() {
    for (fields, mode) in [("backup: {ignore: [old]}", Ask), ("backup: {restore: Automatic, ignore: [old]}", Automatic)]
    {
        let mut cluster = with_bucket(fields);
        let workload = first_workload(&cluster, &ObservedCluster::default());
        let config = Config::parse(file_of(&workload.config_map).unwrap()).unwrap();
        assert!(config.cluster_name.unwrap().ends_with("/c"));
        let policy = config.restore_from.unwrap().policy;
        assert_eq!((policy.mode, policy.ignored[0].as_str()), (mode, "old"));

        let question = RestoreView { problem: Some("set spec.backup".into()), ..stage("Copying") };
        assert_eq!(next(&mut cluster, &answered(Some(question)), "Stalled"), "True/RestoreBlocked: set spec.backup");
        assert_eq!(next(&mut cluster, &answered(None), "Restored"), "", "it has started empty");
    }
}

#[test]
fn the_history_needs_no_restart() {
    let (observed, longer) =
        (created(&with_bucket("backup: {}")), with_bucket("backup: {historyHours: 2, dailyHistoryDays: 3}"));
    assert_eq!(first_workload(&longer, &observed).config_map, observed.config_maps[&0]);
    let changes = validated(&longer, &observed).settings.changes(&ClusterView::default());
    assert_eq!([BACKUP_HISTORY, SPARSE_HISTORY].map(|name| changes[name].clone().unwrap()), ["7200000", "259200000"]);
}

#[test]
fn a_default_that_could_delete_restored_records_is_refused_until_the_spec_has_once_kept_them() {
    let operator_settings = yaml("{log.retention.hours: '1000'}");
    let view = ClusterView { operator_settings, restore: Some(stage("Done")), ..ClusterView::default() };
    let done = ReconcileReport { view: Some(Ok(view.clone())), ..ReconcileReport::default() };
    let mut cluster = with_bucket("backup: {restore: Automatic}");
    for (config, is_refused) in [
        ("{}", true),
        ("{log.retention.hours: 1000, log.retention.ms: 5}", true),
        ("{log.retention.hours: 1000, log.retention.bytes: 5}", true),
        ("{log.retention.hours: 1000, log.cleanup.policy: compact}", true),
        ("{log.retention.ms: -1}", false),
        ("{}", false),
    ] {
        cluster.spec.config = yaml(config);
        for report in [&done, &ReconcileReport::default()] {
            assert!(next(&mut cluster, report, "Restored").starts_with("True/Done"));
            let settings = validated(&cluster, &ObservedCluster::default()).settings;
            assert_eq!(restore::settings_refusal(&cluster, &settings, &view).is_some(), is_refused, "{config}");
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
    let mut cluster = with_bucket("backup: {}");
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

#[test]
fn a_spec_that_would_lose_the_backup_or_its_search_stalls() {
    let mut cluster = with_bucket("backup: {}");
    next(&mut cluster, &answered(Some(stage("Copying"))), "Stalled");
    cluster.spec.backup = None;
    assert!(next(&mut cluster, &answered(Some(stage("Copying"))), "Stalled").starts_with("True/RestoreBlocked"));

    let own_id = validated(&cluster, &ObservedCluster::default()).cluster_id;
    let ignoring = with_bucket(&format!("backup: {{ignore: ['{own_id}']}}"));
    assert_eq!(validated(&ignoring, &ObservedCluster::default()).errors[0].reason, "OwnBackupIgnored");
}

#[test]
fn a_bucket_counts_as_used_once_a_broker_can_write_to_it() {
    let mut cluster = with_bucket("");
    for (state, is_used) in [
        ("{isUnused: true}", false),
        ("{isUnused: true, probed: true, storeError: denied}", false),
        ("{isUnused: true, probed: true}", true),
        ("{isUnused: true, probed: true, storeError: denied}", true),
    ] {
        let view = ClusterView { tiered_storage: yaml(state), ..ClusterView::default() };
        next(&mut cluster, &ReconcileReport { view: Some(Ok(view)), ..ReconcileReport::default() }, "Ready");
        assert_eq!(json!(cluster.status)["bucket"]["used"], is_used, "{state}");
    }
}
