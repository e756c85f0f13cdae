// SPDX-License-Identifier: Apache-2.0
//! Shared context of all reconciliations: clients, caches, images, metrics, back-off and events.

pub mod acl_changes;
pub mod balancing_rounds;
pub mod certificate_checks;
pub mod grants;
pub mod known_users;
pub mod rollout_slots;
pub mod stalled_clusters;

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use kube::Client;
use kube::runtime::events::{Event, EventType, Recorder, Reporter};
use odradek_crds::{Capture, Cluster, Connect, Connector, Group, Mirror, Team, Topic, User};
use odradek_plan::OPERATOR;
use odradek_plan::cluster::operator_settings::OperatorSettings;
use odradek_plan::kafka::Kafka;
use odradek_plan::managed::deletion::SUCCESSOR_WAIT;
use parking_lot::Mutex;
use tracing::warn;

use self::acl_changes::AclChanges;
use self::balancing_rounds::BalancingRounds;
use self::certificate_checks::CertificateChecks;
use self::grants::Grants;
use self::known_users::KnownUsers;
use self::rollout_slots::RolloutSlots;
use self::stalled_clusters::StalledClusters;
use crate::backoff::Backoff;
use crate::caches::Cache;
use crate::connect_workers::ConnectWorkers;
use crate::http::Health;
use crate::metrics::{Metrics, Resources};
use crate::planted::Planted;
use crate::triggers::NamespacedName;

/// Shared by all reconciliations.
pub struct Context {
    /// Client of the API server.
    pub client: Client,
    /// Client of the brokers.
    pub kafka: Arc<dyn Kafka>,
    /// What the operator is configured with.
    pub settings: OperatorSettings,
    /// Metrics of the operator.
    pub metrics: Metrics,
    /// What the readiness probe reports.
    pub health: Health,
    /// Requeue intervals of resources that are not ready.
    pub backoff: Backoff,
    /// Limits the Clusters whose brokers are restarted at the same time.
    pub rollout_slots: RolloutSlots,
    /// When to look again at Clusters that wait for the user.
    pub stalled_clusters: StalledClusters,
    /// When the next rounds of automatic balancing are due.
    pub balancing_rounds: BalancingRounds,
    /// The Clusters of all watched namespaces.
    pub clusters: Cache<Cluster>,
    /// The Topics of all watched namespaces. Like Groups and Users, they lack the fields that `controllers/cached.rs` removes.
    pub topics: Cache<Topic>,
    /// The Groups of all watched namespaces.
    pub groups: Cache<Group>,
    /// The Users of all watched namespaces.
    pub users: Cache<User>,
    /// The Teams of all watched namespaces.
    pub teams: Cache<Team>,
    /// The Connects of all watched namespaces.
    pub connects: Cache<Connect>,
    /// The Connectors of all watched namespaces.
    pub connectors: Cache<Connector>,
    /// The Captures of all watched namespaces, without the fields that `controllers/cached.rs` removes.
    pub captures: Cache<Capture>,
    /// The Mirrors of all watched namespaces, also without these fields.
    pub mirrors: Cache<Mirror>,
    /// Client of the workers of Connects.
    pub connect_workers: ConnectWorkers,
    /// The growth of namespaces with limits.
    pub grants: Grants,
    /// The recent changes of ACLs by each tenant.
    pub acl_changes: AclChanges,
    /// The users that the brokers may know.
    pub known_users: KnownUsers,
    /// The Secrets that Users are creating, until the watch reports them. That event needs no second reconciliation.
    pub expected_secrets: Mutex<HashSet<NamespacedName>>,
    /// What was found out about the certificates of Clusters.
    pub certificate_checks: CertificateChecks,
    /// How long a deletion waits for a possible successor. Only tests shorten it.
    pub successor_wait: Duration,
    /// Set only by tests.
    pub planted: Planted,
    recorder: Recorder,
}

/// Timeout for publishing an event, so that events do not delay the reconciliation.
const EVENT_TIMEOUT: Duration = Duration::from_secs(5);

impl Context {
    /// Creates the context; `identity` is the reporting instance of events.
    pub fn new(
        client: Client,
        kafka: Arc<dyn Kafka>,
        settings: OperatorSettings,
        metrics: Metrics,
        identity: impl Into<String>,
    ) -> Self {
        let reporter = Reporter { controller: format!("odradek.dev/{OPERATOR}"), instance: Some(identity.into()) };
        let recorder = Recorder::new(client.clone(), reporter);
        Self {
            client,
            kafka,
            settings,
            metrics,
            health: Health::default(),
            backoff: Backoff::default(),
            rollout_slots: RolloutSlots::default(),
            stalled_clusters: StalledClusters::default(),
            balancing_rounds: BalancingRounds::default(),
            clusters: Cache::default(),
            topics: Cache::default(),
            groups: Cache::default(),
            users: Cache::default(),
            teams: Cache::default(),
            connects: Cache::default(),
            connectors: Cache::default(),
            captures: Cache::default(),
            mirrors: Cache::default(),
            connect_workers: ConnectWorkers::default(),
            grants: Grants::default(),
            acl_changes: AclChanges::default(),
            known_users: KnownUsers::default(),
            expected_secrets: Mutex::default(),
            certificate_checks: CertificateChecks::default(),
            successor_wait: SUCCESSOR_WAIT,
            planted: Planted::default(),
            recorder,
        }
    }

    /// Lets the metrics report the cached resources.
    pub fn report_resources(&self) {
        self.metrics.report_conditions(Resources {
            clusters: self.clusters.clone(),
            topics: self.topics.clone(),
            groups: self.groups.clone(),
            users: self.users.clone(),
            teams: self.teams.clone(),
            connects: self.connects.clone(),
            connectors: self.connectors.clone(),
            captures: self.captures.clone(),
            mirrors: self.mirrors.clone(),
        });
    }

    /// Publishes a Kubernetes event. Errors are only logged. Repeated events are counted, and keep the first note,
    /// unless another object is `related`.
    pub async fn publish_event(
        &self,
        about: &ObjectReference,
        related: Option<ObjectReference>,
        type_: EventType,
        reason: &str,
        action: &str,
        note: impl Into<String>,
    ) {
        // The API allows 1024 bytes.
        let note: String = note.into().chars().take(250).collect();
        let event = Event { type_, reason: reason.into(), note: Some(note), action: action.into(), secondary: related };
        match tokio::time::timeout(EVENT_TIMEOUT, self.recorder.publish(&event, about)).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => warn!(%error, reason, "cannot publish event"),
            Err(_) => warn!(reason, "timed out while publishing event"),
        }
    }

    /// The current time in whole seconds, the precision of conditions.
    pub fn now() -> Time {
        let now = Timestamp::now();
        Time(Timestamp::from_second(now.as_second()).unwrap_or(now))
    }
}
