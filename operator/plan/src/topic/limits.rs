// SPDX-License-Identifier: Apache-2.0
//! Checks a Topic against the limits that `spec.access` of the Cluster sets for its namespace. Only growth is rejected,
//! so lowering a limit does not change existing topics. Does no I/O.

use std::sync::Arc;

use kube_core::ResourceExt;
use odradek_crds::Topic;
use odradek_crds::access::AccessLimits;

use super::plan::default_replicas;
use super::validate::ValidatedTopic;
use crate::cluster::reference::{Claim, ClusterState, LIMIT_EXCEEDED};
use crate::conditions;
use crate::failure::ValidationError;
use crate::managed::resource::{check_access, claim};

/// What the Topics of a namespace have, or are about to get.
#[derive(Clone, Copy)]
struct Usage {
    topics: i64,
    partitions: i64,
}

/// `neighbours` returns the other Topics with the same namespace and Cluster. What is free goes to the oldest Topics that fit, so
/// that concurrent reconciliations do not grant it twice.
///
/// # Errors
/// Fails if the Cluster does not admit the Topic, or if the Topic would exceed a limit in `spec.access`.
pub fn check(
    topic: &Topic,
    neighbours: impl FnOnce() -> Vec<Arc<Topic>>,
    cluster: &ClusterState,
) -> Result<(), ValidationError> {
    let limits = check_access(topic, cluster)?;
    let ClusterState::Exists(cluster) = cluster else { return Ok(()) };
    let grant = |topic: &Topic, usage| grant(topic, usage, &limits, default_replicas(cluster));
    let is_counted = limits.topics.or(limits.partitions).is_some() && grows(topic);
    let mut others = if is_counted { neighbours() } else { Vec::new() };
    let existing = || others.iter().map(Arc::as_ref).chain([topic]).filter_map(partitions);
    let mut usage = Usage { topics: existing().map(|_| 1).sum(), partitions: existing().map(i64::from).sum() };
    let age = |of: &Topic| (of.creation_timestamp(), of.name_any());
    others.retain(|other| grows(other) && !has_other_obstacle(other) && age(other) < age(topic));
    others.sort_by_cached_key(|other| age(other));
    for older in &others {
        usage = grant(older, usage).unwrap_or(usage);
    }
    grant(topic, usage).map(drop).map_err(|problem| ValidationError {
        reason: LIMIT_EXCEEDED,
        message: format!("{problem}; the limits are in spec.access of Cluster {}", topic.spec.cluster_ref.name),
    })
}

/// What is applied to the topic of a Topic that [`check`] refuses; `None` if it has no topic. A longer retention must not wait
/// for more partitions.
pub fn without_growth(topic: &Topic, mut valid: ValidatedTopic) -> Option<ValidatedTopic> {
    valid.new.partitions = Some(partitions(topic)?);
    valid.new.replicas = valid.new.replicas.max(topic.status.as_ref()?.replicas);
    Some(valid)
}

/// Whether the status says that [`check`] refuses the Topic.
pub fn is_exceeded(topic: &Topic) -> bool {
    stalled_reason(topic) == Some(LIMIT_EXCEEDED)
}

/// The usage once the topic matches the spec, or the limit that this exceeds.
fn grant(topic: &Topic, usage: Usage, limits: &AccessLimits, default_replicas: Option<i32>) -> Result<Usage, String> {
    let present = partitions(topic);
    let replicas = topic.spec.replicas.or(present.is_none().then(|| default_replicas.unwrap_or(1)));
    if let (Some(replicas), Some(lowest)) = (replicas, limits.min_replicas)
        && replicas < lowest
        && topic.status.as_ref().and_then(|status| status.replicas).is_none_or(|present| replicas < present)
    {
        return Err(format!("spec.replicas: this namespace needs a replication factor of at least {lowest}"));
    }
    if let Some(limit) = limits.topics.filter(|limit| present.is_none() && usage.topics >= i64::from(*limit)) {
        return Err(format!("this namespace may have at most {limit} topics; delete another topic first"));
    }
    let added = topic.spec.partitions.map_or(0, |wanted| i64::from(wanted - present.unwrap_or(0)).max(0));
    match limits.partitions {
        Some(limit) if present.or(topic.spec.partitions).is_none() => {
            Err(format!("spec.partitions: required, since this namespace may have only {limit} partitions"))
        }
        Some(limit) if added > 0 && usage.partitions + added > i64::from(limit) => Err(format!(
            "spec.partitions: with {added} more partitions, this namespace would exceed its limit of {limit} \
                 partitions"
        )),
        _ => Ok(Usage { topics: usage.topics + i64::from(present.is_none()), partitions: usage.partitions + added }),
    }
}

/// The number of partitions, if the Topic has a topic.
fn partitions(topic: &Topic) -> Option<i32> {
    topic.status.as_ref().filter(|_| claim(topic) == Claim::Owner)?.partitions
}

fn grows(topic: &Topic) -> bool {
    partitions(topic).is_none_or(|present| topic.spec.partitions > Some(present))
}

fn has_other_obstacle(topic: &Topic) -> bool {
    topic.spec.paused == Some(true) || stalled_reason(topic).is_some_and(|reason| reason != LIMIT_EXCEEDED)
}

fn stalled_reason(topic: &Topic) -> Option<&str> {
    let status = topic.status.as_ref().filter(|status| status.observed_generation == topic.metadata.generation);
    let stalled = status.and_then(|status| conditions::find(&status.conditions, "Stalled"));
    stalled.filter(|stalled| stalled.status == "True").map(|stalled| stalled.reason.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::reference::ReferencedCluster;

    /// Which of these Topics, the oldest first, are accepted. Each has fields of the spec, and the partitions of its topic.
    fn accepted(limits: &str, topics: &[(&str, Option<i32>)]) -> Vec<bool> {
        let access = format!("[{{namespaces: {{from: All}}, prefixes: {{topics: [t]}}, limits: {{{limits}}}}}]");
        let access = serde_yaml::from_str(&access).unwrap();
        let cluster = ClusterState::Exists(ReferencedCluster { access, brokers: 2, ..ReferencedCluster::default() });
        let topics = topics.iter().enumerate().map(|(number, (spec, partitions))| {
            let status =
                partitions.map(|count| format!("topicId: id, partitions: {count}, replicas: 2")).unwrap_or_default();
            let yaml = format!(
                "{{metadata: {{name: t{number}, namespace: team}}, status: {{{status}}}, \
                 spec: {{clusterRef: {{name: c, namespace: kafka}}, {spec}}}}}"
            );
            Arc::new(serde_yaml::from_str(&yaml).unwrap())
        });
        let topics: Vec<Arc<Topic>> = topics.collect();
        let others = |topic| topics.iter().filter(|other| *other != topic).cloned().collect();
        topics.iter().map(|topic| check(topic, || others(topic), &cluster).is_ok()).collect()
    }

    #[test]
    fn what_is_free_goes_to_the_oldest_topics_that_fit() {
        assert_eq!(accepted("topics: 2", &[("", None), ("", None), ("", Some(1))]), [true, false, true]);
        let topics =
            [("partitions: 9", None), ("partitions: 6", Some(2)), ("partitions: 5", None), ("partitions: 4", None)];
        assert_eq!(accepted("partitions: 10", &topics), [false, true, false, true]);
        assert_eq!(accepted("partitions: 10", &[("", None)]), [false]);
        assert!(accepted("topics: 1", &[("paused: true", None), ("", None)])[1]);
    }

    #[test]
    fn the_default_replication_factor_has_to_be_high_enough_too() {
        assert_eq!(accepted("minReplicas: 2", &[("", None)]), [true]);
        assert_eq!(accepted("minReplicas: 3", &[("", None), ("", Some(1))]), [false, true]);
    }

    #[test]
    fn lower_limits_refuse_only_changes() {
        assert_eq!(accepted("topics: 0, partitions: 1", &[("partitions: 2", Some(2)), ("", Some(2))]), [true, true]);
        let topics = [("replicas: 2", Some(1)), ("replicas: 1", Some(1)), ("replicas: 2", None), ("replicas: 3", None)];
        assert_eq!(accepted("minReplicas: 3", &topics), [true, false, false, true]);
    }
}
