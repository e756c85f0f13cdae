// SPDX-License-Identifier: Apache-2.0
//! Tests of Users with a real API server and fake brokers.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::ensure;
use futures::StreamExt;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{Pod, Secret};
use k8s_openapi::api::events::v1::Event;
use kube::ResourceExt;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams};
use odradek_crds::{Cluster, User, names};
use odradek_e2e::control_plane::ControlPlaneOptions;
use odradek_harness::eventually_async;
use odradek_operator::controllers::{self, Scope};
use odradek_operator::user::known_users::revoke_deleted;
use odradek_plan::certificates::Certificate;
use odradek_plan::cluster::certificates::text_of;
use odradek_plan::kafka::users::ScramPassword;
use odradek_plan::user::acls::{acls, describe};
use odradek_security::quota::QuotaKey;
use odradek_security::sasl::ScramMechanism;
use serde_json::json;

use crate::scenario::scenario;
use crate::support::users::FakeUser;
use crate::support::{
    PATIENCE, TestEnvironment, condition, small_cluster, start_api_server, until, until_all, until_cached,
    user_condition,
};

pub(crate) const AUTHORIZATION: &str = "  authorization: {type: simple}\n";
/// The condition of a User once the operator has done everything.
pub(crate) const DONE: (&str, &str) = ("Ready", "True/Reconciled");

#[tokio::test]
#[ignore = "needs an API server: make test-all"]
async fn users() {
    let (_plane, client) = start_api_server(ControlPlaneOptions::default()).await;
    let test = TestEnvironment::new(&client, "users").await;
    let controllers =
        tokio::spawn(controllers::run(Scope::Namespace(test.namespace.clone()), Arc::clone(&test.context)));

    scenario!(a_user_waits_for_its_cluster_and_is_then_created(&test));
    scenario!(changes_in_kafka_are_reverted(&test));
    scenario!(a_password_is_rotated_on_request(&test));
    scenario!(a_user_can_have_a_chosen_password(&test));
    scenario!(the_secret_of_another_owner_is_neither_used_nor_changed(&test));
    scenario!(a_user_without_a_password_needs_no_secret(&test));
    scenario!(a_certificate_is_signed_and_replaced_on_request(&test));
    scenario!(the_brokers_get_no_password_that_the_secret_lacks(&test));
    scenario!(a_pause_completes_an_interrupted_change_of_the_password(&test));
    scenario!(a_restored_secret_loses_the_files_of_another_type(&test));
    scenario!(a_user_waits_until_the_brokers_serve_its_listener(&test));
    scenario!(users_wait_until_the_brokers_apply_the_authorization(&test));
    scenario!(a_paused_user_trusts_a_new_cluster_ca(&test));
    scenario!(a_new_user_waits_until_the_brokers_trust_a_new_clients_ca(&test));
    scenario!(deletion_revokes_the_access(&test));
    scenario!(a_failed_revocation_holds_up_no_other(&test));
    scenario!(a_list_of_users_with_another_owner_is_not_used(&test));
    scenario!(a_deletion_does_not_wait_for_the_brokers(&test));
    scenario!(a_user_can_be_deleted_after_its_cluster(&test));
    controllers.abort();
}

#[tokio::test]
#[ignore = "needs an API server: make test-all"]
async fn many_users() {
    let (_plane, client) = start_api_server(ControlPlaneOptions::default()).await;
    let test = TestEnvironment::new(&client, "users").await;
    let controllers =
        tokio::spawn(controllers::run(Scope::Namespace(test.namespace.clone()), Arc::clone(&test.context)));

    scenario!(a_user_waits_for_its_cluster_and_is_then_created(&test));
    scenario!(many_users_are_created_at_once(&test));
    scenario!(a_user_can_be_deleted_after_its_cluster(&test));
    controllers.abort();
}

pub(crate) fn user(name: &str, rest: &str) -> String {
    format!(
        "apiVersion: odradek.dev/v1alpha1\nkind: User\nmetadata: {{name: {name}}}\nspec:\n  clusterRef: {{name: c}}\n{rest}"
    )
}

pub(crate) fn scram(name: &str, rest: &str) -> String {
    user(name, &format!("  authentication: {{type: scram-sha-512}}\n{rest}"))
}

pub(crate) async fn wait(test: &TestEnvironment, name: &str, (type_, expected): (&str, &str)) -> User {
    eventually_async(PATIENCE, async || {
        let user = test.api::<User>().get(name).await.unwrap();
        let has = user.status.as_ref().is_some_and(|status| {
            status.observed_generation == user.metadata.generation
                && status.conditions.iter().any(|condition| condition.type_ == type_)
        });
        let found = if has { user_condition(&user, type_) } else { "absent".into() };
        ensure!(found == expected, "{name}: {type_} is {found}, expected {expected}: {:?}", user.status);
        Ok(user)
    })
    .await
    .unwrap()
}

pub(crate) async fn password(test: &TestEnvironment, name: &str) -> String {
    text_of(&test.api::<Secret>().get(name).await.unwrap(), "password").unwrap()
}

pub(crate) fn in_kafka(test: &TestEnvironment, name: &str) -> Option<FakeUser> {
    test.kafka.user_of(&test.namespace, "c", name)
}

async fn annotate(test: &TestEnvironment, name: &str, annotation: &str, value: &str) {
    let patch = json!({"metadata": {"annotations": {annotation: value}}});
    test.api::<User>().patch(name, &PatchParams::default(), &Patch::Merge(&patch)).await.unwrap();
}

const RIGHTS: &str = "  authorization:
    type: simple
    acls:
    - {resource: {type: topic, name: orders-, patternType: prefix}, operations: [Read, Describe]}
    - {resource: {type: group, name: shop}, operations: [Read]}
  quotas: {producerByteRate: 1000}
  template: {secret: {metadata: {labels: {team: shop}, annotations: {odradek.dev/salt: forged}}}}
";

async fn a_user_waits_for_its_cluster_and_is_then_created(test: &TestEnvironment) {
    test.create::<User>(&scram("shop", RIGHTS)).await;
    wait(test, "shop", ("Ready", "False/ClusterNotFound")).await;
    let plain = "{name: plain, port: 9092, type: internal}";
    let secured = "{name: people, port: 9093, type: internal, tls: true, authentication: {type: scram-sha-512}}, \
                   {name: machines, port: 9094, type: internal, tls: true, authentication: {type: tls}}";
    test.create::<Cluster>(&(small_cluster("c").replace(plain, secured) + AUTHORIZATION)).await;
    wait(test, "shop", ("Ready", "False/ClusterNotAvailable")).await;
    test.kafka.serve(&test.namespace, "c");
    until("the StatefulSet is created", async || test.api::<StatefulSet>().get_opt("c-0").await.unwrap()).await;
    test.start_fake_pod("c").await;

    let done = wait(test, "shop", DONE).await;
    let status = done.status.as_ref().unwrap();
    assert_eq!((status.username.as_deref(), status.secret.as_deref()), (Some("shop"), Some("shop")));
    assert!(done.finalizers().is_empty(), "it would block the deletion of its namespace");
    let known = in_kafka(test, "shop").unwrap();
    assert_eq!(known.password(), password(test, "shop").await);
    let acls: Vec<String> = known.acls.iter().map(describe).collect();
    let expected =
        ["allow Read on Topic prefix orders-", "allow Describe on Topic prefix orders-", "allow Read on Group shop"];
    assert_eq!(acls, expected);
    assert_eq!(known.quotas.len(), 1);

    let secret = test.api::<Secret>().get("shop").await.unwrap();
    assert_eq!(secret.owner_references()[0].uid, done.uid().unwrap());
    assert_eq!(secret.labels()["team"], "shop");
    assert_ne!(secret.annotations()["odradek.dev/salt"], "forged");
    assert_eq!(text_of(&secret, "username").as_deref(), Some("shop"));
    assert!(!secret.annotations().values().any(|value| value.contains(known.password())));
}

/// The users in Kafka change by hand; the next reconciliation finds it.
async fn changes_in_kafka_are_reverted(test: &TestEnvironment) {
    let expected = in_kafka(test, "shop").unwrap();
    let mut drifted = expected.clone();
    let other = ScramPassword { mechanism: ScramMechanism::Sha512, password: "guessed".into(), salt: b"x".to_vec() };
    drifted.passwords = [
        (ScramMechanism::Sha512, other.clone()),
        (ScramMechanism::Sha256, ScramPassword { mechanism: ScramMechanism::Sha256, ..other }),
    ]
    .into();
    let all = "[{resource: {type: topic, name: '*'}, operations: [All]}]";
    drifted.acls = acls("shop", &serde_yaml::from_str::<Vec<_>>(all).unwrap()).unwrap();
    drifted.quotas.insert(QuotaKey::RequestPercentage, expected.quotas[&QuotaKey::ProducerByteRate]);
    test.kafka.put_user(&test.namespace, "c", "shop", drifted);
    annotate(test, "shop", "example.com/look", "again").await;
    let is_restored = async || (in_kafka(test, "shop").unwrap() == expected).then_some(());
    until("the drift is corrected", is_restored).await;

    // The brokers have lost their metadata.
    test.kafka.put_user(&test.namespace, "c", "shop", FakeUser::default());
    annotate(test, "shop", "example.com/look", "once more").await;
    until("the user is created again", is_restored).await;
}

pub(crate) async fn edit(test: &TestEnvironment, name: &str, patch: serde_json::Value) {
    test.api::<User>().patch(name, &PatchParams::default(), &Patch::Merge(patch)).await.unwrap();
}

async fn annotate_cluster(test: &TestEnvironment, annotation: &str, value: &str) {
    let patch = json!({"metadata": {"annotations": {annotation: value}}});
    test.api::<Cluster>().patch("c", &PatchParams::default(), &Patch::Merge(&patch)).await.unwrap();
}

async fn delete(test: &TestEnvironment, name: &str, username: &str) {
    test.api::<User>().delete(name, &DeleteParams::default()).await.unwrap();
    until(&format!("{username} is revoked"), async || in_kafka(test, username).is_none().then_some(())).await;
}

async fn the_brokers_get_no_password_that_the_secret_lacks(test: &TestEnvironment) {
    test.create::<User>(&scram("refused", "")).await;
    wait(test, "refused", DONE).await;
    let spec = json!({"template": {"secret": {"metadata": {"labels": {"team": "not a label"}}}}});
    edit(test, "refused", json!({"metadata": {"annotations": {names::ROTATE_ANNOTATION: "1"}}, "spec": spec})).await;
    wait(test, "refused", ("Stalled", "True/Rejected")).await;
    assert_eq!(in_kafka(test, "refused").unwrap().password(), password(test, "refused").await);
    delete(test, "refused", "refused").await;
}

async fn a_pause_completes_an_interrupted_change_of_the_password(test: &TestEnvironment) {
    test.create::<User>(&scram("halfway", "")).await;
    wait(test, "halfway", DONE).await;
    let before = password(test, "halfway").await;
    test.kafka.drop_passwords(true);
    annotate(test, "halfway", names::ROTATE_ANNOTATION, "1").await;
    until("the Secret has a new password", async || (password(test, "halfway").await != before).then_some(())).await;
    edit(test, "halfway", json!({"spec": {"paused": true}})).await;
    wait(test, "halfway", ("Ready", "False/PasswordPending")).await;
    test.kafka.drop_passwords(false);
    wait(test, "halfway", ("Paused", "True/SpecPaused")).await;
    assert_eq!(in_kafka(test, "halfway").unwrap().password(), password(test, "halfway").await);
    let secret = test.api::<Secret>().get("halfway").await.unwrap();
    assert!(!secret.annotations().contains_key("odradek.dev/password-pending"));
    delete(test, "halfway", "halfway").await;
}

async fn a_restored_secret_loses_the_files_of_another_type(test: &TestEnvironment) {
    let metadata = json!({"name": "restored", "labels": {"app.kubernetes.io/managed-by": odradek_plan::OPERATOR}});
    let files = json!({"user.crt": "old", "user.key": "old", "note": "kept"});
    let backup = json!({"metadata": metadata, "type": "servicebinding.io/kafka", "stringData": files});
    test.create::<Secret>(&backup.to_string()).await;
    test.create::<User>(&scram("restored", "")).await;
    wait(test, "restored", DONE).await;
    let secret = test.api::<Secret>().get("restored").await.unwrap();
    assert_eq!(["user.crt", "user.key", "note"].map(|name| text_of(&secret, name).is_some()), [false, false, true]);
    delete(test, "restored", "restored").await;
}

async fn a_user_waits_until_the_brokers_serve_its_listener(test: &TestEnvironment) {
    let change = async |spec| {
        let patch = Patch::Merge(json!({"spec": spec}));
        test.api::<Cluster>().patch("c", &PatchParams::default(), &patch).await.unwrap();
    };
    let served = json!(test.cluster("c").await.spec.listeners);
    let before = test.api::<Secret>().get("shop").await.unwrap();
    for (field, value) in
        [("name", json!("renamed")), ("tls", json!(false)), ("authentication", json!({"type": "plain"}))]
    {
        let mut listeners = served.clone();
        listeners[0][field] = value;
        change(json!({"listeners": listeners, "rollout": {"paused": true}})).await;
        wait(test, "shop", ("Ready", "False/WaitingForListener")).await;
        assert_eq!(test.api::<Secret>().get("shop").await.unwrap().data, before.data, "{field}");
        change(json!({"listeners": served, "rollout": null})).await;
        wait(test, "shop", DONE).await;
    }
}

async fn users_wait_until_the_brokers_apply_the_authorization(test: &TestEnvironment) {
    const WAITING: (&str, &str) = ("Ready", "False/WaitingForAuthorization");
    // Stands for a pod with an earlier spec.
    let set_super_users = async |value: Option<&str>| {
        let patch = Patch::Merge(json!({"metadata": {"annotations": {"odradek.dev/super-users": value}}}));
        test.api::<Pod>().patch("c-0-0", &PatchParams::default(), &patch).await.unwrap();
        annotate_cluster(test, "reconcile", &format!("{value:?}")).await;
    };
    let assert_no_access = async |name: &str| {
        test.create::<User>(&scram(name, "")).await;
        wait(test, name, WAITING).await;
        assert!(in_kafka(test, name).is_none() && test.api::<Secret>().get_opt(name).await.unwrap().is_none());
    };
    set_super_users(None).await;
    wait(test, "shop", WAITING).await;
    assert_no_access("newcomer").await;

    set_super_users(Some("User:former")).await;
    wait(test, "shop", DONE).await;
    wait(test, "newcomer", DONE).await;
    assert_no_access("former").await;

    set_super_users(Some("")).await;
    for name in ["newcomer", "former"] {
        wait(test, name, DONE).await;
        delete(test, name, name).await;
    }
}

async fn a_paused_user_trusts_a_new_cluster_ca(test: &TestEnvironment) {
    test.create::<User>(&scram("resting", "")).await;
    wait(test, "resting", DONE).await;
    edit(
        test,
        "resting",
        json!({"metadata": {"annotations": {names::ROTATE_ANNOTATION: "1"}}, "spec": {"paused": true}}),
    )
    .await;
    wait(test, "resting", ("Paused", "True/SpecPaused")).await;
    annotate_cluster(test, names::REPLACE_CLUSTER_CA_ANNOTATION, "publish").await;
    until("the Secret has both CAs", async || {
        let trusted = text_of(&test.api::<Secret>().get("resting").await.unwrap(), "ca.crt").unwrap();
        (Certificate::parse_all(&trusted).unwrap().len() == 2).then_some(())
    })
    .await;
    assert_eq!(in_kafka(test, "resting").unwrap().password(), password(test, "resting").await);
    let original = password(test, "resting").await;
    for (password, expected) in [("edited", "False/SecretOutdated"), (original.as_str(), "True/Reconciled")] {
        let patch = Patch::Merge(json!({"stringData": {"password": password}}));
        test.api::<Secret>().patch("resting", &PatchParams::default(), &patch).await.unwrap();
        wait(test, "resting", ("Ready", expected)).await;
    }
    // Most restores drop the status.
    let (users, dropped) = (test.api::<User>(), Patch::Merge(json!({"status": {"username": null, "secret": null}})));
    users.patch_status("resting", &PatchParams::default(), &dropped).await.unwrap();
    annotate(test, "resting", "example.com/look", "again").await;
    until("the name is recovered", async || users.get("resting").await.unwrap().status?.username).await;
    assert_eq!(in_kafka(test, "resting").unwrap().password(), original);
    delete(test, "resting", "resting").await;
}

async fn a_new_user_waits_until_the_brokers_trust_a_new_clients_ca(test: &TestEnvironment) {
    let (secrets, published) = (test.api::<Secret>(), names::clients_ca_certificate("c"));
    let before = secrets.get(&published).await.unwrap();
    annotate_cluster(test, names::REPLACE_CLIENTS_CA_ANNOTATION, "use").await;
    until("the CA is published", async || (secrets.get(&published).await.unwrap() != before).then_some(())).await;
    test.create::<User>(&user("early", &format!("  authentication: {{type: tls}}\n{RIGHTS}"))).await;
    wait(test, "early", ("Ready", "False/WaitingForTrust")).await;
    let long_ago = json!({"metadata": {"annotations": {"odradek.dev/published": "2020-01-01T00:00:00Z"}}});
    secrets.patch(&published, &PatchParams::default(), &Patch::Merge(long_ago)).await.unwrap();
    wait(test, "early", DONE).await;
    delete(test, "early", "CN=early").await;
}

async fn a_password_is_rotated_on_request(test: &TestEnvironment) {
    let before = password(test, "shop").await;
    annotate(test, "shop", names::ROTATE_ANNOTATION, "1").await;
    let after = until("the password is rotated", async || {
        Some(password(test, "shop").await).filter(|password| *password != before)
    })
    .await;
    until("the brokers have it", async || in_kafka(test, "shop").filter(|known| known.password() == after)).await;
    annotate(test, "shop", "example.com/look", "after the rotation").await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(password(test, "shop").await, after, "rotated once");
}

async fn a_user_can_have_a_chosen_password(test: &TestEnvironment) {
    let source = "  authentication: {type: scram-sha-256, password: {secretKeyRef: {name: mine, key: word}}}\n";
    test.create::<User>(&user("chosen", source)).await;
    wait(test, "chosen", ("Ready", "False/SecretNotFound")).await;
    let mine = "{apiVersion: v1, kind: Secret, metadata: {name: mine}, stringData: {word: \"hunter2\\n\"}}";
    test.create::<Secret>(mine).await;
    let invalid = wait(test, "chosen", ("Ready", "False/InvalidPassword")).await;
    let message = &condition(&invalid.status.as_ref().unwrap().conditions, "Ready").message;
    assert!(message.contains("key word of Secret mine") && !message.contains("hunter2"), "{message}");
    assert_eq!(in_kafka(test, "chosen"), None);

    let corrected = json!({"stringData": {"word": "hunter2"}});
    test.api::<Secret>().patch("mine", &PatchParams::default(), &Patch::Merge(&corrected)).await.unwrap();
    // The Cluster has no listener with SCRAM-SHA-256.
    wait(test, "chosen", ("Stalled", "True/NoListener")).await;
    assert_eq!(
        (in_kafka(test, "chosen").unwrap().password(), password(test, "chosen").await.as_str()),
        ("hunter2", "hunter2")
    );
}

async fn the_secret_of_another_owner_is_neither_used_nor_changed(test: &TestEnvironment) {
    let foreign = "{apiVersion: v1, kind: Secret, metadata: {name: taken}, stringData: {password: precious}}";
    let before = test.create::<Secret>(foreign).await;
    test.create::<User>(&scram("taken", "")).await;
    let refused = wait(test, "taken", ("Stalled", "True/NameTaken")).await;
    let message = &condition(&refused.status.as_ref().unwrap().conditions, "Stalled").message;
    assert!(message.contains("Secret taken exists and has no controller"), "{message}");
    assert_eq!(test.api::<Secret>().get("taken").await.unwrap(), before);
    assert_eq!(in_kafka(test, "taken"), None);
}

async fn a_user_without_a_password_needs_no_secret(test: &TestEnvironment) {
    test.create::<User>(&scram("changes", RIGHTS)).await;
    wait(test, "changes", DONE).await;
    let oauth = json!({"spec": {"authentication": {"type": "oauth"}}});
    test.api::<User>().patch("changes", &PatchParams::default(), &Patch::Merge(&oauth)).await.unwrap();
    let ready = wait(test, "changes", ("Ready", "True/Reconciled")).await;
    assert_eq!(ready.status.unwrap().secret, None);
    assert_eq!(test.api::<Secret>().get_opt("changes").await.unwrap(), None);
    let known = in_kafka(test, "changes").unwrap();
    assert_eq!((known.passwords.len(), known.acls.len()), (0, 3));
}

async fn a_certificate_is_signed_and_replaced_on_request(test: &TestEnvironment) {
    test.create::<User>(&user("machine", &format!("  authentication: {{type: tls}}\n{RIGHTS}"))).await;
    let certificate = async || text_of(&test.api::<Secret>().get("machine").await.unwrap(), "user.crt");
    let status = wait(test, "machine", DONE).await.status.unwrap();
    assert_eq!(status.username.as_deref(), Some("CN=machine"));
    let first = certificate().await.unwrap();
    assert_eq!(Certificate::parse_all(&first).unwrap()[0].not_after, status.certificate_expires_at.unwrap().0);
    assert_eq!(in_kafka(test, "CN=machine").unwrap().acls.len(), 3);

    annotate(test, "machine", names::ROTATE_ANNOTATION, "1").await;
    until("the certificate is replaced", async || certificate().await.filter(|found| *found != first)).await;

    // The name in Kafka changes, and the former one loses its rights.
    let scram = json!({"spec": {"authentication": {"type": "scram-sha-512"}}});
    test.api::<User>().patch("machine", &PatchParams::default(), &Patch::Merge(&scram)).await.unwrap();
    until("the password is set", async || in_kafka(test, "machine")).await;
    assert_eq!(in_kafka(test, "CN=machine"), None);
    until("the Secret has no certificate", async || certificate().await.is_none().then_some(())).await;
}

async fn deletion_revokes_the_access(test: &TestEnvironment) {
    test.api::<User>().delete("changes", &DeleteParams::default()).await.unwrap();
    test.until_deleted::<User>("changes").await;
    until("the access is revoked", async || in_kafka(test, "changes").is_none().then_some(())).await;
    assert!(in_kafka(test, "shop").is_some());
}

async fn a_failed_revocation_holds_up_no_other(test: &TestEnvironment) {
    let names = ["failing-0", "failing-1", "failing-2", "revoked-0", "revoked-1", "revoked-2"];
    for name in names {
        test.create::<User>(&scram(name, "")).await;
        wait(test, name, DONE).await;
    }
    test.kafka.fail_users(Some("failing-"));
    for name in names {
        test.api::<User>().delete(name, &DeleteParams::default()).await.unwrap();
    }
    let remaining = || names.into_iter().filter(|name| in_kafka(test, name).is_some()).collect::<Vec<_>>();
    until("the other users are revoked", async || (remaining() == names[..3]).then_some(())).await;
    test.kafka.fail_users(None);
    revoke_deleted(&test.cluster("c").await, &test.context).await;
    assert_eq!(remaining(), [""; 0]);
}

async fn a_list_of_users_with_another_owner_is_not_used(test: &TestEnvironment) {
    let yaml = small_cluster("other").replace("  replicas: 1", "  paused: true\n  replicas: 1");
    let name = names::known_users("other");
    let foreign =
        format!("{{apiVersion: v1, kind: Secret, metadata: {{name: {name}}}, stringData: {{by-hand: shop}}}}");
    let before = test.create::<Secret>(&foreign).await;
    let cluster = test.create::<Cluster>(&yaml).await;
    test.kafka.serve(&test.namespace, "other");
    test.kafka.put_user(&test.namespace, "other", "by-hand", in_kafka(test, "shop").unwrap());
    revoke_deleted(&cluster, &test.context).await;
    let events = test.api::<Event>().list(&ListParams::default()).await.unwrap();
    let names = |event: &Event| event.note.as_ref().is_some_and(|note| note.contains(&name));
    assert!(events.iter().any(|event| event.reason.as_deref() == Some("NameTaken") && names(event)), "{events:?}");
    assert!(test.kafka.user_of(&test.namespace, "other", "by-hand").is_some(), "the list is not trusted");
    assert_eq!(test.api::<Secret>().get(&name).await.unwrap(), before);
    test.api::<Cluster>().delete("other", &DeleteParams::default()).await.unwrap();
}

async fn a_deletion_does_not_wait_for_the_brokers(test: &TestEnvironment) {
    for name in ["leaves", "returns"] {
        test.create::<User>(&scram(name, RIGHTS)).await;
        wait(test, name, DONE).await;
    }
    let brokers_have = |name| in_kafka(test, name).is_some();
    test.kafka.disconnect(&test.namespace, "c");
    for name in ["leaves", "returns"] {
        test.api::<User>().delete(name, &DeleteParams::default()).await.unwrap();
        test.until_deleted::<User>(name).await;
        // There is no garbage collector here.
        test.api::<Secret>().delete(name, &DeleteParams::default()).await.unwrap();
    }
    assert!(brokers_have("leaves") && brokers_have("returns"));

    test.kafka.serve(&test.namespace, "c");
    test.create::<User>(&scram("returns", RIGHTS)).await;
    wait(test, "returns", DONE).await;
    until_cached(test, &test.context.users, "returns").await;
    test.reconcile("c").await;
    until("the access is revoked", async || (!brokers_have("leaves")).then_some(())).await;
    assert!(brokers_have("returns"), "the new User has the name now");
    let list = names::known_users("c");
    until("the list is up to date", async || {
        let listed = test.api::<Secret>().get(&list).await.unwrap().data.unwrap_or_default();
        (!listed.contains_key("leaves") && listed.contains_key("returns")).then_some(())
    })
    .await;
}

async fn many_users_are_created_at_once(test: &TestEnvironment) {
    let count: usize = if crate::histories::is_long_run() { 1000 } else { 100 };
    let begun = Instant::now();
    let names: Vec<String> = (0..count).map(|number| format!("many-{number}")).collect();
    let creations = names.iter().map(|name| async { test.create::<User>(&scram(name, RIGHTS)).await });
    futures::stream::iter(creations).buffer_unordered(16).collect::<Vec<_>>().await;
    let created = begun.elapsed();
    until_all("Users have their Secrets", count, async || {
        let users = test.api::<User>().list(&ListParams::default()).await.unwrap();
        let has_secret = |user: &&User| user.status.as_ref().is_some_and(|status| status.secret.is_some());
        users.iter().filter(|user| user.name_any().starts_with("many-")).filter(has_secret).count()
    })
    .await;
    println!("{count} Users: created in {created:?}, all known to the brokers after {:?}", begun.elapsed());
}

async fn a_user_can_be_deleted_after_its_cluster(test: &TestEnvironment) {
    test.api::<Cluster>().delete("c", &DeleteParams::default()).await.unwrap();
    wait(test, "shop", ("Ready", "False/ClusterNotFound")).await;
    test.api::<User>().delete("shop", &DeleteParams::default()).await.unwrap();
    test.until_deleted::<User>("shop").await;
}
