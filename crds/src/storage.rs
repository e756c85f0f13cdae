// SPDX-License-Identifier: Apache-2.0
//! `spec.storage` of a Cluster. Types and validation rules only.

// The schema derive repeats each struct inside of a function, where `pub` is unreachable.
#![allow(unreachable_pub)]

use kube_derive::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::DeletionPolicy;

/// Storage of the brokers.
#[derive(KubeSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("self.type == oldSelf.type").message("storage.type cannot change; create another Cluster and copy the data"),
    validation = Rule::new("self.type != 'persistent-claim' || (has(self.volumes) && self.volumes.size() == 1 && self.volumes.all(v, has(v.size)))").message("persistent-claim needs one volume with a size, for example volumes: [{id: 0, size: 10Gi}]"),
    validation = Rule::new("self.type == 'persistent-claim' || !has(self.autoGrow)").message("autoGrow needs storage.type persistent-claim")
)]
pub struct Storage {
    /// persistent-claim keeps the data on a PersistentVolumeClaim. ephemeral loses the data with the pod.
    #[serde(rename = "type")]
    pub type_: StorageType,

    /// Volumes of each broker. Only one is supported.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 1), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["id"]))]
    pub volumes: Vec<Volume>,

    /// What happens to the volume of a removed broker, after its replicas have moved away. Defaults to Retain.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub on_scale_in: Option<DeletionPolicy>,

    /// Enlarges a volume by half when it is 80 % full. The spec does not change. The StorageClass
    /// needs allowVolumeExpansion.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auto_grow: Option<AutoGrow>,
}

/// Automatic growth of volumes.
#[derive(KubeSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AutoGrow {
    /// Size at which a volume stops growing, such as 1Ti. It does not limit the size that you set in storage.volumes.
    #[schemars(length(min = 1, max = 32))]
    #[x_kube(validation = Rule::new("isQuantity(self) && quantity(self).isGreaterThan(quantity('0'))").message("maxSize must be a positive quantity, such as 1Ti"))]
    pub max_size: String,
}

/// The type of storage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum StorageType {
    /// A PersistentVolumeClaim that outlives pods and the Cluster.
    PersistentClaim,
    /// An emptyDir, which is deleted with the pod.
    Ephemeral,
}

/// A volume of each broker.
#[derive(KubeSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Volume {
    /// Number of the volume; 0, since only one is supported.
    #[schemars(range(min = 0, max = 0))]
    pub id: i32,

    /// Size, such as 10Gi. A larger size expands existing volumes; a smaller size applies only to new volumes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 32))]
    #[x_kube(validation = Rule::new("isQuantity(self) && quantity(self).isGreaterThan(quantity('0'))").message("size must be a positive quantity, such as 10Gi"))]
    pub size: Option<String>,

    /// StorageClass of new volumes. Defaults to the default StorageClass.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub class: Option<String>,
}
