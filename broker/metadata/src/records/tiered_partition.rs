// SPDX-License-Identifier: Apache-2.0
//! The complete tiered state of a partition. It is separate from the partition's record, so that the commit of an upload
//! does not raise the partition epoch.

use odradek_model::{
    BackupPhase, BucketPhase, BucketState, LogStart, ObjectEntry, ObjectName, TieredObjects, TieredPhase,
    TopicIdPartition,
};

/// Kind 24. Replaces the previous [`BucketState`], whose documentation explains the fields. The partitions of a
/// topic get their first states in the order of their indexes.
#[derive(Clone, PartialEq, prost::Message)]
pub struct TieredPartitionRecord {
    /// 16 bytes: the topic's id.
    #[prost(bytes = "bytes", tag = "1")]
    pub topic_id: bytes::Bytes,
    /// The index, from 0.
    #[prost(int32, tag = "2")]
    pub partition: i32,
    /// 1 starting, 2 active, 3 stopping, 4 disabled, 5 backup, 6 restoring, 7 backfilling.
    #[prost(int32, tag = "3")]
    pub phase: i32,
    #[prost(uint32, tag = "4")]
    pub generation: u32,
    #[prost(int64, tag = "5")]
    pub version: i64,
    #[prost(int64, tag = "6")]
    pub log_start: i64,
    /// Absent if the partition has no objects. The remaining fields are unused then.
    #[prost(message, optional, tag = "7")]
    pub head: Option<ObjectEntryRecord>,
    #[prost(message, optional, tag = "8")]
    pub oldest: Option<ObjectEntryRecord>,
    #[prost(int32, tag = "9")]
    pub end_epoch: i32,
    #[prost(int64, tag = "10")]
    pub max_timestamp: i64,
    #[prost(bool, tag = "11")]
    pub is_adopted: bool,
}

/// The fields of an [`ObjectEntry`] and its [`ObjectName`].
#[derive(Clone, PartialEq, prost::Message)]
pub struct ObjectEntryRecord {
    #[prost(uint32, tag = "1")]
    pub generation: u32,
    #[prost(int64, tag = "2")]
    pub base: i64,
    #[prost(int64, tag = "3")]
    pub end: i64,
    #[prost(int32, tag = "4")]
    pub leader_epoch: i32,
    #[prost(fixed64, tag = "5")]
    pub id: u64,
    #[prost(fixed64, tag = "6")]
    pub previous: u64,
    #[prost(uint64, tag = "7")]
    pub size: u64,
    #[prost(uint64, tag = "8")]
    pub record_bytes: u64,
    #[prost(uint64, tag = "9")]
    pub bytes_before: u64,
    #[prost(int64, tag = "10")]
    pub max_timestamp: i64,
    #[prost(int64, tag = "11")]
    pub created_ms: i64,
    #[prost(uint64, tag = "12")]
    pub stored_before: u64,
    #[prost(uint32, tag = "13")]
    pub span_ms: u32,
    #[prost(uint32, tag = "14")]
    pub merges: u32,
}

impl TieredPartitionRecord {
    /// The record that gives a partition this state.
    pub fn new(key: TopicIdPartition, state: &BucketState) -> Self {
        let TieredObjects { end_epoch, max_timestamp, is_adopted, .. } = state.objects.unwrap_or_default();
        Self {
            topic_id: bytes::Bytes::copy_from_slice(key.topic.0.as_bytes()),
            partition: key.partition,
            phase: match state.phase {
                BucketPhase::Tiered(TieredPhase::Starting) => 1,
                BucketPhase::Tiered(TieredPhase::Active) => 2,
                BucketPhase::Tiered(TieredPhase::Stopping) => 3,
                BucketPhase::Disabled => 4,
                BucketPhase::Backup(BackupPhase::Uploading) => 5,
                BucketPhase::Backup(BackupPhase::Restoring) => 6,
                BucketPhase::Tiered(TieredPhase::Backfilling) => 7,
            },
            generation: state.generation,
            version: state.version,
            log_start: state.log_start.0,
            head: state.objects.map(|objects| ObjectEntryRecord::new(&objects.head)),
            oldest: state.objects.map(|objects| ObjectEntryRecord::new(&objects.oldest)),
            end_epoch,
            max_timestamp,
            is_adopted,
        }
    }

    /// The state in the record, which may still fail [`BucketState::check`].
    ///
    /// # Errors
    /// Returns the reason if the phase is unknown, or if the record names only one end of the chain.
    pub fn state(&self) -> Result<BucketState, &'static str> {
        let Self { generation, version, log_start, end_epoch, max_timestamp, is_adopted, .. } = *self;
        let phase = match self.phase {
            1 => BucketPhase::Tiered(TieredPhase::Starting),
            2 => BucketPhase::Tiered(TieredPhase::Active),
            3 => BucketPhase::Tiered(TieredPhase::Stopping),
            4 => BucketPhase::Disabled,
            5 => BucketPhase::Backup(BackupPhase::Uploading),
            6 => BucketPhase::Backup(BackupPhase::Restoring),
            7 => BucketPhase::Tiered(TieredPhase::Backfilling),
            _ => return Err("the phase is unknown"),
        };
        let objects = match (&self.head, &self.oldest) {
            (Some(head), Some(oldest)) => {
                Some(TieredObjects { head: head.entry(), oldest: oldest.entry(), end_epoch, max_timestamp, is_adopted })
            }
            (None, None) => None,
            _ => return Err("the head or the oldest object is missing"),
        };
        Ok(BucketState { phase, generation, version, log_start: LogStart(log_start), objects })
    }
}

impl ObjectEntryRecord {
    fn new(entry: &ObjectEntry) -> Self {
        let ObjectEntry { name, size, record_bytes, bytes_before, stored_before, max_timestamp, created_ms, .. } =
            *entry;
        let ObjectName { generation, base, end, leader_epoch, id, previous } = name;
        Self {
            generation,
            base,
            end,
            leader_epoch,
            id,
            previous,
            size,
            record_bytes,
            bytes_before,
            max_timestamp,
            created_ms,
            stored_before,
            span_ms: entry.span_ms,
            merges: entry.merges,
        }
    }

    fn entry(&self) -> ObjectEntry {
        let Self { generation, base, end, leader_epoch, id, previous, span_ms, merges, .. } = *self;
        let Self { size, record_bytes, bytes_before, stored_before, max_timestamp, created_ms, .. } = *self;
        let name = ObjectName { generation, base, end, leader_epoch, id, previous };
        ObjectEntry {
            name,
            size,
            record_bytes,
            bytes_before,
            stored_before,
            max_timestamp,
            created_ms,
            span_ms,
            merges,
        }
    }
}
