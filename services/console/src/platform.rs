// SPDX-License-Identifier: Apache-2.0
//! The interface for information that Kafka's protocol does not provide: the status of the `Cluster` resource, and the
//! resources that refer to it.
//!
//! The program that runs the console reads these resources. This module must not depend on Kubernetes.
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;

use futures::future::BoxFuture;
use schemars::JsonSchema;
use serde::Serialize;

/// Kubernetes, or the files of `odradek dev --file`. The console caches the results, and limits the time of a call. An
/// error is a message for visitors.
pub trait Platform: Debug + Send + Sync + 'static {
    /// The status of the `Cluster`. `None` if there is no operator that reports one.
    ///
    /// # Errors
    /// Returns the reason as text if the `Cluster` cannot be read from the platform.
    fn status(&self) -> BoxFuture<'_, Result<Option<ClusterStatus>, String>>;

    /// The resources of this cluster's topics, users and groups.
    ///
    /// # Errors
    /// Returns the reason as text if the platform cannot list the resources.
    fn owners(&self) -> BoxFuture<'_, Result<Owners, String>>;

    /// The Connectors whose workers use this cluster, by name. `None` if the platform runs no workers.
    ///
    /// # Errors
    /// Returns the reason as text if the platform cannot list the resources.
    fn connectors(&self) -> Option<BoxFuture<'_, Result<Vec<ConnectorSummary>, String>>> {
        None
    }
}

/// A `Connector`, as `odradek connector describe` shows it.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct ConnectorSummary {
    /// Name of the resource.
    pub name: String,
    /// Its namespace.
    pub namespace: String,
    /// Name of its `Connect`.
    pub connect: String,
    /// Its Java class.
    pub class: String,
    /// `source` or `sink`.
    #[serde(rename = "type")]
    pub type_: Option<String>,
    /// Whether the connector and all tasks are in the state that the current spec asks for.
    pub ready: bool,
    /// The reason for the value of `ready`, as one word. `NotObserved` until the operator has reported on the current
    /// spec.
    pub reason: String,
    /// The reason as a sentence. Like all failure causes, it is shown only to accounts that may see all records.
    pub message: Option<String>,
    /// Such as `Running`, `Stopped` or `Failed`. A running connector can have failed tasks.
    pub state: Option<String>,
    /// The worker that runs the connector.
    pub worker: Option<String>,
    /// Why the connector has failed.
    pub cause: Option<String>,
    /// Number of automatic restarts in a row.
    pub restarts: i64,
    /// Its tasks.
    pub tasks: Vec<ConnectorTask>,
    /// The topics that the connector has used. Shown only to accounts that may alter the cluster.
    pub topics: Vec<String>,
}

impl ConnectorSummary {
    /// Running and all tasks, such as `1/2`.
    pub fn running_tasks(&self) -> String {
        format!("{}/{}", self.tasks.iter().filter(|task| task.state == "Running").count(), self.tasks.len())
    }
}

/// A task of a connector.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct ConnectorTask {
    /// The task id, starting at 0.
    pub id: i64,
    /// Such as `Running` or `Failed`.
    pub state: String,
    /// The worker that runs the task.
    pub worker: Option<String>,
    /// Why the task has failed.
    pub cause: Option<String>,
}

/// The status of a `Cluster`, as `odradek status` shows it.
#[derive(Clone, Debug, Default, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClusterStatus {
    /// Name of the resource.
    pub name: String,
    /// Its namespace.
    pub namespace: Option<String>,
    /// Whether all brokers run the current spec, and clients reach them. Absent if it is unknown.
    pub ready: Option<bool>,
    /// Why the Cluster is in this state, as one word.
    pub reason: String,
    /// The reason as a sentence, including the next step.
    pub message: String,
    /// When the Cluster entered this state, in milliseconds since 1970.
    pub since_ms: Option<i64>,
    /// Version that all brokers run.
    pub version: Option<String>,
    /// Id of the active controller, which the Kafka protocol does not expose.
    pub controller: Option<i64>,
    /// The progress of a rollout, as a sentence. Absent if there is no rollout.
    pub rollout: Option<String>,
    /// The progress of a rebalance, as a sentence. Absent if there is no rebalance.
    pub rebalance: Option<String>,
    /// The state of automatic balancing. Absent until the operator reports it.
    pub balancing: Option<Balancing>,
    /// All conditions.
    pub conditions: Vec<Condition>,
}

/// What the operator has last decided about the load and the volumes of the brokers.
#[derive(Clone, Debug, Default, Serialize, JsonSchema)]
pub struct Balancing {
    /// The verdict as one word, such as `Complete`, `Moving` or `Uneven`.
    pub reason: String,
    /// The verdict as a sentence, including the next step.
    pub message: Option<String>,
    /// The last moves, the newest first.
    pub moves: Vec<BalancingMove>,
}

/// A move of a leader or a replica that the operator has planned by itself.
#[derive(Clone, Debug, Default, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BalancingMove {
    /// When the move was planned, in milliseconds since 1970.
    pub time_ms: Option<i64>,
    /// What moved, and why.
    pub description: String,
}

/// A condition of a `Cluster`.
#[derive(Clone, Debug, Default, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Condition {
    /// Such as `Ready`.
    #[serde(rename = "type")]
    pub type_: String,
    /// `True`, `False` or `Unknown`.
    pub status: String,
    /// Whether the status is the desired one. Absent if it is unknown, or neither status is a problem.
    pub ok: Option<bool>,
    /// The cause, as one word.
    pub reason: String,
    /// The cause, as a sentence.
    pub message: String,
    /// Time of the last change of the status, in milliseconds since 1970.
    pub since_ms: Option<i64>,
}

/// The resources that own topics, users and groups, by the name in Kafka (for users without `User:`).
#[derive(Clone, Debug, Default)]
pub struct Owners {
    /// `Topic` resources.
    pub topics: BTreeMap<String, Arc<Owner>>,
    /// `User` resources.
    pub users: BTreeMap<String, Arc<Owner>>,
    /// `Group` resources.
    pub groups: BTreeMap<String, Arc<Owner>>,
}

/// A `Topic`, `User` or `Group` resource. The operator reverts changes that are not made in this resource.
#[derive(Clone, Debug, Default, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Owner {
    /// `Topic`, `User` or `Group`.
    pub kind: String,
    /// Name of the resource.
    pub name: String,
    /// Its namespace on Kubernetes. Absent in `odradek dev`, where the resource is in a file.
    pub namespace: Option<String>,
    /// Its field `spec`.
    pub spec: serde_json::Value,
}

impl Owner {
    /// Says how to change the topic, user or group through its resource.
    pub(crate) fn how_to_edit(&self) -> String {
        match &self.namespace {
            Some(namespace) => format!(
                "change it with `kubectl edit {}s.odradek.dev {} --namespace {namespace}`, or where its YAML is kept",
                self.kind.to_lowercase(),
                self.name
            ),
            None => "change it in the file that `odradek dev --file` reads".to_owned(),
        }
    }
}
