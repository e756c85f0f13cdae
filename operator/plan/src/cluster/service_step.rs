// SPDX-License-Identifier: Apache-2.0
//! Decides what a reconciliation does about an HTTP service. Does no I/O.

use odradek_crds::Cluster;

use super::http_service::{HttpService, ServiceKind, ServiceListeners, condition};
use super::validated::{Pause, ValidatedCluster};
use super::{ObservedCluster, client_access};
use crate::conditions::{self, ConditionStatus, NewCondition, new_condition};
use crate::failure::ValidationError;

/// What a reconciliation does about a service.
#[derive(Debug)]
pub enum Step<'a> {
    /// Nothing, without any request: the Cluster has no such service, and no object of a former one.
    Nothing,
    /// Changes nothing, and reports this condition.
    Report(NewCondition),
    /// Deletes the objects.
    Remove,
    /// Writes the objects.
    Write(&'a HttpService, Box<ServiceListeners>),
}

/// Decides the next step.
pub fn step<'a>(
    kind: ServiceKind,
    cluster: &Cluster,
    valid: &'a ValidatedCluster,
    observed: &ObservedCluster,
) -> Step<'a> {
    let (type_, title) = (kind.condition(), kind.title());
    // The Service is created first and deleted last, and each reconciliation lists it anyway. The condition covers a Service
    // that a user has deleted.
    let has_service = observed.services.contains_key(&kind.name(&valid.name));
    let status = cluster.status.as_ref();
    let has_condition = status.is_some_and(|status| conditions::find(&status.conditions, type_).is_some());
    let service = match valid.http_services.get(&kind) {
        None if !has_service && !has_condition => return Step::Nothing,
        _ if valid.pause == Pause::Everything => {
            let message = format!("spec.paused is true, so the operator neither changes nor checks the {title}");
            return Step::Report(new_condition(type_, ConditionStatus::Unknown, condition::PAUSED, message));
        }
        None => return Step::Remove,
        Some(Err(ValidationError { reason, message })) => {
            let kept = if has_service {
                format!("; until this is corrected, the {title} keeps its current settings")
            } else {
                String::new()
            };
            return Step::Report(condition::not_ready(kind, reason, format!("{message}{kept}")));
        }
        Some(Ok(service)) => service,
    };
    // As for a Topic: the service creates its topic with a replica on each of up to three brokers that have registered by then.
    if kind.is_replicated() && !has_service && status.is_none_or(|status| status.version.is_none()) {
        let message = "not all brokers have started yet; see the condition Ready";
        return Step::Report(condition::not_ready(kind, condition::WAITING_FOR_BROKERS, message));
    }
    // Without brokers, the cluster id in the annotations of the objects is not known yet.
    let known = if valid.brokers.is_empty() { Vec::new() } else { client_access::listeners(cluster) };
    let find = |name: &'a str| known.iter().find(|listener| listener.name == name).cloned().ok_or(name);
    let pending = client_access::pending_listeners(cluster);
    match (find(&service.listener), find(service.own_listener())) {
        (Ok(callers), Ok(own)) if has_service && (pending.contains(&callers.name) || pending.contains(&own.name)) => {
            let message = format!(
                "the {title} keeps its current settings until all brokers serve its listener; see status.rollout"
            );
            Step::Report(condition::not_ready(kind, condition::WAITING_FOR_BROKERS, message))
        }
        (Ok(callers), Ok(own)) => Step::Write(service, Box::new(ServiceListeners { callers, own })),
        (Err(name), _) | (_, Err(name)) => {
            let message = format!("listener {name} has no address yet; see the condition Ready");
            Step::Report(condition::not_ready(kind, condition::WAITING_FOR_BROKERS, message))
        }
    }
}
