// SPDX-License-Identifier: Apache-2.0
//! Tests broker registration, and in particular which ISRs and ELRs a restarted broker stays in.

use super::*;
use crate::records::{ClusterRecord, FeatureLevelRecord};

/// A topic on brokers 1 and 2 with min ISR 2. Broker 2 was alone in the ISR and 1 in the ELR; then 2 restarted.
fn restarted(change: impl FnOnce(&mut RegisterBroker, BrokerEpoch)) -> Cluster {
    let mut cluster = Cluster::of(2);
    cluster.topic("t", &[&[1, 2]], &[("min.insync.replicas", "2")]);
    cluster.set(1, BrokerState::Fenced);
    assert_eq!(cluster.show("t"), "1,2 | 2 @ 1.1 | 2 | 1");
    let epoch = cluster.epoch(2);
    cluster.restart(2, |start| change(start, epoch));
    cluster
}

#[test]
fn a_replica_with_complete_logs_stays_eligible() {
    // Killed: the same data folder and the same boot id.
    assert_eq!(restarted(|_, _| {}).show("t"), "1,2 | none @ 2.2 |  | 1,2");
    // Stopped cleanly, then the machine rebooted.
    let clean = restarted(|start, epoch| {
        start.boot_id = "another".into();
        start.clean_shutdown_of = Some(epoch);
    });
    assert_eq!(clean.show("t"), "1,2 | none @ 2.2 |  | 1,2");
}

#[test]
fn a_replica_whose_logs_may_be_incomplete_is_not_eligible() {
    let not_eligible = "1,2 | none @ 2.2 |  | 1";
    assert_eq!(restarted(|start, _| start.boot_id = "another".into()).show("t"), not_eligible);
    assert_eq!(restarted(|start, _| start.boot_id = String::new()).show("t"), not_eligible);
    let marker_of_an_earlier_stop = restarted(|start, epoch| {
        start.boot_id = "another".into();
        start.clean_shutdown_of = Some(epoch - 1);
    });
    assert_eq!(marker_of_an_earlier_stop.show("t"), not_eligible);
}

#[test]
fn two_unknown_boot_ids_do_not_count_as_equal() {
    let mut cluster = Cluster::of(1);
    cluster.restart(1, |start| start.boot_id = String::new());
    cluster.set(1, BrokerState::Unfenced);
    cluster.topic("t", &[&[1]], &[]);
    cluster.restart(1, |start| start.boot_id = String::new());
    assert_eq!(cluster.show("t"), "1 | none @ 1.1 |  | ");
}

#[test]
fn with_a_new_data_folder_the_log_counts_as_lost_until_the_replica_is_in_sync() {
    let mut cluster = restarted(|start, _| start.directory_id = DirectoryId(Uuid::from_u128(99)));
    assert_eq!(cluster.show("t"), "1,2 | none @ 2.2 |  | 1 | lost 2");
    cluster.set(2, BrokerState::Unfenced);
    assert_eq!(cluster.partition("t", 0).leader, None);
    cluster.set(1, BrokerState::Unfenced);
    assert_eq!(cluster.show("t"), "1,2 | 1 @ 3.3 | 1 |  | lost 2");
    cluster.propose("t", &[1, 2]).expect("accepted");
    assert_eq!(cluster.show("t"), "1,2 | 1 @ 3.4 | 1,2 | ");
}

#[test]
fn the_only_replica_is_elected_after_an_unclean_stop_unless_its_log_is_lost() {
    let lost_folder = |start: &mut RegisterBroker| start.directory_id = DirectoryId(Uuid::from_u128(99));
    let mut cluster = Cluster::of(2);
    cluster.topic("t", &[&[1]], &[]);
    cluster.restart(1, |start| start.boot_id = "another".into());
    assert_eq!(cluster.show("t"), "1 | none @ 1.1 |  | ");
    cluster.set(1, BrokerState::Unfenced);
    assert_eq!(cluster.show("t"), "1 | 1 @ 2.2 | 1 |  | recovering", "this differs from Kafka");
    cluster.restart(1, lost_folder);
    cluster.set(1, BrokerState::Unfenced);
    assert_eq!(
        cluster.show("t"),
        "1 | none @ 3.3 |  |  | recovering | lost 1",
        "an empty log is not elected automatically"
    );
    assert_eq!(cluster.elect(ElectionKind::Unclean, "t"), Ok(()));
    assert_eq!(cluster.show("t"), "1 | 1 @ 4.4 | 1 |  | recovering");
}

#[test]
fn a_damaged_log_counts_as_lost_even_after_a_clean_stop() {
    let mut cluster = Cluster::of(2);
    cluster.topic("t", &[&[1, 2]], &[("min.insync.replicas", "2")]);
    cluster.topic("other", &[&[1]], &[]);
    let (stopped, damaged) = (cluster.epoch(1), vec![cluster.key("t", 0)]);
    cluster.restart(1, |start| {
        start.clean_shutdown_of = Some(stopped);
        start.damaged_logs = damaged;
    });
    assert_eq!(cluster.show("t"), "1,2 | 2 @ 1.1 | 2 |  | lost 1");
    assert_eq!(cluster.show("other"), "1 | none @ 1.1 |  | 1");
}

#[test]
fn a_repeated_registration_reports_damaged_logs() {
    let mut cluster = Cluster::of(2);
    cluster.topic("t", &[&[1, 2]], &[("min.insync.replicas", "2")]);
    cluster.topic("other", &[&[1, 2]], &[("min.insync.replicas", "2")]);
    cluster.set(2, BrokerState::Fenced);
    let mut again = start_of(1);
    cluster.restart(1, |start| again = start.clone());
    let epoch = Ok(cluster.epoch(1));
    assert_eq!(cluster.show("t"), "1,2 | none @ 1.2 |  | 1,2", "the damage is not reported yet");
    again.damaged_logs = vec![cluster.key("t", 0)];
    let end = |cluster: &Cluster| cluster.image.end_offset();
    for _ in 0..2 {
        assert_eq!(cluster.register(&again), epoch);
        assert_eq!(cluster.show("t"), "1,2 | none @ 1.3 |  | 2 | lost 1");
        assert_eq!(cluster.show("other"), "1,2 | none @ 1.2 |  | 1,2");
    }
    let before = end(&cluster);
    assert_eq!((cluster.register(&again), end(&cluster)), (epoch, before), "a repetition changes nothing");
    cluster.set(1, BrokerState::Unfenced);
    assert_eq!(cluster.show("t"), "1,2 | none @ 1.3 |  | 2 | lost 1");
    assert_eq!(cluster.show("other"), "1,2 | 1 @ 2.3 | 1 | 2");
}

#[test]
fn an_offline_replica_of_a_running_broker_loses_its_leadership_unless_it_is_the_last_in_sync() {
    let mut cluster = Cluster::of(2);
    cluster.topic("t", &[&[1, 2]], &[]);
    cluster.topic("other", &[&[1, 2]], &[]);
    let report = |id, cluster: &Cluster| RegisterBroker { damaged_logs: vec![cluster.key("t", 0)], ..start_of(id) };
    let epoch = cluster.epoch(1);
    assert_eq!(cluster.register(&report(1, &cluster)), Ok(epoch));
    assert_eq!(cluster.show("t"), "1,2 | 2 @ 1.1 | 2 |  | lost 1");
    assert_eq!(cluster.show("other"), "1,2 | 1 @ 0.0 | 1,2 | ", "the broker stays unfenced");
    cluster.register(&report(2, &cluster)).expect("accepted");
    assert_eq!(cluster.show("t"), "1,2 | 2 @ 1.1 | 2 |  | lost 1", "no other replica could lead");
}

#[test]
fn the_last_leader_stays_eligible_if_it_is_fenced_before_it_reports_an_offline_replica() {
    let mut cluster = Cluster::of(2);
    cluster.topic("t", &[&[1, 2]], &[]);
    cluster.set(2, BrokerState::Fenced);
    cluster.set(1, BrokerState::Fenced);
    cluster.register(&RegisterBroker { damaged_logs: vec![cluster.key("t", 0)], ..start_of(1) }).expect("accepted");
    cluster.set(1, BrokerState::Unfenced);
    assert_eq!(cluster.show("t"), "1,2 | 1 @ 2.3 | 1 | ");
}

#[test]
fn a_damaged_follower_of_a_running_broker_raises_the_leader_epoch_once() {
    let mut cluster = Cluster::of(3);
    cluster.topic("t", &[&[1, 2, 3]], &[]);
    let report = RegisterBroker { damaged_logs: vec![cluster.key("t", 0)], ..start_of(3) };
    for _ in 0..2 {
        cluster.register(&report).expect("accepted");
        assert_eq!(cluster.show("t"), "1,2,3 | 1 @ 1.1 | 1,2 |  | lost 3");
    }
}

#[test]
fn a_damaged_leader_that_is_alone_in_the_isr_yields_to_an_active_member_of_the_elr() {
    let mut cluster = Cluster::of(2);
    cluster.topic("t", &[&[1, 2]], &[("min.insync.replicas", "2")]);
    let report = RegisterBroker { damaged_logs: vec![cluster.key("t", 0)], ..start_of(1) };
    cluster.set(2, BrokerState::Fenced);
    cluster.register(&report).expect("accepted");
    assert_eq!(cluster.show("t"), "1,2 | 1 @ 0.1 | 1 | 2");
    cluster.set(2, BrokerState::Unfenced);
    cluster.register(&report).expect("accepted");
    assert_eq!(cluster.show("t"), "1,2 | 2 @ 1.2 | 2 |  | lost 1");
}

#[test]
fn an_offline_winner_of_an_unclean_election_yields_to_an_intact_replica() {
    let mut cluster = Cluster::of(2);
    cluster.topic("t", &[&[1, 2]], &[("unclean.leader.election.enable", "true")]);
    cluster.propose("t", &[1]).expect("accepted");
    cluster.set(1, BrokerState::Fenced);
    let report = RegisterBroker { damaged_logs: vec![cluster.key("t", 0)], ..start_of(2) };
    cluster.register(&report).expect("accepted");
    assert_eq!(cluster.show("t"), "1,2 | 2 @ 1.2 | 2 |  | recovering");
    cluster.set(1, BrokerState::Unfenced);
    cluster.register(&report).expect("accepted");
    let partition = cluster.partition("t", 0);
    assert_eq!((partition.leader, &partition.lost_logs[..]), (Some(BrokerId(1)), &[BrokerId(2)][..]));
}

#[test]
fn a_new_incarnation_is_fenced_and_has_a_higher_epoch() {
    let mut cluster = Cluster::of(1);
    let before = cluster.image.broker(BrokerId(1)).expect("exists").as_ref().clone();
    cluster.restart(1, |_| {});
    let after = cluster.image.broker(BrokerId(1)).expect("exists").as_ref().clone();
    assert!(after.epoch > before.epoch && after.fenced && !before.fenced);
    assert_eq!(after.registered_at, cluster.image.end_offset() - 1);
    // The same process may change its registration and keeps epoch and state.
    let mut amended = start_of(2);
    let first = cluster.register(&amended);
    cluster.set(2, BrokerState::Unfenced);
    amended.rack = Some("r".into());
    assert_eq!(cluster.register(&amended), first);
    let broker = cluster.image.broker(BrokerId(2)).expect("exists");
    assert!(!broker.fenced && broker.rack.as_deref() == Some("r"));
}

#[test]
fn a_duplicate_data_folder_is_refused() {
    let mut cluster = Cluster::of(1);
    let duplicate = RegisterBroker { directory_id: start_of(1).directory_id, ..start_of(2) };
    assert!(matches!(
        cluster.register(&duplicate),
        Err(RegisterBrokerError::DirectoryInUse { owner: BrokerId(1), .. })
    ));
}

#[test]
fn the_logs_of_an_unregistered_broker_count_as_lost() {
    let mut cluster = Cluster::of(3);
    cluster.topic("t", &[&[1, 2]], &[("min.insync.replicas", "2")]);
    cluster.topic("alone", &[&[1]], &[]);
    let epoch = cluster.epoch(1);
    let unregister = ControllerCommand::UnregisterBroker(UnregisterBroker { broker_id: BrokerId(1) });
    let ControllerReply::BrokerState(Err(refusal)) = cluster.decide(&unregister) else { panic!("the broker runs") };
    assert!(refusal.to_string().starts_with("broker 1 is running, and has the only in-sync replica of alone-0"));
    assert_eq!(cluster.show("alone"), "1 | 1 @ 0.0 | 1 | ");

    cluster.set(1, BrokerState::Fenced);
    assert_eq!(cluster.decide(&unregister), ControllerReply::BrokerState(Ok(CommandProgress::Complete)));
    assert!(cluster.image.broker(BrokerId(1)).is_none());
    assert_eq!(cluster.show("t"), "1,2 | 2 @ 1.2 | 2 |  | lost 1");
    assert_eq!(
        cluster.decide(&unregister),
        ControllerReply::BrokerState(Err(BrokerStateError::UnknownBroker(BrokerId(1))))
    );
    cluster.join(1);
    assert!(cluster.epoch(1) > epoch);
    assert_eq!(cluster.show("alone"), "1 | none @ 1.2 |  |  | lost 1");
}

/// The higher of the two levels exists only in these tests.
#[test]
fn the_feature_level_can_only_be_raised_and_only_if_all_brokers_support_it() {
    let (old, new) = (SUPPORTED_FEATURE_LEVEL - 1, SUPPORTED_FEATURE_LEVEL);
    let update = |cluster: &mut Cluster, level, validate_only| {
        typed_reply::<UpdateFeatureLevel>(cluster.decide(&UpdateFeatureLevel { level, validate_only }.into()))
    };
    let old_version = |id| RegisterBroker { supported_feature_level: old, ..start_of(id) };
    let mut cluster = Cluster { image: Image::empty(), settings: ControllerSettings::default() };
    let created = ClusterRecord { cluster_id: cluster_id().as_str().to_owned(), ..ClusterRecord::default() };
    cluster.apply(&[created.into(), FeatureLevelRecord { level: old }.into()]).expect("applies");
    for id in [1, 2] {
        cluster.register(&old_version(id)).expect("registers");
    }

    // A rolling upgrade, in which broker 1 returns to the old version once.
    for (id, supported, lagging) in [(1, new, 2), (1, old, 1), (2, new, 1)] {
        cluster.restart(id, |command| command.supported_feature_level = supported);
        let too_old = UpdateFeatureLevelError::BrokerTooOld { broker: BrokerId(lagging), supported: old };
        assert_eq!(update(&mut cluster, new, false), Err(too_old));
    }
    cluster.restart(1, |_| {});
    assert_eq!(update(&mut cluster, new, true), Ok(new));
    assert_eq!(cluster.image.feature_level(), old, "neither the upgrade nor a validation raises the level");
    assert_eq!(update(&mut cluster, new + 1, false), Err(UpdateFeatureLevelError::Unsupported(new + 1)));
    assert_eq!(update(&mut cluster, new, false), Ok(new));
    assert_eq!(cluster.image.feature_level(), new);

    let downgrade = UpdateFeatureLevelError::Downgrade { present: new, wanted: old };
    assert_eq!(update(&mut cluster, old, false), Err(downgrade));
    let refusal = RegisterBrokerError::FeatureLevel { supported: old, present: new };
    assert_eq!(cluster.register(&old_version(3)), Err(refusal));
    assert_eq!(Cluster::empty().image.feature_level(), new, "a new cluster begins with the highest level");
}

#[test]
fn after_a_power_failure_only_topics_that_always_fsynced_each_record_keep_their_elr() {
    let flushed = &[("flush.messages", "1"), ("min.insync.replicas", "2")][..];
    let usual = &[("min.insync.replicas", "2")][..];
    let mut cluster = Cluster::of(2);
    cluster.topic("flushed", &[&[1, 2]], flushed);
    cluster.topic("usual", &[&[1, 2]], usual);
    cluster.topic("later", &[&[1, 2]], usual);
    cluster.topic("once", &[&[1, 2]], flushed);
    let set = |cluster: &mut Cluster, topic: &str, value: Option<&str>| {
        let operation = value.map_or(SettingOperation::Delete, |value| SettingOperation::Set(Some(value.to_owned())));
        let changes = ResourceChanges {
            resource: SettingsResource::Topic(topic.to_owned()),
            changes: vec![("flush.messages".to_owned(), operation)],
            replace_all: false,
        };
        let command = AlterSettings { resources: vec![changes], validate_only: false };
        match cluster.decide(&ControllerCommand::AlterSettings(command)) {
            ControllerReply::AlterSettings(outcomes) => assert!(outcomes.iter().all(|(_, outcome)| outcome.is_ok())),
            other => panic!("{other:?}"),
        }
    };
    set(&mut cluster, "later", Some("1"));
    set(&mut cluster, "once", None);
    set(&mut cluster, "once", Some("1"));
    // Both brokers have a power failure, one after the other.
    for id in [2, 1] {
        cluster.restart(id, |start| start.boot_id = "another".into());
    }
    assert_eq!(cluster.show("flushed"), "1,2 | none @ 1.2 |  | 1,2");
    for topic in ["usual", "later", "once"] {
        assert_eq!(cluster.show(topic), "1,2 | none @ 1.2 |  | ", "{topic}");
    }
    for id in [1, 2] {
        cluster.set(id, BrokerState::Unfenced);
    }
    assert_eq!(cluster.show("flushed"), "1,2 | 1 @ 2.3 | 1 | 2");
    assert_eq!(cluster.partition("usual", 0).leader, None);
    // Snapshots preserve the flag.
    let records = cluster.image.to_records();
    let loaded = Image::from_records(&records, cluster.image.end_offset(), 1, 0).expect("loads");
    let always = |topic: &str| loaded.topic(topic).expect("exists").always_flushed;
    assert_eq!(["flushed", "usual", "later", "once"].map(always), [true, false, false, false]);
    // With a new data folder the log is lost nevertheless.
    cluster.restart(1, |start| start.directory_id = DirectoryId(Uuid::from_u128(99)));
    assert_eq!(cluster.show("flushed"), "1,2 | none @ 3.4 |  | 2 | lost 1");
    assert!(cluster.partition("flushed", 0).is_unconfirmed(BrokerId(2)), "its next heartbeat elects it");
}

#[test]
fn damaged_logs_may_exceed_one_batch() {
    let mut cluster = Cluster::of(1);
    for topic in 0..7 {
        cluster.topic(&format!("t{topic}"), &vec![&[1][..]; 8_600], &[]);
    }
    let (broker_id, broker_epoch) = (BrokerId(1), cluster.epoch(1));
    let fence = ChangeBrokerState { broker_id, broker_epoch, state: BrokerState::Fenced, never_heard: false };
    let reply = cluster.decide(&ControllerCommand::ChangeBrokerState(fence));
    assert_eq!(reply, ControllerReply::BrokerState(Ok(CommandProgress::Incomplete)));
    cluster.set(1, BrokerState::Fenced);
    let damaged_logs = cluster.image.partitions_on(broker_id).map(|(key, ..)| key).collect();
    // The next process finds the damage during its start.
    let incarnation = Uuid::from_u128(99);
    cluster.restart(1, |start| start.incarnation = incarnation);
    let (report, broker_epoch) = (RegisterBroker { incarnation, damaged_logs, ..start_of(1) }, cluster.epoch(1));
    assert_eq!(cluster.register(&report), Err(RegisterBrokerError::HandingOver));
    assert_eq!(cluster.register(&report), Ok(broker_epoch));
    assert!(cluster.image.partitions_on(broker_id).all(|(.., partition)| partition.lost_logs.contains(&broker_id)));
}
