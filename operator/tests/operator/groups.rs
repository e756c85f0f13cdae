// SPDX-License-Identifier: Apache-2.0
//! Tests of Groups with a real API server and fake brokers.

use std::sync::Arc;

use anyhow::ensure;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::events::v1::Event;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{Api, DeleteParams, ListParams, Patch, PatchParams};
use odradek_crds::{Cluster, Group, Topic};
use odradek_e2e::control_plane::ControlPlaneOptions;
use odradek_harness::eventually_async;
use odradek_operator::controllers::{self, Scope};
use serde_json::{Value, json};

use crate::scenario::scenario;
use crate::support::{
    PATIENCE, TestEnvironment, install_definitions, small_cluster, start_api_server, topic_condition, until,
};

const HOME: &str = "groups";
const RESET: &str = "share.auto.offset.reset";
const LIMIT: &str = "share.delivery.count.limit";
const LETTERS: &str = "errors.deadletterqueue.topic.name";
const READY: &str = "Ready/Reconciled";

#[tokio::test]
#[ignore = "needs an API server: make test-all"]
async fn groups() {
    let (_plane, client) = start_api_server(ControlPlaneOptions::default()).await;
    let test = TestEnvironment::new(&client, HOME).await;
    Api::<CustomResourceDefinition>::all(client).delete("groups.odradek.dev", &DeleteParams::default()).await.unwrap();
    until("Groups are not served", async || test.api::<Group>().list(&ListParams::default()).await.err()).await;
    let controllers = tokio::spawn(controllers::run(Scope::All, Arc::clone(&test.context)));

    scenario!(topics_do_not_wait_for_the_definition_of_groups(&test));
    install_definitions(&test.client).await;
    scenario!(a_group_waits_for_its_cluster_but_not_for_its_dead_letter_topic(&test));
    scenario!(drift_is_corrected_unless_the_group_is_paused_or_invalid(&test));
    scenario!(a_restored_group_takes_over_only_settings_that_it_lists(&test));
    scenario!(a_renamed_resource_keeps_the_group(&test));
    scenario!(a_status_with_another_name_deletes_no_group(&test));
    scenario!(a_deletion_waits_for_a_pause_and_for_members(&test));
    scenario!(a_team_needs_the_prefixes_of_group_and_dead_letter_topic(&test));
    scenario!(a_team_gets_a_queue_only_for_its_own_topics(&test));
    controllers.abort();
}

fn manifest(kind: &str, name: &str, mut spec: Value) -> String {
    spec["clusterRef"] = json!({"name": "c", "namespace": HOME});
    json!({"apiVersion": "odradek.dev/v1alpha1", "kind": kind, "metadata": {"name": name}, "spec": spec}).to_string()
}

async fn create(test: &TestEnvironment, name: &str, spec: Value, expected: &str) {
    test.create::<Group>(&manifest("Group", name, spec)).await;
    wait(test, name, expected).await;
}

async fn edit(test: &TestEnvironment, name: &str, spec: Value) -> kube::Result<Group> {
    test.api::<Group>().patch(name, &PatchParams::default(), &Patch::Merge(json!({"spec": spec}))).await
}

async fn delete(test: &TestEnvironment, name: &str) {
    test.api::<Group>().delete(name, &DeleteParams::default()).await.unwrap();
}

/// Waits until the current generation has a true condition with this `type/reason`.
async fn wait(test: &TestEnvironment, name: &str, expected: &str) {
    let found = eventually_async(PATIENCE, async || {
        let Group { metadata, status, .. } = test.api::<Group>().get(name).await?;
        let all = status.unwrap_or_default().conditions;
        let mut current = all.iter().filter(|of| of.status == "True" && of.observed_generation == metadata.generation);
        ensure!(
            current.any(|of| format!("{}/{}", of.type_, of.reason) == expected),
            "{name} is not {expected}: {all:?}"
        );
        Ok(())
    });
    found.await.unwrap();
}

async fn until_event(test: &TestEnvironment, reason: &str) {
    let params = ListParams::default().fields(&format!("regarding.kind=Group,reason={reason}"));
    until(reason, async || test.api::<Event>().list(&params).await.unwrap().items.pop()).await;
}

fn settings(test: &TestEnvironment, group: &str) -> Value {
    test.kafka.with_group(HOME, "c", group, |group| json!(group.settings))
}

async fn topics_do_not_wait_for_the_definition_of_groups(test: &TestEnvironment) {
    test.create::<Topic>(&manifest("Topic", "early", json!({}))).await;
    until("the Topic is reconciled", async || {
        let topic = test.api::<Topic>().get("early").await.unwrap();
        (topic_condition(&topic, "Ready") != "Unknown/NotReconciled").then_some(())
    })
    .await;
}

async fn a_group_waits_for_its_cluster_but_not_for_its_dead_letter_topic(test: &TestEnvironment) {
    let config = json!({RESET: "earliest", LETTERS: "dlq.jobs"});
    create(test, "jobs", json!({"groupName": "typo", "config": config}), "Reconciling/ClusterNotFound").await;
    edit(test, "jobs", json!({"groupName": null})).await.unwrap();
    test.create::<Cluster>(&small_cluster("c")).await;
    test.kafka.serve(HOME, "c");
    until("the StatefulSet is created", async || test.api::<StatefulSet>().get_opt("c-0").await.unwrap()).await;
    test.start_fake_pod("c").await;
    wait(test, "jobs", "Reconciling/DeadLetterTopicMissing").await;
    assert_eq!(settings(test, "jobs"), json!({RESET: "earliest"}));

    let topic = json!({"config": {"errors.deadletterqueue.group.enable": true}});
    test.create::<Topic>(&manifest("Topic", "dlq.jobs", topic)).await;
    wait(test, "jobs", READY).await;
    assert_eq!(settings(test, "jobs"), config);
    until_event(test, "ChangedSettings").await;
    for (field, value) in [("groupName", json!("other")), ("clusterRef", json!({"name": "d"}))] {
        let refused = edit(test, "jobs", json!({field: value})).await.unwrap_err().to_string();
        assert!(refused.contains(&format!("{field} cannot change")), "{refused}");
    }
}

async fn drift_is_corrected_unless_the_group_is_paused_or_invalid(test: &TestEnvironment) {
    create(test, "drift", json!({"config": {LIMIT: 3}}), READY).await;
    edit(test, "drift", json!({"paused": true})).await.unwrap();
    wait(test, "drift", "Paused/SpecPaused").await;
    let drifted = json!({LIMIT: "9", LETTERS: "dlq.jobs"});
    test.kafka
        .with_group(HOME, "c", "drift", |group| group.settings = serde_json::from_value(drifted.clone()).unwrap());
    for (spec, state, expected) in [
        (json!({"config": {LIMIT: "3"}}), "Paused/SpecPaused", &drifted),
        (json!({"paused": null, "config": {"nothing": 1}}), "Stalled/InvalidConfig", &drifted),
        (json!({"config": {"nothing": null}}), READY, &json!({LIMIT: "3"})),
    ] {
        edit(test, "drift", spec).await.unwrap();
        wait(test, "drift", state).await;
        assert_eq!(&settings(test, "drift"), expected);
    }
    until_event(test, "InvalidConfig").await;
}

async fn a_restored_group_takes_over_only_settings_that_it_lists(test: &TestEnvironment) {
    let config = settings(test, "jobs");
    delete(test, "jobs").await;
    create(test, "jobs", json!({"deletionPolicy": "Delete"}), "Stalled/SettingsNotListed").await;
    delete(test, "jobs").await;
    test.until_deleted::<Group>("jobs").await;
    assert_eq!(settings(test, "jobs"), config);
    create(test, "jobs", json!({"config": config}), READY).await;
}

async fn a_renamed_resource_keeps_the_group(test: &TestEnvironment) {
    // With the special characters of field selectors and paths.
    const NAME: &str = r"A,b=c/d\e f";
    let spec = |limit: i32| json!({"groupName": NAME, "deletionPolicy": "Delete", "config": {LIMIT: limit}});
    create(test, "old", spec(3), READY).await;
    create(test, "new", spec(4), "Stalled/GroupConflict").await;
    assert_eq!(settings(test, NAME), json!({LIMIT: "3"}));
    // An attempt to delete the group would wait for ever.
    test.kafka.with_group(HOME, "c", NAME, |group| group.has_members = true);
    delete(test, "old").await;
    test.until_deleted::<Group>("old").await;
    wait(test, "new", READY).await;
    assert_eq!(settings(test, NAME), json!({LIMIT: "4"}));
}

async fn a_status_with_another_name_deletes_no_group(test: &TestEnvironment) {
    let config = settings(test, "jobs");
    create(test, "copy", json!({"deletionPolicy": "Delete"}), READY).await;
    // With an invalid spec the operator does not correct the name.
    edit(test, "copy", json!({"config": {"nothing": 1}})).await.unwrap();
    wait(test, "copy", "Stalled/InvalidConfig").await;
    let status = Patch::Merge(json!({"status": {"groupName": "jobs"}}));
    test.api::<Group>().patch_status("copy", &PatchParams::default(), &status).await.unwrap();
    delete(test, "copy").await;
    test.until_deleted::<Group>("copy").await;
    assert_eq!(settings(test, "jobs"), config);
}

async fn a_deletion_waits_for_a_pause_and_for_members(test: &TestEnvironment) {
    create(test, "busy", json!({"deletionPolicy": "Delete", "config": {LIMIT: 3}}), READY).await;
    edit(test, "busy", json!({"paused": true})).await.unwrap();
    delete(test, "busy").await;
    wait(test, "busy", "Stalled/DeletionPaused").await;
    test.kafka.with_group(HOME, "c", "busy", |group| group.has_members = true);
    edit(test, "busy", json!({"paused": null})).await.unwrap();
    wait(test, "busy", "Reconciling/DeletionFailed").await;
    assert_eq!(settings(test, "busy"), json!({LIMIT: "3"}));
    test.kafka.with_group(HOME, "c", "busy", |group| group.has_members = false);
    test.until_deleted::<Group>("busy").await;
    assert_eq!(settings(test, "busy"), json!({}));
    until_event(test, "Deleted").await;
}

async fn a_team_needs_the_prefixes_of_group_and_dead_letter_topic(test: &TestEnvironment) {
    let team = test.beside("team-a").await;
    let admit = async |prefixes: Value| {
        let patch = Patch::Merge(json!({"spec": {"access": [{"namespaces": {"from": "All"}, "prefixes": prefixes}]}}));
        test.api::<Cluster>().patch("c", &PatchParams::default(), &patch).await.unwrap();
    };
    test.create::<Topic>(&manifest("Topic", "dlq.a-jobs", json!({}))).await;
    let config = json!({RESET: "earliest", LETTERS: "dlq.a-jobs"});
    create(&team, "a-jobs", json!({"deletionPolicy": "Delete", "config": config}), "Stalled/NamespaceNotAllowed").await;
    for (prefixes, state, expected) in [
        (json!({"topics": ["a-"]}), "Stalled/NameNotAllowed", &json!({})),
        (json!({"groups": ["a-"], "topics": ["a-"]}), "Stalled/DeadLetterTopicRefused", &json!({RESET: "earliest"})),
        (json!({"groups": ["a-"], "topics": ["a-", "dlq.a-"]}), READY, &config),
        (json!({"groups": ["b-"]}), "Stalled/NameNotAllowed", &config),
    ] {
        admit(prefixes).await;
        wait(&team, "a-jobs", state).await;
        assert_eq!(&settings(test, "a-jobs"), expected);
    }
    delete(&team, "a-jobs").await;
    team.until_deleted::<Group>("a-jobs").await;
    assert_eq!(settings(test, "a-jobs"), config, "a team without access has deleted the group");
}

async fn a_team_gets_a_queue_only_for_its_own_topics(test: &TestEnvironment) {
    let team = test.beside("team-q").await;
    let access = json!([{"namespaces": {"from": "All"}, "prefixes": {"groups": ["q-"], "topics": ["q-"]}}]);
    let patch = Patch::Merge(json!({"spec": {"access": access}}));
    test.api::<Cluster>().patch("c", &PatchParams::default(), &patch).await.unwrap();
    create(&team, "q-workers", json!({"queueTopics": ["dlq.jobs"]}), "Stalled/QueueTopicRefused").await;
    edit(&team, "q-workers", json!({"queueTopics": ["q-jobs"]})).await.unwrap();
    wait(&team, "q-workers", "Reconciling/QueueTopicMissing").await;
    team.create::<Topic>(&manifest("Topic", "q-jobs", json!({}))).await;
    wait(&team, "q-workers", READY).await;
    assert_eq!(test.kafka.with_group(HOME, "c", "q-workers", |group| group.queue_topics.clone()), ["q-jobs"]);
    assert_eq!(settings(test, "q-workers"), json!({RESET: "earliest"}));
    // The queue remains, so it keeps the setting by which the limits count it.
    edit(&team, "q-workers", json!({"queueTopics": null})).await.unwrap();
    wait(&team, "q-workers", READY).await;
    assert_eq!(settings(test, "q-workers"), json!({RESET: "earliest"}));
}
