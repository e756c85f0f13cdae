// SPDX-License-Identifier: Apache-2.0
//! One writer's handle of a table: what it has last loaded, and how it sends a commit.
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use odradek_capture_columns::{
    Columns, KAFKA_COLUMN, MAPPING_PROPERTY, PARTITION_FIELD, ParquetFile, TableSchema, encode_deletes,
};
use serde_json::Map;
use uuid::Uuid;

use crate::catalog::Catalog;
use crate::change::{NewTable, Requirement, Update};
use crate::environment::Environment;
use crate::error::Error;
use crate::error::ErrorKind::{Conflict, Stopped};
use crate::file_name::{data_directory, file_name};
use crate::index::{Deletes, Index};
use crate::keys::{KeyHash, Version};
use crate::manifest::{Content, DataFile, Manifest, stored_rows};
use crate::metadata::{FORMAT_VERSION, MAIN_BRANCH, PartitionField, PartitionSpec, TableMetadata};
use crate::mode::{MODE_PROPERTY, Mode, stored_mode};
use crate::planted::{Planted, PlantedBug};
use crate::position::{CHECKPOINT_PROPERTY, Checkpoint, POSITION_KEY, Position, encode};
use crate::storage::{Storage, topic_directory};

/// The table property with the name of the topic.
const TOPIC_PROPERTY: &str = "odradek.capture.topic";
/// The column whose day is the partition.
const TIMESTAMP: [&str; 2] = [KAFKA_COLUMN, "timestamp"];

/// The sizes of commits and of maintenance. Writers of one table may differ in them. Tests choose small ones.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// A file must be committed within this many snapshots after it was written, and can then be deleted as an orphan.
    pub commit_window: i64,
    /// This many of the newest snapshots are kept.
    pub kept_snapshots: usize,
    /// The snapshots that are younger than this are kept too, since queries may still read them.
    pub snapshot_age: Duration,
    /// An expiry reads all remaining manifest lists, so it waits until it can remove this many snapshots.
    pub expiry_batch: usize,
    /// This many files of one day and of similar size are merged. It is at least 2.
    pub merged_files: usize,
    /// Small manifests are merged when there are more than this many.
    pub small_manifests: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            commit_window: 1000,
            kept_snapshots: 100,
            snapshot_age: Duration::from_hours(1),
            expiry_batch: 50,
            merged_files: 16,
            small_manifests: 100,
        }
    }
}

/// Where a table is, and to which topic it belongs.
#[derive(Clone)]
pub struct TableConfig {
    /// Knows the table's current metadata.
    pub catalog: Arc<dyn Catalog>,
    /// Contains the table's files.
    pub storage: Storage,
    /// The writer's clock and random numbers.
    pub environment: Arc<dyn Environment>,
    /// The table's name in the catalog.
    pub name: String,
    /// The name of the topic.
    pub topic: String,
    /// Which records have a row.
    pub mode: Mode,
    /// Normally the default.
    pub limits: Limits,
}

/// A version of a table that the capture can write, with all that follows from its metadata.
pub(crate) struct View {
    pub(crate) metadata: TableMetadata,
    pub(crate) uuid: Uuid,
    /// The key of the table's location.
    pub(crate) directory: String,
    /// The manifests of the current snapshot.
    pub(crate) manifests: Vec<Manifest>,
    pub(crate) checkpoint: Checkpoint,
    position: Option<Position>,
    columns: Columns,
}

/// When each kind of maintenance is due. A new handle begins with all of them after its first append.
#[derive(Default)]
pub(crate) struct Schedule {
    /// Whether an append has been committed since maintenance last found nothing to do.
    pub(crate) is_dirty: bool,
    /// The number of data files when the last search found none to merge.
    pub(crate) files_at_last_search: Option<i64>,
    /// The table's last sequence number at the end of the last search for orphans.
    pub(crate) swept_at: Option<i64>,
    /// The key after which an unfinished search for orphans continues.
    pub(crate) sweep_cursor: Option<String>,
}

/// The Iceberg table of one topic. Any number of handles, in any number of processes, may write the same table.
pub struct Table {
    pub(crate) config: TableConfig,
    pub(crate) view: View,
    /// Changes whenever the field ids in rows that were buffered earlier may have got another meaning.
    pub(crate) generation: u64,
    pub(crate) schedule: Schedule,
    /// Only in [`Mode::Latest`]. It may be behind the view.
    pub(crate) index: Option<Index>,
    pub(crate) planted: Planted,
}

fn new_table(config: &TableConfig) -> NewTable {
    let schema = TableSchema::initial();
    let day = PartitionField {
        source_id: schema.find(&TIMESTAMP).expect("the initial schema has the timestamp").id,
        field_id: 1000,
        name: PARTITION_FIELD.to_owned(),
        transform: "day".to_owned(),
        other: Map::new(),
    };
    let properties = [
        ("format-version", FORMAT_VERSION.to_string()),
        (TOPIC_PROPERTY, config.topic.clone()),
        (MODE_PROPERTY, config.mode.name().to_owned()),
        (CHECKPOINT_PROPERTY, encode(&Checkpoint::default())),
        // Otherwise a catalog keeps the metadata file of every commit.
        ("write.metadata.delete-after-commit.enabled", "true".to_owned()),
    ];
    NewTable {
        name: config.name.clone(),
        location: config.storage.url_of(&topic_directory(&config.name)),
        schema,
        partition_spec: PartitionSpec {
            spec_id: 0,
            fields: if config.mode.is_latest() { Vec::new() } else { vec![day] },
        },
        properties: properties.into_iter().map(|(key, value)| (key.to_owned(), value)).collect(),
    }
}

fn check_writable(config: &TableConfig, metadata: &TableMetadata) -> Result<(), Error> {
    let TableConfig { name, topic, .. } = config;
    let owner = metadata.properties.get(TOPIC_PROPERTY);
    if owner != Some(topic) {
        let reason =
            owner.map_or("was not created by a capture".to_owned(), |owner| format!("belongs to the topic {owner:?}"));
        return Err(Stopped.because(format!(
            "the table {name} {reason}, so the topic {topic} cannot be written to it; choose another namespace or storage"
        )));
    }
    let (stored, wanted) = (stored_mode(metadata), config.mode.name());
    if stored != wanted {
        return Err(Stopped.because(format!(
            "the table {name} has the mode {stored}, which cannot be changed; pass --mode={stored}, or choose another \
             namespace or storage for a table with the mode {wanted}"
        )));
    }
    let (timestamp, fields) = (metadata.schema().find(&TIMESTAMP).map(|field| field.id), &metadata.spec().fields[..]);
    let (is_ours, partitioning) = if config.mode.is_latest() {
        (fields.is_empty(), "a table without partitions".to_owned())
    } else {
        let is_daily = matches!(fields, [day] if day.transform == "day" && Some(day.source_id) == timestamp);
        (is_daily, format!("day({KAFKA_COLUMN}.timestamp)"))
    };
    if !is_ours {
        return Err(Stopped.because(format!(
            "another program has changed the partitioning of the table {name}; the capture can only write {partitioning}, so \
             restore that"
        )));
    }
    if metadata.properties.contains_key("encryption.key-id") {
        return Err(Stopped.because(format!("the table {name} is encrypted, which the capture does not support")));
    }
    Ok(())
}

impl View {
    async fn new(
        config: &TableConfig,
        metadata: TableMetadata,
        old: Option<&Self>,
        planted: Planted,
    ) -> Result<Self, Error> {
        check_writable(config, &metadata)?;
        let directory = config.storage.key_of(&metadata.location)?.to_owned();
        let unusable = |reason: String| Stopped.because(format!("cannot write the table {}: {reason}", config.name));
        let uuid =
            metadata.table_uuid.parse::<Uuid>().map_err(|error| unusable(format!("its UUID is invalid: {error}")))?;
        let mapping = metadata.properties.get(MAPPING_PROPERTY).map(String::as_str);
        let columns = Columns::new(metadata.schema().clone(), metadata.last_column_id, mapping)
            .map_err(|error| unusable(error.to_string()))?
            .with_versions(metadata.schemas.len());
        let manifests = match (metadata.current_snapshot(), old) {
            (None, _) => Vec::new(),
            (current, Some(old)) if old.metadata.current_snapshot() == current => old.manifests.clone(),
            (Some(current), _) => config.storage.read_manifest_list(current).await?,
        };
        let checkpoint = Checkpoint::of(&metadata)?;
        let position = checkpoint.find_position(&metadata, stored_rows(&manifests), planted)?;
        Ok(Self { metadata, uuid, directory, manifests, checkpoint, position, columns })
    }
}

impl Table {
    /// Loads a table, and creates it first if it is missing.
    ///
    /// # Errors
    /// Stops if the table belongs to another topic, lies outside of the storage, or cannot be written for another reason.
    pub async fn open(config: TableConfig) -> Result<Self, Error> {
        assert!(config.limits.merged_files >= 2 && config.limits.commit_window >= 1, "the limits allow no progress");
        let planted = Planted::default();
        let metadata = match config.catalog.load(&config.name).await? {
            Some(metadata) => metadata,
            None => match config.catalog.create(&new_table(&config)).await {
                Err(error) if error.kind == Conflict => config.catalog.load(&config.name).await?.ok_or(error)?,
                created => created?,
            },
        };
        let view = View::new(&config, metadata, None, planted).await?;
        let index = if let Mode::Latest { max_keys } = config.mode { Some(Index::new(max_keys)) } else { None };
        let generation = config.environment.random();
        let mut table = Self { generation, config, view, schedule: Schedule::default(), index, planted };
        table.update_index().await?;
        Ok(table)
    }

    /// Brings the index to the snapshot of the view.
    pub(crate) async fn update_index(&mut self) -> Result<(), Error> {
        let View { metadata, manifests, columns, .. } = &self.view;
        let is_foreign = metadata.current_snapshot().is_some_and(|current| !current.summary.contains_key(POSITION_KEY));
        match &mut self.index {
            Some(index) if is_foreign && index.keys().is_some() && self.planted.has(PlantedBug::StaleIndex) => Ok(()),
            Some(index) => index.update(&self.config.storage, metadata, manifests, columns).await,
            None => Ok(()),
        }
    }

    /// In [`Mode::Latest`], the number of keys when the table was last opened or maintained.
    pub fn keys(&self) -> Option<usize> {
        self.index.as_ref()?.keys()
    }

    /// In [`Mode::Latest`], the row of each key at the last load or commit, in the order of the hashes.
    ///
    /// # Errors
    /// Fails if the table's files cannot be read.
    pub async fn keyed_rows(&mut self) -> Result<Vec<(KeyHash, Version)>, Error> {
        self.update_index().await?;
        Ok(self.index.as_ref().map_or_default(|index| index.rows().collect()))
    }

    /// Switches a planted bug on.
    #[cfg(feature = "planted-bugs")]
    pub fn plant(&mut self, bug: PlantedBug) {
        self.planted.bug = Some(bug);
    }

    /// Loads the table again.
    ///
    /// # Errors
    /// Fails as [`Self::open`] does, and stops if the table has been dropped.
    pub async fn refresh(&mut self) -> Result<(), Error> {
        let name = &self.config.name;
        let metadata = self.config.catalog.load(name).await?.ok_or_else(|| {
            Stopped.because(format!(
                "the table {name} has been dropped; the capture creates a new one when it starts again"
            ))
        })?;
        self.adopt(metadata).await
    }

    async fn adopt(&mut self, metadata: TableMetadata) -> Result<(), Error> {
        let view = View::new(&self.config, metadata, Some(&self.view), self.planted).await?;
        // A catalog that is not atomic may lose a schema, and give its field ids to other columns.
        let knows_schema =
            view.metadata.schemas.iter().any(|schema| schema.fields == self.view.metadata.schema().fields);
        if view.uuid != self.view.uuid || !knows_schema {
            (self.generation, self.schedule) = (self.config.environment.random(), Schedule::default());
        }
        self.view = view;
        Ok(())
    }

    /// The position at the last load or commit. It is `None` if the table contains nothing of the topic.
    pub fn position(&self) -> Option<&Position> {
        self.view.position.as_ref()
    }

    /// The columns at the last load or commit.
    pub fn columns(&self) -> &Columns {
        &self.view.columns
    }

    /// The table's URL.
    pub fn location(&self) -> &str {
        &self.view.metadata.location
    }

    /// The metadata at the last load or commit.
    pub fn metadata(&self) -> &TableMetadata {
        &self.view.metadata
    }

    /// Commits to this very table. After a success or a conflict, the view is newer than the attempt.
    pub(crate) async fn send(&mut self, mut requirements: Vec<Requirement>, updates: &[Update]) -> Result<(), Error> {
        requirements.insert(0, Requirement::AssertTableUuid { uuid: self.metadata().table_uuid.clone() });
        match self.config.catalog.commit(&self.config.name, &requirements, updates).await {
            Ok(metadata) => self.adopt(metadata).await,
            Err(error) if matches!(error.kind, Conflict | Stopped) => {
                let last_sequence_number = self.metadata().last_sequence_number;
                self.refresh().await?;
                // Older catalogs call a request invalid if a commit to another branch has taken its sequence number.
                let has_raced = self.metadata().last_sequence_number != last_sequence_number;
                Err(if has_raced { Conflict.because(error.message) } else { error })
            }
            Err(error) => Err(error),
        }
    }

    /// The requirement that the main branch has not moved since the last load.
    pub(crate) fn main_is_unchanged(&self) -> Requirement {
        Requirement::AssertRefSnapshotId {
            name: MAIN_BRANCH.to_owned(),
            snapshot_id: self.metadata().current_snapshot_id,
        }
    }

    /// The requirements that the schema has not changed since the last load.
    pub(crate) fn schema_is_unchanged(&self) -> Vec<Requirement> {
        vec![
            Requirement::AssertCurrentSchemaId { current_schema_id: self.metadata().current_schema_id },
            Requirement::AssertLastAssignedFieldId { last_assigned_field_id: self.metadata().last_column_id },
        ]
    }

    /// The deadline of the files that are written now.
    pub(crate) fn deadline(&self) -> i64 {
        self.metadata().last_sequence_number + self.config.limits.commit_window
    }

    /// A key that has never been used, in a directory of the table.
    pub(crate) fn new_key(&self, directory: &str, extension: &str) -> String {
        let name = file_name(self.deadline(), self.view.uuid, self.config.environment.random(), extension);
        format!("{}/{directory}/{name}", self.view.directory)
    }

    /// Stores a delete file, unless there is nothing to delete.
    pub(crate) async fn upload_deletes(&self, deletes: &Deletes<'_>) -> Result<Option<DataFile>, Error> {
        if deletes.is_empty() {
            return Ok(None);
        }
        let content = encode_deletes(deletes).map_err(|error| Stopped.because(error.to_string()))?;
        let mut file = self.upload(None, &content).await?;
        file.content = Content::PositionDeletes;
        Ok(Some(file))
    }

    /// `day` is `None` in a table without partitions.
    pub(crate) async fn upload(&self, day: Option<i32>, file: &ParquetFile) -> Result<DataFile, Error> {
        let directory = day.map_or_else(|| "data".to_owned(), data_directory);
        let (key, storage) = (self.new_key(&directory, "parquet"), &self.config.storage);
        storage.store.put(&key, vec![file.bytes.clone()]).await?;
        Ok(DataFile::parquet(storage.url_of(&key), day, file))
    }
}

pub(crate) fn set_property(key: &str, value: String) -> Update {
    Update::SetProperties { updates: BTreeMap::from([(key.to_owned(), value)]) }
}
