// SPDX-License-Identifier: Apache-2.0
//! The User resource with which the workers log in. It is reconciled like any other User, so `spec.access` of the
//! Cluster applies to it.

use k8s_openapi::api::core::v1::Secret;
use kube_core::ResourceExt;
use odradek_crds::connect::USER_NOT_READY;
use odradek_crds::user::AclOperation::{Create, Delete, DescribeConfigs, Read, Write};
use odradek_crds::user::AclPatternType::Prefix;
use odradek_crds::user::AclResourceType::{Group, Topic, TransactionalId};
use odradek_crds::user::{
    AclOperation, AclResource, AclRule, Authentication, AuthenticationType, Authorization, AuthorizationType,
};
use odradek_crds::{Connect, User, UserSpec, names};
use odradek_security::sasl::ScramMechanism;

use super::build;
use crate::cluster::certificates::text_of;
use crate::cluster::client_access::{ClientListener, ListenerAuthentication};
use crate::conditions;
use crate::failure::PhaseFailure;
use crate::ownership::is_controlled_by;
use crate::user::client_files::{BOOTSTRAP_SERVERS, CA};

/// The User for this listener; `None` if the listener has no accounts of the operator.
pub(super) fn user(connect: &Connect, listener: &ClientListener) -> Option<User> {
    let type_ = match listener.authentication {
        ListenerAuthentication::None | ListenerAuthentication::Token | ListenerAuthentication::ServiceAccount => {
            return None;
        }
        ListenerAuthentication::Certificate => AuthenticationType::Tls,
        ListenerAuthentication::Scram(ScramMechanism::Sha256) => AuthenticationType::ScramSha256,
        ListenerAuthentication::Scram(_) | ListenerAuthentication::Plain => AuthenticationType::ScramSha512,
    };
    let mut metadata = build::metadata(connect);
    metadata.annotations = Some([(names::LISTENER_ANNOTATION.to_owned(), listener.name.clone())].into());
    let spec = UserSpec {
        cluster_ref: connect.spec.cluster_ref.clone(),
        authentication: Authentication {
            type_,
            username: None,
            password: None,
            validity_days: None,
            renewal_days: None,
        },
        // Even if the Cluster has no authorization: the brokers follow that field only when they restart, and a paused
        // Connect does not follow it at all.
        authorization: Some(Authorization { type_: AuthorizationType::Simple, roles: Vec::new(), acls: acls(connect) }),
        quotas: None,
        paused: None,
        template: None,
    };
    Some(User { metadata, spec, status: None })
}

/// `spec.acls` come first, so that errors have their indexes.
fn acls(connect: &Connect) -> Vec<AclRule> {
    let (mut rules, group) = (connect.spec.acls.clone(), connect.group_id());
    let mut allow = |type_, name: String, pattern_type, operations: &[AclOperation]| {
        let resource = AclResource { type_, name: Some(name), pattern_type };
        rules.push(AclRule { type_: None, resource, operations: operations.to_vec(), host: None });
    };
    allow(Group, group.clone(), None, &[Read]);
    // The groups of sink connectors. A reset of their offsets deletes them.
    allow(Group, format!("{group}."), Some(Prefix), &[Read, Delete]);
    for topic in connect.topic_names() {
        allow(Topic, topic, None, &[Read, Write, Create, DescribeConfigs]);
    }
    // KIP-618: one id for the leader, and one for each task.
    if connect.spec.config.get("exactly.once.source.support").is_some_and(|value| value != "disabled") {
        allow(TransactionalId, format!("connect-cluster-{group}"), None, &[Write]);
        allow(TransactionalId, format!("{group}-"), Some(Prefix), &[Write]);
    }
    rules
}

/// Checks that the brokers know the `live` User, and that its Secret has the files for this listener.
///
/// # Errors
/// Fails if the User is not ready in its current generation, or if its Secret is missing, has another owner or does not
/// match the listener.
pub fn check(live: &User, secret: Option<&Secret>, listener: &ClientListener) -> Result<(), PhaseFailure> {
    let all = live.status.as_ref().map_or_default(|status| status.conditions.as_slice());
    let current = |type_| conditions::find(all, type_).filter(|of| of.observed_generation == live.metadata.generation);
    let is_true = |type_| current(type_).is_some_and(|found| found.status == "True");
    let has_files = secret.is_some_and(|secret| {
        is_controlled_by(secret, live.metadata.uid.as_deref())
            && text_of(secret, BOOTSTRAP_SERVERS).as_ref() == Some(&listener.bootstrap_servers)
            && text_of(secret, CA).is_some() == listener.ca.is_some()
    });
    if is_true("Ready") && has_files {
        return Ok(());
    }
    let cause = current("Ready").filter(|ready| ready.status != "True").map(|ready| format!(": {}", ready.message));
    let message = format!("the workers' User {} is not ready{}", live.name_any(), cause.unwrap_or_default());
    Err(PhaseFailure { reason: USER_NOT_READY, message, stalled: is_true("Stalled") })
}
