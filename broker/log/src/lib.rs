// SPDX-License-Identifier: Apache-2.0
//! The log of one partition, stored in Kafka's file format.
//!
//! This crate appends and reads record batches, recovers a log after a restart, and implements retention and
//! compaction. It does blocking file I/O through `odradek-disk`, on the caller's thread. Its main callers are
//! `odradek-partition` and `odradek-replication-tasks`. Start reading at `log.rs` for writes, `reader.rs` for reads and
//! `recovery.rs` for opening a log.
//!
//! # Files
//! Each log is a directory named `<topic>-<partition>`. It contains the following files, which Kafka's DumpLogSegments
//! can read:
//! - for each segment, `<base offset>.log` with the record batches (format v2);
//! - for each segment, an `.index` and a `.timeindex`, which are written when the segment is sealed or the log is
//!   closed, and rebuilt if they are missing;
//! - `.txnindex` files, which list the aborted transactions of a segment;
//! - `.snapshot` files with the producer state;
//! - `leader-epoch-checkpoint` and `partition.metadata`.
//!
//! A compacted log also contains `removal-offset-checkpoint` (see [`LogReader::removal_offset`]). After an unclean
//! election, a log may contain `confirmed-in-epoch-<epoch>` (see [`Log::confirmed_in`]).
//!
//! # Writing and reading
//! [`Log`] is the only writer, and appends successive batches with a single positional write. Other work proceeds
//! concurrently with it: [`LogReader`]s read the log, a [`FlushHandle`] runs fsync, and a [`CleaningPass`] compacts it.
//!
//! The caller is responsible for storing the recovery point and the log start offset (see [`write_offset_checkpoint`]).
//! It also tells [`Log::open`] whether the previous shutdown was clean, and what the log is expected to contain.
//!
//! To support many logs on one broker, an idle log keeps no file open (see [`SegmentCache`]), and [`LogVolume`] creates
//! and flushes many logs together.
//!
//! # Tiered storage
//! This crate knows only the records on the volume, so its "log start" is the *local start*. If earlier records are in a
//! bucket ([`LogReader::set_remote_offsets`]), the log keeps their leader epochs, and notices when it has lost their
//! producer state. See `log/tiered_state.rs` and `log/local_deletion.rs`.
//!
//! # Damage
//! The file `segment-seals` lets recovery notice segments that were lost or changed, and [`SegmentVerification`] finds
//! other kinds of damage. A read in a damaged range ([`LogDamage`]) fails instead of skipping the range.
//! [`SegmentRepair`] restores the range from another replica.
//!
//! This crate must not depend on clocks (time is a parameter), the high watermark (callers pass an end offset), the
//! wire protocol, or threads.

mod aborted;
mod active_file;
mod batch_order;
mod cache;
mod checkpoint;
mod cleaner;
mod cut_files;
mod damage;
mod damaged_ranges;
mod directory;
mod disk_access;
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
mod removal_checkpoint;
mod repair;
mod replica_ids;
mod reserved_disk;
mod salvage;
mod scan;
mod seals;
mod segment;
mod segment_check;
mod segment_replacement;
mod settings;
mod small_segments;
mod start_space;
mod tiered_reads;
mod time_search;
mod truncation_marker;
mod unread;
mod unreadable_objects;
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
pub use cut_files::LostEnd;
pub use damage::{DamageKind, ExpectedLog, LogDamage, decompressed_size, remove_damage_marker};
pub use disk_access::DiskAccess;
pub use epochs::{EpochEntry, LeaderEpochs, read_latest_leader_epoch, read_leader_epoch_at};
pub use error::{AppendError, FlushError, LogError, ReadError};
pub use flush::{CompletedFlush, FlushHandle};
pub use last_batch::{read_first_offset, read_last_batch};
pub use log::confirmation::read_confirmed_in;
pub use log::removals::CountedGaps;
pub use log::{
    AppendResults, DeletedFiles, DeletedSegments, DeletionStep, LocalDeletion, Log, LogAppendInfo, LogOptions, LogState,
};
pub use odradek_disk::FileRegion;
pub use partition_metadata::read_topic_id;
pub use planted::PlantedBug;
pub use producers::{ProducerDescription, ProducerSnapshot, UnstableTransactions};
pub use reader::{HOT_BYTES, LogReader, LogSlice};
pub use recovery_report::{LogRecoveryReport, RecoveryProgress};
pub use repair::{RewriteProgress, SegmentRepair};
pub use replica_ids::{ReplicaIds, decode_replica_ids, encode_replica_ids};
pub use seals::read_stored_log_start;
pub use settings::{CompactionSettings, LogSettings};
pub use small_segments::SmallSegments;
pub use start_space::{DELETED_SUFFIX, prepare_space_for_start};
pub use tiered_reads::SegmentSpan;
pub use time_search::TimestampAndOffset;
pub use verification::{SegmentVerification, VerificationStep, VerifiedSegment};
pub use volume::LogVolume;
pub use volume_reserve::VolumeReserve;
