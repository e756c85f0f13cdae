// SPDX-License-Identifier: Apache-2.0
//! Fetch (1): reads batches for consumers and followers, or waits for them (docs/protocol/client-contract.md, "Fetch").
//! Fetch sessions are in [`crate::fetch_sessions`].
//!
//! A follower's fetch offset moves the high watermark, so only an authenticated broker can fetch as a follower. Any
//! other client is a consumer, whatever replica id it sends.
//! Followers read up to the log end. The first pass over the partitions also updates the leader's state of the
//! follower.
//!
//! A waiting request has no memory charge except for its own bytes. It is woken by appends to its partitions.
mod read_pass;
mod resolved;

use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

use odradek_model::TopicId;
use odradek_net::direct_wake::wake_directly;
use odradek_partition::WaitError;
use odradek_replicas::RequestWait;
use odradek_wire::messages::{FetchRequest, FetchResponse, FetchableTopicResponse, NodeEndpoint, PartitionData};
use odradek_wire::{ErrorCode, Records};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

pub(super) use self::read_pass::SEND_FROM;
use self::read_pass::{
    DiskAccess, PartitionSource, ReadPass, ReadResult, find_sources, read_again, read_or_block, try_read,
};
use self::resolved::{FetchClient, ResolvedFetch};
use super::current_leader;
use crate::authorization::Authorize;
use crate::broker::Broker;
use crate::fetch_sessions::{IncludedPartitions, SessionRequest};
use crate::metrics::GaugeGuard;
use crate::request::{HandlerOutcome, PreparedResponse, RequestContext};

/// Upper limit of `fetch.max.wait.ms`. Above the request timeout of all clients.
pub(super) const LONGEST_WAIT: Duration = Duration::from_mins(5);

/// The session may have further partitions, so each one is checked when it is resolved.
impl Authorize for FetchRequest {}

pub(crate) fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext<'_>,
    request: FetchRequest,
) -> HandlerOutcome<FetchResponse> {
    let replica_id = if context.version >= 15 { request.replica_state.replica_id } else { request.replica_id };
    let follower = context.connection.auth.follower(replica_id);
    let session_request =
        SessionRequest { version: context.version, request: &request, is_follower: follower.is_some() };
    let requested = match broker.fetch_sessions.begin(&session_request, broker.clock.monotonic()) {
        Ok(requested) => requested,
        Err(code) => {
            return HandlerOutcome::ready(FetchResponse { error_code: code.code(), ..FetchResponse::default() });
        }
    };
    let fetch = ResolvedFetch::new(broker, context, &request, follower, requested);
    let wait = Duration::from_millis(request.max_wait_ms.max(0) as u64).min(LONGEST_WAIT);
    let deadline = Instant::now() + wait;
    let sources = find_sources(broker, &fetch, ReadPass::First);
    let first = match try_read(broker, &fetch, &sources, DiskAccess::CachedOnly) {
        None => FirstRead::NotCached(sources),
        Some(read) if read.is_complete(&fetch) || wait.is_zero() => {
            return HandlerOutcome::Ready(finish(broker, &fetch, read));
        }
        Some(read) => FirstRead::Incomplete(read),
    };
    let stopping = context.connection.stopping.clone();
    HandlerOutcome::Pending(Box::pin(wait_and_read(Arc::clone(broker), fetch, first, deadline, stopping)))
}

/// The result of the first pass if the response is not ready.
enum FirstRead {
    /// The records are not in the page cache.
    NotCached(Vec<PartitionSource>),
    /// There are not enough records.
    Incomplete(ReadResult),
}

/// Builds the response: adds current leaders, lets the session select the partitions and updates the metrics.
fn finish(broker: &Broker, fetch: &ResolvedFetch, read: ReadResult) -> PreparedResponse<FetchResponse> {
    if let Some(client) = fetch.quota_client.as_ref().filter(|_| read.bytes > 0)
        && !broker.client_quotas.admit_fetch(client, read.bytes)
    {
        return throttled(fetch);
    }
    let ReadResult { mut partitions, charge, mut files, revisits, .. } = read;
    fetch.session.with_watch(|watch| revisits.into_iter().for_each(|(slot, when)| watch.revisit(slot, when)));
    let mut endpoints: Vec<NodeEndpoint> = Vec::new();
    for (partition, data) in fetch.partitions.iter().zip(&mut partitions) {
        let leader_errors = [ErrorCode::NotLeaderOrFollower, ErrorCode::FencedLeaderEpoch];
        if fetch.version >= 16 && leader_errors.iter().any(|code| code.code() == data.error_code) {
            let (topic, index) = (TopicId(partition.requested.topic.id), partition.requested.partition);
            let (leader, endpoint) = current_leader(broker, &fetch.listener, topic, index);
            data.current_leader = leader;
            if let Some(endpoint) = endpoint.filter(|new| endpoints.iter().all(|known| known.node_id != new.node_id)) {
                endpoints.push(endpoint);
            }
        }
    }
    let read = fetch.partitions.iter().map(|partition| &partition.requested).zip(&partitions);
    let now = broker.clock.monotonic();
    let outcome = broker.fetch_sessions.end(&fetch.session, read, now, || broker.random.number());
    if outcome.evicted > 0 {
        broker.metrics.fetch_session_evictions.inc_by(outcome.evicted);
    }
    if outcome.included == IncludedPartitions::None {
        files.clear();
        endpoints.clear();
    } else if matches!(fetch.client, FetchClient::Consumer { .. }) {
        count(fetch, &partitions);
    }
    let response = FetchResponse {
        throttle_time_ms: fetch.throttle.time_ms(),
        error_code: outcome.error.code(),
        session_id: outcome.session_id,
        responses: by_topic(fetch, partitions, &outcome.included),
        node_endpoints: endpoints,
    };
    PreparedResponse { response, charge, files, waited: Duration::ZERO }
}

/// The response to a consumer that would exceed its quota: it has no records, and the client repeats its request after
/// the throttle.
fn throttled(fetch: &ResolvedFetch) -> PreparedResponse<FetchResponse> {
    let (error, session_id) = fetch.session.throttled();
    let throttle_time_ms = fetch.throttle.time_ms();
    FetchResponse { throttle_time_ms, error_code: error.code(), session_id, ..FetchResponse::default() }.into()
}

fn count(fetch: &ResolvedFetch, partitions: &[PartitionData]) {
    for (partition, data) in fetch.partitions.iter().zip(partitions) {
        let Ok(replica) = &partition.replica else { continue };
        replica.metrics.fetch_requests.inc();
        if data.error_code != 0 {
            replica.metrics.failed_fetch_requests.inc();
        }
        let bytes = data.records.as_ref().map_or(0, Records::len) as u64;
        if bytes > 0 {
            replica.metrics.bytes_out.inc_by(bytes);
        }
    }
}

/// The partitions in the response. Successive partitions of one topic are grouped.
fn by_topic(
    fetch: &ResolvedFetch,
    partitions: Vec<PartitionData>,
    included: &IncludedPartitions,
) -> Vec<FetchableTopicResponse> {
    let mut responses: Vec<FetchableTopicResponse> = Vec::new();
    for (place, (partition, data)) in fetch.partitions.iter().zip(partitions).enumerate() {
        let is_included = match included {
            IncludedPartitions::All => true,
            IncludedPartitions::Selected(selected) => selected[place],
            IncludedPartitions::None => false,
        };
        if !is_included {
            continue;
        }
        let topic = &partition.requested.topic;
        if let Some(last) = responses.last_mut().filter(|last| last.topic_id == topic.id && last.topic == topic.name) {
            last.partitions.push(data);
        } else {
            let of_topic = fetch.partitions[place..].iter().take_while(|next| next.requested.topic == *topic);
            let mut partitions = Vec::with_capacity(of_topic.count());
            partitions.push(data);
            responses.push(FetchableTopicResponse { topic: topic.name.clone(), topic_id: topic.id, partitions });
        }
    }
    responses
}

/// Waits for appends until there are enough records, the deadline has passed, or the broker stops.
async fn wait_and_read(
    broker: Arc<Broker>,
    fetch: ResolvedFetch,
    first: FirstRead,
    deadline: Instant,
    stopping: CancellationToken,
) -> PreparedResponse<FetchResponse> {
    let (notify, changes) = (Arc::<Notify>::default(), fetch.session.changes());
    let mut fetch = Arc::new(fetch);
    let mut read = match first {
        FirstRead::NotCached(sources) => read_or_block(&broker, &fetch, sources).await,
        FirstRead::Incomplete(read) => read,
    };
    let _counted = (!read.is_complete(&fetch)).then(|| GaugeGuard::new(broker.metrics.waiting_fetches.clone()));
    let mut waited = Duration::ZERO;
    while !read.is_complete(&fetch) {
        let waits = match register_waits(&fetch, &read, &notify) {
            Ok(Some(waits)) => waits,
            // Records were appended or deleted since the last pass.
            Ok(None) => {
                read = read_again(&broker, &fetch).await;
                continue;
            }
            // Too many requests wait for the partition: respond at once.
            Err(_) => break,
        };
        drop(read);
        let waiting_since = Instant::now();
        let woken = async {
            match &changes {
                Some(changes) => wake_directly(poll_fn(|context| changes.poll_urgent(context))).await,
                None => notify.notified().await,
            }
        };
        let is_last = tokio::select! {
            () = woken => false,
            () = sleep_until(deadline) => true,
            () = stopping.cancelled() => true,
        };
        waited += waiting_since.elapsed();
        drop(waits);
        Arc::get_mut(&mut fetch).expect("no read is in progress").add_changed(&broker);
        read = read_again(&broker, &fetch).await;
        if is_last {
            break;
        }
    }
    PreparedResponse { waited, ..finish(&broker, &fetch, read) }
}

/// Registers waits for all partitions, unless the session watches them. Returns `None` if one of them already has new
/// records. With several partitions the sum of their bytes counts: once that is reached, one of them has its share.
fn register_waits(
    fetch: &ResolvedFetch,
    read: &ReadResult,
    notify: &Arc<Notify>,
) -> Result<Option<Vec<RequestWait>>, WaitError> {
    if fetch.session.is_watched() {
        return Ok(Some(Vec::new()));
    }
    let missing = fetch.min_bytes.saturating_sub(read.bytes).div_ceil(fetch.partitions.len().max(1)) as u64;
    let mut waits = Vec::new();
    for (partition, visible_end) in fetch.partitions.iter().zip(&read.visible_ends) {
        let Ok(replica) = &partition.replica else { continue };
        let wait = match &fetch.client {
            FetchClient::Consumer { isolation, .. } => {
                replica.wait_fetch(notify, partition.offset, *visible_end, missing, *isolation)?
            }
            FetchClient::Follower { .. } => {
                let follower_log = partition.requested.position.log_start_offset..partition.offset;
                replica.wait_follower_fetch(notify, follower_log, *visible_end)?
            }
        };
        match wait {
            Some(wait) => waits.push(wait),
            None => return Ok(None),
        }
    }
    Ok(Some(waits))
}
