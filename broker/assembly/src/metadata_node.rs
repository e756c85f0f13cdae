// SPDX-License-Identifier: Apache-2.0
//! The metadata node of a broker: a member of the quorum of the metadata log and, if elected, the active controller.
//!
//! - [`node`] combines both roles in one state machine, which also holds the image of the committed metadata.
//! - [`storage`] lets the quorum use the metadata log as its storage.
//! - [`thread`] is the thread that drives the node. Only this thread accesses the log.
//! - [`lease`] reads and writes the controller Lease.
//!
//! Must not depend on requests, replicas or client listeners.
pub(crate) mod lease;
mod node;
mod storage;
mod thread;

#[cfg(test)]
mod tests;

pub use lease::{LeaseCallback, LeaseClient};
pub use node::{InputContext, MetadataNode, NodeEffect, NodeIdentity, NodeInput, NodeSettings};
pub use storage::{QuorumLog, QuorumLogError};
pub(crate) use thread::start;
pub use thread::{NodeParts, NodeThread};
