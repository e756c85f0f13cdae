// SPDX-License-Identifier: Apache-2.0
//! Tests of Topics with a real API server and fake brokers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::ensure;
use futures::StreamExt;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams};
use odradek_crds::{Cluster, Topic, names};
use odradek_e2e::control_plane::ControlPlaneOptions;
use odradek_harness::eventually_async;
use odradek_operator::controllers::{self, Scope};
use odradek_plan::kafka::{Kafka as _, TopicView};
use odradek_plan::managed::resource::is_reconciled;
use serde_json::json;

use crate::scenario::scenario;
use crate::support::{
    PATIENCE, TestEnvironment, assert_idle, cluster_condition, condition, deletion_confirmation, key, small_cluster,
    start_api_server, topic_condition, until, until_all, until_cached,
};

#[tokio::test]
#[ignore = "needs an API server: make test-all"]
async fn topics() {
    let (_plane, client) = start_api_server(ControlPlaneOptions::default()).await;
    let test = TestEnvironment::new(&client, "topics").await;
    let controllers =
        tokio::spawn(controllers::run(Scope::Namespace(test.namespace.clone()), Arc::clone(&test.context)));

    scenario!(a_topic_waits_for_its_cluster_and_is_then_created(&test));
    scenario!(an_existing_topic_is_taken_over(&test));
    scenario!(a_topic_follows_the_spec(&test));
    scenario!(a_paused_topic_is_not_changed(&test));
    scenario!(a_typing_error_can_be_corrected_until_the_topic_exists(&test));
    scenario!(an_invalid_spec_is_reported(&test));
    scenario!(the_older_of_two_conflicting_topics_wins(&test));
    scenario!(a_restored_loser_deletes_no_records(&test));
    scenario!(a_partition_without_a_leader_blocks_no_topic(&test));
    scenario!(a_topic_stays_ready_while_a_replica_moves(&test));
    scenario!(deletion_follows_the_policy(&test));
    scenario!(a_newer_topic_with_the_same_name_is_not_deleted(&test));
    scenario!(a_deletion_waits_for_unavailable_brokers(&test));
    scenario!(a_thousand_topics_are_created_at_once(&test));
    scenario!(a_topic_can_be_deleted_after_its_cluster(&test));
    controllers.abort();
}

async fn a_paused_topic_is_not_changed(test: &TestEnvironment) {
    test.create::<Topic>(&topic("paused", "  partitions: 1")).await;
    wait(test, "paused", "Ready", "True/Reconciled").await;
    let (topics, clusters) = (test.api::<Topic>(), test.api::<Cluster>());
    let partitions = || test.kafka.topic_of(&test.namespace, "c", "paused").unwrap().partitions;
    let edit = json!({"spec": {"paused": true, "partitions": 2}});
    topics.patch("paused", &PatchParams::default(), &Patch::Merge(&edit)).await.unwrap();
    let paused = wait(test, "paused", "Paused", "True/SpecPaused").await;
    assert_eq!((topic_condition(&paused, "Ready").as_str(), partitions()), ("True/Reconciled", 1));

    // The topic is lost, and returns.
    let view = test.kafka.topic_of(&test.namespace, "c", "paused").unwrap();
    test.kafka.delete_topic(&key(&test.namespace, "c"), &view.id).await.unwrap();
    for expected in ["False/MissingInKafka", "True/Reconciled"] {
        let look = Patch::Merge(json!({"metadata": {"annotations": {"example.com/look": expected}}}));
        topics.patch("paused", &PatchParams::default(), &look).await.unwrap();
        wait(test, "paused", "Ready", expected).await;
        test.kafka.put_topic(&test.namespace, "c", "paused", view.clone());
    }

    // Then its Cluster is paused.
    clusters.patch("c", &PatchParams::default(), &Patch::Merge(&json!({"spec": {"paused": true}}))).await.unwrap();
    topics.patch("paused", &PatchParams::default(), &Patch::Merge(&json!({"spec": {"paused": null}}))).await.unwrap();
    until("the Topic is paused by its Cluster", async || {
        let topic = topics.get("paused").await.unwrap();
        condition(&topic.status.unwrap().conditions, "Paused").message.contains("Cluster c is paused").then_some(())
    })
    .await;
    assert_eq!(partitions(), 1);
    clusters.patch("c", &PatchParams::default(), &Patch::Merge(&json!({"spec": {"paused": null}}))).await.unwrap();
    until("the topic follows the spec again", async || (partitions() == 2).then_some(())).await;
}

async fn a_topic_stays_ready_while_a_replica_moves(test: &TestEnvironment) {
    test.create::<Topic>(&topic("moving", "  partitions: 1\n  replicas: 1")).await;
    wait(test, "moving", "Ready", "True/Reconciled").await;
    let (kafka, namespace) = (&test.kafka, &test.namespace);
    kafka.put_partitions(namespace, "c", "moving", &[&[0]]);
    kafka.with_layout(namespace, "c", |layout| {
        let partition = layout.partitions.last_mut().unwrap();
        (partition.adding, partition.removing) = (vec![0], vec![1]);
    });
    kafka.put_topic(
        namespace,
        "c",
        "moving",
        TopicView { replicas: 2, ..kafka.topic_of(namespace, "c", "moving").unwrap() },
    );
    let edit = json!({"spec": {"config": {"retention.ms": "1000"}}});
    test.api::<Topic>().patch("moving", &PatchParams::default(), &Patch::Merge(&edit)).await.unwrap();
    let reconciled = async || Some(test.api::<Topic>().get("moving").await.unwrap()).filter(is_reconciled);
    assert_eq!(until("the new spec is reconciled", reconciled).await.status.unwrap().replicas, Some(1));
    test.api::<Topic>().delete("moving", &DeleteParams::default()).await.unwrap();
    kafka.with_layout(namespace, "c", |layout| drop(layout.partitions.pop()));
}

async fn a_typing_error_can_be_corrected_until_the_topic_exists(test: &TestEnvironment) {
    let mistaken = topic("typo", "  topicName: mistyped\n  partitions: 3\n").replace("{name: c}", "{name: cc}");
    test.create::<Topic>(&mistaken).await;
    wait(test, "typo", "Ready", "False/ClusterNotFound").await;
    let topics = test.api::<Topic>();
    let edit = async |spec| topics.patch("typo", &PatchParams::default(), &Patch::Merge(&json!({"spec": spec}))).await;
    edit(json!({"clusterRef": {"name": "c"}, "topicName": "typo.orders"})).await.unwrap();
    wait(test, "typo", "Ready", "True/Reconciled").await;
    assert!(test.kafka.topic_of(&test.namespace, "c", "typo.orders").is_some());
    assert_eq!(test.kafka.topic_of(&test.namespace, "c", "mistyped"), None);
    for (spec, field) in
        [(json!({"topicName": "other"}), "topicName"), (json!({"clusterRef": {"name": "d"}}), "clusterRef")]
    {
        let refused = edit(spec).await.unwrap_err().to_string();
        assert!(refused.contains(&format!("{field} cannot change once the topic exists")), "{refused}");
    }
    // Fewer partitions are accepted, although the topic keeps them.
    edit(json!({"partitions": 1})).await.unwrap();
    let kept = wait(test, "typo", "MorePartitions", "True/CannotBeRemoved").await;
    assert_eq!(topic_condition(&kept, "Ready"), "True/Reconciled");
}

pub(crate) fn topic(name: &str, rest: &str) -> String {
    format!(
        "apiVersion: odradek.dev/v1alpha1\nkind: Topic\nmetadata: {{name: {name}}}\nspec:\n  clusterRef: {{name: c}}\n{rest}"
    )
}

pub(crate) async fn wait(test: &TestEnvironment, name: &str, type_: &str, expected: &str) -> Topic {
    eventually_async(PATIENCE, async || {
        let topic = test.api::<Topic>().get(name).await.unwrap();
        let has = topic.status.as_ref().is_some_and(|status| status.conditions.iter().any(|c| c.type_ == type_));
        let found = if has { topic_condition(&topic, type_) } else { "absent".into() };
        ensure!(found == expected, "{name}: {type_} is {found}, expected {expected}");
        Ok(topic)
    })
    .await
    .unwrap()
}

async fn a_topic_waits_for_its_cluster_and_is_then_created(test: &TestEnvironment) {
    test.create::<Topic>(&topic("orders", "  partitions: 6\n  config: {retention.ms: 1000}\n")).await;
    let waiting = wait(test, "orders", "Ready", "False/ClusterNotFound").await;
    assert_eq!(topic_condition(&waiting, "Reconciling"), "True/ClusterNotFound");
    assert_eq!(topic_condition(&waiting, "Stalled"), "False/Progressing");
    // A waiting Topic is not reconciled again.
    assert_idle(test, "Topic", Duration::from_secs(5), 0).await;

    test.create::<Cluster>(&small_cluster("c")).await;
    wait(test, "orders", "Ready", "False/ClusterNotAvailable").await;
    test.kafka.serve(&test.namespace, "c");
    until("the StatefulSet is created", async || {
        test.api::<k8s_openapi::api::apps::v1::StatefulSet>().get_opt("c-0").await.unwrap()
    })
    .await;
    test.start_fake_pod("c").await;

    let ready = wait(test, "orders", "Ready", "True/Reconciled").await;
    let status = ready.status.as_ref().unwrap();
    assert_eq!((status.partitions, status.replicas, status.topic_id.as_deref()), (Some(6), Some(1), Some("id1")));
    assert_eq!(status.observed_generation, ready.metadata.generation);
    let made = test.kafka.topic_of(&test.namespace, "c", "orders").unwrap();
    assert_eq!(made.config["retention.ms"], "1000");
    assert!(ready.finalizers().is_empty(), "Retain needs no finalizer");
}

async fn an_existing_topic_is_taken_over(test: &TestEnvironment) {
    let config = settings(&[("retention.ms", "9"), ("segment.ms", "5")]);
    let view = TopicView { id: "found".into(), partitions: 2, replicas: 1, config, ..TopicView::default() };
    test.kafka.put_topic(&test.namespace, "c", "existing_one", view.clone());
    let creations = test.kafka.creations();
    test.create::<Topic>(&topic("existing", "  topicName: existing_one\n  partitions: 3\n")).await;
    // Without retention.ms, records would be deleted.
    let refused = wait(test, "existing", "Stalled", "True/SettingsNotListed").await;
    let message = &condition(&refused.status.as_ref().unwrap().conditions, "Stalled").message;
    assert!(message.contains("retention.ms=9, segment.ms=5"), "{message}");
    assert_eq!(test.kafka.topic_of(&test.namespace, "c", "existing_one"), Some(view));

    let listed = json!({"spec": {"config": {"retention.ms": 10, "segment.ms": 5}}});
    test.api::<Topic>().patch("existing", &PatchParams::default(), &Patch::Merge(&listed)).await.unwrap();
    let managed = wait(test, "existing", "Ready", "True/Reconciled").await;
    assert_eq!(managed.status.unwrap().topic_id.as_deref(), Some("found"));
    let changed = test.kafka.topic_of(&test.namespace, "c", "existing_one").unwrap();
    assert_eq!((changed.partitions, changed.config["retention.ms"].as_str()), (3, "10"));
    assert_eq!(test.kafka.creations(), creations);
}

fn settings(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

async fn a_topic_follows_the_spec(test: &TestEnvironment) {
    // Changed with Kafka's tools; the throttle belongs to a reassignment.
    let throttle = "leader.replication.throttled.replicas";
    let mut drifted = test.kafka.topic_of(&test.namespace, "c", "orders").unwrap();
    drifted.config = settings(&[("retention.ms", "9"), ("segment.ms", "5"), (throttle, "*")]);
    test.kafka.put_topic(&test.namespace, "c", "orders", drifted);
    test.kafka.put_partitions(&test.namespace, "c", "orders", &[&[0], &[0]]);
    let edit = json!({"spec": {"partitions": 12, "replicas": 2}});
    test.api::<Topic>().patch("orders", &PatchParams::default(), &Patch::Merge(&edit)).await.unwrap();
    // There is only one broker, which must not prevent the other changes.
    let stalled = wait(test, "orders", "Stalled", "True/ChangeNotSupported").await;
    let message = &condition(&stalled.status.as_ref().unwrap().conditions, "Ready").message;
    assert!(message.contains("spec.replicas: 2 brokers have to accept new replicas"), "{message}");
    assert_eq!(stalled.status.as_ref().unwrap().partitions, Some(12));
    let changed = test.kafka.topic_of(&test.namespace, "c", "orders").unwrap();
    assert_eq!((changed.partitions, changed.config), (12, settings(&[("retention.ms", "1000"), (throttle, "*")])));

    let revert = json!({"spec": {"replicas": null}});
    test.api::<Topic>().patch("orders", &PatchParams::default(), &Patch::Merge(&revert)).await.unwrap();
    wait(test, "orders", "Ready", "True/Reconciled").await;
}

async fn an_invalid_spec_is_reported(test: &TestEnvironment) {
    test.create::<Topic>(&topic("wrong", "  config: {retention.ms: soon, nothing: 1}\n")).await;
    let stalled = wait(test, "wrong", "Stalled", "True/InvalidConfig").await;
    let message = &condition(&stalled.status.as_ref().unwrap().conditions, "Stalled").message;
    assert!(
        message.contains("spec.config[\"retention.ms\"]") && message.contains("spec.config[\"nothing\"]"),
        "{message}"
    );
}

async fn a_partition_without_a_leader_blocks_no_topic(test: &TestEnvironment) {
    test.create::<Topic>(&topic("leaderless", "  deletionPolicy: Delete\n")).await;
    wait(test, "leaderless", "Ready", "True/Reconciled").await;
    test.kafka.lose_leaders(&test.namespace, "c", &["leaderless-0"]);
    test.reconcile("c").await;
    assert!(cluster_condition(&test.cluster("c").await, "Available").starts_with("False/"));

    test.create::<Topic>(&topic("other", "")).await;
    wait(test, "other", "Ready", "True/Reconciled").await;
    // The deletion may be the only remedy.
    test.api::<Topic>().delete("leaderless", &DeleteParams::default()).await.unwrap();
    test.until_deleted::<Topic>("leaderless").await;
    assert!(test.kafka.topic_of(&test.namespace, "c", "leaderless").is_none());
    test.kafka.lose_leaders(&test.namespace, "c", &[]);
    test.reconcile("c").await;
}

async fn a_thousand_topics_are_created_at_once(test: &TestEnvironment) {
    const COUNT: usize = 1000;
    let begun = Instant::now();
    let names: Vec<String> = (0..COUNT).map(|number| format!("many-{number}")).collect();
    let creations = names.iter().map(|name| async { test.create::<Topic>(&topic(name, "")).await });
    futures::stream::iter(creations).buffer_unordered(16).collect::<Vec<_>>().await;
    let created = begun.elapsed();
    until_all("Topics are ready", COUNT, async || {
        let topics = test.api::<Topic>().list(&ListParams::default()).await.unwrap();
        topics.iter().filter(|topic| topic.name_any().starts_with("many-") && is_reconciled(*topic)).count()
    })
    .await;
    println!("{COUNT} Topics: created in {created:?}, all ready after {:?}", begun.elapsed());
}

async fn the_older_of_two_conflicting_topics_wins(test: &TestEnvironment) {
    test.create::<Topic>(&topic("first", "  topicName: shared\n")).await;
    wait(test, "first", "Ready", "True/Reconciled").await;
    // Creation timestamps have a resolution of one second.
    tokio::time::sleep(Duration::from_millis(1100)).await;
    test.create::<Topic>(&topic("second", "  topicName: shared\n  deletionPolicy: Delete\n")).await;
    let second = wait(test, "second", "Stalled", "True/TopicConflict").await;
    let message = &condition(&second.status.as_ref().unwrap().conditions, "Stalled").message;
    assert!(message.contains("managed by Topic first"), "{message}");
    // The younger one must not delete the topic.
    test.api::<Topic>().delete("second", &DeleteParams::default()).await.unwrap();
    test.until_deleted::<Topic>("second").await;
    assert!(test.kafka.topic_of(&test.namespace, "c", "shared").is_some());

    // When the older one is deleted, the younger one manages the topic.
    test.create::<Topic>(&topic("third", "  topicName: shared\n  deletionPolicy: Delete\n")).await;
    wait(test, "third", "Stalled", "True/TopicConflict").await;
    let losers = ListParams::default().labels(names::CONFLICT_LABEL);
    until_all("losers are labelled", 1, async || test.api::<Topic>().list(&losers).await.unwrap().items.len()).await;
    until_cached(test, &test.context.topics, "third").await;
    test.api::<Topic>().delete("first", &DeleteParams::default()).await.unwrap();
    wait(test, "third", "Ready", "True/Reconciled").await;
}

async fn a_restored_loser_deletes_no_records(test: &TestEnvironment) {
    let (topics, params) = (test.api::<Topic>(), PatchParams::default());
    // A backup brings back the label, and Git brings back the rival.
    for (name, has_label) in [("from-backup", true), ("from-git", false)] {
        let view = TopicView { id: name.into(), partitions: 1, replicas: 1, ..TopicView::default() };
        test.kafka.put_topic(&test.namespace, "c", name, view);
        let retention = || test.kafka.topic_of(&test.namespace, "c", name).unwrap().config.remove("retention.ms");
        let edit = async |patch| topics.patch(name, &params, &Patch::Merge(patch)).await.unwrap();
        let until_labelled = async |name: &str| {
            let labelled = ListParams::default().labels(names::CONFLICT_LABEL).fields(&format!("metadata.name={name}"));
            until_all("Topics are labelled", 1, async || topics.list(&labelled).await.unwrap().items.len()).await;
        };
        test.create::<Topic>(&topic(name, "  paused: true\n  config: {retention.ms: 1000}\n")).await;
        until_cached(test, &test.context.topics, name).await;
        if has_label {
            edit(json!({"metadata": {"labels": {names::CONFLICT_LABEL: "true"}}})).await;
        } else {
            test.create::<Topic>(&topic("owner", &format!("  topicName: {name}\n"))).await;
            wait(test, "owner", "Stalled", "True/TopicConflict").await;
            until_labelled("owner").await;
        }
        edit(json!({"spec": {"paused": false}})).await;
        let refused = wait(test, name, "Stalled", "True/WouldDeleteRecords").await;
        // The label keeps the refusal in place without a rival, as the first case shows.
        until_labelled(name).await;
        assert_eq!(retention(), None);
        // Neither a takeover nor the confirmation of another value confirms this one.
        let first = deletion_confirmation(&refused.status.unwrap().conditions);
        edit(json!({"metadata": {"annotations": {names::TAKE_OVER_ANNOTATION: "true"}}})).await;
        edit(json!({"metadata": first["metadata"], "spec": {"config": {"retention.ms": 999}}})).await;
        let second = until("the Topic is refused again", async || {
            let conditions = topics.get(name).await.unwrap().status?.conditions;
            condition(&conditions, "Stalled").message.contains("to 999").then(|| deletion_confirmation(&conditions))
        })
        .await;
        assert_eq!(retention(), None);
        edit(second).await;
        wait(test, name, "Ready", "True/Reconciled").await;
        assert_eq!(retention().as_deref(), Some("999"));
    }
    let view = TopicView { id: "kept".into(), partitions: 1, replicas: 1, ..TopicView::default() };
    test.kafka.put_topic(&test.namespace, "c", "kept", view);
    test.create::<Topic>(&topic("kept", "  paused: true\n  deletionPolicy: Delete\n")).await;
    let restored = json!({"metadata": {"labels": {names::CONFLICT_LABEL: "earlier-uid"}}, "spec": {"paused": false}});
    topics.patch("kept", &params, &Patch::Merge(restored)).await.unwrap();
    wait(test, "kept", "Stalled", "True/WouldDeleteRecords").await;
    topics.delete("kept", &DeleteParams::default()).await.unwrap();
    test.until_deleted::<Topic>("kept").await;
    assert!(test.kafka.topic_of(&test.namespace, "c", "kept").is_some());
}

async fn deletion_follows_the_policy(test: &TestEnvironment) {
    test.create::<Topic>(&topic("goes", "  deletionPolicy: Delete\n")).await;
    let topic_object = wait(test, "goes", "Ready", "True/Reconciled").await;
    assert_eq!(test.api::<Topic>().get("goes").await.unwrap().finalizers(), [names::FINALIZER]);
    assert_eq!(topic_object.topic_name(), "goes");
    let deep = (0..70).fold(json!(0), |inner, _| json!([inner]));
    let too_large = Patch::Merge(json!({"spec": {"config": {"x": deep}}}));
    test.api::<Topic>().patch("goes", &PatchParams::default(), &too_large).await.unwrap();
    wait(test, "goes", "Stalled", "True/TooLarge").await;
    test.api::<Topic>().delete("goes", &DeleteParams::default()).await.unwrap();
    test.until_deleted::<Topic>("goes").await;
    assert!(test.kafka.topic_of(&test.namespace, "c", "goes").is_none());

    test.api::<Topic>().delete("existing", &DeleteParams::default()).await.unwrap();
    assert!(test.kafka.topic_of(&test.namespace, "c", "existing_one").is_some(), "Retain keeps the topic");
}

async fn a_newer_topic_with_the_same_name_is_not_deleted(test: &TestEnvironment) {
    test.create::<Topic>(&topic("mine", "  deletionPolicy: Delete\n")).await;
    wait(test, "mine", "Ready", "True/Reconciled").await;
    // Re-created with Kafka's tools after the last reconciliation, so the Topic still has the previous topic id.
    until_cached(test, &test.context.topics, "mine").await;
    tokio::time::sleep(Duration::from_millis(500)).await;
    let view = TopicView { id: "others".into(), partitions: 1, replicas: 1, ..TopicView::default() };
    test.kafka.put_topic(&test.namespace, "c", "mine", view);
    test.api::<Topic>().delete("mine", &DeleteParams::default()).await.unwrap();
    test.until_deleted::<Topic>("mine").await;
    assert!(test.kafka.topic_of(&test.namespace, "c", "mine").is_some());
}

async fn a_deletion_waits_for_unavailable_brokers(test: &TestEnvironment) {
    test.create::<Topic>(&topic("waits", "  deletionPolicy: Delete\n")).await;
    wait(test, "waits", "Ready", "True/Reconciled").await;
    test.kafka.disconnect(&test.namespace, "c");
    test.api::<Topic>().delete("waits", &DeleteParams::default()).await.unwrap();
    let waiting = wait(test, "waits", "Reconciling", "True/DeletionFailed").await;
    let message = &condition(&waiting.status.as_ref().unwrap().conditions, "Reconciling").message;
    assert!(message.contains("set spec.deletionPolicy to Retain"), "{message}");

    // If no broker is ready, the brokers are not queried.
    let pod = names::pod("c", 0);
    let not_ready = json!({"status": {"conditions": [{"type": "Ready", "status": "False"}]}});
    test.api::<Pod>().patch_status(&pod, &PatchParams::default(), &Patch::Merge(&not_ready)).await.unwrap();
    wait(test, "waits", "Reconciling", "True/ClusterNotAvailable").await;
    // One may follow when the status of the Cluster changes, which names its brokers' outage within seconds.
    assert_idle(test, "Topic", Duration::from_secs(3), 2).await;

    test.kafka.serve(&test.namespace, "c");
    test.report_fake_pod_ready(&pod).await.unwrap();
    test.until_deleted::<Topic>("waits").await;
    assert!(test.kafka.topic_of(&test.namespace, "c", "waits").is_none());
}

async fn a_topic_can_be_deleted_after_its_cluster(test: &TestEnvironment) {
    test.create::<Topic>(&topic("last", "  deletionPolicy: Delete\n")).await;
    wait(test, "last", "Ready", "True/Reconciled").await;
    test.api::<Cluster>().delete("c", &DeleteParams::default()).await.unwrap();
    wait(test, "last", "Ready", "False/ClusterNotFound").await;
    test.api::<Topic>().delete("last", &DeleteParams::default()).await.unwrap();
    test.until_deleted::<Topic>("last").await;
}
