// SPDX-License-Identifier: Apache-2.0
//! The encoding of the records.

use odradek_model::{TopicId, TopicIdPartition};
use uuid::Uuid;

use super::*;

fn id(byte: u8) -> Bytes {
    Bytes::from(vec![byte; 16])
}

fn one_of_each() -> Vec<Record> {
    let endpoint = EndpointRecord { listener: "PLAIN".into(), host: "h".into(), port: 9092, security_protocol: 0 };
    vec![
        ControllerChangeRecord {
            controller_epoch: 7,
            broker_id: 1,
            incarnation: "abc".into(),
            excluded_voters: vec!["2:x".into()],
        }
        .into(),
        ClusterRecord { cluster_id: "c".into(), deleted_topic_ids: id(4) }.into(),
        FeatureLevelRecord { level: 1 }.into(),
        RegisterBrokerRecord {
            broker_id: 1,
            broker_epoch: 5,
            incarnation: id(1),
            directory_id: id(2),
            endpoints: vec![endpoint],
            rack: Some("r".into()),
            boot_id: "b".into(),
            fenced: true,
            registered_at: Some(4),
            shutting_down_at: Some(6),
            cordoned: true,
            supported_feature_level: 2,
            version: "1.2.3".into(),
            log_dir: "/data".into(),
            max_replicas: 7,
            max_metadata_bytes: 8,
            last_unfenced_registration: Some(3),
        }
        .into(),
        TopicRecord { id: id(3), name: "t".into(), always_flushed: true, account: Some("a".into()) }.into(),
        TopicSettingRecord { topic_id: id(3), name: "retention.ms".into(), value: Some("1".into()) }.into(),
        PartitionRecord {
            topic_id: id(3),
            partition: 2,
            replicas: vec![1, 2],
            isr: vec![1],
            leader: 1,
            leader_epoch: 4,
            partition_epoch: 6,
            elr: vec![2],
            adding: vec![3],
            removing: vec![2],
            recovering: true,
            lost_logs: vec![3],
            last_known_isr: vec![LastKnownReplicaRecord {
                broker_id: 3,
                was_leader: true,
                left_at_epoch: 7,
                left_at_end: 99,
            }],
            doubted: vec![DoubtedReplicaRecord { broker_id: 2, unconfirmed_since: Some(98) }],
            unclean_epoch: Some(0),
            leader_since: Some(3),
            successors: vec![2],
            is_hand_over_required: true,
        }
        .into(),
        RemoveTopicRecord { id: id(3) }.into(),
        ProducerIdsRecord { broker_id: 1, broker_epoch: 5, next_producer_id: 1000 }.into(),
        UnregisterBrokerRecord { broker_id: 1, broker_epoch: 5 }.into(),
        BrokerChangeRecord {
            broker_id: 1,
            broker_epoch: 5,
            fenced: Some(false),
            shutting_down: true,
            cordoned: Some(true),
        }
        .into(),
        BrokerSettingRecord { broker_id: -1, name: "n".into(), value: Some("1".into()) }.into(),
        AclRecord {
            resource: 2,
            pattern: 3,
            name: "t".into(),
            principal: "User:a".into(),
            host: "*".into(),
            operation: 4,
            permission: 5,
            deleted: true,
        }
        .into(),
        ScramCredentialRecord {
            user: "u".into(),
            mechanism: 1,
            salt: "s".into(),
            stored_key: "k".into(),
            server_key: "v".into(),
            iterations: 4096,
        }
        .into(),
        RemoveScramCredentialRecord { user: "u".into(), mechanism: 2 }.into(),
        ClientQuotaRecord {
            entity: vec![QuotaEntityRecord { kind: "user".into(), name: Some("u".into()) }],
            key: "k".into(),
            value: Some(0.5),
        }
        .into(),
        GroupSettingRecord {
            group_id: "g".into(),
            name: "n".into(),
            value: Some("v".into()),
            account: Some("a".into()),
        }
        .into(),
        tiered_partition().into(),
        TieredTopicRecord { topic_id: id(3), is_enabled: true }.into(),
        DeletedTieredTopicRecord {
            topic_id: id(3),
            name: "t".into(),
            deleted_ms: Some(0),
            account: Some("a".into()),
            is_kept: true,
            kept: Some(KeptTopicRecord { replication_factor: 1, partitions: 2, highest_epoch: 3, records: id(4) }),
        }
        .into(),
        TieredClusterRecord {
            snapshots: vec![SnapshotNameRecord { number: 2, id: 3 }],
            known_through: 1,
            adopted_through: 1,
            history_settings: [].into(),
            conflict_id: 4,
            conflict_reason: 1,
            newest_unknown: Some(SnapshotNameRecord { number: 5, id: 6 }),
            is_backup_enabled: None,
        }
        .into(),
        ClusterRestoreRecord {
            stage: 2,
            plan: Some(SnapshotNameRecord { number: 2, id: 3 }),
            loaded: 4,
            cluster_id: "c".into(),
            snapshot: 5,
            recovery_point_ms: Some(6),
            loss_count: 7,
            losses: vec!["l".into()],
            newest_snapshot: 8,
            request_id: "r".into(),
            offsets_retention_minutes: Some(9),
        }
        .into(),
        TopicRestoreRecord {
            stage: 1,
            deleted: id(3),
            id: id(4),
            name: "t".into(),
            accepts_loss: true,
            messages: vec!["m".into()],
            ends: vec![5],
            uploaded_ms: vec![6],
            client: Some("c".into()),
            is_tenant: true,
            moment: Some(PastMomentRecord { topic: "o".into(), at_ms: 8, snapshot: Some(9), recovery_point_ms: 7 }),
            created_ms: 10,
            lifted_retention: Some(LiftedRetention { ms: Some(11), bytes: Some(12) }),
        }
        .into(),
        mirror().into(),
        RemoveMirrorRecord { id: id(5) }.into(),
        mirrored_topic().into(),
        MirrorSyncPointRecord { mirror_id: id(5), at_ms: 1, topic_ids: id(3) }.into(),
        RecheckMirrorsRecord { topic_id: Some(id(3)) }.into(),
    ]
}

fn mirror() -> MirrorRecord {
    MirrorRecord {
        id: id(5),
        name: "m".into(),
        revision: 1,
        bootstrap: "a:1,b:2".into(),
        tls: true,
        authentication: "plain".into(),
        credentials: id(6),
        included_topics: "*".into(),
        excluded_topics: "x".into(),
        included_groups: "g*".into(),
        excluded_groups: "gx".into(),
        reuse: "t".into(),
        bytes_per_second: Some(2),
        is_paused: true,
        source_cluster_id: Some("s".into()),
        sync_point_ms: Some(3),
        deleted_after_end: Bytes::from_static(&[7; 16]),
    }
}

fn mirrored_topic() -> MirroredTopicRecord {
    MirroredTopicRecord {
        topic_id: id(3),
        mirror_id: id(5),
        mirror_name: "m".into(),
        revision: 1,
        state: 8,
        source_cluster_id: "s".into(),
        source_topic_id: id(7),
        settings: [("n".into(), "v".into())].into(),
        earlier_settings: [("n".into(), "w".into())].into(),
        started_ms: 2,
        synced_ms: Some(3),
        ends: vec![4],
        ended_epochs: vec![5],
        failures: [(1, "Diverged".to_owned())].into(),
        may_miss_deletions: vec![2],
    }
}

fn tiered_partition() -> TieredPartitionRecord {
    let oldest = ObjectEntryRecord {
        generation: 1,
        base: 2,
        end: 3,
        leader_epoch: 4,
        id: 5,
        previous: 6,
        size: 7,
        record_bytes: 8,
        bytes_before: 9,
        max_timestamp: 10,
        created_ms: 11,
        stored_before: 12,
        span_ms: 13,
        merges: 14,
    };
    TieredPartitionRecord {
        topic_id: id(3),
        partition: 1,
        phase: 2,
        generation: 3,
        version: 4,
        log_start: 5,
        head: Some(ObjectEntryRecord { id: u64::MAX, ..oldest }),
        oldest: Some(oldest),
        end_epoch: -1,
        max_timestamp: 6,
        is_adopted: true,
    }
}

#[test]
fn a_tiered_state_keeps_every_field_of_its_record() {
    let key = TopicIdPartition { topic: TopicId(Uuid::from_bytes([3; 16])), partition: 1 };
    for phase in 1..=6 {
        let record = TieredPartitionRecord { phase, ..tiered_partition() };
        assert_eq!(TieredPartitionRecord::new(key, &record.state().expect("a known phase")), record);
    }
    assert!(TieredPartitionRecord { phase: 0, ..tiered_partition() }.state().is_err());
    assert!(TieredPartitionRecord { oldest: None, ..tiered_partition() }.state().is_err());
}

#[test]
fn every_kind_is_decoded_and_declares_its_fields() {
    for record in one_of_each() {
        let mut bytes = Vec::new();
        record.encode(&mut bytes);
        assert_eq!(bytes.len(), record.encoded_len());
        let mut rest = &bytes[..];
        // A field that is missing in the list of known fields would be decoded as unknown.
        assert_eq!(Record::decode(&mut rest), Ok(record));
        assert!(rest.is_empty());
        for cut in 0..bytes.len() {
            assert!(Record::decode(&mut &bytes[..cut]).is_err());
        }
    }
}

#[test]
fn the_encoding_does_not_change() {
    let bytes: Vec<Vec<u8>> = one_of_each()
        .iter()
        .map(|record| {
            let mut bytes = Vec::new();
            record.encode(&mut bytes);
            bytes
        })
        .collect();
    assert_eq!(bytes[0], [1, 14, 0x08, 7, 0x10, 1, 0x1a, 3, b'a', b'b', b'c', 0x22, 3, b'2', b':', b'x']);
    assert_eq!(bytes[1], [&[2, 21, 0x0a, 1, b'c', 0x12, 16][..], &[4; 16]].concat());
    assert_eq!(bytes[2], [3, 2, 0x08, 1]);
    assert_eq!(bytes[8], [10, 7, 0x08, 1, 0x10, 5, 0x18, 0xe8, 7]);
    assert_eq!(bytes[9], [5, 4, 0x08, 1, 0x10, 5]);
    assert_eq!(bytes[10], [11, 10, 0x08, 1, 0x10, 5, 0x18, 0, 0x20, 1, 0x28, 1]);
    let acl = [13, 24, 0x08, 2, 0x10, 3, 0x1a, 1, b't', 0x22, 6, b'U', b's', b'e', b'r', b':', b'a', 0x2a, 1, b'*'];
    assert_eq!(bytes[12], [&acl[..], &[0x30, 4, 0x38, 5, 0x40, 1]].concat());
    let user = [0x0a, 9, 0x0a, 4, b'u', b's', b'e', b'r', 0x12, 1, b'u'];
    let half = [0x12, 1, b'k', 0x19, 0, 0, 0, 0, 0, 0, 0xe0, 0x3f];
    assert_eq!(bytes[15], [&[22, 23][..], &user, &half].concat());
    let kinds: Vec<u8> = bytes.iter().map(|b| b[0]).collect();
    assert_eq!(
        kinds,
        [1, 2, 3, 4, 6, 9, 8, 7, 10, 5, 11, 12, 13, 20, 21, 22, 23, 24, 25, 26, 27, 28, 29, 30, 31, 32, 33, 34]
    );
}

#[test]
fn unknown_fields_survive() {
    // FeatureLevel with level 1, then unknown fields 9 (varint 300), 10 (bytes) and 11 (fixed 4).
    let unknown = [0x48, 0xac, 0x02, 0x52, 2, 1, 2, 0x5d, 1, 2, 3, 4];
    let mut bytes = vec![3, 2 + unknown.len() as u8, 0x08, 1];
    bytes.extend_from_slice(&unknown);
    let record = Record::decode(&mut &bytes[..]).expect("decodes");
    assert_eq!(record.body, RecordBody::FeatureLevel(FeatureLevelRecord { level: 1 }));
    assert_eq!(record.unknown, &unknown[..]);
    let mut again = Vec::new();
    record.encode(&mut again);
    assert_eq!(again, bytes);
}

#[test]
fn unknown_kinds_and_invalid_lengths_are_errors() {
    assert_eq!(Record::decode(&mut &[99, 0][..]), Err(RecordError::UnknownKind(99)));
    for bytes in [&[3, 0xff, 0xff, 0xff, 0xff, 0x0f][..], &[3, 3, 0x0a, 0xff, 1][..], &[][..], &[0xff; 12][..]] {
        assert!(matches!(Record::decode(&mut &bytes[..]), Err(RecordError::Malformed(_))), "{bytes:?}");
    }
}
