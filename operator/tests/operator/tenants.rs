// SPDX-License-Identifier: Apache-2.0
//! Tests of access to a Cluster from other namespaces, with a real API server and fake brokers.

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams};
use odradek_crds::{Cluster, Kind, Topic, User, names};
use odradek_e2e::control_plane::ControlPlaneOptions;
use odradek_operator::controllers::{self, Scope};
use odradek_operator::user::known_users::revoke_deleted;
use serde_json::json;

use crate::scenario::scenario;
use crate::support::{
    TestEnvironment, api_of, cluster_condition, condition, small_cluster, start_api_server, topic_condition, until,
    until_cached,
};
use crate::users::{AUTHORIZATION, DONE, edit, scram, user, wait};

/// Runs the operator for named namespaces, which has a cache for each of them.
#[tokio::test]
#[ignore = "needs an API server: make test-all"]
async fn other_namespaces_use_a_cluster_within_their_prefixes() {
    let (_plane, client) = start_api_server(ControlPlaneOptions::default()).await;
    let kafka = TestEnvironment::new(&client, "kafka").await;
    let teams = [kafka.beside("team-a").await, kafka.beside("team-b").await];
    let scopes = [&kafka, &teams[0], &teams[1]].map(|test| Scope::Namespace(test.namespace.clone()));
    let context = Arc::clone(&kafka.context);
    let controllers = tokio::spawn(async move {
        futures::future::join_all(scopes.map(|scope| controllers::run(scope, Arc::clone(&context)))).await;
    });
    let access = "  access:
  - namespaces: {from: Names, names: [team-a, team-b]}
    prefixes: {topics: [team-], groups: [team-], users: [team-]}
";
    kafka.create::<Cluster>(&(small_cluster("c") + AUTHORIZATION + access)).await;
    kafka.kafka.serve("kafka", "c");
    until("the StatefulSet is created", async || kafka.api::<StatefulSet>().get_opt("c-0").await.unwrap()).await;
    kafka.start_fake_pod("c").await;
    until("the Cluster is ready", async || {
        (cluster_condition(&kafka.cluster("c").await, "Ready") == "True/Reconciled").then_some(())
    })
    .await;

    scenario!(admitted_names_are_created(&kafka, &teams[0]));
    scenario!(a_new_limit_reaches_paused_users_and_refuses_only_growth(&kafka, &teams[0]));
    scenario!(limits_hold_against_a_tenant_who_wants_more(&kafka, &teams[1]));
    scenario!(attacks_are_refused(&kafka, &teams));
    scenario!(a_forged_status_moves_no_topic(&kafka, &teams));
    scenario!(access_ends_with_its_entry(&kafka, &teams[0]));
    scenario!(the_list_of_users_lives_as_long_as_the_data(&kafka, &teams[0]));
    controllers.abort();
}

fn abroad(yaml: &str) -> String {
    yaml.replace("clusterRef: {name: c}", "clusterRef: {name: c, namespace: kafka}")
}

fn topic(name: &str) -> String {
    abroad(&format!(
        "apiVersion: odradek.dev/v1alpha1\nkind: Topic\nmetadata: {{name: {name}}}\nspec:\n  clusterRef: {{name: c}}\n"
    ))
}

async fn topic_is(test: &TestEnvironment, name: &str, expected: &str) {
    let type_ = if expected.starts_with("True/Reconciled") { "Ready" } else { "Stalled" };
    until(&format!("{name}: {type_} is {expected}"), async || {
        let topic = test.api::<Topic>().get(name).await.unwrap();
        let conditions = &topic.status.as_ref()?.conditions;
        conditions
            .iter()
            .any(|condition| condition.type_ == type_)
            .then(|| topic_condition(&topic, type_))
            .filter(|found| found == expected)
    })
    .await;
}

async fn admitted_names_are_created(kafka: &TestEnvironment, team: &TestEnvironment) {
    team.create::<Topic>(&topic("team-orders")).await;
    topic_is(team, "team-orders", "True/Reconciled").await;
    assert!(kafka.kafka.topic_of("kafka", "c", "team-orders").is_some());
    let rights =
        "  authorization: {type: simple, acls: [{resource: {type: topic, name: team-orders}, operations: [All]}]}\n";
    team.create::<User>(&abroad(&user("team-shop", &format!("  authentication: {{type: oauth}}\n{rights}")))).await;
    wait(team, "team-shop", ("Ready", "True/Reconciled")).await;
    assert_eq!(kafka.kafka.user_of("kafka", "c", "team-shop").unwrap().acls.len(), 1);
}

async fn set_limits(kafka: &TestEnvironment, limits: serde_json::Value) {
    let mut access = json!(kafka.cluster("c").await.spec.access);
    access[0]["limits"] = limits;
    let patch = Patch::Merge(json!({"spec": {"access": access}}));
    kafka.api::<Cluster>().patch("c", &PatchParams::default(), &patch).await.unwrap();
    until_cached(kafka, &kafka.context.clusters, "c").await;
}

async fn a_new_limit_reaches_paused_users_and_refuses_only_growth(kafka: &TestEnvironment, team: &TestEnvironment) {
    let params = PatchParams::default();
    edit(team, "team-shop", json!({"spec": {"paused": true}})).await;
    set_limits(kafka, json!({"partitions": 5, "producerByteRate": 10})).await;
    until("the paused User has the quota", async || kafka.kafka.user_of("kafka", "c", "team-shop")?.quotas.pop_first())
        .await;
    let acls = kafka.kafka.user_of("kafka", "c", "team-shop").unwrap().acls;
    assert_eq!(acls.len(), 3, "Create and Alter are denied: {acls:?}");

    let spec = json!({"spec": {"partitions": 6, "config": {"retention.ms": "-1"}}});
    team.api::<Topic>().patch("team-orders", &params, &Patch::Merge(spec)).await.unwrap();
    topic_is(team, "team-orders", "True/LimitExceeded").await;
    let limited = kafka.kafka.topic_of("kafka", "c", "team-orders").unwrap();
    assert!(limited.partitions < 6 && limited.config.contains_key("retention.ms"), "{limited:?}");

    set_limits(kafka, json!(null)).await;
    topic_is(team, "team-orders", "True/Reconciled").await;
    edit(team, "team-shop", json!({"spec": {"paused": null}})).await;
    wait(team, "team-shop", DONE).await;
}

async fn limits_hold_against_a_tenant_who_wants_more(kafka: &TestEnvironment, team: &TestEnvironment) {
    set_limits(kafka, json!({"topics": 1, "groups": 1, "users": 1})).await;
    for (kind, rest) in [
        (Kind::Topic, ""),
        (Kind::Group, "  config: {share.record.lock.duration.ms: 20000}"),
        (Kind::User, "  authentication: {type: oauth}"),
    ] {
        let api = api_of(&team.client, &team.namespace, kind);
        let is_granted = async |number: usize| {
            let name = format!("team-{number}");
            let yaml = topic(&name).replace("Topic", kind.name()) + rest;
            api.create(&PostParams::default(), &serde_yaml::from_str(&yaml).unwrap()).await.unwrap();
            until(&format!("{kind} {name} is granted or rejected"), async || {
                let reason = api.get(&name).await.unwrap().data["status"]["conditions"][0]["reason"].take();
                (reason == "Reconciled" || reason == "LimitExceeded").then(|| reason == "Reconciled")
            })
            .await
        };
        let granted = futures::future::join_all((0..8).rev().map(&is_granted)).await;
        assert_eq!(granted.into_iter().filter(|granted| *granted).count(), 1, "{kind}");
        api.delete_collection(&DeleteParams::default(), &ListParams::default()).await.unwrap();
        assert!(kind == Kind::User || !is_granted(8).await, "the retained object of a {kind} does not count");
    }
    set_limits(kafka, json!(null)).await;
}

async fn attacks_are_refused(kafka: &TestEnvironment, [team, rival]: &[TestEnvironment; 2]) {
    team.create::<Topic>(&topic("orders")).await;
    topic_is(team, "orders", "True/NameNotAllowed").await;
    rival.create::<Topic>(&topic("team-orders")).await;
    topic_is(rival, "team-orders", "True/TopicConflict").await;

    let acl = |resource: &str| {
        format!(
            "  authentication: {{type: oauth}}\n  authorization: {{type: simple, acls: [{{resource: {resource}, operations: [All]}}]}}\n"
        )
    };
    for (name, rest, reason) in [
        ("admin", acl("{type: topic, name: team-x}"), "NameNotAllowed"),
        ("team-one", acl("{type: topic, name: '*'}"), "NameNotAllowed"),
        ("team-two", acl("{type: topic, name: t, patternType: prefix}"), "NameNotAllowed"),
        ("team-three", acl("{type: topic, name: __consumer_offsets}"), "NameNotAllowed"),
        ("team-four", acl("{type: transactionalId, name: team-x}"), "NameNotAllowed"),
        ("team-five", acl("{type: cluster}"), "ClusterAclNotAllowed"),
    ] {
        team.create::<User>(&abroad(&user(name, &rest))).await;
        wait(team, name, ("Stalled", &format!("True/{reason}"))).await;
        assert_eq!(kafka.kafka.user_of("kafka", "c", name), None, "{name}");
    }
    // The second User with a name neither gets the access of the first one, nor ends it.
    tokio::time::sleep(Duration::from_millis(1100)).await;
    rival.create::<User>(&abroad(&scram("team-shop", ""))).await;
    let refused = wait(rival, "team-shop", ("Stalled", "True/UserConflict")).await;
    let message = &condition(&refused.status.as_ref().unwrap().conditions, "Stalled").message;
    assert!(message.contains("managed by User team-shop in namespace team-a"), "{message}");
    rival.api::<User>().delete("team-shop", &DeleteParams::default()).await.unwrap();
    rival.until_deleted::<User>("team-shop").await;
    let known = kafka.kafka.user_of("kafka", "c", "team-shop").unwrap();
    assert_eq!((known.acls.len(), known.passwords.len()), (1, 0));
}

async fn a_forged_status_moves_no_topic(kafka: &TestEnvironment, [forger, owner]: &[TestEnvironment; 2]) {
    let (name, params, topics) = ("team-shared", PatchParams::default(), forger.api::<Topic>());
    // The forger's Topic is the older one, and waits under another name.
    forger.create::<Topic>(&(topic(name) + "  topicName: parked\n  deletionPolicy: Delete\n")).await;
    owner.create::<Topic>(&topic(name)).await;
    topic_is(owner, name, "True/Reconciled").await;
    until_cached(owner, &kafka.context.topics, name).await;
    topics.patch(name, &params, &Patch::Merge(json!({"spec": {"topicName": name}}))).await.unwrap();
    topic_is(forger, name, "True/TopicConflict").await;

    let copied = json!({"status": owner.api::<Topic>().get(name).await.unwrap().status});
    topics.patch_status(name, &params, &Patch::Merge(copied)).await.unwrap();
    topics.patch(name, &params, &Patch::Merge(json!({"spec": {"config": {"retention.ms": 1}}}))).await.unwrap();
    topic_is(forger, name, "True/TopicConflict").await;
    topic_is(owner, name, "True/Reconciled").await;
    assert!(kafka.kafka.topic_of("kafka", "c", name).unwrap().config.is_empty());
}

async fn access_ends_with_its_entry(kafka: &TestEnvironment, team: &TestEnvironment) {
    // A User with a refused change keeps its access, but not beyond the entry.
    let rules = |topic: &str| {
        let rule = format!("{{resource: {{type: topic, name: {topic}}}, operations: [Read]}}");
        json!({"type": "simple", "acls": [serde_yaml::from_str::<serde_json::Value>(&rule).unwrap()]})
    };
    team.create::<User>(&abroad(&user("team-stuck", "  authentication: {type: oauth}\n"))).await;
    for (topic, expected) in [("team-x", DONE), ("other", ("Stalled", "True/NameNotAllowed"))] {
        let patch = json!({"spec": {"authorization": rules(topic)}});
        team.api::<User>().patch("team-stuck", &PatchParams::default(), &Patch::Merge(&patch)).await.unwrap();
        wait(team, "team-stuck", expected).await;
        assert_eq!(kafka.kafka.user_of("kafka", "c", "team-stuck").unwrap().acls.len(), 1, "{topic}");
    }
    // The spec of a paused User says nothing about the ACLs that it has.
    edit(team, "team-stuck", json!({"spec": {"paused": true, "authorization": null}})).await;
    wait(team, "team-stuck", ("Paused", "True/SpecPaused")).await;
    let prefixes = json!({"topics": ["team-orders"], "users": ["team-"]});
    let patch = json!({"spec": {"access": [{"namespaces": {"from": "All"}, "prefixes": prefixes}]}});
    kafka.api::<Cluster>().patch("c", &PatchParams::default(), &Patch::Merge(&patch)).await.unwrap();
    until("the paused User loses the topic", async || {
        kafka.kafka.user_of("kafka", "c", "team-stuck").is_none_or(|known| known.acls.is_empty()).then_some(())
    })
    .await;

    let patch = json!({"spec": {"access": null}});
    kafka.api::<Cluster>().patch("c", &PatchParams::default(), &Patch::Merge(&patch)).await.unwrap();
    for name in ["team-shop", "team-stuck"] {
        wait(team, name, ("Stalled", "True/NamespaceNotAllowed")).await;
        assert_eq!(kafka.kafka.user_of("kafka", "c", name), None);
    }
}

async fn the_list_of_users_lives_as_long_as_the_data(kafka: &TestEnvironment, team: &TestEnvironment) {
    let (clusters, secrets, list) = (kafka.api::<Cluster>(), kafka.api::<Secret>(), names::known_users("c"));
    let access = json!({"spec": {"access": [{"namespaces": {"from": "All"}, "prefixes": {"users": ["team-"]}}]}});
    clusters.patch("c", &PatchParams::default(), &Patch::Merge(access)).await.unwrap();
    let rest = "  authentication: {type: oauth}\n  quotas: {producerByteRate: 1000}\n";
    team.create::<User>(&abroad(&user("team-former", rest))).await;
    wait(team, "team-former", DONE).await;
    clusters.delete("c", &DeleteParams::default()).await.unwrap();
    wait(team, "team-former", ("Ready", "False/ClusterNotFound")).await;
    assert!(secrets.get(&list).await.unwrap().owner_references().is_empty());
    assert!(kafka.kafka.user_of("kafka", "c", "team-former").is_some());

    let restored = kafka.create::<Cluster>(&small_cluster("c")).await;
    revoke_deleted(&restored, &kafka.context).await;
    assert_eq!(kafka.kafka.user_of("kafka", "c", "team-former"), None);

    // There is no garbage collector here, so the end of the data is shown with a Cluster that has never had a pod.
    let list = names::known_users("d");
    let secret = json!({"metadata": {"name": list}, "type": "odradek.dev/known-users"});
    kafka.create::<Secret>(&secret.to_string()).await;
    kafka.create::<Cluster>(&(small_cluster("d") + "  deletionPolicy: Delete\n")).await;
    until("the Cluster has an id", async || kafka.cluster("d").await.status?.cluster_id).await;
    clusters.delete("d", &DeleteParams::default()).await.unwrap();
    let (stateful_sets, collected) =
        (kafka.api::<StatefulSet>(), Patch::Merge(json!({"metadata": {"finalizers": null}})));
    until("the list is deleted", async || {
        drop(stateful_sets.patch("d-0", &PatchParams::default(), &collected).await);
        secrets.get_opt(&list).await.unwrap().is_none().then_some(())
    })
    .await;
}
