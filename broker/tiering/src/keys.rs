// SPDX-License-Identifier: Apache-2.0
//! The keys of everything that a cluster stores in its bucket, relative to the prefix `CLUSTER_ID/`.
//!
//! Numbers have a fixed width, so a listing returns the objects of a partition by generation and then by offset.

use odradek_model::{BrokerId, ObjectName, SnapshotName, TopicId, TopicIdPartition};
use uuid::Uuid;

use crate::substitute::{SUBSTITUTE_EPOCH, is_substitute};

/// The prefix of all snapshots of the metadata.
pub const SNAPSHOT_PREFIX: &str = "snapshots/";
/// The prefix of the objects with which brokers check that the store works.
pub const PROBE_PREFIX: &str = "probes/";
/// The folder of the substitutes within a generation. It sorts after the objects.
const SUBSTITUTES: &str = "substitutes";

/// What a key in a listing stands for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ParsedKey {
    /// An object with the records of a partition.
    Object(TopicIdPartition, ObjectName),
    /// A [substitute](crate::substitute) for records of an unreadable object.
    Substitute(TopicIdPartition, ObjectName),
    /// A snapshot of the metadata.
    Snapshot(SnapshotName),
    /// The object with which a broker checks that the store works.
    Probe,
    /// A key that this version never writes.
    Unknown,
}

/// The prefix of all objects of a topic.
pub fn topic_prefix(topic: TopicId) -> String {
    format!("{:032x}/", topic.0.as_u128())
}

/// The prefix of all objects of a partition.
pub fn partition_prefix(key: TopicIdPartition) -> String {
    format!("{}{:010}/", topic_prefix(key.topic), key.partition)
}

/// The prefix of the substitutes in one generation of a partition.
pub fn substitute_prefix(key: TopicIdPartition, generation: u32) -> String {
    format!("{}{generation:010}/{SUBSTITUTES}/", partition_prefix(key))
}

/// The key of an object: `TOPIC_ID/PARTITION/GENERATION/BASE-END-EPOCH-ID-PREVIOUS`. The key of a substitute ends with
/// `substitutes/END-BASE-ID` instead, so that a listing can begin with the substitutes that end above an offset.
pub fn object_key(key: TopicIdPartition, name: &ObjectName) -> String {
    let ObjectName { generation, base, end, leader_epoch, id, previous } = name;
    if is_substitute(name) {
        return format!("{}{end:019}-{base:019}-{id:016x}", substitute_prefix(key, *generation));
    }
    let prefix = partition_prefix(key);
    format!("{prefix}{generation:010}/{base:019}-{end:019}-{leader_epoch:010}-{id:016x}-{previous:016x}")
}

/// The key of a snapshot of the metadata.
pub fn snapshot_key(name: SnapshotName) -> String {
    format!("{SNAPSHOT_PREFIX}{:020}-{:016x}", name.number, name.id)
}

/// The key of the object with which a broker checks that the store works.
pub fn probe_key(broker: BrokerId) -> String {
    format!("{PROBE_PREFIX}{:010}", broker.0)
}

/// Parses a key. Only the exact spelling that this module writes is accepted, so no two keys stand for the same object.
pub fn parse_key(key: &str) -> ParsedKey {
    parse_known_key(key).unwrap_or(ParsedKey::Unknown)
}

fn parse_known_key(text: &str) -> Option<ParsedKey> {
    let parse_id = |id| u64::from_str_radix(id, 16).ok();
    if let Some(broker) = text.strip_prefix(PROBE_PREFIX) {
        return (probe_key(BrokerId(broker.parse().ok()?)) == text).then_some(ParsedKey::Probe);
    }
    if let Some(name) = text.strip_prefix(SNAPSHOT_PREFIX) {
        let (number, id) = name.split_once('-')?;
        let name = SnapshotName { number: number.parse().ok()?, id: parse_id(id)? };
        return (snapshot_key(name) == text).then_some(ParsedKey::Snapshot(name));
    }
    // Splitting at each hyphen also rules out negative numbers.
    let mut parts = text.split(['/', '-']).peekable();
    let topic = TopicId(Uuid::try_parse(parts.next()?).ok()?);
    let key = TopicIdPartition { topic, partition: parts.next()?.parse().ok()? };
    let generation = parts.next()?.parse().ok()?;
    if parts.next_if_eq(&SUBSTITUTES).is_some() {
        let (end, base, id) = (parts.next()?.parse().ok()?, parts.next()?.parse().ok()?, parse_id(parts.next()?)?);
        let name = ObjectName { generation, base, end, leader_epoch: SUBSTITUTE_EPOCH, id, previous: 0 };
        return (is_valid_name(&name) && object_key(key, &name) == text).then_some(ParsedKey::Substitute(key, name));
    }
    let name = ObjectName {
        generation,
        base: parts.next()?.parse().ok()?,
        end: parts.next()?.parse().ok()?,
        leader_epoch: parts.next()?.parse().ok()?,
        id: parse_id(parts.next()?)?,
        previous: parse_id(parts.next()?)?,
    };
    (is_valid_name(&name) && object_key(key, &name) == text).then_some(ParsedKey::Object(key, name))
}

pub(crate) fn is_valid_name(name: &ObjectName) -> bool {
    (0..name.end).contains(&name.base) && name.leader_epoch >= 0 && name.id != 0
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::KEY;

    const NAME: ObjectName = ObjectName { generation: 1, base: 9, end: 120, leader_epoch: 4, id: 0xab, previous: 0 };

    #[test]
    fn keys_keep_their_spelling_and_sort_by_offset() {
        let expected = "00000000000000000000000000000007/0000000003/0000000001/\
                        0000000000000000009-0000000000000000120-0000000004-00000000000000ab-0000000000000000";
        assert_eq!(object_key(KEY, &NAME), expected);
        let largest =
            ObjectName { base: i64::MAX - 1, end: i64::MAX, leader_epoch: i32::MAX - 1, id: u64::MAX, ..NAME };
        let names = [NAME, ObjectName { base: 10, ..NAME }, largest, ObjectName { generation: u32::MAX, ..NAME }];
        assert!(names.map(|name| object_key(KEY, &name)).is_sorted());
        for name in names {
            assert_eq!(parse_key(&object_key(KEY, &name)), ParsedKey::Object(KEY, name));
        }
        let substitute = ObjectName { leader_epoch: SUBSTITUTE_EPOCH, ..NAME };
        assert!(object_key(KEY, &substitute) > object_key(KEY, &largest));
        assert_eq!(parse_key(&object_key(KEY, &substitute)), ParsedKey::Substitute(KEY, substitute));
        let snapshot = SnapshotName { number: u64::MAX, id: 5 };
        assert_eq!(parse_key(&snapshot_key(snapshot)), ParsedKey::Snapshot(snapshot));
        assert_eq!(parse_key(&probe_key(BrokerId(2))), ParsedKey::Probe);
    }

    #[test]
    fn other_spellings_are_unknown() {
        let key = object_key(KEY, &NAME);
        let others = [
            String::new(),
            "snapshots/1-5".to_owned(),
            "probes/é".to_owned(),
            format!("{key}-copy"),
            key.to_uppercase(),
            key.replace("/0", "/+"),
            key.replace('-', "/"),
            object_key(KEY, &ObjectName { base: -1, ..NAME }),
            object_key(KEY, &ObjectName { end: 9, ..NAME }),
        ];
        for other in others {
            assert_eq!(parse_key(&other), ParsedKey::Unknown, "{other}");
        }
    }
}
