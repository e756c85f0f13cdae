// SPDX-License-Identifier: Apache-2.0
//! The cluster's part of the object store. This is the only module that calls the store.
//!
//! Each call is one attempt that times out on silence, and is counted for the metrics. Callers back off and retry, for example with
//! `Bucket::with_retries`.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::{Debug, Display};
use std::ops::Range;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use odradek_metadata::BrokerSettings;
use odradek_model::{ClusterId, MonotonicTime, Offset, Planted, TopicIdPartition};
use odradek_objects::{
    MAX_DELETE_KEYS, MAX_PAGE_ITEMS, MAX_READ_BYTES, ObjectStore, Operation, StoreErrorKind, StoreFuture, StoreUrl,
    with_silence_timeout,
};
use odradek_platform::clock::Clock;
use odradek_platform::threads::{ThreadPool, finished};
use odradek_tiering::PlantedBug;
pub use odradek_tiering::RemoteError;
use odradek_tiering::keys::{ParsedKey, parse_key};
use parking_lot::Mutex;

use crate::failing_reads::{FailingRead, FailingReads, ObjectRead};
use crate::known_fallbacks::KnownFallbacks;

/// A condition for listing, writing or deleting objects. It is a trait because its check reads the store through a
/// [`Bucket`] of its own.
pub(crate) trait Precondition: Debug + Send + Sync {
    /// Fails while the condition does not hold, or cannot be checked.
    fn check(&self) -> Pin<Box<dyn Future<Output = Result<(), RemoteError>> + Send + '_>>;
}

/// A status lists no more unreadable objects than a person will read.
const MAX_REPORTS: usize = 10;
/// How long an unreadable object stays in the status after it was last reported.
const REPORT_EXPIRY_MS: i64 = 15 * 60_000;
/// Clients retry all the time, so one object is logged and counted at most once in this time.
const REPORT_INTERVAL_MS: i64 = 60_000;
/// One thread may be decompressing a batch for a search, while the other verifies checksums.
const THREADS: usize = 2;
/// Attempts for one request of a longer piece of work, so that the work does not start over after each failure. With the
/// default back-off they bridge an outage of seven seconds.
const MAX_ATTEMPTS: u32 = 5;

/// An object in a listing.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ListedKey {
    /// The key, without the cluster id.
    pub key: String,
    /// The size of the object in bytes.
    pub size: u64,
}

/// The requests of one kind since the broker has started.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct RequestCounts {
    /// The requests that were started.
    pub requests: u64,
    /// The requests that have failed or timed out.
    pub errors: u64,
    /// The bytes of objects that successful requests have transferred.
    pub bytes: u64,
}

/// What a broker has asked of the store, and which objects it could not read.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct BucketStats {
    /// Uploads.
    pub put: RequestCounts,
    /// Reads.
    pub get: RequestCounts,
    /// Pages of listings.
    pub list: RequestCounts,
    /// Deletions, each of up to 1,000 objects.
    pub delete: RequestCounts,
    /// How often a live object was found missing, damaged or refused. It keeps rising for as long as readers need such an object.
    pub unreadable_total: u64,
    /// One sentence each for up to ten such objects of the last 15 minutes.
    pub unreadable: Vec<String>,
}

impl BucketStats {
    fn counts_mut(&mut self, operation: Operation) -> &mut RequestCounts {
        match operation {
            Operation::Put | Operation::Copy => &mut self.put,
            Operation::Get => &mut self.get,
            Operation::List => &mut self.list,
            Operation::Delete => &mut self.delete,
        }
    }
}

#[derive(Debug)]
struct Report {
    key: String,
    sentence: String,
    at: MonotonicTime,
}

/// The objects of one cluster. Keys are relative to the prefix `CLUSTER_ID/`, except in errors.
#[derive(Debug)]
pub struct Bucket {
    store: Arc<dyn ObjectStore>,
    prefix: String,
    timeout: Duration,
    first_back_off: Duration,
    max_back_off: Duration,
    clock: Arc<dyn Clock>,
    stats: Mutex<BucketStats>,
    /// The unreadable objects, oldest report first.
    reports: Mutex<VecDeque<Report>>,
    /// The objects that wait for an approval. They have their own list, since they are found together with many lost objects.
    unproven: Mutex<VecDeque<Report>>,
    /// See [`Self::take_unreadable_offsets`].
    unreadable_offsets: Mutex<BTreeMap<TopicIdPartition, Range<Offset>>>,
    failing_reads: Mutex<FailingReads>,
    /// See [`Self::is_last_rejection`].
    last_rejection: Mutex<Option<RemoteError>>,
    pub(crate) fallbacks: KnownFallbacks,
    pool: OnceLock<ThreadPool>,
    format_check: Option<Box<dyn Precondition>>,
    pub(crate) planted: Planted<PlantedBug>,
}

impl Bucket {
    /// Sends no request, and starts no thread.
    pub fn new(
        store: Arc<dyn ObjectStore>,
        cluster: &ClusterId,
        settings: &BrokerSettings,
        clock: Arc<dyn Clock>,
    ) -> Self {
        Self { prefix: format!("{cluster}/"), ..Self::root(store, settings, clock) }
    }

    /// The whole store, in which each cluster has a prefix.
    pub(crate) fn root(store: Arc<dyn ObjectStore>, settings: &BrokerSettings, clock: Arc<dyn Clock>) -> Self {
        Self {
            store,
            prefix: String::new(),
            timeout: settings.time("remote.log.request.timeout.ms"),
            first_back_off: settings.time("remote.log.manager.task.retry.backoff.ms"),
            max_back_off: settings.time("remote.log.manager.task.retry.backoff.max.ms"),
            clock,
            stats: Mutex::default(),
            reports: Mutex::default(),
            unproven: Mutex::default(),
            unreadable_offsets: Mutex::default(),
            failing_reads: Mutex::new(FailingReads::new(settings)),
            last_rejection: Mutex::default(),
            fallbacks: KnownFallbacks::default(),
            pool: OnceLock::new(),
            format_check: None,
            planted: Planted::default(),
        }
    }

    /// The store of which this is a part.
    pub(crate) fn store(&self) -> Arc<dyn ObjectStore> {
        Arc::clone(&self.store)
    }

    /// Lets listings, uploads and deletions fail until the check has passed. Reads need no check, since they only follow
    /// a listing or the cluster's own metadata.
    pub(crate) fn with_format_check(self, format_check: Option<impl Precondition + 'static>) -> Self {
        Self { format_check: format_check.map(|check| Box::new(check) as _), ..self }
    }

    /// Uploads an object.
    ///
    /// # Errors
    /// Fails if the store is unavailable. The object may still appear at any later time.
    pub async fn put(&self, key: &str, bytes: Bytes) -> Result<(), RemoteError> {
        self.check_format(Operation::Put).await?;
        let (key, length) = (self.full_key(key), bytes.len() as u64);
        self.call(Operation::Put, &key, self.store.put(&key, vec![bytes])).await?;
        self.stats.lock().put.bytes += length;
        Ok(())
    }

    /// Lets the store copy an object of another cluster, whose store has the URL `url`, to the same key of this cluster.
    pub(crate) async fn copy_from(&self, url: &StoreUrl, source: &Self, key: &str) -> Result<(), RemoteError> {
        self.check_format(Operation::Copy).await?;
        let (from, to) = (source.full_key(key), self.full_key(key));
        self.call(Operation::Copy, &from, self.store.copy(url, &from, &to)).await
    }

    /// Reads exactly this range of an object. An empty range needs no request.
    ///
    /// # Errors
    /// Fails if the store is unavailable, if the object is missing, or if it does not contain the range.
    pub async fn get(&self, key: &str, range: Range<u64>) -> Result<Bytes, RemoteError> {
        let length = match range.end.checked_sub(range.start) {
            Some(0) => return Ok(Bytes::new()),
            Some(length @ 1..=MAX_READ_BYTES) => length,
            _ => return Err(self.damaged(key, format!("the range {range:?} is invalid"))),
        };
        let (full_key, answers_before) = (self.full_key(key), self.failing_reads.lock().answers());
        let result = self.call(Operation::Get, &full_key, self.store.get_range(&full_key, range.clone())).await;
        self.note_read(key, range, result.as_ref().err(), answers_before);
        let bytes = result?;
        if bytes.len() as u64 != length {
            self.stats.lock().get.errors += 1;
            return Err(self.damaged(key, format!("the store returned {} bytes instead of {length}", bytes.len())));
        }
        self.stats.lock().get.bytes += length;
        Ok(bytes)
    }

    /// Lists the next keys below `prefix` that sort after `after`, in ascending order. Only an empty page ends a listing.
    ///
    /// # Errors
    /// Fails if the store is unavailable, or if it returns other keys than requested.
    pub async fn list(&self, prefix: &str, after: Option<&str>) -> Result<Vec<ListedKey>, RemoteError> {
        self.check_format(Operation::List).await?;
        let (prefix, after) = (self.full_key(prefix), after.map(|key| self.full_key(key)));
        let page =
            self.call(Operation::List, &prefix, self.store.list(&prefix, after.as_deref(), MAX_PAGE_ITEMS)).await?;
        // Callers would otherwise miss objects, or never reach the end.
        let keys = page.items.iter().map(|item| &item.key);
        let is_valid = keys.clone().all(|key| key.starts_with(&prefix))
            && after.iter().chain(keys).is_sorted_by(|earlier, later| earlier < later)
            && !(page.has_more && page.items.is_empty());
        if !is_valid {
            self.stats.lock().list.errors += 1;
            let message =
                format!("cannot list {prefix}: the store does not return the requested keys in ascending order");
            return Err(RemoteError::Unavailable(message));
        }
        let items = page.items.iter();
        Ok(items.map(|item| ListedKey { key: item.key[self.prefix.len()..].to_owned(), size: item.size }).collect())
    }

    /// Lists the prefixes of the next level, each with its final slash. Returns `None` if there are more than `max_count`.
    pub(crate) async fn list_prefixes(&self, max_count: usize) -> Result<Option<Vec<String>>, RemoteError> {
        let mut prefixes: Vec<String> = Vec::new();
        loop {
            let request = self.store.list_prefixes(&self.prefix, prefixes.last().map(String::as_str), MAX_PAGE_ITEMS);
            let page = self.call(Operation::List, &self.prefix, request).await?;
            if page.has_more && page.items.is_empty() {
                return Err(RemoteError::Unavailable(
                    "cannot list the store: it returned an empty page before the end".to_owned(),
                ));
            }
            prefixes.extend(page.items);
            if prefixes.len() > max_count {
                return Ok(None);
            }
            if !page.has_more {
                return Ok(Some(prefixes));
            }
        }
    }

    /// Repeats a request a few times while the store is unavailable.
    pub(crate) async fn with_retries<T, F>(&self, request: impl Fn() -> F) -> Result<T, RemoteError>
    where
        F: Future<Output = Result<T, RemoteError>>,
    {
        for failures in 0..MAX_ATTEMPTS - 1 {
            match request().await {
                Err(RemoteError::Unavailable(_)) => {}
                outcome => return outcome,
            }
            tokio::time::sleep(self.first_back_off.saturating_mul(1 << failures).min(self.max_back_off)).await;
        }
        request().await
    }

    /// Deletes any number of objects. A missing object is no error.
    ///
    /// # Errors
    /// Fails if the store is unavailable. Any of the objects may have been deleted.
    pub async fn delete(&self, keys: &[String]) -> Result<(), RemoteError> {
        for keys in keys.chunks(MAX_DELETE_KEYS) {
            self.check_format(Operation::Delete).await?;
            let keys: Vec<_> = keys.iter().map(|key| self.full_key(key)).collect();
            self.call(Operation::Delete, &keys[0], self.store.delete(&keys)).await?;
        }
        Ok(())
    }

    /// Logs that a live object is missing or damaged, and raises the alert. Ignores [`RemoteError::Unavailable`], and objects
    /// whose substitutes this broker knows.
    pub fn report_unreadable(&self, error: &RemoteError) {
        let (RemoteError::Missing { key } | RemoteError::Damaged { key, .. }) = error else { return };
        let parsed = key.strip_prefix(&self.prefix).map(parse_key);
        if let Some(ParsedKey::Object(partition, name) | ParsedKey::Substitute(partition, name)) = parsed {
            self.fallbacks.remove(&name);
            if self.fallbacks.replace_all_of(partition, &name) {
                return;
            }
            self.mark_unreadable(partition, name.base..name.end);
        }
        let sentence = format!(
            "The {error}. Objects that overlap it may still serve its records, so keep them. A replica that still \
             has the records uploads them again. Only if consumers keep failing there, restore the object, or delete \
             the partition's records up to its end."
        );
        if self.add_report(&self.reports, key, sentence) {
            tracing::error!(%error, "cannot read a tiered object; unless a replica uploads its records again, restore it");
        }
    }

    /// Makes this broker's replica keep these records, check their objects, and upload substitutes for the unreadable ones.
    pub(crate) fn mark_unreadable(&self, partition: TopicIdPartition, Range { start, end }: Range<Offset>) {
        let mut offsets = self.unreadable_offsets.lock();
        let known = offsets.entry(partition).or_insert(start..end);
        *known = known.start.min(start)..known.end.max(end);
    }

    /// Logs that reads fail until a person has stored an approval under this full key, and raises the alert.
    pub(crate) fn report_unproven(&self, approval: &str, sentence: String) {
        if self.add_report(&self.unproven, approval, sentence) {
            tracing::error!(approval, "cannot prove that objects contain this cluster's records; their reads fail");
        }
    }

    /// Counts a problem, and adds its sentence to the status. Returns whether the caller should log it too.
    fn add_report(&self, reports: &Mutex<VecDeque<Report>>, key: &str, sentence: String) -> bool {
        let now = self.clock.monotonic();
        let is_recent = |report: &Report| now.millis_since(report.at) < REPORT_INTERVAL_MS;
        let mut reports = reports.lock();
        if reports.iter().any(|report| report.key == key && is_recent(report)) {
            return false;
        }
        self.stats.lock().unreadable_total += 1;
        reports.retain(|report| report.key != key);
        if reports.len() == MAX_REPORTS {
            // The loss of a whole bucket must not flood the log.
            if is_recent(&reports[0]) {
                return false;
            }
            reports.pop_front();
        }
        reports.push_back(Report { key: key.to_owned(), sentence, at: now });
        true
    }

    /// For each partition, one range that covers all objects that were reported as unreadable since the last call.
    pub(crate) fn take_unreadable_offsets(&self) -> BTreeMap<TopicIdPartition, Range<Offset>> {
        std::mem::take(&mut *self.unreadable_offsets.lock())
    }

    /// The partitions whose reads keep failing.
    pub(crate) fn failing_reads(&self) -> BTreeMap<TopicIdPartition, FailingRead> {
        self.failing_reads.lock().lasting(self.clock.monotonic())
    }

    fn note_read(&self, key: &str, range: Range<u64>, error: Option<&RemoteError>, answers_before: u64) {
        let read = match parse_key(key) {
            ParsedKey::Object(partition, name) | ParsedKey::Substitute(partition, name) => {
                Some(ObjectRead { partition, object_id: name.id, range })
            }
            ParsedKey::Snapshot(_) | ParsedKey::Probe | ParsedKey::Unknown => None,
        };
        let Some(RemoteError::Unavailable(error)) = error else {
            return self.failing_reads.lock().note_answer(read.as_ref());
        };
        let Some(read) = read.filter(|_| !self.planted.has(PlantedBug::FailingReadUnreported)) else { return };
        let is_refused = self.failing_reads.lock().note_failure(read, error, answers_before, self.clock.monotonic());
        if is_refused {
            self.stats.lock().unreadable_total += 1;
            tracing::error!(%error, "the store refuses one object although it returns others; its readers wait");
        }
    }

    /// Whether this is the latest error whose cause only a person can correct, such as a missing permission.
    pub(crate) fn is_last_rejection(&self, error: &RemoteError) -> bool {
        self.last_rejection.lock().as_ref() == Some(error)
    }

    /// How long a request may transfer nothing.
    pub(crate) fn timeout(&self) -> Duration {
        self.timeout
    }

    /// The counts of requests, and the unreadable objects.
    pub fn stats(&self) -> BucketStats {
        let now = self.clock.monotonic();
        let (unproven, reports) = (self.unproven.lock(), self.reports.lock());
        let all = unproven.iter().chain(reports.iter());
        let recent = all.filter(|report| now.millis_since(report.at) < REPORT_EXPIRY_MS).take(MAX_REPORTS);
        BucketStats { unreadable: recent.map(|report| report.sentence.clone()).collect(), ..*self.stats.lock() }
    }

    /// The key as the store and errors name it.
    pub(crate) fn full_key(&self, key: &str) -> String {
        format!("{}{key}", self.prefix)
    }

    pub(crate) fn damaged(&self, key: &str, reason: impl Display) -> RemoteError {
        RemoteError::Damaged { key: self.full_key(key), reason: reason.to_string() }
    }

    /// Verifies or decompresses what was read, on a thread that runs no tasks.
    pub(crate) async fn compute<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        finished(self.pool.get_or_init(|| ThreadPool::new("tiered-reads", THREADS)).run(work)).await
    }

    /// A failure counts as a failed request of the operation that it prevents.
    async fn check_format(&self, operation: Operation) -> Result<(), RemoteError> {
        let Some(format) = &self.format_check else { return Ok(()) };
        format.check().await.inspect_err(|_| {
            let mut stats = self.stats.lock();
            let counts = stats.counts_mut(operation);
            counts.requests += 1;
            counts.errors += 1;
        })
    }

    async fn call<T>(&self, operation: Operation, key: &str, request: StoreFuture<'_, T>) -> Result<T, RemoteError> {
        self.stats.lock().counts_mut(operation).requests += 1;
        let outcome = if self.planted.has(PlantedBug::TimeoutIgnoresProgress) {
            tokio::time::timeout(self.timeout, request).await.ok()
        } else {
            with_silence_timeout(self.timeout, request).await
        };
        let error = match outcome {
            Some(Ok(response)) => return Ok(response),
            Some(Err(error)) => match (operation, error.kind) {
                (Operation::Get, StoreErrorKind::NotFound) => RemoteError::Missing { key: key.to_owned() },
                (Operation::Get, StoreErrorKind::TooShort | StoreErrorKind::TooLarge) => {
                    RemoteError::Damaged { key: key.to_owned(), reason: error.reason }
                }
                (_, StoreErrorKind::Denied | StoreErrorKind::InvalidConfig) => {
                    self.last_rejection.lock().insert(RemoteError::Unavailable(error.to_string())).clone()
                }
                _ => RemoteError::Unavailable(error.to_string()),
            },
            None => RemoteError::Unavailable(format!(
                "cannot {} {key}: the store did not respond within {} ms (remote.log.request.timeout.ms)",
                operation.name(),
                self.timeout.as_millis()
            )),
        };
        self.stats.lock().counts_mut(operation).errors += 1;
        Err(error)
    }
}
