// SPDX-License-Identifier: Apache-2.0
//! The parts of a reconciliation that are specific to a User for a ServiceAccount: its ConfigMap, and the check that the
//! ServiceAccount exists.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{ConfigMap, ServiceAccount};
use kube::ResourceExt;
use kube::api::{Api, DeleteParams, Preconditions};
use odradek_crds::User;
use odradek_crds::user::AuthenticationType;
use odradek_plan::cluster::client_access::ClientListener;
use odradek_plan::cluster::reference::{self, ClusterState, ReferencedCluster};
use odradek_plan::ownership::check_owner;
use odradek_plan::pause::Observation;
use odradek_plan::user::service_account::{self, NO_SERVICE_ACCOUNT};
use odradek_plan::user::status::UserOutcome;
use odradek_plan::user::{reconcile, validate};

use super::KIND;
use super::own_secret::{failed_call, outcome_of};
use crate::apply::{ApplyOutcome, apply, phase_failure};
use crate::calls::with_timeout;
use crate::context::Context;
use crate::planted::PlantedBug;

/// Ends the access of a User whose ServiceAccount does not exist, since a token outlives its ServiceAccount. The error is the
/// outcome of the reconciliation.
pub(super) async fn check_exists(
    user: &User,
    siblings: &[Arc<User>],
    state: &ClusterState,
    context: &Context,
) -> Result<(), UserOutcome> {
    let key = validate::cluster_key(user);
    let is_active = reference::pause(None, &key, state).is_none() && state.reachable(&key).is_ok();
    if user.spec.authentication.type_ != AuthenticationType::ServiceAccount
        || !is_active
        || validate::check_name(user, siblings, state).is_err()
    {
        return Ok(());
    }
    let (namespace, name) = (user.namespace().unwrap_or_default(), user.name_any());
    let accounts: Api<ServiceAccount> = Api::namespaced(context.client.clone(), &namespace);
    let found =
        with_timeout(format!("get ServiceAccount {name}"), accounts.get_opt(&name)).await.map_err(failed_call)?;
    if found.is_some_and(|account| account.metadata.deletion_timestamp.is_none()) {
        return Ok(());
    }
    if let Some(username) = validate::managed_name(user)
        && !context.planted.has(PlantedBug::DeletedServiceAccountNotRevoked)
    {
        reconcile::revoke(&key, username, &*context.kafka).await?;
    }
    let message = format!(
        "ServiceAccount {name} does not exist, so the user has no permissions; create it in namespace {namespace}"
    );
    Err(UserOutcome::Retrying { reason: NO_SERVICE_ACCOUNT, message })
}

/// Writes the ConfigMap, and returns its listener. Without a listener, an existing ConfigMap stays as it is.
pub(super) async fn write_files<'a>(
    user: &User,
    cluster: &'a ReferencedCluster,
    context: &Context,
) -> Result<Option<&'a ClientListener>, UserOutcome> {
    let live = read(user, context).await?;
    let listener = service_account::listener(user, cluster, live.as_ref());
    if let Some(listener) = listener {
        write(user, listener, live.as_ref(), context).await?;
    }
    Ok(listener)
}

/// Renews the CAs in the ConfigMap of a paused or invalid User, whose pods would otherwise stop trusting the brokers.
pub(super) async fn renew_authorities(
    user: &User,
    cluster: &ReferencedCluster,
    context: &Context,
) -> Result<(), UserOutcome> {
    let Some(live) = read(user, context).await? else { return Ok(()) };
    match service_account::listener(user, cluster, Some(&live)) {
        Some(listener) if service_account::has_other_authority(&live, listener) => {
            write(user, listener, Some(&live), context).await
        }
        _ => Ok(()),
    }
}

/// Checks whether the ConfigMap of a paused User still works.
pub(super) async fn observe(
    user: &User,
    cluster: &ReferencedCluster,
    context: &Context,
) -> Result<Observation, UserOutcome> {
    Ok(service_account::observe(user, cluster, read(user, context).await?.as_ref()))
}

/// Deletes the ConfigMap of a User that has another type of authentication now.
pub(super) async fn delete_files(user: &User, context: &Context) -> Result<(), UserOutcome> {
    if user.status.as_ref().is_none_or(|status| status.config_map.is_none()) {
        return Ok(());
    }
    let live = read(user, context).await?;
    let Some(live) = live.filter(|live| check_owner(live, &service_account::ownership(user)).is_ok()) else {
        return Ok(());
    };
    let (name, api) = (live.name_any(), config_maps(user, context));
    let preconditions = Some(Preconditions { uid: live.uid(), ..Preconditions::default() });
    let params = DeleteParams { preconditions, ..DeleteParams::default() };
    match with_timeout(format!("delete ConfigMap {name}"), api.delete(&name, &params)).await {
        Err(error) if !matches!(error.code(), Some(404 | 409)) => Err(failed_call(error)),
        _ => Ok(()),
    }
}

async fn read(user: &User, context: &Context) -> Result<Option<ConfigMap>, UserOutcome> {
    let name = user.name_any();
    with_timeout(format!("get ConfigMap {name}"), config_maps(user, context).get_opt(&name)).await.map_err(failed_call)
}

async fn write(
    user: &User,
    listener: &ClientListener,
    live: Option<&ConfigMap>,
    context: &Context,
) -> Result<(), UserOutcome> {
    let (desired, ownership) = (service_account::config_map(user, listener), service_account::ownership(user));
    let written = Box::pin(apply(&context.client, &desired, &ownership, live)).await;
    let (outcome, _) = written.map_err(|error| outcome_of(&phase_failure(&error)))?;
    if outcome != ApplyOutcome::Unchanged {
        context.metrics.count_write(KIND);
    }
    Ok(())
}

fn config_maps(user: &User, context: &Context) -> Api<ConfigMap> {
    Api::namespaced(context.client.clone(), &user.namespace().unwrap_or_default())
}
