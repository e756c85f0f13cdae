// SPDX-License-Identifier: Apache-2.0
//! DescribeLogDirs (35): the size of this broker's replicas and of their volume (`ReplicaManager.describeLogDirs`).
//! There is one log directory, and replicas do not move between directories.
mod load_report;

use std::collections::HashSet;
use std::sync::Arc;

use odradek_disk::DiskError;
use odradek_platform::threads::on_blocking_thread;
use odradek_replication_tasks::Replica;
use odradek_replication_tasks::folder::VolumeSpace;
use odradek_security::acl::Operation;
use odradek_wire::ErrorCode;
use odradek_wire::messages::{
    DescribeLogDirsPartition, DescribeLogDirsRequest, DescribeLogDirsResponse, DescribeLogDirsResult,
    DescribeLogDirsTopic, TieredReplica,
};

use self::load_report::load_report;
use crate::authorization::{Access, Authorization, Authorize};
use crate::broker::Broker;
use crate::request::{HandlerOutcome, RequestContext};

impl Authorize for DescribeLogDirsRequest {
    fn authorize(&mut self, access: &Access, version: i16) -> Authorization<DescribeLogDirsResponse> {
        Authorization::all_or(access.cluster(Operation::Describe), || DescribeLogDirsResponse {
            error_code: if version >= 3 { ErrorCode::ClusterAuthorizationFailed.code() } else { 0 },
            ..DescribeLogDirsResponse::default()
        })
    }
}

pub(crate) fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext<'_>,
    request: DescribeLogDirsRequest,
) -> HandlerOutcome<DescribeLogDirsResponse> {
    let (broker, access) = (Arc::clone(broker), context.access.clone());
    HandlerOutcome::PendingOutcome(Box::pin(async move {
        // Reading the size of the file system may block.
        let folder = Arc::clone(&broker.replicas.folder);
        let space = on_blocking_thread(move || folder.space()).await;
        HandlerOutcome::Expensive(Box::new(move || {
            let results = vec![describe(&broker, &access, &request, space)];
            HandlerOutcome::ready(DescribeLogDirsResponse { results, ..DescribeLogDirsResponse::default() })
        }))
    }))
}

fn describe(
    broker: &Broker,
    access: &Access,
    request: &DescribeLogDirsRequest,
    space: Result<VolumeSpace, DiskError>,
) -> DescribeLogDirsResult {
    let log_dir = broker.replicas.folder.path().display().to_string().into();
    let space = match space {
        Ok(space) => space,
        Err(error) => {
            tracing::warn!(%error, "cannot read the size of the volume");
            let error_code = ErrorCode::KafkaStorageError.code();
            return DescribeLogDirsResult { error_code, log_dir, ..DescribeLogDirsResult::default() };
        }
    };
    let requested: Option<HashSet<(&str, i32)>> = request.topics.as_ref().map(|topics| {
        topics.iter().flat_map(|topic| topic.partitions.iter().map(|index| (&*topic.topic, *index))).collect()
    });
    let is_requested = |replica: &Replica| {
        requested.as_ref().is_none_or(|requested| requested.contains(&(&*replica.topic, replica.index)))
    };
    let mut topics: Vec<DescribeLogDirsTopic> = Vec::new();
    // A client that wants only the reports names no partition, and must not cause a visit of each replica.
    let candidates =
        if requested.as_ref().is_some_and(HashSet::is_empty) { Vec::new() } else { broker.replicas.topics() };
    for topic in candidates {
        let replicas = topic.partitions.iter().flatten().filter(|replica| is_requested(replica));
        let partitions: Vec<_> = replicas.map(|replica| partition(broker, replica)).collect();
        if !partitions.is_empty() {
            topics.push(DescribeLogDirsTopic { name: (*topic.name).into(), partitions });
        }
    }
    topics.sort_by(|one, other| one.name.cmp(&other.name));
    DescribeLogDirsResult {
        log_dir,
        topics,
        total_bytes: i64::try_from(space.total_bytes).unwrap_or(i64::MAX),
        usable_bytes: i64::try_from(space.free_bytes).unwrap_or(i64::MAX),
        is_cordoned: broker.image().broker(broker.id).is_some_and(|member| member.cordoned),
        findings: broker.findings(),
        tiered_storage: broker.tiered_storage_report(),
        backup: broker.backup_report(access).unwrap_or_default(),
        load: load_report(broker, access, request.load_detail).unwrap_or_default(),
        ..DescribeLogDirsResult::default()
    }
}

fn partition(broker: &Broker, replica: &Replica) -> DescribeLogDirsPartition {
    let high_watermark = replica.checkpointed_offsets().high_watermark;
    DescribeLogDirsPartition {
        partition_index: replica.index,
        partition_size: i64::try_from(replica.size_bytes()).unwrap_or(i64::MAX),
        // As in Kafka, the distance from the log end to the high watermark. Above 0 only on a lagging follower.
        offset_lag: (high_watermark - replica.log_end()).max(0),
        is_future_key: false,
        tiered: tiered_replica(broker, replica).or_else(|| backup(broker, replica)).unwrap_or_default(),
    }
}

/// `None` unless the partition has a backup from which an unclean election would refill it.
fn backup(broker: &Broker, replica: &Replica) -> Option<TieredReplica> {
    let (image, key) = (broker.image(), replica.key());
    let topic = image.topic_by_id(key.topic).filter(|topic| !topic.is_copy_disabled())?;
    let head = topic.bucket_state(key.partition).filter(|state| state.phase.is_backup())?.objects?.head;
    let pending_age_ms = broker.platform.clock.now_ms().saturating_sub(head.created_ms).max(0);
    Some(TieredReplica { tiered_end: head.name.end, pending_age_ms, ..TieredReplica::default() })
}

/// `None` unless the partition is tiered.
fn tiered_replica(broker: &Broker, replica: &Replica) -> Option<TieredReplica> {
    let facts = replica.tiered_facts().filter(|facts| facts.state.phase.is_tiered())?;
    let backlog = broker.tiering.as_ref().and_then(|tiering| tiering.backlog(replica.key()));
    let tiered_end = facts.state.tiered_end();
    // Until the backlog is measured, the size of the log is its upper bound.
    let pending_bytes = if facts.log_end > tiered_end {
        backlog.map_or_else(|| replica.size_bytes(), |backlog| backlog.bytes)
    } else {
        0
    };
    Some(TieredReplica {
        is_tiered: true,
        remote_bytes: i64::try_from(facts.state.stored_bytes()).unwrap_or(i64::MAX),
        pending_bytes: i64::try_from(pending_bytes).unwrap_or(i64::MAX),
        pending_age_ms: backlog.map_or(0, |backlog| backlog.age_ms),
        local_start: facts.local_start.0,
        tiered_end,
    })
}
