// SPDX-License-Identifier: Apache-2.0
//! ListOffsets (2): looks up offsets by timestamp, or the earliest and latest ones (docs/protocol/client-contract.md,
//! "ListOffsets").
//!
//! A lookup by timestamp reads a batch from the disk and may decompress it, which can take three times 64 MiB of
//! memory. So these lookups run on a blocking thread, one at a time, and clients take turns. Their memory is not
//! charged to the budget for reads, because consumers need that budget in the meantime.
//!
//! In a tiered partition, a search of the bucket follows the local lookup. It waits for the store without holding a turn.
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use odradek_model::LeaderEpoch;
use odradek_partition::{Isolation, ListedOffset, OffsetSpec};
use odradek_platform::task_set::TaskSet;
use odradek_platform::threads::on_blocking_thread;
use odradek_replication_tasks::Replica;
use odradek_security::acl::Operation;
use odradek_tiering_tasks::reads::TimeQuery;
use odradek_wire::messages::{
    EARLIEST_LOCAL_TIMESTAMP, EARLIEST_PENDING_UPLOAD_TIMESTAMP, EARLIEST_TIMESTAMP, LATEST_TIERED_TIMESTAMP,
    LATEST_TIMESTAMP, ListOffsetsPartition, ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse,
    ListOffsetsTopic, ListOffsetsTopicResponse, MAX_TIMESTAMP,
};
use odradek_wire::{ErrorCode, Text};
use tokio::time::{Instant, timeout, timeout_at};

use crate::authorization::{Access, Authorization, Authorize, refuse};
use crate::broker::Broker;
use crate::error_table::{leadership_code, list_offsets_code, replica_of};
use crate::fetch_limits::FetchAccount;
use crate::request::{HandlerOutcome, RequestContext};
use crate::tiered_reader::{RemoteSearch, TieredReader};

/// A request that waits longer for others fails with `REQUEST_TIMED_OUT`. Clients wait 30 s (`request.timeout.ms`).
const LONGEST_WAIT: Duration = Duration::from_secs(20);
/// After this time, and at least one lookup, it is the turn of the next client.
const TURN: Duration = Duration::from_millis(20);
/// Upper limit of a request's timeout for tiered storage. Above the request timeout of all clients.
const MAX_REMOTE_WAIT: Duration = Duration::from_mins(5);
/// Concurrent searches of one request. With four reads of 50 ms for each, 1,000 partitions need 13 s.
const MAX_REMOTE_SEARCHES: usize = 16;
/// What the task of a search is charged. The blocks that it loads count in the memory of tiered storage.
const REMOTE_SEARCH_BYTES: usize = 4 << 10;
/// The replica id of tools that inspect one replica (`ListOffsetsRequest.DEBUGGING_REPLICA_ID`).
const DEBUGGING_REPLICA_ID: i32 = -2;

/// The kind of client that sent a request.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Sender {
    Consumer,
    /// Gets the log end offset as the latest offset.
    Follower,
    /// Gets the log end offset too, and may ask any replica.
    DebuggingTool,
}

/// A request whose partitions are resolved to replicas.
struct ResolvedRequest {
    topics: Vec<(Text, Vec<Lookup>)>,
    isolation: Isolation,
    version: i16,
}

/// The lookup for one partition.
struct Lookup {
    index: i32,
    target: Result<Target, ErrorCode>,
    progress: Progress,
}

enum Progress {
    NotStarted,
    /// The local log has been searched.
    NeedsStore(Arc<RemoteSearch>),
    Done(Result<ListedOffset, ErrorCode>),
}

struct Target {
    replica: Arc<Replica>,
    spec: OffsetSpec,
    sender: Sender,
    current_epoch: Option<LeaderEpoch>,
}

impl Authorize for ListOffsetsRequest {
    fn authorize(&mut self, access: &Access, _version: i16) -> Authorization<ListOffsetsResponse> {
        let is_allowed = |topic: &ListOffsetsTopic| access.topic(Operation::Describe, &topic.name);
        let refused = refuse(&mut self.topics, is_allowed, |topic| {
            let indexes = topic.partitions.iter().map(|partition| partition.partition_index);
            let partitions = indexes.map(|index| failed(index, ErrorCode::TopicAuthorizationFailed));
            ListOffsetsTopicResponse { name: topic.name.detached(), partitions: partitions.collect() }
        });
        Authorization::without(refused, |response| &mut response.topics)
    }
}

pub(crate) fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext<'_>,
    request: ListOffsetsRequest,
) -> HandlerOutcome<ListOffsetsResponse> {
    let sender = match context.connection.auth.follower(request.replica_id) {
        Some(_) => Sender::Follower,
        None if request.replica_id == DEBUGGING_REPLICA_ID => Sender::DebuggingTool,
        None => Sender::Consumer,
    };
    let mut resolved = resolve(broker, context.version, &request, sender);
    let may_block = |lookup: &Lookup| {
        let target = lookup.target.as_ref();
        target.is_ok_and(|target| matches!(target.spec, OffsetSpec::AtTime(_) | OffsetSpec::MaxTimestamp))
    };
    if !resolved.topics.iter().flat_map(|(_, lookups)| lookups).any(may_block) {
        resolved.look_up(None);
        return HandlerOutcome::ready(resolved.respond());
    }
    let (turns, flow) = (Arc::clone(&broker.limits.time_lookups), context.connection.flow());
    let remote_wait = match request.timeout_ms {
        ..=0 => broker.current_duration("remote.list.offsets.request.timeout.ms"),
        millis => Duration::from_millis(millis as u64),
    };
    let (deadline, stopping) = (Instant::now() + remote_wait.min(MAX_REMOTE_WAIT), context.connection.stopping.clone());
    let (broker, account) = (Arc::clone(broker), FetchAccount::new(context.connection, false));
    let reader = broker.reader_for(context.connection.account());
    HandlerOutcome::pending(async move {
        let mut is_complete = false;
        while !is_complete {
            let Ok(turn) = timeout(LONGEST_WAIT, turns.acquire(&flow)).await else { break };
            (resolved, is_complete) = on_blocking_thread(move || {
                let is_complete = resolved.look_up(Some(Instant::now() + TURN));
                drop(turn);
                (resolved, is_complete)
            })
            .await;
        }
        let searches = resolved.remote_lookups().len();
        if searches > 0 {
            let task_bytes = searches.min(MAX_REMOTE_SEARCHES) * REMOTE_SEARCH_BYTES;
            if let Some(_permit) = broker.limits.fetches.permit_wait(&account, searches, task_bytes) {
                _ = timeout_at(deadline, stopping.run_until_cancelled(resolved.search_store(&reader))).await;
            }
        }
        resolved.respond().into()
    })
}

fn resolve(broker: &Broker, version: i16, request: &ListOffsetsRequest, sender: Sender) -> ResolvedRequest {
    let mut seen = HashSet::new();
    let mut duplicates = HashSet::new();
    for topic in &request.topics {
        for partition in &topic.partitions {
            let key = (&*topic.name, partition.partition_index);
            if !seen.insert(key) {
                duplicates.insert(key);
            }
        }
    }
    let topics = request.topics.iter().map(|topic| {
        let replicas = broker.replicas.topic(&topic.name);
        let lookups = topic.partitions.iter().map(|partition| {
            let target = if duplicates.contains(&(&*topic.name, partition.partition_index)) {
                Err(ErrorCode::InvalidRequest)
            } else {
                spec(partition, version).and_then(|spec| {
                    let replica = replica_of(replicas.as_deref(), partition.partition_index)?;
                    let current_epoch = Some(partition.current_leader_epoch).filter(|epoch| *epoch >= 0);
                    Ok(Target { replica: Arc::clone(replica), spec, sender, current_epoch })
                })
            };
            Lookup { index: partition.partition_index, target, progress: Progress::NotStarted }
        });
        (topic.name.clone(), lookups.collect())
    });
    ResolvedRequest { topics: topics.collect(), isolation: super::isolation(request.isolation_level), version }
}

fn spec(partition: &ListOffsetsPartition, version: i16) -> Result<OffsetSpec, ErrorCode> {
    match partition.timestamp {
        LATEST_TIMESTAMP => Ok(OffsetSpec::Latest),
        EARLIEST_TIMESTAMP => Ok(OffsetSpec::Earliest),
        // These were added by KIP-734, KIP-405, KIP-1005 and KIP-1023.
        MAX_TIMESTAMP if version >= 7 => Ok(OffsetSpec::MaxTimestamp),
        EARLIEST_LOCAL_TIMESTAMP if version >= 8 => Ok(OffsetSpec::EarliestLocal),
        LATEST_TIERED_TIMESTAMP if version >= 9 => Ok(OffsetSpec::LatestTiered),
        EARLIEST_PENDING_UPLOAD_TIMESTAMP if version >= 11 => Ok(OffsetSpec::EarliestPendingUpload),
        timestamp if timestamp >= 0 => Ok(OffsetSpec::AtTime(timestamp)),
        _ => Err(ErrorCode::UnsupportedVersion),
    }
}

impl ResolvedRequest {
    /// Looks up further offsets until this time, or all. May block for timestamps. Returns whether none is left.
    fn look_up(&mut self, until: Option<Instant>) -> bool {
        let lookups = self.topics.iter_mut().flat_map(|(_, lookups)| lookups);
        for lookup in lookups.filter(|lookup| matches!(lookup.progress, Progress::NotStarted)) {
            let target = lookup.target.as_ref().map_err(|code| *code);
            let progress = target.and_then(|target| find_offset(target, self.version, self.isolation));
            lookup.progress = progress.unwrap_or_else(|code| Progress::Done(Err(code)));
            if until.is_some_and(|until| until <= Instant::now()) {
                return false;
            }
        }
        true
    }

    fn remote_lookups(&mut self) -> Vec<&mut Lookup> {
        let lookups = self.topics.iter_mut().flat_map(|(_, lookups)| lookups);
        lookups.filter(|lookup| matches!(lookup.progress, Progress::NeedsStore(_))).collect()
    }

    /// Completes the lookups that need the store. Dropping the future cancels the searches, and keeps the results so far.
    async fn search_store(&mut self, reader: &TieredReader) {
        let (mut lookups, mut tasks, mut next) = (self.remote_lookups(), TaskSet::default(), 0_usize);
        loop {
            while tasks.len() < MAX_REMOTE_SEARCHES && next < lookups.len() {
                if let Progress::NeedsStore(search) = &lookups[next].progress {
                    let (place, reader, search) = (next, reader.clone(), Arc::clone(search));
                    tasks.spawn(async move { (place, reader.search(&search).await) });
                }
                next += 1;
            }
            let Some(ended) = tasks.join_next().await else { return };
            // A search that panics counts as timed out.
            if let Ok((place, result)) = ended {
                lookups[place].progress = Progress::Done(result);
            }
        }
    }

    /// The response. Partitions that were not looked up have timed out.
    fn respond(self) -> ListOffsetsResponse {
        let version = self.version;
        let partition = |lookup: Lookup| match lookup.progress {
            Progress::Done(Ok(listed)) => ListOffsetsPartitionResponse {
                partition_index: lookup.index,
                timestamp: listed.timestamp,
                offset: listed.offset,
                leader_epoch: if version >= 4 { listed.leader_epoch.unwrap_or(-1) } else { -1 },
                ..ListOffsetsPartitionResponse::default()
            },
            Progress::Done(Err(code)) => failed(lookup.index, code),
            Progress::NotStarted | Progress::NeedsStore(_) => {
                failed(lookup.index, lookup.target.err().unwrap_or(ErrorCode::RequestTimedOut))
            }
        };
        let topics = self.topics.into_iter().map(|(name, lookups)| ListOffsetsTopicResponse {
            name,
            partitions: lookups.into_iter().map(partition).collect(),
        });
        ListOffsetsResponse { topics: topics.collect(), ..ListOffsetsResponse::default() }
    }
}

fn find_offset(target: &Target, version: i16, isolation: Isolation) -> Result<Progress, ErrorCode> {
    let view = match target.sender {
        Sender::Consumer | Sender::Follower => target.replica.view(target.current_epoch),
        Sender::DebuggingTool => target.replica.replica_view(target.current_epoch),
    };
    let view = view.map_err(|error| leadership_code(&error))?;
    let listed = if target.sender != Sender::Consumer && target.spec == OffsetSpec::Latest {
        ListedOffset { timestamp: -1, offset: view.log_end_offset(), leader_epoch: Some(view.leader_epoch()) }
    } else {
        view.list_offset(target.spec, isolation).map_err(|error| list_offsets_code(&error, version))?
    };
    let query = match target.spec {
        OffsetSpec::AtTime(timestamp) => TimeQuery::AtOrAfter(timestamp),
        OffsetSpec::MaxTimestamp => TimeQuery::Largest,
        _ => return Ok(Progress::Done(Ok(listed))),
    };
    let search = RemoteSearch::after_local(&target.replica, &view, query, isolation, listed)?;
    Ok(search.map_or(Progress::Done(Ok(listed)), |search| Progress::NeedsStore(Arc::new(search))))
}

fn failed(partition_index: i32, code: ErrorCode) -> ListOffsetsPartitionResponse {
    ListOffsetsPartitionResponse {
        partition_index,
        error_code: code.code(),
        timestamp: -1,
        offset: -1,
        leader_epoch: -1,
    }
}
