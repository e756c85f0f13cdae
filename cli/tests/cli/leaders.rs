// SPDX-License-Identifier: Apache-2.0
//! `odradek topic move leader` and `odradek topic elect-preferred`.
use odradek_harness::wait_until;
use serde_json::{Value, json};

use crate::assert_has;
use crate::process::Dev;

fn partition(dev: &Dev) -> Value {
    dev.json(&["topic", "describe", "t"])["partitions"][0].take()
}

#[test]
fn a_leader_moves_to_an_in_sync_replica_and_returns_in_a_preferred_election() {
    let dev = Dev::start(&["--brokers=3", "--set=auto.leader.rebalance.enable=false"]);
    dev.ok(&["topic", "create", "t", "--replicas=3"]);
    dev.ok(&["produce", "t", "--value=a"]);
    let old = partition(&dev)["replicas"].take();
    let target = old[2].to_string();
    let move_leader = ["topic", "move", "leader", "t-0", "--to", &target];
    dev.ok(&[&move_leader[..], &["--dry-run"]].concat());
    assert_eq!(partition(&dev)["replicas"], old);
    assert_eq!(dev.ok(&move_leader), format!("moved the leader of partition t-0 to broker {target}\n"));
    let moved = partition(&dev);
    assert_eq!((&moved["leader"], &moved["replicas"]), (&old[2], &json!([old[2], old[0], old[1]])));
    assert_eq!(dev.json(&move_leader)["changed"], false);
    assert_has(&dev.refusal(&["topic", "move", "leader", "t-0", "--to=7"]), "broker 7 has no replica");
    assert_has(&dev.error(&["topic", "elect-preferred", "--partition=t-1"]), "partition t-1 does not exist");

    dev.brokers(&["stop", &target]);
    let plan = || dev.json(&["topic", "elect-preferred", "t", "--dry-run"]);
    wait_until("the stopped broker is skipped", || plan()["skipped"][0]["after"] == old[2]);
    assert_has(&dev.error(&move_leader), "is not in sync");
    dev.brokers(&["restart", &target]);
    wait_until("the broker is in sync", || plan()["partitions"][0]["after"] == old[2]);
    assert_has(&dev.ok(&["topic", "elect-preferred", "t"]), "elected the preferred leaders of 1 partition");
    wait_until("the broker leads again", || partition(&dev)["leader"] == old[2]);
    assert_eq!(dev.ok(&["consume", "t", "--exit-at-end"]), "a\n");
}
