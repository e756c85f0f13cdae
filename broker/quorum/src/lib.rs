// SPDX-License-Identifier: Apache-2.0
//! Coordinates the brokers of a cluster through the controller Lease, the metadata quorum, and the identity of each
//! data directory.
//!
//! The metadata node in `broker/assembly` uses this crate to elect the controller and to replicate the metadata log.
//! Start reading at `quorum.rs`, which explains how to drive the state machine.
//!
//! - [`ControllerLease`] is the interface to the controller Lease, which is only ever changed by compare-and-set.
//!   [`InProcessLease`] and [`FileLease`] are the local implementations, and `odradek-quorum-kubernetes` provides the
//!   one for Kubernetes.
//! - [`quorum`] elects the controller and commits the metadata log. It is a state machine without I/O of its own.
//! - [`BrokerLock`] prevents two processes from running with the same broker id when the brokers share a Lease in a
//!   file.
//! - [`DataFolder`] manages the identity of a data directory (`odradek-meta.json`) and the lock on that directory.
//!
//! The crate must not depend on the content of the metadata, the wire protocol, tokio or clocks. All calls are
//! blocking, so an implementation that calls out of the process must enforce a deadline of its own.

mod broker_lock;
mod checksum;
mod data_folder;
mod lease;
pub mod quorum;

pub use broker_lock::{BrokerLock, BrokerLockError};
pub use data_folder::{DataFolder, DataFolderError, IDENTITY_FILE, Identity};
pub use lease::{
    ControllerLease, FileLease, InProcessLease, LeaseChange, LeaseError, LeaseView, ViewOrder, WriteOutcome,
};
