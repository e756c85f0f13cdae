// SPDX-License-Identifier: Apache-2.0
//! Tests of Teams, of Users for ServiceAccounts and of Users for people, with a real API server and fake brokers.

use std::sync::Arc;

use anyhow::ensure;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ConfigMap, Secret, ServiceAccount};
use kube::api::{DeleteParams, Patch, PatchParams};
use odradek_crds::{Cluster, Team, User};
use odradek_e2e::control_plane::ControlPlaneOptions;
use odradek_harness::eventually_async;
use odradek_operator::controllers::{self, Scope};
use odradek_operator::user::known_users::revoke_deleted;
use odradek_plan::user::acls::describe;
use odradek_security::acl::Permission;
use serde_json::{Value, json};

use crate::scenario::scenario;
use crate::support::users::FakeUser;
use crate::support::{PATIENCE, TestEnvironment, condition, small_cluster, start_api_server, until, until_cached};
use crate::users::{AUTHORIZATION, DONE, edit, in_kafka, wait};

const LISTENERS: &str = "{name: pods, port: 9093, type: internal, tls: true, authentication: {type: service-account}}, \
    {name: people, port: 9094, type: internal, tls: true, authentication: {type: oauth, oauth: \
    {issuer: 'https://id.example.com', audience: [kafka], groupsClaim: groups}}}";
const ACCESS: &str = "  access:
  - namespaces: {from: Names, names: [team-a, team-b]}
    prefixes: {topics: [pay.], users: [pay-]}
    teams: [payments]
";
const OWNER: &str = "allow All on Topic prefix pay.";

#[tokio::test]
#[ignore = "needs an API server: make test-all"]
async fn teams_pods_and_people() {
    let (_plane, client) = start_api_server(ControlPlaneOptions::default()).await;
    let kafka = TestEnvironment::new(&client, "kafka").await;
    let (tenant, rival) = (kafka.beside("team-a").await, kafka.beside("team-b").await);
    let controllers = tokio::spawn(controllers::run(Scope::All, Arc::clone(&kafka.context)));
    let cluster = small_cluster("c").replace("{name: plain, port: 9092, type: internal}", LISTENERS);
    kafka.create::<Cluster>(&(cluster + AUTHORIZATION + ACCESS)).await;
    kafka.kafka.serve("kafka", "c");
    until("the StatefulSet is created", async || kafka.api::<StatefulSet>().get_opt("c-0").await.unwrap()).await;
    kafka.start_fake_pod("c").await;

    scenario!(a_tenant_gives_its_own_team_its_own_prefixes(&kafka, &tenant));
    scenario!(a_hostile_tenant_changes_no_other_access(&kafka, &rival));
    scenario!(limits_reach_an_invalid_team(&kafka, &tenant));
    scenario!(an_administrator_takes_a_group_over(&kafka, &tenant));
    scenario!(a_tenant_leaves_denials_alone(&kafka, &tenant));
    scenario!(a_pod_has_access_while_its_service_account_exists(&kafka, &tenant));
    scenario!(a_person_keeps_no_former_name(&kafka));
    controllers.abort();
}

fn resource(kind: &str, name: &str, mut spec: Value) -> String {
    spec["clusterRef"] = json!({"name": "c", "namespace": "kafka"});
    json!({"apiVersion": "odradek.dev/v1alpha1", "kind": kind, "metadata": {"name": name}, "spec": spec}).to_string()
}

fn owner_of(prefix: &str) -> Value {
    json!({"type": "simple", "roles": [{"role": "Owner", "prefix": prefix}]})
}

fn denial() -> Value {
    json!({"type": "simple", "acls": [{"type": "deny", "resource": {"type": "topic", "name": "pay.cards"}, "operations": ["Read"]}]})
}

async fn create_team(test: &TestEnvironment, name: &str, group: &str, authorization: Value) {
    test.create::<Team>(&resource("Team", name, json!({"group": group, "authorization": authorization}))).await;
}

async fn delete_team(test: &TestEnvironment, name: &str) {
    test.api::<Team>().delete(name, &DeleteParams::default()).await.unwrap();
}

/// Waits until the condition `Ready` of a Team has this reason.
async fn team_is(test: &TestEnvironment, name: &str, reason: &str) {
    let has_reason = async || {
        let team = test.api::<Team>().get(name).await?;
        let status = team.status.unwrap_or_default();
        ensure!(status.observed_generation == team.metadata.generation, "{name} is not reconciled");
        ensure!(condition(&status.conditions, "Ready").reason == reason, "{name}: {status:?}");
        Ok(())
    };
    eventually_async(PATIENCE, has_reason).await.unwrap();
}

fn acls(kafka: &TestEnvironment, name: &str) -> Vec<String> {
    in_kafka(kafka, name).unwrap_or_default().acls.iter().map(describe).collect()
}

async fn acls_are(kafka: &TestEnvironment, name: &str, expected: &[&str]) {
    let matches = async || {
        ensure!(acls(kafka, name) == expected, "{name} has {:?}", acls(kafka, name));
        Ok(())
    };
    eventually_async(PATIENCE, matches).await.unwrap();
}

async fn a_tenant_gives_its_own_team_its_own_prefixes(kafka: &TestEnvironment, tenant: &TestEnvironment) {
    create_team(kafka, "admins", "admins", owner_of("ops.")).await;
    team_is(kafka, "admins", "Reconciled").await;
    // An administrator has given the group other permissions by hand.
    kafka.kafka.put_user("kafka", "c", "Group:payments", in_kafka(kafka, "Group:admins").unwrap());
    create_team(tenant, "payments", "payments", owner_of("pay.")).await;
    team_is(tenant, "payments", "GroupInUse").await;
    assert_eq!(acls(kafka, "Group:payments").len(), 3);
    kafka.kafka.put_user("kafka", "c", "Group:payments", FakeUser::default());
    team_is(tenant, "payments", "Reconciled").await;
    assert_eq!(acls(kafka, "Group:payments"), [OWNER]);
    assert_eq!(in_kafka(kafka, "Group:payments").unwrap().acls.first().unwrap().principal, "Group:payments");
    assert_eq!(acls(kafka, "Group:admins").len(), 3);
}

async fn a_hostile_tenant_changes_no_other_access(kafka: &TestEnvironment, rival: &TestEnvironment) {
    let names = ["Group:admins", "Group:payments"];
    let before = names.map(|name| acls(kafka, name));
    for (group, reason) in [("admins", "NameNotAllowed"), ("payments", "TeamConflict")] {
        create_team(rival, group, group, owner_of("pay.x")).await;
        team_is(rival, group, reason).await;
        let forged = Patch::Merge(json!({"status": {"principal": format!("Group:{group}")}}));
        rival.api::<Team>().patch_status(group, &PatchParams::default(), &forged).await.unwrap();
        let edited = Patch::Merge(json!({"spec": {"authorization": owner_of("pay.y")}}));
        rival.api::<Team>().patch(group, &PatchParams::default(), &edited).await.unwrap();
        team_is(rival, group, reason).await;
        delete_team(rival, group).await;
    }
    let authentication = json!({"type": "oauth", "username": "CN=Group:admins"});
    rival.create::<User>(&resource("User", "pay-thief", json!({"authentication": authentication}))).await;
    wait(rival, "pay-thief", ("Ready", "False/InvalidName")).await;
    let authentication = json!({"type": "oauth", "username": "pay-roll@example.com"});
    rival.create::<User>(&resource("User", "pay-person", json!({"authentication": authentication}))).await;
    wait(rival, "pay-person", ("Ready", "False/NameNotAllowed")).await;
    revoke_deleted(&kafka.cluster("c").await, &kafka.context).await;
    assert_eq!(names.map(|name| acls(kafka, name)), before);
}

async fn set_limits(kafka: &TestEnvironment, limits: Value) {
    let mut access = json!(kafka.cluster("c").await.spec.access);
    access[0]["limits"] = limits;
    let patch = Patch::Merge(json!({"spec": {"access": access}}));
    kafka.api::<Cluster>().patch("c", &PatchParams::default(), &patch).await.unwrap();
    until_cached(kafka, &kafka.context.clusters, "c").await;
}

async fn limits_reach_an_invalid_team(kafka: &TestEnvironment, tenant: &TestEnvironment) {
    let change = async |authorization: Value, reason| {
        let patch = Patch::Merge(json!({"spec": {"authorization": authorization}}));
        tenant.api::<Team>().patch("payments", &PatchParams::default(), &patch).await.unwrap();
        team_is(tenant, "payments", reason).await;
    };
    change(owner_of("ops."), "NameNotAllowed").await;
    change(json!({"roles": null, "acls": denial()["acls"]}), "DenialNotAllowed").await;
    revoke_deleted(&kafka.cluster("c").await, &kafka.context).await;
    assert_eq!(acls(kafka, "Group:payments"), [OWNER]);

    set_limits(kafka, json!({"partitions": 5})).await;
    let limited =
        ["Read", "Write", "Delete", "Describe", "DescribeConfigs", "AlterConfigs"].map(|one| OWNER.replace("All", one));
    acls_are(kafka, "Group:payments", &limited.each_ref().map(String::as_str)).await;
    set_limits(kafka, json!(null)).await;
    change(json!({"roles": owner_of("pay.")["roles"], "acls": null}), "Reconciled").await;
    acls_are(kafka, "Group:payments", &[OWNER]).await;
}

async fn an_administrator_takes_a_group_over(kafka: &TestEnvironment, tenant: &TestEnvironment) {
    create_team(kafka, "taken", "payments", denial()).await;
    team_is(tenant, "payments", "TeamConflict").await;
    acls_are(kafka, "Group:payments", &["deny Read on Topic pay.cards"]).await;
    delete_team(kafka, "taken").await;
    team_is(tenant, "payments", "Reconciled").await;
    acls_are(kafka, "Group:payments", &[OWNER]).await;
}

async fn a_tenant_leaves_denials_alone(kafka: &TestEnvironment, tenant: &TestEnvironment) {
    let mut group = in_kafka(kafka, "Group:payments").unwrap();
    let mut by_hand = group.acls.first().unwrap().clone();
    by_hand.permission = Permission::Deny;
    group.acls.insert(by_hand);
    kafka.kafka.put_user("kafka", "c", "Group:payments", group);
    // An invalid successor must not keep the permissions either.
    create_team(tenant, "successor", "payments", owner_of("ops.")).await;
    team_is(tenant, "successor", "TeamConflict").await;
    delete_team(tenant, "payments").await;
    acls_are(kafka, "Group:payments", &["deny All on Topic prefix pay."]).await;
}

async fn a_pod_has_access_while_its_service_account_exists(kafka: &TestEnvironment, tenant: &TestEnvironment) {
    const NAME: &str = "system:serviceaccount:team-a:shop";
    let account = "{apiVersion: v1, kind: ServiceAccount, metadata: {name: shop}}";
    tenant.create::<ServiceAccount>(account).await;
    let spec = json!({"authentication": {"type": "service-account"}, "authorization": owner_of("pay.")});
    tenant.create::<User>(&resource("User", "shop", spec)).await;
    let status = wait(tenant, "shop", DONE).await.status.unwrap();
    assert_eq!([status.username, status.config_map, status.secret], [Some(NAME.into()), Some("shop".into()), None]);
    assert_eq!(acls(kafka, NAME), [OWNER]);
    let files = tenant.api::<ConfigMap>().get("shop").await.unwrap().data.unwrap();
    assert_eq!(files["audience"], "c.kafka.odradek.dev");
    assert!(
        files["ca.crt"].contains("BEGIN CERTIFICATE") && files["client.properties"].contains("/var/run/odradek/token")
    );
    assert!(tenant.api::<Secret>().get_opt("shop").await.unwrap().is_none());

    tenant.api::<ServiceAccount>().delete("shop", &DeleteParams::default()).await.unwrap();
    edit(tenant, "shop", json!({"spec": {"paused": true}})).await;
    wait(tenant, "shop", ("Ready", "False/NoServiceAccount")).await;
    acls_are(kafka, NAME, &[]).await;
    tenant.create::<ServiceAccount>(account).await;
    edit(tenant, "shop", json!({"spec": {"paused": null}})).await;
    acls_are(kafka, NAME, &[OWNER]).await;
    tenant.api::<User>().delete("shop", &DeleteParams::default()).await.unwrap();
    acls_are(kafka, NAME, &[]).await;
}

async fn a_person_keeps_no_former_name(kafka: &TestEnvironment) {
    let spec =
        json!({"authentication": {"type": "oauth", "username": "Alice@example.com"}, "authorization": owner_of("a.")});
    kafka.create::<User>(&resource("User", "alice", spec.clone())).await;
    wait(kafka, "alice", DONE).await;
    kafka.create::<User>(&resource("User", "twin", spec)).await;
    wait(kafka, "twin", ("Ready", "False/UserConflict")).await;
    kafka.api::<User>().delete("twin", &DeleteParams::default()).await.unwrap();
    revoke_deleted(&kafka.cluster("c").await, &kafka.context).await;
    assert_eq!(acls(kafka, "Alice@example.com").len(), 3);

    edit(kafka, "alice", json!({"spec": {"authentication": {"username": "alice@example.org"}}})).await;
    wait(kafka, "alice", DONE).await;
    acls_are(kafka, "Alice@example.com", &[]).await;
    assert_eq!(acls(kafka, "alice@example.org").len(), 3);
    kafka.api::<User>().delete("alice", &DeleteParams::default()).await.unwrap();
    acls_are(kafka, "alice@example.org", &[]).await;
}
