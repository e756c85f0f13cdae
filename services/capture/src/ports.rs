// SPDX-License-Identifier: Apache-2.0
//! The ports through which a writer reads its topic and looks schemas up. Each call must have a deadline, and may be
//! cancelled.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use odradek_capture_iceberg::{BoxFuture, Environment, Error};
use odradek_client::{Fetched, Isolation};
use odradek_model::{LeaderEpoch, Offset, TopicId, TopicPartition};
use odradek_records::{Batches, SchemaId};
use odradek_registry_formats::Schema;
use odradek_wire::Records;
use odradek_wire::messages::PartitionData;

/// What a writer uses besides its [`Destination`](crate::Destination).
pub struct Ports {
    /// The topic.
    pub source: Box<dyn Source>,
    /// The schema registry.
    pub schemas: Box<dyn SchemaLookup>,
    /// Time and random numbers.
    pub environment: Arc<dyn Environment>,
}

/// The topic that has the wanted name at present.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Topic {
    /// Zero if the brokers are too old for topic ids.
    pub id: TopicId,
    /// The number of partitions.
    pub partitions: i32,
}

/// Where to read a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Cursor {
    /// The first wanted offset.
    pub offset: Offset,
    /// The leader epoch of the batch before `offset`. With it, the leader checks for a divergence.
    pub last_epoch: Option<LeaderEpoch>,
}

/// A request for records.
#[derive(Clone, Debug)]
pub struct Fetch {
    /// A topic with the same name and another id must not be read.
    pub topic_id: TopicId,
    /// Whether aborted and open transactions are visible.
    pub isolation: Isolation,
    /// By partition.
    pub cursors: BTreeMap<i32, Cursor>,
}

/// A leader's response for one partition.
#[derive(Clone, Debug)]
pub enum PartitionRead {
    /// The cursor is valid.
    Records {
        /// `None` proves nothing: the response may be full, or the records may still be on their way from a bucket.
        batches: Option<Fetched>,
        /// The offset behind the last record that may be read, which is behind all records of `batches`.
        end: Offset,
        /// Whether the batches skip offsets or lack records, which compaction has removed.
        has_hole: bool,
    },
    /// The offset is outside of the log, or the leader does not know the epoch.
    OutOfRange,
    /// The leader's log does not contain the batch before the cursor.
    Diverged {
        /// The leader's highest epoch that is not above the cursor's.
        epoch: LeaderEpoch,
        /// Where that epoch ends in the leader's log.
        end_offset: Offset,
    },
    /// The partition cannot be read at present.
    Failed(Error),
}

impl PartitionRead {
    /// The records in a leader's response to a fetch at `offset`.
    pub fn records(partition: TopicPartition, offset: Offset, data: PartitionData, end: Offset) -> Self {
        let bytes = data.records.clone().and_then(Records::into_bytes).unwrap_or_default();
        let mut next = offset;
        // Markers and aborted batches are in the response too, so a transaction causes no hole.
        let has_hole = Batches::new(&bytes).map_while(|batch| Some(batch.ok()?.header)).any(|header| {
            let is_behind_hole = header.base_offset > next;
            next = next.max(header.next_offset());
            is_behind_hole || header.record_count <= header.last_offset_delta
        });
        Self::Records { batches: Fetched::new(partition, offset, data), end, has_hole }
    }
}

/// Reads one topic.
pub trait Source: Send {
    /// Looks the topic up by its name. Fails if it does not exist, or may not be read.
    fn describe(&mut self) -> BoxFuture<'_, Result<Topic, Error>>;

    /// The log start offset and the high watermark of each of these partitions, in the topic that has the name at present.
    fn bounds<'a>(&'a mut self, partitions: &'a [i32]) -> BoxFuture<'a, Result<BTreeMap<i32, Range<Offset>>, Error>>;

    /// Reads any of the partitions, and does not wait for new records. Over several calls, each partition gets its turn.
    fn fetch<'a>(&'a mut self, fetch: &'a Fetch) -> BoxFuture<'a, BTreeMap<i32, PartitionRead>>;

    /// Whether the topic's cleanup policy includes compaction.
    fn is_compacted(&mut self) -> BoxFuture<'_, Result<bool, Error>>;

    /// Identifies the connection of the partition's last response. A log can be replaced by an older copy only while its broker
    /// is stopped, so never within one connection.
    fn connection(&self, partition: i32) -> u64;
}

/// What a registry has said about a schema id.
#[derive(Clone, Debug)]
pub enum Lookup {
    /// The schema, and its estimated memory in bytes.
    Found(Arc<Schema>, usize),
    /// The registry itself has said that it has no such schema. The id may be registered later.
    Unknown,
    /// The schema exists, but can never be used, for this reason.
    Unusable(String),
}

/// Looks up the schemas of one topic's values.
pub trait SchemaLookup: Send {
    /// Asks the registry, without a cache. An error says nothing about the schema.
    fn look_up(&mut self, id: SchemaId) -> BoxFuture<'_, Result<Lookup, Error>>;
}
