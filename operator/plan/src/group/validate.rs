// SPDX-License-Identifier: Apache-2.0
//! Validates a Group, also against other Groups for the same group. Does no I/O.

use std::collections::BTreeMap;
use std::sync::Arc;

use kube_core::ResourceExt;
use odradek_crds::Group;
use odradek_model::DEAD_LETTER_TOPIC;

use super::queue::OFFSET_RESET;
use crate::cluster::reference::{self, ClusterState, NameKind};
use crate::cluster::settings;
use crate::failure::ValidationError;
use crate::kafka::ClusterKey;
use crate::managed::resource::{check_owner, cluster_key};
use crate::managed::settings::invalid;

/// A valid Group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ValidatedGroup {
    pub cluster: ClusterKey,
    /// The settings, in the form in which the brokers return them.
    pub config: BTreeMap<String, String>,
    /// Why `spec.access` of the Cluster does not admit the dead letter topic. The other settings are still applied.
    pub dead_letter_refusal: Option<String>,
}

impl ValidatedGroup {
    pub(super) fn dead_letter_topic(&self) -> Option<&str> {
        self.config.get(DEAD_LETTER_TOPIC).map(String::as_str).filter(|topic| !topic.is_empty())
    }
}

/// Validates all fields, so that the user sees all errors at once. `siblings` are the other Groups for the same group.
///
/// # Errors
/// Fails if the Cluster does not admit the Group or its topics, another Group manages the same group, or
/// `spec.config` is invalid.
pub fn validate(
    group: &Group,
    siblings: &[Arc<Group>],
    cluster: &ClusterState,
) -> Result<ValidatedGroup, Vec<ValidationError>> {
    // First, since `claim` reads the reason of the first error from the status.
    let mut errors = Vec::from_iter(check_owner(group, siblings, cluster).err());
    let mut config = settings::group_settings(&group.spec.config).unwrap_or_else(|faults| {
        errors.push(invalid(group, &faults));
        BTreeMap::default()
    });
    if !group.spec.queue_topics.is_empty() {
        // Otherwise the queue would lack the jobs that producers write before the operator has created it.
        config.entry(OFFSET_RESET.to_owned()).or_insert_with(|| "earliest".to_owned());
        errors.extend(check_queue_topics(group, cluster).err());
    }
    if !errors.is_empty() {
        return Err(errors);
    }
    let mut valid = ValidatedGroup { cluster: cluster_key(group), config, dead_letter_refusal: None };
    // The brokers check only the permissions of the operator, which may write to every topic.
    if let (Some(topic), ClusterState::Exists(cluster)) = (valid.dead_letter_topic(), cluster) {
        let names = [(NameKind::Group, group.group_name()), (NameKind::Topic, topic)];
        let access = reference::check_access(cluster, &valid.cluster, &group.namespace().unwrap_or_default(), &names);
        valid.dead_letter_refusal = access.err().map(|error| error.message);
    }
    Ok(valid)
}

/// The brokers check only the permissions of the operator, which may read every topic.
fn check_queue_topics(group: &Group, cluster: &ClusterState) -> Result<(), ValidationError> {
    let ClusterState::Exists(cluster) = cluster else { return Ok(()) };
    let mut names = vec![(NameKind::Group, group.group_name())];
    names.extend(group.spec.queue_topics.iter().map(|topic| (NameKind::Topic, topic.as_str())));
    let access = reference::check_access(cluster, &cluster_key(group), &group.namespace().unwrap_or_default(), &names);
    // With the reason of an access error, the Group would lose its claim to the group.
    access.map(drop).map_err(|error| ValidationError { reason: "QueueTopicRefused", ..error })
}

/// The dead letter topic as the spec has it, without validation.
pub fn named_dead_letter_topic(group: &Group) -> Option<&str> {
    group.spec.config.get(DEAD_LETTER_TOPIC)?.as_str()
}
