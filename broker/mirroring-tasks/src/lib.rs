// SPDX-License-Identifier: Apache-2.0
//! Runs the mirrors of one broker (docs/protocol/mirrors.md), with the state machines of `odradek-mirroring`.
//!
//! - [`Mirrors`] starts the tasks as the metadata requires, and answers questions about them. Start reading there.
//! - A *worker* runs on each broker for each mirror. It fetches the partitions that the broker leads.
//! - A *planner* runs beside the active controller for each mirror. It creates topics, collects the workers' reports, copies the
//!   offsets of groups, and ends checks and promotions.
//!
//! The crate opens no socket. It reaches the source through [`SourceNetwork`], which carries frames.

mod context;
mod description;
mod mirrors;
mod planner;
mod ports;
mod session;
mod source;
mod worker;

pub use context::{MirrorCounters, MirrorOptions, MirrorParts, MirrorTimings};
pub use mirrors::Mirrors;
pub use ports::{Admission, MirroredGroups, MirroredLogs, PortFuture, SourceConnection, SourceError, SourceNetwork};
