// SPDX-License-Identifier: Apache-2.0
//! The fields of resources that the commands use. Each kind of resource contains only some of them.
//!
//! Every field is optional, and unknown fields and values are accepted, because the operator may be older or newer than
//! this program. The types in `odradek-crds` are too strict for that: they would reject a resource with an unknown
//! listener type, for example.
use std::collections::BTreeMap;

use odradek_crds::Kind;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// A resource of any kind.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Resource {
    pub(crate) kind: Option<Kind>,
    pub(crate) metadata: Metadata,
    pub(crate) spec: Spec,
    pub(crate) status: Status,
}

impl Resource {
    /// Whether the status describes the current spec.
    pub(crate) fn is_observed(&self) -> bool {
        self.status.observed_generation >= self.metadata.generation
    }

    /// The condition of this type, if it has this status: `True` or `False`.
    pub(crate) fn condition(&self, type_: &str, status: &str) -> Option<&Condition> {
        self.status.conditions.iter().find(|condition| condition.type_ == type_ && condition.status == status)
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Metadata {
    pub(crate) name: String,
    pub(crate) namespace: Option<String>,
    pub(crate) generation: Option<i64>,
    pub(crate) creation_timestamp: Option<String>,
    pub(crate) deletion_timestamp: Option<String>,
    pub(crate) uid: Option<String>,
    pub(crate) annotations: BTreeMap<String, String>,
    pub(crate) managed_fields: Vec<ManagedFields>,
}

/// The fields that one field manager has set.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct ManagedFields {
    pub(crate) manager: String,
    /// `Apply` for a server-side apply, otherwise `Update`.
    pub(crate) operation: String,
    /// A tree of the fields, each with `f:` before its name.
    pub(crate) fields_v1: Value,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Spec {
    pub(crate) version: Option<String>,
    pub(crate) replicas: Option<i64>,
    pub(crate) paused: bool,
    pub(crate) rollout: Pausable,
    pub(crate) rebalance: Pausable,
    pub(crate) storage: Storage,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Pausable {
    pub(crate) paused: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Storage {
    #[serde(rename = "type")]
    pub(crate) type_: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Status {
    pub(crate) observed_generation: Option<i64>,
    pub(crate) version: Option<String>,
    pub(crate) controller: Option<i64>,
    pub(crate) brokers: Vec<Broker>,
    pub(crate) rollout: Option<Rollout>,
    pub(crate) rebalance: Option<Rebalance>,
    pub(crate) backup: Option<Backup>,
    pub(crate) schema_registry: Option<HttpService>,
    pub(crate) rest_proxy: Option<HttpService>,
    pub(crate) workers_ready: Option<String>,
    pub(crate) state: Option<String>,
    pub(crate) connector_name: Option<String>,
    pub(crate) observed_restart: Option<String>,
    pub(crate) tasks_running: Option<String>,
    pub(crate) tables_running: Option<String>,
    pub(crate) tables: Vec<Table>,
    pub(crate) conditions: Vec<Condition>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Backup {
    pub(crate) recovery_point: Option<String>,
    pub(crate) unprotected_topics: Vec<String>,
    pub(crate) unprotected_topic_count: i64,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct HttpService {
    pub(crate) url: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Condition {
    #[serde(rename = "type")]
    pub(crate) type_: String,
    pub(crate) status: String,
    pub(crate) reason: String,
    pub(crate) message: String,
    pub(crate) last_transition_time: Option<String>,
}

/// A broker, also in the JSON output.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Broker {
    pub(crate) id: i64,
    pub(crate) zone: Option<String>,
    pub(crate) state: Option<String>,
    pub(crate) ready: bool,
    /// Number of replicas on the broker.
    pub(crate) partitions: Option<i64>,
    pub(crate) blocked_by: Option<String>,
    pub(crate) blocked_since: Option<String>,
}

/// The progress of a rollout, also in the JSON output.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Rollout {
    pub(crate) target: Option<String>,
    pub(crate) updated: i64,
    pub(crate) total: i64,
    /// Id of the broker that is next, or that stops the rollout.
    pub(crate) current: Option<i64>,
    pub(crate) reason: String,
    /// The last value of the annotation `odradek.dev/restart` that the operator has read.
    #[serde(skip_serializing)]
    pub(crate) restart: Option<String>,
}

/// The progress of a rebalance, also in the JSON output.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Rebalance {
    pub(crate) state: String,
    pub(crate) message: Option<String>,
    pub(crate) partitions_moving: Option<i64>,
    pub(crate) partitions_remaining: Option<i64>,
    pub(crate) bytes_remaining: Option<i64>,
    pub(crate) bytes_total: Option<i64>,
    pub(crate) estimated_seconds: Option<i64>,
    pub(crate) preview: Option<Preview>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) automatic: Option<Automatic>,
    /// The last value of the annotation `odradek.dev/rebalance` that the operator has completed.
    #[serde(skip_serializing)]
    pub(crate) request: Option<String>,
    /// Hashes of the values before it.
    #[serde(skip_serializing)]
    pub(crate) earlier_requests: Option<String>,
}

impl Rebalance {
    /// Whether no moves are left for scaling or for a request. Automatic moves do not change the state.
    pub(crate) fn is_finished(&self) -> bool {
        matches!(&*self.state, "Complete" | "Planned")
    }

    /// Whether the condition `Balanced` with this reason reports the verdict of automatic balancing.
    pub(crate) fn is_verdict(&self, reason: &str) -> bool {
        self.is_finished() && self.automatic.as_ref().is_some_and(|automatic| automatic.reason == reason)
    }
}

/// The state of automatic balancing, also in the JSON output.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct Automatic {
    /// The verdict of the last round, such as `Uneven`.
    pub(crate) reason: String,
    pub(crate) message: Option<String>,
    pub(crate) loads: Vec<BrokerLoad>,
    /// The last moves, the newest first.
    pub(crate) moves: Vec<RecentMove>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct BrokerLoad {
    pub(crate) id: i64,
    /// The hourly load, in percent of the mean of all brokers.
    pub(crate) load_percent: Option<i64>,
    /// The used part of the volume. Only previews report it.
    pub(crate) volume_percent: Option<i64>,
}

impl BrokerLoad {
    /// The load as a multiple of the mean, such as `1.45x`.
    pub(crate) fn multiple(&self) -> Option<String> {
        self.load_percent.map(|percent| format!("{:.2}x", percent as f64 / 100.0))
    }
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct RecentMove {
    pub(crate) time: Option<String>,
    /// What moved, and why.
    pub(crate) description: String,
}

/// What a rebalance would move.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct Preview {
    pub(crate) partitions: Option<i64>,
    pub(crate) bytes: Option<i64>,
    /// The first moves, such as `orders-3: 0,1 -> 0,4 (12 MiB)`.
    pub(crate) moves: Vec<String>,
    /// The brokers before the moves.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) before: Vec<BrokerLoad>,
    /// The brokers after all moves.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) after: Vec<BrokerLoad>,
}

/// A table of a Capture.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Table {
    pub(crate) topic: String,
    pub(crate) state: String,
    pub(crate) reason: Option<String>,
    pub(crate) location: Option<String>,
    pub(crate) last_commit: Option<String>,
    pub(crate) lag: Option<i64>,
    pub(crate) bad_records: Option<i64>,
    pub(crate) last_bad_record: Option<String>,
    pub(crate) last_gap: Option<String>,
    pub(crate) last_divergence: Option<String>,
    pub(crate) maintenance_error: Option<String>,
}
