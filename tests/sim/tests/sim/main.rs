// SPDX-License-Identifier: Apache-2.0
//! The search of the coordination model, and random histories of the quorum and of whole clusters.

#![expect(clippy::print_stdout, reason = "figures of the runs")]

mod cluster;
mod histories;
mod model;
mod quorum;
