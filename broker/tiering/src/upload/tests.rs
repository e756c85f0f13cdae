// SPDX-License-Identifier: Apache-2.0
//! Drives a leader through uploads and commits. Each offset of its log takes one byte.

mod backup;

use odradek_model::{BucketPhase, LogStart, TieredPhase};

use super::*;

const EPOCH: LeaderEpoch = 4;

struct Fixture {
    leader: TieredLeader,
    state: BucketState,
    settings: TopicSettings,
    rules: UploadRules,
    /// The base offsets of the segments, followed by the log end.
    bounds: Vec<Offset>,
    stable: Offset,
    removal_offset: Offset,
    compacted_end: Option<Offset>,
    epochs: LeaderEpochs,
    waits_for_flush: bool,
    damage: Option<Range<Offset>>,
    partition_epoch: PartitionEpoch,
    now_ms: Timestamp,
    objects: u64,
}

impl Fixture {
    fn new(bounds: &[Offset]) -> Self {
        Self {
            leader: TieredLeader::new(EPOCH),
            state: BucketState {
                phase: BucketPhase::Tiered(TieredPhase::Active),
                generation: 1,
                version: 0,
                log_start: LogStart(0),
                objects: None,
            },
            settings: TopicSettings { retention_ms: None, ..TopicSettings::default() },
            rules: UploadRules { object_bytes: 100, interval_ms: 9_000, gap_delay_ms: 5_000, ..UploadRules::default() },
            bounds: bounds.to_vec(),
            stable: bounds[bounds.len() - 1],
            removal_offset: 0,
            compacted_end: None,
            epochs: LeaderEpochs::default(),
            waits_for_flush: false,
            damage: None,
            partition_epoch: 0,
            now_ms: 0,
            objects: 0,
        }
    }

    fn visit(&mut self) -> LeaderSteps {
        let span = |pair: &[Offset]| SegmentSpan {
            base: pair[0],
            end: pair[1],
            bytes: (pair[1] - pair[0]) as u64,
            newest_timestamp: 0,
            last_append_ms: 0,
        };
        let segments: Vec<_> = self.bounds.windows(2).map(span).collect();
        let (start, end) = (self.bounds[0], self.bounds[self.bounds.len() - 1]);
        let bytes_from = |offset: Offset| (end - offset.max(start)) as u64;
        let facts = LeaderFacts {
            state: &self.state,
            partition_epoch: self.partition_epoch,
            is_being_added: false,
            settings: &self.settings,
            rules: &self.rules,
            local_start: LocalStart(start),
            intact_start: start,
            high_watermark: end,
            last_stable_offset: self.stable,
            removal_offset: self.removal_offset,
            compacted_end: self.compacted_end,
            log_end: end,
            epochs: &self.epochs,
            waits_for_flush: self.waits_for_flush,
            segments: &segments,
            pending_bytes: bytes_from(self.state.tiered_end()),
            damage: self.damage.as_slice(),
            needs_head: false,
            has_failed_build: false,
            now: MonotonicTime(self.now_ms),
            now_ms: self.now_ms,
        };
        self.leader.visit(&facts, &bytes_from)
    }

    fn planned(&mut self) -> Option<(Range<Offset>, UploadKind)> {
        self.visit().upload.map(|plan| (plan.position.base..plan.up_to, plan.kind))
    }

    /// Returns the name if the leader accepts the object.
    fn complete(&mut self, plan: &UploadPlan) -> Option<ObjectName> {
        let ChainPosition { generation, base, previous } = plan.position;
        let (previous, end) = (previous.unwrap_or_default(), plan.up_to.min(base + 100));
        self.objects += 1;
        let entry = ObjectEntry {
            name: ObjectName {
                generation,
                base,
                end,
                leader_epoch: self.leader.epoch(),
                id: self.objects,
                previous: previous.name.id,
            },
            record_bytes: (end - base) as u64,
            bytes_before: previous.bytes_before + previous.record_bytes,
            created_ms: self.now_ms,
            merges: previous.merges,
            ..ObjectEntry::default()
        };
        self.leader.add_object(plan, entry, EPOCH, MonotonicTime(self.now_ms)).then_some(entry.name)
    }

    fn build(&mut self) -> ObjectName {
        let plan = self.visit().upload.expect("an upload is due");
        self.complete(&plan).expect("the object continues the chain")
    }

    fn upload(&mut self) -> ObjectName {
        let name = self.build();
        self.leader.mark_stored(&name);
        name
    }

    /// Lets the back-off pass, and returns the state that the leader proposes.
    fn proposed(&mut self) -> Option<BucketState> {
        self.now_ms += PROPOSAL_BACK_OFF_MS;
        match self.visit().proposal? {
            TieredChange::Commit(state) => Some(state),
            other => panic!("{other:?} is no commit"),
        }
    }

    fn commit(&mut self) {
        let next = self.proposed().expect("the leader proposes a state");
        assert_eq!(next.version, self.state.version + 1);
        self.state = next;
    }

    fn oldest_and_head(&self) -> Option<(ObjectName, ObjectName)> {
        self.state.objects.map(|objects| (objects.oldest.name, objects.head.name))
    }
}

#[test]
fn a_switch_settles_at_the_local_start_even_during_a_conflict() {
    use BucketPhase::{Disabled, Tiered};
    use TieredPhase::{Active, Backfilling, Starting, Stopping};
    for phases in [&[Tiered(Starting), Tiered(Active)][..], &[Tiered(Stopping), Tiered(Backfilling), Disabled]] {
        let mut fixture = Fixture::new(&[40, 500]);
        (fixture.state.phase, fixture.rules.are_uploads_stopped) = (phases[0], true);
        for phase in &phases[1..] {
            if let Some(survey) = fixture.visit().survey {
                assert!(fixture.leader.conclude_survey(&survey, &[]));
                fixture.partition_epoch += 1;
                let repeated = fixture.visit().survey.expect("the replicas have changed");
                assert!(fixture.leader.conclude_survey(&repeated, &[]));
            }
            fixture.commit();
            assert_eq!((fixture.state.phase, fixture.state.log_start), (*phase, LogStart(40)));
        }
        assert_eq!(fixture.proposed(), None);
    }
}

#[test]
fn stable_records_are_due_by_size_by_a_sealed_segment_and_by_age() {
    assert_eq!(Fixture::new(&[0, 150]).planned(), Some((0..150, UploadKind::Full)));
    assert_eq!(Fixture::new(&[0, 20, 40, 50]).planned(), Some((0..40, UploadKind::Partial)));

    let mut fixture = Fixture::new(&[0, 200, 500]);
    fixture.stable = 30;
    let steps = fixture.visit();
    assert_eq!((steps.upload, steps.is_overdue, steps.next_visit_ms), (None, false, Some(9_000)));
    fixture.now_ms = 9_000;
    assert_eq!(fixture.planned(), Some((0..30, UploadKind::Partial)));
    fixture.settings.tiering.is_copy_disabled = true;
    assert_eq!(fixture.planned(), None);
}

#[test]
fn an_idle_partition_needs_no_visit() {
    let mut fixture = Fixture::new(&[0, 100]);
    fixture.upload();
    fixture.commit();
    let steps = fixture.visit();
    assert_eq!((steps.next_visit_ms, steps.pending_since_ms, steps.is_overdue), (None, None, false));
}

#[test]
fn the_copy_lag_delays_uploads_unless_the_volume_fills() {
    let mut fixture = Fixture::new(&[0, 50, 300, 400]);
    (fixture.settings.tiering.copy_lag_ms, fixture.now_ms) = (60_000, 10_000);
    assert_eq!((fixture.planned(), fixture.visit().next_visit_ms), (None, Some(60_001)));
    fixture.settings.tiering.copy_lag_bytes = 200;
    assert_eq!(fixture.planned(), Some((0..50, UploadKind::Partial)));
    fixture.rules.is_volume_filling = true;
    assert_eq!(fixture.planned(), Some((0..400, UploadKind::Full)));
}

#[test]
fn a_local_retention_of_zero_does_not_upload_each_batch() {
    let mut fixture = Fixture::new(&[0, 1]);
    (fixture.settings.tiering.local_retention_bytes, fixture.rules.pause_ms) = (0, 1_000);
    fixture.upload();
    fixture.commit();
    (fixture.bounds[1], fixture.stable) = (2, 2);
    assert_eq!((fixture.planned(), fixture.visit().next_visit_ms), (None, Some(1_000)));
    fixture.now_ms = 1_000;
    assert_eq!(fixture.planned(), Some((1..2, UploadKind::Partial)));
}

#[test]
fn only_objects_that_are_stored_without_a_hole_are_committed() {
    let mut fixture = Fixture::new(&[0, 300]);
    let (first, second, _) = (fixture.build(), fixture.upload(), fixture.build());
    assert_eq!(fixture.proposed(), None);
    fixture.leader.mark_stored(&first);
    fixture.commit();
    assert_eq!(fixture.oldest_and_head(), Some((first, second)));
    assert_eq!(fixture.proposed(), None);
}

#[test]
fn proposals_are_repeated_and_an_earlier_one_may_win() {
    let mut fixture = Fixture::new(&[0, 200]);
    let first = fixture.upload();
    let earlier = fixture.proposed().unwrap();
    assert_eq!(fixture.visit().proposal, None);
    assert_eq!(fixture.proposed(), Some(earlier));
    let second = fixture.upload();
    assert_eq!(fixture.proposed().unwrap().tiered_end(), 200);
    fixture.state = earlier;
    fixture.commit();
    assert_eq!(fixture.oldest_and_head(), Some((first, second)));
}

#[test]
fn uploads_pause_while_nothing_is_committed() {
    let mut fixture = Fixture::new(&[0, 100_000]);
    for _ in 0..MAX_UNCOMMITTED_OBJECTS {
        fixture.upload();
    }
    assert_eq!(fixture.planned(), None);
    fixture.commit();
    assert!(fixture.planned().is_some());
}

#[test]
fn a_deletion_waits_for_no_put_and_keeps_the_object_that_it_ends_in() {
    let mut fixture = Fixture::new(&[0, 300]);
    fixture.upload();
    fixture.commit();
    let (_, third) = (fixture.build(), fixture.build());
    fixture.leader.retention.raise_start(250);
    fixture.commit();
    assert_eq!((fixture.state.log_start, fixture.state.objects), (LogStart(250), None));
    fixture.leader.mark_stored(&third);
    fixture.commit();
    assert_eq!(fixture.oldest_and_head(), Some((third, third)));
}

#[test]
fn the_oldest_entry_is_refreshed_after_a_deletion() {
    let mut fixture = Fixture::new(&[0, 300]);
    let (first, _) = (fixture.upload(), fixture.upload());
    fixture.commit();
    let second = fixture.state.objects.unwrap().head;
    let third = fixture.upload();
    fixture.commit();
    fixture.leader.retention.raise_start(150);
    fixture.commit();
    assert_eq!(fixture.oldest_and_head(), Some((first, third)));
    assert_eq!(fixture.visit().retention.needs_entries_from, Some(150));
    assert!(fixture.leader.retention.add_entries(&fixture.state, 150, vec![second]));
    fixture.commit();
    assert_eq!(fixture.oldest_and_head(), Some((second.name, third)));
}

#[test]
fn a_merge_replaces_the_oldest_object_and_the_entries_that_retention_has_read() {
    for first_input in [0, 1] {
        let mut fixture = Fixture::new(&[0, 300]);
        let entries = [(); 3].map(|()| {
            fixture.upload();
            fixture.commit();
            fixture.state.objects.unwrap().head
        });
        assert!(fixture.leader.retention.add_entries(&fixture.state, 100, entries[1..].to_vec()));
        (fixture.bounds[1], fixture.stable) = (400, 400);
        let plan = fixture.visit().upload.unwrap();
        let first = entries[first_input];
        let merged = ObjectEntry { name: ObjectName { end: 400, id: 9, ..first.name }, merges: 1, ..first };
        assert!(!fixture.leader.add_object(&plan, ObjectEntry { merges: 0, ..merged }, EPOCH, MonotonicTime(0)));
        assert!(fixture.leader.add_object(&plan, merged, EPOCH, MonotonicTime(0)));
        fixture.leader.mark_stored(&merged.name);
        fixture.commit();
        assert_eq!(fixture.oldest_and_head(), Some(([merged, entries[0]][first_input].name, merged.name)));

        (fixture.bounds[1], fixture.stable) = (500, 500);
        fixture.upload();
        fixture.commit();
        fixture.leader.retention.raise_start(150);
        fixture.commit();
        assert_eq!(fixture.state.objects.unwrap().oldest, [merged, entries[0]][first_input]);
        assert_eq!(fixture.visit().retention.needs_entries_from, [None, Some(150)][first_input]);
    }
}

#[test]
fn objects_from_before_a_switch_or_a_conflict_are_never_committed() {
    for (generation, has_conflict) in [(3, false), (1, true)] {
        let mut fixture = Fixture::new(&[0, 300]);
        fixture.upload();
        let late = fixture.visit().upload.unwrap();
        (fixture.state.generation, fixture.rules.are_uploads_stopped) = (generation, has_conflict);
        assert_eq!((fixture.proposed(), fixture.complete(&late)), (None, None));
    }
}

#[test]
fn a_chain_below_the_removal_offset_is_replaced_in_one_commit() {
    let mut fixture = Fixture::new(&[0, 260]);
    fixture.upload();
    fixture.commit();
    fixture.removal_offset = 250;
    let (first, _) = (fixture.upload(), fixture.upload());
    assert_eq!((first.generation, first.base, first.previous, fixture.proposed()), (2, 0, 0, None));
    let last = fixture.upload();
    fixture.commit();
    assert_eq!((fixture.state.generation, fixture.oldest_and_head()), (2, Some((first, last))));
}

#[test]
fn a_chain_that_no_replica_can_replace_is_continued() {
    let mut fixture = Fixture::new(&[0, 200]);
    let first = fixture.upload();
    fixture.commit();
    (fixture.removal_offset, fixture.bounds[0]) = (150, 100);
    let missing = fixture.visit().missing.unwrap();
    assert_eq!((missing.reason, fixture.planned()), (MissingReason::NeededForNewChain, None));
    assert!(fixture.leader.conclude(missing, Verdict::GiveUp));
    let second = fixture.upload();
    fixture.commit();
    assert_eq!(fixture.oldest_and_head(), Some((first, second)));
}

#[test]
fn a_leader_that_copies_nothing_still_hands_over_or_commits_a_gap() {
    let mut fixture = Fixture::new(&[50, 300]);
    fixture.settings.tiering.is_copy_disabled = true;
    let missing = fixture.visit().inquiry.unwrap().missing;
    fixture.leader.conclude(missing, Verdict::HandOver(BrokerId(2)));
    assert_eq!(fixture.visit().proposal, Some(TieredChange::HandOver(BrokerId(2))));
    fixture.leader.conclude(missing, Verdict::GiveUp);
    assert_eq!(fixture.planned(), Some((0..50, UploadKind::Gap)));
    fixture.upload();
    assert_eq!(fixture.planned(), None);
    fixture.commit();
    assert_eq!((fixture.state.tiered_end(), fixture.planned(), fixture.visit().is_overdue), (50, None, false));
}

#[test]
fn a_leader_without_the_records_follows_the_verdict() {
    let mut fixture = Fixture::new(&[50, 300]);
    let Inquiry { missing, has_waited } = fixture.visit().inquiry.unwrap();
    assert_eq!((has_waited, fixture.planned(), fixture.proposed()), (false, None, None));
    fixture.leader.conclude(missing, Verdict::HandOver(BrokerId(2)));
    assert_eq!(fixture.visit().proposal, Some(TieredChange::HandOver(BrokerId(2))));
    fixture.now_ms = 5_000;
    assert!(fixture.visit().inquiry.unwrap().has_waited);
    assert!(!fixture.leader.conclude(MissingRecords { offset: 1, ..missing }, Verdict::GiveUp));
    assert!(fixture.leader.conclude(missing, Verdict::GiveUp));
    assert_eq!(fixture.planned(), Some((0..50, UploadKind::Gap)));
}

#[test]
fn uploads_end_before_damage_and_continue_after_a_repair_or_a_deletion() {
    let mut fixture = Fixture::new(&[0, 300]);
    fixture.damage = Some(30..40);
    assert_eq!(fixture.upload().end, 30);
    assert_eq!((fixture.visit().inquiry, fixture.planned()), (None, None));
    fixture.commit();
    let inquiry = fixture.visit().inquiry.unwrap();
    assert!(!fixture.leader.conclude(inquiry.missing, inquiry.judge(&[])));
    assert_eq!(fixture.planned(), None);
    fixture.damage = None;
    assert_eq!(fixture.planned(), Some((30..300, UploadKind::Full)));
    fixture.damage = Some(30..40);
    fixture.leader.retention.raise_start(40);
    fixture.commit();
    assert_eq!(fixture.planned(), Some((40..300, UploadKind::Full)));
}

#[test]
fn records_with_old_timestamps_expire_only_at_the_next_check_of_retention() {
    let mut fixture = Fixture::new(&[0, 0]);
    (fixture.rules.retention_interval_ms, fixture.settings.retention_ms) = (1_000, Some(5));
    assert_eq!(fixture.visit().next_visit_ms, Some(1_000));
    fixture.now_ms = 1_000;
    assert_eq!(fixture.visit().next_visit_ms, None, "an idle partition needs no further check");

    // The checks that the idle partition has skipped are not made up for.
    (fixture.bounds, fixture.stable, fixture.now_ms) = (vec![0, 10], 10, 5_200);
    let steps = fixture.visit();
    assert_eq!((steps.retention.expired_below, steps.next_visit_ms), (None, Some(6_000)));
    // An election does not postpone the check.
    (fixture.leader, fixture.now_ms) = (TieredLeader::new(EPOCH + 1), 5_999);
    assert_eq!(fixture.visit().retention.expired_below, None);
    fixture.now_ms = 6_040;
    assert_eq!(fixture.visit().retention.expired_below, Some(10));
}

#[test]
fn a_check_of_retention_continues_after_it_has_read_a_list() {
    let mut fixture = Fixture::new(&[0, 300]);
    let [_, second, _] = [(); 3].map(|()| fixture.upload());
    fixture.commit();
    (fixture.rules.retention_interval_ms, fixture.settings.retention_bytes) = (1_000, Some(100));
    assert_eq!(fixture.visit().retention.expired_below, None);
    fixture.now_ms = 1_010;
    assert_eq!(fixture.visit().retention.needs_entries_from, Some(100));
    let entry = ObjectEntry { name: second, record_bytes: 100, bytes_before: 100, ..ObjectEntry::default() };
    assert!(fixture.leader.retention.add_entries(&fixture.state, 100, vec![entry]));
    fixture.now_ms = 1_100;
    assert_eq!(fixture.visit().retention.expired_below, Some(200));
}

#[test]
fn a_backfill_is_late_only_while_it_makes_no_progress() {
    let mut fixture = Fixture::new(&[50, 100]);
    fixture.state.phase = BucketPhase::Tiered(TieredPhase::Backfilling);
    for (now_ms, start, is_late) in [(0, 50, false), (5_000, 40, false), (9_999, 40, false), (10_000, 40, true)] {
        (fixture.now_ms, fixture.bounds[0]) = (now_ms, start);
        assert_eq!(fixture.visit().is_backfill_late, is_late, "at {now_ms} ms");
    }
}
