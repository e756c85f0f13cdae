// SPDX-License-Identifier: Apache-2.0
//! Compares encoded records with bytes written by hand from Kafka's schemas.

use std::sync::Arc;

use bytes::Bytes;
use odradek_model::{Account, TopicId};

use super::*;
use crate::consumer::Consumer;
use crate::consumer::records::{ClassicMetadata, MemberMetadata, ResolvedRegex};
use crate::modern::{CurrentAssignment, Format, GroupEpoch, MemberState, Record, TargetEpoch};
use crate::streams::Streams;
use crate::streams::records::StreamsMember;
use crate::{CopartitionGroup, Endpoint, InternalTopic, Subtopology, Task, TaskRole, Topology};

fn hex(text: &str) -> Vec<u8> {
    let digits: Vec<u8> = text.bytes().filter(|b| !b.is_ascii_whitespace()).collect();
    let digit = |b: u8| char::from(b).to_digit(16).expect("hex") as u8;
    digits.chunks(2).map(|pair| digit(pair[0]) << 4 | digit(pair[1])).collect()
}

#[test]
fn keys_have_kafkas_format() {
    assert_eq!(offset_key("g", "t", 3), hex("0001 0001 67 0001 74 00000003"));
    assert_eq!(group_key("g"), hex("0002 0001 67"));
    let offset = RecordKey::Offset { group: Arc::from("g"), topic: Arc::from("t"), partition: 3 };
    assert_eq!(RecordKey::decode(&hex("0001 0001 67 0001 74 00000003")), Ok(offset.clone()));
    // Type 0 is Kafka's older type of the same key.
    assert_eq!(RecordKey::decode(&hex("0000 0001 67 0001 74 00000003")), Ok(offset));
    assert_eq!(RecordKey::decode(&hex("0003 0001 67")), Err(RecordError::UnknownType(3)));
    assert!(RecordKey::decode(&hex("0001 0005 67")).is_err());
}

fn offset() -> CommittedOffset {
    CommittedOffset {
        offset: 5,
        leader_epoch: 7,
        metadata: Arc::from("m"),
        commit_timestamp: 9,
        expire_timestamp: None,
        topic_id: TopicId(uuid::Uuid::from_u128(1)),
        mirror_mark: None,
    }
}

#[test]
fn the_mark_of_a_mirror_is_a_second_tagged_field() {
    let copied = CommittedOffset { mirror_mark: Some(crate::mirror_mark::MirrorMark::COPIED), ..offset() };
    // After the topic id: tag 10,101 with 4 bytes.
    let bytes = hex(
        "0004 0000000000000005 00000007 02 6d 0000000000000009 02 00 10 00000000000000000000000000000001 f54e 04 00000001",
    );
    assert_eq!(encode_offset_value(&copied), bytes);
    assert_eq!(decode_offset_value(&bytes), Ok(copied));
}

#[test]
fn offsets_are_written_as_version_4_and_with_an_expiry_as_version_1() {
    // offset, leader epoch, compact metadata, commit time, one tagged field: tag 0, 16 bytes.
    let v4 = hex("0004 0000000000000005 00000007 02 6d 0000000000000009 01 00 10 00000000000000000000000000000001");
    assert_eq!(encode_offset_value(&offset()), v4);
    assert_eq!(decode_offset_value(&v4), Ok(offset()));
    let without_id = CommittedOffset { topic_id: TopicId::ZERO, ..offset() };
    let v4 = hex("0004 0000000000000005 00000007 02 6d 0000000000000009 00");
    assert_eq!(encode_offset_value(&without_id), v4);
    assert_eq!(decode_offset_value(&v4), Ok(without_id.clone()));
    let v1 = hex("0001 0000000000000005 0001 6d 0000000000000009 000000000000000a");
    let expiring = CommittedOffset { expire_timestamp: Some(10), leader_epoch: -1, ..without_id.clone() };
    assert_eq!(encode_offset_value(&expiring), v1);
    assert_eq!(decode_offset_value(&v1), Ok(expiring));
    let unknown = CommittedOffset { leader_epoch: -1, ..without_id.clone() };
    assert_eq!(decode_offset_value(&hex("0000 0000000000000005 0001 6d 0000000000000009")), Ok(unknown.clone()));
    assert_eq!(decode_offset_value(&hex("0002 0000000000000005 0001 6d 0000000000000009")), Ok(unknown));
    let v3 = hex("0003 0000000000000005 00000007 0001 6d 0000000000000009");
    assert_eq!(decode_offset_value(&v3), Ok(without_id));
    // Unknown tags are skipped, unknown versions refused.
    let tagged = hex(
        "0004 0000000000000005 00000007 02 6d 0000000000000009 02 00 10 00000000000000000000000000000001 05 02 ffff",
    );
    assert_eq!(decode_offset_value(&tagged), Ok(offset()));
    let error = RecordError::Version { what: "offset commit value", version: 5, newest: 4 };
    assert_eq!(decode_offset_value(&hex("0005")), Err(error));
}

fn group() -> GroupValue {
    GroupValue {
        protocol_type: Arc::from("consumer"),
        generation: 2,
        protocol: Some(Arc::from("range")),
        leader: Some(Arc::from("a-1")),
        state_timestamp: 9,
        members: vec![MemberValue {
            member_id: Arc::from("a-1"),
            group_instance_id: Some(Arc::from("i")),
            client_id: Arc::from("a"),
            client_host: Arc::from("/h"),
            rebalance_timeout_ms: 30,
            session_timeout_ms: 10,
            subscription: Bytes::from_static(&[1, 2]),
            assignment: Bytes::from_static(&[3]),
        }],
    }
}

#[test]
fn groups_are_written_as_version_3_and_all_versions_are_read() {
    let v3 = hex("0003 0008 636f6e73756d6572 00000002 0005 72616e6765 0003 612d31 0000000000000009 00000001
         0003 612d31 0001 69 0001 61 0002 2f68 0000001e 0000000a 00000002 0102 00000001 03");
    assert_eq!(encode_group_value(&group(), &Account::COMMON), v3);
    assert_eq!(decode_group_value(&v3), Ok(group()));
    let v4 = hex("0004 09 636f6e73756d6572 00000002 06 72616e6765 04 612d31 0000000000000009 02
         04 612d31 02 69 02 61 03 2f68 0000001e 0000000a 03 0102 02 03 00 00");
    assert_eq!(decode_group_value(&v4), Ok(group()));
    let mut older = group();
    older.members[0].group_instance_id = None;
    let v2 = hex("0002 0008 636f6e73756d6572 00000002 0005 72616e6765 0003 612d31 0000000000000009 00000001
         0003 612d31 0001 61 0002 2f68 0000001e 0000000a 00000002 0102 00000001 03");
    assert_eq!(decode_group_value(&v2), Ok(older.clone()));
    older.state_timestamp = -1;
    let v1 = hex("0001 0008 636f6e73756d6572 00000002 0005 72616e6765 0003 612d31 00000001
         0003 612d31 0001 61 0002 2f68 0000001e 0000000a 00000002 0102 00000001 03");
    assert_eq!(decode_group_value(&v1), Ok(older.clone()));
    older.members[0].rebalance_timeout_ms = -1;
    let v0 = hex("0000 0008 636f6e73756d6572 00000002 0005 72616e6765 0003 612d31 00000001
         0003 612d31 0001 61 0002 2f68 0000000a 00000002 0102 00000001 03");
    assert_eq!(decode_group_value(&v0), Ok(older));
    // An empty group: no protocol, no leader.
    let empty = GroupValue {
        protocol_type: Arc::from(""),
        generation: 0,
        protocol: None,
        leader: None,
        state_timestamp: 9,
        members: vec![],
    };
    let bytes = hex("0003 0000 00000000 ffff ffff 0000000000000009 00000000");
    assert_eq!(encode_group_value(&empty, &Account::COMMON), bytes);
    assert_eq!(decode_group_value(&bytes), Ok(empty));
}

#[test]
fn truncated_records_and_invalid_lengths_are_errors() {
    for value in [encode_offset_value(&offset()), encode_group_value(&group(), &Account::COMMON)] {
        for cut in 0..value.len() {
            assert!(decode_offset_value(&value[..cut]).is_err() || decode_group_value(&value[..cut]).is_err());
        }
    }
    let group = encode_group_value(&group(), &Account::COMMON);
    for cut in 0..group.len() {
        assert!(decode_group_value(&group[..cut]).is_err(), "{cut}");
    }
    // A count of two billion members; a compact length above 32 bits.
    assert!(decode_group_value(&hex("0003 0000 00000000 ffff ffff 0000000000000009 7fffffff")).is_err());
    assert!(decode_group_value(&hex("0004 ffffffff7f")).is_err());
    assert!(decode_offset_value(&hex("0004 0000000000000005 00000007 ffffffff0f")).is_err());
}

#[test]
fn records_of_consumer_groups_have_kafkas_format() {
    let topic = "00000000000000000000000000000001";
    let partition = odradek_model::TopicIdPartition { topic: TopicId(uuid::Uuid::from_u128(1)), partition: 2 };
    let topics = Arc::new(crate::subscription::Subscription::new(["t"].into()));
    let protocols = vec![crate::Protocol { name: "p".into(), metadata: Bytes::from_static(&[7]) }];
    let member = MemberMetadata {
        instance_id: Some("i".into()),
        client_id: "c".into(),
        topic_names: Arc::clone(&topics),
        rebalance_timeout_ms: 9,
        classic: Some(ClassicMetadata { session_timeout_ms: 8, protocols }),
        ..MemberMetadata::default()
    };
    let (assigned, revoking) = (Vec::new(), vec![(partition, 3)]);
    let current = CurrentAssignment { epoch: 5, previous_epoch: 4, state: MemberState::Unrevoked, assigned, revoking };
    let cases = [
        (
            Record::GroupEpoch(Some(GroupEpoch { epoch: 5, metadata_hash: 6 })),
            "0003 0001 67",
            "0000 00000005 01 00 08 0000000000000006",
        ),
        (
            Record::Member("m".into(), Some(member.into())),
            "0005 0001 67 0001 6d",
            "0000 0269 00 0263 01 02 0274 00 00000009 00 01 00 0c 01 00000008 02 0270 0207 00 00",
        ),
        (Record::TargetEpoch(Some(TargetEpoch { epoch: 5, timestamp: 0 })), "0006 0001 67", "0000 00000005 00"),
        (
            Record::Target("m".into(), Some([partition].into_iter().collect())),
            "0007 0001 67 0001 6d",
            &format!("0000 02 {topic} 02 00000002 00 00"),
        ),
        (
            Record::Current("m".into(), Some(current.into())),
            "0008 0001 67 0001 6d",
            &format!("0000 00000005 00000004 01 01 02 {topic} 02 00000002 01 00 05 02 00000003 00"),
        ),
        (
            Record::Own("r".into(), Some(ResolvedRegex { topics, timestamp: 6 })),
            "0010 0001 67 0001 72",
            "0000 02 0274 0000000000000000 0000000000000006 00",
        ),
    ];
    check_formats::<Consumer>(cases);
}

#[test]
fn records_of_streams_groups_have_kafkas_format() {
    let [active, standby, _] = TaskRole::ALL.map(|role| Task { role, subtopology: "0".into(), partition: 2 });
    let pairs = vec![("k".into(), "v".into())];
    let member = StreamsMember {
        client_id: "c".into(),
        rebalance_timeout_ms: 9,
        topology_epoch: 8,
        process_id: "p".into(),
        endpoint: Some(Endpoint { host: "h".into(), port: 0xfffe }),
        client_tags: pairs.clone(),
        ..StreamsMember::default()
    };
    let subtopology = Subtopology {
        id: "0".into(),
        source_topics: vec!["t".into()],
        changelog_topics: vec![InternalTopic {
            name: "c".into(),
            partitions: 0,
            replication_factor: 3,
            configs: pairs.into(),
        }],
        repartition_sink_topics: vec!["r".into()],
        repartition_source_topics: Vec::new(),
        copartition_groups: vec![CopartitionGroup { source_topics: vec![0], repartition_source_topics: Vec::new() }],
    };
    let (assigned, revoking) = (vec![(standby.clone(), 0)], vec![(active, 3)]);
    let current = CurrentAssignment { epoch: 5, previous_epoch: 4, state: MemberState::Unrevoked, assigned, revoking };
    check_formats::<Streams>([
        (
            Record::GroupEpoch(Some(GroupEpoch { epoch: 5, metadata_hash: 6 })),
            "0011 0001 67",
            "0000 00000005 0000000000000006 00",
        ),
        (
            Record::Member("m".into(), Some(member.into())),
            "0013 0001 67 0001 6d",
            "0000 00 00 0263 01 00000009 00000008 0270 01 0268 fffe 00 02 026b 0276 00 00",
        ),
        (Record::TargetEpoch(Some(TargetEpoch { epoch: 5, timestamp: 0 })), "0014 0001 67", "0000 00000005 00"),
        (
            Record::Target("m".into(), Some([standby].into_iter().collect())),
            "0015 0001 67 0001 6d",
            "0000 01 02 0230 02 00000002 00 01 00",
        ),
        (
            Record::Current("m".into(), Some(current.into())),
            "0016 0001 67 0001 6d",
            "0000 00000005 00000004 02 01 02 0230 02 00000002 00 01 02 0230 02 00000002 01 00 05 02 00000003 01 01 00",
        ),
        (
            Record::Own((), Some(Topology::new(8, vec![subtopology]).unwrap().into())),
            "0017 0001 67",
            "0000 00000008 02 0230 02 0274 01 02 0263 00000000 0003 02 026b 0276 00 00 02 0272 01 02 02 0000 01 01 00 00 00",
        ),
    ]);
}

/// Each case has a record of the group `g`, its key and its value.
fn check_formats<F: Format>(cases: [(Record<F>, &str, &str); 6]) {
    for (record, key, value) in cases {
        let (encoded, key, value) = (F::encode(&record, "g"), hex(key), hex(value));
        assert_eq!((&*encoded.key, encoded.value.as_deref()), (&*key, Some(&*value)));
        assert!((0..value.len()).all(|end| F::decode(&key, Some(&value[..end])).is_err()));
        assert_eq!(F::decode(&key, Some(&value)), Ok(Some(("g", record))));
    }
}

#[test]
fn a_classic_group_with_an_account_is_written_as_version_4() {
    let account = Account::user("al");
    let bytes = encode_group_value(&group(), &account);
    assert!(bytes.starts_with(&[0, 4]) && bytes.ends_with(&[1, 0xf4, 0x4e, 2, b'a', b'l']));
    assert_eq!(decode_group_with_account(&bytes), Ok((group(), account)));
}
