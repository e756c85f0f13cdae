// SPDX-License-Identifier: Apache-2.0
//! Record batch format version 2 (magic 2), used on the wire and on disk (KIP-98, KIP-82).
//!
//! A batch has a 61-byte header and records, which are compressed as a whole. Input is untrusted unless its type
//! says otherwise ([`ValidatedBatch`]): lengths are checked against the available bytes before anything is
//! allocated or skipped, and decompression is limited ([`MAX_DECOMPRESSED_BYTES`]).
//!
//! Reading: [`Batches`] iterates over batches, [`Batch::verify`] verifies the checksum, [`Batch::records`] returns
//! the records. Producing: [`validate_produced`] validates a client's batch and returns a [`ValidatedBatch`]; the
//! log assigns offsets ([`ValidatedBatch::assign`]) and writes it. [`BatchBuilder`] creates batches of the broker
//! itself. Compaction: [`Batch::retain`] removes records from a stored batch. Consumer lag: [`UnreadCounter`].
//!
//! Must not depend on logs, the wire protocol, files or clocks.

mod batch;
mod builder;
mod codec;
mod control;
mod header;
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
pub use record::{MalformedRecord, Record, RecordHeader, RecordHeaders};
pub use retain::RetainedBatch;
pub use schema_id::{RecordPart, SchemaId, SchemaRules};
pub use unread::{COUNTED_OFFSETS, UnreadCounter, UnreadRecords, record_age};
pub use validate::{
    BatchOrigin, ProduceError, ProduceRules, RecordError, ValidatedBatch, validate_produced, validate_with_schemas,
};
