// SPDX-License-Identifier: Apache-2.0
//! Encodes the operations of share coordinators and their results as parts of ShareCalls messages, and decodes them
//! again.
use odradek_model::{TopicId, TopicIdPartition};
use odradek_share_state::{
    EpochOffset, Loaded, LogEpochs, Operation, Outcome, Payer, RangeState, ShareKey, ShareState, StateChange,
    StateError, StateResult, StoredRange, Summary, Writer,
};
use odradek_wire::ErrorCode;
use odradek_wire::private::{ShareAnswer, ShareCall, ShareChange, ShareLog, ShareLogEpoch, ShareRange, ShareWriter};

pub(super) fn call_about(key: &ShareKey, kind: i8) -> ShareCall {
    let TopicIdPartition { topic, partition } = key.partition;
    ShareCall { kind, group: (&*key.group).into(), topic_id: topic.0, partition, ..ShareCall::default() }
}

pub(crate) fn key_of(call: &ShareCall) -> ShareKey {
    let partition = TopicIdPartition { topic: TopicId(call.topic_id), partition: call.partition };
    ShareKey { group: (*call.group).into(), partition }
}

pub(super) fn encode_operation(key: &ShareKey, operation: &Operation) -> ShareCall {
    let mut call = call_about(key, ShareCall::READ);
    match operation {
        Operation::Initialize { state_epoch, start, log } => {
            call.log = Some(encode_log(log));
            (call.kind, call.writer.state_epoch) = (ShareCall::INITIALIZE, *state_epoch);
            (call.number, call.offset_epoch) = (start.offset, start.leader_epoch);
        }
        Operation::Load { leader_epoch, epoch_end, log } | Operation::Preview { leader_epoch, epoch_end, log } => {
            let kind = if matches!(operation, Operation::Load { .. }) { ShareCall::LOAD } else { ShareCall::PREVIEW };
            call.log = Some(encode_log(log));
            (call.kind, call.writer.leader_epoch) = (kind, *leader_epoch);
            (call.number, call.offset_epoch) = epoch_end.map_or((-1, -1), |end| (end.offset, end.leader_epoch));
        }
        Operation::Write { writer, sequence, change } => {
            (call.kind, call.writer) = (ShareCall::WRITE, encode_writer(*writer));
            (call.number, call.change) = (*sequence, encode_change(change));
        }
        Operation::Read => {}
        Operation::Delete { state_epoch } => (call.kind, call.writer.state_epoch) = (ShareCall::DELETE, *state_epoch),
    }
    call
}

/// `None` if the call is invalid, or not for a coordinator.
pub(crate) fn decode_operation(call: &ShareCall) -> Option<Operation> {
    let writer @ Writer { state_epoch, leader_epoch, .. } = decode_writer(&call.writer);
    let offset = EpochOffset { leader_epoch: call.offset_epoch, offset: call.number };
    let (epoch_end, log) = ((call.number >= 0).then_some(offset), decode_log(call.log.as_ref()));
    Some(match call.kind {
        ShareCall::INITIALIZE => Operation::Initialize { state_epoch, start: offset, log },
        ShareCall::LOAD => Operation::Load { leader_epoch, epoch_end, log },
        ShareCall::PREVIEW => Operation::Preview { leader_epoch, epoch_end, log },
        ShareCall::WRITE => Operation::Write { writer, sequence: call.number, change: decode_change(&call.change)? },
        ShareCall::READ => Operation::Read,
        ShareCall::DELETE => Operation::Delete { state_epoch },
        _ => return None,
    })
}

/// Each error with its code and these epochs. The codes only tell the errors apart; no client sees them.
fn errors(epochs: &ShareWriter) -> [(StateError, ErrorCode); 9] {
    // The two share their code, and the load id tells them apart.
    let fenced_writer =
        if epochs.load_id > 0 { StateError::UnusedLoad { load_id: epochs.load_id } } else { StateError::FencedWriter };
    [
        (StateError::Unavailable, ErrorCode::CoordinatorNotAvailable),
        (StateError::NotInitialized, ErrorCode::GroupIdNotFound),
        (StateError::FencedStateEpoch { current: epochs.state_epoch }, ErrorCode::FencedStateEpoch),
        (StateError::FencedLeaderEpoch, ErrorCode::FencedLeaderEpoch),
        (fenced_writer, ErrorCode::ProducerFenced),
        (StateError::EpochEndNeeded { leader_epoch: epochs.leader_epoch }, ErrorCode::UnknownLeaderEpoch),
        (StateError::UnknownPartition, ErrorCode::UnknownTopicOrPartition),
        (StateError::Full, ErrorCode::PolicyViolation),
        (StateError::Invalid, ErrorCode::InvalidRequest),
    ]
}

pub(crate) fn encode_result(result: &StateResult) -> ShareAnswer {
    let mut answer = ShareAnswer::default();
    match result {
        Ok(Outcome::Loaded(Loaded { writer, state })) => {
            (answer.writer, answer.state) = (encode_writer(*writer), encode_change(&state.as_change()));
        }
        Ok(Outcome::Summary(summary)) => {
            (answer.writer.state_epoch, answer.writer.leader_epoch) = (summary.state_epoch, summary.leader_epoch);
            (answer.report.start_offset, answer.number) = (summary.start_offset, summary.finished);
            answer.report.counts.dead = summary.dead;
            answer.report.counts.pending_dead_letters = summary.pending_dead_letters;
        }
        Err(StateError::FencedStateEpoch { current }) => answer.writer.state_epoch = *current,
        Err(StateError::EpochEndNeeded { leader_epoch }) => answer.writer.leader_epoch = *leader_epoch,
        Err(StateError::UnusedLoad { load_id }) => answer.writer.load_id = *load_id,
        Ok(Outcome::Done) | Err(_) => {}
    }
    if let Err(error) = result {
        let known = errors(&answer.writer).into_iter().find(|(known, _)| known == error);
        answer.error_code = known.map_or(ErrorCode::UnknownServerError, |(_, code)| code).code();
    }
    answer
}

pub(super) fn decode_result(operation: &Operation, answer: &ShareAnswer) -> StateResult {
    if answer.error_code != ErrorCode::None.code() {
        let known = errors(&answer.writer).into_iter().find(|(_, code)| code.code() == answer.error_code);
        return Err(known.map_or(StateError::Unavailable, |(error, _)| error));
    }
    let writer = decode_writer(&answer.writer);
    Ok(match operation {
        Operation::Initialize { .. } | Operation::Write { .. } | Operation::Delete { .. } => Outcome::Done,
        Operation::Load { .. } | Operation::Preview { .. } => {
            let change = decode_change(&answer.state).ok_or(StateError::Invalid)?;
            Outcome::Loaded(Loaded { writer, state: ShareState::default().changed(&change) })
        }
        Operation::Read => Outcome::Summary(Summary {
            state_epoch: writer.state_epoch,
            leader_epoch: writer.leader_epoch,
            start_offset: answer.report.start_offset,
            finished: answer.number,
            dead: answer.report.counts.dead,
            pending_dead_letters: answer.report.counts.pending_dead_letters,
        }),
    })
}

pub(crate) fn encode_log(log: &LogEpochs) -> ShareLog {
    let epochs = log.ends.iter().map(|end| ShareLogEpoch { leader_epoch: end.leader_epoch, end_offset: end.offset });
    ShareLog { start_offset: log.start, epochs: epochs.collect() }
}

pub(super) fn decode_log(log: Option<&ShareLog>) -> LogEpochs {
    let Some(log) = log else { return LogEpochs::default() };
    let ends =
        log.epochs.iter().map(|epoch| EpochOffset { leader_epoch: epoch.leader_epoch, offset: epoch.end_offset });
    LogEpochs { start: log.start_offset, ends: ends.collect() }
}

fn encode_writer(Writer { state_epoch, leader_epoch, load_id }: Writer) -> ShareWriter {
    ShareWriter { state_epoch, leader_epoch, load_id }
}

fn decode_writer(&ShareWriter { state_epoch, leader_epoch, load_id }: &ShareWriter) -> Writer {
    Writer { state_epoch, leader_epoch, load_id }
}

fn encode_change(
    &StateChange { start_offset, ref ranges, ref payer, largest_timestamp, dead, removed }: &StateChange,
) -> ShareChange {
    let ranges = ranges.iter().map(|&StoredRange { first, last, state, delivery_count, not_before }| ShareRange {
        first,
        last,
        state: state.code(),
        delivery_count,
        not_before,
    });
    let (payer_user, payer_client_id) = (payer.user().into(), (&*payer.client_id).into());
    ShareChange {
        start_offset,
        largest_timestamp,
        dead,
        removed,
        ranges: ranges.collect(),
        payer_user,
        payer_client_id,
    }
}

fn decode_change(
    &ShareChange { start_offset, largest_timestamp, dead, removed, ref ranges, ref payer_user, ref payer_client_id }: &ShareChange,
) -> Option<StateChange> {
    let ranges = ranges.iter().map(|&ShareRange { first, last, state, delivery_count, not_before }| {
        Some(StoredRange { first, last, state: RangeState::from_code(state)?, delivery_count, not_before })
    });
    let ranges = ranges.collect::<Option<_>>()?;
    let payer = Payer::new(payer_user, payer_client_id);
    Some(StateChange { start_offset, ranges, payer, largest_timestamp, dead, removed }).filter(StateChange::is_valid)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operations_and_results_arrive_as_they_were_sent() {
        let key = ShareKey { group: "g".into(), partition: TopicIdPartition { topic: TopicId::ZERO, partition: 1 } };
        let writer = Writer { state_epoch: 2, leader_epoch: 3, load_id: 4 };
        let delayed = StoredRange { delivery_count: 5, not_before: 6, ..StoredRange::undelivered(8, 9) };
        let ranges = vec![delayed, StoredRange::finished(11, 12)];
        let change = StateChange {
            start_offset: 7,
            ranges,
            payer: Payer::new("alice", "app"),
            largest_timestamp: 13,
            dead: 14,
            removed: 21,
        };
        let loaded = Outcome::Loaded(Loaded { writer, state: ShareState::default().changed(&change) });
        let start = EpochOffset { leader_epoch: 15, offset: 0 };
        let log = LogEpochs { start: 20, ends: vec![start] };
        let summary =
            Summary { state_epoch: 1, leader_epoch: 2, start_offset: 3, finished: 4, dead: 5, pending_dead_letters: 6 };
        for (operation, outcome) in [
            (Operation::Initialize { state_epoch: 16, start, log: log.clone() }, Outcome::Done),
            (Operation::Load { leader_epoch: 17, epoch_end: None, log: LogEpochs::default() }, loaded.clone()),
            (Operation::Preview { leader_epoch: 17, epoch_end: Some(start), log: log.clone() }, loaded.clone()),
            (Operation::Load { leader_epoch: 17, epoch_end: Some(start), log }, loaded),
            (Operation::Write { writer, sequence: 18, change }, Outcome::Done),
            (Operation::Read, Outcome::Summary(summary)),
            (Operation::Delete { state_epoch: 19 }, Outcome::Done),
        ] {
            let call = encode_operation(&key, &operation);
            assert_eq!((&key_of(&call), decode_operation(&call).as_ref()), (&key, Some(&operation)));
            for result in errors(&encode_writer(writer)).map(|(error, _)| Err(error)).into_iter().chain([Ok(outcome)]) {
                assert_eq!(decode_result(&operation, &encode_result(&result)), result);
            }
        }
    }
}
