// SPDX-License-Identifier: Apache-2.0
//! The User resource with which the workers log in.

use k8s_openapi::api::core::v1::Secret;
use odradek_crds::user::AclOperation::{Create, Delete, DescribeConfigs, Read, Write};
use odradek_crds::user::AclPatternType::Prefix;
use odradek_crds::user::AclResourceType::{Group, Topic, TransactionalId};
use odradek_crds::user::{AclOperation, AclResource, AclRule};
use odradek_crds::{Connect, User};

use super::build;
use crate::client_pod::account;
use crate::cluster::client_access::{ClientListener, ListenerAuthentication};
use crate::failure::PhaseFailure;

/// The User for this listener; `None` if the listener has no accounts that workers can use.
pub(super) fn user(connect: &Connect, listener: &ClientListener) -> Option<User> {
    let user = account::user(build::metadata(connect), &connect.spec.cluster_ref, listener, acls(connect));
    user.filter(|_| listener.authentication != ListenerAuthentication::ServiceAccount)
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
    account::check(live, secret.is_some_and(|secret| account::has_files(live, secret, listener)), "the workers'")
}
