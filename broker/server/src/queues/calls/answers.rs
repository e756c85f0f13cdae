// SPDX-License-Identifier: Apache-2.0
//! Answers the calls for this broker's share coordinators, and for the partitions that it leads.
use std::sync::Arc;

use odradek_coordinator::journal_partition;
use odradek_groups::GroupError;
use odradek_model::{Account, Offset, SHARE_STATE_TOPIC, Timestamp, TopicIdPartition};
use odradek_partition::{Isolation, OffsetSpec, PartitionView};
use odradek_peers::PeerLane;
use odradek_replication_tasks::Replica;
use odradek_share_state::ShareKey;
use odradek_tiering_tasks::reads::TimeQuery;
use odradek_wire::ErrorCode;
use odradek_wire::private::{ShareAnswer, ShareCall, ShareCallsRequest, ShareCallsResponse, ShareWriter};

use crate::queues::Queues;
use crate::queues::client::encoding::{decode_operation, encode_log, encode_result, key_of};
use crate::queues::client::execute_locally;
use crate::queues::{leader, log_epochs};
use crate::tiered_reader::RemoteSearch;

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
            let led = led_replica(queues, key.partition);
            led.and_then(|(replica, view)| find_start(&replica, &view, call.number))
                .ok_or(ErrorCode::OffsetNotAvailable)
        }
        ShareCall::FIND_TIME => {
            let account = Account::from_name(call.group_account.as_deref());
            // Boxed, since a search would otherwise enlarge the future of every call.
            Box::pin(find_time(queues, &key, call.number, account)).await.ok_or(ErrorCode::OffsetNotAvailable)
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
                Ok(encode_result(&execute_locally(queues, &account, key, operation).await))
            }
            None => Err(ErrorCode::InvalidRequest),
        },
    };
    answer.unwrap_or_else(failed)
}

fn led_replica(queues: &Queues, partition: TopicIdPartition) -> Option<(Arc<Replica>, PartitionView)> {
    let replica = queues.replicas.replica(partition)?;
    let view = replica.view(None).ok()?;
    Some((replica, view))
}

/// The offset of the first record at or after `time`, or else the high watermark. `None` if this broker does not lead, or
/// cannot search the whole log.
async fn find_time(queues: &Arc<Queues>, key: &ShareKey, time: Timestamp, account: Account) -> Option<ShareAnswer> {
    let (this, partition, isolation) = (Arc::clone(queues), key.partition, Isolation::ReadUncommitted);
    let search_log = move || {
        let (replica, view) = led_replica(&this, partition)?;
        let latest = find_start(&replica, &view, Offset::MAX)?;
        let found = view.list_offset(OffsetSpec::AtTime(time), isolation).ok()?;
        let search = RemoteSearch::after_local(&replica, &view, TimeQuery::AtOrAfter(time), isolation, found).ok()?;
        Some((latest, view.log_start_offset(), found, search))
    };
    let (mut answer, log_start, mut found, search) =
        queues.reads.run_for_group(&Account::COMMON, &key.group, search_log).await?;
    if let Some(search) = search {
        found = queues.reader.clone().for_account(account).search(&search).await.ok()?;
    }
    if found.offset >= 0 {
        answer.number = answer.number.min(found.offset).max(log_start);
    }
    Some(answer)
}

/// The lower of the high watermark and `max`, but at least the log start offset. `None` if this broker does not lead, or does
/// not know the high watermark or all leader epochs yet.
fn find_start(replica: &Replica, view: &PartitionView, max: Offset) -> Option<ShareAnswer> {
    let log = log_epochs::describe(replica, view.leader_epoch(), view.leader_epoch()).ok()?;
    // The start of the log does not depend on the high watermark, which a new leader may not know yet.
    let number = if max > log.start {
        max.min(view.list_offset(OffsetSpec::Latest, Isolation::ReadUncommitted).ok()?.offset)
    } else {
        max
    };
    let writer = ShareWriter { leader_epoch: view.leader_epoch(), ..ShareWriter::default() };
    Some(ShareAnswer { writer, number: number.max(log.start), log: Some(encode_log(&log)), ..ShareAnswer::default() })
}

fn failed(code: ErrorCode) -> ShareAnswer {
    ShareAnswer { error_code: code.code(), ..ShareAnswer::default() }
}
