// SPDX-License-Identifier: Apache-2.0
//! Searches for mistakes that tests of single cases do not reach: all states of a small model, and random histories
//! of the real state machines.
//!
//! - [`model`]: the coordination protocol as a model, of which every reachable state is visited.
//! - [`quorum`]: the quorum of the metadata log, [`odradek_quorum::quorum::QuorumMember`] on simulated disks.
//! - [`cluster`]: whole clusters, with replicated topics and clients.
//! - [`groups`]: a consumer group on one group coordinator.
//! - [`queues`]: share groups, with their leaders and both coordinators.
//! - [`registry`]: instances of the schema registry, on a model of the brokers.
//!
//! The simulations have the same surroundings: `simulation` is time, events and processes, with their messages and
//! their requests to the API server; `network` is the state of the links, `lease` that of the controller Lease. A seed
//! decides everything; the same seed gives the same history.
//!
//! Checkers are separate from what they check, and every planted mistake must be found. Must not depend on the wire
//! protocol, tokio or a real clock.

pub mod cluster;
pub mod groups;
mod journal;
mod lease;
pub mod model;
mod network;
pub mod queues;
pub mod quorum;
mod random;
pub mod registry;
mod simulation;
mod tally;

pub use random::Random;
pub use simulation::{Outcome, Violation};
pub use tally::{Happening, Tally};
