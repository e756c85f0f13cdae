// SPDX-License-Identifier: Apache-2.0
//! Converts what a `KafkaRebalance` says about every move: its throttle, and the topics that must stay where they are.
//!
//! Strimzi applies these to one rebalance, and Odradek to all. Of several resources for one cluster, the lowest throttle
//! and all exclusions therefore apply.

use odradek_crds::Kind;
use odradek_model::PINNED;
use regex::{Regex, RegexBuilder};
use serde_json::{Value, json};

use super::context::{CLUSTER_LABEL, Context};
use super::field::{Document, Field};
use super::metadata;
use crate::Severity;

/// Maximum length of `excludedTopics`, which is enough to list 250 topics with the longest names.
const MAX_PATTERN_BYTES: usize = 64 << 10;
/// Maximum size of its compiled form, which leaves 64 bytes for each character of the longest pattern.
const MAX_COMPILED_BYTES: usize = 64 * MAX_PATTERN_BYTES;

/// The fields that tell Cruise Control what to optimize, and in which steps.
const TUNING_FIELDS: &str = "goals skipHardGoalCheck concurrentPartitionMovementsPerBroker concurrentLeaderMovements \
    replicaMovementStrategies";
/// The fields for moves between the volumes of one broker.
const VOLUME_FIELDS: &str = "rebalanceDisk concurrentIntraBrokerPartitionMovements moveReplicasOffVolumes";

/// The converted fields of a `KafkaRebalance`.
pub(super) struct Rebalance<'a> {
    document: &'a Document,
    throttle: Option<i64>,
    excluded: Option<Regex>,
}

impl<'a> Rebalance<'a> {
    /// Reads the document. Returns `None` after a finding if it belongs to none of the clusters.
    pub(super) fn read(document: &'a Document, clusters: &[Context<'_>]) -> Option<Self> {
        let root = document.root();
        if !clusters.iter().any(|cluster| belongs_to(document, cluster)) {
            root.lose("not converted, since the input lacks its Kafka resource; add that");
            return None;
        }
        root.at("metadata.labels").get(CLUSTER_LABEL).accept();
        metadata::discard(document, "a rebalance");
        let spec = root.get("spec");
        for (names, message) in [
            ("mode brokers", "not needed; scaling moves replicas, and `odradek rebalance` starts a full rebalance"),
            (TUNING_FIELDS, "not needed; the operator balances racks, volumes and load in small steps, without goals"),
            (VOLUME_FIELDS, "not needed, since each broker has one volume"),
        ] {
            spec.report_each(names, Severity::Note, message);
        }
        let throttle = spec.get("replicationThrottle");
        // Strimzi takes 0 for no throttle.
        let throttle = if throttle.peek().as_i64() == Some(0) {
            throttle.accept();
            None
        } else {
            throttle.copy_as(Kind::Cluster, "rebalance.throttleBytesPerSec").as_i64()
        };
        Some(Self { document, throttle, excluded: excluded_topics(&spec.get("excludedTopics")) })
    }

    fn pattern(&self) -> Option<&str> {
        self.excluded.as_ref().map(Regex::as_str)
    }
}

/// Whether the rebalance names the `Kafka` of `context` in its label, or is one of that resource's templates.
fn belongs_to(rebalance: &Document, context: &Context<'_>) -> bool {
    let namespaces = rebalance.namespace.as_deref().zip(context.old_cluster_namespace());
    let label = rebalance.root().peek()["metadata"]["labels"][CLUSTER_LABEL].as_str();
    let mut modes = context.kafka_spec()["cruiseControl"]["autoRebalance"].as_array().into_iter().flatten();
    namespaces.is_none_or(|(one, other)| one == other)
        && (label == Some(context.old_cluster) || modes.any(|mode| mode["template"]["name"] == rebalance.name))
}

/// Compiles the pattern so that it matches whole names, as it does in Cruise Control.
fn excluded_topics(field: &Field<'_>) -> Option<Regex> {
    let pattern = field.text().filter(|pattern| !pattern.is_empty())?;
    let compile = |pattern: &str| RegexBuilder::new(pattern).size_limit(MAX_COMPILED_BYTES).build().ok();
    // The group would hide unbalanced parentheses, so the pattern is first compiled alone.
    let is_valid = pattern.len() <= MAX_PATTERN_BYTES && compile(pattern).is_some();
    let whole = if is_valid { compile(&format!("^(?:{pattern})$")) } else { None };
    field.lose(&if whole.is_some() {
        format!("only the matching topics of the input get {PINNED}; set it on other and later topics yourself")
    } else {
        format!("the expression is too large or cannot be parsed; set {PINNED} on the topics that must not move")
    });
    whole
}

/// Sets the throttle of the Cluster that replaces the `Kafka` of `context`, and reports rebalances that disagree.
pub(super) fn apply_to_cluster(rebalances: &[Rebalance<'_>], context: &Context<'_>, mut cluster: Value) -> Value {
    let own: Vec<_> = rebalances.iter().filter(|rebalance| belongs_to(rebalance.document, context)).collect();
    let lowest = own.iter().filter_map(|rebalance| rebalance.throttle).min();
    let exclusions_differ = own.iter().any(|rebalance| rebalance.pattern() != own[0].pattern());
    for rebalance in own {
        let spec = rebalance.document.root().get("spec");
        if rebalance.throttle != lowest {
            let message = "the lower throttle of another KafkaRebalance applies to all moves; check spec.rebalance";
            spec.get("replicationThrottle").remark(Severity::Lost, message);
        }
        if exclusions_differ && rebalance.excluded.is_some() {
            let message = "differs from another KafkaRebalance, but applies to all rebalances; check the pinned Topics";
            spec.get("excludedTopics").remark(Severity::Lost, message);
        }
    }
    if let Some(throttle) = lowest {
        cluster["spec"]["rebalance"]["throttleBytesPerSec"] = json!(throttle);
    }
    cluster
}

/// Pins the Topic if a rebalance of its cluster excludes it.
pub(super) fn apply_to_topic(rebalances: &[Rebalance<'_>], context: &Context<'_>, mut topic: Value) -> Value {
    let name = topic["spec"]["topicName"].as_str().unwrap_or(&context.document.name);
    let own = rebalances.iter().filter(|rebalance| belongs_to(rebalance.document, context));
    let is_excluded = own.filter_map(|rebalance| rebalance.excluded.as_ref()).any(|pattern| pattern.is_match(name));
    if is_excluded {
        topic["spec"]["config"][PINNED] = json!(true);
    }
    topic
}
