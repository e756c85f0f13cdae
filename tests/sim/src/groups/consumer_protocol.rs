// SPDX-License-Identifier: Apache-2.0
//! The subscriptions and assignments of classic members (`ConsumerProtocol`), and the assignor of their leader.

use std::sync::Arc;

use bytes::Bytes;
use odradek_coordinator::{ClusterMetadata, MalformedRecord, RecordReader, RecordWriter};
use odradek_groups::{JoinedMember, Partitions};
use odradek_model::TopicIdPartition;

use super::topics::Topics;

const VERSION: i16 = 2;
const NO_USER_DATA: i32 = -1;

pub(super) fn encode_subscription(names: &[&str], owned: &Partitions, generation: i32, topics: &Topics) -> Bytes {
    let mut writer = RecordWriter::default();
    writer.i16(VERSION);
    writer.plain_count(names.len());
    for name in names {
        writer.plain_text(name);
    }
    writer.i32(NO_USER_DATA);
    write_partitions(&mut writer, owned, topics);
    writer.i32(generation);
    writer.finish()
}

fn decode_subscription<'a>(bytes: &'a [u8], topics: &Topics) -> Result<(Vec<&'a str>, Partitions), MalformedRecord> {
    let mut reader = RecordReader::new("subscription", bytes);
    reader.i16()?;
    let names = (0..reader.count(false)?).map(|_| reader.text(false)).collect::<Result<_, _>>()?;
    reader.i32()?;
    Ok((names, read_partitions(&mut reader, topics)?))
}

pub(super) fn decode_assignment(bytes: &[u8], topics: &Topics) -> Result<Partitions, MalformedRecord> {
    let mut reader = RecordReader::new("assignment", bytes);
    reader.i16()?;
    read_partitions(&mut reader, topics)
}

/// Round robin. A partition that another member still owns stays unassigned until the next generation (KIP-429).
pub(super) fn assign(members: &[JoinedMember], topics: &Topics) -> Vec<(Arc<str>, Bytes)> {
    let decoded = members.iter().map(|member| decode_subscription(&member.metadata, topics).expect("a subscription"));
    let (names, owned): (Vec<_>, Vec<_>) = decoded.unzip();
    let mut assigned = vec![Vec::new(); members.len()];
    for (topic, partition) in topics.partitions() {
        let subscribers = (0..members.len()).filter(|member| names[*member].contains(&topic));
        if let Some(member) = subscribers.cycle().nth(partition.partition as usize)
            && (0..members.len()).all(|other| other == member || !owned[other].contains(partition))
        {
            assigned[member].push(partition);
        }
    }
    let encode = |(member, partitions): (&JoinedMember, Vec<_>)| {
        let mut writer = RecordWriter::default();
        writer.i16(VERSION);
        write_partitions(&mut writer, &partitions.into_iter().collect(), topics);
        writer.i32(NO_USER_DATA);
        (Arc::clone(&member.member_id), writer.finish())
    };
    members.iter().zip(assigned).map(encode).collect()
}

fn write_partitions(writer: &mut RecordWriter, partitions: &Partitions, topics: &Topics) {
    writer.plain_count(partitions.by_topic().count());
    for (topic, indexes) in partitions.by_topic() {
        writer.plain_text(topics.topic_name(topic).expect("a permanent topic"));
        writer.plain_count(indexes.len());
        for index in indexes {
            writer.i32(index);
        }
    }
}

fn read_partitions(reader: &mut RecordReader<'_>, topics: &Topics) -> Result<Partitions, MalformedRecord> {
    let mut partitions = Vec::new();
    for _ in 0..reader.count(false)? {
        let (topic, _) = topics.topic(reader.text(false)?).expect("a permanent topic");
        for _ in 0..reader.count(false)? {
            partitions.push(TopicIdPartition { topic, partition: reader.i32()? });
        }
    }
    Ok(partitions.into_iter().collect())
}
