// SPDX-License-Identifier: Apache-2.0
//! The operator's decisions about its custom resources. This crate validates a resource, builds its Kubernetes objects,
//! plans the next actions and derives its status.
//!
//! `odradek-operator` calls it with the state that it has read from Kubernetes, and carries out the result.
//! `odradek dev --file` and `odradek convert` use the same code without Kubernetes. The crate must not depend on a
//! Kubernetes client, which takes minutes to compile. Only [`kafka`], the client that talks to the brokers, does I/O.
//!
//! There is a module for each kind of resource: `Cluster`, `Topic`, `Group`, `User`, `Team`, `Connect`, `Connector`,
//! `Capture` and `Mirror`. Start reading at `topic` for a small example, and then read `cluster`.

pub mod audit;
pub mod balancing;
pub mod capture;
pub mod certificates;
mod client_pod;
pub mod cluster;
pub mod conditions;
mod confirmation;
pub mod connect;
pub mod connector;
pub mod failure;
pub mod fingerprint;
pub mod group;
pub mod kafka;
pub mod managed;
pub mod mirror;
pub mod ownership;
pub mod pause;
pub mod placement;
pub mod planted;
pub mod quantity;
pub mod request_history;
pub mod summary;
pub mod team;
pub mod topic;
pub mod user;

/// Name of the operator as field manager, as event reporter, as Kafka client, and in `app.kubernetes.io/managed-by`.
pub const OPERATOR: &str = "odradek-operator";
