// SPDX-License-Identifier: Apache-2.0
//! Process-wide services for the other broker crates: a clock, random numbers, threads that may block on the disk, the
//! reporting of fatal errors, and the state that health probes report.
//!
//! The modules are small, so start with the one that you need. The crate must not depend on requests, logs or metadata.
pub mod clock;
pub mod disk_threads;
pub mod failure;
pub mod health;
pub mod simulation;
pub mod task_set;
pub mod threads;
