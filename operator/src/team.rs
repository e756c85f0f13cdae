// SPDX-License-Identifier: Apache-2.0
//! Reconciles a `Team`: find the owner of its group -> validate -> list the group -> change its access control lists -> status.
//!
//! The access of a deleted Team ends in the same pass as the access of deleted Users, in [`crate::user::known_users`].

use std::sync::Arc;
use std::time::{Duration, Instant};

use kube::api::Api;
use kube::runtime::controller::Action;
use kube::runtime::events::EventType;
use kube::{Resource, ResourceExt};
use odradek_crds::{Kind, Team};
use odradek_plan::cluster::reference::{self, ClusterState, ReferencedCluster};
use odradek_plan::failure::WRITE_CONFLICT;
use odradek_plan::pause::Observation;
use odradek_plan::team::{self, ValidatedTeam, cluster_key, principal};
use odradek_plan::user::holder::Holder;
use odradek_plan::user::plan::observe;
use odradek_plan::user::status::{UserOutcome, waiting_for_authorization};
use tracing::info;

use crate::backoff::CONFLICT_RETRY;
use crate::calls::with_timeout;
use crate::context::Context;
use crate::reconcile_error::ReconcileError;
use crate::user::{known_teams, known_users};
use crate::{resource_writes, user_list};

/// Name of the kind in logs and metrics.
pub(crate) const KIND: &str = Kind::Team.name();

/// Requeue interval if there is nothing to do, to detect changes made in Kafka.
const RESYNC: Duration = Duration::from_mins(5);

/// Reconciles a Team. `state` may be outdated.
///
/// # Errors
/// Fails if a call to the API server fails. An invalid spec is reported in the status instead.
pub(crate) async fn reconcile(
    cached: &Team,
    state: &ClusterState,
    context: &Context,
) -> Result<Action, ReconcileError> {
    let (name, namespace) = (cached.name_any(), cached.namespace().unwrap_or_default());
    let (principal, key) = (principal(cached), cluster_key(cached));
    // Locks the group until the status is written: other Teams and the revocations read that status.
    let _name_lock = match state {
        ClusterState::Exists(_) => Some(context.known_users.of(&key).lock_name(&principal).await),
        ClusterState::NotFound | ClusterState::Deleting => None,
    };
    let api: Api<Team> = Api::namespaced(context.client.clone(), &namespace);
    let live = with_timeout(format!("get Team {name}"), api.get_opt(&name)).await?;
    // The watch reports a change of the group, and a deletion.
    let Some(own) = live.filter(|live| team::claims(live, &principal, &key)) else { return Ok(Action::await_change()) };
    let outcome = match state.reachable(&key) {
        Ok(cluster) => {
            let listed = user_list::load(&key, context).await?.namespace_of(&principal);
            let teams = known_teams::live(&key, &principal, listed.as_deref(), Some(&own), context).await?;
            let holder = Holder { name: &principal, namespace: &namespace, cluster: &key };
            let managed = manage(&own, holder, &teams, listed.as_deref(), (state, cluster), context);
            Box::pin(managed).await.unwrap_or_else(|outcome| outcome)
        }
        Err((reason, message)) => match team::validate(&own, state) {
            Ok(_) => UserOutcome::WaitingForCluster { reason, message },
            Err(errors) => UserOutcome::Invalid(errors),
        },
    };
    if matches!(outcome, UserOutcome::Retrying { reason: WRITE_CONFLICT, .. }) {
        return Ok(Action::requeue(CONFLICT_RETRY));
    }
    let status = team::status(&own, &outcome, &Context::now());
    resource_writes::update_status(&own, own.status.as_ref(), &status, |of| &of.conditions, context).await?;
    if outcome.needs_retry() {
        return Ok(Action::requeue(context.backoff.next(KIND, &namespace, &name)));
    }
    context.backoff.reset(KIND, &namespace, &name);
    Ok(Action::requeue(RESYNC))
}

/// Changes the access control lists if `own` is the owner among the `teams` for its group. An error is an outcome too.
async fn manage(
    own: &Team,
    holder: Holder<'_>,
    teams: &[Arc<Team>],
    listed: Option<&str>,
    (state, cluster): (&ClusterState, &ReferencedCluster),
    context: &Context,
) -> Result<UserOutcome, UserOutcome> {
    let kafka = &*context.kafka;
    holder.check_access(cluster, &[]).map_err(|error| UserOutcome::Revoked(vec![error]))?;
    if let Some(owner) = team::owner(teams, listed, state).filter(|owner| owner.uid() != own.uid()) {
        return Err(UserOutcome::Revoked(vec![team::conflict(own, owner)]));
    }
    let ValidatedTeam { desired, is_limited } = match team::validate(own, state) {
        Ok(valid) => valid,
        Err(errors) => {
            if holder.is_tenant() && listed == Some(holder.namespace) {
                team::apply(holder, |present| team::still_admitted(&holder, present, cluster), kafka).await?;
            }
            return Err(UserOutcome::Invalid(errors));
        }
    };
    if let Some(reason) = reference::pause(None, holder.cluster, state) {
        let view = kafka.user(holder.cluster, holder.name).await;
        return Ok(UserOutcome::Paused(
            reason,
            view.map_or(Observation::Failed, |view| observe(&desired, &view, None, &[])),
        ));
    }
    if holder.is_tenant() {
        context.acl_changes.check(holder.namespace, Instant::now())?;
        match listed {
            None => team::check_takeover(&holder, &kafka.user(holder.cluster, holder.name).await?, cluster)?,
            // A tenant cannot remove the denials of an administrator's Team that was just deleted.
            Some(former) if former == holder.cluster.namespace => {
                known_teams::revoke(Holder { namespace: former, ..holder }, context).await?;
            }
            Some(_) => {}
        }
    }
    // Before the first change in Kafka, so that no deletion leaves access behind.
    known_users::record_team(holder, context).await?;
    if let Some((count, note)) = team::apply(holder, |_| desired.acls.clone(), kafka).await? {
        if holder.is_tenant() {
            context.acl_changes.add(holder.namespace, count, Instant::now());
        }
        context.metrics.count_write(KIND);
        info!(cluster = holder.cluster.name, namespace = holder.cluster.namespace, "{note}");
        if team::is_applied(own) {
            context
                .publish_event(&own.object_ref(&()), None, EventType::Normal, "ChangedAccess", "Reconcile", note)
                .await;
        }
    }
    let obstacles = team::obstacles(&desired, cluster);
    if let Some(waiting) = waiting_for_authorization(cluster).filter(|_| obstacles.is_empty()) {
        return Err(waiting);
    }
    Ok(UserOutcome::Managed { secret: None, config_map: None, certificate_expires_at: None, obstacles, is_limited })
}
