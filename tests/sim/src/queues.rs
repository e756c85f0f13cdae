// SPDX-License-Identifier: Apache-2.0
//! Random histories of share groups (KIP-932), with the real `ShareLeader` on three brokers, a real share coordinator
//! and a real group coordinator.
//!
//! Workers accept, release, reject and renew jobs, and they stall and crash. Messages are lost, delayed and duplicated.
//! Partitions change leaders; an old leader may keep serving, and the end of the log may be lost. The coordinators'
//! logs fail, are compacted and are reloaded. Retention removes jobs, transactions are aborted, clocks are set back,
//! and writes of dead letters fail. Topics grow and are recreated, and groups are reset and deleted. `checker` lists
//! the properties that must hold.
//!
//! A partition's log is modelled as a list of jobs, and the server's tasks that connect the state machines are
//! imitated. A coordinator's log never loses a committed record.

mod checker;
mod host;
mod log;
mod profile;
mod world;

pub use profile::{Planted, Profile};
pub use world::run;
