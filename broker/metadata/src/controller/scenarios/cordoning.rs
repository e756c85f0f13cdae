// SPDX-License-Identifier: Apache-2.0
//! Cordoned brokers: the setting `cordoned.log.dirs`, and the brokers that get replicas.

use super::*;

impl Cluster {
    fn is_cordoned(&self, id: i32) -> bool {
        self.image.broker(BrokerId(id)).expect("registered").cordoned
    }

    /// Creates a topic with 12 partitions of `replication_factor` replicas, or with one partition on these brokers.
    fn create(&mut self, name: &str, replication_factor: i16, brokers: &[i32]) -> Result<(), CreateTopicError> {
        let is_placed = replication_factor > 0;
        let topic = NewTopic {
            name: name.into(),
            id: TopicId(Uuid::from_u128(self.image.end_offset() as u128 + 1)),
            partitions: if is_placed { 12 } else { -1 },
            replication_factor,
            assignments: if is_placed { vec![] } else { vec![(0, brokers.to_vec())] },
            settings: vec![],
        };
        let command = CreateTopics { topics: vec![topic], validate_only: false, placement_seed: 5 };
        match self.decide(&ControllerCommand::CreateTopics(command)) {
            ControllerReply::CreateTopics(mut reply) => reply.pop().expect("one").1.map(drop),
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn a_cordoned_broker_gets_no_new_replicas() {
    let mut cluster = Cluster::of(3);
    cluster.cordon(1, Some("*")).expect("accepted");
    cluster.create("placed", 2, &[]).expect("created");
    assert_eq!(cluster.image.replica_count(BrokerId(1)), 0);
    let error = cluster.create("too-many", 3, &[]).expect_err("only two are left");
    assert!(matches!(error, CreateTopicError::InvalidReplicationFactor(_)));
    assert!(error.to_string().contains("only 2 of 3 broker(s) accept new replicas"), "{error}");
    let error = cluster.create("by-hand", -1, &[1]).expect_err("cordoned");
    assert!(matches!(error, CreateTopicError::InvalidAssignment(_)) && error.to_string().contains("cordoned"));
    cluster.cordon(1, None).expect("accepted");
    cluster.create("by-hand", -1, &[1]).expect("created");
}

#[test]
fn the_path_of_the_log_directory_cordons_its_broker_and_an_empty_value_does_not() {
    let mut cluster = Cluster::of(2);
    for (log_dirs, cordoned) in [("/data", true), ("", false), ("*", true), (" /data ", true)] {
        cluster.cordon(1, Some(log_dirs)).expect("accepted");
        assert_eq!((cluster.is_cordoned(1), cluster.is_cordoned(2)), (cordoned, false), "{log_dirs:?}");
    }
    let end = cluster.image.end_offset();
    for (log_dirs, expected) in [("/other", "/data"), ("/data,/other", "/data"), ("/data,*", "without duplicates")] {
        let refused = cluster.cordon(1, Some(log_dirs)).expect_err("refused").to_string();
        assert!(refused.contains(CORDONED_LOG_DIRS) && refused.contains(expected), "{log_dirs:?}: {refused}");
    }
    let default = SettingsResource::Broker(BrokerSettingsScope::AllBrokers);
    let refused = cluster.alter_resource(default, CORDONED_LOG_DIRS, Some("*")).expect_err("refused").to_string();
    assert!(refused.contains("each broker"), "{refused}");
    assert_eq!(cluster.cordon(9, Some("*")), Err(AlterSettingsError::UnknownBroker(BrokerId(9))));
    assert_eq!(cluster.image.end_offset(), end, "refused changes append no record");
}

#[test]
fn a_broker_stays_cordoned_when_it_registers_again() {
    let mut cluster = Cluster::of(2);
    cluster.cordon(1, Some("*")).expect("accepted");
    cluster.restart(1, |_| {});
    assert!(cluster.is_cordoned(1), "after a restart");
    let unregister = ControllerCommand::UnregisterBroker(UnregisterBroker { broker_id: BrokerId(1) });
    assert_eq!(cluster.decide(&unregister), ControllerReply::BrokerState(Ok(CommandProgress::Complete)));
    cluster.join(1);
    assert!(cluster.is_cordoned(1), "after it was unregistered");
    cluster.cordon(1, Some("")).expect("accepted");
    cluster.restart(1, |_| {});
    assert!(!cluster.is_cordoned(1));
}

#[test]
fn replacing_all_settings_of_a_broker_ends_its_cordon() {
    let mut cluster = Cluster::of(1);
    cluster.cordon(1, Some("*")).expect("accepted");
    let resource = SettingsResource::Broker(BrokerSettingsScope::Broker(BrokerId(1)));
    let resources = vec![ResourceChanges { resource, changes: vec![], replace_all: true }];
    cluster.decide(&ControllerCommand::AlterSettings(AlterSettings { resources, validate_only: false }));
    assert!(!cluster.is_cordoned(1));
}
