// SPDX-License-Identifier: Apache-2.0
//! Builds simple requests that several clients send: about topics, settings, ACLs and SCRAM credentials, and for the
//! records of one partition.

use crate::messages::{
    ACL_FILTER_ANY, AclCreation, AlterConfigOp, AlterConfigsResource, AlterUserScramCredentialsRequest,
    AlterableConfig, ConfigResourceType, CreatableTopic, CreatableTopicConfig, CreatePartitionsRequest,
    CreatePartitionsTopic, CreateTopicsRequest, DeleteAclsFilter, DeleteAclsRequest, DescribeAclsRequest,
    DescribeConfigsRequest, DescribeConfigsResource, DescribeUserScramCredentialsRequest, FetchPartition, FetchRequest,
    FetchTopic, IncrementalAlterConfigsRequest, MetadataRequest, MetadataRequestTopic, ScramCredentialDeletion,
    ScramCredentialUpsertion, UserName,
};
use crate::text::Text;

/// Requests the partitions of a topic. Never creates it.
pub fn describe_topic(topic: &str) -> MetadataRequest {
    MetadataRequest {
        topics: Some(vec![MetadataRequestTopic { name: Some(topic.into()), ..MetadataRequestTopic::default() }]),
        allow_auto_topic_creation: false,
        ..MetadataRequest::default()
    }
}

/// Creates a topic. `None` stands for the brokers' default.
pub fn create_topic<'a>(
    topic: &str,
    partitions: Option<i32>,
    replicas: Option<i16>,
    settings: impl IntoIterator<Item = (&'a str, &'a str)>,
    timeout_ms: i32,
) -> CreateTopicsRequest {
    let setting = |(name, value): (&str, &str)| CreatableTopicConfig { name: name.into(), value: Some(value.into()) };
    let topic = CreatableTopic {
        name: topic.into(),
        num_partitions: partitions.unwrap_or(-1),
        replication_factor: replicas.unwrap_or(-1),
        configs: settings.into_iter().map(setting).collect(),
        ..CreatableTopic::default()
    };
    CreateTopicsRequest { topics: vec![topic], timeout_ms, ..CreateTopicsRequest::default() }
}

/// Increases the number of partitions of a topic to `count`.
pub fn create_partitions(topic: &str, count: i32, timeout_ms: i32) -> CreatePartitionsRequest {
    CreatePartitionsRequest {
        topics: vec![CreatePartitionsTopic { name: topic.into(), count, assignments: None }],
        timeout_ms,
        ..CreatePartitionsRequest::default()
    }
}

/// Fetches about `max_bytes` from one partition, with `read_uncommitted` and without waiting for records. The request
/// contains the topic's name but not its id, so it needs version 12 or lower.
pub fn fetch(topic: &str, partition: i32, fetch_offset: i64, max_bytes: i32) -> FetchRequest {
    let wanted =
        FetchPartition { partition, fetch_offset, partition_max_bytes: max_bytes, ..FetchPartition::default() };
    let topics = vec![FetchTopic { topic: topic.into(), partitions: vec![wanted], ..FetchTopic::default() }];
    FetchRequest { max_bytes, topics, ..FetchRequest::default() }
}

/// Requests all settings of a topic.
pub fn describe_topic_settings(topic: &str) -> DescribeConfigsRequest {
    let resource = DescribeConfigsResource {
        resource_type: ConfigResourceType::Topic.into(),
        resource_name: topic.into(),
        configuration_keys: None,
    };
    DescribeConfigsRequest { resources: vec![resource], ..DescribeConfigsRequest::default() }
}

/// Changes settings of a resource. `None` removes a setting, so that its default applies.
pub fn alter_settings<'a>(
    resource_type: ConfigResourceType,
    resource_name: &str,
    changes: impl IntoIterator<Item = (&'a str, Option<&'a str>)>,
) -> IncrementalAlterConfigsRequest {
    let change = |(name, value): (&str, Option<&str>)| {
        let operation = if value.is_some() { AlterConfigOp::Set } else { AlterConfigOp::Delete };
        AlterableConfig { name: name.into(), config_operation: operation.into(), value: value.map(Text::from) }
    };
    let resource = AlterConfigsResource {
        resource_type: resource_type.into(),
        resource_name: resource_name.into(),
        configs: changes.into_iter().map(change).collect(),
    };
    IncrementalAlterConfigsRequest { resources: vec![resource], ..IncrementalAlterConfigsRequest::default() }
}

/// Requests the ACLs of one principal, or of all.
pub fn describe_acls(principal: Option<&str>) -> DescribeAclsRequest {
    DescribeAclsRequest {
        resource_type_filter: ACL_FILTER_ANY,
        resource_name_filter: None,
        pattern_type_filter: ACL_FILTER_ANY,
        principal_filter: principal.map(Text::from),
        host_filter: None,
        operation: ACL_FILTER_ANY,
        permission_type: ACL_FILTER_ANY,
    }
}

/// Deletes exactly these ACLs.
pub fn delete_acls(acls: &[AclCreation]) -> DeleteAclsRequest {
    let filter = |acl: &AclCreation| DeleteAclsFilter {
        resource_type_filter: acl.resource_type,
        resource_name_filter: Some(acl.resource_name.clone()),
        pattern_type_filter: acl.resource_pattern_type,
        principal_filter: Some(acl.principal.clone()),
        host_filter: Some(acl.host.clone()),
        operation: acl.operation,
        permission_type: acl.permission_type,
    };
    DeleteAclsRequest { filters: acls.iter().map(filter).collect() }
}

/// Requests the mechanisms and iterations of a user's SCRAM credentials.
pub fn describe_credentials(user: &str) -> DescribeUserScramCredentialsRequest {
    DescribeUserScramCredentialsRequest { users: Some(vec![UserName { name: user.into() }]) }
}

/// Creates or replaces one SCRAM credential.
pub fn set_credential(credential: ScramCredentialUpsertion) -> AlterUserScramCredentialsRequest {
    AlterUserScramCredentialsRequest { deletions: Vec::new(), upsertions: vec![credential] }
}

/// Deletes the SCRAM credential of a user for the mechanism with this number.
pub fn delete_credential(user: &str, mechanism: i8) -> AlterUserScramCredentialsRequest {
    let deletions = vec![ScramCredentialDeletion { name: user.into(), mechanism }];
    AlterUserScramCredentialsRequest { deletions, upsertions: Vec::new() }
}
