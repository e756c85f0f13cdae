// SPDX-License-Identifier: Apache-2.0
//! The search of the coordination model, and random histories of the quorum, of consumer groups and of whole clusters.

#![expect(clippy::print_stdout, reason = "figures of the runs")]

mod backups;
mod cluster;
mod exemptions;
mod group_speed;
mod groups;
mod histories;
mod mirrors;
mod model;
mod queues;
mod quorum;
mod refills;
mod registry;
mod tiered;
