// SPDX-License-Identifier: Apache-2.0
//! Keeps the clients of a tenant within the limits of its namespace. Does no I/O.
//!
//! The brokers do not know these limits, and a single request can create thousands of partitions. So for each rule that allows
//! such a request, the user also gets an ACL that denies it. The User stays valid, and keeps all its other permissions.

use std::collections::BTreeSet;

use kube_core::ResourceExt;
use odradek_crds::User;
use odradek_crds::access::AccessLimits;
use odradek_security::acl::{Acl, Operation, PatternType, Permission, ResourceType};

use crate::cluster::reference::{self, NameKind, ReferencedCluster};
use crate::kafka::ClusterKey;

/// The operations with which a client could exceed these limits.
pub(crate) fn denied_operations(limits: &AccessLimits) -> Vec<(ResourceType, Operation)> {
    let all = [
        (limits.topics.or(limits.partitions).or(limits.min_replicas), ResourceType::Topic, Operation::Create),
        (limits.partitions, ResourceType::Topic, Operation::Alter),
        (limits.groups, ResourceType::Group, Operation::AlterConfigs),
    ];
    let denied = all.into_iter().filter(|(limit, ..)| limit.is_some() && limits.trust_clients != Some(true));
    denied.map(|(_, resource, operation)| (resource, operation)).collect()
}

/// The denials that a User with these ACLs needs. They follow from each entry of `spec.access` with a name that an ACL covers,
/// which need not be the entry that admits the User.
pub fn denials(user: &User, acls: &BTreeSet<Acl>, cluster: &ReferencedCluster) -> BTreeSet<Acl> {
    let namespace = user.namespace().unwrap_or_default();
    denials_for(&namespace, &reference::key(&user.spec.cluster_ref, &namespace), acls, cluster)
}

/// Like [`denials`], for any resource in this namespace.
pub(crate) fn denials_for(
    namespace: &str,
    key: &ClusterKey,
    acls: &BTreeSet<Acl>,
    cluster: &ReferencedCluster,
) -> BTreeSet<Acl> {
    let mut denials = BTreeSet::new();
    for entry in reference::entries(cluster, namespace).filter(|_| namespace != key.namespace) {
        for (resource, operation) in denied_operations(&entry.limits.unwrap_or_default()) {
            let kind = if resource == ResourceType::Topic { NameKind::Topic } else { NameKind::Group };
            let allowing = acls.iter().filter(|acl| {
                (acl.resource, acl.permission) == (resource, Permission::Allow)
                    && [operation, Operation::All].contains(&acl.operation)
                    && kind.prefixes(entry).iter().any(|prefix| overlaps(acl, prefix))
            });
            denials.extend(allowing.map(|acl| Acl { operation, permission: Permission::Deny, ..acl.clone() }));
        }
    }
    denials
}

/// Whether the ACL covers a name with this prefix.
fn overlaps(acl: &Acl, prefix: &str) -> bool {
    acl.name.starts_with(prefix) || acl.pattern == PatternType::Prefixed && prefix.starts_with(&acl.name)
}
