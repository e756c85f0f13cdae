// SPDX-License-Identifier: Apache-2.0
//! The client that calls share coordinators and the leaders of share partitions, whether they run on this broker or on
//! another one (docs/protocol/share-state.md).
//!
//! Concurrent calls to the same broker share one request. Each step has a deadline of 5 s.
//!
//! This module must not depend on how a leader handles a call, which belongs to [`crate::queues::calls`].
pub(crate) mod encoding;

use std::time::Duration;

use bytes::Bytes;
use odradek_coordinator_tasks::leader_of;
use odradek_model::{
    Account, BrokerId, CoordinatorKind, LeaderEpoch, OFFSETS_TOPIC, Offset, SHARE_STATE_TOPIC, TopicId,
    TopicIdPartition,
};
use odradek_share_state::{
    EpochOffset, Loaded, LogEpochs, Operation, Outcome, ShareKey, StartAt, StateEpoch, StateError, StateResult, Summary,
};
use odradek_wire::ErrorCode;
use odradek_wire::private::{QueueReport, ShareAnswer, ShareCall};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use self::encoding::{call_about, decode_log, decode_result, encode_operation};
use super::events::{self, StateStep};
use super::{QueuedCall, Queues, SHARE_CALL_TIMEOUT_MS, log_epochs};
use crate::topic_creation::create_internal_topic;

pub(crate) const TIMEOUT: Duration = Duration::from_millis(SHARE_CALL_TIMEOUT_MS as u64);
/// The first pause before a retry, about the time in which metadata reaches all brokers. It doubles.
const MIN_PAUSE: Duration = Duration::from_millis(10);
/// So a call makes at most 25 attempts.
const MAX_PAUSE: Duration = Duration::from_millis(250);

/// Runs an operation on the coordinator of the share partition. The first `Initialize` creates the topic.
///
/// # Errors
/// Fails if the share coordinator stays unavailable during the retries, or rejects the operation.
pub async fn execute(queues: &Queues, key: ShareKey, operation: Operation) -> StateResult {
    retry(|| execute_once(queues, &key, &operation)).await
}

async fn execute_once(queues: &Queues, key: &ShareKey, operation: &Operation) -> StateResult {
    execute_once_for(queues, &Account::COMMON, key, operation).await
}

async fn execute_once_for(queues: &Queues, account: &Account, key: &ShareKey, operation: &Operation) -> StateResult {
    if queues.replicas.image().partition(key.partition).is_none() {
        return Err(StateError::UnknownPartition);
    }
    if queues.replicas.image().topic(SHARE_STATE_TOPIC).is_none() {
        if !matches!(operation, Operation::Initialize { .. } | Operation::Delete { .. }) {
            return Err(StateError::NotInitialized);
        }
        // Boxed, since it would be most of the size of every write's future.
        Box::pin(create_topic(queues)).await;
    }
    let to = leader_of(&queues.replicas.image(), CoordinatorKind::Share, &key.coordinator_key())
        .ok_or(StateError::Unavailable)?;
    let result = if to == queues.replicas.id {
        execute_locally(queues, account, key.clone(), operation.clone()).await
    } else {
        let call = ShareCall { group_account: account.name().map(Into::into), ..encode_operation(key, operation) };
        let answer = send(queues, to, call).await.ok_or(StateError::Unavailable)?;
        decode_result(operation, &answer)
    };
    // One of the two brokers has older metadata.
    result.map_err(|error| if error == StateError::UnknownPartition { StateError::Unavailable } else { error })
}

/// Runs an operation on this broker's coordinator.
pub(super) async fn execute_locally(
    queues: &Queues,
    account: &Account,
    key: ShareKey,
    operation: Operation,
) -> StateResult {
    if let Operation::Write { writer, .. } = &operation
        && is_deposed(queues, key.partition, writer.leader_epoch)
    {
        return Err(StateError::FencedLeaderEpoch);
    }
    queues.coordinators.execute(account, key, operation).await
}

/// Whether the broker that led the partition in `epoch` has lost the leadership since, even if it leads again now. It may have been
/// fenced and have missed a change of the group's settings, so its writes must end even before a successor loads the state.
fn is_deposed(queues: &Queues, key: TopicIdPartition, epoch: LeaderEpoch) -> bool {
    // This rule would hide nearly every write that the bug accepts.
    if odradek_model::Planted::default().has(odradek_share_state::PlantedBug::OldLeaderWriteAccepted) {
        return false;
    }
    let image = queues.replicas.image();
    image.partition(key).is_some_and(|partition| partition.leader_since > epoch)
}

/// One attempt for all partitions that need the topic at the same time.
async fn create_topic(queues: &Queues) {
    let mut attempted = queues.topic_creation.lock().await;
    let is_needed = queues.replicas.image().topic(SHARE_STATE_TOPIC).is_none();
    if is_needed && attempted.is_none_or(|at| at.elapsed() >= MAX_PAUSE) {
        *attempted = Some(Instant::now());
        create_internal_topic(&queues.topic_creator, CoordinatorKind::Share).await;
    }
}

/// Takes over the state for this broker, which leads the partition in `leader_epoch`.
///
/// # Errors
/// Fails if the share coordinator stays unavailable or rejects the load, or if this broker no longer leads in
/// `leader_epoch`. Never returns `EpochEndNeeded`.
pub async fn load(queues: &Queues, key: ShareKey, leader_epoch: LeaderEpoch) -> Result<Loaded, StateError> {
    request_state(queues, key, leader_epoch, |leader_epoch, epoch_end, log| Operation::Load {
        leader_epoch,
        epoch_end,
        log,
    })
    .await
}

/// The state that [`load`] would return, without a write.
pub(crate) async fn preview(queues: &Queues, key: ShareKey, leader_epoch: LeaderEpoch) -> Result<Loaded, StateError> {
    request_state(queues, key, leader_epoch, |leader_epoch, epoch_end, log| Operation::Preview {
        leader_epoch,
        epoch_end,
        log,
    })
    .await
}

async fn request_state(
    queues: &Queues,
    key: ShareKey,
    leader_epoch: LeaderEpoch,
    operation: fn(LeaderEpoch, Option<EpochOffset>, LogEpochs) -> Operation,
) -> Result<Loaded, StateError> {
    retry(|| async {
        let replica = queues.replicas.replica(key.partition).ok_or(StateError::FencedLeaderEpoch)?;
        let describe = |stored| log_epochs::describe(&replica, leader_epoch, stored);
        let log = describe(leader_epoch)?;
        let mut result = execute_once(queues, &key, &operation(leader_epoch, None, log)).await;
        if let Err(StateError::EpochEndNeeded { leader_epoch: stored }) = result {
            let end = replica.epoch_end(stored, Some(leader_epoch)).or(Err(StateError::FencedLeaderEpoch))?;
            let offset = end.map_or_else(|| replica.log_end(), |(_, end)| end);
            let (epoch_end, log) = (Some(EpochOffset { leader_epoch: stored, offset }), describe(stored)?);
            result = execute_once(queues, &key, &operation(leader_epoch, epoch_end, log)).await;
        }
        match result {
            Ok(Outcome::Loaded(loaded)) => Ok(loaded),
            Ok(_) | Err(StateError::EpochEndNeeded { .. }) => Err(StateError::Unavailable),
            Err(error) => Err(error),
        }
    })
    .await
}

/// What is stored, without the ranges.
///
/// # Errors
/// Fails if the share coordinator stays unavailable during the retries, or rejects the operation.
pub async fn read(queues: &Queues, key: ShareKey) -> Result<Summary, StateError> {
    match execute(queues, key, Operation::Read).await? {
        Outcome::Summary(summary) => Ok(summary),
        Outcome::Done | Outcome::Loaded(_) => Err(StateError::Invalid),
    }
}

/// Creates or resets the state. When this returns, the leader no longer serves state of a lower epoch.
///
/// # Errors
/// Fails if the share coordinator or the partition's leader stays unavailable, or if the change is rejected, for
/// example because `state_epoch` is fenced.
pub async fn initialize(
    queues: &Queues,
    key: ShareKey,
    state_epoch: StateEpoch,
    start: StartAt,
) -> Result<(), StateError> {
    initialize_for(queues, &Account::COMMON, key, state_epoch, start).await
}

/// Like [`initialize`], and charges the state to `account`.
pub(crate) async fn initialize_for(
    queues: &Queues,
    account: &Account,
    key: ShareKey,
    state_epoch: StateEpoch,
    start: StartAt,
) -> Result<(), StateError> {
    let (resolved, log) = resolve(queues, account, key.clone(), start).await?;
    let operation = Operation::Initialize { state_epoch, start: resolved, log };
    events::report(&key, state_epoch, StateStep::Initializing(start, resolved));
    retry(|| execute_once_for(queues, account, &key, &operation)).await?;
    events::report(&key, state_epoch, StateStep::Initialized);
    invalidate(queues, &key, state_epoch).await
}

/// Deletes the state. When this returns, the leader no longer serves it.
///
/// # Errors
/// Fails if the share coordinator or the partition's leader stays unavailable, or if the change is rejected, for
/// example because `state_epoch` is fenced.
pub async fn delete(queues: &Queues, key: ShareKey, state_epoch: StateEpoch) -> Result<(), StateError> {
    delete_for(queues, &Account::COMMON, key, state_epoch).await
}

/// Like [`delete`], and charges the marker of the deletion to `account`.
pub(crate) async fn delete_for(
    queues: &Queues,
    account: &Account,
    key: ShareKey,
    state_epoch: StateEpoch,
) -> Result<(), StateError> {
    let operation = Operation::Delete { state_epoch };
    events::report(&key, state_epoch, StateStep::Deleting);
    match retry(|| execute_once_for(queues, account, &key, &operation)).await {
        Ok(_) => {
            events::report(&key, state_epoch, StateStep::Deleted);
            invalidate(queues, &key, state_epoch.saturating_add(1)).await
        }
        // Coordinators remove the state of a deleted topic themselves.
        Err(StateError::UnknownPartition) => Ok(()),
        Err(error) => Err(error),
    }
}

async fn invalidate(queues: &Queues, key: &ShareKey, below: StateEpoch) -> Result<(), StateError> {
    let mut call = call_about(key, ShareCall::INVALIDATE);
    call.writer.state_epoch = below;
    retry(|| async {
        match ask_leader(queues, key.partition, call.clone()).await {
            // The next leader loads the new state.
            Ok(_) | Err(ErrorCode::LeaderNotAvailable | ErrorCode::UnknownTopicOrPartition) => Ok(()),
            Err(_) => Err(StateError::Unavailable),
        }
    })
    .await
}

/// Asks the partition's leader for a start, and for the epochs of its log. A search of tiered storage is charged to
/// `account`.
///
/// # Errors
/// Returns [`StateError::UnknownPartition`] if the partition does not exist, and [`StateError::Unavailable`] if its
/// leader gives no usable response during the retries.
pub async fn resolve(
    queues: &Queues,
    account: &Account,
    key: ShareKey,
    start: StartAt,
) -> Result<(EpochOffset, LogEpochs), StateError> {
    let (kind, number) = match start {
        StartAt::Earliest | StartAt::Offset(..=0) => (ShareCall::CLAMP_OFFSET, 0),
        StartAt::Latest => (ShareCall::CLAMP_OFFSET, Offset::MAX),
        StartAt::Offset(offset) => (ShareCall::CLAMP_OFFSET, offset),
        StartAt::Time(timestamp) => (ShareCall::FIND_TIME, timestamp.max(0)),
    };
    retry(|| async {
        let group_account = account.name().filter(|_| kind == ShareCall::FIND_TIME).map(Into::into);
        match ask_leader(queues, key.partition, ShareCall { number, group_account, ..call_about(&key, kind) }).await {
            Ok(answer) => {
                let start = EpochOffset { leader_epoch: answer.writer.leader_epoch, offset: answer.number };
                Ok((start, decode_log(answer.log.as_ref())))
            }
            Err(ErrorCode::LeaderNotAvailable) if (kind, number) == (ShareCall::CLAMP_OFFSET, 0) => {
                Ok((EpochOffset::EARLIEST, LogEpochs::default()))
            }
            Err(ErrorCode::UnknownTopicOrPartition) => Err(StateError::UnknownPartition),
            Err(_) => Err(StateError::Unavailable),
        }
    })
    .await
}

/// The jobs of a share partition as its leader counts them, which loads it for that. One attempt.
pub(crate) async fn counts(queues: &Queues, key: ShareKey) -> Result<QueueReport, ErrorCode> {
    Ok(ask_leader(queues, key.partition, call_about(&key, ShareCall::COUNT)).await?.report)
}

/// The topics for which a group has state, from its coordinator. None unless it is a share group.
pub(crate) async fn group_topics(queues: &Queues, group: &str) -> Result<Vec<TopicId>, StateError> {
    if queues.replicas.image().topic(OFFSETS_TOPIC).is_none() {
        return Ok(Vec::new());
    }
    retry(|| async {
        let to = leader_of(&queues.replicas.image(), CoordinatorKind::Group, group).ok_or(StateError::Unavailable)?;
        let call = ShareCall { kind: ShareCall::GROUP_TOPICS, group: group.into(), ..ShareCall::default() };
        let answer = send(queues, to, call).await.filter(|answer| answer.error_code == ErrorCode::None.code());
        Ok(answer.ok_or(StateError::Unavailable)?.topic_ids.into_iter().map(TopicId).collect())
    })
    .await
}

/// As [`counts`], but a share partition without workers is not loaded, so that watching a queue writes nothing.
pub(crate) async fn measure(queues: &Queues, key: &ShareKey) -> Result<QueueReport, ErrorCode> {
    Ok(ask_leader(queues, key.partition, call_about(key, ShareCall::MEASURE)).await?.report)
}

/// Appends a batch with acks=all. While the partition is slow, the same bytes are sent again up to four times, and its leader
/// recognises them once they are committed. After an error the batch may still be appended.
pub(crate) async fn append_dead_letters(
    queues: &Queues,
    partition: TopicIdPartition,
    batch: Bytes,
) -> Result<(), ErrorCode> {
    let call = call_about(&ShareKey { group: "".into(), partition }, ShareCall::APPEND_DEAD_LETTERS);
    let (call, deadline, mut pause) = (ShareCall { batch, ..call }, Instant::now() + TIMEOUT, MAX_PAUSE);
    loop {
        match ask_leader(queues, partition, call.clone()).await {
            Err(ErrorCode::RequestTimedOut) if Instant::now() + pause < deadline => sleep(pause).await,
            result => return result.map(drop),
        }
        pause *= 2;
    }
}

async fn ask_leader(queues: &Queues, partition: TopicIdPartition, call: ShareCall) -> Result<ShareAnswer, ErrorCode> {
    let leader = queues.replicas.image().partition(partition).ok_or(ErrorCode::UnknownTopicOrPartition)?.leader;
    let answer = timeout(TIMEOUT, send(queues, leader.ok_or(ErrorCode::LeaderNotAvailable)?, call)).await;
    let answer = answer.ok().flatten().ok_or(ErrorCode::RequestTimedOut)?;
    match ErrorCode::from_code(answer.error_code).unwrap_or(ErrorCode::UnknownServerError) {
        ErrorCode::None => Ok(answer),
        code => Err(code),
    }
}

async fn send(queues: &Queues, to: BrokerId, call: ShareCall) -> Option<ShareAnswer> {
    let (answer, answered) = oneshot::channel();
    queues.outgoing.send(QueuedCall { to, call, answer }).await.ok()?;
    answered.await.ok()
}

/// Repeats an attempt while it is [`StateError::Unavailable`], until [`TIMEOUT`].
async fn retry<T, F: Future<Output = Result<T, StateError>>>(attempt: impl Fn() -> F) -> Result<T, StateError> {
    let attempts = async {
        let mut pause = MIN_PAUSE;
        loop {
            match attempt().await {
                Err(StateError::Unavailable) => sleep(pause).await,
                result => return result,
            }
            pause = (pause * 2).min(MAX_PAUSE);
        }
    };
    timeout(TIMEOUT, attempts).await.unwrap_or(Err(StateError::Unavailable))
}
