// SPDX-License-Identifier: Apache-2.0
//! Converts a classic group that has members into a consumer group, and back again (`ConsumerGroup.fromClassicGroup`,
//! `ClassicGroup.fromConsumerGroup`).

use std::collections::BTreeSet;
use std::sync::Arc;

use super::consumer_protocol::{decode_assignment, decode_subscription, encode_assignment};
use super::records::{ClassicMetadata, MemberMetadata};
use super::{Consumer, CurrentAssignment, Snapshot};
use crate::classic::ClassicGroup;
use crate::error::{GroupError, Refusal};
use crate::modern::{Context, Format, MemberState, Record, empty_classic_group};
use crate::partitions::Partitions;
use crate::records::{GroupValue, MemberValue};
use crate::settings::MigrationPolicy;

/// The records of the new type. With the tombstones of the old one and a target assignment they fit into one batch.
const MAX_CONVERTED_BYTES: usize = 4 << 20;
/// These assignors need no user data in assignments. librdkafka and Sarama only repeat that of the subscription there.
const STANDARD_ASSIGNORS: [&str; 4] = ["range", "roundrobin", "sticky", "cooperative-sticky"];
/// It always needs user data, but a rebalance can clear the assignments that would show it.
const STREAMS_ASSIGNOR: &str = "stream";

/// The consumer group with the members and assignments of a classic group.
pub(crate) fn upgrade(classic: &ClassicGroup, context: &Context<'_>) -> Result<Snapshot, Refusal> {
    convert_members(classic, context).map_err(|cause| {
        let message = format!(
            "Group {} has members with the classic protocol, and cannot be converted while they run: {cause}.",
            classic.id
        );
        Refusal::new(GroupError::GroupIdNotFound, message)
    })
}

fn convert_members(classic: &ClassicGroup, context: &Context<'_>) -> Result<Snapshot, &'static str> {
    const TOO_LARGE: &str = "their subscriptions and assignments are too large";
    let (settings, metadata) = (&context.settings.consumer, &**context.metadata);
    if !matches!(settings.migration_policy, MigrationPolicy::Bidirectional | MigrationPolicy::Upgrade) {
        return Err("group.consumer.migration.policy does not allow it");
    } else if !classic.is_of_consumers() {
        return Err("they are not consumers");
    } else if classic.select_protocol().as_deref() == Some(STREAMS_ASSIGNOR) {
        return Err("they belong to Kafka Streams");
    } else if classic.members.len() > settings.max_size {
        return Err("their number exceeds group.consumer.max.size");
    } else if classic.bytes + classic.members.values().map(|member| member.assignment.len()).sum::<usize>()
        > MAX_CONVERTED_BYTES
    {
        return Err(TOO_LARGE);
    }
    let is_standard = classic.protocol.as_deref().is_some_and(|name| STANDARD_ASSIGNORS.contains(&name));
    let epoch = classic.generation.max(1);
    let mut group = Snapshot::empty(epoch, context.wall_ms);
    let (mut taken, mut members) = (BTreeSet::new(), Vec::new());
    // A new member has no partitions, and may not know its id. It joins again.
    for member in classic.members.values().filter(|member| !member.is_new) {
        let joined =
            ClassicMetadata { session_timeout_ms: member.session_timeout_ms, protocols: member.protocols.clone() };
        let (converted, owned) =
            decode_subscription(joined, metadata).map_err(|_| "a subscription is malformed or too large")?;
        let (assigned, has_user_data) =
            decode_assignment(&member.assignment, metadata).map_err(|_| "an assignment is malformed")?;
        if has_user_data && !is_standard {
            return Err("their assignor sends them user data");
        } else if !assigned.iter().all(|partition| taken.insert(partition)) {
            return Err("their assignor gives a partition to several members");
        }
        let converted = MemberMetadata {
            instance_id: member.instance.clone(),
            client_id: Arc::clone(&member.client_id),
            client_host: Arc::clone(&member.client_host),
            rebalance_timeout_ms: member.rebalance_timeout_ms,
            ..converted
        };
        group.apply(Record::Member(Arc::clone(&member.id), Some(Arc::new(converted))));
        members.push((&member.id, assigned, owned));
    }
    for (id, assigned, owned) in members {
        // During a cooperative rebalance, a member still uses partitions that are in no assignment.
        let partitions: Partitions =
            assigned.iter().chain(owned.iter().filter(|partition| taken.insert(*partition))).collect();
        let assigned = partitions.iter().map(|partition| (partition, epoch)).collect();
        let current = CurrentAssignment {
            epoch,
            previous_epoch: epoch,
            state: MemberState::Stable,
            assigned,
            revoking: Vec::new(),
        };
        group.apply(Record::Target(Arc::clone(id), Some(partitions)));
        group.apply(Record::Current(Arc::clone(id), Some(Arc::new(current))));
    }
    let bytes: usize = group.records().map(|record| Consumer::encode(&record, &classic.id).size()).sum();
    if bytes > MAX_CONVERTED_BYTES { Err(TOO_LARGE) } else { Ok(group) }
}

/// The record of the classic group that replaces a group of classic members.
///
/// `None` until all members have the target epoch: a member with another generation would lose its partitions without
/// committing their offsets. The record has no leader, so a coordinator that loads it starts a rebalance (KAFKA-20273).
pub(super) fn downgrade(group: &Snapshot, context: &Context<'_>) -> Option<GroupValue> {
    let epoch = group.target_epoch().epoch;
    if !matches!(
        context.settings.consumer.migration_policy,
        MigrationPolicy::Bidirectional | MigrationPolicy::Downgrade
    ) || !group.has_only_classic_members()
        || group.size() > context.settings.max_size
        || group.members().any(|(id, _)| group.current(id).epoch != epoch)
    {
        return None;
    }
    let protocols = &group.members().next()?.1.classic.as_ref()?.protocols;
    let protocol = &protocols.iter().find(|protocol| group.supports_protocol(&protocol.name))?.name;
    let members = group.members().map(|(id, member)| {
        let classic = member.classic.as_ref()?;
        Some(MemberValue {
            member_id: Arc::clone(id),
            group_instance_id: member.instance_id.clone(),
            client_id: Arc::clone(&member.client_id),
            client_host: Arc::clone(&member.client_host),
            rebalance_timeout_ms: member.rebalance_timeout_ms,
            session_timeout_ms: classic.session_timeout_ms,
            subscription: classic.protocols.iter().find(|one| one.name == *protocol)?.metadata.clone(),
            assignment: encode_assignment(&group.current(id).owned().collect(), classic, &**context.metadata),
        })
    });
    let value = GroupValue {
        protocol: Some(Arc::clone(protocol)),
        members: members.collect::<Option<_>>()?,
        ..empty_classic_group(group, context)
    };
    (value.encoded_len() <= MAX_CONVERTED_BYTES).then_some(value)
}
