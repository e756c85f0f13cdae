// SPDX-License-Identifier: Apache-2.0
//! Flushes, and the leader of a backup.

use odradek_model::{BackupPhase, BucketPhase};

use odradek_log::EpochEntry;

use super::*;

const HOUR_MS: i64 = 3_600_000;
const DAY_MS: i64 = 24 * HOUR_MS;

impl Fixture {
    fn backup(log_end: Offset) -> Self {
        let mut fixture = Self::new(&[0, log_end]);
        fixture.state.phase = BucketPhase::Backup(BackupPhase::Uploading);
        fixture
    }

    /// A backup with one committed object, which ends at the log end 50.
    fn backed_up() -> Self {
        let mut fixture = Self::backup(50);
        fixture.flush_at(50);
        fixture.upload();
        fixture.commit();
        fixture
    }

    /// A backup of a whole log that compaction has passed over without a change. Its objects were built at the time 0.
    fn compacted(log_end: Offset) -> Self {
        let mut fixture = Self::backup(log_end);
        (fixture.settings.cleanup.compact, fixture.compacted_end) = (true, Some(log_end));
        fixture.flush_at(log_end);
        fixture.upload_all();
        fixture
    }

    /// The same with 1,000 offsets, after two objects of its renewal are stored.
    fn renewing() -> Self {
        let mut fixture = Self::compacted(1_000);
        fixture.grow_chain(1);
        fixture.now_ms = 7 * DAY_MS;
        assert_eq!([(); 2].map(|()| place(fixture.upload())), [(2, 0..100), (2, 100..200)]);
        fixture
    }

    /// Makes the chain larger than the log, as the removal of a record does.
    fn grow_chain(&mut self, bytes: i64) {
        let head = &mut self.state.objects.as_mut().unwrap().head;
        head.record_bytes = head.record_bytes.saturating_add_signed(bytes);
    }

    fn upload_all(&mut self) {
        while self.planned().is_some() {
            self.upload();
        }
        self.commit();
    }

    /// When the leader wants a visit, although it uploads nothing now.
    fn next_visit_ms(&mut self) -> Option<Timestamp> {
        let steps = self.visit();
        assert_eq!((steps.upload, steps.holds_removals), (None, false));
        steps.next_visit_ms
    }

    fn set_end(&mut self, log_end: Offset) {
        (self.bounds[1], self.stable) = (log_end, log_end);
    }

    fn flush_at(&mut self, log_end: Offset) {
        self.set_end(log_end);
        self.leader.request_flush(LocalStart(self.bounds[0]), log_end);
    }

    /// Elects a replica whose records all have the leader epoch `epoch`.
    fn elect(&mut self, log_end: Offset, epoch: LeaderEpoch) {
        self.leader = TieredLeader::new(EPOCH + 1);
        self.epochs = LeaderEpochs::new(vec![EpochEntry { epoch, start_offset: 0 }]);
        self.set_end(log_end);
    }

    /// The committed generation and offsets.
    fn chain(&self) -> (u32, Range<Offset>) {
        assert_eq!(self.state.check(), Ok(()));
        (self.state.generation, self.state.log_start.0..self.state.tiered_end())
    }
}

fn place(name: ObjectName) -> (u32, Range<Offset>) {
    (name.generation, name.base..name.end)
}

#[test]
fn a_flush_overrides_the_copy_lag_and_lasts_until_its_records_are_stable() {
    for mut fixture in [Fixture::new(&[0, 50]), Fixture::backup(50)] {
        fixture.settings.tiering.copy_lag_ms = 60_000;
        assert_eq!(fixture.planned(), None);
        fixture.flush_at(50);
        fixture.stable = 30;
        assert_eq!(fixture.upload().end, 30);
        fixture.commit();
        fixture.set_end(60);
        assert_eq!(fixture.upload().end, 60);
        fixture.commit();
        fixture.set_end(70);
        assert_eq!(fixture.planned(), None);
    }
}

#[test]
fn without_a_flush_only_full_objects_are_due_and_nothing_expires() {
    let mut fixture = Fixture::backed_up();
    (fixture.settings.retention_ms, fixture.now_ms) = (Some(1), 1_000_000);
    fixture.set_end(149);
    let steps = fixture.visit();
    assert_eq!((steps.upload, steps.proposal, steps.next_visit_ms), (None, None, None));
    fixture.set_end(150);
    assert_eq!(fixture.planned(), Some((50..150, UploadKind::Full)));
    fixture.waits_for_flush = true;
    assert_eq!(fixture.planned(), None);
}

#[test]
fn a_late_upload_of_positions_ends_at_the_flush_unless_compaction_has_passed_it() {
    for (compacted_end, uploads) in [(0, vec![60]), (70, vec![60, 90])] {
        let mut fixture = Fixture::backed_up();
        fixture.waits_for_flush = true;
        fixture.flush_at(60);
        fixture.stable = 50;
        assert_eq!(fixture.planned(), None);
        fixture.set_end(90);
        fixture.compacted_end = Some(compacted_end);
        for end in uploads {
            assert_eq!(fixture.upload().end, end);
        }
        fixture.commit();
        assert_eq!(fixture.planned(), None);
    }
}

#[test]
fn the_log_start_follows_the_log_with_a_flush_or_a_head() {
    let mut fixture = Fixture::backed_up();
    fixture.bounds[0] = 20;
    assert_eq!(fixture.proposed(), None);
    fixture.flush_at(50);
    fixture.commit();
    assert_eq!(fixture.chain(), (1, 20..50));
    fixture.bounds[0] = 80;
    fixture.set_end(180);
    assert_eq!((fixture.proposed(), fixture.visit().missing), (None, None));
    assert_eq!(fixture.upload().previous, 0);
    fixture.commit();
    assert_eq!(fixture.chain(), (1, 80..180));
}

#[test]
fn a_new_leader_replaces_a_chain_unless_its_log_agrees() {
    for (log_end, epoch, end_epoch) in [(40, EPOCH, EPOCH), (60, EPOCH - 1, EPOCH), (60, EPOCH, -1)] {
        let mut fixture = Fixture::backed_up();
        fixture.elect(60, EPOCH);
        assert_eq!(fixture.planned(), None);
        fixture.state.objects.as_mut().unwrap().end_epoch = end_epoch;
        fixture.elect(log_end, epoch);
        fixture.stable = 30;
        fixture.upload();
        assert_eq!(fixture.proposed(), None, "a late high watermark does not shorten the backup");
        fixture.stable = log_end;
        fixture.upload();
        fixture.commit();
        assert_eq!((fixture.chain(), fixture.planned()), ((2, 0..log_end), None));
    }
}

#[test]
fn an_empty_leader_commits_a_generation_without_a_head() {
    let mut fixture = Fixture::backed_up();
    fixture.elect(0, EPOCH);
    fixture.commit();
    assert_eq!((fixture.chain(), fixture.proposed()), ((2, 0..0), None));
}

#[test]
fn a_removal_during_a_build_leads_to_a_new_chain_that_is_read_under_a_hold() {
    let mut fixture = Fixture::backed_up();
    fixture.flush_at(140);
    assert!(!fixture.visit().holds_removals);
    assert_eq!(fixture.upload().base, 50);
    (fixture.removal_offset, fixture.compacted_end) = (120, Some(120));
    for base in [0, 100] {
        assert_eq!((fixture.proposed(), fixture.visit().holds_removals), (None, true));
        assert_eq!(fixture.upload().base, base);
    }
    assert!(fixture.visit().holds_removals);
    fixture.commit();
    assert_eq!((fixture.chain(), fixture.visit().holds_removals), ((2, 0..140), false));
}

#[test]
fn a_head_must_reach_the_end_that_was_compacted_when_it_was_built() {
    let mut fixture = Fixture::backed_up();
    fixture.flush_at(60);
    fixture.upload();
    fixture.set_end(80);
    fixture.compacted_end = Some(70);
    assert_eq!(fixture.proposed(), None);
    let head = fixture.build();
    fixture.visit();
    // Otherwise frequent passes and a slow store would prevent every commit.
    fixture.set_end(90);
    fixture.compacted_end = Some(90);
    fixture.leader.mark_stored(&head);
    fixture.commit();
    assert_eq!((fixture.chain(), fixture.planned()), ((1, 0..80), None));
}

#[test]
fn a_log_with_copied_gaps_is_committed_as_a_whole_however_large_it_is() {
    let mut fixture = Fixture::backup(10_000);
    fixture.compacted_end = Some(0);
    for _ in 0..100 {
        assert_eq!(fixture.proposed(), None);
        fixture.upload();
    }
    fixture.commit();
    assert_eq!(fixture.chain(), (1, 0..10_000));
}

#[test]
fn an_unreadable_head_is_replaced_once() {
    let mut fixture = Fixture::backed_up();
    fixture.leader.replace_backup(1);
    fixture.upload();
    fixture.commit();
    assert_eq!((fixture.chain(), fixture.planned()), ((2, 0..50), None));
}

#[test]
fn a_large_or_old_chain_of_a_compacted_log_is_replaced_by_its_next_upload() {
    for (is_compacted, bytes, hours, base) in
        [(true, 220, 23, 50), (true, 221, 0, 0), (true, 50, 25, 0), (false, 221, 25, 50)]
    {
        let mut fixture = Fixture::backed_up();
        fixture.settings.cleanup.compact = is_compacted;
        fixture.state.objects.as_mut().unwrap().head.record_bytes = bytes;
        fixture.now_ms += hours * 3_600_000;
        fixture.set_end(60);
        assert_eq!(fixture.planned(), None);
        fixture.flush_at(60);
        assert_eq!(fixture.planned(), Some((base..60, UploadKind::Partial)));
    }
}

#[test]
fn an_idle_chain_is_renewed_once_after_compaction_has_changed_its_batches() {
    for (log_end, lag_ms, bytes, due_ms) in [
        (50, i64::MAX, 1, DAY_MS),
        (500, i64::MAX, 1, 7 * DAY_MS),
        (500, 30 * DAY_MS, 1, 7 * DAY_MS),
        (500, HOUR_MS, 1, HOUR_MS),
        (50, HOUR_MS, -1, HOUR_MS),
        (50, 1, 1, 300_000),
    ] {
        let mut fixture = Fixture::compacted(log_end);
        (fixture.settings.max_compaction_lag_ms, fixture.rules.flush_interval_ms) = (lag_ms, 300_000);
        assert_eq!(fixture.next_visit_ms(), None);
        fixture.grow_chain(bytes);
        assert_eq!(fixture.next_visit_ms(), Some(due_ms));
        // Neither a new leader nor another cleanup policy postpones the renewal.
        fixture.elect(log_end, EPOCH);
        (fixture.settings.cleanup.compact, fixture.now_ms) = (false, due_ms - 1);
        assert_eq!(fixture.next_visit_ms(), Some(due_ms));
        fixture.now_ms = due_ms;
        fixture.upload_all();
        fixture.now_ms += 100 * DAY_MS;
        assert_eq!((fixture.chain(), fixture.next_visit_ms()), ((2, 0..log_end), None));
    }
}

#[test]
fn a_tiny_lag_waits_for_the_size_of_the_log_and_for_the_duration_of_the_last_renewal() {
    let mut fixture = Fixture::compacted(50);
    fixture.settings.max_compaction_lag_ms = 1;
    fixture.grow_chain(1);
    let started_ms = fixture.now_ms;
    fixture.upload();
    fixture.now_ms += 60_000;
    fixture.commit();
    fixture.grow_chain(1);
    assert_eq!(fixture.next_visit_ms(), Some(started_ms + 10 * (fixture.now_ms - started_ms)));

    let mut fixture = Fixture::compacted(50);
    fixture.settings.max_compaction_lag_ms = 1;
    fixture.grow_chain(1);
    // The new records are not stable, so no upload is due for them.
    fixture.bounds[1] = 2 << 30;
    assert_eq!(fixture.next_visit_ms().map(|due_ms| due_ms / 60_000), Some(120));
}

#[test]
fn a_chain_from_the_far_future_does_not_postpone_an_erasure() {
    let mut fixture = Fixture::compacted(50);
    fixture.grow_chain(1);
    fixture.state.objects.as_mut().unwrap().oldest.created_ms = 365 * DAY_MS;
    assert_eq!(place(fixture.upload()), (2, 0..50));
}

#[test]
fn deleted_records_in_the_oldest_object_lead_to_a_renewal_unless_retention_will_remove_it() {
    let mut fixture = Fixture::backed_up();
    fixture.bounds[0] = 20;
    fixture.flush_at(50);
    fixture.commit();
    fixture.elect(50, EPOCH);
    assert_eq!(fixture.next_visit_ms(), Some(DAY_MS));
    (fixture.settings.retention_ms, fixture.now_ms) = (Some(HOUR_MS), DAY_MS);
    assert_eq!(fixture.next_visit_ms(), None);
    fixture.settings.retention_ms = Some(7 * DAY_MS);
    assert_eq!(place(fixture.upload()), (2, 20..50));
    fixture.commit();
    assert_eq!(fixture.next_visit_ms(), None);
}

#[test]
fn the_wait_for_deleted_records_of_a_busy_log_begins_with_the_deletion() {
    let mut fixture = Fixture::backed_up();
    for (hours, log_start, log_end) in [(100, 0, 60), (110, 20, 70), (120, 30, 80)] {
        (fixture.now_ms, fixture.bounds[0]) = (hours * HOUR_MS, log_start);
        fixture.flush_at(log_end);
        fixture.upload_all();
    }
    assert_eq!((fixture.chain(), fixture.next_visit_ms()), ((1, 30..80), Some(110 * HOUR_MS + DAY_MS)));
}

#[test]
fn flushes_continue_the_old_chain_until_a_renewal_has_almost_caught_up() {
    let mut fixture = Fixture::renewing();
    for (base, end) in (200..1_000).step_by(100).zip((1_010..).step_by(10)) {
        // A flush neither cancels the running build, nor waits for the object's PUT.
        let plan = fixture.visit().upload.unwrap();
        fixture.flush_at(end);
        assert!(fixture.visit().holds_removals);
        let renewed = fixture.complete(&plan).unwrap();
        assert_eq!(place(renewed), (2, base..base + 100));
        assert_eq!(place(fixture.upload()), (1, end - 10..end));
        fixture.commit();
        assert_eq!(fixture.chain(), (1, 0..end));
        fixture.leader.mark_stored(&renewed);
    }
    fixture.flush_at(1_090);
    assert_eq!((fixture.proposed(), fixture.visit().holds_removals), (None, true));
    assert_eq!(place(fixture.upload()), (2, 1_000..1_090));
    fixture.commit();
    assert_eq!((fixture.chain(), fixture.next_visit_ms()), ((2, 0..1_090), None));
}

#[test]
fn a_renewal_ends_even_if_the_old_chain_could_use_every_turn() {
    let mut fixture = Fixture::renewing();
    for end in (1_100..=2_000).step_by(100) {
        fixture.flush_at(end);
        assert_eq!(place(fixture.upload()), (1, end - 100..end));
        fixture.commit();
    }
    fixture.flush_at(2_100);
    assert_eq!(place(fixture.upload()), (2, 200..300));
    fixture.upload_all();
    assert_eq!(fixture.chain(), (2, 0..2_100));
}

#[test]
fn a_late_commit_of_the_old_chain_raises_the_end_that_a_renewal_has_to_reach() {
    let mut fixture = Fixture::renewing();
    let renewed = [(); 8].map(|()| fixture.build());
    fixture.flush_at(1_010);
    fixture.upload();
    let late = fixture.proposed().unwrap();
    for name in &renewed {
        fixture.leader.mark_stored(name);
    }
    assert_eq!(fixture.proposed().map(|next| (next.generation, next.tiered_end())), Some((2, 1_000)));
    fixture.state = late;
    assert_eq!(fixture.proposed(), None);
    fixture.upload_all();
    assert_eq!(fixture.chain(), (2, 0..1_010));
}

#[test]
fn a_failed_put_drops_only_the_objects_of_its_own_chain() {
    let mut fixture = Fixture::renewing();
    let renewed = fixture.build();
    fixture.flush_at(1_010);
    let continued = fixture.build();
    fixture.leader.drop_uploads_from(&continued);
    assert_eq!(fixture.leader.uncommitted().next_back(), Some(&renewed));
    let continued = fixture.build();
    fixture.leader.drop_uploads_from(&renewed);
    let names: Vec<_> = fixture.leader.uncommitted().copied().map(place).collect();
    assert_eq!(names, [place(continued), (2, 0..100), (2, 100..200)]);
    assert!(fixture.visit().is_overdue);
    assert_eq!(place(fixture.build()), place(renewed));
}

#[test]
fn a_renewal_takes_over_from_a_broken_chain_and_gives_way_to_damage() {
    let mut fixture = Fixture::renewing();
    fixture.flush_at(1_010);
    fixture.leader.replace_backup(1);
    assert_eq!(place(fixture.upload()), (2, 200..300));

    let mut fixture = Fixture::renewing();
    fixture.flush_at(1_010);
    fixture.damage = Some(500..510);
    fixture.upload_all();
    assert_eq!((fixture.chain(), fixture.next_visit_ms()), ((1, 0..1_010), None));
    fixture.damage = None;
    assert_eq!(place(fixture.upload()), (2, 0..100));
}

#[test]
fn a_renewal_of_positions_does_not_get_ahead_of_the_flushes() {
    let mut fixture = Fixture::compacted(50);
    fixture.grow_chain(1);
    fixture.elect(60, EPOCH);
    (fixture.waits_for_flush, fixture.now_ms) = (true, DAY_MS);
    assert_eq!(place(fixture.upload()), (2, 0..50));
}

#[test]
fn damage_blocks_a_backup_without_an_inquiry() {
    let mut fixture = Fixture::backup(300);
    fixture.damage = Some(30..40);
    assert_eq!(fixture.upload().end, 30);
    fixture.commit();
    let steps = fixture.visit();
    assert_eq!((steps.upload, steps.inquiry, steps.missing.unwrap().reason), (None, None, MissingReason::Damaged(40)));
}

#[test]
fn a_conflict_or_disabled_copying_ends_the_uploads_and_the_hold() {
    for has_conflict in [false, true] {
        let mut fixture = Fixture::backup(300);
        fixture.upload();
        (fixture.rules.are_uploads_stopped, fixture.settings.tiering.is_copy_disabled) = (has_conflict, !has_conflict);
        let steps = fixture.visit();
        assert_eq!((steps.upload, steps.proposal, steps.holds_removals), (None, None, false));
        assert_eq!(fixture.leader.uncommitted().count(), 0);
    }
}

#[test]
fn a_plan_has_the_log_start_that_is_not_committed_yet() {
    let mut fixture = Fixture::backed_up();
    fixture.bounds[0] = 20;
    fixture.set_end(150);
    assert_eq!(fixture.visit().upload.map(|plan| plan.log_start.0), Some(20));
    assert_eq!(fixture.chain(), (1, 0..50));
}
