// SPDX-License-Identifier: Apache-2.0
//! Tests what the controller concludes from a broker's fetches of the metadata log: a broker that receives nothing is
//! fenced despite its heartbeats.
use super::*;

impl Cluster {
    /// Waits for one heartbeat interval, in which each running broker sends what it has applied.
    fn heartbeat_round(&mut self, controller: i32) {
        for id in self.alive() {
            self.next_correlation_id += 1;
            let epoch = self.node(controller).image().broker(BrokerId(id)).unwrap().epoch;
            let heartbeat = Heartbeat::new(BrokerId(id), epoch, self.node(id).image().end_offset());
            self.deliver(controller, NodeInput::Heartbeat(self.next_correlation_id, heartbeat));
        }
        self.wait_ms(2_000);
    }

    fn fenced(&self, controller: i32) -> Vec<i32> {
        self.node(controller).image().brokers().filter(|broker| broker.fenced).map(|broker| broker.id.0).collect()
    }
}

#[test]
fn a_broker_that_receives_nothing_is_fenced_despite_its_heartbeats_until_it_has_caught_up() {
    let (mut cluster, controller) = three_voters();
    let deaf = (controller + 1) % 3;
    cluster.deaf = Some(deaf);
    for round in 0..10 {
        cluster.heartbeat_round(controller);
        assert!(round < 4 || cluster.fenced(controller) == [deaf], "round {round}");
    }
    cluster.kill(controller);
    cluster.start(controller);
    let controller = cluster.wait_for_controller();
    cluster.heartbeat_round(controller);
    assert!(cluster.fenced(controller).contains(&deaf), "a new controller does not unfence it either");
    cluster.deaf = None;
    for _ in 0..2 {
        cluster.heartbeat_round(controller);
    }
    assert_eq!(cluster.fenced(controller), [0; 0]);
}

#[test]
fn a_broker_that_has_fetched_its_election_counts_as_a_leader_without_any_heartbeat() {
    let (mut cluster, first) = three_voters();
    let ControllerCommand::CreateTopics(mut create) = topic_of("t", 3) else { unreachable!() };
    create.topics[0].replication_factor = 3;
    cluster.execute(first, ControllerCommand::CreateTopics(create)).unwrap();
    let partitions = |cluster: &Cluster, id| {
        cluster.node(id).image().topic("t").unwrap().partitions.iter().cloned().collect::<Vec<_>>()
    };
    let index = partitions(&cluster, first).iter().position(|p| p.leader == Some(BrokerId(first))).unwrap();
    cluster.kill(first);
    let second = cluster.wait_for_controller();
    cluster.wait_ms(1_000);
    let leader = partitions(&cluster, second)[index].leader.unwrap();
    assert_eq!(partitions(&cluster, leader.0)[index].leader, Some(leader), "it may commit records");
    cluster.until("all sessions to expire", |cluster| cluster.fenced(second).len() == 3);
    let last_known_isr = partitions(&cluster, second)[index].last_known_isr.clone();
    assert!(last_known_isr.iter().any(|replica| replica.broker == leader && replica.was_leader), "{last_known_isr:?}");
}
