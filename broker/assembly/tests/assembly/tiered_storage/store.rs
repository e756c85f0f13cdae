// SPDX-License-Identifier: Apache-2.0
//! A store in memory that records its requests, and can leave them unanswered.
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::ensure;
use bytes::Bytes;
use odradek_harness::{TIMEOUT, eventually_async};
use odradek_objects::{
    Activity, MemoryStore, ObjectInfo, ObjectStore, Operation, Page, StoreErrorKind, StoreFaults, StoreFuture, StoreUrl,
};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

#[derive(Debug)]
pub(super) struct RecordingStore {
    pub(super) memory: MemoryStore,
    pub(super) requests: Mutex<Vec<StoreRequest>>,
    /// Whether uploads of substitutes fail, so that replicas have to keep the records of lost objects.
    pub(super) rejects_substitutes: AtomicBool,
    /// Whether the store acknowledges the upload of a substitute, but changes a byte in its first block.
    pub(super) damages_substitutes: AtomicBool,
    /// If set, reads of the objects with this prefix are denied.
    pub(super) denied_prefix: Mutex<Option<String>>,
    /// If set, reads of objects with records are never answered. Each such read holds a clone while it waits.
    pub(super) hanging_reads: Mutex<Option<Arc<()>>>,
    /// If set, all uploads share this link.
    pub(super) uplink: OnceLock<Link>,
    is_hanging: watch::Sender<bool>,
}

/// A link on which the transfers take turns.
#[derive(Debug)]
pub(super) struct Link {
    bytes_per_second: u32,
    free_at: Mutex<Instant>,
}

impl Link {
    const TURN_BYTES: usize = 64 << 10;

    pub(super) fn new(bytes_per_second: u32) -> Self {
        Self { bytes_per_second, free_at: Mutex::new(Instant::now()) }
    }

    async fn carry(&self, bytes: usize) {
        for sent in (0..bytes).step_by(Self::TURN_BYTES) {
            let time = Duration::from_secs((bytes - sent).min(Self::TURN_BYTES) as u64) / self.bytes_per_second;
            let end = {
                let mut free_at = self.free_at.lock();
                *free_at = Instant::now().max(*free_at) + time;
                *free_at
            };
            sleep_until(end).await;
            Activity::current().note();
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct StoreRequest {
    pub(super) operation: Operation,
    /// The prefix of a listing, or the first key of a deletion.
    pub(super) key: String,
    pub(super) range: Option<Range<u64>>,
}

/// An object with records, as its key describes it.
#[derive(Debug)]
pub(super) struct StoredObject {
    pub(super) key: String,
    pub(super) generation: u32,
    pub(super) offsets: Range<i64>,
}

fn parse_object_key(key: String) -> Option<StoredObject> {
    let mut parts = key.split('/').skip(3);
    let generation = parts.next()?.parse().unwrap();
    let mut numbers = parts.next().filter(|name| *name != "substitutes")?.split('-');
    let offsets = numbers.next()?.parse().unwrap()..numbers.next()?.parse().unwrap();
    Some(StoredObject { key, generation, offsets })
}

pub(super) fn with_damaged_block(content: &Bytes) -> Bytes {
    let mut damaged = content.to_vec();
    damaged[500] ^= 1;
    damaged.into()
}

impl RecordingStore {
    pub(super) fn new() -> Self {
        Self {
            memory: MemoryStore::new(1),
            requests: Mutex::default(),
            rejects_substitutes: AtomicBool::new(false),
            damages_substitutes: AtomicBool::new(false),
            denied_prefix: Mutex::default(),
            hanging_reads: Mutex::default(),
            uplink: OnceLock::new(),
            is_hanging: watch::channel(false).0,
        }
    }

    /// Lets all requests fail at once.
    pub(super) fn fail(&self) {
        self.memory.set_outage(Some(StoreErrorKind::Unavailable));
    }

    /// Lets all requests wait until the store recovers.
    pub(super) fn hang(&self) {
        self.is_hanging.send_replace(true);
    }

    /// Lets all requests fail after they have taken effect.
    pub(super) fn lose_responses(&self) {
        self.memory.set_faults(StoreFaults { lost_response_per_mille: 1_000, ..StoreFaults::default() });
    }

    pub(super) fn recover(&self) {
        self.memory.set_outage(None);
        self.memory.set_faults(StoreFaults::default());
        self.is_hanging.send_replace(false);
    }

    /// The recorded requests, except for snapshots and probes.
    pub(super) fn requests_for_records(&self) -> Vec<StoreRequest> {
        let mut requests = self.requests.lock().clone();
        requests.retain(|request| !request.key.contains("/snapshots/") && !request.key.contains("/probes/"));
        requests
    }

    /// The objects with records, in the order of their keys.
    pub(super) fn objects(&self) -> Vec<StoredObject> {
        self.memory.objects().into_keys().filter_map(parse_object_key).collect()
    }

    /// Waits until each of these offsets is in exactly one object, and the bucket contains no other records.
    pub(super) async fn until_exactly(&self, offsets: Range<i64>) {
        eventually_async(TIMEOUT, async || {
            let objects = self.objects();
            ensure!(objects.iter().flat_map(|object| object.offsets.clone()).eq(offsets.clone()), "{objects:#?}");
            Ok(())
        })
        .await
        .unwrap();
    }

    fn forward<'a, T: Send + 'a>(
        &self,
        operation: Operation,
        key: &str,
        range: Option<Range<u64>>,
        response: StoreFuture<'a, T>,
    ) -> StoreFuture<'a, T> {
        self.requests.lock().push(StoreRequest { operation, key: key.to_owned(), range });
        let mut is_hanging = self.is_hanging.subscribe();
        Box::pin(async move {
            is_hanging.wait_for(|is_hanging| !*is_hanging).await.unwrap();
            response.await
        })
    }
}

impl ObjectStore for RecordingStore {
    fn put<'a>(&'a self, key: &'a str, mut chunks: Vec<Bytes>) -> StoreFuture<'a, ()> {
        if key.contains("/substitutes/") && self.damages_substitutes.load(Ordering::Relaxed) {
            chunks[0] = with_damaged_block(&chunks[0]);
        }
        if key.contains("/substitutes/") && self.rejects_substitutes.load(Ordering::Relaxed) {
            let client = self.memory.client();
            client.set_client_outage(Some(StoreErrorKind::Denied));
            return Box::pin(async move { client.put(key, chunks).await });
        }
        if let Some(link) = self.uplink.get() {
            let upload = async move {
                link.carry(chunks.iter().map(Bytes::len).sum()).await;
                self.memory.put(key, chunks).await
            };
            return self.forward(Operation::Put, key, None, Box::pin(upload));
        }
        self.forward(Operation::Put, key, None, self.memory.put(key, chunks))
    }

    fn create<'a>(&'a self, key: &'a str, content: Bytes) -> StoreFuture<'a, bool> {
        self.forward(Operation::Put, key, None, self.memory.create(key, content))
    }

    fn get_range<'a>(&'a self, key: &'a str, range: Range<u64>) -> StoreFuture<'a, Bytes> {
        if self.denied_prefix.lock().as_deref().is_some_and(|prefix| key.starts_with(prefix)) {
            let client = self.memory.client();
            client.set_client_outage(Some(StoreErrorKind::Denied));
            return Box::pin(async move { client.get_range(key, range).await });
        }
        let waiting = self.hanging_reads.lock().clone().filter(|_| parse_object_key(key.to_owned()).is_some());
        if let Some(waiting) = waiting {
            return self.forward(
                Operation::Get,
                key,
                Some(range),
                Box::pin(async move {
                    let response = std::future::pending().await;
                    drop(waiting);
                    response
                }),
            );
        }
        self.forward(Operation::Get, key, Some(range.clone()), self.memory.get_range(key, range))
    }

    fn get<'a>(&'a self, key: &'a str, max_bytes: usize) -> StoreFuture<'a, Bytes> {
        self.forward(Operation::Get, key, None, self.memory.get(key, max_bytes))
    }

    fn list<'a>(
        &'a self,
        prefix: &'a str,
        start_after: Option<&'a str>,
        max_items: usize,
    ) -> StoreFuture<'a, Page<ObjectInfo>> {
        self.forward(Operation::List, prefix, None, self.memory.list(prefix, start_after, max_items))
    }

    fn list_prefixes<'a>(
        &'a self,
        prefix: &'a str,
        start_after: Option<&'a str>,
        max_items: usize,
    ) -> StoreFuture<'a, Page<String>> {
        self.forward(Operation::List, prefix, None, self.memory.list_prefixes(prefix, start_after, max_items))
    }

    fn delete<'a>(&'a self, keys: &'a [String]) -> StoreFuture<'a, ()> {
        self.forward(Operation::Delete, keys.first().map_or("", String::as_str), None, self.memory.delete(keys))
    }

    fn copy<'a>(&'a self, source: &'a StoreUrl, from: &'a str, to: &'a str) -> StoreFuture<'a, ()> {
        self.forward(Operation::Copy, from, None, self.memory.copy(source, from, to))
    }
}
