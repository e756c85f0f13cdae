// SPDX-License-Identifier: Apache-2.0
//! What the history keeps, and when it lets go.
use odradek_model::{BackupPhase, SPARSE_HISTORY, SPARSE_INTERVAL};
use odradek_tiering::bucket_manager::decode_cut;
use odradek_tiering::keys::{ParsedKey, parse_key};

use super::*;

const SNAPSHOTS: &str = "c/snapshots/";
const ALL_BASES: [Offset; 4] = [0, 10, 20, 30];

impl Test {
    /// A backup with a history of this many seconds, whose first two objects expire after a minute.
    async fn trimmed_with_history(seconds: u64) -> Self {
        let mut test = Self::backup(30);
        test.set_seconds(BACKUP_HISTORY, seconds);
        test.run_for(60).await;
        test.commit(20, 30);
        test
    }

    fn set_seconds(&mut self, name: &str, seconds: u64) {
        self.set_default(name, &(seconds * 1000).to_string());
    }

    async fn begin_new_term(&mut self) {
        self.set_controller(false);
        self.run_for(1).await;
        self.set_controller(true);
    }

    fn history(&self) -> HistoryStatus {
        self.manager.backup_status().unwrap().history
    }

    /// Checks that the bucket contains the whole chain of each cut, and returns the times of the cuts in seconds.
    fn restorable_moments(&self) -> Vec<i64> {
        let stored = self.store.objects();
        let names: Vec<_> = (stored.keys())
            .filter_map(|key| match parse_key(&key["c/".len()..]) {
                ParsedKey::Object(_, name) => Some(name),
                _ => None,
            })
            .collect();
        let snapshots = stored.iter().filter(|(key, _)| key.starts_with(SNAPSHOTS));
        let cuts: Vec<_> = snapshots.filter_map(|(_, bytes)| decode_cut(bytes).unwrap()).collect();
        for cut in &cuts {
            let Some(state) = cut.image.bucket_state(self.key) else { continue };
            let (mut id, mut base) = (state.objects.unwrap().head.name.id, state.tiered_end());
            while base > state.log_start.0 {
                let found = names.iter().find(|name| name.id == id && name.end == base);
                let name = found.unwrap_or_else(|| panic!("the cut at {} ms lacks offset {}", cut.time_ms, base - 1));
                (id, base) = (name.previous, name.base);
            }
        }
        cuts.iter().map(|cut| cut.time_ms / 1000).collect()
    }
}

#[tokio::test(start_paused = true)]
async fn elections_neither_shorten_nor_extend_the_history() {
    let mut test = Test::trimmed_with_history(600).await;
    // Each term is shorter than the delay of deletions.
    for now in (120..=1200).step_by(60) {
        test.begin_new_term().await;
        assert_eq!(test.history().length_ms, 600_000);
        test.run_for(59).await;
        let (moments, history) = (test.restorable_moments(), test.history());
        assert!((now - 720..=(now - 600).max(10)).contains(&moments[0]), "at {now}: {moments:?}");
        assert_eq!(history.oldest_point_ms.map(|point_ms| point_ms / 1000), Some(moments[0]));
        assert_eq!(history.snapshots, moments.len());
        assert_eq!(test.manager.status().delete_lag_bytes, 0);
    }
    assert_eq!(test.stored_bases(), [20, 30]);
}

#[tokio::test(start_paused = true)]
async fn the_cost_follows_what_only_the_history_needs() {
    let mut test = Test::trimmed_with_history(300).await;
    let cost_of_objects = |test: &Test| {
        let snapshots = test.store.objects().into_iter().filter(|(key, _)| key.starts_with(SNAPSHOTS));
        test.history().bytes.unwrap() - snapshots.map(|(_, bytes)| bytes.len() as u64).sum::<u64>()
    };
    test.run_for(DELAY).await;
    assert_eq!(cost_of_objects(&test), test.chain[2].entry.bytes_before);
    test.run_for(5 * DELAY).await;
    assert_eq!((cost_of_objects(&test), test.stored_bases()), (0, vec![20, 30]));
}

#[tokio::test(start_paused = true)]
async fn a_shorter_history_counts_only_after_the_delay() {
    let mut test = Test::trimmed_with_history(5000).await;
    // The mistake meets the rounds in different phases.
    for pause in [230, 260, 290] {
        test.run_for(pause).await;
        test.set_seconds(BACKUP_HISTORY, 0);
        test.run_for(DELAY / 2).await;
        test.begin_new_term().await;
        test.run_for(DELAY / 2 - 2).await;
        test.set_seconds(BACKUP_HISTORY, 5000);
    }
    test.run_for(3 * DELAY).await;
    assert!(test.store.take_deleted().is_empty());
    test.set_seconds(BACKUP_HISTORY, 0);
    assert_eq!(test.history().length_ms, 0);
    test.run_for(3 * DELAY).await;
    assert_eq!(test.stored_bases(), [20, 30]);
}

#[tokio::test(start_paused = true)]
async fn a_sparse_cut_stays_restorable_through_merges_trims_new_chains_and_a_purge() {
    let mut test = Test::backup(30);
    for (name, seconds) in [(SPARSE_HISTORY, 3000), (SPARSE_INTERVAL, 500), (DELETED_TOPIC_RETENTION, 0)] {
        test.set_seconds(name, seconds);
    }
    let mut short_lived = None;
    for step in 0..25 {
        match step {
            1 => {
                test.merge_chain();
                test.commit(0, 40);
            }
            6 => test.commit(20, 40),
            // No sparse cut contains the first of these chains.
            11 | 12 => {
                test.generation += 2;
                test.chain = vec![test.upload(None, 40, None); 4];
                test.commit(0, 40);
                short_lived.get_or_insert(test.chain[0].clone());
            }
            14 => test.begin_new_term().await,
            17 => drop(test.decide(&DeleteTopics { topics: vec![TopicReference::Id(test.key.topic)] }.into())),
            _ => {}
        }
        test.run_for(DELAY).await;
        test.restorable_moments();
    }
    let periods: Vec<_> = test.restorable_moments().iter().map(|moment| moment / 500).collect();
    assert_eq!(periods[..5], [0, 1, 2, 3, 4]);
    assert!(!test.is_stored(&short_lived.unwrap()) && test.is_stored(&test.chain[0]));
    let status = test.manager.status();
    assert_eq!((status.problems, status.delete_lag_bytes, test.history().sparse_length_ms), (vec![], 0, 3_000_000));
    for _ in 0..23 {
        test.run_for(DELAY).await;
        test.restorable_moments();
    }
    assert!(test.store.objects().keys().all(|key| key.starts_with(SNAPSHOTS)));
}

#[tokio::test(start_paused = true)]
async fn no_object_is_deleted_while_the_snapshots_cannot_be_read_or_deleted() {
    for operation in [Operation::Get, Operation::Delete] {
        let mut test = Test::trimmed_with_history(0).await;
        test.store.set_refusal(Some((operation, SNAPSHOTS.to_owned())));
        test.begin_new_term().await;
        test.run_for(4 * DELAY).await;
        assert!(test.manager.status().has_failed_deletion && test.stored_bases() == ALL_BASES);
        test.store.set_refusal(None);
        test.run_for(2 * DELAY).await;
        assert!(!test.manager.status().has_failed_deletion && test.stored_bases() == [20, 30]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_damaged_sparse_snapshot_keeps_its_objects_for_a_repair() {
    let mut test = Test::trimmed_with_history(0).await;
    test.set_seconds(SPARSE_HISTORY, 5000);
    test.run_for(3 * DELAY).await;
    let (key, intact) = test.store.objects().into_iter().find(|(key, _)| key.starts_with(SNAPSHOTS)).unwrap();
    test.store.insert(&key, intact.slice(..intact.len() - 1));
    test.begin_new_term().await;
    test.run_for(3 * DELAY).await;
    assert!(test.history().oldest_point_ms > Some(60_000));
    assert!(test.store.object(&key).is_some() && test.stored_bases() == ALL_BASES);
    test.store.insert(&key, intact);
    test.run_for(2 * DELAY).await;
    assert!(test.history().oldest_point_ms.is_some_and(|point_ms| point_ms < 60_000));
    assert!(test.restorable_moments()[0] < 60);
}

#[tokio::test(start_paused = true)]
async fn the_current_chain_is_checked_long_before_the_history_ends() {
    let mut test = Test::backup(30);
    test.set_seconds(BACKUP_HISTORY, 100_000);
    test.run_for(2 * DELAY).await;
    test.merge_chain();
    test.commit(0, 40);
    test.run_for(FULL_INTERVAL + 2 * DELAY).await;
    assert_eq!((test.state().generation, test.manager.status().problems), (1, vec![]));
    test.store.remove(&test.path(&test.chain[3]));
    test.run_for(FULL_INTERVAL + 2 * DELAY).await;
    assert_eq!((test.state().generation, test.state().objects), (3, None));
}

#[tokio::test(start_paused = true)]
async fn a_cluster_without_backups_keeps_and_reports_no_history() {
    let mut test = Test::with(BucketPhase::Backup(BackupPhase::Uploading), &[(BACKUP_HISTORY, "9000000")]);
    test.run_for(2 * DELAY).await;
    assert_eq!((test.history(), test.stored_bases()), (HistoryStatus::default(), vec![]));
}

#[tokio::test(start_paused = true)]
async fn the_history_from_before_a_conflict_stays_for_its_length_after_the_conflict() {
    let mut test = Test::trimmed_with_history(600).await;
    let conflict_id = test.restore_later(test.image.clone()).await;
    test.run_for(600).await;
    let value = Some(conflict_id.to_string());
    test.apply(&[BrokerSettingRecord { broker_id: -1, name: RESUME_STALL_ID.into(), value }.into()]);
    test.run_for(600).await;
    assert!(test.image.bucket_conflict().is_none() && test.store.take_deleted().is_empty());
    test.run_for(3 * DELAY).await;
    assert!(test.restorable_moments()[0] > 860 && !test.is_stored(&test.chain[0]));
}

#[tokio::test(start_paused = true)]
async fn a_controller_whose_file_lacks_the_history_keeps_the_stored_length() {
    let phase = BucketPhase::Backup(BackupPhase::Uploading);
    let mut first = Test::with(phase, &[(BACKUP_ENABLE, "true"), (SPARSE_HISTORY, "604800000")]);
    first.run_for(3).await;
    let settings = first.image.bucket().history_settings.clone();
    let mut second = Test::backup(30);
    second.decide(&odradek_metadata::AlterBackup::StoreHistory { settings }.into());
    second.run_for(3).await;
    assert_eq!(second.history().sparse_length_ms, 604_800_000);
}
