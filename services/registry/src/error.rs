// SPDX-License-Identifier: Apache-2.0
//! The reasons for which a request is rejected, with the error codes of Confluent's API.

/// The `error_code` of a response. Its first three digits are the HTTP status.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ErrorCode {
    /// The body is no JSON object, or a field has the wrong type.
    BadRequest = 400,
    /// The schema breaks the subject's compatibility level.
    Incompatible = 409,
    /// The request uses a part of Confluent's API that this registry does not implement.
    Unsupported = 422,
    /// The subject has no versions.
    SubjectNotFound = 40401,
    /// The subject has other versions.
    VersionNotFound,
    /// No version has this id, GUID or schema.
    SchemaNotFound,
    /// A second soft delete of a subject.
    SubjectSoftDeleted,
    /// A permanent delete of a subject before its soft delete.
    SubjectNotSoftDeleted,
    /// A second soft delete of a version.
    VersionSoftDeleted,
    /// A permanent delete of a version before its soft delete.
    VersionNotSoftDeleted,
    /// The subject has no configuration of its own.
    ConfigNotFound,
    /// The subject has no mode of its own.
    ModeNotFound,
    /// The schema cannot be parsed, or a reference cannot be resolved.
    InvalidSchema = 42201,
    /// Neither a positive number nor `latest`.
    InvalidVersion,
    /// An unknown compatibility level.
    InvalidLevel,
    /// An unknown mode.
    InvalidMode,
    /// The mode or a bound of the registry forbids the change.
    NotPermitted,
    /// Another schema refers to the version.
    Referenced,
    /// The name is not allowed.
    InvalidSubject = 42208,
    /// The request or its records exceed a bound.
    TooLarge,
    /// The rule set is malformed.
    InvalidRuleSet,
    /// The context to delete still contains versions.
    ContextNotEmpty,
    /// The topic cannot be used. A write may have taken effect.
    Store = 50001,
    /// The deadline has passed. A write may have taken effect.
    Timeout,
    /// The leader did not answer a forwarded request.
    Forwarding,
    /// No leader is known.
    NoLeader,
}

impl ErrorCode {
    /// The number in the response.
    pub fn number(self) -> u32 {
        self as u32
    }

    /// The status of the response.
    pub fn http_status(self) -> u16 {
        let number = self.number();
        (if number < 1000 { number } else { number / 100 }) as u16
    }
}

/// A refusal, as the client sees it.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    /// For programs.
    pub code: ErrorCode,
    /// For people.
    pub message: String,
}

impl Error {
    /// A refusal with this code and message.
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }
}
