// SPDX-License-Identifier: Apache-2.0
//! Tests of the choice of a backup and of the walk, and the source cluster that the tests of restores use too.
mod cuts;
mod fallbacks;
mod moments;

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use odradek_log::{EpochEntry, ProducerSnapshot};
use odradek_metadata::records::{PartitionRecord, TieredClusterRecord, TieredPartitionRecord, TopicRecord};
use odradek_metadata::{Record, bootstrap};
use odradek_model::{
    BackupPhase, BucketPhase, BucketState, FORMAT_VERSION, LogStart, ObjectEntry, ObjectName, SnapshotName,
    TieredObjects, TieredPhase, TopicId, TopicIdPartition,
};
use odradek_objects::{MemoryStore, Operation, StoreErrorKind, StoreFaults};
use odradek_platform::clock::Random;
use odradek_records::{BatchBuilder, BatchOptions};
use odradek_tiering::bucket_manager::{Cut, CutEnd, Lineage, encode_snapshot};
use odradek_tiering::keys::{object_key, snapshot_key};
use odradek_tiering::merge::{MergeInput, merge_objects};
use odradek_tiering::{Footer, FooterState, ObjectBuilder, ObjectList, TRAILER_BYTES};
use tokio::time::sleep;

use super::walk::{Target, Transfer};
use super::*;
use crate::chain;
use crate::format_check::FormatCheck;
use crate::test_platform::Platform;

pub(crate) const RECOVERY_POINT_MS: Timestamp = 77;

/// The metadata of a new cluster.
pub(crate) fn new_image(cluster: &str) -> Image {
    let mut image = Image::empty();
    for record in bootstrap(&Image::empty(), &ClusterId::new(cluster).unwrap()) {
        image.apply_mut(1, &record).unwrap();
    }
    image
}

/// The cluster `old`, with snapshot 1 and one partition on two brokers. Its eight objects span ten offsets each, and form
/// groups of three. The log start is 5.
pub(crate) struct Source {
    pub(crate) store: MemoryStore,
    pub(crate) platform: Arc<Platform>,
    pub(crate) image: Image,
    pub(crate) key: TopicIdPartition,
    /// The lineage of the next snapshots.
    pub(crate) lineage: Option<Lineage>,
    entries: Vec<ObjectEntry>,
}

impl Source {
    pub(crate) fn new(topic: &str, phase: BucketPhase) -> Self {
        Self::with_producers(topic, phase, &ProducerSnapshot::default())
    }

    /// Each footer contains these producers.
    fn with_producers(topic: &str, phase: BucketPhase, producers: &ProducerSnapshot) -> Self {
        let (store, platform) = (MemoryStore::new(1), Platform::start());
        store.set_faults(StoreFaults { has_short_pages: true, ..StoreFaults::default() });
        let key = TopicIdPartition { topic: TopicId(platform.uuid()), partition: 0 };
        let mut source = Self { store, platform, image: new_image("old"), key, lineage: None, entries: Vec::new() };
        let mut list = ObjectList::new(3);
        for (index, uploader) in (0..).zip([1_u64, 2, 2, 3, 3, 3, 3, 3]) {
            let (base, id) = (index as Offset * 10, (uploader << 32) + index);
            let previous = source.entries.last().map_or(0, |last| last.name.id);
            let name = ObjectName { generation: 2, base, end: base + 10, leader_epoch: 7, id, previous };
            let footer = source.store_object(topic, name, &list, producers);
            source.entries.push(footer.entry);
            list = footer.list;
        }
        let (id, replicas) = (Bytes::copy_from_slice(key.topic.0.as_bytes()), vec![0, 1]);
        let (head, oldest) = (source.entries[7], source.entries[0]);
        let objects = Some(TieredObjects { head, oldest, end_epoch: 7, ..TieredObjects::default() });
        let state = BucketState { phase, generation: 2, version: 0, log_start: LogStart(5), objects };
        source.apply(TopicRecord { id: id.clone(), name: topic.into(), ..TopicRecord::default() });
        source.apply(PartitionRecord { topic_id: id, isr: replicas.clone(), replicas, ..PartitionRecord::default() });
        source.apply(TieredPartitionRecord::new(key, &state));
        source.upload_snapshot("old", 1);
        source
    }

    /// Stores an object whose only batch has its last two offsets. Every tenth offset begins a leader epoch.
    fn store_object(&self, topic: &str, name: ObjectName, list: &ObjectList, producers: &ProducerSnapshot) -> Footer {
        let (mut builder, end_epoch) = (ObjectBuilder::new(1, 0), (name.end / 10 - 1) as i32);
        builder.push(&chain::tests::batch(name.end - 2)).unwrap();
        let state = FooterState {
            topic_name: topic.to_owned(),
            log_start: LogStart(0),
            end_epoch,
            producers: producers.encode().into(),
            epochs: (0..=end_epoch).map(|epoch| EpochEntry { epoch, start_offset: Offset::from(epoch) * 10 }).collect(),
            aborted: Vec::new(),
        };
        let (object, footer) = builder.finish(self.key, name, list, state, 0).unwrap();
        self.store.insert(&format!("old/{}", object_key(self.key, &name)), object);
        footer
    }

    pub(crate) fn apply(&mut self, record: impl Into<Record>) {
        self.image.apply_mut(1, &record.into()).unwrap();
    }

    /// Returns the key of the snapshot.
    pub(crate) fn upload_snapshot(&self, cluster: &str, number: u64) -> String {
        self.upload_with_cut(cluster, number, Some((RECOVERY_POINT_MS, None)))
    }

    /// The same with the time and the end of its cut, or without a cut.
    fn upload_with_cut(&self, cluster: &str, number: u64, cut: Option<(Timestamp, Option<CutEnd>)>) -> String {
        let name = SnapshotName { number, id: self.platform.number() };
        let key = format!("{cluster}/{}", snapshot_key(name));
        let cut = cut.map(|(time_ms, end)| {
            let ends = end.map(|end| (self.key, end)).into_iter().collect();
            Cut { ends, ..Cut::new(time_ms, Arc::new(self.image.clone())) }
        });
        self.store.insert(&key, encode_snapshot(&self.image, name, 100, true, cut.as_ref(), self.lineage.as_ref()));
        key
    }

    pub(crate) fn state(&self) -> BucketState {
        **self.image.bucket_state(self.key).unwrap()
    }

    pub(crate) fn path(&self, cluster: &str, object: usize) -> String {
        format!("{cluster}/{}", object_key(self.key, &self.entries[object].name))
    }

    pub(crate) fn bucket(&self, cluster: &str) -> Arc<Bucket> {
        self.backups().reader(&ClusterId::new(cluster).unwrap()).bucket
    }

    pub(crate) async fn verify(&self, cluster: &str) -> Result<Verified, BackupError> {
        let choice = RestoreChoice { cluster_id: ClusterId::new(cluster).ok(), ..RestoreChoice::default() };
        self.backups().verify(&choice, &|done, total| assert!(done <= total)).await
    }

    fn backups(&self) -> Backups {
        Backups::new(Arc::new(self.store.clone()), &BrokerSettings::default(), self.platform.clone())
    }

    fn flip(&self, key: &str, position: usize) {
        let mut bytes = self.store.object(key).unwrap().to_vec();
        bytes[position] ^= 1;
        self.store.insert(key, bytes.into());
    }

    async fn choose(&self, snapshot: Option<u64>) -> Result<u64, BackupError> {
        Ok(self.backups().describe(&RestoreChoice { snapshot, ..RestoreChoice::default() }).await?.1.number)
    }

    /// Copies the objects to the cluster `new`, with less memory than one object needs.
    async fn copy(&self, transfer: Transfer<'_>, accepts_loss: bool) -> Result<WalkOutcome, RemoteError> {
        let (old, new) = (self.bucket("old"), self.bucket("new"));
        let topic = self.image.topic_by_id(self.key.topic).unwrap().name.clone();
        let chains = [PartitionChain { topic, key: self.key, state: Arc::new(self.state()), cut: None }];
        Walk::new(&old, Some(Target { bucket: &new, transfer, accepts_loss }), &chains, 100, &|_, _| {}).run().await
    }
}

fn offsets(losses: &[Loss]) -> Vec<(Offset, Offset)> {
    losses.iter().map(|loss| (loss.offsets.start, loss.offsets.end)).collect()
}

#[tokio::test(start_paused = true)]
async fn an_intact_backup_is_described_and_verified_without_a_write() {
    for (phase, kind) in
        [(BucketPhase::Tiered(TieredPhase::Active), "tiered"), (BucketPhase::Backup(BackupPhase::Uploading), "backup")]
    {
        let source = Source::new("t", phase);
        let before = source.store.objects();
        let (cluster, snapshot, topics) = source.backups().describe(&RestoreChoice::default()).await.unwrap();
        assert_eq!((cluster.as_str(), snapshot.recovery_point_ms), ("old", Some(RECOVERY_POINT_MS)));
        assert_eq!((topics.len(), topics[0].kind, &topics[0].offsets[0]), (1, kind, &(5..80)));
        let bytes = source.entries.iter().map(|entry| entry.size).sum();
        let expected =
            Verified { snapshot, cluster, topics, objects: 8, bytes, given_up: 0, loss_count: 0, losses: Vec::new() };
        assert_eq!((source.verify("old").await, source.store.objects()), (Ok(expected), before));
    }
}

#[tokio::test(start_paused = true)]
async fn a_cluster_is_chosen_only_if_no_other_one_has_a_snapshot() {
    let source = Source::new("t", BucketPhase::Tiered(TieredPhase::Active));
    source.store.insert("other/probes/0000000000", Bytes::new());
    assert_eq!(source.choose(None).await, Ok(1));
    source.upload_snapshot("new", 5);
    let error = source.choose(None).await.unwrap_err();
    assert!(matches!(&error, BackupError::Choice(text) if text.contains("new (") && text.contains("old (")), "{error}");
    let of_broker = source.backups().for_broker(&new_image("new"), BrokerId(0));
    assert_eq!(of_broker.select_cluster(&RestoreChoice::default()).await.unwrap().as_str(), "old");

    for key in source.store.objects().keys() {
        source.store.remove(key);
    }
    assert!(matches!(source.choose(None).await, Err(BackupError::Choice(_))));
    source.store.set_outage(Some(StoreErrorKind::Denied));
    assert!(matches!(source.choose(None).await, Err(BackupError::Store(_))));
}

#[tokio::test(start_paused = true)]
async fn an_unusable_newest_snapshot_is_never_replaced_silently() {
    async fn expect_error(source: &Source, cause: &str) {
        let text = source.choose(None).await.unwrap_err().to_string();
        assert!(text.contains(cause) && text.contains("specify snapshot 1,"), "{text}");
    }
    let mut source = Source::new("t", BucketPhase::Tiered(TieredPhase::Active));
    let second = source.upload_snapshot("old", 2);
    let intact = source.store.object(&second).unwrap();
    source.flip(&second, 90);
    expect_error(&source, "checksum").await;
    source.store.insert(&source.upload_snapshot("old", 3), intact);
    expect_error(&source, "its header belongs to").await;
    source.upload_snapshot("old", 4);
    source.upload_snapshot("old", 4);
    expect_error(&source, "two copies").await;
    source.apply(TieredClusterRecord { conflict_id: 1, conflict_reason: 1, ..TieredClusterRecord::default() });
    source.upload_snapshot("old", 5);
    expect_error(&source, "bucket conflict").await;

    for number in 1..=6 {
        assert_eq!(source.choose(Some(number)).await.ok(), [1, 5].contains(&number).then_some(number));
    }
    let listed = source
        .backups()
        .snapshots(&ClusterId::new("old").unwrap(), &SnapshotFilter::default())
        .await
        .unwrap()
        .snapshots;
    let listed: Vec<_> = listed.iter().map(|info| (info.number, info.has_conflict || info.problem.is_some())).collect();
    assert_eq!(listed, [(5, true), (4, true), (4, true), (3, true), (2, false), (1, false)]);
}

/// CRC32C, bit by bit.
fn checksum(bytes: &[u8]) -> [u8; 4] {
    let shift = |crc: u32, _| (crc >> 1) ^ ((crc & 1) * 0x82f6_3b78);
    (!bytes.iter().fold(!0, |crc: u32, byte| (0..8).fold(crc ^ u32::from(*byte), shift))).to_be_bytes()
}

impl Source {
    /// Gives all snapshots, and the trailers of all objects, another format version with a correct checksum.
    fn set_format(&self, version: u32) {
        for (key, bytes) in self.store.objects() {
            let mut bytes = bytes.to_vec();
            if key.contains("/snapshots/") {
                bytes[8..12].copy_from_slice(&version.to_be_bytes());
                let crc = checksum(&bytes[8..]);
                bytes[4..8].copy_from_slice(&crc);
            } else {
                let (start, end) = (bytes.len() - TRAILER_BYTES, bytes.len() - 4);
                bytes[start + 4..start + 8].copy_from_slice(&version.to_be_bytes());
                let crc = checksum(&bytes[start..end]);
                bytes[end..].copy_from_slice(&crc);
            }
            self.store.insert(&key, bytes.into());
        }
    }

    /// The bucket as a broker of this cluster uses it.
    fn checked_bucket(&self, cluster: &str) -> Bucket {
        let (cluster, url) = (ClusterId::new(cluster).unwrap(), "s3://records".parse().unwrap());
        let bucket =
            Bucket::new(Arc::new(self.store.clone()), &cluster, &BrokerSettings::default(), self.platform.clone());
        bucket.with_format_check(Some(FormatCheck::new(self.backups(), url, cluster, self.platform.clone())))
    }

    async fn assert_refused(&self, cluster: &str, reason: &str) {
        let (before, bucket) = (self.store.objects(), self.checked_bucket(cluster));
        let object = object_key(self.key, &self.entries[0].name);
        for outcome in [
            bucket.put(&object, Bytes::new()).await,
            bucket.delete(std::slice::from_ref(&object)).await,
            bucket.list("", None).await.map(drop),
        ] {
            let Err(RemoteError::Unavailable(text)) = outcome else { panic!("cluster {cluster}: {outcome:?}") };
            assert!(text.contains("s3://records") && text.contains("cluster old") && text.contains(reason), "{text}");
        }
        assert_eq!(self.store.objects(), before);
    }
}

#[tokio::test(start_paused = true)]
async fn a_bucket_in_another_format_is_neither_restored_nor_changed() {
    for (version, reason) in [(2, "an earlier version"), (FORMAT_VERSION + 1, "a newer version")] {
        let source = Source::new("t", BucketPhase::Tiered(TieredPhase::Active));
        source.store.set_faults(StoreFaults::default());
        source.set_format(version);
        let error = source.verify("old").await.unwrap_err();
        assert!(matches!(&error, BackupError::OtherFormat(text) if text.contains(reason)), "{error}");
        source.assert_refused("old", reason).await;
        source.assert_refused("new", reason).await;

        // A cluster that already has data in the store does not depend on its neighbours.
        source.upload_snapshot("new", 1);
        source.checked_bucket("new").put("probes/0000000000", Bytes::new()).await.unwrap();
        // Nor does a cluster that has only probed the store so far.
        source.store.insert("idle/probes/0000000001", Bytes::new());
        source.checked_bucket("idle").put("probes/0000000000", Bytes::new()).await.unwrap();

        // A probe does not hide the cluster's own data in another format.
        source.store.insert("old/probes/0000000000", Bytes::new());
        source.store.remove(source.store.objects().keys().find(|key| key.starts_with("old/snapshots/")).unwrap());
        source.assert_refused("old", reason).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_damaged_format_version_is_not_taken_for_another_format() {
    let source = Source::new("t", BucketPhase::Tiered(TieredPhase::Active));
    source.flip(source.store.objects().keys().find(|key| key.contains("/snapshots/")).unwrap(), 11);
    assert!(matches!(source.verify("old").await, Err(BackupError::Unreadable(_))));
    for cluster in ["old", "new"] {
        source.checked_bucket(cluster).put("probes/0000000000", Bytes::new()).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn the_format_check_passes_over_a_snapshot_that_cannot_be_read() {
    for version in [2, FORMAT_VERSION] {
        let source = Source::new("t", BucketPhase::Tiered(TieredPhase::Active));
        source.set_format(version);
        source.store.set_faults(StoreFaults { latency: Duration::from_millis(10), ..StoreFaults::default() });
        let bucket = source.checked_bucket("old");
        // Only the second request begins during the outage. It reads the header of the only snapshot.
        let outage = async {
            sleep(Duration::from_millis(5)).await;
            source.store.set_outage(Some(StoreErrorKind::Unavailable));
            sleep(Duration::from_millis(10)).await;
            source.store.set_outage(None);
        };
        let (outcome, ()) = tokio::join!(bucket.put("probes/0000000000", Bytes::new()), outage);
        if version == FORMAT_VERSION {
            outcome.unwrap();
        } else {
            assert!(outcome.unwrap_err().to_string().contains("an earlier version"));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn neighbours_cost_a_new_cluster_little_memory_and_time() {
    let source = Source::new("t", BucketPhase::Tiered(TieredPhase::Active));
    source.store.set_faults(StoreFaults::default());
    let snapshot = snapshot_key(SnapshotName { number: 1, id: 1 });
    source.store.insert(&format!("large/{snapshot}"), vec![0_u8; 1 << 20].into());
    source.checked_bucket("first").put("probes/0000000000", Bytes::new()).await.unwrap();
    assert_eq!(source.store.requests(Operation::Get), 2, "only the header of each snapshot is read");

    for neighbour in 0..900 {
        source.store.insert(&format!("slow{neighbour}/{snapshot}"), Bytes::from_static(b"damaged"));
    }
    source.store.set_faults(StoreFaults { latency: Duration::from_secs(1), ..StoreFaults::default() });
    let start = tokio::time::Instant::now();
    source.checked_bucket("second").put("probes/0000000000", Bytes::new()).await.unwrap();
    assert!(start.elapsed() < Duration::from_secs(20), "{:?}", start.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_tiered_partition_loses_only_the_unreadable_object() {
    for (object, defect) in (0..8).flat_map(|object| ["missing", "block", "footer"].map(|defect| (object, defect))) {
        let source = Source::new("t", BucketPhase::Tiered(TieredPhase::Active));
        let (path, entry) = (source.path("old", object), source.entries[object]);
        match defect {
            "missing" => drop(source.store.remove(&path)),
            "block" => source.flip(&path, 30),
            _ => source.flip(&path, entry.record_bytes as usize),
        }
        let losses = source.verify("old").await.unwrap().losses;
        assert_eq!(offsets(&losses), [(entry.name.base.max(5), entry.name.end)], "{defect}");
        assert!(losses[0].reason.contains(&path), "{losses:?}");
        for accepts_loss in [false, true] {
            assert_eq!(source.copy(Transfer::Upload, accepts_loss).await.unwrap().losses, losses);
            assert_eq!(source.store.object(&source.path("new", object)), accepts_loss.then(|| Bytes::from("lost")));
        }
        source.upload_snapshot("new", 1);
        let copy = source.verify("new").await.unwrap();
        assert_eq!((copy.objects, copy.given_up, copy.loss_count), (7, 1, 0), "object {object}, {defect}");
    }
}

#[tokio::test(start_paused = true)]
async fn objects_that_were_given_up_are_carried_over_even_if_no_list_names_them() {
    let source = Source::new("t", BucketPhase::Tiered(TieredPhase::Active));
    for object in [0, 4, 5, 7] {
        source.store.insert(&source.path("old", object), Bytes::from("lost"));
    }
    let outcome = source.copy(Transfer::Upload, false).await.unwrap();
    assert_eq!((outcome.objects, outcome.given_up, outcome.loss_count), (4, 4, 0));
    for object in 0..8 {
        assert_eq!(source.store.object(&source.path("new", object)), source.store.object(&source.path("old", object)));
    }
}

#[tokio::test(start_paused = true)]
async fn offsets_that_no_list_leads_to_are_lost_and_retention_can_pass_them() {
    let source = Source::new("t", BucketPhase::Tiered(TieredPhase::Active));
    for object in [4, 5] {
        source.store.remove(&source.path("old", object));
    }
    assert_eq!(offsets(&source.copy(Transfer::Upload, true).await.unwrap().losses), [(40, 50), (50, 60)]);
    let found = chain::entries_from(&source.bucket("new"), source.key, &source.state(), 40).await.unwrap();
    assert_eq!(found.1.last(), source.entries.last());
}

#[tokio::test(start_paused = true)]
async fn a_backup_keeps_its_newest_unbroken_run() {
    let cases = [
        (vec![0], (10, 80), vec![(5, 10)]),
        (vec![1, 5], (60, 80), vec![(5, 60)]),
        (vec![7], (5, 70), vec![(70, 80)]),
        (vec![2, 7], (30, 70), vec![(5, 30), (70, 80)]),
        // No list leads to the older objects, but the leader of the head has uploaded the objects from 3 on.
        (vec![6, 7], (5, 60), vec![(60, 80)]),
        (vec![1, 6, 7], (20, 60), vec![(5, 20), (60, 80)]),
        (vec![4, 5, 6, 7], (5, 40), vec![(40, 80)]),
        // Only the oldest object has a proof, because the metadata names it.
        ((3..8).collect(), (5, 10), vec![(10, 80)]),
        (vec![0, 3, 4, 5, 6, 7], (80, 80), vec![(5, 80)]),
        ((0..8).collect(), (80, 80), vec![(5, 80)]),
    ];
    for (missing, kept, lost) in cases {
        let mut source = Source::new("t", BucketPhase::Backup(BackupPhase::Restoring));
        for object in missing {
            source.store.remove(&source.path("old", object));
        }
        // A copy of the cluster has written other records for the offsets of the head's predecessor.
        let foreign = ObjectName { id: u64::MAX, previous: 0, ..source.entries[6].name };
        source.store_object("t", foreign, &ObjectList::new(3), &ProducerSnapshot::default());
        assert_eq!(offsets(&source.verify("old").await.unwrap().losses), lost);
        let state = source.copy(Transfer::Upload, true).await.unwrap().shortened[&source.key];
        assert_eq!((state.log_start.0, state.tiered_end()), kept);
        if let Some(objects) = state.objects {
            assert_eq!((objects.is_adopted, Offset::from(objects.end_epoch)), (kept.1 < 80, kept.1 / 10 - 1));
        }
        source.apply(TieredPartitionRecord::new(source.key, &state));
        source.upload_snapshot("new", 1);
        assert_eq!(source.verify("new").await.unwrap().loss_count, 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_backup_whose_merged_head_is_unreadable_keeps_the_inputs() {
    for (first_input, is_missing) in [(0, false), (0, true), (6, false), (6, true)] {
        let mut source = Source::new("t", BucketPhase::Backup(BackupPhase::Uploading));
        let content = |object| source.store.object(&source.path("old", object)).unwrap();
        let decode = |object: usize| MergeInput::decode(source.key, &source.entries[object], &content(object)).unwrap();
        let inputs: Vec<_> = (first_input..7).filter_map(decode).collect();
        let (_, new) = odradek_tiering::decode_object(source.key, &source.entries[7].name, &content(7)).unwrap();
        let (object, merged) = merge_objects(source.key, &inputs, (&content(7), &new), 1).unwrap().unwrap();
        source.store.remove(&source.path("old", 7));
        source.entries[7] = merged.entry;
        if !is_missing {
            source.store.insert(&source.path("old", 7), object);
            source.flip(&source.path("old", 7), 30);
        }
        let (old, head) = (source.state(), merged.entry);
        let oldest = if first_input == 0 { head } else { source.entries[0] };
        let objects = old.objects.map(|objects| TieredObjects { head, oldest, ..objects });
        source.apply(TieredPartitionRecord::new(source.key, &BucketState { objects, ..old }));

        let outcome = source.copy(Transfer::Upload, true).await.unwrap();
        let state = outcome.shortened[&source.key];
        assert_eq!((state.log_start.0..state.tiered_end(), offsets(&outcome.losses)), (5..70, vec![(70, 80)]));
        source.apply(TieredPartitionRecord::new(source.key, &state));
        source.upload_snapshot("new", 1);
        assert_eq!(source.verify("new").await.unwrap().loss_count, 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_backup_without_an_intact_object_after_a_lost_list_continues_its_earlier_run() {
    let source = Source::new("t", BucketPhase::Backup(BackupPhase::Uploading));
    for object in [4, 5] {
        source.store.remove(&source.path("old", object));
    }
    for object in [6, 7] {
        source.flip(&source.path("old", object), 30);
    }
    let verified = source.verify("old").await.unwrap();
    assert_eq!((verified.objects, offsets(&verified.losses)), (4, vec![(40, 80)]));
}

#[tokio::test(start_paused = true)]
async fn the_loss_of_a_head_includes_the_transactions_that_the_restore_aborts() {
    for (base_offset, lost_from) in [(48, 48), (2, 5)] {
        let mut builder = BatchBuilder::new(BatchOptions { base_offset, ..BatchOptions::transactional(1, 0, 0) });
        builder.append(0, None, None, &[]);
        let mut producers = ProducerSnapshot::default();
        producers.apply(&builder.build(), 0);
        let source = Source::with_producers("t", BucketPhase::Backup(BackupPhase::Uploading), &producers);
        source.store.remove(&source.path("old", 7));
        let losses = source.verify("old").await.unwrap().losses;
        assert_eq!(offsets(&losses), [(lost_from, 80)]);
        let outcome = source.copy(Transfer::Upload, true).await.unwrap();
        assert_eq!((outcome.shortened[&source.key].tiered_end(), outcome.losses), (70, losses));
    }
}

#[tokio::test(start_paused = true)]
async fn the_store_copies_each_object_once_and_only_the_records_of_small_backups_are_checked() {
    let url: StoreUrl = "s3://bucket".parse().unwrap();
    for (phase, loss_count) in
        [(BucketPhase::Tiered(TieredPhase::Active), 0), (BucketPhase::Backup(BackupPhase::Uploading), 1)]
    {
        let source = Source::new("t", phase);
        source.flip(&source.path("old", 0), 30);
        source.store.insert(&source.path("new", 3), Bytes::from("truncated"));
        for _ in 0..2 {
            assert_eq!(source.copy(Transfer::Copy(&url), false).await.unwrap().loss_count, loss_count);
            assert_eq!([Operation::Copy, Operation::Put].map(|kind| source.store.requests(kind)), [8 - loss_count, 0]);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_failing_store_never_causes_a_loss() {
    let source = Source::new("t", BucketPhase::Tiered(TieredPhase::Active));
    source.store.insert(&source.path("old", 3), Bytes::from("lost"));
    source.store.set_faults(StoreFaults { failure_per_mille: 200, ..StoreFaults::default() });
    let mut failures = 0;
    for _ in 0..100 {
        match source.copy(Transfer::Upload, true).await {
            Ok(outcome) => assert_eq!((outcome.objects, outcome.given_up, outcome.loss_count), (7, 1, 0)),
            Err(RemoteError::Unavailable(_)) => failures += 1,
            Err(error) => panic!("{error}"),
        }
    }
    assert!((1..100).contains(&failures), "{failures}");
}

#[tokio::test(start_paused = true)]
async fn a_verification_follows_a_source_that_has_deleted_an_expired_object() {
    for (snapshot, deleted, expected) in [(None, 0, (2, 0)), (Some(1), 0, (1, 1)), (None, 3, (1, 1))] {
        let mut source = Source::new("t", BucketPhase::Tiered(TieredPhase::Active));
        source.apply(TieredPartitionRecord::new(source.key, &source.state().starting_at(LogStart(10))));
        let move_on = |_: u64, _: u64| {
            if source.store.remove(&source.path("old", deleted)).is_some() {
                source.upload_snapshot("old", 2);
            }
        };
        let choice = RestoreChoice { snapshot, ..RestoreChoice::default() };
        let verified = source.backups().verify(&choice, &move_on).await.unwrap();
        assert_eq!((verified.snapshot.number, verified.loss_count), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_verification_follows_a_source_that_has_deleted_the_input_of_a_merge() {
    for (deleted, expected) in [(&[6][..], (2, 0)), (&[3], (1, 1)), (&[3, 6], (2, 1))] {
        let mut source = Source::new("t", BucketPhase::Tiered(TieredPhase::Active));
        // The upload that ends at 80 merges, so snapshot 1 ends at 70.
        let state = source.state();
        let objects = state.objects.map(|objects| TieredObjects { head: source.entries[6], end_epoch: 6, ..objects });
        source.apply(TieredPartitionRecord::new(source.key, &BucketState { objects, ..state }));
        source.store.remove(source.store.objects().keys().find(|key| key.contains("/snapshots/")).unwrap());
        source.upload_snapshot("old", 1);
        let [input, object] = [6, 7].map(|index| source.store.object(&source.path("old", index)).unwrap());
        let (_, mut footer) = odradek_tiering::decode_object(source.key, &source.entries[7].name, &object).unwrap();
        // A merge always ends above the head that it replaces.
        footer.entry.name.end += 1;
        let input = MergeInput::decode(source.key, &source.entries[6], &input).unwrap().unwrap();
        let (merged, footer) = merge_objects(source.key, &[input], (&object, &footer), 1).unwrap().unwrap();
        source.store.insert(&format!("old/{}", object_key(source.key, &footer.entry.name)), merged);
        let objects = state.objects.map(|objects| TieredObjects { head: footer.entry, ..objects });
        source.apply(TieredPartitionRecord::new(source.key, &BucketState { objects, ..state }));
        let move_on = |_: u64, _: u64| {
            if deleted.iter().filter_map(|index| source.store.remove(&source.path("old", *index))).count() > 0 {
                source.upload_snapshot("old", 2);
            }
        };
        let verified = source.backups().verify(&RestoreChoice::default(), &move_on).await.unwrap();
        assert_eq!((verified.snapshot.number, verified.loss_count), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn objects_that_vanish_together_with_their_snapshot_are_no_loss() {
    for snapshot in [None, Some(2)] {
        let source = Source::new("t", BucketPhase::Backup(BackupPhase::Uploading));
        let key = source.upload_snapshot("old", 2);
        let expire = |_: u64, _: u64| {
            source.store.remove(&key);
            source.store.remove(&source.path("old", 3));
        };
        let choice = RestoreChoice { snapshot, ..RestoreChoice::default() };
        let outcome = source.backups().verify(&choice, &expire).await;
        assert!(matches!(outcome, Err(BackupError::Store(_))), "{outcome:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn parallel_requests_are_bounded_and_keep_their_order() {
    let running = &AtomicU64::new(0);
    let request = |index: usize| async move {
        let others = running.fetch_add(1, Ordering::Relaxed);
        sleep(Duration::from_millis(100 - index as u64)).await;
        running.fetch_sub(1, Ordering::Relaxed);
        Ok::<_, ()>((index, others))
    };
    let results = in_parallel(100, request).await.unwrap();
    assert!(results.iter().map(|(index, _)| *index).eq(0..100));
    assert_eq!(results.iter().map(|(_, others)| *others).max(), Some(31));
}
