// SPDX-License-Identifier: Apache-2.0
//! Names of subjects with their contexts, and the selection of their versions.

use std::fmt;
use std::sync::Arc;

use crate::bounds::MAX_NAME_BYTES;
use crate::error::{Error, ErrorCode};

pub(crate) const DEFAULT_CONTEXT: &str = ".";

/// Has no schemas. Its mode and configuration are the defaults of all contexts.
pub(crate) const GLOBAL_CONTEXT: &str = ".__GLOBAL";

/// Kafka's limit for the name of a topic.
const MAX_TOPIC_LENGTH: usize = 249;

/// `NAME` or `:.CONTEXT:NAME`. An empty name stands for the whole context; the default value for the default context.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Subject {
    context: Arc<str>,
    name: Arc<str>,
}

impl Default for Subject {
    fn default() -> Self {
        Self::of_context(DEFAULT_CONTEXT)
    }
}

impl Subject {
    /// The subject in a request.
    ///
    /// # Errors
    /// Fails if the context and the name are too long, contain a control character, or cannot be told apart.
    pub fn parse(text: &str) -> Result<Self, Error> {
        Self::parse_in(DEFAULT_CONTEXT, text)
    }

    /// The subject in a request below `/contexts/CONTEXT`. A context in `text` takes precedence.
    ///
    /// # Errors
    /// Fails if the context and the name are too long, contain a control character, or cannot be told apart.
    pub fn parse_in(context: &str, text: &str) -> Result<Self, Error> {
        let mut subject = Self::from_stored(text);
        if !text.starts_with(":.") {
            let context = context.trim_matches(':');
            subject.context = format!(".{}", context.strip_prefix('.').unwrap_or(context)).into();
        }
        // These would be read from the log as another subject than the one whose permissions were checked.
        let is_ambiguous = subject.context.contains(':') || subject.name.starts_with(":.");
        if is_ambiguous
            || subject.context.len() + subject.name.len() > MAX_NAME_BYTES
            || subject.context.chars().chain(subject.name.chars()).any(char::is_control)
        {
            return Err(subject.invalid());
        }
        Ok(subject)
    }

    pub(crate) fn from_stored(text: &str) -> Self {
        let (context, name) = match text.strip_prefix(':').filter(|rest| rest.starts_with('.')) {
            Some(rest) => rest.split_once(':').unwrap_or((rest, "")),
            None => (DEFAULT_CONTEXT, text),
        };
        Self { context: context.into(), name: name.into() }
    }

    pub(crate) fn of_context(context: &str) -> Self {
        Self { context: context.into(), name: Arc::default() }
    }

    pub(crate) fn in_context(&self, context: &str) -> Self {
        Self { context: context.into(), name: self.name.clone() }
    }

    /// The subject that a reference or an alias of this subject means by `text`.
    pub(crate) fn qualify(&self, text: &str) -> Self {
        let other = Self::from_stored(text);
        if other.is_in_default_context() { Self { context: self.context.clone(), ..other } } else { other }
    }

    /// Begins with a dot; the default context is `.`.
    pub fn context(&self) -> &str {
        &self.context
    }

    /// The name without the context.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// `orders-value` and `orders-key` belong to the topic `orders`, other subjects to a topic of their own name. Characters
    /// that no topic has count as `_`: Protobuf's serialisers register imported files under their paths.
    pub fn topic(&self) -> String {
        let name = self.name();
        let topic = name.strip_suffix("-value").or_else(|| name.strip_suffix("-key")).unwrap_or(name);
        let legal =
            |letter: char| if letter.is_ascii_alphanumeric() || matches!(letter, '.' | '-') { letter } else { '_' };
        topic.chars().map(legal).take(MAX_TOPIC_LENGTH).collect()
    }

    /// Whether this stands for a whole context.
    pub fn is_context(&self) -> bool {
        self.name.is_empty()
    }

    /// Whether the subject belongs to the context `.`.
    pub fn is_in_default_context(&self) -> bool {
        self.context() == DEFAULT_CONTEXT
    }

    /// Refuses the names that cannot have versions, here or in Confluent's server.
    pub(crate) fn check_registrable(&self) -> Result<(), Error> {
        let is_reserved = matches!(self.name(), "" | "__GLOBAL" | "__EMPTY") || self.name.starts_with(":*:");
        if is_reserved || self.context() == GLOBAL_CONTEXT { Err(self.invalid()) } else { Ok(()) }
    }

    fn invalid(&self) -> Error {
        Error::new(
            ErrorCode::InvalidSubject,
            format!("The specified subject '{:.100}' is not valid.", self.to_string()),
        )
    }

    pub(crate) fn not_found(&self) -> Error {
        Error::new(ErrorCode::SubjectNotFound, format!("Subject '{self}' not found."))
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.is_in_default_context() {
            write!(formatter, ":{}:", self.context)?;
        }
        formatter.write_str(&self.name)
    }
}

/// A version in a path.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum VersionSelector {
    /// `latest` or `-1`.
    Latest,
    /// From 1.
    Number(i32),
}

impl VersionSelector {
    /// The version in a request.
    ///
    /// # Errors
    /// Returns [`ErrorCode::InvalidVersion`] unless the text is a positive 32-bit number, `-1` or `latest`.
    pub fn parse(text: &str) -> Result<Self, Error> {
        match text.trim().parse() {
            Ok(number @ (-1 | 1..)) => Ok(Self::of_number(number)),
            _ if text.trim().eq_ignore_ascii_case("latest") => Ok(Self::Latest),
            _ => Err(Error::new(
                ErrorCode::InvalidVersion,
                format!(
                    "The specified version '{text:.100}' is not a valid version id. \
                     Allowed values are between [1, 2^31-1] and the string \"latest\""
                ),
            )),
        }
    }

    pub(crate) fn of_number(number: i32) -> Self {
        if number == -1 { Self::Latest } else { Self::Number(number) }
    }
}

/// How a query treats soft-deleted versions.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Deleted {
    /// The default.
    Exclude,
    /// `deleted=true`.
    Include,
    /// `deletedOnly=true`.
    Only,
}

impl Deleted {
    pub(crate) fn admits(self, is_deleted: bool) -> bool {
        self == Self::Include || is_deleted == (self == Self::Only)
    }
}
