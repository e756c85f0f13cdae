// SPDX-License-Identifier: Apache-2.0
//! Converts a `KafkaConnector`, and the same fields of a connector of MirrorMaker.

use odradek_crds::{Kind, names};
use odradek_plan::connector::settings::controlled_by;
use serde_json::{Map, Value, json};

use super::differences;
use super::references::References;
use crate::Severity;
use crate::strimzi::context::Context;
use crate::strimzi::field::Field;
use crate::strimzi::metadata;

const SINK_GROUP: &str = "consumer.override.group.id";

pub(super) fn convert(context: &Context<'_>, references: &mut References<'_>) -> Value {
    let (name, given) = (&context.document.name, context.spec());
    let mut spec = shared_fields(name, &given, references);
    let class = given.get("class").text().or_else(|| given.peek()["config"]["connector.class"].as_str());
    spec["class"] = json!(class);
    // Each sink has one of these settings. The few sources that have them ignore the group.
    let config = &mut spec["config"];
    if ["topics", "topics.regex"].iter().any(|key| config.get(key).is_some()) && config.get(SINK_GROUP).is_none() {
        config[SINK_GROUP] = json!(format!("connect-{name}"));
    }
    metadata::resource(context, Kind::Connector, name, spec)
}

/// `spec` of the Connector with this name, without its class.
pub(super) fn shared_fields(name: &str, given: &Field<'_>, references: &mut References<'_>) -> Value {
    let mut tasks = given.get("tasksMax").copy_as(Kind::Connector, "tasksMax").as_i64();
    let mut version = given.get("version").text();
    let mut config = Map::new();
    for (key, field) in given.get("config").entries() {
        match (key, controlled_by(key)) {
            ("tasks.max", _) if tasks.is_none() => {
                tasks = field.integer().or_else(|| field.peek().as_str()?.parse().ok().inspect(|_| field.accept()));
            }
            ("connector.plugin.version", _) if version.is_none() => version = field.text(),
            (_, Some(source)) => field.note(&format!("left out, since it is set by {source}")),
            (_, None) => config.extend(references.setting(name, key, &field).map(|value| (key.to_owned(), value))),
        }
        if key.ends_with("bootstrap.servers") && config.contains_key(key) {
            field.lose(&format!(
                "still names the old brokers; for the Cluster, write ${{secret:/secrets/{}:bootstrap-servers}}, and replace \
                 the security settings of this client by spec.clientPrefixes",
                names::connect(references.connect)
            ));
        }
    }
    // The connectors of a `KafkaMirrorMaker2` name no class.
    let class = given.peek()["class"].as_str().or_else(|| given.peek()["config"]["connector.class"].as_str());
    differences::rename_filters(&mut config, class.is_none_or(|class| class.contains("Mirror")), &given.get("config"));
    differences::resolve_idempotence(&mut config, "producer.override.", &given.get("config"));
    differences::report_heartbeats(&config, "consumer.override.", &given.get("config"));
    let (state, is_paused) = (given.get("state"), given.get("pause").flag() == Some(true));
    let old_state = state.text().unwrap_or(if is_paused { "paused" } else { "running" });
    if old_state != "stopped" {
        let next = if old_state == "paused" { "Paused" } else { "Running" };
        state.remark(Severity::Note, &format!("written as Stopped; set it to {next} once its offsets have moved"));
    }
    let restart = given.get("autoRestart");
    restart.get("maxRestarts").lose("restarts have no limit; set autoRestart to false if they do harm");
    given.report_each("listOffsets alterOffsets", Severity::Note, "not needed; use `odradek connector offsets`");
    json!({
        "connectRef": {"name": references.connect},
        "tasksMax": tasks,
        "version": version,
        "state": "Stopped",
        // Strimzi restarts only on request.
        "autoRestart": restart.get("enabled").flag().unwrap_or(restart.exists()),
        "config": config,
    })
}
