// SPDX-License-Identifier: Apache-2.0
//! Adoptions of a bucket in which substitutes replace lost objects.
use std::ops::Range;

use odradek_records::BatchHeader;
use odradek_tiering::substitute::{SUBSTITUTE_EPOCH, substitute_id};

use super::*;
use crate::chain::tests::read_at;

impl Test {
    /// Replaces the chain. The ids of one leader prove its objects even where lists are lost.
    fn upload_chain_of_one_leader(&mut self, end: Offset) {
        for object in std::mem::take(&mut self.chain) {
            self.store.remove(&self.path(&object));
        }
        let mut list = ObjectList::new(2);
        for (previous, base) in (0..).zip((0..end).step_by(10)) {
            let name = ObjectName { generation: 1, base, end: base + 10, leader_epoch: 0, id: previous + 1, previous };
            let footer = self.store_object(name, &list, 0, None);
            list = footer.list.clone();
            self.chain.push(footer);
        }
    }

    fn substitute(&self, lost: &Footer, offsets: Range<Offset>, epoch: i32, differs_at: Option<Offset>) -> Footer {
        let (lost, Range { start: base, end }) = (lost.entry.name, offsets);
        let id = substitute_id(&lost, self.manager.parts.random.number());
        let name = ObjectName { base, end, leader_epoch: SUBSTITUTE_EPOCH, id, previous: 0, ..lost };
        self.store_object(name, &ObjectList::new(2), epoch, differs_at)
    }

    /// Removes or truncates an object, and stores a substitute for all of it.
    fn replace(&self, object: &Footer, is_truncated: bool) {
        let content = self.store.remove(&self.path(object)).unwrap();
        if is_truncated {
            self.store.insert(&self.path(object), content.slice(..content.len() / 2));
        }
        self.substitute(object, object.entry.name.base..object.entry.name.end, 0, None);
    }

    /// Approves the adoption, and returns the tiered end after it, or `None` while it waits.
    async fn adopt(&mut self, conflict_id: i64) -> Option<Offset> {
        self.approve(conflict_id);
        self.run_for(40).await;
        self.image.bucket_conflict().is_none().then(|| self.image.bucket_state(self.key).unwrap().tiered_end())
    }

    async fn assert_readable(&self, case: &str) {
        let state = self.image.bucket_state(self.key).unwrap();
        for offset in (state.log_start.0..state.tiered_end()).step_by(5) {
            let batch = read_at(&self.manager.parts.bucket, self.key, state, offset).await;
            assert_eq!(batch.map(|batch| BatchHeader::parse(&batch).unwrap().base_offset), Some(offset), "{case}");
        }
        let objects = state.objects.unwrap();
        assert!(objects.max_timestamp >= state.tiered_end() - 1, "{case}");
        // Retention by size would delete too much if the size were too high.
        let bytes_before = self.chain.iter().find(|object| object.entry.name.end == state.tiered_end());
        assert!(objects.head.bytes_before <= bytes_before.unwrap().entry.bytes_before, "{case}");
    }
}

/// A chain up to offset 80, a snapshot that ends at `snapshot_end`, and a cluster whose volumes were restored to offset 30. Also
/// returns the id of the bucket conflict.
async fn restore_before(snapshot_end: Offset) -> (Test, i64) {
    let mut test = Test::new();
    test.upload_chain_of_one_leader(80);
    test.commit(0, 30);
    let old = test.image.clone();
    test.commit(0, snapshot_end);
    let conflict_id = test.restore_later(old).await;
    (test, conflict_id)
}

#[tokio::test(start_paused = true)]
async fn an_adoption_keeps_all_records_whichever_run_of_objects_has_substitutes() {
    let runs = (2..8).flat_map(|first| (first + 1..=8.min(first + 3)).map(move |end| first..end));
    for lost in runs {
        for (snapshot_end, is_truncated) in [(50, false), (50, true), (80, false), (80, true)] {
            let (mut test, conflict_id) = restore_before(snapshot_end).await;
            for object in &test.chain[lost.clone()] {
                test.replace(object, is_truncated);
            }
            let case = format!("objects {lost:?}, truncated: {is_truncated}, snapshot up to {snapshot_end}");
            assert_eq!(test.adopt(conflict_id).await, Some(80), "{case}: {:?}", test.manager.status().problems);
            test.assert_readable(&case).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_adoption_reaches_the_end_of_the_snapshot_whichever_run_of_objects_is_lost() {
    let runs = (2..8).flat_map(|first| (first + 1..=8).map(move |end| first..end));
    for (lost, snapshot_end) in runs.flat_map(|lost| [50, 80].map(|end| (lost.clone(), end))) {
        let (mut test, conflict_id) = restore_before(snapshot_end).await;
        for object in &test.chain[lost.clone()] {
            test.store.remove(&test.path(object));
        }
        let case = format!("objects {lost:?}, snapshot up to {snapshot_end}");
        assert!(test.adopt(conflict_id).await >= Some(snapshot_end), "{case}: {:?}", test.manager.status().problems);
        let state = test.image.bucket_state(test.key).unwrap();
        for offset in (0..snapshot_end).step_by(10) {
            let batch = read_at(&test.manager.parts.bucket, test.key, state, offset).await;
            assert_eq!(batch.is_none(), lost.contains(&(offset as usize / 10)), "{case}, offset {offset}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_adoption_takes_the_substitute_of_a_merge_that_is_newer_than_the_last_snapshot() {
    for is_truncated in [false, true] {
        let mut test = Test::new();
        let old = test.image.clone();
        test.merge_chain();
        let conflict_id = test.restore_later(old).await;
        test.replace(&test.chain[3], is_truncated);
        assert_eq!(test.adopt(conflict_id).await, Some(40), "{:?}", test.manager.status().problems);
        test.assert_readable("a merge").await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_adoption_compares_a_later_upload_with_the_substitute_of_a_lost_object() {
    for differs_at in [None, Some(42)] {
        let mut test = Test::new();
        let conflict_id = test.lose_metadata().await;
        let lost = test.upload(Some(&test.chain[3]), 50, None);
        test.upload(Some(&lost), 60, None);
        test.replace(&lost, false);
        test.leader_epoch = 1;
        test.upload(Some(&test.chain[3]), 45, differs_at);
        assert_eq!(test.adopt(conflict_id).await, differs_at.is_none().then_some(60));
    }
}

#[tokio::test(start_paused = true)]
async fn an_adoption_does_not_prefer_longer_orphans_to_a_substitute_with_other_records() {
    let mut test = Test::new();
    let conflict_id = test.lose_metadata().await;
    let orphan = test.upload(Some(&test.chain[3]), 60, Some(42));
    test.replace(&test.upload(Some(&test.chain[3]), 50, None), false);
    assert_eq!(test.adopt(conflict_id).await, None);
    assert!(test.manager.status().problems.iter().any(|problem| problem.contains(&test.path(&orphan))));
    test.store.remove(&test.path(&orphan));
    assert_eq!(test.adopt(conflict_id).await, Some(50));
}

#[tokio::test(start_paused = true)]
async fn an_adoption_ignores_substitutes_that_contradict_the_trusted_snapshot() {
    for is_switched_off in [false, true] {
        let mut test = Test::new();
        let old = test.image.clone();
        test.commit(0, 40);
        if is_switched_off {
            let (phase, version) = (BucketPhase::Disabled, test.image.end_offset());
            let state = BucketState { phase, generation: 3, version, log_start: LogStart(0), objects: None };
            test.apply(&[TieredPartitionRecord::new(test.key, &state).into()]);
        }
        let conflict_id = test.restore_later(old).await;
        let lost = test.upload(Some(&test.chain[3]), 50, None);
        test.store.remove(&test.path(&lost));
        test.substitute(&lost, 40..50, i32::from(!is_switched_off), None);
        // The approval of unproven objects is no damaged substitute.
        let approval = ObjectName { leader_epoch: SUBSTITUTE_EPOCH, ..lost.entry.name };
        test.store.insert(&format!("c/{}", object_key(test.key, &approval)), "trusted".into());
        assert_eq!(test.adopt(conflict_id).await, Some(if is_switched_off { 0 } else { 40 }));
    }
}
