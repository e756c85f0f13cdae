// SPDX-License-Identifier: Apache-2.0
//! TxnOffsetCommit (28): adds offsets of a group to a producer's transaction. The offsets are committed or discarded
//! together with the transaction.
use std::collections::HashMap;
use std::sync::Arc;

use odradek_coordinator::journal_partition;
use odradek_groups as groups;
use odradek_model::{Account, OFFSETS_TOPIC, ProducerIdAndEpoch, TopicId, TransactionVersion};
use odradek_security::acl::{Operation, ResourceType};
use odradek_wire::messages::{
    TxnOffsetCommitRequest, TxnOffsetCommitRequestTopic, TxnOffsetCommitResponse, TxnOffsetCommitResponsePartition,
    TxnOffsetCommitResponseTopic,
};
use odradek_wire::{ApiKey, ErrorCode, Text};

use super::charge_repeated_group_name;
use crate::authorization::{Access, Authorization, Authorize, refuse};
use crate::broker::Broker;
use crate::error_table::{append_code, group_code, older_transaction_code};
use crate::request::{HandlerOutcome, RequestContext};

/// First version in which the broker adds the partition of the offsets to the transaction.
const ADDS_PARTITIONS: i16 = 5;
/// First version that knows `TRANSACTION_ABORTABLE`.
const KNOWS_ABORTABLE: i16 = 4;
/// First version with topic ids, and with the codes of KIP-848 groups.
const BY_ID: i16 = 6;

impl Authorize for TxnOffsetCommitRequest {
    fn authorize(&mut self, access: &Access, _version: i16) -> Authorization<TxnOffsetCommitResponse> {
        let refusal = if !access.allows(Operation::Write, ResourceType::TransactionalId, &self.transactional_id) {
            Some(ErrorCode::TransactionalIdAuthorizationFailed)
        } else if !access.group(Operation::Read, &self.group_id) {
            Some(ErrorCode::GroupAuthorizationFailed)
        } else {
            None
        };
        if let Some(code) = refusal {
            return Authorization::Refused(respond(&self.topics, |_, _| code));
        }
        let is_allowed =
            |topic: &TxnOffsetCommitRequestTopic| access.topic_by_id(Operation::Read, &topic.name, topic.topic_id);
        let refused = refuse(&mut self.topics, is_allowed, |topic| {
            let code = access.topic_refusal(&topic.name, topic.topic_id);
            respond_topic(&topic, |_, _| code)
        });
        Authorization::without(refused, |response| &mut response.topics)
    }
}

pub(crate) fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext<'_>,
    request: TxnOffsetCommitRequest,
) -> HandlerOutcome<TxnOffsetCommitResponse> {
    let partitions = request.topics.iter().map(|topic| topic.partitions.len()).sum();
    let throttle_time_ms = charge_repeated_group_name(broker, context, &request.group_id, partitions);
    let generation = request.generation_id_or_member_epoch;
    broker.clients.audit.record_commit(context.connection, ApiKey::TxnOffsetCommit, &request.group_id, generation);
    let (broker, version) = (Arc::clone(broker), context.version);
    let account = context.connection.account();
    HandlerOutcome::pending(async move {
        let resolved = resolve(&broker, version, &request.topics);
        let outcomes = commit(&broker, &account, version, &request, resolved.topics).await.map(outcomes);
        let response = respond(&request.topics, |topic, partition| {
            match (resolved.ids.get(&(topic.name.clone(), topic.topic_id)), &outcomes) {
                (None, _) if version >= BY_ID => ErrorCode::UnknownTopicId,
                (None, _) => ErrorCode::UnknownTopicOrPartition,
                (Some(_), Err(code)) => *code,
                (Some(id), Ok(outcomes)) => outcomes
                    .get(&(*id, partition))
                    .map_or(ErrorCode::UnknownTopicOrPartition, |error| error_code(*error)),
            }
        });
        TxnOffsetCommitResponse { throttle_time_ms, ..response }.into()
    })
}

/// The outcome of each partition. If the request repeats one, an error of any repetition counts.
fn outcomes(response: groups::OffsetCommitResponse) -> HashMap<(TopicId, i32), Option<groups::GroupError>> {
    let mut outcomes = HashMap::new();
    for topic in response.topics {
        for (partition, error) in topic.partitions {
            let outcome = outcomes.entry((topic.topic_id, partition)).or_insert(error);
            *outcome = outcome.or(error);
        }
    }
    outcomes
}

/// The topics of a request that exist.
struct Resolved {
    /// Their ids, by name and id in the request.
    ids: HashMap<(Text, uuid::Uuid), TopicId>,
    /// With their partitions that exist.
    topics: Vec<groups::TopicCommit>,
}

fn resolve(broker: &Broker, version: i16, requested: &[TxnOffsetCommitRequestTopic]) -> Resolved {
    let image = broker.image();
    let mut resolved = Resolved { ids: HashMap::new(), topics: Vec::new() };
    for topic in requested {
        let found =
            if version >= BY_ID { image.topic_by_id(TopicId(topic.topic_id)) } else { image.topic(&topic.name) };
        let Some(found) = found else { continue };
        resolved.ids.insert((topic.name.clone(), topic.topic_id), found.id);
        let exists = |partition: i32| usize::try_from(partition).is_ok_and(|p| p < found.partitions.len());
        let partitions = topic.partitions.iter().filter(|partition| exists(partition.partition_index));
        let partitions = partitions.map(|partition| groups::PartitionCommit {
            partition: partition.partition_index,
            offset: partition.committed_offset,
            leader_epoch: partition.committed_leader_epoch,
            metadata: partition.committed_metadata.as_deref().map(Into::into),
        });
        let partitions: Vec<_> = partitions.collect();
        if !partitions.is_empty() {
            resolved.topics.push(groups::TopicCommit { topic: (*found.name).into(), topic_id: found.id, partitions });
        }
    }
    resolved
}

/// Makes sure that the transaction includes the partition of the offsets, and then passes them to the group's coordinator,
/// which checks the member only now (KAFKA-15784).
async fn commit(
    broker: &Arc<Broker>,
    account: &Account,
    version: i16,
    request: &TxnOffsetCommitRequest,
    topics: Vec<groups::TopicCommit>,
) -> Result<groups::OffsetCommitResponse, ErrorCode> {
    if topics.is_empty() {
        return Ok(groups::OffsetCommitResponse { topics: Vec::new() });
    }
    let journals = broker.replicas.topic(OFFSETS_TOPIC).ok_or(ErrorCode::NotCoordinator)?;
    let count = i32::try_from(journals.partitions.len()).unwrap_or(i32::MAX);
    let partition = if count > 0 { journal_partition(&request.group_id, count) } else { -1 };
    let journal = journals.partition(partition).ok_or(ErrorCode::NotCoordinator)?;
    let producer = ProducerIdAndEpoch { id: request.producer_id, epoch: request.producer_epoch };
    let transactions = if version >= ADDS_PARTITIONS { TransactionVersion::V2 } else { TransactionVersion::V1 };
    let id: Arc<str> = (*request.transactional_id).into();
    if let Err(error) = journal.confirm_transaction(&id, producer, transactions).await {
        return Err(match append_code(&error) {
            ErrorCode::NotLeaderOrFollower => ErrorCode::NotCoordinator,
            // The client sends the offsets again.
            ErrorCode::NotEnoughReplicas => ErrorCode::CoordinatorLoadInProgress,
            code => older_transaction_code(code, version >= KNOWS_ABORTABLE, version >= ADDS_PARTITIONS),
        });
    }
    let commit = groups::TxnOffsetCommit {
        producer,
        group_id: (*request.group_id).into(),
        generation_id: request.generation_id_or_member_epoch,
        member_id: (*request.member_id).into(),
        group_instance_id: request.group_instance_id.as_deref().map(Into::into),
        knows_group_id_not_found: version >= BY_ID,
        topics,
    };
    let group_id = Arc::clone(&commit.group_id);
    let response = broker.groups.coordinators.start_for(account, &group_id, commit);
    response.wait().await.map_err(|error| error_code(Some(error)))
}

fn error_code(error: Option<groups::GroupError>) -> ErrorCode {
    ErrorCode::from_code(group_code(error)).unwrap_or(ErrorCode::UnknownServerError)
}

fn respond(
    topics: &[TxnOffsetCommitRequestTopic],
    code: impl Fn(&TxnOffsetCommitRequestTopic, i32) -> ErrorCode,
) -> TxnOffsetCommitResponse {
    let topics = topics.iter().map(|topic| respond_topic(topic, &code)).collect();
    TxnOffsetCommitResponse { topics, ..TxnOffsetCommitResponse::default() }
}

fn respond_topic(
    topic: &TxnOffsetCommitRequestTopic,
    code: impl Fn(&TxnOffsetCommitRequestTopic, i32) -> ErrorCode,
) -> TxnOffsetCommitResponseTopic {
    let partitions = topic.partitions.iter().map(|partition| TxnOffsetCommitResponsePartition {
        partition_index: partition.partition_index,
        error_code: code(topic, partition.partition_index).code(),
    });
    TxnOffsetCommitResponseTopic {
        name: topic.name.detached(),
        topic_id: topic.topic_id,
        partitions: partitions.collect(),
    }
}
