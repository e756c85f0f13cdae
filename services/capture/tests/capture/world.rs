// SPDX-License-Identifier: Apache-2.0
//! Runs writers, and reads their tables as a reader would.
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use odradek_capture::{
    BoxFuture, Catalog as _, Destination, Environment, FileFormat, Maintenance, Memory, Ports, Status, Storage,
    TableOptions, TableStatus, Writer,
};
use odradek_capture_columns::{Origin, read_origins};
use odradek_capture_iceberg::{MAIN_BRANCH, Reference, StoreCatalog, TableMetadata, Update};
use odradek_model::TopicName;
use odradek_objects::MemoryStore;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::topic::{TestRegistry, TestTopic, value};

pub(crate) const INTERVAL: Duration = Duration::from_secs(10);
/// 2027-01-08 00:00 UTC.
pub(crate) const NOW_MS: i64 = 1_799_366_400_000;
pub(crate) const HOUR_MS: i64 = 3_600_000;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Kind {
    Iceberg,
    Files,
}

pub(crate) const KINDS: [Kind; 2] = [Kind::Iceberg, Kind::Files];

struct Clock {
    start: Instant,
    draws: AtomicU64,
    /// Each look at the clock lets this much time pass, as if the writer had computed meanwhile.
    step_ms: AtomicU64,
    computed_ms: AtomicU64,
}

impl Environment for Clock {
    fn now_ms(&self) -> i64 {
        let computed_ms = self.computed_ms.fetch_add(self.step_ms.load(Ordering::Relaxed), Ordering::Relaxed);
        NOW_MS + self.start.elapsed().as_millis() as i64 + computed_ms as i64
    }

    fn random(&self) -> u64 {
        twox_hash::XxHash64::oneshot(self.draws.fetch_add(1, Ordering::Relaxed), &[])
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'_, ()> {
        Box::pin(sleep(duration))
    }
}

pub(crate) struct World {
    kind: Kind,
    pub(crate) topic: TestTopic,
    pub(crate) registry: TestRegistry,
    pub(crate) store: MemoryStore,
    pub(crate) options: TableOptions,
    pub(crate) format: FileFormat,
    pub(crate) memory: Memory,
    clock: Arc<Clock>,
}

/// Dropping it kills the writer.
pub(crate) struct Running {
    status: Status,
    stop: CancellationToken,
    task: JoinHandle<()>,
}

impl Running {
    pub(crate) fn status(&self) -> TableStatus {
        assert!(!self.task.is_finished(), "the writer has panicked");
        self.status.get()
    }

    pub(crate) async fn stop(mut self) {
        self.stop.cancel();
        (&mut self.task).await.unwrap();
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Waits long enough for a retry after any failure, and for the next commit.
pub(crate) async fn settle() {
    sleep(6 * INTERVAL).await;
}

fn storage(store: MemoryStore) -> Storage {
    Storage { store: Arc::new(store), url: "s3://lake".parse().unwrap() }
}

impl World {
    /// A topic with one empty partition, and a registry with schema 1.
    pub(crate) fn new(kind: Kind) -> Self {
        let registry = TestRegistry::default();
        registry.0.lock().highest_id = 1;
        Self {
            kind,
            topic: TestTopic::new(),
            registry,
            store: MemoryStore::new(1),
            options: TableOptions { interval: INTERVAL, ..TableOptions::new(TopicName::new("orders").unwrap()) },
            format: FileFormat::Parquet,
            memory: Memory::default(),
            clock: Arc::new(Clock { start: Instant::now(), draws: 0.into(), step_ms: 0.into(), computed_ms: 0.into() }),
        }
    }

    pub(crate) fn produce(&self, partition: usize, count: usize, text: &str) {
        (0..count).for_each(|_| self.topic.append(partition, NOW_MS, Some(value(1, text))));
    }

    /// Makes each record seem to take this long to decode.
    pub(crate) fn slow_down(&self, step_ms: u64) {
        self.clock.step_ms.store(step_ms, Ordering::Relaxed);
    }

    pub(crate) fn start(&self) -> Running {
        self.start_with(self.store.clone())
    }

    /// `store` may be a client with an outage of its own.
    pub(crate) fn start_with(&self, store: MemoryStore) -> Running {
        let storage = storage(store);
        let destination = match self.kind {
            Kind::Files => Destination::Files { storage, format: self.format },
            Kind::Iceberg => Destination::Iceberg {
                catalog: Arc::new(StoreCatalog::new(storage.clone(), self.clock.clone())),
                maintenance: Maintenance::Own { retention: None },
                storage,
            },
        };
        let (source, schemas) = (Box::new(self.topic.clone()), Box::new(self.registry.clone()));
        let ports = Ports { source, schemas, environment: self.clock.clone() };
        let writer = Writer::new(self.options.clone(), destination, ports, self.memory.clone());
        let stop = CancellationToken::new();
        Running { status: writer.status(), stop: stop.clone(), task: tokio::spawn(writer.run(stop)) }
    }

    fn catalog(&self) -> StoreCatalog {
        StoreCatalog::new(storage(self.store.clone()), self.clock.clone())
    }

    pub(crate) async fn metadata(&self) -> TableMetadata {
        self.catalog().load("orders").await.unwrap().unwrap()
    }

    pub(crate) async fn roll_back(&self, snapshot_id: i64) {
        let (ref_name, reference) = (MAIN_BRANCH.to_owned(), Reference::branch(snapshot_id));
        self.catalog().commit("orders", &[], &[Update::SetSnapshotRef { ref_name, reference }]).await.unwrap();
    }

    /// The key and the content of each file that a reader sees.
    pub(crate) async fn files(&self) -> Vec<(String, Bytes)> {
        if self.kind == Kind::Files {
            return self.store.objects().into_iter().filter(|(key, _)| key.starts_with("orders/date=")).collect();
        }
        let (storage, metadata, mut files) = (storage(self.store.clone()), self.metadata().await, Vec::new());
        let Some(snapshot) = metadata.current_snapshot() else { return files };
        for manifest in storage.read_manifest_list(snapshot).await.unwrap() {
            let entries = storage.read_manifest(&manifest).await.unwrap().map(Result::unwrap);
            for entry in entries.filter(|entry| entry.status != odradek_capture_iceberg::Status::Deleted) {
                let key = storage.key_of(&entry.file.path).unwrap();
                files.push((key.to_owned(), self.store.object(key).unwrap()));
            }
        }
        files
    }

    pub(crate) async fn rows(&self) -> Vec<Origin> {
        let mut rows: Vec<_> = self.files().await.iter().flat_map(|(_, file)| read_origins(file).unwrap()).collect();
        rows.sort_by_key(|row| (row.partition, row.offset));
        rows
    }

    /// In ascending order, with duplicates.
    pub(crate) async fn offsets(&self, partition: i32) -> Vec<i64> {
        self.rows().await.iter().filter(|row| row.partition == partition).map(|row| row.offset).collect()
    }

    /// Whether a snapshot or a claim contains this text.
    pub(crate) fn has_stored(&self, text: &str) -> bool {
        self.store.objects().values().any(|content| String::from_utf8_lossy(content).contains(text))
    }
}
