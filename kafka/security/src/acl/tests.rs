// SPDX-License-Identifier: Apache-2.0
//! Tests authorization decisions, and compares them with the result of scanning all ACLs.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use proptest::prelude::*;

use super::*;
use odradek_model::Principal;

const HOST: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 1));

/// `allow|deny resource pattern:name principal host operation`
fn acl(text: &str) -> Acl {
    let parts: Vec<&str> = text.split(' ').collect();
    let [permission, resource, name, principal, host, operation] = parts[..] else { panic!("{text}") };
    let (pattern, name) = name.split_once(':').expect("pattern and name");
    let find = |given: &str, value: &dyn fmt::Debug| format!("{value:?}").eq_ignore_ascii_case(given);
    Acl {
        resource: *ResourceType::ALL.iter().find(|value| find(resource, value)).expect("a type"),
        pattern: *PatternType::ALL.iter().find(|value| find(pattern, value)).expect("a pattern"),
        name: name.to_owned(),
        principal: principal.to_owned(),
        host: host.to_owned(),
        operation: *Operation::ALL.iter().find(|value| find(operation, value)).expect("an operation"),
        permission: *Permission::ALL.iter().find(|value| find(permission, value)).expect("a permission"),
    }
}

fn index(acls: &[&str]) -> AclIndex {
    let mut index = AclIndex::default();
    for text in acls {
        assert!(index.insert(acl(text)), "{text} occurs twice");
    }
    index
}

fn may(settings: &AuthorizerSettings, acls: &AclIndex, user: &str, operation: Operation, name: &str) -> bool {
    let principal = Principal::user(user);
    let action =
        Action { principal: &principal, groups: &[], host: HOST, operation, resource: ResourceType::Topic, name };
    settings.allows(acls, &action)
}

#[test]
fn a_denial_overrides_and_operations_imply_others_only_when_allowed() {
    let settings = AuthorizerSettings { super_users: [Principal::user("root")].into(), allow_without_acl: false };
    let acls = index(&[
        "allow topic prefixed:orders- User:alice * read",
        "allow topic literal:* User:bob 10.0.0.1 all",
        "deny topic literal:orders-eu User:* * write",
        "deny topic literal:orders-eu User:alice * read",
        "allow topic literal:orders-us User:alice 10.0.0.2 write",
        "allow topic literal:orders-us User:carol * alterconfigs",
    ]);
    for (user, operation, name, expected) in [
        ("alice", Operation::Read, "orders-us", true),
        ("alice", Operation::Describe, "orders-us", true),
        ("alice", Operation::Write, "orders-us", false),
        ("alice", Operation::Read, "order", false),
        ("alice", Operation::Read, "orders-eu", false),
        // Only reading is denied, and describing is implied by the prefixed ACL.
        ("alice", Operation::Describe, "orders-eu", true),
        ("bob", Operation::Write, "payments", true),
        ("bob", Operation::Write, "orders-eu", false),
        ("root", Operation::Write, "orders-eu", true),
        ("carol", Operation::DescribeConfigs, "orders-us", true),
        ("carol", Operation::Describe, "orders-us", false),
        ("dave", Operation::Read, "payments", false),
    ] {
        assert_eq!(may(&settings, &acls, user, operation, name), expected, "{user} {operation:?} {name}");
    }
}

#[test]
fn without_acls_the_setting_decides() {
    let open = AuthorizerSettings { allow_without_acl: true, ..AuthorizerSettings::default() };
    let acls = index(&["allow topic literal:a User:alice * read", "allow group literal:* User:alice * read"]);
    assert!(may(&open, &acls, "bob", Operation::Read, "b"));
    assert!(!may(&open, &acls, "bob", Operation::Read, "a"), "an ACL of another principal counts");
    assert!(!may(&AuthorizerSettings::default(), &acls, "bob", Operation::Read, "b"));
}

#[test]
fn new_acls_are_checked() {
    let valid = acl("allow topic literal:a User:alice * read");
    assert_eq!(valid.check(), Ok(()));
    let long = "a".repeat(MAX_TEXT_BYTES + 1);
    for (invalid, error) in [
        (Acl { name: String::new(), ..valid.clone() }, InvalidAcl::EmptyName),
        (Acl { resource: ResourceType::Cluster, ..valid.clone() }, InvalidAcl::ClusterName),
        (Acl { principal: "alice".into(), ..valid.clone() }, InvalidAcl::Principal),
        (Acl { host: "10.0.0.0/40".into(), ..valid.clone() }, InvalidAcl::Host),
        (Acl { name: long, ..valid.clone() }, InvalidAcl::TooLong),
    ] {
        assert_eq!(invalid.check(), Err(error));
    }
}

/// The rules of `StandardAuthorizerData.findAclRule` as a scan.
fn scan(settings: &AuthorizerSettings, acls: &BTreeSet<Acl>, action: &Action<'_>) -> bool {
    let matches_resource = |acl: &&Acl| {
        acl.resource == action.resource
            && match acl.pattern {
                PatternType::Literal => acl.name == "*" || acl.name == action.name,
                PatternType::Prefixed => action.name.starts_with(&acl.name),
            }
    };
    let applies = |acl: &&Acl| {
        let principals = ["User:*".to_owned(), action.principal.to_string()];
        let hosts = ["*".to_owned(), action.host.to_string()];
        principals.contains(&acl.principal) && hosts.contains(&acl.host)
    };
    let of_resource: Vec<&Acl> = acls.iter().filter(matches_resource).collect();
    let with = |permission, operations: &[Operation]| {
        let mut applying = of_resource.iter().copied().filter(applies);
        applying.any(|acl| acl.permission == permission && operations.contains(&acl.operation))
    };
    let exact = [Operation::All, action.operation];
    let implied: &[Operation] = match action.operation {
        Operation::Describe => &[Operation::Read, Operation::Write, Operation::Delete, Operation::Alter],
        Operation::DescribeConfigs => &[Operation::AlterConfigs],
        _ => &[],
    };
    settings.super_users.contains(action.principal)
        || !with(Permission::Deny, &exact)
            && (with(Permission::Allow, &exact)
                || with(Permission::Allow, implied)
                || of_resource.is_empty() && settings.allow_without_acl)
}

/// The patterns of `Authorizer.authorizeByResourceType`: whether an allowed one is not covered by a denied one.
fn scan_type(settings: &AuthorizerSettings, acls: &BTreeSet<Acl>, action: &Action<'_>) -> bool {
    let patterns = |permission| {
        let applies = move |acl: &&Acl| {
            acl.resource == action.resource
                && acl.permission == permission
                && [Operation::All, action.operation].contains(&acl.operation)
                && ["User:*", &action.principal.to_string()].contains(&&*acl.principal)
                && ["*", &action.host.to_string()].contains(&&*acl.host)
        };
        acls.iter().filter(applies).map(|acl| (acl.pattern, acl.name.clone())).collect::<BTreeSet<_>>()
    };
    let (allowed, denied) = (patterns(Permission::Allow), patterns(Permission::Deny));
    let all = (PatternType::Literal, "*".to_owned());
    let is_free = |(pattern, name): &(PatternType, String)| {
        let is_prefix =
            |(other, prefix): &(PatternType, String)| *other == PatternType::Prefixed && name.starts_with(prefix);
        let is_denied = *pattern == PatternType::Literal && denied.contains(&(*pattern, name.clone()));
        !is_denied && !denied.iter().any(is_prefix)
    };
    scan(settings, acls, &Action { name: "hardcode", ..*action })
        || !denied.contains(&all) && (allowed.contains(&all) || allowed.iter().any(is_free))
}

fn name() -> impl Strategy<Value = String> {
    prop_oneof![4 => "[abé*]{1,4}", 1 => Just("*".to_owned()), 1 => Just("hard".to_owned())]
}

fn any_acl() -> impl Strategy<Value = Acl> {
    let one_of = |values: &'static [&'static str]| prop::sample::select(values);
    (
        prop::sample::select(&[ResourceType::Topic, ResourceType::Group][..]),
        prop::sample::select(PatternType::ALL),
        name(),
        one_of(&["User:a", "User:b", "User:*", "Group:a"]),
        one_of(&["*", "*", "10.0.0.1", "10.0.0.2"]),
        operation(),
        prop::sample::select(&[Permission::Allow, Permission::Allow, Permission::Deny][..]),
    )
        .prop_map(|(resource, pattern, name, principal, host, operation, permission)| Acl {
            resource,
            pattern,
            name,
            principal: principal.to_owned(),
            host: host.to_owned(),
            operation,
            permission,
        })
}

fn operation() -> impl Strategy<Value = Operation> {
    use Operation::{All, AlterConfigs, Describe, DescribeConfigs, Read, Write};
    prop::sample::select(&[All, Read, Write, Describe, AlterConfigs, DescribeConfigs][..])
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2000, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn the_index_decides_as_a_scan_does(
        acls in prop::collection::vec((any_acl(), prop::bool::weighted(0.1)), 0..30),
        actions in prop::collection::vec((name(), operation(), prop::bool::ANY), 1..10),
        allow_without_acl: bool,
    ) {
        let settings = AuthorizerSettings { super_users: [Principal::user("root")].into(), allow_without_acl };
        let (mut index, mut all) = (AclIndex::default(), BTreeSet::new());
        for (acl, _) in &acls {
            prop_assert_eq!(index.insert(acl.clone()), all.insert(acl.clone()));
        }
        let before = (index.clone(), all.clone());
        for (acl, _) in acls.iter().filter(|(_, is_removed)| *is_removed) {
            prop_assert_eq!(index.remove(acl), all.remove(acl));
        }
        prop_assert!(before.0.iter().eq(&before.1), "a clone does not change");
        prop_assert!(index.iter().eq(&all));
        let rebuilt = all.iter().cloned().fold(AclIndex::default(), |mut index, acl| { index.insert(acl); index });
        prop_assert_eq!(&index, &rebuilt);
        for (name, operation, is_a) in &actions {
            let principal = Principal::user(if *is_a { "a" } else { "c" });
            let operation = if *operation == Operation::All { Operation::Create } else { *operation };
            let action = Action { principal: &principal, groups: &[], host: HOST, operation, resource: ResourceType::Topic, name };
            prop_assert_eq!(settings.allows(&index, &action), scan(&settings, &all, &action), "{:?}", action);
            let of_type = settings.allows_for_some_resource(&index, &action);
            prop_assert_eq!(of_type, scan_type(&settings, &all, &action), "some resource: {:?}", action);
            for pattern in [PatternFilter::Any, PatternFilter::Match, PatternFilter::Only(PatternType::Prefixed)] {
                let resource = is_a.then_some(ResourceType::Topic);
                let filter = AclFilter { resource, pattern, name: Some(name.clone()), ..AclFilter::ALL };
                prop_assert!(index.select(&filter).eq(all.iter().filter(|acl| filter.selects(acl))), "{:?}", filter);
            }
        }
    }
}

/// What happens to a connection and to the ACLs.
#[derive(Clone, Debug)]
enum Step {
    /// Adds the ACL, or removes it if it exists.
    Toggle(Acl),
    /// Returns to the ACLs before the last change, as a request does that began earlier.
    UseOlderAcls,
    /// A new token with these groups, or none.
    Reauthenticate(Option<&'static [&'static str]>),
    ChangeClient(&'static str, u8),
    Ask(ResourceType, Operation, &'static str),
}

/// The values are few, so that most questions are repeated after a change that affects them.
fn step() -> impl Strategy<Value = Step> {
    use prop::sample::select;
    const GROUPS: &[&[&str]] = &[&["a"], &["b"], &["a", "b"], &[]];
    let acl = |(permission, name, principal, host, operation): (&str, &str, &str, &str, &str)| {
        Step::Toggle(acl(&format!("{permission} topic {name} {principal} {host} {operation}")))
    };
    let rules = (
        select(&["allow", "allow", "deny"][..]),
        select(&["literal:a", "prefixed:a"][..]),
        select(&["User:a", "Group:a", "Group:b"][..]),
        select(&["*", "10.0.0.1"][..]),
        select(&["read", "all"][..]),
    );
    let questions = (
        select(&[ResourceType::Topic, ResourceType::Topic, ResourceType::Group][..]),
        select(&[Operation::Read, Operation::Write][..]),
        select(&["a", "ab"][..]),
    );
    prop_oneof![
        3 => rules.prop_map(acl),
        1 => Just(Step::UseOlderAcls),
        1 => prop::option::of(select(GROUPS)).prop_map(Step::Reauthenticate),
        1 => (select(&["a", "b"][..]), 1..=2_u8).prop_map(|(user, host)| Step::ChangeClient(user, host)),
        12 => questions.prop_map(|(resource, operation, name)| Step::Ask(resource, operation, name)),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 500, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn the_cache_changes_no_decision(steps in prop::collection::vec(step(), 0..100), allow_without_acl: bool) {
        let settings = AuthorizerSettings { allow_without_acl, ..AuthorizerSettings::default() };
        let (cache, mut acls, mut older) = (DecisionCache::default(), AclIndex::default(), AclIndex::default());
        let (mut principal, mut host, mut token) = (Principal::user("a"), HOST, None::<Arc<[String]>>);
        for step in steps {
            match step {
                Step::Toggle(acl) => {
                    older = acls.clone();
                    prop_assert!(acls.remove(&acl) || acls.insert(acl));
                }
                Step::UseOlderAcls => std::mem::swap(&mut acls, &mut older),
                Step::Reauthenticate(groups) => {
                    // The allocator may now give the new token the address of the old one.
                    drop(token.take());
                    token = groups.map(|groups| groups.iter().map(ToString::to_string).collect());
                }
                Step::ChangeClient(user, last) => (principal, host) = (Principal::user(user), [10, 0, 0, last].into()),
                Step::Ask(resource, operation, name) => {
                    let groups = token.as_deref().unwrap_or_default();
                    let action = Action { principal: &principal, groups, host, operation, resource, name };
                    prop_assert_eq!(cache.allows(&settings, &acls, token.as_ref(), &action), settings.allows(&acls, &action));
                }
            }
        }
    }
}

#[test]
fn the_cache_is_bounded_and_keeps_no_denials() {
    let (settings, cache) = (AuthorizerSettings::default(), DecisionCache::default());
    let (acls, principal) = (index(&["allow topic prefixed:own- User:a * read"]), Principal::user("a"));
    let may_read = |name: &str| {
        let (operation, resource) = (Operation::Read, ResourceType::Topic);
        let action = Action { principal: &principal, groups: &[], host: HOST, operation, resource, name };
        cache.allows(&settings, &acls, None, &action)
    };
    assert!(!may_read("foreign"));
    assert_eq!(cache.len(), 0);
    assert!(may_read("own-topic") && may_read("own-topic"));
    assert_eq!(cache.len(), 1);
    assert!((0..1000).all(|number| may_read(&format!("own-{number:036}"))));
    assert_eq!(cache.len(), 32);
}

#[test]
fn a_filter_matches_patterns_that_apply_to_a_name() {
    let acls = index(&[
        "allow topic literal:* User:a * read",
        "allow topic literal:ab User:a * read",
        "allow topic literal:abc User:a * read",
        "allow topic prefixed:ab User:a * read",
        "deny group prefixed:abc User:b * read",
    ]);
    let select = |pattern, name: Option<&str>| {
        let filter = AclFilter { pattern, name: name.map(str::to_owned), ..AclFilter::ALL };
        let selected: Vec<String> = acls.select(&filter).map(|acl| format!("{:?} {}", acl.pattern, acl.name)).collect();
        selected
    };
    assert_eq!(select(PatternFilter::Match, Some("abc")), ["Literal *", "Literal abc", "Prefixed ab", "Prefixed abc"]);
    assert_eq!(select(PatternFilter::Any, Some("ab")), ["Literal ab", "Prefixed ab"]);
    assert_eq!(select(PatternFilter::Only(PatternType::Literal), Some("*")), ["Literal *"]);
    assert_eq!(select(PatternFilter::Match, None).len(), 5);
}
