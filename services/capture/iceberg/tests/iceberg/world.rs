// SPDX-License-Identifier: Apache-2.0
//! A table with its store and catalog, a topic with one endless partition, and the checks of the table's rows.
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use odradek_capture_columns::{ParquetFile, Record, Rows, Source, read_origins};
use odradek_capture_iceberg::{
    Append, BoxFuture, Catalog, DataFile, Environment, Error, ErrorKind, Fingerprint, Limits, Maintained, Maintenance,
    Mode, NewTable, Outcome, PartitionPosition, Position, Requirement, ScanState, SeenRecord, Snapshot, Storage,
    StoreCatalog, Table, TableConfig, TableMetadata, Update,
};
use odradek_model::TopicId;
use odradek_objects::MemoryStore;
use odradek_registry_formats::{Budget, Format, Schema};

pub(crate) const NAME: &str = "orders";
pub(crate) const DAY_MS: i64 = 86_400_000;
/// 8 January 2027.
pub(crate) const TODAY: i32 = 20_826;
pub(crate) const OWN: Maintenance = Maintenance::Own { retention: None };
/// Lets each kind of maintenance happen within a few commits.
pub(crate) const SMALL: Limits = Limits {
    commit_window: 6,
    kept_snapshots: 3,
    snapshot_age: Duration::ZERO,
    expiry_batch: 2,
    merged_files: 4,
    small_manifests: 6,
};

/// A clock that advances by a millisecond with each reading, and numbers that never repeat.
pub(crate) struct Clock {
    pub(crate) now_ms: AtomicI64,
    pub(crate) counter: AtomicU64,
}

impl Clock {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self { now_ms: (i64::from(TODAY) * DAY_MS).into(), counter: 1.into() })
    }

    pub(crate) fn advance(&self, ms: i64) {
        self.now_ms.fetch_add(ms, Relaxed);
    }
}

impl Environment for Clock {
    fn now_ms(&self) -> i64 {
        self.now_ms.fetch_add(1, Relaxed)
    }

    fn random(&self) -> u64 {
        self.counter.fetch_add(1, Relaxed).wrapping_mul(0x9e37_79b9_7f4a_7c15)
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'_, ()> {
        Box::pin(tokio::time::sleep(duration))
    }
}

/// What happens to the next commit.
#[derive(Clone, Copy)]
pub(crate) enum Fault {
    /// It takes effect, but its writer gets an error.
    LoseResponse,
    /// Its writer gets an error, and it waits for [`Network::deliver`].
    Delay,
    /// The delayed commit arrives just before it.
    Overtake,
}

/// The path from the writers to the real catalog.
pub(crate) struct Network {
    catalog: Arc<dyn Catalog>,
    fault: Mutex<Option<Fault>>,
    delayed: Mutex<Option<(Vec<Requirement>, Vec<Update>)>>,
}

impl Network {
    pub(crate) fn set(&self, fault: Fault) {
        *self.fault.lock().unwrap() = Some(fault);
    }

    pub(crate) async fn deliver(&self) -> Result<(), Error> {
        let (requirements, updates) = self.delayed.lock().unwrap().take().unwrap();
        self.catalog.commit(NAME, &requirements, &updates).await.map(drop)
    }
}

impl Catalog for Network {
    fn load<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<TableMetadata>, Error>> {
        self.catalog.load(name)
    }

    fn create<'a>(&'a self, table: &'a NewTable) -> BoxFuture<'a, Result<TableMetadata, Error>> {
        self.catalog.create(table)
    }

    fn commit<'a>(
        &'a self,
        name: &'a str,
        requirements: &'a [Requirement],
        updates: &'a [Update],
    ) -> BoxFuture<'a, Result<TableMetadata, Error>> {
        let (fault, commit) = (self.fault.lock().unwrap().take(), self.catalog.commit(name, requirements, updates));
        Box::pin(async move {
            match fault {
                None => return commit.await,
                Some(Fault::Overtake) => return self.deliver().await.map(|()| commit).unwrap().await,
                Some(Fault::LoseResponse) => drop(commit.await),
                Some(Fault::Delay) => *self.delayed.lock().unwrap() = Some((requirements.to_vec(), updates.to_vec())),
            }
            Err(ErrorKind::Unavailable.because("timeout"))
        })
    }
}

pub(crate) struct World {
    pub(crate) storage: Storage,
    pub(crate) clock: Arc<Clock>,
    pub(crate) network: Arc<Network>,
}

pub(crate) fn memory_storage(store: &MemoryStore) -> Storage {
    Storage { store: Arc::new(store.clone()), url: "s3://lake/shop".parse().unwrap() }
}

impl World {
    pub(crate) fn new() -> (Self, MemoryStore) {
        let store = MemoryStore::new(1);
        (Self::in_storage(memory_storage(&store)), store)
    }

    pub(crate) fn in_storage(storage: Storage) -> Self {
        let clock = Clock::new();
        let catalog = StoreCatalog::new(storage.clone(), clock.clone()).with_kept_versions(3);
        Self::with_catalog(storage, clock, Arc::new(catalog))
    }

    pub(crate) fn with_catalog(storage: Storage, clock: Arc<Clock>, catalog: Arc<dyn Catalog>) -> Self {
        Self {
            storage,
            clock,
            network: Arc::new(Network { catalog, fault: Mutex::default(), delayed: Mutex::default() }),
        }
    }

    pub(crate) fn config(&self, limits: Limits) -> TableConfig {
        let (catalog, storage, environment) = (self.network.clone(), self.storage.clone(), self.clock.clone());
        TableConfig {
            catalog,
            storage,
            environment,
            name: NAME.to_owned(),
            topic: NAME.to_owned(),
            mode: Mode::Append,
            limits,
        }
    }

    pub(crate) async fn try_open(&self) -> Result<Table, Error> {
        Table::open(self.config(SMALL)).await
    }

    pub(crate) async fn open(&self) -> Table {
        self.try_open().await.unwrap()
    }

    pub(crate) async fn metadata(&self) -> TableMetadata {
        self.network.load(NAME).await.unwrap().unwrap()
    }

    /// The data files of a snapshot. Adds the keys of all its files to `keys`.
    async fn files_of(&self, snapshot: &Snapshot, keys: &mut BTreeSet<String>) -> Vec<DataFile> {
        let mut add = |url: &str| keys.insert(self.storage.key_of(url).unwrap().to_owned());
        let mut files = Vec::new();
        add(&snapshot.manifest_list);
        for manifest in self.storage.read_manifest_list(snapshot).await.unwrap() {
            add(&manifest.path);
            let entries = self.storage.read_manifest(&manifest).await.unwrap().map(Result::unwrap);
            for entry in entries.filter(|entry| entry.is_live() && !manifest.has_deletes) {
                add(&entry.file.path);
                files.push(entry.file);
            }
        }
        files
    }

    pub(crate) async fn data_files(&self) -> Vec<DataFile> {
        match self.metadata().await.current_snapshot() {
            Some(snapshot) => self.files_of(snapshot, &mut BTreeSet::new()).await,
            None => Vec::new(),
        }
    }

    /// The keys of the files of all snapshots, which must exist.
    pub(crate) async fn used_keys(&self) -> BTreeSet<String> {
        let mut keys = BTreeSet::new();
        for snapshot in &self.metadata().await.snapshots {
            self.files_of(snapshot, &mut keys).await;
        }
        for key in &keys {
            self.storage.store.get_range(key, 0..1).await.unwrap();
        }
        keys
    }

    /// Checks that the table has each of these offsets once, and that all snapshots are whole.
    pub(crate) async fn assert_rows(&self, expected: Range<i64>) {
        let mut offsets = Vec::new();
        for file in self.data_files().await {
            let content = self.storage.store.get(self.storage.key_of(&file.path).unwrap(), usize::MAX).await.unwrap();
            let origins = read_origins(&content).unwrap();
            assert_eq!((origins.len() as i64, content.len() as i64), (file.record_count, file.size));
            offsets.extend(origins.iter().map(|origin| origin.offset));
        }
        offsets.sort_unstable();
        assert_eq!(offsets, expected.collect::<Vec<_>>());
        self.used_keys().await;
    }
}

pub(crate) fn position(next_offset: i64) -> Position {
    let mut partition = PartitionPosition::at(0);
    for (offset, hash) in [(0, 1), (next_offset - 1, u32::MAX)] {
        partition.advance(SeenRecord { fingerprint: Fingerprint { offset, hash }, epoch: 3, timestamp_ms: 0 });
    }
    Position {
        restarts: Vec::new(),
        topic_id: TopicId(uuid::Uuid::from_u128(7)),
        partitions: BTreeMap::from([(0, partition)]),
        scan: ScanState::default(),
    }
}

pub(crate) fn next_offset(table: &Table) -> i64 {
    table.position().map_or(0, |position| position.partitions[&0].next_offset)
}

/// An Avro record with one field.
pub(crate) fn source(field: &str, avro_type: &str) -> Source {
    let text =
        format!(r#"{{"type": "record", "name": "Order", "fields": [{{"name": "{field}", "type": "{avro_type}"}}]}}"#);
    let schema = Schema::parse(Format::Avro, &text, &[], &mut Budget::default()).unwrap();
    Source::Schema { schema: Arc::new(schema), message: 0 }
}

pub(crate) async fn widen(table: &mut Table, source: &Source) -> Result<(), Error> {
    let wider = table.columns().plan(source).unwrap().wider.unwrap();
    table.commit_columns(&wider).await
}

pub(crate) fn parquet(table: &Table, day: i32, offsets: Range<i64>) -> ParquetFile {
    let mut rows = Rows::new(table.columns());
    for offset in offsets {
        rows.append_tombstone(&Record { offset, timestamp_ms: i64::from(day) * DAY_MS + offset, ..Record::default() });
    }
    rows.to_parquet(table.columns()).unwrap()
}

/// An append whose file is written, and the position after it.
pub(crate) struct Prepared {
    pub(crate) append: Append,
    pub(crate) to: Position,
}

impl Prepared {
    pub(crate) async fn try_new(table: &Table, day: i32, records: i64) -> Result<Self, Error> {
        let (mut append, start) = (table.begin(), next_offset(table));
        table.write_file(&mut append, day, &parquet(table, day, start..start + records)).await?;
        Ok(Self { append, to: position(start + records) })
    }

    pub(crate) async fn new(table: &Table, records: i64) -> Self {
        Self::try_new(table, TODAY, records).await.unwrap()
    }

    pub(crate) async fn commit(&mut self, table: &mut Table) -> Result<Outcome, Error> {
        table.commit(&mut self.append, &self.to, &BTreeMap::new()).await
    }
}

pub(crate) async fn append_on(table: &mut Table, day: i32, records: i64) {
    let outcome = Prepared::try_new(table, day, records).await.unwrap().commit(table).await;
    assert_eq!(outcome, Ok(Outcome::Committed));
}

pub(crate) async fn append(table: &mut Table, records: i64) {
    append_on(table, TODAY, records).await;
}

/// Commits one record and maintains the table, `count` times. Returns what each maintenance has done.
pub(crate) async fn run(table: &mut Table, count: usize) -> Vec<Maintained> {
    let mut done = Vec::new();
    for _ in 0..count {
        append(table, 1).await;
        done.push(table.maintain(OWN).await.unwrap());
    }
    done
}

#[track_caller]
pub(crate) fn assert_fails<T>(result: Result<T, Error>, kind: ErrorKind, part: &str) {
    let error = result.map(drop).unwrap_err();
    assert!(error.kind == kind && error.message.contains(part), "not {kind:?} with {part:?}: {error:?}");
}

/// Changes the newest metadata file in place.
pub(crate) fn edit_metadata(store: &MemoryStore, edit: impl FnOnce(&mut serde_json::Value)) {
    let version = String::from_utf8(store.object("orders/metadata/version-hint.text").unwrap().to_vec()).unwrap();
    let key = format!("orders/metadata/v{version}.metadata.json");
    let mut json = serde_json::from_slice(&store.object(&key).unwrap()).unwrap();
    edit(&mut json);
    store.insert(&key, json.to_string().into());
}
