// SPDX-License-Identifier: Apache-2.0
//! Converts Strimzi's `Kafka`, `KafkaNodePool`, `KafkaTopic`, `KafkaUser`, `KafkaBridge`, `KafkaRebalance`, and its
//! kinds for Kafka Connect. `docs/guides/convert.md` describes the mapping.
//!
//! The conversion reads the input only through `field::Field`, which reports every field that was not used. If an
//! access restriction cannot be converted, the conversion leaves out the listener or the permission that it restricts.

mod authentication;
mod bootstrap;
mod bridge;
mod brokers;
mod claims;
mod cluster;
mod connect;
mod context;
mod field;
mod input;
mod listener;
mod maintenance;
mod metadata;
mod namespaces;
mod rebalance;
mod secrets;
mod selectors;
mod services;
mod setting;
mod template;
#[cfg(test)]
mod tests;
mod tiered_storage;
mod topic;
mod user;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

pub use context::Options;
pub use input::{File, InputError, MAX_BYTES};

use crate::{Conversion, Severity, validate};
use context::Context;
use field::Document;
use rebalance::Rebalance;
use secrets::{SecretCopy, SecretEntry, SecretSource};

/// Converts the resources in the files.
///
/// # Errors
/// If a file is not valid, the files have none of the converted kinds, a `Kafka` lacks its node pools, or two resources would
/// get the same name.
pub fn convert(files: &[File], options: &Options) -> Result<Conversion, InputError> {
    let mut output = Output::default();
    let documents = input::parse(files, &mut output.conversion)?;
    let of_kind = |kind: &'static str| documents.iter().filter(move |document| document.kind == kind);
    let kafkas: Vec<&Document> = of_kind("Kafka").collect();
    let user_names: BTreeSet<&str> = of_kind("KafkaUser").map(|user| user.name.as_str()).collect();
    let contexts = |kind| -> Vec<Context<'_>> {
        of_kind(kind).filter_map(|document| Context::new(document, &kafkas, &user_names, options)).collect()
    };
    let [clusters, pools, topics, users] = ["Kafka", "KafkaNodePool", "KafkaTopic", "KafkaUser"].map(contexts);
    check_one_cluster([&clusters, &topics, &users].into_iter().flatten(), options)?;

    // The Cluster depends on the Users: those that were super users leave its list.
    let converted_users: Vec<Option<Value>> = users.iter().map(user::convert).collect();
    let bridges: Vec<(&Document, &Document)> =
        of_kind("KafkaBridge").filter_map(|given| Some((given, bridge::find_kafka(given, &kafkas)?))).collect();
    let rebalances: Vec<_> = of_kind("KafkaRebalance").filter_map(|given| Rebalance::read(given, &clusters)).collect();
    let mut specs = BTreeMap::new();
    for context in &clusters {
        let own_pools: Vec<&Context<'_>> = pools.iter().filter(|pool| pool.has_kafka_of(context)).collect();
        let own_users = users.iter().zip(&converted_users).filter(|(user, _)| user.has_kafka_of(context));
        let accepted =
            own_users.filter_map(|(_, user)| user.as_ref()).filter(|user| validate::refusals(user).is_empty());
        let brokers = brokers::Brokers::new(context, &own_pools)?;
        let mut cluster = cluster::convert(context, &brokers, &accepted.map(user::principal).collect())
            .map(|cluster| rebalance::apply_to_cluster(&rebalances, context, cluster));
        for (given, _) in bridges.iter().filter(|(_, kafka)| std::ptr::eq(*kafka, context.document)) {
            bridge::convert(context, given, cluster.as_mut());
        }
        specs.extend(cluster.as_ref().map(|cluster| (context.kafka_key(), cluster["spec"].clone())));
        output.add(context, cluster)?;
    }
    for pool in &pools {
        if pool.kafka.is_none() {
            pool.document.root().lose("not converted, since the input lacks its Kafka resource; add that");
        }
        output.add(pool, None)?;
    }
    let managed = topic::oldest(&topics);
    for context in &topics {
        let topic = topic::convert(context, specs.get(&context.kafka_key()), &managed);
        output.add(context, topic.map(|topic| rebalance::apply_to_topic(&rebalances, context, topic)))?;
    }
    user::note_taken_secrets(&users);
    let rules =
        converted_users.iter().map(|user| user.as_ref().map(|user| user["spec"]["authorization"]["acls"].clone()));
    let accounts = users.iter().zip(rules).filter_map(|(user, rules)| Some((user, rules?))).collect();
    for (context, user) in users.iter().zip(converted_users) {
        if let Some((user, cluster)) = user.as_ref().zip(specs.get(&context.kafka_key())) {
            user::compare_with_cluster(context, &user["spec"], cluster);
        }
        output.add(context, user)?;
    }
    let renamed = [&clusters, &topics, &users].into_iter().flatten().next().map(|context| context.old_cluster);
    let input = connect::Input {
        documents: &documents,
        options,
        kafkas: &kafkas,
        user_names: &user_names,
        users: accounts,
        clusters: &specs,
        renamed,
    };
    for (context, resources) in connect::convert(&input) {
        resources.into_iter().try_for_each(|resource| output.add(&context, Some(resource)))?;
    }
    // Bridges and rebalances remain, and documents without a cluster.
    output.conversion.findings.extend(documents.iter().flat_map(Document::take_findings));
    output.conversion.commands = secrets::commands(&output.copies);
    Ok(output.conversion)
}

/// Refuses one new name for several clusters, which would mix their topics and users.
fn check_one_cluster<'a>(contexts: impl Iterator<Item = &'a Context<'a>>, options: &Options) -> Result<(), InputError> {
    let mut sources = BTreeMap::new();
    for context in contexts {
        let first: &Context<'_> = sources.entry(context.cluster_key()).or_insert(context);
        let namespaces = first.old_cluster_namespace().zip(context.old_cluster_namespace());
        if first.old_cluster != context.old_cluster || namespaces.is_some_and(|(one, other)| one != other) {
            let option = if options.target.cluster.is_some() { "--cluster" } else { "--namespace" };
            return Err(InputError(format!(
                "{} and {} belong to different clusters, which {option} would merge; convert each cluster alone",
                first.document.source, context.document.source
            )));
        }
    }
    Ok(())
}

#[derive(Default)]
struct Output {
    conversion: Conversion,
    /// The source of each new entry of a Secret.
    copies: BTreeMap<SecretEntry, SecretSource>,
    /// The source of each resource, by kind, namespace and name.
    sources: BTreeMap<String, String>,
}

impl Output {
    /// Adds the findings of a document, and its resource.
    fn add(&mut self, context: &Context<'_>, resource: Option<Value>) -> Result<(), InputError> {
        let document = context.document;
        self.conversion.findings.extend(document.take_findings());
        let Some(resource) = resource else { return Ok(()) };
        let id = format!("{}/{:?}/{}", resource["kind"], context.namespace, resource["metadata"]["name"]);
        if let Some(first) = self.sources.insert(id, document.source.clone()) {
            let second = &document.source;
            return Err(InputError(format!(
                "{first} and {second} would get the same name in one namespace; convert them into different namespaces"
            )));
        }
        if resource["kind"] == "Mirror" {
            self.conversion.propose(resource);
            return Ok(());
        }
        let severity =
            if ["Kafka", "KafkaUser"].contains(&document.kind.as_str()) { Severity::Security } else { Severity::Lost };
        if !self.conversion.add(&document.object(), resource, severity) {
            return Ok(());
        }
        for SecretCopy { from, to } in context.copies.take() {
            if self.copies.insert(to.clone(), from.clone()).is_some_and(|other| other != from) {
                return Err(InputError(format!(
                    "{}: Secret {} would be a copy of two Secrets; choose another --cluster, or rename one of them",
                    document.source, to.name
                )));
            }
        }
        Ok(())
    }
}
