// SPDX-License-Identifier: Apache-2.0
//! The log of one partition, stored in Kafka's file format.
//!
//! Each directory `<topic>-<partition>` contains, per segment, `<base offset>.log` (record batches v2), `.index`
//! and `.timeindex` (written when the segment is sealed or the log is closed, rebuilt if missing), `.txnindex` with the aborted
//! transactions, producer state
//! `.snapshot` files, `leader-epoch-checkpoint` and `partition.metadata`. Kafka's DumpLogSegments can read them. A compacted
//! log also has `removal-offset-checkpoint` ([`LogReader::removal_offset`]).
//!
//! `segment-seals` lets a start notice lost and changed segments. [`SegmentVerification`] finds other damage, and reads fail
//! in a damaged range ([`LogDamage`]) instead of skipping it. [`SegmentRepair`] fills it from another replica.
//!
//! An idle log has no open file ([`SegmentCache`]). [`LogVolume`] creates and flushes many logs together.
//!
//! Compaction ([`CleaningPass`]) runs beside the writer.
//!
//! [`Log`] is the single writer; successive batches are appended with one positional write. [`LogReader`]s read
//! concurrently. A [`FlushHandle`] runs fsync without blocking the writer. The caller stores the recovery point and the
//! log start offset (see [`write_offset_checkpoint`]), and tells [`Log::open`] whether the previous shutdown was clean
//! and what the log must contain.
//!
//! Must not depend on clocks (time is a parameter), the high watermark (callers pass an end offset), the wire
//! protocol, or threads.

mod aborted;
mod active_file;
mod batch_order;
mod cache;
mod checkpoint;
mod cleaner;
mod damage;
mod damaged_ranges;
mod directory;
mod epochs;
mod error;
mod file_names;
mod flush;
mod index;
mod last_batch;
mod locate;
mod log;
mod open_transactions;
mod partition_files;
mod partition_metadata;
mod planted;
mod producers;
mod read_guard;
mod reader;
mod recovery;
mod recovery_report;
mod repair;
mod reserved_disk;
mod salvage;
mod scan;
mod seals;
mod segment;
mod segment_check;
mod segment_replacement;
mod settings;
mod start_space;
mod truncation_marker;
mod unread;
mod verification;
mod volume;
mod volume_reserve;

pub use aborted::AbortedTransaction;
pub use active_file::FileCounts;
pub use cache::SegmentCache;
pub use checkpoint::{
    CLEANER_CHECKPOINT, HIGH_WATERMARK_CHECKPOINT, LOG_START_CHECKPOINT, PartitionOffsets, RECOVERY_POINT_CHECKPOINT,
    read_offset_checkpoint, write_offset_checkpoint,
};
pub use cleaner::{CleanableLog, CleanerOptions, CleaningPass, CleaningState, CleaningStats, CleaningStep};
pub use damage::{DamageKind, ExpectedLog, LogDamage, remove_damage_marker};
pub use epochs::{EpochEntry, LeaderEpochs, read_latest_leader_epoch};
pub use error::{AppendError, FlushError, LogError, ReadError};
pub use flush::{CompletedFlush, FlushHandle};
pub use last_batch::read_last_batch;
pub use log::{AppendResults, DeletedFiles, DeletedSegments, Log, LogAppendInfo, LogOptions, LogState};
pub use odradek_disk::FileRegion;
pub use partition_metadata::read_topic_id;
#[cfg(any(test, feature = "planted-bugs"))]
pub use planted::PlantedBug;
pub use producers::{ProducerDescription, UnstableTransactions};
pub use reader::{HOT_BYTES, LogReader, LogSlice, TimestampAndOffset};
pub use recovery_report::{LogRecoveryReport, RecoveryProgress};
pub use repair::{RewriteProgress, SegmentRepair};
pub use settings::{CompactionSettings, LogSettings};
pub use start_space::{DELETED_SUFFIX, prepare_space_for_start};
pub use verification::{SegmentVerification, VerificationStep, VerifiedSegment};
pub use volume::LogVolume;
pub use volume_reserve::VolumeReserve;
