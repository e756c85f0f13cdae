// SPDX-License-Identifier: Apache-2.0
//! The table of APIs, with one row for each API key that names its handler and its properties. An API key without a row
//! is a compile error.
use std::sync::Arc;

use bytes::Bytes;
use odradek_net::{ConnectionContext, StartedRequest};
use odradek_wire::ApiKey;
use odradek_wire::messages::{
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse, StreamsGroupHeartbeatRequest,
    StreamsGroupHeartbeatResponse,
};

use super::{Dispatcher, ParsedRequest, audited_changes};
use crate::api;
use crate::broker::Broker;
use crate::request::{HandlerOutcome, RequestContext};
use crate::request_threads::Cost;

pub(super) struct Api {
    /// Decodes a request and calls its handler.
    pub(super) run: fn(&Dispatcher, ParsedRequest, &ConnectionContext) -> StartedRequest,
    pub(super) answered_by: AnsweredBy,
    pub(super) cost: Cost,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum AnsweredBy {
    /// The broker that has received the request.
    Broker,
    /// Other brokers forward the request.
    Controller,
}

/// What the audit log records of an API beside its denials. The dispatcher logs `Changes`, and waits for their first lines.
/// `ByHandler` are logins, records, commits and automatic topics. `Nothing` is for APIs that only describe something, and for the
/// steps of group members and transactions, whose records and commits are logged.
macro_rules! audited {
    (Changes) => {
        Some(audited_changes::start)
    };
    (ByHandler) => {
        None
    };
    (Nothing) => {
        None
    };
}

macro_rules! api_table {
    ($($key:ident => $handler:path, $answered_by:ident, $cost:ident, $audited:ident;)*) => {
        impl Api {
            pub(super) fn of(key: ApiKey) -> Self {
                match key {
                    $(ApiKey::$key => Self {
                        run: |dispatcher, request, connection| dispatcher.run($handler, audited!($audited), request, connection),
                        answered_by: AnsweredBy::$answered_by,
                        cost: Cost::$cost,
                    },)*
                }
            }
        }
    };
}

api_table! {
    Produce => api::produce::handle, Broker, ByHandler, ByHandler;
    Fetch => api::fetch::handle, Broker, BySize, ByHandler;
    ListOffsets => api::list_offsets::handle, Broker, BySize, Nothing;
    Metadata => api::metadata::handle, Broker, BySize, ByHandler;
    OffsetCommit => api::offset_commit::handle, Broker, BySize, ByHandler;
    OffsetFetch => api::offset_fetch::handle, Broker, BySize, Nothing;
    FindCoordinator => api::find_coordinator::handle, Broker, BySize, Nothing;
    JoinGroup => api::join_group::handle, Broker, BySize, Nothing;
    Heartbeat => api::heartbeat::handle, Broker, BySize, Nothing;
    LeaveGroup => api::leave_group::handle, Broker, BySize, Nothing;
    SyncGroup => api::sync_group::handle, Broker, BySize, Nothing;
    DescribeGroups => api::describe_groups::handle, Broker, High, Nothing;
    ListGroups => api::list_groups::handle, Broker, High, Nothing;
    SaslHandshake => api::sasl::handshake, Broker, BySize, Nothing;
    ApiVersions => api::api_versions::handle, Broker, BySize, Nothing;
    CreateTopics => api::create_topics::handle, Controller, BySize, Changes;
    DeleteTopics => api::delete_topics::handle, Controller, BySize, Changes;
    DeleteRecords => api::delete_records::handle, Broker, BySize, Changes;
    InitProducerId => api::init_producer_id::handle, Broker, BySize, Nothing;
    OffsetForLeaderEpoch => api::offset_for_leader_epoch::handle, Broker, BySize, Nothing;
    AddPartitionsToTxn => api::add_partitions_to_txn::handle, Broker, BySize, Nothing;
    AddOffsetsToTxn => api::add_offsets_to_txn::handle, Broker, BySize, Nothing;
    EndTxn => api::end_txn::handle, Broker, BySize, Nothing;
    WriteTxnMarkers => api::write_txn_markers::handle, Broker, BySize, Changes;
    TxnOffsetCommit => api::txn_offset_commit::handle, Broker, BySize, ByHandler;
    DescribeAcls => api::describe_acls::handle, Broker, High, Nothing;
    CreateAcls => api::create_acls::handle, Controller, BySize, Changes;
    DeleteAcls => api::delete_acls::handle, Controller, BySize, Changes;
    DescribeConfigs => api::describe_configs::handle, Broker, High, Nothing;
    AlterConfigs => api::alter_configs::handle, Controller, BySize, Changes;
    AlterReplicaLogDirs => api::alter_replica_log_dirs::handle, Broker, BySize, Nothing;
    DescribeLogDirs => api::describe_log_dirs::handle, Broker, BySize, Nothing;
    SaslAuthenticate => api::sasl::authenticate, Broker, BySize, ByHandler;
    CreatePartitions => api::create_partitions::handle, Controller, BySize, Changes;
    DeleteGroups => api::delete_groups::handle, Broker, BySize, Changes;
    ElectLeaders => api::elect_leaders::handle, Controller, BySize, Changes;
    IncrementalAlterConfigs => incremental_alter_configs, Controller, BySize, Changes;
    AlterPartitionReassignments => api::alter_partition_reassignments::handle, Controller, BySize, Changes;
    ListPartitionReassignments => api::list_partition_reassignments::handle, Controller, High, Nothing;
    OffsetDelete => api::offset_delete::handle, Broker, BySize, Changes;
    DescribeClientQuotas => api::describe_client_quotas::handle, Broker, High, Nothing;
    AlterClientQuotas => api::alter_client_quotas::handle, Controller, BySize, Changes;
    DescribeUserScramCredentials => api::describe_user_scram_credentials::handle, Broker, High, Nothing;
    AlterUserScramCredentials => api::alter_user_scram_credentials::handle, Controller, BySize, Changes;
    DescribeQuorum => api::describe_quorum::handle, Controller, BySize, Nothing;
    UpdateFeatures => api::update_features::handle, Controller, BySize, Changes;
    DescribeCluster => api::describe_cluster::handle, Broker, BySize, Nothing;
    DescribeProducers => api::describe_producers::handle, Broker, BySize, Nothing;
    UnregisterBroker => api::unregister_broker::handle, Controller, BySize, Changes;
    DescribeTransactions => api::describe_transactions::handle, Broker, High, Nothing;
    ListTransactions => api::list_transactions::handle, Broker, High, Nothing;
    ConsumerGroupHeartbeat => api::consumer_group_heartbeat::handle, Broker, BySize, Nothing;
    ConsumerGroupDescribe => api::consumer_group_describe::handle, Broker, High, Nothing;
    GetTelemetrySubscriptions => api::get_telemetry_subscriptions::handle, Broker, BySize, Nothing;
    PushTelemetry => api::push_telemetry::handle, Broker, BySize, Nothing;
    ListConfigResources => api::list_config_resources::handle, Broker, High, Nothing;
    DescribeTopicPartitions => api::describe_topic_partitions::handle, Broker, High, Nothing;
    ShareGroupHeartbeat => api::share_group_heartbeat::handle, Broker, BySize, Nothing;
    ShareGroupDescribe => api::share_group_describe::handle, Broker, High, Nothing;
    ShareFetch => api::share_fetch::handle, Broker, BySize, ByHandler;
    ShareAcknowledge => api::share_acknowledge::handle, Broker, BySize, Nothing;
    StreamsGroupHeartbeat => streams_group_heartbeat, Broker, BySize, ByHandler;
    StreamsGroupDescribe => api::streams_group_describe::handle, Broker, High, Nothing;
    DescribeShareGroupOffsets => api::describe_share_group_offsets::handle, Broker, High, Nothing;
    AlterShareGroupOffsets => api::alter_share_group_offsets::handle, Broker, High, Changes;
    DeleteShareGroupOffsets => api::delete_share_group_offsets::handle, Broker, High, Changes;
}

/// Lets the following two handlers start other requests in the name of their clients.
fn start_request(broker: &Arc<Broker>, frame: Bytes, connection: &ConnectionContext) -> StartedRequest {
    let dispatcher = Dispatcher::new(Arc::clone(broker));
    let parsed = dispatcher.parse(frame, connection);
    parsed.map_or_else(StartedRequest::Complete, |request| dispatcher.begin(request, connection))
}

fn streams_group_heartbeat(
    broker: &Arc<Broker>,
    context: &RequestContext<'_>,
    request: StreamsGroupHeartbeatRequest,
) -> HandlerOutcome<StreamsGroupHeartbeatResponse> {
    api::streams_group_heartbeat::handle(broker, context, request, start_request)
}

fn incremental_alter_configs(
    broker: &Arc<Broker>,
    context: &RequestContext<'_>,
    request: IncrementalAlterConfigsRequest,
) -> HandlerOutcome<IncrementalAlterConfigsResponse> {
    api::incremental_alter_configs::handle(broker, context, request, start_request)
}
