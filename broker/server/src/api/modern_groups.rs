// SPDX-License-Identifier: Apache-2.0
//! Code shared by the requests of the group types whose assignments the broker computes: consumer groups (KIP-848),
//! share groups (KIP-932) and streams groups (KIP-1071).
use std::collections::{HashMap, HashSet};

use odradek_groups::{ConsumerHeartbeatResponse, GroupType, Partitions, Refusal};
use odradek_metadata::Image;
use odradek_model::TopicIdPartition;
use odradek_security::acl::{Operation, ResourceType};
use odradek_wire::field::Field;
use odradek_wire::messages::{DescribedAssignment, DescribedPartitions, GroupAssignment, GroupPartitions};
use odradek_wire::{ErrorCode, Text};

use crate::authorization::{Access, RefusedItems, refuse};
use crate::broker::Broker;
use crate::error_table::group_code;
use crate::request_memory::ASK_FOR_FEWER;

/// A heartbeat with more topics is expensive. Validating, indexing and storing one takes a few microseconds.
pub(super) const FEW_TOPICS: usize = 32;
/// A heartbeat with more partitions, tasks or other small items is expensive. Copying and sorting one takes some 0.2 µs.
pub(super) const FEW_ITEMS: usize = 500;

/// The error of a heartbeat, or of one described group.
#[derive(Clone)]
pub(super) struct Failure {
    pub(super) error_code: i16,
    pub(super) error_message: Option<Text>,
}

impl Failure {
    pub(super) fn new(code: ErrorCode, message: impl Into<Text>) -> Self {
        Self { error_code: code.code(), error_message: Some(message.into()) }
    }
}

impl From<ErrorCode> for Failure {
    fn from(code: ErrorCode) -> Self {
        Self { error_code: code.code(), error_message: None }
    }
}

impl From<Refusal> for Failure {
    fn from(Refusal { error, message }: Refusal) -> Self {
        Self { error_code: group_code(Some(error)), error_message: message.map(Into::into) }
    }
}

/// Fails with `UNSUPPORTED_VERSION` and the remedy if the protocol is disabled. Share groups cannot be disabled.
fn check_enabled(broker: &Broker, group_type: GroupType) -> Result<(), Failure> {
    const PROTOCOLS: &str = "group.coordinator.rebalance.protocols";
    let name = group_type.name();
    if group_type == GroupType::Share || broker.settings.text(PROTOCOLS).split(',').any(|protocol| protocol == name) {
        return Ok(());
    }
    let message = format!(
        "the {name} protocol is disabled in this cluster: set group.protocol=classic, or add {name} to {PROTOCOLS}"
    );
    Err(Failure::new(ErrorCode::UnsupportedVersion, message))
}

/// The first checks of a heartbeat, in the order of `KafkaApis`.
pub(super) fn authorize_member(
    broker: &Broker,
    access: &Access,
    group_type: GroupType,
    group_id: &str,
) -> Result<(), Failure> {
    check_enabled(broker, group_type)?;
    if access.group(Operation::Read, group_id) { Ok(()) } else { Err(ErrorCode::GroupAuthorizationFailed.into()) }
}

/// Fails unless the client may describe all topics.
pub(super) fn authorize_topics(access: &Access, mut topics: impl Iterator<Item: AsRef<str>>) -> Result<(), Failure> {
    if topics.all(|name| access.topic(Operation::Describe, name.as_ref())) {
        return Ok(());
    }
    Err(Failure::new(ErrorCode::TopicAuthorizationFailed, "the group uses a topic that the client may not describe"))
}

/// Removes the groups that the client may not describe.
pub(super) fn refuse_groups<G>(
    ids: &mut Vec<Text>,
    access: &Access,
    failed: fn(Text, Failure) -> G,
) -> RefusedItems<G> {
    refuse(
        ids,
        |id| access.group(Operation::Describe, id),
        |id| failed(id.detached(), ErrorCode::GroupAuthorizationFailed.into()),
    )
}

/// Describes each group once, as long as the response has space.
pub(super) fn describe_groups<G: Field>(
    broker: &Broker,
    group_type: GroupType,
    ids: &[Text],
    failed: fn(Text, Failure) -> G,
    describe: impl Fn(&Text) -> Result<G, Failure>,
) -> Vec<G> {
    let enabled = check_enabled(broker, group_type);
    let mut space = broker.limits.memory.response();
    let mut distinct = HashSet::new();
    let groups = ids.iter().filter(|id| distinct.insert(&***id)).map(|id| {
        let described = if space.is_full() {
            // The Java client requests the group again, without those that were answered.
            Err(Failure::new(ErrorCode::CoordinatorLoadInProgress, Text::from_static(ASK_FOR_FEWER)))
        } else {
            enabled
                .clone()
                .and_then(|()| if id.is_empty() { Err(ErrorCode::InvalidGroupId.into()) } else { describe(id) })
        };
        let described = described.unwrap_or_else(|failure| failed(id.clone(), failure));
        space.take(&described);
        described
    });
    groups.collect()
}

pub(super) fn authorized_operations(access: &Access, group_id: &str, is_requested: bool) -> i32 {
    if is_requested { access.operations(ResourceType::Group, group_id) } else { i32::MIN }
}

pub(super) fn assignment(assigned: &Partitions) -> GroupAssignment {
    let topics = assigned.by_topic().map(|(id, partitions)| GroupPartitions { topic_id: id.0, partitions });
    GroupAssignment { topic_partitions: topics.collect() }
}

/// As if each partition were of another topic.
pub(super) fn response_bytes(response: &Result<ConsumerHeartbeatResponse, Refusal>) -> usize {
    let assigned = response.as_ref().ok().and_then(|response| response.assignment.as_ref());
    assigned.map_or(0, Partitions::len) * size_of::<TopicIdPartition>()
}

/// The topics of one group. Most members have the same ones, so each name is authorized and copied once.
pub(super) struct Topics<'a> {
    image: &'a Image,
    access: &'a Access,
    names: HashMap<&'a str, Option<Text>>,
}

impl<'a> Topics<'a> {
    pub(super) fn new(image: &'a Image, access: &'a Access) -> Self {
        Self { image, access, names: HashMap::new() }
    }

    /// For a group whose assignment the client may not see.
    pub(super) fn refusal() -> Failure {
        let message = Text::from_static("the group has partitions of a topic that the client may not describe");
        Failure::new(ErrorCode::TopicAuthorizationFailed, message)
    }

    pub(super) fn allowed_name(&mut self, name: &'a str) -> Option<Text> {
        let authorize = || self.access.topic(Operation::Describe, name).then(|| name.into());
        self.names.entry(name).or_insert_with(authorize).clone()
    }

    /// Leaves out deleted topics.
    pub(super) fn assignment(&mut self, assigned: &Partitions) -> Option<DescribedAssignment> {
        let mut topic_partitions = Vec::new();
        for (id, partitions) in assigned.by_topic() {
            let Some(topic) = self.image.topic_by_id(id) else { continue };
            let topic_name = self.allowed_name(&topic.name)?;
            topic_partitions.push(DescribedPartitions { topic_id: id.0, topic_name, partitions });
        }
        Some(DescribedAssignment { topic_partitions })
    }
}
