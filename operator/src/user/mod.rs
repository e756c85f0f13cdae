// SPDX-License-Identifier: Apache-2.0
//! Reconciles a `User`: validate -> password or certificate -> compare with Kafka -> change -> Secret -> status.
//!
//! The Secret is written after the brokers know the user. So a pod that waits for the Secret can work at once.

mod certificate;
pub mod known_users;
mod own_secret;
mod password;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Secret;
use kube::api::Api;
use kube::runtime::controller::Action;
use kube::runtime::events::EventType;
use kube::{Resource, ResourceExt};
use odradek_crds::user::AuthenticationType;
use odradek_crds::{User, UserStatus};
use odradek_plan::cluster::certificates::text_of;
use odradek_plan::cluster::reference::{self, CLUSTER_NOT_AVAILABLE, ClusterState, ReferencedCluster};
use odradek_plan::cluster::validate::ValidationError;
use odradek_plan::conditions;
use odradek_plan::kafka::KafkaError;
use odradek_plan::kafka::users::{UserChanges, UserView};
use odradek_plan::user::client_files::{self, Login, Proof};
use odradek_plan::user::credential::Credential;
use odradek_plan::user::status::UserOutcome;
use odradek_plan::user::validate::ValidatedUser;
use odradek_plan::user::{plan, reconcile, secret, status, validate};
use tracing::info;

use crate::apply::{ApplyOutcome, apply, phase_failure};
use crate::calls::with_timeout;
use crate::context::Context;
use crate::reconcile_error::ReconcileError;
use crate::{live_cluster, random, resource_writes};

/// Name of the kind in logs and metrics.
pub const KIND: &str = "User";

/// Requeue interval if there is nothing to do, to detect changes made in Kafka and in Secrets, which are not watched.
const RESYNC: Duration = Duration::from_mins(5);
/// Requeue interval of a User that waits for its Cluster or conflicts with another User. A change of those triggers a
/// reconciliation earlier, unless they are in another namespace of an operator for named namespaces.
const BLOCKED_RESYNC: Duration = Duration::from_mins(2);

/// Requeue interval if the cached resource is too old.
const CACHE_RETRY: Duration = Duration::from_secs(1);

/// Reconciles a User. `siblings` are the other Users with this name in this Cluster. `cluster` may be outdated.
pub async fn reconcile(
    user: &User,
    siblings: &[Arc<User>],
    cluster: &ClusterState,
    context: &Context,
) -> Result<Action, ReconcileError> {
    let name = user.name_any();
    // Reads the User again, since the cached one may lack the status that the previous reconciliation has written.
    let users: Api<User> = Api::namespaced(context.client.clone(), &user.namespace().unwrap_or_default());
    let cached = user;
    let Some(mut user) = with_timeout(format!("get User {name}"), users.get_opt(&name)).await? else {
        return Ok(Action::await_change());
    };
    let is_renamed = !validate::is_same_user(&user, cached) || user.username() != cached.username();
    if user.uid() != cached.uid() || is_renamed {
        // `siblings` and `cluster` belong to the cached one, which may count as the owner of its former name.
        return Ok(Action::requeue(CACHE_RETRY));
    }
    if user.meta().deletion_timestamp.is_some() {
        // A finalizer of others delays its end, but not that of its access.
        context.known_users.deletion.notify_one();
        return Ok(Action::await_change());
    }
    let outcome = match validate::validate(&user, siblings, cluster) {
        Err(errors) => refuse(&user, siblings, errors, context).await?,
        Ok(valid) => {
            let pause = reference::pause(user.spec.paused, &valid.cluster, cluster);
            match (pause, cluster.reachable(&valid.cluster)) {
                (Some(reason), _) => {
                    let renewed = renew_certificate(&user, &valid, cluster, context).await;
                    renewed.err().unwrap_or(UserOutcome::Paused(reason))
                }
                // Before the first change in Kafka, so that no deletion leaves access behind.
                (None, Ok(reachable)) => match known_users::record(&user, context).await {
                    Ok(()) => change_access(&mut user, &valid, cluster, reachable, context).await?,
                    Err(outcome) => outcome,
                },
                (None, Err((reason, message))) => UserOutcome::WaitingForCluster { reason, message },
            }
        }
    };
    update_status(&user, &outcome, context).await
}

/// Ends what the User had under a former name, and brings the current one in line with the spec.
async fn change_access(
    user: &mut User,
    valid: &ValidatedUser,
    cluster: &ClusterState,
    reachable: &ReferencedCluster,
    context: &Context,
) -> Result<UserOutcome, ReconcileError> {
    if let Err(error) = revoke_former_name(user, cluster, context).await {
        return Ok(error.into());
    }
    record_name(user, context).await?;
    Ok(manage(user, valid, reachable, context).await.unwrap_or_else(|outcome| outcome))
}

/// Ends the access of a User that its Cluster does not admit any more. Any other invalid User keeps what the brokers
/// have.
async fn refuse(
    user: &User,
    siblings: &[Arc<User>],
    errors: Vec<ValidationError>,
    context: &Context,
) -> Result<UserOutcome, ReconcileError> {
    let key = validate::cluster_key(user);
    if !validate::is_managed(user) || user.namespace().as_ref() == Some(&key.namespace) {
        return Ok(UserOutcome::Invalid(errors));
    }
    // The cached Cluster may be outdated, or unreadable after a change of the operator's version.
    let live = live_cluster::find(&key, context).await?;
    let state = live.as_ref().map_or(ClusterState::NotFound, ClusterState::of);
    let Err(errors) = validate::validate(user, siblings, &state) else {
        let message = "the Cluster has changed meanwhile".to_owned();
        return Ok(UserOutcome::WaitingForCluster { reason: CLUSTER_NOT_AVAILABLE, message });
    };
    let ClusterState::Exists(cluster) = &state else { return Ok(UserOutcome::Invalid(errors)) };
    let is_excluded = validate::is_excluded(user, &errors, cluster);
    let has_other_owner = validate::has_other_owner(&user.username(), siblings, &state);
    let ended = async {
        if is_excluded {
            revoke_former_name(user, &state, context).await?;
        }
        if has_other_owner {
            return Ok(());
        }
        if is_excluded {
            return reconcile::revoke(&key, &user.username(), &*context.kafka).await;
        }
        let view = context.kafka.user(&key, &user.username()).await?;
        let deleted_acls = validate::refused_acls(user, &view.acls.unwrap_or_default(), cluster);
        if deleted_acls.is_empty() {
            return Ok(());
        }
        let changes = UserChanges { deleted_acls, ..UserChanges::default() };
        context.kafka.alter_user(&key, &user.username(), &changes).await
    };
    Ok(match ended.await {
        Ok(()) if is_excluded => UserOutcome::Revoked(errors),
        Ok(()) => UserOutcome::Invalid(errors),
        Err(error) => error.into(),
    })
}

/// Revokes what the User had under the name of another kind of authentication.
async fn revoke_former_name(user: &User, cluster: &ClusterState, context: &Context) -> Result<(), KafkaError> {
    match validate::former_name(user) {
        Some(former) => known_users::revoke_unless_owned(&validate::cluster_key(user), former, cluster, context).await,
        None => Ok(()),
    }
}

/// Writes the name into the status before the brokers know it. Otherwise a failure afterwards could leave access that
/// no deletion revokes.
async fn record_name(user: &mut User, context: &Context) -> Result<(), ReconcileError> {
    let username = Some(user.username());
    let present = user.status.clone().unwrap_or_default();
    if present.username != username {
        let status = UserStatus { username, ..present };
        resource_writes::write_status(user, &status, &context.client).await?;
        user.status = Some(status);
    }
    Ok(())
}

/// Brings brokers and Secret in line with the spec. An error is an outcome too.
async fn manage(
    user: &User,
    valid: &ValidatedUser,
    cluster: &ReferencedCluster,
    context: &Context,
) -> Result<UserOutcome, UserOutcome> {
    let desired = &valid.desired;
    if user.spec.authentication.type_ == AuthenticationType::OAuth {
        let view = alter(user, valid, None, context).await?;
        own_secret::delete(user, context).await?;
        let obstacles = plan::no_authorization(desired, &view).into_iter().collect();
        return Ok(UserOutcome::Managed { secret: None, certificate_expires_at: None, obstacles });
    }
    let live = own_secret::read(user, context).await?;
    let (view, written, certificate_expires_at);
    if let Some(mechanism) = desired.mechanism {
        let credential = password::determine(user, live.as_ref(), context).await?;
        view = alter(user, valid, Some(&credential), context).await?;
        let proof = Proof::Password(&credential.password, mechanism);
        written = write_secret(user, proof, credential.annotations(), cluster, live.as_ref(), context).await?;
        certificate_expires_at = None;
    } else {
        let signed = certificate::determine(user, &valid.cluster, cluster, live.as_ref(), context).await?;
        view = alter(user, valid, None, context).await?;
        let proof = Proof::Certificate(&signed.identity);
        written = write_secret(user, proof, signed.annotations(), cluster, live.as_ref(), context).await?;
        certificate_expires_at = Some(signed.expires_at);
    }
    let obstacles = written.into_iter().chain(plan::no_authorization(desired, &view)).collect();
    Ok(UserOutcome::Managed { secret: Some(user.name_any()), certificate_expires_at, obstacles })
}

/// Renews the certificate of a paused User if it expires soon. Changes nothing else.
async fn renew_certificate(
    user: &User,
    valid: &ValidatedUser,
    cluster: &ClusterState,
    context: &Context,
) -> Result<(), UserOutcome> {
    let ClusterState::Exists(cluster) = cluster else { return Ok(()) };
    if user.spec.authentication.type_ != AuthenticationType::Tls {
        return Ok(());
    }
    let Some(live) = own_secret::read(user, context).await? else { return Ok(()) };
    let signed = certificate::determine(user, &valid.cluster, cluster, Some(&live), context).await?;
    if text_of(&live, client_files::CERTIFICATE).as_ref() != Some(&signed.identity.certificate) {
        let proof = Proof::Certificate(&signed.identity);
        write_secret(user, proof, signed.annotations(), cluster, Some(&live), context).await?;
    }
    Ok(())
}

/// Changes what differs in Kafka. Returns what the brokers had before.
async fn alter(
    user: &User,
    valid: &ValidatedUser,
    credential: Option<&Credential>,
    context: &Context,
) -> Result<UserView, KafkaError> {
    let (view, note) = reconcile::apply(valid, credential, &*context.kafka).await?;
    if let Some(note) = note {
        let ValidatedUser { cluster, desired } = valid;
        context.metrics.count_write(KIND);
        info!(user = desired.name, cluster = cluster.name, namespace = cluster.namespace, "{note}");
        context.publish_event(&user.object_ref(&()), None, EventType::Normal, "ChangedAccess", "Reconcile", note).await;
    }
    Ok(view)
}

/// Writes all that a client needs into the User's Secret. Returns an error if no listener accepts it.
async fn write_secret(
    user: &User,
    proof: Proof<'_>,
    annotations: BTreeMap<String, String>,
    cluster: &ReferencedCluster,
    live: Option<&Secret>,
    context: &Context,
) -> Result<Option<ValidationError>, UserOutcome> {
    let listener = client_files::listener(&proof, client_files::candidates(user, &cluster.listeners));
    let obstacle = listener.is_none().then(|| plan::no_listener(&proof));
    let username = user.username();
    let files = client_files::files(&Login { username: &username, proof }, listener);
    let new = &secret::build(user, annotations, &files, live, &random::bytes()).map_err(|error| {
        UserOutcome::Rejected { reason: "InvalidAuthority", message: format!("cannot build the key store: {error}") }
    })?;
    let written = Box::pin(apply(&context.client, new, &secret::ownership(user), live)).await;
    let reason = match written.map_err(|error| own_secret::outcome_of(&phase_failure(&error)))?.0 {
        ApplyOutcome::Created => "Created",
        ApplyOutcome::Updated => "Updated",
        ApplyOutcome::Unchanged => return Ok(obstacle),
    };
    context.metrics.count_write(KIND);
    let name = new.name_any();
    info!(
        user = name,
        namespace = user.namespace().unwrap_or_default(),
        "{} Secret of the user",
        reason.to_lowercase()
    );
    let note = format!("{} Secret {name}", reason.to_lowercase());
    let related = Some(new.object_ref(&()));
    context.publish_event(&user.object_ref(&()), related, EventType::Normal, reason, "Apply", note).await;
    Ok(obstacle)
}

/// Whether an older User has the same name.
pub fn has_conflict(user: &User) -> bool {
    let conditions = user.status.as_ref().map(|status| status.conditions.as_slice()).unwrap_or_default();
    conditions::find(conditions, "Stalled").is_some_and(|stalled| stalled.reason == validate::USER_CONFLICT)
}

/// Writes the status and returns when to reconcile again.
async fn update_status(user: &User, outcome: &UserOutcome, context: &Context) -> Result<Action, ReconcileError> {
    let (namespace, name) = (user.namespace().unwrap_or_default(), user.name_any());
    let changed = write_status(user, &status::status(user, outcome, &Context::now()), context).await?;
    let is_retrying = matches!(outcome, UserOutcome::Retrying { .. } | UserOutcome::Rejected { .. });
    if changed || !is_retrying {
        context.backoff.reset(KIND, &namespace, &name);
    }
    Ok(Action::requeue(match outcome {
        UserOutcome::Managed { .. } | UserOutcome::Paused(_) => RESYNC,
        UserOutcome::Invalid(_) | UserOutcome::Revoked(_) | UserOutcome::WaitingForCluster { .. } => BLOCKED_RESYNC,
        UserOutcome::Retrying { .. } | UserOutcome::Rejected { .. } => context.backoff.next(KIND, &namespace, &name),
    }))
}

/// Writes the status and publishes events if it has changed; true if so.
async fn write_status(user: &User, status: &UserStatus, context: &Context) -> Result<bool, ReconcileError> {
    if user.status.as_ref() == Some(status) {
        return Ok(false);
    }
    if !resource_writes::write_status(user, status, &context.client).await? {
        return Ok(true);
    }
    let previous = user.status.as_ref().map(|status| status.conditions.as_slice()).unwrap_or_default();
    let changed = conditions::changed(previous, &status.conditions).into_iter();
    for stalled in changed.filter(|condition| condition.type_ == "Stalled" && condition.status == "True") {
        let (about, note) = (user.object_ref(&()), format!("Stalled=True: {}", stalled.message));
        context.publish_event(&about, None, EventType::Warning, &stalled.reason, "Reconcile", note).await;
    }
    Ok(true)
}
