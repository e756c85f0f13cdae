// SPDX-License-Identifier: Apache-2.0
//! Reads a coordinator's log from start to end. If any record is unreadable, the whole load fails, because committed
//! state could otherwise be missing.

use std::panic::{AssertUnwindSafe, catch_unwind};

use odradek_model::Offset;
use odradek_partition::{Isolation, PartitionView, ReadError};
use odradek_records::{Batch, BatchError, Batches, ControlRecord, ControlRecordError, MalformedRecord};
use thiserror::Error;

use crate::machine::CoordinatorMachine;

/// Maximum bytes per read.
const READ_BYTES: usize = 1 << 20;

/// Why a journal was not loaded.
#[derive(Debug, Error)]
pub enum LoadError<E> {
    /// The log cannot be read.
    #[error("offset {offset}: {error}")]
    Read {
        /// The offset that was read.
        offset: Offset,
        /// The cause.
        error: ReadError,
    },
    /// Records below the high watermark are missing.
    #[error("offset {0}: no record although it is below the high watermark")]
    Missing(Offset),
    /// A batch is corrupt.
    #[error("offset {offset}: {error}")]
    Batch {
        /// The offset of the batch.
        offset: Offset,
        /// The cause.
        error: BatchError,
    },
    /// A record is malformed although the checksum of its batch is correct.
    #[error("offset {offset}: {error}")]
    Malformed {
        /// The offset of its batch.
        offset: Offset,
        /// The cause.
        error: MalformedRecord,
    },
    /// The end of a transaction is malformed.
    #[error("offset {offset}: {error}")]
    Marker {
        /// The offset of its batch.
        offset: Offset,
        /// The cause.
        error: ControlRecordError,
    },
    /// The coordinator cannot read the record, e.g. because of a newer version.
    #[error("offset {offset}: {error}")]
    Record {
        /// The offset of its batch.
        offset: Offset,
        /// The cause.
        error: E,
    },
    /// A bug, whose message is in the log.
    #[error("panic")]
    Panic,
}

impl<E> LoadError<E> {
    /// Whether another attempt may succeed: a read has failed, for example for lack of file descriptors. Invalid records
    /// stay invalid.
    pub fn is_transient(&self) -> bool {
        matches!(self, Self::Read { .. } | Self::Missing(_))
    }
}

/// Replays all committed records of the journal. Blocks on the disk.
///
/// # Errors
/// Fails if a record cannot be read or replayed. A panic during the replay becomes [`LoadError::Panic`], so that one
/// bad record does not stop each broker that takes over the partition.
pub fn load<M: CoordinatorMachine>(
    view: &PartitionView,
    settings: M::Settings,
) -> Result<M, LoadError<M::RecordError>> {
    let loaded = catch_unwind(AssertUnwindSafe(|| {
        let mut machine = M::new(settings);
        replay_all(view, &mut machine).map(|()| machine)
    }));
    loaded.unwrap_or(Err(LoadError::Panic))
}

fn replay_all<M: CoordinatorMachine>(view: &PartitionView, machine: &mut M) -> Result<(), LoadError<M::RecordError>> {
    let mut offset = view.log_start_offset();
    while offset < view.high_watermark() {
        let before = offset;
        let fetched = view
            .read_local(offset, READ_BYTES, Isolation::ReadUncommitted, true)
            .map_err(|error| LoadError::Read { offset, error })?;
        for batch in Batches::new(&fetched.records) {
            let batch = batch.and_then(|batch| batch.verify().map(|()| batch));
            let batch = batch.map_err(|error| LoadError::Batch { offset, error })?;
            replay(&batch, machine)?;
            offset = batch.header.next_offset();
        }
        if offset <= before {
            return Err(LoadError::Missing(offset));
        }
    }
    Ok(())
}

fn replay<M: CoordinatorMachine>(batch: &Batch<'_>, machine: &mut M) -> Result<(), LoadError<M::RecordError>> {
    let offset = batch.header.base_offset;
    let producer = batch.header.is_transactional().then_some(batch.header.producer_id);
    let records = batch.records().map_err(|error| LoadError::Batch { offset, error })?;
    for record in records.iter() {
        let record = record.map_err(|error| LoadError::Malformed { offset, error })?;
        if batch.header.is_control() {
            match ControlRecord::parse(record.key, record.value) {
                Ok(ControlRecord::Commit { .. }) => machine.replay_marker(batch.header.producer_id, true),
                Ok(ControlRecord::Abort { .. }) => machine.replay_marker(batch.header.producer_id, false),
                // Another type of control record, as for readers.
                Ok(ControlRecord::ClearProducers | ControlRecord::Other { .. }) => {}
                Err(error) => return Err(LoadError::Marker { offset, error }),
            }
            continue;
        }
        // Kafka's compacted topic cannot have records without a key.
        let Some(key) = record.key else { continue };
        machine.replay(producer, key, record.value).map_err(|error| LoadError::Record { offset, error })?;
    }
    Ok(())
}
