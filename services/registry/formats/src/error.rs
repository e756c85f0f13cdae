// SPDX-License-Identifier: Apache-2.0
//! The reasons for which a schema or a value is rejected.

/// The bytes of a message. Messages quote their input, and a terminal shows about this much.
const MAX_MESSAGE_BYTES: usize = 2000;

/// Why a schema or a value is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The input breaks a rule of its format, or a value does not match its schema.
    #[error("{0}")]
    Invalid(String),
    /// A text is too long, or a schema has too many dependencies.
    #[error("{0}")]
    TooLarge(String),
    /// The input is nested too deeply, in its text or through references.
    #[error("the input is nested too deeply")]
    TooDeep,
    /// The steps of the budget are spent. The same call may succeed with a larger budget.
    #[error("the input is too complex: processing it takes too much time or memory")]
    TooComplex,
}

impl Error {
    /// [`Error::Invalid`] with a message of bounded length.
    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::Invalid(shorten(message.into()))
    }
}

/// Cuts a message that is too long for a person.
pub(crate) fn shorten(message: String) -> String {
    if message.len() <= MAX_MESSAGE_BYTES {
        return message;
    }
    format!("{}...", &message[..message.floor_char_boundary(MAX_MESSAGE_BYTES - "...".len())])
}
