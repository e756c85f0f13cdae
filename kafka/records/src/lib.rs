// SPDX-License-Identifier: Apache-2.0
//! Parses, validates, builds and compresses record batches in format version 2 (magic 2), which Kafka uses both on the
//! wire and on disk (KIP-98, KIP-82).
//!
//! The crate does no I/O, and is used by both the broker and the clients.
//!
//! A batch consists of a 61-byte header and the records, which are compressed together. All input is untrusted unless
//! its type says otherwise ([`ValidatedBatch`]). Lengths are checked against the available bytes before anything is
//! allocated or skipped, and the size after decompression is limited ([`MAX_DECOMPRESSED_BYTES`]).
//!
//! Where to start depends on the task:
//!
//! - To read, iterate with [`Batches`], check the checksum with [`Batch::verify`], and get the records from
//!   [`Batch::records`].
//! - To accept a batch from a producer, call [`validate_produced`], which returns a [`ValidatedBatch`]. The log then
//!   assigns the offsets ([`ValidatedBatch::assign`]) and writes the batch. A message set in format 0 or 1 is
//!   converted to a batch on the way, so no other code meets these formats.
//! - To accept the batches of another cluster, call [`MirroredBatches::from_response`].
//! - To create a batch, as the broker does for its own records, use [`BatchBuilder`].
//! - To remove records from a stored batch during compaction, use [`Batch::retain`].
//! - To compute consumer lag, use [`UnreadCounter`].
//!
//! Must not depend on logs, the wire protocol, files or clocks.

mod batch;
mod builder;
mod codec;
mod control;
mod header;
mod legacy_message;
mod mirrored;
mod record;
mod retain;
mod schema_id;
mod unread;
mod validate;
mod varint;

pub use batch::{Batch, Batches, Records};
pub use builder::{BatchBuilder, BatchOptions};
pub use codec::{Compression, DecompressError, MAX_DECOMPRESSED_BYTES, compress, decompress};
pub use control::{ControlRecord, ControlRecordError, TransactionMarker};
pub use header::{BatchError, BatchHeader, HEADER_BYTES, LENGTH_PREFIX_BYTES, assign, increment_sequence};
pub use legacy_message::LegacyMessage;
pub use mirrored::{MirroredBatches, SourceBatchError};
pub use record::{MalformedRecord, Record, RecordHeader, RecordHeaders};
pub use retain::RetainedBatch;
pub use schema_id::{RecordPart, SchemaId, SchemaRules};
pub use unread::{COUNTED_OFFSETS, UnreadCounter, UnreadRecords, record_age};
pub use validate::{
    BatchOrigin, ProduceError, ProduceRules, RecordError, ValidatedBatch, validate_produced, validate_with_schemas,
};
