// SPDX-License-Identifier: Apache-2.0
//! Fetch (1): reads batches for consumers and followers, or waits for them (docs/protocol/client-contract.md, "Fetch").
//! Fetch sessions are in [`crate::fetch_sessions`].
//!
//! A follower's fetch offset moves the high watermark, so only an authenticated broker can fetch as a follower. Any
//! other client is treated as a consumer, whatever replica id it sends. Followers read up to the log end. The first
//! pass over the partitions also updates the state that the leader keeps about the follower.
//!
//! A waiting request holds no records, but needs a permit for the memory that its partitions take
//! ([`crate::fetch_limits`]). It is woken by an append to one of these partitions, or by the next request of its fetch
//! session.
//!
//! A partition whose records are being loaded from tiered storage has no records and no error in the response. Its load
//! continues for the next request. It delays the records of other partitions only if the client has missed such a load before.
mod read_pass;
mod resolved;

use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

use odradek_log::DiskAccess;
use odradek_model::{BrokerId, TopicId};
use odradek_net::direct_wake::wake_directly;
use odradek_net::shared_limit::LimitPermit;
use odradek_partition::WaitError;
use odradek_replication::IncludedPartitions;
use odradek_replication_tasks::RequestWait;
use odradek_wire::messages::{FetchRequest, FetchResponse, FetchableTopicResponse, NodeEndpoint, PartitionData};
use odradek_wire::{ApiKey, ErrorCode, Records};
use tokio::sync::Notify;
use tokio::task::yield_now;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

pub(super) use self::read_pass::SEND_FROM;
use self::read_pass::{PartitionSource, ReadPass, ReadResult, find_sources, read_again, read_or_block, try_read};
use self::resolved::{FetchClient, ResolvedFetch};
use super::current_leader;
use crate::authorization::Authorize;
use crate::broker::Broker;
use crate::error_table::fetch_session_code;
use crate::fetch_limits::WaitPermit;
use crate::fetch_sessions::{begin_request, session_of, summary_of};
use crate::metrics::GaugeGuard;
use crate::planted::PlantedBug;
use crate::request::{HandlerOutcome, PreparedResponse, RequestContext};
use crate::request_threads::FEW_PARTITIONS;

/// Upper limit of `fetch.max.wait.ms`. Above the request timeout of all clients.
pub(super) const LONGEST_WAIT: Duration = Duration::from_mins(5);

/// A pass over a partition without records takes as long as sending this many bytes: less than a microsecond.
const PARTITION_WORK_BYTES: u64 = 512;
/// A consumer that is woken before it has `fetch.min.bytes` pauses for this multiple of the time that the pass took. A request
/// with thousands of partitions would otherwise occupy a thread for as long as small records keep arriving.
const PAUSE_FACTOR: u32 = 4;
/// Shorter pauses are added up, since timers count in milliseconds.
const MIN_PAUSE: Duration = Duration::from_millis(1);

/// The session may have further partitions, so each one is checked when it is resolved.
impl Authorize for FetchRequest {}

pub(crate) fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext<'_>,
    request: FetchRequest,
) -> HandlerOutcome<FetchResponse> {
    let replica_id = if context.version >= 15 { request.replica_state.replica_id } else { request.replica_id };
    let follower = context.connection.auth.follower(replica_id);
    if follower.is_some() || broker.fetch_sessions.partitions_of(session_of(&request)) <= FEW_PARTITIONS {
        return start(broker, context, &request, follower);
    }
    // The request is short, but it costs as much as one that names all partitions of its session.
    let RequestContext { version, request_bytes, .. } = *context;
    let (header, connection, access) = (context.header.clone(), context.connection.clone(), context.access.clone());
    let broker = Arc::clone(broker);
    HandlerOutcome::Expensive(Box::new(move || {
        let context = RequestContext { version, header: &header, connection: &connection, request_bytes, access };
        start(&broker, &context, &request, None)
    }))
}

/// Makes the first pass, and responds unless the request has to wait and may.
fn start(
    broker: &Arc<Broker>,
    context: &RequestContext<'_>,
    request: &FetchRequest,
    follower: Option<BrokerId>,
) -> HandlerOutcome<FetchResponse> {
    let now = broker.platform.clock.monotonic();
    let (sessions, account) = (&broker.fetch_sessions, context.connection.account());
    let requested = match begin_request(sessions, request, context.version, follower.is_some(), account, now) {
        Ok(requested) => requested,
        Err(error) => {
            let error_code = fetch_session_code(error).code();
            return HandlerOutcome::ready(FetchResponse { error_code, ..FetchResponse::default() });
        }
    };
    let fetch = ResolvedFetch::new(broker, context, request, follower, requested);
    if follower.is_none() {
        context.connection.work.add(fetch.partitions.len() as u64 * PARTITION_WORK_BYTES);
    }
    let wait = Duration::from_millis(request.max_wait_ms.max(0) as u64).min(LONGEST_WAIT);
    let deadline = Deadline { started: Instant::now(), max_wait: wait };
    let sources = find_sources(broker, &fetch, ReadPass::First);
    let first = match try_read(broker, &fetch, &sources, DiskAccess::CachedOnly) {
        None => match fetch.permit_disk_read(broker) {
            Some(permit) => FirstRead::NotCached(sources, permit),
            None => return HandlerOutcome::Ready(without_partitions(&fetch)),
        },
        Some(read) if read.is_complete(&fetch) || (wait.is_zero() && read.pending.is_empty()) => {
            return HandlerOutcome::Ready(finish(broker, &fetch, read));
        }
        Some(read) => match fetch.permit_wait(broker) {
            Some(permit) => FirstRead::Incomplete(read, permit),
            None => return HandlerOutcome::Ready(finish(broker, &fetch, read)),
        },
    };
    let stopping = context.connection.stopping.clone();
    HandlerOutcome::Pending(Box::pin(wait_and_read(Arc::clone(broker), fetch, first, deadline, stopping)))
}

/// When a request stops waiting.
#[derive(Clone, Copy)]
struct Deadline {
    started: Instant,
    max_wait: Duration,
}

impl Deadline {
    /// The broker's setting replaces the client's wait while records are being loaded (`DelayedRemoteFetch`).
    fn after(self, broker: &Broker, read: &ReadResult) -> Instant {
        if read.pending.is_empty() {
            return self.started + self.max_wait;
        }
        self.started + broker.current_duration("remote.fetch.max.wait.ms").min(LONGEST_WAIT)
    }
}

/// The result of the first pass if the response is not ready.
enum FirstRead {
    /// The records are not in the page cache.
    NotCached(Vec<PartitionSource>, WaitPermit),
    /// There are not enough records.
    Incomplete(ReadResult, WaitPermit),
}

/// Builds the response: adds current leaders, lets the session select the partitions and updates the metrics.
fn finish(broker: &Broker, fetch: &ResolvedFetch, read: ReadResult) -> PreparedResponse<FetchResponse> {
    // Even without records, thousands of unread responses that list their partitions would use up the budget for reads.
    if read.is_withheld {
        return without_partitions(fetch);
    }
    if let Some(client) = fetch.quota_client.as_ref().filter(|_| read.bytes > 0)
        && !broker.client_quotas.admit_fetch(client, read.bytes)
    {
        return without_partitions(fetch);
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
    let read = fetch.partitions.iter().map(|partition| &partition.requested).zip(partitions.iter().map(summary_of));
    let now = broker.platform.clock.monotonic();
    let outcome = broker.fetch_sessions.end(&fetch.session, read, now, || broker.platform.random.number());
    if outcome.evicted > 0 {
        broker.metrics.fetch_session_evictions.inc_by(outcome.evicted);
    }
    if outcome.included == IncludedPartitions::None {
        files.clear();
        endpoints.clear();
    } else if let FetchClient::Consumer { rack, .. } = &fetch.client {
        count(fetch, &partitions, is_chosen_for_rack(broker, rack));
    } else if broker.platform.planted.has(PlantedBug::CopiesCountedAsLoad) {
        count(fetch, &partitions, false);
    }
    if let Some(connection) = fetch.audited.as_ref().filter(|_| outcome.included != IncludedPartitions::None) {
        let delivered = fetch.partitions.iter().zip(&partitions).filter_map(|(partition, data)| {
            Some((partition.replica.as_ref().ok()?.topic.as_str(), data.records.as_ref()?.len()))
        });
        broker.clients.audit.record_reads(connection, ApiKey::Fetch, delivered);
    }
    let response = FetchResponse {
        throttle_time_ms: fetch.account.throttle.time_ms(),
        error_code: outcome.error.map_or(ErrorCode::None, fetch_session_code).code(),
        session_id: outcome.session_id,
        responses: by_topic(fetch, partitions, &outcome.included),
        node_endpoints: endpoints,
    };
    PreparedResponse { response, charge, files, waited: Duration::ZERO }
}

/// The response to a consumer that would exceed its quota or its allowance, and repeats its request after the throttle.
/// Also the error for a request whose fetch session has continued without it.
fn without_partitions(fetch: &ResolvedFetch) -> PreparedResponse<FetchResponse> {
    let (error, session_id) = fetch.session.throttled();
    let throttle_time_ms = fetch.account.throttle.time_ms();
    let error_code = error.map_or(ErrorCode::None, fetch_session_code).code();
    FetchResponse { throttle_time_ms, error_code, session_id, ..FetchResponse::default() }.into()
}

/// Whether a consumer in `rack` reads here because of its rack. If all brokers are in that rack, it follows the leader.
fn is_chosen_for_rack(broker: &Broker, rack: &str) -> bool {
    if rack.is_empty() {
        return false;
    }
    let image = broker.image();
    image.broker(broker.id).is_some_and(|own| own.rack.as_deref() == Some(rack))
        && image.brokers().any(|other| other.rack.as_deref() != Some(rack))
}

fn count(fetch: &ResolvedFetch, partitions: &[PartitionData], is_same_rack: bool) {
    for (partition, data) in fetch.partitions.iter().zip(partitions) {
        let Ok(replica) = &partition.replica else { continue };
        replica.metrics.fetch_requests.inc();
        if data.error_code != 0 {
            replica.metrics.failed_fetch_requests.inc();
        }
        let bytes = data.records.as_ref().map_or(0, Records::len);
        if bytes > 0 {
            replica.metrics.bytes_out.inc_by(bytes as u64);
            replica.count_read(bytes, is_same_rack);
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
        if !included.contains(place) {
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

/// Waits for appends until there are enough records, the deadline has passed, or the broker stops. At most one pass starts
/// after the deadline.
async fn wait_and_read(
    broker: Arc<Broker>,
    fetch: ResolvedFetch,
    first: FirstRead,
    deadline: Deadline,
    stopping: CancellationToken,
) -> PreparedResponse<FetchResponse> {
    let (notify, changes) = (Arc::clone(&fetch.notify), fetch.session.changes());
    let mut fetch = Arc::new(fetch);
    let (mut read, _permit) = match first {
        FirstRead::NotCached(sources, permit) => {
            let read = read_or_block(&broker, &fetch, sources).await;
            drop(permit);
            let must_wait = !read.is_complete(&fetch) && Instant::now() < deadline.after(&broker, &read);
            match must_wait.then(|| fetch.permit_wait(&broker)).flatten() {
                Some(permit) => (read, permit),
                None => return finish(&broker, &fetch, read),
            }
        }
        FirstRead::Incomplete(read, permit) => (read, permit),
    };
    let _counted = GaugeGuard::new(broker.metrics.waiting_fetches.clone());
    if changes.is_none() {
        fetch.session.wake_when_superseded(Arc::clone(&notify));
    }
    let (mut waited, mut pause, mut woken_at) = (Duration::ZERO, Duration::ZERO, None);
    loop {
        let mut permits = Vec::new();
        let Ok(waits) = register_waits(&broker, &fetch, &read, &notify, &mut permits) else {
            // Too many requests wait for the partition.
            fetch.account.back_off();
            break;
        };
        let until = deadline.after(&broker, &read);
        drop(read);
        let waiting_since = Instant::now();
        if let (Some(woken_at), FetchClient::Consumer { .. }) = (woken_at, &fetch.client) {
            pause += waiting_since.duration_since(woken_at) * PAUSE_FACTOR;
        }
        let woken = async {
            if pause >= MIN_PAUSE {
                sleep(std::mem::take(&mut pause)).await;
            }
            match &changes {
                Some(changes) => wake_directly(poll_fn(|context| changes.poll_urgent(context))).await,
                None if waits.is_some() => notify.notified().await,
                // Records were appended or deleted during the last pass.
                None => yield_now().await,
            }
        };
        let is_last = tokio::select! {
            biased;
            () = stopping.cancelled() => true,
            () = woken => false,
            () = sleep_until(until) => true,
        };
        let now = Instant::now();
        (waited, woken_at) = (waited + now.duration_since(waiting_since), Some(now));
        drop((waits, permits));
        if changes.is_none() && fetch.session.is_superseded() {
            return PreparedResponse { waited, ..without_partitions(&fetch) };
        }
        Arc::get_mut(&mut fetch).expect("no read is in progress").add_changed(&broker);
        read = read_again(&broker, &fetch).await;
        if is_last || read.is_complete(&fetch) || Instant::now() >= deadline.after(&broker, &read) {
            break;
        }
    }
    PreparedResponse { waited, ..finish(&broker, &fetch, read) }
}

/// Registers waits for all partitions, unless the session watches them or only a load is awaited. Returns `None` if one of them
/// already has new records. With several partitions the sum of their bytes counts: once that is reached, one of them has its part.
/// `permits` receives the permits for partitions that many requests wait for.
fn register_waits(
    broker: &Broker,
    fetch: &ResolvedFetch,
    read: &ReadResult,
    notify: &Arc<Notify>,
    permits: &mut Vec<LimitPermit>,
) -> Result<Option<Vec<RequestWait>>, WaitError> {
    if fetch.session.is_watched() || read.awaits_load {
        return Ok(Some(Vec::new()));
    }
    let min_bytes = if read.pending.is_empty() { fetch.min_bytes } else { 1 };
    let missing = min_bytes.saturating_sub(read.bytes).div_ceil(fetch.partitions.len().max(1)) as u64;
    let mut waits = Vec::new();
    for (place, (partition, visible_end)) in fetch.partitions.iter().zip(&read.visible_ends).enumerate() {
        // Appends are of no use to a partition that waits for older records.
        if read.pending.binary_search(&place).is_ok() {
            continue;
        }
        let Ok(replica) = &partition.replica else { continue };
        let wait = match &fetch.client {
            FetchClient::Consumer { isolation, .. } => {
                broker.limits.waits.permit_fetch(replica, &fetch.account.flow, permits)?;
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
