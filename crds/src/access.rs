// SPDX-License-Identifier: Apache-2.0
//! `spec.access` of a Cluster: which other namespaces may contain Topics, Groups and Users that refer to the Cluster.
//! Types and validation rules only.

// The schema derive repeats each struct inside of a function, where `pub` is unreachable.
#![allow(unreachable_pub)]

use kube_derive::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Allows Topics, Groups, Users and Teams from other namespaces. All the Kafka names that a resource uses must match the
/// prefixes of a single entry.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AccessRule {
    /// The namespaces that this entry allows.
    pub namespaces: AccessNamespaces,
    /// The prefixes that names in Kafka must begin with.
    pub prefixes: AccessPrefixes,
    /// The groups of the OAuth provider for which these namespaces may have Teams. Such a Team replaces all permissions of its
    /// group, unless the Cluster's namespace has a Team for that group.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(length(min = 1, max = 128)), extend("x-kubernetes-list-type" = "set"))]
    pub teams: Vec<String>,
    /// Limits that apply to each namespace separately.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limits: Option<AccessLimits>,
}

/// Limits for the Topics, Groups and Users of one namespace. An unset field means no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AccessLimits {
    /// Maximum number of topics, including those with the prefixes of this entry that no Topic manages.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0))]
    pub topics: Option<i32>,
    /// Maximum number of partitions of all topics together. If set, new Topics must specify spec.partitions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0))]
    pub partitions: Option<i32>,
    /// Maximum number of Groups, including the groups whose settings were retained after their Group was deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0))]
    pub groups: Option<i32>,

    /// Maximum number of Users. Each of them has its own quotas.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0))]
    pub users: Option<i32>,

    /// Minimum spec.replicas of a Topic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub min_replicas: Option<i32>,
    /// If true, the ACLs of Users may let clients create topics, add partitions and change the settings of groups, although
    /// clients can exceed the limits in this way. By default, the operator denies the operations that could exceed a limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trust_clients: Option<bool>,
    /// Maximum produce quota of a User, in bytes per second. A User without that quota gets this one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub producer_byte_rate: Option<i64>,
    /// Maximum consume quota of a User, in bytes per second. A User without that quota gets this one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub consumer_byte_rate: Option<i64>,
    /// Maximum quota of a User for partitions created and deleted per second. A User without that quota gets this one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub controller_mutation_rate: Option<i64>,
}

/// Namespaces that a Cluster admits.
#[derive(KubeSchema, Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("self.from == 'Names' ? (has(self.names) && self.names.size() > 0) : !has(self.names)").message("from: Names needs names, and All has none")
)]
pub struct AccessNamespaces {
    /// All allows every namespace; Names allows only the listed ones.
    pub from: NamespacesFrom,
    /// Names of the namespaces.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(min = 1, max = 63)), extend("x-kubernetes-list-type" = "set"))]
    pub names: Vec<String>,
}

/// How namespaces are selected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
pub enum NamespacesFrom {
    /// Every namespace.
    All,
    /// The listed namespaces.
    Names,
}

/// Prefixes of names in Kafka. They cannot begin with an underscore, since Kafka's internal topics do. If a list is
/// unset, no name of that kind is allowed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AccessPrefixes {
    /// Prefixes of topic names. They also apply to access control lists and to the dead letter topics of Groups.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(length(min = 1, max = 249), regex(pattern = r"^[a-zA-Z0-9.-][a-zA-Z0-9._-]*$")), extend("x-kubernetes-list-type" = "set"))]
    pub topics: Vec<String>,
    /// Prefixes of group names. They also apply to access control lists.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(length(min = 1, max = 249), regex(pattern = r"^[a-zA-Z0-9.-][a-zA-Z0-9._-]*$")), extend("x-kubernetes-list-type" = "set"))]
    pub groups: Vec<String>,
    /// Prefixes of transactional ids in access control lists.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(length(min = 1, max = 249), regex(pattern = r"^[a-zA-Z0-9.-][a-zA-Z0-9._-]*$")), extend("x-kubernetes-list-type" = "set"))]
    pub transactional_ids: Vec<String>,
    /// Prefixes of the names of Users.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(length(min = 1, max = 249), regex(pattern = r"^[a-z0-9][a-z0-9.-]*$")), extend("x-kubernetes-list-type" = "set"))]
    pub users: Vec<String>,
}
