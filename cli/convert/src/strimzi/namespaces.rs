// SPDX-License-Identifier: Apache-2.0
//! Fills in missing namespaces. Some input documents may name no namespace, because they get it from Argo CD, Kustomize
//! or `kubectl -n` when they are applied.

use std::collections::BTreeSet;

use super::field::Document;
use crate::{Severity, names};

/// Gives each `Kafka` without a namespace that of its pools, topics and users, and the reverse, if only one is possible.
pub(super) fn complete(documents: &mut [Document]) {
    let (mut kafkas, members): (Vec<_>, Vec<_>) = documents.iter_mut().partition(|document| document.kind == "Kafka");
    let has_kafka = |member: &Document| {
        kafkas.iter().any(|kafka| is_member(kafka, member) && expected(kafka, member) == member.namespace.as_deref())
    };
    let unassigned: Vec<&Document> =
        members.iter().map(|member| &**member).filter(|member| !has_kafka(member)).collect();
    for kafka in kafkas.iter_mut().filter(|kafka| kafka.namespace.is_none()) {
        let beside = unassigned.iter().filter(|member| is_member(kafka, member) && watched(kafka, member).is_none());
        let mut named: BTreeSet<String> = beside.filter_map(|member| member.namespace.clone()).collect();
        if named.len() > 1 {
            let message = "missing, and the resources of this Kafka name several; the Cluster serves only those in its \
                own namespace, so add that";
            kafka.root().at("metadata.namespace").remark(Severity::Lost, message);
        } else {
            kafka.namespace = named.pop_first();
        }
    }
    for member in members.into_iter().filter(|member| member.namespace.is_none()) {
        let own: Vec<_> = kafkas.iter().filter(|kafka| is_member(kafka, member)).collect();
        // Of several with one name, the Kafka that names no namespace either gets the same one.
        let unnamed = own.iter().find(|kafka| kafka.root().peek()["metadata"]["namespace"].is_null());
        if let Some(kafka) = unnamed.or_else(|| own.first().filter(|_| own.len() == 1)) {
            member.namespace = expected(kafka, member).map(str::to_owned);
        }
    }
}

fn is_member(kafka: &Document, member: &Document) -> bool {
    // Strimzi ignores this label of a bridge, which may be in any namespace. That of a connector names its workers.
    ["KafkaNodePool", "KafkaTopic", "KafkaUser"].contains(&member.kind.as_str())
        && member.root().peek()["metadata"]["labels"]["strimzi.io/cluster"] == kafka.name
}

/// The namespace in which Strimzi looks for resources with the kind of `member`.
fn expected<'a>(kafka: &'a Document, member: &Document) -> Option<&'a str> {
    watched(kafka, member).or(kafka.namespace.as_deref())
}

/// `watchedNamespace` of the operator for the kind of `member`. It is checked, since it becomes a part of shell commands.
pub(super) fn watched<'a>(kafka: &'a Document, member: &Document) -> Option<&'a str> {
    let operator = match member.kind.as_str() {
        "KafkaTopic" => "topicOperator",
        "KafkaUser" => "userOperator",
        _ => return None,
    };
    let namespace = kafka.root().peek()["spec"]["entityOperator"][operator]["watchedNamespace"].as_str();
    namespace.filter(|namespace| names::is_namespace(namespace))
}
