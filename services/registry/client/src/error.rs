// SPDX-License-Identifier: Apache-2.0
//! Why a call to a registry failed.

/// Characters of a reason that each row of a list of records may repeat.
const MAX_BRIEF_CHARACTERS: usize = 200;
/// Confluent's `error_code`.
const SCHEMA_NOT_FOUND: i64 = 40403;

/// Why a call to a registry failed. The text is for users, and has no secret.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// No instance gave a usable response.
    #[error("the schema registry is not available: {0}")]
    Unavailable(String),
    /// The registry responded with an error.
    #[error("{message} (error {code} of the schema registry)")]
    Refused {
        /// The HTTP status.
        status: u16,
        /// Confluent's `error_code`, or the status if the response has none.
        code: i64,
        message: String,
    },
    /// A schema or a value is wrong, or too large.
    #[error("{0}")]
    Invalid(String),
}

impl From<odradek_registry_formats::Error> for Error {
    fn from(error: odradek_registry_formats::Error) -> Self {
        Self::Invalid(error.to_string())
    }
}

impl Error {
    /// Whether the object, or the operation, does not exist.
    pub fn is_not_found(&self) -> bool {
        matches!(self, Self::Refused { status: 404, .. })
    }

    /// Whether the registry itself has said that it has no schema with the requested id.
    pub fn is_unknown_id(&self) -> bool {
        matches!(self, Self::Refused { status: 404, code: SCHEMA_NOT_FOUND, .. })
    }

    /// Whether requests for other objects would fail too.
    pub(crate) fn affects_all_requests(&self) -> bool {
        matches!(self, Self::Unavailable(_) | Self::Refused { status: 401 | 408 | 429 | 500.., .. })
    }

    /// The same error with a text of bounded length, for a cache.
    pub(crate) fn shortened(mut self) -> Self {
        let (Self::Unavailable(text) | Self::Refused { message: text, .. } | Self::Invalid(text)) = &mut self;
        *text = text.chars().take(MAX_BRIEF_CHARACTERS).collect();
        self
    }

    pub(crate) fn brief(&self) -> String {
        self.to_string().chars().take(MAX_BRIEF_CHARACTERS).collect()
    }
}

/// Turns the status 404 into `None`.
pub(crate) fn if_found<T>(outcome: Result<T, Error>) -> Result<Option<T>, Error> {
    match outcome {
        Err(error) if error.is_not_found() => Ok(None),
        outcome => outcome.map(Some),
    }
}
