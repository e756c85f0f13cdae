// SPDX-License-Identifier: Apache-2.0
//! Converts a `KafkaTopic`.

use std::collections::BTreeMap;

use odradek_crds::Kind;
use serde_json::{Map, Value, json};

use super::context::Context;
use super::field::Document;
use super::{metadata, setting};
use crate::resource::compact;
use crate::validate;

/// Beginnings of the topics that Strimzi's own programs create. Old versions of it wrote resources for them.
const OWN_TOPICS: [&str; 2] = ["__strimzi", "strimzi.cruisecontrol."];

/// The document that manages each topic, by Cluster and name in Kafka.
pub(super) type Managed<'a> = BTreeMap<((Option<&'a str>, String), &'a str), &'a Document>;

/// Of several documents for one topic, Strimzi applies the oldest. Files without times count in their order.
pub(super) fn oldest<'a>(topics: &[Context<'a>]) -> Managed<'a> {
    let mut topics: Vec<_> = topics.iter().filter(|context| is_managed(context)).collect();
    topics.sort_by_key(|context| context.document.root().peek()["metadata"]["creationTimestamp"].as_str());
    let mut managed = Managed::new();
    for context in topics {
        managed.entry((context.cluster_key(), topic_name(context))).or_insert(context.document);
    }
    managed
}

fn is_managed(context: &Context<'_>) -> bool {
    metadata::annotation(context, "strimzi.io/managed").text() != Some("false")
}

fn topic_name<'a>(context: &Context<'a>) -> &'a str {
    context.spec().peek()["topicName"].as_str().unwrap_or(&context.document.name)
}

/// The Topic, unless a finding says why there is none. `cluster` is the spec of its Cluster, if the input has one.
pub(super) fn convert<'a>(context: &Context<'a>, cluster: Option<&Value>, managed: &Managed<'a>) -> Option<Value> {
    let (document, spec) = (context.document, context.spec());
    let root = document.root();
    if !is_managed(context) {
        root.lose(
            "skipped, since strimzi.io/managed is false and the topic may differ; remove the annotation to convert it",
        );
        return None;
    }
    if spec.get("topicName").whole(|name| name.copy_as(Kind::Topic, "topicName")).is_none() {
        root.lose("no Topic is written, since spec.topicName is not valid; correct it");
        return None;
    }
    let name = topic_name(context);
    if validate::is_internal_topic(name) || OWN_TOPICS.iter().any(|prefix| name.starts_with(prefix)) {
        root.note("skipped, since the topic is internal to Kafka or Strimzi");
        return None;
    }
    let first = managed[&(context.cluster_key(), name)].object();
    if first != document.object() {
        root.lose(&format!("skipped, since {first} is for the same topic; compare the two"));
        return None;
    }
    let mut replicas = spec.get("replicas").copy_as(Kind::Topic, "replicas");
    let brokers = cluster.and_then(|cluster| cluster["replicas"].as_i64());
    if let Some(brokers) = brokers.filter(|brokers| replicas.as_i64() > Some(*brokers)) {
        spec.get("replicas")
            .lose(&format!("more than the number of brokers, {brokers}, so the default applies; lower it"));
        replicas = Value::Null;
    }
    let lacks_bucket = cluster.is_some_and(|cluster| cluster["bucket"].is_null());
    let mut config = Map::new();
    for (name, field) in spec.get("config").entries() {
        if name == "remote.storage.enable" && lacks_bucket && (field.peek() == true || field.peek() == "true") {
            field.lose("left out, since the Cluster has no spec.bucket; add both, or make the volumes large enough");
        } else if let Some(value) = setting::convert(name, &field, |value| validate::topic_setting(name, value)) {
            config.insert(name.to_owned(), value);
        }
    }
    let spec = json!({
        "clusterRef": {"name": context.cluster},
        "topicName": (name != document.name).then_some(name),
        "partitions": spec.get("partitions").copy_as(Kind::Topic, "partitions"),
        "replicas": replicas,
        "config": compact(Value::Object(config)),
        "deletionPolicy": "Retain",
    });
    Some(metadata::resource(context, Kind::Topic, &document.name, spec))
}
