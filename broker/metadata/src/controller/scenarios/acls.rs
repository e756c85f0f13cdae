// SPDX-License-Identifier: Apache-2.0
//! Access control lists.

use odradek_security::acl::{
    Acl, AclFilter, InvalidAcl, Operation, PatternFilter, PatternType, Permission, ResourceType,
};

use super::*;

fn acl(name: &str, user: &str) -> Acl {
    Acl {
        resource: ResourceType::Topic,
        pattern: PatternType::Literal,
        name: name.into(),
        principal: format!("User:{user}"),
        host: "*".into(),
        operation: Operation::Read,
        permission: Permission::Allow,
    }
}

fn create(cluster: &mut Cluster, acls: Vec<Acl>) -> Vec<Result<(), AclError>> {
    match cluster.decide(&ControllerCommand::CreateAcls(CreateAcls { acls })) {
        ControllerReply::CreateAcls(reply) => reply,
        other => panic!("{other:?}"),
    }
}

fn delete(cluster: &mut Cluster, filters: Vec<AclFilter>) -> Vec<Result<Vec<Acl>, AclError>> {
    match cluster.decide(&ControllerCommand::DeleteAcls(DeleteAcls { filters })) {
        ControllerReply::DeleteAcls(reply) => reply,
        other => panic!("{other:?}"),
    }
}

fn of_user(user: &str) -> AclFilter {
    AclFilter { principal: Some(format!("User:{user}")), ..AclFilter::ALL }
}

#[test]
fn acls_are_created_once_and_deleted_by_filters() {
    let mut cluster = Cluster::empty();
    let (a, b, c) = (acl("t", "a"), acl("t", "b"), acl("u", "a"));
    let invalid = Acl { name: String::new(), ..a.clone() };
    let outcomes = create(&mut cluster, vec![b.clone(), invalid, a.clone(), b.clone(), c.clone()]);
    assert_eq!(outcomes, [Ok(()), Err(InvalidAcl::EmptyName.into()), Ok(()), Ok(()), Ok(())]);
    assert!(cluster.image.acls().iter().eq([&a, &b, &c]));
    let end = cluster.image.end_offset();
    assert_eq!(create(&mut cluster, vec![a.clone()]), [Ok(())]);
    assert_eq!(cluster.image.end_offset(), end, "an existing ACL appends no record");

    let of_topic = AclFilter { pattern: PatternFilter::Match, name: Some("t".into()), ..AclFilter::ALL };
    let deleted = delete(&mut cluster, vec![of_user("a"), of_topic, of_user("none")]);
    assert_eq!(deleted, [Ok(vec![a.clone(), c]), Ok(vec![a, b]), Ok(vec![])]);
    assert!(cluster.image.acls().is_empty());
}

#[test]
fn requests_are_bounded() {
    let mut cluster = Cluster::empty();
    let many = |prefix: &str, count: usize| (0..count).map(|n| acl(&format!("{prefix}{n}"), "a")).collect::<Vec<_>>();
    assert!(create(&mut cluster, many("a", 10_001)).iter().all(|one| *one == Err(AclError::TooManyCreated)));
    assert!(cluster.image.acls().is_empty());
    let long = "n".repeat(30_000);
    assert_eq!(create(&mut cluster, many(&long, 300))[0], Err(AclError::TooManyCreated), "9 MB of names");
    assert!(create(&mut cluster, many("a", 10_000)).iter().all(Result::is_ok));
    create(&mut cluster, vec![acl("b", "a"), acl("b", "b")]);
    let end = cluster.image.end_offset();
    let outcomes = delete(&mut cluster, vec![of_user("b"), AclFilter::ALL]);
    assert_eq!(outcomes, [Err(AclError::TooManyDeleted), Err(AclError::TooManyDeleted)]);
    assert_eq!(cluster.image.end_offset(), end, "all or nothing");
    assert_eq!(delete(&mut cluster, vec![of_user("b")]), [Ok(vec![acl("b", "b")])]);
}
