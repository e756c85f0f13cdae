// SPDX-License-Identifier: Apache-2.0
//! Tests of the controller's answer to whether a voter may stop without harming the metadata quorum.
use odradek_metadata::{MayStop, StopReason};

use super::*;

impl Cluster {
    /// Asks the controller; returns whether the metadata log prevents the stop.
    fn costs_quorum(&mut self, leader: i32, broker: i32) -> bool {
        let command = MayStop::new(BrokerId(broker));
        match self.execute(leader, ControllerCommand::MayStop(command)).unwrap().reply {
            ControllerReply::MayStop(Some(verdict)) => {
                verdict.blocking.first.iter().any(|affected| affected.reason == StopReason::MetadataQuorum)
            }
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn one_of_three_voters_may_stop_while_the_other_two_are_alive() {
    let (mut cluster, leader) = three_voters();
    for id in 0..3 {
        assert!(!cluster.costs_quorum(leader, id), "broker {id}");
    }
    let dead = (leader + 1) % 3;
    cluster.kill(dead);
    cluster.wait_ms(100);
    assert!(!cluster.costs_quorum(leader, dead), "it has stopped already");
    assert!(cluster.costs_quorum(leader, leader));
    assert!(cluster.costs_quorum(leader, (leader + 2) % 3));
}

#[test]
fn one_of_two_voters_may_stop_and_the_last_one_waits_for_another() {
    let mut cluster = Cluster::new(2);
    let leader = cluster.wait_for_controller();
    cluster.join(leader, leader);
    assert!(!cluster.costs_quorum(leader, leader), "no other broker is registered");
    let other = 1 - leader;
    cluster.join(leader, other);
    cluster.until("two voters", |cluster| cluster.node(leader).member().voters.len() == 2);
    assert!(!cluster.costs_quorum(leader, leader) && !cluster.costs_quorum(leader, other));
    cluster.kill(other);
    cluster.until("one voter", |cluster| cluster.node(leader).member().voters.len() == 1);
    assert!(cluster.costs_quorum(leader, leader));
}
