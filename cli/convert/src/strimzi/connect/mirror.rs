// SPDX-License-Identifier: Apache-2.0
//! Converts the mirrors of a `KafkaMirrorMaker2` to Connectors, in the form of `manifests/connect/mirror-maker.yaml`.

use odradek_crds::Kind;
use odradek_plan::connect::config::is_reserved;
use serde_json::{Map, Value, json};

use super::connector;
use super::proposal::{self, Connectors};
use super::references::References;
use crate::strimzi::context::Context;
use crate::strimzi::field::Field;
use crate::{Severity, names, resource};

/// Field of a mirror, class, and end of the Connector's name.
const CONNECTORS: [(&str, &str, &str); 3] = [
    ("sourceConnector", "MirrorSourceConnector", "records"),
    ("checkpointConnector", "MirrorCheckpointConnector", "groups"),
    ("heartbeatConnector", "MirrorHeartbeatConnector", "heartbeats"),
];
/// Field of a mirror, and setting. Later ones take precedence.
const PATTERNS: [(&str, &str); 6] = [
    ("topicsPattern", "topics"),
    ("topicsBlacklistPattern", "topics.exclude"),
    ("topicsExcludePattern", "topics.exclude"),
    ("groupsPattern", "groups"),
    ("groupsBlacklistPattern", "groups.exclude"),
    ("groupsExcludePattern", "groups.exclude"),
];

/// The cluster of the workers.
pub(super) fn target<'a>(spec: &Field<'a>) -> Field<'a> {
    cluster(spec, spec.get("target"), &spec.get("connectCluster"))
}

/// `v1` has a cluster in place, and `v1beta2` its alias in `spec.clusters`.
fn cluster<'a>(spec: &Field<'a>, in_place: Field<'a>, alias: &Field<'_>) -> Field<'a> {
    let Some(alias) = alias.text().filter(|_| !in_place.exists()) else { return in_place };
    spec.get("clusters").items().into_iter().find(|one| one.peek()["alias"] == alias).unwrap_or(in_place)
}

/// Returns the Connectors, and the Mirrors that are proposed in their place. `cluster_ref` is the Connect's `spec.clusterRef`.
pub(super) fn convert(
    context: &Context<'_>,
    target: &Field<'_>,
    cluster_ref: &Value,
    references: &mut References<'_>,
) -> Vec<Value> {
    let (spec, to) = (context.spec(), target.get("alias").text());
    let (mut resources, mut sources) = (Vec::new(), Vec::new());
    for mirror in spec.get("mirrors").items() {
        let source = cluster(&spec, mirror.get("source"), &mirror.get("sourceCluster"));
        let from = source.peek()["alias"].as_str().filter(|from| !sources.contains(from));
        let Some((from, to)) = from.zip(to).filter(|_| mirror.get("targetCluster").text().or(to) == to) else {
            mirror.lose("left out: a mirror needs a source of its own, and the workers' cluster as its target; write Connectors");
            continue;
        };
        sources.push(from);
        let of_source = client_settings(context, &source, references).into_iter();
        let mut settings: Map<_, _> = of_source.map(|(key, value)| (format!("source.cluster.{key}"), value)).collect();
        // Strimzi gives the workers' settings to the connectors' clients too.
        let is_for_clients = |key: &str| !is_reserved(key) && !key.contains(".storage.") && !key.contains(".converter");
        for (key, field) in target.get("config").entries().into_iter().filter(|(key, _)| is_for_clients(key)) {
            settings.extend(
                references.setting("workers", key, &field).map(|value| (format!("target.cluster.{key}"), value)),
            );
        }
        settings.insert("target.cluster.alias".to_owned(), json!(to));
        for (field, key) in PATTERNS {
            settings.extend(mirror.get(field).text().map(|pattern| (key.to_owned(), json!(pattern))));
        }
        let mut configs = json!({});
        for (field, class, suffix) in CONNECTORS.into_iter().filter(|(field, ..)| mirror.get(field).peek().is_object())
        {
            let name = names::resource_name(&format!("{}-{from}-{suffix}", references.connect));
            let mut new = connector::shared_fields(&name, &mirror.get(field), references);
            // Offsets belong to this name.
            new["connectorName"] = json!(format!("{from}->{to}.{class}"));
            new["class"] = json!(format!("org.apache.kafka.connect.mirror.{class}"));
            new["clientPrefixes"] = json!(["target.cluster."]);
            for (key, value) in &settings {
                // Strimzi's versions disagree on which value takes precedence.
                if new["config"].get(key).is_some_and(|own| own != value) {
                    let message = "replaced by the value from the mirror or its cluster; check which one you need";
                    mirror.get(field).get("config").get(key).remark(Severity::Lost, message);
                }
                new["config"][key] = value.clone();
            }
            configs[suffix] = new["config"].clone();
            resources.push(resource::new(Kind::Connector, &name, context.namespace, new));
        }
        // The name of a Mirror is also a label, so it needs a short one, as a Cluster does.
        let name = &names::cluster_name(&format!("{}-{from}", references.connect));
        let connectors = Connectors { name, cluster_ref, records: &configs["records"], groups: &configs["groups"] };
        resources.extend(proposal::propose(context, &mirror, &connectors));
    }
    for unused in spec.get("clusters").items().iter().filter(|one| one.unused().iter().any(|part| part.is_same(one))) {
        unused.note("not needed, since no converted mirror uses it");
    }
    resources
}

/// The settings of a source, without their prefix. The protocol never lacks a protection that the source asks for.
fn client_settings(context: &Context<'_>, source: &Field<'_>, references: &mut References<'_>) -> Map<String, Value> {
    let (alias, tls, authentication) =
        (source.get("alias").text().unwrap_or_default(), source.get("tls"), source.get("authentication"));
    let has_sasl =
        authentication.exists() && authentication.peek()["type"] != "tls" && authentication.peek()["sasl"] != false;
    let protocol = format!("{}{}", if has_sasl { "SASL_" } else { "" }, if tls.exists() { "SSL" } else { "PLAINTEXT" });
    let mut settings = vec![("alias", alias.to_owned()), ("security.protocol", protocol)];
    settings.push(("bootstrap.servers", servers(context, &source.get("bootstrapServers"))));
    let trusted: Vec<String> =
        tls.get("trustedCertificates").items().iter().filter_map(|one| trust(one, references)).collect();
    if !trusted.is_empty() {
        settings
            .extend([("ssl.truststore.type", "PEM".to_owned()), ("ssl.truststore.certificates", trusted.join("\n"))]);
    }
    match login(&authentication, references) {
        Some(login) => settings.extend(login),
        None => authentication
            .refuse("only passwords and certificates are converted; write source.cluster.sasl.* in the Connectors"),
    }
    let mut settings: Map<_, _> = settings.into_iter().map(|(key, value)| (key.to_owned(), json!(value))).collect();
    for (key, field) in source.get("config").entries() {
        settings.extend(references.setting(alias, key, &field).map(|value| (key.to_owned(), value)));
    }
    settings
}

/// The short name of a Service is only known in its own namespace.
fn servers(context: &Context<'_>, given: &Field<'_>) -> String {
    let qualify = |server: &str| {
        let short = server.split_once(':').filter(|(host, _)| context.changes_namespace() && names::is_namespace(host));
        match (short, &context.document.namespace) {
            (Some((host, port)), Some(namespace)) => return format!("{host}.{namespace}.svc:{port}"),
            (Some(_), None) => {
                given.remark(Severity::Lost, "names a Service of the old namespace; add that to the host");
            }
            (None, _) => {}
        }
        server.to_owned()
    };
    given.text().unwrap_or_default().split(',').map(str::trim).map(qualify).collect::<Vec<_>>().join(",")
}

fn trust(given: &Field<'_>, references: &mut References<'_>) -> Option<String> {
    let (secret, pattern) = (given.get("secretName").text().unwrap_or_default(), given.get("pattern"));
    let key = given.get("certificate").text().or_else(|| {
        pattern.note("written as the key ca.crt; add other keys to source.cluster.ssl.truststore.certificates");
        pattern.exists().then_some("ca.crt")
    });
    let reference = key.and_then(|key| references.entry(secret, key));
    if reference.is_none() {
        given.refuse("left out, since it names no entry of a Secret; correct it");
    }
    reference
}

fn login(given: &Field<'_>, references: &mut References<'_>) -> Option<Vec<(&'static str, String)>> {
    let mut entry = |field: &str, key: &str| {
        references.entry(given.get(field).get("secretName").text()?, given.get(field).get(key).text()?)
    };
    let type_ = given.get("type").text()?;
    let module = match type_ {
        "tls" => {
            return Some(vec![
                ("ssl.keystore.type", "PEM".to_owned()),
                ("ssl.keystore.certificate.chain", entry("certificateAndKey", "certificate")?),
                ("ssl.keystore.key", entry("certificateAndKey", "key")?),
            ]);
        }
        "plain" => "plain.PlainLoginModule",
        "scram-sha-256" | "scram-sha-512" => "scram.ScramLoginModule",
        _ => return None,
    };
    let (user, password) = (json!(given.get("username").text()?), entry("passwordSecret", "password")?);
    let jaas = format!("org.apache.kafka.common.security.{module} required username={user} password=\"{password}\";");
    Some(vec![("sasl.mechanism", type_.to_uppercase()), ("sasl.jaas.config", jaas)])
}
