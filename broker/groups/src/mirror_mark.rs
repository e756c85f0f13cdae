// SPDX-License-Identifier: Apache-2.0
//! Marks the offsets and share partitions that were changed while their topic was mirrored, so that a mirror never overwrites
//! the progress of a client of this cluster (docs/protocol/mirrors.md).

use std::num::NonZeroU32;

use odradek_coordinator::{ClusterMetadata, MalformedRecord, RecordReader, RecordWriter};
use odradek_model::{MirrorId, TopicId};

use crate::error::{GroupError, Refusal};

/// The tagged field of a record that contains marks. Kafka has no such field.
pub(crate) const MIRROR_TAG: u32 = 10_101;

/// Says whether the mirror or a client has made a change.
///
/// A client's mark is a hash of the source's cluster id, so it also applies to a mirror that was deleted and created again.
/// The source chooses its id, which may be long, but the hash fits into the padding of each stored offset.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct MirrorMark(NonZeroU32);

impl MirrorMark {
    /// The mirror has stored the offset.
    pub(crate) const COPIED: Self = Self(NonZeroU32::MIN);

    /// The mark for a change that a client makes now. `None` if the topic is writable.
    pub(crate) fn of_client(metadata: &dyn ClusterMetadata, topic: TopicId) -> Option<Self> {
        let source = metadata.topic_mirror(topic)?.source_cluster_id;
        // FNV-1a. The highest bit distinguishes the result from zero and from `COPIED`.
        let hash = source.bytes().fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x100_0193));
        NonZeroU32::new(hash | (1 << 31)).map(Self)
    }

    pub(crate) fn write(self, writer: &mut RecordWriter) {
        writer.i32(self.0.get().cast_signed());
    }

    pub(crate) fn read(reader: &mut RecordReader<'_>) -> Result<Option<Self>, MalformedRecord> {
        Ok(NonZeroU32::new(reader.i32()?.cast_unsigned()).map(Self))
    }
}

/// Fails unless this mirror is copying the topic, so that a request that arrives after a promotion changes nothing.
pub(crate) fn check_copying(metadata: &dyn ClusterMetadata, mirror: MirrorId, topic: TopicId) -> Result<(), Refusal> {
    if metadata.topic_mirror(topic).is_some_and(|found| found.id == mirror && found.is_copying) {
        return Ok(());
    }
    let name = metadata.topic_name(topic).map_or_else(|| topic.to_string(), str::to_owned);
    Err(Refusal::new(GroupError::InvalidRequest, format!("The mirror is not copying topic {name}.")))
}

/// The rejection of a copy for a group with members.
pub(crate) fn has_members() -> Refusal {
    Refusal::new(GroupError::NonEmptyGroup, "The group has members in this cluster.")
}

/// The rejection of a copy that would overwrite the progress of a client.
pub(crate) fn used_by_client(topic: &str) -> Refusal {
    let message = format!(
        "A client of this cluster has used the group with topic {topic}. To have the offsets copied again, delete the \
         group's offsets of that topic in this cluster."
    );
    Refusal::new(GroupError::NonEmptyGroup, message)
}
