// SPDX-License-Identifier: Apache-2.0
//! The records in a response, either as bytes in memory or as a gap that is filled when the response is sent, for
//! example from a file.

use bytes::Bytes;

/// Records in a response. Decoded records always have their bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Records {
    /// The records, not copied.
    Bytes(Bytes),
    /// External records of this size. The encoder leaves a gap, which is filled when the response is sent, for example
    /// from a file.
    External(usize),
}

impl Records {
    /// Size in bytes.
    pub fn len(&self) -> usize {
        match self {
            Self::Bytes(bytes) => bytes.len(),
            Self::External(length) => *length,
        }
    }

    /// Whether there are no records.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The bytes; `None` for external records.
    pub fn into_bytes(self) -> Option<Bytes> {
        match self {
            Self::Bytes(bytes) => Some(bytes),
            Self::External(_) => None,
        }
    }
}

impl From<Bytes> for Records {
    fn from(bytes: Bytes) -> Self {
        Self::Bytes(bytes)
    }
}
