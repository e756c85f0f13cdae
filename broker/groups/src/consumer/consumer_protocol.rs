// SPDX-License-Identifier: Apache-2.0
//! The subscriptions and assignments that classic consumers embed in JoinGroup and SyncGroup (`ConsumerProtocol`).
//! Partitions that do not exist are left out.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use odradek_coordinator::{ClusterMetadata, MalformedRecord, RecordReader, RecordWriter};
use odradek_model::TopicIdPartition;

use super::heartbeat::MAX_TOPIC_NAMES;
use super::records::{ClassicMetadata, MemberMetadata};
use crate::partitions::Partitions;
use crate::subscription::Subscription;

/// Newer versions only add fields.
const NEWEST: i16 = 3;

/// The member as far as its first protocol describes it, and the partitions that it owns.
pub(super) fn decode_subscription(
    classic: ClassicMetadata,
    metadata: &dyn ClusterMetadata,
) -> Result<(MemberMetadata, Partitions), MalformedRecord> {
    let mut reader = subscription_reader(&classic);
    let (version, count) = (reader.i16()?, reader.count(false)?);
    if version < 0 || count > MAX_TOPIC_NAMES {
        return Err(reader.malformed());
    }
    let names = (0..count).map(|_| reader.text(false)).collect::<Result<BTreeSet<_>, _>>()?;
    skip_user_data(&mut reader)?;
    let owned = if version >= 1 { read_partitions(&mut reader, metadata)? } else { Partitions::default() };
    let mut rack_id = None;
    if version >= 3 {
        let _generation = reader.i32()?;
        rack_id = reader.nullable_text(false)?.filter(|rack| !rack.is_empty()).map(Arc::from);
    }
    let topic_names = Arc::new(Subscription::new(names));
    Ok((MemberMetadata { rack_id, topic_names, classic: Some(classic), ..MemberMetadata::default() }, owned))
}

/// The partitions, and whether the assignor has added user data.
pub(super) fn decode_assignment(
    bytes: &[u8],
    metadata: &dyn ClusterMetadata,
) -> Result<(Partitions, bool), MalformedRecord> {
    if bytes.is_empty() {
        return Ok((Partitions::default(), false));
    }
    let mut reader = RecordReader::new("assignment", bytes);
    let _version = reader.i16()?;
    Ok((read_partitions(&mut reader, metadata)?, skip_user_data(&mut reader)? > 0))
}

/// In the version of the member's subscription.
pub(super) fn encode_assignment(
    partitions: &Partitions,
    member: &ClassicMetadata,
    metadata: &dyn ClusterMetadata,
) -> Bytes {
    let topics: Vec<_> =
        partitions.by_topic().filter_map(|(id, indexes)| Some((metadata.topic_name(id)?, indexes))).collect();
    let mut writer = RecordWriter::default();
    writer.i16(subscription_reader(member).i16().unwrap_or(0).clamp(0, NEWEST));
    writer.plain_count(topics.len());
    for (name, indexes) in topics {
        writer.plain_text(name);
        writer.plain_count(indexes.len());
        for index in indexes {
            writer.i32(index);
        }
    }
    // No user data.
    writer.i32(-1);
    writer.finish()
}

fn subscription_reader(member: &ClassicMetadata) -> RecordReader<'_> {
    RecordReader::new("subscription", member.protocols.first().map_or(&[], |protocol| &protocol.metadata))
}

/// Returns its length.
fn skip_user_data(reader: &mut RecordReader<'_>) -> Result<usize, MalformedRecord> {
    let length = reader.nullable_count(false)?.unwrap_or(0);
    reader.take(length).map(<[u8]>::len)
}

fn read_partitions(
    reader: &mut RecordReader<'_>,
    metadata: &dyn ClusterMetadata,
) -> Result<Partitions, MalformedRecord> {
    let mut partitions = BTreeSet::new();
    for _ in 0..reader.nullable_count(false)?.unwrap_or(0) {
        let topic = metadata.topic(reader.text(false)?);
        for _ in 0..reader.count(false)? {
            let partition = reader.i32()?;
            let topic = topic.filter(|(_, count)| (0..*count).contains(&partition));
            partitions.extend(topic.map(|(topic, _)| TopicIdPartition { topic, partition }));
        }
    }
    Ok(partitions.into_iter().collect())
}
