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
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum AnsweredBy {
    /// The broker that has received the request.
    Broker,
    /// Other brokers forward the request.
    Controller,
}

macro_rules! api_table {
    ($($key:ident => $handler:path, $answered_by:ident, $cost:ident;)*) => {
        impl Api {
            pub(super) fn of(key: ApiKey) -> Self {
                match key {
                    $(ApiKey::$key => Self {
                        run: |dispatcher, request, connection| dispatcher.run($handler, request, connection),
                        answered_by: AnsweredBy::$answered_by,
                        cost: Cost::$cost,
                    },)*
                }
            }
        }
    };
}

api_table! {
    Produce => api::produce::handle, Broker, ByHandler;
    Fetch => api::fetch::handle, Broker, BySize;
    ListOffsets => api::list_offsets::handle, Broker, BySize;
    Metadata => api::metadata::handle, Broker, BySize;
    OffsetCommit => api::offset_commit::handle, Broker, BySize;
    OffsetFetch => api::offset_fetch::handle, Broker, BySize;
    FindCoordinator => api::find_coordinator::handle, Broker, BySize;
    JoinGroup => api::join_group::handle, Broker, BySize;
    Heartbeat => api::heartbeat::handle, Broker, BySize;
    LeaveGroup => api::leave_group::handle, Broker, BySize;
    SyncGroup => api::sync_group::handle, Broker, BySize;
    DescribeGroups => api::describe_groups::handle, Broker, High;
    ListGroups => api::list_groups::handle, Broker, High;
    SaslHandshake => api::sasl::handshake, Broker, BySize;
    ApiVersions => api::api_versions::handle, Broker, BySize;
    CreateTopics => api::create_topics::handle, Controller, BySize;
    DeleteTopics => api::delete_topics::handle, Controller, BySize;
    DeleteRecords => api::delete_records::handle, Broker, BySize;
    InitProducerId => api::init_producer_id::handle, Broker, BySize;
    OffsetForLeaderEpoch => api::offset_for_leader_epoch::handle, Broker, BySize;
    AddPartitionsToTxn => api::add_partitions_to_txn::handle, Broker, BySize;
    AddOffsetsToTxn => api::add_offsets_to_txn::handle, Broker, BySize;
    EndTxn => api::end_txn::handle, Broker, BySize;
    WriteTxnMarkers => api::write_txn_markers::handle, Broker, BySize;
    TxnOffsetCommit => api::txn_offset_commit::handle, Broker, BySize;
    DescribeAcls => api::describe_acls::handle, Broker, High;
    CreateAcls => api::create_acls::handle, Controller, BySize;
    DeleteAcls => api::delete_acls::handle, Controller, BySize;
    DescribeConfigs => api::describe_configs::handle, Broker, High;
    AlterConfigs => api::alter_configs::handle, Controller, BySize;
    AlterReplicaLogDirs => api::alter_replica_log_dirs::handle, Broker, BySize;
    DescribeLogDirs => api::describe_log_dirs::handle, Broker, BySize;
    SaslAuthenticate => api::sasl::authenticate, Broker, BySize;
    CreatePartitions => api::create_partitions::handle, Controller, BySize;
    DeleteGroups => api::delete_groups::handle, Broker, BySize;
    ElectLeaders => api::elect_leaders::handle, Controller, BySize;
    IncrementalAlterConfigs => incremental_alter_configs, Controller, BySize;
    AlterPartitionReassignments => api::alter_partition_reassignments::handle, Controller, BySize;
    ListPartitionReassignments => api::list_partition_reassignments::handle, Controller, High;
    OffsetDelete => api::offset_delete::handle, Broker, BySize;
    DescribeClientQuotas => api::describe_client_quotas::handle, Broker, High;
    AlterClientQuotas => api::alter_client_quotas::handle, Controller, BySize;
    DescribeUserScramCredentials => api::describe_user_scram_credentials::handle, Broker, High;
    AlterUserScramCredentials => api::alter_user_scram_credentials::handle, Controller, BySize;
    DescribeQuorum => api::describe_quorum::handle, Controller, BySize;
    UpdateFeatures => api::update_features::handle, Controller, BySize;
    DescribeCluster => api::describe_cluster::handle, Broker, BySize;
    DescribeProducers => api::describe_producers::handle, Broker, BySize;
    UnregisterBroker => api::unregister_broker::handle, Controller, BySize;
    DescribeTransactions => api::describe_transactions::handle, Broker, High;
    ListTransactions => api::list_transactions::handle, Broker, High;
    ConsumerGroupHeartbeat => api::consumer_group_heartbeat::handle, Broker, BySize;
    ConsumerGroupDescribe => api::consumer_group_describe::handle, Broker, High;
    GetTelemetrySubscriptions => api::get_telemetry_subscriptions::handle, Broker, BySize;
    PushTelemetry => api::push_telemetry::handle, Broker, BySize;
    ListConfigResources => api::list_config_resources::handle, Broker, High;
    DescribeTopicPartitions => api::describe_topic_partitions::handle, Broker, High;
    ShareGroupHeartbeat => api::share_group_heartbeat::handle, Broker, BySize;
    ShareGroupDescribe => api::share_group_describe::handle, Broker, High;
    ShareFetch => api::share_fetch::handle, Broker, BySize;
    ShareAcknowledge => api::share_acknowledge::handle, Broker, BySize;
    StreamsGroupHeartbeat => streams_group_heartbeat, Broker, BySize;
    StreamsGroupDescribe => api::streams_group_describe::handle, Broker, High;
    DescribeShareGroupOffsets => api::describe_share_group_offsets::handle, Broker, High;
    AlterShareGroupOffsets => api::alter_share_group_offsets::handle, Broker, High;
    DeleteShareGroupOffsets => api::delete_share_group_offsets::handle, Broker, High;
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
