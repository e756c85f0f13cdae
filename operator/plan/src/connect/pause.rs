// SPDX-License-Identifier: Apache-2.0
//! Checks whether the workers of a paused Connect still work. They follow neither their spec nor their Cluster, so a
//! change of the Cluster can lock them out. That change is not held back, because a tenant could then keep an
//! administrator from securing the Cluster.

use odradek_crds::connect::USER_NOT_READY;
use odradek_crds::{Cluster, Connect, User};

use super::revision::Revision;
use super::rollout::Workers;
use super::validate::cluster_key;
use super::{config, diagnosis};
use crate::cluster::client_access::{ClientListener, ListenerAuthentication};
use crate::cluster::pod::is_ready;
use crate::cluster::reference::{ClusterState, ReferencedCluster};
use crate::conditions::{self, NewCondition, new_condition};

/// The client settings that a listener prescribes.
const PROTOCOL_SETTINGS: [&str; 3] = ["security.protocol", "sasl.mechanism", "ssl.keystore.type"];

/// The reason and the message of a condition.
type Problem = (&'static str, String);

/// The condition `Ready` of a paused Connect. `user` is the existing User of its workers.
pub fn ready(connect: &Connect, cluster: Option<&Cluster>, user: Option<&User>, workers: &Workers) -> NewCondition {
    match check(connect, cluster, user, workers) {
        Ok(()) => new_condition("Ready", true, "Reconciled", "all workers are ready"),
        Err((reason, message)) => new_condition("Ready", false, reason, message),
    }
}

fn check(connect: &Connect, cluster: Option<&Cluster>, user: Option<&User>, workers: &Workers) -> Result<(), Problem> {
    let Some(revision) = workers.revision() else {
        return Err(("Paused", "the workers do not exist; end the pause to create them".into()));
    };
    let state = cluster.map_or(ClusterState::NotFound, ClusterState::of);
    check_listener(connect, &revision, state.reachable(&cluster_key(connect))?)?;
    let of_user = user.and_then(|user| conditions::find(&user.status.as_ref()?.conditions, "Ready"));
    if revision.has_user && of_user.is_none_or(|ready| ready.status != "True") {
        let cause = of_user.map_or("it does not exist or has no status", |ready| ready.message.as_str());
        return Err((USER_NOT_READY, format!("the workers' User is not ready: {cause}")));
    }
    // `spec.replicas` may have changed during the pause.
    let wanted = workers.stateful_set.as_ref().and_then(|live| live.spec.as_ref()?.replicas).unwrap_or(0);
    let (ready, others): (Vec<_>, Vec<_>) = workers.pods.iter().partition(|pod| is_ready(pod));
    if ready.len() >= wanted as usize {
        return Ok(());
    }
    Err(match others.into_iter().find_map(diagnosis::problem) {
        Some(problem) => (problem.reason, problem.message),
        None => ("Starting", format!("{} of {wanted} workers are ready", ready.len())),
    })
}

fn check_listener(connect: &Connect, revision: &Revision, cluster: &ReferencedCluster) -> Result<(), Problem> {
    let name = &revision.listener;
    let is_unchanged = |listener: &ClientListener| {
        let needed = config::client_settings(connect, listener);
        PROTOCOL_SETTINGS.iter().all(|setting| needed.get(*setting) == revision.client_settings.get(*setting))
    };
    if !cluster.listeners.iter().any(|listener| listener.name == *name && is_unchanged(listener)) {
        let message = format!("the workers' listener {name} was removed or uses another protocol now; end the pause");
        return Err(("ListenerChanged", message));
    }
    let is_super_user = cluster.super_users.iter().any(|user| user.trim_start_matches("User:") == "ANONYMOUS");
    let is_restricted = !revision.has_user && cluster.has_authorization && !is_super_user;
    // Workers that would stay anonymous without the pause rely on ACLs that were set by hand, so only their probes can tell.
    let has_accounts = |listener: &ClientListener| {
        !matches!(listener.authentication, ListenerAuthentication::None | ListenerAuthentication::Token)
    };
    if is_restricted && connect.spec.listener.as_ref() != Some(name) && cluster.listeners.iter().any(has_accounts) {
        let message = format!(
            "the Cluster checks ACLs now, but the workers use listener {name} without a login; end the pause, so that \
             they move to a listener with a login"
        );
        return Err(("LoginRequired", message));
    }
    Ok(())
}
