// SPDX-License-Identifier: Apache-2.0
//! Assembles a broker from its parts: configuration, clock, random numbers, disk, threads, tasks, signals and
//! shutdown. Must not parse or answer requests. Only the two binaries, the simulation and tests depend on this
//! crate.
//!
//! [`metadata_node`] and [`lifecycle`] are state machines. They are public since the simulation drives them too.
mod broker;
mod capacity;
mod cluster_secret;
mod cluster_summary;
pub mod config;
mod coordination;
mod discovery;
mod error;
mod followed_files;
mod host_resources;
#[cfg_attr(not(feature = "kubernetes"), path = "no_kubernetes.rs")]
mod kubernetes;
pub mod lifecycle;
mod listener_security;
pub mod logging;
pub mod memory;
pub mod metadata_node;
mod set_aside;
mod shared;
pub mod signals;
mod storage;
mod system;
pub mod threads;
mod virtual_process;
pub mod volume_check;
mod voter_exclusion;
mod voter_exclusion_plan;

pub use broker::{RunningBroker, start, start_until};
pub use cluster_summary::ClusterSummary;
pub use error::{RunError, StartError};
pub use host_resources::{BoundSockets, HostResources};
pub use odradek_peers::PRIVATE_LISTENER;
pub use set_aside::{SetAsideError, delete_set_aside, print_set_aside};
pub use shared::SharedCluster;
pub use storage::data_folder_identity;
pub use virtual_process::VirtualProcess;
pub use voter_exclusion_plan::{VoterExclusionError, VoterExclusionPlan};
