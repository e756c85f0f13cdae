// SPDX-License-Identifier: Apache-2.0
//! Decisions about `Cluster`, `Topic`, `Group` and `User` resources: validates them, builds their objects, plans actions, and
//! derives statuses. Must not depend on a Kubernetes client, which takes minutes to compile.
//!
//! Only [`kafka`], the client of the brokers, does I/O.

pub mod certificates;
pub mod cluster;
pub mod conditions;
pub mod connect;
pub mod connector;
pub mod failure;
pub mod fingerprint;
pub mod group;
pub mod kafka;
pub mod managed;
pub mod ownership;
pub mod placement;
pub mod quantity;
pub mod summary;
pub mod topic;
pub mod user;

/// Name of the operator as field manager, as event reporter, as Kafka client, and in `app.kubernetes.io/managed-by`.
pub const OPERATOR: &str = "odradek-operator";
