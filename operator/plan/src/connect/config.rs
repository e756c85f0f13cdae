// SPDX-License-Identifier: Apache-2.0
//! Renders the configuration of a worker and of its logging. The configuration refers to files for all credentials
//! instead of containing them.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use kube_core::ResourceExt;
use odradek_crds::{Connect, names};

use super::certificates::{KEY_STORE, PASSWORD};
use crate::client_pod::files::SECRETS_FOLDER;
use crate::cluster::client_access::{ClientListener, ListenerAuthentication};
use crate::cluster::settings::text;
use crate::user::client_files::{BOOTSTRAP_SERVERS, CA, CERTIFICATE, JAAS_CONFIG, KEY};

/// Each downloaded plugin is a folder in this one.
pub(super) const PLUGINS_FOLDER: &str = "/plugins";
/// The kubelet copies this file of an ended container into the status of its pod.
pub(super) const TERMINATION_LOG: &str = "/dev/termination-log";

/// The worker's own clients have no prefix. Those of connectors inherit nothing from them (`Worker`).
const CLIENT_PREFIXES: [&str; 4] = ["", "producer.", "consumer.", "admin."];
/// In the order of [`Connect::topic_names`].
const TOPIC_SETTINGS: [&str; 3] = ["config.storage.topic", "offset.storage.topic", "status.storage.topic"];

/// The settings that `spec.config` may replace.
const DEFAULTS: [(&str, &str); 10] = [
    ("key.converter", "org.apache.kafka.connect.json.JsonConverter"),
    ("value.converter", "org.apache.kafka.connect.json.JsonConverter"),
    ("config.storage.replication.factor", "-1"),
    ("offset.storage.replication.factor", "-1"),
    ("status.storage.replication.factor", "-1"),
    // Kafka's 60 s repeat more records after a crash.
    ("offset.flush.interval.ms", "10000"),
    // Connect turns it off, and then a retry can write a record twice.
    ("producer.enable.idempotence", "true"),
    // Kafka's default stops the tasks of a restarted worker for 5 min (`IncrementalCooperativeAssignor`).
    ("scheduled.rebalance.max.delay.ms", "0"),
    // The others take over from a killed worker after a session and a heartbeat: 8 s. Brokers accept no shorter session by default.
    ("session.timeout.ms", "6000"),
    ("heartbeat.interval.ms", "2000"),
];

/// Whether the operator owns this worker setting: addresses, security and names.
pub fn is_reserved(key: &str) -> bool {
    alternative(key).is_some()
}

/// The next step for a user that has set a reserved setting.
pub(super) fn alternative(key: &str) -> Option<&'static str> {
    let begins = |key: &str, prefixes: &[&str]| prefixes.iter().any(|prefix| key.starts_with(prefix));
    let mut of_clients = CLIENT_PREFIXES.iter().filter_map(|prefix| key.strip_prefix(prefix));
    if of_clients.any(|key| begins(key, &["bootstrap.", "security.protocol", "sasl.", "ssl."])) {
        Some("remove it, and use spec.clusterRef and spec.listener")
    } else if key == "group.id" {
        Some("remove it, and use spec.groupId")
    } else if TOPIC_SETTINGS.contains(&key) {
        Some("remove it, and use spec.topics")
    } else if key == "plugin.path" {
        Some("remove it, and use spec.plugins or spec.image")
    } else if key.starts_with("config.providers") {
        Some("remove it, and use spec.secrets")
    } else {
        begins(key, &["listeners", "admin.listeners", "rest."]).then_some("remove it")
    }
}

fn reference(secret: &str, file: &str) -> String {
    format!("${{secret:{SECRETS_FOLDER}/{secret}:{file}}}")
}

/// The settings with which a client in a worker reaches the brokers.
pub(super) fn client_settings(connect: &Connect, listener: &ClientListener) -> BTreeMap<String, String> {
    let file = |name| reference(&names::connect(&connect.name_any()), name);
    let mut settings = vec![
        ("bootstrap.servers", file(BOOTSTRAP_SERVERS)),
        ("security.protocol", listener.security_protocol().into()),
    ];
    if let Some(mechanism) = listener.mechanism() {
        settings.extend([("sasl.mechanism", mechanism.into()), ("sasl.jaas.config", file(JAAS_CONFIG))]);
    }
    if listener.ca.is_some() {
        settings.extend([("ssl.truststore.type", "PEM".into()), ("ssl.truststore.certificates", file(CA))]);
    }
    if listener.authentication == ListenerAuthentication::Certificate {
        settings.extend([
            ("ssl.keystore.type", "PEM".into()),
            ("ssl.keystore.certificate.chain", file(CERTIFICATE)),
            ("ssl.keystore.key", file(KEY)),
        ]);
    }
    settings.into_iter().map(|(key, value)| (key.to_owned(), value)).collect()
}

/// The worker's properties file.
pub(super) fn worker(connect: &Connect, listener: &ClientListener) -> String {
    let (spec, name) = (&connect.spec, connect.name_any());
    let mut settings = BTreeMap::new();
    let mut set = |key: &str, value: &str| drop(settings.insert(key.to_owned(), value.to_owned()));
    for (key, value) in DEFAULTS {
        set(key, value);
    }
    // The sink tasks of a killed worker would keep their partitions for 45 s. Consumers of KIP-848 refuse the setting.
    if !spec.config.contains_key("consumer.group.protocol") {
        set("consumer.session.timeout.ms", "9000");
    }
    for (key, value) in &spec.config {
        set(key, &text(value).unwrap_or_default());
    }
    set("group.id", &connect.group_id());
    for (key, topic) in TOPIC_SETTINGS.into_iter().zip(connect.topic_names()) {
        set(key, &topic);
    }
    for (key, value) in client_settings(connect, listener) {
        for prefix in CLIENT_PREFIXES {
            set(&format!("{prefix}{key}"), &value);
        }
    }
    // The image apache/kafka lacks the second folder, for which a worker logs an error.
    set("plugin.path", &format!("{PLUGINS_FOLDER}{}", if spec.image.is_some() { ",/opt/kafka/plugins" } else { "" }));
    set("config.providers", "secret,env");
    set("config.providers.secret.class", "org.apache.kafka.common.config.provider.DirectoryConfigProvider");
    set("config.providers.secret.param.allowed.paths", SECRETS_FOLDER);
    set("config.providers.env.class", "org.apache.kafka.common.config.provider.EnvVarConfigProvider");
    set("config.providers.env.param.allowlist.pattern", "POD_NAME");

    let (port, secret) = (names::CONNECT_PORT, names::connect_rest_secret(&name));
    set("listeners", &format!("https://:{port},http://127.0.0.1:{}", names::CONNECT_LOCAL_PORT));
    set("listeners.https.ssl.client.auth", "required");
    for store in ["listeners.https.ssl.keystore", "listeners.https.ssl.truststore"] {
        set(&format!("{store}.type"), "PKCS12");
        set(&format!("{store}.location"), &format!("{SECRETS_FOLDER}/{secret}/{KEY_STORE}"));
        set(&format!("{store}.password"), &reference(&secret, PASSWORD));
    }
    let host = names::connect_worker_host(&name, &connect.namespace().unwrap_or_default(), "${env:POD_NAME}");
    set("rest.advertised.listener", "https");
    set("rest.advertised.host.name", &host);
    set("rest.advertised.port", &port.to_string());
    settings.iter().flat_map(|(key, value)| [escaped(key), "=".into(), escaped(value), "\n".into()]).collect()
}

/// Java reads a properties file as ISO 8859-1, and drops the spaces at the start of a value.
fn escaped(text: &str) -> String {
    let mut escaped = String::new();
    for unit in text.encode_utf16() {
        match u8::try_from(unit) {
            Ok(b'\\') => escaped.push_str("\\\\"),
            Ok(byte) if byte.is_ascii_graphic() || byte == b' ' && !escaped.is_empty() => escaped.push(byte.into()),
            _ => write!(escaped, "\\u{unit:04x}").expect("a String accepts all writes"),
        }
    }
    escaped
}

/// The properties file of Log4j 2. The error that ends a worker also goes to its termination message, without the stack.
pub(super) fn logging(connect: &Connect) -> String {
    let logging = connect.spec.logging.clone().unwrap_or_default();
    let mut lines = vec![
        "appender.out.type=Console".to_owned(),
        "appender.out.name=out".into(),
        "appender.out.layout.type=PatternLayout".into(),
        "appender.out.layout.pattern=%d{ISO8601} %p %X{connector.context}%m (%c)%n".into(),
        "rootLogger.appenderRef.out.ref=out".into(),
        format!("rootLogger.level={}", logging.level.unwrap_or_default().as_str()),
    ];
    for (index, logger) in logging.loggers.iter().enumerate() {
        lines.push(format!("logger.{index}.name={}", logger.name));
        lines.push(format!("logger.{index}.level={}", logger.level.as_str()));
    }
    // The error may quote a setting, and no value of a Secret may reach the status of a pod.
    if !connect.spec.config.values().filter_map(text).any(|value| value.contains("${")) {
        lines.extend([
            "appender.end.type=File".into(),
            "appender.end.name=end".into(),
            format!("appender.end.fileName={TERMINATION_LOG}"),
            "appender.end.filter.fatal.type=RegexFilter".into(),
            // The messages of `AbstractConnectCli` and `DistributedHerder`.
            "appender.end.filter.fatal.regex=(Stopping due to error|Failed to start Connect|Uncaught exception in herder).*".into(),
            "appender.end.filter.fatal.onMatch=ACCEPT".into(),
            "appender.end.filter.fatal.onMismatch=DENY".into(),
            "appender.end.layout.type=PatternLayout".into(),
            "appender.end.layout.alwaysWriteExceptions=false".into(),
            r"appender.end.layout.pattern=%replace{%ex}{\n\t.*}{}".into(),
            "rootLogger.appenderRef.end.ref=end".into(),
            "rootLogger.appenderRef.end.level=error".into(),
        ]);
    }
    lines.join("\n") + "\n"
}
