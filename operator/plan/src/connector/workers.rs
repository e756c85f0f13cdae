// SPDX-License-Identifier: Apache-2.0
//! Types for what the workers of a Connect report. Kafka's `ConnectorsResource` defines the JSON format.

use std::collections::BTreeMap;

use odradek_crds::connect::PluginStatus;
use serde::Deserialize;

/// Memory of a string in a [`Summary`] and in its copies, without the text.
const VALUE_BYTES: usize = 200;

/// Kafka's `ErrorMessage`.
#[derive(Deserialize)]
pub struct ErrorMessage {
    /// It can quote a Secret.
    pub message: String,
}

/// The settings of a connector, with unresolved references to Secrets.
pub type Settings = BTreeMap<String, String>;

/// The part of a Connect's status that only its workers know.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// The connector classes, sorted.
    pub plugins: Vec<PluginStatus>,
    /// Names of the connectors without a resource, sorted.
    pub unmanaged_connectors: Vec<String>,
}

impl Summary {
    /// Estimates the memory that the summary occupies.
    pub fn size(&self) -> usize {
        let of_plugins = self.plugins.iter().flat_map(|of| [&of.class, &of.type_].into_iter().chain(&of.version));
        of_plugins.chain(&self.unmanaged_connectors).map(|text| VALUE_BYTES + text.len()).sum()
    }
}

/// An entry of `GET /connectors?expand=info&expand=status`.
#[derive(Clone, Default, Deserialize)]
pub struct ObservedConnector {
    /// `None` if the connector exists, but its settings could not be read.
    pub info: Option<Info>,
    /// `None` until a worker has started the connector.
    pub status: Option<States>,
    /// Whether `status` is missing because it could not be read, usually because of long stack traces.
    #[serde(skip)]
    pub is_status_unreadable: bool,
    /// The topics that it has used, sorted; `None` if the workers have not reported them.
    #[serde(default)]
    pub topics: Option<Vec<String>>,
}

/// What the workers have stored about a connector.
#[derive(Clone, Deserialize)]
pub struct Info {
    /// Kafka accepts null as a value.
    config: BTreeMap<String, Option<String>>,
    tasks: Vec<serde::de::IgnoredAny>,
    #[serde(rename = "type")]
    pub(super) type_: Option<String>,
}

/// The states of a connector and its tasks.
#[derive(Clone, Deserialize)]
pub struct States {
    connector: Instance,
    tasks: Vec<Instance>,
}

/// A connector or a task on a worker. Without `Debug`, since the trace can quote a Secret.
#[derive(Clone, Deserialize)]
pub(super) struct Instance {
    id: Option<usize>,
    pub(super) state: State,
    pub(super) worker_id: Option<String>,
    pub(super) trace: Option<String>,
}

/// Kafka's `AbstractStatus.State`. The status of a resource has the names of the variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub(super) enum State {
    Running,
    Paused,
    Stopped,
    Failed,
    Restarting,
    #[serde(other)]
    Unassigned,
}

static UNASSIGNED: Instance = Instance { id: None, state: State::Unassigned, worker_id: None, trace: None };

/// Tasks of a connector that are considered: the maximum of `spec.tasksMax`.
const MAX_TASKS: usize = 512;

impl ObservedConnector {
    pub(super) fn setting(&self, name: &str) -> Option<&str> {
        self.info.as_ref()?.config.get(name)?.as_deref()
    }

    pub(super) fn is_source(&self) -> bool {
        self.info.as_ref().is_some_and(|info| info.type_.as_deref() == Some("source"))
    }

    pub(super) fn has_settings(&self, wanted: &Settings) -> bool {
        self.info.as_ref().is_some_and(|info| info.config.len() == wanted.len())
            && wanted.iter().all(|(name, value)| self.setting(name) == Some(value.as_str()))
    }

    pub(super) fn connector(&self) -> &Instance {
        self.status.as_ref().map_or(&UNASSIGNED, |status| &status.connector)
    }

    /// The configured tasks, by id. A new task has no state yet, and that of a removed task can remain.
    pub(super) fn tasks(&self) -> impl Iterator<Item = &Instance> {
        let reported = self.status.as_ref().map_or(&[][..], |status| &status.tasks);
        let count = self.info.as_ref().map_or(0, |info| info.tasks.len().min(MAX_TASKS));
        (0..count).map(|id| reported.iter().take(MAX_TASKS).find(|task| task.id == Some(id)).unwrap_or(&UNASSIGNED))
    }

    /// Whether the connector or one of its tasks has failed.
    pub fn has_failure(&self) -> bool {
        self.tasks().chain([self.connector()]).any(|instance| instance.state == State::Failed)
    }
}
