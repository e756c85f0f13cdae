// SPDX-License-Identifier: Apache-2.0
//! The replicas and the cleanup policy of internal topics.

use odradek_model::{MANAGED_TOPICS, OFFSETS_TOPIC};

use super::*;

fn resize(cluster: &mut Cluster) {
    let reply = cluster.decide(&ControllerCommand::ResizeInternalTopics { placement_seed: 4 });
    assert_eq!(reply, ControllerReply::Progress(CommandProgress::Complete));
}

#[test]
fn internal_topics_get_more_replicas_as_brokers_join() {
    let mut cluster = Cluster::of(1);
    let replicas: Vec<&[i32]> = vec![&[1]; 4];
    cluster.topic(OFFSETS_TOPIC, &replicas, &[]);
    cluster.topic("mine", &[&[1]], &[]);
    resize(&mut cluster);
    assert_eq!(cluster.show(OFFSETS_TOPIC), "1 | 1 @ 0.0 | 1 | ");
    cluster.join(2);
    resize(&mut cluster);
    assert_eq!(cluster.show(OFFSETS_TOPIC), "1,2 | 1 @ 0.1 | 1 |  | +2 -");
    resize(&mut cluster);
    assert_eq!(cluster.show(OFFSETS_TOPIC), "1,2 | 1 @ 0.1 | 1 |  | +2 -", "one reassignment at a time");
    cluster.propose(OFFSETS_TOPIC, &[1, 2]).expect("accepted");
    for id in 3..=5 {
        cluster.join(id);
    }
    resize(&mut cluster);
    assert_eq!(cluster.partition(OFFSETS_TOPIC, 0).adding.len(), 1);
    let loads: Vec<usize> = (2..=5).map(|id| cluster.image.partitions_on(BrokerId(id)).count()).collect();
    assert!(loads.iter().sum::<usize>() >= 5 && loads.iter().all(|load| *load <= 4), "{loads:?}");
    assert_eq!(cluster.show("mine"), "1 | 1 @ 0.0 | 1 | ", "other topics are not changed");
}

#[test]
fn fenced_and_cordoned_brokers_get_no_replicas() {
    let mut cluster = Cluster::of(3);
    cluster.topic(OFFSETS_TOPIC, &[&[1]], &[]);
    cluster.set(2, BrokerState::Fenced);
    cluster.cordon(3, Some("*")).expect("accepted");
    resize(&mut cluster);
    assert_eq!(cluster.show(OFFSETS_TOPIC), "1 | 1 @ 0.0 | 1 | ");
}

#[test]
fn racks_without_a_replica_are_preferred() {
    let mut cluster = Cluster::empty();
    for (id, rack) in [(1, "a"), (2, "a"), (3, "a"), (4, "b")] {
        cluster.register(&RegisterBroker { rack: Some(rack.into()), ..start_of(id) }).expect("registers");
        cluster.set(id, BrokerState::Unfenced);
    }
    cluster.topic(OFFSETS_TOPIC, &[&[1, 2]], &[]);
    resize(&mut cluster);
    assert_eq!(cluster.show(OFFSETS_TOPIC), "1,2,4 | 1 @ 0.1 | 1,2 |  | +4 -");
}

#[test]
fn internal_topics_lose_the_replicas_on_cordoned_brokers_and_get_them_back() {
    let mut cluster = Cluster::of(3);
    cluster.topic(OFFSETS_TOPIC, &[&[3, 1, 2], &[1, 2, 3]], &[]);
    cluster.topic("mine", &[&[1, 2, 3]], &[]);
    cluster.cordon(3, Some("*")).expect("accepted");
    resize(&mut cluster);
    cluster.hand_over(OFFSETS_TOPIC);
    assert_eq!(cluster.show(OFFSETS_TOPIC), "1,2 | 1 @ 1.2 | 1,2 | ");
    assert_eq!(show(cluster.partition(OFFSETS_TOPIC, 1)), "1,2 | 1 @ 1.1 | 1,2 | ");
    assert_eq!(cluster.show("mine"), "1,2,3 | 1 @ 0.0 | 1,2,3 | ", "other topics are not changed");
    cluster.cordon(2, Some("*")).expect("accepted");
    resize(&mut cluster);
    assert_eq!(cluster.show(OFFSETS_TOPIC), "1 | 1 @ 2.3 | 1 | ");
    cluster.cordon(1, Some("*")).expect("accepted");
    resize(&mut cluster);
    assert_eq!(cluster.show(OFFSETS_TOPIC), "1 | 1 @ 2.3 | 1 | ", "all brokers are cordoned");
    for id in 1..=3 {
        cluster.cordon(id, None).expect("accepted");
    }
    resize(&mut cluster);
    assert_eq!(cluster.partition(OFFSETS_TOPIC, 0).replicas.len(), 3);
}

#[test]
fn a_broker_that_is_down_counts_and_the_others_keep_their_replicas_until_it_is_in_sync() {
    let mut cluster = Cluster::of(3);
    cluster.topic(OFFSETS_TOPIC, &[&[1, 2, 3]], &[]);
    cluster.set(2, BrokerState::Fenced);
    resize(&mut cluster);
    assert_eq!(cluster.show(OFFSETS_TOPIC), "1,2,3 | 1 @ 0.1 | 1,3 | ");
    cluster.cordon(3, Some("*")).expect("accepted");
    resize(&mut cluster);
    assert_eq!(cluster.show(OFFSETS_TOPIC), "1,2,3 | 1 @ 0.2 | 1,3 |  | + -3");
    cluster.set(2, BrokerState::Unfenced);
    cluster.propose(OFFSETS_TOPIC, &[1, 3, 2]).expect("accepted");
    assert_eq!(cluster.show(OFFSETS_TOPIC), "1,2 | 1 @ 1.3 | 1,2 | ");
}

#[test]
fn a_partition_moves_to_the_remaining_broker_if_all_its_replicas_are_on_cordoned_ones() {
    let mut cluster = Cluster::of(3);
    cluster.topic(OFFSETS_TOPIC, &[&[1, 2]], &[]);
    cluster.cordon(1, Some("*")).expect("accepted");
    cluster.cordon(2, Some("*")).expect("accepted");
    cluster.set(3, BrokerState::Fenced);
    resize(&mut cluster);
    assert_eq!(cluster.show(OFFSETS_TOPIC), "1,2 | 1 @ 0.0 | 1,2 | ", "the remaining broker is down");
    cluster.set(3, BrokerState::Unfenced);
    resize(&mut cluster);
    assert_eq!(cluster.show(OFFSETS_TOPIC), "3,1,2 | 1 @ 0.1 | 1,2 |  | +3 -1,2");
    cluster.propose(OFFSETS_TOPIC, &[1, 2, 3]).expect("accepted");
    cluster.hand_over(OFFSETS_TOPIC);
    assert_eq!(cluster.show(OFFSETS_TOPIC), "3 | 3 @ 1.3 | 3 | ");
}

#[test]
fn the_replicas_of_an_unregistered_broker_are_removed_if_no_other_broker_can_have_them() {
    let mut cluster = Cluster::of(3);
    cluster.topic(OFFSETS_TOPIC, &[&[3, 1, 2]], &[]);
    let unregister = ControllerCommand::UnregisterBroker(UnregisterBroker { broker_id: BrokerId(3) });
    assert_eq!(cluster.decide(&unregister), ControllerReply::BrokerState(Ok(CommandProgress::Complete)));
    resize(&mut cluster);
    assert_eq!(cluster.partition(OFFSETS_TOPIC, 0).replicas, [BrokerId(1), BrokerId(2)]);
}

#[test]
fn a_replica_that_a_leaving_broker_was_to_get_is_given_up() {
    let mut cluster = Cluster::of(2);
    cluster.topic(OFFSETS_TOPIC, &[&[1, 2]], &[]);
    cluster.join(3);
    resize(&mut cluster);
    assert_eq!(cluster.show(OFFSETS_TOPIC), "1,2,3 | 1 @ 0.1 | 1,2 |  | +3 -");
    cluster.set(3, BrokerState::Fenced);
    cluster.cordon(3, Some("*")).expect("accepted");
    resize(&mut cluster);
    assert_eq!(cluster.show(OFFSETS_TOPIC), "1,2 | 1 @ 1.2 | 1,2 | ");
}

/// Creates a topic with the default number of replicas, as brokers do.
fn create(cluster: &mut Cluster, name: &str, policy: Option<&str>) -> Result<CreatedTopic, CreateTopicError> {
    let topic = NewTopic {
        name: name.into(),
        id: TopicId(Uuid::from_u128(cluster.image.end_offset() as u128 + 1)),
        partitions: 4,
        replication_factor: -1,
        assignments: Vec::new(),
        settings: policy.map(|policy| ("cleanup.policy".to_owned(), Some(policy.to_owned()))).into_iter().collect(),
    };
    let command = CreateTopics { topics: vec![topic], validate_only: false, placement_seed: 0 };
    typed_reply::<CreateTopics>(cluster.decide(&command.into())).remove(0).1
}

fn cleanup_policy<'a>(cluster: &'a Cluster, topic: &str) -> Option<&'a str> {
    cluster.image.topic(topic).expect("exists").overrides.get("cleanup.policy").map(String::as_str)
}

#[test]
fn new_internal_topics_get_up_to_three_replicas_whatever_the_default_is() {
    let (fenced, stopping) = (Some(BrokerState::Fenced), Some(BrokerState::ShuttingDown));
    let cases =
        [(1, None, 1), (2, None, 2), (3, None, 3), (5, None, 3), (2, fenced, 1), (3, fenced, 3), (3, stopping, 3)];
    for (brokers, state_of_first, replicas) in cases {
        for default in [None, Some(1), Some(2), Some(3), Some(4)] {
            let mut cluster = Cluster::of(brokers);
            cluster.settings.default_replication_factor = default;
            if let Some(state) = state_of_first {
                cluster.set(1, state);
            }
            for name in MANAGED_TOPICS {
                let created = create(&mut cluster, name, None).expect("created");
                assert_eq!(created.replication_factor, replicas, "{brokers} brokers, {state_of_first:?}, {default:?}");
            }
        }
    }
}

#[test]
fn no_request_ends_the_compaction_of_an_internal_topic() {
    let mut cluster = Cluster::of(1);
    for name in MANAGED_TOPICS {
        for policy in ["delete", "compact,delete", ""] {
            assert!(matches!(create(&mut cluster, name, Some(policy)), Err(CreateTopicError::InvalidSetting(_))));
        }
        create(&mut cluster, name, None).expect("created");
        let operations = [
            Some(SettingOperation::Set(Some("delete".into()))),
            Some(SettingOperation::Append("delete".into())),
            Some(SettingOperation::Subtract("compact".into())),
            Some(SettingOperation::Delete),
            // AlterConfigs deletes the settings that it does not name.
            None,
        ];
        for operation in operations {
            let replace_all = operation.is_none();
            let changes = operation.map(|operation| ("cleanup.policy".to_owned(), operation)).into_iter().collect();
            let resources =
                vec![ResourceChanges { resource: SettingsResource::Topic(name.into()), changes, replace_all }];
            let reply = cluster.decide(&AlterSettings { resources, validate_only: false }.into());
            let outcome = typed_reply::<AlterSettings>(reply).remove(0).1;
            assert!(matches!(outcome, Err(AlterSettingsError::InvalidSetting(_))), "{outcome:?}");
        }
        assert_eq!(cluster.alter(name, "segment.ms", Some("60000")), Ok(()));
        assert_eq!(cleanup_policy(&cluster, name), Some("compact"));
    }
}
