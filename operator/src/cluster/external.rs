// SPDX-License-Identifier: Apache-2.0
//! Writes the Services and TLSRoutes of listeners for clients outside of Kubernetes, before all other objects: the brokers'
//! configuration and certificates depend on the ports and addresses that these Services get.
//! `odradek_plan::cluster::external` reads them.

use std::collections::BTreeSet;

use futures::{StreamExt, stream};
use k8s_openapi::api::core::v1::Service;
use kube::ResourceExt;
use kube::api::Api;
use odradek_crds::Cluster;
use odradek_plan::cluster::external::{is_external, outdated_services};
use odradek_plan::cluster::route::{TlsRoute, is_backend};
use odradek_plan::cluster::validated::ValidatedCluster;
use odradek_plan::cluster::{ObservedCluster, build, validate};
use odradek_plan::failure::PhaseFailure;

use super::deletion::delete;
use super::objects::{Writer, call_failure};
use super::{CONCURRENT_CALLS, may_write};
use crate::apply::phase_failure;
use crate::context::Context;

/// Writes the Services and routes, and deletes those that are not needed any more. Returns the Cluster with their addresses, and
/// the failures.
pub(super) async fn write_services(
    cluster: &Cluster,
    valid: ValidatedCluster,
    observed: &mut ObservedCluster,
    context: &Context,
) -> (ValidatedCluster, Vec<PhaseFailure>) {
    let desired = build::external_services(&valid, observed);
    let outdated: Vec<Service> = outdated_services(observed, &desired, &valid.listeners).into_iter().cloned().collect();
    let has_none = outdated.is_empty() && !valid.listeners.iter().any(is_external);
    if has_none || !may_write(&valid) {
        return (valid, Vec::new());
    }
    let writer = Writer { cluster, valid: &valid, context };
    let mut failures = Vec::new();
    let routes: Api<TlsRoute> = Api::namespaced(context.client.clone(), &valid.namespace);
    for live in build::outdated_routes(&valid, observed, &outdated) {
        if let Err(error) = delete(&routes, &live.metadata).await {
            failures.push(call_failure(error));
            continue;
        }
        writer.publish_write("Deleted", &live).await;
        observed.routes.by_name.remove(&live.name_any());
    }
    let services: Api<Service> = Api::namespaced(context.client.clone(), &valid.namespace);
    // Services with these names are created only once the old ones are gone, which the watch reports.
    let mut terminating: BTreeSet<String> = BTreeSet::new();
    for live in outdated.iter().filter(|live| !observed.routes.need(live)) {
        match delete(&services, &live.metadata).await {
            Ok(()) => writer.publish_write("Deleted", live).await,
            Err(error) => failures.push(call_failure(error)),
        }
        terminating.insert(live.name_any());
    }
    let is_terminating = |live: &&Service| live.metadata.deletion_timestamp.is_some();
    terminating.extend(observed.services.values().filter(is_terminating).map(ResourceExt::name_any));
    observed.services.retain(|name, _| !terminating.contains(name));

    let present = &observed.services;
    // The futures are created first: a closure in the stream would make the whole reconciliation not `Send`.
    let writes: Vec<_> = desired
        .iter()
        .filter(|service| !terminating.contains(&service.name_any()))
        // With another type, the Service would no longer show that routes are left.
        .filter(|service| {
            is_backend(service) || !present.get(&service.name_any()).is_some_and(|live| observed.routes.need(live))
        })
        .map(|service| writer.write(service, present.get(&service.name_any())))
        .collect();
    let written: Vec<_> = stream::iter(writes).buffered(CONCURRENT_CALLS).collect().await;
    for result in written {
        match result {
            Ok(live) => {
                observed.services.insert(live.name_any(), live);
            }
            Err(error) => failures.push(phase_failure(&error)),
        }
    }
    for route in build::routes(&valid, observed) {
        match writer.write(&route, observed.routes.by_name.get(&route.name_any())).await {
            Ok(live) => {
                observed.routes.by_name.insert(live.name_any(), live);
            }
            Err(error) => failures.push(phase_failure(&error)),
        }
    }
    (validate::validate(cluster, observed, &context.settings), failures)
}
