// SPDX-License-Identifier: Apache-2.0
//! Answers the calls for this broker's share coordinators, and for the partitions that it leads.
use std::sync::Arc;

use odradek_coordinator::journal_partition;
use odradek_groups::GroupError;
use odradek_model::{Account, Offset, SHARE_STATE_TOPIC, Timestamp, TopicIdPartition};
use odradek_partition::{Isolation, OffsetSpec};
use odradek_peers::PeerLane;
use odradek_wire::ErrorCode;
use odradek_wire::private::{ShareAnswer, ShareCall, ShareCallsRequest, ShareCallsResponse, ShareWriter};

use crate::queues::Queues;
use crate::queues::client::encoding::{decode_operation, encode_log, encode_result, key_of};
use crate::queues::{leader, log_epochs};

/// Calls that may be slow have their own lanes. A count may wait for a load or a preview, so it never shares their lanes.
pub(super) fn lane_of(call: &ShareCall) -> PeerLane {
    match call.kind {
        ShareCall::CLAMP_OFFSET | ShareCall::INVALIDATE | ShareCall::PREVIEW => PeerLane::ShareControl,
        ShareCall::FIND_TIME | ShareCall::COUNT | ShareCall::MEASURE | ShareCall::GROUP_TOPICS => {
            PeerLane::ShareQuestions
        }
        ShareCall::APPEND_DEAD_LETTERS => PeerLane::DeadLetters,
        _ => PeerLane::ShareState,
    }
}

/// Answers another broker. The response does not wait long for a partition that commits nothing.
pub(crate) async fn answer_all(queues: &Arc<Queues>, request: ShareCallsRequest) -> ShareCallsResponse {
    let journals = queues.replicas.image().topic(SHARE_STATE_TOPIC).map_or(1, |topic| topic.partitions.len());
    let (topic, journals) = (Arc::<str>::from(SHARE_STATE_TOPIC), i32::try_from(journals).unwrap_or(i32::MAX));
    let awaited = |call: &ShareCall| {
        let key = key_of(call).coordinator_key();
        match lane_of(call) {
            PeerLane::ShareState => (Arc::clone(&topic), journal_partition(&key, journals)),
            _ => (key.into(), i32::from(call.kind)),
        }
    };
    let mut calls = request.calls;
    let answers = queues.incoming.run(calls.iter().map(awaited).collect(), |index| {
        let (queues, call) = (Arc::clone(queues), std::mem::take(&mut calls[index]));
        async move {
            let answer = answer(&queues, call).await;
            let is_success = answer.error_code == ErrorCode::None.code();
            (answer, is_success)
        }
    });
    let answers = answers.await.into_iter().map(|answer| answer.unwrap_or_else(|| failed(ErrorCode::RequestTimedOut)));
    ShareCallsResponse { answers: answers.collect() }
}

/// The caller needs a deadline.
pub(super) async fn answer(queues: &Arc<Queues>, call: ShareCall) -> ShareAnswer {
    let key = key_of(&call);
    let answer = match call.kind {
        ShareCall::CLAMP_OFFSET => {
            find_start(queues, key.partition, call.number, None).ok_or(ErrorCode::OffsetNotAvailable)
        }
        ShareCall::FIND_TIME => {
            let this = Arc::clone(queues);
            let find = move || find_start(&this, key.partition, Offset::MAX, Some(call.number));
            queues.reads.run_for_group(&Account::COMMON, &key.group, find).await.ok_or(ErrorCode::OffsetNotAvailable)
        }
        ShareCall::MEASURE if !leader::is_loaded(queues, &key) => {
            leader::count_stored(queues, key).await.map(|report| ShareAnswer { report, ..ShareAnswer::default() })
        }
        ShareCall::COUNT | ShareCall::MEASURE => {
            leader::counts(queues, key).await.map(|report| ShareAnswer { report, ..ShareAnswer::default() })
        }
        ShareCall::INVALIDATE => {
            leader::invalidate(queues, &key, call.writer.state_epoch);
            Ok(ShareAnswer::default())
        }
        ShareCall::APPEND_DEAD_LETTERS => {
            leader::append_dead_letters(queues, key.partition, call.batch).await.map(|()| ShareAnswer::default())
        }
        ShareCall::GROUP_TOPICS => match queues.groups.describe_share_group(&key.group) {
            Ok(group) => {
                Ok(ShareAnswer { topic_ids: group.topics().map(|id| id.0).collect(), ..ShareAnswer::default() })
            }
            Err(refusal) if refusal.error == GroupError::GroupIdNotFound => Ok(ShareAnswer::default()),
            Err(_) => Err(ErrorCode::CoordinatorNotAvailable),
        },
        _ => match decode_operation(&call) {
            Some(operation) => {
                let account = Account::from_name(call.group_account.as_deref());
                Ok(encode_result(&queues.coordinators.execute(&account, key, operation).await))
            }
            None => Err(ErrorCode::InvalidRequest),
        },
    };
    answer.unwrap_or_else(failed)
}

/// The lowest of the high watermark, `max`, and the offset for `time`, but at least the log start offset. Blocks for a time.
/// `None` if this broker does not lead, does not know the high watermark yet, or cannot read the log.
fn find_start(
    queues: &Queues,
    partition: TopicIdPartition,
    max: Offset,
    time: Option<Timestamp>,
) -> Option<ShareAnswer> {
    let replica = queues.replicas.replica(partition)?;
    let view = replica.view(None).ok()?;
    let log = log_epochs::describe(&replica, view.leader_epoch(), view.leader_epoch())?;
    let mut number = max;
    for spec in [OffsetSpec::Latest].into_iter().chain(time.map(OffsetSpec::AtTime)) {
        // The start of the log does not depend on the high watermark, which a new leader may not know yet.
        if number > log.start
            && let offset @ 0.. = view.list_offset(spec, Isolation::ReadUncommitted).ok()?.offset
        {
            number = number.min(offset);
        }
    }
    let writer = ShareWriter { leader_epoch: view.leader_epoch(), ..ShareWriter::default() };
    Some(ShareAnswer { writer, number: number.max(log.start), log: Some(encode_log(&log)), ..ShareAnswer::default() })
}

fn failed(code: ErrorCode) -> ShareAnswer {
    ShareAnswer { error_code: code.code(), ..ShareAnswer::default() }
}
