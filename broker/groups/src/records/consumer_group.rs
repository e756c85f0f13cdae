// SPDX-License-Identifier: Apache-2.0
//! Record types 3, 5 to 8 and 16: a consumer group (`ConsumerGroupMetadataKey` and the following). All values have the
//! flexible version 0.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use odradek_coordinator_runtime::{JournalRecord, MalformedRecord, RecordReader, RecordWriter};
use odradek_model::{Timestamp, TopicId, TopicIdPartition};
use uuid::Uuid;

use super::{RecordError, version};
use crate::messages::Protocol;
use crate::partitions::Partitions;
use crate::subscription::Subscription;

const WHAT: &str = "consumer group value";
const GROUP_EPOCH: i16 = 3;
const MEMBER: i16 = 5;
const TARGET_EPOCH: i16 = 6;
const TARGET: i16 = 7;
const CURRENT: i16 = 8;
const REGEX: i16 = 16;

/// A record without the name of its group. The strings are member ids, or the regex. `None` is a tombstone.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum ConsumerRecord {
    GroupEpoch(Option<GroupEpoch>),
    Member(Arc<str>, Option<Arc<MemberMetadata>>),
    TargetEpoch(Option<TargetEpoch>),
    Target(Arc<str>, Option<Partitions>),
    Current(Arc<str>, Option<Arc<CurrentAssignment>>),
    Regex(Arc<str>, Option<ResolvedRegex>),
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(crate) struct GroupEpoch {
    pub(crate) epoch: i32,
    /// Of the topics from which the target assignment was computed.
    pub(crate) metadata_hash: i64,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(crate) struct TargetEpoch {
    pub(crate) epoch: i32,
    /// When the target was computed, or the last member left.
    pub(crate) timestamp: Timestamp,
}

#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(crate) struct MemberMetadata {
    pub(crate) instance_id: Option<Arc<str>>,
    pub(crate) rack_id: Option<Arc<str>>,
    pub(crate) client_id: Arc<str>,
    pub(crate) client_host: Arc<str>,
    pub(crate) topic_names: Arc<Subscription>,
    /// Never empty.
    pub(crate) topic_regex: Option<Arc<str>>,
    pub(crate) rebalance_timeout_ms: i32,
    pub(crate) assignor: Option<Arc<str>>,
    pub(crate) classic: Option<ClassicMetadata>,
}

/// What a member with the classic protocol has sent in its last JoinGroup.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ClassicMetadata {
    pub(crate) session_timeout_ms: i32,
    pub(crate) protocols: Vec<Protocol>,
}

/// The numbers are stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum MemberState {
    /// Has the target of its epoch.
    Stable = 0,
    /// Has to revoke partitions before it gets the next epoch.
    Unrevoked = 1,
    /// Waits for partitions that other members still own.
    Unreleased = 2,
    /// Written by a newer program.
    Unknown = 127,
}

/// Partitions in ascending order, each with the member epoch in which it was assigned (KIP-1251).
pub(crate) type AssignedPartitions = Vec<(TopicIdPartition, i32)>;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct CurrentAssignment {
    pub(crate) epoch: i32,
    pub(crate) previous_epoch: i32,
    pub(crate) state: MemberState,
    pub(crate) assigned: AssignedPartitions,
    pub(crate) revoking: AssignedPartitions,
}

impl CurrentAssignment {
    /// The partitions that the member may go on using.
    pub(crate) fn assignment(&self) -> Partitions {
        self.assigned.iter().map(|(partition, _)| *partition).collect()
    }

    /// The partitions that no other member may get.
    pub(crate) fn owned(&self) -> impl Iterator<Item = TopicIdPartition> {
        self.assigned.iter().chain(&self.revoking).map(|(partition, _)| *partition)
    }

    /// `None` unless the member owns the partition.
    pub(crate) fn assignment_epoch(&self, partition: TopicIdPartition) -> Option<i32> {
        [&self.assigned, &self.revoking]
            .into_iter()
            .find_map(|list| Some(list[list.binary_search_by_key(&partition, |(key, _)| *key).ok()?].1))
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ResolvedRegex {
    pub(crate) topics: Arc<Subscription>,
    pub(crate) timestamp: Timestamp,
}

impl ConsumerRecord {
    pub(crate) fn into_tombstone(self) -> Self {
        match self {
            Self::GroupEpoch(_) => Self::GroupEpoch(None),
            Self::Member(id, _) => Self::Member(id, None),
            Self::TargetEpoch(_) => Self::TargetEpoch(None),
            Self::Target(id, _) => Self::Target(id, None),
            Self::Current(id, _) => Self::Current(id, None),
            Self::Regex(regex, _) => Self::Regex(regex, None),
        }
    }

    pub(crate) fn encode(&self, group: &str) -> JournalRecord {
        let (record_type, name, value) = match self {
            Self::GroupEpoch(value) => {
                (GROUP_EPOCH, None, encode(value.map(|value| (value.epoch, value.metadata_hash)), write_epoch))
            }
            Self::Member(id, value) => (MEMBER, Some(id), encode(value.as_deref(), write_member)),
            Self::TargetEpoch(value) => {
                (TARGET_EPOCH, None, encode(value.map(|value| (value.epoch, value.timestamp)), write_epoch))
            }
            Self::Target(id, value) => (TARGET, Some(id), encode(value.as_ref(), write_target)),
            Self::Current(id, value) => (CURRENT, Some(id), encode(value.as_deref(), write_current)),
            Self::Regex(regex, value) => (REGEX, Some(regex), encode(value.as_ref(), write_regex)),
        };
        let mut key = RecordWriter::default();
        key.i16(record_type);
        key.plain_text(group);
        if let Some(name) = name {
            key.plain_text(name);
        }
        JournalRecord { key: key.finish(), value }
    }

    /// Returns the group and its record; `None` for other types of records.
    pub(crate) fn decode<'a>(key: &'a [u8], value: Option<&[u8]>) -> Result<Option<(&'a str, Self)>, RecordError> {
        let mut key = RecordReader::new("record key", key);
        let record_type = key.i16()?;
        if ![GROUP_EPOCH, MEMBER, TARGET_EPOCH, TARGET, CURRENT, REGEX].contains(&record_type) {
            return Ok(None);
        }
        let group = key.text(false)?;
        let mut name = || key.text(false).map(Arc::from);
        let record = match record_type {
            GROUP_EPOCH => Self::GroupEpoch(
                decode(value, read_epoch)?.map(|(epoch, metadata_hash)| GroupEpoch { epoch, metadata_hash }),
            ),
            MEMBER => Self::Member(name()?, decode(value, read_member)?.map(Arc::new)),
            TARGET_EPOCH => {
                Self::TargetEpoch(decode(value, read_epoch)?.map(|(epoch, timestamp)| TargetEpoch { epoch, timestamp }))
            }
            TARGET => Self::Target(name()?, decode(value, read_target)?),
            CURRENT => Self::Current(name()?, decode(value, read_current)?.map(Arc::new)),
            _ => Self::Regex(name()?, decode(value, read_regex)?),
        };
        Ok(Some((group, record)))
    }
}

fn encode<T>(value: Option<T>, write: impl FnOnce(&mut RecordWriter, T)) -> Option<Bytes> {
    let (value, mut writer) = (value?, RecordWriter::default());
    writer.i16(0);
    write(&mut writer, value);
    Some(writer.finish())
}

type Read<T> = Result<T, MalformedRecord>;

fn decode<T>(value: Option<&[u8]>, read: fn(&mut RecordReader<'_>) -> Read<T>) -> Result<Option<T>, RecordError> {
    let Some(bytes) = value else { return Ok(None) };
    let mut reader = RecordReader::new(WHAT, bytes);
    version(&mut reader, WHAT, 0)?;
    Ok(Some(read(&mut reader)?))
}

fn write_no_tags(writer: &mut RecordWriter) {
    writer.unsigned_varint(0);
}

fn skip_tags(reader: &mut RecordReader<'_>) -> Read<()> {
    reader.tags(|_, _| Ok(()))
}

/// Ends a struct whose only tagged field has the tag 0.
fn write_first_tag<T>(writer: &mut RecordWriter, value: Option<T>, write: impl FnOnce(&mut RecordWriter, T)) {
    let Some(value) = value else { return write_no_tags(writer) };
    let mut field = RecordWriter::default();
    write(&mut field, value);
    let field = field.finish();
    for number in [1, 0, u32::try_from(field.len()).expect("records are far below 4 GiB")] {
        writer.unsigned_varint(number);
    }
    writer.raw(&field);
}

fn read_first_tag<'a, T>(reader: &mut RecordReader<'a>, read: fn(&mut RecordReader<'a>) -> Read<T>) -> Read<Option<T>> {
    let mut value = None;
    reader.tags(|tag, field| {
        if tag == 0 {
            value = Some(read(field)?);
        }
        Ok(())
    })?;
    Ok(value)
}

fn write_nullable_text(writer: &mut RecordWriter, text: Option<&str>) {
    match text {
        Some(text) => writer.compact_text(text),
        None => writer.unsigned_varint(0),
    }
}

fn write_numbers(writer: &mut RecordWriter, numbers: impl ExactSizeIterator<Item = i32>) {
    writer.compact_count(numbers.len());
    numbers.for_each(|number| writer.i32(number));
}

fn read_numbers(reader: &mut RecordReader<'_>) -> Read<Vec<i32>> {
    (0..reader.nullable_count(true)?.unwrap_or(0)).map(|_| reader.i32()).collect()
}

fn write_topics(writer: &mut RecordWriter, topics: &Subscription) {
    writer.compact_count(topics.len());
    topics.iter().for_each(|topic| writer.compact_text(topic));
}

fn read_topics(reader: &mut RecordReader<'_>) -> Read<Arc<Subscription>> {
    let names = (0..reader.count(true)?).map(|_| reader.text(true)).collect::<Read<BTreeSet<_>>>()?;
    Ok(Arc::new(Subscription::new(names)))
}

fn write_epoch(writer: &mut RecordWriter, (epoch, tagged): (i32, i64)) {
    writer.i32(epoch);
    write_first_tag(writer, (tagged != 0).then_some(tagged), RecordWriter::i64);
}

fn read_epoch(reader: &mut RecordReader<'_>) -> Read<(i32, i64)> {
    Ok((reader.i32()?, read_first_tag(reader, RecordReader::i64)?.unwrap_or(0)))
}

fn write_member(writer: &mut RecordWriter, member: &MemberMetadata) {
    write_nullable_text(writer, member.instance_id.as_deref());
    write_nullable_text(writer, member.rack_id.as_deref());
    writer.compact_text(&member.client_id);
    writer.compact_text(&member.client_host);
    write_topics(writer, &member.topic_names);
    write_nullable_text(writer, member.topic_regex.as_deref());
    writer.i32(member.rebalance_timeout_ms);
    write_nullable_text(writer, member.assignor.as_deref());
    write_first_tag(writer, member.classic.as_ref(), |writer, classic| {
        // The struct is not null.
        writer.i8(1);
        writer.i32(classic.session_timeout_ms);
        writer.compact_count(classic.protocols.len());
        for protocol in &classic.protocols {
            writer.compact_text(&protocol.name);
            writer.compact_count(protocol.metadata.len());
            writer.raw(&protocol.metadata);
            write_no_tags(writer);
        }
        write_no_tags(writer);
    });
}

fn read_member(reader: &mut RecordReader<'_>) -> Read<MemberMetadata> {
    Ok(MemberMetadata {
        instance_id: reader.nullable_text(true)?.map(Arc::from),
        rack_id: reader.nullable_text(true)?.map(Arc::from),
        client_id: Arc::from(reader.text(true)?),
        client_host: Arc::from(reader.text(true)?),
        topic_names: read_topics(reader)?,
        topic_regex: reader.nullable_text(true)?.filter(|regex| !regex.is_empty()).map(Arc::from),
        rebalance_timeout_ms: reader.i32()?,
        assignor: reader.nullable_text(true)?.map(Arc::from),
        classic: read_first_tag(reader, read_classic)?.flatten(),
    })
}

fn read_classic(reader: &mut RecordReader<'_>) -> Read<Option<ClassicMetadata>> {
    if reader.i8()? <= 0 {
        return Ok(None);
    }
    let (session_timeout_ms, mut protocols) = (reader.i32()?, Vec::new());
    for _ in 0..reader.count(true)? {
        protocols.push(Protocol { name: Arc::from(reader.text(true)?), metadata: reader.byte_string(true)? });
        skip_tags(reader)?;
    }
    skip_tags(reader)?;
    Ok(Some(ClassicMetadata { session_timeout_ms, protocols }))
}

fn write_target(writer: &mut RecordWriter, target: &Partitions) {
    let topics: Vec<_> = target.by_topic().collect();
    writer.compact_count(topics.len());
    for (topic, partitions) in topics {
        writer.raw(topic.0.as_bytes());
        write_numbers(writer, partitions.into_iter());
        write_no_tags(writer);
    }
    write_no_tags(writer);
}

fn read_target(reader: &mut RecordReader<'_>) -> Read<Partitions> {
    let mut partitions = Vec::new();
    for _ in 0..reader.count(true)? {
        partitions.extend(read_partitions_of_topic(reader)?);
        skip_tags(reader)?;
    }
    skip_tags(reader)?;
    Ok(partitions.into_iter().collect())
}

fn read_partitions_of_topic(reader: &mut RecordReader<'_>) -> Read<impl Iterator<Item = TopicIdPartition> + use<>> {
    let topic = TopicId(Uuid::from_bytes(reader.uuid()?));
    Ok(read_numbers(reader)?.into_iter().map(move |partition| TopicIdPartition { topic, partition }))
}

fn write_current(writer: &mut RecordWriter, current: &CurrentAssignment) {
    writer.i32(current.epoch);
    writer.i32(current.previous_epoch);
    writer.i8(current.state as i8);
    for list in [&current.assigned, &current.revoking] {
        let topics = || list.chunk_by(|(one, _), (other, _)| one.topic == other.topic);
        writer.compact_count(topics().count());
        for partitions in topics() {
            writer.raw(partitions[0].0.topic.0.as_bytes());
            write_numbers(writer, partitions.iter().map(|(one, _)| one.partition));
            write_first_tag(writer, Some(partitions.iter().map(|(_, epoch)| *epoch)), write_numbers);
        }
    }
    write_no_tags(writer);
}

fn read_current(reader: &mut RecordReader<'_>) -> Read<CurrentAssignment> {
    let (epoch, previous_epoch) = (reader.i32()?, reader.i32()?);
    let state = match reader.i8()? {
        0 => MemberState::Stable,
        1 => MemberState::Unrevoked,
        2 => MemberState::Unreleased,
        _ => MemberState::Unknown,
    };
    let (mut assigned, mut revoking) = (Vec::new(), Vec::new());
    for list in [&mut assigned, &mut revoking] {
        for _ in 0..reader.count(true)? {
            let partitions = read_partitions_of_topic(reader)?;
            // Records from before KIP-1251 have no epochs.
            let epochs = read_first_tag(reader, read_numbers)?.unwrap_or_default();
            list.extend(partitions.zip(epochs.into_iter().chain(std::iter::repeat(epoch.max(0)))));
        }
        list.sort_unstable();
        list.dedup_by_key(|(partition, _)| *partition);
    }
    skip_tags(reader)?;
    Ok(CurrentAssignment { epoch, previous_epoch, state, assigned, revoking })
}

fn write_regex(writer: &mut RecordWriter, resolved: &ResolvedRegex) {
    write_topics(writer, &resolved.topics);
    // The version of Kafka's metadata image. It is not needed, since each regex is resolved again after a load.
    writer.i64(0);
    writer.i64(resolved.timestamp);
    write_no_tags(writer);
}

fn read_regex(reader: &mut RecordReader<'_>) -> Read<ResolvedRegex> {
    let (topics, _version, timestamp) = (read_topics(reader)?, reader.i64()?, reader.i64()?);
    skip_tags(reader)?;
    Ok(ResolvedRegex { topics, timestamp })
}
