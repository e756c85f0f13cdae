// SPDX-License-Identifier: Apache-2.0
//! The records of `__consumer_offsets`, in Kafka's formats (`group-coordinator/src/main/resources/common/message`).
//!
//! A key starts with the record type as an int16, and a value starts with its version as an int16. The fields follow in
//! both cases. A null value is a tombstone.

mod account;
pub(crate) mod fields;
mod group_metadata;
mod offset_commit;

use std::sync::Arc;

pub(crate) use account::{decode_modern_account, with_account};
pub(crate) use group_metadata::{
    GroupValue, MemberValue, decode_group_value, decode_group_with_account, encode_group_value, group_key,
    lacks_account,
};
use odradek_coordinator::{MalformedRecord, RecordReader};
pub(crate) use offset_commit::{CommittedOffset, decode_offset_value, encode_offset_value, offset_key};
use thiserror::Error;

/// Maximum length of a string in a key: the length is an int16.
pub(crate) const MAX_KEY_TEXT: usize = i16::MAX as usize;

/// Why a record of the journal cannot be read.
#[derive(Debug, Error, Clone, PartialEq, Eq)]
pub enum RecordError {
    /// The bytes end too early, or contain an invalid length or string.
    #[error(transparent)]
    Malformed(#[from] MalformedRecord),
    /// The value's version is newer than this program supports.
    #[error("{what} has version {version}; supported versions are 0 to {newest}")]
    Version {
        /// The kind of record.
        what: &'static str,
        /// Version of the record.
        version: i16,
        /// The newest supported version.
        newest: i16,
    },
    /// The key's type is unknown, e.g. that of another group protocol.
    #[error("unknown record type {0} in a group journal")]
    UnknownType(i16),
}

/// A decoded key.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum RecordKey {
    /// Types 0 and 1.
    Offset { group: Arc<str>, topic: Arc<str>, partition: i32 },
    /// Type 2.
    Group { group: Arc<str> },
}

impl RecordKey {
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, RecordError> {
        let mut reader = RecordReader::new("record key", bytes);
        match reader.i16()? {
            0 | 1 => Ok(Self::Offset {
                group: Arc::from(reader.text(false)?),
                topic: Arc::from(reader.text(false)?),
                partition: reader.i32()?,
            }),
            2 => Ok(Self::Group { group: Arc::from(reader.text(false)?) }),
            other => Err(RecordError::UnknownType(other)),
        }
    }
}

/// Reads and checks a value's version.
fn version(reader: &mut RecordReader<'_>, what: &'static str, newest: i16) -> Result<i16, RecordError> {
    let version = reader.i16()?;
    if (0..=newest).contains(&version) { Ok(version) } else { Err(RecordError::Version { what, version, newest }) }
}

#[cfg(test)]
mod tests;
