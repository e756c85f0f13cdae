// SPDX-License-Identifier: Apache-2.0
//! Operations on records: filtering and masking, listing, searching and tailing, writing and copying.
//!
//! Keys, values and headers are untrusted bytes of any size, so all work on them takes time linear in that size.

mod backward;
mod columns;
mod cursor;
mod decimal;
mod decoder;
mod field;
mod filter;
mod json;
mod mask;
mod newest;
mod ranges;
mod reader;
mod record;
mod scan;
mod stored;
#[cfg(test)]
mod tests;
mod unchecked;
mod write;

pub use columns::{Columns, Mark};
pub(crate) use cursor::{Cursor, stored_ranges};
pub use decoder::{
    DecodeError, Decoded, DecodedRecord, Decoder, Decoding, Lookup, OPTIONAL_LOOKUP_TIMEOUT, OptionalLookups,
    WriterSchema,
};
pub use filter::{Filter, FilterError, Verdict};
pub use json::{Token, indent, tokens};
pub use mask::{Mask, MaskError, Masked, TopicMask};
pub use ranges::Ranges;
pub use reader::{Event, Progress, Query, Reader, Scope};
pub use record::{Header, Record, RecordId};
pub use stored::{missing_record, read_one};
pub use unchecked::Unchecked;
pub use write::{
    Copied, CopyRequest, MAX_COPY_BYTES, MAX_COPY_RECORDS, NewHeader, WriteRequest, WrittenRecord, copy, write,
};
