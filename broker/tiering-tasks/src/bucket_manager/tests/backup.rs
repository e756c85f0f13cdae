// SPDX-License-Identifier: Apache-2.0
//! Cuts, the recovery point, and the deletion of backups and of kept topics.
use odradek_model::{BackupPhase, BucketPhase, LeaderEpoch, TieredPhase};
use odradek_tiering::bucket_manager::decode_snapshot_header;
use odradek_wire::private::{BackupStepRequest, BackupStepResponse};

use super::*;

/// Brokers that report the same log end for every partition.
#[derive(Debug, Default)]
pub(super) struct Leaders {
    pub(super) log_end: Mutex<Offset>,
    /// The log start, if a transaction is open from there on.
    open_from: Mutex<Option<Offset>>,
    /// The step that fails, if any.
    broken: Mutex<Option<i8>>,
    asked: Mutex<Vec<(i8, TopicIdPartition)>>,
}

impl Steps for Leaders {
    fn ask_about_cut<'a>(
        &'a self,
        _broker: BrokerId,
        kind: i8,
        _cut_id: i64,
        keys: &'a [(TopicIdPartition, LeaderEpoch)],
    ) -> Pin<Box<dyn Future<Output = Result<BackupStepResponse, String>> + Send + 'a>> {
        self.asked.lock().extend(keys.iter().map(|(key, _)| (kind, *key)));
        let result = match kind {
            _ if *self.broken.lock() == Some(kind) => BackupStepRequest::BROKEN,
            BackupStepRequest::FLUSH | BackupStepRequest::NOTE_ENDS => *self.log_end.lock(),
            BackupStepRequest::HOLD_RECORDS => self.open_from.lock().unwrap_or(0),
            _ => 0,
        };
        let results = vec![result; keys.len()];
        let stable_offsets = vec![self.open_from.lock().unwrap_or(result); keys.len()];
        let mut response = BackupStepResponse { results, stable_offsets, ..BackupStepResponse::default() };
        if kind == BackupStepRequest::DOWNLOADED {
            response.broker_epoch = -1;
        }
        Box::pin(std::future::ready(Ok(response)))
    }
}

impl Test {
    /// A backup that ends at 30, and a leader that reports this log end.
    pub(super) fn backup(log_end: Offset) -> Self {
        let mut test = Self::with(BucketPhase::Backup(BackupPhase::Uploading), &[(BACKUP_ENABLE, "true")]);
        test.elect(test.key, 1);
        *test.leaders.log_end.lock() = log_end;
        test
    }

    fn elect(&mut self, key: TopicIdPartition, epoch: LeaderEpoch) {
        let record = PartitionRecord {
            topic_id: Bytes::copy_from_slice(key.topic.0.as_bytes()),
            replicas: vec![0],
            isr: vec![0],
            leader: 0,
            leader_epoch: epoch,
            partition_epoch: epoch,
            ..PartitionRecord::default()
        };
        self.apply(&[record.into()]);
    }

    fn create_topic(&mut self, name: &str) -> TopicIdPartition {
        let key = TopicIdPartition { topic: TopicId(self.manager.parts.random.uuid()), partition: 0 };
        let id = Bytes::copy_from_slice(key.topic.0.as_bytes());
        self.apply(&[TopicRecord { id, name: name.into(), ..TopicRecord::default() }.into()]);
        self.elect(key, 0);
        key
    }

    pub(super) fn set_default(&mut self, name: &str, value: &str) {
        self.apply(&[BrokerSettingRecord { broker_id: -1, name: name.into(), value: Some(value.into()) }.into()]);
    }

    pub(super) fn state(&self) -> BucketState {
        **self.image.bucket_state(self.key).unwrap()
    }

    fn unprotected(&self) -> Vec<String> {
        self.manager.backup_status().unwrap().unprotected_topics(&self.image).map(ToString::to_string).collect()
    }

    /// The recovery point, on which the status and the newest snapshot have to agree.
    fn recovery_point(&self) -> Option<Timestamp> {
        let newest = self.store.objects().into_keys().rfind(|key| key.starts_with("c/snapshots/")).unwrap();
        let point_ms = decode_snapshot_header(&self.store.object(&newest).unwrap()).unwrap().recovery_point_ms;
        assert_eq!(self.manager.backup_status().unwrap().recovery_point_ms, point_ms);
        point_ms
    }
}

#[tokio::test(start_paused = true)]
async fn snapshots_go_on_with_the_last_cut_while_a_partition_holds_the_next_one_back() {
    let mut test = Test::backup(-1);
    test.run_for(29).await;
    assert_eq!((test.recovery_point(), test.manager.backup_status().unwrap().age_ms), (None, 29_000));
    assert_eq!(test.unprotected(), ["t"]);
    *test.leaders.log_end.lock() = 30;
    test.run_for(30).await;
    assert!(test.recovery_point() >= Some(29_000) && test.unprotected().is_empty());

    *test.leaders.log_end.lock() = 40;
    test.run_for(30).await;
    let held_back = test.recovery_point();
    test.run_for(60).await;
    assert!(held_back.is_some() && test.recovery_point() == held_back);
    assert!(test.manager.backup_status().unwrap().lagging.unwrap().contains("offsets 30 to 39"));
    assert!(test.manager.status().snapshot_age_ms < 15_000);
    test.commit(0, 40);
    test.run_for(30).await;
    assert!(test.recovery_point() >= Some(119_000) && test.manager.backup_status().unwrap().lagging.is_none());
    test.set_controller(false);
    assert_eq!(test.manager.backup_status(), None);
}

#[tokio::test(start_paused = true)]
async fn the_ends_are_noted_stage_by_stage_while_commits_wait() {
    use BackupStepRequest as Step;
    let mut test = Test::backup(0);
    let [schemas, offsets, journal] =
        ["_schemas", "connect-offsets", TRANSACTIONS_TOPIC].map(|name| test.create_topic(name));
    test.set_default("remote.log.snapshot.interval.ms", "80000");
    test.run_for(20).await;
    let mut asked = test.leaders.asked.lock().clone();
    asked.dedup_by(|later, earlier| later.0 == earlier.0 && later.0 != Step::NOTE_ENDS);
    let kinds: Vec<_> = asked.iter().map(|(kind, _)| *kind).collect();
    assert_eq!((kinds[0], &kinds[6..]), (Step::HOLD_RECORDS, &[Step::RELEASE_RECORDS][..]));
    let noted = [offsets, test.key, schemas].map(|key| (Step::NOTE_ENDS, key));
    assert_eq!(
        asked[1..6],
        [&[(Step::HOLD_COMMITS, journal)][..], &noted, &[(Step::RELEASE_COMMITS, journal)]].concat()
    );
}

#[tokio::test(start_paused = true)]
async fn a_topic_that_keeps_preventing_cuts_becomes_unprotected_and_the_recovery_point_advances() {
    let mut test = Test::backup(30);
    test.run_for(30).await;
    let mut points = Vec::new();
    for start in [30, 40, 50, 60, 70] {
        let trimmed = BucketState { log_start: LogStart(start), objects: None, ..test.state() };
        test.apply(&[TieredPartitionRecord::new(test.key, &trimmed).into()]);
        (*test.leaders.open_from.lock(), *test.leaders.log_end.lock()) = (Some(start), start + 10);
        test.run_for(40).await;
        points.push((test.recovery_point(), test.unprotected().len()));
    }
    assert!(points[..4].iter().all(|point| *point == (points[0].0, 0)), "{points:?}");
    assert!(points[4].0 > points[0].0 && points[4].1 == 1, "{points:?}");
}

#[tokio::test(start_paused = true)]
async fn a_broken_hold_gives_no_cut_and_the_status_says_why() {
    for (step, reason) in [
        (BackupStepRequest::HOLD_COMMITS, "__transaction_state-0: on broker 0"),
        (BackupStepRequest::RELEASE_COMMITS, "commits on broker 0 could not wait"),
    ] {
        let mut test = Test::backup(30);
        test.create_topic(TRANSACTIONS_TOPIC);
        *test.leaders.broken.lock() = Some(step);
        test.run_for(60).await;
        assert_eq!(test.recovery_point(), None);
        assert!(test.manager.backup_status().unwrap().lagging.unwrap().starts_with(reason));
        assert!(test.leaders.asked.lock().contains(&(BackupStepRequest::FLUSH, test.key)));
    }
}

#[tokio::test(start_paused = true)]
async fn the_objects_of_the_last_cut_stay_until_there_is_a_newer_one() {
    let mut test = Test::backup(30);
    test.run_for(30).await;
    *test.leaders.broken.lock() = Some(BackupStepRequest::HOLD_RECORDS);
    test.run_for(30).await;
    test.commit(20, 30);
    test.run_for(4 * DELAY).await;
    assert_eq!(test.stored_bases(), [0, 10, 20, 30]);
}

#[tokio::test(start_paused = true)]
async fn a_moment_stays_in_the_bucket_while_a_restore_copies_it() {
    use odradek_metadata::records::RegisterBrokerRecord;
    use odradek_metadata::{
        AlterBackup, AlterSettings, BrokerSettingsScope, ResourceChanges, RestoreStage, SettingOperation,
        SettingsResource,
    };
    let mut test = Test::backup(30);
    test.set_default(BACKUP_HISTORY, "0");
    // The copy waits for this broker, which never answers with its epoch.
    let (incarnation, directory_id) = (Bytes::from_static(&[1; 16]), Bytes::from_static(&[1; 16]));
    test.apply(&[RegisterBrokerRecord { broker_epoch: 100, incarnation, directory_id, ..Default::default() }.into()]);
    test.run_for(30).await;
    let (id, now_ms) = (TopicId(test.manager.parts.random.uuid()), test.manager.parts.clock.now_ms());
    let request = SettingOperation::Set(Some(format!("t copy {} at:{now_ms}", id.0.simple())));
    let resources = vec![ResourceChanges {
        resource: SettingsResource::Broker(BrokerSettingsScope::AllBrokers),
        changes: vec![(odradek_model::RESTORE_TOPIC.to_owned(), request)],
        replace_all: false,
    }];
    test.decide(&AlterSettings { resources, validate_only: false }.into());
    test.commit(20, 30);
    test.run_for(5 * DELAY).await;
    let restore = test.image.topic_restore().unwrap();
    assert_eq!((restore.stage, restore.deleted), (RestoreStage::Copying, test.key.topic), "{restore:?}");
    assert!(test.is_stored(&test.chain[0]));

    test.decide(&AlterBackup::FailTopic { id, reason: "given up".into() }.into());
    test.run_for(5 * DELAY).await;
    assert!(!test.is_stored(&test.chain[0]));
}

#[tokio::test(start_paused = true)]
async fn only_an_explicit_false_ends_a_backup() {
    let mut first = Test::backup(30);
    first.run_for(3).await;
    assert_eq!(first.image.bucket().is_backup_enabled, Some(true));
    for (settings, is_kept) in [(&[][..], true), (&[(BACKUP_ENABLE, "false")], false)] {
        let mut test = Test::with(BucketPhase::Backup(BackupPhase::Uploading), settings);
        test.decide(&odradek_metadata::AlterBackup::StoreChoice { is_enabled: true }.into());
        test.set_controller(false);
        assert_eq!(test.manager.contradicting_backup_setting().is_none(), is_kept);
        test.set_controller(true);
        test.run_for(5).await;
        assert_eq!((test.state().objects.is_some(), test.image.bucket().is_backup_enabled), (is_kept, Some(is_kept)));
        assert_eq!(test.manager.backup_status().unwrap().is_enabled, is_kept);
    }
}

#[tokio::test(start_paused = true)]
async fn a_shorter_interval_ends_the_current_wait() {
    let mut test = Test::new();
    test.set_default("remote.log.snapshot.interval.ms", "9000000");
    test.run_for(50).await;
    assert_eq!(test.store.requests(Operation::Put), 1);
    test.set_default("remote.log.snapshot.interval.ms", "20000");
    test.run_for(5).await;
    assert_eq!(test.store.requests(Operation::Put), 2);
}

#[tokio::test(start_paused = true)]
async fn a_cluster_without_topics_has_a_snapshot_and_its_first_topic_causes_the_next() {
    let mut test = Test::backup(0);
    test.image = Image::empty();
    test.apply(&bootstrap(&test.image, &ClusterId::new("c").unwrap()));
    test.set_default("remote.log.snapshot.interval.ms", "9000000");
    // A snapshot stores an unknown recovery point as 0, which is where this clock begins.
    tokio::time::sleep(Duration::from_secs(1)).await;
    test.run_for(20).await;
    assert_eq!(test.recovery_point(), Some(2000));
    test.key = test.create_topic("first");
    test.run_for(10).await;
    assert_eq!(test.state().phase, BucketPhase::Backup(BackupPhase::Uploading));
    assert!(test.recovery_point() >= Some(20_000));
}

#[tokio::test(start_paused = true)]
async fn without_the_setting_backups_are_dropped_and_no_leader_is_asked() {
    let mut test = Test::with(BucketPhase::Backup(BackupPhase::Uploading), &[]);
    test.elect(test.key, 1);
    test.run_for(2 * DELAY).await;
    assert_eq!((test.state().phase, test.recovery_point()), (BucketPhase::Disabled, None));
    assert!(test.stored_bases().is_empty() && test.leaders.asked.lock().is_empty());
}

#[tokio::test(start_paused = true)]
async fn the_orphan_of_a_backup_is_deleted_although_it_differs() {
    let mut test = Test::backup(30);
    let orphan = test.upload(None, 25, Some(24));
    test.run_for(3 * DELAY).await;
    assert_eq!((test.is_stored(&orphan), test.stored_bases()), (false, vec![0, 10, 20, 30]));
    assert_eq!(test.state().tiered_end(), 30);
}

#[tokio::test(start_paused = true)]
async fn a_lost_object_resets_the_backup_and_withdraws_the_recovery_point() {
    for lost in 0..3 {
        for has_orphan in [false, true] {
            let mut test = Test::backup(30);
            if has_orphan {
                test.upload(None, 30, None);
            }
            test.store.remove(&test.path(&test.chain[lost]));
            test.run_for(2 * DELAY).await;
            assert_eq!((test.state().generation, test.state().objects, test.recovery_point()), (3, None, None));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_lost_object_resets_a_backup_only_once_a_leader_can_upload_it_again() {
    let mut test = Test::backup(30);
    test.run_for(29).await;
    let topic_id = Bytes::copy_from_slice(test.key.topic.0.as_bytes());
    let (replicas, leader_epoch, partition_epoch) = (vec![0], 2, 2);
    let leaderless =
        PartitionRecord { topic_id, replicas, leader: -1, leader_epoch, partition_epoch, ..PartitionRecord::default() };
    test.apply(&[leaderless.into()]);
    test.store.remove(&test.path(&test.chain[1]));
    test.run_for(3 * DELAY).await;
    assert_eq!((test.state().tiered_end(), test.recovery_point()), (30, None));
    test.elect(test.key, 3);
    test.run_for(3 * DELAY).await;
    assert_eq!(test.state().objects, None);
}

#[tokio::test(start_paused = true)]
async fn an_emptied_store_restarts_idle_backups_and_withdraws_the_recovery_point() {
    for (removed, end) in [("c/snapshots/", 30), ("c/", 0)] {
        let mut test = Test::backup(30);
        test.run_for(29).await;
        for key in test.store.objects().keys().filter(|key| key.starts_with(removed)) {
            test.store.remove(key);
        }
        test.run_for(30).await;
        assert_eq!((test.state().phase, test.state().tiered_end()), (BucketPhase::Backup(BackupPhase::Uploading), end));
        assert_eq!(test.recovery_point().is_some(), end > 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_deleted_topic_keeps_its_objects_until_its_retention_has_ended() {
    let mut test = Test::with(BucketPhase::Tiered(TieredPhase::Active), &[(DELETED_TOPIC_RETENTION, "300000")]);
    test.decide(&DeleteTopics { topics: vec![TopicReference::Id(test.key.topic)] }.into());
    test.run_for(300 + DELAY).await;
    assert_eq!((test.stored_bases().len(), test.manager.status().unknown_prefixes), (4, 0));
    test.run_for(2 * DELAY).await;
    assert!(test.stored_bases().is_empty());
}

#[tokio::test(start_paused = true)]
async fn an_adoption_resets_a_backup_unless_the_other_cluster_has_tiered_the_topic() {
    for phase in [BucketPhase::Backup(BackupPhase::Uploading), BucketPhase::Tiered(TieredPhase::Active)] {
        let mut test = Test::backup(30);
        let old = test.image.clone();
        (test.phase, test.generation) = (phase, 5);
        test.chain = vec![test.upload(None, 30, None); 3];
        test.commit(0, 30);
        let conflict_id = test.restore_later(old).await;
        test.leaders.asked.lock().clear();
        test.run_for(DELAY).await;
        assert!(test.leaders.asked.lock().is_empty() && test.recovery_point().is_none());
        test.approve(conflict_id);
        test.run_for(DELAY).await;
        if phase == BackupPhase::Uploading {
            assert_eq!((test.image.bucket_conflict(), test.state().generation, test.state().objects), (None, 7, None));
        } else {
            assert!(test.manager.status().problems[0].contains("remote.storage.enable=true"));
            assert_eq!(test.state().generation, 1);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_adoption_waits_if_the_first_backup_of_a_topic_would_replace_its_tiered_records() {
    for phase in [BucketPhase::Tiered(TieredPhase::Starting), BucketPhase::Tiered(TieredPhase::Active)] {
        let mut test = Test::backup(0);
        let key = test.create_topic("young");
        let old = test.image.clone();
        let state = BucketState { phase, generation: 2, version: 0, log_start: LogStart(0), objects: None };
        test.apply(&[TieredPartitionRecord::new(key, &state).into()]);
        let conflict_id = test.restore_later(old).await;
        test.approve(conflict_id);
        test.run_for(DELAY).await;
        assert!(test.image.bucket_state(key).is_none());
        assert!(test.manager.status().problems[0].contains("young --set remote.storage.enable=true"));
    }
}

#[tokio::test(start_paused = true)]
async fn an_adoption_waits_if_a_topic_became_tiered_after_the_last_snapshot() {
    for (phase, has_state) in [
        (BucketPhase::Tiered(TieredPhase::Active), true),
        (BucketPhase::Tiered(TieredPhase::Active), false),
        (BucketPhase::Backup(BackupPhase::Uploading), true),
    ] {
        let mut test = Test::backup(0);
        if !has_state {
            test.key = test.create_topic("young");
        }
        let conflict_id = test.restore_later(test.image.clone()).await;
        (test.phase, test.generation) = (phase, 4);
        let object = test.upload(None, 50, None);
        test.approve(conflict_id);
        test.run_for(3 * DELAY).await;
        let waits = test.manager.status().problems.iter().any(|problem| problem.contains("has tiered objects"));
        assert_eq!([waits, test.is_stored(&object)], [phase == TieredPhase::Active; 2]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_tiered_object_beside_a_backup_is_kept() {
    let mut test = Test::backup(30);
    (test.phase, test.generation) = (BucketPhase::Tiered(TieredPhase::Active), 3);
    let object = test.upload(None, 25, Some(24));
    test.run_for(3 * DELAY).await;
    assert!(test.is_stored(&object));
}

#[tokio::test(start_paused = true)]
async fn the_age_of_the_recovery_point_survives_changes_of_the_controller() {
    for log_end in [30, 40] {
        let mut test = Test::backup(log_end);
        test.run_for(29).await;
        *test.leaders.log_end.lock() = 40;
        for term in 1..4 {
            test.set_controller(false);
            test.run_for(1).await;
            test.set_controller(true);
            test.run_for(19).await;
            let status = test.manager.backup_status().unwrap();
            assert!(status.recovery_point_ms.is_none() && status.age_ms > term * 20_000, "{status:?}");
        }
    }
}
