// SPDX-License-Identifier: Apache-2.0
//! Builds the TLSRoutes of a Cluster, and finds those that no client needs any more.

use k8s_openapi::api::core::v1::Service;
use kube_core::{ResourceExt, TypeMeta};
use odradek_crds::cluster::Listener;
use odradek_crds::names;
use odradek_crds::template::TemplateMetadata;

use super::owned_metadata;
use super::services::listener_annotations;
use super::stateful_set::has_config;
use crate::cluster::ObservedCluster;
use crate::cluster::external::advertised_of;
use crate::cluster::route::{self, TlsRoute};
use crate::cluster::validated::ValidatedCluster;

/// The routes to write. None leads to a Service of another owner, and a host stays with the route that has it.
pub fn routes(valid: &ValidatedCluster, observed: &ObservedCluster) -> Vec<TlsRoute> {
    let mut all: Vec<TlsRoute> = Vec::new();
    let present = &observed.routes.by_name;
    for listener in valid.listeners.iter().filter(|_| observed.routes.unavailable.is_none()) {
        for broker in valid.brokers.iter().map(|broker| Some(broker.id)).chain([None]) {
            let Some(mut spec) = route::wanted(&valid.name, listener, broker) else { continue };
            let is_taken = present.values().chain(&all).any(|other| other.spec.conflicts_with(&spec, &valid.namespace));
            if is_taken || !observed.services.get(spec.service()).is_some_and(route::is_backend) {
                continue;
            }
            if let Some(live) = present.get(&spec.name()) {
                live.keep_former_parents(&mut spec);
            }
            let labels = broker.map(|id| (names::BROKER_ID.to_owned(), id.to_string())).into_iter().collect();
            let additions = TemplateMetadata { labels, annotations: listener_annotations(listener, broker) };
            let metadata = owned_metadata(valid, spec.name(), Some(&additions));
            all.push(TlsRoute { types: TypeMeta::resource::<TlsRoute>(), metadata, spec, ..TlsRoute::default() });
        }
    }
    all
}

/// The routes to delete. Those of a removed broker or listener go with their Services, which are `outdated` then. A former host
/// stays until its broker has restarted, and a former bootstrap host until the new one is accepted.
pub fn outdated_routes(valid: &ValidatedCluster, observed: &ObservedCluster, outdated: &[Service]) -> Vec<TlsRoute> {
    let is_needed = |live: &TlsRoute| {
        let (service, broker) = (live.spec.service(), live.broker());
        let has_service = |listener: &&Listener| service.starts_with(&format!("{}-{}-", valid.name, listener.name));
        let is_member = broker.is_none_or(|id| valid.brokers.iter().any(|member| member.id == id));
        let Some(listener) = valid.listeners.iter().find(has_service).filter(|_| is_member) else {
            return observed.services.contains_key(service) && outdated.iter().all(|gone| gone.name_any() != service);
        };
        let Some(wanted) = route::wanted(&valid.name, listener, broker) else { return false };
        if wanted.host() == live.spec.host() {
            return true;
        }
        let Some(id) = broker else { return !live.is_refused() && observed.routes.obstacle(&wanted).is_some() };
        let config_map = observed.config_maps.get(&id);
        let configured = config_map.and_then(|config_map| advertised_of(config_map, &listener.name));
        // The rollout writes the ConfigMap before the broker may stop.
        let awaits_restart =
            observed.pods.get(&id).is_some_and(|pod| config_map.is_none_or(|config_map| !has_config(pod, config_map)));
        configured.is_some_and(|address| address.host == live.spec.host()) || awaits_restart && !live.is_refused()
    };
    let own = observed.routes.by_name.values().filter(|live| live.is_generated());
    own.filter(|live| live.metadata.deletion_timestamp.is_none() && !is_needed(live)).cloned().collect()
}
