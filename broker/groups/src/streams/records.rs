// SPDX-License-Identifier: Apache-2.0
//! The records that store a streams group: types 17 and 19 to 23 (`StreamsGroupMetadataKey` and the schemas after it).
//! All values use version 0, which is a flexible version.

use std::sync::Arc;

use odradek_coordinator::{JournalRecord, RecordReader, RecordWriter};

use super::reconciliation::NO_EPOCH;
use super::{CurrentAssignment, Streams};
use crate::RecordError;
use crate::messages::Endpoint;
use crate::modern::{Format, GroupEpoch, MemberState, Record, TargetEpoch};
use crate::records::fields::{
    Read, decode, encode, encode_key, read_epoch, read_first_tag, read_list, read_numbers, skip_tags, write_epoch,
    write_first_tag, write_list, write_no_tags, write_nullable_text, write_numbers,
};
use crate::task::{Task, TaskRole, Tasks};
use crate::topology::{CopartitionGroup, InternalTopic, Subtopology, Topology};

const GROUP_EPOCH: i16 = 17;
const MEMBER: i16 = 19;
const TARGET_EPOCH: i16 = 20;
const TARGET: i16 = 21;
const CURRENT: i16 = 22;
const TOPOLOGY: i16 = 23;

#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(crate) struct StreamsMember {
    pub(crate) instance_id: Option<Arc<str>>,
    pub(crate) rack_id: Option<Arc<str>>,
    pub(crate) client_id: Arc<str>,
    pub(crate) client_host: Arc<str>,
    pub(crate) rebalance_timeout_ms: i32,
    pub(crate) topology_epoch: i32,
    pub(crate) process_id: Arc<str>,
    pub(crate) endpoint: Option<Endpoint>,
    /// Ordered by key.
    pub(crate) client_tags: Vec<(Arc<str>, Arc<str>)>,
}

impl Format for Streams {
    type Member = StreamsMember;
    type Item = Task;
    type OwnKey = ();
    type OwnValue = Arc<Topology>;

    fn encode(record: &Record<Self>, group: &str) -> JournalRecord {
        let (record_type, id, value) = match record {
            Record::GroupEpoch(value) => (GROUP_EPOCH, None, encode(*value, write_group_epoch)),
            Record::Member(id, value) => (MEMBER, Some(id), encode(value.as_deref(), write_member)),
            Record::TargetEpoch(value) => {
                (TARGET_EPOCH, None, encode(value.map(|value| (value.epoch, value.timestamp)), write_epoch))
            }
            Record::Target(id, value) => (TARGET, Some(id), encode(value.as_ref(), write_target)),
            Record::Current(id, value) => (CURRENT, Some(id), encode(value.as_deref(), write_current)),
            Record::Own((), value) => (TOPOLOGY, None, encode(value.as_deref(), write_topology)),
        };
        JournalRecord { key: encode_key(record_type, group, id.map(Arc::as_ref)), value }
    }

    fn decode<'a>(key: &'a [u8], value: Option<&[u8]>) -> Result<Option<(&'a str, Record<Self>)>, RecordError> {
        let mut key = RecordReader::new("record key", key);
        let record_type @ (GROUP_EPOCH | MEMBER..=TOPOLOGY) = key.i16()? else { return Ok(None) };
        let group = key.text(false)?;
        let mut id = || key.text(false).map(Arc::from);
        let record = match record_type {
            GROUP_EPOCH => Record::GroupEpoch(decode(value, read_group_epoch)?),
            MEMBER => Record::Member(id()?, decode(value, read_member)?.map(Arc::new)),
            TARGET_EPOCH => Record::TargetEpoch(
                decode(value, read_epoch)?.map(|(epoch, timestamp)| TargetEpoch { epoch, timestamp }),
            ),
            TARGET => Record::Target(id()?, decode(value, read_target)?),
            CURRENT => Record::Current(id()?, decode(value, read_current)?.map(Arc::new)),
            _ => Record::Own((), decode(value, read_topology)?.map(Arc::new)),
        };
        Ok(Some((group, record)))
    }
}

/// Returns a struct whose fields are read, after skipping its tags.
fn end<T>(value: T, reader: &mut RecordReader<'_>) -> Read<T> {
    skip_tags(reader).map(|()| value)
}

fn write_text(writer: &mut RecordWriter, text: &Arc<str>) {
    writer.compact_text(text);
}

fn read_text(reader: &mut RecordReader<'_>) -> Read<Arc<str>> {
    reader.text(true).map(Arc::from)
}

fn write_pair(writer: &mut RecordWriter, (key, value): &(Arc<str>, Arc<str>)) {
    writer.compact_text(key);
    writer.compact_text(value);
    write_no_tags(writer);
}

fn read_pair(reader: &mut RecordReader<'_>) -> Read<(Arc<str>, Arc<str>)> {
    end((read_text(reader)?, read_text(reader)?), reader)
}

/// Kafka's tags are not needed: the hash covers the number of standbys, and whether the topology is valid.
fn write_group_epoch(writer: &mut RecordWriter, value: GroupEpoch) {
    writer.i32(value.epoch);
    writer.i64(value.metadata_hash);
    write_no_tags(writer);
}

fn read_group_epoch(reader: &mut RecordReader<'_>) -> Read<GroupEpoch> {
    end(GroupEpoch { epoch: reader.i32()?, metadata_hash: reader.i64()? }, reader)
}

fn write_member(writer: &mut RecordWriter, member: &StreamsMember) {
    write_nullable_text(writer, member.instance_id.as_deref());
    write_nullable_text(writer, member.rack_id.as_deref());
    writer.compact_text(&member.client_id);
    writer.compact_text(&member.client_host);
    writer.i32(member.rebalance_timeout_ms);
    writer.i32(member.topology_epoch);
    writer.compact_text(&member.process_id);
    writer.i8(if member.endpoint.is_some() { 1 } else { -1 });
    if let Some(endpoint) = &member.endpoint {
        writer.compact_text(&endpoint.host);
        writer.i16(endpoint.port.cast_signed());
        write_no_tags(writer);
    }
    write_list(writer, &member.client_tags, write_pair);
    write_no_tags(writer);
}

fn read_member(reader: &mut RecordReader<'_>) -> Read<StreamsMember> {
    let member = StreamsMember {
        instance_id: reader.nullable_text(true)?.map(Arc::from),
        rack_id: reader.nullable_text(true)?.map(Arc::from),
        client_id: read_text(reader)?,
        client_host: read_text(reader)?,
        rebalance_timeout_ms: reader.i32()?,
        topology_epoch: reader.i32()?,
        process_id: read_text(reader)?,
        endpoint: match reader.i8()? {
            ..0 => None,
            _ => Some(end(Endpoint { host: read_text(reader)?, port: reader.i16()?.cast_unsigned() }, reader)?),
        },
        client_tags: read_list(reader, read_pair)?,
    };
    end(member, reader)
}

fn write_target(writer: &mut RecordWriter, target: &Tasks) {
    for role in TaskRole::ALL {
        write_list(writer, &target.by_subtopology(role).collect::<Vec<_>>(), |writer, (id, partitions)| {
            writer.compact_text(id);
            write_numbers(writer, partitions.iter().copied());
            write_no_tags(writer);
        });
    }
    write_no_tags(writer);
}

fn read_target(reader: &mut RecordReader<'_>) -> Read<Tasks> {
    end(read_tasks(reader, NO_EPOCH)?.into_iter().map(|(task, _)| task).collect(), reader)
}

/// The lists of the three roles. `epoch` is for active tasks without an assignment epoch.
fn read_tasks(reader: &mut RecordReader<'_>, epoch: i32) -> Read<Vec<(Task, i32)>> {
    let mut tasks = Vec::new();
    for (role, default) in TaskRole::ALL.into_iter().zip([epoch, NO_EPOCH, NO_EPOCH]) {
        for _ in 0..reader.count(true)? {
            let (id, partitions) = (read_text(reader)?, read_numbers(reader)?);
            let epochs = read_first_tag(reader, read_numbers)?.into_iter().flatten().chain(std::iter::repeat(default));
            tasks.extend(
                partitions
                    .into_iter()
                    .map(|partition| Task { role, subtopology: Arc::clone(&id), partition })
                    .zip(epochs),
            );
        }
    }
    tasks.sort_unstable();
    tasks.dedup_by(|(one, _), (other, _)| one == other);
    Ok(tasks)
}

fn write_current(writer: &mut RecordWriter, current: &CurrentAssignment) {
    writer.i32(current.epoch);
    writer.i32(current.previous_epoch);
    writer.i8((current.state as i8).saturating_add(1));
    for list in [&current.assigned, &current.revoking] {
        for role in TaskRole::ALL {
            let chunks =
                list.chunk_by(|(one, _), (other, _)| one.role == other.role && one.subtopology == other.subtopology);
            write_list(writer, &chunks.filter(|tasks| tasks[0].0.role == role).collect::<Vec<_>>(), |writer, tasks| {
                writer.compact_text(&tasks[0].0.subtopology);
                write_numbers(writer, tasks.iter().map(|(task, _)| task.partition));
                let epochs = (role == TaskRole::Active).then(|| tasks.iter().map(|(_, epoch)| *epoch));
                write_first_tag(writer, epochs, write_numbers);
            });
        }
    }
    write_no_tags(writer);
}

fn read_current(reader: &mut RecordReader<'_>) -> Read<CurrentAssignment> {
    let (epoch, previous_epoch) = (reader.i32()?, reader.i32()?);
    let state = match reader.i8()? {
        1 => MemberState::Stable,
        2 => MemberState::Unrevoked,
        3 => MemberState::Unreleased,
        _ => MemberState::Unknown,
    };
    let (assigned, revoking) = (read_tasks(reader, epoch.max(0))?, read_tasks(reader, epoch.max(0))?);
    end(CurrentAssignment { epoch, previous_epoch, state, assigned, revoking }, reader)
}

/// The empty lists are those of source patterns, which no version accepts.
fn write_topology(writer: &mut RecordWriter, topology: &Topology) {
    writer.i32(topology.epoch());
    write_list(writer, topology.subtopologies(), |writer, subtopology| {
        writer.compact_text(&subtopology.id);
        write_list(writer, &subtopology.source_topics, write_text);
        write_list(writer, &[], write_text);
        write_list(writer, &subtopology.changelog_topics, write_topic);
        write_list(writer, &subtopology.repartition_sink_topics, write_text);
        write_list(writer, &subtopology.repartition_source_topics, write_topic);
        write_list(writer, &subtopology.copartition_groups, |writer, group| {
            for indexes in [&*group.source_topics, &[], &*group.repartition_source_topics] {
                write_list(writer, indexes, |writer, index| writer.i16(*index));
            }
            write_no_tags(writer);
        });
        write_no_tags(writer);
    });
    write_no_tags(writer);
}

/// A topology that this version does not accept becomes an empty one: the other groups of the journal must still load.
fn read_topology(reader: &mut RecordReader<'_>) -> Read<Topology> {
    end(Topology::new(reader.i32()?, read_list(reader, read_subtopology)?).unwrap_or_default(), reader)
}

fn read_subtopology(reader: &mut RecordReader<'_>) -> Read<Subtopology> {
    let (id, source_topics, _patterns) =
        (read_text(reader)?, read_list(reader, read_text)?, read_list(reader, read_text)?);
    let subtopology = Subtopology {
        id,
        source_topics,
        changelog_topics: read_list(reader, read_topic)?,
        repartition_sink_topics: read_list(reader, read_text)?,
        repartition_source_topics: read_list(reader, read_topic)?,
        copartition_groups: read_list(reader, |reader| {
            let mut indexes = || read_list(reader, RecordReader::i16);
            let (source_topics, _patterns, repartition_source_topics) = (indexes()?, indexes()?, indexes()?);
            end(CopartitionGroup { source_topics, repartition_source_topics }, reader)
        })?,
    };
    end(subtopology, reader)
}

fn write_topic(writer: &mut RecordWriter, topic: &InternalTopic) {
    writer.compact_text(&topic.name);
    writer.i32(topic.partitions);
    writer.i16(topic.replication_factor);
    write_list(writer, &topic.configs, write_pair);
    write_no_tags(writer);
}

fn read_topic(reader: &mut RecordReader<'_>) -> Read<InternalTopic> {
    let (name, partitions, replication_factor) = (read_text(reader)?, reader.i32()?, reader.i16()?);
    end(InternalTopic { name, partitions, replication_factor, configs: read_list(reader, read_pair)?.into() }, reader)
}
