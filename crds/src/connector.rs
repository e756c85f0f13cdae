// SPDX-License-Identifier: Apache-2.0
//! `Connector`: a connector that runs on the workers of a Connect. Types and validation rules only.

// The schema derive repeats each struct inside of a function, where `pub` is unreachable.
#![allow(unreachable_pub)]

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube_derive::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::schema;

/// Reason of `Stalled`: the workers reject the settings.
pub const INVALID_CONFIG: &str = "InvalidConfig";
/// Reason of `Stalled`: no plugin of the workers provides the class.
pub const UNKNOWN_CLASS: &str = "UnknownClass";
/// Reason of `Stalled`: the connector or a task has failed, and restarts are off or have not helped.
pub const FAILED: &str = "Failed";

/// The desired state of a connector.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "odradek.dev",
    version = "v1alpha1",
    kind = "Connector",
    plural = "connectors",
    singular = "connector",
    shortname = "odctr",
    category = "odradek",
    namespaced,
    status = "ConnectorStatus",
    derive = "PartialEq",
    doc = "A connector that runs on the workers of a Connect.",
    validation = Rule::new("!has(oldSelf.status) || !has(oldSelf.status.connectorName) || self.spec.connectRef == oldSelf.spec.connectRef").message("connectRef cannot change once the connector exists; create another Connector"),
    validation = Rule::new("!has(oldSelf.status) || !has(oldSelf.status.connectorName) || (has(self.spec.connectorName) ? self.spec.connectorName : self.metadata.name) == (has(oldSelf.spec.connectorName) ? oldSelf.spec.connectorName : oldSelf.metadata.name)").message("connectorName cannot change once the connector exists; create another Connector"),
    printcolumn(name = "Connect", type_ = "string", json_path = ".spec.connectRef.name"),
    printcolumn(name = "State", type_ = "string", json_path = ".status.state"),
    printcolumn(name = "Tasks", type_ = "string", json_path = ".status.tasksRunning", description = "Running and total tasks."),
    printcolumn(name = "Ready", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].status"),
    printcolumn(name = "Reason", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].reason"),
    printcolumn(name = "Class", type_ = "string", json_path = ".spec.class", priority = 1),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[serde(rename_all = "camelCase")]
pub struct ConnectorSpec {
    /// The Connect in this namespace that runs the connector. It cannot change once the connector exists.
    pub connect_ref: ConnectRef,

    /// Name of the connector in Kafka Connect, to which its offsets belong. Defaults to metadata.name. It cannot change
    /// once the connector exists.
    // The connectors of MirrorMaker 2 have names with `->`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253), regex(pattern = r"^[a-zA-Z0-9_][a-zA-Z0-9._>-]*$"))]
    pub connector_name: Option<String>,

    /// Java class of the connector. status.plugins of the Connect lists the classes.
    #[schemars(length(min = 1, max = 512))]
    pub class: String,

    /// Version of the plugin, if the workers have several. Defaults to the newest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 128))]
    pub version: Option<String>,

    /// Maximum number of tasks. Defaults to 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 512))]
    pub tasks_max: Option<i32>,

    /// Settings of the connector. Values are strings, numbers or booleans. `${secret:/secrets/<name>:<key>}` stands for a
    /// value of a Secret in spec.secrets of the Connect.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "schema::settings")]
    pub config: BTreeMap<String, Value>,

    /// Prefixes of the settings of Kafka clients that the plugin creates itself, such as
    /// `schema.history.internal.producer.`. The operator adds the workers' security settings with each prefix.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(length(min = 1, max = 128), regex(pattern = r"^[a-zA-Z0-9._-]+$")), extend("x-kubernetes-list-type" = "set"))]
    pub client_prefixes: Vec<String>,

    /// The desired state of the connector and its tasks. Defaults to Running.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<TargetState>,

    /// Whether a failed connector or task is restarted. The delay starts at 10 s and doubles up to 10 min. Defaults to
    /// true.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auto_restart: Option<bool>,

    /// If true, the operator does not change the connector. To pause the connector itself, use state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paused: Option<bool>,
}

/// A reference to a Connect in the same namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ConnectRef {
    /// Name of the Connect.
    #[schemars(length(min = 1, max = 44), regex(pattern = r"^[a-z]([-a-z0-9]*[a-z0-9])?$"))]
    pub name: String,
}

/// The desired state of a connector and its tasks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum TargetState {
    /// The tasks copy records.
    #[default]
    Running,
    /// The tasks exist, but copy nothing.
    Paused,
    /// The connector has no tasks. Its offsets can be changed.
    Stopped,
}

/// The observed state of a connector.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ConnectorStatus {
    /// Generation of the spec that this status describes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,

    /// Name of the connector in Kafka Connect, once it exists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub connector_name: Option<String>,

    /// source or sink.
    #[serde(default, rename = "type", skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32))]
    pub type_: Option<String>,

    /// Running, Paused, Stopped, Failed, Restarting or Unassigned. A running connector can have failed tasks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32))]
    pub state: Option<String>,

    /// The worker that runs the connector.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub worker: Option<String>,

    /// Why the connector has failed, in one line.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 512))]
    pub cause: Option<String>,

    /// Running and total tasks, such as 1/2.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 16))]
    pub tasks_running: Option<String>,

    /// The tasks, by id.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 512), extend("x-kubernetes-list-type" = "atomic"))]
    pub tasks: Vec<TaskStatus>,

    /// The topics that the connector has used; the first 256 by name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 256), inner(length(max = 249)), extend("x-kubernetes-list-type" = "atomic"))]
    pub topics: Vec<String>,

    /// Automatic restarts after failures.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restarts: Option<Restarts>,

    /// The last value of the annotation odradek.dev/restart that the operator has acted on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 256))]
    pub observed_restart: Option<String>,

    /// Hashes of earlier values of the annotation odradek.dev/restart. A return to one of them restarts nothing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1024))]
    pub earlier_restarts: Option<String>,

    /// Ready, Reconciling and Stalled.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "schema::conditions")]
    pub conditions: Vec<Condition>,
}

/// The observed state of a task.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TaskStatus {
    /// Id of the task, from 0.
    pub id: i32,
    /// Running, Paused, Failed, Restarting or Unassigned.
    #[schemars(length(max = 32))]
    pub state: String,
    /// The worker that runs the task.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub worker: Option<String>,
    /// Why the task has failed, in one line.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 512))]
    pub cause: Option<String>,
}

/// Automatic restarts of a connector or its tasks.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Restarts {
    /// Number of restarts in a row.
    pub count: i32,
    /// Time of the last restart. Before the first restart, the time of the failure.
    #[schemars(schema_with = "schema::time")]
    pub last_time: Time,
}

impl Connector {
    /// Name of the connector in Kafka Connect.
    pub fn connector_name(&self) -> &str {
        self.spec.connector_name.as_deref().or(self.metadata.name.as_deref()).unwrap_or_default()
    }
}
