// SPDX-License-Identifier: Apache-2.0
//! What keeps a mirror from working, in the words that its status shows.

/// The longest message in bytes. A message may quote the source, which is not trusted.
const MAX_MESSAGE_BYTES: usize = 600;

/// The kind of a problem. `MirrorProblem` in `kafka/wire` explains each of them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Reason {
    SourceUnavailable,
    AuthenticationFailed,
    NotAuthorized,
    CredentialsNeeded,
    SourceUnsupported,
    SourceChanged,
    NotListed,
    Diverged,
    MissingMarker,
    InvalidRecords,
    Blocked,
    Skipped,
    GroupsNotCopied,
    MayMissDeletions,
    RetentionUnknown,
    SourceWrittenAfterPromotion,
}

impl Reason {
    /// The reasons for which a leader stops a partition. The sync point leaves such a partition out.
    pub const FAILURES: [Self; 4] = [Self::SourceChanged, Self::Diverged, Self::MissingMarker, Self::InvalidRecords];

    /// The name in responses and in the metadata.
    pub fn name(self) -> String {
        format!("{self:?}")
    }

    /// The failure with this name, if it is one.
    pub fn failure(name: &str) -> Option<Self> {
        Self::FAILURES.into_iter().find(|reason| reason.name() == name)
    }
}

/// A reason with an explanation, which includes the next step if the problem does not pass by itself.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Problem {
    pub reason: Reason,
    message: String,
}

impl Problem {
    /// Shortens the message to 600 bytes, and replaces its control characters.
    pub fn new(reason: Reason, message: impl AsRef<str>) -> Self {
        let message = message.as_ref();
        let message = message[..message.floor_char_boundary(MAX_MESSAGE_BYTES)].replace(char::is_control, " ");
        Self { reason, message }
    }

    /// A problem after which the partition is not copied any more.
    pub fn failure(reason: Reason, cause: &str) -> Self {
        let advice =
            "The copied records stay. Delete the topic here to copy it again, or fail it over to keep it as it is";
        Self::new(reason, format!("{cause}. {advice}"))
    }

    /// The explanation.
    pub fn message(&self) -> &str {
        &self.message
    }
}
