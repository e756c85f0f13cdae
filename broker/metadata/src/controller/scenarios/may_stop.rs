// SPDX-License-Identifier: Apache-2.0
//! Tests the check of whether a broker may stop, and the summary of partition health.

use odradek_model::{METADATA_TOPIC, TopicName, TopicPartition};

use super::*;

/// The blocking and the waived partitions, with their reasons.
fn effects(cluster: &Cluster, broker: i32) -> [Vec<(String, StopReason)>; 2] {
    let command = MayStop::new(BrokerId(broker));
    let verdict = may_stop(&cluster.image, &cluster.settings.topic_defaults, command);
    assert_eq!(verdict.may_stop(), verdict.blocking.first.is_empty());
    [verdict.blocking, verdict.waived].map(|affected| {
        assert_eq!(affected.count, affected.first.len());
        affected.first.into_iter().map(|affected| (affected.topic.to_string(), affected.reason)).collect()
    })
}

fn named(name: &str, reason: StopReason) -> (String, StopReason) {
    (name.to_owned(), reason)
}

fn under(left: usize, needed: usize) -> StopReason {
    StopReason::UnderMinInSync { left, needed }
}

#[test]
fn a_stop_waits_only_for_replicas_that_may_return() {
    let mut cluster = Cluster::of(3);
    cluster.topic("whole", &[&[1, 2, 3]], &[]);
    cluster.topic("sole", &[&[1]], &[]);
    cluster.topic("pair", &[&[1, 2]], &[]);
    cluster.topic("strict", &[&[1, 2]], &[("min.insync.replicas", "2")]);
    let sole = named("sole", StopReason::SoleReplica);
    assert_eq!(effects(&cluster, 1), [vec![], vec![sole.clone(), named("strict", under(1, 2))]]);
    assert_eq!(effects(&cluster, 3), [vec![], vec![]]);
    assert_eq!(effects(&cluster, 9), [vec![], vec![]], "an unregistered broker may stop");
    cluster.set(3, BrokerState::Fenced);
    cluster.propose("pair", &[1]).expect("accepted");
    assert_eq!(
        effects(&cluster, 1),
        [
            vec![named("whole", under(1, 2)), named("pair", StopReason::LastInSync)],
            vec![sole, named("strict", under(1, 2))]
        ]
    );
    assert_eq!(effects(&cluster, 3), [vec![], vec![]], "broker 3 is in no ISR");
    cluster.set(1, BrokerState::Fenced);
    let eligible = ["sole", "pair"].map(|name| named(name, StopReason::LastEligible));
    assert_eq!(effects(&cluster, 1), [eligible.to_vec(), vec![]]);
}

#[test]
fn a_stop_waits_for_a_reassignment_that_adds_replicas() {
    let mut cluster = Cluster::of(3);
    cluster.topic("sole", &[&[1]], &[]);
    cluster.reassign("sole", Some(&[1, 2])).expect("accepted");
    assert_eq!(effects(&cluster, 1), [vec![named("sole", StopReason::LastInSync)], vec![]]);
}

#[test]
fn a_verdict_counts_all_partitions_and_names_the_first() {
    let mut cluster = Cluster::of(2);
    cluster.topic("many", &[&[1][..]; 12], &[]);
    let ask = |cluster: &mut Cluster, broker: i32, costs_metadata_quorum: bool| {
        let command = MayStop { costs_metadata_quorum, ..MayStop::new(BrokerId(broker)) };
        match cluster.decide(&ControllerCommand::MayStop(command)) {
            ControllerReply::MayStop(verdict) => verdict,
            other => panic!("{other:?}"),
        }
    };
    let verdict = ask(&mut cluster, 1, true).expect("registered");
    assert_eq!((verdict.waived.count, verdict.waived.first.len()), (12, 10));
    let blocking: Vec<_> = verdict.blocking.first.iter().map(|found| (&*found.topic, found.reason)).collect();
    assert_eq!(blocking, [(METADATA_TOPIC, StopReason::MetadataQuorum)]);
    assert!(!verdict.may_stop() && ask(&mut cluster, 1, false).expect("registered").may_stop());
    assert_eq!(ask(&mut cluster, 9, false), None);
}

#[test]
fn a_verdict_says_whether_the_broker_has_left_its_duties() {
    let mut cluster = Cluster::of(3);
    cluster.topic("t", &[&[1, 2]], &[]);
    let ask = |cluster: &Cluster, is_voter: bool| {
        let command = MayStop { is_voter, ..MayStop::new(BrokerId(3)) };
        let verdict = may_stop(&cluster.image, &cluster.settings.topic_defaults, command);
        (verdict.cordoned, verdict.replicas, verdict.is_voter)
    };
    assert_eq!(ask(&cluster, true), (false, 0, true));
    cluster.reassign("t", Some(&[1, 3])).expect("accepted");
    assert_eq!(ask(&cluster, false), (false, 1, false), "a replica that a reassignment adds counts");
    cluster.cordon(3, Some("*")).expect("accepted");
    assert_eq!(ask(&cluster, false), (true, 1, false));
    cluster.reassign("t", None).expect("accepted");
    assert_eq!(ask(&cluster, false), (true, 0, false));
}

#[test]
fn the_health_of_partitions_separates_missing_leaders_from_missing_replicas() {
    let mut cluster = Cluster::of(3);
    cluster.topic("whole", &[&[1, 2, 3]], &[]);
    cluster.topic("sole", &[&[1]], &[]);
    cluster.topic("strict", &[&[2, 3]], &[("min.insync.replicas", "2")]);
    let health = |cluster: &Cluster| PartitionHealth::of(&cluster.image, &cluster.settings.topic_defaults);
    assert_eq!(health(&cluster), PartitionHealth { total: 3, ..PartitionHealth::default() });
    cluster.set(1, BrokerState::Fenced);
    let named = |name: &str| vec![TopicPartition { topic: TopicName::new(name).expect("valid"), partition: 0 }];
    let one_fenced = PartitionHealth {
        total: 3,
        leaderless: 1,
        at_min_in_sync: 1,
        under_replicated: 1,
        leaderless_partitions: named("sole"),
        out_of_sync: [BrokerId(1)].into(),
        ..PartitionHealth::default()
    };
    assert_eq!(health(&cluster), one_fenced);
    cluster.set(3, BrokerState::Fenced);
    let two_fenced = PartitionHealth {
        under_min_in_sync: 2,
        under_replicated: 2,
        under_min_in_sync_partitions: [named("strict"), named("whole")].concat(),
        out_of_sync: [BrokerId(1), BrokerId(3)].into(),
        ..one_fenced
    };
    assert_eq!(health(&cluster), two_fenced);
    // A replica that a reassignment adds need not be in sync.
    cluster.set(1, BrokerState::Unfenced);
    cluster.reassign("sole", Some(&[1, 2])).expect("accepted");
    assert!(!health(&cluster).out_of_sync.contains(&BrokerId(2)));
}
