// SPDX-License-Identifier: Apache-2.0
//! AlterReplicaLogDirs (34): a broker has one log directory, so replicas can only stay where they are
//! (`ReplicaManager.alterReplicaLogDirs`).
use std::path::Path;
use std::sync::Arc;

use odradek_replication_tasks::TopicReplicas;
use odradek_security::acl::Operation;
use odradek_wire::ErrorCode;
use odradek_wire::messages::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult, AlterReplicaLogDirsRequest,
    AlterReplicaLogDirsResponse,
};

use crate::authorization::{Access, Authorization, Authorize};
use crate::broker::Broker;
use crate::error_table::replica_of;
use crate::request::{HandlerOutcome, RequestContext};

impl Authorize for AlterReplicaLogDirsRequest {
    fn authorize(&mut self, access: &Access, _version: i16) -> Authorization<AlterReplicaLogDirsResponse> {
        Authorization::all_or(access.cluster(Operation::Alter), || {
            let refused = |partition_index: &i32| AlterReplicaLogDirPartitionResult {
                partition_index: *partition_index,
                error_code: ErrorCode::ClusterAuthorizationFailed.code(),
            };
            let topics = self.dirs.iter().flat_map(|dir| &dir.topics).map(|topic| AlterReplicaLogDirTopicResult {
                topic_name: topic.name.detached(),
                partitions: topic.partitions.iter().map(refused).collect(),
            });
            AlterReplicaLogDirsResponse { results: topics.collect(), ..AlterReplicaLogDirsResponse::default() }
        })
    }
}

pub(crate) fn handle(
    broker: &Arc<Broker>,
    _context: &RequestContext<'_>,
    request: AlterReplicaLogDirsRequest,
) -> HandlerOutcome<AlterReplicaLogDirsResponse> {
    let mut results = Vec::new();
    for dir in &request.dirs {
        let is_own = Path::new(&*dir.path) == broker.replicas.folder.path();
        for topic in &dir.topics {
            let replicas = broker.replicas.topic(&topic.name);
            let result = |partition_index: &i32| {
                let code = if is_own { find(replicas.as_deref(), *partition_index) } else { ErrorCode::LogDirNotFound };
                AlterReplicaLogDirPartitionResult { partition_index: *partition_index, error_code: code.code() }
            };
            results.push(AlterReplicaLogDirTopicResult {
                topic_name: topic.name.clone(),
                partitions: topic.partitions.iter().map(result).collect(),
            });
        }
    }
    HandlerOutcome::ready(AlterReplicaLogDirsResponse { results, ..AlterReplicaLogDirsResponse::default() })
}

/// Whether this broker has the replica.
fn find(topic: Option<&TopicReplicas>, index: i32) -> ErrorCode {
    match replica_of(topic, index) {
        Ok(_) => ErrorCode::None,
        Err(ErrorCode::NotLeaderOrFollower) => ErrorCode::ReplicaNotAvailable,
        Err(code) => code,
    }
}
