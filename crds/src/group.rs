// SPDX-License-Identifier: Apache-2.0
//! `Group`: the settings of a consumer, share or streams group. Types and validation rules only.

// The schema derive repeats each struct inside of a function, where `pub` is unreachable.
#![allow(unreachable_pub)]

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube_derive::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::DeletionPolicy;
use crate::schema;
use crate::topic::ClusterRef;

/// The desired settings of a group.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "odradek.dev",
    version = "v1alpha1",
    kind = "Group",
    plural = "groups",
    singular = "group",
    shortname = "odg",
    category = "odradek",
    namespaced,
    status = "GroupStatus",
    derive = "PartialEq",
    selectable = ".spec.groupName",
    doc = "The settings of a consumer, share or streams group of a Kafka cluster managed by Odradek.",
    validation = Rule::new("!has(oldSelf.status) || !has(oldSelf.status.groupName) || self.spec.clusterRef == oldSelf.spec.clusterRef").message("clusterRef cannot change once the settings are applied; create another Group"),
    validation = Rule::new("!has(oldSelf.status) || !has(oldSelf.status.groupName) || (has(self.spec.groupName) ? self.spec.groupName : self.metadata.name) == (has(oldSelf.spec.groupName) ? oldSelf.spec.groupName : oldSelf.metadata.name)").message("groupName cannot change once the settings are applied; create another Group"),
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.clusterRef.name"),
    printcolumn(name = "Group", type_ = "string", json_path = ".status.groupName"),
    printcolumn(name = "Ready", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].status"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[serde(rename_all = "camelCase")]
pub struct GroupSpec {
    /// The Cluster of the group. It cannot change once the settings are applied.
    pub cluster_ref: ClusterRef,

    /// The group.id of the clients. Defaults to metadata.name. It cannot change once the settings are applied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub group_name: Option<String>,

    /// Kafka's group settings. Values are strings, numbers or booleans.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "schema::settings")]
    pub config: BTreeMap<String, Value>,

    /// Makes the group a queue (a share group) for these topics, which reports its backlog before the first worker starts.
    /// share.auto.offset.reset then defaults to earliest. The progress of an existing queue is never changed or deleted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(length(min = 1, max = 249), regex(pattern = r"^[a-zA-Z0-9._-]+$")), extend("x-kubernetes-list-type" = "set"))]
    pub queue_topics: Vec<String>,

    /// If true, the operator does not change the group.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paused: Option<bool>,

    /// What happens to the group, with its offsets and settings, when this resource is deleted. Defaults to Retain.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deletion_policy: Option<DeletionPolicy>,
}

/// The observed state of a group.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GroupStatus {
    /// Generation of the spec that this status describes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,

    /// Name of the group in Kafka, once this resource has applied its settings.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub group_name: Option<String>,

    /// The operator's proof that this resource has taken over the group, and when. Unset in the Cluster's own namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    pub owner_signature: Option<String>,

    /// Ready, Reconciling and Stalled.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "schema::conditions")]
    pub conditions: Vec<Condition>,
}

impl Group {
    /// Name of the group in Kafka.
    pub fn group_name(&self) -> &str {
        self.spec.group_name.as_deref().or(self.metadata.name.as_deref()).unwrap_or_default()
    }
}
