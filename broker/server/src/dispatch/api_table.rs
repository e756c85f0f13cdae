// SPDX-License-Identifier: Apache-2.0
//! The table of APIs, with one row for each API key that names its handler and its properties. An API key without a row
//! is a compile error.
use std::sync::Arc;

use bytes::Bytes;
use odradek_metadata::Feature::{self, Administration, ConsumerGroups, ShareGroups, Transactions};
use odradek_net::{ConnectionContext, StartedRequest};
use odradek_wire::ApiKey;
use odradek_wire::messages::{
    ApiVersionsRequest, ApiVersionsResponse, IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
    StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse,
};

use super::{Dispatcher, ParsedRequest};
use crate::api;
use crate::broker::Broker;
use crate::request::{HandlerOutcome, RequestContext};
use crate::request_threads::Cost;

pub(super) struct Api {
    /// Decodes a request and calls its handler.
    pub(super) run: fn(&Dispatcher, ParsedRequest, &ConnectionContext) -> StartedRequest,
    pub(super) answered_by: AnsweredBy,
    pub(super) cost: Cost,
    /// ApiVersions lists the API only in clusters with this feature.
    feature: Option<Feature>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum AnsweredBy {
    /// The broker that has received the request.
    Broker,
    /// Other brokers forward the request.
    Controller,
}

macro_rules! api_table {
    ($($key:ident => $handler:path, $answered_by:ident, $cost:ident, $feature:expr;)*) => {
        impl Api {
            pub(super) fn of(key: ApiKey) -> Self {
                match key {
                    $(ApiKey::$key => Self {
                        run: |dispatcher, request, connection| dispatcher.run($handler, request, connection),
                        answered_by: AnsweredBy::$answered_by,
                        cost: Cost::$cost,
                        feature: $feature,
                    },)*
                }
            }
        }
    };
}

// The heartbeats of all group protocols are always advertised (docs/protocol/client-contract.md, "API versions").
api_table! {
    Produce => api::produce::handle, Broker, ByHandler, None;
    Fetch => api::fetch::handle, Broker, BySize, None;
    ListOffsets => api::list_offsets::handle, Broker, BySize, None;
    Metadata => api::metadata::handle, Broker, BySize, None;
    OffsetCommit => api::offset_commit::handle, Broker, BySize, None;
    OffsetFetch => api::offset_fetch::handle, Broker, BySize, None;
    FindCoordinator => api::find_coordinator::handle, Broker, BySize, None;
    JoinGroup => api::join_group::handle, Broker, BySize, None;
    Heartbeat => api::heartbeat::handle, Broker, BySize, None;
    LeaveGroup => api::leave_group::handle, Broker, BySize, None;
    SyncGroup => api::sync_group::handle, Broker, BySize, None;
    DescribeGroups => api::describe_groups::handle, Broker, High, None;
    ListGroups => api::list_groups::handle, Broker, High, None;
    SaslHandshake => api::sasl::handshake, Broker, BySize, None;
    ApiVersions => api_versions, Broker, BySize, None;
    CreateTopics => api::create_topics::handle, Controller, BySize, None;
    DeleteTopics => api::delete_topics::handle, Controller, BySize, None;
    DeleteRecords => api::delete_records::handle, Broker, BySize, None;
    InitProducerId => api::init_producer_id::handle, Broker, BySize, None;
    OffsetForLeaderEpoch => api::offset_for_leader_epoch::handle, Broker, BySize, None;
    AddPartitionsToTxn => api::add_partitions_to_txn::handle, Broker, BySize, Some(Transactions);
    AddOffsetsToTxn => api::add_offsets_to_txn::handle, Broker, BySize, Some(Transactions);
    EndTxn => api::end_txn::handle, Broker, BySize, Some(Transactions);
    WriteTxnMarkers => api::write_txn_markers::handle, Broker, BySize, Some(Transactions);
    TxnOffsetCommit => api::txn_offset_commit::handle, Broker, BySize, Some(Transactions);
    DescribeAcls => api::describe_acls::handle, Broker, High, None;
    CreateAcls => api::create_acls::handle, Controller, BySize, None;
    DeleteAcls => api::delete_acls::handle, Controller, BySize, None;
    DescribeConfigs => api::describe_configs::handle, Broker, High, None;
    AlterConfigs => api::alter_configs::handle, Controller, BySize, None;
    AlterReplicaLogDirs => api::alter_replica_log_dirs::handle, Broker, BySize, None;
    DescribeLogDirs => api::describe_log_dirs::handle, Broker, BySize, None;
    SaslAuthenticate => api::sasl::authenticate, Broker, BySize, None;
    CreatePartitions => api::create_partitions::handle, Controller, BySize, None;
    DeleteGroups => api::delete_groups::handle, Broker, BySize, None;
    ElectLeaders => api::elect_leaders::handle, Controller, BySize, None;
    IncrementalAlterConfigs => incremental_alter_configs, Controller, BySize, None;
    AlterPartitionReassignments => api::alter_partition_reassignments::handle, Controller, BySize, None;
    ListPartitionReassignments => api::list_partition_reassignments::handle, Controller, High, None;
    OffsetDelete => api::offset_delete::handle, Broker, BySize, None;
    DescribeClientQuotas => api::describe_client_quotas::handle, Broker, High, None;
    AlterClientQuotas => api::alter_client_quotas::handle, Controller, BySize, None;
    DescribeUserScramCredentials => api::describe_user_scram_credentials::handle, Broker, High, None;
    AlterUserScramCredentials => api::alter_user_scram_credentials::handle, Controller, BySize, None;
    DescribeQuorum => api::describe_quorum::handle, Controller, BySize, Some(Administration);
    UpdateFeatures => api::update_features::handle, Controller, BySize, None;
    DescribeCluster => api::describe_cluster::handle, Broker, BySize, None;
    DescribeProducers => api::describe_producers::handle, Broker, BySize, Some(Transactions);
    UnregisterBroker => api::unregister_broker::handle, Controller, BySize, None;
    DescribeTransactions => api::describe_transactions::handle, Broker, High, Some(Transactions);
    ListTransactions => api::list_transactions::handle, Broker, High, Some(Transactions);
    ConsumerGroupHeartbeat => api::consumer_group_heartbeat::handle, Broker, BySize, None;
    ConsumerGroupDescribe => api::consumer_group_describe::handle, Broker, High, Some(ConsumerGroups);
    GetTelemetrySubscriptions => api::get_telemetry_subscriptions::handle, Broker, BySize, None;
    PushTelemetry => api::push_telemetry::handle, Broker, BySize, None;
    ListConfigResources => api::list_config_resources::handle, Broker, High, None;
    DescribeTopicPartitions => api::describe_topic_partitions::handle, Broker, High, None;
    ShareGroupHeartbeat => api::share_group_heartbeat::handle, Broker, BySize, None;
    ShareGroupDescribe => api::share_group_describe::handle, Broker, High, Some(ShareGroups);
    ShareFetch => api::share_fetch::handle, Broker, BySize, Some(ShareGroups);
    ShareAcknowledge => api::share_acknowledge::handle, Broker, BySize, Some(ShareGroups);
    StreamsGroupHeartbeat => streams_group_heartbeat, Broker, BySize, None;
    StreamsGroupDescribe => api::streams_group_describe::handle, Broker, High, Some(ConsumerGroups);
    DescribeShareGroupOffsets => api::describe_share_group_offsets::handle, Broker, High, Some(ShareGroups);
    AlterShareGroupOffsets => api::alter_share_group_offsets::handle, Broker, High, Some(ShareGroups);
    DeleteShareGroupOffsets => api::delete_share_group_offsets::handle, Broker, High, Some(ShareGroups);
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

/// The only handler that needs this table.
fn api_versions(
    broker: &Arc<Broker>,
    context: &RequestContext<'_>,
    request: ApiVersionsRequest,
) -> HandlerOutcome<ApiVersionsResponse> {
    api::api_versions::handle(broker, context, request, |key| Api::of(key).feature)
}
