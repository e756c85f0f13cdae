// SPDX-License-Identifier: Apache-2.0
//! Incremental changes of settings.

use super::*;

fn changes(resource: SettingsResource, changes: &[(&str, SettingOperation)]) -> ResourceChanges {
    let changes = changes.iter().map(|(name, operation)| ((*name).to_owned(), operation.clone())).collect();
    ResourceChanges { resource, changes, replace_all: false }
}

fn topic(name: &str) -> SettingsResource {
    SettingsResource::Topic(name.into())
}

fn alter(cluster: &mut Cluster, resources: Vec<ResourceChanges>) -> Vec<Result<(), AlterSettingsError>> {
    match cluster.decide(&ControllerCommand::AlterSettings(AlterSettings { resources, validate_only: false })) {
        ControllerReply::AlterSettings(reply) => reply.into_iter().map(|(_, outcome)| outcome).collect(),
        other => panic!("{other:?}"),
    }
}

fn set(value: &str) -> SettingOperation {
    SettingOperation::Set(Some(value.into()))
}

#[test]
fn settings_are_set_deleted_and_validated_together() {
    let mut cluster = Cluster::of(1);
    cluster.topic("t", &[&[1]], &[("retention.ms", "5")]);
    let overrides = |cluster: &Cluster| cluster.image.topic("t").expect("exists").overrides.as_ref().clone();
    let outcome = alter(
        &mut cluster,
        vec![changes(topic("t"), &[("retention.ms", SettingOperation::Delete), ("segment.ms", set("7"))])],
    );
    assert_eq!(outcome, [Ok(())]);
    assert_eq!(overrides(&cluster).into_iter().collect::<Vec<_>>(), [("segment.ms".to_owned(), "7".to_owned())]);
    let end = cluster.image.end_offset();
    assert_eq!(alter(&mut cluster, vec![changes(topic("t"), &[("segment.ms", set("7"))])]), [Ok(())]);
    assert_eq!(cluster.image.end_offset(), end, "an unchanged value appends no record");
    let bad: Vec<ResourceChanges> = vec![
        changes(topic("t"), &[("retention.ms", set("9")), ("segment.ms", set("0"))]),
        changes(topic("none"), &[]),
        changes(SettingsResource::Broker(BrokerSettingsScope::Broker(BrokerId(9))), &[]),
        changes(SettingsResource::Broker(BrokerSettingsScope::AllBrokers), &[("num.partitions", set("3"))]),
    ];
    let outcomes = alter(&mut cluster, bad);
    assert!(matches!(outcomes[0], Err(AlterSettingsError::InvalidSetting(_))));
    assert_eq!(outcomes[1], Err(AlterSettingsError::UnknownTopic));
    assert_eq!(outcomes[2], Err(AlterSettingsError::UnknownBroker(BrokerId(9))));
    assert!(matches!(&outcomes[3], Err(AlterSettingsError::InvalidChange(text)) if text.contains("num.partitions")));
    assert_eq!(cluster.image.end_offset(), end);
    let twice = vec![changes(topic("t"), &[("segment.ms", set("1")), ("segment.ms", set("2"))])];
    assert!(matches!(alter(&mut cluster, twice)[0], Err(AlterSettingsError::Duplicate(_))));
    let twice = vec![changes(topic("t"), &[]), changes(topic("t"), &[])];
    assert!(alter(&mut cluster, twice).iter().all(|outcome| matches!(outcome, Err(AlterSettingsError::Duplicate(_)))));
    let none = vec![changes(topic("t"), &[("segment.ms", SettingOperation::Set(None))])];
    assert!(matches!(alter(&mut cluster, none)[0], Err(AlterSettingsError::InvalidChange(_))));
}

#[test]
fn broker_settings_can_be_read_and_deleted_after_a_rollback() {
    let mut cluster = Cluster::of(1);
    let (scope, rate) = (BrokerSettingsScope::AllBrokers, "log.cleaner.io.max.bytes.per.second");
    cluster.apply(&[scope.record("of.a.later.version", Some("1".to_owned())).into()]).expect("a valid record");
    let operations = [("of.a.later.version", SettingOperation::Delete), (rate, set("1.5E7"))];
    assert_eq!(alter(&mut cluster, vec![changes(SettingsResource::Broker(scope), &operations)]), [Ok(())]);
    let settings = cluster.image.broker_settings(scope).expect("given");
    assert_eq!(settings.iter().collect::<Vec<_>>(), [(&rate.to_owned(), &"1.5E7".to_owned())]);
}

#[test]
fn throttles_are_topic_lists_and_broker_rates() {
    let mut cluster = Cluster::of(2);
    cluster.topic("t", &[&[1, 2]], &[]);
    let list = "leader.replication.throttled.replicas";
    let value = |cluster: &Cluster| cluster.image.topic("t").expect("exists").overrides.get(list).cloned();
    let append = |items: &str| vec![changes(topic("t"), &[(list, SettingOperation::Append(items.into()))])];
    assert_eq!(alter(&mut cluster, append("0:1")), [Ok(())]);
    assert_eq!(alter(&mut cluster, append("0:2,0:1")), [Ok(())]);
    assert_eq!(value(&cluster).as_deref(), Some("0:1,0:2"));
    let subtract = vec![changes(topic("t"), &[(list, SettingOperation::Subtract("0:1".into()))])];
    assert_eq!(alter(&mut cluster, subtract), [Ok(())]);
    assert_eq!(value(&cluster).as_deref(), Some("0:2"));
    assert!(matches!(alter(&mut cluster, append("zero"))[0], Err(AlterSettingsError::InvalidSetting(_))));
    assert!(alter(&mut cluster, append(&"1:1,".repeat(9000)))[0].is_err(), "the value is too long");
    let no_list = vec![changes(topic("t"), &[("segment.ms", SettingOperation::Append("1".into()))])];
    assert_eq!(alter(&mut cluster, no_list), [Err(AlterSettingsError::NotAList("segment.ms".into()))]);

    let rate = "follower.replication.throttled.rate";
    let one = SettingsResource::Broker(BrokerSettingsScope::Broker(BrokerId(1)));
    assert_eq!(alter(&mut cluster, vec![changes(one.clone(), &[(rate, set("1000"))])]), [Ok(())]);
    let settings = cluster.image.broker_settings(BrokerSettingsScope::Broker(BrokerId(1))).expect("given");
    assert_eq!(settings.get(rate).map(String::as_str), Some("1000"));
    assert!(alter(&mut cluster, vec![changes(one.clone(), &[(rate, set("-1"))])])[0].is_err());
    assert_eq!(alter(&mut cluster, vec![changes(one.clone(), &[(rate, SettingOperation::Delete)])]), [Ok(())]);
    assert!(cluster.image.broker_settings(BrokerSettingsScope::Broker(BrokerId(1))).is_none());

    // kafka-reassign-partitions deletes this setting together with the rates, although it is not set.
    let absent = "replica.alter.log.dirs.io.max.bytes.per.second";
    assert_eq!(alter(&mut cluster, vec![changes(one.clone(), &[(absent, SettingOperation::Delete)])]), [Ok(())]);
    assert_eq!(alter(&mut cluster, vec![changes(one.clone(), &[(absent, set("1"))])]), [Ok(())], "without effect");
    assert_eq!(alter(&mut cluster, vec![changes(one.clone(), &[("unknown", SettingOperation::Delete)])]), [Ok(())]);

    // All other settings are deleted.
    let replaced = ResourceChanges { replace_all: true, ..changes(one, &[(rate, set("7"))]) };
    assert_eq!(alter(&mut cluster, vec![replaced]), [Ok(())]);
    let settings = cluster.image.broker_settings(BrokerSettingsScope::Broker(BrokerId(1))).expect("given");
    assert_eq!(settings.iter().collect::<Vec<_>>(), [(&rate.to_owned(), &"7".to_owned())]);
}

#[test]
fn a_change_of_min_isr_clears_the_elr_if_there_is_a_leader() {
    let mut cluster = Cluster::of(3);
    cluster.topic("t", &[&[1, 2, 3]], &[]);
    cluster.propose("t", &[1]).expect("accepted");
    assert_eq!(cluster.show("t"), "1,2,3 | 1 @ 0.1 | 1 | 2,3");
    cluster.alter("t", "min.insync.replicas", Some("1")).expect("altered");
    assert_eq!(cluster.show("t"), "1,2,3 | 1 @ 0.2 | 1 | ");
    cluster.alter("t", "min.insync.replicas", Some("3")).expect("altered");
    assert_eq!(cluster.show("t"), "1,2,3 | 1 @ 0.2 | 1 | ", "2 and 3 may lack records that 1 committed alone");
}

#[test]
fn a_default_of_min_isr_for_all_brokers_clears_the_elr_of_topics_without_their_own() {
    let mut cluster = Cluster::of(3);
    cluster.topic("t", &[&[1, 2, 3]], &[]);
    cluster.topic("own", &[&[1, 2, 3]], &[("min.insync.replicas", "2")]);
    for topic in ["t", "own"] {
        cluster.propose(topic, &[1]).expect("accepted");
        assert_eq!(cluster.show(topic), "1,2,3 | 1 @ 0.1 | 1 | 2,3");
    }
    let default = |of, value: &str| vec![changes(SettingsResource::Broker(of), &[("min.insync.replicas", set(value))])];
    let refused = alter(&mut cluster, default(BrokerSettingsScope::Broker(BrokerId(1)), "1"));
    assert!(matches!(refused[0], Err(AlterSettingsError::InvalidChange(_))), "{refused:?}");
    assert_eq!(alter(&mut cluster, default(BrokerSettingsScope::AllBrokers, "1")), [Ok(())]);
    assert_eq!(cluster.show("t"), "1,2,3 | 1 @ 0.2 | 1 | ");
    assert_eq!(cluster.show("own"), "1,2,3 | 1 @ 0.1 | 1 | 2,3");
}

#[test]
fn validate_only_changes_nothing() {
    let mut cluster = Cluster::of(1);
    cluster.topic("t", &[&[1]], &[]);
    let resources = vec![changes(topic("t"), &[("segment.ms", set("7"))])];
    let end = cluster.image.end_offset();
    let reply = cluster.decide(&ControllerCommand::AlterSettings(AlterSettings { resources, validate_only: true }));
    assert!(matches!(reply, ControllerReply::AlterSettings(reply) if reply[0].1 == Ok(())));
    assert_eq!(cluster.image.end_offset(), end);
}
