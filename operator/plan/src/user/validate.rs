// SPDX-License-Identifier: Apache-2.0
//! Validates a User, also against other Users with the same name in the same Cluster. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kube_core::ResourceExt;
use odradek_crds::User;
use odradek_crds::access::AccessLimits;
use odradek_crds::user::{AuthenticationType, Quotas};
use odradek_model::Principal;
use odradek_security::acl::{Acl, Permission, WILDCARD};
use odradek_security::quota::{QuotaKey, QuotaValue};
use odradek_security::sasl::ScramMechanism;
use odradek_security::service_account;

pub use super::holder::INVALID_ACL_NEXT_STEP;
use super::holder::{Holder, without_certificate_prefix};
use super::limits;
use super::status::{self, USER_CONFLICT, WAITING_FOR_AUTHORIZATION};
use crate::cluster::reference::{self, Claim, ClusterState, LIMIT_EXCEEDED, ReferencedCluster};
use crate::failure::ValidationError;
use crate::kafka::ClusterKey;
use crate::kafka::users::TEAM_PREFIX;

/// A valid User.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ValidatedUser {
    /// The Cluster of the user.
    pub cluster: ClusterKey,
    /// What the brokers have to know.
    pub desired: DesiredUser,
}

/// A user as the brokers should know it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DesiredUser {
    /// Name of the user.
    pub name: String,
    /// The mechanism of its password; `None` if it has none.
    pub mechanism: Option<ScramMechanism>,
    /// All access control lists of the principal.
    pub acls: BTreeSet<Acl>,
    /// All quotas of the user.
    pub quotas: BTreeMap<QuotaKey, QuotaValue>,
}

/// The longest name that is not the name of its resource. It is the name of a ServiceAccount with the longest namespace, and its
/// key in the list of known users is still valid.
pub const MAX_NAME_BYTES: usize = 150;

/// Validates all fields, so that the user sees all errors at once. `siblings` are the other Users with this name in
/// this Cluster.
///
/// # Errors
/// Fails if [`check_name`] rejects the User, or if an ACL is invalid or grants more than the Cluster allows the
/// namespace.
pub fn validate(
    user: &User,
    siblings: &[Arc<User>],
    cluster: &ClusterState,
) -> Result<ValidatedUser, Vec<ValidationError>> {
    let mut errors = Vec::new();
    errors.extend(check_name(user, siblings, cluster).err());
    let (username, key, namespace) = (user.username(), cluster_key(user), user.namespace().unwrap_or_default());
    let holder = Holder { name: &username, namespace: &namespace, cluster: &key };
    let mut acls = holder.acls(user.spec.authorization.as_ref(), cluster, &mut errors);
    let mut quotas = user.spec.quotas.as_ref().map_or_default(quotas);
    if let ClusterState::Exists(cluster) = cluster {
        let denials = limits::denials(user, &acls, cluster);
        acls.extend(denials);
        errors.extend(holder.check_size(&acls).err());
        for (key, highest) in highest_quotas(user, cluster) {
            let own = quotas.get(&key).copied().filter(|own| own.get() <= highest.get());
            quotas.insert(key, own.unwrap_or(highest));
        }
    }
    if !errors.is_empty() {
        return Err(errors);
    }
    Ok(ValidatedUser {
        cluster: cluster_key(user),
        desired: DesiredUser { name: user.username(), mechanism: mechanism(user), acls, quotas },
    })
}

/// Checks whether this User may manage the user of its name. Otherwise it must not change what the brokers have, not
/// even when it is deleted.
///
/// # Errors
/// Fails if the Cluster does not admit the User, the name belongs to a super user in the spec or on a broker, or another
/// User manages the name.
pub fn check_name(user: &User, siblings: &[Arc<User>], cluster: &ClusterState) -> Result<(), ValidationError> {
    let (key, name) = (cluster_key(user), user.username());
    // The schema rejects these names too. Nothing else keeps a tenant from the ServiceAccounts of others, or from a team.
    let is_reserved = |name: &str| {
        let name = without_certificate_prefix(name);
        service_account::is_reserved(name)
            || name.starts_with(TEAM_PREFIX)
            || [WILDCARD, Principal::ANONYMOUS_NAME].contains(&name)
    };
    let problem = match user.spec.authentication.username.as_deref() {
        Some(given) if is_reserved(given) => Some("stands for other clients"),
        Some(given)
            if given.len() > MAX_NAME_BYTES
                && user.metadata.name.as_deref() != Some(without_certificate_prefix(given)) =>
        {
            Some("is too long")
        }
        _ => None,
    };
    if let Some(problem) = problem {
        let message = format!("spec.authentication.username: {name} {problem}; choose another name");
        return Err(ValidationError { reason: "InvalidName", message });
    }
    if let ClusterState::Exists(cluster) = cluster {
        check_access(user, cluster)?;
        if cluster.super_users.iter().any(|other| other.strip_prefix("User:").unwrap_or(other) == name) {
            return Err(ValidationError {
                reason: "SuperUser",
                message: format!(
                    "{name} is a super user of Cluster {}; choose another name, or remove it from the super users",
                    key.name
                ),
            });
        }
        if cluster.reserved_users.contains(&name) {
            return Err(ValidationError {
                reason: WAITING_FOR_AUTHORIZATION,
                message: format!(
                    "{name} is a super user until all brokers have restarted; see the rollout of Cluster {}",
                    key.name
                ),
            });
        }
    }
    // A User that the Cluster does not admit must not keep the name from others.
    let admitted = siblings.iter().filter(|other| match cluster {
        ClusterState::Exists(cluster) => check_access(other, cluster).is_ok(),
        ClusterState::NotFound | ClusterState::Deleting => true,
    });
    match reference::other_owner(user, admitted, claim) {
        None => Ok(()),
        Some(owner) => Err(ValidationError {
            reason: USER_CONFLICT,
            message: format!(
                "user {name} of Cluster {} is managed by User {}; delete one of the two",
                key.name,
                reference::name_from(owner.as_ref(), user)
            ),
        }),
    }
}

/// The claim of a User, from its status. One that has lost a conflict or its access has no name there.
pub fn claim(user: &User) -> Claim {
    match (&user.metadata.deletion_timestamp, is_managed(user)) {
        (Some(_), _) => Claim::Released,
        (None, true) => Claim::Owner,
        (None, false) => Claim::Candidate,
    }
}

/// Whether the operator has generated the User for a Connect or an HTTP service. Anyone can set this label, so it must
/// not decide about access.
pub fn is_generated(user: &User) -> bool {
    user.labels().get("app.kubernetes.io/managed-by").is_some_and(|manager| manager == crate::OPERATOR)
}

/// Whether the brokers may have access for this User.
pub fn is_managed(user: &User) -> bool {
    managed_name(user).is_some()
}

/// Whether the brokers may have access for this User under this name of Kafka.
pub fn is_managed_as(user: &User, username: &str) -> bool {
    managed_name(user) == Some(username)
}

/// Whether the access of a User has to be revoked, since the Cluster does not admit its namespace or its name. If only
/// its rules are refused, and it was changed since it was reconciled, the mistake may be in the change: then it keeps
/// its access, without [`refused_acls`].
pub fn is_excluded(user: &User, errors: &[ValidationError], cluster: &ReferencedCluster) -> bool {
    check_access(user, cluster).is_err()
        || status::is_reconciled(user) && errors.iter().any(|error| reference::is_access_error(error.reason))
}

/// The permissions that the Cluster does not admit for a User of another namespace. Denials stay, since they may restrict a
/// permission that is still admitted.
pub fn refused_acls(user: &User, present: &BTreeSet<Acl>, cluster: &ReferencedCluster) -> Vec<Acl> {
    let (name, namespace) = (user.username(), user.namespace().unwrap_or_default());
    let holder = Holder { name: &name, namespace: &namespace, cluster: &cluster_key(user) };
    present
        .iter()
        .filter(|acl| acl.permission == Permission::Allow && !holder.may_have(acl, cluster))
        .cloned()
        .collect()
}

/// The Cluster of a User.
pub fn cluster_key(user: &User) -> ClusterKey {
    reference::key(&user.spec.cluster_ref, &user.namespace().unwrap_or_default())
}

/// The name that the User had in Kafka before its kind of authentication changed.
pub fn former_name(user: &User) -> Option<&str> {
    managed_name(user).filter(|managed| *managed != user.username())
}

/// The name in Kafka according to the status.
pub fn managed_name(user: &User) -> Option<&str> {
    user.status.as_ref()?.username.as_deref()
}

/// The name in Kafka without the `CN=` of a certificate. For most Users, that is the name of the resource.
pub fn base_name(user: &User) -> String {
    without_certificate_prefix(&user.username()).to_owned()
}

/// Whether two Users have the same name in the same Cluster. Their kinds of authentication do not matter: otherwise a
/// User could reserve a name with one kind, and take over the access of its owner by a change to the other.
pub fn is_same_user(one: &User, other: &User) -> bool {
    base_name(one) == base_name(other) && cluster_key(one) == cluster_key(other)
}

/// Checks the namespace and the name, and returns the limits of the namespace.
pub(super) fn check_access(user: &User, cluster: &ReferencedCluster) -> Result<AccessLimits, ValidationError> {
    let (name, namespace) = (user.username(), user.namespace().unwrap_or_default());
    Holder { name: &name, namespace: &namespace, cluster: &cluster_key(user) }.check_access(cluster, &[])
}

/// The mechanism of the password; `None` if the user has none.
pub fn mechanism(user: &User) -> Option<ScramMechanism> {
    match user.spec.authentication.type_ {
        AuthenticationType::ScramSha256 => Some(ScramMechanism::Sha256),
        AuthenticationType::ScramSha512 => Some(ScramMechanism::Sha512),
        AuthenticationType::Tls | AuthenticationType::OAuth | AuthenticationType::ServiceAccount => None,
    }
}

/// The error if the spec has a quota above the limit of its namespace. The user gets the limit: a refusal of the whole User would
/// leave it its former quota.
pub fn exceeded_quota(user: &User, cluster: &ReferencedCluster) -> Option<ValidationError> {
    let wanted = quotas(user.spec.quotas.as_ref()?);
    let mut limits = highest_quotas(user, cluster).into_iter();
    let (key, highest) = limits.find(|(key, highest)| wanted.get(key).is_some_and(|own| own.get() > highest.get()))?;
    Some(ValidationError {
        reason: LIMIT_EXCEEDED,
        message: format!(
            "spec.quotas: the user gets {}={}, which is the limit for this namespace in spec.access of Cluster {}; \
             lower the quota to at most that value",
            key.name(),
            highest.get(),
            user.spec.cluster_ref.name
        ),
    })
}

pub(super) fn highest_quotas(user: &User, cluster: &ReferencedCluster) -> BTreeMap<QuotaKey, QuotaValue> {
    let limits = check_access(user, cluster).unwrap_or_default();
    quotas(&Quotas {
        producer_byte_rate: limits.producer_byte_rate,
        consumer_byte_rate: limits.consumer_byte_rate,
        controller_mutation_rate: limits.controller_mutation_rate.map(|rate| rate as f64),
    })
}

fn quotas(quotas: &Quotas) -> BTreeMap<QuotaKey, QuotaValue> {
    [
        (QuotaKey::ProducerByteRate, quotas.producer_byte_rate.map(|rate| rate as f64)),
        (QuotaKey::ConsumerByteRate, quotas.consumer_byte_rate.map(|rate| rate as f64)),
        (QuotaKey::ControllerMutationRate, quotas.controller_mutation_rate),
    ]
    .into_iter()
    // The schema admits only positive values.
    .filter_map(|(key, value)| Some((key, QuotaValue::new(value?)?)))
    .collect()
}

#[cfg(test)]
mod tests;
