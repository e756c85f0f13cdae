// SPDX-License-Identifier: Apache-2.0
//! Estimates how much memory a command occupies, so that the controller's queue can be bounded by memory.
//!
//! A command can be several times larger than the request that it came from, because a request names a topic only once
//! for all of its partitions.

use odradek_model::MirrorSpec;

use super::{ControllerCommand, MirrorChange, ResourceChanges, SettingOperation, SettingsResource, TopicReference};

impl ControllerCommand {
    /// An estimate of the memory of the lists and texts that a client has chosen. 0 for the commands of brokers.
    pub fn client_bytes(&self) -> usize {
        let text = |text: &Option<String>| text.as_ref().map_or(0, String::len);
        let brokers = |ids: &Vec<i32>| size_of_val(ids.as_slice());
        match self {
            Self::ForAccount(_, command) => command.client_bytes(),
            Self::CreateTopics(command) => list(&command.topics, |topic| {
                let settings = list(&topic.settings, |(name, value)| name.len() + text(value));
                topic.name.len() + settings + list(&topic.assignments, |(_, ids)| brokers(ids))
            }),
            Self::DeleteTopics(command) => list(&command.topics, |topic| match topic {
                TopicReference::Name(name) => name.len(),
                TopicReference::Id(_) => 0,
            }),
            Self::ElectLeaders(command) => {
                list(command.partitions.as_deref().unwrap_or_default(), |(topic, _)| topic.len())
            }
            Self::CreatePartitions(command) => list(&command.topics, |topic| {
                topic.topic.len() + list(topic.assignments.as_deref().unwrap_or_default(), brokers)
            }),
            Self::AlterSettings(command) => list(&command.resources, resource_bytes),
            Self::CreateAcls(command) => {
                list(&command.acls, |acl| acl.name.len() + acl.principal.len() + acl.host.len())
            }
            Self::DeleteAcls(command) => {
                list(&command.filters, |filter| text(&filter.name) + text(&filter.principal) + text(&filter.host))
            }
            Self::AlterScramCredentials(command) => list(&command.changes, |change| {
                change.user.len() + change.credential.as_ref().map_or(0, |credential| credential.salt.len())
            }),
            Self::AlterClientQuotas(command) => list(&command.changes, |change| {
                change.entity.parts().filter_map(|(_, name)| name.name()).map(str::len).sum()
            }),
            Self::AlterReassignments(command) => list(&command.reassignments, |one| {
                one.topic.len() + one.replicas.iter().chain(&one.expected_replicas).map(brokers).sum::<usize>()
            }),
            Self::AlterMirror(command) => command.name.len() + mirror_change_bytes(&command.change),
            Self::RegisterBroker(_)
            | Self::AllocateProducerIds(_)
            | Self::ChangeBrokerState(_)
            | Self::UnregisterBroker(_)
            | Self::AlterPartition(_)
            | Self::AlterTiered(_)
            | Self::AlterBucket(_)
            | Self::AlterBackup(_)
            | Self::AdvanceMirror(_)
            | Self::UpdateFeatureLevel(_)
            | Self::MayStop(_)
            | Self::ElectLeaderless
            | Self::BalanceLeaders
            | Self::EndHandOvers(_)
            | Self::ResizeInternalTopics { .. } => 0,
        }
    }
}

/// The items of a list, and what each of them owns.
fn list<T>(items: &[T], owned: impl Fn(&T) -> usize) -> usize {
    size_of_val(items) + items.iter().map(owned).sum::<usize>()
}

fn mirror_change_bytes(change: &MirrorChange) -> usize {
    let spec_bytes = |MirrorSpec { source, topics, groups, reuse, .. }: &MirrorSpec| -> usize {
        let lists = [&source.bootstrap, &topics.include, &topics.exclude, &groups.include, &groups.exclude, reuse];
        lists.into_iter().map(|entries| list(entries, String::len)).sum()
    };
    match change {
        MirrorChange::Create { spec, credentials, .. } => spec_bytes(spec) + credentials.len(),
        MirrorChange::Update { spec, credentials } => spec_bytes(spec) + credentials.as_deref().map_or(0, <[u8]>::len),
        MirrorChange::SetPaused(_) | MirrorChange::Delete => 0,
        MirrorChange::Promote { topics }
        | MirrorChange::CancelPromotion { topics }
        | MirrorChange::Failover { topics, .. } => list(topics, String::len),
    }
}

fn resource_bytes(changes: &ResourceChanges) -> usize {
    let name = match &changes.resource {
        SettingsResource::Topic(name) | SettingsResource::Group(name) | SettingsResource::ClientMetrics(name) => {
            name.len()
        }
        SettingsResource::Broker(_) => 0,
    };
    name + list(&changes.changes, |(name, operation)| match operation {
        SettingOperation::Set(Some(text)) | SettingOperation::Append(text) | SettingOperation::Subtract(text) => {
            name.len() + text.len()
        }
        SettingOperation::Set(None) | SettingOperation::Delete => name.len(),
    })
}
