// SPDX-License-Identifier: Apache-2.0
//! Converts quorum messages to and from their wire format. Encoding never fails; decoding rejects invalid messages.
//! Must not depend on connections.
use odradek_model::{BrokerId, BrokerIncarnation, ClusterId, DirectoryId, LogPosition, Promise, Voter};
use odradek_quorum::LeaseView;
use odradek_quorum::quorum::{
    FetchOutcome, FetchPurpose, FetchRequest, FetchResponse, FlowControl, LeaseRevision, LogBatch, MAX_VOTERS, Message,
    MessageBody, PromiseResponse, SnapshotRequest, SnapshotResponse, StatusResponse, StoredVoterSet, VoterSets,
};
use odradek_wire::private::{
    QuorumBatch, QuorumEpoch, QuorumFetchRequest, QuorumFetchResponse, QuorumIncarnation, QuorumLease, QuorumMessage,
    QuorumPosition, QuorumProbeRequest, QuorumProbeResponse, QuorumPromise, QuorumPromiseResponse,
    QuorumSnapshotRequest, QuorumSnapshotResponse, QuorumStatusRequest, QuorumStatusResponse, QuorumVoter,
    QuorumVoterSet,
};

/// Why a received quorum message is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum QuorumMessageError {
    /// It has no body, or one of a later version.
    #[error("the quorum message has no body that this version knows")]
    Unknown,
    /// It has several bodies, or an invalid value.
    #[error("the quorum message has an invalid {0}")]
    Invalid(&'static str),
}

type Decoded<T> = Result<T, QuorumMessageError>;

const fn invalid<T>(what: &'static str) -> Decoded<T> {
    Err(QuorumMessageError::Invalid(what))
}

pub fn encode(message: &Message) -> QuorumMessage {
    let mut wire = QuorumMessage {
        sender: holder(&message.sender),
        directory_id: message.directory_id.0,
        request: message.request.cast_signed(),
        ..QuorumMessage::default()
    };
    match &message.body {
        MessageBody::FetchRequest(body) => {
            wire.fetch_request = Some(QuorumFetchRequest {
                purpose: purpose(body.purpose),
                accepted: promise(&body.accepted),
                position: position(body.position),
                commit_end: body.commit_end,
                max_bytes: max_bytes(body.flow),
                is_retry: body.flow.is_retry,
                at: body.at.cast_signed(),
            });
        }
        MessageBody::FetchResponse(body) => wire.fetch_response = Some(fetched(body)),
        MessageBody::SnapshotRequest(body) => {
            wire.snapshot_request = Some(QuorumSnapshotRequest {
                purpose: purpose(body.purpose),
                accepted: promise(&body.accepted),
                position: position(body.position),
                at: body.at.cast_signed(),
                max_bytes: max_bytes(body.flow),
                is_retry: body.flow.is_retry,
            });
        }
        MessageBody::SnapshotResponse(body) => {
            wire.snapshot_response = Some(QuorumSnapshotResponse {
                controller: promise(&body.controller),
                position: position(body.position),
                at: body.at.cast_signed(),
                part: Some(body.bytes.clone()),
            });
        }
        MessageBody::PromiseRequest(epoch) => wire.promise_request = Some(QuorumEpoch { epoch: *epoch }),
        MessageBody::PromiseResponse(body) => {
            wire.promise_response = Some(QuorumPromiseResponse {
                epoch: body.epoch,
                granted: body.granted,
                promised: promise(&body.promised),
                position: position(body.position),
            });
        }
        MessageBody::StatusRequest => wire.status_request = Some(QuorumStatusRequest {}),
        MessageBody::StatusResponse(body) => {
            wire.status_response = Some(QuorumStatusResponse {
                controller: body.controller.as_ref().map(promise),
                promised: promise(&body.promised),
                position: position(body.position),
                newest: body.voter_sets.newest.as_ref().map(voter_set),
                pending: body.voter_sets.pending.iter().map(voter_set).collect(),
            });
        }
        MessageBody::ProbeRequest(broker) => {
            wire.probe_request = Some(QuorumProbeRequest { broker_id: broker.0 });
        }
        MessageBody::ProbeResponse { broker, is_alive } => {
            wire.probe_response = Some(QuorumProbeResponse { broker_id: broker.0, is_alive: *is_alive });
        }
        MessageBody::BeginQuorumEpoch(epoch) => wire.begin_epoch = Some(QuorumEpoch { epoch: *epoch }),
        MessageBody::EndQuorumEpoch(view) => wire.end_epoch = Some(lease(view)),
    }
    wire
}

/// Converts a received message into the quorum's own type.
///
/// # Errors
/// Fails if a field is invalid, such as a negative offset, or if the message does not contain exactly one body.
pub fn decode(wire: QuorumMessage) -> Decoded<Message> {
    let (sender, directory_id) = (decode_holder(&wire.sender)?, DirectoryId(wire.directory_id));
    let request = wire.request.cast_unsigned();
    let mut bodies = Vec::with_capacity(1);
    if let Some(body) = wire.fetch_request {
        bodies.push(MessageBody::FetchRequest(FetchRequest {
            purpose: decode_purpose(body.purpose)?,
            accepted: decode_promise(&body.accepted)?,
            position: decode_position(&body.position)?,
            commit_end: offset(body.commit_end)?,
            at: length(body.at)?,
            flow: decode_flow(body.max_bytes, body.is_retry)?,
        }));
    }
    if let Some(body) = wire.fetch_response {
        bodies.push(MessageBody::FetchResponse(decode_fetched(body)?));
    }
    if let Some(body) = wire.snapshot_request {
        bodies.push(MessageBody::SnapshotRequest(SnapshotRequest {
            purpose: decode_purpose(body.purpose)?,
            accepted: decode_promise(&body.accepted)?,
            position: decode_position(&body.position)?,
            at: length(body.at)?,
            flow: decode_flow(body.max_bytes, body.is_retry)?,
        }));
    }
    if let Some(body) = wire.snapshot_response {
        bodies.push(MessageBody::SnapshotResponse(SnapshotResponse {
            controller: decode_promise(&body.controller)?,
            position: decode_position(&body.position)?,
            at: length(body.at)?,
            bytes: body.part.unwrap_or_default(),
        }));
    }
    if let Some(body) = wire.promise_request {
        bodies.push(MessageBody::PromiseRequest(body.epoch));
    }
    if let Some(body) = wire.promise_response {
        bodies.push(MessageBody::PromiseResponse(PromiseResponse {
            epoch: body.epoch,
            granted: body.granted,
            promised: decode_promise(&body.promised)?,
            position: decode_position(&body.position)?,
        }));
    }
    if wire.status_request.is_some() {
        bodies.push(MessageBody::StatusRequest);
    }
    if let Some(body) = wire.status_response {
        bodies.push(MessageBody::StatusResponse(Box::new(StatusResponse {
            controller: body.controller.as_ref().map(decode_promise).transpose()?,
            promised: decode_promise(&body.promised)?,
            position: decode_position(&body.position)?,
            voter_sets: VoterSets {
                newest: body.newest.as_ref().map(decode_voter_set).transpose()?,
                pending: body.pending.iter().map(decode_voter_set).collect::<Decoded<_>>()?,
            },
        })));
    }
    if let Some(body) = wire.probe_request {
        bodies.push(MessageBody::ProbeRequest(BrokerId(body.broker_id)));
    }
    if let Some(body) = wire.probe_response {
        bodies.push(MessageBody::ProbeResponse { broker: BrokerId(body.broker_id), is_alive: body.is_alive });
    }
    if let Some(body) = wire.begin_epoch {
        bodies.push(MessageBody::BeginQuorumEpoch(body.epoch));
    }
    if let Some(body) = wire.end_epoch {
        bodies.push(MessageBody::EndQuorumEpoch(decode_lease(&body)?));
    }
    match (bodies.pop(), bodies.is_empty()) {
        (Some(body), true) => Ok(Message { sender, directory_id, request, body }),
        (Some(_), false) => invalid("second body"),
        (None, _) => Err(QuorumMessageError::Unknown),
    }
}

fn holder(holder: &BrokerIncarnation) -> QuorumIncarnation {
    QuorumIncarnation { broker_id: holder.broker_id.0, incarnation: (&holder.incarnation).into() }
}

fn decode_holder(wire: &QuorumIncarnation) -> Decoded<BrokerIncarnation> {
    // Parsing the text form validates both parts.
    format!("{}/{}", wire.broker_id, wire.incarnation).parse().or(invalid("holder"))
}

fn promise(promise: &Promise) -> QuorumPromise {
    QuorumPromise { epoch: promise.epoch, holder: promise.holder.as_ref().map(holder) }
}

fn decode_promise(wire: &QuorumPromise) -> Decoded<Promise> {
    Ok(Promise { epoch: wire.epoch, holder: wire.holder.as_ref().map(decode_holder).transpose()? })
}

fn position(position: LogPosition) -> QuorumPosition {
    QuorumPosition { epoch: position.epoch, end_offset: position.end }
}

fn decode_position(wire: &QuorumPosition) -> Decoded<LogPosition> {
    Ok(LogPosition { epoch: wire.epoch, end: offset(wire.end_offset)? })
}

fn offset(wire: i64) -> Decoded<i64> {
    if wire < 0 { invalid("offset") } else { Ok(wire) }
}

fn length(wire: i64) -> Decoded<u64> {
    u64::try_from(wire).or(invalid("length"))
}

fn max_bytes(flow: FlowControl) -> i64 {
    i64::try_from(flow.max_bytes).unwrap_or(i64::MAX)
}

fn decode_flow(max_bytes: i64, is_retry: bool) -> Decoded<FlowControl> {
    match usize::try_from(max_bytes) {
        Ok(max_bytes @ 1..) => Ok(FlowControl { max_bytes, is_retry }),
        _ => invalid("length"),
    }
}

fn batch(batch: &LogBatch) -> QuorumBatch {
    let LogBatch { epoch, base_offset, end_offset, bytes } = batch.clone();
    QuorumBatch { epoch, base_offset, end_offset, records: Some(bytes) }
}

fn decode_batch(wire: QuorumBatch) -> Decoded<LogBatch> {
    let (base_offset, end_offset) = (offset(wire.base_offset)?, offset(wire.end_offset)?);
    Ok(LogBatch { epoch: wire.epoch, base_offset, end_offset, bytes: wire.records.unwrap_or_default() })
}

const FOLLOW: i8 = 0;
const CATCH_UP: i8 = 1;

fn purpose(purpose: FetchPurpose) -> i8 {
    match purpose {
        FetchPurpose::Follow => FOLLOW,
        FetchPurpose::CatchUp => CATCH_UP,
    }
}

fn decode_purpose(wire: i8) -> Decoded<FetchPurpose> {
    match wire {
        FOLLOW => Ok(FetchPurpose::Follow),
        CATCH_UP => Ok(FetchPurpose::CatchUp),
        _ => invalid("purpose"),
    }
}

fn fetched(answer: &FetchResponse) -> QuorumFetchResponse {
    let wire = QuorumFetchResponse {
        controller: promise(&answer.controller),
        commit_end: answer.commit_end,
        ..QuorumFetchResponse::default()
    };
    match &answer.outcome {
        FetchOutcome::Batches(batches) => {
            QuorumFetchResponse { outcome: 0, batches: batches.iter().map(batch).collect(), ..wire }
        }
        FetchOutcome::BatchPart { part, at, batch_bytes } => {
            let (at, batch_bytes) = (at.cast_signed(), batch_bytes.cast_signed());
            QuorumFetchResponse { outcome: 6, batches: vec![batch(part)], at, batch_bytes, ..wire }
        }
        FetchOutcome::Diverging(end) => QuorumFetchResponse { outcome: 1, position: position(*end), ..wire },
        FetchOutcome::SnapshotRequired { position: end, bytes } => {
            QuorumFetchResponse { outcome: 2, position: position(*end), snapshot_bytes: bytes.cast_signed(), ..wire }
        }
        FetchOutcome::PromiseRequired => QuorumFetchResponse { outcome: 3, ..wire },
        FetchOutcome::NotYetController => QuorumFetchResponse { outcome: 4, ..wire },
        FetchOutcome::NotController => QuorumFetchResponse { outcome: 5, ..wire },
    }
}

fn decode_fetched(wire: QuorumFetchResponse) -> Decoded<FetchResponse> {
    let outcome = match wire.outcome {
        0 => FetchOutcome::Batches(wire.batches.into_iter().map(decode_batch).collect::<Decoded<_>>()?),
        1 => FetchOutcome::Diverging(decode_position(&wire.position)?),
        2 => FetchOutcome::SnapshotRequired {
            position: decode_position(&wire.position)?,
            bytes: length(wire.snapshot_bytes)?,
        },
        3 => FetchOutcome::PromiseRequired,
        4 => FetchOutcome::NotYetController,
        5 => FetchOutcome::NotController,
        6 => {
            let [part] = <[QuorumBatch; 1]>::try_from(wire.batches).or(invalid("number of batches"))?;
            let (at, batch_bytes) = (length(wire.at)?, length(wire.batch_bytes)?);
            FetchOutcome::BatchPart { part: decode_batch(part)?, at, batch_bytes }
        }
        _ => return invalid("outcome"),
    };
    Ok(FetchResponse { controller: decode_promise(&wire.controller)?, commit_end: offset(wire.commit_end)?, outcome })
}

fn voter(voter: &Voter) -> QuorumVoter {
    QuorumVoter { broker_id: voter.broker_id.0, directory_id: voter.directory_id.0 }
}

fn decode_voters(wire: &[QuorumVoter]) -> Decoded<Vec<Voter>> {
    if wire.len() > MAX_VOTERS || wire.iter().any(|voter| voter.broker_id < 0) {
        return invalid("voter");
    }
    let read = |voter: &QuorumVoter| Voter {
        broker_id: BrokerId(voter.broker_id),
        directory_id: DirectoryId(voter.directory_id),
    };
    Ok(wire.iter().map(read).collect())
}

fn voter_set(set: &StoredVoterSet) -> QuorumVoterSet {
    let LeaseRevision { uid, epoch, sequence } = &set.revision;
    let voters = set.voters.iter().map(voter).collect();
    QuorumVoterSet { uid: uid.into(), epoch: *epoch, sequence: *sequence, voters }
}

fn decode_voter_set(wire: &QuorumVoterSet) -> Decoded<StoredVoterSet> {
    let revision = LeaseRevision { uid: (&wire.uid).into(), epoch: wire.epoch, sequence: wire.sequence };
    Ok(StoredVoterSet { revision, voters: decode_voters(&wire.voters)?.into_iter().collect() })
}

fn lease(view: &LeaseView) -> QuorumLease {
    QuorumLease {
        uid: (&view.uid).into(),
        epoch: view.epoch,
        sequence: view.sequence,
        holder: view.holder.as_ref().map(holder),
        voters: view.voters.iter().map(voter).collect(),
        cluster_id: view.cluster_id.as_str().into(),
        version: (&view.version).into(),
        committed_epoch: view.committed.epoch,
        committed_end: view.committed.end,
    }
}

fn decode_lease(wire: &QuorumLease) -> Decoded<LeaseView> {
    Ok(LeaseView {
        uid: (&wire.uid).into(),
        epoch: wire.epoch,
        sequence: wire.sequence,
        holder: wire.holder.as_ref().map(decode_holder).transpose()?,
        voters: decode_voters(&wire.voters)?,
        committed: LogPosition { epoch: wire.committed_epoch, end: wire.committed_end },
        cluster_id: ClusterId::new(&wire.cluster_id).or(invalid("cluster id"))?,
        version: (&wire.version).into(),
    })
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use odradek_wire::Message as _;
    use uuid::Uuid;

    use super::*;

    fn messages() -> Vec<Message> {
        let sender = BrokerIncarnation { broker_id: BrokerId(3), incarnation: "abc".into() };
        let directory_id = DirectoryId(Uuid::from_u128(4));
        let given = Promise { epoch: 7, holder: Some(sender.clone()) };
        let end = LogPosition { epoch: 6, end: 99 };
        let voters =
            vec![Voter { broker_id: BrokerId(3), directory_id }, Voter { broker_id: BrokerId(1), directory_id }];
        let set = StoredVoterSet {
            revision: LeaseRevision { uid: "uid".into(), epoch: 5, sequence: 8 },
            voters: voters.iter().copied().collect(),
        };
        let batch = LogBatch { epoch: 6, base_offset: 10, end_offset: 12, bytes: Bytes::from_static(b"records") };
        let answer =
            |outcome| MessageBody::FetchResponse(FetchResponse { controller: given.clone(), commit_end: 11, outcome });
        let bodies = [
            MessageBody::FetchRequest(FetchRequest {
                purpose: FetchPurpose::CatchUp,
                accepted: given.clone(),
                position: end,
                commit_end: 98,
                at: 3,
                flow: FlowControl { max_bytes: 7, is_retry: true },
            }),
            answer(FetchOutcome::Batches(vec![batch.clone(), batch.clone()])),
            answer(FetchOutcome::BatchPart { part: batch, at: 3, batch_bytes: 20 }),
            answer(FetchOutcome::Batches(Vec::new())),
            answer(FetchOutcome::Diverging(end)),
            answer(FetchOutcome::SnapshotRequired { position: end, bytes: 1 << 29 }),
            answer(FetchOutcome::PromiseRequired),
            answer(FetchOutcome::NotYetController),
            answer(FetchOutcome::NotController),
            MessageBody::SnapshotRequest(SnapshotRequest {
                purpose: FetchPurpose::Follow,
                accepted: Promise::default(),
                position: end,
                at: 5,
                flow: FlowControl { max_bytes: 1, is_retry: false },
            }),
            MessageBody::SnapshotResponse(SnapshotResponse {
                controller: given.clone(),
                position: end,
                at: 5,
                bytes: Bytes::from_static(b"part"),
            }),
            MessageBody::PromiseRequest(8),
            MessageBody::PromiseResponse(PromiseResponse {
                epoch: 8,
                granted: true,
                promised: given.clone(),
                position: end,
            }),
            MessageBody::StatusRequest,
            MessageBody::StatusResponse(Box::new(StatusResponse {
                controller: Some(given.clone()),
                promised: Promise::default(),
                position: end,
                voter_sets: VoterSets { newest: Some(set.clone()), pending: vec![set] },
            })),
            MessageBody::ProbeRequest(BrokerId(3)),
            MessageBody::ProbeResponse { broker: BrokerId(3), is_alive: true },
            MessageBody::BeginQuorumEpoch(9),
            MessageBody::EndQuorumEpoch(LeaseView {
                uid: "uid".into(),
                epoch: 9,
                sequence: 10,
                holder: None,
                voters,
                committed: LogPosition { epoch: 9, end: 77 },
                cluster_id: ClusterId::new("c").unwrap(),
                version: "123".into(),
            }),
        ];
        let message = |body| Message { sender: sender.clone(), directory_id, request: u64::MAX - 1, body };
        bodies.into_iter().map(message).collect()
    }

    #[test]
    fn every_message_survives_a_round_trip() {
        for message in messages() {
            let bytes = encode(&message).to_bytes(0).unwrap();
            let wire = QuorumMessage::decode_whole(bytes, 0).unwrap();
            assert_eq!(decode(wire), Ok(message));
        }
    }

    type Change = fn(&mut QuorumMessage);

    #[test]
    fn invalid_messages_are_rejected() {
        let all = messages();
        let first = encode(&all[0]);
        let none = QuorumMessage { fetch_request: None, ..first.clone() };
        assert_eq!(decode(none), Err(QuorumMessageError::Unknown));
        let two = QuorumMessage { begin_epoch: Some(QuorumEpoch { epoch: 1 }), ..first.clone() };
        assert_eq!(decode(two), Err(QuorumMessageError::Invalid("second body")));
        let changes: [(&str, Change); 5] = [
            ("holder", |wire| wire.sender.broker_id = -1),
            ("holder", |wire| wire.sender.incarnation = "with space".into()),
            ("purpose", |wire| wire.fetch_request.as_mut().unwrap().purpose = 2),
            ("length", |wire| wire.fetch_request.as_mut().unwrap().max_bytes = 0),
            ("offset", |wire| wire.fetch_request.as_mut().unwrap().commit_end = -1),
        ];
        for (what, change) in changes {
            let mut wire = first.clone();
            change(&mut wire);
            assert_eq!(decode(wire), Err(QuorumMessageError::Invalid(what)));
        }
        let status = all.iter().find(|message| matches!(message.body, MessageBody::StatusResponse(_))).unwrap();
        let mut wire = encode(status);
        wire.status_response.as_mut().unwrap().pending[0].voters = vec![QuorumVoter::default(); MAX_VOTERS + 1];
        assert_eq!(decode(wire), Err(QuorumMessageError::Invalid("voter")));
        let mut wire = encode(&all[1]);
        wire.fetch_response.as_mut().unwrap().outcome = 7;
        assert_eq!(decode(wire), Err(QuorumMessageError::Invalid("outcome")));
    }
}
