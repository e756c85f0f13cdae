// SPDX-License-Identifier: Apache-2.0
//! Contents of the requests of administrators, and of those about the connection.

use super::{Content, Element, public_partition, public_topic, short, sized};
use bytes::Bytes;
use odradek_wire::Text;
use odradek_wire::messages::{
    ACL_FILTER_ANY, AclCreation, AlterClientQuotasRequest, AlterConfigsRequest, AlterConfigsResource,
    AlterPartitionReassignmentsRequest, AlterReplicaLogDir, AlterReplicaLogDirTopic, AlterReplicaLogDirsRequest,
    AlterUserScramCredentialsRequest, AlterableConfig, AlteredEntity, ApiVersionsRequest, ComponentData,
    ConfigResourceType, CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig, CreateAclsRequest,
    CreatePartitionsAssignment, CreatePartitionsRequest, CreatePartitionsTopic, CreateTopicsRequest, DeleteAclsFilter,
    DeleteAclsRequest, DeleteTopicState, DeleteTopicsRequest, DescribableLogDirTopic, DescribeAclsRequest,
    DescribeClientQuotasRequest, DescribeClusterRequest, DescribeConfigsRequest, DescribeConfigsResource,
    DescribeLogDirsRequest, DescribeQuorumPartition, DescribeQuorumRequest, DescribeQuorumTopic,
    DescribeUserScramCredentialsRequest, ElectLeadersRequest, EntityData, FeatureUpdateKey,
    GetTelemetrySubscriptionsRequest, IncrementalAlterConfigsRequest, ListConfigResourcesRequest,
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsTopics, LoadReport, METADATA_LOG_TOPIC, OpData,
    PushTelemetryRequest, QuotaMatchType, ReassignablePartition, ReassignableTopic, ReplacedConfig, ReplacedConfigs,
    SaslAuthenticateRequest, SaslHandshakeRequest, ScramCredentialDeletion, ScramCredentialUpsertion, TopicPartitions,
    UnregisterBrokerRequest, UpdateFeaturesRequest, UserName,
};

const TOPIC: i8 = ConfigResourceType::Topic as i8;
const BROKER: i8 = ConfigResourceType::Broker as i8;
const TIMEOUT_MS: i32 = 1000;

pub(super) fn api_versions() -> Vec<Content> {
    vec![short("versions", 5, || ApiVersionsRequest {
        client_software_name: "attacker".into(),
        client_software_version: "1".into(),
        ..ApiVersionsRequest::default()
    })]
}

pub(super) fn sasl_handshake() -> Vec<Content> {
    vec![short("mechanisms", 1, || SaslHandshakeRequest { mechanism: "SCRAM-SHA-512".into() })]
}

pub(super) fn sasl_authenticate() -> Vec<Content> {
    vec![sized("token", 2, |space| SaslAuthenticateRequest { auth_bytes: space.bytes() })]
}

pub(super) fn create_topics() -> Vec<Content> {
    fn request(topics: Vec<CreatableTopic>) -> CreateTopicsRequest {
        CreateTopicsRequest { topics, timeout_ms: TIMEOUT_MS, ..CreateTopicsRequest::default() }
    }
    fn topic(name: Text) -> CreatableTopic {
        CreatableTopic { name, num_partitions: 1, replication_factor: 1, ..CreatableTopic::default() }
    }
    vec![
        sized("topics", 7, |space| request(space.list(|element| topic(element.name())))),
        sized("assignments", 7, |space| {
            let assignments = space.list(|element| CreatableReplicaAssignment {
                partition_index: element.number as i32,
                broker_ids: vec![0],
            });
            request(vec![CreatableTopic { assignments, ..topic("assigned".into()) }])
        }),
        sized("settings", 7, |space| {
            let configs = space.list(|element| CreatableTopicConfig { name: element.name(), value: None });
            request(vec![CreatableTopic { configs, ..topic("configured".into()) }])
        }),
    ]
}

pub(super) fn delete_topics() -> Vec<Content> {
    vec![
        sized("topics", 6, |space| DeleteTopicsRequest {
            topics: space
                .list(|element| DeleteTopicState { name: Some(element.name()), ..DeleteTopicState::default() }),
            timeout_ms: TIMEOUT_MS,
            ..DeleteTopicsRequest::default()
        }),
        // Versions without topic ids, which need more bytes.
        sized("names", 5, |space| DeleteTopicsRequest {
            topic_names: space.list(Element::name),
            timeout_ms: TIMEOUT_MS,
            ..DeleteTopicsRequest::default()
        }),
    ]
}

pub(super) fn create_partitions() -> Vec<Content> {
    fn request(topics: Vec<CreatePartitionsTopic>) -> CreatePartitionsRequest {
        CreatePartitionsRequest { topics, timeout_ms: TIMEOUT_MS, ..CreatePartitionsRequest::default() }
    }
    vec![
        sized("topics", 3, |space| {
            let topic =
                |element: Element| CreatePartitionsTopic { name: element.name(), count: i32::MAX, assignments: None };
            request(space.list(topic))
        }),
        sized("assignments", 3, |space| {
            let assignments = Some(space.list(|_| CreatePartitionsAssignment { broker_ids: vec![0] }));
            request(vec![CreatePartitionsTopic { name: public_topic(), count: i32::MAX, assignments }])
        }),
    ]
}

pub(super) fn describe_acls() -> Vec<Content> {
    vec![short("all ACLs", 3, || DescribeAclsRequest {
        resource_type_filter: ACL_FILTER_ANY,
        pattern_type_filter: ACL_FILTER_ANY,
        operation: ACL_FILTER_ANY,
        permission_type: ACL_FILTER_ANY,
        resource_name_filter: None,
        principal_filter: None,
        host_filter: None,
    })]
}

pub(super) fn create_acls() -> Vec<Content> {
    vec![sized("ACLs", 3, |space| {
        let creations = space.list(|element| AclCreation {
            // A topic, and the operation WRITE, which is allowed (`ResourceType`, `AclOperation`, `AclPermissionType`).
            resource_type: 2,
            resource_name: element.name(),
            principal: "User:attacker".into(),
            host: "*".into(),
            operation: 4,
            permission_type: 3,
            ..AclCreation::default()
        });
        CreateAclsRequest { creations }
    })]
}

pub(super) fn delete_acls() -> Vec<Content> {
    vec![sized("filters", 3, |space| {
        let filters = space.list(|element| DeleteAclsFilter {
            resource_type_filter: ACL_FILTER_ANY,
            pattern_type_filter: ACL_FILTER_ANY,
            operation: ACL_FILTER_ANY,
            permission_type: ACL_FILTER_ANY,
            resource_name_filter: Some(element.name()),
            principal_filter: None,
            host_filter: None,
        });
        DeleteAclsRequest { filters }
    })]
}

pub(super) fn describe_configs() -> Vec<Content> {
    fn request(resources: Vec<DescribeConfigsResource>) -> DescribeConfigsRequest {
        DescribeConfigsRequest { resources, include_synonyms: true, include_documentation: true }
    }
    fn resource(resource_type: i8, resource_name: Text) -> DescribeConfigsResource {
        DescribeConfigsResource { resource_type, resource_name, configuration_keys: None }
    }
    vec![
        sized("topics", 4, |space| request(space.list(|element| resource(TOPIC, element.name())))),
        sized("one topic", 4, |space| request(space.list(|_| resource(TOPIC, public_topic())))),
        sized("one broker", 4, |space| request(space.list(|_| resource(BROKER, "0".into())))),
        sized("settings", 4, |space| {
            let configuration_keys = Some(space.list(Element::name));
            request(vec![DescribeConfigsResource { configuration_keys, ..resource(TOPIC, public_topic()) }])
        }),
    ]
}

pub(super) fn alter_configs() -> Vec<Content> {
    fn request(resources: Vec<ReplacedConfigs>) -> AlterConfigsRequest {
        AlterConfigsRequest { resources, ..AlterConfigsRequest::default() }
    }
    vec![
        sized("topics", 2, |space| {
            let resource = |element: Element| ReplacedConfigs {
                resource_type: TOPIC,
                resource_name: element.name(),
                configs: Vec::new(),
            };
            request(space.list(resource))
        }),
        sized("settings", 2, |space| {
            let configs = space.list(|element| ReplacedConfig { name: element.name(), value: None });
            request(vec![ReplacedConfigs { resource_type: TOPIC, resource_name: public_topic(), configs }])
        }),
    ]
}

pub(super) fn incremental_alter_configs() -> Vec<Content> {
    fn request(resources: Vec<AlterConfigsResource>) -> IncrementalAlterConfigsRequest {
        IncrementalAlterConfigsRequest { resources, ..IncrementalAlterConfigsRequest::default() }
    }
    vec![
        sized("topics", 1, |space| {
            let resource = |element: Element| AlterConfigsResource {
                resource_type: TOPIC,
                resource_name: element.name(),
                configs: Vec::new(),
            };
            request(space.list(resource))
        }),
        sized("settings", 1, |space| {
            let setting = |element: Element| AlterableConfig { name: element.name(), ..AlterableConfig::default() };
            let resource_name = public_topic();
            request(vec![AlterConfigsResource { resource_type: TOPIC, resource_name, configs: space.list(setting) }])
        }),
    ]
}

pub(super) fn list_config_resources() -> Vec<Content> {
    vec![
        short("all resources", 1, ListConfigResourcesRequest::default),
        sized("types", 1, |space| ListConfigResourcesRequest { resource_types: space.list(|_| TOPIC) }),
    ]
}

pub(super) fn alter_replica_log_dirs() -> Vec<Content> {
    fn request(topics: Vec<AlterReplicaLogDirTopic>) -> AlterReplicaLogDirsRequest {
        AlterReplicaLogDirsRequest { dirs: vec![AlterReplicaLogDir { path: "/".into(), topics }] }
    }
    vec![
        sized("partitions", 2, |space| {
            request(vec![AlterReplicaLogDirTopic { name: public_topic(), partitions: space.list(public_partition) }])
        }),
        sized("topics", 2, |space| {
            request(space.list(|element| AlterReplicaLogDirTopic { name: element.name(), partitions: vec![0] }))
        }),
    ]
}

pub(super) fn describe_log_dirs() -> Vec<Content> {
    fn request(topics: Option<Vec<DescribableLogDirTopic>>) -> DescribeLogDirsRequest {
        DescribeLogDirsRequest { topics, load_detail: 0 }
    }
    vec![
        short("all topics", 5, || DescribeLogDirsRequest { topics: None, load_detail: LoadReport::ALL }),
        short("busiest partitions", 5, || DescribeLogDirsRequest {
            topics: Some(Vec::new()),
            load_detail: LoadReport::BUSIEST,
        }),
        sized("partitions", 5, |space| {
            let partitions = space.list(public_partition);
            request(Some(vec![DescribableLogDirTopic { topic: public_topic(), partitions }]))
        }),
        sized("topics", 5, |space| {
            let topic = |element: Element| DescribableLogDirTopic { topic: element.name(), partitions: vec![0] };
            request(Some(space.list(topic)))
        }),
    ]
}

pub(super) fn elect_leaders() -> Vec<Content> {
    fn request(topic_partitions: Option<Vec<TopicPartitions>>) -> ElectLeadersRequest {
        ElectLeadersRequest { topic_partitions, timeout_ms: TIMEOUT_MS, ..ElectLeadersRequest::default() }
    }
    vec![
        short("all topics", 2, || request(None)),
        sized("partitions", 2, |space| {
            let partitions = space.list(public_partition);
            request(Some(vec![TopicPartitions { topic: public_topic(), partitions }]))
        }),
        sized("topics", 2, |space| {
            request(Some(space.list(|element| TopicPartitions { topic: element.name(), partitions: vec![0] })))
        }),
    ]
}

pub(super) fn alter_partition_reassignments() -> Vec<Content> {
    fn request(topics: Vec<ReassignableTopic>) -> AlterPartitionReassignmentsRequest {
        AlterPartitionReassignmentsRequest {
            topics,
            timeout_ms: TIMEOUT_MS,
            ..AlterPartitionReassignmentsRequest::default()
        }
    }
    fn partition(partition_index: i32) -> ReassignablePartition {
        ReassignablePartition { partition_index, replicas: None, expected_replicas: Vec::new() }
    }
    vec![
        sized("partitions", 1, |space| {
            let partitions = space.list(|element| partition(public_partition(element)));
            request(vec![ReassignableTopic { name: public_topic(), partitions }])
        }),
        sized("expected replicas", 1, |space| {
            let expected_replicas = space.list(|element| element.number as i32);
            let partitions = vec![ReassignablePartition { expected_replicas, ..partition(0) }];
            request(vec![ReassignableTopic { name: public_topic(), partitions }])
        }),
        sized("topics", 1, |space| {
            let topic = |element: Element| ReassignableTopic { name: element.name(), partitions: vec![partition(0)] };
            request(space.list(topic))
        }),
    ]
}

pub(super) fn list_partition_reassignments() -> Vec<Content> {
    fn request(topics: Option<Vec<ListPartitionReassignmentsTopics>>) -> ListPartitionReassignmentsRequest {
        ListPartitionReassignmentsRequest { topics, timeout_ms: TIMEOUT_MS }
    }
    vec![
        short("all topics", 0, || request(None)),
        sized("partitions", 0, |space| {
            let partition_indexes = space.list(public_partition);
            request(Some(vec![ListPartitionReassignmentsTopics { name: public_topic(), partition_indexes }]))
        }),
        sized("topics", 0, |space| {
            let topic = |element: Element| ListPartitionReassignmentsTopics {
                name: element.name(),
                partition_indexes: vec![0],
            };
            request(Some(space.list(topic)))
        }),
    ]
}

pub(super) fn describe_client_quotas() -> Vec<Content> {
    vec![
        short("all quotas", 1, DescribeClientQuotasRequest::default),
        sized("entities", 1, |space| {
            let component = |element: Element| ComponentData {
                entity_type: "user".into(),
                match_type: QuotaMatchType::Exact.into(),
                r#match: Some(element.name()),
            };
            DescribeClientQuotasRequest { components: space.list(component), strict: false }
        }),
    ]
}

pub(super) fn alter_client_quotas() -> Vec<Content> {
    fn user(name: Text) -> Vec<EntityData> {
        vec![EntityData { entity_type: "user".into(), entity_name: Some(name) }]
    }
    vec![
        sized("users", 1, |space| {
            let entries = space.list(|element| AlteredEntity { entity: user(element.name()), ops: Vec::new() });
            AlterClientQuotasRequest { entries, validate_only: false }
        }),
        sized("quotas", 1, |space| {
            let ops = space.list(|element| OpData { key: element.name(), value: 1.0, remove: false });
            AlterClientQuotasRequest {
                entries: vec![AlteredEntity { entity: user("one".into()), ops }],
                validate_only: false,
            }
        }),
    ]
}

pub(super) fn describe_user_scram_credentials() -> Vec<Content> {
    vec![
        short("all users", 0, || DescribeUserScramCredentialsRequest { users: None }),
        sized("users", 0, |space| DescribeUserScramCredentialsRequest {
            users: Some(space.list(|element| UserName { name: element.name() })),
        }),
    ]
}

pub(super) fn alter_user_scram_credentials() -> Vec<Content> {
    vec![
        sized("changes", 0, |space| {
            let change = |element: Element| ScramCredentialUpsertion {
                name: element.name(),
                mechanism: 2,
                iterations: 4096,
                salt: Bytes::new(),
                salted_password: Bytes::new(),
            };
            AlterUserScramCredentialsRequest { upsertions: space.list(change), deletions: Vec::new() }
        }),
        sized("deletions", 0, |space| {
            let deletion = |element: Element| ScramCredentialDeletion { name: element.name(), mechanism: 2 };
            AlterUserScramCredentialsRequest { deletions: space.list(deletion), upsertions: Vec::new() }
        }),
    ]
}

pub(super) fn describe_quorum() -> Vec<Content> {
    vec![short("replicas", 2, || DescribeQuorumRequest {
        topics: vec![DescribeQuorumTopic {
            topic_name: METADATA_LOG_TOPIC.into(),
            partitions: vec![DescribeQuorumPartition::default()],
        }],
    })]
}

pub(super) fn update_features() -> Vec<Content> {
    vec![sized("features", 2, |space| UpdateFeaturesRequest {
        timeout_ms: TIMEOUT_MS,
        feature_updates: space
            .list(|element| FeatureUpdateKey { feature: element.name(), ..FeatureUpdateKey::default() }),
        ..UpdateFeaturesRequest::default()
    })]
}

pub(super) fn describe_cluster() -> Vec<Content> {
    vec![
        short("brokers", 2, || DescribeClusterRequest {
            include_cluster_authorized_operations: true,
            include_fenced_brokers: true,
            ..DescribeClusterRequest::default()
        }),
        short("clients", 2, || DescribeClusterRequest { max_clients: i32::MAX, ..DescribeClusterRequest::default() }),
    ]
}

pub(super) fn get_telemetry_subscriptions() -> Vec<Content> {
    vec![short("new instances", 0, GetTelemetrySubscriptionsRequest::default)]
}

/// A valid push needs the response to another request, so these are rejected early. `attack/client_metrics.rs` has valid ones.
pub(super) fn push_telemetry() -> Vec<Content> {
    vec![sized("payload", 0, |space| PushTelemetryRequest {
        metrics: space.bytes(),
        ..PushTelemetryRequest::default()
    })]
}

pub(super) fn unregister_broker() -> Vec<Content> {
    vec![short("brokers", 0, || UnregisterBrokerRequest { broker_id: 0 })]
}
