// SPDX-License-Identifier: Apache-2.0
//! Planned changes of leader, which the controller requests and the leader completes or cancels.

use super::*;

/// Broker 1 leads, and is asked to hand over to broker 2.
fn requested() -> Cluster {
    let mut cluster = Cluster::of(3);
    cluster.topic("t", &[&[1, 2, 3]], &[]);
    cluster.reassign("t", Some(&[2, 1, 3])).expect("accepted");
    for _ in 0..2 {
        assert_eq!(cluster.elect(ElectionKind::Preferred, "t"), Ok(()));
        assert_eq!(cluster.show("t"), "2,1,3 | 1 @ 0.2 | 1,2,3 |  | to 2");
    }
    cluster
}

#[test]
fn a_completion_that_arrives_after_the_cancellation_is_refused() {
    let mut cluster = requested();
    let hand_over = Some(ProposedHandOver::Complete(BrokerId(2)));
    let late = ProposedPartition { hand_over, ..cluster.proposal("t", &[1, 2, 3]) };
    cluster.respond("t", ProposedHandOver::Cancel).expect("accepted");
    cluster.propose_this(1, late).expect_err("the partition epoch has risen");
    assert_eq!(cluster.show("t"), "2,1,3 | 1 @ 0.3 | 1,2,3 | ");
}

#[test]
fn a_failure_does_not_wait_for_a_hand_over() {
    for (failed, expected) in
        [(1, "2,1,3 | 2 @ 1.3 | 2,3 | "), (2, "2,1,3 | 1 @ 0.3 | 1,3 | "), (3, "2,1,3 | 1 @ 0.3 | 1,2 |  | to 2")]
    {
        let mut cluster = requested();
        cluster.set(failed, BrokerState::Fenced);
        assert_eq!(cluster.show("t"), expected);
    }
}

#[test]
fn a_reassignment_that_waits_for_a_hand_over_is_completed_when_the_leader_fails() {
    let mut cluster = Cluster::of(3);
    cluster.topic("t", &[&[1, 2, 3]], &[]);
    cluster.reassign("t", Some(&[3, 2])).expect("started");
    assert_eq!(cluster.show("t"), "3,2,1 | 1 @ 0.1 | 1,2,3 |  | + -1 | to 3,2");
    cluster.set(1, BrokerState::Fenced);
    assert_eq!(cluster.show("t"), "3,2 | 3 @ 1.2 | 2,3 | ");
}
