// SPDX-License-Identifier: Apache-2.0
//! Converts the fields that describe the workers of a `KafkaConnect` or `KafkaMirrorMaker2`.

use odradek_crds::Kind;
use odradek_plan::connect::config::is_reserved;
use serde_json::{Map, Value, json};

use super::references::{self, References};
use super::{differences, plugins};
use crate::resource::compact;
use crate::strimzi::context::Context;
use crate::strimzi::field::Field;
use crate::strimzi::template;
use crate::{Severity, schema};

/// Strimzi's number of workers if `v1beta2` names none.
const DEFAULT_REPLICAS: i64 = 3;
/// Prefixes of the worker settings that Strimzi drops, but that a Connect would pass on.
const IGNORED_BY_STRIMZI: [&str; 4] =
    ["consumer.interceptor.classes", "producer.interceptor.classes", "prometheus.metrics.reporter.", "security."];

/// `spec` of the Connect, without its cluster, rules and Secrets. `connection` has the workers' settings.
pub(super) fn convert(context: &Context<'_>, connection: &Field<'_>, references: &mut References<'_>) -> Value {
    let (spec, given) = (context.spec(), connection.get("config"));
    let is_mirror = context.document.kind == "KafkaMirrorMaker2";
    // `v1` has fields for the names, and `v1beta2` settings with defaults.
    let name = |field: &str, setting: &str, suffix: &str| {
        let named = connection.get(field).text().or(given.get(setting).text()).map(str::to_owned);
        named.unwrap_or_else(|| format!("{}-cluster{suffix}", if is_mirror { "mirrormaker2" } else { "connect" }))
    };
    let mut new = json!({
        "replicas": spec.get("replicas").copy_as(Kind::Connect, "replicas").as_i64().unwrap_or(DEFAULT_REPLICAS),
        "groupId": name("groupId", "group.id", ""),
        "topics": {
            "configs": name("configStorageTopic", "config.storage.topic", "-configs"),
            "offsets": name("offsetStorageTopic", "offset.storage.topic", "-offsets"),
            "status": name("statusStorageTopic", "status.storage.topic", "-status"),
        },
        "plugins": plugins::convert(&spec),
        "resources": compact(spec.get("resources").copy_as(Kind::Connect, "resources")),
        "logging": logging(&spec.get("logging")),
        "template": compact(json!({"pod": pod(context, references)})),
    });
    let mut config = Map::new();
    for part in ["key", "value", "header"].iter().filter(|_| is_mirror) {
        config.insert(format!("{part}.converter"), json!("org.apache.kafka.connect.converters.ByteArrayConverter"));
    }
    for (key, field) in given.entries().into_iter().filter(|(_, field)| !field.unused().is_empty()) {
        if is_reserved(key) {
            field.refuse("not converted, since the operator manages this setting; check whether you need it");
        } else if IGNORED_BY_STRIMZI.iter().any(|prefix| key.starts_with(prefix)) {
            field.note("left out, since Strimzi does not pass it to the workers either");
        } else if let Some(value) = references.setting("workers", key, &field) {
            if key.ends_with("bootstrap.servers") {
                field.lose("still names the old brokers; if a Cluster replaces them, write its address");
            }
            config.insert(key.to_owned(), value);
        }
    }
    differences::resolve_idempotence(&mut config, "producer.", &given);
    for prefix in ["", "consumer."] {
        differences::report_heartbeats(&config, prefix, &given);
    }
    new["config"] = compact(Value::Object(config));
    spec.get("image")
        .lose("Strimzi's images have another layout; list the plugins in spec.plugins, or build on apache/kafka");
    spec.get("version").note("the workers get the operator's default image; spec.image chooses another version");
    spec.get("jvmOptions")
        .lose("the heap may take 60% of the memory limit; set other options in KAFKA_OPTS of template.pod.env");
    spec.report_each(
        "livenessProbe readinessProbe clientRackInitImage",
        Severity::Note,
        "not needed; the operator sets up the pods",
    );
    spec.report_each(
        "metricsConfig jmxOptions",
        Severity::Lost,
        "the workers export no metrics; the operator exports the states of connectors",
    );
    spec.report_each(
        "tracing rack",
        Severity::Lost,
        "a Connect has no such field; check whether the connectors need it",
    );
    new
}

fn logging(given: &Field<'_>) -> Value {
    if given.get("type").text() != Some("inline") {
        given.lose("only inline levels are converted; write spec.logging");
        return Value::Null;
    }
    let (mut root, mut loggers, given) = (Value::Null, Vec::new(), given.get("loggers"));
    for (key, field) in given.entries() {
        let level = json!(field.peek().as_str().map(str::to_lowercase));
        if !schema::accepts(Kind::Connect, "logging.loggers.level", &level) {
            continue;
        }
        // Log4j 2 has the name of a logger in a second property.
        let name = key
            .strip_prefix("log4j.logger.")
            .or_else(|| given.get(&format!("{}.name", key.strip_suffix(".level")?)).text());
        if ["rootLogger.level", "connect.root.logger.level", "log4j.rootLogger"].contains(&key) {
            root = level;
            field.accept();
        } else if name.is_some_and(|name| schema::accepts(Kind::Connect, "logging.loggers.name", &json!(name))) {
            loggers.retain(|other: &Value| other["name"].as_str() != name);
            loggers.push(json!({"name": name, "level": level}));
            field.accept();
        }
    }
    for other in given.unused() {
        other.lose("spec.logging has only the levels error, warn, info, debug and trace of named loggers");
    }
    compact(json!({"level": root, "loggers": compact(json!(loggers))}))
}

fn pod(context: &Context<'_>, references: &References<'_>) -> Value {
    let all = context.spec().get("template");
    let given = all.get("pod");
    let mut pod = template::of_client_pod(&given, Kind::Connect, "template.pod");
    pod["imagePullSecrets"] =
        compact(given.get("imagePullSecrets").copy_as(Kind::Connect, "template.pod.imagePullSecrets"));
    if !pod["imagePullSecrets"].is_null() && context.changes_namespace() {
        given.get("imagePullSecrets").remark(Severity::Note, "create these Secrets in the new namespace too");
    }
    pod["securityContext"] = compact(template::typed_field("securityContext", &given.get("securityContext")));
    let variables = references::variables(&context.spec()).into_iter().filter_map(|variable| {
        let Some((name, (secret, key))) = references::secret_variable(&variable) else {
            variable.lose("not copied, since it may have a secret; see template.pod.env");
            return None;
        };
        let secret = references.locate(secret, key)?;
        let optional = variable.at("valueFrom.secretKeyRef.optional").flag();
        Some(json!({"name": name, "valueFrom": {"secretKeyRef": {"name": secret, "key": key, "optional": optional}}}))
    });
    pod["env"] = compact(variables.collect());
    all.report_each(
        "buildPod buildContainer buildConfig buildServiceAccount",
        Severity::Note,
        "not needed, since no image is built",
    );
    for other in all.unused() {
        other.refuse("a Connect has no such field; check whether the workers need it");
    }
    compact(pod)
}
