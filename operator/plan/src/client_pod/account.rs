// SPDX-License-Identifier: Apache-2.0
//! The User resource with which a pod logs in. It is reconciled like any other User, so `spec.access` of the Cluster
//! applies to it.

use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube_core::ResourceExt;
use odradek_crds::connect::USER_NOT_READY;
use odradek_crds::topic::ClusterRef;
use odradek_crds::user::{AclRule, Authentication, AuthenticationType, Authorization, AuthorizationType};
use odradek_crds::{User, UserSpec, names};
use odradek_security::sasl::ScramMechanism;

use super::refusal;
use crate::cluster::certificates::text_of;
use crate::cluster::client_access::{ClientListener, ListenerAuthentication};
use crate::cluster::reference::ClusterState;
use crate::conditions;
use crate::failure::PhaseFailure;
use crate::ownership::is_controlled_by;
use crate::user::client_files::{BOOTSTRAP_SERVERS, CA};
use crate::user::validate::validate;

/// The User for this listener; `None` if the listener has no accounts of the operator.
pub(crate) fn user(
    mut metadata: ObjectMeta,
    cluster_ref: &ClusterRef,
    listener: &ClientListener,
    acls: Vec<AclRule>,
) -> Option<User> {
    let type_ = match listener.authentication {
        ListenerAuthentication::None | ListenerAuthentication::Token => return None,
        ListenerAuthentication::ServiceAccount => AuthenticationType::ServiceAccount,
        ListenerAuthentication::Certificate => AuthenticationType::Tls,
        ListenerAuthentication::Scram(ScramMechanism::Sha256) => AuthenticationType::ScramSha256,
        ListenerAuthentication::Scram(_) | ListenerAuthentication::Plain => AuthenticationType::ScramSha512,
    };
    metadata.annotations = Some([(names::LISTENER_ANNOTATION.to_owned(), listener.name.clone())].into());
    let spec = UserSpec {
        cluster_ref: cluster_ref.clone(),
        authentication: Authentication {
            type_,
            username: None,
            password: None,
            validity_days: None,
            renewal_days: None,
        },
        // Even if the Cluster has no authorization: the brokers follow that field only when they restart, and a paused
        // resource does not follow it at all.
        authorization: Some(Authorization { type_: AuthorizationType::Simple, roles: Vec::new(), acls }),
        quotas: None,
        paused: None,
        template: None,
    };
    Some(User { metadata, spec, status: None })
}

/// Checks that the Cluster admits the User, whose first rules are `spec.acls` of its owner. `origin` begins a message that
/// names no field.
pub(crate) fn admit(user: &mut User, state: &ClusterState, origin: &str) -> Result<(), PhaseFailure> {
    let has_authorization = matches!(state, ClusterState::Exists(cluster) if cluster.has_authorization);
    if !has_authorization && validate(user, &[], state).is_err() {
        // ACLs that no broker checks are no reason to refuse the owner.
        user.spec.authorization = None;
    }
    let Err(errors) = validate(user, &[], state) else { return Ok(()) };
    let failure = refusal(&errors);
    let cause = failure.message.replace("spec.authorization.acls", "spec.acls");
    let context = if cause.starts_with("spec.") { "" } else { origin };
    Err(PhaseFailure { message: format!("{context}{cause}"), ..failure })
}

/// Whether the Secret belongs to the `live` User, and has the files for this listener.
pub(crate) fn has_files(live: &User, secret: &Secret, listener: &ClientListener) -> bool {
    is_controlled_by(secret, live.metadata.uid.as_deref())
        && text_of(secret, BOOTSTRAP_SERVERS).as_ref() == Some(&listener.bootstrap_servers)
        && text_of(secret, CA).is_some() == listener.ca.is_some()
}

/// Checks that the brokers know the `live` User, and that it `has_files`. `whose` begins the message.
pub(crate) fn check(live: &User, has_files: bool, whose: &str) -> Result<(), PhaseFailure> {
    let all = live.status.as_ref().map_or_default(|status| status.conditions.as_slice());
    let current = |type_| conditions::find(all, type_).filter(|of| of.observed_generation == live.metadata.generation);
    let is_true = |type_| current(type_).is_some_and(|found| found.status == "True");
    if is_true("Ready") && has_files {
        return Ok(());
    }
    let cause = current("Ready").filter(|ready| ready.status != "True").map(|ready| format!(": {}", ready.message));
    let message = format!("{whose} User {} is not ready{}", live.name_any(), cause.unwrap_or_default());
    Err(PhaseFailure { reason: USER_NOT_READY, message, stalled: is_true("Stalled") })
}
