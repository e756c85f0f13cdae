// SPDX-License-Identifier: Apache-2.0
//! The timeouts of a hand-over, and the batches that wait during its pause. The exhaustive search checks that it loses nothing.

use odradek_partition::{
    Acks, HandOverOutcome, HandOverProposal, HandOverRequest, IsrChangeOutcome, Leadership, PartitionEffect,
    ProduceOutcome, WaitToken,
};

use crate::harness::{NOW, Replicas, batch, id, plain, proposed, sequenced};

/// Broker 0 leads with one record, which no follower has, and is asked to hand over.
fn requested(successors: &[i32], is_required: bool) -> Replicas {
    let mut replicas = Replicas::new(3, plain(2));
    replicas.elect(0, 1, 1, &[0, 1, 2]);
    replicas.append(0, 1);
    assert!(request(&mut replicas, 2, successors, is_required).contains(&PartitionEffect::HandOverBegan));
    replicas
}

fn request(
    replicas: &mut Replicas,
    partition_epoch: i32,
    successors: &[i32],
    is_required: bool,
) -> Vec<PartitionEffect> {
    let request = HandOverRequest { successors: successors.iter().copied().map(id).collect(), is_required };
    let known = replicas.on(0).leadership().expect("leads").clone();
    let now = replicas.now;
    replicas
        .on(0)
        .become_leader(Leadership { partition_epoch, hand_over: Some(Box::new(request)), ..known }, now)
        .expect("leads")
}

/// Broker 1 comes close enough for the pause to begin, but lacks the last record.
fn pause(replicas: &mut Replicas) {
    replicas.round(1);
    replicas.append(0, 1);
    replicas.round(1);
}

/// Lets time pass. A fetch of broker 2 tells the leader, so that it does not shrink the ISR, as a tick would.
fn after(replicas: &mut Replicas, ms: i64) -> Vec<PartitionEffect> {
    replicas.catch_up(2);
    replicas.pass(ms);
    replicas.round(2).leader_effects
}

/// How the hand-over has ended, and whether it had paused.
fn end(effects: &[PartitionEffect]) -> Option<(HandOverOutcome, bool)> {
    effects.iter().find_map(|effect| match effect {
        PartitionEffect::HandOverEnded(end) => Some((end.outcome, end.paused_at.is_some())),
        _ => None,
    })
}

#[test]
fn a_successor_that_hangs_from_the_start_causes_no_pause() {
    let mut replicas = requested(&[1], false);
    assert_eq!(end(&after(&mut replicas, 2_999)), None);
    replicas.append(0, 1);
    let effects = after(&mut replicas, 1);
    assert_eq!(end(&effects), Some((HandOverOutcome::Cancelled, false)));
    assert_eq!(proposed(&effects).hand_over, Some(HandOverProposal::Cancel));
}

#[test]
fn a_successor_that_hangs_later_causes_one_pause_and_the_held_batches_are_written() {
    let mut replicas = requested(&[1], false);
    pause(&mut replicas);
    for sequence in 0..2 {
        replicas
            .on(0)
            .enqueue(WaitToken(sequence as u64), sequenced(sequence), Acks::Leader, None, NOW)
            .expect("queued");
    }
    assert!(replicas.on(0).next_write().is_none());
    assert_eq!(end(&after(&mut replicas, 1_000)), Some((HandOverOutcome::Cancelled, true)));
    let job = replicas.on(0).next_write().expect("the pause has ended");
    replicas.on(0).complete_write(job.run());
    assert_eq!(replicas.end(0), 4);
    // Another change of the partition overtakes the cancellation, and the successor returns.
    assert_eq!(proposed(&request(&mut replicas, 3, &[1], false)).hand_over, Some(HandOverProposal::Cancel));
    replicas.catch_up(1);
    replicas.append(0, 1);
}

#[test]
fn a_required_hand_over_goes_to_another_successor_and_in_the_end_to_the_most_advanced_one() {
    for (lacks_a_record, outcome) in [(false, HandOverOutcome::Done), (true, HandOverOutcome::Forced)] {
        let mut replicas = requested(&[1, 2], true);
        replicas.catch_up(2);
        if lacks_a_record {
            replicas.append(0, 1);
        }
        let stale = replicas.plan(2);
        let fetch = replicas.request(2, &stale);
        replicas.pass(3_000);
        let mut effects = replicas.serve(0, &fetch).expect("served").1;
        replicas.pass(1_000);
        effects.extend(replicas.serve(0, &fetch).expect("served").1);
        assert_eq!(proposed(&effects).hand_over, Some(HandOverProposal::Complete(id(2))));
        assert_eq!(end(&replicas.become_follower(0, 2, 2, 3)), Some((outcome, true)));
    }
}

#[test]
fn a_leader_without_a_response_of_the_controller_stays_paused_and_refuses_clients() {
    let mut replicas = requested(&[1], false);
    pause(&mut replicas);
    let change = proposed(&replicas.round(1).leader_effects);
    let (client, coordinator) = (WaitToken(1), WaitToken(2));
    replicas.on(0).enqueue(client, sequenced(0), Acks::All, None, NOW).expect("queued");
    replicas.on(0).enqueue(coordinator, batch(1), Acks::All, Some(1), NOW).expect("queued");
    assert_eq!(
        proposed(&replicas.on(0).handle_isr_outcome(&change, IsrChangeOutcome::Retry)).hand_over,
        change.hand_over
    );
    let refusal = |token| PartitionEffect::WakeProduce { token, outcome: ProduceOutcome::NotLeader };
    let effects = after(&mut replicas, 60_000);
    assert!(effects.contains(&refusal(client)) && !effects.contains(&refusal(coordinator)));
    assert!(replicas.on(0).next_write().is_none());
    assert!(replicas.become_follower(0, 1, 2, 3).contains(&refusal(coordinator)));
}
