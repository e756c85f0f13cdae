// SPDX-License-Identifier: Apache-2.0
//! Converts the rules that place brokers by the labels of pods. Each selector is evaluated against the labels of the old
//! brokers: if it selects them, the result selects the new ones.

use std::collections::BTreeMap;

use odradek_crds::names::CLUSTER_LABEL;
use serde_json::{Value, json};

use super::brokers::Brokers;
use super::context::Context;
use super::field::Field;
use crate::Severity;
use crate::resource::compact;

const NAME: &str = "app.kubernetes.io/name";
const INSTANCE: &str = "app.kubernetes.io/instance";
const PART_OF: &str = "app.kubernetes.io/part-of";
const MANAGED_BY: &str = "app.kubernetes.io/managed-by";

/// Labels that the brokers of all of Strimzi's clusters have.
const ALL_OLD_BROKERS: [(&str, &str); 6] = [
    (NAME, "kafka"),
    (MANAGED_BY, "strimzi-cluster-operator"),
    ("strimzi.io/kind", "Kafka"),
    ("strimzi.io/component-type", "kafka"),
    ("strimzi.io/broker-role", "true"),
    ("strimzi.io/controller", "strimzipodset"),
];
/// The label that the brokers of all Clusters have.
const ALL_NEW_BROKERS: (&str, &str) = (NAME, "odradek");
/// The values of [`NAME`] in Strimzi's pods.
const PROGRAMS: &str =
    "kafka zookeeper entity-operator cruise-control kafka-exporter kafka-connect kafka-mirror-maker-2 kafka-bridge";

type Labels = BTreeMap<String, String>;

/// An entry of `matchLabels` or of `matchExpressions`.
struct Requirement<'a> {
    key: &'a str,
    operator: &'a str,
    values: Vec<&'a str>,
    /// `None` for an entry of `matchLabels`.
    expression: Option<&'a Value>,
}

impl<'a> Requirement<'a> {
    fn all_of(selector: &'a Value) -> Vec<Self> {
        let label = |(key, value)| Self { key, operator: "In", values: vec![value], expression: None };
        let expressions = selector["matchExpressions"].as_array().into_iter().flatten().map(|expression| Self {
            key: expression["key"].as_str().unwrap_or_default(),
            operator: expression["operator"].as_str().unwrap_or_default(),
            values: texts(&expression["values"]).collect(),
            expression: Some(expression),
        });
        entries(&selector["matchLabels"]).map(label).chain(expressions).collect()
    }

    fn matches(&self, labels: &Labels) -> bool {
        let is_listed = labels.get(self.key).map(|value| self.values.contains(&value.as_str()));
        match self.operator {
            "In" => is_listed == Some(true),
            "NotIn" => is_listed != Some(true),
            "Exists" => is_listed.is_some(),
            "DoesNotExist" => is_listed.is_none(),
            _ => false,
        }
    }

    fn names_strimzi(&self) -> bool {
        match self.key {
            NAME => PROGRAMS.split(' ').any(|program| self.values.contains(&program)),
            PART_OF | MANAGED_BY => self.values.iter().any(|value| value.starts_with("strimzi-")),
            key => key.starts_with("strimzi.io/"),
        }
    }
}

/// Whether a label selector has a label that Strimzi gives its pods.
pub(super) fn names_strimzi(selector: &Value) -> bool {
    Requirement::all_of(selector).iter().any(Requirement::names_strimzi)
}

/// Converts the rules of one `Kafka`. The caller has checked their types.
pub(super) struct Placement<'a> {
    context: &'a Context<'a>,
    /// The labels of the old brokers, for each pool.
    old: Vec<Labels>,
    new: Labels,
}

impl<'a> Placement<'a> {
    /// `template_labels` are those that the pod template adds to the old and to the new brokers.
    pub(super) fn new(context: &'a Context<'a>, brokers: &Brokers<'_>, template_labels: &Value) -> Self {
        let mut new = Labels::new();
        add(&mut new, entries(template_labels));
        add(
            &mut new,
            [ALL_NEW_BROKERS, ("app.kubernetes.io/component", "broker"), (MANAGED_BY, odradek_plan::OPERATOR)],
        );
        add(&mut new, [INSTANCE, CLUSTER_LABEL].map(|key| (key, context.cluster.as_str())));
        let old = brokers.resources().into_iter().map(|pool| old_labels(context, pool, template_labels)).collect();
        Self { context, old, new }
    }

    /// `affinity`, without the rules that are lost.
    pub(super) fn affinity(&self, given: &Field<'_>) -> Value {
        const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
        const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";
        let weighted = |item: &Field<'_>| {
            Some(json!({"weight": item.peek()["weight"], "podAffinityTerm": self.rule(&item.get("podAffinityTerm"))?}))
        };
        let mut affinity = json!({"nodeAffinity": given.peek()["nodeAffinity"]});
        for name in ["podAffinity", "podAntiAffinity"] {
            let required = self.rules(&given.get(name).get(REQUIRED));
            let preferred = compact(given.get(name).get(PREFERRED).items().iter().filter_map(weighted).collect());
            affinity[name] = compact(json!({REQUIRED: required, PREFERRED: preferred}));
        }
        affinity
    }

    /// A list of affinity terms or of spread constraints, without those that are lost.
    pub(super) fn rules(&self, given: &Field<'_>) -> Value {
        compact(given.items().iter().filter_map(|rule| self.rule(rule)).collect())
    }

    /// `None` after a finding.
    fn rule(&self, given: &Field<'_>) -> Option<Value> {
        let old = given.peek();
        let requirements = Requirement::all_of(&old["labelSelector"]);
        let selects = |labels: &Labels| requirements.iter().all(|requirement| requirement.matches(labels));
        let pools = self.old.iter().filter(|labels| selects(labels)).count();
        let selects_brokers = pools > 0 && old["labelSelector"].is_object() && !self.is_for_other_namespaces(old);
        let has_lost_key = texts(&old["matchLabelKeys"]).chain(texts(&old["mismatchLabelKeys"])).any(|key| {
            !self.new.contains_key(key) && (key.starts_with("strimzi.io/") || self.old[0].contains_key(key))
        });
        if has_lost_key || !selects_brokers && requirements.iter().any(|requirement| self.is_outdated(requirement)) {
            given.lose(
                "left out, since it selects other pods than these brokers by Strimzi's labels, or groups pods by them; \
                 use spec.hostSpread, spec.rack, or the label odradek.dev/cluster",
            );
            return None;
        }
        let mut rule = old.clone();
        if !selects_brokers {
            return Some(rule);
        }
        let replaced: Vec<_> = requirements.iter().filter(|one| self.replacement(one).is_some()).collect();
        if !replaced.is_empty() {
            rule["labelSelector"] = self.selector(&requirements);
            if pools == self.old.len() && replaced.iter().all(|one| one.operator == "In" && one.values.len() == 1) {
                given.note("selects the new brokers by their labels in place of Strimzi's");
            } else {
                given.lose("now selects all new brokers and no other pods of Strimzi; check that the rule still fits");
            }
        }
        self.add_new_namespace(given, &mut rule);
        Some(rule)
    }

    /// Whether a requirement in a selector of other pods depends on Strimzi, or would no longer exclude the brokers.
    fn is_outdated(&self, requirement: &Requirement<'_>) -> bool {
        let pod_prefix = format!("{}-", self.context.old_cluster);
        let names_old_pod = requirement.key == "statefulset.kubernetes.io/pod-name"
            && requirement.values.iter().any(|name| name.starts_with(&pod_prefix));
        let excluded_brokers =
            matches!(requirement.operator, "NotIn" | "DoesNotExist") && !requirement.matches(&self.old[0]);
        requirement.names_strimzi() || names_old_pod || excluded_brokers && requirement.matches(&self.new)
    }

    fn is_for_other_namespaces(&self, rule: &Value) -> bool {
        let listed: Vec<&str> = texts(&rule["namespaces"]).collect();
        let lacks_own = self.context.old_cluster_namespace().is_some_and(|own| !listed.contains(&own));
        lacks_own && !listed.is_empty() && rule["namespaceSelector"].is_null()
    }

    /// A rule that names or selects namespaces would miss the brokers in a new one.
    fn add_new_namespace(&self, given: &Field<'_>, rule: &mut Value) {
        let Some(new) = self.context.namespace.filter(|_| self.context.changes_namespace()) else { return };
        let listed: Vec<&str> = texts(&given.peek()["namespaces"]).collect();
        let is_restricted = !listed.is_empty() || !Requirement::all_of(&rule["namespaceSelector"]).is_empty();
        if is_restricted && !listed.contains(&new) {
            rule["namespaces"] = listed.into_iter().chain([new]).collect();
            given.remark(Severity::Note, "also applies to the new namespace");
        }
    }

    /// The label that takes the place of a requirement that old brokers meet; `None` if the requirement stays.
    fn replacement(&self, requirement: &Requirement<'_>) -> Option<(&str, &str)> {
        if requirement.matches(&self.new) && !requirement.names_strimzi() {
            return None;
        }
        let is_for_all = requirement.operator != "In" || ALL_OLD_BROKERS.iter().any(|(key, _)| *key == requirement.key);
        Some(if is_for_all { ALL_NEW_BROKERS } else { (CLUSTER_LABEL, self.context.cluster.as_str()) })
    }

    fn selector(&self, requirements: &[Requirement<'_>]) -> Value {
        let (mut labels, mut expressions) = (json!({}), Vec::new());
        for requirement in requirements {
            match (self.replacement(requirement), requirement.expression) {
                (Some((key, value)), None) => labels[key] = json!(value),
                (Some((key, value)), Some(_)) => {
                    expressions.push(json!({"key": key, "operator": "In", "values": [value]}));
                }
                (None, None) => labels[requirement.key] = json!(requirement.values[0]),
                (None, Some(expression)) => expressions.push(expression.clone()),
            }
        }
        expressions.dedup();
        json!({"matchLabels": compact(labels), "matchExpressions": compact(Value::Array(expressions))})
    }
}

/// The labels that all pods of a pool have. `pool` is a `KafkaNodePool`, or a `Kafka` without pools.
fn old_labels(context: &Context<'_>, pool: &Value, template_labels: &Value) -> Labels {
    let cluster = context.old_cluster;
    let pool_name = pool["metadata"]["name"].as_str().filter(|_| pool["kind"] != "Kafka").unwrap_or("kafka");
    let is_controller = texts(&pool["spec"]["roles"]).any(|role| role == "controller");
    let mut labels = Labels::from([(PART_OF.to_owned(), format!("strimzi-{cluster}"))]);
    // Strimzi passes the labels of its resources on to the pods.
    for resource in [context.document.root().peek(), pool] {
        let is_passed_on = |key: &str| key == PART_OF || !key.starts_with("app.kubernetes.io/");
        add(&mut labels, entries(&resource["metadata"]["labels"]).filter(|(key, _)| is_passed_on(key)));
    }
    add(&mut labels, ALL_OLD_BROKERS);
    add(&mut labels, [(INSTANCE, cluster), ("strimzi.io/cluster", cluster), ("strimzi.io/pool-name", pool_name)]);
    labels.insert("strimzi.io/name".to_owned(), format!("{cluster}-kafka"));
    labels.insert("strimzi.io/controller-name".to_owned(), format!("{cluster}-{pool_name}"));
    labels.insert("strimzi.io/controller-role".to_owned(), is_controller.to_string());
    add(&mut labels, entries(template_labels));
    labels
}

fn add<'a>(labels: &mut Labels, more: impl IntoIterator<Item = (&'a str, &'a str)>) {
    labels.extend(more.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())));
}

fn entries(map: &Value) -> impl Iterator<Item = (&str, &str)> {
    map.as_object().into_iter().flatten().filter_map(|(key, value)| Some((key.as_str(), value.as_str()?)))
}

fn texts(list: &Value) -> impl Iterator<Item = &str> {
    list.as_array().into_iter().flatten().filter_map(Value::as_str)
}
