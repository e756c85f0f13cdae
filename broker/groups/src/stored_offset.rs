// SPDX-License-Identifier: Apache-2.0
//! Decodes committed offsets for readers of `__consumer_offsets` other than its coordinator, such as the restore of a topic.

use std::sync::Arc;

use odradek_model::{Offset, TopicId};

use crate::records::{RecordError, RecordKey, decode_offset_value};

/// A record that commits or deletes the offset of a group in one partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StoredOffset {
    /// The id of the group.
    pub group: Arc<str>,
    /// The name of the topic.
    pub topic: Arc<str>,
    /// The index of the partition.
    pub partition: i32,
    /// The offset, and the topic's id, which is zero if it is unknown. `None` for a tombstone.
    pub value: Option<(Offset, TopicId)>,
}

impl StoredOffset {
    /// Returns `None` for the records of other types.
    ///
    /// # Errors
    /// Fails if the record is malformed, or has a newer version.
    pub fn decode(key: &[u8], value: Option<&[u8]>) -> Result<Option<Self>, RecordError> {
        match RecordKey::decode(key) {
            Ok(RecordKey::Offset { group, topic, partition }) => {
                let value = value.map(decode_offset_value).transpose()?.map(|value| (value.offset, value.topic_id));
                Ok(Some(Self { group, topic, partition, value }))
            }
            Ok(RecordKey::Group { .. }) | Err(RecordError::UnknownType(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }
}
