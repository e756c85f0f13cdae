// SPDX-License-Identifier: Apache-2.0
//! Flushes, and the leader of a backup.

use odradek_model::{BackupPhase, BucketPhase};

use odradek_log::EpochEntry;

use super::*;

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
        (fixture.rules.has_conflict, fixture.settings.tiering.is_copy_disabled) = (has_conflict, !has_conflict);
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
