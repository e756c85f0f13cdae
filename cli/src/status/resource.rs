// SPDX-License-Identifier: Apache-2.0
//! The fields of a `Cluster` that `odradek status` shows.
//!
//! Each is optional, and unknown fields and values are accepted: the operator can be older or newer than this program.
//! The types of `odradek-crds` refuse a resource with, for example, a listener type that they do not know.
use serde::{Deserialize, Serialize};

/// A `Cluster`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Resource {
    pub(super) metadata: Metadata,
    pub(super) spec: Spec,
    pub(super) status: Status,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Metadata {
    pub(super) name: String,
    pub(super) namespace: Option<String>,
    pub(super) generation: Option<i64>,
    pub(super) creation_timestamp: Option<String>,
    pub(super) deletion_timestamp: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Spec {
    pub(super) version: Option<String>,
    pub(super) replicas: Option<i64>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Status {
    pub(super) observed_generation: Option<i64>,
    pub(super) version: Option<String>,
    pub(super) controller: Option<i64>,
    pub(super) brokers: Vec<Broker>,
    pub(super) rollout: Option<Rollout>,
    pub(super) rebalance: Option<Rebalance>,
    pub(super) conditions: Vec<Condition>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Condition {
    #[serde(rename = "type")]
    pub(super) type_: String,
    pub(super) status: String,
    pub(super) reason: String,
    pub(super) message: String,
    pub(super) last_transition_time: Option<String>,
}

/// A broker, also in the JSON output.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Broker {
    pub(super) id: i64,
    pub(super) zone: Option<String>,
    pub(super) state: Option<String>,
    pub(super) ready: bool,
    /// Number of replicas on the broker.
    pub(super) partitions: Option<i64>,
    pub(super) blocked_by: Option<String>,
    pub(super) blocked_since: Option<String>,
}

/// The progress of a rollout, also in the JSON output.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Rollout {
    pub(super) target: Option<String>,
    pub(super) updated: i64,
    pub(super) total: i64,
    /// Id of the broker that is next, or that stops the rollout.
    pub(super) current: Option<i64>,
    pub(super) reason: String,
}

/// The progress of a rebalance, also in the JSON output.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Rebalance {
    pub(super) state: String,
    pub(super) message: Option<String>,
    pub(super) partitions_moving: Option<i64>,
    pub(super) partitions_remaining: Option<i64>,
    pub(super) bytes_remaining: Option<i64>,
    pub(super) bytes_total: Option<i64>,
    pub(super) estimated_seconds: Option<i64>,
    pub(super) preview: Option<Preview>,
}

/// What a rebalance would move.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(default)]
pub(super) struct Preview {
    pub(super) partitions: Option<i64>,
    pub(super) bytes: Option<i64>,
    /// The first moves, such as `orders-3: 0,1 -> 0,4 (12 MiB)`.
    pub(super) moves: Vec<String>,
}
