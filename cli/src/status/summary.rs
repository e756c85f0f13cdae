// SPDX-License-Identifier: Apache-2.0
//! The facts that `odradek status` shows, derived from the resource. Does no I/O, and does not know the time, so that
//! two summaries are equal if nothing has changed.
use odradek_crds::Kind;
use serde::Serialize;

use crate::kubectl::resource::{self, Automatic, Backup, Broker, Rebalance, Resource, Rollout, Table};

/// Reason of the condition `Ready` until the operator has processed the spec.
const NOT_RECONCILED: &str = "NotReconciled";
/// Message for a status that describes an earlier spec.
pub(super) const NOT_OBSERVED: &str = "the operator has not processed the latest spec yet";

/// The state of a resource. It is also the JSON output, which `docs/reference/command-line.md` documents.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Summary {
    #[serde(skip)]
    pub(super) kind: Kind,
    pub(super) name: String,
    pub(super) namespace: Option<String>,
    /// Whether clients reach the brokers, and no work is left except what waits for a maintenance window. `None` if it is unknown.
    pub(super) ready: Option<bool>,
    /// Whether all partitions have a leader and enough in-sync replicas. `None` if it is unknown.
    pub(super) available: Option<bool>,
    /// Whether the operator has processed the latest change of the spec.
    pub(super) observed: bool,
    /// Whether the Cluster is being deleted.
    pub(super) deleting: bool,
    /// Why the Cluster is in this state, as one word.
    pub(super) reason: String,
    pub(super) message: String,
    /// Since when it is in this state, in RFC 3339.
    pub(super) since: Option<String>,
    /// Version that all brokers run. `None` until they have run one.
    pub(super) version: Option<String>,
    /// Version of the spec.
    pub(super) desired_version: Option<String>,
    pub(super) ready_brokers: usize,
    pub(super) desired_brokers: Option<i64>,
    /// Id of the active controller.
    pub(super) controller: Option<i64>,
    /// By id.
    pub(super) brokers: Vec<Broker>,
    pub(super) rollout: Option<Rollout>,
    pub(super) rebalance: Option<Rebalance>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) backup: Option<Backup>,
    /// Address of the schema registry inside Kubernetes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) schema_registry: Option<String>,
    /// The same for the REST proxy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) rest_proxy: Option<String>,
    /// Ready and desired workers of a Connect, such as `1/2`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) workers_ready: Option<String>,
    /// State of a Connector.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) state: Option<String>,
    /// Running and all tasks of a Connector.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) tasks_running: Option<String>,
    /// Running and all tables of a Capture.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) tables_running: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) tables: Vec<Table>,
    pub(super) conditions: Vec<Condition>,
}

/// A condition of the resource.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(super) struct Condition {
    #[serde(rename = "type")]
    pub(super) type_: String,
    pub(super) status: String,
    /// Whether the status is the desired one. `None` if it is unknown, or the type is.
    pub(super) ok: Option<bool>,
    pub(super) reason: String,
    pub(super) message: String,
    pub(super) since: Option<String>,
}

impl Summary {
    pub(super) fn new(resource: Resource) -> Self {
        let observed = resource.is_observed();
        let Resource { kind, metadata, spec, status } = resource;
        let kind = kind.unwrap_or(Kind::Cluster);
        // Conditions of the CRD's defaults have the Unix epoch as their time.
        let since = |time: Option<String>| {
            time.filter(|time| !time.starts_with("1970-")).or_else(|| metadata.creation_timestamp.clone())
        };
        let conditions: Vec<_> = status.conditions.into_iter().map(|found| Condition::new(found, since)).collect();
        let find = |type_: &str| conditions.iter().find(|condition| condition.type_ == type_);
        let (ready, available) = (find("Ready"), find("Available"));
        let is_available = available.and_then(|condition| condition.ok);
        let deleting = metadata.deletion_timestamp.is_some();
        // A new Cluster is not available either, but that is no reason for an alert.
        let is_down = is_available == Some(false) && status.version.is_some() && !deleting;
        let cause = if is_down { available } else { ready };
        let (reason, message, since) = match cause {
            Some(cause) if observed || cause.ok == Some(false) => {
                (cause.reason.clone(), cause.message.clone(), cause.since.clone())
            }
            _ => {
                let is_new = status.observed_generation.is_none();
                (NOT_RECONCILED.to_owned(), NOT_OBSERVED.to_owned(), since(None).filter(|_| is_new))
            }
        };
        let mut brokers = status.brokers;
        brokers.sort_by_key(|broker| broker.id);
        Self {
            kind,
            name: metadata.name,
            namespace: metadata.namespace,
            ready: ready.and_then(|condition| condition.ok).filter(|ready| observed || !ready),
            available: is_available,
            observed,
            deleting,
            reason,
            message,
            since,
            version: status.version,
            desired_version: spec.version,
            ready_brokers: brokers.iter().filter(|broker| broker.ready).count(),
            desired_brokers: spec.replicas.filter(|_| kind == Kind::Cluster),
            controller: status.controller,
            brokers,
            rollout: status.rollout,
            rebalance: status.rebalance,
            backup: status.backup,
            schema_registry: status.schema_registry.map(|registry| registry.url),
            rest_proxy: status.rest_proxy.map(|proxy| proxy.url),
            workers_ready: status.workers_ready,
            state: status.state,
            tasks_running: status.tasks_running,
            tables_running: status.tables_running,
            tables: status.tables,
            conditions,
        }
    }

    /// The rollout, unless it is complete.
    pub(super) fn running_rollout(&self) -> Option<&Rollout> {
        self.rollout.as_ref().filter(|rollout| rollout.total > 0 && rollout.reason != "Complete")
    }

    /// The state of automatic balancing, after its first round.
    pub(super) fn balancing(&self) -> Option<&Automatic> {
        self.rebalance.as_ref()?.automatic.as_ref().filter(|automatic| !automatic.reason.is_empty())
    }

    /// The rebalance, unless it is complete.
    pub(super) fn running_rebalance(&self) -> Option<&Rebalance> {
        self.rebalance.as_ref().filter(|rebalance| !matches!(&*rebalance.state, "" | "Complete"))
    }
}

impl Condition {
    fn new(found: resource::Condition, since: impl Fn(Option<String>) -> Option<String>) -> Self {
        Self {
            ok: is_ok(&found.type_, &found.status),
            type_: found.type_,
            status: found.status,
            reason: found.reason,
            message: found.message,
            since: since(found.last_transition_time),
        }
    }
}

/// Whether a condition has the desired status. Neither status of `Reconciling` is a problem.
fn is_ok(type_: &str, status: &str) -> Option<bool> {
    let desired = match type_ {
        "Ready"
        | "Available"
        | "BrokersReady"
        | "StorageReady"
        | "AutoGrowReady"
        | "BucketReady"
        | "BackedUp"
        | "Restored"
        | "ConfigurationApplied"
        | "CertificatesValid"
        | "ListenersReady"
        | "ConsoleReady"
        | "SchemaRegistryReady"
        | "RestProxyReady"
        | "RolloutComplete"
        | "CaughtUp"
        | "Balanced" => "True",
        "Stalled"
        | "ScaleDownBlocked"
        | "NodeLost"
        | "NodeShared"
        | "DiskNearlyFull"
        | "ReplicaDamaged"
        | "TruncationRefused"
        | "DirectoriesSetAside" => "False",
        _ => return None,
    };
    matches!(status, "True" | "False").then_some(status == desired)
}
