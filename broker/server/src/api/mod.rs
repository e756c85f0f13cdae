// SPDX-License-Identifier: Apache-2.0
//! The request handlers, with one file for each API key. The private modules contain code that several handlers share.
//! Handlers must not depend on sockets, frames or each other.
#![expect(clippy::needless_pass_by_value, reason = "every handler has the same signature: it owns its request")]
mod acl_fields;
pub(crate) mod add_offsets_to_txn;
pub(crate) mod add_partitions_to_txn;
pub(crate) mod alter_client_quotas;
pub(crate) mod alter_configs;
pub(crate) mod alter_partition_reassignments;
pub(crate) mod alter_replica_log_dirs;
pub(crate) mod alter_share_group_offsets;
pub(crate) mod alter_user_scram_credentials;
pub(crate) mod api_versions;
mod broker_loggers;
pub(crate) mod consumer_group_describe;
pub(crate) mod consumer_group_heartbeat;
pub(crate) mod create_acls;
pub(crate) mod create_partitions;
pub(crate) mod create_topics;
mod dead_letter_settings;
pub(crate) mod delete_acls;
pub(crate) mod delete_groups;
pub(crate) mod delete_records;
pub(crate) mod delete_share_group_offsets;
pub(crate) mod delete_topics;
pub(crate) mod describe_acls;
pub(crate) mod describe_client_quotas;
pub(crate) mod describe_cluster;
pub(crate) mod describe_configs;
pub(crate) mod describe_groups;
pub(crate) mod describe_log_dirs;
pub(crate) mod describe_producers;
pub(crate) mod describe_quorum;
pub(crate) mod describe_share_group_offsets;
pub(crate) mod describe_topic_partitions;
pub(crate) mod describe_transactions;
pub(crate) mod describe_user_scram_credentials;
pub(crate) mod elect_leaders;
pub(crate) mod end_txn;
pub(crate) mod fetch;
pub(crate) mod find_coordinator;
pub(crate) mod get_telemetry_subscriptions;
pub(crate) mod heartbeat;
pub(crate) mod incremental_alter_configs;
pub(crate) mod init_producer_id;
pub(crate) mod join_group;
pub(crate) mod leave_group;
pub(crate) mod list_config_resources;
pub(crate) mod list_groups;
pub(crate) mod list_offsets;
pub(crate) mod list_partition_reassignments;
pub(crate) mod list_transactions;
pub(crate) mod metadata;
mod mirrors;
mod modern_groups;
mod mutation_quota;
mod nested_request;
pub(crate) mod offset_commit;
pub(crate) mod offset_delete;
pub(crate) mod offset_fetch;
pub(crate) mod offset_for_leader_epoch;
pub(crate) mod produce;
pub(crate) mod push_telemetry;
pub(crate) mod sasl;
mod setting_changes;
pub(crate) mod share_acknowledge;
pub(crate) mod share_fetch;
pub(crate) mod share_group_describe;
pub(crate) mod share_group_heartbeat;
mod share_sessions;
mod streams_fields;
pub(crate) mod streams_group_describe;
pub(crate) mod streams_group_heartbeat;
pub(crate) mod sync_group;
pub(crate) mod txn_offset_commit;
pub(crate) mod unregister_broker;
pub(crate) mod update_features;
pub(crate) mod write_txn_markers;

use std::sync::Arc;

use odradek_coordinator_tasks::GroupResponseFuture;
use odradek_groups::{GroupError, TypedRequest};
use odradek_metadata::TypedCommand;
use odradek_model::{Account, ProducerId, ProducerIdAndEpoch, TopicId, TopicIdPartition};
use odradek_net::Flow;
use odradek_partition::Isolation;
use odradek_peers::controller::ControllerError;
use odradek_transactions::{TransactionError, TransactionRequest, TransactionResponse};
use odradek_wire::ErrorCode;
use odradek_wire::messages::{LeaderIdAndEpoch, NodeEndpoint};

use crate::broker::Broker;
use crate::error_table::controller_code;
use crate::request::{HandlerOutcome, PreparedResponse, RequestContext};

/// The name of the feature level for Kafka's tools. Kafka's `metadata.version` has other levels.
const FEATURE_LEVEL: &str = "odradek.level";

/// The isolation level of a request: 1 is read_committed (KIP-98).
fn isolation(level: i8) -> Isolation {
    if level == 1 { Isolation::ReadCommitted } else { Isolation::ReadUncommitted }
}

/// The current leader of a partition for a client that has sent its request to another broker (KIP-951), and the
/// leader's endpoint if it has the client's listener.
///
/// Replicas apply new metadata some milliseconds before the image is published. In between the image still names this
/// broker as the leader, so the replica's own state is used if it is newer.
fn current_leader(
    broker: &Broker,
    listener: &str,
    topic: TopicId,
    index: i32,
) -> (LeaderIdAndEpoch, Option<NodeEndpoint>) {
    let replica = broker.replicas.replica(TopicIdPartition { topic, partition: index });
    let image = broker.image();
    let index = usize::try_from(index).ok();
    let partition = image.topic_by_id(topic).and_then(|topic| topic.partitions.get(index?));
    let Some(partition) = partition else {
        return (LeaderIdAndEpoch::default(), None);
    };
    let following = replica.and_then(|replica| replica.following());
    let (leader, leader_epoch) = match following.filter(|following| following.leader_epoch > partition.leader_epoch) {
        Some(following) => (Some(following.leader), following.leader_epoch),
        None => (partition.leader, partition.leader_epoch),
    };
    let node = leader.and_then(|id| image.broker(id)).filter(|leader| !leader.fenced).and_then(|leader| {
        let (host, port) = broker.endpoint(leader, listener)?;
        let rack = leader.rack.as_deref().map(Into::into);
        Some(NodeEndpoint { node_id: leader.id.0, host: host.into(), port: i32::from(port), rack })
    });
    (LeaderIdAndEpoch { leader_id: leader.map_or(-1, |leader| leader.0), leader_epoch }, node)
}

/// An error code and its message (`ApiError`).
type ApiError = (ErrorCode, String);

/// The error of a request that needs permissions for the cluster.
fn cluster_authorization_failed() -> ApiError {
    (ErrorCode::ClusterAuthorizationFailed, "Cluster authorization failed.".to_owned())
}

/// Sends a command to the controller.
///
/// # Errors
/// The request as a whole fails: there is no controller, or it does not reply in time.
async fn execute<C: TypedCommand>(broker: &Broker, client: Flow, command: C) -> Result<C::Reply, ApiError> {
    broker.cluster.execute(Some(client), command).await.map_err(|error| controller_error(&error))
}

/// The error of a whole request whose command has failed.
fn controller_error(error: &ControllerError) -> ApiError {
    (controller_code(error), error.to_string())
}

/// Like [`execute`], but also fails unless all unfenced brokers have applied the change.
async fn execute_everywhere<C: TypedCommand>(broker: &Broker, client: Flow, command: C) -> Result<C::Reply, ApiError> {
    let outcome = broker.cluster.execute_everywhere(Some(client), command).await;
    outcome.map(|committed| committed.reply).map_err(|error| controller_error(&error))
}

/// Sends the valid items of a request to the controller, as one command. Returns the outcome of each item in the order
/// of the request. `outcomes` reads those of the valid items from the reply.
async fn execute_valid<T, C: TypedCommand, R>(
    broker: &Broker,
    client: Flow,
    items: Vec<Result<T, ApiError>>,
    command: impl FnOnce(Vec<T>) -> C,
    outcomes: impl FnOnce(C::Reply) -> Vec<Result<R, ApiError>>,
) -> Vec<Result<R, ApiError>> {
    let mut valid = Vec::with_capacity(items.len());
    let invalid: Vec<Option<ApiError>> =
        items.into_iter().map(|item| item.map(|item| valid.push(item)).err()).collect();
    let count = valid.len();
    let outcomes = if count == 0 {
        Vec::new()
    } else {
        match execute_everywhere(broker, client, command(valid)).await {
            Ok(reply) => outcomes(reply),
            Err(error) => std::iter::repeat_with(|| Err(error.clone())).take(count).collect(),
        }
    };
    let mut outcomes = outcomes.into_iter();
    let outcome = |error: Option<ApiError>| match error {
        Some(error) => Err(error),
        None => outcomes.next().expect("there is one outcome for each valid item"),
    };
    invalid.into_iter().map(outcome).collect()
}

/// Executes a request of a transactional id that may need a new producer id.
async fn execute_with_producer_id(
    broker: &Arc<Broker>,
    account: &Account,
    request: impl Fn(Option<ProducerId>) -> TransactionRequest,
) -> Result<ProducerIdAndEpoch, TransactionError> {
    let coordinators = &broker.transactions.coordinators;
    let response = match coordinators.execute_for(account, request(None)).await {
        TransactionResponse::NeedsProducerId => {
            let id = init_producer_id::allocate(broker).await.ok_or(TransactionError::CoordinatorNotAvailable)?;
            coordinators.execute_for(account, request(Some(id))).await
        }
        response => response,
    };
    match response {
        TransactionResponse::Producer(producer) => producer,
        _ => unreachable!("the response has the kind of its request"),
    }
}

/// Handles a request of a group; `respond` converts the response for the client.
fn handle_group_request<R: TypedRequest, T: Send + 'static>(
    broker: &Broker,
    account: &Account,
    group_id: &str,
    request: R,
    respond: impl FnOnce(Result<R::Response, GroupError>) -> T + Send + 'static,
) -> HandlerOutcome<T>
where
    R::Response: Send + 'static,
{
    match broker.groups.coordinators.start_for(account, group_id, request) {
        GroupResponseFuture::Ready(outcome) => HandlerOutcome::ready(respond(*outcome)),
        pending @ GroupResponseFuture::Pending { .. } => {
            HandlerOutcome::pending(async move { PreparedResponse::from(respond(pending.wait().await)) })
        }
    }
}

/// Like [`handle_group_request`], if the response can be much larger than the request. `bytes` estimates its size.
fn handle_sized_group_request<R: TypedRequest, T: Send + 'static>(
    broker: &Broker,
    account: &Account,
    group_id: &str,
    request: R,
    bytes: fn(&R::Response) -> usize,
    respond: impl FnOnce(Result<R::Response, GroupError>) -> T + Send + 'static,
) -> HandlerOutcome<T>
where
    R::Response: Send + 'static,
{
    let finish = move |outcome: Result<R::Response, GroupError>| {
        HandlerOutcome::sized(outcome.as_ref().map_or(0, bytes), move || respond(outcome))
    };
    match broker.groups.coordinators.start_for(account, group_id, request) {
        GroupResponseFuture::Ready(outcome) => finish(*outcome),
        pending @ GroupResponseFuture::Pending { .. } => {
            HandlerOutcome::PendingOutcome(Box::pin(async move { finish(pending.wait().await) }))
        }
    }
}

/// Counts a long name of a group towards the client's `producer_byte_rate`, once for each partition of a commit: each
/// record repeats the name, so 40 KB of a request can become 8 MB. Returns the throttle time.
fn charge_repeated_group_name(broker: &Broker, context: &RequestContext<'_>, group_id: &str, partitions: usize) -> i32 {
    /// As long as the longest name of a topic. Commits of such groups never count, as in Kafka.
    const FREE_NAME_BYTES: usize = 249;
    let bytes = group_id.len().saturating_sub(FREE_NAME_BYTES) * partitions;
    if bytes == 0 {
        return 0;
    }
    if let Some(quota) = broker.client_quotas.producer(context.connection, context.client_id()) {
        broker.client_quotas.record_produced(&quota, bytes as u64);
    }
    context.connection.throttle.time_ms()
}
