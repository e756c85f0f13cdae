// SPDX-License-Identifier: Apache-2.0
//! The settings of one table.

use std::sync::Arc;
use std::time::Duration;

use odradek_capture_iceberg::{Catalog, Maintenance, Mode, Storage};
use odradek_model::{Offset, TopicId, TopicName};

/// How a topic becomes a table.
#[derive(Clone, Debug)]
pub struct TableOptions {
    /// The topic, whose name the table gets too.
    pub topic: TopicName,
    /// How values are decoded.
    pub value: ValueFormat,
    /// Which records have a row. Plain files can only append.
    pub mode: Mode,
    /// The time between two commits; at most [`Self::MAX_INTERVAL`].
    pub interval: Duration,
    /// What happens to a record that cannot be decoded.
    pub on_bad_record: BadRecordPolicy,
    /// Where to begin if the topic has been replaced. Entries with other ids have no effect.
    pub restarts: Vec<Restart>,
    /// Where to continue after a divergence whose offset the writer cannot find.
    pub resumes: Vec<Resume>,
    /// Only tests change these.
    pub limits: Limits,
}

impl TableOptions {
    /// A table accepts no files that are older than a day, and a commit needs time for its retries.
    pub const MAX_INTERVAL: Duration = Duration::from_hours(12);
    /// The default bound of [`Mode::Latest`]. The index of this many keys takes 180 MB, and 280 MB during a scan.
    pub const DEFAULT_MAX_KEYS: usize = 2_000_000;

    /// Decodes with the registry, keeps bad records, and commits each minute.
    pub fn new(topic: TopicName) -> Self {
        Self {
            topic,
            value: ValueFormat::Registry,
            mode: Mode::Append,
            interval: Duration::from_mins(1),
            on_bad_record: BadRecordPolicy::Keep,
            restarts: Vec::new(),
            resumes: Vec::new(),
            limits: Limits::default(),
        }
    }
}

/// How the values of a topic are decoded.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ValueFormat {
    /// Each value names its schema, whose fields become columns.
    Registry,
    /// Each value is JSON text, for the single column `value`.
    Json,
    /// The bytes go into the single column `value`.
    Bytes,
}

/// What happens to a record that cannot be decoded.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BadRecordPolicy {
    /// It becomes a row with `_kafka.error` and `_kafka.raw`.
    Keep,
    /// It is counted, and left out.
    Skip,
    /// The table stops before it.
    Stop,
}

/// The user's decision to continue a table with a topic that has replaced the earlier one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Restart {
    /// The id of the new topic. A restart at the beginning or at the end applies only once.
    pub topic_id: TopicId,
    /// Where to begin in each partition.
    pub from: RestartFrom,
}

/// Where a [`Restart`] begins.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RestartFrom {
    /// At the first record.
    Beginning,
    /// Behind the last record.
    End,
    /// At the table's position, or where the logs diverge. The topic is a restored copy that may lack the newest records.
    Position,
}

/// The user's decision where a partition has diverged. It applies once, when the writer would otherwise stop at `from`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Resume {
    /// The partition.
    pub partition: i32,
    /// The offset at which the writer has stopped.
    pub from: Offset,
    /// The first offset whose record the table lacks. It is above `from` only if lost records have returned.
    pub to: Offset,
}

/// The bounds of a writer.
#[derive(Clone, Debug)]
pub struct Limits {
    /// The memory of a table's rows at which its largest buffer becomes a file.
    pub buffer_bytes: usize,
    /// The days or hours for which a table buffers rows. With one more, it commits early.
    pub open_buffers: usize,
    /// The number of uncommitted files, or of gaps and divergences, at which a table commits early.
    pub commit_entries: usize,
    /// The number of changed keys at which a table with one row for each key commits early.
    pub commit_keys: usize,
    /// The least time between two scans for missed tombstones.
    pub scan_pause: Duration,
    /// How many claims of plain files are kept; at least 1.
    pub kept_claims: u64,
    /// How many leader epochs of each partition the position stores, and how many lost ones; at least 1.
    pub kept_epochs: usize,
    /// The bounds of an Iceberg table.
    pub table: odradek_capture_iceberg::Limits,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            // Compression leaves about a quarter, which a slow link uploads within the timeout of one request.
            buffer_bytes: 64 << 20,
            // A topic with the history of a year, in any order, still gets one file for each day and commit.
            open_buffers: 400,
            // Keeps a manifest, a claim and the summary of a snapshot small.
            commit_entries: 100,
            // About 20 MB. A full buffer has fewer rows, unless they are tiny.
            commit_keys: 250_000,
            // A scan reads the whole topic.
            scan_pause: Duration::from_hours(1),
            // The listing of a directory is not atomic. It could miss the newest claim only if this many commits happened
            // during one listing.
            kept_claims: 100,
            // An unclean election or a restore rarely loses more than two. Each takes about 50 bytes in every snapshot.
            kept_epochs: 4,
            table: odradek_capture_iceberg::Limits::default(),
        }
    }
}

/// The format of plain files.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FileFormat {
    /// `.parquet`, compressed with zstd.
    Parquet,
    /// `.jsonl.gz`, with one object in each line.
    JsonLines,
}

/// Where the rows of all tables go.
#[derive(Clone)]
pub enum Destination {
    /// One Iceberg table for each topic.
    Iceberg {
        /// The store of the tables' files.
        storage: Storage,
        /// The catalog, which may be the store itself.
        catalog: Arc<dyn Catalog>,
        /// Whether the writers maintain their tables.
        maintenance: Maintenance,
    },
    /// One directory of files for each topic, by date and hour.
    Files {
        /// The store, which must honour conditional writes.
        storage: Storage,
        /// The format of the files.
        format: FileFormat,
    },
}
