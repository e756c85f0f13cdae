// SPDX-License-Identifier: Apache-2.0
//! Restores with a bucket in memory, the controller's real decisions and scripted brokers, on a paused clock.
mod names;

use std::collections::BTreeMap;
use std::pin::Pin;

use bytes::Bytes;
use odradek_metadata::records::{BrokerSettingRecord, RegisterBrokerRecord};
use odradek_metadata::{
    AlterSettings, BrokerSettings, BrokerSettingsScope, ControllerCommand, ControllerReply, ControllerSettings,
    DeleteTopics, Record, ResourceChanges, SettingOperation, SettingsResource, TopicReference, begin_restore, decide,
};
use odradek_model::{
    BACKUP_ENABLE, BackupPhase, BrokerId, BucketPhase, LeaderEpoch, OFFSETS_TOPIC, RESTORE_TOPIC, RETENTION_PAUSED,
    TieredPhase, TopicIdPartition,
};
use odradek_objects::{Operation, StoreErrorKind};
use odradek_peers::controller::{CommittedReply, ControllerInbox, ControllerStatus, NodeEvent, channel};
use odradek_wire::private::{BackupStepRequest, BackupStepResponse};
use parking_lot::Mutex;
use tokio::time::timeout;

use super::*;
use crate::backups::tests::{RECOVERY_POINT_MS, Source, new_image};
use crate::backups::{RestoreChoice, RestorePolicy, RestoreSource};
use crate::steps::Steps;

/// The name of the new cluster, if its source has one.
const NAME: &str = "shop/orders";

/// Brokers that have completed each step, unless a test has set another result.
#[derive(Debug, Default)]
struct Brokers {
    results: Mutex<BTreeMap<(BrokerId, i8), i64>>,
    free_bytes: Mutex<Option<u64>>,
    starting: Mutex<Option<BrokerId>>,
}

impl Steps for Brokers {
    fn ask_about_cut<'a>(
        &'a self,
        broker: BrokerId,
        kind: i8,
        _cut_id: i64,
        keys: &'a [(TopicIdPartition, LeaderEpoch)],
    ) -> Pin<Box<dyn Future<Output = Result<BackupStepResponse, String>> + Send + 'a>> {
        Box::pin(std::future::ready(Ok(BackupStepResponse {
            broker_epoch: if *self.starting.lock() == Some(broker) { -1 } else { 100 + i64::from(broker.0) },
            free_bytes: self.free_bytes.lock().map_or(-1, |bytes| bytes as i64),
            problem: "scripted".into(),
            results: vec![self.results.lock().get(&(broker, kind)).copied().unwrap_or(0); keys.len()],
            stable_offsets: Vec::new(),
        })))
    }
}

struct Test {
    source: Source,
    image: Image,
    brokers: Arc<Brokers>,
    inbox: ControllerInbox,
    manager: Arc<BucketManager>,
}

impl Test {
    /// The cluster `new`, which restores the source from the same store.
    fn cluster(source: Source, configure: impl FnOnce(&mut RestoreSource)) -> Self {
        let (store, choice) = (Arc::new(source.store.clone()), RestoreChoice::default());
        let mut restore = RestoreSource {
            store,
            copy_url: None,
            choice,
            policy: RestorePolicy::default(),
            brokers: 2,
            shares_volume: false,
        };
        configure(&mut restore);
        let mut test = Self::new(source, new_image("new"), Some(restore));
        test.apply(&[begin_restore()]);
        test
    }

    /// The source itself, which has deleted its topic, and restores it as `again`.
    fn topic(phase: BucketPhase, option: &str) -> Self {
        let source = Source::new("t", phase);
        let image = source.image.clone();
        let mut test = Self::new(source, image, None);
        test.decide(&DeleteTopics { topics: vec![TopicReference::Id(test.source.key.topic)] }.into());
        let request = format!("t again {:032x}{option}", 999);
        let resources = vec![ResourceChanges {
            resource: SettingsResource::Broker(BrokerSettingsScope::AllBrokers),
            changes: vec![(RESTORE_TOPIC.to_owned(), SettingOperation::Set(Some(request)))],
            replace_all: false,
        }];
        let reply = test.decide(&AlterSettings { resources, validate_only: false }.into());
        assert!(test.image.topic_restore().is_some(), "{reply:?}");
        test
    }

    /// An active controller with two brokers.
    fn new(source: Source, image: Image, restore: Option<RestoreSource>) -> Self {
        let ((controller, inbox), brokers) = (channel(), Arc::new(Brokers::default()));
        inbox.publish_status(ControllerStatus { epoch: 1, is_controller: true, ..ControllerStatus::default() });
        let settings = source.lineage.iter().map(|_| (BACKUP_ENABLE.to_owned(), "true".to_owned())).collect();
        let manager = BucketManager::new(ManagerParts {
            id: BrokerId(0),
            bucket: source.bucket(image.cluster_id().unwrap().as_str()),
            settings: Arc::new(BrokerSettings::parse(settings).unwrap()),
            metadata: Arc::default(),
            controller,
            clock: source.platform.clone(),
            random: source.platform.clone(),
            steps: brokers.clone(),
            cluster_name: source.lineage.is_some().then(|| NAME.to_owned()),
            restore,
            memory_bytes: 1 << 20,
        });
        let mut test = Self { source, image, brokers, inbox, manager };
        test.register(0);
        test.register(1);
        test
    }

    fn register(&mut self, broker_id: i32) {
        self.register_as(broker_id, false);
    }

    fn register_as(&mut self, broker_id: i32, fenced: bool) {
        let id = Bytes::from(vec![broker_id as u8 + 1; 16]);
        let record = RegisterBrokerRecord {
            broker_id,
            broker_epoch: 100 + i64::from(broker_id),
            incarnation: id.clone(),
            directory_id: id,
            fenced,
            ..RegisterBrokerRecord::default()
        };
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
        let decision = decide(&self.image, &ControllerSettings::default(), command, 0);
        self.apply(&decision.records);
        decision.reply
    }

    /// Starts the restore's task as a new controller would, answers its commands once a second, and drops it.
    async fn run_for(&mut self, seconds: u64) {
        let (manager, is_cluster) = (Arc::clone(&self.manager), self.image.is_restoring());
        let mut task = Box::pin(async move {
            if is_cluster {
                restore_cluster(&manager).await;
            } else {
                restore_topics(&manager).await;
            }
        });
        for _ in 0..seconds {
            assert!(timeout(Duration::from_secs(1), &mut task).await.is_err());
            while let Some(NodeEvent::Command(command, sender)) = self.inbox.try_next() {
                let reply = self.decide(&command);
                let _ = sender.send(Ok(CommittedReply { reply, epoch: 1, end: self.image.end_offset() }));
            }
        }
    }

    /// Runs the restore for a minute, and checks its stage and a part of its problem. An empty text stands for no problem.
    async fn expect(&mut self, stage: RestoreStage, problem: &str) {
        self.run_for(60).await;
        let shown = self.manager.progress.lock().restore.problem.clone().unwrap_or_default();
        assert_eq!(self.stage(), stage, "{shown}");
        assert!(shown.contains(problem) && shown.is_empty() == problem.is_empty(), "{shown}");
    }

    fn stage(&self) -> RestoreStage {
        self.image.topic_restore().map_or_else(|| self.image.cluster_restore().unwrap().stage, |topic| topic.stage)
    }

    fn objects_below(&self, prefix: &str) -> BTreeMap<String, Bytes> {
        self.source.store.objects().into_iter().filter(|(key, _)| key.starts_with(prefix)).collect()
    }
}

#[tokio::test(start_paused = true)]
async fn a_restore_survives_a_crash_after_each_command_and_needs_the_source_only_for_copying() {
    for seconds in 1..12 {
        let mut test = Test::cluster(Source::new("t", BucketPhase::Backup(BackupPhase::Uploading)), |_| {});
        let before = test.objects_below("old/");
        test.run_for(seconds).await;
        assert_eq!(test.objects_below("old/"), before);
        if test.stage() != RestoreStage::Copying {
            for key in before.keys() {
                test.source.store.remove(key);
            }
        }
        test.expect(RestoreStage::Done, "").await;
        let state = test.image.bucket_state(test.source.key).unwrap();
        assert_eq!(
            (state.phase, state.objects),
            (BucketPhase::Backup(BackupPhase::Uploading), test.source.state().objects)
        );
        assert!(test.image.has_skipped_producer_id(test.source.image.next_producer_id()));
        let own = test.source.verify("new").await.unwrap();
        assert_eq!((own.objects, own.loss_count, own.snapshot.recovery_point_ms), (8, 0, Some(RECOVERY_POINT_MS)));
    }
}

#[tokio::test(start_paused = true)]
async fn a_restore_ends_only_after_all_downloads_the_lowering_of_offsets_and_their_upload() {
    let mut test = Test::cluster(Source::new(OFFSETS_TOPIC, BucketPhase::Backup(BackupPhase::Uploading)), |_| {});
    test.brokers.results.lock().insert((BrokerId(1), BackupStepRequest::DOWNLOADED), -1);
    test.expect(RestoreStage::Downloading, "broker 1: scripted").await;
    assert_eq!(test.image.bucket_state(test.source.key).unwrap().phase, BucketPhase::Backup(BackupPhase::Restoring));
    for (kind, result, stage, problem) in [
        (BackupStepRequest::LOWER_OFFSETS, -1, RestoreStage::Downloading, "scripted"),
        (BackupStepRequest::FLUSH, 81, RestoreStage::Downloading, "have not uploaded"),
        (BackupStepRequest::FLUSH, 80, RestoreStage::Done, ""),
    ] {
        *test.brokers.results.lock() = [0, 1].map(|id| ((BrokerId(id), kind), result)).into();
        test.expect(stage, problem).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_restore_waits_until_the_followers_have_fsynced_the_lowered_offsets() {
    let mut test = Test::cluster(Source::new(OFFSETS_TOPIC, BucketPhase::Backup(BackupPhase::Uploading)), |_| {});
    let kind = BackupStepRequest::LOWER_OFFSETS;
    *test.brokers.results.lock() = [0, 1].map(|id| ((BrokerId(id), kind), -1)).into();
    test.expect(RestoreStage::Downloading, "scripted").await;
    let leader = test.image.partition(test.source.key).unwrap().leader.unwrap();
    for (end, stage, problem) in [
        (-1, RestoreStage::Downloading, "scripted"),
        (80, RestoreStage::Downloading, "has not fsynced"),
        (81, RestoreStage::Done, ""),
    ] {
        *test.brokers.results.lock() = [((leader, kind), 81), ((BrokerId(1 - leader.0), kind), end)].into();
        test.expect(stage, problem).await;
    }
}

#[tokio::test(start_paused = true)]
async fn nothing_is_copied_without_the_brokers_the_store_and_the_space() {
    for shares_volume in [false, true] {
        let source = Source::new("t", BucketPhase::Backup(BackupPhase::Uploading));
        // A shared volume takes both replicas and the objects.
        let needed = source.state().remote_bytes() * if shares_volume { 3 } else { 1 };
        let mut test = Test::cluster(source, |restore| (restore.brokers, restore.shares_volume) = (3, shares_volume));
        test.expect(RestoreStage::Copying, "").await;
        test.register(2);
        test.source.store.set_outage(Some(StoreErrorKind::Denied));
        test.expect(RestoreStage::Copying, "outage").await;
        test.source.store.set_outage(None);
        *test.brokers.starting.lock() = Some(BrokerId(2));
        test.expect(RestoreStage::Copying, "still starting").await;
        *test.brokers.starting.lock() = None;
        *test.brokers.free_bytes.lock() = Some(needed * 5 / 4 - 1);
        test.expect(RestoreStage::Copying, "enlarge the volume").await;
        assert!(test.objects_below("new/").is_empty());
        *test.brokers.free_bytes.lock() = Some(needed * 5 / 4);
        test.expect(RestoreStage::Done, "").await;
    }
}

#[tokio::test(start_paused = true)]
async fn retention_is_paused_for_a_named_moment_and_for_records_that_would_expire() {
    let (at, named) = (Some(RECOVERY_POINT_MS), Some(2));
    for (at_ms, snapshot, retention_ms, is_paused) in
        [(None, None, "-1", false), (at, None, "-1", true), (None, named, "-1", true), (None, None, "1000", true)]
    {
        let mut source = Source::new("t", BucketPhase::Backup(BackupPhase::Uploading));
        source.apply(BrokerSettingRecord {
            broker_id: -1,
            name: "log.retention.ms".into(),
            value: Some(retention_ms.into()),
        });
        source.upload_snapshot("old", 2);
        let choice = RestoreChoice { snapshot, at_ms, ..RestoreChoice::default() };
        let mut test = Test::cluster(source, |restore| restore.choice = choice);
        tokio::time::sleep(Duration::from_secs(1)).await;
        test.expect(RestoreStage::Done, "").await;
        let paused = test.manager.parts.settings.current_number(&test.image, BrokerId(0), RETENTION_PAUSED);
        assert_eq!(paused != 0, is_paused, "{at_ms:?} {snapshot:?} {retention_ms}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_cluster_id_that_was_used_before_stops_the_restore() {
    let mut test = Test::cluster(Source::new("t", BucketPhase::Tiered(TieredPhase::Active)), |_| {});
    test.source.upload_snapshot("new", 1);
    test.expect(RestoreStage::Copying, "never used").await;
    assert_eq!(test.objects_below("new/").len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_loss_stops_the_restore_until_it_is_accepted() {
    let mut test = Test::cluster(Source::new("t", BucketPhase::Backup(BackupPhase::Uploading)), |_| {});
    test.source.store.remove(&test.source.path("old", 3));
    test.expect(RestoreStage::Copying, "partition t-0, offsets 5 to 39").await;
    assert!(test.image.topic("t").is_none() && test.objects_below("new/snapshots/").is_empty());

    let mut test = Test::cluster(test.source, |restore| restore.choice.accepts_loss = true);
    test.expect(RestoreStage::Done, "").await;
    let origin = &test.image.cluster_restore().unwrap().origin;
    assert_eq!((origin.cluster_id.as_str(), origin.snapshot, origin.loss_count), ("old", 1, 1));
    assert_eq!(test.image.bucket_state(test.source.key).unwrap().log_start.0, 40);
    assert_eq!(test.source.verify("new").await.unwrap().loss_count, 0);
}

#[tokio::test(start_paused = true)]
async fn a_deleted_topic_returns_under_a_new_id_after_an_outage() {
    for phase in [BucketPhase::Tiered(TieredPhase::Active), BucketPhase::Backup(BackupPhase::Uploading)] {
        let mut test = Test::topic(phase, "");
        test.source.store.set_outage(Some(StoreErrorKind::Unavailable));
        test.expect(RestoreStage::Copying, "outage").await;
        test.source.store.set_outage(None);
        test.source.store.set_refusal(Some((Operation::Get, String::new())));
        test.expect(RestoreStage::Copying, "refusal").await;
        test.source.store.set_refusal(None);
        test.expect(RestoreStage::Done, "").await;
        assert_eq!(test.image.topic("again").unwrap().bucket_state(0).unwrap().phase, phase);
        test.source.image = test.image;
        test.source.upload_snapshot("old", 2);
        let verified = test.source.verify("old").await.unwrap();
        assert_eq!((verified.objects, verified.loss_count), (8, 0));
    }
}

#[tokio::test(start_paused = true)]
async fn two_outages_that_each_end_just_after_a_walk_do_not_fail_the_restore_of_a_topic() {
    let mut test = Test::topic(BucketPhase::Backup(BackupPhase::Uploading), "");
    let (store, object) = (test.source.store.clone(), test.source.path("old", 3));
    // The attempts of a walk take 7.5 seconds. The refusal of one object stands for the beginning of the next outage.
    let outages = async {
        for (refused, duration_ms) in [("", 7_750), (&*object, 500), ("", 7_500), (&*object, 500)] {
            store.set_refusal(Some((Operation::Get, refused.to_owned())));
            tokio::time::sleep(Duration::from_millis(duration_ms)).await;
        }
        store.set_refusal(None);
    };
    tokio::join!(biased; outages, test.expect(RestoreStage::Done, ""));
}

#[tokio::test(start_paused = true)]
async fn the_restore_of_a_topic_fails_unless_its_loss_is_accepted() {
    for (option, stage, end) in [("", RestoreStage::Failed, None), (" accept-loss", RestoreStage::Done, Some(70))] {
        let mut test = Test::topic(BucketPhase::Backup(BackupPhase::Uploading), option);
        test.source.store.remove(&test.source.path("old", 7));
        test.expect(stage, "").await;
        assert!(test.image.topic_restore().unwrap().messages[0].contains("partition t-0, offsets 70 to 79"));
        assert_eq!(test.image.topic("again").map(|topic| topic.bucket_state(0).unwrap().tiered_end()), end);
    }
}

#[tokio::test(start_paused = true)]
async fn the_restore_of_a_topic_waits_while_its_new_id_has_other_objects_than_copies() {
    let mut test = Test::topic(BucketPhase::Backup(BackupPhase::Uploading), "");
    let (old_id, new_id) = (test.source.key.topic.0.simple().to_string(), format!("{:032x}", 999));
    let copy = test.source.path("old", 6).replace(&old_id, &new_id);
    let foreign = copy.replace("/0000000002/", "/0000000001/");
    for key in [&copy, &foreign] {
        test.source.store.insert(key, Bytes::from_static(b"some records"));
    }
    test.expect(RestoreStage::Copying, &foreign).await;
    assert_eq!(test.objects_below(&format!("old/{new_id}/")).len(), 2);
    test.source.store.remove(&foreign);
    test.expect(RestoreStage::Done, "").await;
}

#[tokio::test(start_paused = true)]
async fn the_restore_of_a_cluster_names_a_broker_that_stays_down() {
    let mut test = Test::cluster(Source::new("t", BucketPhase::Backup(BackupPhase::Uploading)), |_| {});
    test.brokers.results.lock().insert((BrokerId(1), BackupStepRequest::DOWNLOADED), -1);
    test.expect(RestoreStage::Downloading, "scripted").await;
    test.register_as(1, true);
    test.run_for(25).await;
    assert_eq!(test.manager.progress.lock().restore.problem, None);
    test.expect(RestoreStage::Downloading, "broker 1 is down").await;
}

#[tokio::test(start_paused = true)]
async fn a_refused_object_is_named_and_counts_as_lost_only_after_a_person_has_deleted_it() {
    let phases = [BucketPhase::Tiered(TieredPhase::Active), BucketPhase::Backup(BackupPhase::Uploading)];
    for (phase, object) in phases.into_iter().flat_map(|phase| (0..8).map(move |object| (phase, object))) {
        let mut topic = Test::topic(phase, " accept-loss");
        let mut cluster = Test::cluster(Source::new("t", phase), |restore| restore.choice.accepts_loss = true);
        let [in_topic, in_cluster] = [&topic, &cluster].map(|test| {
            let path = test.source.path("old", object);
            test.source.store.set_refusal(Some((Operation::Get, path.clone())));
            path
        });
        topic.expect(RestoreStage::Failed, "").await;
        let message = &topic.image.topic_restore().unwrap().messages[0];
        assert!(
            [in_topic.as_str(), "simulated refusal", "delete it"].iter().all(|part| message.contains(part)),
            "{message}"
        );

        for part in [in_cluster.as_str(), "simulated refusal", "delete it"] {
            cluster.expect(RestoreStage::Copying, part).await;
        }
        cluster.source.store.set_refusal(None);
        cluster.source.store.remove(&in_cluster);
        cluster.expect(RestoreStage::Done, "").await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_restore_of_a_topic_fails_if_the_store_refuses_its_copies() {
    let mut test = Test::topic(BucketPhase::Tiered(TieredPhase::Active), "");
    test.source.store.set_refusal(Some((Operation::Put, format!("old/{:032x}/", 999))));
    test.expect(RestoreStage::Failed, "").await;
}
