// SPDX-License-Identifier: Apache-2.0
//! Checks which access control lists a principal may get from a namespace. Users and Teams share these rules. Does no I/O.

use std::collections::BTreeSet;

use odradek_crds::access::AccessLimits;
use odradek_crds::user::Authorization;
use odradek_security::acl::Acl;
use odradek_security::service_account;

use super::acls;
use crate::cluster::reference::{self, ClusterState, NameKind, ReferencedCluster};
use crate::failure::ValidationError;
use crate::kafka::ClusterKey;
use crate::kafka::users::TEAM_PREFIX;

/// Ends the message about invalid rules.
pub const INVALID_ACL_NEXT_STEP: &str = "; correct or remove each rule that is named here";

/// Maximum size of all ACLs of a tenant's User, which is enough for 128 rules with two operations and names of usual length. The
/// brokers' metadata is shared by all tenants, and the largest User that the schema allows would take more than 1 MiB of it.
const MAX_TENANT_ACL_BYTES: usize = 32 << 10;
/// What an ACL counts besides its names.
const ACL_OVERHEAD_BYTES: usize = 64;

/// A user name without the `CN=` that it has with a certificate.
pub fn without_certificate_prefix(username: &str) -> &str {
    username.strip_prefix("CN=").unwrap_or(username)
}

/// Whether a resource could have this name.
pub(super) fn is_resource_name(name: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-.".contains(&byte);
    name.bytes().all(is_plain) && name.starts_with(|first: char| first.is_ascii_alphanumeric())
}

/// A principal, as a resource in one namespace claims it.
#[derive(Clone, Copy, Debug)]
pub struct Holder<'a> {
    /// The name in Kafka.
    pub name: &'a str,
    /// The namespace of the resource.
    pub namespace: &'a str,
    pub cluster: &'a ClusterKey,
}

impl Holder<'_> {
    /// Whether the resource is in another namespace than its Cluster.
    pub fn is_tenant(&self) -> bool {
        self.namespace != self.cluster.namespace
    }

    /// Checks that one entry of `spec.access` admits the namespace, the principal and these other names. Returns its limits.
    ///
    /// # Errors
    /// Fails if there is no such entry.
    pub fn check_access(
        &self,
        cluster: &ReferencedCluster,
        others: &[(NameKind, &str)],
    ) -> Result<AccessLimits, ValidationError> {
        let own = if let Some(group) = self.name.strip_prefix(TEAM_PREFIX) {
            (NameKind::Team, group)
        } else if self.name.starts_with(&service_account::user_name(self.namespace, "")) {
            (NameKind::ServiceAccount, self.name)
        } else {
            let name = without_certificate_prefix(self.name);
            // A prefix such as `bi` would also match the address of a person, whose permissions the User would replace.
            if self.is_tenant() && !is_resource_name(name) {
                let message = format!(
                    "spec.authentication.username: a User in namespace {} may have only lowercase letters, digits, - and . in its \
                     name; create it in namespace {}, or use a Team",
                    self.namespace, self.cluster.namespace
                );
                return Err(ValidationError { reason: reference::NAME_NOT_ALLOWED, message });
            }
            (NameKind::User, name)
        };
        reference::check_access(cluster, self.cluster, self.namespace, &[&[own], others].concat())
    }

    /// Whether the Cluster admits the resource of this ACL for the principal.
    pub fn may_have(&self, acl: &Acl, cluster: &ReferencedCluster) -> bool {
        match acls::name_kind(acl) {
            Some(kind) => self.check_access(cluster, &[(kind, &acl.name)]).is_ok(),
            None => !self.is_tenant(),
        }
    }

    /// The ACLs for the roles and rules. Adds an error if one is invalid, or if the Cluster does not admit all of them.
    pub fn acls(
        &self,
        given: Option<&Authorization>,
        state: &ClusterState,
        errors: &mut Vec<ValidationError>,
    ) -> BTreeSet<Acl> {
        let cluster = if let ClusterState::Exists(cluster) = state { Some(cluster) } else { None };
        let rules = acls::rules(given, |kind, name| {
            cluster.is_none_or(|cluster| self.check_access(cluster, &[(NameKind::Topic, name), (kind, name)]).is_ok())
        });
        let acls = acls::acls(self.name, &rules).unwrap_or_else(|faults| {
            errors.push(ValidationError { reason: "InvalidAcl", message: faults.join("; ") + INVALID_ACL_NEXT_STEP });
            BTreeSet::new()
        });
        // The name has its own error.
        if let Some(cluster) = cluster.filter(|cluster| self.is_tenant() && self.check_access(cluster, &[]).is_ok()) {
            errors.extend(self.check_acl_access(&acls, cluster).err());
        }
        acls
    }

    /// Checks the resources of all ACLs together with the name, since one entry of `spec.access` has to admit all of them.
    fn check_acl_access(&self, acls: &BTreeSet<Acl>, cluster: &ReferencedCluster) -> Result<(), ValidationError> {
        let used: Option<Vec<_>> = acls.iter().map(|acl| Some((acls::name_kind(acl)?, acl.name.as_str()))).collect();
        let used = used.ok_or_else(|| ValidationError {
            reason: "ClusterAclNotAllowed",
            message: format!(
                "spec.authorization.acls: a resource in namespace {} cannot have permissions for the whole cluster; create it \
                 in namespace {}",
                self.namespace, self.cluster.namespace
            ),
        })?;
        self.check_access(cluster, &used).map(drop)
    }

    /// Checks the size of a tenant's ACLs.
    ///
    /// # Errors
    /// Fails if they would take too much of the brokers' metadata.
    pub fn check_size(&self, acls: &BTreeSet<Acl>) -> Result<(), ValidationError> {
        let size = |acl: &Acl| ACL_OVERHEAD_BYTES + acl.name.len() + acl.principal.len() + acl.host.len();
        let bytes: usize = acls.iter().map(size).sum();
        if bytes <= MAX_TENANT_ACL_BYTES || !self.is_tenant() {
            return Ok(());
        }
        let message = format!(
            "spec.authorization.acls: the rules result in {} ACLs with {bytes} bytes, and a resource in another namespace than its \
             Cluster may have at most {MAX_TENANT_ACL_BYTES} bytes; replace rules for single names by a rule with patternType: prefix",
            acls.len()
        );
        Err(ValidationError { reason: "InvalidAcl", message })
    }
}
