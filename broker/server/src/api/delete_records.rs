// SPDX-License-Identifier: Apache-2.0
//! DeleteRecords (21): deletes the records below an offset, and waits until all live replicas have done so
//! (docs/protocol/client-contract.md, "Deleting records").
//!
//! The log start of a tiered partition is in the metadata, so the controller has to commit it first. That needs no store.
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use odradek_model::{Offset, TopicSettings};
use odradek_partition::DeleteOutcome;
use odradek_platform::threads::on_blocking_thread;
use odradek_replication_tasks::{PendingDeletion, Replica, TopicReplicas};
use odradek_security::acl::Operation;
use odradek_tiering_tasks::Tiering;
use odradek_wire::messages::{
    DeleteRecordsPartition, DeleteRecordsPartitionResult, DeleteRecordsRequest, DeleteRecordsResponse,
    DeleteRecordsTopic, DeleteRecordsTopicResult,
};
use odradek_wire::{ErrorCode, Text};
use tokio::time::{Instant, timeout_at};

use crate::authorization::{Access, Authorization, Authorize, refuse};
use crate::broker::Broker;
use crate::error_table::{delete_records_code, raise_start_code, replica_of};
use crate::request::{HandlerOutcome, RequestContext};

/// The offset that stands for the high watermark.
const HIGH_WATERMARK: i64 = -1;
/// Upper limit of a request's timeout. Above the request timeout of all clients.
const LONGEST_WAIT: Duration = Duration::from_mins(5);

/// A replica, and the offset below which its records are deleted. `None` stands for the high watermark.
type Target = Result<(Arc<Replica>, Option<Offset>), ErrorCode>;
/// The name of a topic, and its requested partitions by index.
type TopicTargets = (Text, Vec<(i32, Target)>);

/// The partitions of a topic whose records this broker has deleted.
struct TopicDeletion {
    name: Text,
    partitions: Vec<(i32, Result<PendingDeletion, ErrorCode>)>,
}

impl Authorize for DeleteRecordsRequest {
    fn authorize(&mut self, access: &Access, _version: i16) -> Authorization<DeleteRecordsResponse> {
        let is_allowed = |topic: &DeleteRecordsTopic| access.topic(Operation::Delete, &topic.name);
        let refused = refuse(&mut self.topics, is_allowed, |topic| {
            let indexes = topic.partitions.iter().map(|partition| partition.partition_index);
            let partitions = indexes.map(|partition_index| DeleteRecordsPartitionResult {
                partition_index,
                low_watermark: -1,
                error_code: ErrorCode::TopicAuthorizationFailed.code(),
            });
            DeleteRecordsTopicResult { name: topic.name.detached(), partitions: partitions.collect() }
        });
        Authorization::without(refused, |response| &mut response.topics)
    }
}

pub(crate) fn handle(
    broker: &Arc<Broker>,
    _context: &RequestContext<'_>,
    request: DeleteRecordsRequest,
) -> HandlerOutcome<DeleteRecordsResponse> {
    let broker = Arc::clone(broker);
    let time = Duration::from_millis(request.timeout_ms.max(0) as u64).min(LONGEST_WAIT);
    HandlerOutcome::pending(async move {
        let mut deadline = Instant::now() + time;
        let deletions = if let Some(tiering) = broker.tiering.clone().filter(|_| broker.image().uses_tiering()) {
            let owned = Arc::clone(&broker);
            let mut targets = on_blocking_thread(move || resolve(&owned, &request)).await;
            let found =
                targets.iter().flat_map(|(_, partitions)| partitions).filter_map(|(_, found)| found.as_ref().ok());
            let keys: Vec<_> = found.map(|(replica, _)| replica.key()).collect();
            // If the request's timeout limited this wait, any client could prevent all cuts with a timeout of 0.
            tiering.wait_before_trim(&keys).await;
            deadline = Instant::now() + time;
            commit_log_starts(&tiering, &mut targets, time).await;
            on_blocking_thread(move || delete(&broker, targets)).await
        } else {
            on_blocking_thread(move || delete(&broker, resolve(&broker, &request))).await
        };
        let mut topics = Vec::new();
        for TopicDeletion { name, partitions } in deletions {
            let mut results = Vec::with_capacity(partitions.len());
            for (partition_index, deletion) in partitions {
                let (low_watermark, code) = match deletion {
                    Ok(deletion) => wait(deletion, deadline).await,
                    Err(code) => (-1, code),
                };
                results.push(DeleteRecordsPartitionResult { partition_index, low_watermark, error_code: code.code() });
            }
            topics.push(DeleteRecordsTopicResult { name, partitions: results });
        }
        DeleteRecordsResponse { topics, ..DeleteRecordsResponse::default() }.into()
    })
}

fn resolve(broker: &Broker, request: &DeleteRecordsRequest) -> Vec<TopicTargets> {
    // The last offset of a partition that is named several times, as in Kafka (`KafkaApis.handleDeleteRecordsRequest`).
    let partitions = request.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|partition| ((&*topic.name, partition.partition_index), partition.offset))
    });
    let mut offsets: HashMap<(&str, i32), i64> = partitions.collect();
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in &request.topics {
        let replicas = broker.replicas.topic(&topic.name);
        let find = |partition: &DeleteRecordsPartition| {
            let offset = offsets.remove(&(&*topic.name, partition.partition_index))?;
            let replica = deletable_replica(replicas.as_deref(), partition.partition_index);
            let offset = (offset != HIGH_WATERMARK).then_some(offset);
            Some((partition.partition_index, replica.map(|replica| (replica, offset))))
        };
        // While it waits, the request keeps nothing of the received frame in memory.
        topics.push((topic.name.detached(), topic.partitions.iter().filter_map(find).collect::<Vec<_>>()));
    }
    topics
}

/// Commits the new log starts of the tiered partitions together. Their offsets become explicit, because the high watermark
/// may rise meanwhile. [`delete`] reports the replicas that do not lead.
async fn commit_log_starts(tiering: &Tiering, topics: &mut [TopicTargets], timeout: Duration) {
    let mut commits = Vec::new();
    for (_, partitions) in topics {
        for (_, target) in partitions {
            let Ok((replica, requested)) = &mut *target else { continue };
            let Ok(view) = replica.view(None) else { continue };
            let Some(state) = view.tiered() else { continue };
            let (key, offset) = (replica.key(), *requested.get_or_insert(view.high_watermark()));
            if offset > view.high_watermark() {
                *target = Err(ErrorCode::OffsetOutOfRange);
            } else if offset > state.log_start.0 {
                commits.push((tiering.raise_log_start(key, view.leader_epoch(), offset, timeout), target));
            }
        }
    }
    let deadline = Instant::now() + timeout;
    for (commit, target) in commits {
        match timeout_at(deadline, commit).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => *target = Err(raise_start_code(error)),
            Err(_) => *target = Err(ErrorCode::RequestTimedOut),
        }
    }
}

/// Deletes the records on this broker. Blocks.
fn delete(broker: &Broker, topics: Vec<TopicTargets>) -> Vec<TopicDeletion> {
    let found = topics.iter().flat_map(|(_, partitions)| partitions).filter_map(|(_, found)| found.clone().ok());
    let mut results = broker.replicas.delete_records(found).into_iter();
    let mut next_result =
        || results.next().expect("a result for each replica").map_err(|error| delete_records_code(&error));
    let deletions = topics.into_iter().map(|(name, partitions)| TopicDeletion {
        name,
        partitions: partitions.into_iter().map(|(index, found)| (index, found.and_then(|_| next_result()))).collect(),
    });
    deletions.collect()
}

fn deletable_replica(topic: Option<&TopicReplicas>, index: i32) -> Result<Arc<Replica>, ErrorCode> {
    if topic.is_some_and(|topic| topic.name.belongs_to_brokers() && topic.has(index)) {
        return Err(ErrorCode::InvalidTopicException);
    }
    let replica = replica_of(topic, index)?;
    let TopicSettings { cleanup, mirror_phase, .. } = *replica.settings();
    // `Partition.deleteRecordsOnLeader`: each key's last record is kept. A mirror deletes only what its source has deleted.
    if (cleanup.compact && !cleanup.delete) || mirror_phase.is_read_only() {
        return Err(ErrorCode::PolicyViolation);
    }
    Ok(Arc::clone(replica))
}

/// The low watermark, and the result for the client.
async fn wait(mut deletion: PendingDeletion, deadline: Instant) -> (i64, ErrorCode) {
    match timeout_at(deadline, deletion.outcome()).await {
        Ok(DeleteOutcome::Deleted { low_watermark }) => (low_watermark, ErrorCode::None),
        Ok(DeleteOutcome::NotLeader) => (-1, ErrorCode::NotLeaderOrFollower),
        // The followers delete the records later.
        Err(_) => (deletion.low_watermark, ErrorCode::RequestTimedOut),
    }
}
