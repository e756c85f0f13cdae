// SPDX-License-Identifier: Apache-2.0
//! The result of validating a Cluster, which is the input of all reconciliation phases. Must not import the module of
//! any phase.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::ResourceRequirements;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use odradek_crds::Cluster;
use odradek_crds::audit::Audit;
use odradek_crds::backup::Backup;
use odradek_crds::bucket::Bucket;
use odradek_crds::cluster::Listener;
use odradek_crds::network::NetworkPolicyPeer;
use odradek_crds::security::Authorization;
use odradek_crds::template::{HostSpread, Template};

use super::authority_source::AuthoritySource;
use super::broker_settings::BrokerSettings;
use super::http_service::{HttpServices, ServiceKind};
use super::maintenance::WindowState;
use super::omitted::OmittedKinds;
use super::pod_additions::Additions;
use super::resolved::{Broker, Image, Restore, Storage};
use crate::failure::ValidationError;
use crate::request_history::RequestHistory;

/// What the operator must not change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pause {
    /// Nothing is paused.
    Nothing,
    /// `spec.rollout.paused`: existing brokers.
    Rollout,
    /// `spec.paused`: everything except for certificates and the disruption budget.
    Everything,
}

impl Pause {
    pub(super) fn of(cluster: &Cluster) -> Self {
        let rollout = cluster.spec.rollout.unwrap_or_default().paused.unwrap_or_default();
        match (cluster.spec.paused.unwrap_or_default(), rollout) {
            (true, _) => Self::Everything,
            (false, true) => Self::Rollout,
            (false, false) => Self::Nothing,
        }
    }
}

/// A Cluster with all values that its objects need.
#[derive(Clone, Debug)]
pub struct ValidatedCluster {
    /// Name of the Cluster.
    pub name: String,
    /// Namespace of the Cluster.
    pub namespace: String,
    /// Owner reference for dependent objects.
    pub owner: OwnerReference,
    /// Kafka cluster id.
    pub cluster_id: String,
    /// Name of the Secret that authenticates the brokers to each other.
    pub secret: String,
    /// Version of the brokers.
    pub version: String,
    /// Whether the version was accepted. Otherwise the brokers keep theirs.
    pub version_accepted: bool,
    /// The newest version, if it is a later one.
    pub newer_version: Option<String>,
    /// Listeners for clients.
    pub listeners: Vec<Listener>,
    /// Ports that pods still have and the spec has not, each with the name of its listener.
    pub former_ports: BTreeMap<i32, String>,
    /// The sources that may connect to the HTTP port; empty for all.
    pub metrics_peers: Vec<NetworkPolicyPeer>,
    /// Names and IP addresses outside of Kubernetes that the certificates of all brokers need.
    pub external_hosts: BTreeSet<String>,
    /// `spec.config` and `spec.logging`.
    pub settings: BrokerSettings,
    /// The keys of `spec.config` that the configuration file of an existing broker does not have yet, or still has.
    pub changed_settings: BTreeSet<String>,
    /// What clients may do; `None` for everything.
    pub authorization: Option<Authorization>,
    /// `None` for the defaults of the brokers.
    pub audit: Option<Audit>,
    /// The CA of the brokers' certificates.
    pub cluster_ca: AuthoritySource,
    /// The CA of the clients' certificates.
    pub clients_ca: AuthoritySource,
    /// Storage of the brokers.
    pub storage: Storage,
    /// The bucket for the older records of topics.
    pub bucket: Option<Bucket>,
    /// The URL of the bucket that the brokers have or get. It differs from the spec while a change is refused.
    pub bucket_url: Option<String>,
    /// The backup that the spec asks for.
    pub backup: Option<Backup>,
    /// The restore from the bucket of another Cluster.
    pub restore: Restore,
    /// Label of the nodes with their zone; `None` if the brokers are not distributed over zones.
    pub zone_label: Option<String>,
    /// Whether two brokers may share a node.
    pub host_spread: HostSpread,
    /// The fields of `template.pod` that have the types of Kubernetes.
    pub pod_additions: Additions,
    /// The brokers by id; none if it is not clear whether the found volumes are meant.
    pub brokers: Vec<Broker>,
    /// Those of them that leave.
    pub leaving: BTreeSet<i32>,
    /// The claim and the image with which a pod finds out to which Kafka cluster the volumes belong. There are no brokers
    /// until then.
    pub volume_to_read: Option<(String, Image)>,
    /// Whether brokers may be created. If not, the errors say why.
    pub may_create: bool,
    /// Compute resources of the container.
    pub resources: Option<ResourceRequirements>,
    /// User-defined additions.
    pub template: Template,
    /// Console, schema registry and REST proxy. A refused one does not affect the brokers.
    pub http_services: HttpServices,
    /// The values of the annotation that requests a restart. The pod template contains the last one.
    pub restarts: RequestHistory,
    /// What the operator must not change.
    pub pause: Pause,
    /// Whether restarts and copies that can wait may start.
    pub window: WindowState,
    /// Namespace of the operator.
    pub operator_namespace: String,
    /// See [`super::operator_settings::OperatorSettings::assigns_users`].
    pub assigns_users: bool,
    /// See [`super::operator_settings::OperatorSettings::omitted`].
    pub omitted: OmittedKinds,
    /// The refused fields. All others are applied.
    pub errors: Vec<ValidationError>,
}

impl ValidatedCluster {
    /// The ids of the brokers that do not leave.
    pub fn staying(&self) -> BTreeSet<i32> {
        self.brokers.iter().map(|broker| broker.id).filter(|id| !self.leaving.contains(id)).collect()
    }

    /// The HTTP services for which a missing certificate is created.
    pub fn services_with_tls(&self) -> Vec<ServiceKind> {
        let services = self.http_services.values().flatten();
        services
            .filter(|service| service.has_tls && self.pause != Pause::Everything)
            .map(|service| service.kind)
            .collect()
    }
}
