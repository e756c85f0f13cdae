// SPDX-License-Identifier: Apache-2.0
//! The Rust types of Odradek's custom resources, with their schemas and validation rules. [`Kind`] lists the resources.
//!
//! The crate also defines the names of the objects that are derived from a resource, and renders the generated YAML
//! files. It does no I/O. The operator, the `odradek` command and the generator in `tools/generate` use it. Start
//! reading at `cluster`, or at `topic` for a smaller resource.
//!
//! A field is added only together with the operator code that implements it.

// Printer columns of the same type repeat it within one attribute.
#![allow(clippy::duplicated_attributes)]

// The derived code names `kube::core` and `kube::KubeSchema`, and not all of its paths can be configured. With the real `kube`,
// this crate and all that use it would be compiled twice: with and without its client.
extern crate self as kube;
use kube_core as core;
use kube_derive::KubeSchema;

pub mod access;
pub mod audit;
pub mod backup;
pub mod bucket;
pub mod capture;
pub mod client_metrics;
pub mod cluster;
pub mod connect;
pub mod connector;
pub mod console;
mod definitions;
pub mod group;
pub mod http_service;
mod kind;
pub mod listener;
pub mod logging;
pub mod maintenance;
pub mod mirror;
pub mod names;
pub mod network;
pub mod render;
pub mod rest_proxy;
mod schema;
pub mod security;
pub mod storage;
pub mod team;
pub mod template;
pub mod topic;
mod truncation;
pub mod user;

pub use capture::{Capture, CaptureSpec, CaptureStatus};
pub use cluster::{Cluster, ClusterSpec, ClusterStatus};
pub use connect::{Connect, ConnectSpec, ConnectStatus};
pub use connector::{Connector, ConnectorSpec, ConnectorStatus};
pub use definitions::definitions;
pub use group::{Group, GroupSpec, GroupStatus};
pub use kind::Kind;
pub use mirror::{Mirror, MirrorSpec, MirrorStatus};
pub use team::{Team, TeamSpec, TeamStatus};
pub use topic::{Topic, TopicSpec, TopicStatus};
pub use user::{User, UserSpec, UserStatus};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The API group of every kind.
pub const GROUP: &str = "odradek.dev";

/// The only served version.
pub const VERSION: &str = "v1alpha1";

/// What happens to the data when the resource is deleted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum DeletionPolicy {
    /// Keep the data. A new resource with the same name uses it again.
    #[default]
    Retain,
    /// Delete the data.
    Delete,
}
