// SPDX-License-Identifier: Apache-2.0
//! The leader: ISR, high watermark, followers' fetches, waiting requests, deletions and the read quorum.

use crate::harness::{LAG, Replicas, batch, id, members, plain, proposed};
use odradek_model::{LeaderEpoch, TopicSettings};
use odradek_partition::{
    Acks, AppendError, DeleteOutcome, DeleteRecordsError, FollowerFetchError, FollowerFetchOutcome, Isolation,
    IsrChangeOutcome, LeaderInput, Leadership, LeadershipError, ListOffsetsError, OffsetSpec, PartitionEffect,
    ProduceOutcome, ProduceWait, RoleChange, WaitToken, Waiting,
};

const READ: Isolation = Isolation::ReadUncommitted;

fn committed(token: u64) -> PartitionEffect {
    PartitionEffect::WakeProduce { token: WaitToken(token), outcome: ProduceOutcome::Committed }
}

#[test]
fn a_produce_is_acknowledged_when_all_in_sync_replicas_have_it() {
    let mut replicas = Replicas::new(3, plain(2));
    replicas.elect(0, 1, 1, &[0, 1, 2]);
    let (appended, effects) = replicas.on(0).append(batch(3), Acks::All, None, crate::harness::NOW).expect("appended");
    assert_eq!(effects, []);
    assert_eq!(replicas.on(0).wait_produce(WaitToken(1), appended.next_offset()), Ok(ProduceWait::Registered));
    replicas.round(1);
    replicas.round(2);
    assert_eq!(replicas.high_watermark(0), 0, "the leader does not know yet that they have it");
    assert_eq!(replicas.round(1).leader_effects, []);
    assert_eq!(replicas.round(2).leader_effects, [committed(1)]);
    assert_eq!(replicas.high_watermark(0), 3);
    assert_eq!(
        (replicas.high_watermark(1), replicas.high_watermark(2)),
        (0, 3),
        "the next fetch returns the high watermark"
    );
}

#[test]
fn records_and_a_new_leader_epoch_end_the_wait_of_a_session_but_a_high_watermark_does_not() {
    let mut replicas = Replicas::new(2, plain(1));
    replicas.elect(0, 1, 1, &[0, 1]);
    let mut is_urgent = |change: fn(&mut Replicas)| {
        let before = replicas.on(0).fetched_state();
        change(&mut replicas);
        let after = replicas.on(0).fetched_state();
        assert_ne!(after, before);
        after.is_urgent_since(&before)
    };
    assert!(is_urgent(|replicas| _ = replicas.append(0, 1)));
    assert!(!is_urgent(|replicas| _ = replicas.catch_up(1)));
    assert!(is_urgent(|replicas| _ = replicas.become_leader(0, 2, 2, &[0, 1])));
}

#[test]
fn an_isr_below_the_minimum_fails_before_and_after_the_append() {
    let mut replicas = Replicas::new(3, plain(2));
    replicas.elect(0, 1, 1, &[0, 1]);
    replicas.append(0, 1);
    replicas.catch_up(1);
    assert_eq!(replicas.high_watermark(0), 1);
    // The ISR shrinks below the minimum: committed records stay committed, but are no longer acknowledged (error
    // 20).
    replicas.become_leader(0, 1, 2, &[0]);
    let outcome = ProduceOutcome::NotEnoughReplicasAfterAppend;
    assert_eq!(replicas.on(0).wait_produce(WaitToken(1), 1), Ok(ProduceWait::Done(outcome)));
    // `acks=all` is refused (error 19). `acks=1` is accepted, and its records stay invisible.
    let refused = replicas.on(0).append(batch(1), Acks::All, None, crate::harness::NOW).expect_err("refused");
    assert!(matches!(refused, AppendError::NotEnoughReplicas { in_sync: 1, required: 2 }));
    replicas.append(0, 1);
    assert_eq!((replicas.end(0), replicas.high_watermark(0)), (2, 1));
    // A joining replica counts for the minimum of an acknowledgement, but does not let the high watermark rise.
    replicas.pass(LAG + 1);
    let change = proposed(&[replicas.round(1).leader_effects, replicas.round(1).leader_effects].concat());
    assert_eq!((members(&change), replicas.high_watermark(0)), (vec![0, 1], 1));
    assert_eq!(replicas.on(0).wait_produce(WaitToken(1), 1), Ok(ProduceWait::Done(ProduceOutcome::Committed)));
    replicas.become_leader(0, 1, 3, &[0, 1]);
    assert_eq!(replicas.high_watermark(0), 2);
}

#[test]
fn between_role_change_and_settings_the_larger_minimum_is_in_force() {
    let mut replicas = Replicas::new(2, plain(1));
    replicas.elect(0, 1, 1, &[0, 1]);
    replicas.append(0, 1);
    replicas.pass(LAG + 1);
    let mut alone = |partition_epoch, min_insync_replicas| {
        let (replicas_of, in_sync) = (vec![id(0), id(1)], vec![id(0)]);
        let leadership = Leadership {
            leader_epoch: 1,
            partition_epoch,
            unclean_epoch: 0,
            input: LeaderInput::Producers,
            ended_epoch: None,
            replicas: replicas_of,
            in_sync,
            hand_over: None,
        };
        let settings = TopicSettings { min_insync_replicas, ..TopicSettings::default() };
        let now = replicas.now;
        let (_, outcome) = replicas.on(0).change_role(RoleChange::Leader(leadership), Some(&settings), now);
        outcome.expect("the epoch is stored");
        replicas.high_watermark(0)
    };
    assert_eq!(alone(2, 2), 0, "the ISR shrinks to one, which was the minimum until now");
    assert_eq!(alone(3, 1), 1);
}

#[test]
fn fetches_are_validated_by_leader_epoch_replica_and_broker_epoch() {
    let mut replicas = Replicas::new(3, plain(1));
    replicas.elect(0, 5, 1, &[0]);
    let plan = replicas.plan(1);
    let good = replicas.request(1, &plan);
    let mut refused = |change: &dyn Fn(&mut odradek_partition::FollowerFetch)| {
        let mut request = good;
        change(&mut request);
        replicas.serve(0, &request).expect_err("refused")
    };
    let epoch = |epoch: LeaderEpoch| move |request: &mut odradek_partition::FollowerFetch| request.leader_epoch = epoch;
    let fenced = refused(&epoch(4));
    assert!(matches!(fenced, FollowerFetchError::Leadership(LeadershipError::Fenced { requested: 4, current: 5 })));
    let unknown = refused(&epoch(6));
    assert!(matches!(unknown, FollowerFetchError::Leadership(LeadershipError::Unknown { requested: 6, current: 5 })));
    assert!(matches!(refused(&|r| r.replica = id(7)), FollowerFetchError::NotAReplica { .. }));
    let stale = refused(&|r| r.broker_epoch = 10);
    assert!(matches!(stale, FollowerFetchError::StaleBrokerEpoch { found: 10, current: 11, .. }));
    for offset in [-1, 1] {
        assert!(matches!(refused(&|r| r.fetch_offset = offset), FollowerFetchError::OffsetOutOfRange { .. }));
    }
    assert!(matches!(refused(&|r| r.last_fetched_epoch = Some(6)), FollowerFetchError::OffsetOutOfRange { .. }));
    // A follower gets the same fetch: it is not the leader, but compares the leader epoch first (KIP-320).
    let misled = replicas.serve(2, &good).expect_err("no leader");
    assert!(matches!(misled, FollowerFetchError::Leadership(LeadershipError::NotLeader)));
    assert!(matches!(replicas.on(2).view(Some(6)), Err(LeadershipError::Unknown { requested: 6, current: 5 })));
    assert!(replicas.serve(0, &good).is_ok());
}

#[test]
fn a_follower_joins_at_the_high_watermark_and_epoch_start_one_at_a_time() {
    let mut replicas = Replicas::new(3, plain(1));
    replicas.elect(0, 1, 1, &[0]);
    replicas.append(0, 2);
    assert_eq!(replicas.high_watermark(0), 2);
    assert_eq!(replicas.round(1).leader_effects, [], "at 0");
    let change = proposed(&replicas.round(1).leader_effects);
    assert_eq!((members(&change), change.leader_epoch, change.partition_epoch), (vec![0, 1], 1, 1));
    assert_eq!(change.in_sync[1].broker_epoch, Some(11));
    // The joining replica counts at once.
    replicas.append(0, 1);
    assert_eq!(replicas.high_watermark(0), 2);
    // One change is in flight at a time, and repeated metadata does not settle it.
    replicas.catch_up(2);
    assert_eq!(replicas.on(0).pending_isr_change(), Some(&change));
    replicas.become_leader(0, 1, 1, &[0]);
    assert_eq!(replicas.on(0).pending_isr_change(), Some(&change));
    replicas.become_leader(0, 1, 2, &[0, 1]);
    assert_eq!(members(&proposed(&replicas.round(2).leader_effects)), [0, 1, 2]);
}

#[test]
fn with_a_new_leader_a_follower_joins_at_the_epoch_start() {
    let mut replicas = Replicas::new(3, plain(2));
    replicas.elect(0, 1, 1, &[0, 1]);
    replicas.append(0, 1);
    replicas.catch_up(1);
    replicas.restart(1, 0);
    replicas.elect(1, 2, 2, &[1]);
    assert_eq!(replicas.high_watermark(1), 0);
    assert_eq!(replicas.round(2).leader_effects, [], "at the high watermark, but below the epoch start");
    assert_eq!(members(&proposed(&replicas.round(2).leader_effects)), [1, 2]);
}

#[test]
fn only_an_unfenced_running_and_registered_follower_joins() {
    for spoil in [
        (|status| status.fenced = true) as fn(&mut odradek_partition::BrokerStatus),
        |status| status.shutting_down = true,
        // The leader's metadata does not have the follower's registration yet, or has a later one.
        |status| status.epoch = 5,
    ] {
        let mut replicas = Replicas::new(2, plain(1));
        replicas.elect(0, 1, 1, &[0]);
        replicas.registered.change(1, spoil);
        let plan = replicas.plan(1);
        let mut request = replicas.request(1, &plan);
        request.broker_epoch = 11;
        let (_, effects) = replicas.serve(0, &request).expect("served");
        assert_eq!(effects, []);
        replicas.registered.change(1, |status| {
            *status = odradek_partition::BrokerStatus { epoch: 11, fenced: false, shutting_down: false };
        });
        let (_, effects) = replicas.serve(0, &request).expect("served");
        assert_eq!(members(&proposed(&effects)), [0, 1]);
    }
}

#[test]
fn a_lagging_member_counts_until_its_removal_is_committed() {
    let mut replicas = Replicas::new(3, plain(1));
    replicas.elect(0, 1, 1, &[0, 1, 2]);
    replicas.append(0, 1);
    replicas.catch_up(1);
    replicas.pass(LAG);
    let now = replicas.now;
    assert_eq!(replicas.on(0).tick(now), [], "not longer than the lag time");
    replicas.pass(1);
    // Replica 1 is at the leader's log end, however long ago it fetched. Replica 2 never fetched.
    let now = replicas.now;
    let change = proposed(&replicas.on(0).tick(now));
    assert_eq!(members(&change), [0, 1]);
    assert_eq!(replicas.high_watermark(0), 0);
    replicas.become_leader(0, 1, 2, &[0, 1]);
    assert_eq!(replicas.high_watermark(0), 1);
    // Behind the log end of the time before its last fetch, for too long.
    replicas.append(0, 1);
    replicas.pass(LAG + 1);
    let now = replicas.now;
    assert_eq!(members(&proposed(&replicas.on(0).tick(now))), [0]);
}

#[test]
fn the_outcome_of_an_isr_change_decides_the_next_step() {
    let mut replicas = Replicas::new(2, plain(1));
    replicas.elect(0, 1, 1, &[0]);
    let first = proposed(&replicas.round(1).leader_effects);
    replicas.append(0, 1);
    assert_eq!(replicas.high_watermark(0), 0, "a joining replica counts");
    // Unknown outcome: the same change is sent again as a new attempt, and outcomes of the first attempt are
    // ignored.
    let second = proposed(&replicas.on(0).handle_isr_outcome(&first, IsrChangeOutcome::Retry));
    assert_eq!((first.attempt, second.attempt, &second.in_sync), (1, 2, &first.in_sync));
    assert_eq!(replicas.on(0).handle_isr_outcome(&first, IsrChangeOutcome::Refused), []);
    assert_eq!(replicas.on(0).pending_isr_change(), Some(&second));
    // Committed, or proposed with old metadata: newer metadata will tell.
    for outcome in [IsrChangeOutcome::Accepted, IsrChangeOutcome::AwaitMetadata] {
        assert_eq!(replicas.on(0).handle_isr_outcome(&second, outcome), []);
        assert_eq!(replicas.on(0).pending_isr_change(), Some(&second));
        assert_eq!(replicas.high_watermark(0), 0);
    }
    // Not committed: back to the old ISR. The replica is still caught up, so the high watermark waits for it until
    // it lags.
    assert_eq!(replicas.on(0).handle_isr_outcome(&second, IsrChangeOutcome::Refused), []);
    assert_eq!(replicas.on(0).pending_isr_change(), None);
    assert_eq!(replicas.high_watermark(0), 0);
    replicas.pass(LAG + 1);
    let now = replicas.now;
    replicas.on(0).tick(now);
    assert_eq!(replicas.high_watermark(0), 1);
    // The next change for the same partition epoch has a higher attempt number.
    replicas.round(1);
    assert_eq!(proposed(&replicas.round(1).leader_effects).attempt, 3);
}

#[test]
fn the_high_watermark_waits_for_caught_up_eligible_followers() {
    let mut replicas = Replicas::new(3, plain(1));
    replicas.elect(0, 1, 1, &[0, 1]);
    replicas.catch_up(1);
    let change = proposed(&replicas.round(2).leader_effects);
    replicas.on(0).handle_isr_outcome(&change, IsrChangeOutcome::Refused);
    replicas.append(0, 1);
    replicas.catch_up(1);
    assert_eq!(replicas.high_watermark(0), 0);
    // A fenced replica may not join, so the high watermark does not wait for it.
    replicas.registered.change(2, |status| status.fenced = true);
    let now = replicas.now;
    replicas.on(0).tick(now);
    assert_eq!(replicas.high_watermark(0), 1);
    // A follower far behind does not lower the high watermark either.
    replicas.become_leader(0, 1, 2, &[0, 1, 2]);
    assert_eq!(replicas.high_watermark(0), 1);
}

#[test]
fn a_new_leader_resets_progress_and_returns_no_end_below_its_epoch_start() {
    let mut replicas = Replicas::new(3, plain(2));
    replicas.elect(0, 1, 1, &[0, 1, 2]);
    replicas.append(0, 2);
    replicas.catch_up(1);
    replicas.catch_up(2);
    replicas.restart(1, 0);
    replicas.elect(1, 2, 2, &[1, 2]);
    assert_eq!(replicas.high_watermark(1), 0, "until replica 2 has fetched in this leader epoch");
    let view = replicas.on(1).view(Some(2)).expect("leads");
    assert!(matches!(view.list_offset(OffsetSpec::Latest, READ), Err(ListOffsetsError::NotAvailable)));
    replicas.round(2);
    assert_eq!(replicas.high_watermark(1), 2);
    let view = replicas.on(1).view(Some(2)).expect("leads");
    assert_eq!(view.list_offset(OffsetSpec::Latest, READ).expect("listed").offset, 2);
    // The progress is also reset if the leader stays the same, since it may have missed an epoch.
    replicas.become_leader(1, 4, 4, &[1, 2]);
    replicas.append(1, 1);
    assert_eq!(replicas.high_watermark(1), 2);
    replicas.become_follower(2, 1, 4, 4);
    replicas.catch_up(2);
    assert_eq!(replicas.high_watermark(1), 3);
}

#[test]
fn a_restart_keeps_the_epochs_that_have_records() {
    let mut replicas = Replicas::new(2, plain(1));
    replicas.become_leader(0, 5, 1, &[0]);
    replicas.append(0, 2);
    replicas.become_leader(0, 7, 2, &[0]);
    replicas.restart(0, 0);
    replicas.become_follower(0, 1, 8, 3);
    assert_eq!(replicas.plan(0).last_fetched_epoch, Some(5));
}

#[test]
fn a_reader_of_records_that_are_not_in_the_log_gets_the_point_of_divergence() {
    let mut replicas = Replicas::new(2, plain(1));
    for (epoch, records) in [(1, 2), (3, 4), (6, 1)] {
        replicas.become_leader(0, epoch, epoch, &[0]);
        replicas.append(0, records);
    }
    for (offset, last_epoch, expected) in [
        (2, 1, None),
        (3, 1, Some((1, 2))),
        (6, 3, None),
        (7, 3, Some((3, 6))),
        (5, 5, Some((3, 6))),
        (7, 6, None),
        (8, 6, Some((6, 7))),
        (0, 0, None),
        (1, 0, Some((0, 0))),
    ] {
        assert_eq!(replicas.on(0).diverging(offset, last_epoch).expect("known"), expected, "{offset} in {last_epoch}");
    }
    replicas.delete_records(0, 3);
    for (offset, last_epoch) in [(7, 7), (7, -1), (2, 1)] {
        assert!(replicas.on(0).diverging(offset, last_epoch).is_err(), "{offset} in {last_epoch}");
    }
}

#[test]
fn a_followers_fetch_waits_for_the_log_end() {
    let mut replicas = Replicas::new(2, plain(2));
    replicas.elect(0, 1, 1, &[0, 1]);
    let plan = replicas.plan(1);
    let request = replicas.request(1, &plan);
    assert_eq!(replicas.on(0).wait_follower_fetch(WaitToken(1), 0..0, 0), Ok(Waiting::Registered));
    assert_eq!(replicas.on(0).wait_fetch(WaitToken(2), 0, 0, 1, READ), Ok(Waiting::Registered));
    assert_eq!(
        replicas.append(0, 1),
        [PartitionEffect::WakeFetch(WaitToken(1))],
        "a consumer waits for the high watermark"
    );
    assert_eq!(replicas.on(0).wait_follower_fetch(WaitToken(3), 0..0, 0), Ok(Waiting::Ready));
    // Looking again does not change the follower's progress.
    assert!(matches!(replicas.on(0).follower_view(&request), Ok(FollowerFetchOutcome::Read(_))));
    assert_eq!(replicas.on(0).wait_follower_fetch(WaitToken(4), 0..1, 1), Ok(Waiting::Registered));
    assert_eq!(
        replicas.on(0).become_leaderless(),
        [PartitionEffect::WakeFetch(WaitToken(2)), PartitionEffect::WakeFetch(WaitToken(4))]
    );
}

#[test]
fn records_are_deleted_when_all_live_replicas_have_deleted_them() {
    let mut replicas = Replicas::new(3, plain(1));
    replicas.elect(0, 1, 1, &[0, 1, 2]);
    for _ in 0..4 {
        replicas.append(0, 1);
    }
    for follower in [1, 2, 1, 2] {
        replicas.round(follower);
    }
    assert_eq!(replicas.high_watermark(0), 4);
    for offset in [Some(5), Some(-1)] {
        let refused = replicas.on(0).deletion_offset(offset).expect_err("refused");
        assert!(matches!(refused, DeleteRecordsError::OffsetOutOfRange { high_watermark: 4, .. }));
    }
    assert_eq!(replicas.on(0).wait_follower_fetch(WaitToken(9), 0..4, 4), Ok(Waiting::Registered));
    replicas.delete_records(0, 3);
    // The follower's fetch returns at once with the new log start.
    let effects = replicas.on(0).wait_deletion(WaitToken(1), 3).expect("leads");
    assert_eq!(effects, [PartitionEffect::WakeFetch(WaitToken(9))]);
    // So does a fetch that has read before the deletion, and begins to wait only now.
    assert_eq!(replicas.on(0).wait_follower_fetch(WaitToken(10), 0..4, 4), Ok(Waiting::Ready));
    assert_eq!(replicas.on(0).wait_follower_fetch(WaitToken(11), 3..4, 4), Ok(Waiting::Registered));
    replicas.on(0).cancel(WaitToken(11));
    assert_eq!(replicas.on(0).low_watermark(), 0);
    // A follower adopts the log start with one fetch, stores it, and reports it with the next.
    replicas.catch_up(1);
    assert_eq!(replicas.on(1).log_start_offset(), 3);
    replicas.on(1).complete_checkpoint();
    replicas.round(1);
    // Broker 2 is fenced: only live replicas count.
    replicas.registered.change(2, |status| status.fenced = true);
    assert_eq!(replicas.on(0).low_watermark(), 0, "it may be elected while it is in the ISR");
    replicas.become_leader(0, 1, 2, &[0, 1]);
    let outcome = DeleteOutcome::Deleted { low_watermark: 3 };
    let now = replicas.now;
    assert_eq!(replicas.on(0).tick(now), [PartitionEffect::WakeDeletion { token: WaitToken(1), outcome }]);
    let woken = replicas.on(0).wait_deletion(WaitToken(3), 2).expect("leads");
    assert_eq!(woken, [PartitionEffect::WakeDeletion { token: WaitToken(3), outcome }], "there is nothing to wait for");
    assert_eq!(replicas.on(0).deletion_offset(None).expect("leads"), 4, "up to the high watermark");
    replicas.delete_records(0, 4);
    assert_eq!(replicas.on(0).wait_deletion(WaitToken(2), 4).expect("leads"), []);
    let outcome = DeleteOutcome::NotLeader;
    assert_eq!(replicas.on(0).close(), [PartitionEffect::WakeDeletion { token: WaitToken(2), outcome }]);
    assert!(matches!(replicas.on(0).deletion_offset(None), Err(DeleteRecordsError::Leadership(_))));
    assert!(matches!(replicas.on(0).wait_deletion(WaitToken(4), 4), Err(DeleteRecordsError::Leadership(_))));
}

#[test]
fn a_deletion_waits_for_fenced_replicas_while_they_may_be_eligible() {
    let mut replicas = Replicas::new(2, plain(2));
    replicas.elect(0, 1, 1, &[0, 1]);
    replicas.append(0, 4);
    replicas.catch_up(1);
    replicas.registered.change(1, |status| status.fenced = true);
    replicas.become_leader(0, 1, 2, &[0]);
    replicas.delete_records(0, 3);
    assert_eq!(replicas.on(0).low_watermark(), 0);
}

#[test]
fn consumers_are_sent_to_a_follower_in_their_rack() {
    let mut replicas = Replicas::new(3, plain(1));
    replicas.elect(0, 1, 1, &[0, 1]);
    replicas.append(0, 2);
    replicas.catch_up(1);
    replicas.catch_up(2);
    let rack_of = |broker: odradek_model::BrokerId| Some(["a", "b", "c"][broker.0 as usize]);
    let prefer = |replicas: &mut Replicas, rack: &str, offset| {
        replicas.on(0).preferred_read_replica(rack, offset, Some(1), rack_of).expect("leads")
    };
    assert_eq!(prefer(&mut replicas, "b", 1), Some(id(1)));
    assert_eq!(prefer(&mut replicas, "b", 3), None, "the follower does not have that offset");
    assert_eq!(prefer(&mut replicas, "c", 1), None, "not in the ISR");
    assert_eq!(prefer(&mut replicas, "a", 1), None);
    assert!(replicas.on(0).preferred_read_replica("b", 1, Some(2), rack_of).is_err());
}

#[test]
fn metadata_that_is_not_newer_changes_nothing() {
    let mut replicas = Replicas::new(2, plain(1));
    replicas.become_leader(0, 5, 8, &[0, 1]);
    replicas.become_follower(0, 1, 4, 9);
    replicas.become_follower(0, 1, 5, 8);
    replicas.become_leader(0, 5, 7, &[0]);
    assert_eq!(replicas.on(0).leadership().map(|leadership| leadership.in_sync.len()), Some(2));
    replicas.on(0).become_leaderless();
    replicas.become_leader(0, 5, 8, &[0]);
    assert_eq!(replicas.on(0).leadership(), None, "an old leader epoch does not start again");
    replicas.become_follower(0, 1, 6, 9);
    assert_eq!(replicas.on(0).following().map(|following| following.leader), Some(id(1)));
}

#[test]
fn an_unfenced_follower_is_proposed_when_broker_statuses_change() {
    let mut replicas = Replicas::new(3, plain(2));
    replicas.elect(0, 1, 1, &[0, 1]);
    replicas.registered.change(2, |status| status.fenced = true);
    assert_eq!(replicas.round(2).leader_effects, [], "caught up, but fenced");
    let now = replicas.now;
    assert_eq!(replicas.on(0).handle_broker_changes(now), []);
    replicas.registered.change(2, |status| status.fenced = false);
    assert_eq!(replicas.on(0).tick(now), [], "a tick alone does not propose it");
    assert_eq!(members(&proposed(&replicas.on(0).handle_broker_changes(now))), [0, 1, 2]);
    assert_eq!(replicas.on(0).handle_broker_changes(now), [], "the change is pending");
}

#[test]
fn a_lagging_follower_is_not_proposed_when_unfenced() {
    let mut replicas = Replicas::new(3, plain(2));
    replicas.elect(0, 1, 1, &[0, 1]);
    replicas.registered.change(2, |status| status.fenced = true);
    replicas.round(2);
    replicas.append(0, 1);
    replicas.pass(LAG + 1);
    replicas.registered.change(2, |status| status.fenced = false);
    replicas.catch_up(1);
    let now = replicas.now;
    assert_eq!(replicas.on(0).handle_broker_changes(now), []);
}

/// Whether the read quorum is met with these confirmations, for this number of replicas, minimum and ISR.
fn is_met(replicas: i32, min: i32, in_sync: &[i32], confirming: &[i32]) -> bool {
    let mut cluster = Replicas::new(replicas, plain(min));
    cluster.elect(0, 1, 1, in_sync);
    let quorum = cluster.on(0).read_quorum(Some(1)).expect("the leader");
    assert_eq!(quorum.followers, (1..replicas).map(id).collect::<Vec<_>>());
    quorum.is_met(|broker| confirming.contains(&broker.0))
}

#[test]
fn a_read_quorum_is_all_possible_leaders_or_enough_replicas_to_prevent_commits() {
    let all = &[0, 1, 2][..];
    // Two replicas commit: any other one keeps the third from committing.
    assert!(!is_met(3, 2, all, &[]));
    assert!(is_met(3, 2, all, &[1]) && is_met(3, 2, all, &[2]));
    assert!(is_met(3, 2, &[0, 1], &[2]), "in sync or not");
    // With an ISR below the minimum, there may be eligible leader replicas outside of it.
    assert!(!is_met(3, 2, &[0], &[]));
    assert!(is_met(3, 2, &[0], &[1]));
    // One replica commits alone: all members of the ISR have to confirm, and no others.
    assert!(!is_met(3, 1, all, &[1]) && is_met(3, 1, all, &[1, 2]));
    assert!(!is_met(3, 1, &[0, 1], &[2]) && is_met(3, 1, &[0, 1], &[1]));
    assert!(is_met(3, 1, &[0], &[]));
    assert!(!is_met(2, 1, &[0, 1], &[]) && is_met(2, 1, &[0, 1], &[1]));
    // No record can be committed without this leader.
    assert!(is_met(2, 2, &[0, 1], &[]) && is_met(3, 3, all, &[]) && is_met(1, 1, &[0], &[]));
    assert!(!is_met(5, 2, &[0, 1, 2, 3, 4], &[1, 2]) && is_met(5, 2, &[0, 1, 2, 3, 4], &[1, 2, 3]));
}

#[test]
fn a_joining_replica_belongs_to_the_read_quorum() {
    let mut replicas = Replicas::new(3, plain(1));
    replicas.elect(0, 1, 1, &[0]);
    assert!(replicas.on(0).read_quorum(Some(1)).expect("the leader").is_met(|_| false));
    proposed(&replicas.round(1).leader_effects);
    let quorum = replicas.on(0).read_quorum(Some(1)).expect("the leader");
    assert!(!quorum.is_met(|_| false) && quorum.is_met(|broker| broker == id(1)));
    assert!(matches!(replicas.on(0).read_quorum(Some(2)), Err(LeadershipError::Unknown { .. })));
    assert!(matches!(replicas.on(1).read_quorum(None), Err(LeadershipError::NotLeader)));
}
