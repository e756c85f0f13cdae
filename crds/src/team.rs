// SPDX-License-Identifier: Apache-2.0
//! `Team`: the permissions of the people whose tokens name a group. Types and validation rules only.

// The schema derive repeats each struct inside of a function, where `pub` is unreachable.
#![allow(unreachable_pub)]

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube_derive::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::schema;
use crate::topic::ClusterRef;
use crate::user::Authorization;

/// The desired state of a team. The operator manages all access control lists of the principal `Group:GROUP`.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "odradek.dev",
    version = "v1alpha1",
    kind = "Team",
    plural = "teams",
    singular = "team",
    shortname = "odtm",
    category = "odradek",
    namespaced,
    status = "TeamStatus",
    derive = "PartialEq",
    doc = "The permissions of a group of an OAuth provider in a Kafka cluster managed by Odradek.",
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.clusterRef.name"),
    printcolumn(name = "Group", type_ = "string", json_path = ".spec.group"),
    printcolumn(name = "Ready", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].status"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("self.group != '*'").message("group is the name of one group, and cannot be *"))]
pub struct TeamSpec {
    /// The Cluster in which the team has these permissions.
    pub cluster_ref: ClusterRef,

    /// The group as the tokens spell it, after the listener's groupsPrefix. A change revokes the access of the former group.
    #[schemars(length(min = 1, max = 128))]
    pub group: String,

    /// What the members may do. A Team in another namespace than its Cluster cannot deny anything.
    pub authorization: Authorization,
}

/// The observed state of a team.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TeamStatus {
    /// Generation of the spec that this status describes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,

    /// The principal in the access control lists, once the operator manages them for this Team.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub principal: Option<String>,

    /// Ready, Reconciling and Stalled.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "schema::conditions")]
    pub conditions: Vec<Condition>,
}
