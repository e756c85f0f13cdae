// SPDX-License-Identifier: Apache-2.0
//! How a writer recognises lost records that return, and a restored log whose compared records have been deleted.
use std::ops::Range;

use odradek_capture::{Mode, Resume, State};

use crate::topic::{Entry, value};
use crate::world::{KINDS, Kind, NOW_MS, Running, World, settle};

/// Appends records in this epoch. Those of a restored log are usually later than the lost ones.
fn produce(world: &World, epoch: i32, count: usize, text: &str, delay_ms: i64) {
    world.topic.change(0, |log| log.epoch = epoch);
    (0..count).for_each(|_| world.topic.append(0, NOW_MS + delay_ms, Some(value(1, text))));
}

fn entries(world: &World) -> Vec<Entry> {
    world.topic.0.lock().logs[0].entries.clone()
}

/// Replaces the log with these records, on another broker or after a restart.
fn replace_log(world: &World, entries: &[Entry], epoch: i32) {
    world.topic.change(0, |log| (log.entries, log.epoch) = (entries.to_vec(), epoch));
    world.topic.0.lock().connection += 1;
}

/// Also ends the writer.
fn assert_stopped(writer: Running, advice: &str) {
    let status = writer.status();
    drop(writer);
    assert_eq!(status.state, State::Stopped, "{advice}");
    assert!(status.reason.as_ref().is_some_and(|reason| reason.contains(advice)), "{:?}", status.reason);
}

fn sorted<const N: usize>(ranges: [Range<i64>; N]) -> Vec<i64> {
    let mut offsets = Vec::from_iter(ranges.into_iter().flatten());
    offsets.sort_unstable();
    offsets
}

#[tokio::test(start_paused = true)]
async fn lost_records_that_return_get_no_second_row_after_one_decision() {
    // All of them return with two that were never read, or only the first epoch and the second one's first record.
    // The other leader may have written nothing.
    for (kind, returned, other) in [(KINDS[0], 10, 2), (KINDS[1], 10, 0), (KINDS[0], 5, 0), (KINDS[1], 4, 9)] {
        let mut world = World::new(kind);
        produce(&world, 0, 4, "a", 0);
        produce(&world, 1, 4, "a", 0);
        let writer = world.start();
        settle().await;
        produce(&world, 1, 2, "a", 0);
        let original = entries(&world);
        replace_log(&world, &original[..2], 2);
        produce(&world, 2, other, "b", 0);
        settle().await;
        drop(writer);

        replace_log(&world, &original[..returned], 3);
        produce(&world, 3, 1, "c", 0);
        let writer = world.start();
        settle().await;
        assert_stopped(writer, "if the table contains all of them before offset");
        let (returned, other) = (returned as i64, other as i64);
        world.options.resumes = vec![Resume { partition: 0, from: 2, to: returned.min(8) }];
        let writer = world.start();
        settle().await;
        let expected = sorted([0..returned.max(8), 2..2 + other, returned..returned + 1]);
        assert_eq!((world.offsets(0).await, writer.status().state), (expected, State::Running), "{returned}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_advice_skips_no_offset_that_may_still_get_a_new_record() {
    let mut world = World::new(KINDS[0]);
    produce(&world, 0, 8, "a", 0);
    let writer = world.start();
    settle().await;
    let original = entries(&world);
    replace_log(&world, &original[..2], 1);
    settle().await;
    replace_log(&world, &original[..5], 2);
    settle().await;
    assert_stopped(writer, "before offset 5, pass --resume=orders:0:2=5;");

    produce(&world, 2, 4, "new", 1);
    world.options.resumes = vec![Resume { partition: 0, from: 2, to: 5 }];
    let _writer = world.start();
    settle().await;
    assert_eq!(world.offsets(0).await, sorted([0..8, 5..9]));
}

#[tokio::test(start_paused = true)]
async fn lost_records_that_are_sent_again_do_not_hide_the_records_between_them() {
    // The lost records are "abcd" at the offsets 1 to 4. The writer may or may not see the shorter log first.
    for (texts, sees_loss, from) in
        [("axyd", true, 2), ("axyz", true, 2), ("ax", true, 2), ("axyd", false, 5), ("axyz", false, 5)]
    {
        let mut world = World::new(KINDS[0]);
        produce(&world, 0, 1, "a", 0);
        for text in ["a", "b", "c", "d"] {
            produce(&world, 1, 1, text, 0);
        }
        let writer = world.start();
        settle().await;
        replace_log(&world, &entries(&world)[..1], 1);
        if sees_loss {
            settle().await;
        }
        texts.chars().for_each(|letter| produce(&world, 1, 1, &letter.to_string(), 0));
        settle().await;
        assert_eq!(world.offsets(0).await, Vec::from_iter(0..5), "{texts}");
        let advice = if sees_loss { "if these records are new, pass --resume=orders:0:2=2;" } else { "0:5=OFFSET" };
        assert_stopped(writer, advice);

        world.options.resumes = vec![Resume { partition: 0, from, to: 2 }];
        for _ in 0..2 {
            let writer = world.start();
            settle().await;
            let expected = sorted([0..5, 2..1 + texts.len() as i64]);
            assert_eq!((writer.status().state, world.offsets(0).await), (State::Running, expected), "{texts}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_later_timestamp_shows_that_a_shorter_epoch_only_begins_with_the_same_record() {
    let world = World::new(KINDS[0]);
    produce(&world, 0, 1, "a", 0);
    produce(&world, 1, 9, "a", 0);
    let writer = world.start();
    settle().await;
    replace_log(&world, &entries(&world)[..2], 1);
    produce(&world, 1, 2, "b", 1);
    settle().await;
    assert_stopped(writer, "--resume=orders:0:10=OFFSET");
}

#[tokio::test(start_paused = true)]
async fn new_records_in_a_new_epoch_or_with_later_timestamps_do_not_stop_the_table() {
    // The lost epoch keeps its first record in an election; is reused; is reused, and its first record is sent again.
    for (kept, repeated, epoch, delay_ms) in [(2, 0, 2, 0), (1, 0, 1, 1), (1, 1, 1, 1)] {
        let world = World::new(KINDS[0]);
        produce(&world, 0, 1, "a", 0);
        produce(&world, 1, 4, "a", 0);
        let writer = world.start();
        settle().await;
        replace_log(&world, &entries(&world)[..kept], epoch);
        settle().await;
        produce(&world, epoch, repeated, "a", 0);
        produce(&world, epoch, 4, "b", delay_ms);
        settle().await;
        let first = (kept + repeated) as i64;
        assert_eq!((writer.status().state, world.offsets(0).await), (State::Running, sorted([0..5, first..first + 4])));
    }
}

#[tokio::test(start_paused = true)]
async fn a_loss_directly_after_a_decision_is_noticed() {
    let mut world = World::new(KINDS[0]);
    world.options.resumes = vec![Resume { partition: 0, from: 2, to: 5 }];
    produce(&world, 0, 5, "a", 0);
    let writer = world.start();
    settle().await;
    let original = entries(&world);
    for (kept, epoch) in [(2, 1), (5, 2)] {
        replace_log(&world, &original[..kept], epoch);
        settle().await;
    }
    assert_eq!(writer.status().state, State::Running);
    replace_log(&world, &original[..2], 3);
    produce(&world, 3, 4, "b", 1);
    settle().await;
    assert_stopped(writer, "--resume=orders:0:5=OFFSET");
}

#[tokio::test(start_paused = true)]
async fn a_record_that_returns_does_not_replace_the_row_of_its_key() {
    let mut world = World::new(Kind::Iceberg);
    world.options.mode = Mode::Latest { max_keys: 10 };
    world.options.resumes = vec![Resume { partition: 0, from: 1, to: 2 }];
    let put = |key, text| world.topic.append_keyed(0, NOW_MS, key, Some(value(1, text)));
    put("other", "a");
    put("key", "a");
    let writer = world.start();
    settle().await;
    let original = entries(&world);
    replace_log(&world, &original[..1], 1);
    put("key", "b");
    settle().await;
    let rows = async || world.metadata().await.current_snapshot().unwrap().summary["total-records"].clone();
    assert_eq!(rows().await, "3");
    replace_log(&world, &original, 2);
    settle().await;
    assert_eq!(writer.status().state, State::Running);
    assert_eq!(rows().await, "3");
}

#[tokio::test(start_paused = true)]
async fn a_record_that_may_have_returned_stops_the_table_and_each_decision_applies_once() {
    // Compaction has removed the first record of the lost epoch, or the position has forgotten that epoch.
    for is_forgotten in [false, true] {
        let mut world = World::new(KINDS[0]);
        world.options.limits.kept_epochs = if is_forgotten { 1 } else { 4 };
        world.options.resumes = if is_forgotten { vec![Resume { partition: 0, from: 7, to: 2 }] } else { Vec::new() };
        for (epoch, count) in [(0, 2), (1, 3), (2, 2)] {
            produce(&world, epoch, count, "a", 0);
        }
        let mut writer = world.start();
        settle().await;
        let original = entries(&world);
        for (round, epoch) in [(0, 3), (1, 5)] {
            replace_log(&world, &original[..2], epoch);
            settle().await;
            replace_log(&world, &original, epoch + 1);
            world.topic.change(0, |log| log.compacted = if is_forgotten { Vec::new() } else { vec![2] });
            settle().await;
            assert_eq!((writer.status().state, world.offsets(0).await), (State::Stopped, Vec::from_iter(0..7)));
            let reason = writer.status().reason.unwrap();
            assert!(reason.contains("--resume=orders:0:2=OFFSET") && reason.contains("at most 7"), "{round}: {reason}");
            assert!(reason.contains("all of them before offset 7, pass --resume=orders:0:2=7;"), "{round}: {reason}");

            let (forward, back) = (Resume { partition: 0, from: 2, to: 7 }, Resume { partition: 0, from: 7, to: 2 });
            world.options.resumes.extend([forward, back]);
            writer = world.start();
            settle().await;
        }
        produce(&world, 6, 1, "c", 0);
        settle().await;
        assert_eq!((writer.status().state, world.offsets(0).await), (State::Running, Vec::from_iter(0..8)));
    }
}

#[tokio::test(start_paused = true)]
async fn a_reused_epoch_is_noticed_after_compaction_has_removed_the_compared_records() {
    // The restored log shows a later timestamp; begins the epoch earlier; begins it later; ends it earlier.
    for (kept, counts, delay_ms) in [(4, [0, 6, 0], 1), (2, [0, 8, 0], 0), (4, [2, 4, 0], 0), (4, [0, 3, 3], 0)] {
        let world = World::new(KINDS[0]);
        produce(&world, 0, 4, "a", 0);
        produce(&world, 2, 5, "a", 0);
        // The leader accepts the position because of the epoch of this marker.
        world.topic.change(0, |log| log.epoch = 3);
        world.topic.append(0, NOW_MS, None);
        let writer = world.start();
        settle().await;
        drop(writer);
        replace_log(&world, &entries(&world)[..kept], 1);
        (1..).zip(counts).for_each(|(epoch, count)| produce(&world, epoch, count, "b", delay_ms));
        produce(&world, 3, 1, "b", delay_ms);
        world.topic.change(0, |log| log.compacted = vec![4, 7, 8, 9]);
        let writer = world.start();
        settle().await;
        let kept = kept as i64;
        // Nothing shows whether the records of an epoch that only ends earlier are the old ones.
        let expected = match counts {
            [0, 3, 3] | [0, 8, 0] => (State::Stopped, Vec::from_iter(0..9)),
            _ => (State::Running, sorted([0..9, kept..4, 5..7, 10..11])),
        };
        assert_eq!((writer.status().state, world.offsets(0).await), expected, "{counts:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn after_retention_only_a_stored_hash_shows_that_an_epoch_is_not_reused() {
    // The position has the hashes of the offsets 1, 31, 38 and 39.
    for (is_restored, start, state, again) in [
        (false, 20, State::Running, 35..37),
        (true, 20, State::Stopped, 0..0),
        (false, 32, State::Stopped, 0..0),
        (true, 32, State::Stopped, 0..0),
    ] {
        let world = World::new(KINDS[0]);
        produce(&world, 0, 1, "a", 0);
        produce(&world, 1, 39, "a", 0);
        let writer = world.start();
        settle().await;
        replace_log(&world, &entries(&world)[..if is_restored { 1 } else { 35 }], 1);
        produce(&world, 1, if is_restored { 34 } else { 0 }, "b", 0);
        produce(&world, 2, 2, "b", 0);
        world.topic.change(0, |log| log.start = start);
        settle().await;
        assert_eq!((writer.status().state, world.offsets(0).await), (state, sorted([0..40, again])), "{start}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_record_at_the_offset_of_a_marker_is_found_after_retention_has_passed_the_last_record() {
    let world = World::new(KINDS[0]);
    produce(&world, 0, 1, "a", 0);
    world.topic.change(0, |log| log.epoch = 1);
    (0..2).for_each(|_| world.topic.append(0, NOW_MS, None));
    let _writer = world.start();
    settle().await;
    replace_log(&world, &entries(&world)[..1], 1);
    produce(&world, 1, 2, "b", 0);
    world.topic.change(0, |log| log.start = 2);
    settle().await;
    assert_eq!(world.offsets(0).await, [0, 2]);
}

#[tokio::test(start_paused = true)]
async fn deleted_records_and_a_new_leader_alone_cause_no_report() {
    // Retention has passed the last record; compaction has removed all compared records; the new leader has copied a log
    // without any batch of the last epoch.
    for (start, removed, epoch) in [(8, vec![], 1), (0, vec![0, 4, 6, 7], 1), (0, vec![4, 5, 6, 7], 0)] {
        let world = World::new(KINDS[0]);
        produce(&world, 0, 4, "a", 0);
        produce(&world, 1, 4, "a", 0);
        let writer = world.start();
        settle().await;
        let mut copied = entries(&world);
        copied[4..].iter_mut().for_each(|entry| entry.epoch = epoch);
        replace_log(&world, &copied, 2);
        world.topic.change(0, |log| (log.start, log.compacted) = (start, removed));
        produce(&world, 2, 1, "b", 1);
        settle().await;
        let status = writer.status();
        assert_eq!((status.state, status.gaps, status.divergences), (State::Running, 0, 0), "{start}, {epoch}");
        assert_eq!(world.offsets(0).await, Vec::from_iter(0..9));
    }
}
