// SPDX-License-Identifier: Apache-2.0
//! Tests of the bucket and of uncached reads, and the chain that the tests of cached reads use too.

use std::time::Duration;

use odradek_log::AbortedTransaction;
use odradek_metadata::BrokerSettings;
use odradek_model::{BucketPhase, ClusterId, LogStart, TieredObjects, TieredPhase, Timestamp};
use odradek_objects::{MemoryStore, StoreErrorKind, StoreFaults};
use odradek_platform::clock::Clock;
use odradek_records::{BatchBuilder, BatchOptions};
use odradek_tiering::merge::{MergeInput, merge_objects};
use odradek_tiering::uploader::Uploader;
use odradek_tiering::{FooterState, ObjectBuilder};
use tokio::time::sleep;

use super::*;
use crate::test_platform::Platform;

pub(crate) const KEY: TopicIdPartition = TopicIdPartition { topic: TopicId::ZERO, partition: 0 };

/// Timestamps are out of order, and some occur twice.
pub(crate) fn timestamp(offset: Offset) -> Timestamp {
    offset * 37 % 53
}

/// A batch with two records.
pub(crate) fn batch(base_offset: Offset) -> Bytes {
    let mut builder = BatchBuilder::new(BatchOptions { base_offset, ..BatchOptions::default() });
    builder.append(timestamp(base_offset), None, None, &[]).append(timestamp(base_offset + 1), None, None, &[]);
    builder.build()
}

/// The first batch that a reader gets at an offset, from the chain or else from a fallback. `None` if the read fails.
pub(crate) async fn read_at(
    bucket: &Bucket,
    key: TopicIdPartition,
    state: &BucketState,
    offset: Offset,
) -> Option<Bytes> {
    if let Ok(entries) = entries_at(bucket, key, state, offset).await
        && let Ok(batch) = read_batches(bucket, key, entries[0].name, entries[0].size, offset, 0).await
    {
        return Some(batch);
    }
    let entry = crate::fallback::find(bucket, key, state, offset).await.unwrap()?;
    read_batches(bucket, key, entry.name, entry.size, offset, 0).await.ok()
}

/// Each object spans 1,000 offsets, of which the first six have records. Each batch is a block, and three objects a group.
pub(crate) struct Chain {
    pub(crate) store: MemoryStore,
    pub(crate) bucket: Arc<Bucket>,
    pub(crate) clock: Arc<dyn Clock>,
    entries: Vec<ObjectEntry>,
    list: ObjectList,
    /// Names the leader of the next object.
    uploader: Uploader,
}

impl Chain {
    pub(crate) fn new(objects: usize) -> Self {
        let (store, clock) = (MemoryStore::new(1), Platform::start());
        store.set_faults(StoreFaults { has_short_pages: true, ..StoreFaults::default() });
        let cluster = ClusterId::new("c").unwrap();
        let bucket = Bucket::new(Arc::new(store.clone()), &cluster, &BrokerSettings::default(), clock.clone());
        let (bucket, list, uploader) = (Arc::new(bucket), ObjectList::new(3), Uploader::of(0));
        let mut chain = Self { store, bucket, clock, entries: Vec::new(), list, uploader };
        (0..objects).for_each(|_| chain.append(Vec::new()));
        chain
    }

    /// A chain whose objects come from the leaders with these numbers.
    pub(crate) fn of_uploaders(uploaders: &[u64]) -> Self {
        let mut chain = Self::new(0);
        for uploader in uploaders {
            chain.uploader = Uploader::of(uploader << 32);
            chain.append(Vec::new());
        }
        chain
    }

    /// Merges the objects from this one on. Returns the names of the committed inputs, which stay in the store.
    pub(crate) fn merge_from(&mut self, first: usize) -> Vec<ObjectName> {
        let content = |object| self.store.object(&self.key(object)).unwrap();
        let last = self.entries.len() - 1;
        let decode = |object| MergeInput::decode(KEY, &self.entries[object], &content(object)).unwrap();
        let inputs: Vec<_> = (first..last).filter_map(decode).collect();
        let (_, new) = decode_object(KEY, &self.entries[last].name, &content(last)).unwrap();
        let (object, footer) = merge_objects(KEY, &inputs, (&content(last), &new), 1).unwrap().unwrap();
        self.store.remove(&self.key(last));
        let names = self.entries.drain(first..).take(inputs.len()).map(|entry| entry.name).collect();
        self.entries.push(footer.entry);
        self.list = footer.list;
        self.store.insert(&self.key(first), object);
        names
    }

    pub(crate) fn name(&self, object: usize) -> ObjectName {
        self.entries[object].name
    }

    pub(crate) fn append(&mut self, aborted: Vec<AbortedTransaction>) {
        let (previous, base) = self.entries.last().map_or((0, 0), |last| (last.name.id, last.name.end));
        let id = self.uploader.id_with(previous + 1);
        let name = ObjectName { generation: 1, base, end: base + 1000, leader_epoch: 1, id, previous };
        let mut builder = ObjectBuilder::new(1, 0);
        builder.push(&[base, base + 2, base + 4].map(batch).concat()).unwrap();
        let (topic_name, producers, epochs) = ("t".to_owned(), Bytes::new(), Vec::new());
        let state = FooterState { topic_name, log_start: LogStart(0), end_epoch: 1, producers, epochs, aborted };
        let (object, footer) = builder.finish(KEY, name, &self.list, state, 0).unwrap();
        self.entries.push(footer.entry);
        self.list = footer.list;
        self.store.insert(&self.key(self.entries.len() - 1), object);
        // An earlier leader's upload of the same offsets was never committed.
        let orphan = object_key(KEY, &ObjectName { leader_epoch: 0, id: 999, ..name });
        self.store.insert(&format!("c/{orphan}"), Bytes::from_static(b"orphan"));
    }

    pub(crate) fn key(&self, object: usize) -> String {
        format!("c/{}", object_key(KEY, &self.entries[object].name))
    }

    pub(crate) fn state(&self, log_start: Offset) -> BucketState {
        let (head, oldest) = (*self.entries.last().unwrap(), self.entries[0]);
        let objects = Some(TieredObjects { head, oldest, end_epoch: 1, max_timestamp: 99, is_adopted: false });
        BucketState {
            phase: BucketPhase::Tiered(TieredPhase::Active),
            generation: 1,
            version: 0,
            log_start: LogStart(log_start),
            objects,
        }
    }

    async fn entries_from(&self, mut offset: Offset) -> Result<Vec<ObjectEntry>, RemoteError> {
        let (state, mut all) = (self.state(offset), Vec::new());
        loop {
            let entries = entries_at(&self.bucket, KEY, &state, offset).await?;
            let Some(last) = entries.last() else { return Ok(all) };
            offset = last.name.end;
            all.extend(entries);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_bucket_stays_within_its_cluster_and_tells_outages_from_losses() {
    let Chain { store, bucket, .. } = Chain::new(0);
    store.insert("c2/a", Bytes::new());
    bucket.put("a", Bytes::from_static(b"abc")).await.unwrap();
    assert_eq!(bucket.list("", None).await.unwrap()[0].key, "a");
    assert!(bucket.list("", Some("a")).await.unwrap().is_empty());
    assert_eq!(bucket.get("a", 1..3).await.unwrap(), "bc");
    assert!(matches!(bucket.get("a", 1..4).await, Err(RemoteError::Damaged { .. })));
    bucket.delete(&vec!["a".to_owned(); 1001]).await.unwrap();
    assert_eq!(bucket.get("a", 0..1).await, Err(RemoteError::Missing { key: "c/a".to_owned() }));
    store.set_faults(StoreFaults { latency: Duration::from_hours(1), ..StoreFaults::default() });
    assert!(matches!(bucket.get("a", 0..1).await, Err(RemoteError::Unavailable(_))));
    let stats = bucket.stats();
    assert_eq!([stats.get.requests, stats.get.errors, stats.get.bytes, stats.delete.requests], [4, 3, 2, 2]);
}

#[tokio::test(start_paused = true)]
async fn reports_of_unreadable_objects_are_bounded_and_expire() {
    let Chain { bucket, .. } = Chain::new(0);
    bucket.report_unreadable(&RemoteError::Unavailable("down".to_owned()));
    for number in (0..20).chain(0..5) {
        bucket.report_unreadable(&RemoteError::Missing { key: number.to_string() });
    }
    assert_eq!((bucket.stats().unreadable_total, bucket.stats().unreadable.len()), (20, 10));
    sleep(Duration::from_mins(15)).await;
    assert!(bucket.stats().unreadable.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_name_and_a_size_are_enough_to_read_an_object() {
    let chain = Chain::new(2);
    let ObjectEntry { name, size, .. } = chain.entries[1];
    assert_eq!(read_footer(&chain.bucket, KEY, name, size).await.unwrap().list, chain.list);
    assert_eq!(read_batches(&chain.bucket, KEY, name, size, 1003, 1).await, Ok(batch(1002)));
    assert_eq!(read_batches(&chain.bucket, KEY, name, size, 1006, 1).await, Ok(Bytes::new()));
    for size in [0, size - 1, size + 1] {
        assert!(matches!(read_footer(&chain.bucket, KEY, name, size).await, Err(RemoteError::Damaged { .. })));
    }
}

#[tokio::test(start_paused = true)]
async fn the_chain_is_known_without_any_one_object_and_without_deleted_ones() {
    let chain = Chain::new(11);
    for lost in 0..11 {
        let object = chain.store.remove(&chain.key(lost)).unwrap();
        assert_eq!(chain.entries_from(0).await.unwrap(), chain.entries);
        assert_eq!(read_list(&chain.bucket, KEY, &chain.state(0)).await.unwrap(), chain.list);
        chain.store.insert(&chain.key(lost), object);
    }
    let before = chain.bucket.stats();
    assert!(before.unreadable.iter().any(|sentence| sentence.contains(&chain.key(10))));
    for oldest in 1..11 {
        chain.store.remove(&chain.key(oldest - 1));
        assert_eq!(chain.entries_from(oldest as Offset * 1000).await.unwrap(), chain.entries[oldest..]);
    }
    assert_eq!(chain.bucket.stats().get.errors, before.get.errors);
}

#[tokio::test(start_paused = true)]
async fn uploads_continue_after_several_losses_and_restored_objects_are_found_again() {
    let mut chain = Chain::new(5);
    chain.store.set_outage(Some(StoreErrorKind::Denied));
    assert!(matches!(read_list(&chain.bucket, KEY, &chain.state(0)).await, Err(RemoteError::Unavailable(_))));
    chain.store.set_outage(None);
    chain.store.remove(&chain.key(4));
    let predecessor = chain.store.remove(&chain.key(3)).unwrap();
    chain.list = read_list(&chain.bucket, KEY, &chain.state(0)).await.unwrap();
    chain.append(Vec::new());
    assert_eq!(chain.entries_from(4000).await.unwrap(), chain.entries[4..]);
    assert_eq!(chain.entries_from(0).await, Err(RemoteError::Missing { key: chain.key(4) }));
    // Even a damaged predecessor shows by its key how the chain goes on.
    chain.store.insert(&chain.key(3), predecessor.slice(..9));
    assert_eq!(entries_at(&chain.bucket, KEY, &chain.state(0), 0).await.unwrap(), chain.entries[..3]);
    assert!(matches!(chain.entries_from(0).await, Err(RemoteError::Damaged { key, .. }) if key == chain.key(3)));
    chain.store.insert(&chain.key(3), predecessor);
    assert_eq!(chain.entries_from(0).await.unwrap(), chain.entries);
}

#[tokio::test(start_paused = true)]
async fn a_chain_has_vanished_only_if_it_had_several_objects_and_none_is_listed() {
    let chain = Chain::new(2);
    for key in chain.store.objects().keys().rev() {
        assert_eq!(has_vanished(&chain.bucket, KEY, &chain.state(0)).await, Ok(false));
        chain.store.remove(key);
    }
    assert_eq!(has_vanished(&chain.bucket, KEY, &chain.state(999)).await, Ok(true));
    assert_eq!(has_vanished(&chain.bucket, KEY, &chain.state(1000)).await, Ok(false));
    chain.store.set_outage(Some(StoreErrorKind::Unavailable));
    assert!(matches!(has_vanished(&chain.bucket, KEY, &chain.state(0)).await, Err(RemoteError::Unavailable(_))));
}

#[tokio::test(start_paused = true)]
async fn the_search_for_an_earlier_footer_passes_a_damaged_object_once_it_is_given_up() {
    let chain = Chain::new(3);
    let earlier = || read_earlier_footer(&chain.bucket, KEY, chain.entries[2].name);
    chain.store.insert(&chain.key(1), Bytes::from_static(b"damaged"));
    assert!(matches!(earlier().await, Err(RemoteError::Damaged { .. })));
    chain.store.insert(&chain.key(1), GIVEN_UP_TEXT.into());
    assert_eq!(earlier().await.unwrap().unwrap().entry, chain.entries[0]);
}

#[tokio::test(start_paused = true)]
async fn retention_finds_the_entry_after_objects_that_were_given_up() {
    let chain = Chain::new(5);
    let state = chain.state(0);
    for (text, expected) in [("damaged", None), (GIVEN_UP_TEXT, Some((4000, vec![chain.entries[4]])))] {
        for object in 2..5 {
            chain.store.insert(&chain.key(object), text.into());
        }
        assert_eq!(entries_from(&chain.bucket, KEY, &state, 2000).await.ok(), expected);
    }
}
