// SPDX-License-Identifier: Apache-2.0
//! Tests that the controller rejects changes which exceed the brokers' capacity, and that no other topic can prevent an
//! internal topic from being created.

use odradek_model::{AllowanceExceeded, OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC};
use odradek_security::acl::{Acl, AclFilter, Operation, PatternType, Permission, ResourceType};

use super::*;

const THROTTLED: &str = "leader.replication.throttled.replicas";

/// A cluster whose brokers, from 1 on, can hold these numbers of replicas.
fn with_capacity(replicas: &[u32], max_metadata_bytes: u32) -> Cluster {
    let mut cluster = Cluster::empty();
    for (id, &max_replicas) in (1..).zip(replicas) {
        let capacity = BrokerCapacity { max_replicas, max_metadata_bytes };
        cluster.register(&RegisterBroker { capacity, ..start_of(id) }).expect("registers");
        cluster.set(id, BrokerState::Unfenced);
    }
    cluster
}

/// Creates topics with one replica and these numbers of partitions, in one request.
fn create(cluster: &mut Cluster, topics: &[(&str, i32)]) -> Vec<Result<(), CreateTopicError>> {
    create_for(cluster, Account::COMMON, topics)
}

fn create_for(cluster: &mut Cluster, account: Account, topics: &[(&str, i32)]) -> Vec<Result<(), CreateTopicError>> {
    let first_id = 1000 * cluster.image.end_offset() as u128;
    let topics = (first_id..).zip(topics).map(|(id, &(name, partitions))| NewTopic {
        name: name.into(),
        id: TopicId(Uuid::from_u128(id)),
        partitions,
        replication_factor: 1,
        assignments: Vec::new(),
        settings: Vec::new(),
    });
    let command = CreateTopics { topics: topics.collect(), validate_only: false, placement_seed: 0 };
    let command = ControllerCommand::CreateTopics(command).for_account(account);
    let reply = typed_reply::<CreateTopics>(cluster.decide(&command));
    reply.into_iter().map(|(_, outcome)| outcome.map(drop)).collect()
}

fn acl(name: usize) -> Acl {
    Acl {
        resource: ResourceType::Topic,
        pattern: PatternType::Literal,
        name: format!("{name:04}"),
        principal: "User:a".into(),
        host: "*".into(),
        operation: Operation::Read,
        permission: Permission::Deny,
    }
}

fn full(broker: i32, wanted: usize, limit: usize) -> CapacityError {
    CapacityError::Replicas { broker: BrokerId(broker), wanted, limit }
}

#[test]
fn a_broker_gets_no_more_replicas_than_it_can_open() {
    let mut cluster = with_capacity(&[200], 0);
    let outcomes = create(&mut cluster, &[("a", 150), ("b", 51), ("c", 49)]);
    assert_eq!(outcomes, [Ok(()), Err(full(1, 201, 200).into()), Ok(())]);
    let mut grow = |count| {
        let topics = vec![NewPartitions { topic: "c".into(), count, assignments: None }];
        let command = CreatePartitions { topics, validate_only: false, placement_seed: 0 };
        typed_reply::<CreatePartitions>(cluster.decide(&command.into())).remove(0).1
    };
    assert_eq!((grow(51), grow(50)), (Err(full(1, 201, 200).into()), Ok(())));
    let outcomes = create(&mut cluster, &[(TRANSACTIONS_TOPIC, 5000), (OFFSETS_TOPIC, 50)]);
    assert_eq!(outcomes, [Err(full(1, 5200, 200).into()), Ok(())], "an internal topic of the usual size is exempt");
    let outcomes = create(&mut cluster, &[(TRANSACTIONS_TOPIC, 50), (SHARE_STATE_TOPIC, 50)]);
    assert_eq!(outcomes, [Ok(()), Err(full(1, 350, 200).into())], "the broker would run out of files");
}

#[test]
fn replicas_go_to_the_brokers_that_have_capacity() {
    let mut cluster = with_capacity(&[2, 10, 0], 0);
    assert_eq!(create(&mut cluster, &[("t", 100)]), [Ok(())]);
    assert_eq!([1, 2, 3].map(|id| cluster.image.replica_count(BrokerId(id))), [2, 10, 88], "0 stands for no limit");
    assert_eq!(cluster.partition("t", 0).replicas, [BrokerId(1)]);
    assert_eq!(cluster.reassign("t", Some(&[2])), Err(full(2, 11, 10).into()));
    assert_eq!((cluster.reassign("t", Some(&[3, 1])), cluster.reassign("t", None)), (Ok(()), Ok(())));
}

#[test]
fn full_metadata_can_shrink_and_leaves_a_reserve_for_administrators() {
    let mut cluster = with_capacity(&[0], 16_000);
    assert_eq!(create(&mut cluster, &[("t", 1)]), [Ok(())]);
    let spaces = |count| format!("0:1{}", " ".repeat(count));
    let too_large = CapacityError::Metadata { wanted: 15_001, limit: 15_000 };
    assert_eq!(cluster.alter("t", THROTTLED, Some(&spaces(13_711))), Err(too_large.into()));
    assert_eq!(cluster.alter("t", THROTTLED, Some(&spaces(13_710))), Ok(()));
    assert!(matches!(create(&mut cluster, &[("u", 1)])[..], [Err(CreateTopicError::Capacity(_))]));
    let reply = cluster.decide(&CreateAcls { acls: (0..4).map(acl).collect() }.into());
    let too_large = CapacityError::Metadata { wanted: 16_084, limit: 16_000 };
    assert_eq!(reply, ControllerReply::CreateAcls(vec![Ok(()), Ok(()), Ok(()), Err(too_large.into())]));
    assert_eq!(create(&mut cluster, &[(OFFSETS_TOPIC, 50)]), [Ok(())]);
    assert_eq!(cluster.alter("t", THROTTLED, Some(&spaces(13_709))), Ok(()), "above the limit, but smaller");
    cluster.join(2);
    assert_eq!(cluster.reassign("t", Some(&[2])), Ok(()), "a broker can still be drained");
}

#[test]
fn only_lists_of_replicas_may_be_long() {
    let mut cluster = Cluster::of(1);
    cluster.topic("t", &[&[1]], &[]);
    assert_eq!(cluster.alter("t", "min.insync.replicas", Some(&format!("{:0256}", 1))), Ok(()));
    let refused = cluster.alter("t", "min.insync.replicas", Some(&format!("{:0257}", 1))).expect_err("too long");
    assert!(refused.to_string().ends_with("must have at most 256 bytes"), "{refused}");
}

#[test]
fn filters_times_acls_are_bounded() {
    let mut cluster = Cluster::of(1);
    cluster.decide(&CreateAcls { acls: (0..1000).map(acl).collect() }.into());
    let mut delete = |count| {
        let filters = vec![AclFilter { host: Some("10.0.0.1".into()), ..AclFilter::ALL }; count];
        typed_reply::<DeleteAcls>(cluster.decide(&DeleteAcls { filters }.into())).remove(0)
    };
    assert_eq!((delete(2000), delete(2001)), (Ok(Vec::new()), Err(AclError::TooManyComparisons)));
}

#[test]
fn no_topic_keeps_an_internal_topic_from_being_created() {
    let mut cluster = Cluster::of(1);
    for name in ["__consumer.offsets", "._transaction_state", "__share.group.state"] {
        let reserved = CreateTopicError::Reserved { name: name.into(), internal: name.replace('.', "_") };
        assert_eq!(create(&mut cluster, &[(name, 1)]), [Err(reserved)]);
    }
    assert_eq!(create(&mut cluster, &[(OFFSETS_TOPIC, 1)]), [Ok(())]);
}

fn load_from_snapshot(cluster: &mut Cluster) {
    let image = &cluster.image;
    cluster.image = Image::from_records(image.to_records(), image.end_offset(), image.epoch(), 0).unwrap();
}

#[test]
fn an_account_gets_only_its_allowance_of_the_replicas() {
    let exceeded = |used, allowance| {
        CapacityError::ReplicaAllowance(BrokerId(1), AllowanceExceeded { used, allowance, limit: 200 })
    };
    let mut cluster = with_capacity(&[200], 0);
    let outcomes = create_for(&mut cluster, Account::user("greedy"), &[("a", 90), ("b", 11), ("c", 10)]);
    assert_eq!(outcomes, [Ok(()), Err(exceeded(90, 100).into()), Ok(())]);
    load_from_snapshot(&mut cluster);
    assert_eq!(create_for(&mut cluster, Account::user("greedy"), &[("b", 1)]), [Err(exceeded(100, 100).into())]);
    assert_eq!(create(&mut cluster, &[("of-operator", 40)]), [Ok(())]);
    let mut grow = |count| {
        let topics = vec![NewPartitions { topic: "of-operator".into(), count, assignments: None }];
        let command = CreatePartitions { topics, validate_only: false, placement_seed: 0 };
        let command = ControllerCommand::CreatePartitions(command).for_account(Account::user("tenant"));
        typed_reply::<CreatePartitions>(cluster.decide(&command)).remove(0).1
    };
    assert_eq!((grow(50), grow(51)), (Ok(()), Err(exceeded(50, 50).into())));
}

#[test]
fn the_totals_of_an_account_follow_its_topics_and_settings() {
    let (mut cluster, account) = (with_capacity(&[200], 0), Account::user("tenant"));
    let initial_size = cluster.image.size();
    create_for(&mut cluster, account.clone(), &[("a", 3), ("b", 4)]);
    for (value, groups) in [(Some("50000"), 1), (Some("45000"), 1), (None, 0)] {
        let settings = [
            (SettingsResource::Topic("a".into()), "retention.ms"),
            (SettingsResource::Group("g".into()), "share.record.lock.duration.ms"),
        ];
        let resources = settings.map(|(resource, name)| ResourceChanges {
            resource,
            changes: Vec::from_iter(value.map(|value| (name.into(), SettingOperation::Set(Some(value.into()))))),
            replace_all: true,
        });
        let command = AlterSettings { resources: resources.into(), validate_only: false };
        cluster.decide(&ControllerCommand::AlterSettings(command).for_account(account.clone()));
        let totals = cluster.image.account_totals(&account);
        assert_eq!((totals.size, totals.groups), (cluster.image.size() - initial_size, groups));
    }
    cluster.decide(&DeleteTopics { topics: vec![TopicReference::Name("a".into())] }.into());
    let totals = cluster.image.account_totals(&account);
    assert_eq!((totals.size, totals.replicas[&BrokerId(1)]), (cluster.image.size() - initial_size, 4));
}

#[test]
fn an_account_gets_only_its_allowance_of_the_settings_of_groups() {
    fn configure(cluster: &mut Cluster, user: &str, groups: std::ops::Range<usize>) -> usize {
        let resources = groups.map(|group| ResourceChanges {
            resource: SettingsResource::Group(format!("{group:013}")),
            changes: vec![("share.auto.offset.reset".into(), SettingOperation::Set(Some("earliest".into())))],
            replace_all: false,
        });
        let command = AlterSettings { resources: resources.collect(), validate_only: false };
        let command = ControllerCommand::AlterSettings(command).for_account(Account::user(user));
        let reply = typed_reply::<AlterSettings>(cluster.decide(&command));
        reply.iter().filter(|(_, outcome)| outcome.is_ok()).count()
    }
    // Each group takes 300 bytes.
    for (max_metadata_bytes, allowance) in [(0, 5_000), (16_000, 25)] {
        let mut cluster = with_capacity(&[0], max_metadata_bytes);
        assert_eq!(configure(&mut cluster, "greedy", 0..allowance + 5), allowance);
        load_from_snapshot(&mut cluster);
        assert_eq!(["greedy", "other"].map(|user| configure(&mut cluster, user, 6_000..6_002)), [0, 2]);
    }
}
