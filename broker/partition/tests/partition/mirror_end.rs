// SPDX-License-Identifier: Apache-2.0
//! The first leaders after the end of a mirror, which abort the source's transactions and forget its producers.

use odradek_disk::{DiskOperation, Fault};
use odradek_model::{LeaderEpoch, MirrorPhase, ProducerId, TopicSettings};
use odradek_partition::{Acks, AppendError, FollowerStep, LeaderFetchResponse, LeaderInput, RoleChange, WaitToken};
use odradek_records::{BatchBuilder, BatchOptions, Batches, MirroredBatches, ValidatedBatch};

use crate::harness::{NOW, Replicas, plain};

const ENDED_EPOCH: LeaderEpoch = 2;

fn first_batch(producer_id: ProducerId, transactional: bool) -> ValidatedBatch {
    let mut builder = BatchBuilder::new(BatchOptions { transactional, ..BatchOptions::idempotent(producer_id, 0, 0) });
    builder.append(NOW, None, None, &[]);
    builder.build_validated()
}

/// Both replicas have a batch of producer 1 at offset 0, and then one open transaction of each of the producers 2 and 3. The
/// mirror ends with the next election.
fn ending_mirror() -> Replicas {
    let mut replicas = Replicas::new(2, plain(1));
    replicas.input = LeaderInput::Mirror;
    replicas.elect(0, 1, 1, &[0, 1]);
    let mut records = Vec::new();
    for offset in 0..3 {
        let mut batch = first_batch(offset + 1, offset > 0);
        batch.assign(offset, 90, None);
        batch.write_to(&mut records);
    }
    let batches = MirroredBatches::from_response(&records, 3, 0, 1).expect("valid").expect("complete");
    let leader = replicas.on(0);
    leader.enqueue_mirrored(WaitToken(1), batches, NOW).expect("queued");
    let job = leader.next_write().expect("the batches are queued");
    leader.complete_write(job.run());
    replicas.catch_up(1);
    (replicas.input, replicas.ended_epoch) = (LeaderInput::Producers, Some(ENDED_EPOCH));
    replicas
}

fn aborted_producers(replicas: &mut Replicas, broker: i32) -> Vec<ProducerId> {
    let aborted = replicas.on(broker).reader().aborted_transactions(0, 10).expect("readable");
    aborted.iter().map(|aborted| aborted.producer_id).collect()
}

/// Whether a local producer's first batch is dropped, because the source had a producer with the same id.
fn is_taken_for_duplicate(replicas: &mut Replicas, broker: i32) -> bool {
    replicas.on(broker).append(first_batch(1, false), Acks::Leader, None, NOW).expect("accepted").0.duplicate
}

#[test]
fn the_first_leader_aborts_the_open_transactions_and_forgets_the_producers() {
    let mut replicas = ending_mirror();
    let position = replicas.on(0).mirror_position(1).expect("mirrors");
    assert_eq!((position.last_stable_offset, position.open_transactions, position.producers), (1, 2, 3));
    assert_eq!(replicas.on(0).oldest_transaction_timestamp(), None, "only the source ends these transactions");
    replicas.elect(0, ENDED_EPOCH, 2, &[0, 1]);
    replicas.on(0).mirror_position(ENDED_EPOCH).expect_err("the mirror has ended");
    replicas.catch_up(1);
    for broker in 0..2 {
        assert_eq!(aborted_producers(&mut replicas, broker), [2, 3]);
        assert_eq!(replicas.on(broker).producer_count(), 0);
    }
    assert_eq!(replicas.on(0).last_stable_offset(), 6);
    assert!(!is_taken_for_duplicate(&mut replicas, 0));
}

#[test]
fn later_leaders_keep_the_local_producers_and_their_transactions() {
    let mut replicas = ending_mirror();
    replicas.elect(0, ENDED_EPOCH, 2, &[0, 1]);
    replicas.elect(0, 3, 3, &[0, 1]);
    assert_eq!(replicas.end(0), 6, "a complete ending is not repeated");
    assert!(!is_taken_for_duplicate(&mut replicas, 0));
    replicas.elect(0, 4, 4, &[0, 1]);
    replicas.on(0).append(first_batch(2, true), Acks::Leader, None, NOW).expect("appended");
    replicas.catch_up(1);
    replicas.restart(1, 0);
    replicas.elect(1, 5, 5, &[1]);
    assert_eq!((replicas.end(1), replicas.on(1).last_stable_offset()), (8, 7));
    assert!(is_taken_for_duplicate(&mut replicas, 1), "the local producer's retry is recognised");
}

#[test]
fn the_next_leader_completes_an_ending_of_which_it_has_only_a_part() {
    for copied in 0..=3 {
        let mut replicas = ending_mirror();
        replicas.elect(0, ENDED_EPOCH, 2, &[0, 1]);
        let FollowerStep::Fetch(plan) = replicas.on(1).next_step() else { panic!("the follower fetches") };
        let request = replicas.request(1, &plan);
        let (mut response, _) = replicas.serve(0, &request).expect("served");
        let LeaderFetchResponse::Records { records, .. } = &mut response else { panic!("the logs agree") };
        let size = Batches::new(records).take(copied).map(|batch| batch.expect("whole").bytes.len()).sum();
        records.truncate(size);
        replicas.on(1).handle_fetch_response(&plan, response, NOW).1.expect("appended");
        replicas.restart(1, 0);
        replicas.elect(1, 3, 3, &[1]);
        assert_eq!((replicas.end(1), aborted_producers(&mut replicas, 1)), (6, vec![2, 3]), "{copied}");
        assert!(!is_taken_for_duplicate(&mut replicas, 1), "{copied}");
    }
}

#[test]
fn a_log_whose_batches_are_all_deleted_still_forgets_the_producers() {
    let mut replicas = ending_mirror();
    replicas.delete_records(0, 3);
    assert_eq!(replicas.on(0).producer_count(), 3);
    replicas.elect(0, ENDED_EPOCH, 2, &[0]);
    assert!(!is_taken_for_duplicate(&mut replicas, 0));
    assert_eq!(replicas.on(0).last_stable_offset(), 7);
}

#[test]
fn a_replica_that_cannot_append_the_ending_does_not_lead() {
    let mut replicas = ending_mirror();
    let fault = Fault { operation: DiskOperation::Write, path_suffix: ".log".into(), after: 0, times: 1 };
    replicas.each[0].disk.inject(fault);
    let (change, now) = (RoleChange::Leader(replicas.leadership(ENDED_EPOCH, 2, &[0])), replicas.now);
    let replica = replicas.on(0);
    replica.change_role(change.clone(), None, now).1.expect_err("the write fails");
    assert!(matches!(replica.append(first_batch(1, false), Acks::Leader, None, NOW), Err(AppendError::Leadership(_))));
    replica.change_role(change, None, now).1.expect("the retry succeeds");
    assert_eq!(aborted_producers(&mut replicas, 0), [2, 3]);
    assert!(!is_taken_for_duplicate(&mut replicas, 0));
}

#[test]
fn the_idle_producers_of_the_source_expire_after_a_minute() {
    for (mirror_phase, remaining) in [(MirrorPhase::Copying, 2), (MirrorPhase::CheckingLocal, 3)] {
        let mut replicas = ending_mirror();
        let leader = replicas.on(0);
        leader.update_settings(&TopicSettings { mirror_phase, ..TopicSettings::default() });
        leader.apply_retention(NOW + 60_000).expect("applied");
        assert_eq!(leader.producer_count(), remaining, "{mirror_phase:?}");
    }
}
