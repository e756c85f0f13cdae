// SPDX-License-Identifier: Apache-2.0
//! The bucket manager with a bucket in memory and the controller's real decisions, on a paused clock.
mod backup;
mod history;
mod isolation;
mod lost_objects;
mod merges;

use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use odradek_log::EpochEntry;
use odradek_metadata::records::{
    BrokerSettingRecord, PartitionRecord, TieredPartitionRecord, TopicRecord, TopicSettingRecord,
};
use odradek_metadata::{
    ControllerCommand, ControllerReply, ControllerSettings, DeleteTopics, Image, Record, TopicReference, bootstrap,
    decide,
};
use odradek_model::{
    BACKUP_ENABLE, BACKUP_HISTORY, BucketPhase, BucketState, ClusterId, DELETED_TOPIC_RETENTION, LogStart, ObjectName,
    Offset, TieredObjects, TieredPhase, TopicId, TopicIdPartition,
};
use odradek_objects::{MemoryStore, Operation, StoreErrorKind, StoreFaults};
use odradek_peers::controller::{CommittedReply, ControllerInbox, ControllerStatus, NodeEvent, channel};
use odradek_records::{BatchBuilder, BatchOptions};
use odradek_tiering::keys::object_key;
use odradek_tiering::{Footer, FooterState, ObjectBuilder, ObjectList};
use tokio::time::timeout;

use self::backup::Leaders;
use super::*;
use crate::test_platform::Platform;

/// `remote.log.delete.delay.ms`, in seconds.
const DELAY: u64 = 100;
/// `remote.log.full.listing.interval.ms`, in seconds.
const FULL_INTERVAL: u64 = 1000;

struct Test {
    store: MemoryStore,
    image: Image,
    inbox: ControllerInbox,
    manager: Arc<BucketManager>,
    task: Pin<Box<dyn Future<Output = ()> + Send>>,
    key: TopicIdPartition,
    /// Four objects with ten offsets each.
    chain: Vec<Footer>,
    /// The generation of new objects and states.
    generation: u32,
    /// The leader epoch in the names of new objects.
    leader_epoch: i32,
    /// The phase of new states.
    phase: BucketPhase,
    leaders: Arc<Leaders>,
}

impl Test {
    /// An active controller whose metadata contains the first three objects.
    fn new() -> Self {
        Self::with(BucketPhase::Tiered(TieredPhase::Active), &[(DELETED_TOPIC_RETENTION, "0")])
    }

    fn with(phase: BucketPhase, further_settings: &[(&str, &str)]) -> Self {
        let seconds = [("delete.delay", DELAY), ("full.listing.interval", FULL_INTERVAL), ("snapshot.interval", 10)];
        let settings = seconds.map(|(name, seconds)| (format!("remote.log.{name}.ms"), (seconds * 1000).to_string()));
        let further = [(BACKUP_HISTORY, "0")]
            .iter()
            .chain(further_settings)
            .map(|&(name, value)| (name.to_owned(), value.to_owned()));
        let settings = Arc::new(BrokerSettings::parse(settings.into_iter().chain(further).collect()).unwrap());
        let leaders = Arc::new(Leaders::default());
        let platform = Platform::start();
        let key = TopicIdPartition { topic: TopicId(platform.uuid()), partition: 0 };
        let (store, cluster) = (MemoryStore::new(1), ClusterId::new("c").unwrap());
        store.set_faults(StoreFaults { has_short_pages: true, ..StoreFaults::default() });
        let (controller, inbox) = channel();
        let manager = BucketManager::new(ManagerParts {
            id: BrokerId(0),
            bucket: Arc::new(Bucket::new(Arc::new(store.clone()), &cluster, &settings, platform.clone())),
            settings,
            metadata: Arc::default(),
            controller,
            clock: platform.clone(),
            random: platform,
            steps: leaders.clone(),
            cluster_name: None,
            restore: None,
            memory_bytes: 1 << 20,
        });
        let task = Box::pin(Arc::clone(&manager).run(CancellationToken::new()));
        let mut test = Self {
            store,
            image: Image::empty(),
            inbox,
            manager,
            task,
            key,
            chain: Vec::new(),
            generation: 1,
            leader_epoch: 0,
            phase,
            leaders,
        };
        let id = Bytes::copy_from_slice(key.topic.0.as_bytes());
        test.apply(&bootstrap(&test.image, &cluster));
        test.apply(&[
            TopicRecord { id: id.clone(), name: "t".into(), ..TopicRecord::default() }.into(),
            PartitionRecord { topic_id: id, replicas: vec![0], isr: vec![0], ..PartitionRecord::default() }.into(),
        ]);
        for end in [10, 20, 30, 40] {
            let footer = test.upload(test.chain.last(), end, None);
            test.chain.push(footer);
        }
        test.commit(0, 30);
        test.set_controller(true);
        test
    }

    /// Stores an object with one batch for each offset. The batch at `differs_at` has another value than in the chain.
    fn upload(&self, previous: Option<&Footer>, end: Offset, differs_at: Option<Offset>) -> Footer {
        let before = previous.map_or_default(|footer| footer.entry.name);
        let id = self.manager.parts.random.number();
        let name = ObjectName {
            generation: self.generation,
            base: before.end,
            end,
            leader_epoch: self.leader_epoch,
            id,
            previous: before.id,
        };
        let list = previous.map_or_else(|| ObjectList::new(2), |footer| footer.list.clone());
        self.store_object(name, &list, 0, differs_at)
    }

    /// All records have the leader epoch `epoch`.
    fn store_object(&self, name: ObjectName, list: &ObjectList, epoch: i32, differs_at: Option<Offset>) -> Footer {
        let mut builder = ObjectBuilder::new(200, 0).for_backup(self.phase.is_backup());
        for base_offset in name.base..name.end {
            let mut batch = BatchBuilder::new(BatchOptions {
                base_offset,
                partition_leader_epoch: epoch,
                ..BatchOptions::default()
            });
            let value = if differs_at == Some(base_offset) { "other" } else { "value" };
            batch.append(base_offset, None, Some(value.as_bytes()), &[]);
            builder.push(&batch.build()).unwrap();
        }
        let state = FooterState {
            topic_name: "t".into(),
            log_start: LogStart(0),
            end_epoch: epoch,
            producers: Bytes::new(),
            epochs: vec![EpochEntry { epoch, start_offset: 0 }],
            aborted: Vec::new(),
        };
        let (bytes, footer) = builder.finish(self.key, name, list, state, 0).unwrap();
        self.store.insert(&self.path(&footer), bytes);
        footer
    }

    fn path(&self, object: &Footer) -> String {
        format!("c/{}", object_key(self.key, &object.entry.name))
    }

    fn is_stored(&self, object: &Footer) -> bool {
        self.store.object(&self.path(object)).is_some()
    }

    fn stored_bases(&self) -> Vec<Offset> {
        self.chain.iter().filter(|object| self.is_stored(object)).map(|object| object.entry.name.base).collect()
    }

    fn commit(&mut self, log_start: Offset, end: Offset) {
        let [oldest, head] = [log_start, end - 1].map(|offset| self.chain[offset as usize / 10].entry);
        let objects =
            Some(TieredObjects { head, oldest, max_timestamp: head.max_timestamp, ..TieredObjects::default() });
        let (log_start, version) = (LogStart(log_start), self.image.end_offset());
        let state = BucketState { phase: self.phase, generation: self.generation, version, log_start, objects };
        self.apply(&[TieredPartitionRecord::new(self.key, &state).into()]);
    }

    fn approve(&mut self, conflict_id: i64) {
        let record =
            BrokerSettingRecord { broker_id: -1, name: ADOPT_STALL_ID.into(), value: Some(conflict_id.to_string()) };
        self.apply(&[record.into()]);
    }

    fn apply(&mut self, records: &[Record]) {
        for record in records {
            self.image.apply_mut(1, record).unwrap();
        }
        self.manager.parts.metadata.publish(Arc::new(self.image.clone()));
        self.manager.parts.metadata.set_applied(self.image.end_offset());
    }

    fn decide(&mut self, command: &ControllerCommand) -> ControllerReply {
        let has_backups = self.manager.is_backup_enabled();
        let configured = Arc::new(BTreeMap::from([(BACKUP_ENABLE.to_owned(), has_backups.to_string())]));
        let settings = ControllerSettings { configured, ..ControllerSettings::default() };
        let decision = decide(&self.image, &settings, command, self.manager.parts.clock.now_ms());
        self.apply(&decision.records);
        decision.reply
    }

    fn set_controller(&self, is_controller: bool) {
        self.inbox.publish_status(ControllerStatus { epoch: 1, is_controller, ..ControllerStatus::default() });
    }

    /// Runs the bucket manager, and answers its commands once a second.
    async fn run_for(&mut self, seconds: u64) {
        for _ in 0..seconds {
            assert!(timeout(Duration::from_secs(1), &mut self.task).await.is_err());
            while let Some(NodeEvent::Command(command, sender)) = self.inbox.try_next() {
                let reply = self.decide(&command);
                let _ = sender.send(Ok(CommittedReply { reply, epoch: 1, end: self.image.end_offset() }));
            }
        }
    }

    /// Lets the cluster reach the offsets 25 to 40, and then restores its first metadata. Returns the id of
    /// the conflict.
    async fn lose_metadata(&mut self) -> i64 {
        let old = self.image.clone();
        self.commit(25, 40);
        self.restore_later(old).await
    }

    /// Lets the bucket manager work, and then restores older metadata. Returns the id of the conflict.
    async fn restore_later(&mut self, old: Image) -> i64 {
        self.run_for(2 * DELAY).await;
        self.set_controller(false);
        self.run_for(1).await;
        self.image = old;
        self.apply(&[]);
        self.set_controller(true);
        self.run_for(5).await;
        self.image.bucket_conflict().expect("a conflict").id
    }
}

#[tokio::test(start_paused = true)]
async fn objects_are_deleted_only_after_a_snapshot_has_shown_them_expired_for_the_delay() {
    let mut test = Test::new();
    test.run_for(DELAY / 2).await;
    test.commit(25, 30);
    test.run_for(DELAY).await;
    assert_eq!(test.stored_bases(), [0, 10, 20, 30]);
    assert_eq!(test.manager.status().delete_lag_bytes, test.chain[2].entry.bytes_before);
    test.run_for(DELAY).await;
    assert_eq!(test.stored_bases(), [20, 30]);
    assert!(test.store.take_deleted().iter().any(|key| key.starts_with("c/snapshots/")));
    assert_eq!((test.manager.status().delete_lag_bytes, test.store.requests(Operation::Get)), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn only_the_controller_works_and_a_new_one_waits_for_the_whole_delay() {
    let mut test = Test::new();
    test.commit(25, 30);
    test.run_for(DELAY - 1).await;
    test.set_controller(false);
    let listings = test.store.requests(Operation::List);
    test.run_for(2 * DELAY).await;
    assert_eq!(
        (test.manager.status(), test.store.requests(Operation::List)),
        (BucketManagerStatus::default(), listings)
    );
    test.set_controller(true);
    test.run_for(DELAY - 1).await;
    assert_eq!(test.stored_bases(), [0, 10, 20, 30]);
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_that_has_vanished_proves_nothing() {
    let mut test = Test::new();
    test.commit(25, 30);
    test.run_for(DELAY / 2).await;
    test.store.remove(test.store.objects().keys().find(|key| key.starts_with("c/snapshots/")).unwrap());
    test.run_for(DELAY).await;
    assert_eq!(test.stored_bases(), [0, 10, 20, 30]);
    assert!(test.manager.status().problems[0].contains("was removed"));
}

#[tokio::test(start_paused = true)]
async fn only_orphans_that_the_chain_duplicates_are_deleted() {
    let mut test = Test::new();
    test.commit(5, 30);
    let orphans = [None, Some(4), Some(24), None].map(|differs_at| test.upload(None, 25, differs_at));
    test.store.insert(&test.path(&orphans[3]), Bytes::from(vec![0; 500]));
    test.store.insert("c/notes", Bytes::new());
    test.run_for(2 * DELAY).await;
    assert_eq!(orphans.each_ref().map(|orphan| test.is_stored(orphan)), [false, false, true, true]);
    let status = test.manager.status();
    assert_eq!((status.kept_objects, status.unknown_prefixes, test.stored_bases()), (2, 1, vec![0, 10, 20, 30]));
    test.commit(25, 30);
    test.run_for(3 * DELAY).await;
    assert!(!orphans.iter().any(|orphan| test.is_stored(orphan)) && test.store.object("c/notes").is_some());
    assert_eq!(test.manager.status().kept_objects, 0);
}

#[tokio::test(start_paused = true)]
async fn a_lost_object_raises_the_alert_and_its_duplicate_is_kept() {
    for lost in 0..3 {
        for has_duplicate in [false, true] {
            let mut test = Test::new();
            let duplicate = has_duplicate.then(|| test.upload(None, 30, None));
            test.store.remove(&test.path(&test.chain[lost]));
            test.run_for(2 * DELAY).await;
            assert!(duplicate.is_none_or(|duplicate| test.is_stored(&duplicate)), "object {lost}");
            assert_eq!(test.stored_bases().len(), 3);
            let (reports, path) = (test.manager.parts.bucket.stats().unreadable, test.path(&test.chain[lost]));
            assert!(matches!(&reports[..], [report] if report.contains(&path)), "object {lost}: {reports:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_prefix_of_a_deleted_topic_is_emptied_despite_an_outage_and_a_late_upload() {
    let mut test = Test::new();
    test.store.set_outage(Some(StoreErrorKind::Unavailable));
    test.decide(&DeleteTopics { topics: vec![TopicReference::Id(test.key.topic)] }.into());
    test.run_for(2 * DELAY).await;
    assert!(test.manager.status().snapshot_age_ms > DELAY as i64 * 1000);
    test.store.set_outage(None);
    test.run_for(2 * DELAY).await;
    assert!(test.stored_bases().is_empty() && test.image.uses_tiering());
    let late = test.upload(None, 10, None);
    test.run_for(3 * FULL_INTERVAL).await;
    assert!(!test.is_stored(&late) && !test.image.uses_tiering() && !test.manager.status().is_active);
}

#[tokio::test(start_paused = true)]
async fn a_restored_cluster_deletes_nothing_until_it_may_take_over_the_bucket() {
    let mut test = Test::new();
    let conflict_id = test.lose_metadata().await;
    test.store.take_deleted();
    test.approve(conflict_id + 1);
    // In this time the unknown snapshots become older than all names in the metadata.
    test.run_for(5 * DELAY).await;
    assert!(test.store.take_deleted().is_empty() && test.image.bucket_conflict().is_some());
    assert!(test.manager.status().snapshot_age_ms < 20_000);

    test.approve(conflict_id);
    test.run_for(2 * DELAY).await;
    let state = test.image.bucket_state(test.key).unwrap();
    let (head, oldest) = (test.chain[3].entry, test.chain[2].entry);
    assert_eq!(state.objects, Some(TieredObjects { head, oldest, end_epoch: 0, max_timestamp: 39, is_adopted: true }));
    assert_eq!(
        (state.log_start, test.image.bucket_conflict(), test.stored_bases()),
        (LogStart(25), None, vec![20, 30])
    );
}

#[tokio::test(start_paused = true)]
async fn an_adoption_takes_a_newer_generation_with_the_same_end_only_if_it_was_committed() {
    for is_committed in [false, true] {
        let mut test = Test::new();
        test.store.remove(&test.path(&test.chain[3]));
        let old = test.image.clone();
        test.generation = 2;
        let replacement = test.upload(None, 30, None);
        if is_committed {
            test.chain = vec![replacement; 3];
            test.commit(0, 30);
        }
        let conflict_id = test.restore_later(old).await;
        test.approve(conflict_id);
        test.run_for(2 * DELAY).await;
        assert_eq!(test.image.bucket_state(test.key).unwrap().objects.unwrap().head, test.chain[2].entry);
        assert!(test.image.bucket_conflict().is_none() && test.is_stored(&test.chain[2]));
    }
}

#[tokio::test(start_paused = true)]
async fn an_adoption_waits_for_a_head_that_cannot_be_read() {
    let mut test = Test::new();
    let conflict_id = test.lose_metadata().await;
    let path = test.path(&test.chain[3]);
    let intact = test.store.object(&path).unwrap();
    test.store.insert(&path, intact.slice(..intact.len() - 1));
    test.approve(conflict_id);
    test.run_for(DELAY).await;
    assert!(test.image.bucket_conflict().is_some() && test.manager.status().problems[0].contains(&path));
    test.store.insert(&path, intact);
    test.run_for(DELAY).await;
    assert_eq!((test.image.bucket_conflict(), test.image.bucket_state(test.key).unwrap().tiered_end()), (None, 40));
}

#[tokio::test(start_paused = true)]
async fn an_adoption_passes_a_lost_object_but_not_an_unfinished_upload() {
    let mut test = Test::new();
    let conflict_id = test.lose_metadata().await;
    test.store.remove(&test.path(&test.chain[2]));
    // One upload competes with the committed head, and the other continues it.
    for (previous, end) in [(2, 40), (3, 50)] {
        let unfinished = test.upload(Some(&test.chain[previous]), end, None);
        test.upload(Some(&unfinished), 60, None);
        test.store.remove(&test.path(&unfinished));
    }
    test.approve(conflict_id);
    test.run_for(2 * DELAY).await;
    assert_eq!(test.image.bucket_state(test.key).unwrap().objects.unwrap().head, test.chain[3].entry);
    assert!(test.manager.status().problems[0].contains(&test.path(&test.chain[2])));
}

#[tokio::test(start_paused = true)]
async fn the_original_resumes_without_the_uploads_and_deletions_of_its_copy() {
    let mut test = Test::new();
    let original = test.image.clone();
    test.commit(25, 40);
    test.run_for(5).await;
    test.image = original.clone();
    test.apply(&[]);
    test.run_for(DELAY).await;
    let value = Some(test.image.bucket_conflict().expect("a conflict").id.to_string());
    test.apply(&[BrokerSettingRecord { broker_id: -1, name: RESUME_STALL_ID.into(), value }.into()]);
    test.run_for(3 * DELAY).await;
    assert_eq!(
        (test.image.bucket_conflict(), test.image.bucket_state(test.key)),
        (None, original.bucket_state(test.key))
    );
    assert_eq!(test.stored_bases(), [0, 10, 20, 30]);
}

#[tokio::test(start_paused = true)]
async fn an_emptied_store_is_reported_before_the_first_round() {
    let mut test = Test::new();
    test.run_for(5).await;
    for key in test.store.objects().keys() {
        test.store.remove(key);
    }
    test.run_for(DELAY / 2).await;
    assert!(test.manager.parts.bucket.stats().unreadable[0].contains(&test.path(&test.chain[2])));
}

#[tokio::test(start_paused = true)]
async fn an_adoption_waits_while_the_retention_is_shorter_than_in_the_lost_metadata() {
    let mut test = Test::new();
    let conflict_id = test.lose_metadata().await;
    let topic_id = Bytes::copy_from_slice(test.key.topic.0.as_bytes());
    let set = |name: &str, value: &str| -> Record {
        TopicSettingRecord { topic_id: topic_id.clone(), name: name.into(), value: Some(value.into()) }.into()
    };
    let default = BrokerSettingRecord { broker_id: -1, name: "log.retention.ms".into(), value: Some("5".into()) };
    test.apply(&[default.into(), set("retention.bytes", "5")]);
    test.approve(conflict_id);
    for (name, value) in [("retention.ms", "604800000"), ("retention.bytes", "-1")] {
        test.run_for(DELAY).await;
        let problem = test.manager.status().problems.remove(0);
        assert!(problem.contains(&format!("`odradek topic alter t --set {name}={value}`")), "{problem}");
        assert_eq!(test.image.bucket_state(test.key).unwrap().tiered_end(), 30);
        test.apply(&[set(name, value)]);
    }
    test.run_for(DELAY).await;
    assert_eq!((test.image.bucket_conflict(), test.image.bucket_state(test.key).unwrap().tiered_end()), (None, 40));
}

#[tokio::test(start_paused = true)]
async fn an_adoption_prefers_the_committed_head_to_longer_orphans() {
    let mut test = Test::new();
    let orphan = test.upload(Some(&test.chain[2]), 45, Some(35));
    test.upload(Some(&orphan), 50, None);
    let conflict_id = test.lose_metadata().await;
    test.approve(conflict_id);
    test.run_for(DELAY).await;
    assert_eq!(test.image.bucket_state(test.key).unwrap().objects.unwrap().head, test.chain[3].entry);
    assert!(test.image.bucket_conflict().is_none() && test.is_stored(&orphan));
}

#[tokio::test(start_paused = true)]
async fn after_a_second_restore_a_person_chooses_between_chains_that_differ() {
    for differs_at in [None, Some(32)] {
        let mut test = Test::new();
        let (old, longer) = (test.image.clone(), test.chain[3].entry);
        test.lose_metadata().await;
        test.leader_epoch = 1;
        test.chain[3] = test.upload(Some(&test.chain[2]), 35, differs_at);
        test.commit(25, 35);
        let conflict_id = test.restore_later(old).await;
        test.approve(conflict_id);
        test.run_for(DELAY).await;
        assert_eq!(test.image.bucket_conflict().is_some(), differs_at.is_some());
        if differs_at.is_some() {
            let path = test.path(&test.chain[3]);
            assert!(test.manager.status().problems.iter().any(|problem| problem.contains(&path)));
            test.store.remove(&path);
            test.run_for(DELAY).await;
        }
        assert_eq!(test.image.bucket_state(test.key).unwrap().objects.unwrap().head, longer);
    }
}

#[tokio::test(start_paused = true)]
async fn a_partition_whose_chain_the_original_has_deleted_starts_over_despite_a_late_object() {
    for deletes_topic in [false, true] {
        let mut test = Test::new();
        let old = test.image.clone();
        if deletes_topic {
            test.decide(&DeleteTopics { topics: vec![TopicReference::Id(test.key.topic)] }.into());
        } else {
            let (phase, version) = (BucketPhase::Disabled, test.image.end_offset());
            let state = BucketState { phase, generation: 3, version, log_start: LogStart(5), objects: None };
            test.apply(&[TieredPartitionRecord::new(test.key, &state).into()]);
        }
        let conflict_id = test.restore_later(old).await;
        assert!(test.stored_bases().is_empty());
        test.upload(Some(&test.chain[2]), 40, None);
        test.approve(conflict_id);
        test.run_for(DELAY).await;
        let state = test.image.bucket_state(test.key).unwrap();
        assert_eq!(
            (test.image.bucket_conflict(), state.phase, state.objects),
            (None, BucketPhase::Tiered(TieredPhase::Starting), None)
        );
        assert_eq!(state.log_start, LogStart(if deletes_topic { 0 } else { 5 }));
    }
}

#[tokio::test(start_paused = true)]
async fn the_producer_ids_of_the_unknown_snapshot_are_skipped_before_an_approval() {
    let mut test = Test::new();
    let old = test.image.clone();
    for _ in 0..2 {
        let jump = test.image.skip_lost_producer_ids();
        test.apply(&[jump]);
    }
    let used = test.image.next_producer_id();
    test.restore_later(old).await;
    test.run_for(DELAY).await;
    assert!(test.image.bucket_conflict().is_some() && test.image.has_skipped_producer_id(used));
}

#[tokio::test(start_paused = true)]
async fn an_unproven_replacement_waits_for_a_person_if_a_later_leader_has_uploaded_other_records() {
    for differs_at in [None, Some(42)] {
        let mut test = Test::new();
        let conflict_id = test.lose_metadata().await;
        test.generation = 2;
        let replacement = test.upload(None, 50, None);
        (test.generation, test.leader_epoch) = (1, 1);
        let later = test.upload(Some(&test.chain[3]), 45, differs_at);
        test.approve(conflict_id);
        test.run_for(DELAY).await;
        assert_eq!(test.image.bucket_conflict().is_some(), differs_at.is_some());
        if differs_at.is_some() {
            test.store.remove(&test.path(&replacement));
            test.run_for(DELAY).await;
            assert_eq!(test.image.bucket_state(test.key).unwrap().objects.unwrap().head, later.entry);
        }
    }
}
