// SPDX-License-Identifier: Apache-2.0
//! Real Kubernetes environments for tests, on one machine and without downloading images.
//!
//! - [`control_plane::ControlPlane`] is a kube-apiserver with its etcd, which is enough to test an operator.
//! - [`cluster::Cluster`] also has nodes that run pods.
//! - [`site::Site`] has a control plane, and machines (network namespaces) for brokers that run as processes. Each
//!   process and each direction of the network between them can fail alone.
//!
//! All of them stop and remove what they started, also after the test process was killed.
//!
//! Must not depend on the crates of the operator or the brokers. Scenarios use the product as a user does: through
//! charts, resources, pods and Kafka clients.

#![allow(clippy::missing_errors_doc, reason = "only tests call these functions, and any error fails the test")]

mod artifacts;
pub mod certificates;
pub mod cgroups;
pub mod clients;
pub mod cluster;
pub mod cluster_history;
pub mod command;
pub mod control_plane;
pub mod controller_history;
pub mod cuts;
pub mod daemon;
pub mod diagnosis;
pub mod documented;
pub mod given;
pub mod goals;
pub mod host_lock;
pub mod interruption;
pub mod kind;
pub mod kubeconfig;
pub mod lease_history;
pub mod leftovers;
pub mod load;
pub mod logging;
mod namespaces;
pub mod network;
pub mod node;
pub mod pod_identity;
pub mod product;
pub mod provisioner;
pub mod rights;
pub mod runner;
pub mod site;
pub mod tools;
pub mod wait;
pub mod workspace;

pub use odradek_harness::ports;
