// SPDX-License-Identifier: Apache-2.0
//! Decisions about a `Team`: which Team manages a group, which access control lists it gets, and its status. Calls the brokers only
//! through [`Kafka`].
//!
//! A Team has an entry in the Cluster's [list of known users](crate::user::known_users), so that its access ends after its deletion.
//! A denial for a group also applies to administrators in that group. So a tenant's Team neither creates nor removes denials.

use std::collections::BTreeSet;
use std::sync::Arc;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube_core::ResourceExt;
use odradek_crds::{Team, TeamStatus};
use odradek_security::acl::{Acl, Operation, Permission, ResourceType};
use serde_json::json;

use crate::cluster::reference::{self, CLUSTER_NOT_AVAILABLE, ClusterState, ReferencedCluster};
use crate::conditions;
use crate::failure::ValidationError;
use crate::kafka::users::{TEAM_PREFIX, UserChanges, UserView};
use crate::kafka::{ClusterKey, Kafka, KafkaError};
use crate::summary::{self, BROKERS_UNREACHABLE};
use crate::user::holder::Holder;
use crate::user::status::UserOutcome;
use crate::user::validate::{DesiredUser, MAX_NAME_BYTES};
use crate::user::{known_users, limits, plan};

/// Reason if another Team has the same group in the same Cluster.
pub const TEAM_CONFLICT: &str = "TeamConflict";

/// The principal of a Team in access control lists, which is also its name in the list of known users.
pub fn principal(team: &Team) -> String {
    format!("{TEAM_PREFIX}{}", team.spec.group)
}

/// The Cluster of a Team.
pub fn cluster_key(team: &Team) -> ClusterKey {
    reference::key(&team.spec.cluster_ref, &team.namespace().unwrap_or_default())
}

/// Whether a Team is for this principal of this Cluster, and is not being deleted.
pub fn claims(team: &Team, principal: &str, cluster: &ClusterKey) -> bool {
    principal.strip_prefix(TEAM_PREFIX) == Some(&team.spec.group)
        && team.metadata.deletion_timestamp.is_none()
        && cluster_key(team) == *cluster
}

/// Whether the status says that the brokers have the access control lists of this Team. A tenant may have written it.
pub fn is_applied(team: &Team) -> bool {
    team.status.as_ref().is_some_and(|status| status.principal == Some(principal(team)))
}

/// Whether the brokers matched this generation of the spec when they were last asked.
pub fn is_reconciled(team: &Team) -> bool {
    team.status.as_ref().is_some_and(|status| {
        status.observed_generation == team.metadata.generation && summary::is_reconciled(&status.conditions)
    })
}

/// A Team that takes the place of one that the operator cannot read.
pub fn stand_in(name: &str, namespace: &str, principal: &str, cluster: &ClusterKey) -> Team {
    let team = json!({
        "metadata": {"name": name, "namespace": namespace},
        "spec": {
            "clusterRef": {"name": cluster.name, "namespace": cluster.namespace},
            "group": principal.strip_prefix(TEAM_PREFIX).unwrap_or(principal),
            "authorization": {"type": "simple"},
        },
        "status": {"principal": principal},
    });
    serde_json::from_value(team).expect("these are the required fields of a Team")
}

/// The one of the Teams for one group that manages it. `listed` is the namespace of the group in the list of known users.
///
/// A Team in the Cluster's namespace goes first, so that an administrator can take a group back. Otherwise the present owner
/// stays, and then the oldest Team wins.
pub fn owner<'a>(teams: &'a [Arc<Team>], listed: Option<&str>, state: &ClusterState) -> Option<&'a Arc<Team>> {
    let ranks = teams.iter().filter_map(|team| {
        let (key, namespace) = (cluster_key(team), team.namespace().unwrap_or_default());
        let is_listed = listed == Some(&namespace);
        let claim = [namespace == key.namespace, is_listed, is_listed && is_applied(team)].map(|holds| !holds);
        let is_admitted = known_users::is_admitted(&principal(team), &namespace, &key, state);
        is_admitted.then(|| ((claim, team.creation_timestamp().map(|time| time.0), namespace, team.name_any()), team))
    });
    ranks.min_by(|one, other| one.0.cmp(&other.0)).map(|(_, team)| team)
}

/// The error of a Team whose group another Team manages.
pub fn conflict(team: &Team, owner: &Team) -> ValidationError {
    let message = format!(
        "group {} of Cluster {} is managed by Team {}; delete one of the two",
        team.spec.group,
        team.spec.cluster_ref.name,
        reference::name_from(owner, team)
    );
    ValidationError { reason: TEAM_CONFLICT, message }
}

/// Whether the entry of a group for the namespace `listed` must stay: its owner has the access, or is about to replace it. An
/// invalid successor must not keep the permissions of a deleted Team.
pub fn is_needed(teams: &[Arc<Team>], listed: &str, state: &ClusterState) -> bool {
    owner(teams, Some(listed), state).is_some_and(|owner| {
        owner.namespace().as_deref() == Some(listed) && is_applied(owner) || validate(owner, state).is_ok()
    })
}

/// A valid Team.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ValidatedTeam {
    /// The principal with all its access control lists.
    pub desired: DesiredUser,
    /// Whether the limits of the namespace leave out operations that the spec allows.
    pub is_limited: bool,
}

/// Validates all fields, but not against other Teams.
///
/// # Errors
/// Fails if the Cluster does not admit the group for this namespace, or if a rule is invalid or is not for a tenant.
pub fn validate(team: &Team, state: &ClusterState) -> Result<ValidatedTeam, Vec<ValidationError>> {
    let (name, namespace, key) = (principal(team), team.namespace().unwrap_or_default(), cluster_key(team));
    let holder = Holder { name: &name, namespace: &namespace, cluster: &key };
    let mut errors = Vec::new();
    if name.len() > MAX_NAME_BYTES {
        let message = format!(
            "spec.group: a name may have at most {} bytes; choose another group",
            MAX_NAME_BYTES - TEAM_PREFIX.len()
        );
        errors.push(ValidationError { reason: "InvalidName", message });
    }
    let wanted = holder.acls(Some(&team.spec.authorization), state, &mut errors);
    if holder.is_tenant() && wanted.iter().any(|acl| acl.permission == Permission::Deny) {
        let message = format!(
            "spec.authorization.acls: a Team in namespace {namespace} cannot deny anything, since its members may have other \
             permissions; remove the rules with type: deny"
        );
        errors.push(ValidationError { reason: "DenialNotAllowed", message });
    }
    let mut acls = wanted.clone();
    if let ClusterState::Exists(cluster) = state {
        errors.extend(holder.check_access(cluster, &[]).err());
        acls = within_limits(&holder, acls, cluster);
        errors.extend(holder.check_size(&acls).err());
    }
    if !errors.is_empty() {
        return Err(errors);
    }
    let is_limited = acls != wanted;
    Ok(ValidatedTeam { desired: DesiredUser { name, acls, ..DesiredUser::default() }, is_limited })
}

/// Leaves out the operations for which a User would get a denial. `All` is replaced by the other operations.
fn within_limits(holder: &Holder<'_>, acls: BTreeSet<Acl>, cluster: &ReferencedCluster) -> BTreeSet<Acl> {
    use Operation::{Alter, AlterConfigs, Create, Delete, Describe, DescribeConfigs, Read, Write};
    let mut allowed = BTreeSet::new();
    for acl in acls {
        let denials = limits::denials_for(holder.namespace, holder.cluster, &BTreeSet::from([acl.clone()]), cluster);
        let operations: &[Operation] = match (acl.operation, acl.resource) {
            _ if denials.is_empty() => &[acl.operation],
            (Operation::All, ResourceType::Topic) => {
                &[Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs]
            }
            (Operation::All, _) => &[Read, Delete, Describe, DescribeConfigs, AlterConfigs],
            _ => &[],
        };
        let kept = operations.iter().filter(|operation| denials.iter().all(|denial| denial.operation != **operation));
        allowed.extend(kept.map(|&operation| Acl { operation, ..acl.clone() }));
    }
    allowed
}

/// What keeps a valid Team from having an effect.
pub fn obstacles(desired: &DesiredUser, cluster: &ReferencedCluster) -> Vec<ValidationError> {
    let no_groups = (!cluster.has_groups).then(|| ValidationError {
        reason: "NoListener",
        message: "no listener of the Cluster takes groups from tokens; set groupsClaim in the oauth of a listener"
            .into(),
    });
    plan::no_authorization(desired, cluster.has_authorization).into_iter().chain(no_groups).collect()
}

/// Checks that a tenant's first Team for a group would remove no permission outside of the tenant's prefixes.
///
/// # Errors
/// Fails if the group has such a permission, which an administrator must have created.
pub fn check_takeover(holder: &Holder<'_>, present: &UserView, cluster: &ReferencedCluster) -> Result<(), UserOutcome> {
    let mut foreign = present
        .acls
        .iter()
        .flatten()
        .filter(|acl| acl.permission == Permission::Allow && !holder.may_have(acl, cluster));
    let Some(acl) = foreign.next() else { return Ok(()) };
    let message = format!(
        "{} has a permission on a {:?} outside of this namespace's prefixes, which this Team would remove; ask an administrator to \
         delete it, or to create the Team in namespace {}",
        holder.name, acl.resource, holder.cluster.namespace
    );
    Err(UserOutcome::Rejected { reason: "GroupInUse", message })
}

/// Gives a group the access control lists that `wanted` derives from the present ones. Returns the number of changes with their
/// description, if there are any.
///
/// # Errors
/// Fails if the brokers cannot be reached or reject a request. The changes made before the error remain.
pub async fn apply(
    holder: Holder<'_>,
    wanted: impl FnOnce(&BTreeSet<Acl>) -> BTreeSet<Acl>,
    kafka: &dyn Kafka,
) -> Result<Option<(usize, String)>, KafkaError> {
    let Some(present) = kafka.user(holder.cluster, holder.name).await?.acls else { return Ok(None) };
    let mut acls = wanted(&present);
    if holder.is_tenant() {
        acls.extend(present.iter().filter(|acl| acl.permission == Permission::Deny).cloned());
    }
    let view = UserView { acls: Some(present), ..UserView::default() };
    let changes = plan::changes(&DesiredUser { acls, ..DesiredUser::default() }, &view, None);
    if changes == UserChanges::default() {
        return Ok(None);
    }
    kafka.alter_user(holder.cluster, holder.name, &changes).await?;
    let count = changes.created_acls.len() + changes.deleted_acls.len();
    Ok(Some((count, format!("{}: {}", holder.name, plan::describe(&changes, &view)))))
}

/// What a tenant's group keeps of these access control lists while its Team is invalid or unreadable. Otherwise a tenant could
/// escape a change of `spec.access`.
pub fn still_admitted(holder: &Holder<'_>, present: &BTreeSet<Acl>, cluster: &ReferencedCluster) -> BTreeSet<Acl> {
    within_limits(holder, present.iter().filter(|acl| holder.may_have(acl, cluster)).cloned().collect(), cluster)
}

/// Computes the status. The outcomes are the same as for a User.
pub fn status(team: &Team, outcome: &UserOutcome, now: &Time) -> TeamStatus {
    let (generation, previous) = (team.metadata.generation, team.status.clone().unwrap_or_default());
    let new_conditions = match outcome {
        UserOutcome::Managed { obstacles, .. } if !obstacles.is_empty() => summary::refused(obstacles),
        UserOutcome::Managed { is_limited: true, .. } => summary::reconciled(
            "the group has the permissions of the spec, except for operations that could exceed the limits of this namespace, \
             such as creating topics; use Topic and Group resources instead",
        ),
        UserOutcome::Managed { .. } => summary::reconciled("the group has the permissions of the spec"),
        UserOutcome::WaitingForCluster { reason, message } | UserOutcome::Retrying { reason, message } => {
            // An outage of the brokers changes no permission.
            if [CLUSTER_NOT_AVAILABLE, BROKERS_UNREACHABLE].contains(reason) && is_reconciled(team) {
                return previous;
            }
            summary::reconciling(reason, message)
        }
        UserOutcome::Paused(reason, found) => found.conditions(&previous.conditions, is_applied(team), reason),
        UserOutcome::Invalid(errors) | UserOutcome::Revoked(errors) => summary::refused(errors),
        UserOutcome::Rejected { reason, message } => summary::stalled(reason, message),
    };
    let has_access = match outcome {
        UserOutcome::Managed { .. } => true,
        UserOutcome::Revoked(_) => false,
        _ => is_applied(team),
    };
    TeamStatus {
        observed_generation: generation,
        principal: has_access.then(|| principal(team)),
        conditions: conditions::merge(&previous.conditions, new_conditions, generation, now),
    }
}
