// SPDX-License-Identifier: Apache-2.0
//! Reads the existing objects of a Cluster, with one list per kind. Only does I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::path::Path;

use futures::{StreamExt, TryStreamExt, stream, try_join};
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{ConfigMap, Node, PersistentVolume, PersistentVolumeClaim, Pod, Service};
use k8s_openapi::jiff::Timestamp;
use k8s_openapi::jiff::tz::TimeZone;
use kube::api::{Api, ListParams};
use kube::{Client, Resource, ResourceExt};
use odradek_crds::{Cluster, names};
use odradek_plan::cluster::brokers::{self, ZoneSource};
use odradek_plan::cluster::nodes::NodeFilter;
use odradek_plan::cluster::route::{self, ObservedRoutes, Obstacle, TlsRoute};
use odradek_plan::cluster::{ObservedCluster, maintenance, validate, volume};
use odradek_plan::ownership::{is_controlled_by, is_orphan};
use serde::de::DeserializeOwned;

use super::CONCURRENT_CALLS;
use crate::calls::{CallError, with_timeout};

/// Maximum number of objects of a kind: 200 brokers with a Service for each of 16 listeners, and volumes of retired
/// ones.
const MAX_OBJECTS: u32 = 4000;
/// Page size for listing nodes. Each has up to 20 KB, so eight concurrent reconciliations receive at most 8 MB.
const NODES_AT_ONCE: u32 = 50;
/// The time zone database, which `tools/release/dist` copies into the operator's image.
const TIME_ZONE_DIRECTORY: &str = "/usr/share/zoneinfo";

/// Reads the existing objects.
///
/// # Errors
/// Fails if the API server rejects a read or does not respond in time.
pub async fn fetch(cluster: &Cluster, client: &Client) -> Result<ObservedCluster, CallError> {
    let namespace = cluster.namespace().unwrap_or_default();
    let name = cluster.name_any();
    let source = Source { client, namespace: &namespace, name: &name };
    let lease_name = names::controller_lease(&name);
    let leases: Api<Lease> = Api::namespaced(client.clone(), &namespace);

    // Decisions depend on this order. A StatefulSet is created after its claim, so if the StatefulSet exists, the
    // claim must exist too. And a pod that is still unscheduled after its claim was found terminating will not be
    // scheduled. The pods that the Leases name are looked up after the Leases.
    let (stateful_sets, config_maps, services, broker_leases, controller_lease) = try_join!(
        source.list::<StatefulSet>(),
        source.list::<ConfigMap>(),
        source.list::<Service>(),
        source.list::<Lease>(),
        with_timeout(format!("get Lease {lease_name}"), leases.get_opt(&lease_name)),
    )?;
    let stateful_sets = by_id(owned_by(cluster, stateful_sets), |object| names::broker_of(&name, object));
    let volume_claims = source.volume_claims(cluster, &stateful_sets).await?;
    let listed = source.list::<Pod>().await?;
    let reader = names::volume_reader(&name);
    let volume_reader = listed.iter().find(|pod| pod.name_any() == reader).cloned();
    let all_pods = by_id(listed, |object| names::broker_of_pod(&name, object));
    let is_ours = |id: &i32, live: &Pod| {
        stateful_sets.get(id).is_some_and(|owner| is_controlled_by(live, owner.metadata.uid.as_deref()))
    };
    let (pods, foreign_pods): (BTreeMap<_, _>, BTreeMap<_, _>) =
        all_pods.into_iter().partition(|(id, live)| is_ours(id, live));
    let mut observed = ObservedCluster {
        is_bucket_unused: false,
        volume_claims,
        config_maps: by_id(owned_by(cluster, config_maps), |object| names::broker_of(&name, object)),
        pods,
        foreign_pods: foreign_pods.into_keys().collect(),
        volume_reader: owned_by(cluster, volume_reader.into_iter().collect()).next(),
        services: owned_by(cluster, services).map(|service| (service.name_any(), service)).collect(),
        routes: ObservedRoutes::default(),
        controller_lease,
        broker_leases: by_id(owned_by(cluster, broker_leases), |object| names::broker_of_lease(&name, object)),
        stateful_sets,
        found_zones: BTreeMap::new(),
        node_zones: BTreeSet::new(),
        time: Timestamp::now(),
        time_zone: maintenance::zone_to_read(cluster.spec.maintenance.as_ref()).and_then(read_time_zone),
    };
    if cluster.spec.listeners.iter().any(route::is_routed) || observed.services.values().any(route::is_backend) {
        match source.list::<TlsRoute>().await {
            Ok(routes) => {
                observed.routes.by_name = owned_by(cluster, routes).map(|live| (live.name_any(), live)).collect();
            }
            // Certificates, volumes and the other listeners do not depend on the Gateway API.
            Err(error) => observed.routes.unavailable = Some(Obstacle::of_list(error.code(), &error.to_string())),
        }
    }
    volume::reuse(cluster, &mut observed);
    let label = validate::zone_label(cluster);
    observed.found_zones = stream::iter(brokers::zones_to_find(cluster, &observed))
        .map(|(id, source)| {
            let label = &label;
            async move { Ok::<_, CallError>(zone(&source, label, client).await?.map(|zone| (id, zone))) }
        })
        .buffer_unordered(CONCURRENT_CALLS)
        .try_filter_map(|found| async move { Ok(found) })
        .try_collect()
        .await?;
    if brokers::needs_node_zones(cluster, &observed) {
        observed.node_zones = node_zones(&label, &NodeFilter::of(cluster), client).await?;
    }
    Ok(observed)
}

/// Reads the rules of a time zone; `None` if the database has no such zone. The file has a few kilobytes and is part of the
/// image, so the read needs neither a cache nor a thread of its own.
fn read_time_zone(name: &str) -> Option<TimeZone> {
    TimeZone::tzif(name, &std::fs::read(Path::new(TIME_ZONE_DIRECTORY).join(name)).ok()?).ok()
}

struct Source<'a> {
    client: &'a Client,
    namespace: &'a str,
    name: &'a str,
}

impl Source<'_> {
    /// Lists the objects with the Cluster's label.
    async fn list<K>(&self) -> Result<Vec<K>, CallError>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + DeserializeOwned,
    {
        let api: Api<K> = Api::namespaced(self.client.clone(), self.namespace);
        let labelled =
            ListParams::default().labels(&format!("{}={}", names::CLUSTER_LABEL, self.name)).limit(MAX_OBJECTS);
        let what = format!("list {} of Cluster {}", K::plural(&()), self.name);
        Ok(with_timeout(what, api.list(&labelled)).await?.items)
    }

    /// The claims by broker. Those that people have created have no label, so they are looked up by name: missing ones of a
    /// known broker, and all of them if no broker is known.
    async fn volume_claims(
        &self,
        cluster: &Cluster,
        stateful_sets: &BTreeMap<i32, StatefulSet>,
    ) -> Result<BTreeMap<i32, PersistentVolumeClaim>, CallError> {
        let listed = self.list::<PersistentVolumeClaim>().await?;
        let mut claims = by_id(listed, |object| names::broker_of_volume_claim(self.name, object));
        let known = cluster.status.iter().flat_map(|status| &status.brokers).map(|broker| broker.id);
        let expected: BTreeSet<i32> = stateful_sets.keys().copied().chain(known).collect();
        let api: Api<PersistentVolumeClaim> = Api::namespaced(self.client.clone(), self.namespace);
        if expected.is_empty() {
            let params = ListParams::default().limit(MAX_OBJECTS);
            let all = with_timeout("list PersistentVolumeClaims", api.list(&params)).await?.items;
            claims.extend(by_id(all, |object| names::broker_of_volume_claim(self.name, object)));
        }
        let missing: Vec<i32> = expected.into_iter().filter(|id| !claims.contains_key(id)).collect();
        let found: Vec<_> = stream::iter(missing)
            .map(|id| {
                let (api, claim) = (api.clone(), names::volume_claim(self.name, id));
                async move {
                    let found = with_timeout(format!("get PersistentVolumeClaim {claim}"), api.get_opt(&claim)).await?;
                    Ok::<_, CallError>(found.map(|found| (id, found)))
                }
            })
            .buffer_unordered(CONCURRENT_CALLS)
            .try_collect()
            .await?;
        claims.extend(found.into_iter().flatten());
        Ok(claims)
    }
}

/// The objects whose controller is this Cluster, and those that it may take over, which each write checks.
fn owned_by<K: Resource>(cluster: &Cluster, objects: Vec<K>) -> impl Iterator<Item = K> {
    let uid = cluster.uid();
    objects.into_iter().filter(move |object| is_controlled_by(object, uid.as_deref()) || is_orphan(object))
}

fn by_id<K: Resource>(objects: impl IntoIterator<Item = K>, id: impl Fn(&str) -> Option<i32>) -> BTreeMap<i32, K> {
    objects.into_iter().filter_map(|object| Some((id(object.meta().name.as_deref()?)?, object))).collect()
}

/// The zone of a node or volume; `None` if it has none, or the operator may not read it.
async fn zone(source: &ZoneSource, label: &str, client: &Client) -> Result<Option<String>, CallError> {
    let found = match source {
        ZoneSource::Node(name) => {
            let nodes: Api<Node> = Api::all(client.clone());
            let node = with_timeout(format!("get Node {name}"), nodes.get_metadata_opt(name)).await;
            node.map(|node| node.and_then(|node| node.labels().get(label).cloned()))
        }
        ZoneSource::Volume(name) => {
            let volumes: Api<PersistentVolume> = Api::all(client.clone());
            let volume = with_timeout(format!("get PersistentVolume {name}"), volumes.get_opt(name)).await;
            volume.map(|volume| volume.and_then(|volume| brokers::zone_of_volume(&volume, label)))
        }
    };
    match found {
        Err(error) if error.code() == Some(403) => Ok(None),
        found => found,
    }
}

/// The values of the label on the nodes on which a broker can run; empty if the operator may not read nodes.
async fn node_zones(label: &str, filter: &NodeFilter, client: &Client) -> Result<BTreeSet<String>, CallError> {
    let nodes: Api<Node> = Api::all(client.clone());
    let mut zones = BTreeSet::new();
    let mut params = ListParams::default().labels(label).limit(NODES_AT_ONCE);
    loop {
        let page = match with_timeout("list nodes", nodes.list(&params)).await {
            Ok(page) => page,
            Err(error) if error.code() == Some(403) => return Ok(BTreeSet::new()),
            Err(error) => return Err(error),
        };
        let admitted = page.items.iter().filter(|node| filter.admits(node));
        zones.extend(admitted.filter_map(|node| node.labels().get(label).cloned()));
        match page.metadata.continue_.filter(|token| !token.is_empty()) {
            Some(token) => params = params.continue_token(&token),
            None => return Ok(zones),
        }
    }
}
