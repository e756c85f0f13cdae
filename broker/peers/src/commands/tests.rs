// SPDX-License-Identifier: Apache-2.0
//! Each command and each reply survives a round trip over the wire.
use odradek_wire::Message as _;
use uuid::Uuid;

use super::*;

const TOPIC: TopicId = TopicId(Uuid::from_u128(9));

fn key(partition: i32) -> TopicIdPartition {
    TopicIdPartition { topic: TOPIC, partition }
}

fn registration() -> RegisterBroker {
    RegisterBroker {
        broker_id: BrokerId(3),
        cluster_id: ClusterId::new("cluster").unwrap(),
        incarnation: Uuid::from_u128(1),
        directory_id: DirectoryId(Uuid::from_u128(2)),
        endpoints: vec![Endpoint {
            listener: "plain".into(),
            host: "c-3.ns.svc".into(),
            port: 65_535,
            security_protocol: 3,
        }],
        rack: Some("a".into()),
        boot_id: "boot".into(),
        clean_shutdown_of: Some(44),
        damaged_logs: vec![key(7)],
        supported_feature_level: 2,
        version: "1.2.3".into(),
        log_dir: "/data".into(),
        capacity: BrokerCapacity { max_replicas: 7, max_metadata_bytes: 8 },
        metadata_at_start: LogPosition { epoch: 3, end: 99 },
        metadata_seen: Some(120),
    }
}

#[test]
fn registrations_survive_a_round_trip() {
    for clean_shutdown_of in [Some(44), None] {
        let command = RegisterBroker { clean_shutdown_of, rack: None, ..registration() };
        let bytes = register_request(&command).to_bytes(0).unwrap();
        assert_eq!(decode_register_request(&RegisterBrokerRequest::decode_whole(bytes, 0).unwrap()), Ok(command));
    }
    let bad = RegisterBrokerRequest { cluster_id: "no id/".into(), ..register_request(&registration()) };
    assert_eq!(decode_register_request(&bad), Err(MalformedMessage("cluster id")));
}

#[test]
fn registration_replies_survive_a_round_trip() {
    let command = registration();
    let replies = [
        Ok(17),
        Err(RegisterBrokerError::InconsistentClusterId {
            given: command.cluster_id.clone(),
            ours: ClusterId::new("other").unwrap(),
        }),
        Err(RegisterBrokerError::InvalidEndpoints("listener x is given twice".into())),
        Err(RegisterBrokerError::InvalidBrokerId(command.broker_id)),
        Err(RegisterBrokerError::LiveSession(command.broker_id)),
        Err(RegisterBrokerError::DirectoryInUse { directory: command.directory_id, owner: BrokerId(5) }),
        Err(RegisterBrokerError::FeatureLevel { supported: 2, present: 4 }),
        Err(RegisterBrokerError::TooManyDamagedLogs(1)),
        Err(RegisterBrokerError::HandingOver),
        Err(RegisterBrokerError::Outdated),
    ];
    for reply in replies {
        let response = register_response(ControllerResponseHeader::default(), reply.clone());
        assert_eq!(decode_register_response(&command, &response), Ok(reply));
    }
    let unknown = RegisterBrokerResponse { error: 99, ..RegisterBrokerResponse::default() };
    assert_eq!(decode_register_response(&command, &unknown), Err(MalformedMessage("error number")));
}

#[test]
fn heartbeats_and_replies_survive_a_round_trip() {
    let command = Heartbeat {
        broker_id: BrokerId(3),
        broker_epoch: 44,
        metadata_end: 1234,
        wants_fence: true,
        wants_shutdown: false,
        leaderless_logs: vec![LeaderlessLog {
            key: key(7),
            leader_epoch: 5,
            log: ReplicaLog {
                end: ReplicaLogEnd { last_epoch: 4, offset: 1 << 40 },
                log_start: 3,
                high_watermark: 9,
                earlier_epochs: vec![ReplicaLogEnd { last_epoch: 2, offset: 8 }],
                former_end: Some(ReplicaLogEnd { last_epoch: 5, offset: 1 << 41 }),
                end_recovery: Some(EndRecovery::Finished),
            },
        }],
        load: Some(HeartbeatLoad { caused: vec![(BrokerId(2), 7)], min_load: 5, is_volume_full: true }),
    };
    assert_eq!(decode_heartbeat_request(&heartbeat_request(&command)), command);
    let without_load = Heartbeat { load: None, ..command.clone() };
    assert_eq!(decode_heartbeat_request(&heartbeat_request(&without_load)), without_load);
    let mut negative = heartbeat_request(&command);
    negative.load.caused[0].load = -1;
    assert_eq!(decode_heartbeat_request(&negative), without_load);
    let replies = [
        Ok(HeartbeatReply { caught_up: true, fenced: false, may_stop: false }),
        Ok(HeartbeatReply { caught_up: false, fenced: true, may_stop: false }),
        Ok(HeartbeatReply { caught_up: false, fenced: false, may_stop: true }),
        Err(StaleHeartbeat(BrokerId(3), 44)),
    ];
    for reply in replies {
        assert_eq!(
            decode_heartbeat_response(&command, &heartbeat_response(ControllerResponseHeader::default(), reply)),
            Ok(reply)
        );
    }
}

fn proposals(count: i32) -> AlterPartition {
    let proposed = |partition| ProposedPartition {
        key: key(partition),
        leader_epoch: 5,
        partition_epoch: 6,
        isr: vec![
            ProposedReplica { broker_id: BrokerId(3), broker_epoch: None },
            ProposedReplica { broker_id: BrokerId(4), broker_epoch: Some(8) },
        ],
        recovering: partition == 1,
        hand_over: [None, Some(ProposedHandOver::Complete(BrokerId(4))), Some(ProposedHandOver::Cancel)]
            [partition as usize % 3],
    };
    AlterPartition {
        broker_id: BrokerId(3),
        broker_epoch: 44,
        controller_epoch: 2,
        sequence: u64::MAX,
        partitions: (0..count).map(proposed).collect(),
    }
}

#[test]
fn isr_changes_and_replies_survive_a_round_trip() {
    let outcomes = [
        Ok(AlteredPartition {
            leader: BrokerId(3),
            leader_epoch: 5,
            partition_epoch: 7,
            isr: vec![BrokerId(3), BrokerId(4)],
            recovering: true,
        }),
        Err(AlterPartitionError::UnknownTopicId),
        Err(AlterPartitionError::UnknownPartition),
        Err(AlterPartitionError::NotController),
        Err(AlterPartitionError::FencedLeaderEpoch { given: 5, present: 9 }),
        Err(AlterPartitionError::NotLeader(BrokerId(3))),
        Err(AlterPartitionError::StalePartitionEpoch { given: 6, present: 9 }),
        Err(AlterPartitionError::IsrNotWithinReplicas),
        Err(AlterPartitionError::IsrWithoutLeader),
        Err(AlterPartitionError::RecoveringNotAlone),
        Err(AlterPartitionError::RecoveringAfterRecovered),
        Err(AlterPartitionError::IneligibleReplica(BrokerId(4))),
        Err(AlterPartitionError::NewLeaderElected),
    ];
    let command = proposals(outcomes.len() as i32);
    let bytes = alter_partition_request(&command).to_bytes(0).unwrap();
    assert_eq!(decode_alter_partition_request(&AlterPartitionRequest::decode_whole(bytes, 0).unwrap()), command);
    let reply: AlterPartitionReply = Ok((0..).map(key).zip(outcomes).collect());
    assert_eq!(
        decode_alter_partition_response(
            &command,
            &alter_partition_response(ControllerResponseHeader::default(), reply.clone())
        ),
        Ok(reply)
    );
    for error in [
        AlterPartitionRefusal::StaleBrokerEpoch(BrokerId(3), 44),
        AlterPartitionRefusal::Superseded(u64::MAX),
        AlterPartitionRefusal::TooManyPartitions(13),
    ] {
        let response = alter_partition_response(ControllerResponseHeader::default(), Err(error.clone()));
        assert_eq!(decode_alter_partition_response(&command, &response), Ok(Err(error)));
    }
}

#[test]
fn a_reply_must_name_the_requested_partitions_in_order() {
    let command = proposals(2);
    let taken = |partition| (key(partition), Err::<AlteredPartition, _>(AlterPartitionError::UnknownTopicId));
    let answer = |partitions: &[i32]| {
        let reply = Ok(partitions.iter().copied().map(taken).collect());
        decode_alter_partition_response(&command, &alter_partition_response(ControllerResponseHeader::default(), reply))
            .map(|_| ())
    };
    assert_eq!(answer(&[0, 1]), Ok(()));
    assert_eq!(answer(&[0]), Err(MalformedMessage("number of partitions")));
    assert_eq!(answer(&[1, 0]), Err(MalformedMessage("order of partitions")));
}

#[test]
fn producer_id_blocks_survive_a_round_trip() {
    let command = AllocateProducerIds { broker_id: BrokerId(3), broker_epoch: 44 };
    assert_eq!(decode_allocate_request(&allocate_request(&command)), command);
    let replies = [
        Ok(ProducerIdBlock { first: 5000, len: 1000 }),
        Err(AllocateProducerIdsError::UnknownBroker(BrokerId(3))),
        Err(AllocateProducerIdsError::StaleBrokerEpoch { given: 44, present: 45 }),
        Err(AllocateProducerIdsError::Exhausted),
    ];
    for reply in replies {
        let response = allocate_response(ControllerResponseHeader::default(), &reply);
        assert_eq!(decode_allocate_response(&command, &response), Ok(reply));
    }
    let empty = AllocateProducerIdsResponse { first: 1, ..AllocateProducerIdsResponse::default() };
    assert_eq!(decode_allocate_response(&command, &empty), Err(MalformedMessage("block of producer ids")));
}

#[test]
fn stop_verdicts_survive_a_round_trip() {
    assert_eq!(decode_may_stop_request(&may_stop_request(BrokerId(3))).broker_id, BrokerId(3));
    let reasons = [
        StopReason::SoleReplica,
        StopReason::LastInSync,
        StopReason::LastEligible,
        StopReason::UnderMinInSync { left: 1, needed: 2 },
        StopReason::MetadataQuorum,
    ];
    let topic = TopicName::new("t").unwrap();
    let affected = |count, reasons: &[StopReason]| AffectedPartitions {
        count,
        first: reasons.iter().map(|r| AffectedPartition { topic: topic.clone(), partition: 7, reason: *r }).collect(),
    };
    let (blocking, waived) = (affected(40_000, &reasons), affected(1, &reasons[..1]));
    let verdict = StopVerdict { cordoned: true, replicas: 70_000, is_voter: true, blocking, waived };
    for reply in [Some(verdict), Some(StopVerdict::default()), None] {
        let bytes = may_stop_response(ControllerResponseHeader::default(), reply.clone()).to_bytes(0).unwrap();
        assert_eq!(decode_may_stop_response(&MayStopResponse::decode_whole(bytes, 0).unwrap()), Ok(reply));
    }
    let unknown = MayStopResponse { error: 2, ..MayStopResponse::default() };
    assert_eq!(decode_may_stop_response(&unknown), Err(MalformedMessage("error number")));
    let unknown = AffectedPartitionState { topic: "t".into(), reason: 6, ..AffectedPartitionState::default() };
    let unknown = MayStopResponse { waived: vec![unknown], ..MayStopResponse::default() };
    assert_eq!(decode_may_stop_response(&unknown), Err(MalformedMessage("effect of a stop")));
}
