// SPDX-License-Identifier: Apache-2.0
//! The changes that make up an append to the coordinator's log, with the size and the record of each change.

use std::sync::Arc;

use bytes::Bytes;
use odradek_coordinator::JournalRecord;

use crate::records::{CommittedOffset, encode_offset_value, group_key, offset_key};

/// A new value for one key of the journal.
#[derive(Clone, Debug)]
pub(super) enum JournalChange {
    Offset { group: Arc<str>, topic: Arc<str>, partition: i32, value: Option<CommittedOffset> },
    Group { group: Arc<str>, value: Option<Bytes> },
    // The group keeps the state itself.
    ModernGroup(JournalRecord),
}

impl JournalChange {
    pub(super) fn approximate_bytes(&self) -> usize {
        match self {
            Self::Offset { group, topic, value, .. } => {
                group.len() + topic.len() + 70 + value.as_ref().map_or(0, |value| value.metadata.len())
            }
            Self::Group { group, value } => group.len() + 40 + value.as_ref().map_or(0, Bytes::len),
            Self::ModernGroup(record) => record.size(),
        }
    }

    pub(super) fn record(&self) -> JournalRecord {
        match self {
            Self::Offset { group, topic, partition, value } => JournalRecord {
                key: offset_key(group, topic, *partition),
                value: value.as_ref().map(encode_offset_value),
            },
            Self::Group { group, value } => JournalRecord { key: group_key(group), value: value.clone() },
            Self::ModernGroup(record) => record.clone(),
        }
    }
}
