// SPDX-License-Identifier: Apache-2.0
//! Builds the errors of this crate, which have the same kinds as the errors of a table.

use odradek_capture_iceberg::{Error, ErrorKind};

/// A failure that may end by itself.
pub(crate) fn unavailable(message: impl Into<String>) -> Error {
    ErrorKind::Unavailable.because(message)
}

/// A failure that lasts until a person acts.
pub(crate) fn stopped(message: impl Into<String>) -> Error {
    ErrorKind::Stopped.because(message)
}
