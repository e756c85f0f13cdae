// SPDX-License-Identifier: Apache-2.0
//! Builds the errors of this crate, which have the same kinds as the errors of a table.

use odradek_capture_iceberg::{Error, ErrorKind};

/// Separates a message from the part that may quote a record.
const QUOTATION: &str = ". The error was: ";

/// A failure that may end by itself.
pub(crate) fn unavailable(message: impl Into<String>) -> Error {
    ErrorKind::Unavailable.because(message)
}

/// A failure that lasts until a person acts.
pub(crate) fn stopped(message: impl Into<String>) -> Error {
    ErrorKind::Stopped.because(message)
}

/// A message that ends with a text which may contain a part of a record.
pub(crate) fn with_quotation(message: &str, quotation: &str) -> String {
    format!("{message}{QUOTATION}{quotation}")
}

/// The part of any message that accounts may see without permission to read the topic.
pub(crate) fn without_quotation(message: &str) -> String {
    message.split_once(QUOTATION).map_or(message, |(start, _)| start).to_owned()
}
