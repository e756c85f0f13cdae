// SPDX-License-Identifier: Apache-2.0
//! What the operator reads and changes about a user in Kafka: its password, access control lists and quotas. The
//! principal of a user is `User:` and its name. A team counts as a user whose name is its principal, `Group:` and its group.
//! Must not depend on Kubernetes objects.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use odradek_model::Principal;
use odradek_security::acl::Acl;
use odradek_security::quota::{QuotaKey, QuotaValue};
use odradek_security::sasl::ScramMechanism;

use super::{ClusterKey, KafkaFuture};

/// Begins the name that stands for a team. No user has such a name.
pub const TEAM_PREFIX: &str = "Group:";

/// The principal in the access control lists of a user or team.
pub fn principal(name: &str) -> String {
    if name.starts_with(TEAM_PREFIX) { name.to_owned() } else { Principal::user(name).to_string() }
}

/// A user as the brokers know it. All is empty for an unknown user.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UserView {
    /// The mechanisms for which the user has a password. Brokers reveal neither the password nor its hash.
    pub mechanisms: BTreeSet<ScramMechanism>,
    /// The access control lists of the principal; `None` if the brokers check none.
    pub acls: Option<BTreeSet<Acl>>,
    /// The quotas of the user, without those for one of its client ids.
    pub quotas: BTreeMap<QuotaKey, QuotaValue>,
}

impl UserView {
    /// Whether the brokers have a password, a quota or an access control list for the user.
    pub fn exists(&self) -> bool {
        !self.mechanisms.is_empty() || !self.quotas.is_empty() || self.acls.iter().any(|acls| !acls.is_empty())
    }
}

/// A password to set for a mechanism.
#[derive(Clone, PartialEq, Eq)]
pub struct ScramPassword {
    pub mechanism: ScramMechanism,
    pub password: String,
    /// The salt. A password that is set again with the same salt changes nothing.
    pub salt: Vec<u8>,
}

/// Without password and salt.
impl fmt::Debug for ScramPassword {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ScramPassword").field("mechanism", &self.mechanism).finish_non_exhaustive()
    }
}

/// The changes of a user, in the order in which they are made: what the user may do now and later works all the time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UserChanges {
    /// Access control lists to create.
    pub created_acls: Vec<Acl>,
    /// The password to set.
    pub password: Option<ScramPassword>,
    /// Mechanisms whose passwords are deleted.
    pub deleted_mechanisms: Vec<ScramMechanism>,
    /// Access control lists to delete.
    pub deleted_acls: Vec<Acl>,
    /// New quotas; `None` removes a quota.
    pub quotas: BTreeMap<QuotaKey, Option<QuotaValue>>,
}

/// Requests about users. All calls have a timeout.
pub trait KafkaUsers: Send + Sync {
    /// Describes a user.
    ///
    /// # Errors
    /// Fails if the brokers cannot be reached, or reject a request for the user's credentials, ACLs or quotas.
    fn user<'a>(&'a self, cluster: &'a ClusterKey, name: &'a str) -> KafkaFuture<'a, UserView>;
    /// Changes a user.
    ///
    /// # Errors
    /// Fails if the brokers cannot be reached or reject a change. The later changes are then not made.
    fn alter_user<'a>(
        &'a self,
        cluster: &'a ClusterKey,
        name: &'a str,
        changes: &'a UserChanges,
    ) -> KafkaFuture<'a, ()>;
}
