// SPDX-License-Identifier: Apache-2.0
//! Finds the settings whose unchanged text would mean something else on the new workers. These run Apache Kafka's image
//! of version 4, have other defaults than Strimzi's workers, and may be in another namespace.

use serde_json::{Map, Value, json};

use crate::strimzi::bootstrap;
use crate::strimzi::field::Field;
use crate::{Severity, names};

const OLD_IDENTITY_POLICY: &str = "io.strimzi.kafka.connect.mirror.IdentityReplicationPolicy";
pub(super) const IDENTITY_POLICY: &str = "org.apache.kafka.connect.mirror.IdentityReplicationPolicy";
/// Packages of the libraries that Strimzi adds to Kafka in its images.
const STRIMZI_PACKAGES: [&str; 4] = ["io.strimzi.", "io.opentelemetry.", "io.opentracing.", "io.jaegertracing."];
/// Classes that Kafka 4.0 has removed.
const REMOVED_CLASSES: [&str; 3] = [
    "org.apache.kafka.clients.producer.internals.DefaultPartitioner",
    "org.apache.kafka.clients.producer.UniformStickyPartitioner",
    "org.apache.kafka.common.security.oauthbearer.secured.OAuthBearerLoginCallbackHandler",
];
/// Where Strimzi mounts volumes and writes its key stores and configuration.
const STRIMZI_PATHS: [&str; 4] = ["/opt/kafka/", "/mnt/", "/tmp/kafka/", "/tmp/strimzi-"];
/// Endings of the names of settings that hold network addresses.
const ADDRESS_SUFFIXES: [&str; 10] =
    ["host", "hosts", "hostname", "url", "urls", "uri", "endpoint", "servers", "brokers", "connection.string"];

/// Kafka's replacement for a class of Strimzi, after a note.
pub(super) fn replace_class(text: &str, given: &Field<'_>) -> Option<&'static str> {
    (text.trim() == OLD_IDENTITY_POLICY).then(|| {
        given.note("written as Kafka's class of the same name, since the workers' image lacks Strimzi's classes");
        IDENTITY_POLICY
    })
}

/// The parts of a list, a URL or a JAAS entry.
fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|character: char| character.is_whitespace() || ",;=:\"'".contains(character))
}

pub(super) fn report_classes(text: &str, given: &Field<'_>) {
    // Topics can be named like packages, but rarely contain capital letters.
    let mut classes = words(text).filter(|word| word.contains(char::is_uppercase));
    if classes.any(|class| STRIMZI_PACKAGES.iter().any(|package| class.starts_with(package))) {
        given.refuse(
            "names a class of Strimzi's image, which the workers lack; remove it, or add its jar to spec.image",
        );
    }
    if words(text).any(|word| REMOVED_CLASSES.contains(&word)) {
        given.refuse("names a class that Kafka 4 has removed; see Kafka's upgrade notes");
    }
}

/// `text` is the value after the paths into mounted Secrets have been converted.
pub(super) fn report_paths(text: &str, given: &Field<'_>) {
    let mut paths = words(text).map(|word| word.strip_prefix("//").unwrap_or(word));
    if paths.any(|path| STRIMZI_PATHS.iter().any(|prefix| path.starts_with(prefix))) {
        given.lose(
            "seems to name a file of Strimzi's pods, which the workers lack; put it into a Secret of spec.secrets, and \
             write /secrets/NAME/KEY",
        );
    }
}

pub(super) fn report_addresses(name: &str, text: &str, changes_namespace: bool, given: &Field<'_>) {
    let name = name.to_ascii_lowercase();
    // The callers report `bootstrap.servers`, whatever its value is.
    if name.ends_with("bootstrap.servers") || !ADDRESS_SUFFIXES.iter().any(|suffix| name.ends_with(suffix)) {
        return;
    }
    let hosts = || text.split(',').filter_map(host);
    if hosts().any(|host| bootstrap::service(host).is_some()) {
        given.lose("still names brokers of Strimzi; if a Cluster replaces them, write its address");
    } else if changes_namespace && hosts().any(|host| names::is_namespace(host) && host != "localhost") {
        given.lose("seems to name a Service of the old namespace; add that namespace to the host");
    }
}

/// The host of a URL or of `HOST:PORT`. `None` for a bucket or a boolean.
fn host(address: &str) -> Option<&str> {
    let address = address.trim();
    let (scheme, rest) = address.split_once("//").unwrap_or(("", address));
    let host = rest.split(['/', '?', ';']).next()?.rsplit('@').next()?.split(':').next()?;
    (!["s3:", "s3a:", "gs:"].contains(&scheme) && !["true", "false"].contains(&host)).then_some(host)
}

/// Kafka 4 ignores the former names of filters (KIP-629), so a connector would pass on the topics or fields that they exclude.
/// `given` is the source of `config`.
pub(super) fn rename_filters(config: &mut Map<String, Value>, is_mirror: bool, given: &Field<'_>) {
    for (key, field) in given.entries() {
        let (prefix, new) = match key.rsplit_once('.') {
            Some((prefix, "blacklist")) => (prefix, format!("{prefix}.exclude")),
            Some((prefix, "whitelist")) => (prefix, format!("{prefix}.include")),
            _ => continue,
        };
        let class = config.get(&format!("{prefix}.type")).and_then(Value::as_str).unwrap_or_default();
        let is_renamed = class.trim().starts_with("org.apache.kafka.connect.transforms.ReplaceField")
            || (is_mirror && ["topics.blacklist", "groups.blacklist", "config.properties.blacklist"].contains(&key));
        // If both names are set, the new one has always taken precedence.
        if is_renamed
            && !config.contains_key(&new)
            && let Some(value) = config.remove(key)
        {
            field.note(&format!("written as {new}, since Kafka 4 ignores the old name"));
            config.insert(new, value);
        }
    }
}

/// The operator enables idempotence by default, and a producer then fails to start with a setting that rules it out.
/// `prefix` begins the names of the producer's settings.
pub(super) fn resolve_idempotence(config: &mut Map<String, Value>, prefix: &str, given: &Field<'_>) {
    let switch = format!("{prefix}enable.idempotence");
    for (name, conflicts) in
        [("acks", 0..=1), ("retries", 0..=0), ("max.in.flight.requests.per.connection", 6..=i64::MAX)]
    {
        let key = format!("{prefix}{name}");
        let number = config.get(&key).and_then(|value| value.as_i64().or_else(|| value.as_str()?.trim().parse().ok()));
        if number.is_some_and(|number| conflicts.contains(&number)) && !config.contains_key(&switch) {
            let message =
                format!("rules out idempotence, which the workers enable by default, so {switch} is set to false");
            given.get(&key).remark(Severity::Note, &message);
            config.insert(switch.clone(), json!(false));
        }
    }
}

/// A client fails to start, or keeps losing its session, if its heartbeats are too rare for the operator's short sessions.
/// `prefix` begins the names of the client's settings.
pub(super) fn report_heartbeats(config: &Map<String, Value>, prefix: &str, given: &Field<'_>) {
    let (heartbeat, session) = (format!("{prefix}heartbeat.interval.ms"), format!("{prefix}session.timeout.ms"));
    if config.contains_key(&heartbeat) && !config.contains_key(&session) {
        let message = format!("the workers have shorter sessions than Kafka by default; set {session} too");
        given.get(&heartbeat).remark(Severity::Lost, &message);
    }
}
