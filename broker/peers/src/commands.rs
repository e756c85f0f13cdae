// SPDX-License-Identifier: Apache-2.0
//! Converts controller commands and their replies to and from the brokers' private messages.
//!
//! An error is sent as a number, together with only the details that the requester cannot know. The requester fills in
//! the rest from its own request.
//!
//! This module must not depend on connections or on which broker is the controller.
mod alter_tiered;

use odradek_metadata::{
    AffectedPartition, AffectedPartitions, AllocateProducerIds, AllocateProducerIdsError, AlterPartition,
    AlterPartitionError, AlterPartitionRefusal, AlterPartitionReply, AlteredPartition, BrokerCapacity, Endpoint,
    Heartbeat, HeartbeatLoad, HeartbeatReply, LeaderlessLog, MayStop, ProducerIdBlock, ProposedHandOver,
    ProposedPartition, ProposedReplica, RegisterBroker, RegisterBrokerError, ReplicaLog, ReplicaLogEnd, StaleHeartbeat,
    StopReason, StopVerdict,
};
use odradek_model::{
    BrokerEpoch, BrokerId, ClusterId, DirectoryId, EndRecovery, LogPosition, TopicId, TopicIdPartition, TopicName,
};
use odradek_wire::private::{
    AffectedPartitionState, AllocateProducerIdsRequest, AllocateProducerIdsResponse, AlterPartitionRequest,
    AlterPartitionResponse, AlteredPartitionState, BrokerEndpoint, BrokerHeartbeatRequest, BrokerHeartbeatResponse,
    CausedLoadState, ControllerResponseHeader, DamagedLog, EarlierEpoch, HeartbeatLoadState, LeaderlessLogState,
    MayStopRequest, MayStopResponse, ProposedMember, ProposedPartitionState, RegisterBrokerRequest,
    RegisterBrokerResponse,
};

pub(crate) use self::alter_tiered::alter_tiered_request;
pub use self::alter_tiered::decode_alter_tiered_request;

/// An invalid private request or response: the other broker has a bug or an incompatible version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("invalid {0}")]
pub struct MalformedMessage(pub(crate) &'static str);

/// A broker epoch that is not set.
const NO_BROKER_EPOCH: BrokerEpoch = -1;

fn known_epoch(epoch: BrokerEpoch) -> Option<BrokerEpoch> {
    (epoch != NO_BROKER_EPOCH).then_some(epoch)
}

pub(crate) fn register_request(command: &RegisterBroker) -> RegisterBrokerRequest {
    let endpoints = command.endpoints.iter().map(|endpoint| BrokerEndpoint {
        listener: (&endpoint.listener).into(),
        host: (&endpoint.host).into(),
        port: endpoint.port,
        security_protocol: endpoint.security_protocol,
    });
    let damaged = |key: &TopicIdPartition| DamagedLog { topic_id: key.topic.0, partition: key.partition };
    RegisterBrokerRequest {
        broker_id: command.broker_id.0,
        cluster_id: command.cluster_id.as_str().into(),
        incarnation: command.incarnation,
        directory_id: command.directory_id.0,
        endpoints: endpoints.collect(),
        rack: command.rack.as_ref().map(Into::into),
        boot_id: (&command.boot_id).into(),
        clean_shutdown_of: command.clean_shutdown_of.unwrap_or(NO_BROKER_EPOCH),
        damaged_logs: command.damaged_logs.iter().map(damaged).collect(),
        supported_feature_level: command.supported_feature_level,
        version: (&command.version).into(),
        metadata_epoch_at_start: command.metadata_at_start.epoch,
        metadata_end_at_start: command.metadata_at_start.end,
        metadata_seen: command.metadata_seen.unwrap_or(-1),
        log_dir: (&command.log_dir).into(),
        max_replicas: command.capacity.max_replicas,
        max_metadata_bytes: command.capacity.max_metadata_bytes,
    }
}

/// Converts a broker's registration request into the controller's command.
///
/// # Errors
/// Fails if the request's cluster id is invalid.
pub fn decode_register_request(request: &RegisterBrokerRequest) -> Result<RegisterBroker, MalformedMessage> {
    let endpoints = request.endpoints.iter().map(|endpoint| Endpoint {
        listener: (&endpoint.listener).into(),
        host: (&endpoint.host).into(),
        port: endpoint.port,
        security_protocol: endpoint.security_protocol,
    });
    let damaged = |log: &DamagedLog| TopicIdPartition { topic: TopicId(log.topic_id), partition: log.partition };
    Ok(RegisterBroker {
        broker_id: BrokerId(request.broker_id),
        cluster_id: ClusterId::new(&request.cluster_id).map_err(|_| MalformedMessage("cluster id"))?,
        incarnation: request.incarnation,
        directory_id: DirectoryId(request.directory_id),
        endpoints: endpoints.collect(),
        rack: request.rack.as_ref().map(Into::into),
        boot_id: (&request.boot_id).into(),
        clean_shutdown_of: known_epoch(request.clean_shutdown_of),
        damaged_logs: request.damaged_logs.iter().map(damaged).collect(),
        supported_feature_level: request.supported_feature_level,
        version: (&request.version).into(),
        log_dir: (&request.log_dir).into(),
        capacity: BrokerCapacity { max_replicas: request.max_replicas, max_metadata_bytes: request.max_metadata_bytes },
        metadata_at_start: LogPosition { epoch: request.metadata_epoch_at_start, end: request.metadata_end_at_start },
        metadata_seen: Some(request.metadata_seen).filter(|end| *end >= 0),
    })
}

pub fn register_response(
    controller: ControllerResponseHeader,
    reply: Result<BrokerEpoch, RegisterBrokerError>,
) -> RegisterBrokerResponse {
    let response = RegisterBrokerResponse { controller, ..RegisterBrokerResponse::default() };
    let error = match reply {
        Ok(broker_epoch) => return RegisterBrokerResponse { broker_epoch, ..response },
        Err(error) => error,
    };
    let (error, number, detail) = match error {
        RegisterBrokerError::InconsistentClusterId { ours, .. } => (1, -1, ours.as_str().to_owned()),
        RegisterBrokerError::InvalidEndpoints(what) => (2, -1, what),
        RegisterBrokerError::InvalidBrokerId(_) => (3, -1, String::new()),
        RegisterBrokerError::LiveSession(_) => (4, -1, String::new()),
        RegisterBrokerError::DirectoryInUse { owner, .. } => (5, i64::from(owner.0), String::new()),
        RegisterBrokerError::FeatureLevel { present, .. } => (6, i64::from(present), String::new()),
        RegisterBrokerError::TooManyDamagedLogs(_) => (7, -1, String::new()),
        RegisterBrokerError::HandingOver => (8, -1, String::new()),
        RegisterBrokerError::Outdated => (9, -1, String::new()),
    };
    RegisterBrokerResponse { error, broker_epoch: number, detail: detail.into(), ..response }
}

pub(crate) fn decode_register_response(
    command: &RegisterBroker,
    response: &RegisterBrokerResponse,
) -> Result<Result<BrokerEpoch, RegisterBrokerError>, MalformedMessage> {
    let number = || i32::try_from(response.broker_epoch).map_err(|_| MalformedMessage("number in an error"));
    Ok(Err(match response.error {
        0 => return Ok(Ok(response.broker_epoch)),
        1 => RegisterBrokerError::InconsistentClusterId {
            given: command.cluster_id.clone(),
            ours: ClusterId::new(&response.detail).map_err(|_| MalformedMessage("cluster id"))?,
        },
        2 => RegisterBrokerError::InvalidEndpoints((&response.detail).into()),
        3 => RegisterBrokerError::InvalidBrokerId(command.broker_id),
        4 => RegisterBrokerError::LiveSession(command.broker_id),
        5 => RegisterBrokerError::DirectoryInUse { directory: command.directory_id, owner: BrokerId(number()?) },
        6 => RegisterBrokerError::FeatureLevel {
            supported: command.supported_feature_level,
            present: number()?.unsigned_abs(),
        },
        7 => RegisterBrokerError::TooManyDamagedLogs(command.damaged_logs.len()),
        8 => RegisterBrokerError::HandingOver,
        9 => RegisterBrokerError::Outdated,
        _ => return Err(MalformedMessage("error number")),
    }))
}

pub(crate) fn heartbeat_request(heartbeat: &Heartbeat) -> BrokerHeartbeatRequest {
    let earlier = |end: &ReplicaLogEnd| EarlierEpoch { leader_epoch: end.last_epoch, end_offset: end.offset };
    let log = |LeaderlessLog { key, leader_epoch, log }: &LeaderlessLog| LeaderlessLogState {
        topic_id: key.topic.0,
        partition: key.partition,
        leader_epoch: *leader_epoch,
        last_epoch: log.end.last_epoch,
        log_end: log.end.offset,
        log_start: log.log_start,
        high_watermark: log.high_watermark,
        earlier_epochs: log.earlier_epochs.iter().map(earlier).collect(),
        former_epoch: log.former_end.map_or(0, |end| end.last_epoch),
        former_end: log.former_end.map_or(0, |end| end.offset),
        end_recovery: match log.end_recovery {
            None => 0,
            Some(EndRecovery::Running) => 1,
            Some(EndRecovery::Waiting) => 2,
            Some(EndRecovery::Finished) => 3,
        },
    };
    BrokerHeartbeatRequest {
        broker_id: heartbeat.broker_id.0,
        broker_epoch: heartbeat.broker_epoch,
        metadata_end: heartbeat.metadata_end,
        wants_fence: heartbeat.wants_fence,
        wants_shutdown: heartbeat.wants_shutdown,
        leaderless_logs: heartbeat.leaderless_logs.iter().map(log).collect(),
        load: heartbeat.load.as_ref().map_or_default(encode_load),
    }
}

fn encode_load(report: &HeartbeatLoad) -> HeartbeatLoadState {
    let signed = |load: u64| i64::try_from(load).unwrap_or(i64::MAX);
    let caused = report.caused.iter().map(|(id, load)| CausedLoadState { broker_id: id.0, load: signed(*load) });
    HeartbeatLoadState {
        is_reported: true,
        caused: caused.collect(),
        min_load: signed(report.min_load),
        is_volume_full: report.is_volume_full,
    }
}

/// An invalid report counts as missing, because rejecting its heartbeat would fence the broker.
fn decode_load(report: &HeartbeatLoadState) -> Option<HeartbeatLoad> {
    if !report.is_reported || report.caused.len() > HeartbeatLoad::MAX_BROKERS {
        return None;
    }
    let caused = report.caused.iter().map(|one| Some((BrokerId(one.broker_id), u64::try_from(one.load).ok()?)));
    Some(HeartbeatLoad {
        caused: caused.collect::<Option<_>>()?,
        min_load: u64::try_from(report.min_load).ok()?,
        is_volume_full: report.is_volume_full,
    })
}

pub fn decode_heartbeat_request(request: &BrokerHeartbeatRequest) -> Heartbeat {
    let earlier = |epoch: &EarlierEpoch| ReplicaLogEnd { last_epoch: epoch.leader_epoch, offset: epoch.end_offset };
    let log = |log: &LeaderlessLogState| LeaderlessLog {
        key: TopicIdPartition { topic: TopicId(log.topic_id), partition: log.partition },
        leader_epoch: log.leader_epoch,
        log: ReplicaLog {
            end: ReplicaLogEnd { last_epoch: log.last_epoch, offset: log.log_end },
            log_start: log.log_start,
            high_watermark: log.high_watermark,
            earlier_epochs: log.earlier_epochs.iter().take(ReplicaLog::MAX_EARLIER_EPOCHS).map(earlier).collect(),
            former_end: (log.former_end > 0)
                .then_some(ReplicaLogEnd { last_epoch: log.former_epoch, offset: log.former_end }),
            end_recovery: match log.end_recovery {
                0 => None,
                1 => Some(EndRecovery::Running),
                3 => Some(EndRecovery::Finished),
                _ => Some(EndRecovery::Waiting),
            },
        },
    };
    Heartbeat {
        broker_id: BrokerId(request.broker_id),
        broker_epoch: request.broker_epoch,
        metadata_end: request.metadata_end,
        wants_fence: request.wants_fence,
        wants_shutdown: request.wants_shutdown,
        leaderless_logs: request.leaderless_logs.iter().map(log).collect(),
        load: decode_load(&request.load),
    }
}

pub fn heartbeat_response(
    controller: ControllerResponseHeader,
    reply: Result<HeartbeatReply, StaleHeartbeat>,
) -> BrokerHeartbeatResponse {
    let response = BrokerHeartbeatResponse { controller, ..BrokerHeartbeatResponse::default() };
    match reply {
        Ok(HeartbeatReply { caught_up, fenced, may_stop }) => {
            BrokerHeartbeatResponse { caught_up, fenced, may_stop, ..response }
        }
        Err(StaleHeartbeat(..)) => BrokerHeartbeatResponse { error: 1, ..response },
    }
}

pub(crate) fn decode_heartbeat_response(
    heartbeat: &Heartbeat,
    response: &BrokerHeartbeatResponse,
) -> Result<Result<HeartbeatReply, StaleHeartbeat>, MalformedMessage> {
    let BrokerHeartbeatResponse { caught_up, fenced, may_stop, .. } = *response;
    match response.error {
        0 => Ok(Ok(HeartbeatReply { caught_up, fenced, may_stop })),
        1 => Ok(Err(StaleHeartbeat(heartbeat.broker_id, heartbeat.broker_epoch))),
        _ => Err(MalformedMessage("error number")),
    }
}

pub(crate) fn alter_partition_request(command: &AlterPartition) -> AlterPartitionRequest {
    let member = |replica: &ProposedReplica| ProposedMember {
        broker_id: replica.broker_id.0,
        broker_epoch: replica.broker_epoch.unwrap_or(NO_BROKER_EPOCH),
    };
    let partitions = command.partitions.iter().map(|proposed| ProposedPartitionState {
        topic_id: proposed.key.topic.0,
        partition: proposed.key.partition,
        leader_epoch: proposed.leader_epoch,
        partition_epoch: proposed.partition_epoch,
        isr: proposed.isr.iter().map(member).collect(),
        recovering: proposed.recovering,
        successor: if let Some(ProposedHandOver::Complete(successor)) = proposed.hand_over { successor.0 } else { -1 },
        cancels_hand_over: proposed.hand_over == Some(ProposedHandOver::Cancel),
    });
    AlterPartitionRequest {
        broker_id: command.broker_id.0,
        broker_epoch: command.broker_epoch,
        controller_epoch: command.controller_epoch,
        sequence: command.sequence.cast_signed(),
        partitions: partitions.collect(),
    }
}

pub fn decode_alter_partition_request(request: &AlterPartitionRequest) -> AlterPartition {
    let member = |member: &ProposedMember| ProposedReplica {
        broker_id: BrokerId(member.broker_id),
        broker_epoch: known_epoch(member.broker_epoch),
    };
    let partitions = request.partitions.iter().map(|proposed| ProposedPartition {
        key: TopicIdPartition { topic: TopicId(proposed.topic_id), partition: proposed.partition },
        leader_epoch: proposed.leader_epoch,
        partition_epoch: proposed.partition_epoch,
        isr: proposed.isr.iter().map(member).collect(),
        recovering: proposed.recovering,
        hand_over: match proposed.successor {
            ..0 => proposed.cancels_hand_over.then_some(ProposedHandOver::Cancel),
            successor => Some(ProposedHandOver::Complete(BrokerId(successor))),
        },
    });
    AlterPartition {
        broker_id: BrokerId(request.broker_id),
        broker_epoch: request.broker_epoch,
        controller_epoch: request.controller_epoch,
        sequence: request.sequence.cast_unsigned(),
        partitions: partitions.collect(),
    }
}

pub fn alter_partition_response(
    controller: ControllerResponseHeader,
    reply: AlterPartitionReply,
) -> AlterPartitionResponse {
    let response = AlterPartitionResponse { controller, ..AlterPartitionResponse::default() };
    let partitions = match reply {
        Ok(partitions) => partitions,
        Err(error) => {
            let error = match error {
                AlterPartitionRefusal::StaleBrokerEpoch(..) => 1,
                AlterPartitionRefusal::Superseded(_) => 2,
                AlterPartitionRefusal::TooManyPartitions(_) => 3,
            };
            return AlterPartitionResponse { error, ..response };
        }
    };
    let partitions = partitions.into_iter().map(|(key, outcome)| {
        let state = AlteredPartitionState {
            topic_id: key.topic.0,
            partition: key.partition,
            ..AlteredPartitionState::default()
        };
        match outcome {
            Ok(altered) => AlteredPartitionState {
                leader: altered.leader.0,
                leader_epoch: altered.leader_epoch,
                partition_epoch: altered.partition_epoch,
                isr: altered.isr.iter().map(|replica| replica.0).collect(),
                recovering: altered.recovering,
                ..state
            },
            Err(error) => partition_error(&error, &state),
        }
    });
    AlterPartitionResponse { partitions: partitions.collect(), ..response }
}

fn partition_error(error: &AlterPartitionError, state: &AlteredPartitionState) -> AlteredPartitionState {
    let failed = |error| AlteredPartitionState { error, ..state.clone() };
    match error {
        AlterPartitionError::UnknownTopicId => failed(1),
        AlterPartitionError::UnknownPartition => failed(2),
        AlterPartitionError::NotController => failed(3),
        AlterPartitionError::FencedLeaderEpoch { present, .. } => {
            AlteredPartitionState { leader_epoch: *present, ..failed(4) }
        }
        AlterPartitionError::NotLeader(_) => failed(5),
        AlterPartitionError::StalePartitionEpoch { present, .. } => {
            AlteredPartitionState { partition_epoch: *present, ..failed(6) }
        }
        AlterPartitionError::IsrNotWithinReplicas => failed(7),
        AlterPartitionError::IsrWithoutLeader => failed(8),
        AlterPartitionError::RecoveringNotAlone => failed(9),
        AlterPartitionError::RecoveringAfterRecovered => failed(10),
        AlterPartitionError::IneligibleReplica(replica) => AlteredPartitionState { leader: replica.0, ..failed(11) },
        AlterPartitionError::NewLeaderElected => failed(12),
    }
}

pub(crate) fn decode_alter_partition_response(
    command: &AlterPartition,
    response: &AlterPartitionResponse,
) -> Result<AlterPartitionReply, MalformedMessage> {
    let error = match response.error {
        0 => None,
        1 => Some(AlterPartitionRefusal::StaleBrokerEpoch(command.broker_id, command.broker_epoch)),
        2 => Some(AlterPartitionRefusal::Superseded(command.sequence)),
        3 => Some(AlterPartitionRefusal::TooManyPartitions(command.partitions.len())),
        _ => return Err(MalformedMessage("error number")),
    };
    if let Some(error) = error {
        return Ok(Err(error));
    }
    if response.partitions.len() != command.partitions.len() {
        return Err(MalformedMessage("number of partitions"));
    }
    let states = command.partitions.iter().zip(&response.partitions);
    let read = states.map(|(proposed, state)| {
        if (proposed.key.topic.0, proposed.key.partition) != (state.topic_id, state.partition) {
            return Err(MalformedMessage("order of partitions"));
        }
        Ok((proposed.key, decode_partition_result(command.broker_id, proposed, state)?))
    });
    Ok(Ok(read.collect::<Result<_, MalformedMessage>>()?))
}

fn decode_partition_result(
    proposer: BrokerId,
    proposed: &ProposedPartition,
    state: &AlteredPartitionState,
) -> Result<Result<AlteredPartition, AlterPartitionError>, MalformedMessage> {
    Ok(Err(match state.error {
        0 => {
            return Ok(Ok(AlteredPartition {
                leader: BrokerId(state.leader),
                leader_epoch: state.leader_epoch,
                partition_epoch: state.partition_epoch,
                isr: state.isr.iter().copied().map(BrokerId).collect(),
                recovering: state.recovering,
            }));
        }
        1 => AlterPartitionError::UnknownTopicId,
        2 => AlterPartitionError::UnknownPartition,
        3 => AlterPartitionError::NotController,
        4 => AlterPartitionError::FencedLeaderEpoch { given: proposed.leader_epoch, present: state.leader_epoch },
        5 => AlterPartitionError::NotLeader(proposer),
        6 => {
            AlterPartitionError::StalePartitionEpoch { given: proposed.partition_epoch, present: state.partition_epoch }
        }
        7 => AlterPartitionError::IsrNotWithinReplicas,
        8 => AlterPartitionError::IsrWithoutLeader,
        9 => AlterPartitionError::RecoveringNotAlone,
        10 => AlterPartitionError::RecoveringAfterRecovered,
        11 => AlterPartitionError::IneligibleReplica(BrokerId(state.leader)),
        12 => AlterPartitionError::NewLeaderElected,
        _ => return Err(MalformedMessage("error number")),
    }))
}

pub(crate) fn allocate_request(command: &AllocateProducerIds) -> AllocateProducerIdsRequest {
    AllocateProducerIdsRequest { broker_id: command.broker_id.0, broker_epoch: command.broker_epoch }
}

pub fn decode_allocate_request(request: &AllocateProducerIdsRequest) -> AllocateProducerIds {
    AllocateProducerIds { broker_id: BrokerId(request.broker_id), broker_epoch: request.broker_epoch }
}

pub fn allocate_response(
    controller: ControllerResponseHeader,
    reply: &Result<ProducerIdBlock, AllocateProducerIdsError>,
) -> AllocateProducerIdsResponse {
    let response = AllocateProducerIdsResponse { controller, ..AllocateProducerIdsResponse::default() };
    match *reply {
        Ok(ProducerIdBlock { first, len }) => AllocateProducerIdsResponse { first, len, ..response },
        Err(AllocateProducerIdsError::UnknownBroker(_)) => AllocateProducerIdsResponse { error: 1, ..response },
        Err(AllocateProducerIdsError::StaleBrokerEpoch { present, .. }) => {
            AllocateProducerIdsResponse { error: 2, first: present, ..response }
        }
        Err(AllocateProducerIdsError::Exhausted) => AllocateProducerIdsResponse { error: 3, ..response },
    }
}

pub(crate) fn decode_allocate_response(
    command: &AllocateProducerIds,
    response: &AllocateProducerIdsResponse,
) -> Result<Result<ProducerIdBlock, AllocateProducerIdsError>, MalformedMessage> {
    Ok(Err(match response.error {
        0 if response.first >= 0 && response.len >= 1 => {
            return Ok(Ok(ProducerIdBlock { first: response.first, len: response.len }));
        }
        1 => AllocateProducerIdsError::UnknownBroker(command.broker_id),
        2 => AllocateProducerIdsError::StaleBrokerEpoch { given: command.broker_epoch, present: response.first },
        3 => AllocateProducerIdsError::Exhausted,
        _ => return Err(MalformedMessage("block of producer ids")),
    }))
}

pub(crate) fn may_stop_request(broker: BrokerId) -> MayStopRequest {
    MayStopRequest { broker_id: broker.0 }
}

pub fn decode_may_stop_request(request: &MayStopRequest) -> MayStop {
    MayStop::new(BrokerId(request.broker_id))
}

pub fn may_stop_response(controller: ControllerResponseHeader, reply: Option<StopVerdict>) -> MayStopResponse {
    let response = MayStopResponse { controller, ..MayStopResponse::default() };
    let Some(verdict) = reply else { return MayStopResponse { error: 1, ..response } };
    let StopVerdict { cordoned, replicas, is_voter, blocking, waived } = verdict;
    let state = |affected: &AffectedPartition| {
        let (reason, left, needed) = match affected.reason {
            StopReason::SoleReplica => (1, 0, 0),
            StopReason::LastInSync => (2, 0, 0),
            StopReason::LastEligible => (3, 0, 0),
            StopReason::UnderMinInSync { left, needed } => (4, left as u32, needed as u32),
            StopReason::MetadataQuorum => (5, 0, 0),
        };
        AffectedPartitionState {
            topic: (&*affected.topic).into(),
            partition: affected.partition,
            reason,
            in_sync_left: left,
            in_sync_needed: needed,
        }
    };
    MayStopResponse {
        blocking_count: blocking.count as u32,
        blocking: blocking.first.iter().map(state).collect(),
        waived_count: waived.count as u32,
        waived: waived.first.iter().map(state).collect(),
        cordoned,
        replicas: replicas as u32,
        is_voter,
        ..response
    }
}

pub(crate) fn decode_may_stop_response(response: &MayStopResponse) -> Result<Option<StopVerdict>, MalformedMessage> {
    match response.error {
        0 => {}
        1 => return Ok(None),
        _ => return Err(MalformedMessage("error number")),
    }
    let partition = |state: &AffectedPartitionState| {
        let reason = match state.reason {
            1 => StopReason::SoleReplica,
            2 => StopReason::LastInSync,
            3 => StopReason::LastEligible,
            4 => {
                StopReason::UnderMinInSync { left: state.in_sync_left as usize, needed: state.in_sync_needed as usize }
            }
            5 => StopReason::MetadataQuorum,
            _ => return Err(MalformedMessage("effect of a stop")),
        };
        let topic = TopicName::new(&state.topic).map_err(|_| MalformedMessage("topic name"))?;
        Ok(AffectedPartition { topic, partition: state.partition, reason })
    };
    let partitions = |count: u32, first: &[AffectedPartitionState]| -> Result<_, MalformedMessage> {
        let first = first.iter().map(partition).collect::<Result<_, _>>()?;
        Ok(AffectedPartitions { count: count as usize, first })
    };
    Ok(Some(StopVerdict {
        cordoned: response.cordoned,
        replicas: response.replicas as usize,
        is_voter: response.is_voter,
        blocking: partitions(response.blocking_count, &response.blocking)?,
        waived: partitions(response.waived_count, &response.waived)?,
    }))
}

#[cfg(test)]
mod tests;
