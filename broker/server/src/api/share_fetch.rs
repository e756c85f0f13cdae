// SPDX-License-Identifier: Apache-2.0
//! ShareFetch (78): stores the acknowledgements of a member of a share group, then acquires records or waits for them.
//!
//! The handler awaits nothing between acquiring the first record and responding. So a request that is dropped together
//! with its connection has acquired nothing, and a waiting request holds no records in memory.
mod acquisition;
mod read;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use odradek_groups::MAX_SHARE_PARTITIONS;
use odradek_model::{TopicId, TopicIdPartition};
use odradek_share::ShareError;
use odradek_wire::messages::{
    AcquiredRecords, ShareAcquireMode, ShareFetchPartitionData, ShareFetchRequest, ShareFetchResponse,
    ShareFetchableTopicResponse,
};
use odradek_wire::{ApiKey, ErrorCode};
use tokio::time::{Instant, timeout};

use self::acquisition::{Acquisition, Fetch};
use super::fetch::{LONGEST_WAIT, SEND_FROM};
use super::share_sessions::{Acknowledgements, CLOSING_EPOCH, Failure, OPENING_EPOCH, Session, by_topic};
use crate::authorization::Authorize;
use crate::broker::Broker;
use crate::client_quotas::QuotaClient;
use crate::fetch_limits::FetchAccount;
use crate::request::{HandlerOutcome, PreparedResponse, RequestContext};

/// The wait of a client that asks the brokers in turn. With three brokers, it returns to each within 100 ms.
const TURN_WAIT: Duration = Duration::from_millis(40);

/// [`Session`] checks the group, and each topic of the session.
impl Authorize for ShareFetchRequest {}

pub(crate) fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext<'_>,
    mut request: ShareFetchRequest,
) -> HandlerOutcome<ShareFetchResponse> {
    let mut acknowledgements = Acknowledgements::new();
    for topic in std::mem::take(&mut request.topics) {
        for partition in topic.partitions {
            let key = TopicIdPartition { topic: TopicId(topic.topic_id), partition: partition.partition_index };
            acknowledgements.entry(key).or_default().extend(partition.acknowledgement_batches);
        }
    }
    let named: Vec<_> = acknowledgements.keys().copied().collect();
    let wait = Duration::from_millis(request.max_wait_ms.max(0) as u64).min(LONGEST_WAIT);
    let stopping = context.connection.stopping.clone();
    let selector = (request.group_id.as_deref(), request.member_id.as_deref(), request.share_session_epoch);
    let begun = Session::begin(broker, context, selector, validate(&request, &acknowledgements))
        .and_then(|session| Ok((update_session(&session, &request, &named)?, session)));
    let (partitions, session) = match begun {
        Ok(begun) => begun,
        Err(Failure { code, message }) => {
            let response =
                ShareFetchResponse { error_code: code.code(), error_message: message, ..ShareFetchResponse::default() };
            if code != ErrorCode::ShareSessionLimitReached {
                return HandlerOutcome::ready(response);
            }
            // Clients retry at once.
            return HandlerOutcome::pending(async move {
                _ = timeout(wait, stopping.cancelled()).await;
                response.into()
            });
        }
    };
    let stored = session.acknowledge(&acknowledgements, request.is_renew_ack);
    if request.share_session_epoch == CLOSING_EPOCH {
        session.close();
    }
    let quota = broker.client_quotas.consumer(context.connection, context.client_id());
    let max_bytes = (request.max_bytes.max(0) as usize)
        .min(broker.settings.number("fetch.max.bytes") as usize)
        .min(quota.as_ref().map_or(usize::MAX, |client| broker.client_quotas.largest_fetch(client)));
    let account = FetchAccount::new(context.connection, false);
    // A client beyond its allowance does not wait, and one with too many unread responses gets no records.
    let name_bytes = quota.as_ref().map_or(0, QuotaClient::client_id_bytes);
    let permit = (!wait.is_zero()).then(|| broker.limits.fetches.permit_wait(&account, partitions.len(), name_bytes));
    let allowance = broker.limits.reads.read_allowance(&account.flow);
    let is_limited = matches!(permit, Some(None)) || allowance.is_none();
    let max_bytes = max_bytes.min(allowance.unwrap_or(0).max(SEND_FROM));
    let fetch = Fetch {
        session,
        partitions,
        max_records: if allowance.is_some() { request.max_records } else { 0 },
        batch_size: request.batch_size,
        is_record_limit: request.share_acquire_mode == ShareAcquireMode::RecordLimit as i8,
        min_bytes: (request.min_bytes.max(0) as usize).min(max_bytes),
        max_bytes,
        deadline: Instant::now()
            + if is_limited { Duration::ZERO } else { wait.min(longest_wait(broker, context, &request)) },
        account,
        reader: broker.reader_for(context.connection.account()),
        stopping,
        connection: Arc::clone(&context.connection.end),
    };
    let audited = broker.clients.audit.logs_uses(context.connection).then(|| Box::new(context.connection.clone()));
    HandlerOutcome::pending(async move {
        let failures = stored.await;
        let mut acquisition = fetch.acquire().await;
        drop(permit);
        if is_limited && acquisition.deliveries.is_empty() {
            fetch.account.back_off();
        }
        if let Some(client) = &quota {
            apply_quota(&fetch.session, client, &mut acquisition);
        }
        if !acquisition.deliveries.is_empty() {
            fetch.connection.track_next_response();
        }
        if let Some(connection) = audited {
            let delivered = acquisition.deliveries.values().map(|one| (one.replica.topic.as_str(), one.records.len()));
            fetch.session.broker.clients.audit.record_reads(&connection, ApiKey::ShareFetch, delivered);
        }
        let mut prepared = respond(&fetch.session, &named, failures, acquisition);
        prepared.response.throttle_time_ms = fetch.account.throttle.time_ms();
        prepared
    })
}

/// A client that asks one broker at a time must not wait here for long, since another broker may have jobs for it.
fn longest_wait(broker: &Broker, context: &RequestContext<'_>, request: &ShareFetchRequest) -> Duration {
    let is_record_limit = request.share_acquire_mode == ShareAcquireMode::RecordLimit as i8;
    let takes_turns =
        context.connection.asks_brokers_in_turn(is_record_limit) && broker.image().brokers().nth(1).is_some();
    if !takes_turns || request.min_bytes > 1 {
        return LONGEST_WAIT;
    }
    // With a millisecond for each session, the short waits add at most 1,000 requests a second.
    TURN_WAIT.max(Duration::from_millis(broker.queues.shards.budget.sessions() as u64))
}

fn validate(request: &ShareFetchRequest, acknowledgements: &Acknowledgements) -> Result<(), ShareError> {
    let has_acknowledgements = acknowledgements.values().any(|batches| !batches.is_empty());
    let amounts = [request.max_records, request.max_bytes, request.min_bytes, request.max_wait_ms];
    let forgotten: usize = request.forgotten_topics_data.iter().map(|topic| topic.partitions.len()).sum();
    let problem = if request.share_session_epoch == OPENING_EPOCH && has_acknowledgements {
        "the request that opens a share session cannot acknowledge records"
    } else if request.is_renew_ack && amounts != [0; 4] {
        "a request that renews locks must ask for no records, no bytes and no wait"
    } else if acknowledgements.len().max(forgotten) > MAX_SHARE_PARTITIONS {
        "the request has more partitions than a share group can have"
    } else {
        return Ok(());
    };
    Err(ShareError::InvalidRequest(problem))
}

/// Returns the partitions to read.
fn update_session(
    session: &Session,
    request: &ShareFetchRequest,
    added: &[TopicIdPartition],
) -> Result<Vec<TopicIdPartition>, ShareError> {
    if request.share_session_epoch == CLOSING_EPOCH {
        return Ok(Vec::new());
    }
    let mut forgotten = Vec::new();
    for topic in &request.forgotten_topics_data {
        let id = TopicId(topic.topic_id);
        forgotten.extend(topic.partitions.iter().map(|&partition| TopicIdPartition { topic: id, partition }));
    }
    match session.driver().call(|leader, _| leader.update_session(session.id, added, &forgotten)) {
        Ok(partitions) if partitions.len() <= MAX_SHARE_PARTITIONS => Ok(partitions),
        refused => {
            // Clients open a new session after these errors.
            session.driver().call(|leader, now| leader.close_unused_session(session.id, now));
            Err(refused.err().unwrap_or(ShareError::SessionLimitReached))
        }
    }
}

/// Gives the records back if the client would exceed its quota. It repeats its request after the throttle.
fn apply_quota(session: &Session, client: &QuotaClient, acquisition: &mut Acquisition) {
    if acquisition.bytes > 0 && !session.broker.client_quotas.admit_fetch(client, acquisition.bytes) {
        for (partition, delivery) in std::mem::take(&mut acquisition.deliveries) {
            let key = session.key(partition);
            session.driver().call(|leader, now| leader.give_back(session.id, &key, &delivery.acquired, now));
        }
    }
}

/// The response has the partitions that the request has named, and those with records or errors.
fn respond(
    session: &Session,
    named: &[TopicIdPartition],
    acknowledgement_failures: BTreeMap<TopicIdPartition, Failure>,
    acquisition: Acquisition,
) -> PreparedResponse<ShareFetchResponse> {
    let mut results: BTreeMap<_, _> = named.iter().map(|named| (*named, ShareFetchPartitionData::default())).collect();
    for (partition, Failure { code, message }) in acknowledgement_failures {
        let result = results.entry(partition).or_default();
        (result.acknowledge_error_code, result.acknowledge_error_message) = (code.code(), message);
    }
    for (partition, Failure { code, message }) in acquisition.failures {
        let result = results.entry(partition).or_default();
        (result.error_code, result.error_message) = (code.code(), message);
    }
    let (mut files, mut copied) = (Vec::new(), 0);
    for (partition, delivery) in acquisition.deliveries {
        delivery.replica.metrics.fetch_requests.inc();
        delivery.replica.metrics.bytes_out.inc_by(delivery.records.len() as u64);
        delivery.replica.count_share_fetch(delivery.records.len());
        copied += if delivery.file.is_none() { delivery.records.len() } else { 0 };
        files.extend(delivery.file);
        let result = results.entry(partition).or_default();
        result.records = Some(delivery.records);
        result.acquired_records.extend(delivery.acquired.iter().map(|range| AcquiredRecords {
            first_offset: range.first,
            last_offset: range.last,
            delivery_count: range.delivery_count,
        }));
    }
    let mut node_endpoints = Vec::new();
    for (partition, result) in &mut results {
        let codes = [result.error_code, result.acknowledge_error_code];
        result.partition_index = partition.partition;
        result.current_leader = session.leader_after(&codes, *partition, &mut node_endpoints);
    }
    let response = ShareFetchResponse {
        acquisition_lock_timeout_ms: acquisition.lock_duration_ms,
        responses: by_topic(results, |topic_id, partitions| ShareFetchableTopicResponse { topic_id, partitions }),
        node_endpoints,
        ..ShareFetchResponse::default()
    };
    let charge = (copied > 0).then(|| session.broker.limits.reads.charge_available(copied, copied));
    PreparedResponse { charge, files, ..response.into() }
}
