// SPDX-License-Identifier: Apache-2.0
//! Searches for bugs that tests of individual cases miss, by visiting all states of a small model and by running the
//! real state machines through random histories.
//!
//! The tests in this crate's `tests` directory run the searches. Start reading at the module for the part that
//! interests you:
//!
//! - [`model`]: a model of the coordination protocol, in which every reachable state is visited.
//! - [`quorum`]: the quorum of the metadata log, with the real [`odradek_quorum::quorum::QuorumMember`] on simulated
//!   disks.
//! - [`cluster`]: whole clusters, with replicated topics and clients.
//! - [`groups`]: a consumer group on one group coordinator.
//! - [`registry`]: instances of the schema registry, running against a model of the brokers.
//!
//! The simulations share one environment. `simulation` provides time, events and processes, including the processes'
//! messages and their requests to the API server. `network` holds the state of the links, and `lease` holds the state
//! of the controller Lease. A seed determines every choice, so the same seed always produces the same history.
//!
//! Checkers are kept separate from the code that they check, and they must find every bug that a test plants
//! deliberately, with the [`ViolationKind`] that the test names for it. This crate must not depend on the wire protocol,
//! tokio or a real clock.

pub mod cluster;
pub mod groups;
mod journal;
mod lease;
pub mod model;
mod network;
pub mod quorum;
mod random;
pub mod registry;
mod simulation;
mod tally;
mod violation;

pub use random::Random;
pub use simulation::Outcome;
pub use tally::{Happening, Tally};
pub use violation::{Violation, ViolationKind};
