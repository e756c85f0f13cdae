// SPDX-License-Identifier: Apache-2.0
//! The ports of one writer. Each request and each response takes simulated time, during which the writer may be paused or killed.

use std::collections::BTreeMap;
use std::fmt::{self, Debug};
use std::future::poll_fn;
use std::ops::Range;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use odradek_capture::{
    BoxFuture, Catalog, Environment, Error, ErrorKind, Fetch, Lookup, PartitionRead, SchemaLookup, Source, Topic,
};
use odradek_capture_iceberg::{NewTable, Requirement, TableMetadata, Update};
use odradek_objects::{
    ObjectInfo, ObjectStore, Operation, Page, StoreError, StoreErrorKind, StoreFailure, StoreFuture, StoreUrl,
};
use odradek_records::SchemaId;
use parking_lot::Mutex;

use super::lake::URL;
use super::profile::{Event, Target};
use super::values::{UNUSABLE_SCHEMA, schema};
use super::world::{Change, Service, World};

/// For this long, an instance of the registry may not know a new schema.
const REGISTRY_LAG_MS: i64 = 800;
/// A catalog that is not atomic overwrites at most this many commits with a racing one.
const MAX_OVERWRITTEN_COMMITS: u64 = 2;

/// A request without a response.
struct Timeout;

impl From<Timeout> for Error {
    fn from(_: Timeout) -> Self {
        ErrorKind::Unavailable.because("the request has timed out")
    }
}

impl From<Timeout> for StoreError {
    fn from(_: Timeout) -> Self {
        StoreErrorKind::Unavailable.because("the request has timed out").during(Operation::Get, URL, "")
    }
}

#[derive(Clone)]
pub(super) struct Link {
    pub(super) world: Arc<Mutex<World>>,
    pub(super) writer: usize,
}

impl Debug for Link {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "writer {}", self.writer)
    }
}

impl Link {
    /// Returns to the scheduler, which polls the writer again after this time.
    async fn wait(&self, duration_ms: i64) {
        let mut is_first = true;
        poll_fn(|_| {
            if !std::mem::take(&mut is_first) {
                return Poll::Ready(());
            }
            let world = &mut *self.world.lock();
            world.processes[self.writer].wake_ms = world.journal.now_ms + duration_ms;
            Poll::Pending
        })
        .await;
    }

    /// The way of a request or a response. Faults are `rarity` times less likely than they are around a change.
    async fn travel(&self, rarity: i64) {
        let duration_ms = {
            let world = &mut *self.world.lock();
            let odds = world.profile.pause_odds * rarity;
            if world.strikes(odds) {
                let longest_ms = world.random.pick(&[3_000, 30_000]);
                let pause_ms = world.random.within(500, longest_ms);
                world.journal.count("pause", format_args!("of {self:?} for {pause_ms} ms"));
                pause_ms
            } else {
                world.processes[self.writer].is_killed |= world.strikes(2 * odds);
                world.random.within(1, 30)
            }
        };
        self.wait(duration_ms).await;
    }

    async fn read<T: Send>(&self, service: Service, read: impl FnOnce(&mut World) -> T + Send) -> Result<T, Timeout> {
        // Most requests go to the brokers.
        let rarity = if service == Service::Brokers { 20 } else { 4 };
        self.travel(rarity).await;
        let response = {
            let world = &mut *self.world.lock();
            let odds = world.profile.failure_odds * if service == Service::Registry { 1 } else { 5 };
            if world.is_down(service, self.writer) || world.strikes(odds) {
                let event = if service == Service::Registry { "failed lookup" } else { "failed read" };
                world.journal.count(event, format_args!("of {self:?}: {service:?}"));
                Err(Timeout)
            } else {
                Ok(read(world))
            }
        };
        self.travel(rarity).await;
        response
    }

    /// Sends changes in one request, and returns the result of the last one.
    async fn change(&self, service: Service, changes: Vec<Change>) -> Result<Result<bool, Error>, Timeout> {
        self.travel(1).await;
        let mut response = Ok(Ok(true));
        for change in changes {
            let outcome = self.deliver(service, change);
            response = response.and(outcome);
        }
        self.travel(1).await;
        response
    }

    fn deliver(&self, service: Service, change: Change) -> Result<Result<bool, Error>, Timeout> {
        let world = &mut *self.world.lock();
        // A failed upload only makes the writer begin again, so most faults go to the requests that decide something.
        let odds = world.profile.failure_odds * if matches!(change, Change::Put(..)) { 4 } else { 1 };
        let (event, applies_now, applies_later) = if world.is_down(service, self.writer) {
            ("refused change", false, false)
        } else if world.strikes(odds) {
            world.random.pick(&[
                ("refused change", false, false),
                ("lost response", true, false),
                ("late change", false, true),
                ("late change", false, true),
                ("repeated change", true, true),
            ])
        } else {
            world.journal.note(format_args!("{self:?}: {service:?} {}", subject(&change)));
            return Ok(world.apply(&change));
        };
        world.journal.count(event, format_args!("of {self:?}: {service:?} {}", subject(&change)));
        let result = applies_now.then(|| world.apply(&change));
        if applies_later {
            let longest_ms = world.random.pick(&[200, 2_000, 40_000]);
            world.late.push((world.journal.now_ms + world.random.within(1, longest_ms), change));
        }
        result.filter(|_| applies_later).ok_or(Timeout)
    }

    async fn change_store(&self, service: Service, changes: Vec<Change>) -> Result<bool, StoreError> {
        Ok(self.change(service, changes).await?.expect("only the catalog rejects changes"))
    }

    /// Checks the requirements, and stores the result a while later without checking them again.
    async fn commit_racily(&self, requirements: &[Requirement], updates: &[Update]) -> Result<TableMetadata, Error> {
        let check = |world: &mut World| (world.lake.commits, world.next_version(requirements, updates));
        let (base, next) = self.read(Service::Commit, check).await?;
        let next = next?;
        // The worst moment is just after the other writer has loaded the version that is overwritten.
        let is_loaded = |world: &World| world.processes.iter().any(|process| process.loaded > base);
        for _ in 0..self.random() % 200 {
            if is_loaded(&self.world.lock()) {
                break;
            }
            self.wait(30).await;
        }
        let world = &mut *self.world.lock();
        match world.lake.commits - base {
            0 => {}
            1..=MAX_OVERWRITTEN_COMMITS => world.journal.count("commit overwritten", format_args!("by {self:?}")),
            _ => return Err(ErrorKind::Conflict.because("the table has changed")),
        }
        world.set_table(next.clone());
        Ok(next)
    }

    async fn change_table(&self, change: Change) -> Result<TableMetadata, Error> {
        self.change(Service::Commit, vec![change]).await??;
        Ok(self.world.lock().lake.table.clone().expect("the change has succeeded"))
    }
}

pub(super) fn subject(change: &Change) -> &str {
    match change {
        Change::Put(key, _) | Change::Create(key, _) | Change::Delete(key) | Change::Copy(_, key) => key,
        Change::CreateTable(_) => "creation",
        Change::Commit(_, updates) => match updates.last() {
            Some(Update::RemoveSnapshots { .. }) => "expiry",
            Some(Update::SetCurrentSchema { .. }) => "schema",
            _ if updates.len() == 1 => "property",
            _ => "snapshot",
        },
    }
}

impl Environment for Link {
    fn now_ms(&self) -> i64 {
        let world = &mut *self.world.lock();
        // Decoding takes time, although the simulation does not.
        let delay_ms = if world.strikes(20) { 100 } else { 0 };
        world.journal.now_ms + world.processes[self.writer].skew_ms + delay_ms
    }

    fn random(&self) -> u64 {
        self.world.lock().random.next_u64()
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'_, ()> {
        Box::pin(self.wait(duration.as_millis() as i64))
    }
}

impl ObjectStore for Link {
    fn put<'a>(&'a self, key: &'a str, chunks: Vec<Bytes>) -> StoreFuture<'a, ()> {
        let change = Change::Put(key.to_owned(), chunks.concat().into());
        Box::pin(async move { self.change_store(Service::Put, vec![change]).await.map(drop) })
    }

    fn create<'a>(&'a self, key: &'a str, content: Bytes) -> StoreFuture<'a, bool> {
        Box::pin(self.change_store(Service::Put, vec![Change::Create(key.to_owned(), content)]))
    }

    fn get_range<'a>(&'a self, key: &'a str, range: Range<u64>) -> StoreFuture<'a, Bytes> {
        Box::pin(async move { Ok(self.get(key, usize::MAX).await?.slice(range.start as usize..range.end as usize)) })
    }

    fn get<'a>(&'a self, key: &'a str, max_bytes: usize) -> StoreFuture<'a, Bytes> {
        Box::pin(async move {
            let failure = match self.read(Service::Get, |world| world.lake.objects.get(key).cloned()).await? {
                Some(content) if content.len() <= max_bytes => return Ok(content),
                Some(_) => StoreFailure::too_large(max_bytes),
                None => StoreFailure::not_found(),
            };
            Err(failure.during(Operation::Get, URL, key))
        })
    }

    /// Some pages are short, so that the objects can change during a listing.
    fn list<'a>(
        &'a self,
        prefix: &'a str,
        after: Option<&'a str>,
        max_items: usize,
    ) -> StoreFuture<'a, Page<ObjectInfo>> {
        let list = move |world: &mut World| {
            let length = if world.strikes(4) { 1 } else { max_items };
            let below = world.lake.objects.range(prefix.to_owned()..).take_while(|(key, _)| key.starts_with(prefix));
            let mut rest = below.filter(|(key, _)| Some(key.as_str()) > after);
            let info = |(key, content): (&String, &Bytes)| ObjectInfo { key: key.clone(), size: content.len() as u64 };
            Page { items: rest.by_ref().take(length).map(info).collect(), has_more: rest.next().is_some() }
        };
        Box::pin(async move { Ok(self.read(Service::List, list).await?) })
    }

    fn list_prefixes<'a>(&'a self, _: &'a str, _: Option<&'a str>, _: usize) -> StoreFuture<'a, Page<String>> {
        unreachable!("a writer lists only objects")
    }

    fn delete<'a>(&'a self, keys: &'a [String]) -> StoreFuture<'a, ()> {
        let changes = keys.iter().cloned().map(Change::Delete).collect();
        Box::pin(async move { self.change_store(Service::Delete, changes).await.map(drop) })
    }

    fn copy<'a>(&'a self, _: &'a StoreUrl, from: &'a str, to: &'a str) -> StoreFuture<'a, ()> {
        Box::pin(async move {
            let is_found = self.change_store(Service::Copy, vec![Change::Copy(from.to_owned(), to.to_owned())]).await?;
            if is_found { Ok(()) } else { Err(StoreFailure::not_found().during(Operation::Copy, URL, to)) }
        })
    }
}

impl Catalog for Link {
    fn load<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Result<Option<TableMetadata>, Error>> {
        let load = |world: &mut World| {
            world.processes[self.writer].loaded = world.lake.commits;
            world.lake.table.clone()
        };
        Box::pin(async move { Ok(self.read(Service::Load, load).await?) })
    }

    fn create<'a>(&'a self, table: &'a NewTable) -> BoxFuture<'a, Result<TableMetadata, Error>> {
        Box::pin(self.change_table(Change::CreateTable(Box::new(table.clone()))))
    }

    fn commit<'a>(
        &'a self,
        _: &'a str,
        requirements: &'a [Requirement],
        updates: &'a [Update],
    ) -> BoxFuture<'a, Result<TableMetadata, Error>> {
        let world = &mut *self.world.lock();
        if world.profile.target == Target::RacyCatalog && world.strikes(2) {
            return Box::pin(self.commit_racily(requirements, updates));
        }
        Box::pin(self.change_table(Change::Commit(requirements.to_vec(), updates.to_vec())))
    }
}

impl Source for Link {
    fn describe(&mut self) -> BoxFuture<'_, Result<Topic, Error>> {
        let describe = |world: &mut World| Topic { id: world.topic.id(), partitions: world.topic.logs.len() as i32 };
        Box::pin(async move { Ok(self.read(Service::Brokers, describe).await?) })
    }

    fn bounds<'a>(&'a mut self, partitions: &'a [i32]) -> BoxFuture<'a, Result<BTreeMap<i32, Range<i64>>, Error>> {
        let bounds = |world: &mut World| {
            let of = |partition: &i32| Some((*partition, world.topic.logs.get(*partition as usize)?.offsets.clone()));
            partitions.iter().map(of).collect::<Option<_>>()
        };
        Box::pin(async move { Ok(self.read(Service::Brokers, bounds).await?.ok_or(Timeout)?) })
    }

    fn fetch<'a>(&'a mut self, fetch: &'a Fetch) -> BoxFuture<'a, BTreeMap<i32, PartitionRead>> {
        let writer = self.writer;
        let respond = move |world: &mut World| {
            let mut reads = BTreeMap::new();
            world.processes[writer].connection = world.topic.connection;
            let process = &mut world.processes[writer];
            process.fetches += usize::from(fetch.cursors.len() > 1);
            let (skipped, count) = if world.profile.has_many_leaders {
                (process.fetches % fetch.cursors.len().max(1), 1)
            } else {
                (0, usize::MAX)
            };
            for (&partition, &cursor) in fetch.cursors.iter().skip(skipped).take(count) {
                let read = if fetch.topic_id != world.topic.id() || world.is_down(Service::Leader(partition), writer) {
                    PartitionRead::Failed(Timeout.into())
                } else {
                    world.topic.read(partition, cursor, fetch.isolation, world.random.pick(&[0, 1, 2, 10, 10]))
                };
                reads.insert(partition, read);
            }
            reads
        };
        Box::pin(async move {
            let failed = |partition: &i32| (*partition, PartitionRead::Failed(Timeout.into()));
            self.read(Service::Brokers, respond).await.unwrap_or_else(|_| fetch.cursors.keys().map(failed).collect())
        })
    }

    fn is_compacted(&mut self) -> BoxFuture<'_, Result<bool, Error>> {
        let is_compacted = |world: &mut World| world.profile.events.contains(&Event::Compaction);
        Box::pin(async move { Ok(self.read(Service::Brokers, is_compacted).await?) })
    }

    fn connection(&self, _: i32) -> u64 {
        self.world.lock().processes[self.writer].connection
    }
}

impl SchemaLookup for Link {
    fn look_up(&mut self, id: SchemaId) -> BoxFuture<'_, Result<Lookup, Error>> {
        let SchemaId::Number(id) = id else { panic!("no record has a GUID") };
        let look_up = move |world: &mut World| match world.registered_ms.get(&id) {
            Some(since_ms) if world.journal.now_ms > since_ms + REGISTRY_LAG_MS => Lookup::Found(schema(id), 1000),
            None if id == UNUSABLE_SCHEMA => Lookup::Unusable("it is invalid".to_owned()),
            _ => Lookup::Unknown,
        };
        Box::pin(async move { Ok(self.read(Service::Registry, look_up).await?) })
    }
}
