// SPDX-License-Identifier: Apache-2.0
//! The restores of deleted topics and of past moments: their permissions, and what the controller reports about them.
use anyhow::ensure;
use odradek_harness::{TIMEOUT, eventually_async};
use odradek_model::{PURGE_TOPIC, RESTORE_TOPIC};
use odradek_wire::messages::{
    AclCreation, ConfigResourceType, CreateAclsRequest, DeleteTopicState, DeleteTopicsRequest,
};
use odradek_wire::{ErrorCode, requests};

use super::cluster::{ALL_TOPICS, TIERED, TieredCluster};
use super::restore::commit;
use crate::support::{create, now_ms};

const AUTHORIZER: [(&str, &str); 2] = [
    ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
    ("allow.everyone.if.no.acl.found", "true"),
];
const NEW_ID: &str = "04040404040404040404040404040404";

// Kafka's numbers for operations and permissions.
const ALL: i8 = 2;
const READ: i8 = 3;
const WRITE: i8 = 4;
const CREATE: i8 = 5;
const DELETE: i8 = 6;
const DESCRIBE: i8 = 8;
const DENY: i8 = 2;
const ALLOW: i8 = 3;

fn acl(permission_type: i8, operation: i8, name: &str) -> AclCreation {
    AclCreation {
        resource_type: if name == "kafka-cluster" { 4 } else { 2 },
        resource_name: name.into(),
        resource_pattern_type: 3,
        principal: "User:ANONYMOUS".into(),
        host: "*".into(),
        operation,
        permission_type,
    }
}

async fn create_acls(tiered: &TieredCluster, creations: Vec<AclCreation>) {
    let created = tiered.client().await.call(CreateAclsRequest { creations }).await.unwrap();
    assert!(created.results.iter().all(|result| result.error_code == 0), "{created:?}");
}

/// Three brokers that keep the deleted topic `t`, and the reference to that topic by its id. Clients may do everything,
/// except that they lack Create on the cluster.
async fn with_deleted_topic() -> (TieredCluster, String) {
    let tiered = TieredCluster::three_brokers(&[ALL_TOPICS, AUTHORIZER].concat()).await;
    let acls = vec![acl(ALLOW, ALL, "*"), acl(ALLOW, ALL, "kafka-cluster"), acl(DENY, CREATE, "kafka-cluster")];
    create_acls(&tiered, acls).await;
    tiered.create(&[0, 1, 2], &[]).await;
    tiered.write(0..2).await;
    tiered.until_backed_up().await;
    let topics = vec![DeleteTopicState { name: Some("t".into()), ..DeleteTopicState::default() }];
    let deletion = DeleteTopicsRequest { topics, timeout_ms: 30_000, ..DeleteTopicsRequest::default() };
    assert_eq!(tiered.client().await.call(deletion).await.unwrap().responses[0].error_code, 0);
    let id = tiered.until_backup(|report| report.deleted.len() == 1).await.deleted[0].topic_id;
    (tiered, format!("id:{}", id.simple()))
}

/// Waits until each broker validates a request with this result. Two of them have to forward it.
async fn until_validated(tiered: &TieredCluster, name: &str, value: &str, error_code: i16) {
    let mut request = requests::alter_settings(ConfigResourceType::Broker, "", [(name, Some(value))]);
    request.validate_only = true;
    for broker in 0..3 {
        eventually_async(TIMEOUT, async || {
            let response = tiered.cluster.client(broker).await.call(request.clone()).await?;
            ensure!(response.responses[0].error_code == error_code, "{name}={value}: {response:?}");
            Ok(())
        })
        .await
        .unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_and_a_purge_need_permissions_on_their_topics() {
    let (mut tiered, by_id) = Box::pin(with_deleted_topic()).await;
    for (operation, topic) in [(READ, "t"), (WRITE, "new"), (CREATE, "new"), (DELETE, "t")] {
        create_acls(&tiered, vec![acl(DENY, operation, topic)]).await;
        let denied = ErrorCode::TopicAuthorizationFailed.code();
        let (restore, purge) = if operation == DELETE { (0, denied) } else { (denied, 0) };
        for source in ["t", " t\n", by_id.as_str()] {
            until_validated(&tiered, RESTORE_TOPIC, &format!("{source} new {NEW_ID}"), restore).await;
            until_validated(&tiered, PURGE_TOPIC, source, purge).await;
        }
        tiered.client().await.call(requests::delete_acls(&[acl(DENY, operation, topic)])).await.unwrap();
    }
    tiered.cluster.kill_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_report_names_only_topics_that_the_client_may_describe() {
    let (mut tiered, _) = Box::pin(with_deleted_topic()).await;
    let created = create(&mut tiered.client().await, "excluded", 1, &[("remote.log.copy.disable", "true")]).await;
    assert_eq!(created.topics[0].error_code, 0);
    tiered.set(ConfigResourceType::Broker, "", &[(RESTORE_TOPIC, format!("t new {NEW_ID}").as_str())]).await;
    for topic in ["t", "new", "excluded"] {
        // Like any new topic, the restored one is unprotected until a cut contains it.
        let visible =
            tiered.until_backup(|report| report.topic_restore.ends == [2] && report.unprotected_count == 1).await;
        assert_eq!((&*visible.topic_restore.name, visible.deleted.len(), visible.unprotected.len()), ("new", 1, 1));
        create_acls(&tiered, vec![acl(DENY, DESCRIBE, topic)]).await;
        let report =
            tiered.until_backup(|report| report.topic_restore.name.is_empty() || report.unprotected.is_empty()).await;
        assert_eq!((report.deleted_count, report.unprotected_count, &*report.topic_restore.stage), (1, 1, "Done"));
        assert_eq!(report.deleted.is_empty(), topic == "t");
        assert_eq!(report.unprotected.is_empty(), topic == "excluded");
        assert_eq!(report.topic_restore.ends.is_empty(), topic != "excluded");
        tiered.client().await.call(requests::delete_acls(&[acl(DENY, DESCRIBE, topic)])).await.unwrap();
    }
    tiered.cluster.kill_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_names_the_stopped_broker_for_which_it_waits() {
    let (mut tiered, _) = Box::pin(with_deleted_topic()).await;
    let [controller, _, stopped] = tiered.controller_first().await;
    tiered.shut_down(stopped).await;
    tiered.set(ConfigResourceType::Broker, "", &[(RESTORE_TOPIC, format!("t t {NEW_ID}").as_str())]).await;
    tiered.until_backup(|report| report.topic_restore.problem.contains(&format!("broker {stopped} is down"))).await;
    tiered.restart(stopped).await;
    tiered.until_backup(|report| report.topic_restore.stage == "Done").await;
    tiered.write(2..4).await;
    tiered.cluster.partition(controller, "t", 0, |partition| partition.isr_nodes.len() == 3).await;
    tiered.cluster.kill_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forwarded_deletion_uploads_the_last_records() {
    let settings = [ALL_TOPICS[0], ("remote.log.snapshot.interval.ms", "3600000")];
    let mut tiered = TieredCluster::three_brokers(&settings).await;
    let [_, other, _] = tiered.controller_first().await;
    tiered.create(&[0, 1, 2], &[]).await;
    tiered.write(0..6).await;
    let topics = vec![DeleteTopicState { name: Some("t".into()), ..DeleteTopicState::default() }];
    let deletion = DeleteTopicsRequest { topics, timeout_ms: 30_000, ..DeleteTopicsRequest::default() };
    assert_eq!(tiered.cluster.client(other).await.call(deletion).await.unwrap().responses[0].error_code, 0);
    tiered.set(ConfigResourceType::Broker, "", &[(RESTORE_TOPIC, format!("t t {NEW_ID}").as_str())]).await;
    assert_eq!(tiered.until_backup(|report| report.topic_restore.stage == "Done").await.topic_restore.ends, [6]);
    tiered.cluster.kill_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_past_moment_aborts_its_open_transaction_and_reports_only_visible_groups() {
    for settings in [&[][..], &[TIERED]] {
        let mut tiered = TieredCluster::one_broker(&[ALL_TOPICS, AUTHORIZER].concat()).await;
        tiered.create(&[0], settings).await;
        tiered.write(0..2).await;
        commit(&tiered, "ahead", 100).await;
        commit(&tiered, "hidden", 1).await;
        create_acls(&tiered, vec![AclCreation { resource_type: 3, ..acl(DENY, DESCRIBE, "hidden") }]).await;
        let (transaction, later) = (tiered.init_transaction("open").await, tiered.init_transaction("later").await);
        tiered.until_backed_up().await;
        tiered.write_in(&transaction, 2).await;
        // Only a cut that has noted the end of the open transaction waits for these offsets.
        tiered.until_backup(|report| report.lagging.contains("offsets 2 to 3")).await;
        let at_ms = now_ms();
        // This transaction holds the next cut back, which could otherwise replace the first one before a snapshot.
        tiered.write(4..6).await;
        tiered.write_in(&later, 6).await;
        tiered.end_transaction(&transaction, true).await;
        tiered.until_backup(|report| report.lagging.contains("to 8;")).await;
        tiered.end_transaction(&later, true).await;
        tiered.until_backed_up().await;
        let topics = vec![DeleteTopicState { name: Some("t".into()), ..DeleteTopicState::default() }];
        let deletion = DeleteTopicsRequest { topics, timeout_ms: 30_000, ..DeleteTopicsRequest::default() };
        assert_eq!(tiered.client().await.call(deletion).await.unwrap().responses[0].error_code, 0);

        let request = format!("t t {NEW_ID} at:{at_ms}");
        tiered.set(ConfigResourceType::Broker, "", &[(RESTORE_TOPIC, request.as_str())]).await;
        let report = tiered.until_backup(|report| report.topic_restore.groups.is_reported).await.topic_restore;
        let groups: Vec<_> = report.groups.groups.iter().map(|found| (&*found.group, &found.offsets[..])).collect();
        assert_eq!((&report.ends[..], groups), (&[4][..], vec![("ahead", &[4][..])]), "{report:?}");
        tiered.until_fetch_returns_records(0, 0).await;
        // The marker that aborts the transaction has the offset 4.
        tiered.write(5..7).await;
        assert_eq!(tiered.consume(0, 0..7).await, [0, 1, 5, 6]);
        tiered.cluster.kill_all().await;
    }
}
