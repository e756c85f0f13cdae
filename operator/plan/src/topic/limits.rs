// SPDX-License-Identifier: Apache-2.0
//! Checks a Topic against the limits that `spec.access` of the Cluster sets for its namespace. Only growth is rejected,
//! so lowering a limit does not change existing topics. Does no I/O.

use std::collections::BTreeMap;

use odradek_crds::Topic;

use super::plan::default_replicas;
use super::validate::ValidatedTopic;
use crate::cluster::reference::ReferencedCluster;
use crate::kafka::TopicView;
use crate::managed::limits;
use crate::managed::resource::ManagedResource;

/// Whether the spec asks for a new topic or for more partitions. `present` is the topic as the brokers describe it.
pub fn grows(topic: &Topic, present: Option<&TopicView>) -> bool {
    present.is_none_or(|present| !present.is_mirrored && topic.spec.partitions > Some(present.partitions))
}

/// Checks all limits. `counted` are the other topics of [`limits::counted`], which are needed only if the topic [`grows`].
///
/// # Errors
/// Returns the problem for [`limits::exceeded`] if the Topic would exceed a limit.
pub fn check(
    topic: &Topic,
    present: Option<&TopicView>,
    counted: &BTreeMap<String, i32>,
    cluster: &ReferencedCluster,
) -> Result<(), String> {
    let limits = limits::of(topic, cluster);
    let replicas = topic.spec.replicas.or(present.is_none().then(|| default_replicas(cluster).unwrap_or(1)));
    if let (Some(replicas), Some(lowest)) = (replicas, limits.min_replicas)
        && replicas < lowest
        && present.is_none_or(|present| replicas < present.replicas)
    {
        return Err(format!("spec.replicas: this namespace needs a replication factor of at least {lowest}; raise it"));
    }
    if present.is_none() {
        limits::check_count::<Topic>(counted, limits.topics)?;
    }
    let Some(limit) = limits.partitions.filter(|_| grows(topic, present)) else { return Ok(()) };
    let Some(wanted) = topic.spec.partitions else {
        return Err(format!(
            "spec.partitions: required, since this namespace may have only {limit} partitions; set it"
        ));
    };
    if counted.values().copied().chain([wanted]).map(i64::from).sum::<i64>() <= i64::from(limit) {
        return Ok(());
    }
    let added = wanted - present.map_or(0, |present| present.partitions);
    Err(format!(
        "spec.partitions: with {added} more partitions, this namespace would exceed its limit of {limit} partitions; \
         raise limits.partitions, or ask for fewer"
    ))
}

/// What is applied to the topic of a Topic that [`check`] rejects; `None` if the Topic does not manage it yet. A longer retention
/// must not wait for more partitions.
pub fn without_growth(topic: &Topic, present: &TopicView, mut valid: ValidatedTopic) -> Option<ValidatedTopic> {
    valid.new.partitions = Some(present.partitions);
    valid.new.replicas = valid.new.replicas.filter(|replicas| *replicas >= present.replicas);
    (topic.fields().id == Some(&present.id)).then_some(valid)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Which of these Topics would be accepted beside one other topic with 4 partitions. Each has fields of the spec, and the
    /// partitions of its topic.
    fn accepted<const N: usize>(limits: &str, topics: [(&str, Option<i32>); N]) -> [bool; N] {
        let access = format!("[{{namespaces: {{from: All}}, prefixes: {{topics: [t]}}, limits: {{{limits}}}}}]");
        let access = serde_yaml::from_str(&access).unwrap();
        let cluster = ReferencedCluster { access, brokers: 2, ..ReferencedCluster::default() };
        topics.map(|(spec, partitions)| {
            let yaml = format!("{{metadata: {{name: t, namespace: team}}, spec: {{clusterRef: {{name: c, namespace: kafka}}, {spec}}}}}");
            let present = partitions.map(|partitions| TopicView { partitions, replicas: 2, ..TopicView::default() });
            check(&serde_yaml::from_str(&yaml).unwrap(), present.as_ref(), &[("t2".into(), 4)].into(), &cluster).is_ok()
        })
    }

    #[test]
    fn a_topic_gets_what_the_other_topics_leave_free() {
        assert_eq!(["topics: 1", "topics: 2"].map(|limits| accepted(limits, [("", None)])), [[false], [true]]);
        let topics = [("partitions: 7", None), ("partitions: 6", Some(2)), ("partitions: 7", Some(2)), ("", None)];
        assert_eq!(accepted("partitions: 10", topics), [false, true, false, false]);
    }

    #[test]
    fn the_default_replication_factor_has_to_be_high_enough_too() {
        assert_eq!(accepted("minReplicas: 2", [("", None)]), [true]);
        assert_eq!(accepted("minReplicas: 3", [("", None), ("", Some(1))]), [false, true]);
    }

    #[test]
    fn lower_limits_refuse_only_changes() {
        assert_eq!(accepted("topics: 0, partitions: 1", [("partitions: 2", Some(2)), ("", Some(2))]), [true, true]);
        let topics = [("replicas: 2", Some(1)), ("replicas: 1", Some(1)), ("replicas: 2", None), ("replicas: 3", None)];
        assert_eq!(accepted("minReplicas: 3", topics), [true, false, false, true]);
    }
}
