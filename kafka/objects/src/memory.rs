// SPDX-License-Identifier: Apache-2.0
//! An object store in memory, with faults, for tests and the simulation.
//!
//! Its behaviour depends only on its seed, tokio's clock and the order of calls. It has no task: a write enters a queue with
//! the time at which it takes effect, and every access first applies the writes that are due. So a write outlives the future
//! and the broker that sent it. With a paused clock, all methods must be called in the context of that clock's runtime.
use std::collections::BTreeMap;
use std::fmt;
use std::ops::{Bound, Range};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Instant, sleep_until};

use crate::config::StoreUrl;
use crate::error::{Operation, StoreErrorKind, StoreFailure};
use crate::key::{check_key, check_prefix};
use crate::silence::DEFAULT_SILENCE_TIMEOUT;
use crate::store::{
    MAX_PAGE_ITEMS, ObjectInfo, ObjectStore, Page, StoreFuture, check_deletion, check_range, has_content,
};

/// The name of the store in errors.
const URL: &str = "memory://bucket";

/// The faults of a [`MemoryStore`]. By default it has none, and responds at once.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct StoreFaults {
    /// Every request takes at least this time.
    pub latency: Duration,
    /// Every request takes a random additional time up to this one.
    pub jitter: Duration,
    /// The chance that a request takes up to `max_delay` longer still.
    pub slow_per_mille: u64,
    /// The chance that a request fails. A write then has no effect, but a deletion removes some of its objects.
    pub failure_per_mille: u64,
    /// The chance that a request takes effect, but its caller gets an error.
    pub lost_response_per_mille: u64,
    /// The chance that a write or a deletion takes effect up to `max_delay` after its response. Half of these callers get
    /// an error. The others succeed as if by a retry, so their request takes effect twice.
    pub late_per_mille: u64,
    /// The longest delay of a slow request or a late write.
    pub max_delay: Duration,
    /// Whether the pages of listings have only one to three items.
    pub has_short_pages: bool,
}

/// A bucket in memory. Clones share everything; [`Self::client`] gives a handle that can have an outage of its own.
///
/// The methods outside of [`ObjectStore`] are for checkers. They take no time, never fail, and do not count as requests.
#[derive(Clone)]
pub struct MemoryStore {
    bucket: Arc<Mutex<Bucket>>,
    client_outage: Arc<Mutex<Option<StoreErrorKind>>>,
}

/// A key, and what happens to its object.
type Change = (String, Effect);

#[derive(Clone)]
enum Effect {
    Put(Bytes),
    /// Applies only if the object is absent at the time when the change takes effect.
    Create(Bytes),
    Delete,
}

#[derive(Default)]
struct Bucket {
    objects: BTreeMap<String, Bytes>,
    pending: BTreeMap<Instant, Vec<Change>>,
    deleted: Vec<String>,
    requests: BTreeMap<Operation, u64>,
    faults: StoreFaults,
    outage: Option<StoreErrorKind>,
    refusal: Option<(Operation, String)>,
    random_state: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Success,
    Outage(StoreErrorKind),
    Failure,
    LostResponse,
    Late,
    Repeated,
}

/// What happens to one request, and when.
struct Plan {
    outcome: Outcome,
    arrival: Instant,
    response: Instant,
}

impl Plan {
    async fn respond<T>(self, result: Result<T, StoreFailure>) -> Result<T, StoreFailure> {
        wait_until(self.response).await;
        match self.outcome {
            Outcome::Success | Outcome::Repeated => result,
            Outcome::Outage(kind) => Err(kind.because("the store has a simulated outage")),
            Outcome::Failure | Outcome::LostResponse | Outcome::Late => {
                Err(StoreErrorKind::Unavailable.because("the request has a simulated fault"))
            }
        }
    }
}

impl Bucket {
    /// A random number from 0 to `highest`, inclusive, from the sequence splitmix64.
    fn random(&mut self, highest: u64) -> u64 {
        self.random_state = self.random_state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.random_state;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % (highest + 1)
    }

    fn happens(&mut self, per_mille: u64) -> bool {
        self.random(999) < per_mille
    }

    fn random_time(&mut self, longest: Duration) -> Duration {
        Duration::from_millis(self.random(longest.as_millis() as u64))
    }

    fn plan(&mut self, operation: Operation, client_outage: Option<StoreErrorKind>) -> Plan {
        *self.requests.entry(operation).or_default() += 1;
        let faults = self.faults;
        let mut duration = faults.latency + self.random_time(faults.jitter);
        if self.happens(faults.slow_per_mille) {
            duration += self.random_time(faults.max_delay);
        }
        let outcome = if let Some(kind) = client_outage.or(self.outage) {
            Outcome::Outage(kind)
        } else if self.happens(faults.failure_per_mille) {
            Outcome::Failure
        } else if duration > DEFAULT_SILENCE_TIMEOUT || self.happens(faults.lost_response_per_mille) {
            Outcome::LostResponse
        } else if !matches!(operation, Operation::Get | Operation::List) && self.happens(faults.late_per_mille) {
            if self.happens(500) { Outcome::Late } else { Outcome::Repeated }
        } else {
            Outcome::Success
        };
        let (now, duration) = (Instant::now(), duration.min(DEFAULT_SILENCE_TIMEOUT));
        Plan { outcome, arrival: now + self.random_time(duration), response: now + duration }
    }

    fn schedule(&mut self, plan: &Plan, changes: Vec<Change>) {
        for change in changes {
            if matches!(plan.outcome, Outcome::Late | Outcome::Repeated) {
                let due = plan.response + self.random_time(self.faults.max_delay);
                self.pending.entry(due).or_default().push(change.clone());
            }
            let applies_on_arrival = match plan.outcome {
                Outcome::Success | Outcome::LostResponse | Outcome::Repeated => true,
                Outcome::Failure => matches!(change.1, Effect::Delete) && self.happens(500),
                Outcome::Outage(_) | Outcome::Late => false,
            };
            if applies_on_arrival {
                self.pending.entry(plan.arrival).or_default().push(change);
            }
        }
    }

    fn apply_due_changes(&mut self) {
        while let Some(due) = self.pending.first_entry().filter(|first| *first.key() <= Instant::now()) {
            for (key, effect) in due.remove() {
                match effect {
                    Effect::Put(content) => drop(self.objects.insert(key, content)),
                    Effect::Create(content) => {
                        self.objects.entry(key).or_insert(content);
                    }
                    Effect::Delete => self.deleted.extend(self.objects.remove(&key).map(|_| key)),
                }
            }
        }
    }

    fn check_allowed(&self, operation: Operation, key: &str) -> Result<(), StoreFailure> {
        if self.refusal.as_ref().is_some_and(|(refused, prefix)| *refused == operation && key.starts_with(prefix)) {
            return Err(StoreErrorKind::Denied.because("the store has a simulated refusal"));
        }
        Ok(())
    }

    fn content(&self, key: &str) -> Result<Bytes, StoreFailure> {
        check_key(key)?;
        self.objects.get(key).cloned().ok_or_else(StoreFailure::not_found)
    }

    fn page_size(&mut self, max_items: usize) -> usize {
        let largest = if self.faults.has_short_pages { 1 + self.random(2) as usize } else { MAX_PAGE_ITEMS };
        max_items.clamp(1, largest)
    }

    fn below<'a>(&'a self, prefix: &'a str, after: Option<&'a str>) -> impl Iterator<Item = (&'a String, &'a Bytes)> {
        let start = Bound::Excluded(prefix.max(after.unwrap_or_default()));
        self.objects.range::<str, _>((start, Bound::Unbounded)).take_while(move |(key, _)| key.starts_with(prefix))
    }
}

impl MemoryStore {
    /// An empty bucket without faults. The seed decides which requests the faults will affect.
    pub fn new(seed: u64) -> Self {
        let bucket = Bucket { random_state: seed, ..Bucket::default() };
        Self { bucket: Arc::new(Mutex::new(bucket)), client_outage: Arc::default() }
    }

    /// Another handle of the same bucket, for one broker.
    #[must_use]
    pub fn client(&self) -> Self {
        Self { bucket: Arc::clone(&self.bucket), client_outage: Arc::default() }
    }

    /// Sets the faults of all later requests to the bucket.
    pub fn set_faults(&self, faults: StoreFaults) {
        self.lock().faults = faults;
    }

    /// Lets all later requests to the bucket fail with this kind of error. `None` ends the outage.
    pub fn set_outage(&self, outage: Option<StoreErrorKind>) {
        self.lock().outage = outage;
    }

    /// As [`Self::set_outage`], but only for this handle and its clones.
    pub fn set_client_outage(&self, outage: Option<StoreErrorKind>) {
        *self.client_outage.lock() = outage;
    }

    /// Denies all later requests of one kind for the keys with a prefix. One such key fails a whole deletion.
    pub fn set_refusal(&self, refusal: Option<(Operation, String)>) {
        self.lock().refusal = refusal;
    }

    /// The number of requests of this kind from all handles, including failed ones.
    pub fn requests(&self, operation: Operation) -> u64 {
        self.lock().requests.get(&operation).copied().unwrap_or_default()
    }

    /// Whether a write or a deletion has yet to take effect.
    pub fn has_pending_changes(&self) -> bool {
        !self.lock().pending.is_empty()
    }

    /// All objects by their keys. Their contents are not copied.
    pub fn objects(&self) -> BTreeMap<String, Bytes> {
        self.lock().objects.clone()
    }

    /// The content of one object.
    pub fn object(&self, key: &str) -> Option<Bytes> {
        self.lock().objects.get(key).cloned()
    }

    /// Creates or replaces an object, for example with a damaged copy.
    pub fn insert(&self, key: &str, content: Bytes) {
        self.lock().objects.insert(key.to_owned(), content);
    }

    /// Removes an object as if the store had lost it, and returns its content.
    pub fn remove(&self, key: &str) -> Option<Bytes> {
        self.lock().objects.remove(key)
    }

    /// The keys of the objects that requests have deleted since the previous call.
    pub fn take_deleted(&self) -> Vec<String> {
        std::mem::take(&mut self.lock().deleted)
    }

    fn lock(&self) -> MutexGuard<'_, Bucket> {
        let mut bucket = self.bucket.lock();
        bucket.apply_due_changes();
        bucket
    }

    fn plan(&self, operation: Operation) -> Plan {
        let outage = *self.client_outage.lock();
        self.lock().plan(operation, outage)
    }

    fn read<'a, T: Send + 'a>(
        &'a self,
        operation: Operation,
        key: &'a str,
        read: impl FnOnce(&mut Bucket) -> Result<T, StoreFailure> + Send + 'a,
    ) -> StoreFuture<'a, T> {
        Box::pin(async move {
            let plan = self.plan(operation);
            wait_until(plan.arrival).await;
            let allowed = self.lock().check_allowed(operation, key);
            let result = allowed.and_then(|()| read(&mut self.lock()));
            plan.respond(result).await.map_err(|failure| failure.during(operation, URL, key))
        })
    }

    fn write<'a>(
        &'a self,
        operation: Operation,
        key: &'a str,
        changes: impl FnOnce(&Bucket) -> Result<Vec<Change>, StoreFailure> + Send + 'a,
    ) -> StoreFuture<'a, ()> {
        Box::pin(async move {
            let plan = self.plan(operation);
            let changes = changes(&self.lock());
            let result = changes.and_then(|changes| {
                changes.iter().try_for_each(|(key, _)| self.lock().check_allowed(operation, key))?;
                self.lock().schedule(&plan, changes);
                Ok(())
            });
            plan.respond(result).await.map_err(|failure| failure.during(operation, URL, key))
        })
    }
}

impl ObjectStore for MemoryStore {
    fn put<'a>(&'a self, key: &'a str, chunks: Vec<Bytes>) -> StoreFuture<'a, ()> {
        self.write(Operation::Put, key, move |_| {
            check_key(key)?;
            let content: Vec<u8> = chunks.concat();
            Ok(vec![(key.to_owned(), Effect::Put(Bytes::from(content)))])
        })
    }

    fn create<'a>(&'a self, key: &'a str, content: Bytes) -> StoreFuture<'a, bool> {
        Box::pin(async move {
            let plan = self.plan(Operation::Put);
            let allowed = check_key(key).and_then(|()| self.lock().check_allowed(Operation::Put, key));
            if allowed.is_ok() {
                self.lock().schedule(&plan, vec![(key.to_owned(), Effect::Create(content.clone()))]);
            }
            wait_until(plan.arrival).await;
            let result = allowed.and_then(|()| has_content(self.lock().content(key), &content));
            plan.respond(result).await.map_err(|failure| failure.during(Operation::Put, URL, key))
        })
    }

    fn get_range<'a>(&'a self, key: &'a str, range: Range<u64>) -> StoreFuture<'a, Bytes> {
        self.read(Operation::Get, key, move |bucket| {
            check_range(&range)?;
            let content = bucket.content(key)?;
            if range.end > content.len() as u64 {
                return Err(StoreFailure::too_short(content.len() as u64, &range));
            }
            Ok(content.slice(range.start as usize..range.end as usize))
        })
    }

    fn get<'a>(&'a self, key: &'a str, max_bytes: usize) -> StoreFuture<'a, Bytes> {
        self.read(Operation::Get, key, move |bucket| {
            let content = bucket.content(key)?;
            if content.len() > max_bytes { Err(StoreFailure::too_large(max_bytes)) } else { Ok(content) }
        })
    }

    fn list<'a>(
        &'a self,
        prefix: &'a str,
        start_after: Option<&'a str>,
        max_items: usize,
    ) -> StoreFuture<'a, Page<ObjectInfo>> {
        self.read(Operation::List, prefix, move |bucket| {
            check_prefix(prefix)?;
            let page_size = bucket.page_size(max_items);
            let objects = bucket.below(prefix, start_after);
            let objects = objects.map(|(key, content)| ObjectInfo { key: key.clone(), size: content.len() as u64 });
            Ok(Page::first(page_size, objects))
        })
    }

    fn list_prefixes<'a>(
        &'a self,
        prefix: &'a str,
        start_after: Option<&'a str>,
        max_items: usize,
    ) -> StoreFuture<'a, Page<String>> {
        self.read(Operation::List, prefix, move |bucket| {
            check_prefix(prefix)?;
            let page_size = bucket.page_size(max_items);
            let mut children: Vec<&str> = bucket
                .below(prefix, start_after)
                .filter_map(|(key, _)| key[prefix.len()..].find('/').map(|slash| &key[..=prefix.len() + slash]))
                .filter(|child| Some(*child) > start_after)
                .collect();
            children.dedup();
            Ok(Page::first(page_size, children.into_iter().map(str::to_owned)))
        })
    }

    fn delete<'a>(&'a self, keys: &'a [String]) -> StoreFuture<'a, ()> {
        self.write(Operation::Delete, keys.first().map_or("", String::as_str), move |_| {
            check_deletion(keys)?;
            Ok(keys.iter().map(|key| (key.clone(), Effect::Delete)).collect())
        })
    }

    fn copy<'a>(&'a self, _source: &'a StoreUrl, from: &'a str, to: &'a str) -> StoreFuture<'a, ()> {
        self.write(Operation::Copy, from, move |bucket| {
            check_key(to)?;
            Ok(vec![(to.to_owned(), Effect::Put(bucket.content(from)?))])
        })
    }
}

impl fmt::Debug for MemoryStore {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(URL)
    }
}

/// Uses no timer if the time has come, because a timer would round it up to the next millisecond.
async fn wait_until(time: Instant) {
    if time > Instant::now() {
        sleep_until(time).await;
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{sleep, timeout};

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn a_write_and_a_deletion_outlive_their_futures() {
        let store = MemoryStore::new(1);
        store.insert("old", Bytes::new());
        store.set_faults(StoreFaults { latency: SECOND, ..StoreFaults::default() });
        assert!(timeout(Duration::ZERO, store.put("new", Vec::new())).await.is_err());
        assert!(timeout(Duration::ZERO, store.delete(&["old".to_owned()])).await.is_err());
        assert!(store.has_pending_changes());
        sleep(SECOND).await;
        assert_eq!(store.objects().into_keys().collect::<Vec<_>>(), ["new"]);
        assert_eq!(store.take_deleted(), ["old"]);
    }

    /// For each upload: whether it succeeded, whether the object existed then, and whether it appeared later.
    async fn history(seed: u64) -> Vec<(bool, bool, bool)> {
        let (store, mut history) = (MemoryStore::new(seed), Vec::new());
        store.set_faults(StoreFaults {
            jitter: SECOND,
            failure_per_mille: 200,
            lost_response_per_mille: 200,
            late_per_mille: 500,
            max_delay: SECOND,
            ..StoreFaults::default()
        });
        for _ in 0..200 {
            let succeeded = store.put("a", Vec::new()).await.is_ok();
            let existed = store.remove("a").is_some();
            sleep(SECOND).await;
            history.push((succeeded, existed, store.remove("a").is_some()));
        }
        history
    }

    #[tokio::test(start_paused = true)]
    async fn the_seed_decides_the_faults_and_a_success_is_always_true() {
        let mut outcomes = history(1).await;
        assert_eq!(outcomes, history(1).await);
        assert_ne!(outcomes, history(2).await);
        outcomes.sort_unstable();
        outcomes.dedup();
        let (failed, late, lost) = ((false, false, false), (false, false, true), (false, true, false));
        assert_eq!(outcomes, [failed, late, lost, (true, true, false), (true, true, true)]);
    }

    #[tokio::test]
    async fn an_outage_affects_one_client_or_all() {
        let store = MemoryStore::new(1);
        let client = store.client();
        client.set_client_outage(Some(StoreErrorKind::Denied));
        assert_eq!(client.put("a", Vec::new()).await.unwrap_err().kind, StoreErrorKind::Denied);
        assert_eq!(store.get("a", 1).await.unwrap_err().kind, StoreErrorKind::NotFound);
        client.set_outage(Some(StoreErrorKind::Unavailable));
        assert_eq!(store.get("a", 1).await.unwrap_err().kind, StoreErrorKind::Unavailable);
        assert_eq!((store.requests(Operation::Put), store.requests(Operation::Get)), (1, 2));
    }
}
