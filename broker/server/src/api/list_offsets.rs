// SPDX-License-Identifier: Apache-2.0
//! ListOffsets (2): looks up offsets by timestamp, or the earliest and latest ones (docs/protocol/client-contract.md,
//! "ListOffsets").
//!
//! A lookup by timestamp reads a batch from the disk and may decompress it, which can take three times 64 MiB of
//! memory. So these lookups run on a blocking thread, one at a time, and clients take turns. Their memory is not
//! charged to the budget for reads, because consumers need that budget in the meantime.
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use odradek_model::LeaderEpoch;
use odradek_partition::{Isolation, ListedOffset, OffsetSpec};
use odradek_platform::threads::on_blocking_thread;
use odradek_replication_tasks::Replica;
use odradek_security::acl::Operation;
use odradek_wire::messages::{
    EARLIEST_LOCAL_TIMESTAMP, EARLIEST_PENDING_UPLOAD_TIMESTAMP, EARLIEST_TIMESTAMP, LATEST_TIERED_TIMESTAMP,
    LATEST_TIMESTAMP, ListOffsetsPartition, ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse,
    ListOffsetsTopic, ListOffsetsTopicResponse, MAX_TIMESTAMP,
};
use odradek_wire::{ErrorCode, Text};
use tokio::time::{Instant, timeout};

use crate::authorization::{Access, Authorization, Authorize, refuse};
use crate::broker::Broker;
use crate::error_table::{leadership_code, list_offsets_code, replica_of};
use crate::request::{HandlerOutcome, RequestContext};

/// A request that waits longer for others fails with `REQUEST_TIMED_OUT`. Clients wait 30 s (`request.timeout.ms`).
const LONGEST_WAIT: Duration = Duration::from_secs(20);
/// After this time, and at least one lookup, it is the turn of the next client.
const TURN: Duration = Duration::from_millis(20);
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
    found: Option<ListOffsetsPartitionResponse>,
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
            Lookup { index: partition.partition_index, target, found: None }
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
        LATEST_TIERED_TIMESTAMP if version >= 9 => Ok(OffsetSpec::Tiered),
        EARLIEST_PENDING_UPLOAD_TIMESTAMP if version >= 11 => Ok(OffsetSpec::Tiered),
        timestamp if timestamp >= 0 => Ok(OffsetSpec::AtTime(timestamp)),
        _ => Err(ErrorCode::UnsupportedVersion),
    }
}

impl ResolvedRequest {
    /// Looks up further offsets until this time, or all. May block for timestamps. Returns whether none is left.
    fn look_up(&mut self, until: Option<Instant>) -> bool {
        let lookups = self.topics.iter_mut().flat_map(|(_, lookups)| lookups);
        for lookup in lookups.filter(|lookup| lookup.found.is_none()) {
            lookup.found = Some(match &lookup.target {
                Ok(target) => find_offset(lookup.index, target, self.version, self.isolation),
                Err(code) => failed(lookup.index, *code),
            });
            if until.is_some_and(|until| until <= Instant::now()) {
                return false;
            }
        }
        true
    }

    /// The response. Partitions that were not looked up have timed out.
    fn respond(self) -> ListOffsetsResponse {
        let partition = |lookup: Lookup| {
            let timed_out = || failed(lookup.index, lookup.target.err().unwrap_or(ErrorCode::RequestTimedOut));
            lookup.found.unwrap_or_else(timed_out)
        };
        let topics = self.topics.into_iter().map(|(name, lookups)| ListOffsetsTopicResponse {
            name,
            partitions: lookups.into_iter().map(partition).collect(),
        });
        ListOffsetsResponse { topics: topics.collect(), ..ListOffsetsResponse::default() }
    }
}

fn find_offset(
    partition_index: i32,
    target: &Target,
    version: i16,
    isolation: Isolation,
) -> ListOffsetsPartitionResponse {
    let view = match target.sender {
        Sender::Consumer | Sender::Follower => target.replica.view(target.current_epoch),
        Sender::DebuggingTool => target.replica.replica_view(target.current_epoch),
    };
    let listed = match view {
        Ok(view) if target.sender != Sender::Consumer && target.spec == OffsetSpec::Latest => {
            Ok(ListedOffset { timestamp: -1, offset: view.log_end_offset(), leader_epoch: Some(view.leader_epoch()) })
        }
        Ok(view) => view.list_offset(target.spec, isolation),
        Err(error) => return failed(partition_index, leadership_code(&error)),
    };
    match listed {
        Ok(listed) => ListOffsetsPartitionResponse {
            partition_index,
            timestamp: listed.timestamp,
            offset: listed.offset,
            leader_epoch: if version >= 4 { listed.leader_epoch.unwrap_or(-1) } else { -1 },
            ..ListOffsetsPartitionResponse::default()
        },
        Err(error) => failed(partition_index, list_offsets_code(&error, version)),
    }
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
