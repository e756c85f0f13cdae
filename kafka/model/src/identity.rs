// SPDX-License-Identifier: Apache-2.0
//! Ids of brokers, clusters, directories, topics and partitions.

use std::fmt;
use std::sync::Arc;

use base64::Engine as _;
use base64::alphabet::URL_SAFE;
use base64::engine::general_purpose::{GeneralPurpose, NO_PAD};
use thiserror::Error;
use uuid::Uuid;

use crate::TopicName;

/// Broker id: at least 0, unique in the cluster, and never reused after the broker was removed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct BrokerId(pub i32);

impl fmt::Display for BrokerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Topic id (KIP-516). A topic that is deleted and created again has a new id.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct TopicId(pub Uuid);

impl TopicId {
    /// Stands for no id in messages. No topic has it.
    pub const ZERO: Self = Self(Uuid::nil());

    /// Whether this is [`TopicId::ZERO`].
    pub fn is_zero(self) -> bool {
        self.0.is_nil()
    }
}

impl fmt::Display for TopicId {
    /// Kafka's text form: URL-safe base64 without padding (`org.apache.kafka.common.Uuid`).
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&BASE64_URL.encode(self.0.as_bytes()))
    }
}

/// Id of a data directory. A directory that was emptied or replaced has a new id (coordination.md, "Directory
/// identity").
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct DirectoryId(pub Uuid);

impl fmt::Display for DirectoryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&BASE64_URL.encode(self.0.as_bytes()))
    }
}

/// Cluster id: 1 to 64 characters of `[A-Za-z0-9_-]`. Generated ids have 22, as in Kafka.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ClusterId(Arc<str>);

/// A text is not a valid cluster id.
#[derive(Debug, Error, PartialEq, Eq)]
#[error("cluster id {text:?} must have 1 to 64 characters of A-Z, a-z, 0-9, _ and -")]
pub struct ClusterIdError {
    text: String,
}

impl ClusterId {
    /// Validates a cluster id.
    ///
    /// # Errors
    /// Fails unless the text consists of 1 to 64 ASCII letters, digits, underscores and hyphens.
    pub fn new(text: &str) -> Result<Self, ClusterIdError> {
        let allowed = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == '-';
        if text.is_empty() || text.len() > 64 || !text.chars().all(allowed) {
            return Err(ClusterIdError { text: text.chars().take(80).collect() });
        }
        Ok(Self(Arc::from(text)))
    }

    /// A cluster id from 16 random bytes, in Kafka's format.
    pub fn from_random(bytes: [u8; 16]) -> Self {
        Self(Arc::from(BASE64_URL.encode(bytes)))
    }

    /// The id as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A partition, identified by topic name and index.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct TopicPartition {
    /// Topic name.
    pub topic: TopicName,
    /// Partition index, from 0.
    pub partition: i32,
}

impl fmt::Display for TopicPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.partition)
    }
}

/// A partition, identified by topic id and index.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct TopicIdPartition {
    /// Topic id.
    pub topic: TopicId,
    /// Partition index, from 0.
    pub partition: i32,
}

/// A partition with topic id and name. The name is for log lines.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct NamedPartition {
    /// Topic id.
    pub id: TopicId,
    /// Topic name and partition index.
    pub topic_partition: TopicPartition,
}

/// Kafka's text form of 16-byte ids. Like Java's decoder, it ignores the four unused bits of the last character.
const BASE64_URL: GeneralPurpose = GeneralPurpose::new(&URL_SAFE, NO_PAD.with_decode_allow_trailing_bits(true));

fn parse_id(text: &str) -> Option<Uuid> {
    Uuid::from_slice(&BASE64_URL.decode(text).ok()?).ok()
}

impl std::str::FromStr for TopicId {
    type Err = ();

    /// Parses Kafka's text form.
    fn from_str(text: &str) -> Result<Self, ()> {
        parse_id(text).map(Self).ok_or(())
    }
}

impl std::str::FromStr for DirectoryId {
    type Err = ();

    /// Parses Kafka's text form.
    fn from_str(text: &str) -> Result<Self, ()> {
        parse_id(text).map(Self).ok_or(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_have_kafkas_text_form_and_round_trip() {
        assert_eq!(TopicId::ZERO.to_string(), "AAAAAAAAAAAAAAAAAAAAAA");
        let id = TopicId(Uuid::from_bytes([0xff; 16]));
        assert_eq!(id.to_string(), "_____________________w");
        for seed in 0..=255u8 {
            let id =
                TopicId(Uuid::from_bytes(std::array::from_fn(|i| seed.wrapping_mul(31).wrapping_add(i as u8 * 17))));
            assert_eq!(id.to_string().parse(), Ok(id));
        }
        assert_eq!("short".parse::<TopicId>(), Err(()));
        assert_eq!("AAAAAAAAAAAAAAAAAAAAA!".parse::<TopicId>(), Err(()));
    }

    #[test]
    fn cluster_ids_are_validated() {
        assert!(ClusterId::new("abc_DEF-1").is_ok());
        for bad in ["", "a b", "ä", &"x".repeat(65)] {
            assert!(ClusterId::new(bad).is_err(), "{bad:?}");
        }
    }
}
