// SPDX-License-Identifier: Apache-2.0
//! Describes each kind of coordinator (group, transaction and share) in one table. Code that applies to all kinds is
//! written as a loop over these descriptions.
use odradek_model::CoordinatorKind;
use odradek_security::acl::ResourceType;
use odradek_wire::ErrorCode;

pub(crate) struct CoordinatorDescription {
    /// `FindCoordinatorRequest.CoordinatorType`; `None` if only brokers use the coordinators.
    pub(crate) key_type: Option<i8>,
    /// What a key is in ACLs.
    pub(crate) resource: ResourceType,
    /// The error for a key that the client may not describe.
    pub(crate) denial: (ErrorCode, &'static str),
    /// The names of the broker settings with which its topic is created.
    pub(crate) partitions_setting: &'static str,
    pub(crate) segment_bytes_setting: &'static str,
    /// With it, the topic also forbids unclean elections.
    pub(crate) min_isr_setting: Option<&'static str>,
}

impl CoordinatorDescription {
    pub(crate) fn of(kind: CoordinatorKind) -> Self {
        match kind {
            CoordinatorKind::Group => Self {
                key_type: Some(0),
                resource: ResourceType::Group,
                denial: (ErrorCode::GroupAuthorizationFailed, "Group authorization failed."),
                partitions_setting: "offsets.topic.num.partitions",
                segment_bytes_setting: "offsets.topic.segment.bytes",
                min_isr_setting: None,
            },
            CoordinatorKind::Transaction => Self {
                key_type: Some(1),
                resource: ResourceType::TransactionalId,
                denial: (ErrorCode::TransactionalIdAuthorizationFailed, "Transactional Id authorization failed."),
                partitions_setting: "transaction.state.log.num.partitions",
                segment_bytes_setting: "transaction.state.log.segment.bytes",
                min_isr_setting: Some("transaction.state.log.min.isr"),
            },
            CoordinatorKind::Share => Self {
                key_type: None,
                resource: ResourceType::Cluster,
                denial: (ErrorCode::ClusterAuthorizationFailed, "Cluster authorization failed."),
                partitions_setting: "share.coordinator.state.topic.num.partitions",
                segment_bytes_setting: "share.coordinator.state.topic.segment.bytes",
                min_isr_setting: Some("share.coordinator.state.topic.min.isr"),
            },
        }
    }
}
