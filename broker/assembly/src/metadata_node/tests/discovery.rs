// SPDX-License-Identifier: Apache-2.0
//! Tests of metadata nodes that know no other broker when they start.
use super::*;

impl Cluster {
    fn discover(&mut self, id: i32, found: &[i32], is_complete: bool) {
        let brokers = found.iter().copied().map(BrokerId).collect();
        self.deliver(id, NodeInput::BrokersDiscovered { brokers, is_complete });
    }
}

#[test]
fn a_broker_with_an_empty_log_looks_for_others_before_it_becomes_the_first_voter() {
    let mut cluster = Cluster::with(2, true);
    cluster.wait_ms(20_000);
    // The answer is older than this broker's start.
    cluster.discover(0, &[1], false);
    cluster.wait_ms(5_000);
    assert_eq!(cluster.lease.read().unwrap().unwrap().epoch, 0, "nobody has acquired the Lease");
    cluster.discover(0, &[0, 1], true);
    assert_eq!(cluster.wait_for_controller(), 0);
    // The other one follows the existing log, and may then lead without any discovery.
    for id in 0..2 {
        cluster.join(0, id);
    }
    cluster.until("two voters", |cluster| cluster.node(0).member().voters.len() == 2);
    cluster.kill(0);
    assert_eq!(cluster.wait_for_controller(), 1);
}

#[test]
fn a_restarted_voter_that_knows_no_broker_yet_does_not_replace_a_live_controller() {
    let mut cluster = Cluster::with(3, true);
    cluster.discover(0, &[0], true);
    let leader = cluster.wait_for_controller();
    for id in 0..3 {
        cluster.join(leader, id);
    }
    cluster.until("three voters", |cluster| cluster.node(leader).member().voters.len() == 3);
    cluster.kill(1);
    cluster.start(1);
    cluster.wait_ms(5_000);
    assert_eq!((cluster.leader(), cluster.node(leader).member().controller.epoch), (Some(leader), 1));
}
