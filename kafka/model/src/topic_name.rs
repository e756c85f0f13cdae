// SPDX-License-Identifier: Apache-2.0
//! Topic names and their validation.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

use thiserror::Error;

use crate::audit_topic::AUDIT_TOPIC;
use crate::coordinator_kind::MANAGED_TOPICS;

/// Maximum length of a topic name (`org.apache.kafka.common.internals.Topic`). With the suffixes `-<partition>`,
/// `.<32 hex digits>` and `-delete`, the directory name has at most 255 bytes.
pub const MAX_TOPIC_NAME_LENGTH: usize = 249;
/// Kafka's name for the metadata log, whose only partition is 0. No topic has this name.
pub const METADATA_TOPIC: &str = "__cluster_metadata";

/// A valid topic name: 1 to 249 characters of `[a-zA-Z0-9._-]`, but not `.` or `..`. Cheap to clone.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct TopicName(Arc<str>);

/// Why a topic name is invalid.
#[derive(Debug, Error, PartialEq, Eq)]
pub enum TopicNameError {
    /// The name is empty.
    #[error("a topic name must not be empty")]
    Empty,
    /// The name is `.` or `..`.
    #[error("a topic name must not be \".\" or \"..\"")]
    Dots,
    /// The name is longer than [`MAX_TOPIC_NAME_LENGTH`].
    #[error("topic name has {0} characters, the maximum is {MAX_TOPIC_NAME_LENGTH}")]
    TooLong(usize),
    /// The name has another character than `[a-zA-Z0-9._-]`.
    #[error("topic name {0:?} has characters other than ASCII letters, digits, '.', '_' and '-'")]
    Character(String),
}

impl TopicName {
    /// Validates a topic name.
    ///
    /// # Errors
    /// Fails if the name is empty, too long, `.` or `..`, or if it contains anything but ASCII letters, digits, `.`,
    /// `_` and `-`.
    pub fn new(text: &str) -> Result<Self, TopicNameError> {
        if text.is_empty() {
            return Err(TopicNameError::Empty);
        }
        if text == "." || text == ".." {
            return Err(TopicNameError::Dots);
        }
        if text.len() > MAX_TOPIC_NAME_LENGTH {
            return Err(TopicNameError::TooLong(text.len()));
        }
        if !text.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'_' | b'-')) {
            return Err(TopicNameError::Character(text.to_owned()));
        }
        Ok(Self(Arc::from(text)))
    }

    /// The name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether this is one of Kafka's internal topics, to which clients cannot write.
    pub fn is_internal(&self) -> bool {
        MANAGED_TOPICS.contains(&self.as_str())
    }

    /// Whether the brokers create this topic, and decide its partitions and replicas: an internal topic or the audit topic.
    pub fn belongs_to_brokers(&self) -> bool {
        self.is_internal() || self.as_str() == AUDIT_TOPIC
    }

    /// The name with `_` instead of `.`. It must be unique, since metric names cannot distinguish the two.
    pub fn collision_form(&self) -> String {
        self.0.replace('.', "_")
    }
}

impl Deref for TopicName {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

impl AsRef<str> for TopicName {
    fn as_ref(&self) -> &str {
        &self.0
    }
}

impl std::borrow::Borrow<str> for TopicName {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for TopicName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_validated_as_in_kafka() {
        for good in ["a", "A.b_c-9", "...", &"x".repeat(249)] {
            assert_eq!(TopicName::new(good).map(|n| n.to_string()), Ok(good.to_owned()));
        }
        assert_eq!(TopicName::new(""), Err(TopicNameError::Empty));
        assert_eq!(TopicName::new(".."), Err(TopicNameError::Dots));
        assert_eq!(TopicName::new(&"x".repeat(250)), Err(TopicNameError::TooLong(250)));
        for bad in ["a b", "a/b", "ä", "a\0"] {
            assert_eq!(TopicName::new(bad), Err(TopicNameError::Character(bad.to_owned())));
        }
    }

    #[test]
    fn dots_and_underscores_collide() {
        let form = |text| TopicName::new(text).map(|n| n.collision_form());
        assert_eq!(form("a.b"), form("a_b"));
        assert_ne!(form("a-b"), form("a_b"));
    }
}
