// SPDX-License-Identifier: Apache-2.0
//! The records that store a consumer group: types 3, 5 to 8 and 16 (`ConsumerGroupMetadataKey` and the schemas after
//! it). All values use version 0, which is a flexible version.

use std::collections::BTreeSet;
use std::sync::Arc;

use odradek_coordinator::{JournalRecord, RecordReader, RecordWriter};
use odradek_model::{Timestamp, TopicId, TopicIdPartition};
use uuid::Uuid;

use super::{Consumer, CurrentAssignment};
use crate::RecordError;
use crate::messages::Protocol;
use crate::modern::{Format, GroupEpoch, MemberState, Record, TargetEpoch};
use crate::partitions::Partitions;
use crate::records::fields::{
    Read, decode, encode, encode_key, read_epoch, read_first_tag, read_numbers, skip_tags, write_epoch,
    write_first_tag, write_no_tags, write_nullable_text, write_numbers,
};
use crate::subscription::Subscription;

const GROUP_EPOCH: i16 = 3;
const MEMBER: i16 = 5;
const TARGET_EPOCH: i16 = 6;
const TARGET: i16 = 7;
const CURRENT: i16 = 8;
const REGEX: i16 = 16;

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

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ResolvedRegex {
    pub(crate) topics: Arc<Subscription>,
    pub(crate) timestamp: Timestamp,
}

impl Format for Consumer {
    type Member = MemberMetadata;
    type Item = TopicIdPartition;
    /// A regex.
    type OwnKey = Arc<str>;
    type OwnValue = ResolvedRegex;

    fn encode(record: &Record<Self>, group: &str) -> JournalRecord {
        let (record_type, name, value) = match record {
            Record::GroupEpoch(value) => {
                (GROUP_EPOCH, None, encode(value.map(|value| (value.epoch, value.metadata_hash)), write_epoch))
            }
            Record::Member(id, value) => (MEMBER, Some(id), encode(value.as_deref(), write_member)),
            Record::TargetEpoch(value) => {
                (TARGET_EPOCH, None, encode(value.map(|value| (value.epoch, value.timestamp)), write_epoch))
            }
            Record::Target(id, value) => (TARGET, Some(id), encode(value.as_ref(), write_target)),
            Record::Current(id, value) => (CURRENT, Some(id), encode(value.as_deref(), write_current)),
            Record::Own(regex, value) => (REGEX, Some(regex), encode(value.as_ref(), write_regex)),
        };
        JournalRecord { key: encode_key(record_type, group, name.map(Arc::as_ref)), value }
    }

    fn decode<'a>(key: &'a [u8], value: Option<&[u8]>) -> Result<Option<(&'a str, Record<Self>)>, RecordError> {
        let mut key = RecordReader::new("record key", key);
        let record_type = key.i16()?;
        if ![GROUP_EPOCH, MEMBER, TARGET_EPOCH, TARGET, CURRENT, REGEX].contains(&record_type) {
            return Ok(None);
        }
        let group = key.text(false)?;
        let mut name = || key.text(false).map(Arc::from);
        let record = match record_type {
            GROUP_EPOCH => Record::GroupEpoch(
                decode(value, read_epoch)?.map(|(epoch, metadata_hash)| GroupEpoch { epoch, metadata_hash }),
            ),
            MEMBER => Record::Member(name()?, decode(value, read_member)?.map(Arc::new)),
            TARGET_EPOCH => Record::TargetEpoch(
                decode(value, read_epoch)?.map(|(epoch, timestamp)| TargetEpoch { epoch, timestamp }),
            ),
            TARGET => Record::Target(name()?, decode(value, read_target)?),
            CURRENT => Record::Current(name()?, decode(value, read_current)?.map(Arc::new)),
            _ => Record::Own(name()?, decode(value, read_regex)?),
        };
        Ok(Some((group, record)))
    }
}

pub(crate) fn write_topics(writer: &mut RecordWriter, topics: &Subscription) {
    writer.compact_count(topics.len());
    topics.iter().for_each(|topic| writer.compact_text(topic));
}

pub(crate) fn read_topics(reader: &mut RecordReader<'_>) -> Read<Arc<Subscription>> {
    let names = (0..reader.count(true)?).map(|_| reader.text(true)).collect::<Read<BTreeSet<_>>>()?;
    Ok(Arc::new(Subscription::new(names)))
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

pub(crate) fn write_target(writer: &mut RecordWriter, target: &Partitions) {
    let topics: Vec<_> = target.by_topic().collect();
    writer.compact_count(topics.len());
    for (topic, partitions) in topics {
        writer.raw(topic.0.as_bytes());
        write_numbers(writer, partitions.into_iter());
        write_no_tags(writer);
    }
    write_no_tags(writer);
}

pub(crate) fn read_target(reader: &mut RecordReader<'_>) -> Read<Partitions> {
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
