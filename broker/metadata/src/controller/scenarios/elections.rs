// SPDX-License-Identifier: Apache-2.0
//! Leader elections when brokers fail and return.

use super::*;

#[test]
fn a_fenced_leader_is_replaced_and_returns_as_a_follower() {
    let mut cluster = Cluster::of(3);
    cluster.topic("t", &[&[1, 2, 3]], &[]);
    assert_eq!(cluster.show("t"), "1,2,3 | 1 @ 0.0 | 1,2,3 | ");
    cluster.set(1, BrokerState::Fenced);
    // The default min ISR is max(1, 3 - 1) = 2, which the ISR still has. So the ELR stays empty.
    assert_eq!(cluster.show("t"), "1,2,3 | 2 @ 1.1 | 2,3 | ");
    cluster.set(1, BrokerState::Unfenced);
    assert_eq!(cluster.show("t"), "1,2,3 | 2 @ 1.1 | 2,3 | ", "broker 1 must catch up first");
    assert_eq!(
        cluster.elect(ElectionKind::Preferred, "t"),
        Err(ElectLeadersError::PreferredLeaderNotAvailable(BrokerId(1)))
    );
    cluster.propose("t", &[2, 3, 1]).expect("accepted");
    assert_eq!(cluster.show("t"), "1,2,3 | 2 @ 1.2 | 2,3,1 | ", "an ISR change keeps the leader epoch");
    assert_eq!(
        cluster.decide(&ControllerCommand::BalanceLeaders),
        ControllerReply::Progress(CommandProgress::Complete)
    );
    assert_eq!(cluster.show("t"), "1,2,3 | 2 @ 1.3 | 2,3,1 |  | to 1");
    cluster.hand_over("t");
    assert_eq!(cluster.show("t"), "1,2,3 | 1 @ 2.4 | 2,3,1 | ");
    assert_eq!(cluster.elect(ElectionKind::Preferred, "t"), Err(ElectLeadersError::NotNeeded));
}

#[test]
fn replicas_that_leave_below_min_isr_stay_in_the_elr_until_the_isr_has_its_minimum() {
    let mut cluster = Cluster::of(3);
    cluster.topic("t", &[&[1, 2, 3]], &[]);
    cluster.set(2, BrokerState::Fenced);
    cluster.set(3, BrokerState::Fenced);
    assert_eq!(cluster.show("t"), "1,2,3 | 1 @ 0.2 | 1 | 3", "the ISR had its minimum without 2, but not without 3");
    cluster.set(1, BrokerState::Fenced);
    assert_eq!(cluster.show("t"), "1,2,3 | none @ 1.3 |  | 1,3");
    cluster.set(2, BrokerState::Unfenced);
    assert_eq!(cluster.show("t"), "1,2,3 | none @ 1.3 |  | 1,3", "2 may lack records that 1 and 3 committed");
    cluster.set(3, BrokerState::Unfenced);
    assert_eq!(cluster.show("t"), "1,2,3 | 3 @ 2.4 | 3 | 1");
    cluster.propose("t", &[3, 2]).expect("accepted");
    assert_eq!(cluster.show("t"), "1,2,3 | 3 @ 2.5 | 3,2 | ", "the ISR has its minimum, so the ELR is cleared");
}

#[test]
fn with_min_isr_1_only_the_last_in_sync_replica_is_eligible() {
    let mut cluster = Cluster::of(2);
    cluster.topic("t", &[&[1, 2]], &[]);
    cluster.set(1, BrokerState::Fenced);
    cluster.set(2, BrokerState::Fenced);
    assert_eq!(cluster.show("t"), "1,2 | none @ 2.2 |  | 2");
    cluster.set(1, BrokerState::Unfenced);
    assert_eq!(cluster.partition("t", 0).leader, None);
    cluster.set(2, BrokerState::Unfenced);
    assert_eq!(cluster.show("t"), "1,2 | 2 @ 3.3 | 2 | ");
}

#[test]
fn the_elr_is_cleared_when_a_member_is_elected_and_min_isr_is_1() {
    let mut cluster = Cluster::of(3);
    cluster.topic("t", &[&[1, 2, 3]], &[]);
    for id in [3, 2, 1] {
        cluster.set(id, BrokerState::Fenced);
    }
    assert_eq!(cluster.show("t"), "1,2,3 | none @ 1.3 |  | 1,2");
    cluster.alter("t", "min.insync.replicas", Some("1")).expect("altered");
    assert_eq!(cluster.show("t"), "1,2,3 | none @ 1.3 |  | 1,2", "without a leader no records are committed");
    cluster.set(2, BrokerState::Unfenced);
    // From now on 2 commits records alone, which 1 lacks.
    assert_eq!(cluster.show("t"), "1,2,3 | 2 @ 2.4 | 2 | ");
}

#[test]
fn the_last_known_leader_is_not_elected_automatically() {
    let mut cluster = Cluster::of(2);
    cluster.topic("t", &[&[1, 2]], &[]);
    cluster.set(2, BrokerState::Fenced);
    cluster.set(1, BrokerState::Fenced);
    // The machine of broker 1 had a power failure.
    cluster.restart(1, |start| start.boot_id = "another".into());
    assert_eq!(cluster.show("t"), "1,2 | none @ 1.3 |  | ");
    cluster.set(1, BrokerState::Unfenced);
    cluster.set(2, BrokerState::Unfenced);
    assert_eq!(
        cluster.decide(&ControllerCommand::ElectLeaderless),
        ControllerReply::Progress(CommandProgress::Complete)
    );
    assert_eq!(cluster.partition("t", 0).leader, None, "both may lack acknowledged records");
    assert_eq!(cluster.elect(ElectionKind::Unclean, "t"), Ok(()));
    assert_eq!(cluster.show("t"), "1,2 | 1 @ 2.4 | 1 |  | recovering");
    let early = ProposedPartition { recovering: true, ..cluster.proposal("t", &[1, 2]) };
    assert_eq!(cluster.propose_this(1, early), Err(AlterPartitionError::RecoveringNotAlone));
    cluster.propose("t", &[1]).expect("recovered");
    assert_eq!(cluster.show("t"), "1,2 | 1 @ 2.5 | 1 | ");
}

#[test]
fn an_unclean_election_needs_the_topic_setting_or_a_request() {
    let mut cluster = Cluster::of(2);
    cluster.topic("allowed", &[&[1, 2]], &[("unclean.leader.election.enable", "true")]);
    cluster.topic("later", &[&[1, 2]], &[]);
    cluster.topic("asked", &[&[1, 2]], &[]);
    for name in ["allowed", "later", "asked"] {
        cluster.propose(name, &[1]).expect("accepted");
    }
    cluster.set(1, BrokerState::Fenced);
    assert_eq!(cluster.show("allowed"), "1,2 | 2 @ 1.2 | 2 |  | recovering");
    assert_eq!(cluster.show("later"), "1,2 | none @ 1.2 |  | 1");
    cluster.alter("later", "unclean.leader.election.enable", Some("true")).expect("altered");
    assert_eq!(
        cluster.decide(&ControllerCommand::ElectLeaderless),
        ControllerReply::Progress(CommandProgress::Complete)
    );
    assert_eq!(cluster.show("later"), "1,2 | 2 @ 2.3 | 2 |  | recovering");
    assert_eq!(cluster.elect(ElectionKind::Unclean, "allowed"), Err(ElectLeadersError::NotNeeded));
    assert_eq!(
        cluster.elect(ElectionKind::Preferred, "asked"),
        Err(ElectLeadersError::PreferredLeaderNotAvailable(BrokerId(1)))
    );
    assert_eq!(cluster.elect(ElectionKind::Unclean, "asked"), Ok(()));
    assert_eq!(cluster.show("asked"), "1,2 | 2 @ 2.3 | 2 |  | recovering");
    cluster.set(2, BrokerState::Fenced);
    assert_eq!(cluster.show("asked"), "1,2 | none @ 3.4 |  | 2 | recovering");
    assert_eq!(cluster.elect(ElectionKind::Unclean, "asked"), Err(ElectLeadersError::EligibleLeadersNotAvailable));
    assert_eq!(cluster.elect(ElectionKind::Unclean, "none"), Err(ElectLeadersError::UnknownTopic));
}

#[test]
fn the_reply_to_an_election_for_all_partitions_contains_only_those_that_needed_one() {
    let mut cluster = Cluster::of(2);
    cluster.topic("t", &[&[1, 2], &[2, 1], &[1, 2]], &[]);
    cluster.set(1, BrokerState::Fenced);
    cluster.set(1, BrokerState::Unfenced);
    let command = ElectLeaders { kind: ElectionKind::Preferred, partitions: None };
    let unavailable = Err(ElectLeadersError::PreferredLeaderNotAvailable(BrokerId(1)));
    let expected = vec![(("t".to_owned(), 0), unavailable.clone()), (("t".to_owned(), 2), unavailable)];
    assert_eq!(cluster.decide(&ControllerCommand::ElectLeaders(command)), ControllerReply::ElectLeaders(expected));
}

#[test]
fn a_broker_in_controlled_shutdown_is_excluded_until_its_next_registration() {
    let mut cluster = Cluster::of(3);
    cluster.topic("t", &[&[1, 2, 3]], &[]);
    cluster.topic("alone", &[&[1]], &[]);
    cluster.set(1, BrokerState::ShuttingDown);
    assert_eq!(cluster.show("t"), "1,2,3 | 2 @ 1.1 | 2,3 | ");
    assert_eq!(cluster.show("alone"), "1 | none @ 1.1 |  | 1");
    assert_eq!(cluster.image.leadership_count(BrokerId(1)), 0);
    assert_eq!(cluster.propose("t", &[2, 3, 1]), Err(AlterPartitionError::IneligibleReplica(BrokerId(1))));
    cluster.set(1, BrokerState::Fenced);
    cluster.set(1, BrokerState::Unfenced);
    assert_eq!(cluster.show("alone"), "1 | none @ 1.1 |  | 1", "the same process remains in controlled shutdown");
    let stopped = cluster.epoch(1);
    cluster.restart(1, |start| start.clean_shutdown_of = Some(stopped));
    cluster.set(1, BrokerState::Unfenced);
    assert_eq!(cluster.show("alone"), "1 | 1 @ 2.2 | 1 | ");
}

#[test]
fn commands_for_an_earlier_registration_are_refused() {
    let mut cluster = Cluster::of(2);
    let (given, present) = (cluster.epoch(1) - 1, cluster.epoch(1));
    let command = |broker_epoch, broker_id| {
        ControllerCommand::ChangeBrokerState(ChangeBrokerState {
            broker_id: BrokerId(broker_id),
            broker_epoch,
            state: BrokerState::Fenced,
            never_heard: false,
        })
    };
    let end = cluster.image.end_offset();
    let stale = BrokerStateError::StaleBrokerEpoch { given, present };
    assert_eq!(cluster.decide(&command(given, 1)), ControllerReply::BrokerState(Err(stale)));
    let unknown = BrokerStateError::UnknownBroker(BrokerId(9));
    assert_eq!(cluster.decide(&command(1, 9)), ControllerReply::BrokerState(Err(unknown)));
    assert_eq!(cluster.image.end_offset(), end);
}

/// Otherwise the rest would wait for the maintenance, or be reported as recovered after a loss of power.
#[test]
fn unfencing_continues_with_the_partitions_that_exceed_one_batch() {
    let mut cluster = Cluster::of(1);
    for topic in 0..7 {
        cluster.topic(&format!("t{topic}"), &vec![&[1][..]; 8_600], &[]);
    }
    for (state, leaderless) in [(BrokerState::Fenced, 60_200), (BrokerState::Unfenced, 0)] {
        let change =
            ChangeBrokerState { broker_id: BrokerId(1), broker_epoch: cluster.epoch(1), state, never_heard: false };
        let reply = cluster.decide(&ControllerCommand::ChangeBrokerState(change));
        assert_eq!(reply, ControllerReply::BrokerState(Ok(CommandProgress::Incomplete)));
        cluster.set(1, state);
        assert_eq!(cluster.image.leaderless_count(), leaderless);
    }
}
