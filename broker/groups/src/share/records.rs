// SPDX-License-Identifier: Apache-2.0
//! The records that store a share group: types 10 to 15 (`ShareGroupMemberMetadataKey` and the schemas after it). All
//! values use version 0, which is a flexible version.

use std::collections::BTreeMap;
use std::sync::Arc;

use odradek_coordinator::{JournalRecord, RecordReader, RecordWriter};
use odradek_model::{TopicId, TopicIdPartition};
use odradek_share_state::StartAt;
use uuid::Uuid;

use super::Share;
use super::table::{Entry, Step, Table, Topic, Topics};
use crate::RecordError;
use crate::consumer::records::{MemberMetadata, read_target, read_topics, write_target, write_topics};
use crate::mirror_mark::{MIRROR_TAG, MirrorMark};
use crate::modern::{CurrentAssignment, Format, GroupEpoch, MemberState, Record, TargetEpoch};
use crate::records::fields::{
    Read, decode, encode, encode_key, read_epoch, read_list, read_numbers, read_tag, skip_tags, write_epoch,
    write_list, write_no_tags, write_nullable_text, write_numbers, write_tag,
};

const MEMBER: i16 = 10;
const GROUP_EPOCH: i16 = 11;
const TARGET_EPOCH: i16 = 12;
const TARGET: i16 = 13;
const CURRENT: i16 = 14;
const TABLE: i16 = 15;
/// The field of a topic with its initial size and its entries, which Kafka does not have.
const ENTRIES_TAG: u32 = 10_000;
/// The three lists of topics in a table.
const LISTS: [Step; 3] = [Step::Initializing(StartAt::Earliest), Step::Initialized, Step::Deleting];

impl Format for Share {
    /// Only rack, client and topic names are set.
    type Member = MemberMetadata;
    type Item = TopicIdPartition;
    type OwnKey = ();
    type OwnValue = Arc<Table>;

    fn encode(record: &Record<Self>, group: &str) -> JournalRecord {
        let (record_type, name, value) = match record {
            Record::GroupEpoch(value) => (GROUP_EPOCH, None, encode(*value, write_group_epoch)),
            Record::Member(id, value) => (MEMBER, Some(id), encode(value.as_deref(), write_member)),
            Record::TargetEpoch(value) => {
                (TARGET_EPOCH, None, encode(value.map(|value| (value.epoch, value.timestamp)), write_epoch))
            }
            Record::Target(id, value) => (TARGET, Some(id), encode(value.as_ref(), write_target)),
            Record::Current(id, value) => (CURRENT, Some(id), encode(value.as_deref(), write_current)),
            Record::Own((), value) => (TABLE, None, encode(value.as_deref(), write_table)),
        };
        JournalRecord { key: encode_key(record_type, group, name.map(Arc::as_ref)), value }
    }

    fn decode<'a>(key: &'a [u8], value: Option<&[u8]>) -> Result<Option<(&'a str, Record<Self>)>, RecordError> {
        let mut key = RecordReader::new("record key", key);
        let record_type @ MEMBER..=TABLE = key.i16()? else { return Ok(None) };
        let group = key.text(false)?;
        let mut name = || key.text(false).map(Arc::from);
        let record = match record_type {
            GROUP_EPOCH => Record::GroupEpoch(decode(value, read_group_epoch)?),
            MEMBER => Record::Member(name()?, decode(value, read_member)?.map(Arc::new)),
            TARGET_EPOCH => Record::TargetEpoch(
                decode(value, read_epoch)?.map(|(epoch, timestamp)| TargetEpoch { epoch, timestamp }),
            ),
            TARGET => Record::Target(name()?, decode(value, read_target)?),
            CURRENT => Record::Current(name()?, decode(value, read_current)?.map(Arc::new)),
            _ => Record::Own((), decode(value, read_table)?),
        };
        Ok(Some((group, record)))
    }
}

fn write_group_epoch(writer: &mut RecordWriter, value: GroupEpoch) {
    writer.i32(value.epoch);
    writer.i64(value.metadata_hash);
    write_no_tags(writer);
}

fn read_group_epoch(reader: &mut RecordReader<'_>) -> Read<GroupEpoch> {
    let value = GroupEpoch { epoch: reader.i32()?, metadata_hash: reader.i64()? };
    skip_tags(reader).map(|()| value)
}

fn write_member(writer: &mut RecordWriter, member: &MemberMetadata) {
    write_nullable_text(writer, member.rack_id.as_deref());
    writer.compact_text(&member.client_id);
    writer.compact_text(&member.client_host);
    write_topics(writer, &member.topic_names);
    write_no_tags(writer);
}

fn read_member(reader: &mut RecordReader<'_>) -> Read<MemberMetadata> {
    let member = MemberMetadata {
        rack_id: reader.nullable_text(true)?.map(Arc::from),
        client_id: Arc::from(reader.text(true)?),
        client_host: Arc::from(reader.text(true)?),
        topic_names: read_topics(reader)?,
        ..MemberMetadata::default()
    };
    skip_tags(reader).map(|()| member)
}

fn write_current(writer: &mut RecordWriter, current: &CurrentAssignment<TopicIdPartition>) {
    writer.i32(current.epoch);
    writer.i32(current.previous_epoch);
    writer.i8(current.state as i8);
    write_target(writer, &current.assignment());
}

fn read_current(reader: &mut RecordReader<'_>) -> Read<CurrentAssignment<TopicIdPartition>> {
    Ok(CurrentAssignment {
        epoch: reader.i32()?,
        previous_epoch: reader.i32()?,
        state: if reader.i8()? == 0 { MemberState::Stable } else { MemberState::Unreleased },
        assigned: read_target(reader)?.iter().map(|partition| (partition, 0)).collect(),
        revoking: Vec::new(),
    })
}

fn write_table(writer: &mut RecordWriter, table: &Table) {
    for list in LISTS {
        let is_listed =
            |(_, entry): &(&i32, &Entry)| std::mem::discriminant(&entry.step) == std::mem::discriminant(&list);
        let topics = table
            .topics
            .iter()
            .map(|(id, topic)| (id, topic, topic.partitions.iter().filter(is_listed).collect::<Vec<_>>()));
        let topics: Vec<_> = topics
            .filter(|(_, topic, entries)| !entries.is_empty() || (topic.is_deleted && list == Step::Initialized))
            .collect();
        write_list(writer, &topics, |writer, (id, topic, entries)| {
            writer.raw(id.0.as_bytes());
            writer.compact_text(&topic.name);
            if list != Step::Deleting {
                write_numbers(writer, entries.iter().map(|(index, _)| **index));
            }
            write_tag(writer, ENTRIES_TAG, |writer| {
                writer.i32(topic.initial_size);
                write_list(writer, entries, |writer, (index, entry)| write_entry(writer, **index, entry));
            });
        });
    }
    let marks: Vec<_> = table.topics.iter().filter_map(|(id, topic)| Some((*id, topic.worker_mark?))).collect();
    if marks.is_empty() {
        return write_no_tags(writer);
    }
    write_tag(writer, MIRROR_TAG, |writer| {
        write_list(writer, &marks, |writer, (id, mark)| {
            writer.raw(id.0.as_bytes());
            mark.write(writer);
        });
    });
}

fn read_worker_mark(reader: &mut RecordReader<'_>) -> Read<(TopicId, Option<MirrorMark>)> {
    Ok((TopicId(Uuid::from_bytes(reader.uuid()?)), MirrorMark::read(reader)?))
}

fn write_entry(writer: &mut RecordWriter, index: i32, entry: &Entry) {
    let (kind, number) = match entry.step {
        Step::Initializing(StartAt::Earliest) | Step::Initialized | Step::Deleting => (0, 0),
        Step::Initializing(StartAt::Latest) => (1, 0),
        Step::Initializing(StartAt::Time(timestamp)) => (2, timestamp),
        Step::Initializing(StartAt::Offset(offset)) => (3, offset),
    };
    writer.i32(index);
    writer.i32(entry.epoch);
    writer.i8(kind);
    writer.i64(number);
}

/// Index, epoch and start. An unknown kind of start skips no record.
fn read_entry(reader: &mut RecordReader<'_>) -> Read<(i32, i32, StartAt)> {
    let (index, epoch) = (reader.i32()?, reader.i32()?);
    let start = match (reader.i8()?, reader.i64()?) {
        (1, _) => StartAt::Latest,
        (2, timestamp) => StartAt::Time(timestamp),
        (3, offset) => StartAt::Offset(offset),
        _ => StartAt::Earliest,
    };
    Ok((index, epoch, start))
}

fn read_table(reader: &mut RecordReader<'_>) -> Read<Arc<Table>> {
    let mut topics = Topics::new();
    for list in LISTS {
        for _ in 0..reader.count(true)? {
            let (id, name) = (TopicId(Uuid::from_bytes(reader.uuid()?)), reader.text(true)?.into());
            let indexes = if list == Step::Deleting { Vec::new() } else { read_numbers(reader)? };
            let tagged = read_tag(reader, ENTRIES_TAG, |reader| Ok((reader.i32()?, read_list(reader, read_entry)?)))?;
            let (initial_size, entries) =
                tagged.unwrap_or_else(|| (0, indexes.into_iter().map(|index| (index, 0, StartAt::Earliest)).collect()));
            let topic = topics.entry(id).or_insert(Topic {
                name,
                initial_size,
                partitions: BTreeMap::new(),
                is_deleted: entries.is_empty(),
                worker_mark: None,
            });
            for (index, epoch, start) in entries {
                let step = if matches!(list, Step::Initializing(_)) { Step::Initializing(start) } else { list };
                topic.partitions.insert(index, Entry { epoch, step });
            }
        }
    }
    for (id, mark) in read_tag(reader, MIRROR_TAG, |reader| read_list(reader, read_worker_mark))?.into_iter().flatten()
    {
        topics.entry(id).and_modify(|topic| topic.worker_mark = mark);
    }
    Ok(Table::new(topics))
}
