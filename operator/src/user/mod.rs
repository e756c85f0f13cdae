// SPDX-License-Identifier: Apache-2.0
//! Reconciles a `User`: validate -> password or certificate -> compare with Kafka -> change -> Secret -> status.
//!
//! The Secret is created only after the brokers know the user, so a pod that waits for the Secret can connect
//! immediately. When the password changes later, the Secret is written first: if that write is rejected, the brokers
//! must not be left with a password that no client knows.

mod certificate;
pub(crate) mod known_teams;
pub mod known_users;
mod own_secret;
mod password;
mod service_account;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::Secret;
use kube::api::Api;
use kube::runtime::controller::Action;
use kube::runtime::events::EventType;
use kube::{Resource, ResourceExt};
use odradek_crds::user::AuthenticationType;
use odradek_crds::{Kind, User, UserStatus, names};
use odradek_plan::cluster::certificates::text_of;
use odradek_plan::cluster::reference::{self, CLUSTER_NOT_AVAILABLE, ClusterState, ReferencedCluster};
use odradek_plan::failure::{ValidationError, WRITE_CONFLICT};
use odradek_plan::kafka::KafkaError;
use odradek_plan::pause::Observation;
use odradek_plan::user::client_files::{self, Login, Proof};
use odradek_plan::user::credential::Credential;
use odradek_plan::user::known_users::{is_needed, usernames};
use odradek_plan::user::status::UserOutcome;
use odradek_plan::user::validate::ValidatedUser;
use odradek_plan::user::{limits, listener_choice, plan, reconcile, secret, status, validate};
use tracing::{info, warn};

use crate::apply::{ApplyOutcome, apply, phase_failure};
use crate::backoff::CONFLICT_RETRY;
use crate::calls::with_timeout;
use crate::context::Context;
use crate::reconcile_error::ReconcileError;
use crate::triggers::NamespacedName;
use crate::{live_cluster, random, resource_writes};

/// Name of the kind in logs and metrics.
pub const KIND: &str = Kind::User.name();

/// Requeue interval if there is nothing to do, to detect changes made in Kafka.
const RESYNC: Duration = Duration::from_mins(5);
/// ServiceAccounts are not watched. With this interval, the access of a deleted one ends within five minutes.
const SERVICE_ACCOUNT_RESYNC: Duration = Duration::from_mins(4);
/// Requeue interval of a User that waits for its Cluster or conflicts with another User. A change of those triggers a
/// reconciliation earlier.
const BLOCKED_RESYNC: Duration = Duration::from_mins(2);

/// Requeue interval if the cached resource is too old.
const CACHE_RETRY: Duration = Duration::from_secs(1);

/// Reconciles a User. `cluster` may be outdated.
///
/// # Errors
/// Fails if a call to the API server fails, for example while reading the Users or writing the status. An invalid spec
/// is reported in the status instead.
pub async fn reconcile(user: &User, cluster: &ClusterState, context: &Context) -> Result<Action, ReconcileError> {
    let (name, base_name, key) = (user.name_any(), validate::base_name(user), validate::cluster_key(user));
    // Locks the username until the status is written: the next reconciliation reads its owner from that status.
    let _name_lock = match cluster {
        ClusterState::Exists(_) => Some(context.known_users.of(&key).lock_name(&base_name).await),
        ClusterState::NotFound | ClusterState::Deleting => None,
    };
    // Reads the User again, since the cached one may lack the status that the previous reconciliation has written.
    let users: Api<User> = Api::namespaced(context.client.clone(), &user.namespace().unwrap_or_default());
    let cached = user;
    let Some(user) = with_timeout(format!("get User {name}"), users.get_opt(&name)).await? else {
        return Ok(Action::await_change());
    };
    if user.uid() != cached.uid() || !validate::is_same_user(&user, cached) {
        // The lock and `cluster` belong to the cached one.
        return Ok(Action::requeue(CACHE_RETRY));
    }
    if user.meta().deletion_timestamp.is_some() {
        // A finalizer of others delays its end, but not that of its access.
        context.known_users.deletion.notify_one();
        return Ok(Action::await_change());
    }
    let had_name = validate::is_managed(&user);
    let mut siblings = known_users::live_users(&key, &base_name, Some(user), cluster, context).await?;
    let (mut user, siblings) = (Arc::unwrap_or_clone(siblings.remove(0)), &siblings);
    // Later writes compare with this copy, so they would skip a name that was recovered after a restore.
    if let Some(recovered) = user.status.as_ref().filter(|status| !had_name && status.username.is_some()) {
        Box::pin(resource_writes::write_status(&user, recovered, &context.client)).await?;
    }
    // If the volumes were restored without the list, paused and invalid Users have to join the new list too.
    if let (ClusterState::Exists(_), Some(known)) = (cluster, validate::managed_name(&user))
        && let Err(outcome) = known_users::record(&user, known, cluster, context).await
    {
        return update_status(&user, &outcome, context).await;
    }
    if let Err(outcome) = Box::pin(service_account::check_exists(&user, siblings, cluster, context)).await {
        return update_status(&user, &outcome, context).await;
    }
    let outcome = match validate::validate(&user, siblings, cluster) {
        Err(errors) => {
            let outcome = refuse(&user, siblings, errors, context).await?;
            let keeps_access = matches!(outcome, UserOutcome::Invalid(_))
                && validate::is_managed(&user)
                && validate::check_name(&user, siblings, cluster).is_ok();
            if keeps_access && let Err(error) = renew_certificates(&user, cluster, context).await {
                warn!(
                    user = name,
                    namespace = user.namespace(),
                    ?error,
                    "cannot renew the certificates of an invalid User"
                );
            }
            outcome
        }
        Ok(valid) => {
            let pause = reference::pause(user.spec.paused, &valid.cluster, cluster);
            match (pause, cluster.reachable(&valid.cluster)) {
                (Some(reason), _) => match Box::pin(observe(&user, &valid, cluster, context)).await {
                    Ok(found) => UserOutcome::Paused(reason, found),
                    Err(outcome) => outcome,
                },
                // Before the first change in Kafka, so that no deletion leaves access behind.
                (None, Ok(reachable)) => match known_users::record(&user, &user.username(), cluster, context).await {
                    Ok(()) => manage(&mut user, &valid, reachable, context).await.unwrap_or_else(|outcome| outcome),
                    Err(outcome) => outcome,
                },
                (None, Err((reason, message))) => UserOutcome::WaitingForCluster { reason, message },
            }
        }
    };
    if !matches!(outcome, UserOutcome::Managed { .. } | UserOutcome::Revoked(_))
        && let Err(error) = reconcile::enforce_limits(&user, siblings, cluster, &*context.kafka).await
    {
        warn!(user = name, namespace = user.namespace(), %error, "cannot enforce the limits of the namespace");
    }
    update_status(&user, &outcome, context).await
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
        let message = "the Cluster changed while this User was being reconciled".to_owned();
        return Ok(UserOutcome::WaitingForCluster { reason: CLUSTER_NOT_AVAILABLE, message });
    };
    let ClusterState::Exists(cluster) = &state else { return Ok(UserOutcome::Invalid(errors)) };
    let is_excluded = validate::is_excluded(user, &errors, cluster);
    let (name, listed) = (validate::base_name(user), context.known_users.of(&key));
    let ended = async {
        for username in usernames(&name) {
            if listed.namespace_of(&username) != user.namespace() || is_needed(siblings, &username, &key, &state) {
                continue;
            }
            if is_excluded {
                reconcile::revoke(&key, &username, &*context.kafka).await?;
            } else {
                reconcile::remove_refused_acls(user, &username, cluster, &*context.kafka).await?;
            }
        }
        Ok::<_, KafkaError>(())
    };
    Ok(match ended.await {
        Ok(()) if is_excluded => UserOutcome::Revoked(errors),
        Ok(()) => UserOutcome::Invalid(errors),
        Err(error) => error.into(),
    })
}

/// Writes the name into the status, if the brokers know the user and the reconciliation fails nevertheless. Otherwise its
/// access would count as that of a deleted User.
async fn record_name(user: &mut User, context: &Context) -> Result<(), UserOutcome> {
    let username = Some(user.username());
    let present = user.status.clone().unwrap_or_default();
    if present.username != username {
        let status = UserStatus { username, ..present };
        resource_writes::write_status(user, &status, &context.client).await.map_err(own_secret::failed_call)?;
        user.status = Some(status);
    }
    Ok(())
}

/// Ends what the User had under a former name, and brings brokers and Secret in line with the spec. An error is an outcome too.
async fn manage(
    user: &mut User,
    valid: &ValidatedUser,
    cluster: &ReferencedCluster,
    context: &Context,
) -> Result<UserOutcome, UserOutcome> {
    if let Some(former) = validate::former_name(user) {
        reconcile::revoke(&valid.cluster, former, &*context.kafka).await?;
    }
    // New credentials would give full access until all brokers check ACLs.
    let is_withheld = cluster.has_authorization && !validate::is_managed_as(user, &valid.desired.name);
    if let Some(waiting) = status::waiting_for_authorization(cluster).filter(|_| is_withheld) {
        return Err(waiting);
    }
    // An unchanged User must still get its certificate renewed.
    if !status::is_reconciled(user) {
        context.acl_changes.check(&user.namespace().unwrap_or_default(), Instant::now())?;
    }
    let desired = &valid.desired;
    let written;
    let (mut awaits_trust, mut pending) = (false, None);
    let (mut secret, mut config_map, mut certificate_expires_at) = (Some(user.name_any()), None, None);
    let is_service_account = user.spec.authentication.type_ == AuthenticationType::ServiceAccount;
    if !is_service_account {
        Box::pin(service_account::delete_files(user, context)).await?;
    }
    if let Some(mechanism) = desired.mechanism {
        let mut live = own_secret::read(user, context).await?;
        let credential = password::determine(user, live.as_ref(), context).await?;
        let proof = Proof::Password(&credential.password, mechanism);
        pending = listener_choice::choose(user, &proof, cluster, live.as_ref()).awaited;
        let present = live.as_ref().and_then(|live| text_of(live, client_files::PASSWORD));
        if validate::is_managed_as(user, &desired.name) && present.as_ref() != Some(&credential.password) {
            // During an outage the Secret keeps the password that works.
            alter(user, valid, None, context).await?;
            let (proof, mut marked) = (Proof::Password(&credential.password, mechanism), credential.annotations());
            marked.insert(names::PENDING_ANNOTATION.to_owned(), credential.salt.clone());
            write_secret(user, proof, marked, cluster, live.as_ref(), context).await?;
            alter(user, valid, Some(&credential), context).await.map_err(|error| password::pending(&error))?;
            live = own_secret::read(user, context).await?;
        } else {
            alter(user, valid, Some(&credential), context).await?;
        }
        written = write_secret(user, proof, credential.annotations(), cluster, live.as_ref(), context).await;
    } else if user.spec.authentication.type_ == AuthenticationType::Tls {
        let live = own_secret::read(user, context).await?;
        let signed;
        (signed, awaits_trust) = certificate::determine(user, &valid.cluster, cluster, live.as_ref(), context).await?;
        alter(user, valid, None, context).await?;
        let proof = Proof::Certificate(&signed.identity);
        pending = listener_choice::choose(user, &proof, cluster, live.as_ref()).awaited;
        written = write_secret(user, proof, signed.annotations(), cluster, live.as_ref(), context).await;
        certificate_expires_at = Some(signed.expires_at);
    } else {
        alter(user, valid, None, context).await?;
        let files = async {
            own_secret::delete(user, context).await?;
            if !is_service_account {
                return Ok(None);
            }
            let listener = service_account::write_files(user, cluster, context).await?;
            config_map = listener.map(|_| user.name_any()).or_else(|| user.status.as_ref()?.config_map.clone());
            pending =
                listener.map(|listener| listener.name.clone()).filter(|name| cluster.pending_listeners.contains(name));
            Ok(odradek_plan::user::service_account::obstacle(desired, listener.is_some()))
        };
        (written, secret) = (Box::pin(files).await, None);
    }
    if written.is_err() || awaits_trust || pending.is_some() || cluster.awaits_authorization {
        record_name(user, context).await?;
    }
    let unchecked =
        plan::no_authorization(desired, cluster.has_authorization).filter(|_| !validate::is_generated(user));
    // A listener for ServiceAccounts cannot be added before the Cluster has authorization.
    let written = written?.filter(|_| !is_service_account || unchecked.is_none());
    let obstacles = [written, unchecked, validate::exceeded_quota(user, cluster)];
    if awaits_trust {
        let message = "this User's certificate is signed by a new clients CA; all brokers trust that CA \
                       five minutes after it was published";
        return Err(UserOutcome::Retrying { reason: "WaitingForTrust", message: message.into() });
    }
    if let Some(name) = pending {
        let message = format!("not all brokers serve listener {name} yet; see the rollout of the Cluster");
        return Err(UserOutcome::WaitingForCluster { reason: "WaitingForListener", message });
    }
    let obstacles: Vec<_> = obstacles.into_iter().flatten().collect();
    if obstacles.is_empty()
        && !validate::is_generated(user)
        && let Some(waiting) = status::waiting_for_authorization(cluster)
    {
        return Err(waiting);
    }
    let is_limited = cluster.has_authorization && !limits::denials(user, &desired.acls, cluster).is_empty();
    Ok(UserOutcome::Managed { secret, config_map, certificate_expires_at, obstacles, is_limited })
}

/// Renews the certificates of a paused User, and checks whether the user works.
async fn observe(
    user: &User,
    valid: &ValidatedUser,
    state: &ClusterState,
    context: &Context,
) -> Result<Observation, UserOutcome> {
    let secret = renew_certificates(user, state, context).await?;
    let cluster = match state.reachable(&valid.cluster) {
        Ok(cluster) => cluster,
        Err(cause) => return Ok(Observation::of_unreachable(cause)),
    };
    let view = context.kafka.user(&valid.cluster, &valid.desired.name).await;
    let found = view.map(|view| plan::observe(&valid.desired, &view, secret.as_ref(), &cluster.listeners));
    if matches!(found, Ok(Observation::Works)) && user.spec.authentication.type_ == AuthenticationType::ServiceAccount {
        return Box::pin(service_account::observe(user, cluster, context)).await;
    }
    Ok(found.unwrap_or(Observation::Failed))
}

/// Renews the certificates in the Secret of a paused or invalid User, its own and those that it trusts, and reports a missing Secret.
/// Also completes an interrupted change of the password. Returns the Secret as it was before the renewal.
async fn renew_certificates(
    user: &User,
    cluster: &ClusterState,
    context: &Context,
) -> Result<Option<Secret>, UserOutcome> {
    let ClusterState::Exists(cluster) = cluster else { return Ok(None) };
    match user.spec.authentication.type_ {
        AuthenticationType::OAuth => return Ok(None),
        AuthenticationType::ServiceAccount => {
            return Box::pin(service_account::renew_authorities(user, cluster, context)).await.map(|()| None);
        }
        AuthenticationType::Tls | AuthenticationType::ScramSha256 | AuthenticationType::ScramSha512 => {}
    }
    let Some(live) = own_secret::read(user, context).await? else {
        let Some(name) = user.status.as_ref().and_then(|status| status.secret.as_ref()) else { return Ok(None) };
        let message = format!(
            "Secret {name} was deleted; restore it, or end the pause so that the operator creates a new Secret"
        );
        return Err(UserOutcome::Rejected { reason: "SecretMissing", message });
    };
    let live = Box::pin(password::complete_change(user, live, context)).await?;
    let lacks_authority = |proof: &Proof<'_>| {
        let listener = listener_choice::choose(user, proof, cluster, Some(&live)).listener;
        listener.is_some_and(|listener| client_files::has_other_authority(&live, &listener))
    };
    // The type may have changed during the pause.
    let (password, present) = (text_of(&live, client_files::PASSWORD), text_of(&live, client_files::CERTIFICATE));
    if let (Some(mechanism), Some(password)) = (validate::mechanism(user), &password) {
        let proof = Proof::Password(password, mechanism);
        // An edited password must not reach the other files, since the brokers do not have it.
        if lacks_authority(&proof) && !client_files::is_edited(&live, password) {
            let mut kept = live.annotations().clone();
            let own = [names::SALT_ANNOTATION, names::ROTATE_ANNOTATION, names::EARLIER_REQUESTS_ANNOTATION];
            kept.retain(|key, _| own.contains(&key.as_str()));
            write_secret(user, proof, kept, cluster, Some(&live), context).await?;
        }
    } else if let (AuthenticationType::Tls, Some(present)) = (user.spec.authentication.type_, present) {
        let (signed, _) =
            certificate::determine(user, &validate::cluster_key(user), cluster, Some(&live), context).await?;
        let proof = Proof::Certificate(&signed.identity);
        if present != signed.identity.certificate || lacks_authority(&proof) {
            write_secret(user, proof, signed.annotations(), cluster, Some(&live), context).await?;
        }
    }
    Ok(Some(live))
}

/// Changes what differs in Kafka.
async fn alter(
    user: &User,
    valid: &ValidatedUser,
    credential: Option<&Credential>,
    context: &Context,
) -> Result<(), KafkaError> {
    let (view, note) = reconcile::apply(valid, credential, &*context.kafka).await?;
    if let Some(note) = note {
        let ValidatedUser { cluster, desired } = valid;
        if let Some(tenant) = user.namespace().filter(|namespace| *namespace != cluster.namespace) {
            let count = view.acls.as_ref().map_or(0, |present| present.symmetric_difference(&desired.acls).count());
            context.acl_changes.add(&tenant, count, Instant::now());
        }
        context.metrics.count_write(KIND);
        info!(user = desired.name, cluster = cluster.name, namespace = cluster.namespace, "{note}");
        // The status shows the creation of a user that the brokers did not know.
        if view.exists() || validate::is_managed(user) {
            context
                .publish_event(&user.object_ref(&()), None, EventType::Normal, "ChangedAccess", "Reconcile", note)
                .await;
        }
    }
    Ok(())
}

/// Writes all that a client needs into the User's Secret. Returns an error if no listener accepts it.
async fn write_secret(
    user: &User,
    proof: Proof<'_>,
    mut annotations: BTreeMap<String, String>,
    cluster: &ReferencedCluster,
    live: Option<&Secret>,
    context: &Context,
) -> Result<Option<ValidationError>, UserOutcome> {
    let choice = Box::new(listener_choice::choose(user, &proof, cluster, live));
    annotations.insert(names::LISTENER_ANNOTATION.to_owned(), choice.record.clone());
    let listener = choice.listener.as_ref();
    let obstacle = choice.obstacle.clone();
    let username = user.username();
    let files = client_files::files(&Login { username: &username, proof }, listener);
    let new =
        &secret::build(user, annotations, &files, live, &random::bytes()).map_err(|error| UserOutcome::Rejected {
            reason: "InvalidAuthority",
            message: format!("cannot build the key store: {error}; correct the certificates of the Cluster's CAs"),
        })?;
    if live.is_none() {
        context.expected_secrets.lock().insert(NamespacedName::of(user));
    }
    let written = Box::pin(apply(&context.client, new, &secret::ownership(user), live)).await;
    if !matches!(written, Ok((ApplyOutcome::Created, _))) {
        context.expected_secrets.lock().remove(&NamespacedName::of(user));
    }
    let (outcome, written) = written.map_err(|error| own_secret::outcome_of(&phase_failure(&error)))?;
    own_secret::remove_obsolete_files(&written, new, context).await?;
    if outcome == ApplyOutcome::Unchanged {
        return Ok(obstacle);
    }
    context.metrics.count_write(KIND);
    let name = new.name_any();
    info!(user = name, namespace = user.namespace().unwrap_or_default(), "wrote Secret of the user");
    let (type_, reason, note) = match user.status.as_ref().and_then(|status| status.secret.as_ref()) {
        None => return Ok(obstacle),
        Some(_) if outcome == ApplyOutcome::Created => (
            EventType::Warning,
            "SecretRecreated",
            format!("Secret {name} was deleted; clients need the credentials from the new Secret"),
        ),
        Some(_) => (EventType::Normal, "Updated", format!("updated Secret {name}")),
    };
    context.publish_event(&user.object_ref(&()), Some(new.object_ref(&())), type_, reason, "Apply", note).await;
    Ok(obstacle)
}

/// Writes the status and returns when to reconcile again.
async fn update_status(user: &User, outcome: &UserOutcome, context: &Context) -> Result<Action, ReconcileError> {
    if matches!(outcome, UserOutcome::Retrying { reason: WRITE_CONFLICT, .. }) {
        return Ok(Action::requeue(CONFLICT_RETRY));
    }
    let (namespace, name) = (user.namespace().unwrap_or_default(), user.name_any());
    let status = status::status(user, outcome, &Context::now());
    let changed =
        resource_writes::update_status(user, user.status.as_ref(), &status, |of| &of.conditions, context).await?;
    if changed || !outcome.needs_retry() {
        context.backoff.reset(KIND, &namespace, &name);
    }
    Ok(Action::requeue(match outcome {
        UserOutcome::Invalid(_) | UserOutcome::Revoked(_) | UserOutcome::WaitingForCluster { .. } => BLOCKED_RESYNC,
        UserOutcome::Retrying { .. } | UserOutcome::Rejected { .. } | UserOutcome::Paused(_, Observation::Failed) => {
            context.backoff.next(KIND, &namespace, &name)
        }
        UserOutcome::Managed { config_map: Some(_), .. } => SERVICE_ACCOUNT_RESYNC,
        UserOutcome::Managed { .. } | UserOutcome::Paused(..) => RESYNC,
    }))
}
