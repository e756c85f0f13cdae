// SPDX-License-Identifier: Apache-2.0
//! Why an object cannot be written or read.

use odradek_records::BatchError;
use thiserror::Error;

/// The content of an object is invalid. The caller adds the object's key.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[error("{0}")]
pub struct FormatError(pub(crate) String);

impl From<BatchError> for FormatError {
    fn from(error: BatchError) -> Self {
        Self(error.to_string())
    }
}

/// Fails with `problem` unless the condition holds.
pub(crate) fn ensure(condition: bool, problem: &str) -> Result<(), FormatError> {
    if condition { Ok(()) } else { Err(FormatError(problem.to_owned())) }
}

/// A request to the bucket has failed, or its response is invalid.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum RemoteError {
    /// The store is down, slow or misconfigured. This says nothing about the object, so the caller retries.
    #[error("{0}")]
    Unavailable(String),
    /// The store has reported that the object does not exist.
    #[error("object {key} is missing from the bucket")]
    Missing {
        /// The object's key, including the cluster id.
        key: String,
    },
    /// The object exists, but its content is not what was uploaded.
    #[error("object {key} is damaged: {reason}")]
    Damaged {
        /// The object's key, including the cluster id.
        key: String,
        /// The check that has failed.
        reason: String,
    },
}
