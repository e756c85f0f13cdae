// SPDX-License-Identifier: Apache-2.0
//! Reads a `Connector` for the commands and the console. The operator that wrote its status may be older or newer than
//! this program.
use odradek_console::{ConnectorSummary, ConnectorTask};
use serde_json::Value;

fn text(value: &Value) -> Option<String> {
    value.as_str().filter(|text| !text.is_empty()).map(str::to_owned)
}

pub(crate) fn of(resource: &Value) -> ConnectorSummary {
    let (metadata, spec, status) = (&resource["metadata"], &resource["spec"], &resource["status"]);
    let items = |name: &str| status[name].as_array().into_iter().flatten();
    let is_observed = status["observedGeneration"].as_i64() >= metadata["generation"].as_i64();
    let ready = items("conditions").find(|one| is_observed && one["type"] == "Ready").unwrap_or(&Value::Null);
    let task = |task: &Value| ConnectorTask {
        id: task["id"].as_i64().unwrap_or_default(),
        state: text(&task["state"]).unwrap_or_default(),
        worker: text(&task["worker"]),
        cause: text(&task["cause"]),
    };
    ConnectorSummary {
        name: text(&metadata["name"]).unwrap_or_default(),
        namespace: text(&metadata["namespace"]).unwrap_or_default(),
        connect: text(&spec["connectRef"]["name"]).unwrap_or_default(),
        class: text(&spec["class"]).unwrap_or_default(),
        type_: text(&status["type"]),
        ready: ready["status"] == "True",
        reason: text(&ready["reason"]).unwrap_or_else(|| "NotObserved".to_owned()),
        message: text(&ready["message"]),
        state: text(&status["state"]),
        worker: text(&status["worker"]),
        cause: text(&status["cause"]),
        restarts: status["restarts"]["count"].as_i64().unwrap_or_default(),
        tasks: items("tasks").map(task).collect(),
        topics: items("topics").filter_map(text).collect(),
    }
}
