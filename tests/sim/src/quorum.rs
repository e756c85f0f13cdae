// SPDX-License-Identifier: Apache-2.0
//! Random histories of the quorum of the metadata log. The members are the real code, and everything around them is
//! simulated.
//!
//! A run consists of a period with faults, followed by a period without. The faults are:
//!
//! - Members are killed, paused, cut off and stopped cleanly. They lose their data directories or only their metadata
//!   logs, or get earlier copies of them.
//! - Messages are lost, delayed, duplicated and reordered.
//! - Links are slow, or cut in one direction for a long time. Some runs begin with slow links as the only fault
//!   (`slow_links`).
//! - The API server is unreachable, throttles requests and loses responses, and writes to the Lease take effect late.
//! - The Lease is deleted, restored from a backup, and overwritten by other software, sometimes with a holder that
//!   brokers cannot parse.
//!
//! The properties in `oracle` must hold throughout, so no committed record is lost. After the faults, a controller must
//! lead and commit, and no cordoned broker may be a voter.
//!
//! The faults stay within a budget that the protocol must survive. At most one voter's data directory is lost at a
//! time, and only while another voter holds the same records. The Lease is deleted or restored only while all brokers
//! know its current voters. It may come back with an earlier epoch and earlier voters, but never without voters.
//!
//! [`Tally`](crate::Tally) counts what actually happened, and the tests require every kind of fault to occur.

mod memory_storage;
mod oracle;
mod profile;
mod run;
mod slow_links;
mod store;
mod world;

pub use profile::{Planted, Profile};
pub use run::run;
