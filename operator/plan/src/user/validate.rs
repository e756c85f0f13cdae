// SPDX-License-Identifier: Apache-2.0
//! Validates a User, also against other Users with the same name in the same Cluster. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kube_core::ResourceExt;
use odradek_crds::User;
use odradek_crds::access::AccessLimits;
use odradek_crds::user::{AclResourceType, AuthenticationType, Quotas};
use odradek_security::acl::{Acl, Permission, ResourceType};
use odradek_security::quota::{QuotaKey, QuotaValue};
use odradek_security::sasl::ScramMechanism;

use super::status::{self, USER_CONFLICT, WAITING_FOR_AUTHORIZATION};
use super::{acls, limits};
use crate::cluster::reference::{self, Claim, ClusterState, LIMIT_EXCEEDED, NameKind, ReferencedCluster};
use crate::failure::ValidationError;
use crate::kafka::ClusterKey;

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

/// Ends the message about invalid rules.
pub const INVALID_ACL_NEXT_STEP: &str = "; correct or remove each rule that is named here";

/// Maximum size of all ACLs of a tenant's User, which is enough for 128 rules with two operations and names of usual length. The
/// brokers' metadata is shared by all tenants, and the largest User that the schema allows would take more than 1 MiB of it.
const MAX_TENANT_ACL_BYTES: usize = 32 << 10;
/// What an ACL counts besides its names.
const ACL_OVERHEAD_BYTES: usize = 64;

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
    let rules = user.spec.authorization.as_ref().map(|given| given.acls.as_slice()).unwrap_or_default();
    let mut acls = acls::acls(&user.username(), rules).unwrap_or_else(|faults| {
        errors.push(ValidationError { reason: "InvalidAcl", message: faults.join("; ") + INVALID_ACL_NEXT_STEP });
        BTreeSet::new()
    });
    let mut quotas = user.spec.quotas.as_ref().map(quotas).unwrap_or_default();
    if let ClusterState::Exists(cluster) = cluster {
        errors.extend(check_acl_access(user, cluster).err());
        let denials = limits::denials(user, &acls, cluster);
        acls.extend(denials);
        errors.extend(check_acl_size(user, &acls).err());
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
    let (key, namespace, name) = (cluster_key(user), user.namespace().unwrap_or_default(), user.name_any());
    let is_refused = |acl: &&Acl| {
        let kind = match acl.resource {
            ResourceType::Topic => NameKind::Topic,
            ResourceType::Group => NameKind::Group,
            ResourceType::TransactionalId => NameKind::TransactionalId,
            _ => return namespace != key.namespace,
        };
        let names = [(NameKind::User, name.as_str()), (kind, acl.name.as_str())];
        reference::check_access(cluster, &key, &namespace, &names).is_err()
    };
    present.iter().filter(|acl| acl.permission == Permission::Allow).filter(is_refused).cloned().collect()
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

/// Whether two Users have the same name in the same Cluster. Their kinds of authentication do not matter: otherwise a
/// User could reserve a name with one kind, and take over the access of its owner by a change to the other.
pub fn is_same_user(one: &User, other: &User) -> bool {
    one.metadata.name == other.metadata.name && cluster_key(one) == cluster_key(other)
}

/// Checks the namespace and the name, and returns the limits of the namespace.
pub(super) fn check_access(user: &User, cluster: &ReferencedCluster) -> Result<AccessLimits, ValidationError> {
    let namespace = user.namespace().unwrap_or_default();
    reference::check_access(cluster, &cluster_key(user), &namespace, &[(NameKind::User, &user.name_any())])
}

/// Checks the resources of all rules together with the name, since one entry of `spec.access` has to admit all of them.
fn check_acl_access(user: &User, cluster: &ReferencedCluster) -> Result<(), ValidationError> {
    let (key, namespace) = (cluster_key(user), user.namespace().unwrap_or_default());
    // The name has its own error.
    if namespace == key.namespace || check_access(user, cluster).is_err() {
        return Ok(());
    }
    let name = user.name_any();
    let mut used = vec![(NameKind::User, name.as_str())];
    for rule in user.spec.authorization.iter().flat_map(|given| &given.acls) {
        let kind = match rule.resource.type_ {
            AclResourceType::Topic => NameKind::Topic,
            AclResourceType::Group => NameKind::Group,
            AclResourceType::TransactionalId => NameKind::TransactionalId,
            AclResourceType::Cluster => {
                return Err(ValidationError {
                    reason: "ClusterAclNotAllowed",
                    message: format!(
                        "spec.authorization.acls: a User in namespace {namespace} cannot have permissions for the \
                         whole cluster; create it in namespace {}",
                        key.namespace
                    ),
                });
            }
        };
        used.push((kind, rule.resource.name.as_deref().unwrap_or_default()));
    }
    reference::check_access(cluster, &key, &namespace, &used).map(drop)
}

fn check_acl_size(user: &User, acls: &BTreeSet<Acl>) -> Result<(), ValidationError> {
    let size = |acl: &Acl| ACL_OVERHEAD_BYTES + acl.name.len() + acl.principal.len() + acl.host.len();
    let bytes: usize = acls.iter().map(size).sum();
    if bytes <= MAX_TENANT_ACL_BYTES || user.namespace() == Some(cluster_key(user).namespace) {
        return Ok(());
    }
    let message = format!(
        "spec.authorization.acls: the rules result in {} ACLs with {bytes} bytes, and a User in another namespace than its Cluster \
         may have at most {MAX_TENANT_ACL_BYTES} bytes; replace rules for single names by a rule with patternType: prefix",
        acls.len()
    );
    Err(ValidationError { reason: "InvalidAcl", message })
}

/// The mechanism of the password; `None` if the user has none.
pub fn mechanism(user: &User) -> Option<ScramMechanism> {
    match user.spec.authentication.type_ {
        AuthenticationType::ScramSha256 => Some(ScramMechanism::Sha256),
        AuthenticationType::ScramSha512 => Some(ScramMechanism::Sha512),
        AuthenticationType::Tls | AuthenticationType::OAuth => None,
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
