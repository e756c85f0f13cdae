// SPDX-License-Identifier: Apache-2.0
//! Random histories of the quorum of the metadata log: the real members, with everything around them simulated.
//!
//! A run has a time of faults, then a time without. During the faults members are killed, paused, cut off, stopped
//! cleanly, lose their folders or only their metadata logs, and get earlier copies of them;
//! messages are lost, late, repeated and out of order; the API server is
//! unreachable, throttles, and loses responses; writes of the Lease take effect late; and the Lease is deleted,
//! restored from a backup, and overwritten by other software, also with a holder that brokers cannot parse. The
//! properties of `oracle` hold throughout, so no committed record is lost. After the faults a controller leads and
//! commits, and no cordoned broker is a voter.
//!
//! Links are also slow, or cut in one direction for long. Some runs begin with slow links alone (`slow_links`).
//!
//! The budget of faults that the protocol must survive: at most one lost folder among the voters at a time, with
//! another voter that has the same records; the Lease is deleted or restored only while all brokers know its present
//! voters. It may return with an earlier epoch and earlier voters, but never without voters.
//!
//! [`Tally`](crate::Tally) counts what really happened, and the tests demand every kind of fault.

mod memory_storage;
mod oracle;
mod profile;
mod run;
mod slow_links;
mod store;
mod world;

pub use profile::{Planted, Profile};
pub use run::run;
