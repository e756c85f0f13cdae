// SPDX-License-Identifier: Apache-2.0
//! Decisions about a `Cluster`: validate -> build -> plan -> status. Does no I/O.

pub mod admission;
pub mod authority_source;
pub mod backup;
pub mod broker_settings;
pub mod brokers;
pub mod bucket;
pub mod build;
pub mod certificates;
pub mod client_access;
pub(crate) mod client_properties;
pub mod crash;
pub mod deletion;
pub mod external;
pub mod findings;
pub mod http_service;
pub mod lease;
pub mod maintenance;
mod metadata;
pub mod nodes;
pub mod omitted;
pub mod operator_settings;
pub mod pod;
pub mod pod_additions;
pub mod pod_layout;
pub mod rebalance;
pub mod reference;
pub mod removal;
pub mod resolved;
pub mod restore;
pub mod rollout;
pub mod route;
pub mod service_step;
pub mod settings;
pub mod status;
pub mod validate;
pub mod validated;
pub mod version;
pub mod volume;
pub mod volume_growth;
pub mod volume_reader;
pub mod warnings;

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim, Pod, Service};
use k8s_openapi::jiff::Timestamp;
use k8s_openapi::jiff::tz::TimeZone;

/// The existing objects of a Cluster; those of brokers by broker id. Objects of other owners are missing here, except
/// for volumes and Leases, which have no owner.
#[derive(Clone, Debug, Default)]
pub struct ObservedCluster {
    /// Whether the brokers have just confirmed that their bucket has never worked. They are asked only if the spec
    /// names another one.
    pub is_bucket_unused: bool,
    /// PersistentVolumeClaims, found by name. A previous Cluster with this name may have left them.
    pub volume_claims: BTreeMap<i32, PersistentVolumeClaim>,
    pub stateful_sets: BTreeMap<i32, StatefulSet>,
    /// Configuration files of the brokers.
    pub config_maps: BTreeMap<i32, ConfigMap>,
    /// Pods of the StatefulSets.
    pub pods: BTreeMap<i32, Pod>,
    /// Brokers whose pod's name is taken by a pod of another owner, or of a deleted StatefulSet.
    pub foreign_pods: BTreeSet<i32>,
    /// The pod that reads the cluster id from a volume.
    pub volume_reader: Option<Pod>,
    /// Services, by name.
    pub services: BTreeMap<String, Service>,
    /// TLSRoutes, read only if the Cluster may have some.
    pub routes: route::ObservedRoutes,
    /// The Lease that elects the active controller.
    pub controller_lease: Option<Lease>,
    /// The Leases of the brokers.
    pub broker_leases: BTreeMap<i32, Lease>,
    /// Zones of brokers according to their nodes and volumes, as far as they were looked up.
    pub found_zones: BTreeMap<i32, String>,
    /// Zones of the nodes on which a broker can run, read only if a broker needs a zone and the spec lists none.
    pub node_zones: BTreeSet<String>,
    /// When the objects were read. All phases of a reconciliation judge the maintenance windows by this time.
    pub time: Timestamp,
    /// The rules of the time zone that [`maintenance::zone_to_read`] names; `None` if the database does not contain it.
    pub time_zone: Option<TimeZone>,
}
