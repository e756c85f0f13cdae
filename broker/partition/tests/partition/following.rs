// SPDX-License-Identifier: Apache-2.0
//! The follower: replication, truncation by leader epoch, restarts from another offset, and all faults of the
//! leader, the network and the local disk.

use crate::harness::{NOW, Replicas, plain, sequenced};
use bytes::Bytes;
use odradek_disk::{DiskOperation, Fault, Outage, Resource, Shortage};
use odradek_model::ProducerIdAndEpoch;
use odradek_partition::{
    Acks, AppendError, FollowError, FollowerStep, Isolation, IsrChangeOutcome, LeaderFetchResponse, LeaderOffsets,
    LeadershipError, PartitionEffect, PartitionSettings, ProduceOutcome, WaitToken, Waiting,
};
use odradek_records::{BatchBuilder, BatchOptions};

const READ: Isolation = Isolation::ReadUncommitted;

/// A batch as a leader has stored it.
fn stored(base_offset: i64, records: usize, leader_epoch: i32) -> Vec<u8> {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    for _ in 0..records {
        builder.append(NOW, None, Some(b"stored"), &[]);
    }
    let mut batch = builder.build_validated();
    batch.assign(base_offset, leader_epoch, None);
    batch.to_vec()
}

fn response(records: Vec<u8>, high_watermark: i64) -> LeaderFetchResponse {
    LeaderFetchResponse::Records { records: Bytes::from(records), high_watermark, log_start_offset: 0 }
}

#[test]
fn a_follower_appends_and_adopts_the_watermarks() {
    let mut replicas = Replicas::new(2, plain(1));
    replicas.elect(0, 3, 1, &[0]);
    for records in [1, 4, 2] {
        replicas.append(0, records);
    }
    let plan = replicas.plan(1);
    assert_eq!((plan.fetch_offset, plan.last_fetched_epoch, plan.log_start_offset), (0, None, 0));
    replicas.catch_up(1);
    assert_eq!((replicas.end(1), replicas.high_watermark(1)), (7, 7));
    let plan = replicas.plan(1);
    assert_eq!((plan.fetch_offset, plan.last_fetched_epoch), (7, Some(3)));
    // The high watermark is the leader's, but never above the follower's log end.
    replicas.on(1).handle_fetch_response(&plan, response(stored(7, 1, 3), 100), NOW).1.expect("applied");
    assert_eq!((replicas.end(1), replicas.high_watermark(1)), (8, 8));
    // It does not fall with a new leader that does not know it yet.
    let plan = replicas.plan(1);
    replicas.on(1).handle_fetch_response(&plan, response(Vec::new(), 2), NOW).1.expect("applied");
    assert_eq!(replicas.high_watermark(1), 8);
    let late = LeaderFetchResponse::Records { records: Bytes::new(), high_watermark: 8, log_start_offset: 5 };
    let plan = replicas.plan(1);
    replicas.on(1).handle_fetch_response(&plan, late, NOW).1.expect("applied");
    assert_eq!(replicas.on(1).log_start_offset(), 5, "and the log start");
}

/// After a loss of power a broker can lead with an empty log, until it has applied the metadata with its successor.
#[test]
fn an_epoch_without_records_does_not_stop_a_follower() {
    let mut replicas = Replicas::new(2, plain(1));
    for epoch in [0, 3] {
        replicas.elect(0, epoch, epoch + 1, &[0]);
        replicas.append(0, 2);
        replicas.catch_up(1);
    }
    replicas.each[0].disk.restart(Outage::PowerLossOfAllUnsynced);
    replicas.restart(0, 0);
    assert_eq!(replicas.end(0), 0, "the records were not fsynced");
    replicas.become_leader(0, 3, 4, &[0]);
    replicas.elect(1, 4, 5, &[1]);
    replicas.catch_up(0);
    assert_eq!(replicas.end(0), 4);
}

#[test]
fn consumers_read_from_a_follower_up_to_its_own_high_watermark() {
    let mut replicas = Replicas::new(2, plain(2));
    replicas.elect(0, 1, 1, &[0, 1]);
    replicas.append(0, 2);
    replicas.round(1);
    assert!(matches!(replicas.on(1).view(Some(1)), Err(LeadershipError::NotLeader)));
    let view = replicas.on(1).replica_view(Some(1)).expect("a replica");
    assert_eq!((view.log_end_offset(), view.visible_end(READ)), (2, 0));
    assert!(view.read_local(1, 1_000, READ, true).expect("nothing visible yet").records.is_empty());
    assert!(matches!(replicas.on(1).replica_view(Some(2)), Err(LeadershipError::Unknown { .. })));
    assert_eq!(replicas.on(1).wait_fetch(WaitToken(1), 0, 0, 150, READ), Ok(Waiting::Registered));
    assert_eq!(replicas.round(1).follower_effects, [PartitionEffect::WakeFetch(WaitToken(1))]);
    let view = replicas.on(1).replica_view(Some(1)).expect("a replica");
    assert!(!view.read_local(1, 1_000, READ, true).expect("visible").records.is_empty());
    // The follower becomes leader: waiting fetches look again.
    assert_eq!(replicas.on(1).wait_fetch(WaitToken(2), 2, 2, 1, READ), Ok(Waiting::Registered));
    assert_eq!(replicas.become_leader(1, 2, 2, &[1, 0]), [PartitionEffect::WakeFetch(WaitToken(2))]);
}

#[test]
fn diverging_logs_are_truncated_epoch_by_epoch_until_they_agree() {
    // Replicas 0 and 1 lead alternately and alone, so that their logs diverge in several epochs after the common
    // records.
    let mut replicas = Replicas::new(2, plain(1));
    replicas.elect(0, 1, 1, &[0]);
    for _ in 0..3 {
        replicas.append(0, 2);
    }
    replicas.catch_up(1);
    replicas.become_leader(0, 2, 2, &[0]);
    replicas.append(0, 3);
    replicas.become_leader(1, 3, 3, &[1]);
    replicas.append(1, 1);
    replicas.become_leader(0, 4, 4, &[0]);
    replicas.append(0, 1);
    replicas.append(0, 1);
    replicas.become_leader(1, 5, 5, &[1]);
    replicas.append(1, 5);
    assert_eq!((replicas.end(0), replicas.end(1), replicas.high_watermark(0)), (11, 12, 11));
    // An unclean election: records that only replica 0 has are lost, although they are below its high watermark.
    replicas.become_follower(0, 1, 5, 5);
    let rounds = replicas.catch_up(0);
    assert!(rounds > 3, "one epoch after another");
    assert_eq!(replicas.batches(0), [(2, 1), (4, 1), (6, 1), (7, 3), (12, 5)]);
    assert_eq!(replicas.high_watermark(0), 12);
}

#[test]
fn an_empty_epoch_that_the_leader_does_not_know_is_removed() {
    let mut replicas = Replicas::new(2, plain(2));
    replicas.elect(0, 1, 1, &[0, 1]);
    replicas.append(0, 1);
    replicas.catch_up(1);
    replicas.append(0, 1);
    // Replica 1 leads for a short time without appends. Replica 0 has one more record and leads again.
    replicas.become_leader(1, 2, 2, &[0, 1]);
    replicas.become_leader(0, 3, 3, &[0, 1]);
    replicas.become_follower(1, 0, 3, 3);
    assert_eq!(replicas.plan(1).last_fetched_epoch, Some(2));
    let round = replicas.round(1);
    round.result.expect("the empty epoch is removed");
    assert_eq!((round.follower_effects.len(), replicas.end(1)), (0, 1), "no record is truncated");
    assert_eq!(replicas.plan(1).last_fetched_epoch, Some(1));
    replicas.catch_up(1);
    assert_eq!(replicas.end(1), 2);
}

#[test]
fn a_restarted_follower_keeps_records_above_its_high_watermark() {
    let mut replicas = Replicas::new(2, plain(1));
    replicas.elect(0, 1, 1, &[0, 1]);
    replicas.append(0, 3);
    replicas.catch_up(1);
    replicas.restart(1, 0);
    replicas.become_follower(1, 0, 1, 1);
    assert_eq!((replicas.end(1), replicas.high_watermark(1)), (3, 0));
    // Elected before it could fetch: it has all acknowledged records.
    replicas.elect(1, 2, 2, &[1]);
    assert_eq!(replicas.high_watermark(1), 3);
}

#[test]
fn a_follower_out_of_range_truncates_or_restarts_its_log() {
    let mut replicas = Replicas::new(2, plain(1));
    replicas.elect(0, 1, 1, &[0]);
    replicas.append(0, 1);
    replicas.catch_up(1);
    // The follower is fenced for a long time.
    replicas.registered.change(1, |status| status.fenced = true);
    for _ in 0..20 {
        replicas.append(0, 3);
    }
    let change = replicas.on(0).pending_isr_change().cloned().expect("the follower was joining");
    replicas.on(0).handle_isr_outcome(&change, IsrChangeOutcome::Refused);
    replicas.delete_records(0, 40);
    replicas.round(1).result.expect("out of range");
    let round = replicas.round(1);
    assert!(matches!(round.step, FollowerStep::ListOffsets(_)));
    assert_eq!(round.follower_effects, [PartitionEffect::Checkpoint]);
    // A kill during the deletion may leave any part of the log, so the checkpoints have no offset of it.
    assert_eq!((replicas.end(1), replicas.on(1).checkpointed_high_watermark()), (1, 0));
    replicas.on(1).complete_checkpoint();
    replicas.round(1).result.expect("out of range");
    assert_eq!(replicas.round(1).follower_effects, [PartitionEffect::Checkpoint]);
    assert_eq!((replicas.on(1).log_start_offset(), replicas.end(1), replicas.high_watermark(1)), (40, 40, 40));
    replicas.catch_up(1);
    assert_eq!((replicas.on(1).log_start_offset(), replicas.end(1)), (40, 61));
    // The leader has fewer records and no epochs, since its log was restarted: the follower truncates to the
    // leader's end.
    let mut replicas = Replicas::new(2, plain(1));
    replicas.become_leader(1, 1, 1, &[1]);
    replicas.append(1, 4);
    replicas.become_leader(0, 2, 2, &[0]);
    replicas.become_follower(1, 0, 2, 2);
    let plan = replicas.plan(1);
    replicas.on(1).handle_fetch_response(&plan, LeaderFetchResponse::OutOfRange, NOW).1.expect("accepted");
    assert_eq!(replicas.round(1).follower_effects, [PartitionEffect::Checkpoint]);
    // A restart after the truncation must not miss the records, so the checkpoints have the new end before it.
    assert_eq!((replicas.end(1), replicas.on(1).checkpointed_high_watermark()), (4, 0));
    replicas.catch_up(1);
    assert_eq!(replicas.end(1), 0);
}

#[test]
fn a_log_that_starts_within_a_batch_is_replicated_from_that_batch_on() {
    let mut replicas = Replicas::new(2, plain(1));
    replicas.elect(0, 1, 1, &[0]);
    replicas.append(0, 10);
    replicas.append(0, 1);
    replicas.delete_records(0, 4);
    replicas.round(1).result.expect("out of range");
    replicas.round(1).result.expect("restarts at 4");
    assert_eq!(replicas.end(1), 4);
    replicas.catch_up(1);
    assert_eq!((replicas.on(1).log_start_offset(), replicas.end(1), replicas.high_watermark(1)), (4, 11, 11));
}

#[test]
fn a_diverging_tail_below_the_leaders_log_start_does_not_return_after_a_restart() {
    let mut replicas = Replicas::new(2, plain(1));
    // Four records that both replicas have, then ten that only the follower has.
    replicas.elect(1, 1, 1, &[1]);
    replicas.append(1, 4);
    replicas.catch_up(0);
    for _ in 0..10 {
        replicas.append(1, 1);
    }
    replicas.become_leader(0, 2, 2, &[0]);
    replicas.append(0, 5);
    replicas.append(0, 5);
    replicas.delete_records(0, 9);
    replicas.become_follower(1, 0, 2, 2);
    // The leader no longer has epoch 1. It knows only that the epoch ended at or before its log start.
    assert_eq!(replicas.round(1).follower_effects, [PartitionEffect::Checkpoint]);
    assert_eq!((replicas.on(1).log_start_offset(), replicas.end(1)), (0, 9));
    replicas.on(1).complete_checkpoint();
    // The records up to there may differ from those that the leader had.
    assert_eq!(replicas.round(1).follower_effects, [PartitionEffect::Checkpoint]);
    assert_eq!((replicas.end(1), replicas.on(1).checkpointed_high_watermark()), (9, 0));
    replicas.on(1).complete_checkpoint();
    let round = replicas.round(1);
    assert_eq!((replicas.on(1).log_start_offset(), replicas.end(1)), (9, 14));
    assert_eq!(round.follower_effects, [PartitionEffect::Checkpoint], "{round:?}");
    assert_eq!(replicas.on(1).next_step(), FollowerStep::AwaitCheckpoint);
    replicas.catch_up(1);
    // From now on the logs agree, and replication does not wait for the checkpoint of the log start.
    replicas.append(0, 3);
    replicas.catch_up(1);
    replicas.delete_records(0, 16);
    replicas.append(0, 1);
    replicas.round(1).result.expect("applied");
    assert_eq!((replicas.on(1).log_start_offset(), replicas.plan(1).fetch_offset), (16, 18));
}

/// Replica 0 leads, and replica 1 is in sync. Both have ten batches in two segments.
fn with_ten_batches() -> Replicas {
    let mut replicas = Replicas::new(2, plain(1));
    replicas.elect(0, 1, 1, &[0, 1]);
    for _ in 0..10 {
        replicas.append(0, 1);
    }
    replicas.catch_up(1);
    replicas
}

#[test]
fn a_follower_reports_a_log_start_only_once_it_is_stored() {
    let mut replicas = with_ten_batches();
    let delete = |replicas: &mut Replicas, offset| {
        replicas.delete_records(0, offset);
        replicas.append(0, 1);
        replicas.round(1).follower_effects.contains(&PartitionEffect::Checkpoint)
    };
    assert!(delete(&mut replicas, 2));
    assert_eq!((replicas.on(1).log_start_offset(), replicas.plan(1).log_start_offset), (2, 0));
    let ticket = replicas.on(1).start_checkpoint();
    assert!(!delete(&mut replicas, 5), "one request at a time");
    assert_eq!(replicas.on(1).finish_checkpoint(ticket), Some(PartitionEffect::Checkpoint));
    assert_eq!(replicas.plan(1).log_start_offset, 2);
    // Without records the follower waits, unless the checkpoint fails.
    replicas.round(1).result.expect("applied");
    assert_eq!(replicas.on(1).next_step(), FollowerStep::AwaitCheckpoint);
    replicas.on(1).postpone_checkpoint();
    assert_eq!(replicas.plan(1).log_start_offset, 2);
    replicas.on(1).complete_checkpoint();
    assert_eq!(replicas.plan(1).log_start_offset, 5);
}

#[test]
fn the_checkpoint_of_a_log_start_does_not_count_for_a_later_truncation() {
    let mut replicas = with_ten_batches();
    replicas.delete_records(0, 2);
    replicas.append(0, 1);
    replicas.round(1).result.expect("applied");
    let ticket = replicas.on(1).start_checkpoint();
    let plan = replicas.plan(1);
    let diverging = LeaderFetchResponse::Diverging { epoch: 1, end_offset: 4 };
    assert!(replicas.on(1).handle_fetch_response(&plan, diverging, NOW).0.contains(&PartitionEffect::Checkpoint));
    assert_eq!(replicas.on(1).finish_checkpoint(ticket), None);
    assert_eq!(replicas.on(1).next_step(), FollowerStep::AwaitCheckpoint);
}

#[test]
fn a_full_follower_frees_what_the_leader_has_deleted() {
    // Up to a sealed segment, up to the follower's end, and beyond it.
    for (offset, start) in [(9, 9), (10, 10), (11, 10)] {
        let mut replicas = with_ten_batches();
        replicas.become_leader(0, 1, 2, &[0]);
        replicas.registered.change(1, |status| status.fenced = true);
        replicas.append(0, 1);
        replicas.append(0, 1);
        replicas.pass(2 * crate::harness::LAG);
        let now = replicas.now;
        replicas.on(0).tick(now);
        replicas.each[1].disk.set_capacity(Some(0));
        let before = replicas.on(1).size_bytes();
        replicas.delete_records(0, offset);
        while replicas.on(1).log_start_offset() == 0 {
            let round = replicas.round(1);
            assert!(round.result.is_ok() || replicas.on(1).log_start_offset() > 0, "{round:?}");
        }
        assert_eq!(replicas.on(1).log_start_offset(), start);
        let left = replicas.on(1).size_bytes();
        assert!(left < before / 2 && (left == 0) == (start == 10), "{left} of {before} bytes");
        replicas.each[1].disk.set_capacity(None);
        replicas.catch_up(1);
    }
}

#[test]
fn a_follower_with_uncommitted_records_below_the_leaders_log_start_joins_only_without_them() {
    assert!(!joins_with_old_records(Replicas::new(2, plain(1))), "it may be elected before it applies the response");
    #[cfg(feature = "planted-bugs")]
    {
        let mut replicas = Replicas::new(2, plain(1));
        replicas.on(0).plant(odradek_partition::PlantedBug::JoinBelowLogStart);
        assert!(joins_with_old_records(replicas));
    }
}

/// Whether the follower still has records or producer state below the leader's log start when it is proposed for the ISR.
fn joins_with_old_records(mut replicas: Replicas) -> bool {
    replicas.elect(1, 1, 1, &[1, 0]);
    replicas.append(1, 4);
    replicas.catch_up(0);
    replicas.on(1).append(sequenced(0), Acks::Leader, None, NOW).expect("appended");
    // The next leader has another record at that offset, and deletes it. Both logs end at 5.
    replicas.become_leader(0, 2, 2, &[0]);
    replicas.append(0, 1);
    replicas.delete_records(0, 5);
    replicas.become_follower(1, 0, 2, 2);
    let joined = (0..10).find_map(|_| {
        let has_old_records = replicas.on(1).producer_count() > 0 || replicas.on(1).log_start_offset() < 5;
        replicas.round(1).result.expect("applied");
        replicas.on(0).pending_isr_change().map(|_| has_old_records)
    });
    joined.expect("it joins")
}

#[test]
fn a_batch_that_was_never_committed_is_no_duplicate_after_the_leader_has_deleted_its_offset() {
    let mut replicas = Replicas::new(2, plain(1));
    replicas.elect(1, 1, 1, &[1, 0]);
    replicas.append(1, 4);
    replicas.catch_up(0);
    // Only the old leader has this batch.
    let (appended, _) = replicas.on(1).append(sequenced(0), Acks::Leader, None, NOW).expect("appended");
    assert_eq!((appended.base_offset, replicas.high_watermark(1)), (4, 4));
    for _ in 0..9 {
        replicas.append(1, 1);
    }
    replicas.become_leader(0, 2, 2, &[0]);
    replicas.append(0, 5);
    replicas.append(0, 5);
    replicas.delete_records(0, 9);
    replicas.become_follower(1, 0, 2, 2);
    replicas.catch_up(1);
    assert_eq!((replicas.on(1).log_start_offset(), replicas.end(1)), (9, 14));
    // Elected again, it gets the producer's retry.
    replicas.become_leader(1, 3, 3, &[1]);
    let (appended, _) = replicas.on(1).append(sequenced(0), Acks::Leader, None, NOW).expect("appended");
    assert_eq!((appended.base_offset, appended.duplicate), (14, false));
}

#[test]
fn nothing_is_appended_between_a_truncation_and_its_checkpoint() {
    let mut replicas = Replicas::new(2, plain(1));
    replicas.become_leader(1, 1, 1, &[1]);
    replicas.append(1, 4);
    replicas.elect(0, 2, 2, &[0]);
    assert_eq!(replicas.round(1).follower_effects, [PartitionEffect::Checkpoint]);
    assert_eq!(replicas.on(1).next_step(), FollowerStep::AwaitCheckpoint);
    // Elected meanwhile: it appends nothing yet either, and requests the checkpoint again.
    assert_eq!(replicas.become_leader(1, 3, 3, &[1])[0], PartitionEffect::Checkpoint);
    let refused = replicas.on(1).append(crate::harness::batch(1), Acks::Leader, None, NOW).expect_err("not yet");
    assert!(matches!(refused, AppendError::Leadership(LeadershipError::NotLeader)));
    replicas.on(1).complete_checkpoint();
    replicas.append(1, 1);
}

#[test]
fn checkpoints_respect_a_truncation_that_outlives_its_leader_epoch() {
    let mut replicas = Replicas::new(2, plain(1));
    replicas.elect(0, 1, 1, &[0, 1]);
    for _ in 0..3 {
        replicas.append(0, 1);
    }
    replicas.catch_up(1);
    assert_eq!(replicas.on(1).checkpointed_high_watermark(), 3);
    replicas.become_follower(1, 0, 2, 2);
    let diverging = || LeaderFetchResponse::Diverging { epoch: 1, end_offset: 1 };
    let plan = replicas.plan(1);
    let planned = replicas.on(1).handle_fetch_response(&plan, diverging(), NOW);
    assert_eq!(planned.0, [PartitionEffect::Checkpoint], "no checkpoint may have a higher offset");
    replicas.on(1).complete_checkpoint();
    let plan = replicas.plan(1);
    let truncation = replicas.on(1).start_fetch_response(&plan, diverging()).expect("valid").expect("a truncation");
    replicas.become_follower(1, 0, 3, 3);
    assert_eq!(replicas.on(1).checkpointed_high_watermark(), 1);
    replicas.on(1).complete_response(truncation.run(NOW)).1.expect("truncated");
    assert_eq!((replicas.end(1), replicas.on(1).checkpointed_high_watermark()), (1, 1));
}

#[test]
fn checkpoints_respect_the_batch_that_a_truncation_removes() {
    let mut replicas = Replicas::new(2, plain(1));
    replicas.elect(0, 1, 1, &[0, 1]);
    replicas.append(0, 3);
    replicas.catch_up(1);
    replicas.become_follower(1, 0, 2, 2);
    let plan = replicas.plan(1);
    let diverging = LeaderFetchResponse::Diverging { epoch: 1, end_offset: 2 };
    replicas.on(1).handle_fetch_response(&plan, diverging, NOW).1.expect("planned");
    assert_eq!(replicas.on(1).checkpointed_high_watermark(), 0, "the log will end before the batch");
}

#[test]
fn late_responses_are_ignored() {
    let mut replicas = Replicas::new(2, plain(1));
    replicas.elect(0, 1, 1, &[0, 1]);
    let first = replicas.plan(1);
    let second = replicas.plan(1);
    assert_eq!(replicas.on(1).handle_fetch_response(&first, response(stored(0, 1, 1), 1), NOW).0, []);
    assert_eq!(replicas.end(1), 0);
    replicas.on(1).handle_fetch_response(&second, response(stored(0, 1, 1), 1), NOW).1.expect("applied");
    assert_eq!(replicas.end(1), 1);
    // A repeated response is ignored, and so is one from an earlier leader epoch.
    let third = replicas.plan(1);
    replicas
        .on(1)
        .handle_fetch_response(&second, LeaderFetchResponse::Diverging { epoch: 0, end_offset: 0 }, NOW)
        .1
        .expect("ignored");
    replicas.become_follower(1, 0, 2, 2);
    replicas.on(1).handle_fetch_response(&third, response(stored(1, 1, 1), 2), NOW).1.expect("ignored");
    assert_eq!((replicas.end(1), replicas.high_watermark(1)), (1, 1));
    // The leader has a newer epoch: the follower waits for metadata.
    let plan = replicas.plan(1);
    replicas.on(1).handle_fetch_response(&plan, LeaderFetchResponse::Fenced, NOW).1.expect("accepted");
    assert_eq!(replicas.on(1).next_step(), FollowerStep::Nothing);
    replicas.become_follower(1, 0, 2, 3);
    assert_eq!(replicas.on(1).next_step(), FollowerStep::Nothing, "the leader epoch is the same");
    replicas.become_follower(1, 0, 3, 4);
    replicas.plan(1);
}

#[test]
fn batches_of_a_later_leader_epoch_are_not_appended() {
    let mut replicas = Replicas::new(2, plain(1));
    replicas.elect(0, 1, 1, &[0, 1]);
    let plan = replicas.plan(1);
    // KAFKA-18723: the leader lost its leadership while it responded, and read what the next leader wrote.
    let sent = [stored(0, 2, 1), stored(2, 1, 2)].concat();
    replicas.on(1).handle_fetch_response(&plan, response(sent, 3), NOW).1.expect("the valid batches");
    assert_eq!((replicas.end(1), replicas.high_watermark(1)), (2, 2));
}

#[test]
fn corrupt_batches_are_refused_and_fetched_again() {
    let flipped = |mut bytes: Vec<u8>| {
        let last = bytes.len() - 1;
        bytes[last] ^= 1;
        bytes
    };
    for (what, sent, kept) in [
        ("a flipped bit", [stored(0, 2, 1), flipped(stored(2, 1, 1))].concat(), 2),
        ("an epoch that falls", [stored(0, 2, 1), stored(2, 1, 0)].concat(), 2),
        ("no epoch", stored(0, 2, -1), 0),
        ("offsets that go back", [stored(0, 2, 1), stored(1, 1, 1)].concat(), 2),
        ("no batch at all", vec![0xff; 100], 0),
    ] {
        let mut replicas = Replicas::new(2, plain(1));
        replicas.elect(0, 1, 1, &[0, 1]);
        let plan = replicas.plan(1);
        let (_, result) = replicas.on(1).handle_fetch_response(&plan, response(sent, 3), NOW);
        assert!(matches!(result, Err(FollowError::Corrupt { .. })), "{what}: {result:?}");
        assert_eq!((replicas.end(1), replicas.high_watermark(1)), (kept, kept), "{what}");
        assert_eq!(replicas.plan(1).fetch_offset, kept, "{what}");
    }
    // An incomplete last batch is no damage.
    let mut replicas = Replicas::new(2, plain(1));
    replicas.elect(0, 1, 1, &[0, 1]);
    let plan = replicas.plan(1);
    let sent = [stored(0, 2, 1), stored(2, 9, 1)[..70].to_vec()].concat();
    replicas.on(1).handle_fetch_response(&plan, response(sent, 3), NOW).1.expect("the whole batch");
    assert_eq!(replicas.end(1), 2);
}

#[test]
fn invalid_responses_truncate_nothing() {
    let mut replicas = Replicas::new(2, plain(1));
    replicas.elect(0, 1, 1, &[0, 1]);
    replicas.append(0, 3);
    replicas.catch_up(1);
    for (epoch, end_offset) in [(-1, 0), (0, -1), (2, 0), (1, 3), (1, 99)] {
        let plan = replicas.plan(1);
        let (effects, result) =
            replicas.on(1).handle_fetch_response(&plan, LeaderFetchResponse::Diverging { epoch, end_offset }, NOW);
        assert!(
            matches!(result, Err(FollowError::InvalidResponse { .. })) && effects.is_empty(),
            "{epoch} {end_offset}"
        );
    }
    for (log_start, log_end) in [(-1, 3), (5, 4), (0, 9)] {
        let plan = replicas.plan(1);
        replicas.on(1).handle_fetch_response(&plan, LeaderFetchResponse::OutOfRange, NOW).1.expect("accepted");
        let FollowerStep::ListOffsets(plan) = replicas.on(1).next_step() else {
            panic!("expected a ListOffsets request")
        };
        let offsets = LeaderOffsets { log_start, start_epoch: None, log_end };
        let (_, result) = replicas.on(1).handle_offsets_response(&plan, offsets, NOW);
        assert!(matches!(result, Err(FollowError::InvalidResponse { .. })), "{log_start} {log_end}");
        // Requested again, and this time in range.
        if let FollowerStep::ListOffsets(plan) = replicas.on(1).next_step() {
            let offsets = LeaderOffsets { log_start: 0, start_epoch: None, log_end: 3 };
            let (_, result) = replicas.on(1).handle_offsets_response(&plan, offsets, NOW);
            assert!(matches!(result, Err(FollowError::InvalidResponse { .. })), "backs off before the next request");
        }
    }
    assert_eq!((replicas.end(1), replicas.high_watermark(1)), (3, 3));
}

#[test]
fn a_full_disk_is_retried_and_a_failed_one_closes_the_replica() {
    let mut replicas = Replicas::new(2, plain(1));
    replicas.elect(0, 1, 1, &[0, 1]);
    replicas.append(0, 1);
    replicas.catch_up(1);
    replicas.append(0, 5);
    replicas.each[1].disk.set_capacity(Some(0));
    let round = replicas.round(1);
    assert!(matches!(round.result, Err(FollowError::Storage(error)) if error.is_no_space()));
    replicas.each[1].disk.set_capacity(None);
    replicas.catch_up(1);
    replicas.append(0, 1);
    assert_eq!(replicas.on(1).wait_fetch(WaitToken(1), 6, 6, 1, READ), Ok(Waiting::Registered));
    let fault = Fault { operation: DiskOperation::Write, path_suffix: ".log".into(), after: 0, times: 1 };
    replicas.each[1].disk.inject(fault);
    let round = replicas.round(1);
    assert!(matches!(round.result, Err(FollowError::Storage(error)) if !error.is_no_space()));
    assert_eq!(round.follower_effects, [PartitionEffect::WakeFetch(WaitToken(1))]);
    assert_eq!(replicas.on(1).next_step(), FollowerStep::Nothing);
    assert!(matches!(replicas.on(1).replica_view(None), Err(LeadershipError::Closed)));
    assert!(replicas.become_leader(1, 2, 2, &[1]).is_empty(), "a closed replica does not lead");
    assert!(replicas.on(1).view(None).is_err());
    // Recovery at the restart finds the valid records, and the rest is fetched.
    replicas.restart(1, 0);
    replicas.become_follower(1, 0, 1, 1);
    replicas.catch_up(1);
}

#[test]
fn a_failed_truncation_closes_the_replica_even_if_the_disk_is_only_full() {
    let mut replicas = Replicas::new(2, plain(1));
    replicas.become_leader(1, 1, 1, &[1]);
    replicas.append(1, 4);
    replicas.elect(0, 2, 2, &[0]);
    assert_eq!(replicas.round(1).follower_effects, [PartitionEffect::Checkpoint]);
    replicas.on(1).complete_checkpoint();
    // A file system that copies on write needs space even to shorten a file.
    replicas.each[1].disk.set_shortage(Some(Shortage { resource: Resource::Space, after: 0, times: u64::MAX }));
    let round = replicas.round(1);
    assert!(matches!(round.result, Err(FollowError::Storage(_))));
    assert_eq!(replicas.on(1).next_step(), FollowerStep::Nothing, "memory and disk may differ");
    replicas.each[1].disk.set_shortage(None);
    replicas.restart(1, 0);
    replicas.become_follower(1, 0, 2, 2);
    replicas.catch_up(1);
}

#[test]
fn a_follower_continues_after_a_lack_of_open_files() {
    let mut replicas = Replicas::new(2, plain(1));
    replicas.elect(0, 1, 1, &[0]);
    replicas.append(0, 2);
    replicas.each[1].disk.set_shortage(Some(Shortage { resource: Resource::OpenFiles, after: 0, times: 1 }));
    assert!(matches!(replicas.round(1).result, Err(FollowError::Storage(_))));
    replicas.catch_up(1);
    assert_eq!(replicas.on(1).log_end_offset(), replicas.on(0).log_end_offset());
}

#[test]
fn with_flush_messages_1_a_follower_fetches_only_after_its_flush() {
    let mut replicas = Replicas::new(
        2,
        PartitionSettings { min_insync_replicas: 2, flush_messages: Some(1), unclean_leader_election: false },
    );
    replicas.elect(0, 1, 1, &[0, 1]);
    replicas.append(0, 2);
    let round = replicas.round(1);
    assert_eq!((round.follower_effects, replicas.end(1)), (vec![PartitionEffect::Flush], 2));
    assert_eq!(replicas.on(1).next_step(), FollowerStep::AwaitFlush);
    let job = replicas.on(1).start_flush().expect("unflushed records");
    let flushed = job.run();
    replicas.on(1).complete_flush(flushed);
    assert_eq!(replicas.plan(1).fetch_offset, 2);
    // The leader too counts only what it has flushed.
    replicas.round(1);
    assert_eq!(replicas.high_watermark(0), 0);
    let job = replicas.on(0).start_flush().expect("unflushed records");
    let flushed = job.run();
    replicas.on(0).complete_flush(flushed);
    assert_eq!(replicas.high_watermark(0), 2);
}

#[test]
fn a_leader_that_becomes_follower_wakes_all_requests() {
    let mut replicas = Replicas::new(2, plain(2));
    replicas.elect(0, 1, 1, &[0, 1]);
    replicas.append(0, 1);
    replicas.on(0).wait_produce(WaitToken(1), 1).expect("registered");
    replicas.on(0).wait_fetch(WaitToken(2), 0, 0, 1, READ).expect("registered");
    let outcome = ProduceOutcome::NotLeader;
    let expected =
        [PartitionEffect::WakeFetch(WaitToken(2)), PartitionEffect::WakeProduce { token: WaitToken(1), outcome }];
    assert_eq!(replicas.become_follower(0, 1, 2, 2), expected);
    assert_eq!(replicas.become_follower(0, 1, 2, 3), [], "the leader is the same");
}

/// Broker 1 has committed offsets up to 4. Broker 0 has only the first `kept` batches, and is elected in epoch 1.
fn after_unnoticed_loss(kept: usize, unclean_epoch: i32) -> Replicas {
    let mut replicas = Replicas::new(3, plain(1));
    replicas.unclean_epoch = Some(0);
    replicas.elect(2, 0, 0, &[2]);
    // Otherwise it would join the ISR, and hold back the high watermark.
    replicas.registered.change(0, |status| status.fenced = true);
    for batch in 1..=4 {
        replicas.append(2, 1);
        if batch <= kept {
            replicas.catch_up(0);
        }
    }
    replicas.catch_up(1);
    assert_eq!((replicas.end(0), replicas.high_watermark(1)), (kept as i64, 4));
    replicas.unclean_epoch = Some(unclean_epoch);
    replicas.elect(0, 1, 100, &[0]);
    replicas
}

#[test]
fn a_follower_keeps_committed_records_that_its_leader_has_lost() {
    for kept in [0, 1, 3] {
        let mut replicas = after_unnoticed_loss(kept, 0);
        // That holds even if the leader's log has become the longer one.
        for _ in 0..3 {
            replicas.append(0, 5);
            replicas.round(1).result.ok();
            let result = replicas.round(1).result;
            assert!(matches!(result, Err(FollowError::CommittedRecords(_))), "{kept}: {result:?}");
        }
        assert_eq!(replicas.on(1).refused_truncation().map(|refused| refused.offsets.clone()), Some(kept as i64..4));
        assert_eq!(replicas.end(1), 4);

        let settings = odradek_model::TopicSettings { unclean_leader_election: true, ..Default::default() };
        replicas.on(1).update_settings(&settings);
        replicas.catch_up(1);
        assert_eq!(replicas.batches(1), replicas.batches(0), "the administrator has given the records up");
        assert_eq!(replicas.on(1).refused_truncation(), None);
    }
}

#[test]
fn an_unclean_election_that_kept_the_records_does_not_excuse_their_later_loss() {
    for is_confirmed in [true, false] {
        let mut replicas = after_unnoticed_loss(1, 1);
        // Broker 2 has all records, and wins another unclean election. No record is written in its epoch.
        replicas.unclean_epoch = Some(2);
        replicas.elect(2, 2, 200, &[2]);
        if is_confirmed {
            replicas.round(1).result.expect("the logs are equal");
        }
        replicas.restart(1, 4);
        replicas.elect(0, 3, 300, &[0]);
        (0..4).for_each(|_| drop(replicas.round(1)));
        let outcome = (replicas.end(1), replicas.on(1).refused_truncation().is_some());
        assert_eq!(outcome, if is_confirmed { (4, true) } else { (1, false) });
        // As the winner of the election, broker 2 knows that it has kept the records.
        (0..4).for_each(|_| drop(replicas.round(2)));
        assert_eq!(replicas.end(2), 4);
    }
}

#[test]
fn the_winner_of_an_unclean_election_keeps_its_records_after_a_restart() {
    // The winner's high watermark may be below its log end, and a later unclean election may give its records up.
    for (high_watermark, unclean_epoch, end) in [(4, 2, 4), (3, 2, 4), (4, 3, 1)] {
        let mut replicas = after_unnoticed_loss(1, 1);
        replicas.unclean_epoch = Some(2);
        replicas.elect(2, 2, 200, &[2]);
        replicas.restart(2, high_watermark);
        replicas.unclean_epoch = Some(unclean_epoch);
        replicas.elect(0, 3, 300, &[0]);
        (0..4).for_each(|_| drop(replicas.round(2)));
        assert_eq!((replicas.end(2), replicas.on(2).refused_truncation().is_some()), (end, end == 4));
    }
}

#[test]
fn a_refusal_outlasts_an_election_and_the_deletion_of_its_offsets_on_the_leader() {
    // The follower's log ends at offset 4.
    for leader_start in [4, 5] {
        let mut replicas = after_unnoticed_loss(1, 0);
        replicas.append(0, 5);
        assert!(matches!(replicas.round(1).result, Err(FollowError::CommittedRecords(_))));
        drop(replicas.on(1).become_leaderless());
        replicas.elect(0, 2, 200, &[0]);
        assert!(replicas.on(1).refused_truncation().is_some());
        assert_eq!(replicas.on(1).confirmed_epoch(), Some(0));

        let plan = replicas.plan(1);
        let follower = replicas.on(1);
        let result = if leader_start == 4 {
            let records = stored(4, 1, 1).into();
            let response = LeaderFetchResponse::Records { records, high_watermark: 6, log_start_offset: 4 };
            follower.handle_fetch_response(&plan, response, NOW).1
        } else {
            follower.handle_fetch_response(&plan, LeaderFetchResponse::OutOfRange, NOW).1.expect("noted");
            let FollowerStep::ListOffsets(plan) = follower.next_step() else { panic!("it asks for the offsets") };
            follower
                .handle_offsets_response(&plan, LeaderOffsets { log_start: 5, log_end: 6, start_epoch: Some(1) }, NOW)
                .1
        };
        assert!(matches!(result, Err(FollowError::CommittedRecords(_))), "{leader_start}: {result:?}");
        assert_eq!(replicas.batches(1).len(), 4);
    }
}

#[test]
fn a_follower_gives_up_committed_records_after_an_unclean_election() {
    for kept in [0, 1, 3] {
        let mut replicas = after_unnoticed_loss(kept, 1);
        replicas.catch_up(1);
        assert_eq!(replicas.end(1), kept as i64);
    }
}

#[test]
fn an_append_that_overlaps_a_stop_does_not_prevent_a_clean_close() {
    let mut replicas = Replicas::new(2, plain(1));
    replicas.elect(0, 3, 1, &[0]);
    replicas.append(0, 1);
    replicas.catch_up(1);
    // The second call closes the files that were not used since the first, so the append has to open its segment.
    for _ in 0..2 {
        replicas.cache.close_idle_files(&|| false).expect("no fsync fails");
    }
    let plan = replicas.plan(1);
    let follower = replicas.on(1);
    let append = follower.start_fetch_response(&plan, response(stored(1, 1, 3), 1)).expect("valid").expect("an append");
    drop(follower.close());
    let result = follower.complete_response(append.run(NOW)).1;
    assert!(matches!(result, Err(FollowError::Storage(_))), "{result:?}");
    follower.close_log().expect("the log is intact");
    assert_eq!(follower.log_end_offset(), 1);
}

#[test]
fn a_new_leader_knows_the_producers_that_it_has_replicated() {
    let knows = |replicas: &mut Replicas, id| replicas.on(0).knows_producer(ProducerIdAndEpoch { id, epoch: 0 });
    let mut replicas = Replicas::new(2, plain(1));
    replicas.elect(1, 1, 1, &[1, 0]);
    replicas.on(1).append(sequenced(0), Acks::Leader, None, NOW).expect("appended");
    replicas.catch_up(0);
    assert!(matches!(knows(&mut replicas, 1), Err(LeadershipError::NotLeader)));
    replicas.become_leader(0, 2, 2, &[0]);
    assert_eq!([1, 2].map(|id| knows(&mut replicas, id).expect("it leads")), [Some(true), Some(false)]);
    let job = replicas.on(0).start_maintenance().expect("it is open");
    assert_eq!(knows(&mut replicas, 1).expect("it leads"), None);
    replicas.on(0).complete_maintenance(job);
}
