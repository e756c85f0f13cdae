// SPDX-License-Identifier: Apache-2.0
//! What ShareFetch and ShareAcknowledge have in common: permissions, the session, acknowledgements, current leaders.
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use odradek_groups::MAX_SHARE_GROUP_ID_BYTES;
use odradek_model::{ShareGroupConfig, TopicIdPartition};
use odradek_net::Flow;
use odradek_replication_tasks::Replica;
use odradek_security::acl::Operation;
use odradek_share::{Acknowledgement, SessionId, SessionRequest, ShareError};
use odradek_share_state::ShareKey;
use odradek_wire::messages::{AcknowledgementBatch, NodeEndpoint, ShareLeaderIdAndEpoch};
use odradek_wire::{ErrorCode, Text};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};
use uuid::Uuid;

use super::current_leader;
use crate::authorization::Access;
use crate::broker::Broker;
use crate::error_table::{replica_of, share_code};
use crate::queues::leader::{Driver, group_config, watch_connection};
use crate::request::RequestContext;

/// The session epochs of the first and the last request.
pub(super) const OPENING_EPOCH: i32 = 0;
pub(super) const CLOSING_EPOCH: i32 = -1;
/// A UUID as text (`KafkaApis.isMemberIdValid`).
const MAX_MEMBER_ID_BYTES: usize = 36;
/// Above the 5 s of the write in flight plus those of the next one, and below the request timeout of clients.
const ACKNOWLEDGEMENT_TIMEOUT: Duration = Duration::from_secs(15);

/// The error of a request or a partition.
pub(super) struct Failure {
    pub(super) code: ErrorCode,
    pub(super) message: Option<Text>,
}

impl From<ErrorCode> for Failure {
    fn from(code: ErrorCode) -> Self {
        Self { code, message: None }
    }
}

impl From<ShareError> for Failure {
    fn from(error: ShareError) -> Self {
        Self { code: share_code(error), message: Some(error.to_string().into()) }
    }
}

/// The acknowledgements of a request. Those of a repeated partition are joined.
pub(super) type Acknowledgements = BTreeMap<TopicIdPartition, Vec<AcknowledgementBatch>>;

/// The session of one request.
pub(super) struct Session {
    pub(super) broker: Arc<Broker>,
    /// The index of the group's shard.
    shard: usize,
    pub(super) id: SessionId,
    pub(super) group: Arc<str>,
    /// The group's settings when the request began.
    pub(super) config: Arc<ShareGroupConfig>,
    access: Access,
    listener: Arc<str>,
}

impl Session {
    /// Opens or continues a session. `checked` is the handler's validation, whose error follows those of permissions.
    pub(super) fn begin(
        broker: &Arc<Broker>,
        context: &RequestContext<'_>,
        (group, member, epoch): (Option<&str>, Option<&str>, i32),
        checked: Result<(), ShareError>,
    ) -> Result<Self, Failure> {
        let (group, member) = (group.unwrap_or_default(), member.unwrap_or_default());
        if !context.access.group(Operation::Read, group) {
            return Err(ErrorCode::GroupAuthorizationFailed.into());
        }
        if group.is_empty() || !(1..=MAX_MEMBER_ID_BYTES).contains(&member.len()) {
            return Err(ShareError::InvalidRequest("a group id and a member id of 1 to 36 bytes are required").into());
        }
        if group.len() > MAX_SHARE_GROUP_ID_BYTES {
            let message = format!("the id of a share group can have at most {MAX_SHARE_GROUP_ID_BYTES} bytes");
            return Err(Failure { code: ErrorCode::InvalidRequest, message: Some(message.into()) });
        }
        checked?;
        let client = context.client();
        let account = if let Flow::Principal(principal) = &client { Some(principal.name.as_str()) } else { None };
        let (shard, connection) = (broker.queues.shards.index_of(group), context.connection);
        let request = SessionRequest {
            group,
            member,
            epoch,
            account,
            client_id: context.client_id(),
            connection: connection.end.id(),
        };
        let id = Driver::new(&broker.queues, shard).call(|leader, _| {
            leader.session(&request).inspect(|id| {
                if !connection.end.has_lost_response() {
                    leader.responses_sent(*id);
                }
            })
        })?;
        watch_connection(&broker.queues, &connection.end);
        let (access, listener) = (context.access.clone(), Arc::clone(&connection.listener));
        let config = group_config(&broker.queues, group);
        Ok(Self { broker: Arc::clone(broker), shard, id, group: group.into(), config, access, listener })
    }

    pub(super) fn driver(&self) -> Driver<'_> {
        Driver::new(&self.broker.queues, self.shard)
    }

    pub(super) fn key(&self, partition: TopicIdPartition) -> ShareKey {
        ShareKey { group: Arc::clone(&self.group), partition }
    }

    /// This broker's replica of a partition, if the client may read it.
    pub(super) fn replica(&self, partition: TopicIdPartition) -> Result<Arc<Replica>, ErrorCode> {
        let topic = self.broker.replicas.topic_by_id(partition.topic).ok_or(ErrorCode::UnknownTopicId)?;
        if !self.access.topic(Operation::Read, &topic.name) {
            return Err(ErrorCode::TopicAuthorizationFailed);
        }
        replica_of(Some(&topic), partition.partition).cloned()
    }

    /// Applies the acknowledgements at once. The future waits until they are stored, and has the partitions that failed.
    pub(super) fn acknowledge(
        &self,
        acknowledgements: &Acknowledgements,
        may_renew: bool,
    ) -> impl Future<Output = BTreeMap<TopicIdPartition, Failure>> + use<> {
        let (mut failures, mut pending) = (BTreeMap::new(), Vec::new());
        for (&partition, batches) in acknowledgements.iter().filter(|(_, batches)| !batches.is_empty()) {
            let is_leader = self.replica(partition).map(|replica| replica.is_leader());
            if is_leader != Ok(true) {
                failures.insert(partition, is_leader.err().unwrap_or(ErrorCode::NotLeaderOrFollower).into());
                continue;
            }
            let (key, batches) = (self.key(partition), batches.iter().map(acknowledgement).collect::<Vec<_>>());
            let (waiter, stored) = oneshot::channel();
            self.driver().call(|leader, now| {
                leader.configure(&key, &self.config, now);
                leader.acknowledge(self.id, &key, &batches, may_renew, waiter, now);
            });
            pending.push((partition, stored));
        }
        let deadline = Instant::now() + ACKNOWLEDGEMENT_TIMEOUT;
        async move {
            for (partition, stored) in pending {
                let failure = match timeout_at(deadline, stored).await {
                    Ok(Ok(Ok(()))) => continue,
                    Ok(Ok(Err(error))) => error.into(),
                    Ok(Err(_)) | Err(_) => ErrorCode::RequestTimedOut.into(),
                };
                failures.insert(partition, failure);
            }
            failures
        }
    }

    /// Releases the member's records.
    pub(super) fn close(&self) {
        self.driver().call(|leader, now| leader.close_session(self.id, now));
    }

    /// The current leader, if one of the error codes sends the client there (KIP-951). Adds its endpoint.
    pub(super) fn leader_after(
        &self,
        codes: &[i16],
        partition: TopicIdPartition,
        endpoints: &mut Vec<NodeEndpoint>,
    ) -> ShareLeaderIdAndEpoch {
        if !codes.contains(&ErrorCode::NotLeaderOrFollower.code()) {
            return ShareLeaderIdAndEpoch::default();
        }
        let (leader, endpoint) = current_leader(&self.broker, &self.listener, partition.topic, partition.partition);
        endpoints.extend(endpoint.filter(|new| !endpoints.contains(new)));
        ShareLeaderIdAndEpoch { leader_id: leader.leader_id, leader_epoch: leader.leader_epoch }
    }
}

fn acknowledgement(batch: &AcknowledgementBatch) -> Acknowledgement<'_> {
    Acknowledgement { first: batch.first_offset, last: batch.last_offset, types: &batch.acknowledge_types }
}

/// Groups the results of ascending partitions.
pub(super) fn by_topic<P, T>(
    partitions: impl IntoIterator<Item = (TopicIdPartition, P)>,
    topic: impl Fn(Uuid, Vec<P>) -> T,
) -> Vec<T> {
    let mut topics: Vec<(Uuid, Vec<P>)> = Vec::new();
    for (partition, result) in partitions {
        match topics.last_mut().filter(|(id, _)| *id == partition.topic.0) {
            Some((_, results)) => results.push(result),
            None => topics.push((partition.topic.0, vec![result])),
        }
    }
    topics.into_iter().map(|(id, results)| topic(id, results)).collect()
}
