// SPDX-License-Identifier: Apache-2.0
//! Kafka's messages, with one file for each API key, and the list of the keys. If several crates use a numeric value of
//! a message, the file of that message gives the value a name.
//!
//! Structs and fields are named as in Kafka 4.4's message definitions, and `Default` gives Kafka's default values: a
//! nullable field is *not* null by default unless Kafka says so. A field that does not exist in a version is decoded as
//! its default value. Encoding any other value for it is an error, unless the field is ignorable.
//!
//! Must not depend on how a broker processes a message.

mod config_resource_type;
mod endpoints;
mod load_report;
mod mirror_description;
mod protocol_enum;

use crate::decode::{DecodeError, Decoder};
use crate::encode::{EncodeError, Encoder};
use crate::message::Message;

pub use config_resource_type::ConfigResourceType;
pub use endpoints::{LeaderIdAndEpoch, NodeEndpoint};
pub use load_report::{
    CausedLoad, CurrentTraffic, LoadAverages, LoadReport, MovedPartition, PartitionLoadReport, TopicLoadReport,
    TrafficRates,
};
pub use mirror_description::{MirrorDescription, MirrorProblem, MirroredGroupDescription, MirroredTopicDescription};

/// A request, with its key and response type.
pub trait Request: Message {
    /// API key.
    const KEY: ApiKey;
    type Response: Message;
}

/// What a request changes. Later requests of its connection may depend on that and wait for it
/// (docs/protocol/client-contract.md, "Request order").
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestEffect {
    /// Nothing that another request could depend on.
    Reads,
    /// Nothing either, but the response must be at least as recent as all earlier ones, and no more recent than later ones.
    /// Only brokers make this distinction; [`ApiKey::effect`] does not.
    ReadsInOrder,
    /// Appends records. The next append needs only the position of this one.
    Appends,
    /// Anything else.
    Modifies,
}

impl RequestEffect {
    /// Whether a request with this effect may start while an earlier one of its connection is unfinished.
    pub const fn may_start_during(self, earlier: Self) -> bool {
        match earlier {
            Self::Reads => !matches!(self, Self::ReadsInOrder),
            Self::Appends => matches!(self, Self::Appends),
            Self::ReadsInOrder | Self::Modifies => false,
        }
    }
}

/// Generates an enum with a variant for each API, which contains either its request or its response.
macro_rules! any_message {
    ($doc:literal, $any:ident, $($name:ident $message:ident)*) => {
        #[doc = $doc]
        #[derive(Clone, Debug, PartialEq)]
        #[allow(missing_docs, clippy::large_enum_variant)]
        pub enum $any {
            $($name($message),)*
        }

        impl $any {
            /// Decodes the body.
            ///
            /// # Errors
            /// Fails if `version` is not supported, or if the body is truncated, malformed or beyond the decoder's
            /// limits.
            pub fn decode(decoder: &mut Decoder, key: ApiKey, version: i16) -> Result<Self, DecodeError> {
                match key {
                    $(ApiKey::$name => <$message as Message>::decode(decoder, version).map(Self::$name),)*
                }
            }

            /// Encodes the body.
            ///
            /// # Errors
            /// Fails if `version` is not supported, a field is too long, or the body contains a field or a null that
            /// `version` does not allow.
            pub fn encode(&self, encoder: &mut Encoder, version: i16) -> Result<(), EncodeError> {
                match self {
                    $(Self::$name(body) => body.encode(encoder, version),)*
                }
            }

            /// The API of the message.
            pub const fn key(&self) -> ApiKey {
                match self {
                    $(Self::$name(_) => ApiKey::$name,)*
                }
            }

            /// The message for this key with default values.
            pub fn default_of(key: ApiKey) -> Self {
                match key {
                    $(ApiKey::$name => Self::$name($message::default()),)*
                }
            }

            /// A random message that this version supports.
            #[cfg(feature = "generate")]
            #[inline]
            pub fn generate(source: &mut crate::generate::Source, key: ApiKey, version: i16) -> Self {
                match key {
                    $(ApiKey::$name => Self::$name(crate::generate::Generate::generate(source, version)),)*
                }
            }

            /// Output of `toString` of Kafka's generated class.
            #[cfg(feature = "generate")]
            #[inline]
            pub fn print_like_kafka(&self) -> String {
                let mut out = String::new();
                match self {
                    $(Self::$name(body) => crate::generate::Generate::print_like_kafka(body, &mut out),)*
                }
                out
            }
        }

        $(
            impl From<$message> for $any {
                fn from(body: $message) -> Self {
                    Self::$name(body)
                }
            }
        )*
    };
}

/// Generates modules, `ApiKey`, the `Request` implementations, `AnyRequest` and `AnyResponse` from the list of
/// keys.
macro_rules! apis {
    ($($name:ident = $key:literal, $effect:ident, $module:ident, $request:ident, $response:ident;)*) => {
        $(
            pub mod $module;
            pub use $module::*;
        )*

        /// The APIs with messages, with Kafka's numbers. Brokers handle those in [`crate::api_versions::advertised`].
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[repr(i16)]
        pub enum ApiKey {
            $(
                #[doc = concat!("API key ", $key, ".")]
                $name = $key,
            )*
        }

        impl ApiKey {
            /// All keys, in order.
            pub const ALL: &'static [Self] = &[$(Self::$name),*];

            /// Kafka's name.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$name => stringify!($name),)*
                }
            }

            /// What requests of this API change.
            pub const fn effect(self) -> RequestEffect {
                match self {
                    $(Self::$name => RequestEffect::$effect,)*
                }
            }

            /// Lowest supported version.
            pub const fn min_version(self) -> i16 {
                match self {
                    $(Self::$name => <$request as Message>::MIN_VERSION,)*
                }
            }

            /// Highest supported version.
            pub const fn max_version(self) -> i16 {
                match self {
                    $(Self::$name => <$request as Message>::MAX_VERSION,)*
                }
            }

            /// First flexible version of request and response (KIP-482).
            pub const fn flexible_from(self) -> Option<i16> {
                match self {
                    $(Self::$name => <$request as Message>::FLEXIBLE_FROM,)*
                }
            }
        }

        impl TryFrom<i16> for ApiKey {
            type Error = DecodeError;

            fn try_from(key: i16) -> Result<Self, DecodeError> {
                match key {
                    $($key => Ok(Self::$name),)*
                    key => Err(DecodeError::UnknownApiKey { key }),
                }
            }
        }

        $(
            impl Request for $request {
                const KEY: ApiKey = ApiKey::$name;
                type Response = $response;
            }

            const _: () = assert!(
                <$request as Message>::MIN_VERSION == <$response as Message>::MIN_VERSION
                    && <$request as Message>::MAX_VERSION == <$response as Message>::MAX_VERSION,
                "a request and its response have the same versions"
            );
        )*

        any_message!("The body of any request. A `match` on it covers all APIs.", AnyRequest, $($name $request)*);
        any_message!("The body of any response.", AnyResponse, $($name $response)*);
    };
}

// Name, key, effect, module, request, response. Requests that only start a change in the background count as reads.
apis! {
    Produce = 0, Appends, produce, ProduceRequest, ProduceResponse;
    Fetch = 1, Reads, fetch, FetchRequest, FetchResponse;
    ListOffsets = 2, Reads, list_offsets, ListOffsetsRequest, ListOffsetsResponse;
    Metadata = 3, Reads, metadata, MetadataRequest, MetadataResponse;
    OffsetCommit = 8, Modifies, offset_commit, OffsetCommitRequest, OffsetCommitResponse;
    OffsetFetch = 9, Reads, offset_fetch, OffsetFetchRequest, OffsetFetchResponse;
    FindCoordinator = 10, Reads, find_coordinator, FindCoordinatorRequest, FindCoordinatorResponse;
    JoinGroup = 11, Modifies, join_group, JoinGroupRequest, JoinGroupResponse;
    Heartbeat = 12, Modifies, heartbeat, HeartbeatRequest, HeartbeatResponse;
    LeaveGroup = 13, Modifies, leave_group, LeaveGroupRequest, LeaveGroupResponse;
    SyncGroup = 14, Modifies, sync_group, SyncGroupRequest, SyncGroupResponse;
    DescribeGroups = 15, Reads, describe_groups, DescribeGroupsRequest, DescribeGroupsResponse;
    ListGroups = 16, Reads, list_groups, ListGroupsRequest, ListGroupsResponse;
    SaslHandshake = 17, Modifies, sasl_handshake, SaslHandshakeRequest, SaslHandshakeResponse;
    ApiVersions = 18, Reads, api_versions, ApiVersionsRequest, ApiVersionsResponse;
    CreateTopics = 19, Modifies, create_topics, CreateTopicsRequest, CreateTopicsResponse;
    DeleteTopics = 20, Modifies, delete_topics, DeleteTopicsRequest, DeleteTopicsResponse;
    DeleteRecords = 21, Modifies, delete_records, DeleteRecordsRequest, DeleteRecordsResponse;
    InitProducerId = 22, Modifies, init_producer_id, InitProducerIdRequest, InitProducerIdResponse;
    OffsetForLeaderEpoch = 23, Reads, offset_for_leader_epoch, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse;
    AddPartitionsToTxn = 24, Modifies, add_partitions_to_txn, AddPartitionsToTxnRequest, AddPartitionsToTxnResponse;
    AddOffsetsToTxn = 25, Modifies, add_offsets_to_txn, AddOffsetsToTxnRequest, AddOffsetsToTxnResponse;
    EndTxn = 26, Modifies, end_txn, EndTxnRequest, EndTxnResponse;
    WriteTxnMarkers = 27, Modifies, write_txn_markers, WriteTxnMarkersRequest, WriteTxnMarkersResponse;
    TxnOffsetCommit = 28, Modifies, txn_offset_commit, TxnOffsetCommitRequest, TxnOffsetCommitResponse;
    DescribeAcls = 29, Reads, describe_acls, DescribeAclsRequest, DescribeAclsResponse;
    CreateAcls = 30, Modifies, create_acls, CreateAclsRequest, CreateAclsResponse;
    DeleteAcls = 31, Modifies, delete_acls, DeleteAclsRequest, DeleteAclsResponse;
    DescribeConfigs = 32, Reads, describe_configs, DescribeConfigsRequest, DescribeConfigsResponse;
    AlterConfigs = 33, Modifies, alter_configs, AlterConfigsRequest, AlterConfigsResponse;
    AlterReplicaLogDirs = 34, Modifies, alter_replica_log_dirs, AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse;
    DescribeLogDirs = 35, Reads, describe_log_dirs, DescribeLogDirsRequest, DescribeLogDirsResponse;
    SaslAuthenticate = 36, Modifies, sasl_authenticate, SaslAuthenticateRequest, SaslAuthenticateResponse;
    CreatePartitions = 37, Modifies, create_partitions, CreatePartitionsRequest, CreatePartitionsResponse;
    DeleteGroups = 42, Modifies, delete_groups, DeleteGroupsRequest, DeleteGroupsResponse;
    ElectLeaders = 43, Modifies, elect_leaders, ElectLeadersRequest, ElectLeadersResponse;
    IncrementalAlterConfigs = 44, Modifies, incremental_alter_configs, IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse;
    AlterPartitionReassignments = 45, Modifies, alter_partition_reassignments, AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse;
    ListPartitionReassignments = 46, Reads, list_partition_reassignments, ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse;
    OffsetDelete = 47, Modifies, offset_delete, OffsetDeleteRequest, OffsetDeleteResponse;
    DescribeClientQuotas = 48, Reads, describe_client_quotas, DescribeClientQuotasRequest, DescribeClientQuotasResponse;
    AlterClientQuotas = 49, Modifies, alter_client_quotas, AlterClientQuotasRequest, AlterClientQuotasResponse;
    DescribeUserScramCredentials = 50, Reads, describe_user_scram_credentials, DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse;
    AlterUserScramCredentials = 51, Modifies, alter_user_scram_credentials, AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse;
    DescribeQuorum = 55, Reads, describe_quorum, DescribeQuorumRequest, DescribeQuorumResponse;
    UpdateFeatures = 57, Modifies, update_features, UpdateFeaturesRequest, UpdateFeaturesResponse;
    DescribeCluster = 60, Reads, describe_cluster, DescribeClusterRequest, DescribeClusterResponse;
    DescribeProducers = 61, Reads, describe_producers, DescribeProducersRequest, DescribeProducersResponse;
    UnregisterBroker = 64, Modifies, unregister_broker, UnregisterBrokerRequest, UnregisterBrokerResponse;
    DescribeTransactions = 65, Reads, describe_transactions, DescribeTransactionsRequest, DescribeTransactionsResponse;
    ListTransactions = 66, Reads, list_transactions, ListTransactionsRequest, ListTransactionsResponse;
    ConsumerGroupHeartbeat = 68, Modifies, consumer_group_heartbeat, ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse;
    ConsumerGroupDescribe = 69, Reads, consumer_group_describe, ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse;
    GetTelemetrySubscriptions = 71, Reads, get_telemetry_subscriptions, GetTelemetrySubscriptionsRequest, GetTelemetrySubscriptionsResponse;
    PushTelemetry = 72, Reads, push_telemetry, PushTelemetryRequest, PushTelemetryResponse;
    ListConfigResources = 74, Reads, list_config_resources, ListConfigResourcesRequest, ListConfigResourcesResponse;
    DescribeTopicPartitions = 75, Reads, describe_topic_partitions, DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse;
    ShareGroupHeartbeat = 76, Modifies, share_group_heartbeat, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse;
    ShareGroupDescribe = 77, Reads, share_group_describe, ShareGroupDescribeRequest, ShareGroupDescribeResponse;
    ShareFetch = 78, Modifies, share_fetch, ShareFetchRequest, ShareFetchResponse;
    ShareAcknowledge = 79, Modifies, share_acknowledge, ShareAcknowledgeRequest, ShareAcknowledgeResponse;
    StreamsGroupHeartbeat = 88, Modifies, streams_group_heartbeat, StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse;
    StreamsGroupDescribe = 89, Reads, streams_group_describe, StreamsGroupDescribeRequest, StreamsGroupDescribeResponse;
    DescribeShareGroupOffsets = 90, Reads, describe_share_group_offsets, DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse;
    AlterShareGroupOffsets = 91, Modifies, alter_share_group_offsets, AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse;
    DeleteShareGroupOffsets = 92, Modifies, delete_share_group_offsets, DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse;
}

impl ApiKey {
    /// Kafka's number.
    pub const fn code(self) -> i16 {
        self as i16
    }

    /// Whether request and response of this version have compact lengths and tagged fields. Also valid for unsupported
    /// versions, since their request header must be decoded.
    pub fn is_flexible(self, version: i16) -> bool {
        self.flexible_from().is_some_and(|from| version >= from)
    }

    /// Whether this version is supported.
    pub fn has_version(self, version: i16) -> bool {
        (self.min_version()..=self.max_version()).contains(&version)
    }
}
