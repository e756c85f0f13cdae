// SPDX-License-Identifier: Apache-2.0
//! Partition reassignments.

use super::*;

fn cluster() -> Cluster {
    let mut cluster = Cluster::of(6);
    cluster.topic("t", &[&[1, 2, 3]], &[]);
    cluster
}

#[test]
fn a_reassignment_is_completed_when_all_added_replicas_are_in_sync() {
    let mut cluster = cluster();
    cluster.reassign("t", Some(&[2, 4, 5])).expect("started");
    assert_eq!(cluster.show("t"), "2,4,5,1,3 | 1 @ 0.1 | 1,2,3 |  | +4,5 -1,3");
    let ongoing: Vec<_> = ongoing_reassignments(&cluster.image).collect();
    assert_eq!((ongoing.len(), ongoing[0].adding.len(), ongoing[0].removing.len()), (1, 2, 2));
    cluster.propose("t", &[1, 2, 3, 4]).expect("accepted");
    assert_eq!(cluster.show("t"), "2,4,5,1,3 | 1 @ 0.2 | 1,2,3,4 |  | +4,5 -1,3");
    // The reassignment removes the leader, which has to hand over first.
    cluster.propose("t", &[1, 2, 3, 4, 5]).expect("accepted");
    assert_eq!(cluster.show("t"), "2,4,5,1,3 | 1 @ 0.3 | 1,2,3,4,5 |  | +4,5 -1,3 | to 2,4,5");
    cluster.hand_over("t");
    assert_eq!(cluster.show("t"), "2,4,5 | 2 @ 1.4 | 2,4,5 | ");
    assert_eq!(ongoing_reassignments(&cluster.image).count(), 0);
    assert_eq!(cluster.image.partitions_on(BrokerId(1)).count(), 0);
}

#[test]
fn removing_a_replica_raises_the_leader_epoch_even_if_the_leader_stays() {
    let mut cluster = cluster();
    cluster.reassign("t", Some(&[1, 2, 4])).expect("started");
    let altered = cluster.propose("t", &[1, 2, 3, 4]).expect("accepted");
    assert_eq!(cluster.show("t"), "1,2,4 | 1 @ 1.2 | 1,2,4 | ");
    assert_eq!((altered.leader_epoch, altered.isr.len()), (1, 3));
}

#[test]
fn a_new_order_of_replicas_is_applied_at_once_and_moves_no_leader() {
    let mut cluster = cluster();
    cluster.reassign("t", Some(&[3, 2, 1])).expect("accepted");
    assert_eq!(cluster.show("t"), "3,2,1 | 1 @ 0.1 | 1,2,3 | ");
    assert_eq!(cluster.elect(ElectionKind::Preferred, "t"), Ok(()));
    cluster.hand_over("t");
    assert_eq!(cluster.show("t"), "3,2,1 | 3 @ 1.3 | 1,2,3 | ");
}

#[test]
fn replicas_are_removed_only_when_all_remaining_ones_are_in_sync() {
    let mut cluster = cluster();
    cluster.propose("t", &[1, 2]).expect("accepted");
    cluster.reassign("t", Some(&[2, 3])).expect("started");
    assert_eq!(cluster.show("t"), "2,3,1 | 1 @ 0.2 | 1,2 |  | + -1", "the ISR would shrink to one replica");
    cluster.propose("t", &[1, 2, 3]).expect("accepted");
    cluster.hand_over("t");
    assert_eq!(cluster.show("t"), "2,3 | 2 @ 1.4 | 2,3 | ");
}

#[test]
fn added_replicas_count_for_min_isr_only_when_the_reassignment_is_complete() {
    let mut cluster = Cluster::of(3);
    cluster.topic("t", &[&[1]], &[]);
    let needed = |cluster: &Cluster| {
        let topic = cluster.image.topic("t").expect("exists");
        effective_min_isr(topic, cluster.partition("t", 0), &cluster.settings.topic_defaults)
    };
    assert_eq!(needed(&cluster), 1);
    cluster.reassign("t", Some(&[1, 2, 3])).expect("started");
    assert_eq!((cluster.show("t").as_str(), needed(&cluster)), ("1,2,3 | 1 @ 0.1 | 1 |  | +2,3 -", 1));
    cluster.propose("t", &[1, 2, 3]).expect("accepted");
    assert_eq!((cluster.show("t").as_str(), needed(&cluster)), ("1,2,3 | 1 @ 0.2 | 1,2,3 | ", 2));
}

#[test]
fn cancelling_restores_the_original_replicas() {
    let mut cluster = cluster();
    assert_eq!(cluster.reassign("t", None), Err(ReassignmentError::NoneInProgress));
    cluster.reassign("t", Some(&[4, 5, 6])).expect("started");
    cluster.propose("t", &[1, 2, 3, 4]).expect("accepted");
    cluster.elect(ElectionKind::Preferred, "t").expect("requested");
    cluster.hand_over("t");
    assert_eq!(cluster.reassign("t", None), Err(ReassignmentError::HandingOver));
    assert_eq!(cluster.show("t"), "4,5,6,1,2,3 | 4 @ 1.5 | 1,2,3,4 |  | +4,5,6 -1,2,3 | required to 1,2,3");
    cluster.hand_over("t");
    cluster.reassign("t", None).expect("cancelled");
    assert_eq!(cluster.show("t"), "1,2,3 | 1 @ 3.7 | 1,2,3 | ");
}

#[test]
fn a_new_target_is_compared_with_the_original_replicas() {
    let mut cluster = cluster();
    cluster.reassign("t", Some(&[1, 2, 4])).expect("started");
    cluster.reassign("t", Some(&[4, 5, 3])).expect("changed");
    assert_eq!(cluster.show("t"), "4,5,3,1,2 | 1 @ 0.2 | 1,2,3 |  | +4,5 -1,2");
    cluster.reassign("t", Some(&[5, 2, 3])).expect("changed again");
    assert_eq!(cluster.show("t"), "5,2,3,1 | 1 @ 1.3 | 1,2,3 |  | +5 -1");
    cluster.reassign("t", None).expect("cancelled");
    assert_eq!(cluster.show("t"), "2,3,1 | 1 @ 2.4 | 1,2,3 | ");
}

#[test]
fn a_change_of_the_replication_factor_can_be_redirected() {
    let mut cluster = cluster();
    cluster.reassign("t", Some(&[1, 2, 3, 4])).expect("started");
    let redirect = |replicas: Vec<i32>| {
        let reassignments =
            vec![Reassignment { topic: "t".into(), partition: 0, replicas: Some(replicas), expected_replicas: None }];
        let allow_replication_factor_change = false;
        ControllerCommand::AlterReassignments(AlterReassignments { reassignments, allow_replication_factor_change })
    };
    let changed = Err(ReassignmentError::ReplicationFactorChanged { present: 4, wanted: 3 });
    assert_eq!(cluster.decide(&redirect(vec![1, 2, 3])), ControllerReply::AlterReassignments(vec![changed]));
    assert_eq!(cluster.decide(&redirect(vec![1, 2, 3, 5])), ControllerReply::AlterReassignments(vec![Ok(())]));
    assert_eq!(cluster.show("t"), "1,2,3,5 | 1 @ 1.2 | 1,2,3 |  | +5 -");
}

#[test]
fn cancelling_is_refused_when_only_added_replicas_are_in_sync() {
    let mut cluster = Cluster::of(4);
    cluster.topic("t", &[&[1]], &[]);
    cluster.reassign("t", Some(&[2, 3])).expect("started");
    // Broker 2 is in sync; then broker 1 has a power failure.
    cluster.propose("t", &[1, 2]).expect("accepted");
    cluster.restart(1, |start| start.boot_id = "another".into());
    assert_eq!(cluster.show("t"), "2,3,1 | 2 @ 1.3 | 2 |  | +2,3 -1");
    let refused = cluster.reassign("t", None).expect_err("would be unclean");
    assert!(matches!(&refused, ReassignmentError::InvalidAssignment(reason) if reason.contains("unclean")));
    cluster.alter("t", "unclean.leader.election.enable", Some("true")).expect("altered");
    cluster.set(1, BrokerState::Unfenced);
    cluster.reassign("t", None).expect("cancelled");
    assert_eq!(cluster.show("t"), "1 | 1 @ 2.4 | 1 |  | recovering");
}

#[test]
fn invalid_targets_are_refused() {
    let mut cluster = cluster();
    let mut refuse = |replicas: &[i32]| match cluster.reassign("t", Some(replicas)) {
        Err(ReassignmentError::InvalidAssignment(reason)) => reason,
        other => panic!("{other:?}"),
    };
    assert!(refuse(&[]).contains("empty"));
    assert!(refuse(&[1, 1]).contains("twice"));
    assert!(refuse(&[1, 9]).contains("not registered"));
    let command = |allow_replication_factor_change| {
        let request = |topic: &str| Reassignment {
            topic: topic.into(),
            partition: 0,
            replicas: Some(vec![1, 2]),
            expected_replicas: None,
        };
        let reassignments = vec![request("t"), request("none"), request("t")];
        ControllerCommand::AlterReassignments(AlterReassignments { reassignments, allow_replication_factor_change })
    };
    let changed = Err(ReassignmentError::ReplicationFactorChanged { present: 3, wanted: 2 });
    let (unknown, twice) = (Err(ReassignmentError::UnknownPartition), Err(ReassignmentError::Duplicate));
    let expected = vec![changed, unknown.clone(), twice.clone()];
    assert_eq!(cluster.decide(&command(false)), ControllerReply::AlterReassignments(expected));
    assert_eq!(cluster.decide(&command(true)), ControllerReply::AlterReassignments(vec![Ok(()), unknown, twice]));
}
