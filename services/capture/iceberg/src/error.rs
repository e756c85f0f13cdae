// SPDX-License-Identifier: Apache-2.0
//! The errors of tables and catalogs.
use odradek_objects::{StoreError, StoreErrorKind};

/// What the caller should do about an error. Repeating the call is always safe.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ErrorKind {
    /// The store or the catalog gave no usable response, so try again later. A commit may still take effect.
    Unavailable,
    /// Another writer has changed the table first, so try again later.
    Conflict,
    /// The call fails until a person has acted. The message says how.
    Stopped,
}

/// A failed operation. It contains no credentials, so it may appear in logs and in the status of a resource.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    /// What the caller should do.
    pub kind: ErrorKind,
    /// The explanation for people.
    pub message: String,
}

impl ErrorKind {
    /// An error of this kind. The message must not contain credentials.
    pub fn because(self, message: impl Into<String>) -> Error {
        Error { kind: self, message: message.into() }
    }
}

impl From<StoreError> for Error {
    fn from(error: StoreError) -> Self {
        let kind = match error.kind {
            // Another writer may have deleted a file since the table was loaded.
            StoreErrorKind::Unavailable | StoreErrorKind::NotFound => ErrorKind::Unavailable,
            _ => ErrorKind::Stopped,
        };
        kind.because(error.to_string())
    }
}
