// SPDX-License-Identifier: Apache-2.0
//! Tests of the validation with Users of several namespaces.

use odradek_crds::UserStatus;

use super::*;
use crate::user::acls;
use crate::user::known_users::is_needed;

/// A User of Cluster `events` in namespace `kafka`. `rest` are further fields of its spec.
fn user(namespace: &str, name: &str, created: &str, rest: &str) -> User {
    let yaml = format!(
        "apiVersion: odradek.dev/v1alpha1
kind: User
metadata: {{name: {name}, namespace: {namespace}, uid: {namespace}-{name}, creationTimestamp: '{created}'}}
spec:
  clusterRef: {{name: events, namespace: kafka}}
  authentication: {{type: scram-sha-256}}
{rest}"
    );
    serde_yaml::from_str(&yaml).unwrap()
}

const EARLY: &str = "2026-01-01T00:00:00Z";
const LATE: &str = "2026-01-01T00:00:01Z";

fn cluster() -> ClusterState {
    let access = "
- namespaces: {from: Names, names: [team-a, team-b]}
  prefixes: {topics: [a-], groups: [a-], transactionalIds: [a-], users: [a-]}
";
    ClusterState::Exists(ReferencedCluster {
        access: serde_yaml::from_str(access).unwrap(),
        super_users: vec!["User:admin".into(), "root".into()],
        ..ReferencedCluster::default()
    })
}

fn reasons(user: &User, siblings: &[User]) -> Vec<&'static str> {
    let siblings: Vec<_> = siblings.iter().cloned().map(Arc::new).collect();
    let errors = validate(user, &siblings, &cluster()).err().unwrap_or_default();
    errors.iter().map(|error| error.reason).collect()
}

fn acl(resource: &str, operation: &str) -> String {
    format!("  authorization: {{type: simple, acls: [{{resource: {resource}, operations: [{operation}]}}]}}")
}

#[test]
fn a_spec_becomes_what_the_brokers_have_to_know() {
    let rest = acl("{type: topic, name: orders}", "Read, Write")
        + "\n  quotas: {producerByteRate: 1048576, controllerMutationRate: 0.5}";
    let valid = validate(&user("kafka", "shop", EARLY, &rest), &[], &cluster()).unwrap();
    assert_eq!(valid.cluster, ClusterKey { namespace: "kafka".into(), name: "events".into() });
    let desired = valid.desired;
    assert_eq!((desired.name.as_str(), desired.mechanism), ("shop", Some(ScramMechanism::Sha256)));
    assert_eq!(desired.acls.len(), 2);
    let quotas: Vec<_> = desired.quotas.iter().map(|(key, value)| (key.name(), value.get())).collect();
    assert_eq!(quotas, [("producer_byte_rate", 1_048_576.0), ("controller_mutation_rate", 0.5)]);
}

#[test]
fn another_namespace_reaches_nothing_outside_of_its_prefixes() {
    let allowed = acl("{type: topic, name: a-orders, patternType: prefix}", "All");
    assert_eq!(reasons(&user("team-a", "a-shop", EARLY, &allowed), &[]), [""; 0]);
    for (name, resource, reason) in [
        ("shop", "{type: topic, name: a-orders}", "NameNotAllowed"),
        ("a-shop", "{type: topic, name: orders}", "NameNotAllowed"),
        ("a-shop", "{type: topic, name: '*'}", "NameNotAllowed"),
        ("a-shop", "{type: topic, name: a, patternType: prefix}", "NameNotAllowed"),
        ("a-shop", "{type: topic, name: __consumer_offsets}", "NameNotAllowed"),
        ("a-shop", "{type: topic, name: _, patternType: prefix}", "NameNotAllowed"),
        ("a-shop", "{type: group, name: '*'}", "NameNotAllowed"),
        ("a-shop", "{type: transactionalId, name: b-id}", "NameNotAllowed"),
        ("a-shop", "{type: cluster}", "ClusterAclNotAllowed"),
    ] {
        assert_eq!(reasons(&user("team-a", name, EARLY, &acl(resource, "All")), &[]), [reason], "{name} {resource}");
    }
    assert_eq!(reasons(&user("team-c", "a-shop", EARLY, ""), &[]), ["NamespaceNotAllowed"]);
    // In the namespace of the Cluster, the same is allowed.
    for resource in ["{type: topic, name: '*'}", "{type: cluster}"] {
        assert_eq!(reasons(&user("kafka", "shop", EARLY, &acl(resource, "All")), &[]), [""; 0], "{resource}");
    }
}

#[test]
fn super_users_are_refused() {
    for name in ["admin", "root"] {
        assert_eq!(reasons(&user("kafka", name, EARLY, ""), &[]), ["SuperUser"]);
    }
}

#[test]
fn the_older_of_two_users_with_the_same_name_wins() {
    let (older, newer) = (user("team-b", "a-shop", EARLY, ""), user("team-a", "a-shop", LATE, ""));
    assert_eq!(reasons(&newer, std::slice::from_ref(&older)), [USER_CONFLICT]);
    assert_eq!(reasons(&older, std::slice::from_ref(&newer)), [""; 0]);
    // A User that the Cluster does not admit keeps the name from no other.
    assert_eq!(reasons(&newer, &[user("team-c", "a-shop", EARLY, "")]), [""; 0]);

    // Otherwise a change of the kind could take the name from its owner.
    let mut other_kind = older.clone();
    other_kind.spec.authentication.type_ = AuthenticationType::Tls;
    assert!(is_same_user(&other_kind, &newer) && other_kind.username() != newer.username());
    assert_eq!(reasons(&newer, &[other_kind.clone()]), [USER_CONFLICT]);

    let has_other_owner = |others: &[User]| {
        others.iter().any(|other| is_needed(&[Arc::new(User::clone(other))], "a-shop", &cluster_key(other), &cluster()))
    };
    let stranger = user("team-c", "a-shop", EARLY, "");
    let invalid = user("team-a", "a-shop", LATE, &acl("{type: topic, name: orders}", "Read"));
    assert!(!has_other_owner(&[stranger.clone(), invalid]), "neither replaces what the brokers have");
    assert!(!has_other_owner(&[other_kind]), "it has another name in Kafka");
    assert!(has_other_owner(&[stranger, newer]));
}

#[test]
fn a_user_loses_what_its_cluster_does_not_admit_any_more() {
    let ClusterState::Exists(admitting) = cluster() else { unreachable!() };
    let rules = acl("{type: topic, name: '*'}", "Read");
    let mistaken = user("team-a", "a-shop", EARLY, &rules);
    let errors = validate(&mistaken, &[], &cluster()).unwrap_err();
    // A mistake in a change of the User.
    assert!(!is_excluded(&mistaken, &errors, &admitting));
    assert!(is_excluded(&mistaken, &errors, &ReferencedCluster::default()), "the namespace is not admitted");

    let rules = "
- {resource: {type: topic, name: a-orders}, operations: [Read]}
- {resource: {type: topic, name: b-orders, patternType: prefix}, operations: [Read]}
- {resource: {type: cluster}, operations: [Describe]}
- {type: deny, resource: {type: topic, name: a, patternType: prefix}, operations: [Read]}
";
    let present = acls::acls("a-shop", &serde_yaml::from_str::<Vec<_>>(rules).unwrap()).unwrap();
    let refused = refused_acls(&mistaken, &present, &admitting);
    assert_eq!(refused.iter().map(acls::describe).collect::<Vec<_>>().len(), 2, "{refused:?}");
    let own = user("kafka", "a-shop", EARLY, "");
    assert!(refused_acls(&own, &present, &admitting).is_empty(), "its own namespace may use all names");
}

#[test]
fn the_name_of_a_user_with_a_certificate_is_its_subject() {
    let mut user = user("team-a", "a-shop", EARLY, &acl("{type: topic, name: a-orders}", "Read"));
    user.spec.authentication.type_ = AuthenticationType::Tls;
    let valid = validate(&user, &[], &cluster()).unwrap();
    assert_eq!((valid.desired.name.as_str(), valid.desired.mechanism), ("CN=a-shop", None));
    assert!(valid.desired.acls.iter().all(|acl| acl.principal == "User:CN=a-shop"));
}

#[test]
fn another_kind_of_authentication_changes_the_name() {
    let mut user = user("kafka", "shop", EARLY, "");
    assert_eq!(former_name(&user), None);
    user.status = Some(UserStatus { username: Some("shop".into()), ..UserStatus::default() });
    assert_eq!(former_name(&user), None);
    user.spec.authentication.type_ = AuthenticationType::Tls;
    assert_eq!(former_name(&user), Some("shop"));
}

#[test]
fn a_tenant_gets_at_most_the_quotas_of_its_namespace() {
    let access = "[{namespaces: {from: All}, prefixes: {users: [a-]}, limits: {producerByteRate: 100}}]";
    let cluster = ReferencedCluster { access: serde_yaml::from_str(access).unwrap(), ..ReferencedCluster::default() };
    let granted = |namespace: &str, quotas: &str| {
        let user = user(namespace, "a-shop", EARLY, &format!("  quotas: {{{quotas}}}"));
        let valid = validate(&user, &[], &ClusterState::Exists(cluster.clone())).unwrap();
        (valid.desired.quotas[&QuotaKey::ProducerByteRate].get(), exceeded_quota(&user, &cluster).is_some())
    };
    assert_eq!(granted("team-a", ""), (100.0, false));
    assert_eq!(granted("team-a", "producerByteRate: 99"), (99.0, false));
    assert_eq!(granted("team-a", "producerByteRate: 101"), (100.0, true));
    assert_eq!(granted("kafka", "producerByteRate: 101"), (101.0, false));
}

#[test]
fn a_successor_that_loses_to_a_user_with_a_certificate_keeps_no_password_valid() {
    let mut winner = user("team-a", "a-shop", EARLY, "");
    winner.spec.authentication.type_ = AuthenticationType::Tls;
    let users = [user("team-b", "a-shop", LATE, ""), winner].map(Arc::new);
    let key = cluster_key(&users[0]);
    assert!(is_needed(&users[..1], "a-shop", &key, &cluster()));
    assert!(!is_needed(&users, "a-shop", &key, &cluster()));
}

#[test]
fn operations_that_could_exceed_a_limit_are_denied() {
    let denied = |namespace: &str, limits: &str, type_: &str, operation: &str| -> Vec<String> {
        let prefixes = "{topics: [a-], groups: [a-], users: [a-]}";
        let access = format!("[{{namespaces: {{from: All}}, prefixes: {prefixes}, limits: {{{limits}}}}}]");
        let cluster =
            ReferencedCluster { access: serde_yaml::from_str(&access).unwrap(), ..ReferencedCluster::default() };
        let user = user(namespace, "a-shop", EARLY, &acl(&format!("{{type: {type_}, name: a-x}}"), operation));
        let valid = validate(&user, &[], &ClusterState::Exists(cluster)).unwrap();
        valid.desired.acls.iter().map(acls::describe).filter(|line| line.starts_with("deny")).collect()
    };
    assert_eq!(denied("team", "topics: 9", "topic", "All"), ["deny Create on Topic a-x"]);
    assert_eq!(denied("team", "minReplicas: 3", "topic", "Create"), ["deny Create on Topic a-x"]);
    assert_eq!(denied("team", "partitions: 9", "topic", "Alter, AlterConfigs"), ["deny Alter on Topic a-x"]);
    assert_eq!(denied("team", "groups: 9", "group", "All"), ["deny AlterConfigs on Group a-x"]);
    for (namespace, limits) in [("kafka", "topics: 9"), ("team", "users: 9"), ("team", "topics: 9, trustClients: true")]
    {
        assert_eq!(denied(namespace, limits, "topic", "All"), [""; 0], "{limits}");
    }
}

#[test]
fn the_acls_of_a_tenant_cannot_fill_the_metadata() {
    let with_rules = |namespace, name_length: usize| {
        let rule =
            |index| format!("{{resource: {{type: topic, name: a-{index:0name_length$}}}, operations: [Read, Write]}}");
        let rules: Vec<String> = (0..128).map(rule).collect();
        let rest = format!("  authorization: {{type: simple, acls: [{}]}}", rules.join(", "));
        reasons(&user(namespace, "a-shop", EARLY, &rest), &[])
    };
    assert_eq!([with_rules("team-a", 40), with_rules("kafka", 240)], [[""; 0]; 2]);
    assert_eq!(with_rules("team-a", 240), ["InvalidAcl"]);
}
