// SPDX-License-Identifier: Apache-2.0
//! Converts a `KafkaConnect` with its `KafkaConnector`s, and a `KafkaMirrorMaker2`, to a Connect with its Connectors. This file
//! finds the cluster, the account and the connectors of the workers.

mod connector;
mod differences;
mod mirror;
mod plugins;
mod proposal;
mod references;
mod workers;

use std::collections::{BTreeMap, BTreeSet};

use odradek_crds::{Kind, names as objects};
use serde_json::{Value, json};

use super::context::{CLUSTER_LABEL, Context, Options};
use super::field::{Document, Field};
use super::{bootstrap, metadata};
use crate::{Severity, names};
use references::References;

/// The input, and the results for the other kinds.
pub(super) struct Input<'a> {
    pub(super) documents: &'a [Document],
    pub(super) options: &'a Options,
    pub(super) kafkas: &'a [&'a Document],
    pub(super) user_names: &'a BTreeSet<&'a str>,
    /// Each `KafkaUser` with the rules of its User.
    pub(super) users: Vec<(&'a Context<'a>, Value)>,
    /// `spec` of each Cluster, by [`Context::kafka_key`].
    pub(super) clusters: &'a BTreeMap<Option<String>, Value>,
    /// The cluster of the other kinds, which `--cluster` renames.
    pub(super) renamed: Option<&'a str>,
}

/// The resources of each document.
pub(super) fn convert<'a>(input: &Input<'a>) -> Vec<(Context<'a>, Vec<Value>)> {
    let of_kind = |kind: &'static str| input.documents.iter().filter(move |document| document.kind == kind);
    let mut connectors: Vec<&Document> = of_kind("KafkaConnector").collect();
    let (mut converted, mut renamed) = (Vec::new(), input.renamed);
    for document in of_kind("KafkaConnect").chain(of_kind("KafkaMirrorMaker2")) {
        let is_own = |one: &mut &Document| find_connect(one, input).is_some_and(|found| std::ptr::eq(found, document));
        let own: Vec<&Document> = connectors.extract_if(.., is_own).collect();
        let (spec, is_mirror) = (document.root().get("spec"), document.kind == "KafkaMirrorMaker2");
        let connection = if is_mirror { mirror::target(&spec) } else { spec };
        let Some(context) = find_cluster(document, &connection, input, &mut renamed) else {
            for connector in own {
                connector.root().lose("not converted, since its KafkaConnect is not");
            }
            continue;
        };
        let name = name(&context, input);
        let mut references = References::new(&context, &name);
        references.learn(&connection);
        let mut spec = workers::convert(&context, &connection, &mut references);
        add_access(&context, &connection, input, &mut spec);
        let mut resources = if is_mirror {
            mirror::convert(&context, &connection, &spec["clusterRef"], &mut references)
        } else {
            Vec::new()
        };
        let own = own.into_iter().map(|document| {
            let mut beside = Context::of_client(document, None, "", input.user_names, input.options);
            beside.namespace = context.namespace.or(beside.namespace);
            let resource = connector::convert(&beside, &mut references);
            (beside, vec![resource])
        });
        let own: Vec<_> = own.collect();
        spec["secrets"] = references.secrets();
        let managed = metadata::annotation(&context, "strimzi.io/use-connector-resources");
        if managed.text() != Some("true") && !is_mirror {
            managed.remark(
                Severity::Lost,
                "not true, and other pods cannot use the REST API; write a Connector for each connector",
            );
        }
        resources.insert(0, metadata::resource(&context, Kind::Connect, &name, spec));
        converted.push((context, resources));
        converted.extend(own);
    }
    for document in connectors {
        let label = document.root().at("metadata.labels").get(CLUSTER_LABEL);
        let Some(name) = label.text().map(names::connect_name) else {
            document
                .root()
                .lose(&format!("not converted, since no label {CLUSTER_LABEL} names its KafkaConnect; add the label"));
            continue;
        };
        label.note("the input lacks this KafkaConnect; add it, so that the Connect gets the Secrets of this connector");
        let context = Context::of_client(document, None, "", input.user_names, input.options);
        let resource = connector::convert(&context, &mut References::new(&context, &name));
        converted.push((context, vec![resource]));
    }
    converted
}

fn find_connect<'a>(connector: &Document, input: &Input<'a>) -> Option<&'a Document> {
    let name = connector.root().at("metadata.labels").get(CLUSTER_LABEL).text()?;
    let named = || input.documents.iter().filter(|one| one.name == name && one.kind == "KafkaConnect");
    let beside = named().find(|one| one.namespace == connector.namespace);
    beside.or_else(|| named().find(|one| one.namespace.is_none() || connector.namespace.is_none()))
}

/// `None` after a finding. The workers of another cluster must not move: a mirror would copy its source into itself.
fn find_cluster<'a>(
    document: &'a Document,
    connection: &Field<'a>,
    input: &Input<'a>,
    renamed: &mut Option<&'a str>,
) -> Option<Context<'a>> {
    let host = bootstrap::address(connection.peek()).map(|(host, _)| host);
    let service = host.and_then(bootstrap::service).map(|(name, _)| name);
    let kafka = host.and_then(|host| bootstrap::find_kafka(host, document, input.kafkas));
    let is_namesake = kafka.is_none() && input.kafkas.iter().any(|kafka| Some(kafka.name.as_str()) == service);
    let old_cluster = match input.options.target.cluster {
        _ if is_namesake => None,
        Some(_) => service.or(host).filter(|old| renamed.get_or_insert(old) == old),
        None => service,
    };
    if old_cluster.is_none() {
        document.root().lose(
            "not converted, since the workers' bootstrapServers name no Service of a converted Kafka; if a Cluster replaces \
             these brokers, convert this resource separately with --cluster",
        );
    }
    let mut context = Context::of_client(document, kafka, old_cluster?, input.user_names, input.options);
    // Workers that use the short name of the Service are beside it.
    if host.is_some_and(|host| !host.contains('.')) {
        context.namespace = context.namespace.or_else(|| kafka?.namespace.as_deref());
    }
    Some(context)
}

fn name(context: &Context<'_>, input: &Input<'_>) -> String {
    let document = context.document;
    let is_namesake = |other: &Document| other.kind == "KafkaConnect" && other.name == document.name;
    let is_second = document.kind != "KafkaConnect" && input.documents.iter().any(is_namesake);
    let mut name = names::connect_name(&format!("{}{}", document.name, if is_second { "-mirror" } else { "" }));
    // The operator creates the workers' User.
    while input.user_names.contains(objects::connect(&name).as_str()) {
        name = names::connect_name(&format!("{name}-workers"));
    }
    let field = document.root().at("metadata.name");
    if name != document.name {
        field.note(&format!(
            "written as {name}, since the name is not valid for a Connect, or another resource needs it"
        ));
    } else if document.kind == "KafkaConnect" && !context.changes_namespace() {
        field.note(
            "Strimzi's pods and Service have the same names as the new ones; to run beside them, use --namespace",
        );
    }
    name
}

/// Adds `clusterRef`, `listener` and `acls`.
fn add_access(context: &Context<'_>, connection: &Field<'_>, input: &Input<'_>, spec: &mut Value) {
    let (servers, address) = (connection.get("bootstrapServers"), bootstrap::address(connection.peek()));
    servers.accept();
    let namespace = context.kafka.and_then(|kafka| kafka.namespace.as_deref());
    let namespace = namespace.or_else(|| bootstrap::service(address?.0)?.1);
    let other = namespace.filter(|_| input.options.target.namespace.is_none() && namespace != context.namespace);
    spec["clusterRef"] = json!({"name": context.cluster, "namespace": other});
    if other.is_some() {
        servers.lose(
            "a Cluster serves other namespaces only by its spec.access; add the workers' namespace, topics and groups",
        );
    }
    let listeners = input.clusters.get(&context.kafka_key()).and_then(|cluster| cluster["listeners"].as_array());
    let listener = listeners.into_iter().flatten().find(|one| address.is_some_and(|(_, port)| one["port"] == port));
    if let Some(listener) = listener.filter(|one| one["type"] == "internal" && one["authentication"]["type"] != "oauth")
    {
        spec["listener"] = listener["name"].clone();
        if !listener["networkPolicyPeers"].is_null() {
            servers.lose(&format!(
                "this listener has networkPolicyPeers; add the pods with the label {}",
                objects::CONNECT_LABEL
            ));
        }
    }
    connection.get("tls").note("not needed; the workers trust the CA of the Cluster");
    let authentication = connection.get("authentication");
    let given = authentication.peek();
    let prefix = context.kafka_spec()["entityOperator"]["userOperator"]["secretPrefix"].as_str().unwrap_or_default();
    let name =
        given["username"].as_str().or_else(|| given["certificateAndKey"]["secretName"].as_str()?.strip_prefix(prefix));
    let account = input.users.iter().find(|(user, _)| {
        Some(user.document.name.as_str()) == name
            && (user.old_cluster, user.kafka_key()) == (context.old_cluster, context.kafka_key())
    });
    if let Some((user, rules)) = account {
        spec["acls"] = rules.clone();
        authentication
            .note(&format!("the workers get a User of their own, with the rules of {}", user.document.object()));
        if user.spec().peek()["quotas"].is_object() {
            authentication.lose("a Connect has no quotas, unlike its KafkaUser; check whether the workers need them");
        }
    } else if authentication.exists() || context.kafka_spec()["kafka"]["authorization"].is_object() {
        authentication.accept();
        let message =
            "names no KafkaUser of the input, so the connectors have no permissions; add that, or write spec.acls";
        authentication.remark(Severity::Lost, message);
    }
}
