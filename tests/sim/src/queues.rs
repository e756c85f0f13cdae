// SPDX-License-Identifier: Apache-2.0
//! Random histories of share groups (KIP-932): the real `ShareLeader` on three brokers, a real share coordinator and a real
//! group coordinator.
//!
//! Workers accept, release, reject, renew, stall and crash. Messages are lost, late and repeated. Partitions change their
//! leaders, which may go on serving or lose the end of the log. Journals fail, are compacted and are loaded. Retention removes
//! jobs, transactions are aborted, clocks are set back, and dead letters cannot be written. Topics grow and are recreated,
//! groups are reset and deleted. `checker` lists the properties.
//!
//! Logs are lists of jobs, and the tasks of the server that connect the state machines are imitated. A journal never loses a
//! committed record.

mod checker;
mod host;
mod log;
mod profile;
mod world;

pub use profile::{Mistake, Profile};
pub use world::run;
