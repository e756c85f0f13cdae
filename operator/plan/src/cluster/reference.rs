// SPDX-License-Identifier: Apache-2.0
//! Provides what Topics, Groups and Users need to know about the Cluster that they refer to, and decides whether they
//! may use it. Does no I/O.

use std::sync::Arc;

use kube_core::{Resource, ResourceExt};
use odradek_crds::Cluster;
use odradek_crds::access::{AccessLimits, AccessRule, NamespacesFrom};
use odradek_crds::security::EnforcedBy;
use odradek_crds::topic::ClusterRef;

use super::client_access::{self, ClientListener, ClientsAuthority};
use super::restore;
use crate::failure::ValidationError;
use crate::kafka::ClusterKey;

/// Reason while no broker of the Cluster is ready.
pub const CLUSTER_NOT_AVAILABLE: &str = "ClusterNotAvailable";
/// Reason while the Cluster does not exist.
pub(crate) const CLUSTER_NOT_FOUND: &str = "ClusterNotFound";
/// Reason while the Cluster is being deleted.
pub(crate) const CLUSTER_DELETING: &str = "ClusterDeleting";

/// Reason if a resource asks for more than the limits of its namespace.
pub(crate) const LIMIT_EXCEEDED: &str = "LimitExceeded";
/// Reason while a deletion waits for the end of a pause.
pub const DELETION_PAUSED: &str = "DeletionPaused";

/// Reason if the Cluster does not admit the namespace of a resource.
pub(crate) const NAMESPACE_NOT_ALLOWED: &str = "NamespaceNotAllowed";
/// Reason if the Cluster admits the namespace, but not the names in the resource.
pub(crate) const NAME_NOT_ALLOWED: &str = "NameNotAllowed";

/// State of a Cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "the Cluster nearly always exists")]
pub enum ClusterState {
    /// The Cluster does not exist.
    NotFound,
    /// The Cluster is being deleted.
    Deleting,
    /// The Cluster exists.
    Exists(ReferencedCluster),
}

/// An existing Cluster.
///
/// The condition `Available` does not matter: a partition without a leader must not block other topics, nor its own
/// deletion.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct ReferencedCluster {
    /// Whether a broker is ready, so that the brokers can be reached.
    pub has_ready_broker: bool,
    /// Whether the Cluster is paused, and so are its Topics, Groups and Users.
    pub is_paused: bool,
    /// Whether all brokers have been ready once.
    pub has_started: bool,
    /// Whether the cluster was restored from a bucket.
    pub is_from_backup: bool,
    /// Whether the spec lets the brokers check access control lists.
    pub has_authorization: bool,
    /// Whether brokers have yet to restart before all of them do what [`Self::has_authorization`] says.
    pub awaits_authorization: bool,
    /// Whether the spec gives the brokers a bucket.
    pub has_bucket: bool,
    /// Whether a listener takes groups from tokens.
    pub has_groups: bool,
    /// Number of brokers.
    pub brokers: i32,
    /// Whether `default.replication.factor` is configured.
    pub has_default_replicas: bool,
    /// Which other namespaces may use the Cluster.
    pub access: Vec<AccessRule>,
    pub listeners: Vec<ClientListener>,
    /// The names of the listeners that not all brokers serve yet. One without an address is missing in `listeners`.
    pub pending_listeners: Vec<String>,
    /// Names of the super users, whom no access control list restricts.
    pub super_users: Vec<String>,
    /// Names that a broker may treat as super users, even if the spec no longer lists them.
    pub reserved_users: Vec<String>,
    /// The CA that signs the certificates of Users.
    pub clients_authority: ClientsAuthority,
}

impl ClusterState {
    /// Reads the state from an existing Cluster.
    pub fn of(cluster: &Cluster) -> Self {
        if cluster.metadata.deletion_timestamp.is_some() {
            return Self::Deleting;
        }
        let status = cluster.status.as_ref();
        let applied = status.and_then(|status| status.authorization.as_ref());
        let wanted = if cluster.spec.authorization.is_some() { EnforcedBy::AllBrokers } else { EnforcedBy::NoBroker };
        Self::Exists(ReferencedCluster {
            has_ready_broker: status.and_then(|status| status.ready_replicas) > Some(0),
            is_paused: cluster.spec.paused.unwrap_or_default(),
            has_started: status.is_some_and(|status| status.version.is_some()),
            is_from_backup: restore::is_from_backup(cluster),
            has_authorization: cluster.spec.authorization.is_some(),
            awaits_authorization: applied.is_some_and(|applied| applied.enforced_by != wanted),
            has_bucket: cluster.spec.bucket.is_some(),
            has_groups: cluster
                .spec
                .listeners
                .iter()
                .filter_map(|listener| listener.oauth())
                .any(|of| of.groups_claim.is_some()),
            // A reduced spec.replicas does not remove brokers immediately.
            brokers: cluster.spec.replicas.max(status.and_then(|status| status.replicas).unwrap_or(0)),
            has_default_replicas: cluster.spec.config.contains_key("default.replication.factor"),
            access: cluster.spec.access.clone(),
            listeners: client_access::listeners(cluster),
            pending_listeners: client_access::pending_listeners(cluster),
            super_users: client_access::super_users(cluster),
            reserved_users: applied.map_or_default(|applied| applied.super_users.clone()),
            clients_authority: client_access::clients_authority(cluster),
        })
    }

    /// Returns the Cluster if its brokers can be reached.
    ///
    /// # Errors
    /// Returns a reason and a message for the condition if the Cluster does not exist, is being deleted, or has no
    /// ready broker.
    pub fn reachable(&self, key: &ClusterKey) -> Result<&ReferencedCluster, (&'static str, String)> {
        let ClusterKey { namespace, name } = key;
        match self {
            Self::NotFound => Err((
                CLUSTER_NOT_FOUND,
                format!(
                    "Cluster {name} does not exist in namespace {namespace}; create it, or correct spec.clusterRef"
                ),
            )),
            Self::Deleting => Err((CLUSTER_DELETING, format!("Cluster {name} is being deleted"))),
            Self::Exists(cluster) if !cluster.has_ready_broker => {
                Err((CLUSTER_NOT_AVAILABLE, format!("no broker of Cluster {name} is ready; see its conditions")))
            }
            Self::Exists(cluster) => Ok(cluster),
        }
    }
}

/// Why a Topic, Group or User is paused: by its own field, or by its Cluster; `None` if it is not.
pub fn pause(own: Option<bool>, key: &ClusterKey, cluster: &ClusterState) -> Option<String> {
    match cluster {
        _ if own.unwrap_or_default() => Some("spec.paused is true".to_owned()),
        ClusterState::Exists(cluster) if cluster.is_paused => Some(format!("Cluster {} is paused", key.name)),
        _ => None,
    }
}

/// The Cluster that a resource in `namespace` refers to.
pub fn key(reference: &ClusterRef, namespace: &str) -> ClusterKey {
    let namespace = reference.namespace.as_deref().unwrap_or(namespace).to_owned();
    ClusterKey { namespace, name: reference.name.clone() }
}

/// The claim of a resource to its topic, group or user, the strongest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Claim {
    /// Its status has the topic id, or the name of the group or user.
    Owner,
    /// It was the owner, until it lost a conflict or the access to the Cluster.
    FormerOwner,
    /// It has never been the owner.
    Candidate,
    /// It has never been the owner, and its label says that it has lost a conflict.
    Loser,
    /// It is deleted, and only waits for finalizers of others.
    Released,
}

/// The one of the other resources for the same topic or user that manages it; `None` if that is `resource`. Age, namespace and
/// name decide between equal claims.
pub fn other_owner<'a, K: Resource + 'a>(
    resource: &K,
    others: impl Iterator<Item = &'a Arc<K>>,
    claim: fn(&K) -> Claim,
) -> Option<&'a Arc<K>> {
    let rank = |of: &K| (claim(of), of.creation_timestamp().map(|time| time.0), of.namespace(), of.name_any());
    others.filter(|other| other.uid() != resource.uid() && rank(other) < rank(resource)).min_by_key(|other| rank(other))
}

/// The name of a resource in a message about another one: with the namespace, if that differs.
pub fn name_from<K: Resource>(resource: &K, other: &K) -> String {
    match resource.namespace() {
        Some(namespace) if resource.namespace() != other.namespace() => {
            format!("{} in namespace {namespace}", resource.name_any())
        }
        _ => resource.name_any(),
    }
}

/// What a name in Kafka stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum NameKind {
    Topic,
    Group,
    TransactionalId,
    User,
    /// A ServiceAccount of the resource's own namespace, which needs no prefix.
    ServiceAccount,
    /// The group of a Team, which `spec.access` lists by its whole name.
    Team,
}

impl NameKind {
    pub(crate) fn prefixes(self, rule: &AccessRule) -> &[String] {
        match self {
            Self::Topic => &rule.prefixes.topics,
            Self::Group => &rule.prefixes.groups,
            Self::TransactionalId => &rule.prefixes.transactional_ids,
            Self::User => &rule.prefixes.users,
            Self::ServiceAccount | Self::Team => &[],
        }
    }

    fn is_covered(self, rule: &AccessRule, name: &str) -> bool {
        match self {
            // Kubernetes keeps the ServiceAccounts of namespaces apart.
            Self::ServiceAccount => true,
            Self::Team => rule.teams.iter().any(|team| team == name),
            _ => self.prefixes(rule).iter().any(|prefix| name.starts_with(prefix)),
        }
    }

    /// The noun for messages.
    pub fn description(self) -> &'static str {
        match self {
            Self::Topic => "topic",
            Self::Group => "group",
            Self::TransactionalId => "transactional id",
            Self::User => "user",
            Self::ServiceAccount => "ServiceAccount",
            Self::Team => "team",
        }
    }
}

/// Checks whether a resource in `namespace` may use these names of the Cluster. In the namespace of the Cluster it may
/// use all. In others one entry of `spec.access` has to admit the namespace and all names: the union of two entries
/// could allow more than each of them was meant to. Returns the limits of the first such entry.
///
/// # Errors
/// Fails if no entry of `spec.access` admits the namespace, or if none of the entries that admit it covers all names.
pub fn check_access(
    cluster: &ReferencedCluster,
    key: &ClusterKey,
    namespace: &str,
    names: &[(NameKind, &str)],
) -> Result<AccessLimits, ValidationError> {
    if namespace == key.namespace {
        return Ok(AccessLimits::default());
    }
    let described = format!("Cluster {} in namespace {}", key.name, key.namespace);
    let admitting: Vec<&AccessRule> = entries(cluster, namespace).collect();
    if admitting.is_empty() {
        return Err(ValidationError {
            reason: NAMESPACE_NOT_ALLOWED,
            message: format!(
                "spec.clusterRef.namespace: {described} does not admit namespace {namespace}; add it to spec.access of \
                 the Cluster"
            ),
        });
    }
    let mut refused = None;
    for rule in admitting {
        let Some(found) = names.iter().find(|(kind, name)| !kind.is_covered(rule, name)) else {
            return Ok(rule.limits.unwrap_or_default());
        };
        refused.get_or_insert((rule, *found));
    }
    let (rule, (kind, name)) = refused.expect("an entry admits the namespace");
    let prefixes = match kind.prefixes(rule) {
        _ if kind == NameKind::Team && rule.teams.is_empty() => "no team is allowed".to_owned(),
        _ if kind == NameKind::Team => format!("allowed teams: {}", rule.teams.join(", ")),
        [] => "no prefix is allowed".to_owned(),
        prefixes => format!("allowed prefixes: {}", prefixes.join(", ")),
    };
    Err(ValidationError {
        reason: NAME_NOT_ALLOWED,
        message: format!(
            "{described} does not let namespace {namespace} use {} {name} ({prefixes}); choose another name, or change \
             spec.access of the Cluster",
            kind.description()
        ),
    })
}

/// Whether an error of [`check_access`] has this reason.
pub fn is_access_error(reason: &str) -> bool {
    [NAMESPACE_NOT_ALLOWED, NAME_NOT_ALLOWED].contains(&reason)
}

/// Whether [`check_access`] accepts this one name. It builds no message, so it suits thousands of names.
pub fn may_use(cluster: &ReferencedCluster, key: &ClusterKey, namespace: &str, kind: NameKind, name: &str) -> bool {
    let mut prefixes = entries(cluster, namespace).flat_map(|rule| kind.prefixes(rule));
    namespace == key.namespace || prefixes.any(|prefix| name.starts_with(prefix))
}

/// The entries of `spec.access` that admit a namespace.
pub(crate) fn entries<'a>(cluster: &'a ReferencedCluster, namespace: &'a str) -> impl Iterator<Item = &'a AccessRule> {
    cluster.access.iter().filter(move |rule| admits(rule, namespace))
}

fn admits(rule: &AccessRule, namespace: &str) -> bool {
    match rule.namespaces.from {
        NamespacesFrom::All => true,
        NamespacesFrom::Names => rule.namespaces.names.iter().any(|name| name == namespace),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster() -> ReferencedCluster {
        let access = "
- namespaces: {from: Names, names: [team-a]}
  prefixes: {topics: [a-, shared], groups: [a-], users: [a-]}
- namespaces: {from: All}
  prefixes: {topics: [public-]}
";
        ReferencedCluster { access: serde_yaml::from_str(access).unwrap(), ..ReferencedCluster::default() }
    }

    fn check(namespace: &str, names: &[(NameKind, &str)]) -> Result<(), String> {
        let key = ClusterKey { namespace: "kafka".into(), name: "events".into() };
        check_access(&cluster(), &key, namespace, names)
            .map(drop)
            .map_err(|error| format!("{}: {}", error.reason, error.message))
    }

    #[test]
    fn the_brokers_can_be_reached_if_one_of_them_is_ready() {
        let key = ClusterKey { namespace: "kafka".into(), name: "events".into() };
        for state in [ClusterState::NotFound, ClusterState::Deleting, ClusterState::Exists(cluster())] {
            assert!(state.reachable(&key).is_err(), "{state:?}");
        }
        let ready = ReferencedCluster { has_ready_broker: true, ..cluster() };
        assert_eq!(ClusterState::Exists(ready.clone()).reachable(&key), Ok(&ready));
    }

    #[test]
    fn a_resource_is_paused_with_its_cluster() {
        let key = ClusterKey { namespace: "kafka".into(), name: "events".into() };
        let state = |is_paused| ClusterState::Exists(ReferencedCluster { is_paused, ..cluster() });
        assert_eq!(pause(None, &key, &state(false)), None);
        assert_eq!(pause(Some(false), &key, &state(true)).as_deref(), Some("Cluster events is paused"));
        assert_eq!(pause(Some(true), &key, &state(false)).as_deref(), Some("spec.paused is true"));
    }

    #[test]
    fn the_namespace_of_the_cluster_may_use_all_names() {
        assert_eq!(check("kafka", &[(NameKind::Topic, "orders"), (NameKind::User, "admin")]), Ok(()));
    }

    #[test]
    fn another_namespace_needs_one_entry_that_admits_all_names() {
        let topic = |name| (NameKind::Topic, name);
        assert_eq!(check("team-a", &[topic("a-orders"), (NameKind::Group, "a-billing")]), Ok(()));
        assert_eq!(check("team-a", &[topic("public-news")]), Ok(()));
        assert_eq!(check("team-b", &[topic("public-news")]), Ok(()));
        for (namespace, names) in [
            ("team-a", vec![topic("b-orders")]),
            // Each name is admitted, but by different entries.
            ("team-a", vec![topic("public-news"), (NameKind::Group, "a-billing")]),
            ("team-a", vec![topic("*")]),
            ("team-a", vec![topic("a")]),
            ("team-a", vec![topic("__consumer_offsets")]),
            ("team-a", vec![(NameKind::TransactionalId, "a-id")]),
            ("team-b", vec![topic("a-orders")]),
            ("team-b", vec![(NameKind::User, "a-shop")]),
        ] {
            let refused = check(namespace, &names).unwrap_err();
            assert!(refused.starts_with("NameNotAllowed: "), "{refused}");
        }
        let refused = check("team-a", &[topic("b-orders")]).unwrap_err();
        assert!(refused.contains("use topic b-orders (allowed prefixes: a-, shared)"), "{refused}");
    }

    #[test]
    fn a_namespace_without_an_entry_is_refused() {
        let key = ClusterKey { namespace: "kafka".into(), name: "events".into() };
        let error = check_access(&ReferencedCluster::default(), &key, "team-a", &[]).unwrap_err();
        assert_eq!(error.reason, "NamespaceNotAllowed");
        assert!(error.message.contains("add it to spec.access"), "{}", error.message);
    }
}
