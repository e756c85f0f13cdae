// SPDX-License-Identifier: Apache-2.0
//! Assembles a running broker from its parts: configuration, clock, random numbers, disk, threads, tasks, signals and
//! shutdown.
//!
//! Only the two binaries (`odradek-broker` and `odradek`), the simulation and tests depend on this crate. A program
//! passes a `Config` to `start` and gets a `RunningBroker`. Start reading in `broker.rs`, which starts the parts in
//! order.
//!
//! Most of this crate does I/O, but [`metadata_node`], [`lifecycle`] and [`serving`] reach the outside only through
//! ports. They are public because the simulation runs them too.
//!
//! This crate must not parse or answer requests, which is the job of `odradek-server`.
mod audit_output;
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
mod secret_file;
pub mod serving;
mod set_aside;
mod shared;
pub mod signals;
mod source_network;
mod storage;
mod system;
pub mod threads;
mod virtual_process;
pub mod volume_check;
mod voter_exclusion;
mod voter_exclusion_plan;

pub use broker::{RunningBroker, open_backups, open_store, start, start_until};
pub use cluster_summary::ClusterSummary;
pub use error::{RunError, StartError};
pub use host_resources::{BoundSockets, HostResources};
pub use odradek_peers::PRIVATE_LISTENER;
pub use odradek_server::RestoreView;
pub use odradek_tiering_tasks::{backups, find_other_format};
pub use set_aside::{SetAsideError, delete_set_aside, print_set_aside};
pub use shared::SharedCluster;
pub use storage::{check_data_format, data_folder_identity};
pub use virtual_process::VirtualProcess;
pub use voter_exclusion_plan::{VoterExclusionError, VoterExclusionPlan};
