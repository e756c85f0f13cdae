// SPDX-License-Identifier: Apache-2.0
//! Describes each kind of coordinator (group, transaction and share) in one table. Code that applies to all kinds is
//! written as a loop over these descriptions.
use odradek_metadata::Feature;
use odradek_model::CoordinatorKind;
use odradek_security::acl::ResourceType;
use odradek_wire::ErrorCode;

pub(crate) struct CoordinatorDescription {
    /// What it coordinates, for error messages.
    pub(crate) subject: &'static str,
    /// `FindCoordinatorRequest.CoordinatorType`; `None` if only brokers use the coordinators.
    pub(crate) key_type: Option<i8>,
    /// Without it, clients find no coordinator.
    pub(crate) feature: Option<Feature>,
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
                subject: "groups",
                key_type: Some(0),
                feature: None,
                resource: ResourceType::Group,
                denial: (ErrorCode::GroupAuthorizationFailed, "Group authorization failed."),
                partitions_setting: "offsets.topic.num.partitions",
                segment_bytes_setting: "offsets.topic.segment.bytes",
                min_isr_setting: None,
            },
            CoordinatorKind::Transaction => Self {
                subject: "transactions",
                key_type: Some(1),
                feature: Some(Feature::Transactions),
                resource: ResourceType::TransactionalId,
                denial: (ErrorCode::TransactionalIdAuthorizationFailed, "Transactional Id authorization failed."),
                partitions_setting: "transaction.state.log.num.partitions",
                segment_bytes_setting: "transaction.state.log.segment.bytes",
                min_isr_setting: Some("transaction.state.log.min.isr"),
            },
            CoordinatorKind::Share => Self {
                subject: "share groups",
                key_type: None,
                feature: Some(Feature::ShareGroups),
                resource: ResourceType::Cluster,
                denial: (ErrorCode::ClusterAuthorizationFailed, "Cluster authorization failed."),
                partitions_setting: "share.coordinator.state.topic.num.partitions",
                segment_bytes_setting: "share.coordinator.state.topic.segment.bytes",
                min_isr_setting: Some("share.coordinator.state.topic.min.isr"),
            },
        }
    }
}
