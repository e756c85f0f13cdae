// SPDX-License-Identifier: Apache-2.0
//! The errors of object stores.
use std::fmt::Display;
use std::ops::Range;
use std::time::Duration;

use thiserror::Error;

/// The kinds of request to a store.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Operation {
    /// The upload of an object.
    Put,
    /// A read of a range or of a whole object.
    Get,
    /// A listing of objects or of prefixes.
    List,
    /// The deletion of one or more objects.
    Delete,
    /// A copy within the store.
    Copy,
}

impl Operation {
    /// The name in lower case, for messages and the labels of metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Put => "put",
            Self::Get => "get",
            Self::List => "list",
            Self::Delete => "delete",
            Self::Copy => "copy",
        }
    }
}

/// What a caller may conclude from an error. Only `NotFound`, `TooShort` and `TooLarge` say anything about the object.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum StoreErrorKind {
    /// The bucket exists, and the store itself has reported that the object does not.
    NotFound,
    /// The object ends before the requested range does.
    TooShort,
    /// The object is larger than the caller allows.
    TooLarge,
    /// The store has rejected the credentials, or they lack a permission.
    Denied,
    /// The store is unreachable, overloaded or too slow, or its response is unusable. A retry may succeed.
    Unavailable,
    /// The bucket or the root directory is missing, or a setting or a file with credentials is wrong. A retry succeeds once
    /// a person has corrected that.
    InvalidConfig,
    /// A key, a prefix or a range is invalid, so no request was sent.
    InvalidRequest,
}

impl StoreErrorKind {
    /// A failure of this kind. The reason must not contain credentials.
    pub fn because(self, reason: impl Into<String>) -> StoreFailure {
        StoreFailure { kind: self, reason: reason.into(), status: None }
    }
}

/// The cause of a [`StoreError`], before an adapter has added the operation and the object.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[error("{reason}")]
pub struct StoreFailure {
    /// What a caller may conclude.
    pub kind: StoreErrorKind,
    /// The explanation for people.
    pub reason: String,
    /// The HTTP status, if the failure describes an error response of the store.
    pub status: Option<u16>,
}

impl StoreFailure {
    /// Adds the source to the failure of a copy, whose error otherwise names only the target.
    #[must_use]
    pub fn while_copying(self, source: impl Display, from: &str) -> Self {
        self.kind.because(format!("{} (copying from {source}/{from})", self.reason))
    }

    /// The object does not exist.
    pub fn not_found() -> Self {
        StoreErrorKind::NotFound.because("the object does not exist")
    }

    /// An object of `size` bytes does not contain the whole range.
    pub fn too_short(size: u64, range: &Range<u64>) -> Self {
        StoreErrorKind::TooShort.because(format!("the object has {size} bytes, too few for the range {range:?}"))
    }

    /// The object is larger than `max_bytes`.
    pub fn too_large(max_bytes: usize) -> Self {
        StoreErrorKind::TooLarge.because(format!("the object is larger than {max_bytes} bytes"))
    }

    /// The store has not responded in time.
    pub fn timed_out(timeout: Duration) -> Self {
        StoreErrorKind::Unavailable.because(format!("the store did not respond within {timeout:?}"))
    }

    /// Adds the operation, the URL of the store, and the key or prefix.
    pub fn during(self, operation: Operation, store: impl Display, key: &str) -> StoreError {
        // An invalid key may have any length, and the reason already quotes it.
        let key: String = key.escape_debug().take(1024).collect();
        StoreError { kind: self.kind, operation, object: format!("{store}/{key}"), reason: self.reason }
    }
}

/// A failed operation. It contains no credentials, so it may appear in logs and in the status of a resource.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[error("cannot {} {object}: {reason}", .operation.name())]
pub struct StoreError {
    /// What a caller may conclude.
    pub kind: StoreErrorKind,
    /// The operation that has failed.
    pub operation: Operation,
    /// The URL of the object or the prefix. A deletion names its first key, and a copy its target.
    pub object: String,
    /// The explanation for people, with the store's own error code and message if it has sent any.
    pub reason: String,
}
